//! Every limit of this crate, with its reason.

use crate::padme;

/// The id of the only cryptographic suite (docs/specs/fragment.md). Every stored object names its suite; an unknown
/// suite is refused.
pub const SUITE: u16 = 1;

/// The id of the only padding rule: Padmé, with a minimum size of [`PADDED_BYTES_MIN`].
pub const PADDING_RULE: u16 = 1;

/// The longest value, in bytes. It is dealt, signed, logged and applied as one command, and each of these steps
/// allocates memory for the whole value. Larger data belongs elsewhere, encrypted under a key that is kept here.
pub const VALUE_BYTES_MAX: usize = 1024 * 1024;

/// The shortest padded value, in bytes: it hides the length of all shorter passwords, tokens and keys.
pub const PADDED_BYTES_MIN: usize = 256;

/// The longest padded value, in bytes: a value of [`VALUE_BYTES_MAX`] with its length prefix, padded.
pub const PADDED_BYTES_MAX: usize = padme::padded_len(padme::LENGTH_BYTES + VALUE_BYTES_MAX);

/// The size of an AES-GCM tag, in bytes.
pub const TAG_BYTES: usize = 16;

/// The longest ciphertext of a value, in bytes.
pub const CIPHERTEXT_BYTES_MAX: usize = PADDED_BYTES_MAX + TAG_BYTES;

/// The maximum length of a secret's content type (a MIME type), in bytes. RFC 6838 allows 127 each for the type and the
/// subtype, and the rest is room for parameters.
pub const CONTENT_TYPE_BYTES_MAX: usize = 1024;

/// The maximum size in bytes of an encrypted value's header. The header holds a label, the cryptographic suite, the
/// padding rule and the content type, each with its length.
pub const HEADER_BYTES_MAX: usize = 4 * 4 + 18 + 2 + 2 + CONTENT_TYPE_BYTES_MAX;

/// The size of a plaintext fragment, in bytes. It consists of the Shamir share s_i and the blinding factor γ_i.
pub const FRAGMENT_BYTES: usize = 64;

/// The size of an encrypted fragment, in bytes: the fragment and an AES-GCM tag.
pub const SEALED_FRAGMENT_BYTES: usize = FRAGMENT_BYTES + TAG_BYTES;

/// The allowed numbers n of nodes that hold fragments in a roster. They are odd, so that the threshold t = ⌊n/2⌋+1 is
/// also the smallest majority.
pub const HOLDERS: [u16; 3] = [3, 5, 7];

/// The maximum number of dealings in one sealing session, which is one key exchange between a writer and the nodes. It
/// limits how many fragments a leaked session exposes, and how much the replicated state stores for a session.
pub const SESSION_DEALINGS_MAX: u32 = 4_096;

/// The longest Merkle proof that is checked, in hashes: a tree has fewer than 2^63 leaves, and a consistency proof may
/// have one hash more than the tree's height.
pub const PROOF_HASHES_MAX: usize = 64;

/// The longest signed note that is parsed, in bytes. A note holds a log's checkpoint and its signatures; with those of
/// a few dozen witnesses, it has about 8 KiB.
pub const NOTE_BYTES_MAX: usize = 64 * 1024;

const _: () = assert!(PADDED_BYTES_MIN > padme::LENGTH_BYTES);
const _: () = assert!(padme::is_padme_size(PADDED_BYTES_MIN) && padme::is_padme_size(PADDED_BYTES_MAX));
const _: () = assert!(SEALED_FRAGMENT_BYTES == 80);
