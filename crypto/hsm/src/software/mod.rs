//! The software root: keys in files, for development.
//!
//! Anyone who can read its directory has the keys. This root lets users try the project without a token, and gives the
//! conformance suite a second implementation to test. [`DevelopmentOnly`] prevents any other use.

mod files;

use std::{fmt, path::Path};

use aes_kw::{KeyInit, KwAes256};
use p256::{
    ecdsa::{Signature, SigningKey, signature::Signer},
    elliptic_curve::Generate,
};
use symbolon_crypto::secret::Secret;

use self::files::KeyFiles;
use crate::{
    attributes::{KeyAttributes, Purpose, WrongAttribute},
    ecdsa,
    error::RootError,
    label::KeyLabel,
    limits::{SECRET_BYTES, SIGNATURE_BYTES, WRAPPED_BYTES},
    root::{RootInfo, RootKind, RootOfTrust, Wrapped},
};

/// The warning that must be shown wherever a node keeps its keys in plain files ([`SoftwareRoot`]) instead of an HSM
/// token.
pub const SOFTWARE_ROOT_WARNING: &str = "DEVELOPMENT ONLY: this node's root of trust is a folder of plain key files. \
     Whoever can read that folder is this node and opens everything that it keeps.";

/// Whether this process runs for development or in production. Only in development may a node keep its keys in plain
/// files instead of an HSM token.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Mode {
    /// Development, such as `symbolon dev`, demos and tests.
    Dev,
    /// Any use other than development.
    Production,
}

/// Proof that the caller runs in dev mode and accepts the risk of keeping a node's keys in plain files.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct DevelopmentOnly(());

impl DevelopmentOnly {
    /// Creates the proof that the caller runs in dev mode and accepts the risk that [`SOFTWARE_ROOT_WARNING`]
    /// describes.
    ///
    /// # Errors
    /// [`RootError::DevelopmentOnly`] unless `mode` is [`Mode::Dev`].
    pub fn acknowledge(mode: Mode) -> Result<Self, RootError> {
        match mode {
            Mode::Dev => Ok(Self(())),
            Mode::Production => Err(RootError::DevelopmentOnly),
        }
    }
}

/// A root of trust for development that stores its keys as files in one directory. It caches nothing between calls, so
/// that a missing directory is noticed in the same way as a missing token.
pub struct SoftwareRoot {
    files: KeyFiles,
}

impl SoftwareRoot {
    /// Opens the directory, and creates it if it is missing. The caller must show [`SOFTWARE_ROOT_WARNING`] to the
    /// user.
    ///
    /// # Errors
    /// [`RootError::KeyFile`]; [`RootError::KeyFileOpenToOthers`] if other users have access to the directory.
    pub fn open(_acknowledged: DevelopmentOnly, directory: &Path) -> Result<Self, RootError> {
        Ok(Self {
            files: KeyFiles::open(directory)?,
        })
    }

    fn signing_key(&self, label: &KeyLabel) -> Result<SigningKey, RootError> {
        self.expect_purpose(label, Purpose::Identity)?;
        self.files.identity(label)
    }

    fn wrapping_key(&self, label: &KeyLabel) -> Result<KwAes256, RootError> {
        self.expect_purpose(label, Purpose::Wrapping)?;
        Ok(KwAes256::new(self.files.wrapping(label)?.expose().into()))
    }

    fn expect_purpose(&self, label: &KeyLabel, expected: Purpose) -> Result<(), RootError> {
        let actual = self.files.purpose(label)?;
        if actual == expected {
            return Ok(());
        }
        let wrong = vec![WrongAttribute::Class {
            expected: expected.class(),
            found: actual.class(),
        }];
        Err(RootError::WrongAttributes {
            label: label.clone(),
            wrong,
        })
    }
}

impl RootOfTrust for SoftwareRoot {
    fn kind(&self) -> RootKind {
        RootKind::Software
    }

    fn info(&self) -> Result<RootInfo, RootError> {
        self.files.check_directory()?;
        Ok(RootInfo {
            kind: RootKind::Software,
            label: self.files.directory().display().to_string(),
            serial: "none".to_owned(),
            model: "key files, development only".to_owned(),
            manufacturer: "Symbolon".to_owned(),
        })
    }

    fn generate_identity_key(&self, label: &KeyLabel) -> Result<Vec<u8>, RootError> {
        let key = SigningKey::try_generate().map_err(RootError::Randomness)?;
        self.files.put_identity(label, &key)?;
        self.public_key(label)
    }

    fn generate_wrapping_key(&self, label: &KeyLabel) -> Result<(), RootError> {
        let key = Secret::try_fill(|bytes| getrandom::fill(bytes))?;
        self.files.put_wrapping(label, &key)
    }

    fn public_key(&self, label: &KeyLabel) -> Result<Vec<u8>, RootError> {
        let key = self.signing_key(label)?;
        ecdsa::spki(key.verifying_key()).ok_or_else(|| RootError::BadPublicKey { label: label.clone() })
    }

    fn sign(&self, label: &KeyLabel, message: &[u8]) -> Result<[u8; SIGNATURE_BYTES], RootError> {
        let key = self.signing_key(label)?;
        let signature_error = |_| RootError::BadSignature { label: label.clone() };
        let signature: Signature = key.try_sign(message).map_err(signature_error)?;
        Ok(signature.normalize_s().to_bytes().into())
    }

    fn wrap(&self, label: &KeyLabel, secret: &Secret<SECRET_BYTES>) -> Result<Wrapped, RootError> {
        let mut wrapped = [0; WRAPPED_BYTES];
        let key = self.wrapping_key(label)?;
        match key.wrap_key(secret.expose(), &mut wrapped) {
            Ok(_) => Ok(wrapped),
            Err(_) => Err(RootError::WrappedRefused { label: label.clone() }),
        }
    }

    fn unwrap(&self, label: &KeyLabel, wrapped: &[u8]) -> Result<Secret<SECRET_BYTES>, RootError> {
        let wrapped: &Wrapped = wrapped
            .try_into()
            .map_err(|_| RootError::WrappedLength { found: wrapped.len() })?;
        let key = self.wrapping_key(label)?;
        Secret::try_fill(|bytes| match key.unwrap_key(wrapped, bytes) {
            Ok(_) => Ok(()),
            Err(_) => Err(RootError::WrappedRefused { label: label.clone() }),
        })
    }

    fn destroy(&self, label: &KeyLabel) -> Result<(), RootError> {
        self.files.destroy(label)
    }

    /// Returns the PKCS#11-style attributes of the key `label`. They describe only what this software root of trust
    /// enforces: no method returns a key, and each key serves only the purpose in its file name. The key files
    /// themselves can still be read, as [`SOFTWARE_ROOT_WARNING`] states.
    fn attributes(&self, label: &KeyLabel) -> Result<KeyAttributes, RootError> {
        Ok(KeyAttributes::required_for(self.files.purpose(label)?))
    }
}

impl fmt::Debug for SoftwareRoot {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("SoftwareRoot")
            .field("folder", &self.files.directory())
            .finish()
    }
}
