//! Asks approvers for an extension before an approval expires, while the command still has its access.

use std::collections::BTreeSet;
use std::convert::Infallible;
use std::time::Duration;

use futures::future::pending;
use symbolon_cli_common::times::format_short_time;
use symbolon_client::voucher::marked;
use symbolon_client::{CertificateRequest, Client, Error, Rights};
use symbolon_wire::Code;
use symbolon_wire::certificates::OWN_PATH;
use symbolon_wire::rights::EXTENSION_MARK;
use symbolon_wire::signing::token_path;

use crate::child::print_or_defer;

/// The longest pause between two checks for access approvals that are about to expire. It can be long, because nodes
/// report a new approval immediately.
const CHECK_INTERVAL: Duration = Duration::from_secs(600);
/// The pause before access approvals are checked again, after the nodes did not answer.
const RETRY_INTERVAL: Duration = Duration::from_secs(10);
/// The margin that is added when waiting for an approval to near its expiry, because this machine knows the cluster's
/// time only approximately.
const CLOCK_MARGIN: Duration = Duration::from_secs(1);

/// Something that a run requests again and again, and that may need an approval.
pub(super) enum Renewed {
    /// The secret at this path: a proxied key, or the role of a lease.
    Secret(String),
    /// A token for the audience of this name.
    Token(String),
    /// The certificate of the run.
    Certificate,
}

impl Renewed {
    /// Returns the action and the path that an approval must cover.
    fn access(&self) -> (&'static str, String) {
        match self {
            Self::Secret(path) => ("read", path.clone()),
            Self::Token(audience) => ("issue", token_path(audience)),
            Self::Certificate => ("issue", OWN_PATH.to_owned()),
        }
    }

    async fn request(&self, client: &Client, purpose: &str) -> Result<(), Error> {
        match self {
            Self::Secret(path) => client.get(path, None, purpose).await.map(drop),
            Self::Token(audience) => client.issue_token(audience, purpose).await.map(drop),
            Self::Certificate => {
                let request = CertificateRequest {
                    purpose,
                    ..CertificateRequest::default()
                };
                let now_s = client.certificate_time_s().await?;
                client.certificate_terms(request, now_s).await.map(drop)
            }
        }
    }
}

/// Watches the temporary access approvals that cover `renewed`. Before an approval expires, asks the approvers once to
/// extend it.
pub(super) async fn request_before_expiry(
    client: &Client,
    permissions: Option<&Rights>,
    renewed: &[Renewed],
    purpose: &str,
) -> Infallible {
    // Jobs get no approvals.
    let Some(mut permissions) = permissions.filter(|_| client.login().is_none()).cloned() else {
        pending::<Infallible>().await
    };
    let purpose = marked(purpose, EXTENSION_MARK);
    let mut requested = BTreeSet::new();
    loop {
        let pause = match request_due_extensions(client, renewed, &purpose, &mut requested).await {
            Ok(pause) => pause,
            // Nodes of an earlier build have no approvals, and a suspended agent has none that count.
            Err(Code::Malformed | Code::UnknownVersion | Code::UnknownKey | Code::Denied) => CHECK_INTERVAL,
            Err(_) => RETRY_INTERVAL,
        };
        permissions.changed(pause).await;
    }
}

/// Asks for an extension of each approval for `renewed` that is about to expire. Returns the time until the next such
/// request is due. `requested` holds the path and expiry of each approval whose extension was already requested.
async fn request_due_extensions(
    client: &Client,
    renewed: &[Renewed],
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
        for item in renewed {
            let (action, path) = item.access();
            let is_covered = approval
                .what
                .iter()
                .any(|approved| approved.covers(action, &path, false));
            let request = (path.clone(), approval.until_ms);
            if !is_covered || requested.contains(&request) {
                continue;
            }
            match item.request(client, purpose).await {
                Err(error) if error.code == Code::ApprovalMissing => print_or_defer(&format!(
                    "the approval for {path} expires at {} UTC; approvers are asked to extend it",
                    format_short_time(approval.until_ms, now_ms)
                )),
                Err(error) => return Err(error.code),
                // The command does not depend on this approval.
                Ok(()) => {}
            }
            requested.insert(request);
        }
    }
    Ok(pause)
}
