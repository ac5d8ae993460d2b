//! A map of bounded size that forgets the entries that were inserted longest ago.

use std::borrow::Borrow;
use std::collections::HashMap;
use std::hash::Hash;

/// Keeps the latest entries with a total weight of at least `capacity`, and at most about twice that.
pub(crate) struct Recent<K, V> {
    newer: HashMap<K, (V, usize)>,
    older: HashMap<K, (V, usize)>,
    /// The total weight of `newer`.
    weight: usize,
    pub(crate) capacity: usize,
    pub(crate) has_forgotten: bool,
}

impl<K: Eq + Hash, V> Recent<K, V> {
    pub(crate) fn new(capacity: usize) -> Self {
        Self {
            newer: HashMap::new(),
            older: HashMap::new(),
            weight: 0,
            capacity,
            has_forgotten: false,
        }
    }

    pub(crate) fn get<Q: Eq + Hash + ?Sized>(&self, key: &Q) -> Option<&V>
    where
        K: Borrow<Q>,
    {
        self.newer
            .get(key)
            .or_else(|| self.older.get(key))
            .map(|(value, _)| value)
    }

    pub(crate) fn get_mut(&mut self, key: &K) -> Option<&mut V> {
        self.newer
            .get_mut(key)
            .or_else(|| self.older.get_mut(key))
            .map(|(value, _)| value)
    }

    pub(crate) fn remove(&mut self, key: &K) -> Option<V> {
        let newer = self.newer.remove(key).inspect(|(_, weight)| self.weight -= weight);
        newer.or_else(|| self.older.remove(key)).map(|(value, _)| value)
    }

    pub(crate) fn insert(&mut self, key: K, value: V, weight: usize) {
        self.remove(&key);
        if self.weight >= self.capacity {
            std::mem::swap(&mut self.newer, &mut self.older);
            self.has_forgotten |= !self.newer.is_empty();
            self.newer.clear();
            self.weight = 0;
        }
        self.weight += weight;
        self.newer.insert(key, (value, weight));
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = (&K, &V)> {
        self.newer
            .iter()
            .chain(&self.older)
            .map(|(key, (value, _))| (key, value))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_latest_entries_stay_and_the_size_is_bounded() {
        let mut recent = Recent::new(10);
        for key in 0..95 {
            recent.insert(key, (), 1);
            recent.insert(1_000, (), 1);
        }
        assert!((86..95).chain([1_000]).all(|key| recent.get(&key).is_some()));
        assert!(recent.iter().count() <= 20);
    }
}
