//! Plans what to do about the lost changes of secrets.

use std::collections::{BTreeMap, BTreeSet};

use symbolon_audit::changes::{Change, Effect};
use symbolon_cli_common::failure::Error;
use symbolon_cli_common::output::format_count;
use symbolon_cli_common::progress::while_waiting;
use symbolon_client::{Client, Code};
use symbolon_data::RuleSetFolders;
use symbolon_data::erase::{is_erased, is_hidden, values_folder_of_key};
use symbolon_wire::limits::VERSIONS_MAX;

use crate::lost_changes::LostChanges;
use crate::lost_versions::LostVersions;
use crate::plan::Plan;
use crate::revocation::{Revocation, describe_versions};
use crate::versions::{Certainty, plan_versions};

/// How the paths of the records of rotations begin.
pub const ROTATION_RECORDS: &str = "rotation/secrets/";

/// The advice for an erasure that only one log has.
const ERASE_AGAIN: &str = "this person was erased; if your records confirm that: symbolon data erase RULE-SET ID";

pub(crate) fn is_about_secret(change: &Change) -> bool {
    matches!(
        change.effect(),
        Effect::Written(_) | Effect::Deleted(_) | Effect::Undeleted(_) | Effect::Destroyed(_)
    )
}

fn by_path(changes: &[Change]) -> BTreeMap<&str, Vec<&Change>> {
    let mut paths: BTreeMap<&str, Vec<&Change>> = BTreeMap::new();
    for change in changes.iter().filter(|change| is_about_secret(change)) {
        paths.entry(&change.subject).or_default().push(change);
    }
    paths
}

/// Adds the steps for secrets and erased people.
pub(crate) async fn plan(client: &Client, changes: &LostChanges, plan: &mut Plan) -> Result<(), Error> {
    let later_by_path = by_path(&changes.later);
    let reconfigured = paths_with_uncertain_limit(changes);
    let (mut new_people, mut has_lost_names) = (0, false);
    let metadata_changes = changes.lost.iter().filter(|change| change.action == "writeMetadata");
    let lost_metadata: BTreeSet<&str> = metadata_changes.map(|change| change.subject.as_str()).collect();
    let (mut erased_folders, mut hidden_paths) = (BTreeSet::new(), Vec::new());
    let rotated_paths = rotated_paths(&changes.lost);
    let (creations, unreadable) = (lost_creations(changes), LostVersions::fetch(client).await);
    let unreadable_paths = unreadable.paths_without_first_version();
    let mut rule_sets = rule_set_folders(client, changes).await;
    // Keys come before the values of the same rule set, because `people` sorts before `values`.
    for (path, lost) in by_path(&changes.lost) {
        let folder = path.rsplit_once('/').map_or("", |(folder, _)| folder);
        let later = later_by_path.get(path).map_or(&[][..], Vec::as_slice);
        let is_in_rule_set = rule_sets.may_contain(path).await;
        let values_folder = values_folder_of_key(path).filter(|_| is_in_rule_set);
        let is_person = values_folder.is_some();
        let holds_names = is_in_rule_set && is_stored_values(path);
        let is_write = |change: &&Change| matches!(change.effect(), Effect::Written(_));
        let mut undeleted = undeleted_versions(&lost, later);
        // The number of a lost version may be given to another value.
        undeleted.retain(|version| lost.iter().all(|change| change.effect() != Effect::Written(*version)));
        if !undeleted.is_empty() {
            let versions: Vec<String> = undeleted.iter().map(u64::to_string).collect();
            let command = format!("symbolon undelete {path} --versions {}", versions.join(","));
            let condition = match undeleted.iter().any(|version| may_be_revoked(*version, later)) {
                true => "if only an earlier run of this command has deleted them since",
                false => "unless --max-versions has destroyed them since",
            };
            plan.advise(path, format!("versions had been undeleted; {condition}: {command}"));
        }
        for change in lost.iter().filter(|change| is_vague_undeletion(change)) {
            plan.report(
                change,
                "the logs do not name the versions in between, so take those from your own records",
            );
        }
        let is_value_lost = newest_write(&lost).is_some_and(|(_, is_readable)| is_readable);
        let read_error = try_reading_rule_set(client, path).await.filter(|_| is_in_rule_set);
        // Every version of these keys also holds the key for people's tokens, which nothing can replace.
        if let Some(rule_set) = rule_set_of_keys(path).filter(|_| is_value_lost && !later.iter().any(is_write))
            && is_in_rule_set
        {
            if !lost.iter().any(|change| change.effect() == Effect::Written(1)) {
                let advice = format!(
                    "its newest version is lost. If that was only an import or --store, repeat that. Otherwise, although new \
                     copies then no longer join with earlier ones: symbolon data rekey {rule_set}. In either case, then run this again"
                );
                plan.advise(path, advice);
                continue;
            }
        } else if is_value_lost && path.starts_with(ROTATION_RECORDS) {
            let advice = format!(
                "changes of this rotation by {} are lost; if it was paused, added or changed, repeat that before it runs: \
                 symbolon rotation list",
                describe_authors(&lost)
            );
            plan.advise(path, advice);
            if written_versions(&lost).contains(&1) && !later.iter().any(is_write) {
                let advice = "it was added after the backups. If another cluster runs it, only import it again. If it has run \
                              here, the restored password no longer works, and may \
                              have leaked. After symbolon recover --done, once programs can reach the cluster: have a new one \
                              set, store it, add the rotation, and run it with --leaked";
                plan.advise(path, advice);
            }
        } else if path.starts_with(ROTATION_RECORDS) && later.iter().any(is_write) {
            plan.advise(
                path,
                "this rotation may have been removed, but has run since: symbolon rotation remove PATH",
            );
        } else if !holds_rules(path) && read_error.as_ref().is_some_and(Error::are_fragments_lost) {
            let advice = "its latest version has lost its fragments; put its last readable version, run symbolon data \
                 rekey, destroy the version that you have put, and then run this again";
            plan.advise(path, advice);
            continue;
        } else if is_value_lost {
            if is_person {
                new_people += 1;
            } else if rotated_paths.contains(path) && !later.iter().any(is_write) {
                let advice = format!(
                    "its newest version is lost, and may have been rotated; if programs get it from this cluster, rotate it \
                     after symbolon recover --done, once they can reach it. If an earlier value had leaked: symbolon rotation run {path} --leaked. First store the lost value again if the \
                     rotation's program needs it, or if {} had edited it",
                    describe_authors(&lost)
                );
                plan.advise(path, advice);
            } else if holds_names {
                has_lost_names = true;
            } else if !is_rotation_record(path) {
                advise_on_lost_value(path, (&lost, later), plan);
            }
        }
        if !holds_names && !is_person && !is_rotation_record(path) {
            advise_on_revoked_values(path, &lost, plan);
            if !rotated_paths.contains(path) {
                advise_on_earlier_values(path, &lost, plan);
            }
        }
        let has_only_writes = lost.iter().all(is_write);
        // A first version displaces nothing.
        let is_first_write = |change: &&Change| change.effect() == Effect::Written(1);
        if lost.iter().all(is_first_write)
            || has_only_writes && is_rotation_record(path)
            || erased_folders.contains(folder)
        {
            continue;
        }

        let stored = match while_waiting("comparing secrets", client.metadata(path)).await {
            Ok(stored) => Some(stored),
            Err(error) if error.code == Code::NotFound => None,
            Err(error) if error.code == Code::Denied && has_only_writes => {
                hidden_paths.push(path);
                continue;
            }
            Err(error) if error.code == Code::Denied => {
                let advice =
                    "versions were deleted or destroyed, but you may not see them; allow that, and run this again";
                plan.advise(path, advice);
                continue;
            }
            Err(error) => return Err(error),
        };
        let destroys_key =
            |change: &&Change| matches!(change.effect(), Effect::Destroyed(versions) if versions.includes(1));
        match values_folder.filter(|_| lost.iter().any(destroys_key)) {
            // Even a person whom this cluster has never seen, or has seen only since, must stay erased.
            Some(values_folder) if stored.as_ref().is_none_or(|key| !is_erased(key)) => {
                if changes.is_certain {
                    plan.revocations.push(Revocation::erase(path));
                } else {
                    plan.advise(path, ERASE_AGAIN);
                    plan.revocations
                        .extend((!stored.as_ref().is_some_and(is_hidden)).then(|| Revocation::hide(path)));
                }
                erased_folders.insert(values_folder);
            }
            // A program may have created a new key since, or would do so.
            None if is_person && newest_write(&lost).map_or(stored.is_none(), |newest| newest == (1, false)) => {
                let is_wanted = later
                    .iter()
                    .any(|change| matches!(change.effect(), Effect::Undeleted(_)));
                plan.revocations
                    .extend((!is_wanted && !stored.as_ref().is_some_and(is_hidden)).then(|| Revocation::hide(path)));
            }
            _ => {
                let lacks_rules = is_in_rule_set && holds_rules(path) && is_value_lost && !later.iter().any(is_write);
                let may_be_needed = lacks_rules || read_error.is_some();
                if may_be_needed
                    && lost
                        .iter()
                        .any(|change| matches!(change.effect(), Effect::Destroyed(_)))
                {
                    let advice = "its destroyed versions are only deleted, because a repair of the rule set may need one (symbolon \
                                  undelete); destroy them once the rule set works";
                    plan.advise(path, advice);
                }
                let unreadable_paths = (!unreadable.is_cut_off).then_some(&unreadable_paths[..]);
                let new_path = stored
                    .as_ref()
                    .filter(|stored| {
                        changes.is_certain
                            && !lost.iter().chain(later).any(is_write)
                            && stored.versions.last().is_some_and(|latest| !latest.destroyed)
                    })
                    .and_then(|stored| find_new_path((&lost, stored.latest), &creations, unreadable_paths));
                if let Some(new_path) = new_path {
                    let advice = format!(
                        "it was destroyed, and is only deleted now, because it may have been moved to {new_path}, which is lost. \
                         If so, undelete and move it again. In either case, then destroy it"
                    );
                    plan.advise(path, advice);
                }
                let newest = stored.as_ref().and_then(|stored| stored.versions.last());
                let is_destruction = |change: &&Change| matches!(change.effect(), Effect::Destroyed(_));
                let mut unreadable_version = newest
                    .filter(|newest| !newest.deleted && newest.version > 1 && !is_in_rule_set)
                    .filter(|_| lost.iter().any(is_destruction))
                    .map(|newest| newest.version);
                match unreadable_version {
                    Some(version) if unreadable.may_include(client, path, version).await => {
                        let advice = format!(
                            "version {version} may have lost its fragments, so destroyed versions are only deleted now. If it has, \
                             and one has the same value, undelete that and store it again. In either case, then destroy them"
                        );
                        plan.advise(path, advice);
                    }
                    _ => unreadable_version = None,
                }
                let certainty = Certainty {
                    of_changes: changes.is_certain
                        && !may_be_needed
                        && new_path.is_none()
                        && unreadable_version.is_none(),
                    of_limit: !reconfigured.contains(path),
                    has_lost_metadata: lost_metadata.contains(path),
                    is_rotated: is_value_lost && rotated_paths.contains(path),
                };
                plan_versions(path, (&lost, later), stored, certainty, plan);
            }
        }
    }
    if let Some(first) = hidden_paths.first() {
        let advice = format!(
            "you may not see whether --max-versions had destroyed versions of {} with lost writes, such as this one; allow \
             yourself readMetadata, and run this again",
            format_count(hidden_paths.len(), "secret", "secrets")
        );
        plan.advise(first, advice);
    }
    if plan
        .revocations
        .iter()
        .any(|revocation| revocation.action.starts_with("destroy"))
    {
        let reminder = "if a value that this destroys had been moved to another path, and is lost there (also: symbolon list \
             --lost-fragments), move it again first";
        plan.reminders.push(reminder.to_owned());
    }
    advise_on_lost_storing(client, changes, plan).await;
    advise_on_removed_rotations(&by_path(&changes.lost), plan);
    let is_lost_write = |change: &&Change| matches!(change.effect(), Effect::Written(1));
    for change in changes.lost.iter().filter(is_lost_write) {
        if let Some(rule_set) = rule_set_of_keys(&change.subject)
            && rule_sets.may_contain(&change.subject).await
        {
            let advice = format!(
                "this rule set is lost. If you add it again, people get other tokens, so erase its erased people again by \
                 their ids: symbolon data erase {rule_set} ID"
            );
            plan.advise(&change.subject, advice);
        }
    }
    if new_people > 0 {
        let people = format_count(new_people, "person has lost their key", "people have lost their keys");
        let advice = format!(
            "{people}, so their names in existing copies cannot be revealed; tokenize that data again after all other steps"
        );
        plan.advise("data", advice);
    } else if has_lost_names {
        let advice = "names that were first tokenized after the backups cannot be revealed; tokenize that data again after all \
                      other steps";
        plan.advise("data", advice);
    }
    Ok(())
}

fn last_segment(path: &str) -> &str {
    path.rsplit_once('/').map_or(path, |(_, name)| name)
}

/// Returns the first writes of the ordinary secrets that are lost and were not stored again, by the last segment of their paths.
fn lost_creations(changes: &LostChanges) -> BTreeMap<&str, Vec<&Change>> {
    let (later, mut creations) = (by_path(&changes.later), BTreeMap::<_, Vec<_>>::new());
    for (path, lost) in by_path(&changes.lost) {
        let is_missing = !holds_settings(path)
            && !later.contains_key(path)
            && newest_write(&lost).is_some_and(|(_, is_readable)| is_readable);
        if let Some(first) = lost
            .first()
            .filter(|first| is_missing && first.effect() == Effect::Written(1))
        {
            creations.entry(last_segment(path)).or_default().push(*first);
        }
    }
    creations
}

/// Returns the path of a secret of the same name that was created before a `lost` change destroyed the `latest` version, or
/// that is among the `unreadable_paths`. If not all of those are known, any other path may be the new one.
fn find_new_path<'a>(
    (lost, latest): (&[&Change], u64),
    creations: &BTreeMap<&str, Vec<&'a Change>>,
    unreadable_paths: Option<&'a [String]>,
) -> Option<&'a str> {
    let destroys_latest =
        |change: &&&Change| matches!(change.effect(), Effect::Destroyed(versions) if versions.includes(latest));
    let destruction = lost
        .iter()
        .find(destroys_latest)
        .filter(|change| !holds_settings(&change.subject))?;
    let name = last_segment(&destruction.subject);
    let creation = creations
        .get(name)
        .into_iter()
        .flatten()
        .filter(|creation| **creation < *destruction)
        .max();
    let is_namesake = |path: &&str| last_segment(path) == name && *path != destruction.subject;
    let unreadable = unreadable_paths.map_or(Some("another path"), |paths| {
        paths.iter().map(String::as_str).find(is_namesake)
    });
    creation.map(|creation| creation.subject.as_str()).or(unreadable)
}

/// Names the rule sets that may have lost `--store`.
async fn advise_on_lost_storing(client: &Client, changes: &LostChanges, plan: &mut Plan) {
    let subjects = changes.lost.iter().map(|change| change.subject.as_str());
    let people = subjects.filter(|path| values_folder_of_key(path).is_some());
    for rule_set in people
        .filter_map(|path| path.split('/').nth(1))
        .collect::<BTreeSet<_>>()
    {
        let path = &format!("data/{rule_set}/keys");
        let stores_people = match client.get(path, None, "check for a lost setting").await {
            Ok(keys) => symbolon_data::KeySummary::of(keys.value.expose()).map(|keys| keys.stores_people),
            Err(error) if error.code == Code::NotFound => None,
            Err(error) => (error.are_fragments_lost() || changes.lost.iter().any(|change| change.subject == *path))
                .then_some(false),
        };
        if stores_people == Some(false) {
            // `--store` copies the current key into a new version, where it would outlast its destruction.
            let advice = format!(
                "it had stored its people, and may show the erased ones now. Only after any rekey: symbolon data add \
                 {rule_set} --replace --store"
            );
            plan.advise(path, advice);
        }
    }
}

/// Returns the secrets that may have kept another number of versions at a lost write than they do now.
fn paths_with_uncertain_limit(changes: &LostChanges) -> BTreeSet<&str> {
    let sets_metadata = |change: &&Change| change.action == "writeMetadata";
    let mut paths: BTreeSet<&str> = changes
        .later
        .iter()
        .filter(sets_metadata)
        .map(|change| change.subject.as_str())
        .collect();
    let mut reconfigured = BTreeSet::new();
    for change in &changes.lost {
        if sets_metadata(&change) {
            reconfigured.insert(&change.subject);
        } else if matches!(change.effect(), Effect::Written(_)) && reconfigured.contains(&change.subject) {
            paths.insert(&change.subject);
        }
    }
    paths
}

/// Returns the folders that hold rule sets, or did so before the loss.
async fn rule_set_folders<'a>(client: &'a Client, changes: &LostChanges) -> RuleSetFolders<'a> {
    let mut folders = RuleSetFolders::new(client);
    let lost_rules = by_path(&changes.lost).into_keys().filter(|path| holds_rules(path));
    let names: Vec<&str> = lost_rules.filter_map(|path| path.split('/').nth(1)).collect();
    for name in names {
        folders.add_lost_rules(name).await;
    }
    folders
}

/// Returns the secrets whose rotations have run in `changes`, and existed both before and afterwards.
fn rotated_paths(changes: &[Change]) -> BTreeSet<&str> {
    let mut records = by_path(changes);
    records.retain(|_, changes| {
        !written_versions(changes).contains(&1) && newest_write(changes).is_some_and(|(_, is_readable)| is_readable)
    });
    records
        .into_keys()
        .filter_map(|path| path.strip_prefix(ROTATION_RECORDS))
        .collect()
}

/// Returns an error if `path` has the keys or rules of a rule set, and an earlier version may be the last one that can be read.
async fn try_reading_rule_set(client: &Client, path: &str) -> Option<Error> {
    if rule_set_of_keys(path).is_none() && !holds_rules(path) {
        return None;
    }
    let result = client.get(path, None, "check before a destruction").await;
    result.err().filter(|error| error.code != Code::NotFound)
}

/// Returns whether the secret at `path` holds the rules of a rule set.
pub fn holds_rules(path: &str) -> bool {
    matches!(path.split('/').collect::<Vec<_>>()[..], ["data", _, "rules"])
}

fn describe_authors(changes: &[&Change]) -> String {
    let authors: BTreeSet<&str> = changes.iter().map(|change| change.author.as_str()).collect();
    authors.into_iter().collect::<Vec<_>>().join(" and ")
}

pub(crate) fn written_versions(changes: &[&Change]) -> Vec<u64> {
    let version = |change: &&Change| match change.effect() {
        Effect::Written(version) => Some(version),
        _ => None,
    };
    changes.iter().filter_map(version).collect()
}

/// Entries show no values, so a later write may have repeated an earlier lost one, or changed another setting.
fn advise_on_lost_value(path: &str, (lost, later): (&[&Change], &[&Change]), plan: &mut Plan) {
    if path.starts_with("rotation/databases/") {
        let advice = "if only another cluster's gateways have used it, just import it again. Otherwise, \
                      if this database was added after the backups, nothing revokes its leases from that time. Have its \
                      administrator lock the managing account of that time (symbolon_…) and those that begin with its name, \
                      and close their sessions. Spare the new one that adding the database again creates";
        plan.advise(path, advice);
    }
    let advice = match (written_versions(later).is_empty(), holds_settings(path)) {
        (true, true) => "so it has an older value or none; repeat the command that changed it",
        (true, false) => {
            "so it has an older value or none; store it again, with any remaining --ttl, or delete the secret if that version \
             has expired"
        }
        (false, true) => "and it was changed since; check that the lost change was repeated",
        (false, false) if written_versions(lost).len() > 1 => {
            "and it was stored since; check that this was no earlier value"
        }
        (false, false) => {
            return plan.reminders.push(format!(
                "{path} was stored again; check that it includes its lost change"
            ));
        }
    };
    let removes = |change: &&Change| matches!(change.effect(), Effect::Deleted(_) | Effect::Destroyed(_));
    let caveat = match later.last().is_some_and(removes) {
        true => ". Versions were removed here since, so skip this if the whole secret was meant to go",
        false => "",
    };
    plan.advise(path, format!("its newest version is lost, {advice}{caveat}"));
}

/// Returns whether `changes` may have left `version` deleted or destroyed.
fn may_be_revoked(version: u64, changes: &[&Change]) -> bool {
    changes.iter().fold(false, |is_revoked, change| match change.effect() {
        Effect::Deleted(versions) | Effect::Destroyed(versions) => is_revoked || versions.may_include(version),
        Effect::Undeleted(versions) => is_revoked && !versions.includes(version),
        _ => is_revoked,
    })
}

/// Names the lost values other than the newest, which programs may ask for by their numbers.
fn advise_on_earlier_values(path: &str, lost: &[&Change], plan: &mut Plan) {
    let mut earlier: BTreeSet<u64> = written_versions(lost).into_iter().collect();
    earlier.pop_last();
    let readable: Vec<u64> = earlier
        .into_iter()
        .filter(|version| !may_be_revoked(*version, lost))
        .collect();
    if let Some(versions) = describe_versions(&readable).filter(|_| !holds_settings(path)) {
        plan.reminders.push(format!(
            "{path} has also lost {versions}. Those numbers are used again, so change any program that names one"
        ));
    }
}

/// Returns whether commands other than `put` write the secret at `path`.
fn holds_settings(path: &str) -> bool {
    matches!(path.split('/').next(), Some("leases" | "rotation" | "data"))
}

/// Names the passwords that a rotation may have changed before it was removed, so that it cannot repair them.
fn advise_on_removed_rotations(lost: &BTreeMap<&str, Vec<&Change>>, plan: &mut Plan) {
    for (path, changes) in lost {
        let removes = |change: &&Change| matches!(change.effect(), Effect::Destroyed(_));
        let record = lost.get(format!("{ROTATION_RECORDS}{path}").as_str());
        if newest_write(changes).is_some() && record.is_some_and(|changes| changes.iter().any(removes)) {
            let advice = "it may have been rotated before its rotation was removed. If the stored password no longer works, \
                          have a new one set, and store it";
            plan.advise(path, advice);
        }
    }
}

/// Names the lost values that were revoked. They are gone here, but somebody may store them again.
fn advise_on_revoked_values(path: &str, lost: &[&Change], plan: &mut Plan) {
    let written: BTreeSet<u64> = written_versions(lost).into_iter().collect();
    let revoked: Vec<u64> = written
        .into_iter()
        .filter(|version| may_be_revoked(*version, lost))
        .collect();
    if let Some(versions) = describe_versions(&revoked) {
        plan.advise(path, format!("the lost {versions} had been deleted or destroyed; make sure that nobody stores or imports such a value again, or already has"));
    }
}

/// Returns whether a secret is the record of a rotation, which the gateway updates at each run.
pub fn is_rotation_record(path: &str) -> bool {
    path == "rotation/overdue" || path.starts_with(ROTATION_RECORDS)
}

/// Returns the name of the rule set whose keys are at `path`.
pub fn rule_set_of_keys(path: &str) -> Option<&str> {
    let name = path.strip_prefix("data/")?.strip_suffix("/keys")?;
    (!name.contains('/')).then_some(name)
}

fn is_vague_undeletion(change: &Change) -> bool {
    let Effect::Undeleted(versions) = change.effect() else {
        return false;
    };
    let second = versions.range().start().saturating_add(1);
    versions.may_include(second) && !versions.includes(second)
}

/// Returns the versions whose last change, lost or later, is a lost undeletion, or may only repeat the deletion before it.
fn undeleted_versions(lost: &[&Change], later: &[&Change]) -> BTreeSet<u64> {
    let mut undeleted = BTreeSet::new();
    for (position, change) in lost.iter().chain(later).enumerate() {
        match change.effect() {
            Effect::Undeleted(versions) if position < lost.len() => {
                // No command changes more versions than a secret can have.
                let candidates = versions.range().take(VERSIONS_MAX as usize);
                undeleted.extend(candidates.filter(|version| versions.includes(*version)));
            }
            Effect::Deleted(versions) if position >= lost.len() => {
                let was_deleted = |version| lost.iter().any(|change| may_be_revoked(version, &[change]));
                undeleted.retain(|version| !versions.may_include(*version) || was_deleted(*version));
            }
            Effect::Undeleted(versions) | Effect::Deleted(versions) | Effect::Destroyed(versions) => {
                undeleted.retain(|version| !versions.may_include(*version));
            }
            _ => {}
        }
    }
    undeleted
}

/// Returns the last version that `changes` wrote, and whether they left it readable.
pub(crate) fn newest_write(changes: &[&Change]) -> Option<(u64, bool)> {
    changes
        .iter()
        .fold(None, |newest, change| match (change.effect(), newest) {
            (Effect::Written(version), _) => Some((version, true)),
            (Effect::Deleted(versions) | Effect::Destroyed(versions), Some((version, _)))
                if versions.includes(version) =>
            {
                Some((version, false))
            }
            (Effect::Undeleted(versions), Some((version, _))) if versions.includes(version) => Some((version, true)),
            _ => newest,
        })
}

fn is_stored_values(path: &str) -> bool {
    symbolon_data::erase::is_personal(path) && values_folder_of_key(path).is_none()
}

#[cfg(test)]
pub(crate) mod tests {
    use super::*;
    use symbolon_wire::v1;

    pub(crate) fn change(action: &str, state_index: u64, request: u8) -> Change {
        let leaf = v1::AuditLeaf {
            state_index,
            version: 2,
            action: action.to_owned(),
            allowed: true,
            request_hash: vec![request].into(),
            ..v1::AuditLeaf::default()
        };
        Change::of(&leaf).unwrap()
    }

    #[test]
    fn a_destroyed_secret_may_have_moved_to_an_earlier_namesake() {
        let change = |action: &str, path: &str, state_index| {
            let (action, resource, request_hash) = (action.to_owned(), path.to_owned(), vec![1].into());
            Change::of(&v1::AuditLeaf {
                state_index,
                action,
                resource,
                request_hash,
                version: 1,
                allowed: true,
                ..Default::default()
            })
            .unwrap()
        };
        let destruction = change("destroy", "shop/key", 5);
        for (path, index, is_found) in [("prod/key", 4, true), ("prod/key", 6, false), ("prod/other", 4, false)] {
            let changes = LostChanges {
                lost: vec![change("write", path, index)],
                ..LostChanges::default()
            };
            assert_eq!(
                find_new_path((&[&destruction], 1), &lost_creations(&changes), Some(&[])),
                is_found.then_some(path)
            );
        }
        let unreadable = ["shop/key", "prod/key"].map(str::to_owned);
        assert_eq!(
            find_new_path((&[&destruction], 1), &BTreeMap::new(), Some(&unreadable)),
            Some("prod/key")
        );
        assert!(find_new_path((&[&destruction], 1), &BTreeMap::new(), None).is_some());
    }

    #[test]
    fn only_metadata_from_before_a_lost_write_may_have_kept_the_displaced_version() {
        for (actions, expected_count) in [(["writeMetadata", "write"], 1), (["write", "writeMetadata"], 0)] {
            let changes = LostChanges {
                lost: actions.map(|action| change(action, 5, 1)).into(),
                ..LostChanges::default()
            };
            assert_eq!(paths_with_uncertain_limit(&changes).len(), expected_count);
        }
    }
}
