//! All integration tests of this crate. They form one program, because each test program must be linked with all
//! dependencies.
#![allow(
    clippy::expect_used,
    clippy::indexing_slicing,
    clippy::panic,
    clippy::unwrap_used,
    reason = "tests fail by panicking"
)]

mod agents;
mod allowing;
mod anomalies;
mod approvals;
mod assistant;
mod audit_proofs;
mod backups;
mod certificate_lifetimes;
mod certificates;
mod child_identity;
mod command_line;
mod commands;
mod company_ca;
mod console;
mod every_step;
mod followed_messages;
mod import_after_losses;
mod import_counterparts;
mod import_guards;
mod import_order;
mod import_reversals;
mod imports;
mod lease_crashes;
mod leases;
mod likely_mistakes;
#[path = "../../gateway/accounts/tests/live/mod.rs"]
#[allow(dead_code, reason = "the tests of `gateway/accounts/` use the rest")]
mod live;
mod logins;
mod lost_node;
mod mcp;
mod moved_keys;
mod moved_nodes;
mod next_steps;
mod notifications;
mod on_a_cluster;
mod pages;
mod proxied_identity;
mod random_imports;
mod renewed_access;
mod replaced_node;
mod report;
mod restores;
mod rotation;
mod scan;
#[path = "../../gateway/accounts/tests/server.rs"]
mod server;
mod siem;
mod spiffe;
mod stopped_while_waiting;
mod tokenization;
mod tokenized_apis;
mod tokenized_dates;
mod tokenized_files;
mod tokenized_losses;
mod tokenized_relations;
mod tokenized_sources;
mod tokenized_tools;
mod tokenized_write_forms;
mod tokenized_writes;
mod tokens;
mod two_way_imports;
mod unused;

use live::on_each_server;
