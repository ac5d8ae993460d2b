//! Answers between nodes that carry key material: masked parts of a fragment, and mask keys. It follows the message in a field that
//! no generated type has, so that none can print it. A build that does not know the field skips it.

use crate::frame::{DEPTH, FrameError, check_fields};
use crate::limits::{FIELDS_MAX, PEER_ANSWER_BYTES_MAX};
use crate::v1;
use bytes::Bytes;
use prost::Message;
use prost::encoding::{WireType, decode_key, decode_varint, encode_key, encode_varint};
use symbolon_crypto::secret::SecretBytes;
use zeroize::{Zeroize, ZeroizeOnDrop};

const FIELD: u32 = 100;
/// Longest key and length of a field.
const BEFORE: usize = 12;

#[derive(Zeroize, ZeroizeOnDrop)]
struct Frame(Vec<u8>);

impl AsRef<[u8]> for Frame {
    fn as_ref(&self) -> &[u8] {
        &self.0
    }
}

/// Encodes an answer with `secret` behind it. The bytes are wiped once they are sent.
pub fn encode(message: &v1::PeerResponse, secret: &SecretBytes) -> Bytes {
    let mut frame = Vec::with_capacity(message.encoded_len() + BEFORE + secret.len());
    message.encode_raw(&mut frame);
    encode_key(FIELD, WireType::LengthDelimited, &mut frame);
    encode_varint(secret.len() as u64, &mut frame);
    frame.extend_from_slice(secret.expose());
    Bytes::from_owner(Frame(frame))
}

/// Decodes an answer and what follows it, which is empty behind most answers, and wipes the buffer.
///
/// # Errors
/// [`FrameError`].
pub fn decode(mut frame: Vec<u8>) -> Result<(v1::PeerResponse, SecretBytes), FrameError> {
    let decoded = split(&frame);
    frame.zeroize();
    decoded
}

fn split(frame: &[u8]) -> Result<(v1::PeerResponse, SecretBytes), FrameError> {
    if frame.len() > PEER_ANSWER_BYTES_MAX {
        return Err(FrameError::TooLarge {
            bytes: frame.len(),
            limit: PEER_ANSWER_BYTES_MAX,
        });
    }
    let (message, secret) = halves(frame).ok_or(FrameError::NotProtobuf)?;
    check_fields(message, DEPTH, FIELDS_MAX)?;
    let message = v1::PeerResponse::decode(Bytes::copy_from_slice(message)).map_err(|_| FrameError::NotProtobuf)?;
    Ok((message, SecretBytes::copy_from(secret)))
}

/// The message, and the content of the field behind it. All fields of an answer have a length.
fn halves(frame: &[u8]) -> Option<(&[u8], &[u8])> {
    let mut rest = frame;
    while !rest.is_empty() {
        let (message, _) = frame.split_at_checked(frame.len() - rest.len())?;
        let (field, WireType::LengthDelimited) = decode_key(&mut rest).ok()? else {
            return None;
        };
        let length = usize::try_from(decode_varint(&mut rest).ok()?).ok()?;
        let (content, behind) = rest.split_at_checked(length)?;
        if field == FIELD {
            return behind.is_empty().then_some((message, content));
        }
        rest = behind;
    }
    Some((frame, &[]))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::v1::peer_response::Result as Answer;

    fn answer() -> v1::PeerResponse {
        let repaired = v1::Repaired { refused: vec![3, 7] };
        v1::PeerResponse {
            result: Some(Answer::Repaired(repaired)),
        }
    }

    #[test]
    fn what_follows_an_answer_comes_back_and_older_builds_skip_it() {
        for secret in [vec![], vec![7; 64], vec![8; 256 * 64]] {
            let frame = encode(&answer(), &SecretBytes::copy_from(&secret));
            assert_eq!(v1::PeerResponse::decode(frame.clone()).unwrap(), answer());
            let (message, found) = decode(frame.to_vec()).unwrap();
            assert_eq!((message, found.expose()), (answer(), secret.as_slice()));
        }
        let (message, found) = decode(answer().encode_to_vec()).unwrap();
        assert_eq!((message, found.len()), (answer(), 0));
    }

    #[test]
    fn an_answer_cut_anywhere_brings_no_shorter_secret() {
        let whole = encode(&answer(), &SecretBytes::copy_from(&[9; 100]));
        let message = answer().encoded_len();
        for cut in message + 1..whole.len() {
            assert!(decode(whole[..cut].to_vec()).is_err(), "{cut}");
        }
        let longer = [&whole[..], &[0]].concat();
        assert!(decode(longer).is_err());
    }
}
