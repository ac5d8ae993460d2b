//! What a repeated import finds besides new data: revocations to carry over, and differences that it leaves alone.

use std::collections::{BTreeMap, BTreeSet};

use symbolon_cli_common::failure::Error;
use symbolon_cli_common::output::{Record, printable, say};
use symbolon_client::MetadataChange;
use symbolon_recovery::revocation::Revocation;
use symbolon_wire::Code;

use crate::agent_changes::AgentChange;
use crate::late_revocations::Original;
use crate::origin::KnownCopy;

/// The differences between two clusters that writing new data does not remove.
#[derive(Clone, Default)]
pub(super) struct Differences {
    /// The secrets whose metadata may have no room for the entries that settle a conflict.
    pub(super) crowded_paths: BTreeSet<String>,
    /// The revocations of the other cluster that apply to what was imported before.
    pub(super) revocations: Vec<Revocation>,
    /// The latest version and the metadata version of each secret that loses versions, when it was compared.
    pub(super) compared_versions: BTreeMap<String, (u64, u64)>,
    /// The changes of imported agents that may grant access too.
    pub(super) agent_changes: Vec<AgentChange>,
    /// The metadata that restricts imported values, by path. The secrets' own writes include it.
    pub(super) metadata_restrictions: Vec<(String, MetadataChange)>,
    /// The same together with the marks of leaks, for an import that writes nothing else.
    pub(super) restrictions_with_leaks: Vec<(String, MetadataChange)>,
    /// The records of origin that must be written before the revocations, by path.
    pub(super) origins: Vec<(String, String)>,
    /// The secrets of the other cluster as they were compared, by their paths here.
    pub(super) originals: BTreeMap<String, Original>,
    /// The copies whose originals a restore has lost, and that were stored there again, as versions by path.
    pub(super) restored_originals: BTreeMap<String, u64>,
    /// The secrets that have other copies of lost originals, about which an operator must decide.
    pub(super) paths_with_lost_copies: BTreeSet<String>,
    /// The secrets whose latest value a restore of the other cluster has lost. An older copy may be the same value.
    pub(super) paths_with_lost_values: BTreeSet<String>,
    /// The copies that this machine has imported or is about to.
    pub(super) known_copies: BTreeMap<String, KnownCopy>,
    /// The paths of the rule sets and of the keys that name one. An import of one folder does not know them.
    pub(super) tokenized_paths: Option<Vec<String>>,
    /// The rules and keys of existing rule sets that have changed, and the API keys that only their whole write restricts.
    pub(super) changed_rules: BTreeSet<String>,
    /// The existing lease roles that have changed, each with whether the import may update it.
    pub(super) changed_roles: BTreeMap<String, bool>,
    /// The secrets that may keep a revoked value or lack a restriction, because of a conflict.
    pub(super) unprotected_paths: BTreeSet<String>,
    /// The folders of the rule sets that must not be imported a second time.
    pub(super) skipped_rule_sets: BTreeSet<String>,
    /// Whether the metadata of all secrets was compared.
    pub(super) is_complete: bool,
    /// The differences that are left alone, because they were made in this cluster.
    notes: Vec<String>,
    /// The differences that may be changes of the other cluster, and that the import cannot carry over.
    conflicts: Vec<String>,
    /// Whether a conflict may leave somebody a permission that the other cluster has taken away.
    pub(super) has_outdated_permissions: bool,
    /// Whether an issuer may change neither before the policies nor after them.
    pub(super) has_unordered_issuer: bool,
    /// Whether a conflict may let an agent see personal data that the other cluster hides.
    pub(super) has_outdated_rules: bool,
    /// Whether the secret that is being compared holds rules or lacks its rule set, so that a conflict sets
    /// `has_outdated_rules`.
    pub(super) is_comparing_rules: bool,
}

impl Differences {
    pub(super) fn note(&mut self, text: impl Into<String>) {
        self.notes.push(text.into());
    }

    pub(super) fn conflict(&mut self, text: impl Into<String>) {
        self.has_outdated_rules |= self.is_comparing_rules;
        let mut text = text.into();
        if self
            .crowded_paths
            .iter()
            .any(|path| text.contains(&format!("metadata set {path} import-")))
        {
            text += "; its metadata is full, so first remove two of your own entries in both clusters";
        }
        self.conflicts.push(text);
    }

    /// Only deletes the copies that may be the last of a value that the other cluster has lost.
    pub(super) fn spare_last_copies(&mut self) {
        let is_last = |revocation: &&mut Revocation| self.paths_with_lost_values.contains(&revocation.subject);
        self.revocations
            .iter_mut()
            .filter(is_last)
            .for_each(Revocation::make_reversible);
    }

    /// Adds a conflict that keeps the import from giving anybody access to the secret at `path`.
    pub(super) fn restriction_conflict(&mut self, path: &str, text: impl Into<String>) {
        self.unprotected_paths.insert(path.to_owned());
        self.conflict(text);
    }

    /// Adds a conflict about permissions, which keeps the import from writing values.
    pub(super) fn permission_conflict(&mut self, text: impl Into<String>) {
        self.has_outdated_permissions = true;
        self.conflict(text);
    }

    pub(super) fn has_conflicts(&self) -> bool {
        !self.conflicts.is_empty()
    }

    pub(super) fn is_empty(&self) -> bool {
        self.revocations.is_empty() && self.notes.is_empty() && self.conflicts.is_empty()
    }

    pub(super) fn records(&self) -> Vec<Record> {
        let record = |subject: &str, action: &str| Record::new().with("revoke", subject).with("action", action);
        let changes = self
            .agent_changes
            .iter()
            .map(|change| record(&change.before.name, &change.action));
        let revocations = self.revocations.iter();
        revocations
            .map(|revocation| record(&revocation.subject, &revocation.action))
            .chain(changes)
            .collect()
    }

    pub(super) fn print_notes(&self) {
        for (label, lines) in [("note", &self.notes), ("warning", &self.conflicts)] {
            lines
                .iter()
                .for_each(|line| say(&format!("{label}: {}", printable(line))));
        }
    }

    /// Fails if a possible change was not carried over, so that no script takes the import for complete.
    pub(super) fn require_no_conflicts(&self) -> Result<(), Error> {
        if self.conflicts.is_empty() {
            return Ok(());
        }
        let message = match self.has_outdated_permissions {
            true => "no secret is written until permissions are up to date",
            false => "the import is incomplete, because it has left conflicts",
        };
        Err(Error::new(Code::Conflict, message).next("follow the warnings above, and import again"))
    }
}
