//! The tables about the cluster as it is when the report is made: permissions, secrets and certificates. They do not
//! follow from the logs, so they cannot be verified offline.

use std::collections::{BTreeMap, BTreeSet, HashMap};

use futures::{StreamExt as _, stream};
use symbolon_audit::follow::Entry;
use symbolon_audit::labels::parse_permit;
use symbolon_baseline::limits::DAY_MS;
use symbolon_cert::CaSettings;
use symbolon_cli_common::failure::Error;
use symbolon_cli_common::marks::{IMPORTED_FROM_KEY, first_written_ms};
use symbolon_cli_common::times::format_timestamp;
use symbolon_client::{Client, Code};
use symbolon_gateway::rotations::ClusterTimes;
use symbolon_gateway::summary::{RotationState, StoredSummary, list_summaries};
use symbolon_monitor::access::{blocking_state, compile_active, describe_condition, rules_with_actions};
use symbolon_monitor::secrets::has_leaked;
use symbolon_policy::{Action, Effect};
use symbolon_wire::ids::PrincipalKind;
use symbolon_wire::v1;

use crate::changes::{PolicyHistory, UNKNOWN_SIGNERS};
use crate::csv;
use crate::manifest::{Period, format_day};

/// The number of secrets whose metadata is fetched concurrently.
const CONCURRENCY_MAX: usize = 16;
/// The number of readers of one secret beyond which they are not counted.
pub(crate) const READERS_MAX: usize = 100;

/// A secret, with what the period's logs say about it.
#[derive(Debug, Default)]
pub(crate) struct Secret {
    version: u64,
    pub(crate) written_ms: u64,
    /// When its value was first stored, which is earlier if it was imported from another cluster.
    pub(crate) created_ms: u64,
    pub(crate) is_imported: bool,
    author: String,
    pub(crate) has_leaked: bool,
    /// The state of its rotation, if it is rotated.
    pub(crate) rotation: Option<&'static str>,
    pub(crate) last_read_ms: u64,
    /// The readers, by their numbers in [`Inventory::reader_numbers`].
    pub(crate) readers: BTreeSet<u32>,
}

impl Secret {
    pub(crate) fn is_overdue(&self) -> bool {
        matches!(self.rotation, Some("overdue" | "blocked" | "stale"))
    }
}

/// The cluster's secrets, and the last use of each permission.
#[derive(Debug, Default)]
pub(crate) struct Inventory {
    pub(crate) secrets: BTreeMap<String, Secret>,
    /// What could not be fetched.
    pub(crate) omissions: Vec<String>,
    /// Whether a log has a gap in the period.
    pub(crate) may_lack_uses: bool,
    reader_numbers: HashMap<String, u32>,
    /// The last use, by the principal's id and then the permit's. A name can be reused.
    last_uses: HashMap<Vec<u8>, HashMap<String, u64>>,
}

impl Inventory {
    /// Fetches the metadata of all secrets that the client may list. It reads no value.
    pub(crate) async fn fetch(client: &Client) -> Result<Self, Error> {
        let mut inventory = Self::default();
        let paths = inventory.unless_denied("secrets", client.secrets_below("").await)?;
        let fetch = async |path: symbolon_wire::path::Path| (client.metadata(path.as_str()).await, path);
        let mut replies = stream::iter(paths).map(fetch).buffered(CONCURRENCY_MAX);
        let mut denied_count = 0;
        while let Some((metadata, path)) = replies.next().await {
            match metadata {
                Ok(metadata) => inventory.add_secret(path.to_string(), &metadata),
                Err(error) if error.code == Code::Denied => denied_count += 1,
                Err(error) if error.code == Code::NotFound => {}
                Err(error) => return Err(error),
            }
        }
        if denied_count > 0 {
            inventory.omissions.push(format!(
                "the metadata of {denied_count} secrets was denied, so they are left out"
            ));
        }
        let times = ClusterTimes::fetch(client).await;
        for (path, stored) in inventory.unless_denied("rotations", list_summaries(client).await)? {
            if let Some(secret) = inventory.secrets.get_mut(path.as_str()) {
                secret.rotation = describe_rotation(&stored, times);
            }
        }
        Ok(inventory)
    }

    /// Notes a denial as an omission, and returns an empty result for it.
    fn unless_denied<T: Default>(&mut self, topic: &str, result: Result<T, Error>) -> Result<T, Error> {
        match result {
            Err(error) if error.code == Code::Denied => {
                self.omissions.push(format!(
                    "the {topic} are left out, because this identity lacks list or readMetadata"
                ));
                Ok(T::default())
            }
            result => result,
        }
    }

    fn add_secret(&mut self, path: String, metadata: &v1::MetadataReply) {
        if let Some(latest) = metadata
            .versions
            .last()
            .filter(|latest| !latest.deleted && !latest.destroyed)
        {
            let secret = Secret {
                created_ms: first_written_ms(metadata, latest),
                is_imported: metadata.custom.iter().any(|entry| entry.key == IMPORTED_FROM_KEY),
                version: latest.version,
                written_ms: latest.created_ms,
                author: latest.author_name.clone(),
                has_leaked: has_leaked(metadata, latest.version),
                ..Secret::default()
            };
            self.secrets.insert(path, secret);
        }
    }

    pub(crate) fn add_entry(&mut self, entry: &Entry, time_ms: u64) {
        let leaf = &entry.leaf;
        if !leaf.allowed {
            return;
        }
        if let Some(secret) = self.secrets.get_mut(&leaf.resource).filter(|_| leaf.action == "read") {
            let next_number = self.reader_numbers.len() as u32;
            let number = *self
                .reader_numbers
                .entry(leaf.principal_name.clone())
                .or_insert(next_number);
            secret.last_read_ms = secret.last_read_ms.max(time_ms);
            secret
                .readers
                .extend((secret.readers.len() < READERS_MAX).then_some(number));
        }
        for (id, _) in leaf.policies.iter().filter_map(|line| parse_permit(line)) {
            let last_ms = self
                .last_uses
                .entry(leaf.principal.to_vec())
                .or_default()
                .entry(id.to_owned())
                .or_default();
            *last_ms = time_ms.max(*last_ms);
        }
    }

    pub(crate) fn secrets_table(&self, now_ms: u64) -> String {
        let columns = [
            "secret",
            "version",
            "written",
            "age in days",
            "written by",
            "rotation",
            "leaked",
            "last read in the period",
            "readers",
        ];
        let row = |(path, secret): (&String, &Secret)| {
            csv::row(&[
                path.clone(),
                secret.version.to_string(),
                format_day(secret.written_ms),
                (now_ms.saturating_sub(secret.created_ms) / DAY_MS).to_string(),
                secret.author.clone(),
                secret.rotation.unwrap_or("by hand").to_owned(),
                if secret.has_leaked { "yes" } else { "no" }.to_owned(),
                last_day(secret.last_read_ms, self.may_lack_uses),
                format!(
                    "{}{}",
                    secret.readers.len(),
                    if secret.readers.len() == READERS_MAX {
                        " or more"
                    } else {
                        ""
                    }
                ),
            ])
        };
        csv::header(&columns) + &self.secrets.iter().map(row).collect::<String>()
    }

    /// Returns the table with a row for each principal and each permit that applies to it.
    pub(crate) fn access_table(
        &self,
        (principals, active): (&[v1::Principal], &v1::PoliciesReply),
        (history, period): (&PolicyHistory<'_>, Period),
        now_ms: u64,
    ) -> Result<String, Error> {
        let mut table = csv::header(&[
            "who",
            "kind",
            "owner",
            "groups",
            "registered until",
            "state",
            "actions",
            "resource",
            "condition",
            "policy",
            "place",
            "last use in the period",
            "policy signed by",
        ]);
        let policies = &compile_active(active)?;
        let lacks_last_change = history.lacks_change_to(&active.hash, history.length_at(u64::MAX));
        let mut signers_by_file = HashMap::new();
        for principal in principals {
            let identity = [
                principal.name.clone(),
                PrincipalKind::from_number(principal.kind)
                    .map_or("unknown", PrincipalKind::name)
                    .to_owned(),
                principal.owner.clone(),
                principal.groups.join(", "),
                Some(principal.expires_ms)
                    .filter(|expires_ms| *expires_ms != 0)
                    .map_or("no end".to_owned(), format_day),
                blocking_state(principal, "", now_ms).unwrap_or("active").to_owned(),
            ];
            let mut rules = rules_with_actions(policies, principal)?;
            rules.retain(|(rule, _)| rule.policy.effect == Effect::Permit);
            if rules.is_empty() {
                table += &csv::row(&[&identity[..], &["none".to_owned()], &vec![String::new(); 6]].concat());
            }
            for (rule, actions) in rules {
                let last_ms = self
                    .last_uses
                    .get(&principal.id[..])
                    .and_then(|uses| uses.get(&*rule.policy.id));
                let file = &rule.policy.file;
                let signers = signers_by_file.entry(file.clone()).or_insert_with(|| {
                    match lacks_last_change || history.lacks_version_of(file, usize::MAX) {
                        true => UNKNOWN_SIGNERS.to_owned(),
                        false => history.describe_signers(file, usize::MAX, period),
                    }
                });
                let permission = [
                    actions.join(", "),
                    rule.resource.clone(),
                    describe_condition(&rule, policies, now_ms),
                    rule.policy.id.to_string(),
                    format!("{}:{}", rule.policy.file, rule.policy.line),
                    describe_last_use(last_ms.copied(), &actions, self.may_lack_uses),
                    signers.clone(),
                ];
                table += &csv::row(&[&identity[..], &permission].concat());
            }
        }
        Ok(table)
    }
}

/// Describes when a permit for these `actions` was last used. The entries of approvals and suspensions name no permit.
fn describe_last_use(time_ms: Option<u64>, actions: &[&str], may_lack_uses: bool) -> String {
    let is_unattributed = [Action::Approve, Action::Suspend]
        .iter()
        .any(|action| actions.contains(&action.name()));
    match time_ms {
        None if is_unattributed => "unknown; see changes.csv".to_owned(),
        // A change is in every log, but only one may have named its permit.
        None if may_lack_uses && actions != [Action::Read.name()] => "unknown; see use.csv".to_owned(),
        time_ms => last_day(time_ms.unwrap_or(0), may_lack_uses),
    }
}

fn last_day(time_ms: u64, may_lack_uses: bool) -> String {
    match time_ms {
        0 if may_lack_uses => "not in the remaining logs".to_owned(),
        0 => "not in the period".to_owned(),
        time_ms => format_day(time_ms),
    }
}

fn describe_rotation(stored: &Result<StoredSummary, Error>, times: ClusterTimes) -> Option<&'static str> {
    match stored {
        Ok(StoredSummary::Removed) => None,
        Ok(StoredSummary::Missing) | Err(_) => Some("unknown"),
        Ok(StoredSummary::Current(summary)) => Some(match summary.state(times) {
            RotationState::Scheduled | RotationState::InProgress => "scheduled",
            RotationState::Paused => "paused",
            RotationState::Overdue => "overdue",
            RotationState::Blocked(_) => "blocked",
            RotationState::Stale => "stale",
        }),
    }
}

/// Returns the table of the certificates that have not expired.
pub(crate) async fn certificates_table(client: &Client, now_ms: u64) -> Result<String, Error> {
    let mut table = csv::header(&["holder", "hosts", "serial number", "expires", "state"]);
    let ca = CaSettings::fetch(client).await?;
    if ca.is_set_up() {
        for certificate in client
            .certificates(false)
            .await?
            .iter()
            .filter(|record| now_ms / 1000 < record.end_s)
        {
            table += &csv::row(&[
                certificate.holder_name.clone(),
                certificate.hosts.join(", "),
                format!("0x{}", hex::encode(&certificate.serial)),
                format_timestamp(certificate.end_s.saturating_mul(1000)),
                ca.state_of(certificate).to_owned(),
            ]);
        }
    }
    Ok(table)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_gap_makes_the_last_use_of_a_permit_for_writes_unknown() {
        assert_eq!(
            describe_last_use(None, &["read", "write"], true),
            "unknown; see use.csv"
        );
        assert_eq!(describe_last_use(None, &["read"], true), "not in the remaining logs");
        assert_eq!(describe_last_use(None, &["write"], false), "not in the period");
    }

    #[test]
    fn an_imported_value_is_as_old_as_its_original() {
        for (version, expected_ms) in [(1, 0x10), (2, 1_000)] {
            let metadata = v1::MetadataReply {
                versions: vec![v1::VersionInfo {
                    version,
                    created_ms: 1_000,
                    ..v1::VersionInfo::default()
                }],
                custom: vec![v1::MetadataEntry {
                    key: IMPORTED_FROM_KEY.to_owned(),
                    text: "ab cluster=cd 7.10=1".to_owned(),
                }],
                ..v1::MetadataReply::default()
            };
            let mut inventory = Inventory::default();
            inventory.add_secret("key".to_owned(), &metadata);
            assert_eq!(inventory.secrets["key"].created_ms, expected_ms);
        }
    }
}
