//! Installs systemd units that run this program.

mod sandbox;

use std::path::{Path, PathBuf};
use std::process::Command;

use crate::failure::{Error, file, local};
use crate::output::say;
use crate::settings::{Readers, Settings, replace_file};
use rustix::process::geteuid;

pub use sandbox::Sandbox;

/// The environment variables that locate the CA certificates which this user trusts.
const CERTIFICATE_VARIABLES: [&str; 2] = ["SSL_CERT_FILE", "SSL_CERT_DIR"];
/// The environment variables that configure a corporate proxy. Their lower-case forms apply too.
const PROXY_VARIABLES: [&str; 4] = ["HTTPS_PROXY", "HTTP_PROXY", "ALL_PROXY", "NO_PROXY"];

/// A systemd instance: either the system's, or the current user's.
pub struct Systemd {
    folder: PathBuf,
    /// Whether the units belong to this user (`systemctl --user`) instead of the machine.
    pub is_user_instance: bool,
}

impl Systemd {
    /// Selects the system instance for root, unless `force_user_instance` is set, and otherwise the user's instance.
    pub fn new(force_user_instance: bool) -> Result<Self, Error> {
        let is_user_instance = force_user_instance || !geteuid().is_root();
        let folder = match is_user_instance {
            true => std::env::home_dir()
                .ok_or_else(|| local("HOME is not set"))?
                .join(".config/systemd/user"),
            false => PathBuf::from("/etc/systemd/system"),
        };
        Ok(Self {
            folder,
            is_user_instance,
        })
    }

    /// Returns the path of a unit's file.
    pub fn path(&self, unit: &str) -> PathBuf {
        self.folder.join(unit)
    }

    /// Returns the `systemctl` command for this instance, as a user would type it.
    pub fn command(&self) -> &'static str {
        if self.is_user_instance {
            "systemctl --user"
        } else {
            "systemctl"
        }
    }

    fn systemctl(&self, arguments: &[&str]) -> Result<(), Error> {
        let to_error =
            |reason: &str| local(format!("{} {} fails", self.command(), arguments.join(" "))).because(reason.trim());
        let output = Command::new("systemctl")
            .args(self.is_user_instance.then_some("--user"))
            .args(arguments)
            .output();
        match output.map_err(|error| to_error(&error.to_string()))? {
            output if output.status.success() => Ok(()),
            output => Err(to_error(&String::from_utf8_lossy(&output.stderr))),
        }
    }

    /// Returns whether systemd is running. In containers it is not.
    pub fn is_running(&self) -> bool {
        self.systemctl(&["show", "--property=Version"]).is_ok()
    }

    /// Creates or replaces a unit's file.
    pub fn write(&self, unit: &str, text: &str) -> Result<(), Error> {
        std::fs::create_dir_all(&self.folder).map_err(|error| file(&self.folder, &error))?;
        replace_file(&self.path(unit), text.as_bytes(), Readers::All)
    }

    /// Prepares `sandbox` for a systemd unit, and returns it. Returns `None` if the unit is to run without a sandbox:
    /// if it is a user service, if `no_sandbox` is set, or if the installed unit already runs the user's programs as
    /// root.
    pub fn prepare_sandbox(&self, unit: &str, sandbox: Sandbox, no_sandbox: bool) -> Result<Option<Sandbox>, Error> {
        if self.is_user_instance || no_sandbox {
            return Ok(None);
        }
        let path = self.path(unit);
        let runs_as_root = std::fs::read_to_string(&path).is_ok_and(|text| !text.contains("\nUser="));
        if let Some(program) = sandbox.program_files().first().filter(|_| runs_as_root) {
            say(&format!(
                "warning: {unit} keeps running as root, without a sandbox, because {} may need that. If it does not: \
                 remove {}, and run this command again",
                program.display(),
                path.display()
            ));
            return Ok(None);
        }
        sandbox.prepare()?;
        Ok(Some(sandbox))
    }

    /// Writes this process's proxy variables to an environment file for a unit, and returns the unit's line that loads
    /// it. They get a file of their own because they may hold a password. If none is set, the unit keeps its existing
    /// file.
    pub fn write_proxy_environment(&self, unit: &str) -> Result<String, Error> {
        let names = PROXY_VARIABLES
            .iter()
            .flat_map(|name| [(*name).to_owned(), name.to_lowercase()]);
        let line = |name: String| {
            let value = std::env::var(&name).ok()?;
            let escaped = ['\\', '"', '$', '`'].iter().fold(value, |value, character| {
                value.replace(*character, &format!("\\{character}"))
            });
            Some(format!("{name}=\"{escaped}\"\n"))
        };
        let (lines, path): (String, _) = (names.filter_map(line).collect(), self.path(&format!("{unit}.env")));
        if !lines.is_empty() {
            replace_file(&path, lines.as_bytes(), Readers::Owner)?;
        }
        Ok(match path.exists() {
            true => format!("EnvironmentFile={}\n", absolute(&path)?.replace('%', "%%")),
            false => String::new(),
        })
    }

    /// Installs and starts a unit that runs this program with these arguments, now and after each boot. If
    /// `health_check` then fails, the unit is restored to its previous state.
    pub async fn start<T>(
        &self,
        unit: &str,
        (description, sandbox): (&str, Option<&Sandbox>),
        arguments: &[String],
        health_check: impl Future<Output = Result<T, Error>>,
    ) -> Result<T, Error> {
        let path = self.path(unit);
        let previous_unit = std::fs::read_to_string(&path).ok();
        let target = if self.is_user_instance { "default" } else { "multi-user" };
        let proxy_file = self.path(&format!("{unit}.env"));
        let previous_proxy_file = std::fs::read(&proxy_file).ok();
        let confinement = sandbox.map(Sandbox::settings).transpose()?.unwrap_or_default();
        let settings = format!(
            "Restart=always\nRestartSec=5s\n{confinement}{}",
            self.write_proxy_environment(unit)?
        );
        let service = service_unit_text(description, &settings, arguments)?;

        let install_and_restart = |text: &str| {
            self.write(unit, text)?;
            [&["daemon-reload"][..], &["enable", unit], &["restart", unit]]
                .into_iter()
                .try_for_each(|arguments| self.systemctl(arguments))
        };
        let result = match install_and_restart(&format!("{service}\n[Install]\nWantedBy={target}.target\n")) {
            Ok(()) => health_check.await,
            Err(error) => Err(error),
        };
        if result.is_ok() && self.is_user_instance {
            say("note: a user service runs only while that user is logged in, unless you run: loginctl enable-linger");
        }

        // On failure, roll back to the previous files.
        result.map_err(|error| {
            let proxy_rollback = match previous_proxy_file {
                Some(previous) => replace_file(&proxy_file, &previous, Readers::Owner),
                None if proxy_file.exists() => {
                    std::fs::remove_file(&proxy_file).map_err(|error| file(&proxy_file, &error))
                }
                None => Ok(()),
            };
            let rollback = proxy_rollback.and(match previous_unit {
                Some(previous) => install_and_restart(&previous),
                None => self
                    .systemctl(&["disable", "--now", unit])
                    .and(std::fs::remove_file(&path).map_err(|error| file(&path, &error))),
            });
            let journalctl = self.command().replace("systemctl", "journalctl");
            error
                .because(rollback.map_or_else(
                    |error| error.in_one_line(),
                    |()| format!("{} was restored", path.display()),
                ))
                .next(format!("see why: {journalctl} -u {unit}; then run this command again"))
        })
    }
}

fn this_program() -> Result<PathBuf, Error> {
    std::env::current_exe().map_err(|error| local(format!("cannot locate this executable: {error}")))
}

/// Returns the text of a service unit that runs this program with these arguments. `settings` are the first lines of
/// its `[Service]` section.
pub fn service_unit_text(description: &str, settings: &str, arguments: &[String]) -> Result<String, Error> {
    let program = this_program()?.display().to_string();
    let command_line: Vec<String> = std::iter::once(&program)
        .chain(arguments)
        .map(|word| match word.as_str() {
            // systemd replaces the variable in it.
            sandbox::IDENTITY | sandbox::SECOND_IDENTITY => quote_setting(word),
            word => quote_argument(word),
        })
        .collect();
    Ok(format!(
        "[Unit]\nDescription={description}\nWants=network-online.target\nAfter=network-online.target\n\n\
         [Service]\n{settings}{}ExecStart={}\n",
        certificate_environment()?,
        command_line.join(" ")
    ))
}

/// Returns the `--identity` and `--endpoint` arguments with which a unit connects to the cluster as this command does.
pub fn connection_arguments(settings: &Settings, sandbox: Option<&Sandbox>) -> Result<Vec<String>, Error> {
    if settings.identity_text.is_some() {
        let message = "a service needs its identity in a file, but this command got the identity itself";
        return Err(local(message).next("save it with mode 0600, and pass --identity FILE"));
    }
    let mut arguments = Vec::new();
    if let Some(identity) = &settings.identity {
        arguments.extend(["--identity".to_owned(), identity_argument(identity, sandbox)?]);
    }
    if let Some(endpoint) = &settings.endpoint {
        arguments.extend(["--endpoint".to_owned(), endpoint.trim().to_owned()]);
    }
    Ok(arguments)
}

/// Returns the `--identity` value for a unit: the file's absolute path, or in a sandbox the path of the copy that
/// systemd provides.
pub fn identity_argument(identity: &Path, sandbox: Option<&Sandbox>) -> Result<String, Error> {
    sandbox.map_or_else(|| absolute(identity), |_| Ok(sandbox::IDENTITY.to_owned()))
}

/// Like [`identity_argument`], for a service's second identity.
pub fn second_identity_argument(identity: &Path, sandbox: Option<&Sandbox>) -> Result<String, Error> {
    sandbox.map_or_else(|| absolute(identity), |_| Ok(sandbox::SECOND_IDENTITY.to_owned()))
}

/// Returns the absolute form of a path, for use in a unit, which runs in another directory.
pub fn absolute(path: &Path) -> Result<String, Error> {
    let absolute_path = std::path::absolute(path).map_err(|error| file(path, &error))?;
    Ok(absolute_path.display().to_string())
}

/// Returns the `Environment=` lines that make a systemd unit trust the same CA certificates as the current user. The
/// unit needs them for databases with a private CA.
fn certificate_environment() -> Result<String, Error> {
    let mut lines = String::new();
    for name in CERTIFICATE_VARIABLES {
        if let Some(path) = std::env::var_os(name) {
            let path =
                maintained_directory(path.as_ref()).map_or_else(|| path.into(), |directory| directory.join("ca.crt"));
            let path = std::path::absolute(&path).map_err(|error| file(&path, &error))?;
            let word = quote_setting(&format!("{name}={}", path.display()));
            lines.push_str(&format!("Environment={word}\n"));
        }
    }
    Ok(lines)
}

/// Returns the directory in which `symbolon cert` maintains the file `roots`, if it does. A sandboxed service must see
/// all of it: it has the revocation lists, and a single mounted file would stay as it was when the service started.
fn maintained_directory(roots: &Path) -> Option<std::path::PathBuf> {
    let files = symbolon_http::directory_with_crls(roots)?;
    let directory = files.parent()?;
    (directory.join("current").canonicalize().ok()? == files).then(|| directory.to_owned())
}

/// Quotes a word for a systemd unit setting in which `$` has no special meaning. It is not for `ExecStart`.
fn quote_setting(word: &str) -> String {
    quote_argument(word).replace("$$", "$")
}

/// Quotes one command-line argument for the `ExecStart` line of a systemd unit.
fn quote_argument(word: &str) -> String {
    let mut text = String::from("\"");
    for character in word.chars() {
        match character {
            '\\' | '"' => text.push('\\'),
            '%' | '$' => text.push(character),
            _ => {}
        }
        text.push(character);
    }
    text + "\""
}

#[cfg(test)]
mod tests {
    #[test]
    fn words_reach_the_program_as_they_are() {
        assert_eq!(
            super::quote_argument(r#"a "b" \ %h $HOME"#),
            r#""a \"b\" \\ %%h $$HOME""#
        );
    }
}
