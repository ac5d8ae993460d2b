//! Searches that cost little on a short text. A regular expression takes much longer to find out that a note
//! has no date or no number.

use std::iter::from_fn;

/// Returns the length of each run of digits in `text`.
pub(crate) fn digit_run_lengths(text: &str) -> impl Iterator<Item = usize> {
    let mut rest = text.as_bytes();
    from_fn(move || {
        let run = rest.get(rest.iter().position(u8::is_ascii_digit)?..)?;
        let length = run.iter().take_while(|byte| byte.is_ascii_digit()).count();
        rest = run.get(length..)?;
        Some(length)
    })
}

/// Returns whether `text` has at least two runs of digits, as a day and a year are.
pub(crate) fn has_two_numbers(text: &str) -> bool {
    digit_run_lengths(text).nth(1).is_some()
}

/// Returns whether `text` has at least `count` digits.
pub(crate) fn has_digits(text: &str, count: usize) -> bool {
    text.len() >= count && text.bytes().filter(u8::is_ascii_digit).count() >= count
}

/// Returns where each match of `value` begins in `text`, like [`str::match_indices`].
pub(crate) fn starts_of<'a>(value: &'a str, text: &'a str) -> impl Iterator<Item = usize> {
    let mut position = 0;
    from_fn(move || {
        // Ruling a match out is much faster than preparing a search for its position.
        let rest = text.get(position..).filter(|rest| rest.contains(value))?;
        let start = position + memchr::memmem::find(rest.as_bytes(), value.as_bytes())?;
        position = start + value.len().max(1);
        Some(start)
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_matches_are_those_of_the_standard_library() {
        let long = "müller ".repeat(30);
        for (value, text) in [
            ("aa", "aaaaa"),
            ("ü", "für müller"),
            ("müller", &long),
            ("x", ""),
            ("lee", "le"),
        ] {
            let expected: Vec<usize> = text.match_indices(value).map(|(start, _)| start).collect();
            assert_eq!(starts_of(value, text).collect::<Vec<_>>(), expected, "{value}");
        }
    }

    #[test]
    fn each_run_of_digits_counts() {
        assert_eq!(digit_run_lengths("01MAR2026 é 7").collect::<Vec<_>>(), [2, 4, 1]);
        assert!(has_two_numbers("1-2") && !has_two_numbers("P0001") && has_digits("1-2", 2) && !has_digits("1-2", 3));
    }
}
