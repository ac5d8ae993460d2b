//! The limits and validity rules of the cluster's certificates (docs/specs/certificates.md).
//!
//! Clients check their input with these rules before they change anything, and nodes check again when they apply a
//! command. The error messages therefore become replicated state, and changing one needs a new feature level.

use core::net::Ipv4Addr;
use std::ops::RangeInclusive;

use symbolon_crypto::enc::{hash_enc, sha256};
use symbolon_crypto::sign::VerifyingKey;

use crate::ids::PrincipalId;
use crate::limits::SEGMENT_BYTES_MAX;
use crate::path::Path;
use crate::{jwt, v1};

/// The `usage` of the keys that sign certificates.
pub const USAGE_CERTIFICATES: u32 = 2;
/// The length in bytes of the modulus of a CA key (RSA-3072).
pub const CA_MODULUS_BYTES: usize = 384;
/// The lifetimes in seconds that operators may choose for certificates.
pub const LIFETIMES_S: RangeInclusive<u32> = 60..=30 * 86_400;
/// The longest lifetime in seconds of a certificate that a job holds, or that needed an approval.
pub const SHORT_LIFETIME_S: u64 = 3_600;
/// The lifetime in seconds of a root certificate, which is ten years.
pub const ROOT_LIFETIME_S: u64 = 3_652 * 86_400;
/// How many seconds after its end a certificate stays recorded, and so can be revoked.
pub const EXPIRY_TOLERANCE_S: u64 = 300;
/// How many seconds after its end a revoked certificate stays listed. Certificates work for verifiers whose clocks are
/// up to an hour behind, and those must not accept it again.
pub const LISTED_AFTER_END_S: u64 = 3_600 + EXPIRY_TOLERANCE_S;
/// The maximum number of destroyed keys whose names the CA remembers.
pub const DESTROYED_ISSUERS_MAX: usize = 100;
/// The maximum number of hosts in one certificate.
pub const HOSTS_MAX: usize = 16;
/// The maximum number of one principal's unexpired certificates, including revoked ones.
pub const CERTIFICATES_PER_HOLDER_MAX: u64 = 1_000;
/// The maximum number of all unexpired certificates. A revocation list must fit into one reply even if it has them all.
pub const CERTIFICATES_MAX: u64 = 20_000;
/// The folder in which policies find the permissions for certificates.
pub const CERTS_FOLDER: &str = "certs";
/// The path under which policies know a certificate in the caller's own name.
pub const OWN_PATH: &str = "certs/own";

/// The serial number of a certificate.
pub type Serial = [u8; 16];

/// The reason why a proposed certificate, or a setting of the CA, is invalid.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum BadCertificate {
    /// A host contains `*`.
    #[error("wildcards are not supported; name each host")]
    Wildcard,
    /// A host does not fit into one segment of a path.
    #[error("a host name can have at most {SEGMENT_BYTES_MAX} characters")]
    HostLength,
    /// A host is neither a DNS name nor an IPv4 address.
    #[error("a host is a DNS name of lower-case ASCII letters, digits, - and dots, or an IPv4 address; it has no port")]
    Host,
    /// There are too many hosts, or they are not sorted.
    #[error("a certificate has at most {HOSTS_MAX} different hosts, in ascending order")]
    HostList,
    /// The public key has another type.
    #[error("a certificate's key must be a P-256 SubjectPublicKeyInfo")]
    PublicKey,
    /// The lifetime is not one of [`LIFETIMES_S`].
    #[error("the lifetime of certificates must be from 1 minute to 30 days")]
    Lifetime,
    /// The trust domain is not one that a principal's name can have.
    #[error("a trust domain has 1 to {SEGMENT_BYTES_MAX} lower-case letters, digits and . _ -")]
    TrustDomain,
}

/// Returns the path under which policies, approvals and suspensions know the permission for `host`.
#[must_use]
pub fn host_path(host: &str) -> String {
    format!("{CERTS_FOLDER}/hosts/{host}")
}

/// Returns all paths that a certificate for `hosts` needs. [`OWN_PATH`] is the last.
#[must_use]
pub fn paths_for(hosts: &[String]) -> Vec<String> {
    let host_paths = hosts.iter().map(|host| host_path(host));
    host_paths.chain([OWN_PATH.to_owned()]).collect()
}

/// Checks one host. Each host has only one valid spelling, so that a policy about it cannot be bypassed.
///
/// # Errors
/// [`BadCertificate`].
pub fn check_host(host: &str) -> Result<(), BadCertificate> {
    if host.contains('*') {
        return Err(BadCertificate::Wildcard);
    }
    if host.len() > SEGMENT_BYTES_MAX {
        return Err(BadCertificate::HostLength);
    }
    let is_label = |label: &str| {
        let has_valid_bytes = label
            .bytes()
            .all(|byte| matches!(byte, b'a'..=b'z' | b'0'..=b'9' | b'-'));
        has_valid_bytes && (1..=63).contains(&label.len()) && !label.starts_with('-') && !label.ends_with('-')
    };
    // Resolvers take names such as 10.1 and 0x7f.1 for addresses.
    let last_label = host.rsplit('.').next().unwrap_or_default();
    let looks_like_address = last_label.starts_with("0x") || last_label.bytes().all(|byte| byte.is_ascii_digit());
    let is_name = host.split('.').all(is_label) && !looks_like_address;
    (is_name || host.parse::<Ipv4Addr>().is_ok())
        .then_some(())
        .ok_or(BadCertificate::Host)
}

/// Checks the hosts of one certificate.
///
/// # Errors
/// [`BadCertificate`].
pub fn check_hosts(hosts: &[String]) -> Result<(), BadCertificate> {
    if hosts.len() > HOSTS_MAX || !hosts.is_sorted_by(|first, second| first < second) {
        return Err(BadCertificate::HostList);
    }
    hosts.iter().try_for_each(|host| check_host(host))
}

/// Checks the trust domain of a CA.
///
/// # Errors
/// [`BadCertificate::TrustDomain`].
pub fn check_trust_domain(name: &str) -> Result<(), BadCertificate> {
    let is_one_segment = Path::parse(name).is_ok() && !name.contains('/');
    is_one_segment.then_some(()).ok_or(BadCertificate::TrustDomain)
}

impl v1::CertificateProposal {
    /// Checks the hosts, and returns the public key.
    ///
    /// # Errors
    /// [`BadCertificate`].
    pub fn check(&self) -> Result<VerifyingKey, BadCertificate> {
        check_hosts(&self.hosts)?;
        VerifyingKey::parse(&self.public_key).map_err(|_| BadCertificate::PublicKey)
    }

    /// Returns the serial number that this certificate has if `holder` requests it. It depends on all fields, so the
    /// record of one certificate cannot stand for another.
    #[must_use]
    pub fn serial(&self, holder: PrincipalId) -> Serial {
        let hash = hash_enc(&[
            b"symbolon/v1/certificate-serial",
            holder.bytes(),
            &self.public_key,
            self.hosts.join(" ").as_bytes(),
            &self.start_s.to_be_bytes(),
            &self.end_s.to_be_bytes(),
            &self.key_id,
        ]);
        serial_from_hash(&hash)
    }
}

/// Returns the first 16 bytes of `hash`, with the top bits set to 01. As a DER integer, that is positive and always has
/// the same length.
pub(crate) fn serial_from_hash(hash: &[u8; 32]) -> Serial {
    let bits = u128::from_be_bytes(hash.first_chunk().copied().unwrap_or_default());
    (bits & (u128::MAX >> 2) | 1 << 126).to_be_bytes()
}

impl v1::SetCaKeys {
    /// Describes the change in one line, for signers and auditors.
    #[must_use]
    pub fn describe(&self) -> String {
        let published: Vec<String> = self.published.iter().map(|id| jwt::format_key_id(id)).collect();
        let chain = self.chain.as_ref().map(|chain| format!("; {}", chain.describe()));
        format!(
            "signs with {}; publishes {}; lifetime {} s{}",
            jwt::format_key_id(&self.signing),
            published.join(", "),
            self.lifetime_s,
            chain.unwrap_or_default()
        )
    }
}

impl v1::CaChain {
    /// The maximum total size in bytes of the certificates in a chain.
    pub const BYTES_MAX: usize = 8 * 1024;

    /// Returns the total size of the certificates in bytes.
    #[must_use]
    pub fn size(&self) -> usize {
        self.certificates.iter().map(|certificate| certificate.len()).sum()
    }

    fn describe(&self) -> String {
        let key_id = jwt::format_key_id(&self.key_id);
        match self.certificates.is_empty() {
            true => format!("removes the chain of {key_id}"),
            false => {
                let hash = hex::encode(sha256(&self.certificates.concat()));
                format!("gives {key_id} the chain with SHA-256 {hash}")
            }
        }
    }
}

impl v1::DealCaKey {
    /// Describes the new key in one line, for auditors.
    #[must_use]
    pub fn describe(&self) -> String {
        let modulus = self.key.as_ref().map_or(&[][..], |key| &key.modulus);
        let trust_domain = self.root.as_ref().map_or("", |root| &root.trust_domain);
        let key_id = jwt::format_key_id(&jwt::key_id(modulus));
        format!("key {key_id}; trust domain {trust_domain}")
    }
}

impl v1::AuthorityKey {
    /// Returns how long verifiers need this CA key after it has stopped signing.
    #[must_use]
    pub fn certificate_validity_ms(&self) -> u64 {
        (u64::from(self.longest_lifetime_s) + EXPIRY_TOLERANCE_S) * 1000
    }
}

impl v1::RootCertificate {
    /// Returns the end of the root's validity, in seconds since 1970.
    #[must_use]
    pub fn end_s(&self) -> u64 {
        self.start_s.saturating_add(ROOT_LIFETIME_S)
    }
}
