//! Intended branches on secret data, whose outcome is public. Each exception covers one function in one operation and
//! states the reason.

use crate::memcheck::Report;

/// A branch on secret data that is allowed, with its reason.
pub(crate) struct Allowed {
    pub(crate) case: &'static str,
    /// Must occur in one of the innermost [`FRAMES`] frames; with the prefix `^`, in the innermost one.
    pub(crate) frame: &'static str,
    pub(crate) why: &'static str,
}

/// The number of innermost frames that are searched. Frames further out are only callers.
const FRAMES: usize = 4;

const CANONICAL: &str = "whether a fragment is below the group's order: the node that sent one that is not is named";
const FITS: &str = "whether the fragment fits its commitment: the answer is told to everyone";
const COMMITTED: &str = "whether the key is the committed one: the answer is told to the caller";
const PUBLIC_MATRIX: &str = "ML-KEM draws its matrix A from a seed that is part of the public key; that the seed comes from the key's own is seen";

const TAG: &str = "whether the tag fits: the answer is told to the caller";

pub(crate) const ALLOWED: &[Allowed] = &[
    allow("check-fragment", "(scalar.rs:18)", CANONICAL),
    allow("check-fragment", "check_fragment (fragment.rs:", FITS),
    allow("own-portable", "(scalar.rs:18)", CANONICAL),
    allow("own-aws-lc", "(scalar.rs:18)", CANONICAL),
    allow("unlock", "(scalar.rs:18)", CANONICAL),
    allow("unlock", "^unlock (open.rs:", COMMITTED),
    allow("key-commitment", "(scalar.rs:18)", CANONICAL),
    allow("key-commitment", "^unlock (open.rs:", COMMITTED),
    allow("open-portable", "decrypt_inout_detached (src/lib.rs:301)", TAG),
    allow("open-portable", "^map_err (", TAG),
    allow("open-portable", "^expect (", TAG),
    allow("open-portable", "^symbolon_constant_time::cases::open (cases.rs", TAG),
    allow("open-aws-lc", "^aead_aes_gcm_open_gather_impl (e_aes.c:1200)", TAG),
    allow("own-portable", "decrypt_inout_detached (src/lib.rs:301)", TAG),
    allow("own-portable", "^map_err (", TAG),
    allow("own-portable", "^branch (", TAG),
    allow("own-aws-lc", "^aead_aes_gcm_open_gather_impl (e_aes.c:1200)", TAG),
    allow("decapsulate", "sample_ntt (src/algebra.rs:", PUBLIC_MATRIX),
];

const fn allow(case: &'static str, frame: &'static str, why: &'static str) -> Allowed {
    Allowed { case, frame, why }
}

/// Returns the index of the exception that allows this report. Only branches can be allowed: an address reveals more than
/// one bit.
pub(crate) fn of(case: &str, report: &Report) -> Option<usize> {
    let has_frame = |frame: &str| match frame.strip_prefix('^') {
        Some(innermost) => report.frames.first().is_some_and(|name| name.contains(innermost)),
        None => report.frames.iter().take(FRAMES).any(|name| name.contains(frame)),
    };
    ALLOWED
        .iter()
        .position(|entry| entry.case == case && report.branch && has_frame(entry.frame))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn report(branch: bool, frames: &[&str]) -> Report {
        Report {
            branch,
            frames: frames.iter().map(|frame| (*frame).to_owned()).collect(),
        }
    }

    #[test]
    fn an_exception_holds_for_its_operation_its_place_and_branches_only() {
        let place = ["from (src/lib.rs:663)", "parse (scalar.rs:18)"];
        assert!(of("unlock", &report(true, &place)).is_some());
        assert!(
            of("unlock", &report(false, &place)).is_none(),
            "an address is never allowed"
        );
        assert!(of("deal-portable", &report(true, &place)).is_none());
        assert!(
            of("unlock", &report(true, &["a", "b", "c", "d", "parse (scalar.rs:18)"])).is_none(),
            "too far out"
        );
        assert!(
            of(
                "open-portable",
                &report(true, &["x", "map_err (library/core/src/result.rs:9)"])
            )
            .is_none()
        );
    }
}
