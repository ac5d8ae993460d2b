//! Verifies servers that may have a certificate from the cluster's CA.
//!
//! A company's CA may have certified the cluster's keys, and the system may trust it. That path knows of no revocation
//! and of no destroyed key, so it never counts for a certificate that names the cluster's CA as its issuer.

use std::sync::Arc;

use rustls::client::WebPkiServerVerifier;
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::crypto::CryptoProvider;
use rustls::pki_types::{CertificateDer, CertificateRevocationListDer, ServerName, UnixTime};
use rustls::{CertificateError, DigitallySignedStruct, Error, RootCertStore, SignatureScheme};
use x509_parser::parse_x509_certificate;

/// The beginning of the common name of each key of a cluster's CA.
const CA_NAME_PREFIX: &str = "Symbolon CA ";

/// What is needed to verify the certificates of the cluster's CA, as DER.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct ClusterTrust {
    /// The CA's root certificates.
    pub roots: Vec<Vec<u8>>,
    /// One revocation list for each root.
    pub crls: Vec<Vec<u8>>,
}

/// A verifier that chooses between the cluster's roots and the system's by a certificate's issuer.
#[derive(Debug)]
pub(crate) struct ServerVerifier {
    trust_domain: Option<String>,
    for_cluster: Arc<WebPkiServerVerifier>,
    for_others: Arc<WebPkiServerVerifier>,
}

impl ServerVerifier {
    pub(crate) fn new(
        trust: &ClusterTrust,
        system_roots: RootCertStore,
        provider: &Arc<CryptoProvider>,
    ) -> Result<Self, Error> {
        let mut cluster_roots = RootCertStore::empty();
        for root in &trust.roots {
            cluster_roots.add(CertificateDer::from(root.as_slice()))?;
        }
        let builder = |roots| WebPkiServerVerifier::builder_with_provider(Arc::new(roots), Arc::clone(provider));
        let crls = trust.crls.iter().cloned().map(CertificateRevocationListDer::from);
        let for_cluster = builder(cluster_roots).with_crls(crls).build();
        let for_cluster = for_cluster.map_err(|error| Error::General(error.to_string()))?;
        let for_others = match system_roots.is_empty() {
            true => Arc::clone(&for_cluster),
            false => builder(system_roots)
                .build()
                .map_err(|error| Error::General(error.to_string()))?,
        };
        Ok(Self {
            trust_domain: trust
                .roots
                .first()
                .map(|root| issuing_domain(root))
                .transpose()?
                .flatten(),
            for_cluster,
            for_others,
        })
    }
}

/// Returns the trust domain of the CA that has issued `certificate`, if that is the CA of a cluster.
fn issuing_domain(certificate: &[u8]) -> Result<Option<String>, Error> {
    let (_, certificate) = parse_x509_certificate(certificate).map_err(|_| CertificateError::BadEncoding)?;
    let issuer = certificate.issuer();
    let mut names = issuer.iter_common_name().filter_map(|name| name.as_str().ok());
    let domain = issuer.iter_organization().find_map(|name| name.as_str().ok());
    let is_cluster = names.any(|name| name.starts_with(CA_NAME_PREFIX));
    Ok(domain.filter(|_| is_cluster).map(str::to_owned))
}

impl ServerCertVerifier for ServerVerifier {
    fn verify_server_cert(
        &self,
        certificate: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        name: &ServerName<'_>,
        ocsp_response: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        let mut verifier = &self.for_others;
        for link in intermediates.iter().chain([certificate]) {
            if issuing_domain(link)?.is_some_and(|domain| Some(domain) == self.trust_domain) {
                verifier = &self.for_cluster;
            }
        }
        verifier.verify_server_cert(certificate, intermediates, name, ocsp_response, now)
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.for_cluster.verify_tls12_signature(message, certificate, signature)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.for_cluster.verify_tls13_signature(message, certificate, signature)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.for_cluster.supported_verify_schemes()
    }
}
