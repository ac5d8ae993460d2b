//! `data seen`: shows from the audit log who saw a person, who allowed it, and when that ended.

use std::collections::{BTreeMap, BTreeSet};

use clap::Args;
use symbolon_audit::changes::{Change, Effect, may_change_policy_file, parse_suspension};
use symbolon_audit::labels::parse_permit;
use symbolon_audit::requests::{REQUEST_WINDOW_MS, dating_rank};
use symbolon_cli_common::failure::Error;
use symbolon_cli_common::marks::IMPORTED_FROM_KEY;
use symbolon_cli_common::output::{Record, say};
use symbolon_cli_common::settings::Settings;
use symbolon_cli_common::times::{format_short_time, now_ms, timestamp_json};
use symbolon_client::Client;
use symbolon_tokenizer::PersonToken;
use symbolon_tokenizer::is_integer_stand_in;
use symbolon_wire::Code;
use symbolon_wire::v1::{AuditLeaf, PolicySource};

use crate::RuleSet;
use crate::approval_ends::{end_of_approval, signers};
use crate::related_ids::{Relation, find_spellings};

/// The actions that can begin or end a permission.
const PERMISSION_CHANGES: [&str; 6] = [
    "applyPolicies",
    "approve",
    "withdraw",
    "suspendAgent",
    "removeAgent",
    "setOperators",
];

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
    /// When the first of the approvals that it needs ends.
    approved_until_ms: Option<u64>,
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
            spellings => {
                let spellings = spellings?;
                warn_about_other_ids(client, rule_set, &spellings).await?;
                // This warning is optional, so the user needs no permission for it.
                let has_person_numbers = async || {
                    rule_set
                        .read_rules(client, &purpose)
                        .await
                        .is_ok_and(|rules| rules.have_person_numbers())
                };
                if is_integer_stand_in(&seen.person)
                    || !seen.person.contains(char::is_alphabetic) && has_person_numbers().await
                {
                    say(
                        "warning: this has the form of a stand-in. If it is from a tokenized copy, pass the person's real id or their token",
                    );
                }
                spellings
            }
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
        if client
            .metadata(&rule_set.path("keys"))
            .await
            .is_ok_and(|keys| keys.latest > 1)
        {
            say(
                "note: the keys of this rule set have changed; if that has added --store, earlier access was not logged \
                 for each person",
            );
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

    /// Keeps an audit entry of any node if it is relevant. After `until_ms`, only the end of an earlier access is.
    pub fn add(&mut self, leaf: AuditLeaf, until_ms: u64) {
        let is_key = self.key_paths.contains(&leaf.resource);
        // A lookup that precedes a change has a source, and the change itself has none.
        let is_erasure = is_key && leaf.source.is_empty() && may_destroy_first_version(&leaf);
        if leaf.allowed
            && leaf.action == "read"
            && leaf.local_time_ms <= until_ms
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

    /// Prints one row for each principal and set of reasons. `is_whole_log` says whether no period was given.
    pub fn print(mut self, is_whole_log: bool, settings: &Settings) -> Result<(), Error> {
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
        if !records.is_empty() && self.changes.iter().any(|change| change.action == "destroy") {
            say("note: a program that was running could still show this person for five minutes after the erasure");
        }
        let last_change = self.changes.iter().rfind(|change| change.action == "applyPolicies");
        if last_change.is_some_and(|change| {
            self.releases
                .iter()
                .any(|release| release.state_index < change.state_index)
        }) {
            say(
                "note: the policies have changed since. An end only says that a policy is gone: another may allow the same, \
                 and one that remains may allow less",
            );
        }
        let nobody = match is_whole_log {
            true => {
                "this cluster's audit log shows nobody who saw this person; check that this is the exact value of their person field"
            }
            false => {
                "in this period, this cluster's audit log shows nobody who saw this person; without --since and --until, it may"
            }
        };
        settings.output.list(&records, nobody)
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
                    // A single request for the key just before the names, and with their purpose, was only for those.
                    // The number of entries alone cannot tell, because a restored node lacks some.
                    let duration_ms = key.last.local_time_ms.abs_diff(key.first.local_time_ms);
                    let is_single = key.count <= node_count && duration_ms < REQUEST_WINDOW_MS;
                    if is_single
                        && key.first.purpose == leaf.purpose
                        && leaf.local_time_ms.abs_diff(key.first.local_time_ms) < REVEAL_MS_MAX
                    {
                        key.count = 0;
                    }
                    key.last
                });
            let position = latest_positions.get(&(&leaf.principal[..], saw_names));
            let has_same_reasons = |access: &&mut Access<'_>| {
                let all_reasons = [leaf].into_iter().chain(key).flat_map(reasons);
                // The same person can approve again after a gap.
                let has_ended = access
                    .approved_until_ms
                    .is_some_and(|end_ms| end_ms < leaf.local_time_ms);
                access.count > 0 && access.grants().flat_map(reasons).eq(all_reasons) && !has_ended
            };
            match position
                .and_then(|position| accesses.get_mut(*position))
                .filter(has_same_reasons)
            {
                Some(access) => (access.last, access.count) = (leaf, access.count + 1),
                None => {
                    latest_positions.insert((&leaf.principal, saw_names), accesses.len());
                    let mut access = Access {
                        first: leaf,
                        last: leaf,
                        key,
                        saw_names,
                        count: 1,
                        approved_until_ms: None,
                    };
                    access.approved_until_ms = self
                        .ends_of_approvals(&access, u64::MAX)
                        .map(|(end_ms, _)| end_ms)
                        .min();
                    accesses.push(access);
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
        // This leaves `agent/billing/bot` of `spiffe://acme/agent/billing/bot`.
        let name = |name: &str| {
            name.splitn(4, '/')
                .last()
                .filter(|_| is_table)
                .unwrap_or(name)
                .to_owned()
        };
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
        let (_, later) = self.changes.split_at(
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
                "suspendAgent" if concerns_reader(change) && still_suspends(change, access, now_ms) => "suspended",
                "setOperators" if self.removes_operator(change, &release.principal_name) => "removed",
                _ => continue,
            };
            ends.push((change.local_time_ms, cause));
        }
        ends.extend(self.ends_of_approvals(access, now_ms));
        let is_active = |reason| match (reason, &self.active_policies) {
            (Reason::Policy(id), Some(policies)) => {
                // A policy without `@id` is named after its file and its position there.
                let file_name = id.rsplit_once('#').map(|(name, _)| name);
                policies.iter().any(|file| {
                    let lines = file.text.lines().filter(|line| !line.trim_start().starts_with("//"));
                    let code: String = lines.flat_map(str::split_whitespace).collect();
                    code.contains(&format!("@id(\"{}\")", id.replace(' ', "")))
                        || Some(&*file.name) == file_name && code.contains("permit")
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

    /// Returns when and why each approval that `access` needs has ended, up to `now_ms`.
    fn ends_of_approvals(&self, access: &Access<'_>, now_ms: u64) -> impl Iterator<Item = (u64, &'static str)> {
        access.grants().flat_map(move |grant| {
            reasons(grant).filter_map(move |reason| match reason {
                Reason::Approver(approver) => end_of_approval(&self.changes, grant, approver, now_ms),
                Reason::Policy(_) => None,
            })
        })
    }

    /// Returns whether `change` sets the operators without `name`, who was one of them.
    fn removes_operator(&self, change: &AuditLeaf, name: &str) -> bool {
        let has_name = |leaf: &AuditLeaf| match Change::of(leaf)?.effect() {
            Effect::OperatorsSet(names) => Some(names?.contains(&name)),
            _ => None,
        };
        let earlier = self
            .changes
            .iter()
            .filter(|other| other.state_index < change.state_index);
        // The first operators are in no entry, but have such names by default.
        let was_operator = earlier.rev().find_map(has_name).unwrap_or(name.contains("/operator/"));
        was_operator && has_name(change) == Some(false)
    }
}

/// Names the ids that share a record with one of these `spellings`. The person's names may be stored under one of them.
async fn warn_about_other_ids(client: &Client, rule_set: &RuleSet, spellings: &[PersonToken]) -> Result<(), Error> {
    let mut others = BTreeSet::new();
    for spelling in spellings {
        for relation in [Relation::SharedRecord, Relation::InList] {
            others.extend(relation.find(client, rule_set, *spelling).await?);
        }
    }
    for other in others.iter().filter(|other| !spellings.contains(other)) {
        say(&format!(
            "warning: this person's records also have another id, under which others may have seen their names: \
             symbolon data seen {rule_set} {other}"
        ));
    }
    Ok(())
}

/// Returns whether the suspension in `change` has not lapsed, and covers a secret that `access` needs.
fn still_suspends(change: &AuditLeaf, access: &Access<'_>, now_ms: u64) -> bool {
    parse_suspension(&change.purpose).is_none_or(|suspension| {
        (suspension.until_ms == 0 || suspension.until_ms > now_ms)
            && access.grants().any(|grant| suspension.covers(&grant.resource))
    })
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

    #[test]
    fn a_key_that_was_used_before_a_reveal_stays_listed_if_a_node_has_lost_its_entry() {
        let release = |(node, local_time_ms, resource): (u32, u64, &str)| AuditLeaf {
            node,
            local_time_ms,
            resource: resource.to_owned(),
            ..AuditLeaf::default()
        };
        let reveal = [
            (2, 5_000, "key"),
            (3, 5_001, "key"),
            (2, 5_010, "names"),
            (3, 5_011, "names"),
        ];
        for (earlier, expected) in [(None, &[true][..]), (Some((1, 1, "key")), &[false, true])] {
            let history = PersonHistory {
                key_paths: vec!["key".to_owned()],
                values_folders: Vec::new(),
                active_policies: None,
                releases: earlier.into_iter().chain(reveal).map(release).collect(),
                changes: Vec::new(),
            };
            let saw_names: Vec<bool> = history.accesses().iter().map(|access| access.saw_names).collect();
            assert_eq!(saw_names, expected);
        }
    }

    #[test]
    fn a_key_that_was_read_for_another_purpose_than_the_names_stays_listed() {
        let release = |(resource, purpose): (&str, &str)| AuditLeaf {
            resource: resource.to_owned(),
            purpose: purpose.to_owned(),
            ..AuditLeaf::default()
        };
        let history = PersonHistory {
            key_paths: vec!["key".to_owned()],
            values_folders: Vec::new(),
            active_policies: None,
            releases: [("key", "hide"), ("names", "export")].map(release).into(),
            changes: Vec::new(),
        };
        assert_eq!(history.accesses().len(), 2);
    }

    #[test]
    fn an_approval_after_a_gap_begins_another_access() {
        let entry = |time: u64, action: &str, resource: &str, reason: &str| AuditLeaf {
            state_index: time,
            local_time_ms: time,
            action: action.to_owned(),
            resource: resource.to_owned(),
            principal_name: "bot".to_owned(),
            policies: vec![reason.to_owned()],
            ..AuditLeaf::default()
        };
        let changes = [(1, "approve"), (4, "withdraw"), (5, "approve")];
        let history = PersonHistory {
            key_paths: vec!["key".to_owned()],
            values_folders: Vec::new(),
            active_policies: None,
            releases: [2, 3, 6]
                .map(|time| entry(time, "read", "key", "approved by lead"))
                .into(),
            changes: changes
                .map(|(time, action)| entry(time, action, "bot", "signed by lead"))
                .into(),
        };
        let counts: Vec<usize> = history.accesses().iter().map(|access| access.count).collect();
        assert_eq!(counts, [2, 1]);
    }
}
