//! Blocks the command's access to an API while its user may not read the key, or while no node can confirm access.

use std::convert::Infallible;
use std::time::{Duration, Instant};

use futures::future::select_all;
use symbolon_cli_common::times::{format_timestamp, now_ms};
use symbolon_client::{Client, Rights};
use symbolon_crypto::secret::SecretBytes;
use symbolon_leases::is_refusal;
use symbolon_proxy::bound_service::{BlockReason, BoundService};
use tokio::time::timeout;

use crate::child::print_or_defer;
use crate::proxy::ProxiedKey;

/// Rereads each key at intervals, and whenever permissions change. A new value replaces the old one. A denial, or an
/// outage of all nodes, blocks the API and closes its connections. The next successful read unblocks it.
pub(super) async fn keep_keys_renewed(
    (client, permissions): (&Client, &Rights),
    keys: &[ProxiedKey],
    interval: Duration,
    offline_limit: Duration,
) -> Infallible {
    let renew = async |key: &ProxiedKey| {
        let cluster = (client, permissions.clone());
        match &key.token_source {
            Some(source) => {
                source
                    .keep_renewed(cluster, &key.bound, &key.purpose, interval, offline_limit)
                    .await
            }
            None => renew_key(cluster, key, interval, offline_limit).await,
        }
    };
    select_all(keys.iter().map(|key| Box::pin(renew(key)))).await.0
}

async fn renew_key(
    (client, mut permissions): (&Client, Rights),
    key: &ProxiedKey,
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
        let response = timeout(remaining, client.get(key.path.as_str(), None, &key.purpose)).await;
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
        block(&key.bound, block_reason, interval);
    }
}

/// Blocks an API and tells the user, unless it is already blocked for the same kind of reason.
pub(super) fn block(bound: &BoundService, block_reason: BlockReason, retry_interval: Duration) {
    if !bound.is_closed_for_same_reason(&block_reason) {
        let (BlockReason::Denied(reason) | BlockReason::Offline(reason)) = &block_reason;
        print_or_defer(&format!(
            "symbolon blocked access to {}: {reason}. Retrying every {} s",
            bound.service.name,
            retry_interval.as_secs().max(1)
        ));
        bound.close(block_reason);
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
pub(super) struct Timestamp {
    pub(super) instant: Instant,
    unix_ms: u64,
}

impl Timestamp {
    pub(super) fn now() -> Self {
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
