//! An in-memory store of records, with the same compare-and-set as the cluster.

use std::collections::HashMap;
use std::convert::Infallible;
use std::sync::Mutex;

use symbolon_accounts::records::{Records, SecretVersion};
use symbolon_crypto::secret::SecretBytes;

#[derive(Default)]
pub(crate) struct MemoryRecords(Mutex<HashMap<String, Vec<Vec<u8>>>>);

impl MemoryRecords {
    pub(crate) fn put(&self, path: &str, value: &str) {
        self.0
            .lock()
            .unwrap()
            .entry(path.to_owned())
            .or_default()
            .push(value.into());
    }

    pub(crate) fn copy(&self) -> Self {
        Self(Mutex::new(self.0.lock().unwrap().clone()))
    }

    /// Returns all versions of the record at `path`, oldest first.
    pub(crate) fn history(&self, path: &str) -> Vec<String> {
        let records = self.0.lock().unwrap();
        let versions = records.get(path).into_iter().flatten();
        versions
            .map(|value| String::from_utf8(value.clone()).unwrap())
            .collect()
    }
}

impl Records for MemoryRecords {
    type Error = Infallible;

    async fn read(&self, path: &str) -> Result<Option<SecretVersion>, Infallible> {
        let history = self.history(path);
        Ok(history.last().map(|value| SecretVersion {
            version: history.len() as u64,
            value: SecretBytes::copy_from(value.as_bytes()),
            content_type: "text/plain".to_owned(),
        }))
    }

    async fn write(&self, path: &str, value: &SecretBytes, _: &str, after: Option<u64>) -> Result<bool, Infallible> {
        let mut records = self.0.lock().unwrap();
        let versions = records.entry(path.to_owned()).or_default();
        if after.is_some_and(|after| after != versions.len() as u64) {
            return Ok(false);
        }
        versions.push(value.expose().to_vec());
        Ok(true)
    }
}
