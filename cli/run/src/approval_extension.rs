//! Asks approvers for an extension before an approval expires, while the command still has its lease or its key.

use std::collections::BTreeSet;
use std::convert::Infallible;
use std::time::Duration;

use futures::future::pending;
use symbolon_cli_common::times::format_short_time;
use symbolon_client::voucher::marked;
use symbolon_client::{Client, Rights};
use symbolon_wire::Code;
use symbolon_wire::rights::EXTENSION_MARK;

use crate::child::print_or_defer;

/// The longest pause between two checks for access approvals that are about to expire. It can be long, because nodes
/// report a new approval immediately.
const CHECK_INTERVAL: Duration = Duration::from_secs(600);
/// The pause before access approvals are checked again, after the nodes did not answer.
const RETRY_INTERVAL: Duration = Duration::from_secs(10);
/// The margin that is added when waiting for an approval to near its expiry, because this machine knows the cluster's
/// time only approximately.
const CLOCK_MARGIN: Duration = Duration::from_secs(1);

/// Watches the temporary access approvals that cover `paths`. Before an approval expires, asks the approvers once to
/// extend it.
pub(super) async fn request_before_expiry(
    client: &Client,
    permissions: Option<&Rights>,
    paths: &[String],
    purpose: &str,
) -> Infallible {
    // Jobs get no approvals.
    let Some(mut permissions) = permissions.filter(|_| client.login().is_none()).cloned() else {
        return pending().await;
    };
    let purpose = marked(purpose, EXTENSION_MARK);
    let mut requested = BTreeSet::new();
    loop {
        let pause = match request_due_extensions(client, paths, &purpose, &mut requested).await {
            Ok(pause) => pause,
            // Nodes of an earlier build have no approvals, and a suspended agent has none that count.
            Err(Code::Malformed | Code::UnknownVersion | Code::UnknownKey | Code::Denied) => CHECK_INTERVAL,
            Err(_) => RETRY_INTERVAL,
        };
        permissions.changed(pause).await;
    }
}

/// Asks for an extension of each approval for `paths` that is about to expire. Returns the time until the next such
/// request is due. `requested` holds the path and expiry of each approval whose extension was already requested.
async fn request_due_extensions(
    client: &Client,
    paths: &[String],
    purpose: &str,
    requested: &mut BTreeSet<(String, u64)>,
) -> Result<Duration, Code> {
    let holders = client.holders(client.identity().name()).await;
    let holders = holders.map_err(|error| error.code)?;
    let approvals = holders.iter().flat_map(|holder| &holder.approvals);
    let mut pause = CHECK_INTERVAL;
    for approval in approvals.filter(|approval| !approval.refused) {
        let now_ms = client.ask_the_time().await;
        if !approval.expires_soon(now_ms) {
            pause = pause.min(Duration::from_millis(approval.extendable_from_ms() - now_ms) + CLOCK_MARGIN);
            continue;
        }
        let is_covered = |path: &&String| approval.what.iter().any(|item| item.covers("read", path, false));
        for path in paths.iter().filter(is_covered) {
            let request = (path.clone(), approval.until_ms);
            if requested.contains(&request) {
                continue;
            }
            match client.get(path, None, purpose).await {
                Err(error) if error.code == Code::ApprovalMissing => print_or_defer(&format!(
                    "the approval for {path} expires at {} UTC; approvers are asked to extend it",
                    format_short_time(approval.until_ms, now_ms)
                )),
                Err(error) => return Err(error.code),
                // The command does not depend on this approval.
                Ok(_) => {}
            }
            requested.insert(request);
        }
    }
    Ok(pause)
}
