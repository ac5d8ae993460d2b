//! Tests crashes and disk faults at every point of a scripted run on real RocksDB.
//!
//! The script runs in its own process, with a shim between it and its disk (`symbolon-fault-injection`) that records every
//! change. From that journal, the tests reconstruct the disk as each crash would leave it: the process killed, or the
//! power cut, before each change. Failing changes, a full disk and flipped bits need a process each, because the store
//! reacts to them. `SYMBOLON_CRASH_STRIDE=1 SYMBOLON_CRASH_SEEDS=100` runs all of them at every index
//! (docs/contributing/testing.md).

#![allow(
    clippy::unwrap_used,
    clippy::indexing_slicing,
    clippy::panic,
    reason = "helpers of tests"
)]

#[path = "../common/mod.rs"]
mod common;
mod expected;
mod script;

use std::io::Write;
use std::os::unix::process::ExitStatusExt;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use expected::{Oracle, RunProgress};
use script::{Node, Step, steps};
use symbolon_consensus::StoreFault;
use symbolon_fault_injection::{Disk, DiskFault, DiskShim, Event, Keep, journal};
use symbolon_store::AuditFault;

/// The number of threads that check crashes.
const WORKERS: usize = 4;

/// The environment variable that passes the working directory to the process under test.
const DIRECTORY_VARIABLE: &str = "SYMBOLON_CRASH_FOLDER";

fn env_number(name: &str, default: u64) -> u64 {
    std::env::var(name).map_or(default, |text| text.parse().unwrap())
}

/// Creates a temporary directory, in memory if possible, because the tests need the recorded changes and not durable
/// files.
fn scratch_directory() -> tempfile::TempDir {
    let memory = Path::new("/dev/shm");
    if memory.is_dir() {
        tempfile::tempdir_in(memory).unwrap()
    } else {
        tempfile::tempdir().unwrap()
    }
}

fn runtime() -> tokio::runtime::Runtime {
    tokio::runtime::Builder::new_current_thread().build().unwrap()
}

/// Runs the script as the process under test, in the directory that `DIRECTORY_VARIABLE` names. Stops at the first step
/// that is refused, unless the step freezes a state or drops frozen states.
#[test]
#[ignore = "run by the others, in a process of its own"]
fn the_script() {
    let Some(root) = std::env::var_os(DIRECTORY_VARIABLE).map(PathBuf::from) else {
        panic!("{DIRECTORY_VARIABLE} is missing; run the other tests of this file");
    };
    let mut notes = std::fs::OpenOptions::new()
        .append(true)
        .open(root.join(".notes"))
        .unwrap();
    let mut note = move |text: String| notes.write_all(text.as_bytes()).unwrap();
    if std::env::var_os("SYMBOLON_CRASH_READ").is_some() {
        // Write it all at once: each write becomes one line of the journal.
        note(read_store(&root));
        return;
    }
    runtime().block_on(async {
        let mut node = Some(Node::open(&root.join("store")));
        for (position, step) in steps().into_iter().enumerate() {
            note(format!("begin {position}"));
            let step_result = match (step, node.take()) {
                (Step::Reopen, previous) => {
                    drop(previous);
                    let opened = Node::open(&root.join("store"));
                    let result = opened.as_ref().map(drop).map_err(ToString::to_string);
                    node = Some(opened);
                    result
                }
                (_, Some(Ok(open_node))) => {
                    let result = open_node
                        .perform(position, step)
                        .await
                        .map_err(|fault| fault.to_string());
                    node = Some(Ok(open_node));
                    result
                }
                (_, Some(Err(fault))) => Err(fault.to_string()),
                (_, None) => unreachable!(),
            };
            match step_result {
                Ok(()) => note(format!("done {position}")),
                Err(fault) => {
                    note(format!("refused {position} {fault}"));
                    // A node continues if it cannot freeze or drop a state, and stops at any other fault.
                    if !matches!(step, Step::Freeze(_) | Step::KeepFrozen(_)) {
                        break;
                    }
                }
            }
        }
        // Exit without closing anything.
        std::process::abort();
    });
}

/// Opens the store and reads everything. Returns the word `shown` and the contents, or the word `refused` and the
/// reason.
fn read_store(root: &Path) -> String {
    let result = Node::open(&root.join("store")).and_then(|node| {
        let frozen_states = node.dump_frozen_states()?;
        Ok((node.dump()?, frozen_states))
    });
    match result {
        Ok((contents, frozen_states)) => {
            format!("shown {}", format!("{contents:?} {frozen_states:?}").replace('\n', " "))
        }
        Err(fault) => format!("refused {fault}"),
    }
}

/// The recording of one run of the script under the disk shim.
struct Run {
    /// The disk before the run.
    before: Disk,
    /// The disk operations and notes of the run, in order.
    events: Vec<Event>,
}

impl Run {
    fn notes(&self) -> impl Iterator<Item = &str> {
        self.events.iter().filter_map(|event| match event {
            Event::Note(note) => Some(note.as_str()),
            _ => None,
        })
    }

    /// Returns the disk as it is after the run.
    fn disk_after(&self) -> Disk {
        let mut disk = self.before.clone();
        for event in &self.events {
            disk.apply(event);
        }
        disk
    }

    /// Returns whether the injected fault was triggered.
    fn fault_triggered(&self) -> bool {
        let is_fault = |event: &Event| matches!(event, Event::Refused { .. } | Event::Flipped);
        self.events.iter().any(is_fault)
    }
}

/// Runs the script in a child process, in the directory `root`, and records it. With `read_only`, the child only reads
/// the store.
fn run(root: &Path, fault: Option<DiskFault>, seeded_bugs: &str, read_only: bool) -> Run {
    let before = Disk::from_directory(root).unwrap();
    let journal_path = root.with_extension("journal");
    let shim = DiskShim::new(root, &journal_path);
    std::fs::write(shim.notes(), "").unwrap();
    let mut command = Command::new(std::env::current_exe().unwrap());
    command
        .args(["the_script", "--exact", "--ignored", "--nocapture"])
        .env(DIRECTORY_VARIABLE, root)
        .env("SYMBOLON_SABOTAGE", seeded_bugs)
        .stdout(Stdio::null())
        .stderr(Stdio::piped());
    if read_only {
        command.env("SYMBOLON_CRASH_READ", "1");
    }
    let output = shim.attach(&mut command, fault).output().unwrap();
    let exited_as_expected = if read_only {
        output.status.success()
    } else {
        output.status.signal() == Some(6)
    };
    assert!(
        exited_as_expected,
        "{}: {}",
        output.status,
        String::from_utf8_lossy(&output.stderr)
    );
    let events = journal::read(&journal_path).unwrap();
    std::fs::remove_file(&journal_path).unwrap();
    Run { before, events }
}

/// The result of checking a store after a crash.
enum CrashVerdict {
    /// The store contains everything that it must.
    Sound,
    /// The store refuses to open, with a specific error. This is correct only if the disk reordered unsynced writes.
    /// RocksDB cannot distinguish that from damage to synced data, and a node that stays down does less harm than one
    /// that forgets a vote.
    Refused,
    Wrong(String),
}

/// Opens the store as a crash would have left it on `disk`, and checks its contents.
fn check(oracle: &Oracle, disk: &Disk, keep: Keep, progress: &RunProgress) -> CrashVerdict {
    let directory = scratch_directory();
    disk.save(directory.path(), keep).unwrap();
    match Node::open(&directory.path().join("store")) {
        Ok(node) => oracle
            .check(&node, progress)
            .map_or_else(CrashVerdict::Wrong, |()| CrashVerdict::Sound),
        Err(AuditFault::Store(StoreFault::Corrupt { .. })) if matches!(keep, Keep::Some(_)) => CrashVerdict::Refused,
        Err(fault) => CrashVerdict::Wrong(format!("does not open: {fault}")),
    }
}

#[derive(Default)]
struct CrashSummary {
    changes: u64,
    crashes: usize,
    refused: usize,
    failures: Vec<String>,
}

/// Simulates and checks a crash before every change of a recorded run, and after the last one.
fn crash_everywhere(oracle: &Oracle, run: &Run, keeps: impl Fn(u64) -> Vec<Keep> + Sync) -> CrashSummary {
    let mut disk = run.before.clone();
    let mut progress = RunProgress::default();
    let mut changes = 0;
    let mut crashes = Vec::new();
    for event in &run.events {
        if event.is_change() {
            crashes.push((changes, disk.clone(), progress.clone()));
            changes += 1;
        }
        if let Event::Note(note) = event {
            progress.note(note);
        }
        disk.apply(event);
    }
    crashes.push((changes, disk, progress));
    let check_crash_point = |(change, disk, progress): &(u64, Disk, RunProgress)| {
        let check_with = |keep: Keep| (keep, check(oracle, disk, keep, progress));
        let verdicts: Vec<_> = keeps(*change).into_iter().map(check_with).collect();
        (*change, progress.clone(), verdicts)
    };
    // Opening a store spends more time waiting for files than computing.
    let chunk_size = crashes.len().div_ceil(WORKERS);
    let results: Vec<_> = std::thread::scope(|scope| {
        let workers: Vec<_> = crashes
            .chunks(chunk_size)
            .map(|chunk| scope.spawn(|| chunk.iter().map(&check_crash_point).collect::<Vec<_>>()))
            .collect();
        workers.into_iter().flat_map(|worker| worker.join().unwrap()).collect()
    });
    let mut summary = CrashSummary {
        changes,
        ..CrashSummary::default()
    };
    for (change, progress, verdicts) in results {
        for (keep, verdict) in verdicts {
            summary.crashes += 1;
            match verdict {
                CrashVerdict::Sound => {}
                CrashVerdict::Refused => summary.refused += 1,
                CrashVerdict::Wrong(reason) => {
                    summary.failures.push(format!(
                        "before change {change}, keeping {keep:?}, {progress:?}: {reason}"
                    ));
                }
            }
        }
    }
    summary
}

fn summarize_failures(failures: &[String]) -> String {
    for failure in failures {
        println!("{}", failure.lines().next().unwrap_or_default());
    }
    format!(
        "{} wrong; the first: {}",
        failures.len(),
        failures.first().map_or("", String::as_str)
    )
}

#[test]
fn after_a_crash_at_any_index_everything_acknowledged_is_there_and_nothing_else() {
    let oracle = runtime().block_on(Oracle::new());
    let root = scratch_directory();
    let run = run(root.path(), None, "", false);
    assert_eq!(
        RunProgress::from_events(&run.events).done,
        steps().len(),
        "{:?}",
        run.notes().last()
    );
    let seeds = env_number("SYMBOLON_CRASH_SEEDS", 1);
    let summary = crash_everywhere(&oracle, &run, |change| {
        let seeds = (0..seeds).map(|seed| change.wrapping_mul(1_000_003).wrapping_add(seed));
        let partial_keeps = seeds.map(|seed| {
            if seed.is_multiple_of(2) {
                Keep::First(seed)
            } else {
                Keep::Some(seed)
            }
        });
        [Keep::Everything, Keep::Nothing]
            .into_iter()
            .chain(partial_keeps)
            .collect()
    });
    println!(
        "{} changes, {} crashes, {} refused to open",
        summary.changes, summary.crashes, summary.refused
    );
    assert!(summary.changes > 150, "the script does too little: {}", summary.changes);
    assert!(summary.failures.is_empty(), "{}", summarize_failures(&summary.failures));
}

/// Injects `fault` at one change after another, and checks the store that each run leaves behind.
fn fail_everywhere(fault: impl Fn(u64) -> DiskFault) {
    let oracle = runtime().block_on(Oracle::new());
    let stride = env_number("SYMBOLON_CRASH_STRIDE", 7);
    let mut failures = Vec::new();
    let mut at = 0;
    let mut refusals = 0;
    loop {
        let root = scratch_directory();
        let run = run(root.path(), Some(fault(at)), "", false);
        if !run.fault_triggered() {
            break;
        }
        refusals += usize::from(run.notes().any(|note| note.starts_with("refused")));
        let progress = RunProgress::from_events(&run.events);
        for keep in [Keep::Everything, Keep::Nothing, Keep::First(at)] {
            if let CrashVerdict::Wrong(reason) = check(&oracle, &run.disk_after(), keep, &progress) {
                let last_note = run.notes().last().unwrap_or_default();
                failures.push(format!(
                    "{:?}, keeping {keep:?}, {progress:?}, {last_note}: {reason}",
                    fault(at)
                ));
            }
        }
        at += stride;
    }
    println!("every {stride} of {at} changes failed; {refusals} times the store refused");
    assert!(at > 150, "the script does too little: {at}");
    assert!(refusals > 0, "no fault was noticed");
    assert!(failures.is_empty(), "{}", summarize_failures(&failures));
}

#[test]
fn a_change_that_fails_at_any_index_loses_nothing_acknowledged() {
    fail_everywhere(|at| DiskFault::Fails { at });
}

#[test]
fn a_disk_that_is_full_from_any_index_on_loses_nothing_acknowledged() {
    fail_everywhere(|at| DiskFault::Full { at });
}

#[test]
fn a_bit_flipped_in_any_read_is_refused_by_name_or_does_no_harm() {
    let root = scratch_directory();
    let disk = run(root.path(), None, "", false).disk_after();
    let read = |fault| {
        let copy = scratch_directory();
        disk.save(copy.path(), Keep::Everything).unwrap();
        run(copy.path(), fault, "", true)
    };
    let last_note = |run: &Run| run.notes().last().unwrap().to_owned();
    let expected = last_note(&read(None));
    assert!(expected.starts_with("shown"), "{expected}");
    let seeds = env_number("SYMBOLON_CRASH_SEEDS", 1);
    let mut at = 0;
    let mut refusals = 0;
    let mut failures = Vec::new();
    'all: loop {
        for seed in 0..seeds {
            let flipped = read(Some(DiskFault::Flips {
                at,
                seed: at * 1_000_003 + seed,
            }));
            if !flipped.fault_triggered() {
                break 'all;
            }
            let actual = last_note(&flipped);
            if actual.starts_with("refused") {
                refusals += 1;
            } else if actual != expected {
                failures.push(format!("read {at}, seed {seed}: {actual}\ninstead of {expected}"));
            }
        }
        at += 1;
    }
    println!("{at} reads, {seeds} flips each; {refusals} refused");
    assert!(refusals > 0 && at > 10, "{at} reads, {refusals} refused");
    assert!(failures.is_empty(), "{}", summarize_failures(&failures));
}

#[test]
#[cfg(feature = "sabotage")]
fn with_skipped_syncs_a_power_cut_loses_what_was_acknowledged() {
    let oracle = runtime().block_on(Oracle::new());
    let root = scratch_directory();
    let run = run(root.path(), None, "skip-syncs", false);
    let every_fourth_change = |keep: Keep| move |change: u64| vec![keep; usize::from(change.is_multiple_of(4))];
    let kill_failures = crash_everywhere(&oracle, &run, every_fourth_change(Keep::Everything)).failures;
    assert!(
        kill_failures.is_empty(),
        "a kill alone loses nothing even so: {}",
        summarize_failures(&kill_failures)
    );
    let power_cuts = crash_everywhere(&oracle, &run, every_fourth_change(Keep::Nothing));
    assert!(
        power_cuts.failures.len() > 10,
        "{} of {} power cuts were noticed",
        power_cuts.failures.len(),
        power_cuts.changes
    );
}
