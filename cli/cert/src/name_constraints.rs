//! Checks that the name constraints of a company's CA allow the names that the cluster's certificates have (RFC 5280,
//! section 4.2.1.10).

use std::net::Ipv4Addr;

use symbolon_wire::x509::NO_HOST;
use x509_parser::certificate::X509Certificate;
use x509_parser::extensions::{GeneralName, GeneralSubtree, NameConstraints};
use x509_parser::oid_registry::OID_X509_ORGANIZATION_NAME;

/// Checks the constraints in `certificate`, if it has any. The error completes a sentence about the certificate.
pub(crate) fn check(certificate: &X509Certificate<'_>, trust_domain: &str) -> Result<(), String> {
    let extension = certificate.name_constraints();
    let Some(extension) = extension.map_err(|error| format!("has invalid name constraints: {error}"))? else {
        return Ok(());
    };
    let names = [
        Name::Dns(NO_HOST),
        Name::UriHost(trust_domain),
        Name::Organization(trust_domain),
    ];
    let forbidden = names.into_iter().find(|name| !name.is_allowed_by(extension.value));
    forbidden.map_or(Ok(()), |name| Err(name.requirement()))
}

/// Returns whether the constraints in `certificate` allow a certificate for `host`.
pub(crate) fn allows_host(certificate: &X509Certificate<'_>, host: &str) -> bool {
    let name = host.parse().map_or(Name::Dns(host), Name::Address);
    let extension = certificate.name_constraints().ok().flatten();
    extension.is_none_or(|extension| name.is_allowed_by(extension.value))
}

/// A name in the cluster's certificates.
#[derive(Clone, Copy)]
enum Name<'a> {
    Dns(&'a str),
    Address(Ipv4Addr),
    /// The host of a SPIFFE ID.
    UriHost(&'a str),
    /// The attribute with which every subject begins.
    Organization(&'a str),
}

impl Name<'_> {
    fn is_allowed_by(self, constraints: &NameConstraints<'_>) -> bool {
        let matches = |subtrees: &Option<Vec<GeneralSubtree<'_>>>| -> Vec<bool> {
            let subtrees = subtrees.iter().flatten();
            subtrees.filter_map(|subtree| self.is_within(&subtree.base)).collect()
        };
        let permitted = matches(&constraints.permitted_subtrees);
        (permitted.is_empty() || permitted.contains(&true)) && !matches(&constraints.excluded_subtrees).contains(&true)
    }

    /// Returns whether this name is within `subtree`, or `None` if that constrains another kind of name.
    fn is_within(self, subtree: &GeneralName<'_>) -> Option<bool> {
        match (self, subtree) {
            (Self::Dns(name), GeneralName::DNSName(domain)) => {
                Some(domain.is_empty() || is_host_within(name, domain) || is_host_within(name, &format!(".{domain}")))
            }
            // A range is a network, followed by its mask. That of IPv6 is longer.
            (Self::Address(address), GeneralName::IPAddress(range)) => Some(match range.as_chunks::<4>() {
                ([network, mask], []) => {
                    (address.to_bits() ^ u32::from_be_bytes(*network)) & u32::from_be_bytes(*mask) == 0
                }
                _ => false,
            }),
            (Self::UriHost(host), GeneralName::URI(domain)) => Some(is_host_within(host, domain)),
            (Self::Organization(organization), GeneralName::DirectoryName(prefix)) => {
                Some(prefix.iter_attributes().enumerate().all(|(position, attribute)| {
                    position == 0
                        && *attribute.attr_type() == OID_X509_ORGANIZATION_NAME
                        && attribute
                            .as_str()
                            .is_ok_and(|text| text.eq_ignore_ascii_case(organization))
                }))
            }
            _ => None,
        }
    }

    fn requirement(self) -> String {
        match self {
            Self::Dns(name) => format!("must permit the DNS name {name}, which certificates without a host have"),
            Self::Address(address) => format!("must permit the address {address}"),
            Self::UriHost(host) => {
                format!("must permit the URI host {host}, which is in every certificate's SPIFFE ID")
            }
            Self::Organization(name) => format!("must permit the directory name O={name}, which begins every subject"),
        }
    }
}

/// Returns whether `host` is `domain`. A `domain` that begins with a dot matches its subdomains instead.
fn is_host_within(host: &str, domain: &str) -> bool {
    let (host, domain) = (host.to_ascii_lowercase(), domain.to_ascii_lowercase());
    host == domain || (domain.starts_with('.') && host.ends_with(&domain))
}
