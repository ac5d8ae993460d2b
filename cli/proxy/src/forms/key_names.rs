//! The words that show that a variable or setting holds a secret key, such as `token` in `API_TOKEN`.
//!
//! Three checks use them: the scan of files ([`may_mean_key`]), the masking of output ([`may_need_masking`]) and the
//! classification of environment variables (`means_key`). All three use the words for passwords. For every other word,
//! its `Hint` says which checks use it.

/// The words that mark a name as that of a password. A password's value may look like anything.
pub(crate) const PASSWORD_WORDS: [&str; 5] = ["password", "passwd", "passphrase", "pass", "pwd"];

/// How strongly the last word of a variable's name, such as `token` or `salt`, indicates that the value is a secret
/// key.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Hint {
    /// In a variable's name, this word marks the value as a secret, even at the end of a longer word (`TOKEN` in
    /// `GHTOKEN`). Such words apply when scanning files, masking output and classifying environment variables.
    Suffix,
    /// The word marks a value as a credential if it is a separate part of the value's name (`API_KEY`, but not
    /// `HOTKEY`). Such words apply when scanning files, masking output and classifying environment variables.
    Word,
    /// A word in a variable's name that marks the value as a secret key only if the value also looks random. Such words
    /// apply only when scanning files and masking output.
    Weak,
    /// A word in a variable's name that causes the value to be masked in a command's output. The value is not reported
    /// as a secret key.
    MaskOnly,
}

/// The words that show that a variable holds a secret other than a password, such as `token` at the end of its name.
/// Each has the condition under which it counts.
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

/// Returns whether the lower-case `word` ends with a term that suggests a password or another credential, such as an
/// API key.
#[must_use]
pub fn may_mean_key(word: &str) -> bool {
    let scan_words = KEY_WORDS.iter().filter(|(_, hint)| *hint != Hint::MaskOnly);
    let mut key_words = scan_words.map(|(key_word, _)| *key_word).chain(PASSWORD_WORDS);
    key_words.any(|key_word| word.ends_with(key_word) && (key_word != "pat" || word == key_word))
}

/// Returns whether a lower-case word from a variable's name has an ending that suggests a secret. The value of such a
/// variable may have to be masked in a command's output.
#[must_use]
pub fn may_need_masking(word: &str) -> bool {
    let is_match = |(key_word, hint): &(&str, Hint)| *hint == Hint::MaskOnly && word.ends_with(key_word);
    may_mean_key(word) || KEY_WORDS.iter().any(is_match)
}

/// Returns whether the last word of a variable's name marks its value as a secret key, however the value looks.
/// `last_word` must be in lower case.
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
