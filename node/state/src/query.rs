//! Lookups in the replicated state: pure functions over a view, shared by the state machine and the release of
//! fragments.

use crate::access::Subject;
use crate::dealings;
use crate::keys;
use crate::records::{
    AnchorRecord, Boot, Done, KeyOwner, Level, MetadataRecord, PendingDealing, PolicyRecord, PrincipalRecord,
    SecretRecord, VersionRecord, VersionState,
};
use crate::view::{Fault, View, decode, load};
use prost::Message;
use symbolon_crypto::Hash;
use symbolon_wire::command::CommandId;
use symbolon_wire::ids::{PrincipalId, PrincipalKind, SecretId, TenantId};
use symbolon_wire::path::Path;
use symbolon_wire::v1;

/// Returns the principal that `client_key` belongs to. Returns `None` if the key is unknown or retired, or if the
/// principal is removed, suspended, expired at log time `now_ms`, or only invited.
pub fn principal_by_key(view: &(impl View + ?Sized), client_key: &Hash, now_ms: u64) -> Result<Option<Subject>, Fault> {
    let Some(owner) = load::<KeyOwner>(view, &keys::registered_key(client_key))? else {
        return Ok(None);
    };
    let retired = owner.retired;
    #[cfg(feature = "sabotage")]
    let retired = retired && !symbolon_sabotage::Bug::RemovedStaysLive.on();
    if retired {
        return Ok(None);
    }
    let id = PrincipalId::parse(&owner.principal).map_err(|_| Fault::InvariantViolated {
        rule: "a key belongs to a principal",
    })?;
    principal(view, id, now_ms)
}

/// Returns the principal to which `client_key` was registered, even if that principal is now removed, suspended or
/// expired.
pub fn key_owner(view: &(impl View + ?Sized), client_key: &Hash) -> Result<Option<PrincipalRecord>, Fault> {
    let Some(owner) = load::<KeyOwner>(view, &keys::registered_key(client_key))? else {
        return Ok(None);
    };
    let id = PrincipalId::parse(&owner.principal).map_err(|_| Fault::InvariantViolated {
        rule: "a key belongs to a principal",
    })?;
    load(view, &keys::principal(id))
}

/// Returns the principal with this id, with its approvals. Returns `None` if it is unknown, removed, suspended, expired
/// at log time `now_ms`, or only invited.
pub fn principal(view: &(impl View + ?Sized), id: PrincipalId, now_ms: u64) -> Result<Option<Subject>, Fault> {
    let mut live_subject = live_principal(view, id, now_ms)?;
    if let Some(subject) = &mut live_subject {
        subject.approvals = crate::approvals::active_approvals(view, &subject.record, now_ms)?;
    }
    Ok(live_subject)
}

/// Returns the principal with this id, without loading its approvals. Returns `None` if it is unknown, removed,
/// suspended, expired at log time `now_ms`, or only invited.
pub(crate) fn live_principal(
    view: &(impl View + ?Sized),
    id: PrincipalId,
    now_ms: u64,
) -> Result<Option<Subject>, Fault> {
    let Some(record) = load::<PrincipalRecord>(view, &keys::principal(id))? else {
        return Ok(None);
    };
    let expired = record.expires_ms != 0 && record.expires_ms <= now_ms;
    let removed = record.removed;
    #[cfg(feature = "sabotage")]
    let removed = removed && !symbolon_sabotage::Bug::RemovedStaysLive.on();
    let invited = record.invited_until_ms != 0;
    #[cfg(feature = "sabotage")]
    let invited = invited && !symbolon_sabotage::Bug::InvitationLetsIn.on();
    if removed || expired || record.suspended || invited {
        return Ok(None);
    }
    Subject::from_record(record).map(Some)
}

/// Returns one page of the principals that were not removed, ordered by id and starting after the id `after`. The page
/// has fewer than `limit` entries only if there are no more.
pub fn principals(view: &(impl View + ?Sized), after: &[u8], limit: usize) -> Result<Vec<PrincipalRecord>, Fault> {
    let mut after = (!after.is_empty()).then(|| [&[keys::PRINCIPAL], after].concat());
    let mut live = Vec::new();
    loop {
        let rows = view.scan(&[keys::PRINCIPAL], after.as_deref(), limit - live.len())?;
        let Some((last, _)) = rows.last() else { return Ok(live) };
        after = Some(last.clone());
        for (key, value) in rows {
            let record: PrincipalRecord = decode(&key, value)?;
            if !record.removed {
                live.push(record);
            }
        }
        if live.len() >= limit {
            return Ok(live);
        }
    }
}

/// Returns the secret at `path`.
pub fn secret_at(
    view: &(impl View + ?Sized),
    tenant: TenantId,
    path: &Path,
) -> Result<Option<(SecretId, SecretRecord)>, Fault> {
    let (folder, name) = path.split();
    let parent = keys::folder(tenant, folder);
    let Some(id) = view.name_get(keys::NAME_SECRET, &parent, name.as_bytes())? else {
        return Ok(None);
    };
    let id = SecretId::parse(&id).map_err(|_| Fault::InvariantViolated {
        rule: "a path stands for a secret id",
    })?;
    let record = secret(view, tenant, id)?.ok_or(Fault::InvariantViolated {
        rule: "a named secret has a record",
    })?;
    Ok(Some((id, record)))
}

/// Returns the secret with this id.
pub fn secret(view: &(impl View + ?Sized), tenant: TenantId, id: SecretId) -> Result<Option<SecretRecord>, Fault> {
    load(view, &keys::secret(tenant, id))
}

/// Returns a secret's metadata, which has version 0 if none was ever set.
pub fn metadata(view: &(impl View + ?Sized), id: SecretId) -> Result<MetadataRecord, Fault> {
    Ok(load(view, &keys::metadata(id))?.unwrap_or_default())
}

/// Returns the name of a principal that is or was registered, or an empty string for an unknown id.
pub fn principal_name(view: &(impl View + ?Sized), id: &[u8]) -> Result<String, Fault> {
    let Ok(id) = PrincipalId::parse(id) else {
        return Ok(String::new());
    };
    Ok(load::<PrincipalRecord>(view, &keys::principal(id))?.map_or_else(String::new, |record| record.name))
}

/// Returns one version of a secret with its mutable state.
pub fn version(
    view: &(impl View + ?Sized),
    id: SecretId,
    number: u64,
) -> Result<Option<(VersionRecord, VersionState)>, Fault> {
    let Some(record) = load(view, &keys::version(id, number))? else {
        return Ok(None);
    };
    let state = version_state(view, id, number)?.ok_or(Fault::InvariantViolated {
        rule: "a version has its state",
    })?;
    Ok(Some((record, state)))
}

/// Returns the mutable state of a version.
pub fn version_state(view: &(impl View + ?Sized), id: SecretId, number: u64) -> Result<Option<VersionState>, Fault> {
    load(view, &keys::version_state(id, number))
}

/// Returns whether a version is visible at log time `now_ms`: neither deleted nor expired.
pub fn is_visible(state: &VersionState, now_ms: u64) -> bool {
    #[cfg(feature = "sabotage")]
    if symbolon_sabotage::Bug::TimeToLiveIgnored.on() {
        return !state.deleted;
    }
    !state.deleted && (state.expires_ms == 0 || state.expires_ms > now_ms)
}

/// Returns a bitmap of the nodes that have confirmed that their fragment of a secret version is valid. Bits are
/// numbered by position in the roster.
pub fn confirmed_holders(view: &(impl View + ?Sized), state: &VersionState, n: u16) -> Result<u64, Fault> {
    let all_confirmed = (1_u64 << n) - 1;
    Ok(load::<PendingDealing>(view, &keys::pending(state.log_index))?
        .map_or(all_confirmed, |pending| pending.confirmed))
}

/// Returns the recorded outcome of a command, with its log index. Returns `None` if there is none, or if a different
/// command used the same nonce.
pub fn outcome(view: &(impl View + ?Sized), command: &CommandId) -> Result<Option<v1::Outcome>, Fault> {
    let recorded = load::<Done>(view, &keys::command_outcome(command.principal, &command.nonce))?;
    let recorded = recorded.filter(|recorded| recorded.body_hash == command.body_hash.as_slice());
    let decoded = recorded.map(|recorded| {
        let outcome = v1::Outcome::decode(recorded.outcome).map_err(|_| Fault::Corrupt {
            kind: keys::COMMAND_OUTCOME,
        })?;
        Ok(v1::Outcome {
            index: recorded.index,
            ..outcome
        })
    });
    decoded.transpose()
}

/// Returns how many nodes have confirmed that their fragment of a secret version is valid, or `None` if the version was
/// destroyed or dropped.
pub fn confirmations(view: &(impl View + ?Sized), id: SecretId, number: u64, n: u16) -> Result<Option<usize>, Fault> {
    match version_state(view, id, number)? {
        Some(state) if !state.destroyed => Ok(Some(confirmed_holders(view, &state, n)?.count_ones() as usize)),
        _ => Ok(None),
    }
}

/// Returns the latest anchor of the audit log of `node`.
pub fn audit_anchor(view: &(impl View + ?Sized), node: u16) -> Result<Option<AnchorRecord>, Fault> {
    load(view, &keys::audit_anchor(node))
}

/// A dealing for which a node has not yet confirmed its fragment.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct UnconfirmedDealing {
    /// The dealing's log index.
    pub index: u64,
    /// The secret that was written.
    pub secret: SecretId,
    /// The number of the secret version that this dealing belongs to.
    pub version: u64,
}

/// Returns the value of the log's hash chain at a dealing's log index. Nodes sign it when they report their fragment as
/// valid or invalid. Returns `None` once all nodes have confirmed their fragments, or the secret version is destroyed.
pub fn pending_chain(view: &(impl View + ?Sized), index: u64) -> Result<Option<Hash>, Fault> {
    dealings::pending_chain(view, index)
}

/// Returns one page of the dealings after log index `after` whose fragments a node has not confirmed, and the cursor
/// for the next page. `position_in_epoch` returns that node's position among the nodes that hold an epoch's fragments.
pub fn unconfirmed(
    view: &(impl View + ?Sized),
    position_in_epoch: impl Fn(u64) -> Option<usize>,
    after: Option<u64>,
    limit: usize,
) -> Result<(Vec<UnconfirmedDealing>, Option<u64>), Fault> {
    let after = after.map(keys::pending);
    let mut unconfirmed_dealings = Vec::new();
    let page = view.scan(&keys::all_pending(), after.as_deref(), limit)?;
    let is_full_page = page.len() == limit;
    let mut last = None;
    for (key, value) in page {
        let pending: PendingDealing = decode(&key, value)?;
        let fault = Fault::InvariantViolated {
            rule: "a pending dealing has an index and a secret",
        };
        let (_, index) = key.split_last_chunk::<8>().ok_or(fault.clone())?;
        let index = u64::from_be_bytes(*index);
        last = Some(index);
        if position_in_epoch(pending.epoch).is_some_and(|position| pending.confirmed & (1 << position) == 0) {
            let secret = SecretId::parse(&pending.secret).map_err(|_| fault)?;
            unconfirmed_dealings.push(UnconfirmedDealing {
                index,
                secret,
                version: pending.version,
            });
        }
    }
    Ok((unconfirmed_dealings, last.filter(|_| is_full_page)))
}

/// One child of a folder.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct Child {
    /// The name of the secret or subfolder, without the path of its parent folder.
    pub name: String,
    /// Whether the child is a folder rather than a secret.
    pub folder: bool,
}

/// Children of a folder, and whether more follow.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Children {
    /// The secrets and subfolders on this page, sorted by name, with a secret before a folder of the same name. No
    /// child is skipped before the last name on the page.
    pub page: Vec<Child>,
    /// Whether the folder may have more entries after this page.
    pub more: bool,
}

/// Returns the children of a folder (`""` is the tenant's root) with names strictly after `after`: at most `limit`
/// secrets and `limit` folders.
pub fn children(
    view: &(impl View + ?Sized),
    tenant: TenantId,
    folder: &str,
    after: &str,
    limit: usize,
) -> Result<Children, Fault> {
    let parent = keys::folder(tenant, folder);
    let after = (!after.is_empty()).then_some(after.as_bytes());
    let mut page = Vec::new();
    let mut truncated_at = Vec::new();
    for (kind, folder) in [(keys::NAME_SECRET, false), (keys::NAME_FOLDER, true)] {
        let rows = view.names(kind, &parent, after, limit)?;
        let is_truncated = rows.len() == limit;
        for (name, _) in rows {
            let name = String::from_utf8(name).map_err(|_| Fault::InvariantViolated { rule: "names are text" })?;
            page.push(Child { name, folder });
        }
        let last = page.last().filter(|_| is_truncated);
        truncated_at.extend(last.map(|last| last.name.clone()));
    }
    // If one kind has more, some of those may come before the last name of the other kind.
    let complete_up_to = truncated_at.into_iter().min();
    page.sort_unstable();
    page.retain(|child| complete_up_to.as_ref().is_none_or(|upto| child.name <= *upto));
    Ok(Children {
        page,
        more: complete_up_to.is_some(),
    })
}

/// Returns the versions of a secret, in ascending order.
pub fn versions(view: &(impl View + ?Sized), id: SecretId, limit: usize) -> Result<Vec<(u64, VersionState)>, Fault> {
    let rows = view.scan(&keys::version_states(id), None, limit)?;
    rows.into_iter()
        .map(|(key, value)| {
            let (_, number) = key.split_last_chunk::<8>().ok_or(Fault::InvariantViolated {
                rule: "a version has a number",
            })?;
            Ok((u64::from_be_bytes(*number), decode(&key, value)?))
        })
        .collect()
}

/// A secret's id and a version number.
pub type VersionId = (SecretId, u64);

/// Returns one page of the versions of all secrets, ordered by id and then by number, starting after `after`.
pub fn all_versions(
    view: &(impl View + ?Sized),
    after: Option<VersionId>,
    limit: usize,
) -> Result<Vec<(VersionId, VersionState)>, Fault> {
    let prefix = keys::all_version_states();
    let after = after.map(|(id, number)| keys::version_state(id, number));
    let rows = view.scan(&prefix, after.as_deref(), limit)?;
    let fault = Fault::InvariantViolated {
        rule: "a version has a secret and a number",
    };
    rows.into_iter()
        .map(|(key, value)| {
            let suffix = key
                .strip_prefix(prefix.as_slice())
                .and_then(|suffix| suffix.split_last_chunk::<8>());
            let (id, number) = suffix.ok_or(fault.clone())?;
            let id = SecretId::parse(id).map_err(|_| fault.clone())?;
            Ok(((id, u64::from_be_bytes(*number)), decode(&key, value)?))
        })
        .collect()
}

/// Returns the current policy set. Version 0 is the empty set.
pub fn policies(view: &(impl View + ?Sized)) -> Result<PolicyRecord, Fault> {
    Ok(load(view, &keys::policy_head())?.unwrap_or_default())
}

/// Returns the policy set with the given version, or `None` if there is no such version.
pub fn policies_at(view: &(impl View + ?Sized), version: u64) -> Result<Option<PolicyRecord>, Fault> {
    load(view, &keys::policy(version))
}

/// Returns the current feature level.
pub fn feature_level(view: &(impl View + ?Sized)) -> Result<u32, Fault> {
    Ok(load::<Level>(view, &keys::level())?.map_or(1, |level| level.level))
}

/// Returns the signed key announcements of all boots of a node, oldest first. A malicious node may have logged very
/// many, so use [`newest_boot`] and [`boots_newest_first`] for other nodes.
pub fn boots(view: &(impl View + ?Sized), node: u16) -> Result<Vec<v1::BootKeys>, Fault> {
    let rows = view.scan(&keys::boots(node), None, usize::MAX)?;
    rows.into_iter().map(|(key, value)| decode_boot(&key, value)).collect()
}

/// Returns the signed announcement of the keys of a node's newest boot.
pub fn newest_boot(view: &(impl View + ?Sized), node: u16) -> Result<Option<v1::BootKeys>, Fault> {
    boots_newest_first(view, node).next().transpose()
}

/// Iterates over the boot statements of a node, newest first. Each statement costs one lookup if the node's boot
/// counters have no gaps, as with honest nodes. Otherwise it costs a few dozen lookups at most.
pub fn boots_newest_first(view: &(impl View + ?Sized), node: u16) -> impl Iterator<Item = Result<v1::BootKeys, Fault>> {
    let mut upto = Some(u64::MAX);
    std::iter::from_fn(move || {
        let result = boot_upto(view, node, upto?);
        upto = match &result {
            Ok(Some(statement)) => statement.boot_counter.checked_sub(1),
            Ok(None) | Err(_) => None,
        };
        result.transpose()
    })
}

/// Returns the newest boot of a node whose counter is at most `upto`. Records can only be read in ascending order, so
/// this is a binary search.
fn boot_upto(view: &(impl View + ?Sized), node: u16, upto: u64) -> Result<Option<v1::BootKeys>, Fault> {
    let key = keys::boot(node, upto);
    if let Some(value) = view.get(&key)? {
        return decode_boot(&key, value).map(Some);
    }
    let first_after = |counter: Option<u64>| {
        let after = counter.map(|counter| keys::boot(node, counter));
        let rows = view.scan(&keys::boots(node), after.as_deref(), 1)?;
        let row = rows.into_iter().next();
        let statement = row.map(|(key, value)| decode_boot(&key, value)).transpose()?;
        Ok::<_, Fault>(statement.filter(|statement| statement.boot_counter < upto))
    };
    let Some(mut newest) = first_after(None)? else {
        return Ok(None);
    };
    // No boot has a counter from `end` to `upto`.
    let mut end = upto;
    while end - newest.boot_counter > 1 {
        let middle = newest.boot_counter + (end - newest.boot_counter) / 2;
        match first_after(Some(middle - 1))? {
            Some(later) => newest = later,
            None => end = middle,
        }
    }
    Ok(Some(newest))
}

fn decode_boot(key: &[u8], value: bytes::Bytes) -> Result<v1::BootKeys, Fault> {
    let boot: Boot = decode(key, value)?;
    v1::BootKeys::decode(boot.statement).map_err(|_| Fault::Corrupt { kind: keys::BOOT })
}

/// Returns whether `kind` can be registered with `RegisterPrincipal`. Operators and nodes cannot.
pub fn is_registrable(kind: PrincipalKind) -> bool {
    matches!(
        kind,
        PrincipalKind::Agent | PrincipalKind::Workload | PrincipalKind::Gateway | PrincipalKind::Person
    )
}
