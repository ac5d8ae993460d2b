//! `--wait`: a command that lacks an approval waits for it, and then continues.

use std::time::Duration;

use clap::Args;
use symbolon_client::{Client, Intent};
use symbolon_wire::Code;
use symbolon_wire::path::Path;

use crate::failure::Error;
use crate::output::{printable, say};
use crate::session::{connect, connect_without_deadline};
use crate::settings::Settings;
use crate::times::{format_short_time, ms, now_ms, parse_duration};

const WAIT_MAX: Duration = Duration::from_secs(365 * 86_400);

/// The `--wait` option of commands that may need an approval.
#[derive(Debug, Clone, Copy, Args)]
pub struct Waiting {
    /// Wait this long for an approval if one is required, such as 10m
    #[arg(long, value_parser = parse_duration, value_name = "TIME")]
    pub wait: Option<Duration>,
}

impl Waiting {
    /// Connects to the cluster so that time spent waiting for an approval (`--wait`) does not count against
    /// `--timeout`.
    pub async fn connect(self, settings: &Settings) -> Result<Client, Error> {
        match self.wait {
            Some(_) => connect_without_deadline(settings).await,
            None => connect(settings).await,
        }
    }

    /// Runs `attempt`. If it fails because an approval is missing, retries it each time the caller's permissions
    /// change.
    pub async fn until_approved<T>(
        self,
        client: &Client,
        attempt: impl AsyncFn() -> Result<T, Error>,
    ) -> Result<T, Error> {
        let Some(wait) = self.wait.map(|wait| wait.min(WAIT_MAX)) else {
            return attempt().await;
        };
        let now_ms = now_ms()?;
        let end = format_short_time(now_ms + ms(wait), now_ms);
        let report = |reason: &str| say(&format!("{}; waiting until {end} UTC", printable(reason)));
        let mut approval = client.wait_for_approval(wait).await;
        loop {
            match attempt().await {
                Err(error) => approval.after_failure(error, report).await?,
                result => return result,
            }
        }
    }

    /// Waits until reads of all these secrets are approved, if `--wait` was given. It requests them together, so that
    /// one approval can cover them. Missing or denied secrets are not reported here, but when the caller reads them.
    pub async fn await_read_approval(self, client: &Client, paths: &[&str], purpose: &str) -> Result<(), Error> {
        let attempt = async || {
            let failures = client
                .get_many(paths, purpose)
                .await
                .into_iter()
                .filter_map(Result::err);
            let first = failures
                .filter(|error| error.code != Code::NotFound)
                .min_by_key(|error| error.code != Code::ApprovalMissing);
            first.filter(|error| error.code != Code::Denied).map_or(Ok(()), Err)
        };
        match self.wait {
            Some(_) => self.until_approved(client, attempt).await,
            None => Ok(()),
        }
    }

    /// Requests permission to change the secret at `path`, and waits for an approval if `--wait` was given. This is a
    /// separate request, because the request that makes the change cannot state a purpose for approvers.
    pub async fn await_change_approval(
        self,
        client: &Client,
        (intent, path): (Intent, &Path),
        purpose: &str,
    ) -> Result<(), Error> {
        match self.wait.is_some() || !purpose.is_empty() {
            true => {
                self.until_approved(client, async || client.may(intent, path.as_str(), purpose).await)
                    .await
            }
            false => Ok(()),
        }
    }
}
