//! Format-preserving encryption of numbers, with the swap-or-not shuffle (Hoang, Morris and Rogaway, 2012).

use std::hint::select_unpredictable;
use std::ops::Range;
use std::sync::OnceLock;

use aes::Aes256;
use aes::cipher::consts::U16;
use aes::cipher::{BlockCipherEncBackend, BlockCipherEncClosure, BlockCipherEncrypt as _, BlockSizeUser, KeyInit as _};

use crate::keys::{TagKey, derive_key};

/// The number of rounds, which must be even.
const ROUNDS: u32 = 512;
/// The fewest digits that a number must have after its leading zeros. Fewer could simply be tried out.
const DIGITS_MIN: usize = 5;
const DIGITS_MAX: usize = 19;
/// The number of digits from which the last one is treated as a card number's check digit.
const CARD_DIGITS_MIN: usize = 13;

/// One shuffle for each number of digits, prepared when it is first needed.
#[derive(Default)]
pub(crate) struct NumberCipher([OnceLock<Box<Shuffle>>; DIGITS_MAX - DIGITS_MIN + 1]);

impl NumberCipher {
    /// Replaces the digits of `text`. Leading zeros and punctuation stay, and a valid card number stays valid.
    pub(crate) fn encrypt(&self, key: &TagKey, text: &str) -> Option<String> {
        self.permute(key, text, false)
    }

    /// Undoes [`Self::encrypt`].
    pub(crate) fn decrypt(&self, key: &TagKey, text: &str) -> Option<String> {
        self.permute(key, text, true)
    }

    fn permute(&self, key: &TagKey, text: &str, is_inverse: bool) -> Option<String> {
        if text
            .chars()
            .any(|sign| sign.is_alphanumeric() && !sign.is_ascii_digit())
        {
            return None;
        }
        let all_digits = digits_of(text);
        let digits = all_digits.trim_start_matches('0');
        let shuffle = self.0.get(digits.len().checked_sub(DIGITS_MIN)?)?;
        let has_check_digit = digits.len() >= CARD_DIGITS_MIN;
        let (body, last_digit) = digits.split_at(digits.len() - usize::from(has_check_digit));

        let lowest = 10_u64.pow(body.len() as u32 - 1);
        let shuffle = shuffle.get_or_init(|| Box::new(Shuffle::new(key, digits.len(), 9 * lowest)));
        let mut new_digits = (lowest + shuffle.apply(body.parse::<u64>().ok()? - lowest, is_inverse)).to_string();
        if let Ok(last_digit) = last_digit.parse::<u32>() {
            let distance = last_digit + 10 - check_digit(body);
            #[cfg(feature = "sabotage")]
            let distance = distance * u32::from(!symbolon_sabotage::Bug::NumbersCollide.on());
            new_digits.push(char::from_digit((check_digit(&new_digits) + distance) % 10, 10)?);
        }
        Some(with_digits(text, &format!("{new_digits:0>0$}", all_digits.len())))
    }
}

pub(crate) fn digits_of(text: &str) -> String {
    text.chars().filter(char::is_ascii_digit).collect()
}

/// Returns what the `digits` of an international phone number may be without its country code.
pub(crate) fn without_country_code(digits: &str) -> impl Iterator<Item = &str> {
    let remainders = (1..=3).filter_map(|length| digits.get(length..));
    remainders.filter(|rest| rest.len() >= 9 && !rest.starts_with('0'))
}

/// Returns whether `text` ends like `+1.` or `+44-`.
pub(crate) fn ends_with_country_code(text: &str) -> bool {
    let code = text.strip_suffix(['.', '-']).unwrap_or_default();
    let before = code.trim_end_matches(|sign: char| sign.is_ascii_digit());
    before.ends_with('+') && (1..=3).contains(&(code.len() - before.len()))
}

/// Returns the runs of digits in a part of `text`.
pub(crate) fn digit_groups(text: &str, part: Range<usize>) -> Vec<Range<usize>> {
    let mut groups: Vec<Range<usize>> = Vec::new();
    for (position, _) in part
        .clone()
        .zip(text[part].bytes())
        .filter(|(_, byte)| byte.is_ascii_digit())
    {
        match groups.last_mut().filter(|group| group.end == position) {
            Some(group) => group.end += 1,
            None => groups.push(position..position + 1),
        }
    }
    groups
}

/// Returns `text` with `digits` in place of its own.
pub(crate) fn with_digits(text: &str, digits: &str) -> String {
    let mut digits = digits.chars();
    let replace = |sign: char| match sign.is_ascii_digit() {
        true => digits.next().unwrap_or('0'),
        false => sign,
    };
    text.chars().map(replace).collect()
}

/// Returns the digit that Luhn's algorithm appends to `digits`.
pub(crate) fn check_digit(digits: &str) -> u32 {
    let digits = digits.chars().rev().filter_map(|digit| digit.to_digit(10));
    let weighted = digits
        .zip([2, 1].into_iter().cycle())
        .map(|(digit, weight)| digit * weight);
    let sum: u32 = weighted.map(|product| product / 10 + product % 10).sum();
    (10 - sum % 10) % 10
}

/// A keyed permutation of the numbers below `size`.
struct Shuffle {
    aes: Aes256,
    size: u64,
    /// For each round, the sum modulo `size` of the two numbers of each pair that may be swapped.
    pair_sums: Vec<u64>,
}

impl Shuffle {
    fn new(key: &TagKey, digit_count: usize, size: u64) -> Self {
        let key = derive_key(key, "number", &digit_count.to_string());
        let aes = Aes256::new(key.expose().into());
        let pair_sum = |round| {
            let mut block = input_block(0, round, size);
            aes.encrypt_block(&mut block);
            (u128::from_le_bytes(block.into()) % u128::from(size)) as u64
        };
        Self {
            pair_sums: (0..ROUNDS).map(pair_sum).collect(),
            aes,
            size,
        }
    }

    fn apply(&self, number: u64, is_inverse: bool) -> u64 {
        // Each round undoes itself.
        let rounds = (0..ROUNDS).zip(&self.pair_sums);
        match is_inverse {
            true => self.apply_rounds(rounds.rev(), number),
            false => self.apply_rounds(rounds, number),
        }
    }

    fn apply_rounds<'a>(&self, rounds: impl Iterator<Item = (u32, &'a u64)>, mut number: u64) -> u64 {
        self.aes.encrypt_with_backend(Rounds {
            size: self.size,
            rounds,
            number: &mut number,
        });
        number
    }
}

/// The rounds of a shuffle for one number. They share one AES backend, because preparing that takes several times as
/// long as encrypting a block.
struct Rounds<'a, I> {
    size: u64,
    /// The number and the pair sum of each round.
    rounds: I,
    number: &'a mut u64,
}

impl<I> BlockSizeUser for Rounds<'_, I> {
    type BlockSize = U16;
}

impl<'a, I: Iterator<Item = (u32, &'a u64)>> BlockCipherEncClosure for Rounds<'_, I> {
    #[inline(always)]
    fn call<B: BlockCipherEncBackend<BlockSize = U16>>(self, backend: &B) {
        let partner_of = |number: u64, pair_sum: &u64| pair_sum + self.size * u64::from(*pair_sum < number) - number;
        let apply_round = |number: u64, (round, pair_sum)| {
            let partner = partner_of(number, pair_sum);
            let mut block = input_block(1, round, number.max(partner));
            backend.encrypt_block_inplace(&mut block);
            (u128::from_le_bytes(block.into()) & 1 == 1, partner)
        };
        let next = |number: u64, round| {
            let (swaps, partner) = apply_round(number, round);
            select_unpredictable(swaps, partner, number)
        };
        let (mut number, mut rounds) = (*self.number, self.rounds);
        // The second round of a pair runs for both results of the first, so that the processor need not wait for it.
        while let Some((first, second)) = rounds.next().zip(rounds.next()) {
            let (swaps, partner) = apply_round(number, first);
            number = select_unpredictable(swaps, next(partner, second), next(number, second));
        }
        *self.number = number;
    }
}

fn input_block(usage: u32, round: u32, value: u64) -> aes::Block {
    (u128::from(usage) | u128::from(round) << 32 | u128::from(value) << 64)
        .to_le_bytes()
        .into()
}

/// Returns the places at which `text` has one of the `known` numbers, however its digits are grouped. Leading zeros do
/// not count, and the known numbers have none.
pub(crate) fn find_regrouped(text: &str, known: &[String]) -> Vec<Range<usize>> {
    const DIGITS_MAX: usize = 19;
    let groups = digit_groups(text, 0..text.len());
    let is_gap = |gap: &str| gap.len() <= 2 && gap.chars().all(|sign| " ().-/".contains(sign));
    let number_at = |first: usize| {
        // In `10:00 943 476 5919`, the zeros belong to the time.
        let first_group = groups
            .get(first)
            .filter(|group| text[(*group).clone()].contains(|digit| digit != '0'))?;
        let (start, mut digits) = (first_group.start, String::new());
        let mut end = start;
        for group in groups.iter().skip(first) {
            if !is_gap(&text[end..group.start]) || digits.len() + group.len() > DIGITS_MAX {
                return None;
            }
            digits += &text[group.clone()];
            end = group.end;
            // Only the text may have a country code.
            let significant_digits = digits.trim_start_matches('0');
            let has_code = significant_digits.len() >= 11 && first_group.len() > 3;
            let mut forms = without_country_code(significant_digits)
                .filter(|_| has_code)
                .chain([significant_digits]);
            if forms.any(|form| known.iter().any(|number| number == form)) {
                return Some(start..end);
            }
        }
        None
    };
    (0..groups.len())
        .filter_map(number_at)
        .take(crate::REPLACEMENTS_MAX + 1)
        .collect()
}
