//! The state machine, which applies one log entry at a time and returns its outcome and effects.

use crate::clock::{Clock, ClockQuorum, agreed_clock_time};
use crate::commands::{ApplyError, LogPosition};
use crate::entry::{Entry, Kind};
use crate::keys;
use crate::records::{Boot, Level, PrincipalUse};
use crate::rosters::{self, Successor};
use crate::sealing_sessions;
use crate::view::{Fault, Records, View, load, store};
use crate::{certificates, identity, levels, lost, operators, policies, query};
use bytes::Bytes;
use prost::Message;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use symbolon_crypto::Hash;
use symbolon_crypto::provider::Provider;
use symbolon_crypto::sign::{Ed25519VerifyingKey, VerifyingKey};
use symbolon_policy::PolicySet;
use symbolon_wire::epochs::Epochs;
use symbolon_wire::ids::{PrincipalId, SecretId};
use symbolon_wire::limits::SIGNATURES_MAX;
use symbolon_wire::operators::Operators;
use symbolon_wire::roster::Roster;
use symbolon_wire::statements::Signer;
use symbolon_wire::v1;

/// The maximum number of expired records that are dropped each time a log entry advances log time. The limit keeps any
/// one entry from taking long to apply.
const EXPIRED_PER_TICK_MAX: usize = 16_384;
/// The number of keys that one scan of the expiry index reads. That index lists records of the replicated state by
/// expiry time.
const EXPIRY_PAGE_SIZE: usize = 64;

/// The public keys and feature level of a node's current boot.
#[derive(Debug, Clone)]
pub struct BootView {
    /// The boot counter.
    pub counter: u64,
    /// The public key that verifies this boot's signed statements: about its log position, its clock, the fragments
    /// that it has confirmed, and its batches of replies.
    pub signing_key: VerifyingKey,
    /// The node's key in TLS connections.
    pub tls_key: VerifyingKey,
    /// The public key that verifies this boot's signatures on checkpoints of audit logs, both its own and other nodes'.
    /// It is `None` if the node announced an invalid key, and no such signature is accepted then.
    pub checkpoint_key: Option<Ed25519VerifyingKey>,
    /// The highest feature level that the node's build supports.
    pub feature_level: u32,
}

/// Follow-up work that a node must do after it has applied an entry of the replicated log, besides writing the entry's
/// records.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Effect {
    /// A secret version was written. This node must decrypt and verify its own fragment, and then confirm that it is
    /// valid.
    Dealt {
        /// The id and record of the sealing session, which a replay of the log may drop before the fragment is opened.
        session: Option<(Hash, Bytes)>,
        /// The log index of the write.
        index: u64,
        /// The secret that was written.
        secret: SecretId,
        /// The new version.
        version: u64,
    },
    /// A node confirmed that it holds valid fragments.
    Confirmed,
    /// A node reported that its fragment of a secret version is unusable, and the report proved correct.
    Complained {
        /// The id of the affected secret.
        secret: SecretId,
        /// The version of the secret whose fragment a node has reported as unusable.
        version: u64,
    },
    /// A node reported its fragment as unusable, but the fragment is valid.
    FalseComplaint {
        /// The index of the node that falsely complained that its fragment is invalid.
        node: u16,
        /// The log index of the dealing that contains the fragment about which the node complained.
        index: u64,
    },
    /// Versions of a secret were deleted or undeleted.
    Deleted {
        /// The id of the secret whose versions were deleted or undeleted.
        secret: SecretId,
    },
    /// Metadata or settings of a secret were changed.
    Metadata {
        /// The id of the affected secret.
        secret: SecretId,
    },
    /// A version of a secret was destroyed. The node must erase any data of that version that it keeps outside the
    /// replicated state.
    Destroyed {
        /// The id of the affected secret.
        secret: SecretId,
        /// The number of the destroyed version.
        version: u64,
    },
    /// The audit log entry for a change of a secret. The node completes it and appends it to its own audit log.
    Audited(Box<v1::AuditLeaf>),
    /// An approver has approved or refused access requests of a principal.
    Settled {
        /// The id of the principal whose access was approved or refused.
        holder: Bytes,
        /// The actions and paths that were approved or refused.
        what: Vec<v1::Approved>,
        /// Whether the approver refused the requested access instead of approving it.
        refused: bool,
    },
    /// A change to report to the watchers of a secret. Other effects say what the node itself must do.
    Changed(v1::Change),
    /// The policy set was replaced.
    Policies,
    /// The operators were changed.
    Operators,
    /// A principal was registered, removed or given other keys.
    Principals,
    /// Operators added, changed or removed an OIDC issuer.
    Issuers,
    /// Operators changed the signing keys or the audiences of tokens, or a command revoked a certificate.
    Authorities,
    /// A node reported the keys of an OIDC issuer.
    IssuerKeys,
    /// Operators allowed the cluster to go on without its lost nodes. A booting node no longer waits for them to report
    /// their log positions before it takes part.
    WentOn,
    /// Operators recorded gaps in audit logs, or confirmed the steps after a restore.
    RestoreRecorded,
    /// Operators declared a node permanently lost.
    Lost {
        /// The index of the node that operators declared permanently lost.
        node: u16,
    },
    /// The next roster was signed, by operators or by one of its nodes.
    Successor,
    /// The next roster has become the current one.
    Succeeded,
    /// A node booted.
    Booted {
        /// The index of the node that booted.
        node: u16,
        /// The node's new boot counter.
        counter: u64,
    },
    /// The feature level rose.
    FeatureLevel {
        /// The cluster's new feature level.
        level: u32,
    },
    /// The applied log entry instructs every node to take a snapshot at its index.
    SnapshotMark,
    /// A node's audit log was anchored.
    AuditAnchored {
        /// The index of the node whose audit log was anchored.
        node: u16,
        /// Number of leaves that the anchor covers.
        size: u64,
    },
    /// A node signed an audit log that contradicts its anchor.
    AuditForked {
        /// The index of the node whose audit log is forked.
        node: u16,
    },
}

/// The result of applying one entry of the replicated log: the reply to its proposer, and the effects on which the node
/// must act.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Applied {
    /// The reply to the proposer.
    pub outcome: v1::Outcome,
    /// The effects that this node must act on.
    pub effects: Vec<Effect>,
}

/// The state machine that applies the entries of the replicated log. This struct holds only the in-memory state, all of
/// which is derived from stored records.
#[derive(Clone)]
pub struct Machine {
    pub(crate) roster: Arc<Roster>,
    pub(crate) operators: Arc<Operators>,
    pub(crate) epochs: Arc<Epochs>,
    pub(crate) provider: Arc<dyn Provider>,
    pub(crate) policies: Arc<PolicySet>,
    pub(crate) policy_version: u64,
    pub(crate) level: u32,
    pub(crate) boots: BTreeMap<u16, BootView>,
    pub(crate) lost: BTreeSet<u16>,
    /// The proposed next roster, while not all of its nodes have signed it.
    pub(crate) successor: Option<Successor>,
    /// The time on which t nodes' clocks last agreed, in ms since 1970. Unlike log time, it can decrease.
    clocks_ms: Option<u64>,
    /// The position up to which expired records have been deleted, as a key of the index that sorts records by expiry
    /// time. No new record appears before it, because new records expire after the current log time.
    expired_up_to: Option<Vec<u8>>,
}

impl Machine {
    /// Writes the initial records of a new cluster's replicated state, from its genesis roster.
    pub fn genesis(records: &mut dyn Records, roster: &Roster) {
        Clock::genesis(roster).write(records);
        store(records, keys::level(), &Level { level: 1 });
        identity::genesis(records, roster);
    }

    /// Loads the state machine's in-memory state from records.
    pub fn load(view: &(impl View + ?Sized), epochs: Arc<Epochs>, provider: Arc<dyn Provider>) -> Result<Self, Fault> {
        let (policy_version, policies) = policies::current(view)?;
        let initial_operators = epochs.rosters().operators().clone();
        let (epochs, successor) = rosters::load(view, epochs, provider.as_ref())?;
        let roster = Arc::clone(&epochs.newest().roster);
        let mut boots = BTreeMap::new();
        for node in &roster.nodes {
            if let Some(statement) = query::newest_boot(view, node.index)? {
                let boot = boot_view(&statement).ok_or(Fault::InvariantViolated {
                    rule: "logged boot keys parse",
                })?;
                boots.insert(node.index, boot);
            }
        }
        Ok(Self {
            lost: lost::load(view, &roster)?,
            operators: Arc::new(operators::current(view, initial_operators)?),
            roster,
            successor,
            epochs,
            provider,
            policies,
            policy_version,
            level: check_level_supported(query::feature_level(view)?)?,
            boots,
            clocks_ms: None,
            expired_up_to: None,
        })
    }

    /// Returns the current operators.
    pub fn operators(&self) -> &Arc<Operators> {
        &self.operators
    }

    /// Returns the current policies, compiled.
    pub fn policies(&self) -> &Arc<PolicySet> {
        &self.policies
    }

    /// Returns the version of the current policies.
    pub fn policy_version(&self) -> u64 {
        self.policy_version
    }

    /// Returns the current feature level.
    pub fn level(&self) -> u32 {
        self.level
    }

    /// Returns the keys of each node's current boot.
    pub fn boots(&self) -> &BTreeMap<u16, BootView> {
        &self.boots
    }

    /// Returns all epochs, up to and including the current one.
    pub fn epochs(&self) -> &Arc<Epochs> {
        &self.epochs
    }

    /// Returns the nodes that operators declared lost.
    pub fn lost(&self) -> &BTreeSet<u16> {
        &self.lost
    }

    /// Returns the time on which t nodes' clocks last agreed, according to the log. Returns `None` until this process
    /// has applied a log entry with such an agreement.
    ///
    /// Log time never decreases, so it is ahead of this value after fast clocks have been corrected.
    pub fn clocks_ms(&self) -> Option<u64> {
        self.clocks_ms
    }

    /// Applies one entry. An entry that fails a check is a no-op with an outcome that says why.
    pub fn apply(&mut self, records: &mut dyn Records, entry: &Entry) -> Result<Applied, Fault> {
        let now_ms = Clock::read(records)?.log_time_ms();
        let payload = entry.payload.clone();
        let effects = match Kind::from_number(entry.kind) {
            Some(Kind::Command) => {
                let position = LogPosition {
                    index: entry.index,
                    chain: &entry.chain,
                    now_ms,
                };
                let (mut outcome, effects) = self.apply_command(records, position, payload)?;
                if !outcome.repeated {
                    outcome.index = entry.index;
                }
                return Ok(Applied { outcome, effects });
            }
            Some(Kind::BootKeys) => {
                self.decode_and_apply(payload, |m, msg| m.apply_boot_keys(records, entry.index, &msg))?
            }
            Some(Kind::Ticks) => self.decode_and_apply(payload, |m, msg| m.ticks(records, &msg))?,
            Some(Kind::FragmentOk) => {
                self.decode_and_apply(payload, |m, msg| m.apply_fragment_ok(records, now_ms, &msg))?
            }
            Some(Kind::Complaint) => self.decode_and_apply(payload, |m, msg| m.apply_complaint(records, &msg))?,
            Some(Kind::FeatureLevel) => {
                self.decode_and_apply(payload, |m, msg| m.apply_feature_level(records, &msg))?
            }
            Some(Kind::SnapshotMark) => vec![Effect::SnapshotMark],
            Some(Kind::AuditAnchor) => {
                self.decode_and_apply(payload, |m, msg| m.apply_audit_anchor(records, entry.index, &msg))?
            }
            Some(Kind::IssuerKeys) => self.decode_and_apply(payload, |m, msg| m.apply_issuer_keys(records, &msg))?,
            Some(Kind::Successor) => {
                let Ok(step) = v1::RosterStep::decode(payload) else {
                    return Ok(Applied::default());
                };
                let applied = match self.propose_successor(records, entry.index, step) {
                    Ok(effects) => Applied {
                        effects,
                        ..Applied::default()
                    },
                    Err(ApplyError::Refused(refusal)) => Applied {
                        outcome: refusal.outcome(),
                        ..Applied::default()
                    },
                    Err(ApplyError::Fault(fault)) => return Err(fault),
                };
                return Ok(applied);
            }
            Some(Kind::SuccessorSigned) => self.decode_and_apply(payload, |m, msg| {
                m.apply_successor_signature(records, entry.index, &msg)
            })?,
            None => Vec::new(),
        };
        Ok(Applied {
            outcome: v1::Outcome::default(),
            effects,
        })
    }

    /// Decodes the payload and passes it to `apply`. An entry that does not decode is a no-op.
    fn decode_and_apply<M: Message + Default>(
        &mut self,
        payload: Bytes,
        apply: impl FnOnce(&mut Self, M) -> Result<Vec<Effect>, Fault>,
    ) -> Result<Vec<Effect>, Fault> {
        match M::decode(payload) {
            Ok(message) => apply(self, message),
            Err(_) => Ok(Vec::new()),
        }
    }

    /// Accepts a node's boot keys if its identity key certifies them, the boot counter rises and the node is not lost.
    fn apply_boot_keys(
        &mut self,
        records: &mut dyn Records,
        index: u64,
        statement: &v1::BootKeys,
    ) -> Result<Vec<Effect>, Fault> {
        let Some((node, view)) = check_boot(&self.roster, self.provider.as_ref(), statement) else {
            return Ok(Vec::new());
        };
        let current = self.boots.get(&node);
        let is_stale = current.is_some_and(|current| current.counter >= view.counter);
        #[cfg(feature = "sabotage")]
        let is_stale = is_stale && !symbolon_sabotage::Bug::BootCounterIgnored.on();
        let lost = self.lost.contains(&node);
        #[cfg(feature = "sabotage")]
        let lost = lost && !symbolon_sabotage::Bug::LostNodeBoots.on();
        if is_stale || lost {
            return Ok(Vec::new());
        }
        let counter = view.counter;
        let record = Boot {
            boot_counter: counter,
            statement: statement.encode_to_vec().into(),
            log_index: index,
        };
        store(records, keys::boot(node, counter), &record);
        self.boots.insert(node, view);
        Ok(vec![Effect::Booted { node, counter }])
    }

    fn ticks(&mut self, records: &mut dyn Records, apply_ticks: &v1::Ticks) -> Result<Vec<Effect>, Fault> {
        let mut clock = Clock::read(records)?;
        let mut readings: BTreeMap<u64, v1::Tick> = BTreeMap::new();
        for tick in apply_ticks.ticks.iter().take(SIGNATURES_MAX) {
            // Each reading counts in one entry only.
            if !clock.is_newer(tick) {
                continue;
            }
            let Some(signer) = self.node_signer(tick.node, tick.boot_counter) else {
                continue;
            };
            let statement = signer.tick(tick.sequence, tick.time_ms);
            let is_signed = self.is_signed_by(&signer, &statement, &tick.signature);
            #[cfg(feature = "sabotage")]
            let is_signed = is_signed || symbolon_sabotage::Bug::TickUnsigned.on();
            if is_signed {
                clock.mark_used(tick);
                // Keyed by node: two readings of one node come from one clock.
                let clock_id = u64::from(tick.node);
                #[cfg(feature = "sabotage")]
                let clock_id = if symbolon_sabotage::Bug::ReadingsCountAlone.on() {
                    tick.sequence
                } else {
                    clock_id
                };
                readings.insert(clock_id, tick.clone());
            }
        }

        let remaining_nodes = self.roster.nodes.len() - self.lost.len();
        let quorum = ClockQuorum {
            threshold: self.roster.threshold.into(),
            remaining_nodes: (self.level >= levels::SLOW_LEAPS).then_some(remaining_nodes),
        };
        let mut readings: Vec<v1::Tick> = readings.into_values().collect();
        readings.sort_unstable_by_key(|tick| tick.time_ms);
        clock.advance(quorum, &readings);
        self.clocks_ms = agreed_clock_time(quorum.threshold, &readings).or(self.clocks_ms);
        clock.write(records);
        self.drop_expired(records, clock.log_time_ms())?;
        Ok(Vec::new())
    }

    /// Drops expired records: the outcomes that are kept to recognize retried commands, and writers' sealing sessions
    /// (reusable key exchanges) that have no unconfirmed dealings.
    fn drop_expired(&mut self, records: &mut dyn Records, now_ms: u64) -> Result<(), Fault> {
        let mut dropped = 0;
        while dropped < EXPIRED_PER_TICK_MAX {
            // Start after the last dropped key: the storage engine has to skip each deleted record until it compacts
            // its files, which after minutes of writes takes longer than everything else. Pages are short because most
            // ticks find nothing expired.
            let page = records.scan(&[keys::EXPIRY], self.expired_up_to.as_deref(), EXPIRY_PAGE_SIZE)?;
            let is_full_page = page.len() == EXPIRY_PAGE_SIZE;
            for (expiry_key, _) in page {
                let (time, record) = keys::split_expiry(&expiry_key).ok_or(Fault::Corrupt { kind: keys::EXPIRY })?;
                if time > now_ms {
                    return Ok(());
                }
                drop_record(records, now_ms, record)?;
                records.delete(expiry_key.clone());
                self.expired_up_to = Some(expiry_key);
                dropped += 1;
            }
            if !is_full_page {
                return Ok(());
            }
        }
        Ok(())
    }

    /// Raises the feature level to the one in `message`, if the current boot of every node supports that level. Nodes
    /// that operators have declared lost are ignored.
    fn apply_feature_level(
        &mut self,
        records: &mut dyn Records,
        message: &v1::FeatureLevel,
    ) -> Result<Vec<Effect>, Fault> {
        let level = message.level;
        let supported = |node: u16| self.boots.get(&node).is_some_and(|boot| boot.feature_level >= level);
        let mut remaining_nodes = self
            .roster
            .indices()
            .into_iter()
            .filter(|node| !self.lost.contains(node));
        let all_support = remaining_nodes.all(supported);
        #[cfg(feature = "sabotage")]
        let all_support = all_support
            || symbolon_sabotage::Bug::LevelTooEarly.on()
            || symbolon_sabotage::Bug::LevelByMajority.on() && {
                let supporting = self.roster.nodes.iter().filter(|node| supported(node.index));
                supporting.count() >= usize::from(self.roster.threshold)
            };
        if !all_support || level <= query::feature_level(records)? {
            return Ok(Vec::new());
        }
        self.level = check_level_supported(level)?;
        let new_levels = query::feature_level(records)? + 1..=level;
        if new_levels.contains(&levels::REPAIRED_NAMES) {
            crate::identity::repair_names(records, self.roster.first_tenant)?;
        }
        if new_levels.contains(&levels::LASTING_REVOCATIONS) {
            certificates::mark_lists_changed(records)?;
        }
        store(records, keys::level(), &Level { level });
        Ok(vec![Effect::FeatureLevel { level }])
    }
}

/// Returns `cluster_level`, the cluster's feature level, or fails if this build does not support it. Such a build would
/// apply later log entries differently from all other nodes.
fn check_level_supported(cluster_level: u32) -> Result<u32, Fault> {
    let supported_level = levels::max_supported();
    if cluster_level > supported_level {
        return Err(Fault::NewerLevel {
            in_force: cluster_level,
            known: supported_level,
        });
    }
    Ok(cluster_level)
}

fn drop_record(records: &mut dyn Records, now_ms: u64, record: &[u8]) -> Result<(), Fault> {
    match record.split_first() {
        Some((&keys::COMMAND_OUTCOME, rest)) => {
            let id = rest.get(..16).and_then(|id| PrincipalId::parse(id).ok());
            let key = keys::principal_use(id.ok_or(Fault::Corrupt { kind: keys::EXPIRY })?);
            let mut usage: PrincipalUse = load(records, &key)?.unwrap_or_default();
            usage.live_commands = usage.live_commands.saturating_sub(1);
            store(records, key, &usage);
            records.delete(record.to_vec());
            Ok(())
        }
        Some((&keys::SESSION, id)) => {
            let id = Hash::try_from(id).map_err(|_| Fault::Corrupt { kind: keys::EXPIRY })?;
            sealing_sessions::drop_session(records, now_ms, &id)
        }
        Some((&keys::CERTIFICATE, _)) => certificates::drop_expired(records, now_ms, record),
        _ => Err(Fault::Corrupt { kind: keys::EXPIRY }),
    }
}

/// Verifies a boot statement, in which a node announces the keys of a new boot. Both the node's identity key and the
/// boot's signing key must have signed it. Returns the node's index and the announced keys, or `None` if it is invalid.
pub fn check_boot(roster: &Roster, provider: &dyn Provider, statement: &v1::BootKeys) -> Option<(u16, BootView)> {
    let node = u16::try_from(statement.node).ok()?;
    let member = roster.node(node)?;
    if statement.roster_hash != roster.hash.as_slice() {
        return None;
    }
    let signer = Signer {
        cluster: roster.cluster,
        node,
        boot_counter: statement.boot_counter,
    };
    let message = signer.boot(
        &roster.hash,
        &statement.signing_key,
        &statement.tls_key,
        &statement.checkpoint_key,
    );
    let signature = statement.signature.as_ref().try_into().ok()?;
    provider.p256(&member.identity, &message, &signature).ok()?;
    let view = boot_view(statement)?;
    let signature = statement.feature_signature.as_ref().try_into().ok()?;
    provider
        .p256(&view.signing_key, &signer.feature(statement.feature_level), &signature)
        .ok()?;
    Some((node, view))
}

fn boot_view(statement: &v1::BootKeys) -> Option<BootView> {
    let checkpoint_key = <[u8; 32]>::try_from(statement.checkpoint_key.as_ref()).ok()?;
    Some(BootView {
        counter: statement.boot_counter,
        signing_key: VerifyingKey::parse(&statement.signing_key).ok()?,
        tls_key: VerifyingKey::parse(&statement.tls_key).ok()?,
        checkpoint_key: Ed25519VerifyingKey::from_bytes(&checkpoint_key).ok(),
        feature_level: statement.feature_level,
    })
}
