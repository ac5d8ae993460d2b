//! `mcp add`: stores how a server is started, lists its tools, and shows how to configure clients.

use std::path::Path;

use clap::Args;
use symbolon_cli_common::confirmation::warn_and_pause;
use symbolon_cli_common::failure::Error;
use symbolon_cli_common::output::say;
use symbolon_cli_common::settings::Settings;
use symbolon_run::Run;
use symbolon_settings::text::shell_join;

use super::package::Package;
use super::serve::parse_run_arguments;
use super::servers::{self, Server};
use super::{keys, tools, trial};

#[derive(Debug, Args)]
#[command(
    override_usage = "symbolon mcp add <NAME> [--untried] [OPTIONS OF symbolon run]... -- <CMD>...",
    after_help = "Examples:\n  \
        symbolon mcp add github --proxy github=prod/github -- npx -y @modelcontextprotocol/server-github\n  \
        symbolon mcp add github --proxy github=prod/github --allow github='GET /repos/acme/**' -- npx -y …\n  \
        symbolon mcp add sales --env DATABASE_URI=prod/sales/url -- uvx postgres-mcp\n  \
        symbolon mcp add git -- uvx mcp-server-git        # no key, only tool rules"
)]
pub struct Add {
    /// Name that clients use to start the server
    name: String,
    /// Do not start the server now to list its tools
    #[arg(long)]
    untried: bool,
    /// Options of symbolon run, followed by -- and the server's command
    #[arg(
        required = true,
        trailing_var_arg = true,
        allow_hyphen_values = true,
        value_name = "RUN"
    )]
    run: Vec<String>,
}

pub(crate) async fn add(add: Add, settings: &Settings) -> Result<(), Error> {
    servers::check_name(&add.name)?;
    let name = &add.name;
    let existing = servers::load_all(&settings.user_file)?.remove(name);
    let mut run: Vec<String> = add.run.iter().map(|word| absolute_if_path(word)).collect();
    // The parser drops the `--` if no option precedes it.
    if run.first().is_some_and(|word| !word.starts_with('-')) {
        run.insert(0, "--".to_owned());
    }
    let mut server = Server {
        context: settings.context.clone(),
        path: None,
        run,
        tools: existing.as_ref().and_then(|existing| existing.tools.clone()),
        review: existing.as_ref().is_none_or(|existing| existing.review),
    };
    let options = parse_run_arguments(&server)?;
    if let Some(existing) = &existing {
        warn_of_lost_protections(name, existing, &options);
    }
    server.path = servers::program_directory(server.command());
    warn_of_keys(&server, settings);
    let mut version_note = String::new();
    if let Some(package) = Package::of(&server).filter(|package| package.version.is_none()) {
        match package.pin_newest(&mut server).await {
            Ok(version) => version_note = format!(", with {} {version}", package.name),
            Err(reason) => say(&format!(
                "warning: {reason}. Its version is not pinned, so a later one will start automatically"
            )),
        }
    }
    let action = match &existing {
        Some(existing) if existing.run != server.run => format!("{name} was: {}\nreplaced", shell_join(&existing.run)),
        Some(_) => "replaced".to_owned(),
        None => "added".to_owned(),
    };
    match add.untried {
        true => servers::update(&settings.user_file, &[(name.clone(), Some(server))].into())?,
        false => {
            let result = trial::test_and_save(name, server, trial::ReviewedToolsHandling::Replace, settings).await;
            result.map_err(|error| {
                error.next("fix its command; or add it as it is: symbolon mcp add --untried NAME …")
            })?;
            tools::list(name, settings)?;
        }
    }
    say(&format!(
        "{action} {name}{version_note}. Clients start it with `symbolon mcp serve {name}`; to write that into their settings:\n  \
         symbolon mcp connect claude-code {name}    # or cursor, vscode, codex, gemini, claude-desktop, windsurf"
    ));
    Ok(())
}

/// Makes an argument absolute if it is the path of a file or directory, because MCP clients start their servers in
/// other directories.
fn absolute_if_path(word: &str) -> String {
    let path = Path::new(word);
    // Other arguments are programs, packages and plain values, even if this directory has an entry of that name.
    let looks_like_path =
        word.starts_with('.') || (path.is_file() && (word.contains('/') || path.extension().is_some()));
    match std::path::absolute(path) {
        Ok(absolute) if looks_like_path && path.is_relative() && path.exists() => absolute.display().to_string(),
        _ => word.to_owned(),
    }
}

fn warn_of_lost_protections(name: &str, existing: &Server, options: &Run) {
    // A server with invalid options has never run, and is being repaired.
    let Ok(earlier) = parse_run_arguments(existing) else {
        return;
    };
    let lost: Vec<String> = earlier
        .protections()
        .difference(&options.protections())
        .cloned()
        .collect();
    if !lost.is_empty() {
        warn_and_pause(&format!(
            "{name} loses {}, because this replaces all its options. Repeat those that it should keep",
            lost.join(", ")
        ));
    }
}

fn warn_of_keys(server: &Server, settings: &Settings) {
    let keys = server.command().array_windows();
    let mut keys = keys.flat_map(|[previous, word]| keys::find_in_argument(previous, word, &settings.apis));
    if let Some(key) = keys.next() {
        say(&format!(
            "warning: the command contains a key, {variable}, which all your programs can read in mcp.toml. Store it with \
             symbolon put PATH, then: --env {variable}=PATH -- sh -c 'exec … \"${variable}\"'",
            variable = key.variable
        ));
    }
}
