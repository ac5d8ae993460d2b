//! Tells the folders of rule sets from those in which users keep ordinary secrets with similar paths.

use std::collections::BTreeMap;

use symbolon_client::{Client, Code};

use crate::KeySummary;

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

    /// Returns false only if `path` is known to belong to no rule set, so that no error can skip an erasure.
    pub async fn may_contain(&mut self, path: &str) -> bool {
        let Some((name, _)) = path.strip_prefix("data/").and_then(|rest| rest.split_once('/')) else {
            return false;
        };
        if let Some(verdict) = self.verdicts.get(name) {
            return *verdict;
        }
        let verdict = match self.has_real_keys(name).await {
            Some(verdict) => verdict,
            None => {
                self.may_exist(&format!("data/{name}/keys")).await
                    && self.may_exist(&format!("data/{name}/rules")).await
            }
        };
        self.verdicts.insert(name.to_owned(), verdict);
        verdict
    }

    /// Notes that the rules of `name` may have existed, although a restore has lost them.
    pub async fn add_lost_rules(&mut self, name: &str) {
        if self.verdicts.get(name) != Some(&true) {
            let verdict = self.has_real_keys(name).await.unwrap_or(true);
            self.verdicts.insert(name.to_owned(), verdict);
        }
    }

    /// Returns whether any version of the secret `keys` has a rule set's keys, or `None` if that is unknown.
    async fn has_real_keys(&self, name: &str) -> Option<bool> {
        let path = format!("data/{name}/keys");
        let mut verdict = None;
        let versions = self.client.metadata(&path).await.ok()?.versions;
        for version in versions.iter().filter(|version| !version.deleted) {
            let keys = self
                .client
                .get(&path, Some(version.version), "check for a rule set")
                .await
                .ok()?;
            if KeySummary::of(keys.value.expose()).is_some() {
                return Some(true);
            }
            verdict = Some(false);
        }
        // Undeleting a version may repair a rule set.
        verdict.filter(|_| versions.iter().all(|version| version.destroyed || !version.deleted))
    }

    async fn may_exist(&self, path: &str) -> bool {
        !self
            .client
            .metadata(path)
            .await
            .is_err_and(|error| error.code == Code::NotFound)
    }
}
