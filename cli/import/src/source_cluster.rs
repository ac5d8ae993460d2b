//! Reads the secrets of the cluster to import from.

use std::collections::{BTreeMap, BTreeSet};

use symbolon_cli_common::bulk_write::{self, combine_failures};
use symbolon_cli_common::failure::Error;
use symbolon_cli_common::progress::while_waiting;
use symbolon_cli_common::session::secret_path;
use symbolon_client::{Client, Opened, PutOptions, v1};
use symbolon_crypto::secret::SecretBytes;
use symbolon_data::erase::{is_erased, is_hidden, values_folder_of_key};
use symbolon_data::{KeySummary, RuleSetFolders};
use symbolon_monitor::secrets::has_leaked;
use symbolon_recovery::revocation::cluster_time_ms;
use symbolon_recovery::secrets::rule_set_of_keys;
use symbolon_wire::Code;
use symbolon_wire::ids::SecretId;
use symbolon_wire::path::Path;

pub(super) const READ_PURPOSE: &str = "import into another cluster";

/// A secret of the other cluster.
pub(super) struct SourceSecret {
    /// Its path in the other cluster.
    pub(super) path: Path,
    /// Its path in this cluster.
    pub(super) target: Path,
    pub(super) metadata: v1::MetadataReply,
    /// Its latest version, unless that is deleted, destroyed or expired, or cannot be read.
    pub(super) latest: Option<Opened>,
    /// Its earlier versions that have leaked, once [`Self::read_leaked_versions`] has run.
    pub(super) leaked: Vec<Result<Opened, Error>>,
    /// Why its latest version cannot be read, although it has not been revoked.
    pub(super) read_error: Option<Error>,
    /// Whether its folder may hold a rule set. Once it is compared, that includes its folder in this cluster.
    pub(super) is_in_rule_set: bool,
}

impl SourceSecret {
    /// Reads the earlier versions that have leaked and still exist, so that a value can be compared with them.
    pub(super) async fn read_leaked_versions(&mut self, client: &Client) {
        let undeleted = self.metadata.versions.iter().filter(|version| !version.deleted);
        let is_wanted = |number: &u64| *number < self.metadata.latest && has_leaked(&self.metadata, *number);
        for number in undeleted.map(|version| version.version).filter(is_wanted) {
            match client.get(self.path.as_str(), Some(number), READ_PURPOSE).await {
                Err(error) if error.code == Code::NotFound || error.are_fragments_lost() => {}
                result => self.leaked.push(result),
            }
        }
    }

    /// Returns the folder of the person's stored values in this cluster, if this is a person's key.
    pub(super) fn values_folder(&self) -> Option<String> {
        values_folder_of_key(self.target.as_str()).filter(|_| self.is_in_rule_set)
    }

    /// Returns whether this is the key of a tokenized person.
    pub(super) fn is_person(&self) -> bool {
        self.values_folder().is_some()
    }

    /// Returns the folder of the rule set in this cluster, with a final slash, if this has its keys.
    pub(super) fn rule_set_folder(&self) -> Option<String> {
        let name = rule_set_of_keys(self.target.as_str()).filter(|_| self.is_in_rule_set)?;
        Some(format!("data/{name}/"))
    }
}

/// The secrets of the other cluster.
pub(super) struct Source {
    /// Its [`short_id`].
    pub(super) cluster: String,
    /// When it was last restored as a whole, in Unix milliseconds.
    pub(super) restored_ms: Option<u64>,
    /// The time on its clocks.
    pub(super) now_ms: u64,
    pub(super) secrets: Vec<SourceSecret>,
    /// The paths in this cluster of all its secrets, including those whose metadata cannot be read.
    pub(super) targets: BTreeSet<Path>,
    /// Why some cannot be read. No value is written then, but the revocations still apply.
    pub(super) error: Option<Error>,
}

impl Source {
    /// Returns the metadata of its secrets, by their ids in hexadecimal.
    pub(super) fn metadata_by_id(&self) -> BTreeMap<String, &v1::MetadataReply> {
        let metadata = self.secrets.iter().map(|secret| &secret.metadata);
        metadata
            .map(|metadata| (hex::encode(&metadata.secret), metadata))
            .collect()
    }
}

/// Reads all secrets below `folder` from the cluster to import from. If `to` is given, it replaces `folder` in their
/// paths.
pub(super) async fn read(
    client: &Client,
    (folder, to): (&str, Option<&str>),
    restored_ms: Option<u64>,
) -> Result<Source, Error> {
    let paths = while_waiting("listing", client.secrets_below(folder))
        .await
        .map_err(in_other_cluster)?;
    let names: Vec<&str> = paths.iter().map(Path::as_str).collect();
    let results = while_waiting("reading", bulk_write::fetch_values(client, &names, READ_PURPOSE)).await;
    let metadata = while_waiting("reading", bulk_write::fetch_metadata(client, &names)).await;
    let now_ms = cluster_time_ms(client).await?;
    let (mut secrets, mut targets, mut failures) = (Vec::new(), BTreeSet::new(), Vec::new());
    let mut rule_sets = RuleSetFolders::new(client);
    for ((path, mut result), metadata) in paths.iter().zip(results).zip(metadata) {
        let is_in_rule_set = rule_sets.may_contain(path.as_str()).await;
        let is_person = is_in_rule_set && values_folder_of_key(path.as_str()).is_some();
        // The latest version of a person's key may not be the one that counts.
        if is_person && result.as_ref().is_ok_and(|key| key.version != 1) {
            result = symbolon_data::read_key(client, path.as_str(), READ_PURPOSE).await;
        }
        if let Ok(metadata) = &metadata
            && symbolon_data::is_relation(path.as_str())
            && result.as_ref().is_err_and(Error::are_fragments_lost)
        {
            result = rebuild_relation(client, metadata);
        }
        let read_error = result
            .as_ref()
            .err()
            .filter(|error| error.code != Code::NotFound)
            .cloned();
        // Nobody can ever read a value whose fragments are lost, so it must not keep the others from being imported.
        let failure = read_error.clone().filter(|error| !error.are_fragments_lost());
        failures.extend(failure.or(metadata.as_ref().err().cloned()).map(|error| (path, error)));
        let target = match to {
            Some(to) => {
                let relative = path.as_str().strip_prefix(folder).unwrap_or(path.as_str());
                secret_path(&format!("{to}/{}", relative.trim_start_matches('/')))?
            }
            None => path.clone(),
        };
        let is_gone = metadata.as_ref().is_ok_and(|key| is_erased(key) || is_hidden(key));
        if is_gone && is_person && values_folder_of_key(target.as_str()).is_none() {
            let error = Error::new(
                Code::Conflict,
                format!("{target} is in no rule set, so it would not keep this person erased"),
            );
            failures.push((
                path,
                error.next("import the folder data without --to, and each other folder separately"),
            ));
        }
        targets.insert(target.clone());
        // A denial hides that there is no value, but the metadata shows it.
        let has_ended = |latest: &v1::VersionInfo| latest.deleted || (1..=now_ms).contains(&latest.expires_ms);
        let latest = metadata.as_ref().ok().and_then(|metadata| metadata.versions.last());
        let read_error = read_error.filter(|_| !latest.is_some_and(has_ended));
        secrets.extend(metadata.map(|metadata| SourceSecret {
            path: path.clone(),
            target,
            metadata,
            latest: result.ok(),
            leaked: Vec::new(),
            read_error,
            is_in_rule_set,
        }));
    }
    mark_returning_rule_sets(&mut secrets);
    Ok(Source {
        restored_ms,
        now_ms,
        cluster: short_id(client),
        secrets,
        targets,
        error: combine_failures(failures, paths.len()).map(in_other_cluster),
    })
}

/// Marks the secrets that become a rule set only because `--to` moves them into the folder `data`.
fn mark_returning_rule_sets(secrets: &mut [SourceSecret]) {
    let folder_of = |secret: &SourceSecret| {
        let name = rule_set_of_keys(secret.target.as_str()).filter(|_| !secret.is_in_rule_set)?;
        KeySummary::of(secret.latest.as_ref()?.value.expose()).map(|_| format!("data/{name}/"))
    };
    let folders: Vec<String> = secrets.iter().filter_map(folder_of).collect();
    for secret in secrets {
        secret.is_in_rule_set |= folders.iter().any(|folder| secret.target.as_str().starts_with(folder));
    }
}

/// Directs the commands that an error suggests to the cluster to import from.
pub(super) fn in_other_cluster(mut error: Error) -> Error {
    if let Some(step) = &mut error.next {
        *step = step.replace("symbolon ", "symbolon --context OLD ");
    }
    match error.audit.take() {
        Some((node, index)) => error.because(format!("the other cluster has logged this as entry {node}:{index}")),
        None => error,
    }
}

/// Returns the lost value of a secret that relates two ids. Without that secret, an erasure would miss one of them.
fn rebuild_relation(client: &Client, metadata: &v1::MetadataReply) -> Result<Opened, Error> {
    Ok(Opened {
        value: SecretBytes::copy_from(symbolon_data::RELATION_VALUE),
        content_type: PutOptions::default().content_type,
        version: metadata.latest,
        secret: SecretId::parse(&metadata.secret).map_err(|error| Error::new(Code::Malformed, error.to_string()))?,
        author: client.identity().principal(),
        record_index: 0,
        state_index: 0,
        receipts: Vec::new(),
        culprits: Vec::new(),
    })
}

/// Returns the beginning of a cluster's id, as the origin of a secret records it.
pub(super) fn short_id(client: &Client) -> String {
    hex::encode(&client.roster().cluster.bytes()[..4])
}
