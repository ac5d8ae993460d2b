//! Reads the journal of a watched process, which lists every change that the process made to its disk, in order.
//!
//! ```text
//! record   tag (1 byte) ‖ inode ‖ number ‖ bytes of one ‖ bytes of two ‖ bytes of data (u64 each, the machine's order)
//!          ‖ one ‖ two ‖ data
//! ```

use std::path::Path;

/// One record of the journal: a file system operation, a note or an injected fault.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Event {
    /// A file was created.
    Created {
        /// The file's inode.
        inode: u64,
        /// The file's path, relative to the watched directory.
        path: String,
    },
    /// A directory was created.
    Folder {
        /// The directory's inode.
        inode: u64,
        /// The directory's path, relative to the watched directory.
        path: String,
    },
    /// Bytes were written to a file.
    Written {
        /// The file's inode.
        inode: u64,
        /// The offset of the first byte.
        offset: u64,
        /// The bytes that were written.
        data: Vec<u8>,
    },
    /// A file was extended or truncated.
    Sized {
        /// The file's inode.
        inode: u64,
        /// The file's new size, in bytes.
        size: u64,
    },
    /// A file or directory was synced.
    Synced {
        /// The inode of the file or directory.
        inode: u64,
    },
    /// A sync failed. The changes that it should have made durable never will be.
    SyncFailed {
        /// The inode of the file or directory.
        inode: u64,
    },
    /// A file or directory was renamed.
    Renamed {
        /// The old path.
        from: String,
        /// The new path. An existing entry at this path is replaced.
        to: String,
    },
    /// A hard link to a file was created.
    Linked {
        /// The path of the existing file.
        from: String,
        /// The path of the new link.
        to: String,
    },
    /// A file or directory was removed.
    Removed {
        /// The path that was removed.
        path: String,
    },
    /// A note that the process wrote to the shim's notes file.
    Note(String),
    /// The shim made a change to the disk fail.
    Refused {
        /// The number of the change, counted from 0.
        change: u64,
        /// The error that the shim injected.
        error: String,
    },
    /// The shim flipped a bit in data that the process read.
    Flipped,
}

impl Event {
    /// Returns whether the event is a change to the disk, or a failed sync, rather than a note, a rejected change or a
    /// flipped bit.
    #[must_use]
    pub const fn is_change(&self) -> bool {
        !matches!(self, Self::Note(_) | Self::Refused { .. } | Self::Flipped)
    }
}

/// An error from reading a journal.
#[derive(Debug, thiserror::Error)]
pub enum JournalError {
    /// The journal file cannot be read.
    #[error("the journal cannot be read: {0}")]
    File(#[from] std::io::Error),
    /// A record is truncated or invalid.
    #[error("the journal is damaged at byte {at}")]
    Damaged {
        /// The byte offset of the damaged record.
        at: usize,
    },
}

/// Reads the events of a journal. A journal that does not exist counts as empty.
///
/// # Errors
/// Returns a [`JournalError`] if the file cannot be read or is damaged.
pub fn read(path: &Path) -> Result<Vec<Event>, JournalError> {
    let bytes = match std::fs::read(path) {
        Ok(bytes) => bytes,
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => Vec::new(),
        Err(error) => return Err(error.into()),
    };
    let mut rest = bytes.as_slice();
    let mut events = Vec::new();
    while !rest.is_empty() {
        let at = bytes.len() - rest.len();
        events.push(read_record(&mut rest).ok_or(JournalError::Damaged { at })?);
    }
    Ok(events)
}

fn read_u64(rest: &mut &[u8]) -> Option<u64> {
    let (first, after) = rest.split_first_chunk::<8>()?;
    *rest = after;
    Some(u64::from_ne_bytes(*first))
}

fn read_bytes(rest: &mut &[u8], count: u64) -> Option<Vec<u8>> {
    let (first, after) = rest.split_at_checked(usize::try_from(count).ok()?)?;
    *rest = after;
    Some(first.to_vec())
}

fn read_record(rest: &mut &[u8]) -> Option<Event> {
    let (tag, after) = rest.split_first()?;
    *rest = after;
    let inode = read_u64(rest)?;
    let value = read_u64(rest)?;
    let first_length = read_u64(rest)?;
    let second_length = read_u64(rest)?;
    let data_length = read_u64(rest)?;
    let first_text = String::from_utf8(read_bytes(rest, first_length)?).ok()?;
    let second_text = String::from_utf8(read_bytes(rest, second_length)?).ok()?;
    let data = read_bytes(rest, data_length)?;
    Some(match tag {
        b'C' => Event::Created {
            inode,
            path: first_text,
        },
        b'M' => Event::Folder {
            inode,
            path: first_text,
        },
        b'W' => Event::Written {
            inode,
            offset: value,
            data,
        },
        b'F' => Event::Sized { inode, size: value },
        b'S' => Event::Synced { inode },
        b'!' => Event::SyncFailed { inode },
        b'R' => Event::Renamed {
            from: first_text,
            to: second_text,
        },
        b'L' => Event::Linked {
            from: first_text,
            to: second_text,
        },
        b'U' => Event::Removed { path: first_text },
        b'N' => Event::Note(String::from_utf8(data).ok()?),
        b'E' => Event::Refused {
            change: value,
            error: first_text,
        },
        b'B' => Event::Flipped,
        _ => return None,
    })
}
