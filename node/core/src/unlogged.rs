//! Commands that would leave no record when applied. The leader answers their authors immediately and logs nothing, so
//! unauthorized and repeated commands take no space in the logs.

use crate::machine::ViewAdapter;
use crate::member::Member;
use bytes::Bytes;
use symbolon_state::{Fault, ValidationContext, outcome_without_record};
use symbolon_wire::v1;

/// Returns the response to a command that need not enter the replicated log, such as an unauthorized or repeated one.
/// Returns `None` if the command must be logged.
pub(crate) async fn immediate_response(member: &Member, payload: &Bytes) -> Result<Option<v1::Submitted>, Fault> {
    let Some(response) = evaluate_locally(member, payload)? else {
        return Ok(None);
    };
    // An applied command stays applied. But a refusal may come from an outdated state, such as one that lacks the author.
    if response.repeated || !member.consensus.confirm_leadership().await {
        return Ok(Some(response).filter(|response| response.repeated));
    }
    evaluate_locally(member, payload)
}

/// Evaluates a command against this node's copy of the replicated state, even if the node is not the leader. Returns
/// the response if applying the command would store nothing, as for an unauthorized or repeated command. Otherwise
/// returns `None`.
pub(crate) fn evaluate_locally(member: &Member, payload: &Bytes) -> Result<Option<v1::Submitted>, Fault> {
    let published = member.published.load();
    let operators = published.operators(&member.roster);
    let rules = ValidationContext {
        roster: &member.roster,
        operators: &operators,
        // The provider caches valid signatures, because apply checks them again.
        provider: member.provider.as_ref(),
        level: published.feature_level,
        boots: &published.boots,
        lost: &published.lost,
    };
    let reader = member.store.reader();
    let view = ViewAdapter::new(&reader);
    let Some(outcome) = outcome_without_record(&view, rules, published.log_time_ms, payload.clone())? else {
        return Ok(None);
    };
    let index = if outcome.repeated {
        outcome.index
    } else {
        published.applied
    };
    // There is no chain value if the command was applied before a snapshot that this node has installed.
    let chain = member.consensus.chain_at(index).ok().flatten();
    Ok(chain.map(|chain| v1::Submitted {
        index,
        term: member.consensus.status().term,
        chain: Bytes::copy_from_slice(&chain),
        repeated: outcome.repeated,
        outcome: Some(outcome),
    }))
}
