//! The figures of a report on sprawl, rotation and coverage.

use serde::Serialize;
use symbolon_baseline::limits::DAY_MS;

use crate::inventory::{Inventory, Secret};
use crate::logs::Gap;
use crate::manifest::Period;

/// A secret with more readers than this is hard to replace, and its use hard to attribute.
const FEW_READERS: usize = 5;

/// The content of `metrics.json`. A figure that cannot be computed is `null`.
#[derive(Debug, Serialize)]
pub(crate) struct Metrics {
    pub(crate) sprawl: Sprawl,
    pub(crate) rotation: Rotation,
    pub(crate) coverage: Coverage,
}

#[derive(Debug, Serialize)]
pub(crate) struct Sprawl {
    pub(crate) secrets: usize,
    pub(crate) keys_outside_the_cluster: Option<usize>,
    /// The secrets that are older than the period, and of which its logs have no read.
    pub(crate) unread_secrets: usize,
    pub(crate) secrets_with_over_five_readers: usize,
}

#[derive(Debug, Serialize)]
pub(crate) struct Rotation {
    pub(crate) median_age_days: Option<u64>,
    pub(crate) highest_age_days: Option<u64>,
    pub(crate) share_rotated_automatically: Option<f64>,
    pub(crate) overdue: usize,
    /// The rotations that may be overdue too, because their records have no current summary.
    pub(crate) unknown: usize,
    pub(crate) leaked_and_not_replaced: usize,
}

#[derive(Debug, Serialize)]
pub(crate) struct Coverage {
    pub(crate) share_of_period_with_all_logs: Option<f64>,
    pub(crate) share_of_steady_agents: Option<f64>,
}

pub(crate) fn share(part: impl TryInto<u64>, whole: impl TryInto<u64>) -> Option<f64> {
    let (part, whole): (u64, u64) = (part.try_into().ok()?, whole.try_into().ok()?);
    (whole > 0).then(|| part as f64 / whole as f64)
}

impl Metrics {
    pub(crate) fn new(
        inventory: &Inventory,
        (period, gaps): (Period, &[Gap]),
        keys_outside_the_cluster: Option<usize>,
        share_of_steady_agents: Option<f64>,
        now_ms: u64,
    ) -> Self {
        let secrets = inventory.secrets.values();
        let count = |is_counted: &dyn Fn(&Secret) -> bool| secrets.clone().filter(|secret| is_counted(secret)).count();
        let mut ages: Vec<u64> = secrets
            .clone()
            .map(|secret| now_ms.saturating_sub(secret.created_ms) / DAY_MS)
            .collect();
        ages.sort_unstable();
        Self {
            sprawl: Sprawl {
                secrets: ages.len(),
                keys_outside_the_cluster,
                unread_secrets: count(&|secret| secret.last_read_ms == 0 && secret.written_ms < period.since_ms),
                secrets_with_over_five_readers: count(&|secret| secret.readers.len() > FEW_READERS),
            },
            rotation: Rotation {
                median_age_days: ages.get(ages.len() / 2).copied(),
                highest_age_days: ages.last().copied(),
                share_rotated_automatically: share(
                    count(&|secret| secret.rotation.is_some_and(|state| state != "paused")),
                    ages.len(),
                ),
                overdue: count(&Secret::is_overdue),
                unknown: count(&|secret| secret.rotation == Some("unknown")),
                leaked_and_not_replaced: count(&|secret| secret.has_leaked),
            },
            coverage: Coverage {
                share_of_period_with_all_logs: share(
                    covered_ms(period, gaps),
                    period.until_ms.saturating_sub(period.since_ms),
                ),
                share_of_steady_agents,
            },
        }
    }
}

/// Returns how much of the period no gap touches.
fn covered_ms(period: Period, gaps: &[Gap]) -> u64 {
    let mut spans: Vec<_> = gaps
        .iter()
        .map(|gap| gap.span.clone())
        .filter(|span| !span.is_empty())
        .collect();
    spans.sort_by_key(|span| span.start);
    let (mut covered_ms, mut reached_ms) = (0, period.since_ms);
    for span in spans {
        covered_ms += span.start.min(period.until_ms).saturating_sub(reached_ms);
        reached_ms = reached_ms.max(span.end);
    }
    covered_ms + period.until_ms.saturating_sub(reached_ms)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn overlapping_gaps_count_once_and_only_within_the_period() {
        let gaps = [0..120, 150..170, 160..180, 300..u64::MAX].map(|span| Gap {
            description: String::new(),
            span,
        });
        assert_eq!(
            covered_ms(
                Period {
                    since_ms: 100,
                    until_ms: 200
                },
                &gaps
            ),
            50
        );
    }
}
