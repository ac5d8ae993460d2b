//! Measures the cost of the proxy compared with a direct connection: `make bench-proxy`.
//!
//! Three processes share the machine: this client, the proxy, and an API that answers at once. Each row is a closed loop over
//! connections that stay open.
#![allow(
    clippy::expect_used,
    clippy::indexing_slicing,
    clippy::panic,
    clippy::unwrap_used,
    reason = "a measurement that fails ends"
)]

use std::io::{BufRead, BufReader};
use std::net::SocketAddr;
use std::process::{Child, ChildStdin, Command, Stdio};
use std::sync::Arc;
use std::time::{Duration, Instant};

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use http::{Request, Response, header};
use http_body_util::{BodyExt, Full};
use hyper::body::Incoming;
use hyper::client::conn::http1::{self, SendRequest};
use hyper_util::rt::TokioIo;
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, ServerName};
use rustls::{ClientConfig, RootCertStore};
use symbolon_crypto::secret::SecretBytes;
use symbolon_proxy::apis::Apis;
use symbolon_proxy::bound_service::Bound;
use symbolon_proxy::journal::Nowhere;
use symbolon_proxy::mock_api::Trial;
use symbolon_proxy::proxy::Proxy;
use symbolon_proxy::roots::Roots;
use symbolon_proxy::rules::Rules;
use symbolon_proxy::upstream::Upstream;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio_rustls::TlsConnector;

const HOST: &str = "api.openai.com";
const KEY: &str = "sk-proj-0123456789abcdefghijklmnopqrstuvwxyz";
const SECONDS: u64 = 5;
const STREAMS: usize = 1000;
const STREAM_BYTES: usize = 1_000_000_000;

fn main() {
    let words: Vec<String> = std::env::args().collect();
    let runtime = tokio::runtime::Builder::new_multi_thread()
        .enable_all()
        .build()
        .unwrap();
    runtime.block_on(async {
        match words.get(1).map(String::as_str) {
            Some("api") => api().await,
            Some("proxy") => proxy(words[2].parse().unwrap(), &words[3]).await,
            _ => measure().await,
        }
    });
}

/// Serves until the parent closes this process's input.
async fn until_the_end() {
    tokio::task::spawn_blocking(|| std::io::stdin().read_line(&mut String::new()))
        .await
        .unwrap()
        .unwrap();
}

async fn api() {
    let trial = Trial::start(&HOST.parse().unwrap(), KEY.as_bytes()).await.unwrap();
    println!("{} {}", trial.address(), STANDARD.encode(trial.root_pem()));
    until_the_end().await;
}

async fn proxy(api: SocketAddr, root: &str) {
    let root = certificate(root);
    let service = Apis::known().find(&"openai=key".parse().unwrap()).unwrap();
    let bound = Bound::new(service, &SecretBytes::copy_from(KEY.as_bytes()), Rules::default()).unwrap();
    let upstream = Upstream {
        placed: vec![(HOST.parse().unwrap(), api)],
        ..Upstream::from_system(Roots::only(&root).store())
    };
    let proxy = Proxy::start(vec![Arc::new(bound)], upstream, Arc::new(Nowhere))
        .await
        .unwrap();
    let (url, base) = (proxy.url(), proxy.base_url("openai"));
    println!("{url} {base} {}", STANDARD.encode(proxy.authority().pem()));
    until_the_end().await;
}

fn certificate(text: &str) -> CertificateDer<'static> {
    CertificateDer::from_pem_slice(&STANDARD.decode(text).unwrap()).unwrap()
}

/// A process of this program, and the first line that it writes.
struct Role {
    child: Child,
    _input: ChildStdin,
    said: Vec<String>,
}

impl Role {
    fn start(words: &[&str]) -> Self {
        let mut command = Command::new(std::env::current_exe().unwrap());
        let mut child = command
            .args(words)
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .spawn()
            .unwrap();
        let mut said = String::new();
        BufReader::new(child.stdout.take().unwrap())
            .read_line(&mut said)
            .unwrap();
        Self {
            _input: child.stdin.take().unwrap(),
            child,
            said: said.split_whitespace().map(str::to_owned).collect(),
        }
    }

    fn cpu(&self) -> Duration {
        cpu(&self.child.id().to_string())
    }

    /// Resident memory in KiB.
    fn memory(&self) -> u64 {
        let status = std::fs::read_to_string(format!("/proc/{}/status", self.child.id())).unwrap();
        let line = status.lines().find(|line| line.starts_with("VmRSS:")).unwrap();
        line.split_whitespace().nth(1).unwrap().parse().unwrap()
    }
}

/// CPU time of a process: 100 ticks a second, in the 14th and 15th column.
fn cpu(process: &str) -> Duration {
    let stat = std::fs::read_to_string(format!("/proc/{process}/stat")).unwrap();
    let (_, columns) = stat.rsplit_once(") ").unwrap();
    let ticks: u64 = columns
        .split(' ')
        .skip(11)
        .take(2)
        .map(|ticks| ticks.parse::<u64>().unwrap())
        .sum();
    Duration::from_millis(ticks * 10)
}

/// A way to the API.
#[derive(Clone)]
enum Route {
    Direct {
        address: SocketAddr,
        tls: TlsConnector,
    },
    Tunnel {
        address: SocketAddr,
        login: String,
        tls: TlsConnector,
    },
    BaseUrl {
        address: SocketAddr,
        path: String,
    },
}

impl Route {
    async fn connect(&self) -> SendRequest<Full<Bytes>> {
        let (Self::Direct { address, .. } | Self::Tunnel { address, .. } | Self::BaseUrl { address, .. }) = self;
        let mut stream = TcpStream::connect(address).await.unwrap();
        stream.set_nodelay(true).unwrap();
        if let Self::Tunnel { login, .. } = self {
            let ask =
                format!("CONNECT {HOST}:443 HTTP/1.1\r\nHost: {HOST}\r\nProxy-Authorization: Basic {login}\r\n\r\n");
            stream.write_all(ask.as_bytes()).await.unwrap();
            let mut head = Vec::new();
            while !head.ends_with(b"\r\n\r\n") {
                head.push(stream.read_u8().await.unwrap());
            }
        }
        let (Self::Direct { tls, .. } | Self::Tunnel { tls, .. }) = self else {
            let (sender, connection) = http1::handshake(TokioIo::new(stream)).await.unwrap();
            tokio::spawn(connection);
            return sender;
        };
        let stream = tls.connect(ServerName::try_from(HOST).unwrap(), stream).await.unwrap();
        let (sender, connection) = http1::handshake(TokioIo::new(stream)).await.unwrap();
        tokio::spawn(connection);
        sender
    }

    async fn send(&self, sender: &mut SendRequest<Full<Bytes>>, path: &str, body: &'static str) -> Response<Incoming> {
        let before = if let Self::BaseUrl { path, .. } = self {
            path
        } else {
            ""
        };
        let request = Request::post(format!("{before}{path}"))
            .header(header::HOST, HOST)
            .header(header::AUTHORIZATION, format!("Bearer {KEY}"))
            .body(Full::from(body));
        sender.ready().await.unwrap();
        let answer = sender.send_request(request.unwrap()).await.unwrap();
        assert!(answer.status().is_success());
        answer
    }
}

fn tls(root: &str) -> TlsConnector {
    let mut roots = RootCertStore::empty();
    roots.add(certificate(root)).unwrap();
    let provider = Arc::new(rustls::crypto::aws_lc_rs::default_provider());
    let config = ClientConfig::builder_with_provider(provider)
        .with_safe_default_protocol_versions()
        .unwrap();
    TlsConnector::from(Arc::new(config.with_root_certificates(roots).with_no_client_auth()))
}

/// The latencies of all requests within the measuring time, in ascending order.
async fn load(way: &Route, in_flight: usize) -> Vec<Duration> {
    let end = Instant::now() + Duration::from_secs(SECONDS);
    let clients = (0..in_flight).map(|_| {
        let way = way.clone();
        tokio::spawn(async move {
            let mut sender = way.connect().await;
            let mut took = Vec::new();
            while Instant::now() < end {
                let begun = Instant::now();
                way.send(&mut sender, "/v1/chat/completions", "{}")
                    .await
                    .into_body()
                    .collect()
                    .await
                    .unwrap();
                took.push(begun.elapsed());
            }
            took
        })
    });
    let mut all = Vec::new();
    for client in clients.collect::<Vec<_>>() {
        all.extend(client.await.unwrap());
    }
    all.sort();
    all
}

async fn measure() {
    let api = Role::start(&["api"]);
    let proxy = Role::start(&["proxy", &api.said[0], &api.said[1]]);
    let url: http::Uri = proxy.said[0].parse().unwrap();
    let (login, at) = url.authority().unwrap().as_str().split_once('@').unwrap();
    let address = at.parse().unwrap();
    let base: http::Uri = proxy.said[1].parse().unwrap();
    let direct = Route::Direct {
        address: api.said[0].parse().unwrap(),
        tls: tls(&api.said[1]),
    };
    let tunnel = Route::Tunnel {
        address,
        login: STANDARD.encode(login),
        tls: tls(&proxy.said[2]),
    };
    let base = Route::BaseUrl {
        address,
        path: base.path().to_owned(),
    };
    let ways = [("direct", &direct), ("HTTPS_PROXY", &tunnel), ("base URL", &base)];

    println!("| way | in flight | requests a second | p50 ms | p99 ms | CPU-µs: client | proxy | API |");
    println!("|---|---|---|---|---|---|---|---|");
    for in_flight in [1, 64] {
        for (name, way) in ways {
            let before = [cpu("self"), proxy.cpu(), api.cpu()];
            let took = load(way, in_flight).await;
            let after = [cpu("self"), proxy.cpu(), api.cpu()];
            let spent = before
                .iter()
                .zip(after)
                .map(|(before, after)| (after - *before).as_micros() / took.len() as u128);
            let spent: Vec<String> = spent.map(|spent| spent.to_string()).collect();
            let ms = |part: usize| took[took.len() * part / 100].as_secs_f64() * 1000.0;
            let rate = took.len() as u64 / SECONDS;
            println!(
                "| {name} | {in_flight} | {rate} | {:.3} | {:.3} | {} |",
                ms(50),
                ms(99),
                spent.join(" | ")
            );
        }
    }

    println!("\n| way | a stream, MB/s |\n|---|---|");
    for (name, way) in ways {
        let mut body = way
            .send(&mut way.connect().await, &format!("/bytes/{STREAM_BYTES}"), "")
            .await
            .into_body();
        let (begun, mut bytes) = (Instant::now(), 0);
        while let Some(frame) = body.frame().await {
            bytes += frame.unwrap().into_data().map_or(0, |data| data.len());
        }
        assert_eq!(bytes, STREAM_BYTES);
        println!(
            "| {name} | {:.0} |",
            STREAM_BYTES as f64 / 1e6 / begun.elapsed().as_secs_f64()
        );
    }

    let before = proxy.memory();
    let mut open = Vec::new();
    for _ in 0..STREAMS {
        let mut sender = tunnel.connect().await;
        let mut body = tunnel
            .send(
                &mut sender,
                "/v1/chat/completions",
                r#"{"stream":true,"max_tokens":100000}"#,
            )
            .await
            .into_body();
        body.frame().await.unwrap().unwrap();
        open.push((sender, body));
    }
    println!(
        "\n{STREAMS} open streams: {} KiB of the proxy's memory for each",
        (proxy.memory() - before) / STREAMS as u64
    );
}
