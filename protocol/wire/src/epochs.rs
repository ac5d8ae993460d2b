//! Epochs: each roster begins one. A version opens under the roster that it was shared for: the newest one, or an earlier one
//! whose nodes still hold its fragments.

use crate::roster::Roster;
use crate::rosters::Rosters;
use crate::seats::Seats;
use std::sync::{Arc, OnceLock};
use symbolon_crypto::dealing::{BadSharing, LagrangeTable, Sharing};

/// A roster, and how values are shared among its nodes.
#[derive(Debug, Clone)]
pub struct Epoch {
    /// The roster.
    pub roster: Arc<Roster>,
    /// The sharing.
    pub sharing: Sharing,
    /// Nodes combine no fragments, and most clients none of an earlier epoch.
    lagrange: OnceLock<LagrangeTable>,
}

impl Epoch {
    /// The epoch that this roster begins.
    ///
    /// # Errors
    /// [`BadSharing`]; a verified roster has none.
    pub fn of(roster: Arc<Roster>) -> Result<Self, BadSharing> {
        let (n, t) = (roster.n(), roster.threshold);
        let sharing = Sharing::new(roster.version, roster.hash, n, t, roster.indices())?;
        Ok(Self {
            roster,
            sharing,
            lagrange: OnceLock::new(),
        })
    }

    /// For combining its fragments.
    pub fn lagrange(&self) -> &LagrangeTable {
        self.lagrange.get_or_init(|| LagrangeTable::new(&self.sharing))
    }
}

/// All epochs of a cluster.
#[derive(Debug, Clone)]
pub struct Epochs {
    rosters: Rosters,
    seats: Seats,
    earlier: Vec<Epoch>,
    newest: Epoch,
}

impl Epochs {
    /// Those of these rosters.
    ///
    /// # Errors
    /// [`BadSharing`]; verified rosters have none.
    pub fn of(rosters: &Rosters) -> Result<Self, BadSharing> {
        let newest = rosters.newest();
        let earlier = rosters.all().filter(|roster| roster.version < newest.version);
        let epoch = |roster: &Roster| Epoch::of(Arc::new(roster.clone()));
        Ok(Self {
            rosters: rosters.clone(),
            seats: Seats::of(rosters),
            earlier: earlier.map(epoch).collect::<Result<_, _>>()?,
            newest: epoch(newest)?,
        })
    }

    /// The rosters.
    #[must_use]
    pub fn rosters(&self) -> &Rosters {
        &self.rosters
    }

    /// Who sits where.
    #[must_use]
    pub fn seats(&self) -> &Seats {
        &self.seats
    }

    /// The point at which `node` holds a fragment of this epoch: its own index, or that of the node whose seat it took.
    #[must_use]
    pub fn point(&self, epoch: &Epoch, node: u16) -> Option<u16> {
        self.seats.holder(&epoch.roster, self.seats.seat(node)?)
    }

    /// The one in force, for which new versions are dealt.
    #[must_use]
    pub fn newest(&self) -> &Epoch {
        &self.newest
    }

    /// The epoch with this number.
    #[must_use]
    pub fn get(&self, epoch: u64) -> Option<&Epoch> {
        let mut all = self.earlier.iter().chain([&self.newest]);
        all.find(|one| one.roster.version == epoch)
    }
}
