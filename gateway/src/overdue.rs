//! Tracks which rotations are overdue, and why. This is stored as metadata, so that `symbolon status` can show it
//! without reading a secret. Each gateway changes only its own entries.

use std::collections::BTreeMap;
use std::time::{Duration, UNIX_EPOCH};

use symbolon_accounts::records::Rotation;
use symbolon_client::v1::StatusReply;
use symbolon_client::{Client, Code, Error, MetadataChange, PutOptions};
use symbolon_crypto::enc::sha256;
use symbolon_wire::limits::{METADATA_ENTRIES_MAX, METADATA_TEXT_BYTES_MAX};
use symbolon_wire::path::Path;

/// The path of the secret whose metadata lists the overdue rotations.
pub const PATH: &str = "rotation/overdue";
const VALUE: &[u8] = b"symbolon status shows what the metadata says";
/// The metadata key for the time at which the next rotation is due, in milliseconds since 1970.
const NEXT_DUE_KEY: &str = "next";
/// The metadata key under which the report of overdue rotations stores when the oldest password was set, in
/// milliseconds since 1970.
const OLDEST_PASSWORD_KEY: &str = "oldest";
/// The prefix of the metadata keys that hold the rotation times of one database or rotation program: when its next
/// rotation is due, and when its oldest password was set.
const TIMES_PREFIX: &str = "times:";
/// The prefix of the metadata keys under which gateways store warnings for `symbolon status`. Reports of overdue
/// rotations are stored in the same metadata, but their keys are plain numbers.
const NOTE_PREFIX: &str = "note:";
/// The separator in a reported rotation problem, between the secret's path and the reason why it is not rotated.
/// Problems are stored as metadata entries. Published versions of Symbolon show every entry that contains this
/// separator as a problem.
const SEPARATOR: &str = ": ";
/// The text that replaces [`SEPARATOR`] in a gateway's warning. Released builds show any metadata entry with that
/// separator as a problem with a password rotation, which a warning is not.
const ESCAPED_SEPARATOR: &str = ":\u{a0}";
/// The maximum number of metadata entries in which the report of overdue rotations stores rotation times. The same
/// limit applies separately to the entries that hold gateways' warnings.
const ENTRIES_PER_KIND_MAX: usize = (METADATA_ENTRIES_MAX - 2) / 3;
/// The age in milliseconds at which a due rotation counts as late and a gateway's warning as stale. Rotations run every
/// hour, and gateways repeat their warnings as often.
pub const LATE_MS: u64 = 2 * 3_600_000;

/// The set of rotations that the caller is allowed to list.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum RotationScope {
    /// The caller may list all password rotations. The stored report of overdue rotations may name one that the caller
    /// does not see. Such an entry is therefore stale.
    All,
    /// The caller sees only the rotations of one gateway.
    OneGateway,
}

/// A report of the password rotations that are overdue and of the gateways' warnings, as of the latest rotation runs.
#[derive(Debug, Default, Clone, PartialEq, Eq)]
pub struct OverdueReport {
    /// For each secret, the reason why its password is not rotated.
    problems: BTreeMap<String, String>,
    /// When the next rotation is due and when the oldest password was set, for each database or rotation program. The
    /// map key is the metadata key under which the times are stored. A time of 0 means none.
    times: BTreeMap<String, (u64, u64)>,
    /// The time and text of each gateway warning, by the metadata key under which it is stored.
    gateway_warnings: BTreeMap<String, (u64, String)>,
}

/// Returns the time at which the cluster was restored from backups, according to a majority of the nodes' status
/// replies, or 0 if it never was. Passwords that were rotated after the backups are newer than the restored secrets.
#[must_use]
pub fn restored_ms(replies: &[(u16, Result<StatusReply, Error>)]) -> u64 {
    let statuses = replies.iter().filter_map(|(_, reply)| reply.as_ref().ok());
    // A node that was restored while the others ran has lost nothing of the cluster's. Earlier builds cannot tell.
    let loss_ms = |status: &StatusReply| match status.restore {
        Some(restore) => restore.cluster_loss().map(|loss| loss.time_ms),
        None => Some(status.restored_ms),
    };
    let mut restore_times: Vec<u64> = statuses.filter_map(loss_ms).collect();
    restore_times.sort_unstable_by_key(|at_ms| std::cmp::Reverse(*at_ms));
    restore_times.get(replies.len() / 2).copied().unwrap_or_default()
}

/// Creates the secret in whose metadata gateways report overdue rotations, unless it exists.
///
/// # Errors
/// Fails if the nodes deny access or do not answer.
pub async fn create_report_secret(client: &Client) -> Result<(), Error> {
    match OverdueReport::read_with_version(client).await? {
        Some(_) => Ok(()),
        None => client.put(PATH, VALUE, PutOptions::default()).await.map(drop),
    }
}

/// Updates the cluster's report of overdue password rotations, which `symbolon status` shows. `rotations` holds the
/// rotation state of each secret, and `scope` says whether that list covers all gateways or only one.
pub(crate) async fn publish_overdue(
    client: &Client,
    rotations: &[(Path, Rotation)],
    scope: RotationScope,
) -> Result<(), Error> {
    change(client, |overdue| overdue.update_from(rotations, scope)).await
}

/// Stores a gateway's warning about `topic` in the cluster's report of overdue rotations. If `warning` is `None`,
/// removes the stored one.
pub(crate) async fn publish_warning(
    client: &Client,
    topic: &str,
    warning: Option<&str>,
    now_ms: u64,
) -> Result<(), Error> {
    let key = metadata_key(NOTE_PREFIX, topic);
    change(client, |overdue| {
        overdue
            .gateway_warnings
            .retain(|other, (at_ms, _)| *other != key && at_ms.saturating_add(LATE_MS) > now_ms);
        overdue
            .gateway_warnings
            .extend(warning.map(|warning| (key.clone(), (now_ms, warning.to_owned()))));
    })
    .await
}

fn metadata_key(prefix: &str, subject: &str) -> String {
    format!("{prefix}{:.16}", hex::encode(sha256(subject.as_bytes())))
}

/// Applies `update_report` to the report of overdue rotations that is stored in the cluster. Uses compare-and-swap, and
/// retries if others modify the report concurrently.
async fn change(client: &Client, update_report: impl Fn(&mut OverdueReport)) -> Result<(), Error> {
    for _ in 0..10 {
        let (version, before) = OverdueReport::read_with_version(client).await?.unwrap_or_default();
        let mut after = before.clone();
        update_report(&mut after);
        let set = after.to_entries();
        if set == before.to_entries() {
            return Ok(());
        }
        let change = MetadataChange {
            set,
            replace: true,
            cas: Some(version),
            ..MetadataChange::default()
        };
        match client.set_metadata(PATH, &change).await {
            Err(error) if error.code == Code::NotFound => create_report_secret(client).await?,
            Err(error) if error.code == Code::Conflict => {}
            result => return result.map(drop),
        }
    }
    Err(Error::new(
        Code::Conflict,
        format!("{PATH} keeps being modified concurrently"),
    ))
}

/// Returns the earliest time that is not 0.
fn earliest(times: impl IntoIterator<Item = u64>) -> u64 {
    times.into_iter().filter(|ms| *ms != 0).min().unwrap_or_default()
}

impl OverdueReport {
    /// Reads the report of overdue password rotations from the cluster. The report is empty if no rotations have run
    /// yet.
    ///
    /// # Errors
    /// Fails if the nodes deny access or do not answer.
    pub async fn read(client: &Client) -> Result<Self, Error> {
        Ok(Self::read_with_version(client).await?.unwrap_or_default().1)
    }

    async fn read_with_version(client: &Client) -> Result<Option<(u64, Self)>, Error> {
        let metadata = match client.metadata(PATH).await {
            Err(error) if error.code == Code::NotFound => return Ok(None),
            metadata => metadata?,
        };
        let entries = metadata.custom.into_iter().map(|entry| (entry.key, entry.text));
        Ok(Some((
            metadata.metadata_version,
            Self::from_entries(&entries.collect()),
        )))
    }

    /// Parses the report from the metadata entries in which it is stored.
    #[must_use]
    pub fn from_entries(entries: &BTreeMap<String, String>) -> Self {
        let number = |text: &str| text.parse::<u64>().unwrap_or_default();
        let mut overdue = Self::default();
        for (key, text) in entries {
            let (first, rest) = text.split_once(' ').unwrap_or_default();
            if key.starts_with(TIMES_PREFIX) {
                overdue.times.insert(key.clone(), (number(first), number(rest)));
            } else if key.starts_with(NOTE_PREFIX) {
                overdue
                    .gateway_warnings
                    .insert(key.clone(), (number(first), rest.replace(ESCAPED_SEPARATOR, SEPARATOR)));
            } else if let Some((path, reason)) = text.split_once(SEPARATOR) {
                overdue.problems.insert(path.to_owned(), reason.to_owned());
            }
        }
        // Released builds write only the times of all rotations together.
        let [next_ms, oldest_ms] =
            [NEXT_DUE_KEY, OLDEST_PASSWORD_KEY].map(|key| entries.get(key).map_or(0, |text| number(text)));
        if overdue.times.is_empty() && oldest_ms != 0 {
            overdue.times.insert(TIMES_PREFIX.to_owned(), (next_ms, oldest_ms));
        }
        overdue
    }

    fn to_entries(&self) -> BTreeMap<String, String> {
        let problems = self.problems.iter().enumerate();
        let problems =
            problems.map(|(number, (path, reason))| (format!("{number:02}"), format!("{path}{SEPARATOR}{reason}")));
        let mut times = Vec::from_iter(&self.times);
        times.sort_by_key(|(_, times)| **times);
        let times = times
            .into_iter()
            .map(|(key, (next_ms, oldest_ms))| (key.clone(), format!("{next_ms} {oldest_ms}")));
        let notes = self.gateway_warnings.iter().map(|(key, (at_ms, text))| {
            (
                key.clone(),
                format!("{at_ms} {}", text.replace(SEPARATOR, ESCAPED_SEPARATOR)),
            )
        });

        let (next_ms, oldest_ms) = self.earliest_times();
        let overall_times = [(NEXT_DUE_KEY, next_ms), (OLDEST_PASSWORD_KEY, oldest_ms)]
            .map(|(key, ms)| (key.to_owned(), ms.to_string()));
        let entries = overall_times
            .into_iter()
            .chain(times.take(ENTRIES_PER_KIND_MAX))
            .chain(notes.take(ENTRIES_PER_KIND_MAX))
            .chain(problems);
        let fit_to_limits = |(key, text): (String, String)| {
            let mut text = text.replace(char::is_control, " ");
            text.truncate(text.floor_char_boundary(METADATA_TEXT_BYTES_MAX));
            (key, text)
        };
        entries.take(METADATA_ENTRIES_MAX).map(fit_to_limits).collect()
    }

    fn earliest_times(&self) -> (u64, u64) {
        let (next, oldest): (Vec<u64>, Vec<u64>) = self.times.values().copied().unzip();
        (earliest(next), earliest(oldest))
    }

    fn update_from(&mut self, rotations: &[(Path, Rotation)], scope: RotationScope) {
        if scope == RotationScope::All {
            self.problems.clear();
            self.times.clear();
        }
        let key = |rotation: &Rotation| metadata_key(TIMES_PREFIX, &rotation.by.to_string());
        for (path, rotation) in rotations {
            self.problems.remove(path.as_str());
            self.times
                .retain(|other, _| *other != key(rotation) && other != TIMES_PREFIX);
        }
        for (path, record) in rotations.iter().filter(|(_, record)| !record.paused) {
            let (next_ms, oldest_ms) = self.times.entry(key(record)).or_default();
            *oldest_ms = earliest([*oldest_ms, record.since_ms]);
            match &record.held_up {
                Some(reason) => drop(self.problems.insert(path.to_string(), reason.clone())),
                None => *next_ms = earliest([*next_ms, record.due_ms()]),
            }
        }
    }

    /// Returns the current warnings of gateways, such as those about leased accounts that cannot be dropped.
    pub fn gateway_warnings(&self, now_ms: u64) -> impl Iterator<Item = &str> {
        let is_current = move |(at_ms, _): &&(u64, String)| at_ms.saturating_add(LATE_MS) > now_ms;
        self.gateway_warnings
            .values()
            .filter(is_current)
            .map(|(_, text)| text.as_str())
    }

    /// Returns the warnings about rotations. `restored_ms` is the time of the cluster's last restore, as
    /// [`restored_ms`] returns it.
    #[must_use]
    pub fn warnings(&self, now_ms: u64, restored_ms: u64) -> Vec<String> {
        let mut warnings: Vec<String> = self
            .problems
            .iter()
            .map(|(path, reason)| format!("the password at {path} does not change: {reason}"))
            .collect();
        let (next_ms, oldest_ms) = self.earliest_times();
        if oldest_ms != 0 && oldest_ms < restored_ms {
            warnings.push(
                "the cluster was restored: passwords that changed since the backups are newer than the secrets, and programs cannot log \
                 in. Unless they get them from another cluster: symbolon rotation run"
                    .to_owned(),
            );
        }
        if next_ms != 0 && next_ms.saturating_add(LATE_MS) < now_ms {
            let due = humantime::format_rfc3339_seconds(UNIX_EPOCH + Duration::from_millis(next_ms));
            warnings.push(format!("a password rotation was due at {due}, but has not run: check its gateway or timer (symbolon rotation list)"));
        }
        warnings
    }
}

#[cfg(test)]
pub(crate) mod tests {
    use super::*;

    pub(crate) fn rotation(name: &str, held_up: Option<&str>) -> (Path, Rotation) {
        let json = serde_json::json!({
            "by": {"program": {"name": name}}, "every_s": 3, "since_ms": 2_000, "held_up": held_up,
        });
        (
            Path::parse(&format!("prod/{name}")).unwrap(),
            serde_json::from_value(json).unwrap(),
        )
    }

    /// Updates the report `overdue` from the stored state of one rotation. Then encodes the report and parses it again,
    /// to return what its next reader would see.
    fn apply_and_reparse(mut overdue: OverdueReport, record: (Path, Rotation), scope: RotationScope) -> OverdueReport {
        overdue.update_from(&[record], scope);
        OverdueReport::from_entries(&overdue.to_entries())
    }

    #[test]
    fn what_is_held_up_or_forgotten_is_warned_of() {
        let healthy = apply_and_reparse(OverdueReport::default(), rotation("db", None), RotationScope::All);
        assert_eq!(healthy.warnings(5_000 + LATE_MS, 2_000), [""; 0]);
        let late = healthy.warnings(5_001 + LATE_MS, 0);
        assert!(
            late[0].starts_with("a password rotation was due at 1970-01-01T00:00:05Z"),
            "{late:?}"
        );
        let restored = healthy.warnings(5_000, 2_001);
        assert!(restored[0].ends_with("symbolon rotation run"), "{restored:?}");
        let warnings = apply_and_reparse(healthy, rotation("db", Some("shop is still used")), RotationScope::All)
            .warnings(u64::MAX, 0);
        assert_eq!(
            warnings,
            ["the password at prod/db does not change: shop is still used"]
        );
    }

    #[test]
    fn a_gateway_hides_neither_the_trouble_nor_the_silence_of_another() {
        let mut overdue = OverdueReport::default();
        let mut later = rotation("c", None);
        later.1.every_s = 1 << 30;
        for record in [rotation("a", Some("away")), rotation("b", None), later] {
            overdue = apply_and_reparse(overdue, record, RotationScope::OneGateway);
        }
        assert_eq!(overdue.warnings(5_001 + LATE_MS, 0).len(), 2);
    }

    #[test]
    fn the_entries_of_released_builds_are_read() {
        let entries = [
            ("00", "prod/db: away"),
            (NEXT_DUE_KEY, "5000"),
            (OLDEST_PASSWORD_KEY, "2000"),
        ];
        let overdue = OverdueReport::from_entries(&entries.map(|(key, text)| (key.to_owned(), text.to_owned())).into());
        assert_eq!(overdue.warnings(5_001 + LATE_MS, 2_001).len(), 3);
    }

    #[test]
    fn a_cluster_was_restored_if_most_nodes_were() {
        let node = |node, restored_ms| {
            let status = StatusReply {
                restored_ms,
                ..StatusReply::default()
            };
            (node, Ok(status))
        };
        assert_eq!(restored_ms(&[node(1, 5), node(2, 0), node(3, 0)]), 0);
        assert_eq!(restored_ms(&[node(1, 5), node(2, 6), node(3, 0)]), 5);
        assert_eq!(restored_ms(&[node(1, 5), node(2, 6), node(3, 7)]), 6);
        let mut in_turn = [node(1, 5), node(2, 6), node(3, 7)];
        for status in in_turn.iter_mut().filter_map(|(_, status)| status.as_mut().ok()) {
            status.restore = Some(symbolon_wire::v1::RestoreStatus::default());
        }
        assert_eq!(restored_ms(&in_turn), 0, "each was restored alone");
    }
}
