//! Keeps the texts of rejections from changing by accident.
//!
//! Nodes store these texts in the replicated state, and clients accept a rejection only if t nodes word it alike. Two
//! builds with different wording would therefore diverge during a rolling upgrade.

use std::collections::BTreeSet;
use std::path::Path;

/// Returns the string literals of a source file that contain a space, without comments and unit tests.
fn sentences(source: &str) -> Vec<String> {
    let code = source.split("\n#[cfg(test)]").next().unwrap();
    let lines = code.lines().map(str::trim).filter(|line| !line.starts_with("//"));
    let code = lines.collect::<Vec<_>>().join("\n");
    let code = code.replace("\\\n", "").replace("\\\"", "'").replace("'\"'", "");
    let literals = code.split('"').skip(1).step_by(2);
    literals.filter(|text| text.contains(' ')).map(str::to_owned).collect()
}

#[test]
fn no_text_of_the_state_machine_is_reworded() {
    let root = Path::new(env!("CARGO_MANIFEST_DIR"));
    let files = root.join("src").read_dir().unwrap().map(|entry| entry.unwrap().path());
    let files = files.filter(|path| !path.ends_with("testing.rs"));
    let current: BTreeSet<String> = files
        .flat_map(|path| sentences(&std::fs::read_to_string(path).unwrap()))
        .collect();
    let listed: BTreeSet<String> = include_str!("wording.txt").lines().map(str::to_owned).collect();
    let removed: Vec<_> = listed.difference(&current).collect();
    assert!(
        removed.is_empty(),
        "a rejection may change only from a new feature level on; keep these for the earlier levels: {removed:#?}"
    );
    let added: Vec<&str> = current.difference(&listed).map(String::as_str).collect();
    assert!(added.is_empty(), "add these to wording.txt:\n{}", added.join("\n"));
}
