//! The next build: the same program with one more feature level. It lets tests run a rolling upgrade between two
//! different builds before a second one exists.

use std::cell::Cell;
use std::sync::OnceLock;

/// The environment variable that makes a process act as the next build when it is set to `1`.
pub const NEXT_BUILD_VARIABLE: &str = "SYMBOLON_NEXT_BUILD";

thread_local! {
    static HANDED_IN: Cell<Option<bool>> = const { Cell::new(None) };
}

/// Returns the parsed value of [`NEXT_BUILD_VARIABLE`], which is read only once.
fn variable() -> &'static Result<bool, String> {
    static VALUE: OnceLock<Result<bool, String>> = OnceLock::new();
    VALUE.get_or_init(|| parse(&std::env::var(NEXT_BUILD_VARIABLE).unwrap_or_default()))
}

fn parse(text: &str) -> Result<bool, String> {
    match text {
        "" => Ok(false),
        "1" => Ok(true),
        other => Err(format!("{NEXT_BUILD_VARIABLE} is 1 or nothing, not {other:?}")),
    }
}

/// Returns whether this code runs as the next build. The setting for this thread takes precedence over the environment
/// variable.
///
/// # Panics
/// If the variable has any other value: one build would be taken for the other.
#[must_use]
#[expect(clippy::panic, reason = "no build that ships has this crate")]
pub fn next_build() -> bool {
    match (HANDED_IN.get(), variable()) {
        (Some(next), _) => next,
        (None, Ok(next)) => *next,
        (None, Err(error)) => panic!("{error}"),
    }
}

/// Calls `run` as the next build if `next` is true, or else as the current build. It affects only this thread.
pub fn as_build<T>(next: bool, run: impl FnOnce() -> T) -> T {
    struct RestoreGuard(Option<bool>);
    impl Drop for RestoreGuard {
        fn drop(&mut self) {
            HANDED_IN.set(self.0);
        }
    }
    let _guard = RestoreGuard(HANDED_IN.replace(Some(next)));
    run()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_next_build_can_be_set_for_one_call_and_thread() {
        assert!(!next_build());
        as_build(true, || {
            assert!(next_build());
            std::thread::scope(|scope| assert!(!scope.spawn(next_build).join().unwrap()));
            as_build(false, || assert!(!next_build()));
            assert!(next_build());
        });
        assert!(!next_build());
    }

    #[test]
    fn what_the_variable_says_is_1_or_nothing() {
        assert_eq!((parse(""), parse("1")), (Ok(false), Ok(true)));
        assert!(parse("true").unwrap_err().contains(NEXT_BUILD_VARIABLE));
    }
}
