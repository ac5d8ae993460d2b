//! Computes partial signatures, and answers requests for tokens and their settings (docs/specs/signing.md).

use crate::answers::{Answer, RequestContext};
use crate::fragments::{CheckFault, own_fragment};
use crate::machine::ViewAdapter;
use crate::member::{Member, count, error};
use crate::release::catch_up;
use bytes::Bytes;
use futures::future::join_all;
use parking_lot::Mutex;
use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;
use symbolon_consensus::RateLimit;
use symbolon_crypto::Hash;
use symbolon_crypto::enc::sha256;
use symbolon_custody::freshness::Deadline;
use symbolon_custody::gate::{self, DecisionContext, Document, Recorded, Ruling, SigningGrant, SigningPermit};
use symbolon_custody::replies::refusal_error;
use symbolon_policy::Action;
use symbolon_state::{Fault, audiences, ca_keys, signing_keys};
use symbolon_wire::Code;
use symbolon_wire::ids::PrincipalId;
use symbolon_wire::signing::PUBLISHED_KEYS_MAX;
use symbolon_wire::v1::{self, response};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

/// The number of signatures that one principal may request at once.
const SIGNATURE_BURST: u32 = 100;
/// The time after which a principal may request one more signature.
const SIGNATURE_INTERVAL: Duration = Duration::from_millis(100);
/// How much lower the priority of signing is. On a busy core, signing still gets a sixth as much time as another thread.
const SIGNING_NICENESS: i32 = 8;

/// The limits on the processor time that a node spends on signatures, each of which takes several milliseconds.
pub(crate) struct SigningLimits {
    per_principal: RateLimit,
    /// One signature is computed at a time, so that the other cores stay free for reads and consensus.
    turn: Arc<Semaphore>,
    /// The hashes of the latest revocation lists, and this node's parts for them. All servers request the same lists.
    crl_parts: Mutex<VecDeque<(Hash, Bytes)>>,
}

impl SigningLimits {
    pub(crate) fn new() -> Self {
        Self {
            per_principal: RateLimit::new(SIGNATURE_BURST, SIGNATURE_INTERVAL),
            turn: Arc::new(Semaphore::new(1)),
            crl_parts: Mutex::default(),
        }
    }

    /// Counts one signature against the rate limit of `principal`.
    pub(crate) fn charge(&self, principal: PrincipalId) -> Result<(), v1::Error> {
        let id = u128::from_be_bytes(principal.0);
        if self.per_principal.take((id >> 64) as u64 ^ id as u64) {
            return Ok(());
        }
        let message = format!("a principal gets {SIGNATURE_BURST} signatures at once, and then ten a second");
        Err(error(
            Code::Overloaded,
            message,
            "use each token or certificate until it expires",
        ))
    }

    fn cached_crl_part(&self, crl_hash: &Hash) -> Option<Bytes> {
        let parts = self.crl_parts.lock();
        let entry = parts.iter().find(|(hash, _)| hash == crl_hash);
        entry.map(|(_, part)| part.clone())
    }

    fn cache_crl_part(&self, crl_hash: Hash, part: Bytes) {
        let mut parts = self.crl_parts.lock();
        parts.push_front((crl_hash, part));
        parts.truncate(PUBLISHED_KEYS_MAX);
    }

    /// Waits until no other signature is being computed, but no longer than `time_left`.
    async fn wait_for_turn(&self, time_left: Duration) -> Result<OwnedSemaphorePermit, v1::Error> {
        let turn = tokio::time::timeout(time_left, Arc::clone(&self.turn).acquire_owned()).await;
        turn.ok().and_then(Result::ok).ok_or_else(overloaded_error)
    }
}

fn overloaded_error() -> v1::Error {
    error(
        Code::Overloaded,
        "the node did not get to this signature in time",
        "try again after a pause",
    )
}

/// Returns the part of the token settings that programs need: the keys with which they verify tokens, and the names of
/// the audiences at which they may act for people.
fn public_authorities(context: &DecisionContext<'_>) -> Result<v1::AuthoritiesReply, Fault> {
    let mut tokens = signing_keys::token_authority(context.view)?;
    tokens.keys.retain(|key| key.published_ms != 0);
    tokens.keys.iter_mut().for_each(|key| key.dealer.clear());
    let audiences = audiences::all(context.view)?.audiences.into_iter();
    let audiences = audiences
        .filter_map(|stored| stored.audience)
        .filter(|audience| audience.for_people);
    let name_only = |audience: v1::Audience| v1::StoredAudience {
        audience: Some(v1::Audience {
            name: audience.name,
            for_people: true,
            ..v1::Audience::default()
        }),
        revision: 0,
    };
    Ok(v1::AuthoritiesReply {
        tokens: Some(tokens),
        audiences: Some(v1::Audiences {
            audiences: audiences.map(name_only).collect(),
            last_removal: 0,
        }),
        state_index: context.state_index,
    })
}

impl RequestContext<'_> {
    /// Returns the signing keys and the audiences.
    pub(crate) async fn authorities(&self, request: v1::AuthoritiesRequest) -> Answer {
        self.wait_until_current(request.min_index).await?;
        if request.public {
            let reply = self.with_caller(|context, _| public_authorities(context))?;
            return Ok(response::Result::Authorities(reply));
        }
        let reply = self.as_operator_or(Action::ReadPolicy, |context| {
            let mut tokens = signing_keys::token_authority(context.view)?;
            for key in &mut tokens.keys {
                key.confirmed_seats = signing_keys::confirmed_seats(context.view, key)?;
            }
            Ok(v1::AuthoritiesReply {
                tokens: Some(tokens),
                audiences: Some(audiences::all(context.view)?),
                state_index: context.state_index,
            })
        });
        Ok(response::Result::Authorities(reply.await?))
    }

    /// Decides on a request for a token, records the decision, and returns this node's partial signature.
    pub(crate) async fn issue(&self, request: v1::IssueRequest) -> Answer {
        let decide = |context: &DecisionContext<'_>| Ok(vec![gate::decide_issue(context, &self.asker(), &request)?]);
        self.sign_if_permitted(0, decide).await
    }

    /// Records the decisions of `decide`, and returns this node's partial signature if the last of them allows one. The
    /// node first applies the log up to `min_index`.
    pub(crate) async fn sign_if_permitted(
        &self,
        min_index: u64,
        decide: impl Fn(&DecisionContext<'_>) -> Result<Vec<Ruling>, Fault>,
    ) -> Answer {
        let member = self.member;
        let deadline = Deadline::start(member.host.boot_ms());
        catch_up(member, min_index, deadline, None).await?;
        let mut rulings = self.with_context(&decide)?;
        if let Some(principal) = rulings.last().and_then(Ruling::credential_holder) {
            member.signing_limits.charge(principal)?;
        }
        loop {
            let permit = self.record_signing_decisions(rulings).await?;
            let time_left = Duration::from_millis(deadline.remaining_ms(member.host.boot_ms()));
            let turn = member.signing_limits.wait_for_turn(time_left).await?;

            // A suspension or a new key may have been applied in the meantime. A different decision is recorded too.
            rulings = self.with_context(&decide)?;
            if rulings.last().is_some_and(|second| permit.is_confirmed_by(second)) {
                let grant = SigningGrant::new(permit, deadline, member.host.boot_ms());
                return signed_reply(member, grant.map_err(|_| overloaded_error())?, turn).await;
            }
            if !deadline.is_in_time(member.host.boot_ms()) {
                return Err(overloaded_error());
            }
        }
    }

    /// Writes all decisions to the audit log. Returns the permit if they allow a signature, and otherwise a refusal.
    pub(crate) async fn record_signing_decisions(&self, rulings: Vec<Ruling>) -> Result<SigningPermit, v1::Error> {
        let recordings = rulings
            .into_iter()
            .map(|ruling| self.member.releases.record_decision(ruling));
        let mut permit = None;
        let mut refusals = Vec::new();
        for recorded in join_all(recordings).await {
            match recorded? {
                Recorded::MaySign(signing_permit, _) => permit = Some(signing_permit),
                Recorded::Refused(refusal, receipt) => refusals.push((refusal, receipt)),
                Recorded::Permitted(..) | Recorded::Answered(..) => {}
            }
        }
        // Waiting for an approval is pointless if another path is denied.
        let refusal = refusals
            .into_iter()
            .min_by_key(|(refusal, _)| refusal.approvals_missing > 0);
        if let Some((refusal, receipt)) = refusal {
            count(&self.member.counters.denials);
            return Err(refusal_error(refusal, &receipt));
        }
        permit.ok_or_else(|| error(Code::Internal, "unexpected decision on a signature", ""))
    }
}

/// Returns whether this unsealed node cannot unwrap its share of a key that signs, or is about to. A
/// retired CA key still signs its revocation list.
pub(crate) fn lacks_key_share(member: &Member) -> bool {
    let Some(holder) = member.holder.load_full() else {
        return false;
    };
    let reader = member.store.reader();
    let view = ViewAdapter::new(&reader);
    let check = || -> Result<bool, CheckFault> {
        let mut keys = signing_keys::token_authority(&view)?.keys;
        keys.retain(|key| key.retired_ms == 0);
        keys.extend(ca_keys::authority(&view)?.keys);
        for key in keys.iter().filter(|key| key.published_ms != 0) {
            let carrier = signing_keys::carrier(&view, key)?;
            if !own_fragment(member, &holder, &carrier)?.is_some_and(|at_rest| holder.may_confirm(&carrier, &at_rest)) {
                return Ok(true);
            }
        }
        Ok(false)
    };
    check().unwrap_or_else(|fault| {
        tracing::error!(%fault, "failed to read a key share");
        true
    })
}

/// Returns the reply with the document of `grant`, and this node's partial signature of it.
async fn signed_reply(member: &Member, grant: SigningGrant, turn: OwnedSemaphorePermit) -> Answer {
    let x509_reply = |unsigned, part| {
        let unsigned = Some(unsigned);
        response::Result::X509(v1::X509Reply { unsigned, part })
    };
    Ok(match grant.document().clone() {
        Document::Token(token) => response::Result::Issue(v1::IssueReply {
            token: Some(token),
            part: sign(member, grant, turn).await?,
        }),
        Document::Certificate(certificate) => x509_reply(certificate, sign(member, grant, turn).await?),
        Document::Crl(crl) => {
            let crl_hash = sha256(&crl.to_be_signed);
            if let Some(part) = member.signing_limits.cached_crl_part(&crl_hash) {
                return Ok(x509_reply(crl, part));
            }
            let part = sign(member, grant, turn).await?;
            member.signing_limits.cache_crl_part(crl_hash, part.clone());
            x509_reply(crl, part)
        }
    })
}

/// Computes this node's partial signature on a thread that serves no requests, and then gives up `turn`.
async fn sign(member: &Member, grant: SigningGrant, turn: OwnedSemaphorePermit) -> Result<Bytes, v1::Error> {
    let node = member.node;
    let holder = member.holder.load_full();
    let holder = holder.ok_or_else(|| error(Code::Sealed, format!("node {node} is sealed"), ""))?;
    let subcommand = match grant.document() {
        Document::Token(_) => "token",
        Document::Certificate(_) | Document::Crl(_) => "ca",
    };
    let no_share_error = || {
        let next =
            format!("wait until symbolon status shows no missing fragments; if it stays: symbolon {subcommand} rekey");
        let message = format!("node {node} holds no valid share of the signing key");
        error(Code::NoValidFragment, message, &next)
    };
    let stored_fragment = own_fragment(member, &holder, grant.carrier()).map_err(|fault| {
        tracing::error!(%fault, "failed to read a local fragment");
        error(Code::Internal, "the node cannot read its key share", "ask another node")
    })?;
    let at_rest = stored_fragment.ok_or_else(no_share_error)?;

    let signing = tokio::task::spawn_blocking(move || {
        let _turn = turn;
        with_low_priority(move || holder.sign(grant, &at_rest))
    });
    let result = signing.await.ok().flatten();
    let result = result.ok_or_else(|| error(Code::Internal, "the node cannot sign", "ask another node"))?;
    let part = result.map_err(|_| no_share_error())?;
    #[cfg(feature = "sabotage")]
    let part = crate::sabotage::signature_part(part);
    Ok(part.into())
}

/// Runs `work` on a new thread that yields the processor to reads and consensus. It cannot use a pool's thread, because
/// only root can raise a priority again. Returns `None` if the thread fails.
fn with_low_priority<T: Send + 'static>(work: impl FnOnce() -> T + Send + 'static) -> Option<T> {
    let thread = std::thread::Builder::new().name("signing".to_owned()).spawn(|| {
        // On Linux, this affects only the calling thread.
        if let Err(error) = rustix::process::nice(SIGNING_NICENESS) {
            tracing::debug!(%error, "signing at normal priority");
        }
        work()
    });
    let thread = thread.inspect_err(|error| tracing::error!(%error, "failed to start a thread for signing"));
    thread.ok()?.join().ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_signing_thread_has_a_lower_priority() {
        let niceness = || rustix::process::getpriority_process(None).unwrap();
        let before = niceness();
        assert_eq!(with_low_priority(niceness), Some((before + SIGNING_NICENESS).min(19)));
        assert_eq!(niceness(), before);
    }

    #[test]
    fn a_principal_that_exceeds_its_rate_does_not_limit_another() {
        let limits = SigningLimits::new();
        let [greedy, other] = [1_u128, 2].map(|id| PrincipalId(id.to_be_bytes()));
        for _ in 0..SIGNATURE_BURST {
            limits.charge(greedy).unwrap();
        }
        let refusal = (0..SIGNATURE_BURST).find_map(|_| limits.charge(greedy).err());
        assert_eq!(refusal.unwrap().code, Code::Overloaded as u32);
        limits.charge(other).unwrap();
    }
}
