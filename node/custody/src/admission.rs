//! Admits a node after it boots (docs/contributing/design/boot-and-restore.md). The node does not trust its disk, which
//! may lack what the node once acknowledged or promised, so it asks every other node how far the log has advanced. A
//! node that answers accepts nothing more from the asker's earlier boots. A node is admitted once all other nodes have
//! answered, or t nodes that take part in consensus themselves.

use bytes::Bytes;
use std::collections::{BTreeMap, BTreeSet};
use symbolon_crypto::provider::Provider;
use symbolon_state::check_boot;
use symbolon_wire::roster::Roster;
use symbolon_wire::statements::Signer;
use symbolon_wire::v1;

/// The identity of a boot. Boots supersede each other in this order: by counter, then by signing key. The key is
/// generated at the boot and serves as its nonce, so two processes with the same boot counter have different keys.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct BootId {
    /// The number of the boot.
    pub counter: u64,
    /// SubjectPublicKeyInfo of the boot's signing key.
    pub key: Bytes,
}

impl BootId {
    /// Returns the ID of the boot whose keys `statement` certifies.
    pub fn of(statement: &v1::BootKeys) -> Self {
        Self {
            counter: statement.boot_counter,
            key: statement.signing_key.clone(),
        }
    }
}

/// A node's report of how far the replicated log has advanced.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct LogReport {
    /// The highest term that the node knows of.
    pub term: u64,
    /// The Raft term and index at the end of the most advanced log that the reporting node knows of, or `None` before
    /// the first log entry.
    pub last: Option<(u64, u64)>,
    /// Whether the reporting node itself takes part in Raft. The claim counts only with a further check. When the
    /// reporting node booted, the others told it a log position, and its log or the asking node's log must have reached
    /// that position.
    pub admitted: bool,
}

/// Builds this node's signed answer to another node that has just started. That node must learn this node's log
/// position, `report`, before it may take part in Raft. The signature also covers the nonces of both boots: this node's
/// (`own_boot`) and the other's (`asker`).
pub fn answer<E>(
    signer: &Signer,
    own_boot: &v1::BootKeys,
    asker: &v1::BootKeys,
    report: &LogReport,
    sign: impl FnOnce(&[u8]) -> Result<[u8; 64], E>,
) -> Result<v1::AdmissionAnswer, E> {
    let signature = sign(&signing_bytes(signer, own_boot, asker, report))?;
    Ok(v1::AdmissionAnswer {
        boot: Some(own_boot.clone()),
        term: report.term,
        last: report.last.map(|(term, index)| v1::LogPlace { term, index }),
        admitted: report.admitted,
        signature: Bytes::copy_from_slice(&signature),
        ..v1::AdmissionAnswer::default()
    })
}

fn signing_bytes(signer: &Signer, own_boot: &v1::BootKeys, asker: &v1::BootKeys, report: &LogReport) -> Vec<u8> {
    // The node index fits into a `u16`, because the statement was checked.
    let node = u16::try_from(asker.node).unwrap_or(u16::MAX);
    let asker = (node, asker.boot_counter, asker.signing_key.as_ref());
    signer.admission(&own_boot.signing_key, asker, report.term, report.last, report.admitted)
}

/// The reason why a booting node rejects another node's report of its log position.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum BadAnswer {
    /// The answer's boot statement is missing, is invalid, or belongs to another node than the one that was asked.
    #[error("the answer carries no boot statement of the node that was asked")]
    Boot,
    /// Another node's answer about its log position claims a higher Raft term than elections can have reached.
    #[error("the answer claims a term that elections cannot have reached")]
    Term,
    /// The answer to a booting node has an invalid signature. Either the answering node's boot did not make it, or it
    /// was made for a different boot than the one that asked.
    #[error("the answer is not signed for this boot")]
    Signature,
}

/// The reports of the other nodes' log positions that a booting node has collected. It needs enough of them before it
/// may join consensus.
pub struct Admission {
    own_boot: v1::BootKeys,
    threshold: usize,
    reports: BTreeMap<u16, Option<LogReport>>,
    /// The nodes that operators have declared lost.
    lost: BTreeSet<u16>,
    /// The nodes that have applied other entries than this one. See [`Self::record_difference`].
    differing: BTreeMap<u16, Option<u64>>,
    /// The nodes of which a fenced boot has shown another log, each with an index at which it differs.
    fenced_differing: BTreeMap<u16, u64>,
}

impl Admission {
    /// Starts collecting the other nodes' positions in the replicated log, which this node needs after a boot before it
    /// may take part in Raft. `own_boot` is its boot statement.
    pub fn new(roster: &Roster, own_boot: v1::BootKeys) -> Self {
        let others = roster.nodes.iter().map(|node| node.index);
        let reports = others
            .filter(|node| u32::from(*node) != own_boot.node)
            .map(|node| (node, None));
        Self {
            threshold: roster.threshold.into(),
            reports: reports.collect(),
            lost: BTreeSet::new(),
            differing: BTreeMap::new(),
            fenced_differing: BTreeMap::new(),
            own_boot,
        }
    }

    /// Returns the nodes that have not yet reported their log position to this booting node, except those that
    /// operators have declared lost, and those with another history.
    pub fn missing(&self) -> Vec<u16> {
        let missing = self.reports.iter().filter(|(_, report)| report.is_none());
        missing
            .map(|(node, _)| *node)
            .filter(|node| !self.lost.contains(node) && !self.differing.contains_key(node))
            .collect()
    }

    /// Sets the nodes for whose answers this boot does not wait, because operators have declared them lost.
    pub fn set_lost(&mut self, lost: BTreeSet<u16>) {
        self.lost = lost;
    }

    /// Records that the log of `node` differs from this node's at `index`. Its position says nothing about this history, so
    /// it does not count. `index` is `None` if that node is outvoted, so that it cannot help to outvote this one.
    pub fn record_difference(&mut self, node: u16, index: Option<u64>) {
        if let Some(report) = self.reports.get_mut(&node) {
            *report = None;
            self.differing.insert(node, index);
        }
    }

    /// Records that the log of a fenced boot of `node` differs at `index`. That can freeze this node, but it does not end the
    /// wait for the newest boot, which may have entries that no other node has.
    pub fn record_fenced_difference(&mut self, node: u16, index: u64) {
        self.fenced_differing.insert(node, index);
    }

    /// Returns an index for each node that contradicts this node's log, and is not outvoted.
    fn contradictions(&self) -> impl Iterator<Item = u64> + Clone {
        let is_awaited = |node| self.reports.get(node) == Some(&None) && !self.differing.contains_key(node);
        let fenced = self.fenced_differing.iter().filter(move |(node, _)| is_awaited(*node));
        self.differing
            .values()
            .flatten()
            .chain(fenced.map(|(_, index)| index))
            .copied()
    }

    /// Returns the nodes whose logs differ from this node's.
    pub fn differing(&self) -> Vec<u16> {
        self.differing.keys().copied().collect()
    }

    /// Returns whether a node that is not outvoted has another log.
    pub fn is_disputed(&self) -> bool {
        self.contradictions().next().is_some()
    }

    /// Returns an index at which t nodes contradict this node's log, if they do. If it `was_outvoted` before this boot, one is
    /// enough, because the others may have been restored to a time before the difference.
    pub fn contradicted_index(&self, was_outvoted: bool) -> Option<u64> {
        let indices = self.contradictions();
        indices
            .clone()
            .max()
            .filter(|_| was_outvoted || indices.count() >= self.threshold)
    }

    /// Returns the nodes that may have another history: those that differ, and those that operators have declared lost
    /// before they answered.
    pub fn unmatched(&self) -> BTreeSet<u16> {
        let skipped = self.lost.iter().filter(|node| self.reports.get(node) == Some(&None));
        skipped.chain(self.differing.keys()).copied().collect()
    }

    /// Verifies and records the answer in which the node `from` reports its Raft term and log position to this booting
    /// node. The connection has already authenticated `from`. Terms up to `term_max` are accepted.
    ///
    /// # Errors
    /// [`BadAnswer`]; nothing was recorded.
    pub fn record_answer(
        &mut self,
        from: u16,
        answer: &v1::AdmissionAnswer,
        term_max: u64,
        roster: &Roster,
        provider: &dyn Provider,
    ) -> Result<(), BadAnswer> {
        let statement = answer.boot.as_ref().ok_or(BadAnswer::Boot)?;
        let (node, boot) = check_boot(roster, provider, statement).ok_or(BadAnswer::Boot)?;
        let slot = self
            .reports
            .get_mut(&from)
            .filter(|_| node == from)
            .ok_or(BadAnswer::Boot)?;
        let signer = Signer {
            cluster: roster.cluster,
            node,
            boot_counter: boot.counter,
        };
        let report = LogReport {
            term: answer.term,
            last: answer.last.as_ref().map(|last| (last.term, last.index)),
            admitted: answer.admitted,
        };
        let signature = answer.signature.as_ref().try_into().map_err(|_| BadAnswer::Signature)?;
        let message = signing_bytes(&signer, statement, &self.own_boot, &report);
        let verification = provider.p256(&boot.signing_key, &message, &signature);
        #[cfg(feature = "sabotage")]
        let verification = verification.or(if symbolon_sabotage::Bug::AnswerToAnyBoot.on() {
            Ok(())
        } else {
            Err(())
        });
        verification.map_err(|_| BadAnswer::Signature)?;
        if report.term > term_max || report.last.is_some_and(|(term, _)| term > report.term) {
            return Err(BadAnswer::Term);
        }
        self.differing.remove(&from);
        let previous = slot.unwrap_or_default();
        *slot = Some(LogReport {
            term: report.term.max(previous.term),
            last: report.last.max(previous.last),
            admitted: report.admitted,
        });
        Ok(())
    }

    /// Returns the highest Raft term and log position that the other nodes have reported to this booting node. Returns
    /// `None` until enough nodes have answered: all of them, or t of those that take part in consensus.
    ///
    /// t answers are enough. Anything that this node acknowledged or promised before it booted counted only together
    /// with t − 1 other nodes. Any t of the n − 1 = t + (t − 2) other nodes include one of those.
    pub fn verdict(&self) -> Option<LogReport> {
        let reports = self.reports.values().flatten();
        let admitted_count = reports.clone().filter(|report| report.admitted).count();
        let needed = self.threshold;
        #[cfg(feature = "sabotage")]
        let needed = if symbolon_sabotage::Bug::OneAnswerIsEnough.on() {
            1
        } else {
            needed
        };
        // Even if operators have declared nodes lost, t nodes must know of one another.
        let is_too_few = reports.clone().count() + 1 < self.threshold;
        if is_too_few || !self.missing().is_empty() && admitted_count < needed {
            return None;
        }
        let furthest = reports.fold(LogReport::default(), |furthest, report| LogReport {
            term: furthest.term.max(report.term),
            last: furthest.last.max(report.last),
            admitted: true,
        });
        Some(furthest)
    }
}
