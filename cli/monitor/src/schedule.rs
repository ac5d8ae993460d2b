//! Decides when the monitor fetches each kind of data.
//!
//! The nodes log some requests. Those are repeated only when the user opens a page or the logs show a change. A denied
//! request is not repeated until the permissions may have changed.

use std::sync::Arc;
use std::time::Duration;

use symbolon_client::Error;
use symbolon_gateway::overdue;
use symbolon_wire::certificates::CERTS_FOLDER;
use symbolon_wire::signing::TOKENS_FOLDER;
use tokio::time::Instant;

use crate::activity::WINDOW_MS;
use crate::changes::Changes;
use crate::nodes::{self, Answer};
use crate::restore::{ClusterRestore, confirmed_ms};
use crate::snapshot::Snapshot;

/// The monitor stops making requests when nobody has asked for a snapshot for this long.
pub(crate) const IDLE_AFTER: Duration = Duration::from_secs(10);
/// The interval between requests that the nodes do not log.
pub(crate) const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// The interval between reads of the logs by somebody who is not an operator. Each such read adds an entry.
pub(crate) const AUDITOR_POLL_INTERVAL: Duration = Duration::from_secs(10);
/// The interval between requests for active approvals, for which a node looks at every principal.
const HOLDERS_INTERVAL: Duration = Duration::from_secs(3);
/// The interval between requests for an operator's principals and policies, in case the logs missed a change.
const REGISTRY_INTERVAL: Duration = Duration::from_secs(30);
/// The shortest interval between requests for certificates, which agents may get many times a second.
const CERTIFICATES_INTERVAL_MIN: Duration = Duration::from_secs(2);
/// The interval between checks of the keys for JWTs, which contact the issuer's web server.
const TOKENS_INTERVAL: Duration = Duration::from_secs(600);
/// When a page is opened, data that is older than this is fetched again.
const FRESH_FOR: Duration = Duration::from_secs(10);
/// When a page is opened, a denied request is repeated if the denial is older than this.
const DENIAL_LASTS: Duration = Duration::from_secs(300);

/// A kind of data that is fetched separately.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Topic {
    Status,
    Logs,
    Attempts,
    Holders,
    /// Operators, principals and policies.
    Registry,
    Certificates,
    Overdue,
    Tokens,
}

const TOPIC_COUNT: usize = Topic::Tokens as usize + 1;

/// The progress of one topic's requests.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct Schedule {
    /// When the last request started.
    pub(crate) started: Option<Instant>,
    /// When the last request that has finished was started.
    pub(crate) finished: Option<Instant>,
    /// Whether the data is known to have changed since.
    pub(crate) is_outdated: bool,
}

/// The snapshot, and the times that decide what to fetch next.
#[derive(Debug)]
pub(crate) struct State {
    pub(crate) snapshot: Snapshot,
    schedules: [Schedule; TOPIC_COUNT],
    /// How far the nodes' clocks are ahead of this machine's, in milliseconds.
    pub(crate) clock_offset_ms: i64,
    pub(crate) last_demand: Instant,
    /// When the monitor last started, or resumed after being idle.
    pub(crate) active_since: Instant,
    /// When the user last opened a page.
    pub(crate) last_page: Instant,
    /// Whether the logs may have approvals or suspensions that were not read.
    pub(crate) is_history_outdated: bool,
    /// When the whole cluster was last restored, in Unix milliseconds, or 0.
    pub(crate) restored_ms: u64,
    /// When the viewer's permissions may last have changed.
    permissions_changed: Option<Instant>,
}

impl State {
    pub(crate) fn new(snapshot: Snapshot) -> Self {
        let now = Instant::now();
        Self {
            snapshot,
            schedules: Default::default(),
            clock_offset_ms: 0,
            last_demand: now,
            active_since: now,
            last_page: now,
            is_history_outdated: false,
            restored_ms: 0,
            permissions_changed: None,
        }
    }

    fn schedule(&self, topic: Topic) -> Schedule {
        self.schedules.get(topic as usize).copied().unwrap_or_default()
    }

    pub(crate) fn change_schedule(&mut self, topic: Topic, change: impl FnOnce(&mut Schedule)) {
        self.schedules.get_mut(topic as usize).map(change).unwrap_or_default();
    }

    pub(crate) fn mark_outdated(&mut self, topic: Topic) {
        self.change_schedule(topic, |schedule| schedule.is_outdated = true);
    }

    fn is_denied(&self, topic: Topic) -> bool {
        let snapshot = &self.snapshot;
        match topic {
            Topic::Logs => snapshot.activity.is_denied(),
            Topic::Attempts => snapshot.attempts.is_denied(),
            Topic::Registry | Topic::Certificates => snapshot.principals.is_denied(),
            Topic::Overdue => snapshot.overdue.is_denied(),
            Topic::Status | Topic::Holders | Topic::Tokens => false,
        }
    }

    /// Returns whether a topic's data should be fetched now.
    pub(crate) fn is_due(&self, topic: Topic) -> bool {
        let schedule = self.schedule(topic);
        let snapshot = &self.snapshot;
        // Wait to learn whether the viewer may see these at all.
        if matches!(topic, Topic::Certificates | Topic::Tokens) && snapshot.principals.value().is_none() {
            return false;
        }
        let Some(started) = schedule.started else { return true };
        let age = started.elapsed();
        let was_opened_after = |pause: Duration| self.last_page > started + pause;
        if self.is_denied(topic) {
            return self.permissions_changed > Some(started) || was_opened_after(DENIAL_LASTS);
        }
        let needs_retry = |error: Option<&Error>| error.is_some() && age >= FRESH_FOR;
        match topic {
            Topic::Status | Topic::Attempts => age >= POLL_INTERVAL,
            Topic::Logs if snapshot.is_operator => age >= POLL_INTERVAL,
            Topic::Logs => age >= AUDITOR_POLL_INTERVAL,
            Topic::Holders => schedule.is_outdated || age >= HOLDERS_INTERVAL,
            Topic::Registry => {
                schedule.is_outdated
                    || was_opened_after(FRESH_FOR)
                    || needs_retry(snapshot.principals.error().or(snapshot.policies.error()))
                    || snapshot.is_operator && age >= REGISTRY_INTERVAL
            }
            Topic::Certificates => {
                schedule.is_outdated && age >= CERTIFICATES_INTERVAL_MIN
                    || was_opened_after(FRESH_FOR)
                    || needs_retry(snapshot.certificates.error())
            }
            Topic::Overdue => {
                // The nodes log this request for operators too, so rely on the logs to show a change, if they can.
                let follows_logs = snapshot
                    .activity
                    .value()
                    .is_some_and(|activity| activity.counted_since_ms.is_none());
                let has_paused_long = self.active_since > started + Duration::from_millis(WINDOW_MS / 2);
                schedule.is_outdated
                    || has_paused_long
                    || !follows_logs && was_opened_after(FRESH_FOR)
                    || needs_retry(snapshot.overdue.error())
            }
            Topic::Tokens => {
                schedule.is_outdated || age >= TOKENS_INTERVAL || needs_retry(snapshot.token_warnings.error())
            }
        }
    }

    /// Returns whether data that a page shows is being fetched for the first time since the monitor was idle.
    pub(crate) fn is_catching_up(&self) -> bool {
        let topics = [
            Topic::Status,
            Topic::Logs,
            Topic::Attempts,
            Topic::Registry,
            Topic::Certificates,
            Topic::Overdue,
        ];
        topics.into_iter().any(|topic| {
            let schedule = self.schedule(topic);
            let is_running = schedule.started != schedule.finished;
            schedule.finished < Some(self.active_since) && (is_running || self.is_due(topic))
        })
    }

    /// Marks the data as outdated that an entry in the logs has changed.
    pub(crate) fn note_write(&mut self, action: &str, resource: &str) {
        let folder = resource.split('/').next().unwrap_or_default();
        match action {
            "writeMetadata" if resource == overdue::PATH => self.mark_outdated(Topic::Overdue),
            "writeMetadata" | "delete" | "undelete" | "destroy" => {}
            "approve" | "refuse" | "withdraw" => self.mark_outdated(Topic::Holders),
            _ if folder == CERTS_FOLDER => self.mark_outdated(Topic::Certificates),
            "issue" => {}
            _ if folder == TOKENS_FOLDER => self.mark_outdated(Topic::Tokens),
            _ => {
                for topic in [Topic::Registry, Topic::Holders, Topic::Certificates] {
                    self.mark_outdated(topic);
                }
                if resource == self.snapshot.viewer {
                    self.permissions_changed = Some(Instant::now());
                }
            }
        }
    }

    pub(crate) fn set_answers(&mut self, answers: Vec<Answer>) {
        let policy_version = |answers: &[Answer]| nodes::median(answers, |status| status.policy_version);
        if self.snapshot.nodes.value().is_some() && policy_version(&answers) > policy_version(self.snapshot.answers()) {
            self.permissions_changed = Some(Instant::now());
            self.mark_outdated(Topic::Registry);
        }
        let agreed = ClusterRestore::of(&answers).filter(|restore| restore.is_agreed);
        let restored_ms = agreed
            .map(|restore| restore.time_ms)
            .max(confirmed_ms(&answers))
            .unwrap_or_default();
        if restored_ms > self.restored_ms {
            self.restored_ms = restored_ms;
            // Lost approvals and withdrawals would outrank new ones, which have lower log indices.
            if self.snapshot.nodes.value().is_some() {
                self.snapshot.changes = Arc::new(Changes::new(self.snapshot.topology.threshold));
                self.is_history_outdated = true;
            }
        }
        self.snapshot.nodes.update(Ok(answers));
    }
}
