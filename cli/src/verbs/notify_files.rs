//! Moves the files of `notify` into and out of a sandboxed service's state directory. The progress file holds the
//! position in the logs and the unsent events, so losing it would lose notifications.

use std::path::{Path, PathBuf};

use symbolon_cli_common::failure::{Error, file};
use symbolon_cli_common::settings::{Readers, replace_file};

/// Returns the path at which the sandboxed `notify` service keeps its copy of the progress file. That file holds the
/// position in the audit logs and the unsent events.
fn sandboxed_path(state_folder: &Path, progress: &Path) -> PathBuf {
    let name = progress.file_name().unwrap_or_default();
    state_folder.join("symbolon").join(name)
}

fn copy(from: &Path, to: &Path) -> Result<(), Error> {
    let bytes = std::fs::read(from).map_err(|error| file(from, &error))?;
    replace_file(to, &bytes, Readers::Owner)
}

/// Copies the sandboxed `notify` service's progress file (its position in the audit logs, and its unsent events) to
/// `progress`, if the service's file is newer. Does not follow a symbolic link that the service has put in its place.
pub(super) fn move_out_of_sandbox(state_folder: &Path, progress: &Path) -> Result<(), Error> {
    let modified = |path: &Path| {
        let metadata = path.symlink_metadata().ok().filter(|metadata| metadata.is_file());
        metadata?.modified().ok()
    };
    let sandboxed = sandboxed_path(state_folder, progress);
    if modified(&sandboxed) <= modified(progress) {
        return Ok(());
    }
    copy(&sandboxed, progress)
}

/// Prepares the state directory of the sandboxed `notify` service. If the directory does not exist yet, copies the file
/// `progress` (the position in the audit logs, and the unsent events) into it. Makes `metrics` a symbolic link into the
/// directory. Returns the paths of both files there.
pub(super) fn move_into_sandbox(
    state_folder: &Path,
    progress: &Path,
    metrics: Option<&Path>,
) -> Result<(PathBuf, Option<PathBuf>), Error> {
    let sandboxed = sandboxed_path(state_folder, progress);
    // systemd transfers a directory that root owns, with its contents, to the service's user.
    if progress.exists() && !state_folder.exists() {
        copy(progress, &sandboxed)?;
    }
    let Some(metrics) = metrics else {
        return Ok((sandboxed, None));
    };
    let target = state_folder.join("metrics.prom");
    let link = metrics.with_extension("new-link");
    std::os::unix::fs::symlink(&target, &link)
        .and_then(|()| std::fs::rename(&link, metrics))
        .map_err(|error| file(metrics, &error))?;
    Ok((sandboxed, Some(target)))
}

#[cfg(test)]
mod tests {
    use std::fs::{self, File};
    use std::time::SystemTime;

    use super::*;

    #[test]
    fn progress_and_metrics_follow_the_service_into_its_sandbox_and_back() {
        let root = tempfile::tempdir().unwrap();
        let [state, progress, metrics] = ["state", "notify.json", "notify.prom"].map(|name| root.path().join(name));
        let read = |path: &Path| fs::read_to_string(path).unwrap();
        fs::write(&progress, "first").unwrap();
        let (sandboxed, sandboxed_metrics) = move_into_sandbox(&state, &progress, Some(&metrics)).unwrap();
        assert_eq!(read(&sandboxed), "first");
        fs::write(sandboxed_metrics.unwrap(), "up 1").unwrap();
        assert_eq!(read(&metrics), "up 1");

        // Installing the service again does not reset its progress.
        fs::write(&sandboxed, "second").unwrap();
        move_into_sandbox(&state, &progress, Some(&metrics)).unwrap();
        assert_eq!(read(&sandboxed), "second");

        let make_old = |path: &Path| File::open(path).unwrap().set_modified(SystemTime::UNIX_EPOCH).unwrap();
        make_old(&progress);
        move_out_of_sandbox(&state, &progress).unwrap();
        assert_eq!(read(&progress), "second");

        // Root must not copy a file that the service has only pointed to.
        make_old(&progress);
        fs::remove_file(&sandboxed).unwrap();
        std::os::unix::fs::symlink(&metrics, &sandboxed).unwrap();
        move_out_of_sandbox(&state, &progress).unwrap();
        assert_eq!(read(&progress), "second");
    }
}
