//! Decides from their metadata which secrets of another cluster may have to be written, and which copies are revoked.

use std::collections::BTreeSet;

use symbolon_cli_common::bulk_write::{ImportItem, Precondition};
use symbolon_cli_common::failure::Error;
use symbolon_client::{Client, MetadataChange, Opened, v1};
use symbolon_data::erase::{has_remaining_values, is_erased, is_hidden, keys_of_other_spellings};
use symbolon_gateway::summary::RotationSummary;
use symbolon_recovery::revocation::Revocation;
use symbolon_recovery::secrets::is_rotation_record;
use symbolon_wire::path::Path;
use zeroize::Zeroizing;

use crate::differences::Differences;
use crate::equal_values;
use crate::metadata;
use crate::origin::{KEEP_KEY, METADATA_KEY, Origin, has_other_origin, marked_version};
use crate::possible_copies::note_revocations;
use crate::restrictions;
use crate::source_cluster::SourceSecret;
use crate::stale_rotations::describe_stale_rotation;
use crate::versions::{carry_revocations, is_copy_of, is_superseded};

/// What is known about a secret that may have to be written.
pub(super) struct Candidate {
    pub(super) origin: Origin,
    pub(super) source_path: Path,
    pub(super) source_settings: v1::SecretSettings,
    /// The version in the other cluster.
    pub(super) source_version: u64,
    /// The last version of this cluster that an import in the other direction has copied.
    pub(super) exported_version: Option<u64>,
    pub(super) stored: Option<v1::MetadataReply>,
    /// Whether this import deletes or destroys the latest version in this cluster.
    pub(super) is_latest_revoked: bool,
    /// Whether this cluster has only a first version, and has never changed its metadata or settings.
    pub(super) is_just_created: bool,
    /// See [`SourceSecret::is_person`].
    pub(super) is_person: bool,
    /// See [`SourceSecret::rule_set_folder`].
    pub(super) rule_set_folder: Option<String>,
    /// The summary of the version, if it is the record of a rotation.
    pub(super) rotation_summary: Option<RotationSummary>,
}

/// The secrets that may have to be written, as far as their metadata shows.
#[derive(Default)]
pub(super) struct Selection {
    /// See [`Source::cluster`].
    pub(super) cluster: String,
    /// See [`Source::restored_ms`].
    pub(super) restored_ms: Option<u64>,
    /// Whether no value may be written.
    pub(super) is_held_back: bool,
    /// The folders of the rule sets whose keys are not imported. Their other secrets are of no use without those.
    pub(super) skipped_rule_sets: Vec<String>,
    /// The folders of the rule sets that this cluster already has.
    pub(super) existing_rule_sets: Vec<String>,
    pub(super) items: Vec<ImportItem>,
    /// One for each item.
    pub(super) candidates: Vec<Candidate>,
    /// The secrets that keep their value, and get only metadata.
    pub(super) metadata_items: Vec<ImportItem>,
    /// The folders with the stored values of people who were erased only in this cluster.
    pub(super) erased_folders: BTreeSet<String>,
    /// The paths in the other cluster of the keys that such people have under other spellings of their ids.
    pub(super) erased_spellings: BTreeSet<String>,
    /// The secrets that have no readable value in the other cluster.
    pub(super) unreadable_paths: Vec<String>,
    /// The folders of the values that this import's erasures destroy.
    pub(super) folders_to_erase: BTreeSet<String>,
    /// The secrets that are readable in the other cluster, and whose latest version here is revoked.
    pub(super) revoked_paths: BTreeSet<Path>,
}

impl Selection {
    /// Notes the keys that `old` has for other spellings of the ids that only this cluster has erased.
    pub(super) async fn find_erased_spellings(
        &mut self,
        old: &Client,
        (secrets, stored): (&[SourceSecret], &[Result<Option<v1::MetadataReply>, Error>]),
        differences: &mut Differences,
    ) {
        for (secret, stored) in secrets.iter().zip(stored) {
            if !matches!(stored, Ok(Some(key)) if is_erased(key)) || is_erased(&secret.metadata) {
                continue;
            }
            match keys_of_other_spellings(old, secret.path.as_str()).await {
                Ok(paths) => self.erased_spellings.extend(paths),
                // This must not keep other secrets from being revoked.
                Err(error) => {
                    let path = secret.target.as_str();
                    self.skipped_rule_sets
                        .extend(path.rsplit_once("people/").map(|(folder, _)| folder.to_owned()));
                    let text =
                        format!("the rule set of {path} is skipped, because that person's other ids are unknown");
                    differences.restriction_conflict(path, format!("{text}: {}", error.message));
                }
            }
        }
    }

    pub(super) async fn add(
        &mut self,
        client: Option<&Client>,
        secret: &SourceSecret,
        mut stored: Option<v1::MetadataReply>,
        differences: &mut Differences,
    ) {
        let path = secret.target.as_str();
        self.existing_rule_sets
            .extend(secret.rule_set_folder().filter(|_| stored.is_some()));
        if self.carry_erasure(secret, stored.as_ref(), differences) {
            if let Some(client) =
                client.filter(|_| is_erased(&secret.metadata) && stored.as_ref().is_some_and(is_erased))
            {
                finish_erasure(client, path, differences).await;
            }
            return;
        }
        let mut origin = Origin::of(stored.as_ref(), &secret.metadata);
        if origin.source_versions.is_empty()
            && secret.latest.is_none()
            && self.folders_to_erase.contains(secret.target.split().0)
        {
            return;
        }
        let is_just_created = stored
            .as_ref()
            .is_some_and(|stored| stored.latest == 1 && stored.metadata_version == 0);
        origin.cluster = Some(self.cluster.clone());
        let may_have_expired = |latest: &v1::VersionInfo| !latest.deleted && latest.expires_ms != 0;
        origin.has_source_expired = secret.latest.is_none()
            && secret.read_error.is_none()
            && secret.metadata.versions.last().is_some_and(may_have_expired);
        if let Some((client, stored)) = client.zip(stored.as_mut()) {
            if !restrictions::is_personal(path) {
                origin.compare_with_known((path, stored), &mut differences.known_copies);
            }
            equal_values::add_to_origin(client, (secret, stored), &mut origin, differences).await;
        }
        let is_changed = origin
            .source_versions
            .values()
            .all(|version| *version != secret.metadata.latest);
        if stored.is_some() && is_changed && restrictions::defines_rule_set(path) {
            differences.changed_rules.insert(path.to_owned());
        }
        if stored
            .as_ref()
            .is_some_and(|stored| restrictions::is_outdated_role(path, (&secret.metadata, stored)))
        {
            differences.changed_roles.insert(path.to_owned(), false);
        }
        let is_latest_revoked = stored
            .as_ref()
            .is_some_and(|stored| carry_revocations(secret, stored, &origin, differences));
        if origin.source_versions.is_empty() {
            note_revocations(&secret.metadata, None, &mut origin);
        }
        // The keys of rule sets and people have their own checks.
        let is_key = secret.rule_set_folder().is_some() || secret.is_person();
        let foreign_copy = stored
            .as_ref()
            .filter(|stored| !is_key && has_other_origin(stored, &secret.metadata));
        let Some(latest) = &secret.latest else {
            if let Some(stored) = foreign_copy.filter(|_| self.restored_ms.is_some() && secret.read_error.is_none()) {
                report_revoked_successor(path, stored, differences);
            }
            return self.add_unreadable(secret, stored.as_ref(), &origin, differences);
        };
        if let Some(conflict) = describe_stale_rotation(secret, stored.as_ref(), self.restored_ms) {
            return differences.conflict(conflict);
        }
        let is_own_copy = |stored| is_copy_of(stored, (&secret.metadata, latest.version), path, differences);
        if stored.as_ref().is_some_and(is_own_copy) || self.erased_folders.contains(secret.target.split().0) {
            return;
        }
        match foreign_copy {
            // This is no first import, so the metadata must not simply be replaced.
            Some(stored) if differences.restored_originals.contains_key(path) => {
                origin.entries_hash = Some(metadata::hash(&metadata::comparable_entries(stored)));
            }
            Some(stored) => return report_other_origin(path, stored, differences),
            // When moving back, the other cluster has recorded what both had.
            None if origin.entries_hash.is_none() => {
                let reverse = stored.as_ref().map(|stored| Origin::of(Some(&secret.metadata), stored));
                if let Some(reverse) = reverse.filter(|reverse| reverse.entries_hash.is_some()) {
                    origin.entries_hash = reverse.entries_hash;
                    origin.own_revision = reverse.revision.or(Some(0));
                    origin.revision = reverse.own_revision.or(Some(0));
                }
            }
            None => {}
        }
        self.revoked_paths
            .extend(is_latest_revoked.then(|| secret.target.clone()));
        metadata::note_invalid_leak_mark(path, &secret.metadata, differences);
        let source_settings = secret.metadata.settings.unwrap_or_default();
        let versions = (&secret.metadata, stored.as_ref());
        let merged = metadata::merge(&secret.target, versions, (&mut origin, self.restored_ms), differences);
        let mut metadata = merged.change;
        if let Some(stored) = &stored {
            restrictions::note_restrictions((path, stored), metadata.clone(), &origin, differences);
        }
        if let Some(stored) = &stored
            && (is_superseded((path, latest), stored, (&origin, self.restored_ms), differences) || merged.has_conflict)
        {
            if merged.has_conflict {
                differences.note(format!("{path} gets no new value while its metadata is in conflict"));
            }
            metadata::compare_settings(path, source_settings, stored, differences);
            // A secret that was never imported is this cluster's own, and so is its metadata.
            let is_needed = match self.is_held_back {
                _ if origin.source_versions.is_empty() && origin.forgotten_copy.is_none() => false,
                true => restrictions::keep_restrictions(stored, &mut metadata, &origin),
                false => {
                    restrictions::prepare_without_value((&secret.target, stored), &mut metadata, &origin, differences)
                }
            };
            if is_needed {
                self.metadata_items
                    .push(import_item(secret, latest, Some(stored), metadata, differences));
            }
            return;
        }
        self.items
            .push(import_item(secret, latest, stored.as_ref(), metadata, differences));
        let reverse_origin = stored.as_ref().map(|stored| Origin::of(Some(&secret.metadata), stored));
        self.candidates.push(Candidate {
            exported_version: reverse_origin.and_then(|origin| origin.source_versions.into_values().max()),
            origin,
            source_path: secret.path.clone(),
            source_settings,
            source_version: latest.version,
            stored,
            is_latest_revoked,
            is_just_created,
            is_person: secret.is_person(),
            rule_set_folder: secret.rule_set_folder(),
            rotation_summary: RotationSummary::from_metadata(&secret.metadata)
                .filter(|_| is_rotation_record(path) && latest.version == secret.metadata.latest),
        });
    }

    fn add_unreadable(
        &mut self,
        secret: &SourceSecret,
        stored: Option<&v1::MetadataReply>,
        origin: &Origin,
        differences: &mut Differences,
    ) {
        let path = secret.target.as_str();
        if stored.is_some() || secret.read_error.is_none() {
            restrictions::report_missing_restrictions(path, (&secret.metadata, stored), origin, differences);
        }
        match &secret.read_error {
            None if stored.is_none() && secret.rule_set_folder().is_some() => {
                self.skipped_rule_sets.extend(secret.rule_set_folder());
                differences.note(format!(
                    "{path} is deleted, so its whole rule set is skipped; one with new keys would show the erased people again"
                ));
            }
            None => self.unreadable_paths.push(path.to_owned()),
            Some(error) if error.are_fragments_lost() => {
                let is_copy = |version: &v1::VersionInfo| {
                    !version.deleted && origin.source_versions.get(&version.version) == Some(&secret.metadata.latest)
                };
                let has_copy = stored.is_some_and(|stored| stored.versions.iter().any(is_copy));
                if !has_copy {
                    self.skipped_rule_sets.extend(secret.rule_set_folder());
                }
                report_lost_value(path, has_copy, differences);
            }
            // The import fails with this error. While a node is down, nothing shows whether a restore has lost the value.
            Some(_) if self.restored_ms.is_some() && !restrictions::is_personal(path) => {
                differences.paths_with_lost_values.insert(path.to_owned());
            }
            Some(_) => {}
        }
        let mut change = MetadataChange {
            set: metadata::copy_of(&secret.metadata).set,
            ..MetadataChange::default()
        };
        let mut source_change = change.clone();
        if let Some(stored) = stored.filter(|_| secret.read_error.is_some() && !origin.source_versions.is_empty())
            && restrictions::keep_source_restrictions((&secret.metadata, stored), &mut change, origin)
        {
            // The marks of leaks must not be renumbered twice.
            source_change.set.retain(|key, _| change.set.contains_key(key));
            restrictions::note_restrictions((path, stored), source_change, origin, differences);
            self.metadata_items.push(ImportItem {
                metadata: Some(change),
                precondition: Some(precondition(path, stored, differences)),
                ..ImportItem::new(secret.target.clone(), b"")
            });
        }
    }

    /// Returns whether `secret` is the key of a person whom either cluster has erased, or whom the other one hides.
    fn carry_erasure(
        &mut self,
        secret: &SourceSecret,
        stored: Option<&v1::MetadataReply>,
        differences: &mut Differences,
    ) -> bool {
        let path = secret.target.as_str();
        let Some(values_folder) = secret.values_folder() else {
            return false;
        };
        match (is_erased(&secret.metadata), stored.is_some_and(is_erased)) {
            (false, false) if self.erased_spellings.contains(secret.path.as_str()) => {
                differences.revocations.push(Revocation::erase(path));
                self.erased_folders.insert(values_folder);
            }
            (false, false) if is_hidden(&secret.metadata) => match stored {
                Some(stored) if is_hidden(stored) => {}
                Some(_) => differences.revocations.push(Revocation::hide(path)),
                None if self.existing_rule_sets.iter().any(|folder| path.starts_with(folder)) => {
                    differences.revocations.push(Revocation::hide(path));
                    differences.conflict(format!("{path} is deleted in the other cluster, so it gets a deleted key of its own here, which no import can replace"));
                }
                None => {
                    let folder = path.rsplit_once("people/").map(|(folder, _)| folder.to_owned());
                    self.skipped_rule_sets.extend(folder);
                    differences.conflict(format!(
                        "the other cluster hides the person at {path}, whose key is deleted, and this one would show them, \
                         so their rule set is skipped; erase the person there, or undelete the key"
                    ));
                }
            },
            (false, false) => return false,
            (false, true) => {
                differences.note(format!(
                    "the person at {path} was erased only in this cluster, and stays erased"
                ));
                self.erased_folders.insert(values_folder);
            }
            (true, false) => {
                differences.revocations.push(Revocation::erase(path));
                self.folders_to_erase.insert(values_folder);
            }
            (true, true) => {}
        }
        true
    }
}

/// Repeats an erasure that has destroyed the key at `path`, but not all stored values.
async fn finish_erasure(client: &Client, path: &str, differences: &mut Differences) {
    match has_remaining_values(client, path).await {
        Ok(remains) => differences.revocations.extend(remains.then(|| Revocation::erase(path))),
        Err(error) => differences.note(format!(
            "the person at {path} is erased, but their encrypted values may remain: {}",
            error.message
        )),
    }
}

/// Handles a secret that was imported from a different original.
fn report_other_origin(path: &str, stored: &v1::MetadataReply, differences: &mut Differences) {
    let text = format!(
        "{path} is skipped, because it was imported from another secret, which a restore may have lost; to replace its \
         value and metadata: symbolon metadata set {path} --remove {METADATA_KEY}"
    );
    match marked_version(stored, KEEP_KEY) >= stored.latest && !differences.is_comparing_rules {
        true => differences.note(text),
        false if differences.is_comparing_rules => differences.conflict(text),
        false => differences.conflict(format!(
            "{text}; to keep them, and ignore the other secret and its revocations from now on: symbolon metadata set {path} {KEEP_KEY}={}",
            stored.latest
        )),
    }
}

/// Handles a copy whose original was lost, if the secret that has taken its path has no value any more.
fn report_revoked_successor(path: &str, stored: &v1::MetadataReply, differences: &mut Differences) {
    let is_unchecked = |copy: &v1::VersionInfo| !copy.deleted && copy.version > marked_version(stored, KEEP_KEY);
    if stored.versions.iter().any(is_unchecked) && !restrictions::is_personal(path) {
        let text = format!(
            "the other cluster has stored {path} again and revoked it, perhaps with this cluster's value: symbolon delete \
             {path} --all; to keep it: symbolon metadata set {path} {KEEP_KEY}={}",
            stored.latest
        );
        differences.restriction_conflict(path, text);
    }
}

/// Handles a secret whose latest version has too few fragments in the other cluster.
fn report_lost_value(path: &str, has_copy: bool, differences: &mut Differences) {
    let text = format!("{path} is skipped, because a restore has lost its fragments");
    match path.split('/').collect::<Vec<_>>()[..] {
        _ if has_copy => {
            differences.note(text + "; this cluster has the only copy, so do not delete or destroy it there")
        }
        // These cannot be stored again by hand.
        _ if restrictions::is_personal(path) => differences.note(text),
        ["data", _, "keys"] => differences.conflict(text + ", and so is the rest of its rule set"),
        _ => {
            differences.paths_with_lost_values.insert(path.to_owned());
            differences.conflict(
                text + "; store it again in the other cluster, or delete it, which the import repeats. Until then, revoked \
                        copies are only deleted, in case one has that value",
            );
        }
    }
}

fn import_item(
    secret: &SourceSecret,
    latest: &Opened,
    stored: Option<&v1::MetadataReply>,
    metadata: MetadataChange,
    differences: &Differences,
) -> ImportItem {
    let mut versions = secret.metadata.versions.iter();
    let version = versions.find(|version| version.version == latest.version);
    ImportItem {
        path: secret.target.clone(),
        value: Zeroizing::new(latest.value.expose().to_vec()),
        content_type: Some(latest.content_type.clone()),
        expires_ms: version.map_or(0, |version| version.expires_ms),
        metadata: Some(metadata),
        initial_entries: Vec::new(),
        replaces_settings: false,
        // The recorded origin names the next version, so nobody else may write that one.
        expected_version: Some(stored.map_or(0, |stored| stored.latest)),
        precondition: stored.map(|stored| precondition(secret.target.as_str(), stored, differences)),
    }
}

/// Returns what others must not change in the secret whose revocations were the last to be added to `differences`.
fn precondition(path: &str, stored: &v1::MetadataReply, differences: &Differences) -> Precondition {
    let revocations = differences
        .revocations
        .iter()
        .rev()
        .take_while(|revocation| revocation.subject == path);
    let revoked: BTreeSet<&u64> = revocations.flat_map(Revocation::versions).collect();
    let is_kept = |info: &&v1::VersionInfo| !info.deleted && !revoked.contains(&info.version);
    Precondition {
        metadata_version: stored.metadata_version,
        entries: stored.custom.clone(),
        kept_versions: stored
            .versions
            .iter()
            .filter(is_kept)
            .map(|info| info.version)
            .collect(),
    }
}
