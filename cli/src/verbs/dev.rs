//! `dev`: runs a development cluster on this machine until Ctrl-C.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use clap::Args;
use symbolon_cli_common::failure::{DONE, Error, file, local, usage};
use symbolon_cli_common::interrupt::is_ignored;
use symbolon_cli_common::output::say;
use symbolon_cli_common::progress::while_waiting;
use symbolon_cli_common::session::connect;
use symbolon_cli_common::settings::{ConfigPaths, Global, PreviousCluster, Settings, Variables, write_context};
use symbolon_devcluster::limits::READY_TIMEOUT;
use symbolon_devcluster::{Cluster, Paths, Spec, TokenKind, softhsm_installed};
use symbolon_wire::v1;
use tokio::signal::unix::{SignalKind, signal};

use crate::verbs::status;

/// The initial policies of a development cluster. Without policies everything is denied, which is too strict for a
/// first try.
const INITIAL_POLICIES: &str = include_str!("dev.cedar");

/// The name of the context, a named set of connection settings in the CLI's configuration, that `symbolon dev` writes.
const CONTEXT: &str = "dev";

#[derive(Debug, Args)]
#[command(after_help = "Example:
  symbolon dev
  symbolon dev --dir ./cluster --fresh

Use this cluster only for development. All its nodes and HSM tokens are on one machine, together
with the operator's key. Other terminals reach it through the context 'dev'.")]
pub(crate) struct Dev {
    /// Directory for the cluster's data, which the next run reuses
    #[arg(long, value_name = "DIR")]
    dir: Option<PathBuf>,
    /// Delete the existing cluster first, with all its secrets
    #[arg(long)]
    fresh: bool,
    /// Number of nodes in a new cluster: 3, 5 or 7
    #[arg(long, default_value_t = 3, value_name = "N")]
    nodes: u16,
    /// Keep the nodes' keys in files instead of SoftHSM; this is the default if SoftHSM is not installed
    #[arg(long)]
    software_token: bool,
}

/// Runs `symbolon dev`, which starts a local development cluster.
pub(crate) async fn dev(dev: &Dev, settings: &Settings) -> Result<u8, Error> {
    if !matches!(dev.nodes, 3 | 5 | 7) {
        return Err(usage(format!("a cluster must have 3, 5 or 7 nodes, not {}", dev.nodes)));
    }
    let folder = match &dev.dir {
        Some(folder) => std::path::absolute(folder).map_err(|error| file(folder, &error))?,
        None => default_directory()?,
    };
    if dev.fresh && Paths::new(&folder).description().is_file() {
        confirm_deletion(&folder)?;
    }
    // Do this before anything starts: Ctrl-C must always reach this process, which stops the nodes.
    let mut stop = stop_signals()?;
    let mut cluster = open_or_create(&folder, dev).await?;
    let start_result = while_waiting("starting the nodes", cluster.start_all(READY_TIMEOUT)).await;
    start_result?;

    let identity = cluster
        .paths()
        .identity(cluster.operators().first().map_or("op-1", String::as_str));
    let context_update = write_context(&settings.user_file, CONTEXT, cluster.endpoint(), &identity)?;
    initialize_and_print_status(&cluster, &identity, settings).await?;
    say(&format!(
        "\ncluster   {}\naddress   {}\noperator  {}",
        folder.display(),
        cluster.endpoint(),
        identity.display()
    ));
    if let Some(displaced) = context_update.previous_cluster {
        say(&displaced_context_warning(&displaced));
    }
    let flag = if context_update.is_selected {
        ""
    } else {
        " --context dev"
    };
    say(&format!(
        "\nIn another terminal:\n  symbolon{flag} put prod/stripe/key\n  symbolon{flag} get prod/stripe/key --reveal\n  \
         symbolon{flag} policy show --text\n\nCtrl-C stops the nodes; their data stays."
    ));

    let failure = supervise_nodes(&mut cluster, &mut stop).await?;
    say("\nstopping");
    cluster.stop_all().await?;
    match failure {
        None => Ok(DONE),
        Some(error) => Err(error),
    }
}

/// Returns a warning that the `dev` context no longer points to the development cluster `displaced`. Another terminal
/// may still be using that cluster.
fn displaced_context_warning(displaced: &PreviousCluster) -> String {
    let (previous_cluster, restore_step) = match displaced {
        PreviousCluster::DevFolder(folder) => {
            let folder = folder.display();
            (
                format!("the cluster in {folder}"),
                format!("symbolon dev --dir {folder}"),
            )
        }
        PreviousCluster::Endpoint(endpoint) => (endpoint.clone(), "edit the configuration file".to_owned()),
    };
    format!(
        "\nwarning: context '{CONTEXT}' pointed to {previous_cluster}, and now points to this cluster\n  next     {restore_step}   (restores it)"
    )
}

/// Returns the default directory of the development cluster, `$XDG_DATA_HOME/symbolon/dev-cluster`.
fn default_directory() -> Result<PathBuf, Error> {
    let absolute = |variable: &str| {
        std::env::var_os(variable)
            .map(PathBuf::from)
            .filter(|path| path.is_absolute())
    };
    let base = absolute("XDG_DATA_HOME").or_else(|| absolute("HOME").map(|home| home.join(".local/share")));
    let base = base.ok_or_else(|| local("neither HOME nor XDG_DATA_HOME is set").next("symbolon dev --dir FOLDER"))?;
    Ok(base.join("symbolon/dev-cluster"))
}

/// Asks for confirmation before the cluster in `folder` is deleted. Does not ask if there is no terminal.
fn confirm_deletion(folder: &Path) -> Result<(), Error> {
    use std::io::IsTerminal as _;
    if !std::io::stdin().is_terminal() || !std::io::stderr().is_terminal() {
        return Ok(());
    }
    say(&format!(
        "--fresh deletes all secrets in {}. Keys that import --move or mcp import removed from files \
         have no other copy",
        folder.display()
    ));
    match symbolon_cli_common::confirmation::read_answer("Delete them? [y/N]")?.as_str() {
        "y" | "yes" => Ok(()),
        _ => Err(usage("nothing was deleted").next("omit --fresh; symbolon import FILE --undo puts keys back")),
    }
}

/// Opens the cluster in `folder`, or creates one if there is none or `--fresh` is given.
async fn open_or_create(folder: &Path, dev: &Dev) -> Result<Cluster, Error> {
    let exists = Paths::new(folder).description().is_file();
    if exists && !dev.fresh {
        return Cluster::open(folder).map_err(Error::from);
    }
    if exists {
        // This also fails while nodes of the cluster still run.
        drop(Cluster::open(folder)?);
        std::fs::remove_dir_all(folder).map_err(|error| file(folder, &error))?;
    } else if folder.read_dir().is_ok_and(|mut entries| entries.next().is_some()) {
        // A directory that the user chose may hold anything; the default one holds only leftovers of a failed start.
        if dev.dir.is_none() && dev.fresh {
            std::fs::remove_dir_all(folder).map_err(|error| file(folder, &error))?;
        } else {
            let message = format!("{} is not empty and holds no cluster", folder.display());
            return Err(usage(message).next(match dev.dir {
                None => "symbolon dev --fresh",
                Some(_) => "choose an empty or new directory with --dir",
            }));
        }
    }

    let token = if dev.software_token {
        TokenKind::Software
    } else if softhsm_installed() {
        TokenKind::SoftHsm
    } else {
        say(
            "note: SoftHSM is not installed, so the nodes' keys are stored in files\n  next     \
             apt-get install softhsm2, then symbolon dev --dir NEW-FOLDER   (a new cluster, with PKCS#11 tokens)",
        );
        TokenKind::Software
    };
    let spec = Spec {
        nodes: dev.nodes,
        token,
        ..Spec::default()
    };

    let existed = folder.exists();
    let result = while_waiting(
        "creating HSM tokens and a genesis roster",
        Cluster::create(folder, spec),
    )
    .await;
    if result.is_err() {
        // An incomplete cluster is useless, and the folder was empty before. The next start reports what cannot be
        // removed.
        remove_all_in(folder);
        if !existed {
            let _ = std::fs::remove_dir(folder);
        }
    }
    result.map_err(Error::from)
}

/// Removes the contents of a directory, but keeps the directory itself, which may be a symbolic link.
fn remove_all_in(folder: &Path) {
    for entry in folder.read_dir().into_iter().flatten().flatten() {
        let path = entry.path();
        let _ = std::fs::remove_dir_all(&path).or_else(|_| std::fs::remove_file(&path));
    }
}

/// Applies the initial policies if the cluster is new, and prints the status table as a user of the new context would
/// see it.
async fn initialize_and_print_status(cluster: &Cluster, identity: &Path, settings: &Settings) -> Result<(), Error> {
    let global = Global {
        endpoint: Some(cluster.endpoint().to_owned()),
        identity: Some(identity.to_path_buf()),
        config: Some(settings.user_file.clone()),
        output: Some(settings.output.format),
        timeout: Some(settings.timeout),
        ..Global::default()
    };
    let dev_settings = Settings::resolve(
        global,
        &Variables::default(),
        &ConfigPaths::new(&Variables::of_this_process())?,
    )?;
    let client = connect(&dev_settings).await?;
    if client.policies().await?.version == 0 {
        let source = v1::PolicySource {
            name: "dev.cedar".to_owned(),
            text: INITIAL_POLICIES.to_owned(),
        };
        client.set_policies(Some(0), vec![source]).await?;
    }
    let answers = client.status().await;
    status::show(&client, &answers, false, &dev_settings)?;
    Ok(())
}

/// The streams of the signals that stop the cluster: SIGINT, SIGTERM, and SIGHUP unless it is ignored, as under
/// `nohup`.
type StopSignals = (
    tokio::signal::unix::Signal,
    tokio::signal::unix::Signal,
    Option<tokio::signal::unix::Signal>,
);

/// Installs the handlers for the signals that stop the cluster.
fn stop_signals() -> Result<StopSignals, Error> {
    let install = |kind| signal(kind).map_err(|error| local(format!("signals: {error}")));
    let outlives_terminal = is_ignored(nix::sys::signal::Signal::SIGHUP);
    let hangup = (!outlives_terminal).then(|| install(SignalKind::hangup()));
    Ok((
        install(SignalKind::interrupt())?,
        install(SignalKind::terminate())?,
        hangup.transpose()?,
    ))
}

/// The time after a restart within which another failure counts as a crash loop, so that the node is not restarted
/// again.
const CRASH_LOOP_WINDOW: Duration = Duration::from_secs(10);

/// Restarts nodes that exit, as a service manager would, until SIGINT, SIGTERM or SIGHUP arrives. This lets users kill
/// a node and see what happens. Returns `Some` with an error if a node is in a crash loop.
async fn supervise_nodes(
    cluster: &mut Cluster,
    (interrupt, terminate, hangup): &mut StopSignals,
) -> Result<Option<Error>, Error> {
    let mut last_restarts: BTreeMap<u16, Instant> = BTreeMap::new();
    let mut poll = tokio::time::interval(Duration::from_millis(500));
    loop {
        tokio::select! {
            _ = interrupt.recv() => return Ok(None),
            _ = terminate.recv() => return Ok(None),
            Some(()) = async { hangup.as_mut()?.recv().await } => return Ok(None),
            _ = poll.tick() => {
                for node in cluster.nodes() {
                    if let Some(status) = cluster.exit_status(node)? {
                        let log = cluster.paths().log(node);
                        let previous_restart = last_restarts.insert(node, Instant::now());
                        // A node that somebody stopped with SIGTERM has not failed.
                        if !status.success() && previous_restart.is_some_and(|last| last.elapsed() < CRASH_LOOP_WINDOW) {
                            let error = local(format!("node {node} exited unexpectedly again ({status})"));
                            return Ok(Some(error.next(format!("less {}", log.display()))));
                        }
                        say(&format!("node {node} exited unexpectedly ({status}); restarting it"));
                        cluster.start(node)?;
                    }
                }
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_policies_of_a_new_cluster_compile() {
        let source = symbolon_policy::Source {
            name: "dev.cedar".into(),
            text: INITIAL_POLICIES.into(),
        };
        assert_eq!(symbolon_policy::PolicySet::compile(&[source]).unwrap().len(), 2);
    }
}
