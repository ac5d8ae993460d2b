//! Runs a system service as a dedicated user, with the same restrictions as a node.

use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::process::Command;

use crate::failure::{Error, file, local, usage};
use nix::unistd::User;

use super::{CERTIFICATE_VARIABLES, absolute, maintained_directory, quote_setting, this_program};

/// The hardening settings of `node/deploy/symbolon-node.service`, without the two that break users' programs:
/// `MemoryDenyWriteExecute` (Node.js, Java) and `ProcSubset`. Home directories are empty rather than inaccessible, so
/// that single files can be bind-mounted into them.
const RESTRICTIONS: &str = "\
LimitCORE=0
NoNewPrivileges=yes
ProtectSystem=strict
ProtectHome=tmpfs
ProtectClock=yes
ProtectHostname=yes
ProtectKernelLogs=yes
ProtectKernelModules=yes
ProtectKernelTunables=yes
ProtectControlGroups=yes
ProtectProc=invisible
PrivateTmp=yes
PrivateIPC=yes
PrivateDevices=yes
RestrictAddressFamilies=AF_INET AF_INET6 AF_UNIX
RestrictNamespaces=yes
RestrictRealtime=yes
RestrictSUIDSGID=yes
RemoveIPC=yes
LockPersonality=yes
SystemCallArchitectures=native
SystemCallFilter=@system-service
SystemCallErrorNumber=EPERM
";

/// The `ExecStart` argument that names the service's copy of its identity file.
pub(super) const IDENTITY: &str = "${CREDENTIALS_DIRECTORY}/identity";

/// The same for a second identity file.
pub(super) const SECOND_IDENTITY: &str = "${CREDENTIALS_DIRECTORY}/second-identity";

/// The user, files and capabilities that a sandboxed service needs.
#[derive(Debug, Default)]
pub struct Sandbox {
    /// The name of the system user as which the service runs. The user is created if it is missing.
    pub user: &'static str,
    /// The name of the service's directory in `/var/lib`, the only one that it can write to.
    pub state_directory_name: String,
    /// The identity file. It stays where it is, and systemd gives the service a copy.
    pub identity: Option<PathBuf>,
    /// A second identity file, of which the service gets a copy too.
    pub second_identity: Option<PathBuf>,
    /// The user's programs that the service runs, or directories that contain them.
    pub programs: Vec<PathBuf>,
    /// Additional environment variables.
    pub environment: Vec<(&'static str, String)>,
    /// Whether the service listens on a port below 1024.
    pub has_low_port: bool,
}

impl Sandbox {
    /// Returns the service's state directory.
    pub fn state_folder(&self) -> PathBuf {
        Path::new("/var/lib").join(&self.state_directory_name)
    }

    /// Returns the user's executables that the service runs. The field `programs` lists them, either directly or by
    /// their directory.
    pub(super) fn program_files(&self) -> Vec<PathBuf> {
        let files = |path: &PathBuf| match path.read_dir() {
            Ok(entries) => entries.flatten().map(|entry| entry.path()).collect(),
            Err(_) => vec![path.clone()],
        };
        let is_program = |path: &PathBuf| path.is_file() && mode(path) & 0o111 != 0;
        self.programs.iter().flat_map(files).filter(is_program).collect()
    }

    /// Checks that the service's system user would be allowed to run the executables in `programs`, and creates that
    /// user if it is missing.
    pub(super) fn prepare(&self) -> Result<(), Error> {
        let mut required_paths = self.program_files();
        required_paths.extend(self.programs.iter().filter(|path| path.is_dir()).cloned());
        if let Some(inaccessible) = required_paths.iter().find(|path| mode(path) & 0o005 != 0o005) {
            let message = format!(
                "the service runs as {}, who could not use {}",
                self.user,
                inaccessible.display()
            );
            return Err(usage(message).next(format!(
                "chmod o+rx {}; or, for programs that need root, add --no-sandbox",
                inaccessible.display()
            )));
        }
        if User::from_name(self.user).is_ok_and(|user| user.is_some()) {
            return Ok(());
        }
        let options = [
            "--system",
            "--user-group",
            "--no-create-home",
            "--shell=/usr/sbin/nologin",
        ];
        let reason = match Command::new("useradd").args(options).arg(self.user).output() {
            Ok(output) if output.status.success() => return Ok(()),
            Ok(output) => String::from_utf8_lossy(&output.stderr).trim().to_owned(),
            Err(error) => format!("useradd: {error}"),
        };
        Err(local(format!("the user {} cannot be created", self.user))
            .because(reason)
            .next("create this system user, and run the same command again"))
    }

    /// Returns the sandbox's lines for the unit's `[Service]` section.
    pub(super) fn settings(&self) -> Result<String, Error> {
        let (user, state) = (self.user, &self.state_directory_name);
        let capabilities = if self.has_low_port { "CAP_NET_BIND_SERVICE" } else { "" };
        let mut lines = format!(
            "User={user}\nStateDirectory={state}\nStateDirectoryMode=0711\n\
             CapabilityBoundingSet={capabilities}\nAmbientCapabilities={capabilities}\n{RESTRICTIONS}"
        );
        for (name, identity) in [("identity", &self.identity), ("second-identity", &self.second_identity)] {
            if let Some(identity) = identity {
                lines += &format!("LoadCredential={name}:{}\n", absolute(identity)?.replace('%', "%%"));
            }
        }
        let folder = self.state_folder().display().to_string();
        let home_variables = [("HOME", folder.clone()), ("XDG_CONFIG_HOME", folder)];
        for (name, value) in home_variables.iter().chain(&self.environment) {
            lines += &format!("Environment={}\n", quote_setting(&format!("{name}={value}")));
        }
        let certificates = CERTIFICATE_VARIABLES
            .into_iter()
            .filter_map(std::env::var_os)
            .map(|roots| maintained_directory(roots.as_ref()).unwrap_or_else(|| roots.into()));
        for path in self
            .programs
            .iter()
            .cloned()
            .chain(certificates)
            .chain([this_program()?])
        {
            let path = std::path::absolute(&path).map_err(|error| file(&path, &error))?;
            if ["/home", "/root", "/run/user", "/tmp", "/var/tmp"]
                .iter()
                .any(|hidden| path.starts_with(hidden))
            {
                lines += &format!("BindReadOnlyPaths={}\n", quote_setting(&format!("-{}", path.display())));
            }
        }
        Ok(lines)
    }
}

fn mode(path: &Path) -> u32 {
    path.metadata().map_or(0, |metadata| metadata.permissions().mode())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn systemd_rates_a_sandboxed_service_below_3() {
        let sandbox = Sandbox {
            user: "symbolon-gateway",
            state_directory_name: "symbolon-gateway".to_owned(),
            identity: Some("/tmp/my 100%.identity".into()),
            programs: vec!["/tmp/rotation".into()],
            has_low_port: true,
            ..Sandbox::default()
        };
        let folder = tempfile::tempdir().unwrap();
        let unit = folder.path().join("symbolon-gateway.service");
        let text =
            super::super::service_unit_text("Test", &sandbox.settings().unwrap(), &[IDENTITY.to_owned()]).unwrap();
        assert!(text.contains(r#" "${CREDENTIALS_DIRECTORY}/identity""#), "{text}");
        std::fs::write(&unit, text).unwrap();
        let arguments = ["security", "--offline=true", "--threshold=29"];
        let Ok(output) = Command::new("systemd-analyze").args(arguments).arg(&unit).output() else {
            return println!("skipped: there is no systemd-analyze");
        };
        assert!(output.status.success(), "{output:?}");
    }

    #[test]
    fn only_a_directory_that_symbolon_cert_maintains_is_mounted_whole() {
        let directory = tempfile::tempdir().unwrap();
        let (roots, files) = (directory.path().join("ca.crt"), directory.path().join("files"));
        std::fs::create_dir(&files).unwrap();
        for name in ["ca.crt", "state.json"] {
            std::fs::write(files.join(name), "").unwrap();
        }
        std::os::unix::fs::symlink("files/ca.crt", &roots).unwrap();
        assert_eq!(maintained_directory(&roots), None);
        std::os::unix::fs::symlink("files", directory.path().join("current")).unwrap();
        assert_eq!(maintained_directory(&roots), directory.path().canonicalize().ok());
    }

    #[test]
    fn a_program_that_the_user_could_not_run_is_named_before_anything_is_installed() {
        let program = tempfile::NamedTempFile::new().unwrap();
        std::fs::set_permissions(program.path(), std::fs::Permissions::from_mode(0o700)).unwrap();
        let sandbox = Sandbox {
            user: "root",
            programs: vec![program.path().to_owned()],
            ..Sandbox::default()
        };
        assert!(sandbox.prepare().unwrap_err().message.contains("could not use"));
        std::fs::set_permissions(program.path(), std::fs::Permissions::from_mode(0o755)).unwrap();
        sandbox.prepare().unwrap();
    }
}
