//! The node's root of trust, and the keys that it wraps.
//!
//! ```text
//! token     identity (ECDSA P-256), wrapping.0 (W_0, AES-256, only for AES key wrap)
//! keys      K_token under W_0; the state key under a KEK of K_token and, where operators unseal, their part (`unseal.rs`)
//! barrier   E_0 and the X-Wing seed of epoch 0, each under W_0
//! ```
//!
//! The barrier is the encrypted store, which does not exist until the node's first boot. Until then the wrapped seed is
//! stored in `keys`, and that boot moves it into the store.

use crate::config::{Config, TokenConfig};
use crate::key_file::{KeyFile, WrappedKey};
use crate::pin::read_pin;
use rand_chacha::ChaCha20Rng;
use rand_core::SeedableRng;
use std::os::unix::fs::DirBuilderExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use symbolon_crypto::Hash;
use symbolon_crypto::sealing::SealingKeyPair;
use symbolon_crypto::secret::Secret;
use symbolon_crypto::sign::{P256Signature, Sign, SignError, VerifyingKey};
use symbolon_hsm::{
    BadLabel, DevelopmentOnly, KeyLabel, Mode, Pkcs11Root, Purpose, RootError, RootOfTrust, SoftwareRoot,
    TokenSelector, init_token,
};

/// An error in using the HSM token or the key file.
#[derive(Debug, thiserror::Error)]
pub(crate) enum TokenError {
    /// The signal handlers that protect a login could not be installed.
    #[error("cannot handle signals: {0}")]
    Signals(std::io::Error),
    #[error(transparent)]
    Root(#[from] RootError),
    /// The label of one of this node's keys is invalid.
    #[error(transparent)]
    Label(#[from] BadLabel),
    /// The disk of a SoftHSM token is full.
    #[error("the disk of {} is full, and a login would destroy the SoftHSM token there; make room first", directory.display())]
    DiskFull {
        /// The directory of the tokens.
        directory: PathBuf,
    },
    /// The PIN cannot be read.
    #[error("the PIN cannot be read from {}: {reason}", path.display())]
    Pin {
        /// The path of the PIN file.
        path: PathBuf,
        /// The underlying I/O error.
        reason: std::io::Error,
    },
    /// The PIN is configured as a systemd credential, but systemd passed no credentials to this process.
    #[error(
        "pin_credential is set, but systemd gave this process no credentials (LoadCredential= in the unit). Otherwise, set \
         CREDENTIALS_DIRECTORY to a directory that holds the PIN in a file of that name"
    )]
    NoCredentials,
    /// The file in which the node stores its wrapped keys cannot be read or written.
    #[error("{}: {reason}", path.display())]
    KeyFile {
        /// The key file.
        path: PathBuf,
        /// The underlying I/O error.
        reason: std::io::Error,
    },
    /// The key file is damaged.
    #[error("{} is damaged; restore it from a backup of this node", path.display())]
    KeyFileDamaged {
        /// The key file.
        path: PathBuf,
    },
    /// The key file belongs to a node that has run before. The seed of that node's key pair for receiving fragments has
    /// therefore moved from the file into the encrypted store.
    #[error("{} is from a node that has already run: it already belongs to a cluster, and its keys stay with it", path.display())]
    NodeAlreadyStarted {
        /// The path of the file that holds the node's wrapped keys.
        path: PathBuf,
    },
    /// The HSM token already holds a node's keys, but the node's key file is missing on disk.
    #[error(
        "the token already holds a node's keys, but {} is missing. If that node has run, restore its data: symbolon-node restore. \
         For another node, or to start over, use an empty token", path.display()
    )]
    TokenInUse {
        /// The path of the node's key file, which is missing.
        path: PathBuf,
    },
    /// The file with the node's wrapped keys is missing. Either `symbolon-node prepare` was not run, or the node's data
    /// is lost.
    #[error(
        "{} is missing. A new node has to be prepared: symbolon-node prepare. One that has run before needs its data back: \
         symbolon-node restore", path.display()
    )]
    NotPrepared {
        /// The path of the node's missing key file.
        path: PathBuf,
    },
    /// A wrapped key cannot be unwrapped, because it belongs to another HSM token, cluster or node.
    #[error("this token cannot decrypt the state key: the data belongs to another token, cluster or node")]
    WrongToken,
    /// The operating system gave no randomness.
    #[error("cannot get random bytes from the operating system: {reason}")]
    Randomness {
        /// The operating system's error.
        reason: getrandom::Error,
    },
}

impl TokenError {
    /// Returns whether another attempt to log in could lock the token.
    pub(crate) fn is_about_pin(&self) -> bool {
        use symbolon_hsm::RootError::{LastTry, PinLocked, WrongPin};
        matches!(self, Self::Root(WrongPin { .. } | LastTry { .. } | PinLocked { .. }))
    }
}

/// An open HSM token, with the labels of this node's keys.
pub(crate) struct Token {
    /// The interface to the HSM token, which is the node's root of trust.
    pub(crate) root: Arc<dyn RootOfTrust>,
    /// The label of the identity key.
    pub(crate) identity: KeyLabel,
    /// The label of W_0, the key in the HSM token that wraps the secrets in the node's key file.
    pub(crate) wrapping: KeyLabel,
}

/// A signer that uses the node's identity key in the HSM token.
pub(crate) struct Identity {
    token: Arc<Token>,
    key: VerifyingKey,
}

impl Identity {
    /// Creates a signer for the token's identity key, whose public half is `key`.
    pub(crate) fn new(token: Arc<Token>, key: VerifyingKey) -> Self {
        Self { token, key }
    }
}

impl Sign for Identity {
    fn sign(&self, message: &[u8]) -> Result<P256Signature, SignError> {
        // A token may take half a minute, and other tasks must continue meanwhile.
        let result = tokio::task::block_in_place(|| self.token.root.sign(&self.token.identity, message));
        result.map_err(|_| SignError)
    }

    fn sign_digest(&self, _: &Hash) -> Result<P256Signature, SignError> {
        // The token hashes the message itself.
        Err(SignError)
    }

    fn verifying_key(&self) -> &VerifyingKey {
        &self.key
    }
}

/// Returns a random generator that is seeded by the operating system.
pub(crate) fn rng() -> Result<ChaCha20Rng, TokenError> {
    let seed = random_secret()?;
    Ok(ChaCha20Rng::from_seed(*seed.expose()))
}

/// Creates a node's data directory if it is missing, accessible only to its owner.
pub(crate) fn create_data_directory(data: &Path) -> std::io::Result<()> {
    std::fs::DirBuilder::new().recursive(true).mode(0o700).create(data)
}

/// Returns 32 random bytes from the operating system.
pub(crate) fn random_secret() -> Result<Secret<32>, TokenError> {
    Secret::try_fill(|bytes: &mut [u8; 32]| getrandom::fill(bytes).map_err(|reason| TokenError::Randomness { reason }))
}

impl Token {
    /// Initializes the configured PKCS#11 token unless it exists. Its security officer gets the same PIN as its user,
    /// because nobody would know a different one.
    pub(crate) fn initialize(config: &Config) -> Result<(), TokenError> {
        let TokenConfig::Pkcs11 {
            module,
            label: Some(label),
            pin_file,
            pin_credential,
            ..
        } = &config.token
        else {
            return Ok(());
        };
        let _delay = crate::temporary::delay_signals().map_err(TokenError::Signals)?;
        let pin = || read_pin(pin_file.as_deref(), pin_credential.as_deref());
        match init_token(module, label, &pin()?, &pin()?) {
            Ok(_) | Err(RootError::TokenExists { .. }) => Ok(()),
            Err(error) => Err(error.into()),
        }
    }

    /// Opens the HSM token that the node's configuration names.
    pub(crate) fn open(config: &Config) -> Result<Self, TokenError> {
        // SoftHSM rewrites its token file at each login, and an interruption would leave it empty.
        let _delay = crate::temporary::delay_signals().map_err(TokenError::Signals)?;
        let root: Arc<dyn RootOfTrust> = match &config.token {
            TokenConfig::Pkcs11 {
                module,
                label,
                serial,
                pin_file,
                pin_credential,
                ..
            } => {
                let pin = read_pin(pin_file.as_deref(), pin_credential.as_deref())?;
                if let Some(directory) = crate::token_disk::full_directory(module) {
                    return Err(TokenError::DiskFull { directory });
                }
                let token = match serial {
                    Some(serial) => TokenSelector::Serial(serial.clone()),
                    None => TokenSelector::Label(label.clone().unwrap_or_default()),
                };
                let _lock = crate::token_disk::lock_for_login(module);
                Arc::new(Pkcs11Root::open(module, &token, pin)?)
            }
            TokenConfig::Software { folder } => {
                let mode = if config.development {
                    Mode::Dev
                } else {
                    Mode::Production
                };
                Arc::new(SoftwareRoot::open(DevelopmentOnly::acknowledge(mode)?, folder)?)
            }
        };
        Ok(Self {
            root,
            identity: KeyLabel::new("identity")?,
            wrapping: KeyLabel::new("wrapping.0")?,
        })
    }

    /// Checks the attributes of the identity key and the wrapping key. Fails if one is extractable, or usable for more
    /// than its purpose, and the node then does not start.
    pub(crate) fn verify(&self) -> Result<(), TokenError> {
        self.root.verify_attributes(&self.identity, Purpose::Identity)?;
        self.root.verify_attributes(&self.wrapping, Purpose::Wrapping)?;
        Ok(())
    }

    /// Generates this node's long-lived keys, unless they exist. Its identity key and its wrapping key stay in the HSM.
    /// Its decryption key (X-Wing), to which writers encrypt fragments, is stored wrapped in the directory `data`.
    ///
    /// Returns the public identity key (SubjectPublicKeyInfo) and the public X-Wing key.
    pub(crate) fn prepare(&self, data: &Path) -> Result<(Vec<u8>, Vec<u8>), TokenError> {
        let file = KeyFile::path(data);
        if file.exists() {
            let sealing = self.sealing_key(data)?;
            return Ok((self.root.public_key(&self.identity)?, sealing));
        }
        create_data_directory(data).map_err(|reason| TokenError::KeyFile {
            path: data.to_owned(),
            reason,
        })?;
        let identity = match self.root.generate_identity_key(&self.identity) {
            Err(RootError::KeyExists { .. }) => return Err(TokenError::TokenInUse { path: file }),
            generated => generated?,
        };
        self.root.generate_wrapping_key(&self.wrapping)?;
        let seed = random_secret()?;
        let sealing = SealingKeyPair::from_seed(&seed).public_key().to_bytes().to_vec();
        let wrapped = self.root.wrap(&self.wrapping, &seed)?;
        KeyFile {
            k_token: None,
            state_key: None,
            seed: Some(wrapped),
            quorums: Vec::new(),
        }
        .write(data)?;
        Ok((identity, sealing))
    }

    /// Returns the X-Wing public key to which writers encrypt this node's fragments. This works only before the first
    /// boot, while the key's seed is still in the key file.
    pub(crate) fn sealing_key(&self, data: &Path) -> Result<Vec<u8>, TokenError> {
        let wrapped = KeyFile::read(data)?.seed.ok_or(TokenError::NodeAlreadyStarted {
            path: KeyFile::path(data),
        })?;
        let seed = self.root.unwrap(&self.wrapping, &wrapped)?;
        Ok(SealingKeyPair::from_seed(&seed).public_key().to_bytes().to_vec())
    }

    /// Unwraps K_token, a secret in the node's key file that the HSM token protects. The node derives a key from
    /// K_token, and that key wraps the store's encryption key.
    pub(crate) fn unwrap_k_token(&self, wrapped: &WrappedKey) -> Result<Secret<32>, TokenError> {
        match self.root.unwrap(&self.wrapping, wrapped) {
            Err(RootError::WrappedRefused { .. }) => Err(TokenError::WrongToken),
            k_token => Ok(k_token?),
        }
    }
}
