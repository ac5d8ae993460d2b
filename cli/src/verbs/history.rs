//! `history`: the versions of a secret, the state of each, and its author.

use clap::Args;
use symbolon_cli_common::failure::{DONE, Error};
use symbolon_cli_common::marks::LEAKED_KEY;
use symbolon_cli_common::output::Record;
use symbolon_cli_common::progress::while_waiting;
use symbolon_cli_common::session::{connect, list_folder_hint, secret_path};
use symbolon_cli_common::settings::Settings;
use symbolon_cli_common::times::{now_ms, timestamp_json};
use symbolon_crypto::limits::TAG_BYTES;
use symbolon_crypto::padme::LENGTH_BYTES;
use symbolon_wire::{Code, v1};

#[derive(Debug, Args)]
#[command(after_help = "\
Example:
  symbolon history prod/stripe/key
  symbolon history prod/stripe/key -o json

Live versions can be read. Hidden versions were deleted, and symbolon undelete restores them.
Expired and destroyed versions can never be read again. Sizes are rounded up, because the nodes do
not know the exact length of a value.")]
pub(crate) struct History {
    /// Path, such as prod/stripe/key
    path: String,
}

/// Runs `history`.
pub(crate) async fn history(history: &History, settings: &Settings) -> Result<u8, Error> {
    let path = secret_path(&history.path)?;
    let client = connect(settings).await?;
    let metadata = while_waiting("reading", client.metadata(path.as_str())).await;
    let metadata = metadata.map_err(|error| match error.code {
        Code::NotFound => error.next(list_folder_hint(&path)),
        _ => error,
    })?;
    let n = client.roster().n();
    let now_ms = now_ms()?;
    let records: Vec<Record> = metadata
        .versions
        .iter()
        .map(|version| version_record(version, n, now_ms))
        .collect();
    settings.output.list(&records, "no versions")?;
    if metadata
        .custom
        .iter()
        .any(|entry| entry.key == LEAKED_KEY && entry.text.parse() == Ok(metadata.latest))
    {
        symbolon_cli_common::output::say(&format!(
            "warning: version {} is marked as leaked. Get a new key, then symbolon put {path}",
            metadata.latest
        ));
    }
    Ok(DONE)
}

fn version_record(version: &v1::VersionInfo, n: u16, now_ms: u64) -> Record {
    let author = match version.author_name.as_str() {
        "" => hex::encode(&version.author),
        name => name.to_owned(),
    };
    Record::new()
        .with("version", version.version)
        .with("state", version_state(version, now_ms))
        .with("created", timestamp_json(version.created_ms))
        .with("expires", timestamp_json(version.expires_ms))
        .with("author", author)
        .with("bytes_at_most", max_value_bytes(version.ciphertext_bytes))
        .with(
            "fragments_checked",
            format!("{}/{n}", version.fragments_ok.count_ones()),
        )
        .with("log_index", version.log_index)
}

/// Returns the maximum length of a value whose ciphertext has this length.
fn max_value_bytes(ciphertext_bytes: u32) -> u64 {
    u64::from(ciphertext_bytes).saturating_sub((TAG_BYTES + LENGTH_BYTES) as u64)
}

/// Returns the state of a secret's version: `destroyed`, `hidden`, `expired` or `live`. Expiry is judged by this
/// machine's clock, because users compare expiry times with that clock.
fn version_state(version: &v1::VersionInfo, now_ms: u64) -> &'static str {
    match version {
        version if version.destroyed => "destroyed",
        version if version.deleted => "hidden",
        version if version.expires_ms != 0 && version.expires_ms <= now_ms => "expired",
        _ => "live",
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_version_past_its_time_to_live_is_shown_as_expired() {
        let version = |expires_ms, deleted| v1::VersionInfo {
            expires_ms,
            deleted,
            ..v1::VersionInfo::default()
        };
        assert_eq!(version_state(&version(0, false), 10), "live");
        assert_eq!(version_state(&version(11, false), 10), "live");
        assert_eq!(version_state(&version(10, false), 10), "expired");
        assert_eq!(version_state(&version(10, true), 10), "hidden");
        let destroyed = v1::VersionInfo {
            destroyed: true,
            ..version(10, true)
        };
        assert_eq!(version_state(&destroyed, 10), "destroyed");
    }

    #[test]
    fn the_size_shown_is_that_of_the_longest_value_with_this_padding() {
        assert_eq!(max_value_bytes(256 + 16), 252);
        assert_eq!(max_value_bytes(0), 0);
    }
}
