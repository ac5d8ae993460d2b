//! Nodes that operators declared lost for good. Their records stay, so that what they signed stays verifiable.

use crate::clock::Clock;
use crate::commands::{Refusal, Success};
use crate::keys;
use crate::levels;
use crate::machine::{BootView, Effect, Machine};
use crate::records::{Level, Lost};
use crate::view::{Fault, Records, View, store};
use std::collections::{BTreeMap, BTreeSet};
use symbolon_wire::Code;
use symbolon_wire::roster::Roster;
use symbolon_wire::v1;

/// The lost nodes of the roster.
pub(crate) fn load(view: &(impl View + ?Sized), roster: &Roster) -> Result<BTreeSet<u16>, Fault> {
    let mut lost = BTreeSet::new();
    for node in roster.indices() {
        if view.get(&keys::lost(node))?.is_some() {
            lost.insert(node);
        }
    }
    Ok(lost)
}

/// Refuses the command while the build of another node does not know it: that node would apply it differently.
pub(crate) fn known_to_others(
    lose: &v1::LoseNode,
    roster: &Roster,
    lost: &BTreeSet<u16>,
    boots: &BTreeMap<u16, BootView>,
) -> Result<(), Refusal> {
    let knows = |node: &u16| {
        let boot = boots.get(node);
        boot.is_some_and(|boot| boot.feature_level >= levels::LOST_NODES)
    };
    let others = roster
        .indices()
        .into_iter()
        .filter(|node| u32::from(*node) != lose.node);
    let behind: Vec<String> = others
        .filter(|node| !lost.contains(node) && !knows(node))
        .map(|node| node.to_string())
        .collect();
    if behind.is_empty() {
        return Ok(());
    }
    let told = format!("the build of node {} does not know this command", behind.join(" and "));
    Err(Refusal::new(Code::UnknownVersion, told).next("upgrade all nodes but the lost one, then submit it again"))
}

/// Declares a node lost. Signatures are checked already.
pub(crate) fn lose(
    machine: &mut Machine,
    records: &mut dyn Records,
    log_index: u64,
    lose: &v1::LoseNode,
) -> Result<Result<Success, Refusal>, Fault> {
    let refused = |told: String| Refusal::new(Code::Conflict, told).next("symbolon status");
    let found = machine
        .roster
        .indices()
        .into_iter()
        .find(|node| u32::from(*node) == lose.node);
    let Some(node) = found else {
        return Ok(Err(refused(format!("the cluster has no node {}", lose.node))));
    };
    if machine.lost.contains(&node) {
        return Ok(Err(refused(format!("node {node} was declared lost before"))));
    }
    let known = lose.last.as_ref();
    let clock = Clock::read(records)?;
    let there = known.is_some_and(|known| clock.has_newer(node, (known.boot_counter, known.sequence)));
    #[cfg(feature = "sabotage")]
    let there = there && !symbolon_sabotage::Bug::LostWhileThere.on();
    if there {
        let told = format!("node {node} has taken part since this command was made: it is not lost");
        return Ok(Err(refused(told)));
    }
    let left = machine.roster.nodes.len() - machine.lost.len() - 1;
    if left < usize::from(machine.roster.threshold) {
        let told = format!(
            "the cluster needs {} nodes, and would have {left}",
            machine.roster.threshold
        );
        return Ok(Err(refused(told)));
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
    Ok(Ok(Success {
        effects,
        ..Success::default()
    }))
}
