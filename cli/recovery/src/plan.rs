//! The list of what must be done about lost changes.

use symbolon_audit::changes::Change;
use symbolon_cli_common::times::format_timestamp;

use crate::revocation::Revocation;

/// What `recover` will do, and what it leaves to the operators.
#[derive(Default)]
pub(crate) struct Plan {
    pub(crate) revocations: Vec<Revocation>,
    pub(crate) manual_steps: Vec<ManualStep>,
    /// The restrictions that operators could lift by accident while they do those steps.
    pub(crate) reminders: Vec<String>,
}

/// A lost change that `recover` cannot repeat, because the logs lack details, because it could grant access, or because
/// it needs more signatures.
pub(crate) struct ManualStep {
    pub(crate) subject: String,
    pub(crate) advice: String,
}

impl Plan {
    /// Adds everything in `other`, except for the revocations that are already planned.
    pub(crate) fn append(&mut self, mut other: Self) {
        other.revocations.retain(|new| {
            self.revocations
                .iter()
                .all(|planned| (&planned.subject, &planned.action) != (&new.subject, &new.action))
        });
        self.revocations.extend(other.revocations);
        self.manual_steps.extend(other.manual_steps);
        self.reminders.extend(other.reminders);
    }

    pub(crate) fn advise(&mut self, subject: &str, advice: impl Into<String>) {
        self.manual_steps.push(ManualStep {
            subject: subject.to_owned(),
            advice: advice.into(),
        });
    }

    /// Adds a step that describes a lost change in the words of its audit entry, followed by `advice`.
    pub(crate) fn report(&mut self, change: &Change, advice: &str) {
        let time = format_timestamp(change.log_time_ms);
        let text = format!("{} by {} at {time} is lost; {advice}", describe(change), change.author);
        self.advise(&change.subject, text);
    }
}

/// Describes a change in the words of its audit entry.
pub(crate) fn describe(change: &Change) -> String {
    let details = Some(change.details.clone()).filter(|details| !details.is_empty());
    match details.or_else(|| change.describe_versions()) {
        None => change.action.clone(),
        Some(details) => format!("{} ({details})", change.action),
    }
}
