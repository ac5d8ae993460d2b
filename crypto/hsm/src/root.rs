//! The trait that every root of trust implements.

use std::fmt;

use symbolon_crypto::secret::Secret;

use crate::{
    attributes::{KeyAttributes, Purpose},
    error::RootError,
    label::KeyLabel,
    limits::{SECRET_BYTES, SIGNATURE_BYTES, WRAPPED_BYTES},
    software::SOFTWARE_ROOT_WARNING,
};

/// A secret wrapped by RFC 3394 under a wrapping key.
pub type Wrapped = [u8; WRAPPED_BYTES];

/// The kind of root of trust, which is the store for a node's long-lived keys.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum RootKind {
    /// A token behind a PKCS#11 module.
    Pkcs11,
    /// A directory of key files, for development.
    Software,
}

impl RootKind {
    /// Returns the warning to show at startup and in the status of a node that stores its keys this way, if there is
    /// one.
    #[must_use]
    pub fn warning(self) -> Option<&'static str> {
        match self {
            Self::Pkcs11 => None,
            Self::Software => Some(SOFTWARE_ROOT_WARNING),
        }
    }
}

impl fmt::Display for RootKind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Pkcs11 => "pkcs11",
            Self::Software => "software",
        })
    }
}

/// The description of a root of trust (the HSM token or directory that holds a node's keys), for status displays.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RootInfo {
    /// Whether the keys are in a PKCS#11 token or in files.
    pub kind: RootKind,
    /// The label of the HSM token.
    pub label: String,
    /// The token's serial number.
    pub serial: String,
    /// The token's model.
    pub model: String,
    /// The token's manufacturer.
    pub manufacturer: String,
}

/// A store for a node's long-lived keys, which uses them on the node's behalf. No method returns a private or secret
/// key.
///
/// Calls block, for microseconds on SoftHSM and for longer on a network HSM: never call these methods while a request
/// waits. Calls from several threads are safe; a root may serialise them.
///
/// # Errors
/// Every method fails with [`RootError::TokenGone`] if the token is missing, [`RootError::KeyMissing`] if it has no
/// such key, and [`RootError::Refused`] if it refuses for any other reason.
pub trait RootOfTrust: Send + Sync + fmt::Debug {
    /// Returns whether the keys are in a PKCS#11 token or in files.
    fn kind(&self) -> RootKind;

    /// Reads the token's current description.
    ///
    /// # Errors
    /// See the trait.
    fn info(&self) -> Result<RootInfo, RootError>;

    /// Generates an ECDSA P-256 key that can only sign, and reads its attributes back. Returns its public key as DER
    /// SubjectPublicKeyInfo (RFC 5480).
    ///
    /// # Errors
    /// [`RootError::KeyExists`]; [`RootError::WrongAttributes`] if the token created a key with other attributes (which
    /// is then destroyed).
    fn generate_identity_key(&self, label: &KeyLabel) -> Result<Vec<u8>, RootError>;

    /// Generates an AES-256 key that can only wrap and unwrap, and reads its attributes back.
    ///
    /// # Errors
    /// As [`RootOfTrust::generate_identity_key`].
    fn generate_wrapping_key(&self, label: &KeyLabel) -> Result<(), RootError>;

    /// Returns the public key of an identity key as DER SubjectPublicKeyInfo.
    ///
    /// # Errors
    /// [`RootError::BadPublicKey`].
    fn public_key(&self, label: &KeyLabel) -> Result<Vec<u8>, RootError>;

    /// Signs the SHA-256 hash of `message` with the ECDSA key `label`. Returns r‖s, with the lower of the two possible
    /// values of s.
    ///
    /// # Errors
    /// [`RootError::WrongAttributes`] if the key is not a signing key; [`RootError::BadSignature`].
    fn sign(&self, label: &KeyLabel, message: &[u8]) -> Result<[u8; SIGNATURE_BYTES], RootError>;

    /// Wraps `secret` according to RFC 3394 under the wrapping key `label`. With an HSM token, it also checks that the
    /// result unwraps to `secret`.
    ///
    /// # Errors
    /// [`RootError::WrongAttributes`] if the key is not a wrapping key; [`RootError::WrappedRefused`] if the token's
    /// result does not unwrap to `secret`.
    fn wrap(&self, label: &KeyLabel, secret: &Secret<SECRET_BYTES>) -> Result<Wrapped, RootError>;

    /// Unwraps a secret that [`RootOfTrust::wrap`] wrapped.
    ///
    /// # Errors
    /// [`RootError::WrappedLength`]; [`RootError::WrappedRefused`] if it is damaged or was wrapped by another key;
    /// [`RootError::WrongAttributes`] if the key is not a wrapping key.
    fn unwrap(&self, label: &KeyLabel, wrapped: &[u8]) -> Result<Secret<SECRET_BYTES>, RootError>;

    /// Destroys the key permanently, including its public part, and checks that it is gone.
    ///
    /// # Errors
    /// [`RootError::StillThere`].
    fn destroy(&self, label: &KeyLabel) -> Result<(), RootError>;

    /// Returns the attributes that the root reports for the key.
    ///
    /// # Errors
    /// See the trait.
    fn attributes(&self, label: &KeyLabel) -> Result<KeyAttributes, RootError>;

    /// Reads the key's attributes, and checks that they allow `purpose` and nothing else.
    ///
    /// # Errors
    /// [`RootError::WrongAttributes`], which names each wrong attribute.
    fn verify_attributes(&self, label: &KeyLabel, purpose: Purpose) -> Result<(), RootError> {
        self.attributes(label)?.check_purpose(label, purpose)
    }
}
