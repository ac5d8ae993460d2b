//! Measures the cost of the proxy compared with a direct connection: `make bench-proxy`.
//!
//! Three processes share the machine: this client, the proxy, and an API that responds immediately. Each row measures a
//! closed loop over persistent connections.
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
use symbolon_proxy::bound_service::BoundService;
use symbolon_proxy::journal::NullJournal;
use symbolon_proxy::mock_api::MockApi;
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
    let args: Vec<String> = std::env::args().collect();
    let runtime = tokio::runtime::Builder::new_multi_thread()
        .enable_all()
        .build()
        .unwrap();
    runtime.block_on(async {
        match args.get(1).map(String::as_str) {
            Some("api") => serve_api().await,
            Some("proxy") => serve_proxy(args[2].parse().unwrap(), &args[3]).await,
            _ => measure().await,
        }
    });
}

/// Waits until the parent closes this process's standard input.
async fn wait_for_stdin_close() {
    tokio::task::spawn_blocking(|| std::io::stdin().read_line(&mut String::new()))
        .await
        .unwrap()
        .unwrap();
}

async fn serve_api() {
    let trial = MockApi::start(&HOST.parse().unwrap(), KEY.as_bytes()).await.unwrap();
    println!("{} {}", trial.address(), STANDARD.encode(trial.root_pem()));
    wait_for_stdin_close().await;
}

async fn serve_proxy(api: SocketAddr, root: &str) {
    let root = certificate(root);
    let service = Apis::known().find(&"openai=key".parse().unwrap()).unwrap();
    let bound = BoundService::new(service, &SecretBytes::copy_from(KEY.as_bytes()), Rules::default()).unwrap();
    let upstream = Upstream {
        address_overrides: vec![(HOST.parse().unwrap(), api)],
        ..Upstream::from_system(Roots::only(&root).store())
    };
    let proxy = Proxy::start(vec![Arc::new(bound)], upstream, Arc::new(NullJournal))
        .await
        .unwrap();
    let (url, base) = (proxy.url(), proxy.base_url("openai"));
    println!("{url} {base} {}", STANDARD.encode(proxy.authority().pem()));
    wait_for_stdin_close().await;
}

fn certificate(text: &str) -> CertificateDer<'static> {
    CertificateDer::from_pem_slice(&STANDARD.decode(text).unwrap()).unwrap()
}

/// A child process of this program that runs the API or the proxy, with the words of the first line that it printed.
struct ChildServer {
    child: Child,
    _input: ChildStdin,
    first_line: Vec<String>,
}

impl ChildServer {
    fn start(args: &[&str]) -> Self {
        let mut command = Command::new(std::env::current_exe().unwrap());
        let mut child = command
            .args(args)
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .spawn()
            .unwrap();
        let mut line = String::new();
        BufReader::new(child.stdout.take().unwrap())
            .read_line(&mut line)
            .unwrap();
        Self {
            _input: child.stdin.take().unwrap(),
            child,
            first_line: line.split_whitespace().map(str::to_owned).collect(),
        }
    }

    fn cpu(&self) -> Duration {
        cpu(&self.child.id().to_string())
    }

    /// Returns the resident memory of the process, in KiB.
    fn memory(&self) -> u64 {
        let status = std::fs::read_to_string(format!("/proc/{}/status", self.child.id())).unwrap();
        let line = status.lines().find(|line| line.starts_with("VmRSS:")).unwrap();
        line.split_whitespace().nth(1).unwrap().parse().unwrap()
    }
}

/// Returns the CPU time of a process. Columns 14 and 15 of its `stat` file hold the time, at 100 ticks per second.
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

/// The route by which a client reaches the API: directly, through a proxy tunnel, or through the proxy's base URL.
#[derive(Clone)]
enum Route {
    Direct {
        address: SocketAddr,
        tls: TlsConnector,
    },
    Tunnel {
        address: SocketAddr,
        credentials: String,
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
        if let Self::Tunnel { credentials: login, .. } = self {
            let request =
                format!("CONNECT {HOST}:443 HTTP/1.1\r\nHost: {HOST}\r\nProxy-Authorization: Basic {login}\r\n\r\n");
            stream.write_all(request.as_bytes()).await.unwrap();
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
        let prefix = if let Self::BaseUrl { path, .. } = self {
            path
        } else {
            ""
        };
        let request = Request::post(format!("{prefix}{path}"))
            .header(header::HOST, HOST)
            .header(header::AUTHORIZATION, format!("Bearer {KEY}"))
            .body(Full::from(body));
        sender.ready().await.unwrap();
        let response = sender.send_request(request.unwrap()).await.unwrap();
        assert!(response.status().is_success());
        response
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

/// Runs a closed loop of requests over `route` for [`SECONDS`], and returns their latencies in ascending order.
async fn load(route: &Route, in_flight: usize) -> Vec<Duration> {
    let deadline = Instant::now() + Duration::from_secs(SECONDS);
    let clients = (0..in_flight).map(|_| {
        let route = route.clone();
        tokio::spawn(async move {
            let mut sender = route.connect().await;
            let mut latencies = Vec::new();
            while Instant::now() < deadline {
                let start = Instant::now();
                route
                    .send(&mut sender, "/v1/chat/completions", "{}")
                    .await
                    .into_body()
                    .collect()
                    .await
                    .unwrap();
                latencies.push(start.elapsed());
            }
            latencies
        })
    });
    let mut latencies = Vec::new();
    for client in clients.collect::<Vec<_>>() {
        latencies.extend(client.await.unwrap());
    }
    latencies.sort();
    latencies
}

async fn measure() {
    let api = ChildServer::start(&["api"]);
    let proxy = ChildServer::start(&["proxy", &api.first_line[0], &api.first_line[1]]);
    let url: http::Uri = proxy.first_line[0].parse().unwrap();
    let (credentials, host_and_port) = url.authority().unwrap().as_str().split_once('@').unwrap();
    let address = host_and_port.parse().unwrap();
    let base: http::Uri = proxy.first_line[1].parse().unwrap();
    let direct = Route::Direct {
        address: api.first_line[0].parse().unwrap(),
        tls: tls(&api.first_line[1]),
    };
    let tunnel = Route::Tunnel {
        address,
        credentials: STANDARD.encode(credentials),
        tls: tls(&proxy.first_line[2]),
    };
    let base = Route::BaseUrl {
        address,
        path: base.path().to_owned(),
    };
    let routes = [("direct", &direct), ("HTTPS_PROXY", &tunnel), ("base URL", &base)];

    println!("| way | in flight | requests a second | p50 ms | p99 ms | CPU-µs: client | proxy | API |");
    println!("|---|---|---|---|---|---|---|---|");
    for in_flight in [1, 64] {
        for (name, route) in routes {
            let before = [cpu("self"), proxy.cpu(), api.cpu()];
            let latencies = load(route, in_flight).await;
            let after = [cpu("self"), proxy.cpu(), api.cpu()];
            let cpu_us = before
                .iter()
                .zip(after)
                .map(|(before, after)| (after - *before).as_micros() / latencies.len() as u128);
            let cpu_us: Vec<String> = cpu_us.map(|cpu_us| cpu_us.to_string()).collect();
            let ms = |percentile: usize| latencies[latencies.len() * percentile / 100].as_secs_f64() * 1000.0;
            let rate = latencies.len() as u64 / SECONDS;
            println!(
                "| {name} | {in_flight} | {rate} | {:.3} | {:.3} | {} |",
                ms(50),
                ms(99),
                cpu_us.join(" | ")
            );
        }
    }

    println!("\n| way | a stream, MB/s |\n|---|---|");
    for (name, route) in routes {
        let mut body = route
            .send(&mut route.connect().await, &format!("/bytes/{STREAM_BYTES}"), "")
            .await
            .into_body();
        let (start, mut bytes) = (Instant::now(), 0);
        while let Some(frame) = body.frame().await {
            bytes += frame.unwrap().into_data().map_or(0, |data| data.len());
        }
        assert_eq!(bytes, STREAM_BYTES);
        println!(
            "| {name} | {:.0} |",
            STREAM_BYTES as f64 / 1e6 / start.elapsed().as_secs_f64()
        );
    }

    let before = proxy.memory();
    let mut open_streams = Vec::new();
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
        open_streams.push((sender, body));
    }
    println!(
        "\n{STREAMS} open streams: {} KiB of the proxy's memory for each",
        (proxy.memory() - before) / STREAMS as u64
    );
}
