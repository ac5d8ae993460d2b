//! This node's fragments. They are checked in the background, stored locally, and confirmed in the log.

use crate::member::{Member, count};
use crate::repair::MissingFragment;
use crate::submit;
use bytes::Bytes;
use prost::Message;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;
use symbolon_consensus::{Durability, StoreFault};
use symbolon_crypto::Hash;
use symbolon_custody::fragments::{FragmentCheck, Holder};
use symbolon_custody::repair::RepairedFragment;
use symbolon_state::entry::Kind;
use symbolon_state::keys;
use symbolon_state::query;
use symbolon_state::records::{SessionRecord, VersionRecord};
use symbolon_store::{LocalOp, LocalRecords};
use symbolon_wire::ids::SecretId;
use symbolon_wire::limits::FRAGMENT_OK_MAX;
use symbolon_wire::v1;
use tokio::sync::mpsc;
use tokio::task::JoinSet;

/// The minimum interval between two log entries in which this node confirms that it holds valid fragments of new secret
/// versions.
const CONFIRM_INTERVAL: Duration = Duration::from_millis(100);
/// How often this node searches for dealings whose fragments it has not checked yet. It may have missed them because of
/// a restart or a snapshot.
const SWEEP_INTERVAL: Duration = Duration::from_secs(5);
/// How many writes for replayed dealings are collected, and must be repeated after an interruption.
const REPLAY_WRITES_MAX: usize = 256;
/// The first key byte of the local (unreplicated) records that hold this node's fragments.
pub const OWN_RECORD_KIND: u8 = 0x01;
/// The first key byte of the local (unreplicated) records that hold unproven fragments. These are repaired fragments
/// that could not be verified against their dealing.
pub const UNPROVEN_RECORD_KIND: u8 = 0x0c;

/// An event that affects this node's fragments.
pub(crate) enum FragmentEvent {
    /// A new dealing was applied. This node must check and store its fragment from that dealing.
    Dealt(AppliedDealing),
    /// A missing fragment that the other nodes have repaired.
    RepairedFragment(MissingFragment, RepairedFragment),
    /// A secret version was destroyed, so its fragments must be erased.
    Destroyed {
        /// The ID of the secret.
        secret: SecretId,
        /// The version number.
        version: u64,
    },
}

/// A newly applied dealing, whose fragment this node must check.
pub(crate) struct AppliedDealing {
    /// The log index of the dealing.
    pub(crate) index: u64,
    /// The ID of the secret.
    pub(crate) secret: SecretId,
    /// The version of the secret that the dealing belongs to.
    pub(crate) version: u64,
    /// The id and record of its sealing session, in case the state no longer has it.
    pub(crate) session: Option<(Hash, Bytes)>,
}

/// Returns the prefix of the storage keys under which this node keeps its fragments of one secret version.
pub(crate) fn own_key_prefix(secret: &[u8], version: u64) -> Vec<u8> {
    [&[OWN_RECORD_KIND][..], secret, &version.to_be_bytes()].concat()
}

/// Returns the storage key under which this node keeps its fragment of the secret version in `record`.
pub fn own_key(record: &VersionRecord) -> Vec<u8> {
    let prefix = own_key_prefix(&record.secret, record.version);
    [&prefix[..], &record.epoch.to_be_bytes()].concat()
}

/// Returns the prefix of the storage keys under which this node keeps its repaired but unverified fragments of one
/// secret version.
pub(crate) fn unproven_key_prefix(secret: &[u8], version: u64) -> Vec<u8> {
    [&[UNPROVEN_RECORD_KIND][..], secret, &version.to_be_bytes()].concat()
}

/// Returns the storage key under which this node keeps a repaired but unverified fragment of the secret version in
/// `record`.
pub(crate) fn unproven_key(record: &VersionRecord) -> Vec<u8> {
    let prefix = unproven_key_prefix(&record.secret, record.version);
    [&prefix[..], &record.epoch.to_be_bytes()].concat()
}

/// Parses the secret ID and version number from a fragment's storage key.
pub(crate) fn version_of(key: &[u8]) -> Option<(SecretId, u64)> {
    let (OWN_RECORD_KIND | UNPROVEN_RECORD_KIND, rest) = key.split_first().map(|(kind, rest)| (*kind, rest))? else {
        return None;
    };
    let (secret, rest) = rest.split_first_chunk::<16>()?;
    let (version, _epoch) = rest.split_first_chunk::<8>()?;
    Some((SecretId::parse(secret).ok()?, u64::from_be_bytes(*version)))
}

/// Returns this node's fragment of a secret version, encrypted as it is stored. If the background task has not checked
/// that version's dealing yet, this function checks it now.
pub(crate) fn own_fragment(
    member: &Member,
    holder: &Holder,
    record: &VersionRecord,
) -> Result<Option<Bytes>, CheckFault> {
    if let Some(at_rest) = member.local.get(&own_key(record))? {
        return Ok(Some(at_rest));
    }
    // Only the background task stores fragments: a read that races with a destruction must not bring the fragment back.
    match check(member, holder, record, None)? {
        Some(FragmentCheck::Good { at_rest }) => Ok(Some(Bytes::copy_from_slice(&at_rest))),
        Some(FragmentCheck::Complaint { .. }) | None => Ok(None),
    }
}

/// Returns this node's unproven fragment of a secret version, if it has one. That is a repaired fragment that could not
/// be verified against its dealing.
pub(crate) fn unproven_fragment(member: &Member, record: &VersionRecord) -> Result<Option<Bytes>, StoreFault> {
    member.local.get(&unproven_key(record))
}

/// A local error that prevented this node from checking a fragment.
#[derive(Debug, thiserror::Error)]
pub(crate) enum CheckFault {
    #[error(transparent)]
    Store(#[from] StoreFault),
    #[error(transparent)]
    State(#[from] symbolon_state::Fault),
}

fn check(
    member: &Member,
    holder: &Holder,
    record: &VersionRecord,
    applied_session: Option<(Hash, Bytes)>,
) -> Result<Option<FragmentCheck>, CheckFault> {
    if let Some(checked) = holder.check(record, None)? {
        return Ok(Some(checked));
    }
    #[cfg(feature = "sabotage")]
    let applied_session = applied_session.filter(|_| !symbolon_sabotage::Bug::SessionsUnseen.on());
    // A snapshot may have put another dealing at the same index.
    let session = session_of(member, record)?.or_else(|| {
        let (_, encoded) = applied_session.filter(|(id, _)| record.session == id[..])?;
        SessionRecord::decode(encoded).ok()
    });
    Ok(holder.check(record, session.as_ref())?)
}

/// Returns the sealing session of the secret version in `record`, if it still exists. A sealing session is the writer's
/// key exchange with the nodes, under which the dealing's fragments are encrypted.
pub(crate) fn session_of(member: &Member, record: &VersionRecord) -> Result<Option<SessionRecord>, StoreFault> {
    #[cfg(feature = "sabotage")]
    if symbolon_sabotage::Bug::SessionsUnseen.on() {
        return Ok(None);
    }
    let Ok(session) = <[u8; 32]>::try_from(record.session.as_ref()) else {
        return Ok(None);
    };
    let reader = member.store.reader();
    let stored = symbolon_consensus::View::get(&reader, &keys::session(&session))?;
    Ok(stored.and_then(|bytes| SessionRecord::decode(bytes).ok()))
}

/// Runs the background task that checks this node's fragment of each new dealing, and confirms valid ones in the
/// replicated log. It also checks the dealings that a restart left unchecked.
pub(crate) async fn work(member: Arc<Member>, mut events: mpsc::UnboundedReceiver<FragmentEvent>) {
    let mut sweep = tokio::time::interval(SWEEP_INTERVAL);
    let mut confirm = tokio::time::interval(CONFIRM_INTERVAL);
    confirm.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
    let mut work = PendingWork::default();
    work.resume_replay(&member).await;
    // The task that proposes this node's confirmations and complaints. That takes a long time while there is no leader,
    // so fragments are stored and erased in the meantime.
    let mut proposals = JoinSet::new();
    loop {
        tokio::select! {
            // The timers come first, because events may arrive continuously.
            biased;
            _ = confirm.tick() => {
                let stored = work.store(&member).await;
                if stored && proposals.is_empty() && let Some(proposal) = work.propose_statements(&member) {
                    proposals.spawn(proposal);
                }
            }
            Some(progress) = proposals.join_next() => match progress {
                Ok(progress) => work.record_progress(progress),
                Err(fault) => tracing::error!(%fault, "failed to confirm fragments; will retry"),
            },
            _ = sweep.tick() => work.sweep(&member).await,
            received = events.recv() => match received {
                Some(FragmentEvent::Dealt(dealing)) => work.check_dealing(&member, dealing),
                Some(FragmentEvent::RepairedFragment(missing, repaired)) => work.queue_repaired(&member, &missing, repaired),
                Some(FragmentEvent::Destroyed { secret, version }) => work.erase(&member, secret, version),
                None => return,
            },
        }
    }
}

/// Stores the fragments of replayed dealings once [`work`] has stopped, because another restore keeps only fragments.
pub(crate) async fn finish_replay(member: &Member) {
    PendingWork::default().resume_replay(member).await;
}

/// The work that the fragment task has not completed yet: fragments to write to disk, and log entries that confirm
/// valid fragments or complain about invalid ones.
#[derive(Default)]
struct PendingWork {
    /// The fragments to write to disk, by storage key. `None` erases the stored fragment.
    writes: BTreeMap<Vec<u8>, Option<Bytes>>,
    /// The dealings whose fragments are valid and await confirmation, by log index. Each has the log's hash chain value
    /// at its index, which ties the confirmation to this history.
    to_confirm: BTreeMap<u64, Hash>,
    /// This node's reports (complaints) of invalid fragments that it has received, which it must still propose to the
    /// replicated log. Each has the dealing's log index, the log's hash chain value there, and the key that decrypts
    /// this node's fragment.
    complaints: Vec<(u64, Hash, [u8; 32])>,
    /// The log index and hash chain value of each dealing that this boot has reported as invalid, so that it complains
    /// only once.
    complained: BTreeSet<(u64, Hash)>,
    /// Two flags for each repaired fragment in `writes`: whether this node had an unproven (unverified) fragment
    /// before, and whether the repaired one is verified.
    repair_flags: Vec<(bool, bool)>,
}

/// The result of proposing the log entries in which this node confirms valid fragments and complains about invalid
/// ones.
#[derive(Default)]
struct StatementProgress {
    /// The dealings for which the replicated log now records that this node has verified its fragment. Each is given as
    /// its log index and the log's hash chain value at that index.
    confirmed: Vec<(u64, Hash)>,
    /// The dealings for which this node's complaint about an invalid fragment did not reach the log, each as its log
    /// index and hash chain value.
    failed_complaints: Vec<(u64, Hash)>,
}

impl PendingWork {
    /// Stores the fragments of the dealings that were replayed, but not checked.
    async fn resume_replay(&mut self, member: &Member) {
        let dealings = match member.restore.replayed_dealings.load(member.published.load().applied) {
            Ok(dealings) if dealings.is_empty() => return,
            Ok(dealings) => dealings,
            Err(fault) => return tracing::error!(%fault, "failed to read the replayed dealings"),
        };
        for dealing in dealings {
            self.check_dealing(member, dealing);
            if self.writes.len() >= REPLAY_WRITES_MAX {
                self.store(member).await;
            }
            tokio::task::yield_now().await;
        }
        self.store(member).await;
        member.inventory.request_recount();
    }

    /// Checks this node's fragment of a dealing. A valid fragment is queued to be stored and confirmed in the log. For
    /// an invalid one, a complaint is queued.
    fn check_dealing(&mut self, member: &Member, dealing: AppliedDealing) {
        let replayed_key = member.restore.replayed_dealings.key_to_delete(&dealing);
        #[cfg(feature = "sabotage")]
        let replayed_key = replayed_key.filter(|_| !symbolon_sabotage::Bug::SessionsUnseen.on());
        let AppliedDealing {
            index,
            secret,
            version,
            session,
        } = dealing;
        let Some(holder) = member.holder.load_full() else {
            return;
        };
        let replayed_deletion = replayed_key.map(|key| (key, None));
        let reader = member.store.reader();
        let view = crate::machine::ViewAdapter::new(&reader);
        let lookup = query::version(&view, secret, version);
        // Read from the same state as the record: a snapshot may put another dealing at this index before this one is
        // confirmed.
        let chain = query::pending_chain(&view, index);
        let (record, chain) = match (lookup, chain) {
            (Ok(Some((record, _))), Ok(chain)) if record.log_index == index => (record, chain),
            (Ok(_), Ok(_)) => return self.writes.extend(replayed_deletion),
            (Err(fault), _) | (_, Err(fault)) => {
                return tracing::error!(%fault, index, "failed to read a dealing");
            }
        };
        if chain.is_some_and(|chain| self.complained.contains(&(index, chain))) {
            return;
        }
        let result = check(member, &holder, &record, session);
        self.writes.extend(replayed_deletion.filter(|_| result.is_ok()));
        match result {
            Ok(Some(FragmentCheck::Good { at_rest })) => {
                // Stored even if no confirmation is due: a restored node finds dealings that it confirmed before it was
                // restored.
                let at_rest = Bytes::copy_from_slice(&at_rest);
                if let Some(chain) = chain.filter(|_| holder.may_confirm(&record, &at_rest)) {
                    self.to_confirm.insert(index, chain);
                }
                self.writes.insert(own_key(&record), Some(at_rest));
            }
            Ok(Some(FragmentCheck::Complaint { fragment_key })) => {
                let Some(chain) = chain else { return };
                self.complained.insert((index, chain));
                count(&member.counters.complaints);
                tracing::warn!(
                    index,
                    "this node's fragment of a dealing is invalid; filing a complaint"
                );
                self.complaints.push((index, chain, *fragment_key.expose()));
            }
            Ok(None) => {
                tracing::debug!(index, "the sealing session of a dealing is gone");
                member.inventory.request_recount();
            }
            Err(fault) => tracing::error!(%fault, index, "failed to verify a dealing"),
        }
    }

    /// Queues a repaired fragment for storage, unless its version has been removed since.
    fn queue_repaired(&mut self, member: &Member, missing: &MissingFragment, repaired: RepairedFragment) {
        let reader = member.store.reader();
        let view = crate::machine::ViewAdapter::new(&reader);
        let lookup = query::version(&view, missing.secret, missing.version);
        let chain = query::pending_chain(&view, missing.index);
        let (record, chain) = match (lookup, chain) {
            (Ok(Some((record, _))), Ok(chain)) if record.log_index == missing.index => (record, chain),
            (Ok(_), Ok(_)) => return,
            (Err(fault), _) | (_, Err(fault)) => {
                return tracing::error!(%fault, "failed to read a dealing");
            }
        };
        let proven = matches!(repaired, RepairedFragment::Proven(_));
        self.repair_flags.push((missing.unproven, proven));
        match repaired {
            RepairedFragment::Proven(at_rest) => {
                let at_rest = Bytes::copy_from_slice(&at_rest);
                let holder = member.holder.load_full();
                let may_confirm = holder.is_some_and(|holder| holder.may_confirm(&record, &at_rest));
                if let Some(chain) = chain.filter(|_| may_confirm) {
                    self.to_confirm.insert(missing.index, chain);
                }
                self.writes.insert(own_key(&record), Some(at_rest));
                self.writes.insert(unproven_key(&record), None);
            }
            RepairedFragment::Unproven(fragment) => {
                // A fragment from an abandoned history would take precedence over the repaired one.
                if let (Ok(Some(stored)), Some(holder)) =
                    (member.local.get(&own_key(&record)), member.holder.load_full())
                    && holder.try_open(&record, &stored).is_err()
                {
                    self.writes.insert(own_key(&record), None);
                }
                self.writes.insert(unproven_key(&record), Some(fragment));
            }
        }
    }

    /// Queues the deletion of this node's fragments of a secret version.
    fn erase(&mut self, member: &Member, secret: SecretId, version: u64) {
        for prefix in [
            own_key_prefix(secret.bytes(), version),
            unproven_key_prefix(secret.bytes(), version),
        ] {
            self.writes.retain(|key, _| !key.starts_with(&prefix));
            match keys_with_prefix(&member.local, &prefix) {
                Ok(stored_keys) => self.writes.extend(stored_keys.into_iter().map(|key| (key, None))),
                Err(fault) => {
                    tracing::error!(%fault, version, "failed to erase a local fragment; will retry at the next start")
                }
            }
        }
    }

    /// Writes the queued fragments and erasures to disk. Returns `false` if that fails.
    async fn store(&mut self, member: &Member) -> bool {
        if self.writes.is_empty() {
            return true;
        }
        let write = |(key, value): (&Vec<u8>, &Option<Bytes>)| match value {
            Some(value) => LocalOp::Put(key.clone(), value.clone()),
            None => LocalOp::Delete(key.clone()),
        };
        let writes = self.writes.iter().map(write).collect();
        if let Err(fault) = member.local.write(writes, Durability::Synced).await {
            tracing::error!(%fault, "failed to store local fragments");
            return false;
        }
        self.writes.clear();
        for (unproven, proven) in self.repair_flags.drain(..) {
            member.inventory.record_repair(unproven, proven);
        }
        true
    }

    /// Returns a future that proposes entries for the replicated log about this node's fragments. The entries confirm
    /// the fragments that it has stored, and report the invalid ones. Returns `None` if there is nothing to propose.
    fn propose_statements(&mut self, member: &Arc<Member>) -> Option<impl Future<Output = StatementProgress> + use<>> {
        let to_confirm = self.to_confirm.iter().map(|(index, chain)| (*index, *chain));
        let dealings: Vec<(u64, Hash)> = to_confirm.take(FRAGMENT_OK_MAX).collect();
        let complaints = std::mem::take(&mut self.complaints);
        let has_statements = !(dealings.is_empty() && complaints.is_empty());
        let member = Arc::clone(member);
        has_statements.then_some(async move {
            let mut progress = StatementProgress::default();
            if !dealings.is_empty() && confirm(&member, &dealings).await.is_some() {
                progress.confirmed = dealings;
            }
            for (index, chain, fragment_key) in complaints {
                if complain(&member, (index, chain), &fragment_key).await.is_none() {
                    progress.failed_complaints.push((index, chain));
                }
            }
            progress
        })
    }

    /// Updates the queues after this node has proposed its statements about fragments: confirmations of valid ones, and
    /// complaints about invalid ones. Statements that did not reach the replicated log are proposed again.
    fn record_progress(&mut self, progress: StatementProgress) {
        for (index, chain) in &progress.confirmed {
            // A snapshot may have put another dealing there meanwhile.
            if self.to_confirm.get(index) == Some(chain) {
                self.to_confirm.remove(index);
            }
        }
        for complaint in &progress.failed_complaints {
            self.complained.remove(complaint);
        }
    }

    /// Finds the dealings for which this node has not yet confirmed its fragment, and checks those fragments. This also
    /// catches dealings about which the background task was never notified.
    async fn sweep(&mut self, member: &Arc<Member>) {
        let Some(holder) = member.holder.load_full() else {
            return;
        };
        let mut after = None;
        loop {
            let page = {
                let reader = member.store.reader();
                let view = crate::machine::ViewAdapter::new(&reader);
                query::unconfirmed(&view, |epoch| holder.position(epoch), after, 256)
            };
            let (unconfirmed, next) = match page {
                Ok(page) => page,
                Err(fault) => return tracing::error!(%fault, "failed to read pending dealings"),
            };
            for dealing in unconfirmed {
                if !self.to_confirm.contains_key(&dealing.index) {
                    self.check_dealing(
                        member,
                        AppliedDealing {
                            index: dealing.index,
                            secret: dealing.secret,
                            version: dealing.version,
                            session: None,
                        },
                    );
                }
            }
            if next.is_none() {
                return;
            }
            after = next;
            tokio::task::yield_now().await;
        }
    }
}

/// Signs and proposes a confirmation that this node holds valid fragments of `dealings`. Returns `None` if that fails.
async fn confirm(member: &Arc<Member>, dealings: &[(u64, Hash)]) -> Option<()> {
    let Ok(signature) = member.boot.signing.sign(&member.boot.signer.fragment_ok(dealings)) else {
        tracing::error!("failed to sign a confirmation");
        return None;
    };
    let chains = dealings.iter().map(|(_, chain)| Bytes::copy_from_slice(chain));
    let message = v1::FragmentOk {
        node: member.node.into(),
        boot_counter: member.boot.signer.boot_counter,
        indices: dealings.iter().map(|(index, _)| *index).collect(),
        signature: Bytes::copy_from_slice(&signature),
        chains: chains.collect(),
    };
    let result = submit::propose(member, Kind::FragmentOk, message.encode_to_vec().into()).await;
    result.ok().map(drop)
}

/// Proposes a signed complaint to the replicated log that this node's fragment of a dealing is invalid. `index` and
/// `chain` are the dealing's log index and hash chain value. The complaint discloses `fragment_key`, with which the
/// writer encrypted the fragment. Returns `None` if signing or proposing fails.
async fn complain(member: &Arc<Member>, (index, chain): (u64, Hash), fragment_key: &[u8; 32]) -> Option<()> {
    let statement = member.boot.signer.complaint(index, &chain, fragment_key);
    let Ok(signature) = member.boot.signing.sign(&statement) else {
        tracing::error!("failed to sign a complaint");
        return None;
    };
    let message = v1::Complaint {
        node: member.node.into(),
        boot_counter: member.boot.signer.boot_counter,
        index,
        fragment_key: Bytes::copy_from_slice(fragment_key),
        signature: Bytes::copy_from_slice(&signature),
    };
    let result = submit::propose(member, Kind::Complaint, message.encode_to_vec().into()).await;
    result.ok().map(drop)
}

/// Returns the storage keys of this node's fragments that start with `prefix`, one for each epoch.
fn keys_with_prefix(local: &LocalRecords, prefix: &[u8]) -> Result<Vec<Vec<u8>>, StoreFault> {
    let records = local.scan(prefix, None, usize::MAX)?;
    Ok(records.into_iter().map(|(key, _)| key).collect())
}

#[cfg(test)]
mod tests {
    use super::*;
    use rand_core::SeedableRng;
    use symbolon_crypto::provider::AwsLc;
    use symbolon_crypto::secret::Secret;
    use symbolon_store::{MemoryDisk, Options, Store};

    fn record(secret: u8, version: u64, epoch: u64) -> VersionRecord {
        VersionRecord {
            secret: vec![secret; 16].into(),
            version,
            epoch,
            ..VersionRecord::default()
        }
    }

    fn store() -> Store {
        let rng = Box::new(rand_chacha::ChaCha20Rng::from_seed([1; 32]));
        let options = Options::new(Secret::fill(|bytes: &mut [u8; 32]| bytes.fill(7)), Arc::new(AwsLc), rng);
        Store::open_in_memory(&MemoryDisk::default(), options).unwrap()
    }

    #[test]
    fn erasing_a_version_takes_its_fragments_of_every_epoch_and_no_other() {
        let store = store();
        let local = store.local();
        let version_records = [record(1, 2, 0), record(1, 2, 1)];
        let others = [record(1, 1, 0), record(1, 3, 0), record(2, 2, 0), record(1, 0x0200, 0)];
        for record in version_records.iter().chain(&others) {
            local
                .write_now(vec![LocalOp::Put(own_key(record), Bytes::from_static(b"fragment"))])
                .unwrap();
        }
        let keys = keys_with_prefix(&local, &own_key_prefix(&[1; 16], 2)).unwrap();
        assert_eq!(keys.len(), 2);
        let deletions = keys.into_iter().map(LocalOp::Delete);
        local.write_now(deletions.collect()).unwrap();
        assert!(
            version_records
                .iter()
                .all(|record| local.get(&own_key(record)).unwrap().is_none())
        );
        assert!(
            others
                .iter()
                .all(|record| local.get(&own_key(record)).unwrap().is_some())
        );
    }

    #[test]
    fn the_key_of_an_own_fragment_tells_its_version() {
        let (secret, version) = version_of(&own_key(&record(9, 0x0102, 3))).unwrap();
        assert_eq!((secret.bytes(), version), (&[9; 16], 0x0102));
        assert_eq!(version_of(&[OWN_RECORD_KIND; 10]), None);
    }
}
