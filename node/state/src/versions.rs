//! Deletes, undeletes and destroys versions of secrets.

use crate::access::Subject;
use crate::commands::{ApplyError, LogPosition, Refusal, Success};
use crate::keys;
use crate::machine::{Effect, Machine};
use crate::query;
use crate::records::{PendingDealing, VersionState};
use crate::sealing_sessions::settle_session;
use crate::secrets::{change_effect, check_permission, check_tenant};
use crate::view::{Fault, Records, load, store};
use std::collections::BTreeMap;
use symbolon_policy::Action;
use symbolon_wire::change::ChangeKind;
use symbolon_wire::ids::SecretId;
use symbolon_wire::limits::DELETE_VERSIONS_MAX;
use symbolon_wire::path::Path;
use symbolon_wire::{Code, v1};

/// An operation on existing versions of a secret.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum VersionChange {
    /// Hides the versions from readers.
    Delete,
    /// Makes deleted versions visible again.
    Undelete,
    /// Removes the versions permanently.
    Destroy,
}

impl VersionChange {
    fn action(self) -> Action {
        match self {
            Self::Delete => Action::Delete,
            Self::Undelete => Action::Undelete,
            Self::Destroy => Action::Destroy,
        }
    }

    fn kind(self) -> ChangeKind {
        match self {
            Self::Delete => ChangeKind::Delete,
            Self::Undelete => ChangeKind::Undelete,
            Self::Destroy => ChangeKind::Destroy,
        }
    }

    /// Returns the state of a version after this operation, or `None` if nothing changes.
    fn apply_to(self, state: &VersionState) -> Option<VersionState> {
        let (deleted, destroyed) = match self {
            Self::Delete => (true, state.destroyed),
            Self::Undelete => (false, state.destroyed),
            Self::Destroy => (true, true),
        };
        let new_state = VersionState {
            deleted,
            destroyed,
            ..state.clone()
        };
        (new_state != *state).then_some(new_state)
    }
}

/// Deletes, undeletes or destroys versions.
pub(crate) fn change(
    machine: &Machine,
    records: &mut dyn Records,
    position: LogPosition<'_>,
    author: &Subject,
    change: VersionChange,
    selection: &v1::SecretVersions,
) -> Result<Success, ApplyError> {
    let path = Path::parse(&selection.path).map_err(|error| Refusal::new(Code::BadPath, error.to_string()))?;
    check_tenant(author, &selection.tenant)?;
    if selection.versions.len() > DELETE_VERSIONS_MAX {
        return Err(Refusal::new(
            Code::TooLarge,
            format!("at most {DELETE_VERSIONS_MAX} versions at once"),
        )
        .into());
    }
    check_permission(machine, position, author, change.action(), &path, None)?;
    let not_found = || Refusal::new(Code::NotFound, format!("{path} has no such version"));
    let Some((id, mut secret)) = query::secret_at(records, author.tenant, &path)? else {
        return Err(not_found().into());
    };
    if selection.secret != id.bytes().as_slice() || selection.latest != secret.latest {
        let message = format!(
            "{path} is at version {}; this {} knows {}",
            secret.latest,
            change.action().name(),
            selection.latest
        );
        return Err(Refusal::new(Code::Conflict, message).into());
    }

    let all_versions = selection.versions.is_empty();
    let numbers: Vec<u64> = if all_versions {
        (secret.oldest..=secret.latest).collect()
    } else {
        selection.versions.clone()
    };
    let mut updates = BTreeMap::new();
    for number in numbers {
        let Some(state) = load::<VersionState>(records, &keys::version_state(id, number))? else {
            return Err(not_found().into());
        };
        if change == VersionChange::Undelete && state.destroyed {
            if all_versions {
                continue;
            }
            let message = format!("version {number} of {path} was destroyed and cannot be shown again");
            return Err(Refusal::new(Code::NotFound, message).into());
        }
        if let Some(new_state) = change.apply_to(&state) {
            updates.insert(number, (state, new_state));
        }
    }

    let mut effects = vec![Effect::Deleted { secret: id }];
    if !updates.is_empty() {
        let versions = updates.keys().copied().collect();
        effects.push(change_effect(position, &path, change.kind(), versions, &[]));
    }
    for (number, (before, after)) in updates {
        store(records, keys::version_state(id, number), &after);
        match (before.deleted, after.deleted) {
            (false, true) => secret.visible = secret.visible.saturating_sub(1),
            (true, false) => secret.visible += 1,
            _ => {}
        }
        if change == VersionChange::Destroy {
            effects.extend(drop_dealing(records, position.now_ms, id, number, &before)?);
        }
    }
    let version = secret.latest;
    store(records, keys::secret(author.tenant, id), &secret);
    Ok(Success {
        version,
        effects,
        ..Success::default()
    })
}

/// Removes the dealing of a version, so that no node keeps a fragment of it or waits for one.
pub(crate) fn drop_dealing(
    records: &mut dyn Records,
    now_ms: u64,
    id: SecretId,
    number: u64,
    state: &VersionState,
) -> Result<Option<Effect>, Fault> {
    if state.destroyed {
        return Ok(None);
    }
    #[cfg(feature = "sabotage")]
    if symbolon_sabotage::Bug::DestroyedStays.on() {
        return Ok(None);
    }
    records.delete(keys::version(id, number));
    let pending = keys::pending(state.log_index);
    if let Some(dealing) = load::<PendingDealing>(records, &pending)? {
        records.delete(pending);
        settle_session(records, now_ms, &dealing.session)?;
    }
    Ok(Some(Effect::Destroyed {
        secret: id,
        version: number,
    }))
}
