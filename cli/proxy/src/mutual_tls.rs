//! Mutual TLS with the APIs that the user has named, for `run --proxy … --cert`.

use std::sync::Arc;

use arc_swap::ArcSwapOption;
use rustls::client::Resumption;
use rustls::pki_types::{CertificateDer, PrivatePkcs8KeyDer};
use rustls::{ClientConfig, RootCertStore};
use symbolon_http::server_verifier::{ClusterTrust, ServerVerifier};

use crate::host::{ReachRule, Target};

/// A certificate from the cluster's CA, as DER.
pub struct ClusterCertificate<'a> {
    /// The private key, as PKCS #8.
    pub key: &'a [u8],
    /// The certificate, followed by its chain.
    pub chain: &'a [Vec<u8>],
}

/// The TLS settings for hosts that are offered the run's certificate, and may have one from the cluster's CA.
///
/// They are kept in memory, because the command could add its own CA to the files.
#[derive(Default)]
pub struct MutualTls {
    hosts: Vec<ReachRule>,
    system_roots: Option<RootCertStore>,
    config: ArcSwapOption<Result<ClientConfig, rustls::Error>>,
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

    /// Verifies the hosts with `trust` from now on, and offers them `certificate` if there is one.
    ///
    /// # Errors
    /// A part of them is not valid. New connections to the hosts then fail, because revocations cannot be checked.
    pub fn set(&self, trust: &ClusterTrust, certificate: Option<ClusterCertificate<'_>>) -> Result<(), rustls::Error> {
        let config = self.build_config(trust, certificate);
        let result = config.as_ref().map(drop).map_err(Clone::clone);
        self.config.store(Some(Arc::new(config)));
        result
    }

    fn build_config(
        &self,
        trust: &ClusterTrust,
        certificate: Option<ClusterCertificate<'_>>,
    ) -> Result<ClientConfig, rustls::Error> {
        let provider = Arc::new(rustls::crypto::aws_lc_rs::default_provider());
        let system_roots = self.system_roots.clone().unwrap_or_else(RootCertStore::empty);
        let verifier = ServerVerifier::new(trust, system_roots, &provider)?;
        let builder = ClientConfig::builder_with_provider(provider)
            .with_safe_default_protocol_versions()?
            .dangerous()
            .with_custom_certificate_verifier(Arc::new(verifier));
        let mut config = match certificate {
            Some(ClusterCertificate { key, chain }) => {
                let chain = chain.iter().cloned().map(CertificateDer::from).collect();
                builder.with_client_auth_cert(chain, PrivatePkcs8KeyDer::from(key.to_vec()).into())?
            }
            None => builder.with_no_client_auth(),
        };
        // A resumed session would skip the revocation lists on both sides.
        config.resumption = Resumption::disabled();
        Ok(config)
    }

    /// Returns the settings for a new connection to `target`, or `None` if the ordinary ones apply.
    pub(crate) fn config_for(&self, target: &Target) -> Result<Option<ClientConfig>, rustls::Error> {
        let is_named = self.hosts.iter().any(|host| host.covers(target));
        self.config.load().as_deref().filter(|_| is_named).cloned().transpose()
    }
}
