//! Carriers: dealings of an empty value, under whose fragments each seat has a secret of its own
//! (docs/specs/signing.md).
//!
//! A carrier is stored like version 1 of a secret, so nodes confirm and repair its fragments like any others. It has no
//! path, so no request can read, change or delete it.

use crate::access::Subject;
use crate::commands::{ApplyError, LogPosition, Refusal};
use crate::machine::{Effect, Machine};
use crate::records::{VersionRecord, VersionState, WrappedSeatSecrets};
use crate::view::{Fault, Records, View, store};
use crate::{keys, query, secrets, versions};
use symbolon_wire::command::ParsedCommand;
use symbolon_wire::ids::SecretId;
use symbolon_wire::{Code, v1};

/// The number of a carrier's only version.
const VERSION: u64 = 1;

/// The maximum length in bytes of a carrier's ciphertext, which holds only a padded empty value.
const CIPHERTEXT_BYTES_MAX: usize = 1024;

/// Checks and stores the carrier `put`, with the secrets that are wrapped under its fragments. Nothing is stored if it
/// is refused.
pub(crate) fn create(
    machine: &Machine,
    records: &mut dyn Records,
    position: LogPosition<'_>,
    (command, author): (&ParsedCommand, &Subject),
    put: &v1::PutSecret,
    seat_secrets: WrappedSeatSecrets,
) -> Result<Effect, ApplyError> {
    let is_plain_first_version = put.version == VERSION && put.previous == 0 && put.ttl_ms == 0 && !put.cas;
    if !is_plain_first_version || !put.path.is_empty() || put.ciphertext.len() > CIPHERTEXT_BYTES_MAX {
        let message = "a carrier is version 1 of an empty value, without a path or an expiry";
        return Err(Refusal::new(Code::Malformed, message).into());
    }
    secrets::check_suite(put)?;
    let id = secrets::check_parameters(machine, author, put)?;
    if secrets::is_id_used(records, author.tenant, id)? {
        return Err(Refusal::new(Code::Exists, "the carrier's id is already in use").into());
    }
    let digests = secrets::check_dealing(machine, command, author, put, id)?;
    secrets::check_session(machine, records, position, author, put)?;

    let record = VersionRecord {
        seat_secrets: Some(seat_secrets),
        ..secrets::version_record(position, author, put, command, &digests)
    };
    secrets::store_version(records, position, id, &record, 0);
    Ok(Effect::Dealt {
        session: crate::sealing_sessions::encoded_session(records, put)?,
        index: position.index,
        secret: id,
        version: VERSION,
    })
}

/// Returns the carrier with this id, which must exist.
pub(crate) fn find(view: &(impl View + ?Sized), id: &[u8]) -> Result<(VersionRecord, VersionState), Fault> {
    query::version(view, parse_id(id)?, VERSION)?.ok_or(MISSING_CARRIER)
}

/// Destroys a carrier, so that the nodes erase their fragments of it. Its id stays in use.
pub(crate) fn destroy(records: &mut dyn Records, now_ms: u64, id: &[u8]) -> Result<Option<Effect>, Fault> {
    let (_, state) = find(records, id)?;
    let id = parse_id(id)?;
    let effect = versions::drop_dealing(records, now_ms, id, VERSION, &state)?;
    let destroyed = VersionState {
        deleted: true,
        destroyed: true,
        ..state
    };
    store(records, keys::version_state(id, VERSION), &destroyed);
    Ok(effect)
}

const MISSING_CARRIER: Fault = Fault::InvariantViolated {
    rule: "a signing key has its carrier",
};

fn parse_id(id: &[u8]) -> Result<SecretId, Fault> {
    SecretId::parse(id).map_err(|_| MISSING_CARRIER)
}
