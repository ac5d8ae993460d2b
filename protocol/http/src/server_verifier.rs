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
use x509_parser::x509::X509Name;

/// The beginning of the common name of each key of a cluster's CA.
const CA_NAME_PREFIX: &str = "Symbolon CA ";

/// What is needed to verify the certificates of the cluster's CA, as DER.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct ClusterTrust {
    /// The CA's root certificates.
    pub roots: Vec<Vec<u8>>,
    /// One revocation list for each root.
    pub crls: Vec<Vec<u8>>,
    /// The X.509 names of the CA's destroyed keys, which may have had another trust domain.
    pub destroyed_issuers: Vec<Vec<u8>>,
}

/// A verifier that chooses between the cluster's roots and the system's by a certificate's issuer.
#[derive(Debug)]
pub struct ServerVerifier {
    trust_domain: Option<String>,
    destroyed_issuers: Vec<Vec<u8>>,
    for_cluster: Arc<WebPkiServerVerifier>,
    for_others: Arc<WebPkiServerVerifier>,
}

impl ServerVerifier {
    /// Creates a verifier that trusts the cluster's CA and `system_roots`.
    ///
    /// # Errors
    /// A root or a revocation list is not valid.
    pub fn new(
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
                .and_then(|root| ClusterIssuer::of(root))
                .map(|issuer| issuer.trust_domain),
            destroyed_issuers: trust.destroyed_issuers.clone(),
            for_cluster,
            for_others,
        })
    }

    fn is_own(&self, issuer: &ClusterIssuer) -> bool {
        self.trust_domain.as_ref() == Some(&issuer.trust_domain) || self.destroyed_issuers.contains(&issuer.name)
    }
}

/// A key of the CA of some cluster.
#[derive(Debug)]
pub struct ClusterIssuer {
    /// Its X.509 name, as DER.
    pub name: Vec<u8>,
    trust_domain: String,
}

impl ClusterIssuer {
    /// Returns the issuer of `certificate`, or `None` if that is no cluster's CA or the certificate is malformed.
    #[must_use]
    pub fn of(certificate: &[u8]) -> Option<Self> {
        Self::named(parse_x509_certificate(certificate).ok()?.1.issuer())
    }

    fn named(name: &X509Name<'_>) -> Option<Self> {
        let mut common_names = name.iter_common_name().filter_map(|name| name.as_str().ok());
        common_names.find(|name| name.starts_with(CA_NAME_PREFIX))?;
        Some(Self {
            name: name.as_raw().to_vec(),
            trust_domain: name.iter_organization().find_map(|name| name.as_str().ok())?.to_owned(),
        })
    }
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
            let (_, link) = parse_x509_certificate(link).map_err(|_| CertificateError::BadEncoding)?;
            if ClusterIssuer::named(link.issuer()).is_some_and(|issuer| self.is_own(&issuer)) {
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
