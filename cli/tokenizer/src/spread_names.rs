//! Finds the words that may be a first name and a surname in two fields of a listing, whatever its syntax is.

use std::ops::Range;
use std::sync::LazyLock;

use regex::Regex;

/// The words that stand between two such fields.
const LABEL_WORDS: &str = "and cell family field first firstname fname forename given givenname familyname key label last lastname \
                           lname middle middlename name nan nil none null patient str string surname text undefined value";
/// The length beyond which two words are not from neighbouring fields.
const GAP_BYTES_MAX: usize = 400;

/// Returns each two words of `text` between which are only labels, tags, line numbers and punctuation, with at least one tag
/// or one label of a name.
pub(crate) fn neighbouring_values(text: &str) -> impl Iterator<Item = [Range<usize>; 2]> {
    // A tag, the file's name before a line of grep, or a word.
    static PART: LazyLock<Regex> = LazyLock::new(|| {
        crate::compile(
            r"</?[a-zA-Z][^<>]{0,300}>|(?m:^)[!-9;-~]{1,200}[:-][0-9]{1,7}[:-]|\p{L}[\p{L}\p{M}]*(?:['’-]\p{Lu}[\p{L}\p{M}]*)*",
        )
    });
    let may_have_fields = ["name", "Name", "NAME", "</"].iter().any(|part| text.contains(part));
    let (mut previous, mut has_boundary) = (None::<Range<usize>>, false);
    PART.find_iter(if may_have_fields { text } else { "" })
        .filter_map(move |part| {
            let word = part.as_str();
            let is_label = LABEL_WORDS.split(' ').any(|label| label.eq_ignore_ascii_case(word));
            if is_label || word.starts_with('<') || word.ends_with([':', '-']) {
                has_boundary |= word.starts_with('<') || word.to_ascii_lowercase().ends_with("name");
                return None;
            }
            let is_capitalized = !word.starts_with(char::is_lowercase);
            let earlier = std::mem::replace(&mut previous, is_capitalized.then(|| part.range()));
            let is_pair = std::mem::take(&mut has_boundary) && is_capitalized;
            let earlier = earlier.filter(|earlier| is_pair && part.start() - earlier.end <= GAP_BYTES_MAX)?;
            Some([earlier, part.range()])
        })
}

/// Returns each two words of `text` that may be the parts of a name although other fields stand between them: those under
/// labels such as `last_name`, and those in a row that only a number or a date separates.
pub(crate) fn separated_values(text: &str) -> impl Iterator<Item = [Range<usize>; 2]> {
    const WORD: &str = r"(\p{Lu}[\p{L}\p{M}'’-]*)";
    static LABELLED: LazyLock<Regex> = LazyLock::new(|| {
        crate::compile(&format!(
            r"(?i-u:(?:first|given|fore|last|family|sur)[-_ ]?name)[ *`|:=]{{1,8}}{WORD}"
        ))
    });
    static CELLS: LazyLock<Regex> =
        LazyLock::new(|| crate::compile(&format!(r"{WORD}(?: ?[,;|\t] ?[0-9][0-9./-]*){{1,3}} ?[,;|\t] ?{WORD}")));
    let labelled = LABELLED
        .captures_iter(text)
        .filter_map(|parts| Some(parts.get(1)?.range()));
    let mut previous = None;
    let labelled = labelled.filter_map(move |word| Some([previous.replace(word.clone())?, word]));
    let cells = CELLS.captures_iter(text);
    labelled.chain(cells.filter_map(|parts| Some([parts.get(1)?.range(), parts.get(2)?.range()])))
}

/// Returns the first words of the cells at the same position in two lists with labels such as `last_name`, as in a
/// table with a column for each person.
pub(crate) fn values_in_columns(text: &str) -> impl Iterator<Item = [Range<usize>; 2]> {
    static LIST: LazyLock<Regex> = LazyLock::new(|| {
        crate::compile(r"(?i-u:(?:first|given|fore|last|family|sur)[-_ ]?name)((?::(?:\r?\n *- [^\n]*)+)|[^\n]*)")
    });
    static WORD: LazyLock<Regex> = LazyLock::new(|| crate::compile(r"[\p{L}\p{N}][\p{L}\p{M}\p{N}'’-]*"));
    let cells_of = |list: regex::Match<'_>| -> Vec<Range<usize>> {
        let has_separators = list.as_str().contains(['|', ',', ';', '\t', '\n']) || list.as_str().trim().contains("  ");
        let words = WORD
            .find_iter(list.as_str())
            .map(|word| list.start() + word.start()..list.start() + word.end());
        let continues_cell = |word: &Range<usize>| {
            let before = text[list.start()..word.start].strip_suffix(' ');
            has_separators && before.is_some_and(|before| before.ends_with(char::is_alphanumeric))
        };
        words.filter(|word| !continues_cell(word)).collect()
    };
    let lists = LIST
        .captures_iter(text)
        .filter_map(move |parts| Some(cells_of(parts.get(1)?)));
    let mut previous = Vec::new();
    lists.flat_map(move |cells| {
        let earlier = std::mem::replace(&mut previous, cells.clone());
        earlier.into_iter().zip(cells).map(Into::into)
    })
}
