//! How a program connects to the database of its lease: the URL, and the TLS settings for common drivers.

use std::path::Path;

use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use serde_json::json;
use symbolon_credentials::address::{Address, Kind};
use symbolon_credentials::password::Password;
use symbolon_crypto::secret::SecretBytes;

use crate::roles::{Role, Verification};

/// The characters that are percent-encoded in a URL's path and query.
const ESCAPED: &AsciiSet = &NON_ALPHANUMERIC.remove(b'_').remove(b'-').remove(b'.');
const ESCAPED_IN_FILE_NAMES: &AsciiSet = &ESCAPED.remove(b'/');
/// The size in bytes of the largest CA file whose content is embedded in a database's connection URL. The URL must fit
/// in an environment variable, which holds 128 KiB.
const INLINE_CA_BYTES_MAX: usize = 32 * 1024;

impl Role {
    /// Returns the libpq `sslmode` with which programs that hold a lease connect to the database, or `None` if the
    /// database has no TLS.
    #[must_use]
    pub fn ssl_mode(&self) -> Option<&'static str> {
        match (&self.verification, self.address.tls) {
            (Some(_), _) => Some("verify-full"),
            (None, true) => Some("require"),
            (None, false) => None,
        }
    }

    /// Builds the database's connection URL with these credentials. `ca_file` holds the certificates that the program
    /// should trust.
    pub(crate) fn url(&self, user: &str, password: &Password, ca_file: Option<&Path>) -> SecretBytes {
        let address = Address {
            name: utf8_percent_encode(&self.address.name, ESCAPED).to_string(),
            ..self.address.clone()
        };
        let scheme = match (address.kind, address.tls) {
            (Kind::Postgres, _) => "postgresql",
            (Kind::Mysql, _) => "mysql",
            (Kind::Redis, true) => "rediss",
            (Kind::Redis, false) => "redis",
        };
        let file_parameter = |name: &str| {
            let file = ca_file.map(Path::to_string_lossy);
            file.map(|file| format!("&{name}={}", utf8_percent_encode(&file, ESCAPED_IN_FILE_NAMES)))
                .unwrap_or_default()
        };
        let query = match (address.kind, &self.verification) {
            (Kind::Postgres, _) => format!(
                "?sslmode={}{}",
                self.ssl_mode().unwrap_or("disable"),
                file_parameter("sslrootcert")
            ),
            // MySQL's own connectors and sqlx read the first two parameters, and mysql2 reads the third.
            (Kind::Mysql, Some(verification)) => format!(
                "?ssl-mode=VERIFY_IDENTITY{}&ssl={}",
                file_parameter("ssl-ca"),
                utf8_percent_encode(&mysql2_options(verification), ESCAPED)
            ),
            (Kind::Mysql, None) | (Kind::Redis, _) => String::new(),
        };
        let address = address.to_string();
        let parts = [scheme, "://", user, ":", password.expose(), "@", &address, &query];
        SecretBytes::from_vec(parts.concat().into_bytes())
    }
}

fn mysql2_options(verification: &Verification) -> String {
    let options = match &verification.ca {
        None => json!({"rejectUnauthorized": true, "verifyIdentity": true}),
        Some(ca) => {
            // An empty list trusts nobody, so the program fails until it passes the CA file itself.
            let inline: Vec<&String> = Some(ca)
                .filter(|ca| ca.len() <= INLINE_CA_BYTES_MAX)
                .into_iter()
                .collect();
            json!({"rejectUnauthorized": true, "verifyIdentity": true, "ca": inline})
        }
    };
    options.to_string()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn url(address: &str, extra: &str) -> String {
        let address = json!(Address::parse(address).unwrap().0);
        let record = format!(r#"{{"like": "orders", "for_s": 900, "address": {address}, "gateways": []{extra}}}"#);
        let role: Role = serde_json::from_str(&record).unwrap();
        let ca_file = role.verification.as_ref().map(|_| Path::new("/tmp/a b/ca.pem"));
        let url = role.url("user", &Password::new("pw"), ca_file);
        String::from_utf8_lossy(url.expose()).into_owned()
    }

    #[test]
    fn roles_of_earlier_builds_keep_their_urls() {
        assert_eq!(
            url("postgres://admin@db/shop", ""),
            "postgresql://user:pw@db:5432/shop?sslmode=require"
        );
        assert_eq!(url("mysql://admin@db/shop", ""), "mysql://user:pw@db:3306/shop");
        assert!(url("postgres://admin@localhost/shop", "").ends_with("?sslmode=disable"));
    }

    #[test]
    fn a_verified_database_is_verified_by_programs_too() {
        let verified = r#", "verification": {"ca": "PEM"}"#;
        let postgres = url("postgres://admin@db/shop", verified);
        assert!(postgres.ends_with("?sslmode=verify-full&sslrootcert=/tmp/a%20b/ca.pem"));
        let mysql = url("mysql://admin@db/shop", verified);
        assert!(mysql.contains("?ssl-mode=VERIFY_IDENTITY&ssl-ca=/tmp/a%20b/ca.pem&ssl=%7B") && mysql.contains("PEM"));
    }
}
