//! Records what operators would see of a member: whether it serves, whom it blames, and the states that it signs.

use crate::environment::Site;
use crate::history::EventKind;
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;
use symbolon_node_core::{Member, Standing, status};

/// How often the status is read.
const LOOK_EVERY: Duration = Duration::from_millis(20);

/// Watches one boot until it ends.
pub(crate) async fn standing(member: Arc<Member>, site: Arc<Site>) {
    let (node, recorder) = (member.node, &site.recorder);
    let mut standing = member.standing.subscribe();
    let mut marks = member.consensus.marks();
    let mut frozen = false;
    let mut outvoted: BTreeSet<u32> = BTreeSet::new();
    let mut excluded: BTreeSet<u32> = BTreeSet::new();
    loop {
        tokio::select! {
            biased;
            Ok(()) = standing.changed() => {
                let now = standing.borrow_and_update().clone();
                match now {
                    Standing::Frozen(index) | Standing::Diverged(index) if !frozen => {
                        frozen = true;
                        recorder.note(EventKind::Froze { node, index });
                    }
                    Standing::Serving | Standing::Booting(_) if frozen => {
                        frozen = false;
                        recorder.note(EventKind::Thawed { node });
                    }
                    _ => {}
                }
            }
            Ok(()) = marks.changed() => {
                if let Some(mark) = marks.borrow_and_update().clone() {
                    let (index, root) = (mark.index, mark.state_root);
                    recorder.note(EventKind::Marked { node, index, root });
                }
            }
            () = tokio::time::sleep(LOOK_EVERY) => {
                let status = status(&member);
                for other in status.outvoted.iter().filter(|other| outvoted.insert(**other)) {
                    let other = u16::try_from(*other).unwrap_or_default();
                    recorder.note(EventKind::Outvoted { node: other, by: node });
                }
                for other in status.excluded.iter().filter(|other| excluded.insert(**other)) {
                    let what = format!("node {other} signed two histories");
                    recorder.note(EventKind::Blamed { by: node, what });
                }
            }
        }
    }
}
