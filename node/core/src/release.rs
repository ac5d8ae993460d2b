//! The release path: catch up, decide, record, release. Decisions that wait at the same time share one audit sync and
//! one signature.

use crate::fragments::{CheckFault, own_fragment, unproven_fragment};
use crate::member::{Member, count, error};
use crate::message_memory::{ReplyReservation, is_large};
use crate::requests::Client;
use bytes::Bytes;
use std::sync::Arc;
use std::time::Duration;
use symbolon_consensus::{Sample, UnappliedEntry};
use symbolon_crypto::Hash;
use symbolon_custody::caller::Caller;
use symbolon_custody::freshness::{Deadline, RequestDependencies, is_harmless};
use symbolon_custody::gate::{self, DecisionContext, GrantError, Receipt, Recorded, ReleaseGrant, Requester, Ruling};
use symbolon_custody::login::Login;
use symbolon_custody::replies::{ReplyTree, body, leaf_of, receipt_leaf, refusal_error};
use symbolon_state::Fault;
use symbolon_state::query;
use symbolon_state::records::VersionRecord;
use symbolon_wire::path::Path;
use symbolon_wire::reply::{ReleasedFragment, ResponseFrame, encode_response};
use symbolon_wire::v1::{self, response};
use symbolon_wire::{Code, tls};
use tokio::sync::{mpsc, oneshot};

/// The maximum number of access decisions that share one disk sync of the audit log, and one signature over their
/// replies.
const GROUP_MAX: usize = 256;
/// How many times other tasks may run before a group is closed: once for the requests that the node has received, and
/// once for those that are still in the socket.
const GROUP_YIELDS: usize = 2;
/// The lowest format version that a client must support to read from a replacement node, which has taken over another
/// node's seat.
const FORMAT_WITH_SEATS: u32 = 3;
/// The maximum number of access decisions that wait to be written to the audit log. Beyond it the node answers
/// `Overloaded`.
const WAITING_MAX: usize = 4_096;

/// One request for a fragment.
pub(crate) struct Read {
    client: Client,
    login: Option<Arc<Login>>,
    request_hash: Hash,
    /// The newest format version that the client knows.
    formats: u32,
    /// The value of `context.secrets` in policies: how many different secrets the client has requested in this hour.
    secrets_requested: u32,
    request: v1::ReadRequest,
    deadline: Deadline,
}

/// A client's request whose response is held back until the access decision is in the audit log.
enum PendingRequest {
    /// A read, which releases a fragment.
    Release {
        read: Box<Read>,
        decision_revision: u64,
        respond: oneshot::Sender<ResponseFrame>,
    },
    /// A request whose response contains no key material.
    Answer(oneshot::Sender<Result<Recorded, v1::Error>>),
}

/// An access decision that is queued for the audit log, and the request that waits for it to be recorded.
struct Job {
    ruling: Ruling,
    request: PendingRequest,
}

/// The sending side of the queue of access decisions that wait for the audit log. One task records them in groups.
pub(crate) struct DecisionSender {
    jobs: mpsc::Sender<Job>,
}

impl Read {
    fn asker(&self) -> Requester<'_> {
        Requester {
            client_key: &self.client.key,
            login: self.login.as_deref(),
            source: self.client.source,
            tls_group: tls::GROUP,
            request_hash: &self.request_hash,
            purpose: &self.request.purpose,
            secrets: self.secrets_requested,
        }
    }

    /// Evaluates policy for this read.
    fn evaluate(&self, context: &DecisionContext<'_>) -> Result<Ruling, Fault> {
        gate::decide_read(context, &self.asker(), &self.request.path, self.request.version)
    }
}

/// The receiving side of the queue of access decisions that wait for the audit log.
pub(crate) struct DecisionReceiver(mpsc::Receiver<Job>);

impl DecisionSender {
    /// Creates the queue of access decisions that wait for the audit log. Pass the receiver to [`work`], which records
    /// them.
    pub(crate) fn new() -> (Self, DecisionReceiver) {
        let (jobs, queue) = mpsc::channel(WAITING_MAX);
        (Self { jobs }, DecisionReceiver(queue))
    }

    /// Answers one read. A response with a large value holds its memory reservation until the client has read it.
    pub(crate) async fn read(
        &self,
        member: &Arc<Member>,
        client: Client,
        (request_hash, formats): (Hash, u32),
        request: v1::ReadRequest,
    ) -> (ResponseFrame, Option<ReplyReservation>) {
        let mut read = Box::new(Read {
            login: client.login.load_full(),
            secrets_requested: member.count_requested_secrets(&client, Some(&request.path)),
            client,
            request_hash,
            formats,
            request,
            deadline: Deadline::start(member.host.boot_ms()),
        });
        let (ruling, decision_revision, reservation) = match self.decide(member, &mut read).await {
            Ok(decision) => decision,
            Err(error) => return (error_frame(error), None),
        };
        let (respond, response) = oneshot::channel();
        let queued = self.enqueue(Job {
            ruling,
            request: PendingRequest::Release {
                read,
                decision_revision,
                respond,
            },
        });
        if let Err(error) = queued {
            return (error_frame(error), None);
        }
        (
            response.await.unwrap_or_else(|_| error_frame(stopping_error())),
            reservation,
        )
    }

    /// Catches up with the log and evaluates policy for the read. The resulting decision contains the secret version's
    /// ciphertext. If that is large and no memory is reserved for it yet, this drops the decision, reserves memory, and
    /// decides again.
    async fn decide(
        &self,
        member: &Member,
        read: &mut Read,
    ) -> Result<(Ruling, u64, Option<ReplyReservation>), v1::Error> {
        let mut reservation: Option<ReplyReservation> = None;
        loop {
            read.deadline = Deadline::start(member.host.boot_ms());
            let dependencies = ReadDependencies::new(member, &read.client, &read.request.path);
            catch_up(member, read.request.min_index, read.deadline, dependencies.as_ref()).await?;
            let result = member.with_context(|context, decision_revision| {
                read.evaluate(context).map(|ruling| (ruling, decision_revision))
            });
            let (ruling, decision_revision) = result?.map_err(unreadable_state_error)?;
            let bytes = ruling.ciphertext_bytes();
            if !is_large(bytes) || reservation.as_ref().is_some_and(|reserved| reserved.bytes >= bytes) {
                return Ok((ruling, decision_revision, reservation));
            }
            drop((ruling, reservation.take()));
            let reserved = member
                .memory_budgets
                .reserve_for_reply(&read.client.budgets, bytes)
                .await;
            reservation = Some(reserved.map_err(|_| {
                error(
                    Code::Overloaded,
                    "too many large responses are waiting for clients to read them",
                    "try again after a pause, with fewer at once",
                )
            })?);
        }
    }

    /// Records the decision on a request whose response contains no key material, and waits until it is in the audit
    /// log.
    pub(crate) async fn record_decision(&self, ruling: Ruling) -> Result<Recorded, v1::Error> {
        let (respond, response) = oneshot::channel();
        self.enqueue(Job {
            ruling,
            request: PendingRequest::Answer(respond),
        })?;
        response.await.unwrap_or_else(|_| Err(stopping_error()))
    }

    fn enqueue(&self, job: Job) -> Result<(), v1::Error> {
        self.jobs.try_send(job).map_err(|send_error| match send_error {
            mpsc::error::TrySendError::Full(_) => error(
                Code::Overloaded,
                format!("{WAITING_MAX} decisions wait already"),
                "try again after a pause",
            ),
            mpsc::error::TrySendError::Closed(_) => stopping_error(),
        })
    }
}

/// The principal and the secret that a read depends on. The node looks them up before it waits for recent log entries
/// to be applied, so that the read does not wait for unrelated writes.
pub(crate) struct ReadDependencies<'a> {
    caller: Caller,
    path: &'a str,
    secret: Option<symbolon_wire::ids::SecretId>,
}

impl<'a> ReadDependencies<'a> {
    fn new(member: &Member, client: &Client, path: &'a str) -> Option<Self> {
        // The dependencies matter only while some accepted entries are not applied yet.
        let progress = member.consensus.progress();
        if progress.has_reached(progress.sample()) {
            return None;
        }
        let lookup = member.with_context(|context, _| {
            let caller = Caller::find(context, &client.key, client.login.load().as_deref()).ok()??;
            let parsed = Path::parse(path).ok()?;
            let lookup = query::secret_at(context.view, caller.subject.tenant, &parsed).ok()?;
            Some((caller, lookup.map(|(id, _)| id)))
        });
        let (caller, secret) = lookup.ok().flatten()?;
        Some(Self { caller, path, secret })
    }

    fn interest(&self) -> RequestDependencies<'_> {
        RequestDependencies {
            client_key: &self.caller.client_key,
            principal: Some(self.caller.subject.id),
            path: self.path,
            secret: self.secret,
        }
    }
}

/// Waits until this node has applied enough of the replicated log to make an access decision (docs/specs/release.md).
///
/// It always waits for log index `min_index`. It also waits for all entries that the node has accepted so far. That
/// second wait is skipped if no unapplied entry affects `dependencies`, the data on which the decision depends.
pub(crate) async fn catch_up(
    member: &Member,
    min_index: u64,
    deadline: Deadline,
    dependencies: Option<&ReadDependencies<'_>>,
) -> Result<(), v1::Error> {
    if let Some(code) = member.serving_state().rejection_code() {
        return Err(error(
            code,
            format!("node {} {}", member.node, member.serving_state().reason()),
            "",
        ));
    }
    let progress = member.consensus.progress();
    let sample: Sample = progress.sample();
    let can_skip_wait = dependencies.is_some_and(|dependencies| {
        let interest = dependencies.interest();
        let check = |entry: &UnappliedEntry| is_harmless(entry.kind, &entry.payload, &interest);
        member.consensus.check_unapplied_entries(sample, check)
    });
    let time_left = || Duration::from_millis(deadline.remaining_ms(member.host.boot_ms()));
    if !can_skip_wait {
        progress
            .wait_applied(sample, time_left())
            .await
            .map_err(|timeout| not_fresh_error(member, timeout.target, timeout.applied))?;
    }
    if progress.applied() < min_index {
        let reached = progress.wait_index(min_index, time_left()).await;
        reached.map_err(|timeout| not_fresh_error(member, timeout.target, timeout.applied))?;
    }
    Ok(())
}

fn not_fresh_error(member: &Member, target: u64, applied: u64) -> v1::Error {
    count(&member.counters.not_fresh);
    let message = format!(
        "node {} did not reach log index {target} in time: it has applied {applied}",
        member.node
    );
    error(Code::NotFresh, message, "try again; if it stays, see: symbolon status")
}

fn stopping_error() -> v1::Error {
    error(Code::Overloaded, "the node is stopping", "ask another node")
}

/// Returns the error that a client gets when this node cannot read the replicated state. The details go to the node's
/// diagnostic log, and the client learns only that the node is at fault.
pub(crate) fn unreadable_state_error(fault: Fault) -> v1::Error {
    tracing::error!(%fault, "failed to read the state");
    error(Code::Internal, "the node cannot read its state", "ask another node")
}

/// Encodes an error as a response frame.
pub fn error_frame(error: v1::Error) -> ResponseFrame {
    encode_response(
        &v1::Response {
            result: Some(response::Result::Error(error)),
        },
        None,
    )
}

/// Runs the task that writes queued access decisions to the audit log in groups, and then releases the fragments of the
/// permitted reads.
pub(crate) async fn work(member: Arc<Member>, DecisionReceiver(mut queue): DecisionReceiver) {
    let mut jobs = Vec::with_capacity(GROUP_MAX);
    while queue.recv_many(&mut jobs, GROUP_MAX).await > 0 {
        collect_concurrent_decisions(&mut queue, &mut jobs).await;
        let (rulings, requests): (Vec<Ruling>, Vec<PendingRequest>) =
            jobs.drain(..).map(|job| (job.ruling, job.request)).unzip();
        count(&member.counters.groups);
        let notable: Vec<_> = rulings.iter().filter_map(Ruling::notification).collect();
        match gate::record(member.audit.as_ref(), rulings).await {
            Ok(recorded) => {
                notable
                    .into_iter()
                    .for_each(|(leaf, missing)| member.permission_events.handle_notable_decision(leaf, missing));
                finish_group(&member, recorded.into_iter().zip(requests)).await;
            }
            Err(refused) => {
                tracing::error!(%refused, "nothing is released without an audit record");
                let error = error(Code::DiskFull, refused.to_string(), "free space on the node's disk");
                for request in requests {
                    request.fail(error.clone());
                }
            }
        }
    }
}

/// Lets requests that have already arrived join a group of decisions, so that they need no disk sync and no signature of
/// their own. A single decision means that the node is not busy, so it is not delayed.
async fn collect_concurrent_decisions(queue: &mut mpsc::Receiver<Job>, jobs: &mut Vec<Job>) {
    for _ in 0..GROUP_YIELDS {
        if jobs.len() == 1 || jobs.len() >= GROUP_MAX {
            return;
        }
        tokio::task::yield_now().await;
        let room = GROUP_MAX - jobs.len();
        jobs.extend(std::iter::from_fn(|| queue.try_recv().ok()).take(room));
    }
}

impl PendingRequest {
    fn fail(self, error: v1::Error) {
        // The client may have gone.
        match self {
            Self::Release { respond, .. } => drop(respond.send(error_frame(error))),
            Self::Answer(respond) => drop(respond.send(Err(error))),
        }
    }
}

/// A reply to a read, with its decrypted fragment, that waits to be signed. One signature covers a whole group of
/// replies.
struct UnsignedReply {
    reply: v1::ReadReply,
    fragment: ReleasedFragment,
    /// Two leaves for the Merkle tree that the node signs: the hash of the reply, and the hash of its receipt, which
    /// identifies the read's audit entry.
    leaves: (Hash, Hash),
    respond: oneshot::Sender<ResponseFrame>,
}

/// Responds to a group of requests whose access decisions are now in the audit log.
async fn finish_group(member: &Arc<Member>, recorded: impl Iterator<Item = (Recorded, PendingRequest)>) {
    let mut group = Vec::new();
    for (recorded, request) in recorded {
        match request {
            PendingRequest::Answer(respond) => drop(respond.send(Ok(recorded))),
            PendingRequest::Release {
                read,
                decision_revision: sensitive,
                respond,
            } => {
                let (permit, receipt) = match recorded {
                    Recorded::Permitted(permit, receipt) => (permit, receipt),
                    Recorded::Refused(refusal, receipt) => {
                        count(&member.counters.denials);
                        drop(respond.send(error_frame(refusal_error(refusal, &receipt))));
                        continue;
                    }
                    // A read is never answered without key material.
                    Recorded::Answered(..) | Recorded::MaySign(..) => continue,
                };
                // Step 5: if an entry that the decision may depend on was applied since, decide again.
                let published = member.published.load();
                if published.decision_revision != sensitive && !still_allowed(member, &read, &permit) {
                    if let Err((error, respond)) = member.releases.decide_again(member, read, respond).await {
                        drop(respond.send(error_frame(error)));
                    }
                    continue;
                }
                match release(member, &read, permit, &receipt, published.applied) {
                    Ok((reply, fragment, leaves)) => group.push(UnsignedReply {
                        reply,
                        fragment,
                        leaves,
                        respond,
                    }),
                    Err(error) => drop(respond.send(error_frame(error))),
                }
            }
        }
    }
    if !group.is_empty() {
        sign_and_send(member, group);
    }
}

impl DecisionSender {
    /// Evaluates policy for a read again, because the replicated state has changed since the first decision. The new
    /// decision is written to the audit log too.
    async fn decide_again(
        &self,
        member: &Member,
        read: Box<Read>,
        respond: oneshot::Sender<ResponseFrame>,
    ) -> Result<(), (v1::Error, oneshot::Sender<ResponseFrame>)> {
        let result = member.with_context(|context, decision_revision| {
            read.evaluate(context).map(|ruling| (ruling, decision_revision))
        });
        let (ruling, decision_revision) = match result {
            Ok(Ok(decision)) => decision,
            Ok(Err(fault)) => return Err((unreadable_state_error(fault), respond)),
            Err(error) => return Err((error, respond)),
        };
        let job = Job {
            ruling,
            request: PendingRequest::Release {
                read,
                decision_revision,
                respond,
            },
        };
        // A full queue must not hold up the task that empties it.
        match self.jobs.try_send(job) {
            Ok(()) => Ok(()),
            Err(mpsc::error::TrySendError::Full(job) | mpsc::error::TrySendError::Closed(job)) => {
                job.request.fail(error(
                    Code::Overloaded,
                    "too many decisions wait",
                    "try again after a pause",
                ));
                Ok(())
            }
        }
    }
}

fn still_allowed(member: &Member, read: &Read, permit: &gate::Permit) -> bool {
    let result = member.with_context(|context, _| read.evaluate(context));
    matches!(result, Ok(Ok(ruling)) if permit.is_confirmed_by(&ruling))
}

/// Decrypts the fragment for a permitted read. Returns the unsigned reply, the fragment, and two Merkle leaf hashes to
/// sign: that of the reply, and that of `receipt`, which identifies the read's audit entry.
fn release(
    member: &Member,
    read: &Read,
    permit: gate::Permit,
    receipt: &Receipt,
    applied: u64,
) -> Result<(v1::ReadReply, ReleasedFragment, (Hash, Hash)), v1::Error> {
    let grant = ReleaseGrant::new(permit, receipt, read.deadline, member.host.boot_ms()).map_err(|grant_error| {
        match grant_error {
            GrantError::TooLate => {
                count(&member.counters.not_fresh);
                error(
                    Code::NotFresh,
                    format!("node {} took too long", member.node),
                    "try again",
                )
            }
            GrantError::Mismatch => error(Code::Internal, grant_error.to_string(), ""),
        }
    })?;

    let no_fragment = |reason: String| error(Code::NoValidFragment, reason, "another node may hold one");
    let holder = member.holder.load_full();
    let holder = holder.ok_or_else(|| error(Code::Sealed, format!("node {} is sealed", member.node), ""))?;
    let unreadable = |fault: CheckFault| {
        tracing::error!(%fault, "failed to read a local fragment");
        error(Code::Internal, "the node cannot read its fragment", "ask another node")
    };
    let record = grant.record().clone();
    let epoch = member.epochs.get(record.epoch);
    let point = epoch.and_then(|epoch| member.epochs.point(epoch, member.node));
    if read.formats < FORMAT_WITH_SEATS && point != Some(member.node) {
        let reason =
            "holds the fragment in the seat of a node that it replaced, which this client's build does not support";
        return Err(no_fragment(format!("node {} {reason}", member.node)));
    }

    let stored_fragment = own_fragment(member, &holder, &record).map_err(unreadable)?;
    let unproven = read.request.unproven;
    #[cfg(feature = "sabotage")]
    let unproven = unproven || symbolon_sabotage::Bug::UnprovenServed.on();
    let released = if let Some(at_rest) = stored_fragment {
        holder.release(grant, &at_rest)
    } else {
        let stored = unproven_fragment(member, &record).map_err(|fault| unreadable(fault.into()))?;
        match stored {
            Some(stored) if unproven => holder.release_unproven(grant, &stored),
            Some(_) => {
                let reason = format!("the fragment of node {} is repaired, and cannot be proven", member.node);
                return Err(no_fragment(reason));
            }
            None => {
                return Err(no_fragment(format!(
                    "node {} holds no fragment that passes verification",
                    member.node
                )));
            }
        }
    };
    let released = released.map_err(|error| no_fragment(error.to_string()))?;
    count(&member.counters.releases);

    let reply = build_reply(member, read, &record, &released.hash, receipt, applied)?;
    #[cfg(feature = "sabotage")]
    let (reply, released) = member.malice.falsify_read(&read.request.path, reply, released);
    let leaf = leaf_of(&member.boot.signer, &read.client.key, &read.request_hash, &reply);
    let leaf = leaf.ok_or_else(|| error(Code::Internal, "a reply has no leaf", ""))?;
    let receipt_hash = receipt_leaf(
        &member.boot.signer,
        &read.request_hash,
        receipt.index(),
        receipt.leaf_hash(),
    );
    Ok((reply, released.fragment, (leaf, receipt_hash)))
}

fn build_reply(
    member: &Member,
    read: &Read,
    record: &VersionRecord,
    fragment_hash: &Hash,
    receipt: &Receipt,
    applied: u64,
) -> Result<v1::ReadReply, v1::Error> {
    // The view may be a batch ahead of the published state.
    let state_index = applied.max(record.log_index);
    let (anchor_index, anchor_chain) = member.anchor(state_index).map_err(|fault| {
        tracing::error!(%fault, "failed to read the hash chain");
        error(Code::Internal, "the node cannot read its log", "ask another node")
    })?;
    Ok(v1::ReadReply {
        node: member.node.into(),
        boot_counter: member.boot.signer.boot_counter,
        record_hash: record.record_hash.clone(),
        epoch: record.epoch,
        fragment_hash: Bytes::copy_from_slice(fragment_hash),
        state_index,
        record_index: record.log_index,
        record_chain: record.chain.clone(),
        anchor_index,
        anchor_chain: Bytes::copy_from_slice(&anchor_chain),
        version: record.version,
        audit_index: receipt.index(),
        audit_leaf: Bytes::copy_from_slice(receipt.leaf_hash()),
        body: read.request.body.then(|| body(record)),
        ..v1::ReadReply::default()
    })
}

/// Signs a group of read replies with one signature, and sends each reply with its Merkle path.
fn sign_and_send(member: &Member, group: Vec<UnsignedReply>) {
    let leaves: Vec<(Hash, Hash)> = group.iter().map(|unsigned| unsigned.leaves).collect();
    let tree = ReplyTree::with_receipts(&leaves);
    let signing_result = member.boot.signing.sign(&tree.statement(&member.boot.signer));
    let size = 2 * leaves.len() as u64;
    for (index, unsigned) in (0_u64..).step_by(2).zip(group) {
        let UnsignedReply {
            mut reply,
            fragment,
            respond,
            ..
        } = unsigned;
        let frame = match (&signing_result, tree.path(index)) {
            (Ok(signature), Some(path)) => {
                reply.group_size = size;
                reply.group_index = index;
                reply.group_path = path.iter().map(|hash| Bytes::copy_from_slice(hash)).collect();
                reply.group_signature = Bytes::copy_from_slice(signature);
                encode_response(
                    &v1::Response {
                        result: Some(response::Result::Read(reply)),
                    },
                    Some(&fragment),
                )
            }
            _ => error_frame(error(Code::Internal, "the node cannot sign", "ask another node")),
        };
        // The client may have disconnected. The audit log still says that it could read the secret.
        drop(respond.send(frame));
    }
}
