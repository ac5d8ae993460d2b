//! Checks that `crypto`, `wire`, `policy`, `state` and `custody` do no I/O, read no clock and draw no randomness. Their
//! results depend only on their input, so that they can be simulated from a seed and are the same on every node.

use crate::{Finding, source};

/// The directories of the crates that must be pure.
pub const PURE_CRATES: [&str; 6] = [
    "cli/tokenizer",
    "crypto",
    "protocol/wire",
    "protocol/policy",
    "node/state",
    "node/custody",
];

/// Names that must not be in any path of a pure crate, and what they stand for.
const FORBIDDEN_NAMES: &[(&str, &str)] = &[
    ("tokio", "a runtime"),
    ("SystemTime", "a clock"),
    ("Instant", "a clock"),
    ("thread_rng", "ambient randomness"),
    ("ThreadRng", "ambient randomness"),
    ("OsRng", "ambient randomness"),
    ("SysRng", "ambient randomness"),
    ("SystemRandom", "ambient randomness"),
    ("getrandom", "ambient randomness"),
    ("from_os_rng", "ambient randomness"),
    ("try_generate", "ambient randomness"),
];

/// Path prefixes that a pure crate may not use, and what they stand for.
const FORBIDDEN_PATHS: &[(&[&str], &str)] = &[
    (&["std", "fs"], "files"),
    (&["std", "net"], "the network (addresses alone are in core::net)"),
    (&["std", "process"], "processes"),
    (&["std", "env"], "the environment"),
    (&["rand", "rng"], "ambient randomness"),
    (&["rand", "random"], "ambient randomness"),
];

/// Further names that `state` may not use: it must do the same on every node, down to the last bit and the order of
/// steps.
const FORBIDDEN_IN_STATE: &[(&str, &str)] = &[
    ("HashMap", "an order that differs from run to run (use BTreeMap)"),
    ("HashSet", "an order that differs from run to run (use BTreeSet)"),
    ("f32", "floating point"),
    ("f64", "floating point"),
    ("async", "asynchrony"),
    ("await", "asynchrony"),
];

/// Exceptions to the rules, as the file, the forbidden name that it may use, and the reason.
const EXCEPTIONS: &[(&str, &str, &str)] = &[];

/// Checks that a source file of a pure crate uses no forbidden name or path. `file` is relative to the repository.
#[must_use]
pub fn check(file: &str, text: &str) -> Vec<Finding> {
    let Some(directory) = pure_crate_of(file) else {
        return Vec::new();
    };
    let paths = match source::paths(text) {
        Ok(paths) => paths,
        Err(error) => return vec![Finding::new(file, format!("can not be read as Rust: {error}"))],
    };
    let mut findings = Vec::new();
    for path in paths {
        let mut report = |name: &str, description: &str| {
            if !EXCEPTIONS
                .iter()
                .any(|(excepted, excepted_name, _)| *excepted == file && *excepted_name == name)
            {
                findings.push(Finding::new(
                    format!("{file}:{}", path.line),
                    format!("uses {name}: {description} has no place in {directory}"),
                ));
            }
        };
        let extra_names = if directory == "node/state" {
            FORBIDDEN_IN_STATE
        } else {
            &[]
        };
        for (name, description) in FORBIDDEN_NAMES.iter().chain(extra_names) {
            if path.segments.iter().any(|segment| segment == name) {
                report(name, description);
            }
        }
        for (start, description) in FORBIDDEN_PATHS {
            if path.segments.windows(start.len()).any(|window| window == *start) {
                report(&start.join("::"), description);
            }
        }
    }
    findings
}

/// Returns the directory of the pure crate whose library `file` belongs to, if any. Tests, benches and build scripts
/// are not part of the library, and `crypto/hsm` is a separate crate.
fn pure_crate_of(file: &str) -> Option<&'static str> {
    let folder = PURE_CRATES
        .into_iter()
        .find(|folder| file.starts_with(&format!("{folder}/src/")))?;
    let only_for_tests = file.ends_with("/tests.rs") || file.contains("/tests/");
    (file.ends_with(".rs") && !only_for_tests).then_some(folder)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_forbidden_name_is_found_in_each_pure_crate() {
        for folder in PURE_CRATES {
            for (name, _) in FORBIDDEN_NAMES {
                let findings = check(&format!("{folder}/src/lib.rs"), &format!("fn f() {{ {name}::x(); }}"));
                assert_eq!(findings.len(), 1, "{name} in {folder}");
                assert_eq!(findings[0].location, format!("{folder}/src/lib.rs:1"));
            }
        }
    }

    #[test]
    fn each_forbidden_path_is_found_alone_and_in_a_group() {
        for (path, _) in FORBIDDEN_PATHS {
            let (first, second) = (path[0], path[1]);
            for text in [
                format!("use {first}::{second};"),
                format!("use {first}::{{x, {second}::{{a, b as c}}}};"),
            ] {
                assert!(!check("protocol/wire/src/a/b.rs", &text).is_empty(), "{text}");
            }
        }
    }

    #[test]
    fn addresses_are_no_network() {
        assert_eq!(check("protocol/policy/src/lib.rs", "use core::net::IpAddr;"), []);
    }

    #[test]
    fn state_may_not_use_what_differs_between_nodes() {
        for (name, _) in FORBIDDEN_IN_STATE {
            let text = format!("fn f() {{ let x: {name} = y; }}");
            assert_eq!(check("node/state/src/lib.rs", &text).len(), 1, "{name}");
            assert_eq!(check("protocol/policy/src/lib.rs", &text), [], "{name}");
        }
    }

    #[test]
    fn tests_of_pure_crates_may_use_anything() {
        let text = "use std::fs; use std::time::Instant;";
        for file in [
            "crypto/tests/vectors.rs",
            "crypto/src/dealing/tests.rs",
            "crypto/benches/deal.rs",
        ] {
            assert_eq!(check(file, text), [], "{file}");
        }
        assert_eq!(
            check("crypto/src/lib.rs", "#[cfg(test)] mod tests { use std::fs; }"),
            []
        );
    }

    #[test]
    fn other_crates_may_use_anything() {
        for file in ["node/src/main.rs", "crypto/hsm/src/lib.rs", "client/src/lib.rs"] {
            assert_eq!(check(file, "use std::fs; use tokio::net;"), [], "{file}");
        }
    }

    #[test]
    fn a_file_that_is_no_rust_is_found() {
        assert_eq!(check("node/state/src/lib.rs", "fn f( {").len(), 1);
    }
}
