//! Checks Cargo manifests: every crate inherits the lints, every workspace dependency has a reason, and every test file
//! is run.

use toml::Table;

use crate::Finding;
use crate::unsafe_code::GENERATES_UNSAFE_CODE;

/// Checks that a crate inherits the lints of the workspace.
#[must_use]
pub fn check_lints(file: &str, text: &str) -> Vec<Finding> {
    if file.starts_with(GENERATES_UNSAFE_CODE) {
        return Vec::new();
    }
    let inherits = |manifest: &Table| manifest.get("lints")?.get("workspace")?.as_bool();
    match text.parse::<Table>() {
        Ok(manifest) if inherits(&manifest) == Some(true) => Vec::new(),
        Ok(_) => vec![Finding::new(file, "lacks `[lints] workspace = true`")],
        Err(error) => vec![Finding::new(file, format!("is no TOML: {error}"))],
    }
}

/// Checks that each dependency in `[workspace.dependencies]` has a comment above it or above its group, with no empty
/// line between. Our own crates need no reason.
#[must_use]
pub fn check_reasons(file: &str, text: &str) -> Vec<Finding> {
    let mut findings = Vec::new();
    let mut in_dependencies = false;
    let mut has_reason = false;
    let mut open_brackets = 0_usize;
    for (number, line) in (1..).zip(text.lines()) {
        let line = line.trim();
        if open_brackets > 0 {
            open_brackets = (open_brackets + count_opening_brackets(line)).saturating_sub(count_closing_brackets(line));
        } else if line.starts_with('[') {
            in_dependencies = line == "[workspace.dependencies]";
            has_reason = false;
        } else if line.is_empty() {
            has_reason = false;
        } else if let Some(comment) = line.strip_prefix('#') {
            has_reason = !comment.trim().is_empty();
        } else {
            open_brackets = count_opening_brackets(line).saturating_sub(count_closing_brackets(line));
            let name = line.split(['=', '.', ' ']).next().unwrap_or_default();
            if in_dependencies && !has_reason && !line.contains("path =") {
                findings.push(Finding::new(
                    format!("{file}:{number}"),
                    format!("{name} stands under no reason"),
                ));
            }
        }
    }
    findings
}

/// Checks that a test file is part of its crate's one test program, or a program of its own: without `autotests`, cargo
/// does not find it. `text` returns the content of a file, if it exists.
#[must_use]
pub fn check_test_file_is_run(file: &str, text: impl Fn(&str) -> Option<String>) -> Vec<Finding> {
    let Some((member, test)) = file.strip_suffix(".rs").and_then(|file| file.rsplit_once("/tests/")) else {
        return Vec::new();
    };
    let manifest = text(&format!("{member}/Cargo.toml")).unwrap_or_default();
    let program = text(&format!("{member}/tests/main.rs")).unwrap_or_default();
    let found_by_cargo = !manifest.contains("autotests = false");
    let is_run = found_by_cargo
        || manifest.contains(&format!("path = \"tests/{test}.rs\""))
        || program.lines().any(|line| line == format!("mod {test};"));
    let message = format!("is not run: {member}/tests/main.rs lacks `mod {test};`");
    (!test.contains('/') && !is_run)
        .then(|| Finding::new(file, message))
        .into_iter()
        .collect()
}

/// Checks that a source file with unit tests is not in a library whose manifest turns them off. `text` returns the content
/// of a file, if it exists.
#[must_use]
pub fn check_unit_tests_are_run(file: &str, text: impl Fn(&str) -> Option<String>) -> Option<Finding> {
    let (member, _) = file.strip_suffix(".rs")?.split_once("/src/")?;
    let manifest = text(&format!("{member}/Cargo.toml"))?;
    let library = manifest.split("\n[").find(|section| section.starts_with("lib]"))?;
    let is_off = library.lines().any(|line| line == "test = false");
    (is_off && text(file)?.contains("#[cfg(test)]"))
        .then(|| Finding::new(file, format!("has tests, but {member}/Cargo.toml says `test = false`")))
}

fn count_opening_brackets(line: &str) -> usize {
    line.matches(['[', '{']).count()
}

fn count_closing_brackets(line: &str) -> usize {
    line.matches([']', '}']).count()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn unit_tests_that_a_manifest_turns_off_are_found() {
        for (manifest, is_found) in [
            ("\n[lib]\ntest = false", true),
            ("\n[lib]\n[[bin]]\ntest = false", false),
        ] {
            let text = |file: &str| {
                Some(
                    if file == "a/Cargo.toml" {
                        manifest
                    } else {
                        "#[cfg(test)]"
                    }
                    .to_owned(),
                )
            };
            assert_eq!(check_unit_tests_are_run("a/src/lib.rs", text).is_some(), is_found);
        }
    }

    #[test]
    fn a_crate_that_does_not_inherit_lints_is_found() {
        for text in [
            "",
            "[lints]\nworkspace = false",
            "[lints.rust]\nunsafe_code = \"allow\"",
            "lints = 3",
            "[lints",
        ] {
            assert_eq!(check_lints("a/Cargo.toml", text).len(), 1, "{text:?}");
        }
        assert_eq!(check_lints("a/Cargo.toml", "[lints]\nworkspace = true"), []);
    }

    #[test]
    fn a_dependency_without_a_reason_is_found_with_its_line() {
        let text = "[workspace.dependencies]\nours = { path = \"ours\" }\n\n# Hashes.\nsha2 = \"1\"\nhkdf = \"1\"\n\nserde = \"1\"\n";
        assert_eq!(
            check_reasons("Cargo.toml", text),
            [Finding::new("Cargo.toml:8", "serde stands under no reason")]
        );
    }

    #[test]
    fn an_empty_comment_is_no_reason() {
        assert_eq!(
            check_reasons("Cargo.toml", "[workspace.dependencies]\n#\nserde = \"1\"").len(),
            1
        );
    }

    #[test]
    fn a_dependency_of_several_lines_is_one() {
        let text = "[workspace.dependencies]\n# Why.\na = { features = [\n  \"x\",\n  \"y\",\n] }\nb = \"1\"\n";
        assert_eq!(check_reasons("Cargo.toml", text), []);
    }

    #[test]
    fn a_file_of_tests_that_no_program_has_is_found() {
        let text = |file: &str| match file {
            "a/Cargo.toml" => Some("autotests = false\npath = \"tests/alone.rs\"\n".to_owned()),
            "a/tests/main.rs" => Some("mod together;\n".to_owned()),
            "b/Cargo.toml" => Some("[package]\n".to_owned()),
            _ => None,
        };
        for file in [
            "a/tests/alone.rs",
            "a/tests/together.rs",
            "a/tests/common/mod.rs",
            "b/tests/any.rs",
            "a/src/lib.rs",
        ] {
            assert_eq!(check_test_file_is_run(file, text), [], "{file}");
        }
        assert_eq!(check_test_file_is_run("a/tests/forgotten.rs", text).len(), 1);
    }

    #[test]
    fn other_sections_need_no_reasons() {
        assert_eq!(check_reasons("Cargo.toml", "[profile.dev]\nopt-level = 1\n"), []);
    }
}
