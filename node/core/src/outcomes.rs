//! Outcomes of commands, as this node itself has recorded them. A malicious leader may claim to have applied a command
//! that it dropped, so each node answers only for itself, and clients ask t nodes.

use crate::answers::Answer;
use crate::machine::ViewAdapter;
use crate::member::{Member, error};
use crate::release::unreadable_state_error;
use crate::requests::Client;
use crate::submit::{outcome_unknown_error, require_registered};
use crate::unlogged::evaluate_locally;
use bytes::Bytes;
use std::time::Duration;
use symbolon_state::query;
use symbolon_wire::command::{CommandId, may_leave_no_record};
use symbolon_wire::limits::OUTCOMES_MAX;
use symbolon_wire::v1::{self, response};
use symbolon_wire::{Code, limits};

const _: () = assert!(OUTCOMES_MAX * 16 * 1024 <= limits::RESPONSE_BYTES_MAX);

/// How long to wait for this node to apply a log index that another node or a client names. The index was applied
/// elsewhere, so it should arrive soon.
const APPLY_TIMEOUT: Duration = Duration::from_secs(1);

/// How long this node waits to catch up with the replicated log before it checks a rejected command again. The timeout
/// is shorter than the clients' request timeout.
///
/// The node repeats the check when the replicated state has no record of the rejection. An older state might give a
/// different result, and a sender with a wrong clock would then be told that the outcome is unknown.
const REEVALUATION_TIMEOUT: Duration = Duration::from_secs(4);

/// Returns the recorded outcomes of the commands whose nonces the request names. A client that knows a command's nonce
/// either created the command or was given it to submit.
pub(crate) async fn outcomes(member: &Member, client: &Client, request: v1::OutcomesRequest) -> Answer {
    if require_registered(member, client).is_err() {
        // Another node may have accepted the client's join a moment ago.
        wait_for_index(member, request.min_index, APPLY_TIMEOUT).await?;
        require_registered(member, client)?;
    }
    if request.commands.len() > OUTCOMES_MAX {
        let message = format!(
            "{} commands are asked for; at most {OUTCOMES_MAX} are answered",
            request.commands.len()
        );
        return Err(error(Code::TooLarge, message, "ask for fewer at once"));
    }
    let commands: Result<Vec<_>, _> = request.commands.iter().map(CommandId::from_message).collect();
    let commands =
        commands.map_err(|parse_error| error(Code::Malformed, parse_error.to_string(), "update the client"))?;
    wait_for_index(member, request.min_index, APPLY_TIMEOUT).await?;
    // Read before the records, so that a missing outcome was not applied up to this index.
    let state_index = member.consensus.progress().applied();
    let outcomes = commands.iter().map(|command| {
        let outcome = recorded_outcome(member, command)?;
        let chain = outcome.as_ref().and_then(|outcome| chain_at(member, outcome.index));
        Ok(v1::RecordedOutcome {
            outcome,
            chain: chain.unwrap_or_default(),
        })
    });
    Ok(response::Result::Outcomes(v1::OutcomesReply {
        state_index,
        outcomes: outcomes.collect::<Result<_, v1::Error>>()?,
    }))
}

/// Checks `reported`, the outcome that another node claims for a command. Returns the outcome that this node itself has
/// recorded or computes for the command.
pub(crate) async fn verify_outcome(
    member: &Member,
    command: &CommandId,
    payload: &Bytes,
    reported: v1::Submitted,
) -> Result<v1::Submitted, v1::Error> {
    let code = reported.outcome.as_ref().map_or(0, |outcome| outcome.code);
    let is_unrecorded = Code::from_number(code).is_some_and(may_leave_no_record);
    let timeout = if is_unrecorded {
        REEVALUATION_TIMEOUT
    } else {
        APPLY_TIMEOUT
    };
    // The other node may have logged the command, even if this node cannot confirm that.
    wait_for_index(member, reported.index, timeout)
        .await
        .map_err(|_| outcome_unknown_error())?;
    if is_unrecorded {
        // No node records such a refusal. If the other node has invented it, it could still log the command later.
        let own_outcome = evaluate_locally(member, payload).map_err(unreadable_state_error)?;
        let has_same_code =
            |submitted: &v1::Submitted| submitted.outcome.as_ref().is_some_and(|outcome| outcome.code == code);
        let own = own_outcome.filter(|own| own.repeated || has_same_code(own));
        return own.ok_or_else(outcome_unknown_error);
    }
    let outcome = recorded_outcome(member, command)?.ok_or_else(outcome_unknown_error)?;
    let (index, chain) = match (chain_at(member, outcome.index), chain_at(member, reported.index)) {
        (Some(chain), _) => (outcome.index, chain),
        (None, Some(chain)) => (reported.index, chain),
        (None, None) => return Err(outcome_unknown_error()),
    };
    Ok(v1::Submitted {
        index,
        chain,
        outcome: Some(v1::Outcome {
            repeated: reported.repeated,
            ..outcome
        }),
        ..reported
    })
}

/// Waits at most `timeout` until this node has applied the replicated log up to `index`. Running out of time is not an
/// error, because a malicious node may have invented that index.
async fn wait_for_index(member: &Member, index: u64, timeout: Duration) -> Result<(), v1::Error> {
    if let Some(code) = member.serving_state().rejection_code() {
        let message = format!("node {} {}", member.node, member.serving_state().reason());
        return Err(error(code, message, ""));
    }
    // If the index was not reached, the missing record shows it.
    let _ = member.consensus.progress().wait_index(index, timeout).await;
    Ok(())
}

fn recorded_outcome(member: &Member, command: &CommandId) -> Result<Option<v1::Outcome>, v1::Error> {
    query::outcome(&ViewAdapter::new(&member.store.reader()), command).map_err(unreadable_state_error)
}

fn chain_at(member: &Member, index: u64) -> Option<Bytes> {
    let chain = member.consensus.chain_at(index).ok().flatten();
    chain.map(|chain| Bytes::copy_from_slice(&chain))
}
