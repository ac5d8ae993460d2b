//! `demo --members`: nodes are destroyed together with their HSM tokens, and new ones replace them while programs read,
//! write and watch.

use std::collections::BTreeSet;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use symbolon_cli_common::failure::{DONE, Error, file, local};
use symbolon_cli_common::output::with_thousands_separators;
use symbolon_cli_common::settings::write_context;
use symbolon_client::{Client, PutOptions};
use symbolon_devcluster::limits::READY_TIMEOUT;
use symbolon_devcluster::{Cluster, Spec, TokenKind};
use symbolon_wire::codes::Exit;
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};

use super::runner::{DemoRunner, ensure};

const POLICY: &str = "@id(\"operators\") permit(principal in Group::\"operators\", action, resource);\n";
/// The number of secrets that are stored before the scenario begins.
const SECRET_COUNT: usize = 1_000;
/// The number of secrets that are read or written concurrently.
const CONCURRENCY: usize = 16;
const PROGRAM_COUNT: usize = 8;
/// How long the demo's readers and writers run undisturbed, before the nodes are lost and again after they are
/// replaced.
const STEADY_PERIOD: Duration = Duration::from_secs(2);
/// The longest time that one read or write may take.
const WAIT_MAX: Duration = Duration::from_secs(5);
/// The time within which a watch on a secret must report the last write to it.
const WATCH_TIMEOUT: Duration = Duration::from_secs(30);

/// One scenario: the size of the cluster, the nodes that are destroyed, and the nodes that replace them.
struct Scenario {
    nodes: u16,
    lost: &'static [u16],
    new: &'static [u16],
    titles: [&'static str; 3],
}

const SCENARIOS: [Scenario; 2] = [
    Scenario {
        nodes: 3,
        lost: &[3],
        new: &[4],
        titles: [
            "three nodes, a token each",
            "node 3 is destroyed; node 4 replaces it",
            "any two nodes can decrypt every value",
        ],
    },
    Scenario {
        nodes: 5,
        lost: &[4, 5],
        new: &[6, 7],
        titles: [
            "five nodes, a token each",
            "nodes 4 and 5 are destroyed; nodes 6 and 7 replace them",
            "any three nodes can decrypt every value",
        ],
    },
];

/// Runs `demo --members`, which destroys nodes and replaces them with new ones. Returns exit code 0 only if every step
/// succeeded.
pub(super) async fn run_demo() -> Result<u8, Error> {
    let root = tempfile::tempdir().map_err(|error| local(format!("cannot create a temp directory: {error}")))?;
    let mut runner = DemoRunner::new(root.path(), &root.path().join("config.toml"));
    for scenario in &SCENARIOS {
        if !scenario.run(&mut runner, root.path()).await? {
            break;
        }
    }
    let planned = SCENARIOS.iter().map(|scenario| scenario.titles.len()).sum();
    Ok(if runner.finish(planned)? {
        DONE
    } else {
        Exit::Failure as u8
    })
}

impl Scenario {
    /// Runs this scenario, and returns whether all its steps succeeded.
    async fn run(&self, runner: &mut DemoRunner, root: &Path) -> Result<bool, Error> {
        let [first, second, third] = self.titles;
        let start = runner.begin_step(first)?;
        let result = self.start_cluster(runner, root).await;
        let mut cluster = match result {
            Ok(cluster) => cluster,
            Err(error) => return runner.record_failure(first, start, &error).map(|()| false),
        };
        runner.record_success(
            first,
            start,
            format!("{} secrets are stored", with_thousands_separators(SECRET_COUNT as u64)),
        )?;
        let start = runner.begin_step(second)?;
        let replacement = self.replace(runner, &mut cluster).await;
        if !runner.record_result(second, start, replacement)? {
            return Ok(false);
        }
        let start = runner.begin_step(third)?;
        let result = self.check_all_quorums(runner, &mut cluster).await;
        let succeeded = runner.record_result(third, start, result)?;
        cluster.stop_all().await?;
        Ok(succeeded)
    }

    async fn start_cluster(&self, runner: &DemoRunner, root: &Path) -> Result<Cluster, Error> {
        let token = match symbolon_devcluster::softhsm_installed() {
            true => TokenKind::SoftHsm,
            false => TokenKind::Software,
        };
        let spec = Spec {
            token,
            nodes: self.nodes,
            ..Spec::default()
        };
        let folder = root.join(format!("cluster-{}", self.nodes));
        let mut cluster = Cluster::create(folder, spec).await?;
        cluster.start_all(READY_TIMEOUT).await?;
        let identity = cluster.paths().identity("op-1");
        let context = format!("demo-{}", self.nodes);
        write_context(&root.join("config.toml"), &context, cluster.endpoint(), &identity)?;
        let policy = root.join("operators.cedar");
        std::fs::write(&policy, POLICY).map_err(|error| file(&policy, &error))?;
        runner
            .run_checked_quietly(&["--context", &context, "policy", "apply", "operators.cedar"])
            .await?;
        let client = cluster.operator().await?;
        for_each_secret(&client, async |client, path, value| {
            client
                .put(&path, value.as_bytes(), PutOptions::default())
                .await
                .map(drop)
        })
        .await?;
        runner.run_checked(&["--context", &context, "status"], None).await?;
        Ok(cluster)
    }

    async fn replace(&self, runner: &DemoRunner, cluster: &mut Cluster) -> Result<String, Error> {
        let context = format!("demo-{}", self.nodes);
        let stop = Arc::new(AtomicBool::new(false));
        let mut programs = JoinSet::new();
        for program in 0..PROGRAM_COUNT {
            let client = cluster.operator().await?;
            programs.spawn(run_worker(client, program, Arc::clone(&stop)));
        }
        sleep(STEADY_PERIOD).await;
        let mut arguments = vec!["--context".to_owned(), context, "node".into(), "replace".into()];
        for node in self.lost {
            cluster.destroy_node(*node)?;
            runner.narrate(&format!("node {node} was killed; its disk and its token were deleted"))?;
            arguments.push(node.to_string());
        }
        for (node, lost) in self.new.iter().zip(self.lost) {
            let region = format!("local-{lost}");
            let entry = cluster.start_joining_node(*node, &region).await?;
            arguments.push(entry.display().to_string());
        }
        arguments.push("--yes".to_owned());
        let arguments: Vec<&str> = arguments.iter().map(String::as_str).collect();
        tokio::select! {
            output = runner.run_checked(&arguments, None) => drop(output?),
            // The programs run until they are stopped, so one that ends now has failed.
            Some(ended) = programs.join_next() => {
                ended.map_err(|error| local(error.to_string()))??;
            }
        }
        sleep(STEADY_PERIOD).await;
        stop.store(true, Ordering::Relaxed);
        let mut total = WorkerResult::default();
        while let Some(stats) = programs.join_next().await {
            let stats = stats.map_err(|error| local(error.to_string()))??;
            total.operations += stats.operations;
            total.longest = total.longest.max(stats.longest);
        }
        let longest_seconds = total.longest.as_secs_f64();
        ensure(
            total.longest <= WAIT_MAX,
            format!("one read or write took {longest_seconds:.1} s"),
        )?;
        Ok(format!(
            "{PROGRAM_COUNT} programs read and wrote {} times; none failed, the longest took {longest_seconds:.1} s, and their watches missed nothing",
            with_thousands_separators(total.operations)
        ))
    }

    /// Checks that every set of t nodes can decrypt every value while the others are stopped.
    async fn check_all_quorums(&self, runner: &DemoRunner, cluster: &mut Cluster) -> Result<String, Error> {
        let nodes = cluster.nodes();
        let stopped_count = usize::from(self.nodes / 2);
        let mut sets = 0;
        for stopped in subsets(&nodes, stopped_count) {
            for node in &stopped {
                cluster.stop(*node).await?;
            }
            let client = cluster.operator().await?;
            for_each_secret(&client, async |client, path, value| {
                let read = client.get(&path, None, "").await?;
                ensure(
                    read.value.expose() == value.as_bytes(),
                    format!("{path} has the wrong value"),
                )
            })
            .await?;
            for program in 0..PROGRAM_COUNT {
                client.get(&format!("load/{program}/value"), None, "").await?;
            }
            sets += 1;
            cluster.start_all(READY_TIMEOUT).await?;
        }
        runner.narrate(&format!(
            "{sets} times, {stopped_count} of {} nodes were stopped",
            self.nodes
        ))?;
        Ok(format!(
            "all {} values were decrypted each time",
            with_thousands_separators((SECRET_COUNT + PROGRAM_COUNT) as u64)
        ))
    }
}

/// Returns all subsets of this size.
fn subsets(nodes: &[u16], size: usize) -> Vec<Vec<u16>> {
    match (size, nodes.split_first()) {
        (0, _) => vec![Vec::new()],
        (_, None) => Vec::new(),
        (_, Some((first, rest))) => {
            let with_first = subsets(rest, size - 1).into_iter().map(|mut rest| {
                rest.insert(0, *first);
                rest
            });
            with_first.chain(subsets(rest, size)).collect()
        }
    }
}

/// Calls `operation` with the path and value of each of the demo's secrets. Several calls run concurrently.
async fn for_each_secret<F>(client: &Client, operation: F) -> Result<(), Error>
where
    F: AsyncFn(Client, String, String) -> Result<(), Error>,
{
    let operation = &operation;
    let lanes = (0..CONCURRENCY).map(|lane| async move {
        for secret in (lane..SECRET_COUNT).step_by(CONCURRENCY) {
            operation(
                client.clone(),
                format!("prod/{}/{secret}", secret % 10),
                format!("value {secret}"),
            )
            .await?;
        }
        Ok::<_, Error>(())
    });
    futures::future::try_join_all(lanes).await.map(drop)
}

/// The number of reads and writes that one of the demo's workers completed, and the duration of its slowest one.
#[derive(Default)]
struct WorkerResult {
    operations: u64,
    longest: Duration,
}

/// Repeatedly writes a value and reads it back while watching the secret, until `stop` is set. Fails if an operation
/// fails or the watch misses a change.
async fn run_worker(client: Client, program: usize, stop: Arc<AtomicBool>) -> Result<WorkerResult, Error> {
    let path = format!("load/{program}/value");
    let first = client.put(&path, b"0", PutOptions::default()).await?.version;
    let mut watch = client.watch(&path, None).await?;
    let watched_versions = Arc::new(Mutex::new(Vec::new()));
    let recorder = Arc::clone(&watched_versions);
    let watching = tokio::spawn(async move {
        loop {
            match watch.next().await {
                Ok(change) => recorder.lock().extend(change.versions),
                Err(error) => return error,
            }
        }
    });
    let mut stats = WorkerResult::default();
    let mut last = first;
    while !stop.load(Ordering::Relaxed) {
        let value = stats.operations.to_string();
        let start = Instant::now();
        last = client
            .put(&path, value.as_bytes(), PutOptions::default())
            .await?
            .version;
        let write_time = start.elapsed();
        let start = Instant::now();
        let read = client.get(&path, None, "").await?;
        stats.longest = stats.longest.max(write_time).max(start.elapsed());
        ensure(
            read.value.expose() == value.as_bytes(),
            format!("{path} differs from the value that was written"),
        )?;
        stats.operations += 2;
    }
    let all_seen = async {
        while watched_versions.lock().last() != Some(&last) && !watching.is_finished() {
            sleep(Duration::from_millis(50)).await;
        }
    };
    let in_time = timeout(WATCH_TIMEOUT, all_seen).await;
    if watching.is_finished() {
        let error = watching.await.map_err(|error| local(error.to_string()))?;
        return Err(error.because(format!("the watch of {path} ended")));
    }
    watching.abort();
    let watched_versions: BTreeSet<u64> = watched_versions.lock().iter().copied().collect();
    let missed = (first + 1..=last)
        .filter(|version| !watched_versions.contains(version))
        .count();
    ensure(
        in_time.is_ok() && missed == 0,
        format!("the watch of {path} missed {missed} changes"),
    )?;
    Ok(stats)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_set_of_nodes_is_there_once() {
        assert_eq!(subsets(&[1, 2, 4], 1), [[1], [2], [4]]);
        assert_eq!(subsets(&[1, 2, 3, 6, 7], 2).len(), 10);
    }
}
