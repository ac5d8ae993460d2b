//! Every simulated cluster has changed twice before its run begins: one node and one operator each time. Clients pin its
//! first roster, and must find the way to the newest.

use crate::error::RunError;
use crate::grants::Key;
use crate::workload::join;
use crate::world::{World, simulate};
use bytes::Bytes;
use prost::Message;
use std::sync::Arc;
use symbolon_client::Error;
use symbolon_crypto::enc::sha256;
use symbolon_crypto::provider::Portable;
use symbolon_crypto::sign::SigningKey;
use symbolon_state::testing::{Author, World as Fixture, sign};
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
    /// One operator in force has signed, where two must.
    OneSignature,
    /// An operator who was removed has signed in place of the newest one.
    ByRemoved,
}

/// The way to the newest roster, and two forged steps from there to a node of nobody's.
pub(crate) struct Succession {
    pub(crate) rosters: Arc<Rosters>,
    one_signature: v1::RosterStep,
    by_removed: v1::RosterStep,
}

impl Succession {
    /// The steps that a node shows if it forges one.
    pub(crate) fn forged(&self, forgery: Forgery) -> Vec<v1::RosterStep> {
        let forged = match forgery {
            Forgery::OneSignature => &self.one_signature,
            Forgery::ByRemoved => &self.by_removed,
        };
        let honest = self.rosters.steps().iter();
        honest.chain([forged]).cloned().collect()
    }
}

/// Draws nodes and operators who were replaced, one at a time, by those of `today`.
pub(crate) fn before(today: &mut Fixture) -> Result<Succession, BadStep> {
    let gone_first = today.stranger();
    let gone_last = today.stranger();
    let n = u32::try_from(today.nodes.len()).unwrap_or_default();
    let other_nodes = [n + 2, n + 1, n + 3].map(|index| (index, SigningKey::generate(&mut today.rng)));
    let [one, two] = today.operators.as_slice() else {
        return Err(BadChange::OtherKind.into());
    };
    let nodes: Vec<_> = (1..)
        .zip(&today.nodes)
        .map(|(index, keys)| (index, &keys.identity))
        .collect();
    let [at_genesis, at_first, forged_nodes] = other_nodes.each_ref().map(|(index, key)| {
        let staying = nodes.iter().take(nodes.len() - 1).copied();
        staying.chain([(*index, key)]).collect()
    });

    let mut draft = Draft::of(&today.roster, at_genesis)?;
    draft.body.operators = vec![listed(&gone_first), listed(&gone_last)];
    let genesis = draft.signed_by(&[&gone_first, &gone_last]).encode_to_vec();
    let mut rosters = Rosters::since(Roster::genesis(genesis.into(), None, &Portable)?);

    let changes = draft.replace(rosters.operators(), 0, one, &[&gone_first, &gone_last]);
    draft.follow(rosters.newest(), at_first);
    let roster = Some(draft.signed_by(&[one, &gone_last]));
    rosters.follow(&v1::RosterStep { changes, roster }, &Portable)?;

    let changes = draft.replace(rosters.operators(), 1, two, &[one, &gone_last]);
    draft.follow(rosters.newest(), nodes.clone());
    let roster = Some(draft.signed_by(&[one, two]));
    rosters.follow(&v1::RosterStep { changes, roster }, &Portable)?;

    draft.follow(rosters.newest(), forged_nodes);
    let forged = |signers: &[&Author]| v1::RosterStep {
        changes: Vec::new(),
        roster: Some(draft.signed_by(signers)),
    };
    Ok(Succession {
        one_signature: forged(&[one]),
        by_removed: forged(&[one, &gone_last]),
        rosters: Arc::new(rosters),
    })
}

/// Connects a client that knows only the first roster, while these nodes show it a forged one, and lets it ask something.
///
/// # Errors
/// [`RunError`] if the cluster does not start.
pub fn newcomer(seed: u64, forgery: Forgery, forging: &[u16]) -> Result<Result<(), Error>, RunError> {
    simulate(seed, None, async {
        let World {
            site, agents, clients, ..
        } = World::start(seed, 1, None, None).await?;
        for node in forging {
            site.forged.lock().insert(*node, site.succession.forged(forgery));
        }
        let identity = agents
            .first()
            .map(|agent| Arc::clone(&agent.identity))
            .ok_or_else(|| RunError::Client("no agent".to_owned()))?;
        let asked = async {
            let client = join(&site, identity, None).await?;
            client
                .latest_version(&Key { folder: 0, secret: 0 }.path())
                .await
                .map(drop)
        };
        let answered = asked.await;
        drop(clients);
        Ok(answered)
    })?
}

fn copy(bytes: &[u8]) -> Bytes {
    Bytes::copy_from_slice(bytes)
}

fn listed(operator: &Author) -> v1::Operator {
    v1::Operator {
        id: copy(operator.id.bytes()),
        key: copy(operator.key.verifying_key().spki()),
        name: format!("spiffe://sim/operator/{}", hex::encode(operator.id.bytes())),
    }
}

/// A roster in the making.
struct Draft<'a> {
    cluster: ClusterId,
    body: v1::RosterBody,
    nodes: Vec<(u32, &'a SigningKey)>,
}

impl<'a> Draft<'a> {
    /// With the regions and addresses of `roster`.
    fn of(roster: &Roster, nodes: Vec<(u32, &'a SigningKey)>) -> Result<Self, RosterError> {
        let decoded = v1::Roster::decode(roster.encoded.clone());
        let body = decoded.and_then(|roster| v1::RosterBody::decode(roster.body));
        let body = body.map_err(|_| RosterError::NotCanonical)?;
        let mut draft = Self {
            cluster: roster.cluster,
            body,
            nodes: Vec::new(),
        };
        draft.name(nodes);
        Ok(draft)
    }

    fn name(&mut self, nodes: Vec<(u32, &'a SigningKey)>) {
        for (listed, (index, key)) in self.body.nodes.iter_mut().zip(&nodes) {
            listed.index = *index;
            listed.identity_key = copy(key.verifying_key().spki());
        }
        self.nodes = nodes;
    }

    /// Makes it the roster after `newest`.
    fn follow(&mut self, newest: &Roster, nodes: Vec<(u32, &'a SigningKey)>) {
        self.body.version = newest.version + 1;
        self.body.previous = copy(&newest.hash);
        self.name(nodes);
    }

    /// Replaces the operator at `place`, as `signers` sign it.
    fn replace(&mut self, operators: &Operators, place: usize, by: &Author, signers: &[&Author]) -> Vec<v1::Command> {
        if let Some(place) = self.body.operators.get_mut(place) {
            *place = listed(by);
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
        let body = encode_body(self.cluster, author.unwrap_or(by.id), &[0; 32], u64::MAX, payload);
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
