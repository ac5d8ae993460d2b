//! Requests other than reading a value. For data on which the cluster agrees, the client asks t nodes and compares
//! their answers, as it does for values (docs/specs/audit.md). For a node's own data, it asks that node.

use crate::client::{Client, Inner};
use crate::error::{Error, Misdeed};
use crate::failure_summary::{AttemptSummary, as_request_rejection, error_from_failures};
use crate::limits::{FRESH_WITHIN, OTHERS_WITHIN, TIMES_APART_MS_MAX};
use crate::node::{Failure, Node};
use crate::random;
use crate::round::{Agreement, Event, Round, find_agreement};
use crate::submit::Submitted;
use bytes::Bytes;
use futures::future::join_all;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;
use symbolon_crypto::provider::AwsLc;
use symbolon_wire::ids::PrincipalId;
use symbolon_wire::limits::LIST_MAX;
use symbolon_wire::operators::Operators;
use symbolon_wire::path::{BadPath, Path};
use symbolon_wire::v1::command_body::Payload;
use symbolon_wire::v1::request::Kind;
use symbolon_wire::v1::response::Result as Answer;
use symbolon_wire::{Code, Message, v1};
use tokio::task::JoinSet;
use tokio::time::Instant;

/// A reply type that can be extracted from one variant of [`Answer`].
pub(crate) trait FromAnswer: Message + Default + Sized + Send + 'static {
    fn of(answer: Answer) -> Option<Self>;
}

/// A reply that is the same from every node in the same state, so that the replies of several nodes can be compared.
pub(crate) trait ReplicatedReply: FromAnswer {
    fn state_index(&self) -> u64;
    /// Returns the reply without the fields that may differ between nodes that agree, such as the index up to which the
    /// node has applied the log.
    fn without_index(self) -> Self;
}

macro_rules! from_answer {
    ($($reply:ty = $variant:ident;)*) => {
        $(impl FromAnswer for $reply {
            fn of(answer: Answer) -> Option<Self> {
                match answer { Answer::$variant(reply) => Some(reply), _ => None }
            }
        })*
    };
}

macro_rules! replicated_reply {
    ($($reply:ty;)*) => {
        $(impl ReplicatedReply for $reply {
            fn state_index(&self) -> u64 { self.state_index }
            fn without_index(self) -> Self { Self { state_index: 0, ..self } }
        })*
    };
}

from_answer! {
    v1::RightsReply = Rights;
    v1::AttemptsReply = Attempts;
    v1::HoldersReply = Holders;
    v1::ListReply = List;
    v1::MetadataReply = Metadata;
    v1::PoliciesReply = Policies;
    v1::PrincipalsReply = Principals;
    v1::ResolveReply = Resolve;
    v1::StatusReply = Status;
    v1::LostFragmentsReply = LostFragments;
    v1::AuditReply = Audit;
    v1::AnchorReply = Anchor;
    v1::ProofReply = Proof;
    v1::WatchReply = Watch;
    v1::OutcomesReply = Outcomes;
    v1::OperatorsReply = Operators;
    v1::IssuersReply = Issuers;
    v1::RevokedReply = Revoked;
    v1::AuthoritiesReply = Authorities;
    v1::IssueReply = Issue;
    v1::CaReply = Ca;
    v1::CertificatesReply = Certificates;
    v1::CertificateTermsReply = CertificateTerms;
    v1::X509Reply = X509;
    v1::Reported = Reported;
    v1::Submitted = Submitted;
    v1::RostersReply = Rosters;
}

replicated_reply! {
    v1::HoldersReply;
    v1::ListReply;
    v1::MetadataReply;
    v1::PoliciesReply;
    v1::PrincipalsReply;
    v1::OperatorsReply;
    v1::IssuersReply;
    v1::RevokedReply;
    v1::AuthoritiesReply;
    v1::CaReply;
    v1::CertificatesReply;
    v1::CertificateTermsReply;
}

impl ReplicatedReply for v1::ResolveReply {
    fn state_index(&self) -> u64 {
        self.state_index
    }

    fn without_index(self) -> Self {
        Self {
            state_index: 0,
            log_time_ms: 0,
            ..self
        }
    }
}

impl Client {
    /// Lists one page of the folder at `path`: at most `limit` names that sort after `after`. An empty path lists the
    /// top-level folder.
    ///
    /// # Errors
    /// [`Code::BadPath`]; node errors as for [`Client::get`].
    pub async fn list(&self, path: &str, after: &str, limit: u32) -> Result<v1::ListReply, Error> {
        if !path.is_empty() {
            parse_path(path)?;
        }
        let limit = limit.min(LIST_MAX);
        let (path, after) = (path.to_owned(), after.to_owned());
        self.inner()
            .ask_quorum(
                &format!("list {}", if path.is_empty() { "/" } else { &path }),
                |nonce, min_index| {
                    Kind::List(v1::ListRequest {
                        nonce,
                        path: path.clone(),
                        min_index,
                        after: after.clone(),
                        limit,
                    })
                },
            )
            .await
    }

    /// Returns the metadata and versions of the secret at `path`.
    ///
    /// # Errors
    /// As [`Client::list`].
    pub async fn metadata(&self, path: &str) -> Result<v1::MetadataReply, Error> {
        let path = parse_path(path)?.as_str().to_owned();
        self.inner()
            .ask_quorum(&format!("look at {path}"), |nonce, min_index| {
                Kind::Metadata(v1::MetadataRequest {
                    nonce,
                    path: path.clone(),
                    min_index,
                })
            })
            .await
    }

    /// Returns the current operators, derived from the genesis roster through signed changes.
    ///
    /// # Errors
    /// Node errors as for [`Client::get`]; [`Code::NotTheNode`] if a change lacks a required signature.
    pub async fn operators(&self) -> Result<Operators, Error> {
        Ok(self.changes_of_operators().await?.1)
    }

    /// Returns the names of the operators who have been removed.
    ///
    /// # Errors
    /// As for [`Client::operators`].
    pub async fn removed_operators(&self) -> Result<BTreeSet<String>, Error> {
        let (changes, current) = self.changes_of_operators().await?;
        let mut operators = Operators::of_roster(self.inner().net.rosters.genesis());
        let mut names = BTreeSet::new();
        for change in changes {
            names.extend(operators.list.iter().map(|operator| operator.name.clone()));
            let next = operators.through(&[change], &AwsLc);
            operators = next.map_err(|error| Error::new(Code::Internal, error.to_string()))?;
        }
        names.retain(|name| current.list.iter().all(|operator| operator.name != *name));
        Ok(names)
    }

    /// Fetches and verifies every change of operators since genesis. Returns the changes and the current operators.
    pub(crate) async fn changes_of_operators(&self) -> Result<(Vec<v1::Command>, Operators), Error> {
        let genesis = self.inner().net.rosters.genesis();
        let build_request = |_, min_index| Kind::Operators(v1::OperatorsRequest { min_index });
        let reply = match self.inner().ask_quorum("show the operators", build_request).await {
            Ok(reply) => reply,
            // Nodes of earlier builds know only the operators of the genesis roster.
            Err(error) if error.is_unknown_request() => v1::OperatorsReply::default(),
            Err(error) => return Err(error),
        };
        let operators = Operators::follow(genesis, &reply.changes, &AwsLc).map_err(|error| {
            Error::new(
                Code::NotTheNode,
                format!("the nodes report operators that were not agreed on: {error}"),
            )
        })?;
        Ok((reply.changes, operators))
    }

    /// Sends all nodes an operators' `command` that lets restarted nodes stop waiting for lost nodes and continue
    /// without them. Enough operators must have signed it. Returns each node's answer.
    pub async fn go_on(&self, command: &v1::Command) -> Vec<(u16, Result<(), Error>)> {
        let timeout = self.inner().net.options.request_timeout;
        let answers = self
            .inner()
            .ask_all::<v1::Reported>(Kind::GoOn(command.clone()), timeout)
            .await;
        answers
            .into_iter()
            .map(|(node, answer)| (node, answer.map(|_| ())))
            .collect()
    }

    /// Returns the active policies.
    ///
    /// # Errors
    /// Node errors as for [`Client::get`].
    pub async fn policies(&self) -> Result<v1::PoliciesReply, Error> {
        let build_request = |_, min_index| Kind::Policies(v1::PoliciesRequest { min_index, version: 0 });
        self.inner().ask_quorum("show the policies", build_request).await
    }

    /// Returns all principals.
    ///
    /// # Errors
    /// Node errors as for [`Client::get`].
    pub async fn principals(&self) -> Result<v1::PrincipalsReply, Error> {
        let mut combined = v1::PrincipalsReply::default();
        loop {
            let after = combined
                .principals
                .last()
                .map(|last| last.id.clone())
                .unwrap_or_default();
            let build_request = |_, min_index| {
                Kind::Principals(v1::PrincipalsRequest {
                    min_index,
                    after: after.clone(),
                    paged: true,
                })
            };
            let page: v1::PrincipalsReply = self.inner().ask_quorum("show the principals", build_request).await?;
            let has_more = page.more && !page.principals.is_empty();
            combined.principals.extend(page.principals);
            combined.state_index = page.state_index;
            if !has_more {
                return Ok(combined);
            }
        }
    }

    /// Returns the OIDC issuers whose tokens let jobs log in, and their keys.
    ///
    /// # Errors
    /// As for [`Client::policies`].
    pub async fn issuers(&self) -> Result<v1::IssuersReply, Error> {
        let build_request = |_, min_index| Kind::Issuers(v1::IssuersRequest { min_index });
        self.inner().ask_quorum("show the OIDC issuers", build_request).await
    }

    /// Adds or changes an OIDC issuer whose jobs may log in.
    ///
    /// # Errors
    /// As for [`Client::set_policies`].
    pub async fn set_issuer(&self, issuer: v1::SetIssuer) -> Result<Submitted, Error> {
        let operation = format!("add the issuer {}", issuer.name);
        self.inner()
            .sign_and_submit(&operation, Payload::SetIssuer(issuer))
            .await
    }

    /// Replaces the policies with `sources`. `previous` is the version of the policy set that is being replaced, or
    /// `None` for the active version.
    ///
    /// # Errors
    /// The recorded refusal ([`Code::TooFewSignatures`] if the roster requires several operators: build, sign and
    /// submit the command instead); node errors as for [`Client::get`].
    pub async fn set_policies(
        &self,
        previous: Option<u64>,
        sources: Vec<v1::PolicySource>,
    ) -> Result<Submitted, Error> {
        let previous = match previous {
            Some(previous) => previous,
            None => self.policies().await?.version,
        };
        let payload = Payload::Policies(v1::SetPolicies { previous, sources });
        self.inner().sign_and_submit("set the policies", payload).await
    }

    /// Registers a principal.
    ///
    /// # Errors
    /// As [`Client::set_policies`].
    pub async fn register(&self, register: v1::RegisterPrincipal) -> Result<Submitted, Error> {
        let operation = format!("register {}", register.name);
        self.inner()
            .sign_and_submit(&operation, Payload::Register(register))
            .await
    }

    /// Removes a principal; its id and keys are never used again.
    ///
    /// # Errors
    /// As [`Client::set_policies`].
    pub async fn remove(&self, id: PrincipalId) -> Result<Submitted, Error> {
        let payload = Payload::Remove(v1::RemovePrincipal {
            id: Bytes::copy_from_slice(id.bytes()),
        });
        self.inner()
            .sign_and_submit(&format!("remove principal {id}"), payload)
            .await
    }

    /// Replaces a principal's keys with `keys`, each a DER SubjectPublicKeyInfo.
    ///
    /// # Errors
    /// As [`Client::set_policies`].
    pub async fn rekey(&self, id: PrincipalId, keys: Vec<Bytes>) -> Result<Submitted, Error> {
        let payload = Payload::Rekey(v1::RekeyPrincipal {
            id: Bytes::copy_from_slice(id.bytes()),
            keys,
        });
        self.inner()
            .sign_and_submit(&format!("rekey principal {id}"), payload)
            .await
    }

    /// Asks each node for the secret versions whose fragment it has lost. The results are in ascending order of node
    /// index.
    pub async fn lost_fragments(&self) -> Vec<(u16, Result<v1::LostFragmentsReply, Error>)> {
        self.query_fragments(false).await
    }

    /// Returns, for each node by ascending index, the secret versions whose fragment is unproven. Such a fragment was
    /// repaired with the help of other nodes, and cannot be checked against the hashes of its dealing.
    pub async fn unproven_fragments(&self) -> Vec<(u16, Result<v1::LostFragmentsReply, Error>)> {
        let answers = self.query_fragments(true).await.into_iter();
        // A node of an older build reports its lost fragments, whatever it is asked.
        let only_unproven = |answer: v1::LostFragmentsReply| match answer.unproven {
            true => answer,
            false => v1::LostFragmentsReply::default(),
        };
        answers
            .map(|(node, answer)| (node, answer.map(only_unproven)))
            .collect()
    }

    async fn query_fragments(&self, unproven: bool) -> Vec<(u16, Result<v1::LostFragmentsReply, Error>)> {
        let kind = Kind::LostFragments(v1::LostFragmentsRequest { unproven });
        let timeout = self.inner().net.options.request_timeout;
        let mut answers = self.inner().ask_all(kind, timeout).await;
        answers.sort_by_key(|(node, _)| *node);
        answers
    }

    /// Returns the status of each node, by ascending index.
    pub async fn status(&self) -> Vec<(u16, Result<v1::StatusReply, Error>)> {
        self.inner().status().await
    }
}

fn parse_path(path: &str) -> Result<Path, Error> {
    Path::parse(path).map_err(|error: BadPath| Error::new(Code::BadPath, error.to_string()))
}

pub(crate) fn encode(kind: Kind) -> Bytes {
    v1::Request::from(kind).encode_to_vec().into()
}

/// Sends one node a read-only request. If the connection turns out to be dead (the node was restarted), it retries once
/// over a new one.
pub(crate) async fn ask<T: FromAnswer>(node: Arc<Node>, bytes: Bytes, timeout: Duration) -> Result<T, Failure> {
    let was_connected = node.is_connected();
    let response = match node.request(bytes.clone(), timeout).await {
        Err(failure) if was_connected && failure.error().code == Code::Unreachable => {
            node.request(bytes, timeout).await?
        }
        response => response?,
    };
    T::of(response.answer).ok_or_else(|| Failure::AtFault(Error::at_fault(node.index, Misdeed::NotAnAnswer)))
}

/// A node's answer, prepared for comparison with those of other nodes. It is encoded without the node's applied log
/// index, which may differ between nodes that agree.
struct ComparableAnswer<T> {
    node: u16,
    content: Vec<u8>,
    state_index: u64,
    reply: T,
}

impl<T: ReplicatedReply + Clone> ComparableAnswer<T> {
    fn new(node: u16, reply: T) -> Self {
        let content = reply.clone().without_index().encode_to_vec();
        Self {
            node,
            content,
            state_index: reply.state_index(),
            reply,
        }
    }
}

/// The result of asking the nodes once: either t nodes agree on an answer, or they have applied the replicated log to
/// different indices and disagree.
enum RoundResult<T> {
    Agreed(T),
    Lagging { highest_index: u64, description: String },
}

impl Inner {
    /// Sends a request to one node, and returns that node's answer or error.
    pub(crate) async fn ask_node<T: FromAnswer>(&self, node: u16, kind: Kind) -> Result<T, Error> {
        let unknown_node_error = || Error::new(Code::Usage, format!("the roster has no node {node}"));
        let target = self.node(node).ok_or_else(unknown_node_error)?;
        ask(target, encode(kind), self.net.options.request_timeout)
            .await
            .map_err(Failure::into_error)
    }

    /// Asks all nodes concurrently, each with the time limit `timeout`. Answers are in the order in which they arrive.
    pub(crate) async fn ask_all<T: FromAnswer>(&self, kind: Kind, timeout: Duration) -> Vec<(u16, Result<T, Error>)> {
        let bytes = encode(kind);
        let mut tasks = JoinSet::new();
        for node in &self.nodes {
            let (node, bytes) = (node.clone(), bytes.clone());
            tasks.spawn(async move { (node.index, ask::<T>(node, bytes, timeout).await) });
        }
        let mut answers = Vec::with_capacity(self.nodes.len());
        while let Some(joined) = tasks.join_next().await {
            answers.extend(
                joined
                    .ok()
                    .map(|(node, answer)| (node, answer.map_err(Failure::into_error))),
            );
        }
        answers
    }

    /// Returns the status of each node. Also updates the known leader and log time.
    pub(crate) async fn status(self: &Arc<Self>) -> Vec<(u16, Result<v1::StatusReply, Error>)> {
        let answers = self.fetch_statuses(None).await.into_iter();
        answers
            .map(|(node, answer)| (node, answer.map_err(Failure::into_error)))
            .collect()
    }

    /// Asks the nodes for their status, to update this client's estimate of log time. Once t nodes agree, it waits only
    /// briefly for the rest. Otherwise a node that has misled the client about the time could also delay the
    /// correction.
    pub(crate) async fn refresh_log_time(self: &Arc<Self>) {
        self.fetch_statuses(Some(OTHERS_WITHIN)).await;
    }

    /// Asks all nodes for their status. If `grace_period` is given, it waits only that long for the remaining nodes
    /// once t nodes agree on the time.
    pub(crate) async fn fetch_statuses(
        self: &Arc<Self>,
        grace_period: Option<Duration>,
    ) -> Vec<(u16, Result<v1::StatusReply, Failure>)> {
        let bytes = encode(Kind::Status(v1::StatusRequest {}));
        let timeout = self.net.options.request_timeout;
        let mut tasks = JoinSet::new();
        for node in &self.nodes {
            let (node, bytes) = (node.clone(), bytes.clone());
            tasks.spawn(async move { (node.index, ask::<v1::StatusReply>(node, bytes, timeout).await) });
        }
        let mut answers = Vec::with_capacity(self.nodes.len());
        let mut deadline: Option<tokio::time::Instant> = None;
        loop {
            let joined = match deadline {
                Some(deadline) => tokio::time::timeout_at(deadline, tasks.join_next())
                    .await
                    .unwrap_or(None),
                None => tasks.join_next().await,
            };
            let Some(joined) = joined else { break };
            answers.extend(joined.ok());
            if let Some(grace_period) = grace_period.filter(|_| deadline.is_none() && self.have_time_quorum(&answers)) {
                deadline = Some(Instant::now() + grace_period);
            }
        }
        if grace_period.is_none() {
            self.retry_at_moved_addresses(&mut answers, &bytes, timeout).await;
        }

        // Update the known leader and the estimate of log time.
        answers.sort_by_key(|(node, _)| *node);
        let replies = answers.iter().filter_map(|(_, answer)| answer.as_ref().ok());
        let leader = agreed_leader(self.threshold(), replies.map(|reply| (reply.term, reply.leader)));
        self.leader
            .store(u16::try_from(leader).unwrap_or_default(), Ordering::Relaxed);
        let times = sorted_log_times(&answers);
        // With more than two times and one liar, the lower median lies between those of honest nodes. With two, it may
        // be the liar's, but is never later than the other. Fewer than t times may all come from liars.
        if let Some(time) = times.get(times.len().saturating_sub(1) / 2) {
            match times.len() >= self.threshold() {
                true => self.clock.set(*time),
                false => self.clock.set_if_earlier(*time),
            }
        }
        answers
    }

    /// Repeats the status request to nodes that did not answer, this time at the addresses where other nodes reach
    /// them. The server at such an address must prove that it is the expected node.
    async fn retry_at_moved_addresses(
        &self,
        answers: &mut [(u16, Result<v1::StatusReply, Failure>)],
        bytes: &Bytes,
        timeout: Duration,
    ) {
        let replies = answers.iter().filter_map(|(_, answer)| answer.as_ref().ok());
        let moved_entries = replies.flat_map(|reply| &reply.moved);
        // Keep one address per node, so that a lying node costs no more than one attempt.
        let moved_addresses: BTreeMap<u32, String> =
            moved_entries.map(|entry| (entry.node, entry.address.clone())).collect();
        let failed_answers = answers.iter_mut().filter(|(_, answer)| answer.is_err());
        let retries = failed_answers.map(async |(index, answer)| {
            let node = self.nodes.iter().find(|node| node.index == *index);
            if let (Some(address), Some(node)) = (moved_addresses.get(&u32::from(*index)), node)
                && node.add_address(address).await
            {
                *answer = ask(node.clone(), bytes.clone(), timeout).await;
            }
        });
        join_all(retries).await;
    }

    /// Returns whether t nodes report about the same time. The other nodes are then not needed.
    fn have_time_quorum(&self, answers: &[(u16, Result<v1::StatusReply, Failure>)]) -> bool {
        let are_close = |times: &[u64]| match times {
            [first, .., last] => last - first <= TIMES_APART_MS_MAX,
            _ => true,
        };
        sorted_log_times(answers).windows(self.threshold()).any(are_close)
    }

    /// Asks nodes until one gives a usable answer. Returns that node's index and its answer. `operation` names the
    /// operation in error messages.
    pub(crate) async fn ask_any<T: FromAnswer>(
        self: &Arc<Self>,
        operation: &str,
        kind: Kind,
    ) -> Result<(u16, T), Error> {
        let bytes = &encode(kind);
        self.with_retries(|inner| async move { inner.first_answer_of_round(operation, bytes).await })
            .await
    }

    async fn first_answer_of_round<T: FromAnswer>(
        self: &Arc<Self>,
        operation: &str,
        bytes: &Bytes,
    ) -> Result<(u16, T), Error> {
        let timeout = self.net.options.request_timeout;
        let send = |node| ask::<T>(node, bytes.clone(), timeout);
        let mut round = Round::new(self.ranked_nodes(&[]), &self.hedge_delays.queries);
        round.ask(send);
        let mut failures = Vec::new();
        loop {
            match round.next().await {
                Event::Response(node, Ok(answer)) => return Ok((node, answer)),
                Event::Response(node, Err(failure)) => {
                    failures.push((node, failure));
                    round.ask(send);
                }
                Event::Slow => {
                    round.ask(send);
                }
                Event::Idle => {
                    let summary = AttemptSummary {
                        operation_name: operation,
                        required_answers: 1,
                        answer_count: 0,
                        threshold: self.threshold(),
                        refusal_threshold: self.refusal_threshold(),
                    };
                    return Err(error_from_failures(&summary, failures, Vec::new()));
                }
            }
        }
    }

    /// Asks nodes until t of them agree, and returns their answer. `build_request` builds the request from a nonce and
    /// the log index that a node must have applied before it answers.
    pub(crate) async fn ask_quorum<T: ReplicatedReply + Clone>(
        self: &Arc<Self>,
        operation: &str,
        build_request: impl Fn(Bytes, u64) -> Kind,
    ) -> Result<T, Error> {
        let build_request = &build_request;
        self.with_retries(|inner| async move { inner.ask_until_agreed(operation, build_request).await })
            .await
    }

    async fn ask_until_agreed<T: ReplicatedReply + Clone>(
        self: &Arc<Self>,
        operation: &str,
        build_request: impl Fn(Bytes, u64) -> Kind,
    ) -> Result<T, Error> {
        let mut min_index = 0;
        let mut catch_up_deadline = None;
        let mut is_first_round = true;
        loop {
            let nonce: [u8; 32] = random::bytes();
            let bytes = encode(build_request(Bytes::copy_from_slice(&nonce), min_index));
            match self
                .agreement_round(operation, bytes, min_index, is_first_round)
                .await?
            {
                RoundResult::Agreed(reply) => return Ok(reply),
                RoundResult::Lagging {
                    highest_index: highest,
                    description: shown,
                } => {
                    let now = Instant::now();
                    if now >= *catch_up_deadline.get_or_insert(now + FRESH_WITHIN) {
                        return Err(Error::new(
                            Code::NotFresh,
                            format!("cannot {operation}: the nodes did not agree in time"),
                        )
                        .because(shown)
                        .next("symbolon status"));
                    }
                    if highest <= min_index {
                        tokio::time::sleep(Duration::from_millis(10)).await;
                    }
                    min_index = highest.max(min_index);
                }
            }
            is_first_round = false;
        }
    }

    async fn agreement_round<T: ReplicatedReply + Clone>(
        self: &Arc<Self>,
        operation: &str,
        bytes: Bytes,
        min_index: u64,
        is_first_round: bool,
    ) -> Result<RoundResult<T>, Error> {
        let timeout = self.net.options.request_timeout;
        let send = |node| ask::<T>(node, bytes.clone(), timeout);
        let mut round = Round::new(self.ranked_nodes(&[]), &self.hedge_delays.queries);
        for _ in 0..self.threshold() {
            round.ask(send);
        }
        let mut answers: Vec<ComparableAnswer<T>> = Vec::new();
        let mut failures: Vec<(u16, Failure)> = Vec::new();
        loop {
            match round.next().await {
                Event::Response(node, Ok(reply)) => answers.push(ComparableAnswer::new(node, reply)),
                Event::Response(node, Err(failure)) => failures.push((node, failure)),
                Event::Slow => {
                    round.ask(send);
                    continue;
                }
                Event::Idle => {}
            }
            let keys: Vec<(&[u8], u64)> = answers
                .iter()
                .map(|answer| (answer.content.as_slice(), answer.state_index))
                .collect();
            let refusal_indices = failures
                .iter()
                .filter_map(|(_, failure)| as_request_rejection(failure))
                .map(|(_, state_index)| state_index);
            let highest_index = answers
                .iter()
                .map(|answer| answer.state_index)
                .chain(refusal_indices)
                .max()
                .unwrap_or_default();
            match find_agreement(&keys, self.threshold()) {
                Agreement::Agreed(members) => {
                    let position = members.first().copied().unwrap_or_default();
                    if position < answers.len() {
                        return Ok(RoundResult::Agreed(answers.swap_remove(position).reply));
                    }
                }
                Agreement::Split if round.has_pending() => {}
                Agreement::Split if is_first_round && highest_index > min_index => {
                    return Ok(lagging_result(&answers, highest_index));
                }
                Agreement::Split => {
                    if !round.ask(send) {
                        return Ok(lagging_result(&answers, highest_index));
                    }
                }
                Agreement::TooFew => {
                    let expected = answers.len() + round.pending_count();
                    if expected < self.threshold() && round.ask(send) || round.has_pending() {
                        continue;
                    }
                    let refusals = failures.iter().filter_map(|(_, failure)| as_request_rejection(failure));
                    if highest_index > min_index
                        && refusals
                            .map(|(_, state_index)| state_index)
                            .any(|state_index| state_index != 0 && state_index < highest_index)
                    {
                        return Ok(lagging_result(&answers, highest_index));
                    }
                    let summary = AttemptSummary {
                        operation_name: operation,
                        required_answers: self.threshold(),
                        answer_count: answers.len(),
                        threshold: self.threshold(),
                        refusal_threshold: self.refusal_threshold(),
                    };
                    return Err(error_from_failures(&summary, failures, Vec::new()));
                }
            }
        }
    }
}

/// Returns the log times that nodes report, in ascending order. Log time stops while there is no leader, and then
/// continues from the nodes' clocks.
fn sorted_log_times(answers: &[(u16, Result<v1::StatusReply, Failure>)]) -> Vec<u64> {
    let replies = answers.iter().filter_map(|(_, answer)| answer.as_ref().ok());
    let log_time = |reply: &v1::StatusReply| match reply.leader {
        0 => reply.log_time_ms.max(reply.clock_ms),
        _ => reply.log_time_ms,
    };
    let mut times: Vec<u64> = replies.map(log_time).collect();
    times.sort_unstable();
    times
}

/// Returns the leader that at least `threshold` nodes report for the same term, or 0 if there is none. If several terms
/// qualify, the latest counts.
fn agreed_leader(threshold: usize, votes: impl Iterator<Item = (u64, u32)>) -> u32 {
    let mut votes: Vec<_> = votes.collect();
    votes.sort_unstable();
    let groups = votes.chunk_by(|left, right| left == right);
    let latest = groups.rev().find(|group| group.len() >= threshold);
    latest.and_then(|group| group.first()).map_or(0, |(_, leader)| *leader)
}

fn lagging_result<T>(answers: &[ComparableAnswer<T>], highest_index: u64) -> RoundResult<T> {
    let lines = answers
        .iter()
        .map(|answer| format!("node {} answers from log index {}", answer.node, answer.state_index));
    RoundResult::Lagging {
        highest_index,
        description: lines.collect::<Vec<_>>().join(", "),
    }
}

#[cfg(test)]
mod tests {
    use super::agreed_leader;

    #[test]
    fn one_node_that_claims_a_later_term_does_not_say_who_leads() {
        assert_eq!(agreed_leader(2, [(3, 1), (9, 3), (3, 1)].into_iter()), 1);
        assert_eq!(agreed_leader(2, [(3, 1), (4, 2), (4, 2)].into_iter()), 2);
        assert_eq!(agreed_leader(2, [(3, 1), (4, 2)].into_iter()), 0);
    }
}
