//! A node that lies about what it serves, for tests of how clients react. It changes the content that it is about to
//! sign, so that everything else about the reply is right. Nodes and simulation share this code.
//!
//! Instead of the truth it can serve an earlier release: it decides, records and opens like an honest node, and then
//! sends the release that it saved.

use crate::fragments::Released;
use bytes::Bytes;
use parking_lot::Mutex;
use std::collections::BTreeMap;
use symbolon_crypto::enc::sha256;
use symbolon_sabotage::Bug;
use symbolon_wire::reply::ReleasedFragment;
use symbolon_wire::v1;

/// The number of log entries by which a lying node claims to be ahead of its state.
const CLAIMED_LEAD: u64 = 1_000_000;

/// The first reply and fragment that were released for a path, saved so that the lying node can serve them later.
struct SavedRelease {
    reply: v1::ReadReply,
    fragment: [u8; 64],
}

/// A test double for a malicious node, which falsifies its replies to reads in one chosen way.
pub struct LyingNode {
    lie: Bug,
    saved: Mutex<BTreeMap<String, SavedRelease>>,
}

impl LyingNode {
    /// Creates the test behavior of a node that lies to clients in the way that `lie` names. Returns `None` if this
    /// module does not implement that lie.
    #[must_use]
    pub fn for_lie(lie: Bug) -> Option<Self> {
        let is_implemented = matches!(
            lie,
            Bug::WrongFragment
                | Bug::OtherFragmentThanSigned
                | Bug::OtherHistory
                | Bug::WrongBody
                | Bug::OtherSecretsFragment
                | Bug::OtherSecret
                | Bug::OldVersion
                | Bug::OldState
                | Bug::OtherEpoch
                | Bug::AheadOfItself
        );
        is_implemented.then(|| Self {
            lie,
            saved: Mutex::default(),
        })
    }

    /// Returns the reply and fragment to sign and send instead of `reply` and `released`, which answer a request for
    /// the latest version at `path`. Also returns whether the result is a lie.
    pub fn tamper(&self, path: &str, reply: v1::ReadReply, released: Released) -> (v1::ReadReply, Released, bool) {
        let mut saved = self.saved.lock();
        let first = saved.entry(path.to_owned()).or_insert_with(|| SavedRelease {
            reply: reply.clone(),
            fragment: *released.fragment.expose(),
        });
        // A client that asks for a ciphertext must get one; the first reply may have been sent without it.
        if first.reply.body.is_none() && first.reply.record_hash == reply.record_hash {
            first.reply.body.clone_from(&reply.body);
        }
        let original = (reply.clone(), *released.fragment.expose());
        let (reply, fragment, hash) = self.falsify(&saved, path, reply, &released);
        let is_lie = original != (reply.clone(), fragment) || hash != original.0.fragment_hash;
        let mut reply = reply;
        reply.fragment_hash.clone_from(&hash);
        let released = Released {
            hash: hash.as_ref().try_into().unwrap_or(released.hash),
            fragment: ReleasedFragment::new(Box::new(fragment)),
        };
        (reply, released, is_lie)
    }

    /// Falsifies the reply to a read of `path`, to test that clients detect the lie. Returns the reply, the fragment to
    /// send, and the hash that the reply claims for the fragment.
    fn falsify(
        &self,
        saved: &BTreeMap<String, SavedRelease>,
        path: &str,
        mut reply: v1::ReadReply,
        released: &Released,
    ) -> (v1::ReadReply, [u8; 64], Bytes) {
        let mut fragment = *released.fragment.expose();
        let mut hash = None;
        match self.lie {
            // The last byte of the scalar changes, so that it stays canonical.
            Bug::WrongFragment => fragment[31] ^= 1,
            Bug::OtherFragmentThanSigned => {
                fragment[31] ^= 1;
                hash = Some(reply.fragment_hash.clone());
            }
            Bug::OtherHistory => reply.anchor_chain = flip_last_bit(&reply.anchor_chain),
            Bug::WrongBody => {
                if let Some(body) = reply.body.as_mut() {
                    body.ciphertext = flip_last_bit(&body.ciphertext);
                }
            }
            Bug::OtherEpoch => reply.epoch += 1,
            Bug::AheadOfItself => reply.state_index += CLAIMED_LEAD,
            Bug::OtherSecretsFragment => {
                if let Some(other) = release_at_other_path(saved, path) {
                    fragment = other.fragment;
                }
            }
            Bug::OtherSecret => {
                if let Some(other) = release_at_other_path(saved, path) {
                    fragment = other.fragment;
                    reply = v1::ReadReply {
                        version: reply.version,
                        ..with_record_of(other, reply)
                    };
                }
            }
            Bug::OldVersion => {
                if let Some(old) = saved.get(path) {
                    fragment = old.fragment;
                    reply = with_record_of(old, reply);
                }
            }
            Bug::OldState => {
                if let Some(old) = saved.get(path) {
                    fragment = old.fragment;
                    reply = v1::ReadReply {
                        state_index: old.reply.state_index,
                        anchor_index: old.reply.anchor_index,
                        anchor_chain: old.reply.anchor_chain.clone(),
                        ..with_record_of(old, reply)
                    };
                }
            }
            _ => {}
        }
        let hash = hash.unwrap_or_else(|| Bytes::copy_from_slice(&sha256(&fragment)));
        (reply, fragment, hash)
    }
}

/// Returns the first saved reply and fragment that belong to a secret path other than `path`.
fn release_at_other_path<'a>(saved: &'a BTreeMap<String, SavedRelease>, path: &str) -> Option<&'a SavedRelease> {
    saved.iter().find(|(other, _)| *other != path).map(|(_, saved)| saved)
}

/// Returns `reply` with its secret version record replaced by the one from the saved reply `other`.
fn with_record_of(other: &SavedRelease, reply: v1::ReadReply) -> v1::ReadReply {
    let SavedRelease { reply: other, .. } = other;
    v1::ReadReply {
        record_hash: other.record_hash.clone(),
        version: other.version,
        epoch: other.epoch,
        record_index: other.record_index,
        record_chain: other.record_chain.clone(),
        body: reply.body.as_ref().and(other.body.clone()),
        ..reply
    }
}

/// Returns the bytes with the last one changed.
fn flip_last_bit(bytes: &Bytes) -> Bytes {
    let mut changed = bytes.to_vec();
    if let Some(last) = changed.last_mut() {
        *last ^= 1;
    }
    changed.into()
}
