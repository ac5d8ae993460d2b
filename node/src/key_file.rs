//! The key file, which holds the wrapped keys that must be readable before the encrypted store (the *barrier*) is open.

use crate::token::TokenError;
use bytes::Bytes;
use prost::Message;
use std::io::Write;
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};
use symbolon_crypto::Hash;
use symbolon_crypto::enc::sha256;
use symbolon_crypto::provider::AwsLc;
use symbolon_crypto::unseal::DrawnPoint;
use symbolon_wire::unseal::Keys;
use symbolon_wire::v1;

/// The file with which a backup checks the key file without the HSM token. It is separate, because earlier builds reject
/// lines that they do not know.
const CHECKSUM_FILE: &str = "keys.checksum";

/// A 32-byte key after AES key wrap, as the key file stores it.
pub(crate) type WrappedKey = [u8; 40];

/// The contents of a node's key file, which holds the keys that the node needs before it can open its encrypted store.
/// Everything in the file is either wrapped (encrypted) or public.
#[derive(Debug, Clone, PartialEq)]
pub(crate) struct KeyFile {
    /// The secret K_token, wrapped by the HSM token's wrapping key W_0. The node derives a key-encryption key from
    /// K_token, and uses that to unwrap the encryption key of its store.
    pub(crate) k_token: Option<WrappedKey>,
    /// The wrapped state key, which encrypts the node's store. It is set only if the HSM token alone can unwrap it,
    /// without operators.
    pub(crate) state_key: Option<WrappedKey>,
    /// The wrapped seed of the node's sealing key pair, to which writers encrypt fragments. The first boot moves it
    /// into the encrypted store.
    pub(crate) seed: Option<WrappedKey>,
    /// The sets of operators' unseal keys, oldest first. Each set has its own wrapped copy of the store's encryption
    /// key. Unwrapping that copy needs both the HSM token and a quorum of operators.
    pub(crate) quorums: Vec<UnsealGeneration>,
}

/// One set of the operators' unseal keys, and the store's encryption key (the state key) wrapped for that set. Each new
/// set has a higher generation number.
#[derive(Debug, Clone, PartialEq)]
pub(crate) struct UnsealGeneration {
    /// The operators' unseal keys.
    pub(crate) keys: Keys,
    /// The indices of the operators whose shares of these unseal keys have been used successfully on this node.
    pub(crate) confirmed: Vec<u32>,
    /// The store's encryption key, wrapped for these unseal keys. It is `None` until enough operators have submitted
    /// the contributions from which the wrapping key is derived.
    pub(crate) state_key: Option<WrappedKey>,
    /// A temporary wrapped copy of the store's encryption key, with which operators can unseal the node while
    /// `state_key` is `None`.
    pub(crate) provisional: Option<ProvisionalWrapping>,
}

/// A temporary wrapped copy of the store's encryption key, which lets new unseal keys work before any operator has used
/// them. To unwrap it, operators apply their shares to a random curve point that this node chose.
#[derive(Debug, Clone, PartialEq)]
pub(crate) struct ProvisionalWrapping {
    /// The random curve point that this node chose, with its proof. Operators apply their shares of the unseal keys to
    /// this point. The results unwrap a temporary copy of the store's encryption key.
    pub(crate) point: DrawnPoint,
    /// The key that encrypts the node's store, in wrapped form. The wrapping key is derived from the results of the
    /// operators applying their unseal shares to the curve point `point`.
    pub(crate) state_key: WrappedKey,
}

impl UnsealGeneration {
    fn to_line(&self) -> String {
        let message = v1::UnsealStanding {
            keys: Some(self.keys.message().clone()),
            confirmed: self.confirmed.clone(),
            drawn: self.provisional.as_ref().map(|wrapping| v1::UnsealDrawn {
                point: Bytes::copy_from_slice(&wrapping.point),
                state_key: Bytes::copy_from_slice(&wrapping.state_key),
                ..v1::UnsealDrawn::default()
            }),
            ..v1::UnsealStanding::default()
        };
        let state_key = self.state_key.map_or("-".to_owned(), hex::encode);
        format!("quorum {} {state_key}\n", hex::encode(message.encode_to_vec()))
    }

    fn from_value(value: &str) -> Option<Self> {
        let (message_hex, state_key) = value.split_once(' ')?;
        let message = v1::UnsealStanding::decode(hex::decode(message_hex).ok()?.as_slice()).ok()?;
        Some(Self {
            keys: Keys::parse(&message.keys?, &AwsLc).ok()?,
            confirmed: message.confirmed,
            state_key: match state_key {
                "-" => None,
                state_key => Some(parse_wrapped_key(state_key)?),
            },
            provisional: match message.drawn {
                None => None,
                Some(wrapping) => Some(ProvisionalWrapping {
                    point: wrapping.point.as_ref().try_into().ok()?,
                    state_key: wrapping.state_key.as_ref().try_into().ok()?,
                }),
            },
        })
    }
}

fn parse_wrapped_key(value: &str) -> Option<WrappedKey> {
    hex::decode(value).ok()?.try_into().ok()
}

impl KeyFile {
    /// Returns the path of the key file in a data directory.
    pub(crate) fn path(data: &Path) -> PathBuf {
        data.join("keys")
    }

    /// Reads the key file, which has one `name hex` entry per line.
    pub(crate) fn read(data: &Path) -> Result<Self, TokenError> {
        let path = Self::path(data);
        let text = match std::fs::read_to_string(&path) {
            Ok(text) => text,
            Err(reason) if reason.kind() == std::io::ErrorKind::NotFound => {
                return Err(TokenError::NotPrepared { path });
            }
            Err(reason) => return Err(TokenError::KeyFile { path, reason }),
        };
        let mut file = Self {
            k_token: None,
            state_key: None,
            seed: None,
            quorums: Vec::new(),
        };
        for line in text.lines().filter(|line| !line.is_empty()) {
            let damaged = || TokenError::KeyFileDamaged { path: path.clone() };
            let (name, value) = line.split_once(' ').ok_or_else(damaged)?;
            if name == "quorum" {
                file.quorums
                    .push(UnsealGeneration::from_value(value).ok_or_else(damaged)?);
                continue;
            }
            let bytes = parse_wrapped_key(value).ok_or_else(damaged)?;
            match name {
                "k_token" => file.k_token = Some(bytes),
                "state_key" => file.state_key = Some(bytes),
                "seed" => file.seed = Some(bytes),
                _ => return Err(damaged()),
            }
        }
        Ok(file)
    }

    /// Returns whether the file has a wrapped key for the store, and what is needed to unwrap it.
    pub(crate) fn can_open_store(&self) -> bool {
        self.k_token.is_some() && (self.state_key.is_some() || !self.quorums.is_empty())
    }

    /// Returns whether a key differs from the one in `earlier`. A node adds and removes wrapped keys, but changes none.
    pub(crate) fn contradicts(&self, earlier: &Self) -> bool {
        let differs = |key: Option<WrappedKey>, other: Option<WrappedKey>| {
            key.zip(other).is_some_and(|(key, other)| key != other)
        };
        let has_changed = |quorum: &UnsealGeneration| {
            let mut same_keys = earlier
                .quorums
                .iter()
                .filter(|other| other.keys.ceremony == quorum.keys.ceremony);
            same_keys.any(|other| differs(quorum.state_key, other.state_key))
        };
        differs(self.k_token, earlier.k_token)
            || differs(self.state_key, earlier.state_key)
            || self.quorums.iter().any(has_changed)
    }

    /// Writes the node's wrapped keys to the key file in the data directory `data`. The file is replaced atomically: a
    /// new file is written, synced and renamed, and then the directory is synced.
    pub(crate) fn write(&self, data: &Path) -> Result<(), TokenError> {
        let path = Self::path(data);
        let io_error = |reason| TokenError::KeyFile {
            path: path.clone(),
            reason,
        };
        let temporary = data.join("keys.new");
        let mut file = std::fs::OpenOptions::new()
            .write(true)
            .create(true)
            .truncate(true)
            .mode(0o600)
            .open(&temporary)
            .map_err(io_error)?;
        file.write_all(self.to_text().as_bytes())
            .and_then(|()| file.sync_all())
            .map_err(io_error)?;
        Self::remove_checksum(data).map_err(io_error)?;
        std::fs::rename(&temporary, &path).map_err(io_error)?;
        std::fs::File::open(data)
            .and_then(|directory| directory.sync_all())
            .map_err(io_error)?;
        self.record_checksum(data);
        Ok(())
    }

    fn to_text(&self) -> String {
        let mut text = String::new();
        for (name, value) in [
            ("k_token", &self.k_token),
            ("state_key", &self.state_key),
            ("seed", &self.seed),
        ] {
            if let Some(value) = value {
                text.push_str(&format!("{name} {}\n", hex::encode(value)));
            }
        }
        text.extend(self.quorums.iter().map(UnsealGeneration::to_line));
        text
    }

    fn checksum(&self) -> Hash {
        sha256(self.to_text().as_bytes())
    }

    /// Stores the checksum of these keys. The node does not need it, so a failure is only logged.
    pub(crate) fn record_checksum(&self, data: &Path) {
        let written = Self::remove_checksum(data)
            .and_then(|()| std::fs::File::create_new(data.join(CHECKSUM_FILE))?.write_all(&self.checksum()));
        if let Err(reason) = written {
            tracing::warn!(%reason, "backups cannot check the file `keys`, because its checksum was not written");
        }
    }

    /// Returns whether a checksum of other keys is stored.
    pub(crate) fn contradicts_checksum(&self, data: &Path) -> bool {
        let stored = std::fs::read(data.join(CHECKSUM_FILE)).unwrap_or_default();
        Hash::try_from(stored).is_ok_and(|stored| stored != self.checksum())
    }

    /// Removes the checksum. Call this before replacing the key file.
    pub(crate) fn remove_checksum(data: &Path) -> std::io::Result<()> {
        match std::fs::remove_file(data.join(CHECKSUM_FILE)) {
            Err(error) if error.kind() == std::io::ErrorKind::NotFound => Ok(()),
            result => result,
        }
    }
}
