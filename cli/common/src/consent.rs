//! Remembers what the user has allowed a project's files to do. Each consent applies to one cluster, because a project can
//! select another cluster, where the same path is another secret.

use std::collections::BTreeSet;
use std::path::PathBuf;

use crate::failure::Error;
use crate::output::say;
use crate::session::endpoint;
use crate::settings::{Readers, Settings, replace_file};

/// What the user has agreed to for each cluster, such as letting a `.env` file read a certain secret. The consents are
/// stored in a file next to the user's configuration, one per line: `GENESIS-HASH SUBJECT`.
pub struct Consents {
    file: PathBuf,
    lines: BTreeSet<String>,
    /// The genesis hash of the selected cluster, in hex. It is empty if no cluster is selected.
    cluster: String,
    /// Whether to accept stored consents that name no cluster, which earlier versions of `symbolon` wrote. A consent
    /// records what the user has allowed a project's files to do. Those without a cluster count only if the user
    /// selected the cluster, and not if a project's configuration did.
    accepts_unbound: bool,
}

impl Consents {
    /// Reads from `file` what the user has agreed to, such as letting a `.env` file read a certain secret. A missing
    /// file contains no consents.
    pub fn load(file: PathBuf, settings: &Settings) -> Result<Self, Error> {
        let text = match file.exists() {
            true => symbolon_settings::text::read(&file)?,
            false => String::new(),
        };
        // Without a valid address nothing can be read, and connecting reports the reason.
        let cluster = endpoint(settings).map(|endpoint| hex::encode(endpoint.genesis()));
        Ok(Self {
            file,
            lines: text.lines().map(str::to_owned).collect(),
            cluster: cluster.unwrap_or_default(),
            accepts_unbound: !settings.project_selects_cluster,
        })
    }

    /// Returns whether no consent is stored for any cluster. A consent records something that the user has allowed a
    /// project's files to do.
    pub fn is_empty(&self) -> bool {
        self.lines.is_empty()
    }

    /// Returns whether the user has allowed a project's files to do what `subject` describes, on the selected cluster.
    /// Earlier versions of Symbolon stored consents without a cluster. Such a consent is bound to the first cluster for
    /// which it is used.
    pub fn covers(&mut self, subject: &str) -> bool {
        if self.lines.contains(&self.line(subject)) {
            return true;
        }
        let is_unbound = self.accepts_unbound && self.lines.contains(subject);
        if is_unbound && let Err(error) = self.add([subject.to_owned()]) {
            say(&format!(
                "warning: your earlier consent could not be limited to this cluster: {}",
                error.message
            ));
        }
        is_unbound
    }

    /// Saves the user's consent to `subjects`, for the selected cluster. A subject is a text that names what is
    /// allowed, such as a `.env` file reading a certain secret.
    pub fn add(&mut self, subjects: impl IntoIterator<Item = String>) -> Result<(), Error> {
        for subject in subjects {
            self.lines.remove(&subject);
            self.lines.insert(self.line(&subject));
        }
        let text: String = self.lines.iter().map(|line| format!("{line}\n")).collect();
        replace_file(&self.file, text.as_bytes(), Readers::Owner)
    }

    fn line(&self, subject: &str) -> String {
        format!("{} {subject}", self.cluster)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_consent_counts_for_one_cluster_and_an_old_one_not_for_a_projects_choice() {
        let directory = tempfile::tempdir().unwrap();
        let file = directory.path().join("consents");
        std::fs::write(&file, "KEY=shop/key\n").unwrap();
        let covers = |cluster: &str, accepts_unbound| {
            let text = std::fs::read_to_string(&file).unwrap();
            let mut consents = Consents {
                file: file.clone(),
                lines: text.lines().map(str::to_owned).collect(),
                cluster: cluster.to_owned(),
                accepts_unbound,
            };
            consents.covers("KEY=shop/key")
        };
        assert!(!covers("prod", false));
        assert!(covers("dev", true));
        assert!(covers("dev", false) && !covers("prod", true));
    }
}
