//! Requests a proof (docs/specs/audit.md). The client gets a receipt with every release and can later demand the
//! inclusion proof. If a node's log lacks an entry that the node signed for, the error names the node, with its signed
//! reply.

use super::gaps::{self, SignedGap};
use super::proof::{Anchored, Proof, Proven, SignedReply, Statement, verify_under};
use crate::audit_page::AuditRange;
use crate::client::Client;
use crate::error::{Culprit, Error, Evidence, Misdeed, Who};
use crate::hello::Boot;
use crate::limits::{ANCHOR_WITHIN, DURABLE_WITHIN, PROOF_PAUSE};
use bytes::Bytes;
use std::collections::BTreeMap;
use std::time::Duration;
use symbolon_crypto::Hash;
use symbolon_crypto::checkpoint::Checkpoint;
use symbolon_crypto::merkle::leaf_hash;
use symbolon_crypto::provider::{AwsLc, Verify};
use symbolon_crypto::witness::TreeHead;
use symbolon_wire::rosters::Rosters;
use symbolon_wire::v1::request::Kind;
use symbolon_wire::{Code, Message, audit, v1};
use tokio::time::Instant;

/// The advice for a receipt whose entry is lost.
const KEEP_RECEIPT: &str = "keep the receipt, because it still shows that the node logged this read";

/// The audit entry for which a proof is requested.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Wanted {
    /// An entry identified by node and index, as error messages and `audit tail` show it.
    Entry {
        /// The node that wrote the audit log.
        node: u16,
        /// The index of the entry to prove, in the node's audit log.
        entry: u64,
    },
    /// The audit entry that a node named in its signed reply to a read.
    Receipt(SignedReply),
}

/// The anchor of one node's audit log, and the nodes that confirm it.
pub(super) struct ConfirmedAnchor {
    note: Bytes,
    pub(super) size: u64,
    pub(super) root: Hash,
    log_index: u64,
    statements: Vec<Statement>,
    boots: Vec<v1::BootKeys>,
}

/// Fetches and verifies the proof that a node's audit log contains the entry `wanted`. Waits at most `within` for other
/// nodes to cosign the log, and for an anchor to cover the entry.
///
/// # Errors
/// [`Code::AuditBroken`], which names the node, if its log lacks the decision or has another in its place;
/// [`Code::NotFound`] if there is no such entry; [`Code::Timeout`], with what is missing, if the log was not cosigned
/// and anchored in time; the node's own errors.
pub async fn prove(client: &Client, wanted: &Wanted, within: Duration) -> Result<(Proof, Proven), Error> {
    let (node, entry, receipt) = match wanted {
        Wanted::Entry { node, entry } => (*node, *entry, None),
        Wanted::Receipt(receipt) => (receipt.node, receipt.entry, Some(receipt)),
    };
    if client.roster().node(node).is_none() {
        return Err(Error::new(Code::Usage, format!("the roster has no node {node}")));
    }
    let request = ProofFetcher {
        client,
        node,
        entry,
        receipt,
    };
    match request.run(within).await {
        Err(error) if !error.culprits.is_empty() => Err(request.explain_by_gap(&error).await.unwrap_or(error)),
        result => result,
    }
}

/// The state needed to fetch and verify the proof of one entry in a node's audit log.
struct ProofFetcher<'a> {
    client: &'a Client,
    node: u16,
    entry: u64,
    receipt: Option<&'a SignedReply>,
}

impl ProofFetcher<'_> {
    async fn run(&self, timeout: Duration) -> Result<(Proof, Proven), Error> {
        let started = Instant::now();
        loop {
            let anchor = fetch_confirmed_anchor(self.client, self.node).await?;
            // Without an anchor, send the largest size. With 0, the node would return the entry, but not anchor it
            // early.
            let response = self
                .request_proof(anchor.as_ref().map_or(u64::MAX, |anchor| anchor.size))
                .await;
            let reply = response.map_err(|error| self.explain_denial(error))?;
            if let Ok(hash) = Hash::try_from(reply.archived.as_ref()) {
                return Err(self.archived_entry_error(&hash));
            }
            let durable_by = started + DURABLE_WITHIN;
            let retry_advice = format!("symbolon audit prove {}:{}   (again, in 10 s)", self.node, self.entry);
            let (missing, next) = match &anchor {
                _ if reply.leaf.is_empty() && Instant::now() >= durable_by => {
                    return Err(self.missing_entry_error(&reply, anchor.as_ref()));
                }
                Some(anchor) if anchor.size > reply.size => return Err(self.missing_entry_error(&reply, Some(anchor))),
                _ if reply.leaf.is_empty() => ("the record is not on the node's disk yet".to_owned(), retry_advice),
                Some(anchor) if anchor.size > self.entry && !reply.cosigned.is_empty() => {
                    return self.assemble_and_verify(anchor, reply);
                }
                Some(anchor) if anchor.size > self.entry => {
                    let missing = format!(
                        "fewer than {} others have cosigned a checkpoint over this entry",
                        self.client.roster().threshold
                    );
                    (
                        missing,
                        "symbolon status   (shows which nodes are down; retry once they are back)".to_owned(),
                    )
                }
                _ => (
                    "the replicated log has no anchor that covers this entry yet".to_owned(),
                    retry_advice,
                ),
            };
            if started.elapsed() + PROOF_PAUSE >= timeout {
                let message = format!("entry {} of node {} cannot be proven yet", self.entry, self.node);
                return Err(Error::new(Code::Timeout, message).because(missing).next(next));
            }
            tokio::time::sleep(PROOF_PAUSE).await;
        }
    }

    /// Returns a better error than `blame` for a receipt from before a gap that operators have recorded. It blames no node
    /// if the entry is inside the gap.
    async fn explain_by_gap(&self, blame: &Error) -> Option<Error> {
        let receipt = self.receipt?;
        let (entry, _) = self.verify_receipt(receipt).ok()?;
        let reply = v1::ReadReply::decode(hex::decode(&receipt.reply).ok()?.as_slice()).ok()?;
        let mut gaps = fetch_anchors(self.client, self.node).await.gaps;
        gaps.retain(|signed| signed.is_confirmed);
        // A restore of the whole cluster reuses boot counters, so a higher one does not show that the read came later.
        let may_cover = |signed: &&SignedGap| entry >= signed.gap.surviving_size;
        let is_later = |signed: &SignedGap| reply.boot_counter < signed.gap.boot_counter;
        if let Some(signed) = gaps.iter().rfind(may_cover)
            && !gaps.iter().filter(may_cover).any(is_later)
            && self.was_cluster_restored().await
            && !self.log_has_boot_of(receipt).await
        {
            let message = format!("node {} no longer has its entry {entry}", self.node);
            let error = Error::new(Code::AuditBroken, message).because(format!(
                "if the whole cluster was restored after this read, it is inside gap {}, which {} signed; otherwise the node \
                 has dropped it",
                signed.gap.number,
                signed.signers.join(" and ")
            ));
            return Some(error.next(KEEP_RECEIPT));
        }
        // A virtual machine that is reverted with its memory has the same boot on both sides of its gap.
        if let Some(signed) = gaps.iter().rfind(may_cover)
            && !gaps.iter().filter(may_cover).any(is_later)
            && signed.gap.boot_counter == reply.boot_counter
            && (entry < signed.gap.anchored_size
                || self.last_surviving_boot(&signed.gap).await == Some(reply.boot_counter))
        {
            return Some(blame.clone().because(format!(
                "that is an honest mistake if its virtual machine was reverted after this read, which is then inside gap {}",
                signed.gap.number
            )));
        }
        gaps.retain(is_later);
        let next_gap = gaps.first()?.gap.number;
        let mut position = gaps.iter().position(|signed| entry >= signed.gap.surviving_size);
        // A boot that is wholly lost may have run on a shorter copy of the log, and used the numbers of surviving entries.
        if position.is_none()
            && let Some(surviving_boot) = self.last_surviving_boot(&gaps.first()?.gap).await
            && surviving_boot < reply.boot_counter
        {
            position = Some(0);
        }
        let Some(SignedGap { gap, signers, .. }) = gaps.get(position.unwrap_or(usize::MAX)) else {
            return Some(blame.clone().because(format!(
                "gap {next_gap} says that this entry has survived; that is an honest mistake only if the node was restored \
                 twice before that gap was recorded, the second time from a newer backup or its original disk"
            )));
        };
        let message = format!(
            "entry {entry} of node {} was lost when that node was restored",
            self.node
        );
        let error = Error::new(Code::AuditBroken, message)
            .because(format!(
                "it is inside gap {}, which {} signed",
                gap.number,
                signers.join(" and ")
            ))
            .next(KEEP_RECEIPT);
        Some(error)
    }

    /// Returns the boot counter of the last entry that has survived `gap`, if the node proves that entry.
    async fn last_surviving_boot(&self, gap: &v1::AuditGap) -> Option<u64> {
        let fetcher = ProofFetcher {
            entry: gap.surviving_size.saturating_sub(1),
            receipt: None,
            ..*self
        };
        let proof = fetcher.run(ANCHOR_WITHIN).await.ok();
        let survivor = proof.and_then(|(proof, _)| audit::decode(hex::decode(proof.leaf).ok()?.into()).ok());
        survivor.map(|leaf| leaf.boot_counter)
    }

    /// Returns whether t nodes report a restore of the whole cluster.
    async fn was_cluster_restored(&self) -> bool {
        let statuses = self.client.status().await.into_iter();
        let restores = statuses.filter_map(|(_, status)| status.ok()?.restore);
        restores.filter(|restore| restore.with_cluster).count() >= usize::from(self.client.roster().threshold)
    }

    /// Returns whether the node lists the boot that signed `receipt` among its own. It is false if this client may not ask.
    async fn log_has_boot_of(&self, receipt: &SignedReply) -> bool {
        let page = self.client.audit(self.node, AuditRange::Tail { limit: 1 }).await;
        let is_signer = |statement: &v1::BootKeys| hex::encode(statement.encode_to_vec()) == receipt.boot;
        page.is_ok_and(|page| page.statements.iter().any(is_signer))
    }

    /// Returns the error for an audit entry that cannot be proved because the node has archived it, and keeps only its
    /// `hash`. The entry must match that hash once it is restored.
    fn archived_entry_error(&self, hash: &Hash) -> Error {
        let receipt_result = self.receipt.map(|receipt| self.verify_receipt(receipt));
        match receipt_result {
            Some(Err(error)) => return error,
            Some(Ok((entry, signed_hash))) if entry != self.entry || signed_hash != *hash => {
                return self.blame_node(format!(
                    "it signed that this read is its entry {entry} with the hash {}; its log has {} there",
                    hex::encode(signed_hash),
                    hex::encode(hash)
                ));
            }
            Some(Ok(_)) | None => {}
        }
        let message = format!(
            "entry {} of node {} is archived, but the archive is missing",
            self.entry, self.node
        );
        Error::new(Code::NotFound, message)
            .because(format!("its log holds the hash {} in its place", hex::encode(hash)))
            .next("have an operator restore the file that holds it to the node's archive directory, then try again")
    }

    async fn request_proof(&self, anchored_size: u64) -> Result<v1::ProofReply, Error> {
        let request = v1::ProofRequest {
            index: self.entry,
            anchored: anchored_size,
        };
        self.client.inner().ask_node(self.node, Kind::Proof(request)).await
    }

    /// Assembles the proof from the node's reply and the anchor, and verifies it.
    fn assemble_and_verify(&self, anchor: &ConfirmedAnchor, reply: v1::ProofReply) -> Result<(Proof, Proven), Error> {
        let mut boots: Vec<String> = Vec::new();
        for statement in reply.boots.iter().chain(&anchor.boots) {
            let encoded = hex::encode(statement.encode_to_vec());
            if !boots.contains(&encoded) {
                boots.push(encoded);
            }
        }
        self.check_leaf_matches_receipt(&reply)?;
        let proof = Proof {
            node: self.node,
            entry: self.entry,
            leaf: hex::encode(&reply.leaf),
            cosigned: String::from_utf8_lossy(&reply.cosigned).into_owned(),
            anchored: Anchored {
                checkpoint: String::from_utf8_lossy(&anchor.note).into_owned(),
                log_index: anchor.log_index,
                statements: anchor.statements.clone(),
            },
            inclusion: reply.inclusion.iter().map(hex::encode).collect(),
            consistency: reply.consistency.iter().map(hex::encode).collect(),
            boots,
            receipt: self.receipt.cloned(),
        };
        match verify_under(&proof, &self.client.inner().net.rosters) {
            Ok(proven) => Ok((proof, proven)),
            Err(error) => Err(self.blame_node(format!("its response does not prove the entry: {error}"))),
        }
    }

    /// Turns a node's denial of a proof into an error that blames the node, if the entry is about this client's own
    /// read. Returns other errors unchanged.
    ///
    /// A client may have the proof of any decision on its own requests. So if a node signed that an entry is about this
    /// client, and now denies access to it, the node has replaced the entry.
    fn explain_denial(&self, error: Error) -> Error {
        let is_own_receipt = |receipt: &&SignedReply| {
            receipt.client_key == hex::encode(self.client.identity().fingerprint())
                && self.verify_receipt(receipt).is_ok()
        };
        match self.receipt.filter(is_own_receipt) {
            Some(receipt) if error.code == Code::Denied => self.blame_node(format!(
                "it signed that entry {} is about a read of {}, but now says that it is not",
                receipt.entry,
                self.client.identity().name()
            )),
            _ => error,
        }
    }

    /// Checks that the audit entry in `reply` is the one that the node named in its receipt, its signed reply to the
    /// read. The receipt's signature is checked first, so that no node is blamed for a forged receipt.
    fn check_leaf_matches_receipt(&self, reply: &v1::ProofReply) -> Result<(), Error> {
        let Some(receipt) = self.receipt else { return Ok(()) };
        let (entry, signed_hash) = self.verify_receipt(receipt)?;
        if entry == self.entry && signed_hash == leaf_hash(&reply.leaf) {
            return Ok(());
        }
        Err(self.blame_node(format!(
            "it signed that this read is its entry {entry} with the hash {}; its log has {} there",
            hex::encode(signed_hash),
            hex::encode(leaf_hash(&reply.leaf))
        )))
    }

    fn verify_receipt(&self, receipt: &SignedReply) -> Result<(u64, Hash), Error> {
        receipt.verify_under(&self.client.inner().net.rosters).map_err(|error| {
            Error::new(Code::AuditBroken, "the receipt does not verify")
                .because(error.to_string())
                .next("use the file as symbolon get --receipt wrote it")
        })
    }

    /// Returns the error for a requested entry that a node's audit log does not have. The node is blamed if it signed a
    /// receipt for the entry, or if an anchor covers the entry. Otherwise the caller asked for a wrong index.
    fn missing_entry_error(&self, reply: &v1::ProofReply, anchor: Option<&ConfirmedAnchor>) -> Error {
        let size = reply.size;
        if let Some(anchor) = anchor.filter(|anchor| anchor.size > size.min(self.entry)) {
            return self.blame_node(format!("its log has {size} entries; {} are anchored", anchor.size));
        }
        if let Some(receipt) = self.receipt {
            return match self.verify_receipt(receipt) {
                Ok((entry, _)) => self.blame_node(format!(
                    "it signed that this read is its entry {entry}; its log ends at {size}"
                )),
                Err(error) => error,
            };
        }
        let message = format!("node {} has no entry {}; its log has {size}", self.node, self.entry);
        Error::new(Code::NotFound, message).next(format!("symbolon audit tail --node {}", self.node))
    }

    fn blame_node(&self, reason: String) -> Error {
        let evidence = self.receipt.and_then(|receipt| {
            let hash = |text: &str| Hash::try_from(hex::decode(text).ok()?).ok();
            Some(Evidence {
                request: Bytes::new(),
                reply: hex::decode(&receipt.reply).ok()?.into(),
                request_hash: hash(&receipt.request_hash)?,
                client_key: hash(&receipt.client_key)?,
            })
        });
        let culprit = Culprit {
            who: Who::Node(self.node),
            what: Misdeed::BrokenAudit,
            evidence: evidence.into_iter().collect(),
        };
        let message = format!(
            "node {} dropped or changed entry {} of its audit log",
            self.node, self.entry
        );
        Error::new(Code::AuditBroken, message)
            .because(reason)
            .culprit(culprit)
            .next(format!(
                "symbolon audit export --node {} --to FOLDER, and show both",
                self.node
            ))
    }
}

/// Fetches the newest anchor of `log_node`'s audit log that t nodes confirm. Returns `None` if there is none yet.
pub(super) async fn fetch_confirmed_anchor(client: &Client, log_node: u16) -> Result<Option<ConfirmedAnchor>, Error> {
    fetch_anchors(client, log_node).await.confirmed
}

/// The anchors that the nodes report for one node's audit log.
pub(super) struct Anchors {
    /// The newest anchor that t nodes confirm, as [`fetch_confirmed_anchor`] returns it.
    pub(super) confirmed: Result<Option<ConfirmedAnchor>, Error>,
    /// The size and Merkle root from each reported checkpoint that the audit log's own node has signed. That node is
    /// accountable for them, no matter which node reported them, unless operators have recorded a gap since. The tree
    /// from which the log then continues is included instead.
    pub(super) signed_heads: Vec<TreeHead>,
    /// The recorded gaps of the log.
    pub(super) gaps: Vec<SignedGap>,
}

/// Asks all nodes for the anchor of `log_node`'s audit log. Returns the newest one that t nodes confirm, and every
/// anchor that any node reported.
pub(super) async fn fetch_anchors(client: &Client, log_node: u16) -> Anchors {
    let request = v1::AnchorRequest {
        node: log_node.into(),
        min_index: 0,
    };
    let answers = client
        .inner()
        .ask_all::<v1::AnchorReply>(Kind::Anchor(request), ANCHOR_WITHIN)
        .await;
    let threshold = usize::from(client.roster().threshold);
    let mut candidates: BTreeMap<(u64, u64, Hash), ConfirmedAnchor> = BTreeMap::new();
    let replies = answers.iter().filter_map(|(_, answer)| answer.as_ref().ok());
    let reported_gaps: Vec<_> = replies.map(|reply| reply.gaps.as_slice()).collect();
    let gaps = gaps::combine(&reported_gaps, threshold);
    let last_gap = gaps
        .iter()
        .rfind(|signed| signed.is_confirmed)
        .map(|signed| &signed.gap);
    let continued_head = last_gap.filter(|gap| gap.size > 0).and_then(|gap| {
        let root = gap.root.as_ref().try_into().ok()?;
        Some(TreeHead { size: gap.size, root })
    });
    // Only a gap that names an anchor releases the log from the checkpoints of earlier boots.
    let releasing_gap = gaps
        .iter()
        .rfind(|signed| signed.is_confirmed && signed.gap.anchored_size > 0);
    let first_binding_boot = releasing_gap.map_or(0, |signed| signed.gap.boot_counter);
    let mut reported_heads: Vec<(TreeHead, Boot)> = Vec::new();
    let (mut reply_count, mut failures) = (0, Vec::new());
    for (node, answer) in answers {
        let reply = match answer {
            Ok(reply) => reply,
            Err(error) => {
                failures.push(error);
                continue;
            }
        };
        reply_count += 1;
        let Ok(checkpoint) = Checkpoint::read_unverified(&reply.checkpoint) else {
            continue;
        };
        // Skip a reply with invalid signatures, so that one lying node cannot invalidate the statements of honest
        // nodes.
        let Some(signing_boot) = verify_anchor_reply(&client.inner().net.rosters, log_node, node, &reply, &checkpoint)
        else {
            continue;
        };
        if signing_boot.signer.boot_counter >= first_binding_boot {
            reported_heads.push((checkpoint.head(), signing_boot));
        }
        let key = (checkpoint.size(), reply.log_index, *checkpoint.root());
        let anchor = candidates.entry(key).or_insert_with(|| ConfirmedAnchor {
            note: reply.checkpoint.clone(),
            size: checkpoint.size(),
            root: *checkpoint.root(),
            log_index: reply.log_index,
            statements: Vec::new(),
            boots: Vec::new(),
        });
        anchor.statements.push(Statement {
            node,
            boot: reply.boot_counter,
            signature: hex::encode(&reply.signature),
        });
        anchor.boots.extend(reply.boots);
    }
    // A restore of the whole cluster reuses boot counters, so one node could present the anchor of a forgotten boot. If
    // all nodes answer, the honest ones outvote it.
    let needs_majority = last_gap.is_some() && failures.is_empty();
    let is_binding = |(_, boot): &&(TreeHead, Boot)| {
        let is_same_boot = |(_, other): &&(TreeHead, Boot)| other.checkpoint_key == boot.checkpoint_key;
        !needs_majority || reported_heads.iter().filter(is_same_boot).count() >= threshold
    };
    let binding_heads = reported_heads.iter().filter(is_binding).map(|(head, _)| *head);
    let mut signed_heads: Vec<TreeHead> = binding_heads.chain(continued_head).collect();
    let agreed = match failures.into_iter().next() {
        Some(error) if reply_count < threshold => Err(error),
        _ => Ok(candidates
            .into_values()
            .rfind(|anchor| anchor.statements.len() >= threshold)),
    };
    // An anchor that t nodes still hold binds the log even if it is older than the last gap.
    signed_heads.extend(agreed.iter().flatten().map(|anchor| TreeHead {
        size: anchor.size,
        root: anchor.root,
    }));
    Anchors {
        confirmed: agreed,
        signed_heads,
        gaps,
    }
}

/// Verifies both signatures in `reply`. `node` must have signed that it has applied the anchor. `log_node`, which owns
/// the anchored audit log, must have signed that log's size and Merkle root. Returns its boot that did.
fn verify_anchor_reply(
    rosters: &Rosters,
    log_node: u16,
    node: u16,
    reply: &v1::AnchorReply,
    checkpoint: &Checkpoint,
) -> Option<Boot> {
    let verify_boot = |statement: &v1::BootKeys| {
        let boot_node = u16::try_from(statement.node).ok()?;
        Boot::verify_under(rosters, boot_node, statement).ok()
    };
    let boots: Option<Vec<Boot>> = reply.boots.iter().map(verify_boot).collect();
    let (Some(boots), Ok(signature)) = (boots, reply.signature.as_ref().try_into()) else {
        return None;
    };
    let is_replying_boot = |boot: &&Boot| boot.signer.node == node && boot.signer.boot_counter == reply.boot_counter;
    let is_statement_signed = boots.iter().find(is_replying_boot).is_some_and(|boot| {
        let (size, root) = (checkpoint.size(), checkpoint.root());
        let signed_bytes = boot.signer.anchored(log_node, size, root, reply.log_index);
        AwsLc.p256(&boot.signing_key, &signed_bytes, &signature).is_ok()
    });
    let origin = audit::origin(rosters.newest().cluster, log_node);
    let mut log_node_boots = boots.iter().filter(|boot| boot.signer.node == log_node);
    let has_signed_checkpoint =
        |boot: &&Boot| Checkpoint::verify(&reply.checkpoint, &origin, &boot.checkpoint_key, &AwsLc).is_ok();
    let signing_boot = log_node_boots
        .find(has_signed_checkpoint)
        .filter(|_| is_statement_signed)?;
    Some(signing_boot.clone())
}
