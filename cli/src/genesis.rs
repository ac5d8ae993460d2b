//! A draft of the genesis roster that collects signatures. Its format is validated from the start, so that nobody signs
//! a roster that would be rejected later. Once everyone has signed, it becomes a [`Roster`] by passing the same check
//! that every client and node runs.

use bytes::Bytes;
use symbolon_cli_common::failure::{Error, local};
use symbolon_client::Identity;
use symbolon_crypto::Hash;
use symbolon_crypto::provider::AwsLc;
use symbolon_wire::limits::ROSTER_BYTES_MAX;
use symbolon_wire::roster::{Roster, RosterError};
use symbolon_wire::statements::roster_signature;
use symbolon_wire::{Code, Message, v1};

/// A well-formed genesis roster that may still lack signatures.
#[derive(Debug)]
pub(crate) struct Draft {
    message: v1::Roster,
    body: v1::RosterBody,
    hash: Hash,
}

impl Draft {
    /// Creates a draft of the genesis roster from `body`, without signatures.
    pub(crate) fn propose(body: &v1::RosterBody) -> Result<Self, Error> {
        let message = v1::Roster {
            body: body.encode_to_vec().into(),
            operators: Vec::new(),
            nodes: Vec::new(),
        };
        Self::from_message(message)
    }

    /// Parses a draft of the genesis roster. Its signatures are kept, but only [`Draft::finish`] verifies them.
    pub(crate) fn parse(encoded: Bytes) -> Result<Self, Error> {
        if encoded.len() > ROSTER_BYTES_MAX {
            return Err(to_cli_error(&RosterError::TooLarge { bytes: encoded.len() }));
        }
        let message = v1::Roster::decode(encoded).map_err(|_| to_cli_error(&RosterError::NotCanonical))?;
        Self::from_message(message)
    }

    fn from_message(message: v1::Roster) -> Result<Self, Error> {
        let hash = Roster::check_body(message.body.clone()).map_err(|error| to_cli_error(&error))?;
        let body =
            v1::RosterBody::decode(message.body.clone()).map_err(|_| to_cli_error(&RosterError::NotCanonical))?;
        Ok(Self { message, body, hash })
    }

    /// Returns the content of this draft of the genesis roster. It is unverified until [`Draft::finish`].
    pub(crate) fn body(&self) -> &v1::RosterBody {
        &self.body
    }

    /// Returns the hash of the roster's body, which clients will pin.
    pub(crate) fn hash(&self) -> &Hash {
        &self.hash
    }

    /// Fails if `identity` is not one of the roster's operators.
    pub(crate) fn check_operator(&self, identity: &Identity) -> Result<(), Error> {
        let id = identity.principal();
        let is_operator = self.body.operators.iter().any(|operator| {
            operator.id == id.bytes().as_slice() && operator.key == identity.spki() && operator.name == identity.name()
        });
        if !is_operator {
            let names: Vec<&str> = self
                .body
                .operators
                .iter()
                .map(|operator| operator.name.as_str())
                .collect();
            return Err(Error::new(
                Code::BadSignature,
                format!("{} is not an operator of this roster", identity.name()),
            )
            .because(format!("its operators are {}", names.join(", ")))
            .next("choose the operator's identity with --identity"));
        }
        Ok(())
    }

    /// Adds or replaces the signature of one of the roster's operators.
    pub(crate) fn sign(&mut self, identity: &Identity) -> Result<(), Error> {
        self.check_operator(identity)?;
        let id = identity.principal();
        let signature = identity.sign(&roster_signature(&self.hash));
        let signature = signature.map_err(|error| local(format!("the identity: {error}")))?;
        self.message
            .operators
            .retain(|existing| existing.operator != id.bytes().as_slice());
        self.message.operators.push(v1::OperatorSignature {
            operator: Bytes::copy_from_slice(id.bytes()),
            signature: Bytes::copy_from_slice(&signature),
        });
        self.message.operators.sort_by(|a, b| a.operator.cmp(&b.operator));
        Ok(())
    }

    /// Returns the names of the operators that have not signed yet, followed by those of the nodes that have not signed
    /// yet.
    pub(crate) fn missing_signers(&self) -> Vec<String> {
        let operators = self.body.operators.iter();
        let operators = operators.filter(|operator| {
            !self
                .message
                .operators
                .iter()
                .any(|signature| signature.operator == operator.id)
        });
        let nodes = self.body.nodes.iter();
        let nodes = nodes.filter(|node| !self.message.nodes.iter().any(|signature| signature.node == node.index));
        let names = operators.map(|operator| operator.name.clone());
        names.chain(nodes.map(|node| format!("node {}", node.index))).collect()
    }

    /// Encodes the roster with the signatures collected so far.
    pub(crate) fn encode(&self) -> Bytes {
        self.message.encode_to_vec().into()
    }

    /// Returns the genesis roster once everyone has signed. The error names the first missing or invalid signature.
    pub(crate) fn finish(&self) -> Result<Roster, Error> {
        Roster::genesis(self.encode(), None, &AwsLc).map_err(|error| to_cli_error(&error))
    }
}

/// Converts a roster validation error into a CLI error with the matching code.
fn to_cli_error(error: &RosterError) -> Error {
    let code = match error {
        RosterError::TooLarge { .. } => Code::TooLarge,
        RosterError::Unknown { .. } => Code::UnknownVersion,
        RosterError::BadSignature { .. } => Code::BadSignature,
        _ => Code::Malformed,
    };
    let cli_error = Error::new(code, error.to_string());
    match code {
        Code::Malformed => cli_error.next("symbolon init --help   (if the roster came as a file, ask for it again)"),
        _ => cli_error,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use symbolon_crypto::sealing::SealingKeyPair;
    use symbolon_crypto::secret::Secret;

    fn identity(name: &str) -> Identity {
        Identity::generate(&format!("spiffe://acme/operator/{name}"), &mut rand::rng()).unwrap()
    }

    fn node(index: u32) -> v1::RosterNode {
        v1::RosterNode {
            index,
            region: format!("r{index}"),
            identity_key: Bytes::copy_from_slice(identity("node").spki()),
            sealing_key: sealing_key(),
            address: format!("127.0.0.1:{}", 7600 + index),
        }
    }

    /// Generates an X-Wing public key.
    fn sealing_key() -> Bytes {
        let seed = Secret::random(&mut rand::rng());
        SealingKeyPair::from_seed(&seed).public_key().to_bytes().to_vec().into()
    }

    fn body(operators: &[&Identity]) -> v1::RosterBody {
        let operator = |identity: &&Identity| v1::Operator {
            id: Bytes::copy_from_slice(identity.principal().bytes()),
            key: Bytes::copy_from_slice(identity.spki()),
            name: identity.name().to_owned(),
        };
        v1::RosterBody {
            protocol: symbolon_wire::PROTOCOL,
            cluster: vec![1; 16].into(),
            created_ms: 1,
            suite: 1,
            threshold: 2,
            operators: operators.iter().map(operator).collect(),
            operators_needed: 1,
            policy_signatures: 1,
            identity_signatures: 1,
            first_tenant: vec![2; 16].into(),
            nodes: (1..=3).map(node).collect(),
            ..v1::RosterBody::default()
        }
    }

    #[test]
    fn those_who_have_not_signed_are_named() {
        let (ada, bob) = (identity("ada"), identity("bob"));
        let mut draft = Draft::propose(&body(&[&ada, &bob])).unwrap();
        draft.sign(&bob).unwrap();
        let reparsed = Draft::parse(draft.encode()).unwrap();
        assert_eq!(
            reparsed.missing_signers(),
            ["spiffe://acme/operator/ada", "node 1", "node 2", "node 3"]
        );
        assert_eq!(reparsed.finish().unwrap_err().code, Code::BadSignature);
    }

    #[test]
    fn someone_who_is_no_operator_cannot_sign() {
        let (ada, eve) = (identity("ada"), identity("eve"));
        let mut draft = Draft::propose(&body(&[&ada])).unwrap();
        let error = draft.sign(&eve).unwrap_err();
        assert!(
            error.to_string().contains("operators are spiffe://acme/operator/ada"),
            "{error}"
        );
    }

    #[test]
    fn two_nodes_in_one_region_of_three_are_refused_before_anyone_signs() {
        let ada = identity("ada");
        let mut invalid_body = body(&[&ada]);
        invalid_body.nodes[1].region = "r1".to_owned();
        assert!(Draft::propose(&invalid_body).unwrap_err().to_string().contains("r1"));
    }
}
