//! Seats. A node that replaces a lost one takes its seat: its member number in Raft, and its evaluation point in every
//! version that was dealt before it joined. The old disk and the new node therefore hold the same fragments, and Raft's
//! members never change.
//!
//! The seat of a genesis node is its index. Joining nodes take the free seats of their own region first, and then the
//! remaining seats in ascending order. The rosters alone therefore determine every seat.

use crate::roster::Roster;
use crate::rosters::Rosters;
use std::collections::BTreeMap;

/// The seat (position in the cluster) of every node that was ever in a roster. A replacement node takes the seat of the
/// old node, and a node's seat never changes.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Seats(BTreeMap<u16, u16>);

impl Seats {
    /// Computes every node's seat from the roster history.
    #[must_use]
    pub fn of(rosters: &Rosters) -> Self {
        let genesis = rosters.genesis();
        let mut seats = Self(genesis.indices().into_iter().map(|node| (node, node)).collect());
        for (previous, next) in rosters.all().zip(rosters.all().skip(1)) {
            seats.follow(previous, next);
        }
        seats
    }

    /// Assigns seats to the nodes that join with the roster `next`, which is the successor of `previous`.
    pub fn follow(&mut self, previous: &Roster, next: &Roster) {
        let leaving = previous.nodes.iter().filter(|node| next.node(node.index).is_none());
        let mut free_seats: Vec<(u16, &str)> = leaving
            .filter_map(|node| Some((self.seat(node.index)?, node.region.as_str())))
            .collect();
        free_seats.sort_unstable();
        let joining = next.nodes.iter().filter(|node| previous.node(node.index).is_none());
        let mut unseated = Vec::new();
        for node in joining {
            match free_seats.iter().position(|(_, region)| *region == node.region) {
                Some(position) => drop(self.0.insert(node.index, free_seats.remove(position).0)),
                None => unseated.push(node.index),
            }
        }
        self.0
            .extend(unseated.into_iter().zip(free_seats.into_iter().map(|(seat, _)| seat)));
    }

    /// Returns the seat of a node.
    #[must_use]
    pub fn seat(&self, node: u16) -> Option<u16> {
        self.0.get(&node).copied()
    }

    /// Returns the node that holds `seat` in this roster.
    #[must_use]
    pub fn holder(&self, roster: &Roster, seat: u16) -> Option<u16> {
        let mut nodes = roster.nodes.iter().map(|node| node.index);
        nodes.find(|node| self.seat(*node) == Some(seat))
    }
}
