//! Tracks the current operators. They start as those of the genesis roster, and each change must be signed by enough of
//! the operators before it.

use std::collections::BTreeSet;

use bytes::Bytes;
use symbolon_crypto::Hash;
use symbolon_crypto::provider::Verify;
use symbolon_crypto::sign::VerifyingKey;

use crate::command::{CommandError, ParsedCommand, signing_bytes};
use crate::roster::{Operator, Roster, RosterError, check_signature_counts, parse_operators};
use crate::v1::{self, command_body::Payload};

/// The reason why a change of operators is rejected.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum BadChange {
    /// The command is not a change of operators.
    #[error("the command does not change operators")]
    OtherKind,
    /// The command is malformed.
    #[error(transparent)]
    Command(#[from] CommandError),
    /// The change is based on an earlier set of operators, which has been replaced since.
    #[error("the operators were changed since")]
    Outdated,
    /// The new list of operators, or a required number of signatures, is invalid.
    #[error(transparent)]
    Form(#[from] RosterError),
    /// Too few operators have signed. Other signatures do not count.
    #[error("{found} of {needed} operators have signed")]
    Signatures {
        /// The number of valid operator signatures.
        found: usize,
        /// The number of required signatures.
        needed: u32,
    },
}

/// The cluster's operators, and the numbers of their signatures that changes require.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Operators {
    /// All operators.
    pub list: Vec<Operator>,
    /// The number of operators who must sign a change to the list of operators.
    pub needed: u32,
    /// The number of signatures required to change the policies.
    pub policy_signatures: u32,
    /// The number of signatures required to change identities.
    pub identity_signatures: u32,
    /// The hash of the body of the newest change of operators, or the roster's hash if there was no change yet. The
    /// next change must refer to it.
    pub head: Hash,
}

impl Operators {
    /// Returns the operators that a roster lists.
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

    /// Returns whether this key belongs to an operator.
    #[must_use]
    pub fn has(&self, key: &VerifyingKey) -> bool {
        self.list.iter().any(|operator| operator.key == *key)
    }

    /// Returns the operators that result from applying `change`. The caller must verify the change's signatures.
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
        check_signature_counts(counts, list.len())?;
        Ok(Self {
            list,
            needed: change.operators_needed,
            policy_signatures: change.policy_signatures,
            identity_signatures: change.identity_signatures,
            head: body_hash,
        })
    }

    /// Applies signed `changes`, in order, to the operators of the genesis roster, and returns the resulting operators.
    /// Each change needs enough signatures from those who were operators just before it.
    ///
    /// # Errors
    /// [`BadChange`].
    pub fn follow(roster: &Roster, changes: &[v1::Command], verify: &dyn Verify) -> Result<Self, BadChange> {
        Self::of_roster(roster).through(changes, verify)
    }

    /// Applies signed `changes` to these operators, in order, and returns the result. Each change needs enough
    /// signatures from those who were operators just before it.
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
        let signed_bytes = signing_bytes(&command.body_bytes);
        let valid_signers = command.signatures.iter().filter_map(|signature| {
            let operator = self
                .list
                .iter()
                .find(|operator| operator.key.fingerprint() == signature.key)?;
            verify.p256(&operator.key, &signed_bytes, &signature.signature).ok()?;
            Some(operator.id)
        });
        let signer_count = valid_signers.collect::<BTreeSet<_>>().len();
        match u32::try_from(signer_count).is_ok_and(|count| count >= self.needed) {
            true => Ok(()),
            false => Err(BadChange::Signatures {
                found: signer_count,
                needed: self.needed,
            }),
        }
    }

    /// Builds the message that changes these operators to `next`.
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
