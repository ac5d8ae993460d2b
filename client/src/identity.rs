//! A client's identity: a principal with a registered P-256 key. It is stored in a file that only its owner, and
//! perhaps its group, may read.
//!
//! ```toml
//! version = 1
//! principal = "<32 hex>"
//! name = "spiffe://acme/billing-bot"
//! client_secret = "<64 hex>"
//! key = """
//! -----BEGIN PRIVATE KEY-----
//! …
//! -----END PRIVATE KEY-----
//! """
//! ```
//!
//! The same key authenticates connections and signs commands; labels keep the two uses apart. The client secret is
//! mixed into the randomness of writes, as a hedge against a weak random generator (docs/specs/sealing.md). It is
//! created with the identity and never leaves the file.

use crate::error::Error;
use crate::limits::IDENTITY_FILE_BYTES_MAX;
use crate::passphrase;
use crate::tokens::Tokens;
use base64::prelude::{BASE64_STANDARD, Engine as _};
use pem_rfc7468::LineEnding;
use rand::CryptoRng;
use serde::Deserialize;
use std::fmt;
use std::fs::{File, OpenOptions};
use std::io::{self, Read, Write};
use std::os::unix::fs::{FileTypeExt, MetadataExt, OpenOptionsExt, PermissionsExt};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use symbolon_crypto::Hash;
use symbolon_crypto::hedge::Hedge;
use symbolon_crypto::provider::AwsLcSigningKey;
use symbolon_crypto::secret::{Secret, SecretBytes};
use symbolon_crypto::sign::{P256Signature, Sign, SignError, SigningKey, VerifyingKey};
use symbolon_wire::Code;
use symbolon_wire::ids::PrincipalId;
use symbolon_wire::path::{BadPath, SpiffeId};
use zeroize::{Zeroize, Zeroizing};

/// The version of the identity file's format.
const FILE_VERSION: u32 = 1;

const PEM_LABEL: &str = "PRIVATE KEY";

/// The temporary principal name of a CI job or pod that logs in with an OIDC token. It is used until a node reports the
/// name that follows from the token.
const JOB_NAME: &str = "spiffe://symbolon.invalid/job";

/// The reason why an identity file cannot be used.
#[derive(Debug, thiserror::Error)]
pub enum IdentityError {
    /// The key is protected by a passphrase, and the passphrase is missing or wrong.
    #[error("{} requires a passphrase", path.display())]
    Locked {
        /// The path of the identity file.
        path: PathBuf,
    },
    /// The identity file could not be read or written.
    #[error("{} cannot be {doing}: {source}", path.display())]
    Io {
        /// The path of the identity file.
        path: PathBuf,
        /// The operation that failed: "read" or "written".
        doing: &'static str,
        /// The underlying I/O error.
        source: io::Error,
    },
    /// The path is neither a regular file nor a pipe.
    #[error("{} is neither a file nor a pipe", path.display())]
    NotAFile {
        /// The path of the identity file.
        path: PathBuf,
    },
    /// Other users may read or write the file.
    #[error("{} is readable or writable by others (mode {mode:04o})", path.display())]
    OpenToOthers {
        /// The path of the identity file.
        path: PathBuf,
        /// The file's permission bits.
        mode: u32,
    },
    /// The file is larger than any identity.
    #[error("{} has {bytes} bytes; an identity has at most {IDENTITY_FILE_BYTES_MAX}", path.display())]
    TooLarge {
        /// The path of the identity file.
        path: PathBuf,
        /// The size of the file.
        bytes: u64,
    },
    /// The file exists and must not be overwritten.
    #[error("{} exists already", path.display())]
    Exists {
        /// The path of the identity file.
        path: PathBuf,
    },
    /// The file is not TOML, or has a missing or unknown key. The message shows nothing of the content.
    #[error("{} is not an identity file: expected exactly the keys version, principal, name, client_secret and key", path.display())]
    Form {
        /// The path of the identity file.
        path: PathBuf,
    },
    /// The file has a format version that this build does not know.
    #[error("{} has version {found}; this build supports version {FILE_VERSION}", path.display())]
    Version {
        /// The path of the identity file.
        path: PathBuf,
        /// The version that the file names.
        found: u32,
    },
    /// A field of the identity file does not parse. The error message shows nothing of its content.
    #[error("{}: '{field}' is malformed", path.display())]
    Field {
        /// The path of the identity file.
        path: PathBuf,
        /// The name of the field.
        field: &'static str,
    },
    /// The private key cannot be created, encoded or used.
    #[error("the key cannot be used")]
    Key,
}

impl From<IdentityError> for Error {
    fn from(error: IdentityError) -> Self {
        let next = match &error {
            IdentityError::OpenToOthers { path, .. }
                if path.extension().is_some_and(|extension| extension == "pub") =>
            {
                Some(format!(
                    "that is the public half; the identity is {}",
                    path.with_extension("").display()
                ))
            }
            IdentityError::OpenToOthers { path, .. } => Some(format!(
                "chmod 600 {0}; where Kubernetes mounts it: defaultMode: 0400; where the file is not yours, as in GitLab: install -m \
                 600 {0} own.identity, and use that copy",
                path.display()
            )),
            IdentityError::Io {
                source, doing: "read", ..
            } if source.kind() == io::ErrorKind::NotFound => Some("symbolon identity new".to_owned()),
            _ => None,
        };
        let converted = Self::new(Code::Local, error.to_string());
        match next {
            Some(next) => converted.next(next),
            None => converted,
        }
    }
}

/// Whether [`Identity::save`] may replace a file.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Overwrite {
    /// The file must not exist.
    Never,
    /// An existing file is replaced atomically.
    Replace,
}

/// A principal and its key.
pub struct Identity {
    principal: PrincipalId,
    name: SpiffeId,
    key: SigningKey,
    signer: AwsLcSigningKey,
    fingerprint: Hash,
    client_secret: Secret<32>,
    hedge: Hedge,
    /// The source of the OIDC tokens with which a job logs in. A job's key is not registered anywhere.
    tokens: Option<Arc<dyn Tokens>>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct IdentityFile {
    version: u32,
    principal: String,
    name: String,
    client_secret: String,
    key: String,
}

impl Drop for IdentityFile {
    fn drop(&mut self) {
        self.client_secret.zeroize();
        self.key.zeroize();
    }
}

impl Identity {
    /// Generates a new identity with a random principal id, signing key and client secret. The client secret is mixed
    /// into the randomness of writes, in case the random number generator is broken. `name` must be a SPIFFE ID.
    ///
    /// # Errors
    /// [`BadPath`] if the name is not a SPIFFE ID.
    pub fn generate(name: &str, rng: &mut (impl CryptoRng + ?Sized)) -> Result<Self, BadPath> {
        let name = SpiffeId::parse_typed(name)?;
        let mut id = [0; 16];
        rng.fill_bytes(&mut id);
        loop {
            // aws-lc accepts every generated key; the loop only avoids an error that cannot occur.
            let key = SigningKey::generate(rng);
            let secret = Secret::random(rng);
            if let Ok(identity) = Self::from_parts(PrincipalId(id), name.clone(), key, secret) {
                return Ok(identity);
            }
        }
    }

    /// Creates the identity of a job that logs in with OIDC tokens ([`crate::tokens::of_this_job`]). Its key lives as
    /// long as this process.
    ///
    /// # Errors
    /// [`IdentityError::Key`] if no key can be made.
    pub fn of_job(tokens: Arc<dyn Tokens>, rng: &mut (impl CryptoRng + ?Sized)) -> Result<Self, IdentityError> {
        let identity = Self::generate(JOB_NAME, rng).map_err(|_| IdentityError::Key)?;
        Ok(identity.with_tokens(tokens))
    }

    /// Makes the identity present an OIDC token in addition to its key, as a second factor. Policies see the token as
    /// `context.platform`.
    #[must_use]
    pub fn with_tokens(self, tokens: Arc<dyn Tokens>) -> Self {
        Self {
            tokens: Some(tokens),
            ..self
        }
    }

    /// Returns this identity with its principal id replaced by `principal`, the id that the cluster has registered for
    /// its name.
    #[must_use]
    pub fn registered_as(self, principal: PrincipalId) -> Self {
        Self { principal, ..self }
    }

    /// Creates the identity that an invitation contains.
    pub(crate) fn from_invitation(principal: PrincipalId, name: SpiffeId, key: SigningKey) -> Option<Self> {
        // An invitation never writes a value, so it needs no random client secret.
        Self::from_parts(principal, name, key, Secret::fill(|bytes| bytes.fill(0))).ok()
    }

    /// Creates an identity with this key, for simulations.
    ///
    /// # Errors
    /// [`IdentityError::Key`] if the name or the key cannot be used.
    #[cfg(feature = "simulation")]
    pub fn with_key(
        principal: PrincipalId,
        name: &str,
        key: SigningKey,
        secret: Secret<32>,
    ) -> Result<Self, IdentityError> {
        let name = SpiffeId::parse_typed(name).map_err(|_| IdentityError::Key)?;
        Self::from_parts(principal, name, key, secret)
    }

    fn from_parts(
        principal: PrincipalId,
        name: SpiffeId,
        key: SigningKey,
        client_secret: Secret<32>,
    ) -> Result<Self, IdentityError> {
        let signer = AwsLcSigningKey::new(&key).map_err(|_| IdentityError::Key)?;
        let hedge = Hedge::new(Secret::fill(|bytes| bytes.copy_from_slice(client_secret.expose())));
        Ok(Self {
            principal,
            name,
            fingerprint: key.verifying_key().fingerprint(),
            key,
            signer,
            client_secret,
            hedge,
            tokens: None,
        })
    }

    /// Reads an identity file. Rejects a file that its group can change, or that others can read or change.
    ///
    /// # Errors
    /// [`IdentityError`] names the defect, and never shows the file's content.
    pub fn load(path: &Path) -> Result<Self, IdentityError> {
        Self::unlock(path, || None)
    }

    /// Reads an identity file like [`Self::load`]. If the key has a passphrase, it calls `ask` until that returns the
    /// right passphrase or `None`.
    ///
    /// # Errors
    /// As [`Self::load`].
    pub fn unlock(path: &Path, ask: impl FnMut() -> Option<SecretBytes>) -> Result<Self, IdentityError> {
        let io_error = |source| IdentityError::Io {
            path: path.to_owned(),
            doing: "read",
            source,
        };
        let file = File::open(path).map_err(io_error)?;
        let meta = file.metadata().map_err(io_error)?;
        if !meta.is_file() && !meta.file_type().is_fifo() {
            return Err(IdentityError::NotAFile { path: path.to_owned() });
        }
        // The group may read it: Kubernetes and systemd give files to a process by its group.
        if meta.mode() & 0o037 != 0 {
            return Err(IdentityError::OpenToOthers {
                path: path.to_owned(),
                mode: meta.mode() & 0o7777,
            });
        }
        if meta.len() > IDENTITY_FILE_BYTES_MAX as u64 {
            return Err(IdentityError::TooLarge {
                path: path.to_owned(),
                bytes: meta.len(),
            });
        }
        // One allocation that never grows, so that no copy of the text stays in memory.
        let mut text = Zeroizing::new(String::with_capacity(IDENTITY_FILE_BYTES_MAX));
        let read_result = file.take(IDENTITY_FILE_BYTES_MAX as u64).read_to_string(&mut text);
        let bytes = read_result.map_err(io_error)? as u64;
        // The size of a pipe's content is known only at its end.
        if !meta.is_file() && bytes == IDENTITY_FILE_BYTES_MAX as u64 {
            let path = path.to_owned();
            return Err(IdentityError::TooLarge { path, bytes });
        }
        Self::from_text(&text, path, ask)
    }

    /// Parses the content of an identity file, or its base64 encoding. `origin` names it in errors, such as the variable
    /// that holds it. A key with a passphrase is rejected.
    ///
    /// # Errors
    /// [`IdentityError`] names the defect, and never shows the text.
    pub fn parse(text: &str, origin: &str) -> Result<Self, IdentityError> {
        let encoded = Zeroizing::new(text.split_whitespace().collect::<String>());
        let decoded = BASE64_STANDARD.decode(encoded.as_bytes()).map(Zeroizing::new);
        let decoded = decoded.as_ref().ok().and_then(|bytes| std::str::from_utf8(bytes).ok());
        // Many platforms have only one line for a value.
        let text = Zeroizing::new(decoded.unwrap_or(text).replace("\\n", "\n"));
        Self::from_text(&text, Path::new(origin), || None)
    }

    fn from_text(
        text: &str,
        path: &Path,
        ask_passphrase: impl FnMut() -> Option<SecretBytes>,
    ) -> Result<Self, IdentityError> {
        let field = |field| IdentityError::Field {
            path: path.to_owned(),
            field,
        };
        let fields: IdentityFile = toml::from_str(text.trim_start_matches('\u{feff}'))
            .map_err(|_| IdentityError::Form { path: path.to_owned() })?;
        if fields.version != FILE_VERSION {
            return Err(IdentityError::Version {
                path: path.to_owned(),
                found: fields.version,
            });
        }
        let mut id = [0; 16];
        hex::decode_to_slice(&fields.principal, &mut id).map_err(|_| field("principal"))?;
        let name = SpiffeId::parse(&fields.name).map_err(|_| field("name"))?;
        let client_secret = Secret::try_fill(|bytes: &mut [u8; 32]| hex::decode_to_slice(&fields.client_secret, bytes))
            .map_err(|_| field("client_secret"))?;
        // Editors leave spaces at the ends of lines, which PEM does not allow.
        let key = Zeroizing::new(fields.key.lines().map(str::trim_end).collect::<Vec<_>>().join("\n"));
        let (label, der) = pem_rfc7468::decode_vec(key.as_bytes()).map_err(|_| field("key"))?;
        let der = SecretBytes::from_vec(der);
        let der = match label {
            PEM_LABEL => der,
            passphrase::LABEL => std::iter::from_fn(ask_passphrase)
                .find_map(|entered_passphrase| passphrase::decrypt_key(&der, &entered_passphrase))
                .ok_or_else(|| IdentityError::Locked { path: path.to_owned() })?,
            _ => return Err(field("key")),
        };
        let key = SigningKey::from_pkcs8_der(der.expose()).map_err(|_| field("key"))?;
        Self::from_parts(PrincipalId(id), name, key, client_secret)
    }

    /// Writes the identity to a file with mode 0600. A failed write leaves no partial file.
    ///
    /// # Errors
    /// [`IdentityError::Exists`], [`IdentityError::Io`] or [`IdentityError::Key`].
    pub fn save(&self, path: &Path, overwrite: Overwrite) -> Result<(), IdentityError> {
        self.save_with(path, overwrite, None)
    }

    /// Saves the identity to the file `path`, like [`Self::save`]. Encrypts the private key if `passphrase` is given.
    ///
    /// # Errors
    /// As [`Self::save`].
    pub fn save_with(
        &self,
        path: &Path,
        overwrite: Overwrite,
        passphrase: Option<&SecretBytes>,
    ) -> Result<(), IdentityError> {
        let io_error = |source: io::Error| match source.kind() {
            io::ErrorKind::AlreadyExists => IdentityError::Exists { path: path.to_owned() },
            _ => IdentityError::Io {
                path: path.to_owned(),
                doing: "written",
                source,
            },
        };
        let text = self.to_text(passphrase)?;
        let write = |destination: &Path| -> io::Result<()> {
            let mut file = OpenOptions::new()
                .write(true)
                .create_new(true)
                .mode(0o600)
                .open(destination)?;
            let write_result = file
                .set_permissions(std::fs::Permissions::from_mode(0o600))
                .and_then(|()| file.write_all(text.as_bytes()))
                .and_then(|()| file.sync_all());
            if write_result.is_err() {
                // Remove the partial file. If that fails too, the caller still gets the first error.
                let _ = std::fs::remove_file(destination);
            }
            write_result
        };
        if overwrite == Overwrite::Never {
            return write(path).map_err(io_error);
        }
        let mut temporary = path.as_os_str().to_owned();
        temporary.push(format!(".{}.new", hex::encode(rand::random::<[u8; 8]>())));
        let temporary = PathBuf::from(temporary);
        let replace_result = write(&temporary).and_then(|()| std::fs::rename(&temporary, path));
        replace_result.map_err(|source| {
            // If only the renaming failed, the new file is still there.
            let _ = std::fs::remove_file(&temporary);
            io_error(source)
        })
    }

    fn to_text(&self, passphrase: Option<&SecretBytes>) -> Result<Zeroizing<String>, IdentityError> {
        let der = self.key.to_pkcs8_der().map_err(|_| IdentityError::Key)?;
        let (label, der) = match passphrase {
            Some(entered_passphrase) => (
                passphrase::LABEL,
                passphrase::encrypt_key(&der, entered_passphrase).ok_or(IdentityError::Key)?,
            ),
            None => (PEM_LABEL, der),
        };
        let pem = pem_rfc7468::encode_string(label, LineEnding::LF, der.expose()).map_err(|_| IdentityError::Key)?;
        let pem = Zeroizing::new(pem);
        let secret = Zeroizing::new(hex::encode(self.client_secret.expose()));
        Ok(Zeroizing::new(format!(
            "version = {FILE_VERSION}\nprincipal = \"{}\"\nname = \"{}\"\nclient_secret = \"{}\"\nkey = \"\"\"\n{}\"\"\"\n",
            self.principal,
            self.name,
            secret.as_str(),
            pem.as_str(),
        )))
    }

    /// Returns the principal's id.
    #[must_use]
    pub fn principal(&self) -> PrincipalId {
        self.principal
    }

    /// Returns the principal's name, which is a SPIFFE ID.
    #[must_use]
    pub fn name(&self) -> &str {
        self.name.as_str()
    }

    /// Returns the public key as DER SubjectPublicKeyInfo.
    #[must_use]
    pub fn spki(&self) -> &[u8] {
        self.verifying_key().spki()
    }

    /// Returns the public key.
    #[must_use]
    pub fn verifying_key(&self) -> &VerifyingKey {
        self.key.verifying_key()
    }

    /// Returns the SHA-256 hash of the public key. The protocol calls this hash the client key.
    #[must_use]
    pub fn fingerprint(&self) -> &Hash {
        &self.fingerprint
    }

    /// Signs the SHA-256 hash of `message` with the identity's P-256 key.
    ///
    /// # Errors
    /// [`SignError`] if the library fails.
    pub fn sign(&self, message: &[u8]) -> Result<P256Signature, SignError> {
        #[cfg(feature = "simulation")]
        if crate::simulation::is_active() {
            return Ok(self.key.sign(message));
        }
        self.signer.sign(message)
    }

    /// Returns the source of the OIDC tokens that this identity presents to nodes, as a CI job or pod does. Returns
    /// `None` if it presents none.
    #[must_use]
    pub fn tokens(&self) -> Option<&Arc<dyn Tokens>> {
        self.tokens.as_ref()
    }

    pub(crate) fn key(&self) -> &SigningKey {
        &self.key
    }

    pub(crate) fn hedge(&self) -> &Hedge {
        &self.hedge
    }

    pub(crate) fn pkcs8(&self) -> Result<SecretBytes, IdentityError> {
        self.key.to_pkcs8_der().map_err(|_| IdentityError::Key)
    }
}

impl fmt::Debug for Identity {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Identity")
            .field("principal", &self.principal)
            .field("name", &self.name)
            .finish_non_exhaustive()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn identity() -> Identity {
        Identity::generate("spiffe://acme/billing-bot", &mut rand::rng()).unwrap()
    }

    fn saved_identity() -> (tempfile::TempDir, PathBuf, Identity) {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("bot.identity");
        let identity = identity();
        identity.save(&path, Overwrite::Never).unwrap();
        (folder, path, identity)
    }

    fn replace_in_file(path: &Path, from: &str, to: &str) {
        let text = std::fs::read_to_string(path).unwrap();
        assert!(text.contains(from), "{from}");
        std::fs::write(path, text.replace(from, to)).unwrap();
    }

    #[test]
    fn an_identity_survives_its_file() {
        let (_folder, path, identity) = saved_identity();
        let loaded = Identity::load(&path).unwrap();
        assert_eq!(loaded.principal(), identity.principal());
        assert_eq!(loaded.name(), "spiffe://acme/billing-bot");
        assert_eq!(loaded.spki(), identity.spki());
        assert!(loaded.client_secret.ct_eq(&identity.client_secret));
        assert_eq!(std::fs::metadata(&path).unwrap().mode() & 0o777, 0o600);
    }

    #[test]
    fn a_file_is_taken_as_services_get_it_and_from_a_pipe() {
        let (_folder, path, identity) = saved_identity();
        for mode in [0o400, 0o440, 0o640] {
            std::fs::set_permissions(&path, std::fs::Permissions::from_mode(mode)).unwrap();
            assert_eq!(
                Identity::load(&path).unwrap().principal(),
                identity.principal(),
                "{mode:o}"
            );
        }
        let (reader, mut writer) = std::io::pipe().unwrap();
        writer.write_all(&std::fs::read(&path).unwrap()).unwrap();
        drop(writer);
        let pipe = format!("/proc/self/fd/{}", std::os::fd::AsRawFd::as_raw_fd(&reader));
        assert_eq!(
            Identity::load(Path::new(&pipe)).unwrap().principal(),
            identity.principal()
        );
    }

    #[test]
    fn a_file_that_others_may_read_is_refused_with_the_remedy() {
        let (_folder, path, _) = saved_identity();
        for mode in [0o644, 0o604, 0o620, 0o610, 0o601] {
            std::fs::set_permissions(&path, std::fs::Permissions::from_mode(mode)).unwrap();
            let error = Identity::load(&path).unwrap_err();
            assert!(matches!(error, IdentityError::OpenToOthers { mode: found, .. } if found == mode));
            let next = Error::from(error).next.clone().unwrap();
            assert!(next.starts_with(&format!("chmod 600 {}", path.display())), "{next}");
        }
    }

    #[test]
    fn a_file_is_never_overwritten_unless_asked() {
        let (_folder, path, first) = saved_identity();
        let second = identity();
        assert!(matches!(
            second.save(&path, Overwrite::Never),
            Err(IdentityError::Exists { .. })
        ));
        assert_eq!(Identity::load(&path).unwrap().principal(), first.principal());
        second.save(&path, Overwrite::Replace).unwrap();
        assert_eq!(Identity::load(&path).unwrap().principal(), second.principal());
        assert_eq!(
            std::fs::read_dir(path.parent().unwrap()).unwrap().count(),
            1,
            "nothing is left beside it"
        );
    }

    #[test]
    fn neither_debug_nor_errors_show_the_key() {
        let (_folder, path, identity) = saved_identity();
        let secret = hex::encode(identity.client_secret.expose());
        assert!(!format!("{identity:?}").contains(&secret));
        replace_in_file(&path, &secret, &format!("{secret}00"));
        let error = Identity::load(&path).unwrap_err();
        assert!(matches!(
            error,
            IdentityError::Field {
                field: "client_secret",
                ..
            }
        ));
        assert!(!format!("{error:?} {error}").contains(&secret[..16]));
    }

    #[test]
    fn a_file_of_another_version_is_refused() {
        let (_folder, path, _) = saved_identity();
        replace_in_file(&path, "version = 1", "version = 2");
        assert!(matches!(
            Identity::load(&path),
            Err(IdentityError::Version { found: 2, .. })
        ));
    }

    #[test]
    fn an_unknown_key_and_a_missing_one_are_refused() {
        let (_folder, path, _) = saved_identity();
        replace_in_file(&path, "version = 1", "version = 1\nadmin = true");
        assert!(matches!(Identity::load(&path), Err(IdentityError::Form { .. })));
        replace_in_file(&path, "admin = true\n", "");
        replace_in_file(&path, "name = \"spiffe://acme/billing-bot\"\n", "");
        assert!(matches!(Identity::load(&path), Err(IdentityError::Form { .. })));
    }

    #[test]
    fn a_file_that_is_too_large_is_refused_before_it_is_read() {
        let (_folder, path, _) = saved_identity();
        OpenOptions::new()
            .write(true)
            .open(&path)
            .unwrap()
            .set_len(IDENTITY_FILE_BYTES_MAX as u64 + 1)
            .unwrap();
        assert!(matches!(Identity::load(&path), Err(IdentityError::TooLarge { .. })));
    }

    #[test]
    fn a_folder_is_no_identity() {
        let folder = tempfile::tempdir().unwrap();
        assert!(matches!(
            Identity::load(folder.path()),
            Err(IdentityError::NotAFile { .. })
        ));
    }

    #[test]
    fn a_name_that_is_no_spiffe_id_is_refused() {
        for name in [
            "billing-bot",
            "spiffe://acme",
            "spiffe://acme/Bot",
            "spiffe://acme/../bot",
        ] {
            assert!(Identity::generate(name, &mut rand::rng()).is_err(), "{name}");
        }
    }
}
