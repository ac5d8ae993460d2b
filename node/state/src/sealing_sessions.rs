//! Sealing sessions: one key exchange of a writer with every node serves many writes (docs/specs/sealing.md).

use crate::access::Subject;
use crate::commands::{ApplyError, LogPosition, Refusal};
use crate::keys;
use crate::records::{SessionRecord, SessionUse};
use crate::view::{Fault, Records, load, store};
use bytes::Bytes;
use symbolon_crypto::Hash;
use symbolon_crypto::sealing::{SEALING_CIPHERTEXT_BYTES, SealingCiphertext, SessionScope, session_id};
use symbolon_wire::limits::{SESSION_DEALINGS_MAX, SESSION_MS_MAX};
use symbolon_wire::roster::Roster;
use symbolon_wire::{Code, v1};

/// Opens a sealing session: a key exchange with every node, which the writer `dealer` reuses to encrypt the fragments
/// of many dealings. Returns the session's id, which is computed here and never taken from the command.
pub(crate) fn open_session(
    roster: &Roster,
    records: &mut (impl Records + ?Sized),
    position: LogPosition<'_>,
    dealer: &Subject,
    open: &v1::OpenSession,
) -> Result<Hash, ApplyError> {
    if open.epoch != roster.version || open.roster_hash != roster.hash.as_slice() {
        return Err(epoch_changed(roster).into());
    }
    let ciphertexts: Vec<SealingCiphertext> = open
        .ciphertexts
        .iter()
        .filter_map(|ciphertext| ciphertext.as_ref().try_into().ok())
        .collect();
    if ciphertexts.len() != roster.nodes.len() || open.ciphertexts.len() != roster.nodes.len() {
        let message = format!(
            "a session holds {} ciphertexts of {SEALING_CIPHERTEXT_BYTES} bytes",
            roster.nodes.len()
        );
        return Err(Refusal::new(Code::BadSession, message).into());
    }
    let scope = SessionScope {
        cluster: roster.cluster.0,
        dealer: dealer.id.0,
        epoch: roster.version,
        roster_hash: roster.hash,
    };
    let id = session_id(&scope, &ciphertexts);
    let key = keys::session(&id);
    if records.get(&key)?.is_some() {
        return Err(Refusal::new(Code::BadSession, "this session exists already").into());
    }
    let record = SessionRecord {
        dealer: Bytes::copy_from_slice(dealer.id.bytes()),
        epoch: roster.version,
        ciphertexts: open.ciphertexts.clone(),
        expires_ms: position.now_ms.saturating_add(SESSION_MS_MAX),
    };
    store(records, key.clone(), &record);
    store(records, keys::session_use(&id), &SessionUse::default());
    records.put(keys::expiry(record.expires_ms, &key), Bytes::new());
    Ok(id)
}

pub(crate) fn epoch_changed(roster: &Roster) -> Refusal {
    Refusal::new(
        Code::EpochChanged,
        format!("the cluster is in epoch {}", roster.version),
    )
    .next("fetch the roster and write anew")
}

/// Counts one more dealing against the limit of a sealing session (a writer's reusable key exchange). Fails if the
/// session is unknown, expired or used up, or belongs to another writer or epoch.
pub(crate) fn use_session(
    records: &mut (impl Records + ?Sized),
    position: LogPosition<'_>,
    dealer: &Subject,
    epoch: u64,
    id: &Hash,
) -> Result<(), ApplyError> {
    let reject = |message: &str| {
        Err(Refusal::new(Code::BadSession, message)
            .next("open a new sealing session and write anew")
            .into())
    };
    let Some(session) = load::<SessionRecord>(records, &keys::session(id))? else {
        return reject("the sealing session is unknown");
    };
    let is_other_dealer = session.dealer != dealer.id.bytes().as_slice();
    #[cfg(feature = "sabotage")]
    let is_other_dealer = is_other_dealer && !symbolon_sabotage::Bug::SessionOfAnotherDealer.on();
    if is_other_dealer {
        return reject("the sealing session is another dealer's");
    }
    if session.epoch != epoch {
        return reject("the sealing session is of another epoch");
    }
    if session.expires_ms <= position.now_ms {
        return reject("the sealing session has expired");
    }
    let mut usage: SessionUse = load(records, &keys::session_use(id))?.unwrap_or_default();
    if usage.dealings >= SESSION_DEALINGS_MAX {
        return reject("the sealing session is used up");
    }
    usage.dealings += 1;
    usage.pending += 1;
    store(records, keys::session_use(id), &usage);
    Ok(())
}

/// Returns the id and record of the sealing session that `put` uses.
pub(crate) fn encoded_session(
    records: &(impl Records + ?Sized),
    put: &v1::PutSecret,
) -> Result<Option<(Hash, Bytes)>, Fault> {
    let Ok(id) = Hash::try_from(put.session.as_ref()) else {
        return Ok(None);
    };
    Ok(records.get(&keys::session(&id))?.map(|record| (id, record)))
}

/// Records that one dealing of the sealing session `id` no longer waits for nodes to confirm their fragments. A sealing
/// session is a writer's reusable key exchange. A session that has expired or is used up is dropped when its last
/// dealing stops waiting.
pub(crate) fn settle_session(records: &mut (impl Records + ?Sized), now_ms: u64, id: &[u8]) -> Result<(), Fault> {
    let id = Hash::try_from(id).map_err(|_| Fault::InvariantViolated {
        rule: "a dealing has a session",
    })?;
    let Some(mut usage) = load::<SessionUse>(records, &keys::session_use(&id))? else {
        return Ok(());
    };
    usage.pending = usage.pending.saturating_sub(1);
    store(records, keys::session_use(&id), &usage);
    drop_session(records, now_ms, &id)
}

/// Drops a sealing session (a writer's reusable key exchange) if it has expired or is used up. It is kept while any of
/// its dealings still waits for nodes to confirm their fragments.
pub(crate) fn drop_session(records: &mut (impl Records + ?Sized), now_ms: u64, id: &Hash) -> Result<(), Fault> {
    let key = keys::session(id);
    let Some(session) = load::<SessionRecord>(records, &key)? else {
        return Ok(());
    };
    let usage: SessionUse = load(records, &keys::session_use(id))?.unwrap_or_default();
    let is_finished = session.expires_ms <= now_ms || usage.dealings >= SESSION_DEALINGS_MAX;
    if is_finished && usage.pending == 0 {
        records.delete(keys::expiry(session.expires_ms, &key));
        records.delete(key);
        records.delete(keys::session_use(id));
    }
    Ok(())
}
