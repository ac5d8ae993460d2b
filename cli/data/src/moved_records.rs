//! Finds the updates that give a record to another person. A later run would look for the new person's values in its notes,
//! and so would show the first one's.

use std::collections::BTreeSet;

use symbolon_tokenizer::PersonToken;

/// What a request says about the people of the records that it changes.
#[derive(Default)]
pub(crate) struct OwnerChanges {
    /// The people whose ids it stores in a person field.
    new_owners: BTreeSet<PersonToken>,
    /// The people in whose records the run has shown the keys that it has.
    old_owners: BTreeSet<PersonToken>,
    /// Whether one object has the key of one person's record, and another person's id.
    has_mismatch: bool,
    /// Whether an SQL `UPDATE` sets a person field.
    pub(crate) is_in_sql: bool,
    /// Whether that statement can select the rows of people whom it does not name.
    pub(crate) reaches_others: bool,
}

impl OwnerChanges {
    /// Adds the people whom one object of the request stores, and those whose records it selects.
    pub(crate) fn add(&mut self, new_owners: BTreeSet<PersonToken>, old_owners: BTreeSet<PersonToken>) {
        self.has_mismatch |= !new_owners.is_empty() && !old_owners.is_subset(&new_owners);
        self.new_owners.extend(new_owners);
        self.old_owners.extend(old_owners);
    }

    /// Returns whether a record gets another person. The request's path leads to the records of the `owners_in_path`.
    pub(crate) fn has_any(&self, owners_in_path: impl Iterator<Item = PersonToken>) -> bool {
        let mut old_owners = self.old_owners.iter().copied().chain(owners_in_path);
        self.has_mismatch || !self.new_owners.is_empty() && old_owners.any(|owner| !self.new_owners.contains(&owner))
    }
}
