//! Escapes revealed values for HTML, XML and Markdown.

use std::ops::Range;
use std::sync::LazyLock;

use pulldown_cmark::{Event, Options, Parser, Tag};
use regex::{Captures, Regex};

/// A language in which some characters of a value would be syntax.
#[derive(Clone, Copy)]
pub enum Markup {
    /// HTML.
    Html,
    /// XML.
    Xml,
    /// Markdown, with tables.
    Markdown,
}

impl Markup {
    /// Returns the parts of `text` in which escapes are not understood: scripts, event handlers, CDATA and Markdown's code.
    pub(crate) fn literal_parts(self, text: &str) -> Vec<Range<usize>> {
        static HTML: LazyLock<Regex> = LazyLock::new(|| {
            crate::compile(
                r#"(?is)<script(\s[^>]*)?>.*?</script|\son(?:(?:dbl)?click|change|input|submit|load|focus|blur|error|(?:mouse|key|pointer|touch)[a-z]+)\s*=\s*(?:"[^"<>]*"|'[^'<>]*')|\s(?:srcdoc\s*=\s*(?:"[^"]*"|'[^']*')|href\s*=\s*(?:"javascript:[^"]*"|'javascript:[^']*'))"#,
            )
        });
        static XML: LazyLock<Regex> = LazyLock::new(|| crate::compile(r"(?s)<!\[CDATA\[.*?\]\]>"));
        let part = match self {
            Self::Html => &HTML,
            Self::Xml => &XML,
            Self::Markdown => return code_in_markdown(text),
        };
        // A script of such a type has HTML.
        let is_template = |attributes: &str| attributes.contains("template") || attributes.contains("text/html");
        let parts = part.captures_iter(text);
        let parts = parts.filter(|part| !part.get(1).is_some_and(|attributes| is_template(attributes.as_str())));
        parts.filter_map(|part| Some(part.get(0)?.range())).collect()
    }

    /// Returns `value` in a form that cannot end the literal `part` of `text` in which it stands.
    pub(crate) fn escape_in(self, text: &str, part: Range<usize>, value: &str) -> String {
        match self {
            Self::Xml => without_control_characters(value).replace("]]>", "]]]]><![CDATA[>"),
            // This attribute has a document of its own.
            Self::Html
                if text[part.clone()]
                    .trim_start()
                    .get(..6)
                    .is_some_and(|name| name.eq_ignore_ascii_case("srcdoc")) =>
            {
                self.escape(&self.escape(value))
            }
            Self::Html => {
                // These escapes hold in JSON, and in each kind of JavaScript's strings.
                let escape = |sign: char| match sign.is_control() || "\"'`\\<>&$".contains(sign) {
                    true => format!("\\u{:04x}", u32::from(sign)),
                    false => sign.to_string(),
                };
                value.chars().map(escape).collect()
            }
            Self::Markdown => {
                let line = || text[..part.start].rsplit('\n').next().unwrap_or_default();
                let is_in_table = value.contains('|') && line().contains('|');
                let value = value.replace('`', "'").replace('\r', "").replace('\n', " ");
                if is_in_table { value.replace('|', "\\|") } else { value }
            }
        }
    }

    /// Returns an escaped `value` with nothing but ASCII. `is_literal` says whether it is in one of the literal parts.
    pub(crate) fn in_ascii(self, value: &str, is_literal: bool) -> String {
        let escape = |sign: char| match self {
            Self::Html if !sign.is_ascii() && is_literal => {
                let units = sign.encode_utf16(&mut [0; 2]).to_vec();
                units.iter().map(|unit| format!("\\u{unit:04x}")).collect()
            }
            Self::Xml if !sign.is_ascii() && is_literal => format!("]]>&#{};<![CDATA[", u32::from(sign)),
            Self::Html | Self::Xml if !sign.is_ascii() => format!("&#{};", u32::from(sign)),
            _ => sign.to_string(),
        };
        value.chars().map(escape).collect()
    }

    /// Returns `value` as it must be written after the text `before` it, which may begin the value of an attribute.
    pub(crate) fn escape_after(self, before: &str, value: &str) -> String {
        let value = self.escape(value);
        // XML turns these into spaces, and in HTML they end a value without quotation marks.
        let is_lost = |sign: char| match self {
            Self::Xml => "\t\r\n".contains(sign) && (before.ends_with("=\"") || before.ends_with("='")),
            Self::Html => sign.is_ascii_whitespace() && before.ends_with('='),
            Self::Markdown => false,
        };
        let escape = |sign: char| match is_lost(sign) {
            true => format!("&#{};", u32::from(sign)),
            false => sign.to_string(),
        };
        value.chars().map(escape).collect()
    }

    /// Returns `value` as text in this language.
    fn escape(self, value: &str) -> String {
        let escapes: &[(&str, &str)] = match self {
            Self::Html | Self::Xml => &[
                ("&", "&amp;"),
                ("<", "&lt;"),
                (">", "&gt;"),
                ("\"", "&quot;"),
                ("'", "&#39;"),
            ],
            // A line break would end the row of a table.
            Self::Markdown => &[
                ("\\", "\\\\"),
                ("|", "\\|"),
                // In a block of HTML, a backslash escapes nothing.
                ("<", "&lt;"),
                ("\"", "&quot;"),
                ("[", "\\["),
                ("]", "\\]"),
                ("*", "\\*"),
                ("`", "\\`"),
                ("~", "\\~"),
                ("^", "\\^"),
                ("\r", ""),
                ("\n", "<br>"),
            ],
        };
        let replace = |text: String, (sign, escape): &(&str, &str)| text.replace(sign, escape);
        let value = without_control_characters(value);
        match self {
            Self::Markdown => with_escaped_underscores(&escapes.iter().fold(without_block_markers(&value), replace)),
            Self::Html => escapes.iter().fold(value, replace),
            // A comment must not have two hyphens in a row.
            Self::Xml => escapes.iter().fold(value, replace).replace("--", "-&#45;"),
        }
    }
}

fn code_in_markdown(text: &str) -> Vec<Range<usize>> {
    // MkDocs indents the paragraphs of an admonition, which other programs take for code.
    let has_admonitions = text
        .lines()
        .any(|line| line.starts_with("!!! ") || line.starts_with("???"));
    let is_code = |event: &Event<'_>| match event {
        Event::Start(Tag::CodeBlock(kind)) => kind.is_fenced() || !has_admonitions,
        event => matches!(event, Event::Code(_)),
    };
    let events = Parser::new_ext(text, Options::ENABLE_TABLES | Options::ENABLE_FOOTNOTES).into_offset_iter();
    events
        .filter(|(event, _)| is_code(event))
        .map(|(_, range)| range)
        .collect()
}

/// Returns `value` with entities for the signs that Markdown would take for an entity, or at the start of a line for a
/// list, a heading or a quotation.
fn without_block_markers(value: &str) -> String {
    static MARKER: LazyLock<Regex> = LazyLock::new(|| crate::compile(r"^([0-9]{0,9})([-+.)] |#|>)|&#?\w+;"));
    let escape = |parts: &Captures<'_>| {
        let number = parts.get(1).map_or("", |number| number.as_str());
        let mut signs = parts[0][number.len()..].chars();
        format!("{number}&#{};{}", signs.next().map_or(0, u32::from), signs.as_str())
    };
    MARKER.replace_all(value, escape).into_owned()
}

/// Returns `value` with spaces in place of the characters that XML forbids.
fn without_control_characters(value: &str) -> String {
    value.replace(|sign: char| sign < ' ' && !"\t\r\n".contains(sign), " ")
}

/// Escapes the underscores that Markdown could take for emphasis. One inside a word stays, because that may be in a link.
fn with_escaped_underscores(text: &str) -> String {
    static AT_EDGE: LazyLock<Regex> = LazyLock::new(|| crate::compile(r"\b_+|_+\b"));
    AT_EDGE
        .replace_all(text, |parts: &Captures<'_>| "\\_".repeat(parts[0].len()))
        .into_owned()
}

/// Returns whether `text`, which is HTML or XML, has only ASCII and declares an encoding other than UTF-8.
pub(crate) fn declares_other_encoding(text: &str) -> bool {
    static DECLARATION: LazyLock<Regex> =
        LazyLock::new(|| crate::compile(r#"(?i)<(?:\?xml|meta)\s[^>]*(?:encoding|charset)\s*=\s*["']?([\w-]+)"#));
    let name = DECLARATION.captures(text).and_then(|parts| parts.get(1));
    text.is_ascii() && name.is_some_and(|name| !name.as_str().to_ascii_lowercase().starts_with("utf"))
}
