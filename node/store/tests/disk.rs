//! Tests which data is readable on disk, and which key decrypts the rest.

use std::path::Path;

use crate::common::{NAME_KIND, Net, PARENT, members, open, options, propose, put, start};
use bytes::Bytes;
use symbolon_consensus::{Durability, View, WriteKind};
use symbolon_store::backup::{BackupError, ClosedStore, check};
use symbolon_store::{LocalOp, Store, StoreFault};

const VALUE: &str = "a-value-that-nobody-may-find-on-disk";
const LEAF: &str = "a-leaf-that-nobody-may-find-on-disk";
const LOCAL_RECORD: &str = "an-own-record-that-nobody-may-find";

/// Returns the concatenated contents of all files under `path`.
fn read_all_files(path: &Path) -> Vec<u8> {
    let mut bytes = Vec::new();
    for entry in std::fs::read_dir(path).unwrap() {
        let path = entry.unwrap().path();
        if path.is_dir() {
            bytes.extend(read_all_files(&path));
        } else {
            bytes.extend(std::fs::read(&path).unwrap());
        }
    }
    bytes
}

fn contains_bytes(needle: &[u8], haystack: &[u8]) -> bool {
    haystack.windows(needle.len()).any(|window| window == needle)
}

/// Creates a store with one record, one audit leaf and one node-local record, and closes it.
async fn create_filled_store(path: &Path) {
    let net = Net::default();
    let store = open(path, 1);
    let member = start(&net, 1, &store).await;
    member.initialize(members(&[1])).await.unwrap();
    // The state machine also adds each key to the name index. The key is encrypted only there; record keys are
    // plaintext.
    propose(&[&member], put("record-key-in-the-clear", VALUE))
        .await
        .unwrap();
    store
        .audit()
        .unwrap()
        .append(&[LEAF.into()])
        .unwrap()
        .durable()
        .await
        .unwrap();
    let local_ops = vec![LocalOp::Put(
        b"own".to_vec(),
        Bytes::from_static(LOCAL_RECORD.as_bytes()),
    )];
    store.local().write(local_ops, Durability::Synced).await.unwrap();
    net.leave(1);
    member.shutdown().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn no_value_leaf_or_own_record_is_found_on_disk() {
    let directory = tempfile::tempdir().unwrap();
    create_filled_store(directory.path()).await;
    // Open and close the store again, so that its files are rewritten from the log.
    drop(open(directory.path(), 1));
    let bytes = read_all_files(directory.path());
    for secret in [VALUE, LEAF, LOCAL_RECORD] {
        assert!(!contains_bytes(secret.as_bytes(), &bytes), "{secret}");
    }
    assert!(
        contains_bytes(b"record-key-in-the-clear", &bytes),
        "the scan finds what is there in the clear"
    );
}

#[test]
fn no_name_is_found_on_disk() {
    let directory = tempfile::tempdir().unwrap();
    let store = open(directory.path(), 1);
    let mut changes = symbolon_consensus::Changes::default();
    let key = symbolon_consensus::NameKey {
        kind: NAME_KIND,
        parent: b"a-parent-nobody-may-find".to_vec(),
        name: b"a-name-nobody-may-find".to_vec(),
    };
    changes.names.insert(key, Some(Bytes::from_static(b"id")));
    symbolon_consensus::Storage::commit(&store, changes, &[], Bytes::new()).unwrap();
    let view = store.reader();
    assert_eq!(
        view.names(NAME_KIND, b"a-parent-nobody-may-find", None, 9).unwrap(),
        [(b"a-name-nobody-may-find".to_vec(), Bytes::from_static(b"id"))]
    );
    drop(view);
    drop(store);
    drop(open(directory.path(), 1));
    let bytes = read_all_files(directory.path());
    assert!(!contains_bytes(b"a-name-nobody", &bytes));
    assert!(!contains_bytes(b"a-parent-nobody", &bytes));
}

#[test]
fn a_store_opens_with_its_own_state_key_only() {
    let directory = tempfile::tempdir().unwrap();
    drop(open(directory.path(), 1));
    assert_eq!(
        Store::open(directory.path(), options(2)).unwrap_err(),
        StoreFault::WrongStateKey
    );
    drop(open(directory.path(), 1));
}

#[test]
fn a_store_opens_once_at_a_time() {
    let directory = tempfile::tempdir().unwrap();
    let _open = open(directory.path(), 1);
    assert_eq!(
        Store::open(directory.path(), options(1)).unwrap_err(),
        StoreFault::Locked
    );
}

#[test]
fn too_little_free_space_is_refused_by_name() {
    let directory = tempfile::tempdir().unwrap();
    let mut options = options(1);
    options.reserve_bytes = u64::MAX;
    let store = Store::open(directory.path(), options).unwrap();
    let result = symbolon_consensus::Storage::check_writable(&store, WriteKind::New);
    assert!(
        matches!(
            result,
            Err(StoreFault::DiskFull {
                reserve_bytes: u64::MAX,
                ..
            })
        ),
        "{result:?}"
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_changed_byte_in_a_file_is_noticed() {
    let directory = tempfile::tempdir().unwrap();
    create_filled_store(directory.path()).await;
    let wal = std::fs::read_dir(directory.path().join("db"))
        .unwrap()
        .map(|entry| entry.unwrap().path())
        .filter(|path| path.extension().is_some_and(|extension| extension == "log"))
        .max_by_key(|path| std::fs::metadata(path).unwrap().len())
        .unwrap();
    let mut bytes = std::fs::read(&wal).unwrap();
    let middle = bytes.len() / 2;
    bytes[middle] ^= 1;
    std::fs::write(&wal, bytes).unwrap();
    let opened = Store::open(directory.path(), options(1));
    assert!(matches!(opened, Err(StoreFault::Corrupt { .. })), "{opened:?}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_backup_is_put_back_as_it_was() {
    let directory = tempfile::tempdir().unwrap();
    let store = directory.path().join("store");
    let copy = directory.path().join("copy");
    create_filled_store(&store).await;
    let before = read_all_files(&store);
    let closed = ClosedStore::list(&store).unwrap();
    for file in &closed.files {
        std::fs::create_dir_all(copy.join(file).parent().unwrap()).unwrap();
        std::fs::copy(store.join(file), copy.join(file)).unwrap();
    }
    assert_eq!(check(&store).unwrap(), check(&copy).unwrap());
    closed.require_unchanged().unwrap();
    assert!(read_all_files(&store) == before, "a backup changes no file");
    assert!(!contains_bytes(VALUE.as_bytes(), &read_all_files(&copy)));
    let restored = open(&copy, 1);
    assert_eq!(
        restored.reader().get(b"record-key-in-the-clear").unwrap().unwrap(),
        VALUE
    );
    assert_eq!(restored.reader().names(NAME_KIND, PARENT, None, 9).unwrap().len(), 1);
    assert_eq!(restored.audit().unwrap().leaves(0, 9).unwrap(), [LEAF.as_bytes()]);
    assert_eq!(restored.local().get(b"own").unwrap().unwrap(), LOCAL_RECORD);
}

#[test]
fn a_store_that_is_or_was_in_use_is_not_backed_up() {
    let directory = tempfile::tempdir().unwrap();
    let store = directory.path().join("store");
    assert!(matches!(ClosedStore::list(&store), Err(BackupError::NoStore { .. })));
    let running = open(&store, 1);
    assert!(matches!(ClosedStore::list(&store), Err(BackupError::InUse { .. })));
    drop(running);
    let closed = ClosedStore::list(&store).unwrap();
    drop(open(&store, 1));
    assert!(matches!(closed.require_unchanged(), Err(BackupError::Opened { .. })));
}

#[test]
fn a_loan_halves_the_reserve_until_it_ends() {
    let directory = tempfile::tempdir().unwrap();
    let mut options = options(1);
    options.reserve_bytes = 1 << 62;
    let store = Store::open(directory.path(), options).unwrap();
    let reserve = || match symbolon_consensus::Storage::check_writable(&store, WriteKind::New) {
        Err(StoreFault::DiskFull { reserve_bytes, .. }) => reserve_bytes,
        other => panic!("{other:?}"),
    };
    let loan = store.lend_reserve();
    assert_eq!(reserve(), 1 << 61);
    drop(loan);
    assert_eq!(reserve(), 1 << 62);
}

#[tokio::test]
async fn near_the_reserve_a_copy_is_complete_and_adds_no_table_to_the_store() {
    let directory = tempfile::tempdir().unwrap();
    let (path, copy) = (directory.path().join("store"), directory.path().join("copy"));
    let mut options = options(1);
    options.reserve_bytes = symbolon_store::free_bytes(directory.path()).unwrap() / 2 * 3;
    let store = Store::open(&path, options).unwrap();
    let record = LocalOp::Put(b"own".to_vec(), LOCAL_RECORD.into());
    store
        .local()
        .write_from_reserve(vec![record], Durability::Synced)
        .await
        .unwrap();
    store.copy(&copy).unwrap();

    let mut files = path.join("db").read_dir().unwrap();
    assert!(files.all(|file| file.unwrap().path().extension() != Some("sst".as_ref())));
    check(&copy).unwrap();
    assert!(open(&copy, 1).local().get(b"own").unwrap().is_some());
}
