//! Nodes that operators declared permanently lost. Their records are kept, so that their signatures can still be
//! verified.

use crate::clock::Clock;
use crate::commands::{ApplyError, Refusal, Success};
use crate::keys;
use crate::levels;
use crate::machine::{BootView, Effect, Machine};
use crate::records::{Level, Lost};
use crate::view::{Fault, Records, View, store};
use std::collections::{BTreeMap, BTreeSet};
use symbolon_wire::Code;
use symbolon_wire::roster::Roster;
use symbolon_wire::v1;

/// Loads the indices of the roster's nodes that were declared lost.
pub(crate) fn load(view: &(impl View + ?Sized), roster: &Roster) -> Result<BTreeSet<u16>, Fault> {
    let mut lost = BTreeSet::new();
    for node in roster.indices() {
        if view.get(&keys::lost(node))?.is_some() {
            lost.insert(node);
        }
    }
    Ok(lost)
}

/// Checks that all remaining nodes run a version of Symbolon that supports `lose`, the command that declares a node
/// permanently lost. An older version would apply the command differently.
pub(crate) fn check_other_nodes_support(
    lose: &v1::LoseNode,
    roster: &Roster,
    lost: &BTreeSet<u16>,
    boots: &BTreeMap<u16, BootView>,
) -> Result<(), Refusal> {
    let supports_command = |node: &u16| {
        let boot = boots.get(node);
        boot.is_some_and(|boot| boot.feature_level >= levels::LOST_NODES)
    };
    let others = roster
        .indices()
        .into_iter()
        .filter(|node| u32::from(*node) != lose.node);
    let outdated_nodes: Vec<String> = others
        .filter(|node| !lost.contains(node) && !supports_command(node))
        .map(|node| node.to_string())
        .collect();
    if outdated_nodes.is_empty() {
        return Ok(());
    }
    let message = format!(
        "the build of node {} does not know this command",
        outdated_nodes.join(" and ")
    );
    Err(Refusal::new(Code::UnknownVersion, message).next("upgrade all nodes but the lost one, then submit it again"))
}

/// Applies the operators' command that declares a node permanently lost. The caller has already verified their
/// signatures.
pub(crate) fn declare_lost(
    machine: &mut Machine,
    records: &mut dyn Records,
    log_index: u64,
    lose: &v1::LoseNode,
) -> Result<Success, ApplyError> {
    let conflict = |message: String| Refusal::new(Code::Conflict, message).next("symbolon status");
    let member = machine
        .roster
        .indices()
        .into_iter()
        .find(|node| u32::from(*node) == lose.node);
    let Some(node) = member else {
        return Err(conflict(format!("the cluster has no node {}", lose.node)).into());
    };
    if machine.lost.contains(&node) {
        return Err(conflict(format!("node {node} was declared lost before")).into());
    }
    let last_reading = lose.last.as_ref();
    let clock = Clock::read(records)?;
    let was_active = last_reading
        .is_some_and(|last_reading| clock.has_reading_after(node, (last_reading.boot_counter, last_reading.sequence)));
    #[cfg(feature = "sabotage")]
    let was_active = was_active && !symbolon_sabotage::Bug::LostWhileThere.on();
    if was_active {
        let message = format!("node {node} has taken part since this command was made: it is not lost");
        return Err(conflict(message).into());
    }
    let remaining = machine.roster.nodes.len() - machine.lost.len() - 1;
    if remaining < usize::from(machine.roster.threshold) {
        let message = format!(
            "the cluster needs {} nodes, and would have {remaining}",
            machine.roster.threshold
        );
        return Err(conflict(message).into());
    }

    store(records, keys::lost(node), &Lost { log_index });
    machine.lost.insert(node);
    let mut effects = vec![Effect::Lost { node }];
    if machine.level < levels::LOST_NODES {
        let level = levels::LOST_NODES;
        machine.level = level;
        store(records, keys::level(), &Level { level });
        effects.push(Effect::FeatureLevel { level });
    }
    Ok(Success {
        effects,
        ..Success::default()
    })
}
