//! Closes an API to the command while its user may not read the key, or while no node can tell.

use std::convert::Infallible;
use std::time::{Duration, Instant};

use futures::future::select_all;
use symbolon_cli_common::times::{now_ms, show_ms};
use symbolon_client::{Client, Rights};
use symbolon_crypto::secret::SecretBytes;
use symbolon_gateway::is_refusal;
use symbolon_proxy::bound::Closed;
use tokio::time::timeout;

use crate::child::tell;
use crate::proxy::Key;

/// Reads each key at intervals, and when the rights change. A new value replaces the old one. A refusal, or an outage of all nodes, closes the API and
/// all its connections; the next answer with the key opens it again.
pub(super) async fn renew(
    (client, rights): (&Client, &Rights),
    keys: &[Key],
    purpose: &str,
    every: Duration,
    offline: Duration,
) -> Infallible {
    let each = keys
        .iter()
        .map(|key| Box::pin(keep((client, rights.clone()), key, purpose, every, offline)));
    select_all(each).await.0
}

async fn keep(
    (client, mut rights): (&Client, Rights),
    key: &Key,
    purpose: &str,
    every: Duration,
    offline: Duration,
) -> Infallible {
    let mut confirmed = Moment::now();
    loop {
        rights.changed(every).await;
        // A node that hangs must not keep the API open for longer.
        let left = offline.saturating_sub(confirmed.since.elapsed()).max(every);
        let answer = timeout(left, client.get(key.path.as_str(), None, purpose)).await;
        let closed = match answer {
            Ok(Ok(opened)) => match renewed(key, &opened.value) {
                None => {
                    confirmed = Moment::now();
                    continue;
                }
                Some(bad) => bad,
            },
            Ok(Err(error)) if is_refusal(&error) => {
                Closed::Refused(format!("{} since {}", error.message, Moment::now()))
            }
            _ if confirmed.since.elapsed() < offline => continue,
            _ => Closed::Offline(format!("no node has answered since {confirmed}")),
        };
        if !key.bound.is_closed_alike(&closed) {
            let (Closed::Refused(why) | Closed::Offline(why)) = &closed;
            tell(&format!(
                "symbolon closed {} to the command: {why}. It asks again every {} s",
                key.bound.service.name,
                every.as_secs().max(1)
            ));
            key.bound.close(closed);
        }
    }
}

/// Takes the key as it is now; returns why it cannot be used.
fn renewed(key: &Key, value: &SecretBytes) -> Option<Closed> {
    let was_open = key.bound.is_open();
    if let Err(bad) = key.bound.renew(value) {
        return Some(Closed::Refused(format!(
            "the new value of {} cannot be sent: {bad}",
            key.path
        )));
    }
    if !was_open {
        let name = &key.bound.service.name;
        tell(&format!("symbolon opened {name} to the command again"));
    }
    None
}

/// A moment, also as people read it.
struct Moment {
    since: Instant,
    ms: u64,
}

impl Moment {
    fn now() -> Self {
        Self {
            since: Instant::now(),
            ms: now_ms().unwrap_or(0),
        }
    }
}

impl std::fmt::Display for Moment {
    /// The time of day.
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let text = show_ms(self.ms);
        write!(f, "{} UTC", text.get(11..16).unwrap_or(&text))
    }
}
