//! Commands of a node that root types run as the service does: as its user, and with the PIN that systemd keeps
//! encrypted for it. Otherwise root would leave files that the service cannot read.

use crate::backup::archive;
use crate::config::{Config, TokenConfig};
use nix::unistd::{Gid, Uid, User, chown, geteuid};
use std::ffi::OsStr;
use std::io::Write;
use std::os::unix::fs::{DirBuilderExt, MetadataExt, OpenOptionsExt};
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::{Command, ExitCode, ExitStatus, Stdio};
use symbolon_hsm::softhsm::CONFIGURATION_VARIABLE;
use zeroize::Zeroizing;

/// Where the unit gets the PIN from (node/deploy/symbolon-node.service).
pub(crate) const CREDENTIAL: &str = "/etc/credstore.encrypted/symbolon-node.pin";
/// The user of the unit.
pub(crate) const USER: &str = "symbolon";
/// In memory: gone after a reboot, however this process ends.
const RUN: &str = "/run";

/// Why a command did not run as the service.
#[derive(Debug, thiserror::Error)]
pub(crate) enum ServiceError {
    /// There is no such user.
    #[error(
        "there is no user {USER}; the Debian package brings it, or: useradd --system --no-create-home --shell /usr/sbin/nologin {USER}"
    )]
    NoUser,
    /// systemd failed to decrypt or encrypt the PIN.
    #[error("systemd-creds {verb} does not work for {CREDENTIAL}: {reason}")]
    Credential {
        /// `encrypt` or `decrypt`.
        verb: &'static str,
        /// What it says.
        reason: String,
    },
    /// A file, or the program itself.
    #[error("{}: {reason}", path.display())]
    File {
        /// Its path.
        path: PathBuf,
        /// Why.
        reason: std::io::Error,
    },
    /// The command failed, and has printed why.
    #[error("the command failed")]
    Failed(u8),
}

impl ServiceError {
    /// The command's own exit code, if it has printed why it failed.
    pub(crate) fn told(&self) -> Option<ExitCode> {
        match self {
            Self::Failed(code) => Some(ExitCode::from(*code)),
            _ => None,
        }
    }
}

/// Whether a command that needs the token has to run as the service.
pub(crate) fn is_needed(config: &Config) -> bool {
    let kept = matches!(&config.token, TokenConfig::Pkcs11 { pin_file: None, .. });
    kept && geteuid().is_root() && std::env::var_os("CREDENTIALS_DIRECTORY").is_none() && Path::new(CREDENTIAL).exists()
}

/// The user and group of the service: those that its data belongs to.
pub(crate) fn owner(config: &Config) -> Result<(Uid, Gid), ServiceError> {
    if let Ok(data) = std::fs::metadata(&config.data) {
        return Ok((data.uid().into(), data.gid().into()));
    }
    let user = User::from_name(USER).ok().flatten().ok_or(ServiceError::NoUser)?;
    Ok((user.uid, user.gid))
}

/// Runs this program with other arguments as the service; gives it `input` and returns what it prints.
pub(crate) fn run(
    (config, path): (&Config, &Path),
    arguments: &[&OsStr],
    input: &[u8],
) -> Result<Vec<u8>, ServiceError> {
    let (mut command, _folder) = command(config, path)?;
    let done = talk(command.args(arguments), input).map_err(not_started)?;
    ended(done.status).map(|()| done.stdout)
}

/// Runs `verb` as the service on a backup, which only root may be able to read.
pub(crate) fn hand_over((config, path): (&Config, &Path), verb: &str, backup: &Path) -> Result<(), ServiceError> {
    let failed = |reason| ServiceError::File {
        path: backup.to_owned(),
        reason,
    };
    let (mut command, _folder) = command(config, path)?;
    command.args([verb, "--from", "-", "--config"]).arg(path);
    if !backup.is_dir() {
        if backup != Path::new("-") {
            command.stdin(std::fs::File::open(backup).map_err(failed)?);
        }
        return ended(command.status().map_err(not_started)?);
    }
    let mut child = command.stdin(Stdio::piped()).spawn().map_err(not_started)?;
    let sent = child.stdin.take().map_or(Ok(()), |stdin| archive(backup, stdin));
    // If the command fails early, its own error says more.
    ended(child.wait().map_err(not_started)?)?;
    sent.map_err(failed)
}

/// This program as the service starts it, and the folder with its PIN.
fn command(config: &Config, path: &Path) -> Result<(Command, Folder), ServiceError> {
    let (user, group) = owner(config)?;
    give(&config.data, (user, group))?;
    let pin = creds("decrypt", &["--name=pin", CREDENTIAL, "-"], &[])?;
    let folder = Folder::make(user, group, &pin).map_err(|reason| ServiceError::File {
        path: RUN.into(),
        reason,
    })?;
    let mut command = Command::new(std::env::current_exe().map_err(not_started)?);
    command
        .env("CREDENTIALS_DIRECTORY", &folder.0)
        .uid(user.into())
        .gid(group.into());
    let softhsm = path.with_file_name("softhsm2.conf");
    if std::env::var_os(CONFIGURATION_VARIABLE).is_none() && softhsm.exists() {
        command.env(CONFIGURATION_VARIABLE, softhsm);
    }
    Ok((command, folder))
}

fn not_started(reason: std::io::Error) -> ServiceError {
    ServiceError::File {
        path: "symbolon-node".into(),
        reason,
    }
}

fn ended(status: ExitStatus) -> Result<(), ServiceError> {
    match status.code() {
        Some(0) => Ok(()),
        code => Err(ServiceError::Failed(
            code.and_then(|code| u8::try_from(code).ok()).unwrap_or(1),
        )),
    }
}

/// Creates a folder that only the service can use, or gives it an existing one.
pub(crate) fn give(folder: &Path, (user, group): (Uid, Gid)) -> Result<(), ServiceError> {
    let made = std::fs::DirBuilder::new().recursive(true).mode(0o700).create(folder);
    let given = made.and_then(|()| Ok(chown(folder, Some(user), Some(group))?));
    given.map_err(|reason| ServiceError::File {
        path: folder.to_owned(),
        reason,
    })
}

/// Stores a new PIN for the service.
pub(crate) fn keep_pin(pin: &[u8]) -> Result<(), ServiceError> {
    let folder = Path::new(CREDENTIAL).parent().unwrap_or(Path::new("/"));
    let made = std::fs::DirBuilder::new().recursive(true).mode(0o700).create(folder);
    made.map_err(|reason| ServiceError::File {
        path: folder.to_owned(),
        reason,
    })?;
    // Bound to the machine's TPM, and to none of its registers: firmware updates change them.
    let arguments = ["--name=pin", "--tpm2-pcrs=", "-", CREDENTIAL];
    creds("encrypt", &arguments, pin).map(drop)
}

fn creds(verb: &'static str, arguments: &[&str], input: &[u8]) -> Result<Zeroizing<Vec<u8>>, ServiceError> {
    let refused = |reason| ServiceError::Credential { verb, reason };
    let mut command = Command::new("systemd-creds");
    command.arg(verb).args(arguments).stderr(Stdio::piped());
    let done = talk(&mut command, input).map_err(|reason| refused(reason.to_string()))?;
    let stdout = Zeroizing::new(done.stdout);
    match done.status.success() {
        true => Ok(stdout),
        false => Err(refused(String::from_utf8_lossy(&done.stderr).trim().to_owned())),
    }
}

fn talk(command: &mut Command, input: &[u8]) -> std::io::Result<std::process::Output> {
    let mut child = command.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn()?;
    if let Some(mut stdin) = child.stdin.take() {
        // A program that fails early reads nothing; its own error says more.
        let _ = stdin.write_all(input);
    }
    child.wait_with_output()
}

/// The PIN as systemd gives it to the unit: a file in a folder of its own, which is removed on drop.
struct Folder(PathBuf);

impl Folder {
    fn make(user: Uid, group: Gid, pin: &[u8]) -> std::io::Result<Self> {
        let folder = Self(PathBuf::from(format!("{RUN}/symbolon-node.{}", std::process::id())));
        std::fs::DirBuilder::new().mode(0o700).create(&folder.0)?;
        let path = folder.0.join("pin");
        let mut options = std::fs::OpenOptions::new();
        options
            .write(true)
            .create_new(true)
            .mode(0o400)
            .open(&path)?
            .write_all(pin)?;
        for path in [&path, &folder.0] {
            chown(path, Some(user), Some(group))?;
        }
        Ok(folder)
    }
}

impl Drop for Folder {
    fn drop(&mut self) {
        if let Err(reason) = std::fs::remove_dir_all(&self.0) {
            eprintln!("warning: {} is still there: {reason}", self.0.display());
        }
    }
}
