//! Reads and copies the restrictions of an account: its TLS and certificate requirements, its resource limits, and its
//! lockout after failed logins.

use sqlx::mysql::MySqlRow;

use super::{Mysql, cell, quote_account, quote_literal};
use crate::AccountError;

/// The `ALTER USER` keywords of the resource limits, in the order in which they are selected from `mysql.user`.
const RESOURCE_LIMIT_KEYWORDS: [&str; 4] = [
    "MAX_QUERIES_PER_HOUR",
    "MAX_UPDATES_PER_HOUR",
    "MAX_CONNECTIONS_PER_HOUR",
    "MAX_USER_CONNECTIONS",
];

impl Mysql {
    /// Gives the account `copy` the restrictions of the account `original` on each host, such as TLS requirements and
    /// resource limits. With `requires_tls`, the copy accepts only encrypted connections even if the original does not.
    pub(super) async fn copy_limits(
        &mut self,
        original: &str,
        copy: &str,
        requires_tls: bool,
    ) -> Result<(), AccountError> {
        let wanted = self.limits(original, requires_tls).await?;
        let present = self.limits(copy, false).await?;
        for (host, clauses) in wanted.iter().filter(|limits| !present.contains(limits)) {
            self.run(&format!("ALTER USER {} {clauses}", quote_account(copy, host)))
                .await?;
        }
        Ok(())
    }

    /// Returns warnings if leases that copy this account's restrictions will need a client certificate, or will lack
    /// its multi-factor authentication.
    pub(super) async fn limit_warnings(&mut self, account: &str) -> Result<Vec<String>, AccountError> {
        let users_where = |condition: &str| {
            format!(
                "SELECT User FROM mysql.user WHERE User = {} AND {condition}",
                quote_literal(account)
            )
        };
        let mut warnings = Vec::new();
        let needs_certificate = users_where("(ssl_type = 'X509' OR x509_issuer <> '' OR x509_subject <> '')");
        if !self.query_column(&needs_certificate).await?.is_empty() {
            warnings.push(format!(
                "{account} requires a client certificate, and so do its leases: programs must bring their own"
            ));
        }
        let has_factors = users_where("User_attributes->'$.multi_factor_authentication' IS NOT NULL");
        if !self.is_mariadb && !self.query_column(&has_factors).await?.is_empty() {
            warnings.push(format!(
                "{account} uses multi-factor authentication, but its leases need only their password"
            ));
        }
        Ok(warnings)
    }

    /// Returns each host from which `account` may connect, with the account's restrictions for that host, such as TLS
    /// requirements and resource limits. The restrictions are in the syntax of `ALTER USER`.
    async fn limits(&mut self, account: &str, requires_tls: bool) -> Result<Vec<(String, String)>, AccountError> {
        let product_columns = match self.is_mariadb {
            true => ", max_statement_time",
            false => {
                "/*!80019 , User_attributes->>'$.Password_locking.failed_login_attempts', \
                 User_attributes->>'$.Password_locking.password_lock_time_days' */"
            }
        };
        let query = format!(
            "SELECT Host, ssl_type, x509_subject, x509_issuer, ssl_cipher, max_questions, max_updates, max_connections, \
             max_user_connections {product_columns} FROM mysql.user WHERE User = {} AND Host <> ''",
            quote_literal(account)
        );
        let mut limits = Vec::new();
        for row in self.rows(&query).await? {
            let clauses = self.clauses(&row, requires_tls).ok_or_else(|| {
                let message = format!("{account} has a restriction on {} that cannot be copied", self.address);
                AccountError::new(message, "see SHOW CREATE USER, and report it")
            })?;
            limits.push((cell(&row, 0), clauses));
        }
        Ok(limits)
    }

    /// Builds the `ALTER USER` clauses that set the TLS requirements and resource limits in a row of `mysql.user`.
    /// Returns `None` if a column has an unknown value.
    fn clauses(&self, row: &MySqlRow, requires_tls: bool) -> Option<String> {
        let requirement = match cell(row, 1).as_str() {
            "" if !requires_tls => "NONE".to_owned(),
            "" | "ANY" => "SSL".to_owned(),
            "X509" => "X509".to_owned(),
            "SPECIFIED" => {
                let parts = (2..)
                    .zip(["SUBJECT", "ISSUER", "CIPHER"])
                    .filter_map(|(column, keyword)| {
                        let value = cell(row, column);
                        (!value.is_empty()).then(|| format!("{keyword} {}", quote_literal(&value)))
                    });
                parts.collect::<Vec<_>>().join(" AND ")
            }
            _ => return None,
        };
        let mut clauses = format!("REQUIRE {requirement} WITH");
        for (column, keyword) in (5..).zip(RESOURCE_LIMIT_KEYWORDS) {
            clauses += &format!(" {keyword} {}", cell(row, column).parse::<i64>().ok()?);
        }
        if self.is_mariadb {
            clauses += &format!(" MAX_STATEMENT_TIME {}", cell(row, 9).parse::<f64>().ok()?);
        } else if let (Ok(attempts), Ok(days)) = (cell(row, 9).parse::<u32>(), cell(row, 10).parse::<i32>()) {
            let days = if days < 0 {
                "UNBOUNDED".to_owned()
            } else {
                days.to_string()
            };
            clauses += &format!(" FAILED_LOGIN_ATTEMPTS {attempts} PASSWORD_LOCK_TIME {days}");
        }
        Some(clauses)
    }
}
