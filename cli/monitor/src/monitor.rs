//! Keeps a [`Snapshot`] up to date while somebody looks at it.
//!
//! Each kind of data has its own loop, so a node that does not answer delays only the status.

use std::convert::Infallible;
use std::ops::Range;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use symbolon_baseline::NetworkNames;
use symbolon_cli_common::times::now_ms;
use symbolon_client::{Code, Error};
use tokio::sync::watch;
use tokio::time::{Instant, sleep, timeout_at};

use crate::access::compile_active;
use crate::behaviour::BehaviourReader;
use crate::changes::{Changes, HISTORY_MS};
use crate::log_scan::{Backlog, LogCursor, LogScan};
use crate::nodes::{self, Answer};
use crate::read_only::ReadOnly;
use crate::recent_logs::{RecentLogs, log_sizes};
use crate::schedule::{AUDITOR_POLL_INTERVAL, IDLE_AFTER, POLL_INTERVAL, State, Topic};
use crate::snapshot::{Policies, Principals, Snapshot};

/// How often the loops check whether their data is due.
const TICK: Duration = Duration::from_millis(100);

/// The maximum number of entries that are read from each log at the start, or after a pause.
const CATCH_UP_ENTRIES_MAX: u64 = 30_000;
/// The maximum rate at which entries are read from each log, per second. It limits the load on a busy node.
const ENTRIES_PER_SECOND_MAX: u64 = 2_500;
/// The maximum number of entries that a single check reads from each log.
const CHECK_ENTRIES_MAX: u64 = 1_250;
/// The maximum number of entries that the search for earlier approvals and suspensions reads from each log.
const HISTORY_ENTRIES_MAX: u64 = 200_000;
/// The pause between the pages of that search, so that it does not slow down anything else.
const HISTORY_PAUSE: Duration = Duration::from_millis(200);
/// The minimum pause between two such searches.
const HISTORY_INTERVAL_MIN: Duration = Duration::from_secs(10);
/// The pause between the pages from which baselines are learned, so that this does not slow down anything else.
const BEHAVIOUR_PAUSE: Duration = Duration::from_millis(50);
/// How long the first page has the nodes to itself, before the learning of baselines begins.
const BEHAVIOUR_DELAY: Duration = Duration::from_secs(3);

/// Fetches the state of a cluster, and follows its audit logs.
#[derive(Debug)]
pub struct Monitor {
    cluster: ReadOnly,
    state: watch::Sender<State>,
    /// The file of the agents' baselines, and the names of networks, if anomalies are looked for.
    baselines: Option<(PathBuf, NetworkNames)>,
}

impl Monitor {
    /// Creates a monitor. It makes no requests until [`Self::run`] or [`Self::check_once`] is called.
    pub fn new(cluster: ReadOnly) -> Self {
        let topology = cluster.topology();
        let snapshot = Snapshot {
            viewer: cluster.own_name(),
            is_operator: cluster.is_among(&cluster.roster_operators()),
            changes: Arc::new(Changes::new(topology.threshold)),
            topology,
            ..Snapshot::default()
        };
        let state = watch::Sender::new(State::new(snapshot));
        Self {
            cluster,
            state,
            baselines: None,
        }
    }

    /// Makes [`Self::run`] look for anomalies too. It keeps the agents' baselines in the file at `path`.
    pub fn with_baselines(self, path: PathBuf, names: NetworkNames) -> Self {
        Self {
            baselines: Some((path, names)),
            ..self
        }
    }

    /// Returns the connection to the cluster.
    pub fn cluster(&self) -> &ReadOnly {
        &self.cluster
    }

    /// Fetches what `symbolon status` reports, given the nodes' status. Only operators get the parts for which the nodes
    /// would log a request by anybody else.
    pub async fn check_once(&self, answers: Vec<Answer>) -> Snapshot {
        self.adjust_clock(&answers);
        self.state.send_modify(|state| state.set_answers(answers));
        tokio::join!(self.fetch_operators(), self.fetch_overdue(), self.fetch_attempts());
        if self.current().is_operator {
            let mut logs = RecentLogs::default();
            tokio::join!(
                self.fetch_principals(),
                self.fetch_certificates(),
                self.fetch_token_warnings(),
                self.read_logs(&mut logs, CHECK_ENTRIES_MAX),
            );
            // Only the items about certificates need the policies, which take long to compile.
            if self
                .current()
                .certificates
                .value()
                .is_some_and(|certificates| certificates.lifetime_s > 0)
            {
                self.fetch_policies().await;
            }
        }
        self.current()
    }

    /// Keeps the snapshot up to date for as long as [`Self::snapshot`] is called regularly.
    pub async fn run(&self) -> Infallible {
        let (never, ..) = tokio::join!(
            self.repeat(Topic::Status, || self.fetch_status()),
            self.repeat(Topic::Attempts, || self.fetch_attempts()),
            self.repeat(Topic::Holders, || self.fetch_holders()),
            self.repeat(Topic::Registry, || self.fetch_registry()),
            self.repeat(Topic::Certificates, || self.fetch_certificates()),
            self.repeat(Topic::Overdue, || self.fetch_overdue()),
            self.repeat(Topic::Tokens, || self.fetch_token_warnings()),
            self.follow_logs(),
            self.follow_history(),
            self.follow_behaviour(),
        );
        never
    }

    /// Returns the current snapshot. If the monitor was idle, this waits until it has caught up, but at most for
    /// `patience` after it resumed. `is_new_page` says that the user has opened a page, rather than left one open.
    pub async fn snapshot(&self, is_new_page: bool, patience: Duration) -> Snapshot {
        let now = Instant::now();
        self.state.send_modify(|state| {
            if now > state.last_demand + IDLE_AFTER {
                state.active_since = now;
            }
            state.last_demand = now;
            if is_new_page {
                state.last_page = now;
            }
        });
        let deadline = self.state.borrow().active_since + patience;
        let mut updates = self.state.subscribe();
        // After the deadline, the caller shows what there is.
        drop(timeout_at(deadline, updates.wait_for(|state| !state.is_catching_up())).await);
        self.current()
    }

    fn current(&self) -> Snapshot {
        let state = self.state.borrow();
        Snapshot {
            now_ms: now_ms()
                .unwrap_or_default()
                .saturating_add_signed(state.clock_offset_ms),
            ..state.snapshot.clone()
        }
    }

    async fn repeat<F: Future<Output = ()>>(&self, topic: Topic, fetch: impl Fn() -> F) -> Infallible {
        loop {
            self.start_when_due(topic).await;
            fetch().await;
            self.finish(topic);
        }
    }

    async fn start_when_due(&self, topic: Topic) {
        loop {
            self.wait_until_active().await;
            if self.state.borrow().is_due(topic) {
                break;
            }
            sleep(TICK).await;
        }
        self.state.send_modify(|state| {
            state.change_schedule(topic, |schedule| {
                schedule.started = Some(Instant::now());
                schedule.is_outdated = false;
            });
        });
    }

    fn finish(&self, topic: Topic) {
        self.state
            .send_modify(|state| state.change_schedule(topic, |schedule| schedule.finished = schedule.started));
    }

    async fn wait_until_active(&self) {
        let is_active = |state: &State| state.last_demand.elapsed() <= IDLE_AFTER;
        // This cannot fail, because `self` holds the sender.
        drop(self.state.subscribe().wait_for(is_active).await);
    }

    async fn fetch_status(&self) {
        let started = Instant::now();
        let answers = self.cluster.status().await;
        // If a node did not answer, the others' clock readings are as old as the wait for it.
        if started.elapsed() < POLL_INTERVAL {
            self.adjust_clock(&answers);
        }
        self.state.send_modify(|state| {
            state.snapshot.topology = self.cluster.topology();
            state.set_answers(answers);
        });
    }

    /// Adopts the nodes' time, because audit entries and expiry times are based on it.
    fn adjust_clock(&self, answers: &[Answer]) {
        let has_majority = answers.iter().filter(|(_, answer)| answer.is_ok()).count() > answers.len() / 2;
        if let Some(nodes_ms) = nodes::median(answers, |status| status.clock_ms).filter(|_| has_majority)
            && let Some(offset_ms) = now_ms()
                .ok()
                .and_then(|local_ms| nodes_ms.checked_signed_diff(local_ms))
        {
            self.state.send_modify(|state| state.clock_offset_ms = offset_ms);
        }
    }

    async fn fetch_attempts(&self) {
        let attempts = empty_if_unsupported(self.cluster.attempts().await);
        self.state.send_modify(|state| state.snapshot.attempts.update(attempts));
    }

    async fn fetch_holders(&self) {
        let holders = empty_if_unsupported(self.cluster.holders().await);
        self.state.send_modify(|state| state.snapshot.holders.update(holders));
    }

    async fn fetch_overdue(&self) {
        let report = self.cluster.overdue_report().await;
        self.state.send_modify(|state| state.snapshot.overdue.update(report));
    }

    async fn fetch_certificates(&self) {
        let certificates = empty_if_unsupported(self.cluster.certificates(self.current().now_ms).await);
        self.state
            .send_modify(|state| state.snapshot.certificates.update(certificates));
    }

    async fn fetch_token_warnings(&self) {
        if self.current().is_operator {
            let warnings = empty_if_unsupported(self.cluster.token_warnings().await);
            self.state
                .send_modify(|state| state.snapshot.token_warnings.update(warnings));
        }
    }

    async fn fetch_operators(&self) {
        let operators = self.cluster.operators().await;
        self.state.send_modify(|state| {
            if let Ok(operators) = &operators {
                state.snapshot.is_operator = self.cluster.is_among(operators);
            }
            state.snapshot.operators.update(operators);
        });
    }

    async fn fetch_principals(&self) {
        let principals = self.cluster.principals().await.map(Principals::new);
        self.state
            .send_modify(|state| state.snapshot.principals.update(principals));
    }

    async fn fetch_registry(&self) {
        tokio::join!(self.fetch_operators(), self.fetch_principals());
        let snapshot = self.current();
        // The same permission covers principals, policies and certificates, so one denial is enough.
        if let Some(denial) = snapshot.principals.error().filter(|_| snapshot.principals.is_denied()) {
            return self.state.send_modify(|state| {
                state.snapshot.policies.update(Err(denial.clone()));
                state.snapshot.certificates.update(Err(denial.clone()));
                state.mark_outdated(Topic::Certificates);
            });
        }
        self.fetch_policies().await;
    }

    async fn fetch_policies(&self) {
        let snapshot = self.current();
        let known_hash = snapshot.policies.value().map(|known| &known.reply.hash);
        let policies = match self.cluster.policies().await {
            Ok(reply) if known_hash == Some(&reply.hash) && snapshot.policies.error().is_none() => return,
            Ok(reply) => {
                // A large set takes long to compile, and pages must stay responsive.
                let compiling = tokio::task::spawn_blocking(|| Policies {
                    compiled: compile_active(&reply),
                    reply,
                });
                compiling
                    .await
                    .map_err(|error| Error::new(Code::Internal, error.to_string()))
            }
            Err(error) => Err(error),
        };
        self.state.send_modify(|state| state.snapshot.policies.update(policies));
    }

    async fn follow_logs(&self) -> Infallible {
        let mut logs = RecentLogs::default();
        let mut last_read: Option<Instant> = None;
        loop {
            self.start_when_due(Topic::Logs).await;
            let entries_max = last_read.map_or(u64::MAX, |last_read| {
                (last_read.elapsed().as_secs() + 1).saturating_mul(ENTRIES_PER_SECOND_MAX)
            });
            let started = Instant::now();
            self.read_logs(&mut logs, entries_max.min(CATCH_UP_ENTRIES_MAX)).await;
            if self.current().activity.error().is_none() {
                last_read = Some(started);
            }
            self.finish(Topic::Logs);
        }
    }

    async fn read_logs(&self, logs: &mut RecentLogs, entries_max: u64) {
        let snapshot = self.current();
        let update = logs.update(&self.cluster, &snapshot, entries_max).await;
        self.state.send_modify(|state| {
            if let Ok(update) = &update {
                for change in &update.changes {
                    Arc::make_mut(&mut state.snapshot.changes).add(change);
                }
                for (action, resource) in &update.writes {
                    state.note_write(action, resource);
                }
                if update.has_skipped {
                    state.is_history_outdated = true;
                    Arc::make_mut(&mut state.snapshot.changes).complete_since_ms = None;
                }
            }
            state.snapshot.activity.update(update.map(|update| update.activity));
        });
    }

    /// Follows the agents' behaviour, unless the viewer may not read the logs. Everything else is fetched first.
    async fn follow_behaviour(&self) -> Infallible {
        let Some((path, names)) = &self.baselines else {
            std::future::pending::<Infallible>().await
        };
        self.wait_until_active().await;
        sleep(BEHAVIOUR_DELAY).await;
        let mut reader = None;
        loop {
            self.wait_until_active().await;
            let is_due = |state: &State| state.snapshot.activity.value().is_some() && !state.is_catching_up();
            // This cannot fail, because `self` holds the sender.
            drop(self.state.subscribe().wait_for(is_due).await);
            let update = async {
                let reader = match &mut reader {
                    Some(reader) => reader,
                    None => reader.insert(BehaviourReader::new(self.cluster.watcher(path, names.clone())?)),
                };
                reader.update().await
            };
            let update = update.await;
            let pause = match &update {
                Ok((_, true)) => BEHAVIOUR_PAUSE,
                Ok((_, false)) if self.state.borrow().snapshot.is_operator => POLL_INTERVAL,
                _ => AUDITOR_POLL_INTERVAL,
            };
            self.state
                .send_modify(|state| state.snapshot.behaviour.update(update.map(|(behaviour, _)| behaviour)));
            sleep(pause).await;
        }
    }

    /// Searches the logs for the approvals and suspensions that following them has missed: those of the day before the
    /// start, of a long pause, or of a burst of requests.
    async fn follow_history(&self) -> Infallible {
        // The period in which all changes are known.
        let mut known: Option<Range<u64>> = None;
        let mut restored_ms = 0;
        let is_due = |state: &State| state.is_history_outdated && state.snapshot.activity.error().is_none();
        loop {
            // This cannot fail, because `self` holds the sender.
            drop(self.state.subscribe().wait_for(is_due).await);
            self.state.send_modify(|state| state.is_history_outdated = false);
            let previous_ms = std::mem::replace(&mut restored_ms, self.state.borrow().restored_ms);
            known = known.filter(|_| previous_ms == restored_ms);
            let snapshot = self.current();
            let since_ms = snapshot.now_ms.saturating_sub(HISTORY_MS);
            let since_ms = since_ms.max(known.as_ref().map_or(0, |known| known.end));
            known = self.search_history(&snapshot, since_ms).await.map(|reached_ms| {
                let adjoining = known.filter(|known| reached_ms <= known.end);
                adjoining.map_or(reached_ms, |known| known.start.min(reached_ms))..snapshot.now_ms
            });
            self.state.send_modify(|state| {
                state.is_history_outdated |= known.is_none();
                let known = known.as_ref().filter(|_| !state.is_history_outdated);
                Arc::make_mut(&mut state.snapshot.changes).complete_since_ms = known.map(|known| known.start);
            });
            sleep(HISTORY_INTERVAL_MIN).await;
            self.wait_until_active().await;
        }
    }

    /// Adds the changes since `since_ms`. Returns the time back to which t logs were read, if so many were.
    async fn search_history(&self, snapshot: &Snapshot, since_ms: u64) -> Option<u64> {
        let (sizes, _) = log_sizes(&self.cluster, snapshot).await;
        let cursors = sizes
            .into_iter()
            .map(|(node, size)| LogCursor::new(node, size.saturating_sub(HISTORY_ENTRIES_MAX)..size));
        let mut scan = LogScan {
            cursors: cursors.collect(),
            since_ms,
        };
        while let Some(entries) = scan.next_entries(&self.cluster, &Backlog::default()).await {
            for change in Changes::select(&entries) {
                self.state
                    .send_modify(|state| Arc::make_mut(&mut state.snapshot.changes).add(&change));
            }
            if scan.horizon_ms().is_some() {
                sleep(HISTORY_PAUSE).await;
                self.wait_until_active().await;
            }
        }
        let known_since = |cursor: &LogCursor| match cursor.unread.end {
            0 if cursor.gap.is_none() => 0,
            _ => cursor.reached_ms,
        };
        let mut times: Vec<u64> = scan.cursors.iter().map(known_since).collect();
        times.sort_unstable();
        let reached_ms = times.get(snapshot.topology.threshold.saturating_sub(1)).copied();
        reached_ms.filter(|time_ms| *time_ms != u64::MAX)
    }
}

/// Treats the error with which nodes of an earlier build reject a request for a newer feature as an empty answer.
fn empty_if_unsupported<T: Default>(result: Result<T, Error>) -> Result<T, Error> {
    match result {
        Err(error) if error.is_unknown_request() => Ok(T::default()),
        result => result,
    }
}
