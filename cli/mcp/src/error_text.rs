//! Reduces a tool's error to the words that cannot be personal data.

use symbolon_tokenizer::find_tokens;

/// The maximum number of characters of an error that the client gets.
pub(super) const ERROR_CHARS_MAX: usize = 300;

/// The words that errors commonly have. None of them is a common name.
const VOCABULARY: &str = "\
    a aborted access aggregate allowed already ambiguous an and any appear are argument arguments array at \
    authentication available bad be because been boolean busy but by call calling can canceled cancelled cannot cast \
    character check clause closed column columns completed conflict connect connection consent constraint could \
    create database date deadlock delete denied detected did directory does duplicate empty end error exceeded \
    exception execute executing execution exist exists expected expired failed failure field file for forbidden \
    foreign format found from function given group has have id in incorrect input insert integer internal invalid is \
    it json key large limit locked lost malformed many match method missing mode more must name near neither never \
    no none nor not nothing null number object of on one only open operation operator or out outside parameter \
    parameters parse partially path patient permission permitted person please property queries query range rate \
    read record refused relation request requests required resource response restricted result results retry row \
    rows saved schema select server service sql statement stored string succeeded successful successfully such \
    supported syntax table than that the this time timed timeout timestamp to too tool transaction try type unable \
    unauthorized unavailable undefined unexpected unique unknown unless unsupported update used user valid \
    validating validation value values violates was with withdrawn without write wrong";

/// Cuts `error` where it could begin to quote a value, and omits the words that could be one. Data tokens stay.
pub(super) fn without_values(error: &str) -> String {
    let mut tokens = find_tokens(error).peekable();
    let (mut shown, mut position, mut has_omission) = (String::new(), 0, false);
    while let Some(sign) = error[position..].chars().next() {
        let rest = &error[position..];
        let token = tokens.next_if(|token| token.start == position);
        let part = match &token {
            Some(token) => &rest[..token.len()],
            None if sign.is_ascii_digit() || "\"'`([{<«„“‘»=\n".contains(sign) || shown.len() >= ERROR_CHARS_MAX =>
            {
                shown += if shown.trim_end().ends_with('…') { "" } else { "…" };
                has_omission = true;
                break;
            }
            None if sign.is_alphabetic() => {
                let word = rest
                    .split(|sign: char| !sign.is_alphabetic())
                    .next()
                    .unwrap_or_default();
                // Without its end, "can't" would say the opposite.
                let negation = ["'t", "’t"]
                    .iter()
                    .find(|end| word.ends_with('n') && rest[word.len()..].starts_with(**end));
                let word = &rest[..word.len() + negation.map_or(0, |end| end.len())];
                &word[..tokens
                    .peek()
                    .map_or(word.len(), |token| word.len().min(token.start - position))]
            }
            None => &rest[..sign.len_utf8()],
        };
        position += part.len();
        let is_common = |word: &str| {
            let stem = part.strip_suffix("n't").or(part.strip_suffix("n’t"));
            word.eq_ignore_ascii_case(stem.unwrap_or(part))
                || stem.is_some_and(|stem| ["ca", "wo", "do"].contains(&&*stem.to_lowercase()))
        };
        if token.is_some() || sign.is_ascii() && !sign.is_alphabetic() || VOCABULARY.split(' ').any(is_common) {
            shown += part;
            continue;
        }
        has_omission = true;
        match shown.trim_end().ends_with('…') {
            true => shown.truncate(shown.trim_end().len()),
            false => shown.push('…'),
        }
    }
    match has_omission {
        true => format!("{} (symbolon withheld what could be personal data)", shown.trim_end()),
        false => shown,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_common_words_and_tokens_remain() {
        for (error, expected) in [
            ("permission denied for table", "permission denied for table"),
            ("Hilda Unseen has withdrawn consent", "… has withdrawn consent"),
            (
                "no such user: zoë 山田, xTKN-aaaaaaaaaaaa",
                "no such user: …, …TKN-aaaaaaaaaaaa",
            ),
            (
                "It can't be used, and doesn’t exist",
                "It can't be used, and doesn’t exist",
            ),
            (
                "Write succeeded but notification failed",
                "Write succeeded but … failed",
            ),
            ("Never retry this request", "Never retry this request"),
            ("duplicate key (name)=(Smith)", "duplicate key …"),
        ] {
            assert_eq!(without_values(error).split(" (symbolon").next(), Some(expected));
        }
    }
}
