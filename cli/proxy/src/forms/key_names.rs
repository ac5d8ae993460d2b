//! The words with which the names of keys end, for all code that recognizes a key by its name.

/// Words for passwords, which may look like any value.
pub(crate) const PASSWORDS: [&str; 5] = ["password", "passwd", "passphrase", "pass", "pwd"];

/// The conditions under which a word at the end of a name marks the value as a key.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Hint {
    /// The value is a key, even if the word is the end of a longer one (`GHTOKEN`).
    Suffix,
    /// The value is a key if the word is separate (`API_KEY`, but not `HOTKEY`).
    Word,
    /// The value is a key only if it also looks random.
    Weak,
}

/// Words for keys other than passwords.
pub(crate) const KEYS: [(&str, Hint); 13] = [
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
];

/// Returns whether a word, in lower case, ends like the name of a password or another key.
#[must_use]
pub fn may_mean_key(word: &str) -> bool {
    let mut key_words = KEYS.iter().map(|(key_word, _)| *key_word).chain(PASSWORDS);
    key_words.any(|key_word| word.ends_with(key_word) && (key_word != "pat" || word == key_word))
}

/// Returns whether the last word of a name, in lower case, says that its value is a key, whatever that looks like.
pub(crate) fn means_key(last: &str) -> bool {
    let fits = |(word, hint): &(&str, Hint)| match hint {
        Hint::Suffix => last.ends_with(word),
        Hint::Word => last == *word,
        Hint::Weak => false,
    };
    // `pass` and `pwd` also end other words.
    let is_password = |word: &&str| last == *word || word.len() > 4 && last.ends_with(word);
    KEYS.iter().any(fits) || PASSWORDS.iter().any(is_password)
}
