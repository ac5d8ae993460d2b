//! Signed commands, each of which has a body and one or more signatures over it (docs/specs/fragment.md).
//!
//! Each signer signs `enc("symbolon/v1/command", body)` with the body exactly as sent. A body that does not re-encode
//! to the same bytes is refused, so that unknown and repeated fields cannot hide.

use crate::Code;
use crate::frame::{self, FrameError, NESTING_DEPTH};
use crate::ids::{ClusterId, PrincipalId};
use crate::limits::{COMMAND_BYTES_MAX, FIELDS_MAX, SIGNATURES_MAX};
use crate::v1::{self, command_body::Payload};
use bytes::Bytes;
use prost::Message;
use symbolon_crypto::Hash;
use symbolon_crypto::enc::{enc, sha256};

const SIGNING_LABEL: &[u8] = b"symbolon/v1/command";

/// The beginning of a nonce that contains the time at which its command was saved. The time is no field of the body,
/// because earlier builds could then not sign the file.
const DATED_NONCE_PREFIX: &[u8; 8] = b"saved-at";

/// The reason why bytes are not a valid command (a signed request to change the replicated state). None of these
/// reasons depends on the cluster's state.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum CommandError {
    /// The command exceeds the size limit, and is rejected before parsing.
    #[error("the command has {bytes} bytes; at most {COMMAND_BYTES_MAX} are allowed")]
    TooLarge {
        /// The command's size in bytes.
        bytes: usize,
    },
    /// The bytes are not valid protobuf.
    #[error("the command is cut short or is not protobuf")]
    NotProtobuf,
    /// The command's body is not in canonical form: decoding and encoding it again gives different bytes.
    #[error("the command body is not in canonical form (an unknown or repeated field, or an explicit default)")]
    NotCanonical,
    /// The command has a protocol version that this build does not know.
    #[error("the command is of protocol {found}; this node speaks {}", crate::PROTOCOL)]
    UnknownProtocol {
        /// The command's protocol version.
        found: u32,
    },
    /// A field of fixed length has the wrong length.
    #[error("field '{field}' must have {expected} bytes and has {found}")]
    FieldLength {
        /// The field's name.
        field: &'static str,
        /// The required length in bytes.
        expected: usize,
        /// The actual length in bytes.
        found: usize,
    },
    /// The command has no payload, or one of a kind that this build does not know.
    #[error("the command is of a kind that this node does not know")]
    UnknownKind,
    /// The command has no signature.
    #[error("the command carries no signature")]
    Unsigned,
    /// The command has more signatures than any roster requires.
    #[error("the command carries {found} signatures; at most {SIGNATURES_MAX} are allowed")]
    TooManySignatures {
        /// The number of signatures.
        found: usize,
    },
    /// The command has two signatures by the same key.
    #[error("one key signs twice")]
    SignedTwice,
}

/// One signature of a command.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct CommandSignature {
    /// SHA-256 of the signer's SubjectPublicKeyInfo.
    pub key: Hash,
    /// The P-256 signature over [`signing_bytes`].
    pub signature: [u8; 64],
}

/// A command (a signed request to change the replicated state) that is well formed, but whose signatures have not been
/// verified yet.
#[derive(Debug, Clone)]
pub struct ParsedCommand {
    /// The encoded body, exactly as it was sent and signed.
    pub body_bytes: Bytes,
    /// The cluster for which the command is meant.
    pub cluster: ClusterId,
    /// The principal that issues the command.
    pub principal: PrincipalId,
    /// The command's nonce, which is random or a [`dated_nonce`]. If the command writes a secret version, this also
    /// serves as the nonce of that write.
    pub nonce: [u8; 32],
    /// The log time in ms after which the command is invalid.
    pub expires_ms: u64,
    /// The operation that the command requests.
    pub payload: Payload,
    /// The command's signatures, at most one per key.
    pub signatures: Vec<CommandSignature>,
}

impl ParsedCommand {
    /// Parses an encoded [`v1::Command`]. Sizes are checked before parsing.
    pub fn parse(encoded: Bytes) -> Result<Self, CommandError> {
        if encoded.len() > COMMAND_BYTES_MAX {
            return Err(CommandError::TooLarge { bytes: encoded.len() });
        }
        let command = v1::Command::decode(encoded).map_err(|_| CommandError::NotProtobuf)?;
        Self::from_message(command)
    }

    /// Parses a command that was embedded in another message. It applies the same size limit to the whole command as
    /// [`ParsedCommand::parse`], so that it accepts nothing that the state machine rejects.
    pub fn from_message(command: v1::Command) -> Result<Self, CommandError> {
        let bytes = command.encoded_len();
        if bytes > COMMAND_BYTES_MAX {
            return Err(CommandError::TooLarge { bytes });
        }
        let body = v1::CommandBody::decode(command.body.clone()).map_err(|_| CommandError::NotProtobuf)?;
        if body.protocol != crate::PROTOCOL {
            return Err(CommandError::UnknownProtocol { found: body.protocol });
        }
        // Check this before the canonical form: a kind from a later version reads as an unknown field, but has its own
        // error.
        if body.payload.is_none() {
            return Err(CommandError::UnknownKind);
        }
        if body.encode_to_vec() != command.body {
            return Err(CommandError::NotCanonical);
        }
        let signatures = parse_signatures(&command.signatures)?;
        Ok(Self {
            cluster: ClusterId(fixed("cluster", &body.cluster)?),
            principal: PrincipalId(fixed("principal", &body.principal)?),
            nonce: fixed("nonce", &body.nonce)?,
            expires_ms: body.expires_ms,
            payload: body.payload.ok_or(CommandError::UnknownKind)?,
            body_bytes: command.body,
            signatures,
        })
    }

    /// Checks, before decoding, that an encoded command's body has no more protobuf fields than a legitimate command
    /// can have.
    ///
    /// The state machine does not apply this limit, because the result of a command in the log must never change.
    /// There, such a command only costs a node some memory briefly.
    ///
    /// # Errors
    /// [`FrameError::TooManyFields`].
    pub fn check_fields(command: &[u8]) -> Result<(), FrameError> {
        frame::check_fields(command, NESTING_DEPTH + 1, FIELDS_MAX)
    }

    /// Returns when the command was saved to a file, in Unix milliseconds. Other commands, and those of earlier builds, do not say.
    #[must_use]
    pub fn saved_ms(&self) -> Option<u64> {
        Some(u64::from_be_bytes(
            *self.nonce.strip_prefix(DATED_NONCE_PREFIX)?.first_chunk()?,
        ))
    }

    /// Returns the error for a command that was saved before a restore of the whole cluster, which may have forgotten
    /// both its use and a later revocation. Commands that grant nothing stay valid.
    pub fn rejection_after_restore(&self, restored_ms: u64) -> Option<v1::Error> {
        let saved_ms = self.saved_ms()?;
        let grants_nothing = matches!(
            self.payload,
            Payload::Remove(_)
                | Payload::Suspend(_)
                | Payload::Limit(_)
                | Payload::RemoveIssuer(_)
                | Payload::RecordGaps(_)
                | Payload::GoOn(_)
                | Payload::LoseNode(_)
        );
        (saved_ms < restored_ms && !grants_nothing).then(|| v1::Error {
            code: Code::Expired as u32,
            message: "the command was saved before the cluster was restored, so it may have been used already"
                .to_owned(),
            next: "if it is still needed, create it again".to_owned(),
            ..v1::Error::default()
        })
    }

    /// Returns the SHA-256 hash of the body, by which a retry is recognized.
    pub fn body_hash(&self) -> Hash {
        sha256(&self.body_bytes)
    }

    /// Returns the command's id.
    pub fn id(&self) -> CommandId {
        CommandId {
            principal: self.principal,
            nonce: self.nonce,
            body_hash: self.body_hash(),
        }
    }
}

/// The identity of a command. The state machine records the outcome under it, and a retry must match it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct CommandId {
    /// The principal that issues the command.
    pub principal: PrincipalId,
    /// The command's nonce.
    pub nonce: [u8; 32],
    /// The SHA-256 hash of the command's body.
    pub body_hash: Hash,
}

impl CommandId {
    /// Returns the id of a command, without validating the rest of it.
    pub fn of(command: &v1::Command) -> Result<Self, CommandError> {
        let body = v1::CommandBody::decode(command.body.clone()).map_err(|_| CommandError::NotProtobuf)?;
        Ok(Self {
            principal: PrincipalId(fixed("principal", &body.principal)?),
            nonce: fixed("nonce", &body.nonce)?,
            body_hash: sha256(&command.body),
        })
    }

    /// Returns the message that asks for this command's outcome.
    pub fn to_message(self) -> v1::CommandRef {
        v1::CommandRef {
            principal: Bytes::copy_from_slice(self.principal.bytes()),
            nonce: Bytes::copy_from_slice(&self.nonce),
            body_hash: Bytes::copy_from_slice(&self.body_hash),
        }
    }

    /// Parses the id from a message that asks for an outcome.
    pub fn from_message(reference: &v1::CommandRef) -> Result<Self, CommandError> {
        Ok(Self {
            principal: PrincipalId(fixed("principal", &reference.principal)?),
            nonce: fixed("nonce", &reference.nonce)?,
            body_hash: fixed("body_hash", &reference.body_hash)?,
        })
    }
}

/// Returns whether the state machine may reject a command with this error code before it looks up the command's nonce.
/// In that case it records no outcome for the command.
pub fn may_leave_no_record(code: Code) -> bool {
    use Code::{
        BadSignature, Expired, Malformed, NonceReused, TooFewSignatures, TooManyCommands, UnknownKey, UnknownVersion,
        WrongCluster,
    };
    matches!(
        code,
        BadSignature
            | Expired
            | Malformed
            | NonceReused
            | TooFewSignatures
            | TooManyCommands
            | UnknownKey
            | UnknownVersion
            | WrongCluster
    )
}

fn parse_signatures(messages: &[v1::CommandSignature]) -> Result<Vec<CommandSignature>, CommandError> {
    if messages.is_empty() {
        return Err(CommandError::Unsigned);
    }
    if messages.len() > SIGNATURES_MAX {
        return Err(CommandError::TooManySignatures { found: messages.len() });
    }
    let mut signatures: Vec<CommandSignature> = Vec::with_capacity(messages.len());
    for message in messages {
        let key = fixed("key", &message.key)?;
        if signatures.iter().any(|earlier| earlier.key == key) {
            return Err(CommandError::SignedTwice);
        }
        signatures.push(CommandSignature {
            key,
            signature: fixed("signature", &message.signature)?,
        });
    }
    Ok(signatures)
}

/// Converts a field to a fixed-length array, or returns an error that names the field.
pub fn fixed<const N: usize>(field: &'static str, bytes: &[u8]) -> Result<[u8; N], CommandError> {
    bytes.try_into().map_err(|_| CommandError::FieldLength {
        field,
        expected: N,
        found: bytes.len(),
    })
}

/// Returns the bytes that each signer of a command signs.
pub fn signing_bytes(body: &[u8]) -> Vec<u8> {
    enc(&[SIGNING_LABEL, body])
}

/// Returns the nonce for a command that is saved to a file at `saved_ms`.
pub fn dated_nonce(saved_ms: u64, mut random: [u8; 32]) -> [u8; 32] {
    random[..8].copy_from_slice(DATED_NONCE_PREFIX);
    random[8..16].copy_from_slice(&saved_ms.to_be_bytes());
    random
}

/// Encodes a command body. These exact bytes are signed, sent and stored.
pub fn encode_body(
    cluster: ClusterId,
    principal: PrincipalId,
    nonce: &[u8; 32],
    expires_ms: u64,
    payload: Payload,
) -> Bytes {
    let body = v1::CommandBody {
        protocol: crate::PROTOCOL,
        cluster: Bytes::copy_from_slice(&cluster.0),
        principal: Bytes::copy_from_slice(&principal.0),
        nonce: Bytes::copy_from_slice(nonce),
        expires_ms,
        payload: Some(payload),
    };
    body.encode_to_vec().into()
}
