//! Helpers for tests of stores, and of code that uses this crate.

use std::collections::BTreeSet;
use std::future::Future;
use std::io;
use std::marker::PhantomData;
use std::sync::Arc;

use bytes::Bytes;
use futures::TryStreamExt;
use openraft::storage::RaftLogStorageExt;
use openraft::testing::log::{StoreBuilder, Suite};
use openraft::{RaftLogReader, StorageError};

use crate::apply::{OpenArgs, StateAdapter};
use crate::entry::kind_and_bytes;
use crate::frame::{AppendReply, Ballot, Malformed, Refusal, Reply, Request};
use crate::log::{FaultCell, LogAdapter};
use crate::snapshot::StateRootHasher;
use crate::types::{
    Entry, EntryPayload, KIND_APPLICATION, LogId, Membership, Payload, StoredMembership, TypeConfig, Vote, log_id,
};
use crate::{Committed, Fatal, Outcome, Progress, RecordsMut, SnapshotMeta, StateMachine, Storage, View};

/// A state machine that does nothing.
#[derive(Clone, Copy, Debug, Default)]
pub struct NoopStateMachine;

impl StateMachine for NoopStateMachine {
    fn apply(&mut self, _records: &mut dyn RecordsMut, _entry: Committed<'_>) -> Result<Outcome, Fatal> {
        Ok(Outcome::default())
    }

    fn published(&mut self, _applied: u64) {}

    fn restored(&mut self, _records: &dyn View, _index: u64) -> Result<(), Fatal> {
        Ok(())
    }

    fn names_of(&self, _key: &[u8], _value: &[u8]) -> Vec<(u8, Vec<u8>, Vec<u8>, Bytes)> {
        Vec::new()
    }
}

struct Builder<F, G>(F, PhantomData<fn() -> G>);

impl<F, G> StoreBuilder<TypeConfig, LogAdapter, StateAdapter, G> for Builder<F, G>
where
    F: Fn() -> (G, Arc<dyn Storage>) + Send + Sync,
    G: Send + Sync,
{
    fn build(&self) -> impl Future<Output = Result<(G, LogAdapter, StateAdapter), StorageError<TypeConfig>>> + Send {
        let (guard, store) = (self.0)();
        let open_adapters = || {
            let progress = Arc::new(Progress::default());
            let fault = Arc::new(FaultCell::default());
            let log = LogAdapter::open(Arc::clone(&store), Arc::clone(&progress), Arc::clone(&fault))?;
            let (state, _marks) = StateAdapter::open(OpenArgs {
                store: Arc::clone(&store),
                machine: Box::new(NoopStateMachine),
                progress,
                fault,
                chain_start: [0; 32],
                incarnation: 0,
                log: log.clone(),
            })?;
            Ok::<_, Fatal>((log, state))
        };
        let adapters =
            open_adapters().map_err(|fatal| StorageError::read(openraft::errors::ErrorSource::from_error(&fatal)));
        async move { adapters.map(|(log, state)| (guard, log, state)) }
    }
}

/// Runs openraft's storage suite. `open` returns an empty store, and a guard that must live as long as the store.
///
/// # Errors
/// openraft's message about the first failed test. Most tests panic instead.
pub async fn storage_suite<G: Send + Sync>(
    open: impl Fn() -> (G, Arc<dyn Storage>) + Send + Sync,
) -> Result<(), String> {
    let builder = Builder(open, PhantomData);
    let (_guard, log, _state) = builder.build().await.map_err(|error| error.to_string())?;
    check_omitted_payload(log).await.map_err(|error| error.to_string())?;
    Suite::test_all(builder).await.map_err(|error| error.to_string())
}

/// Checks that openraft gets an entry without its payload for applying, and that the payload can be read again.
async fn check_omitted_payload(mut log: LogAdapter) -> Result<(), io::Error> {
    let entry = Entry {
        log_id: log_id(1, 0),
        payload: EntryPayload::Normal(Payload {
            kind: KIND_APPLICATION,
            bytes: vec![7; 1 << 20].into(),
        }),
    };
    log.blocking_append([entry.clone()]).await.map_err(io::Error::other)?;
    let streamed: Vec<Entry> = log.entries_stream(..).await.try_collect().await?;
    match &*streamed {
        [only] if kind_and_bytes(&only.payload).1.is_empty() && log.with_payload(only.clone())? == entry => Ok(()),
        _ => Err(io::Error::other(
            "an entry still has its payload, or the payload cannot be read again",
        )),
    }
}

/// Decodes a request as a member does, and encodes it again: for fuzzing.
///
/// # Errors
/// [`Malformed`].
pub fn reencoded_request(frame: Bytes) -> Result<Bytes, Malformed> {
    Request::decode(frame).map(|request| request.encode())
}

/// Decodes a reply as a member does, and encodes it again: for fuzzing.
///
/// # Errors
/// [`Malformed`].
pub fn reencoded_reply(frame: Bytes) -> Result<Bytes, Malformed> {
    Reply::decode(frame).map(|reply| reply.encode())
}

/// Decodes snapshot metadata as a member does, and encodes it again, for fuzzing.
pub fn reencoded_meta(bytes: &[u8]) -> Option<Bytes> {
    SnapshotMeta::decode(bytes).map(|meta| meta.encode())
}

/// Returns the frame in which a leader of `term` appends `entry` after `previous`, each given as term and index.
pub fn append(term: u64, leader: u64, previous: (u64, u64), entry: (u64, u64)) -> Bytes {
    append_frame(term, leader, previous, entry, None)
}

/// Returns a frame like [`append`] that also claims that the entry `commit` is committed.
pub fn append_committed(term: u64, leader: u64, previous: (u64, u64), entry: (u64, u64), commit: (u64, u64)) -> Bytes {
    append_frame(term, leader, previous, entry, Some(log_id(commit.0, commit.1)))
}

fn append_frame(term: u64, leader: u64, previous: (u64, u64), entry: (u64, u64), commit: Option<LogId>) -> Bytes {
    let append = Request::Append {
        vote: Vote::new_committed(term, leader),
        previous: Some(log_id(previous.0, previous.1)),
        commit,
        entries: vec![Entry {
            log_id: log_id(entry.0, entry.1),
            payload: EntryPayload::Blank,
        }],
    };
    append.encode()
}

/// Returns a heartbeat of a leader of `term`, after the entry `previous`, given as term and index.
pub fn heartbeat(term: u64, leader: u64, previous: Option<(u64, u64)>) -> Bytes {
    let append = Request::Append {
        vote: Vote::new_committed(term, leader),
        previous: previous.map(|(term, index)| log_id(term, index)),
        commit: None,
        entries: Vec::new(),
    };
    append.encode()
}

/// Returns a frame in which a leader of `term` offers the snapshot of [`meta`] with `evidence`.
pub fn offer(term: u64, leader: u64, evidence: &'static [u8]) -> Bytes {
    let offer = Request::Offer {
        vote: Vote::new_committed(term, leader),
        transfer: 1,
        meta: Box::new(SnapshotMeta {
            incarnation: 0,
            term,
            ..example_meta()
        }),
        evidence: Bytes::from_static(evidence),
    };
    offer.encode()
}

/// Returns a frame in which a leader of `term` offers a snapshot without records up to the entry `last`, given as term
/// and index.
pub fn offer_empty(term: u64, leader: u64, last: (u64, u64), evidence: &'static [u8]) -> Bytes {
    let offer = Request::Offer {
        vote: Vote::new_committed(term, leader),
        transfer: 1,
        meta: Box::new(SnapshotMeta {
            incarnation: 0,
            term: last.0,
            index: last.1,
            state_root: StateRootHasher::default().finish(),
            records: 0,
            bytes: 0,
            ..example_meta()
        }),
        evidence: Bytes::from_static(evidence),
    };
    offer.encode()
}

/// Returns the frame with the only chunk of the empty snapshot that [`offer_empty`] offers.
pub fn last_chunk() -> Bytes {
    let chunk = Request::Chunk {
        transfer: 1,
        number: 0,
        last: true,
        records: Vec::new(),
    };
    chunk.encode()
}

/// Returns the reply of a voter that has already voted for `other` in the term of the request.
///
/// # Errors
/// [`Malformed`].
pub fn vote_denial(request: Bytes, other: u64) -> Result<Bytes, Malformed> {
    let reply = match Request::decode(request)? {
        Request::Vote(ballot) | Request::PreVote(ballot) => Reply::Vote {
            vote: Vote::new(ballot.vote.leader_id.term, other),
            granted: false,
            last: None,
        },
        _ => Reply::Refused(Refusal::Inconsistent),
    };
    Ok(reply.encode())
}

/// Decodes a reply to an append request. Returns the term and the index of the later leader that it names, if any.
///
/// # Errors
/// [`Malformed`].
pub fn other_leader(reply: Bytes) -> Result<Option<(u64, u64)>, Malformed> {
    Ok(match Reply::decode(reply)? {
        Reply::Append(AppendReply::HigherVote(vote)) => Some((vote.leader_id.term, vote.leader_id.voted_for)),
        _ => None,
    })
}

/// Returns the reply of a follower that knows of a leader elected in `term`.
pub fn later_leader(term: u64, leader: u64) -> Bytes {
    Reply::Append(AppendReply::HigherVote(Vote::new_committed(term, leader))).encode()
}

/// Returns the refusal in a reply, or `None` if the frame was not refused.
///
/// # Errors
/// [`Malformed`].
pub fn refusal(reply: Bytes) -> Result<Option<Refusal>, Malformed> {
    Ok(match Reply::decode(reply)? {
        Reply::Refused(refusal) => Some(refusal),
        _ => None,
    })
}

/// Returns the encoded metadata of an example snapshot of a cluster with three members.
pub fn meta() -> Bytes {
    example_meta().encode()
}

fn example_meta() -> SnapshotMeta {
    let voters: BTreeSet<u64> = (1..=3).collect();
    SnapshotMeta {
        incarnation: 1,
        index: 256,
        term: 3,
        chain: [4; 32],
        state_root: [5; 32],
        records: 6,
        bytes: 7,
        membership: StoredMembership::new(Some(log_id(1, 1)), Membership::new_with_defaults(vec![voters], [])),
    }
}

/// Returns one frame of each type.
pub fn frames() -> Vec<Bytes> {
    let vote = Vote::new_committed(3, 1);
    let ballot = Ballot {
        vote: Vote::new(4, 2),
        last: Some(log_id(1, 2)),
    };
    let payload = Payload {
        kind: KIND_APPLICATION,
        bytes: Bytes::from_static(b"payload"),
    };
    let requests = [
        Request::Append {
            vote,
            previous: Some(log_id(2, 4)),
            commit: Some(log_id(1, 1)),
            entries: vec![Entry {
                log_id: log_id(3, 5),
                payload: EntryPayload::Normal(payload),
            }],
        },
        Request::Vote(ballot.clone()),
        Request::PreVote(ballot),
        Request::Offer {
            vote,
            transfer: 7,
            meta: Box::new(example_meta()),
            evidence: Bytes::from_static(b"evidence"),
        },
        Request::Chunk {
            transfer: 7,
            number: 0,
            last: true,
            records: vec![(b"k".to_vec(), Bytes::from_static(b"v"))],
        },
    ];
    let replies = [
        Reply::Append(AppendReply::HigherVote(Vote::new(9, 3))),
        Reply::Vote {
            vote: Vote::new(9, 3),
            granted: true,
            last: Some(log_id(1, 1)),
        },
        Reply::Accepted,
        Reply::Installed { vote },
        Reply::Refused(Refusal::NoRoom),
    ];
    let requests = requests.iter().map(Request::encode);
    requests.chain(replies.iter().map(Reply::encode)).collect()
}
