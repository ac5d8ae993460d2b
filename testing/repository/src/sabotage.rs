//! Checks that every seeded bug of `testing/sabotage/` is where the list says and names a test that exists, and that no
//! shipped build contains any of them.

use symbolon_sabotage::{Bug, Caught};

use crate::{Finding, claims};

/// The packages that are shipped, and the package that benchmarks them.
pub const SHIPPED: [&str; 3] = ["symbolon-cli", "symbolon-node", "symbolon-benches"];
/// The crate of the seeded bugs, which is linked only in builds with the feature `sabotage`.
pub const SABOTAGE_CRATE: &str = "symbolon-sabotage";
/// The file that lists the seeded bugs.
const BUG_LIST_FILE: &str = "testing/sabotage/src/bugs.rs";
/// The call that runs the tests of a program again, each with its bug on.
const RERUN_CALL: &str = "symbolon_sabotage::caught_in(file!())";

/// Checks that the source file and the test that are listed for `bug` exist and refer to it. `text` returns the content
/// of a file, if it exists.
#[must_use]
pub fn check(bug: Bug, text: impl Fn(&str) -> Option<String>) -> Vec<Finding> {
    let finding = |problem: String| Finding::new(BUG_LIST_FILE, format!("{}: {problem}", bug.name()));
    let (file, test) = bug.caught().file_and_test();
    let function = test.rsplit("::").next().unwrap_or(test);
    let mut findings = Vec::new();
    match text(bug.site()) {
        Some(source) if source.contains(&format!("Bug::{bug:?}")) => {}
        Some(_) => findings.push(finding(format!("{} does not have it", bug.site()))),
        None => findings.push(finding(format!("there is no {}", bug.site()))),
    }
    let source = text(file).unwrap_or_default();
    if !claims::tests_of(&source).contains(&function) {
        findings.push(finding(format!("{file} has no test {function}")));
    }
    if matches!(bug.caught(), Caught::Fails { .. }) && !source.contains(RERUN_CALL) {
        findings.push(finding(format!("{file} does not run {function} with it")));
    }
    findings
}

/// Checks that the crate of the seeded bugs is not among the linked packages.
#[must_use]
pub fn check_linked(linked: &[String]) -> Vec<Finding> {
    let is_linked = linked.iter().any(|name| name == SABOTAGE_CRATE);
    let message = "what ships has the seeded bugs in it: a manifest switches the feature `sabotage` on";
    is_linked
        .then(|| Finding::new("Cargo.toml", message))
        .into_iter()
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    const BUG: Bug = Bug::LateGrant;

    /// Returns the file and the name of the test that detects the bug.
    fn detecting_test() -> (&'static str, &'static str) {
        let (file, test) = BUG.caught().file_and_test();
        (file, test.rsplit("::").next().unwrap())
    }

    /// Returns the number of findings if the file `changed` has the given content.
    fn count_findings(changed: &str, content: &str) -> usize {
        let (file, test) = detecting_test();
        check(BUG, |name| {
            let text = match name {
                _ if name == changed => content.to_owned(),
                _ if name == BUG.site() => "symbolon_sabotage::Bug::LateGrant.on()".to_owned(),
                _ if name == file => format!("#[test]\nfn {test}() {{}}\n{RERUN_CALL}"),
                _ => return None,
            };
            Some(text)
        })
        .len()
    }

    #[test]
    fn a_seeded_bug_without_site_test_or_run_is_found() {
        let (file, test) = detecting_test();
        assert_eq!(count_findings("", ""), 0);
        assert_eq!(count_findings(BUG.site(), "nothing"), 1);
        assert_eq!(count_findings(file, RERUN_CALL), 1, "no such test");
        assert_eq!(
            count_findings(file, &format!("#[test]\nfn {test}() {{}}")),
            1,
            "never run with it"
        );
    }

    #[test]
    fn a_build_that_has_the_switchboard_is_told() {
        assert_eq!(check_linked(&["symbolon-crypto".to_owned()]), []);
        assert_eq!(check_linked(&[SABOTAGE_CRATE.to_owned()]).len(), 1);
    }
}
