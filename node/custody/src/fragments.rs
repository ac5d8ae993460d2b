//! A node's own fragments. Each is opened and checked once, outside the request path, and then stored encrypted under
//! the epoch storage key. It is opened again only for a [`ReleaseGrant`].

use crate::gate::ReleaseGrant;
use bytes::Bytes;
use parking_lot::{Mutex, MutexGuard};
use std::collections::HashMap;
use std::sync::Arc;
use symbolon_crypto::Hash;
use symbolon_crypto::dealing::{Fragment, OpenFragmentError, SealedFragment, check_fragment, open_fragment};
use symbolon_crypto::own::{open_own_fragment, seal_own_fragment};
use symbolon_crypto::provider::Provider;
use symbolon_crypto::sealing::{SealingCiphertext, SealingKeyPair, SessionScope, fragment_key, session_id};
use symbolon_crypto::secret::Secret;
use symbolon_state::records::{SessionRecord, VersionRecord};
use symbolon_state::{Fault, dealing_of, holder_position};
use symbolon_wire::epochs::{Epoch, Epochs};
use symbolon_wire::reply::ReleasedFragment;

/// The maximum number of sealing sessions whose shared secret is cached. A sealing session is a key exchange that a
/// writer reuses to encrypt the fragments of many dealings. With the cache, the node decapsulates once per session, not
/// once per dealing.
const CACHED_SESSIONS_MAX: usize = 4_096;

/// The result of decrypting and verifying the fragment that a writer encrypted for this node.
#[derive(Debug)]
pub enum FragmentCheck {
    /// The fragment is valid. It has been encrypted again, under the key with which this node stores its fragments.
    Good {
        /// This node's fragment in its stored form, 80 bytes.
        at_rest: SealedFragment,
    },
    /// The fragment cannot be decrypted or is invalid. The node reveals the key of this one fragment, so that every
    /// node can check it. The shared secret from which that key is derived is never revealed.
    Complaint {
        /// The key K_i with which the writer encrypted this one fragment.
        fragment_key: Secret<32>,
    },
}

/// The error for a node that holds no valid fragment to release.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum NoValidFragment {
    /// The fragment on disk cannot be decrypted: it belongs to another epoch or dealing, or is damaged.
    #[error("this node's stored fragment cannot be decrypted")]
    DoesNotOpen,
}

/// Returns the record in `grant`, unless it is a carrier. The gate grants no carrier, so this is a second line of defence
/// for the key shares that its fragments unwrap.
pub(crate) fn releasable_record(grant: &ReleaseGrant) -> Result<&VersionRecord, NoValidFragment> {
    let record = Some(grant.record()).filter(|record| record.seat_secrets.is_none());
    record.ok_or(NoValidFragment::DoesNotOpen)
}

/// A fragment on its way to the client, and the hash that represents it in the signed reply.
#[derive(Debug)]
pub struct Released {
    /// The decrypted fragment: the node's Shamir share followed by its blinding value (s_i ‖ γ_i).
    pub fragment: ReleasedFragment,
    /// The SHA-256 hash of the fragment.
    pub hash: Hash,
}

impl Released {
    pub(crate) fn of(fragment: Fragment) -> Self {
        Self {
            hash: fragment.hash(),
            fragment: ReleasedFragment::new(Box::new(*fragment.expose())),
        }
    }
}

/// The keys with which one node checks, stores and releases its fragments in one epoch.
pub struct Holder {
    epochs: Arc<Epochs>,
    node: u16,
    storage_key: Secret<32>,
    sealing: SealingKeyPair,
    provider: Arc<dyn Provider>,
    sessions: Mutex<HashMap<Hash, Secret<32>>>,
}

/// The error for keys from the node's HSM token that do not match its entry in the roster.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum HolderError {
    /// The roster has no such node.
    #[error("the roster has no node {node}")]
    NotInRoster {
        /// The node's index.
        node: u16,
    },
    /// The seed of the node's sealing key pair, to which writers encrypt fragments, does not match the public key in
    /// the roster.
    #[error("the sealing key of node {node} is not the one in the roster")]
    OtherSealingKey {
        /// The node's index.
        node: u16,
    },
}

impl Holder {
    /// Creates the object that checks, stores and releases this node's fragments. `storage_key` (E_e) encrypts them on
    /// disk. `seed` generates the key pair to which writers encrypt them. The HSM token has unwrapped both.
    pub fn new(
        epochs: Arc<Epochs>,
        node: u16,
        storage_key: Secret<32>,
        seed: &Secret<32>,
        provider: Arc<dyn Provider>,
    ) -> Result<Self, HolderError> {
        let not_in_roster = HolderError::NotInRoster { node };
        let sealing = SealingKeyPair::from_seed(seed);
        let roster_key = &epochs.newest().roster.node(node).ok_or(not_in_roster)?.sealing_key;
        if roster_key.as_ref() != sealing.public_key().to_bytes().as_slice() {
            return Err(HolderError::OtherSealingKey { node });
        }
        Ok(Self {
            epochs,
            node,
            storage_key,
            sealing,
            provider,
            sessions: Mutex::default(),
        })
    }

    /// Returns this node's index.
    pub fn node(&self) -> u16 {
        self.node
    }

    /// Returns this node's position, from 0, among the nodes that hold the fragments of `epoch`. A replacement node has
    /// the position of the node whose seat it took.
    pub fn position(&self, epoch: u64) -> Option<usize> {
        holder_position(&self.epochs, epoch, self.node)
    }

    /// Returns the epoch of a stored dealing, and the Shamir evaluation point of this node's fragment.
    pub(crate) fn epoch_of(&self, record: &VersionRecord) -> Result<(&Epoch, u16), Fault> {
        let epoch = self.epochs.get(record.epoch);
        let epoch = epoch.filter(|epoch| record.roster_hash == epoch.roster.hash.as_slice());
        let point = epoch.and_then(|epoch| Some((epoch, self.epochs.point(epoch, self.node)?)));
        point.ok_or(Fault::InvariantViolated {
            rule: "a holder knows the rosters of all dealings",
        })
    }

    pub(crate) fn epochs(&self) -> &Epochs {
        &self.epochs
    }

    pub(crate) fn storage_key(&self) -> &Secret<32> {
        &self.storage_key
    }

    pub(crate) fn provider(&self) -> &dyn Provider {
        self.provider.as_ref()
    }

    /// Decrypts this node's fragment of the secret version `record`, and verifies it against the dealing's hashes.
    /// `session` is the writer's key exchange, from which the decryption key is derived.
    ///
    /// Returns `None` if `session` is missing and its shared secret is not cached, or if the fragment was encrypted for
    /// a node that this one replaced.
    pub fn check(
        &self,
        record: &VersionRecord,
        session: Option<&SessionRecord>,
    ) -> Result<Option<FragmentCheck>, Fault> {
        let fault = Fault::InvariantViolated {
            rule: "a stored dealing was checked when it was written",
        };
        let (epoch, point) = self.epoch_of(record)?;
        // A fragment that was sealed to this node's predecessor can be opened only by that node.
        let Some(position) = epoch.roster.position(self.node).filter(|_| point == self.node) else {
            return Ok(None);
        };
        let dealing = dealing_of(epoch, record)?;
        let id = Hash::try_from(record.session.as_ref()).map_err(|_| fault.clone())?;
        let sealed = record
            .sealed
            .get(position)
            .and_then(|sealed| SealedFragment::try_from(sealed.as_ref()).ok());
        let sealed = sealed.ok_or(fault.clone())?;
        let Some(key) = self.fragment_key(&id, dealing.dd(), session, (epoch, position))? else {
            return Ok(None);
        };
        let fragment = match open_fragment(self.provider.as_ref(), &key, dealing.dd(), &sealed) {
            Ok(fragment) => fragment,
            Err(OpenFragmentError::Tag(_) | OpenFragmentError::Content(_)) => {
                return Ok(Some(FragmentCheck::Complaint { fragment_key: key }));
            }
        };
        let Ok(checked) = check_fragment(&dealing, self.node, fragment) else {
            return Ok(Some(FragmentCheck::Complaint { fragment_key: key }));
        };
        let at_rest = seal_own_fragment(
            self.provider.as_ref(),
            &self.storage_key,
            dealing.sctx(),
            dealing.dd(),
            checked.fragment(),
        );
        Ok(Some(FragmentCheck::Good {
            at_rest: at_rest.map_err(|_| fault)?,
        }))
    }

    /// Decrypts this node's stored fragment, `at_rest`, so that it can be sent to a client. Consumes `grant`, the proof
    /// that this one release was allowed and audited.
    pub fn release(&self, grant: ReleaseGrant, at_rest: &Bytes) -> Result<Released, NoValidFragment> {
        self.open(releasable_record(&grant)?, at_rest).map(Released::of)
    }

    /// Checks that this node's stored fragment can be decrypted. The fragment is not returned.
    ///
    /// # Errors
    /// [`NoValidFragment`] if it cannot.
    pub fn try_open(&self, record: &VersionRecord, at_rest: &Bytes) -> Result<(), NoValidFragment> {
        self.open(record, at_rest).map(drop)
    }

    pub(crate) fn open(&self, record: &VersionRecord, at_rest: &Bytes) -> Result<Fragment, NoValidFragment> {
        let (sctx, dd) = digests(record)?;
        let sealed = SealedFragment::try_from(at_rest.as_ref()).map_err(|_| NoValidFragment::DoesNotOpen)?;
        open_own_fragment(self.provider.as_ref(), &self.storage_key, &sctx, &dd, &sealed)
            .map_err(|_| NoValidFragment::DoesNotOpen)
    }

    fn fragment_key(
        &self,
        id: &Hash,
        dd: &Hash,
        session: Option<&SessionRecord>,
        epoch_position: (&Epoch, usize),
    ) -> Result<Option<Secret<32>>, Fault> {
        let mut sessions = self.sessions();
        if !sessions.contains_key(id) {
            let Some(session) = session else { return Ok(None) };
            let shared = self
                .sealing
                .decapsulate(&self.own_ciphertext(id, session, epoch_position)?);
            if sessions.len() >= CACHED_SESSIONS_MAX {
                sessions.clear();
            }
            sessions.insert(*id, shared);
        }
        Ok(sessions.get(id).map(|shared| fragment_key(shared, id, dd, self.node)))
    }

    /// Returns the key encapsulation that a writer made for this node when it opened `session`. Fails if the session's
    /// id is not `id`: the wrong shared secret would be cached, and would make every fragment look invalid.
    fn own_ciphertext(
        &self,
        id: &Hash,
        session: &SessionRecord,
        (epoch, position): (&Epoch, usize),
    ) -> Result<SealingCiphertext, Fault> {
        let fault = Fault::InvariantViolated {
            rule: "a session is kept under its id",
        };
        let ciphertexts: Vec<SealingCiphertext> = session
            .ciphertexts
            .iter()
            .map(|ciphertext| ciphertext.as_ref().try_into())
            .collect::<Result<_, _>>()
            .map_err(|_| fault.clone())?;
        let scope = SessionScope {
            cluster: epoch.roster.cluster.0,
            dealer: session.dealer.as_ref().try_into().map_err(|_| fault.clone())?,
            epoch: session.epoch,
            roster_hash: epoch.roster.hash,
        };
        let has_other_id = session_id(&scope, &ciphertexts) != *id;
        #[cfg(feature = "sabotage")]
        let has_other_id = has_other_id && !symbolon_sabotage::Bug::SessionUnnamed.on();
        if has_other_id {
            return Err(fault);
        }
        ciphertexts.get(position).copied().ok_or(fault)
    }

    fn sessions(&self) -> MutexGuard<'_, HashMap<Hash, Secret<32>>> {
        self.sessions.lock()
    }
}

impl std::fmt::Debug for Holder {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Holder")
            .field("node", &self.node)
            .finish_non_exhaustive()
    }
}

/// Returns the two hashes that identify a stored dealing. The first (sctx) covers the context in which the data key was
/// split. The second (dd) covers all public data of the dealing.
pub(crate) fn digests(record: &VersionRecord) -> Result<(Hash, Hash), NoValidFragment> {
    let digest = |bytes: &Bytes| Hash::try_from(bytes.as_ref()).map_err(|_| NoValidFragment::DoesNotOpen);
    Ok((digest(&record.sctx)?, digest(&record.dd)?))
}
