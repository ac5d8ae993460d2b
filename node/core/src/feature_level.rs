//! The cluster's feature level (docs/operations/upgrade.md).

use crate::member::Member;
use crate::submit;
use prost::Message;
use std::sync::Arc;
use symbolon_state::entry::Kind;
use symbolon_wire::v1;

/// Proposes a log entry that raises the feature level to the highest one that all nodes support, ignoring lost nodes. A
/// rolling upgrade therefore never makes honest nodes diverge. Apply repeats the check from the nodes' signed
/// statements.
pub(crate) async fn raise(member: &Arc<Member>) {
    let shown = member.shown.load_full();
    let supported = |node: u16| shown.boots.get(&node).map_or(0, |boot| boot.feature_level);
    let present = member
        .roster
        .indices()
        .into_iter()
        .filter(|node| !shown.lost.contains(node));
    let level = present.map(supported).min();
    let Some(level) = level.filter(|level| *level > shown.feature_level) else {
        return;
    };
    let payload = v1::FeatureLevel { level }.encode_to_vec().into();
    if let Err(refused) = submit::propose_here(member, Kind::FeatureLevel.number(), payload).await {
        tracing::warn!(why = refused.message, level, "the feature level was not raised");
    }
}
