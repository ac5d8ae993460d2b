//! Finds the numbers in a write that may be stand-ins from another run. Those look like real ones, so only the user can
//! say which fields get real numbers.

use std::cell::OnceCell;
use std::collections::HashSet;

use symbolon_tokenizer::{RestoredValue, Rules, find_tokens};

const DIGITS_MIN: usize = 5;
/// The number of digits that a mask usually leaves.
const SHOWN_DIGITS: usize = 4;
const DIGITS_MAX: usize = 19;
/// The most digits beside a stand-in that can be a country code and an extension.
const ADDED_DIGITS_MAX: usize = 6;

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

    /// Returns whether `text` has a number that no response of this run has had, and goes to a `field` of the kind `number`
    /// that `new_numbers` does not list.
    pub(crate) fn is_unlisted(&self, rules: &Rules, field: &str, text: &str) -> bool {
        let digit_count = text.bytes().filter(u8::is_ascii_digit).count();
        // The end of a stand-in, as in `XXX-XX-1234`, would replace the real number.
        let is_masked = digit_count == SHOWN_DIGITS && text.len() > SHOWN_DIGITS;
        if digit_count < DIGITS_MIN && !is_masked || !rules.need_known_numbers_in(field) {
            return false;
        }
        if digit_count < DIGITS_MIN {
            return find_tokens(text).next().is_none();
        }
        let restored_digits = self.restored_digits.get_or_init(|| {
            // A saved conversation can have the stand-ins of an earlier run, which a prompt takes for real numbers.
            let from_responses = self.restored.iter().filter(|value| !value.is_only_from_prompt());
            let stand_ins = from_responses.map(RestoredValue::stand_in);
            let numbers = stand_ins.filter(|stand_in| !stand_in.contains(char::is_alphabetic));
            numbers.map(significant_digits).collect()
        });
        let mut start = 0;
        let tokens = find_tokens(text).chain(std::iter::once(text.len()..text.len()));
        let parts = tokens.map(|token| &text[std::mem::replace(&mut start, token.end)..token.start]);
        let digits: String = parts.map(significant_digits).collect();
        let (mut rest, mut unknown_count) = (&*digits, 0);
        while !rest.is_empty() && unknown_count <= ADDED_DIGITS_MAX {
            let is_restored = |length: &usize| rest.get(..*length).is_some_and(|part| restored_digits.contains(part));
            let length = (DIGITS_MIN..=DIGITS_MAX).rev().find(is_restored);
            unknown_count += usize::from(length.is_none());
            rest = &rest[length.unwrap_or(1)..];
        }
        unknown_count > ADDED_DIGITS_MAX || unknown_count == digits.len() && unknown_count >= DIGITS_MIN
    }
}

fn significant_digits(text: &str) -> String {
    let digits = text.chars().filter(char::is_ascii_digit);
    digits.skip_while(|digit| *digit == '0').collect()
}
