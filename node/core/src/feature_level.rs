//! The cluster's feature level (docs/operations/upgrade.md).

use crate::member::Member;
use crate::submit;
use prost::Message;
use std::sync::Arc;
use symbolon_state::entry::Kind;
use symbolon_wire::v1;

/// Proposes a log entry that raises the feature level to the highest one that all nodes support, ignoring lost nodes. A
/// rolling upgrade therefore never makes honest nodes diverge. Each node repeats the check from the signed boot
/// statements when it applies the entry.
pub(crate) async fn raise(member: &Arc<Member>) {
    let published = member.published.load_full();
    let supported_level = |node: u16| published.boots.get(&node).map_or(0, |boot| boot.feature_level);
    let active_nodes = member
        .roster
        .indices()
        .into_iter()
        .filter(|node| !published.lost.contains(node));
    let level = active_nodes.map(supported_level).min();
    let Some(level) = level.filter(|level| *level > published.feature_level) else {
        return;
    };
    let payload = v1::FeatureLevel { level }.encode_to_vec().into();
    if let Err(rejection) = submit::propose_here(member, Kind::FeatureLevel.number(), payload).await {
        tracing::warn!(why = rejection.message, level, "the feature level was not raised");
    }
}
