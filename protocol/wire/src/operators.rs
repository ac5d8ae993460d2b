//! The current operators: those of the genesis roster, after each change that enough of the previous ones have signed.

use std::collections::BTreeSet;

use bytes::Bytes;
use symbolon_crypto::Hash;
use symbolon_crypto::provider::Verify;
use symbolon_crypto::sign::VerifyingKey;

use crate::command::{CommandError, ParsedCommand, signing_bytes};
use crate::roster::{Operator, Roster, RosterError, check_counts, parse_operators};
use crate::v1::{self, command_body::Payload};

/// Why a change of operators is refused.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum BadChange {
    /// Not a change of operators.
    #[error("the command does not change operators")]
    OtherKind,
    /// Not a command.
    #[error(transparent)]
    Command(#[from] CommandError),
    /// The change is based on operators that have changed since.
    #[error("the operators were changed since")]
    Outdated,
    /// The operators or the counts are invalid.
    #[error(transparent)]
    Form(#[from] RosterError),
    /// Too few operators have signed. Other signatures do not count.
    #[error("{found} of {needed} operators have signed")]
    Signatures {
        /// Valid signatures of operators.
        found: usize,
        /// Needed signatures.
        needed: u32,
    },
}

/// The operators, and how many of them must sign.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Operators {
    /// All operators.
    pub list: Vec<Operator>,
    /// Signatures for a change of operators (m).
    pub needed: u32,
    /// Signatures for a change of policies.
    pub policy_signatures: u32,
    /// Signatures for a change of identities.
    pub identity_signatures: u32,
    /// Hash of the newest change's body; before the first, that of the roster.
    pub head: Hash,
}

impl Operators {
    /// The operators of the genesis roster.
    #[must_use]
    pub fn of_roster(roster: &Roster) -> Self {
        Self {
            list: roster.operators.clone(),
            needed: roster.operators_needed,
            policy_signatures: roster.policy_signatures,
            identity_signatures: roster.identity_signatures,
            head: roster.hash,
        }
    }

    /// Whether this is an operator's key.
    #[must_use]
    pub fn has(&self, key: &VerifyingKey) -> bool {
        self.list.iter().any(|operator| operator.key == *key)
    }

    /// The operators after a change. The caller checks its signatures.
    ///
    /// # Errors
    /// [`BadChange::Outdated`], [`BadChange::Form`].
    pub fn after(&self, change: &v1::SetOperators, body_hash: Hash) -> Result<Self, BadChange> {
        if change.previous != self.head.as_slice() {
            return Err(BadChange::Outdated);
        }
        let counts = [
            change.operators_needed,
            change.policy_signatures,
            change.identity_signatures,
        ];
        let list = parse_operators(&change.operators)?;
        check_counts(counts, list.len())?;
        Ok(Self {
            list,
            needed: change.operators_needed,
            policy_signatures: change.policy_signatures,
            identity_signatures: change.identity_signatures,
            head: body_hash,
        })
    }

    /// Applies signed changes to the operators of the genesis roster. Each must be signed by the operators before it.
    ///
    /// # Errors
    /// [`BadChange`].
    pub fn follow(roster: &Roster, changes: &[v1::Command], verify: &dyn Verify) -> Result<Self, BadChange> {
        Self::of_roster(roster).through(changes, verify)
    }

    /// Applies signed changes. Each must be signed by the operators before it.
    ///
    /// # Errors
    /// [`BadChange`].
    pub fn through(self, changes: &[v1::Command], verify: &dyn Verify) -> Result<Self, BadChange> {
        let mut operators = self;
        for change in changes {
            let command = ParsedCommand::from_message(change.clone())?;
            let Payload::SetOperators(set) = &command.payload else {
                return Err(BadChange::OtherKind);
            };
            operators.check_signatures(&command, verify)?;
            operators = operators.after(set, command.body_hash())?;
        }
        Ok(operators)
    }

    /// Checks that enough operators have signed a change of operators.
    ///
    /// # Errors
    /// [`BadChange::Signatures`].
    pub fn check_signatures(&self, command: &ParsedCommand, verify: &dyn Verify) -> Result<(), BadChange> {
        let signed = signing_bytes(&command.body_bytes);
        let right = command.signatures.iter().filter_map(|signature| {
            let operator = self
                .list
                .iter()
                .find(|operator| operator.key.fingerprint() == signature.key)?;
            verify.p256(&operator.key, &signed, &signature.signature).ok()?;
            Some(operator.id)
        });
        let found = right.collect::<BTreeSet<_>>().len();
        match u32::try_from(found).is_ok_and(|found| found >= self.needed) {
            true => Ok(()),
            false => Err(BadChange::Signatures {
                found,
                needed: self.needed,
            }),
        }
    }

    /// The change from these operators to `next`.
    #[must_use]
    pub fn change_to(&self, next: &Self) -> v1::SetOperators {
        v1::SetOperators {
            previous: Bytes::copy_from_slice(&self.head),
            operators: next.list.iter().map(Operator::to_message).collect(),
            operators_needed: next.needed,
            policy_signatures: next.policy_signatures,
            identity_signatures: next.identity_signatures,
        }
    }
}
