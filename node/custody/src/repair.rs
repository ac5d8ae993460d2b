//! A node's part in repairs (docs/specs/repair.md): it helps another node to recover a lost fragment, and recovers its
//! own.

use crate::fragments::{Holder, NoValidFragment, Released, digests, releasable_record};
use crate::gate::ReleaseGrant;
use bytes::Bytes;
use std::collections::BTreeMap;
use symbolon_crypto::Hash;
use symbolon_crypto::dealing::{BadRepair, Fragment, Helping, Repair, RepairPart, SealedFragment};
use symbolon_crypto::own::{open_unproven_fragment, seal_own_fragment, seal_unproven_fragment};
use symbolon_crypto::secret::Secret;
use symbolon_state::records::VersionRecord;
use symbolon_state::{Fault, dealing_of};

/// A lost fragment that this node recovered with the help of other nodes, encrypted for storage.
#[derive(Debug)]
pub enum RepairedFragment {
    /// The fragment matches its commitment (its hash in the dealing), so it is the one that the writer created.
    Proven(SealedFragment),
    /// The fragment does not match its commitment (its hash in the dealing). Either an older client wrote the secret
    /// and the fragment is correct anyway, or a helping node contributed wrong data. Only t fragments together can show
    /// which.
    Unproven(Bytes),
}

impl Holder {
    /// Prepares this node to help another node recover its lost fragments of `epoch`. `keys` are the keys that this
    /// node shares with each other helping node, to mask their contributions.
    ///
    /// # Errors
    /// [`BadRepair`] if these nodes may not repair a fragment together.
    pub fn prepare_helper(
        &self,
        repair: &Repair,
        epoch: u64,
        keys: &BTreeMap<u16, Secret<32>>,
    ) -> Result<Helping, BadRepair> {
        let dealing_epoch = self.epochs().get(epoch).ok_or(BadRepair::NoHolder(self.node()))?;
        // A node that was replaced has the same fragment as its successor, and must not count beside it.
        let roster = &self.epochs().newest().roster;
        let point = |node| roster.node(node).and_then(|_| self.epochs().point(dealing_epoch, node));
        repair.helping(&dealing_epoch.sharing, point, self.node(), keys)
    }

    /// Computes this node's masked contribution to recovering another node's fragment of one dealing. `at_rest` is this
    /// node's own stored fragment.
    ///
    /// # Errors
    /// [`NoValidFragment`] if the stored fragment cannot be decrypted.
    pub fn repair_part(
        &self,
        helper: &Helping,
        record: &VersionRecord,
        at_rest: &Bytes,
    ) -> Result<RepairPart, NoValidFragment> {
        let fragment = self.open(record, at_rest)?;
        Ok(helper.part(&digests(record)?.1, &fragment))
    }

    /// Computes this node's masked contribution to recovering another node's fragment. Unlike [`Self::repair_part`], it
    /// starts from an unproven fragment: one that was itself recovered, and does not match its hash in the dealing.
    ///
    /// # Errors
    /// [`NoValidFragment`] if the stored fragment cannot be decrypted.
    pub fn unproven_part(
        &self,
        helper: &Helping,
        record: &VersionRecord,
        stored: &Bytes,
    ) -> Result<RepairPart, NoValidFragment> {
        let fragment = self.open_unproven(record, stored)?;
        Ok(helper.part(&digests(record)?.1, &fragment))
    }

    /// Checks a fragment that this node has recovered against its hash in the dealing, and encrypts it for storage. The
    /// result says whether it matched.
    ///
    /// # Errors
    /// [`Fault`] if the stored dealing cannot be read.
    pub fn seal_repaired(
        &self,
        record: &VersionRecord,
        session: &Hash,
        fragment: &Fragment,
    ) -> Result<RepairedFragment, Fault> {
        let fault = Fault::InvariantViolated {
            rule: "an own fragment can be sealed",
        };
        let (epoch, point) = self.epoch_of(record)?;
        let dealing = dealing_of(epoch, record)?;
        let dealing_digests = (dealing.sctx(), dealing.dd());
        let proven = dealing.verify_fragment(point, fragment).is_ok();
        let aead = self.provider();
        let storage_key = self.storage_key();
        if proven {
            let sealed = seal_own_fragment(aead, storage_key, dealing_digests.0, dealing_digests.1, fragment);
            return Ok(RepairedFragment::Proven(sealed.map_err(|_| fault)?));
        }
        let sealed =
            seal_unproven_fragment(aead, storage_key, dealing_digests, session, fragment).map_err(|_| fault)?;
        Ok(RepairedFragment::Unproven([&session[..], &sealed].concat().into()))
    }

    /// Decrypts this node's stored fragment so that it can be sent to a client. Unlike [`Holder::release`], it takes an
    /// unproven fragment: one that a repair recovered, and that does not match its hash in the dealing.
    ///
    /// # Errors
    /// [`NoValidFragment`] if the stored fragment cannot be decrypted.
    pub fn release_unproven(&self, grant: ReleaseGrant, stored: &Bytes) -> Result<Released, NoValidFragment> {
        self.open_unproven(releasable_record(&grant)?, stored).map(Released::of)
    }

    fn open_unproven(&self, record: &VersionRecord, stored: &Bytes) -> Result<Fragment, NoValidFragment> {
        let (sctx, dd) = digests(record)?;
        let (session, sealed) = stored.split_first_chunk::<32>().ok_or(NoValidFragment::DoesNotOpen)?;
        let sealed = SealedFragment::try_from(sealed).map_err(|_| NoValidFragment::DoesNotOpen)?;
        open_unproven_fragment(self.provider(), self.storage_key(), (&sctx, &dd), session, &sealed)
            .map_err(|_| NoValidFragment::DoesNotOpen)
    }
}
