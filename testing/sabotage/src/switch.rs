//! Selects the seeded bug that is enabled, for a process or for one thread.

use crate::Bug;
use std::cell::Cell;
use std::sync::OnceLock;

/// The environment variable that names the enabled bug and, after a colon, the node that it targets, if it targets only
/// one (`fork:2`).
pub const VARIABLE: &str = "SYMBOLON_SABOTAGE";

/// The error for a [`VARIABLE`] that names no known bug. A misspelt name must not pass for a bug that no test finds.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{VARIABLE} names no seeded bug: {found:?}; those there are: {}", names())]
pub struct UnknownBug {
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

/// Parses the environment variable's value into the bug and the targeted node, which follows the colon.
fn parse(text: &str) -> Result<(Bug, u64), UnknownBug> {
    let unknown = || UnknownBug { found: text.to_owned() };
    let (name, victim) = text.split_once(':').unwrap_or((text, "0"));
    let bug = Bug::ALL.iter().find(|bug| bug.name() == name).ok_or_else(unknown)?;
    Ok((*bug, victim.parse().map_err(|_| unknown())?))
}

fn variable() -> &'static Result<Option<(Bug, u64)>, UnknownBug> {
    static VALUE: OnceLock<Result<Option<(Bug, u64)>, UnknownBug>> = OnceLock::new();
    VALUE.get_or_init(|| match std::env::var(VARIABLE) {
        Ok(text) if !text.is_empty() => parse(&text).map(Some),
        _ => Ok(None),
    })
}

/// Returns the enabled bug: the one set for this thread, or else the one set for the process.
///
/// # Errors
/// [`UnknownBug`].
pub fn enabled_bug() -> Result<Option<Bug>, UnknownBug> {
    match HANDED_IN.get() {
        Some(bug) => Ok(Some(bug)),
        None => variable().clone().map(|chosen| chosen.map(|(bug, _)| bug)),
    }
}

/// Returns the node that the process's lie targets, or 0 if it targets no single node.
#[must_use]
pub fn victim() -> u64 {
    variable()
        .as_ref()
        .ok()
        .copied()
        .flatten()
        .map_or(0, |(_, victim)| victim)
}

/// Calls `run` with `bug` enabled, if one is given, on this thread only.
pub fn with<T>(bug: Option<Bug>, run: impl FnOnce() -> T) -> T {
    struct RestoreGuard(Option<Bug>);
    impl Drop for RestoreGuard {
        fn drop(&mut self) {
            HANDED_IN.set(self.0);
        }
    }
    let _guard = RestoreGuard(HANDED_IN.replace(bug));
    run()
}

impl Bug {
    /// Returns whether this bug is enabled on the current thread.
    ///
    /// # Panics
    /// If the variable names no known bug: honest behaviour would look like a bug that no test finds.
    #[must_use]
    #[expect(clippy::panic, reason = "no build that ships has this crate")]
    pub fn on(self) -> bool {
        match enabled_bug() {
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
            let message = parse(wrong).unwrap_err().to_string();
            assert!(message.contains("skip-syncs") && message.contains(wrong), "{message}");
        }
    }

    #[test]
    fn a_bug_set_by_a_caller_is_on_for_that_call_and_thread() {
        let (first, second) = (Bug::ALL[0], Bug::ALL[1]);
        assert!(!first.on());
        with(Some(first), || {
            assert!(first.on() && !second.on());
            std::thread::scope(|scope| assert!(!scope.spawn(|| first.on()).join().unwrap()));
            with(Some(second), || assert!(!first.on() && second.on()));
            assert!(first.on());
        });
        let panicked = std::panic::catch_unwind(|| with(Some(first), || panic!("a test that fails")));
        assert!(panicked.is_err() && !first.on());
    }
}
