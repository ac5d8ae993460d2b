//! Roster changes. A member signs the next roster with its HSM token, and restarts once that roster takes effect. The
//! boot continues across this restart (docs/contributing/design/boot-and-restore.md).

use crate::changes::Changes;
use crate::machine::ViewAdapter;
use crate::member::{Boot, Member, error};
use crate::requests::Client;
use crate::start::StartError;
use crate::submit;
use bytes::Bytes;
use prost::Message;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;
use symbolon_consensus::{Durability, TermAndLogEnd};
use symbolon_crypto::provider::{AwsLc, Provider};
use symbolon_crypto::sign::Sign;
use symbolon_state::entry::Kind;
use symbolon_state::{Clock, levels};
use symbolon_store::{LocalOp, Store};
use symbolon_wire::Code;
use symbolon_wire::roster::{Node, Roster};
use symbolon_wire::rosters::Rosters;
use symbolon_wire::statements::{roster_hash, roster_signature};
use symbolon_wire::v1;

/// The key of the local record that stores the roster changes that other nodes have sent. This node's replicated state
/// may not contain them.
const LEARNED_ROSTERS_KEY: &[u8] = &[0x0d];
/// The delay before a node restarts under a new roster. It lets the other nodes learn that the roster's last signature
/// is committed before this node's Raft heartbeats stop.
const HANDOVER_DELAY: Duration = Duration::from_millis(250);
/// How often this node checks whether other nodes have sent it a later roster.
const POLL_INTERVAL: Duration = Duration::from_millis(200);
/// How long a roster proposal waits for clock readings from the nodes that remain in the new roster. A live node sends
/// one reading every second.
const LIVENESS_TIMEOUT: Duration = Duration::from_secs(4);

/// The in-memory state that is carried over when the node's core service restarts for a new roster. The process keeps
/// running, so the boot stays the same.
pub struct Handover {
    /// The Raft term and log position that the other nodes reported when this node booted, or `None` if they have not
    /// reported yet.
    pub(crate) reported_log_position: Option<TermAndLogEnd>,
    /// The recent changes to secrets, from which watches are answered, and the log index up to which they are complete.
    pub(crate) changes: (Arc<Changes>, u64),
    /// The sequence number of this node's last signed clock reading. Log time is derived from such readings.
    pub(crate) reading_sequence: u64,
    /// When this boot began to serve, if it has. The gap of a rollback ends there.
    pub(crate) serving_since_ms: Option<u64>,
}

/// Returns all rosters that a store knows of: those in its state, and those that other nodes have sent. `initial` are the
/// rosters that the cluster started with.
///
/// # Errors
/// [`StartError::Store`] or [`StartError::State`].
pub fn known_rosters(store: &Store, initial: &Rosters) -> Result<Rosters, StartError> {
    let logged = symbolon_state::rosters::steps(&ViewAdapter::new(&store.reader()))?;
    let learned = store.local().get(LEARNED_ROSTERS_KEY)?;
    let learned = learned
        .and_then(|bytes| v1::RostersReply::decode(bytes).ok())
        .unwrap_or_default();
    let mut rosters = initial.clone();
    for step in logged.iter().chain(&learned.steps) {
        // A step is skipped if it is already known, or if not all nodes have signed it.
        let _ = rosters.follow(step, &AwsLc);
    }
    Ok(rosters)
}

/// Stores the roster changes in `steps`, which other nodes have sent, if they extend `rosters`. Returns whether they
/// do.
///
/// # Errors
/// [`StartError::Store`].
pub async fn store_learned_rosters(
    store: &Store,
    rosters: &Rosters,
    steps: &[v1::RosterStep],
) -> Result<bool, StartError> {
    let mut extended = rosters.clone();
    for step in steps {
        let _ = extended.follow(step, &AwsLc);
    }
    if extended.newest().version == rosters.newest().version {
        return Ok(false);
    }
    let reply = v1::RostersReply {
        steps: extended.steps().to_vec(),
        successor: None,
    };
    let record = vec![LocalOp::Put(LEARNED_ROSTERS_KEY.to_vec(), reply.encode_to_vec().into())];
    store.local().write_from_reserve(record, Durability::Synced).await?;
    Ok(true)
}

/// Proposes the next roster to the log, after checking the operators' signatures and that enough of the remaining nodes
/// are live.
pub(crate) async fn propose(
    member: &Arc<Member>,
    client: &Client,
    mut step: v1::RosterStep,
) -> Result<v1::Submitted, v1::Error> {
    submit::require_registered(member, client)?;
    submit::require_feature_level(member, levels::SUCCESSION)?;
    if is_logged(member, &step) {
        return Ok(v1::Submitted {
            index: member.published.load().applied,
            repeated: true,
            outcome: Some(v1::Outcome::default()),
            ..v1::Submitted::default()
        });
    }

    let next = member.rosters.successor(&step, member.provider.as_ref());
    let next = next.map_err(|invalid| error(Code::Conflict, invalid.to_string(), "symbolon status"))?;
    if next.created_ms < crate::known_loss::trusted_loss_ms(member)? {
        let message = "this change of nodes is from before the cluster was restored";
        return Err(error(Code::Conflict, message, "create it again"));
    }
    let pending = member.published.load().successor.clone();
    if pending.is_some_and(|pending| next.created_ms <= pending.roster.created_ms) {
        let message = "a later roster waits for its nodes already";
        return Err(error(Code::Conflict, message, "symbolon status"));
    }
    if let Some(roster) = &mut step.roster {
        // Nodes add their signatures through the log. Any that the sender has put here would only take space.
        roster.nodes.clear();
    }
    await_staying_nodes(member, &next).await?;

    let submitted = submit::propose(member, Kind::Successor, step.encode_to_vec().into()).await?;
    submit::successful_outcome(&submitted)?;
    Ok(submitted)
}

/// Returns whether the roster in `step` is already the current one, or is waiting for its nodes' signatures. This
/// happens when a sender retries because it missed the first response.
fn is_logged(member: &Member, step: &v1::RosterStep) -> bool {
    let hash = step.roster.as_ref().map(|roster| roster_hash(&roster.body));
    let pending_hash = member.published.load().successor.as_ref().map(|next| next.roster.hash);
    hash.is_some() && (hash == Some(member.roster.hash) || hash == pending_hash)
}

/// Checks that t of the nodes that remain in the proposed roster `next` are running. It waits for new clock readings
/// from them in the replicated log, and fails if those do not arrive.
///
/// This way, operators learn of a wrong node number immediately. The state machine does not depend on this check: see
/// `symbolon_state::rosters`.
async fn await_staying_nodes(member: &Member, next: &Roster) -> Result<(), v1::Error> {
    let readings = || {
        let clock = Clock::read(&ViewAdapter::new(&member.store.reader()));
        clock
            .map(|clock| clock.readings().to_vec())
            .map_err(crate::release::unreadable_state_error)
    };
    let before = readings()?;
    let mut staying = member.roster.indices();
    staying.retain(|node| next.node(*node).is_some());
    let needed = usize::from(member.roster.threshold);
    let deadline = tokio::time::Instant::now() + LIVENESS_TIMEOUT;
    loop {
        let mut fresh = readings()?;
        fresh.retain(|reading| !before.contains(reading));
        let (live, silent): (Vec<u16>, Vec<u16>) = staying
            .iter()
            .partition(|node| fresh.iter().any(|reading| reading.node == u32::from(**node)));
        // If fewer than t nodes remain at all, the state machine rejects the roster and reports the reason.
        if live.len() >= needed || silent.is_empty() {
            return Ok(());
        }
        if tokio::time::Instant::now() >= deadline {
            let silent: Vec<String> = silent.iter().map(u16::to_string).collect();
            let message = format!(
                "this change would leave too few working nodes: {needed} must stay, but node {} is down",
                silent.join(" and ")
            );
            let next_step = "nothing was changed; check the node number with symbolon status";
            return Err(error(Code::Conflict, message, next_step));
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

/// Appends a joining node's signature on the next roster to the replicated log. Anybody may submit the signature, so it
/// is verified first.
pub(crate) async fn submit_signature(
    member: &Arc<Member>,
    signed: v1::SuccessorSigned,
) -> Result<v1::Reported, v1::Error> {
    let next = member.published.load().successor.clone();
    let next = next.filter(|next| next.roster.version == signed.version);
    let (Some(next), Some(signature)) = (next, &signed.signature) else {
        let message = format!("no roster {} waits for signatures", signed.version);
        return Err(error(Code::Conflict, message, "symbolon status"));
    };
    if !member.unregistered_denial_limit.take(0) {
        let message = "too many signatures are being submitted at the same time";
        return Err(error(Code::Overloaded, message, "try again after a pause"));
    }
    if !next.is_signed_by(signature, member.provider.as_ref()) {
        let message = format!(
            "this is not a valid signature of node {} on roster {}",
            signature.node, signed.version
        );
        return Err(error(Code::BadSignature, message, ""));
    }
    // Such a node would enter the roster, and then fail to apply the log. Builds below this level do not state theirs.
    let level = member.published.load().feature_level;
    if level >= levels::RESTORES && signed.build_level < level {
        let message = format!(
            "the build of node {} does not support feature level {level}, which is active: install the version that the \
             other nodes run, and start it again",
            signature.node
        );
        tracing::warn!("{message}");
        return Err(error(Code::UnknownVersion, message, ""));
    }
    if next
        .missing_signers()
        .iter()
        .any(|node| u32::from(*node) == signature.node)
    {
        submit::propose(member, Kind::SuccessorSigned, signed.encode_to_vec().into()).await?;
    }
    Ok(v1::Reported {})
}

/// Signs the next roster, if it describes this node correctly and the node has not signed yet.
async fn sign(member: &Arc<Member>) -> Result<(), String> {
    let Some(next) = member.published.load().successor.clone() else {
        return Ok(());
    };
    let next_entry = next
        .roster
        .node(member.node)
        .filter(|_| next.missing_signers().contains(&member.node));
    let Some(next_entry) = next_entry else { return Ok(()) };
    let current_entry = member.roster.node(member.node);
    if !current_entry.is_some_and(|current_entry| is_same_except_address(current_entry, next_entry)) {
        return Err("it names other keys or another region for this node".to_owned());
    }
    if current_entry.is_some_and(|current_entry| current_entry.address != next_entry.address)
        && next_entry.address != member.address
    {
        return Err(format!(
            "it gives this node the address {}, but the node is at {}",
            next_entry.address, member.address
        ));
    }
    let Ok(signature) = member.identity.sign(&roster_signature(&next.roster.hash)) else {
        return Err("the HSM token failed to sign".to_owned());
    };
    let signed = v1::SuccessorSigned {
        version: next.roster.version,
        build_level: levels::max_supported(),
        signature: Some(v1::NodeSignature {
            node: member.node.into(),
            signature: Bytes::copy_from_slice(&signature),
        }),
    };
    let logged = submit::propose(member, Kind::SuccessorSigned, signed.encode_to_vec().into()).await;
    logged.map(drop).map_err(|refusal| refusal.message)
}

/// Returns whether two roster entries have the same keys and region. Only the address may change.
fn is_same_except_address(current: &Node, next: &Node) -> bool {
    (&current.identity, &current.sealing_key, &current.region) == (&next.identity, &next.sealing_key, &next.region)
}

/// Returns whether `steps` continue with a roster from before a loss that this node has served after. Its log would have that
/// roster if it had survived, and no command would apply under a roster that the log lacks.
fn is_from_lost_history(member: &Member, steps: &[v1::RosterStep]) -> bool {
    // The task that maintains these records logs a fault.
    let loss_ms = crate::known_loss::trusted_loss_ms(member).ok();
    let is_lost = |step: &v1::RosterStep| {
        let next = member.rosters.successor(step, member.provider.as_ref());
        next.is_ok_and(|next| Some(next.created_ms) < loss_ms) && !is_logged(member, step)
    };
    !member.is_rejoining() && steps.iter().any(is_lost)
}

/// Watches for proposed rosters, and signs each on behalf of this node. Once a newer roster takes effect, returns
/// [`StartError::RosterChanged`], so that the node restarts under it.
pub(crate) async fn watch(member: &Arc<Member>) -> StartError {
    let mut interval = tokio::time::interval(POLL_INTERVAL);
    let own_version = member.roster.version;
    let (mut last_result, mut has_warned) = (Ok(()), false);
    loop {
        interval.tick().await;
        let published = member.published.load_full();
        if published.roster_version.is_some_and(|version| version > own_version) {
            tokio::time::sleep(HANDOVER_DELAY).await;
            return StartError::RosterChanged;
        }
        let result = sign(member).await;
        if let Err(why) = &result
            && result != last_result
        {
            tracing::warn!(why, "this node has not signed the next roster");
        }
        last_result = result;
        let steps = member.peers.take_roster_steps();
        if steps.is_empty() {
            continue;
        }
        if is_from_lost_history(member, &steps) {
            if !std::mem::replace(&mut has_warned, true) {
                tracing::warn!(
                    "a node has a change of nodes that the restore has lost; restore it from an older backup"
                );
            }
            continue;
        }
        match store_learned_rosters(&member.store, &member.rosters, &steps).await {
            Ok(true) => return StartError::RosterChanged,
            Ok(false) => {}
            Err(fault) => return fault,
        }
    }
}

impl Member {
    /// Stops this `Member`, and returns what is needed to start a new one under the newest roster, within the same
    /// process.
    ///
    /// # Errors
    /// [`StartError`].
    pub async fn hand_over(&self) -> Result<(Rosters, Boot, Handover), StartError> {
        self.stop().await;
        let rosters = known_rosters(&self.store, &self.rosters)?;
        if rosters.newest().node(self.node).is_none() {
            return Err(StartError::Replaced);
        }
        self.forget_replaced_peers(rosters.newest()).await;
        let boot = self.boot.for_roster(rosters.newest(), self.identity.as_ref())?;
        let handover = Handover {
            reported_log_position: self.consensus.vote_floor(),
            changes: (Arc::clone(&self.changes), self.published.load().applied),
            reading_sequence: self.reading_sequence.load(Ordering::Relaxed),
            serving_since_ms: *self.restore.serving_since_ms.lock(),
        };
        Ok((rosters, boot, handover))
    }
}

impl Boot {
    /// Returns a copy of this boot whose boot statement is signed for `roster`. The boot's keys stay the same.
    /// `identity` is the node's identity key.
    fn for_roster(&self, roster: &symbolon_wire::roster::Roster, identity: &dyn Sign) -> Result<Self, StartError> {
        let statement = &self.statement;
        let signed = self.signer.boot(
            &roster.hash,
            &statement.signing_key,
            &statement.tls_key,
            &statement.checkpoint_key,
        );
        let signature = identity.sign(&signed).map_err(|_| StartError::Sign)?;
        Ok(Self {
            signer: self.signer,
            own_key: self.own_key.clone(),
            signing: Arc::clone(&self.signing),
            checkpoint: Arc::clone(&self.checkpoint),
            statement: v1::BootKeys {
                roster_hash: Bytes::copy_from_slice(&roster.hash),
                signature: Bytes::copy_from_slice(&signature),
                ..statement.clone()
            },
        })
    }
}

/// Verifies a boot statement (a boot's certified public keys) against the roster that it names. Returns the node's
/// index and the boot's keys.
pub(crate) fn check_boot(
    rosters: &Rosters,
    provider: &dyn Provider,
    statement: &v1::BootKeys,
) -> Option<(u16, symbolon_state::BootView)> {
    let roster = rosters.of_hash(&statement.roster_hash)?;
    symbolon_state::check_boot(roster, provider, statement)
}
