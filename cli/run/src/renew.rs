//! Blocks the command's access to an API while its user may not read the key, or while no node can confirm access.

use std::convert::Infallible;
use std::time::{Duration, SystemTime};

use futures::future::{join_all, pending};
use symbolon_cli_common::failure::Error;
use symbolon_cli_common::output::printable;
use symbolon_cli_common::times::{format_timestamp, ms};
use symbolon_client::renewal::{Outcome, Renewal, Schedule};
use symbolon_client::{Client, Rights};
use symbolon_crypto::secret::SecretBytes;
use symbolon_proxy::bound_service::{BlockReason, BoundService};

use crate::child::print_or_defer;
use crate::proxy::ProxiedKey;

/// Rereads each key at intervals, and whenever permissions change. A new value replaces the old one. A denial, or an
/// outage of all nodes, blocks the API and closes its connections. The next successful read unblocks it.
pub(super) async fn keep_keys_renewed(
    client: &Client,
    permissions: Option<&Rights>,
    keys: &[ProxiedKey],
    schedule: Schedule,
) -> Infallible {
    if let Some(permissions) = permissions {
        let renew = async |key: &ProxiedKey| {
            let renewal = Renewal::new(permissions.clone(), schedule);
            match &key.token_source {
                Some(source) => source.keep_renewed(client, renewal, &key.bound, &key.purpose).await,
                None => renew_key(client, renewal, key).await,
            }
        };
        join_all(keys.iter().map(renew)).await;
    }
    pending().await
}

async fn renew_key(client: &Client, mut renewal: Renewal, key: &ProxiedKey) -> Infallible {
    loop {
        let block_reason = match renewal.next(client.get(key.path.as_str(), None, &key.purpose)).await {
            Outcome::Renewed(secret) => apply_new_value(key, &secret.value),
            Outcome::Denied(error) => Some(denial_reason(&error)),
            Outcome::Failed(_) => None,
            Outcome::Lapsed(_) => Some(outage_reason("no node has answered", &renewal)),
        };
        if let Some(block_reason) = block_reason {
            block(&key.bound, block_reason, renewal.pause());
        }
    }
}

/// Returns the reason for blocking an API after this denial.
pub(super) fn denial_reason(denial: &Error) -> BlockReason {
    BlockReason::Denied(printable(&format!(
        "{} since {}",
        denial.message,
        time_of_day(SystemTime::now())
    )))
}

/// Returns the reason for blocking an API whose access the nodes have not confirmed.
pub(super) fn outage_reason(problem: &str, renewal: &Renewal) -> BlockReason {
    BlockReason::Offline(format!(
        "{problem} since {}",
        time_of_day(renewal.confirmed().wall_time())
    ))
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

fn time_of_day(time: SystemTime) -> String {
    let text = format_timestamp(ms(time.duration_since(SystemTime::UNIX_EPOCH).unwrap_or_default()));
    format!("{} UTC", text.get(11..16).unwrap_or(&text))
}
