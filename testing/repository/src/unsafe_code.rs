//! `#![forbid(unsafe_code)]` must be at the root of every library and binary. The workspace has this lint too, but a
//! crate might forget to inherit it.

use crate::{Finding, source};

/// The one crate that may only deny unsafe code, because napi's macros allow it for the code that they generate.
pub const GENERATES_UNSAFE_CODE: &str = "client/nodejs/";

/// Checks that the root file of a library or binary forbids unsafe code.
#[must_use]
pub fn check(file: &str, text: &str) -> Vec<Finding> {
    if file.starts_with(GENERATES_UNSAFE_CODE) {
        // Without modules, this file is the whole crate.
        let rest = text.split_once("#![deny(unsafe_code)]").map(|(_, rest)| rest);
        let is_safe = rest.is_some_and(|rest| !rest.contains("unsafe") && !rest.contains("mod "));
        let finding = Finding::new(file, "must deny unsafe code, and have none of its own and no modules");
        return (!is_safe).then_some(finding).into_iter().collect();
    }
    match source::has_inner_attribute(text, "forbid(unsafe_code)") {
        Ok(true) => Vec::new(),
        Ok(false) => vec![Finding::new(file, "lacks #![forbid(unsafe_code)]")],
        Err(error) => vec![Finding::new(file, format!("can not be read as Rust: {error}"))],
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_root_without_the_attribute_is_found() {
        for text in [
            "",
            "#![deny(unsafe_code)]",
            "// #![forbid(unsafe_code)]",
            "#[forbid(unsafe_code)] fn f() {}",
        ] {
            assert_eq!(
                check("a/src/lib.rs", text),
                [Finding::new("a/src/lib.rs", "lacks #![forbid(unsafe_code)]")]
            );
        }
    }

    #[test]
    fn a_root_with_the_attribute_passes() {
        assert_eq!(
            check("a/src/lib.rs", "//! Docs.\n#![forbid(unsafe_code)]\nfn f() {}"),
            []
        );
    }
}
