//! Searches text for a set of values that keeps growing.

use std::collections::HashMap;
use std::ops::Range;
use std::sync::Arc;

use aho_corasick::AhoCorasick;

use crate::Error;

/// A set of values in folded form, each with its replacement.
pub(crate) struct ValueSearcher<T> {
    replacements: HashMap<Arc<str>, T>,
    /// The values that no automaton has yet.
    new_values: Vec<Arc<str>>,
    /// Each automaton has more than twice as many values as the next, so that a value is rebuilt only a few times.
    automata: Vec<(AhoCorasick, Vec<Arc<str>>)>,
    /// The total length of the values.
    pub(crate) bytes: usize,
}

impl<T> Default for ValueSearcher<T> {
    fn default() -> Self {
        Self {
            replacements: HashMap::new(),
            new_values: Vec::new(),
            automata: Vec::new(),
            bytes: 0,
        }
    }
}

impl<T> ValueSearcher<T> {
    /// Adds a value unless it is known, and returns its replacement.
    pub(crate) fn insert(&mut self, value: &str, replacement: T) -> &mut T {
        self.replacements.entry(value.into()).or_insert_with_key(|value| {
            self.new_values.push(Arc::clone(value));
            self.bytes += value.len();
            replacement
        })
    }

    /// Returns the replacement for a value.
    pub(crate) fn get(&self, value: &str) -> Option<&T> {
        self.replacements.get(value)
    }

    /// Makes the new values searchable.
    pub(crate) fn prepare(&mut self) -> Result<(), Error> {
        if self.new_values.is_empty() {
            return Ok(());
        }
        while let Some((_, values)) = self
            .automata
            .pop_if(|(_, values)| values.len() <= 2 * self.new_values.len())
        {
            self.new_values.extend(values);
        }
        let automaton = AhoCorasick::new(self.new_values.iter().map(|value| value.as_bytes()));
        let automaton = automaton.map_err(|_| Error::TooLarge)?;
        self.automata.push((automaton, std::mem::take(&mut self.new_values)));
        Ok(())
    }

    /// Returns each occurrence of a prepared value in a folded text.
    pub(crate) fn find<'a>(&'a self, text: &'a str) -> impl Iterator<Item = (Range<usize>, &'a T)> {
        let matches = self
            .automata
            .iter()
            .flat_map(move |(automaton, _)| automaton.find_overlapping_iter(text));
        matches.filter_map(move |found| Some((found.range(), self.replacements.get(&text[found.range()])?)))
    }
}
