//! Runs a Vault cluster for comparison: three servers on loopback, with Raft storage, TLS and a file audit device.
//!
//! The load uses a key-value engine and a token with one policy. It sends requests directly to the active
//! server, over HTTP/1.1 connections that stay open. Vault writes its audit log before it responds, but does not sync it.

use crate::servers::{self, Servers};
use bytes::Bytes;
use http::{Method, Request, StatusCode};
use http_body_util::{BodyExt as _, Full};
use hyper::client::conn::http1;
use hyper_util::rt::TokioIo;
use serde_json::{Value, json};
use std::net::SocketAddr;
use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio::net::TcpStream;
use tokio::sync::Mutex;
use tokio_rustls::TlsConnector;

const SERVER_COUNT: usize = 3;
/// How long each step of the setup may take. New servers become voters only after they have been stable for 10 s.
const STEP_TIMEOUT: Duration = Duration::from_secs(60);

#[derive(Debug, thiserror::Error)]
pub(crate) enum VaultError {
    #[error(transparent)]
    Io(#[from] std::io::Error),
    #[error("cannot create a certificate: {0}")]
    Certificate(#[from] rcgen::Error),
    #[error("TLS: {0}")]
    Tls(#[from] rustls::Error),
    #[error("HTTP: {0}")]
    Http(#[from] hyper::Error),
    #[error("invalid request: {0}")]
    Request(#[from] http::Error),
    #[error("invalid response: {0}")]
    Json(#[from] serde_json::Error),
    #[error("{path} responded with {status}: {body}")]
    Status {
        path: String,
        status: StatusCode,
        body: String,
    },
    #[error("the response does not contain {0}")]
    Missing(&'static str),
    #[error("{cause}; the servers wrote: {log}")]
    Setup { cause: Box<VaultError>, log: String },
}

/// A running Vault cluster.
pub(crate) struct Vault {
    pub(crate) servers: Servers,
    active_server: Endpoint,
}

impl Vault {
    /// Starts the servers with their data under `directory`, and waits until all of them are voters. `engine`
    /// is the type of the key-value engine. Both types accept the same requests.
    pub(crate) async fn start(directory: &Path, engine: &str) -> Result<Self, VaultError> {
        std::fs::create_dir_all(directory)?;
        let tls = create_certificate(directory)?;
        let addresses = servers::free_addresses(2 * SERVER_COUNT)?;
        let mut servers = Servers::default();
        let mut endpoints = Vec::new();
        for &[address, cluster_address] in addresses.as_chunks().0 {
            start_server(&mut servers, directory, address, cluster_address)?;
            endpoints.push(Endpoint {
                address,
                tls: tls.clone(),
                token: String::new(),
            });
        }
        let first = endpoints.remove(0);
        let setup = async { configure(form_cluster(first, &endpoints, directory).await?, directory, engine).await };
        match setup.await {
            Ok(active_server) => Ok(Self { servers, active_server }),
            Err(cause) => Err(VaultError::Setup {
                cause: Box::new(cause),
                log: servers.logs()?,
            }),
        }
    }

    /// Opens `count` connections to the active server.
    pub(crate) async fn connections(&self, count: usize) -> Result<Vec<Connection>, VaultError> {
        futures::future::try_join_all((0..count).map(|_| self.active_server.connect())).await
    }
}

/// Writes the servers' certificate and key into `directory`, and returns a connector that trusts only that certificate.
fn create_certificate(directory: &Path) -> Result<TlsConnector, VaultError> {
    let certified = rcgen::generate_simple_self_signed(["127.0.0.1".to_owned()])?;
    std::fs::write(directory.join("cert.pem"), certified.cert.pem())?;
    std::fs::write(directory.join("key.pem"), certified.signing_key.serialize_pem())?;
    let mut roots = rustls::RootCertStore::empty();
    roots.add(certified.cert.der().clone())?;
    let provider = Arc::new(rustls::crypto::aws_lc_rs::default_provider());
    let config = rustls::ClientConfig::builder_with_provider(provider)
        .with_safe_default_protocol_versions()?
        .with_root_certificates(roots)
        .with_no_client_auth();
    Ok(Arc::new(config).into())
}

fn start_server(
    servers: &mut Servers,
    directory: &Path,
    address: SocketAddr,
    cluster_address: SocketAddr,
) -> std::io::Result<()> {
    let name = format!("server-{}", address.port());
    let data = directory.join(&name);
    std::fs::create_dir(&data)?;
    let config = json!({
        "api_addr": format!("https://{address}"),
        "cluster_addr": format!("https://{cluster_address}"),
        "disable_mlock": true,
        "log_level": "error",
        "storage": { "raft": { "path": data, "node_id": name } },
        "listener": { "tcp": {
            "address": address,
            "cluster_address": cluster_address,
            "tls_cert_file": directory.join("cert.pem"),
            "tls_key_file": directory.join("key.pem"),
        } },
    });
    let config_file = data.join("config.json");
    std::fs::write(&config_file, config.to_string())?;
    let mut command = servers::command("vault");
    // Otherwise one of Vault's libraries queries the metadata services of clouds at startup.
    command.env("SNOWFLAKE_DISABLE_PLATFORM_DETECTION", "true");
    command.env("HOME", &data).args(["server", "-config"]).arg(config_file);
    servers.start(&mut command, data.join("log"))
}

/// Initializes the first server and joins the others to it. Returns the first server, with the root token.
async fn form_cluster(mut first: Endpoint, others: &[Endpoint], directory: &Path) -> Result<Endpoint, VaultError> {
    let keys = first
        .set_up("sys/init", &json!({ "secret_shares": 1, "secret_threshold": 1 }))
        .await?;
    first.token = text_at(&keys, "/root_token")?;
    let unseal = json!({ "key": text_at(&keys, "/keys/0")? });
    first.set_up("sys/unseal", &unseal).await?;
    wait_for_voters(&first, 1).await?;

    let join = json!({
        "leader_api_addr": format!("https://{}", first.address),
        "leader_ca_cert": std::fs::read_to_string(directory.join("cert.pem"))?,
    });
    for server in others {
        server.set_up("sys/storage/raft/join", &join).await?;
        server.set_up("sys/unseal", &unseal).await?;
    }
    wait_for_voters(&first, SERVER_COUNT).await?;
    Ok(first)
}

async fn wait_for_voters(server: &Endpoint, count: usize) -> Result<(), VaultError> {
    retry(async || {
        let state = server
            .connect()
            .await?
            .call("sys/storage/raft/autopilot/state", None)
            .await?;
        match state.pointer("/data/voters").and_then(Value::as_array) {
            Some(voters) if voters.len() == count => Ok(()),
            _ => Err(VaultError::Missing("all servers as voters")),
        }
    })
    .await
}

/// Enables the audit log and the key-value engine. Returns the server with a token that may only use that engine.
async fn configure(mut server: Endpoint, directory: &Path, engine: &str) -> Result<Endpoint, VaultError> {
    let audit = json!({ "type": "file", "options": { "file_path": directory.join("audit.log") } });
    server.set_up("sys/audit/file", &audit).await?;
    server.set_up("sys/mounts/secret", &json!({ "type": engine })).await?;
    let policy = r#"path "secret/data/*" { capabilities = ["create", "update", "read"] }"#;
    server
        .set_up("sys/policies/acl/bench", &json!({ "policy": policy }))
        .await?;
    let login = server
        .set_up("auth/token/create", &json!({ "policies": ["bench"] }))
        .await?;
    server.token = text_at(&login, "/auth/client_token")?;
    // A new engine rejects requests for a moment.
    server.set_up("secret/data/ready", &json!({ "data": {} })).await?;
    Ok(server)
}

/// Repeats `step` until it succeeds, and returns its last error after [`STEP_TIMEOUT`].
async fn retry<T>(step: impl AsyncFn() -> Result<T, VaultError>) -> Result<T, VaultError> {
    let deadline = Instant::now() + STEP_TIMEOUT;
    loop {
        match step().await {
            Err(_) if Instant::now() < deadline => tokio::time::sleep(Duration::from_millis(200)).await,
            result => return result,
        }
    }
}

fn text_at(response: &Value, pointer: &'static str) -> Result<String, VaultError> {
    let text = response.pointer(pointer).and_then(Value::as_str);
    text.map(str::to_owned).ok_or(VaultError::Missing(pointer))
}

/// The address of one server, and the token to send to it.
struct Endpoint {
    address: SocketAddr,
    tls: TlsConnector,
    token: String,
}

impl Endpoint {
    async fn connect(&self) -> Result<Connection, VaultError> {
        let stream = TcpStream::connect(self.address).await?;
        stream.set_nodelay(true)?;
        let stream = self.tls.connect(self.address.ip().into(), stream).await?;
        let (sender, connection) = http1::handshake(TokioIo::new(stream)).await?;
        // A failed connection also fails its requests, so the task's result is not needed.
        tokio::spawn(connection);
        Ok(Connection {
            sender: Arc::new(Mutex::new(sender)),
            token: self.token.clone(),
        })
    }

    /// Sends one request of the setup, and repeats it while the server is starting.
    async fn set_up(&self, path: &str, body: &Value) -> Result<Value, VaultError> {
        retry(async || self.connect().await?.call(path, Some(body)).await).await
    }
}

/// A connection to a server, which carries one request at a time.
#[derive(Clone)]
pub(crate) struct Connection {
    sender: Arc<Mutex<http1::SendRequest<Full<Bytes>>>>,
    token: String,
}

impl Connection {
    pub(crate) async fn read(&self, path: &str) -> Result<String, VaultError> {
        let response = self.call(&format!("secret/data/{path}"), None).await?;
        text_at(&response, "/data/data/value")
    }

    pub(crate) async fn write(&self, path: &str, value: &[u8]) -> Result<(), VaultError> {
        let body = json!({ "data": { "value": String::from_utf8_lossy(value) } });
        self.call(&format!("secret/data/{path}"), Some(&body)).await.map(drop)
    }

    /// Sends a POST request if there is a body, and a GET request otherwise.
    async fn call(&self, path: &str, body: Option<&Value>) -> Result<Value, VaultError> {
        let request = Request::builder()
            .method(if body.is_some() { Method::POST } else { Method::GET })
            .uri(format!("/v1/{path}"))
            .header("host", "127.0.0.1")
            .header("x-vault-token", &self.token)
            .body(body.map(Value::to_string).unwrap_or_default().into())?;
        let mut sender = self.sender.lock().await;
        sender.ready().await?;
        let (head, body) = sender.send_request(request).await?.into_parts();
        let body = body.collect().await?.to_bytes();
        match head.status {
            StatusCode::OK => Ok(serde_json::from_slice(&body)?),
            StatusCode::NO_CONTENT => Ok(Value::Null),
            status => Err(VaultError::Status {
                path: path.to_owned(),
                status,
                body: String::from_utf8_lossy(&body).into_owned(),
            }),
        }
    }
}
