//! Epochs: each roster begins one. A version is decrypted under the roster that it was shared for: the newest one, or
//! an earlier one whose nodes still hold its fragments.

use crate::roster::Roster;
use crate::rosters::Rosters;
use crate::seats::Seats;
use std::sync::{Arc, OnceLock};
use symbolon_crypto::dealing::{BadSharing, LagrangeTable, Sharing};

/// The period in which one roster is current: the roster, and the parameters for sharing data keys among its nodes.
#[derive(Debug, Clone)]
pub struct Epoch {
    /// The roster that begins this epoch.
    pub roster: Arc<Roster>,
    /// The secret sharing parameters for the roster's nodes.
    pub sharing: Sharing,
    /// The Lagrange coefficients for combining fragments. They are computed on first use, because nodes never combine
    /// fragments, and most clients combine none of an earlier epoch.
    lagrange: OnceLock<LagrangeTable>,
}

impl Epoch {
    /// Returns the epoch that this roster begins.
    ///
    /// # Errors
    /// [`BadSharing`], which cannot occur for a verified roster.
    pub fn of(roster: Arc<Roster>) -> Result<Self, BadSharing> {
        let (n, t) = (roster.n(), roster.threshold);
        let sharing = Sharing::new(roster.version, roster.hash, n, t, roster.indices())?;
        Ok(Self {
            roster,
            sharing,
            lagrange: OnceLock::new(),
        })
    }

    /// Returns the Lagrange coefficients for combining this epoch's fragments.
    pub fn lagrange(&self) -> &LagrangeTable {
        self.lagrange.get_or_init(|| LagrangeTable::new(&self.sharing))
    }
}

/// The history of a cluster's membership: one [`Epoch`] for each list of nodes that it has had.
#[derive(Debug, Clone)]
pub struct Epochs {
    rosters: Rosters,
    seats: Seats,
    earlier: Vec<Epoch>,
    newest: Epoch,
}

impl Epochs {
    /// Builds the epochs from a cluster's roster history.
    ///
    /// # Errors
    /// [`BadSharing`], which cannot occur for verified rosters.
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

    /// Returns the roster history.
    #[must_use]
    pub fn rosters(&self) -> &Rosters {
        &self.rosters
    }

    /// Returns every node's seat.
    #[must_use]
    pub fn seats(&self) -> &Seats {
        &self.seats
    }

    /// Returns the x-coordinate of the Shamir shares (fragments) that `node` holds for data keys of `epoch`. It is the
    /// index of the node that had its seat in that epoch: its own, or that of a node that it replaced.
    #[must_use]
    pub fn point(&self, epoch: &Epoch, node: u16) -> Option<u16> {
        self.seats.holder(&epoch.roster, self.seats.seat(node)?)
    }

    /// Returns the current epoch. The data keys of new secret versions are split among its nodes.
    #[must_use]
    pub fn newest(&self) -> &Epoch {
        &self.newest
    }

    /// Returns the epoch with this number.
    #[must_use]
    pub fn get(&self, epoch: u64) -> Option<&Epoch> {
        let mut epochs = self.earlier.iter().chain([&self.newest]);
        epochs.find(|candidate| candidate.roster.version == epoch)
    }
}
