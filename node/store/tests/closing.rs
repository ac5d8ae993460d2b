//! A process that is about to exit can wait until its stores are closed. This test has its own process, because the
//! count covers all stores in a process.
#![allow(clippy::unwrap_used, reason = "tests fail by panicking")]

mod common;

use common::open;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;
use symbolon_store::wait_until_all_closed;

#[test]
fn all_is_closed_once_the_last_handle_is_gone_whichever_thread_held_it() {
    assert!(wait_until_all_closed(Duration::ZERO));
    let directory = tempfile::tempdir().unwrap();
    let store = open(directory.path(), 1);
    let handle = store.clone();
    let released = Arc::new(AtomicBool::new(false));
    drop(store);
    assert!(!wait_until_all_closed(Duration::from_millis(50)), "a handle is left");
    let flag = Arc::clone(&released);
    let holder_thread = std::thread::spawn(move || {
        std::thread::sleep(Duration::from_millis(100));
        flag.store(true, Ordering::SeqCst);
        drop(handle);
    });
    assert!(wait_until_all_closed(Duration::from_secs(60)));
    assert!(released.load(Ordering::SeqCst), "closed before the handle was let go");
    holder_thread.join().unwrap();
}
