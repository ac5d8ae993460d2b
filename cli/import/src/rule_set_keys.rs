//! Decides whether another cluster's keys may replace those of a rule set. One secret holds two keys and a setting, so a
//! newer version can still undo a rekey or an erasure.

use symbolon_cli_common::bulk_write::{Change, ImportItem};
use symbolon_client::{Client, Code};
use symbolon_data::KeySummary;
use symbolon_recovery::secrets::rule_set_of_keys;
use symbolon_wire::path::Path;

use crate::differences::Differences;
use crate::origin;
use crate::selection::Candidate;
use crate::source_cluster::READ_PURPOSE;

/// What new keys would change in a rule set of this cluster.
pub(super) struct KeyChange {
    /// Whether people certainly keep their tokens, by which erasures name them.
    keeps_tokens: bool,
    may_stop_storing: bool,
    undoes_rekey: bool,
    /// Whether erasures take effect only with the new keys.
    pub(super) starts_storing: bool,
}

/// Returns whether both values are the keys of a rule set, with no rekey between them.
pub(super) fn has_same_key(first: &[u8], second: &[u8]) -> bool {
    KeySummary::of(first)
        .zip(KeySummary::of(second))
        .is_some_and(|(first, second)| first.identifiers == second.identifiers)
}

impl KeyChange {
    /// Returns `None` unless `item` has the keys of a rule set.
    pub(super) async fn of(client: Option<&Client>, item: &ImportItem, candidate: &Candidate) -> Option<Self> {
        let (client, path) = (client?, item.path.as_str());
        let (name, new) = (rule_set_of_keys(path)?, KeySummary::of(&item.value)?);
        // The comparison of values has reported an error that concerns all versions.
        let mut versions = Vec::new();
        for version in candidate.stored.iter().flat_map(|stored| &stored.versions) {
            let keys = match version.deleted {
                true => None,
                false => client.get(path, Some(version.version), READ_PURPOSE).await.ok(),
            };
            versions.push(keys.and_then(|keys| KeySummary::of(keys.value.expose())));
        }
        let current = versions.pop().flatten();
        let may_have_people = async || {
            let people = client.secrets_below(&format!("data/{name}/people")).await;
            people.map_or_else(
                |error| error.code != Code::NotFound && candidate.stored.is_some(),
                |people| !people.is_empty(),
            )
        };
        Some(Self {
            starts_storing: new.stores_people
                && current.is_some_and(|current| !current.stores_people && current.people == new.people),
            keeps_tokens: current.is_some_and(|current| current.people == new.people),
            may_stop_storing: match current {
                _ if new.stores_people => false,
                Some(current) => current.stores_people,
                None => may_have_people().await,
            },
            undoes_rekey: current.is_some_and(|current| current.identifiers != new.identifiers)
                && versions
                    .iter()
                    .flatten()
                    .any(|earlier| earlier.identifiers == new.identifiers),
        })
    }

    /// Explains why the keys from `source_path` must not be written to `path`, if that is so.
    pub(super) fn describe_harm(&self, path: &Path, source_path: &Path) -> Option<String> {
        let name = rule_set_of_keys(source_path.as_str()).unwrap_or("NAME");
        let (reason, command) = match self {
            Self { undoes_rekey: true, .. } => ("has a key that was replaced here", format!("rekey {name}")),
            Self {
                may_stop_storing: true, ..
            } => (
                "lacks --store, without which erased people are shown",
                format!("add {name} --replace --store"),
            ),
            _ => return None,
        };
        Some(format!(
            "{path} is skipped, because it {reason}; in the other cluster: symbolon --context OLD data {command}"
        ))
    }
}

/// Returns the folder of a rule set if `item` would replace keys that were created in this cluster. People would get other
/// tokens then, so those who were erased would return.
pub(super) fn report_own_rule_set(
    (item, change): (&ImportItem, &Change),
    (candidate, keys): (&Candidate, Option<&KeyChange>),
    differences: &mut Differences,
) -> Option<String> {
    let (path, stored) = (item.path.as_str(), candidate.stored.as_ref()?);
    let folder = candidate.rule_set_folder.clone()?;
    let name = rule_set_of_keys(path).filter(|_| matches!(change, Change::Changed { .. }) || keys.is_some())?;
    if !candidate.origin.source_versions.is_empty()
        // The other cluster's keys come from these.
        || candidate.exported_version == Some(stored.latest) && keys.is_some_and(|keys| keys.keeps_tokens)
        || origin::marked_version(stored, origin::REPLACE_KEY) == stored.latest
    {
        return None;
    }
    differences.has_outdated_rules = true;
    differences.conflict(format!(
        "the rule set {name} is skipped, because it has other keys in this cluster, so erase people in both clusters. \
         Replacing the keys would change all tokens here, and bring erased people back; if they are only an older copy: \
         symbolon metadata set {path} {}={}",
        origin::REPLACE_KEY,
        stored.latest
    ));
    Some(folder)
}
