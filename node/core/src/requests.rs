//! Client requests: each is parsed and dispatched to the module that answers it.

use crate::answers::RequestContext;
use crate::gossip;
use crate::member::{Member, count, error};
use crate::message_memory::{ConnectionBudgets, ReplyReservation};
use crate::outcomes;
use crate::overrides;
pub use crate::release::error_frame;
use crate::submit::{self, require_registered};
use crate::succession;
use arc_swap::ArcSwapOption;
use bytes::Bytes;
use std::net::IpAddr;
use std::sync::Arc;
use symbolon_crypto::Hash;
use symbolon_crypto::enc::sha256;
use symbolon_custody::login::Login;
use symbolon_wire::Code;
use symbolon_wire::frame::decode;
use symbolon_wire::limits::REQUEST_BYTES_MAX;
use symbolon_wire::reply::{ResponseFrame, encode_response};
use symbolon_wire::v1::{self, request, response};

/// The client that sent a request. Each request holds its own copy.
#[derive(Debug, Clone)]
pub struct Client {
    /// The hash of the key that the client authenticated with.
    pub key: Hash,
    /// The client's OIDC login on this connection, if it has logged in.
    pub login: Arc<ArcSwapOption<Login>>,
    /// The client's IP address.
    pub source: IpAddr,
    /// The memory budgets of the client's connection.
    pub budgets: Arc<ConnectionBudgets>,
}

impl Client {
    /// Creates the state for a newly connected client. `key` is the fingerprint of its public key, and `source` is its
    /// IP address.
    #[must_use]
    pub fn new(key: Hash, source: IpAddr) -> Self {
        Self {
            key,
            login: Arc::default(),
            source,
            budgets: Arc::default(),
        }
    }
}

/// A response, and the memory that is reserved for it until the client has read it.
pub type ReservedResponse = (ResponseFrame, Option<ReplyReservation>);

/// Returns whether the client's key belongs to an active principal.
pub fn is_registered(member: &Member, client: &Client) -> bool {
    matches!(member.caller(client), Ok(Some(_)))
}

/// Answers a completely received request. `client_gone` completes when the client no longer waits for the response. A watch is
/// then cancelled and returns `None`. All other requests run to completion.
pub async fn answer(
    member: &Arc<Member>,
    client: Client,
    is_unregistered: bool,
    bytes: Bytes,
    client_gone: impl Future,
) -> Option<ReservedResponse> {
    let request_hash = sha256(&bytes);
    let parsed = parse(member, bytes);
    if let Ok((_, formats)) = parsed
        && !is_unregistered
    {
        member.old_clients.record(&client.key, formats);
    }
    let formats = parsed.as_ref().map_or(0, |(_, formats)| *formats);
    let kind = match parsed.map(|(kind, _)| kind) {
        Ok(kind) if is_unregistered && is_recorded(&kind) && !member.unregistered_denial_limit.take(0) => {
            count(&member.counters.denials);
            // A flood of such requests must cost little, so the reason is not looked up.
            let refusal = error(
                Code::UnknownKey,
                "the connection's key belongs to no live principal",
                "ask an operator to register it: symbolon agent register",
            );
            return Some((error_frame(refusal), None));
        }
        Ok(request::Kind::Read(read)) => {
            let request_info = (request_hash, formats);
            return Some(member.releases.read(member, client, request_info, read).await);
        }
        Ok(kind) => kind,
        Err(parse_error) => return Some((error_frame(parse_error), None)),
    };
    // This future is much larger than that of a read. Unless it is boxed, each read's task must copy it too.
    let response = Box::pin(answer_without_fragment(member, client, request_hash, kind, client_gone));
    response.await.map(|frame| (frame, None))
}

/// Answers any request other than a read. Returns `None` if it was cancelled because the client has gone.
async fn answer_without_fragment(
    member: &Arc<Member>,
    client: Client,
    request_hash: Hash,
    kind: request::Kind,
    client_gone: impl Future,
) -> Option<ResponseFrame> {
    let purpose = match &kind {
        request::Kind::Resolve(resolve) => resolve.purpose.clone(),
        request::Kind::Issue(issue) => issue.purpose.clone(),
        request::Kind::CertificateTerms(terms) => terms.purpose.clone(),
        request::Kind::SignCertificate(sign) => sign.purpose.clone(),
        _ => String::new(),
    };
    let context = RequestContext {
        purpose: &purpose,
        secrets_requested: member.count_requested_secrets(&client, None),
        member,
        client: &client,
        login: client.login.load_full(),
        request_hash: &request_hash,
    };
    let outcome = match kind {
        request::Kind::Watch(watch) => tokio::select! {
            biased;
            outcome = context.watch(watch) => outcome,
            _ = client_gone => return None,
        },
        request::Kind::Rights(rights) => tokio::select! {
            biased;
            outcome = context.wait_for_permission_change(rights) => outcome,
            _ = client_gone => return None,
        },
        kind => dispatch(&context, kind).await,
    };
    let frame = match outcome {
        Ok(result) => encode_response(&v1::Response { result: Some(result) }, None),
        Err(failure) => error_frame(failure),
    };
    Some(frame)
}

/// Returns whether a denial of this kind of client request is recorded in the audit log.
fn is_recorded(kind: &request::Kind) -> bool {
    use request::Kind::{
        Anchor, Attempts, GoOn, Holders, Login, Operators, Outcomes, Report, Rights, Rosters, Status, Submit,
        Successor, SuccessorSigned,
    };
    !matches!(
        kind,
        Login(_)
            | Submit(_)
            | Outcomes(_)
            | Status(_)
            | Anchor(_)
            | Report(_)
            | Operators(_)
            | Rosters(_)
            | Rights(_)
            | Attempts(_)
            | Holders(_)
            | GoOn(_)
            | Successor(_)
            | SuccessorSigned(_)
    )
}

/// Parses a request. Also returns the newest format version that the client supports.
fn parse(member: &Member, bytes: Bytes) -> Result<(request::Kind, u32), v1::Error> {
    let malformed = |message: String| {
        count(&member.counters.malformed);
        error(Code::Malformed, message, "update the client")
    };
    let request: v1::Request =
        decode(bytes, REQUEST_BYTES_MAX).map_err(|decode_error| malformed(decode_error.to_string()))?;
    match request.kind {
        Some(request::Kind::Read(read)) if read.nonce.len() != 32 => {
            Err(malformed("a read needs a nonce of 32 bytes".to_owned()))
        }
        Some(kind) => Ok((kind, request.formats)),
        None => {
            count(&member.counters.malformed);
            let message = "this node does not know this kind of request";
            Err(error(Code::UnknownVersion, message, "update the node"))
        }
    }
}

/// Dispatches every request other than reads, watches and waits for permission changes.
async fn dispatch(context: &RequestContext<'_>, kind: request::Kind) -> Result<response::Result, v1::Error> {
    let RequestContext { member, client, .. } = context;
    let state = member.serving_state();
    let is_answered_anyway = match &kind {
        request::Kind::Status(_) => true,
        request::Kind::Audit(_) => state.is_contradicted(),
        _ => false,
    };
    if let (Some(code), false) = (state.stopped_code(), is_answered_anyway) {
        let message = format!("node {}: {}", member.node, state.reason());
        return Err(error(code, message, "see: symbolon status"));
    }
    match kind {
        request::Kind::Submit(command) => submit::submit(context, command).await.map(response::Result::Submitted),
        request::Kind::Outcomes(request) => outcomes::outcomes(member, client, request).await,
        request::Kind::List(list) => context.list(list).await,
        request::Kind::Metadata(metadata) => context.metadata(metadata).await,
        request::Kind::Operators(operators) => context.operators(operators).await,
        request::Kind::Rosters(request) => Ok(response::Result::Rosters(v1::RostersReply {
            steps: member.rosters.steps_after(request.after).to_vec(),
            successor: member.published.load().successor.as_ref().map(|next| next.step.clone()),
        })),
        request::Kind::Successor(step) => succession::propose(member, client, step)
            .await
            .map(response::Result::Submitted),
        request::Kind::SuccessorSigned(signed) => succession::submit_signature(member, signed)
            .await
            .map(response::Result::Reported),
        request::Kind::GoOn(command) => overrides::continue_without_nodes(member, command).await,
        request::Kind::Resolve(resolve) => context.resolve(resolve).await,
        request::Kind::Status(_) => context.status(),
        request::Kind::Audit(audit) => context.audit(audit).await,
        request::Kind::Anchor(anchor) => context.anchor(anchor).await,
        request::Kind::Proof(proof) => context.proof(proof).await,
        request::Kind::LostFragments(request) => context.lost_fragments(request.unproven).await,
        request::Kind::Policies(policies) => context.policies(policies).await,
        request::Kind::Principals(principals) => context.principals(principals).await,
        request::Kind::Revoked(request) => context.revoked(request).await,
        request::Kind::Login(login) => context.log_in(login).await,
        request::Kind::Attempts(_) => context.attempts().await,
        request::Kind::Holders(request) => context.holders(request).await,
        request::Kind::Issuers(request) => context.issuers(request).await,
        request::Kind::Authorities(request) => context.authorities(request).await,
        request::Kind::Issue(request) => context.issue(request).await,
        request::Kind::Ca(request) => context.ca(request).await,
        request::Kind::Certificates(request) => context.certificates(request).await,
        request::Kind::CertificateTerms(request) => context.certificate_terms(request).await,
        request::Kind::SignCertificate(request) => context.sign_certificate(request).await,
        request::Kind::SignCrl(request) => context.sign_crl(request).await,
        request::Kind::Report(report) => {
            require_registered(member, client)?;
            gossip::report(member, &report);
            Ok(response::Result::Reported(v1::Reported {}))
        }
        // These are answered elsewhere.
        request::Kind::Read(_) | request::Kind::Watch(_) | request::Kind::Rights(_) => {
            Err(error(Code::Internal, "a request reached the wrong handler", ""))
        }
    }
}
