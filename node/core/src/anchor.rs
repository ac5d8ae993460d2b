//! Reply anchors: log indices whose chain values every node includes in its replies, so that replies of different nodes
//! can be compared (docs/specs/release.md).

use arc_swap::ArcSwapOption;
use std::sync::Arc;
use symbolon_consensus::StoreFault;
use symbolon_crypto::Hash;

/// The number of log entries between two reply anchors, the log positions that nodes cite in their replies. The log's
/// hash chain values at these positions are kept forever.
const ANCHOR_INTERVAL: u64 = 256;

/// A cache of the index and running hash of the replicated log that this node includes in its read replies. This pair
/// is called the reply anchor, and is unrelated to the anchors of audit logs.
pub(crate) struct ReplyAnchorCache {
    /// The hash chain value at log index 0, which every node knows.
    initial_chain: Hash,
    /// The log position that the node's replies currently cite, as `(period, (log index, hash chain value))`. The
    /// period is the applied log index divided by [`ANCHOR_INTERVAL`]. Reads reuse the position until the period
    /// changes.
    cached: ArcSwapOption<(u64, (u64, Hash))>,
}

impl ReplyAnchorCache {
    pub(crate) fn new(initial_chain: Hash) -> Self {
        Self {
            initial_chain,
            cached: ArcSwapOption::empty(),
        }
    }

    /// Returns the log index and hash chain value to cite in replies. The index is the last multiple of
    /// [`ANCHOR_INTERVAL`] at or below `applied`.
    ///
    /// A snapshot contains only the chain value at its own index. A node that has just installed one therefore returns
    /// an earlier multiple until it reaches the next.
    pub(crate) fn at(
        &self,
        applied: u64,
        chain_at: impl Fn(u64) -> Result<Option<Hash>, StoreFault>,
    ) -> Result<(u64, Hash), StoreFault> {
        let number = applied / ANCHOR_INTERVAL;
        if let Some(cached) = self.cached.load().as_deref().filter(|cached| cached.0 == number) {
            return Ok(cached.1);
        }
        let at = |number: u64| Ok(chain_at(number * ANCHOR_INTERVAL)?.map(|chain| (number * ANCHOR_INTERVAL, chain)));
        let anchor = match at(number)? {
            Some(anchor) => anchor,
            None => last_known_before(number, (0, self.initial_chain), at)?,
        };
        self.cached.store(Some(Arc::new((number, anchor))));
        Ok(anchor)
    }
}

/// Uses binary search to find where `at` changes from returning a value to returning `None`, and returns the value just
/// before the change. It searches the numbers below `unknown`. `known` is the value at 0.
fn last_known_before<T>(
    mut unknown: u64,
    mut known: T,
    at: impl Fn(u64) -> Result<Option<T>, StoreFault>,
) -> Result<T, StoreFault> {
    let mut number = 0;
    while unknown - number > 1 {
        let middle = number.midpoint(unknown);
        match at(middle)? {
            Some(value) => (number, known) = (middle, value),
            None => unknown = middle,
        }
    }
    Ok(known)
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::cell::Cell;

    #[test]
    fn an_earlier_anchor_is_found_across_a_snapshot_gap() {
        for (known, unknown, expected) in [
            (vec![0], 1, 0),
            (vec![0], 1_000_000, 0),
            (vec![0, 1, 2], 43, 2),
            (vec![0, 1, 2, 3, 4, 5, 6], 7, 6),
            // Two gaps: the edge of either will do.
            (vec![0, 1, 5, 6], 8, 1),
        ] {
            let result = last_known_before(unknown, 0, |number| Ok(known.contains(&number).then_some(number)));
            assert_eq!(result.unwrap(), expected, "{known:?}");
        }
    }

    #[test]
    fn a_node_that_began_with_a_snapshot_shows_the_first_anchor() {
        let anchor = ReplyAnchorCache::new([7; 32]);
        assert_eq!(anchor.at(1_000, |_| Ok(None)).unwrap(), (0, [7; 32]));
    }

    #[test]
    fn the_last_known_anchor_is_shown_and_looked_up_once() {
        let anchor = ReplyAnchorCache::new([1; 32]);
        let lookups = Cell::new(0);
        let chain = |index: u64| [u8::try_from(index / ANCHOR_INTERVAL).unwrap() + 1; 32];
        // A snapshot left a gap from 3 × 256 on.
        let at = |applied: u64| {
            anchor.at(applied, |index| {
                lookups.set(lookups.get() + 1);
                Ok((index < 3 * ANCHOR_INTERVAL).then(|| chain(index)))
            })
        };
        for (applied, expected) in [(0, 0), (255, 0), (256, 256), (700, 512), (9 * 256, 512)] {
            let cached = (expected, chain(expected));
            assert_eq!(at(applied).unwrap(), cached, "{applied}");
            let before = lookups.get();
            assert_eq!(at(applied).unwrap(), cached, "{applied}");
            assert_eq!(lookups.get(), before, "{applied} is looked for again");
        }
    }
}
