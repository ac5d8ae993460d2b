//! Duplicate processes that use another node's keys, such as a cloned machine. This node rejects them while the first
//! process answers, and reports them, because somebody has copied a disk and an HSM token.

use crate::member::{Member, error};
use parking_lot::Mutex;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;
use symbolon_custody::admission::BootId;
use symbolon_wire::{Code, v1};

/// How long this node waits for a peer's running process to answer a probe, when a second process claims to be the same
/// peer. The second process waits only one second for this node's answer.
const ANSWER_TIMEOUT: Duration = Duration::from_millis(600);
/// How long a node's status keeps showing that it rejected a second process that used some node's keys, in
/// milliseconds.
const REPORTED_FOR_MS: u64 = 60 * 60 * 1000;

/// What this node has found out about boots of other nodes that the replicated log does not record.
#[derive(Debug, Default)]
pub(crate) struct DuplicateProcesses {
    /// The time at which this node last rejected a second process that runs with another node's keys, by node index.
    /// Times are in milliseconds since this machine booted.
    rejections: Mutex<BTreeMap<u16, u64>>,
    /// For each node, the last boot at whose arrival the logged boot did not respond. Waiting for a dead boot at each
    /// request would stall replication.
    successors: Mutex<BTreeMap<u16, v1::BootKeys>>,
}

impl DuplicateProcesses {
    /// Returns the nodes whose keys a second process tried to use, if that process was rejected within the last hour.
    pub(crate) fn recent_nodes(&self, now_ms: u64) -> BTreeSet<u16> {
        let mut rejections = self.rejections.lock();
        rejections.retain(|_, at_ms| now_ms.saturating_sub(*at_ms) < REPORTED_FOR_MS);
        rejections.keys().copied().collect()
    }
}

/// Returns whether `boot` is the newest boot of `node` in the replicated log. The TLS key matters most, because the
/// connection proves only that one: a copy of the HSM token can certify its own TLS key with the logged signing key.
fn is_logged(member: &Member, node: u16, boot: &v1::BootKeys) -> bool {
    let published = member.published.load();
    let logged = published.boots.get(&node);
    logged.is_some_and(|logged| {
        logged.signing_key.spki() == boot.signing_key.as_ref() && logged.tls_key.spki() == boot.tls_key.as_ref()
    })
}

/// Rejects a request from a second process that skips admission. Otherwise it could propose its own boot, and displace
/// the process that runs.
pub(crate) async fn screen(member: &Member, node: u16, requester: &v1::BootKeys) -> Result<(), v1::Error> {
    let is_same =
        |known: &v1::BootKeys| BootId::of(known) == BootId::of(requester) && known.tls_key == requester.tls_key;
    // The fence itself rejects an older boot.
    let is_fenced = |fence: v1::BootKeys| is_same(&fence) || BootId::of(&fence) > BootId::of(requester);
    let is_known = is_logged(member, node, requester)
        || member.fences.newest(node).is_some_and(is_fenced)
        || member.duplicates.successors.lock().get(&node).is_some_and(is_same);
    if !is_known {
        reject_duplicate(member, node, requester).await?;
        member.duplicates.successors.lock().insert(node, requester.clone());
    }
    Ok(())
}

/// Rejects a request for key material unless the replicated log records the requesting boot. A copy of a node's HSM
/// token can certify any boot, but it cannot get one logged without operators seeing that.
pub(crate) async fn require_logged(member: &Member, node: u16, requester: &v1::BootKeys) -> Result<(), v1::Error> {
    if is_logged(member, node, requester) {
        return Ok(());
    }
    reject_duplicate(member, node, requester).await?;
    let boot = requester.boot_counter;
    tracing::warn!(node, boot, "refused a repair to a boot that is not in the log");
    let message = format!("boot {boot} of node {node} is not in the log of node {}", member.node);
    Err(error(Code::NotFresh, message, "ask again once it is"))
}

/// Fails if the boot `requester` is a second process that runs as `node`. That is the case if the replicated log
/// records another boot of `node`, and that boot still responds. If two processes start concurrently, the log records
/// neither, and the newer one wins.
pub(crate) async fn reject_duplicate(member: &Member, node: u16, requester: &v1::BootKeys) -> Result<(), v1::Error> {
    let logged_boot = member.published.load().boots.get(&node).cloned();
    let Some(logged) = logged_boot.filter(|_| !is_logged(member, node, requester)) else {
        return Ok(());
    };
    #[cfg(feature = "sabotage")]
    if symbolon_sabotage::Bug::CopyAnswered.on() {
        return Ok(());
    }
    let probe = member.peers.is_responding(node, &logged.tls_key);
    if !tokio::time::timeout(ANSWER_TIMEOUT, probe).await.unwrap_or(false) {
        return Ok(());
    }
    member.duplicates.rejections.lock().insert(node, member.host.boot_ms());
    tracing::error!(
        node,
        "rejected a second process with a node's keys, because the first still responds: find out who copied them"
    );
    let message = format!(
        "the process of node {node} that started first answers node {}",
        member.node
    );
    Err(error(Code::Conflict, message, "stop one of the two"))
}
