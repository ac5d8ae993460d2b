//! The TLS settings with which database servers are verified.

use std::path::Path;
use std::sync::Arc;

use symbolon_http::directory_with_crls;
use symbolon_http::server_verifier::{ClusterTrust, ServerVerifier};
use tokio_rustls::rustls::crypto::aws_lc_rs::default_provider;
use tokio_rustls::rustls::pki_types::pem::PemObject;
use tokio_rustls::rustls::pki_types::{CertificateDer, CertificateRevocationListDer};
use tokio_rustls::rustls::{ClientConfig, RootCertStore};

/// Returns settings that trust this machine's CAs, and check revocations if there is a [`revocation_verifier`].
pub(crate) fn client_config() -> Result<ClientConfig, String> {
    let mut config = symbolon_http::tls_client_config()?;
    if let Some(verifier) = revocation_verifier()? {
        config.dangerous().set_certificate_verifier(Arc::new(verifier));
    }
    Ok(config)
}

/// Returns a verifier that checks revocation lists, if `SSL_CERT_FILE` names a file that `symbolon cert` wrote.
pub(crate) fn revocation_verifier() -> Result<Option<ServerVerifier>, String> {
    let Some(files) = std::env::var_os("SSL_CERT_FILE").and_then(|roots| directory_with_crls(roots.as_ref())) else {
        return Ok(None);
    };
    let trust = ClusterTrust {
        roots: read_all::<CertificateDer<'_>>(&files.join("ca.crt"))?,
        crls: read_all::<CertificateRevocationListDer<'_>>(&files.join("ca.crl"))?,
        destroyed_issuers: Vec::new(),
    };
    let mut roots = RootCertStore::empty();
    roots.add_parsable_certificates(symbolon_http::trusted_certificates());
    let verifier = ServerVerifier::new(&trust, roots, &Arc::new(default_provider()));
    verifier
        .map(Some)
        .map_err(|error| format!("{}: {error}", files.display()))
}

/// Returns the DER of each block in a PEM file, which must have at least one.
fn read_all<T: PemObject + AsRef<[u8]>>(path: &Path) -> Result<Vec<Vec<u8>>, String> {
    let blocks = T::pem_file_iter(path).and_then(Iterator::collect::<Result<Vec<T>, _>>);
    match blocks.map_err(|error| format!("{}: {error}", path.display()))? {
        blocks if blocks.is_empty() => Err(format!("{} is empty or damaged", path.display())),
        blocks => Ok(blocks.iter().map(|block| block.as_ref().to_vec()).collect()),
    }
}
