//! Proofs of single decisions: the newest anchor of an audit log, and the Merkle path from a leaf to a checkpoint that
//! other nodes have signed.

use crate::answers::{Answer, RequestContext};
use crate::audit::Entries;
use crate::cosign::{self, Contradiction};
use crate::machine::ViewAdapter;
use crate::member::error;
use crate::own_boots;
use crate::release::unreadable_state_error;
use bytes::Bytes;
use std::collections::BTreeSet;
use symbolon_crypto::checkpoint::{KeyId, key_id};
use symbolon_crypto::cosignature::{cosigner_id, signers};
use symbolon_crypto::sign::Ed25519VerifyingKey;
use symbolon_policy::Action;
use symbolon_state::{Fault, query, restores};
use symbolon_wire::roster::Roster;
use symbolon_wire::v1::{self, response};
use symbolon_wire::{Code, audit};

/// The maximum number of another node's boots that are searched, newest first, for the signers of an audit log
/// checkpoint. Checkpoints are renewed every few seconds, so their signers are among the newest boots. The limit is
/// needed because a malicious node can log any number of boots.
const BOOTS_SEARCHED_MAX: usize = 1024;

impl RequestContext<'_> {
    /// Fails if evidence, such as an anchor, contradicts this node's audit log. The log on disk is then not the one in
    /// which the node recorded its decisions.
    pub(crate) fn require_intact_audit_log(&self) -> Result<(), v1::Error> {
        let comparison = cosign::compare_anchor(self.member);
        comparison.map_err(|failure| error(Code::Internal, failure.to_string(), "see the node's log"))?;
        match self.member.audit_witness.contradiction() {
            None => Ok(()),
            Some(Contradiction { description, rollback }) => {
                let message = format!(
                    "the audit log of node {} is contradicted: {description}",
                    self.member.node
                );
                let next = match rollback {
                    Some(_) => format!(
                        "if you have restored this node, record the gap: symbolon audit gap record {}",
                        self.member.node
                    ),
                    None => "keep its disk; see: symbolon status".to_owned(),
                };
                Err(error(Code::AuditBroken, message, next))
            }
        }
    }

    /// Returns the newest anchor of a node's audit log that this node has applied. Any registered principal may ask.
    pub(crate) async fn anchor(&self, request: v1::AnchorRequest) -> Answer {
        self.wait_until_current(request.min_index).await?;
        self.require_registered()?;
        let log = u16::try_from(request.node)
            .ok()
            .filter(|log| self.member.rosters.all().any(|roster| roster.node(*log).is_some()))
            .ok_or_else(|| {
                let message = format!("the roster has no node {}", request.node);
                error(Code::Malformed, message, "see: symbolon status")
            })?;
        let boot = &self.member.boot;
        let mut reply = v1::AnchorReply {
            node: self.member.node.into(),
            boot_counter: boot.signer.boot_counter,
            state_index: self.member.published.load().applied,
            boots: vec![boot.statement.clone()],
            ..v1::AnchorReply::default()
        };
        // The gaps are read last, so that the reply has every gap that precedes its anchor.
        let anchor = cosign::newest_anchor(self.member, log).map_err(unreadable_state_error)?;
        reply.gaps = self.with_context(|context| restores::gaps(context.view, log))?;
        if let Some(anchor) = anchor {
            let head = anchor.head;
            let statement = boot.signer.anchored(log, head.size, &head.root, anchor.log_index);
            let signature = boot.signing.sign(&statement);
            let signature = signature.map_err(|_| error(Code::Internal, "the node cannot sign", "ask another node"))?;
            reply.boots.extend(self.signing_boots(&anchor.note, None)?);
            reply.checkpoint = anchor.note;
            reply.log_index = anchor.log_index;
            reply.signature = Bytes::copy_from_slice(&signature);
        }
        Ok(response::Result::Anchor(reply))
    }

    fn require_registered(&self) -> Result<(), v1::Error> {
        self.member.require_caller(self.client).map(drop)
    }

    /// Returns the proof that one decision is included in the audit log. Any registered principal may learn that there
    /// is no proof yet, or that the log is broken, because that reveals nothing about others.
    pub(crate) async fn proof(&self, request: v1::ProofRequest) -> Answer {
        let internal_error = |reason: String| error(Code::Internal, reason, "see the node's log");
        self.wait_until_current(0).await?;
        let log = &self.member.audit;
        let mut reply = v1::ProofReply {
            size: log.durable_size(),
            ..v1::ProofReply::default()
        };
        if request.index < log.first_database_index() {
            // Registered principals only: this reads a whole archive file.
            self.require_registered()?;
        }
        let leaf = match log
            .entries(request.index, 1)
            .map_err(|fault| internal_error(fault.to_string()))?
        {
            Entries::Leaves(mut leaves) => leaves.pop(),
            Entries::Archived(mut hashes) => {
                self.require_intact_audit_log()?;
                reply.archived = hashes.pop().unwrap_or_default();
                return Ok(response::Result::Proof(reply));
            }
        };

        let decoded = leaf.clone().and_then(|leaf| audit::decode(leaf).ok());
        let (Some(leaf), Some(decoded)) = (leaf, decoded) else {
            self.require_registered()?;
            self.require_intact_audit_log()?;
            return Ok(response::Result::Proof(reply));
        };
        if let Err(contradiction) = self.require_intact_audit_log() {
            self.require_registered()?;
            return Err(contradiction);
        }
        if decoded.client_key != self.client.key.as_slice() {
            self.as_operator_or(Action::ReadAudit, |_| Ok(())).await?;
        }
        reply.leaf = leaf;
        // A voucher needs only the entry. An early anchor for each would fill the replicated log.
        if request.anchored == 0 {
            return Ok(response::Result::Proof(reply));
        }

        let cosigned = log.cosigned().map_err(|fault| internal_error(fault.to_string()))?;
        let cosigned = cosigned.filter(|saved| saved.size > request.index);
        let is_anchored = (request.index + 1..=reply.size).contains(&request.anchored);
        let (Some(cosigned), true) = (cosigned, is_anchored) else {
            self.member.audit_witness.expedite();
            return Ok(response::Result::Proof(reply));
        };
        let smaller = cosigned.size.min(request.anchored);
        let larger = cosigned.size.max(request.anchored);
        let paths = log
            .inclusion_proof(request.index, smaller)
            .and_then(|inclusion| Ok((inclusion, log.consistency_proof(smaller, larger)?)));
        (reply.inclusion, reply.consistency) = paths.map_err(|fault| internal_error(fault.to_string()))?;
        reply.boots = self.signing_boots(&cosigned.note, Some(decoded.boot_counter))?;
        reply.cosigned = cosigned.note;
        Ok(response::Result::Proof(reply))
    }

    /// Returns the certified keys of the boots that signed `note`, a checkpoint of the audit log. Also includes this
    /// node's boot number `leaf_boot`, which wrote the audit entry that is being proven.
    fn signing_boots(&self, note: &[u8], leaf_boot: Option<u64>) -> Result<Vec<v1::BootKeys>, v1::Error> {
        let member = self.member;
        let cluster = member.roster.cluster;
        let signed_by: BTreeSet<_> = signers(note).unwrap_or_default().into_iter().collect();
        let reader = member.store.reader();
        let view = ViewAdapter::new(&reader);
        let mut boots = Vec::new();
        // Nodes that have left since may have signed too.
        let nodes: BTreeSet<u16> = member.rosters.all().flat_map(Roster::indices).collect();
        for node in nodes {
            let origin = audit::origin(cluster, node);
            let witness = audit::witness(cluster, node);
            let belongs_to_node = |(name, _): &&(String, KeyId)| *name == origin || *name == witness;
            let mut signers: Vec<&(String, KeyId)> = signed_by.iter().filter(belongs_to_node).collect();
            let mut leaf_boot = leaf_boot.filter(|_| node == member.node);
            let statements: Box<dyn Iterator<Item = Result<v1::BootKeys, Fault>>> = if node == member.node {
                let own_statements = own_boots::all(&member.local, &view, node).map_err(unreadable_state_error)?;
                Box::new(own_statements.into_iter().rev().map(Ok))
            } else {
                Box::new(query::boots_newest_first(&view, node).take(BOOTS_SEARCHED_MAX))
            };
            for statement in statements {
                if signers.is_empty() && leaf_boot.is_none() {
                    break;
                }
                let statement = statement.map_err(unreadable_state_error)?;
                let key = <[u8; 32]>::try_from(statement.checkpoint_key.as_ref()).ok();
                let key = key.and_then(|key| Ed25519VerifyingKey::from_bytes(&key).ok());
                let unmatched_before = signers.len();
                if let Some(key) = key {
                    let log_key_id = key_id(&origin, &key);
                    let witness_key_id = cosigner_id(&witness, &key);
                    signers.retain(|(name, id)| {
                        !(*name == origin && *id == log_key_id || *name == witness && *id == witness_key_id)
                    });
                }
                let matched_leaf_boot = leaf_boot.take_if(|counter| *counter == statement.boot_counter);
                if matched_leaf_boot.is_some() || signers.len() < unmatched_before {
                    boots.push(statement);
                }
            }
        }
        Ok(boots)
    }
}
