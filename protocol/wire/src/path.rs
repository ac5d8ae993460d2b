//! One grammar for every name: secrets' paths, folders, and the path part of a SPIFFE ID.
//!
//! ```text
//! path    = segment *( "/" segment )           at most 512 bytes and 16 segments
//! segment = 1*64( a-z / 0-9 / "-" / "_" / "." )  neither "." nor ".."
//! spiffe  = "spiffe://" segment "/" path
//! ```
//!
//! Each name has only one spelling, because there is no upper case, no percent-encoding and no Unicode. Known attacks
//! on other systems (a `..` past a deny rule, LIST with a trailing slash, names that differ in case) all need a second
//! spelling.

use crate::limits::{PATH_BYTES_MAX, PATH_SEGMENTS_MAX, SEGMENT_BYTES_MAX};
use std::fmt;
use unicode_normalization::UnicodeNormalization;

/// The reason why a path or name is invalid. Messages give the position and, where it is clear, what to write instead.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum BadPath {
    /// The path has no characters.
    #[error("the path is empty")]
    Empty,
    /// The path has more than 512 bytes.
    #[error("the path has {bytes} bytes; at most {PATH_BYTES_MAX} are allowed")]
    TooLong {
        /// The path's length in bytes.
        bytes: usize,
    },
    /// The path has more than 16 segments.
    #[error("the path is {depth} or more segments deep; at most {PATH_SEGMENTS_MAX} are allowed")]
    TooDeep {
        /// The number of segments at which counting stopped.
        depth: usize,
    },
    /// One segment has more than 64 bytes.
    #[error("segment {segment} has {bytes} bytes; at most {SEGMENT_BYTES_MAX} are allowed")]
    SegmentTooLong {
        /// The segment's position, starting at 1.
        segment: usize,
        /// The segment's length in bytes.
        bytes: usize,
    },
    /// The path contains `//`, or has a slash at either end.
    #[error("segment {segment} is empty: no '//' and no '/' at either end")]
    EmptySegment {
        /// The segment's position, starting at 1.
        segment: usize,
    },
    /// A segment is `.` or `..`.
    #[error("segment {segment} is '{dots}', which other systems read as a step")]
    DotSegment {
        /// The segment's position, starting at 1.
        segment: usize,
        /// The offending segment: `.` or `..`.
        dots: &'static str,
    },
    /// The path contains an upper-case letter, `A`–`Z`.
    #[error("character {position} is the capital '{found}'; paths are lower case (write '{instead}')")]
    Capital {
        /// The character's position, starting at 1.
        position: usize,
        /// The upper-case letter in the path.
        found: char,
        /// The lower-case letter to write instead.
        instead: char,
    },
    /// The path contains a percent sign, as in `%2e`.
    #[error("character {position} is '%': paths are never percent-encoded")]
    Percent {
        /// The character's position, starting at 1.
        position: usize,
    },
    /// The path contains a control character.
    #[error("character {position} is the control character U+{code:04X}")]
    Control {
        /// The character's position, starting at 1.
        position: usize,
        /// The character's Unicode code point.
        code: u32,
    },
    /// The path contains a non-ASCII character. `looks_like` is set if it imitates an allowed one.
    #[error("character {position} (U+{code:04X}) is not ASCII{}", looks_like.map(|c| format!("; it only looks like '{c}'")).unwrap_or_default())]
    NotAscii {
        /// The character's position, starting at 1.
        position: usize,
        /// The character's Unicode code point.
        code: u32,
        /// The ASCII character that the rejected character resembles, if any.
        looks_like: Option<char>,
    },
    /// The path contains an ASCII character that is not allowed, and that no other variant covers.
    #[error("character {position} is '{found}'; allowed are a-z 0-9 - _ . and / between segments")]
    NotAllowed {
        /// The character's position, starting at 1.
        position: usize,
        /// The character that is not allowed.
        found: char,
    },
    /// The name is not a SPIFFE ID: it does not start with `spiffe://`, or has a trust domain but no path.
    #[error("a name is a SPIFFE ID: spiffe://trust-domain/path")]
    NotSpiffe,
}

impl BadPath {
    /// Shifts the error's character position, for a path that follows `before` characters in a longer text.
    #[must_use]
    pub fn after(mut self, before: usize) -> Self {
        match &mut self {
            Self::Capital { position, .. }
            | Self::Percent { position }
            | Self::Control { position, .. }
            | Self::NotAscii { position, .. }
            | Self::NotAllowed { position, .. } => *position += before,
            _ => {}
        }
        self
    }
}

/// A validated path of a secret or folder. It consists of segments of `a-z`, `0-9`, `-`, `_` and `.`, separated by
/// single slashes.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Path(String);

impl Path {
    /// Validates `text` as the path of a secret or folder. The cost is bounded, because the length is checked first.
    pub fn parse(text: &str) -> Result<Self, BadPath> {
        check_grammar(text)?;
        Ok(Self(text.to_owned()))
    }

    /// Returns the path as a string.
    pub fn as_str(&self) -> &str {
        &self.0
    }

    /// Splits the path into its folder (empty at the root) and its last segment.
    pub fn split(&self) -> (&str, &str) {
        self.0.rsplit_once('/').unwrap_or(("", &self.0))
    }

    /// Returns the folders that contain this path, outermost first: `a/b/c` gives `a` and `a/b`.
    pub fn folders(&self) -> impl Iterator<Item = &str> {
        self.0.match_indices('/').filter_map(|(at, _)| self.0.get(..at))
    }
}

impl fmt::Display for Path {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

impl fmt::Debug for Path {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Path({})", self.0)
    }
}

/// The validated name of a principal: a SPIFFE ID, `spiffe://<trust domain>/<path>`. Its segments follow the same rules
/// as those of a secret's path.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct SpiffeId(String);

impl SpiffeId {
    /// Parses a SPIFFE ID that a user typed. Unlike with `parse`, positions in errors count from the first character of
    /// `text`.
    pub fn parse_typed(text: &str) -> Result<Self, BadPath> {
        Self::parse(text).map_err(|error| error.after("spiffe://".len()))
    }

    /// Parses a SPIFFE ID. Character positions in errors count from the end of the prefix `spiffe://`. That must not
    /// change, because the replicated state records these errors.
    pub fn parse(text: &str) -> Result<Self, BadPath> {
        let rest = text.strip_prefix("spiffe://").ok_or(BadPath::NotSpiffe)?;
        check_grammar(rest)?;
        if !rest.contains('/') {
            return Err(BadPath::NotSpiffe);
        }
        Ok(Self(text.to_owned()))
    }

    /// Returns the SPIFFE ID as a string.
    pub fn as_str(&self) -> &str {
        &self.0
    }
}

impl fmt::Display for SpiffeId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

fn check_grammar(text: &str) -> Result<(), BadPath> {
    if text.is_empty() {
        return Err(BadPath::Empty);
    }
    if text.len() > PATH_BYTES_MAX {
        return Err(BadPath::TooLong { bytes: text.len() });
    }
    for (index, character) in text.chars().enumerate() {
        check_character(index + 1, character)?;
    }
    for (index, segment) in text.split('/').enumerate() {
        let number = index + 1;
        if number > PATH_SEGMENTS_MAX {
            return Err(BadPath::TooDeep { depth: number });
        }
        match segment {
            "" => return Err(BadPath::EmptySegment { segment: number }),
            "." => {
                return Err(BadPath::DotSegment {
                    segment: number,
                    dots: ".",
                });
            }
            ".." => {
                return Err(BadPath::DotSegment {
                    segment: number,
                    dots: "..",
                });
            }
            long if long.len() > SEGMENT_BYTES_MAX => {
                return Err(BadPath::SegmentTooLong {
                    segment: number,
                    bytes: long.len(),
                });
            }
            _ => {}
        }
    }
    Ok(())
}

fn check_character(position: usize, character: char) -> Result<(), BadPath> {
    match character {
        'a'..='z' | '0'..='9' | '-' | '_' | '.' | '/' => Ok(()),
        'A'..='Z' => Err(BadPath::Capital {
            position,
            found: character,
            instead: character.to_ascii_lowercase(),
        }),
        '%' => Err(BadPath::Percent { position }),
        control if control.is_control() => Err(BadPath::Control {
            position,
            code: u32::from(control),
        }),
        ascii if ascii.is_ascii() => Err(BadPath::NotAllowed {
            position,
            found: character,
        }),
        other => Err(BadPath::NotAscii {
            position,
            code: u32::from(other),
            looks_like: ascii_lookalike(other),
        }),
    }
}

/// Returns the ASCII character that `character` imitates, either by compatibility normalisation (full-width forms) or
/// as a common Cyrillic or Greek homoglyph. It is used only for the message; every character outside ASCII is rejected.
fn ascii_lookalike(character: char) -> Option<char> {
    if let Some(first) = character.nfkd().next().filter(char::is_ascii_graphic) {
        return Some(first);
    }
    Some(match character {
        'а' | 'α' => 'a',
        'с' | 'ϲ' => 'c',
        'е' => 'e',
        'і' | 'ι' => 'i',
        'о' | 'ο' => 'o',
        'р' | 'ρ' => 'p',
        'ѕ' => 's',
        'х' | 'χ' => 'x',
        'у' => 'y',
        '∕' | '⁄' => '/',
        _ => return None,
    })
}
