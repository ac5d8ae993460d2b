//! The secrets and folders in one folder.

use maud::{Html, html};
use symbolon_monitor::Error;
use symbolon_monitor::command::Command;
use symbolon_wire::path::Path;
use symbolon_wire::v1::ListReply;

use crate::layout::{Page, Section};
use crate::text;
use crate::urls::Url;
use crate::view::{View, unavailable};
use crate::widgets::{card, icon, inner, sentence, text_field};

/// The number of names on one page.
const NAMES_PER_PAGE: u32 = 300;

/// Renders a path in which each folder is a link.
pub(super) fn breadcrumbs(path: &str) -> Html {
    let Ok(path) = Path::parse(path) else {
        return html! { (text::short(path)) };
    };
    html! {
        a.quiet href="/secrets" { "Secrets" } span.quiet { " / " }
        @for folder in path.folders() {
            a.quiet href=(Url::folder(folder)) { (folder.rsplit('/').next().unwrap_or(folder)) } span.quiet { " / " }
        }
        (path.split().1)
    }
}

pub(crate) async fn page(view: &View<'_>) -> Page {
    let folder = view.url.get("folder").trim().trim_matches('/');
    let content = if !view.is_whole_page() {
        html! {}
    } else if let (Err(error), false) = (Path::parse(folder), folder.is_empty()) {
        sentence(html! { (text::quote(folder)) " is not a valid path: " (text::message(&error.to_string())) "." })
    } else {
        match view
            .fetch(view.cluster.list(folder, view.url.get("after"), NAMES_PER_PAGE))
            .await
        {
            Ok(listing) => names(view, folder, &listing),
            Err(error) => failure(&error),
        }
    };
    let body = html! {
        form.card.filters action="/find" {
            (text_field(&Url::default(), "q", "Go to a folder or secret", "prod/stripe"))
            button { "Go" }
        }
        (card("Contents", "", content))
    };
    match folder {
        "" => Page::new(Section::Secrets, "Secrets", body).without_updates(),
        folder => Page {
            heading: breadcrumbs(folder),
            ..Page::new(Section::Secrets, folder, body).without_updates()
        },
    }
}

fn failure(error: &Error) -> Html {
    inner(html! {
        p { (unavailable("this folder", "list", error)) }
        @if error.code == symbolon_wire::Code::Denied {
            p { "If you have access to another folder or to one secret, enter its path above." }
        }
    })
}

/// Renders links to secrets and folders, each given as its path and its label. A folder's path ends with a slash.
pub(super) fn path_list<'a>(paths: impl Iterator<Item = (String, &'a str)>) -> Html {
    html! {
        ul.paths {
            @for (path, label) in paths {
                li {
                    @if path.ends_with('/') {
                        a.path href=(Url::folder(&path)) { (icon("folder")) (text::short(label.trim_end_matches('/'))) "/" }
                    } @else {
                        a.path href=(Url::secret(&path)) { (icon("secrets")) (text::short(label)) }
                    }
                }
            }
        }
    }
}

fn names(view: &View<'_>, folder: &str, listing: &ListReply) -> Html {
    let prefix = if folder.is_empty() {
        String::new()
    } else {
        format!("{folder}/")
    };
    let is_first_page = view.url.get("after").is_empty();
    let paths = listing.entries.iter().map(|entry| {
        let slash = if entry.folder { "/" } else { "" };
        (format!("{prefix}{}{slash}", entry.name), entry.name.as_str())
    });
    let last = listing.entries.last().filter(|_| listing.more);
    html! {
        @if !listing.entries.is_empty() {
            (path_list(paths))
        } @else if !is_first_page {
            (sentence("There are no further names."))
        } @else if folder.is_empty() {
            (inner(html! { p { "There is no secret yet. Store the first one:" } (view.command(Command::new("put").operand("prod/stripe/key"))) }))
        } @else {
            (sentence(html! { "This folder is empty. " a href=(Url::secret(folder)) { "Open the secret with this path" } }))
        }
        @if last.is_some() || !is_first_page {
            p.foot {
                @if !is_first_page { a href=(Url::folder(folder)) { "First page" } }
                @if let Some(last) = last { a href=(Url::folder(folder).with("after", &last.name)) { "Next" } }
            }
        }
    }
}
