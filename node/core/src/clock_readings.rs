//! The nodes' clock readings, from which log time is derived (docs/contributing/design/log-time.md).

use crate::feature_level;
use crate::gossip::broadcast;
use crate::known_loss;
use crate::member::Member;
use crate::submit;
use bytes::Bytes;
use prost::Message;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;
use symbolon_crypto::provider::Verify;
use symbolon_state::entry::Kind;
use symbolon_wire::statements::Signer;
use symbolon_wire::v1;

/// How often a node signs a reading of its clock, from which the cluster derives log time.
const READING_INTERVAL: Duration = Duration::from_secs(1);

/// The age from which the last logged readings show that the cluster has had an outage.
const OUTDATED_AFTER_MS: u64 = 10_000;

/// How long a command waits for new readings, and how often it checks. Commands must work even if the clocks disagree.
const WAIT_MAX: Duration = Duration::from_secs(3);
const POLL_INTERVAL: Duration = Duration::from_millis(50);

/// Gives the first readings after an outage time to reach the log. A node that catches up later dates a change by the
/// readings before it.
pub(crate) async fn wait_until_logged(member: &Member) {
    let deadline = tokio::time::Instant::now() + WAIT_MAX;
    let was_advancing = member.is_log_advancing();
    loop {
        let clocks_ms = member.published.load().clocks_ms;
        let is_newer = |time_ms: u64| time_ms.saturating_sub(clocks_ms) > OUTDATED_AFTER_MS;
        // This node's own clock may be ahead.
        let is_outdated = is_newer(member.host.wall_ms())
            && member
                .readings
                .lock()
                .recent(member.host.boot_ms())
                .iter()
                .all(|tick| is_newer(tick.time_ms));
        if !is_outdated || !member.is_leader() || member.stuck_clocks_ms.load(Ordering::Relaxed) == clocks_ms {
            return;
        }
        if tokio::time::Instant::now() >= deadline {
            if was_advancing {
                member.stuck_clocks_ms.store(clocks_ms, Ordering::Relaxed);
            }
            return;
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

/// Signs a reading of this node's clock every second. The leader appends the readings of all nodes to the replicated
/// log together.
pub(crate) async fn work(member: Arc<Member>) {
    let mut interval = tokio::time::interval(READING_INTERVAL);
    interval.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Skip);
    let mut was_skewed = false;
    loop {
        interval.tick().await;
        if member.serving_state().rejection_code().is_some() {
            continue;
        }
        let signer = &member.boot.signer;
        let time_ms = member.host.wall_ms();
        let skew = member.clock_skew();
        if was_skewed != skew.is_some() {
            was_skewed = skew.is_some();
            match skew {
                Some(skew) => tracing::error!("this node's clock {skew}: it releases nothing until it is set (SY0510)"),
                None => tracing::warn!("this node's clock agrees with the others again"),
            }
        }
        if !was_skewed && member.is_log_advancing() {
            member.correct_restore_time().await;
            known_loss::exchange(&member).await;
        }
        let sequence = member.reading_sequence.fetch_add(1, Ordering::Relaxed) + 1;
        let Ok(signature) = member.boot.signing.sign(&signer.tick(sequence, time_ms)) else {
            tracing::error!("cannot sign a clock reading");
            continue;
        };
        let tick = v1::Tick {
            node: member.node.into(),
            boot_counter: signer.boot_counter,
            sequence,
            time_ms,
            signature: Bytes::copy_from_slice(&signature),
        };
        member.readings.lock().record(tick.clone(), member.host.boot_ms());
        let is_leader = member.is_leader();
        if is_leader {
            let ticks = member.readings.lock().recent(member.host.boot_ms());
            let payload = v1::Ticks { ticks }.encode_to_vec().into();
            if let Err(rejection) = submit::propose_here(&member, Kind::Ticks.number(), payload).await {
                tracing::warn!(why = rejection.message, "clock readings were not logged");
            }
            feature_level::raise(&member).await;
        } else {
            broadcast(
                &member,
                v1::Gossip {
                    tick: Some(tick),
                    ..v1::Gossip::default()
                },
            );
        }
    }
}

/// Returns whether a clock reading is signed by the node that sent it. The leader logs all readings in one entry, so an
/// invalid or oversized reading would keep the others out.
pub(crate) fn is_signed_by_sender(member: &Member, from: u16, tick: &v1::Tick) -> bool {
    let signer = Signer {
        cluster: member.roster.cluster,
        node: from,
        boot_counter: tick.boot_counter,
    };
    let statement = signer.tick(tick.sequence, tick.time_ms);
    let key = member.signing_key(from, tick.boot_counter);
    let signature = <&[u8; 64]>::try_from(tick.signature.as_ref());
    tick.node == u32::from(from)
        && key.zip(signature.ok()).is_some_and(|(key, signature)| {
            member.signature_check_limit.take(from.into()) && member.provider.p256(&key, &statement, signature).is_ok()
        })
}
