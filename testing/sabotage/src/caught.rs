//! Proves that the tests catch the seeded bugs: each test that should find a bug runs again with that bug on, and must
//! fail.

use crate::{Bug, Caught, VARIABLE};
use std::collections::BTreeSet;
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};

/// The time limit for a test run. A test that takes longer hangs, which does not count as finding a bug.
const TEST_TIMEOUT: Duration = Duration::from_secs(180);
/// The exit code of a test program in which a test failed.
const TEST_FAILURE_CODE: i32 = 101;

/// Runs the tests of this test program that should find bugs (`file` is the caller's `file!()`): all of them must pass
/// without a bug, and each must fail with its bug on.
///
/// # Panics
/// If one does not, or if the list names no test in `file`.
#[expect(clippy::panic, reason = "it fails the test that calls it")]
pub fn caught_in(file: &str) {
    let cases: Vec<(Bug, &str)> = Bug::ALL
        .iter()
        .filter_map(|bug| match bug.caught() {
            Caught::Fails { file: test_file, test } if test_file == file => Some((*bug, test)),
            _ => None,
        })
        .collect();
    assert!(!cases.is_empty(), "no seeded bug is found by a test in {file}");
    // One test may find several.
    let test_names: BTreeSet<&str> = cases.iter().map(|(_, test)| *test).collect();
    if let Some(output) = run(None, &Vec::from_iter(test_names)) {
        panic!("without any bug a test fails: {output}");
    }
    let missed: Vec<String> = cases
        .iter()
        .filter(|(bug, test)| {
            let output = run(Some(*bug), &[test]);
            !output.is_some_and(|output| output.contains(&format!("test {test} ... FAILED")))
        })
        .map(|(bug, test)| format!("{} is not found by {test}", bug.name()))
        .collect();
    assert!(missed.is_empty(), "{}", missed.join("; "));
}

/// Runs tests of this program by their names; returns their output if one of them failed.
#[expect(clippy::panic, reason = "it fails the test that calls it")]
fn run(bug: Option<Bug>, tests: &[&str]) -> Option<String> {
    let program = std::env::current_exe().unwrap_or_else(|error| panic!("this test program: {error}"));
    let mut command = Command::new(program);
    command
        .args(tests)
        .arg("--exact")
        .stdout(Stdio::piped())
        .stderr(Stdio::piped());
    match bug {
        Some(bug) => command.env(VARIABLE, bug.name()),
        None => command.env_remove(VARIABLE),
    };
    let child = command
        .spawn()
        .unwrap_or_else(|error| panic!("this test program again: {error}"));
    let (code, output) = ended(child, bug);
    match code {
        Some(0) if output.contains(&format!("{} passed", tests.len())) => None,
        Some(TEST_FAILURE_CODE) => Some(output),
        code => panic!("{tests:?} ended with {code:?} instead of passing or failing:\n{output}"),
    }
}

/// Waits for a test program; returns its exit code and standard output.
#[expect(clippy::panic, reason = "it fails the test that calls it")]
fn ended(mut child: Child, bug: Option<Bug>) -> (Option<i32>, String) {
    let started = Instant::now();
    let stdout_reader = child.stdout.take().map(|mut out| {
        std::thread::spawn(move || {
            let mut text = String::new();
            // A test may print anything. Output that is not UTF-8 ends the reading, and the missing rest shows it.
            let _ = std::io::Read::read_to_string(&mut out, &mut text);
            text
        })
    });
    let stderr_reader = child.stderr.take().map(|mut err| {
        std::thread::spawn(move || {
            // Nobody reads it, but a full pipe would stop the test.
            let _ = std::io::copy(&mut err, &mut std::io::sink());
        })
    });
    let status = loop {
        match child.try_wait() {
            Ok(Some(status)) => break status,
            Ok(None) if started.elapsed() < TEST_TIMEOUT => std::thread::sleep(Duration::from_millis(10)),
            Ok(None) => {
                // The child hangs. This function started it, so it may kill it.
                let _ = child.kill();
                let _ = child.wait();
                panic!("with {bug:?} a test hangs instead of failing");
            }
            Err(error) => panic!("a test program: {error}"),
        }
    };
    let output = stdout_reader.and_then(|thread| thread.join().ok()).unwrap_or_default();
    drop(stderr_reader);
    (status.code(), output)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_test_that_fails_is_told_apart_from_one_that_passes_and_from_one_that_is_not_there() {
        let test = "caught::tests::a_subject_that_fails_with_its_bug_on";
        assert_eq!(run(None, &[test]), None);
        let output = run(Some(Bug::SkipSyncs), &[test]).expect("it fails");
        assert!(output.contains(&format!("test {test} ... FAILED")), "{output}");
        assert_eq!(run(Some(Bug::Forge), &[test]), None, "another bug");
        let absent = std::panic::catch_unwind(|| run(None, &["no_such_test"]));
        assert!(absent.is_err(), "a name without a test proves nothing");
    }

    #[test]
    fn a_subject_that_fails_with_its_bug_on() {
        assert!(!Bug::SkipSyncs.on());
    }

    #[test]
    fn a_file_in_which_nothing_is_found_is_refused() {
        assert!(std::panic::catch_unwind(|| caught_in("no/such/file.rs")).is_err());
    }
}
