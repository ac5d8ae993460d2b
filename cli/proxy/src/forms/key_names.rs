//! The words with which the names of keys end, for all code that recognizes a key by its name.
//!
//! Scanning ([`may_mean_key`]), masking ([`may_need_masking`]) and the check of variables (`means_key`) all use the
//! words for passwords. For every other word, its `Hint` says which of them use it.

/// Words for passwords, which may look like any value.
pub(crate) const PASSWORDS: [&str; 5] = ["password", "passwd", "passphrase", "pass", "pwd"];

/// The conditions under which a word at the end of a name marks the value as a key.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Hint {
    /// The value is a key, even if the word is the end of a longer one (`GHTOKEN`). All three use it.
    Suffix,
    /// The value is a key if the word is separate (`API_KEY`, but not `HOTKEY`). All three use it.
    Word,
    /// The value is a key only if it also looks random. Only scanning and masking use it.
    Weak,
    /// The value is hidden in a command's output, but is not reported as a key. Only masking uses it.
    MaskOnly,
}

/// Words for keys other than passwords.
pub(crate) const KEYS: [(&str, Hint); 14] = [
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
    let scanned = KEYS.iter().filter(|(_, hint)| *hint != Hint::MaskOnly);
    let mut key_words = scanned.map(|(key_word, _)| *key_word).chain(PASSWORDS);
    key_words.any(|key_word| word.ends_with(key_word) && (key_word != "pat" || word == key_word))
}

/// Returns whether a word, in lower case, ends like the name of a value that is masked in a command's output.
#[must_use]
pub fn may_need_masking(word: &str) -> bool {
    let fits = |(key_word, hint): &(&str, Hint)| *hint == Hint::MaskOnly && word.ends_with(key_word);
    may_mean_key(word) || KEYS.iter().any(fits)
}

/// Returns whether the last word of a name, in lower case, says that its value is a key, whatever that looks like.
pub(crate) fn means_key(last: &str) -> bool {
    let fits = |(word, hint): &(&str, Hint)| match hint {
        Hint::Suffix => last.ends_with(word),
        Hint::Word => last == *word,
        Hint::Weak | Hint::MaskOnly => false,
    };
    // `pass` and `pwd` also end other words.
    let is_password = |word: &&str| last == *word || word.len() > 4 && last.ends_with(word);
    KEYS.iter().any(fits) || PASSWORDS.iter().any(is_password)
}
