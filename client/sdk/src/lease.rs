//! A temporary database account that renews itself in the background.

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use symbolon_client::{Code, Error, Rights};
use symbolon_crypto::secret::SecretBytes;
use symbolon_leases::roles::{Role, RoleName};
use symbolon_leases::tls::{certificates_for, unverified_warning, write_temporary};
use symbolon_settings::errors::local;
use symbolon_values::parts::extract_part;
use tempfile::NamedTempFile;
use tokio::sync::watch;

use crate::Secret;
use crate::advice::explain;
use crate::config::NoticeHandler;
use crate::connection::Connection;
use crate::secret::parse_path;

/// How often the nodes are asked whether the account is still allowed, if they announce no change.
const CHECK_INTERVAL: Duration = Duration::from_secs(30);

/// A temporary database account. It ends with [`Self::end`], or when the permission ends. Dropping it also ends it,
/// but only if the runtime keeps running.
pub struct Lease {
    /// The account's name.
    pub user: String,
    /// The account's password.
    pub password: Secret,
    /// The credentials and the address as a URL, with the TLS settings that the database needs.
    pub url: Secret,
    /// The database's host.
    pub host: String,
    /// The database's port.
    pub port: u16,
    /// The database's name on its server.
    pub database: String,
    ca_file: Option<Arc<NamedTempFile>>,
    /// Sending to it, or dropping it, ends the lease.
    stop: watch::Sender<()>,
    ending: watch::Receiver<Ending>,
}

#[derive(Default)]
struct Ending {
    reason: Option<Error>,
    /// The result of the revocation, once that has finished.
    revocation: Option<Result<(), Error>>,
    /// The number of attempts at it that have finished.
    attempt_count: u64,
}

impl Lease {
    pub(crate) async fn acquire(
        connection: Arc<Connection>,
        role: &RoleName,
        purpose: &str,
        on_notice: NoticeHandler,
    ) -> Result<Self, Error> {
        let rights = connection.cluster.rights().await;
        let mut account = symbolon_leases::lease::Lease::acquire(&connection.cluster, role, purpose).await?;
        let record = account.record();
        for warning in account.warnings().iter().chain(&unverified_warning(role, record)) {
            on_notice(warning);
        }
        let ca_file = write_ca_file(record);
        let kept_file = ca_file.as_ref().ok().cloned().flatten();
        let secret = |part: &str, value| Secret {
            path: format!("{}#{part}", role.path()),
            version: 0,
            value: Arc::new(value),
        };
        let ((stop, stopped), (report, ending)) = (watch::channel(()), watch::channel(Ending::default()));
        let lease = Self {
            user: account.user().to_owned(),
            password: secret(
                "password",
                SecretBytes::copy_from(account.password().expose().as_bytes()),
            ),
            url: secret("url", account.url(kept_file.as_deref().map(NamedTempFile::path))),
            host: record.address.host.clone(),
            port: record.address.port,
            database: record.address.name.clone(),
            ca_file: kept_file,
            stop,
            ending,
        };
        account.end_with_ttl();
        if let Some(path) = lease.ca_file() {
            account.maintain_ca_file(path.to_owned());
        }
        tokio::spawn(async move {
            maintain(account, rights, stopped, report, on_notice).await;
            drop(connection);
        });
        // If there is no file, dropping the lease revokes the account.
        ca_file.map(|_| lease)
    }

    /// Returns a lease that only repeats the credentials in `url`. It lasts until it is ended, or `denial` is ready.
    pub(crate) fn from_url(
        role: &RoleName,
        url: &SecretBytes,
        denial: impl Future<Output = Error> + Send + 'static,
    ) -> Self {
        let secret = |part: &str, value: &[u8]| Secret {
            path: format!("{}#{part}", role.path()),
            version: 0,
            value: Arc::new(SecretBytes::copy_from(value)),
        };
        // The URL of a database in a file has none of these parts.
        let part = |name| {
            let path = parse_path(&role.path()).ok();
            let value = path.and_then(|path| extract_part(&path, url.expose(), name).ok());
            value.map_or_else(String::new, |value| {
                String::from_utf8_lossy(value.expose()).into_owned()
            })
        };
        let ((stop, mut stopped), (report, ending)) = (watch::channel(()), watch::channel(Ending::default()));
        tokio::spawn(async move {
            let reason = tokio::select! { error = denial => error, _ = stopped.changed() => ended_by_program() };
            report.send_replace(Ending {
                reason: Some(reason),
                revocation: Some(Ok(())),
                attempt_count: 1,
            });
        });
        Self {
            user: part("username"),
            password: secret("password", part("password").as_bytes()),
            url: secret("url", url.expose()),
            host: part("host"),
            port: part("port").parse().unwrap_or_default(),
            database: part("database"),
            ca_file: None,
            stop,
            ending,
        }
    }

    /// Returns the file with the CA certificates that verify the database, if that uses TLS.
    pub fn ca_file(&self) -> Option<&Path> {
        self.ca_file.as_deref().map(NamedTempFile::path)
    }

    /// Returns why the lease has ended, or `None` while it lasts.
    pub fn ended(&self) -> Option<Error> {
        self.ending.borrow().reason.clone()
    }

    /// Locks the account and closes its sessions. If that fails, another call tries again, and otherwise the account
    /// expires after its TTL.
    pub async fn end(&self) -> Result<(), Error> {
        let mut ending = self.ending.clone();
        let earlier_count = ending.borrow().attempt_count;
        self.stop.send_replace(());
        let finished = ending
            .wait_for(|ending| matches!(ending.revocation, Some(Ok(()))) || ending.attempt_count > earlier_count)
            .await;
        let revocation = finished.ok().and_then(|ending| ending.revocation.clone());
        revocation.unwrap_or_else(|| Err(local("the runtime stopped before the lease was revoked")))
    }
}

impl std::fmt::Debug for Lease {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "<Lease {}>", self.user)
    }
}

fn write_ca_file(role: &Role) -> Result<Option<Arc<NamedTempFile>>, Error> {
    let Some(verification) = &role.verification else {
        return Ok(None);
    };
    let file = write_temporary(&std::env::temp_dir(), &certificates_for(verification)?);
    let file = file.map_err(|error| {
        local(format!("cannot write the database's CA certificates: {error}"))
            .next("set TMPDIR to a writable directory")
    })?;
    Ok(Some(Arc::new(file)))
}

fn ended_by_program() -> Error {
    Error::new(Code::LeaseOver, "the program has ended the lease").next("get a new one")
}

/// Renews `account` until it cannot continue or `stopped` says so, and then revokes it. If that fails, each further
/// message tries again.
async fn maintain(
    mut account: symbolon_leases::lease::Lease,
    rights: Rights,
    mut stopped: watch::Receiver<()>,
    report: watch::Sender<Ending>,
    on_notice: NoticeHandler,
) {
    let role = account.role().clone();
    let reason = tokio::select! {
        error = account.keep_renewed(rights, CHECK_INTERVAL, |line| on_notice(line)) => {
            on_notice(&format!("the lease of {role} has ended: {}", error.message));
            explain(error)
        }
        _ = stopped.changed() => ended_by_program(),
    };
    report.send_modify(|ending| ending.reason = Some(reason));
    loop {
        let revocation = match account.revoke().await {
            Err(error) if error.code != Code::LeaseOver => Err(explain(error).because(format!(
                "the account {} can stay usable until its TTL has ended and a gateway answers",
                account.user()
            ))),
            _ => Ok(()),
        };
        let is_revoked = revocation.is_ok();
        // This attempt answers the calls that have come during it.
        stopped.mark_unchanged();
        report.send_modify(|ending| {
            (ending.revocation, ending.attempt_count) = (Some(revocation), ending.attempt_count + 1)
        });
        if is_revoked || stopped.changed().await.is_err() {
            return;
        }
    }
}

/// Returns a lease's `url` with another scheme, such as SQLAlchemy's `postgresql+asyncpg`. A driver that knows none of
/// the TLS parameters rejects them, so the TLS mode is never removed.
pub(crate) fn with_scheme(url: &SecretBytes, scheme: &str) -> Result<SecretBytes, Error> {
    let text = std::str::from_utf8(url.expose()).unwrap_or_default();
    let is_scheme = !scheme.is_empty()
        && scheme
            .bytes()
            .all(|byte| byte.is_ascii_alphanumeric() || b"+-._".contains(&byte));
    let Some((_, rest)) = text.split_once("://").filter(|_| is_scheme) else {
        return Err(Error::new(Code::Usage, "that is not the scheme of a URL").next("write it like postgresql+psycopg"));
    };
    let (address, query) = rest.split_at(rest.find('?').unwrap_or(rest.len()));
    let parameter = |name: &str| {
        query
            .split('&')
            .find_map(|pair| pair.strip_prefix(name)?.strip_prefix('='))
    };
    let query = match (scheme.rsplit('+').next(), parameter("ssl-ca")) {
        // SQLAlchemy passes parameters to asyncpg as keywords, and asyncpg has none for a CA file.
        (Some("asyncpg"), _) => query.split('&').next().unwrap_or_default().replace("sslmode=", "ssl="),
        // PyMySQL verifies the certificate and the host as soon as it has a CA file.
        (Some("pymysql"), Some(file)) => format!("?ssl_ca={file}"),
        (Some("mysqldb"), Some(file)) => format!("?ssl_ca={file}&ssl_mode=VERIFY_IDENTITY"),
        (Some("mysqlconnector"), Some(file)) => format!("?ssl_ca={file}&ssl_verify_cert=true&ssl_verify_identity=true"),
        _ => query.to_owned(),
    };
    Ok(SecretBytes::from_vec(
        [scheme, "://", address, &query].concat().into_bytes(),
    ))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn another_scheme_keeps_the_tls_mode() {
        let url = SecretBytes::copy_from(b"postgresql://u:p@db:5432/shop?sslmode=verify-full&sslrootcert=/ca.pem");
        let convert = |scheme| with_scheme(&url, scheme).map(|url| String::from_utf8_lossy(url.expose()).into_owned());
        assert_eq!(
            convert("postgresql+asyncpg").unwrap(),
            "postgresql+asyncpg://u:p@db:5432/shop?ssl=verify-full"
        );
        assert!(
            convert("postgresql+pg8000")
                .unwrap()
                .ends_with("?sslmode=verify-full&sslrootcert=/ca.pem")
        );
        assert_eq!(convert("http://other.example/?").unwrap_err().code, Code::Usage);

        let url =
            SecretBytes::copy_from(b"mysql://u:p@db:3306/shop?ssl-mode=VERIFY_IDENTITY&ssl-ca=/ca.pem&ssl=%7B%7D");
        assert_eq!(
            with_scheme(&url, "mysql+pymysql").unwrap().expose(),
            b"mysql+pymysql://u:p@db:3306/shop?ssl_ca=/ca.pem"
        );
    }
}
