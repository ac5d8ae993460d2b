//! Mutual TLS with the APIs that the user has named, for `run --proxy … --cert`.

use std::sync::Arc;

use arc_swap::ArcSwapOption;
use rustls::client::{Resumption, WebPkiServerVerifier};
use rustls::pki_types::{CertificateDer, CertificateRevocationListDer, PrivatePkcs8KeyDer};
use rustls::{ClientConfig, RootCertStore};

use crate::host::{ReachRule, Target};

/// A certificate from the cluster's CA, and what is needed to verify that CA's other certificates. All are DER.
pub struct ClusterCertificate<'a> {
    /// The private key, as PKCS #8.
    pub key: &'a [u8],
    /// The certificate, followed by its chain.
    pub chain: &'a [Vec<u8>],
    /// The CA's root certificates.
    pub roots: &'a [Vec<u8>],
    /// The CA's revocation lists.
    pub crls: &'a [Vec<u8>],
}

/// The TLS settings for hosts that are offered the run's certificate, and may have one from the cluster's CA.
///
/// They are kept in memory, because the command could add its own CA to the files.
#[derive(Default)]
pub struct MutualTls {
    hosts: Vec<ReachRule>,
    system_roots: Option<RootCertStore>,
    config: ArcSwapOption<ClientConfig>,
}

impl MutualTls {
    /// Prepares mutual TLS with `hosts`. The CAs in `system_roots` stay trusted for them.
    #[must_use]
    pub fn new(hosts: Vec<ReachRule>, system_roots: RootCertStore) -> Self {
        Self {
            hosts,
            system_roots: Some(system_roots),
            config: ArcSwapOption::empty(),
        }
    }

    /// Uses `certificate` for new connections. Without one, the hosts are treated like all others.
    ///
    /// # Errors
    /// A part of the certificate is not valid. No certificate is used then.
    pub fn set(&self, certificate: Option<ClusterCertificate<'_>>) -> Result<(), rustls::Error> {
        let result = certificate
            .map(|certificate| self.build_config(&certificate))
            .transpose();
        self.config.store(result.clone().unwrap_or_default());
        result.map(drop)
    }

    fn build_config(&self, certificate: &ClusterCertificate<'_>) -> Result<Arc<ClientConfig>, rustls::Error> {
        let provider = Arc::new(rustls::crypto::aws_lc_rs::default_provider());
        let mut roots = self.system_roots.clone().unwrap_or_else(RootCertStore::empty);
        for root in certificate.roots {
            roots.add(CertificateDer::from(root.as_slice()))?;
        }
        // There are lists only for the cluster's CA.
        let verifier = WebPkiServerVerifier::builder_with_provider(Arc::new(roots), Arc::clone(&provider))
            .with_crls(certificate.crls.iter().cloned().map(CertificateRevocationListDer::from))
            .allow_unknown_revocation_status()
            .build()
            .map_err(|error| rustls::Error::General(error.to_string()))?;
        let chain = certificate.chain.iter().cloned().map(CertificateDer::from).collect();
        let mut config = ClientConfig::builder_with_provider(provider)
            .with_safe_default_protocol_versions()?
            .with_webpki_verifier(verifier)
            .with_client_auth_cert(chain, PrivatePkcs8KeyDer::from(certificate.key.to_vec()).into())?;
        // A resumed session would skip the revocation lists on both sides.
        config.resumption = Resumption::disabled();
        Ok(Arc::new(config))
    }

    /// Returns the settings for a new connection to `target`, or `None` if the ordinary ones apply.
    pub(crate) fn config_for(&self, target: &Target) -> Option<ClientConfig> {
        let is_named = self.hosts.iter().any(|host| host.covers(target));
        self.config.load().as_deref().filter(|_| is_named).cloned()
    }
}
