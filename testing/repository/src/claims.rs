//! Checks that docs/evidence.md names tests for every claim in SECURITY.md, and that these tests exist.
//!
//! Documents name a test in backticks as `directory::name`, with the crate's folder in front. Sources are searched line by
//! line, comments and strings included. That is enough: a test that is commented out has no `fn` at the beginning of
//! its line.

use std::collections::BTreeMap;

use crate::Finding;

/// The number of claims in SECURITY.md, each of which has its own row.
pub const CLAIMS: usize = 24;

/// The words that a row without a proof must contain.
const UNPROVEN_MARKER: &str = "not yet";

/// A test that a document names.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct NamedTest<'a> {
    /// The line of the document that names the test, starting at 1.
    pub line: usize,
    /// The directory of the test's crate. For a crate within a crate, this is the last path component.
    pub directory: &'a str,
    /// The name of the test function.
    pub test: &'a str,
}

/// Returns every test that `text` names.
#[must_use]
pub fn named_tests(text: &str) -> Vec<NamedTest<'_>> {
    let mut tests = Vec::new();
    for (line, content) in (1..).zip(text.lines()) {
        // Every second piece was between backticks.
        for piece in content.split('`').skip(1).step_by(2) {
            if let Some((directory, test)) = piece.split_once("::")
                && is_name(directory)
                && is_name(test)
            {
                tests.push(NamedTest { line, directory, test });
            }
        }
    }
    tests
}

fn is_name(text: &str) -> bool {
    !text.is_empty()
        && text
            .bytes()
            .all(|byte| byte.is_ascii_lowercase() || byte.is_ascii_digit() || byte == b'_' || byte == b'-')
}

/// Returns the names of the functions in `source` that are marked `#[test]` or `#[tokio::test]`.
#[must_use]
pub fn tests_of(source: &str) -> Vec<&str> {
    let mut tests = Vec::new();
    let mut after_test_attribute = false;
    for line in source.lines().map(str::trim_start) {
        if line.starts_with("#[test]") || line.starts_with("#[tokio::test") {
            after_test_attribute = true;
        } else if after_test_attribute && !line.starts_with('#') && !line.starts_with("//") {
            after_test_attribute = false;
            let function = line.trim_start_matches("async ").strip_prefix("fn ");
            tests.extend(function.and_then(|rest| rest.split('(').next()));
        }
    }
    tests
}

/// Checks that each test that `text` names exists. `tests` are (file, name) of all tests.
#[must_use]
pub fn check_named(file: &str, text: &str, tests: &[(&str, &str)]) -> Vec<Finding> {
    let exists = |reference: &NamedTest<'_>| {
        let inside = |path: &str| path.split('/').any(|part| part == reference.directory);
        tests.iter().any(|(path, test)| *test == reference.test && inside(path))
    };
    let missing = named_tests(text).into_iter().filter(|named| !exists(named));
    missing
        .map(|reference| {
            let problem = format!(
                "names the test {}::{}, which does not exist",
                reference.directory, reference.test
            );
            Finding::new(format!("{file}:{}", reference.line), problem)
        })
        .collect()
}

/// Checks that `text` has one row for each claim, in order, and that each names a test or says that there is none yet.
#[must_use]
pub fn check_rows(file: &str, text: &str) -> Vec<Finding> {
    let mut findings = Vec::new();
    let mut expected = 1;
    for (line, content) in (1..).zip(text.lines()) {
        let cell = content.strip_prefix("| ").and_then(|rest| rest.split(" |").next());
        let Some(number) = cell.and_then(|cell| cell.parse::<usize>().ok()) else {
            continue;
        };
        let place = format!("{file}:{line}");
        if number != expected {
            findings.push(Finding::new(
                &place,
                format!("claim {number} stands where {expected} belongs"),
            ));
        }
        expected = number + 1;
        if named_tests(content).is_empty() && !content.contains(UNPROVEN_MARKER) {
            findings.push(Finding::new(
                place,
                format!("claim {number} names no test and does not say \"{UNPROVEN_MARKER}\""),
            ));
        }
    }
    if expected != CLAIMS + 1 {
        findings.push(Finding::new(file, format!("has no row for claim {expected}")));
    }
    findings
}

/// Returns the id of the claim in a table row, such as `7` or `L2`.
fn claim_id(row: &str) -> Option<&str> {
    let (id, _) = row.strip_prefix("| ")?.split_once(" |")?;
    let number = id.strip_prefix(|c: char| c.is_ascii_uppercase()).unwrap_or(id);
    number.parse::<usize>().is_ok().then_some(id)
}

/// Checks that `claims` and `evidence` list the same claims, and that a claim without evidence says "not yet".
#[must_use]
pub fn check_against_evidence(file: &str, claims: &str, evidence: &str) -> Vec<Finding> {
    let mut findings = Vec::new();
    let mut evidence_rows: BTreeMap<&str, &str> =
        evidence.lines().filter_map(|row| Some((claim_id(row)?, row))).collect();
    for (line, row) in (1..).zip(claims.lines()) {
        let Some(id) = claim_id(row) else { continue };
        // Evidence is a test, a test file or a command, all of which are written in backticks.
        let has_evidence = evidence_rows.remove(id).is_some_and(|row| row.contains('`'));
        if !has_evidence && !row.to_lowercase().contains(UNPROVEN_MARKER) {
            let problem = format!("claim {id} has no evidence and does not say \"{UNPROVEN_MARKER}\"");
            findings.push(Finding::new(format!("{file}:{line}"), problem));
        }
    }
    for id in evidence_rows.keys() {
        findings.push(Finding::new(
            file,
            format!("lacks claim {id}, for which there is evidence"),
        ));
    }
    findings
}

#[cfg(test)]
mod tests {
    use super::*;

    const SOURCE: &str = "
        #[test]
        fn plain() {}
        #[tokio::test(start_paused = true)]
        async fn with_a_runtime() {}
        #[test]
        #[ignore = \"slow\"]
        // Why.
        fn under_several_attributes() {}
        fn helper() {}
        // #[test]
        // fn commented_out() {}
    ";

    #[test]
    fn tests_are_told_from_helpers_and_comments() {
        assert_eq!(
            tests_of(SOURCE),
            ["plain", "with_a_runtime", "under_several_attributes"]
        );
    }

    #[test]
    fn names_stand_in_backticks_with_their_crate() {
        let text = "`store::a_b` and `x.rs`\nnot store::c, but `crypto::d_1`, `Type::new` and `a::b::c`";
        let named = named_tests(text);
        let short: Vec<_> = named
            .iter()
            .map(|reference| (reference.line, reference.directory, reference.test))
            .collect();
        assert_eq!(short, [(1, "store", "a_b"), (2, "crypto", "d_1")]);
    }

    #[test]
    fn a_test_that_does_not_exist_is_found_with_its_line() {
        let tests = [
            ("node/store/tests/crash.rs", "it_holds"),
            ("crypto/hsm/src/pin.rs", "a_pin"),
        ];
        assert_eq!(check_named("SECURITY.md", "`store::it_holds` `hsm::a_pin`", &tests), []);
        for (wrong, case) in [
            ("`store::it_hold`", "another name"),
            ("`client::it_holds`", "another crate"),
            ("`stor::it_holds`", "part of a folder"),
        ] {
            let findings = check_named("SECURITY.md", &format!("\n{wrong}"), &tests);
            assert_eq!(findings.len(), 1, "{case}");
            assert_eq!(findings[0].location, "SECURITY.md:2", "{case}");
        }
    }

    #[test]
    fn a_claim_needs_evidence_unless_it_says_not_yet() {
        let evidence = "| Claim | Tests |\n| 1 | `a::b` |\n| 2 | not yet |\n| L1 | `make demo` |";
        let claims = "| 1 | claim | Tested. |\n| 2 | claim | Not yet. |\n| L1 | claim |";
        let places = |claims: &str| -> Vec<String> {
            let findings = check_against_evidence("SECURITY.md", claims, evidence);
            findings.into_iter().map(|finding| finding.location).collect()
        };
        assert!(places(claims).is_empty());
        assert_eq!(places(&claims.replace("Not yet", "Tested")), ["SECURITY.md:2"]);
        assert_eq!(places(&format!("{claims}\n| L2 | claim |")), ["SECURITY.md:4"]);
        assert_eq!(places(&claims.replace("| L1 | claim |", "")), ["SECURITY.md"]);
    }

    fn rows(numbers: impl Iterator<Item = usize>) -> String {
        numbers.map(|n| format!("| {n} | claim | `a::b` |\n")).collect()
    }

    #[test]
    fn every_claim_has_a_row_and_every_row_a_test_or_an_admission() {
        let all = rows(1..=CLAIMS);
        assert_eq!(check_rows("SECURITY.md", &format!("| | head |\n|---|---|\n{all}")), []);
        assert_eq!(
            check_rows("SECURITY.md", &rows(1..CLAIMS)).len(),
            1,
            "the last is missing"
        );
        assert_eq!(
            check_rows("SECURITY.md", &rows((1..=CLAIMS).filter(|n| *n != 7))).len(),
            1,
            "one is missing"
        );
        let without = all.replace("| 5 | claim | `a::b` |", "| 5 | claim | surely |");
        assert_eq!(check_rows("SECURITY.md", &without).len(), 1);
        let open = all.replace("| 5 | claim | `a::b` |", "| 5 | claim | not yet: epochs |");
        assert_eq!(check_rows("SECURITY.md", &open), []);
    }
}
