//! Runs every input of the fuzzing corpus on the stable compiler, so that defects found by fuzzing do not return.
#![expect(clippy::unwrap_used, reason = "helpers of tests fail as tests do")]

use std::panic::catch_unwind;
use std::path::{Path, PathBuf};
use symbolon_fuzz::{TARGETS, Target};

fn corpus() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("corpus")
}

fn files(directory: &Path) -> Vec<PathBuf> {
    let mut files: Vec<PathBuf> = std::fs::read_dir(directory)
        .unwrap()
        .map(|entry| entry.unwrap().path())
        .collect();
    files.sort();
    files
}

/// Runs `target` on every file in `directory`, and returns the files on which it panics.
fn replay(target: Target, directory: &Path) -> Vec<PathBuf> {
    let panics = |file: &PathBuf| {
        let bytes = std::fs::read(file).unwrap();
        catch_unwind(|| target(&bytes)).is_err()
    };
    files(directory).into_iter().filter(panics).collect()
}

#[test]
fn no_kept_input_of_any_fuzzing_target_breaks_it() {
    let mut failed = Vec::new();
    for (name, target) in TARGETS {
        let directory = corpus().join(name);
        assert!(!files(&directory).is_empty(), "{name} has a corpus");
        failed.extend(replay(*target, &directory));
    }
    assert!(failed.is_empty(), "{failed:?}");
}

#[test]
fn a_failing_input_is_reported() {
    let directory = corpus().join("path");
    let failing_target: Target = |bytes| assert!(!bytes.starts_with(b"prod/"), "planted");
    assert!(
        !replay(failing_target, &directory).is_empty(),
        "the planted failure was not seen"
    );
}

#[test]
fn every_corpus_has_a_target_and_the_whole_stays_small() {
    let mut bytes = 0;
    for directory in files(&corpus()) {
        let name = directory.file_name().unwrap().to_string_lossy().into_owned();
        assert!(
            symbolon_fuzz::target(&name).is_some(),
            "{name} is the corpus of no target"
        );
        let wrapper = corpus().join(format!("../cargo-fuzz/fuzz_targets/{name}.rs"));
        assert!(wrapper.is_file(), "{name} has no target under libFuzzer");
        bytes += files(&directory)
            .iter()
            .map(|file| file.metadata().unwrap().len())
            .sum::<u64>();
    }
    assert!(bytes < 2 * 1024 * 1024, "the corpora have {bytes} bytes");
}
