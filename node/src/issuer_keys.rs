//! Fetches the signing keys of OIDC issuers in a separate process. That process parses what external servers send, so
//! it must not reach this node's data or HSM token. It starts without them, and the kernel denies it all but a few
//! files.

use crate::token_probe::this_program;
use bytes::Bytes;
use futures::future::BoxFuture;
use landlock::{ABI, Access, AccessFs, Ruleset, RulesetAttr, RulesetCreatedAttr, RulesetStatus, path_beneath_rules};
use serde::Deserialize;
use std::io::Write;
use std::path::PathBuf;
use std::process::Stdio;
use std::time::Duration;
use symbolon_http::{GetRequest, get};
use symbolon_node_core::IssuerKeySource;

/// The maximum size, in bytes, of the set of signing keys (JWKS) that an OIDC issuer publishes.
const KEYS_BYTES_MAX: usize = 256 * 1024;
/// The maximum length in bytes of an error message from the child process that fetches an OIDC issuer's keys. The
/// message is taken from its standard error.
const REASON_BYTES_MAX: usize = 1024;
/// The timeout for fetching both the discovery document and the key set.
const FETCH_TIMEOUT: Duration = Duration::from_secs(35);

/// The paths that the sandboxed key fetch process may read, for name resolution and trusted certificates.
const READABLE_PATHS: [&str; 16] = [
    "/etc/resolv.conf",
    "/etc/hosts",
    "/etc/host.conf",
    "/etc/nsswitch.conf",
    "/etc/gai.conf",
    "/etc/services",
    "/etc/ld.so.cache",
    "/run/systemd/resolve",
    "/run/nscd",
    "/lib",
    "/lib64",
    "/usr/lib",
    "/etc/ssl",
    "/etc/pki",
    "/etc/ca-certificates",
    "/usr/share/ca-certificates",
];

/// The environment variables that are passed to the sandboxed key fetch process.
const INHERITED_VARIABLES: [&str; 8] = [
    "SSL_CERT_FILE",
    "SSL_CERT_DIR",
    "HTTPS_PROXY",
    "https_proxy",
    "ALL_PROXY",
    "all_proxy",
    "NO_PROXY",
    "no_proxy",
];

/// The name of the hidden subcommand that fetches an OIDC issuer's keys in the sandboxed process.
pub(crate) const FETCH_KEYS_COMMAND: &str = "fetch-keys";

/// A fetcher of OIDC issuers' signing keys, which starts a sandboxed process for each fetch.
pub(crate) struct KeyFetchProcess {
    /// Whether the node runs in development mode. The process that fetches OIDC issuers' keys may then run even if the
    /// kernel cannot sandbox it.
    pub(crate) development: bool,
}

impl IssuerKeySource for KeyFetchProcess {
    fn fetch_keys<'a>(&'a self, url: &'a str, allow_private_network: bool) -> BoxFuture<'a, Result<Bytes, String>> {
        Box::pin(async move {
            let mut command = std::process::Command::new(this_program().map_err(|error| error.to_string())?);
            command.arg(FETCH_KEYS_COMMAND).arg(url).env_clear();
            command.args(allow_private_network.then_some("--inner"));
            command.args(self.development.then_some("--development"));
            command.envs(
                INHERITED_VARIABLES
                    .iter()
                    .filter_map(|name| Some((name, std::env::var_os(name)?))),
            );
            command
                .stdin(Stdio::null())
                .stdout(Stdio::piped())
                .stderr(Stdio::piped());
            let mut command = tokio::process::Command::from(command);
            let running = command.kill_on_drop(true).output();
            let output = tokio::time::timeout(FETCH_TIMEOUT, running).await;
            let output = output.map_err(|_| format!("no answer in {} s", FETCH_TIMEOUT.as_secs()))?;
            let output = output.map_err(|error| error.to_string())?;
            if !output.status.success() {
                let stderr = String::from_utf8_lossy(&output.stderr);
                return Err(stderr.trim().chars().take(REASON_BYTES_MAX).collect());
            }
            Ok(output.stdout.into())
        })
    }
}

/// Sandboxes the current process, downloads the key set of the issuer at `url`, and writes it to standard output.
pub(crate) fn fetch(
    url: &str,
    allow_private_network: bool,
    development: bool,
) -> Result<(), Box<dyn std::error::Error>> {
    if let Err(reason) = enter_sandbox() {
        let message = format!("the kernel cannot sandbox the process that fetches the keys: {reason}");
        if !development {
            return Err(format!("{message}; operators can bring the keys: symbolon issuer add --keys").into());
        }
    }
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    let keys = runtime.block_on(download_key_set(url, allow_private_network))?;
    std::io::stdout().write_all(&keys)?;
    Ok(())
}

/// Denies this process access to all files except [`READABLE_PATHS`], and all write access.
fn enter_sandbox() -> Result<(), String> {
    let certificate_paths = ["SSL_CERT_FILE", "SSL_CERT_DIR"].map(std::env::var_os);
    let readable = READABLE_PATHS.iter().map(PathBuf::from);
    let readable = readable.chain(certificate_paths.into_iter().flatten().map(PathBuf::from));
    let status = Ruleset::default()
        .handle_access(AccessFs::from_all(ABI::V1))
        .and_then(Ruleset::create)
        .and_then(|rules| rules.add_rules(path_beneath_rules(readable, AccessFs::from_read(ABI::V1))))
        .and_then(|rules| rules.restrict_self())
        .map_err(|error| error.to_string())?;
    match status.ruleset {
        RulesetStatus::FullyEnforced => Ok(()),
        RulesetStatus::PartiallyEnforced | RulesetStatus::NotEnforced => Err("it has no Landlock".to_owned()),
    }
}

/// An issuer's discovery document (OpenID Connect Discovery 1.0).
#[derive(Deserialize)]
struct Discovery {
    issuer: String,
    jwks_uri: String,
}

async fn download_key_set(url: &str, allow_private_network: bool) -> Result<Bytes, Box<dyn std::error::Error>> {
    let download = |url| {
        get(GetRequest {
            url,
            authorization: None,
            allow_internal: allow_private_network,
            bytes_max: KEYS_BYTES_MAX,
        })
    };
    let discovery_url = format!("{}/.well-known/openid-configuration", url.trim_end_matches('/'));
    let discovery: Discovery = serde_json::from_slice(&download(&discovery_url).await?)
        .map_err(|error| format!("{discovery_url} is not a discovery document: {error}"))?;
    if discovery.issuer != url {
        return Err(format!("{discovery_url} belongs to another issuer, {}", discovery.issuer).into());
    }
    Ok(download(&discovery.jwks_uri).await?)
}

#[cfg(test)]
mod tests {
    use super::*;
    use tokio::io::{AsyncReadExt, AsyncWriteExt};
    use tokio::net::TcpListener;

    /// A server could otherwise pass off another issuer's keys as its own.
    #[tokio::test]
    async fn the_keys_of_another_issuer_do_not_count() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let url = format!("http://{}", listener.local_addr().unwrap());
        let serving = async {
            let (mut stream, _) = listener.accept().await.unwrap();
            assert_ne!(stream.read(&mut [0; 1024]).await.unwrap(), 0);
            let document = r#"{"issuer":"https://other.example","jwks_uri":"https://other.example/keys"}"#;
            let response = format!(
                "HTTP/1.1 200 OK\r\ncontent-length: {}\r\n\r\n{document}",
                document.len()
            );
            stream.write_all(response.as_bytes()).await.unwrap();
        };
        let (result, ()) = tokio::join!(download_key_set(&url, true), serving);
        let message = result.unwrap_err().to_string();
        assert!(
            message.ends_with("belongs to another issuer, https://other.example"),
            "{message}"
        );
    }
}
