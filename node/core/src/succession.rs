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

/// The key of the local record with the steps to later rosters that other nodes have sent, which this node's state may
/// lack.
const LEARNED_ROSTERS_KEY: &[u8] = &[0x0d];
/// The delay before a member stops for a new roster, so that the other nodes learn that the last signature is committed
/// before the heartbeats stop.
const HANDOVER_DELAY: Duration = Duration::from_millis(250);
/// How often a member checks whether other nodes have sent it a later roster.
const POLL_INTERVAL: Duration = Duration::from_millis(200);
/// How long a proposal waits for clock readings of the staying nodes. A live node makes one every second.
const LIVENESS_TIMEOUT: Duration = Duration::from_secs(4);

/// The state that a member hands over to the next member of the same boot.
pub struct Handover {
    /// The log position that the other nodes reported at boot, or `None` if they have not reported it yet.
    pub(crate) bars: Option<TermAndLogEnd>,
    /// The recent changes, for watches, and the log index up to which they are complete.
    pub(crate) changes: (Arc<Changes>, u64),
    /// The sequence number of the member's last clock reading.
    pub(crate) reading_sequence: u64,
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

/// Stores the roster steps that other nodes have sent if they extend `rosters`, and returns whether they do.
///
/// # Errors
/// [`StartError::Store`].
pub async fn learn(store: &Store, rosters: &Rosters, steps: &[v1::RosterStep]) -> Result<bool, StartError> {
    let mut later = rosters.clone();
    for step in steps {
        let _ = later.follow(step, &AwsLc);
    }
    if later.newest().version == rosters.newest().version {
        return Ok(false);
    }
    let known = v1::RostersReply {
        steps: later.steps().to_vec(),
        successor: None,
    };
    let record = vec![LocalOp::Put(LEARNED_ROSTERS_KEY.to_vec(), known.encode_to_vec().into())];
    store.local().write_from_reserve(record, Durability::Synced).await?;
    Ok(true)
}

/// Logs the next roster, after checking the operators' signatures and that enough staying nodes are live.
pub(crate) async fn propose(
    member: &Arc<Member>,
    client: &Client,
    mut step: v1::RosterStep,
) -> Result<v1::Submitted, v1::Error> {
    submit::known(member, client)?;
    submit::require_feature_level(member, levels::SUCCESSION)?;
    if is_logged(member, &step) {
        return Ok(v1::Submitted {
            index: member.shown.load().applied,
            repeated: true,
            outcome: Some(v1::Outcome::default()),
            ..v1::Submitted::default()
        });
    }

    let next = member.rosters.successor(&step, member.provider.as_ref());
    let next = next.map_err(|invalid| error(Code::Conflict, invalid.to_string(), "symbolon status"))?;
    let waiting = member.shown.load().successor.clone();
    if waiting.is_some_and(|waiting| next.created_ms <= waiting.roster.created_ms) {
        let message = "a later roster waits for its nodes already";
        return Err(error(Code::Conflict, message, "symbolon status"));
    }
    if let Some(roster) = &mut step.roster {
        // Nodes sign through the log. Whatever the sender has put here would only take space.
        roster.nodes.clear();
    }
    await_staying_nodes(member, &next).await?;

    let submitted = submit::propose(member, Kind::Successor, step.encode_to_vec().into()).await?;
    submit::accepted(&submitted)?;
    Ok(submitted)
}

/// Returns whether this roster is the current one, or waits for its nodes: its sender did not get the first answer.
fn is_logged(member: &Member, step: &v1::RosterStep) -> bool {
    let hash = step.roster.as_ref().map(|roster| roster_hash(&roster.body));
    let waiting = member.shown.load().successor.as_ref().map(|next| next.roster.hash);
    hash.is_some() && (hash == Some(member.roster.hash) || hash == waiting)
}

/// Waits until the log has new clock readings from t of the nodes that stay, and fails if they do not come. This tells
/// operators about a wrong node number immediately. Apply does not depend on it: see `symbolon_state::rosters`.
async fn await_staying_nodes(member: &Member, next: &Roster) -> Result<(), v1::Error> {
    let readings = || {
        let clock = Clock::read(&ViewAdapter::new(&member.store.reader()));
        clock
            .map(|clock| clock.readings().to_vec())
            .map_err(crate::release::broken)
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
        // If fewer than t nodes stay at all, apply rejects the roster and says so.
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

/// Logs a joining node's signature on the next roster. Anybody may submit it, so it is verified first.
pub(crate) async fn sign_for(member: &Arc<Member>, signed: v1::SuccessorSigned) -> Result<v1::Reported, v1::Error> {
    let next = member.shown.load().successor.clone();
    let next = next.filter(|next| next.roster.version == signed.version);
    let (Some(next), Some(signature)) = (next, &signed.signature) else {
        let message = format!("no roster {} waits for signatures", signed.version);
        return Err(error(Code::Conflict, message, "symbolon status"));
    };
    if !member.strangers.take(0) {
        let message = "too many sign at once";
        return Err(error(Code::Overloaded, message, "try again after a pause"));
    }
    if !next.is_signed_by(signature, member.provider.as_ref()) {
        let message = format!(
            "this is no signature of node {} on roster {}",
            signature.node, signed.version
        );
        return Err(error(Code::BadSignature, message, ""));
    }
    if next.unsigned().iter().any(|node| u32::from(*node) == signature.node) {
        submit::propose(member, Kind::SuccessorSigned, signed.encode_to_vec().into()).await?;
    }
    Ok(v1::Reported {})
}

/// Signs the next roster, if it describes this node correctly and the node has not signed yet.
async fn sign(member: &Arc<Member>) -> Result<(), String> {
    let Some(next) = member.shown.load().successor.clone() else {
        return Ok(());
    };
    let own = next
        .roster
        .node(member.node)
        .filter(|_| next.unsigned().contains(&member.node));
    let Some(own) = own else { return Ok(()) };
    let known = member.roster.node(member.node);
    if !known.is_some_and(|known| is_same_except_address(known, own)) {
        return Err("it names other keys or another region for this node".to_owned());
    }
    if known.is_some_and(|known| known.address != own.address) && own.address != member.address {
        return Err(format!(
            "it looks for this node at {}, which is at {}",
            own.address, member.address
        ));
    }
    let Ok(signature) = member.identity.sign(&roster_signature(&next.roster.hash)) else {
        return Err("the token does not sign".to_owned());
    };
    let signed = v1::SuccessorSigned {
        version: next.roster.version,
        signature: Some(v1::NodeSignature {
            node: member.node.into(),
            signature: Bytes::copy_from_slice(&signature),
        }),
    };
    let logged = submit::propose(member, Kind::SuccessorSigned, signed.encode_to_vec().into()).await;
    logged.map(drop).map_err(|refused| refused.message)
}

/// Returns whether two roster entries have the same keys and region. Only the address may change.
fn is_same_except_address(known: &Node, next: &Node) -> bool {
    (&known.identity, &known.sealing_key, &known.region) == (&next.identity, &next.sealing_key, &next.region)
}

/// Signs each next roster, and returns once a later roster than this member's has taken effect.
pub(crate) async fn watch(member: &Arc<Member>) -> StartError {
    let mut interval = tokio::time::interval(POLL_INTERVAL);
    let own_version = member.roster.version;
    let mut last_result = Ok(());
    loop {
        interval.tick().await;
        let shown = member.shown.load_full();
        if shown.roster_version.is_some_and(|version| version > own_version) {
            tokio::time::sleep(HANDOVER_DELAY).await;
            return StartError::Succeeded;
        }
        let result = sign(member).await;
        if let Err(why) = &result
            && result != last_result
        {
            tracing::warn!(why, "this node has not signed the next roster");
        }
        last_result = result;
        let steps = member.peers.rosters_shown();
        if steps.is_empty() {
            continue;
        }
        match learn(&member.store, &member.rosters, &steps).await {
            Ok(true) => return StartError::Succeeded,
            Ok(false) => {}
            Err(fault) => return fault,
        }
    }
}

impl Member {
    /// Stops this member, and returns what the next member of the same boot needs to start under the newest roster.
    /// `initial` are the rosters that the cluster started with.
    ///
    /// # Errors
    /// [`StartError`].
    pub async fn hand_over(&self, initial: &Rosters) -> Result<(Rosters, Boot, Handover), StartError> {
        self.stop().await;
        let rosters = known_rosters(&self.store, initial)?;
        if rosters.newest().node(self.node).is_none() {
            return Err(StartError::Replaced);
        }
        let boot = self.boot.for_roster(rosters.newest(), self.identity.as_ref())?;
        let legacy = Handover {
            bars: self.consensus.bars(),
            changes: (Arc::clone(&self.changes), self.shown.load().applied),
            reading_sequence: self.reading_sequence.load(Ordering::Relaxed),
        };
        Ok((rosters, boot, legacy))
    }
}

impl Boot {
    /// Returns the same boot with a statement that is signed for another roster.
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

/// Verifies a boot statement against the roster that it names, and returns its node and keys.
pub(crate) fn check_boot(
    rosters: &Rosters,
    provider: &dyn Provider,
    statement: &v1::BootKeys,
) -> Option<(u16, symbolon_state::BootView)> {
    let roster = rosters.of_hash(&statement.roster_hash)?;
    symbolon_state::check_boot(roster, provider, statement)
}
