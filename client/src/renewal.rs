//! The loop with which a long-running program keeps its access current: a proxied key, a token, a certificate, a lease
//! or a rule set. It decides when to ask the nodes again, and what their answer means. The caller applies the outcome.
//!
//! | Last outcome | Next attempt, unless permissions change or the wall clock jumps |
//! |---|---|
//! | success | after the interval, or when the caller says |
//! | denial | after 30 seconds |
//! | outage | after 3 seconds |
//! | any other failure | after 3 seconds, doubled up to 24 |

use std::time::{Duration, SystemTime};

use tokio::time::{sleep, timeout};

use crate::{Code, Error, ErrorClass, Moment, Rights};

/// The pause after a failure.
pub const RETRY_PAUSE: Duration = Duration::from_secs(3);
/// How often that pause is doubled. A program must recover within a minute.
const RETRY_DOUBLINGS_MAX: u32 = 3;
/// The pause after a denial. Each denial is an entry in the audit log.
pub const DENIED_PAUSE: Duration = Duration::from_secs(30);
/// How often the wall clock is read during a pause. Timers stand still while the machine is suspended.
const WALL_CLOCK_INTERVAL: Duration = Duration::from_secs(1);

/// How often access is confirmed, and how long it lasts without that.
#[derive(Debug, Clone, Copy)]
pub struct Schedule {
    /// The longest pause between two attempts.
    pub interval: Duration,
    /// How long access lasts after its last confirmation, or `None` if it has its own expiry.
    pub offline_limit: Option<Duration>,
}

impl Schedule {
    /// Returns the schedule for access that has its own expiry.
    #[must_use]
    pub fn every(interval: Duration) -> Self {
        Self {
            interval,
            offline_limit: None,
        }
    }
}

/// The outcome of one attempt.
#[derive(Debug)]
pub enum Outcome<T> {
    /// The nodes have confirmed the access.
    Renewed(T),
    /// The nodes have denied it, so it must end now.
    Denied(Error),
    /// The attempt has failed, but the last confirmation still counts.
    Failed(Error),
    /// The attempt has failed, and the offline limit has passed. The access must end now.
    Lapsed(Error),
}

/// Returns the pause after `failure_count` earlier failures in a row.
#[must_use]
pub fn backoff(failure_count: u32) -> Duration {
    RETRY_PAUSE * 2_u32.pow(failure_count.min(RETRY_DOUBLINGS_MAX))
}

/// The state of the loop for one access.
pub struct Renewal {
    permissions: Rights,
    schedule: Schedule,
    wall_clock: Box<dyn Fn() -> SystemTime + Send + Sync>,
    pause: Duration,
    confirmed: Moment,
    failure_count: u32,
    /// The kind of the last outcome, and the class of its error.
    state: (OutcomeKind, Option<ErrorClass>),
    has_changed: bool,
}

impl Renewal {
    /// Starts the loop for access that the nodes have just granted. Subscribe to `permissions` before that request, so
    /// that no change is missed.
    #[must_use]
    pub fn new(permissions: Rights, schedule: Schedule) -> Self {
        Self::with_wall_clock(permissions, schedule, Box::new(SystemTime::now))
    }

    fn with_wall_clock(
        permissions: Rights,
        schedule: Schedule,
        wall_clock: Box<dyn Fn() -> SystemTime + Send + Sync>,
    ) -> Self {
        Self {
            permissions,
            schedule,
            pause: schedule.interval,
            confirmed: Moment::at(wall_clock()),
            wall_clock,
            failure_count: 0,
            state: (OutcomeKind::Renewed, None),
            has_changed: false,
        }
    }

    /// Waits until the next attempt is due, and then awaits `request`.
    pub async fn next<T>(&mut self, request: impl Future<Output = Result<T, Error>>) -> Outcome<T> {
        self.wait().await;
        self.attempt(request).await
    }

    /// Waits until the pause has passed on either clock, the wall clock was set back, or permissions have changed.
    pub async fn wait(&mut self) {
        let (pause, clock) = (self.pause, &self.wall_clock);
        let wait_on_wall_clock = async {
            let start = clock();
            while clock().duration_since(start).is_ok_and(|elapsed| elapsed < pause) {
                sleep(WALL_CLOCK_INTERVAL).await;
            }
        };
        tokio::select! {
            () = self.permissions.changed(pause) => {}
            () = wait_on_wall_clock => {}
        }
    }

    /// Awaits `request` now. A node that hangs cannot extend the access by more than one interval.
    pub async fn attempt<T>(&mut self, request: impl Future<Output = Result<T, Error>>) -> Outcome<T> {
        let result = match self.time_left() {
            None => request.await,
            Some(time_left) => timeout(time_left.max(self.schedule.interval), request)
                .await
                .unwrap_or_else(|_| Err(Error::new(Code::Timeout, "no node answers"))),
        };
        self.record(result)
    }

    /// Classifies the `result` of an attempt, and schedules the next one.
    pub fn record<T>(&mut self, result: Result<T, Error>) -> Outcome<T> {
        let class = result.as_ref().err().map(Error::class);
        self.set_pause(match class {
            None => self.schedule.interval,
            Some(ErrorClass::Denial) => DENIED_PAUSE,
            Some(ErrorClass::Outage) => RETRY_PAUSE,
            Some(ErrorClass::Disruption | ErrorClass::Fault) => backoff(self.failure_count),
        });
        self.failure_count = class.map_or(0, |_| self.failure_count.saturating_add(1));
        let outcome = match result {
            Ok(value) => {
                self.confirmed = Moment::at((self.wall_clock)());
                Outcome::Renewed(value)
            }
            Err(error) if error.is_denial() => Outcome::Denied(error),
            Err(error) if self.time_left() == Some(Duration::ZERO) => Outcome::Lapsed(error),
            Err(error) => Outcome::Failed(error),
        };
        let state = (outcome.kind(), class);
        self.has_changed = std::mem::replace(&mut self.state, state) != state;
        outcome
    }

    /// Sets the pause before the next attempt. It is never longer than the interval.
    pub fn set_pause(&mut self, pause: Duration) {
        self.pause = pause.min(self.schedule.interval);
    }

    /// Returns the pause before the next attempt.
    #[must_use]
    pub fn pause(&self) -> Duration {
        self.pause
    }

    /// Returns whether the last outcome is of another kind than the one before, so that the user should be told.
    #[must_use]
    pub fn has_changed(&self) -> bool {
        self.has_changed
    }

    /// Returns when the nodes last confirmed the access.
    #[must_use]
    pub fn confirmed(&self) -> Moment {
        self.confirmed
    }

    fn time_left(&self) -> Option<Duration> {
        let limit = self.schedule.offline_limit?;
        Some(limit.saturating_sub(self.confirmed.age_at((self.wall_clock)())))
    }
}

impl<T> Outcome<T> {
    fn kind(&self) -> OutcomeKind {
        match self {
            Self::Renewed(_) => OutcomeKind::Renewed,
            Self::Denied(_) => OutcomeKind::Denied,
            Self::Failed(_) => OutcomeKind::Failed,
            Self::Lapsed(_) => OutcomeKind::Lapsed,
        }
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum OutcomeKind {
    Renewed,
    Denied,
    Failed,
    Lapsed,
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::sync::Arc;
    use std::sync::atomic::{AtomicU64, Ordering};
    use tokio::sync::watch;
    use tokio::time::Instant;

    const SCHEDULE: Schedule = Schedule {
        interval: Duration::from_secs(60),
        offline_limit: Some(Duration::from_secs(300)),
    };
    const DAY_S: u64 = 86_400;

    /// A loop in virtual time, with the seconds that its wall clock shows and the sender of changed permissions.
    fn start() -> (Renewal, Arc<AtomicU64>, watch::Sender<()>) {
        let wall_s = Arc::new(AtomicU64::new(DAY_S));
        let shown_s = Arc::clone(&wall_s);
        let clock = move || SystemTime::UNIX_EPOCH + Duration::from_secs(shown_s.load(Ordering::Relaxed));
        let (changes, receiver) = watch::channel(());
        let renewal = Renewal::with_wall_clock(Rights(receiver), SCHEDULE, Box::new(clock));
        (renewal, wall_s, changes)
    }

    async fn answer(code: Option<Code>) -> Result<(), Error> {
        code.map_or(Ok(()), |code| Err(Error::new(code, "")))
    }

    #[tokio::test(start_paused = true)]
    async fn each_class_of_error_has_its_outcome_and_its_pause() {
        let (mut renewal, _wall_s, _changes) = start();
        for (code, kind, pause_s, has_changed) in [
            (None, OutcomeKind::Renewed, 60, false),
            (Some(Code::Overloaded), OutcomeKind::Failed, 3, true),
            (Some(Code::Booting), OutcomeKind::Failed, 6, false),
            (Some(Code::Local), OutcomeKind::Failed, 12, true),
            (Some(Code::NodeAtFault), OutcomeKind::Failed, 24, false),
            (Some(Code::Local), OutcomeKind::Failed, 24, false),
            (Some(Code::NoQuorum), OutcomeKind::Failed, 3, true),
            (Some(Code::UnknownKey), OutcomeKind::Denied, 30, true),
            (Some(Code::NotFound), OutcomeKind::Denied, 30, false),
            (None, OutcomeKind::Renewed, 60, true),
        ] {
            assert_eq!(renewal.next(answer(code)).await.kind(), kind, "{code:?}");
            assert_eq!(
                (renewal.pause().as_secs(), renewal.has_changed()),
                (pause_s, has_changed),
                "{code:?}"
            );
        }
    }

    #[tokio::test(start_paused = true)]
    async fn access_lapses_at_the_offline_limit_even_if_a_node_hangs() {
        let (mut renewal, _wall_s, _changes) = start();
        let begin = Instant::now();
        let outcome = renewal.next(std::future::pending::<Result<(), Error>>()).await;
        assert_eq!((outcome.kind(), begin.elapsed().as_secs()), (OutcomeKind::Lapsed, 300));
        assert_eq!(renewal.next(answer(None)).await.kind(), OutcomeKind::Renewed);
        assert_eq!(
            renewal.next(answer(Some(Code::NoQuorum))).await.kind(),
            OutcomeKind::Failed
        );
    }

    #[tokio::test(start_paused = true)]
    async fn a_jump_of_the_wall_clock_or_a_change_of_permissions_ends_a_pause() {
        for (new_wall_s, kind) in [
            (Some(2 * DAY_S), OutcomeKind::Lapsed),
            (Some(0), OutcomeKind::Failed),
            (None, OutcomeKind::Failed),
        ] {
            let (mut renewal, wall_s, changes) = start();
            let event = async {
                sleep(Duration::from_secs(10)).await;
                match new_wall_s {
                    Some(seconds) => wall_s.store(seconds, Ordering::Relaxed),
                    None => changes.send_replace(()),
                }
            };
            let begin = Instant::now();
            let (outcome, ()) = tokio::join!(renewal.next(answer(Some(Code::NoQuorum))), event);
            assert_eq!(outcome.kind(), kind);
            assert!(begin.elapsed() <= Duration::from_secs(11), "this is virtual time");
        }
    }
}
