//! `notify --suspend-as`: suspends agents with an identity that may do nothing else.

use std::collections::BTreeMap;
use std::path::Path;
use std::time::{Duration, Instant};

use symbolon_audit::events::sanitize;
use symbolon_baseline::{SUSPENSION_REASON, Suspect};
use symbolon_cli_common::failure::{Error, usage};
use symbolon_cli_common::long_running;
use symbolon_cli_common::output::{printable, say};
use symbolon_cli_common::settings::Settings;
use symbolon_client::{Client, Code};
use symbolon_policy::Action;
use symbolon_wire::rights::POLICY_SUSPENSION_MINUTES_MAX;
use tokio::time::timeout;

use super::least_privilege::check_permissions;

/// A suspension is renewed after this time if the new network keeps calling.
const RENEWAL_INTERVAL: Duration = Duration::from_secs(30 * 60);
/// The time within which a suspension's audit entries arrive. Until then, its cause still looks new.
const SETTLING_TIME: Duration = Duration::from_secs(10);
/// The pause after the nodes have denied a suspension.
const DENIAL_PAUSE: Duration = Duration::from_secs(60);
/// The time limit for one attempt, which delays the notification.
const ATTEMPT_TIMEOUT: Duration = Duration::from_secs(10);

/// The last attempt to suspend an agent that the nodes have answered.
#[derive(Clone, Copy)]
enum Attempt {
    Suspended(Instant),
    Denied(Instant),
}

/// The connection of the identity that suspends agents.
pub(super) struct Responder {
    client: Client,
    attempts: BTreeMap<String, Attempt>,
}

impl Responder {
    /// Connects with the identity in the file at `identity`. `auditor` checks that it may suspend, and nothing else.
    pub(super) async fn connect(auditor: &Client, identity: &Path, settings: &Settings) -> Result<Self, Error> {
        let client = long_running::connect(&settings.with_identity(identity)).await?;
        if check_permissions(auditor, &client, &[Action::Suspend], "a responder must only suspend")
            .await?
            .is_empty()
        {
            let name = client.identity().name();
            return Err(usage(format!("no policy lets {name} suspend agents"))
                .next(format!("symbolon allow {name} --suspend GROUP --expires 365d")));
        }
        Ok(Self {
            client,
            attempts: BTreeMap::new(),
        })
    }

    /// Suspends an agent unless that was just tried. Returns a description of the attempt for a notification, in which
    /// `NAME` stands for the agent.
    pub(super) async fn respond(&mut self, agent: &str, suspect: Suspect) -> Option<String> {
        self.attempts.retain(|_, attempt| match attempt {
            Attempt::Suspended(time) => time.elapsed() < RENEWAL_INTERVAL,
            Attempt::Denied(time) => time.elapsed() < DENIAL_PAUSE,
        });
        match self.attempts.get(agent) {
            Some(Attempt::Suspended(time)) if !suspect.is_repeat && time.elapsed() >= SETTLING_TIME => {}
            Some(_) => return None,
            None => {}
        }
        let reason = format!("{SUSPENSION_REASON} {}", suspect.network);
        let suspension = self.client.suspend(agent, POLICY_SUSPENSION_MINUTES_MAX, &reason);
        let result = timeout(ATTEMPT_TIMEOUT, suspension).await;
        match result.unwrap_or_else(|_| Err(Error::new(Code::Timeout, "the nodes did not answer in time"))) {
            Ok(_) => {
                self.attempts
                    .insert(agent.to_owned(), Attempt::Suspended(Instant::now()));
                say(&printable(&format!("suspended {agent} for an hour: it {reason}")));
                Some(
                    "It is suspended for an hour, and again if that network keeps calling. If its key was stolen, \
                     replace the secrets that it read, and its key: symbolon agent rekey NAME NEW-KEY.pub. After that, \
                     or if it has only moved: symbolon agent resume NAME"
                        .to_owned(),
                )
            }
            Err(error) => {
                if error.code.exit() != Code::Timeout.exit() {
                    self.attempts.insert(agent.to_owned(), Attempt::Denied(Instant::now()));
                }
                say(&printable(&format!(
                    "warning: {agent} was not suspended: {}",
                    error.message
                )));
                let cause = sanitize(&error.message);
                Some(format!(
                    "It was not suspended: {cause}. To suspend it: symbolon agent suspend NAME"
                ))
            }
        }
    }
}
