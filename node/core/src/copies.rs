//! Second processes with another node's keys, such as a cloned machine. This node refuses them while the first one answers,
//! and reports them: somebody has copied a disk and a token.

use crate::member::{Member, lock};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Mutex;
use std::time::Duration;
use symbolon_wire::v1;

/// How long the first process may take to answer. The second one waits for this node's answer for a second.
const ANSWER: Duration = Duration::from_millis(600);
/// How long a refused process is reported, ms.
const SEEN_MS: u64 = 60 * 60 * 1000;

/// When a second process of each node was refused last, on the boot-time clock.
#[derive(Debug, Default)]
pub(crate) struct Copies(Mutex<BTreeMap<u16, u64>>);

impl Copies {
    /// Nodes of which a second process was refused lately.
    pub(crate) fn seen(&self, now_ms: u64) -> BTreeSet<u16> {
        let mut seen = lock(&self.0);
        seen.retain(|_, at_ms| now_ms.saturating_sub(*at_ms) < SEEN_MS);
        seen.keys().copied().collect()
    }
}

/// Whether boot `asker` of `node` is a second process: the boot that the cluster has logged still answers. Of two that start at
/// once neither is logged, and the newer one counts.
pub(crate) async fn is_one(member: &Member, node: u16, asker: &v1::BootKeys) -> bool {
    let logged = member.shown.load().boots.get(&node).cloned();
    let Some(logged) = logged.filter(|logged| logged.signing_key.spki() != asker.signing_key.as_ref()) else {
        return false;
    };
    #[cfg(feature = "sabotage")]
    if symbolon_sabotage::Bug::CopyAnswered.on() {
        return false;
    }
    let asking = member.peers.answers(node, &logged.tls_key);
    let answers = tokio::time::timeout(ANSWER, asking).await.unwrap_or(false);
    if answers {
        lock(&member.copies.0).insert(node, member.host.boot_ms());
        tracing::error!(
            node,
            "a second process with a node's keys is refused, because the first one answers: find out who copied them"
        );
    }
    answers
}
