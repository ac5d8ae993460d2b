//! Admission of a booted node to consensus: it asks the other nodes for their log positions. See
//! docs/contributing/design/boot-and-restore.md.

use crate::audit_gap;
use crate::histories;
use crate::member::{Member, ServingState};
use crate::overrides;
use crate::start::StartError;
use crate::succession::check_boot;
use bytes::Bytes;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;
use symbolon_consensus::TermAndLogEnd;
use symbolon_custody::admission::Admission;
use symbolon_wire::Code;
use symbolon_wire::v1::{self, peer_request, peer_response};
use tokio::sync::mpsc;

/// How long a booting node waits for another node to report its log position, which it needs before it may join
/// consensus.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(1);
/// The delay before a booting node asks again for the log position of a node that did not answer.
const RETRY_DELAY: Duration = Duration::from_millis(50);
/// The delay before a booting node asks again for the log position of a node that answered, but has not joined
/// consensus yet.
const NOT_ADMITTED_RETRY_DELAY: Duration = Duration::from_millis(200);

/// Asks the other nodes for their log positions until enough have answered, then joins consensus.
pub(crate) async fn run(member: &Arc<Member>) -> Result<(), StartError> {
    let mut admission = Admission::new(&member.roster, member.boot.statement.clone());
    let was_outvoted = histories::was_outvoted(member)?;
    let mut has_outvoted_peer = false;
    // A node with a disputed history, in which this one is declared lost.
    let mut declaring_node = None;
    let mut lost_nodes = member.lost.subscribe();
    // The nodes that reject this boot because an earlier boot still answers them.
    let mut rejections = BTreeMap::new();
    let (answers, mut answer_receiver) = mpsc::unbounded_channel();
    let mut highest_applied = member.published.load().applied;
    let mut queries = tokio::task::JoinSet::new();
    for node in member.peers.nodes() {
        queries.spawn(poll_log_position(Arc::clone(member), node, answers.clone()));
    }

    let position = loop {
        overrides::withdraw_if_invalid(member);
        admission.set_lost(&*member.published.load().lost | &*lost_nodes.borrow_and_update());
        if let Some(index) = admission.contradicted_index(was_outvoted) {
            queries.abort_all();
            tracing::error!(index, against = ?admission.differing(), "this node's log is contradicted; it freezes");
            histories::store_outvoted(member, true).await?;
            member.set_serving_state(ServingState::Frozen(index));
            return std::future::pending().await;
        }
        if let Some(position) = admission.verdict() {
            break position;
        }
        // A single node may lie, so t rejections are needed.
        if rejections.len() >= usize::from(member.roster.threshold)
            && let Some((_, message)) = rejections.pop_first()
        {
            return Err(StartError::DuplicateProcess { message });
        }
        declaring_node = declaring_node.filter(|node| admission.missing().contains(node));
        let wait_reason = match (declaring_node, member.peers.rejections().into_values().next()) {
            (Some(node), _) => {
                format!(
                    "it is declared lost in the disputed history of node {node}; see docs/operations/frozen-node.md"
                )
            }
            (None, Some(refusal)) => refusal,
            (None, None) => waiting_for(&admission),
        };
        member.set_serving_state(match member.restore.outdated_peers.find_ignoring() {
            Some(node) => ServingState::Disputed(format!(
                "node {node} has lost a change of nodes in a restore; see docs/operations/frozen-node.md"
            )),
            None if admission.is_disputed() || was_outvoted => ServingState::Disputed(wait_reason),
            // The others no longer compare their history with this one, which may have a change that they lack.
            None if member.is_rejected_as_lost() => ServingState::Disputed(wait_reason),
            None => ServingState::Booting(wait_reason),
        });
        // The channel never closes: this function holds a sender.
        let report = tokio::select! {
            biased;
            report = answer_receiver.recv() => report,
            () = tokio::time::sleep(ANSWER_TIMEOUT) => None,
            Ok(()) = lost_nodes.changed() => None,
        };
        let Some((node, answer)) = report else { continue };
        while queries.try_join_next().is_some() {}
        let answer = match answer {
            Ok(answer) => answer,
            Err(message) => {
                member.restore.comparisons.record(node, false);
                rejections.insert(node, message);
                continue;
            }
        };
        rejections.remove(&node);
        if declares_lost(&answer, member.node) {
            declaring_node = Some(node);
            // This node's history was already rejected, so only operators may let it continue.
            if was_outvoted {
                continue;
            }
        }
        has_outvoted_peer |= histories::is_from_outvoted_node(&answer);
        if record_answer(member, &mut admission, node, &answer).await? {
            highest_applied = highest_applied.max(answer.applied);
        } else if answer.admitted {
            // Such an answer has ended the polling.
            let retry = poll_log_position(Arc::clone(member), node, answers.clone());
            queries.spawn(async {
                tokio::time::sleep(RETRY_DELAY).await;
                retry.await;
            });
        }
    };

    queries.abort_all();
    let report = TermAndLogEnd {
        term: position.term,
        last: position.last,
    };
    // A node may exaggerate what it has applied, but one that exaggerates its log keeps the cluster from starting.
    let log_end = position
        .last
        .map_or(0, |(_, index)| index)
        .max(member.published.load().applied);
    member.note_surviving_index(highest_applied.min(log_end)).await;
    let has_lost_node = !(member.published.load().lost.is_empty() && lost_nodes.borrow().is_empty());
    // A restored node may need a snapshot, for which an outvoted node cannot vouch.
    let is_without_a_node = has_lost_node || has_outvoted_peer && member.is_rejoining();
    member.is_without_a_node.store(is_without_a_node, Ordering::Relaxed);
    // The only signers of the surviving snapshot may all have been restored.
    let is_whole_restore = member.is_rejoining() && member.restore.status().is_some_and(|status| status.with_cluster);
    member
        .is_rejoining_with_cluster
        .store(is_whole_restore, Ordering::Relaxed);
    for node in admission.unmatched() {
        set_aside(member, node);
    }
    overrides::note_possible_losses(member).await;
    histories::store_outvoted(member, false).await?;
    member.consensus.admit(report).await?;
    tracing::info!(term = position.term, last = ?position.last, "admitted: all other nodes have answered");
    member.set_serving_state(ServingState::Booting(WAITING_FOR_BOOT_KEYS.to_owned()));
    Ok(())
}

/// Records another node's answer to this boot. Returns whether its log position counts.
async fn record_answer(
    member: &Member,
    admission: &mut Admission,
    node: u16,
    answer: &v1::AdmissionAnswer,
) -> Result<bool, StartError> {
    let differing_index = histories::differing_index(member, answer)?;
    let is_unproven = histories::is_unproven(member, node, answer, member.published.load().applied);
    let is_same_history = differing_index.is_none() && !is_unproven;
    match is_same_history || answer.admitted {
        true => member.restore.comparisons.record(node, is_same_history),
        // That node waits for this one, and can continue only with a later boot.
        false => member.restore.comparisons.reopen(node),
    }
    let contradiction = differing_index.filter(|_| !histories::is_from_outvoted_node(answer));
    if answer.boot.is_none() {
        if let Some(index) = contradiction {
            admission.record_fenced_difference(node, index);
        }
        return Ok(false);
    }
    if differing_index.is_some() {
        admission.record_difference(node, contradiction);
    }
    if !is_same_history || declares_lost(answer, member.node) {
        return Ok(false);
    }
    overrides::record_answer(member, node, answer);
    // A new node has seen no boots, and must not take part with an old one.
    for statement in &answer.fences {
        if let Some((fenced_node, _)) = check_boot(&member.rosters, member.provider.as_ref(), statement)
            && fenced_node != member.node
        {
            member.fences.raise(fenced_node, statement).await?;
        }
    }
    if answer.rejoining {
        member.note_rejoining_peer(node).await;
    }
    // If this node's term is far behind, frames from the other nodes raise it step by step.
    let term_max = member.consensus.max_plausible_term().await?;
    let result = admission.record_answer(node, answer, term_max, &member.roster, member.provider.as_ref());
    if let Err(refused) = result {
        tracing::warn!(node, %refused, "rejected a response to this boot");
    }
    Ok(result.is_ok())
}

fn declares_lost(answer: &v1::AdmissionAnswer, node: u16) -> bool {
    answer.lost.contains(&node.into())
}

/// Exchanges no Raft frames with `node` until it shows the same history. It may return without a boot of its own.
pub(crate) fn set_aside(member: &Arc<Member>, node: u16) {
    if member.unmatched_nodes.lock().insert(node) {
        member.tasks.spawn(wait_for_same_history(Arc::clone(member), node));
    }
}

/// Returns `None` if `node` does not answer in time, or rejects this boot.
pub(crate) async fn ask(member: &Member, node: u16, question: v1::AdmissionQuestion) -> Option<v1::AdmissionAnswer> {
    match member
        .peers
        .ask(node, peer_request::Kind::Admission(question), ANSWER_TIMEOUT)
        .await
    {
        Ok(peer_response::Result::Admission(answer)) if !declares_lost(&answer, member.node) => Some(answer),
        _ => None,
    }
}

/// Returns whether `node` answers this boot, or will once it has compared their logs.
pub(crate) async fn responds(member: &Member, node: u16, question: v1::AdmissionQuestion) -> bool {
    let request = peer_request::Kind::Admission(question);
    match member.peers.ask(node, request, ANSWER_TIMEOUT).await {
        Ok(peer_response::Result::Error(rejection)) => rejection.code == Code::Booting as u32,
        Ok(peer_response::Result::Admission(answer)) => !declares_lost(&answer, member.node),
        _ => false,
    }
}

async fn wait_for_same_history(member: Arc<Member>, node: u16) {
    let mut compared_checkpoints = Vec::new();
    while !member.is_lost(node) && member.consensus.fault().is_none() {
        let question = admission_question(&member).await;
        let applied = question.applied;
        let answer = ask(&member, node, question).await;
        if let Some(answer) = answer.as_ref().filter(|_| member.skipped_nodes().contains(&node))
            && let Err(fault) = audit_gap::note_lost_boot(&member, answer).await
        {
            tracing::error!(%fault, "failed to record that this node's disk was rolled back");
        }
        if let Some(answer) = answer
            .as_ref()
            .filter(|answer| answer.checkpoints != compared_checkpoints)
            && member.serving_state() == ServingState::Serving
        {
            match audit_gap::compare_checkpoints(&member, &answer.checkpoints).await {
                Ok(()) => compared_checkpoints.clone_from(&answer.checkpoints),
                Err(fault) => tracing::error!(%fault, "failed to check whether this node's disk was rolled back"),
            }
        }
        if let Some(answer) = answer
            && !histories::is_from_outvoted_node(&answer)
            && !histories::is_unproven(&member, node, &answer, applied)
            && matches!(histories::differing_index(&member, &answer), Ok(None))
        {
            member.unmatched_nodes.lock().remove(&node);
            return;
        }
        tokio::time::sleep(NOT_ADMITTED_RETRY_DELAY).await;
    }
}

/// The reason for not serving that a node reports after it has joined consensus, until this boot's public keys are in
/// the replicated log.
pub(crate) const WAITING_FOR_BOOT_KEYS: &str = "waiting for its boot keys in the log";

fn waiting_for(admission: &Admission) -> String {
    let list = |nodes: Vec<u16>| nodes.iter().map(u16::to_string).collect::<Vec<_>>().join(" and ");
    match (admission.missing(), admission.differing()) {
        (missing, differing) if missing.is_empty() && !differing.is_empty() => {
            format!(
                "its log differs from that of node {}; see docs/operations/frozen-node.md",
                list(differing)
            )
        }
        (missing, _) => format!("waiting for an answer of node {}", list(missing)),
    }
}

/// Builds the request with which a booting node asks the others for their log positions. It contains this boot's
/// certified public keys and the position of its last log entry.
pub(crate) async fn admission_question(member: &Member) -> v1::AdmissionQuestion {
    let position = member.consensus.term_and_log_end().await.ok();
    let last = position.and_then(|position| position.last);
    v1::AdmissionQuestion {
        boot: Some(member.boot.statement.clone()),
        last: last.map(|(term, index)| v1::LogPlace { term, index }),
        rejoining: member.is_rejoining(),
        applied: member.published.load().applied,
        operators_head: Bytes::copy_from_slice(&member.newest_operators().head),
        overrides: overrides::pending(member),
    }
}

/// Another node's index, and its reply to this node's request to join consensus. The reply is that node's log position,
/// or an error message if it can still reach an earlier boot of this node.
type AdmissionReport = (u16, Result<v1::AdmissionAnswer, String>);

/// Polls `node` for its log position, and forwards each reply to `answers`, until `node` reports that it is admitted to
/// consensus.
async fn poll_log_position(member: Arc<Member>, node: u16, answers: mpsc::UnboundedSender<AdmissionReport>) {
    loop {
        let request = peer_request::Kind::Admission(admission_question(&member).await);
        let mut response = member.peers.ask(node, request.clone(), ANSWER_TIMEOUT).await;
        if response.is_err() {
            response = member.peers.ask_older_boot(node, request, ANSWER_TIMEOUT).await;
            // Without its boot, the answer can show another history, but it never counts.
            if let Ok(peer_response::Result::Admission(answer)) = &mut response {
                answer.boot = None;
            }
        }
        let pause = match response {
            Ok(peer_response::Result::Admission(answer)) => {
                let done = answer.admitted;
                // The receiver is gone if this node has heard enough.
                let _ = answers.send((node, Ok(answer)));
                if done {
                    return;
                }
                NOT_ADMITTED_RETRY_DELAY
            }
            Ok(peer_response::Result::Error(rejection)) => {
                tracing::info!(node, why = rejection.message, "no answer to this boot yet");
                if rejection.code == Code::Conflict as u32 {
                    let _ = answers.send((node, Err(rejection.message)));
                }
                NOT_ADMITTED_RETRY_DELAY
            }
            Ok(_) | Err(_) => RETRY_DELAY,
        };
        tokio::time::sleep(pause).await;
    }
}
