//! Steps 7 and 9 of the demo. Step 7 takes core dumps right after reads. Step 9 searches disks, logs, metrics,
//! environments and dumps for the value, its data key, the PINs and every fragment, and for a canary that must be
//! found.

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Stdio;

use rand::distr::{Alphanumeric, SampleString};
use symbolon_cli_common::failure::{Error, file, local};
use symbolon_client::Client;
use symbolon_devcluster::dump::core_dump;
use symbolon_devcluster::leak::{Hit, Location, Needle, Needles, Report, scan, scan_reader};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use zeroize::Zeroizing;

use super::runner::ensure;
use super::story::{DemoState, client, secret_path};

/// The size in bytes of the Shamir share at the start of a fragment. The rest of the fragment is its blinding value.
const SCALAR_BYTES: usize = 32;

/// The maximum number of reads that the demo tries in order to obtain one particular node's fragment.
const READS_MAX: usize = 32;

/// The name in the leak report for the canary: a random string that the demo plants on purpose, to prove that the
/// search works.
const CANARY: &str = "the canary";

/// The label under which the leak report lists the name of the demo's secret. Nodes know that name, so the leak scan
/// must find it in each core dump, or the dump would prove nothing. The scan must not find the name on disks or in
/// logs.
const SECRET_NAME_LABEL: &str = "the secret's name";

/// The key material that the leak search looks for, and the dumps and metrics that it searches.
#[derive(Default)]
pub(crate) struct LeakSearchInput {
    data_key: Option<Zeroizing<[u8; 32]>>,
    /// Each node's fragment: its Shamir share s_i, followed by the blinding value γ_i.
    fragments: BTreeMap<u16, Zeroizing<Vec<u8>>>,
    /// The path of each node's core dump.
    cores: BTreeMap<u16, PathBuf>,
    metrics: BTreeMap<u16, String>,
}

impl LeakSearchInput {
    async fn record_key_material(&mut self, agent: &Client) -> Result<Vec<u16>, Error> {
        let (_, key) = agent.get_with_evidence(secret_path(), None, "evidence").await?;
        self.data_key = Some(Zeroizing::new(*key.data_key.expose()));
        let mut nodes = Vec::new();
        for (node, fragment) in &key.fragments {
            nodes.push(*node);
            self.fragments.insert(*node, Zeroizing::new(fragment.expose().to_vec()));
        }
        Ok(nodes)
    }
}

/// Runs step 7: dumps each node's memory right after it has released a fragment.
pub(crate) async fn dump(world: &mut DemoState) -> Result<String, Error> {
    let agent = client(world, "billing-bot").await?;
    let mut bytes = 0;
    for node in world.cluster.nodes() {
        read_until_released(world, &agent, node).await?;
        let pid = world.cluster.pid(node)?;
        world
            .stage
            .show_command(&format!("gcore -a -o cores/node-{node} {pid}"))?;
        let core = world.cluster.core_dump(node).await?;
        bytes += fs::metadata(&core).map_err(|error| file(&core, &error))?.len();
        world.evidence.cores.insert(node, core);
        let metrics = world.cluster.http(node, "/metrics").await?;
        ensure(
            metrics.status == 200,
            format!("node {node} returned no metrics ({})", metrics.status),
        )?;
        world.evidence.metrics.insert(node, metrics.body);
    }
    Ok(format!(
        "{} MiB of memory of three processes, each taken right after it released a fragment",
        bytes / (1024 * 1024)
    ))
}

/// Reads the secret until this node has released its fragment. A read asks the nearest t nodes, so one of them is
/// paused to make the client ask another.
async fn read_until_released(world: &mut DemoState, agent: &Client, node: u16) -> Result<(), Error> {
    for _ in 0..READS_MAX {
        let responders = world.evidence.record_key_material(agent).await?;
        if responders.contains(&node) {
            return Ok(());
        }
        let Some(other) = responders.first().copied() else {
            continue;
        };
        world.cluster.pause(other)?;
        let read = world.evidence.record_key_material(agent).await;
        world.cluster.resume(other)?;
        if read?.contains(&node) {
            return Ok(());
        }
    }
    Err(local(format!("node {node} released no fragment in {READS_MAX} reads")))
}

/// Runs step 9: searches the cluster's files, metrics, processes and core dumps for the secret and its key material.
pub(crate) async fn search(world: &mut DemoState) -> Result<String, Error> {
    let canary = format!("canary_{}", Alphanumeric.sample_string(&mut rand::rng(), 40));
    let needles = needles(world, &canary)?;
    let planted = plant_canary(world, &canary).await?;

    let (roots, except) = world.cluster.leak_scan_paths();
    let mut report = scan(&roots, &except, &needles);
    for (node, text) in &world.evidence.metrics {
        scan_reader(
            Location::Text(format!("the metrics of node {node}")),
            text.as_bytes(),
            &needles,
            &mut report,
        );
    }
    world.cluster.scan_processes(&needles, &mut report)?;
    for core in world.evidence.cores.values() {
        report.merge(scan(std::slice::from_ref(core), &[], &needles));
    }
    report.merge(scan(std::slice::from_ref(&planted.core), &[], &needles));
    evaluate_report(world, &needles, &report, &planted)
}

/// Compiles the patterns of the leak search: the secret's value and name, its data key and fragments, and the PINs.
/// They also include `canary`, a string that is planted to prove that the search works.
fn needles(world: &DemoState, canary: &str) -> Result<Needles, Error> {
    let mut needles = vec![
        Needle::new("the value", world.value.as_bytes()),
        Needle::new(CANARY, canary.as_bytes()),
        Needle::new(SECRET_NAME_LABEL, secret_path().as_bytes()),
    ];
    let data_key = world
        .evidence
        .data_key
        .as_ref()
        .ok_or_else(|| local("the data key is not known"))?;
    needles.push(Needle::new("the data key", data_key.as_slice()));
    for (node, fragment) in &world.evidence.fragments {
        let (scalar, blinding) = fragment
            .split_at_checked(SCALAR_BYTES)
            .ok_or_else(|| local("a fragment is too short"))?;
        needles.push(Needle::new(scalar_name(*node), scalar));
        needles.push(Needle::new(blinding_name(*node), blinding));
    }
    needles.extend(world.cluster.pin_needles()?);
    Needles::compile(&needles).map_err(|error| local(error.to_string()))
}

fn scalar_name(node: u16) -> String {
    format!("the fragment of node {node}")
}

fn blinding_name(node: u16) -> String {
    format!("the blinding of node {node}")
}

/// The log file and the core dump in which the demo planted its canary, a random string that the leak search must find.
struct CanaryLocations {
    file: PathBuf,
    core: PathBuf,
}

/// Plants `canary`, a string that the leak search must find, to prove that the search works. It goes among the logs,
/// and into the memory of a process that is dumped like the nodes.
async fn plant_canary(world: &DemoState, canary: &str) -> Result<CanaryLocations, Error> {
    let to_error = |error: std::io::Error| local(format!("the canary could not be planted: {error}"));
    let log_file = world.cluster.root().join("logs/canary.log");
    fs::write(&log_file, format!("a line with {canary} in it\n")).map_err(|error| file(&log_file, &error))?;
    // `cat` keeps what it has copied in its buffer. Once the copy is back, the buffer is filled.
    let mut holder = tokio::process::Command::new("cat")
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .kill_on_drop(true)
        .spawn()
        .map_err(to_error)?;
    let pid = holder.id().ok_or_else(|| local("the canary's holder has exited"))?;
    let pipes = holder.stdin.take().zip(holder.stdout.take());
    let (mut stdin, mut stdout) = pipes.ok_or_else(|| local("the canary's holder has no pipes"))?;
    stdin.write_all(canary.as_bytes()).await.map_err(to_error)?;
    let mut echoed = vec![0; canary.len()];
    stdout.read_exact(&mut echoed).await.map_err(to_error)?;
    let core = core_dump(pid, &world.cluster.paths().cores().join("canary")).await;
    holder.kill().await.map_err(to_error)?;
    Ok(CanaryLocations {
        file: log_file,
        core: core.map_err(|error| local(error.to_string()))?,
    })
}

/// Returns whether a match of the leak search is harmless. A node's memory may hold its own fragment and the names of
/// the secrets that it serves. The canary, a test string, may be where the demo planted it.
fn is_expected(hit: &Hit, cores: &BTreeMap<u16, PathBuf>, planted: &CanaryLocations) -> bool {
    let Location::File(path) = &hit.location else {
        return false;
    };
    if hit.needle == CANARY {
        return *path == planted.file || *path == planted.core;
    }
    let may_hold =
        |node| hit.needle == SECRET_NAME_LABEL || hit.needle == scalar_name(node) || hit.needle == blinding_name(node);
    cores.iter().any(|(node, core)| core == path && may_hold(*node))
}

/// Prints the number of matches for each pattern of the leak search, and returns a summary of what was verified. Fails
/// if anything has leaked, or if the search missed something that it must find.
fn evaluate_report(
    world: &DemoState,
    needles: &Needles,
    report: &Report,
    planted: &CanaryLocations,
) -> Result<String, Error> {
    let cores = &world.evidence.cores;
    let (expected, unexpected): (Vec<&Hit>, Vec<&Hit>) =
        report.hits.iter().partition(|hit| is_expected(hit, cores, planted));
    let count = |hits: &[&Hit], name: &str| hits.iter().filter(|hit| hit.needle == name).count();
    for name in needles.names().iter().filter(|name| *name != CANARY) {
        let note = match count(&expected, name) {
            0 => String::new(),
            _ => "   (found in memory of the node that may hold it)".to_owned(),
        };
        world
            .stage
            .narrate(&format!("{name:24} {} hits{note}", count(&unexpected, name)))?;
    }
    let was_found = |name: &str, path: &Path| {
        let place = Location::File(path.to_path_buf());
        expected.iter().any(|hit| hit.needle == name && hit.location == place)
    };
    let planted_found = was_found(CANARY, &planted.file) && was_found(CANARY, &planted.core);
    world.stage.narrate(&format!(
        "{CANARY:24} {}",
        if planted_found {
            "found in the log and in the core dump of its holder"
        } else {
            "NOT FOUND"
        }
    ))?;
    if let Some((place, error)) = report.unreadable.first() {
        return Err(local(format!("{place} could not be searched: {error}")));
    }
    if !unexpected.is_empty() {
        let error = local(format!("{} hits, but expected none", unexpected.len()));
        return Err(unexpected
            .iter()
            .fold(error, |error, hit| error.because(hit.to_string())));
    }
    ensure(planted_found, "the canary was not found, so the search proves nothing")?;
    for (node, core) in cores {
        let message =
            format!("the core dump of node {node} does not hold a name that the node knows, so it proves nothing");
        ensure(was_found(SECRET_NAME_LABEL, core), message)?;
    }
    Ok(format!(
        "{} places, {} MiB, {} needles in every form: 0 hits; what was planted was found in the same search",
        report.locations,
        report.bytes / (1024 * 1024),
        needles.names().len() - 1,
    ))
}

/// Flips one bit in the largest file of an exported audit log; returns its name.
pub(crate) fn flip_one_bit(folder: &Path) -> Result<PathBuf, Error> {
    let mut largest: Option<(u64, PathBuf)> = None;
    let mut folders = vec![folder.to_path_buf()];
    while let Some(folder) = folders.pop() {
        for entry in fs::read_dir(&folder).map_err(|error| file(&folder, &error))? {
            let path = entry.map_err(|error| file(&folder, &error))?.path();
            let metadata = fs::metadata(&path).map_err(|error| file(&path, &error))?;
            if metadata.is_dir() {
                folders.push(path);
            } else if largest.as_ref().is_none_or(|(bytes, _)| metadata.len() > *bytes) {
                largest = Some((metadata.len(), path));
            }
        }
    }
    let (_, path) = largest.ok_or_else(|| local(format!("{} is empty", folder.display())))?;
    let mut bytes = fs::read(&path).map_err(|error| file(&path, &error))?;
    let middle = bytes.len() / 2;
    let byte = bytes
        .get_mut(middle)
        .ok_or_else(|| local(format!("{} is empty", path.display())))?;
    *byte ^= 1;
    fs::write(&path, bytes).map_err(|error| file(&path, &error))?;
    Ok(path.strip_prefix(folder).map(Path::to_path_buf).unwrap_or(path))
}
