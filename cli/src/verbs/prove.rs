//! `audit prove`, `audit verify --proof`, and the receipts of `get --receipt`.

use std::path::{Path, PathBuf};
use std::str::FromStr;

use clap::Args;
use symbolon_audit::labels::decision;
use symbolon_cli_common::failure::{DONE, Error, file, local, usage};
use symbolon_cli_common::limits::{PROOF_FILE_BYTES_MAX, PROOF_TIMEOUT};
use symbolon_cli_common::output::{Record, say};
use symbolon_cli_common::progress::while_waiting;
use symbolon_cli_common::session::{connect_without_deadline, endpoint};
use symbolon_cli_common::settings::{Readers, Settings, new_file};
use symbolon_cli_common::times::timestamp_json;
use symbolon_client::audit::{
    self, PROOF_FORMAT, Proof, ProofFile, Proven, RECEIPT_FORMAT, ReceiptFile, SignedReply, Wanted,
};
use symbolon_client::{Client, Opened};
use symbolon_crypto::Hash;
use symbolon_wire::Code;

#[derive(Debug, Args)]
pub(crate) struct Prove {
    /// NODE:ENTRY, or a receipt file from get --receipt
    #[arg(required = true, value_name = "ENTRY|FILE")]
    what: Vec<Target>,
    /// Write the proofs to this new file, which anyone can verify with only the genesis hash
    #[arg(long, value_name = "FILE")]
    to: Option<PathBuf>,
}

/// The subject of `audit prove`: one entry of an audit log, or a file of receipts (the nodes' signed replies to a
/// read).
#[derive(Debug, Clone, PartialEq, Eq)]
enum Target {
    Entry { node: u16, entry: u64 },
    File(PathBuf),
}

impl FromStr for Target {
    type Err = std::convert::Infallible;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let entry = text.split_once(':').and_then(|(node, entry)| {
            Some(Self::Entry {
                node: node.parse().ok()?,
                entry: entry.parse().ok()?,
            })
        });
        Ok(entry.unwrap_or_else(|| Self::File(text.into())))
    }
}

/// Runs `audit prove`, which fetches proofs that given entries are in the nodes' audit logs.
pub(crate) async fn prove(prove: &Prove, settings: &Settings) -> Result<u8, Error> {
    let mut requests = Vec::new();
    for target in &prove.what {
        match target {
            Target::Entry { node, entry } => requests.push(Wanted::Entry {
                node: *node,
                entry: *entry,
            }),
            Target::File(path) => requests.extend(read_receipts(path, settings)?),
        }
    }
    if let Some(to) = prove.to.as_ref().filter(|to| to.exists()) {
        return Err(usage(format!("{} already exists", to.display())).next("pass a new file name to --to"));
    }
    let client = connect_without_deadline(settings).await?;
    let (mut proofs, mut records): (Vec<Proof>, Vec<Record>) = (Vec::new(), Vec::new());
    // One bad log must not hide what the others prove.
    let mut worst_error: Option<Error> = None;
    for request in &requests {
        let proving = prove_beside_gaps(&client, request);
        match while_waiting("waiting until it is cosigned and anchored", proving).await {
            Ok((proof, proven)) => {
                if let Wanted::Entry { node, entry } = request {
                    note_reused_number(&client, *node, *entry).await?;
                }
                records.push(record(&proven));
                proofs.push(proof);
            }
            // A broken log outweighs an unreachable node: its error is shown last, and gives the exit code.
            Err(error) => match worst_error.take() {
                Some(previous) if previous.code == Code::AuditBroken => {
                    symbolon_cli_common::failure::show(&error);
                    worst_error = Some(previous);
                }
                previous => {
                    previous.iter().for_each(symbolon_cli_common::failure::show);
                    worst_error = Some(error);
                }
            },
        }
    }
    if !proofs.is_empty() {
        settings.output.list(&records, "nothing was proven")?;
        if let Some(to) = &prove.to {
            write_proofs(to, &client, proofs)?;
        }
    }
    match worst_error {
        Some(error) => Err(error),
        None => {
            if prove.to.is_none() {
                say("--to FILE saves the proof; verifying it requires only the genesis hash");
            }
            Ok(DONE)
        }
    }
}

/// Proves one entry, and names any unrecorded gap of its log. A restore may explain a failed proof, but only the node
/// itself reports that gap, so the error keeps its evidence against the node.
async fn prove_beside_gaps(client: &Client, request: &Wanted) -> Result<(Proof, audit::Proven), Error> {
    let node = match request {
        Wanted::Entry { node, .. } => *node,
        Wanted::Receipt(receipt) => receipt.node,
    };
    let result = audit::prove(client, request, PROOF_TIMEOUT).await;
    if result.as_ref().is_err_and(|error| error.code != Code::AuditBroken) {
        return result;
    }
    match (result, super::audit_gap::require_no_unrecorded_gap(client, node).await) {
        (Err(error), Err(gap)) if gap.code == Code::AuditBroken => Err(error
            .because(format!(
                "unless a restore explains it, as the node states: {}",
                gap.message
            ))
            .next(gap.next.clone().unwrap_or_default())),
        (Ok(proven), Err(gap)) if gap.code == Code::AuditBroken => {
            say(&format!(
                "note: {}. Before that, this number may have been another entry's",
                gap.message
            ));
            Ok(proven)
        }
        (result, _) => result,
    }
}

/// Says so if a restore may have given the number `entry` to another entry than the one that the user has in mind.
async fn note_reused_number(client: &Client, node: u16, entry: u64) -> Result<(), Error> {
    let gaps = while_waiting("fetching gaps", audit::gaps(client, node)).await?;
    if let Some(signed) = gaps.iter().rfind(|signed| signed.gap.surviving_size <= entry) {
        let loss = symbolon_audit::gap::describe_loss(&signed.gap);
        say(&format!(
            "note: {loss}. Before that, {node}:{entry} may have been another entry"
        ));
    }
    Ok(())
}

fn write_proofs(to: &Path, client: &Client, proofs: Vec<Proof>) -> Result<(), Error> {
    let proof_file = ProofFile {
        format: PROOF_FORMAT.to_owned(),
        roster: hex::encode(client.rosters()),
        proofs,
    };
    write_json(to, &proof_file)?;
    say(&format!(
        "symbolon audit verify --proof {} checks it again, offline",
        to.display()
    ));
    Ok(())
}

fn write_json(to: &Path, content: &impl serde::Serialize) -> Result<(), Error> {
    let mut text = serde_json::to_string_pretty(content).map_err(|error| local(error.to_string()))?;
    text.push('\n');
    new_file(to, text.as_bytes(), Readers::Owner)
}

/// Runs `audit verify --proof`, which works offline and needs only the pinned genesis hash.
pub(crate) fn verify(path: &Path, pinned: &Hash, settings: &Settings) -> Result<u8, Error> {
    let text = read_limited(path)?;
    let is_receipt_file = serde_json::from_str::<ReceiptFile>(&text).is_ok_and(|file| file.format == RECEIPT_FORMAT);
    if is_receipt_file {
        let message = format!("{} holds receipts, not proofs", path.display());
        return Err(usage(message).next(format!("symbolon audit prove {} --to FILE", path.display())));
    }
    let proof_file: ProofFile = parse_json(path, &text, "symbolon audit prove ENTRY --to FILE")?;
    let proven = audit::verify_proofs(&proof_file, pinned).map_err(|error| {
        Error::new(Code::AuditBroken, format!("{} proves nothing", path.display()))
            .because(error.to_string())
            .next("get the file again, or make it: symbolon audit prove")
    })?;
    let records: Vec<Record> = proven.iter().map(record).collect();
    settings.output.list(&records, "nothing was proven")?;
    Ok(DONE)
}

/// Reads a file of proofs or receipts. Fails if it is too large.
fn read_limited(path: &Path) -> Result<String, Error> {
    use std::io::Read;
    let opened_file = std::fs::File::open(path).map_err(|error| file(path, &error))?;
    let mut text = String::new();
    let result = opened_file.take(PROOF_FILE_BYTES_MAX + 1).read_to_string(&mut text);
    result.map_err(|error| file(path, &error))?;
    if u64::try_from(text.len()).unwrap_or(u64::MAX) > PROOF_FILE_BYTES_MAX {
        return Err(local(format!(
            "{} is larger than {PROOF_FILE_BYTES_MAX} bytes",
            path.display()
        )));
    }
    Ok(text)
}

/// Parses `text`, the JSON content of the proof or receipt file at `path`. `next` is the advice that the error gives
/// the user.
fn parse_json<T: serde::de::DeserializeOwned>(path: &Path, text: &str, next: &str) -> Result<T, Error> {
    serde_json::from_str(text).map_err(|error| {
        let message = format!("{} is not a valid proof or receipt file", path.display());
        Error::new(Code::AuditBroken, message)
            .because(error.to_string())
            .next(next)
    })
}

/// Writes the receipts of a read to the file `to`. A receipt is a node's signed reply, which names the audit entry that
/// the node wrote for the read.
pub(crate) fn save_receipt(
    to: &Path,
    genesis: &symbolon_crypto::Hash,
    path: &str,
    opened: &Opened,
) -> Result<(), Error> {
    let receipts: Vec<SignedReply> = opened.receipts.iter().filter_map(SignedReply::of).collect();
    for receipt in &opened.receipts {
        if receipt.audit_leaf.is_none() {
            say(&format!(
                "warning: node {} returned no receipt; its build may be older",
                receipt.node
            ));
        }
    }
    if receipts.is_empty() {
        return Err(local("no node returned a receipt").next("update the nodes, and read again"));
    }
    let receipt_file = ReceiptFile {
        format: RECEIPT_FORMAT.to_owned(),
        genesis: hex::encode(genesis),
        path: path.to_owned(),
        version: opened.version,
        receipts,
    };
    write_json(to, &receipt_file)?;
    say(&format!("symbolon audit prove {} proves it", to.display()));
    Ok(())
}

/// Reads a file of receipts (the nodes' signed replies to a read), and returns them as the audit entries to prove.
/// Fails if the file belongs to another cluster.
fn read_receipts(path: &Path, settings: &Settings) -> Result<Vec<Wanted>, Error> {
    let next = "symbolon get PATH --receipt FILE, or NODE:ENTRY as shown in errors and by symbolon audit tail";
    let receipt_file: ReceiptFile = parse_json(path, &read_limited(path)?, next)?;
    if receipt_file.format != RECEIPT_FORMAT {
        return Err(local(format!("{} is not a receipt file", path.display())).next(next));
    }
    let pinned = hex::encode(endpoint(settings)?.genesis());
    if receipt_file.genesis != pinned {
        return Err(Error::new(
            Code::WrongCluster,
            format!("{} belongs to another cluster", path.display()),
        )
        .because(format!(
            "its genesis is {}, but the selected cluster's is {pinned}",
            symbolon_cli_common::output::printable(&receipt_file.genesis)
        ))
        .next("--context NAME, or --endpoint"));
    }
    Ok(receipt_file.receipts.into_iter().map(Wanted::Receipt).collect())
}

/// Returns the fields to print for an audit entry whose proof was verified.
fn record(proven: &Proven) -> Record {
    let leaf = &proven.leaf;
    if symbolon_audit::requests::is_lookup(leaf) {
        say(&format!(
            "note: {}:{} is only the lookup that precedes a change",
            proven.node, proven.entry
        ));
    }
    let nodes = |nodes: &[u16]| nodes.iter().map(u16::to_string).collect::<Vec<_>>().join(",");
    Record::new()
        .with("entry", format!("{}:{}", proven.node, proven.entry))
        .with("verdict", "proven")
        .with("time", timestamp_json(leaf.local_time_ms))
        .with("who", leaf.principal_name.as_str())
        .with("action", leaf.action.as_str())
        .with("resource", leaf.resource.as_str())
        .with("decision", decision(leaf))
        .with("signed_reply", proven.receipted)
        .with("cosigned_by", nodes(&proven.cosigned.1))
        .with("cosigned_size", proven.cosigned.0)
        .with("anchored_by", nodes(&proven.anchored.1))
        .with("anchored_size", proven.anchored.0)
        .with("log_index", proven.log_index)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_entry_is_told_from_a_file() {
        let target = |text: &str| text.parse::<Target>().unwrap();
        assert_eq!(target("3:48213"), Target::Entry { node: 3, entry: 48_213 });
        for text in ["key.receipt", "3:", ":4", "3:x", "70000:1", "c:/receipt"] {
            assert_eq!(target(text), Target::File(text.into()), "{text}");
        }
    }
}
