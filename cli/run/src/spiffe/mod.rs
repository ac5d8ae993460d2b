//! `run --spiffe`: serves the run's certificate and tokens through the SPIFFE Workload API.
//!
//! The socket is in the same private directory as their files, so it gives nobody anything that the files do not.

mod authority;
mod grpc;
mod key_set;
mod messages;

use std::convert::Infallible;
use std::ffi::OsString;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::future::pending;
use futures::stream::{FuturesUnordered, StreamExt as _};
use h2::RecvStream;
use h2::server::SendResponse;
use http::Request;
use prost::Message;
use symbolon_cert::Snapshot;
use symbolon_cli_common::failure::{Error, file};
use symbolon_client::renewal::{Outcome, Renewal, Schedule};
use symbolon_client::{Client, Rights};
use symbolon_crypto::secret::SecretBytes;
use symbolon_token::trust_domain_of;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::{UnixListener, UnixStream};
use tokio::sync::watch;
use zeroize::Zeroizing;

use crate::certificate::Certificate;
use crate::child::print_or_defer;
use crate::files::TempFiles;
use crate::tokens::CurrentTokens;
use authority::{PAYLOAD_BYTES_MAX, copy_without_authority};
use grpc::{Responses, Status, read_request};
use key_set::KeySet;
use messages::{JwtSvid, JwtSvidRequest, JwtSvidResponse, X509BundlesResponse, X509Svid, X509SvidResponse};

/// The variable in which SPIFFE libraries look for the socket.
pub(super) const SOCKET_VARIABLE: &str = "SPIFFE_ENDPOINT_SOCKET";

/// The maximum number of open connections. Further clients wait.
const CONNECTIONS_MAX: usize = 256;
/// The maximum number of concurrent calls on one connection.
const CALLS_MAX: u32 = 64;
/// How often the keys for JWTs are fetched, unless permissions change earlier.
const KEY_SET_INTERVAL: Duration = Duration::from_secs(60);
/// The pause after a connection could not be accepted, usually for lack of file descriptors.
const ACCEPT_RETRY_INTERVAL: Duration = Duration::from_secs(1);

/// The Workload API of one run.
pub(super) struct WorkloadApi {
    path: PathBuf,
    listener: UnixListener,
    /// The run's certificate, if it has `--cert`.
    certificate: Option<watch::Receiver<Option<Arc<Snapshot>>>>,
    tokens: CurrentTokens,
    /// The keys for JWTs, or `None` while the nodes deny this run. It would then not learn that a key has leaked.
    key_set: watch::Sender<Option<KeySet>>,
    client: Client,
}

impl WorkloadApi {
    /// Creates the socket. Clients get answers once [`serve`] runs.
    pub(super) async fn bind(
        client: &Client,
        files: &mut TempFiles,
        certificate: Option<&Certificate>,
        tokens: &CurrentTokens,
    ) -> Result<Self, Error> {
        let path = files.secrets_dir()?.join("spiffe.sock");
        Ok(Self {
            listener: UnixListener::bind(&path).map_err(|error| file(&path, &error))?,
            path,
            certificate: certificate.map(Certificate::subscribe),
            tokens: Arc::clone(tokens),
            key_set: watch::Sender::new(Some(KeySet::fetch(client).await?)),
            client: client.clone(),
        })
    }

    /// Returns the value for [`SOCKET_VARIABLE`].
    pub(super) fn address(&self) -> OsString {
        [OsString::from("unix://"), self.path.clone().into()]
            .into_iter()
            .collect()
    }

    async fn accept_connections(&self) -> Infallible {
        let mut connections = FuturesUnordered::new();
        loop {
            tokio::select! {
                Some(()) = connections.next() => {}
                accepted = self.listener.accept(), if connections.len() < CONNECTIONS_MAX => match accepted {
                    Ok((socket, _)) => connections.push(self.serve_connection(socket)),
                    Err(error) => {
                        print_or_defer(&format!("symbolon cannot accept a client of the Workload API: {error}"));
                        tokio::time::sleep(ACCEPT_RETRY_INTERVAL).await;
                    }
                },
            }
        }
    }

    async fn serve_connection(&self, mut socket: UnixStream) {
        let (from_client, to_client) = socket.split();
        let (to_server, requests) = tokio::io::duplex(PAYLOAD_BYTES_MAX);
        // These fail only if the client is gone or does not speak HTTP/2, so nobody could be told.
        tokio::select! {
            _ = copy_without_authority(from_client, to_server) => {}
            _ = self.serve_calls(tokio::io::join(requests, to_client)) => {}
        }
    }

    async fn serve_calls(&self, socket: impl AsyncRead + AsyncWrite + Unpin) -> Result<(), h2::Error> {
        let mut connection = h2::server::Builder::new()
            .max_concurrent_streams(CALLS_MAX)
            .handshake(socket)
            .await?;
        let mut calls = FuturesUnordered::new();
        loop {
            tokio::select! {
                Some(()) = calls.next() => {}
                accepted = connection.accept() => match accepted.transpose()? {
                    Some((request, response)) => calls.push(self.serve_call(request, response)),
                    None => return Ok(()),
                },
            }
        }
    }

    async fn serve_call(&self, request: Request<RecvStream>, response: SendResponse<Bytes>) {
        let mut responses = Responses::new(response);
        let result = self.answer(request, &mut responses).await;
        responses.finish(&result);
    }

    async fn answer(&self, request: Request<RecvStream>, responses: &mut Responses) -> Result<(), Status> {
        let (head, body) = request.into_parts();
        // The standard demands this header, which a forged request through another program would lack.
        if head
            .headers
            .get("workload.spiffe.io")
            .is_none_or(|value| value != "true")
        {
            return Err(Status::InvalidArgument(
                "the header workload.spiffe.io is missing".to_owned(),
            ));
        }
        let certificate = || {
            let missing = Status::PermissionDenied("symbolon run was started without --cert".to_owned());
            self.certificate.clone().ok_or(missing)
        };
        match head.uri.path().strip_prefix("/SpiffeWorkloadAPI/") {
            Some("FetchX509SVID") => {
                read_request::<()>(body).await?;
                stream(certificate()?, responses, |current| {
                    permitted(current.as_deref()).map(x509_svid)
                })
                .await
            }
            Some("FetchX509Bundles") => {
                read_request::<()>(body).await?;
                stream(certificate()?, responses, |current| {
                    permitted(current.as_deref()).map(x509_bundles)
                })
                .await
            }
            Some("FetchJWTBundles") => {
                read_request::<()>(body).await?;
                stream(self.key_set.subscribe(), responses, |keys| {
                    permitted(keys.as_ref()).map(KeySet::bundles)
                })
                .await
            }
            Some("FetchJWTSVID") => responses.send(&self.jwt_svid(&read_request(body).await?)?),
            Some("ValidateJWTSVID") => {
                let request = read_request(body).await?;
                responses.send(&permitted(self.key_set.borrow().as_ref())?.validate(&request)?)
            }
            _ => Err(Status::Unimplemented),
        }
    }

    fn jwt_svid(&self, request: &JwtSvidRequest) -> Result<JwtSvidResponse, Status> {
        let [aud] = &request.audiences[..] else {
            return Err(Status::InvalidArgument("a token has exactly one audience".to_owned()));
        };
        let tokens = self.tokens.lock();
        let Some(token) = tokens.values().find(|token| token.audience.aud == *aud) else {
            let known: Vec<&str> = tokens.values().map(|token| token.audience.aud.as_str()).collect();
            return Err(Status::PermissionDenied(format!(
                "that audience was not named with symbolon run --token, or is denied; there are tokens for [{}]",
                known.join(", ")
            )));
        };
        if !request.spiffe_id.is_empty() && request.spiffe_id != token.subject {
            return Err(Status::PermissionDenied(format!("this run is {}", token.subject)));
        }
        if token.expires_s <= self.client.now_ms() / 1000 {
            return Err(Status::Unavailable(
                "the token has expired, and could not be renewed yet",
            ));
        }
        let svid = JwtSvid {
            spiffe_id: token.subject.clone(),
            jwt: wiped_copy(&token.jwt),
        };
        Ok(JwtSvidResponse { svids: vec![svid] })
    }

    /// Keeps the keys for JWTs current. While the nodes are unreachable, the last ones stay in use.
    async fn follow_key_set(&self, permissions: Rights) -> Infallible {
        let mut renewal = Renewal::new(permissions, Schedule::every(KEY_SET_INTERVAL));
        loop {
            match renewal.next(KeySet::fetch(&self.client)).await {
                Outcome::Renewed(keys) if Some(&keys) != self.key_set.borrow().as_ref() => {
                    drop(self.key_set.send_replace(Some(keys)))
                }
                Outcome::Denied(_) => drop(self.key_set.send_replace(None)),
                Outcome::Failed(error) if renewal.has_changed() => {
                    print_or_defer(&format!("symbolon cannot update the keys for JWTs: {}", error.message));
                }
                _ => {}
            }
        }
    }
}

/// Answers the clients of `api`, if there is one, for as long as the command runs.
pub(super) async fn serve(api: Option<&WorkloadApi>, permissions: Option<&Rights>) -> Infallible {
    let Some((api, permissions)) = api.zip(permissions) else {
        pending::<Infallible>().await
    };
    tokio::select! {
        never = api.accept_connections() => never,
        never = api.follow_key_set(permissions.clone()) => never,
    }
}

/// Sends the message for the value in `source`, and again after each change, until the client cancels the call.
async fn stream<T, M: Message>(
    mut source: watch::Receiver<T>,
    responses: &mut Responses,
    to_message: impl Fn(&T) -> Result<M, Status>,
) -> Result<(), Status> {
    loop {
        responses.send(&to_message(&source.borrow_and_update())?)?;
        tokio::select! {
            changed = source.changed() => changed.map_err(|_| Status::Unavailable("the run is ending"))?,
            status = responses.cancelled() => return Err(status),
        }
    }
}

fn permitted<T>(current: Option<&T>) -> Result<&T, Status> {
    current.ok_or_else(|| Status::PermissionDenied("the cluster denies this to the run".to_owned()))
}

fn x509_svid(certificate: &Snapshot) -> X509SvidResponse {
    let svid = X509Svid {
        spiffe_id: certificate.subject.clone(),
        chain: certificate.chain.concat(),
        key: wiped_copy(&certificate.key),
        roots: certificate.roots.concat(),
    };
    X509SvidResponse {
        svids: vec![svid],
        crls: certificate.crls.clone(),
    }
}

fn x509_bundles(certificate: &Snapshot) -> X509BundlesResponse {
    let trust_domain = format!("spiffe://{}", trust_domain_of(&certificate.subject));
    X509BundlesResponse {
        crls: certificate.crls.clone(),
        bundles: [(trust_domain, certificate.roots.concat())].into(),
    }
}

/// Copies a secret into a message field whose memory is wiped when it is dropped.
fn wiped_copy(secret: &SecretBytes) -> Bytes {
    Bytes::from_owner(Zeroizing::new(secret.expose().to_vec()))
}
