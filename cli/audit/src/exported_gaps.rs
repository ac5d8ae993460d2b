//! Keeps the recorded gaps of a log with its export. The log's own entries may lack one, because its node has archived that
//! entry, or has skipped it with a snapshot. Nobody signs this list.

use std::io::ErrorKind;
use std::path::Path;

use symbolon_client::Error;
use symbolon_client::audit::{Audited, SignedGap, verify_dir};
use symbolon_crypto::Hash;
use symbolon_settings::errors::{file, local};
use symbolon_wire::{Message as _, v1};

/// The file in an export. It has an `AnchorReply` with only its gaps.
const GAPS_FILE: &str = "recorded-gaps";

/// Adds the gaps that t nodes have confirmed to the export of `log` in `directory`, if there are any.
pub fn save(directory: &Path, log: &Audited) -> Result<(), Error> {
    let to_record = |signed: &SignedGap| v1::RecordedAuditGap {
        gap: Some(signed.gap.clone()),
        signers: signed.signers.clone(),
        ..v1::RecordedAuditGap::default()
    };
    let gaps: Vec<_> = log
        .gaps
        .iter()
        .filter(|signed| signed.is_confirmed)
        .map(to_record)
        .collect();
    if gaps.is_empty() {
        return Ok(());
    }
    let (path, reply) = (
        directory.join(GAPS_FILE),
        v1::AnchorReply {
            gaps,
            ..v1::AnchorReply::default()
        },
    );
    std::fs::write(&path, reply.encode_to_vec()).map_err(|error| file(&path, &error))
}

/// Verifies the exported log in `directory`, and adds the gaps from [`save`] that its entries lack.
pub fn verify_with_gaps(directory: &Path, genesis: &Hash) -> Result<Audited, Error> {
    let mut log = verify_dir(directory, genesis)?;
    let path = directory.join(GAPS_FILE);
    let bytes = match std::fs::read(&path) {
        Err(error) if error.kind() == ErrorKind::NotFound => return Ok(log),
        result => result.map_err(|error| file(&path, &error))?,
    };
    let reply = v1::AnchorReply::decode(bytes.as_slice()).map_err(|_| {
        local(format!("{} is damaged", path.display())).next("remove that file, or export the log again")
    })?;
    for recorded in reply.gaps {
        let gap = recorded.gap.unwrap_or_default();
        if gap.node == u32::from(log.node) && log.gaps.iter().all(|known| known.gap.number != gap.number) {
            // Anybody could have edited their names.
            let signers = recorded
                .signers
                .iter()
                .map(|name| format!("{name} (unverified)"))
                .collect();
            log.gaps.push(SignedGap {
                gap,
                signers,
                is_confirmed: false,
            });
        }
    }
    log.gaps.sort_by_key(|signed| signed.gap.number);
    Ok(log)
}
