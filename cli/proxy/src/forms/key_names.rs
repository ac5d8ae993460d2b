//! The words with which the names of keys end, for all code that recognizes a key by its name.
//!
//! Scanning ([`may_mean_key`]), masking ([`may_need_masking`]) and the check of variables (`means_key`) all use the
//! words for passwords. For every other word, its `Hint` says which of the three use it.

/// The words that mark a name as that of a password. A password's value may look like anything.
pub(crate) const PASSWORD_WORDS: [&str; 5] = ["password", "passwd", "passphrase", "pass", "pwd"];

/// The conditions under which a word at the end of a name marks the value as a key.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Hint {
    /// The value is a key, even if the word is the end of a longer one (`GHTOKEN`). Scanning, masking and the check of
    /// variables all use such words.
    Suffix,
    /// The value is a key if the word is separate (`API_KEY`, but not `HOTKEY`). Scanning, masking and the check of
    /// variables all use such words.
    Word,
    /// The value is a key only if it also looks random. Only scanning and masking use such words.
    Weak,
    /// The value is hidden in a command's output, but is not reported as a key. Only masking uses such words.
    MaskOnly,
}

/// The words that mark a name as that of a key other than a password, each with the condition under which it does.
pub(crate) const KEY_WORDS: [(&str, Hint); 14] = [
    ("apikey", Hint::Suffix),
    ("bearer", Hint::Suffix),
    ("credentials", Hint::Suffix),
    ("secret", Hint::Suffix),
    ("token", Hint::Suffix),
    ("webhook", Hint::Suffix),
    ("credential", Hint::Word),
    ("key", Hint::Word),
    ("pat", Hint::Word),
    ("auth", Hint::Weak),
    ("clientkeydata", Hint::Weak),
    ("salt", Hint::Weak),
    ("secretkeybase", Hint::Weak),
    ("pin", Hint::MaskOnly),
];

/// Returns whether a word, in lower case, ends like the name of a password or another key.
#[must_use]
pub fn may_mean_key(word: &str) -> bool {
    let scan_words = KEY_WORDS.iter().filter(|(_, hint)| *hint != Hint::MaskOnly);
    let mut key_words = scan_words.map(|(key_word, _)| *key_word).chain(PASSWORD_WORDS);
    key_words.any(|key_word| word.ends_with(key_word) && (key_word != "pat" || word == key_word))
}

/// Returns whether a word, in lower case, ends like the name of a value that is masked in a command's output.
#[must_use]
pub fn may_need_masking(word: &str) -> bool {
    let is_match = |(key_word, hint): &(&str, Hint)| *hint == Hint::MaskOnly && word.ends_with(key_word);
    may_mean_key(word) || KEY_WORDS.iter().any(is_match)
}

/// Returns whether the last word of a name, in lower case, marks the value as a key regardless of how the value looks.
pub(crate) fn means_key(last_word: &str) -> bool {
    let is_match = |(word, hint): &(&str, Hint)| match hint {
        Hint::Suffix => last_word.ends_with(word),
        Hint::Word => last_word == *word,
        Hint::Weak | Hint::MaskOnly => false,
    };
    // `pass` and `pwd` also end other words.
    let is_password = |word: &&str| last_word == *word || word.len() > 4 && last_word.ends_with(word);
    KEY_WORDS.iter().any(is_match) || PASSWORD_WORDS.iter().any(is_password)
}
