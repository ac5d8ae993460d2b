//! The HTTP server on the loopback interface.

use std::cell::RefCell;
use std::convert::Infallible;
use std::io;
use std::net::{Ipv4Addr, SocketAddr};
use std::rc::Rc;
use std::time::Duration;

use bytes::Bytes;
use http::header::CONTENT_TYPE;
use http::request::Parts;
use http::{HeaderValue, StatusCode};
use http_body_util::Full;
use hyper::body::Incoming;
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper_util::rt::{TokioIo, TokioTimer};
use maud::Html;
use symbolon_http::slots::{SlotOwner, SlotPool};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::oneshot;
use tokio::task::{LocalSet, spawn_local};
use tokio::time::{Instant, sleep, sleep_until};

use crate::guard::Guard;

/// The maximum number of open connections. Beyond it, the oldest is closed.
const CONNECTIONS_MAX: usize = 128;
/// A connection is closed if it sends no complete request for this long.
const HEADER_TIMEOUT: Duration = Duration::from_secs(30);
/// The maximum size of a request's line and headers, in bytes.
const HEADER_BYTES_MAX: usize = 128 * 1024;
/// The pause after a connection could not be accepted, for example because no file descriptor is free.
const ACCEPT_PAUSE: Duration = Duration::from_millis(100);

pub(crate) type Response = http::Response<Full<Bytes>>;

pub(crate) fn response(status: StatusCode, content_type: &'static str, body: impl Into<Bytes>) -> Response {
    let mut response = Response::new(Full::new(body.into()));
    *response.status_mut() = status;
    let content_type = HeaderValue::from_static(content_type);
    response.headers_mut().insert(CONTENT_TYPE, content_type);
    response
}

pub(crate) fn html_response(status: StatusCode, body: Html) -> Response {
    response(status, "text/html; charset=utf-8", body.into_string())
}

/// A listening socket on 127.0.0.1, with the state of its login.
pub struct Server {
    listener: TcpListener,
    guard: Rc<RefCell<Guard>>,
}

impl Server {
    /// Listens on `port`, or on a free port if it is 0.
    pub async fn bind(port: u16) -> io::Result<Self> {
        Ok(Self {
            listener: TcpListener::bind((Ipv4Addr::LOCALHOST, port)).await?,
            guard: Rc::new(RefCell::new(Guard::new()?)),
        })
    }

    /// Returns the address on which the server listens.
    pub fn address(&self) -> io::Result<SocketAddr> {
        self.listener.local_addr()
    }

    /// Returns a link that logs one browser in, within a minute. The earlier link and login end.
    pub fn new_link(&self) -> io::Result<String> {
        self.guard.borrow_mut().new_link(self.address()?.port())
    }

    pub(crate) fn instance(&self) -> String {
        self.guard.borrow().instance().to_owned()
    }

    /// Passes the logged-in browser's requests to `respond`, until there has been none for an hour.
    pub(crate) async fn run(&self, respond: impl AsyncFn(Parts) -> Response + 'static) -> io::Result<()> {
        let respond = Rc::new(respond);
        let connections = SlotPool::new(CONNECTIONS_MAX, CONNECTIONS_MAX);
        let accept = async {
            loop {
                let deadline = self.guard.borrow().idle_deadline();
                if Instant::now() >= deadline {
                    return Ok(());
                }
                let accepted = tokio::select! {
                    accepted = self.listener.accept() => accepted,
                    () = sleep_until(deadline) => continue,
                };
                // Such errors concern one connection, or pass when others close.
                let Ok((stream, peer)) = accepted else {
                    sleep(ACCEPT_PAUSE).await;
                    continue;
                };
                // Dropping the sender of an evicted connection closes that connection.
                let (sender, evicted) = oneshot::channel::<Infallible>();
                let (slot, _) = connections.admit(SlotOwner::from_address(peer.ip()), sender);
                let serving = serve_connection(stream, Rc::clone(&self.guard), Rc::clone(&respond));
                spawn_local(async move {
                    tokio::select! {
                        () = serving => drop(slot),
                        _ = evicted => {}
                    }
                });
            }
        };
        LocalSet::new().run_until(accept).await
    }
}

async fn serve_connection(stream: TcpStream, guard: Rc<RefCell<Guard>>, respond: Rc<impl AsyncFn(Parts) -> Response>) {
    let service = service_fn(|request: http::Request<Incoming>| async {
        let (request, _) = request.into_parts();
        let refusal = guard.borrow_mut().check(&request);
        Ok::<_, Infallible>(match refusal {
            Some(response) => response,
            None => {
                let response = respond(request).await;
                guard.borrow().protect(response)
            }
        })
    });
    let connection = http1::Builder::new()
        .timer(TokioTimer::new())
        .header_read_timeout(HEADER_TIMEOUT)
        .max_buf_size(HEADER_BYTES_MAX)
        .serve_connection(TokioIo::new(stream), service);
    // An error means that the peer has left or does not speak HTTP, so there is nobody to tell.
    drop(connection.await);
}
