//! Imports secrets from a `.env` file, Vault's JSON, a directory of files or another cluster. An import first shows what it
//! will do, and writes only what differs.
#![forbid(unsafe_code)]

mod access;
pub mod batch;
mod cluster;
mod env_text;
mod json;
mod loaders;
mod move_secrets;
mod other_files;
mod source;

use std::path::PathBuf;

use clap::Args;
use symbolon_cli_common::bulk_write::{Change, ImportItem, check, compare, write};
use symbolon_cli_common::confirmation;
use symbolon_cli_common::failure::{DONE, Error};
use symbolon_cli_common::output::{Record, format_count, say};
use symbolon_cli_common::progress::while_waiting;
use symbolon_cli_common::session::connect_without_deadline;
use symbolon_cli_common::settings::Settings;
use symbolon_cli_common::times::{now_ms, timestamp_json};

use access::AccessImport;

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
changed, and never deletes a secret.")]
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
    let (items, access) = match &import.from {
        Some(context) => {
            let old = connect_without_deadline(&settings.for_context(context)?).await?;
            let folder = import.source.as_deref().map(|folder| folder.to_string_lossy());
            let items = cluster::read(&old, folder.as_deref().unwrap_or(""), import.to.as_deref()).await?;
            let access = match import.access {
                true => Some(AccessImport::compare(&old, &client, now_ms()?).await?),
                false => None,
            };
            (items, access)
        }
        None => {
            let source = import.source.as_deref().unwrap_or(std::path::Path::new("-"));
            (source::read(source, import.to.as_deref().unwrap_or_default())?, None)
        }
    };
    check(&items)?;
    // Without policies nobody could write or read here.
    let changes = match access.as_ref().is_some_and(AccessImport::adds_policies) {
        true => vec![Change::New; items.len()],
        false => while_waiting("comparing", compare(&client, &items)).await?,
    };
    print_changes(&items, &changes, settings)?;
    let write_count = changes.iter().filter(|change| **change != Change::None).count();
    if let Some(access) = &access {
        access.show(settings)?;
    }
    let access_changes = access.as_ref().map_or(0, AccessImport::count);
    if write_count + access_changes == 0 {
        say("nothing to write: the cluster is already up to date");
        return Ok(DONE);
    }
    if !import.yes {
        let access = if access_changes == 0 {
            ""
        } else {
            ", and policies and agents"
        };
        let secrets = format_count(write_count, "secret", "secrets");
        confirmation::confirm(&format!("Write {secrets}{access}?"))?;
    }
    // Import access first, because the policies decide who may write.
    if let Some(access) = access {
        access.write(&client).await?;
    }
    write(&client, &items, &changes).await?;
    say(&format!(
        "{} written, {} unchanged",
        format_count(write_count, "secret", "secrets"),
        items.len() - write_count
    ));
    Ok(DONE)
}

fn print_changes(items: &[ImportItem], changes: &[Change], settings: &Settings) -> Result<(), Error> {
    let records: Vec<Record> = items
        .iter()
        .zip(changes)
        .map(|(item, change)| {
            Record::new()
                .with("path", item.path.as_str())
                .with("change", change.label())
                .with("bytes", item.value.len())
                .with("expires", timestamp_json(item.expires_ms))
        })
        .collect();
    settings.output.list(&records, "")
}
