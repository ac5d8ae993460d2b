//! Gossip, the messages that nodes exchange outside the log: heads, clock readings, boot statements and snapshot
//! signatures. A *head* is a node's signed statement of its log's hash chain value at one index.

use crate::clock_readings::is_signed_by_sender;
use crate::evidence::{BOOTS_MAX, HEADS_MAX, SNAPSHOTS_MAX, VerifiedBootStatement, heads_to_forward};
use crate::member::{Member, ServingState};
use crate::overrides;
use crate::snapshot_signatures;
use crate::submit;
use crate::unseal_keys;
use bytes::Bytes;
use prost::Message;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;
use symbolon_crypto::Hash;
use symbolon_crypto::sign::VerifyingKey;
use symbolon_custody::divergence::{self, Finding, HeadAnnouncement};
use symbolon_state::entry::Kind;
use symbolon_wire::statements::Signer;
use symbolon_wire::v1::{self, peer_request};

/// How often this node sends the others its log head (a signed hash of its log up to an index) while it applies new
/// entries.
const HEAD_INTERVAL: Duration = Duration::from_millis(250);
/// The number of [`HEAD_INTERVAL`] periods after which this node resends the signed hash of its log, even if the log
/// has not changed.
const RESEND_AFTER_INTERVALS: u32 = 2;
/// The timeout for sending one gossip message to another node.
const SEND_TIMEOUT: Duration = Duration::from_secs(1);

/// The number of signature checks needed to verify a boot statement, which certifies a boot's public keys.
const CHECKS_PER_BOOT: usize = 2;

/// The maximum number of signed log hashes, each for one log index, that this node sends in one answer. Such an answer
/// goes to a node whose replicated log another node contradicts.
const CONTESTED_MAX: usize = 16;

/// Exchanges log heads with the other nodes, so that nodes notice if their copies of the replicated log differ. A head
/// is a node's signed hash of the replicated log up to an index.
///
/// This node sends its own head as the log advances, and forwards those of the others. If another node contradicts its
/// log at an index, it keeps asking the others for their heads at that index.
pub(crate) async fn exchange_heads(member: Arc<Member>) {
    let mut interval = tokio::time::interval(HEAD_INTERVAL);
    interval.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Skip);
    let mut sent: Option<v1::Head> = None;
    let mut intervals_since_sent = 0;
    loop {
        interval.tick().await;
        if !reports_heads(&member) {
            continue;
        }
        let applied = member.published.load().applied;
        compare_pending_heads(&member, applied);
        let needs_heads = sign_head_before_snapshot(&member);
        intervals_since_sent += 1;
        let has_advanced = sent.as_ref().is_none_or(|head| head.index != applied);
        if applied == 0 || !(has_advanced || needs_heads || intervals_since_sent >= RESEND_AFTER_INTERVALS) {
            continue;
        }
        // An unchanged head is sent again to nodes that missed it: a node whose log does not move may be the one that
        // differs.
        let unchanged = sent.take().filter(|_| !has_advanced);
        if let Some(head) = unchanged.or_else(|| sign_head(&member, applied)) {
            (sent, intervals_since_sent) = (Some(head.clone()), 0);
            broadcast_heads(&member, head);
        }
    }
}

/// Prepares for a snapshot to replace this node's state, by signing the replicated log's hash at the last index of that
/// state. Returns whether the node must still ask the other nodes for their signed hashes, to compare them.
fn sign_head_before_snapshot(member: &Member) -> bool {
    let unsigned = member.heads.lock().index_to_sign();
    let head = unsigned.and_then(|index| sign_head(member, index));
    let mut heads = member.heads.lock();
    if let Some(head) = head {
        heads.store_replaced_head(head);
    }
    !heads.indices_to_request().is_empty()
}

/// Returns whether this node currently sends signed hashes of its replicated log ("heads") to the other nodes.
///
/// It sends them once it has joined consensus, even while it is frozen or still booting. The latter matters if no node can
/// serve until another one has installed a snapshot. A node that froze at its boot sends none, so it cannot freeze others.
fn reports_heads(member: &Member) -> bool {
    match member.serving_state() {
        ServingState::Serving => true,
        ServingState::Booting(_) | ServingState::Disputed(_) | ServingState::Frozen(_) => {
            member.consensus.is_admitted()
        }
        ServingState::Sealed(_) | ServingState::Diverged(_) | ServingState::Failed(_) | ServingState::Superseded(_) => {
            false
        }
    }
}

/// Signs the hash of this node's log up to `index`. Returns `None` if the node no longer has the hash chain value for
/// that index.
fn sign_head(member: &Member, index: u64) -> Option<v1::Head> {
    #[cfg(feature = "sabotage")]
    if member.malice.hides_heads() {
        return None;
    }
    // Read from the store, which has it even right after a restart or a snapshot, before any entry is applied.
    let chain = match member.consensus.chain_at(index) {
        Ok(chain) => chain?,
        Err(fault) => {
            tracing::error!(%fault, "failed to read the hash chain");
            return None;
        }
    };
    #[cfg(feature = "sabotage")]
    let chain = crate::sabotage::head(chain);
    let signer = &member.boot.signer;
    let Ok(signature) = member.boot.signing.sign(&signer.head(index, &chain)) else {
        tracing::error!("failed to sign a log head");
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

/// Sends `head`, this node's signed hash of the replicated log, to all nodes. The message also forwards the other
/// nodes' signed hashes, and lists the log indices at which this node needs theirs.
fn broadcast_heads(member: &Arc<Member>, head: v1::Head) {
    let (newest, mut contested, differing_indices, mut own_heads) = {
        let heads = member.heads.lock();
        let replaced_heads = Vec::from_iter(
            heads
                .replaced_heads()
                .filter(|replaced_heads| replaced_heads.index != head.index)
                .cloned(),
        );
        (
            heads.announcements(),
            Vec::from_iter(heads.indices_to_request()),
            heads.differing_indices(),
            replaced_heads,
        )
    };
    if !contested.is_empty() {
        // A node that agrees at the end of this log agrees at every contested index, even if it no longer keeps a chain
        // value there.
        contested.push(head.index);
    }
    let boot = Some(Arc::new(member.boot.statement.clone()));
    let earlier_indices = differing_indices.into_iter().filter(|index| *index != head.index);
    own_heads.extend(earlier_indices.filter_map(|index| sign_head(member, index)));
    // Later heads do not cover the log that a snapshot has replaced, so the head at its end is sent too.
    own_heads.push(head);
    let own_announcements = own_heads.into_iter().map(|head| HeadAnnouncement {
        head,
        boot: boot.clone(),
    });
    let announcements = own_announcements.chain(newest).collect();
    let (heads, mut boots) = heads_to_forward(announcements);
    let snapshots = member.snapshots.lock().all();
    for signer in snapshot_signatures::signer_boots(&member.boots_seen, &snapshots) {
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

/// Sends node `from` this node's signed hashes of the replicated log at the `contested` indices. That node asked for
/// them because other nodes contradict its log there.
fn answer_contested(member: &Arc<Member>, from: u16, contested: &[u64]) {
    #[cfg(feature = "sabotage")]
    if let Some(fake_answer) = member.malice.fake_contested_heads(from, contested) {
        return send(member, from, fake_answer);
    }
    let applied = member.published.load().applied;
    let (mut heads, mut unavailable) = (Vec::new(), Vec::new());
    for index in contested.iter().copied().filter(|index| *index <= applied) {
        match member.consensus.chain_at(index) {
            Ok(None) => unavailable.push(index),
            Ok(Some(_)) | Err(_) => heads.extend(sign_head(member, index)),
        }
    }
    if !(heads.is_empty() && unavailable.is_empty()) {
        let gossip = v1::Gossip {
            heads,
            unkept: unavailable,
            ..v1::Gossip::default()
        };
        send(member, from, gossip);
    }
}

/// Checks whether other nodes have the same log as this one, by comparing the signed log hashes (heads) that they sent
/// earlier. Heads wait here until this node has applied the log up to their index. They are compared again after a node
/// is excluded, because its hashes no longer count.
fn compare_pending_heads(member: &Arc<Member>, applied: u64) {
    // The lock is held throughout, so that a head that arrives meanwhile is not compared before these earlier ones.
    let mut heads = member.heads.lock();
    let mut findings = Vec::new();
    for index in heads.take_indices_to_compare(applied) {
        if let Ok(Some(own_chain)) = member.consensus.chain_at(index) {
            findings.push(heads.compare(index, &own_chain));
        }
    }
    drop(heads);
    for finding in findings {
        handle_finding(member, finding);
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
        // A node that is down catches up with the next message.
        let _ = peers.ask(node, peer_request::Kind::Gossip(gossip), SEND_TIMEOUT).await;
    });
}

/// Handles a gossip message from node `from`, whose connection proves its identity. The message may carry signed
/// statements of any node, but only the sender's own clock reading.
pub(crate) fn handle_message(member: &Arc<Member>, from: u16, gossip: v1::Gossip) {
    // An honest node also sends its own statement on each of its connections.
    let statements = gossip.boot.iter().chain(gossip.boots.iter().take(BOOTS_MAX));
    let within_rate_limit = statements.filter(|_| member.signature_check_limit.take_many(from.into(), CHECKS_PER_BOOT));
    let attached_boots: Vec<VerifiedBootStatement> = within_rate_limit
        .filter_map(|statement| member.cache_boot(statement))
        .collect();

    // A node with a lost history remembers what restored nodes have signed there, which would exclude them. But a node
    // that is neither frozen nor skipped by operators must be heard, or both histories could continue.
    let is_set_aside = !gossip.contested.is_empty() || member.skipped_since_ms(from).is_some();
    let may_forward = !(is_set_aside && member.unmatched_nodes.lock().contains(&from));
    let heads = gossip.heads.into_iter().take(HEADS_MAX);
    for head in heads.filter(|head| may_forward || head.node == u32::from(from)) {
        handle_head(member, from, head, &attached_boots);
    }

    let contested = gossip.contested.get(..CONTESTED_MAX).unwrap_or(&gossip.contested);
    member.heads.lock().record_missing_chain(from, &gossip.unkept);
    if !contested.is_empty()
        && reports_heads(member)
        // Signing an answer costs less than checking a signature.
        && member.signature_check_limit.take_many(from.into(), contested.len())
    {
        answer_contested(member, from, contested);
    }

    let signatures = gossip.snapshots.into_iter().take(SNAPSHOTS_MAX);
    for signature in signatures.filter(|signature| may_forward || signature.node == u32::from(from)) {
        let Ok(node) = u16::try_from(signature.node) else {
            continue;
        };
        let mut keys = member.boots_seen.signing_keys(node, signature.boot_counter);
        let logged_key = member
            .logged_key(node, signature.boot_counter)
            .filter(|key| !keys.contains(key));
        keys.extend(logged_key);
        for key in keys.iter().filter(|_| member.signature_check_limit.take(from.into())) {
            member
                .snapshots
                .lock()
                .record(signature.clone(), &member.roster, key, member.provider.as_ref());
        }
    }

    if let Some(loss) = gossip.loss {
        member.restore.reported_losses.lock().insert(from, loss);
    }

    if let Some(tick) = gossip.tick.filter(|tick| is_signed_by_sender(member, from, tick)) {
        member.readings.lock().record(tick, member.host.boot_ms());
    }
}

/// Verifies `head`, a node's signed hash of the replicated log up to an index, and compares it with this node's log.
/// The signer's key comes from a boot statement: one in `attached_boots`, which arrived with the hash, or one from the
/// cache or the log.
fn handle_head(member: &Arc<Member>, from: u16, head: v1::Head, attached_boots: &[VerifiedBootStatement]) {
    let Ok(node) = u16::try_from(head.node) else { return };
    // Before this node joins consensus, its admission compares the logs. Heads are repeated, so none is missed.
    if node == member.node || !member.consensus.is_admitted() {
        return;
    }
    let is_signing_boot =
        |statement: &&VerifiedBootStatement| statement.node == node && statement.boot.counter == head.boot_counter;
    let mut boots: Vec<VerifiedBootStatement> = attached_boots.iter().filter(is_signing_boot).cloned().collect();
    boots.extend(member.boots_seen.of_boot(node, head.boot_counter));
    let logged_key = member.logged_key(node, head.boot_counter);
    let checks = boots.len() + usize::from(logged_key.is_some());
    if !member.signature_check_limit.take_many(from.into(), checks) {
        return;
    }
    let signer = Signer {
        cluster: member.roster.cluster,
        node,
        boot_counter: head.boot_counter,
    };
    let is_signed_by = |key: &VerifyingKey| divergence::check(&head, &signer, key, member.provider.as_ref());
    let boot = match boots
        .into_iter()
        .find(|statement| is_signed_by(&statement.boot.signing_key))
    {
        Some(statement) => Some(statement.statement),
        None if logged_key.as_ref().is_some_and(is_signed_by) => member.logged_boot(node).map(Arc::new),
        None => return,
    };
    let applied = member.published.load().applied;
    let own_chain_at = |index: u64| {
        (index <= applied)
            .then(|| member.consensus.chain_at(index).ok().flatten())
            .flatten()
    };
    let finding = member
        .heads
        .lock()
        .record(HeadAnnouncement { head, boot }, own_chain_at);
    handle_finding(member, finding);
}

/// Acts on the result of comparing the nodes' signed log hashes. Depending on the result, this logs it, excludes
/// another node, or makes this node stop or resume serving.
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
    // The node thaws once t heads agree with it wherever it was contradicted, or no node contradicts it there any more.
    // The lock is held until the node has thawed, so that a new contradiction cannot arrive in between and be missed.
    let heads = member.heads.lock();
    if matches!(member.serving_state(), ServingState::Frozen(_)) && heads.contested().next().is_none() {
        tracing::warn!("this node's log is no longer contradicted; resuming");
        member.thaw();
    }
}

/// Stops this node from releasing fragments and from taking part in Raft. The nodes in `against` contradict its copy of
/// the replicated log at `index`. Asks the other nodes for their signed log hashes at that index.
fn freeze(member: &Arc<Member>, index: u64, against: &[u16]) {
    if matches!(member.serving_state(), ServingState::Frozen(_)) {
        return;
    }
    #[cfg(feature = "sabotage")]
    if member.malice.ignores_contradictions() {
        return;
    }
    tracing::error!(index, ?against, "this node's log is contradicted; it freezes");
    member.set_serving_state(ServingState::Frozen(index));
    if let Some(head) = sign_head(member, index) {
        broadcast_heads(member, head);
    }
}

/// Proposes this boot's keys until they are in the log, then starts serving. Until then, none of the node's signatures
/// are accepted.
pub(crate) async fn announce_boot_keys(member: Arc<Member>) {
    let statement: Bytes = member.boot.statement.encode_to_vec().into();
    loop {
        if member.is_announced() {
            unseal_keys::catch_up(&member).await;
            overrides::note_possible_losses(&member).await;
            member.note_rejoined().await;
            // This node has caught up, so only a permanent loss still excuses a node from vouching for a snapshot.
            let has_lost_node = !member.published.load().lost.is_empty();
            member.is_without_a_node.fetch_and(has_lost_node, Ordering::Relaxed);
            member.is_rejoining_with_cluster.store(false, Ordering::Relaxed);
            member.set_serving_state(ServingState::Serving);
            return;
        }
        // The log would refuse each attempt, and grow with it.
        if !matches!(member.serving_state(), ServingState::Superseded(_))
            && let Err(rejection) = submit::propose(&member, Kind::BootKeys, statement.clone()).await
        {
            tracing::info!(why = rejection.message, "the boot keys are not logged yet");
        }
        tokio::time::sleep(Duration::from_millis(100)).await;
    }
}

/// Compares the log's hash chain values that a client has seen in nodes' replies with this node's own, and logs a
/// warning if one differs. Checks at most as many replies as there are nodes.
pub(crate) fn report(member: &Member, check_client_report: &v1::HeadReport) {
    let differs = |reply: &&v1::ReadReply| {
        let own_chain = member.consensus.chain_at(reply.record_index).ok().flatten();
        let reported_chain = Hash::try_from(reply.record_chain.as_ref()).ok();
        own_chain
            .zip(reported_chain)
            .is_some_and(|(own_chain, reported_chain)| own_chain != reported_chain)
    };
    if let Some(reply) = check_client_report
        .replies
        .iter()
        .take(member.roster.nodes.len())
        .find(differs)
    {
        // The reply is signed over the client's request, so only the client can check it. Here it is a hint to look at
        // the heads.
        tracing::warn!(
            node = reply.node,
            index = reply.record_index,
            "a client says that it was shown another history"
        );
    }
}
