//! Blocks the command's access to an API while its user may not read the key, or while no node can confirm access.

use std::convert::Infallible;
use std::time::{Duration, Instant};

use futures::future::select_all;
use symbolon_cli_common::times::{now_ms, show_ms};
use symbolon_client::{Client, Rights};
use symbolon_crypto::secret::SecretBytes;
use symbolon_gateway::is_refusal;
use symbolon_proxy::bound_service::Closed;
use tokio::time::timeout;

use crate::child::tell;
use crate::proxy::Key;

/// Rereads each key at intervals, and whenever permissions change. A new value replaces the old one. A denial, or an
/// outage of all nodes, blocks the API and closes its connections. The next successful read unblocks it.
pub(super) async fn renew(
    (client, rights): (&Client, &Rights),
    keys: &[Key],
    purpose: &str,
    interval: Duration,
    offline: Duration,
) -> Infallible {
    let tasks = keys
        .iter()
        .map(|key| Box::pin(renew_key((client, rights.clone()), key, purpose, interval, offline)));
    select_all(tasks).await.0
}

async fn renew_key(
    (client, mut rights): (&Client, Rights),
    key: &Key,
    purpose: &str,
    interval: Duration,
    offline: Duration,
) -> Infallible {
    let mut confirmed = Timestamp::now();
    loop {
        rights.changed(interval).await;
        // A node that hangs must not keep the API open for longer.
        let remaining = offline.saturating_sub(confirmed.instant.elapsed()).max(interval);
        let answer = timeout(remaining, client.get(key.path.as_str(), None, purpose)).await;
        let closed = match answer {
            Ok(Ok(opened)) => match apply_new_value(key, &opened.value) {
                None => {
                    confirmed = Timestamp::now();
                    continue;
                }
                Some(failure) => failure,
            },
            Ok(Err(error)) if is_refusal(&error) => {
                Closed::Refused(format!("{} since {}", error.message, Timestamp::now()))
            }
            _ if confirmed.instant.elapsed() < offline => continue,
            _ => Closed::Offline(format!("no node has answered since {confirmed}")),
        };
        if !key.bound.is_closed_for_same_reason(&closed) {
            let (Closed::Refused(reason) | Closed::Offline(reason)) = &closed;
            tell(&format!(
                "symbolon closed {} to the command: {reason}. It asks again every {} s",
                key.bound.service.name,
                interval.as_secs().max(1)
            ));
            key.bound.close(closed);
        }
    }
}

/// Replaces the key with its current value. Returns the reason if that value cannot be used.
fn apply_new_value(key: &Key, value: &SecretBytes) -> Option<Closed> {
    let was_open = key.bound.is_open();
    if let Err(error) = key.bound.renew(value) {
        return Some(Closed::Refused(format!(
            "the new value of {} cannot be sent: {error}",
            key.path
        )));
    }
    if !was_open {
        let name = &key.bound.service.name;
        tell(&format!("symbolon opened {name} to the command again"));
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
        let text = show_ms(self.unix_ms);
        write!(f, "{} UTC", text.get(11..16).unwrap_or(&text))
    }
}
