//! The address of a database server.

use std::fmt;

use percent_encoding::percent_decode_str;
use serde::{Deserialize, Serialize};
use url::Url;

use crate::InvalidInput;

/// The protocol that a database server speaks.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Kind {
    /// PostgreSQL.
    Postgres,
    /// MySQL and MariaDB.
    Mysql,
    /// Redis and Valkey.
    Redis,
}

impl Kind {
    const ALL: [Self; 3] = [Self::Postgres, Self::Mysql, Self::Redis];

    /// Returns the names that identify this kind of database server in URL schemes, such as `mysql` in `jdbc:mysql`.
    fn scheme_names(self) -> &'static [&'static str] {
        match self {
            Self::Postgres => &["postgres"],
            Self::Mysql => &["mysql", "mariadb"],
            Self::Redis => &["redis", "valkey"],
        }
    }

    /// Returns whether a URL scheme refers to this kind of server.
    #[must_use]
    pub fn matches_scheme(self, scheme: &str) -> bool {
        self.scheme_names().iter().any(|name| scheme.contains(name))
    }

    /// Returns an example of a URL with credentials, for error messages.
    pub(crate) fn example_url(self) -> &'static str {
        match self {
            Self::Postgres => "postgres://USER:PASSWORD@HOST/DATABASE",
            Self::Mysql => "mysql://USER:PASSWORD@HOST/DATABASE",
            Self::Redis => "redis://USER:PASSWORD@HOST",
        }
    }

    /// Returns the port on which such servers usually listen.
    pub fn default_port(self) -> u16 {
        match self {
            Self::Postgres => 5432,
            Self::Mysql => 3306,
            Self::Redis => 6379,
        }
    }
}

/// The location of a database, and whether to connect with TLS.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Address {
    /// The server's protocol.
    pub kind: Kind,
    /// The server's host name or IP address.
    pub host: String,
    /// The server's TCP port.
    pub port: u16,
    /// The database's name on the server. It may be empty, except on PostgreSQL.
    pub name: String,
    /// Whether the connection is encrypted, and the server's certificate checked.
    pub tls: bool,
}

impl fmt::Display for Address {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.host.contains(':') {
            true => write!(f, "[{}]:{}", self.host, self.port),
            false => write!(f, "{}:{}", self.host, self.port),
        }?;
        match self.name.as_str() {
            "" => Ok(()),
            name => write!(f, "/{name}"),
        }
    }
}

impl Address {
    /// Returns whether both databases are on the same server, and so share one set of accounts.
    pub fn is_same_server(&self, other: &Self) -> bool {
        (&self.host, self.port) == (&other.host, other.port)
    }

    /// Returns the address of this database's replica at `HOST:PORT`.
    ///
    /// # Errors
    /// Fails if the text has another form, or if servers of this kind report their replicas themselves.
    pub fn replica_at(&self, text: &str) -> Result<Self, InvalidInput> {
        if self.kind == Kind::Redis {
            return Err(InvalidInput::new(
                "Redis and Valkey report their replicas automatically",
                "run it without --replica",
            ));
        }
        let invalid = || InvalidInput::new(format!("{text} is not a valid server address"), "--replica HOST:PORT");
        self.with_host_and_port(text).ok_or_else(invalid)
    }

    /// Returns this address with the host and port from `text`, which is `HOST:PORT`. Returns `None` if the text has
    /// another form.
    #[must_use]
    pub fn with_host_and_port(&self, text: &str) -> Option<Self> {
        let url = Url::parse(&format!("copy://{text}")).ok();
        let url = url.filter(|url| url.username().is_empty() && url.path().is_empty() && url.query().is_none());
        let host = url
            .as_ref()
            .and_then(|url| url.host_str())
            .filter(|host| !host.is_empty())?;
        Some(Self {
            host: host.trim_matches(['[', ']']).to_owned(),
            port: url.as_ref().and_then(Url::port).unwrap_or(self.kind.default_port()),
            ..self.clone()
        })
    }

    /// Parses `postgres://USER@HOST:PORT/DATABASE`, `mysql://…` or `rediss://…`. Returns the address and the user.
    ///
    /// # Errors
    /// Fails if the text has another form, or contains a password.
    pub fn parse(text: &str) -> Result<(Self, String), InvalidInput> {
        let invalid = |message: &str| {
            InvalidInput::new(
                message,
                "postgres://ADMIN@HOST/DATABASE, mysql://ADMIN@HOST or rediss://ADMIN@HOST",
            )
        };
        let url = Url::parse(text).map_err(|_| invalid("invalid database address"))?;
        let kind = Kind::ALL
            .into_iter()
            .find(|kind| kind.scheme_names().iter().any(|name| url.scheme().starts_with(name)));
        let kind = kind.ok_or_else(|| invalid("supported servers are PostgreSQL, MySQL, MariaDB, Redis and Valkey"))?;
        if url.password().is_some() {
            return Err(
                invalid("the address contains a password, which others on this machine can see")
                    .because("the command asks for it, or reads it from @file or - for stdin"),
            );
        }

        let decode = |encoded: &str| percent_decode_str(encoded).decode_utf8_lossy().into_owned();
        let host = url.host_str().map(|host| decode(host.trim_matches(['[', ']'])));
        let host = host.filter(|host| !host.is_empty() && !host.contains(','));
        let host = host.ok_or_else(|| invalid("the address must name exactly one host"))?;
        let user = Some(decode(url.username())).filter(|user| !user.is_empty());
        let user = user.ok_or_else(|| invalid("the address has no user name"))?;
        let name = decode(url.path().trim_matches('/'));

        let is_local = host == "localhost" || host.parse().is_ok_and(|host: std::net::IpAddr| host.is_loopback());
        let mut requested_tls = None;
        for (name, value) in url.query_pairs() {
            requested_tls = match (
                name.replace('-', "").to_lowercase().as_str(),
                value.to_lowercase().as_str(),
            ) {
                ("sslmode", "disable" | "disabled") => Some(false),
                ("sslmode", "prefer" | "preferred" | "allow") => None,
                ("sslmode", "require" | "required" | "verify-ca" | "verify_ca" | "verify-full" | "verify_identity") => {
                    Some(true)
                }
                _ => {
                    return Err(invalid(
                        "sslmode is the only supported parameter; it takes the same values as in the server's own tools",
                    ));
                }
            };
        }

        let address = Self {
            kind,
            port: url.port().unwrap_or(kind.default_port()),
            name: match kind {
                Kind::Postgres if name.is_empty() => user.clone(),
                _ => name,
            },
            tls: match kind {
                // For Redis, the scheme decides.
                Kind::Redis => url.scheme().ends_with("ss") || url.scheme() == "valkeys",
                _ => requested_tls.unwrap_or(!is_local),
            },
            host,
        };
        Ok((address, user))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_copy_is_at_another_place_and_otherwise_alike() {
        let (address, _) = Address::parse("postgres://admin@db.example:6000/shop").unwrap();
        for (text, expected) in [
            ("read.db.example", "read.db.example:5432/shop"),
            ("[::1]:7000", "[::1]:7000/shop"),
        ] {
            let replica = address.replica_at(text).unwrap();
            assert_eq!((replica.to_string().as_str(), replica.tls), (expected, true));
        }
        for text in ["", "postgres://db/shop", "admin@db", "db/shop", "db:port"] {
            assert!(address.replica_at(text).is_err(), "{text}");
        }
    }

    #[test]
    fn an_address_is_encrypted_unless_it_is_this_machine_or_says_otherwise() {
        for (url, kind, expected, tls) in [
            (
                "postgres://admin@db.example/shop",
                Kind::Postgres,
                "db.example:5432/shop",
                true,
            ),
            (
                "postgresql://admin@db.example:6000/shop?sslmode=verify-full",
                Kind::Postgres,
                "db.example:6000/shop",
                true,
            ),
            (
                "postgres://admin@10.0.0.7/shop?sslmode=disable",
                Kind::Postgres,
                "10.0.0.7:5432/shop",
                false,
            ),
            (
                "postgres://admin@127.0.0.1",
                Kind::Postgres,
                "127.0.0.1:5432/admin",
                false,
            ),
            (
                "mysql://admin@127.0.0.1?ssl-mode=required",
                Kind::Mysql,
                "127.0.0.1:3306",
                true,
            ),
            ("mysql://admin@db.example", Kind::Mysql, "db.example:3306", true),
            (
                "mariadb://admin@db.example/shop?ssl-mode=DISABLED",
                Kind::Mysql,
                "db.example:3306/shop",
                false,
            ),
            ("mysql://admin@[::1]:3307/", Kind::Mysql, "[::1]:3307", false),
            ("rediss://admin@cache.example", Kind::Redis, "cache.example:6379", true),
            (
                "redis://admin@cache.example/2",
                Kind::Redis,
                "cache.example:6379/2",
                false,
            ),
            ("valkeys://admin@cache.example", Kind::Redis, "cache.example:6379", true),
        ] {
            let (address, user) = Address::parse(url).unwrap();
            assert_eq!(
                (address.kind, address.to_string().as_str(), address.tls, user.as_str()),
                (kind, expected, tls, "admin"),
                "{url}"
            );
        }
        for url in [
            "mongodb://admin@db/shop",
            "postgres://db/shop",
            "postgres://admin:pw@db/shop",
            "postgres://admin@a,b/shop",
            "admin@db",
            "mysql://admin@db?ssl-mode=banana",
            "mysql://admin@db?schema=shop",
        ] {
            assert!(Address::parse(url).is_err(), "{url}");
        }
    }
}
