//! Writers that run during a test's faults, and a check that their acknowledged writes are there afterwards.

use super::{Running, shared};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use symbolon_client::{Client, PutOptions};

/// The last acknowledged write of each path: path → (version, value).
pub type Acknowledged = BTreeMap<String, (u64, String)>;

/// Writers that write until they are told to stop.
pub struct Writers {
    stop: Arc<AtomicBool>,
    /// Number of acknowledged writes.
    pub written: Arc<AtomicU64>,
    tasks: Vec<tokio::task::JoinHandle<Acknowledged>>,
}

impl Writers {
    pub fn start(client: &Client, tasks: usize) -> Self {
        let stop = Arc::new(AtomicBool::new(false));
        let written = Arc::new(AtomicU64::new(0));
        let spawn = |task: usize| {
            let client = shared(client);
            let stop = Arc::clone(&stop);
            let written = Arc::clone(&written);
            tokio::spawn(async move {
                let mut acknowledged = BTreeMap::new();
                for round in 0.. {
                    if stop.load(Ordering::Relaxed) {
                        break;
                    }
                    let path = format!("prod/load/{task}-{}", round % 5);
                    let value = format!("value {task} {round}");
                    // A write with unknown outcome does not count as acknowledged; a later write supersedes it in any
                    // case.
                    if let Ok(put) = client.put(&path, value.as_bytes(), PutOptions::default()).await {
                        acknowledged.insert(path, (put.version, value));
                        written.fetch_add(1, Ordering::Relaxed);
                    }
                }
                acknowledged
            })
        };
        Self {
            tasks: (0..tasks).map(spawn).collect(),
            stop,
            written,
        }
    }

    pub async fn stop(self) -> Acknowledged {
        self.stop.store(true, Ordering::Relaxed);
        let mut all = BTreeMap::new();
        for task in self.tasks {
            all.extend(task.await.unwrap());
        }
        all
    }
}

/// Checks that every acknowledged version is there as it was written, that no older one is taken for the latest, and
/// that no honest node is blamed.
pub async fn all_there(run: &Running, acknowledged: &Acknowledged) {
    for (path, (version, value)) in acknowledged {
        let latest = run.read(path, None).await.unwrap();
        assert!(
            latest.version >= *version,
            "{path}: version {version} was acknowledged, {} is there",
            latest.version
        );
        let that = run.read(path, Some(*version)).await.unwrap();
        assert_eq!(that.value.expose(), value.as_bytes(), "{path} version {version}");
        assert!(
            that.culprits.is_empty(),
            "an honest node was blamed: {:?}",
            that.culprits
        );
    }
}
