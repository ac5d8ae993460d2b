//! Decides which versions of a secret are deleted or destroyed again. A restored cluster reuses version numbers, so only
//! versions that existed before a lost change are touched.

use symbolon_audit::changes::{Change, Effect};
use symbolon_wire::limits::VERSIONS_MAX;
use symbolon_wire::v1;

use crate::plan::Plan;
use crate::revocation::{Revocation, describe_versions};
use crate::secrets::{is_rotation_record, newest_write, written_versions};

/// What the lost changes have done to one version, from the mildest to the most final.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Fate {
    /// It was written or undeleted since the loss.
    Wanted,
    Kept,
    /// Newer versions have exceeded the number that the secret keeps, if that number was the same as now.
    Displaced,
    /// The version lies between others that one command has deleted, and the entry does not say more.
    PossiblyDeleted,
    Deleted,
    /// The version lies between others that one command has destroyed, and the entry does not say more.
    PossiblyDestroyed,
    Destroyed,
}

/// `limit` is the number of versions that the secret keeps, or 0.
fn fate_of(version: &v1::VersionInfo, limit: u64, lost: &[&Change], later: &[&Change]) -> Fate {
    let number = version.version;
    // A false leader can apply the same request in both histories, at any index and time.
    let is_new = |change: &&&Change| !lost.iter().any(|lost| lost.is_same_request(change));
    let write = later.iter().find(|change| change.effect() == Effect::Written(number));
    if write.as_ref().is_some_and(is_new) {
        return Fate::Wanted;
    }
    let lost_write = write.and_then(|write| lost.iter().find(|lost| lost.is_same_request(write)));
    let (index, time_ms) = lost_write.map_or((version.log_index, version.created_ms), |write| {
        (write.log_index, write.log_time_ms)
    });
    let existed_then = |change: &&&Change| index < change.log_index && time_ms <= change.log_time_ms;
    let effects = lost.iter().filter(existed_then).map(|change| change.effect());
    let fate = effects.fold(Fate::Kept, |fate, effect| match effect {
        _ if fate == Fate::Destroyed => fate,
        Effect::Destroyed(versions) if versions.includes(number) => Fate::Destroyed,
        Effect::Destroyed(versions) if versions.may_include(number) => Fate::PossiblyDestroyed,
        Effect::Written(written) if limit != 0 && number + limit <= written => fate.max(Fate::Displaced),
        Effect::Written(written) if number + VERSIONS_MAX <= written => fate.max(Fate::Displaced),
        Effect::Deleted(versions) if versions.includes(number) => fate.max(Fate::Deleted),
        Effect::Deleted(versions) if versions.may_include(number) => fate.max(Fate::PossiblyDeleted),
        Effect::Undeleted(versions) if versions.includes(number) => Fate::Kept,
        Effect::Undeleted(versions) if versions.may_include(number) && fate == Fate::Deleted => Fate::PossiblyDeleted,
        _ => fate,
    });
    // After a restore from older backups, another value may have had this number.
    let is_other_write = |change: &&Change| change.effect() == Effect::Written(number) && change.log_index != index;
    let fate = match lost.iter().any(is_other_write) {
        true => fate.min(Fate::PossiblyDestroyed),
        false => fate,
    };
    let undeletes =
        |change: &&Change| matches!(change.effect(), Effect::Undeleted(versions) if versions.includes(number));
    match fate != Fate::Destroyed && later.iter().filter(is_new).any(undeletes) {
        true => Fate::Wanted,
        false => fate,
    }
}

/// How much is known about the lost changes of one secret.
#[derive(Clone, Copy)]
pub(crate) struct Certainty {
    /// Whether t logs have them, and no repair can need what they have destroyed.
    pub(crate) of_changes: bool,
    /// Whether the number of versions that the secret keeps has stayed the same.
    pub(crate) of_limit: bool,
    /// Whether a change of metadata is lost, which may have set that number.
    pub(crate) has_lost_metadata: bool,
    /// Whether a rotation has written the lost value. The next one needs the latest version.
    pub(crate) is_rotated: bool,
}

pub(crate) fn plan_versions(
    path: &str,
    (lost, later): (&[&Change], &[&Change]),
    stored: Option<v1::MetadataReply>,
    certainty: Certainty,
    plan: &mut Plan,
) {
    let (mut to_destroy, mut to_delete, mut to_check, mut perhaps_kept) =
        (Vec::new(), Vec::new(), Vec::new(), Vec::new());
    let stored = stored.unwrap_or_default();
    let limit = stored.settings.unwrap_or_default().max_versions;
    // If the newest value was revoked, the secret served none, so the value that it had replaced must not return.
    let is_replaced_by_revoked = newest_write(later).is_none()
        && newest_write(lost).is_some_and(|(written, is_readable)| !is_readable && stored.latest < written);
    let was_undeleted = |number| {
        lost.iter()
            .any(|change| matches!(change.effect(), Effect::Undeleted(versions) if versions.includes(number)))
    };
    let new_versions = written_versions(later);
    let restored_versions = stored
        .versions
        .iter()
        .filter(|version| !new_versions.contains(&version.version));
    let was_removed = match (
        newest_write(lost),
        restored_versions.max_by_key(|version| version.version),
    ) {
        (Some((_, is_readable)), _) => !is_readable,
        (None, latest) => latest.is_some_and(|version| fate_of(version, limit, lost, &[]) >= Fate::Deleted),
    };
    if was_removed && !is_rotation_record(path) && newest_write(later).is_some_and(|(_, is_readable)| is_readable) {
        let advice = "it had been removed, but was written again here, perhaps by a gateway; unless that was meant, remove it again";
        plan.advise(path, advice);
    }
    let removes = |change: &&Change| matches!(change.effect(), Effect::Deleted(_) | Effect::Destroyed(_));
    if let Some((latest, removal)) = stored.versions.last().zip(lost.iter().copied().rfind(removes))
        && !latest.deleted
        && newest_write(lost).is_none()
        && (latest.log_index >= removal.log_index || !certainty.of_changes)
        && fate_of(latest, limit, lost, later) == Fate::Kept
    {
        plan.reminders.push(format!(
            "{path} still serves version {}, which the lost history may not have had; if all versions were to go, remove it again",
            latest.version
        ));
    }
    let is_restored = |version: &&v1::VersionInfo| !version.destroyed && !new_versions.contains(&version.version);
    let restored: Vec<u64> = stored
        .versions
        .iter()
        .filter(is_restored)
        .map(|version| version.version)
        .collect();
    if certainty.has_lost_metadata
        && let Some(((newest, _), versions)) = newest_write(lost).zip(describe_versions(&restored))
    {
        let advice = format!(
            "it had reached version {newest}. If its lost metadata had set --max-versions, that may have destroyed {versions}; \
             repeat that once it has its newest value again"
        );
        plan.advise(path, advice);
    }
    for version in stored.versions.iter().filter(|version| !version.destroyed) {
        let number = version.version;
        let is_needed_by_rotation = certainty.is_rotated && number == stored.latest;
        match fate_of(version, limit, lost, later) {
            Fate::Kept
                if number == stored.latest
                    && is_replaced_by_revoked
                    && (!version.deleted || later.iter().any(removes)) =>
            {
                let advice = format!(
                    "its newest value was deleted or destroyed, so version {number} is deleted too; if that one is still \
                     good: symbolon undelete {path} --versions {number}"
                );
                plan.advise(path, advice);
            }
            // An earlier run, with an earlier export, may have advised the undeletion.
            Fate::Wanted
                if !version.deleted
                    && was_undeleted(number)
                    && fate_of(version, limit, lost, &[]) > Fate::Displaced =>
            {
                let advice = format!(
                    "version {number} had been deleted again, or destroyed, after its undeletion; unless you want it back: symbolon delete \
                     {path} --versions {number}"
                );
                plan.advise(path, advice);
                continue;
            }
            Fate::Wanted
                if certainty.is_rotated
                    && !version.deleted
                    && number < stored.latest
                    && !new_versions.contains(&number)
                    && fate_of(version, limit, lost, &[]) >= Fate::Displaced =>
            {
                let advice = format!(
                    "version {number} was undeleted, and its rotation no longer needs it: symbolon delete {path} --versions {number}"
                );
                plan.advise(path, advice);
                continue;
            }
            Fate::Wanted
                if !new_versions.contains(&number) && fate_of(version, limit, lost, &[]) == Fate::PossiblyDestroyed =>
            {
                plan.reminders.push(format!(
                    "version {number} of {path} may have been destroyed, and stays because it was undeleted here"
                ));
                continue;
            }
            Fate::Wanted
                if !certainty.of_changes
                    && !version.deleted
                    && !new_versions.contains(&number)
                    && fate_of(version, limit, lost, &[]) >= Fate::Deleted =>
            {
                plan.reminders.push(format!(
                    "version {number} of {path} had been deleted, and stays readable because it was undeleted here"
                ));
                continue;
            }
            Fate::Wanted | Fate::Kept => continue,
            Fate::Displaced if is_needed_by_rotation && !certainty.of_limit => {
                plan.advise(
                    path,
                    format!("version {number} may have been destroyed; run this again after its rotation"),
                );
                continue;
            }
            Fate::Destroyed | Fate::PossiblyDestroyed | Fate::Displaced | Fate::Deleted if is_needed_by_rotation => {
                let advice = format!(
                    "version {number} is deleted, but its rotation needs it once more, if programs get it from this cluster. \
                     After symbolon recover --done, once they can reach it: \
                     symbolon undelete {path} --versions {number}; symbolon rotation run {path} --leaked; and then run this again"
                );
                plan.advise(path, advice);
            }
            Fate::Destroyed if certainty.of_changes => {
                if number == stored.latest && newest_write(lost).is_some_and(|(_, is_readable)| is_readable) {
                    let advice = format!(
                        "this destroys its last value; if the lost version only repeated it, first store version {number} again"
                    );
                    plan.advise(path, advice);
                }
                to_destroy.push(number);
                continue;
            }
            // Nothing is destroyed on a guess, or on the word of one node.
            Fate::Destroyed | Fate::PossiblyDestroyed | Fate::Displaced => to_check.push(number),
            Fate::PossiblyDeleted => perhaps_kept.extend((!version.deleted).then_some(number)),
            Fate::Deleted => {}
        }
        to_delete.extend((!version.deleted).then_some(number));
    }
    plan.revocations.extend(Revocation::destroy(path, to_destroy));
    plan.revocations.extend(Revocation::delete(path, to_delete));
    if let Some(versions) = describe_versions(&perhaps_kept) {
        let advice = format!(
            "the logs name only the first and the last version of a change, so {versions} may have been \
             readable: symbolon undelete {path} --versions N"
        );
        plan.advise(path, advice);
    }
    for number in to_check.extract_if(.., |number| written_versions(lost).contains(number)) {
        let advice = format!(
            "each history has written a version {number}, and the lost one may have been destroyed. Destroy this one only if \
             it has that value; otherwise: symbolon undelete {path} --versions {number}"
        );
        plan.advise(path, advice);
    }
    if let Some(versions) = describe_versions(&to_check) {
        let advice = format!(
            "{versions} may have been destroyed. If not, undelete what this command has deleted, but only after its last \
             run, which would delete it again; if so: symbolon destroy {path} --versions N"
        );
        plan.advise(path, advice);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::secrets::tests::change;

    #[test]
    fn a_write_that_both_histories_have_hides_no_lost_destruction() {
        let version = v1::VersionInfo {
            version: 2,
            log_index: 7,
            ..v1::VersionInfo::default()
        };
        let lost = [&change("write", 5, 1), &change("destroy", 6, 2)];
        let fate = |request| fate_of(&version, 0, &lost, &[&change("write", 7, request)]);
        assert!(fate(1) == Fate::Destroyed && fate(3) == Fate::Wanted);
    }
}
