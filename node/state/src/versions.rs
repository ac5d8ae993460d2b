//! Hides, shows and destroys versions.

use crate::access::Subject;
use crate::commands::{LogPosition, Refusal, Success};
use crate::keys;
use crate::machine::{Effect, Machine};
use crate::query;
use crate::records::{PendingDealing, VersionState};
use crate::sealing_sessions::settle_session;
use crate::secrets::{changed, check_tenant, permitted};
use crate::view::{Fault, Records, load, store};
use std::collections::BTreeMap;
use symbolon_policy::Action;
use symbolon_wire::change::ChangeKind;
use symbolon_wire::ids::SecretId;
use symbolon_wire::limits::DELETE_VERSIONS_MAX;
use symbolon_wire::path::Path;
use symbolon_wire::{Code, v1};

/// What can be done to existing versions.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum VersionChange {
    /// Hidden from readers.
    Delete,
    /// Shown again.
    Undelete,
    /// Gone for good.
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

    /// The state of a version afterwards; `None` if nothing changes.
    fn of(self, state: &VersionState) -> Option<VersionState> {
        let (deleted, destroyed) = match self {
            Self::Delete => (true, state.destroyed),
            Self::Undelete => (false, state.destroyed),
            Self::Destroy => (true, true),
        };
        let changed = VersionState {
            deleted,
            destroyed,
            ..state.clone()
        };
        (changed != *state).then_some(changed)
    }
}

/// Hides, shows or destroys versions.
pub(crate) fn change(
    machine: &Machine,
    records: &mut dyn Records,
    place: LogPosition<'_>,
    author: &Subject,
    change: VersionChange,
    named: &v1::SecretVersions,
) -> Result<Result<Success, Refusal>, Fault> {
    let path = match Path::parse(&named.path) {
        Ok(path) => path,
        Err(error) => return Ok(Err(Refusal::new(Code::BadPath, error.to_string()))),
    };
    if let Err(refusal) = check_tenant(author, &named.tenant) {
        return Ok(Err(refusal));
    }
    if named.versions.len() > DELETE_VERSIONS_MAX {
        return Ok(Err(Refusal::new(
            Code::TooLarge,
            format!("at most {DELETE_VERSIONS_MAX} versions at once"),
        )));
    }
    if let Err(refusal) = permitted(machine, place, author, change.action(), &path, None) {
        return Ok(Err(refusal));
    }
    let not_found = || Refusal::new(Code::NotFound, format!("{path} has no such version"));
    let Some((id, mut secret)) = query::secret_at(records, author.tenant, &path)? else {
        return Ok(Err(not_found()));
    };
    if named.secret != id.bytes().as_slice() || named.latest != secret.latest {
        let what = format!(
            "{path} is at version {}; this {} knows {}",
            secret.latest,
            change.action().name(),
            named.latest
        );
        return Ok(Err(Refusal::new(Code::Conflict, what)));
    }
    let all = named.versions.is_empty();
    let numbers: Vec<u64> = if all {
        (secret.oldest..=secret.latest).collect()
    } else {
        named.versions.clone()
    };
    let mut after = BTreeMap::new();
    for number in numbers {
        let Some(state) = load::<VersionState>(records, &keys::version_state(id, number))? else {
            return Ok(Err(not_found()));
        };
        if change == VersionChange::Undelete && state.destroyed {
            if all {
                continue;
            }
            let what = format!("version {number} of {path} was destroyed and cannot be shown again");
            return Ok(Err(Refusal::new(Code::NotFound, what)));
        }
        if let Some(changed) = change.of(&state) {
            after.insert(number, (state, changed));
        }
    }
    let mut effects = vec![Effect::Deleted { secret: id }];
    if !after.is_empty() {
        let versions = after.keys().copied().collect();
        effects.push(changed(place, &path, change.kind(), versions, &[]));
    }
    for (number, (before, after)) in after {
        store(records, keys::version_state(id, number), &after);
        match (before.deleted, after.deleted) {
            (false, true) => secret.visible = secret.visible.saturating_sub(1),
            (true, false) => secret.visible += 1,
            _ => {}
        }
        if change == VersionChange::Destroy {
            effects.extend(drop_dealing(records, place.now_ms, id, number, &before)?);
        }
    }
    let version = secret.latest;
    store(records, keys::secret(author.tenant, id), &secret);
    Ok(Ok(Success {
        version,
        effects,
        ..Success::default()
    }))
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
    if let Some(waiting) = load::<PendingDealing>(records, &pending)? {
        records.delete(pending);
        settle_session(records, now_ms, &waiting.session)?;
    }
    Ok(Some(Effect::Destroyed {
        secret: id,
        version: number,
    }))
}
