//! `symbolon mcp`: runs MCP servers that use keys without holding them, and keeps keys out of clients' settings.
#![forbid(unsafe_code)]

mod add;
mod allow;
pub(crate) mod client;
mod connect;
mod data;
mod definitions;
mod error_text;
mod import;
mod import_plan;
mod integer_arguments;
mod json;
mod keys;
mod mediator;
pub mod message;
mod package;
mod pins;
mod review;
mod reviewed_tools;
mod rules;
mod serve;
mod server_message;
mod servers;
mod sql;
mod toml;
mod tools;
mod trial;
mod update;

use clap::Subcommand;
use symbolon_cli_common::failure::{DONE, Error};
use symbolon_cli_common::output::{Record, say};
use symbolon_cli_common::session::ensure_outside_run;
use symbolon_cli_common::settings::Settings;
use symbolon_settings::text::shell_join;

/// The subcommands of `symbolon mcp`.
#[derive(Debug, Subcommand)]
pub enum Mcp {
    /// Move API keys from your MCP clients' settings into the cluster
    Import(import::Import),
    /// Add or replace a server
    Add(add::Add),
    /// Configure a client to start servers through Symbolon
    Connect(connect::Connect),
    /// Allow a tool of a server; tools without a rule are then blocked
    Allow(allow::Allow),
    /// Check whether a tool call would be allowed
    Check(allow::Check),
    /// Review and unblock a server's new or changed tools
    Review(review::Review),
    /// Upgrade servers to the newest version of their packages
    Update(update::Update),
    /// List the servers, or the tools of one server
    #[command(after_help = "Examples:\n  symbolon mcp list\n  symbolon mcp list github")]
    List {
        /// Name of a server
        name: Option<String>,
    },
    /// Remove a server; its keys stay in the cluster
    #[command(after_help = "Example:\n  symbolon mcp remove github")]
    Remove {
        /// Name
        name: String,
    },
    /// Run a server; MCP clients call this command
    Serve(serve::Serve),
}

/// Runs a subcommand of `symbolon mcp`, and returns the exit code.
pub async fn mcp(subcommand: Mcp, settings: &Settings) -> Result<u8, Error> {
    ensure_outside_run()?;
    match subcommand {
        Mcp::Import(import) => return import::import(&import, settings).await,
        Mcp::Add(add) => add::add(add, settings).await?,
        Mcp::Connect(connect) => connect::connect(&connect, settings)?,
        Mcp::Allow(allow) => allow::allow(&allow, settings)?,
        Mcp::Check(check) => allow::check(&check, settings)?,
        Mcp::Review(review) => review::review(&review, settings)?,
        Mcp::Update(update) => update::update(&update, settings).await?,
        Mcp::List { name: None } => list(settings)?,
        Mcp::List { name: Some(name) } => tools::list(&name, settings)?,
        Mcp::Remove { name } => remove(&name, settings)?,
        Mcp::Serve(serve) => return serve::serve(&serve, settings).await,
    }
    Ok(DONE)
}

fn list(settings: &Settings) -> Result<(), Error> {
    let servers = servers::load_all(&settings.user_file)?;
    let records: Vec<Record> = servers
        .iter()
        .map(|(name, server)| {
            let options = server.run.len() - server.command().len();
            let options = server.run.get(..options.saturating_sub(1)).unwrap_or_default();
            Record::new()
                .with("name", name.as_str())
                .with("context", server.context.as_deref().unwrap_or_default())
                .with(
                    "tools",
                    server.tools.as_ref().map_or("all".to_owned(), rules::Rules::summary),
                )
                .with("command", shell_join(server.command()))
                .with("options", shell_join(options))
        })
        .collect();
    settings.output.list(
        &records,
        "there is no MCP server yet: symbolon mcp import, or symbolon mcp add",
    )
}

fn remove(name: &str, settings: &Settings) -> Result<(), Error> {
    let server = servers::load(&settings.user_file, name)?;
    servers::update(&settings.user_file, &[(name.to_owned(), None)].into())?;
    reviewed_tools::save(&settings.user_file, name, None)?;
    say(&format!(
        "removed {name}, which was: {}\nRemove it from your clients' settings too: symbolon mcp connect CLIENT {name} --remove",
        shell_join(&server.run)
    ));
    Ok(())
}
