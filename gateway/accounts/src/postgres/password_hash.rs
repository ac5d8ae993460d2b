//! Chooses the hash format of a new password. Programs whose client supports only MD5 must still be able to log in
//! after a rotation.

use std::io;
use std::sync::Arc;

use bytes::BytesMut;
use postgres_protocol::escape::escape_literal;
use postgres_protocol::message::frontend;
use postgres_protocol::password::{md5, scram_sha_256};
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::time::timeout;
use tokio_rustls::TlsConnector;

use super::Postgres;
use crate::AccountError;
use crate::address::Address;
use crate::password::Password;
use crate::server::SERVER_TIMEOUT;

/// The code with which a server requests MD5 authentication at login.
const AUTH_MD5: u32 = 5;
/// The code with which a server requests SASL (SCRAM) authentication at login.
const AUTH_SASL: u32 = 10;

impl Postgres {
    /// Runs a statement that sets an account's password, hashed in the same format as the password of `template`. The
    /// server and its logs thus never see the password, unless the server accepts only plaintext.
    pub(super) async fn run_with_password(
        &mut self,
        (account, password): (&str, &Password),
        template: &str,
        statement: impl Fn(&str) -> String,
    ) -> Result<(), AccountError> {
        let text = password.expose();
        let is_md5 = match self.uses_md5.get(template) {
            Some(cached) => *cached,
            None => self.uses_md5(template).await?,
        };
        self.uses_md5.insert(template.to_owned(), is_md5);
        let hash = match is_md5 {
            true => md5(text.as_bytes(), account),
            false => scram_sha_256(text.as_bytes()),
        };
        let requires_plaintext = |error: &AccountError| {
            let mut reasons = error.causes.iter().map(|reasons| reasons.to_lowercase());
            reasons.any(|reason| reason.contains("plaintext") || reason.contains("plain text"))
        };
        match self.run(&statement(&escape_literal(&hash))).await {
            // This happens on Neon, and on servers with a password check such as credcheck.
            Err(error) if self.address.tls && requires_plaintext(&error) => {
                self.run(&statement(&escape_literal(text))).await
            }
            result => result,
        }
    }

    async fn uses_md5(&self, account: &str) -> Result<bool, AccountError> {
        // Only superusers may read the hash, but the server's authentication request reveals its format.
        match timeout(SERVER_TIMEOUT, probe_auth_method(&self.address, account)).await {
            Ok(Ok(AUTH_MD5)) => return Ok(true),
            Ok(Ok(AUTH_SASL)) => return Ok(false),
            // The account may not log in from here, or logs in without a password.
            _ => {}
        }
        let setting = "SELECT current_setting('password_encryption') = 'md5'";
        Ok(self.with_timeout(self.client.query_one(setting, &[])).await?.get(0))
    }
}

/// Starts a login, and returns the code of the authentication method that the server requests.
async fn probe_auth_method(address: &Address, account: &str) -> io::Result<u32> {
    let mut stream = TcpStream::connect((address.host.as_str(), address.port)).await?;
    if !address.tls {
        return read_auth_request(stream, address, account).await;
    }
    let mut message = BytesMut::new();
    frontend::ssl_request(&mut message);
    stream.write_all(&message).await?;
    if stream.read_u8().await? != b'S' {
        return Err(io::Error::other("the server does not encrypt"));
    }
    let tls = TlsConnector::from(Arc::new(crate::tls::client_config().map_err(io::Error::other)?));
    let host = address.host.clone().try_into().map_err(io::Error::other)?;
    read_auth_request(tls.connect(host, stream).await?, address, account).await
}

async fn read_auth_request(
    mut stream: impl AsyncRead + AsyncWrite + Unpin,
    address: &Address,
    account: &str,
) -> io::Result<u32> {
    let mut message = BytesMut::new();
    frontend::startup_message([("user", account), ("database", &address.name)], &mut message)?;
    stream.write_all(&message).await?;
    // The message holds its type, its length and the authentication method.
    if stream.read_u8().await? != b'R' {
        return Err(io::Error::other("the server asks nothing"));
    }
    stream.read_u32().await?;
    stream.read_u32().await
}
