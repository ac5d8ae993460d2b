//! What each principal has done in the last 15 minutes. Every principal has its own bounded summary, so one that sends
//! many requests displaces nothing of the others.

use std::cmp::Reverse;
use std::collections::{BTreeMap, VecDeque};
use std::ops::AddAssign;
use std::sync::Arc;

use symbolon_cli_common::marks::PROXY_MARK;
use symbolon_client::Error;
use symbolon_leases::roles::LEASES;
use symbolon_wire::rights::has_mark;

use crate::request::{LoggedRequest, Outcome};

/// The length of the period that the activity covers, in milliseconds.
pub const WINDOW_MS: u64 = 15 * 60_000;
/// The length of the intervals in which requests are counted, in milliseconds.
pub const INTERVAL_MS: u64 = 20_000;
/// The number of denials within the window that count as repeated.
pub(crate) const REPEATED_DENIALS: usize = 5;
/// A program counts as running for this long after it confirmed its access to a lease or proxied key. It does so every
/// 30 seconds.
const RUNNING_FOR_MS: u64 = 45_000;

/// The maximum number of principals whose requests are summarized.
const PRINCIPALS_MAX: usize = 10_000;
/// The maximum number of different denials, pending requests and alerts that are kept for one principal, of each kind.
const TARGETS_MAX: usize = 16;
/// The maximum number of leases that are kept for one principal.
const LEASES_MAX: usize = 1_000;

/// Numbers of requests.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Counts {
    /// The number of all requests.
    pub requests: u64,
    /// The number of denied requests.
    pub denied: u64,
}

impl AddAssign for Counts {
    fn add_assign(&mut self, other: Self) {
        self.requests += other.requests;
        self.denied += other.denied;
    }
}

/// A series of similar requests.
#[derive(Debug, Clone)]
pub(crate) struct Series {
    pub(crate) first_ms: u64,
    /// The times of the last few requests.
    pub(crate) recent_ms: VecDeque<u64>,
    pub(crate) last: Arc<LoggedRequest>,
}

/// Series of requests by a key. Beyond the limit, the series with the oldest last request is dropped.
#[derive(Debug, Clone, Default)]
pub(crate) struct SeriesMap(BTreeMap<String, Series>);

impl SeriesMap {
    pub(crate) fn iter(&self) -> impl Iterator<Item = (&str, &Series)> {
        self.0.iter().map(|(key, series)| (key.as_str(), series))
    }

    fn add(&mut self, key: String, request: &Arc<LoggedRequest>) {
        let series = self.0.entry(key).or_insert_with(|| Series {
            first_ms: request.time_ms,
            recent_ms: VecDeque::new(),
            last: Arc::clone(request),
        });
        series.last = Arc::clone(request);
        series.recent_ms.push_back(request.time_ms);
        if series.recent_ms.len() > REPEATED_DENIALS {
            series.recent_ms.pop_front();
        }
        if self.0.len() > TARGETS_MAX {
            let oldest = self.0.iter().min_by_key(|(_, series)| series.last.time_ms);
            let oldest = oldest.map(|(key, _)| key.clone()).unwrap_or_default();
            self.0.remove(&oldest);
        }
    }

    fn expire(&mut self, since_ms: u64) {
        self.0.retain(|_, series| {
            series.recent_ms.retain(|time_ms| *time_ms >= since_ms);
            !series.recent_ms.is_empty()
        });
    }
}

/// A lease that its holder has recently renewed.
#[derive(Debug, Clone)]
pub struct Lease {
    /// The lease's role, such as `main/orders`.
    pub role: String,
    /// When the holder last confirmed its access to the role, in Unix milliseconds.
    pub confirmed_ms: u64,
}

/// The summary of one principal's requests.
#[derive(Debug, Clone, Default)]
pub struct PrincipalActivity {
    /// The latest request.
    pub last: Arc<LoggedRequest>,
    /// The numbers of requests, by the number of their interval since 1970.
    counts: BTreeMap<u64, Counts>,
    /// The denied requests that have not been allowed since, by action and resource.
    pub(crate) denials: SeriesMap,
    /// The requests that needed an approval and have been neither allowed nor denied since, by action and resource.
    pub(crate) pending: SeriesMap,
    /// The requests that triggered an alert, by the alert's text.
    pub(crate) alerts: SeriesMap,
    leases: BTreeMap<String, Lease>,
    last_proxy_read_ms: u64,
}

impl PrincipalActivity {
    /// Returns the numbers of requests in the whole window.
    pub fn total(&self) -> Counts {
        let mut total = Counts::default();
        self.counts.values().for_each(|counts| total += *counts);
        total
    }

    /// Adds the numbers of requests to `bars`, which divide the window that ends at `now_ms` evenly.
    pub fn add_to_histogram(&self, bars: &mut [Counts], now_ms: u64) {
        let intervals_per_bar = (WINDOW_MS / INTERVAL_MS / (bars.len() as u64).max(1)).max(1);
        for (interval, counts) in &self.counts {
            let age = (now_ms / INTERVAL_MS).saturating_sub(*interval) / intervals_per_bar;
            if let Some(bar) = bars.iter_mut().nth_back(usize::try_from(age).unwrap_or(usize::MAX)) {
                *bar += *counts;
            }
        }
    }

    /// Returns the leases that the principal is renewing, by id. This rests on the purposes that it states.
    pub fn leases(&self, now_ms: u64) -> impl Iterator<Item = (&str, &Lease)> {
        let leases = self.leases.iter().map(|(id, lease)| (id.as_str(), lease));
        leases.filter(move |(_, lease)| now_ms < lease.confirmed_ms.saturating_add(RUNNING_FOR_MS))
    }

    /// Returns whether the principal runs a program behind the proxy or with a lease. This rests on the purposes that
    /// it states.
    pub fn is_running(&self, now_ms: u64) -> bool {
        now_ms < self.last_proxy_read_ms.saturating_add(RUNNING_FOR_MS) || self.leases(now_ms).next().is_some()
    }

    fn add(&mut self, request: &Arc<LoggedRequest>) {
        let outcome = request.outcome();
        *self.counts.entry(request.time_ms / INTERVAL_MS).or_default() += Counts {
            requests: 1,
            denied: (outcome == Outcome::Denied).into(),
        };
        if request.time_ms >= self.last.time_ms {
            self.last = Arc::clone(request);
        }
        for alert in request.alerts() {
            self.alerts.add(alert.to_owned(), request);
        }

        let target = format!("{} {}", request.action, request.resource);
        match outcome {
            Outcome::Allowed => {
                self.denials.0.remove(&target);
                self.pending.0.remove(&target);
                self.note_running_program(request);
            }
            Outcome::Denied => {
                self.pending.0.remove(&target);
                self.denials.add(target, request);
            }
            Outcome::Pending => self.pending.add(target, request),
            Outcome::Failed => {}
        }
    }

    fn note_running_program(&mut self, request: &LoggedRequest) {
        if has_mark(&request.purpose, PROXY_MARK) {
            self.last_proxy_read_ms = self.last_proxy_read_ms.max(request.time_ms);
        }
        let Some((role, id)) = lease_of(request) else { return };
        if self.leases.len() >= LEASES_MAX {
            self.leases
                .retain(|_, lease| request.time_ms < lease.confirmed_ms.saturating_add(RUNNING_FOR_MS));
        }
        if self.leases.len() < LEASES_MAX || self.leases.contains_key(id) {
            let lease = Lease {
                role: role.to_owned(),
                confirmed_ms: request.time_ms,
            };
            self.leases.insert(id.to_owned(), lease);
        }
    }

    fn expire(&mut self, since_ms: u64) {
        self.counts = self.counts.split_off(&(since_ms / INTERVAL_MS));
        self.leases.retain(|_, lease| lease.confirmed_ms >= since_ms);
        for series in [&mut self.denials, &mut self.pending, &mut self.alerts] {
            series.expire(since_ms);
        }
    }
}

/// Returns the role and the id of the lease for which a request read a role, if it did.
fn lease_of(request: &LoggedRequest) -> Option<(&str, &str)> {
    let role = request.resource.strip_prefix(LEASES)?.strip_prefix('/')?;
    let (_, id) = request.purpose.strip_suffix(']')?.rsplit_once("[lease ")?;
    let is_id = (1..=32).contains(&id.len()) && id.bytes().all(|byte| byte.is_ascii_alphanumeric());
    (request.action == "read" && is_id).then_some((role, id))
}

/// The summaries of all principals' recent requests. It is cheap to clone.
#[derive(Debug, Clone, Default)]
pub struct Activity {
    /// The summaries by the principal's name. Clients whose keys were never registered share the empty name.
    pub principals: BTreeMap<String, Arc<PrincipalActivity>>,

    /// If requests of the window were skipped because there were too many, the time from which all are counted.
    pub counted_since_ms: Option<u64>,
    /// When each principal that may read the audit logs last did, in Unix milliseconds.
    pub(crate) auditors: BTreeMap<String, u64>,
    /// When the last successful read of the logs began, in Unix milliseconds.
    pub updated_ms: u64,
    /// The nodes whose logs could not be read in the last attempt.
    pub unread_logs: Vec<(u16, Error)>,
}

impl Activity {
    /// Returns the last request of each of the `count` most recently active principals, newest first.
    pub fn latest_requests(&self, count: usize) -> Vec<&LoggedRequest> {
        let mut requests: Vec<_> = self
            .principals
            .values()
            .map(|activity| activity.last.as_ref())
            .collect();
        requests.sort_by_key(|request| Reverse(request.time_ms));
        requests.truncate(count);
        requests
    }

    /// Adds a request. Requests must be added in about the order of their times.
    pub(crate) fn add(&mut self, request: LoggedRequest) {
        if self.principals.len() >= PRINCIPALS_MAX && !self.principals.contains_key(&request.principal) {
            return self.note_skipped(request.time_ms);
        }
        let request = Arc::new(request);
        Arc::make_mut(self.principals.entry(request.principal.clone()).or_default()).add(&request);
    }

    /// Records that a principal was allowed to read an audit log.
    pub(crate) fn note_auditor(&mut self, name: &str, time_ms: u64) {
        if self.auditors.len() < PRINCIPALS_MAX || self.auditors.contains_key(name) {
            self.auditors.insert(name.to_owned(), time_ms);
        }
    }

    /// Records that requests up to `time_ms` are missing.
    pub(crate) fn note_skipped(&mut self, time_ms: u64) {
        self.counted_since_ms = self.counted_since_ms.max(Some(time_ms));
    }

    /// Forgets the requests that have left the window.
    pub(crate) fn expire(&mut self, now_ms: u64) {
        let since_ms = now_ms.saturating_sub(WINDOW_MS);
        self.principals.retain(|_, activity| activity.last.time_ms >= since_ms);
        for activity in self.principals.values_mut() {
            Arc::make_mut(activity).expire(since_ms);
        }

        self.auditors.retain(|_, time_ms| *time_ms >= since_ms);
        self.counted_since_ms = self.counted_since_ms.filter(|time_ms| *time_ms > since_ms);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::test_data::{BOT, NOW_MS, request};

    #[test]
    fn a_lease_counts_while_its_holder_renews_it() {
        let mut activity = Activity::default();
        for (path, purpose) in [
            ("leases/main/orders", "report [renewal] [lease k3v7xw2mqa]"),
            ("leases/main/orders", "report [lease k3v7xw2mqa]"),
            ("leases/main", "[lease revoke abcdefghij]"),
            ("prod/key", "[lease abcdefghij]"),
        ] {
            activity.add(LoggedRequest {
                purpose: purpose.to_owned(),
                ..request(BOT, path, None)
            });
        }
        let bot = &activity.principals[BOT];
        let leases: Vec<_> = bot
            .leases(NOW_MS)
            .map(|(id, lease)| (id, lease.role.as_str()))
            .collect();
        assert_eq!(leases, [("k3v7xw2mqa", "main/orders")]);
        assert!(bot.is_running(NOW_MS + 44_000) && !bot.is_running(NOW_MS + 45_000));
    }

    #[test]
    fn requests_leave_the_histogram_on_the_left() {
        let mut activity = Activity::default();
        activity.add(request(BOT, "prod/key", None));
        let histogram = |now_ms| {
            let mut bars = [Counts::default(); 3];
            activity.principals[BOT].add_to_histogram(&mut bars, now_ms);
            bars.map(|bar| bar.requests)
        };
        assert_eq!(histogram(NOW_MS), [0, 0, 1]);
        assert_eq!(histogram(NOW_MS + WINDOW_MS - INTERVAL_MS), [1, 0, 0]);
        assert_eq!(histogram(NOW_MS + WINDOW_MS), [0, 0, 0]);
    }
}
