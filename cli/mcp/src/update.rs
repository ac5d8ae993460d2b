//! `mcp update`: upgrades servers to the newest version of their packages.

use clap::Args;
use symbolon_cli_common::failure::Error;
use symbolon_cli_common::output::{Record, say};
use symbolon_cli_common::settings::Settings;

use super::package::Package;
use super::reviewed_tools;
use super::servers;
use super::trial;

#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  symbolon mcp update
  symbolon mcp update github

Tools that the new version adds or changes stay blocked until you run symbolon mcp review.")]
pub struct Update {
    /// Names of servers [default: all]
    servers: Vec<String>,
}

pub(super) async fn update(update: &Update, settings: &Settings) -> Result<(), Error> {
    let servers = match update.servers.as_slice() {
        [] => servers::load_all(&settings.user_file)?.into_iter().collect(),
        names => {
            let selected = names
                .iter()
                .map(|name| Ok((name.clone(), servers::load(&settings.user_file, name)?)));
            selected.collect::<Result<Vec<_>, Error>>()?
        }
    };
    let mut records = Vec::new();
    for (name, old_server) in servers {
        let Some(package) = Package::of(&old_server) else {
            continue;
        };
        let mut server = old_server.clone();
        let version = match package.pin_newest(&mut server).await {
            Ok(version) => version,
            Err(reason) => {
                say(&format!("warning: {name} was not updated: {reason}"));
                continue;
            }
        };
        if server != old_server
            && let Err(error) = trial::test_and_save(&name, server, trial::ReviewedToolsHandling::Keep, settings).await
        {
            let reason = &error.message;
            say(&format!(
                "warning: {name} was not updated, because {version} does not work: {reason}"
            ));
            continue;
        }
        let pending_review = reviewed_tools::load(&settings.user_file, &name)?
            .unwrap_or_default()
            .waiting
            .len();
        records.push(
            Record::new()
                .with("server", name)
                .with("package", package.name)
                .with("from", package.version)
                .with("to", version)
                .with("tools_to_review", pending_review),
        );
    }
    settings
        .output
        .list(&records, "no server has an npm or PyPI package to update")
}
