//! Exports an audit log to a directory. The export can be verified anywhere, offline, from the pinned genesis hash
//! alone:
//!
//! | file | content |
//! |---|---|
//! | `genesis.roster` | the signed genesis roster |
//! | `rosters` | the steps to later rosters, if there are any, each as u32be(length) ‖ protobuf |
//! | `boots` | the node's boot statements, each as u32be(length) ‖ protobuf |
//! | `checkpoint` | the signed note that covers the leaves |
//! | `leaves` | the leaves, each as u32be(length) ‖ protobuf; length 0 for a leaf whose archive the node did not have |
//! | `hashes` | the leaves' RFC 9162 hashes, 32 bytes each: they lead to the same root, so a changed leaf can be named |

use super::{AnchorReports, Audited, Defect, Verifier, fetch_anchor_reports, fetch_and_verify};
use crate::client::Client;
use crate::error::Error;
use crate::hello::Boot;
use bytes::Bytes;
use std::fs::{self, File};
use std::io::{self, BufReader, BufWriter, ErrorKind, Read, Write};
use std::path::Path;
use symbolon_crypto::Hash;
use symbolon_crypto::limits::NOTE_BYTES_MAX;
use symbolon_crypto::merkle::Frontier;
use symbolon_crypto::provider::AwsLc;
use symbolon_wire::audit::LEAF_BYTES_MAX;
use symbolon_wire::framed::{read_array, read_framed, write_framed};
use symbolon_wire::limits::{RESPONSE_BYTES_MAX, ROSTER_BYTES_MAX};
use symbolon_wire::roster::{Roster, RosterError};
use symbolon_wire::rosters::Rosters;
use symbolon_wire::{Code, Message, v1};

const GENESIS_ROSTER_FILE: &str = "genesis.roster";
const LATER_ROSTERS_FILE: &str = "rosters";
const BOOTS_FILE: &str = "boots";
const CHECKPOINT_FILE: &str = "checkpoint";
const LEAVES_FILE: &str = "leaves";
const HASHES_FILE: &str = "hashes";

/// The maximum size, in bytes, of a boot statement: the signed message that certifies the public keys of one boot.
const BOOT_BYTES_MAX: usize = 1024;

/// The maximum number of boot statements (the certified public keys of one boot) in an exported audit log. It is enough
/// for one boot a minute for two years.
const BOOTS_MAX: usize = 1 << 20;

fn io_error(path: &Path, error: &io::Error) -> Error {
    Error::new(Code::Local, format!("{}: {error}", path.display()))
}

/// Returns the error for an unreadable file of an exported audit log. An incomplete export proves nothing.
fn damaged_export_error(path: &Path, error: &io::Error) -> Error {
    let problem = match error.kind() {
        ErrorKind::NotFound => "is missing",
        ErrorKind::UnexpectedEof => "is truncated",
        ErrorKind::InvalidData => "is damaged",
        _ => return io_error(path, error),
    };
    Error::new(
        Code::AuditBroken,
        format!("the export is incomplete: {} {problem}", path.display()),
    )
    .next("symbolon audit export --node N --to NEW-FOLDER, or get the files again")
}

/// Fetches and verifies the audit log of `node`, and writes it into `dir`, which must not exist yet.
///
/// # Errors
/// As [`super::verify`]; [`Code::Local`], which names the file. Files written until then are kept for inspection.
pub async fn export(client: &Client, node: u16, dir: &Path) -> Result<Audited, Error> {
    write_export(client, node, fetch_anchor_reports(client, node).await, dir).await
}

/// Does what [`export`] does, without comparing the log with its anchors. This is for a frozen node, whose anchors and
/// gaps the other nodes may not share. Only that node vouches for the result.
///
/// # Errors
/// As [`export`].
pub async fn export_unanchored(client: &Client, node: u16, dir: &Path) -> Result<Audited, Error> {
    write_export(client, node, AnchorReports::default(), dir).await
}

async fn write_export(client: &Client, node: u16, reports: AnchorReports, dir: &Path) -> Result<Audited, Error> {
    fs::create_dir(dir).map_err(|error| io_error(dir, &error))?;
    let create = |name: &str| {
        let path = dir.join(name);
        File::create_new(&path)
            .map(BufWriter::new)
            .map_err(|error| io_error(&path, &error))
    };
    let mut leaves = create(LEAVES_FILE)?;
    let mut hashes = create(HASHES_FILE)?;
    let fetched_log = fetch_and_verify(client, node, reports, |leaf, hash| {
        write_framed(&mut leaves, leaf.map_or(&[], |leaf| leaf))
            .map_err(|error| io_error(&dir.join(LEAVES_FILE), &error))?;
        hashes
            .write_all(hash)
            .map_err(|error| io_error(&dir.join(HASHES_FILE), &error))
    })
    .await?;

    // Write the boot statements, and flush the three streamed files to disk.
    let mut boots = create(BOOTS_FILE)?;
    for statement in &fetched_log.first_page.statements {
        write_framed(&mut boots, &statement.encode_to_vec())
            .map_err(|error| io_error(&dir.join(BOOTS_FILE), &error))?;
    }
    for (name, file) in [(LEAVES_FILE, leaves), (HASHES_FILE, hashes), (BOOTS_FILE, boots)] {
        let sync_result = file
            .into_inner()
            .map_err(io::IntoInnerError::into_error)
            .and_then(|file| file.sync_all());
        sync_result.map_err(|error| io_error(&dir.join(name), &error))?;
    }

    // Write the checkpoint and the rosters.
    let rosters = &client.inner().net.rosters;
    let mut files = vec![
        (CHECKPOINT_FILE, fetched_log.first_page.checkpoint.clone()),
        (GENESIS_ROSTER_FILE, rosters.genesis().encoded.clone()),
    ];
    if !rosters.steps().is_empty() {
        let mut steps = Vec::new();
        for step in rosters.steps() {
            write_framed(&mut steps, &step.encode_to_vec())
                .map_err(|error| io_error(&dir.join(LATER_ROSTERS_FILE), &error))?;
        }
        files.push((LATER_ROSTERS_FILE, steps.into()));
    }
    for (name, bytes) in files {
        fs::write(dir.join(name), bytes).map_err(|error| io_error(&dir.join(name), &error))?;
    }
    Ok(fetched_log.audited)
}

/// Verifies an exported log, trusting nothing but the hash of the genesis roster.
///
/// # Errors
/// [`Code::AuditBroken`], with the first bad entry if it is known; [`Code::NotTheNode`] if the roster or a boot
/// statement does not verify; [`Code::Local`], which names the unreadable file.
pub fn verify_dir(dir: &Path, pinned: &Hash) -> Result<Audited, Error> {
    let entries = dir.read_dir().map_err(|error| io_error(dir, &error))?;
    if entries.count() == 0 {
        return Err(Error::new(Code::Local, format!("{} is empty", dir.display()))
            .next("pass the directory that symbolon audit export wrote"));
    }

    // Verify the rosters, the boot statements and the checkpoint.
    let rosters = verify_rosters(dir, pinned)?;
    let cluster = rosters.genesis().cluster;
    let (node, boots) = read_boots(&dir.join(BOOTS_FILE), &rosters)?;
    let mut verifier = Verifier::new(cluster, node);
    verifier.vouch(&boots);
    let to_error = |defect: Defect| defect.to_error(node);
    let note = read_limited(&dir.join(CHECKPOINT_FILE), NOTE_BYTES_MAX)?;
    let truncated_error = |name: &str| damaged_export_error(&dir.join(name), &ErrorKind::UnexpectedEof.into());
    if !note.ends_with(b"\n") {
        return Err(truncated_error(CHECKPOINT_FILE));
    }
    // The export has verified it, and what a node has not signed is no evidence against that node.
    let damaged_error = |defect: Defect| {
        damaged_export_error(&dir.join(CHECKPOINT_FILE), &ErrorKind::InvalidData.into()).because(defect.to_string())
    };
    let checkpoint = verifier.checkpoint(&note).map_err(damaged_error)?;

    let path = dir.join(HASHES_FILE);
    let mut frontier = Frontier::new();
    let mut hashes = open(&path)?;
    while let Some(hash) = read_array::<32>(&mut hashes).map_err(|error| damaged_export_error(&path, &error))? {
        frontier.append(hash, |_, _, _| {});
    }
    // Hashes that lead to the signed root are those of the original leaves; other hashes prove nothing.
    if frontier.size() < checkpoint.size() {
        return Err(truncated_error(HASHES_FILE));
    }
    let hashes_match_root = frontier.size() == checkpoint.size() && frontier.root() == *checkpoint.root();
    let mut hashes = open(&path)?;

    let path = dir.join(LEAVES_FILE);
    let mut leaves = open(&path)?;
    while let Some(leaf) =
        read_framed(&mut leaves, LEAF_BYTES_MAX).map_err(|error| damaged_export_error(&path, &error))?
    {
        let index = verifier.size();
        if index >= checkpoint.size() {
            return Err(to_error(Defect::Changed { index }));
        }
        let expected =
            read_array::<32>(&mut hashes).map_err(|error| damaged_export_error(&dir.join(HASHES_FILE), &error))?;
        if let (true, Some(hash)) = (leaf.is_empty(), expected) {
            verifier.push_hash(hash);
            continue;
        }
        let push_result = verifier.push(leaf);
        let is_changed = matches!(&push_result, Ok(hash) if expected != Some(*hash));
        if hashes_match_root && (is_changed || push_result.is_err()) {
            return Err(to_error(Defect::Changed { index }));
        }
        push_result.map_err(to_error)?;
    }
    if hashes_match_root && verifier.size() < checkpoint.size() {
        let mut error = truncated_error(LEAVES_FILE);
        error.audit = Some((node, verifier.size()));
        return Err(error);
    }
    let audited = verifier.finish(&checkpoint).map_err(to_error)?;
    if hashes_match_root {
        return Ok(audited);
    }
    Err(Error::new(
        Code::AuditBroken,
        format!("{HASHES_FILE} was changed: the leaves are intact, but these are not their hashes"),
    )
    .next("export the log again: symbolon audit export"))
}

/// Returns the rosters of the exported log in `dir`, which must begin with the genesis hash `pinned`.
///
/// # Errors
/// As [`verify_dir`].
pub fn verify_rosters(dir: &Path, pinned: &Hash) -> Result<Rosters, Error> {
    let roster = read_limited(&dir.join(GENESIS_ROSTER_FILE), ROSTER_BYTES_MAX)?;
    let roster = Roster::genesis(roster, Some(pinned), &AwsLc).map_err(|defect| match defect {
        RosterError::NotCanonical => {
            damaged_export_error(&dir.join(GENESIS_ROSTER_FILE), &ErrorKind::InvalidData.into())
        }
        defect => Error::new(Code::NotTheNode, format!("{GENESIS_ROSTER_FILE}: {defect}")),
    })?;
    read_rosters(&dir.join(LATER_ROSTERS_FILE), roster)
}

/// Reads and verifies the rosters that follow the genesis roster.
fn read_rosters(path: &Path, genesis: Roster) -> Result<Rosters, Error> {
    let mut rosters = Rosters::since(genesis);
    if !path.exists() {
        return Ok(rosters);
    }
    let invalid = |reason: String| Error::new(Code::NotTheNode, format!("{LATER_ROSTERS_FILE}: {reason}"));
    let mut file = open(path)?;
    while let Some(bytes) =
        read_framed(&mut file, RESPONSE_BYTES_MAX).map_err(|error| damaged_export_error(path, &error))?
    {
        let step =
            v1::RosterStep::decode(bytes).map_err(|_| damaged_export_error(path, &ErrorKind::InvalidData.into()))?;
        rosters
            .follow(&step, &AwsLc)
            .map_err(|error| invalid(error.to_string()))?;
    }
    Ok(rosters)
}

/// Reads and verifies the boot statements of an exported audit log. Each certifies the public keys of one boot, and all
/// must belong to one node. Returns the node's index and its boots.
fn read_boots(path: &Path, rosters: &Rosters) -> Result<(u16, Vec<Boot>), Error> {
    let invalid = |reason: String| Error::new(Code::NotTheNode, format!("{BOOTS_FILE}: {reason}"));
    let mut file = open(path)?;
    let (mut node, mut boots) = (None, Vec::new());
    while let Some(bytes) =
        read_framed(&mut file, BOOT_BYTES_MAX).map_err(|error| damaged_export_error(path, &error))?
    {
        let statement = v1::BootKeys::decode(bytes).map_err(|_| invalid("cannot parse a statement".to_owned()))?;
        let index =
            u16::try_from(statement.node).map_err(|_| invalid(format!("there is no node {}", statement.node)))?;
        let log_node = *node.get_or_insert(index);
        boots.push(Boot::verify_under(rosters, log_node, &statement).map_err(|error| invalid(error.to_string()))?);
        if boots.len() > BOOTS_MAX {
            return Err(invalid(format!("more than {BOOTS_MAX} statements")));
        }
    }
    node.map(|node| (node, boots))
        .ok_or_else(|| invalid("there is no statement".to_owned()))
}

fn open(path: &Path) -> Result<BufReader<File>, Error> {
    let file = File::open(path).map_err(|error| damaged_export_error(path, &error))?;
    Ok(BufReader::new(file))
}

fn read_limited(path: &Path, bytes_max: usize) -> Result<Bytes, Error> {
    let file = File::open(path).map_err(|error| damaged_export_error(path, &error))?;
    let mut bytes = Vec::new();
    file.take(bytes_max as u64 + 1)
        .read_to_end(&mut bytes)
        .map_err(|error| io_error(path, &error))?;
    if bytes.len() > bytes_max {
        return Err(Error::new(
            Code::TooLarge,
            format!("{} has more than {bytes_max} bytes", path.display()),
        ));
    }
    Ok(bytes.into())
}
