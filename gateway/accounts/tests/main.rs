//! Tests password rotation and leases on real database servers. `SYMBOLON_POSTGRES` names the directory with the
//! programs of another PostgreSQL version. `SYMBOLON_MYSQL` and `SYMBOLON_REDIS` name another server program.
#![allow(
    clippy::indexing_slicing,
    clippy::panic,
    clippy::unwrap_used,
    reason = "tests fail by panicking"
)]

mod leases;
mod live;
mod memory;
mod mysql;
mod postgres;
mod programs;
mod redis;
mod server;
mod steps;
mod turns;

use live::on_each_server;
