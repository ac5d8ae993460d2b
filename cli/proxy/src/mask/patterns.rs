//! Finds the masked values in each view of a stream.

use std::collections::{HashMap, VecDeque};

use base64::Engine;
use base64::engine::general_purpose::STANDARD_NO_PAD;
use zeroize::Zeroizing;

use super::encodings::{Reader, View};
use super::{MASKED_BYTES_MIN, MASKED_LINE_BYTES_MIN};
use crate::forms::ordinary_text::is_everyday_line;

/// All texts to find in one view, as an Aho-Corasick automaton: the search is linear, however many texts there are. A
/// large value has thousands of lines, each masked on its own.
///
/// A state is the longest prefix of a text with which the stream currently ends. The first state that continues another
/// has the next number, so that few branches must be stored.
pub(super) struct Automaton {
    pub(super) view: View,
    /// The last byte of each state. The first state is empty.
    bytes: Zeroizing<Vec<u8>>,
    /// The length of each state in bytes.
    lengths: Vec<u32>,
    /// The failure link of each state: the longest other state that is a suffix of it.
    failure_link: Vec<u32>,
    /// Transitions to a state that does not have the next number.
    branches: HashMap<(u32, u8), u32>,
    /// The transitions of the empty state, where a search spends most of its time.
    root_transitions: Vec<u32>,
    /// For each state that ends with a text, the length of the longest such text.
    match_lengths: HashMap<u32, u32>,
    /// The first bytes of each text.
    beginnings: Vec<[u8; 4]>,
}

impl Automaton {
    pub(super) fn new(view: View, values: &[&[u8]]) -> Self {
        let mut texts: Vec<Zeroizing<Vec<u8>>> = values.iter().flat_map(|value| texts(view, value)).collect();
        texts.sort_unstable_by(|left, right| left.as_slice().cmp(right.as_slice()));
        let mut automaton = Self {
            view,
            // Reserved in full: a growing vector would leave copies of the values in memory.
            bytes: Zeroizing::new(Vec::with_capacity(
                1 + texts.iter().map(|text| text.len()).sum::<usize>(),
            )),
            lengths: vec![0],
            failure_link: Vec::new(),
            branches: HashMap::new(),
            root_transitions: vec![0; 256],
            match_lengths: HashMap::new(),
            beginnings: texts.iter().filter_map(|text| text.first_chunk().copied()).collect(),
        };
        automaton.beginnings.dedup();
        automaton.bytes.push(0);
        let mut predecessors = vec![0];
        // The states of the previous text, from the empty state to the complete text.
        let mut path = vec![0];
        for text in &texts {
            for (length, byte) in (1..).zip(text.iter()) {
                let known = path.get(length).copied();
                match known.filter(|state| automaton.bytes.get(*state as usize) == Some(byte)) {
                    Some(_) => {}
                    None => {
                        path.truncate(length);
                        let from = path.last().copied().unwrap_or(0);
                        path.push(automaton.add(from, *byte));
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
        automaton.link(&predecessors);
        automaton
    }

    fn add(&mut self, from: u32, byte: u8) -> u32 {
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
    fn link(&mut self, predecessors: &[u32]) {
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

    /// Returns the state after one more byte.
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

    /// Returns the first four bytes of each text. No text is shorter.
    pub(super) fn beginnings(&self) -> &[[u8; 4]] {
        &self.beginnings
    }
}

/// Returns the texts to find for a value in a view, except those that the plain view finds anyway.
fn texts(view: View, value: &[u8]) -> Vec<Zeroizing<Vec<u8>>> {
    let whole_and_lines = || {
        let lines = value.split(|byte| *byte == b'\n').map(<[u8]>::trim_ascii);
        let long = lines.filter(|line| line.len() >= MASKED_LINE_BYTES_MIN && !is_everyday_line(line));
        std::iter::once(value).chain(long)
    };
    let to_owned = |text: &[u8]| Zeroizing::new(text.to_vec());
    // No program escapes these characters.
    let unreserved = |byte: &u8| byte.is_ascii_alphanumeric() || matches!(byte, b'-' | b'_' | b'.');
    match view {
        View::Plain => whole_and_lines()
            .flat_map(|text| [to_owned(text), quoted(text, b"'\\''"), quoted(text, b"'\"'\"'")])
            .collect(),
        View::Escaped | View::Percent => whole_and_lines()
            .filter(|text| !text.iter().all(unreserved))
            .map(|text| text.iter().map(|byte| view.normalize(*byte).unwrap_or(*byte)).collect())
            .map(Zeroizing::new)
            .collect(),
        View::Base64 => (0..3).flat_map(|before| base64_inside(value, before)).collect(),
        View::Hex => vec![Zeroizing::new(hex::encode(value).into_bytes())],
    }
}

/// Returns a text as a shell writes it in single quotes, with `apostrophe` in place of each single quote.
fn quoted(text: &[u8], apostrophe: &[u8]) -> Zeroizing<Vec<u8>> {
    let parts: Vec<&[u8]> = text.split(|byte| *byte == b'\'').collect();
    Zeroizing::new(parts.join(apostrophe))
}

/// The base64 characters of a value with `before` bytes more than a multiple of three in front of it, such as a user
/// name in HTTP Basic. Returns one text for a value at the end of the data, and one for a value with more data after
/// it. Characters that also depend on the neighbouring bytes are left out.
fn base64_inside(value: &[u8], before: usize) -> Vec<Zeroizing<Vec<u8>>> {
    let mut text = Zeroizing::new(vec![0; before]);
    text.extend_from_slice(value);
    let encoded = Zeroizing::new(STANDARD_NO_PAD.encode(text.as_slice()).into_bytes());
    let first = (before * 8).div_ceil(6);
    let certain = text.len() * 8 / 6;
    let variants = [encoded.get(first..), encoded.get(first..certain)];
    variants
        .into_iter()
        .flatten()
        .filter(|text| text.len() >= MASKED_BYTES_MIN)
        .map(|text| Zeroizing::new(text.to_vec()))
        .collect()
}

/// The state of the search in one view of one stream.
pub(super) struct SearchState {
    reader: Reader,
    state: u32,
    /// For each byte of the state, its position in the stream.
    starts: VecDeque<u64>,
}

impl SearchState {
    pub(super) fn new(automaton: &Automaton) -> Self {
        Self {
            reader: Reader::new(automaton.view),
            state: 0,
            starts: VecDeque::new(),
        }
    }

    /// Returns whether neither a text nor an escape is in progress.
    pub(super) fn is_idle(&self) -> bool {
        self.state == 0 && !self.reader.is_waiting()
    }

    /// Takes the byte at `at`. If a text ends there, calls `on_match` with the position at which the longest such text
    /// begins.
    pub(super) fn follow(&mut self, automaton: &Automaton, byte: u8, at: u64, on_match: &mut impl FnMut(u64)) {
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

    /// Returns the length and start position of the partial match, if there is one.
    pub(super) fn partial_match(&self) -> Option<(usize, u64)> {
        self.starts.front().map(|start| (self.starts.len(), *start))
    }
}
