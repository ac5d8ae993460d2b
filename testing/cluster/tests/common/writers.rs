//! Background writers that run while a test injects faults, and a check that their acknowledged writes survive.

use super::{RunningCluster, shared};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use symbolon_client::{Client, PutOptions};

/// The last acknowledged write of each path: path → (version, value).
pub type AcknowledgedWrites = BTreeMap<String, (u64, String)>;

/// Background tasks that write secrets until they are stopped.
pub struct Writers {
    stop: Arc<AtomicBool>,
    /// The number of acknowledged writes.
    pub write_count: Arc<AtomicU64>,
    tasks: Vec<tokio::task::JoinHandle<AcknowledgedWrites>>,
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
            write_count: written,
        }
    }

    pub async fn stop(self) -> AcknowledgedWrites {
        self.stop.store(true, Ordering::Relaxed);
        let mut acknowledged = BTreeMap::new();
        for task in self.tasks {
            acknowledged.extend(task.await.unwrap());
        }
        acknowledged
    }
}

/// Checks that every acknowledged version can be read as it was written, that no older version is returned as the
/// latest, and that no honest node is blamed.
pub async fn assert_none_lost(run: &RunningCluster, acknowledged: &AcknowledgedWrites) {
    for (path, (version, value)) in acknowledged {
        let latest = run.read(path, None).await.unwrap();
        assert!(
            latest.version >= *version,
            "{path}: version {version} was acknowledged, {} is there",
            latest.version
        );
        let opened = run.read(path, Some(*version)).await.unwrap();
        assert_eq!(opened.value.expose(), value.as_bytes(), "{path} version {version}");
        assert!(
            opened.culprits.is_empty(),
            "an honest node was blamed: {:?}",
            opened.culprits
        );
    }
}
