//! Builds the roster history of a simulated cluster. Every cluster has changed twice before its run begins, by one node
//! and one operator each time. Clients pin its first roster, and must verify the steps to the newest.

use crate::error::RunError;
use crate::grants::SecretRef;
use crate::workload::connect_with_rosters;
use crate::world::{World, simulate};
use bytes::Bytes;
use prost::Message;
use std::sync::Arc;
use symbolon_client::Error;
use symbolon_crypto::enc::sha256;
use symbolon_crypto::provider::Portable;
use symbolon_crypto::sign::SigningKey;
use symbolon_state::testing::{Author, TestCluster as Fixture, sign};
use symbolon_wire::command::encode_body;
use symbolon_wire::ids::ClusterId;
use symbolon_wire::operators::{BadChange, Operators};
use symbolon_wire::roster::{Roster, RosterError};
use symbolon_wire::rosters::{BadStep, Rosters};
use symbolon_wire::statements::{roster_hash, roster_signature};
use symbolon_wire::v1::{self, command_body::Payload};

/// How a roster is forged.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Forgery {
    /// Only one current operator has signed, although two must.
    OneSignature,
    /// An operator who was removed has signed in place of the newest one.
    ByRemoved,
}

/// The roster history up to the newest roster, and two forged steps that would bring in an unauthorized node.
pub(crate) struct Succession {
    pub(crate) rosters: Arc<Rosters>,
    one_signature: v1::RosterStep,
    by_removed: v1::RosterStep,
}

impl Succession {
    /// Returns the genuine roster steps, followed by the forged step for `forgery`.
    pub(crate) fn forged_steps(&self, forgery: Forgery) -> Vec<v1::RosterStep> {
        let forged = match forgery {
            Forgery::OneSignature => &self.one_signature,
            Forgery::ByRemoved => &self.by_removed,
        };
        let honest = self.rosters.steps().iter();
        honest.chain([forged]).cloned().collect()
    }
}

/// Generates a roster history in which earlier nodes and operators are replaced, one at a time, by those of `fixture`.
pub(crate) fn generate_history(fixture: &mut Fixture) -> Result<Succession, BadStep> {
    let removed_first = fixture.unregistered_author();
    let removed_last = fixture.unregistered_author();
    let n = u32::try_from(fixture.nodes.len()).unwrap_or_default();
    let other_nodes = [n + 2, n + 1, n + 3].map(|index| (index, SigningKey::generate(&mut fixture.rng)));
    let [first_operator, second_operator] = fixture.operators.as_slice() else {
        return Err(BadChange::OtherKind.into());
    };
    let nodes: Vec<_> = (1..)
        .zip(&fixture.nodes)
        .map(|(index, keys)| (index, &keys.identity))
        .collect();
    let [at_genesis, at_first, forged_nodes] = other_nodes.each_ref().map(|(index, key)| {
        let staying = nodes.iter().take(nodes.len() - 1).copied();
        staying.chain([(*index, key)]).collect()
    });

    let mut draft = Draft::from_roster(&fixture.roster, at_genesis)?;
    draft.body.operators = vec![roster_entry(&removed_first), roster_entry(&removed_last)];
    let genesis = draft.signed_by(&[&removed_first, &removed_last]).encode_to_vec();
    let mut rosters = Rosters::since(Roster::genesis(genesis.into(), None, &Portable)?);

    let changes = draft.replace_operator(rosters.operators(), 0, first_operator, &[&removed_first, &removed_last]);
    draft.follow(rosters.newest(), at_first);
    let roster = Some(draft.signed_by(&[first_operator, &removed_last]));
    rosters.follow(&v1::RosterStep { changes, roster }, &Portable)?;

    let changes = draft.replace_operator(
        rosters.operators(),
        1,
        second_operator,
        &[first_operator, &removed_last],
    );
    draft.follow(rosters.newest(), nodes.clone());
    let roster = Some(draft.signed_by(&[first_operator, second_operator]));
    rosters.follow(&v1::RosterStep { changes, roster }, &Portable)?;

    draft.follow(rosters.newest(), forged_nodes);
    let forged = |signers: &[&Author]| v1::RosterStep {
        changes: Vec::new(),
        roster: Some(draft.signed_by(signers)),
    };
    Ok(Succession {
        one_signature: forged(&[first_operator]),
        by_removed: forged(&[first_operator, &removed_last]),
        rosters: Arc::new(rosters),
    })
}

/// Connects a client that knows only the first roster, while the nodes in `forging` show it a forged one. Returns the
/// result of the client's first request.
///
/// # Errors
/// [`RunError`] if the cluster does not start.
pub fn connect_new_client(seed: u64, forgery: Forgery, forging: &[u16]) -> Result<Result<(), Error>, RunError> {
    simulate(seed, None, async {
        let World {
            environment: site,
            agents,
            client_guard: clients,
            ..
        } = World::start(seed, 1, None, None).await?;
        for node in forging {
            site.forged_steps
                .lock()
                .insert(*node, site.succession.forged_steps(forgery));
        }
        let identity = agents
            .first()
            .map(|agent| Arc::clone(&agent.identity))
            .ok_or_else(|| RunError::Client("no agent".to_owned()))?;
        let request = async {
            let client = connect_with_rosters(&site, identity, None).await?;
            client
                .latest_version(&SecretRef { folder: 0, secret: 0 }.path())
                .await
                .map(drop)
        };
        let result = request.await;
        drop(clients);
        Ok(result)
    })?
}

fn copy(bytes: &[u8]) -> Bytes {
    Bytes::copy_from_slice(bytes)
}

fn roster_entry(operator: &Author) -> v1::Operator {
    v1::Operator {
        id: copy(operator.id.bytes()),
        key: copy(operator.key.verifying_key().spki()),
        name: format!("spiffe://sim/operator/{}", hex::encode(operator.id.bytes())),
    }
}

/// A roster that is being built and is not signed yet.
struct Draft<'a> {
    cluster: ClusterId,
    body: v1::RosterBody,
    nodes: Vec<(u32, &'a SigningKey)>,
}

impl<'a> Draft<'a> {
    /// Creates a draft for `nodes`, with the regions and addresses of `roster`.
    fn from_roster(roster: &Roster, nodes: Vec<(u32, &'a SigningKey)>) -> Result<Self, RosterError> {
        let decoded = v1::Roster::decode(roster.encoded.clone());
        let body = decoded.and_then(|roster| v1::RosterBody::decode(roster.body));
        let body = body.map_err(|_| RosterError::NotCanonical)?;
        let mut draft = Self {
            cluster: roster.cluster,
            body,
            nodes: Vec::new(),
        };
        draft.set_nodes(nodes);
        Ok(draft)
    }

    fn set_nodes(&mut self, nodes: Vec<(u32, &'a SigningKey)>) {
        for (entry, (index, key)) in self.body.nodes.iter_mut().zip(&nodes) {
            entry.index = *index;
            entry.identity_key = copy(key.verifying_key().spki());
        }
        self.nodes = nodes;
    }

    /// Turns the draft into the successor of `newest`, with the given nodes.
    fn follow(&mut self, newest: &Roster, nodes: Vec<(u32, &'a SigningKey)>) {
        self.body.version = newest.version + 1;
        self.body.previous = copy(&newest.hash);
        self.set_nodes(nodes);
    }

    /// Replaces the operator at `position` with `replacement`, and returns the command for that change, signed by
    /// `signers`.
    fn replace_operator(
        &mut self,
        operators: &Operators,
        position: usize,
        replacement: &Author,
        signers: &[&Author],
    ) -> Vec<v1::Command> {
        if let Some(entry) = self.body.operators.get_mut(position) {
            *entry = roster_entry(replacement);
        }
        let change = v1::SetOperators {
            previous: copy(&operators.head),
            operators: self.body.operators.clone(),
            operators_needed: operators.needed,
            policy_signatures: operators.policy_signatures,
            identity_signatures: operators.identity_signatures,
        };
        let author = signers.iter().map(|author| author.id).next();
        let payload = Payload::SetOperators(change);
        let body = encode_body(
            self.cluster,
            author.unwrap_or(replacement.id),
            &[0; 32],
            u64::MAX,
            payload,
        );
        self.body.operators_head = copy(&sha256(&body));
        vec![sign(body, signers)]
    }

    fn signed_by(&self, operators: &[&Author]) -> v1::Roster {
        let body = Bytes::from(self.body.encode_to_vec());
        let statement = roster_signature(&roster_hash(&body));
        let operators = operators.iter().map(|operator| v1::OperatorSignature {
            operator: copy(operator.id.bytes()),
            signature: copy(&operator.key.sign(&statement)),
        });
        let nodes = self.nodes.iter().map(|(node, key)| v1::NodeSignature {
            node: *node,
            signature: copy(&key.sign(&statement)),
        });
        v1::Roster {
            operators: operators.collect(),
            nodes: nodes.collect(),
            body,
        }
    }
}
