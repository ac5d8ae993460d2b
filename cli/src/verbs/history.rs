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
use symbolon_values::versions::{author, version_state};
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
    Record::new()
        .with("version", version.version)
        .with("state", version_state(version, now_ms))
        .with("created", timestamp_json(version.created_ms))
        .with("expires", timestamp_json(version.expires_ms))
        .with("author", author(version))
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_size_shown_is_that_of_the_longest_value_with_this_padding() {
        assert_eq!(max_value_bytes(256 + 16), 252);
        assert_eq!(max_value_bytes(0), 0);
    }
}
