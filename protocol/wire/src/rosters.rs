//! The rosters of a cluster from genesis on (docs/specs/roster.md, "Later rosters").
//!
//! The operators then in force sign a later roster, which stops nodes from making one up. A majority of the nodes before it
//! signs too, which stops removed operators: those nodes know who is in force.

use std::collections::BTreeSet;

use bytes::Bytes;
use prost::Message;
use symbolon_crypto::Hash;
use symbolon_crypto::provider::Verify;

use crate::command::ParsedCommand;
use crate::limits::RESPONSE_BYTES_MAX;
use crate::operators::{BadChange, Operators};
use crate::roster::{Operator, Roster, RosterError, check, decode};
use crate::statements::roster_signature;
use crate::v1;

/// Steps that one answer holds: half of it, so that the rest always fits.
const STEPS_BYTES_MAX: usize = RESPONSE_BYTES_MAX / 2;

/// Why a later roster is refused.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum BadStep {
    /// The roster itself is invalid, or one of its nodes has not signed.
    #[error(transparent)]
    Roster(#[from] RosterError),
    /// A change of operators on the way to it is invalid.
    #[error(transparent)]
    Change(#[from] BadChange),
    /// It does not follow the newest roster.
    #[error("roster {found} does not follow roster {newest} of this cluster")]
    NotNext {
        /// Its version.
        found: u64,
        /// The version of the newest roster.
        newest: u64,
    },
    /// It does not name the operators in force.
    #[error("roster {version} does not name the operators in force")]
    OtherOperators {
        /// Its version.
        version: u64,
    },
    /// Too few operators in force, or nodes of the roster before, have signed.
    #[error("{found} of {needed} {who} have signed roster {version}")]
    Signatures {
        /// Its version.
        version: u64,
        /// "operators" or "earlier nodes".
        who: &'static str,
        /// Valid signatures.
        found: usize,
        /// Needed signatures.
        needed: usize,
    },
    /// An index stays with its node for ever, because clients and logs name nodes by it.
    #[error("roster {version} gives the index of node {node} to another node")]
    IndexGivenAway {
        /// Its version.
        version: u64,
        /// The index.
        node: u16,
    },
}

/// All rosters until the newest, each verified, and the operators in force.
#[derive(Debug, Clone)]
pub struct Rosters {
    earlier: Vec<Roster>,
    newest: Roster,
    steps: Vec<v1::RosterStep>,
    operators: Operators,
}

impl Rosters {
    /// Begins with a verified genesis roster.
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

    /// Reads what [`Rosters::encoded`] gave, or a genesis roster, and verifies it from the pinned hash.
    ///
    /// # Errors
    /// [`BadStep`].
    pub fn known(encoded: Bytes, pinned: &Hash, verify: &dyn Verify) -> Result<Self, BadStep> {
        let bad = match Roster::genesis(encoded.clone(), Some(pinned), verify) {
            Ok(genesis) => return Ok(Self::since(genesis)),
            Err(bad) => bad,
        };
        let known = v1::KnownRosters::decode(encoded).map_err(|_| bad)?;
        let genesis = known.genesis.unwrap_or_default().encode_to_vec();
        let mut rosters = Self::since(Roster::genesis(genesis.into(), Some(pinned), verify)?);
        for step in &known.steps {
            rosters.follow(step, verify)?;
        }
        Ok(rosters)
    }

    /// All rosters, for [`Rosters::known`]. If there is only genesis, these are its own bytes, which every build reads.
    #[must_use]
    pub fn encoded(&self) -> Bytes {
        let genesis = &self.genesis().encoded;
        if self.steps.is_empty() {
            return genesis.clone();
        }
        let known = v1::KnownRosters {
            // It was decoded from these bytes before.
            genesis: v1::Roster::decode(genesis.clone()).ok(),
            steps: self.steps.clone(),
        };
        known.encode_to_vec().into()
    }

    /// Genesis first.
    pub fn all(&self) -> impl Iterator<Item = &Roster> {
        self.earlier.iter().chain([&self.newest])
    }

    /// The first one.
    #[must_use]
    pub fn genesis(&self) -> &Roster {
        self.earlier.first().unwrap_or(&self.newest)
    }

    /// The newest one.
    #[must_use]
    pub fn newest(&self) -> &Roster {
        &self.newest
    }

    /// The roster with this hash.
    #[must_use]
    pub fn of_hash(&self, hash: &[u8]) -> Option<&Roster> {
        self.all().find(|roster| roster.hash == hash)
    }

    /// What leads from genesis to the newest, for others to verify.
    #[must_use]
    pub fn steps(&self) -> &[v1::RosterStep] {
        &self.steps
    }

    /// Those steps that lead on from the roster of this version, as many as fit into one answer, at least one.
    #[must_use]
    pub fn steps_after(&self, version: u64) -> &[v1::RosterStep] {
        let known = usize::try_from(version).ok().and_then(|known| self.steps.get(known..));
        let later = known.unwrap_or_default();
        let mut bytes = 0;
        let fitting = later.iter().take_while(|step| {
            bytes += step.encoded_len();
            bytes <= STEPS_BYTES_MAX
        });
        let count = fitting.count().max(1).min(later.len());
        later.get(..count).unwrap_or_default()
    }

    /// Genesis and the newest, as a node shows them to whoever connects.
    ///
    /// # Errors
    /// [`RosterError::NotCanonical`].
    pub fn shown(&self) -> Result<Vec<v1::Roster>, RosterError> {
        let newest = (!self.earlier.is_empty()).then_some(&self.newest);
        let shown = [self.genesis()].into_iter().chain(newest);
        let decoded = shown.map(|roster| v1::Roster::decode(roster.encoded.clone()));
        decoded.collect::<Result<_, _>>().map_err(|_| RosterError::NotCanonical)
    }

    /// The operators who were in force when the newest roster was signed.
    #[must_use]
    pub fn operators(&self) -> &Operators {
        &self.operators
    }

    /// Those of all changes of operators that came after the newest roster.
    #[must_use]
    pub fn later_changes(&self, changes: &[v1::Command]) -> Vec<v1::Command> {
        let head =
            |change: &v1::Command| ParsedCommand::from_message(change.clone()).map(|command| command.body_hash());
        let known = changes
            .iter()
            .position(|change| head(change).is_ok_and(|head| head == self.operators.head));
        changes
            .iter()
            .skip(known.map_or(0, |known| known + 1))
            .cloned()
            .collect()
    }

    /// The next roster with these nodes, for operators to sign. `operators` are those in force now.
    #[must_use]
    pub fn next_body(&self, mut nodes: Vec<v1::RosterNode>, operators: &Operators, created_ms: u64) -> v1::RosterBody {
        nodes.sort_by_key(|node| node.index);
        let newest = &self.newest;
        let copy = Bytes::copy_from_slice;
        let listed = operators.list.iter().map(Operator::to_message);
        v1::RosterBody {
            protocol: crate::PROTOCOL,
            cluster: copy(newest.cluster.bytes()),
            version: newest.version + 1,
            previous: copy(&newest.hash),
            created_ms: created_ms.max(newest.created_ms + 1),
            suite: symbolon_crypto::limits::SUITE.into(),
            threshold: newest.threshold.into(),
            operators: listed.collect(),
            operators_needed: operators.needed,
            policy_signatures: operators.policy_signatures,
            identity_signatures: operators.identity_signatures,
            first_tenant: copy(newest.first_tenant.bytes()),
            nodes,
            operators_head: copy(&operators.head),
        }
    }

    /// Verifies the next roster and takes it. After an error nothing has changed.
    ///
    /// # Errors
    /// [`BadStep`].
    pub fn follow(&mut self, step: &v1::RosterStep, verify: &dyn Verify) -> Result<(), BadStep> {
        let (message, next, operators) = self.next(step, verify)?;
        let (version, needed) = (next.version, usize::from(self.newest.threshold));
        let signed = roster_signature(&next.hash);
        let by_nodes = self.newest.nodes.iter().filter(|node| {
            let mut by = message.nodes.iter().filter(|by| by.node == u32::from(node.index));
            by.any(|by| check(verify, &node.identity, &signed, &by.signature).is_some())
        });
        let found = by_nodes.count();
        if found < needed {
            return Err(BadStep::Signatures {
                version,
                who: "earlier nodes",
                found,
                needed,
            });
        }
        next.check_nodes(&message, verify)?;
        self.operators = operators;
        self.steps.push(step.clone());
        self.earlier.push(std::mem::replace(&mut self.newest, next));
        Ok(())
    }

    /// Verifies everything about the next roster but the signatures of nodes.
    ///
    /// # Errors
    /// [`BadStep`].
    pub fn successor(&self, step: &v1::RosterStep, verify: &dyn Verify) -> Result<Roster, BadStep> {
        self.next(step, verify).map(|(_, next, _)| next)
    }

    fn next(&self, step: &v1::RosterStep, verify: &dyn Verify) -> Result<(v1::Roster, Roster, Operators), BadStep> {
        let encoded = step.roster.as_ref().map(Message::encode_to_vec).unwrap_or_default();
        let (message, next) = decode(encoded.into())?;
        let newest = &self.newest;
        let version = next.version;
        let body = v1::RosterBody::decode(message.body.clone()).map_err(|_| RosterError::NotCanonical)?;
        let follows = newest.version.checked_add(1) == Some(version)
            && body.previous == newest.hash.as_slice()
            && next.cluster == newest.cluster
            && next.first_tenant == newest.first_tenant
            && next.created_ms >= newest.created_ms;
        if !follows {
            return Err(BadStep::NotNext {
                found: version,
                newest: newest.version,
            });
        }
        self.check_indices(&next)?;

        let operators = self.operators.clone().through(&step.changes, verify)?;
        let named = Operators {
            head: operators.head,
            ..Operators::of_roster(&next)
        };
        if body.operators_head != operators.head.as_slice() || named != operators {
            return Err(BadStep::OtherOperators { version });
        }
        let signed = roster_signature(&next.hash);
        let by_operators = operators.list.iter().filter(|operator| {
            let mut by = message
                .operators
                .iter()
                .filter(|by| by.operator == operator.id.0.as_slice());
            by.any(|by| check(verify, &operator.key, &signed, &by.signature).is_some())
        });
        let needed = usize::try_from(operators.needed).unwrap_or(usize::MAX);
        let found = by_operators.count();
        if found < needed {
            return Err(BadStep::Signatures {
                version,
                who: "operators",
                found,
                needed,
            });
        }
        Ok((message, next, operators))
    }

    fn check_indices(&self, next: &Roster) -> Result<(), BadStep> {
        let earlier = self.all().flat_map(|roster| &roster.nodes);
        let known: BTreeSet<(u16, &[u8])> = earlier
            .map(|node| (node.index, node.identity.spki().as_slice()))
            .collect();
        let given_away = next.nodes.iter().find(|node| {
            let mut of_index = known.iter().filter(|(index, _)| *index == node.index);
            of_index.any(|(_, key)| *key != node.identity.spki().as_slice())
        });
        given_away.map_or(Ok(()), |node| {
            Err(BadStep::IndexGivenAway {
                version: next.version,
                node: node.index,
            })
        })
    }
}
