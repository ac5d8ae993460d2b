//! Temporary files that exist while a command runs. Only their owner can read those that hold secrets.

use std::collections::BTreeSet;
use std::fs::{DirBuilder, File, Permissions};
use std::io::{self, Write};
use std::os::unix::fs::{DirBuilderExt, OpenOptionsExt, PermissionsExt};
use std::path::{Path as FilePath, PathBuf};

use symbolon_cli_common::failure::{Error, file, local, usage};
use symbolon_cli_common::limits::RUN_LOCK_GRACE_PERIOD;
use symbolon_cli_common::output::say;
use symbolon_cli_common::settings::home;
use symbolon_proxy::clients;
use symbolon_proxy::proxy::Proxy;
use symbolon_proxy::roots::Roots;
use symbolon_wire::path::Path;
use tempfile::TempDir;

use crate::guard::KeyGuard;
use crate::proxy::RunningProxy;

/// A directory that Linux keeps in memory, so that nothing reaches a disk.
const MEMORY_DIR: &str = "/dev/shm";

/// The name prefix of a run's temporary directories.
const PREFIX: &str = "symbolon-run-";

/// The usual locations of the system's CA bundle.
const SYSTEM_CA_BUNDLES: [&str; 4] = [
    "/etc/ssl/certs/ca-certificates.crt",
    "/etc/pki/tls/certs/ca-bundle.crt",
    "/etc/ssl/ca-bundle.pem",
    "/etc/ssl/cert.pem",
];

/// The temporary files of a run, which are removed when this is dropped.
#[derive(Default)]
pub(super) struct TempFiles {
    /// The directory for secret values and anything else that only this user may access.
    private: Option<LockedDir>,
    /// The directory for files without secrets. It is in the usual temporary directory instead of `/dev/shm`, because
    /// agents' sandboxes replace `/dev`.
    shared: Option<LockedDir>,
    /// The paths that appear empty to the command.
    hidden_paths: Vec<PathBuf>,
}

/// A temporary directory, and the open file with which this `symbolon run` process holds a lock on it.
type LockedDir = (TempDir, File);

impl TempFiles {
    /// Prepares the files of a command from which `hidden_paths` are hidden.
    pub(super) fn new(hidden_paths: &[PathBuf]) -> Self {
        Self {
            hidden_paths: hidden_paths.to_vec(),
            ..Self::default()
        }
    }

    /// Writes a secret's value to a private file for `--file`, and returns its path. The file has the secret's name,
    /// because programs look at its extension.
    pub(super) fn write_secret(&mut self, variable: &str, path: &Path, value: &[u8]) -> Result<PathBuf, Error> {
        let directory = self.secrets_dir()?.join(variable);
        let result = DirBuilder::new().mode(0o700).create(&directory);
        result.map_err(|error| {
            local(format!(
                "--file {variable} cannot be stored, or was given twice: {error}"
            ))
        })?;
        let name = path.as_str().rsplit('/').next().unwrap_or("value");
        write(directory.join(name), value, 0o600)
    }

    /// Writes a file that holds no secret.
    pub(super) fn write(&mut self, name: &str, content: &[u8]) -> Result<PathBuf, Error> {
        write(self.shared_dir()?.join(name), content, 0o644)
    }

    /// Writes `text`, a modified copy of the user's settings for some tool, to a temporary file called `name`. The
    /// settings may hold credentials for other hosts.
    fn write_settings(&mut self, name: &str, text: &str) -> Result<PathBuf, Error> {
        write(self.shared_dir()?.join(name), text.as_bytes(), 0o600)
    }

    /// Writes the certificates and settings files that make the command's tools, such as npm and Python, use and trust
    /// the credential proxy.
    pub(super) fn write_client_files(
        &mut self,
        roots: &Roots,
        server: &Proxy,
        guard: &KeyGuard,
    ) -> Result<clients::ClientFiles, Error> {
        let authority = server.authority().der();
        let pem = self.write("certificates.pem", roots.pem_with(authority).as_bytes())?;
        // Few users have these files.
        let read_settings = |variable: &str, name: &str| {
            let path = std::env::var_os(variable)
                .filter(|path| !path.is_empty())
                .map(PathBuf::from);
            let path = path.or_else(|| Some(home()?.join(name)));
            let text = path.and_then(|path| std::fs::read_to_string(path).ok());
            guard.text(text.unwrap_or_default())
        };
        let settings =
            [".npmrc", ".gitconfig", ".config/git/config", ".cargo/config.toml"].map(|name| read_settings("", name));
        let npm = clients::npm_config(&read_settings("npm_config_userconfig", ".npmrc"), server);

        let python = self.shared_dir()?.join("python");
        std::fs::create_dir(&python).map_err(|error| file(&python, &error))?;
        write(
            python.join(clients::PYTHON_PRELOAD_MODULE.0),
            clients::PYTHON_PRELOAD_MODULE.1.as_bytes(),
            0o644,
        )?;
        let authority_pem = server.authority().pem().as_bytes();
        write(python.join("authority.pem"), authority_pem, 0o644)?;
        Ok(clients::ClientFiles {
            java: self.write("certificates.jks", &roots.java_keystore_with(authority))?,
            wget: self.write_settings(
                "wgetrc",
                &clients::wget_config(&read_settings("WGETRC", ".wgetrc"), &pem),
            )?,
            npm: npm.map(|text| self.write_settings("npmrc", &text)).transpose()?,
            has_other_proxy: settings.iter().any(|text| text.contains("proxy")),
            node: self.write("proxy.cjs", clients::NODE_PRELOAD_SCRIPT.as_bytes())?,
            python,
            pem,
        })
    }

    /// Copies the system's CA bundles, and appends the proxy's CA certificate to each copy. Libraries such as libcurl
    /// need this, because they read no environment variable for the CA. Returns pairs of the copy's path and the
    /// original path.
    pub(super) fn copy_system_certificates(&mut self, proxy: &RunningProxy) -> Result<Vec<(PathBuf, PathBuf)>, Error> {
        let bundles: BTreeSet<PathBuf> = SYSTEM_CA_BUNDLES
            .iter()
            .filter_map(|path| FilePath::new(path).canonicalize().ok())
            .collect();
        let copy = |(number, path): (usize, PathBuf)| {
            let mut text = std::fs::read(&path).map_err(|error| file(&path, &error))?;
            text.extend(format!("\n{}", proxy.server.authority().pem()).into_bytes());
            let copy = self.write(&format!("system-{number}.pem"), &text)?;
            Ok((copy, path))
        };
        bundles.into_iter().enumerate().map(copy).collect()
    }

    /// Copies the system's ssh settings, and returns pairs of the copy's path and the original path. ssh accepts only
    /// files that root or its user owns, and in the command's namespace root's files belong to `nobody`.
    pub(super) fn copy_ssh_settings(&mut self) -> Result<Vec<(PathBuf, PathBuf)>, Error> {
        if rustix::process::geteuid().is_root() {
            return Ok(Vec::new());
        }
        let entries = std::fs::read_dir("/etc/ssh/ssh_config.d")
            .into_iter()
            .flatten()
            .flatten();
        let paths = entries.filter_map(|entry| entry.path().canonicalize().ok());
        let texts = paths.filter_map(|path| Some((std::fs::read(&path).ok()?, path)));
        let copy = |(number, (text, path)): (usize, (Vec<u8>, PathBuf))| {
            Ok((self.write(&format!("ssh-{number}.conf"), &text)?, path))
        };
        texts.enumerate().map(copy).collect()
    }

    /// Returns the directory that only this user may enter, and creates it if necessary.
    pub(super) fn private_dir(&mut self) -> Result<&FilePath, Error> {
        folder(&mut self.private, &[MEMORY_DIR.into(), std::env::temp_dir()], 0o700)
    }

    /// Returns the directory for secrets that the command must be able to read. Fails if it is hidden from the command,
    /// because another directory could be on a disk.
    pub(super) fn secrets_dir(&mut self) -> Result<PathBuf, Error> {
        let directory = self.private_dir()?.to_path_buf();
        if is_hidden(&directory, &self.hidden_paths) {
            let message = format!("--hide would hide the command's own secrets in {}", directory.display());
            return Err(usage(message).next("hide only what is inside the directory that you named"));
        }
        Ok(directory)
    }

    /// Returns the directory for files without secrets. Other users may read it, because a command that runs as root
    /// may start programs as those users.
    pub(super) fn shared_dir(&mut self) -> Result<&FilePath, Error> {
        // Not every client takes a path with a space.
        let temporary = Some(std::env::temp_dir()).filter(|path| !path.to_string_lossy().contains(' '));
        let candidates: Vec<PathBuf> = temporary
            .into_iter()
            .chain(["/tmp".into(), MEMORY_DIR.into()])
            .collect();
        let is_new = self.shared.is_none();
        let directory = folder(&mut self.shared, &candidates, 0o755)?;
        if is_new && is_hidden(directory, &self.hidden_paths) {
            say(&format!(
                "warning: --hide also hides the certificates and settings that the command needs, in {}; \
                 set TMPDIR to another directory",
                directory.display()
            ));
        }
        Ok(directory)
    }
}

/// Returns whether `path` is one of `hidden_paths` or lies below one, also through symbolic links.
pub(super) fn is_hidden(path: &FilePath, hidden_paths: &[PathBuf]) -> bool {
    let hidden_targets: Vec<PathBuf> = hidden_paths
        .iter()
        .filter_map(|path| path.canonicalize().ok())
        .collect();
    let mut targets = path.ancestors().filter_map(|path| path.canonicalize().ok());
    targets.any(|target| hidden_targets.iter().any(|hidden| target.starts_with(hidden)))
}

fn write(path: PathBuf, content: &[u8], mode: u32) -> Result<PathBuf, Error> {
    let mut options = File::options();
    options.write(true).create_new(true).mode(mode);
    options
        .open(&path)
        .and_then(|mut new_file| new_file.write_all(content))
        .map_err(|error| file(&path, &error))?;
    Ok(path)
}

/// Returns the path of the temporary directory in `folder`. If `folder` is `None`, first creates one with the
/// permissions `mode`, under the first usable path in `candidates`.
fn folder<'a>(folder: &'a mut Option<LockedDir>, candidates: &[PathBuf], mode: u32) -> Result<&'a FilePath, Error> {
    let create_in = |parent: &PathBuf| {
        let mode = Permissions::from_mode(mode);
        let temp_dir = tempfile::Builder::new()
            .prefix(PREFIX)
            .permissions(mode)
            .tempdir_in(parent)?;
        let lock = File::open(temp_dir.path())?;
        lock.lock()?;
        Ok((temp_dir, lock))
    };
    let created = match folder {
        Some(created) => created,
        none => {
            let mut created: io::Result<LockedDir> = Err(io::ErrorKind::NotFound.into());
            for parent in candidates {
                created = created.or_else(|_| create_in(parent));
            }
            none.insert(
                created.map_err(|error| local(format!("cannot create a temporary directory for this run: {error}")))?,
            )
        }
    };
    Ok(created.0.path())
}

/// Removes the temporary directories that killed `symbolon run` processes have left behind. They are recognized by
/// their file locks, which the kernel has released.
pub(super) fn remove_stale_directories() {
    let is_stale = |directory: &FilePath| {
        let handle = File::open(directory).ok()?;
        // A run that is just starting has not locked its directory yet.
        let age = handle.metadata().ok()?.modified().ok()?.elapsed().ok()?;
        Some(age > RUN_LOCK_GRACE_PERIOD && handle.try_lock().is_ok())
    };
    let parents = [PathBuf::from(MEMORY_DIR), std::env::temp_dir()];
    for entry in parents.iter().flat_map(std::fs::read_dir).flatten().flatten() {
        if entry.file_name().as_encoded_bytes().starts_with(PREFIX.as_bytes()) && is_stale(&entry.path()) == Some(true)
        {
            // If this fails, the next run tries it again.
            std::fs::remove_dir_all(entry.path()).ok();
        }
    }
}
