//! Checkpoints of a node's audit log: signed notes (C2SP signed-note) over origin, size and root (C2SP tlog-checkpoint),
//! with Ed25519.
//!
//! ```text
//! <origin>
//! <size>
//! <root, base64>
//! [<extension line>]…
//!
//! — <key name> <base64(key id ‖ signature)>
//! ```
//!
//! The project implements this itself, in about a hundred lines: the existing crates (`signed_note`, `tlog_tiles`)
//! would bring a second Ed25519, a second SHA-2 and a URL parser.

use base64::{Engine, engine::general_purpose::STANDARD as BASE64};
use thiserror::Error;

use crate::{
    Hash,
    enc::sha256,
    limits::NOTE_BYTES_MAX,
    provider::Verify,
    sign::{Ed25519SigningKey, Ed25519VerifyingKey},
    witness::TreeHead,
};

/// The algorithm byte of Ed25519 in key ids and verifier keys (C2SP signed-note).
const ED25519: u8 = 0x01;

/// The prefix of a signature line in a signed note, the C2SP text format in which audit log checkpoints are signed.
pub(crate) const SIGNATURE_PREFIX: &str = "— ";

const KEY_ID_BYTES: usize = 4;

/// The four-byte hash that identifies the signing key in a signature line of a signed checkpoint.
pub type KeyId = [u8; KEY_ID_BYTES];

/// A checkpoint of an audit log: the statement that the log's first `size` leaves have the Merkle root `root`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Checkpoint {
    origin: String,
    size: u64,
    root: Hash,
    extensions: Vec<String>,
}

/// The reason why an audit log checkpoint, or the signed note (C2SP's text format) that contains it, is invalid.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Error)]
pub enum BadCheckpoint {
    /// The signed checkpoint's text (the note) is longer than allowed.
    #[error("the note has {found} bytes, more than {NOTE_BYTES_MAX}")]
    TooLong {
        /// The length of the signed checkpoint, in bytes.
        found: usize,
    },
    /// The signed text of the checkpoint is not UTF-8, or has control characters other than newline.
    #[error("the note is not plain text")]
    NotText,
    /// The checkpoint is not in the signed note format: a text, a blank line and signature lines.
    #[error("the note is not a text, a blank line and signatures")]
    NotANote,
    /// A signature line is malformed.
    #[error("a signature line of the note is malformed")]
    SignatureLine,
    /// The origin, which names the audit log and its signing key, is empty or contains white space or `+`.
    #[error("the origin is empty, or holds white space or a plus sign")]
    Origin,
    /// The checkpoint belongs to another log.
    #[error("the checkpoint is of another log")]
    OtherOrigin,
    /// The checkpoint's number of leaves is not a decimal number without leading zeros.
    #[error("the size is not a decimal number")]
    Size,
    /// The Merkle root is not 32 bytes in base64.
    #[error("the root is not a hash in base64")]
    Root,
    /// An extension line, which is an additional line after the checkpoint's Merkle root, is empty or has control
    /// characters.
    #[error("an extension line is empty or not plain text")]
    Extension,
    /// The checkpoint has no signature by the requested key.
    #[error("the note has no signature by this log's key")]
    NotSigned,
    /// The checkpoint has a signature line for the requested public key, but that signature is invalid.
    #[error("the signature of this log's key is not valid")]
    BadSignature,
}

impl Checkpoint {
    /// Creates a checkpoint for an audit log with `size` leaves and the Merkle root `root`, without extension lines.
    /// `origin` is the name of the log and of its signing key.
    ///
    /// # Errors
    /// [`BadCheckpoint::Origin`].
    pub fn new(origin: &str, size: u64, root: Hash) -> Result<Self, BadCheckpoint> {
        Self::with_extensions(origin, size, root, vec![])
    }

    /// Creates a checkpoint with `extensions`, which are additional lines of signed text after the Merkle root.
    ///
    /// # Errors
    /// [`BadCheckpoint::Origin`] or [`BadCheckpoint::Extension`].
    pub fn with_extensions(
        origin: &str,
        size: u64,
        root: Hash,
        extensions: Vec<String>,
    ) -> Result<Self, BadCheckpoint> {
        if !is_key_name(origin) {
            return Err(BadCheckpoint::Origin);
        }
        if extensions
            .iter()
            .any(|line| line.is_empty() || line.contains(is_control))
        {
            return Err(BadCheckpoint::Extension);
        }
        Ok(Self {
            origin: origin.to_owned(),
            size,
            root,
            extensions,
        })
    }

    /// Returns the name of the log.
    #[must_use]
    pub fn origin(&self) -> &str {
        &self.origin
    }

    /// Returns the number of audit log entries that the checkpoint covers.
    #[must_use]
    pub fn size(&self) -> u64 {
        self.size
    }

    /// Returns the Merkle root of the leaves.
    #[must_use]
    pub fn root(&self) -> &Hash {
        &self.root
    }

    /// Returns the additional lines of signed text that follow the Merkle root.
    #[must_use]
    pub fn extensions(&self) -> &[String] {
        &self.extensions
    }

    /// Returns the text that is signed.
    #[must_use]
    pub fn text(&self) -> String {
        let mut text = format!("{}\n{}\n{}\n", self.origin, self.size, BASE64.encode(self.root));
        for line in &self.extensions {
            text.push_str(line);
            text.push('\n');
        }
        text
    }

    /// Signs the checkpoint, and returns its text followed by a signature line (a C2SP signed note). That line uses the
    /// log's name as the key's name.
    #[must_use]
    pub fn sign(&self, key: &Ed25519SigningKey) -> String {
        let text = self.text();
        let mut signature = key_id(&self.origin, &key.verifying_key()).to_vec();
        signature.extend_from_slice(&key.sign(text.as_bytes()));
        format!(
            "{text}\n{SIGNATURE_PREFIX}{} {}\n",
            self.origin,
            BASE64.encode(signature)
        )
    }

    /// Parses a signed checkpoint, and checks that it belongs to the log named `origin` and is signed by `key`. Other
    /// signatures are ignored, but their lines must be well-formed.
    ///
    /// # Errors
    /// [`BadCheckpoint`].
    pub fn verify(
        note: &[u8],
        origin: &str,
        key: &Ed25519VerifyingKey,
        verify: &(impl Verify + ?Sized),
    ) -> Result<Self, BadCheckpoint> {
        let (text, signatures) = split_note(note)?;
        let expected_id = key_id(origin, key);
        let mut is_signed = false;
        for line in signatures.lines() {
            let (name, id, signature) = parse_signature(line)?;
            if name != origin || id != expected_id {
                continue;
            }
            let signature = signature
                .as_slice()
                .try_into()
                .map_err(|_| BadCheckpoint::BadSignature)?;
            verify
                .ed25519(key, text.as_bytes(), signature)
                .map_err(|_| BadCheckpoint::BadSignature)?;
            is_signed = true;
        }
        if !is_signed {
            return Err(BadCheckpoint::NotSigned);
        }
        let checkpoint = Self::parse(text)?;
        if checkpoint.origin == origin {
            Ok(checkpoint)
        } else {
            Err(BadCheckpoint::OtherOrigin)
        }
    }

    /// Parses a signed checkpoint without checking its signatures. Use it only for stored checkpoints, which were
    /// checked before they were stored.
    ///
    /// # Errors
    /// [`BadCheckpoint`].
    pub fn read_unverified(note: &[u8]) -> Result<Self, BadCheckpoint> {
        let (text, _) = split_note(note)?;
        Self::parse(text)
    }

    /// Returns the size and Merkle root of the audit log that the checkpoint describes.
    #[must_use]
    pub fn head(&self) -> TreeHead {
        TreeHead {
            size: self.size,
            root: self.root,
        }
    }

    /// Parses the text of a checkpoint, without its signature lines.
    fn parse(text: &str) -> Result<Self, BadCheckpoint> {
        let mut lines = text.lines();
        let origin = lines.next().ok_or(BadCheckpoint::Origin)?;
        let size_text = lines.next().ok_or(BadCheckpoint::Size)?;
        let size: u64 = size_text.parse().map_err(|_| BadCheckpoint::Size)?;
        if size.to_string() != size_text {
            return Err(BadCheckpoint::Size);
        }
        let root = lines
            .next()
            .and_then(|line| BASE64.decode(line).ok())
            .ok_or(BadCheckpoint::Root)?;
        let root = Hash::try_from(root).map_err(|_| BadCheckpoint::Root)?;
        Self::with_extensions(origin, size, root, lines.map(str::to_owned).collect())
    }
}

/// Formats a public key as `name+id+key`, the form in which other tools for C2SP signed notes expect it.
#[must_use]
pub fn verifier_key(name: &str, key: &Ed25519VerifyingKey) -> String {
    let id = u32::from_be_bytes(key_id(name, key));
    let encoded = BASE64.encode([&[ED25519], key.as_bytes().as_slice()].concat());
    format!("{name}+{id:08x}+{encoded}")
}

/// Returns the four-byte id of an audit log's signing key, as it appears in signature lines. `name` is the log's name
/// (its origin).
#[must_use]
pub fn key_id(name: &str, key: &Ed25519VerifyingKey) -> KeyId {
    key_id_of(name, ED25519, key)
}

/// Returns the id by which a checkpoint's signature line names its signing key: the first four bytes of SHA-256(name ‖
/// newline ‖ algorithm ‖ key).
pub(crate) fn key_id_of(name: &str, algorithm: u8, key: &Ed25519VerifyingKey) -> KeyId {
    let hash = sha256(&[name.as_bytes(), b"\n", &[algorithm], key.as_bytes()].concat());
    let [a, b, c, d, ..] = hash;
    [a, b, c, d]
}

/// Returns whether `name` is a valid key name: not empty, without white space, plus signs and control characters.
pub(crate) fn is_key_name(name: &str) -> bool {
    !name.is_empty() && !name.contains(|c: char| c.is_whitespace() || c == '+' || is_control(c))
}

fn is_control(c: char) -> bool {
    c < ' ' || c == '\u{7f}'
}

/// Splits a C2SP signed note into the signed text, including its last newline, and the signature lines.
pub(crate) fn split_note(note: &[u8]) -> Result<(&str, &str), BadCheckpoint> {
    if note.len() > NOTE_BYTES_MAX {
        return Err(BadCheckpoint::TooLong { found: note.len() });
    }
    let note = std::str::from_utf8(note).map_err(|_| BadCheckpoint::NotText)?;
    if note.contains(|c| is_control(c) && c != '\n') {
        return Err(BadCheckpoint::NotText);
    }
    let (text, signatures) = note.rsplit_once("\n\n").ok_or(BadCheckpoint::NotANote)?;
    let text = note.get(..=text.len()).ok_or(BadCheckpoint::NotANote)?;
    if signatures.is_empty() || !signatures.ends_with('\n') {
        return Err(BadCheckpoint::NotANote);
    }
    Ok((text, signatures))
}

/// Parses one signature line of a signed checkpoint into the signing key's name, that key's id, and the signature.
pub(crate) fn parse_signature(line: &str) -> Result<(&str, KeyId, Vec<u8>), BadCheckpoint> {
    let line = line
        .strip_prefix(SIGNATURE_PREFIX)
        .ok_or(BadCheckpoint::SignatureLine)?;
    let (name, encoded) = line.split_once(' ').ok_or(BadCheckpoint::SignatureLine)?;
    if !is_key_name(name) {
        return Err(BadCheckpoint::SignatureLine);
    }
    let bytes = BASE64.decode(encoded).map_err(|_| BadCheckpoint::SignatureLine)?;
    match bytes.split_first_chunk::<KEY_ID_BYTES>() {
        Some((id, signature)) if !signature.is_empty() => Ok((name, *id, signature.to_vec())),
        _ => Err(BadCheckpoint::SignatureLine),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{provider::Portable, secret::Secret};

    const ORIGIN: &str = "symbolon.example/0123/node/1";

    fn key(byte: u8) -> Ed25519SigningKey {
        Ed25519SigningKey::from_seed(&Secret::fill(|b| b.fill(byte)))
    }

    fn checkpoint() -> Checkpoint {
        Checkpoint::new(ORIGIN, 20_852_163, [7; 32]).unwrap()
    }

    fn verify(note: &str) -> Result<Checkpoint, BadCheckpoint> {
        Checkpoint::verify(note.as_bytes(), ORIGIN, &key(1).verifying_key(), &Portable)
    }

    #[test]
    fn a_signed_checkpoint_comes_back() {
        let with_extension = Checkpoint::with_extensions(ORIGIN, 0, [0; 32], vec!["boot 7".to_owned()]).unwrap();
        for checkpoint in [checkpoint(), with_extension] {
            assert_eq!(verify(&checkpoint.sign(&key(1))), Ok(checkpoint));
        }
    }

    /// The example of golang.org/x/mod/sumdb/note, which has the format of C2SP signed-note.
    #[test]
    fn verifier_key_and_signature_are_those_of_the_go_implementation() {
        let seed = BASE64.decode("AYEKFALVFGyNhPJEMzD1QIDr+Y7hfZx09iUvxdXHKDFz").unwrap();
        let key = Ed25519SigningKey::from_seed(&Secret::copy_from(&seed[1..]).unwrap());
        assert_eq!(
            verifier_key("PeterNeumann", &key.verifying_key()),
            "PeterNeumann+c74f20a3+ARpc2QcUPDhMQegwxbzhKqiBfsVkmqq/LDE4izWy10TW"
        );
        let note = "If you think cryptography is the answer to your problem,\n\
                    then you don't know what your problem is.\n\n\
                    — PeterNeumann x08go/ZJkuBS9UG/SffcvIAQxVBtiFupLLr8pAcElZInNIuGUgYN1FFYC2pZSNXgKvqfqdngotpRZb6KE6RyyBwJnAM=\n";
        let (text, signatures) = split_note(note.as_bytes()).unwrap();
        let (name, id, signature) = parse_signature(signatures.trim_end()).unwrap();
        assert_eq!(
            (name, id),
            ("PeterNeumann", key_id("PeterNeumann", &key.verifying_key()))
        );
        assert_eq!(key.sign(text.as_bytes()).as_slice(), signature);
    }

    #[test]
    fn signatures_of_others_are_passed_over() {
        let note = checkpoint().sign(&key(1));
        let cosigned = format!("{note}— witness.example {}\n", BASE64.encode([1; 76]));
        assert_eq!(verify(&cosigned), Ok(checkpoint()));
        let others = format!(
            "{}\n— witness.example {}\n",
            checkpoint().text(),
            BASE64.encode([1; 76])
        );
        assert_eq!(verify(&others), Err(BadCheckpoint::NotSigned));
    }

    #[test]
    fn a_checkpoint_signed_by_another_key_is_refused() {
        assert_eq!(verify(&checkpoint().sign(&key(2))), Err(BadCheckpoint::NotSigned));
    }

    #[test]
    fn a_checkpoint_of_another_log_under_the_same_key_is_refused() {
        let other = Checkpoint::new("symbolon.example/0123/node/2", 1, [7; 32]).unwrap();
        assert_eq!(verify(&other.sign(&key(1))), Err(BadCheckpoint::NotSigned));
        // The signature line has our name, but the text names the other log.
        let mut signature = key_id(ORIGIN, &key(1).verifying_key()).to_vec();
        signature.extend_from_slice(&key(1).sign(other.text().as_bytes()));
        let note = format!("{}\n— {ORIGIN} {}\n", other.text(), BASE64.encode(signature));
        assert_eq!(verify(&note), Err(BadCheckpoint::OtherOrigin));
    }

    #[test]
    fn every_changed_character_of_the_text_is_refused() {
        let note = checkpoint().sign(&key(1));
        for position in 0..checkpoint().text().len() {
            let mut changed = note.clone().into_bytes();
            changed[position] ^= 1;
            let verified = Checkpoint::verify(&changed, ORIGIN, &key(1).verifying_key(), &Portable);
            assert!(verified.is_err(), "character {position}");
        }
    }

    #[test]
    fn malformed_notes_are_refused_by_defect() {
        let sign_text = |text: &str| {
            let mut signature = key_id(ORIGIN, &key(1).verifying_key()).to_vec();
            signature.extend_from_slice(&key(1).sign(text.as_bytes()));
            format!("{text}\n— {ORIGIN} {}\n", BASE64.encode(signature))
        };
        let root = BASE64.encode([7; 32]);
        let text = checkpoint().text();
        let cases = [
            ("no signatures", text.clone(), BadCheckpoint::NotANote),
            (
                "no newline at the end",
                sign_text(&text).trim_end().to_owned(),
                BadCheckpoint::NotANote,
            ),
            (
                "carriage return",
                sign_text(&text).replace('\n', "\r\n"),
                BadCheckpoint::NotText,
            ),
            (
                "hyphen for a dash",
                sign_text(&text).replace('—', "-"),
                BadCheckpoint::SignatureLine,
            ),
            (
                "signature not base64",
                sign_text(&text).replace("/1 ", "/1 !"),
                BadCheckpoint::SignatureLine,
            ),
            (
                "leading zero",
                sign_text(&format!("{ORIGIN}\n01\n{root}\n")),
                BadCheckpoint::Size,
            ),
            (
                "plus sign",
                sign_text(&format!("{ORIGIN}\n+1\n{root}\n")),
                BadCheckpoint::Size,
            ),
            (
                "negative",
                sign_text(&format!("{ORIGIN}\n-1\n{root}\n")),
                BadCheckpoint::Size,
            ),
            (
                "size beyond u64",
                sign_text(&format!("{ORIGIN}\n18446744073709551616\n{root}\n")),
                BadCheckpoint::Size,
            ),
            ("no root", sign_text(&format!("{ORIGIN}\n1\n")), BadCheckpoint::Root),
            (
                "short root",
                sign_text(&format!("{ORIGIN}\n1\nAAAA\n")),
                BadCheckpoint::Root,
            ),
            (
                "empty origin",
                sign_text(&format!("\n1\n{root}\n")),
                BadCheckpoint::Origin,
            ),
            (
                "empty extension",
                sign_text(&format!("{ORIGIN}\n1\n{root}\n\nx\n")),
                BadCheckpoint::Extension,
            ),
            (
                "too long",
                "x".repeat(NOTE_BYTES_MAX + 1),
                BadCheckpoint::TooLong {
                    found: NOTE_BYTES_MAX + 1,
                },
            ),
        ];
        for (name, note, defect) in cases {
            assert_eq!(verify(&note), Err(defect), "{name}");
        }
        let not_utf8 = Checkpoint::verify(b"\xff\n\n\n", ORIGIN, &key(1).verifying_key(), &Portable);
        assert_eq!(not_utf8, Err(BadCheckpoint::NotText));
    }

    #[test]
    fn an_origin_with_white_space_or_a_plus_sign_is_refused() {
        for origin in ["", "a b", "a+b", "a\nb", "a\u{a0}b"] {
            assert_eq!(
                Checkpoint::new(origin, 0, [0; 32]),
                Err(BadCheckpoint::Origin),
                "{origin:?}"
            );
        }
    }
}
