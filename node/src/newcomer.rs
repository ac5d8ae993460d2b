//! A node that no roster names yet. It asks the running cluster, signs the next roster once operators have put it in, and takes
//! part when that is in force.

use crate::config::Config;
use crate::genesis::is_this_node;
use crate::http;
use crate::rosters;
use crate::run::{self, RunError};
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
use tokio::task::JoinHandle;

/// How often it asks.
const EVERY: Duration = Duration::from_secs(1);
/// Time for one handshake; it takes one at a time.
const PROBE_WITHIN: Duration = Duration::from_secs(2);
/// Its name while it is a stranger. Certificates show no name.
const NAME: &str = "spiffe://symbolon.invalid/newcomer";

/// Waits until a roster with this node is in force; `None` if the node must stop instead.
pub(crate) async fn join(config: &Config, stop: &Stop) -> Result<Option<Rosters>, RunError> {
    let cluster = rosters::cluster(config)?;
    let token = Token::open(config)?;
    token.verify()?;
    let identity = Identity::generate(NAME, &mut rng()?).map_err(|_| RunError::BootKeys)?;
    let identity = Arc::new(identity);
    let (told, waits) = watch::channel(Some(String::new()));
    let health = config.http.as_ref().map(|http| {
        let routes = http::of_waiting(config.node, "joining", waits);
        tokio::spawn(http::serve(routes, http.listen))
    });
    // On the machine of the node that leaves, the port may still be taken.
    let probes = answer_probes(config, &token)
        .inspect_err(|error| tracing::warn!(%error, "operators cannot try this node's address"))
        .ok();
    let found = loop {
        let connecting = Client::connect(cluster.clone(), None, Arc::clone(&identity), Options::default());
        let asked = async {
            let client = connecting.await?;
            let known = Rosters::known(client.rosters(), cluster.genesis(), &symbolon_crypto::provider::AwsLc);
            let next = client.successor().await?;
            Ok::<_, symbolon_client::Error>((client, known, next))
        };
        let asked = tokio::select! {
            () = stop.ordered() => break None,
            asked = asked => asked,
        };
        let waits = match asked {
            Ok((client, Ok(known), next)) => {
                if known.newest().node(config.node).is_some() {
                    break Some(known);
                }
                match next {
                    Some(next) => sign(config, &token, &client, &next).await?,
                    None => format!(
                        "waits until operators take it in: symbolon node replace LOST node-{}.toml",
                        config.node
                    ),
                }
            }
            Ok((_, Err(bad), _)) => bad.to_string(),
            Err(error) => error.in_one_line(),
        };
        let is_new = told.send_if_modified(|now| now.as_ref() != Some(&waits) && now.replace(waits.clone()).is_some());
        if is_new {
            tracing::warn!("{waits}");
            let status = format!("joining: {waits}");
            // Reports the service as started: operators may take longer than a service manager waits. There may be none.
            let _ = sd_notify::notify(&[sd_notify::NotifyState::Status(&status), sd_notify::NotifyState::Ready]);
        }
        tokio::select! {
            () = stop.ordered() => break None,
            () = tokio::time::sleep(EVERY) => {}
        }
    };
    for task in health.into_iter().chain(probes) {
        task.abort();
        // The port is free once the task has ended; its cancellation is expected.
        let _ = task.await;
    }
    let Some(found) = found else { return Ok(None) };
    rosters::keep(&config.data, &found)?;
    Ok(Some(found))
}

/// Proves this node's identity to any client, and does nothing else. `symbolon node replace` uses it to check the address.
fn answer_probes(config: &Config, token: &Token) -> Result<JoinHandle<()>, RunError> {
    let identity = VerifyingKey::parse(&token.root.public_key(&token.identity)?).map_err(|_| RunError::BootKeys)?;
    let leaf = run::leaf_since(0, &identity, token, &SigningKey::generate(&mut rng()?))?;
    let address = config.listen;
    let socket = UdpSocket::bind(address).map_err(|reason| RunError::Listen { address, reason })?;
    let endpoint = run::endpoint(&leaf, &random_secret()?, socket)?;
    Ok(tokio::spawn(async move {
        while let Some(incoming) = endpoint.accept().await {
            if let Ok(Ok(connection)) = tokio::time::timeout(PROBE_WITHIN, incoming).await {
                connection.close(CLOSED_SEALED.into(), b"it has not joined the cluster yet");
            }
        }
    }))
}

/// Signs the next roster if it names this node as it is; says what the node waits for.
async fn sign(config: &Config, token: &Token, client: &Client, next: &Roster) -> Result<String, RunError> {
    let version = next.version;
    let Some(own) = next.node(config.node) else {
        return Ok(format!(
            "roster {version} waits for its nodes, and does not name this one"
        ));
    };
    if let Err(wrong) = is_this_node(config, token, own) {
        return Ok(wrong.to_string());
    }
    let signature = token.root.sign(&token.identity, &roster_signature(&next.hash))?;
    let signed = v1::SuccessorSigned {
        version,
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
