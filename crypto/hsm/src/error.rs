//! Errors of a root of trust, grouped by cause: the configuration, the PIN, the token, a key, or the caller's input.

use std::{
    fmt, io,
    path::{Path, PathBuf},
};

use thiserror::Error;

use crate::{
    attributes::WrongAttribute,
    label::KeyLabel,
    limits::{TOKEN_LABEL_BYTES_MAX, WRAPPED_BYTES},
    pkcs11::TokenSelector,
};

/// The operation during which a root of trust (an HSM token or its development substitute) failed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Operation {
    /// Opening the root of trust.
    Open,
    /// Initialising a new token.
    InitToken,
    /// Reading the token's description.
    Info,
    /// Generating a key.
    Generate,
    /// Reading a public key.
    PublicKey,
    /// Signing.
    Sign,
    /// Wrapping a secret.
    Wrap,
    /// Unwrapping a secret.
    Unwrap,
    /// Destroying a key.
    Destroy,
    /// Reading a key's attributes.
    Attributes,
}

impl fmt::Display for Operation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Open => "opening the token",
            Self::InitToken => "initialising a token",
            Self::Info => "reading the token's description",
            Self::Generate => "generating a key",
            Self::PublicKey => "reading a public key",
            Self::Sign => "signing",
            Self::Wrap => "wrapping a secret",
            Self::Unwrap => "unwrapping a secret",
            Self::Destroy => "destroying a key",
            Self::Attributes => "reading a key's attributes",
        })
    }
}

/// An error from a root of trust, which is the HSM token or development substitute that holds a node's keys. No variant
/// contains a PIN or key material.
#[derive(Debug, Error)]
pub enum RootError {
    /// The PKCS#11 module cannot be loaded or initialised.
    #[error("the PKCS#11 module {} cannot be used: {}{}", path.display(), brief_message(reason), softhsm_hint(path))]
    ModuleLoad {
        /// The path of the module.
        path: PathBuf,
        /// The error from loading or initializing the PKCS#11 module, which is the HSM token's shared library.
        #[source]
        reason: cryptoki::error::Error,
    },
    /// No slot holds the requested HSM token.
    #[error("no slot holds a token with {token}")]
    TokenNotFound {
        /// The requested token.
        token: TokenSelector,
    },
    /// Several HSM tokens match the selector.
    #[error("{count} tokens have {token}; choose one by its serial number: {}", serials.join(" or "))]
    TokenAmbiguous {
        /// The label or serial number that matches more than one HSM token.
        token: TokenSelector,
        /// The number of tokens that match.
        count: usize,
        /// The serial numbers of the matching tokens.
        serials: Vec<String>,
    },
    /// An HSM token with the requested label already exists.
    #[error("a token labelled {label:?} already exists")]
    TokenExists {
        /// The token's label.
        label: String,
    },
    /// The HSM token's label is invalid: PKCS#11 cannot store it, or tokens may encode it differently.
    #[error("a token label needs 1 to {TOKEN_LABEL_BYTES_MAX} printable ASCII characters and no outer spaces")]
    BadTokenLabel,
    /// No PKCS#11 slot is free for a new HSM token.
    #[error("the PKCS#11 module has no free slot for a new token")]
    NoFreeSlot,
    /// This process has already opened the token. Login is per process, so the token would not check a second PIN.
    #[error("the token with {token} is already open in this process")]
    AlreadyOpen {
        /// The label or serial number of the HSM token.
        token: TokenSelector,
    },
    /// The HSM token rejected the PIN.
    #[error("wrong PIN for the token with {token}; too many wrong PINs lock it")]
    WrongPin {
        /// The label or serial number of the HSM token.
        token: TokenSelector,
    },
    /// The next wrong PIN would lock the token, so the login is not attempted.
    #[error(
        "one more wrong PIN locks the token with {token}, so none is tried; log in manually with the correct PIN \
         to reset the count of failed attempts"
    )]
    LastTry {
        /// The label or serial number of the HSM token.
        token: TokenSelector,
    },
    /// The PIN is locked, because too many wrong PINs were tried.
    #[error("the PIN of the token with {token} is locked; its security officer can unlock it")]
    PinLocked {
        /// The label or serial number of the HSM token.
        token: TokenSelector,
    },
    /// The user PIN is not set, or has expired.
    #[error("the token with {token} has no usable user PIN; set one as its security officer")]
    PinNotSet {
        /// The label or serial number of the HSM token.
        token: TokenSelector,
    },
    /// The token does not accept the new PIN: it is too short, too long, or has characters that the token does not
    /// allow.
    #[error("the token with {token} does not accept this as a new PIN")]
    PinUnacceptable {
        /// The label or serial number of the HSM token.
        token: TokenSelector,
    },
    /// The HSM token is missing, or this process is no longer logged in to it.
    #[error("the token is gone (noticed while {during})")]
    TokenGone {
        /// The operation that failed.
        during: Operation,
    },
    /// The token has no key with this label.
    #[error("the token holds no key {label}")]
    KeyMissing {
        /// The key's label.
        label: KeyLabel,
    },
    /// A key with this label already exists.
    #[error("the token already holds a key {label}")]
    KeyExists {
        /// The key's label.
        label: KeyLabel,
    },
    /// Several keys in the token have the same label.
    #[error("the token holds {count} keys {label}; the label must be unique")]
    KeyAmbiguous {
        /// The label that the keys share.
        label: KeyLabel,
        /// The number of keys with this label.
        count: usize,
    },
    /// The key's attributes do not allow its purpose, or also allow other uses.
    #[error("the key {label} must not be used: {}", join_attributes(wrong))]
    WrongAttributes {
        /// The key's label.
        label: KeyLabel,
        /// The attributes whose values do not match the key's purpose.
        wrong: Vec<WrongAttribute>,
    },
    /// A key still exists in the HSM token, although the token was told to destroy it.
    #[error("the key {label} is still in the token after it was destroyed")]
    StillThere {
        /// The label of the key that still exists after it was destroyed.
        label: KeyLabel,
    },
    /// The token's public key is not a point on P-256.
    #[error("the token's public key of {label} is not a point on P-256")]
    BadPublicKey {
        /// The key's label.
        label: KeyLabel,
    },
    /// The HSM token returned a signature that is malformed, or that was not made with the expected key.
    #[error("the token's signature by {label} does not verify under the key that belongs to it")]
    BadSignature {
        /// The label of the key that should have signed.
        label: KeyLabel,
    },
    /// The public key that the caller gave for verifying the HSM token's test signature is invalid.
    #[error("the public key that belongs to {label} is not a P-256 key in SubjectPublicKeyInfo form")]
    BadExpectedKey {
        /// The label of the HSM key that was to be tested with a signature.
        label: KeyLabel,
    },
    /// The HSM token lacks PKCS#11 mechanisms (algorithms) that a node's keys need.
    #[error("the token lacks {}; it needs CKM_EC_KEY_PAIR_GEN, CKM_ECDSA, CKM_AES_KEY_GEN, and CKM_AES_KEY_WRAP or CKM_AES_ECB", missing.join(", "))]
    MechanismsMissing {
        /// The names of the required PKCS#11 mechanisms (algorithms) that the HSM token does not support.
        missing: Vec<&'static str>,
    },
    /// The wrapped secret has the wrong size.
    #[error("a wrapped secret has {found} bytes, expected {WRAPPED_BYTES}")]
    WrappedLength {
        /// The wrapped secret's length in bytes.
        found: usize,
    },
    /// The key cannot unwrap the secret: it is damaged, or another key wrapped it.
    #[error("the key {label} cannot unwrap this secret: it is damaged or was wrapped by another key")]
    WrappedRefused {
        /// The label of the wrapping key.
        label: KeyLabel,
    },
    /// The token is present, but refused the operation.
    #[error("the token is present but failed while {during}: {}", brief_message(source))]
    Refused {
        /// The operation that the HSM token refused.
        during: Operation,
        /// The error that the HSM token returned.
        source: cryptoki::error::Error,
    },
    /// The token returned a result with a length that PKCS#11 does not allow.
    #[error("the token returned {found} bytes while {during}, expected {expected}")]
    AnswerLength {
        /// The HSM operation that returned a result of the wrong length.
        during: Operation,
        /// The expected length in bytes.
        expected: usize,
        /// The actual length in bytes.
        found: usize,
    },
    /// The software root of trust, which keeps keys in plain files, was requested outside dev mode.
    #[error("the software root keeps keys in plain files and is refused outside dev mode; configure a PKCS#11 token")]
    DevelopmentOnly,
    /// A key file or the key directory of the software root of trust cannot be read or written.
    #[error("{}: {source}", path.display())]
    KeyFile {
        /// The path of the file or directory.
        path: PathBuf,
        /// The I/O error.
        source: io::Error,
    },
    /// The group or other users have permissions on a key file or the key directory of the software root of trust.
    #[error("{} has mode {mode:03o}; remove all permissions from group and others (chmod go=)", path.display())]
    KeyFileOpenToOthers {
        /// The path of the file or directory.
        path: PathBuf,
        /// The permission bits of the file or directory.
        mode: u32,
    },
    /// A key file of the software root of trust contains no valid key.
    #[error("{} does not contain a valid key", path.display())]
    KeyFileDamaged {
        /// The path of the key file.
        path: PathBuf,
    },
    /// The operating system returned no random bytes.
    #[error("cannot get random bytes from the operating system: {0}")]
    Randomness(#[from] getrandom::Error),
}

impl RootError {
    /// Returns a name for the kind of error, for metrics, logs and catalogues. It does not change between versions.
    #[must_use]
    pub fn code(&self) -> &'static str {
        match self {
            Self::ModuleLoad { .. } => "module_load",
            Self::TokenNotFound { .. } => "token_not_found",
            Self::TokenAmbiguous { .. } => "token_ambiguous",
            Self::TokenExists { .. } => "token_exists",
            Self::BadTokenLabel => "bad_token_label",
            Self::NoFreeSlot => "no_free_slot",
            Self::AlreadyOpen { .. } => "already_open",
            Self::WrongPin { .. } => "wrong_pin",
            Self::LastTry { .. } => "last_try",
            Self::PinLocked { .. } => "pin_locked",
            Self::PinNotSet { .. } => "pin_not_set",
            Self::PinUnacceptable { .. } => "pin_unacceptable",
            Self::TokenGone { .. } => "token_gone",
            Self::KeyMissing { .. } => "key_missing",
            Self::KeyExists { .. } => "key_exists",
            Self::KeyAmbiguous { .. } => "key_ambiguous",
            Self::WrongAttributes { .. } => "wrong_attributes",
            Self::StillThere { .. } => "still_there",
            Self::BadPublicKey { .. } => "bad_public_key",
            Self::BadSignature { .. } => "bad_signature",
            Self::BadExpectedKey { .. } => "bad_expected_key",
            Self::MechanismsMissing { .. } => "mechanisms_missing",
            Self::WrappedLength { .. } => "wrapped_length",
            Self::WrappedRefused { .. } => "wrapped_refused",
            Self::Refused { .. } => "refused",
            Self::AnswerLength { .. } => "answer_length",
            Self::DevelopmentOnly => "development_only",
            Self::KeyFile { .. } => "key_file",
            Self::KeyFileOpenToOthers { .. } => "key_file_open_to_others",
            Self::KeyFileDamaged { .. } => "key_file_damaged",
            Self::Randomness(_) => "randomness",
        }
    }
}

/// Formats an error as the PKCS#11 function and its return code. The binding's own message would include whole
/// paragraphs of the standard.
fn brief_message(error: &cryptoki::error::Error) -> String {
    match error {
        cryptoki::error::Error::Pkcs11(code, function) => format!("C_{function:?} answered {code:?}"),
        other => other.to_string(),
    }
}

/// Returns a hint to append to the error for a PKCS#11 module that failed to load. Only SoftHSM gets a hint, because it
/// does not itself report a missing token directory.
fn softhsm_hint(module: &Path) -> &'static str {
    let is_softhsm = module.to_string_lossy().contains("softhsm");
    if is_softhsm {
        "; check that directories.tokendir in SoftHSM's configuration (SOFTHSM2_CONF) names an existing directory \
         that this user may open"
    } else {
        ""
    }
}

fn join_attributes(wrong: &[WrongAttribute]) -> String {
    wrong.iter().map(ToString::to_string).collect::<Vec<_>>().join("; ")
}
