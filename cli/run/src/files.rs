//! Files that only their owner can read, for as long as a command runs.

use std::collections::BTreeSet;
use std::fs::{DirBuilder, File, Permissions};
use std::io::{self, Write};
use std::os::unix::fs::{DirBuilderExt, OpenOptionsExt, PermissionsExt};
use std::path::{Path as FilePath, PathBuf};

use symbolon_cli_common::failure::{Error, file, local};
use symbolon_cli_common::limits::STARTED_WITHIN;
use symbolon_cli_common::settings::home;
use symbolon_proxy::clients;
use symbolon_proxy::proxy::Proxy;
use symbolon_proxy::roots::Roots;
use symbolon_wire::path::Path;
use tempfile::TempDir;

use crate::guard::Guard;
use crate::proxy::Proxying;

/// Linux keeps this folder in memory, so that nothing reaches a disk.
const MEMORY: &str = "/dev/shm";

/// How the names of these folders begin.
const PREFIX: &str = "symbolon-run-";

/// Where systems keep the certificates that they trust.
const SYSTEM: [&str; 4] = [
    "/etc/ssl/certs/ca-certificates.crt",
    "/etc/pki/tls/certs/ca-bundle.crt",
    "/etc/ssl/ca-bundle.pem",
    "/etc/ssl/cert.pem",
];

/// The files, which are removed when this is dropped.
#[derive(Default)]
pub(super) struct Files {
    /// Values, and what only this user may reach.
    private: Option<Folder>,
    /// Files without secrets. They lie among other temporary files, because sandboxes of agents replace `/dev`.
    shared: Option<Folder>,
}

/// A folder, which this run keeps locked.
type Folder = (TempDir, File);

impl Files {
    /// Writes a value into a file with the secret's name, because programs look at its extension.
    pub(super) fn add(&mut self, variable: &str, path: &Path, value: &[u8]) -> Result<PathBuf, Error> {
        let folder = self.private()?.join(variable);
        let made = DirBuilder::new().mode(0o700).create(&folder);
        made.map_err(|error| local(format!("--file {variable} cannot be kept, or was given twice: {error}")))?;
        let name = path.as_str().rsplit('/').next().unwrap_or("value");
        write(folder.join(name), value, 0o600)
    }

    /// Writes a file that holds no secret.
    pub(super) fn write(&mut self, name: &str, content: &[u8]) -> Result<PathBuf, Error> {
        write(self.shared()?.join(name), content, 0o644)
    }

    /// Writes a changed copy of the user's own settings, which may hold logins for other hosts.
    fn write_settings(&mut self, name: &str, text: &str) -> Result<PathBuf, Error> {
        write(self.shared()?.join(name), text.as_bytes(), 0o600)
    }

    /// Writes the files by which clients find and trust the proxy.
    pub(super) fn for_clients(
        &mut self,
        roots: &Roots,
        server: &Proxy,
        guard: &Guard,
    ) -> Result<clients::Files, Error> {
        let authority = server.authority().der();
        let pem = self.write("certificates.pem", roots.pem_with(authority).as_bytes())?;
        // Few users have these files.
        let given = |variable: &str, name: &str| {
            let path = std::env::var_os(variable)
                .filter(|path| !path.is_empty())
                .map(PathBuf::from);
            let path = path.or_else(|| Some(home()?.join(name)));
            let text = path.and_then(|path| std::fs::read_to_string(path).ok());
            guard.text(text.unwrap_or_default())
        };
        let settings = [".npmrc", ".gitconfig", ".config/git/config", ".cargo/config.toml"].map(|name| given("", name));
        let npm = clients::npm(&given("npm_config_userconfig", ".npmrc"), server);
        let python = self.shared()?.join("python");
        std::fs::create_dir(&python).map_err(|error| file(&python, &error))?;
        write(python.join(clients::PYTHON.0), clients::PYTHON.1.as_bytes(), 0o644)?;
        let authority_pem = server.authority().pem().as_bytes();
        write(python.join("authority.pem"), authority_pem, 0o644)?;
        Ok(clients::Files {
            java: self.write("certificates.jks", &roots.java_with(authority))?,
            wget: self.write_settings("wgetrc", &clients::wget(&given("WGETRC", ".wgetrc"), &pem))?,
            npm: npm.map(|text| self.write_settings("npmrc", &text)).transpose()?,
            other_proxy: settings.iter().any(|text| text.contains("proxy")),
            node: self.write("proxy.cjs", clients::NODE.as_bytes())?,
            python,
            pem,
        })
    }

    /// The system's files of trusted certificates, each with a copy to which the run's authority is added: libraries such
    /// as libcurl read no variable.
    pub(super) fn system_certificates(&mut self, proxy: &Proxying) -> Result<Vec<(PathBuf, PathBuf)>, Error> {
        let found: BTreeSet<PathBuf> = SYSTEM
            .iter()
            .filter_map(|place| FilePath::new(place).canonicalize().ok())
            .collect();
        let copy = |(number, place): (usize, PathBuf)| {
            let mut text = std::fs::read(&place).map_err(|error| file(&place, &error))?;
            text.extend(format!("\n{}", proxy.server.authority().pem()).into_bytes());
            let copy = self.write(&format!("system-{number}.pem"), &text)?;
            Ok((copy, place))
        };
        found.into_iter().enumerate().map(copy).collect()
    }

    /// Copies of ssh's settings: it takes them from root and from its user alone, and in a command's own namespace the files of
    /// root are nobody's.
    pub(super) fn ssh_settings(&mut self) -> Result<Vec<(PathBuf, PathBuf)>, Error> {
        if rustix::process::geteuid().is_root() {
            return Ok(Vec::new());
        }
        let all = std::fs::read_dir("/etc/ssh/ssh_config.d")
            .into_iter()
            .flatten()
            .flatten();
        let places = all.filter_map(|entry| entry.path().canonicalize().ok());
        let texts = places.filter_map(|place| Some((std::fs::read(&place).ok()?, place)));
        let copy = |(number, (text, place)): (usize, (Vec<u8>, PathBuf))| {
            Ok((self.write(&format!("ssh-{number}.conf"), &text)?, place))
        };
        texts.enumerate().map(copy).collect()
    }

    /// The folder that only this user may enter.
    pub(super) fn private(&mut self) -> Result<&FilePath, Error> {
        folder(&mut self.private, &[MEMORY.into(), std::env::temp_dir()], 0o700)
    }

    /// The folder of files without secrets, which other users may read: a command of root may start programs of theirs.
    pub(super) fn shared(&mut self) -> Result<&FilePath, Error> {
        // Not every client takes a path with a space.
        let temporary = Some(std::env::temp_dir()).filter(|place| !place.to_string_lossy().contains(' '));
        let places: Vec<PathBuf> = temporary.into_iter().chain(["/tmp".into(), MEMORY.into()]).collect();
        folder(&mut self.shared, &places, 0o755)
    }
}

fn write(place: PathBuf, content: &[u8], mode: u32) -> Result<PathBuf, Error> {
    let mut new = File::options();
    new.write(true).create_new(true).mode(mode);
    new.open(&place)
        .and_then(|mut new| new.write_all(content))
        .map_err(|error| file(&place, &error))?;
    Ok(place)
}

/// Makes the folder in the first place where that is possible.
fn folder<'a>(folder: &'a mut Option<Folder>, places: &[PathBuf], mode: u32) -> Result<&'a FilePath, Error> {
    let make = |place: &PathBuf| {
        let mode = Permissions::from_mode(mode);
        let new = tempfile::Builder::new()
            .prefix(PREFIX)
            .permissions(mode)
            .tempdir_in(place)?;
        let lock = File::open(new.path())?;
        lock.lock()?;
        Ok((new, lock))
    };
    let made = match folder {
        Some(made) => made,
        none => {
            let mut made: io::Result<Folder> = Err(io::ErrorKind::NotFound.into());
            for place in places {
                made = made.or_else(|_| make(place));
            }
            none.insert(made.map_err(|error| local(format!("a folder for files of this run: {error}")))?)
        }
    };
    Ok(made.0.path())
}

/// A run that was killed leaves its folder behind, and the system releases its lock.
pub(super) fn remove_those_of_killed_runs() {
    let is_left = |folder: &FilePath| {
        let open = File::open(folder).ok()?;
        // A run that is just starting has not locked its folder yet.
        let age = open.metadata().ok()?.modified().ok()?.elapsed().ok()?;
        Some(age > STARTED_WITHIN && open.try_lock().is_ok())
    };
    let folders = [PathBuf::from(MEMORY), std::env::temp_dir()];
    for entry in folders.iter().flat_map(std::fs::read_dir).flatten().flatten() {
        if entry.file_name().as_encoded_bytes().starts_with(PREFIX.as_bytes()) && is_left(&entry.path()) == Some(true) {
            // If this fails, the next run tries it again.
            std::fs::remove_dir_all(entry.path()).ok();
        }
    }
}
