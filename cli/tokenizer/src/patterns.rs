//! Finds the personal data that has a recognizable form: email addresses, and social security, phone and card numbers.

use std::ops::Range;
use std::sync::LazyLock;

use regex::{Captures, Regex};

use crate::REPLACEMENTS_MAX;
use crate::envelopes::has_things;
use crate::field_names::is_word_for_person;
use crate::field_words::field_words;
use crate::keys::{KeyVersion, find_tokens};
use crate::numbers::{check_digit, digits_of};
use crate::quick_search::has_digits;
use crate::rules::Kind;
use crate::text::{Finding, FoldedText, Replacement};
use crate::units::{starts_with_short_unit, starts_with_unit};

const UUID_BYTES: usize = 36;

/// A function that tells an identifier from other numbers of the same form.
type Check = fn(&str) -> bool;

const NUMBER_FORMS: [(&str, Check); 14] = [
    (r"\b\d{4}(?:[ -]\d{4}){3}[ -]\d{3}", is_card),
    (r"\b\d{4}(?:[ -]\d{4}){3}", is_card),
    (r"\b\d{4}[ -]\d{6}[ -]\d{4,5}", is_card),
    (r"\b(?:3[47]\d{13}|[2-6]\d{15}|[3-6]\d{18})", is_card),
    (r"\B\+[1-9](?:[ ().-]{0,2}\d){7,14}", is_international_phone),
    // North American phone numbers. A single point would be a decimal one.
    (
        r"(?:\(\d{3}\)[ -]?\d{3}[ .-]?|\b[2-9]\d\d/[2-9]\d\d-|\b\d{3}\.\d{3}\.|\b\d{3}-\d{3}[ -]|\b\d{3} \d{3}-|\b[2-9]\d\d \d{3} )\d{4}(?:x\d{2,5})?",
        |_| true,
    ),
    (r"\(\d{3}\) ?\d{3} - \d{4}", |_| true),
    // German and Brazilian ones.
    (r"\B\+[1-9]\d{0,2} \d{2,5} ?/ ?\d{2,8}(?:[ -]\d{2,5}){0,3}", |text| {
        digits_of(text).len() >= 10
            && !text
                .split([' ', '/'])
                .skip(1)
                .all(|group| group.is_empty() || is_round(group))
    }),
    (r"\(\d\d\) ?9\d{4}-\d{4}", |_| true),
    // Social security numbers.
    (r"\b\d{3}[ -]\d{2}[ -]\d{4}", |_| true),
    // National phone numbers.
    (r"(?:\(0\d{1,3}\) ?|\b0[2-9] )\d{3,4}[ -]\d{4}", |_| true),
    (r"\b0[1-9](?:[ .]\d\d){4}", |text| !text.split([' ', '.']).is_sorted()),
    (r"\b0\d{2,4}[ /-]\d{5,8}", |_| true),
    (r"\b0\d{2,4}[ /-]\d{3,4}[ -]\d{3,4}", |text| !is_list_of_times(text)),
];
/// The fewest digits that a number of these forms has.
const NUMBER_DIGITS_MIN: usize = 8;

fn compile_form(form: &str) -> Regex {
    crate::compile(&format!(r"(?-u:(?:{form})\b)"))
}

/// Finds email addresses, and formatted social security, phone and card numbers. A number whose digits `are_known` counts
/// even among other numbers.
pub(crate) fn find_patterns(text: &str, version: KeyVersion, are_known: impl Fn(&str) -> bool) -> Vec<Finding> {
    static EMAIL: LazyLock<Regex> = LazyLock::new(|| {
        // The last label begins with a letter, unlike the version in `react@18.2.0`.
        // These are Latin, Greek and Cyrillic letters, and accents. Other scripts touch an address without a space.
        let letter = "A-Za-zÀ-ɏ\u{300}-\u{52f}\u{1e00}-\u{1eff}Ａ-Ｚａ-ｚ";
        crate::compile(&format!(
            r"[{letter}0-9_][{letter}0-9_.%+'-]*[@＠](?:[{letter}0-9-]+\.)+[{letter}][{letter}0-9-]*"
        ))
    });

    let finding = |range, kind| Finding::new(range, Replacement::Field(kind, None));
    // In `\n@app.route`, the letter belongs to an escape.
    let is_escape = |email: &regex::Match<'_>| {
        text[..email.start()].ends_with('\\')
            && ["n@", "r@", "t@"].iter().any(|start| email.as_str().starts_with(start))
    };
    let may_have_email = text.contains('@') || !text.is_ascii();
    let emails = EMAIL
        .find_iter(if may_have_email { text } else { "" })
        .filter(|email| !is_escape(email) && !is_shorthand(email.as_str()) && !has_token_as_user(email.as_str()));
    let emails = emails.take(REPLACEMENTS_MAX + 1);
    let mut findings: Vec<Finding> = emails
        .map(|email| {
            finding(
                without_opening(text, without_negation(text, email.range(), version)),
                Kind::Id,
            )
        })
        .collect();
    // East Asian keyboards type digits, hyphens and spaces in full width.
    let folded = (!text.is_ascii() && text.contains(|sign| matches!(sign, '０'..='９' | '－' | '\u{3000}')))
        .then(|| FoldedText::new(text));
    for number in folded
        .iter()
        .flat_map(|folded| find_numbers(&folded.text, version, &are_known))
    {
        let range = folded.as_ref().and_then(|folded| folded.original(number.range));
        findings.extend(
            range
                .filter(|range| !text[range.clone()].is_ascii())
                .map(|range| finding(range, Kind::Id)),
        );
    }
    findings.extend(find_numbers(text, version, are_known));
    findings
}

/// Finds the social security, phone and card numbers among those.
fn find_numbers(text: &str, version: KeyVersion, are_known: impl Fn(&str) -> bool) -> Vec<Finding> {
    static TOUCHING_LABEL: LazyLock<Regex> =
        LazyLock::new(|| crate::compile(r"(?i-u)\b(ssn|tel|phone|fax|card)([0-9])"));
    static ANY_NUMBER: LazyLock<Regex> = LazyLock::new(|| compile_form(&NUMBER_FORMS.map(|(form, _)| form).join("|")));
    static NUMBERS: LazyLock<[(Regex, Check); 14]> =
        LazyLock::new(|| NUMBER_FORMS.map(|(form, check)| (compile_form(form), check)));

    let (finding, mut findings) = (
        |range, kind| Finding::new(range, Replacement::Field(kind, None)),
        Vec::new(),
    );
    if !has_digits(text, NUMBER_DIGITS_MIN) {
        return findings;
    }
    // An underscore ends a number, as in Markdown and in the names of files.
    let without_underscores = text.contains('_').then(|| text.replace('_', "*"));
    let text = without_underscores.as_deref().unwrap_or(text);
    // So does a label that touches it, as in `SSN123-45-6789`.
    let text = &*TOUCHING_LABEL.replace_all(text, |parts: &Captures<'_>| "*".repeat(parts[1].len()) + &parts[2]);
    if !ANY_NUMBER.is_match(text) {
        return findings;
    }
    for (form, is_identifier) in NUMBERS.iter() {
        let mut position = 0;
        while let Some(number) = form
            .find_at(text, position)
            .filter(|_| findings.len() <= REPLACEMENTS_MAX)
        {
            // A number of any length can have taken the beginning of a date.
            let number = start_of_date_in(text, number.range())
                .and_then(|end| form.find_at(&text[..end], number.start()))
                .unwrap_or(number);
            // An extension stays.
            let length = number.as_str().find('x').unwrap_or(number.len());
            // Other digits would pass for real amounts.
            let is_doubtful =
                is_ambiguous(number.as_str(), version) && !follows_label(&text[..number.start()], version);
            let is_labelled_phone = number.as_str().starts_with('0')
                && number.len() == 14
                && !is_doubtful
                && follows_label(&text[..number.start()], version)
                && !is_list_of_times(number.as_str());
            let is_replaced = (is_identifier(number.as_str()) || is_labelled_phone)
                && (!is_part_of_other_value(text, number.range()) || are_known(&digits_of(number.as_str())))
                && !(is_doubtful
                    && could_be_measurements(number.as_str())
                    && starts_with_short_unit(&text[number.end()..]));
            let has_unit = starts_with_unit(&text[number.end()..]) || starts_with_short_unit(&text[number.end()..]);
            let kind =
                if is_doubtful || may_end_with_quantity(number.as_str()) || version == KeyVersion::Two && has_unit {
                    Kind::Id
                } else {
                    Kind::Number
                };
            findings.extend(is_replaced.then(|| finding(number.start()..number.start() + length, kind)));
            // Another number can begin inside one that was rejected.
            position = if is_replaced { number.end() } else { number.start() + 1 };
        }
    }
    findings
}

/// Returns whether `text` begins with a date, which may be in brackets.
fn starts_with_date(text: &str) -> bool {
    static DATE: LazyLock<Regex> = LazyLock::new(|| {
        crate::compile(
            r"(?-u)^[ (-]{1,3}(?:(?:19|20)\d\d[-/.][01]\d[-/.][0-3]\d|[0-3]?\d[-/.][0-3]?\d[-/.](?:19|20)\d\d)(?:\b|T)",
        )
    });
    DATE.is_match(text)
}

/// Returns where an international `number` ends, if a date begins inside it.
fn start_of_date_in(text: &str, number: Range<usize>) -> Option<usize> {
    let is_international = text[number.start..].starts_with('+');
    number
        .filter(|_| is_international)
        .find(|end| text[*end..].starts_with(' ') && starts_with_date(&text[*end..]))
}

/// Finds the values of members such as `"last_name": "White"`, which are names whether they are known or not. The member
/// can have a list, or an object as pandas and DynamoDB write it. Any member, attribute or line of YAML that `has_names` counts too. Each
/// range comes with the offset of that member's value.
pub(crate) fn find_labelled_names(
    text: &str,
    has_names: impl Fn(&str) -> bool,
) -> impl Iterator<Item = (usize, Range<usize>)> {
    const STRING: &str = r#""(?:[^"\\\n]|\\.)*"|'(?:[^'\\\n]|\\.)*'"#;
    static MEMBER: LazyLock<Regex> = LazyLock::new(|| {
        let name = r"(?i:(?:first|middle|last|given|family|maiden|sur)[-_ ]?name)";
        let inner = format!(r#"(?:{STRING}|[^\[\]{{}}"'])*"#);
        let (colon, texts) = (r#"["']\s*:\s*"#, format!(r"{STRING}|\[{inner}\]"));
        crate::compile(&format!(
            r#"({name})(?:{colon}|=)({texts}|\{{{inner}\}})|(["'](?:given|family)){colon}({texts})"#
        ))
    });
    static LABEL: LazyLock<Regex> =
        LazyLock::new(|| crate::compile(r#"["']([^"'\\\n]{1,64})["']\s*:\s*|(?-u:\b([A-Za-z_]\w{0,63}))="#));
    // The members of any other object than a wrapper or a map by ids have rules of their own.
    static CONTENT: LazyLock<Regex> = LazyLock::new(|| {
        let item = format!(r"\s*(?:{STRING}|<?[A-Za-z0-9.]{{1,9}}>?)\s*,?");
        let key = "(?:[A-Za-z_-]*[0-9][A-Za-z0-9_-]*|S|SS|stringValue|value)";
        crate::compile(&format!(
            r#"^(?:{STRING}|\[(?:{item})*\s*\]|\{{(?:\s*["']?{key}["']?\s*:{item})*\s*\}})"#
        ))
    });
    static VALUE: LazyLock<Regex> = LazyLock::new(|| crate::compile(&format!(r"({STRING})(\s*:)?")));
    // A word in lower case could be the type in a schema, unless it leads to a name, as in `de la Cruz`.
    static NAME: LazyLock<Regex> = LazyLock::new(|| {
        crate::compile(r"^(?:\p{Ll}{1,4}[ '-]){0,2}(?:\p{Lu} \p{Lu}|\p{Lu}'?[\p{L}\p{M}’.-]|\p{Lo})[^\\]{0,60}$")
    });
    // Alone, these are the words for a dose or a font too.
    let is_fhir = ["given", "family"]
        .iter()
        .all(|word| text.contains(&format!("{word}\"")) || text.contains(&format!("{word}'")));
    let members = MEMBER.captures_iter(text).filter_map(move |member| {
        let fhir_content = member.get(4).filter(|_| is_fhir);
        member.get(2).or(fhir_content)
    });
    let lines: Vec<_> = find_names_in_yaml(text, &has_names)
        .take(REPLACEMENTS_MAX + 1)
        .collect();
    let ruled_members = LABEL.captures_iter(text).filter_map(move |parts| {
        let label = parts.get(0).filter(|_| {
            parts
                .get(1)
                .or(parts.get(2))
                .is_some_and(|name| has_names(name.as_str()))
        })?;
        let end = label.end() + CONTENT.find(&text[label.end()..])?.end();
        (!MEMBER.is_match(&text[label.start()..end])).then_some(label.end()..end)
    });
    let values = members
        .map(|content| content.range())
        .chain(ruled_members)
        .flat_map(move |content| {
            let (start, content) = (content.start, &text[content]);
            let is_container = content.starts_with(['{', '[']);
            let is_schema = content.starts_with('{')
                && ["type", "description", "title"]
                    .iter()
                    .any(|word| content.contains(word));
            let strings = VALUE.captures_iter(content).filter(|parts| parts.get(2).is_none());
            strings.filter_map(move |parts| {
                let string = parts.get(1)?;
                let label = content[..string.start()].trim_end_matches([' ', ':', '"', '\'']);
                // A form has labels and messages for each field, such as "This field is required."
                let is_phrase = string
                    .as_str()
                    .split(' ')
                    .any(|word| word.len() > 3 && word.starts_with(char::is_lowercase));
                let is_name =
                    label.ends_with("name") || label.ends_with("Name") || !(is_schema || is_container && is_phrase);
                is_name.then_some((start, start + string.start() + 1..start + string.end() - 1))
            })
        });
    // A template has an instruction, such as "Leave empty if unknown".
    let is_sentence = |value: &str| {
        value.split_once(' ').is_some_and(|(verb, rest)| {
            ["Leave", "Enter", "The", "Insert", "Fill", "Use"].contains(&verb) && !rest.contains(char::is_uppercase)
        })
    };
    let names =
        values.filter(move |(_, range)| NAME.is_match(&text[range.clone()]) && !is_sentence(&text[range.clone()]));
    names.chain(lines).take(REPLACEMENTS_MAX + 1)
}

/// Finds the capitalized words in a line such as `- nachname: Okafor`, if its field `has_names`.
fn find_names_in_yaml<'t>(
    text: &'t str,
    has_names: &'t impl Fn(&str) -> bool,
) -> impl Iterator<Item = (usize, Range<usize>)> + 't {
    /// A schema has these in the same place.
    const TYPES: [&str; 10] = [
        "Any", "NULL", "NaN", "None", "Optional", "Required", "Str", "String", "TEXT", "Text",
    ];
    static LINE: LazyLock<Regex> = LazyLock::new(|| {
        let word = r"\p{Lu}[\p{L}\p{M}'’-]+[0-9]{0,4}";
        crate::compile(&format!(r"(?mR)^[ -]*((?-u:\w){{1,64}}): ({word}(?: {word})*)$"))
    });
    // In a transcript, "Patient" is the speaker.
    let is_field =
        move |label: &str| has_names(label) && !(label.starts_with(char::is_uppercase) && is_word_for_person(label));
    LINE.captures_iter(text).filter_map(move |line| {
        let value = line
            .get(2)
            .filter(|value| !TYPES.contains(&value.as_str()) && is_field(&line[1]))?;
        Some((value.start(), value.range()))
    })
}

/// Returns whether a program has made `address` from a token, as in `TKN-…@clinic.example`. With another token in place of
/// its domain, it would not turn back.
fn has_token_as_user(address: &str) -> bool {
    find_tokens(address)
        .next()
        .is_some_and(|token| token.start == 0 && address[token.end..].starts_with('@'))
}

/// Returns whether `@` means "at" in something like `O2@2L.No` or `10mg@hs.prn`, where a rate or a time stands in place of
/// a domain, and an ordinary word in place of its ending.
fn is_shorthand(address: &str) -> bool {
    static SHORTHAND: LazyLock<Regex> = LazyLock::new(|| {
        let rate_or_time = "(?i:[0-9]{1,4}(?:l|lpm|ml|cc|mg|am|pm|h)|q?hs|q?am|q?pm|night|noon|bedtime|breakfast|lunch|dinner|supper|rest)";
        let (word, dose) = (
            "^[A-Za-z0-9%+-]+",
            r"(?:^[0-9]+|(?:^|[.-])(?:O2|[0-9]+[A-Za-z]{1,5})|^(?:[0-9]+[.-]|[A-Z][A-Z0-9]*-[0-9]+\.)[0-9]+)",
        );
        let start = format!("(?:{word}|{dose})@{rate_or_time}|{dose}@(?:[01][0-9]|2[0-4])[0-5][05]");
        crate::compile(&format!(r"(?-u)(?:{start})\.([A-Z][a-z]+|min|prn|po|daily)$"))
    });
    let ending = SHORTHAND.captures(address).and_then(|parts| parts.get(1));
    let is_word = |ending: &str| {
        !["com", "org", "net", "edu", "gov"]
            .iter()
            .any(|usual| usual.eq_ignore_ascii_case(ending))
    };
    let has_percentage = address
        .split_once("%@")
        .is_some_and(|(start, _)| start.ends_with(char::is_numeric));
    has_percentage && address.rsplit('.').next().is_some_and(is_word)
        || ending.is_some_and(|ending| is_word(ending.as_str()))
}

/// Returns the `range` of an email address without the next sentence's first word, as in `Seen@clinic.No chest pain`.
fn without_negation(text: &str, range: Range<usize>, version: KeyVersion) -> Range<usize> {
    const WORDS: &str = "Denied Denies Neg Negative Never Nil No Non None Not Without";
    const PLACES_AND_TIMES: &str =
        "am bedside bedtime clinic gp home hospital hs night noon office pm rest school ward work";
    let is_among = |words: &str, word: &str| words.split(' ').any(|other| other.eq_ignore_ascii_case(word));
    // Norway's addresses end with `.no`.
    let is_negation = |start: &str, word: &str| {
        let domain = start.rsplit('@').next().unwrap_or(start);
        is_among(WORDS, word)
            && (word != "no" && word != "NO" || version == KeyVersion::Two && is_among(PLACES_AND_TIMES, domain))
    };
    match text[range.clone()].rsplit_once('.') {
        Some((start, word))
            if is_negation(start, word)
                && (text[range.end..].starts_with(' ')
                    || version == KeyVersion::Two && text[range.end..].starts_with(',')) =>
        {
            range.start..range.start + start.len()
        }
        _ => range,
    }
}

/// Returns the `range` of an email address without what opens it in `N'ada@example.org'` or `_ada@example.org_`.
fn without_opening(text: &str, range: Range<usize>) -> Range<usize> {
    let (address, after) = (&text[range.clone()], &text[range.end..]);
    let is_literal = after.starts_with('\'') && address.get(1..2) == Some("'") && !text[..range.start].ends_with('\'');
    let is_emphasis = after.starts_with('_') && address.starts_with('_');
    range.start + 2 * usize::from(is_literal) + usize::from(is_emphasis)..range.end
}

/// Returns whether the last group of an international phone number may be the 3 of "3 times a day", or the 14 of 14:30.
fn may_end_with_quantity(number: &str) -> bool {
    let Some((start, last_group)) = number.rsplit_once(' ').filter(|_| number.starts_with('+')) else {
        return false;
    };
    let previous_group = start
        .rsplit(|sign: char| !sign.is_ascii_digit())
        .next()
        .unwrap_or_default();
    last_group.len() < previous_group.len().min(4)
        && digits_of(start).len() >= 10
        && (last_group.len() <= 2 || digits_of(start).len() >= 11)
}

fn is_card(text: &str) -> bool {
    let groups = || text.split([' ', '-']);
    let are_times = groups().all(is_time) && groups().is_sorted();
    // With hyphens, the number is an identifier even if it has a typing error.
    let is_mistyped = !text.contains(' ')
        && text.contains('-')
        && !groups().all(|group| group.starts_with("19") || group.starts_with("20"))
        && !is_list_of_times(text);
    (is_valid_card(text) || is_mistyped) && !are_times && !groups().all(is_round)
}

fn is_valid_card(text: &str) -> bool {
    let digits = digits_of(text);
    let (body, last_digit) = digits.split_at(digits.len() - 1);
    // No card begins like a year or a Unix time.
    let has_issuer = ("2221".."2721").contains(&body) || ("3".."7").contains(&body);
    has_issuer && last_digit.parse() == Ok(check_digit(body))
}

fn is_round(group: &str) -> bool {
    group.ends_with("00") || group.ends_with("50")
}

fn is_international_phone(text: &str) -> bool {
    static OTHER: LazyLock<Regex> = LazyLock::new(|| {
        let forms = [
            // A decimal number, alone or as in the prescription for a lens.
            r"^\+[0-9]+\.[0-9]+(?: |$)",
            r"^\+[0-9]{1,2}\.(?:00|25|50|75)[(-]",
            // Round thousands.
            r"^\+[0-9]{1,3}(?:[ .][0-9]{3})*[ .]000$",
            // A time zone that is followed by a year.
            r"^\+1[0-4][034][05] (?:19|20)[0-9]{2}\b",
            // A range, a difference or a decimal number in brackets.
            r"\([0-9]+ ?[.-] ?[0-9]",
            // A number of days that is followed by a date.
            r"^\+[0-9]{1,4}[ (-]+(?:(?:19|20)[0-9]{2}-[01][0-9]-[0-3][0-9]|[0-3][0-9]\.[01][0-9]\.(?:19|20)[0-9]{2})\b",
        ];
        crate::compile(&forms.join("|"))
    });
    let is_north_american = text.strip_prefix("+1.").is_some_and(|rest| rest.len() == 10);
    is_north_american || !OTHER.is_match(text)
}

/// Returns whether no dose, result or count is ever written like `number`.
fn is_unmistakable(number: &str) -> bool {
    static PHONE: LazyLock<Regex> = LazyLock::new(|| {
        let national = r"\(\d{2,4}\)[ -]?\d{3,4}[ .-]?\d{4}(?:x\d+)?";
        let north_american = r"1[ .-]?\(?[2-9]\d\d\)?[ .-]?\d{3}[ .-]?\d{4}";
        let other = r"[2-9]\d{0,2}[ -]?(?:\(\d{1,4}\)[ -]?)?\d{1,5}(?:[ -]?\d{2,8})+";
        crate::compile(&format!(r"(?-u)^(?:{national}|\+(?:{north_american}|{other}))$"))
    });
    let groups = || number.split('-');
    let digit_count = digits_of(number).len();
    digit_count >= 9 && PHONE.is_match(number) && !number.split([' ', '-']).all(is_round)
        || groups().map(str::len).eq([3, 2, 4])
        // One in ten long codes has a card's check digit by chance, but none is written in groups.
        || digit_count >= 13 && digit_count < number.len() && !number.starts_with('+') && is_valid_card(number)
}

fn is_time(digits: &str) -> bool {
    digits.len() == 4 && digits.is_ascii() && digits <= "2400" && digits.ends_with(['0', '5']) && &digits[2..] < "60"
}

/// Returns whether `text` is like `0800 1200 1600`.
fn is_list_of_times(text: &str) -> bool {
    text.split([' ', '-', '/']).all(is_time)
}

/// Returns whether a phone or social security number could also be a time and an amount, as in `0600 25000`, or a result and
/// its normal range.
fn could_be_measurements(number: &str) -> bool {
    let starts_with_time = number.starts_with('0') && number.split([' ', '-', '/']).take(1).all(is_time);
    let has_short_groups = number.contains(' ') && number.split([' ', '-', '/', '.']).all(|group| group.len() <= 4);
    (has_short_groups || starts_with_time)
        && number
            .bytes()
            .all(|byte| byte.is_ascii_digit() || b" -/.".contains(&byte))
        && (digits_of(number).len() < 13 || is_series(number))
}

/// Returns whether `number` is like the weights `3250 3300 3410 3525`, which can have the check digit of a card by chance.
fn is_series(number: &str) -> bool {
    let values: Option<Vec<u32>> = number.split(' ').map(|group| group.parse().ok()).collect();
    let values = values.unwrap_or_default();
    let ends = values.iter().min().zip(values.iter().max());
    ends.is_some_and(|(least, greatest)| least < greatest && greatest - least <= least / 5)
}

/// Returns whether a number without a label could be something else, such as doses or the number of an invoice.
fn is_ambiguous(number: &str, version: KeyVersion) -> bool {
    let groups = || number.split('-');
    // The sets of earlier releases keep their numbers where they can.
    could_be_measurements(number)
        || groups().count() == 3 && groups().all(is_round)
        || version == KeyVersion::Two && !is_unmistakable(number)
}

/// Returns whether `range` is a short integer that has a unit, or no label which says that it is an id.
pub(crate) fn could_be_amount(text: &str, range: Range<usize>) -> bool {
    const LABELS: [&str; 10] = [
        "mrn", "id", "ids", "patient", "no", "nr", "number", "zip", "account", "record",
    ];
    let (before, after, number) = (&text[..range.start], &text[range.end..], &text[range]);
    let label = before[before.ceil_char_boundary(before.len().saturating_sub(20))..]
        .trim_end_matches([' ', ':', '.', '#', '=', '"', '\'']);
    let label = label
        .rsplit(|sign: char| !sign.is_alphabetic())
        .next()
        .unwrap_or_default();
    // One in ten runs of four readings in a series is a valid card number.
    let is_reading =
        |word: Option<&str>| word.is_some_and(|word| word.len() == 4 && word.bytes().all(|byte| byte.is_ascii_digit()));
    let is_gap = |sign: char| !sign.is_alphanumeric();
    let has_neighbour = is_reading(before.strip_suffix(' ').and_then(|text| text.rsplit(is_gap).next()))
        || is_reading(after.strip_prefix(' ').and_then(|text| text.split(is_gap).next()));
    if has_neighbour && number.len() == "1234 1234 1234 1234".len() && number.matches(' ').count() == 3 {
        return true;
    }
    number.len() <= crate::free_text::KEPT_DIGITS_MAX
        && number.bytes().all(|byte| byte.is_ascii_digit())
        && (starts_with_unit(after)
            || starts_with_short_unit(after)
            || !label.ends_with("Id") && !LABELS.iter().any(|known| label.eq_ignore_ascii_case(known)))
}

/// Returns whether `range` is a short integer after a label such as `invoice no.` or `order_id`.
pub(crate) fn is_number_of_thing(text: &str, range: Range<usize>) -> bool {
    const LABEL_BYTES_MAX: usize = 32;
    let before = &text[..range.start];
    let words = field_words(&before[before.ceil_char_boundary(before.len().saturating_sub(LABEL_BYTES_MAX))..]);
    range.len() <= crate::free_text::KEPT_DIGITS_MAX
        && matches!(&*words, [.., noun, _] if has_things(noun) || ["case", "room", "ticket"].contains(&&**noun))
        && words
            .last()
            .is_some_and(|word| ["id", "no", "nr", "number"].contains(&&**word))
}

fn follows_label(before: &str, version: KeyVersion) -> bool {
    const LABELS: &str = "tel tél ph ssn security mobil mobile mobilnr mobilnummer callback";
    const BEGINNINGS: [&str; 2] = ["telef", "fax"];
    /// The words between "call" and a number. In "on call: heparin 500-750-1250", the number is none to call.
    const FILLERS: &str = "at back her him me on patient pt them to us";
    let words = field_words(&before[before.ceil_char_boundary(before.len().saturating_sub(20))..]);
    let mut words = words.iter().map(|word| word.trim_end_matches(char::is_numeric));
    let is_among = |list: &str, word: &str| list.split(' ').any(|other| other == word);
    let last_word = words.clone().rfind(|word| !is_among(FILLERS, word));
    let is_call = |word: &str| word.starts_with("call");
    // The sets of earlier releases keep their numbers.
    version == KeyVersion::One && words.clone().any(|word| is_call(word) || word.starts_with("mobil"))
        || last_word.is_some_and(is_call)
        || matches!(words.clone().next_back(), Some("at" | "on")) && words.clone().any(is_call)
        || words.any(|word| {
            // A patient can be mobile, and wear earphones.
            let is_clinical = word == "mobile"
                && !last_word.is_some_and(|last| is_among("is mobile no nr number", last))
                || ["ear", "head", "micro"].iter().any(|start| word.starts_with(start));
            (version == KeyVersion::One || !is_clinical)
                && (is_among(LABELS, word)
                    || word.contains("phone")
                    || BEGINNINGS.iter().any(|start| word.starts_with(start)))
        })
}

/// Returns whether the digits at `range` are a quantity, or only a part of a decimal number, of a series or of a UUID.
pub(crate) fn is_part_of_other_value(text: &str, range: Range<usize>) -> bool {
    static UUID: LazyLock<regex::bytes::Regex> = LazyLock::new(|| {
        #[expect(clippy::expect_used, reason = "the tests use this expression")]
        regex::bytes::Regex::new(r"(?i-u)[0-9a-f]{8}(?:-[0-9a-f]{4}){3}-[0-9a-f]{12}").expect("a valid expression")
    });
    #[cfg(feature = "sabotage")]
    if symbolon_sabotage::Bug::MeasurementsChange.on() {
        return false;
    }
    let (before, digits, after) = (&text[..range.start], &text[range.clone()], &text[range.end..]);
    let ends_sentence = |text: &str| text.ends_with(|sign: char| sign.is_alphabetic() || ".)".contains(sign));
    let is_fraction = digits.starts_with(|sign: char| sign.is_ascii_digit())
        && !digits.contains('.')
        && before.strip_suffix('.').is_some_and(|text| !ends_sentence(text));
    let has_fraction = after
        .strip_prefix('.')
        .is_some_and(|text| text.starts_with(|sign: char| sign.is_ascii_digit()));

    // Doses and frequencies can have the form of a phone number, as in `250-500-1000 mg` and `250 500 1000 2000`.
    let has_unit = !digits.contains('(') && starts_with_unit(after);
    let is_long_number =
        |word: Option<&str>| word.is_some_and(|word| word.len() > 2 && word.bytes().all(|byte| byte.is_ascii_digit()));
    let is_in_series = digits.len() <= 12
        && digits.matches(' ').count() == 2
        && !digits.starts_with(['(', '+', '0'])
        && (is_long_number(
            before
                .strip_suffix(' ')
                .and_then(|text| text.rsplit(|sign: char| !sign.is_alphanumeric()).next()),
        ) || !starts_with_date(after)
            && is_long_number(
                after
                    .strip_prefix(' ')
                    .and_then(|text| text.split(|sign: char| !sign.is_alphanumeric()).next()),
            ));
    let ends_with_year = digits.contains(' ') && after.starts_with('-') && {
        let date = text.get(range.end.saturating_sub(4)..range.end + 6);
        date.is_some_and(|date| crate::dates::is_date(date, None))
    };
    if has_unit || is_in_series || ends_with_year || has_thousands(before, digits) {
        return true;
    }

    let start = range.start.saturating_sub(UUID_BYTES);
    let surroundings = text.as_bytes().get(start..text.len().min(range.end + UUID_BYTES));
    let mut uuids = UUID.find_iter(surroundings.filter(|bytes| bytes.contains(&b'-')).unwrap_or_default());
    let is_in_uuid = uuids.any(|uuid| start + uuid.start() < range.end && range.start < start + uuid.end());
    let is_formatted = digits.contains('(') || digits.matches('-').count() > 1;
    (is_fraction || has_fraction) && !is_formatted || is_in_uuid && range.len() < UUID_BYTES
}

/// Returns whether `digits` are a part of a number whose thousands are set apart, as in `150 000-450 000`.
fn has_thousands(before: &str, digits: &str) -> bool {
    let leading_digits = before
        .strip_suffix([' ', '.', ',', '\'', '\u{a0}', '\u{202f}'])
        .map(|text| text.bytes().rev().take(4).take_while(u8::is_ascii_digit).count());
    let groups = || digits.split([' ', '-', '.', '/']);
    matches!(leading_digits, Some(1..=3))
        && groups().count() > 1
        && (groups().next() == Some("000") || groups().all(|group| group.len() == 3))
}
