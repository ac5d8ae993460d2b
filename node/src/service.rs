//! Runs node commands that root invokes in the same environment as the systemd service: as its user, and with the PIN
//! that systemd stores encrypted for it. Otherwise root would leave files that the service cannot read.

use crate::backup::Source;
use crate::config::{Config, TokenConfig};
use crate::key_file::KeyFile;
use crate::temporary::RemovedOnSignal;
use nix::sys::prctl;
use nix::sys::signal::{Signal, raise};
use nix::unistd::{Gid, Uid, User, chown, geteuid, getppid};
use std::ffi::OsStr;
use std::fs::File;
use std::io::Write;
use std::os::unix::fs::{DirBuilderExt, MetadataExt, OpenOptionsExt};
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::{Command, ExitCode, ExitStatus, Stdio};
use symbolon_hsm::softhsm::CONFIGURATION_VARIABLE;
use zeroize::Zeroizing;

/// The path of the encrypted credential from which the systemd unit gets the PIN (node/deploy/symbolon-node.service).
pub(crate) const CREDENTIAL: &str = "/etc/credstore.encrypted/symbolon-node.pin";
/// The environment variable in which root's command gives its process id to the one that it runs as the node's user.
const PARENT_VARIABLE: &str = "SYMBOLON_NODE_PARENT";
/// The user that the systemd unit runs as.
pub(crate) const USER: &str = "symbolon";
/// The directory for the decrypted PIN. It is in memory, so it is empty after a reboot, however this process exits.
const RUNTIME_DIR: &str = "/run";

/// An error in running a `symbolon-node` subcommand in the environment of the node's systemd service: as its user, and
/// with its HSM PIN.
#[derive(Debug, thiserror::Error)]
pub(crate) enum ServiceError {
    /// The service's user does not exist.
    #[error(
        "there is no user {USER}; install the Debian package, or run: useradd --system --no-create-home --shell /usr/sbin/nologin {USER}"
    )]
    NoUser,
    /// systemd failed to decrypt or encrypt the PIN.
    #[error("systemd-creds {verb} failed for {CREDENTIAL}: {reason}")]
    Credential {
        /// The subcommand of `systemd-creds` that failed: `encrypt` or `decrypt`.
        verb: &'static str,
        /// The error message of `systemd-creds`.
        reason: String,
    },
    /// A file cannot be accessed, or an executable cannot be started.
    #[error("{}: {reason}", path.display())]
    File {
        /// The path of the file or program.
        path: PathBuf,
        /// The underlying I/O error.
        reason: std::io::Error,
    },
    /// A node command was run in the environment of the systemd service, and failed with this exit code. It has already
    /// printed its error.
    #[error("the command failed")]
    Failed(u8),
}

impl ServiceError {
    /// Returns the exit code if this error is the failure of a child process that has already printed its own error.
    pub(crate) fn exit_code(&self) -> Option<ExitCode> {
        match self {
            Self::Failed(code) => Some(ExitCode::from(*code)),
            _ => None,
        }
    }
}

/// Returns whether a command that needs the HSM token must be rerun as the user of the node's systemd service. That is
/// necessary if root runs the command outside systemd, and the token's PIN is stored as an encrypted credential of the
/// service.
pub(crate) fn must_run_as_service(config: &Config) -> bool {
    let uses_credential = matches!(&config.token, TokenConfig::Pkcs11 { pin_file: None, .. });
    uses_credential
        && geteuid().is_root()
        && std::env::var_os("CREDENTIALS_DIRECTORY").is_none()
        && Path::new(CREDENTIAL).exists()
}

/// Returns the service's user and group, which are the owners of its data directory. A directory that root has just
/// created or mounted, and that holds no keys yet, says nothing about them.
pub(crate) fn owner(config: &Config) -> Result<(Uid, Gid), ServiceError> {
    let data = std::fs::metadata(&config.data).ok();
    let data_owner = data.map(|data| (Uid::from(data.uid()), Gid::from(data.gid())));
    let is_in_use = |(user, _): &(Uid, Gid)| !user.is_root() || KeyFile::path(&config.data).exists();
    let default_owner = || User::from_name(USER).ok().flatten().map(|user| (user.uid, user.gid));
    let owner = data_owner.filter(is_in_use).or_else(default_owner).or(data_owner);
    owner.ok_or(ServiceError::NoUser)
}

/// Runs this executable with `arguments`, as the user of the systemd service. Writes `input` to its standard input, and
/// returns its output.
pub(crate) fn run(
    (config, path): (&Config, &Path),
    arguments: &[&OsStr],
    input: &[u8],
) -> Result<Vec<u8>, ServiceError> {
    let (mut command, _credentials) = command(config, path)?;
    let output = run_with_input(command.args(arguments), input).map_err(spawn_error)?;
    check_exit_status(output.status).map(|()| output.stdout)
}

/// Runs this executable with `arguments` as the systemd service's user, with a backup on its standard input. The backup
/// is passed this way because it may be readable only by root.
pub(crate) fn run_with_backup(
    (config, path): (&Config, &Path),
    arguments: &[&OsStr],
    backup: Source,
) -> Result<(), ServiceError> {
    let (mut command, _credentials) = command(config, path)?;
    command.args(arguments).args(["--from", "-", "--config"]).arg(path);
    check_exit_status(command.stdin(backup.0).status().map_err(spawn_error)?)
}

/// Returns a command that runs this executable as the systemd service would, and the temporary directory that holds the
/// HSM token's PIN for it.
fn command(config: &Config, path: &Path) -> Result<(Command, CredentialsDirectory), ServiceError> {
    let (user, group) = owner(config)?;
    create_owned_directory(&config.data, (user, group))?;
    let pin = systemd_creds("decrypt", &["--name=pin", CREDENTIAL, "-"], &[])?;
    let credentials = CredentialsDirectory::create(user, group, &pin).map_err(|reason| ServiceError::File {
        path: RUNTIME_DIR.into(),
        reason,
    })?;
    let mut command = own_command_as(user, group).map_err(spawn_error)?;
    command
        .env("CREDENTIALS_DIRECTORY", &credentials.path)
        .env(PARENT_VARIABLE, std::process::id().to_string());
    if let Some(softhsm) = softhsm_configuration(path) {
        command.env(CONFIGURATION_VARIABLE, softhsm);
    }
    Ok((command, credentials))
}

/// Returns the service's configuration of SoftHSM, which is beside the node's at `path`, unless the user has chosen another.
pub(crate) fn softhsm_configuration(path: &Path) -> Option<PathBuf> {
    let softhsm = path.with_file_name("softhsm2.conf");
    (std::env::var_os(CONFIGURATION_VARIABLE).is_none() && softhsm.exists()).then_some(softhsm)
}

/// Returns a command that runs this executable as `user` with all of that user's groups, which an HSM's device or library
/// may require.
fn own_command_as(user: Uid, group: Gid) -> std::io::Result<Command> {
    let executable = std::env::current_exe()?;
    let groups = match User::from_uid(user)? {
        Some(account) => nix::unistd::getgrouplist(&std::ffi::CString::new(account.name)?, group)?,
        None => Vec::new(),
    };
    if groups.iter().all(|other| *other == group) {
        let mut command = Command::new(executable);
        command.uid(user.into()).gid(group.into());
        return Ok(command);
    }
    // The standard library would drop the supplementary groups.
    let mut command = Command::new("setpriv");
    command
        .args([&format!("--reuid={user}"), &format!("--regid={group}"), "--init-groups"])
        .arg(executable);
    Ok(command)
}

/// Makes a process that [`command`] has started end with its parent, so that killing a restore stops it.
pub(crate) fn end_with_parent() -> nix::Result<()> {
    let Ok(parent) = std::env::var(PARENT_VARIABLE) else {
        return Ok(());
    };
    prctl::set_pdeathsig(Signal::SIGTERM)?;
    match getppid().to_string() == parent {
        true => Ok(()),
        false => raise(Signal::SIGTERM),
    }
}

fn spawn_error(reason: std::io::Error) -> ServiceError {
    ServiceError::File {
        path: "symbolon-node".into(),
        reason,
    }
}

fn check_exit_status(status: ExitStatus) -> Result<(), ServiceError> {
    if status.code().is_none() {
        say!("error: the command was ended before it could finish ({status})");
    }
    match status.code() {
        Some(0) => Ok(()),
        code => Err(ServiceError::Failed(
            code.and_then(|code| u8::try_from(code).ok()).unwrap_or(1),
        )),
    }
}

/// Creates a directory that only the service can use, or makes the service the owner of an existing one.
pub(crate) fn create_owned_directory(directory: &Path, (user, group): (Uid, Gid)) -> Result<(), ServiceError> {
    // The service must also pass through the parents that are created here.
    let missing_parents = directory
        .ancestors()
        .skip(1)
        .take_while(|parent| !parent.as_os_str().is_empty() && !parent.exists());
    let missing_parents: Vec<&Path> = missing_parents.collect();
    let created = std::fs::DirBuilder::new().recursive(true).mode(0o700).create(directory);
    let owned = created.and_then(|()| {
        for parent in missing_parents {
            std::fs::set_permissions(parent, std::os::unix::fs::PermissionsExt::from_mode(0o755))?;
        }
        // A failing disk may have become read-only.
        let current = nix::sys::stat::stat(directory)?;
        if (current.st_uid, current.st_gid) != (user.as_raw(), group.as_raw()) {
            chown(directory, Some(user), Some(group))?;
        }
        Ok(())
    });
    owned.map_err(|reason| ServiceError::File {
        path: directory.to_owned(),
        reason,
    })
}

/// Stores a new HSM token PIN as the systemd service's encrypted credential.
pub(crate) fn store_pin(pin: &[u8]) -> Result<(), ServiceError> {
    let directory = Path::new(CREDENTIAL).parent().unwrap_or(Path::new("/"));
    let created = std::fs::DirBuilder::new().recursive(true).mode(0o700).create(directory);
    created.map_err(|reason| ServiceError::File {
        path: directory.to_owned(),
        reason,
    })?;
    // Bound to the machine's TPM, and to none of its registers: firmware updates change them.
    let arguments = ["--name=pin", "--tpm2-pcrs=", "-", CREDENTIAL];
    systemd_creds("encrypt", &arguments, pin).map(drop)
}

fn systemd_creds(verb: &'static str, arguments: &[&str], input: &[u8]) -> Result<Zeroizing<Vec<u8>>, ServiceError> {
    let credential_error = |reason| ServiceError::Credential { verb, reason };
    let mut command = Command::new("systemd-creds");
    command.arg(verb).args(arguments).stderr(Stdio::piped());
    let output = run_with_input(&mut command, input).map_err(|reason| credential_error(reason.to_string()))?;
    let stdout = Zeroizing::new(output.stdout);
    match output.status.success() {
        true => Ok(stdout),
        false => Err(credential_error(
            String::from_utf8_lossy(&output.stderr).trim().to_owned(),
        )),
    }
}

fn run_with_input(command: &mut Command, input: &[u8]) -> std::io::Result<std::process::Output> {
    let mut child = command.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn()?;
    if let Some(mut stdin) = child.stdin.take() {
        // A program that fails early reads nothing; its own error says more.
        let _ = stdin.write_all(input);
    }
    child.wait_with_output()
}

/// How the name of a [`CredentialsDirectory`] begins.
const CREDENTIALS_PREFIX: &str = "symbolon-node-pin.";

/// A temporary directory that holds the HSM token's PIN, as systemd would pass it to the node's service. It is removed
/// on drop.
struct CredentialsDirectory {
    path: PathBuf,
    _removal: RemovedOnSignal,
    /// Shows other commands that the directory is in use.
    _lock: File,
}

impl CredentialsDirectory {
    fn create(user: Uid, group: Gid, pin: &[u8]) -> std::io::Result<Self> {
        remove_abandoned_credentials();
        // Containers that share the directory can have the same process ids.
        let suffix = getrandom::u64().map_err(|error| std::io::Error::other(error.to_string()))?;
        let path = PathBuf::from(format!("{RUNTIME_DIR}/{CREDENTIALS_PREFIX}{suffix:x}"));
        let removal = RemovedOnSignal::new(&path)?;
        std::fs::DirBuilder::new().mode(0o700).create(&path)?;
        let lock = File::open(&path)?;
        lock.lock()?;
        let directory = Self {
            path,
            _removal: removal,
            _lock: lock,
        };
        let path = directory.path.join("pin");
        let mut options = std::fs::OpenOptions::new();
        options
            .write(true)
            .create_new(true)
            .mode(0o400)
            .open(&path)?
            .write_all(pin)?;
        for path in [&path, &directory.path] {
            chown(path, Some(user), Some(group))?;
        }
        Ok(directory)
    }
}

/// Removes the PINs that killed commands have left behind.
fn remove_abandoned_credentials() {
    // If the directory is unusable, creating the new one reports that.
    for entry in std::fs::read_dir(RUNTIME_DIR).into_iter().flatten().flatten() {
        let path = entry.path();
        let has_pin = entry.file_name().to_string_lossy().starts_with(CREDENTIALS_PREFIX) && path.join("pin").exists();
        if has_pin
            && File::open(&path).is_ok_and(|directory| directory.try_lock().is_ok())
            && let Err(reason) = std::fs::remove_dir_all(&path)
        {
            say!("warning: could not remove {}: {reason}", path.display());
        }
    }
}

impl Drop for CredentialsDirectory {
    fn drop(&mut self) {
        if let Err(reason) = std::fs::remove_dir_all(&self.path) {
            say!("warning: could not remove {}: {reason}", self.path.display());
        }
    }
}
