//! `mcp import`: moves the keys of MCP servers from clients' settings into the cluster. A server gets a placeholder if
//! its key belongs to a known API, and the client's settings then only name the server.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path as FilePath, PathBuf};

use clap::Args;
use futures::StreamExt;
use symbolon_cli_common::bulk_write::{Change, ImportItem, check, compare, write as write_values};
use symbolon_cli_common::confirmation;
use symbolon_cli_common::failure::{DONE, Error, local, usage};
use symbolon_cli_common::limits::SERVER_TRIAL_TIMEOUT;
use symbolon_cli_common::output::{Record, format_count, say};
use symbolon_cli_common::progress::while_waiting;
use symbolon_cli_common::session::{connect_without_deadline, secret_path};
use symbolon_cli_common::settings::{MCP_SERVERS, Settings};
use symbolon_wire::path::Path;

use super::client::{self, RemoteServer, write};
use super::import_plan::{
    Key, ServerToImport, choose_free_folders, find_keys, rename_on_conflict, works_without_client_expansion,
};
use super::keys::{self, KeyDelivery};
use super::package::Package;
use super::servers::{self, Server};
use super::trial::{self, Tools, Trial, TrialFailure};

#[derive(Debug, Args)]
#[command(after_help = "Examples:
  symbolon mcp import --to prod/mcp      # from Claude, Codex, Cursor and other clients
  symbolon mcp import ~/.cursor/mcp.json --to prod/mcp --keep SLACK_TEAM_ID

The command lists the keys that it finds, and asks for confirmation before it changes anything.
The rest of each settings file is left unchanged.")]
pub struct Import {
    /// Settings files [default: those of all known clients, in your home directory and in this project]
    files: Vec<PathBuf>,
    /// Folder in which to store the keys
    #[arg(long, value_name = "FOLDER")]
    to: String,
    /// Leave this server or variable unchanged (repeatable)
    #[arg(long, value_name = "NAME")]
    keep: Vec<String>,
    /// Do not ask for confirmation
    #[arg(long)]
    yes: bool,
}

/// The maximum number of lines that are reported for a settings file that may still hold API keys after the import.
const REPORTED_LINES_MAX: usize = 10;
/// The number of MCP servers that the import starts concurrently to test them.
const CONCURRENT_TRIALS: usize = 4;

pub(crate) async fn import(import: &Import, settings: &Settings) -> Result<u8, Error> {
    let folder = secret_path(import.to.trim_end_matches('/'))?;
    let files = match import.files.as_slice() {
        [] => client::settings_files()?,
        paths => paths.to_vec(),
    };
    if files.is_empty() {
        return Err(usage("no client settings were found").next("name the file: symbolon mcp import FILE --to FOLDER"));
    }
    let (files_read, mut to_import) = find_servers_with_keys(import, &files, &folder, settings)?;
    if to_import.is_empty() {
        say(&format!("found no key to import in {}", files_read.join(", ")));
        report_remaining_keys(&files, settings);
        return Ok(DONE);
    }

    // Choose names and folders that do not conflict with existing keys.
    let client = connect_without_deadline(settings).await?;
    let registered = servers::load_all(&settings.user_file)?;
    let conflict_check = async {
        rename_on_conflict(&client, &folder, &mut to_import, &registered).await?;
        choose_free_folders(&client, &folder, &mut to_import, &registered).await
    };
    while_waiting("checking for conflicting keys", conflict_check).await?;
    let servers = to_import
        .iter()
        .map(|imported| Ok((imported.name.clone(), imported.server_definition(settings)?)));
    let servers = servers.collect::<Result<BTreeMap<_, _>, Error>>()?;
    // Clients that share a server share its keys.
    let keys: BTreeMap<&Path, &Key> = to_import
        .iter()
        .flat_map(|server| &server.keys)
        .map(|key| (&key.path, key))
        .collect();
    let items: Vec<ImportItem> = keys
        .values()
        .map(|key| ImportItem::new(key.path.clone(), key.value.as_bytes()))
        .collect();
    check(&items)?;
    let changes = while_waiting("comparing", compare(&client, &items)).await?;
    let change = |key: &Key| {
        keys.keys()
            .position(|path| **path == key.path)
            .and_then(|index| changes.get(index))
    };
    print_plan(&to_import, change, settings)?;
    let count: usize = to_import.iter().map(|server| server.keys.len()).sum();
    let changed_files: BTreeSet<&PathBuf> = to_import.iter().map(|server| &server.file).collect();
    let summary = format!(
        "{} out of {}",
        format_count(count, "key", "keys"),
        format_count(changed_files.len(), "file", "files")
    );
    for path in changed_files.iter().filter(|path| client::is_shared(path)) {
        say(&format!(
            "note: {} belongs to a project. Others who use it need symbolon, and each of these servers: symbolon mcp add",
            path.display()
        ));
    }
    if !import.yes {
        confirmation::confirm(&format!("Take {summary}?"))?;
    }

    // List each server's tools with its current settings, to compare them after the import.
    let mut added = servers.values();
    let has_unpinned = added.any(|server| Package::of(server).is_some_and(|package| package.version.is_none()));
    let tools_before = try_servers(&to_import, |server| {
        trial::list_tools_directly(&server.entry, SERVER_TRIAL_TIMEOUT)
    })
    .await;
    if tools_before
        .values()
        .any(|result| result.as_ref().is_err_and(TrialFailure::is_interrupted))
    {
        return Err(local("interrupted; nothing was changed"));
    }
    // Store the keys before rewriting the files, so that a key stays in its file until the server has started without
    // it.
    write_values(&client, &items, &changes).await?;
    let trial = Trial::new(&servers, trial::ReviewedToolsHandling::Bypass, settings)?;
    let tools_after = try_servers(&to_import, |server| {
        let environment = (server.remaining_variables(), server.entry.working_directory.as_deref());
        trial.list_tools(&server.name, environment, SERVER_TRIAL_TIMEOUT, settings)
    })
    .await;
    let broken_servers = report_broken_servers(&tools_before, &tools_after);
    let has_placeholder = |server: &&ServerToImport| {
        server
            .keys
            .iter()
            .any(|key| matches!(key.delivery, KeyDelivery::Proxy(_)))
    };
    for imported in to_import
        .iter()
        .filter(|imported| broken_servers.contains(&imported.name))
        .filter(has_placeholder)
    {
        say(&format!(
            "  the key is also in the cluster. To give the server its value from there: {}",
            imported.add_command_with_values()
        ));
    }
    let working = servers.keys().filter(|name| !broken_servers.contains(*name));
    trial.commit(&working.cloned().collect(), settings)?;
    let mut write_error = None;
    for path in changed_files {
        let works = |server: &&ServerToImport| server.file == *path && !broken_servers.contains(&server.name);
        // A file that cannot be written does not hold up the other files.
        if let Err(error) = rewrite_settings(path, to_import.iter().filter(works), settings) {
            say(&format!(
                "warning: {} keeps its keys: {}",
                path.display(),
                error.message
            ));
            write_error.get_or_insert(error);
        }
    }
    report_remaining_keys(&files, settings);
    if let Some(error) = write_error {
        return Err(error);
    }
    if to_import.iter().all(|server| broken_servers.contains(&server.name)) {
        return Err(local("no key was imported").next("see the reasons above"));
    }
    let summary = match broken_servers.is_empty() {
        true => summary,
        false => "the other servers' keys".to_owned(),
    };

    let isolated = servers.iter().filter(|(name, server)| {
        let has_own_network = |server: &Server| server.run.iter().any(|word| word == "--proxy");
        !broken_servers.contains(*name) && has_own_network(server)
    });
    let isolated: Vec<&str> = isolated.map(|(name, _)| name.as_str()).collect();
    if !isolated.is_empty() {
        say(&format!(
            "note: {} now in a network of its own, so that no other program can use its key. To connect to a local \
             service, such as a database, it needs --reach localhost:PORT in {}",
            match isolated.as_slice() {
                [name] => format!("{name} runs"),
                names => format!("each of {} runs", names.join(", ")),
            },
            settings.user_file.with_file_name(MCP_SERVERS).display()
        ));
    }
    say(&format!(
        "moved {summary}. Restart your clients: they now start these servers through symbolon.\n\
         If others could read the files, or a copy of them, replace the keys where they were issued, then symbolon put"
    ));
    if has_unpinned {
        say("Newer versions of their packages will start automatically. To pin the versions: symbolon mcp update");
    }
    Ok(DONE)
}

/// Reports the lines of MCP clients' settings files that may still hold API keys or passwords, in whatever form.
fn report_remaining_keys(files: &[PathBuf], settings: &Settings) {
    for path in files {
        // Unreadable files were reported earlier.
        let lines = symbolon_settings::text::read(path).map(|text| keys::lines_with_keys(&text, &settings.apis));
        let lines: Vec<String> = lines.unwrap_or_default().iter().map(ToString::to_string).collect();
        if let Some(listed_lines) = lines
            .get(..lines.len().min(REPORTED_LINES_MAX))
            .filter(|listed_lines| !listed_lines.is_empty())
        {
            let more = match lines.len() - listed_lines.len() {
                0 => String::new(),
                more => format!(" and {more} more"),
            };
            say(&format!(
                "note: {} may still hold keys, in line {}{more}; those in comments stay too",
                path.display(),
                listed_lines.join(", ")
            ));
        }
        // Some clients and editors keep a copy.
        for ending in ["backup", "bak", "orig"] {
            let copy = PathBuf::from(format!("{}.{ending}", path.display()));
            if copy.exists() {
                say(&format!(
                    "note: {} is an earlier copy, and may hold the keys",
                    copy.display()
                ));
            }
        }
    }
}

/// Starts the servers for a test, several concurrently, and returns the tools of each by server name.
async fn try_servers<'a, F>(
    servers: &'a [ServerToImport],
    start: impl Fn(&'a ServerToImport) -> F,
) -> BTreeMap<String, Result<Tools, TrialFailure>>
where
    F: Future<Output = Result<Tools, TrialFailure>>,
{
    // A server that several clients share is started only once.
    let by_name: BTreeMap<&str, &ServerToImport> =
        servers.iter().map(|server| (server.name.as_str(), server)).collect();
    let trials = by_name.into_iter().map(|(name, server)| {
        let trial = start(server);
        async move { (name.to_owned(), trial.await) }
    });
    let results = futures::stream::iter(trials).buffer_unordered(CONCURRENT_TRIALS);
    while_waiting("starting the servers", results.collect()).await
}

/// Returns the servers that no longer work after the import, and prints a warning for each.
fn report_broken_servers(
    before: &BTreeMap<String, Result<Tools, TrialFailure>>,
    after: &BTreeMap<String, Result<Tools, TrialFailure>>,
) -> BTreeSet<String> {
    let mut broken = BTreeSet::new();
    for (name, after) in after {
        let reason = match (before.get(name), after) {
            (Some(Ok(before)), Ok(after)) if before == after => continue,
            (Some(Ok(before)), Ok(after)) => {
                let different: Vec<&str> = before.symmetric_difference(after).map(String::as_str).collect();
                format!("it lists different tools ({})", different.join(", "))
            }
            (Some(Ok(_)), Err(failure)) => failure.summary(),
            (_, Err(failure)) if failure.is_interrupted() => failure.summary(),
            (Some(Err(failure)), _) => {
                say(&format!(
                    "warning: {name} did not start before either: {}",
                    failure.summary()
                ));
                continue;
            }
            (None, _) => continue,
        };
        say(&format!(
            "warning: {name} keeps its key where it was, because it does not work after the import: {reason}"
        ));
        broken.insert(name.clone());
    }
    broken
}

/// Searches MCP clients' settings files for servers with API keys or passwords. Returns the names of the files that
/// were read, and the servers. Warns about keys that cannot be imported.
fn find_servers_with_keys(
    import: &Import,
    files: &[PathBuf],
    folder: &Path,
    settings: &Settings,
) -> Result<(Vec<String>, Vec<ServerToImport>), Error> {
    let registered = servers::load_all(&settings.user_file)?;
    let mut to_import: Vec<ServerToImport> = Vec::new();
    let (mut files_read, mut names) = (Vec::new(), Vec::new());
    for path in files {
        let file_name = path.display();
        let file = match client::read(path) {
            // Only a file that the user named is needed.
            Err(error) if import.files.is_empty() => {
                say(&format!("warning: skipped: {}", error.message));
                continue;
            }
            file => file?,
        };
        files_read.push(file_name.to_string());
        names.extend(file.entries().into_iter().flat_map(|entry| {
            let variables = entry.variables.into_iter().map(|(name, _)| name);
            variables.chain([entry.name])
        }));
        for remote in file.remote_servers() {
            let has_credentials =
                |(name, value): &(String, String)| keys::delivery(name, value, &settings.apis).is_some();
            if remote.headers.iter().any(has_credentials)
                || !keys::find_in_argument("", &remote.url, &settings.apis).is_empty()
            {
                warn_of_remote_credentials(&remote, path);
            }
        }
        for entry in file
            .entries()
            .iter()
            .filter(|entry| client::is_serve_command(&entry.command))
        {
            for (variable, _) in entry
                .variables
                .iter()
                .filter(|(name, value)| keys::delivery(name, value, &settings.apis).is_some())
            {
                say(&format!(
                    "warning: {file_name}: {} gets its key from the cluster, so the one in {variable} is not used. To \
                     replace the key: symbolon put PATH (symbolon mcp list {} names it); then remove {variable}",
                    entry.name, entry.name
                ));
            }
        }
        // A server that already starts through symbolon has no keys to import.
        let entries = file
            .entries()
            .into_iter()
            .filter(|entry| !import.keep.contains(&entry.name) && !client::is_serve_command(&entry.command));
        for entry in entries {
            let mut keys = find_keys(&entry, &settings.apis, folder);
            keys.retain(|key| !import.keep.contains(&key.variable));
            if keys.is_empty() {
                continue;
            }
            if entry
                .command
                .iter()
                .any(|word| !works_without_client_expansion(&entry, word))
            {
                say(&format!(
                    "warning: {file_name}: {name} keeps its key, because only the client can complete its arguments (${{…}}). \
                     Write the arguments out, and run this again",
                    name = entry.name
                ));
                continue;
            }
            let mut server = ServerToImport {
                file: path.clone(),
                name: String::new(),
                original_name: None,
                entry,
                keys,
            };
            server.name = server.choose_name(&to_import, &registered);
            server.assign_paths(folder, 1)?;
            to_import.push(server);
        }
    }
    match import.keep.iter().find(|name| !names.contains(name)) {
        Some(unknown) => Err(usage(format!("--keep: no server and no variable is named '{unknown}'"))),
        None => Ok((files_read, to_import)),
    }
}

/// Warns that a remote MCP server's credentials stay in the MCP client's settings file, and explains how to move them.
fn warn_of_remote_credentials(remote: &RemoteServer, path: &FilePath) {
    let (name, file_name) = (&remote.name, path.display());
    let address = remote.url.split(['?', '#']).next().unwrap_or_default();
    // The URL may contain credentials before the host.
    let (scheme, rest) = address.split_once("://").unwrap_or(("https", address));
    let end = rest.find('/').unwrap_or(rest.len());
    let host = rest
        .get(..end)
        .and_then(|host| host.rsplit('@').next())
        .unwrap_or_default();
    let address = format!("{scheme}://{host}{}", rest.get(end..).unwrap_or_default());
    let run = match !remote.headers.is_empty() {
        true => format!("--proxy {name}=PATH@{host} -- npx -y mcp-remote {address}"),
        false => format!("--env KEY=PATH -- sh -c 'exec npx -y mcp-remote \"{address}?…=$KEY\"'"),
    };
    say(&format!(
        "warning: {file_name}: {name} is a remote server, and its credentials stay in the file. To import them too, store them with \
         symbolon put PATH, then:\n  symbolon mcp add {name} {run}"
    ));
}

fn print_plan<'a>(
    servers: &[ServerToImport],
    change: impl Fn(&Key) -> Option<&'a Change>,
    settings: &Settings,
) -> Result<(), Error> {
    let rows = servers.iter().flat_map(|server| {
        server.keys.iter().map(|key| {
            let receives = match &key.delivery {
                KeyDelivery::Proxy(api) => format!("a placeholder for {api}"),
                KeyDelivery::Variable if key.argument_position.is_some() => "the value, as an argument".to_owned(),
                KeyDelivery::Variable => "the value".to_owned(),
            };
            Record::new()
                .with("file", server.file.display().to_string())
                .with("server", server.name.as_str())
                .with("variable", key.variable.as_str())
                .with("secret", key.path.as_str())
                .with("change", change(key).map_or("", Change::label))
                .with("server_gets", receives)
        })
    });
    settings.output.list(&rows.collect::<Vec<_>>(), "")
}

/// Rewrites an MCP client's settings file so that `servers` start through symbolon, and removes their API keys from it.
/// Reads the file again first, because the client may have written it in the meantime.
fn rewrite_settings<'a>(
    path: &FilePath,
    servers: impl Iterator<Item = &'a ServerToImport>,
    settings: &Settings,
) -> Result<(), Error> {
    let mut document = client::read(path)?;
    for server in servers {
        let Some(index) = document.entries().iter().position(|entry| *entry == server.entry) else {
            let message = format!(
                "{} changed during the import, so {} keeps its key there",
                path.display(),
                server.entry.name
            );
            return Err(local(message).next("run it again"));
        };
        let imported_variables: Vec<String> = server.keys.iter().map(|key| key.variable.clone()).collect();
        document.replace(
            index,
            &client::serve_command(path, &server.name, settings)?,
            &imported_variables,
        );
    }
    write(path, &document.text())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_server_with_other_tools_than_before_keeps_its_settings() {
        let trial_results = |servers: &[(&str, &[&str])]| -> BTreeMap<String, Result<Tools, TrialFailure>> {
            let tools = |names: &[&str]| names.iter().map(|name| (*name).to_owned()).collect();
            servers
                .iter()
                .map(|(server, names)| ((*server).to_owned(), Ok(tools(names))))
                .collect()
        };
        let before = trial_results(&[("github", &["search", "merge"]), ("sales", &["query"])]);
        let after = trial_results(&[("github", &["search"]), ("sales", &["query"])]);
        assert_eq!(report_broken_servers(&before, &after), ["github".to_owned()].into());
    }
}
