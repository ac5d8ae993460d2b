//! `demo`: shows the lifecycle of a secret on a cluster of real processes. Each step shows the command that a user
//! would type, its output, and the proof. The last step searches the nodes for the secret and its key material, which
//! no node may ever have held.
//!
//! To search for them, the demo must know the data key and the fragments of its own secret. Only a client with the
//! feature `evidence` reveals them, and no release has it. The other demos need neither.
#![forbid(unsafe_code)]

mod agent;
pub mod ceremony;
#[cfg(feature = "evidence")]
mod leader_failover;
#[cfg(feature = "evidence")]
mod leaks;
mod members;
mod regions;
mod runner;
#[cfg(feature = "evidence")]
mod story;

use std::path::{Path, PathBuf};

use clap::Args;
use symbolon_cli_common::failure::{Error, file, usage};

/// The options of `symbolon demo`.
#[derive(Debug, Args)]
#[command(
    after_help = "Example:\n  symbolon demo --agent\n  symbolon demo --ceremony\n  symbolon demo --regions\n  symbolon demo --members\n  symbolon demo\n  symbolon demo --keep ./evidence     # keeps disks, logs and core dumps"
)]
pub struct Demo {
    /// Work in this new directory, and keep its files afterwards
    #[arg(long, value_name = "DIR")]
    keep: Option<PathBuf>,
    /// Show an agent that uses an API key without seeing it
    #[arg(long, conflicts_with = "keep")]
    agent: bool,
    /// Show operators who unseal a cluster in three regions together
    #[arg(long, conflicts_with_all = ["keep", "agent"])]
    ceremony: bool,
    /// Show latency across regions, and the loss of a region under load
    #[arg(long, conflicts_with_all = ["keep", "agent", "ceremony"])]
    regions: bool,
    /// Show lost nodes being replaced under load
    #[arg(long, conflicts_with_all = ["keep", "agent", "ceremony", "regions"])]
    members: bool,
}

/// Rejects a directory that is not empty, because the demo creates everything that it shows.
fn require_empty(folder: &Path) -> Result<(), Error> {
    let mut entries = match folder.read_dir() {
        Ok(entries) => entries,
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => return Ok(()),
        Err(error) => return Err(file(folder, &error)),
    };
    match entries.next() {
        None => Ok(()),
        Some(_) => Err(usage(format!("{} is not empty", folder.display()))
            .because("the demo creates its own cluster, and does not overwrite an earlier one")
            .next("symbolon demo --keep NEW-FOLDER")),
    }
}

/// Runs the selected demo, and returns the exit code.
pub async fn demo(demo: &Demo) -> Result<u8, Error> {
    if demo.agent {
        agent::run_demo().await
    } else if demo.ceremony {
        ceremony::run_demo().await
    } else if demo.regions {
        regions::run_demo().await
    } else if demo.members {
        members::run_demo().await
    } else {
        main_demo(demo).await
    }
}

/// Runs the main demo, which follows one secret.
#[cfg(feature = "evidence")]
async fn main_demo(demo: &Demo) -> Result<u8, Error> {
    demo.keep.as_deref().map_or(Ok(()), require_empty)?;
    story::run_demo(demo.keep.as_deref()).await
}

/// Fails with build instructions, because the main demo needs the feature `evidence`.
#[cfg(not(feature = "evidence"))]
async fn main_demo(demo: &Demo) -> Result<u8, Error> {
    demo.keep.as_deref().map_or(Ok(()), require_empty)?;
    let keep_option = demo
        .keep
        .as_ref()
        .map(|folder| format!(" --keep {}", folder.display()))
        .unwrap_or_default();
    Err(
        symbolon_cli_common::failure::local("this build cannot show the evidence")
            .because(
                "the demo searches for data keys and fragments, which only a build with the 'evidence' feature exposes",
            )
            .next(format!(
                "make demo, or cargo run -p symbolon-cli --features evidence -- demo{keep_option}"
            )),
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_folder_that_was_used_is_refused_and_another_recommended() {
        let folder = tempfile::tempdir().unwrap();
        require_empty(folder.path()).unwrap();
        require_empty(&folder.path().join("new")).unwrap();
        std::fs::write(folder.path().join("left"), "").unwrap();
        let error = require_empty(folder.path()).unwrap_err().to_string();
        assert!(error.contains("symbolon demo --keep NEW-FOLDER"), "{error}");
    }
}
