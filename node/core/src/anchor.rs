//! Anchors: log indices whose chain values every node shows, so that replies of different nodes can be compared
//! (docs/specs/release.md).

use arc_swap::ArcSwapOption;
use std::sync::Arc;
use symbolon_consensus::StoreFault;
use symbolon_crypto::Hash;

/// Anchors are this many entries apart; their chain values are kept for ever.
const EVERY: u64 = 256;

/// What replies are tied to.
pub(crate) struct Anchor {
    /// The chain value at 0, which every node knows.
    first: Hash,
    /// The anchor shown last, and the multiple of [`EVERY`] that it was looked up for. Reads share it until the log reaches the next
    /// multiple.
    shown: ArcSwapOption<(u64, (u64, Hash))>,
}

impl Anchor {
    pub(crate) fn new(first: Hash) -> Self {
        Self {
            first,
            shown: ArcSwapOption::empty(),
        }
    }

    /// The last multiple of [`EVERY`] at or below `applied`, and the chain value there. A snapshot brings the chain
    /// value at its own index only, so a node that has just taken one over shows an earlier multiple until it reaches
    /// the next.
    pub(crate) fn at(
        &self,
        applied: u64,
        chain_at: impl Fn(u64) -> Result<Option<Hash>, StoreFault>,
    ) -> Result<(u64, Hash), StoreFault> {
        let number = applied / EVERY;
        if let Some(shown) = self.shown.load().as_deref().filter(|shown| shown.0 == number) {
            return Ok(shown.1);
        }
        let at = |number: u64| Ok(chain_at(number * EVERY)?.map(|chain| (number * EVERY, chain)));
        let found = match at(number)? {
            Some(found) => found,
            None => known_before(number, (0, self.first), at)?,
        };
        self.shown.store(Some(Arc::new((number, found))));
        Ok(found)
    }
}

/// The value at a number below `unknown` whose successor has none. The one at 0 is known.
fn known_before<T>(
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
            let found = known_before(unknown, 0, |number| Ok(known.contains(&number).then_some(number)));
            assert_eq!(found.unwrap(), expected, "{known:?}");
        }
    }

    #[test]
    fn a_node_that_began_with_a_snapshot_shows_the_first_anchor() {
        let anchor = Anchor::new([7; 32]);
        assert_eq!(anchor.at(1_000, |_| Ok(None)).unwrap(), (0, [7; 32]));
    }

    #[test]
    fn the_last_known_anchor_is_shown_and_looked_up_once() {
        let (anchor, looked) = (Anchor::new([1; 32]), Cell::new(0));
        let chain = |index: u64| [u8::try_from(index / EVERY).unwrap() + 1; 32];
        // A snapshot left a gap from 3 × 256 on.
        let at = |applied: u64| {
            anchor.at(applied, |index| {
                looked.set(looked.get() + 1);
                Ok((index < 3 * EVERY).then(|| chain(index)))
            })
        };
        for (applied, expected) in [(0, 0), (255, 0), (256, 256), (700, 512), (9 * 256, 512)] {
            let shown = (expected, chain(expected));
            assert_eq!(at(applied).unwrap(), shown, "{applied}");
            let before = looked.get();
            assert_eq!(at(applied).unwrap(), shown, "{applied}");
            assert_eq!(looked.get(), before, "{applied} is looked for again");
        }
    }
}
