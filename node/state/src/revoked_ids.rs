//! The ids and keys that can never be registered again: those that were removed or replaced here, and those that are
//! blocked because another cluster has revoked them.

use crate::commands::{ApplyError, Refusal};
use crate::records::{KeyOwner, PrincipalRecord};
use crate::view::{Fault, Records, View, decode, load};
use crate::{issuers, keys};
use bytes::Bytes;
use symbolon_crypto::Hash;
use symbolon_wire::ids::PrincipalId;
use symbolon_wire::limits::REVOKED_IDS_MAX;
use symbolon_wire::{Code, v1};

/// The kinds of records that a listing reads, in ascending order.
const LISTED_KINDS: [u8; 3] = [keys::PRINCIPAL, keys::KEY, keys::BLOCKED_ID];

/// Returns whether `id` is blocked, names a removed principal or issuer, or is the hash of a key that was replaced.
pub fn is_revoked(view: &(impl View + ?Sized), id: &[u8]) -> Result<bool, Fault> {
    if let Ok(key) = Hash::try_from(id) {
        let owner: Option<KeyOwner> = load(view, &keys::registered_key(&key))?;
        return Ok(owner.is_some_and(|owner| owner.retired) || is_blocked(view, id)?);
    }
    if PrincipalId::parse(id).is_err() {
        return Ok(false);
    }
    Ok(is_removed_principal(view, id)?
        || issuers::issuer(view, id)?.map_or(is_blocked(view, id)?, |issuer| issuer.removed))
}

pub(crate) fn is_removed_principal(view: &(impl View + ?Sized), id: &[u8]) -> Result<bool, Fault> {
    let Ok(id) = PrincipalId::parse(id) else {
        return Ok(false);
    };
    Ok(load::<PrincipalRecord>(view, &keys::principal(id))?.is_some_and(|principal| principal.removed))
}

/// Returns one page of the revoked ids of principals and hashes of keys, and the value of `after` for the next page. That
/// value is empty before the first page and after the last one. A page may be empty too.
pub fn list(view: &(impl View + ?Sized), after: &[u8]) -> Result<(Vec<Bytes>, Vec<u8>), Fault> {
    let mut rows = Vec::new();
    for kind in LISTED_KINDS.into_iter().filter(|kind| Some(kind) >= after.first()) {
        let after = after.starts_with(&[kind]).then_some(after);
        if rows.len() < REVOKED_IDS_MAX {
            rows.extend(view.scan(&[kind], after, REVOKED_IDS_MAX - rows.len())?);
        }
    }
    let next = rows.get(REVOKED_IDS_MAX - 1).map(|(key, _)| key.clone());
    let mut ids = Vec::new();
    for (key, value) in rows {
        let is_revoked = match key.first() {
            Some(&keys::PRINCIPAL) => decode::<PrincipalRecord>(&key, value)?.removed,
            Some(&keys::KEY) => decode::<KeyOwner>(&key, value)?.retired,
            _ => true,
        };
        ids.extend(key.get(1..).filter(|_| is_revoked).map(Bytes::copy_from_slice));
    }
    Ok((ids, next.unwrap_or_default()))
}

/// Blocks those of the command's ids and keys that were never registered here.
pub(crate) fn block(records: &mut dyn Records, command: &v1::BlockIds) -> Result<(), ApplyError> {
    if command.ids.len() > REVOKED_IDS_MAX {
        return Err(Refusal::new(Code::TooLarge, format!("at most {REVOKED_IDS_MAX} ids at once")).into());
    }
    let record_key = |id: &Bytes| match Hash::try_from(id.as_ref()) {
        Ok(key) => Some(keys::registered_key(&key)),
        Err(_) => PrincipalId::parse(id).ok().map(keys::principal),
    };
    let Some(record_keys) = command.ids.iter().map(record_key).collect::<Option<Vec<_>>>() else {
        return Err(Refusal::new(Code::Malformed, "an id has 16 bytes, and the hash of a key has 32").into());
    };
    for (id, record_key) in command.ids.iter().zip(record_keys) {
        if records.get(&record_key)?.is_none() {
            records.put(keys::blocked_id(id), Bytes::new());
        }
    }
    Ok(())
}

fn is_blocked(view: &(impl View + ?Sized), id: &[u8]) -> Result<bool, Fault> {
    Ok(view.get(&keys::blocked_id(id))?.is_some())
}

/// Fails if a principal's id, or the hash of a key, is blocked.
pub(crate) fn require_unblocked(view: &(impl View + ?Sized), id: &[u8]) -> Result<(), ApplyError> {
    if is_blocked(view, id)? {
        let refusal = Refusal::new(
            Code::Exists,
            "this identity or its key was revoked in a cluster that was imported into this one",
        );
        return Err(refusal.next("create a new identity").into());
    }
    Ok(())
}
