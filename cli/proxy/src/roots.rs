//! Loads the certificate authorities that this machine trusts, and exports them in the file formats that clients read.

use std::collections::BTreeSet;
use std::ffi::OsString;

use pem_rfc7468::{LineEnding, encode_string};
use rustls::RootCertStore;
use rustls::pki_types::CertificateDer;
use rustls::pki_types::pem::PemObject;
use thiserror::Error;

/// The environment variables that may name files with a company's CA certificates, in addition to the system's.
const EXTRA_CA_VARIABLES: [&str; 4] = [
    "NODE_EXTRA_CA_CERTS",
    "REQUESTS_CA_BUNDLE",
    "CURL_CA_BUNDLE",
    "GIT_SSL_CAINFO",
];

/// The error for a machine that trusts no certificate authority, so that no API's certificate can be verified.
#[derive(Debug, Error)]
#[error("this machine trusts no certificate authority{0}")]
pub struct NoRoots(String);

/// A set of trusted root CA certificates.
pub struct Roots(BTreeSet<Vec<u8>>);

impl Roots {
    /// Loads the system's certificates, or those in `SSL_CERT_FILE`, plus those in the files that `NODE_EXTRA_CA_CERTS`
    /// and similar variables name.
    ///
    /// # Errors
    /// This machine trusts no certificate authority.
    pub fn from_system(variable: impl Fn(&str) -> Option<OsString>) -> Result<Self, NoRoots> {
        let system = rustls_native_certs::load_native_certs();
        let extra = EXTRA_CA_VARIABLES.into_iter().filter_map(variable);
        let extra = extra.filter_map(|file| CertificateDer::pem_file_iter(file).ok());
        // Entries that cannot be parsed are skipped.
        let extra = extra.flatten().filter_map(Result::ok);
        let certificates = system
            .certs
            .into_iter()
            .chain(extra)
            .map(|certificate| certificate.to_vec());
        let certificates: BTreeSet<Vec<u8>> = certificates.collect();
        if certificates.is_empty() {
            let reason = system.errors.first().map(|error| format!(": {error}"));
            return Err(NoRoots(reason.unwrap_or_default()));
        }
        Ok(Self(certificates))
    }

    /// Returns a set of trusted root certificates that contains only `authority`, for tests of clients.
    #[must_use]
    pub fn only(authority: &CertificateDer<'_>) -> Self {
        Self([authority.to_vec()].into())
    }

    /// Returns the store against which the certificates of APIs are verified.
    #[must_use]
    pub fn store(&self) -> RootCertStore {
        let mut store = RootCertStore::empty();
        // Systems keep some old certificates that rustls cannot parse; they are skipped.
        store.add_parsable_certificates(
            self.0
                .iter()
                .map(|certificate| CertificateDer::from(certificate.as_slice())),
        );
        store
    }

    /// Returns all trusted CA certificates as PEM, together with `run_ca`, the certificate of the proxy's own CA for
    /// this run.
    #[must_use]
    pub fn pem_with(&self, run_ca: &CertificateDer<'_>) -> String {
        let certificates = self.0.iter().map(Vec::as_slice).chain([run_ca.as_ref()]);
        certificates
            .filter_map(|certificate| encode_string("CERTIFICATE", LineEnding::LF, certificate).ok())
            .collect()
    }

    /// Returns all trusted CA certificates as a Java key store, because Java cannot read PEM. It includes `run_ca`, the
    /// certificate of the proxy's own CA for this run. The digest at the end of the store stays zero, because Java
    /// checks it only if a password is set.
    #[must_use]
    pub fn java_keystore_with(&self, run_ca: &CertificateDer<'_>) -> Vec<u8> {
        let certificates = self.0.iter().map(Vec::as_slice).chain([run_ca.as_ref()]);
        let mut store = Vec::new();
        let put_u32 = |store: &mut Vec<u8>, number: usize| store.extend((number as u32).to_be_bytes());
        let put_string = |store: &mut Vec<u8>, put_string: &str| {
            store.extend((put_string.len() as u16).to_be_bytes());
            store.extend(put_string.as_bytes());
        };

        store.extend([0xfe, 0xed, 0xfe, 0xed]);
        put_u32(&mut store, 2);
        put_u32(&mut store, self.0.len() + 1);
        for (number, certificate) in certificates.enumerate() {
            // The tag of a trusted certificate. Its date stays zero.
            put_u32(&mut store, 2);
            put_string(&mut store, &format!("symbolon-{number}"));
            store.extend([0; 8]);
            put_string(&mut store, "X.509");
            put_u32(&mut store, certificate.len());
            store.extend(certificate);
        }
        store.extend([0; 20]);
        store
    }
}
