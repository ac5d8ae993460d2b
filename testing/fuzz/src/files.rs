//! Fuzz targets for files that come from other people: an exported audit log and an identity file.

use arbitrary::{Arbitrary, Unstructured};
use std::fs::OpenOptions;
use std::io::Write;
use std::os::unix::fs::OpenOptionsExt;
use std::path::Path;
use std::sync::LazyLock;
use symbolon_client::audit::{Audited, verify_dir};
use symbolon_client::{Identity, Overwrite};
use symbolon_crypto::Hash;
use symbolon_crypto::checkpoint::Checkpoint;
use symbolon_crypto::merkle::{Tree, leaf_hash};
use symbolon_wire::framed::write_framed;
use symbolon_wire::{Message, audit, v1};
use tempfile::TempDir;

use crate::fixture::{PATH, rng, world};

/// The node that wrote the audit log, as its position in the roster and its node number.
const NODE: (usize, u16) = (1, 2);
/// The number of audit entries in each of the node's two boots.
const ENTRIES_PER_BOOT: u8 = 3;
/// The maximum number of edits that one input applies to the export.
const EDITS_MAX: usize = 8;
/// The names of the files in an export.
const FILE_NAMES: [&str; 5] = ["genesis.roster", "boots", "checkpoint", "leaves", "hashes"];

/// A valid export of the only audit log that the node ever signed.
struct Export {
    roster_hash: Hash,
    files: [Vec<u8>; 5],
    size: u64,
    root: Hash,
}

static VALID_EXPORT: LazyLock<Export> = LazyLock::new(Export::new);

impl Export {
    fn new() -> Self {
        let (mut world, ..) = world();
        let (position, node) = NODE;
        let mut boots = Vec::new();
        let mut leaves = Vec::new();
        let mut hashes = Vec::new();
        let mut tree = Tree::new();
        let append_framed = |file: &mut Vec<u8>, bytes: &[u8]| write_framed(file, bytes).expect("memory takes all");
        for _ in 0..2 {
            world.nodes.get_mut(position).expect("three nodes").boots += 1;
            let statement = world.boot_statement(position);
            append_framed(&mut boots, &statement.encode_to_vec());
            for number in 0..ENTRIES_PER_BOOT {
                let leaf = audit::encode(&v1::AuditLeaf {
                    salt: vec![number; 16].into(),
                    node: node.into(),
                    boot_counter: statement.boot_counter,
                    action: "read".to_owned(),
                    resource: PATH.to_owned(),
                    ..v1::AuditLeaf::default()
                });
                let hash = leaf_hash(&leaf);
                tree.append(hash);
                append_framed(&mut leaves, &leaf);
                hashes.extend(hash);
            }
        }
        let origin = audit::origin(world.roster.cluster, node);
        let checkpoint = Checkpoint::new(&origin, tree.size(), tree.root()).expect("a log's checkpoint");
        let key = world.nodes.get(position).and_then(|node| node.checkpoint.as_ref());
        let note = checkpoint.sign(key.expect("it booted")).into_bytes();
        Self {
            roster_hash: world.roster.hash,
            size: tree.size(),
            root: tree.root(),
            files: [world.roster.encoded.to_vec(), boots, note, leaves, hashes],
        }
    }
}

#[derive(Arbitrary, Debug)]
enum Edit {
    Flip {
        at: u16,
        bit: u8,
    },
    Cut {
        at: u16,
        bytes: u16,
    },
    Insert {
        at: u16,
        bytes: Vec<u8>,
    },
    /// Inserts a copy of a range of the original file.
    Again {
        from: u16,
        bytes: u16,
        at: u16,
    },
    Replace {
        all: Vec<u8>,
    },
}

impl Edit {
    fn apply(&self, file: &mut Vec<u8>, original: &[u8]) {
        let wrap_offset = |at: u16, length: usize| usize::from(at) % (length + 1);
        match self {
            Self::Flip { at, bit } => {
                let at = wrap_offset(*at, file.len());
                if let Some(byte) = file.get_mut(at) {
                    *byte ^= 1 << (bit % 8);
                }
            }
            Self::Cut { at, bytes } => {
                let at = wrap_offset(*at, file.len());
                let end = at + wrap_offset(*bytes, file.len() - at);
                file.drain(at..end);
            }
            Self::Insert { at, bytes } => {
                let at = wrap_offset(*at, file.len());
                file.splice(at..at, bytes.iter().copied());
            }
            Self::Again { from, bytes, at } => {
                let from = wrap_offset(*from, original.len());
                let tail = original.get(from..).unwrap_or_default();
                let duplicate = tail.get(..wrap_offset(*bytes, tail.len())).unwrap_or_default();
                let at = wrap_offset(*at, file.len());
                file.splice(at..at, duplicate.iter().copied());
            }
            Self::Replace { all } => file.clone_from(all),
        }
    }
}

/// Fuzzes the verification of an exported audit log by editing a valid export. Signatures are checked, so only the log
/// that was signed may verify.
pub(crate) fn export(data: &[u8]) {
    let Ok(edits) = Vec::<(u8, Edit)>::arbitrary(&mut Unstructured::new(data)) else {
        return;
    };
    let valid = &*VALID_EXPORT;
    let mut files = valid.files.clone();
    for (file_choice, edit) in edits.iter().take(EDITS_MAX) {
        let file_index = usize::from(*file_choice) % FILE_NAMES.len();
        if let (Some(file), Some(original)) = (files.get_mut(file_index), valid.files.get(file_index)) {
            edit.apply(file, original);
        }
    }
    let directory = TempDir::new().expect("a folder");
    for (name, bytes) in FILE_NAMES.iter().zip(&files) {
        write(&directory.path().join(name), bytes);
    }
    match verify_dir(directory.path(), &valid.roster_hash) {
        Ok(Audited { node, size, root, .. }) => {
            assert_eq!((node, size, root), (NODE.1, valid.size, valid.root), "another log");
        }
        Err(error) => assert!(files != valid.files, "what nobody changed was refused: {error}"),
    }
}

/// Fuzzes the loading of an identity file. Checks that an identity that loads can be saved, and loads again unchanged.
pub(crate) fn identity(data: &[u8]) {
    let directory = TempDir::new().expect("a folder");
    let [input_file, saved_file] = ["given", "saved"].map(|name| directory.path().join(name));
    write(&input_file, data);
    let Ok(first) = Identity::load(&input_file) else { return };
    first
        .save(&saved_file, Overwrite::Never)
        .expect("what is read can be written");
    let second = Identity::load(&saved_file).expect("what is written can be read");
    assert_eq!(
        (second.principal(), second.name(), second.spki()),
        (first.principal(), first.name(), first.spki()),
        "an identity survives its file"
    );
}

/// Returns the file contents of a newly generated identity, as a seed for the corpus.
pub(crate) fn identity_seed() -> Vec<u8> {
    let directory = TempDir::new().expect("a folder");
    let file = directory.path().join("saved");
    let identity = Identity::generate("spiffe://acme/billing-bot", &mut rng(10)).expect("a name");
    identity
        .save(&file, Overwrite::Never)
        .expect("a file of a folder of our own");
    std::fs::read(&file).expect("it was written")
}

fn write(path: &Path, bytes: &[u8]) {
    let file = OpenOptions::new().write(true).create_new(true).mode(0o600).open(path);
    let result = file.and_then(|mut file| file.write_all(bytes));
    result.expect("a file of a folder of our own");
}
