//! Splits the name of a field into its words, so that `ssn` is not found inside `illness_name`.

/// Returns the words of `name` in lower case. Punctuation separates them, and so does a capital after a small letter.
pub fn field_words(name: &str) -> Vec<String> {
    let (mut words, mut previous) = (Vec::<String>::new(), ' ');
    for sign in name.chars() {
        if sign.is_alphanumeric() {
            if !previous.is_alphanumeric() || sign.is_uppercase() && previous.is_lowercase() {
                words.push(String::new());
            }
            words
                .last_mut()
                .into_iter()
                .for_each(|word| word.extend(sign.to_lowercase()));
        }
        previous = sign;
    }
    words
}

/// Returns whether a word of `name` begins or ends with the abbreviation for a social security or a record number.
pub(crate) fn has_id_abbreviation(name: &str) -> bool {
    let is_in = |word: &str| {
        ["ssn", "mrn"]
            .iter()
            .any(|part| word.starts_with(part) || word.ends_with(part))
    };
    field_words(name)
        .iter()
        .any(|word| is_in(word.trim_end_matches(char::is_numeric)))
}

/// Returns whether the name of a `field` ends with `word`, in any case.
pub(crate) fn ends_with_word(field: &str, word: &str) -> bool {
    let end = field.get(field.len().saturating_sub(word.len())..);
    end.is_some_and(|end| end.eq_ignore_ascii_case(word))
}
