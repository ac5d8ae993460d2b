//! The X.509 certificates and revocation lists that the cluster signs (docs/specs/certificates.md).
//!
//! t nodes must build identical bytes, even if they run different builds. A library could change its output with any
//! update, so this module writes the DER itself, and test vectors fix every byte.

mod der;

use core::net::Ipv4Addr;

use symbolon_crypto::enc::sha256;
use symbolon_crypto::threshold_rsa::PUBLIC_EXPONENT;

use crate::certificates::{Serial, serial_from_hash};
use crate::{jwt, v1};
use der::{BOOLEAN_TRUE, NULL, bit_string, integer, object_id, octet_string, sequence, tagged, time};

/// How many seconds before its start a certificate or list becomes valid, for verifiers whose clocks are behind.
pub const BACKDATE_S: u64 = 3_600;
/// How many seconds a revocation list is valid. Servers reject all certificates once their list has expired.
pub const CRL_LIFETIME_S: u64 = 30 * 86_400;

/// How many seconds a revocation counts as later than log time says. A list for the next hour may exist by then,
/// because clients' times may be ahead.
const REVOCATION_LEAD_S: u64 = 120;
/// The most seconds by which revocations in quick succession move a list's date ahead of the last one.
const REVOCATION_SPREAD_S_MAX: u64 = 600;

/// The DNS name in a certificate that has no other. Without one, OpenSSL would take the common name for a host name.
pub const NO_HOST: &str = "none.invalid";
/// The maximum length of a common name (RFC 5280, appendix A).
const COMMON_NAME_BYTES_MAX: usize = 64;

// Object identifiers.
const RSA_ENCRYPTION: &[u8] = &[0x2a, 0x86, 0x48, 0x86, 0xf7, 0x0d, 0x01, 0x01, 0x01];
const SHA256_WITH_RSA: &[u8] = &[0x2a, 0x86, 0x48, 0x86, 0xf7, 0x0d, 0x01, 0x01, 0x0b];
const EXTENSION_REQUEST: &[u8] = &[0x2a, 0x86, 0x48, 0x86, 0xf7, 0x0d, 0x01, 0x09, 0x0e];
const COMMON_NAME: &[u8] = &[0x55, 0x04, 0x03];
const ORGANIZATION: &[u8] = &[0x55, 0x04, 0x0a];
const SUBJECT_KEY_ID: &[u8] = &[0x55, 0x1d, 0x0e];
const KEY_USAGE: &[u8] = &[0x55, 0x1d, 0x0f];
const SUBJECT_ALT_NAME: &[u8] = &[0x55, 0x1d, 0x11];
const BASIC_CONSTRAINTS: &[u8] = &[0x55, 0x1d, 0x13];
const CRL_NUMBER: &[u8] = &[0x55, 0x1d, 0x14];
const AUTHORITY_KEY_ID: &[u8] = &[0x55, 0x1d, 0x23];
const EXTENDED_KEY_USAGE: &[u8] = &[0x55, 0x1d, 0x25];
const SERVER_AUTH: &[u8] = &[0x2b, 0x06, 0x01, 0x05, 0x05, 0x07, 0x03, 0x01];
const CLIENT_AUTH: &[u8] = &[0x2b, 0x06, 0x01, 0x05, 0x05, 0x07, 0x03, 0x02];

// Values of the key usage extension.
const DIGITAL_SIGNATURE: &[u8] = &[0x03, 0x02, 0x07, 0x80];
const CERTIFICATE_AND_CRL_SIGNING: &[u8] = &[0x03, 0x02, 0x01, 0x06];

// Tags of the kinds of alternative names.
const DNS_NAME: u8 = 0x82;
const URI: u8 = 0x86;
const IP_ADDRESS: u8 = 0x87;

/// The version of the rules by which nodes build certificates and revocation lists. The feature level selects it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Profile {
    /// All lists of one hour have the same date.
    First,
    /// Each revocation gives the list a later date, and certificates have a subject key identifier.
    Second,
    /// A holder that is named like a host has that common name only in a certificate for that host.
    Third,
}

/// One key of the CA, as the issuer of certificates and revocation lists.
#[derive(Debug, Clone, Copy)]
pub struct Issuer<'a> {
    /// The key's RSA modulus, big-endian.
    pub modulus: &'a [u8],
    /// The other contents of the key's root certificate.
    pub root: &'a v1::RootCertificate,
}

/// One entry of a revocation list.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Revocation {
    /// The serial number of the revoked certificate.
    pub serial: Serial,
    /// When it was revoked, in seconds since 1970.
    pub time_s: u64,
}

impl<'a> Issuer<'a> {
    /// Returns `key` as an issuer, or `None` if it is not a key of the CA.
    #[must_use]
    pub fn of(key: &'a v1::AuthorityKey) -> Option<Self> {
        Some(Self {
            modulus: &key.key.as_ref()?.modulus,
            root: key.root.as_ref()?,
        })
    }

    /// Returns the finished root certificate.
    #[must_use]
    pub fn root_certificate(&self) -> Vec<u8> {
        assemble(&self.unsigned_root(), &self.root.signature)
    }

    /// Returns the signed part of the root certificate.
    #[must_use]
    pub fn unsigned_root(&self) -> Vec<u8> {
        let serial = serial_from_hash(&jwt::key_id(self.modulus));
        let period = (self.root.start_s, self.root.end_s());
        self.certificate_body(&serial, period, &self.name(), &self.key_info(), &self.ca_extensions())
    }

    /// Returns the finished certificate signing request (PKCS #10), with which another CA can certify this key.
    #[must_use]
    pub fn request(&self) -> Vec<u8> {
        assemble(&self.unsigned_request(), &self.root.request_signature)
    }

    /// Returns the signed part of the certificate signing request.
    #[must_use]
    pub fn unsigned_request(&self) -> Vec<u8> {
        let extensions = tagged(0x31, &[&sequence(&[&self.ca_extensions().concat()])]);
        let attributes = tagged(0xa0, &[&sequence(&[&object_id(EXTENSION_REQUEST), &extensions])]);
        sequence(&[&integer(&[0]), &self.name(), &self.key_info(), &attributes])
    }

    /// Returns the key as a DER SubjectPublicKeyInfo.
    #[must_use]
    pub fn key_info(&self) -> Vec<u8> {
        let key = sequence(&[&integer(self.modulus), &integer(&PUBLIC_EXPONENT.to_be_bytes())]);
        sequence(&[&algorithm(RSA_ENCRYPTION), &bit_string(&key)])
    }

    fn ca_extensions(&self) -> [Vec<u8>; 4] {
        let uri = format!("spiffe://{}", self.root.trust_domain);
        // A path length of zero rules out intermediate CAs.
        [
            critical_extension(BASIC_CONSTRAINTS, &sequence(&[BOOLEAN_TRUE, &integer(&[0])])),
            critical_extension(KEY_USAGE, CERTIFICATE_AND_CRL_SIGNING),
            extension(SUBJECT_KEY_ID, &octet_string(&self.key_identifier())),
            extension(SUBJECT_ALT_NAME, &sequence(&[&tagged(URI, &[uri.as_bytes()])])),
        ]
    }

    /// Returns the signed part of the certificate that `proposal` describes. `subject_path` is the holder's SPIFFE ID
    /// after the trust domain and its slash.
    #[must_use]
    pub fn unsigned_certificate(
        &self,
        profile: Profile,
        serial: &Serial,
        subject_path: &str,
        proposal: &v1::CertificateProposal,
    ) -> Vec<u8> {
        let trust_domain = &self.root.trust_domain;
        let uri = format!("spiffe://{trust_domain}/{subject_path}");
        let mut extensions = vec![
            critical_extension(BASIC_CONSTRAINTS, &sequence(&[])),
            critical_extension(KEY_USAGE, DIGITAL_SIGNATURE),
            extension(
                EXTENDED_KEY_USAGE,
                &sequence(&[&object_id(SERVER_AUTH), &object_id(CLIENT_AUTH)]),
            ),
            self.authority_key_extension(),
            extension(SUBJECT_ALT_NAME, &alternative_names(&uri, &proposal.hosts)),
        ];
        if profile != Profile::First {
            let identifier: Vec<u8> = sha256(&proposal.public_key).into_iter().take(20).collect();
            extensions.push(extension(SUBJECT_KEY_ID, &octet_string(&identifier)));
        }
        let name = common_name(subject_path);
        let name = name.filter(|name| profile != Profile::Third || !names_other_host(name, &proposal.hosts));
        let subject = distinguished_name(trust_domain, name);
        let period = (proposal.start_s, proposal.end_s);
        self.certificate_body(serial, period, &subject, &proposal.public_key, &extensions)
    }

    /// Returns the signed part of a revocation list. It is the same for all times `now_s` within one hour.
    #[must_use]
    pub fn unsigned_crl(&self, profile: Profile, revision: u64, now_s: u64, revocations: &[Revocation]) -> Vec<u8> {
        let hour = now_s / 3_600;
        let start_s = hour * 3_600;
        let issued_s = match profile {
            Profile::First => start_s,
            // Log time can be far ahead, and verifiers reject a list from the future.
            Profile::Second | Profile::Third => {
                last_change_s(revocations).clamp(start_s, now_s.saturating_add(BACKDATE_S / 2))
            }
        };
        let entry = |revocation: &Revocation| {
            let time_s = match profile {
                Profile::First => revocation.time_s,
                // An entry must not be later than its list, and Java ignores one that is ahead of its clock.
                Profile::Second | Profile::Third => revocation.time_s.min(issued_s).saturating_sub(BACKDATE_S),
            };
            sequence(&[&integer(&revocation.serial), &time(time_s)])
        };
        let entries: Vec<Vec<u8>> = revocations.iter().map(entry).collect();
        // RFC 5280 allows no empty list of entries.
        let entry_list = (!entries.is_empty()).then(|| sequence(&[&entries.concat()]));
        let number = (u128::from(revision) << 32) + u128::from(hour);
        let number_extension = extension(CRL_NUMBER, &integer(&number.to_be_bytes()));
        sequence(&[
            &integer(&[1]),
            &algorithm(SHA256_WITH_RSA),
            &self.name(),
            &time(issued_s.saturating_sub(BACKDATE_S)),
            &time(start_s.saturating_add(CRL_LIFETIME_S)),
            &entry_list.unwrap_or_default(),
            &tagged(
                0xa0,
                &[&sequence(&[&self.authority_key_extension(), &number_extension])],
            ),
        ])
    }

    fn certificate_body(
        &self,
        serial: &Serial,
        (start_s, end_s): (u64, u64),
        subject: &[u8],
        key_info: &[u8],
        extensions: &[Vec<u8>],
    ) -> Vec<u8> {
        sequence(&[
            &tagged(0xa0, &[&integer(&[2])]),
            &integer(serial),
            &algorithm(SHA256_WITH_RSA),
            &self.name(),
            &sequence(&[&time(start_s.saturating_sub(BACKDATE_S)), &time(end_s)]),
            subject,
            key_info,
            &tagged(0xa3, &[&sequence(&[&extensions.concat()])]),
        ])
    }

    /// Returns the issuer's name. Each key has its own, because verifiers look up roots and lists by name.
    #[must_use]
    pub fn name(&self) -> Vec<u8> {
        let mut short_id = jwt::format_key_id(&jwt::key_id(self.modulus));
        short_id.truncate(12);
        distinguished_name(&self.root.trust_domain, Some(&format!("Symbolon CA {short_id}")))
    }

    /// Returns the identifier by which certificates and lists name this key as their issuer's.
    #[must_use]
    pub fn key_identifier(&self) -> Vec<u8> {
        jwt::key_id(self.modulus).into_iter().take(20).collect()
    }

    fn authority_key_extension(&self) -> Vec<u8> {
        extension(AUTHORITY_KEY_ID, &sequence(&[&tagged(0x80, &[&self.key_identifier()])]))
    }
}

/// Returns a time that grows with each revocation, even within one second. Of two lists, OpenSSL uses the one with the
/// later date, and ignores their numbers.
fn last_change_s(revocations: &[Revocation]) -> u64 {
    let lead = |revocation: &Revocation| revocation.time_s.saturating_add(REVOCATION_LEAD_S);
    let mut times_s: Vec<u64> = revocations.iter().map(lead).collect();
    times_s.sort_unstable();
    times_s.into_iter().fold(0, |previous_s: u64, time_s| {
        let latest_s = time_s.saturating_add(REVOCATION_SPREAD_S_MAX);
        previous_s.saturating_add(1).clamp(time_s, latest_s)
    })
}

/// Joins the signed part of a certificate or revocation list with its signature.
#[must_use]
pub fn assemble(to_be_signed: &[u8], signature: &[u8]) -> Vec<u8> {
    sequence(&[to_be_signed, &algorithm(SHA256_WITH_RSA), &bit_string(signature)])
}

/// Returns whether `crl`, a revocation list of this cluster, has an entry for `serial`. Serial numbers are hashes, so
/// their bytes occur nowhere else in a list.
#[must_use]
pub fn is_listed(crl: &[u8], serial: &Serial) -> bool {
    let entry = integer(serial);
    crl.windows(entry.len()).any(|window| window == entry)
}

/// Returns the common name for a holder, or `None` if its path is too long or could be mistaken for an address. libpq
/// compares an IP address with the common name, even if the certificate has DNS names.
#[must_use]
pub fn common_name(subject_path: &str) -> Option<&str> {
    let could_be_address =
        subject_path.starts_with(|first: char| first.is_ascii_digit()) && !subject_path.contains('/');
    (subject_path.len() <= COMMON_NAME_BYTES_MAX && !could_be_address).then_some(subject_path)
}

/// Returns whether a holder's path is like `db.acme.example`, but not among its `hosts`. OpenLDAP's client compares a host
/// with the common name, even if the certificate has DNS names.
#[must_use]
pub fn names_other_host(subject_path: &str, hosts: &[String]) -> bool {
    subject_path.contains('.')
        && !subject_path.contains('/')
        && !hosts.iter().any(|host| host.eq_ignore_ascii_case(subject_path))
}

fn alternative_names(uri: &str, hosts: &[String]) -> Vec<u8> {
    let mut names = vec![tagged(URI, &[uri.as_bytes()])];
    names.extend(hosts.iter().map(|host| match host.parse::<Ipv4Addr>() {
        Ok(address) => tagged(IP_ADDRESS, &[&address.octets()]),
        Err(_) => tagged(DNS_NAME, &[host.as_bytes()]),
    }));
    if !names.iter().any(|name| name.starts_with(&[DNS_NAME])) {
        names.push(tagged(DNS_NAME, &[NO_HOST.as_bytes()]));
    }
    sequence(&[&names.concat()])
}

fn distinguished_name(organization: &str, common_name: Option<&str>) -> Vec<u8> {
    let attribute = |id: &[u8], text: &str| {
        let utf8_string = tagged(0x0c, &[text.as_bytes()]);
        tagged(0x31, &[&sequence(&[&object_id(id), &utf8_string])])
    };
    let common_name = common_name.map(|name| attribute(COMMON_NAME, name));
    sequence(&[&attribute(ORGANIZATION, organization), &common_name.unwrap_or_default()])
}

fn algorithm(id: &[u8]) -> Vec<u8> {
    sequence(&[&object_id(id), NULL])
}

fn extension(id: &[u8], value: &[u8]) -> Vec<u8> {
    sequence(&[&object_id(id), &octet_string(value)])
}

fn critical_extension(id: &[u8], value: &[u8]) -> Vec<u8> {
    sequence(&[&object_id(id), BOOLEAN_TRUE, &octet_string(value)])
}
