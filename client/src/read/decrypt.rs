//! Decrypts the value from t replies that agree: checks the body, combines the fragments, and identifies any party at
//! fault.

use super::rounds::CollectedReplies;
use super::{Opened, ReadOperation, Receipt};
use crate::error::{Culprit, Error, Misdeed, Who};
use crate::node::Failure;
use crate::reply::Reply;
use std::collections::BTreeMap;
use symbolon_crypto::context::{Resharing, ValueContext};
use symbolon_crypto::dealing::{Dealing, Fragment, Sharing, Unchecked, UnlockError};
use symbolon_crypto::provider::AwsLc;
use symbolon_wire::command::{CommandError, fixed};
use symbolon_wire::ids::{PrincipalId, SecretId};
use symbolon_wire::roster::Roster;
use symbolon_wire::{Code, v1};

/// The result of an attempt to decrypt the value from replies that agree.
pub(super) enum DecryptOutcome {
    Opened(Box<Opened>),
    /// None of the agreeing nodes has sent an encrypted value that matches the hash on which they agree.
    NoBody,
    /// The fragments of the listed nodes do not decrypt the value. More fragments are needed to find out whose are
    /// wrong.
    NeedMoreFragments(Vec<u16>),
    /// A node was found at fault. The caller must evaluate the remaining replies again.
    Retry,
}

impl ReadOperation<'_> {
    /// Checks the encrypted value against the hash that the nodes signed, combines their fragments into the data key,
    /// and decrypts the value. `members` are the positions of the agreeing replies in `collected`.
    pub(super) fn decrypt(
        &mut self,
        collected: &mut CollectedReplies,
        members: &[usize],
    ) -> Result<DecryptOutcome, Error> {
        let first = members.first().and_then(|position| collected.replies.get(*position));
        let Some((record_hash, epoch)) = first.map(|reply| (reply.record_hash, reply.epoch)) else {
            return Ok(DecryptOutcome::NoBody);
        };
        let Some(epoch_sharing) = self.client.epochs.get(epoch) else {
            let message = format!(
                "cannot {}: it is shared in epoch {epoch}, whose roster this client does not know",
                self.operation_name
            );
            return Err(Error::new(Code::EpochChanged, message).next("connect again to fetch the roster"));
        };

        // Take the body from a reply that has one, and check it against the record hash.
        let sender = collected
            .replies
            .iter()
            .position(|reply| reply.record_hash == record_hash && reply.body.is_some());
        let Some(sender) = sender else {
            return Ok(DecryptOutcome::NoBody);
        };
        let Some(body) = collected.replies.get_mut(sender).and_then(|reply| reply.body.take()) else {
            return Ok(DecryptOutcome::NoBody);
        };
        let parsed = BodyFields::parse(&body).ok().and_then(|parts| {
            let dealing = parts.dealing(&self.client.net.roster, &epoch_sharing.sharing, &body)?;
            let matches_record = *dealing.record_hash() == record_hash;
            #[cfg(feature = "sabotage")]
            let matches_record = matches_record || symbolon_sabotage::Bug::BodyUnchecked.on();
            matches_record.then_some((parts, dealing))
        });
        let Some((parts, dealing)) = parsed else {
            self.record_culprits(
                collected
                    .replies
                    .get(sender)
                    .map(|reply| reply.blame(Misdeed::WrongBody)),
            );
            return Ok(DecryptOutcome::Retry);
        };
        if self.request.version != 0 && body.version != self.request.version {
            let liars = members.iter().filter_map(|position| collected.replies.get(*position));
            let mut error = Error::new(
                Code::NodeAtFault,
                format!("cannot {}: t nodes returned a different version", self.operation_name),
            );
            error.culprits = liars.map(|reply| reply.blame(Misdeed::NotAnAnswer)).collect();
            return Err(error);
        }

        // Combine the fragments into the data key.
        let agreeing_replies: Vec<&Reply> = members
            .iter()
            .filter_map(|position| collected.replies.get(*position))
            .collect();
        // More nodes may confirm the value than are needed to open it.
        let needed_replies = agreeing_replies.iter().take(usize::from(epoch_sharing.sharing.t()));
        // A node that has replaced another holds earlier fragments at the replaced node's point.
        let point = |node| self.client.epochs.point(epoch_sharing, node);
        let point_and_node = |reply: &'_ Reply| Some((point(reply.node)?, reply.node));
        let fragments: Vec<(u16, &Fragment)> = needed_replies
            .filter_map(|reply| Some((point(reply.node)?, &reply.fragment)))
            .collect();
        let same_record = || {
            collected
                .replies
                .iter()
                .filter(|reply| reply.record_hash == record_hash)
        };
        let all_fragments: Vec<_> = same_record()
            .filter_map(|reply| Some((point(reply.node)?, &reply.fragment)))
            .collect();
        let node_by_point: BTreeMap<u16, u16> = same_record().filter_map(point_and_node).collect();
        let unlocked = match dealing.unlock(epoch_sharing.lagrange(), &fragments) {
            Err(error @ UnlockError::KeyCommitment { .. }) if self.request.unproven => dealing
                .unlock_any(epoch_sharing.lagrange(), &all_fragments)
                .ok_or(error),
            unlocked => unlocked,
        };
        let key = match unlocked {
            Ok(key) => key,
            Err(UnlockError::KeyCommitment { .. }) => {
                // A node that helped with the repair may have corrupted an unproven fragment, so its holder is not at
                // fault.
                let wrong_points = match self.request.unproven {
                    true => Vec::new(),
                    false => dealing.culprits(epoch_sharing.lagrange(), &all_fragments),
                };
                let faulty_nodes: Vec<u16> = wrong_points
                    .iter()
                    .filter_map(|point| node_by_point.get(point).copied())
                    .collect();
                if faulty_nodes.is_empty() && (dealing.is_reshared() || self.request.unproven) {
                    let suspects = node_by_point.into_values().collect();
                    // Put the body back, because another node's answer may show whose fragment is wrong.
                    if let Some(reply) = collected.replies.get_mut(sender) {
                        reply.body = Some(body);
                    }
                    return Ok(DecryptOutcome::NeedMoreFragments(suspects));
                }
                if faulty_nodes.is_empty() {
                    return Err(self.author_at_fault_error(&parts, &agreeing_replies, Misdeed::BadDealing));
                }
                let faulty_replies = same_record().filter(|reply| faulty_nodes.contains(&reply.node));
                self.record_culprits(faulty_replies.map(|reply| reply.blame(Misdeed::WrongFragment)));
                self.drop_wrong_fragments(collected, sender, body, &faulty_nodes);
                return Ok(DecryptOutcome::Retry);
            }
            Err(error) => return Err(Error::new(Code::Internal, error.to_string())),
        };

        // Decrypt the value.
        let value = match key.open(&AwsLc) {
            Ok(value) => value,
            Err(_) => return Err(self.author_at_fault_error(&parts, &agreeing_replies, Misdeed::BadCiphertext)),
        };
        #[cfg(feature = "evidence")]
        {
            let copy = symbolon_crypto::secret::Secret::fill(|bytes| bytes.copy_from_slice(key.expose().expose()));
            self.data_key = Some(copy);
        }
        self.blame_contradicting_nodes(&collected.replies, &agreeing_replies, body.version);
        Ok(DecryptOutcome::Opened(Box::new(Opened {
            value,
            content_type: dealing.content_type().to_owned(),
            version: body.version,
            secret: SecretId(parts.secret),
            author: PrincipalId(parts.author),
            record_index: agreeing_replies
                .iter()
                .map(|reply| reply.record_index)
                .max()
                .unwrap_or_default(),
            state_index: agreeing_replies
                .iter()
                .map(|reply| reply.state_index)
                .min()
                .unwrap_or_default(),
            receipts: agreeing_replies.iter().map(|reply| receipt(reply)).collect(),
            culprits: Vec::new(),
        })))
    }

    /// Removes the replies of `faulty_nodes`, which sent wrong fragments, and excludes those nodes from the read.
    /// `body` is the encrypted value from the reply at position `sender`. That value is valid, so it is attached to a
    /// remaining reply.
    fn drop_wrong_fragments(
        &mut self,
        collected: &mut CollectedReplies,
        sender: usize,
        body: v1::StoredVersion,
        faulty_nodes: &[u16],
    ) {
        let record_hash = collected.replies.get(sender).map(|reply| reply.record_hash);
        collected.replies.retain(|reply| !faulty_nodes.contains(&reply.node));
        if let Some(remaining_reply) = collected
            .replies
            .iter_mut()
            .find(|reply| Some(reply.record_hash) == record_hash)
        {
            remaining_reply.body = Some(body);
        }
        for node in faulty_nodes {
            let error = Error::at_fault(*node, Misdeed::WrongFragment);
            collected.failures.push((*node, Failure::AtFault(error)));
            self.excluded.push(*node);
        }
    }

    /// Blames the nodes that signed a different hash for the secret's `version` than the t agreeing nodes did, in the
    /// same epoch.
    fn blame_contradicting_nodes(&mut self, replies: &[Reply], agreeing_replies: &[&Reply], version: u64) {
        let Some(first) = agreeing_replies.first() else { return };
        let contradicts = |reply: &&Reply| {
            reply.epoch == first.epoch && reply.version == version && reply.record_hash != first.record_hash
        };
        self.record_culprits(
            replies
                .iter()
                .filter(contradicts)
                .map(|reply| reply.blame(Misdeed::OtherHistory)),
        );
    }

    fn author_at_fault_error(&mut self, parts: &BodyFields, agreeing_replies: &[&Reply], misdeed: Misdeed) -> Error {
        let evidence = agreeing_replies.iter().map(|reply| reply.evidence()).collect();
        let culprit = Culprit {
            who: Who::Author(PrincipalId(parts.author)),
            what: misdeed,
            evidence,
        };
        let mut error = Error::new(
            Code::AuthorAtFault,
            format!(
                "cannot {}: its author wrote invalid fragments or ciphertext",
                self.operation_name
            ),
        );
        error.culprits = std::mem::take(&mut self.culprits);
        error.culprit(culprit).next("ask the author to write it again")
    }
}

fn receipt(reply: &Reply) -> Receipt {
    Receipt {
        node: reply.node,
        boot_counter: reply.boot_counter,
        audit_index: reply.audit_index,
        audit_leaf: reply.audit_leaf,
        client_key: reply.client_key,
        boot: reply.boot.clone(),
        reply: reply.encoded(),
        request_hash: reply.request_hash,
    }
}

/// The fixed-length fields of the stored secret version that a node sends as the body of a read reply.
struct BodyFields {
    tenant: [u8; 16],
    secret: [u8; 16],
    author: [u8; 16],
    write_nonce: [u8; 32],
}

impl BodyFields {
    fn parse(body: &v1::StoredVersion) -> Result<Self, CommandError> {
        Ok(Self {
            tenant: fixed("tenant", &body.tenant)?,
            secret: fixed("secret", &body.secret)?,
            author: fixed("author", &body.author)?,
            write_nonce: fixed("write_nonce", &body.write_nonce)?,
        })
    }

    /// Reconstructs the dealing of the stored secret version `body`, or returns `None` if `body` is malformed. The
    /// hashes that bind the dealing to its secret are computed locally. The epoch, roster hash, n and t come from
    /// `roster`, not from `body`.
    fn dealing<'a>(&self, roster: &Roster, sharing: &'a Sharing, body: &'a v1::StoredVersion) -> Option<Dealing<'a>> {
        let value = ValueContext {
            cluster: roster.cluster.bytes(),
            tenant: &self.tenant,
            secret: &self.secret,
            version: body.version,
            author: &self.author,
            write_nonce: &self.write_nonce,
        };
        let unchecked = Unchecked {
            header: &body.header,
            ciphertext: &body.ciphertext,
            key_commitment: &body.key_commitment,
            commitments: &body.commitments,
            z: &body.z,
        };
        match body.resharing {
            Some(v1::Resharing { batch, attempt }) => {
                Dealing::reshared(&value, Resharing { batch, attempt }, sharing, &unchecked).ok()
            }
            None => Dealing::parse(&value, &self.author, sharing, &unchecked).ok(),
        }
    }
}
