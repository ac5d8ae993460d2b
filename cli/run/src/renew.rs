//! Blocks the command's access to an API while its user may not read the key, or while no node can confirm access.

use std::convert::Infallible;
use std::time::{Duration, Instant};

use futures::future::select_all;
use symbolon_cli_common::times::{format_timestamp, now_ms};
use symbolon_client::{Client, Rights};
use symbolon_crypto::secret::SecretBytes;
use symbolon_gateway::is_refusal;
use symbolon_proxy::bound_service::BlockReason;
use tokio::time::timeout;

use crate::child::print_or_defer;
use crate::proxy::ProxiedKey;

/// Rereads each key at intervals, and whenever permissions change. A new value replaces the old one. A denial, or an
/// outage of all nodes, blocks the API and closes its connections. The next successful read unblocks it.
pub(super) async fn keep_keys_renewed(
    (client, permissions): (&Client, &Rights),
    keys: &[ProxiedKey],
    purpose: &str,
    interval: Duration,
    offline_limit: Duration,
) -> Infallible {
    let tasks = keys.iter().map(|key| {
        Box::pin(renew_key(
            (client, permissions.clone()),
            key,
            purpose,
            interval,
            offline_limit,
        ))
    });
    select_all(tasks).await.0
}

async fn renew_key(
    (client, mut permissions): (&Client, Rights),
    key: &ProxiedKey,
    purpose: &str,
    interval: Duration,
    offline_limit: Duration,
) -> Infallible {
    let mut last_confirmed = Timestamp::now();
    loop {
        permissions.changed(interval).await;
        // A node that hangs must not keep the API open for longer.
        let remaining = offline_limit
            .saturating_sub(last_confirmed.instant.elapsed())
            .max(interval);
        let response = timeout(remaining, client.get(key.path.as_str(), None, purpose)).await;
        let block_reason = match response {
            Ok(Ok(secret)) => match apply_new_value(key, &secret.value) {
                None => {
                    last_confirmed = Timestamp::now();
                    continue;
                }
                Some(failure) => failure,
            },
            Ok(Err(error)) if is_refusal(&error) => {
                BlockReason::Denied(format!("{} since {}", error.message, Timestamp::now()))
            }
            _ if last_confirmed.instant.elapsed() < offline_limit => continue,
            _ => BlockReason::Offline(format!("no node has answered since {last_confirmed}")),
        };
        if !key.bound.is_closed_for_same_reason(&block_reason) {
            let (BlockReason::Denied(reason) | BlockReason::Offline(reason)) = &block_reason;
            print_or_defer(&format!(
                "symbolon blocked access to {}: {reason}. Retrying every {} s",
                key.bound.service.name,
                interval.as_secs().max(1)
            ));
            key.bound.close(block_reason);
        }
    }
}

/// Replaces the API key that the proxy holds with `value`, which was just read from the cluster. Returns the reason if
/// that value cannot be used.
fn apply_new_value(key: &ProxiedKey, value: &SecretBytes) -> Option<BlockReason> {
    let was_open = key.bound.is_open();
    if let Err(error) = key.bound.renew(value) {
        return Some(BlockReason::Denied(format!(
            "the new value of {} cannot be sent: {error}",
            key.path
        )));
    }
    if !was_open {
        let name = &key.bound.service.name;
        print_or_defer(&format!("symbolon restored access to {name}"));
    }
    None
}

/// A point in time, on both the monotonic clock and the wall clock.
struct Timestamp {
    instant: Instant,
    unix_ms: u64,
}

impl Timestamp {
    fn now() -> Self {
        Self {
            instant: Instant::now(),
            unix_ms: now_ms().unwrap_or(0),
        }
    }
}

impl std::fmt::Display for Timestamp {
    /// Formats the time of day.
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let text = format_timestamp(self.unix_ms);
        write!(f, "{} UTC", text.get(11..16).unwrap_or(&text))
    }
}
