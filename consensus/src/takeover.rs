//! Receives a snapshot from a leader: the offer, the chunks, and the replacement of this member's state.

use std::time::Duration;

use openraft::raft::AppendEntriesRequest;
use tokio::sync::MutexGuard;

use crate::frame::{Refusal, Reply};
use crate::receive::{LeaderProgress, Receiver, check_leader};
use crate::records::Record;
use crate::snapshot::{SnapshotData, SnapshotMeta, SnapshotRefused, Source, StateRootHasher};
use crate::storage::{Staging, StoreFault, WriteKind};
use crate::types::{LogId, RaftSnapshot, Vote, log_id, term_of};

/// How long a node waits, before it installs a received snapshot, for other members to confirm that their logs agree
/// with its own. This is half as long as the snapshot's sender waits for an answer.
const AGREEMENT_TIMEOUT: Duration = Duration::from_secs(5);
const AGREEMENT_POLL_INTERVAL: Duration = Duration::from_millis(25);

/// A snapshot that is being received.
pub(crate) struct IncomingSnapshot {
    from: u64,
    transfer: u64,
    vote: Vote,
    meta: SnapshotMeta,
    /// The number of the next expected chunk.
    next_chunk: u32,
    root: StateRootHasher,
    staging: Box<dyn Staging>,
}

impl Receiver {
    /// Handles a leader's offer of a snapshot: checks it, and opens a staging area for its records.
    pub(crate) async fn handle_offer(
        &self,
        from: u64,
        vote: Vote,
        transfer: u64,
        meta: SnapshotMeta,
        evidence: &[u8],
    ) -> Result<Reply, Refusal> {
        check_leader(from, &vote)?;
        // A snapshot contains nothing newer than the term of the leader that sends it.
        if meta.term > vote.leader_id.term {
            return Err(Refusal::Inconsistent);
        }
        let own_vote = self.current_vote().await?;
        if own_vote > vote {
            return Ok(Reply::Installed { vote: own_vote });
        }
        // A leader sends heartbeats first. An offer under another vote would only end the current leader's transfer.
        if own_vote != vote {
            return Err(Refusal::Inconsistent);
        }

        if meta.incarnation == self.incarnation && meta.index <= self.progress.applied() {
            // The leader does not know yet that this member has the snapshot or its entries, and sends nothing else
            // until it does.
            let own_chain = self.store.chain_at(meta.index).map_err(|_| Refusal::Stopped)?;
            return match own_chain {
                Some(own_chain) if own_chain != meta.chain => Err(Refusal::Contradicts),
                _ => Ok(Reply::Installed { vote: own_vote }),
            };
        }

        if let Err(refusal) = self.check_offer(&meta, evidence) {
            tracing::warn!(from, refused = %refusal, "an offered snapshot was refused");
            *self.last_refusal.lock() = Some(refusal);
            return Err(Refusal::Snapshot);
        }
        let writable = self.store.check_writable(WriteKind::Replicated);
        writable.map_err(|_| Refusal::NoRoom)?;
        // Ask the other members now whether the state may be replaced; they answer while the records arrive.
        let _replaceable = self.is_replaceable(self.progress.applied());

        let mut incoming = self.incoming.lock().await;
        // Drop the old staging area first: the store has room for one.
        *incoming = None;
        let staging = self.store.stage().map_err(|fault| match fault {
            StoreFault::Staging => Refusal::Snapshot,
            _ => Refusal::NoRoom,
        })?;
        *incoming = Some(IncomingSnapshot {
            from,
            transfer,
            vote,
            meta,
            next_chunk: 0,
            root: StateRootHasher::default(),
            staging,
        });
        Ok(Reply::Accepted)
    }

    fn check_offer(&self, meta: &SnapshotMeta, evidence: &[u8]) -> Result<(), SnapshotRefused> {
        if meta.incarnation != self.incarnation {
            return Err(SnapshotRefused::OtherIncarnation {
                theirs: meta.incarnation,
                ours: self.incarnation,
            });
        }
        self.guard.accept(meta, evidence)
    }

    /// Handles one chunk of a snapshot: stages its records, and after the last chunk verifies and installs the
    /// snapshot.
    pub(crate) async fn handle_chunk(
        &self,
        from: u64,
        transfer: u64,
        number: u32,
        is_last: bool,
        records: Vec<Record>,
    ) -> Result<Reply, Refusal> {
        let mut slot = self.incoming.lock().await;
        let is_expected = slot.as_ref().is_some_and(|incoming| {
            incoming.from == from && incoming.transfer == transfer && incoming.next_chunk == number
        });
        let Some(mut incoming) = slot.take_if(|_| is_expected) else {
            return Err(Refusal::NoTransfer);
        };
        if !incoming.root.add(&records) || incoming.root.bytes > incoming.meta.bytes {
            return Err(self.reject_snapshot(SnapshotRefused::StateRoot {
                index: incoming.meta.index,
            }));
        }
        incoming.staging.put(&records).map_err(|_| Refusal::NoRoom)?;
        if !is_last {
            incoming.next_chunk = incoming.next_chunk.saturating_add(1);
            *slot = Some(incoming);
            return Ok(Reply::Accepted);
        }

        drop(slot);
        let IncomingSnapshot {
            vote,
            meta,
            root,
            staging,
            ..
        } = incoming;
        if root.finish() != meta.state_root {
            return Err(self.reject_snapshot(SnapshotRefused::StateRoot { index: meta.index }));
        }

        let snapshot = RaftSnapshot {
            meta: meta.to_raft_meta(),
            snapshot: SnapshotData {
                meta: meta.clone(),
                source: Source::Staged(staging),
            },
        };
        let mut leader_progress = self.wait_for_agreement(&vote, &meta).await?;
        leader_progress.reset(None);
        self.truncate_before_snapshot(vote, log_id(meta.term, meta.index))
            .await?;
        let response = self
            .raft
            .install_full_snapshot(vote, snapshot)
            .await
            .map_err(|_| Refusal::Stopped)?;
        Ok(Reply::Installed { vote: response.vote })
    }

    /// Waits until this member has applied all committed entries, and the other members' logs agree with its own. This
    /// must happen before a snapshot replaces the state, because a diverging history cannot be detected afterwards. No
    /// further entries are accepted while the caller holds the returned lock.
    async fn wait_for_agreement(
        &self,
        vote: &Vote,
        meta: &SnapshotMeta,
    ) -> Result<MutexGuard<'_, LeaderProgress>, Refusal> {
        let deadline = tokio::time::Instant::now() + AGREEMENT_TIMEOUT;
        let id = log_id(meta.term, meta.index);
        loop {
            let leader_progress = self.leader_progress.lock().await;
            // By now, openraft has every frame that was received earlier.
            let committed = self.raft.with_raft_state(|state| state.local_committed().copied());
            let committed = committed.await.map_err(|_| Refusal::Stopped)?;
            let committed_index = committed.map_or(0, |id| id.index);
            if committed.is_some_and(|committed| committed.index >= id.index || committed >= id) {
                // Entries have overtaken the snapshot. The state is or will be ahead, and an older one would
                // stop openraft.
                return Err(self.reject_snapshot(SnapshotRefused::Stale {
                    index: id.index,
                    applied: committed_index,
                }));
            }
            if let Some(furthest_sent) = leader_progress
                .furthest_sent(vote)
                .filter(|furthest_sent| *furthest_sent > id)
            {
                // openraft assumes that a leader never goes back behind an entry that it has sent: entries after the
                // snapshot would count as durable before they are.
                return Err(self.reject_snapshot(SnapshotRefused::Stale {
                    index: id.index,
                    applied: furthest_sent.index,
                }));
            }
            let applied = self.progress.applied();
            if applied >= committed_index && self.is_replaceable(applied) {
                return Ok(leader_progress);
            }
            drop(leader_progress);
            if tokio::time::Instant::now() >= deadline {
                return Err(self.reject_snapshot(SnapshotRefused::Unsettled {
                    index: id.index,
                    applied,
                }));
            }
            tokio::time::sleep(AGREEMENT_POLL_INTERVAL).await;
        }
    }

    fn is_replaceable(&self, applied: u64) -> bool {
        #[cfg(feature = "sabotage")]
        if symbolon_sabotage::Bug::ReplacedUncompared.on() {
            return true;
        }
        applied == 0 || self.guard.may_replace_state(applied)
    }

    /// Removes uncommitted log entries that have a lower index but a later term than `id`, a received snapshot's last
    /// entry. openraft and the log compare terms first, and would otherwise keep them as the log's end.
    async fn truncate_before_snapshot(&self, vote: Vote, id: LogId) -> Result<(), Refusal> {
        let first = self.raft.with_raft_state(move |state| {
            let last = state
                .log_ids
                .last()
                .filter(|last| last.index < id.index && **last > id)?;
            let from = state
                .local_committed()
                .map_or(0, |committed| committed.index.saturating_add(1));
            Some(from.min(last.index)).and_then(|from| state.log_ids.get(from))
        });
        let Some(first) = first.await.map_err(|_| Refusal::Stopped)? else {
            return Ok(());
        };
        // openraft truncates the log where a leader names a different entry.
        let conflicting_id = log_id(term_of(&first).wrapping_sub(1), first.index);
        let cut = self.raft.append_entries(AppendEntriesRequest {
            vote,
            prev_log_id: Some(conflicting_id),
            entries: Vec::new(),
            leader_commit: None,
        });
        // Its answer is a conflict, or a later vote that has kept the log as it is.
        let _answer = cut.await.map_err(|_| Refusal::Stopped)?;
        Ok(())
    }

    fn reject_snapshot(&self, reason: SnapshotRefused) -> Refusal {
        tracing::warn!(refused = %reason, "a received snapshot was refused");
        *self.last_refusal.lock() = Some(reason);
        Refusal::Snapshot
    }
}
