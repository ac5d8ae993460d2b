//! Records what operators would see of a member: whether it serves, whom it blames, and the states that it signs.

use crate::environment::Environment;
use crate::history::EventKind;
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;
use symbolon_node_core::{Member, ServingState, status};

/// How often the status is read.
const POLL_INTERVAL: Duration = Duration::from_millis(20);

/// Records a member's state changes, snapshot marks and accusations in the history, until its boot ends.
pub(crate) async fn watch_member(member: Arc<Member>, environment: Arc<Environment>) {
    let (node, recorder) = (member.node, &environment.recorder);
    let mut standing = member.serving_state.subscribe();
    let mut marks = member.consensus.watch_snapshot_marks();
    let mut frozen = false;
    let mut outvoted: BTreeSet<u32> = BTreeSet::new();
    let mut excluded: BTreeSet<u32> = BTreeSet::new();
    loop {
        tokio::select! {
            biased;
            Ok(()) = standing.changed() => {
                let state = standing.borrow_and_update().clone();
                match state {
                    ServingState::Frozen(index) | ServingState::Diverged(index) if !frozen => {
                        frozen = true;
                        recorder.record(EventKind::Froze { node, index });
                    }
                    ServingState::Serving | ServingState::Booting(_) if frozen => {
                        frozen = false;
                        recorder.record(EventKind::Thawed { node });
                    }
                    _ => {}
                }
            }
            Ok(()) = marks.changed() => {
                if let Some(mark) = marks.borrow_and_update().clone() {
                    let (index, root) = (mark.index, mark.state_root);
                    recorder.record(EventKind::Marked { node, index, root });
                }
            }
            () = tokio::time::sleep(POLL_INTERVAL) => {
                let status = status(&member);
                for other in status.outvoted.iter().filter(|other| outvoted.insert(**other)) {
                    let other = u16::try_from(*other).unwrap_or_default();
                    recorder.record(EventKind::Outvoted { node: other, by: node });
                }
                for other in status.excluded.iter().filter(|other| excluded.insert(**other)) {
                    let what = format!("node {other} signed two histories");
                    recorder.record(EventKind::Blamed { by: node, what });
                }
            }
        }
    }
}
