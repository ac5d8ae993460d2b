//! Addresses to which no public name may resolve: this machine, private networks, and the metadata services of clouds.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

/// A kind of internal address, to which no public name should resolve.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum InternalAddress {
    /// An address of this machine.
    Loopback,
    /// An address in a private network.
    Private,
    /// Link-local and similar addresses, where clouds serve the machine's own credentials.
    Metadata,
    /// Multicast, broadcast and reserved addresses.
    NotUnicast,
}

impl InternalAddress {
    /// Returns the description of this kind for messages.
    #[must_use]
    pub fn description(self) -> &'static str {
        match self {
            Self::Loopback => "this machine",
            Self::Private => "a private network",
            Self::Metadata => "a link-local address or a cloud's metadata service",
            Self::NotUnicast => "a multicast, broadcast or reserved address",
        }
    }

    /// Returns whether a user may allow this kind of address by naming the host explicitly.
    #[must_use]
    pub fn may_be_allowed(self) -> bool {
        matches!(self, Self::Loopback | Self::Private)
    }
}

/// Classifies an internal address, and returns `None` for all others. An IPv6 address that embeds an IPv4 address
/// counts as the latter.
#[must_use]
pub fn classify_internal(address: IpAddr) -> Option<InternalAddress> {
    match address {
        IpAddr::V4(address) => classify_v4(address),
        IpAddr::V6(address) => classify_v6(address),
    }
}

fn classify_v4(address: Ipv4Addr) -> Option<InternalAddress> {
    match address.octets() {
        [127, ..] => Some(InternalAddress::Loopback),
        // Alibaba's metadata service is in the carrier-grade NAT range, and Oracle's is in 192.0.0.0/24. Azure serves
        // machines their settings at an address that looks public.
        [169, 254, ..] | [100, 100, 100, 200] | [192, 0, 0, _] | [168, 63, 129, 16] => Some(InternalAddress::Metadata),
        [10, ..] | [192, 168, ..] | [172, 16..=31, ..] | [100, 64..=127, ..] => Some(InternalAddress::Private),
        // 0.0.0.0 reaches this machine on Linux.
        [0, ..] => Some(InternalAddress::Loopback),
        [224..=255, ..] => Some(InternalAddress::NotUnicast),
        // 198.18.0.0/15 is allowed: proxies that answer DNS themselves return its addresses for every name.
        _ => None,
    }
}

fn classify_v6(address: Ipv6Addr) -> Option<InternalAddress> {
    let [a, b, c, .., y, z] = address.segments();
    let embedded_v4 = |high: u16, low: u16| {
        let ([a, b], [c, d]) = (high.to_be_bytes(), low.to_be_bytes());
        classify_v4(Ipv4Addr::new(a, b, c, d))
    };
    match (a, b) {
        _ if address.is_loopback() || address.is_unspecified() => Some(InternalAddress::Loopback),
        // Embedded IPv4 addresses: IPv4-compatible, IPv4-mapped, NAT64 (also with a local prefix), and 6to4.
        (0, 0) | (0x64, 0xff9b) => embedded_v4(y, z),
        (0x2002, _) => embedded_v4(b, c),
        // The metadata services of AWS, Google and Scaleway.
        (0xfd00, 0xec2 | 0x42) | (0xfd20, 0xce) => Some(InternalAddress::Metadata),
        (0xfe80..=0xfebf, _) => Some(InternalAddress::Metadata),
        (0xfc00..=0xfdff, _) | (0xfec0..=0xfeff, _) => Some(InternalAddress::Private),
        (0xff00..=0xffff, _) => Some(InternalAddress::NotUnicast),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn inner_addresses_are_told_in_each_of_their_forms() {
        let table = [
            ("127.0.0.1", Some(InternalAddress::Loopback)),
            ("0.0.0.0", Some(InternalAddress::Loopback)),
            ("::1", Some(InternalAddress::Loopback)),
            ("::", Some(InternalAddress::Loopback)),
            ("::ffff:127.0.0.1", Some(InternalAddress::Loopback)),
            ("10.1.2.3", Some(InternalAddress::Private)),
            ("172.31.0.1", Some(InternalAddress::Private)),
            ("100.64.0.1", Some(InternalAddress::Private)),
            ("fd12::1", Some(InternalAddress::Private)),
            ("64:ff9b::a00:1", Some(InternalAddress::Private)),
            ("2002:c0a8:0001::1", Some(InternalAddress::Private)),
            ("169.254.169.254", Some(InternalAddress::Metadata)),
            ("::ffff:169.254.169.254", Some(InternalAddress::Metadata)),
            ("fd00:ec2::254", Some(InternalAddress::Metadata)),
            ("fd20:ce::254", Some(InternalAddress::Metadata)),
            ("fd00:42::42", Some(InternalAddress::Metadata)),
            ("168.63.129.16", Some(InternalAddress::Metadata)),
            ("::ffff:168.63.129.16", Some(InternalAddress::Metadata)),
            ("fe80::1", Some(InternalAddress::Metadata)),
            ("100.100.100.200", Some(InternalAddress::Metadata)),
            ("255.255.255.255", Some(InternalAddress::NotUnicast)),
            ("ff02::1", Some(InternalAddress::NotUnicast)),
            ("168.63.129.17", None),
            ("172.32.0.1", None),
            ("198.18.0.9", None),
            ("203.0.113.7", None),
            ("2606:4700::1", None),
        ];
        for (address, expected) in table {
            assert_eq!(classify_internal(address.parse().unwrap()), expected, "{address}");
        }
    }
}
