//! Rosters after genesis. Operators sign the next roster, and then its nodes do. The nodes that leave are declared lost
//! once t staying nodes have signed. With the last signature the roster becomes current, at the same log index on all
//! nodes.

use crate::clock::Clock;
use crate::commands::{ApplyError, Refusal};
use crate::issuers;
use crate::keys;
use crate::levels;
use crate::lost;
use crate::machine::{Effect, Machine};
use crate::records::Lost;
use crate::view::{Fault, Records, View, decode, store};
use bytes::Bytes;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use symbolon_crypto::provider::Provider;
use symbolon_wire::Code;
use symbolon_wire::epochs::Epochs;
use symbolon_wire::limits::ROSTERS_MAX;
use symbolon_wire::roster::Roster;
use symbolon_wire::rosters::Rosters;
use symbolon_wire::seats::Seats;
use symbolon_wire::statements::{roster_hash, roster_signature};
use symbolon_wire::v1;

/// A proposed next roster that the operators have signed, but not yet all of its nodes.
#[derive(Debug, Clone)]
pub struct Successor {
    /// The signed roster change that leads from the current roster to the proposed one, with the signatures collected
    /// so far.
    pub step: v1::RosterStep,
    /// The proposed roster.
    pub roster: Roster,
}

impl Successor {
    /// Returns whether `node_signature` is a valid signature of this roster by one of its nodes.
    #[must_use]
    pub fn is_signed_by(&self, node_signature: &v1::NodeSignature, provider: &dyn Provider) -> bool {
        let node = u16::try_from(node_signature.node)
            .ok()
            .and_then(|node| self.roster.node(node));
        let signature = <[u8; 64]>::try_from(node_signature.signature.as_ref());
        let statement = roster_signature(&self.roster.hash);
        match (node, signature) {
            (Some(node), Ok(signature)) => provider.p256(&node.identity, &statement, &signature).is_ok(),
            _ => false,
        }
    }

    /// Returns the nodes of this roster that have not signed it yet.
    #[must_use]
    pub fn missing_signers(&self) -> Vec<u16> {
        let signed = self.step.roster.iter().flat_map(|roster| &roster.nodes);
        let signed: BTreeSet<u32> = signed.map(|signature| signature.node).collect();
        let mut nodes = self.roster.indices();
        nodes.retain(|node| !signed.contains(&u32::from(*node)));
        nodes
    }
}

/// Loads all epochs so far, and the proposed next roster if there is one. `initial_epochs` are the epochs that this
/// process started with.
pub(crate) fn load(
    view: &(impl View + ?Sized),
    initial_epochs: Arc<Epochs>,
    provider: &dyn Provider,
) -> Result<(Arc<Epochs>, Option<Successor>), Fault> {
    #[cfg(feature = "sabotage")]
    if symbolon_sabotage::Bug::RosterOfTheProcess.on() {
        return Ok((initial_epochs, None));
    }
    let fault = Fault::InvariantViolated {
        rule: "logged rosters follow one another",
    };
    let mut rosters = initial_epochs.rosters().clone();
    let initial_version = rosters.newest().version;
    let mut next = None;
    for (key, value) in view.scan(&[keys::ROSTER], None, ROSTERS_MAX)? {
        let version = key
            .split_last_chunk::<8>()
            .map(|(_, version)| u64::from_be_bytes(*version));
        if version.is_none_or(|version| version <= initial_version) {
            continue;
        }
        let step: v1::RosterStep = decode(&key, value)?;
        if rosters.follow(&step, provider).is_err() {
            let roster = rosters.successor(&step, provider).map_err(|_| fault.clone())?;
            next = Some(Successor { step, roster });
        }
    }
    if rosters.newest().version == initial_version {
        return Ok((initial_epochs, next));
    }
    let epochs = Epochs::of(&rosters).map_err(|_| fault)?;
    Ok((Arc::new(epochs), next))
}

/// Returns the reason why the validly signed roster `next` cannot succeed the newest of `rosters`, or `None` if it can.
/// `lost` holds the nodes that were declared lost, which may not return.
fn rejection_reason(rosters: &Rosters, lost: &BTreeSet<u16>, next: &Roster) -> Option<String> {
    let newest = rosters.newest();
    let staying = next
        .nodes
        .iter()
        .filter(|node| newest.node(node.index).is_some())
        .count();
    let n = newest.nodes.len();
    if next.nodes.len() != n {
        return Some(format!("it has {} nodes, not {n}", next.nodes.len()));
    }
    let too_few = staying < usize::from(newest.threshold);
    #[cfg(feature = "sabotage")]
    let too_few = too_few && !symbolon_sabotage::Bug::TooFewStay.on();
    if too_few {
        return Some(format!("{staying} nodes stay; {} must", newest.threshold));
    }
    let is_returning = |node: &&u16| {
        lost.contains(node)
            || newest.node(**node).is_none() && rosters.all().any(|roster| roster.node(**node).is_some())
    };
    let returning = next.indices().into_iter().find(|node| is_returning(&node));
    #[cfg(feature = "sabotage")]
    let returning = returning.filter(|_| !symbolon_sabotage::Bug::LostNodeReturns.on());
    if let Some(node) = returning {
        return Some(format!("node {node} is lost, and never counts again"));
    }
    let mut seats = Seats::of(rosters);
    seats.follow(newest, next);
    let mut seats_by_region: BTreeMap<&str, BTreeSet<u16>> = BTreeMap::new();
    for node in rosters.all().chain([next]).flat_map(|roster| &roster.nodes) {
        seats_by_region
            .entry(&node.region)
            .or_default()
            .extend(seats.seat(node.index));
    }
    let t = usize::from(newest.threshold);
    let overfull_region = seats_by_region
        .into_iter()
        .find(|(_, seats)| seats.len() > (n - t).min(t - 1));
    #[cfg(feature = "sabotage")]
    let overfull_region = overfull_region.filter(|_| !symbolon_sabotage::Bug::RegionNotCounted.on());
    overfull_region.map(|(region, seats)| {
        format!(
            "region {region} would have held the fragments of {} nodes over time, and could open values with old disks",
            seats.len()
        )
    })
}

/// The fields of [`v1::SuccessorSigned`] that every build reads from the log. A build that knew another field would reject
/// a wrong encoding of it, which the other builds skip.
#[derive(prost::Message)]
pub(crate) struct LoggedSignature {
    #[prost(uint64, tag = "1")]
    version: u64,
    #[prost(message, optional, tag = "2")]
    signature: Option<v1::NodeSignature>,
}

impl Machine {
    /// Returns the next roster, if operators have signed one that is not current yet.
    pub fn successor(&self) -> Option<&Successor> {
        self.successor.as_ref()
    }

    /// Accepts a roster that the operators have signed as the proposed next one.
    pub(crate) fn propose_successor(
        &mut self,
        records: &mut dyn Records,
        log_index: u64,
        mut step: v1::RosterStep,
    ) -> Result<Vec<Effect>, ApplyError> {
        let conflict = |reason: String| Err(Refusal::new(Code::Conflict, reason).next("symbolon status").into());
        if self.level < levels::SUCCESSION {
            let message = "the cluster's feature level does not allow other nodes yet";
            return Err(Refusal::new(Code::UnknownVersion, message)
                .next("upgrade all nodes")
                .into());
        }
        if let Some(roster) = &mut step.roster {
            // Each node signs through the log, after it has applied this entry.
            roster.nodes.clear();
        }
        let rosters = self.epochs.rosters();
        let is_same_roster = |existing: &Roster| {
            let body = step.roster.as_ref().map(|roster| &roster.body);
            body.is_some_and(|body| roster_hash(body) == existing.hash)
        };
        if is_same_roster(rosters.newest())
            || self
                .successor
                .as_ref()
                .is_some_and(|pending| is_same_roster(&pending.roster))
        {
            // This is a retry: the sender did not learn that the roster was accepted.
            return Ok(Vec::new());
        }

        let next = match rosters.successor(&step, self.provider.as_ref()) {
            Ok(next) => next,
            Err(error) => return conflict(error.to_string()),
        };
        if next.operators != self.operators.list {
            return conflict("it does not name the operators in force".to_owned());
        }
        let outdated = |pending: &Successor| next.created_ms <= pending.roster.created_ms;
        let outdated = self.successor.as_ref().is_some_and(outdated);
        #[cfg(feature = "sabotage")]
        let outdated = outdated && !symbolon_sabotage::Bug::EarlierRosterTaken.on();
        if outdated {
            return conflict("a later roster waits for its nodes already".to_owned());
        }
        if let Some(reason) = rejection_reason(rosters, &self.lost, &next) {
            return conflict(reason);
        }

        store(records, keys::roster(next.version), &step);
        self.successor = Some(Successor { step, roster: next });
        let mut effects = self.declare_leaving_nodes_lost(records, log_index);
        effects.push(Effect::Successor);
        Ok(effects)
    }

    /// Marks nodes as lost if the proposed roster removes them. This happens once t of the remaining nodes have signed
    /// that roster.
    ///
    /// A node signs only after it has applied the proposal. The signatures therefore prove that enough nodes are
    /// running, no matter how long ago the operators signed.
    fn declare_leaving_nodes_lost(&mut self, records: &mut dyn Records, log_index: u64) -> Vec<Effect> {
        let Some(next) = &self.successor else {
            return Vec::new();
        };
        let unsigned = next.missing_signers();
        let (staying, leaving): (Vec<u16>, Vec<u16>) = self
            .roster
            .indices()
            .into_iter()
            .filter(|node| !self.lost.contains(node))
            .partition(|node| next.roster.node(*node).is_some());
        let live = staying.iter().filter(|node| !unsigned.contains(node)).count();
        let must_wait = self.level >= levels::SAFE_REPLACEMENT && live < usize::from(self.roster.threshold);
        #[cfg(feature = "sabotage")]
        let must_wait = must_wait && !symbolon_sabotage::Bug::DeadNodesStay.on();
        if must_wait {
            return Vec::new();
        }
        for node in &leaving {
            store(records, keys::lost(*node), &Lost { log_index });
        }
        self.lost.extend(&leaving);
        leaving.into_iter().map(|node| Effect::Lost { node }).collect()
    }

    /// Records a node's signature of the next roster. The last signature makes that roster current.
    pub(crate) fn apply_successor_signature(
        &mut self,
        records: &mut dyn Records,
        log_index: u64,
        signed: &LoggedSignature,
    ) -> Result<Vec<Effect>, Fault> {
        let (Some(next), Some(node_signature)) = (&mut self.successor, &signed.signature) else {
            return Ok(Vec::new());
        };
        let is_awaited = next
            .missing_signers()
            .iter()
            .any(|node| u32::from(*node) == node_signature.node);
        let valid = next.is_signed_by(node_signature, self.provider.as_ref());
        #[cfg(feature = "sabotage")]
        let valid = valid || symbolon_sabotage::Bug::RosterUnsigned.on();
        // A node that was lost after it signed would leave too few fragments. Operators must sign another roster.
        let names_lost_node = self.lost.iter().any(|node| next.roster.node(*node).is_some());
        let is_outdated = self.level >= levels::SAFE_REPLACEMENT && names_lost_node;
        if signed.version != next.roster.version || !is_awaited || !valid || is_outdated {
            return Ok(Vec::new());
        }

        if let Some(roster) = &mut next.step.roster {
            roster.nodes.push(node_signature.clone());
            roster.nodes.sort_by_key(|node_signature| node_signature.node);
        }
        store(records, keys::roster(next.roster.version), &next.step);
        let step = next.step.clone();
        let is_incomplete = !next.missing_signers().is_empty();
        let mut effects = self.declare_leaving_nodes_lost(records, log_index);
        if is_incomplete {
            effects.push(Effect::Successor);
            return Ok(effects);
        }

        // All nodes have signed, so the roster becomes the current one.
        let fault = Fault::InvariantViolated {
            rule: "a roster that all have signed follows the newest",
        };
        let mut rosters = self.epochs.rosters().clone();
        rosters
            .follow(&step, self.provider.as_ref())
            .map_err(|_| fault.clone())?;
        self.epochs = Arc::new(Epochs::of(&rosters).map_err(|_| fault)?);
        self.roster = Arc::clone(&self.epochs.newest().roster);
        self.successor = None;
        self.boots.retain(|node, _| self.roster.node(*node).is_some());
        self.lost = lost::load(records, &self.roster)?;
        let mut clock = Clock::read(records)?;
        clock.switch_to_roster(&self.roster);
        clock.write(records);
        issuers::drop_reports_of_former_nodes(records, &self.roster)?;
        effects.push(Effect::Succeeded);
        Ok(effects)
    }
}

/// Returns all signed roster changes since genesis, oldest first. This includes a proposed change that is not yet in
/// effect.
///
/// # Errors
/// [`Fault`].
pub fn steps(view: &(impl View + ?Sized)) -> Result<Vec<v1::RosterStep>, Fault> {
    let logged = view.scan(&[keys::ROSTER], None, ROSTERS_MAX)?;
    let decoded = logged
        .into_iter()
        .map(|(key, value): (Vec<u8>, Bytes)| decode(&key, value));
    decoded.collect()
}
