//! Rate limits per member, for actions that honest members seldom cause and a malicious one could cause endlessly.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::Instant;

/// The number of new members after which those without recent actions are forgotten.
const PRUNE_EVERY: usize = 256;

/// A rate limiter that allows each member a burst of `burst` actions, and one more action per `refill_interval`. Clones
/// share the counts.
#[derive(Clone, Debug)]
pub struct RateLimit {
    burst: u32,
    refill_interval: Duration,
    /// The time at which each member's full burst is available again, by member index.
    full_at: Arc<Mutex<BTreeMap<u64, Instant>>>,
}

impl RateLimit {
    /// Creates a rate limiter that allows each member a burst of `burst` actions, and one more per `refill_interval`.
    #[must_use]
    pub fn new(burst: u32, refill_interval: Duration) -> Self {
        Self {
            burst,
            refill_interval,
            full_at: Arc::default(),
        }
    }

    /// Counts one action against the member's rate limit. Returns `false` if the limit is exhausted.
    #[must_use]
    pub fn take(&self, member: u64) -> bool {
        self.take_many(member, 1)
    }

    /// Counts `count` actions against the member's rate limit. If that would exceed the limit, counts nothing and
    /// returns `false`.
    #[must_use]
    pub fn take_many(&self, member: u64, count: usize) -> bool {
        let count = u32::try_from(count).unwrap_or(u32::MAX);
        let now = Instant::now();
        let mut full_at = self.full_at.lock();
        // A member whose burst is full again needs no entry. Callers with many members would otherwise grow the map.
        if full_at.len().is_multiple_of(PRUNE_EVERY) && !full_at.contains_key(&member) {
            full_at.retain(|_, at| *at > now);
        }
        let new_full_at =
            full_at.get(&member).map_or(now, |at| (*at).max(now)) + self.refill_interval.saturating_mul(count);
        let allowed = new_full_at.duration_since(now) <= self.refill_interval * self.burst;
        if allowed {
            full_at.insert(member, new_full_at);
        }
        allowed
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn each_member_has_its_burst_and_then_one_at_a_time() {
        let rate_limit = RateLimit::new(3, Duration::from_secs(10));
        for member in [1, 2] {
            let allowed_count = (0..100).filter(|_| rate_limit.take(member)).count();
            assert_eq!(allowed_count, 3, "member {member}");
        }
        tokio::time::advance(Duration::from_millis(9_999)).await;
        assert!(!rate_limit.take(1));
        tokio::time::advance(Duration::from_millis(1)).await;
        assert!(rate_limit.take(1));
        assert!(!rate_limit.take(1));
        tokio::time::advance(Duration::from_secs(1_000)).await;
        let allowed_count = (0..100).filter(|_| rate_limit.take(1)).count();
        assert_eq!(allowed_count, 3, "what is not used does not add up");
    }

    #[tokio::test(start_paused = true)]
    async fn a_node_that_sends_many_false_claims_is_ignored_for_a_while() {
        let checks = RateLimit::new(2000, Duration::from_millis(1));
        let count_allowed = |node, batch_size| (0..100_000).filter(|_| checks.take_many(node, batch_size)).count();
        assert_eq!((count_allowed(1, 64), count_allowed(2, 1)), (31, 2000));
        tokio::time::advance(Duration::from_secs(1)).await;
        assert_eq!((count_allowed(1, 1), count_allowed(2, 1)), (1016, 1000));
        assert!(!checks.take_many(3, usize::MAX));
    }
}
