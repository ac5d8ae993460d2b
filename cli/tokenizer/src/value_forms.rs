//! The other forms in which a text can have a known value.

use std::borrow::Cow;
use std::ops::Range;
use std::sync::LazyLock;

use regex::Regex;

use crate::birthdays::possible_days;
use crate::escapes::unescape;
use crate::json::Value;
use crate::known_person::BARE_DIGITS_MIN;
use crate::numbers::{digits_of, without_country_code};
use crate::person_ids::id_in_spreadsheet;
use crate::quick_search::has_digits;
use crate::text::is_unspaced;
use crate::units::starts_with_unit;
use crate::value_classes::ValueClass;

/// Returns how else people type a full name or a number. These forms are not remembered, to save memory.
pub(crate) fn other_spellings((class, value): &(ValueClass, String)) -> Vec<(ValueClass, String)> {
    let spellings = match class {
        ValueClass::Name if value.contains('\'') => vec![value.replace('\'', ""), value.replace('\'', "''")],
        // The family name has one or two characters.
        ValueClass::Name if value.chars().all(is_unspaced) && value.chars().count() > 2 => {
            let gaps = value.char_indices().skip(1).take(2);
            gaps.map(|(gap, _)| format!("{} {}", &value[..gap], &value[gap..]))
                .collect()
        }
        ValueClass::Number if value.starts_with('+') && !value.starts_with("+1") => {
            let digits = digits_of(value);
            let national = without_country_code(&digits).filter(|digits| digits.len() >= BARE_DIGITS_MIN);
            let international = [value.replacen('+', "00", 1), format!("00{digits}")];
            national
                .map(|digits| format!("0{digits}"))
                .chain(international)
                .collect()
        }
        ValueClass::Number if value.matches('-').count() > 1 => vec![value.replace('-', ".")],
        ValueClass::Number if value.len() == 10 && digits_of(value) == *value => vec![format!("1{value}")],
        _ => Vec::new(),
    };
    spellings.into_iter().map(|spelling| (*class, spelling)).collect()
}

/// Returns the other ways in which notes write a value.
pub(crate) fn other_forms(class: ValueClass, value: &str) -> Vec<String> {
    let mut contents = contents_of(class, value);
    let mut forms = usual_forms(class, value);
    forms.extend(contents.iter().flat_map(|content| usual_forms(class, content)));
    forms.append(&mut contents);
    forms.extend(
        without_label(value)
            .filter(|_| matches!(class, ValueClass::Id(..)))
            .map(str::to_owned),
    );
    forms
}

/// Returns the long number in `PT-00778899`, `MRN 00778899` or `Patient/44556677`, which a note can have on its own.
fn without_label(id: &str) -> Option<&str> {
    const DIGITS_MIN: usize = 7;
    let (label, digits) = id.split_at(id.find(|sign: char| sign.is_ascii_digit())?);
    let is_label = label.starts_with(char::is_alphabetic);
    (is_label && digits.len() >= DIGITS_MIN && digits.bytes().all(|byte| byte.is_ascii_digit())).then_some(digits)
}

/// Returns what a field says if its `value` has escapes, another encoding, underscores in place of spaces, or JSON.
fn contents_of(class: ValueClass, value: &str) -> Vec<String> {
    const JSON_BYTES_MAX: usize = 4096;
    fn add_texts(value: &Value, texts: &mut Vec<String>) {
        match value {
            Value::Array(items) => items.iter().for_each(|item| add_texts(item, texts)),
            Value::Object(members) => {
                let contents = members
                    .iter()
                    .filter(|(name, _)| !["kind", "label", "type", "use"].contains(&name.as_str()));
                contents.for_each(|(_, member)| add_texts(member, texts));
            }
            // A single word can be a town such as Normal.
            value => texts.extend(
                value
                    .as_text()
                    .filter(|text| text.contains([' ', '@']) || text.contains(char::is_numeric))
                    .map(str::to_owned),
            ),
        }
    }
    let mut contents = Vec::new();
    if value.starts_with(['{', '['])
        && value.len() <= JSON_BYTES_MAX
        && let Ok(document) = Value::parse(value)
    {
        add_texts(&document, &mut contents);
    }
    // UTF-8 can have been read as Windows-1252.
    if !value.is_ascii()
        && let (bytes, _, false) = encoding_rs::WINDOWS_1252.encode(value)
        && let Ok(text) = str::from_utf8(&bytes)
    {
        contents.push(text.to_owned());
    }
    if !class.is_name() && value.starts_with(['\'', '=']) {
        contents.extend(id_in_spreadsheet(value).map(str::to_owned));
    }
    if class.is_name() && value.contains('_') {
        contents.push(value.replace('_', " "));
    }
    if value.len() <= JSON_BYTES_MAX
        && let Cow::Owned(text) = unescape(value)
    {
        contents.push(text);
    }
    contents
}

/// Returns the `14 Harbor Street` of `14 Harbor Street Apt 4`.
fn without_flat(street: &str) -> &str {
    let words = [" Apt ", " Apt. ", " Apartment ", " Flat ", " Suite ", " Unit ", " #"];
    let mut spaces = street.match_indices(' ').map(|(start, _)| start);
    let start = spaces.find(|start| words.iter().any(|word| street[*start..].starts_with(word)));
    &street[..start.unwrap_or(street.len())]
}

/// Finds a folded `street` such as `12 elm street` in a folded `text` that abbreviates its last word, or writes it out.
pub(crate) fn find_street<'a>(street: &'a str, text: &'a str) -> impl Iterator<Item = Range<usize>> + 'a {
    const ENDINGS: [[&str; 2]; 8] = [
        ["avenue", "ave"],
        ["boulevard", "blvd"],
        ["court", "ct"],
        ["drive", "dr"],
        ["lane", "ln"],
        ["place", "pl"],
        ["road", "rd"],
        ["street", "st"],
    ];
    let parts = Some(street).filter(|street| street.starts_with(char::is_numeric));
    let parts = parts.and_then(|street| street.trim_end_matches('.').rsplit_once(' '));
    let parts = parts.filter(|(start, _)| start.contains(' ') && text.contains(start));
    parts.into_iter().flat_map(move |(start, ending)| {
        let endings = ENDINGS.iter().filter(move |forms| forms.contains(&ending)).flatten();
        endings.flat_map(move |ending| {
            text.match_indices(start).filter_map(move |(position, _)| {
                let rest = text[position + start.len()..].strip_prefix(' ')?.strip_prefix(ending)?;
                Some(position..text.len() - rest.len())
            })
        })
    })
}

fn usual_forms(class: ValueClass, value: &str) -> Vec<String> {
    /// A flat and the name of a house can precede the street.
    const ADDRESS_PARTS_MAX: usize = 3;
    match class {
        _ if class.is_name() && !value.is_ascii() => without_umlauts(value),
        ValueClass::Alias | ValueClass::Town if value.contains('\n') => {
            // The name of a town can be an ordinary word.
            let lines = value.lines().map(str::trim).filter(|line| line.contains(' '));
            lines.map(str::to_owned).collect()
        }
        // An American postal code can have four more digits.
        ValueClass::Town if value.split('-').map(str::len).eq([5, 4]) && !value.contains(char::is_alphabetic) => value
            .split('-')
            .take(1)
            .map(str::to_owned)
            .chain([digits_of(value)])
            .collect(),
        // The street of an address in one line.
        ValueClass::Alias | ValueClass::Town if value.contains(',') && value.contains(char::is_alphabetic) => {
            let is_street =
                |part: &&str| part.contains(char::is_numeric) && part.matches(char::is_alphabetic).count() > 5;
            let streets = value
                .split(',')
                .take(ADDRESS_PARTS_MAX)
                .map(|part| without_flat(part.trim()));
            streets.filter(is_street).map(str::to_owned).collect()
        }
        ValueClass::Alias if without_flat(value) != value && without_flat(value).contains(' ') => {
            vec![without_flat(value).to_owned()]
        }
        // An IBAN, a passport or a British postcode.
        ValueClass::Id(..) | ValueClass::Alias | ValueClass::Town | ValueClass::Guess(_) if is_code(value) => {
            let signs: Vec<char> = value.chars().filter(char::is_ascii_alphanumeric).collect();
            let groups: Vec<String> = signs.chunks(4).map(String::from_iter).collect();
            [groups.concat()]
                .into_iter()
                .chain((groups.len() > 3).then(|| groups.join(" ")))
                .collect()
        }
        // A record number such as MR-555001.
        ValueClass::Id(..)
            if value.starts_with(char::is_alphabetic)
                && value.ends_with(char::is_numeric)
                && value.matches('-').count() == 1 =>
        {
            vec![value.replace('-', "")]
        }
        ValueClass::Birthday => possible_days(value),
        // A cell can have an extension, or several numbers.
        ValueClass::Number | ValueClass::Alias if let numbers @ [_, ..] = &*numbers_among(value) => numbers.to_vec(),
        _ => other_forms_of_number(class, value),
    }
}

/// Returns the spellings of `name` in lower case that have two letters for its å, for its umlauts and ø, or for both.
/// Åström is written as Aastroem, but also as Aastrom and Astroem.
pub(crate) fn without_umlauts(name: &str) -> Vec<String> {
    let name = name.to_lowercase();
    let expand = |name: &str| {
        let pairs = [('ä', "ae"), ('ö', "oe"), ('ü', "ue"), ('ø', "oe")];
        pairs.iter().fold(name.to_owned(), |name, (letter, letters)| {
            name.replace(*letter, letters)
        })
    };
    let (long, short) = (name.replace('å', "aa"), name.replace('å', "a"));
    let mut spellings = vec![expand(&long), expand(&short)];
    spellings.extend((name.contains(['å', 'ø'])).then(|| long.replace('ø', "o")));
    spellings.extend((name.contains('å') && name.contains('ø')).then(|| short.replace('ø', "o")));
    spellings.dedup();
    spellings
}

/// Returns whether `value` is a short code of capitals and digits that begins with a letter.
fn is_code(value: &str) -> bool {
    value.len() <= 42
        && value.starts_with(|sign: char| sign.is_ascii_uppercase())
        && value.contains(char::is_numeric)
        && value
            .bytes()
            .all(|byte| byte.is_ascii_uppercase() || byte.is_ascii_digit() || b" -".contains(&byte))
}

/// Returns the digits of each phone number in a `value` such as `608-555-0142 x12` that has more than that.
fn numbers_among(value: &str) -> Vec<String> {
    if !has_digits(value, BARE_DIGITS_MIN) || value.bytes().all(|byte| byte.is_ascii_digit()) {
        return Vec::new();
    }
    let parts = value.split(|sign: char| sign.is_alphabetic() || ",;".contains(sign));
    let parts = parts
        .flat_map(|part| part.split(" / "))
        .filter(|part| part.len() < value.len());
    parts
        .map(digits_of)
        .filter(|digits| digits.len() >= BARE_DIGITS_MIN)
        .collect()
}

/// Returns a number without its punctuation, its padding or its country code.
fn other_forms_of_number(class: ValueClass, number: &str) -> Vec<String> {
    let is_number = match class {
        ValueClass::Number => true,
        ValueClass::Alias | ValueClass::Town | ValueClass::Id(..) | ValueClass::Guess(_) => {
            !number.contains(char::is_alphabetic)
        }
        _ => false,
    };
    let digits = if is_number { digits_of(number) } else { String::new() };
    match digits.len() == number.len() {
        true if number.starts_with('0') => vec![digits.trim_start_matches('0').to_owned()],
        // A North American phone number has the country code 1.
        true if class == ValueClass::Number && digits.len() == 11 => {
            digits.strip_prefix('1').map(str::to_owned).into_iter().collect()
        }
        false if digits.len() >= BARE_DIGITS_MIN => {
            let national = match number.strip_prefix('+') {
                Some(rest) if rest.starts_with('1') => digits.get(1..).map(str::to_owned),
                // Longer ones are found in any grouping anyway.
                Some(rest) if rest == digits => digits.get(2..).filter(|_| digits.len() == 10).map(str::to_owned),
                Some(rest) => rest
                    .split_once([' ', '-'])
                    .map(|(_, national)| national.to_owned())
                    .filter(|national| (7..BARE_DIGITS_MIN).contains(&digits_of(national).len())),
                None => None,
            };
            national.into_iter().chain([digits]).collect()
        }
        _ => Vec::new(),
    }
}

/// Finds the letters and digits of an identifier or an address with other signs between them. Both `value` and `text` are folded.
pub(crate) fn find_with_other_separators<'a>(value: &'a str, text: &'a str) -> impl Iterator<Item = Range<usize>> + 'a {
    /// Fewer letters and digits could be a dose or a result.
    const SIGNS_MIN: usize = 7;
    const VALUE_BYTES_MAX: usize = 80;
    let signs = move || value.chars().filter(|sign| sign.is_alphanumeric());
    let has_letter = value.contains(char::is_alphabetic);
    let is_distinctive = value.len() <= VALUE_BYTES_MAX
        && !value.contains('@')
        && value.contains(char::is_numeric)
        && signs().count() >= SIGNS_MIN;
    // A list of readings has commas.
    let separators = if has_letter { " ,.-/#_:" } else { " .-/" };
    let length_at = move |start: usize| {
        let mut rest = &text[start..];
        for sign in signs() {
            let gap = rest
                .bytes()
                .take(3)
                .take_while(|byte| separators.as_bytes().contains(byte));
            rest = rest[gap.count()..].strip_prefix(sign)?;
        }
        Some(start..text.len() - rest.len()).filter(|range| text[range.clone()] != *value)
    };
    let first_sign = signs().next().filter(|_| is_distinctive);
    let starts = first_sign.into_iter().flat_map(move |sign| text.match_indices(sign));
    let starts = starts.filter(move |(start, _)| {
        !text[..*start].ends_with(|sign: char| sign.is_ascii_digit() || has_letter && sign.is_ascii_alphabetic())
    });
    starts.filter_map(move |(start, _)| length_at(start))
}

/// Returns each series of groups in a folded `text` that could be one identifier, such as `xyz-884-210-397`, with its letters
/// and digits. It has enough of them not to equal a known one by chance, and is no decimal, date or quantity.
pub(crate) fn joined_groups(text: &str) -> impl Iterator<Item = (Range<usize>, String)> + '_ {
    const SIGNS: Range<usize> = 7..35;
    const GROUPS_MAX: usize = 9;
    static SERIES: LazyLock<Regex> = LazyLock::new(|| crate::compile(r"(?-u)[a-z0-9]+(?:(?: - |[ /#_-])[a-z0-9]+)+"));
    let series = SERIES
        .find_iter(text)
        .filter(|series| series.as_str().contains(char::is_numeric));
    let starts =
        series.flat_map(move |series| groups_in(text, series.range()).map(move |group| group.start..series.end()));
    static DATE: LazyLock<Regex> =
        LazyLock::new(|| crate::compile(r"(?-u)^(?:(?:19|20)\d\d[/-]\d\d[/-]\d\d|\d\d?/\d\d?/(?:19|20)\d\d)\b"));
    let is_measurement = move |range: &Range<usize>| {
        let (value, after) = (&text[range.clone()], &text[range.end..]);
        let before = text[..range.start].strip_suffix(['.', ':']).unwrap_or_default();
        before.ends_with(char::is_numeric) && value.starts_with(char::is_numeric)
            || after
                .strip_prefix(['.', ':'])
                .is_some_and(|rest| rest.starts_with(char::is_numeric))
            || starts_with_unit(after)
            || DATE.is_match(value)
    };
    starts.flat_map(move |rest| {
        let groups = groups_in(text, rest.clone()).take(GROUPS_MAX);
        let joined = groups.scan(String::new(), move |id, group| {
            (id.len() + group.len() < SIGNS.end).then_some(())?;
            id.push_str(&text[group.clone()]);
            let (range, digit_count) = (rest.start..group.end, id.bytes().filter(u8::is_ascii_digit).count());
            let is_long = match digit_count == id.len() {
                // These are more likely the ends of a range.
                true => id.len() >= BARE_DIGITS_MIN && !text[range.clone()].contains(" - "),
                false => id.len() >= SIGNS.start,
            };
            let could_be_id = group.start > rest.start && is_long && 2 * digit_count >= id.len();
            Some(could_be_id.then(|| (range, id.clone())))
        });
        joined.flatten().filter(move |(range, _)| !is_measurement(range))
    })
}

/// Returns the runs of ASCII letters and digits in a `part` of `text`.
fn groups_in(text: &str, part: Range<usize>) -> impl Iterator<Item = Range<usize>> + '_ {
    let pieces = text[part.clone()].split(|sign: char| !sign.is_ascii_alphanumeric());
    let ranges = pieces.scan(part.start, |start, piece| {
        let range = *start..*start + piece.len();
        *start = range.end + 1;
        Some(range)
    });
    ranges.filter(|range| !range.is_empty())
}
