//! A bounded pool of slots, such as for connections, with a total limit and a limit for each owner. A new occupant
//! always gets a slot. If its owner is at its limit, that owner's oldest slot is evicted. Otherwise, if the pool is
//! full, the oldest slot of the owner with the most slots is evicted. A flood of connections therefore evicts its own
//! slots, while an honest sender finishes before enough others have arrived to fill the pool.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::net::{IpAddr, Ipv6Addr};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

/// The client or node that a slot of a bounded pool, such as a connection, is counted against. Each owner may have only
/// a limited number of slots.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum SlotOwner {
    /// All clients at this IP address.
    Source(IpAddr),
    /// The client that uses this registered public key.
    Key([u8; 32]),
    /// The node with this index.
    Node(u16),
}

impl SlotOwner {
    /// Returns the slot owner for a client's IP address. IPv6 addresses are grouped by /64 network, because whoever has
    /// one address has all 2^64 of its network.
    pub fn from_address(address: IpAddr) -> Self {
        Self::Source(match address.to_canonical() {
            IpAddr::V6(v6) => IpAddr::V6(Ipv6Addr::from_bits(v6.to_bits() & !u128::from(u64::MAX))),
            v4 => v4,
        })
    }
}

/// A pool that limits concurrent uses (slots) of a resource, such as connections, in total and for each owner. `T` is a
/// handle with which a slot's occupant can be stopped when it is evicted.
#[derive(Debug)]
pub struct SlotPool<T>(Arc<Shared<T>>);

#[derive(Debug)]
struct Shared<T> {
    total_max: usize,
    per_owner_max: usize,
    state: Mutex<PoolState<T>>,
}

#[derive(Debug)]
struct PoolState<T> {
    next_number: u64,
    total: usize,
    /// The items that occupy the pool's limited slots, grouped by owner. Each owner's items are ordered by slot number,
    /// which puts the oldest first.
    by_owner: BTreeMap<SlotOwner, BTreeMap<u64, T>>,
}

/// A guard for one occupied slot. Dropping it frees the slot.
#[derive(Debug)]
pub struct SlotGuard<T> {
    pool: Arc<Shared<T>>,
    owner: SlotOwner,
    number: u64,
}

impl<T> SlotPool<T> {
    /// Creates a pool of `total_max` slots, which limits how many things, such as connections, are held at the same
    /// time. One owner may occupy at most `per_owner_max` slots. Both limits must be at least 1.
    pub fn new(total_max: usize, per_owner_max: usize) -> Self {
        let state = Mutex::new(PoolState {
            next_number: 0,
            total: 0,
            by_owner: BTreeMap::new(),
        });
        Self(Arc::new(Shared {
            total_max,
            per_owner_max,
            state,
        }))
    }

    /// Returns the number of occupied slots.
    pub fn occupied_count(&self) -> usize {
        lock(&self.0.state).total
    }

    /// Returns a clone of each value, such as a connection, that currently occupies a slot in the pool.
    pub fn occupants(&self) -> Vec<T>
    where
        T: Clone,
    {
        let state = lock(&self.0.state);
        state.by_owner.values().flat_map(BTreeMap::values).cloned().collect()
    }

    /// Gives `occupant` one of the pool's limited slots. Returns a guard that frees the slot when dropped. If another
    /// occupant was evicted to make room, it is returned too, and the caller must stop it.
    #[must_use]
    pub fn admit(&self, owner: SlotOwner, occupant: T) -> (SlotGuard<T>, Option<T>) {
        let mut state = lock(&self.0.state);
        let evicted = if state.by_owner.get(&owner).map_or(0, BTreeMap::len) >= self.0.per_owner_max {
            state.evict_oldest(owner)
        } else if state.total >= self.0.total_max {
            state
                .largest_owner()
                .and_then(|largest_owner| state.evict_oldest(largest_owner))
        } else {
            None
        };
        let number = state.next_number;
        state.next_number += 1;
        state.total += 1;
        state.by_owner.entry(owner).or_default().insert(number, occupant);
        let pool = Arc::clone(&self.0);
        (SlotGuard { pool, owner, number }, evicted)
    }
}

fn lock<T>(state: &Mutex<T>) -> MutexGuard<'_, T> {
    state.lock().unwrap_or_else(PoisonError::into_inner)
}

impl<T> PoolState<T> {
    /// Returns the owner with the most slots. On a tie, returns the one with the oldest slot.
    fn largest_owner(&self) -> Option<SlotOwner> {
        let rank = |slots: &BTreeMap<u64, T>| (slots.len(), Reverse(slots.keys().next().copied()));
        self.by_owner
            .iter()
            .max_by_key(|(_, slots)| rank(slots))
            .map(|(owner, _)| *owner)
    }

    fn evict_oldest(&mut self, owner: SlotOwner) -> Option<T> {
        let oldest = *self.by_owner.get(&owner)?.keys().next()?;
        self.release(owner, oldest)
    }

    fn release(&mut self, owner: SlotOwner, number: u64) -> Option<T> {
        let slots = self.by_owner.get_mut(&owner)?;
        let occupant = slots.remove(&number)?;
        if slots.is_empty() {
            self.by_owner.remove(&owner);
        }
        self.total -= 1;
        Some(occupant)
    }
}

impl<T> Drop for SlotGuard<T> {
    fn drop(&mut self) {
        // The occupant is dropped after the lock is released.
        let _occupant = lock(&self.pool.state).release(self.owner, self.number);
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;

    fn owner_at(last: u8) -> SlotOwner {
        SlotOwner::from_address(IpAddr::from([10, 0, 0, last]))
    }

    #[test]
    fn when_full_the_source_with_most_places_loses_its_oldest() {
        let pool = SlotPool::new(3, 3);
        let mut slots = Vec::new();
        let mut enter = |owner, name: &'static str| {
            let (slot, displaced) = pool.admit(owner, name);
            slots.push(slot);
            assert!(pool.occupied_count() <= 3);
            displaced
        };
        assert_eq!(enter(owner_at(1), "honest"), None);
        assert_eq!(enter(owner_at(2), "first"), None);
        assert_eq!(enter(owner_at(2), "second"), None);
        assert_eq!(
            enter(owner_at(2), "third"),
            Some("first"),
            "one of few was displaced by many"
        );
        assert_eq!(enter(owner_at(3), "late"), Some("second"));
    }

    #[test]
    fn among_sources_with_equal_places_the_oldest_guest_leaves() {
        // Not simply the source with the greatest address.
        for order in [[1, 2, 3, 4], [4, 3, 2, 1], [2, 4, 1, 3]] {
            let pool = SlotPool::new(3, 3);
            let mut slots = Vec::new();
            let evicted: Vec<Option<u8>> = order
                .iter()
                .map(|last| {
                    let (slot, displaced) = pool.admit(owner_at(*last), *last);
                    slots.push(slot);
                    displaced
                })
                .collect();
            assert_eq!(evicted, [None, None, None, Some(order[0])]);
        }
    }

    #[test]
    fn a_source_at_its_limit_displaces_its_own() {
        let pool = SlotPool::new(10, 2);
        let admissions =
            [(1, 'a'), (1, 'b'), (2, 'c'), (1, 'd')].map(|(owner, name)| pool.admit(owner_at(owner), name));
        assert_eq!(
            admissions.map(|(_, displaced)| displaced),
            [None, None, None, Some('a')]
        );
    }

    #[test]
    fn a_dropped_place_is_freed_once() {
        let pool = SlotPool::new(2, 1);
        let (first, _) = pool.admit(owner_at(1), ());
        let (second, displaced) = pool.admit(owner_at(1), ());
        assert_eq!(displaced, Some(()));
        drop(first);
        assert_eq!(pool.occupied_count(), 1, "the first had lost its place to the second");
        drop(second);
        assert_eq!(pool.occupied_count(), 0);
        assert!(lock(&pool.0.state).by_owner.is_empty(), "who is gone is forgotten");
    }

    #[test]
    fn addresses_of_one_ipv6_network_count_as_one_source() {
        let owner_at = |text: &str| SlotOwner::from_address(text.parse().unwrap());
        assert_eq!(owner_at("2001:db8::1"), owner_at("2001:db8::ffff:1"));
        assert_ne!(owner_at("2001:db8::1"), owner_at("2001:db8:0:1::1"));
        assert_eq!(owner_at("::ffff:10.0.0.1"), owner_at("10.0.0.1"));
        assert_ne!(owner_at("10.0.0.1"), owner_at("10.0.0.2"));
    }
}
