//! The package that a server's command downloads. Its version is fixed, so that a later one does not start unseen.

use std::ops::Range;
use std::path::Path;
use std::process::Stdio;

use symbolon_cli_common::limits::VERSION_FOUND_WITHIN;
use symbolon_cli_common::progress::while_waiting;
use tokio::io::AsyncWriteExt;
use tokio::process::Command;
use tokio::time::timeout;

use super::servers::Server;

/// A package in a server's command.
#[derive(Debug, PartialEq)]
pub(super) struct Package {
    registry: Registry,
    /// The word that names it, among those of the run.
    at: usize,
    /// Where it stands in a script for a shell, if that word is one.
    within: Option<Range<usize>>,
    pub(super) name: String,
    /// What stands between name and version there.
    mark: &'static str,
    pub(super) version: Option<String>,
}

#[derive(Debug, Clone, Copy, PartialEq)]
enum Registry {
    Npm,
    PyPi,
}

impl Package {
    /// `None` if the server's command downloads none by its name.
    pub(super) fn of(server: &Server) -> Option<Self> {
        let before = server.run.len() - server.command().len();
        let mut found = named(server.command())?;
        found.at += before;
        Some(found)
    }

    /// Writes the newest version into the server's run; returns it.
    pub(super) async fn take_newest(&self, server: &mut Server) -> Result<String, String> {
        let version = while_waiting("finding the newest version", self.newest()).await?;
        if let Some(word) = server.run.get_mut(self.at) {
            let newest = format!("{}{}{version}", self.name, self.mark);
            match &self.within {
                Some(place) => word.replace_range(place.clone(), &newest),
                None => *word = newest,
            }
        }
        Ok(version)
    }

    async fn newest(&self) -> Result<String, String> {
        let name = &self.name;
        let (program, words) = match self.registry {
            Registry::Npm => ("npm", vec!["view", name, "version"]),
            Registry::PyPi => (
                "uv",
                vec![
                    "pip",
                    "compile",
                    "--quiet",
                    "--no-deps",
                    "--no-header",
                    "--no-annotate",
                    "-",
                ],
            ),
        };
        let failed = |why: &dyn std::fmt::Display| format!("the newest version of {name} is unknown: {program}: {why}");
        let ask = async {
            let mut command = Command::new(program);
            command.args(words).kill_on_drop(true);
            command
                .stdin(Stdio::piped())
                .stdout(Stdio::piped())
                .stderr(Stdio::piped());
            let mut asked = command.spawn()?;
            if let Some(mut input) = asked.stdin.take() {
                // npm does not read it, and may have ended.
                let _ = input.write_all(name.as_bytes()).await;
            }
            asked.wait_with_output().await
        };
        let said = timeout(VERSION_FOUND_WITHIN, ask).await;
        let said = said
            .map_err(|_| failed(&"no answer"))?
            .map_err(|error| failed(&error))?;
        let text = if said.status.success() {
            said.stdout
        } else {
            said.stderr
        };
        let text = String::from_utf8_lossy(&text);
        let line = text.lines().next_back().unwrap_or_default().trim();
        // PyPI writes names in a form of its own.
        let version = line.split_once("==").map_or(line, |(_, version)| version);
        match said.status.success() && version.starts_with(|first: char| first.is_ascii_digit()) {
            true => Ok(version.to_owned()),
            false => Err(failed(&line)),
        }
    }
}

/// The program that a command starts, and which word names it: behind `env TEAM=T01`, it is another than the first.
pub(super) fn program(command: &[String]) -> Option<(usize, &str)> {
    let is_setting = |word: &&String| *word == "env" || word.contains('=') && !word.starts_with('-');
    let start = command.iter().take_while(is_setting).count();
    Some((start, Path::new(command.get(start)?).file_name()?.to_str()?))
}

/// The command without the version of its package.
pub(super) fn without_version(command: &[String]) -> Vec<String> {
    let mut words = command.to_vec();
    if let Some(package) = named(command)
        && let Some(word) = words.get_mut(package.at)
    {
        match package.within {
            Some(place) => word.replace_range(place, &package.name),
            None => *word = package.name,
        }
    }
    words
}

fn is_digit(letter: char) -> bool {
    letter.is_ascii_digit()
}

fn named(command: &[String]) -> Option<Package> {
    // As an import writes servers with a key among their arguments.
    if let [shell, option, script] = command
        && shell == "sh"
        && option == "-c"
    {
        let words: Vec<String> = script.strip_prefix("exec ")?.split(' ').map(str::to_owned).collect();
        let found = named(&words)?;
        let begin = "exec ".len() + words.iter().take(found.at).map(|word| word.len() + 1).sum::<usize>();
        let end = begin + words.get(found.at)?.len();
        return Some(Package {
            at: 2,
            within: Some(begin..end),
            ..found
        });
    }
    let (start, program) = program(command)?;
    let (registry, with_value): (_, &[&str]) = match program {
        "npx" | "bunx" => (Registry::Npm, &[]),
        "uvx" => (
            Registry::PyPi,
            &["--python", "-p", "--with", "--index", "--default-index"],
        ),
        _ => return None,
    };
    let mut words = command.iter().enumerate().skip(start + 1);
    let (at, word, mark) = loop {
        let (at, word) = words.next()?;
        match word.as_str() {
            "--package" | "-p" if registry == Registry::Npm => {
                let (at, word) = words.next()?;
                break (at, word, "@");
            }
            "--from" => {
                let (at, word) = words.next()?;
                break (at, word, "==");
            }
            option if with_value.contains(&option) => {
                words.next();
            }
            option if option.starts_with('-') => {}
            _ => break (at, word, "@"),
        }
    };
    // The first letter of an npm package with a scope is an '@' too.
    let (first, rest) = word.split_at_checked(1)?;
    let (rest, version) = match rest.split_once("==").or_else(|| rest.split_once('@')) {
        None | Some((_, "latest")) => (rest.trim_end_matches("@latest"), None),
        // Another tag, such as `next`, stays as the user wrote it.
        Some((rest, version)) => (
            rest,
            Some(version).filter(|version| version.starts_with(is_digit))?.into(),
        ),
    };
    let name = format!("{first}{rest}");
    let (scope, bare) = match name.strip_prefix('@') {
        Some(scoped) => scoped.split_once('/')?,
        None => ("x", name.as_str()),
    };
    // A path or an address is no name.
    let letters = |text: &str| {
        let mut bytes = text.bytes();
        bytes.all(|byte| byte.is_ascii_alphanumeric() || b"-_.".contains(&byte))
    };
    let is_name = letters(scope) && letters(bare) && bare.starts_with(|first: char| first.is_ascii_alphanumeric());
    // Without consent to a download, this is a program of the folder's own packages, and the registry's package of that name
    // may be a stranger's.
    let consents = |word: &String| ["-y", "--yes"].contains(&word.as_str());
    let is_local = program == "npx" && version.is_none() && scope == "x" && !command.iter().any(consents);
    (is_name && !is_local).then(|| Package {
        registry,
        at,
        within: None,
        name: name.clone(),
        mark,
        version: version.map(str::to_owned),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_package_in_a_script_is_found() {
        let command = ["sh", "-c", "exec npx -y @a/b-mcp@1.2 --api-key \"$API_KEY\""].map(str::to_owned);
        assert_eq!(named(&command).unwrap().version.as_deref(), Some("1.2"));
        assert_eq!(
            without_version(&command)[2],
            "exec npx -y @a/b-mcp --api-key \"$API_KEY\""
        );
    }

    #[test]
    fn the_package_and_its_version_are_found() {
        for (command, expected) in [
            (
                "npx -y @modelcontextprotocol/server-github",
                Some((2, "@modelcontextprotocol/server-github", None)),
            ),
            (
                "/usr/bin/npx --yes some-mcp@latest --port 3",
                Some((2, "some-mcp", None)),
            ),
            ("npx -y -p @a/b b-mcp", Some((3, "@a/b", None))),
            ("env TEAM=T01 npx -y slack-mcp", Some((4, "slack-mcp", None))),
            ("uvx mcp-server-git --repository .", Some((1, "mcp-server-git", None))),
            (
                "uvx --python 3.12 --from mcp-x==1.2 x serve",
                Some((4, "mcp-x", Some("1.2"))),
            ),
            ("npx -y @a/b@1.2.3", Some((2, "@a/b", Some("1.2.3")))),
            ("uvx x==1.2", Some((1, "x", Some("1.2")))),
            ("uvx --from git+https://example.com/x x", None),
            ("npx ./local", None),
            ("npx mcp-server-github", None),
            ("npx -y x-mcp@next", None),
            ("python server.py", None),
        ] {
            let words: Vec<String> = command.split(' ').map(str::to_owned).collect();
            let found = named(&words);
            let found = found
                .as_ref()
                .map(|found| (found.at, found.name.as_str(), found.version.as_deref()));
            assert_eq!(found, expected, "{command}");
        }
    }
}
