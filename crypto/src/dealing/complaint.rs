//! Complaints (docs/specs/fragment.md): a node with a bad fragment reveals its fragment key K_i, never the session's
//! secret. Every node reaches the same verdict.

use super::{Dealing, OpenFragmentError, SealedFragment, WrongFragment, open_fragment};
use crate::{provider::Aead, secret::Secret};

/// The verdict on a node's complaint that its fragment is invalid.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Verdict {
    /// The fragment opens under the revealed key but does not match its commitment: the author is at fault.
    AuthorAtFault,
    /// The sealed fragment fails authentication under the revealed key. Either side may have lied, so nobody is blamed;
    /// the author must write the value again.
    NobodyToBlame,
    /// The fragment opens and matches its commitment: the complaint is wrong.
    Unfounded,
    /// The dealing has no node of this index.
    NoSuchNode,
}

/// Judges the complaint of node `index` that its sealed fragment is invalid, using the fragment key that the node has
/// revealed.
#[must_use]
pub fn judge_complaint(
    aead: &(impl Aead + ?Sized),
    dealing: &Dealing<'_>,
    index: u16,
    sealed: &SealedFragment,
    revealed_key: &Secret<32>,
) -> Verdict {
    if dealing.sharing().place(index).is_none() {
        return Verdict::NoSuchNode;
    }
    let fragment = match open_fragment(aead, revealed_key, dealing.dd(), sealed) {
        Ok(fragment) => fragment,
        Err(OpenFragmentError::Tag(_)) => return Verdict::NobodyToBlame,
        Err(OpenFragmentError::Content(_)) => return Verdict::AuthorAtFault,
    };
    match dealing.verify_fragment(index, &fragment) {
        Ok(()) => Verdict::Unfounded,
        Err(WrongFragment::Commitment { .. }) => Verdict::AuthorAtFault,
        Err(WrongFragment::UnknownNode { .. }) => Verdict::NoSuchNode,
    }
}
