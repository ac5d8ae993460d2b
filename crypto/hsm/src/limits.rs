//! Every limit of this crate, with its reason.

/// The size of a secret that a wrapping key in the HSM token protects, in bytes. All such secrets have this size: the
/// token's contribution to the node's key encryption key, the storage key of each epoch, and X-Wing seeds
/// (docs/specs/sealing.md).
pub const SECRET_BYTES: usize = 32;

/// The size of a wrapped secret, in bytes: RFC 3394 adds one 64-bit integrity block.
pub const WRAPPED_BYTES: usize = SECRET_BYTES + 8;

/// The size of an ECDSA P-256 signature r‖s, in bytes.
pub const SIGNATURE_BYTES: usize = 64;

/// The longest key label, in bytes: more than any label in this project needs, and less than the limit of any file
/// system or token.
pub const KEY_LABEL_BYTES_MAX: usize = 64;

/// The maximum length of an HSM token's label, in bytes. It is the fixed width of `CK_TOKEN_INFO.label`.
pub const TOKEN_LABEL_BYTES_MAX: usize = 32;

/// The maximum size of a key file of the software root of trust (for development), in bytes. A P-256 key in PKCS#8 PEM
/// has about 240.
pub const KEY_FILE_BYTES_MAX: u64 = 1024;

const _: () = assert!(
    WRAPPED_BYTES.is_multiple_of(8) && SECRET_BYTES >= 16,
    "RFC 3394 wraps two or more 64-bit blocks"
);
