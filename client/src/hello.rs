//! Verifies the node's first message on a connection, which holds the roster chain and the boot statement
//! (docs/specs/release.md). These checks decide whether the other end is the node that the roster names.

use crate::error::{Error, Misdeed};
use bytes::Bytes;
use symbolon_crypto::Hash;
use symbolon_crypto::provider::{AwsLc, Verify};
use symbolon_crypto::sign::{Ed25519VerifyingKey, VerifyingKey};
use symbolon_wire::command::{CommandError, fixed};
use symbolon_wire::roster::{Roster, RosterError};
use symbolon_wire::rosters::Rosters;
use symbolon_wire::statements::{Signer, roster_hash};
use symbolon_wire::{Message, PROTOCOL, v1};

/// The reason why a node's first message is rejected.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum BadHello {
    /// The node speaks another protocol version.
    #[error("it speaks protocol {found}; this build speaks {PROTOCOL}")]
    Protocol {
        /// The protocol version that the node names.
        found: u32,
    },
    /// The message contains no roster.
    #[error("it presented no roster")]
    NoRoster,
    /// The roster does not verify.
    #[error(transparent)]
    Roster(#[from] RosterError),
    /// The roster is another cluster's, or an earlier one than the client knows.
    #[error("it presented roster {found}, not the one of this cluster")]
    OtherRoster {
        /// The hash of the node's roster, in hex.
        found: String,
    },
    /// The node's first message shows that the cluster's nodes have changed since genesis, but its roster is not the
    /// newest one that this client knows.
    #[error("the cluster's nodes have changed: it shows {count} other roster after genesis")]
    LaterRosters {
        /// The number of rosters after genesis in the message.
        count: usize,
    },
    /// The statement that certifies the public keys of the node's current boot is missing or invalid.
    #[error(transparent)]
    Boot(#[from] BadBoot),
    /// The connection uses a different TLS key than the one that is certified for the node's boot.
    #[error("the TLS key of its boot statement does not match the connection")]
    TlsKey,
    /// The node has shown a later boot before. Either its first message is a replay, or the server is an old copy of
    /// the node.
    #[error("it shows boot {found}; boot {seen} was seen before")]
    OlderBoot {
        /// The boot counter that the node shows.
        found: u64,
        /// The highest boot counter seen from this node.
        seen: u64,
    },
}

/// The reason why a boot statement is rejected. A boot statement lists the public keys of one boot, and is signed with
/// the node's identity key.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum BadBoot {
    /// There is no boot statement.
    #[error("the boot statement is missing")]
    Missing,
    /// The boot statement belongs to another node.
    #[error("the boot statement belongs to node {found}")]
    OtherNode {
        /// The index of the node that the boot statement names.
        found: u32,
    },
    /// The boot statement names a different roster than the expected one.
    #[error("the boot statement belongs to another roster")]
    OtherRoster,
    /// A field of the boot statement has the wrong length.
    #[error(transparent)]
    Field(#[from] CommandError),
    /// A public key in the boot statement cannot be parsed.
    #[error("the {which} key of the boot statement does not parse")]
    Key {
        /// The kind of key: "signing", "TLS" or "checkpoint".
        which: &'static str,
    },
    /// The boot statement is not signed by the node's identity key from the roster.
    #[error("the boot statement is not signed by the identity key that the roster names")]
    Signature,
    /// The feature level that the boot statement announces is not signed by the boot's signing key.
    #[error("the feature level is not signed by the boot's signing key")]
    FeatureSignature,
}

/// The verified public keys of one boot (one run of a node's process). Only [`Boot::verify`] creates one.
#[derive(Debug, Clone)]
pub struct Boot {
    /// The cluster, node and boot counter that identify this boot in its signatures.
    pub signer: Signer,
    /// The public key that verifies this boot's replies, and its statements about the hash of the replicated log.
    pub signing_key: VerifyingKey,
    /// The TLS key of the boot's connections.
    pub tls_key: VerifyingKey,
    /// The public key that verifies this boot's checkpoints, which state the size and Merkle root of an audit log.
    pub checkpoint_key: Ed25519VerifyingKey,
    /// The encoded statement in which the node's identity key certifies these keys. Third parties can verify it.
    pub statement: Bytes,
}

impl Boot {
    /// Verifies the statement that certifies the public keys of one boot of `node`, and returns those keys. The
    /// statement names the roster under which it was made, which must be among `rosters`.
    pub(crate) fn verify_under(rosters: &Rosters, node: u16, statement: &v1::BootKeys) -> Result<Self, BadBoot> {
        let roster = rosters.of_hash(&statement.roster_hash).ok_or(BadBoot::OtherRoster)?;
        Self::verify(roster, node, statement)
    }

    /// Checks that `statement` belongs to `node`, was made under `roster` and is signed by the node's identity key.
    ///
    /// # Errors
    /// [`BadBoot`] names the defect.
    pub fn verify(roster: &Roster, node: u16, statement: &v1::BootKeys) -> Result<Self, BadBoot> {
        let other_node_error = BadBoot::OtherNode { found: statement.node };
        let member = roster.node(node).ok_or_else(|| other_node_error.clone())?;
        if statement.node != u32::from(node) {
            return Err(other_node_error);
        }
        if statement.roster_hash != roster.hash.as_slice() {
            return Err(BadBoot::OtherRoster);
        }
        let signing_key = VerifyingKey::parse(&statement.signing_key).map_err(|_| BadBoot::Key { which: "signing" })?;
        let tls_key = VerifyingKey::parse(&statement.tls_key).map_err(|_| BadBoot::Key { which: "TLS" })?;
        let checkpoint_key = Ed25519VerifyingKey::from_bytes(&fixed("checkpoint_key", &statement.checkpoint_key)?)
            .map_err(|_| BadBoot::Key { which: "checkpoint" })?;
        let signer = Signer {
            cluster: roster.cluster,
            node,
            boot_counter: statement.boot_counter,
        };
        let signed_bytes = signer.boot(
            &roster.hash,
            &statement.signing_key,
            &statement.tls_key,
            &statement.checkpoint_key,
        );
        AwsLc
            .p256(
                &member.identity,
                &signed_bytes,
                &fixed("signature", &statement.signature)?,
            )
            .map_err(|_| BadBoot::Signature)?;
        let feature = signer.feature(statement.feature_level);
        AwsLc
            .p256(
                &signing_key,
                &feature,
                &fixed("feature_signature", &statement.feature_signature)?,
            )
            .map_err(|_| BadBoot::FeatureSignature)?;
        Ok(Self {
            signer,
            signing_key,
            tls_key,
            checkpoint_key,
            statement: statement.encode_to_vec().into(),
        })
    }
}

/// Returns the genesis roster from a node's first message, after verifying it against the pinned hash.
///
/// # Errors
/// [`BadHello`].
pub(crate) fn pinned_roster(hello: &v1::Hello, pinned: &Hash) -> Result<Roster, BadHello> {
    let (genesis, _) = rosters(hello)?;
    let encoded = Bytes::from(genesis.encode_to_vec());
    Ok(Roster::genesis(encoded, Some(pinned), &AwsLc)?)
}

/// Verifies the first message from `node`, whose connection has the key `tls_key`, and returns the node's boot. Rejects
/// a boot counter below `highest_boot_seen`.
///
/// # Errors
/// [`BadHello`].
pub(crate) fn verify(
    hello: &v1::Hello,
    roster: &Roster,
    node: u16,
    tls_key: &VerifyingKey,
    highest_boot_seen: u64,
) -> Result<Boot, BadHello> {
    let (genesis, later) = rosters(hello)?;
    let newest_roster_hash = roster_hash(&later.last().unwrap_or(genesis).body);
    if newest_roster_hash != roster.hash {
        return Err(match later.len() {
            0 => BadHello::OtherRoster {
                found: hex::encode(newest_roster_hash),
            },
            count => BadHello::LaterRosters { count },
        });
    }
    let boot = Boot::verify(roster, node, hello.boot.as_ref().ok_or(BadBoot::Missing)?)?;
    if boot.tls_key != *tls_key {
        return Err(BadHello::TlsKey);
    }
    let is_older_boot = boot.signer.boot_counter < highest_boot_seen;
    #[cfg(feature = "sabotage")]
    let is_older_boot = is_older_boot && !symbolon_sabotage::Bug::OlderBootBelieved.on();
    if is_older_boot {
        return Err(BadHello::OlderBoot {
            found: boot.signer.boot_counter,
            seen: highest_boot_seen,
        });
    }
    Ok(boot)
}

/// Checks the protocol version in `hello`, a node's first message on a connection. Returns the genesis roster and the
/// later rosters from that message.
fn rosters(hello: &v1::Hello) -> Result<(&v1::Roster, &[v1::Roster]), BadHello> {
    if hello.protocol != PROTOCOL {
        return Err(BadHello::Protocol { found: hello.protocol });
    }
    hello.rosters.split_first().ok_or(BadHello::NoRoster)
}

/// Returns an error that blames `node` for an invalid hello, the first message that a node sends on a connection.
pub(crate) fn to_error(node: u16, reason: &BadHello) -> Error {
    Error::at_fault(node, Misdeed::NotTheNode).because(reason.to_string())
}
