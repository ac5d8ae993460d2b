//! Logins with an OIDC token, and the list of issuers that operators see.

use crate::answers::{Answer, Answering};
use crate::member::{count, error};
use std::sync::Arc;
use std::time::Duration;
use symbolon_custody::gate::{self, Asker, Refusal};
use symbolon_custody::login::{Login, LoginRefusal, log_in};
use symbolon_policy::Action;
use symbolon_state::issuers;
use symbolon_wire::Code;
use symbolon_wire::v1::{self, response};

/// How long a login waits for a new key of its issuer. The connection of an unregistered client that sends no other
/// request is closed after 10 s.
const NEW_KEY_TIMEOUT: Duration = Duration::from_secs(8);
/// How often a waiting login checks for the new key.
const POLL_INTERVAL: Duration = Duration::from_millis(100);

impl Answering<'_> {
    /// Logs a job in until its token expires.
    pub(crate) async fn log_in(&self, request: v1::LoginRequest) -> Answer {
        self.fresh(0).await?;
        let deadline = tokio::time::Instant::now() + NEW_KEY_TIMEOUT;
        loop {
            let result =
                self.with_scene(|scene| log_in(scene, &self.member.roster, &self.client.key, &request.token))?;
            match result {
                Ok(login) => {
                    let reply = v1::LoginReply {
                        name: login.name().to_owned(),
                        expires_ms: login.expires_ms(),
                        claims: login.note().to_owned(),
                    };
                    self.client.login.store(Some(Arc::new(login)));
                    return Ok(response::Result::Login(reply));
                }
                // The issuer may have just begun to use this key, so all nodes fetch its keys now.
                Err(LoginRefusal::NewKey { issuer, refusal }) => {
                    self.member.key_fetcher.request_fetch(&issuer);
                    if tokio::time::Instant::now() >= deadline {
                        return self.deny_login(None, refusal).await;
                    }
                    tokio::time::sleep(POLL_INTERVAL).await;
                }
                Err(LoginRefusal::Refused(refusal)) => return self.deny_login(None, refusal).await,
                Err(LoginRefusal::Unnamed { login, refusal }) => return self.deny_login(Some(&login), refusal).await,
            }
        }
    }

    /// Denies a login. Anybody can cause such denials, so they share the rate limit on recording denials of
    /// unregistered keys.
    async fn deny_login(&self, login: Option<&Login>, refusal: Refusal) -> Answer {
        if !self.member.strangers.take(0) {
            count(&self.member.counters.denials);
            let base_error = error(refusal.code, refusal.message, refusal.next);
            return Err(v1::Error {
                because: refusal.because,
                ..base_error
            });
        }
        let asker = Asker { login, ..self.asker() };
        let ruling = self.with_scene(|scene| Ok(gate::refuse_login(scene, &asker, refusal)))?;
        self.record(ruling).await?;
        Err(error(Code::Internal, "a refusal is no answer", ""))
    }

    /// Returns the accepted OIDC issuers.
    pub(crate) async fn issuers(&self, request: v1::IssuersRequest) -> Answer {
        self.fresh(request.min_index).await?;
        let threshold = self.member.roster.threshold;
        let reply = self.as_operator_or(Action::ReadPolicy, |scene| {
            let all = issuers::all(scene.view)?;
            let present = all.into_iter().filter(|issuer| !issuer.removed);
            Ok(v1::IssuersReply {
                issuers: present
                    .map(|issuer| v1::Issuer {
                        trusted: issuer.trusted(threshold),
                        revision: issuer.revision,
                        set: Some(issuer.set),
                    })
                    .collect(),
                state_index: scene.state_index,
            })
        });
        Ok(response::Result::Issuers(reply.await?))
    }
}
