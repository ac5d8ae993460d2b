//! A local cluster of real processes: three `symbolon-node` processes on 127.0.0.1, each with its own HSM token.
//!
//! `symbolon dev`, `symbolon demo` and every end-to-end test use it. [`Cluster::create`] goes through the same ceremony
//! as an operator, with the same commands; [`Cluster`] then starts, stops, kills, pauses and inspects the processes.
//! [`leak`] searches files, core dumps and process environments for secrets; [`dump`] takes the core dumps.
//!
//! All files are in one directory (see [`Paths`]), with HSM tokens and PINs apart from the nodes' data, as on separate
//! media. Dropping a [`Cluster`] kills its processes. If this process itself is killed by SIGKILL, their stdin closes
//! and they exit automatically. [`Cluster::open`] reports any that still run. (Asking the kernel to kill them when
//! their parent exits needs `unsafe`, and would also kill them when the thread that started them exits.)
//!
//! No code here relies on a fixed sleep: every wait is for a condition, has a deadline, and reports what was missing
//! when the deadline passed.
#![forbid(unsafe_code)]

mod agent;
mod binaries;
mod cluster;
mod command;
mod config;
mod create;
pub mod dump;
mod errors;
pub mod http;
pub mod leak;
pub mod limits;
mod paths;
mod process;
mod relay;
mod token;

pub use agent::{AgentError, AgentSpec};
pub use binaries::{Binaries, FOLDER_VARIABLE, NotFound};
pub use cluster::{Cluster, ClusterError, OpenError};
pub use command::{CommandError, StepOutput};
pub use create::{CreateError, Spec, TokenKind};
pub use paths::Paths;
pub use process::{ProcessError, signal_process};
pub use relay::{OneWayDelay, Relays};
pub use token::{TokenError, softhsm_installed};
