//! Counts the databases that are open in this process.
//!
//! RocksDB's own threads run until a database is closed, and any thread may drop the last handle. A process that exits
//! before that destroys locks that these threads still use, and ends by a signal instead of its exit code.

use std::ops::Deref;
use std::time::Duration;

use parking_lot::{Condvar, Mutex};
use rocksdb::DB;

/// The number of open databases.
static OPEN: Mutex<usize> = Mutex::new(0);
/// Signals whenever a database has closed.
static CLOSED: Condvar = Condvar::new();

/// An open database.
pub(super) struct Database {
    // This field is dropped first, so that the database counts as closed only after it has closed.
    db: DB,
    _counted: OpenCountGuard,
}

impl From<DB> for Database {
    fn from(db: DB) -> Self {
        *OPEN.lock() += 1;
        Self {
            db,
            _counted: OpenCountGuard,
        }
    }
}

impl Deref for Database {
    type Target = DB;

    fn deref(&self) -> &DB {
        &self.db
    }
}

/// Decrements the number of open databases when it is dropped.
struct OpenCountGuard;

impl Drop for OpenCountGuard {
    fn drop(&mut self) {
        let mut open = OPEN.lock();
        *open = open.saturating_sub(1);
        CLOSED.notify_all();
    }
}

/// Waits until no store is open in this process, which is about to exit. Returns `false` if one is still open after
/// `within`.
#[must_use]
pub fn all_closed(within: Duration) -> bool {
    let mut open = OPEN.lock();
    CLOSED.wait_while_for(&mut open, |open| *open > 0, within);
    *open == 0
}
