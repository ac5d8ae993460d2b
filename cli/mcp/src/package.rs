//! Finds the package that a server's command downloads, and pins its version so that a later one does not start
//! unnoticed.

use std::ops::Range;
use std::path::Path;
use std::process::Stdio;

use symbolon_cli_common::limits::VERSION_LOOKUP_TIMEOUT;
use symbolon_cli_common::progress::while_waiting;
use tokio::io::AsyncWriteExt;
use tokio::process::Command;
use tokio::time::timeout;

use super::servers::Server;

/// An npm or PyPI package that an MCP server's command downloads and runs.
#[derive(Debug, PartialEq)]
pub(super) struct Package {
    registry: Registry,
    /// The index of the argument that names the package, among the arguments of `symbolon run`.
    argument_index: usize,
    /// The byte range of the package within the command-line argument at `argument_index`, if that argument is a shell
    /// script.
    script_range: Option<Range<usize>>,
    pub(super) name: String,
    /// The separator between the name and the version: `@` or `==`.
    separator: &'static str,
    pub(super) version: Option<String>,
}

#[derive(Debug, Clone, Copy, PartialEq)]
enum Registry {
    Npm,
    PyPi,
}

impl Package {
    /// Returns the npm or PyPI package that an MCP server's command line downloads by name, if there is one.
    pub(super) fn of(server: &Server) -> Option<Self> {
        let command_offset = server.run.len() - server.command().len();
        let mut package = find_package(server.command())?;
        package.argument_index += command_offset;
        Some(package)
    }

    /// Looks up the package's newest version, writes it into the MCP server's command, and returns it.
    pub(super) async fn pin_newest(&self, server: &mut Server) -> Result<String, String> {
        let version = while_waiting("finding the newest version", self.newest_version()).await?;
        if let Some(word) = server.run.get_mut(self.argument_index) {
            let newest = format!("{}{}{version}", self.name, self.separator);
            match &self.script_range {
                Some(range) => word.replace_range(range.clone(), &newest),
                None => *word = newest,
            }
        }
        Ok(version)
    }

    async fn newest_version(&self) -> Result<String, String> {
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
        let failure =
            |reason: &dyn std::fmt::Display| format!("cannot find the newest version of {name}: {program}: {reason}");
        let query = async {
            let mut command = Command::new(program);
            command.args(words).kill_on_drop(true);
            command
                .stdin(Stdio::piped())
                .stdout(Stdio::piped())
                .stderr(Stdio::piped());
            let mut child = command.spawn()?;
            if let Some(mut input) = child.stdin.take() {
                // npm does not read its input, and may have exited already.
                let _ = input.write_all(name.as_bytes()).await;
            }
            child.wait_with_output().await
        };
        let output = timeout(VERSION_LOOKUP_TIMEOUT, query).await;
        let output = output
            .map_err(|_| failure(&"no answer"))?
            .map_err(|error| failure(&error))?;
        let text = if output.status.success() {
            output.stdout
        } else {
            output.stderr
        };
        let text = String::from_utf8_lossy(&text);
        let line = text.lines().next_back().unwrap_or_default().trim();
        // PyPI normalizes names, so only the version is used.
        let version = line.split_once("==").map_or(line, |(_, version)| version);
        match output.status.success() && version.starts_with(|first: char| first.is_ascii_digit()) {
            true => Ok(version.to_owned()),
            false => Err(failure(&line)),
        }
    }
}

/// Returns the index and the name of the program that a command starts. It skips a prefix such as `env TEAM=T01`.
pub(super) fn program(command: &[String]) -> Option<(usize, &str)> {
    let is_setting = |word: &&String| *word == "env" || word.contains('=') && !word.starts_with('-');
    let start = command.iter().take_while(is_setting).count();
    Some((start, Path::new(command.get(start)?).file_name()?.to_str()?))
}

/// Returns an MCP server's command without the version of the npm or PyPI package that it runs.
pub(super) fn without_version(command: &[String]) -> Vec<String> {
    let mut words = command.to_vec();
    if let Some(package) = find_package(command)
        && let Some(word) = words.get_mut(package.argument_index)
    {
        match package.script_range {
            Some(range) => word.replace_range(range, &package.name),
            None => *word = package.name,
        }
    }
    words
}

fn is_digit(letter: char) -> bool {
    letter.is_ascii_digit()
}

fn find_package(command: &[String]) -> Option<Package> {
    // `mcp import` writes this form for servers with a key among their arguments.
    if let [shell, option, script] = command
        && shell == "sh"
        && option == "-c"
    {
        let words: Vec<String> = script.strip_prefix("exec ")?.split(' ').map(str::to_owned).collect();
        let package = find_package(&words)?;
        let begin = "exec ".len()
            + words
                .iter()
                .take(package.argument_index)
                .map(|word| word.len() + 1)
                .sum::<usize>();
        let end = begin + words.get(package.argument_index)?.len();
        return Some(Package {
            argument_index: 2,
            script_range: Some(begin..end),
            ..package
        });
    }
    let (start, program) = program(command)?;
    let (registry, options_with_value): (_, &[&str]) = match program {
        "npx" | "bunx" => (Registry::Npm, &[]),
        "uvx" => (
            Registry::PyPi,
            &["--python", "-p", "--with", "--index", "--default-index"],
        ),
        _ => return None,
    };
    let mut words = command.iter().enumerate().skip(start + 1);
    let (argument_index, word, separator) = loop {
        let (argument_index, word) = words.next()?;
        match word.as_str() {
            "--package" | "-p" if registry == Registry::Npm => {
                let (argument_index, word) = words.next()?;
                break (argument_index, word, "@");
            }
            "--from" => {
                let (argument_index, word) = words.next()?;
                break (argument_index, word, "==");
            }
            option if options_with_value.contains(&option) => {
                words.next();
            }
            option if option.starts_with('-') => {}
            _ => break (argument_index, word, "@"),
        }
    };
    // The name of a scoped npm package starts with an '@' too.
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
    // A path or a URL is not a package name.
    let has_valid_characters = |text: &str| {
        let mut bytes = text.bytes();
        bytes.all(|byte| byte.is_ascii_alphanumeric() || b"-_.".contains(&byte))
    };
    let is_name = has_valid_characters(scope)
        && has_valid_characters(bare)
        && bare.starts_with(|first: char| first.is_ascii_alphanumeric());
    // Without `--yes`, npx runs a program from the directory's own packages, and the registry's package of that name
    // may belong to someone else.
    let is_yes_flag = |word: &String| ["-y", "--yes"].contains(&word.as_str());
    let is_local = program == "npx" && version.is_none() && scope == "x" && !command.iter().any(is_yes_flag);
    (is_name && !is_local).then(|| Package {
        registry,
        argument_index,
        script_range: None,
        name: name.clone(),
        separator,
        version: version.map(str::to_owned),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_package_in_a_script_is_found() {
        let command = ["sh", "-c", "exec npx -y @a/b-mcp@1.2 --api-key \"$API_KEY\""].map(str::to_owned);
        assert_eq!(find_package(&command).unwrap().version.as_deref(), Some("1.2"));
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
            let package = find_package(&words);
            let actual = package.as_ref().map(|package| {
                (
                    package.argument_index,
                    package.name.as_str(),
                    package.version.as_deref(),
                )
            });
            assert_eq!(actual, expected, "{command}");
        }
    }
}
