//! Host names in one canonical spelling, in which the names in the tunnel, TLS and the `Host` field must match.

use std::fmt;
use std::net::IpAddr;
use std::str::FromStr;

use thiserror::Error;

use crate::limits::HOST_BYTES_MAX;

/// The default port of HTTPS.
pub const HTTPS_PORT: u16 = 443;

/// The default port of unencrypted requests.
pub const HTTP_PORT: u16 = 80;

/// The error for a text that is not a valid host name or IP address.
#[derive(Debug, Clone, PartialEq, Eq, Error)]
#[error("a host must be a name or an IP address, such as api.example.com or 203.0.113.7")]
pub struct InvalidHost;

/// A host name in lower case without a trailing dot, or an IP address.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct Host(String);

impl Host {
    /// Returns the name, or the IP address without brackets.
    #[must_use]
    pub fn as_str(&self) -> &str {
        &self.0
    }

    /// Returns the IP address, if the host is one.
    #[must_use]
    pub fn address(&self) -> Option<IpAddr> {
        self.0.parse().ok()
    }

    /// The loopback names and addresses of this machine, which clients use interchangeably.
    pub(crate) const LOOPBACK_NAMES: [&str; 3] = ["localhost", "127.0.0.1", "::1"];

    /// Returns whether `pattern` matches this host. A pattern is an exact name, or `*.domain` for every host below that
    /// domain.
    #[must_use]
    pub fn matches(&self, pattern: &str) -> bool {
        match pattern.strip_prefix('*') {
            Some(domain) => self.0.len() > domain.len() && self.0.ends_with(domain),
            None => {
                self.0 == pattern
                    || [&self.0, pattern]
                        .iter()
                        .all(|name| Self::LOOPBACK_NAMES.contains(name))
            }
        }
    }
}

impl FromStr for Host {
    type Err = InvalidHost;

    fn from_str(text: &str) -> Result<Self, InvalidHost> {
        let bare = text.strip_prefix('[').and_then(|text| text.strip_suffix(']'));
        if let Ok(address) = bare.unwrap_or(text).parse::<IpAddr>() {
            return Ok(Self(address.to_string()));
        }
        let name = text.strip_suffix('.').unwrap_or(text).to_ascii_lowercase();
        let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || matches!(byte, b'-' | b'_');
        let is_valid_label =
            |is_valid_label: &str| !is_valid_label.is_empty() && is_valid_label.bytes().all(is_allowed);
        if name.len() > HOST_BYTES_MAX || !name.split('.').all(is_valid_label) {
            return Err(InvalidHost);
        }
        Ok(Self(name))
    }
}

impl fmt::Display for Host {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.address() {
            Some(IpAddr::V6(address)) => write!(f, "[{address}]"),
            _ => f.write_str(&self.0),
        }
    }
}

/// A host and its port.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct Target {
    /// The host.
    pub host: Host,
    /// The port.
    pub port: u16,
}

impl Target {
    /// Parses `host` or `host:port`. If the text has no port, `default_port` is used.
    ///
    /// # Errors
    /// The text is not a valid host.
    pub fn parse(text: &str, default_port: u16) -> Result<Self, InvalidHost> {
        // In a bracketed address without a port, the last colon is inside the brackets.
        let (host, port) = match text.rsplit_once(':') {
            Some((host, digits)) if !digits.contains(']') && text.parse::<IpAddr>().is_err() => {
                let is_numeric = digits.bytes().all(|byte| byte.is_ascii_digit());
                (host, digits.parse().ok().filter(|_| is_numeric).ok_or(InvalidHost)?)
            }
            _ => (text, default_port),
        };
        Ok(Self {
            host: host.parse()?,
            port,
        })
    }
}

impl fmt::Display for Target {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.port {
            HTTPS_PORT => self.host.fmt(f),
            port => write!(f, "{}:{port}", self.host),
        }
    }
}

/// A `--reach` rule, which allows a program to connect to one host, to `*.domain` or to `*`, either at one port or at
/// both 443 and 80.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ReachRule {
    host: String,
    port: Option<u16>,
}

impl ReachRule {
    /// Returns a rule for exactly one host and port.
    #[must_use]
    pub fn only(target: &Target) -> Self {
        Self {
            host: target.host.as_str().to_owned(),
            port: Some(target.port),
        }
    }

    /// Returns whether the rule allows the target's host and port.
    #[must_use]
    pub fn covers(&self, target: &Target) -> bool {
        // Clients resolve `localhost` themselves, so the target may be a loopback address.
        let is_loopback_alias =
            self.host == "localhost" && target.host.address().is_some_and(|address| address.is_loopback());
        self.ports().contains(&target.port) && (is_loopback_alias || target.host.matches(&self.host))
    }

    /// Returns whether the rule covers this host, regardless of the port.
    #[must_use]
    pub fn covers_host(&self, host: &Host) -> bool {
        host.matches(&self.host)
    }

    /// Returns whether the rule names this machine.
    #[must_use]
    pub fn is_loopback(&self) -> bool {
        let host = self.host.trim_start_matches('[').trim_end_matches(']');
        host == "localhost"
            || host
                .parse::<std::net::IpAddr>()
                .is_ok_and(|address| address.is_loopback())
    }

    /// Returns whether this `--reach` rule allows `target` by its exact host name, without a wildcard. Naming the host
    /// shows that the user knows where it is.
    #[must_use]
    pub fn covers_explicitly(&self, target: &Target) -> bool {
        self.covers(target) && !self.host.starts_with('*')
    }

    /// Returns the ports that the rule allows.
    #[must_use]
    pub fn ports(&self) -> Vec<u16> {
        self.port.map_or_else(|| vec![HTTPS_PORT, HTTP_PORT], |port| vec![port])
    }
}

impl FromStr for ReachRule {
    type Err = InvalidHost;

    fn from_str(text: &str) -> Result<Self, InvalidHost> {
        if text == "*" {
            return Ok(Self {
                host: text.to_owned(),
                port: None,
            });
        }
        let (wildcard, rest) = text.strip_prefix("*.").map_or(("", text), |rest| ("*.", rest));
        let target = Target::parse(rest, 0)?;
        Ok(Self {
            host: format!("{wildcard}{}", target.host.as_str()),
            port: (target.port != 0).then_some(target.port),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn one_host_has_one_spelling() {
        for text in ["API.OpenAI.com", "api.openai.com.", "api.openai.com:443"] {
            assert_eq!(Target::parse(text, HTTPS_PORT).unwrap().to_string(), "api.openai.com");
        }
        for (text, canonical) in [
            ("[::1]:8443", "[::1]:8443"),
            ("::1", "[::1]"),
            ("[0:0::1]", "[::1]"),
            ("10.0.0.1:80", "10.0.0.1:80"),
        ] {
            assert_eq!(Target::parse(text, HTTPS_PORT).unwrap().to_string(), canonical);
        }
        for invalid_host in [
            "",
            ".",
            "a..b",
            "a b",
            "a\0.com",
            "a.com\r\n",
            "user@a.com",
            "a.com/",
            "a%2ecom",
            "ä.com",
            "a:b",
            "a:+80",
            "a:99999",
            "*.a.com",
        ] {
            assert_eq!(
                Target::parse(invalid_host, HTTPS_PORT),
                Err(InvalidHost),
                "{invalid_host:?}"
            );
        }
    }

    #[test]
    fn a_wildcard_matches_only_hosts_below_its_domain() {
        let host = |text: &str| text.parse::<Host>().unwrap();
        assert!(host("s3.eu-west-1.amazonaws.com").matches("*.amazonaws.com"));
        for other in ["amazonaws.com", "evilamazonaws.com", "amazonaws.com.evil.com"] {
            assert!(!host(other).matches("*.amazonaws.com"), "{other}");
        }
        assert!(host("api.openai.com").matches("api.openai.com"));
    }

    #[test]
    fn a_user_opens_one_host_a_domain_or_all() {
        let target = |text: &str| Target::parse(text, HTTPS_PORT).unwrap();
        for (reach, allowed, denied) in [
            ("example.org", "example.org:80", "example.org:22"),
            ("localhost:5432", "127.0.0.1:5432", "localhost"),
            ("*.example.org", "files.example.org", "example.org"),
            ("*", "anything.test", "anything.test:22"),
        ] {
            let reach: ReachRule = reach.parse().unwrap();
            assert!(
                reach.covers(&target(allowed)) && !reach.covers(&target(denied)),
                "{reach:?}"
            );
        }
        assert!(
            "localhost:5432"
                .parse::<ReachRule>()
                .unwrap()
                .covers_explicitly(&target("localhost:5432"))
        );
        assert!(
            !"*".parse::<ReachRule>()
                .unwrap()
                .covers_explicitly(&target("localhost"))
        );
        assert_eq!("*.".parse::<ReachRule>(), Err(InvalidHost));
    }
}
