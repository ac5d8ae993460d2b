//! A part of an audit log that a follower could not read.

use std::fmt;
use std::time::{Duration, UNIX_EPOCH};

use symbolon_wire::v1::AuditGap;

/// Why entries are missing.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum GapCause {
    /// The node has moved the entries before index `end` to an archive that it no longer has.
    Archived {
        /// The index of the first entry after the gap.
        end: u64,
    },
    /// The node was restored from a backup, and has lost the entries that it wrote after that backup.
    Restored {
        /// When the node was restored, in Unix milliseconds.
        time_ms: u64,
    },
    /// A restored node has restarted before its gap was recorded, so it cannot rule out another loss.
    Extended {
        /// When the node served again, in Unix milliseconds.
        time_ms: u64,
    },
    /// The log no longer has an entry that was read earlier, although the node reports no restore.
    Rewritten,
    /// The node has left the roster, and its log with it.
    Replaced,
    /// Other nodes contradict the node, so the cluster may lack changes that its log has.
    Frozen,
    /// The cluster has lost changes, which entries that were read earlier may show as applied.
    Undone {
        /// When the cluster continued without them, in Unix milliseconds.
        time_ms: u64,
    },
}

/// Entries of one node's log that were not read. Unless they are archived, their number is unknown, and may be zero.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Gap {
    /// The node whose log has the gap.
    pub node: u16,
    /// The index of the first entry that may be missing.
    pub first_index: u64,
    /// Why the entries are missing.
    pub cause: GapCause,
}

impl Gap {
    pub(crate) fn new(node: u16, first_index: u64, cause: GapCause) -> Self {
        Self {
            node,
            first_index,
            cause,
        }
    }
}

impl fmt::Display for Gap {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self {
            node,
            first_index,
            cause,
        } = self;
        match cause {
            GapCause::Archived { end } => write!(
                f,
                "entries {first_index} to {} of node {node} are in an archive that the node no longer has; to read them: \
                 symbolon audit export --format jsonl --node {node} --archive DIR",
                end.saturating_sub(1)
            ),
            GapCause::Restored { .. } => write!(
                f,
                "node {node} was restored from a backup or an earlier disk; if its earlier log had entries from {first_index} on that were \
                 not read in time, they are lost"
            ),
            GapCause::Extended { .. } => write!(
                f,
                "node {node} has restarted before its gap was recorded, which extends that gap; entries from \
                 {first_index} on are lost only if its disk was rolled back"
            ),
            GapCause::Rewritten => write!(
                f,
                "the log of node {node} has changed before entry {first_index}, although the node reports no restore; \
                 check it: symbolon audit verify --node {node}"
            ),
            GapCause::Frozen => write!(
                f,
                "other nodes contradict node {node}, so the cluster may lack a change that its log has, and only operators \
                 can read that log; follow docs/operations/frozen-node.md"
            ),
            GapCause::Undone { .. } => write!(
                f,
                "node {node} reports that the cluster may have lost changes which earlier entries show as applied; a lost \
                 revocation counts only once symbolon recover or an operator has repeated it"
            ),
            GapCause::Replaced => write!(
                f,
                "node {node} was replaced; if its log has entries from {first_index} on, they are only in the copy that \
                 symbolon node replace has saved: symbolon audit export --format jsonl --node {node}"
            ),
        }
    }
}

/// Describes what a restore has removed from a log, in a sentence that begins with the node. A gap ends with the node's
/// last start before it was recorded, which may be later than the restore.
#[must_use]
pub fn describe_loss(gap: &AuditGap) -> String {
    let time = |time_ms: u64| {
        // RFC 3339 has no form for years after 9999.
        let seconds = (time_ms / 1000).min(253_402_300_799);
        humantime::format_rfc3339_seconds(UNIX_EPOCH + Duration::from_secs(seconds))
    };
    let since = match gap.from_ms {
        0 => String::new(),
        from_ms => format!(", the last of which is from {}", time(from_ms)),
    };
    format!(
        "node {} was restored at or before {}, and its log lacks whatever it had logged after its first {} entries{since}",
        gap.node,
        time(gap.until_ms),
        gap.surviving_size
    )
}
