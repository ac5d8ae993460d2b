//! Checks that the history which clients of real processes observe is linearizable. It covers reads, writes, deletions
//! and permission changes, while nodes are killed and paused.

use crate::common::{POLICIES, RunningCluster, number_from_env, shared, start_busy_cluster};
use std::collections::BTreeSet;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;
use symbolon_client::{Client, Code, Error, Options, PutOptions, v1};
use symbolon_crypto::enc::sha256;
use symbolon_devcluster::{AgentSpec, Spec};
use symbolon_linearizability::secret::{Answer, Call, Secret, VersionChange};
use symbolon_linearizability::{Operation, check};

type Op = Operation<Call, Answer>;

const TIMEOUT: Duration = Duration::from_secs(30);
const CLIENTS: usize = 32;
/// The approximate number of operations on one secret. It is large enough for clients to conflict, and small enough for
/// a fast check.
const OPERATIONS_PER_SECRET: u64 = 2_000;
/// The reader that may always read.
const PERMANENT_READER: u16 = 1;
/// The reader whose access is alternately revoked and granted.
const INTERMITTENT_READER: u16 = 2;

/// The record of all operations, with the order in which they began and ended.
#[derive(Default)]
struct History {
    logical_clock: AtomicU64,
    /// The number of operations that have finished.
    finished_count: AtomicU64,
    /// The operations, each with the number of its secret, or `None` if it affects all secrets.
    operations: Mutex<Vec<(Option<u64>, Op)>>,
}

impl History {
    async fn record(
        &self,
        secret: Option<u64>,
        call: Call,
        request: impl Future<Output = Result<Answer, Error>>,
    ) -> Option<Answer> {
        let began = self.logical_clock.fetch_add(1, Ordering::SeqCst);
        let result = request.await;
        let ended_at = self.logical_clock.fetch_add(1, Ordering::SeqCst);
        let ended = match result {
            Ok(answer) => Some((ended_at, answer)),
            Err(error) => {
                assert_eq!(error.culprits, Vec::new(), "an honest node was blamed: {error}");
                match (error.code, &call) {
                    (Code::Conflict, _) => Some((ended_at, Answer::Conflict)),
                    (Code::NotFound, _) => Some((ended_at, Answer::NotFound)),
                    (Code::Denied, Call::Read { .. }) => Some((ended_at, Answer::Denied)),
                    (Code::OutcomeUnknown, _) => None,
                    // The operation had no effect, and gave no information about the secret.
                    (Code::NoQuorum | Code::NotFresh | Code::Unreachable | Code::Timeout | Code::Overloaded, _) => {
                        return None;
                    }
                    (code, _) => panic!("{call:?}: {code} {error}"),
                }
            }
        };
        let answer = ended.as_ref().map(|(_, answer)| answer.clone());
        self.finished_count.fetch_add(1, Ordering::Relaxed);
        self.operations
            .lock()
            .unwrap()
            .push((secret, Operation { call, began, ended }));
        answer
    }
}

fn path(secret: u64) -> String {
    format!("prod/linear/{secret}")
}

async fn read(history: &History, client: &Client, reader: u16, secret: u64, version: Option<u64>) -> Option<u64> {
    let request = async {
        let opened = client.get(&path(secret), version, "").await?;
        assert_eq!(opened.culprits, Vec::new(), "an honest node was blamed");
        Ok(Answer::Value {
            version: opened.version,
            value: sha256(opened.value.expose()),
        })
    };
    match history
        .record(Some(secret), Call::Read { reader, version }, request)
        .await
    {
        Some(Answer::Value { version, .. }) => Some(version),
        _ => None,
    }
}

async fn write(history: &History, client: &Client, secret: u64, previous: u64) {
    let value = format!("{secret} {previous} {}", rand::random::<u64>());
    let call = Call::Write {
        previous,
        value: sha256(value.as_bytes()),
    };
    let request = async {
        let options = PutOptions {
            cas: Some(previous),
            ..PutOptions::default()
        };
        let put = client.put(&path(secret), value.as_bytes(), options).await?;
        assert_eq!(put.version, previous + 1);
        Ok(Answer::Done)
    };
    history.record(Some(secret), call, request).await;
}

async fn change(history: &History, client: &Client, secret: u64, version: u64, change: VersionChange) {
    let call = Call::Change {
        change,
        version,
        latest: None,
    };
    let request = async {
        match change {
            VersionChange::Delete => client.delete(&path(secret), &[version]).await?,
            VersionChange::Undelete => client.undelete(&path(secret), &[version]).await?,
            VersionChange::Destroy => client.destroy(&path(secret), &[version]).await?,
        };
        Ok(Answer::Done)
    };
    history.record(Some(secret), call, request).await;
}

/// Runs one client's workload: random operations in sequence, until the history holds `operations` of them.
async fn run_workload(
    history: Arc<History>,
    writer: Arc<Client>,
    permanent_reader: Arc<Client>,
    intermittent_reader: Arc<Client>,
    operations: u64,
) {
    let secrets = (operations / OPERATIONS_PER_SECRET).max(1);
    while history.finished_count.load(Ordering::Relaxed) < operations {
        let secret = rand::random_range(0..secrets);
        let kind: usize = rand::random_range(0..100);
        match kind {
            0..75 => {
                read(&history, &permanent_reader, PERMANENT_READER, secret, None).await;
            }
            75..82 => {
                read(&history, &intermittent_reader, INTERMITTENT_READER, secret, None).await;
            }
            82..97 => {
                // A write must name the version it follows; metadata also shows hidden versions.
                let known_version = latest_version(&writer, secret).await;
                if let Some(latest) = known_version {
                    write(&history, &writer, secret, latest).await;
                }
            }
            kind => {
                if let Some(latest) = latest_version(&writer, secret).await
                    && latest > 0
                {
                    let version_change =
                        [VersionChange::Delete, VersionChange::Undelete, VersionChange::Destroy][kind - 97];
                    change(&history, &writer, secret, latest, version_change).await;
                }
            }
        }
    }
}

/// Returns the latest version that one node knows, 0 if there is none, or `None` if the request fails.
async fn latest_version(client: &Client, secret: u64) -> Option<u64> {
    match client.metadata(&path(secret)).await {
        Ok(metadata) => Some(metadata.latest),
        Err(error) if error.code == Code::NotFound => Some(0),
        Err(_) => None,
    }
}

/// Grants and revokes the intermittent reader's access repeatedly, as an operator.
async fn toggle_access(history: Arc<History>, operator: Client, operations: u64) {
    let mut version = operator.policies().await.unwrap().version;
    let mut grant_next = false;
    while history.finished_count.load(Ordering::Relaxed) < operations {
        let readers = if grant_next {
            BTreeSet::from([PERMANENT_READER, INTERMITTENT_READER])
        } else {
            BTreeSet::from([PERMANENT_READER])
        };
        let call = Call::Rights {
            previous: version,
            readers,
        };
        let request = async {
            operator.set_policies(Some(version), policy_sources(grant_next)).await?;
            Ok(Answer::Done)
        };
        if let Some(Answer::Done) = history.record(None, call, request).await {
            version += 1;
            grant_next = !grant_next;
        } else if let Ok(reply) = operator.policies().await {
            // The active policy version shows whether a change with an unknown outcome was applied.
            grant_next ^= reply.version > version;
            version = reply.version;
        }
        tokio::time::sleep(Duration::from_millis(rand::random_range(50..500))).await;
    }
}

fn policy_sources(with_grant: bool) -> Vec<v1::PolicySource> {
    let grant =
        r#"@id("fickle") permit(principal in Group::"fickle", action == Action::"read", resource in Folder::"prod");"#;
    let text = if with_grant {
        format!("{POLICIES}{grant}\n")
    } else {
        POLICIES.to_owned()
    };
    vec![v1::PolicySource {
        name: "e2e.cedar".to_owned(),
        text,
    }]
}

/// Kills or pauses one node after another while the clients work. Returns the number of faults.
async fn inject_faults(run: &mut RunningCluster, history: &History, operations: u64) -> usize {
    let mut faults = 0;
    while history.finished_count.load(Ordering::Relaxed) < operations {
        let node = match run.cluster.leader(&run.operator).await {
            Ok(leader) if faults % 2 == 0 => leader,
            _ => run.cluster.nodes()[faults % 3],
        };
        if faults % 3 == 0 {
            run.cluster.pause(node).unwrap();
            tokio::time::sleep(Duration::from_millis(2_500)).await;
            run.cluster.resume(node).unwrap();
        } else {
            run.cluster.kill(node).unwrap();
            tokio::time::sleep(Duration::from_millis(300)).await;
            run.cluster.start(node).unwrap();
        }
        run.cluster.wait_ready(TIMEOUT).await.unwrap();
        faults += 1;
        tokio::time::sleep(Duration::from_secs(1)).await;
    }
    faults
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn what_clients_of_real_processes_saw_is_linearizable() {
    let mut run = start_busy_cluster(Spec::default()).await;
    let agent_spec = AgentSpec::new("fickle", &["fickle"]);
    let identity = run.cluster.register_agent(&run.operator, agent_spec).await.unwrap();
    let intermittent_reader = Arc::new(run.cluster.client(identity, Options::default()).await.unwrap());
    let writer = shared(&run.writer);
    let permanent_reader = shared(&run.reader);
    let history = Arc::new(History::default());
    let operations = number_from_env("SYMBOLON_OPERATIONS", 5_000);
    let policy_version = run.operator.policies().await.unwrap().version;
    let mut tasks: Vec<_> = (0..CLIENTS)
        .map(|_| {
            let history = Arc::clone(&history);
            let writer = Arc::clone(&writer);
            let permanent_reader = Arc::clone(&permanent_reader);
            let intermittent_reader = Arc::clone(&intermittent_reader);
            tokio::spawn(run_workload(
                history,
                writer,
                permanent_reader,
                intermittent_reader,
                operations,
            ))
        })
        .collect();
    tasks.push(tokio::spawn(toggle_access(
        Arc::clone(&history),
        run.operator.clone(),
        operations,
    )));
    let faults = inject_faults(&mut run, &history, operations).await;
    for task in tasks {
        task.await.unwrap();
    }
    let recorded = history.operations.lock().unwrap().clone();
    let unknown = recorded
        .iter()
        .filter(|(_, operation)| operation.ended.is_none())
        .count();
    let secrets: BTreeSet<u64> = recorded.iter().filter_map(|(secret, _)| *secret).collect();
    eprintln!(
        "{} operations on {} secrets, {unknown} of unknown outcome, {faults} faults",
        recorded.len(),
        secrets.len()
    );
    assert!(faults > 0, "nothing was disturbed");
    for kind in ["Read", "Write", "Change", "Rights", "Denied", "NotFound", "Conflict"] {
        assert!(
            recorded
                .iter()
                .any(|(_, operation)| format!("{operation:?}").contains(kind)),
            "no {kind} in the history"
        );
    }
    for secret in secrets {
        let secret_history: Vec<Op> = recorded
            .iter()
            .filter(|(about, _)| about.is_none_or(|about| about == secret))
            .map(|(_, operation)| operation.clone())
            .collect();
        let initial = Secret::new(policy_version, BTreeSet::from([PERMANENT_READER]));
        check(initial, &secret_history).unwrap_or_else(|fault| panic!("{}: {fault}", path(secret)));
    }
}
