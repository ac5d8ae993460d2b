//! The contents of a certificate directory: a key with its certificate, and what is needed to verify others.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};
use symbolon_cli_common::failure::{Error, local};
use symbolon_client::IssuedCertificate;
use symbolon_crypto::secret::SecretBytes;
use symbolon_crypto::sign::SigningKey;
use symbolon_wire::certificates::Serial;
use symbolon_wire::jwt::format_key_id;

use crate::directory::{CERTIFICATE_FILE, CRLS_FILE, Directory, KEY_FILE, KEY_FILES_PREFIX, ROOTS_FILE, STATE_FILE};
use crate::{pem_blocks, to_pem};

/// What is known about a certificate, apart from its bytes.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct Description {
    pub(crate) serial: Serial,
    pub(crate) subject: String,
    /// The fingerprint of the key that requested it.
    pub(crate) requester: String,
    pub(crate) hosts: Vec<String>,
    pub(crate) start_s: u64,
    pub(crate) end_s: u64,
    pub(crate) key_id: String,
}

impl Description {
    /// Returns when the certificate is renewed, which is after four fifths of its lifetime.
    pub(crate) fn renewal_s(&self) -> u64 {
        self.end_s - self.end_s.saturating_sub(self.start_s) / 5
    }
}

/// A certificate and its private key.
pub(crate) struct Credential {
    pub(crate) description: Description,
    pub(crate) key: SigningKey,
    certificate_pem: String,
}

impl Credential {
    pub(crate) fn new(
        key: SigningKey,
        certificate: IssuedCertificate,
        requester: String,
        hosts: &[String],
    ) -> Result<Self, Error> {
        Ok(Self {
            key,
            certificate_pem: to_pem("CERTIFICATE", &certificate.der)?,
            description: Description {
                serial: certificate.serial,
                subject: certificate.subject,
                requester,
                hosts: hosts.to_vec(),
                start_s: certificate.start_s,
                end_s: certificate.end_s,
                key_id: format_key_id(&certificate.key_id),
            },
        })
    }

    fn key_der(&self) -> Result<SecretBytes, Error> {
        let der = self.key.to_pkcs8_der();
        der.map_err(|error| local(format!("cannot encode the private key: {error}")))
    }

    fn key_pem(&self) -> Result<SecretBytes, Error> {
        let der = self.key_der()?;
        Ok(SecretBytes::from_vec(to_pem("PRIVATE KEY", der.expose())?.into_bytes()))
    }
}

/// The roots and revocation lists with which the holder verifies others.
#[derive(Default)]
pub(crate) struct TrustBundle {
    pub(crate) version: TrustVersion,
    pub(crate) roots_pem: String,
    pub(crate) crls_pem: String,
}

impl TrustBundle {
    /// Returns the name and the content of a file for each root and each list, because some verifiers read only the
    /// first one in a file.
    fn files_by_key(&self) -> impl Iterator<Item = (String, &str)> {
        let kinds = [
            ("crt", &self.roots_pem, "-----END CERTIFICATE-----\n"),
            ("crl", &self.crls_pem, "-----END X509 CRL-----\n"),
        ];
        kinds.into_iter().flat_map(|(extension, pem, end)| {
            let names = self
                .version
                .key_ids
                .iter()
                .map(move |id| format!("{KEY_FILES_PREFIX}{id}.{extension}"));
            names.zip(pem.split_inclusive(end))
        })
    }
}

/// The state of the CA that a [`TrustBundle`] reflects.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub(crate) struct TrustVersion {
    /// The ids of the keys, in the order of their roots and lists.
    pub(crate) key_ids: Vec<String>,
    /// For each key id, the PEM certificates that follow the holder's own in its file.
    pub(crate) chains: BTreeMap<String, String>,
    pub(crate) crl_revision: u64,
    /// When the lists were signed, in seconds since 1970.
    pub(crate) signed_s: u64,
    /// The cluster's id in hexadecimal. Earlier builds did not store it.
    pub(crate) cluster: Option<String>,
    /// The X.509 names of all destroyed keys that this holder has heard of. A restored cluster has forgotten some.
    #[serde(default)]
    pub(crate) destroyed_issuers: BTreeSet<Vec<u8>>,
}

/// The contents of a certificate directory as DER, for users of a certificate that read no files.
#[derive(Debug)]
pub struct Snapshot {
    /// The SPIFFE ID in the certificate.
    pub subject: String,
    /// The private key, as PKCS #8.
    pub key: SecretBytes,
    /// The same as it is in its file.
    pub key_pem: SecretBytes,
    /// The certificate, followed by its chain if the CA has one.
    pub chain: Vec<Vec<u8>>,
    /// The CA's root certificates.
    pub roots: Vec<Vec<u8>>,
    /// One revocation list for each root.
    pub crls: Vec<Vec<u8>>,
}

/// The content of [`STATE_FILE`].
#[derive(Serialize, Deserialize)]
struct State {
    certificate: Description,
    trust: TrustVersion,
    replaced: Vec<Description>,
}

/// Everything in one version of a certificate directory.
#[derive(Default)]
pub(crate) struct Files {
    pub(crate) credential: Option<Credential>,
    pub(crate) trust: TrustBundle,
    /// The earlier certificates in this directory that may still be valid.
    pub(crate) replaced: Vec<Description>,
}

impl Files {
    /// Reads what an earlier process has written. Returns `None` if there is nothing, or if it is damaged.
    pub(crate) fn load(directory: &Directory) -> Result<Option<Self>, Error> {
        let [state, key, certificate, roots, crls] =
            [STATE_FILE, KEY_FILE, CERTIFICATE_FILE, ROOTS_FILE, CRLS_FILE].map(|name| directory.read(name));
        let (state, key, certificate, roots, crls) = (state?, key?, certificate?, roots?, crls?);
        let text = |bytes: Option<SecretBytes>| String::from_utf8(bytes?.expose().to_vec()).ok();
        let parse = || {
            let state: State = serde_json::from_slice(state?.expose()).ok()?;
            let key_der = SecretBytes::from_vec(pem_rfc7468::decode_vec(key?.expose()).ok()?.1);
            let key = SigningKey::from_pkcs8_der(key_der.expose()).ok()?;
            let certificate_der = pem_blocks(&text(certificate)?).into_iter().next()?;
            let certificate_pem = to_pem("CERTIFICATE", &certificate_der).ok()?;
            let public_key = key.verifying_key().spki();
            let is_own_certificate = certificate_der.windows(public_key.len()).any(|part| part == public_key);
            let mut trust = TrustBundle {
                version: state.trust,
                roots_pem: text(roots)?,
                crls_pem: text(crls)?,
            };
            let is_whole = pem_blocks(&trust.crls_pem).len() == trust.version.key_ids.len();
            if !is_whole || !directory.is_intact(trust.files_by_key()) {
                // The lists then count as outdated, and are fetched again.
                trust.version.signed_s = 0;
            }
            let credential = Credential {
                description: state.certificate,
                key,
                certificate_pem,
            };
            is_own_certificate.then_some(Self {
                credential: Some(credential),
                trust,
                replaced: state.replaced,
            })
        };
        Ok(parse())
    }

    /// Writes all files, if there is a certificate. Returns the warning of [`Directory::replace`].
    pub(crate) fn store(&self, directory: &Directory) -> Result<Option<Error>, Error> {
        let Some(credential) = &self.credential else {
            return Ok(None);
        };
        let state = serde_json::to_vec(&State {
            certificate: credential.description.clone(),
            trust: self.trust.version.clone(),
            replaced: self.replaced.clone(),
        });
        let state = state.map_err(|error| local(format!("cannot encode {STATE_FILE}: {error}")))?;
        let (key, chain) = (credential.key_pem()?, self.chain_pem(credential));
        self.with_trust_files([key.expose(), chain.as_bytes(), &state], |files| {
            directory.replace(files)
        })
    }

    /// Checks that the files could be stored with a new certificate.
    pub(crate) fn check_storable(&self, directory: &Directory) -> Result<(), Error> {
        let chain_bytes: usize = self.trust.version.chains.values().map(String::len).sum();
        let [small, large] = [1024, 2048 + chain_bytes].map(|size| vec![b'\n'; size]);
        self.with_trust_files([&small, &large, &large], |files| directory.check_writable(files))
    }

    /// Returns whether `directory` has all files. Without a certificate, it needs none.
    pub(crate) fn are_in(&self, directory: &Directory) -> bool {
        let Some(credential) = &self.credential else {
            return true;
        };
        let (Ok(key), chain) = (credential.key_pem(), self.chain_pem(credential)) else {
            return false;
        };
        let linked = [
            (KEY_FILE, std::str::from_utf8(key.expose()).unwrap_or_default()),
            (CERTIFICATE_FILE, chain.as_str()),
            (ROOTS_FILE, &self.trust.roots_pem),
            (CRLS_FILE, &self.trust.crls_pem),
        ];
        let linked = linked.into_iter().map(|(name, content)| (name.to_owned(), content));
        directory.is_intact(linked.chain(self.trust.files_by_key()))
    }

    /// Passes the names and the contents of all files to `write`.
    fn with_trust_files<T>(
        &self,
        [key, certificate, state]: [&[u8]; 3],
        write: impl FnOnce(&[(&str, &[u8])]) -> T,
    ) -> T {
        let by_key: Vec<(String, &str)> = self.trust.files_by_key().collect();
        let mut files = vec![
            (KEY_FILE, key),
            (CERTIFICATE_FILE, certificate),
            (ROOTS_FILE, self.trust.roots_pem.as_bytes()),
            (CRLS_FILE, self.trust.crls_pem.as_bytes()),
            (STATE_FILE, state),
        ];
        files.extend(by_key.iter().map(|(name, pem)| (name.as_str(), pem.as_bytes())));
        write(&files)
    }

    /// Returns the contents of the files, or `None` if there is no certificate.
    pub(crate) fn snapshot(&self) -> Result<Option<Snapshot>, Error> {
        let Some(credential) = &self.credential else {
            return Ok(None);
        };
        Ok(Some(Snapshot {
            subject: credential.description.subject.clone(),
            key: credential.key_der()?,
            key_pem: credential.key_pem()?,
            chain: pem_blocks(&self.chain_pem(credential)),
            roots: pem_blocks(&self.trust.roots_pem),
            crls: pem_blocks(&self.trust.crls_pem),
        }))
    }

    /// Returns the certificate, followed by those with which a company's CA certifies its issuer.
    fn chain_pem(&self, credential: &Credential) -> String {
        let chain = self.trust.version.chains.get(&credential.description.key_id);
        credential.certificate_pem.clone() + chain.map_or("", String::as_str)
    }

    /// Returns whether the revocation lists have an entry for this certificate.
    pub(crate) fn is_revoked(&self, certificate: &Description) -> bool {
        let lists = pem_blocks(&self.trust.crls_pem);
        lists
            .iter()
            .any(|der| symbolon_wire::x509::is_listed(der, &certificate.serial))
    }
}
