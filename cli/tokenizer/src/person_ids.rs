//! Decides which values can identify a person, and which of them are spellings of one id.

use std::sync::LazyLock;

use regex::Regex;

use crate::numbers::digits_of;
use crate::proposal::precedes_person;
use crate::rules::Kind;

/// The length from which an id in mixed case counts as case-sensitive, like those of Salesforce and Stripe.
const CASE_SENSITIVE_CHARS_MIN: usize = 12;
/// The number of digits from which their grouping does not matter. `1-23` and `12-3` can be different people.
const GROUPED_DIGITS_MIN: usize = 9;

/// Returns whether `text` can identify one person. Placeholders and rounded numbers would merge several.
pub(crate) fn is_person_id(text: &str) -> bool {
    const PLACEHOLDERS: [&str; 18] = [
        "",
        "-",
        ".",
        "?",
        "null",
        "(null)",
        "nil",
        "none",
        "nan",
        "na",
        "<na>",
        "n/a",
        "#n/a",
        "\\n",
        "unknown",
        "undefined",
        "total",
        "sum",
    ];
    let is_formula_error = text.starts_with('#') && text.ends_with(['!', '?']);
    !is_rounded(text)
        && !is_formula_error
        && !PLACEHOLDERS
            .iter()
            .any(|placeholder| placeholder.eq_ignore_ascii_case(text))
}

/// Returns whether `text` says that a field of this kind has no value. As a token, it would join unrelated rows.
pub(crate) fn is_null_marker(text: &str, kind: Kind) -> bool {
    match kind {
        Kind::Date(_) if ["infinity", "-infinity"].contains(&text) => true,
        Kind::Alias if text == "NULL" => true,
        Kind::Id | Kind::IntegerId | Kind::Number | Kind::Date(_) => {
            ["\\N", "NULL", "null", "NA", "N/A", "NaN"].contains(&text)
        }
        Kind::Name | Kind::Alias => text == "\\N",
        _ => false,
    }
}

/// Returns whether `text` is a long number that a spreadsheet has rounded, such as `1.23457E+11`.
pub(crate) fn is_rounded(text: &str) -> bool {
    // With neither a fraction nor a plus sign, it could be a hexadecimal id.
    static SCIENTIFIC: LazyLock<Regex> =
        LazyLock::new(|| crate::compile(r"^[0-9]+(?:[.,][0-9]+[Ee]\+?|[Ee]\+)[0-9]+$"));
    SCIENTIFIC.is_match(text)
}

/// Returns the id of the person to whom a link leads, as in `https://clinic.example/patients/7/` or `Patient/7`.
pub(crate) fn id_in_link(link: &str) -> Option<&str> {
    let (folder, id) = link.trim_end_matches('/').rsplit_once('/')?;
    let (base, name) = folder.rsplit_once('/').unwrap_or(("", folder));
    let is_link = link.starts_with('/') || link.contains("://") || folder == "Patient";
    // In `/customers/12/contacts/3`, the last id may be unique only within the first.
    let is_nested = base.split('/').any(precedes_person);
    let is_id = id.contains(|sign: char| sign.is_ascii_digit()) && !id.contains(['?', '#']);
    (is_link && precedes_person(name) && !is_nested && is_id).then(|| id.trim_end_matches(".json"))
}

/// Returns the id inside `="00123"`, `'00123` or `123.00`, as spreadsheets write it.
fn id_in_spreadsheet(text: &str) -> Option<&str> {
    let formula = || text.strip_prefix("=\"")?.strip_suffix('"');
    let integer = || {
        text.strip_suffix(".00")
            .filter(|digits| digits.bytes().all(|byte| byte.is_ascii_digit()))
    };
    text.strip_prefix('\'')
        .or_else(formula)
        .or_else(integer)
        .filter(|id| !id.is_empty())
}

/// Returns the spelling that all spellings of `id` have in common, unless that is `id` itself.
pub fn usual_spelling(id: &str) -> Option<String> {
    static UUID: LazyLock<Regex> = LazyLock::new(|| {
        let groups = [8, 4, 4, 4, 12].map(|length| format!("([0-9a-f]{{{length}}})"));
        crate::compile(&format!(r"(?i)^(?:urn:uuid:|\{{)?{}\}}?$", groups.join("-?")))
    });
    let (text, id) = (id, id_in_link(id).or_else(|| id_in_spreadsheet(id)).unwrap_or(id));
    let has_letters = id.contains(|sign: char| sign.is_alphanumeric() && !sign.is_ascii_digit());
    let digits = digits_of(id);
    let is_mixed_case = id.contains(char::is_lowercase) && id.contains(char::is_uppercase);
    let usual = if UUID.is_match(id) {
        UUID.replace(id, "$1-$2-$3-$4-$5").to_ascii_lowercase()
    } else if digits == id || !has_letters && digits.len() >= GROUPED_DIGITS_MIN {
        format!("{:0>1}", digits.trim_start_matches('0'))
    } else if id.contains('@') {
        id.to_lowercase()
    } else if is_mixed_case && id.len() >= CASE_SENSITIVE_CHARS_MIN {
        id.to_owned()
    } else {
        let is_separator = |sign| digits.len() >= GROUPED_DIGITS_MIN && " -./".contains(sign);
        let unpadded =
            Some(id.trim_start_matches('0')).filter(|rest| rest.starts_with(|sign: char| sign.is_ascii_digit()));
        unpadded.unwrap_or(id).replace(is_separator, "").to_uppercase()
    };
    (usual != text).then_some(usual)
}

/// Returns `id` in upper case, if that is a third spelling beside its `usual` one. Earlier builds took it for the usual
/// one, so an erasure may be recorded only there.
pub(crate) fn upper_case_spelling(id: &str, usual: &str) -> Option<String> {
    let is_third = |text: &String| text != id && text != usual && usual_spelling(text).as_deref() == Some(usual);
    Some(id.to_uppercase()).filter(|text| !id.contains('@') && is_third(text))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_spellings_of_an_id_have_one_usual_form_and_other_ids_do_not() {
        let uuid = "0a1b2c3d-0000-4000-8000-00000000abcd";
        for (id, expected) in [
            ("001001", Some("1001")),
            ("780123/3540", Some("7801233540")),
            ("000", Some("0")),
            ("012-34-5678", Some("12345678")),
            ("{0A1B2C3D-0000-4000-8000-00000000ABCD}", Some(uuid)),
            ("0a1b2c3d00004000800000000000abcd", Some(uuid)),
            ("Ada@Example.org", Some("ada@example.org")),
            ("mr-17", Some("MR-17")),
            ("https://clinic.example/api/patients/007/", Some("7")),
            ("Patient/7", Some("7")),
            ("01234567l", Some("1234567L")),
            ("110105 19491231 002X", Some("11010519491231002X")),
            ("=\"00123\"", Some("123")),
            ("'00123", Some("123")),
            ("123.00", Some("123")),
            ("EMP/2021/045", None),
            ("/CUSTOMERS/12/CONTACTS/3", None),
            (uuid, None),
            ("1001", None),
            ("1-23", None),
            ("0035g00000AbCdE", None),
        ] {
            assert_eq!(usual_spelling(id).as_deref(), expected, "{id}");
        }
    }

    #[test]
    fn the_upper_case_of_a_grouped_id_is_checked_too() {
        assert_eq!(
            upper_case_spelling("ab-123456789", "AB123456789").as_deref(),
            Some("AB-123456789")
        );
        assert_eq!(upper_case_spelling("mr-17", "MR-17"), None);
    }
}
