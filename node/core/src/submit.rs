//! Proposals of log entries, both this node's own and clients' commands. A follower forwards them to the leader.

use crate::answers::RequestContext;
use crate::known_loss;
use crate::machine::ViewAdapter;
use crate::member::{Member, count, error};
use crate::outcomes;
use crate::peers::PeerError;
use crate::requests::Client;
use crate::unlogged;
use bytes::Bytes;
use prost::Message;
use std::sync::Arc;
use std::time::Duration;
use symbolon_consensus::{self as consensus, AppliedProposal, ProposeError};
use symbolon_crypto::Hash;
use symbolon_custody::caller::Caller;
use symbolon_custody::gate::{DecisionContext, describe_clock_skew};
use symbolon_state::entry::Kind;
use symbolon_state::{Subject, is_allowed_only_by_log_time, levels, query};
use symbolon_wire::Code;
use symbolon_wire::command::{ParsedCommand, may_leave_no_record};
use symbolon_wire::ids::SecretId;
use symbolon_wire::limits::{COMMAND_BYTES_MAX, PEER_FRAME_BYTES_MAX};
use symbolon_wire::v1::{self, command_body::Payload, peer_request, peer_response};

const _: () = assert!(COMMAND_BYTES_MAX <= symbolon_consensus::limits::PAYLOAD_BYTES_MAX);
// A consensus frame must fit inside a message between nodes.
const _: () = assert!(symbolon_consensus::limits::FRAME_BYTES_MAX + 1024 < PEER_FRAME_BYTES_MAX);

/// How long a proposal may take, including forwarding to the leader.
const PROPOSE_TIMEOUT: Duration = Duration::from_secs(6);
/// How long a write waits for nodes to confirm their fragments, at the write levels `verified` and `full`.
const CONFIRMATION_TIMEOUT: Duration = Duration::from_secs(10);
/// The number of attempts to find the leader before giving up. An election takes about a second.
const LEADER_ATTEMPTS: u32 = 15;
/// The pause between two attempts to find the leader.
const LEADER_PAUSE: Duration = Duration::from_millis(100);

/// Proposes a log entry: directly if this node is the leader, and otherwise by forwarding it to the leader.
pub(crate) async fn propose(member: &Arc<Member>, kind: Kind, payload: Bytes) -> Result<v1::Submitted, v1::Error> {
    let (_, submitted) = propose_via_leader(member, kind, payload).await?;
    Ok(submitted)
}

/// Proposes an entry like [`propose`], and also returns the node that answered.
async fn propose_via_leader(
    member: &Arc<Member>,
    kind: Kind,
    payload: Bytes,
) -> Result<(u16, v1::Submitted), v1::Error> {
    let mut is_resent = false;
    for _ in 0..LEADER_ATTEMPTS {
        let leader = member.leader();
        match leader {
            Some(leader) if leader == member.node => match propose_here(member, kind.number(), payload.clone()).await {
                Err(refusal) if refusal.code == Code::NoQuorum as u32 => {}
                result => return Ok((leader, final_answer(result, is_resent)?)),
            },
            Some(leader) => {
                let propose = v1::Propose {
                    kind: kind.number().into(),
                    payload: payload.clone(),
                };
                let request = member
                    .peers
                    .ask(leader, peer_request::Kind::Propose(propose), PROPOSE_TIMEOUT);
                let response = tokio::select! {
                    biased;
                    response = request => response,
                    // A killed leader never answers. Resending is safe: a command's nonce counts once.
                    () = member.consensus.wait_for_leader_change(member.seat(leader)), if kind == Kind::Command => {
                        is_resent = true;
                        continue;
                    }
                };
                match response {
                    Ok(peer_response::Result::Submitted(submitted)) => {
                        return Ok((leader, final_answer(Ok(submitted), is_resent)?));
                    }
                    // The node is no longer the leader, so look up the leader again.
                    Ok(peer_response::Result::Error(refusal)) if refusal.code == Code::NoQuorum as u32 => {}
                    Ok(peer_response::Result::Error(refusal)) => {
                        return Ok((leader, final_answer(Err(refusal), is_resent)?));
                    }
                    Ok(_) | Err(PeerError::NoAnswer(_)) => return Err(outcome_unknown_error()),
                    Err(PeerError::Unreachable(_)) => {}
                }
            }
            None => {}
        }
        tokio::time::sleep(LEADER_PAUSE).await;
    }
    if is_resent {
        return Err(outcome_unknown_error());
    }
    Err(error(
        Code::NoQuorum,
        "the cluster has no leader that this node can reach",
        "see: symbolon status",
    ))
}

/// Returns a leader's answer, unless it is a refusal that says nothing about the copy which an earlier leader has got.
fn final_answer(answer: Result<v1::Submitted, v1::Error>, is_resent: bool) -> Result<v1::Submitted, v1::Error> {
    let code = match &answer {
        Ok(submitted) => submitted.outcome.as_ref().map_or(0, |outcome| outcome.code),
        Err(refusal) => refusal.code,
    };
    match is_resent && Code::from_number(code).is_some_and(may_leave_no_record) {
        true => Err(outcome_unknown_error()),
        false => answer,
    }
}

/// Returns the error for a command that may or may not have been committed.
pub(crate) fn outcome_unknown_error() -> v1::Error {
    error(
        Code::OutcomeUnknown,
        "the command may or may not have been committed",
        "the same bytes may be sent again",
    )
}

/// Fails if the current feature level is below `needed`.
pub(crate) fn require_feature_level(member: &Member, needed: u32) -> Result<(), v1::Error> {
    let level = member.published.load().feature_level;
    if needed <= level {
        return Ok(());
    }
    Err(error(
        Code::UnknownVersion,
        format!(
            "this needs feature level {needed}; level {level} is in force until all nodes run a build that knows it"
        ),
        "update the nodes that lag behind: symbolon status shows what each runs",
    ))
}

/// Proposes a log entry that another node has forwarded to this one, if entries of that type may be forwarded.
pub(crate) async fn propose_forwarded(member: &Arc<Member>, propose: v1::Propose) -> Result<v1::Submitted, v1::Error> {
    let kind = u16::try_from(propose.kind).unwrap_or(u16::MAX);
    if !Kind::from_number(kind).is_some_and(Kind::may_be_forwarded) {
        let message = format!("entries of kind {kind} are not proposed for other nodes");
        return Err(error(Code::Malformed, message, "update the node that sent it"));
    }
    propose_here(member, kind, propose.payload).await
}

/// Proposes an entry for the replicated log at this node, which must be the leader. `kind` says how to interpret the
/// entry's `bytes`.
pub(crate) async fn propose_here(member: &Arc<Member>, kind: u16, bytes: Bytes) -> Result<v1::Submitted, v1::Error> {
    if let Some(code) = member.serving_state().stopped_code() {
        return Err(error(
            code,
            format!("node {}: {}", member.node, member.serving_state().reason()),
            "",
        ));
    }
    // Nodes that run an older build could not accept an entry of this size, and the log would stall.
    require_feature_level(member, levels::needed_for_size(bytes.len()))?;
    if kind == Kind::Command.number() {
        check_field_count(&bytes)?;
        crate::clock_readings::wait_until_logged(member).await;
        if let Some(answer) = unlogged::immediate_response(member, &bytes)
            .await
            .map_err(crate::release::unreadable_state_error)?
        {
            return Ok(answer);
        }
        if known_loss::is_any_known(member)
            && let Ok(command) = ParsedCommand::parse(bytes.clone())
        {
            known_loss::check_saved_command(member, &command)?;
        }
    }
    match member.consensus.propose(consensus::Payload { kind, bytes }).await {
        Ok(proposed) => {
            let outcome = v1::Outcome::decode(proposed.reply.clone()).map_err(|_| outcome_unknown_error())?;
            Ok(submit_response(&proposed, outcome, |index| {
                member.consensus.chain_at(index).ok().flatten()
            }))
        }
        Err(ProposeError::NotLeader { .. }) => Err(error(Code::NoQuorum, "this node does not lead", "")),
        Err(ProposeError::Overloaded) => Err(error(
            Code::Overloaded,
            "too many commands are in progress",
            "try again after a pause",
        )),
        Err(rejection @ ProposeError::Unacceptable { .. }) => Err(error(Code::TooLarge, rejection.to_string(), "")),
        Err(ProposeError::NoRoom(fault)) => Err(error(
            Code::DiskFull,
            format!("node {}: {fault}", member.node),
            "free space on the node's disk",
        )),
        Err(ProposeError::Unknown | ProposeError::Fatal { .. }) => Err(outcome_unknown_error()),
    }
}

/// Builds the response to a client's command. A command that was sent again is reported at the log index where it was
/// first applied, with the log's hash chain value from `chain_at`. This node may not know that value if it has
/// installed a later snapshot. It then reports the index of the repeated command, which is equally valid.
fn submit_response(
    proposed: &AppliedProposal,
    outcome: v1::Outcome,
    chain_at: impl FnOnce(u64) -> Option<Hash>,
) -> v1::Submitted {
    let first_chain = outcome.repeated.then(|| chain_at(outcome.index)).flatten();
    let (index, chain) = first_chain.map_or((proposed.index, proposed.chain), |chain| (outcome.index, chain));
    v1::Submitted {
        index,
        term: proposed.term,
        chain: Bytes::copy_from_slice(&chain),
        repeated: outcome.repeated,
        outcome: Some(outcome),
    }
}

/// Submits a client's command to the replicated log. Checks the command's form and its sender first, so that invalid
/// commands take no space in the log.
pub(crate) async fn submit(context: &RequestContext<'_>, submit: v1::Submit) -> Result<v1::Submitted, v1::Error> {
    let RequestContext { member, client, .. } = *context;
    count(&member.counters.commands);
    let command = submit
        .command
        .ok_or_else(|| error(Code::Malformed, "there is no command in the request", ""))?;
    let encoded: Bytes = command.encode_to_vec().into();
    if encoded.len() > COMMAND_BYTES_MAX {
        let message = format!(
            "the command has {} bytes; at most {COMMAND_BYTES_MAX} are allowed",
            encoded.len()
        );
        return Err(error(Code::TooLarge, message, "write a smaller value"));
    }
    check_field_count(&encoded)?;

    let parsed = ParsedCommand::from_message(command)
        .map_err(|parse_error| error(Code::Malformed, parse_error.to_string(), "update the client"))?;
    if parsed.cluster != member.roster.cluster {
        let message = format!(
            "the command is for cluster {}, this is {}",
            parsed.cluster, member.roster.cluster
        );
        return Err(error(Code::WrongCluster, message, "check the context: symbolon doctor"));
    }
    check_ttl_clock(member, &parsed.payload)?;
    known_loss::check_saved_command(member, &parsed)?;
    if let Payload::LoseNode(lose) = &parsed.payload {
        // Whether a node can be declared lost depends on the other nodes' builds. A leader that runs an earlier build
        // cannot report this, so check it here.
        let verdict = unlogged::evaluate_locally(member, &encoded).map_err(crate::release::unreadable_state_error)?;
        let verdict = verdict.and_then(|verdict| verdict.outcome);
        if let Some(verdict) = verdict.filter(|verdict| verdict.code == Code::UnknownVersion as u32) {
            return Err(error(Code::UnknownVersion, verdict.message, verdict.next));
        }
        require_node_silent(member, lose.node).await?;
    } else {
        require_feature_level(member, levels::needed(&parsed.payload, encoded.len()))?;
    }
    // A joining client is not registered until this command is applied. Only the key of an invitation can sign it.
    if !matches!(parsed.payload, Payload::Join(_)) {
        require_unexpired_permission(context, &member.require_caller(client)?.subject, &parsed.payload)?;
    } else if !member.unregistered_denial_limit.take(0) {
        return Err(error(
            Code::Overloaded,
            "too many clients are joining at the same time",
            "try again after a pause",
        ));
    }
    if let Payload::Certify(certify) = &parsed.payload {
        context.check_may_certify(parsed.principal, certify).await?;
    }

    #[cfg(feature = "sabotage")]
    if let Some(lie) = {
        let applied = member.published.load().applied;
        let chain = member.consensus.chain_at(applied).ok().flatten().unwrap_or_default();
        crate::sabotage::fake_success(&parsed, applied, chain)
    } {
        return Ok(lie);
    }
    let (leader, mut submitted) = propose_via_leader(member, Kind::Command, encoded.clone()).await?;
    if leader != member.node {
        submitted = outcomes::verify_outcome(member, &parsed.id(), &encoded, submitted).await?;
    }

    let outcome = successful_outcome(&submitted)?;
    let needed = match submit.level {
        0 => 0,
        1 => usize::from(member.roster.threshold) + 1,
        2 => member.roster.nodes.len(),
        _ => {
            return Err(error(
                Code::Malformed,
                "unknown level",
                "use committed, verified or full",
            ));
        }
    };
    if let Payload::Put(put) = &parsed.payload
        && needed > 0
    {
        let secret = SecretId::parse(&put.secret).map_err(|_| outcome_unknown_error())?;
        let needed = needed.min(member.roster.nodes.len());
        // The dealing is recorded where the command was first applied.
        wait_for_confirmations(member, (secret, put.version), outcome.index, needed).await?;
    }
    Ok(submitted)
}

/// Returns the outcome of a submitted log entry if it succeeded. If the entry was logged but rejected when it was
/// applied, returns that error.
pub(crate) fn successful_outcome(submitted: &v1::Submitted) -> Result<v1::Outcome, v1::Error> {
    let outcome = submitted.outcome.clone().unwrap_or_default();
    if outcome.code == 0 {
        return Ok(outcome);
    }
    Err(v1::Error {
        code: outcome.code,
        message: outcome.message,
        because: outcome.because,
        next: outcome.next,
        audit_index: 0,
        state_index: submitted.index,
        approvals_missing: 0,
    })
}

/// Rejects a command with too many fields, because two bytes on the wire can become a message of fifty bytes in memory.
fn check_field_count(command: &[u8]) -> Result<(), v1::Error> {
    ParsedCommand::check_fields(command)
        .map_err(|parse_error| error(Code::Malformed, parse_error.to_string(), "send it in several commands"))
}

/// Rejects a write with a TTL while log time differs from the nodes' clocks, because it would expire too late or too
/// early.
fn check_ttl_clock(member: &Member, payload: &Payload) -> Result<(), v1::Error> {
    let published = member.published.load();
    let skew = describe_clock_skew(published.log_time_ms, published.clocks_ms);
    match (payload, skew) {
        (Payload::Put(put), Some(_)) if put.ttl_ms > 0 => {
            let (direction, next) = match published.log_time_ms > published.clocks_ms {
                true => (
                    "ahead of",
                    "leave out --ttl, or wait until the clocks have caught up: symbolon status",
                ),
                false => ("behind", "try again in a minute, or leave out --ttl"),
            };
            let message = format!("log time is {direction} the nodes' clocks, so a TTL would expire at the wrong time");
            Err(error(Code::ClockApart, message, next))
        }
        _ => Ok(()),
    }
}

/// Rejects a change whose permit or approval has expired during an outage. Changes are applied by log time, which then lags.
fn require_unexpired_permission(
    request: &RequestContext<'_>,
    author: &Subject,
    payload: &Payload,
) -> Result<(), v1::Error> {
    let has_expired = |context: &DecisionContext<'_>| {
        let lagging = DecisionContext {
            local_time_ms: context.log_time_ms,
            ..*context
        };
        let earlier = Caller::find(&lagging, &request.client.key, request.client.login.load().as_deref())?;
        let earlier = earlier.as_ref().map_or(author, |caller| &caller.subject);
        let authors = [(earlier, context.log_time_ms), (author, context.clocks_ms)];
        Ok(is_allowed_only_by_log_time(context.policies, payload, authors))
    };
    let published = request.member.published.load();
    if published.log_time_ms < published.clocks_ms && request.with_context(has_expired)? {
        let message = "the permission for this change has expired by the nodes' clocks, and log time is behind them";
        return Err(error(
            Code::ClockApart,
            message,
            "renew the permission, and try again in a minute",
        ));
    }
    Ok(())
}

/// Waits until `node` has stopped sending clock readings, before it is declared lost. Fails if the readings continue,
/// because a live node must not be declared lost, even if operators request it.
async fn require_node_silent(member: &Member, node: u32) -> Result<(), v1::Error> {
    let newest_reading = || {
        let readings = member.readings.lock().recent(member.host.boot_ms());
        let last = readings.into_iter().find(|tick| tick.node == node);
        last.map(|tick| (tick.boot_counter, tick.sequence))
    };
    let first = newest_reading();
    while let Some(last) = newest_reading() {
        if Some(last) != first {
            let message = format!("node {node} takes part, and is not lost");
            return Err(error(Code::Conflict, message, "symbolon status"));
        }
        tokio::time::sleep(LEADER_PAUSE).await;
    }
    Ok(())
}

/// Checks that the client is registered, so that nothing is logged for an unregistered client. The state machine checks
/// again when it applies the entry.
pub(crate) fn require_registered(member: &Member, client: &Client) -> Result<(), v1::Error> {
    member.require_caller(client).map(drop)
}

/// Waits until `needed` nodes have confirmed their fragments of a secret's version, which was written at log index
/// `index`.
async fn wait_for_confirmations(
    member: &Member,
    version: (SecretId, u64),
    index: u64,
    needed: usize,
) -> Result<(), v1::Error> {
    let mut confirmed_count = 0;
    let waiting = async {
        loop {
            // Subscribe before checking, so that no confirmation is missed.
            let changed = member.confirmed.notified();
            if member.published.load().applied >= index {
                confirmed_count = count_confirmations(member, version, index)?;
            }
            if confirmed_count >= needed {
                return Ok(());
            }
            changed.await;
        }
    };
    match tokio::time::timeout(CONFIRMATION_TIMEOUT, waiting).await {
        Ok(result) => result,
        Err(_) => Err(error(
            Code::Timeout,
            format!(
                "committed at index {index}, but {confirmed_count} of {needed} nodes have confirmed their fragment"
            ),
            "the write is committed; see which nodes are down: symbolon status",
        )),
    }
}

fn count_confirmations(member: &Member, (secret, version): (SecretId, u64), index: u64) -> Result<usize, v1::Error> {
    let reader = member.store.reader();
    let view = ViewAdapter::new(&reader);
    let count = query::confirmations(&view, secret, version, member.roster.n())
        .map_err(crate::release::unreadable_state_error)?;
    count.ok_or_else(|| {
        error(
            Code::NotFound,
            format!("committed at index {index}; version {version} was destroyed before enough nodes had confirmed it"),
            "write a new version",
        )
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn applied_proposal() -> AppliedProposal {
        AppliedProposal {
            index: 90,
            term: 3,
            chain: [9; 32],
            reply: Bytes::new(),
        }
    }

    fn outcome(repeated: bool) -> v1::Outcome {
        v1::Outcome {
            index: 40,
            repeated,
            ..v1::Outcome::default()
        }
    }

    #[test]
    fn a_repetition_is_shown_where_it_was_applied_first() {
        let response = submit_response(&applied_proposal(), outcome(true), |index| {
            (index == 40).then_some([4; 32])
        });
        assert!(response.repeated);
        assert_eq!((response.index, response.chain.as_ref()), (40, [4; 32].as_slice()));
    }

    #[test]
    fn a_repetition_from_before_a_snapshot_still_has_a_chain_value() {
        let response = submit_response(&applied_proposal(), outcome(true), |_| None);
        assert!(response.repeated);
        assert_eq!((response.index, response.chain.as_ref()), (90, [9; 32].as_slice()));
    }

    #[test]
    fn a_new_command_is_shown_where_it_is() {
        let response = submit_response(&applied_proposal(), outcome(false), |_| Some([4; 32]));
        assert!(!response.repeated);
        assert_eq!((response.index, response.chain.as_ref()), (90, [9; 32].as_slice()));
    }

    #[test]
    fn a_resent_command_may_have_been_applied_before_its_key_was_replaced() {
        let code_of = |code, is_resent| final_answer(Err(error(code, "", "")), is_resent).unwrap_err().code;
        assert_eq!(code_of(Code::UnknownKey, true), Code::OutcomeUnknown as u32);
        assert_eq!(code_of(Code::UnknownKey, false), Code::UnknownKey as u32);
        assert_eq!(code_of(Code::Conflict, true), Code::Conflict as u32);
    }
}
