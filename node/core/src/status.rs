//! The status that a node reports about itself.

use crate::cosign;
use crate::machine::ViewAdapter;
use crate::member::{Member, Standing};
use bytes::Bytes;
use std::sync::atomic::Ordering;
use symbolon_consensus::{Storage, StoreFault, WriteKind};
use symbolon_state::{Clock, levels};
use symbolon_wire::{tls, v1};

/// Returns this node's status.
pub fn status(member: &Member) -> v1::StatusReply {
    let shown = member.shown.load();
    let raft = member.consensus.status();
    let standing = member.standing();
    let (state, reason) = match degraded_reason(member, &standing) {
        _ if member.is_removed() => (
            "removed",
            "operators have replaced this node, or declared it lost".to_owned(),
        ),
        Some(cause) => ("degraded", cause),
        None => (standing.word(), standing.reason()),
    };
    let chain = member.consensus.chain_at(shown.applied).ok().flatten();
    let successor = shown.successor.as_deref();
    let mark = member.consensus.marks().borrow().clone();
    let counting = member.holdings.is_counting();
    let [fragments, fragments_missing, fragments_unproven] = member.holdings.counts();
    v1::StatusReply {
        node: member.node.into(),
        state: state.to_owned(),
        reason,
        leader: member.leader().unwrap_or_default().into(),
        term: raft.term,
        applied: shown.applied,
        accepted: member.consensus.progress().accepted(),
        chain: chain.map(|chain| Bytes::copy_from_slice(&chain)).unwrap_or_default(),
        log_time_ms: shown.log_time_ms,
        boot_counter: member.boot.signer.boot_counter,
        feature_level: shown.feature_level,
        roster_version: member.roster.version,
        tls_group: tls::GROUP.to_owned(),
        token: member.token.clone(),
        audit_size: member.audit.durable(),
        software: env!("CARGO_PKG_VERSION").to_owned(),
        policy_version: shown.policy_version,
        policies: shown.policies.len() as u64,
        releases: member.counters.releases.load(Ordering::Relaxed),
        denials: member.counters.denials.load(Ordering::Relaxed),
        excluded: member.excluded().into_iter().map(u32::from).collect(),
        outvoted: member.heads.lock().outvoted().map(u32::from).collect(),
        build_level: levels::known(),
        mark: mark.as_ref().map_or(0, |mark| mark.index),
        state_root: mark
            .map(|mark| Bytes::copy_from_slice(&mark.state_root))
            .unwrap_or_default(),
        syncs: member.store.syncs(),
        audit_cosigned: member.audit_witness.cosigned(),
        audit_anchored: cosign::anchored(member, member.node)
            .ok()
            .flatten()
            .map_or(0, |anchor| anchor.head.size),
        audit_fault: member.audit_witness.problem().unwrap_or_default(),
        audit_forks: member.audit_witness.forked().into_iter().map(u32::from).collect(),
        fragments,
        fragments_missing,
        fragments_unproven,
        counting,
        wrong_parts: member.holdings.liars().into_iter().map(u32::from).collect(),
        lost: shown.lost.iter().copied().map(u32::from).collect(),
        moved: member.peers.moved().into_iter().map(moved).collect(),
        old_client_keys: u32::try_from(member.old_clients.count()).unwrap_or(u32::MAX),
        old_clients: Vec::new(),
        clock_ms: member.host.wall_ms(),
        clocks_ms: shown.clocks_ms,
        readings: readings(member),
        restored_ms: member.restored_ms,
        address: member.address.clone(),
        copies: member
            .copies
            .seen(member.host.boot_ms())
            .into_iter()
            .map(u32::from)
            .collect(),
        unseal: member.unseal.status(),
        successor: successor.map_or(0, |next| next.roster.version),
        unsigned: successor
            .map(|next| next.unsigned().into_iter().map(u32::from).collect())
            .unwrap_or_default(),
        platform_faults: member.key_fetcher.faults(),
    }
}

/// Describes the problem that keeps a running node from working, and how to fix it. Returns `None` if there is none.
fn degraded_reason(member: &Member, standing: &Standing) -> Option<String> {
    let taking = match standing {
        Standing::Serving => WriteKind::New,
        // A booting node is degraded if it cannot store the entries that it has to catch up with.
        Standing::Booting(_) => WriteKind::Replicated,
        _ => return None,
    };
    if let Err(fault) = member.store.writable(taking) {
        let StoreFault::DiskFull {
            free_bytes,
            reserve_bytes,
        } = fault
        else {
            return Some(fault.to_string());
        };
        let free = free_bytes >> 20;
        let reserve = reserve_bytes >> 20;
        return Some(format!(
            "its disk has {free} MiB free, and needs {reserve} MiB: make room there"
        ));
    }
    if *standing != Standing::Serving {
        return None;
    }
    let far = member.clock_apart()?;
    Some(format!("its clock {far}: set it (NTP)"))
}

/// Returns the last clock readings that the state has counted. There are none before the first entry.
fn readings(member: &Member) -> Vec<v1::ClockReading> {
    let reader = member.store.reader();
    let clock = Clock::read(&ViewAdapter::new(&reader));
    let readings = clock.map(|clock| clock.readings().to_vec()).unwrap_or_default();
    let to_message = |last: symbolon_state::records::Reading| v1::ClockReading {
        node: last.node,
        boot_counter: last.boot_counter,
        sequence: last.sequence,
    };
    readings.into_iter().map(to_message).collect()
}

fn moved((node, address): (u16, std::net::SocketAddr)) -> v1::NodeAddress {
    v1::NodeAddress {
        node: node.into(),
        address: address.to_string(),
    }
}
