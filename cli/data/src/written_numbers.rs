//! Finds the numbers in a write that may be stand-ins from another run. Those look like real ones, so only the user can
//! say which fields get real numbers.

use std::cell::OnceCell;
use std::collections::HashSet;
use std::ops::RangeInclusive;

use symbolon_tokenizer::{RestoredValue, Rules, find_tokens};

/// The lengths of a stand-in, with room for a country code and an extension.
const DIGITS: RangeInclusive<usize> = 5..=28;

/// Tells the numbers that a request turns back from all others.
pub(crate) struct NumberChecker<'a> {
    restored: &'a [RestoredValue],
    /// The digits of the stand-in numbers among them.
    restored_digits: OnceCell<HashSet<String>>,
}

impl<'a> NumberChecker<'a> {
    pub(crate) fn new(restored: &'a [RestoredValue]) -> Self {
        Self {
            restored,
            restored_digits: OnceCell::new(),
        }
    }

    /// Returns whether `text` goes to a `field` of the kind `number` as it is, although `new_numbers` does not list that.
    pub(crate) fn is_unlisted(&self, rules: &Rules, field: &str, text: &str) -> bool {
        let digits = significant_digits(text);
        DIGITS.contains(&digits.len())
            && rules.need_known_numbers_in(field)
            && find_tokens(text).next().is_none()
            && !self.has_restored_part(&digits)
    }

    fn has_restored_part(&self, digits: &str) -> bool {
        let restored_digits = self.restored_digits.get_or_init(|| {
            let stand_ins = self.restored.iter().map(RestoredValue::stand_in);
            let numbers = stand_ins.filter(|stand_in| !stand_in.contains(char::is_alphabetic));
            numbers.map(significant_digits).collect()
        });
        let mut parts =
            (0..digits.len()).flat_map(|start| (start + 1..=digits.len()).map(move |end| &digits[start..end]));
        parts.any(|part| restored_digits.contains(part))
    }
}

fn significant_digits(text: &str) -> String {
    let digits = text.chars().filter(char::is_ascii_digit);
    digits
        .skip_while(|digit| *digit == '0')
        .take(DIGITS.end() + 1)
        .collect()
}
