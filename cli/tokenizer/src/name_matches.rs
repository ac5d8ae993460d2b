//! Decides which of the known values that match in a text are meant. In `John Smith, Jane Doe`, Jane Smith matches too.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet, HashSet};
use std::ops::Range;
use std::sync::LazyLock;

use regex::Regex;

use unicode_normalization::char::is_combining_mark;

use unicode_normalization::UnicodeNormalization as _;

use crate::REPLACEMENTS_MAX;
use crate::csv::SEPARATORS;
use crate::dates::is_date;
use crate::ordinary_words::is_negation;
use crate::text::{Finding, FoldedText, Replacement, continues_word, fold, is_unspaced, words};
use crate::value_forms::without_umlauts;

/// What lies between two neighbouring fields: the label of a part of a name, the syntax of JSON, XML, HL7 or a table, or
/// the markup around a word.
pub(crate) const FIELD_BOUNDARY: &str = concat!(
    // An empty field, as for a middle name, can be between the two.
    r#"</[\w:]+>\s*<[\w:]+(?:/>|>\s*</[\w:]+>)\s*<[\w:]+>|["']?\s*(?:,\s*(?:""|''|(?i-u:none|null|nan))?\s*,|[;|^]\s*(?:""|(?i-u:none|null|nan))?\s*[;|^])\s*["']?|"#,
    // BigQuery and Athena have an object for each cell.
    r#"["']\s*\}\s*,\s*\{\s*["'](?i-u:v|varcharvalue|stringvalue)["']\s*:\s*["']|"#,
    r#"["']\s*[;|\t]\s*["']|\b\*{1,2}\b|"#,
    r"\s{0,16}</[\w:]+>(?:\s*<dt>[^<>]{0,40}</dt>|\s*</tr>\s*<tr>\s*<t[hd]>[^<>]{0,40}[Nn]ame:?</t[hd]>)?\s*<[\w:]+(?: [^<>]{0,100})?>\s{0,16}|",
    // Playwright lists the cells of a table, and LaTeX separates them.
    r#"["'](?: \[[^\]]{0,20}\])*\s+- (?:grid)?cell ["']| +& +|"#,
    // A form can have further words around the label of a field.
    r"(?-u:[\s[:punct:]]{1,16})(?i-u:(?:field|key|name|label|input|textbox|type|text)[\s[:punct:]]{1,6}){0,4}",
    r"(?i-u:(?:first|middle|last|given|family|sur)[_ ]?(?:name| value)?|[flm]_?name|forename|vorname|nachname)(?-u:[\s[:punct:]0-9]{1,24})",
    r"(?i-u:(?:value|ref=e[0-9]{1,6})[\s[:punct:]]{1,8})?",
    r#"|["'](?:::\w+)?\]?\s*,\s*[bnuBNU]?["'](?:\w+["']\s*:\s*\[?\s*["'])?|\s*[|;^│┃┆┊║]\s*"#,
    r"|(?:\*{1,2}|</[a-z]{1,6}>),? (?:\*{1,2}|<[a-z]{1,6}>)?|,? (?:\*{1,2}|<[a-z]{1,6}>)|<br ?/?>|\b ?/ ?\b| - |\\, ",
    // These begin the next line of a quotation, a comment, a patch, a listing or a folded string.
    r#"|\s+(?:>[> ]*|#+|//|\+|[0-9]{1,6}\s)\s*|\s*\\\s+\\\s|\s*["']\s+["']"#,
);

/// The fewest letters with which a name is found under other punctuation.
const JOINED_LETTERS_MIN: usize = 5;

/// Finds the parts of a folded `name` that `text` writes with other punctuation, as O'Brien for OBRIEN, or the reverse.
pub(crate) fn find_with_other_punctuation<'a>(
    name: &'a str,
    folded: &'a FoldedText,
    text: &'a str,
) -> impl Iterator<Item = Range<usize>> + 'a {
    let parts = name
        .split([' ', ',', '^'])
        .filter(|part| part.len() >= JOINED_LETTERS_MIN);
    let halves = name
        .split([' ', ',', '^', '-'])
        .filter(|half| half.contains('\'') && name.contains('-'));
    let parts = parts.chain(halves.filter(|half| half.len() >= JOINED_LETTERS_MIN));
    let is_surname_with_particles = name.contains(' ') && !name.contains(',');
    let parts = parts.chain(is_surname_with_particles.then_some(name));
    let ranges = parts.flat_map(move |part| {
        let starts = folded.text.match_indices(part.chars().next().unwrap_or_default());
        starts.filter_map(move |(start, _)| {
            let rest = (!folded.text[..start].ends_with(continues_word)).then_some(&folded.text[start..])?;
            let written = &rest[..length_of_same_letters(part, rest)?];
            let range = folded
                .original(start..start + written.len())
                .filter(|_| written != part)?;
            // "not able" is not Ms Notable, and "No BLE edema" is not about Mr Noble.
            if written.starts_with("no ") || written.starts_with("not ") {
                return None;
            }
            let last_word = text[range.clone()].rsplit_once(' ').map(|(_, word)| word);
            last_word
                .is_none_or(|word| !word.starts_with(char::is_lowercase))
                .then_some(range)
        })
    });
    ranges.take(REPLACEMENTS_MAX + 1)
}

/// Returns the length of the words at the beginning of `text`, if they have the letters of `name`.
fn length_of_same_letters(name: &str, text: &str) -> Option<usize> {
    let mut rest = text;
    for letter in name
        .chars()
        .filter(|sign| sign.is_alphanumeric() || is_unspaced(*sign) && is_combining_mark(*sign))
    {
        rest = rest
            .strip_prefix([' ', '\'', '-'])
            .unwrap_or(rest)
            .strip_prefix(letter)?;
    }
    (!rest.starts_with(continues_word)).then_some(text.len() - rest.len())
}

/// Returns the range of each three capitalized words in a row, with the first and the last of them. The second one may be a
/// middle name, or a nickname in quotation marks.
pub(crate) fn without_middle_names(text: &str) -> impl Iterator<Item = (Range<usize>, String)> {
    static WORD: LazyLock<Regex> = LazyLock::new(|| crate::compile(r"\p{Lu}[\p{L}\p{M}]+"));
    static NICKNAME: LazyLock<Regex> = LazyLock::new(|| {
        crate::compile(r#"(\p{Lu}[\p{L}\p{M}]+) ["“'(]\p{Lu}[\p{L}\p{M}]+["”')] (\p{Lu}[\p{L}\p{M}]+)"#)
    });
    let around_nicknames = NICKNAME.captures_iter(text).filter_map(|parts| {
        let (first, last) = parts.get(1).zip(parts.get(2))?;
        Some((
            first.start()..last.end(),
            format!("{} {}", first.as_str(), last.as_str()),
        ))
    });
    let mut previous_words: [Option<Range<usize>>; 2] = [None, None];
    let names = WORD.find_iter(text).filter_map(move |last| {
        let is_adjacent = |word: &Range<usize>| &text[word.end..last.start()] == " ";
        let [first, middle] = std::mem::take(&mut previous_words);
        let middle = middle.filter(is_adjacent);
        previous_words = [middle.clone(), Some(last.range())];
        let first = middle.and(first)?;
        Some((first.start..last.end(), format!("{} {}", &text[first], last.as_str())))
    });
    names.chain(around_nicknames)
}

/// Returns whether `range` may be the end of one name in a list and the beginning of the next, as in `Ann Smith, John Lee`.
pub(crate) fn joins_two_names(text: &str, range: Range<usize>) -> bool {
    let is_name = |word: Option<&str>| {
        word.is_some_and(|word| word.starts_with(char::is_uppercase) && word.contains(char::is_lowercase))
    };
    let is_gap = |sign: char| !sign.is_alphabetic();
    let words = text[range.clone()]
        .split_whitespace()
        .filter(|word| word.contains(char::is_alphabetic));
    let (before, name, after) = (&text[..range.start], &text[range.clone()], &text[range.end..]);
    let follows_name = is_name(before.strip_suffix(' ').and_then(|before| before.rsplit(is_gap).next()));
    let precedes_name = is_name(after.strip_prefix(' ').and_then(|after| after.split(is_gap).next()));
    let is_joined = match name.contains('\n') {
        // The last cell of a row can have a surname alone.
        true if before.ends_with(SEPARATORS) => true,
        _ => follows_name && precedes_name,
    };
    is_joined && name.contains(|sign: char| ",;|\n>#+/".contains(sign) || sign.is_ascii_digit()) && words.count() == 2
}

/// Finds the words with an umlaut that a folded `name` writes with two letters, as Mueller does Müller.
pub(crate) fn find_with_umlauts<'a>(name: &'a str, text: &'a str) -> impl Iterator<Item = Range<usize>> + 'a {
    static WORD: LazyLock<Regex> = LazyLock::new(|| crate::compile(r"\p{L}*[äöüøåÄÖÜØÅ]\p{L}*"));
    let may_match = ["aa", "ae", "oe", "ue"].iter().any(|letters| name.contains(letters));
    let matches = WORD.find_iter(if may_match { text } else { "" });
    let is_in_name = move |word: &regex::Match<'_>| {
        let spellings = without_umlauts(word.as_str());
        spellings
            .iter()
            .map(|spelling| fold(spelling))
            .any(|spelling| words(name).any(|own| own == spelling))
    };
    matches
        .filter(is_in_name)
        .map(|word| word.range())
        .take(REPLACEMENTS_MAX + 1)
}

/// Returns whether `name` is one Chinese, Japanese or Korean character, which many ordinary words have too.
pub(crate) fn is_single_character(name: &str) -> bool {
    let mut signs = name.chars();
    signs.next().is_some_and(is_ideograph_or_syllable) && signs.next().is_none()
}

fn is_ideograph_or_syllable(sign: char) -> bool {
    sign >= '\u{3400}' && is_unspaced(sign)
}

/// Returns a Chinese, Japanese or Korean `name` that has no space, with one after its surname. That has one character in a
/// Chinese or Korean name of three, and more often two in a Japanese one, which the kana in its `text` show.
pub(crate) fn divided_forms(name: &str, text: &str) -> Vec<String> {
    let name: String = Some(name)
        .filter(|name| !name.is_ascii())
        .unwrap_or_default()
        .nfc()
        .collect();
    let is_kana = |sign: char| ('ぁ'..='ヿ').contains(&sign);
    let is_whole_name = name.starts_with(|sign| !is_kana(sign))
        && name.chars().all(|sign| is_ideograph_or_syllable(sign) || is_kana(sign));
    let surname_lengths: &[usize] = match name.chars().count() {
        _ if !is_whole_name => &[],
        3 if text.contains(is_kana) => &[1, 2],
        3 => &[1],
        4 if text.contains(is_kana) => &[1, 2, 3],
        4 => &[2],
        5 | 6 => &[2, 3],
        _ => &[],
    };
    let gaps = surname_lengths
        .iter()
        .filter_map(|length| name.char_indices().nth(*length));
    gaps.map(|(gap, _)| fold(&format!("{} {}", &name[..gap], &name[gap..])))
        .collect()
}

/// Finds the parts of `name` that have one such character. Inside a longer word, that is ordinary text, unless one of the
/// person's `names`, a form of address or a particle stands beside it.
pub(crate) fn find_single_characters<'a>(
    name: &'a str,
    names: &'a [&str],
    text: &'a str,
) -> impl Iterator<Item = Range<usize>> + 'a {
    /// What follows the subject or the object of a sentence.
    const PARTICLES: &str = "は が の を に と へ も から より 说 诉 自述 今日 今天";
    const KOREAN_PARTICLES: &str = "이 가 은 는 을 를 과 와 에게";
    let parts = name.split([' ', ',', '^']).filter(|part| is_single_character(part));
    let matches = parts.flat_map(move |part| text.match_indices(part));
    let is_name = move |range: &Range<usize>| {
        let (before, after) = (&text[..range.start], &text[range.end..]);
        let precedes = |words: &str| words.split(' ').any(|word| after.starts_with(word));
        let mut rests = KOREAN_PARTICLES
            .split(' ')
            .filter_map(|particle| after.strip_prefix(particle))
            .chain([after]);
        let begins_word = !before.ends_with(is_ideograph_or_syllable) || before.ends_with("患者");
        has_form_of_address(text, range)
            || names
                .iter()
                .any(|other| before.ends_with(other) || after.starts_with(other))
            || begins_word && (precedes(PARTICLES) || rests.any(|rest| !rest.starts_with(is_unspaced)))
    };
    matches
        .map(|(start, part)| start..start + part.len())
        .filter(is_name)
        .take(REPLACEMENTS_MAX + 1)
}

/// Returns whether a word such as "Mr" in Chinese, Japanese or Korean touches the character at `range`.
pub(crate) fn has_form_of_address(text: &str, range: &Range<usize>) -> bool {
    const ADDRESSES: &str = "さん さま くん ちゃん 様 氏 君 殿 先生 女士 小姐 太太 阿姨 大爷 大妈 奶奶 爷爷 叔叔 老师 医生 主任 患者 某 姓 씨 님 환자 선생";
    const PREFIXES: &str = "老 小 姓 환자";
    ADDRESSES.split(' ').any(|word| text[range.end..].starts_with(word))
        || PREFIXES.split(' ').any(|prefix| text[..range.start].ends_with(prefix))
}

/// Returns the last word of `text`, if that may be the beginning of a name at which a preview was cut off. After
/// one of the `names` that were found, two letters suffice.
pub(crate) fn last_word_of_preview(text: &str, names: &[Finding]) -> Option<Range<usize>> {
    /// With dots after it, one letter less suffices.
    const LETTERS_MIN: usize = 6;
    let without_dots = text.strip_suffix("...").or(text.strip_suffix('…'));
    let start = without_dots.unwrap_or(text);
    let word = start.rsplit(|sign: char| !sign.is_alphabetic()).next()?;
    let is_long = word.chars().count() + usize::from(without_dots.is_some()) >= LETTERS_MIN;
    let range = start.len() - word.len()..start.len();
    let continues_name = || word.chars().nth(1).is_some() && names.iter().any(|name| name.range.end + 1 == range.start);
    (word.starts_with(char::is_uppercase) && (is_long || continues_name())).then_some(range)
}

/// Returns the end of a folded `text`, if a preview was cut off there inside a known number, id or address, its `value`.
pub(crate) fn find_cut_value(value: &str, text: &str) -> Option<Range<usize>> {
    const BYTES_MIN: usize = 7;
    let text = text.trim_end_matches(['.', '…']);
    let mut starts = (BYTES_MIN..value.len()).rev().filter_map(|length| value.get(..length));
    let start = starts.find(|start| text.ends_with(start))?;
    // The id of a visit can begin with its day.
    let is_identifying = start.contains(char::is_numeric) && !is_date(start, None);
    is_identifying.then(|| text.len() - start.len()..text.len())
}

/// Returns findings that cover all `matches`, and do not overlap. A name whose words are closer together wins, and another
/// one keeps only the words that remain.
pub(crate) fn without_overlaps(text: &str, mut matches: Vec<Finding>) -> Vec<Finding> {
    matches.sort_by_key(|finding| (finding.range.start, Reverse(finding.range.end)));
    matches.dedup_by(|later, earlier| later.range.end <= earlier.range.end);
    matches.sort_by_cached_key(|finding| {
        let value = &text[finding.range.clone()];
        (
            value.contains('\n'),
            value.contains([',', ';', '|', '\t', '│', '┃', '┆', '┊', '║']),
        )
    });
    let (mut chosen, mut others) = (BTreeMap::<usize, Finding>::new(), Vec::new());
    for finding in matches {
        match uncovered_part(&chosen, finding.range.clone()) == finding.range {
            true => drop(chosen.insert(finding.range.start, finding)),
            false => others.push(finding),
        }
    }
    for other in others {
        let range = uncovered_part(&chosen, other.range.clone());
        // The label between two fields is no part of the name.
        let mut fields = split_at_fields(text, other.range.clone());
        fields.retain(|field| field.start < range.end && range.start < field.end);
        let Some((first, last)) = fields.first().zip(fields.last()) else {
            continue;
        };
        let range = range.start.max(first.start)..range.end.min(last.end);
        let part = text.get(range.clone()).unwrap_or_default();
        let words = part.trim_matches(|sign: char| sign.is_whitespace() || sign.is_ascii_punctuation());
        let Some(start) = part
            .find(words)
            .filter(|_| !words.is_empty())
            .map(|offset| range.start + offset)
        else {
            continue;
        };
        let range = start..start + words.len();
        match chosen.range_mut(..start).next_back() {
            // A third word of one person's name joins the first two.
            Some((_, before)) if before.range.end > other.range.start && is_same_person(before, &other) => {
                before.range.end = range.end;
            }
            _ => drop(chosen.insert(start, Finding::new(range, other.replacement))),
        }
    }
    chosen.into_values().collect()
}

/// Returns `range` without what the `chosen` findings cover of its beginning and its end.
fn uncovered_part(chosen: &BTreeMap<usize, Finding>, mut range: Range<usize>) -> Range<usize> {
    if let Some((_, before)) = chosen.range(..=range.start).next_back() {
        range.start = before.range.end.clamp(range.start, range.end);
    }
    if let Some((_, after)) = chosen
        .range(range.clone())
        .next_back()
        .filter(|(_, after)| after.range.end >= range.end)
    {
        range.end = after.range.start;
    }
    range
}

/// Returns where those of the sorted `findings` begin that stand right beside another part of the same person's name.
pub(crate) fn continued_names(text: &str, findings: &[Finding]) -> BTreeSet<usize> {
    let pairs = findings.iter().zip(findings.iter().skip(1));
    let neighbours = pairs.filter(|(first, second)| {
        is_same_person(first, second) && matches!(text.get(first.range.end..second.range.start), Some(" " | ", "))
    });
    neighbours
        .flat_map(|(first, second)| [first.range.start, second.range.start])
        .collect()
}

fn is_same_person(first: &Finding, second: &Finding) -> bool {
    match (&first.replacement, &second.replacement) {
        (Replacement::Field(_, Some(first)), Replacement::Field(_, Some(second))) => first.token() == second.token(),
        _ => false,
    }
}

/// Splits the `range` of a name whose parts may be in several fields, so that the syntax between them stays.
pub(crate) fn split_at_fields(text: &str, range: Range<usize>) -> Vec<Range<usize>> {
    static BOUNDARY: LazyLock<Regex> = LazyLock::new(|| crate::compile(&format!(r"{FIELD_BOUNDARY}|\t|\r?\n|\b,\b")));
    let (mut parts, mut start) = (Vec::new(), range.start);
    for boundary in BOUNDARY.find_iter(&text[range.clone()]) {
        parts.push(start..range.start + boundary.start());
        start = range.start + boundary.end();
    }
    parts.push(start..range.end);
    parts
}

/// Removes the `names` in `text` that read as a negation, such as the first word of "No allergies".
pub(crate) fn remove_negations(text: &str, names: &mut Vec<Finding>) {
    let negations = names.iter().filter(|found| is_negation(text, found.range.clone()));
    let negations: HashSet<usize> = negations.map(|found| found.range.start).collect();
    // Beside the first name, the word is the surname.
    let others = names
        .iter()
        .filter(|found| !negations.is_empty() && !negations.contains(&found.range.start));
    let gaps: HashSet<usize> = others
        .flat_map(|found| [found.range.start.wrapping_sub(1), found.range.end])
        .collect();
    let is_beside_name = |range: &Range<usize>| {
        let mut sides = [range.start.wrapping_sub(1), range.end].into_iter();
        text[range.clone()].starts_with(char::is_uppercase)
            && sides.any(|gap| gaps.contains(&gap) && matches!(text.as_bytes().get(gap), Some(b' ' | b'-')))
    };
    names.retain(|found| !negations.contains(&found.range.start) || is_beside_name(&found.range));
}

/// Keeps only the `initials` in front of one of the `names`, unlike the letter of hepatitis B.
pub(crate) fn retain_initials_of(text: &str, names: &[Finding], initials: &mut Vec<Finding>) {
    let starts: HashSet<usize> = names.iter().map(|name| name.range.start).collect();
    initials.retain(|initial| {
        let rest = &text[initial.range.end..];
        let rest = rest.strip_prefix('.').unwrap_or(rest);
        starts.contains(&(text.len() - rest.strip_prefix(' ').unwrap_or(rest).len()))
    });
}
