//! Cosignatures of checkpoints (C2SP tlog-cosignature, version 1, Ed25519): a witness signs, with its own key and the
//! time, that the log had this size and root and that it has seen no other history of this log.
//!
//! ```text
//! — <witness name> <base64(key id ‖ u64be(time) ‖ signature)>
//!
//! signed:  cosignature/v1
//!          time <seconds since 1970, decimal>
//!          <the text of the note>
//! ```

use base64::{Engine, engine::general_purpose::STANDARD as BASE64};

use crate::{
    checkpoint::{BadCheckpoint, KeyId, SIGNATURE_PREFIX, is_key_name, key_id_of, parse_signature, split_note},
    limits::NOTE_BYTES_MAX,
    provider::Verify,
    sign::{Ed25519SigningKey, Ed25519VerifyingKey},
};

/// The algorithm byte of a cosignature in key ids (C2SP signed-note, "Signature types").
const COSIGNATURE_V1: u8 = 0x04;

/// The size of the timestamp in front of the signature, in bytes.
const TIME_BYTES: usize = 8;

/// The result of verifying a cosignature. With a cosignature, a witness confirms a log's size and root hash, and that
/// it has seen no other history of that log.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Cosigned {
    /// The time at which the witness signed, by its own clock, in seconds since 1970.
    pub time_s: u64,
}

/// Returns the key id that appears in the signature lines of the log witness with this name and public key.
#[must_use]
pub fn cosigner_id(name: &str, key: &Ed25519VerifyingKey) -> KeyId {
    key_id_of(name, COSIGNATURE_V1, key)
}

fn signed_message(text: &str, time_s: u64) -> String {
    format!("cosignature/v1\ntime {time_s}\n{text}")
}

/// Cosigns `note`, the signed text that states a log's size and root hash, as the witness `name`. Returns the new
/// signature line with its newline. The caller must have checked the note, and must remember it.
///
/// # Errors
/// [`BadCheckpoint`] if `note` or `name` is invalid.
pub fn cosign(note: &[u8], name: &str, time_s: u64, key: &Ed25519SigningKey) -> Result<String, BadCheckpoint> {
    if !is_key_name(name) {
        return Err(BadCheckpoint::Origin);
    }
    let (text, _) = split_note(note)?;
    let mut bytes = cosigner_id(name, &key.verifying_key()).to_vec();
    bytes.extend_from_slice(&time_s.to_be_bytes());
    bytes.extend_from_slice(&key.sign(signed_message(text, time_s).as_bytes()));
    Ok(format!("{SIGNATURE_PREFIX}{name} {}\n", BASE64.encode(bytes)))
}

/// Verifies that the witness `name` has cosigned the signed checkpoint `note`. `key` is the witness's public key.
///
/// # Errors
/// [`BadCheckpoint::NotSigned`] if there is none by that key; [`BadCheckpoint::BadSignature`] if it is invalid.
pub fn verify_cosignature(
    note: &[u8],
    name: &str,
    key: &Ed25519VerifyingKey,
    verify: &(impl Verify + ?Sized),
) -> Result<Cosigned, BadCheckpoint> {
    let (text, lines) = split_note(note)?;
    let id = cosigner_id(name, key);
    for line in lines.lines() {
        let (signer, signer_id, bytes) = parse_signature(line)?;
        if signer != name || signer_id != id {
            continue;
        }
        let (time, signature) = bytes
            .split_first_chunk::<TIME_BYTES>()
            .ok_or(BadCheckpoint::BadSignature)?;
        let signature = signature.try_into().map_err(|_| BadCheckpoint::BadSignature)?;
        let time_s = u64::from_be_bytes(*time);
        verify
            .ed25519(key, signed_message(text, time_s).as_bytes(), signature)
            .map_err(|_| BadCheckpoint::BadSignature)?;
        return Ok(Cosigned { time_s });
    }
    Err(BadCheckpoint::NotSigned)
}

/// Appends a witness's signature line, as [`cosign`] returns it, to the signed checkpoint `note`.
///
/// # Errors
/// [`BadCheckpoint`] if the line is malformed, or the note would become too long.
pub fn attach(note: &str, line: &str) -> Result<String, BadCheckpoint> {
    parse_signature(line.strip_suffix('\n').ok_or(BadCheckpoint::SignatureLine)?)?;
    let note = format!("{note}{line}");
    if note.len() > NOTE_BYTES_MAX {
        return Err(BadCheckpoint::TooLong { found: note.len() });
    }
    Ok(note)
}

/// Returns the name and key id in each signature line of `note`, a log's signed checkpoint. It verifies nothing: the
/// caller uses the result to find the keys to verify with.
///
/// # Errors
/// [`BadCheckpoint`] if a line is malformed.
pub fn signers(note: &[u8]) -> Result<Vec<(String, KeyId)>, BadCheckpoint> {
    let (_, lines) = split_note(note)?;
    let parsed = lines.lines().map(parse_signature);
    parsed
        .map(|line| line.map(|(name, id, _)| (name.to_owned(), id)))
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{checkpoint::Checkpoint, provider::Portable, secret::Secret};

    const LOG: &str = "symbolon.example/0123/audit/1";
    const WITNESS: &str = "symbolon.example/0123/witness/2";

    fn key(byte: u8) -> Ed25519SigningKey {
        Ed25519SigningKey::from_seed(&Secret::fill(|b| b.fill(byte)))
    }

    fn note() -> String {
        Checkpoint::new(LOG, 7, [7; 32]).unwrap().sign(&key(1))
    }

    fn cosigned() -> String {
        let line = cosign(note().as_bytes(), WITNESS, 1_679_315_147, &key(2)).unwrap();
        attach(&note(), &line).unwrap()
    }

    fn verify_note(note: &str) -> Result<Cosigned, BadCheckpoint> {
        verify_cosignature(note.as_bytes(), WITNESS, &key(2).verifying_key(), &Portable)
    }

    #[test]
    fn a_cosignature_comes_back_with_its_time_and_the_logs_signature_still_holds() {
        let time_s = 1_679_315_147;
        assert_eq!(verify_note(&cosigned()), Ok(Cosigned { time_s }));
        let checkpoint = Checkpoint::verify(cosigned().as_bytes(), LOG, &key(1).verifying_key(), &Portable);
        assert_eq!(checkpoint.unwrap().size(), 7);
    }

    /// Builds the signed bytes by hand, as C2SP tlog-cosignature defines them.
    #[test]
    fn the_signed_bytes_are_those_of_the_specification() {
        let text = format!("{LOG}\n7\n{}\n", BASE64.encode([7; 32]));
        let signature = key(2).sign(format!("cosignature/v1\ntime 5\n{text}").as_bytes());
        let hash = crate::enc::sha256(
            &[
                WITNESS.as_bytes(),
                b"\n\x04",
                key(2).verifying_key().as_bytes().as_slice(),
            ]
            .concat(),
        );
        let bytes = [&hash[..4], &5_u64.to_be_bytes(), &signature].concat();
        let line = cosign(note().as_bytes(), WITNESS, 5, &key(2)).unwrap();
        assert_eq!(line, format!("— {WITNESS} {}\n", BASE64.encode(bytes)));
    }

    #[test]
    fn a_cosignature_of_another_checkpoint_time_or_witness_does_not_hold() {
        let other = Checkpoint::new(LOG, 8, [7; 32]).unwrap().sign(&key(1));
        let line = cosign(other.as_bytes(), WITNESS, 5, &key(2)).unwrap();
        assert_eq!(
            verify_note(&attach(&note(), &line).unwrap()),
            Err(BadCheckpoint::BadSignature)
        );

        let line = cosign(note().as_bytes(), WITNESS, 5, &key(2)).unwrap();
        let (name, encoded) = line.trim_end().rsplit_once(' ').unwrap();
        let mut bytes = BASE64.decode(encoded).unwrap();
        bytes[11] ^= 1;
        let moved = format!("{name} {}\n", BASE64.encode(&bytes));
        assert_eq!(
            verify_note(&attach(&note(), &moved).unwrap()),
            Err(BadCheckpoint::BadSignature)
        );

        let line = cosign(note().as_bytes(), WITNESS, 5, &key(3)).unwrap();
        assert_eq!(
            verify_note(&attach(&note(), &line).unwrap()),
            Err(BadCheckpoint::NotSigned)
        );
        assert_eq!(verify_note(&note()), Err(BadCheckpoint::NotSigned));
    }

    /// A plain signature under the witness's name and key: its algorithm byte differs, so its key id differs.
    #[test]
    fn a_plain_signature_is_no_cosignature() {
        let mut bytes = key_id_of(WITNESS, 0x01, &key(2).verifying_key()).to_vec();
        bytes.extend_from_slice(&key(2).sign(b"x"));
        let line = format!("— {WITNESS} {}\n", BASE64.encode(bytes));
        assert_eq!(
            verify_note(&attach(&note(), &line).unwrap()),
            Err(BadCheckpoint::NotSigned)
        );
    }

    #[test]
    fn signers_are_named_in_order() {
        let names: Vec<String> = signers(cosigned().as_bytes())
            .unwrap()
            .into_iter()
            .map(|(name, _)| name)
            .collect();
        assert_eq!(names, [LOG, WITNESS]);
    }

    #[test]
    fn a_malformed_line_is_not_attached() {
        for line in ["", "x\n", "— name !\n", "— name AAAAAAAA"] {
            assert!(attach(&note(), line).is_err(), "{line:?}");
        }
    }
}
