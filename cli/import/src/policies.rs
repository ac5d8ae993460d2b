//! Merges the policy files of another cluster into those of this one. Both clusters keep all versions of their policies,
//! so a file counts as imported if the other cluster has ever had it with the same text.

use std::collections::{BTreeMap, BTreeSet};

use symbolon_cli_common::failure::{Error, usage};
use symbolon_client::{Client, v1};
use symbolon_crypto::Hash;
use symbolon_crypto::enc::sha256;

use crate::differences::Differences;

/// The number of recent versions of a cluster's policies that are compared. A file that has changed more often since
/// its import counts as changed in both clusters.
const VERSIONS_COMPARED_MAX: usize = 1_000;

/// The policy files that a cluster has, and those that it has had.
#[derive(Default)]
struct PolicyHistory {
    current: BTreeMap<String, String>,
    /// The hashes of all texts of each file, including the current one.
    texts: BTreeMap<String, BTreeSet<Hash>>,
    /// The same hashes, newest first.
    recency: BTreeMap<String, Vec<Hash>>,
    /// The files that were removed at some time, even if they were added again.
    removed: BTreeSet<String>,
    /// The files that went back to an earlier text at some time.
    reverted: BTreeSet<String>,
    /// The hashes of the files of the version that was added last, which is the oldest one.
    oldest: BTreeMap<String, Hash>,
    /// Whether the cluster's build cannot show its earlier policies.
    is_unknown: bool,
}

impl PolicyHistory {
    async fn fetch(client: &Client, current: &v1::PoliciesReply) -> Result<Self, Error> {
        let mut history = Self::starting_with(&current.sources);
        for version in (1..current.version).rev().take(VERSIONS_COMPARED_MAX) {
            match client.policies_at(version).await? {
                Some(sources) => history.add_version(&sources),
                None => {
                    history.is_unknown = true;
                    break;
                }
            }
        }
        Ok(history)
    }

    fn starting_with(current: &[v1::PolicySource]) -> Self {
        let mut history = Self {
            current: current
                .iter()
                .map(|file| (file.name.clone(), file.text.clone()))
                .collect(),
            ..Self::default()
        };
        history.oldest = hashes(current);
        history.add_version(current);
        history
    }

    /// Adds the version before those that were added so far.
    fn add_version(&mut self, sources: &[v1::PolicySource]) {
        let files = hashes(sources);
        for (name, hash) in &files {
            let is_repeated = !self.texts.entry(name.clone()).or_default().insert(*hash);
            self.recency
                .entry(name.clone())
                .or_default()
                .extend((!is_repeated).then_some(*hash));
            match self.oldest.get(name) {
                None => drop(self.removed.insert(name.clone())),
                Some(later) if later != hash && is_repeated => drop(self.reverted.insert(name.clone())),
                Some(_) => {}
            }
        }
        self.oldest = files;
    }

    fn has_had(&self, name: &str, text: &str) -> bool {
        let texts = self.texts.get(name);
        texts.is_some_and(|texts| texts.contains(&sha256(text.as_bytes())))
    }

    /// Returns whether an import may have given `importer` its `text` of a file. Imports only move forward, so it must be
    /// the newest of this cluster's texts that `importer` has had.
    fn is_last_import(&self, importer: &Self, name: &str, text: &str) -> bool {
        let was_there = |hash: &&Hash| importer.texts.get(name).is_some_and(|texts| texts.contains(*hash));
        let newest_shared = self.recency.get(name).and_then(|hashes| hashes.iter().find(was_there));
        newest_shared == Some(&sha256(text.as_bytes())) && !importer.reverted.contains(name)
    }

    fn shares_a_file_with(&self, other: &Self) -> bool {
        let is_shared = |(name, texts): (&String, &BTreeSet<Hash>)| {
            other.texts.get(name).is_some_and(|others| !others.is_disjoint(texts))
        };
        self.texts.iter().any(is_shared)
    }
}

fn hashes(sources: &[v1::PolicySource]) -> BTreeMap<String, Hash> {
    let hash = |file: &v1::PolicySource| (file.name.clone(), sha256(file.text.as_bytes()));
    sources.iter().map(hash).collect()
}

/// Returns the command that gives this cluster, `new`, the changes of policies of the other one, if there are any.
pub(super) async fn compare(
    old: &Client,
    new: &Client,
    differences: &mut Differences,
) -> Result<Option<v1::SetPolicies>, Error> {
    let (old_policies, new_policies) = (old.policies().await?, new.policies().await?);
    let previous = new_policies.version;
    if old_policies.version == 0 || old_policies.sources == new_policies.sources {
        return Ok(None);
    }
    if previous == 0 {
        let sources = old_policies.sources;
        return Ok(Some(v1::SetPolicies { previous, sources }));
    }
    let old_history = PolicyHistory::fetch(old, &old_policies).await?;
    let new_history = PolicyHistory::fetch(new, &new_policies).await?;
    if !new_history.shares_a_file_with(&old_history) {
        return Err(
            usage("this cluster has policies of its own, which differ from the other cluster's")
                .because(
                    "if they were imported, the other cluster's nodes run a build that cannot show earlier policies",
                )
                .next(
                    "upgrade those nodes; or omit --access, and merge them: symbolon --context OLD policy show --text",
                ),
        );
    }
    let merged = merge(&old_history, &new_history, differences);
    let is_changed = merged != new_history.current;
    let names: BTreeSet<&String> = merged.keys().chain(new_history.current.keys()).collect();
    for name in names {
        let action = match (new_history.current.get(name), merged.get(name)) {
            (before, after) if before == after => continue,
            (None, _) => "added",
            (_, None) => "removed",
            _ => "changed",
        };
        differences.note(format!("the policy file {name} will be {action}"));
    }
    let sources = merged.into_iter().map(|(name, text)| v1::PolicySource { name, text });
    Ok(is_changed.then(|| v1::SetPolicies {
        previous,
        sources: sources.collect(),
    }))
}

/// Returns the files that `new` should have, by name.
fn merge(old: &PolicyHistory, new: &PolicyHistory, differences: &mut Differences) -> BTreeMap<String, String> {
    let mut merged = new.current.clone();
    let names: BTreeSet<&String> = old.current.keys().chain(new.current.keys()).collect();
    for name in names {
        let (theirs, ours) = (old.current.get(name), new.current.get(name));
        let is_ours_imported = match ours {
            Some(text) => old.is_last_import(new, name, text),
            None => !new.texts.contains_key(name),
        };
        // An import may have removed the file here, before the other cluster added it again.
        let may_be_imported =
            ours.is_some_and(|text| old.has_had(name, text)) || ours.is_none() && old.removed.contains(name);
        match (theirs, ours) {
            _ if theirs == ours => {}
            (None, _) if is_ours_imported => drop(merged.remove(name)),
            (None, _) if !old.texts.contains_key(name) && !old.is_unknown => {
                differences.note(format!("the policy file {name} exists only in this cluster"));
            }
            (Some(text), _) if new.has_had(name, text) && !may_be_imported => {
                differences.note(format!(
                    "the policy file {name} was changed or removed in this cluster, and stays so"
                ));
            }
            (Some(text), _) if is_ours_imported && !new.has_had(name, text) => {
                drop(merged.insert(name.clone(), text.clone()))
            }
            // Both clusters have changed the file, or one of them has gone back to an earlier text.
            _ => differences.conflict(format!(
                "the policy file {name} differs, and both clusters may have changed it; make it the same in both \
                 (symbolon policy show --text)"
            )),
        }
    }
    merged
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Builds the history of one file from its texts, oldest first. An empty text means that the file is absent.
    fn history(texts: &[&str]) -> PolicyHistory {
        let version = |text: &&str| -> Vec<v1::PolicySource> {
            let file = v1::PolicySource {
                name: "a.cedar".to_owned(),
                text: (*text).to_owned(),
            };
            Some(file).filter(|_| !text.is_empty()).into_iter().collect()
        };
        let mut history = PolicyHistory::starting_with(&version(texts.last().unwrap()));
        texts.iter().rev().for_each(|text| history.add_version(&version(text)));
        history
    }

    #[test]
    fn only_imported_files_follow_the_other_cluster() {
        for (old, new, expected, has_conflict) in [
            (&["1", "2"][..], &["1"][..], "2", false),
            (&["1", ""], &["1"], "", false),
            (&["1"], &[""], "1", false),
            (&["1", "2", "3"], &["1", "2"], "3", false),
            (&[""], &["own"], "own", false),
            (&["1"], &["1", "own"], "own", false),
            (&["1"], &["1", ""], "", false),
            (&["1", "2"], &["1", "own"], "own", true),
            (&["1", ""], &["1", "own"], "own", true),
            (&["1", "2"], &["1", ""], "", true),
            (&["1", "2", "1"], &["1", "2"], "2", true),
            (&["1", "", "1"], &["1", ""], "", true),
            (&["1", "2", "3"], &["2", "1"], "1", true),
            (&["1", "2", "3"], &["1", "2", "1"], "1", true),
        ] {
            let mut differences = Differences::default();
            let merged = merge(&history(old), &history(new), &mut differences);
            let text = merged.get("a.cedar").map_or("", String::as_str);
            let found = (text, differences.require_no_conflicts().is_err());
            assert_eq!(found, (expected, has_conflict), "{old:?} into {new:?}");
        }
    }
}
