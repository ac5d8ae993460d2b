//! A prefilter that uses four bytes to rule out the start of a value, so that the search skips most of a stream.

use super::encodings::Encoding;
use super::patterns::Automaton;

/// A fast filter that skips input in which no secret value can start. It holds the bytes and byte pairs with which the
/// values to mask can begin.
pub(super) struct Prefilter {
    /// The bytes with which a value to mask can begin, in any encoding.
    first_bytes: BytePairSet,
    /// The pairs of adjacent bytes that can occur at the start of a value to mask: first and second, second and third,
    /// third and fourth.
    pairs: [BytePairSet; 3],
    /// The bytes that begin an escape sequence. Any byte that follows them could belong to an encoded secret value.
    escapes: BytePairSet,
    /// The line-break bytes, which the search skips because they may occur within base64 and hex.
    skipped: BytePairSet,
}

impl Prefilter {
    pub(super) fn new(automata: &[Automaton]) -> Self {
        let mut prefilter = Self {
            first_bytes: BytePairSet::new(),
            pairs: std::array::from_fn(|_| BytePairSet::new()),
            escapes: BytePairSet::new(),
            skipped: BytePairSet::new(),
        };
        for automaton in automata {
            let encoding = automaton.encoding;
            let bytes =
                |predicate: &dyn Fn(u8) -> bool| (0..=u8::MAX).filter(|byte| predicate(*byte)).collect::<Vec<_>>();
            let escapes = bytes(&|byte| encoding.starts_escape(byte));
            let skipped = bytes(&|byte| encoding.normalize(byte).is_none());
            escapes.iter().for_each(|byte| prefilter.escapes.add(*byte, 0));
            skipped.iter().for_each(|byte| prefilter.skipped.add(*byte, 0));
            for prefix in automaton.prefixes() {
                let prefix_spellings = prefix.map(|byte| spellings(encoding, byte));
                for (pairs, pair) in prefilter.pairs.iter_mut().zip(prefix_spellings.windows(2)) {
                    let [left_bytes, right_bytes] = pair else { continue };
                    for left in left_bytes {
                        right_bytes
                            .iter()
                            .chain(&escapes)
                            .for_each(|right| pairs.add(*left, *right));
                    }
                }
                prefix_spellings
                    .first()
                    .into_iter()
                    .flatten()
                    .for_each(|byte| prefilter.first_bytes.add(*byte, 0));
            }
        }
        prefilter
    }

    /// Returns the position of the first byte at which one of the secret values to mask may start. Returns the input's
    /// length if there is no such byte.
    pub(super) fn find(&self, input: &[u8]) -> usize {
        let mut windows = input.windows(4).enumerate();
        let candidate = windows.find(|(at, window)| match **window {
            [byte1, byte2, byte3, byte4] => {
                self.may_begin([byte1, byte2, byte3, byte4])
                    || ([byte2, byte3, byte4].iter().any(|byte| self.skipped.contains(*byte, 0))
                        && self.may_begin_across_lines(input, *at))
            }
            _ => false,
        });
        if let Some((at, _)) = candidate {
            return at;
        }
        // Too few bytes are left for the full check, so only the first byte is tested.
        let tail_start = input.len().saturating_sub(3);
        let rest = input.get(tail_start..).unwrap_or_default();
        let may_start_value = |byte: &u8| self.escapes.contains(*byte, 0) || self.first_bytes.contains(*byte, 0);
        tail_start + rest.iter().position(may_start_value).unwrap_or(rest.len())
    }

    fn may_begin(&self, [byte1, byte2, byte3, byte4]: [u8; 4]) -> bool {
        let [first, second, third] = &self.pairs;
        let starts_escape = |byte: u8| self.escapes.contains(byte, 0);
        starts_escape(byte1)
            || (first.contains(byte1, byte2)
                && (starts_escape(byte2)
                    || (second.contains(byte2, byte3) && (starts_escape(byte3) || third.contains(byte3, byte4)))))
    }

    /// Returns whether a value to mask may start at position `at` if line breaks are ignored.
    fn may_begin_across_lines(&self, input: &[u8], at: usize) -> bool {
        let rest = input.get(at..).unwrap_or_default().iter().copied();
        let mut rest = rest.filter(|byte| !self.skipped.contains(*byte, 0));
        match (rest.next(), rest.next(), rest.next(), rest.next()) {
            (Some(byte1), Some(byte2), Some(byte3), Some(byte4)) => self.may_begin([byte1, byte2, byte3, byte4]),
            (Some(byte), ..) => self.first_bytes.contains(byte, 0),
            _ => false,
        }
    }
}

/// Returns all bytes that `encoding` treats as equal to the byte `normalized`, such as `a` and `A` in hex. Escape
/// sequences are not included.
fn spellings(encoding: Encoding, normalized: u8) -> Vec<u8> {
    (0..=u8::MAX)
        .filter(|byte| encoding.normalize(*byte) == Some(normalized))
        .collect()
}

/// A set of pairs of bytes.
struct BytePairSet(Box<[u64; 1024]>);

impl BytePairSet {
    fn new() -> Self {
        Self(Box::new([0; 1024]))
    }

    fn add(&mut self, first: u8, second: u8) {
        let at = usize::from(first) << 8 | usize::from(second);
        if let Some(word) = self.0.get_mut(at >> 6) {
            *word |= 1 << (at & 63);
        }
    }

    fn contains(&self, first: u8, second: u8) -> bool {
        let at = usize::from(first) << 8 | usize::from(second);
        self.0.get(at >> 6).is_some_and(|word| word >> (at & 63) & 1 == 1)
    }
}
