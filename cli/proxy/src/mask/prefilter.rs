//! A prefilter that uses four bytes to rule out the start of a value, so that the search skips most of a stream.

use super::encodings::View;
use super::patterns::Automaton;

/// A prefilter made of the bytes and byte pairs with which a masked value can start.
pub(super) struct Prefilter {
    /// Bytes with which a text can begin.
    first_bytes: BytePairSet,
    /// The adjacent byte pairs that texts can have: first and second, second and third, third and fourth.
    pairs: [BytePairSet; 3],
    /// Bytes that begin an escape, after which anything can follow.
    escapes: BytePairSet,
    /// Line ends, which may be within base64 and hex.
    skipped: BytePairSet,
}

impl Prefilter {
    pub(super) fn new(automata: &[Automaton]) -> Self {
        let mut starts = Self {
            first_bytes: BytePairSet::new(),
            pairs: std::array::from_fn(|_| BytePairSet::new()),
            escapes: BytePairSet::new(),
            skipped: BytePairSet::new(),
        };
        for automaton in automata {
            let view = automaton.view;
            let bytes = |is: &dyn Fn(u8) -> bool| (0..=u8::MAX).filter(|byte| is(*byte)).collect::<Vec<_>>();
            let escapes = bytes(&|byte| view.escapes(byte));
            let skipped = bytes(&|byte| view.normalize(byte).is_none());
            escapes.iter().for_each(|byte| starts.escapes.add(*byte, 0));
            skipped.iter().for_each(|byte| starts.skipped.add(*byte, 0));
            for beginning in automaton.beginnings() {
                let shown = beginning.map(|byte| spellings(view, byte));
                for (pairs, pair) in starts.pairs.iter_mut().zip(shown.windows(2)) {
                    let [one, two] = pair else { continue };
                    for one in one {
                        two.iter().chain(&escapes).for_each(|two| pairs.add(*one, *two));
                    }
                }
                shown
                    .first()
                    .into_iter()
                    .flatten()
                    .for_each(|one| starts.first_bytes.add(*one, 0));
            }
        }
        starts
    }

    /// Returns the position of the first byte at which a value may start, or the input's length if there is none.
    pub(super) fn find(&self, input: &[u8]) -> usize {
        let mut windows = input.windows(4).enumerate();
        let found = windows.find(|(at, window)| match **window {
            [one, two, three, four] => {
                self.may_begin([one, two, three, four])
                    || ([two, three, four].iter().any(|byte| self.skipped.has(*byte, 0))
                        && self.may_begin_across_lines(input, *at))
            }
            _ => false,
        });
        if let Some((at, _)) = found {
            return at;
        }
        // Too few bytes are left for the full check, so only the first byte is tested.
        let checked = input.len().saturating_sub(3);
        let rest = input.get(checked..).unwrap_or_default();
        let begins = |byte: &u8| self.escapes.has(*byte, 0) || self.first_bytes.has(*byte, 0);
        checked + rest.iter().position(begins).unwrap_or(rest.len())
    }

    fn may_begin(&self, [one, two, three, four]: [u8; 4]) -> bool {
        let [first, second, third] = &self.pairs;
        let escapes = |byte: u8| self.escapes.has(byte, 0);
        escapes(one)
            || (first.has(one, two)
                && (escapes(two) || (second.has(two, three) && (escapes(three) || third.has(three, four)))))
    }

    /// Returns whether a text may start at a position if line ends are ignored.
    fn may_begin_across_lines(&self, input: &[u8], at: usize) -> bool {
        let rest = input.get(at..).unwrap_or_default().iter().copied();
        let mut rest = rest.filter(|byte| !self.skipped.has(*byte, 0));
        match (rest.next(), rest.next(), rest.next(), rest.next()) {
            (Some(one), Some(two), Some(three), Some(four)) => self.may_begin([one, two, three, four]),
            (Some(one), ..) => self.first_bytes.has(one, 0),
            _ => false,
        }
    }
}

/// Returns the bytes that can represent one byte of a text in this view, without escapes.
fn spellings(view: View, normalized: u8) -> Vec<u8> {
    (0..=u8::MAX)
        .filter(|byte| view.normalize(*byte) == Some(normalized))
        .collect()
}

/// A set of pairs of bytes.
struct BytePairSet(Box<[u64; 1024]>);

impl BytePairSet {
    fn new() -> Self {
        Self(Box::new([0; 1024]))
    }

    fn add(&mut self, one: u8, two: u8) {
        let at = usize::from(one) << 8 | usize::from(two);
        if let Some(word) = self.0.get_mut(at >> 6) {
            *word |= 1 << (at & 63);
        }
    }

    fn has(&self, one: u8, two: u8) -> bool {
        let at = usize::from(one) << 8 | usize::from(two);
        self.0.get(at >> 6).is_some_and(|word| word >> (at & 63) & 1 == 1)
    }
}
