//! Edits single values of a `.env` file, and preserves all other bytes.

use std::os::unix::fs::{MetadataExt, chown};
use std::path::{Path, PathBuf};

use symbolon_cli_common::dotenv::{self, Variable};
use symbolon_cli_common::failure::{Error, file, local, usage};
use symbolon_cli_common::limits::CONFIG_BYTES_MAX;
use symbolon_cli_common::settings::{Readers, replace_file};
use symbolon_cli_common::values::read_limited;
use symbolon_crypto::secret::SecretBytes;
use symbolon_settings::text;
use zeroize::Zeroizing;

/// A `.env` file with its original bytes, its decoded text and its parsed variables.
pub(super) struct EnvText {
    /// The canonical path, with symbolic links resolved.
    pub(super) path: PathBuf,
    bytes: SecretBytes,
    pub(super) text: Zeroizing<String>,
    pub(super) variables: Vec<Variable>,
}

impl EnvText {
    pub(super) fn read(input_path: &Path) -> Result<Self, Error> {
        let advice =
            "--move and --undo need a file of NAME=value lines; without them, import copies from other sources";
        let path = input_path
            .canonicalize()
            .map_err(|error| file(input_path, &error).next(advice))?;
        let file_name = input_path.display();
        if !path.is_file() {
            return Err(usage(format!("{file_name} is not a file")).next(advice));
        }
        let reader = std::fs::File::open(&path).map_err(|error| file(input_path, &error))?;
        let bytes = read_limited(reader, &file_name.to_string(), CONFIG_BYTES_MAX as usize)?;
        let text = text::decode(bytes.expose())
            .filter(|text| !text.contains('\0'))
            .ok_or_else(|| text::not_text_error(input_path))?;
        text::check_line_ends(&text, input_path)?;
        let (variables, _) = dotenv::parse_with_preset(&text, Vec::new())
            .map_err(|error| usage(format!("{file_name}: {}", error.message)).next(advice))?;
        Ok(Self {
            path,
            bytes,
            text,
            variables,
        })
    }

    pub(super) fn line_end(&self) -> &'static str {
        if self.text.contains("\r\n") { "\r\n" } else { "\n" }
    }

    /// Returns the `.env` file's text with a new value for each variable in `changes`. The values must already be
    /// quoted. `header` is inserted at the top, after any `#!` line.
    pub(super) fn with_changes(&self, header: &str, changes: &[(&Variable, Zeroizing<String>)]) -> Zeroizing<String> {
        let shebang = self
            .text
            .split_inclusive('\n')
            .next()
            .filter(|line| line.starts_with("#!"))
            .unwrap_or_default();
        let mut parts = vec![shebang, header];
        let mut from = shebang.len();
        for (variable, quoted_value) in changes {
            parts.extend([
                self.text.get(from..variable.value_range.start).unwrap_or_default(),
                quoted_value,
            ]);
            from = variable.value_range.end;
        }
        parts.extend(self.text.get(from..));
        Zeroizing::new(parts.concat())
    }

    /// Replaces the file atomically, and preserves its encoding, owner and mode.
    pub(super) fn write(&self, text: &str) -> Result<(), Error> {
        let file_error = |error| file(&self.path, &error);
        if Self::read(&self.path)?.text != self.text {
            return Err(local(format!(
                "{} was modified by another program, so it was not rewritten",
                self.path.display()
            ))
            .next("run this again"));
        }
        let old_metadata = self.path.metadata().map_err(file_error)?;
        replace_file(
            &self.path,
            &text::encode_like(self.bytes.expose(), text),
            Readers::Same(old_metadata.mode() & 0o777),
        )?;
        std::fs::set_permissions(&self.path, old_metadata.permissions()).map_err(file_error)?;
        if let Err(error) = chown(&self.path, Some(old_metadata.uid()), Some(old_metadata.gid())) {
            symbolon_cli_common::output::say(&format!(
                "warning: {} is now owned by you: {error}",
                self.path.display()
            ));
        }
        Ok(())
    }

    /// Returns an error if dotenv libraries disagree about the value of `variable`, because under `symbolon run` the
    /// program might get a different value than before. `is_moved` says whether the value moves to the cluster.
    /// `siblings` are the files that are loaded together with this one.
    pub(super) fn check_unambiguous(
        &self,
        variable: &Variable,
        is_moved: bool,
        siblings: &[Self],
    ) -> Result<(), Error> {
        // A name that is really part of a key would appear in messages and in a path.
        let is_random = |part: &str| {
            part.len() >= 16 && part.contains(char::is_lowercase) && part.matches(char::is_numeric).count() > 2
        };
        if variable.name.split(['_', '.']).any(is_random) {
            let line = self
                .text
                .get(..variable.value_range.start)
                .unwrap_or_default()
                .split('\n')
                .count();
            return Err(
                usage(format!("line {line} looks like the rest of a key; nothing was changed"))
                    .next("put a multi-line value in quotes"),
            );
        }
        let (quote, raw_value) = variable.raw_value(&self.text);
        let after_dollars = || raw_value.split('$').skip(1);
        let leading_name = |rest: &'_ str| {
            rest.chars()
                .take_while(|letter| letter.is_ascii_alphanumeric() || *letter == '_')
                .collect::<String>()
        };
        let first_definition = |name: &str| self.variables.iter().find(|candidate| candidate.name == name);
        let is_defined = |name: String| {
            let mut all_variables = siblings.iter().chain([self]).flat_map(|file| &file.variables);
            all_variables.any(|variable| variable.name == name) || !name.is_empty() && std::env::var_os(name).is_some()
        };
        // Only a line that stays in the file can use a variable from the environment of each run.
        let is_unknown = |name: String| {
            first_definition(&name).map_or(is_moved, |definition| {
                definition.value_range.start > variable.value_range.start
                    || is_moved && definition.value.starts_with(symbolon_cli_common::references::PREFIX)
            })
        };
        let (problem, advice) = match quote {
            "'" if raw_value.contains("\\\\") || raw_value.ends_with('\\') => (
                "backslashes in single quotes",
                "write the literal value, without quotes",
            ),
            "'" | "`" => return Ok(()),
            "" if variable.has_unquoted_hash => (
                "a # without quotes",
                "put the value in single quotes, or a space before a comment",
            ),
            "\"" if raw_value
                .split('\\')
                .skip(1)
                .any(|rest| rest.is_empty() || rest.starts_with(['t', '"', '\'', '$', '`'])) =>
            {
                (
                    "a backslash in double quotes",
                    "write the literal value in single quotes",
                )
            }
            "" if raw_value.contains("\\$") => ("a backslash before $", "write the literal value in single quotes"),
            _ if after_dollars().map(leading_name).any(is_defined) || raw_value.contains("$(") => (
                "a $ without braces",
                "write ${NAME} for a variable, or put the value in single quotes",
            ),
            _ if after_dollars()
                .filter_map(|rest| rest.strip_prefix('{'))
                .map(leading_name)
                .any(is_unknown) =>
            {
                (
                    "a ${NAME} that has no value above it",
                    "put that line above this one, or give the key a line of its own",
                )
            }
            _ => return Ok(()),
        };
        Err(usage(format!(
            "{} has {problem}, which libraries read in different ways; nothing was changed",
            variable.name
        ))
        .next(advice))
    }

    /// Returns a note for the user if dotenv libraries read the line of `variable` differently, although its intent is
    /// clear. `is_moved` says whether the value moves to the cluster.
    pub(super) fn compatibility_note(&self, variable: &Variable, is_moved: bool) -> Option<&'static str> {
        let (quote, raw_value) = variable.raw_value(&self.text);
        match (quote, raw_value.contains("${")) {
            ("`", _) => Some("loses its backticks under symbolon run, as with Node and unlike python-dotenv"),
            (_, false) => None,
            ("'", true) => Some("keeps ${…} as it is under symbolon run, as with Node and unlike python-dotenv"),
            (_, true) if is_moved => {
                Some("is stored with the current value of ${…}; to keep that, give the key a line of its own")
            }
            (_, true) => Some("has ${…} expanded under symbolon run, which Node does only with dotenv-expand"),
        }
    }

    /// Quotes a value so that all dotenv libraries read it alike. Keeps the quote style of `variable` if possible.
    pub(super) fn quoted(&self, variable: &Variable, value: &str) -> Zeroizing<String> {
        let fits = |quote: &&str| match *quote {
            "" => {
                value.trim() == value
                    && !value.contains(['#', '\n', '\r'])
                    && !value.starts_with(['\'', '"', '`'])
                    && !value.contains("${")
            }
            "\"" => !value.contains(['"', '\\']) && !value.contains("${"),
            quote => !value.contains(quote) && !value.contains('\r'),
        };
        let enclose = |quote, text: String| Zeroizing::new([quote, Zeroizing::new(text).as_str(), quote].concat());
        match [variable.raw_value(&self.text).0, "'", "\""].into_iter().find(fits) {
            Some("\"") => enclose("\"", value.replace('\n', "\\n").replace('\r', "\\r")),
            Some(quote) => enclose(quote, value.replace('\n', self.line_end())),
            None => enclose(
                "",
                dotenv::format_line("", value)
                    .trim_start_matches('=')
                    .trim_end()
                    .to_owned(),
            ),
        }
    }
}
