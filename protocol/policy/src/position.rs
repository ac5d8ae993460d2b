//! Positions in source files, to which errors and explanations refer.

use std::fmt;
use std::sync::Arc;

/// A position in a policy source file. It is displayed as `policies/billing.cedar:14:3`.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct SourcePosition {
    /// The name of the source file.
    pub file: Arc<str>,
    /// The line number, starting at 1.
    pub line: u32,
    /// The column in characters, starting at 1.
    pub column: u32,
}

impl fmt::Display for SourcePosition {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}:{}:{}", self.file, self.line, self.column)
    }
}

/// A line index that converts byte offsets in one text to lines and columns.
pub(crate) struct LineIndex<'a> {
    file: Arc<str>,
    text: &'a str,
    /// The byte offset at which each line starts, in ascending order. The list is never empty.
    line_starts: Vec<usize>,
}

impl<'a> LineIndex<'a> {
    pub(crate) fn new(file: &str, text: &'a str) -> Self {
        let starts = std::iter::once(0)
            .chain(text.match_indices('\n').map(|(at, _)| at + 1))
            .collect();
        Self {
            file: Arc::from(file),
            text,
            line_starts: starts,
        }
    }

    pub(crate) fn text(&self) -> &'a str {
        self.text
    }

    pub(crate) fn position(&self, offset: usize) -> SourcePosition {
        let line = self.line_starts.partition_point(|start| *start <= offset);
        let start = line
            .checked_sub(1)
            .and_then(|index| self.line_starts.get(index))
            .copied()
            .unwrap_or(0);
        let preceding_chars = self
            .text
            .get(start..offset)
            .map_or(offset - start, |text| text.chars().count());
        let saturate = |number: usize| u32::try_from(number).unwrap_or(u32::MAX);
        SourcePosition {
            file: Arc::clone(&self.file),
            line: saturate(line),
            column: saturate(preceding_chars + 1),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::LineIndex;

    #[test]
    fn columns_count_characters_and_lines_start_at_one() {
        let lines = LineIndex::new("f", "ab\nπρός x\n");
        assert_eq!(lines.position(0).to_string(), "f:1:1");
        assert_eq!(lines.position(2).to_string(), "f:1:3");
        assert_eq!(lines.position(3).to_string(), "f:2:1");
        assert_eq!(lines.position("ab\nπρός ".len()).to_string(), "f:2:6");
        assert_eq!(lines.position(1_000).line, 3);
    }
}
