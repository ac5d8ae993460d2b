//! The status that a node reports about itself.

use crate::audit_gap;
use crate::cosign;
use crate::machine::ViewAdapter;
use crate::member::{Member, ServingState};
use bytes::Bytes;
use std::sync::atomic::Ordering;
use symbolon_consensus::{Storage, StoreFault, WriteKind};
use symbolon_state::{Clock, levels, restores};
use symbolon_wire::{tls, v1};

/// Returns this node's status.
pub fn status(member: &Member) -> v1::StatusReply {
    let published = member.published.load();
    let raft = member.consensus.status();
    let node_state = member.serving_state();
    let (state, reason) = match degraded_reason(member, &node_state) {
        _ if member.is_removed() => (
            "removed",
            "operators have replaced this node, or declared it lost".to_owned(),
        ),
        Some(cause) => ("degraded", cause),
        None => (node_state.as_str(), node_state.reason()),
    };
    let chain = member.consensus.chain_at(published.applied).ok().flatten();
    let successor = published.successor.as_deref();
    let mark = member.consensus.watch_snapshot_marks().borrow().clone();
    let counting = member.inventory.is_counting();
    let [fragments, fragments_missing, fragments_unproven] = member.inventory.counts();
    let unrecorded_gap = audit_gap::unrecorded(member).unwrap_or_else(|fault| {
        tracing::error!(%fault, "failed to compare the audit log with its anchor");
        None
    });
    v1::StatusReply {
        node: member.node.into(),
        operators_needed: member.newest_operators().needed,
        state: state.to_owned(),
        reason,
        leader: member.leader().unwrap_or_default().into(),
        term: raft.term,
        applied: published.applied,
        accepted: member.consensus.progress().accepted(),
        chain: chain.map(|chain| Bytes::copy_from_slice(&chain)).unwrap_or_default(),
        log_time_ms: published.log_time_ms,
        boot_counter: member.boot.signer.boot_counter,
        feature_level: published.feature_level,
        roster_version: member.roster.version,
        tls_group: tls::GROUP.to_owned(),
        token: member.token.clone(),
        audit_size: member.audit.durable_size(),
        software: env!("CARGO_PKG_VERSION").to_owned(),
        policy_version: published.policy_version,
        policies: published.policies.len() as u64,
        releases: member.counters.releases.load(Ordering::Relaxed),
        denials: member.counters.denials.load(Ordering::Relaxed),
        excluded: member.excluded().into_iter().map(u32::from).collect(),
        outvoted: member.heads.lock().outvoted().map(u32::from).collect(),
        build_level: levels::max_supported(),
        mark: mark.as_ref().map_or(0, |mark| mark.index),
        state_root: mark
            .map(|mark| Bytes::copy_from_slice(&mark.state_root))
            .unwrap_or_default(),
        syncs: member.store.sync_count(),
        audit_cosigned: member.audit_witness.cosigned_size(),
        audit_anchored: cosign::newest_anchor(member, member.node)
            .ok()
            .flatten()
            .map_or(0, |anchor| anchor.head.size),
        audit_fault: member.audit_witness.problem().unwrap_or_default(),
        audit_forks: member.audit_witness.forked_nodes().into_iter().map(u32::from).collect(),
        fragments,
        fragments_missing,
        fragments_unproven,
        counting,
        lacks_key_share: crate::signing::lacks_key_share(member),
        wrong_parts: member.inventory.faulty_helpers().into_iter().map(u32::from).collect(),
        lost: published.lost.iter().copied().map(u32::from).collect(),
        moved: member
            .peers
            .moved_nodes()
            .into_iter()
            .map(node_address_message)
            .collect(),
        old_client_keys: u32::try_from(member.old_clients.count()).unwrap_or(u32::MAX),
        old_clients: Vec::new(),
        clock_ms: member.host.wall_ms(),
        clocks_ms: published.clocks_ms,
        readings: readings(member),
        restored_ms: member.restore.time_ms(),
        backed_up_ms: member.backed_up_ms.load(Ordering::Relaxed),
        restore: member.restore.status(),
        restore_confirmed_ms: restores::confirmed_ms(&ViewAdapter::new(&member.store.reader())).unwrap_or_default(),
        // The task that maintains this record logs a fault.
        known_loss: crate::known_loss::load(&member.store).ok().flatten(),
        disputed: matches!(node_state, ServingState::Disputed(_)),
        unrecorded_gap,
        frozen_with_gap: node_state.is_contradicted()
            && member.restore.time_ms() != 0
            && member.is_restore_unrecorded(),
        audit_gaps: audit_gap::recorded(member).map_or(0, |gaps| gaps.len() as u64),
        address: member.address.clone(),
        copies: member
            .duplicates
            .recent_nodes(member.host.boot_ms())
            .into_iter()
            .map(u32::from)
            .collect(),
        unseal: member.unseal.status(),
        successor: successor.map_or(0, |next| next.roster.version),
        unsigned: successor
            .map(|next| next.missing_signers().into_iter().map(u32::from).collect())
            .unwrap_or_default(),
        platform_faults: member.key_fetcher.faults(),
    }
}

/// Describes the problem that keeps a running node from working, and how to fix it. Returns `None` if there is none.
fn degraded_reason(member: &Member, node_state: &ServingState) -> Option<String> {
    let write_kind = match node_state {
        ServingState::Serving => WriteKind::New,
        // A booting node is degraded if it cannot store the entries that it has to catch up with.
        ServingState::Booting(_) | ServingState::Disputed(_) => WriteKind::Replicated,
        _ => return None,
    };
    if let Err(fault) = member.store.check_writable(write_kind) {
        // Name the space with which the node serves, which is more than it needs to catch up.
        let fault = member.store.check_writable(WriteKind::New).err().unwrap_or(fault);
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
    if *node_state != ServingState::Serving {
        return None;
    }
    let skew = member.clock_skew()?;
    Some(format!("its clock {skew}: set it (NTP)"))
}

/// Returns the latest clock readings that the replicated state has recorded. There are none before the first log entry.
fn readings(member: &Member) -> Vec<v1::ClockReading> {
    let reader = member.store.reader();
    let clock = Clock::read(&ViewAdapter::new(&reader));
    let readings = clock.map(|clock| clock.readings().to_vec()).unwrap_or_default();
    let to_message = |reading: symbolon_state::records::Reading| v1::ClockReading {
        node: reading.node,
        boot_counter: reading.boot_counter,
        sequence: reading.sequence,
    };
    readings.into_iter().map(to_message).collect()
}

fn node_address_message((node, address): (u16, std::net::SocketAddr)) -> v1::NodeAddress {
    v1::NodeAddress {
        node: node.into(),
        address: address.to_string(),
    }
}
