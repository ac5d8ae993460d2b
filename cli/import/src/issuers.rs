//! Compares the OIDC issuers of another cluster with those of this one. An imported issuer keeps its id, because the ids
//! of the jobs that log in through it derive from that.

use std::collections::BTreeSet;

use symbolon_cli_common::failure::Error;
use symbolon_client::{Client, v1};
use symbolon_recovery::revocation::Revocation;
use symbolon_wire::Message as _;
use symbolon_wire::v1::command_body::Payload;

use crate::comparison::{Comparison, ids_in_policies, revoked};
use crate::last_import::Changed;
use crate::permits::permits_in;
use crate::recent_changes;
use crate::source_cluster::in_other_cluster;

/// Returns a cluster's issuers, each with its revision.
pub(super) async fn issuers_of(client: &Client) -> Result<Vec<(v1::SetIssuer, u64)>, Error> {
    let issuers = match client.issuers().await {
        // Builds without logins do not know this request.
        Err(error) if error.is_unknown_request() => Vec::new(),
        result => result?.issuers,
    };
    let with_revision = |issuer: v1::Issuer| {
        Some((
            v1::SetIssuer {
                previous: 0,
                ..issuer.set?
            },
            issuer.revision,
        ))
    };
    Ok(issuers.into_iter().filter_map(with_revision).collect())
}

/// Returns the subject under which an import records an issuer.
pub(super) fn subject(issuer: &v1::SetIssuer) -> String {
    format!("issuers/{}", hex::encode(&issuer.id))
}

/// Returns the issuers to add to this cluster or to change in it, and adds everything else to the differences.
pub(super) async fn compare(comparison: &mut Comparison<'_>) -> Result<Vec<v1::SetIssuer>, Error> {
    let (originals, mut issuers) = (
        issuers_of(comparison.old).await.map_err(in_other_cluster)?,
        issuers_of(comparison.new).await?,
    );
    let ids = |issuers: &[(v1::SetIssuer, u64)]| issuers.iter().map(|(issuer, _)| issuer.id.clone()).collect();
    let removed_there = revoked(comparison.old, ids(&issuers)).await?;
    let removed_here = revoked(comparison.new, ids(&originals)).await?.unwrap_or_default();
    let may_change = comparison.new.operators().await?.identity_signatures <= 1;
    let names = originals.iter().chain(&issuers).map(|(issuer, _)| issuer.name.clone());
    let is_settled = |name: &str| {
        issuers.iter().any(|(issuer, _)| issuer.name == name)
            || comparison.accepted.contains(&format!("issuers/{name}"))
    };
    comparison
        .last_import
        .missing_issuers()
        .retain(|name| !is_settled(name));
    report_unbound_names(&names.collect(), comparison).await?;
    issuers.retain(|(issuer, _)| {
        let is_removed = removed_there.as_ref().map(|ids| ids.contains(&issuer.id));
        originals.iter().any(|(original, _)| original.id == issuer.id)
            || stays(issuer, is_removed, may_change, comparison)
    });

    for (issuer, _) in &issuers {
        if originals.iter().all(|(original, _)| original.name != issuer.name) {
            note_unseen_counterpart(issuer, comparison).await?;
            report_removed_counterpart(issuer, comparison);
        }
    }

    let mut to_write = Vec::new();
    for (original, original_revision) in originals {
        let name = format!("issuers/{}", original.name);
        if issuers.iter().all(|(issuer, _)| issuer.id != original.id) {
            comparison.last_import.note_missing(&subject(&original));
            let is_name_free =
                !removed_here.contains(&original.id) && issuers.iter().all(|(issuer, _)| issuer.name != original.name);
            comparison
                .last_import
                .missing_issuers()
                .extend(is_name_free.then(|| original.name.clone()));
        }
        let previous = match issuers.iter().find(|(issuer, _)| issuer.name == original.name) {
            None if removed_here.contains(&original.id) => {
                comparison.differences.note(format!(
                    "{name} is skipped because it was removed in this cluster; if it is wanted, add it here"
                ));
                None
            }
            None if was_namesake_removed(&name, comparison).await => {
                comparison.differences.conflict(format!(
                    "{name} is skipped, because this cluster may have removed an issuer of that name; if it is \
                     wanted, add --accept {name}"
                ));
                None
            }
            None if comparison.may_add && issuers.iter().any(|(issuer, _)| issuer.url == original.url) => {
                comparison.differences.conflict(format!(
                    "{name} is skipped, because this cluster has its URL under another name; remove one of the two issuers"
                ));
                None
            }
            None => comparison.may_add(&name, &subject(&original)).then_some(0),
            Some((issuer, revision)) if issuer.id == original.id => should_follow(
                (issuer, *revision),
                (&original, original_revision),
                may_change,
                comparison,
            )
            .then_some(*revision),
            // The old policies would give access to the jobs of another identity provider.
            Some((issuer, _)) if issuer.url != original.url && comparison.may_add => {
                comparison.differences.permission_conflict(format!(
                    "both clusters have an issuer {}, with different URLs; remove this one's, or merge the policies \
                     yourself and use --secrets-only",
                    original.name
                ));
                None
            }
            Some(_) if comparison.may_add && may_name_jobs(comparison.old).await? => {
                comparison.differences.permission_conflict(format!("the jobs of this cluster's own {name} have other ids than those that the policies name: symbolon issuer remove {}", original.name));
                None
            }
            Some((issuer, _)) => {
                compare_counterpart(issuer, (&original, original_revision), comparison);
                None
            }
        };
        if let Some(previous) = previous {
            comparison
                .last_import
                .plan(&subject(&original), &original.encode_to_vec());
            comparison
                .last_import
                .plan_revision(&subject(&original), original_revision);
            // If this import does not finish, its write counts as a grant that somebody may take back.
            comparison.last_import.note_own_revision(&subject(&original), previous);
            to_write.push(v1::SetIssuer { previous, ..original });
        }
    }
    Ok(to_write)
}

/// Keeps permits for the jobs of a removed issuer out of this cluster, where any provider could take its name.
async fn report_unbound_names(existing: &BTreeSet<String>, comparison: &mut Comparison<'_>) -> Result<(), Error> {
    if !comparison.may_add {
        return Ok(());
    }
    let settled = &names_in_permits(comparison.new).await? - &*comparison.last_import.missing_issuers();
    let added = &names_in_permits(comparison.old).await? - &settled;
    for name in added.difference(existing).map(|name| format!("issuers/{name}")) {
        if !comparison.accepted.contains(&name) && comparison.last_import.issuer_removal_count(&name) == 0 {
            comparison.differences.permission_conflict(format!(
                "the other cluster has permits for the jobs of {name}, but no such issuer. Any provider that is added here under \
                 that name would get them; remove them there, or add --accept {name}"
            ));
        }
    }
    Ok(())
}

/// Returns the issuers whose jobs a cluster's permits name, as in `Group::"ci:sub=deploy"`.
async fn names_in_permits(client: &Client) -> Result<BTreeSet<String>, Error> {
    let files = client.policies().await?.sources;
    Ok(files
        .iter()
        .flat_map(|file| permits_in(&file.text))
        .flat_map(|permit| issuers_in(&permit))
        .collect())
}

/// Returns the issuers whose claims a permit tests, through a group or through `context.platform`.
fn issuers_in(permit: &str) -> Vec<String> {
    let issuer_of = |text: &str| {
        let (name, claim) = text.split('"').next()?.split_once(':')?;
        (claim.contains('=') && !claim.starts_with(['/', ':'])).then(|| name.to_owned())
    };
    match permit.contains("context.platform") || permit.contains(r#"context["platform"]"#) {
        true => permit.split('"').skip(1).filter_map(issuer_of).collect(),
        false => permit.split("Group::\"").skip(1).filter_map(issuer_of).collect(),
    }
}

/// Handles an issuer that each cluster has added itself. The other one may have replaced a leaked key since.
fn compare_counterpart(
    issuer: &v1::SetIssuer,
    (original, revision): (&v1::SetIssuer, u64),
    comparison: &mut Comparison<'_>,
) {
    let (name, last_import) = (format!("issuers/{}", issuer.name), &mut comparison.last_import);
    let has_changed = match last_import.source_revision(&subject(original)) {
        Some(recorded) => revision != recorded,
        None => {
            last_import.exists && revision != 1
                || last_import.has_had_counterpart(&subject(issuer))
                || issuer.keys.iter().any(|key| !original.keys.contains(key))
        }
    };
    let is_same = *issuer
        == v1::SetIssuer {
            id: issuer.id.clone(),
            ..original.clone()
        };
    if is_same || comparison.accepted.contains(&name) {
        last_import.accept(&subject(issuer));
    }
    last_import.note_counterpart(subject(issuer));
    if has_changed && !is_same && !comparison.accepted.contains(&name) || last_import.may_be_lost(&subject(issuer)) {
        return comparison.differences.permission_conflict(format!(
            "both clusters have added {name}, and this one may lack a change of it; make it the same, or add --accept {name}"
        ));
    }
    last_import.note_revision(&subject(original), revision);
    comparison
        .differences
        .note(format!("{name} has this cluster's own settings, and keeps them"));
}

/// Notes that the other cluster has added and removed an issuer with the name of `issuer`, before any import saw it.
async fn note_unseen_counterpart(issuer: &v1::SetIssuer, comparison: &mut Comparison<'_>) -> Result<(), Error> {
    let (name, last_import) = (format!("issuers/{}", issuer.name), &mut comparison.last_import);
    let removals = format!("removals/{}", subject(issuer));
    let seen_index = last_import.source_revision(&removals);
    let last_index = match recent_changes::read(comparison.old, "removeIssuer", last_import.agreed_ms(&removals)).await
    {
        Some(changes) => {
            last_import.note_own_revision(&removals, 0);
            changes
                .iter()
                .rfind(|logged| logged.change.subject == name)
                .map(|logged| logged.change.log_index)
        }
        // The permits for its jobs outlast it.
        None => {
            let files = comparison.old.policies().await?.sources;
            files
                .iter()
                .any(|file| file.text.contains(&format!("\"{}:", issuer.name)))
                .then_some(0)
        }
    };
    if let Some(index) = last_index.filter(|_| last_index > seen_index) {
        last_import.note_revision(&removals, index);
        last_import.note_counterpart(subject(issuer));
    }
    Ok(())
}

/// Handles an issuer whose name the other cluster lacks. If both had added it, their ids differ.
fn report_removed_counterpart(issuer: &v1::SetIssuer, comparison: &mut Comparison<'_>) {
    let name = format!("issuers/{}", issuer.name);
    if comparison.accepted.contains(&name) {
        comparison.last_import.accept(&subject(issuer));
    } else if comparison.last_import.has_had_counterpart(&subject(issuer)) {
        comparison.differences.permission_conflict(format!(
            "both clusters had {name}, and the other one has removed it; do that here too, or add --accept {name}"
        ));
    }
}

/// Returns whether an operator may have added and removed an issuer of this name here. It had another id then.
async fn was_namesake_removed(name: &str, comparison: &Comparison<'_>) -> bool {
    if !comparison.may_add
        || comparison.accepted.iter().any(|accepted| accepted == name)
        || !(comparison.last_import.exists || comparison.last_import.is_first_move_back)
    {
        return false;
    }
    recent_changes::read(comparison.new, "removeIssuer", 0)
        .await
        .is_none_or(|removals| {
            removals.iter().filter(|removal| removal.change.subject == name).count()
                > comparison.last_import.issuer_removal_count(name)
        })
}

/// Returns whether a cluster's policies have an id that belongs to no agent, and so may be a job's.
async fn may_name_jobs(client: &Client) -> Result<bool, Error> {
    let ids = ids_in_policies(client).await?;
    let removed = revoked(client, ids.iter().cloned().collect())
        .await?
        .unwrap_or_default();
    let principals = client.principals().await?.principals;
    Ok(ids
        .difference(&removed)
        .any(|id| principals.iter().all(|principal| principal.id != *id)))
}

/// Handles an issuer that the other cluster does not list. Returns whether it stays.
fn stays(
    issuer: &v1::SetIssuer,
    is_removed_there: Option<bool>,
    may_change: bool,
    comparison: &mut Comparison<'_>,
) -> bool {
    let name = format!("issuers/{}", issuer.name);
    let may_be_removed =
        !comparison.last_import.has_any(&subject(issuer)) && comparison.may_have_lost_removal(&name, &subject(issuer));
    let differences = &mut comparison.differences;
    if is_removed_there == Some(true) {
        comparison.last_import.note_issuer_removal(subject(issuer), &name);
    }
    match is_removed_there {
        Some(true) if !may_change => differences.permission_conflict(format!(
            "{name} was removed in the other cluster: symbolon issuer remove {} --save FILE",
            issuer.name
        )),
        Some(true) => {
            let payload = Payload::RemoveIssuer(v1::RemoveIssuer { id: issuer.id.clone() });
            differences
                .revocations
                .push(Revocation::command(&name, "remove", payload));
        }
        _ if comparison.last_import.has_any(&subject(issuer)) => differences.permission_conflict(format!(
            "{name} was imported, and the other cluster no longer has it; if a restore has lost it, add it there again. Otherwise: symbolon issuer remove {}",
            issuer.name
        )),
        Some(false) if may_be_removed => differences.permission_conflict(format!(
            "{name} exists only in this cluster, and the other one may have lost its removal in a restore; remove the \
             issuer, or add --accept {name}"
        )),
        Some(false) => differences.note(format!("{name} was added in this cluster, and not imported")),
        None if comparison.accepted.contains(&name) => {}
        None => differences.permission_conflict(format!(
            "{name} exists only in this cluster, and the other one's build cannot tell whether it was removed there; \
             upgrade its nodes, remove the issuer if it was imported, or add --accept {name} each time"
        )),
    }
    is_removed_there != Some(true)
}

fn only_removes_keys(before: &v1::SetIssuer, after: &v1::SetIssuer) -> bool {
    let keys = before
        .keys
        .iter()
        .filter(|key| after.keys.contains(key))
        .cloned()
        .collect();
    *after == v1::SetIssuer { keys, ..before.clone() }
}

/// Returns whether `issuer` should get the settings of `original`, from which it was imported.
fn should_follow(
    (issuer, revision): (&v1::SetIssuer, u64),
    (original, original_revision): (&v1::SetIssuer, u64),
    may_change: bool,
    comparison: &mut Comparison<'_>,
) -> bool {
    let name = format!("issuers/{}", issuer.name);
    let (subject, last_import) = (subject(issuer), &mut comparison.last_import);
    let changed = last_import.compare(&subject, &issuer.encode_to_vec(), &original.encode_to_vec());
    let mut changed = last_import
        .allow_for_restore(&subject, changed)
        .refined_by(revision, original_revision);
    // Both clusters may have made the same change, and only one has taken it back.
    let has_changed_twice = |recorded: Option<u64>, revision| recorded.is_some_and(|recorded| revision >= recorded + 2);
    if changed == Changed::Here && has_changed_twice(last_import.source_revision(&subject), original_revision)
        || changed == Changed::There
            && has_changed_twice(last_import.own_revision(&subject), revision)
            && !only_removes_keys(issuer, original)
    {
        changed = Changed::Both;
    } else if matches!(changed, Changed::Nowhere | Changed::Here) {
        last_import.note_revision(&subject, original_revision);
    }
    match changed {
        Changed::Nowhere => last_import.note_own_revision(&subject, revision),
        Changed::There if !may_change => comparison.differences.permission_conflict(format!(
            "the other cluster has changed {name}, and an import has only one signature; repeat that: symbolon issuer add"
        )),
        Changed::There => {
            // The jobs of an issuer keep their permissions if only its keys change, and the old keys may have leaked.
            let with_new_keys = v1::SetIssuer {
                keys: original.keys.clone(),
                ..issuer.clone()
            };
            let may_replace_keys = issuer.url == original.url && !comparison.may_have_lost_rekeys;
            if with_new_keys == *original && may_replace_keys || comparison.may_grant(&format!("the change of {name}"))
            {
                // Only the keys are written if grants have to wait.
                if with_new_keys != *issuer {
                    comparison
                        .last_import
                        .plan_part(&subject, &with_new_keys.encode_to_vec());
                }
                return true;
            }
            comparison.differences.note(format!(
                "if the change of {name} takes access away, make it here yourself now"
            ));
            if with_new_keys != *issuer && may_replace_keys {
                comparison.last_import.note_own_revision(&subject, revision);
                comparison.last_import.plan(&subject, &with_new_keys.encode_to_vec());
                let payload = Payload::SetIssuer(v1::SetIssuer {
                    previous: revision,
                    ..with_new_keys
                });
                comparison
                    .differences
                    .revocations
                    .push(Revocation::command(&name, "replace its keys", payload));
            }
        }
        Changed::Here => comparison
            .differences
            .note(format!("{name} has this cluster's own settings, and keeps them")),
        _ => comparison.differences.permission_conflict(format!(
            "{name} differs, and {}; {}",
            changed.describe_conflict(), changed.describe_remedy("issuer add")
        )),
    }
    false
}
