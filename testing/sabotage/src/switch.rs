//! Which bug is on.

use crate::Bug;
use std::cell::Cell;
use std::sync::OnceLock;

/// Names the bug that is on in a process and, after a colon, the node that it targets, if it targets only one
/// (`fork:2`).
pub const VARIABLE: &str = "SYMBOLON_SABOTAGE";

/// The variable names no known bug. A misspelt name must not pass for a bug that no test finds.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{VARIABLE} names no seeded bug: {found:?}; those there are: {}", names())]
pub struct Unknown {
    /// The variable's value.
    pub found: String,
}

fn names() -> String {
    let names: Vec<&str> = Bug::ALL.iter().map(|bug| bug.name()).collect();
    names.join(", ")
}

thread_local! {
    static HANDED_IN: Cell<Option<Bug>> = const { Cell::new(None) };
}

/// The bug that the variable names, and the victim after the colon.
fn parse(text: &str) -> Result<(Bug, u64), Unknown> {
    let unknown = || Unknown { found: text.to_owned() };
    let (name, victim) = text.split_once(':').unwrap_or((text, "0"));
    let bug = Bug::ALL.iter().find(|bug| bug.name() == name).ok_or_else(unknown)?;
    Ok((*bug, victim.parse().map_err(|_| unknown())?))
}

fn variable() -> &'static Result<Option<(Bug, u64)>, Unknown> {
    static READ: OnceLock<Result<Option<(Bug, u64)>, Unknown>> = OnceLock::new();
    READ.get_or_init(|| match std::env::var(VARIABLE) {
        Ok(text) if !text.is_empty() => parse(&text).map(Some),
        _ => Ok(None),
    })
}

/// The bug that is on: the one set for this thread, or else the process's.
///
/// # Errors
/// [`Unknown`].
pub fn chosen() -> Result<Option<Bug>, Unknown> {
    match HANDED_IN.get() {
        Some(bug) => Ok(Some(bug)),
        None => variable().clone().map(|chosen| chosen.map(|(bug, _)| bug)),
    }
}

/// The node that the process's lie targets; 0 if it targets no single node.
#[must_use]
pub fn victim() -> u64 {
    variable()
        .as_ref()
        .ok()
        .copied()
        .flatten()
        .map_or(0, |(_, victim)| victim)
}

/// Runs `run` with `bug` on, if one is given, on this thread only.
pub fn with<T>(bug: Option<Bug>, run: impl FnOnce() -> T) -> T {
    struct Before(Option<Bug>);
    impl Drop for Before {
        fn drop(&mut self) {
            HANDED_IN.set(self.0);
        }
    }
    let _before = Before(HANDED_IN.replace(bug));
    run()
}

impl Bug {
    /// Whether it is on here.
    ///
    /// # Panics
    /// If the variable names no known bug: honest behaviour would look like a bug that no test finds.
    #[must_use]
    #[expect(clippy::panic, reason = "no build that ships has this crate")]
    pub fn on(self) -> bool {
        match chosen() {
            Ok(chosen) => chosen == Some(self),
            Err(unknown) => panic!("{unknown}"),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_bug_is_found_by_its_name_and_a_misspelt_one_is_refused_with_the_names_there_are() {
        for bug in Bug::ALL {
            assert_eq!(parse(bug.name()), Ok((*bug, 0)));
        }
        assert_eq!(parse("fork:2"), Ok((Bug::Fork, 2)));
        for wrong in ["", "frok", "fork:", "fork:two", "Fork"] {
            let told = parse(wrong).unwrap_err().to_string();
            assert!(told.contains("skip-syncs") && told.contains(wrong), "{told}");
        }
    }

    #[test]
    fn a_bug_set_by_a_caller_is_on_for_that_call_and_thread() {
        let (one, other) = (Bug::ALL[0], Bug::ALL[1]);
        assert!(!one.on());
        with(Some(one), || {
            assert!(one.on() && !other.on());
            std::thread::scope(|scope| assert!(!scope.spawn(|| one.on()).join().unwrap()));
            with(Some(other), || assert!(!one.on() && other.on()));
            assert!(one.on());
        });
        let panicked = std::panic::catch_unwind(|| with(Some(one), || panic!("a test that fails")));
        assert!(panicked.is_err() && !one.on());
    }
}
