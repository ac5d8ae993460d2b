//! Seats. A node that replaces a lost one takes its seat: its number in Raft, and its point in every version that was dealt before
//! it came. So the old disk and the new node hold the same fragments, and Raft's members never change.
//!
//! The nodes of genesis sit where their index says. Joining nodes take the free seats of their own region first, then those that
//! are left, in ascending order; so the rosters alone tell every seat.

use crate::roster::Roster;
use crate::rosters::Rosters;
use std::collections::BTreeMap;

/// The seat of every node that was ever in a roster. It never changes.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Seats(BTreeMap<u16, u16>);

impl Seats {
    /// Those of all rosters until the newest.
    #[must_use]
    pub fn of(rosters: &Rosters) -> Self {
        let genesis = rosters.genesis();
        let mut seats = Self(genesis.indices().into_iter().map(|node| (node, node)).collect());
        for (before, next) in rosters.all().zip(rosters.all().skip(1)) {
            seats.follow(before, next);
        }
        seats
    }

    /// Seats the nodes that join with `next`, the roster after `before`.
    pub fn follow(&mut self, before: &Roster, next: &Roster) {
        let gone = before.nodes.iter().filter(|node| next.node(node.index).is_none());
        let mut free: Vec<(u16, &str)> = gone
            .filter_map(|node| Some((self.seat(node.index)?, node.region.as_str())))
            .collect();
        free.sort_unstable();
        let joining = next.nodes.iter().filter(|node| before.node(node.index).is_none());
        let mut left = Vec::new();
        for node in joining {
            match free.iter().position(|(_, region)| *region == node.region) {
                Some(place) => drop(self.0.insert(node.index, free.remove(place).0)),
                None => left.push(node.index),
            }
        }
        self.0
            .extend(left.into_iter().zip(free.into_iter().map(|(seat, _)| seat)));
    }

    /// The seat of a node.
    #[must_use]
    pub fn seat(&self, node: u16) -> Option<u16> {
        self.0.get(&node).copied()
    }

    /// Who sits there in this roster.
    #[must_use]
    pub fn holder(&self, roster: &Roster, seat: u16) -> Option<u16> {
        let mut nodes = roster.nodes.iter().map(|node| node.index);
        nodes.find(|node| self.seat(*node) == Some(seat))
    }
}
