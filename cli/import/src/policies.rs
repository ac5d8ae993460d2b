//! Merges the policy files of another cluster into those of this one. Both clusters keep all versions of their policies,
//! which shows for most files whether this cluster's text is from an import.

#[cfg(test)]
mod model;

use std::collections::BTreeSet;

use symbolon_cli_common::failure::{Error, usage};
use symbolon_cli_common::output::say;
use symbolon_client::v1;
use symbolon_policy::{PolicySet, Source};

use crate::comparison::Comparison;
use crate::differences::Differences;
use crate::last_import::{Changed, LastImport};
use crate::permits::{Rule, is_same_grant, restrictions_in, rules_in};
use crate::policy_history::{Files, PolicyHistory, Side, Timeline, VersionId, files, sources};
use crate::source_cluster::in_other_cluster;

/// How the subjects of policy files begin in [`LastImport`].
const SUBJECT_PREFIX: &str = "policies/";

/// Returns the subject and the value under which [`LastImport`] records a file, which may be absent.
fn recorded(name: &str, files: &Files) -> (String, Vec<u8>) {
    let value = files.get(name).map(|text| format!("text {text}"));
    (
        format!("{SUBJECT_PREFIX}{name}"),
        value.unwrap_or_default().into_bytes(),
    )
}

/// Returns the command that gives this cluster the other one's changes of policies, if there are any and they may be
/// applied. `namesakes` are the other cluster's agents whose names other agents have here.
pub(super) async fn compare(
    comparison: &mut Comparison<'_>,
    namesakes: &[v1::Principal],
) -> Result<Option<v1::SetPolicies>, Error> {
    let (old_policies, new_policies) = (
        comparison.old.policies().await.map_err(in_other_cluster)?,
        comparison.new.policies().await?,
    );
    if old_policies.version == 0 {
        return Ok(None);
    }
    let previous = new_policies.version;
    let ours = files(&new_policies.sources);
    let histories = if previous == 0 || files(&old_policies.sources) == ours {
        [&old_policies, &new_policies].map(PolicyHistory::of_current)
    } else {
        fetch_related_histories(comparison, [&old_policies, &new_policies]).await?
    };
    let merged = plan_files(&histories, &mut comparison.last_import, &mut comparison.differences);
    if merged == ours && previous != 0 {
        return Ok(None);
    }

    report_invalid(&merged, &mut comparison.differences);
    report_namesakes((&merged, &ours), namesakes, &mut comparison.differences);
    let needs_signatures = previous != 0 && comparison.new.operators().await?.policy_signatures > 1;
    if !comparison.may_add || needs_signatures {
        let advice = match needs_signatures {
            true => "an import has only one signature, so repeat that: symbolon policy apply",
            false => "import them with --access, or leave all access alone with --secrets-only",
        };
        let text = format!("the other cluster has changed its policies; {advice}");
        comparison.differences.permission_conflict(text);
    }
    let names: BTreeSet<&String> = merged.keys().chain(ours.keys()).filter(|_| previous != 0).collect();
    for name in names {
        let action = match (ours.get(name), merged.get(name)) {
            (before, after) if before == after => continue,
            (None, _) => "added",
            (_, None) => "removed",
            _ => "changed",
        };
        comparison.differences.note(match comparison.is_held_back {
            true => format!(
                "the policy file {name} is not {action} yet; if that takes access away, do it here yourself now"
            ),
            false => format!("the policy file {name} will be {action}"),
        });
    }
    if !comparison.may_grant("the change of policies") {
        comparison.last_import.cancel(SUBJECT_PREFIX);
        return Ok(None);
    }
    note_write(&histories, &merged, &mut comparison.last_import);
    Ok(Some(v1::SetPolicies {
        previous,
        sources: sources(merged),
    }))
}

/// Returns the files that `new` should have. It needs earlier versions only if both clusters have policies, and these differ.
fn plan_files(
    histories @ [old, new]: &[PolicyHistory; 2],
    last_import: &mut LastImport,
    differences: &mut Differences,
) -> Files {
    let versions = [old.version, new.version];
    last_import
        .policy_versions()
        .insert([old.current_id(), new.current_id()]);
    record_absent_files(last_import, [&old.current, &new.current], versions);
    if new.version != 0 && old.current != new.current {
        return merge(histories, last_import, differences);
    }
    for (subject, value) in old.current.keys().map(|name| recorded(name, &old.current)) {
        note_versions(last_import, &subject, versions);
        if new.version == 0 {
            last_import.plan(&subject, &value);
            last_import.plan_own_revision(&subject, 1);
        } else {
            last_import.compare(&subject, &value, &value);
        }
    }
    old.current.clone()
}

/// Records that `merged` will be the next version of `new`.
fn note_write([old, new]: &[PolicyHistory; 2], merged: &Files, last_import: &mut LastImport) {
    last_import
        .policy_versions()
        .insert([old.current_id(), VersionId::of(new.version + 1, merged)]);
}

/// Reports files that are valid in their own clusters, but not together, for example because two policies have one id.
fn report_invalid(merged: &Files, differences: &mut Differences) {
    let sources = merged.clone().into_iter().map(|(name, text)| Source { name, text });
    if let Err(error) = PolicySet::compile(&sources.collect::<Vec<_>>()) {
        differences.permission_conflict(format!(
            "the policies of the two clusters cannot be combined, so change those of this one. A file's name includes \
             its directory, so apply both from directories of the same name: {error}"
        ));
    }
}

/// Records the versions of the two clusters' policies up to which the changes of a file are dealt with.
fn note_versions(last_import: &mut LastImport, subject: &str, [old, new]: [u64; 2]) {
    last_import.note_revision(subject, old);
    last_import.note_own_revision(subject, new);
}

/// Records that both clusters have removed a file, so that adding it again counts as a change.
fn record_absent_files(last_import: &mut LastImport, clusters: [&Files; 2], versions: [u64; 2]) {
    let is_absent = |subject: &&String| {
        let name = subject.strip_prefix(SUBJECT_PREFIX).unwrap_or(subject);
        clusters.iter().all(|files| !files.contains_key(name))
    };
    let absent: Vec<String> = last_import
        .subjects(SUBJECT_PREFIX)
        .filter(is_absent)
        .cloned()
        .collect();
    for subject in absent {
        last_import.compare(&subject, b"", b"");
        note_versions(last_import, &subject, versions);
    }
}

/// Reports the files that would give an agent of this cluster the permissions of its namesake.
fn report_namesakes((merged, ours): (&Files, &Files), namesakes: &[v1::Principal], differences: &mut Differences) {
    for (name, text) in merged.iter().filter(|(name, text)| ours.get(*name) != Some(text)) {
        // The policies that `symbolon allow` writes also test the agent's id.
        let is_named = |agent: &&v1::Principal| {
            text.matches(&format!("\"{}\"", agent.name)).count() > text.matches(&hex::encode(&agent.id)).count()
        };
        for agent in namesakes.iter().filter(is_named) {
            differences.permission_conflict(format!(
                "the policy file {name} names {}, which is another agent in this cluster; remove that agent, or apply the \
                 file yourself: symbolon policy apply",
                agent.name
            ));
        }
    }
}

/// Fetches the histories of the other cluster and of this one. Fails if policies are to be imported, and nothing shows
/// that they have a common origin.
async fn fetch_related_histories(
    comparison: &Comparison<'_>,
    [old_policies, new_policies]: [&v1::PoliciesReply; 2],
) -> Result<[PolicyHistory; 2], Error> {
    let old_history = PolicyHistory::fetch(comparison.old, old_policies).await?;
    let new_history = PolicyHistory::fetch(comparison.new, new_policies).await?;
    let is_related = comparison.last_import.has_any(SUBJECT_PREFIX) || new_history.shares_a_file_with(&old_history);
    if comparison.may_add && !is_related && !permits_only_operators(&new_history.current) {
        return Err(
            usage("this cluster has policies of its own, which differ from the other cluster's")
                .because("if they were imported, the other cluster's nodes run a build that cannot show earlier policies")
                .next("upgrade those nodes; or use --secrets-only, and merge them: symbolon --context OLD policy show --text"),
        );
    }
    if comparison.may_add && !is_related && !comparison.is_held_back {
        say(
            "warning: this cluster keeps its own policies, which may allow operators more than the other one does; \
             remove them before you add operators: symbolon policy apply",
        );
    }
    Ok([old_history, new_history])
}

/// Returns whether these files certainly give imported agents nothing, like the first policy of the installation guide.
fn permits_only_operators(files: &Files) -> bool {
    let text: String = files.values().flat_map(|text| text.split_whitespace()).collect();
    text.matches("permit").count() == text.matches(r#"permit(principalinGroup::"operators","#).count()
}

/// Returns the files that `new` should have.
fn merge(
    histories @ [old, new]: &[PolicyHistory; 2],
    last_import: &mut LastImport,
    differences: &mut Differences,
) -> Files {
    let has_record = last_import.has_any(SUBJECT_PREFIX);
    let timeline = Timeline::new(histories, last_import.policy_versions());
    let mut merged = new.current.clone();
    let names: BTreeSet<&String> = old.current.keys().chain(new.current.keys()).collect();
    for name in names {
        let ((subject, theirs), (_, ours)) = (recorded(name, &old.current), recorded(name, &new.current));
        let (their_texts, our_texts) = (old.texts_of(name), new.texts_of(name));
        // Imports only move forward, so they leave a subsequence of the other cluster's texts.
        let mut remaining = their_texts.iter();
        let may_be_imported = our_texts.iter().all(|text| remaining.any(|other| other == text));
        let has_had_theirs = their_texts.last().is_some_and(|text| our_texts.contains(text));
        let mut changed = last_import.compare(&subject, &ours, &theirs);
        if !their_texts.is_empty() {
            changed = last_import.allow_for_restore(&subject, changed);
        }
        let is_untouched = timeline.is_untouched_copy(name) && !last_import.may_be_lost(&subject);
        if is_untouched && changed != Changed::Nowhere && !last_import.may_be_restored(&subject) {
            changed = Changed::There;
        }
        // Both clusters may have made the same change, and only one has taken it back.
        let is_undone = match changed {
            Changed::There if is_untouched => false,
            Changed::There => last_import
                .own_revision(&subject)
                .is_some_and(|version| new.has_changed_back(name, version)),
            Changed::Here => last_import
                .source_revision(&subject)
                .is_some_and(|version| old.has_changed_back(name, version)),
            Changed::Unknown => {
                has_had_theirs
                    && their_texts
                        .split_last()
                        .is_some_and(|(last, earlier)| earlier.contains(last))
            }
            _ => false,
        };
        // If imports have recorded other files, an operator has added this one, whatever its text.
        let is_own = has_record && changed == Changed::Unknown && !our_texts.is_empty();
        // If this cluster has changed the file since an import, it can only have copied a later text.
        let is_own_change = changed == Changed::Both
            && last_import
                .source_revision(&subject)
                .is_some_and(|version| !old.has_had_since(name, our_texts.last().copied().flatten(), version));
        // Without a record, as when moving back, the other cluster may have gone back to a text that this one has had.
        let restrictions =
            |cluster: &PolicyHistory| restrictions_in(cluster.current.get(name).map_or("", String::as_str));
        let has_had_ours = our_texts.last().is_some_and(|text| their_texts.contains(text));
        let may_have_returned =
            changed == Changed::Unknown && (has_had_ours || !restrictions(old).is_subset(&restrictions(new)));
        let is_only_here = their_texts.is_empty() && (!old.is_unknown || is_own);

        let conflict = format!(
            "the policy file {name} differs, and {}; make it the same in both, by copying it into the directory with all of a cluster's policies, and applying that directory",
            changed.describe_conflict()
        );
        if changed == Changed::Nowhere {
            note_versions(last_import, &subject, [old.version, new.version]);
        } else if changed == Changed::MaybeRestored || is_undone {
            differences.permission_conflict(conflict);
        } else if changed == Changed::There || may_be_imported && !has_had_theirs && !is_own && !is_own_change {
            if let Some(copy) =
                copy_in_other_directory(name, [&old.current, &new.current]).filter(|copy| old.texts_of(copy).is_empty())
            {
                differences.note(format!(
                    "the policy file {name} is here as {copy}, so change it in both clusters"
                ));
                continue;
            }
            last_import.plan(&subject, &theirs);
            // The next import needs versions for a new file even if this one is interrupted.
            if last_import.source_revision(&subject).is_none() {
                note_versions(last_import, &subject, [old.version, new.version]);
            }
            last_import.plan_revision(&subject, old.version);
            last_import.plan_own_revision(&subject, new.version + 1);
            merged.remove(name);
            merged.extend(old.current.get(name).map(|text| (name.clone(), text.clone())));
        } else if is_only_here {
            differences.note(format!("the policy file {name} exists only in this cluster"));
        } else if has_had_theirs && !may_be_imported && changed != Changed::Both && !may_have_returned {
            differences.note(format!(
                "the policy file {name} was changed or removed in this cluster, and stays so"
            ));
        } else if old
            .current
            .get(name)
            .zip(new.current.get(name))
            .is_some_and(|(theirs, ours)| is_same_grant(theirs, ours))
        {
            differences.note(format!(
                "the policy file {name} differs only in its expiry, by less than an hour"
            ));
        } else {
            differences.permission_conflict(conflict);
        }
    }
    report_undone_restrictions(histories, &timeline, &merged, differences);
    merged
}

/// Returns the name of a file with which operators have repeated the `symbolon allow` in `name` from another directory.
fn copy_in_other_directory<'a>(name: &str, [theirs, ours]: [&'a Files; 2]) -> Option<&'a String> {
    let text = theirs.get(name).filter(|_| !ours.contains_key(name))?;
    let is_copy =
        |(other, other_text): &(&String, &String)| !theirs.contains_key(*other) && is_same_grant(text, other_text);
    ours.iter().find(is_copy).map(|(name, _)| name)
}

/// Reports each permit in `merged` that a cluster has withdrawn, and each forbid that it lacks, whatever their files.
fn report_undone_restrictions(
    [old, new]: &[PolicyHistory; 2],
    timeline: &Timeline<'_>,
    merged: &Files,
    differences: &mut Differences,
) {
    let merged_rules: BTreeSet<Rule> = merged.values().flat_map(|text| rules_in(text)).collect();
    // Both clusters may have begun with the first policy of the installation guide.
    let is_first_policy = |name: &String, text: &String| {
        new.began_with(name, text) && permits_only_operators(&[(name.clone(), text.clone())].into())
    };
    for (side, history, cluster) in [(Side::Old, old, "the other cluster"), (Side::New, new, "this cluster")] {
        let is_withdrawn = |rule: &Rule| rule.is_permit && timeline.has_standing_restriction(side, rule);
        for (name, text) in merged.iter().filter(|(name, text)| !is_first_policy(name, text)) {
            if rules_in(text).iter().any(is_withdrawn) {
                differences.permission_conflict(format!(
                    "the policy file {name} has a permit that {cluster} has changed or removed; make it the same in both: \
                     symbolon policy apply"
                ));
            }
        }
        let is_dropped = |rule: &Rule| {
            !rule.is_permit && !merged_rules.contains(rule) && timeline.has_standing_restriction(side, rule)
        };
        for (name, text) in history.current.iter().filter(|_| !old.is_unknown) {
            if rules_in(text).iter().any(is_dropped) {
                differences.permission_conflict(format!(
                    "the policy file {name} of {cluster} has a forbid or risk rule that would not apply here; make it the \
                     same in both: symbolon policy apply"
                ));
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const RISK_RULE: &str = r#"@points("80") permit(principal, action, resource);"#;
    const FORBID: &str = "forbid(principal, action, resource);";
    const PERMIT: &str = "permit(principal, action, resource);";

    /// Builds the history of one file from its texts, oldest first. An empty text means that the file is absent.
    fn history(texts: &[&str]) -> PolicyHistory {
        let version = |text: &&str| {
            (!text.is_empty())
                .then(|| ("a.cedar".to_owned(), (*text).to_owned()))
                .into_iter()
                .collect()
        };
        PolicyHistory::of_versions(&texts.iter().map(version).collect::<Vec<Files>>())
    }

    #[test]
    fn without_a_record_only_files_that_are_certainly_imported_follow_the_other_cluster() {
        for (old, new, expected, has_conflict) in [
            (&["1", "2"][..], &["1"][..], "2", false),
            (&["1", ""], &["1"], "", false),
            (&["1"], &[""], "1", false),
            (&["1", "2", "3"], &["1", "2"], "3", false),
            (&[""], &["own"], "own", false),
            (&["1"], &["1", "own"], "own", false),
            (&["1"], &["1", ""], "", false),
            (&[RISK_RULE], &[RISK_RULE, ""], "", true),
            (&[FORBID], &[FORBID, ""], "", true),
            (&["1", "2"], &["1", "own"], "own", true),
            (&["1", ""], &["1", "own"], "own", true),
            (&["1", "2"], &["1", ""], "", true),
            (&["1", "2", "1"], &["1", "2"], "2", true),
            (&["1", "", "1"], &["1", ""], "", true),
            (&["1", "2", "1"], &["1", "2", "own"], "own", true),
            (&["1", "2", "3"], &["2", "1"], "1", true),
            (&["1", "2", "3"], &["1", "2", "1"], "1", true),
        ] {
            let (histories, mut differences) = ([history(old), history(new)], Differences::default());
            let merged = merge(&histories, &mut LastImport::default(), &mut differences);
            let found = (
                merged.get("a.cedar").map_or("", String::as_str),
                differences.has_outdated_permissions,
            );
            assert_eq!(found, (expected, has_conflict), "{old:?} into {new:?}");
        }
    }

    #[test]
    fn a_removal_here_is_not_taken_for_one_from_before_the_import() {
        let (mut last_import, mut differences) = (LastImport::default(), Differences::default());
        last_import.compare("policies/a.cedar", b"text 1", b"text 1");
        note_versions(&mut last_import, "policies/a.cedar", [3, 1]);
        let histories = [history(&["1", "", "1", "2"]), history(&["1", ""])];
        assert!(merge(&histories, &mut last_import, &mut differences).is_empty());
        assert!(differences.has_outdated_permissions);
    }

    #[test]
    fn a_renamed_copy_of_a_removed_file_is_a_conflict() {
        for (old, has_conflict) in [(&[PERMIT, ""][..], true), (&[PERMIT], false), (&["2", ""], false)] {
            let mut renamed = PolicyHistory::default();
            let file = v1::PolicySource {
                name: "b.cedar".to_owned(),
                text: format!("// edited\n{PERMIT}"),
            };
            renamed.add_earlier_version(std::slice::from_ref(&file));
            renamed.current = files(&[file]);
            let mut differences = Differences::default();
            let mut last_import = LastImport::default();
            let value = format!("text {PERMIT}").into_bytes();
            last_import.compare("policies/a.cedar", &value, &value);
            merge(&[history(old), renamed], &mut last_import, &mut differences);
            assert_eq!(differences.has_outdated_permissions, has_conflict, "{old:?}");
        }
    }

    #[test]
    fn a_file_that_was_removed_here_does_not_return_under_another_name() {
        let file = v1::PolicySource {
            name: "b.cedar".to_owned(),
            text: format!("// edited\n{PERMIT}"),
        };
        let mut renamed = PolicyHistory::default();
        renamed.add_earlier_version(std::slice::from_ref(&file));
        renamed.current = files(&[file]);
        let (mut last_import, mut differences) = (LastImport::default(), Differences::default());
        let value = format!("text {PERMIT}").into_bytes();
        last_import.compare("policies/a.cedar", &value, &value);
        merge(&[renamed, history(&[PERMIT, ""])], &mut last_import, &mut differences);
        assert!(differences.has_outdated_permissions);
    }

    #[test]
    fn a_file_that_no_import_has_recorded_is_never_removed() {
        let (mut last_import, mut differences) = (LastImport::default(), Differences::default());
        last_import.compare("policies/other.cedar", b"", b"");
        let histories = [history(&["hold", ""]), history(&["hold"])];
        let merged = merge(&histories, &mut last_import, &mut differences);
        assert!(merged.len() == 1 && differences.has_outdated_permissions);

        // The same holds if it was imported once, and then removed in both clusters.
        last_import.compare("policies/a.cedar", b"text hold", b"text hold");
        record_absent_files(&mut last_import, [&Files::new(); 2], [0; 2]);
        let histories = [history(&["hold", ""]), history(&["hold", "", "hold"])];
        assert_eq!(merge(&histories, &mut last_import, &mut differences).len(), 1);
    }
}
