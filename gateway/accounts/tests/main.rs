//! Turns on real servers. `SYMBOLON_POSTGRES` names the folder with the programs of another version, `SYMBOLON_MYSQL` and
//! `SYMBOLON_REDIS` another server.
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
