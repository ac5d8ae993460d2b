//! Stored dealings, and the confirmations and complaints of the nodes that hold their fragments.

use crate::keys;
use crate::machine::{Effect, Machine};
use crate::records::{PendingDealing, VersionRecord, VersionState};
use crate::sealing_sessions::settle_session;
use crate::view::{Fault, Records, View, load, store};
use bytes::Bytes;
use symbolon_crypto::Hash;
use symbolon_crypto::context::ValueContext;
use symbolon_crypto::dealing::{Dealing, SealedFragment, Unchecked, Verdict, judge_complaint};
use symbolon_crypto::secret::Secret;
use symbolon_wire::epochs::{Epoch, Epochs};
use symbolon_wire::ids::SecretId;
use symbolon_wire::limits::FRAGMENT_OK_MAX;
use symbolon_wire::statements::Signer;
use symbolon_wire::v1;

impl Machine {
    /// Records that a node has decrypted and verified its fragments of some dealings.
    pub(crate) fn apply_fragment_ok(
        &mut self,
        records: &mut dyn Records,
        now_ms: u64,
        message: &v1::FragmentOk,
    ) -> Result<Vec<Effect>, Fault> {
        let Some(signer) = self.node_signer(message.node, message.boot_counter) else {
            return Ok(Vec::new());
        };
        let ascending = message.indices.is_sorted_by(|a, b| a < b);
        let has_all_chains = message.chains.len() == message.indices.len();
        if !ascending || !has_all_chains || message.indices.len() > FRAGMENT_OK_MAX {
            return Ok(Vec::new());
        }
        let chains = message.chains.iter().map(|chain| Hash::try_from(chain.as_ref()));
        let Ok(chains) = chains.collect::<Result<Vec<_>, _>>() else {
            return Ok(Vec::new());
        };
        let dealings: Vec<(u64, Hash)> = message.indices.iter().copied().zip(chains).collect();
        if !self.is_signed_by(&signer, &signer.fragment_ok(&dealings), &message.signature) {
            return Ok(Vec::new());
        }

        let all_confirmed = (1_u64 << self.roster.nodes.len()) - 1;
        for (index, chain) in dealings {
            let key = keys::pending(index);
            let Some(mut pending) = load::<PendingDealing>(records, &key)? else {
                continue;
            };
            let same_chain = pending.chain == chain.as_slice();
            #[cfg(feature = "sabotage")]
            let same_chain = same_chain || symbolon_sabotage::Bug::ConfirmedElsewhere.on();
            if !same_chain {
                continue;
            }
            let Some(position) = holder_position(&self.epochs, pending.epoch, signer.node) else {
                continue;
            };
            pending.confirmed |= 1 << position;
            if pending.confirmed == all_confirmed {
                records.delete(key);
                settle_session(records, now_ms, &pending.session)?;
            } else {
                store(records, key, &pending);
            }
        }
        Ok(vec![Effect::Confirmed])
    }

    /// Judges a node's complaint that the fragment encrypted for it is unusable. The node reveals that fragment's key,
    /// so that every node can decrypt it. If the content is invalid, the secret's writer is at fault. If the
    /// authentication tag fails, nobody is blamed. If the content is valid, the complaint is unfounded.
    pub(crate) fn apply_complaint(
        &mut self,
        records: &mut dyn Records,
        message: &v1::Complaint,
    ) -> Result<Vec<Effect>, Fault> {
        let Some(signer) = self.node_signer(message.node, message.boot_counter) else {
            return Ok(Vec::new());
        };
        let Ok(revealed) = <[u8; 32]>::try_from(message.fragment_key.as_ref()) else {
            return Ok(Vec::new());
        };
        let Some(pending) = load::<PendingDealing>(records, &keys::pending(message.index))? else {
            return Ok(Vec::new());
        };
        let Some(chain) = chain_of(&pending) else {
            return Ok(Vec::new());
        };
        let statement = signer.complaint(message.index, &chain, &revealed);
        if !self.is_signed_by(&signer, &statement, &message.signature) {
            return Ok(Vec::new());
        }

        let id = SecretId::parse(&pending.secret).map_err(|_| Fault::InvariantViolated {
            rule: "a dealing has a secret",
        })?;
        let record_key = keys::version(id, pending.version);
        let state_key = keys::version_state(id, pending.version);
        let (Some(record), Some(mut state)) = (
            load::<VersionRecord>(records, &record_key)?,
            load::<VersionState>(records, &state_key)?,
        ) else {
            return Ok(Vec::new());
        };
        let fault = Fault::InvariantViolated {
            rule: "a stored dealing was checked when it was written",
        };
        let epoch = self.epochs.get(record.epoch).ok_or(fault.clone())?;
        // A sealed fragment can be opened only by the node it was sealed to, not by the node that took its seat.
        let Some(position) = epoch.roster.position(signer.node) else {
            return Ok(Vec::new());
        };
        let sealed = record
            .sealed
            .get(position)
            .and_then(|sealed| SealedFragment::try_from(sealed.as_ref()).ok());
        let dealing = dealing_of(epoch, &record)?;

        let key = Secret::fill(|bytes: &mut [u8; 32]| bytes.copy_from_slice(&revealed));
        let verdict = judge_complaint(
            self.provider.as_ref(),
            &dealing,
            signer.node,
            &sealed.ok_or(fault)?,
            &key,
        );
        #[cfg(feature = "sabotage")]
        let verdict = if symbolon_sabotage::Bug::ComplaintBelieved.on() {
            Verdict::AuthorAtFault
        } else {
            verdict
        };
        match verdict {
            Verdict::AuthorAtFault => state.author_at_fault = true,
            Verdict::NobodyToBlame if state.unopenable.contains(&message.node) => return Ok(Vec::new()),
            Verdict::NobodyToBlame => state.unopenable.push(message.node),
            Verdict::Unfounded | Verdict::NoSuchNode => {
                return Ok(vec![Effect::FalseComplaint {
                    node: signer.node,
                    index: message.index,
                }]);
            }
        }
        store(records, state_key, &state);
        Ok(vec![Effect::Complained {
            secret: id,
            version: pending.version,
        }])
    }
}

/// Returns the position of `node` among the nodes that hold the fragments of `epoch`. A replacement node has the
/// position of the node whose seat it took.
pub fn holder_position(epochs: &Epochs, epoch: u64, node: u16) -> Option<usize> {
    let epoch = epochs.get(epoch)?;
    epoch.roster.position(epochs.point(epoch, node)?)
}

/// Returns the replicated log's running hash at `index`, the entry that stored a dealing. Returns `None` once all nodes
/// have confirmed their fragments of that dealing.
pub(crate) fn pending_chain(view: &(impl View + ?Sized), index: u64) -> Result<Option<Hash>, Fault> {
    let pending = load::<PendingDealing>(view, &keys::pending(index))?;
    Ok(pending.as_ref().and_then(chain_of))
}

/// Returns the value of the log's hash chain at a dealing that still waits for nodes to confirm their fragments.
/// Returns `None` if an older build wrote the dealing: nodes can then neither confirm their fragments nor report them
/// as invalid.
fn chain_of(pending: &PendingDealing) -> Option<Hash> {
    Hash::try_from(pending.chain.as_ref()).ok()
}

impl Machine {
    /// Returns the [`Signer`] that rebuilds the bytes that `node` signs, so that its signatures can be verified.
    /// Returns `None` unless `boot_counter` identifies that node's current boot.
    pub(crate) fn node_signer(&self, node: u32, boot_counter: u64) -> Option<Signer> {
        let node = u16::try_from(node).ok()?;
        self.roster.node(node)?;
        let boot = self.boots.get(&node)?;
        let signer = Signer {
            cluster: self.roster.cluster,
            node,
            boot_counter,
        };
        (boot.counter == boot_counter).then_some(signer)
    }

    /// Returns whether `signature` is a valid signature of `message` by the signing key of the node's current boot.
    pub(crate) fn is_signed_by(&self, signer: &Signer, message: &[u8], signature: &[u8]) -> bool {
        let boot = self.boots.get(&signer.node);
        let signature = <[u8; 64]>::try_from(signature);
        match (boot, signature) {
            (Some(boot), Ok(signature)) => self.provider.p256(&boot.signing_key, message, &signature).is_ok(),
            _ => false,
        }
    }
}

/// Rebuilds the public part of a dealing from the stored `record` of a secret version. Fragments are verified against
/// that part. Its derived hashes are computed again.
pub fn dealing_of<'a>(epoch: &'a Epoch, record: &'a VersionRecord) -> Result<Dealing<'a>, Fault> {
    let fault = Fault::InvariantViolated {
        rule: "a stored dealing was checked when it was written",
    };
    let id = |bytes: &Bytes| <[u8; 16]>::try_from(bytes.as_ref()).map_err(|_| fault.clone());
    let tenant = id(&record.tenant)?;
    let secret = id(&record.secret)?;
    let author = id(&record.author)?;
    let write_nonce = Hash::try_from(record.write_nonce.as_ref()).map_err(|_| fault.clone())?;
    let value = ValueContext {
        cluster: epoch.roster.cluster.bytes(),
        tenant: &tenant,
        secret: &secret,
        version: record.version,
        author: &author,
        write_nonce: &write_nonce,
    };
    let unchecked = Unchecked {
        header: &record.header,
        ciphertext: &record.ciphertext,
        key_commitment: &record.key_commitment,
        commitments: &record.commitments,
        z: &record.z,
    };
    Dealing::parse(&value, &author, &epoch.sharing, &unchecked).map_err(|_| fault)
}
