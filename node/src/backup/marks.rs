//! Marks data that is not fit for a new backup. The marks are files, so they also apply while the node is stopped.

use super::times::Event;
use super::{BackupCommandError, file_error};
use crate::run::RunError;
use std::io::ErrorKind;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;
use symbolon_node_core::{Member, ServingState, StartError};
use tokio::sync::watch;

/// How often a node checks whether its log stands still.
const STALL_INTERVAL: Duration = Duration::from_secs(1);

/// What has happened to a node since it last served.
#[derive(Clone, Copy)]
pub(super) enum Mark {
    Frozen,
    Restored,
    /// It has left the roster.
    Replaced,
    /// Another process has taken its place.
    Superseded,
    /// Its log stands still or lags, or did when it stopped. The file has the log index and the log time.
    Stalled,
    /// It has opened its store.
    Started,
    /// It may lack fragments, or did when it stopped.
    LacksFragments,
}

impl Mark {
    fn path(self, data: &Path) -> PathBuf {
        data.join(match self {
            Self::Frozen => "was-frozen",
            Self::Restored => "restored-unused",
            Self::Replaced => "was-replaced",
            Self::Superseded => "was-superseded",
            Self::Stalled => "stalled",
            Self::Started => "started-unused",
            Self::LacksFragments => "lacks-fragments",
        })
    }

    pub(super) fn is_set(self, data: &Path) -> bool {
        self.path(data).exists()
    }

    pub(super) fn set_since(self, data: &Path) -> Option<std::time::SystemTime> {
        self.path(data).metadata().ok()?.modified().ok()
    }

    /// Returns whether this mark has been set since before `backup` was written.
    pub(super) fn is_older_than(self, data: &Path, backup: &Path) -> bool {
        let modified = |path: &Path| path.metadata()?.modified();
        matches!((modified(&self.path(data)), modified(backup)), (Ok(marked), Ok(taken)) if marked <= taken)
    }

    pub(super) fn set(self, data: &Path) -> Result<(), BackupCommandError> {
        super::times::replace_file(&self.path(data), b"")
    }

    pub(super) fn remove(self, data: &Path) -> Result<(), BackupCommandError> {
        let path = self.path(data);
        match std::fs::remove_file(&path) {
            Err(error) if error.kind() == ErrorKind::NotFound => Ok(()),
            result => result.map_err(file_error(&path)),
        }
    }
}

/// Notes the first start since the node last served. Even a start that fails changes the store's files, so the mark gets
/// the date that they had before, `modified`. A new node has none.
pub(crate) fn note_start(data: &Path, modified: Option<std::time::SystemTime>) {
    let path = Mark::Started.path(data);
    let backdate = |()| {
        let result = modified.map_or(Ok(()), |time| std::fs::File::open(&path)?.set_modified(time));
        result.map_err(file_error(&path))
    };
    if !Mark::Started.is_set(data)
        && let Err(reason) = Mark::Started.set(data).and_then(backdate)
    {
        tracing::warn!(%reason, "failed to record for backups that this node starts");
    }
}

/// Notes if the node exits because it was replaced, or because another process runs in its place.
pub(crate) fn note_exit(data: &Path, error: &RunError) {
    let mark = match error {
        RunError::Member(StartError::Replaced) => Mark::Replaced,
        RunError::Member(StartError::DuplicateProcess { .. }) => Mark::Superseded,
        _ => return,
    };
    if let Err(reason) = mark.set(data) {
        tracing::warn!(%reason, "failed to record for backups that another node has taken this one's place");
    }
}

/// Returns whether the node has not served since its restore. An earlier build leaves that mark behind when it serves.
pub(super) fn is_unused_since_restore(data: &Path) -> bool {
    Mark::Restored.is_set(data) && !super::times::was_opened_by_earlier_build(data)
}

/// Fails if the node has learned that it was replaced.
pub(crate) fn require_not_replaced(data: &Path) -> Result<(), BackupCommandError> {
    match Mark::Replaced.is_set(data) {
        true => Err(BackupCommandError::Replaced),
        false => Ok(()),
    }
}

/// Returns at which index and log time the log stands still, if it does.
fn stalled_position(member: &Member) -> Option<(u64, u64)> {
    let is_booting = matches!(
        member.serving_state(),
        ServingState::Booting(_) | ServingState::Disputed(_)
    );
    let state = member.published.load();
    (is_booting || !member.is_log_advancing()).then_some((state.applied, state.log_time_ms))
}

/// Keeps the records of a stalled log, missing fragments and rollbacks current, so that they are still right once the node
/// has stopped or was killed.
pub(crate) async fn follow_progress(member: Arc<Member>, data: PathBuf) {
    let (mut noted, mut noted_rollbacks) = (None, Vec::new());
    loop {
        tokio::time::sleep(STALL_INTERVAL).await;
        let position = stalled_position(&member);
        if std::mem::replace(&mut noted, position) != position || position.is_none() && Mark::Stalled.is_set(&data) {
            note_stall(&member, &data);
        }
        note_missing_fragments(&member, &data);
        // `symbolon audit gap list` reports gaps that cannot be read.
        if let Ok(rollbacks) = member.rolled_back_times_ms()
            && rollbacks != noted_rollbacks
        {
            if let Err(reason) = super::times::record_passed_over(&data, &rollbacks) {
                tracing::warn!(%reason, "failed to record for drills which backups a rollback has passed over");
            }
            noted_rollbacks = rollbacks;
        }
    }
}

/// Notes whether the log stands still, and where.
pub(crate) fn note_stall(member: &Member, data: &Path) {
    let position = stalled_position(member);
    let path = Mark::Stalled.path(data);
    let result = match position.map(|(index, time_ms)| format!("{index} {time_ms}")) {
        Some(text) if std::fs::read_to_string(&path).is_ok_and(|marked| marked == text) => Ok(()),
        Some(text) => super::times::replace_file(&path, text.as_bytes()),
        None => Mark::Stalled.remove(data),
    };
    if let Err(reason) = result {
        tracing::warn!(%reason, "failed to record for backups whether the log advances");
    }
}

/// Notes whether a backup that is taken now may lack fragments.
pub(crate) fn note_missing_fragments(member: &Member, data: &Path) {
    let is_marked = Mark::LacksFragments.is_set(data);
    let is_first_after_restore = || Event::Backup.time_ms(data) < Event::Restore.time_ms(data);
    let result = match member
        .lacks_fragments()
        .unwrap_or_else(|| is_marked || is_first_after_restore())
    {
        lacks_fragments if lacks_fragments == is_marked => Ok(()),
        true => Mark::LacksFragments.set(data),
        false => Mark::LacksFragments.remove(data),
    };
    if let Err(reason) = result {
        tracing::warn!(%reason, "failed to record for backups whether fragments are missing");
    }
}

/// Returns the log time that [`note_stall`] has noted, if there is one.
pub(super) fn stalled_since_ms(data: &Path) -> Option<u64> {
    let text = std::fs::read_to_string(Mark::Stalled.path(data)).ok()?;
    text.split_once(' ')?.1.parse().ok().filter(|time_ms| *time_ms != 0)
}

/// Sets a mark whenever other nodes contradict this one, and removes all marks when it serves.
pub(crate) async fn maintain(mut states: watch::Receiver<ServingState>, data: PathBuf) {
    loop {
        let state = states.borrow_and_update().clone();
        let result = match state {
            _ if state.is_contradicted() => Mark::Frozen.set(&data),
            ServingState::Superseded(_) => Mark::Superseded.set(&data),
            ServingState::Serving => [
                Mark::Superseded,
                Mark::Frozen,
                Mark::Restored,
                Mark::Replaced,
                Mark::Started,
                Mark::Stalled,
            ]
            .into_iter()
            .try_for_each(|mark| mark.remove(&data)),
            _ => Ok(()),
        };
        if let Err(reason) = result {
            tracing::warn!(%reason, "failed to record for backups whether this node serves");
        }
        if states.changed().await.is_err() {
            return;
        }
    }
}
