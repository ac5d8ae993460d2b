//! The environment of simulated clients: the simulated clock, and connections over the simulated network.

use crate::environment::Environment;
use crate::net::{IncomingRequest, Net, NoAnswer, Party};
use crate::workload::OPERATOR_CLIENT;
use bytes::Bytes;
use futures::future::BoxFuture;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;
use symbolon_client::simulation::{self, Lost};
use symbolon_client::v1;
use symbolon_crypto::Hash;
use symbolon_wire::Message;

/// A timeout that is longer than any client waits.
const FOREVER: Duration = Duration::from_secs(3_600);
/// The round-trip time that a connection reports to its client.
const RTT: Duration = Duration::from_millis(6);

/// The clock and network that simulated clients use.
pub(crate) struct ClientEnvironment(pub(crate) Arc<Environment>);

struct Connection {
    net: Net,
    client: u16,
    key: Hash,
    node: u16,
    boot: v1::BootKeys,
    /// The last time at which the node was reachable, in milliseconds since the simulation began.
    last_reachable_ms: AtomicU64,
}

impl simulation::World for ClientEnvironment {
    fn wall_ms(&self) -> u64 {
        self.0.start_time.wall_ms()
    }

    fn connect(
        &self,
        host: &str,
        client_key: &Hash,
    ) -> BoxFuture<'static, Option<(Arc<dyn simulation::Line>, v1::Hello)>> {
        let environment = Arc::clone(&self.0);
        let node = environment.node_at(host);
        let key = *client_key;
        let client = environment.agents.get(client_key).copied().unwrap_or(OPERATOR_CLIENT);
        Box::pin(async move {
            let node = node?;
            let hello = environment
                .net
                .ask(Party::Client(client), node, IncomingRequest::Hello, FOREVER)
                .await;
            let hello = v1::Hello::decode(hello.ok()?).ok()?;
            let connection = Connection {
                net: environment.net.clone(),
                client,
                key,
                node,
                boot: hello.boot.clone()?,
                last_reachable_ms: AtomicU64::default(),
            };
            Some((Arc::new(connection) as _, hello))
        })
    }
}

impl simulation::Line for Connection {
    fn exchange(&self, request: Bytes) -> BoxFuture<'_, Result<Vec<u8>, Lost>> {
        Box::pin(async move {
            let incoming = IncomingRequest::Client {
                key: self.key,
                bytes: request,
            };
            let answer = self.net.ask(Party::Client(self.client), self.node, incoming, FOREVER);
            match answer.await {
                Ok(answer) => Ok(answer.to_vec()),
                Err(NoAnswer::Unreachable) => Err(Lost::NotSent),
                Err(NoAnswer::Broken | NoAnswer::Timeout) => Err(Lost::Perhaps),
            }
        })
    }

    fn is_open(&self) -> bool {
        // A node that has restarted resets the connections of its earlier boots, and one that switches to a new roster
        // closes them.
        self.net
            .boot_of(self.node)
            .is_none_or(|current| current.tls_key == self.boot.tls_key && current.roster_hash == self.boot.roster_hash)
    }

    fn received(&self) -> u64 {
        if self.net.is_reachable(self.client, self.node) {
            self.last_reachable_ms.store(self.net.now_ms(), Ordering::Relaxed);
        }
        self.last_reachable_ms.load(Ordering::Relaxed)
    }

    fn rtt(&self) -> Duration {
        RTT
    }
}
