//! The proxy that one program uses.

use std::collections::HashSet;
use std::io;
use std::net::{Ipv4Addr, SocketAddr};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use parking_lot::Mutex;
use rand::distr::{Alphanumeric, SampleString};
use symbolon_crypto::secret::SecretBytes;
use thiserror::Error;
use tokio::net::{TcpListener, UdpSocket};
use tokio::task::JoinHandle;

use crate::authority::{Authority, CertificateError};
use crate::bound_service::BoundService;
use crate::dns::FakeDns;
use crate::forward::ConnectionPools;
use crate::host::{Host, Target};
use crate::journal::{Journal, RequestStart};
use crate::keys::Candidates;
use crate::listeners;
use crate::refusal::Refusal;
use crate::upstream::Upstream;

/// The length in characters of the random password with which a program authenticates to the proxy. It gives 190 bits.
const TOKEN_CHARS: usize = 32;

/// The loopback address, which is the name of the proxy itself in TLS certificates.
pub(crate) const LOOPBACK: &str = "127.0.0.1";

/// The user name with which the proxied program authenticates to the proxy.
const USER: &str = "run";

/// The reason why a proxy cannot start.
#[derive(Debug, Error)]
pub enum StartError {
    /// Two of the APIs to proxy have the same name.
    #[error("{0} was given twice; a second key for the same API needs a name of its own: {0}-2=path/of/secret@host")]
    DuplicateService(String),
    /// A certificate cannot be made or used.
    #[error(transparent)]
    Certificate(#[from] CertificateError),
    /// TLS to the APIs cannot be set up.
    #[error("cannot set up TLS: {0}")]
    Tls(#[from] rustls::Error),
    /// The proxy cannot listen on loopback.
    #[error("the proxy cannot listen on loopback: {0}")]
    Listen(io::Error),
}

/// The state that all connections of one credential proxy share.
pub(crate) struct ProxyState {
    pub(crate) bound: Vec<Arc<BoundService>>,
    pub(crate) placeholders: Vec<String>,
    pub(crate) authority: Authority,
    /// The address on which the proxy listens.
    pub(crate) address: SocketAddr,
    /// The random password with which the program authenticates to the proxy. It is also the first path segment of the
    /// API base URLs that point to the proxy.
    pub(crate) token: SecretBytes,
    /// The value that the `Proxy-Authorization` header must have. It contains the proxy's random password.
    pub(crate) proxy_authorization: SecretBytes,
    pub(crate) upstream: Arc<Upstream>,
    pub(crate) pools: ConnectionPools,
    pub(crate) journal: Arc<dyn Journal>,
    request_count: AtomicU64,
}

/// The credential proxy of one `symbolon run`, which replaces placeholders in a program's requests with real API keys.
/// It listens on loopback until it is dropped.
pub struct Proxy {
    shared: Arc<ProxyState>,
    token: String,
    accept_tasks: Mutex<Vec<JoinHandle<()>>>,
}

/// The proxy's sockets in the program's own network namespace, where every address leads to them.
pub struct NamespaceSockets {
    /// The DNS server's socket.
    pub dns: UdpSocket,
    /// The listener at the address in `HTTPS_PROXY`.
    pub proxy: TcpListener,
    /// The listeners that catch the program's direct connections to hosts other than the proxy, one for each port.
    pub interceptors: Vec<TcpListener>,
}

impl Proxy {
    /// Starts the credential proxy on a loopback port, on the current Tokio runtime. `bound` holds the APIs to proxy,
    /// with their keys.
    ///
    /// # Errors
    /// See [`StartError`].
    pub async fn start(
        bound: Vec<Arc<BoundService>>,
        upstream: Upstream,
        journal: Arc<dyn Journal>,
    ) -> Result<Self, StartError> {
        let mut names = HashSet::new();
        if let Some(duplicate) = bound.iter().find(|bound| !names.insert(&bound.service.name)) {
            return Err(StartError::DuplicateService(duplicate.service.name.clone()));
        }

        let sites = bound.iter().flat_map(|bound| &bound.service.sites);
        // The proxy also answers as itself, for clients that encrypt the connection to a base URL.
        let hosts = sites.map(|site| site.host.as_str()).chain([LOOPBACK]);
        let authority = Authority::new(hosts)?;
        let token = Alphanumeric.sample_string(&mut rand::rng(), TOKEN_CHARS);
        let upstream = Arc::new(upstream);

        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0))
            .await
            .map_err(StartError::Listen)?;
        let address = listener.local_addr().map_err(StartError::Listen)?;
        let shared = Arc::new(ProxyState {
            placeholders: bound.iter().map(|bound| bound.placeholder.clone()).collect(),
            bound,
            authority,
            address,
            proxy_authorization: SecretBytes::from_vec(
                format!("Basic {}", STANDARD.encode(format!("{USER}:{token}"))).into_bytes(),
            ),
            token: SecretBytes::copy_from(token.as_bytes()),
            pools: ConnectionPools::new(&upstream)?,
            upstream,
            journal,
            request_count: AtomicU64::new(0),
        });
        let accept_task = tokio::spawn(listeners::serve_proxy_clients(listener, Arc::clone(&shared), false));
        Ok(Self {
            shared,
            token,
            accept_tasks: Mutex::new(vec![accept_task]),
        })
    }

    /// Starts serving on `sockets`, which are inside the proxied program's network namespace. Stops listening anywhere
    /// else, so that other programs of the same user cannot use the API keys.
    pub fn serve(&self, sockets: NamespaceSockets) {
        let dns = Arc::new(FakeDns::default());
        let shared = || Arc::clone(&self.shared);
        let NamespaceSockets {
            dns: dns_socket,
            proxy,
            interceptors: any,
        } = sockets;
        let dns_server = Arc::clone(&dns);
        let mut tasks = vec![
            tokio::spawn(async move { dns_server.serve(&dns_socket).await }),
            tokio::spawn(listeners::serve_proxy_clients(proxy, shared(), true)),
        ];
        tasks.extend(
            any.into_iter()
                .map(|listener| tokio::spawn(listeners::intercept(listener, shared(), Arc::clone(&dns)))),
        );
        let mut accept_tasks = self.accept_tasks.lock();
        accept_tasks.drain(..).for_each(|task| task.abort());
        accept_tasks.extend(tasks);
    }

    /// Returns the address on which the proxy listens.
    #[must_use]
    pub fn address(&self) -> SocketAddr {
        self.shared.address
    }

    /// Returns the proxy's URL with its credentials, for the `HTTPS_PROXY` environment variable.
    #[must_use]
    pub fn url(&self) -> String {
        format!("http://{USER}:{}@{}", self.token, self.address())
    }

    /// Returns the URL on the proxy that a client can use as the base URL of the API named `service`. It does not
    /// include the API's own path.
    #[must_use]
    pub fn base_url(&self, service: &str) -> String {
        format!("http://{}/{}/{service}", self.address(), self.token)
    }

    /// Returns the proxy's certificate authority, which the proxied program must trust.
    #[must_use]
    pub fn authority(&self) -> &Authority {
        &self.shared.authority
    }

    /// Returns the proxied APIs, with their keys.
    #[must_use]
    pub fn bound(&self) -> &[Arc<BoundService>] {
        &self.shared.bound
    }
}

impl Drop for Proxy {
    fn drop(&mut self) {
        let accept_tasks = self.accept_tasks.lock();
        accept_tasks.iter().for_each(JoinHandle::abort);
        for bound in &self.shared.bound {
            bound.withdraw();
        }
    }
}

impl ProxyState {
    /// Returns the APIs whose API key the proxy may add to requests for `target`.
    pub(crate) fn candidates(&self, target: &Target) -> Candidates {
        let covers = |bound: &Arc<BoundService>| Some((Arc::clone(bound), bound.site_index(target)?));
        self.bound.iter().filter_map(covers).collect()
    }

    /// Finds a port at which the proxy has an API key for `host`, and returns the host with that port. This serves
    /// clients that name no port.
    pub(crate) fn target_for_host(&self, host: &Host) -> Option<Target> {
        let sites = self.bound.iter().flat_map(|bound| &bound.service.sites);
        let mut targets = sites.map(|site| Target {
            host: host.clone(),
            port: site.port,
        });
        targets.find(|target| !self.candidates(target).is_empty())
    }

    /// Logs an HTTP request before the proxy forwards it, and returns the request's number in that log.
    pub(crate) fn log_request(
        &self,
        bound: Option<&BoundService>,
        method: &str,
        target: &Target,
        path: &str,
        refusal: Option<&Refusal>,
    ) -> Result<u64, Refusal> {
        let number = self.request_count.fetch_add(1, Ordering::Relaxed) + 1;
        let service = bound.map(|bound| bound.service.name.as_str());
        let request = RequestStart {
            number,
            service,
            method,
            target,
            path,
            refusal,
        };
        if let Some(refusal) = refusal {
            self.journal.report_failure(refusal);
        }
        self.journal
            .log_start(&request)
            .map_err(|error| Refusal::LogFailed(Arc::new(error)))?;
        Ok(number)
    }

    /// Returns why a request got no response: the proxy's own refusal if there is one, otherwise the root cause.
    pub(crate) fn no_response_error(&self, error: &(dyn std::error::Error + 'static), target: &Target) -> Refusal {
        if let Some(refusal) = Refusal::find_in(error) {
            return refusal.clone();
        }
        let mut cause = error;
        while let Some(source) = cause.source() {
            cause = source;
        }
        Refusal::NoResponse {
            target: target.clone(),
            error: cause.to_string(),
        }
    }
}
