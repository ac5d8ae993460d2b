//! Version retention: how many versions a secret keeps, and the removal of older ones.

use crate::keys;
#[cfg(feature = "sabotage")]
use crate::levels;
use crate::machine::Effect;
use crate::records::{SecretRecord, VersionState};
use crate::versions::drop_dealing;
use crate::view::{Fault, Records, load, store};
use std::ops::RangeInclusive;
use symbolon_wire::ids::SecretId;

/// Returns how many versions a secret keeps at this feature level if its settings set no limit. 0 means that only the
/// global maximum applies.
#[cfg_attr(
    not(feature = "sabotage"),
    expect(unused_variables, reason = "alike at all levels that ship")
)]
fn default_versions_to_keep(level: u32) -> u64 {
    #[cfg(feature = "sabotage")]
    if symbolon_sabotage::next_build() && (level >= levels::NEXT || symbolon_sabotage::Bug::NextAtOnce.on()) {
        return levels::NEXT_VERSIONS_KEPT;
    }
    0
}

/// Returns how many versions a secret keeps: its setting `max_versions`, or the default of feature level `level` if
/// that setting is 0. A result of 0 means that only the global maximum applies.
pub(crate) fn versions_to_keep(max_versions: u64, level: u32) -> u64 {
    match max_versions {
        0 => default_versions_to_keep(level),
        limit => limit,
    }
}

/// Returns the number of the newest version of `secret` that is too old to be kept, or 0 if there is none. `level` is
/// the cluster's feature level.
pub(crate) fn newest_excess_version(secret: &SecretRecord, level: u32) -> u64 {
    match versions_to_keep(secret.max_versions, level) {
        0 => 0,
        limit => secret.latest.saturating_sub(limit),
    }
}

/// Destroys the old versions of a secret that exceed its retention limit, as the `destroy` command would. `excess` is
/// the range of their version numbers.
pub(crate) fn destroy_excess(
    records: &mut dyn Records,
    now_ms: u64,
    secret: &mut SecretRecord,
    id: SecretId,
    excess: RangeInclusive<u64>,
) -> Result<Vec<Effect>, Fault> {
    let mut effects = Vec::new();
    let (from, to) = excess.into_inner();
    for number in from.max(secret.oldest)..=to {
        let state: Option<VersionState> = load(records, &keys::version_state(id, number))?;
        let Some(state) = state.filter(|state| number > 0 && !state.destroyed) else {
            continue;
        };
        if !state.deleted {
            secret.visible = secret.visible.saturating_sub(1);
        }
        effects.extend(drop_dealing(records, now_ms, id, number, &state)?);
        let destroyed_state = VersionState {
            deleted: true,
            destroyed: true,
            ..state
        };
        store(records, keys::version_state(id, number), &destroyed_state);
    }
    Ok(effects)
}

/// Removes the oldest version of a secret that has reached its maximum number of versions.
pub(crate) fn drop_oldest(
    records: &mut dyn Records,
    now_ms: u64,
    secret: &mut SecretRecord,
    id: SecretId,
) -> Result<Vec<Effect>, Fault> {
    let number = secret.oldest;
    let state: Option<VersionState> = load(records, &keys::version_state(id, number))?;
    let mut effects = Vec::new();
    if let Some(state) = state {
        if !state.deleted {
            secret.visible = secret.visible.saturating_sub(1);
        }
        effects.extend(drop_dealing(records, now_ms, id, number, &state)?);
    }
    records.delete(keys::version_state(id, number));
    secret.oldest = number + 1;
    Ok(effects)
}
