//! The words that fields for personal values can have, although they identify nobody. Replacing them would damage notes.

use std::borrow::Cow;
use std::ops::Range;
use std::sync::LazyLock;

use regex::Regex;

use crate::text::{is_unspaced, words};

/// The words in a name that say nothing about who has it, and that have medical meanings too.
pub(crate) const TITLES: [&str; 13] = [
    "mr", "mrs", "ms", "miss", "dr", "prof", "md", "jr", "sr", "ii", "iii", "iv", "patient",
];
/// The words in `Baby of Mary Lee` and `Dooley and Cronin` that are no names.
pub(crate) const CONNECTIVES: [&str; 2] = ["and", "of"];
/// The small words inside surnames.
pub(crate) const PARTICLES: [&str; 18] = [
    "al", "da", "das", "de", "del", "della", "den", "der", "di", "dos", "du", "el", "la", "las", "le", "los", "van",
    "von",
];
/// The words that stand for a person's name in a field, and that notes use in their ordinary sense.
const RELATIONSHIPS: [&str; 11] = [
    "self", "mother", "father", "parent", "spouse", "wife", "husband", "partner", "daughter", "sister", "brother",
];
/// The words that a field for an id or an address has in place of one, and that results have too.
const STATES: [&str; 24] = [
    "system",
    "admin",
    "string",
    "import",
    "default",
    "service",
    "manual",
    "automatic",
    "false",
    "pending",
    "negative",
    "positive",
    "match",
    "active",
    "inactive",
    "missing",
    "unavailable",
    "invalid",
    "private",
    "restricted",
    "withheld",
    "other",
    "verified",
    "undefined",
];
/// The words of which placeholders such as "No next of kin" consist. Replacing them would remove negations.
const PLACEHOLDER_WORDS: [&str; 41] = [
    "male",
    "female",
    "withheld",
    "unidentified",
    "user",
    "do",
    "use",
    "duplicate",
    "test",
    "recorded",
    "match",
    "data",
    "found",
    "no",
    "not",
    "provided",
    "given",
    "available",
    "applicable",
    "specified",
    "next",
    "of",
    "kin",
    "middle",
    "first",
    "last",
    "name",
    "null",
    "known",
    "patient",
    "pt",
    "declines",
    "to",
    "answer",
    "provide",
    "on",
    "file",
    "fixed",
    "abode",
    "address",
    "contact",
];
/// The words that are placeholders on their own too. Last and Given are surnames.
const PLACEHOLDERS: [&str; 20] = [
    "fnu",
    "lnu",
    "not",
    "known",
    "unk",
    "unidentified",
    "withheld",
    "redacted",
    "anonymous",
    "anonymized",
    "confidential",
    "deleted",
    "xxx",
    "xxxx",
    "none",
    "unknown",
    "declined",
    "refused",
    "homeless",
    "deceased",
];

/// The words that stand for the name of a newborn or for an address, if there are several of them and no others.
const DESCRIPTIONS: [&str; 12] = [
    "baby",
    "boy",
    "care",
    "female",
    "girl",
    "home",
    "infant",
    "male",
    "newborn",
    "nursing",
    "residential",
    "twin",
];
/// The words for "not" and "without" in other languages that are names too, at least with other accents or a capital.
const NEGATIONS: [&str; 12] = [
    "Chưa", "Không", "chưa", "kein", "không", "nie", "non", "não", "pas", "sans", "sem", "sin",
];
/// The first syllables of the usual verbs after the Korean word for "not", which is also the surname An.
const KOREAN_VERB_STARTS: [char; 12] = ['돼', '되', '됨', '맞', '먹', '받', '아', '좋', '하', '함', '해', '했'];
/// The degrees after a name that are also orders or abbreviations in notes.
const CREDENTIALS: [&str; 10] = ["DO", "OD", "PA", "PA-C", "NP", "RN", "PT", "OT", "DC", "MA"];

/// Returns whether a folded `value` only says that there is none. Parent and Self are surnames too, so it matters whether
/// it `is_name`.
pub(crate) fn is_placeholder(value: &str, is_name: bool) -> bool {
    // Most ids and addresses end here, because no word of a placeholder has a digit.
    if words(value)
        .next()
        .is_some_and(|word| word.contains(|sign: char| sign.is_ascii_digit()))
    {
        return false;
    }
    let is_placeholder_word = |word| PLACEHOLDERS.contains(&word) || PLACEHOLDER_WORDS.contains(&word);
    let could_be_placeholder = || words(value).nth(1).is_some() || PLACEHOLDERS.contains(&value);
    ["(blank)", "(blob)", "(empty)", "(none)", "(unknown)", "[blob]", "[redacted]", "[removed]"].contains(&value)
        // PowerShell exports a list as `System.String[]`.
        || value.ends_with("[]") && !value.contains(' ')
        || !is_name && (RELATIONSHIPS.contains(&value) || STATES.contains(&value))
        || words(value).all(is_placeholder_word) && could_be_placeholder()
        || !is_name && is_description(value)
}

/// Returns the `Dora Dune` of `Maternal Aunt Dora Dune`, unless `value` describes a relative, as `Sister With Asthma` does.
pub(crate) fn name_of_relative(value: &str) -> Option<&str> {
    const OTHER_RELATIONSHIPS: &str = "aunt auntie child cousin dad grandfather grandma grandmother grandpa great half maternal mom \
        mum my nephew niece older paternal sibling son step stepfather stepmother twin uncle younger";
    const SURNAMES: [&str; 6] = ["Child", "Cousin", "Parent", "Self", "Son", "Younger"];
    const DESCRIBING_WORDS: &str = "family had has in member of relation relative side unknown who with";
    let is_relationship = |word: &str| {
        let word = word.trim_matches([' ', ',', ':', '-', '(', ')']).trim_end_matches("'s");
        let mut relationships = OTHER_RELATIONSHIPS.split(' ').chain(RELATIONSHIPS);
        word.is_empty() || relationships.any(|other| other.eq_ignore_ascii_case(word))
    };
    let start = value
        .split_inclusive([' ', '-'])
        .take_while(|word| is_relationship(word));
    let name = &value[start.map(str::len).sum::<usize>()..];
    let mut name = name.split_once(" (").map_or(name, |(name, _)| name);
    // Unless punctuation sets it off, a word such as Parent or Son at the end is the surname, and Diabetic Mother has no name.
    while let Some((start, last)) = name.rsplit_once(' ')
        && is_relationship(last)
        && (start.ends_with([',', '-']) || start.contains(' ') && !SURNAMES.contains(&last))
    {
        name = start.trim_end_matches([',', '-', ' ']);
    }
    // Somebody has typed the whole name in lower case.
    let is_plain = name == value && name.split(' ').count() == 2;
    let is_part_of_name = |word: &str| {
        PARTICLES.contains(&word)
            || SURNAMES.contains(&word)
            || word.starts_with(|sign: char| sign.is_alphabetic() && (is_plain || !sign.is_lowercase()))
                && !is_relationship(word)
                && !DESCRIBING_WORDS
                    .split(' ')
                    .any(|other| other.eq_ignore_ascii_case(word))
    };
    name.split(' ').all(is_part_of_name).then_some(name)
}

/// Returns whether a field for a contact's name has a `value` like "Unable To Obtain", "Lives Alone" or "No Family".
pub(crate) fn is_remark(value: &str) -> bool {
    const WORDS: &str = "adult alone as asked at away brother chart declined divorced family friend in law lives married neighbor \
                         neighbour never obtain obtained one passed pay per same see separated single son sure the this time unable widowed with";
    let value = value.to_lowercase();
    let is_ordinary = |word: &&str| {
        [&PLACEHOLDERS[..], &PLACEHOLDER_WORDS, &RELATIONSHIPS, &STATES]
            .iter()
            .any(|list| list.contains(word))
            || WORDS.split(' ').any(|other| other == *word)
    };
    let is_sentence = ["lives ", "never ", "none ", "not ", "unable ", "unknown "]
        .iter()
        .any(|start| value.starts_with(start));
    let (ordinary, others): (Vec<&str>, Vec<&str>) = words(&value).partition(is_ordinary);
    // No is a surname too.
    let is_denial = value.starts_with("no ") && ordinary.len() > 1;
    others.is_empty() && ordinary.len() > 1
        || others.len() == 1 && (is_sentence || is_denial) && !value.contains(" with ")
}

/// Returns whether a folded `value` is like "baby girl" or "nursing home".
pub(crate) fn is_description(value: &str) -> bool {
    words(value).all(|word| DESCRIPTIONS.contains(&word)) && words(value).nth(1).is_some()
}

/// Returns a full `name` without the degree in `Jane Roe, DO`. After a single word or capitals, that could be a name.
pub(crate) fn without_credentials(name: &str) -> &str {
    let parts = name.rsplit_once(", ");
    let has_degree = |(start, end): &(&str, &str)| {
        start.contains(' ') && start.contains(char::is_lowercase) && CREDENTIALS.contains(end)
    };
    parts.filter(has_degree).map_or(name, |(start, _)| start)
}

/// Returns whether the name at `range` is the first word of "Do not resuscitate" or "No allergies". In "Mrs Do not eating"
/// and "Jiwoo No came", it is a surname.
pub(crate) fn is_negation(text: &str, range: Range<usize>) -> bool {
    const CONTEXT_BYTES: usize = 32;
    let is_separator = |sign: char| !sign.is_alphabetic();
    let (before, after, word) = (&text[..range.start], &text[range.end..], &text[range]);
    let before = &before[before.ceil_char_boundary(before.len().saturating_sub(CONTEXT_BYTES))..];
    let next = after.strip_prefix(' ').and_then(|rest| rest.split(is_separator).next());
    let previous = before
        .trim_end_matches([' ', '.'])
        .rsplit(is_separator)
        .next()
        .unwrap_or_default();
    // In capitals, MS and MR are diagnoses.
    let follows_title = previous.contains(char::is_lowercase)
        && ["mr", "mrs", "ms", "miss", "dr", "prof"].contains(&&*previous.to_ascii_lowercase());
    let follows_word = before.trim_end_matches(' ').ends_with(char::is_alphabetic);
    let is_negation = match (word, next) {
        ("no", Some(_)) => true,
        ("no", None) => before.ends_with(": "),
        ("non", _) if after.starts_with('-') => true,
        ("안", Some(next)) => next.starts_with(KOREAN_VERB_STARTS),
        (word, Some(_)) if NEGATIONS.contains(&word) => true,
        ("No", Some(next)) => {
            !next.is_empty() && (!follows_word || !previous.starts_with(char::is_uppercase) && previous != "patient")
        }
        ("NO", Some(next)) => !next.is_empty(),
        (word, Some(next)) if word.eq_ignore_ascii_case("do") && next.eq_ignore_ascii_case("not") => {
            word != "Do" || !follows_word || !previous.starts_with(char::is_uppercase)
        }
        _ => false,
    };
    is_negation && !follows_title
}

/// Returns whether the name at `range` begins a sentence such as "Sin alergia", in which it can be a surname or a negation.
pub(crate) fn may_be_negation(text: &str, range: Range<usize>) -> bool {
    let word = &text[range.clone()];
    let is_listed = || NEGATIONS.contains(&&*word.to_lowercase());
    let begins_sentence = || {
        const CONTEXT_BYTES: usize = 32;
        let start = text.ceil_char_boundary(range.start.saturating_sub(CONTEXT_BYTES));
        let before = text[start..range.start].trim_end_matches(' ');
        let last_word = before.trim_end_matches('.').rsplit(' ').next().unwrap_or_default();
        // In capitals, nothing sets a name apart.
        !word.contains(char::is_lowercase)
            || !before.ends_with(char::is_alphabetic) && !["Mr", "Mrs", "Ms", "Dr", "Sr", "Sra"].contains(&last_word)
    };
    let has_next_word = text[range.end..]
        .strip_prefix([' ', '-'])
        .is_some_and(|rest| rest.starts_with(char::is_alphabetic));
    word.len() <= "không".len() && has_next_word && is_listed() && begins_sentence()
}

/// Returns whether a folded `name` has more than initials, titles and numbers, and than what programs make of two missing parts, as in `NA NA`.
pub(crate) fn has_word_of_name(name: &str) -> bool {
    const MARKERS: [&str; 21] = [
        "array",
        "empty",
        "encrypted",
        "error",
        "false",
        "hidden",
        "masked",
        "missing",
        "na",
        "nan",
        "nil",
        "none",
        "nothing",
        "null",
        "object",
        "private",
        "protected",
        "restricted",
        "suppressed",
        "true",
        "undefined",
    ];
    let is_marker =
        |word: &str| MARKERS.contains(&word) || TITLES.contains(&word) || !word.contains(char::is_alphabetic);
    // These are like an email address, `#REF!`, `System.Object []` and `CXXXXX`.
    let is_other_value = name.contains('@') && !name.contains(' ')
        || name.starts_with(['#', '=', '<', '$'])
        || name.starts_with("system.")
        || name.contains("xxx")
        || is_encoded(name);
    without_remarks(name).is_some_and(|name| {
        !is_other_value && (name == "na" || name.contains(is_unspaced) || !words(&name).all(is_marker))
    })
}

/// Returns `name` without remarks such as `(deceased)`, `[binary data]` and `**VIP**`, unless asterisks mask its letters.
fn without_remarks(name: &str) -> Option<Cow<'_, str>> {
    static REMARK: LazyLock<Regex> =
        LazyLock::new(|| crate::compile(r#"\[[^\[\],"']*\]|\((?:[^(),"']|\([^()]*\))*\)|(?:^| )\*\*[^* ][^*]*\*\*"#));
    match name.bytes().any(|byte| matches!(byte, b'[' | b'(' | b'*')) {
        true => Some(REMARK.replace_all(name, " ")).filter(|rest| !rest.contains("**")),
        false => Some(name.into()),
    }
}

/// Returns whether `text` is like a hash or a ciphertext, whose digits alternate with letters.
fn is_encoded(text: &str) -> bool {
    const BYTES_MIN: usize = 16;
    let pairs = text.bytes().zip(text.bytes().skip(1));
    let mut changes = pairs.filter(|(first, second)| first.is_ascii_digit() && second.is_ascii_alphabetic());
    text.len() >= BYTES_MIN && !text.contains(' ') && (text.ends_with('=') || changes.nth(1).is_some())
}

/// Returns whether `value` says yes or no.
pub(crate) fn is_answer(value: &str) -> bool {
    ["yes", "no", "y", "n", "true", "false", "0", "1"]
        .iter()
        .any(|answer| answer.eq_ignore_ascii_case(value))
}

/// Returns the "Oak" of "Oak Care Home", and nothing of "Intensive Care".
pub(crate) fn without_words_for_places(name: &str) -> String {
    const WORDS: &str = "acute ambulatory and assisted care center centre clinic community critical day department emergency \
                         facility general health home hospice hospital icu inpatient intensive living maternity medical medicine \
                         nursing of operating outpatient pharmacy recovery rehabilitation residential room school surgery \
                         surgical the theatre unit urgent ward";
    let is_ordinary = |word: &str| {
        let word = word.trim_matches([',', '(', ')']).to_ascii_lowercase();
        WORDS.split(' ').any(|other| other == word)
            || ["ology", "iatrics", "iatric", "iatry"]
                .iter()
                .any(|end| word.ends_with(end))
    };
    let (ordinary, unusual): (Vec<&str>, Vec<&str>) = name.split(' ').partition(|word| is_ordinary(word));
    match *ordinary {
        // These are surnames too.
        ["Day" | "Home" | "Ward"] if !unusual.is_empty() => name.to_owned(),
        _ => unusual.join(" "),
    }
}
