//! The life of a signing key, which is the same for tokens and for the CA.

use std::time::{Duration, Instant};

use bytes::Bytes;
use symbolon_cli_common::failure::Error;
use symbolon_cli_common::output::say;
use symbolon_cli_common::progress::while_waiting;
use symbolon_client::Client;
use symbolon_wire::{Code, v1};

/// How long a new key is published before it signs. Verifiers may cache the keys for that long.
pub const SWITCH_AFTER_MS: u64 = 24 * 3_600_000;
/// How long to wait until all nodes have confirmed their shares of a new key.
const CONFIRMATION_TIMEOUT: Duration = Duration::from_secs(10);
const CONFIRMATION_POLL_INTERVAL: Duration = Duration::from_millis(200);

/// The stage of a key's life.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Stage {
    /// An operator has dealt the key, but operators have not published it.
    Unpublished,
    /// The key is published, and waits to replace the signing key.
    Next,
    /// The key signs.
    Signing,
    /// The key no longer signs, but what it has signed may still be valid.
    Retired,
    /// Everything that the key has signed has expired.
    Expired,
}

impl Stage {
    /// Returns the stage of `key` at `now_ms`. What it has signed is valid for at most `validity_ms`.
    pub fn of(authority: &v1::Authority, key: &v1::AuthorityKey, validity_ms: u64, now_ms: u64) -> Self {
        match key.retired_ms {
            _ if key.published_ms == 0 => Self::Unpublished,
            _ if key.id == authority.signing => Self::Signing,
            0 => Self::Next,
            retired_ms if now_ms < retired_ms.saturating_add(validity_ms) => Self::Retired,
            _ => Self::Expired,
        }
    }

    /// Returns whether verifiers need a key in this stage.
    pub fn is_needed(self) -> bool {
        matches!(self, Self::Next | Self::Signing | Self::Retired)
    }

    /// Returns the stage's name in listings.
    pub fn name(self) -> &'static str {
        match self {
            Self::Unpublished => "unpublished",
            Self::Next => "next",
            Self::Signing => "signing",
            Self::Retired => "retired",
            Self::Expired => "expired",
        }
    }
}

/// Runs `deal`, which generates a key and gives the nodes their shares, and waits for their confirmations. `fetch`
/// returns the current keys. Returns the new key's id.
pub async fn deal_and_confirm(
    client: &Client,
    deal: impl Future<Output = Result<[u8; 32], Error>>,
    fetch: impl AsyncFn() -> Result<v1::Authority, Error>,
) -> Result<Bytes, Error> {
    say("note: this machine holds the whole key while it generates it; afterwards, only the nodes have shares of it");
    let key_id = while_waiting("generating a key", deal).await?;
    let deadline = Instant::now() + CONFIRMATION_TIMEOUT;
    loop {
        let authority = fetch().await?;
        let Some(key) = authority.key(&key_id) else {
            let error = Error::new(Code::Conflict, "another operator has generated a key at the same time");
            return Err(error.next("agree on who continues, and run this again"));
        };
        let unconfirmed = unconfirmed_nodes(client, key);
        if unconfirmed.is_empty() || Instant::now() >= deadline {
            for node in unconfirmed {
                say(&format!(
                    "warning: node {node} has not confirmed its share; it will when it is back"
                ));
            }
            return Ok(key.id.clone());
        }
        tokio::time::sleep(CONFIRMATION_POLL_INTERVAL).await;
    }
}

fn unconfirmed_nodes(client: &Client, key: &v1::AuthorityKey) -> Vec<u16> {
    let has_confirmed = |node: &u16| {
        client
            .seat(*node)
            .is_some_and(|seat| key.confirmed_seats.contains(&seat.into()))
    };
    let nodes = client.roster().indices().into_iter();
    nodes.filter(|node| !has_confirmed(node)).collect()
}
