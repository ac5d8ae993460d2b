//! `put` and `get`: write and read secret values.

use std::collections::{BTreeMap, BTreeSet};
use std::io::{IsTerminal, Write};
use std::os::unix::fs::OpenOptionsExt;
use std::path::PathBuf;
use std::time::Duration;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use clap::Args;
use serde_json::Value;
use symbolon_cli_common::bulk_write::combine_failures;
use symbolon_cli_common::dotenv;
use symbolon_cli_common::failure::{DONE, Error, file, local, usage};
use symbolon_cli_common::names::variable;
use symbolon_cli_common::output::{Record, say, write_bytes};
use symbolon_cli_common::progress::while_waiting;
use symbolon_cli_common::session::{list_folder_hint, secret_path};
use symbolon_cli_common::settings::Settings;
use symbolon_cli_common::times::{parse_lifetime, ttl_ms};
use symbolon_cli_common::values::{self, Source};
use symbolon_cli_common::waiting::Waiting;
use symbolon_client::{Level, Opened, PutOptions};
use symbolon_crypto::secret::SecretBytes;
use symbolon_policy::is_deceptive;
use symbolon_proxy::forms::is_ordinary_text;
use symbolon_run::bindings::from_folder;
use symbolon_run::masking::secrets_in;
use symbolon_settings::text;
use symbolon_wire::Code;
use symbolon_wire::path::Path;
use zeroize::Zeroizing;

use crate::github;
use crate::verbs::prove;
use symbolon_import::batch;

#[derive(Debug, Args)]
#[command(after_help = "Example:\n  symbolon put prod/stripe/key @key.txt\n  \
                        pass show stripe | symbolon put prod/stripe/key - --trim-newline\n  \
                        symbolon put prod/stripe/key               # prompts for the value\n  \
                        symbolon put --batch secrets.json          # the output of get PATH PATH -o json\n  \
                        symbolon put prod/shop --batch .env        # each variable as a secret in this folder")]
pub(crate) struct Put {
    /// Path, such as prod/stripe/key; with a .env file, the folder for its variables
    #[arg(required_unless_present = "batch")]
    path: Option<String>,
    /// @file, - for stdin, or nothing for a prompt
    // Our own code parses this: clap would quote it in its error, and it may be the value itself.
    #[arg(num_args = 0.., hide_possible_values = true)]
    value: Vec<String>,
    /// Media type to store with the value
    #[arg(long, value_name = "TYPE")]
    content_type: Option<String>,
    /// Expire the version after a duration such as 30d, or at a time such as 2027-01-15T10:00+02:00
    #[arg(long, value_parser = parse_lifetime, value_name = "TIME")]
    ttl: Option<Duration>,
    /// Write only if this is the latest version (0 means that the secret must not exist)
    #[arg(long, value_name = "VERSION")]
    cas: Option<u64>,
    /// Wait until the write is committed (by a quorum; the default), verified (by one node more than the threshold) or
    /// full (by all nodes); a duration such as 10m waits for an approval (repeatable)
    #[arg(long, value_parser = Wait::parse, value_name = "LEVEL|TIME")]
    wait: Vec<Wait>,
    /// Reason for the request, shown to approvers and recorded in the audit log
    #[arg(
        long,
        default_value = "",
        hide_default_value = true,
        conflicts_with = "batch",
        value_name = "TEXT"
    )]
    purpose: String,
    /// Remove one trailing newline (LF or CRLF)
    #[arg(long)]
    trim_newline: bool,
    /// Convert a Windows text file to UTF-8 without a byte-order mark
    #[arg(long)]
    text: bool,
    /// Store an empty value
    #[arg(long)]
    empty: bool,
    /// Store many secrets from a file or - for stdin: a .env file, or JSON objects with path and value or value_base64
    #[arg(long, value_name = "FILE", conflicts_with_all = ["value", "content_type", "ttl", "cas", "trim_newline", "text", "empty"])]
    batch: Option<PathBuf>,
}

/// A value of `symbolon put --wait`, which says what the write waits for.
#[derive(Debug, Clone, Copy)]
enum Wait {
    /// Waits until the write reaches this durability level, such as being committed to the replicated log.
    /// docs/specs/submit.md defines the levels.
    Level(Level),
    /// Waits at most this long for an approver to allow the write.
    Approval(std::time::Duration),
}

impl Wait {
    fn parse(text: &str) -> Result<Self, &'static str> {
        Ok(match text {
            "committed" => Self::Level(Level::Committed),
            "verified" => Self::Level(Level::Verified),
            "full" => Self::Level(Level::Full),
            time => Self::Approval(
                symbolon_cli_common::times::parse_duration(time)
                    .map_err(|_| "expected committed, verified, full, or a duration such as 10m")?,
            ),
        })
    }
}

/// Runs `symbolon put`, which writes a new version of a secret, or a batch of secrets.
pub(crate) async fn put(put: &Put, settings: &Settings) -> Result<u8, Error> {
    let mut level = Level::Committed;
    let mut waiting = Waiting { wait: None };
    for wait in &put.wait {
        match *wait {
            Wait::Level(requested) => level = requested,
            Wait::Approval(_) if put.batch.is_some() => {
                return Err(usage("a batch cannot wait for approval")
                    .next("have its folder approved first: symbolon approve WHO FOLDER/ --action write"));
            }
            Wait::Approval(time) => waiting.wait = Some(time),
        }
    }
    if let Some(from) = &put.batch {
        return batch::put(from, put.path.as_deref(), level, settings).await;
    }
    // Check the value first: if it was given in place of the path, this fails before an error can quote the path.
    let source = Source::parse(&put.value)?;
    let path = parse_write_path(put.path.as_deref().unwrap_or_default())?;
    let input = match source {
        None if put.empty => SecretBytes::from_vec(Vec::new()),
        _ => values::read(source.as_ref())?,
    };
    let input = match put.text {
        true => to_plain_utf8(&input)?,
        false => input,
    };
    warn_of_likely_mistakes(source.as_ref(), input.expose());
    let value = trim_newline(input, put.trim_newline);
    if value.is_empty() && !put.empty {
        return Err(usage("the value is empty").next("--empty stores it; symbolon delete hides a secret"));
    }
    let options = PutOptions {
        ttl_ms: ttl_ms(put.ttl),
        cas: put.cas,
        level,
        ..PutOptions::default()
    };
    let options = match &put.content_type {
        Some(content_type) => PutOptions {
            content_type: content_type.clone(),
            ..options
        },
        None => options,
    };
    let client = waiting.connect(settings).await?;
    waiting
        .await_change_approval(&client, (symbolon_client::Intent::Write, &path), &put.purpose)
        .await?;
    let result = while_waiting("writing", client.put(path.as_str(), value.expose(), options)).await;
    let result = result.map_err(|error| match error.code {
        Code::Conflict => error.next(format!(
            "symbolon history {path}   (the last line is the latest version), then choose --cas again"
        )),
        _ => error,
    })?;
    settings.output.one(
        &Record::new()
            .with("path", path.to_string())
            .with("version", result.version)
            .with("log_index", result.index)
            .with("record_hash", hex::encode(result.record_hash)),
    )?;
    Ok(DONE)
}

/// Parses the path of the secret to write. Errors do not quote the invalid part, because it may be a secret value: some
/// users type `put path=value` or `put value`.
fn parse_write_path(text: &str) -> Result<Path, Error> {
    let is_allowed = |c: char| c.is_ascii_lowercase() || c.is_ascii_digit() || "-_./".contains(c);
    match text.find(|c| !is_allowed(c)) {
        None => secret_path(text),
        Some(index) => {
            let valid_prefix = text.get(..index).unwrap_or_default();
            let position = valid_prefix.len() + 1;
            let error = Error::new(
                Code::BadPath,
                format!("'{valid_prefix}…': character {position} is not allowed"),
            )
            .because("allowed characters are a-z 0-9 - _ . and / between segments")
            .because("the rest is not shown, because it may be a secret value");
            let is_uppercase = text
                .get(index..)
                .is_some_and(|rest| rest.starts_with(|c: char| c.is_ascii_uppercase()));
            let error = if is_uppercase {
                error.because("it is an uppercase letter: write names in lowercase")
            } else {
                error
            };
            Err(error.next("symbolon put PATH @file, or - for stdin, or nothing for a prompt"))
        }
    }
}

/// Converts UTF-8 or UTF-16 text to UTF-8 without a byte-order mark.
fn to_plain_utf8(value: &SecretBytes) -> Result<SecretBytes, Error> {
    let text = text::decode(value.expose()).ok_or_else(|| usage("the value is not UTF-8 or UTF-16 text"))?;
    Ok(SecretBytes::copy_from(text.as_bytes()))
}

/// Warns about probable mistakes: a byte-order mark in a value, or a `.env` file as one value.
fn warn_of_likely_mistakes(source: Option<&Source>, value: &[u8]) {
    if text::has_byte_order_mark(value) {
        say("note: the value begins with a byte-order mark, which is kept (--text stores plain UTF-8)");
    }
    if matches!(source, Some(Source::File(path)) if path.to_string_lossy().ends_with(".env")) {
        say("note: the whole file is one value; put FOLDER --batch FILE stores each variable separately");
    }
}

/// Removes one trailing newline if `trim` is set. Otherwise prints a note if the value ends with one.
fn trim_newline(value: SecretBytes, trim: bool) -> SecretBytes {
    match value.expose().strip_suffix(b"\n") {
        Some(rest) if trim => SecretBytes::copy_from(rest.strip_suffix(b"\r").unwrap_or(rest)),
        Some(_) => {
            say("note: the value ends with a newline, which is kept (--trim-newline drops it)");
            value
        }
        None => value,
    }
}

#[derive(Debug, Args)]
#[command(
    after_help = "Example:\n  symbolon get prod/stripe/key --reveal\n  symbolon get prod/stripe/key > key.txt\n  \
                        symbolon get prod/stripe/key --out key.txt --version 3 --purpose \"key rotation\"\n  \
                        symbolon get prod/stripe/key --out key.txt --receipt key.receipt\n  \
                        symbolon get prod/stripe/key prod/db/password -o json > secrets.json\n  \
                        symbolon get prod/shop/ --format env > .env     # a whole folder"
)]
pub(crate) struct Get {
    /// Path, such as prod/stripe/key; several paths require -o json, jsonl or yaml, or --format
    #[arg(required = true, value_name = "PATH")]
    paths: Vec<String>,
    /// Read this version instead of the latest
    #[arg(long, value_name = "VERSION")]
    version: Option<u64>,
    /// Reason for the access, recorded in the audit log
    #[arg(long, default_value = "", hide_default_value = true, value_name = "TEXT")]
    purpose: String,
    #[command(flatten)]
    waiting: Waiting,
    /// Print NAME=value lines; a path with a trailing / means all secrets in that folder, and needs the list permission
    #[arg(long, value_enum, conflicts_with_all = ["version", "out", "receipt"])]
    format: Option<EnvFormat>,
    /// Print the value even if the output is a terminal
    #[arg(long)]
    reveal: bool,
    /// Write the value to a new file that only you can read
    #[arg(long, value_name = "FILE", conflicts_with = "reveal")]
    out: Option<PathBuf>,
    /// Save the nodes' signed receipts for this read to a new file, for symbolon audit prove
    #[arg(long, value_name = "FILE")]
    receipt: Option<PathBuf>,
}

/// The format in which `get --format` prints secrets as environment variables.
#[derive(Debug, Clone, Copy, PartialEq, Eq, clap::ValueEnum)]
enum EnvFormat {
    /// With quotes: for shells, systemd, Docker Compose and .env libraries
    Env,
    /// Without quotes: for docker run --env-file
    Docker,
    /// For later steps of a GitHub job, masked in its log: >> "$GITHUB_ENV"
    Github,
}

/// Runs `symbolon get`, which reads a secret's value.
pub(crate) async fn get(get: &Get, settings: &Settings) -> Result<u8, Error> {
    if get.format.is_some() {
        return get_as_env(get, settings).await;
    }
    let [path] = get.paths.as_slice() else {
        return get_several(get, settings).await;
    };
    if let Some(folder) = path.strip_suffix('/').and_then(|folder| Path::parse(folder).ok()) {
        return Err(
            Error::new(Code::BadPath, format!("{folder}/ is a folder")).next(format!(
                "symbolon get {folder}/ --format env   (all its values)\nsymbolon list {folder}"
            )),
        );
    }
    let path = secret_path(path)?;
    // Check this before reading: a value that is not shown need not be released.
    if get.out.is_none() && !get.reveal && std::io::stdout().is_terminal() {
        let next = format!("symbolon get {path} --reveal, or --out FILE, or a pipe");
        return Err(usage("stdout is a terminal, and a value is shown there only if you ask for it").next(next));
    }
    // Likewise, a value that cannot be saved need not be released.
    for output_path in [&get.out, &get.receipt].into_iter().flatten() {
        if output_path.symlink_metadata().is_ok() {
            return Err(local(format!("{} already exists", output_path.display())).next("choose another file name"));
        }
    }
    let client = get.waiting.connect(settings).await?;
    let read = async || while_waiting("reading", client.get(path.as_str(), get.version, &get.purpose)).await;
    let opened = get.waiting.until_approved(&client, read).await;
    let opened = opened.map_err(|error| with_not_found_hint(error, &path))?;
    warn_of_faulty_nodes(&opened);
    if let Some(receipt) = &get.receipt {
        prove::save_receipt(receipt, client.endpoint().genesis(), path.as_str(), &opened)?;
    }
    if let Some(out) = &get.out {
        let create = std::fs::OpenOptions::new()
            .write(true)
            .create_new(true)
            .mode(0o600)
            .open(out);
        let result = create.and_then(|mut output_file| {
            output_file
                .write_all(opened.value.expose())
                .and_then(|()| output_file.sync_all())
        });
        result.map_err(|error| file(out, &error))?;
        say(&format!("version {} of {path} is in {}", opened.version, out.display()));
        return Ok(DONE);
    }
    write_value(&opened, path.as_str(), settings)?;
    Ok(DONE)
}

/// Prints values in `.env` format. Prints nothing if any read fails.
async fn get_as_env(get: &Get, settings: &Settings) -> Result<u8, Error> {
    if !get.reveal && std::io::stdout().is_terminal() {
        return Err(
            usage("stdout is a terminal, and values are shown there only if you ask for it")
                .next("--reveal, or a pipe, or > FILE"),
        );
    }
    let client = get.waiting.connect(settings).await?;
    let mut secrets = Vec::new();
    let mut paths_from_folders = BTreeSet::new();
    for path in &get.paths {
        match path.strip_suffix('/') {
            Some(folder) => {
                let folder_secrets = from_folder(&client, folder).await?;
                paths_from_folders.extend(folder_secrets.values().cloned());
                secrets.extend(folder_secrets);
            }
            None => {
                let path = secret_path(path)?;
                secrets.push((variable(path.split().1), path));
            }
        }
    }

    let mut names = BTreeMap::new();
    for (name, path) in &secrets {
        if let Some(other) = names.insert(name, path).filter(|other| *other != path) {
            return Err(usage(format!("{other} and {path} would both be named {name}")));
        }
    }

    let paths: Vec<&str> = secrets.iter().map(|(_, path)| path.as_str()).collect();
    get.waiting.await_read_approval(&client, &paths, &get.purpose).await?;
    let results = while_waiting("reading", client.get_many(&paths, &get.purpose)).await;
    let mut lines = Vec::with_capacity(secrets.len());
    let mut failures = Vec::new();
    for ((name, path), opened) in secrets.iter().zip(results) {
        let opened = match opened {
            Ok(opened) => opened,
            // The secret's latest version is deleted or has expired.
            Err(error) if error.code == Code::NotFound && paths_from_folders.contains(path) => {
                say(&format!("warning: {name} is missing: {}", error.message));
                continue;
            }
            Err(error) => {
                failures.push((path, with_not_found_hint(error, path)));
                continue;
            }
        };
        warn_of_faulty_nodes(&opened);
        let text = std::str::from_utf8(opened.value.expose());
        let Ok(text) = text else {
            failures.push((path, usage(format!("{path} is not text, so no variable can hold it"))));
            continue;
        };
        let line = match get.format {
            Some(EnvFormat::Docker) => match dotenv::format_docker_line(name, text) {
                Some(line) => line,
                None => {
                    let error = usage(format!(
                        "{path} has several lines, and Docker's --env-file takes one line per variable"
                    ));
                    let next = "list only the other paths; symbolon run --env passes it to a program; \
                                Docker Compose reads --format env";
                    failures.push((path, error.next(next)));
                    continue;
                }
            },
            Some(EnvFormat::Github) => {
                for secret in secrets_in(name, path, text.as_bytes()) {
                    github::mask(&String::from_utf8_lossy(secret));
                }
                json_strings(text).iter().for_each(|secret| github::mask(secret));
                github::format_env_entry(name, text)
            }
            _ => {
                if text.contains('\'') && text.contains(['$', '`', '"', '\\']) {
                    say(&format!(
                        "note: {name} needs escapes, which a shell interprets but some .env libraries do not: symbolon run \
                         passes it to any program unchanged"
                    ));
                }
                dotenv::format_line(name, text)
            }
        };
        lines.push(line);
    }
    if let Some(error) = combine_failures(failures, secrets.len()) {
        return Err(error);
    }
    lines.iter().try_for_each(|line| write_bytes(line.as_bytes()))?;
    Ok(DONE)
}

/// Returns the strings inside a secret that is a JSON object, except for everyday words. Each must be masked separately
/// in logs, because programs read the strings individually.
fn json_strings(value: &str) -> Vec<Zeroizing<String>> {
    fn add(value: Value, strings: &mut Vec<Zeroizing<String>>) {
        match value {
            Value::String(text) if !is_ordinary_text(text.as_bytes()) => strings.push(Zeroizing::new(text)),
            Value::Array(children) => children.into_iter().for_each(|element| add(element, strings)),
            Value::Object(fields) => fields.into_iter().for_each(|(_, element)| add(element, strings)),
            _ => {}
        }
    }
    let mut strings = Vec::new();
    if let Ok(object @ Value::Object(_)) = serde_json::from_str(value) {
        add(object, &mut strings);
    }
    strings
}

/// Reads several secrets. Prints nothing if any read fails, because a caller that asked for several cannot continue
/// with only some.
async fn get_several(get: &Get, settings: &Settings) -> Result<u8, Error> {
    let single_path_options = [
        ("--version", get.version.is_some()),
        ("--out", get.out.is_some()),
        ("--receipt", get.receipt.is_some()),
        ("--reveal", get.reveal),
    ];
    if let Some((option, _)) = single_path_options.iter().find(|(_, is_set)| *is_set) {
        return Err(usage(format!("{option} takes one path, but got {}", get.paths.len())));
    }
    if settings.output.is_human_readable() {
        return Err(usage("several values need a format that separates them").next("add -o json, jsonl or yaml"));
    }
    let paths: Vec<Path> = get
        .paths
        .iter()
        .map(|path| secret_path(path))
        .collect::<Result<_, _>>()?;
    let client = get.waiting.connect(settings).await?;
    let names: Vec<&str> = paths.iter().map(Path::as_str).collect();
    get.waiting.await_read_approval(&client, &names, &get.purpose).await?;
    let results = while_waiting("reading", client.get_many(&names, &get.purpose)).await;
    let mut records = Vec::with_capacity(paths.len());
    let mut failures = Vec::new();
    for (path, opened) in paths.iter().zip(results) {
        match opened {
            Ok(opened) => {
                warn_of_faulty_nodes(&opened);
                records.push(record(&opened, path.as_str(), settings)?);
            }
            Err(error) => failures.push((path, with_not_found_hint(error, path))),
        }
    }
    match combine_failures(failures, paths.len()) {
        None => settings.output.list(&records, "").map(|()| DONE),
        Some(error) => Err(error),
    }
}

/// Prints a warning for each node that misbehaved during a read.
fn warn_of_faulty_nodes(opened: &Opened) {
    for culprit in &opened.culprits {
        say(&format!("warning: {culprit}; the value is still correct"));
    }
}

/// Adds a hint to a "not found" error that suggests how to list the secret's folder and versions. Returns other errors
/// unchanged.
pub(super) fn with_not_found_hint(error: Error, path: &Path) -> Error {
    if error.code != Code::NotFound {
        return error;
    }
    let list = list_folder_hint(path);
    error.next(format!(
        "{list}\n\
         symbolon history {path}   (if it is listed: which versions are deleted or expired)"
    ))
}

/// Prints a secret's raw value, or an output record if a structured format such as JSON was requested.
fn write_value(opened: &Opened, path: &str, settings: &Settings) -> Result<(), Error> {
    let bytes = opened.value.expose();
    if settings.output.is_human_readable() {
        if !std::io::stdout().is_terminal() {
            return write_bytes(bytes);
        }
        let (escaped, is_unchanged) = escape_for_terminal(bytes);
        write_bytes(escaped.as_bytes())?;
        if !bytes.ends_with(b"\n") {
            write_bytes(b"\n")?;
        }
        if !is_unchanged {
            say("note: control characters are shown as \\u{..} or \\x..; a pipe or --out FILE gets the raw bytes");
        }
        return Ok(());
    }
    settings.output.one(&record(opened, path, settings)?)
}

/// Escapes a value for a terminal, so that its author cannot control the terminal. Also returns whether the value is
/// unchanged.
fn escape_for_terminal(bytes: &[u8]) -> (Zeroizing<String>, bool) {
    // Reserve all memory now: a string that grows leaves copies behind. The longest escape has ten bytes, for a
    // character of one to four.
    let mut escaped = Zeroizing::new(String::with_capacity(10 * bytes.len()));
    let mut is_unchanged = true;
    for chunk in bytes.utf8_chunks() {
        for character in chunk.valid().chars() {
            if is_deceptive(character) && !matches!(character, '\n' | '\t') {
                escaped.extend(character.escape_unicode());
                is_unchanged = false;
            } else {
                escaped.push(character);
            }
        }
        is_unchanged &= chunk.invalid().is_empty();
        escaped.extend(chunk.invalid().escape_ascii().map(char::from));
    }
    (escaped, is_unchanged)
}

/// Converts a decrypted secret into a record of CLI output. A value that is not UTF-8 is encoded as Base64.
fn record(opened: &Opened, path: &str, settings: &Settings) -> Result<Record, Error> {
    let bytes = opened.value.expose();
    let record = Record::new()
        .with("path", path)
        .with("version", opened.version)
        .with("content_type", opened.content_type.clone())
        .with("author", opened.author.to_string())
        .with(
            "nodes",
            opened.receipts.iter().map(|receipt| receipt.node).collect::<Vec<_>>(),
        );
    Ok(match std::str::from_utf8(bytes) {
        Ok(text) => record.with("value", text),
        Err(_) if settings.output.field.as_deref() == Some("value") => {
            return Err(usage("the value is not text, so it cannot be a field")
                .because("its bytes are not UTF-8")
                .next(format!(
                    "symbolon get {path}   (the raw bytes), or --field value_base64"
                )));
        }
        Err(_) => record.with("value_base64", Zeroizing::new(STANDARD.encode(bytes)).as_str()),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_value_on_a_terminal_shows_what_would_control_it() {
        let (escaped, is_unchanged) = escape_for_terminal("line\n\tkey: schlüssel 🔑\n".as_bytes());
        assert_eq!((escaped.as_str(), is_unchanged), ("line\n\tkey: schlüssel 🔑\n", true));
        let (escaped, is_unchanged) = escape_for_terminal(b"a\x1b]0;title\x07\r\xff\xe2\x80\xaez");
        assert_eq!(escaped.as_str(), r"a\u{1b}]0;title\u{7}\u{d}\xff\u{202e}z");
        assert!(!is_unchanged);
    }

    #[test]
    fn a_value_given_as_the_path_is_not_quoted() {
        for text in ["prod/key=hunter2", "Hunter2", "prod/HUNTER2"] {
            let error = parse_write_path(text).unwrap_err().to_string().to_lowercase();
            assert!(error.contains("sy0402") && !error.contains("hunter2"), "{error}");
        }
        assert!(
            parse_write_path("prod/../key")
                .unwrap_err()
                .message
                .contains("segment 2")
        );
    }

    #[test]
    fn a_missing_secret_error_suggests_its_folder() {
        let hint = |path: &str| {
            let error = with_not_found_hint(Error::new(Code::NotFound, "nothing"), &Path::parse(path).unwrap());
            error.next.clone().unwrap_or_default()
        };
        assert!(hint("prod/stripe/key").starts_with("symbolon list prod/stripe   ("));
        assert!(hint("key").starts_with("symbolon list   ("));
    }
}
