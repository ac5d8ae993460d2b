//! Responses between nodes that carry key material: masked parts of a fragment, and mask keys. The key material follows
//! the message in a protobuf field that no generated type has, so that none can print it. A build that does not know
//! the field skips it.

use crate::frame::{FrameError, NESTING_DEPTH, check_fields};
use crate::limits::{FIELDS_MAX, PEER_ANSWER_BYTES_MAX};
use crate::v1;
use bytes::Bytes;
use prost::Message;
use prost::encoding::{WireType, decode_key, decode_varint, encode_key, encode_varint};
use symbolon_crypto::secret::SecretBytes;
use zeroize::{Zeroize, ZeroizeOnDrop};

const SECRET_FIELD: u32 = 100;
/// Maximum size in bytes of a protobuf field's tag and length prefix.
const FIELD_HEADER_BYTES_MAX: usize = 12;

#[derive(Zeroize, ZeroizeOnDrop)]
struct Frame(Vec<u8>);

impl AsRef<[u8]> for Frame {
    fn as_ref(&self) -> &[u8] {
        &self.0
    }
}

/// Encodes a response to another node, followed by the key material `secret`. The bytes are wiped once they are sent.
pub fn encode(message: &v1::PeerResponse, secret: &SecretBytes) -> Bytes {
    let mut frame = Vec::with_capacity(message.encoded_len() + FIELD_HEADER_BYTES_MAX + secret.len());
    message.encode_raw(&mut frame);
    encode_key(SECRET_FIELD, WireType::LengthDelimited, &mut frame);
    encode_varint(secret.len() as u64, &mut frame);
    frame.extend_from_slice(secret.expose());
    Bytes::from_owner(Frame(frame))
}

/// Decodes another node's response and the key material that follows it, and wipes the buffer. The key material is
/// empty for most responses.
///
/// # Errors
/// [`FrameError`].
pub fn decode(mut frame: Vec<u8>) -> Result<(v1::PeerResponse, SecretBytes), FrameError> {
    let decoded = parse_frame(&frame);
    frame.zeroize();
    decoded
}

fn parse_frame(frame: &[u8]) -> Result<(v1::PeerResponse, SecretBytes), FrameError> {
    if frame.len() > PEER_ANSWER_BYTES_MAX {
        return Err(FrameError::TooLarge {
            bytes: frame.len(),
            limit: PEER_ANSWER_BYTES_MAX,
        });
    }
    let (message, secret) = split_off_secret(frame).ok_or(FrameError::NotProtobuf)?;
    check_fields(message, NESTING_DEPTH, FIELDS_MAX)?;
    let message = v1::PeerResponse::decode(Bytes::copy_from_slice(message)).map_err(|_| FrameError::NotProtobuf)?;
    Ok((message, SecretBytes::copy_from(secret)))
}

/// Splits an encoded response into the protobuf message and the key material in its trailing field. All fields of a
/// response are length-delimited.
fn split_off_secret(frame: &[u8]) -> Option<(&[u8], &[u8])> {
    let mut rest = frame;
    while !rest.is_empty() {
        let (message, _) = frame.split_at_checked(frame.len() - rest.len())?;
        let (field, WireType::LengthDelimited) = decode_key(&mut rest).ok()? else {
            return None;
        };
        let length = usize::try_from(decode_varint(&mut rest).ok()?).ok()?;
        let (content, remainder) = rest.split_at_checked(length)?;
        if field == SECRET_FIELD {
            return remainder.is_empty().then_some((message, content));
        }
        rest = remainder;
    }
    Some((frame, &[]))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::v1::peer_response::Result as Answer;

    fn response() -> v1::PeerResponse {
        let repaired = v1::Repaired { refused: vec![3, 7] };
        v1::PeerResponse {
            result: Some(Answer::Repaired(repaired)),
        }
    }

    #[test]
    fn what_follows_an_answer_comes_back_and_older_builds_skip_it() {
        for secret in [vec![], vec![7; 64], vec![8; 256 * 64]] {
            let frame = encode(&response(), &SecretBytes::copy_from(&secret));
            assert_eq!(v1::PeerResponse::decode(frame.clone()).unwrap(), response());
            let (message, decoded_secret) = decode(frame.to_vec()).unwrap();
            assert_eq!((message, decoded_secret.expose()), (response(), secret.as_slice()));
        }
        let (message, decoded_secret) = decode(response().encode_to_vec()).unwrap();
        assert_eq!((message, decoded_secret.len()), (response(), 0));
    }

    #[test]
    fn an_answer_cut_anywhere_brings_no_shorter_secret() {
        let frame = encode(&response(), &SecretBytes::copy_from(&[9; 100]));
        let message_length = response().encoded_len();
        for length in message_length + 1..frame.len() {
            assert!(decode(frame[..length].to_vec()).is_err(), "{length}");
        }
        let longer = [&frame[..], &[0]].concat();
        assert!(decode(longer).is_err());
    }
}
