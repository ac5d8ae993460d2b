//! The files in which imports keep records for later ones, next to the user's configuration.

use std::collections::BTreeSet;
use std::io::ErrorKind;
use std::path::PathBuf;

use serde::Serialize;
use serde::de::DeserializeOwned;
use symbolon_cli_common::failure::{Error, file};
use symbolon_cli_common::output::say;
use symbolon_cli_common::settings::Settings;
use symbolon_client::Client;
use symbolon_settings::files::{Readers, replace_file};

/// A JSON file about the imports from one cluster into another.
#[derive(Clone, Default)]
pub(super) struct RecordFile(PathBuf);

fn directory(settings: &Settings) -> PathBuf {
    settings.user_file.with_file_name("imports")
}

impl RecordFile {
    pub(super) fn of(old: &Client, new: &Client, settings: &Settings, extension: &str) -> Self {
        let name = format!("{}-from-{}.{extension}", new.roster().cluster, old.roster().cluster);
        Self(directory(settings).join(name))
    }

    /// Returns whether this machine has imported access between the two clusters only by way of others.
    pub(super) fn is_only_indirect(old: &Client, new: &Client, settings: &Settings) -> bool {
        // Reading the record reports an unreadable directory.
        let files = directory(settings).read_dir().into_iter().flatten().flatten();
        let names: Vec<String> = files.filter_map(|file| file.file_name().into_string().ok()).collect();
        let imports = names
            .iter()
            .filter_map(|name| name.strip_suffix(".json")?.split_once("-from-"));
        let [old, new] = [old, new].map(|client| client.roster().cluster.to_string());
        let step_count = |target: &str, source: &str| {
            let mut reached = BTreeSet::from([source]);
            (1..=names.len()).find(|_| {
                reached = imports
                    .clone()
                    .filter(|(_, from)| reached.contains(from))
                    .map(|(to, _)| to)
                    .collect();
                reached.contains(target)
            })
        };
        old != new && step_count(&new, &old).into_iter().chain(step_count(&old, &new)).min() > Some(1)
    }

    /// Reads the record, which is empty before the first import.
    pub(super) fn read<T: Default + DeserializeOwned>(&self) -> Result<T, Error> {
        let record = match std::fs::read(&self.0) {
            Err(error) if matches!(error.kind(), ErrorKind::NotFound | ErrorKind::NotADirectory) => Ok(T::default()),
            result => result.and_then(|text| Ok(serde_json::from_slice(&text)?)),
        };
        record.map_err(|error| {
            file(&self.0, &error)
                .next("delete it; without it, more differences count as conflicts, and no rollback is noticed")
        })
    }

    /// Stores the record. A failure loses no data, so it is only a warning.
    pub(super) fn save(&self, record: &impl Serialize) {
        let text = serde_json::to_vec_pretty(record).map_err(|error| file(&self.0, &error.into()));
        if let Err(error) = text.and_then(|text| replace_file(&self.0, &text, Readers::Owner)) {
            say(&format!(
                "warning: the next import may report conflicts, because this one cannot be recorded: {}",
                error.message
            ));
        }
    }
}
