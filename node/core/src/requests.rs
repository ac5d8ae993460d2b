//! Client requests: each is parsed and dispatched to the module that answers it.

use crate::answers::Answering;
use crate::boot_admission;
use crate::gossip;
use crate::member::{Member, count, error, unknown_key};
use crate::message_memory::{LargeReply, Room};
use crate::outcomes;
pub use crate::release::failed;
use crate::submit::{self, known};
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

/// The client that sent a request. The request owns this value for as long as it lives.
#[derive(Debug, Clone)]
pub struct Client {
    /// The hash of the key that the client authenticated with.
    pub key: Hash,
    /// The client's OIDC login on this connection, if it has logged in.
    pub login: Arc<ArcSwapOption<Login>>,
    /// The client's IP address.
    pub source: IpAddr,
    /// The memory budgets of the client's connection.
    pub room: Arc<Room>,
}

impl Client {
    /// Creates the client of a new connection.
    #[must_use]
    pub fn new(key: Hash, source: IpAddr) -> Self {
        Self {
            key,
            login: Arc::default(),
            source,
            room: Arc::default(),
        }
    }
}

/// A response, and the memory that is reserved for it until the client has read it.
pub type ReservedResponse = (ResponseFrame, Option<LargeReply>);

/// Returns whether the client's key belongs to a live principal.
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
        member.old_clients.note(&client.key, formats);
    }
    let formats = parsed.as_ref().map_or(0, |(_, formats)| *formats);
    let kind = match parsed.map(|(kind, _)| kind) {
        Ok(kind) if is_unregistered && is_recorded(&kind) && !member.strangers.take(0) => {
            count(&member.counters.denials);
            return Some((failed(unknown_key()), None));
        }
        Ok(request::Kind::Read(read)) => {
            let request_info = (request_hash, formats);
            return Some(member.releases.read(member, client, request_info, read).await);
        }
        Ok(kind) => kind,
        Err(refused) => return Some((failed(refused), None)),
    };
    let purpose = if let request::Kind::Resolve(resolve) = &kind {
        resolve.purpose.clone()
    } else {
        String::new()
    };
    let answering = Answering {
        purpose: &purpose,
        secrets: member.count_requested_secrets(&client, None),
        member,
        client: &client,
        login: client.login.load_full(),
        request_hash: &request_hash,
    };
    let outcome = match kind {
        request::Kind::Watch(watch) => tokio::select! {
            biased;
            outcome = answering.watch(watch) => outcome,
            _ = client_gone => return None,
        },
        request::Kind::Rights(rights) => tokio::select! {
            biased;
            outcome = answering.rights(rights) => outcome,
            _ = client_gone => return None,
        },
        kind => dispatch(&answering, kind).await,
    };
    let frame = match outcome {
        Ok(result) => encode_response(&v1::Response { result: Some(result) }, None),
        Err(refused) => failed(refused),
    };
    Some((frame, None))
}

/// Returns whether the audit log records a denial of this kind of request.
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

/// Parses a request; also returns the formats that its client knows.
fn parse(member: &Member, bytes: Bytes) -> Result<(request::Kind, u32), v1::Error> {
    let malformed = |message: String| {
        count(&member.counters.malformed);
        error(Code::Malformed, message, "update the client")
    };
    let request: v1::Request = decode(bytes, REQUEST_BYTES_MAX).map_err(|refused| malformed(refused.to_string()))?;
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
async fn dispatch(answering: &Answering<'_>, kind: request::Kind) -> Result<response::Result, v1::Error> {
    let Answering { member, client, .. } = answering;
    let standing = member.standing();
    if let (Some(code), false) = (standing.ended(), matches!(kind, request::Kind::Status(_))) {
        let message = format!("node {}: {}", member.node, standing.reason());
        return Err(error(code, message, "see: symbolon status"));
    }
    match kind {
        request::Kind::Submit(command) => submit::submit(member, client, command)
            .await
            .map(response::Result::Submitted),
        request::Kind::Outcomes(request) => outcomes::outcomes(member, client, request).await,
        request::Kind::List(list) => answering.list(list).await,
        request::Kind::Metadata(metadata) => answering.metadata(metadata).await,
        request::Kind::Operators(operators) => answering.operators(operators).await,
        request::Kind::Rosters(request) => Ok(response::Result::Rosters(v1::RostersReply {
            steps: member.rosters.steps_after(request.after).to_vec(),
            successor: member.shown.load().successor.as_ref().map(|next| next.step.clone()),
        })),
        request::Kind::Successor(step) => succession::propose(member, client, step)
            .await
            .map(response::Result::Submitted),
        request::Kind::SuccessorSigned(signed) => succession::sign_for(member, signed)
            .await
            .map(response::Result::Reported),
        request::Kind::GoOn(command) => boot_admission::go_on(member, command).await,
        request::Kind::Resolve(resolve) => answering.resolve(resolve).await,
        request::Kind::Status(_) => answering.status(),
        request::Kind::Audit(audit) => answering.audit(audit).await,
        request::Kind::Anchor(anchor) => answering.anchor(anchor).await,
        request::Kind::Proof(proof) => answering.proof(proof).await,
        request::Kind::LostFragments(request) => answering.lost_fragments(request.unproven).await,
        request::Kind::Policies(policies) => answering.policies(policies).await,
        request::Kind::Principals(principals) => answering.principals(principals).await,
        request::Kind::Login(login) => answering.log_in(login).await,
        request::Kind::Attempts(_) => answering.attempts().await,
        request::Kind::Holders(request) => answering.holders(request).await,
        request::Kind::Issuers(request) => answering.issuers(request).await,
        request::Kind::Report(report) => {
            known(member, client)?;
            gossip::report(member, &report);
            Ok(response::Result::Reported(v1::Reported {}))
        }
        // These are answered elsewhere.
        request::Kind::Read(_) | request::Kind::Watch(_) | request::Kind::Rights(_) => {
            Err(error(Code::Internal, "a request went astray", ""))
        }
    }
}
