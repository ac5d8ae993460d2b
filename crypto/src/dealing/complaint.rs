//! Complaints (docs/specs/fragment.md): a node with a bad fragment reveals its fragment key K_i, never the session's
//! secret. Every node reaches the same verdict.

use super::{Dealing, OpenFragmentError, SealedFragment, WrongFragment, open_fragment};
use crate::{provider::Aead, secret::Secret};

/// The verdict on a node's complaint that its fragment is invalid.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Verdict {
    /// The fragment decrypts with the key that the node revealed, but does not match its hash commitment. The value's
    /// author is at fault.
    AuthorAtFault,
    /// The encrypted fragment fails authentication with the key that the node revealed. The node or the value's author
    /// may have lied, so nobody is blamed. The author must write the value again.
    NobodyToBlame,
    /// The fragment decrypts and matches its hash commitment, so the node's complaint is wrong.
    Unfounded,
    /// The dealing has no node of this index.
    NoSuchNode,
}

/// Decides who is at fault when node `index` complains that its encrypted fragment is invalid. `revealed_key` is the
/// key that encrypts this one fragment, which the node has disclosed as evidence.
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
