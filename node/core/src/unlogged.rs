//! Commands that would leave no record when applied: the leader answers their authors at once and logs nothing. So
//! unauthorised and repeated commands take no room in the logs.

use crate::machine::ViewAdapter;
use crate::member::Member;
use bytes::Bytes;
use symbolon_state::{Fault, Rules, told_without_record};
use symbolon_wire::v1;

/// The answer that a command's author gets at once; `None` if the command must be logged.
pub(crate) async fn told(member: &Member, payload: &Bytes) -> Result<Option<v1::Submitted>, Fault> {
    let Some(told) = judge(member, payload)? else {
        return Ok(None);
    };
    // An applied command stays applied. But a refusal may come from an outdated state, such as one that lacks the author.
    if told.repeated || !member.consensus.leads().await {
        return Ok(Some(told).filter(|told| told.repeated));
    }
    judge(member, payload)
}

/// Judges a command that leaves no record by this node's own state, whichever node leads.
pub(crate) fn judge(member: &Member, payload: &Bytes) -> Result<Option<v1::Submitted>, Fault> {
    let shown = member.shown.load();
    let operators = shown.operators(&member.roster);
    let rules = Rules {
        roster: &member.roster,
        operators: &operators,
        // It remembers valid signatures, since apply checks them again.
        provider: member.provider.as_ref(),
        level: shown.feature_level,
        boots: &shown.boots,
        lost: &shown.lost,
    };
    let reader = member.store.reader();
    let view = ViewAdapter::new(&reader);
    let Some(outcome) = told_without_record(&view, rules, shown.log_time_ms, payload.clone())? else {
        return Ok(None);
    };
    let index = if outcome.repeated { outcome.index } else { shown.applied };
    // No chain value: the command was applied before a snapshot that this node has taken over.
    let chain = member.consensus.chain_at(index).ok().flatten();
    Ok(chain.map(|chain| v1::Submitted {
        index,
        term: member.consensus.status().term,
        chain: Bytes::copy_from_slice(&chain),
        repeated: outcome.repeated,
        outcome: Some(outcome),
    }))
}
