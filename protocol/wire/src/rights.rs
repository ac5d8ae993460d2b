//! What approvals and suspensions cover, and their limits.

use crate::v1::{Approval, Approved, Suspension};

/// Secrets and folders in one approval.
pub const APPROVED_MAX: usize = 64;
/// The longest approval, minutes.
pub const MINUTES_MAX: u64 = 24 * 60;
/// All approvals of one holder, bytes: nodes read them for each of its requests.
pub const APPROVALS_BYTES_MAX: usize = 16 * 1024;
/// Suspensions of one principal.
pub const SUSPENSIONS_MAX: usize = 16;
/// A refusal says that approvals are missing only if this many more would do.
pub const MISSING_MAX: u32 = 3;
/// How the line of an audit entry begins that holds the text of an `@alert`.
pub const ALERT: &str = "alert: ";
/// How the lines of an audit entry begin that name the signers of a change.
pub const SIGNED_BY: &str = "signed by ";

/// Marks the purpose of a read that asks approvers to extend an approval. Nodes decide such a read without the approvals that
/// are about to expire, so it appears as an attempt while the program still has access.
pub const EXTENSION_MARK: &str = "extend approval";
/// Marks the purpose of a read that keeps a lease alive. If its approval has expired, the lease is over, and approvers are
/// not asked.
pub const RENEWAL_MARK: &str = "renewal";
/// How long before an approval expires an extension can be requested, ms; at most half of its duration.
const EXTENSION_WINDOW_MS: u64 = 5 * 60_000;

/// Returns whether a purpose contains this mark in square brackets.
#[must_use]
pub fn has_mark(purpose: &str, mark: &str) -> bool {
    let mut marks = purpose.split('[').skip(1);
    marks.any(|rest| rest.strip_prefix(mark).is_some_and(|rest| rest.starts_with(']')))
}

fn is_below(path: &str, folder: &str) -> bool {
    path.strip_prefix(folder).is_some_and(|rest| rest.starts_with('/'))
}

impl Approved {
    /// Whether it includes this action on this secret or folder.
    #[must_use]
    pub fn covers(&self, action: &str, path: &str, folder: bool) -> bool {
        self.action == action
            && (self.path == path && self.folder == folder || self.folder && is_below(path, &self.path))
    }

    /// Whether it includes all of another.
    #[must_use]
    pub fn includes(&self, other: &Self) -> bool {
        self.covers(&other.action, &other.path, other.folder)
    }

    /// `read prod/db/, prod/key`.
    #[must_use]
    pub fn in_words(all: &[Self]) -> String {
        let mut last = "";
        let each = all.iter().map(|one| {
            let path = format!("{}{}", one.path, if one.folder { "/" } else { "" });
            match std::mem::replace(&mut last, &one.action) == one.action {
                true => path,
                false => format!("{} {path}", one.action),
            }
        });
        Vec::from_iter(each).join(", ")
    }
}

impl Approval {
    /// How long it lasts, rounded up. Clients reckon log time a few seconds better than its steps show it.
    #[must_use]
    pub fn minutes(&self) -> u64 {
        self.until_ms
            .saturating_sub(self.since_ms)
            .saturating_sub(5_000)
            .div_ceil(60_000)
    }

    /// Returns the log time from which its holder can ask for an extension.
    #[must_use]
    pub fn extendable_from_ms(&self) -> u64 {
        self.until_ms - EXTENSION_WINDOW_MS.min(self.until_ms.saturating_sub(self.since_ms) / 2)
    }

    /// Returns whether it is an approval whose holder can ask for an extension at this log time.
    #[must_use]
    pub fn expires_soon(&self, now_ms: u64) -> bool {
        !self.refused && now_ms >= self.extendable_from_ms()
    }
}

impl Suspension {
    /// Whether it has not ended by this log time.
    #[must_use]
    pub fn lasts(&self, now_ms: u64) -> bool {
        self.until_ms == 0 || self.until_ms > now_ms
    }

    /// Whether it includes this secret or folder.
    #[must_use]
    pub fn covers(&self, path: &str) -> bool {
        self.path.is_empty() || self.path == path || is_below(path, &self.path)
    }

    /// Whether it covers all that another does, for as long.
    #[must_use]
    pub fn includes(&self, other: &Self) -> bool {
        self.covers(&other.path) && (self.until_ms == 0 || other.until_ms != 0 && self.until_ms >= other.until_ms)
    }

    /// Its path, for people.
    #[must_use]
    pub fn scope(&self) -> &str {
        if self.path.is_empty() { "everything" } else { &self.path }
    }
}
