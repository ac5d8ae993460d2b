//! The certificate authority of one run, with which the proxy terminates TLS in place of the APIs.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use parking_lot::Mutex;
use rcgen::{
    BasicConstraints, CertificateParams, CidrSubnet, DnType, ExtendedKeyUsagePurpose, GeneralSubtree, IsCa, Issuer,
    KeyPair, KeyUsagePurpose, NameConstraints,
};
use rustls::ServerConfig;
use rustls::crypto::aws_lc_rs;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::server::{ClientHello, ResolvesServerCert};
use rustls::sign::CertifiedKey;
use thiserror::Error;

use crate::host::Host;
use crate::limits::CERTIFICATE_DAYS;

const HOUR: Duration = Duration::from_secs(60 * 60);
const DAY: i64 = 24 * 60 * 60;

/// An error in creating or loading a certificate.
#[derive(Debug, Error)]
pub enum CertificateError {
    /// The certificate cannot be generated.
    #[error("cannot generate a certificate: {0}")]
    Certificate(#[from] rcgen::Error),
    /// The TLS library cannot use the certificate.
    #[error("cannot use a certificate: {0}")]
    Tls(#[from] rustls::Error),
}

/// The proxy's certificate authority, which signs certificates for the hosts that have an API key. Its private key
/// never leaves this process.
pub struct Authority {
    issuer: Issuer<'static, KeyPair>,
    certificate: CertificateDer<'static>,
    pem: String,
    server_configs: Mutex<HashMap<Host, Arc<ServerConfig>>>,
}

impl Authority {
    /// Creates a certificate authority that is valid for `hosts` only, so that its private key, if stolen, can
    /// impersonate no other host.
    ///
    /// # Errors
    /// Fails if a host name is not valid in a certificate.
    pub fn new<'a>(hosts: impl Iterator<Item = &'a str>) -> Result<Self, CertificateError> {
        let subtree = |host: &str| match host.parse() {
            Ok(address) => GeneralSubtree::IpAddress(CidrSubnet::from_addr_prefix(address, u8::MAX)),
            Err(_) => GeneralSubtree::DnsName(host.trim_start_matches("*.").to_owned()),
        };
        let mut params = common_params("symbolon run")?;
        params.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
        params.key_usages = vec![KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::CrlSign];
        params.name_constraints = Some(NameConstraints {
            permitted_subtrees: hosts.map(subtree).collect(),
            excluded_subtrees: Vec::new(),
        });
        let key = KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256)?;
        let certificate = params.self_signed(&key)?;
        Ok(Self {
            pem: certificate.pem(),
            certificate: certificate.into(),
            issuer: Issuer::new(params, key),
            server_configs: Mutex::default(),
        })
    }

    /// Returns the CA certificate as PEM. The program behind the proxy must trust it.
    #[must_use]
    pub fn pem(&self) -> &str {
        &self.pem
    }

    /// Returns the CA certificate as DER.
    #[must_use]
    pub fn der(&self) -> &CertificateDer<'static> {
        &self.certificate
    }

    /// Returns the TLS configuration for serving as this host.
    ///
    /// # Errors
    /// Fails if no certificate can be generated for the host.
    pub fn server_config_for(&self, host: &Host) -> Result<Arc<ServerConfig>, CertificateError> {
        let mut server_configs = self.server_configs.lock();
        if let Some(config) = server_configs.get(host) {
            return Ok(Arc::clone(config));
        }
        let config = Arc::new(self.config(host)?);
        server_configs.insert(host.clone(), Arc::clone(&config));
        Ok(config)
    }

    fn config(&self, host: &Host) -> Result<ServerConfig, CertificateError> {
        // The host name goes into the subjectAltName extension. OpenSSL would treat an IP address in the common name as
        // a name that violates the authority's name constraints.
        let mut params = common_params("symbolon proxy")?;
        params.subject_alt_names = CertificateParams::new([host.as_str().to_owned()])?.subject_alt_names;
        params.is_ca = IsCa::ExplicitNoCa;
        params.key_usages = vec![KeyUsagePurpose::DigitalSignature];
        params.extended_key_usages = vec![ExtendedKeyUsagePurpose::ServerAuth];
        // Python requires this extension.
        params.use_authority_key_identifier_extension = true;
        let key = KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256)?;
        let certificate = params.signed_by(&key, &self.issuer)?;
        let provider = Arc::new(aws_lc_rs::default_provider());
        let key =
            PrivateKeyDer::try_from(key.serialize_der()).map_err(|text| rustls::Error::General(text.to_owned()))?;
        let key = provider.key_provider.load_private_key(key)?;
        let resolver = SingleHostResolver {
            host: host.clone(),
            certified_key: Arc::new(CertifiedKey::new(
                vec![certificate.into(), self.certificate.clone()],
                key,
            )),
        };
        let config = ServerConfig::builder_with_provider(provider).with_safe_default_protocol_versions()?;
        let mut config = config.with_no_client_auth().with_cert_resolver(Arc::new(resolver));
        config.alpn_protocols = vec![b"h2".to_vec(), b"http/1.1".to_vec()];
        Ok(config)
    }
}

/// Returns the parameters that all certificates share. The validity starts an hour ago, because clocks of containers
/// may be behind. It lasts 398 days, because Apple's clients reject more.
fn common_params(name: &str) -> Result<CertificateParams, CertificateError> {
    let mut params = CertificateParams::new([])?;
    params.distinguished_name = rcgen::DistinguishedName::new();
    params.distinguished_name.push(DnType::CommonName, name);
    let valid_from = SystemTime::now() - HOUR;
    params.not_before = valid_from.into();
    params.not_after = params.not_before + time::Duration::seconds(CERTIFICATE_DAYS * DAY);
    Ok(params)
}

/// A resolver that presents its certificate only to clients that request this host.
#[derive(Debug)]
struct SingleHostResolver {
    host: Host,
    certified_key: Arc<CertifiedKey>,
}

impl ResolvesServerCert for SingleHostResolver {
    fn resolve(&self, hello: ClientHello<'_>) -> Option<Arc<CertifiedKey>> {
        // If the client names no host, the tunnel's host applies.
        let is_our_host = |name: &str| name.parse().is_ok_and(|requested: Host| requested == self.host);
        hello
            .server_name()
            .is_none_or(is_our_host)
            .then(|| Arc::clone(&self.certified_key))
    }
}
