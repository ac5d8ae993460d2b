//! Answers requests for tokens, and for the list of signing keys and audiences (docs/specs/signing.md).

use crate::answers::{Answer, RequestContext};
use crate::fragments::{CheckFault, own_fragment};
use crate::machine::ViewAdapter;
use crate::member::{Member, count, error};
use crate::release::catch_up;
use std::sync::Arc;
use std::time::Duration;
use symbolon_consensus::RateLimit;
use symbolon_custody::freshness::Deadline;
use symbolon_custody::gate::{self, Recorded, Ruling, SigningGrant, SigningPermit};
use symbolon_custody::replies::refusal_error;
use symbolon_policy::Action;
use symbolon_state::{audiences, signing_keys};
use symbolon_wire::Code;
use symbolon_wire::ids::PrincipalId;
use symbolon_wire::v1::{self, response};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

/// The number of tokens that one principal may request at once.
const TOKEN_BURST: u32 = 100;
/// The time after which a principal may request one more token.
const TOKEN_INTERVAL: Duration = Duration::from_millis(100);

/// The limits on the processor time that a node spends on signatures, each of which takes several milliseconds.
pub(crate) struct SigningLimits {
    per_principal: RateLimit,
    /// One signature is computed at a time, so that the other cores stay free for reads and consensus.
    turn: Arc<Semaphore>,
}

impl SigningLimits {
    pub(crate) fn new() -> Self {
        Self {
            per_principal: RateLimit::new(TOKEN_BURST, TOKEN_INTERVAL),
            turn: Arc::new(Semaphore::new(1)),
        }
    }

    /// Counts one token against the rate limit of `principal`.
    fn charge(&self, principal: PrincipalId) -> Result<(), v1::Error> {
        let id = u128::from_be_bytes(principal.0);
        if self.per_principal.take((id >> 64) as u64 ^ id as u64) {
            return Ok(());
        }
        let message = format!("a principal gets {TOKEN_BURST} tokens at once, and then ten a second");
        Err(error(Code::Overloaded, message, "use each token until it expires"))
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
        "the node did not get to this token in time",
        "try again after a pause",
    )
}

impl RequestContext<'_> {
    /// Returns the signing keys and the audiences.
    pub(crate) async fn authorities(&self, request: v1::AuthoritiesRequest) -> Answer {
        self.wait_until_current(request.min_index).await?;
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
        let member = self.member;
        let deadline = Deadline::start(member.host.boot_ms());
        catch_up(member, 0, deadline, None).await?;
        let decide = || self.with_context(|context| gate::decide_issue(context, &self.asker(), &request));
        let mut ruling = decide()?;
        if let Some(principal) = ruling.token_holder() {
            member.signing_limits.charge(principal)?;
        }
        loop {
            let permit = self.record_signing_decision(ruling).await?;
            let time_left = Duration::from_millis(deadline.remaining_ms(member.host.boot_ms()));
            let turn = member.signing_limits.wait_for_turn(time_left).await?;

            // A suspension or a new key may have been applied in the meantime. A different decision is recorded too.
            let second_ruling = decide()?;
            if permit.is_confirmed_by(&second_ruling) {
                let grant = SigningGrant::new(permit, deadline, member.host.boot_ms());
                let reply = sign(member, grant.map_err(|_| overloaded_error())?, turn).await?;
                return Ok(response::Result::Issue(reply));
            }
            ruling = second_ruling;
        }
    }

    /// Writes the decision to the audit log. Returns the permit if it allows a token, and otherwise the refusal.
    async fn record_signing_decision(&self, ruling: Ruling) -> Result<SigningPermit, v1::Error> {
        match self.member.releases.record_decision(ruling).await? {
            Recorded::MaySign(permit, _) => Ok(permit),
            Recorded::Refused(refusal, receipt) => {
                count(&self.member.counters.denials);
                Err(refusal_error(refusal, &receipt))
            }
            Recorded::Permitted(..) | Recorded::Answered(..) => {
                Err(error(Code::Internal, "unexpected decision on a token", ""))
            }
        }
    }
}

/// Returns whether this unsealed node cannot unwrap its share of a key that signs tokens, or is about to.
pub(crate) fn lacks_key_share(member: &Member) -> bool {
    let Some(holder) = member.holder.load_full() else {
        return false;
    };
    let reader = member.store.reader();
    let view = ViewAdapter::new(&reader);
    let check = || -> Result<bool, CheckFault> {
        let keys = signing_keys::token_authority(&view)?.keys;
        for key in keys.iter().filter(|key| key.published_ms != 0 && key.retired_ms == 0) {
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

/// Computes this node's partial signature on a thread that serves no requests, and then gives up `turn`.
async fn sign(member: &Member, grant: SigningGrant, turn: OwnedSemaphorePermit) -> Result<v1::IssueReply, v1::Error> {
    let node = member.node;
    let holder = member.holder.load_full();
    let holder = holder.ok_or_else(|| error(Code::Sealed, format!("node {node} is sealed"), ""))?;
    let no_share_error = || {
        let next = "wait until symbolon status shows no missing fragments; if it stays: symbolon token rekey";
        error(
            Code::NoValidFragment,
            format!("node {node} holds no valid share of the token key"),
            next,
        )
    };
    let stored_fragment = own_fragment(member, &holder, grant.carrier()).map_err(|fault| {
        tracing::error!(%fault, "failed to read a local fragment");
        error(Code::Internal, "the node cannot read its key share", "ask another node")
    })?;
    let at_rest = stored_fragment.ok_or_else(no_share_error)?;

    let token = grant.token().clone();
    let signing = tokio::task::spawn_blocking(move || {
        let _turn = turn;
        holder.sign(grant, &at_rest)
    });
    let result = signing.await;
    let result = result.map_err(|_| error(Code::Internal, "the node cannot sign", "ask another node"))?;
    let part = result.map_err(|_| no_share_error())?;
    #[cfg(feature = "sabotage")]
    let part = crate::sabotage::signature_part(part);
    Ok(v1::IssueReply {
        token: Some(token),
        part: part.into(),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_principal_that_exceeds_its_rate_does_not_limit_another() {
        let limits = SigningLimits::new();
        let [greedy, other] = [1_u128, 2].map(|id| PrincipalId(id.to_be_bytes()));
        for _ in 0..TOKEN_BURST {
            limits.charge(greedy).unwrap();
        }
        let refusal = (0..TOKEN_BURST).find_map(|_| limits.charge(greedy).err());
        assert_eq!(refusal.unwrap().code, Code::Overloaded as u32);
        limits.charge(other).unwrap();
    }
}
