//! Logins with an OIDC token, and the list of issuers that operators see.

use crate::answers::{Answer, RequestContext};
use crate::member::{count, error};
use std::sync::Arc;
use std::time::Duration;
use symbolon_custody::gate::{self, Refusal, Requester};
use symbolon_custody::login::{Login, LoginRefusal, log_in};
use symbolon_policy::Action;
use symbolon_state::issuers;
use symbolon_wire::Code;
use symbolon_wire::v1::{self, response};

/// How long an OIDC login waits for the cluster to trust a new signing key of its issuer. The connection of an
/// unregistered client that sends no other request is closed after 10 s.
const NEW_KEY_TIMEOUT: Duration = Duration::from_secs(8);
/// How often a waiting OIDC login checks whether its issuer's new signing key is trusted.
const POLL_INTERVAL: Duration = Duration::from_millis(100);

impl RequestContext<'_> {
    /// Verifies a job's OIDC token, and logs the connection in until the token expires.
    pub(crate) async fn log_in(&self, request: v1::LoginRequest) -> Answer {
        self.wait_until_current(0).await?;
        let deadline = tokio::time::Instant::now() + NEW_KEY_TIMEOUT;
        loop {
            let result =
                self.with_context(|context| log_in(context, &self.member.roster, &self.client.key, &request.token))?;
            match result {
                Ok(login) => {
                    let reply = v1::LoginReply {
                        name: login.name().to_owned(),
                        expires_ms: login.expires_ms(),
                        claims: login.claims_summary().to_owned(),
                    };
                    self.client.login.store(Some(Arc::new(login)));
                    return Ok(response::Result::Login(reply));
                }
                // The issuer may have just begun to use this key, so all nodes fetch its keys now.
                Err(LoginRefusal::UnknownSigningKey { issuer, refusal }) => {
                    self.member.key_fetcher.request_fetch(&issuer);
                    if tokio::time::Instant::now() >= deadline {
                        return self.deny_login(None, refusal).await;
                    }
                    tokio::time::sleep(POLL_INTERVAL).await;
                }
                Err(LoginRefusal::Refused(refusal)) => return self.deny_login(None, refusal).await,
                Err(LoginRefusal::NoPolicy { login, refusal }) => return self.deny_login(Some(&login), refusal).await,
            }
        }
    }

    /// Denies a login with an OIDC token, and records the denial in the audit log if the rate limit allows. Anybody can
    /// cause such denials, so they share that limit with denials of unregistered keys.
    async fn deny_login(&self, login: Option<&Login>, refusal: Refusal) -> Answer {
        if !self.member.unregistered_denial_limit.take(0) {
            count(&self.member.counters.denials);
            let base_error = error(refusal.code, refusal.message, refusal.next);
            return Err(v1::Error {
                because: refusal.because,
                ..base_error
            });
        }
        let asker = Requester { login, ..self.asker() };
        let ruling = self.with_context(|context| Ok(gate::refuse_login(context, &asker, refusal)))?;
        self.record(ruling).await?;
        Err(error(Code::Internal, "a denial was recorded as allowed", ""))
    }

    /// Returns the accepted OIDC issuers.
    pub(crate) async fn issuers(&self, request: v1::IssuersRequest) -> Answer {
        self.wait_until_current(request.min_index).await?;
        let threshold = self.member.roster.threshold;
        let reply = self.as_operator_or(Action::ReadPolicy, |context| {
            let all_issuers = issuers::all(context.view)?;
            let active_issuers = all_issuers.into_iter().filter(|issuer| !issuer.removed);
            Ok(v1::IssuersReply {
                issuers: active_issuers
                    .map(|issuer| v1::Issuer {
                        trusted: issuer.trusted_keys(threshold),
                        revision: issuer.revision,
                        set: Some(issuer.config),
                    })
                    .collect(),
                state_index: context.state_index,
            })
        });
        Ok(response::Result::Issuers(reply.await?))
    }
}
