//! Every seeded bug of `testing/sabotage/` is where the list says, and names a test that exists. No build that ships has any of
//! them.

use symbolon_sabotage::{Bug, Caught};

use crate::{Finding, claims};

/// The programs that ship, and the one that measures them.
pub const SHIPPED: [&str; 3] = ["symbolon-cli", "symbolon-node", "symbolon-benches"];
/// The crate that only builds with the feature `sabotage` have.
pub const SWITCHBOARD: &str = "symbolon-sabotage";
/// The list of bugs.
const LIST: &str = "testing/sabotage/src/bugs.rs";
/// The call that runs the tests of a program again, each with its bug on.
const AGAIN: &str = "symbolon_sabotage::caught_in(file!())";

/// Checks one bug; `text` returns the content of a file, if it exists.
#[must_use]
pub fn check(bug: Bug, text: impl Fn(&str) -> Option<String>) -> Vec<Finding> {
    let told = |what: String| Finding::new(LIST, format!("{}: {what}", bug.name()));
    let (file, test) = bug.caught().by();
    let function = test.rsplit("::").next().unwrap_or(test);
    let mut found = Vec::new();
    match text(bug.site()) {
        Some(site) if site.contains(&format!("Bug::{bug:?}")) => {}
        Some(_) => found.push(told(format!("{} does not have it", bug.site()))),
        None => found.push(told(format!("there is no {}", bug.site()))),
    }
    let source = text(file).unwrap_or_default();
    if !claims::tests_of(&source).contains(&function) {
        found.push(told(format!("{file} has no test {function}")));
    }
    if matches!(bug.caught(), Caught::Fails { .. }) && !source.contains(AGAIN) {
        found.push(told(format!("{file} does not run {function} with it")));
    }
    found
}

/// Checks that the switchboard is not among the linked packages.
#[must_use]
pub fn check_linked(linked: &[String]) -> Vec<Finding> {
    let there = linked.iter().any(|name| name == SWITCHBOARD);
    let told = "what ships has the seeded bugs in it: a manifest switches the feature `sabotage` on";
    there.then(|| Finding::new("Cargo.toml", told)).into_iter().collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    const BUG: Bug = Bug::LateGrant;

    /// The file and the name of the test that finds the bug.
    fn finder() -> (&'static str, &'static str) {
        let (file, test) = BUG.caught().by();
        (file, test.rsplit("::").next().unwrap())
    }

    /// The number of findings if the file `changed` has the content `to`.
    fn found(changed: &str, to: &str) -> usize {
        let (file, test) = finder();
        check(BUG, |name| {
            let right = match name {
                _ if name == changed => to.to_owned(),
                _ if name == BUG.site() => "symbolon_sabotage::Bug::LateGrant.on()".to_owned(),
                _ if name == file => format!("#[test]\nfn {test}() {{}}\n{AGAIN}"),
                _ => return None,
            };
            Some(right)
        })
        .len()
    }

    #[test]
    fn a_seeded_bug_without_site_test_or_run_is_found() {
        let (file, test) = finder();
        assert_eq!(found("", ""), 0);
        assert_eq!(found(BUG.site(), "nothing"), 1);
        assert_eq!(found(file, AGAIN), 1, "no such test");
        assert_eq!(
            found(file, &format!("#[test]\nfn {test}() {{}}")),
            1,
            "never run with it"
        );
    }

    #[test]
    fn a_build_that_has_the_switchboard_is_told() {
        assert_eq!(check_linked(&["symbolon-crypto".to_owned()]), []);
        assert_eq!(check_linked(&[SWITCHBOARD.to_owned()]).len(), 1);
    }
}
