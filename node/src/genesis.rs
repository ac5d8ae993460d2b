//! A node's part in creating a cluster: its public entry, and its signature on the roster.

use crate::config::Config;
use crate::run::RunError;
use crate::token::Token;
use bytes::Bytes;
use prost::Message;
use symbolon_crypto::enc::sha256;
use symbolon_crypto::provider::AwsLc;
use symbolon_wire::roster::{Node, Roster, RosterDraft, RosterError};
use symbolon_wire::statements::roster_signature;
use symbolon_wire::v1;

/// An error in preparing a node or in signing the genesis roster.
#[derive(Debug, thiserror::Error)]
pub(crate) enum GenesisError {
    /// The HSM token or the configuration cannot be used.
    #[error(transparent)]
    Run(#[from] RunError),
    /// The roster is invalid, so the node does not sign it.
    #[error(
        "node {node} does not sign this roster: {reason}. All operators must sign it first: symbolon init sign FILE"
    )]
    InvalidRoster {
        /// This node's index.
        node: u16,
        /// The reason why the roster is invalid.
        reason: RosterError,
    },
}

/// Generates the node's keys, and returns its entry for the roster, which holds only public data. If `new_token` is
/// set, initializes the HSM token first.
pub(crate) fn prepare(config: &Config, new_token: bool) -> Result<String, GenesisError> {
    if new_token {
        Token::initialize(config).map_err(RunError::from)?;
    }
    let token = Token::open(config).map_err(RunError::from)?;
    let (identity, sealing) = token.prepare(&config.data).map_err(RunError::from)?;
    Ok(format!(
        "# Node {} of a Symbolon cluster: public, for `symbolon init`.\n# Fingerprints, as `symbolon init sign` shows them: identity {}, sealing {}\nindex = {}\nregion = {:?}\naddress = {:?}\nidentity_key = \"{}\"\nsealing_key = \"{}\"\n",
        config.node,
        hex::encode(sha256(&identity)),
        hex::encode(sha256(&sealing)),
        config.node,
        config.region,
        config.advertised_address(),
        hex::encode(identity),
        hex::encode(sealing),
    ))
}

/// Signs the genesis roster as this node. First checks the operators' signatures, the nodes' placement in regions, the
/// roster's sizes and order, and this node's own entry.
pub(crate) fn sign(config: &Config, encoded: Bytes) -> Result<Vec<u8>, GenesisError> {
    let invalid_roster = |reason| GenesisError::InvalidRoster {
        node: config.node,
        reason,
    };
    let draft = RosterDraft::parse(encoded, &AwsLc).map_err(invalid_roster)?;
    let token = Token::open(config).map_err(RunError::from)?;
    token.verify().map_err(RunError::from)?;
    let entry = draft.node(config.node).ok_or(RunError::EntryMismatch {
        node: config.node,
        field: "index",
    })?;
    check_own_entry(config, &token, entry)?;
    let signature = token
        .root
        .sign(&token.identity, &roster_signature(&draft.hash()))
        .map_err(RunError::from)?;
    let signed = v1::NodeSignature {
        node: config.node.into(),
        signature: Bytes::copy_from_slice(&signature),
    };
    Ok(draft.with_node(signed).encode_to_vec())
}

/// Checks that a roster entry matches this node's keys, region and address. This works only before the node's first
/// start.
pub(crate) fn check_own_entry(config: &Config, token: &Token, entry: &Node) -> Result<(), RunError> {
    let mismatch = |field| {
        Err(RunError::EntryMismatch {
            node: config.node,
            field,
        })
    };
    if token.root.public_key(&token.identity)? != entry.identity.spki() {
        return mismatch("identity key");
    }
    if entry.region != config.region {
        return mismatch("region");
    }
    if entry.address != config.advertised_address() {
        return mismatch("address");
    }
    if entry.sealing_key.as_ref() != token.sealing_key(&config.data)?.as_slice() {
        return mismatch("sealing key");
    }
    Ok(())
}

/// Returns the `symbolon://` address of the cluster with the encoded genesis `roster`. Returns `None` until all
/// operators and nodes have signed that roster.
pub(crate) fn address(roster: Vec<u8>) -> Option<String> {
    let roster = Roster::genesis(roster.into(), None, &AwsLc).ok()?;
    let hosts: Vec<&str> = roster.nodes.iter().map(|node| node.address.as_str()).collect();
    let genesis = hex::encode(roster.hash);
    Some(format!("symbolon://{}?genesis={genesis}", hosts.join(",")))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::run::epoch_keys;
    use rand_core::SeedableRng;
    use std::sync::Arc;
    use symbolon_crypto::provider::AwsLc;
    use symbolon_crypto::secret::Secret;
    use symbolon_store::{MemoryDisk, Options, Store};

    #[tokio::test]
    async fn a_node_that_is_prepared_again_shows_the_same_entry_until_it_has_run() {
        let folder = tempfile::tempdir().unwrap();
        let text = "node = 1\ndata = \"data\"\nlisten = \"127.0.0.1:7601\"\nregion = \"north\"\ndevelopment = true\n\
                    [token]\nkind = \"software\"\nfolder = \"token\"\n";
        let file = folder.path().join("node.toml");
        std::fs::write(&file, text).unwrap();
        let config = Config::read(&file).unwrap();
        assert_eq!(prepare(&config, false).unwrap(), prepare(&config, false).unwrap());

        let token = Token::open(&config).unwrap();
        let rng = Box::new(rand_chacha::ChaCha20Rng::from_seed([1; 32]));
        let state_key = Secret::fill(|bytes: &mut [u8; 32]| bytes.fill(7));
        let store =
            Store::open_in_memory(&MemoryDisk::default(), Options::new(state_key, Arc::new(AwsLc), rng)).unwrap();
        let keys = config.data.join("keys");
        let before = std::fs::read(&keys).unwrap();
        for first_start_was_interrupted in [false, true] {
            if first_start_was_interrupted {
                std::fs::write(&keys, &before).unwrap();
            }
            epoch_keys(&config, &store, &token, 0).await.unwrap();
            let error = prepare(&config, false).unwrap_err();
            assert!(error.to_string().contains("already belongs to a cluster"), "{error}");
        }
        std::fs::remove_file(keys).unwrap();
        let error = prepare(&config, false).unwrap_err();
        assert!(error.to_string().contains("symbolon-node restore"), "{error}");
    }
}
