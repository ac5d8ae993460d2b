//! Notices when a newer boot of this node replaces this one (docs/contributing/design/boot-and-restore.md).

use crate::member::{Member, ServingState};
use crate::start::{StartError, store_boot_counter};
use crate::succession::check_boot;
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;
use symbolon_custody::admission::BootId;
use symbolon_wire::v1::{self, peer_request, peer_response};
use tokio::sync::mpsc;

/// How often a superseded process asks each node whether it still accepts this boot. That node may be restarting too.
const PROBE_ATTEMPTS: u32 = 10;
/// How long it waits for each answer, and between attempts.
const PROBE_TIMEOUT: Duration = Duration::from_secs(1);

/// Waits for a boot statement that proves that a newer boot of this node has replaced this one. If this process has
/// joined consensus by then, it stays up, and rejects requests with that reason. Otherwise it exits. It stores the
/// newer boot counter first, so that its next start continues from there.
///
/// A restored node that has not served yet always stops, because it has merely forgotten its later boots. So does
/// one whose newer boot belongs to a lost history.
pub(crate) async fn watch(
    member: &Arc<Member>,
    mut superseding_boots: mpsc::UnboundedReceiver<v1::BootKeys>,
) -> Result<(), StartError> {
    let mut serving_state = member.serving_state.subscribe();
    loop {
        if member.serving_state() == ServingState::Superseded(member.boot.signer.boot_counter) {
            crate::audit_gap::note_reused_boot(member).await?;
        }
        if let (ServingState::Superseded(counter), true) = (member.serving_state(), member.is_rejoining()) {
            return Err(StartError::Superseded { counter });
        }
        let statement = tokio::select! {
            biased;
            Some(statement) = superseding_boots.recv() => statement,
            // The member holds the sender, so this never fails.
            _ = serving_state.changed() => continue,
        };
        let checked = check_boot(&member.rosters, member.provider.as_ref(), &statement);
        let own_boot = BootId::of(&member.boot.statement);
        let is_newer = checked.is_some_and(|(node, _)| node == member.node) && BootId::of(&statement) > own_boot;
        if !is_newer || matches!(member.serving_state(), ServingState::Superseded(_)) {
            continue;
        }
        let counter = statement.boot_counter;
        let was_admitted = member.consensus.is_admitted();
        supersede(member, counter);
        if !was_admitted && !member.is_rejoining() && member.lost.borrow().is_empty() {
            crate::audit_gap::note_reused_boot(member).await?;
        }
        store_boot_counter(&member.local, counter).await?;
        if !was_admitted || member.may_have_forgotten_boots() && is_still_accepted(member).await {
            return Err(StartError::Superseded { counter });
        }
    }
}

/// Returns whether t − 1 other nodes still accept this boot. Unless operators have overridden one of them, or one lies, no
/// newer boot was admitted since this one, so the newer boot is from a history that a restore has lost.
async fn is_still_accepted(member: &Member) -> bool {
    let mut accepting = BTreeSet::from([member.node]);
    for _ in 0..PROBE_ATTEMPTS {
        for node in member.peers.nodes() {
            let probe = peer_request::Kind::Gossip(v1::Gossip::default());
            if let Ok(peer_response::Result::Gossip(_)) = member.peers.ask(node, probe, PROBE_TIMEOUT).await {
                accepting.insert(node);
            }
        }
        if accepting.len() >= usize::from(member.roster.threshold) {
            return true;
        }
        tokio::time::sleep(PROBE_TIMEOUT).await;
    }
    false
}

/// Leaves consensus if the log records another boot of this node whose counter is at least as high as this boot's.
/// Equal counters occur because a node whose disk was restored reuses a counter, and the log accepts each counter only
/// once.
pub(crate) fn retire_if_superseded(member: &Member) {
    let logged_counter = member.published.load().boots.get(&member.node).map(|boot| boot.counter);
    if let Some(counter) = logged_counter.filter(|counter| *counter >= member.boot.signer.boot_counter)
        && !member.is_announced()
    {
        supersede(member, counter);
    }
}

/// Makes this node leave consensus permanently, because a newer boot of the same node has replaced this one. `counter`
/// is the newer boot's counter.
fn supersede(member: &Member, counter: u64) {
    tracing::error!(
        counter,
        "a newer boot of this node has taken over; this process no longer participates"
    );
    member.consensus.retire();
    member.set_serving_state(ServingState::Superseded(counter));
}

impl Member {
    /// Returns the nodes that operators have let this boot skip, and that may still have another history.
    pub fn skipped_nodes(&self) -> BTreeSet<u16> {
        &*self.unmatched_nodes.lock() & &*self.lost.borrow()
    }

    /// Lets this boot join without the [`Self::skipped_nodes`] of the previous one. That must have been in the same process,
    /// so that nothing was rolled back in between.
    pub fn keep_skipping(&self, nodes: BTreeSet<u16>) {
        self.lost.send_replace(nodes);
    }
}
