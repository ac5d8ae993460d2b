//! Mutual TLS 1.3 with X25519MLKEM768 as the only key exchange group, and without tickets, resumption or 0-RTT.
//!
//! There is no certificate authority. A client presents a self-signed certificate, of which only the key matters. A
//! node's leaf certificate is issued by the identity key in its HSM token, and is verified only against the roster's
//! key for that node. Names, extensions and chains are ignored, so nothing crafted into them can have an effect.
//! Validity dates are ignored too, because they would only lock out machines whose clocks are wrong.

use crate::frame::{ALPN_CLIENT, ALPN_PEER, ALPN_UNSEAL};
use p256::ecdsa::Signature;
use rcgen::{CertificateParams, DistinguishedName, DnType, Issuer};
use rustls::client::Resumption;
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::crypto::{CryptoProvider, aws_lc_rs, verify_tls12_signature, verify_tls13_signature};
use rustls::pki_types::{CertificateDer, PrivateKeyDer, PrivatePkcs8KeyDer, ServerName, UnixTime};
use rustls::server::NoServerSessionStorage;
use rustls::server::danger::{ClientCertVerified, ClientCertVerifier};
use rustls::{CertificateError, ClientConfig, DigitallySignedStruct, DistinguishedName as RustlsName};
use rustls::{ServerConfig, SignatureScheme};
use std::sync::Arc;
use symbolon_crypto::provider::Verify;
use symbolon_crypto::sign::VerifyingKey;
use x509_parser::prelude::{FromDer, X509Certificate};

/// The name of the only TLS key exchange group, as it appears in audit records and `status`.
pub const GROUP: &str = "X25519MLKEM768";

/// Maximum size of a certificate, in bytes.
pub const CERTIFICATE_BYTES_MAX: usize = 8 * 1024;

/// The reason why a certificate is rejected.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum CertificateRefused {
    /// The bytes are not a certificate, are too long, or have trailing data.
    #[error("the certificate does not parse")]
    Malformed,
    /// The certificate's key is not a P-256 key.
    #[error("the certificate's key is not P-256")]
    NotP256,
    /// The certificate was not issued by the identity key that the roster lists for the node.
    #[error("the certificate was not issued by the identity key that the roster names for this node")]
    NotTheNode,
}

/// An error from creating a certificate or a TLS configuration.
#[derive(Debug, thiserror::Error)]
pub enum TlsError {
    /// The node's identity key failed to sign the certificate.
    #[error("the identity key did not sign the node's TLS certificate")]
    Signing,
    /// `rcgen` could not create the certificate.
    #[error("the certificate could not be made: {0}")]
    Certificate(#[from] rcgen::Error),
    /// `rustls` rejected the configuration.
    #[error("the TLS configuration was refused: {0}")]
    Configuration(#[from] rustls::Error),
}

/// A TLS certificate and its private key, ready for a handshake.
pub struct Identity {
    /// The certificate, in DER.
    pub certificate: CertificateDer<'static>,
    /// The private key, in PKCS#8.
    pub key: PrivateKeyDer<'static>,
}

/// A parsed leaf certificate, reduced to its public key and the data needed to verify its signature.
#[derive(Debug, Clone)]
pub struct Leaf {
    /// The certificate's public key.
    pub key: VerifyingKey,
    signed_bytes: Vec<u8>,
    signature: Vec<u8>,
}

impl Leaf {
    /// Parses a certificate.
    pub fn parse(der: &[u8]) -> Result<Self, CertificateRefused> {
        if der.len() > CERTIFICATE_BYTES_MAX {
            return Err(CertificateRefused::Malformed);
        }
        let (rest, certificate) = X509Certificate::from_der(der).map_err(|_| CertificateRefused::Malformed)?;
        if !rest.is_empty() || certificate.signature_value.unused_bits != 0 {
            return Err(CertificateRefused::Malformed);
        }
        let key = VerifyingKey::parse(certificate.public_key().raw).map_err(|_| CertificateRefused::NotP256)?;
        Ok(Self {
            key,
            signed_bytes: certificate.tbs_certificate.as_ref().to_vec(),
            signature: certificate.signature_value.data.to_vec(),
        })
    }

    /// Checks that `identity` issued the certificate.
    pub fn issued_by(&self, identity: &VerifyingKey, verify: &dyn Verify) -> Result<(), CertificateRefused> {
        let signature = Signature::from_der(&self.signature).map_err(|_| CertificateRefused::NotTheNode)?;
        let signature: [u8; 64] = signature.to_bytes().into();
        verify
            .p256(identity, &self.signed_bytes, &signature)
            .map_err(|_| CertificateRefused::NotTheNode)
    }
}

/// Returns the rustls crypto provider: one key-exchange group, and AES-256 preferred over AES-128 (which QUIC's initial
/// packets need).
pub fn provider() -> Arc<CryptoProvider> {
    let mut provider = aws_lc_rs::default_provider();
    provider.kx_groups = vec![aws_lc_rs::kx_group::X25519MLKEM768];
    provider.cipher_suites = vec![
        aws_lc_rs::cipher_suite::TLS13_AES_256_GCM_SHA384,
        aws_lc_rs::cipher_suite::TLS13_AES_128_GCM_SHA256,
    ];
    Arc::new(provider)
}

/// Returns a node's TLS server configuration, which accepts all ALPN protocols and any P-256 client certificate. The
/// node identifies the client later, for every request, by looking up its key.
pub fn server_config(identity: Identity) -> Result<ServerConfig, TlsError> {
    let provider = provider();
    let verifier = Arc::new(AnyClientVerifier {
        provider: provider.clone(),
    });
    let mut config = ServerConfig::builder_with_provider(provider)
        .with_protocol_versions(&[&rustls::version::TLS13])?
        .with_client_cert_verifier(verifier)
        .with_single_cert(vec![identity.certificate], identity.key)?;
    config.alpn_protocols = vec![ALPN_CLIENT.to_vec(), ALPN_PEER.to_vec(), ALPN_UNSEAL.to_vec()];
    config.send_tls13_tickets = 0;
    config.session_storage = Arc::new(NoServerSessionStorage {});
    config.max_early_data_size = 0;
    Ok(config)
}

/// Returns the TLS configuration with which a client or another node connects to a node. `expected` is the node's
/// identity key, which must have issued its certificate.
///
/// Pass `None` only to fetch the rosters, which are verified against the pinned hash of genesis. Such a connection must
/// send nothing.
pub fn client_config(
    identity: Identity,
    alpn: &[u8],
    expected: Option<VerifyingKey>,
    verify: Arc<dyn Verify + Send + Sync>,
) -> Result<ClientConfig, TlsError> {
    let provider = provider();
    let verifier = Arc::new(NodeCertVerifier {
        provider: provider.clone(),
        expected,
        verify,
    });
    let mut config = ClientConfig::builder_with_provider(provider)
        .with_protocol_versions(&[&rustls::version::TLS13])?
        .dangerous()
        .with_custom_certificate_verifier(verifier)
        .with_client_auth_cert(vec![identity.certificate], identity.key)?;
    config.alpn_protocols = vec![alpn.to_vec()];
    config.resumption = Resumption::disabled();
    config.enable_early_data = false;
    Ok(config)
}

/// Creates a self-signed TLS client certificate for a principal's registered key. `pkcs8` is the private key, and the
/// dates are in seconds since 1970.
pub fn self_signed(pkcs8: &[u8], not_before_s: u64, not_after_s: u64) -> Result<Identity, TlsError> {
    let key =
        rcgen::KeyPair::from_pkcs8_der_and_sign_algo(&PrivatePkcs8KeyDer::from(pkcs8), &rcgen::PKCS_ECDSA_P256_SHA256)?;
    let certificate = params(not_before_s, not_after_s).self_signed(&key)?;
    Ok(Identity {
        certificate: certificate.der().clone(),
        key: private_key(pkcs8),
    })
}

/// Creates a node's leaf certificate for the TLS key of this boot, issued by the identity key in its HSM token.
pub fn node_leaf(
    tls_pkcs8: &[u8],
    identity: &VerifyingKey,
    sign: &dyn Fn(&[u8]) -> Option<[u8; 64]>,
    not_before_s: u64,
    not_after_s: u64,
) -> Result<Identity, TlsError> {
    let tls_key = rcgen::KeyPair::from_pkcs8_der_and_sign_algo(
        &PrivatePkcs8KeyDer::from(tls_pkcs8),
        &rcgen::PKCS_ECDSA_P256_SHA256,
    )?;
    let issuer = Issuer::new(
        params(not_before_s, not_after_s),
        HsmIdentityKey {
            point: identity.sec1().to_vec(),
            sign,
        },
    );
    let certificate = params(not_before_s, not_after_s).signed_by(&tls_key, &issuer);
    let certificate = certificate.map_err(|error| match error {
        rcgen::Error::RemoteKeyError => TlsError::Signing,
        other => TlsError::Certificate(other),
    })?;
    Ok(Identity {
        certificate: certificate.der().clone(),
        key: private_key(tls_pkcs8),
    })
}

fn private_key(pkcs8: &[u8]) -> PrivateKeyDer<'static> {
    PrivateKeyDer::Pkcs8(PrivatePkcs8KeyDer::from(pkcs8.to_vec()))
}

fn params(not_before_s: u64, not_after_s: u64) -> CertificateParams {
    let to_date = |seconds: u64| {
        let seconds = i64::try_from(seconds).unwrap_or(i64::MAX);
        time::OffsetDateTime::from_unix_timestamp(seconds).unwrap_or(time::OffsetDateTime::UNIX_EPOCH)
    };
    let mut name = DistinguishedName::new();
    name.push(DnType::CommonName, "symbolon");
    let mut params = CertificateParams::default();
    params.distinguished_name = name;
    params.not_before = to_date(not_before_s);
    params.not_after = to_date(not_after_s);
    params
}

/// The identity key in an HSM token, as a signing key for rcgen.
struct HsmIdentityKey<'a> {
    point: Vec<u8>,
    sign: &'a dyn Fn(&[u8]) -> Option<[u8; 64]>,
}

impl rcgen::PublicKeyData for HsmIdentityKey<'_> {
    fn der_bytes(&self) -> &[u8] {
        &self.point
    }

    fn algorithm(&self) -> &'static rcgen::SignatureAlgorithm {
        &rcgen::PKCS_ECDSA_P256_SHA256
    }
}

impl rcgen::SigningKey for HsmIdentityKey<'_> {
    fn sign(&self, message: &[u8]) -> Result<Vec<u8>, rcgen::Error> {
        let signature = (self.sign)(message).ok_or(rcgen::Error::RemoteKeyError)?;
        let signature = Signature::from_slice(&signature).map_err(|_| rcgen::Error::RemoteKeyError)?;
        Ok(signature.to_der().as_bytes().to_vec())
    }
}

fn to_tls_error(reason: CertificateRefused) -> rustls::Error {
    rustls::Error::InvalidCertificate(match reason {
        CertificateRefused::Malformed | CertificateRefused::NotP256 => CertificateError::BadEncoding,
        CertificateRefused::NotTheNode => CertificateError::ApplicationVerificationFailure,
    })
}

/// Implements the verification of handshake signatures, which both certificate verifiers share.
macro_rules! handshake_signatures {
    () => {
        fn verify_tls12_signature(
            &self,
            message: &[u8],
            certificate: &CertificateDer<'_>,
            signature: &DigitallySignedStruct,
        ) -> Result<HandshakeSignatureValid, rustls::Error> {
            verify_tls12_signature(
                message,
                certificate,
                signature,
                &self.provider.signature_verification_algorithms,
            )
        }

        fn verify_tls13_signature(
            &self,
            message: &[u8],
            certificate: &CertificateDer<'_>,
            signature: &DigitallySignedStruct,
        ) -> Result<HandshakeSignatureValid, rustls::Error> {
            verify_tls13_signature(
                message,
                certificate,
                signature,
                &self.provider.signature_verification_algorithms,
            )
        }

        fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
            vec![SignatureScheme::ECDSA_NISTP256_SHA256]
        }
    };
}

/// A client certificate verifier that accepts any P-256 certificate. The handshake proves possession of the key.
#[derive(Debug)]
struct AnyClientVerifier {
    provider: Arc<CryptoProvider>,
}

impl ClientCertVerifier for AnyClientVerifier {
    fn root_hint_subjects(&self) -> &[RustlsName] {
        &[]
    }

    fn verify_client_cert(
        &self,
        end_entity: &CertificateDer<'_>,
        _intermediates: &[CertificateDer<'_>],
        _now: UnixTime,
    ) -> Result<ClientCertVerified, rustls::Error> {
        Leaf::parse(end_entity).map_err(to_tls_error)?;
        Ok(ClientCertVerified::assertion())
    }

    handshake_signatures!();
}

/// A server certificate verifier that accepts only a certificate issued by the expected node's identity key.
struct NodeCertVerifier {
    provider: Arc<CryptoProvider>,
    expected: Option<VerifyingKey>,
    verify: Arc<dyn Verify + Send + Sync>,
}

impl std::fmt::Debug for NodeCertVerifier {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("TheNode")
            .field("expected", &self.expected)
            .finish_non_exhaustive()
    }
}

impl ServerCertVerifier for NodeCertVerifier {
    fn verify_server_cert(
        &self,
        end_entity: &CertificateDer<'_>,
        _intermediates: &[CertificateDer<'_>],
        _server_name: &ServerName<'_>,
        _ocsp_response: &[u8],
        _now: UnixTime,
    ) -> Result<ServerCertVerified, rustls::Error> {
        let leaf = Leaf::parse(end_entity).map_err(to_tls_error)?;
        if let Some(expected) = &self.expected {
            leaf.issued_by(expected, self.verify.as_ref()).map_err(to_tls_error)?;
        }
        Ok(ServerCertVerified::assertion())
    }

    handshake_signatures!();
}
