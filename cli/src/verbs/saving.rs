//! Submits a change that operators sign, or saves it to a file for the other operators to sign.

use std::path::{Path, PathBuf};
use std::time::Duration;

use bytes::Bytes;
use symbolon_cli_common::failure::{Error, local, usage};
use symbolon_cli_common::limits::{CLOCK_SKEW_FAIL, DEFAULT_SIGNING_PERIOD, EXPIRY_MARGIN};
use symbolon_cli_common::output::say;
use symbolon_cli_common::progress::while_waiting;
use symbolon_cli_common::settings::{Readers, new_file, replace_file};
use symbolon_cli_common::times::{ms, now_ms, parse_duration};
use symbolon_client::{Client, Level, Options, Submitted};
use symbolon_wire::limits::{EXPIRY_AHEAD_MS_MAX, EXPIRY_AHEAD_SEVERAL_MS_MAX};
use symbolon_wire::v1::command_body::Payload;
use symbolon_wire::{Code, Message};

use super::command::{COLLECT_SIGNATURES_HINT, WAIT_HAS_ENDED, send};

/// The options for saving a change to a file for other operators to sign, instead of submitting it.
#[derive(Debug, Clone, clap::Args)]
pub(crate) struct SaveOptions {
    /// Save the signed command to this file for other operators to sign, instead of submitting it
    #[arg(long, value_name = "FILE")]
    save: Option<PathBuf>,
    /// Time that others have to sign: at most 7d, or 10m if one signature is enough [default: 24h]
    #[arg(long, value_parser = parse_duration, value_name = "TIME", requires = "save")]
    sign_within: Option<Duration>,
    /// Overwrite the file if it exists
    #[arg(long, requires = "save")]
    force: bool,
}

impl SaveOptions {
    /// Returns whether an operator's change is saved to a file instead of being submitted to the cluster.
    pub(super) fn is_saved(&self) -> bool {
        self.save.is_some()
    }

    /// Returns how long a command that is saved for other operators to sign stays valid. This is never longer than
    /// nodes accept.
    pub(super) fn validity(&self, signatures_needed: u32) -> Result<Duration, Error> {
        let (limit_ms, limit_text) = match signatures_needed {
            0 | 1 => (EXPIRY_AHEAD_MS_MAX, "10m"),
            _ => (EXPIRY_AHEAD_SEVERAL_MS_MAX, "7d"),
        };
        if self.sign_within.is_some_and(|within| ms(within) > limit_ms) {
            let needed = format_signature_count(signatures_needed);
            return Err(
                usage(format!("a command that needs {needed} must expire within {limit_text}"))
                    .next(format!("--sign-within {limit_text}, or less")),
            );
        }
        let limit = Duration::from_millis(limit_ms).saturating_sub(EXPIRY_MARGIN);
        Ok(self.sign_within.unwrap_or(DEFAULT_SIGNING_PERIOD).min(limit))
    }

    /// Returns a copy of these options with `.extension` appended to the file name, so that a second command can be
    /// saved next to the first.
    pub(super) fn with_added_extension(&self, extension: &str) -> Self {
        Self {
            save: self.save.as_ref().map(|path| path.with_added_extension(extension)),
            ..*self
        }
    }

    /// Checks that a change can be submitted, or saved to a file for other operators to sign. A change that needs
    /// several signatures must be saved. An existing file is replaced only with `--force`, because it may hold
    /// signatures.
    pub(super) fn check(&self, signatures_needed: u32) -> Result<(), Error> {
        match &self.save {
            Some(path) if path.exists() && !self.force => Err(local(format!("{} exists already", path.display()))
                .because("it may contain other operators' signatures")
                .next(format!("symbolon command show {}; --force replaces it", path.display()))),
            Some(_) => self.validity(signatures_needed).map(drop),
            None if signatures_needed > 1 => {
                let message = format!("this change needs {signatures_needed} operators' signatures");
                Err(Error::new(Code::TooFewSignatures, message).next(COLLECT_SIGNATURES_HINT))
            }
            None => Ok(()),
        }
    }

    /// Writes a command to a file. An existing file is replaced only with `--force`.
    fn write(&self, path: &Path, command: &[u8]) -> Result<(), Error> {
        match self.force {
            true => replace_file(path, command, Readers::All),
            false => new_file(path, command, Readers::All),
        }
    }
}

/// Formats a count as `1 signature` or `2 signatures`.
fn format_signature_count(count: u32) -> String {
    match count {
        1 => "1 signature".to_owned(),
        count => format!("{count} signatures"),
    }
}

/// What [`deliver`] did with a signed command: it either submitted it to the cluster, or saved it to a file.
pub(super) enum Delivery {
    Submitted(Submitted),
    /// The command was saved to a file; these are its encoded bytes.
    Saved(Bytes),
}

/// Signs a change to the cluster, and submits it. With `--save`, writes it to a file instead, so that other operators
/// can sign it too.
pub(super) async fn deliver(
    client: &Client,
    payload: Payload,
    signatures_needed: u32,
    saving: &SaveOptions,
) -> Result<Delivery, Error> {
    saving.check(signatures_needed)?;
    if let Some(path) = &saving.save {
        let validity = saving.validity(signatures_needed)? + log_time_lag(client, &payload).await?;
        let mut message = client.build_saved_command(payload, validity).await;
        client.sign_command(&mut message)?;
        let encoded = Bytes::from(message.encode_to_vec());
        saving.write(path, &encoded)?;
        let needed = format_signature_count(signatures_needed);
        let file = path.display();
        say(&match signatures_needed {
            0 | 1 => format!(
                "saved, nothing is changed yet; {needed} is needed, and you have signed\n  next     symbolon command submit {file}"
            ),
            _ => format!(
                "saved, nothing is changed yet; {needed} are needed, and you have signed\n  \
                 next     the others review it (symbolon command show {file}) and sign it: symbolon command sign {file}\n  \
                 then     symbolon command submit {file}"
            ),
        });
        return Ok(Delivery::Saved(encoded));
    }
    let result = while_waiting("submitting", sign_and_send(client, payload)).await;
    let result = crate::upgrade::explain_outdated_nodes(client, result)
        .await
        .map_err(|error| match error.code {
            Code::TooFewSignatures => error.next(COLLECT_SIGNATURES_HINT),
            _ => error,
        })?;
    Ok(Delivery::Submitted(result))
}

/// Returns how much longer a command for waiting nodes must be valid. The client may go by the log time of a restored
/// node, but the running nodes check the command too.
async fn log_time_lag(client: &Client, payload: &Payload) -> Result<Duration, Error> {
    if !matches!(payload, Payload::GoOn(_) | Payload::LoseNode(_)) {
        return Ok(Duration::ZERO);
    }
    let times = client
        .status()
        .await
        .into_iter()
        .filter_map(|(_, status)| Some(status.ok()?.log_time_ms));
    let newest_ms = times.max().unwrap_or_default().min(now_ms()?);
    Ok(Duration::from_millis(newest_ms.saturating_sub(client.now_ms())))
}

/// Signs a change and submits it.
///
/// After a long outage, log time lags behind the clocks for up to a minute, so the command's expiry is taken from log
/// time. If this machine's clock is wrong, the times inside the change may be wrong too. The command then keeps the
/// expiry of the clock that the caller used. That is why it is first built before the nodes are asked for the time.
async fn sign_and_send(client: &Client, payload: Payload) -> Result<Submitted, Error> {
    let build = || client.build_command(payload.clone(), Options::default().command_life);
    let mut message = build();
    let node_clock_ms = client.ask_node_clocks().await;
    let local_ms = now_ms()?;
    if node_clock_ms.is_some_and(|node_clock_ms| node_clock_ms.abs_diff(local_ms) <= ms(CLOCK_SKEW_FAIL)) {
        message = build();
    }
    let lag = log_time_lag(client, &payload).await?;
    if !lag.is_zero() {
        message = client.build_command(payload.clone(), Options::default().command_life + lag);
    }
    client.sign_command(&mut message)?;
    match send(client, message).await {
        // The waiting nodes had the log time of their backups, which has jumped since.
        Err(error) if error.code == Code::Expired && error.because.iter().any(|cause| cause == WAIT_HAS_ENDED) => {
            client.ask_node_clocks().await;
            let mut message = build();
            client.sign_command(&mut message)?;
            let result = client.submit_signed(message, Level::Committed).await;
            result.map_err(|error| error.because(WAIT_HAS_ENDED))
        }
        result => result,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn saving(sign_within: Option<Duration>, force: bool) -> SaveOptions {
        SaveOptions {
            save: None,
            sign_within,
            force,
        }
    }

    #[test]
    fn a_saved_command_holds_as_long_as_nodes_would_take_it() {
        let minutes = |minutes: u64| Duration::from_secs(minutes * 60);
        for sign_within in [None, Some(minutes(10))] {
            let validity = saving(sign_within, false).validity(1).unwrap();
            assert_eq!(validity, minutes(9), "nodes whose log time is behind take it, too");
        }
        assert_eq!(saving(None, false).validity(2).unwrap(), DEFAULT_SIGNING_PERIOD);
        assert!(saving(Some(minutes(11)), false).validity(1).is_err());
        assert!(saving(Some(minutes(11)), false).validity(2).is_ok());
        assert!(saving(Some(minutes(8 * 24 * 60)), false).validity(2).is_err());
    }

    #[test]
    fn a_file_with_signatures_is_replaced_only_if_asked_for() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("p.command");
        saving(None, false).write(&path, b"one").unwrap();
        assert!(saving(None, false).write(&path, b"two").is_err());
        let error = SaveOptions {
            save: Some(path.clone()),
            ..saving(None, false)
        }
        .check(2)
        .unwrap_err()
        .to_string();
        assert!(
            error.contains("other operators' signatures") && error.contains("--force"),
            "{error}"
        );
        assert_eq!(std::fs::read(&path).unwrap(), b"one");
        saving(None, true).write(&path, b"two").unwrap();
        assert_eq!(std::fs::read(&path).unwrap(), b"two");
    }
}
