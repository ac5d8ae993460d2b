//! Finds what the other cluster has revoked while an import was planned, or waited for its confirmation.

use std::collections::{BTreeMap, BTreeSet};

use symbolon_cli_common::bulk_write::{Change, ImportItem, fetch_metadata};
use symbolon_cli_common::failure::Error;
use symbolon_cli_common::marks::{HOSTS_KEY, LEAKED_BEFORE_KEY, LEAKED_KEY, RULE_SET_KEY};
use symbolon_cli_common::progress::while_waiting;
use symbolon_client::{Client, v1};
use symbolon_data::erase::{is_erased, values_folder_of_key};
use symbolon_recovery::revocation::Revocation;
use symbolon_recovery::secrets::rule_set_of_keys;

use crate::access::AccessImport;
use crate::differences::Differences;
use crate::execution::drop_writes;
use crate::late_access_changes::{LateChanges, report_conflict};
use crate::metadata::{Entries, comparable_entries};
use crate::origin::Origin;
use crate::plan::Plan;
use crate::protection::replaced_paths;
use crate::restrictions::{defines_rule_set, has_more_hosts, is_lease_role};
use crate::source_cluster::SourceSecret;

/// The number of secrets that are checked at a time. Revocations wait for that many if the cluster does not answer.
const BATCH_SIZE: usize = 16;

/// What a plan assumes about a secret of the other cluster.
#[derive(Clone)]
pub(super) struct Original {
    path: String,
    /// The version that may be written.
    version: u64,
    /// The versions that are not revoked, and that have a counterpart in this cluster.
    copied_versions: Vec<u64>,
    restrictions: Vec<v1::MetadataEntry>,
    is_in_rule_set: bool,
}

impl Original {
    pub(super) fn of(secret: &SourceSecret, stored: Option<&v1::MetadataReply>) -> Self {
        let copied = Origin::of(stored, &secret.metadata).source_versions.into_values();
        let exported = stored
            .into_iter()
            .flat_map(|stored| Origin::of(Some(&secret.metadata), stored).source_versions.into_keys());
        // An erasure also applies to a key that this cluster has created itself.
        let own_key = stored.filter(|_| secret.is_person()).map(|_| 1);
        let copied = copied.chain(exported).chain(own_key);
        Self {
            path: secret.path.to_string(),
            version: secret
                .latest
                .as_ref()
                .map_or(secret.metadata.latest, |latest| latest.version),
            copied_versions: copied
                .filter(|version| !is_revoked(&secret.metadata, *version))
                .collect(),
            restrictions: restrictions_of(&secret.metadata),
            is_in_rule_set: secret.is_in_rule_set,
        }
    }

    /// Returns whether the value of `item` is revoked in the `current` secret, or its successor ends earlier.
    fn has_lost_value(&self, item: &ImportItem, current: &v1::MetadataReply) -> bool {
        let ends_earlier = |latest: &v1::VersionInfo| {
            latest.version > self.version
                && (latest.deleted || latest.expires_ms != 0 && !(1..=latest.expires_ms).contains(&item.expires_ms))
        };
        current.versions.last().is_some_and(ends_earlier) || is_revoked(current, self.version)
    }

    /// Returns whether the `current` secret has lost a host, or got another rule set.
    fn has_stricter_metadata(&self, current: &v1::MetadataReply) -> bool {
        let planned: Entries<'_> = self
            .restrictions
            .iter()
            .map(|entry| (entry.key.as_str(), entry.text.as_str()))
            .collect();
        let current = comparable_entries(current);
        has_more_hosts(&planned, &current)
            || current
                .get(RULE_SET_KEY)
                .is_some_and(|name| planned.get(RULE_SET_KEY) != Some(name))
    }

    /// Returns `None` unless the `current` secret has a new mark of a leak, and otherwise whether one covers the version that
    /// may be written.
    fn new_leak(&self, current: &v1::MetadataReply) -> Option<bool> {
        let new_entries = current.custom.iter().filter(|entry| !self.restrictions.contains(entry));
        new_entries
            .filter_map(|entry| match (entry.key.as_str(), entry.text.parse::<u64>().ok()?) {
                (LEAKED_KEY, version) => Some(version == self.version),
                (LEAKED_BEFORE_KEY, version) => Some(version > self.version),
                _ => None,
            })
            .max()
    }

    /// Returns whether the `current` secret may allow less than its copy will.
    fn is_restricted(&self, current: &v1::MetadataReply) -> bool {
        let holds_restrictions = defines_rule_set(&self.path) || is_lease_role(&self.path);
        self.copied_versions.iter().any(|version| is_revoked(current, *version))
            || current.latest > self.version && (holds_restrictions || is_revoked(current, current.latest))
    }
}

fn is_revoked(secret: &v1::MetadataReply, version: u64) -> bool {
    secret
        .versions
        .iter()
        .all(|info| info.version != version || info.deleted)
}

fn restrictions_of(secret: &v1::MetadataReply) -> Vec<v1::MetadataEntry> {
    secret
        .custom
        .iter()
        .filter(|entry| [HOSTS_KEY, RULE_SET_KEY, LEAKED_KEY, LEAKED_BEFORE_KEY].contains(&entry.key.as_str()))
        .cloned()
        .collect()
}

/// The secrets that the other cluster has restricted since the comparison, by their paths in this one.
#[derive(Default)]
struct RestrictedSecrets {
    /// Those that must not be written.
    skipped: BTreeSet<String>,
    /// Those that must get no further reader before another import.
    outdated: Vec<String>,
    /// The keys of the people who must be hidden, each with whether that person is erased.
    people: Vec<(String, bool)>,
}

/// Takes what `old` has revoked out of `plan`, whose own revocations stay whatever happens. If `may_retry` is set and
/// the import should plan again, this changes nothing and returns false.
pub(super) async fn check((old, new): (&Client, &Client), plan: &mut Plan, may_retry: bool) -> bool {
    let mut secrets = RestrictedSecrets::default();
    let mut result = while_waiting("checking", secrets.find(old, plan)).await;
    let unreplaced = &replaced_paths(plan) & &secrets.skipped;
    if may_retry && !(secrets.outdated.is_empty() && unreplaced.is_empty()) {
        return false;
    }
    if let Some(access) = &mut plan.access {
        let finding = LateChanges::find((old, new), &access.source, &plan.access_differences.agent_changes);
        let changes = while_waiting("checking", finding).await;
        let may_expose = access.may_add_readers() && !plan.access_differences.has_outdated_permissions;
        let mut outside = Differences::default();
        // A cluster that does not answer must neither delay the revocations, nor make a new plan fail.
        if let Some(check) = plan
            .outside_check
            .as_ref()
            .filter(|_| may_expose && result.is_ok() && changes.is_ok())
            && check.run((old, new), &mut outside).await
            && may_retry
            && outside.has_outdated_permissions
        {
            return false;
        }
        match changes {
            Ok(changes) if may_retry && changes.need_new_plan(&plan.access_differences) => return false,
            Ok(changes) => changes.restrict_plan(access, &mut plan.access_differences),
            Err(error) => result = result.and(Err(error)),
        }
        if outside.has_outdated_permissions {
            outside.print_notes();
            access.is_outdated = true;
        }
    }
    drop_writes(plan, |item, _| secrets.skipped.contains(item.path.as_str()));
    let describe_skipped = |path| {
        let consequence = if unreplaced.contains(path) {
            ", so it has no value here until you import again"
        } else {
            ""
        };
        format!("{path} is skipped, because the other cluster has just revoked or restricted that value{consequence}")
    };
    let mut conflicts: Vec<String> = secrets.skipped.iter().map(describe_skipped).collect();
    for (key_path, is_erased) in secrets.people {
        conflicts.extend(leave_out_person(plan, &key_path, is_erased));
    }
    conflicts.extend(result.err().map(|error| {
        format!(
            "the values are written as planned, but the other cluster cannot be checked for new revocations: {}",
            error.message
        )
    }));
    let differences = &mut plan.secret_differences;
    // Grants may depend on a skipped write.
    differences.is_complete &= conflicts.is_empty();
    conflicts
        .into_iter()
        .for_each(|text| report_conflict(text, differences));
    for path in secrets.outdated {
        report_conflict(
            format!("the other cluster has just revoked or restricted {path}, which needs another import"),
            differences,
        );
        differences.unprotected_paths.insert(path);
    }
    true
}

/// Keeps a person hidden whose key is skipped. A rule set would otherwise treat them as new, and show their records.
/// Returns a further conflict, if there is one.
fn leave_out_person(plan: &mut Plan, key_path: &str, is_erased: bool) -> Option<String> {
    if is_erased {
        plan.secret_differences.revocations.push(Revocation::erase(key_path));
        return None;
    }
    let (folder, _) = key_path.rsplit_once("people/")?;
    let creates_keys =
        |item: &ImportItem| item.path.as_str() == format!("{folder}keys") && item.expected_version == Some(0);
    if plan.items.iter().any(creates_keys) {
        drop_writes(plan, |item, _| item.path.as_str().starts_with(folder));
        return Some(format!(
            "{folder} is skipped, because the other cluster has just deleted a person's key"
        ));
    }
    plan.secret_differences.revocations.push(Revocation::hide(key_path));
    Some(format!(
        "{key_path} gets a deleted key of its own here, which no import can replace"
    ))
}

impl RestrictedSecrets {
    /// Checks the secrets that `plan` writes, and if it grants access, all others that have a copy.
    async fn find(&mut self, old: &Client, plan: &Plan) -> Result<(), Error> {
        let grants = plan.access.as_ref().is_some_and(AccessImport::may_add_readers);
        let writes = plan
            .items
            .iter()
            .zip(&plan.changes)
            .filter(|(_, change)| **change != Change::None);
        let writes: BTreeMap<&str, _> = writes
            .map(|(item, change)| (item.path.as_str(), (item, change)))
            .collect();
        let originals = &plan.secret_differences.originals;
        let mut affected: Vec<_> = originals.iter().collect();
        affected.retain(|(target, original)| {
            writes.contains_key(target.as_str()) || grants && !original.copied_versions.is_empty()
        });
        for batch in affected.chunks(BATCH_SIZE) {
            let paths: Vec<&str> = batch.iter().map(|(_, original)| original.path.as_str()).collect();
            for (&(target, original), current) in batch.iter().zip(fetch_metadata(old, &paths).await) {
                self.add((target, original), writes.get(target.as_str()).copied(), &current?);
            }
        }
        for (target, keys) in affected
            .into_iter()
            .filter(|(target, keys)| keys.is_in_rule_set && rule_set_of_keys(target).is_some())
        {
            self.find_new_erasures(old, [&keys.path, target], originals).await?;
        }
        Ok(())
    }

    fn add(
        &mut self,
        (target, original): (&str, &Original),
        write: Option<(&ImportItem, &Change)>,
        current: &v1::MetadataReply,
    ) {
        let has_stricter_metadata = original.has_stricter_metadata(current);
        let has_lost_value =
            write.is_some_and(|(item, change)| change.writes_value() && original.has_lost_value(item, current));
        let new_leak = original.new_leak(current);
        if has_lost_value || (has_stricter_metadata || new_leak == Some(true)) && write.is_some() {
            self.skipped.insert(target.to_owned());
        }
        if has_lost_value && original.is_in_rule_set && values_folder_of_key(target).is_some() {
            self.people.push((target.to_owned(), is_erased(current)));
        }
        if has_stricter_metadata || new_leak.is_some() || original.is_restricted(current) {
            self.outdated.push(target.to_owned());
        }
    }

    /// Finds the erased people who had no key yet. Their rule set's keys are at `keys_paths`, there and here.
    async fn find_new_erasures(
        &mut self,
        old: &Client,
        keys_paths: [&str; 2],
        originals: &BTreeMap<String, Original>,
    ) -> Result<(), Error> {
        let [folder, target_folder] = keys_paths.map(|path| format!("{}people", path.trim_end_matches("keys")));
        for path in old.secrets_below(&folder).await? {
            let target = path.as_str().replacen(&folder, &target_folder, 1);
            if values_folder_of_key(&target).is_some()
                && !originals.contains_key(&target)
                && is_erased(&old.metadata(path.as_str()).await?)
            {
                self.outdated.push(target.clone());
                self.people.push((target, true));
            }
        }
        Ok(())
    }
}
