//! `put --batch`: writes many values from one file, each separately.

use std::fs::File;
use std::io;
use std::path::Path as FilePath;
use std::time::Duration;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use serde::Deserialize;
use symbolon_cli_common::bulk_write::{self, ImportItem, combine_failures};
use symbolon_cli_common::failure::{DONE, Error, file, usage};
use symbolon_cli_common::limits::BATCH_FILE_BYTES_MAX;
use symbolon_cli_common::output::Record;
use symbolon_cli_common::progress::while_waiting;
use symbolon_cli_common::session::{connect_without_deadline, secret_path};
use symbolon_cli_common::settings::Settings;
use symbolon_cli_common::times::{now_ms, parse_lifetime, ttl_ms};
use symbolon_cli_common::values;
use symbolon_client::{Code, Level, PutOptions};
use symbolon_crypto::secret::SecretBytes;
use symbolon_settings::text;
use symbolon_wire::path::Path;
use zeroize::{Zeroize, ZeroizeOnDrop, Zeroizing};

use crate::source::{NameCase, items_from_text};

/// One secret in a file for `put --batch`, as a JSON object in the form that `get PATH PATH -o json` prints. The fields
/// for version, author and nodes are accepted and ignored.
#[derive(Default, Deserialize)]
#[serde(deny_unknown_fields)]
struct Entry {
    path: String,
    value: Option<SecretText>,
    value_base64: Option<SecretText>,
    content_type: Option<String>,
    /// The lifetime, in the format of `--ttl`.
    ttl: Option<String>,
    /// The expected current version, as for `--cas`.
    cas: Option<u64>,
    #[serde(rename = "version")]
    _version: Option<u64>,
    #[serde(rename = "author")]
    _author: Option<String>,
    #[serde(rename = "nodes")]
    _nodes: Option<Vec<u16>>,
}

/// A secret's value, as plain text or in base64.
#[derive(Deserialize, Zeroize, ZeroizeOnDrop)]
struct SecretText(String);

type PendingWrite = (String, Zeroizing<Vec<u8>>, PutOptions);

/// Writes all values of a batch file to the cluster. The whole file is validated before the first write. Later failures
/// are reported together with the writes that succeeded.
pub async fn put(from: &FilePath, folder: Option<&str>, level: Level, settings: &Settings) -> Result<u8, Error> {
    let text = text::decode(read(from)?.expose()).ok_or_else(|| text::not_text_error(from))?;
    let items = match (text.trim_start().starts_with(['{', '[']), folder) {
        (true, None) => parse(text.as_bytes())?,
        (_, Some(folder)) => {
            return put_in_folder(&text, &secret_path(folder.trim_end_matches('/'))?, level, settings).await;
        }
        (false, None) => {
            let next = format!(
                "a .env file needs a folder: symbolon put FOLDER --batch {}",
                from.display()
            );
            return Err(usage("the batch does not begin with a JSON object").next(next));
        }
    };
    let mut writes = Vec::with_capacity(items.len());
    for (index, item) in items.into_iter().enumerate() {
        let with_position = |error: Error| error.because(format!("in object {}", index + 1));
        writes.push(prepare_write(&item, level).map_err(with_position)?);
    }
    write_all(&writes, settings).await
}

/// Writes the variables of a `.env` file, or the fields of a JSON object, as secrets in a folder.
async fn put_in_folder(text: &str, folder: &Path, level: Level, settings: &Settings) -> Result<u8, Error> {
    let items = items_from_text(text, folder, NameCase::Lower)?;
    let is_path_field = |item: &ImportItem| item.path.split().1 == "path";
    if text.trim_start().starts_with(['{', '[']) && items.iter().any(is_path_field) {
        return Err(usage("each object of a batch has its own path").next("omit the path argument"));
    }
    bulk_write::check(&items)?;
    let now = now_ms()?;
    let to_pending_write = |item: ImportItem| {
        let options = PutOptions {
            ttl_ms: item.ttl_ms(now),
            level,
            ..PutOptions::default()
        };
        (item.path.to_string(), item.value, options)
    };
    write_all(&items.into_iter().map(to_pending_write).collect::<Vec<_>>(), settings).await
}

async fn write_all(writes: &[PendingWrite], settings: &Settings) -> Result<u8, Error> {
    // The time limit applies to each write, because a batch may be large.
    let client = connect_without_deadline(settings).await?;
    let results = while_waiting("writing", client.put_many(writes)).await;
    let mut records = Vec::with_capacity(results.len());
    let mut failures = Vec::new();
    for ((path, ..), result) in writes.iter().zip(results) {
        match result {
            Ok(receipt) => records.push(
                Record::new()
                    .with("path", path.as_str())
                    .with("version", receipt.version)
                    .with("log_index", receipt.index),
            ),
            Err(error) => failures.push((path, error)),
        }
    }
    settings.output.list(&records, "nothing was written")?;
    match combine_failures(failures, writes.len()) {
        None => Ok(DONE),
        Some(error) => Err(error),
    }
}

pub(crate) fn read(from: &FilePath) -> Result<SecretBytes, Error> {
    let name = from.display().to_string();
    let bytes = if from == FilePath::new("-") {
        values::read_limited(io::stdin().lock(), "stdin", BATCH_FILE_BYTES_MAX)
    } else {
        let reader = File::open(from).map_err(|error| file(from, &error))?;
        values::read_limited(reader, &name, BATCH_FILE_BYTES_MAX)
    };
    bytes.map_err(|error| match error.code {
        Code::TooLarge => error.next("split it; each object is written separately anyway"),
        _ => error,
    })
}

/// Reads a JSON array of objects, or objects one after another, as `-o json` and `-o jsonl` print them. Errors never
/// quote the text.
fn parse(bytes: &[u8]) -> Result<Vec<Entry>, Error> {
    let is_array = bytes.iter().find(|byte| !byte.is_ascii_whitespace()) == Some(&b'[');
    let parsed: Result<Vec<Entry>, _> = if is_array {
        serde_json::from_slice(bytes)
    } else {
        serde_json::Deserializer::from_slice(bytes).into_iter().collect()
    };
    let items = parsed.map_err(|error| {
        usage(format!(
            "line {} column {} is not a valid batch object",
            error.line(),
            error.column()
        ))
        .because("each object needs path, and value or value_base64; content_type, ttl and cas are optional")
        .next("symbolon get PATH PATH -o json   (prints such objects)")
    })?;
    if items.is_empty() {
        return Err(usage("the batch is empty"));
    }
    Ok(items)
}

fn prepare_write(item: &Entry, level: Level) -> Result<PendingWrite, Error> {
    let path: Path = secret_path(&item.path)?;
    let value = match (&item.value, &item.value_base64) {
        (Some(text), None) => Zeroizing::new(text.0.as_bytes().to_vec()),
        (None, Some(encoded)) => Zeroizing::new(
            STANDARD
                .decode(&encoded.0)
                .map_err(|_| usage(format!("value_base64 of {path} is not valid base64")))?,
        ),
        _ => return Err(usage(format!("{path} needs one of value and value_base64"))),
    };
    let ttl = item.ttl.as_deref().map(parse_lifetime).transpose();
    let ttl: Option<Duration> = ttl.map_err(|error| usage(format!("ttl of {path}: {error}")))?;
    let defaults = PutOptions::default();
    let options = PutOptions {
        content_type: item.content_type.clone().unwrap_or(defaults.content_type),
        ttl_ms: ttl_ms(ttl),
        cas: item.cas,
        level,
    };
    Ok((path.to_string(), value, options))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn writes(text: &str) -> Result<Vec<PendingWrite>, Error> {
        let items = parse(text.as_bytes())?;
        items.iter().map(|item| prepare_write(item, Level::Committed)).collect()
    }

    #[test]
    fn a_json_array_equals_json_lines() {
        let lines = "{\"path\":\"a/b\",\"value\":\"one\"}\n{\"path\":\"c\",\"value_base64\":\"AP8=\",\"ttl\":\"30d\",\"cas\":2}\n";
        let array = format!("[{}]", lines.trim().replace('\n', ","));
        for text in [lines, &array] {
            let writes = writes(text).unwrap();
            assert_eq!((writes[0].0.as_str(), writes[0].1.as_slice()), ("a/b", &b"one"[..]));
            assert_eq!(writes[1].1.as_slice(), [0, 255]);
            assert_eq!(
                (writes[1].2.ttl_ms, writes[1].2.cas),
                (30 * 86_400_000 + 2_000, Some(2))
            );
        }
    }

    #[test]
    fn what_is_wrong_is_told_without_repeating_a_value() {
        for text in [
            "[{\"path\":\"a/b\",\"value\":\"hunter2\"",
            "[{\"path\":\"a/b\",\"valeu\":\"hunter2\"}]",
            "{\"path\":\"a/b\",\"value\":\"hunter2\",\"value_base64\":\"aHVudGVyMg==\"}",
            "{\"path\":\"a/b\",\"value_base64\":\"hunter2 is no base64\"}",
            "{\"path\":\"a/b\",\"value\":\"hunter2\",\"ttl\":\"soon\"}",
            "{\"path\":\"a/../b\",\"value\":\"hunter2\"}",
            "[]",
        ] {
            let error = writes(text).err().unwrap_or_else(|| panic!("{text} is taken"));
            assert!(!error.to_string().contains("hunter2"), "{error}");
        }
    }
}
