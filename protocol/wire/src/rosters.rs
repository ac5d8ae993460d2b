//! The rosters of a cluster from genesis on (docs/specs/roster.md, "Later rosters").
//!
//! The current operators sign each later roster, which stops nodes from forging one. A majority of the previous
//! roster's nodes also signs it, which stops removed operators, because those nodes know who the current operators are.

use std::collections::BTreeSet;

use bytes::Bytes;
use prost::Message;
use symbolon_crypto::Hash;
use symbolon_crypto::provider::Verify;

use crate::command::ParsedCommand;
use crate::limits::RESPONSE_BYTES_MAX;
use crate::operators::{BadChange, Operators};
use crate::roster::{Operator, Roster, RosterError, decode, verify_signature};
use crate::statements::roster_signature;
use crate::v1;

/// Maximum total size of the rosters in one response, with the operator changes between them. It is half of the
/// response limit, so that the rest of the response always fits.
const STEPS_BYTES_MAX: usize = RESPONSE_BYTES_MAX / 2;

/// The reason why a roster that follows the genesis roster is rejected.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum BadStep {
    /// The roster itself is invalid, or one of its nodes has not signed.
    #[error(transparent)]
    Roster(#[from] RosterError),
    /// One of the operator changes since the previous roster is invalid.
    #[error(transparent)]
    Change(#[from] BadChange),
    /// The roster is not the direct successor of the newest known roster.
    #[error("roster {found} does not follow roster {newest} of this cluster")]
    NotNext {
        /// The version of the rejected roster.
        found: u64,
        /// The version of the newest roster.
        newest: u64,
    },
    /// The roster does not list the current operators.
    #[error("roster {version} does not name the operators in force")]
    OtherOperators {
        /// The version of the rejected roster.
        version: u64,
    },
    /// Too few current operators, or nodes of the previous roster, have signed.
    #[error("{found} of {needed} {who} have signed roster {version}")]
    Signatures {
        /// The version of the rejected roster.
        version: u64,
        /// The group that has too few signatures: "operators" or "earlier nodes".
        who: &'static str,
        /// The number of valid signatures that the rejected roster has from the group `who`.
        found: usize,
        /// The number of required signatures.
        needed: usize,
    },
    /// The roster reuses a node's index for another node. An index belongs to its node permanently, because clients and
    /// logs identify nodes by it.
    #[error("roster {version} gives the index of node {node} to another node")]
    IndexGivenAway {
        /// The version of the rejected roster.
        version: u64,
        /// The reused index.
        node: u16,
    },
}

/// A cluster's verified roster history, from genesis to the newest roster, and its operators.
#[derive(Debug, Clone)]
pub struct Rosters {
    earlier: Vec<Roster>,
    newest: Roster,
    steps: Vec<v1::RosterStep>,
    operators: Operators,
}

impl Rosters {
    /// Starts a history from a verified genesis roster.
    #[must_use]
    pub fn since(genesis: Roster) -> Self {
        let operators = Operators::of_roster(&genesis);
        Self {
            earlier: Vec::new(),
            newest: genesis,
            steps: Vec::new(),
            operators,
        }
    }

    /// Restores a roster history from the output of [`Rosters::encoded`], or from a genesis roster. It verifies every
    /// roster, starting from the pinned hash of genesis.
    ///
    /// # Errors
    /// [`BadStep`].
    pub fn known(encoded: Bytes, pinned: &Hash, verify: &dyn Verify) -> Result<Self, BadStep> {
        let genesis_error = match Roster::genesis(encoded.clone(), Some(pinned), verify) {
            Ok(genesis) => return Ok(Self::since(genesis)),
            Err(genesis_error) => genesis_error,
        };
        let history = v1::KnownRosters::decode(encoded).map_err(|_| genesis_error)?;
        let genesis = history.genesis.unwrap_or_default().encode_to_vec();
        let mut rosters = Self::since(Roster::genesis(genesis.into(), Some(pinned), verify)?);
        for step in &history.steps {
            rosters.follow(step, verify)?;
        }
        Ok(rosters)
    }

    /// Encodes all rosters in the form that [`Rosters::known`] parses. If there is only the genesis roster, returns
    /// that roster's own encoding, which older builds can read too.
    #[must_use]
    pub fn encoded(&self) -> Bytes {
        let genesis = &self.genesis().encoded;
        if self.steps.is_empty() {
            return genesis.clone();
        }
        let history = v1::KnownRosters {
            // Decoding cannot fail, because genesis was decoded from these bytes before.
            genesis: v1::Roster::decode(genesis.clone()).ok(),
            steps: self.steps.clone(),
        };
        history.encode_to_vec().into()
    }

    /// Iterates over all rosters, starting with genesis.
    pub fn all(&self) -> impl Iterator<Item = &Roster> {
        self.earlier.iter().chain([&self.newest])
    }

    /// Returns the first roster.
    #[must_use]
    pub fn genesis(&self) -> &Roster {
        self.earlier.first().unwrap_or(&self.newest)
    }

    /// Returns the newest roster.
    #[must_use]
    pub fn newest(&self) -> &Roster {
        &self.newest
    }

    /// Returns the roster with this hash.
    #[must_use]
    pub fn of_hash(&self, hash: &[u8]) -> Option<&Roster> {
        self.all().find(|roster| roster.hash == hash)
    }

    /// Returns the history after genesis, for others to verify. Each step is a signed roster, with the operator changes
    /// since the previous roster.
    #[must_use]
    pub fn steps(&self) -> &[v1::RosterStep] {
        &self.steps
    }

    /// Returns the signed rosters after `version`, each with the operator changes that preceded it. Returns as many as
    /// fit into one response, but at least one if there is any.
    #[must_use]
    pub fn steps_after(&self, version: u64) -> &[v1::RosterStep] {
        let known = usize::try_from(version).ok().and_then(|known| self.steps.get(known..));
        let later_steps = known.unwrap_or_default();
        let mut bytes = 0;
        let fitting = later_steps.iter().take_while(|step| {
            bytes += step.encoded_len();
            bytes <= STEPS_BYTES_MAX
        });
        let count = fitting.count().max(1).min(later_steps.len());
        later_steps.get(..count).unwrap_or_default()
    }

    /// Returns genesis and the newest roster, as a node presents them to anyone who connects.
    ///
    /// # Errors
    /// [`RosterError::NotCanonical`].
    pub fn shown(&self) -> Result<Vec<v1::Roster>, RosterError> {
        let newest = (!self.earlier.is_empty()).then_some(&self.newest);
        let rosters = [self.genesis()].into_iter().chain(newest);
        let decoded = rosters.map(|roster| v1::Roster::decode(roster.encoded.clone()));
        decoded.collect::<Result<_, _>>().map_err(|_| RosterError::NotCanonical)
    }

    /// Returns the operators as of the time when the newest roster was signed.
    #[must_use]
    pub fn operators(&self) -> &Operators {
        &self.operators
    }

    /// Filters `changes`, a list of commands that change the cluster's operators. Returns those that came after the
    /// newest roster.
    #[must_use]
    pub fn later_changes(&self, changes: &[v1::Command]) -> Vec<v1::Command> {
        let body_hash =
            |change: &v1::Command| ParsedCommand::from_message(change.clone()).map(|command| command.body_hash());
        let last_known = changes
            .iter()
            .position(|change| body_hash(change).is_ok_and(|hash| hash == self.operators.head));
        changes
            .iter()
            .skip(last_known.map_or(0, |last_known| last_known + 1))
            .cloned()
            .collect()
    }

    /// Builds the body of the next roster with these nodes, for operators to sign. `operators` are the current
    /// operators.
    #[must_use]
    pub fn next_body(&self, mut nodes: Vec<v1::RosterNode>, operators: &Operators, created_ms: u64) -> v1::RosterBody {
        nodes.sort_by_key(|node| node.index);
        let newest = &self.newest;
        let copy = Bytes::copy_from_slice;
        let operator_messages = operators.list.iter().map(Operator::to_message);
        v1::RosterBody {
            protocol: crate::PROTOCOL,
            cluster: copy(newest.cluster.bytes()),
            version: newest.version + 1,
            previous: copy(&newest.hash),
            created_ms: created_ms.max(newest.created_ms + 1),
            suite: symbolon_crypto::limits::SUITE.into(),
            threshold: newest.threshold.into(),
            operators: operator_messages.collect(),
            operators_needed: operators.needed,
            policy_signatures: operators.policy_signatures,
            identity_signatures: operators.identity_signatures,
            first_tenant: copy(newest.first_tenant.bytes()),
            nodes,
            operators_head: copy(&operators.head),
        }
    }

    /// Verifies the next roster and appends it to the history. On error, nothing changes.
    ///
    /// # Errors
    /// [`BadStep`].
    pub fn follow(&mut self, step: &v1::RosterStep, verify: &dyn Verify) -> Result<(), BadStep> {
        let (message, next, operators) = self.verify_step(step, verify)?;
        let version = next.version;
        let needed = usize::from(self.newest.threshold);
        let signed_bytes = roster_signature(&next.hash);
        let signing_nodes = self.newest.nodes.iter().filter(|node| {
            let mut signatures = message.nodes.iter().filter(|entry| entry.node == u32::from(node.index));
            signatures.any(|entry| verify_signature(verify, &node.identity, &signed_bytes, &entry.signature).is_some())
        });
        let signer_count = signing_nodes.count();
        if signer_count < needed {
            return Err(BadStep::Signatures {
                version,
                who: "earlier nodes",
                found: signer_count,
                needed,
            });
        }
        next.verify_node_signatures(&message, verify)?;
        self.operators = operators;
        self.steps.push(step.clone());
        self.earlier.push(std::mem::replace(&mut self.newest, next));
        Ok(())
    }

    /// Verifies the next roster, which `step` contains, and returns it without adding it to the roster history. The
    /// nodes' signatures are not checked.
    ///
    /// # Errors
    /// [`BadStep`].
    pub fn successor(&self, step: &v1::RosterStep, verify: &dyn Verify) -> Result<Roster, BadStep> {
        self.verify_step(step, verify).map(|(_, next, _)| next)
    }

    fn verify_step(
        &self,
        step: &v1::RosterStep,
        verify: &dyn Verify,
    ) -> Result<(v1::Roster, Roster, Operators), BadStep> {
        let encoded = step.roster.as_ref().map(Message::encode_to_vec).unwrap_or_default();
        let (message, next) = decode(encoded.into())?;
        let newest = &self.newest;
        let version = next.version;
        let body = v1::RosterBody::decode(message.body.clone()).map_err(|_| RosterError::NotCanonical)?;
        let is_successor = newest.version.checked_add(1) == Some(version)
            && body.previous == newest.hash.as_slice()
            && next.cluster == newest.cluster
            && next.first_tenant == newest.first_tenant
            && next.created_ms >= newest.created_ms;
        if !is_successor {
            return Err(BadStep::NotNext {
                found: version,
                newest: newest.version,
            });
        }
        self.check_indices(&next)?;

        let operators = self.operators.clone().through(&step.changes, verify)?;
        let listed_operators = Operators {
            head: operators.head,
            ..Operators::of_roster(&next)
        };
        if body.operators_head != operators.head.as_slice() || listed_operators != operators {
            return Err(BadStep::OtherOperators { version });
        }

        let signed_bytes = roster_signature(&next.hash);
        let signing_operators = operators.list.iter().filter(|operator| {
            let mut signatures = message
                .operators
                .iter()
                .filter(|entry| entry.operator == operator.id.0.as_slice());
            signatures.any(|entry| verify_signature(verify, &operator.key, &signed_bytes, &entry.signature).is_some())
        });
        let needed = usize::try_from(operators.needed).unwrap_or(usize::MAX);
        let signer_count = signing_operators.count();
        if signer_count < needed {
            return Err(BadStep::Signatures {
                version,
                who: "operators",
                found: signer_count,
                needed,
            });
        }
        Ok((message, next, operators))
    }

    fn check_indices(&self, next: &Roster) -> Result<(), BadStep> {
        let earlier_nodes = self.all().flat_map(|roster| &roster.nodes);
        let known_identities: BTreeSet<(u16, &[u8])> = earlier_nodes
            .map(|node| (node.index, node.identity.spki().as_slice()))
            .collect();
        let reassigned = next.nodes.iter().find(|node| {
            let mut same_index = known_identities.iter().filter(|(index, _)| *index == node.index);
            same_index.any(|(_, key)| *key != node.identity.spki().as_slice())
        });
        reassigned.map_or(Ok(()), |node| {
            Err(BadStep::IndexGivenAway {
                version: next.version,
                node: node.index,
            })
        })
    }
}
