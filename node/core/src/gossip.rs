//! Gossip, the messages that nodes exchange outside the log: heads, clock readings, boot statements and snapshot
//! signatures.

use crate::clock_readings::is_reading_of;
use crate::evidence::{BOOTS_MAX, HEADS_MAX, SNAPSHOTS_MAX, VerifiedBootStatement, pass_on};
use crate::member::{Member, Standing};
use crate::snapshot_signatures;
use crate::submit;
use crate::unseal_keys;
use bytes::Bytes;
use prost::Message;
use std::sync::Arc;
use std::time::Duration;
use symbolon_crypto::Hash;
use symbolon_crypto::sign::VerifyingKey;
use symbolon_custody::divergence::{self, Finding, HeadAnnouncement};
use symbolon_state::entry::Kind;
use symbolon_wire::statements::Signer;
use symbolon_wire::v1::{self, peer_request};

/// A head is sent at least this often while the applied index advances.
const HEAD_EVERY: Duration = Duration::from_millis(250);
/// An unchanged head is sent again after this many intervals.
const RESEND_AFTER_INTERVALS: u32 = 2;
/// The timeout for sending one message.
const SEND_TIMEOUT: Duration = Duration::from_secs(1);

/// The number of signature checks needed to verify a boot statement.
const CHECKS_PER_BOOT: usize = 2;

/// The maximum number of contested log indices that are answered in one message.
const CONTESTED_MAX: usize = 16;

/// Sends this node's head as the log moves, and passes on the others' heads, so that nodes notice if they are shown
/// different logs. A contradicted node keeps asking for the others' heads at the contested index.
pub(crate) async fn heads(member: Arc<Member>) {
    let mut interval = tokio::time::interval(HEAD_EVERY);
    interval.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Skip);
    let mut sent: Option<v1::Head> = None;
    let mut intervals_since_sent = 0;
    loop {
        interval.tick().await;
        if !reports_heads(&member) {
            continue;
        }
        let applied = member.shown.load().applied;
        compare(&member, applied);
        let needs_heads = sign_head_before_snapshot(&member);
        intervals_since_sent += 1;
        let moved = sent.as_ref().is_none_or(|head| head.index != applied);
        if applied == 0 || !(moved || needs_heads || intervals_since_sent >= RESEND_AFTER_INTERVALS) {
            continue;
        }
        // An unchanged head is sent again to nodes that missed it: a node whose log does not move may be the one that
        // differs.
        let unchanged = sent.take().filter(|_| !moved);
        if let Some(head) = unchanged.or_else(|| own_head(&member, applied)) {
            (sent, intervals_since_sent) = (Some(head.clone()), 0);
            broadcast_heads(&member, head);
        }
    }
}

/// Signs this node's head at the index where a snapshot is to replace its state. Returns whether it must ask the other
/// nodes for their heads.
fn sign_head_before_snapshot(member: &Member) -> bool {
    let unsigned = member.heads.lock().unsigned();
    let head = unsigned.and_then(|index| own_head(member, index));
    let mut heads = member.heads.lock();
    if let Some(head) = head {
        heads.leave(head);
    }
    !heads.asks().is_empty()
}

/// Returns whether this node reports its heads: it does if it serves, is frozen, or has booted and joined consensus.
/// The last case matters in a cluster where no node can serve until another one has installed a snapshot.
fn reports_heads(member: &Member) -> bool {
    match member.standing() {
        Standing::Serving | Standing::Frozen(_) => true,
        Standing::Booting(_) => member.consensus.is_admitted(),
        Standing::Sealed(_) | Standing::Diverged(_) | Standing::Failed(_) | Standing::Superseded(_) => false,
    }
}

/// Signs this node's head at `index`, if it still has the chain value there.
fn own_head(member: &Member, index: u64) -> Option<v1::Head> {
    #[cfg(feature = "sabotage")]
    if member.malice.hides_heads() {
        return None;
    }
    // Read from the store, which has it even right after a restart or a snapshot, before any entry is applied.
    let chain = match member.consensus.chain_at(index) {
        Ok(chain) => chain?,
        Err(fault) => {
            tracing::error!(%fault, "the chain cannot be read");
            return None;
        }
    };
    #[cfg(feature = "sabotage")]
    let chain = crate::sabotage::head(chain);
    let signer = &member.boot.signer;
    let Ok(signature) = member.boot.signing.sign(&signer.head(index, &chain)) else {
        tracing::error!("a head cannot be signed");
        return None;
    };
    Some(v1::Head {
        node: member.node.into(),
        boot_counter: signer.boot_counter,
        index,
        chain: Bytes::copy_from_slice(&chain),
        signature: Bytes::copy_from_slice(&signature),
    })
}

/// Sends this node's head and the other nodes' heads to all nodes, along with the indices at which it needs theirs.
fn broadcast_heads(member: &Arc<Member>, head: v1::Head) {
    let (newest, mut contested, mut own) = {
        let heads = member.heads.lock();
        let left = Vec::from_iter(heads.left().filter(|left| left.index != head.index).cloned());
        (heads.newest(), Vec::from_iter(heads.asks()), left)
    };
    if !contested.is_empty() {
        // A node that agrees at the end of this log agrees at every contested index, even if it no longer keeps a chain
        // value there.
        contested.push(head.index);
    }
    let boot = Some(Arc::new(member.boot.statement.clone()));
    // Later heads do not cover the log that a snapshot has replaced, so the head at its end is sent too.
    own.push(head);
    let own = own.into_iter().map(|head| HeadAnnouncement {
        head,
        boot: boot.clone(),
    });
    let announcements = own.chain(newest).collect();
    let (heads, mut boots) = pass_on(announcements);
    let snapshots = member.snapshots.lock().all();
    for signer in snapshot_signatures::signers(member, &snapshots) {
        if boots.len() < BOOTS_MAX && !boots.contains(&signer) {
            boots.push(signer);
        }
    }
    broadcast(
        member,
        v1::Gossip {
            boots,
            heads,
            snapshots,
            contested,
            ..v1::Gossip::default()
        },
    );
}

/// Answers a contradicted node with this node's heads at the contested indices.
fn answer_contested(member: &Arc<Member>, from: u16, contested: &[u64]) {
    #[cfg(feature = "sabotage")]
    if let Some(agreeing) = member.malice.agree(from, contested) {
        return send(member, from, agreeing);
    }
    let applied = member.shown.load().applied;
    let (mut heads, mut unkept) = (Vec::new(), Vec::new());
    for index in contested.iter().copied().filter(|index| *index <= applied) {
        match member.consensus.chain_at(index) {
            Ok(None) => unkept.push(index),
            Ok(Some(_)) | Err(_) => heads.extend(own_head(member, index)),
        }
    }
    if !(heads.is_empty() && unkept.is_empty()) {
        let gossip = v1::Gossip {
            heads,
            unkept,
            ..v1::Gossip::default()
        };
        send(member, from, gossip);
    }
}

/// Compares heads that arrived before this node reached their index, or that must be judged again because a node was
/// excluded.
fn compare(member: &Arc<Member>, applied: u64) {
    let waiting = member.heads.lock().waiting(applied);
    for index in waiting {
        if let Ok(Some(own)) = member.consensus.chain_at(index) {
            let finding = member.heads.lock().compare(index, &own);
            handle_finding(member, finding);
        }
    }
}

/// Sends one message to every other node, without waiting for answers.
pub(crate) fn broadcast(member: &Arc<Member>, gossip: v1::Gossip) {
    for node in member.peers.nodes() {
        send(member, node, gossip.clone());
    }
}

fn send(member: &Member, node: u16, gossip: v1::Gossip) {
    let peers = Arc::clone(&member.peers);
    member.tasks.spawn(async move {
        // A node that is down learns it from the next message.
        let _ = peers.ask(node, peer_request::Kind::Gossip(gossip), SEND_TIMEOUT).await;
    });
}

/// Handles a message from node `from`, whose connection proves its identity: statements of any node, but only its own
/// clock reading.
pub(crate) fn take(member: &Arc<Member>, from: u16, gossip: v1::Gossip) {
    // An honest node also sends its own statement on each of its connections.
    let statements = gossip.boot.iter().chain(gossip.boots.iter().take(BOOTS_MAX));
    let affordable = statements.filter(|_| member.checks.take_many(from.into(), CHECKS_PER_BOOT));
    let attached_boots: Vec<VerifiedBootStatement> = affordable
        .filter_map(|statement| member.cache_boot(statement))
        .collect();
    for head in gossip.heads.into_iter().take(HEADS_MAX) {
        take_head(member, from, head, &attached_boots);
    }
    let contested = gossip.contested.get(..CONTESTED_MAX).unwrap_or(&gossip.contested);
    member.heads.lock().unkept(from, &gossip.unkept);
    if !contested.is_empty()
        && reports_heads(member)
        // Signing an answer costs less than checking a signature.
        && member.checks.take_many(from.into(), contested.len())
    {
        answer_contested(member, from, contested);
    }
    for signed in gossip.snapshots.into_iter().take(SNAPSHOTS_MAX) {
        let key = u16::try_from(signed.node)
            .ok()
            .and_then(|node| member.signing_key(node, signed.boot_counter));
        if let Some(key) = key
            && member.checks.take(from.into())
        {
            member
                .snapshots
                .lock()
                .take(signed, &member.roster, &key, member.provider.as_ref());
        }
    }
    if let Some(tick) = gossip.tick.filter(|tick| is_reading_of(member, from, tick)) {
        member.readings.lock().take(tick, member.host.boot_ms());
    }
}

/// Verifies and handles a head. Its key comes from a boot statement in `attached_boots`, which were sent with it, or from a
/// cached or logged one.
fn take_head(member: &Arc<Member>, from: u16, head: v1::Head, attached_boots: &[VerifiedBootStatement]) {
    let Ok(node) = u16::try_from(head.node) else { return };
    if node == member.node {
        return;
    }
    let of_boot = |seen: &&VerifiedBootStatement| seen.node == node && seen.boot.counter == head.boot_counter;
    let mut boots: Vec<VerifiedBootStatement> = attached_boots.iter().filter(of_boot).cloned().collect();
    boots.extend(member.boots_seen.of_boot(node, head.boot_counter));
    let logged = member.logged_key(node, head.boot_counter);
    let checks = boots.len() + usize::from(logged.is_some());
    if !member.checks.take_many(from.into(), checks) {
        return;
    }
    let signer = Signer {
        cluster: member.roster.cluster,
        node,
        boot_counter: head.boot_counter,
    };
    let signed = |key: &VerifyingKey| divergence::check(&head, &signer, key, member.provider.as_ref());
    let boot = match boots.into_iter().find(|seen| signed(&seen.boot.signing_key)) {
        Some(seen) => Some(seen.statement),
        None if logged.as_ref().is_some_and(signed) => member.logged_boot(node).map(Arc::new),
        None => return,
    };
    let applied = member.shown.load().applied;
    let own = |index: u64| {
        (index <= applied)
            .then(|| member.consensus.chain_at(index).ok().flatten())
            .flatten()
    };
    let finding = member.heads.lock().take(HeadAnnouncement { head, boot }, own);
    handle_finding(member, finding);
}

/// Acts on the result of comparing heads: logs it, excludes a node, or freezes or thaws this node.
fn handle_finding(member: &Arc<Member>, finding: Finding) {
    match finding {
        Finding::Nothing => {}
        Finding::Outvoted { node, index } => {
            tracing::error!(node, index, "a node's log differs from the one that t nodes agree on");
        }
        Finding::Equivocation { node, first, second } => {
            tracing::error!(
                node,
                index = first.index,
                ?first,
                ?second,
                "a node signed two heads at one index; excluded"
            );
            let peers = Arc::clone(&member.peers);
            member.tasks.spawn(async move { peers.exclude(node).await });
        }
        Finding::Freeze { index, against } => freeze(member, index, &against),
    }
    // t heads agree with this node wherever it was contradicted, or no node contradicts it there any more.
    let thawed = matches!(member.standing(), Standing::Frozen(_)) && member.heads.lock().contested().next().is_none();
    if thawed {
        tracing::warn!("this node's log is no longer contradicted; it goes on");
        member.thaw();
    }
}

/// Stops releases and consensus on this node, and asks the others for their heads at that index.
fn freeze(member: &Arc<Member>, index: u64, against: &[u16]) {
    if matches!(member.standing(), Standing::Frozen(_)) {
        return;
    }
    #[cfg(feature = "sabotage")]
    if member.malice.ignores_contradictions() {
        return;
    }
    tracing::error!(index, ?against, "this node's log is contradicted; it freezes");
    member.set_standing(Standing::Frozen(index));
    if let Some(head) = own_head(member, index) {
        broadcast_heads(member, head);
    }
}

/// Gets this boot's keys into the log. Until then, none of the node's signatures count.
pub(crate) async fn announce(member: Arc<Member>) {
    let statement: Bytes = member.boot.statement.encode_to_vec().into();
    loop {
        if member.is_announced() {
            unseal_keys::catch_up(&member).await;
            member.set_standing(Standing::Serving);
            return;
        }
        if let Err(refused) = submit::propose(&member, Kind::BootKeys, statement.clone()).await {
            tracing::info!(why = refused.message, "the boot keys are not logged yet");
        }
        tokio::time::sleep(Duration::from_millis(100)).await;
    }
}

/// Compares the chain values that a client saw with this node's own. One reply of each node is enough.
pub(crate) fn report(member: &Member, report: &v1::HeadReport) {
    let differs = |reply: &&v1::ReadReply| {
        let mine = member.consensus.chain_at(reply.record_index).ok().flatten();
        let theirs = Hash::try_from(reply.record_chain.as_ref()).ok();
        mine.zip(theirs).is_some_and(|(mine, theirs)| mine != theirs)
    };
    if let Some(reply) = report.replies.iter().take(member.roster.nodes.len()).find(differs) {
        // The reply is signed over the client's request, so only the client can check it. Here it is a hint to look at
        // the heads.
        tracing::warn!(
            node = reply.node,
            index = reply.record_index,
            "a client says that it was shown another history"
        );
    }
}
