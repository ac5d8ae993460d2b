//! Installs systemd units that run this program.

mod sandbox;

use std::path::{Path, PathBuf};
use std::process::Command;

use crate::failure::{Error, file, local};
use crate::output::say;
use crate::settings::{Readers, Settings, replace_file};
use rustix::process::geteuid;

pub use sandbox::Sandbox;

/// Variables that name the certificates which this user trusts.
const CERTIFICATE_VARIABLES: [&str; 2] = ["SSL_CERT_FILE", "SSL_CERT_DIR"];
/// Variables that name the corporate proxy. Their lower-case forms apply too.
const PROXY_VARIABLES: [&str; 4] = ["HTTPS_PROXY", "HTTP_PROXY", "ALL_PROXY", "NO_PROXY"];

/// A systemd instance: that of the machine, or that of this user.
pub struct Systemd {
    folder: PathBuf,
    /// Whether the units belong to this user (`systemctl --user`) instead of the machine.
    pub is_user_instance: bool,
}

impl Systemd {
    /// Selects the system instance for root, unless `of_user` is set, and otherwise the user's instance.
    pub fn new(of_user: bool) -> Result<Self, Error> {
        let is_user_instance = of_user || !geteuid().is_root();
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

    fn systemctl(&self, words: &[&str]) -> Result<(), Error> {
        let failed =
            |reason: &str| local(format!("{} {} fails", self.command(), words.join(" "))).because(reason.trim());
        let output = Command::new("systemctl")
            .args(self.is_user_instance.then_some("--user"))
            .args(words)
            .output();
        match output.map_err(|error| failed(&error.to_string()))? {
            output if output.status.success() => Ok(()),
            output => Err(failed(&String::from_utf8_lossy(&output.stderr))),
        }
    }

    /// Returns whether systemd is running. In containers it is not.
    pub fn runs(&self) -> bool {
        self.systemctl(&["show", "--property=Version"]).is_ok()
    }

    /// Creates or replaces a unit's file.
    pub fn write(&self, unit: &str, text: &str) -> Result<(), Error> {
        std::fs::create_dir_all(&self.folder).map_err(|error| file(&self.folder, &error))?;
        replace_file(&self.path(unit), text.as_bytes(), Readers::All)
    }

    /// Returns the sandbox if the unit is to have one, after preparing for it. A user's services have none.
    pub fn confine(&self, unit: &str, sandbox: Sandbox, no_sandbox: bool) -> Result<Option<Sandbox>, Error> {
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

    /// Gives a unit this process's proxy settings, and returns the line that loads them. They may hold a password, so they
    /// get a file of their own. Without such settings, the unit keeps those that it has.
    pub fn pass_on_proxy(&self, unit: &str) -> Result<String, Error> {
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

    /// Installs and starts a unit that runs this program with these arguments, now and after each boot. If the check
    /// `health_check` then fails, the unit is restored to its previous state.
    pub async fn start<T>(
        &self,
        unit: &str,
        (description, sandbox): (&str, Option<&Sandbox>),
        words: &[String],
        health_check: impl Future<Output = Result<T, Error>>,
    ) -> Result<T, Error> {
        let path = self.path(unit);
        let before = std::fs::read_to_string(&path).ok();
        let target = if self.is_user_instance { "default" } else { "multi-user" };
        let proxy_file = self.path(&format!("{unit}.env"));
        let proxy_before = std::fs::read(&proxy_file).ok();
        let confinement = sandbox.map(Sandbox::settings).transpose()?.unwrap_or_default();
        let settings = format!(
            "Restart=always\nRestartSec=5s\n{confinement}{}",
            self.pass_on_proxy(unit)?
        );
        let service = service(description, &settings, words)?;
        let run = |text: &str| {
            self.write(unit, text)?;
            [&["daemon-reload"][..], &["enable", unit], &["restart", unit]]
                .into_iter()
                .try_for_each(|words| self.systemctl(words))
        };
        let result = match run(&format!("{service}\n[Install]\nWantedBy={target}.target\n")) {
            Ok(()) => health_check.await,
            Err(error) => Err(error),
        };
        if result.is_ok() && self.is_user_instance {
            say("note: a user's service runs only while that user is logged in, until: loginctl enable-linger");
        }
        result.map_err(|error| {
            let proxy_rollback = match proxy_before {
                Some(before) => replace_file(&proxy_file, &before, Readers::Owner),
                None if proxy_file.exists() => {
                    std::fs::remove_file(&proxy_file).map_err(|error| file(&proxy_file, &error))
                }
                None => Ok(()),
            };
            let rollback = proxy_rollback.and(match before {
                Some(before) => run(&before),
                None => self
                    .systemctl(&["disable", "--now", unit])
                    .and(std::fs::remove_file(&path).map_err(|error| file(&path, &error))),
            });
            let log = self.command().replace("systemctl", "journalctl");
            error
                .because(rollback.map_or_else(
                    |error| error.in_one_line(),
                    |()| format!("{} is as it was before", path.display()),
                ))
                .next(format!("see why: {log} -u {unit}; then run this command again"))
        })
    }
}

fn this_program() -> Result<PathBuf, Error> {
    std::env::current_exe().map_err(|error| local(format!("this program's path: {error}")))
}

/// Returns the text of a service unit that runs this program with these arguments. `settings` are the first lines of
/// its `[Service]` section.
pub fn service(description: &str, settings: &str, words: &[String]) -> Result<String, Error> {
    let program = this_program()?.display().to_string();
    let words: Vec<String> = std::iter::once(&program)
        .chain(words)
        .map(|word| match word.as_str() {
            // systemd replaces the variable in it.
            sandbox::IDENTITY => quote_setting(word),
            word => quoted(word),
        })
        .collect();
    Ok(format!(
        "[Unit]\nDescription={description}\nWants=network-online.target\nAfter=network-online.target\n\n\
         [Service]\n{settings}{}ExecStart={}\n",
        certificate_environment()?,
        words.join(" ")
    ))
}

/// Returns the arguments with which a unit authenticates as this command does.
pub fn login(settings: &Settings, sandbox: Option<&Sandbox>) -> Result<Vec<String>, Error> {
    let mut words = Vec::new();
    if let Some(identity) = &settings.identity {
        words.extend(["--identity".to_owned(), identity_word(identity, sandbox)?]);
    }
    if let Some(endpoint) = &settings.endpoint {
        words.extend(["--endpoint".to_owned(), endpoint.trim().to_owned()]);
    }
    Ok(words)
}

/// Returns where a unit finds this identity file.
pub fn identity_word(identity: &Path, sandbox: Option<&Sandbox>) -> Result<String, Error> {
    sandbox.map_or_else(|| absolute(identity), |_| Ok(sandbox::IDENTITY.to_owned()))
}

/// Returns the absolute form of a path, for use in a unit, which runs in another directory.
pub fn absolute(path: &Path) -> Result<String, Error> {
    let absolute_path = std::path::absolute(path).map_err(|error| file(path, &error))?;
    Ok(absolute_path.display().to_string())
}

/// Returns the `Environment=` lines for the certificates that this user trusts, which databases with a private CA need.
fn certificate_environment() -> Result<String, Error> {
    let mut lines = String::new();
    for name in CERTIFICATE_VARIABLES {
        if let Some(path) = std::env::var_os(name) {
            let path = std::path::absolute(&path).map_err(|error| file(Path::new(&path), &error))?;
            let word = quote_setting(&format!("{name}={}", path.display()));
            lines.push_str(&format!("Environment={word}\n"));
        }
    }
    Ok(lines)
}

/// Quotes a word for settings other than `ExecStart`, where `$` has no special meaning.
fn quote_setting(word: &str) -> String {
    quoted(word).replace("$$", "$")
}

/// Quotes a word for `ExecStart`.
fn quoted(word: &str) -> String {
    let mut text = String::from("\"");
    for letter in word.chars() {
        match letter {
            '\\' | '"' => text.push('\\'),
            '%' | '$' => text.push(letter),
            _ => {}
        }
        text.push(letter);
    }
    text + "\""
}

#[cfg(test)]
mod tests {
    #[test]
    fn words_reach_the_program_as_they_are() {
        assert_eq!(super::quoted(r#"a "b" \ %h $HOME"#), r#""a \"b\" \\ %%h $$HOME""#);
    }
}
