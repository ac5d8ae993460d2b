//! Notices when a file that a run depends on is replaced, which the run cannot repair.
//!
//! A directory with renewed files cannot be created again, because another user could own the new one, and the sandbox
//! would not show it. A mount hides only the file that existed at the start, so the command can read its replacement.

use std::future::pending;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::time::Duration;

use symbolon_cli_common::failure::{Error, local};
use symbolon_cli_common::output::printable;
use symbolon_client::Identity;

use crate::child::print_or_defer;
use crate::sandbox::Isolation;

const CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// How long a command may take to exit when stopping it is not urgent.
pub(crate) const GRACE_PERIOD: Duration = Duration::from_secs(20);

/// The reason why the command must be stopped.
pub(crate) struct Loss {
    pub(crate) error: Error,
    /// How long the command may take to exit.
    pub(crate) grace_period: Duration,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Role {
    /// A directory in which tokens or a certificate are renewed.
    Output,
    /// A hidden identity without a passphrase.
    Identity,
    /// Any other hidden file or directory.
    Hidden,
}

struct WatchedFile {
    path: PathBuf,
    role: Role,
    id: Option<(u64, u64)>,
}

/// The files that must stay the same while the command runs.
pub(crate) struct WatchedFiles(Vec<WatchedFile>);

impl WatchedFiles {
    /// Notes the current state of the output `directories`, and of the files that `isolation` hides.
    pub(crate) fn new<'a>(directories: impl Iterator<Item = &'a Path>, isolation: Option<&'a Isolation>) -> Self {
        let hidden = isolation.map_or(&[][..], |isolation| &isolation.hidden);
        let is_covered = |path: &PathBuf| hidden.iter().any(|other| other != path && path.starts_with(other));
        let with_role = |path: &'a PathBuf| match path.is_file() && Identity::load(path).is_ok() {
            true => (path.as_path(), Role::Identity),
            false => (path.as_path(), Role::Hidden),
        };
        let hidden = hidden
            .iter()
            .filter(|path| path.exists() && !is_covered(path))
            .map(with_role);
        let files = directories.map(|path| (path, Role::Output)).chain(hidden);
        let watch = |(path, role): (&Path, Role)| WatchedFile {
            path: path.to_owned(),
            role,
            id: file_id(path),
        };
        Self(files.map(watch).collect())
    }

    /// Waits until the command must be stopped. Other replacements only cause a warning.
    pub(crate) async fn wait_for_loss(mut self) -> Loss {
        while !self.0.is_empty() {
            tokio::time::sleep(CHECK_INTERVAL).await;
            let replaced = self.0.extract_if(.., WatchedFile::is_replaced);
            if let Some(loss) = replaced
                .filter_map(|file| file.report())
                .min_by_key(|loss| loss.grace_period)
            {
                return loss;
            }
        }
        pending().await
    }
}

impl WatchedFile {
    fn is_replaced(&mut self) -> bool {
        let id = file_id(&self.path);
        // A deleted file reveals nothing, but the next one at its path does, even if it reuses the inode.
        if id.is_none() && self.role != Role::Output {
            self.id = None;
        }
        id != self.id
    }

    /// Returns the loss that the file's replacement is, or else prints a warning.
    fn report(&self) -> Option<Loss> {
        let path = self.path.display();
        let (reason, next, grace_period) = match self.role {
            Role::Output => (
                format!("{path} was deleted or replaced, so its files cannot be renewed"),
                "start it again. systemd empties /dev/shm when a user logs out, unless logind.conf has RemoveIPC=no",
                GRACE_PERIOD,
            ),
            Role::Identity => (
                format!("{path} was replaced, and the sandbox cannot hide the new identity from it"),
                "if you do not trust the command, replace that key too. To keep a command running, overwrite the file: cat NEW >FILE",
                Duration::ZERO,
            ),
            Role::Hidden => {
                print_or_defer(&printable(&format!(
                    "warning: {path} was replaced, so it is no longer hidden from the command"
                )));
                return None;
            }
        };
        let error = local("the command was stopped").because(reason).next(next);
        Some(Loss { error, grace_period })
    }
}

fn file_id(path: &Path) -> Option<(u64, u64)> {
    let metadata = path.metadata().ok()?;
    Some((metadata.dev(), metadata.ino()))
}
