//! Imports secrets from a `.env` file, Vault's JSON, a directory of files or another cluster. An import first shows what it
//! will do, and writes only what differs.
#![forbid(unsafe_code)]

mod access;
mod agent_changes;
mod agent_parts;
mod agents;
mod authorities;
pub mod batch;
mod cluster;
mod cluster_plan;
mod comparison;
mod differences;
mod env_text;
mod equal_values;
mod execution;
mod hidden_copies;
mod issuers;
mod json;
mod last_import;
mod late_access_changes;
mod late_revocations;
mod loaders;
mod metadata;
mod missing_originals;
mod move_secrets;
mod namesakes;
mod operators;
mod origin;
mod other_files;
mod outside_copies;
mod permissions;
mod permits;
mod plan;
mod policies;
mod policy_history;
mod possible_copies;
mod protection;
mod recent_changes;
mod record_file;
mod removed_ids;
mod restrictions;
mod rollback;
mod rule_set_keys;
mod selection;
mod source;
mod source_cluster;
mod stale_rotations;
mod versions;
mod visibility;
mod write_permissions;

pub use permits::forbids_in;

use std::path::PathBuf;

use clap::Args;
use symbolon_cli_common::bulk_write::{check, compare};
use symbolon_cli_common::failure::{DONE, Error};
use symbolon_cli_common::progress::while_waiting;
use symbolon_cli_common::session::connect_without_deadline;
use symbolon_cli_common::settings::Settings;
use symbolon_client::Client;

use plan::Plan;

/// The arguments of `symbolon import`.
#[derive(Debug, Args)]
#[command(after_help = "Example:
  symbolon import .env --move --to prod/shop    # moves only the secrets; then use run --env-file
  symbolon import .env --to prod/shop           # stores every variable as a secret
  symbolon import /run/secrets --to prod/shop   # stores every file, byte for byte
  symbolon import --from old prod               # one folder from the context `old`
  symbolon import --from old --access           # everything, including policies and agents
  vault kv get -format=json secret/stripe | symbolon import - --to prod/stripe --yes

The command asks for confirmation before it writes anything. A repeated import writes only what has
changed. With --from, it also repeats the other cluster's deletions, erasures and revocations on
what it has imported before. It never removes anything else.")]
pub struct Import {
    /// A .env file, a JSON object, a directory of files, or - for stdin; with --from, a folder of that cluster [default
    /// with --from: everything]
    #[arg(required_unless_present = "from")]
    source: Option<PathBuf>,
    /// Folder in which to store the secrets [default with --from: their existing paths]
    #[arg(long, value_name = "FOLDER", required_unless_present_any = ["from", "undo"])]
    to: Option<String>,
    /// Move only the secrets of a .env file, and replace them with references
    #[arg(long = "move", conflicts_with = "from")]
    moves: bool,
    /// Leave this variable in the file (repeatable)
    #[arg(long, requires = "moves", value_name = "NAME")]
    keep: Vec<String>,
    /// Replace the references with their values again
    #[arg(long, conflicts_with_all = ["from", "to", "moves"])]
    undo: bool,
    /// Import from another cluster, including expiry and metadata
    #[arg(long, value_name = "CONTEXT")]
    from: Option<String>,
    /// Also import its policies and agents; the agents keep their identities
    #[arg(long, requires = "from")]
    access: bool,
    /// Accept this agent, operator, issuers/NAME or hidden secret, although it may be revoked (repeatable)
    #[arg(long, requires = "from", value_name = "NAME")]
    accept: Vec<String>,
    /// Import again what this cluster has lost in a restore; first repeat its lost revocations in the other one
    #[arg(long, requires = "from")]
    after_restore: bool,
    /// Do not compare policies and agents, even if an earlier import has brought them
    #[arg(long, requires = "from", conflicts_with = "access")]
    secrets_only: bool,
    /// Only show what would be written and revoked
    #[arg(long, conflicts_with_all = ["yes", "moves", "undo"])]
    dry_run: bool,
    /// Do not ask for confirmation
    #[arg(long)]
    yes: bool,
}

/// Runs `symbolon import`, and returns its exit code.
pub async fn import(import: &Import, settings: &Settings) -> Result<u8, Error> {
    match &import.source {
        Some(file) if import.moves => {
            return move_secrets::move_keys(import, file, settings).await.map(|()| DONE);
        }
        Some(file) if import.undo => {
            return move_secrets::undo(file, settings).await.map(|()| DONE);
        }
        _ => {}
    }
    let client = connect_without_deadline(settings).await?;
    // There is only one retry, so that constant writes cannot hold revocations back. Scripts expect a single plan.
    let mut may_retry = settings.output.is_human_readable();
    loop {
        let plan = match &import.from {
            Some(context) => cluster_plan::make(import, &client, &settings.for_context(context)?).await?,
            None => plan_from_files(import, &client).await?,
        };
        if let Some(code) = plan::run(plan, &client, import, settings, std::mem::take(&mut may_retry)).await? {
            return Ok(code);
        }
    }
}

async fn plan_from_files(import: &Import, client: &Client) -> Result<Plan, Error> {
    let source = import.source.as_deref().unwrap_or(std::path::Path::new("-"));
    let items = source::read(source, import.to.as_deref().unwrap_or_default())?;
    check(&items)?;
    Ok(Plan {
        changes: while_waiting("comparing", compare(client, &items)).await?,
        items,
        ..Plan::default()
    })
}
