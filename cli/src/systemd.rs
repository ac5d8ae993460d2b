//! Units of systemd that run this program.

use std::path::{Path, PathBuf};
use std::process::Command;

use rustix::process::geteuid;

use crate::failure::{Error, file, local};
use crate::output::say;
use crate::settings::{Readers, Settings, replace_file};

/// The systemd of this machine, or of this user.
pub(crate) struct Systemd {
    folder: PathBuf,
    pub(crate) is_of_user: bool,
}

impl Systemd {
    /// That of the machine for root, unless the user's is asked for.
    pub(crate) fn new(of_user: bool) -> Result<Self, Error> {
        let is_of_user = of_user || !geteuid().is_root();
        let folder = match is_of_user {
            true => std::env::home_dir()
                .ok_or_else(|| local("HOME is not set"))?
                .join(".config/systemd/user"),
            false => PathBuf::from("/etc/systemd/system"),
        };
        Ok(Self { folder, is_of_user })
    }

    pub(crate) fn path(&self, unit: &str) -> PathBuf {
        self.folder.join(unit)
    }

    /// How people call it.
    pub(crate) fn command(&self) -> &'static str {
        if self.is_of_user {
            "systemctl --user"
        } else {
            "systemctl"
        }
    }

    fn ask(&self, words: &[&str]) -> Result<(), Error> {
        let failed = |why: &str| local(format!("{} {} fails", self.command(), words.join(" "))).because(why.trim());
        let output = Command::new("systemctl")
            .args(self.is_of_user.then_some("--user"))
            .args(words)
            .output();
        match output.map_err(|error| failed(&error.to_string()))? {
            output if output.status.success() => Ok(()),
            output => Err(failed(&String::from_utf8_lossy(&output.stderr))),
        }
    }

    /// Containers have none.
    pub(crate) fn runs(&self) -> bool {
        self.ask(&["show", "--property=Version"]).is_ok()
    }

    pub(crate) fn write(&self, unit: &str, text: &str) -> Result<(), Error> {
        std::fs::create_dir_all(&self.folder).map_err(|error| file(&self.folder, &error))?;
        replace_file(&self.path(unit), text.as_bytes(), Readers::All)
    }

    /// Runs this program with these words, now and after each boot. If `works` fails then, the unit is as it was before.
    pub(crate) async fn start<T>(
        &self,
        unit: &str,
        about: &str,
        words: &[String],
        works: impl Future<Output = Result<T, Error>>,
    ) -> Result<T, Error> {
        let path = self.path(unit);
        let before = std::fs::read_to_string(&path).ok();
        let target = if self.is_of_user { "default" } else { "multi-user" };
        let service = service(about, "Restart=always\nRestartSec=5s", words)?;
        let run = |text: &str| {
            self.write(unit, text)?;
            [&["daemon-reload"][..], &["enable", unit], &["restart", unit]]
                .into_iter()
                .try_for_each(|words| self.ask(words))
        };
        let done = match run(&format!("{service}\n[Install]\nWantedBy={target}.target\n")) {
            Ok(()) => works.await,
            Err(error) => Err(error),
        };
        if done.is_ok() && self.is_of_user {
            say("note: a user's service runs only while that user is logged in, until: loginctl enable-linger");
        }
        done.map_err(|error| {
            let undone = match before {
                Some(before) => run(&before),
                None => self
                    .ask(&["disable", "--now", unit])
                    .and(std::fs::remove_file(&path).map_err(|error| file(&path, &error))),
            };
            let log = self.command().replace("systemctl", "journalctl");
            error
                .because(undone.map_or_else(
                    |error| error.in_one_line(),
                    |()| format!("{} is as it was before", path.display()),
                ))
                .next(format!("see why: {log} -u {unit}; then run this command again"))
        })
    }
}

/// A service that runs this program with these words; `how` are its first settings.
pub(crate) fn service(about: &str, how: &str, words: &[String]) -> Result<String, Error> {
    let program = std::env::current_exe().map_err(|error| local(format!("this program's path: {error}")))?;
    let program = program.display().to_string();
    let words: Vec<String> = std::iter::once(&program)
        .chain(words)
        .map(|word| quoted(word))
        .collect();
    Ok(format!(
        "[Unit]\nDescription={about}\nWants=network-online.target\nAfter=network-online.target\n\n\
         [Service]\n{how}\n{}ExecStart={}\n",
        environment()?,
        words.join(" ")
    ))
}

/// The words with which a unit logs in as this command does.
pub(crate) fn login(settings: &Settings) -> Result<Vec<String>, Error> {
    let mut words = Vec::new();
    if let Some(identity) = &settings.identity {
        words.extend(["--identity".to_owned(), absolute(identity)?]);
    }
    if let Some(endpoint) = &settings.endpoint {
        words.extend(["--endpoint".to_owned(), endpoint.trim().to_owned()]);
    }
    Ok(words)
}

/// A path as a word of a unit, which runs in another folder.
pub(crate) fn absolute(path: &Path) -> Result<String, Error> {
    let whole = std::path::absolute(path).map_err(|error| file(path, &error))?;
    Ok(whole.display().to_string())
}

/// The certificates that this user trusts, for databases with an authority of their own.
fn environment() -> Result<String, Error> {
    let mut lines = String::new();
    for name in ["SSL_CERT_FILE", "SSL_CERT_DIR"] {
        if let Some(path) = std::env::var_os(name) {
            let path = std::path::absolute(&path).map_err(|error| file(Path::new(&path), &error))?;
            // `$` is no sign there.
            let word = quoted(&format!("{name}={}", path.display())).replace("$$", "$");
            lines.push_str(&format!("Environment={word}\n"));
        }
    }
    Ok(lines)
}

/// As systemd reads a word of `ExecStart`.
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
