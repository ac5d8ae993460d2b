//! Decides which values can identify a person, and which of them are spellings of one id.

use std::sync::LazyLock;

use percent_encoding::percent_decode_str;
use regex::Regex;

use crate::field_names::{is_word_for_patient, precedes_person};
use crate::implied_owners::Evidence;
use crate::numbers::digits_of;
use crate::rules::{Kind, Rule};

/// The length from which an id in mixed case counts as case-sensitive, like those of Salesforce and Stripe.
const CASE_SENSITIVE_CHARS_MIN: usize = 12;
/// The number of digits from which their grouping does not matter. `1-23` and `12-3` can be different people.
const GROUPED_DIGITS_MIN: usize = 9;
/// The length up to which an id with letters may have been padded with zeros.
const PADDED_CHARS_MAX: usize = 16;

/// The characters between the ids in a cell.
const LIST_SEPARATORS: [char; 4] = [';', '|', ',', '\n'];
/// The segment of a link that leads to people, as a regular expression.
const PEOPLE_IN_LINKS: &str = "(?:(?:patient|customer|client|member|employee|person|contact|user)s?|people)";
/// The words that a link has in place of a person's id.
const ACTIONS: &str = "active all bulk count create current detail details edit export find import index list login logout \
                       me new next profile query recent register search self show sign_in stats summary view";

/// Returns whether `text` can identify one person. Placeholders and rounded numbers would merge several.
pub(crate) fn is_person_id(text: &str) -> bool {
    const PLACEHOLDERS: [&str; 21] = [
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
        "totals",
        "subtotal",
        "grand total",
        "sum",
    ];
    let is_formula_error = text.starts_with('#') && text.ends_with(['!', '?']);
    !is_rounded(text)
        && !is_formula_error
        // A search engine has marked a part of the id.
        && !(text.contains('<') && text.contains("</"))
        && !PLACEHOLDERS
            .iter()
            .any(|placeholder| placeholder.eq_ignore_ascii_case(text))
}

/// Returns whether `text` mixes its cases like a generated id, and unlike words that are joined.
pub(crate) fn is_random_id(text: &str) -> bool {
    let capital_count = text.matches(char::is_uppercase).count();
    text.len() >= CASE_SENSITIVE_CHARS_MIN && text.contains(char::is_lowercase) && 4 * capital_count > text.len()
}

/// Returns whether the name of a member is like the keys of Firebase, some of which have no digit.
pub(crate) fn is_generated_key(name: &str) -> bool {
    const KEY_BYTES: [usize; 2] = [20, 28];
    KEY_BYTES.contains(&name.len()) && !name.contains(' ') && is_random_id(name)
}

/// Returns whether `id` is like `7`, `P1001` or a UUID. An API can take `007`, `7e0` and `7-ann` for 7, and a word such as
/// `discharged` for no id at all.
pub fn is_plain_id(id: &str) -> bool {
    const HEXADECIMAL_CHARS_MIN: usize = 24;
    if id.bytes().all(|byte| byte.is_ascii_digit()) {
        return !id.starts_with('0') && !id.is_empty();
    }
    let is_hexadecimal =
        id.len() >= HEXADECIMAL_CHARS_MIN && id.bytes().all(|byte| byte.is_ascii_hexdigit() || byte == b'-');
    let has_one_case = !(id.contains(char::is_lowercase) && id.contains(char::is_uppercase));
    let is_usual = || {
        usual_spelling(id)
            .is_none_or(|usual| has_one_case && usual.replace('-', "").eq_ignore_ascii_case(&id.replace('-', "")))
    };
    (is_hexadecimal || id.starts_with(char::is_alphabetic) && id.contains(char::is_numeric)) && is_usual()
}

/// Returns whether `id` is what databases write for an unknown person. The sets of earlier releases take it for a real id.
pub(crate) fn is_placeholder_id(id: &str) -> bool {
    const MARKERS: [&str; 8] = ["-1", "ditto", "false", "[null]", "<null>", "(blank)", "(empty)", "#nv"];
    MARKERS.iter().any(|marker| marker.eq_ignore_ascii_case(id))
        || id.starts_with("###")
        // A ditto mark is one of these.
        || !id.contains(char::is_alphanumeric) && is_person_id(id)
        || is_filled_with(id, '0')
        || is_filled_with(id, '9')
}

fn is_filled_with(text: &str, digit: char) -> bool {
    text.len() >= GROUPED_DIGITS_MIN && text.chars().all(|sign| sign == digit || "-:. ".contains(sign))
}

/// Returns whether `text` says that a field with this rule has no value. As a token, it would join unrelated rows.
/// `knows_all_markers` is false for FHIR, which has none, and for the sets of earlier releases, whose stand-ins must not change.
pub(crate) fn is_null_marker(text: &str, rule: &Rule, knows_all_markers: bool) -> bool {
    let has_only = |digit| is_filled_with(text, digit);
    // Na and Null are surnames too.
    let is_no_surname = || rule.kind == Kind::Alias || rule.field.to_ascii_lowercase().contains("middle");
    match rule.kind {
        Kind::Name | Kind::Alias if knows_all_markers && ["NA", "N/A", "NULL"].contains(&text) && is_no_surname() => {
            true
        }
        Kind::Name if knows_all_markers && ["N/A", "NULL", "None", "nan", "-"].contains(&text) => {
            let field = rule.field.to_ascii_lowercase();
            text != "NULL" || rule.is_name_of_other || field.contains("nick") || field.contains("first")
        }
        Kind::Link if knows_all_markers => ["\\N", "NULL", "null", "NA", "N/A", "None", "nan", "-"].contains(&text),
        Kind::OtherPerson if knows_all_markers && text == "\\N" => true,
        Kind::Date(_) if has_only('0') => true,
        // `###-##-6789` identifies no one person, but has a part of an id.
        Kind::Person(_) | Kind::OtherPerson if text.starts_with("###") && text.contains(char::is_alphanumeric) => false,
        Kind::Person(_) | Kind::OtherPerson => knows_all_markers && is_placeholder_id(text),
        Kind::Id | Kind::IntegerId | Kind::Number | Kind::Date(_)
            if knows_all_markers
                && (has_only('0')
                    || has_only('9') && text.len() <= "(999) 999-9999".len()
                    || [".", "-", "None", "nan", "n/a", "#N/A", "<NA>"].contains(&text)) =>
        {
            true
        }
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
    text.contains(['e', 'E']) && SCIENTIFIC.is_match(text)
}

/// Returns the id of the person to whom a link leads, as in `https://clinic.example/patients/7/` or `Patient/7`.
pub fn id_in_link(link: &str) -> Option<&str> {
    let path = link.contains('/').then_some(link)?.split(['?', '#']).next()?;
    let path = path.split_once("/_history/").map_or(path, |(resource, _)| resource);
    let (folder, id) = path.trim_end_matches('/').rsplit_once('/')?;
    // This is a list of links.
    if folder.contains(LIST_SEPARATORS)
        && folder
            .rsplit(LIST_SEPARATORS)
            .skip(1)
            .any(|item| id_in_link(item.trim()).is_some())
    {
        return None;
    }
    let (base, name) = folder.rsplit_once('/').unwrap_or(("", folder));
    let is_relative =
        folder.eq_ignore_ascii_case("patient") || folder.ends_with('s') && !folder.contains(char::is_uppercase);
    let is_link = link.starts_with('/') || link.contains("://") || is_relative;
    // In `/customers/12/contacts/3`, the last id may be unique only within the first.
    let is_nested = base.split('/').any(precedes_person);
    let id = id.trim_end_matches(".json");
    // `/Patient/Details` is no id.
    let is_word = || {
        ACTIONS.split(' ').any(|action| id.eq_ignore_ascii_case(action)) || Evidence::of_name(id) == Evidence::Things
    };
    let is_id = id.contains(|sign: char| sign.is_ascii_digit())
        || id.starts_with(char::is_alphabetic) && !link.contains(['?', '#']) && (folder == "Patient" || !is_word());
    (is_link && precedes_person(name) && !is_nested && is_id).then_some(id)
}

/// Returns the id in the link that a person field has. That may also be OData's `/Patients(7)`, `/patients?id=7`, or a part
/// of the person's record, such as `/patients/7/profile`.
pub(crate) fn id_in_own_link(link: &str) -> Option<&str> {
    static PATIENT: LazyLock<Regex> = LazyLock::new(|| {
        let (id, part) = (
            r"[\w.@%-]+",
            r"chart|demographics|details?|edit|overview|profile|record|show|summary|versions/\d+|view",
        );
        crate::compile(&format!(
            r"(?i-u)/{PEOPLE_IN_LINKS}(?:\((?:\w*id=)?(?:guid)?'?({id})'?\)|/?\?id=({id})|/({id})/(?:{part}))/?(?:[?#&]|$)"
        ))
    });
    let id_in_other_form = || {
        let parts = PATIENT.captures(Some(link).filter(|link| is_single_link(link))?)?;
        let id = parts.iter().skip(1).flatten().next()?.as_str();
        // In `/patients/2/contacts/3/details`, the last id may be unique only within the first.
        let (start, matched) = (parts.get(0)?.start(), parts.get(0)?.as_str());
        let is_nested = link[..start].split(['/', '(']).any(precedes_person);
        (!is_nested || is_word_for_patient(matched)).then_some(())?;
        // OData marks a long integer.
        let integer = id
            .strip_suffix('L')
            .filter(|digits| parts.get(1).is_some() && digits.parse::<u64>().is_ok());
        let id = integer.filter(|_| !link.contains('\'')).unwrap_or(id);
        // In `/patient/v2/chart?id=7`, the id is not in the path.
        let has_id_in_query = link.contains("?id=") || link.contains("&id=");
        Some(id).filter(|id| parts.get(3).is_none() || id.contains(char::is_numeric) && !has_id_in_query)
    };
    id_in_link(link).or_else(id_in_other_form)
}

/// Returns whether `link` leads to a patient whose id cannot be read from it, as with `/visits/1/patient`,
/// `/patients?mrn=7` or `/patients/7/guardian`.
pub(crate) fn is_indirect_link(link: &str) -> bool {
    static PATIENT: LazyLock<Regex> = LazyLock::new(|| {
        crate::compile(&format!(
            r"(?i-u)/patient/*$|/{PEOPLE_IN_LINKS}(?:\(|/?\?|/[\w.@-]*\d[\w.@-]*/[a-z_-]+/?(?:[?#]|$))"
        ))
    });
    is_single_link(link) && PATIENT.is_match(link) && id_in_own_link(link).is_none()
}

/// Splits a link such as `/patient/v1/patients/7`, `/Patient/Details/7` or `/patient.php?id=7` into what precedes the last
/// word for patients, and the id.
fn split_longer_link(link: &str) -> Option<(&str, &str)> {
    static LINK: LazyLock<Regex> = LazyLock::new(|| {
        let (action, id) = ("details?|edit|id|show|view", r"[\w-]*\d[\w-]*");
        crate::compile(&format!(
            r"(?i-u)^([!-+\--:<-{{]*)/patients?(?:(?:/(?:{action}))?/|\.\w+\?id=)({id})(?:\.(?:html|json|xml))?/?$"
        ))
    });
    let (_, [start, id]) = LINK.captures(link.contains('/').then_some(link)?)?.extract();
    Some((start, id))
}

/// Returns whether a link is like `/clients/3/patients/7`, whose last id may be unique only within the first.
pub(crate) fn is_link_within_other_person(link: &str) -> bool {
    split_longer_link(link).is_some_and(|(start, _)| has_id_of_person(start)) && id_in_own_link(link).is_none()
}

/// Returns whether a word for people in `path` is followed by an id, and not by a version.
pub(crate) fn has_id_of_person(path: &str) -> bool {
    let is_version = |segment: &str| {
        let number = segment
            .strip_prefix(['v', 'V', 'r', 'R'])
            .filter(|number| number.len() == 1);
        number.is_some() || segment.contains('.') && segment.len() <= "v4.0.1".len()
    };
    let mut pairs = path.split('/').zip(path.split('/').skip(1));
    pairs.any(|(name, id)| precedes_person(name) && id.contains(char::is_numeric) && !is_version(id))
}

/// Returns whether a person field has a label such as `Ann Lee (8)` or `8 - Ann Lee`. It cannot count as a spelling of
/// that id, because the number may only tell two namesakes apart.
pub(crate) fn has_name_and_id(text: &str) -> bool {
    static LABEL: LazyLock<Regex> = LazyLock::new(|| {
        let (word, id) = (r"\p{L}[\p{L}\p{M}.,'’-]*", r"#?[\p{L}-]*[0-9][\p{L}0-9-]*");
        let (name, full_name) = (format!("{word}(?: {word})*"), format!("{word}(?: {word})+"));
        let forms = [
            format!(r"{name} ?[(\[](?:\p{{L}}+:? )?{id}[)\]]"),
            format!("{full_name}(?:(?: [-|/]|:) | #){id}"),
            format!("{id}(?:(?: [-|/]|:) |;#){full_name}"),
            format!(r"\[{id}\] {name}|{id} \({name}\)"),
        ];
        crate::compile(&format!("^(?:{})$", forms.join("|")))
    });
    const LABELS: [&str; 9] = [
        "arm", "case", "center", "centre", "mrn", "nhs", "site", "study", "subject",
    ];
    // `Site North - 101` is one id.
    let is_one_id = || {
        let mut words = text
            .split(' ')
            .filter(|word| word.contains(char::is_alphabetic) && !word.contains(char::is_numeric));
        let has_label = words
            .next()
            .is_some_and(|word| LABELS.iter().any(|label| label.eq_ignore_ascii_case(word)));
        has_label && words.count() <= 1 && !text.contains(['(', '['])
    };
    text.contains(' ') && !is_one_id() && LABEL.is_match(text)
}

/// Returns whether `text` is like `Ann Lee`, which some APIs show in place of an id.
pub(crate) fn is_displayed_name(text: &str) -> bool {
    let is_name = |word: &str| word.starts_with(char::is_uppercase) && word.contains(char::is_lowercase);
    text.contains(' ') && !text.contains(char::is_numeric) && text.split(' ').filter(|word| is_name(word)).count() > 1
}

fn is_single_link(text: &str) -> bool {
    (text.starts_with('/') || text.starts_with("http")) && !text.contains(LIST_SEPARATORS) && !text.contains(' ')
}

/// Returns the id inside `ObjectId(65a1…)` or `UUID("…")`, as MongoDB's tools write it.
fn id_in_constructor(text: &str) -> Option<&str> {
    let (name, id) = text.strip_suffix(')')?.split_once('(')?;
    let id = id.trim_matches(['"', '\'']);
    (["ObjectId", "UUID", "NumberLong"].contains(&name) && !id.is_empty()).then_some(id)
}

/// Returns the 18 characters with which Salesforce's API writes the `id` that its reports write with 15. The last three
/// say which letters are capitals.
pub fn long_salesforce_id(id: &str) -> Option<String> {
    const SIGNS: &[u8; 32] = b"ABCDEFGHIJKLMNOPQRSTUVWXYZ012345";
    let bytes = id.as_bytes();
    let is_short_id = bytes.len() == 15 && bytes.get(6) == Some(&b'0') && bytes.iter().all(u8::is_ascii_alphanumeric);
    let suffix = bytes.chunks(5).filter_map(|chunk| {
        let bits = chunk.iter().rev();
        SIGNS.get(bits.fold(0, |sum, byte| 2 * sum + usize::from(byte.is_ascii_uppercase())))
    });
    (is_short_id && id.contains(char::is_uppercase))
        .then(|| id.chars().chain(suffix.copied().map(char::from)).collect())
}

/// Returns the ids in a cell that has a list, such as `7;8`, `7, 8`, `7 8`, `[7]` or R's `c(7, 8)`.
pub fn ids_in_cell(text: &str) -> Vec<&str> {
    let vector = text.strip_prefix("c(").or(text.strip_prefix('('));
    let items = vector.and_then(|rest| rest.strip_suffix(')')).unwrap_or(text);
    let items = items.trim_matches(['[', ']', '{', '}']);
    if items == text && !text.contains(|sign| sign == ' ' || LIST_SEPARATORS.contains(&sign)) {
        return Vec::new();
    }
    // `101,102` may be a list or a number, but `1,003` is no list.
    let could_be_list =
        || (text.find(',') == Some(3) || text.contains(' ')) && !text.contains(",0") && !text.contains(" 0");
    if items == text && (has_thousands(text) && !could_be_list() || id_in_spreadsheet(text).is_some()) {
        return Vec::new();
    }
    let has_digit = |id: &str| id.contains(|sign: char| sign.is_numeric() || sign == '@');
    let mut ids = Vec::new();
    for item in items.split(LIST_SEPARATORS) {
        let words: Vec<&str> = item
            .split_whitespace()
            .map(|word| word.trim_matches(['\'', '"']))
            .collect();
        match words.iter().all(|word| has_digit(word)) && are_alike(&words) && !is_grouped_number(item) {
            true => ids.extend(words),
            false => ids.push(item.trim_matches([' ', '\r', '\'', '"'])),
        }
    }
    ids.retain(|id| is_person_id(id));
    // `Smith, Ann` is one name, and `auth0|5f7c` is one id.
    let is_one_name = items == text && text.contains(", ") && !ids.iter().any(|id| has_digit(id));
    let is_one_id = items == text && text.contains('|') && !are_alike(&ids);
    let is_id = |id: &&str| (!id.contains("://") || id_in_link(id).is_some()) && (has_digit(id) || !id.contains(' '));
    if ids != [text] && !is_one_name && !is_one_id && ids.iter().all(is_id) {
        ids
    } else {
        Vec::new()
    }
}

/// Returns whether `ids` could be from one range: they have the same letters, or none has a digit, or they are equally long.
fn are_alike(ids: &[&str]) -> bool {
    let letters = |id: &str| id.replace(char::is_numeric, "");
    let is_word = |id: &&str| id.contains('@') || !id.contains(char::is_numeric);
    let are_equal = |key: &dyn Fn(&str) -> String| {
        ids.iter()
            .zip(ids.iter().skip(1))
            .all(|(first, second)| key(first) == key(second))
    };
    ids.iter().all(is_word) || are_equal(&letters) || are_equal(&|id| id.len().to_string())
}

/// Returns whether `text` is one long number with spaces, such as `943 476 5919`.
fn is_grouped_number(text: &str) -> bool {
    const GROUP_CHARS_MAX: usize = 4;
    digits_of(text).len() >= GROUPED_DIGITS_MIN && text.split_whitespace().any(|group| group.len() <= GROUP_CHARS_MAX)
}

/// Returns whether `text` is an integer such as `1,003`.
pub(crate) fn has_thousands(text: &str) -> bool {
    let mut groups = text.split([',', '\'', ' ', '\u{a0}', '\u{202f}']);
    let has_digits = |group: &str| group.bytes().all(|byte| byte.is_ascii_digit());
    let is_first = |group: &str| (1..=3).contains(&group.len()) && has_digits(group) && group.len() < text.len();
    groups.next().is_some_and(is_first) && groups.all(|group| group.len() == 3 && has_digits(group))
}

/// Returns whether `text` is an integer as German, Swiss or Indian spreadsheets write it. `1.001` may be a decimal number.
fn has_national_groups(text: &str) -> bool {
    static INTEGER: LazyLock<Regex> = LazyLock::new(|| {
        crate::compile(r"^[1-9](?:[0-9]{0,2}(?:(?:\.[0-9]{3}){2,}|(?:’[0-9]{3})+)|[0-9]?(?:,[0-9]{2})+,[0-9]{3})$")
    });
    INTEGER.is_match(text)
}

/// Returns the id inside `="00123"`, `'00123` or `123.00`, as spreadsheets write it.
pub(crate) fn id_in_spreadsheet(text: &str) -> Option<&str> {
    let formula = || text.strip_prefix("=\"")?.strip_suffix('"');
    let integer = || {
        let (digits, zeros) = text.rsplit_once(['.', ','])?;
        let is_thousands = zeros.len() == 3 && digits.len() <= 3;
        let has_no_fraction = !zeros.is_empty() && zeros.bytes().all(|byte| byte == b'0') && !is_thousands;
        let is_integer = digits.bytes().all(|byte| byte.is_ascii_digit()) || has_thousands(digits) && zeros.len() != 3;
        (has_no_fraction && is_integer).then_some(digits)
    };
    text.strip_prefix('\'')
        .map(|id| id.strip_suffix('\'').unwrap_or(id))
        .or_else(formula)
        .or_else(integer)
        .filter(|id| !id.is_empty())
}

/// Returns the id inside JSON's `"7"`, Python's `b'7'`, `#7` or `+7`.
fn id_in_literal(text: &str) -> Option<&str> {
    let between = |start: &str, end: char| text.strip_prefix(start)?.strip_suffix(end);
    between("\"", '"')
        .or_else(|| between("b'", '\''))
        .or_else(|| {
            text.strip_prefix(['#', '+'])
                .filter(|id| id.bytes().all(|byte| byte.is_ascii_digit()))
        })
        .filter(|id| !id.is_empty())
}

/// Returns the `7` of `No. 7`, or of each repetition in HL7's `7^^^HOSP^MR`. The record needs the key of that id too. It is no
/// spelling of the whole, because another hospital can have given the same number to somebody else.
pub(crate) fn ids_without_qualifiers(text: &str) -> Vec<&str> {
    match text.contains(['^', '~']) {
        true => text
            .split('~')
            .filter_map(|repetition| repetition.split('^').next())
            .collect(),
        false => id_after_label(text).into_iter().collect(),
    }
}

fn id_after_label(text: &str) -> Option<&str> {
    const LABELS: [&str; 7] = ["chart", "id", "no", "nr", "num", "number", "pt"];
    let (label, id) = text.rsplit_once([' ', ':', '#', '.'])?;
    let mut words = label
        .split([' ', ':', '#', '.'])
        .filter(|word| !word.is_empty())
        .peekable();
    let is_label = |word: &str| LABELS.iter().any(|label| label.eq_ignore_ascii_case(word)) || precedes_person(word);
    (words.peek().is_some() && words.all(is_label) && !id.contains('@')).then_some(id)
}

/// Returns the spelling that all spellings of `id` have in common, unless that is `id` itself.
pub fn usual_spelling(id: &str) -> Option<String> {
    static UUID: LazyLock<Regex> = LazyLock::new(|| {
        let groups = [8, 4, 4, 4, 12].map(|length| format!("([0-9a-f]{{{length}}})"));
        crate::compile(&format!(r"(?i)^(?:urn:uuid:|\{{)?{}\}}?$", groups.join("-?")))
    });
    // A byte order mark stays in the first cell of a file that is appended to another.
    let text = id;
    let id = id.trim_matches(
        |sign| matches!(sign, '\u{feff}' | '\u{200b}'..='\u{200f}' | '\u{202a}'..='\u{202e}' | '\u{2060}'),
    );
    let id = match *ids_in_cell(id) {
        [only] if id.ends_with([']', '}', ')']) => only,
        _ => id,
    };
    let id = id_in_own_link(id)
        .or_else(|| Some(split_longer_link(id).filter(|(start, _)| !has_id_of_person(start))?.1))
        .or_else(|| id_in_spreadsheet(id).map(|id| id_in_literal(id).unwrap_or(id)))
        .or_else(|| id_in_constructor(id))
        .or_else(|| id_in_literal(id))
        .unwrap_or(id);
    let id = [".html", ".xml"]
        .iter()
        .find_map(|extension| id.strip_suffix(extension))
        .unwrap_or(id);
    let id = &*percent_decode_str(id).decode_utf8().unwrap_or(id.into());
    let has_letters = id.contains(|sign: char| sign.is_alphanumeric() && !sign.is_ascii_digit());
    let digits = digits_of(id);
    let is_mixed_case = id.contains(char::is_lowercase) && id.contains(char::is_uppercase);
    let usual = if UUID.is_match(id) {
        UUID.replace(id, "$1-$2-$3-$4-$5").to_ascii_lowercase()
    } else if id.strip_prefix('-') == Some(&digits) && digits.len() >= GROUPED_DIGITS_MIN {
        // A sign is no separator.
        format!("-{:0>1}", digits.trim_start_matches('0'))
    } else if digits == id
        || has_thousands(id)
        || has_national_groups(id)
        || !has_letters && digits.len() >= GROUPED_DIGITS_MIN
    {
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

/// Returns `id` without its leading zeros, if it then has another usual spelling, as `000A1234` and `09876543-2` do.
pub fn unpadded_spelling(id: &str) -> Option<String> {
    let id_inside = id_in_link(id).or_else(|| id_in_spreadsheet(id)).unwrap_or(id);
    let unpadded = id_inside.strip_prefix('0')?.trim_start_matches('0');
    let spelling = usual_spelling(unpadded).unwrap_or_else(|| unpadded.to_owned());
    let differs = match unpadded.chars().next()? {
        '0'..='9' => usual_spelling(id)? != spelling,
        // In a long id or in an email address, the zero is no padding.
        first => {
            let is_random = unpadded.len() >= CASE_SENSITIVE_CHARS_MIN - 1 && unpadded.contains(char::is_lowercase);
            first.is_alphabetic() && unpadded.len() <= PADDED_CHARS_MAX && !is_random && !id.contains('@')
        }
    };
    differs.then_some(spelling)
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
            ("Patient/example", Some("EXAMPLE")),
            ("01234567l", Some("1234567L")),
            ("110105 19491231 002X", Some("11010519491231002X")),
            ("=\"00123\"", Some("123")),
            ("'00123", Some("123")),
            ("#007", Some("7")),
            ("+7", Some("7")),
            ("'+7", Some("7")),
            ("=\"#7\"", Some("7")),
            ("123.00", Some("123")),
            ("1001.0000000000", Some("1001")),
            ("1001,0", Some("1001")),
            ("1.000", None),
            ("1,003", Some("1003")),
            ("1,003.00", Some("1003")),
            ("\u{feff}1003", Some("1003")),
            ("patient/1003", Some("1003")),
            ("/patients/ada", Some("ADA")),
            ("/patients/Details", None),
            ("Patient/7/_history/2", Some("7")),
            ("patients/7?format=json", Some("7")),
            ("EMP/2021/045", None),
            ("/CUSTOMERS/12/CONTACTS/3", None),
            (uuid, None),
            ("1001", None),
            ("1-23", None),
            ("https://h.example/patient/v1/patients/7", Some("7")),
            ("http://patients/api/patients/7/", Some("7")),
            ("/Patient/Details/7", Some("7")),
            ("/#/patients/7", Some("7")),
            ("/patient.php?id=7", Some("7")),
            ("/patients/7.xml", Some("7")),
            ("fhir/Patient/7", Some("7")),
            ("-100000001", None),
            ("-0100000001", Some("-100000001")),
            ("0035g00000AbCdE", None),
        ] {
            assert_eq!(usual_spelling(id).as_deref(), expected, "{id}");
        }
    }

    #[test]
    fn an_id_in_another_notation_is_not_plain() {
        let uuid = "0a1b2c3d-0000-4000-8000-00000000abcd";
        for id in [
            "7",
            "P1001",
            "p-1001",
            "AB-123456789",
            "cus_NffrFeUfNV2Hib",
            "65a1f0c2e4b0a1b2c3d4e5f6",
            uuid,
        ] {
            assert!(is_plain_id(id), "{id}");
        }
        for id in [
            "007",
            "7.00",
            "7.",
            "7e0",
            "0x7",
            "7-ann",
            "+7",
            "Mr-17",
            "ada",
            &uuid.replacen('a', "A", 1),
        ] {
            assert!(!is_plain_id(id), "{id}");
        }
    }

    #[test]
    fn a_padded_id_with_a_check_digit_is_the_unpadded_one_too() {
        assert_eq!(unpadded_spelling("09876543-2").as_deref(), Some("9876543-2"));
        for id in ["007", "0123-456-7890", "0-1", "9876543-2"] {
            assert_eq!(unpadded_spelling(id), None, "{id}");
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
