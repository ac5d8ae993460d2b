//! Masks values in a stream, even if they are split across writes or encoded: in JSON, URLs, quotation marks, hex or
//! base64.
//!
//! Every byte of every occurrence is masked, even where occurrences overlap. Bytes that may start a value are held back
//! until more data arrives, so that the start of a value is never shown before its end is known.

mod encodings;
mod patterns;
mod prefilter;

use std::sync::Arc;

use zeroize::Zeroizing;

use encodings::Encoding;
use patterns::{Automaton, SearchState};
use prefilter::Prefilter;

/// Minimum length of a masked value in bytes. Masking the value `1` would hide every `1` in the output, and so reveal
/// the value.
pub const MASKED_BYTES_MIN: usize = 4;

/// Minimum length in bytes of a line that is masked on its own, without the rest of its value. Shorter lines are braces
/// and the like.
const MASKED_LINE_BYTES_MIN: usize = 8;

/// The text that replaces a masked value in the output.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Mask {
    /// Replaces a secret value with `***`, however long the value is.
    Short,
    /// Replaces each byte of a secret value with `*`, so that the length of the output does not change.
    EachByte,
}

/// The set of values to mask, which all streams share.
pub struct MaskedValues {
    automata: Vec<Automaton>,
    prefilter: Prefilter,
    /// The schemes of the values that are URLs, such as `https://`. Showing a scheme reveals nothing.
    schemes: Vec<Vec<u8>>,
}

impl MaskedValues {
    /// Builds the set of secret values to mask. Each sufficiently long line of a value is also masked on its own. Also
    /// returns, for each value, whether it is long enough to be masked.
    pub fn new<'a>(values: impl IntoIterator<Item = &'a [u8]>) -> (Self, Vec<bool>) {
        // Values from files usually end with a newline, which programs trim.
        let values: Vec<&[u8]> = values.into_iter().map(<[u8]>::trim_ascii_end).collect();
        let is_masked = values.iter().map(|value| value.len() >= MASKED_BYTES_MIN).collect();
        let long_values: Vec<&[u8]> = values
            .into_iter()
            .filter(|value| value.len() >= MASKED_BYTES_MIN)
            .collect();
        let automata = Encoding::ALL.map(|encoding| Automaton::new(encoding, &long_values));
        let automata: Vec<Automaton> = automata.into_iter().filter(|automaton| !automaton.is_empty()).collect();
        let prefilter = Prefilter::new(&automata);
        let scheme = |value: &&[u8]| {
            let length = value.iter().take_while(|byte| byte.is_ascii_lowercase()).count();
            value
                .get(length..)?
                .starts_with(b"://")
                .then(|| value.get(..length + 3))?
                .map(<[u8]>::to_vec)
        };
        let schemes = long_values.iter().filter_map(scheme).collect();
        let masked = Self {
            automata,
            prefilter,
            schemes,
        };
        (masked, is_masked)
    }

    /// Returns a new filter that hides these secret values in a stream of bytes. `mask` selects what replaces them.
    #[must_use]
    pub fn stream(self: &Arc<Self>, mask: Mask) -> Stream {
        Stream {
            masked: Arc::clone(self),
            mask,
            searches: self.automata.iter().map(SearchState::new).collect(),
            held_back: Zeroizing::new(Vec::new()),
            emitted: 0,
            masked_ranges: Vec::new(),
            last_was_masked: false,
            has_masked: false,
        }
    }

    /// Returns a copy of `text` in which these secret values are replaced as `mask` specifies. The text must be
    /// complete, not one piece of a stream.
    #[must_use]
    pub fn mask_text(self: &Arc<Self>, text: &[u8], mask: Mask) -> Vec<u8> {
        let mut stream = self.stream(mask);
        let mut output = Vec::with_capacity(text.len());
        stream.push(text, &mut output);
        stream.finish(&mut output);
        output
    }
}

/// A filter that masks secret values in one stream of bytes. Positions are byte offsets from the start of the stream.
pub struct Stream {
    masked: Arc<MaskedValues>,
    mask: Mask,
    searches: Vec<SearchState>,
    /// The bytes that are not output yet, because they may be the start of a secret value to mask.
    held_back: Zeroizing<Vec<u8>>,
    /// The number of input bytes that have already been written to the output, masked or not.
    emitted: u64,
    /// The ranges of held-back bytes that belong to a masked value, in ascending order. No two ranges touch.
    masked_ranges: Vec<(u64, u64)>,
    /// Whether the last byte that was written to the output belonged to a secret value, and was therefore masked.
    last_was_masked: bool,
    /// Whether any byte was masked.
    has_masked: bool,
}

impl Stream {
    /// Masks the secret values in the next chunk of input, and appends the result to `out`. Bytes that may be the start
    /// of a secret value are held back.
    pub fn push(&mut self, mut input: &[u8], out: &mut Vec<u8>) {
        while !input.is_empty() {
            if self.searches.iter().all(SearchState::is_idle) {
                self.emit_until(self.end(), out);
                let (plain, rest) = input.split_at(self.masked.prefilter.find(input));
                out.extend_from_slice(plain);
                self.emitted += plain.len() as u64;
                self.last_was_masked &= plain.is_empty();
                input = rest;
            }
            if let Some((byte, rest)) = input.split_first() {
                self.advance(*byte);
                input = rest;
            }
        }
        let partial = self.searches.iter().filter_map(SearchState::partial_match);
        let first = partial.map(|(_, start)| start).min();
        self.emit_until(first.unwrap_or_else(|| self.end()), out);
    }

    /// Buffers one input byte, and feeds it to the searches for secret values. There is one search for each encoding in
    /// which a value may appear.
    fn advance(&mut self, byte: u8) {
        let at = self.end();
        self.held_back.push(byte);
        let Self {
            masked,
            searches,
            masked_ranges: covered,
            ..
        } = self;
        for (automaton, search) in masked.automata.iter().zip(searches) {
            search.advance(automaton, byte, at, &mut |start| add_range(covered, start, at + 1));
        }
    }

    /// Handles a pause in the input. Bytes that could begin a secret value are normally withheld. This writes them to
    /// `out` if they are too few to reveal anything, such as an `s` that a user has just typed. If the rest of the
    /// value follows, that rest is still masked.
    pub fn pause(&mut self, out: &mut Vec<u8>) {
        let partial = self.searches.iter().filter_map(SearchState::partial_match);
        let is_revealing = |start: u64| {
            let partial = self.bytes(start, self.end());
            !self.masked.schemes.iter().any(|scheme| scheme.starts_with(partial))
        };
        let revealing = partial.filter(|(matched, start)| *matched >= MASKED_BYTES_MIN && is_revealing(*start));
        let first = revealing.map(|(_, start)| start).min();
        self.emit_until(first.unwrap_or_else(|| self.end()), out);
    }

    /// Masks `values` from now on, instead of the earlier ones. The bytes that were held back are searched again.
    pub fn switch_to(&mut self, values: &Arc<MaskedValues>, out: &mut Vec<u8>) {
        if Arc::ptr_eq(&self.masked, values) {
            return;
        }
        let masked_end = self.masked_ranges.last().map_or(self.emitted, |(_, end)| *end);
        self.emit_until(masked_end, out);
        let previous = std::mem::replace(self, values.stream(self.mask));
        self.has_masked = previous.has_masked;
        self.push(&previous.held_back, out);
    }

    /// Ends the stream, and appends to `out` the bytes that were held back as the possible start of a secret value.
    pub fn finish(mut self, out: &mut Vec<u8>) {
        self.emit_until(self.end(), out);
    }

    /// Returns whether any bytes are withheld from the output, because they could be the start of a secret value to
    /// mask.
    #[must_use]
    pub fn is_holding_back(&self) -> bool {
        !self.held_back.is_empty()
    }

    /// Returns whether a secret value has been found and masked in this stream so far.
    #[must_use]
    pub fn has_masked(&self) -> bool {
        self.has_masked || !self.masked_ranges.is_empty()
    }

    /// Returns the position after the last byte received.
    fn end(&self) -> u64 {
        self.emitted + self.held_back.len() as u64
    }

    /// Writes the buffered bytes before the stream position `end` to `out`, with secret values masked. Later bytes stay
    /// buffered.
    fn emit_until(&mut self, end: u64, out: &mut Vec<u8>) {
        if self.held_back.is_empty() {
            return;
        }
        let mut at = self.emitted;
        for (from, to) in std::mem::take(&mut self.masked_ranges) {
            if from < end {
                self.emit_plain(at, from, out);
                self.emit_masked(at.max(from), to.min(end), out);
                at = to.min(end);
            }
            if to > end {
                self.masked_ranges.push((from.max(end), to));
            }
        }
        self.emit_plain(at, end, out);
        // Truncating the vector would leave the old bytes in memory; replacing it wipes them.
        let rest = Zeroizing::new(self.bytes(end, self.end()).to_vec());
        self.held_back = rest;
        self.emitted = end;
    }

    fn bytes(&self, from: u64, to: u64) -> &[u8] {
        let index = |at: u64| usize::try_from(at.saturating_sub(self.emitted)).unwrap_or(usize::MAX);
        self.held_back.get(index(from)..index(to)).unwrap_or_default()
    }

    fn emit_plain(&mut self, from: u64, to: u64, out: &mut Vec<u8>) {
        if from < to {
            out.extend_from_slice(self.bytes(from, to));
            self.last_was_masked = false;
        }
    }

    fn emit_masked(&mut self, from: u64, to: u64, out: &mut Vec<u8>) {
        match self.mask {
            Mask::Short if self.last_was_masked => {}
            Mask::Short => out.extend_from_slice(b"***"),
            Mask::EachByte => out.extend(self.bytes(from, to).iter().map(|_| b'*')),
        }
        (self.last_was_masked, self.has_masked) = (true, true);
    }
}

/// Appends `from..to` to the byte ranges to mask, and merges it with those that it touches. No existing range may end
/// after `to`.
fn add_range(ranges: &mut Vec<(u64, u64)>, mut from: u64, to: u64) {
    while let Some((last_from, _)) = ranges.pop_if(|(_, last_to)| *last_to >= from) {
        from = from.min(last_from);
    }
    ranges.push((from, to));
}

#[cfg(test)]
mod tests {
    use super::*;
    use base64::Engine;
    use base64::engine::general_purpose::{STANDARD, STANDARD_NO_PAD};
    use proptest::prelude::*;

    fn masked(values: &[&str]) -> Arc<MaskedValues> {
        Arc::new(MaskedValues::new(values.iter().map(|value| value.as_bytes())).0)
    }

    fn mask(values: &[&str], chunks: &[&[u8]]) -> String {
        let mut stream = masked(values).stream(Mask::Short);
        let mut out = Vec::new();
        for chunk in chunks {
            stream.push(chunk, &mut out);
        }
        stream.finish(&mut out);
        String::from_utf8(out).unwrap()
    }

    #[test]
    fn a_value_is_masked_wherever_it_is_cut() {
        let text = b"key=sk_live_12345;";
        for cut in 0..text.len() {
            let (head, tail) = text.split_at(cut);
            assert_eq!(mask(&["sk_live_12345"], &[head, tail]), "key=***;", "cut at {cut}");
        }
    }

    #[test]
    fn an_incomplete_value_is_shown_at_the_end() {
        assert_eq!(mask(&["password"], &[b"pass", b"port"]), "passport");
        assert_eq!(mask(&["password"], &[b"passwor"]), "passwor");
    }

    #[test]
    fn nothing_of_a_value_is_shown_before_it_is_complete() {
        let mut stream = masked(&["password"]).stream(Mask::Short);
        let mut out = Vec::new();
        stream.push(b"my passwor", &mut out);
        assert_eq!(out, b"my ");
    }

    #[test]
    fn a_pause_shows_a_few_letters_but_never_a_whole_value() {
        let mut stream = masked(&["password"]).stream(Mask::Short);
        let mut out = Vec::new();
        for byte in b"password!" {
            stream.push(&[*byte], &mut out);
            stream.pause(&mut out);
        }
        assert_eq!(out, b"pas***!");
    }

    #[test]
    fn a_pause_shows_how_an_address_begins() {
        let mut stream = masked(&["https://me:s3cret99@host"]).stream(Mask::Short);
        let mut out = Vec::new();
        stream.push(b"curl https://", &mut out);
        stream.pause(&mut out);
        assert_eq!(out, b"curl https://");
        stream.push(b"me:s3cret99@host/", &mut out);
        assert_eq!(out, b"curl https://***/");
    }

    #[test]
    fn the_tail_of_a_longer_value_is_masked_too() {
        assert_eq!(mask(&["abcd", "abcdefgh"], &[b"abcd", b"efgh."]), "***.");
    }

    #[test]
    fn overlapping_values_are_masked_as_one() {
        assert_eq!(mask(&["abcdX", "Xefgh"], &[b"-abcdX", b"efgh-"]), "-***-");
        assert_eq!(mask(&["aaaa"], &[b"aaaaaaaaa", b"b"]), "***b");
    }

    #[test]
    fn escaped_forms_of_a_value_are_masked() {
        let value = "hunter\"2@ c'est l\u{e0}\u{1f511}+\\/end";
        let encoded_forms = [
            r#""hunter\"2@ c'est l\u00e0\ud83d\udd11+\\/end""#,
            r#""hunter\"2@ c'est là🔑+\\\/end""#,
            r#""hunter\u00222\u0040 c\u0027est l\U000000e0🔑+\\/end""#,
            r#"'hunter"2@ c\'est l\xc3\xa0\U0001f511+\\/end'"#,
            r"'hunter\0422@ c\047est l\303\240🔑+\\/end'",
            r#"'hunter"2@ c'\''est là🔑+\/end'"#,
            "hunter%222%40%20c%27est%20l%C3%A0%F0%9F%94%91%2B%5C%2Fend",
            "hunter%222%40+c%27est+l%c3%a0%f0%9f%94%91%2b%5c/end",
            "hunter%222@%20c'est%20l%C3%A0%F0%9F%94%91+%5C/end",
        ];
        for encoded in encoded_forms {
            let output = mask(&[value], &[b"<", encoded.as_bytes(), b">"]).replace(['"', '\''], "");
            assert_eq!(output, "<***>", "{encoded}");
        }
    }

    #[test]
    fn invalid_escapes_are_shown_and_values_after_them_masked() {
        let value = "100% \\u12 safe";
        for text in ["100% \\u12 safe", "100%25+%5Cu12+safe", "100% \\\\u12 safe"] {
            assert_eq!(
                mask(&[value], &[b"%4% ", text.as_bytes(), b"\\u12"]),
                "%4% ***\\u12",
                "{text}"
            );
        }
    }

    #[test]
    fn hex_and_base64_of_a_value_are_masked() {
        let output = mask(&["hunter2!"], &[b"aHVudGVyMiE= 68756e7465723221 68756E7465723221"]);
        assert_eq!(output, "***= *** ***");
    }

    #[test]
    fn hex_and_base64_in_lines_are_masked() {
        let value = "correct-horse-battery-staple, and a long one that takes more than a line of either";
        for encoded in [STANDARD.encode(value), hex::encode(value)] {
            for line_end in ["\n", "\r\n"] {
                let lines: Vec<&[u8]> = encoded.as_bytes().chunks(60).collect();
                let text = lines.join(line_end.as_bytes());
                let output = mask(&[value], &[&text]);
                assert!(output.trim_end_matches('=') == "***", "{output}");
            }
        }
    }

    #[test]
    fn base64_of_a_value_with_anything_before_and_after_it_is_masked() {
        let value = "correct-horse-battery-staple";
        for before in ["", "x", "me", "user:", "admin:", "someone:"] {
            for after in ["", "!", "\r\n", " and more"] {
                let encoded = STANDARD_NO_PAD.encode(format!("{before}{value}{after}"));
                let output = mask(&[value], &[encoded.as_bytes()]);
                let unmasked = output.replace("***", "");
                let outside = encoded.len() - value.len() * 8 / 6;
                assert!(unmasked.len() <= outside + 2, "{before}{value}{after}: {output}");
            }
        }
    }

    #[test]
    fn each_long_line_of_a_value_is_masked_by_itself() {
        let key = "-----BEGIN KEY-----\nMHcCAQEEIB\n-----END KEY-----\n";
        assert_eq!(mask(&[key], &[b"> MHcCAQEEIB <"]), "> *** <");
    }

    #[test]
    fn a_value_too_short_to_mask_is_reported() {
        let (masked, is_masked) = MaskedValues::new([b"1".as_slice(), b"long enough"]);
        assert_eq!(is_masked, [false, true]);
        assert_eq!(Arc::new(masked).mask_text(b"111", Mask::Short), b"111");
    }

    #[test]
    fn a_mask_of_each_byte_keeps_the_length() {
        let text = br#"{"key":"a\"bcd","n":1}"#;
        assert_eq!(
            masked(&["a\"bcd"]).mask_text(text, Mask::EachByte),
            br#"{"key":"******","n":1}"#
        );
    }

    #[test]
    fn a_large_value_of_many_lines_is_masked_whole_and_line_by_line_and_what_follows_it_is_shown() {
        let lines: Vec<String> = (0..4_000)
            .map(|line| format!("line a{line:04}b of a large value"))
            .collect();
        let value = lines.join("\n");
        let text = format!("before {value} between {} after", lines[1_999]);
        let chunks: Vec<&[u8]> = text.as_bytes().chunks(16 * 1024).collect();
        assert_eq!(mask(&[&value], &chunks), "before *** between *** after");
        // If the value is cut in the middle, its lines are still masked.
        let (head, _) = value.split_at(value.len() / 2);
        let output = mask(&[&value], &[head.as_bytes()]);
        assert!(
            !output.contains("line a0000b") && !output.contains("line a1000b"),
            "{}",
            &output[..80]
        );
    }

    /// Masks a complete text by brute force.
    fn mask_by_brute_force(patterns: &[Vec<u8>], text: &[u8]) -> Vec<u8> {
        let mut covered = vec![false; text.len()];
        for pattern in patterns {
            for at in 0..text.len() {
                if text[at..].starts_with(pattern) {
                    covered[at..at + pattern.len()].fill(true);
                }
            }
        }
        let mut out = Vec::new();
        for at in 0..text.len() {
            match (covered[at], at > 0 && covered[at - 1]) {
                (true, false) => out.extend_from_slice(b"***"),
                (true, true) => {}
                (false, _) => out.push(text[at]),
            }
        }
        out
    }

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(2_000))]
        #[test]
        fn chunking_does_not_change_masking(
            values in proptest::collection::vec(proptest::collection::vec(b'a'..b'c', 4..8), 1..4),
            chunks in proptest::collection::vec(proptest::collection::vec(b'a'..b'd', 0..12), 0..12),
        ) {
            let masked = Arc::new(MaskedValues::new(values.iter().map(Vec::as_slice)).0);
            let mut stream = masked.stream(Mask::Short);
            let mut out = Vec::new();
            for chunk in &chunks {
                stream.push(chunk, &mut out);
            }
            stream.finish(&mut out);
            prop_assert_eq!(out, mask_by_brute_force(&values, &chunks.concat()));
        }
    }
}
