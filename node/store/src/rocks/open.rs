//! Counts the databases that are open in this process.
//!
//! RocksDB's own threads run until a database is closed, and any thread may drop the last handle. A process that exits
//! earlier destroys locks that these threads still use, and is then killed by a signal instead of returning its exit
//! code.

use std::ops::Deref;
use std::time::Duration;

use parking_lot::{Condvar, Mutex};
use rocksdb::DB;

/// The number of open databases.
static OPEN_COUNT: Mutex<usize> = Mutex::new(0);
/// The condition variable that is notified whenever a database has closed.
static CLOSED: Condvar = Condvar::new();

/// An open RocksDB database, which is included in the process's count of open databases.
pub(super) struct Database {
    // This field is dropped first, so that the database counts as closed only after it has closed.
    db: DB,
    _count_guard: OpenCountGuard,
}

impl From<DB> for Database {
    fn from(db: DB) -> Self {
        *OPEN_COUNT.lock() += 1;
        Self {
            db,
            _count_guard: OpenCountGuard,
        }
    }
}

impl Deref for Database {
    type Target = DB;

    fn deref(&self) -> &DB {
        &self.db
    }
}

/// A guard that decrements the number of open databases when it is dropped.
struct OpenCountGuard;

impl Drop for OpenCountGuard {
    fn drop(&mut self) {
        let mut open_count = OPEN_COUNT.lock();
        *open_count = open_count.saturating_sub(1);
        CLOSED.notify_all();
    }
}

/// Waits until all stores of this process are closed. Call this before the process exits. Returns `false` if a store is
/// still open after `timeout`.
#[must_use]
pub fn wait_until_all_closed(timeout: Duration) -> bool {
    let mut open_count = OPEN_COUNT.lock();
    CLOSED.wait_while_for(&mut open_count, |count| *count > 0, timeout);
    *open_count == 0
}
