//! The metrics that a node reports.

use axum::extract::State;
use axum::http::header;
use axum::response::IntoResponse;
use std::fmt::Write;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use symbolon_node_core::{Member, ServingState, status};

/// Responds with the node's metrics, in the Prometheus text format 0.0.4.
pub(crate) async fn metrics(State(member): State<Arc<Member>>) -> impl IntoResponse {
    let status = status(&member);
    let load = |counter: &std::sync::atomic::AtomicU64| counter.load(Ordering::Relaxed);
    let counters = &member.counters;
    let mut text = String::new();
    let mut line = |name: &str, kind: &str, help: &str, value: u64| {
        // Writing to a string does not fail.
        let _ = write!(
            text,
            "# HELP symbolon_{name} {help}\n# TYPE symbolon_{name} {kind}\nsymbolon_{name} {value}\n"
        );
    };
    line(
        "serving",
        "gauge",
        "1 while requests are answered",
        u64::from(status.state == ServingState::Serving.as_str()),
    );
    line("applied_index", "gauge", "Last log index applied", status.applied);
    line("accepted_index", "gauge", "Last log index accepted", status.accepted);
    line(
        "purged_index",
        "gauge",
        "Last log index purged",
        member.consensus.status().purged.unwrap_or_default(),
    );
    line("raft_term", "gauge", "Raft term", status.term);
    line(
        "is_leader",
        "gauge",
        "1 while this node is the leader",
        u64::from(status.leader == status.node),
    );
    line("log_time_ms", "gauge", "Log time, ms since 1970", status.log_time_ms);
    line(
        "clock_apart_ms",
        "gauge",
        "How far this node's clock is from the time that most nodes' clocks show, ms",
        // Without a quorum, the logged clocks stand still.
        if member.is_log_advancing() {
            status.clock_ms.abs_diff(status.clocks_ms)
        } else {
            0
        },
    );
    line("connections", "gauge", "Open connections", load(&counters.connections));
    line(
        "requests_total",
        "counter",
        "Requests of clients",
        load(&counters.requests),
    );
    line(
        "commands_total",
        "counter",
        "Commands submitted here",
        load(&counters.commands),
    );
    line("releases_total", "counter", "Fragments released", status.releases);
    line(
        "denials_total",
        "counter",
        "Requests denied by policy or because the key is unknown",
        status.denials,
    );
    line(
        "malformed_total",
        "counter",
        "Malformed messages received",
        load(&counters.malformed),
    );
    line(
        "not_fresh_total",
        "counter",
        "Answers withheld because the node lagged",
        load(&counters.not_fresh),
    );
    line(
        "complaints_total",
        "counter",
        "Fragments of this node that failed verification",
        load(&counters.complaints),
    );
    line(
        "fragments_missing",
        "gauge",
        "Versions whose fragment this node has lost, at the last count",
        status.fragments_missing,
    );
    line(
        "fragments_counting",
        "gauge",
        "1 while this node counts its fragments, so that the last count may be outdated",
        status.counting.into(),
    );
    line(
        "fragments_unproven",
        "gauge",
        "Versions whose fragment was recovered from other nodes and cannot be proven, at the last count",
        status.fragments_unproven,
    );
    line(
        "audit_leaves_total",
        "counter",
        "Durable audit records",
        status.audit_size,
    );
    line(
        "audit_groups_total",
        "counter",
        "Groups of decisions that shared one sync",
        load(&counters.groups),
    );
    line(
        "audit_cosigned",
        "gauge",
        "Audit records that enough others have cosigned",
        status.audit_cosigned,
    );
    line(
        "audit_anchored",
        "gauge",
        "Audit records under an anchor in the replicated log",
        status.audit_anchored,
    );
    line(
        "audit_archived",
        "gauge",
        "Audit records that are in the archive and not in the database",
        member.audit_kept_from(),
    );
    line(
        "audit_contradicted",
        "gauge",
        "1 if this node's audit log does not verify, or differs from the one that other nodes know",
        u64::from(!status.audit_fault.is_empty() || status.unrecorded_gap.is_some()),
    );
    line(
        "old_client_keys",
        "gauge",
        "Keys that connected in the last week with a build that supports older formats than this node",
        status.old_client_keys.into(),
    );
    line(
        "last_backup_timestamp_seconds",
        "gauge",
        "When the newest complete backup began, seconds since 1970; 0 if none is known",
        // A date from a clock that was ahead would silence alerts.
        if status.backed_up_ms > status.clock_ms {
            0
        } else {
            status.backed_up_ms / 1000
        },
    );
    line("syncs_total", "counter", "Syncs of the store", status.syncs);
    // Left out if the disk does not answer; all other metrics are still reported.
    if let Ok(free) = member.store.free_bytes() {
        line("store_free_bytes", "gauge", "Bytes free on the store's disk", free);
    }
    if let Ok(memory) = member.store.memory_usage() {
        line(
            "store_memtable_bytes",
            "gauge",
            "Memory: writes not yet flushed to files",
            memory.memtables,
        );
        line(
            "store_cache_bytes",
            "gauge",
            "Memory: cache of recently read file blocks",
            memory.cache,
        );
        line(
            "store_reader_bytes",
            "gauge",
            "Memory: index and filter of each open file",
            memory.readers,
        );
    }
    ([(header::CONTENT_TYPE, "text/plain; version=0.0.4")], text)
}
