//! Writes many secrets: checks them, compares them with the stored values, and writes only those that differ.

use std::time::Instant;

use futures::{StreamExt as _, stream};
use symbolon_client::limits::BATCH_IN_FLIGHT;
use symbolon_client::{Client, MetadataChange, Opened, PutOptions, v1};
use symbolon_crypto::limits::VALUE_BYTES_MAX;
use symbolon_wire::Code;
use symbolon_wire::path::Path;
use zeroize::Zeroizing;

use crate::failure::{Error, local, usage};
use crate::interrupt;
use crate::limits::IMPORT_BYTES_MAX;
use crate::marks::{IMPORTED_FROM_KEY, RULE_SET_KEY};
use crate::output::say;
use crate::progress::while_waiting;

/// The number of secrets whose metadata is read at a time.
const CONCURRENT_REQUESTS: usize = 16;

/// A secret to import.
pub struct ImportItem {
    /// The path to write to.
    pub path: Path,
    /// The secret value to write.
    pub value: Zeroizing<Vec<u8>>,
    /// The content type. `None` keeps the stored type, or uses the default for a new secret.
    pub content_type: Option<String>,
    /// The expiry time in Unix milliseconds, or 0 for never.
    pub expires_ms: u64,
    /// The metadata to set, if any.
    pub metadata: Option<MetadataChange>,
    /// The metadata entries with which a new secret is created, so that an interruption cannot leave it without them. They
    /// ascend by key.
    pub initial_entries: Vec<v1::MetadataEntry>,
    /// Whether even an existing secret gets the settings in `metadata`.
    pub replaces_settings: bool,
    /// The version that must still be the latest when the value is written, if the caller depends on it.
    pub expected_version: Option<u64>,
    /// The stored secret for which the write was planned, if the caller depends on it.
    pub precondition: Option<Precondition>,
}

/// What must still hold just before a write, because somebody may revoke something while an import waits or runs.
pub struct Precondition {
    /// The version of the metadata, including the import's own changes.
    pub metadata_version: u64,
    /// The metadata entries. Those that stay the same are not written again.
    pub entries: Vec<v1::MetadataEntry>,
    /// The versions that are not deleted, and that the import leaves so.
    pub kept_versions: Vec<u64>,
}

impl ImportItem {
    /// Creates a secret to be imported, without expiry or metadata.
    pub fn new(path: Path, value: &[u8]) -> Self {
        Self {
            path,
            value: Zeroizing::new(value.to_vec()),
            content_type: None,
            expires_ms: 0,
            metadata: None,
            initial_entries: Vec::new(),
            replaces_settings: false,
            expected_version: None,
            precondition: None,
        }
    }

    /// Returns the rule set, if this is a key whose API's data must be tokenized.
    pub fn rule_set(&self) -> Option<&str> {
        self.metadata.as_ref()?.set.get(RULE_SET_KEY).map(String::as_str)
    }

    /// Returns the remaining lifetime of the value, or 0 if it has no limit.
    pub fn ttl_ms(&self, now_ms: u64) -> u64 {
        match self.expires_ms {
            0 => 0,
            expires => expires.saturating_sub(now_ms).max(1),
        }
    }
}

/// The effect that importing an item has on the stored secret.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Change {
    /// The import creates the secret's value, because the secret has no readable version yet.
    New,
    /// The imported value replaces a stored version of the secret. The stored content type is kept if the imported item
    /// has none.
    Changed {
        /// The number of the secret's stored version, which the imported value replaces.
        version: u64,
        /// The content type of the stored version that the imported value replaces.
        content_type: String,
    },
    /// Only the metadata changes.
    Metadata,
    /// The stored secret already matches, so nothing needs to be written.
    None,
}

impl Change {
    /// Returns whether a new version is written.
    pub fn writes_value(&self) -> bool {
        matches!(self, Self::New | Self::Changed { .. })
    }

    /// Returns the label, such as `new` or `changed`, that tells the user how a secret differs from its stored version.
    pub fn label(&self) -> &'static str {
        match self {
            Self::New => "new",
            Self::Changed { .. } => "changed",
            Self::Metadata => "metadata changed",
            Self::None => "the same",
        }
    }
}

/// A reading of the cluster's time. A write that has waited for others must not get a longer life by that.
#[derive(Clone, Copy)]
struct ClusterTime {
    read_ms: u64,
    read_at: Instant,
}

impl ClusterTime {
    fn ms_at(self, instant: Instant) -> u64 {
        self.read_ms + crate::times::ms(instant.duration_since(self.read_at))
    }
}

/// The maximum difference between two expiry times that count as equal. Two clusters record the same time a few seconds
/// apart, and a large import takes a while.
const EXPIRY_TOLERANCE_MS: u64 = 60_000;
/// The number of secrets that are written in one batch. The cluster's time is read again for each.
const WRITE_BATCH_SIZE: usize = 256;
/// The size of the values that are written at a time. With more, they would time out behind each other on a slow link.
const WRITE_BYTES_IN_FLIGHT: usize = 4 * VALUE_BYTES_MAX;
/// The errors of a write that only its metadata may have caused, because of an earlier build, a size limit or a policy.
const METADATA_REFUSALS: [Code; 5] = [
    Code::UnknownVersion,
    Code::Malformed,
    Code::TooLarge,
    Code::Denied,
    Code::ApprovalMissing,
];

/// Checks the secrets of an import before any is written. Fails if there are none, if two have the same path, or if a
/// size limit is exceeded.
pub fn check(items: &[ImportItem]) -> Result<(), Error> {
    let mut paths: Vec<&Path> = items.iter().map(|item| &item.path).collect();
    paths.sort_unstable();
    if let Some([path, _]) = paths.array_windows().find(|[path, other]| path == other) {
        return Err(usage(format!("two values have the path {path}")).next("rename one of them in the source"));
    }
    if let Some(item) = items.iter().find(|item| item.value.len() > VALUE_BYTES_MAX) {
        let message = format!(
            "the value for {} is {} bytes, but the limit for a secret is {VALUE_BYTES_MAX}",
            item.path,
            item.value.len()
        );
        return Err(Error::new(Code::TooLarge, message).next("leave it out of the source"));
    }
    let bytes: usize = items.iter().map(|item| item.value.len()).sum();
    if bytes > IMPORT_BYTES_MAX {
        let message = format!("the import is {bytes} bytes, but the limit is {IMPORT_BYTES_MAX}");
        return Err(Error::new(Code::TooLarge, message).next("import one folder at a time"));
    }
    match items.is_empty() {
        true => Err(usage("there is nothing to import")),
        false => Ok(()),
    }
}

/// Compares the secrets to import with those in the cluster, and returns the change that importing each one would make.
pub async fn compare(client: &Client, items: &[ImportItem]) -> Result<Vec<Change>, Error> {
    let paths: Vec<&str> = items.iter().map(|item| item.path.as_str()).collect();
    let stored = fetch_values(client, &paths, "compare before an import").await;
    let comparisons = items
        .iter()
        .zip(stored)
        .map(|(item, stored)| compare_one(client, item, stored));
    run_concurrently(comparisons.collect()).await.into_iter().collect()
}

async fn compare_one(client: &Client, item: &ImportItem, stored: Result<Opened, Error>) -> Result<Change, Error> {
    let stored = match stored {
        Ok(stored) => stored,
        Err(error) if error.code == Code::NotFound => return Ok(Change::New),
        Err(error) if error.are_fragments_lost() && item.expected_version.is_some() => {
            return Ok(Change::Changed {
                version: item.expected_version.unwrap_or_default(),
                content_type: item.content_type.clone().unwrap_or_default(),
            });
        }
        Err(error) => return Err(error.because(format!("{} cannot be compared", item.path))),
    };
    let same_type = item
        .content_type
        .as_ref()
        .is_none_or(|content_type| *content_type == stored.content_type);
    let same_value = stored.value.expose() == item.value.as_slice() && same_type;
    let changed = Change::Changed {
        version: stored.version,
        content_type: stored.content_type,
    };
    Ok(if !same_value {
        changed
    } else if item.metadata.is_none() && item.expires_ms == 0 {
        Change::None
    } else {
        let metadata = client.metadata(item.path.as_str()).await?;
        let stored_expires_ms = metadata.versions.last().map_or(0, |version| version.expires_ms);
        let has_entry = |(key, text): (&String, &String)| {
            let mut entries = metadata.custom.iter();
            entries.any(|entry| entry.key == *key && entry.text == *text)
        };
        let same_metadata = item.metadata.iter().flat_map(|change| &change.set).all(has_entry);
        if stored_expires_ms.abs_diff(item.expires_ms) > EXPIRY_TOLERANCE_MS {
            changed
        } else if same_metadata {
            Change::None
        } else {
            Change::Metadata
        }
    })
}

/// Reads the latest values at `paths`, in that order. Many large ones can time out together, so failed reads are repeated one
/// at a time, until one of those fails too.
pub async fn fetch_values(client: &Client, paths: &[&str], purpose: &str) -> Vec<Result<Opened, Error>> {
    let may_be_overload = |error: &Error| error.is_temporary() && !error.are_fragments_lost();
    let mut results = client.get_many(paths, purpose).await;
    for (path, result) in paths.iter().zip(&mut results) {
        if result.as_ref().is_err_and(may_be_overload) {
            *result = client.get(path, None, purpose).await;
            if result.as_ref().is_err_and(may_be_overload) {
                break;
            }
        }
    }
    results
}

/// Fetches the metadata of the secrets at `paths`, in that order.
pub async fn fetch_metadata(client: &Client, paths: &[&str]) -> Vec<Result<v1::MetadataReply, Error>> {
    run_concurrently(paths.iter().map(|path| client.metadata(path)).collect()).await
}

async fn run_concurrently<T>(requests: Vec<impl Future<Output = T>>) -> Vec<T> {
    stream::iter(requests).buffered(CONCURRENT_REQUESTS).collect().await
}

/// Writes the values and metadata of those `items` that differ from the stored secrets, as `changes` indicates. A
/// failed write does not stop the others.
pub async fn write(client: &Client, items: &[ImportItem], changes: &[Change]) -> Result<(), Error> {
    let planned: Vec<(&ImportItem, &Change)> = items
        .iter()
        .zip(changes)
        .filter(|(_, change)| **change != Change::None)
        .collect();
    let mut failures: Vec<(&str, Error)> = Vec::new();
    for batch in planned.chunks(WRITE_BATCH_SIZE) {
        let checks = batch.iter().map(|(item, _)| check_precondition(client, item));
        let checked = batch
            .iter()
            .zip(while_waiting("writing", run_concurrently(checks.collect())).await);
        // The nodes add the lifetime to their own time, which this machine's clock may not show.
        let has_expiry = batch.iter().any(|(item, _)| item.expires_ms != 0);
        let now = ClusterTime {
            read_ms: if has_expiry { client.ask_the_time().await } else { 0 },
            read_at: Instant::now(),
        };
        let writes: Vec<_> = checked
            .map(|(&planned, stored)| write_item(client, planned, stored, now))
            .collect();
        let largest_bytes = batch.iter().map(|(item, _)| item.value.len()).fold(1, usize::max);
        let concurrency = (WRITE_BYTES_IN_FLIGHT / largest_bytes).clamp(1, BATCH_IN_FLIGHT);
        let writing = while_waiting(
            "writing",
            stream::iter(writes).buffered(concurrency).collect::<Vec<_>>(),
        );
        // A copy without its record of origin would pass for this cluster's own value.
        let results = match batch.iter().any(|(item, _)| item.expected_version.is_some()) {
            true => interrupt::defer_during(writing).await?,
            false => writing.await,
        };
        failures.extend(results.into_iter().filter_map(Result::err));
    }
    match combine_failures(failures, items.len()) {
        None => Ok(()),
        Some(error) => Err(error.next("run it again to write the rest; completed writes are kept")),
    }
}

/// Fails if the [`Precondition`] of `item` no longer holds. Returns the metadata that it has checked.
pub async fn check_precondition(client: &Client, item: &ImportItem) -> Result<Option<v1::MetadataReply>, Error> {
    let Some(expected) = &item.precondition else {
        return Ok(None);
    };
    let stored = match client.metadata(item.path.as_str()).await {
        // The imported policies may allow only writing, and the old value may be revoked next.
        Err(error) if error.code == Code::Denied => {
            say(&format!(
                "warning: you may no longer see whether {} was changed during the import",
                item.path
            ));
            return Ok(None);
        }
        result => result?,
    };
    let is_revoked = |version: &v1::VersionInfo| version.deleted && expected.kept_versions.contains(&version.version);
    match stored.metadata_version > expected.metadata_version || stored.versions.iter().any(is_revoked) {
        true => Err(Error::new(
            Code::Conflict,
            format!("{} was changed during the import, and is not written", item.path),
        )),
        false => Ok(Some(stored)),
    }
}

/// Writes one item's value and then its metadata. `checked` is the result of [`check_precondition`]. A failure comes with
/// the item's path.
async fn write_item<'a>(
    client: &Client,
    (item, change): (&'a ImportItem, &Change),
    checked: Result<Option<v1::MetadataReply>, Error>,
    now: ClusterTime,
) -> Result<(), (&'a str, Error)> {
    let with_path = |error| (item.path.as_str(), error);
    let checked = checked.map_err(with_path)?;
    if interrupt::is_pending() {
        return Err(with_path(local("the import was interrupted")));
    }
    if let Some(options) = write_options(item, change, now.ms_at(Instant::now())) {
        write_value(client, item, options).await.map_err(with_path)?;
    }
    write_metadata(client, item, change, checked.as_ref()).await
}

/// Writes one value, together with its initial entries if the nodes accept them.
async fn write_value(client: &Client, item: &ImportItem, options: PutOptions) -> Result<(), Error> {
    let path = item.path.as_str();
    if !item.initial_entries.is_empty() {
        match client
            .put_with_metadata(path, &item.value, options.clone(), &item.initial_entries)
            .await
        {
            Err(error) if METADATA_REFUSALS.contains(&error.code) => {}
            result => return result.map(drop),
        }
    }
    match item.rule_set() {
        Some(rule_set) => write_with_rule_set(client, item, options, rule_set).await,
        None => client.put(path, &item.value, options).await.map(drop),
    }
}

/// Writes an API key so that no agent finds it without its rule set, even if the import is interrupted. Below feature
/// level 17, that is impossible for a new secret, so this warns instead.
async fn write_with_rule_set(
    client: &Client,
    item: &ImportItem,
    options: PutOptions,
    rule_set: &str,
) -> Result<(), Error> {
    let path = item.path.as_str();
    let entry = v1::MetadataEntry {
        key: RULE_SET_KEY.to_owned(),
        text: rule_set.to_owned(),
    };
    match client.metadata(path).await {
        Ok(stored) if stored.custom.contains(&entry) => {}
        Ok(_) => {
            let change = MetadataChange {
                set: [(entry.key, entry.text)].into(),
                ..MetadataChange::default()
            };
            client.set_metadata(path, &change).await?;
        }
        Err(error) if !matches!(error.code, Code::NotFound | Code::Denied) => return Err(error),
        Err(_) => match client
            .put_with_metadata(path, &item.value, options.clone(), &[entry])
            .await
        {
            // Earlier builds reject the unknown field.
            Err(error) if matches!(error.code, Code::UnknownVersion | Code::Malformed) => {
                say(&format!(
                    "warning: these nodes can give {path} its rule set only a moment after its value"
                ));
            }
            result => return result.map(drop),
        },
    }
    client.put(path, &item.value, options).await.map(drop)
}

/// Writes the metadata of an item whose value is stored, unless somebody has changed it since it was `checked`. A
/// failure comes with the item's path.
async fn write_metadata<'a>(
    client: &Client,
    item: &'a ImportItem,
    change: &Change,
    checked: Option<&v1::MetadataReply>,
) -> Result<(), (&'a str, Error)> {
    let (path, Some(metadata)) = (item.path.as_str(), &item.metadata) else {
        return Ok(());
    };
    // An existing secret keeps its settings and its other metadata entries.
    let mut metadata = match *change == Change::New || item.replaces_settings {
        true => metadata.clone(),
        false => MetadataChange {
            set: metadata.set.clone(),
            remove: metadata.remove.clone(),
            ..MetadataChange::default()
        },
    };
    let stored = item.precondition.as_ref().map_or(&[][..], |stored| &stored.entries);
    metadata
        .set
        .retain(|key, text| !stored.iter().any(|entry| entry.key == *key && entry.text == *text));
    if metadata == MetadataChange::default() {
        return Ok(());
    }
    // The record of origin overwrites nobody's change.
    if metadata.set.keys().any(|key| key != IMPORTED_FROM_KEY) || !metadata.remove.is_empty() {
        metadata.cas = match checked {
            Some(checked) => {
                let stored = checked.custom.iter().find(|entry| entry.key == RULE_SET_KEY);
                let is_new = |name: &str| stored.is_none_or(|entry| entry.text != name);
                // `write_with_rule_set` has changed the metadata then.
                Some(checked.metadata_version + u64::from(change.writes_value() && item.rule_set().is_some_and(is_new)))
            }
            None => item.precondition.as_ref().map(|planned| planned.metadata_version),
        };
    }
    let Err(error) = client.set_metadata(path, &metadata).await else {
        return Ok(());
    };
    // Policies may depend on the entries, and only a limit on versions needs permission to destroy.
    let without_limit = MetadataChange {
        max_versions: None,
        ..metadata.clone()
    };
    let missing = match metadata.max_versions {
        Some(limit) if client.set_metadata(path, &without_limit).await.is_ok() => format!(
            "its limit on versions was not; no import repeats that: symbolon metadata set {path} --max-versions {limit}"
        ),
        _ => "its metadata was not".to_owned(),
    };
    Err((path, error.because(format!("its value was written, but {missing}"))))
}

/// Returns the options with which to write an imported secret, unless `change` says that the cluster already has its value.
fn write_options(item: &ImportItem, change: &Change, now_ms: u64) -> Option<PutOptions> {
    let defaults = PutOptions::default();
    let (cas, fallback_type) = match change {
        // A deleted secret has versions too, so a new value is written without an expected version.
        Change::New => (None, defaults.content_type),
        Change::Changed { version, content_type } => (Some(*version), content_type.clone()),
        Change::Metadata | Change::None => return None,
    };
    Some(PutOptions {
        content_type: item.content_type.clone().unwrap_or(fallback_type),
        ttl_ms: item.ttl_ms(now_ms),
        cas: item.expected_version.or(cas),
        level: defaults.level,
    })
}

/// Combines the failures of a batch into one error: the first failure, with a line for each of the others.
pub fn combine_failures<P: std::fmt::Display>(failures: Vec<(P, Error)>, total: usize) -> Option<Error> {
    let failure_count = failures.len();
    let mut failures = failures.into_iter();
    let (path, mut first) = failures.next()?;
    if total > 1 {
        first.message = format!("{failure_count} of {total} failed, {path} first: {}", first.message);
    }
    for (path, other) in failures {
        first = first.because(format!("{path}: {} {}", other.code, other.message));
    }
    Some(first)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_write_that_has_waited_gets_only_the_rest_of_its_lifetime() {
        let item = ImportItem {
            expires_ms: 60_000,
            ..ImportItem::new(Path::parse("prod/key").unwrap(), b"value")
        };
        let now = ClusterTime {
            read_ms: 10_000,
            read_at: Instant::now(),
        };
        let later = now.read_at + std::time::Duration::from_secs(20);
        assert_eq!(item.ttl_ms(now.ms_at(later)), 30_000);
    }
}
