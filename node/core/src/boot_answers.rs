//! Answers another node that has booted, and asks where the log ends. See docs/contributing/design/boot-and-restore.md.

use crate::member::{Member, ServingState, error};
use crate::{cosign, duplicate_processes, histories, older_boots, overrides};
use bytes::Bytes;
use prost::Message;
use std::sync::Arc;
use symbolon_consensus::{StoreFault, TermAndLogEnd};
use symbolon_custody::admission::{self, LogReport};
use symbolon_wire::Code;
use symbolon_wire::v1::{self, peer_response};

/// Answers `node`, which is booting and wants to join consensus, with this node's Raft term and last log position.
/// `requester` is the requesting boot. From then on this node accepts nothing from earlier boots of `node`.
pub(crate) async fn answer(
    member: &Arc<Member>,
    node: u16,
    requester: &v1::BootKeys,
    question: &v1::AdmissionQuestion,
) -> peer_response::Result {
    // A frozen node answers, because no other could restart otherwise.
    let state = member.serving_state();
    if let Some(code) = state
        .stopped_code()
        .filter(|_| !matches!(state, ServingState::Frozen(_)))
    {
        let message = format!("node {} {}", member.node, state.reason());
        return peer_response::Result::Error(error(code, message, ""));
    }
    if member.fences.newest(node).as_ref() != Some(requester)
        && let Err(rejection) = duplicate_processes::reject_duplicate(member, node, requester).await
    {
        return peer_response::Result::Error(rejection);
    }
    match member.fences.raise(node, requester).await {
        Ok(None) => {}
        Ok(Some(newer)) => return peer_response::Result::Superseded(newer),
        Err(fault) => return peer_response::Result::Error(error(Code::DiskFull, fault.to_string(), "")),
    }
    member.peers.disconnect_old_boot(node).await;
    if question.rejoining {
        member.note_rejoining_peer(node).await;
    }
    overrides::follow(member, (node, requester), &question.overrides);
    match build_answer(member, requester, question).await {
        Ok(answer) => peer_response::Result::Admission(answer),
        Err(reason) => peer_response::Result::Error(error(Code::Internal, reason, "")),
    }
}

/// Answers any request of a boot of `node` that `newer` has followed. `question` is the request if it asks for admission.
pub(crate) async fn answer_older_boot(
    member: &Member,
    (node, requester): (u16, &v1::BootKeys),
    question: Option<&v1::AdmissionQuestion>,
    newer: v1::BootKeys,
) -> peer_response::Result {
    // A restored node merely takes the next counter.
    if question.is_some_and(|question| question.rejoining) || older_boots::may_supersede(member, node) {
        return peer_response::Result::Superseded(newer);
    }
    let answer = match question {
        // This process will never take part, so it has nothing to fence.
        Some(question) if histories::is_outvoted(member) => build_answer(member, requester, question).await,
        _ => Err(format!(
            "node {} knows a later boot of node {node}, perhaps from another history",
            member.node
        )),
    };
    match answer {
        Ok(answer) => peer_response::Result::Admission(answer),
        Err(reason) => peer_response::Result::Error(error(Code::Booting, reason, "")),
    }
}

/// Answers `node`, which may be declared lost only in this node's history, and would otherwise wait for it forever. The
/// answer is unsigned and has no log position, so it can only show that the histories differ.
pub(crate) fn answer_lost_node(member: &Member, node: u16, question: &v1::AdmissionQuestion) -> peer_response::Result {
    match nonempty_chain(member, question) {
        Ok(chain) => peer_response::Result::Admission(histories::Progress::of(member).add_to(v1::AdmissionAnswer {
            boot: Some(member.boot.statement.clone()),
            chain,
            lost: vec![node.into()],
            ..v1::AdmissionAnswer::default()
        })),
        Err(fault) => peer_response::Result::Error(error(Code::Internal, fault.to_string(), "")),
    }
}

/// Returns the chain values for an answer without a log position. Without any, that would look like a new node's answer.
fn nonempty_chain(member: &Member, question: &v1::AdmissionQuestion) -> Result<Vec<v1::ChainPoint>, StoreFault> {
    match histories::chain_points(member, question.applied)? {
        chain if chain.is_empty() => histories::chain_points(member, u64::MAX),
        chain => Ok(chain),
    }
}

async fn build_answer(
    member: &Member,
    requester: &v1::BootKeys,
    question: &v1::AdmissionQuestion,
) -> Result<v1::AdmissionAnswer, String> {
    let chain = histories::chain_points(member, question.applied).map_err(|fault| fault.to_string())?;
    let node = u16::try_from(requester.node).unwrap_or_default();
    // A damaged record must not keep another node from starting.
    let checkpoints = cosign::known_checkpoints(member, node).unwrap_or_else(|fault| {
        tracing::error!(node, %fault, "failed to read the checkpoints of a node's audit log");
        Vec::new()
    });
    let last_gap_ms = crate::audit_gap::last_gap_ms(member, node).unwrap_or_else(|fault| {
        tracing::error!(node, %fault, "failed to read the gaps of a node's audit log");
        0
    });
    let sign = |report: LogReport| {
        let boot = &member.boot;
        admission::answer(&boot.signer, &boot.statement, requester, &report, |message| {
            boot.signing.sign(message)
        })
        .map_err(|_| "cannot sign the response to a booted node".to_owned())
    };
    // No leader will ever have this log, so a node that is too far behind to see the difference must not wait for it.
    if histories::is_outvoted(member) {
        let chain = nonempty_chain(member, question).map_err(|fault| fault.to_string())?;
        let logged_boot = member.logged_boot(node).filter(|_| !member.is_rejoining());
        return Ok(v1::AdmissionAnswer {
            chain,
            // A node never fences itself, but this may show it a rollback. A backup may be from a rehearsal.
            fences: logged_boot.into_iter().collect(),
            checkpoints,
            last_gap_ms,
            ..sign(LogReport::default())?
        });
    }
    if !member.consensus.is_admitted() && histories::was_outvoted(member).map_err(|fault| fault.to_string())? {
        return Err(format!(
            "node {} was frozen, and is still comparing its log",
            member.node
        ));
    }
    let position = member.consensus.term_and_log_end().await;
    let TermAndLogEnd { term, last } = position.map_err(|stopped| stopped.to_string())?;
    let progress = histories::Progress::of(member);
    let admitted = member
        .consensus
        .counts_for_admission(question.last.map(|last| (last.term, last.index)));
    let fences = member.fences.all();
    #[cfg(feature = "sabotage")]
    let fences = match symbolon_sabotage::Bug::FencesNotHandedOn.on() {
        true => Vec::new(),
        false => fences,
    };
    Ok(progress.add_to(v1::AdmissionAnswer {
        fences,
        checkpoints,
        last_gap_ms,
        rejoining: member.is_rejoining(),
        chain,
        operator_changes: overrides::operator_changes(member, &question.operators_head)
            .map_err(|fault| fault.to_string())?,
        lost: member.published.load().lost.iter().copied().map(u32::from).collect(),
        ..sign(LogReport { term, last, admitted })?
    }))
}

/// Encodes the response that tells a node why all of its boots are rejected.
pub(crate) fn encode_rejection(reason: String) -> Bytes {
    let result = Some(peer_response::Result::Error(error(Code::Superseded, reason, "")));
    v1::PeerResponse { result }.encode_to_vec().into()
}

/// Returns the reason with which a lost node is rejected. That node recognizes the text, so it must not change.
pub(crate) fn describe_loss(node: u16) -> String {
    format!("operators declared node {node} lost: it takes no part any more")
}

/// Encodes the response that tells a node's process that a later boot of the same node has replaced it. `newer` is the
/// later boot's statement.
pub(crate) fn encode_superseded(newer: v1::BootKeys) -> Bytes {
    let result = Some(peer_response::Result::Superseded(newer));
    v1::PeerResponse { result }.encode_to_vec().into()
}
