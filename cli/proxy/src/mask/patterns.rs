//! Finds the masked values in a stream, with one search for each encoding.

use std::collections::{HashMap, VecDeque};

use base64::Engine;
use base64::engine::general_purpose::STANDARD_NO_PAD;
use zeroize::Zeroizing;

use super::encodings::{Encoding, Reader};
use super::{MASKED_BYTES_MIN, MASKED_LINE_BYTES_MIN};
use crate::forms::ordinary_text::is_ordinary_line;

/// An Aho-Corasick automaton of all texts to find in one encoding. The search takes linear time however many texts
/// there are, which matters because a large value has thousands of lines, each masked on its own.
///
/// A state is the longest prefix of a text with which the stream currently ends. The first successor of a state gets
/// the next state number, so that few branches must be stored.
pub(super) struct Automaton {
    pub(super) encoding: Encoding,
    /// The last byte of each state, where a state is a prefix of a search pattern. The first state is the empty prefix.
    bytes: Zeroizing<Vec<u8>>,
    /// The length in bytes of the pattern prefix that each state represents.
    lengths: Vec<u32>,
    /// The Aho-Corasick failure link of each state. It leads to the state for the longest proper suffix of the text
    /// matched so far.
    failure_link: Vec<u32>,
    /// Maps a state and an input byte to the following state. Transitions from a state k to the state k + 1 are not
    /// stored here.
    branches: HashMap<(u32, u8), u32>,
    /// The next state for each input byte when no part of a pattern has matched yet. A search spends most of its time
    /// in that initial state.
    root_transitions: Vec<u32>,
    /// The length of the longest search pattern that ends at each state. States at which no pattern ends have no entry.
    match_lengths: HashMap<u32, u32>,
    /// The first four bytes of each text to find.
    prefixes: Vec<[u8; 4]>,
}

impl Automaton {
    pub(super) fn new(encoding: Encoding, values: &[&[u8]]) -> Self {
        let mut texts: Vec<Zeroizing<Vec<u8>>> =
            values.iter().flat_map(|value| search_texts(encoding, value)).collect();
        texts.sort_unstable_by(|left, right| left.as_slice().cmp(right.as_slice()));
        let mut automaton = Self {
            encoding,
            // The full capacity is reserved, because a growing vector would leave copies of the values in memory.
            bytes: Zeroizing::new(Vec::with_capacity(
                1 + texts.iter().map(|text| text.len()).sum::<usize>(),
            )),
            lengths: vec![0],
            failure_link: Vec::new(),
            branches: HashMap::new(),
            root_transitions: vec![0; 256],
            match_lengths: HashMap::new(),
            prefixes: texts.iter().filter_map(|text| text.first_chunk().copied()).collect(),
        };
        automaton.prefixes.dedup();
        automaton.bytes.push(0);

        let mut predecessors = vec![0];
        // The states of the previous text, from the empty state to the complete text.
        let mut path = vec![0];
        for text in &texts {
            for (length, byte) in (1..).zip(text.iter()) {
                let existing_state = path.get(length).copied();
                match existing_state.filter(|state| automaton.bytes.get(*state as usize) == Some(byte)) {
                    Some(_) => {}
                    None => {
                        path.truncate(length);
                        let from = path.last().copied().unwrap_or(0);
                        path.push(automaton.add_state(from, *byte));
                        predecessors.push(from);
                    }
                }
            }
            path.truncate(text.len() + 1);
            automaton.match_lengths.insert(
                path.last().copied().unwrap_or(0),
                u32::try_from(text.len()).unwrap_or(0),
            );
        }
        automaton.compute_failure_links(&predecessors);
        automaton
    }

    fn add_state(&mut self, from: u32, byte: u8) -> u32 {
        let state = u32::try_from(self.bytes.len()).unwrap_or(u32::MAX);
        match self.root_transitions.get_mut(usize::from(byte)) {
            Some(first) if from == 0 => *first = state,
            _ if from + 1 != state => drop(self.branches.insert((from, byte), state)),
            _ => {}
        }
        self.bytes.push(byte);
        self.lengths.push(self.length(from) + 1);
        state
    }

    /// Computes the failure links and completes `match_lengths`, shorter states first. `predecessors` holds the predecessor of each
    /// state.
    fn compute_failure_links(&mut self, predecessors: &[u32]) {
        self.failure_link = vec![0; self.bytes.len()];
        let mut states: Vec<u32> = (1..).take(self.bytes.len() - 1).collect();
        states.sort_by_key(|state| self.length(*state));
        for state in states {
            let from = predecessors.get(state as usize).copied().unwrap_or(0);
            let byte = self.bytes.get(state as usize).copied().unwrap_or(0);
            let failure_link = if from == 0 {
                0
            } else {
                self.next(self.failure_link_of(from), byte)
            };
            if let Some(slot) = self.failure_link.get_mut(state as usize) {
                *slot = failure_link;
            }
            if let Some(length) = self.match_lengths.get(&failure_link).copied() {
                self.match_lengths.entry(state).or_insert(length);
            }
        }
    }

    fn length(&self, state: u32) -> u32 {
        self.lengths.get(state as usize).copied().unwrap_or(0)
    }

    fn failure_link_of(&self, state: u32) -> u32 {
        self.failure_link.get(state as usize).copied().unwrap_or(0)
    }

    /// Advances the search for masked values by one input byte. Returns the automaton's state that follows `state`.
    fn next(&self, mut state: u32, byte: u8) -> u32 {
        loop {
            if state == 0 {
                return self.root_transitions.get(usize::from(byte)).copied().unwrap_or(0);
            }
            let next = state as usize + 1;
            if self.bytes.get(next) == Some(&byte) && self.lengths.get(next) == Some(&(self.length(state) + 1)) {
                return state + 1;
            }
            if let Some(next) = self.branches.get(&(state, byte)) {
                return *next;
            }
            state = self.failure_link_of(state);
        }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.match_lengths.is_empty()
    }

    /// Returns the first four bytes of each search pattern. No pattern is shorter.
    pub(super) fn prefixes(&self) -> &[[u8; 4]] {
        &self.prefixes
    }
}

/// Returns the byte patterns that find the secret `value` in output that uses `encoding`. Patterns are left out if the
/// search of the raw, undecoded output already finds them.
fn search_texts(encoding: Encoding, value: &[u8]) -> Vec<Zeroizing<Vec<u8>>> {
    let whole_and_lines = || {
        let lines = value.split(|byte| *byte == b'\n').map(<[u8]>::trim_ascii);
        let long_lines = lines.filter(|line| line.len() >= MASKED_LINE_BYTES_MIN && !is_ordinary_line(line));
        std::iter::once(value).chain(long_lines)
    };
    let to_owned = |text: &[u8]| Zeroizing::new(text.to_vec());
    // No program escapes these characters.
    let is_unreserved = |byte: &u8| byte.is_ascii_alphanumeric() || matches!(byte, b'-' | b'_' | b'.');
    match encoding {
        Encoding::Plain => whole_and_lines()
            .flat_map(|text| {
                [
                    to_owned(text),
                    shell_quoted(text, b"'\\''"),
                    shell_quoted(text, b"'\"'\"'"),
                ]
            })
            .collect(),
        Encoding::Escaped | Encoding::Percent => whole_and_lines()
            .filter(|text| !text.iter().all(is_unreserved))
            .map(|text| {
                text.iter()
                    .map(|byte| encoding.normalize(*byte).unwrap_or(*byte))
                    .collect()
            })
            .map(Zeroizing::new)
            .collect(),
        Encoding::Base64 => (0..3).flat_map(|offset| base64_substrings(value, offset)).collect(),
        Encoding::Hex => vec![Zeroizing::new(hex::encode(value).into_bytes())],
    }
}

/// Returns a text as a shell writes it in single quotes, with `apostrophe` in place of each single quote.
fn shell_quoted(text: &[u8], apostrophe: &[u8]) -> Zeroizing<Vec<u8>> {
    let parts: Vec<&[u8]> = text.split(|byte| *byte == b'\'').collect();
    Zeroizing::new(parts.join(apostrophe))
}

/// Returns the base64 texts that represent `value` inside longer data, such as a password after the user name in HTTP
/// Basic. `offset` is the number of preceding bytes, modulo three.
///
/// One text applies if the value ends the data, and another if more data follows. Characters that also depend on the
/// neighbouring bytes are left out.
fn base64_substrings(value: &[u8], offset: usize) -> Vec<Zeroizing<Vec<u8>>> {
    let mut text = Zeroizing::new(vec![0; offset]);
    text.extend_from_slice(value);
    let encoded = Zeroizing::new(STANDARD_NO_PAD.encode(text.as_slice()).into_bytes());
    let first = (offset * 8).div_ceil(6);
    let independent_end = text.len() * 8 / 6;
    let variants = [encoded.get(first..), encoded.get(first..independent_end)];
    variants
        .into_iter()
        .flatten()
        .filter(|text| text.len() >= MASKED_BYTES_MIN)
        .map(|text| Zeroizing::new(text.to_vec()))
        .collect()
}

/// The progress of the search for secret values in one stream, for one encoding in which they may appear.
pub(super) struct SearchState {
    reader: Reader,
    state: u32,
    /// The stream position of each byte of the current partial match.
    starts: VecDeque<u64>,
}

impl SearchState {
    pub(super) fn new(automaton: &Automaton) -> Self {
        Self {
            reader: Reader::new(automaton.encoding),
            state: 0,
            starts: VecDeque::new(),
        }
    }

    /// Returns whether the search for secrets to mask is in neither a partial match nor an incomplete escape sequence.
    pub(super) fn is_idle(&self) -> bool {
        self.state == 0 && !self.reader.is_waiting()
    }

    /// Advances the search by the byte at stream position `at`. If a search pattern ends there, calls `on_match` with
    /// the position at which the longest such pattern begins.
    pub(super) fn advance(&mut self, automaton: &Automaton, byte: u8, at: u64, on_match: &mut impl FnMut(u64)) {
        let Self { reader, state, starts } = self;
        reader.read(byte, at, &mut |byte, start| {
            *state = automaton.next(*state, byte);
            starts.push_back(start);
            let state_length = automaton.length(*state) as usize;
            starts.drain(..starts.len().saturating_sub(state_length));
            if let Some(length) = automaton.match_lengths.get(state) {
                let first = state_length
                    .checked_sub(*length as usize)
                    .and_then(|first| starts.get(first));
                on_match(first.copied().unwrap_or(at));
            }
        });
    }

    /// Returns the length and start position of a partial match: the end of the input so far, if it could be the
    /// beginning of a secret to mask.
    pub(super) fn partial_match(&self) -> Option<(usize, u64)> {
        self.starts.front().map(|start| (self.starts.len(), *start))
    }
}
