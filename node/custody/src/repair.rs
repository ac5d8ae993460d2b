//! A node's part in repairs (docs/specs/repair.md): it helps another to its lost fragment, and takes back its own.

use crate::fragments::{Holder, NoValidFragment, Released, digests};
use crate::gate::ReleaseGrant;
use bytes::Bytes;
use std::collections::BTreeMap;
use symbolon_crypto::Hash;
use symbolon_crypto::dealing::{BadRepair, Fragment, Helping, Repair, RepairPart, SealedFragment};
use symbolon_crypto::own::{open_unproven_fragment, seal_own_fragment, seal_unproven_fragment};
use symbolon_crypto::secret::Secret;
use symbolon_state::records::VersionRecord;
use symbolon_state::{Fault, dealing_of};

/// An own fragment that came back, sealed to be kept.
#[derive(Debug)]
pub enum Regained {
    /// It is the one that was dealt.
    Proven(SealedFragment),
    /// It does not fit its commitment. Either an older client dealt the value, and it is right nevertheless, or a helper gave a
    /// wrong part. Only t fragments together can show which.
    Unproven(Bytes),
}

impl Holder {
    /// Prepares this node to help with dealings of an epoch. `keys` are the mask keys that it shares with the other helpers.
    ///
    /// # Errors
    /// [`BadRepair`] if these nodes may not repair a fragment together.
    pub fn helping(&self, repair: &Repair, epoch: u64, keys: &BTreeMap<u16, Secret<32>>) -> Result<Helping, BadRepair> {
        let known = self.epochs().get(epoch).ok_or(BadRepair::NoHolder(self.node()))?;
        // A node that was replaced has the same fragment as its successor, and must not count beside it.
        let roster = &self.epochs().newest().roster;
        let point = |node| roster.node(node).and_then(|_| self.epochs().point(known, node));
        repair.helping(&known.sharing, point, self.node(), keys)
    }

    /// This node's part for one dealing, from its own fragment at rest.
    ///
    /// # Errors
    /// [`NoValidFragment`] if that does not open.
    pub fn part(
        &self,
        helping: &Helping,
        record: &VersionRecord,
        at_rest: &Bytes,
    ) -> Result<RepairPart, NoValidFragment> {
        let fragment = self.open(record, at_rest)?;
        Ok(helping.part(&digests(record)?.1, &fragment))
    }

    /// As [`Self::part`], from a fragment that no commitment proves.
    ///
    /// # Errors
    /// [`NoValidFragment`] if it does not open.
    pub fn unproven_part(
        &self,
        helping: &Helping,
        record: &VersionRecord,
        kept: &Bytes,
    ) -> Result<RepairPart, NoValidFragment> {
        let fragment = self.open_unproven(record, kept)?;
        Ok(helping.part(&digests(record)?.1, &fragment))
    }

    /// Checks the own fragment that a repair gave, and seals it.
    ///
    /// # Errors
    /// [`Fault`] if the stored dealing cannot be read.
    pub fn take_back(&self, record: &VersionRecord, session: &Hash, fragment: &Fragment) -> Result<Regained, Fault> {
        let broken = Fault::Broken {
            rule: "an own fragment can be sealed",
        };
        let (epoch, point) = self.epoch_of(record)?;
        let dealing = dealing_of(epoch, record)?;
        let place = (dealing.sctx(), dealing.dd());
        let proven = dealing.verify_fragment(point, fragment).is_ok();
        let (aead, storage_key) = (self.provider(), self.storage_key());
        if proven {
            let sealed = seal_own_fragment(aead, storage_key, place.0, place.1, fragment);
            return Ok(Regained::Proven(sealed.map_err(|_| broken)?));
        }
        let sealed = seal_unproven_fragment(aead, storage_key, place, session, fragment).map_err(|_| broken)?;
        Ok(Regained::Unproven([&session[..], &sealed].concat().into()))
    }

    /// As [`Holder::release`], of a fragment that no commitment proves.
    ///
    /// # Errors
    /// [`NoValidFragment`] if it does not open.
    pub fn release_unproven(&self, grant: ReleaseGrant, kept: &Bytes) -> Result<Released, NoValidFragment> {
        self.open_unproven(grant.record(), kept).map(Released::of)
    }

    fn open_unproven(&self, record: &VersionRecord, kept: &Bytes) -> Result<Fragment, NoValidFragment> {
        let (sctx, dd) = digests(record)?;
        let (session, sealed) = kept.split_first_chunk::<32>().ok_or(NoValidFragment::DoesNotOpen)?;
        let sealed = SealedFragment::try_from(sealed).map_err(|_| NoValidFragment::DoesNotOpen)?;
        open_unproven_fragment(self.provider(), self.storage_key(), (&sctx, &dd), session, &sealed)
            .map_err(|_| NoValidFragment::DoesNotOpen)
    }
}
