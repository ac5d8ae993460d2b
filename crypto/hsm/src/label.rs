//! Labels of keys. Their grammar ensures that a label is a safe file name and that every token tool shows it unchanged.

use std::fmt;

use thiserror::Error;

use crate::limits::KEY_LABEL_BYTES_MAX;

/// The name of one key in an HSM token or other root of trust. It has 1 to 64 characters from `a–z`, `0–9`, `-`, `_`
/// and `.`, and starts with a letter or digit.
///
/// ```
/// use symbolon_hsm::KeyLabel;
/// assert_eq!(KeyLabel::new("wrapping.7")?.as_str(), "wrapping.7");
/// assert!(KeyLabel::new("../identity").is_err());
/// # Ok::<(), symbolon_hsm::BadLabel>(())
/// ```
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct KeyLabel(String);

/// The reason why a string is not a valid [`KeyLabel`].
#[derive(Debug, Clone, PartialEq, Eq, Error)]
pub enum BadLabel {
    /// The label is empty.
    #[error("a key label is empty")]
    Empty,
    /// The label is longer than [`KEY_LABEL_BYTES_MAX`].
    #[error("a key label has {found} bytes; at most {KEY_LABEL_BYTES_MAX} are allowed")]
    TooLong {
        /// The label's length in bytes.
        found: usize,
    },
    /// The label has a character that is not allowed, or starts with a punctuation mark.
    #[error("a key label must not contain {character:?} at position {position}")]
    Character {
        /// The character that is not allowed.
        character: char,
        /// The character's byte offset.
        position: usize,
    },
}

impl KeyLabel {
    /// Creates a key label after checking its length and characters.
    ///
    /// # Errors
    /// [`BadLabel`], naming the first defect.
    pub fn new(label: impl Into<String>) -> Result<Self, BadLabel> {
        let label = label.into();
        if label.is_empty() {
            return Err(BadLabel::Empty);
        }
        if label.len() > KEY_LABEL_BYTES_MAX {
            return Err(BadLabel::TooLong { found: label.len() });
        }
        for (position, character) in label.char_indices() {
            let is_alphanumeric = character.is_ascii_lowercase() || character.is_ascii_digit();
            let is_punctuation = matches!(character, '-' | '_' | '.');
            if !(is_alphanumeric || is_punctuation && position > 0) {
                return Err(BadLabel::Character { character, position });
            }
        }
        Ok(Self(label))
    }

    /// Returns the label.
    #[must_use]
    pub fn as_str(&self) -> &str {
        &self.0
    }
}

impl fmt::Display for KeyLabel {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_empty_label_is_refused() {
        assert_eq!(KeyLabel::new(""), Err(BadLabel::Empty));
    }

    #[test]
    fn a_label_longer_than_the_limit_is_refused() {
        assert!(KeyLabel::new("a".repeat(KEY_LABEL_BYTES_MAX)).is_ok());
        assert_eq!(KeyLabel::new("a".repeat(65)), Err(BadLabel::TooLong { found: 65 }));
    }

    #[test]
    fn a_label_that_would_leave_its_folder_is_refused() {
        for label in ["..", ".hidden", "a/b", "a\\b", "a\0b"] {
            assert!(
                matches!(KeyLabel::new(label), Err(BadLabel::Character { .. })),
                "{label:?}"
            );
        }
    }

    #[test]
    fn upper_case_and_look_alikes_are_refused() {
        assert_eq!(
            KeyLabel::new("aBc"),
            Err(BadLabel::Character {
                character: 'B',
                position: 1
            })
        );
        assert_eq!(
            KeyLabel::new("p\u{430}"),
            Err(BadLabel::Character {
                character: '\u{430}',
                position: 1
            })
        );
    }
}
