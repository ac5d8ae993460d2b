//! The command line of `symbolon-node`.

use crate::backup::{self, OldData, Source};
use crate::config::{Config, LogFormat, LogLevel};
use crate::ownership::act_as_owner;
use crate::run::RunError;
use crate::service::{self, ServiceError};
use crate::setup::Setup;
use crate::stop::Stop;
use clap::{Parser, Subcommand};
use std::ffi::OsStr;
use std::io::{IsTerminal, Read, Write};
use std::num::NonZeroUsize;
use std::os::unix::process::CommandExt as _;
use std::path::{Path, PathBuf};
use std::process::ExitCode;
use tracing_subscriber::filter::{LevelFilter, Targets};
use tracing_subscriber::layer::SubscriberExt;
use tracing_subscriber::util::SubscriberInitExt;

/// A node of a Symbolon cluster, which stores key fragments under its own PKCS#11 HSM token.
///
/// A node never holds a secret value, a data key, or enough fragments to reconstruct one.
#[derive(Parser)]
#[command(version, arg_required_else_help = true)]
struct Cli {
    #[command(subcommand)]
    command: Command,
}

#[derive(Subcommand)]
enum Command {
    /// Run the node until SIGTERM
    ///
    /// Example: symbolon-node run
    Run {
        /// Configuration file
        #[arg(long, env = "SYMBOLON_NODE_CONFIG", default_value = "/etc/symbolon/node.toml")]
        config: PathBuf,
    },
    /// Check that the HSM token responds and belongs to this node; a sealed node runs this to detect that its token is
    /// back
    #[command(hide = true)]
    CheckToken {
        /// Configuration file
        #[arg(long, env = "SYMBOLON_NODE_CONFIG", default_value = "/etc/symbolon/node.toml")]
        config: PathBuf,
    },
    /// Fetch the signing keys of an OIDC issuer; the node runs this in a separate process
    #[command(hide = true, name = crate::issuer_keys::FETCH_KEYS_COMMAND)]
    FetchKeys {
        /// Issuer URL, as it appears in tokens
        url: String,
        /// Allow a host on a private network
        #[arg(long)]
        inner: bool,
        /// Continue even if the kernel cannot sandbox the process
        #[arg(long)]
        development: bool,
    },
    /// Validate a configuration file, and print the effective settings
    CheckConfig {
        /// Configuration file
        #[arg(long, env = "SYMBOLON_NODE_CONFIG", default_value = "/etc/symbolon/node.toml")]
        config: PathBuf,
    },
    /// Set up a new node with SoftHSM: configuration, PIN, token and keys; prints its public entry for `symbolon init`
    ///
    /// Example: symbolon-node setup --node 1 --region eu-west --address node-1.example.org:7601 > node-1.toml
    Setup(Setup),
    /// Generate this node's keys in its HSM token, and write its public entry for `symbolon init`
    Prepare {
        /// Configuration file
        #[arg(long, env = "SYMBOLON_NODE_CONFIG", default_value = "/etc/symbolon/node.toml")]
        config: PathBuf,
        /// File to write the entry to; - means standard output
        #[arg(long)]
        out: PathBuf,
        /// Initialize the HSM token with the node's PIN first, if no token has its label
        #[arg(long)]
        new_token: bool,
    },
    /// Verify a genesis roster, and add this node's signature
    SignGenesis {
        /// Configuration file
        #[arg(long, env = "SYMBOLON_NODE_CONFIG", default_value = "/etc/symbolon/node.toml")]
        config: PathBuf,
        /// Roster file from `symbolon init`; - reads standard input and writes the signed roster to standard output
        roster: PathBuf,
    },
    /// Back up a running or stopped node, and verify the backup
    ///
    /// A backup to standard output counts as made once the pipe has taken it, so check that the receiver succeeds.
    ///
    /// Example: set -o pipefail; symbolon-node backup --to - | ssh vault "cat > node-1-$(date +%s).tar"
    Backup {
        /// Configuration file
        #[arg(long, env = "SYMBOLON_NODE_CONFIG", default_value = "/etc/symbolon/node.toml")]
        config: PathBuf,
        /// A directory without a backup, a new file whose name ends in .tar, or - for standard output
        #[arg(long, required_unless_present = "into", conflicts_with_all = ["into", "keep"])]
        to: Option<PathBuf>,
        /// Add a dated .tar file to this directory, and then remove this node's oldest ones
        #[arg(long, value_name = "DIRECTORY")]
        into: Option<PathBuf>,
        /// Number of this node's backups that --into keeps [default: 7, or as many as the directory has]
        #[arg(long, value_name = "N")]
        keep: Option<NonZeroUsize>,
    },
    /// Restore a stopped node's data from a backup
    Restore {
        /// Configuration file
        #[arg(long, env = "SYMBOLON_NODE_CONFIG", default_value = "/etc/symbolon/node.toml")]
        config: PathBuf,
        /// A directory or .tar file from `backup`, or - for standard input
        #[arg(long)]
        from: PathBuf,
        /// Also keep the fragments in this earlier data directory of the node, if it is still readable
        #[arg(long, value_name = "DIRECTORY")]
        fragments_from: Option<PathBuf>,
        /// If the node still has data, keep its fragments, and move it into a subdirectory once the backup is verified
        #[arg(long)]
        replace: bool,
    },
    /// Test a backup: restore it next to the node's data, open all of it with the HSM token, and delete the copy
    ///
    /// The node can keep running. Example: symbolon-node drill --from /backup/node-1.tar
    Drill {
        /// Configuration file
        #[arg(long, env = "SYMBOLON_NODE_CONFIG", default_value = "/etc/symbolon/node.toml")]
        config: PathBuf,
        /// A directory or .tar file from `backup`, or - for standard input; in a directory of daily backups, the newest
        #[arg(long)]
        from: PathBuf,
        /// Restore the copy inside this directory, which the node's user must be able to write [default: the data
        /// directory]
        #[arg(long, value_name = "DIRECTORY")]
        scratch: Option<PathBuf>,
    },
}

/// The exit code for failures after which a restart could only do harm. systemd then does not restart the unit.
pub(crate) const EXIT_DO_NOT_RESTART: u8 = 3;

/// Runs the command that the process was started with.
pub fn main() -> ExitCode {
    match execute(Cli::parse().command) {
        Ok(()) => ExitCode::SUCCESS,
        Err(failure) => {
            if let Some(code) = failure.downcast_ref::<ServiceError>().and_then(ServiceError::exit_code) {
                return code;
            }
            say!("error: {failure}");
            let is_final = failure.downcast_ref::<RunError>().is_some_and(RunError::is_final)
                || matches!(failure.downcast_ref(), Some(backup::BackupCommandError::Pruning(_)));
            if is_final {
                ExitCode::from(EXIT_DO_NOT_RESTART)
            } else {
                ExitCode::FAILURE
            }
        }
    }
}

/// How long tasks and the store may take to shut down after the node has stopped.
const SHUTDOWN_TIMEOUT: std::time::Duration = std::time::Duration::from_secs(2);

fn execute(command: Command) -> Result<(), Box<dyn std::error::Error>> {
    crate::service::end_with_parent()?;
    match command {
        Command::Run { config } => {
            let config = Config::read(&config)?;
            start_logs(&config);
            let _owner = act_as_owner(&config)?;
            if config.development {
                tracing::warn!("DEVELOPMENT: memory is not locked, core dumps are possible, any token is accepted");
            } else {
                crate::hardening::harden_process().map_err(crate::run::RunError::from)?;
            }
            stop_when_stdin_closes();
            let stop = Stop::listen()?;
            let runtime = tokio::runtime::Builder::new_multi_thread()
                .worker_threads(config.threads)
                .enable_all()
                .build()
                .map_err(crate::run::RunError::Runtime)?;
            let result = runtime.block_on(crate::run::run(config, stop.clone()));
            // A call to a stalled token may take half a minute, and nothing depends on it any more.
            runtime.shutdown_timeout(SHUTDOWN_TIMEOUT);
            if !symbolon_store::wait_until_all_closed(SHUTDOWN_TIMEOUT) {
                tracing::warn!("the store is still being closed; it recovers at the next start");
            }
            if matches!(result, Err(RunError::TokenRecovered)) {
                if stop.is_requested() {
                    return Ok(());
                }
                tracing::warn!("the token answers again: restarting this node");
                // Returns only if it fails.
                return Err(crate::token_probe::rerun_as("run")?.exec().into());
            }
            result?;
        }
        Command::CheckToken { config } => {
            let config = Config::read(&config)?;
            let _owner = act_as_owner(&config)?;
            if !config.development {
                crate::hardening::forbid_dumps_and_tracing().map_err(RunError::from)?;
            }
            let rosters = crate::rosters::load_for_member(&config)?;
            let token = crate::run::open_own_token(&config, rosters.newest())?;
            crate::token_probe::check_stable(&config, rosters.newest(), &token)?;
        }
        Command::FetchKeys {
            url,
            inner,
            development,
        } => crate::issuer_keys::fetch(&url, inner, development)?,
        Command::CheckConfig { config: path } => {
            print_stdout(&Config::effective_settings(&path)?)?;
            let config = Config::read(&path)?;
            let rosters = match crate::rosters::load(&config) {
                // The roster may not be there yet, which is a warning below.
                Err(RunError::RosterFile { .. } | RunError::NoGenesis) => None,
                result => result?,
            };
            let address_warning =
                rosters.and_then(|rosters| crate::run::address_mismatch_warning(&config, rosters.newest()));
            let token_warning = crate::ownership::token_warning(&config, &path);
            for warning in config
                .startup_warnings()
                .into_iter()
                .chain(address_warning)
                .chain(token_warning)
            {
                say!("warning: {warning}");
            }
        }
        Command::Setup(setup) => std::io::stdout().write_all(&crate::setup::setup(&setup)?)?,
        Command::Prepare { config, out, new_token } => {
            let entry = prepare_entry(&config, new_token)?;
            if out == Path::new("-") {
                std::io::stdout().write_all(&entry)?;
                return Ok(());
            }
            std::fs::write(&out, entry).map_err(|reason| format!("{}: {reason}", out.display()))?;
            print_stdout(&format!(
                "wrote {0}; pass it to: symbolon init --node {0}, or in place of a lost node: symbolon node replace NODE {0}\n",
                out.display()
            ))?;
        }
        Command::SignGenesis { config, roster } => sign_genesis(&config, &roster)?,
        Command::Backup { config, to, into, keep } => {
            prepare_for_backup_files();
            let config = Config::read(&config)?;
            match (to, into) {
                (Some(to), _) if to == Path::new("-") => say!("{}", backup::backup(&config, &to)?.trim_end()),
                (Some(to), _) => print_stdout(&backup::backup(&config, &to)?)?,
                (None, into) => print_stdout(&backup::backup_into(&config, &into.unwrap_or_default(), keep)?)?,
            }
        }
        Command::Restore {
            config,
            from,
            fragments_from,
            replace,
        } => {
            let old_data = OldData {
                directory: fragments_from.as_deref(),
                may_replace: replace,
            };
            restore(&config, &from, old_data)?;
        }
        Command::Drill { config, from, scratch } => drill(&config, &from, scratch.as_deref())?,
    }
    Ok(())
}

/// Replaces the user's umask, which may even keep this process from writing into its own directories, and allows as many
/// open files as possible, because a backup holds all tables open.
fn prepare_for_backup_files() {
    use nix::sys::resource::{Resource::RLIMIT_NOFILE, getrlimit, setrlimit};
    use nix::sys::stat::{Mode, umask};
    umask(Mode::S_IRWXG | Mode::S_IRWXO);
    if let Err(error) = getrlimit(RLIMIT_NOFILE).and_then(|(_, maximum)| setrlimit(RLIMIT_NOFILE, maximum, maximum)) {
        say!("warning: cannot raise the limit on open files: {error}");
    }
    // A child that runs as the service's user inherits this limit, and warns if it is too low.
    crate::hardening::lift_memory_limit();
}

/// Does what [`act_as_owner`] does, for a command that opens the node's keys.
fn act_as_owner_with_keys(config: &Config) -> Result<crate::ownership::ActingAsOwner, Box<dyn std::error::Error>> {
    if config.development {
        return Ok(act_as_owner(config)?);
    }
    let is_unlimited = crate::hardening::lift_memory_limit();
    let owner = act_as_owner(config)?;
    crate::hardening::forbid_dumps_and_tracing().map_err(RunError::from)?;
    let is_locked = (is_unlimited || nix::unistd::geteuid().is_root()) && crate::hardening::lock_memory().is_ok();
    if !is_locked && crate::hardening::may_swap() {
        say!(
            "warning: the node's keys may reach swap, because memory cannot be locked; run this with `ulimit -l unlimited`"
        );
    }
    Ok(owner)
}

fn restore(path: &Path, from: &Path, old_data: OldData<'_>) -> Result<(), Box<dyn std::error::Error>> {
    prepare_for_backup_files();
    let config = Config::read(path)?;
    let is_backup = from.join(backup::STORE_DIR).exists();
    let newest = match backup::newest_in(&config, from) {
        // The names of dated backups depend on the node's rosters, which may be what is damaged.
        Err(_) if is_backup => None,
        result => result?,
    };
    if let Some(newest) = newest {
        let alternative = match is_backup {
            true => ". The directory is itself a backup too; to restore that one, first move the others out of it",
            false => "",
        };
        return Err(format!(
            "choose one of the backups in this directory; the newest is {}{alternative}",
            newest.display()
        )
        .into());
    }
    let source = Source::open(from)?;
    if service::must_run_as_service(&config) {
        let directory = old_data.directory.map(std::path::absolute).transpose()?;
        let mut arguments = vec![OsStr::new("restore")];
        arguments.extend(old_data.may_replace.then_some(OsStr::new("--replace")));
        arguments.extend(
            directory
                .iter()
                .flat_map(|data| ["--fragments-from".as_ref(), data.as_os_str()]),
        );
        return Ok(service::run_with_backup((&config, path), &arguments, source)?);
    }
    let _owner = act_as_owner_with_keys(&config)?;
    Ok(print_stdout(&backup::restore(&config, source, old_data)?)?)
}

fn drill(path: &Path, from: &Path, scratch: Option<&Path>) -> Result<(), Box<dyn std::error::Error>> {
    prepare_for_backup_files();
    let config = Config::read(path)?;
    let newest = backup::newest_in(&config, from)?;
    if let Some(newest) = &newest {
        backup::require_in_use(&config, from, newest)?;
        say!("testing {}", newest.display());
    }
    if newest.is_none() && from.is_dir() && matches!(from.join(backup::STORE_DIR).try_exists(), Ok(false)) {
        return Err(format!(
            "{} has no backup of node {}; pass the directory or the .tar file that backup has written",
            from.display(),
            config.node
        )
        .into());
    }
    if newest.is_some() && from.join(backup::STORE_DIR).exists() {
        say!("warning: this directory is itself a backup too, which this drill does not test");
    }
    let source = Source::open(newest.as_deref().unwrap_or(from))?;
    let scratch = scratch
        .map(|parent| crate::ownership::scratch_directory(&config, parent))
        .transpose()?;
    if service::must_run_as_service(&config) {
        let mut arguments = vec![OsStr::new("drill")];
        arguments.extend(
            scratch
                .iter()
                .flat_map(|scratch| ["--scratch".as_ref(), scratch.as_os_str()]),
        );
        return Ok(service::run_with_backup((&config, path), &arguments, source)?);
    }
    let _owner = act_as_owner_with_keys(&config)?;
    let runtime = tokio::runtime::Runtime::new().map_err(RunError::Runtime)?;
    let report = runtime.block_on(crate::drill::drill(config, source, scratch.as_deref()))?;
    Ok(print_stdout(&report)?)
}

/// Stops the node when standard input closes, if a parent program such as `symbolon dev` asked for that.
fn stop_when_stdin_closes() {
    if std::env::var_os("SYMBOLON_ENDS_WITH_STDIN").is_none() {
        return;
    }
    std::thread::spawn(|| {
        // Nothing is ever written to stdin; this returns when it closes or fails.
        let _ = std::io::copy(&mut std::io::stdin().lock(), &mut std::io::sink());
        let _ = nix::sys::signal::kill(nix::unistd::getpid(), nix::sys::signal::Signal::SIGTERM);
    });
}

/// Generates the node's keys, and returns its public entry for the roster. The keys are generated as the user of the
/// systemd service, which has to read them.
fn prepare_entry(path: &Path, new_token: bool) -> Result<Vec<u8>, Box<dyn std::error::Error>> {
    let config = Config::read(path)?;
    if !service::must_run_as_service(&config) {
        let _owner = act_as_owner(&config)?;
        return Ok(crate::genesis::prepare(&config, new_token)?.into());
    }
    let mut arguments = vec!["prepare".as_ref(), "--config".as_ref(), path.as_os_str()];
    arguments.extend(["--out", "-"].map(OsStr::new));
    arguments.extend(new_token.then_some(OsStr::new("--new-token")));
    Ok(service::run((&config, path), &arguments, &[])?)
}

fn sign_genesis(path: &Path, roster: &Path) -> Result<(), Box<dyn std::error::Error>> {
    let config = Config::read(path)?;
    let is_piped = roster == Path::new("-");
    let io_error = |reason: std::io::Error| format!("{}: {reason}", roster.display());
    let mut draft = Vec::new();
    match is_piped {
        true => std::io::stdin().lock().read_to_end(&mut draft).map(drop),
        false => std::fs::read(roster).map(|bytes| draft = bytes),
    }
    .map_err(io_error)?;
    let as_service = service::must_run_as_service(&config);
    let signed = if as_service {
        let arguments = [
            "sign-genesis".as_ref(),
            "--config".as_ref(),
            path.as_os_str(),
            "-".as_ref(),
        ];
        service::run((&config, path), &arguments, &draft)?
    } else {
        let _owner = act_as_owner(&config)?;
        crate::genesis::sign(&config, draft.into())?
    };
    match is_piped {
        true => std::io::stdout().write_all(&signed).map_err(io_error)?,
        false => std::fs::write(roster, &signed).map_err(io_error)?,
    }
    let suffix = match crate::genesis::address(signed) {
        Some(address) => format!("; all have signed, and clients reach the cluster at {address}"),
        None => String::new(),
    };
    match is_piped {
        // The process that ran as the service has already printed this.
        _ if as_service => {}
        true => say!("node {} signed{suffix}", config.node),
        false => print_stdout(&format!("node {} signed {}{suffix}\n", config.node, roster.display()))?,
    }
    Ok(())
}

/// Writes to stdout. A closed pipe is not an error, because its reader has seen enough.
fn print_stdout(text: &str) -> std::io::Result<()> {
    let mut stdout = std::io::stdout().lock();
    match stdout.write_all(text.as_bytes()).and_then(|()| stdout.flush()) {
        Err(error) if error.kind() == std::io::ErrorKind::BrokenPipe => Ok(()),
        result => result,
    }
}

fn start_logs(config: &Config) {
    let level = match config.log.level {
        LogLevel::Error => LevelFilter::ERROR,
        LogLevel::Warn => LevelFilter::WARN,
        LogLevel::Info => LevelFilter::INFO,
        LogLevel::Debug => LevelFilter::DEBUG,
        LogLevel::Trace => LevelFilter::TRACE,
    };
    // openraft logs every election attempt, which would drown the messages that operators need.
    let raft_level = if level == LevelFilter::INFO {
        LevelFilter::WARN
    } else {
        level
    };
    let filter = Targets::new()
        .with_default(level)
        .with_target("openraft", raft_level)
        // It reports slow answers from another continent as missing, ten times a second.
        .with_target("openraft::core::heartbeat", LevelFilter::ERROR);
    let logs = tracing_subscriber::fmt()
        .with_writer(std::io::stderr)
        .with_ansi(std::io::stderr().is_terminal())
        .with_max_level(LevelFilter::TRACE)
        .with_target(false);
    match config.log.format {
        LogFormat::Text => logs.finish().with(filter).init(),
        LogFormat::Json => logs.json().finish().with(filter).init(),
    }
}
