//! Finds the copies that this machine has imported, and that listings no longer show. An import of the policies hides a copy
//! along with its original, so that only the machine's record knows of it.

use std::collections::{BTreeMap, BTreeSet};

use symbolon_cli_common::bulk_write::fetch_metadata;
use symbolon_cli_common::failure::Error;
use symbolon_cli_common::progress::while_waiting;
use symbolon_client::Client;
use symbolon_wire::Code;
use symbolon_wire::path::Path;

use crate::differences::Differences;
use crate::origin::KnownCopy;
use crate::restrictions::is_personal;
use crate::source_cluster::Source;

/// The record of the copies. Each key ends with a space and the copy's path.
type KnownCopies = BTreeMap<String, KnownCopy>;

/// The entry for a copy of which only the path is known. Its key is no secret's.
const PATH_ONLY: KnownCopy = KnownCopy {
    version: 1,
    metadata_version: 0,
};

fn path_in(key: &str) -> Option<&str> {
    Some(key.split_once(' ')?.1)
}

/// Returns the paths of the copies that may still exist, except for the `accepted` ones.
pub(super) fn known_paths(copies: &KnownCopies, accepted: &[String]) -> BTreeSet<String> {
    let keys = copies.iter().filter(|(_, copy)| **copy != KnownCopy::LOST);
    let paths = keys.filter_map(|(key, _)| path_in(key)).map(str::to_owned);
    paths.filter(|path| !accepted.contains(path)).collect()
}

/// Records the copy of a person's key, if it is the first of its rule set. People are too many to record them all.
pub(super) fn record_person(copies: &mut KnownCopies, key_path: &Path) {
    let prefix = format!("{} ", key_path.split().0);
    let following = copies.range(prefix.clone()..);
    let mut recorded = following.take_while(|(key, _)| key.starts_with(&prefix));
    if recorded.all(|(_, copy)| *copy == KnownCopy::LOST) {
        copies.insert(prefix + key_path.as_str(), PATH_ONLY);
    }
}

/// Forgets the versions of all copies, because a restore of this cluster may have changed them.
pub(super) fn keep_only_paths(copies: &mut KnownCopies) {
    let paths = known_paths(copies, &[]).into_iter();
    *copies = paths.map(|path| (format!("earlier {path}"), PATH_ONLY)).collect();
}

/// Stops counting on the copies at the `accepted` paths. They may have been destroyed, or their writes denied.
pub(super) fn forget(copies: &mut KnownCopies, accepted: &[String]) {
    for (key, copy) in copies {
        if accepted.iter().any(|name| path_in(key) == Some(name)) {
            *copy = KnownCopy::LOST;
        }
    }
}

/// Describes the conflict about a copy at `path` that both clusters hide.
pub(super) fn describe(path: &str) -> String {
    let copies = match is_personal(path) {
        true => "copy of any person of that rule set",
        false => "copy",
    };
    format!(
        "you cannot see whether the other cluster has revoked the original of {path}, nor its copy here; allow yourself \
         list and readMetadata there, and import with --access. If no {copies} is left, add --accept {path}"
    )
}

/// Checks the known copies below `folder` that `source` lacks. Adds a conflict for each one whose metadata is hidden here,
/// and returns the others that exist.
pub(super) async fn check(
    client: &Client,
    folder: &str,
    source: &Source,
    differences: &mut Differences,
) -> Result<Vec<Path>, Error> {
    let is_in_folder =
        |path: &&String| folder.is_empty() || path.strip_prefix(folder).is_some_and(|rest| rest.starts_with('/'));
    let known = known_paths(&differences.known_copies, &[]);
    let paths = known
        .iter()
        .filter(is_in_folder)
        .filter_map(|path| Path::parse(path).ok());
    let paths: Vec<Path> = paths.filter(|path| !source.targets.contains(path)).collect();
    let names: Vec<&str> = paths.iter().map(Path::as_str).collect();
    let results = while_waiting("comparing", fetch_metadata(client, &names)).await;
    let mut visible = Vec::new();
    for (path, result) in paths.into_iter().zip(results) {
        match result {
            Ok(_) => visible.push(path),
            Err(error) if error.code == Code::NotFound => {}
            Err(error) if error.code == Code::Denied => {
                differences.restriction_conflict(path.as_str(), describe(path.as_str()));
            }
            Err(error) => return Err(error),
        }
    }
    Ok(visible)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_record_keeps_one_person_of_each_rule_set_even_after_a_restore() {
        let mut copies = KnownCopies::new();
        for path in ["data/a/people/x", "data/a/people/y", "data/b/people/z"] {
            record_person(&mut copies, &Path::parse(path).unwrap());
        }
        keep_only_paths(&mut copies);
        let expected = ["data/a/people/x", "data/b/people/z"].map(str::to_owned);
        assert_eq!(known_paths(&copies, &[]), expected.clone().into());
        forget(&mut copies, &expected);
        assert_eq!(known_paths(&copies, &[]), [].into());
    }

    #[test]
    fn another_person_takes_the_place_of_one_who_was_accepted() {
        let (mut copies, [first, second]) = (KnownCopies::new(), ["data/a/people/x", "data/a/people/y"]);
        record_person(&mut copies, &Path::parse(first).unwrap());
        forget(&mut copies, &[first.to_owned()]);
        record_person(&mut copies, &Path::parse(second).unwrap());
        assert_eq!(known_paths(&copies, &[]), [second.to_owned()].into());
    }
}
