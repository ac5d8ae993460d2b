//! `data seen`: shows from the audit log who saw a person, who allowed it, and when that ended.

use std::collections::{BTreeMap, BTreeSet};
use std::time::UNIX_EPOCH;

use clap::Args;
use symbolon_audit::changes::{Change, Effect, may_change_policy_file};
use symbolon_audit::labels::parse_permit;
use symbolon_audit::requests::dating_rank;
use symbolon_cli_common::failure::Error;
use symbolon_cli_common::marks::IMPORTED_FROM_KEY;
use symbolon_cli_common::output::{Record, say};
use symbolon_cli_common::settings::Settings;
use symbolon_cli_common::times::{format_short_time, now_ms, timestamp_json};
use symbolon_client::Client;
use symbolon_wire::Code;
use symbolon_wire::v1::{AuditLeaf, PolicySource};

use crate::RuleSet;
use crate::related_ids::find_spellings;

/// The actions that can begin or end a permission.
const PERMISSION_CHANGES: [&str; 5] = ["applyPolicies", "approve", "withdraw", "suspendAgent", "removeAgent"];

/// The longest time between the two reads of `data reveal`.
const REVEAL_MS_MAX: u64 = 10_000;

/// The options of `symbolon data seen`.
#[derive(Debug, Args)]
#[group(skip)]
pub struct Seen {
    /// Name of the rule set
    name: RuleSet,
    /// The person's id, or one of their data tokens
    person: String,
}

/// The audit entries that concern one person.
pub struct PersonHistory {
    /// The paths for each spelling of the person's id.
    key_paths: Vec<String>,
    values_folders: Vec<String>,
    /// The active policy files, if the user may read them.
    active_policies: Option<Vec<PolicySource>>,
    releases: Vec<AuditLeaf>,
    changes: Vec<AuditLeaf>,
}

/// The releases to one principal for the same reasons.
struct Access<'a> {
    first: &'a AuditLeaf,
    last: &'a AuditLeaf,
    /// For the releases of names, the release of the key that decrypts them.
    key: Option<&'a AuditLeaf>,
    saw_names: bool,
    count: usize,
}

impl<'a> Access<'a> {
    /// Returns the releases that the access needed, each for its own reasons.
    fn grants(&self) -> impl Iterator<Item = &'a AuditLeaf> {
        [self.first].into_iter().chain(self.key)
    }
}

impl PersonHistory {
    /// Prepares to collect the history of the person whom `seen` names.
    pub async fn new(seen: &Seen, client: &Client) -> Result<Self, Error> {
        let (rule_set, purpose) = (&seen.name, seen.name.purpose("seen"));
        let spellings = match find_spellings(client, rule_set, &seen.person, &purpose).await {
            Err(error) if error.code == Code::Denied => {
                let (person, _) = rule_set.find_person(client, &seen.person, &purpose).await?;
                say(&format!(
                    "note: other spellings of this id are not covered, because you may not list {}",
                    rule_set.path("values")
                ));
                vec![person]
            }
            spellings => spellings?,
        };
        let key_paths: Vec<String> = spellings.iter().map(|person| rule_set.person_path(*person)).collect();
        // This note is optional, so the user needs no permission for it.
        for path in key_paths.iter().chain([&rule_set.path("keys")]) {
            let metadata = client.metadata(path).await;
            if metadata.is_ok_and(|key| key.custom.iter().any(|entry| entry.key == IMPORTED_FROM_KEY)) {
                say(
                    "note: this person or rule set was imported; earlier access is only in the other cluster's audit logs",
                );
                break;
            }
        }
        let active_policies = match client.policies().await {
            Ok(policies) => Some(policies.sources),
            Err(error) if error.code == Code::Denied => None,
            Err(error) => return Err(error),
        };
        Ok(Self {
            key_paths,
            values_folders: spellings
                .iter()
                .map(|person| rule_set.values_folder(*person) + "/")
                .collect(),
            active_policies,
            releases: Vec::new(),
            changes: Vec::new(),
        })
    }

    /// Keeps an audit entry of any node if it is relevant.
    pub fn add(&mut self, leaf: AuditLeaf) {
        let is_key = self.key_paths.contains(&leaf.resource);
        // A lookup that precedes a change has a source, and the change itself has none.
        let is_erasure = is_key && leaf.source.is_empty() && may_destroy_first_version(&leaf);
        if leaf.allowed
            && leaf.action == "read"
            && (is_key
                || self
                    .values_folders
                    .iter()
                    .any(|folder| leaf.resource.starts_with(folder)))
        {
            self.releases.push(leaf);
        } else if leaf.allowed
            && (is_erasure || is_resumption(&leaf) || PERMISSION_CHANGES.contains(&leaf.action.as_str()))
        {
            self.changes.push(leaf);
        }
    }

    /// Prints one row for each principal and set of reasons.
    pub fn print(mut self, settings: &Settings) -> Result<(), Error> {
        self.releases.sort_by_key(|leaf| (leaf.state_index, leaf.local_time_ms));
        self.changes.sort_by_key(|leaf| (leaf.state_index, dating_rank(leaf)));
        self.changes.dedup_by_key(|leaf| {
            (
                leaf.state_index,
                leaf.action.clone(),
                leaf.resource.clone(),
                leaf.purpose.clone(),
            )
        });
        let now_ms = now_ms()?;
        let records: Vec<Record> = self
            .accesses()
            .iter()
            .map(|access| self.record(access, now_ms, settings))
            .collect();
        settings.output.list(
            &records,
            "this cluster's audit log shows nobody who saw this person; check that this is the exact value of their person field",
        )
    }

    /// Groups the sorted releases by principal, by what they released, and by their reasons.
    fn accesses(&self) -> Vec<Access<'_>> {
        let node_count = BTreeSet::from_iter(self.releases.iter().map(|leaf| leaf.node)).len();
        let mut accesses: Vec<Access<'_>> = Vec::new();
        let mut latest_positions: BTreeMap<(&[u8], bool), usize> = BTreeMap::new();
        for leaf in &self.releases {
            let saw_names = !self.key_paths.contains(&leaf.resource);
            let key_position = latest_positions
                .get(&(&leaf.principal[..], false))
                .filter(|_| saw_names);
            let key = key_position
                .and_then(|position| accesses.get_mut(*position))
                .map(|key| {
                    // A single request for the key just before the names was only for those.
                    if key.count <= node_count && leaf.local_time_ms.abs_diff(key.first.local_time_ms) < REVEAL_MS_MAX {
                        key.count = 0;
                    }
                    key.last
                });
            let position = latest_positions.get(&(&leaf.principal[..], saw_names));
            let has_same_reasons = |access: &&mut Access<'_>| {
                let all_reasons = [leaf].into_iter().chain(key).flat_map(reasons);
                access.count > 0 && access.grants().flat_map(reasons).eq(all_reasons)
            };
            match position
                .and_then(|position| accesses.get_mut(*position))
                .filter(has_same_reasons)
            {
                Some(access) => (access.last, access.count) = (leaf, access.count + 1),
                None => {
                    latest_positions.insert((&leaf.principal, saw_names), accesses.len());
                    accesses.push(Access {
                        first: leaf,
                        last: leaf,
                        key,
                        saw_names,
                        count: 1,
                    });
                }
            }
        }
        accesses.retain(|access| access.count > 0);
        accesses
    }

    fn record(&self, access: &Access<'_>, now_ms: u64, settings: &Settings) -> Record {
        let is_table = settings.output.is_human_readable();
        let time = |time_ms| {
            if is_table {
                format_short_time(time_ms, now_ms).into()
            } else {
                timestamp_json(time_ms)
            }
        };
        let name = |name: &str| name.rsplit('/').next().filter(|_| is_table).unwrap_or(name).to_owned();
        let describe = |release, reason| match reason {
            Reason::Policy(id) => match granting_change(&self.changes, release, id) {
                Some(change) => format!(
                    "policy {id} (applied by {})",
                    signers(change).map(name).collect::<Vec<_>>().join(", ")
                ),
                None => format!("policy {id}"),
            },
            Reason::Approver(approver) => format!("approval by {}", name(approver)),
        };
        let mut allowed_by: Vec<String> = Vec::new();
        for release in access.grants() {
            let texts = reasons(release).map(|reason| describe(release, reason));
            let new_texts: Vec<_> = texts.filter(|text| !allowed_by.contains(text)).collect();
            allowed_by.extend(new_texts);
        }
        let record = Record::new()
            .with("who", name(&access.first.principal_name))
            .with("saw", if access.saw_names { "names" } else { "stand-ins" })
            .with("first", time(access.first.local_time_ms))
            .with("last", time(access.last.local_time_ms))
            .with("allowed_by", allowed_by.join("; "));
        let end = self.end_of(access, now_ms);
        match (is_table, end) {
            (true, Some((end_ms, cause))) => {
                record.with("ended", format!("{}, {cause}", format_short_time(end_ms, now_ms)))
            }
            (true, None) => record.with("ended", "no end is logged"),
            (false, end) => record
                .with("ended", end.map(|(end_ms, _)| timestamp_json(end_ms)))
                .with("ended_because", end.map(|(_, cause)| cause)),
        }
    }

    /// Returns the first event after the last release that ended the access, as its time and its cause.
    fn end_of(&self, access: &Access<'_>, now_ms: u64) -> Option<(u64, &'static str)> {
        let release = access.last;
        let concerns_reader = |change: &AuditLeaf| change.resource == release.principal_name;
        let is_by_approver = |change: &AuditLeaf| {
            concerns_reader(change)
                && signers(change).any(|signer| {
                    let mut all_reasons = access.grants().flat_map(reasons);
                    all_reasons.any(|reason| reason == Reason::Approver(signer))
                })
        };
        let (earlier, later) = self.changes.split_at(
            self.changes
                .partition_point(|change| change.state_index <= release.state_index),
        );
        let mut ends: Vec<(u64, &str)> = Vec::new();
        let last_resumption = later
            .iter()
            .rposition(|change| concerns_reader(change) && is_resumption(change));
        for (position, change) in later.iter().enumerate() {
            let cause = match change.action.as_str() {
                "destroy" => "person erased",
                "removeAgent" if concerns_reader(change) => "removed",
                "suspendAgent" if Some(position) < last_resumption => continue,
                "suspendAgent" if concerns_reader(change) && self.is_covered_by_suspension(&change.purpose) => {
                    "suspended"
                }
                "withdraw" if is_by_approver(change) => "approval withdrawn",
                _ => continue,
            };
            ends.push((change.local_time_ms, cause));
        }
        let approval = earlier
            .iter()
            .rfind(|change| change.action == "approve" && is_by_approver(change));
        let expiry_ms = approval
            .and_then(|approval| parse_until_ms(&approval.purpose))
            .filter(|until_ms| *until_ms <= now_ms);
        ends.extend(expiry_ms.map(|until_ms| (until_ms, "approval expired")));
        let is_active = |reason| match (reason, &self.active_policies) {
            (Reason::Policy(id), Some(policies)) => {
                // A policy without `@id` is named after its file and its position there.
                let file_name = id.rsplit_once('#').map(|(name, _)| name);
                policies.iter().any(|file| {
                    let mut code = file.text.lines().filter(|line| !line.trim_start().starts_with("//"));
                    code.any(|line| {
                        line.contains(&format!("\"{id}\"")) || Some(&*file.name) == file_name && line.contains("permit")
                    })
                })
            }
            (Reason::Policy(_), None) => true,
            (Reason::Approver(_), _) => false,
        };
        if access.grants().any(|release| !reasons(release).any(is_active)) {
            let last_change = later.iter().rfind(|change| change.action == "applyPolicies");
            ends.extend(last_change.map(|change| (change.local_time_ms, "policy removed by then")));
        }
        ends.into_iter().min()
    }

    /// Returns whether the suspension with this `description`, such as `from data, until …`, covers the person.
    fn is_covered_by_suspension(&self, description: &str) -> bool {
        let Some(rest) = description.strip_prefix("from ") else {
            return true;
        };
        let path = rest.split([',', ' ', ';']).next().unwrap_or_default();
        path == "everything"
            || self
                .key_paths
                .iter()
                .any(|key_path| format!("{key_path}/").starts_with(&format!("{path}/")))
    }
}

/// Returns the last of `changes` before `release` that concerns the file of the policy `id`, unless a later one is missing.
fn granting_change<'a>(changes: &'a [AuditLeaf], release: &AuditLeaf, id: &str) -> Option<&'a AuditLeaf> {
    let mut permits = release.policies.iter().filter_map(|line| parse_permit(line));
    let (_, file) = permits.find(|(other, _)| *other == id)?;
    let is_earlier =
        |change: &&AuditLeaf| change.action == "applyPolicies" && change.state_index <= release.state_index;
    let mut newest_first = changes.iter().rev().filter(is_earlier).peekable();
    let last = newest_first
        .peek()
        .filter(|last| last.policy_hash.is_empty() || last.policy_hash == release.policy_hash)?;
    let last_version: u64 = last.resource.strip_prefix("policies/")?.parse().ok()?;
    newest_first
        .zip((1..=last_version).rev())
        .map_while(|(change, version)| (change.resource == format!("policies/{version}")).then_some(change))
        .find(|change| may_change_policy_file(&change.purpose, file))
}

/// What allowed a release.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Reason<'a> {
    Policy(&'a str),
    Approver(&'a str),
}

fn reasons(leaf: &AuditLeaf) -> impl Iterator<Item = Reason<'_>> {
    leaf.policies
        .iter()
        .filter_map(|line| match line.strip_prefix("approved by ") {
            Some(approver) => Some(Reason::Approver(approver)),
            None => line.strip_prefix("permit \"")?.split('"').next().map(Reason::Policy),
        })
}

/// Returns whether `leaf` may record an erasure. Only the first version of a person's key counts.
fn may_destroy_first_version(leaf: &AuditLeaf) -> bool {
    Change::of(leaf)
        .is_some_and(|change| matches!(change.effect(), Effect::Destroyed(versions) if versions.may_include(1)))
}

fn is_resumption(leaf: &AuditLeaf) -> bool {
    Change::of(leaf).is_some_and(|change| matches!(change.effect(), Effect::AgentChanged(update) if update.is_resumed))
}

fn signers(change: &AuditLeaf) -> impl Iterator<Item = &str> {
    change
        .policies
        .iter()
        .filter_map(|line| line.strip_prefix("signed by "))
        .flat_map(|names| names.split(", "))
}

/// Returns the time at the end of an approval's description, such as `read data; until 2027-01-15T10:00:00Z`.
fn parse_until_ms(description: &str) -> Option<u64> {
    let time = description.rsplit_once("until ")?.1.split([' ', ';', ',']).next()?;
    let since_epoch = humantime::parse_rfc3339(time).ok()?.duration_since(UNIX_EPOCH).ok()?;
    since_epoch.as_millis().try_into().ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_permit_is_credited_to_the_change_of_its_own_file_or_to_nobody() {
        let change = |version: u8| AuditLeaf {
            action: "applyPolicies".to_owned(),
            resource: format!("policies/{version}"),
            purpose: format!("added {version}.cedar"),
            policy_hash: vec![version].into(),
            ..AuditLeaf::default()
        };
        let release = AuditLeaf {
            policies: vec![r#"permit "people"  1.cedar:1"#.to_owned()],
            ..change(3)
        };
        for (versions, expected) in [(&[1, 2, 3][..], Some(change(1))), (&[1, 3], None), (&[1, 2], None)] {
            let changes: Vec<_> = versions.iter().copied().map(change).collect();
            assert_eq!(granting_change(&changes, &release, "people"), expected.as_ref());
        }
    }
}
