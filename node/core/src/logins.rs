//! Logins with a platform's token, and what operators see of the platforms.

use crate::answers::{Answer, Answering};
use crate::member::{count, error};
use std::sync::Arc;
use std::time::Duration;
use symbolon_custody::gate::{self, Asker, Refusal};
use symbolon_custody::login::{Login, NotIn, log_in};
use symbolon_policy::Action;
use symbolon_state::issuers;
use symbolon_wire::Code;
use symbolon_wire::v1::{self, response};

/// How long a login waits for a new key of its platform, and how often it looks. A stranger's connection that asks for
/// nothing else ends after 10 s.
const NEW_KEY_WITHIN: Duration = Duration::from_secs(8);
const LOOK_EVERY: Duration = Duration::from_millis(100);

impl Answering<'_> {
    /// Logs a job in until its token expires.
    pub(crate) async fn log_in(&self, request: v1::LoginRequest) -> Answer {
        self.fresh(0).await?;
        let until = tokio::time::Instant::now() + NEW_KEY_WITHIN;
        loop {
            let judged = self.on_scene(|scene| log_in(scene, &self.member.roster, &self.client.key, &request.token))?;
            match judged {
                Ok(login) => {
                    let reply = v1::LoginReply {
                        name: login.name().to_owned(),
                        expires_ms: login.expires_ms(),
                        claims: login.note().to_owned(),
                    };
                    self.client.login.store(Some(Arc::new(login)));
                    return Ok(response::Result::Login(reply));
                }
                // The platform may have just begun to use it: all nodes fetch its keys now.
                Err(NotIn::NewKey { issuer, refusal }) => {
                    self.member.fetching.want(&issuer);
                    if tokio::time::Instant::now() >= until {
                        return self.refused(None, refusal).await;
                    }
                    tokio::time::sleep(LOOK_EVERY).await;
                }
                Err(NotIn::Refused(refusal)) => return self.refused(None, refusal).await,
                Err(NotIn::Unnamed { login, refusal }) => return self.refused(Some(&login), refusal).await,
            }
        }
    }

    /// Anybody can cause such refusals, so the node records only as many as of unregistered keys.
    async fn refused(&self, login: Option<&Login>, refusal: Refusal) -> Answer {
        if !self.member.strangers.take(0) {
            count(&self.member.counters.denials);
            let told = error(refusal.code, refusal.message, refusal.next);
            return Err(v1::Error {
                because: refusal.because,
                ..told
            });
        }
        let asker = Asker { login, ..self.asker() };
        let ruling = self.on_scene(|scene| Ok(gate::refuse_login(scene, &asker, refusal)))?;
        self.record(ruling).await?;
        Err(error(Code::Internal, "a refusal is no answer", ""))
    }

    /// The accepted platforms.
    pub(crate) async fn issuers(&self, request: v1::IssuersRequest) -> Answer {
        self.fresh(request.min_index).await?;
        let threshold = self.member.roster.threshold;
        let reply = self.as_operator_or(Action::ReadPolicy, |scene| {
            let all = issuers::all(scene.view)?;
            let present = all.into_iter().filter(|one| !one.removed);
            Ok(v1::IssuersReply {
                issuers: present
                    .map(|one| v1::Issuer {
                        trusted: one.trusted(threshold),
                        revision: one.revision,
                        set: Some(one.set),
                    })
                    .collect(),
                state_index: scene.state_index,
            })
        });
        Ok(response::Result::Issuers(reply.await?))
    }
}
