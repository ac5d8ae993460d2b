//! The building blocks of pages: cards, tables, labels and links between the pages of a long list.

use maud::{Html, Output, ToHtml, html};
use symbolon_monitor::text::with_thousands_separators;

use crate::urls::Url;

/// The number of rows on one page of a long list.
pub(crate) const PAGE_ROWS: usize = 100;

/// The colour of a label. It only repeats what the label's word says.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Tone {
    Good,
    Bad,
    Warning,
    Info,
    Quiet,
}

impl ToHtml for Tone {
    fn append_html_to(&self, output: &mut Output) {
        output.push(match self {
            Self::Good => "good",
            Self::Bad => "bad",
            Self::Warning => "warning",
            Self::Info => "info",
            Self::Quiet => "quiet",
        });
    }
}

/// A state's name, with its colour.
pub(crate) type Label = (&'static str, Tone);

pub(crate) fn pill((word, tone): (&str, Tone)) -> Html {
    html! { span class={ "pill " (tone) } { (word) } }
}

pub(crate) fn icon(name: &str) -> Html {
    html! { svg.icon aria-hidden="true" { use href={ "#icon-" (name) } {} } }
}

pub(crate) fn number(number: impl TryInto<u64>) -> String {
    with_thousands_separators(number.try_into().unwrap_or(u64::MAX))
}

/// Renders a card. `aside` stands to the right of its title.
pub(crate) fn card(title: &str, aside: impl ToHtml, body: Html) -> Html {
    html! { section.card { div.head { h2 { (title) } (aside) } (body) } }
}

/// Renders a card's padded content, such as a sentence and a command.
pub(crate) fn inner(content: Html) -> Html {
    html! { div.inner { (content) } }
}

/// Renders a card's content that consists of one sentence.
pub(crate) fn sentence(text: impl ToHtml) -> Html {
    inner(html! { p { (text) } })
}

/// Renders a message about something that is missing or wrong.
pub(crate) fn notice(tone: Tone, title: &str, text: impl ToHtml) -> Html {
    html! { p.notice { b class=(tone) { (title) } " " (text) } }
}

/// Renders a table that scrolls sideways on a narrow screen.
pub(crate) fn table(label: &str, headers: Html, rows: Html) -> Html {
    html! {
        div.scroll tabindex="0" role="region" aria-label={ "Table: " (label) } {
            table { thead { tr { (headers) } } tbody { (rows) } }
        }
    }
}

/// Marks a part of a page that the script keeps up to date. `id` must be unique on the page.
pub(crate) fn live(id: &str, content: Html) -> Html {
    html! { div.live id=(id) data-live { (content) } }
}

/// Returns the rows on the page that the parameter `name` selects, and the links to the neighbouring pages. A page
/// beyond the end shows the last one, because a list may shrink while it is open.
pub(crate) fn paginate<'a, T>(rows: &'a [T], url: &Url, name: &str) -> (&'a [T], Html) {
    let page_count = rows.len().div_ceil(PAGE_ROWS).max(1);
    let page = url.get(name).parse::<usize>().unwrap_or(1).clamp(1, page_count);
    let start = (page - 1) * PAGE_ROWS;
    let end = rows.len().min(start + PAGE_ROWS);
    let links = html! {
        @if page_count > 1 {
            p.foot {
                small { (number(start + 1)) " to " (number(end)) " of " (number(rows.len())) }
                @if page > 1 { a href=(url.clone().with(name, page - 1)) { "Previous" } }
                @if page < page_count { a href=(url.clone().with(name, page + 1)) { "Next" } }
            }
        }
    };
    (rows.get(start..end).unwrap_or_default(), links)
}

/// Renders a labelled text field with the value that the parameter `name` has in `url`.
pub(crate) fn text_field(url: &Url, name: &str, label: &str, placeholder: &str) -> Html {
    html! {
        label { (label) input name=(name) value=(url.get(name)) placeholder=(placeholder) spellcheck="false"; }
    }
}

/// Renders a labelled list of choices, each with a value and a text. The first is the default.
pub(crate) fn select_field(url: &Url, name: &str, label: &str, choices: &[(&str, &str)]) -> Html {
    let current = url.get(name);
    html! {
        label {
            (label)
            select name=(name) {
                @for (value, text) in choices { option value=(value) selected[*value == current] { (text) } }
                @if !current.is_empty() && choices.iter().all(|(value, _)| *value != current) {
                    option value=(current) selected { (crate::text::short(current)) }
                }
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pages_cover_each_row_once_and_keep_the_filters() {
        let rows: Vec<usize> = (0..250).collect();
        let page = |number: &str| {
            paginate(
                &rows,
                &Url::new("/agents").with("q", "bot").with("page", number),
                "page",
            )
        };
        assert_eq!([page("").0, page("2").0, page("3").0].concat(), rows);
        assert!(page("2").1.into_string().contains("/agents?page=3&amp;q=bot"));
        assert_eq!(page("99").0, page("3").0);
        assert_eq!(page("-1").0, page("0").0);
    }
}
