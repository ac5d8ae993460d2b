//! Replaces lost nodes with new machines. It simulates `symbolon node replace`, `symbolon operator override`, and
//! `symbolon-node` on a machine that joins.

use super::Operator;
use crate::cluster::Cluster;
use crate::environment::spare_address;
use crate::limits::{COMMAND_TTL, SUBMIT_TIMEOUT};
use crate::world::unregistered_identity;
use bytes::Bytes;
use std::sync::Arc;
use std::time::Duration;
use symbolon_client::{Client, Endpoint, Identity, Options};
use symbolon_crypto::provider::AwsLc;
use symbolon_crypto::sealing::SealingKeyPair;
use symbolon_crypto::secret::Secret;
use symbolon_node_core::succession::store_learned_rosters;
use symbolon_wire::Message;
use symbolon_wire::roster::{Node, Roster};
use symbolon_wire::rosters::Rosters;
use symbolon_wire::statements::{roster_hash, roster_signature};
use symbolon_wire::v1::{self, command_body::Payload};

/// How often operators and new machines poll the progress of a replacement.
const POLL_INTERVAL: Duration = Duration::from_secs(1);

impl Operator {
    /// Replaces the nodes `lost` with the machines `joining`. Returns once the new roster is active and the new nodes
    /// have been started.
    pub(crate) async fn replace(&self, cluster: &Arc<Cluster>, lost: &[u16], joining: &[u16]) {
        let join_tasks = joining.iter().map(|node| {
            let joined = join(Arc::clone(cluster), *node, self.client.endpoint());
            tokio::spawn(joined)
        });
        let join_tasks: Vec<_> = join_tasks.collect();
        let mut step = None;
        let has_all = |roster: &Roster| joining.iter().all(|node| roster.node(*node).is_some());
        while !has_all(self.client.roster()) {
            tokio::time::sleep(POLL_INTERVAL).await;
            let signed = matches!(self.client.successor().await, Ok(Some(next)) if has_all(&next));
            // With this answer, the client may have learned that the change is done.
            if has_all(self.client.roster()) {
                break;
            }
            let given_up = lost.iter().filter(|node| signed || cluster.destroyed().contains(node));
            self.continue_without(given_up.copied().collect()).await;
            if signed {
                continue;
            }
            if step.is_none() {
                step = self.draft_roster(cluster, lost, joining);
            }
            if let Some(drafted) = &step
                && self.client.propose_successor(drafted.clone()).await.is_err()
            {
                step = None;
            }
        }
        for task in join_tasks {
            // A panic shows in the end: the node is not there.
            let _ = task.await;
        }
        cluster.replace(lost, joining);
        for node in joining {
            cluster.start(*node).await;
        }
    }

    /// Builds the next roster, signed by all operators. Each new machine is in the region of the node that it replaces.
    fn draft_roster(&self, cluster: &Cluster, lost: &[u16], joining: &[u16]) -> Option<v1::RosterStep> {
        let roster = self.client.roster();
        let lost_nodes = lost.iter().filter_map(|node| roster.node(*node));
        let entries = lost_nodes.zip(joining).filter_map(|(lost_node, node)| {
            let machine = cluster.machines.get(node)?;
            let sealing = SealingKeyPair::from_seed(&Secret::fill(|seed: &mut [u8; 32]| *seed = machine.seed));
            Some(v1::RosterNode {
                index: (*node).into(),
                identity_key: machine.identity.verifying_key().spki().to_vec().into(),
                sealing_key: sealing.public_key().to_bytes().to_vec().into(),
                region: lost_node.region.clone(),
                address: spare_address(*node),
            })
        });
        let staying = roster.nodes.iter().filter(|node| !lost.contains(&node.index));
        let nodes = staying.map(Node::to_message).chain(entries).collect();
        let rosters = Rosters::known(self.client.rosters(), self.client.endpoint().genesis(), &AwsLc).ok()?;
        // The operators stay the same throughout a run.
        let body = rosters.next_body(nodes, rosters.operators(), self.client.now_ms());
        let body = Bytes::from(body.encode_to_vec());
        let statement = roster_signature(&roster_hash(&body));
        let signed = self.identities.iter().map(|identity| {
            Some(v1::OperatorSignature {
                operator: identity.principal().bytes().to_vec().into(),
                signature: identity.sign(&statement).ok()?.to_vec().into(),
            })
        });
        let roster = v1::Roster {
            operators: signed.collect::<Option<_>>()?,
            nodes: Vec::new(),
            body,
        };
        Some(v1::RosterStep {
            changes: Vec::new(),
            roster: Some(roster),
        })
    }

    /// Lets restarted nodes continue without the nodes in `lost`.
    async fn continue_without(&self, lost: Vec<u16>) {
        let answers = self.client.status().await;
        let booting = answers.iter().filter_map(|(node, answer)| {
            let status = answer.as_ref().ok().filter(|status| status.state == "booting")?;
            Some(v1::BootRef {
                node: (*node).into(),
                boot_counter: status.boot_counter,
            })
        });
        let boots: Vec<v1::BootRef> = booting.collect();
        if boots.is_empty() || lost.is_empty() {
            return;
        }
        let without = lost.into_iter().map(u32::from).collect();
        let payload = Payload::GoOn(v1::GoOn { without, boots });
        let mut command = self.client.build_command(payload, COMMAND_TTL);
        let signed = self
            .identities
            .iter()
            .try_for_each(|identity| symbolon_client::sign_command(&mut command, identity));
        if signed.is_ok() {
            // Nodes that do not wait any more refuse it.
            self.client.go_on(&command).await;
        }
    }
}

/// Joins the cluster as a new machine: signs the roster that names the machine, and returns once that roster is active.
async fn join(cluster: Arc<Cluster>, node: u16, endpoint: Endpoint) {
    let Ok(identity) = unregistered_identity(cluster.environment.seed, node) else {
        return;
    };
    while !try_join(&cluster, node, &endpoint, &identity).await.unwrap_or(false) {
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

/// Makes one attempt to join. If the active roster names the machine, stores all rosters on it and returns true.
/// Otherwise signs the proposed roster if that names the machine.
async fn try_join(
    cluster: &Cluster,
    node: u16,
    endpoint: &Endpoint,
    identity: &Arc<Identity>,
) -> Result<bool, Box<dyn std::error::Error + Send + Sync>> {
    let Some(machine) = cluster.machines.get(&node) else {
        return Ok(false);
    };
    let options = Options {
        write_within: SUBMIT_TIMEOUT,
        ..Options::default()
    };
    let client = Client::connect(endpoint.clone(), None, Arc::clone(identity), options).await?;
    let rosters = Rosters::known(client.rosters(), endpoint.genesis(), &AwsLc)?;
    if rosters.newest().node(node).is_some() {
        let store = machine.open_store(&cluster.environment)?;
        return Ok(store_learned_rosters(&store, &cluster.environment.succession.rosters, rosters.steps()).await?);
    }
    if let Some(next) = client.successor().await?
        && next.node(node).is_some()
    {
        let signature = machine.identity.sign(&roster_signature(&next.hash));
        let signed = v1::SuccessorSigned {
            build_level: symbolon_state::levels::max_supported(),
            version: next.version,
            signature: Some(v1::NodeSignature {
                node: node.into(),
                signature: signature.to_vec().into(),
            }),
        };
        client.sign_successor(signed).await?;
    }
    Ok(false)
}
