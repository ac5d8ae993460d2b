//! The scope of approvals and suspensions, and their limits.

use crate::v1::{Approval, Approved, Suspension};

/// Maximum number of secrets and folders in one approval, with which a person approves temporary access for another
/// principal.
pub const APPROVED_MAX: usize = 64;
/// Maximum duration of an approval of temporary access, in minutes.
pub const MINUTES_MAX: u64 = 24 * 60;
/// The action in an approval with which a person consents to an agent acting for them. Policies cannot permit it, so
/// a consent never counts as an approval of anything else.
pub const ACT_FOR: &str = "actFor";
/// Maximum duration of a consent, in minutes.
pub const CONSENT_MINUTES_MAX: u64 = 60;
/// Maximum total size of the approvals that one principal holds, in bytes. Nodes read them for each of its requests.
pub const APPROVALS_BYTES_MAX: usize = 16 * 1024;
/// Maximum number of suspensions of one principal. With a suspension, an operator blocks the principal's access to a
/// path or to everything.
pub const SUSPENSIONS_MAX: usize = 16;
/// Maximum duration of a suspension that a policy permits, in minutes. Only operators can suspend for longer.
pub const POLICY_SUSPENSION_MINUTES_MAX: u64 = 60;
/// Maximum number of different agents that one principal can suspend by policy within an hour.
pub const POLICY_SUSPENSIONS_PER_HOUR_MAX: usize = 5;
/// The part of a suspension's description in the audit log which says that a policy permitted it.
pub const AUTOMATIC_SUSPENSION: &str = "by policy";
/// Maximum number of missing approvals that a denial reports. If more would be needed to allow the request, the denial
/// does not mention approvals.
pub const MISSING_MAX: u32 = 3;
/// The prefix of the line in an audit entry that holds the text of a policy's `@alert` annotation.
pub const ALERT: &str = "alert: ";
/// The prefix of the lines in an audit entry that name the signers of a change.
pub const SIGNED_BY: &str = "signed by ";

/// The marker that a client puts in the stated purpose of a read to ask for an extension of its approved access. Nodes
/// decide such a read without the approvals that are about to expire. Approvers therefore see an attempt to read while
/// the client still has access.
pub const EXTENSION_MARK: &str = "extend approval";
/// The marker that a client puts in the stated purpose of a read that renews a lease. If the approval for that access
/// has expired, the lease ends, and approvers are not asked for a new one.
pub const RENEWAL_MARK: &str = "renewal";
/// The time before an approval's expiry during which an extension can be requested, in ms. The window is at most half
/// of the approval's duration.
const EXTENSION_WINDOW_MS: u64 = 5 * 60_000;

/// Returns whether the stated purpose of a request contains `mark` in square brackets, such as `[renewal]`.
#[must_use]
pub fn has_mark(purpose: &str, mark: &str) -> bool {
    let mut marks = purpose.split('[').skip(1);
    marks.any(|rest| rest.strip_prefix(mark).is_some_and(|rest| rest.starts_with(']')))
}

/// Returns a stated purpose without a trailing `[renewal]`, so that policies decide a renewal like the first request.
#[must_use]
pub fn original_purpose(purpose: &str) -> &str {
    match purpose.strip_suffix(']').and_then(|rest| rest.rsplit_once('[')) {
        Some((words, RENEWAL_MARK)) => words.strip_suffix(' ').unwrap_or(words),
        _ => purpose,
    }
}

fn is_below(path: &str, folder: &str) -> bool {
    path.strip_prefix(folder).is_some_and(|rest| rest.starts_with('/'))
}

impl Approved {
    /// Returns whether this item lets the holder act for the person who approved it.
    #[must_use]
    pub fn is_consent(&self) -> bool {
        self.action == ACT_FOR
    }

    /// Returns whether this item of an approval covers `action` on `path`. `folder` tells whether the path is a folder
    /// or a secret.
    #[must_use]
    pub fn covers(&self, action: &str, path: &str, folder: bool) -> bool {
        self.action == action
            && (self.path == path && self.folder == folder || self.folder && is_below(path, &self.path))
    }

    /// Returns whether this item of an approval covers everything that `other` covers.
    #[must_use]
    pub fn includes(&self, other: &Self) -> bool {
        self.covers(&other.action, &other.path, other.folder)
    }

    /// Formats approved items for people, such as `read prod/db/, prod/key`.
    #[must_use]
    pub fn in_words(items: &[Self]) -> String {
        let mut last_action = "";
        let parts = items.iter().map(|item| {
            let path = format!("{}{}", item.path, if item.folder { "/" } else { "" });
            match std::mem::replace(&mut last_action, &item.action) == item.action {
                true => path,
                false => format!("{} {path}", item.action),
            }
        });
        parts.collect::<Vec<_>>().join(", ")
    }
}

impl Approval {
    /// Returns the approval's duration in minutes, rounded up. Five seconds are subtracted first, because log time
    /// advances in steps, and a client's estimate of it can be slightly ahead.
    #[must_use]
    pub fn minutes(&self) -> u64 {
        self.until_ms
            .saturating_sub(self.since_ms)
            .saturating_sub(5_000)
            .div_ceil(60_000)
    }

    /// Returns the log time from which the principal that received this approval can ask to extend it.
    #[must_use]
    pub fn extendable_from_ms(&self) -> u64 {
        self.until_ms - EXTENSION_WINDOW_MS.min(self.until_ms.saturating_sub(self.since_ms) / 2)
    }

    /// Returns whether the approval is close enough to its expiry at log time `now_ms` that its recipient can ask to
    /// extend it. Returns `false` if the approval was refused.
    #[must_use]
    pub fn expires_soon(&self, now_ms: u64) -> bool {
        !self.refused && now_ms >= self.extendable_from_ms()
    }
}

impl Suspension {
    /// Returns whether the suspension is still active at this log time.
    #[must_use]
    pub fn lasts(&self, now_ms: u64) -> bool {
        self.until_ms == 0 || self.until_ms > now_ms
    }

    /// Returns whether the suspension covers this secret or folder.
    #[must_use]
    pub fn covers(&self, path: &str) -> bool {
        self.path.is_empty() || self.path == path || is_below(path, &self.path)
    }

    /// Returns whether this suspension covers everything that `other` does, for at least as long.
    #[must_use]
    pub fn includes(&self, other: &Self) -> bool {
        self.covers(&other.path) && (self.until_ms == 0 || other.until_ms != 0 && self.until_ms >= other.until_ms)
    }

    /// Returns the suspended path for messages, or `everything`.
    #[must_use]
    pub fn scope(&self) -> &str {
        if self.path.is_empty() { "everything" } else { &self.path }
    }
}
