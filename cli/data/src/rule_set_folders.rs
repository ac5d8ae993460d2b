//! Tells the folders of rule sets from those in which users keep ordinary secrets with similar paths.

use std::collections::BTreeMap;

use symbolon_client::{Client, Code};

use crate::KeySummary;
use crate::rule_set::parse_rules;

/// What one cluster's folders below `data` hold. Each is checked only once.
pub struct RuleSetFolders<'a> {
    client: &'a Client,
    /// Whether each folder may hold a rule set.
    verdicts: BTreeMap<String, bool>,
}

impl<'a> RuleSetFolders<'a> {
    /// Starts without any knowledge of the cluster of `client`.
    #[must_use]
    pub fn new(client: &'a Client) -> Self {
        Self {
            client,
            verdicts: BTreeMap::new(),
        }
    }

    /// Returns false only if the folder of `path` lacks `keys` or `rules`, or their values show that it holds no rule set.
    /// An error alone must not skip an erasure.
    pub async fn may_contain(&mut self, path: &str) -> bool {
        let Some((name, _)) = path.strip_prefix("data/").and_then(|rest| rest.split_once('/')) else {
            return false;
        };
        if let Some(verdict) = self.verdicts.get(name) {
            return *verdict;
        }
        let verdict = match self.inspect(name, "keys", are_keys).await {
            Contents::RuleSetPart => true,
            Contents::Missing | Contents::Ordinary => false,
            keys => match self.inspect(name, "rules", are_rules).await {
                Contents::RuleSetPart | Contents::Unknown => true,
                Contents::PartlyOrdinary => keys == Contents::Unknown,
                Contents::Missing | Contents::Ordinary => false,
            },
        };
        self.verdicts.insert(name.to_owned(), verdict);
        verdict
    }

    /// Notes that the rules of `name` may have existed, although a restore has lost them.
    pub async fn add_lost_rules(&mut self, name: &str) {
        let keys = self.inspect(name, "keys", are_keys).await;
        self.verdicts.insert(name.to_owned(), keys != Contents::Ordinary);
    }

    /// Reads the versions of one secret of the folder `name`, until `is_part` accepts one.
    async fn inspect(&self, name: &str, secret: &str, is_part: fn(&[u8]) -> bool) -> Contents {
        let path = format!("data/{name}/{secret}");
        let versions = match self.client.metadata(&path).await {
            Ok(metadata) => metadata.versions,
            Err(error) if error.code == Code::NotFound => return Contents::Missing,
            Err(_) => return Contents::Unknown,
        };
        let mut has_ordinary_value = false;
        let mut has_hidden_value = versions.iter().any(|version| version.deleted && !version.destroyed);
        for version in versions.iter().filter(|version| !version.deleted) {
            match self
                .client
                .get(&path, Some(version.version), "check for a rule set")
                .await
            {
                Ok(opened) if is_part(opened.value.expose()) => return Contents::RuleSetPart,
                Ok(_) => has_ordinary_value = true,
                // It has expired.
                Err(error) if error.code == Code::NotFound => has_hidden_value = true,
                Err(_) => return Contents::Unknown,
            }
        }
        match (has_ordinary_value, has_hidden_value) {
            (false, _) => Contents::Unknown,
            (true, true) => Contents::PartlyOrdinary,
            (true, false) => Contents::Ordinary,
        }
    }
}

/// What the versions of a secret named `keys` or `rules` hold.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Contents {
    Missing,
    /// At least one belongs to a rule set.
    RuleSetPart,
    Ordinary,
    /// The readable ones are ordinary, but undeleting another may repair a rule set.
    PartlyOrdinary,
    Unknown,
}

fn are_keys(value: &[u8]) -> bool {
    KeySummary::of(value).is_some()
}

/// Also accepts rules with a typing error, or with a setting of a later build.
fn are_rules(value: &[u8]) -> bool {
    parse_rules(value).is_ok()
        || value
            .split(|byte| *byte == b'\n')
            .any(|line| line.trim_ascii_start().starts_with(b"[fields"))
}
