//! Finds the numbers in a request that may be stand-ins from another run. An API would take them for real ids.

use symbolon_tokenizer::field_names::is_foreign_key;
use symbolon_tokenizer::{Rules, is_integer_stand_in};

/// Returns the numbers in `text` that have the form of an integer stand-in, unless the last field before them
/// has a rule that gives it none.
pub(crate) fn possible_stand_ins<'a>(text: &'a str, rules: &Rules) -> Vec<&'a str> {
    let mut numbers = Vec::new();
    let has_long_number = text.split(|sign: char| !sign.is_ascii_digit()).any(is_integer_stand_in);
    if !has_long_number || !rules.have_integer_stand_ins() {
        return numbers;
    }
    let is_in_word = |sign: char| sign.is_alphanumeric() || "_.-".contains(sign);
    let (mut is_real, mut has_integer_field) = (false, false);
    for word in text.split(|sign| !is_in_word(sign)) {
        // PostgREST writes `eq.` before a value, and SQL the table before a column.
        let (prefix, value) = word.rsplit_once('.').unwrap_or(("", word));
        if is_integer_stand_in(value) && !prefix.ends_with(char::is_numeric) {
            numbers.extend((!is_real).then_some(value));
        } else if value.eq_ignore_ascii_case("values") {
            // Any of the columns before it may get the number.
            is_real &= !has_integer_field;
        } else if rules.have_rule_for(value) {
            is_real = !rules.have_integer_stand_in(value);
            has_integer_field |= !is_real;
        } else if value.eq_ignore_ascii_case("id") || is_foreign_key(value) {
            is_real = false;
        }
    }
    numbers
}

#[cfg(test)]
mod tests {
    use symbolon_tokenizer::Rule;

    use super::*;

    #[test]
    fn a_number_with_fifteen_digits_counts_unless_its_field_has_real_ones() {
        let mut rules = Rules::default();
        rules.set(Rule::new("code", "keep").unwrap());
        assert!(possible_stand_ins("id = 428191000124101", &rules).is_empty());
        rules.set(Rule::new("doctor_id", "id integer").unwrap());
        for (text, count) in [
            ("UPDATE visits v SET v.doctor_id = @ WHERE code = 'E11'", 1),
            ("DELETE FROM visits WHERE id NOT IN (@, @)", 2),
            ("INSERT INTO visits (code, doctor_id) VALUES ('E11', @)", 1),
            ("/doctors/@/visits", 1),
            ("doctor_id eq.@", 1),
            (r#"{"code": ["@", "@"], "doctor_id": 7}"#, 0),
            ("INSERT INTO visits (doctor_id, code) VALUES (@, 'E11')", 1),
            ("INSERT INTO visits (code) VALUES ('@')", 0),
            ("code http://snomed.info/sct|@", 0),
            ("WHERE v.code IN (@)", 0),
            ("dose 0.@, a-@, @1", 0),
        ] {
            assert_eq!(
                possible_stand_ins(&text.replace('@', "428191000124101"), &rules).len(),
                count,
                "{text}"
            );
        }
    }
}
