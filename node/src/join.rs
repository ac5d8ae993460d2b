//! Joins a node that no roster names yet. It polls the running cluster, signs the next roster once operators have added
//! it, and takes part when that roster becomes active.

use crate::config::Config;
use crate::genesis::check_own_entry;
use crate::http;
use crate::rosters;
use crate::run::{self, RunError};
use crate::sealed::release_socket;
use crate::stop::Stop;
use crate::token::{Token, random_secret, rng};
use bytes::Bytes;
use std::net::UdpSocket;
use std::sync::Arc;
use std::time::Duration;
use symbolon_client::{Client, Identity, Options};
use symbolon_crypto::sign::{SigningKey, VerifyingKey};
use symbolon_wire::frame::CLOSED_SEALED;
use symbolon_wire::roster::Roster;
use symbolon_wire::rosters::Rosters;
use symbolon_wire::statements::roster_signature;
use symbolon_wire::v1;
use tokio::sync::watch;
use tokio::task::{JoinHandle, JoinSet};

/// How often a joining node asks the cluster whether operators have added it to a roster.
const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// The handshake timeout for an incoming connection that tests whether this joining node is reachable at its address.
/// Such connections are answered one at a time.
const PROBE_TIMEOUT: Duration = Duration::from_secs(2);
/// The name with which the joining node connects to the cluster as an unregistered client. Certificates do not show it.
const CLIENT_NAME: &str = "spiffe://symbolon.invalid/newcomer";

/// Waits until a roster that names this node is active. Returns `None` if the node must stop instead.
pub(crate) async fn join(config: &Config, stop: &Stop) -> Result<Option<Rosters>, RunError> {
    let cluster = rosters::cluster_endpoint(config)?;
    let token = Token::open(config)?;
    token.verify()?;
    let identity = Identity::generate(CLIENT_NAME, &mut rng()?).map_err(|_| RunError::BootKeys)?;
    let identity = Arc::new(identity);
    let (reason_sender, wait_reason) = watch::channel(Some(String::new()));
    let health = config.http.as_ref().map(|http| {
        let routes = http::waiting_routes(config.node, "joining", wait_reason);
        tokio::spawn(http::serve(routes, http.listen))
    });
    // On the machine of the node that is being replaced, the port may still be in use.
    let (probes, endpoint) = answer_probes(config, &token)
        .inspect_err(|error| tracing::warn!(%error, "operators cannot test this node's address"))
        .ok()
        .unzip();
    let joined = loop {
        let connecting = Client::connect(cluster.clone(), None, Arc::clone(&identity), Options::default());
        let response = async {
            let client = connecting.await?;
            let rosters = Rosters::known(client.rosters(), cluster.genesis(), &symbolon_crypto::provider::AwsLc);
            let next_roster = client.successor().await?;
            Ok::<_, symbolon_client::Error>((client, rosters, next_roster))
        };
        let response = tokio::select! {
            () = stop.requested() => break None,
            response = response => response,
        };
        let wait_reason = match response {
            Ok((client, ..)) if client.is_roster_disputed() => {
                "waits until the cluster's nodes agree on a roster: symbolon status".to_owned()
            }
            Ok((client, Ok(rosters), next_roster)) => {
                if rosters.newest().node(config.node).is_some() {
                    break Some(rosters);
                }
                match next_roster {
                    Some(roster) => sign_next_roster(config, &token, &client, &roster).await?,
                    None => format!(
                        "waits until operators take it in: symbolon node replace LOST node-{}.toml",
                        config.node
                    ),
                }
            }
            Ok((_, Err(error), _)) => error.to_string(),
            Err(error) => error.in_one_line(),
        };
        let is_new = reason_sender.send_if_modified(|current| {
            current.as_ref() != Some(&wait_reason) && current.replace(wait_reason.clone()).is_some()
        });
        if is_new {
            tracing::warn!("{wait_reason}");
            let status = format!("joining: {wait_reason}");
            // Report the service as started, because operators may take longer than a service manager waits. The error
            // is ignored because there may be no service manager.
            let _ = sd_notify::notify(&[sd_notify::NotifyState::Status(&status), sd_notify::NotifyState::Ready]);
        }
        tokio::select! {
            () = stop.requested() => break None,
            () = tokio::time::sleep(POLL_INTERVAL) => {}
        }
    };
    for task in health.into_iter().chain(probes) {
        task.abort();
        // The port is free once the task has ended; its cancellation is expected.
        let _ = task.await;
    }
    let Some(joined) = joined else { return Ok(None) };
    if let Some(endpoint) = endpoint {
        release_socket(endpoint, JoinSet::new())
            .await
            .map_err(RunError::Runtime)?;
    }
    rosters::save(&config.data, &joined)?;
    Ok(Some(joined))
}

/// Spawns a task that completes the TLS handshake with any client, which proves this node's identity, and then closes
/// the connection. `symbolon node replace` uses it to check the address.
fn answer_probes(config: &Config, token: &Token) -> Result<(JoinHandle<()>, quinn::Endpoint), RunError> {
    let identity = VerifyingKey::parse(&token.root.public_key(&token.identity)?).map_err(|_| RunError::BootKeys)?;
    let leaf = run::issue_certificate_valid_from(0, &identity, token, &SigningKey::generate(&mut rng()?))?;
    let address = config.listen;
    let socket = UdpSocket::bind(address).map_err(|reason| RunError::Listen { address, reason })?;
    let endpoint = run::endpoint(&leaf, &random_secret()?, socket)?;
    let listener = endpoint.clone();
    let task = tokio::spawn(async move {
        while let Some(incoming) = listener.accept().await {
            if let Ok(Ok(connection)) = tokio::time::timeout(PROBE_TIMEOUT, incoming).await {
                connection.close(CLOSED_SEALED.into(), b"it has not joined the cluster yet");
            }
        }
    });
    Ok((task, endpoint))
}

/// Signs the next roster if it describes this node correctly. Returns a description of what the node is waiting for.
async fn sign_next_roster(config: &Config, token: &Token, client: &Client, next: &Roster) -> Result<String, RunError> {
    let version = next.version;
    let Some(own_entry) = next.node(config.node) else {
        return Ok(format!(
            "roster {version} waits for its nodes, and does not name this one"
        ));
    };
    if let Err(mismatch) = check_own_entry(config, token, own_entry) {
        return Ok(mismatch.to_string());
    }
    let signature = token.root.sign(&token.identity, &roster_signature(&next.hash))?;
    let signed = v1::SuccessorSigned {
        version,
        build_level: symbolon_state::levels::max_supported(),
        signature: Some(v1::NodeSignature {
            node: config.node.into(),
            signature: Bytes::copy_from_slice(&signature),
        }),
    };
    Ok(match client.sign_successor(signed).await {
        Ok(()) => format!("has signed roster {version}, and waits for the other nodes' signatures"),
        Err(error) => error.in_one_line(),
    })
}
