//! Reads the time from the nodes' own clocks. Unlike log time, those cannot stay ahead of real time.

use crate::client::Inner;
use crate::error::Error;
use crate::failure_summary::{AttemptSummary, error_from_failures};
use crate::limits::OTHERS_WITHIN;
use std::sync::Arc;
use symbolon_wire::Code;

impl Inner {
    /// Like [`Self::refresh_log_time`], and returns the median of the nodes' clocks, in ms since 1970.
    pub(crate) async fn median_node_clock_ms(self: &Arc<Self>) -> Option<u64> {
        let statuses = self.fetch_statuses(Some(OTHERS_WITHIN)).await.into_iter();
        let mut clocks: Vec<u64> = statuses.filter_map(|(_, status)| Some(status.ok()?.clock_ms)).collect();
        clocks.sort_unstable();
        clocks.get(clocks.len().saturating_sub(1) / 2).copied()
    }

    /// Returns a time on which the clocks of t nodes agree, in ms since 1970. If the nodes reject this client, the
    /// error is their rejection, so that the caller can tell it from an outage.
    pub(crate) async fn agreed_node_clock_ms(self: &Arc<Self>) -> Result<u64, Error> {
        let (mut clocks, mut failures) = (Vec::new(), Vec::new());
        for (node, status) in self.fetch_statuses(Some(OTHERS_WITHIN)).await {
            match status {
                Ok(status) => clocks.push(status.clock_ms),
                Err(failure) => failures.push((node, failure)),
            }
        }
        if clocks.len() < self.threshold() {
            let summary = AttemptSummary {
                operation_name: "read the nodes' clocks",
                required_answers: self.threshold(),
                answer_count: clocks.len(),
                threshold: self.threshold(),
                refusal_threshold: self.refusal_threshold(),
            };
            return Err(error_from_failures(&summary, failures, Vec::new()));
        }
        let disagreement = || Error::new(Code::NoQuorum, "the nodes' clocks differ too much").next("symbolon status");
        agreed_clock_ms(clocks, self.threshold()).ok_or_else(disagreement)
    }
}

/// Returns the earliest of the latest `threshold` clocks that are at most a minute apart. One of them is an honest
/// node's.
fn agreed_clock_ms(mut clocks_ms: Vec<u64>, threshold: usize) -> Option<u64> {
    clocks_ms.sort_unstable();
    let mut ranges = clocks_ms
        .windows(threshold)
        .filter_map(|group| group.first().zip(group.last()));
    let (earliest_ms, _) = ranges.rfind(|(earliest_ms, latest_ms)| *latest_ms - *earliest_ms <= 60_000)?;
    Some(*earliest_ms)
}

#[cfg(test)]
mod tests {
    use super::agreed_clock_ms;

    #[test]
    fn one_wrong_clock_does_not_set_the_time() {
        assert_eq!(agreed_clock_ms(vec![900_000, 1_000, 900_500], 2), Some(900_000));
        assert_eq!(agreed_clock_ms(vec![u64::MAX, 1_000, 1_500], 2), Some(1_000));
        assert_eq!(agreed_clock_ms(vec![900_000, 1_000], 2), None);
        assert_eq!(agreed_clock_ms(vec![1_000], 2), None);
    }
}
