//! The TLS settings with which database servers are verified.

use std::path::Path;
use std::sync::Arc;

use symbolon_http::maintained_directory;
use symbolon_http::server_verifier::{ClusterTrust, ServerVerifier};
use tokio_rustls::rustls::pki_types::pem::PemObject;
use tokio_rustls::rustls::pki_types::{CertificateDer, CertificateRevocationListDer};
use tokio_rustls::rustls::{ClientConfig, RootCertStore};

/// Returns settings that trust this machine's CAs, and check revocations if [`revocation_config`] can.
pub(crate) fn client_config() -> Result<ClientConfig, String> {
    revocation_config()?.map_or_else(symbolon_http::tls_client_config, Ok)
}

/// Returns settings that check revocation lists, if `SSL_CERT_FILE` names a file that `symbolon cert` maintains.
pub(crate) fn revocation_config() -> Result<Option<ClientConfig>, String> {
    let directory = std::env::var_os("SSL_CERT_FILE").and_then(|roots| maintained_directory(roots.as_ref()));
    directory
        .map(|directory| config_from(&directory.join("current")))
        .transpose()
}

fn config_from(files: &Path) -> Result<ClientConfig, String> {
    // The link is resolved once, so that the roots and the lists belong together.
    let files = files
        .canonicalize()
        .map_err(|error| format!("{}: {error}", files.display()))?;
    let trust = ClusterTrust {
        roots: read_all::<CertificateDer<'_>>(&files.join("ca.crt"))?,
        crls: read_all::<CertificateRevocationListDer<'_>>(&files.join("ca.crl"))?,
        destroyed_issuers: Vec::new(),
    };
    let mut config = symbolon_http::tls_client_config()?;
    let mut roots = RootCertStore::empty();
    roots.add_parsable_certificates(symbolon_http::trusted_certificates());
    let verifier = ServerVerifier::new(&trust, roots, config.crypto_provider());
    let verifier = verifier.map_err(|error| format!("{}: {error}", files.display()))?;
    config.dangerous().set_certificate_verifier(Arc::new(verifier));
    Ok(config)
}

/// Returns the DER of each block in a PEM file, which must have at least one.
fn read_all<T: PemObject + AsRef<[u8]>>(path: &Path) -> Result<Vec<Vec<u8>>, String> {
    let blocks = T::pem_file_iter(path).and_then(Iterator::collect::<Result<Vec<T>, _>>);
    match blocks.map_err(|error| format!("{}: {error}", path.display()))? {
        blocks if blocks.is_empty() => Err(format!("{} is empty or damaged", path.display())),
        blocks => Ok(blocks.iter().map(|block| block.as_ref().to_vec()).collect()),
    }
}
