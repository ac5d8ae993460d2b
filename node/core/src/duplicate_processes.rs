//! Duplicate processes that use another node's keys, such as a cloned machine. This node rejects them while the first
//! process answers, and reports them, because somebody has copied a disk and an HSM token.

use crate::member::Member;
use parking_lot::Mutex;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;
use symbolon_wire::v1;

/// How long this node waits for a peer's running process to answer a probe, when a second process claims to be the same
/// peer. The second process waits only one second for this node's answer.
const ANSWER_TIMEOUT: Duration = Duration::from_millis(600);
/// How long a node's status keeps showing that it rejected a second process that used some node's keys, in
/// milliseconds.
const REPORTED_FOR_MS: u64 = 60 * 60 * 1000;

/// The time at which this node last rejected a second process that runs with another node's keys, by node index. Times
/// are in milliseconds since this machine booted.
#[derive(Debug, Default)]
pub(crate) struct DuplicateProcesses(Mutex<BTreeMap<u16, u64>>);

impl DuplicateProcesses {
    /// Returns the nodes whose keys a second process tried to use, if that process was rejected within the last hour.
    pub(crate) fn recent_nodes(&self, now_ms: u64) -> BTreeSet<u16> {
        let mut rejections = self.0.lock();
        rejections.retain(|_, at_ms| now_ms.saturating_sub(*at_ms) < REPORTED_FOR_MS);
        rejections.keys().copied().collect()
    }
}

/// Returns whether the boot `requester` is a second process that runs as `node`. That is the case if the replicated log
/// records another boot of `node`, and that boot still responds. If two processes start concurrently, the log records
/// neither, and the newer one wins.
pub(crate) async fn is_duplicate(member: &Member, node: u16, requester: &v1::BootKeys) -> bool {
    let logged_boot = member.published.load().boots.get(&node).cloned();
    let Some(logged) = logged_boot.filter(|logged| logged.signing_key.spki() != requester.signing_key.as_ref()) else {
        return false;
    };
    #[cfg(feature = "sabotage")]
    if symbolon_sabotage::Bug::CopyAnswered.on() {
        return false;
    }
    let probe = member.peers.is_responding(node, &logged.tls_key);
    let original_answers = tokio::time::timeout(ANSWER_TIMEOUT, probe).await.unwrap_or(false);
    if original_answers {
        member.duplicates.0.lock().insert(node, member.host.boot_ms());
        tracing::error!(
            node,
            "rejected a second process with a node's keys, because the first still responds: find out who copied them"
        );
    }
    original_answers
}
