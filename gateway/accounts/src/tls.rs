//! The TLS settings with which PostgreSQL and Redis servers are verified.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use tokio_rustls::rustls::client::WebPkiServerVerifier;
use tokio_rustls::rustls::pki_types::CertificateRevocationListDer;
use tokio_rustls::rustls::pki_types::pem::PemObject as _;
use tokio_rustls::rustls::{ClientConfig, RootCertStore};

/// Returns settings that trust this machine's CAs. If `SSL_CERT_FILE` names a file that `symbolon cert` maintains, they
/// also check the revocation lists beside it.
pub(crate) fn client_config() -> Result<ClientConfig, String> {
    let mut config = symbolon_http::tls_client_config()?;
    let Some(path) = std::env::var_os("SSL_CERT_FILE").and_then(|roots| crls_beside(roots.as_ref())) else {
        return Ok(config);
    };
    let crls = CertificateRevocationListDer::pem_file_iter(&path).and_then(Iterator::collect::<Result<Vec<_>, _>>);
    let crls = crls.ok().filter(|crls| !crls.is_empty());
    let crls = crls.ok_or_else(|| format!("{} has no readable revocation list", path.display()))?;
    let mut roots = RootCertStore::empty();
    roots.add_parsable_certificates(symbolon_http::trusted_certificates());
    // There are lists only for the cluster's CA.
    let verifier = WebPkiServerVerifier::builder_with_provider(Arc::new(roots), Arc::clone(config.crypto_provider()))
        .with_crls(crls)
        .allow_unknown_revocation_status()
        .build()
        .map_err(|error| format!("{}: {error}", path.display()))?;
    config.dangerous().set_certificate_verifier(verifier);
    Ok(config)
}

/// Returns the file with the revocation lists for `roots`, if `symbolon cert` wrote those.
fn crls_beside(roots: &Path) -> Option<PathBuf> {
    let roots = roots.canonicalize().ok()?;
    let is_maintained = roots.ends_with("ca.crt") && roots.with_file_name("state.json").exists();
    is_maintained.then(|| roots.with_file_name("ca.crl"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_roots_that_symbolon_cert_wrote_have_lists() {
        let directory = tempfile::tempdir().unwrap();
        let roots = directory.path().join("ca.crt");
        std::fs::write(&roots, "").unwrap();
        assert_eq!(crls_beside(&roots), None);
        std::fs::write(roots.with_file_name("state.json"), "").unwrap();
        assert!(crls_beside(&roots).unwrap().ends_with("ca.crl"));
    }
}
