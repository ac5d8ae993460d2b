//! Framing on QUIC streams. A request and its response each have their own direction of a stream, so a frame is all the
//! bytes up to its end. The reader sets a limit and stops there.
//!
//! A response is `u32be(length) ‖ message ‖ fragment`, where the fragment (64 bytes) follows only a read reply.

use crate::limits::FIELDS_MAX;
use prost::Message;
use prost::encoding::{WireType, decode_key, decode_varint};

/// The ALPN protocol of clients. It includes the protocol version, so that this is negotiated in the handshake.
pub const ALPN_CLIENT: &[u8] = b"symbolon/1";
/// The ALPN protocol between nodes.
pub const ALPN_PEER: &[u8] = b"symbolon-peer/1";
/// The ALPN protocol of operators who unseal a node. A sealed node answers no other protocol.
pub const ALPN_UNSEAL: &[u8] = b"symbolon-unseal/1";

/// The QUIC close code with which a sealed node closes all connections except those of operators. The close reason says
/// what the node is waiting for.
pub const CLOSED_SEALED: u32 = 7;
/// The prefix of a sealed node's QUIC close reason if its disk is full, which would keep it from starting even if it
/// were unsealed.
pub const NO_ROOM: &str = "its disk is full";
/// The QUIC close code for an unseal connection whose key does not belong to an operator.
pub const CLOSED_NO_OPERATOR: u32 = 8;
/// The QUIC close code with which a node closes its connections because the cluster's nodes have changed. It continues
/// immediately with the new set of nodes.
pub const CLOSED_OTHER_NODES: u32 = 9;

/// Returns the TLS server name that a client requests. It identifies the node, and is compared only with the roster.
pub fn server_name(node: u16) -> String {
    format!("node-{node}.symbolon.invalid")
}

/// The reason why a frame (one encoded request or response) cannot be decoded.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum FrameError {
    /// The frame exceeds the size limit.
    #[error("the message has {bytes} bytes; at most {limit} are allowed")]
    TooLarge {
        /// The frame's size in bytes.
        bytes: usize,
        /// The maximum size in bytes.
        limit: usize,
    },
    /// The message has more protobuf fields than any legitimate message of a client or node.
    #[error("the message has more than {limit} fields")]
    TooManyFields {
        /// The maximum number of fields.
        limit: usize,
    },
    /// The frame is truncated, or is not protobuf.
    #[error("the message is cut short or is not protobuf")]
    NotProtobuf,
}

/// The number of nesting levels in which protobuf fields are counted before a message is decoded. This is deep enough
/// for every message that contains repeated messages. It is too shallow to reach the texts and values that clients
/// supply.
pub(crate) const NESTING_DEPTH: usize = 3;

/// Decodes a protobuf message of at most `limit` bytes. The size and the number of fields are checked before parsing,
/// because two bytes on the wire can become a message of hundreds of bytes in memory.
pub fn decode<M: Message + Default>(bytes: bytes::Bytes, limit: usize) -> Result<M, FrameError> {
    if bytes.len() > limit {
        return Err(FrameError::TooLarge {
            bytes: bytes.len(),
            limit,
        });
    }
    check_fields(&bytes, NESTING_DEPTH, FIELDS_MAX)?;
    M::decode(bytes).map_err(|_| FrameError::NotProtobuf)
}

/// Rejects bytes that may be a message with more than `limit` fields, counted over `depth` levels of nesting.
pub(crate) fn check_fields(bytes: &[u8], depth: usize, limit: usize) -> Result<(), FrameError> {
    let mut remaining = limit;
    count_fields(bytes, depth, &mut remaining);
    if remaining == 0 {
        return Err(FrameError::TooManyFields { limit });
    }
    Ok(())
}

/// Counts the protobuf fields in `bytes`, down to `depth` levels of nesting, and subtracts them from `remaining`. If
/// the bytes are not a message, parsing soon fails and counting stops.
fn count_fields(mut bytes: &[u8], depth: usize, remaining: &mut usize) {
    while !bytes.is_empty() && *remaining > 0 {
        *remaining -= 1;
        let Ok((_, wire_type)) = decode_key(&mut bytes) else {
            return;
        };
        let field_length = match wire_type {
            WireType::Varint => decode_varint(&mut bytes).map(|_| 0),
            WireType::ThirtyTwoBit => Ok(4),
            WireType::SixtyFourBit => Ok(8),
            WireType::LengthDelimited => decode_varint(&mut bytes),
            WireType::StartGroup | WireType::EndGroup => Ok(0),
        };
        let skipped = field_length.ok().and_then(|skipped| usize::try_from(skipped).ok());
        let Some((inner, rest)) = skipped.and_then(|skipped| bytes.split_at_checked(skipped)) else {
            return;
        };
        if wire_type == WireType::LengthDelimited && depth > 1 {
            count_fields(inner, depth - 1, remaining);
        }
        bytes = rest;
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::v1;
    use crate::v1::peer_request::Kind as PeerKind;
    use crate::v1::request::Kind;

    const LIMIT: usize = 8 * 1024 * 1024;

    fn encoded(message: &impl Message) -> bytes::Bytes {
        message.encode_to_vec().into()
    }

    #[test]
    fn requests_with_countless_empty_messages_are_refused_undecoded() {
        let report = v1::HeadReport {
            replies: vec![v1::ReadReply::default(); FIELDS_MAX],
        };
        let request = v1::Request::from(Kind::Report(report));
        assert_eq!(
            decode::<v1::Request>(encoded(&request), LIMIT),
            Err(FrameError::TooManyFields { limit: FIELDS_MAX })
        );
        let gossip = v1::Gossip {
            boots: vec![v1::BootKeys::default(); FIELDS_MAX],
            ..v1::Gossip::default()
        };
        let request = v1::PeerRequest {
            kind: Some(PeerKind::Gossip(gossip)),
        };
        assert_eq!(
            decode::<v1::PeerRequest>(encoded(&request), LIMIT),
            Err(FrameError::TooManyFields { limit: FIELDS_MAX })
        );
        let command = v1::Command {
            signatures: vec![v1::CommandSignature::default(); FIELDS_MAX],
            ..v1::Command::default()
        };
        let submit = v1::Submit {
            command: Some(command),
            ..v1::Submit::default()
        };
        let request = v1::Request::from(Kind::Submit(submit));
        assert_eq!(
            decode::<v1::Request>(encoded(&request), LIMIT),
            Err(FrameError::TooManyFields { limit: FIELDS_MAX })
        );
    }

    /// The message around a command treats its body as bytes, so the body needs a check of its own.
    #[test]
    fn commands_of_countless_empty_messages_are_refused_before_they_are_decoded() {
        let policies = |sources| {
            let policies = v1::SetPolicies {
                sources: vec![v1::PolicySource::default(); sources],
                ..v1::SetPolicies::default()
            };
            let body = v1::CommandBody {
                payload: Some(v1::command_body::Payload::Policies(policies)),
                ..v1::CommandBody::default()
            };
            encoded(&v1::Command {
                body: encoded(&body),
                ..v1::Command::default()
            })
        };
        let too_many_fields = Err(FrameError::TooManyFields { limit: FIELDS_MAX });
        assert_eq!(
            crate::command::ParsedCommand::check_fields(&policies(FIELDS_MAX)),
            too_many_fields
        );
        assert_eq!(crate::command::ParsedCommand::check_fields(&policies(10_000)), Ok(()));
    }

    #[test]
    fn answers_of_countless_empty_messages_are_refused_before_they_are_decoded() {
        let decode_with_principals = |count| {
            let principals = v1::PrincipalsReply {
                principals: vec![v1::Principal::default(); count],
                ..v1::PrincipalsReply::default()
            };
            let response = v1::Response {
                result: Some(v1::response::Result::Principals(principals)),
            };
            let frame = crate::reply::encode_response(&response, None);
            crate::reply::decode_response(frame.as_ref().to_vec()).map(|_| ())
        };
        let limit = crate::limits::RESPONSE_FIELDS_MAX;
        assert_eq!(decode_with_principals(limit), Err(FrameError::TooManyFields { limit }));
        assert_eq!(decode_with_principals(10_000), Ok(()));
    }

    #[test]
    fn values_and_texts_do_not_count_as_fields() {
        let noise = std::iter::successors(Some(1u64), |x| Some(x.wrapping_mul(6_364_136_223_846_793_005) + 1));
        let sealed: Vec<u8> = noise.map(|x| x.to_be_bytes()[0]).take(1024 * 1024).collect();
        let text = "permit(principal, action, resource) when { resource.owner == \"alice\" };\n".repeat(10_000);
        for body in [sealed, text.into_bytes(), vec![0; 1024 * 1024]] {
            let command = v1::Command {
                body: body.into(),
                ..v1::Command::default()
            };
            let request = v1::Request::from(Kind::Submit(v1::Submit {
                command: Some(command),
                ..v1::Submit::default()
            }));
            assert!(decode::<v1::Request>(encoded(&request), LIMIT).is_ok());
        }
    }
}
