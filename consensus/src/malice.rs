//! A member that lies to the others, to test how they react. It wraps the [`Transport`] of a member whose code is
//! otherwise honest, so that its lies are well formed and come over its own authenticated connections.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use bytes::Bytes;
use symbolon_sabotage::Bug;

use crate::frame::{AppendReply, Reply, Request};
use crate::transport::{Call, Transport};
use crate::types::{Entry, EntryPayload, Membership, Payload, StoredMembership, Vote, term_of};

/// A way in which a Raft member lies to the others, for testing how they react. Lies about log entries change only what
/// it sends as leader; its own log keeps the true entries.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Lie {
    /// Changes one byte in the payload of every log entry that is sent, in the same way for all other members.
    Forge,
    /// Changes one byte in the payload of every log entry that is sent to one chosen member. The others get the
    /// original.
    Fork {
        /// The only Raft member that receives log entries with altered payloads.
        victim: u64,
    },
    /// Sends blank entries in place of proposals to all other members, so that acknowledged writes are lost.
    Drop,
    /// Sends an earlier payload in place of each proposal, to all other members.
    Replay,
    /// Changes a record in snapshots.
    ForgedRecords,
    /// Changes the hash over all records (the state root) in the metadata of snapshots.
    ForgedRoot,
    /// Claims that snapshots belong to another incarnation of the cluster. Each restore from a backup begins a new
    /// incarnation.
    ForeignSnapshot,
    /// As a follower, acknowledges entries that it does not keep, and so claims a state that it does not have.
    Hollow,
    /// Replaces each proposed log entry with a Raft membership change that leaves only one member, and sends that to
    /// all other members.
    Alone {
        /// The only member in the false membership that is sent.
        member: u64,
    },
    /// Sends snapshots whose membership has only one voter.
    SnapshotAlone {
        /// The member that these forged Raft snapshots name as the only voter.
        member: u64,
    },
    /// The misbehaving member sends snapshots with an inflated size and a false, later term for their last entry. It
    /// names itself as the leader of that term.
    SnapshotTerm {
        /// The lying member.
        member: u64,
    },
    /// As a follower, answers each message from its leader by claiming to be the leader of a later term.
    Depose {
        /// The id of the malicious member that falsely claims to be the leader.
        member: u64,
    },
}

impl Lie {
    /// Returns the lie that implements `bug`, a deliberate defect that tests can enable, if there is one. `victim` is
    /// the member that [`Lie::Fork`] deceives; other lies ignore it.
    #[must_use]
    pub fn of(bug: Bug, victim: u64) -> Option<Self> {
        Some(match bug {
            Bug::Forge => Self::Forge,
            Bug::Fork => Self::Fork { victim },
            Bug::Drop => Self::Drop,
            Bug::Replay => Self::Replay,
            Bug::ForgedRecords => Self::ForgedRecords,
            Bug::ForgedRoot => Self::ForgedRoot,
            Bug::ForeignSnapshot => Self::ForeignSnapshot,
            Bug::Hollow => Self::Hollow,
            _ => return None,
        })
    }
}

/// The faults (lies) that a simulated malicious Raft member puts into its messages, and a count of those sent so far.
/// Clones share this state.
#[derive(Clone, Default)]
pub struct Lies(Arc<Shared>);

#[derive(Default)]
struct Shared {
    is_active: AtomicBool,
    lie_count: AtomicU64,
    lies: Vec<Lie>,
    /// The payload of an earlier log entry, which [`Lie::Replay`] sends in place of each later proposal.
    earlier_payload: parking_lot::Mutex<Option<Payload>>,
}

impl Lies {
    /// Creates the set of lies that a Raft member tells in a test. The member stays honest until [`Lies::begin`] is
    /// called.
    #[must_use]
    pub fn new(lies: Vec<Lie>) -> Self {
        let shared = Shared {
            lies,
            ..Shared::default()
        };
        Self(Arc::new(shared))
    }

    /// Makes this Raft member start lying to the others, to test how they react.
    pub fn begin(&self) {
        self.0.is_active.store(true, Ordering::Relaxed);
    }

    /// Stops the deliberate misbehaviour that a test has enabled in this Raft member.
    pub fn end(&self) {
        self.0.is_active.store(false, Ordering::Relaxed);
    }

    /// Returns whether the member is currently lying.
    #[must_use]
    pub fn is_active(&self) -> bool {
        self.0.is_active.load(Ordering::Relaxed)
    }

    /// Increments the count of lies that this simulated malicious member has told. Call it for a lie that is not part
    /// of a Raft message.
    pub fn record_lie(&self) {
        self.0.lie_count.fetch_add(1, Ordering::Relaxed);
    }

    /// Returns how often this member has lied: the number of Raft messages that it falsified, plus the lies counted
    /// with [`Lies::record_lie`].
    #[must_use]
    pub fn lie_count(&self) -> u64 {
        self.0.lie_count.load(Ordering::Relaxed)
    }

    /// Wraps `honest_transport` in a transport on which this member lies.
    #[must_use]
    pub fn wrap_transport(&self, honest_transport: Arc<dyn Transport>) -> Arc<dyn Transport> {
        Arc::new(MaliciousTransport {
            honest: honest_transport,
            lies: self.clone(),
        })
    }

    /// Returns a false reply to `frame`, a message from the Raft leader, for tests in which this member misbehaves.
    /// Returns `None` if the member should handle the message normally.
    #[must_use]
    pub fn false_reply(&self, frame: &Bytes) -> Option<Bytes> {
        let is_follower_lie = |lie: &&Lie| matches!(lie, Lie::Hollow | Lie::Depose { .. });
        let lie = self.0.lies.iter().find(is_follower_lie).filter(|_| self.is_active())?;
        let request = Request::decode(frame.clone()).ok()?;
        if let Lie::Depose { member } = lie {
            let later_vote = |vote: &Vote| Vote::new(vote.leader_id.term.saturating_add(1), *member);
            let reply = match &request {
                Request::Append { vote, .. } => Reply::Append(AppendReply::HigherVote(later_vote(vote))),
                Request::Vote(ballot) | Request::PreVote(ballot) => Reply::Vote {
                    vote: later_vote(&ballot.vote),
                    granted: false,
                    last: ballot.last,
                },
                _ => return None,
            };
            self.0.lie_count.fetch_add(1, Ordering::Relaxed);
            return Some(reply.encode());
        }
        let Request::Append { entries, .. } = request else {
            return None;
        };
        if !entries.is_empty() {
            self.0.lie_count.fetch_add(1, Ordering::Relaxed);
        }
        Some(Reply::Append(AppendReply::Done).encode())
    }

    /// Falsifies `frame`, a Raft message for member `to`, in the ways that a test has configured. Returns the message
    /// to send instead.
    fn falsify(&self, to: u64, frame: Bytes) -> Bytes {
        if !self.is_active() {
            return frame;
        }
        let Ok(mut request) = Request::decode(frame.clone()) else {
            return frame;
        };
        let mut falsified = false;
        for lie in &self.0.lies {
            falsified |= self.apply_lie(*lie, to, &mut request);
        }
        if !falsified {
            return frame;
        }
        self.0.lie_count.fetch_add(1, Ordering::Relaxed);
        request.encode()
    }

    fn apply_lie(&self, lie: Lie, to: u64, request: &mut Request) -> bool {
        match (lie, request) {
            (Lie::Forge, Request::Append { vote, entries, .. }) => replace_own_payloads(vote, entries, forged),
            (Lie::Fork { victim }, Request::Append { vote, entries, .. }) if victim == to => {
                replace_own_payloads(vote, entries, forged)
            }
            (Lie::Drop, Request::Append { vote, entries, .. }) => {
                replace_own_payloads(vote, entries, |_| EntryPayload::Blank)
            }
            (Lie::Replay, Request::Append { vote, entries, .. }) => {
                let mut earlier_payload = self.0.earlier_payload.lock();
                replace_own_payloads(vote, entries, |payload| {
                    let replacement = earlier_payload.clone().unwrap_or_else(|| payload.clone());
                    earlier_payload.get_or_insert_with(|| payload.clone());
                    EntryPayload::Normal(replacement)
                })
            }
            (Lie::ForgedRecords, Request::Chunk { records, .. }) => match records.first_mut() {
                Some((_, value)) => {
                    *value = flip_last_bit(value);
                    true
                }
                None => false,
            },
            (Lie::ForgedRoot, Request::Offer { meta, .. }) => {
                meta.state_root[0] ^= 1;
                true
            }
            (Lie::ForeignSnapshot, Request::Offer { meta, .. }) => {
                meta.incarnation += 1;
                true
            }
            (Lie::Alone { member }, Request::Append { vote, entries, .. }) => {
                replace_own_payloads(vote, entries, |_| EntryPayload::Membership(single_voter(member)))
            }
            (Lie::SnapshotAlone { member }, Request::Offer { meta, .. }) => {
                meta.membership = StoredMembership::new(*meta.membership.log_id(), single_voter(member));
                true
            }
            (Lie::SnapshotTerm { member }, Request::Offer { vote, meta, .. }) => {
                let term = vote.leader_id.term.saturating_add(1);
                *vote = Vote::new_committed(term, member);
                (meta.term, meta.bytes) = (term, u64::MAX);
                true
            }
            _ => false,
        }
    }
}

/// Returns a membership in which only `member` votes.
fn single_voter(member: u64) -> Membership {
    Membership::new_with_defaults(vec![BTreeSet::from([member])], [])
}

/// Replaces each application payload in `entries` that the leader of `vote` proposed itself with the result of
/// `falsify`. Returns whether there was one.
///
/// Payloads of earlier leaders are not changed, because other members may already have them. The recipient would then
/// differ from those members too, not only from this leader.
fn replace_own_payloads(vote: &Vote, entries: &mut [Entry], mut falsify: impl FnMut(&Payload) -> EntryPayload) -> bool {
    let mut falsified = false;
    for entry in entries {
        if term_of(&entry.log_id) != vote.leader_id.term {
            continue;
        }
        if let EntryPayload::Normal(payload) = &entry.payload {
            entry.payload = falsify(payload);
            falsified = true;
        }
    }
    falsified
}

fn forged(payload: &Payload) -> EntryPayload {
    EntryPayload::Normal(Payload {
        kind: payload.kind,
        bytes: flip_last_bit(&payload.bytes),
    })
}

/// Returns a copy of `bytes` with the last byte changed.
fn flip_last_bit(bytes: &Bytes) -> Bytes {
    let mut changed = bytes.to_vec();
    match changed.last_mut() {
        Some(last) => *last ^= 1,
        None => changed.push(1),
    }
    changed.into()
}

struct MaliciousTransport {
    honest: Arc<dyn Transport>,
    lies: Lies,
}

impl Transport for MaliciousTransport {
    fn call(&self, to: u64, frame: Bytes, timeout: Duration) -> Call<'_> {
        self.honest.call(to, self.lies.falsify(to, frame), timeout)
    }
}
