//! What surrounds clients: the simulated clock, and connections over the simulated network.

use crate::environment::Site;
use crate::net::{IncomingRequest, Net, NoAnswer, Party};
use crate::workload::OPERATORS;
use bytes::Bytes;
use futures::future::BoxFuture;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;
use symbolon_client::simulation::{self, Lost};
use symbolon_client::v1;
use symbolon_crypto::Hash;
use symbolon_wire::Message;

/// Longer than any client waits.
const FOREVER: Duration = Duration::from_secs(3_600);
/// A round trip, as a client estimates it.
const RTT: Duration = Duration::from_millis(6);

/// The clients' world.
pub(crate) struct Surroundings(pub(crate) Arc<Site>);

struct Line {
    net: Net,
    client: u16,
    key: Hash,
    node: u16,
    boot: v1::BootKeys,
    /// When the node could last be heard, ms since the epoch.
    heard_ms: AtomicU64,
}

impl simulation::World for Surroundings {
    fn wall_ms(&self) -> u64 {
        self.0.epoch.wall_ms()
    }

    fn connect(
        &self,
        host: &str,
        client_key: &Hash,
    ) -> BoxFuture<'static, Option<(Arc<dyn simulation::Line>, v1::Hello)>> {
        let site = Arc::clone(&self.0);
        let node = site.node_at(host);
        let key = *client_key;
        let client = site.agents.get(client_key).copied().unwrap_or(OPERATORS);
        Box::pin(async move {
            let node = node?;
            let hello = site
                .net
                .ask(Party::Client(client), node, IncomingRequest::Hello, FOREVER)
                .await;
            let hello = v1::Hello::decode(hello.ok()?).ok()?;
            let line = Line {
                net: site.net.clone(),
                client,
                key,
                node,
                boot: hello.boot.clone()?,
                heard_ms: AtomicU64::default(),
            };
            Some((Arc::new(line) as _, hello))
        })
    }
}

impl simulation::Line for Line {
    fn exchange(&self, request: Bytes) -> BoxFuture<'_, Result<Vec<u8>, Lost>> {
        Box::pin(async move {
            let asked = IncomingRequest::Client {
                key: self.key,
                bytes: request,
            };
            let answer = self.net.ask(Party::Client(self.client), self.node, asked, FOREVER);
            match answer.await {
                Ok(answer) => Ok(answer.to_vec()),
                Err(NoAnswer::Unreachable) => Err(Lost::NotSent),
                Err(NoAnswer::Broken | NoAnswer::Timeout) => Err(Lost::Perhaps),
            }
        })
    }

    fn is_open(&self) -> bool {
        // A node that has restarted resets the connections of its earlier boots, and one that goes on among other nodes closes them.
        self.net
            .boot_of(self.node)
            .is_none_or(|now| now.tls_key == self.boot.tls_key && now.roster_hash == self.boot.roster_hash)
    }

    fn received(&self) -> u64 {
        if self.net.connects(self.client, self.node) {
            self.heard_ms.store(self.net.now_ms(), Ordering::Relaxed);
        }
        self.heard_ms.load(Ordering::Relaxed)
    }

    fn rtt(&self) -> Duration {
        RTT
    }
}
