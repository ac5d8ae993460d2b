//! The list of what needs attention.

use maud::{Html, html};
use symbolon_monitor::attention::{Item, Kind, Part};
use symbolon_wire::Code;

use crate::layout::{Page, Section};
use crate::text;
use crate::view::View;
use crate::widgets::{Label, Tone, card, live, paginate, pill, sentence};

/// Renders the page with all items.
pub(crate) fn page(view: &View<'_>) -> Page {
    let (items, page_links) = paginate(&view.attention_items, &view.url, "page");
    let content = attention_card(view, "All items", items, page_links);
    Page::new(
        Section::Overview,
        "Needs attention",
        live("attention", html! { (content) (coverage(view)) }),
    )
}

/// Renders a card with `items`, and names the checks that could not be made.
pub(super) fn attention_card(view: &View<'_>, title: &str, items: &[Item], footer: Html) -> Html {
    let failures = view.snapshot.failures();
    let (denied, failed): (Vec<_>, Vec<_>) = failures.iter().partition(|(_, error)| error.code == Code::Denied);
    let topics = |failures: &[&(&str, _)]| failures.iter().map(|(topic, _)| *topic).collect::<Vec<_>>().join("; ");
    let is_loading = view.snapshot.nodes.value().is_none();
    let has_commands = items.iter().any(|item| item.command.is_some());
    let body = html! {
        @if !items.is_empty() {
            (list(view, items))
        } @else if is_loading {
            (sentence("Waiting for the nodes to answer."))
        } @else if failures.is_empty() {
            (sentence("Nothing needs attention."))
        } @else {
            (sentence("Nothing needs attention, as far as it could be checked."))
        }
        (footer)
        @if !denied.is_empty() {
            p.foot { small { "Not checked, because your identity lacks the permission: " (topics(&denied)) "." } }
        }
        @if let Some((_, error)) = failed.first() {
            p.foot { small { "Not up to date: " (topics(&failed)) ". " (text::error(error)) } }
        }
    };
    card(
        title,
        html! { @if has_commands { small { "Click a command to copy it" } } },
        body,
    )
}

pub(super) fn list(view: &View<'_>, items: &[Item]) -> Html {
    html! {
        ul.items {
            @for item in items {
                li {
                    (pill(label(item.kind)))
                    p { (description(view, item)) }
                    @if let Some(time_ms) = item.time_ms { (view.time(time_ms)) }
                    @if let Some(command) = &item.command { (view.command(command.clone())) }
                }
            }
        }
    }
}

fn description(view: &View<'_>, item: &Item) -> Html {
    // Warnings that `symbolon status` prints too start in lower case.
    let format = |position: usize, words: &str| match position {
        0 => text::capitalized(&text::message(words)),
        _ => text::message(words),
    };
    let context = view
        .connection
        .options
        .iter()
        .find(|(option, _)| *option == "--context");
    html! {
        @for (position, part) in item.parts.iter().enumerate() {
            @match part {
                Part::Text(words) => (format(position, words)),
                Part::Report(words) => (format(position, words)),
                Part::Principal(name) => (view.short_principal_link(name)),
                Part::Path(path) => (text::resource("", path)),
                Part::Quote(words) => (text::quote(words)),
            }
        }
        @if !item.to_string().ends_with('.') { "." }
        @if let Some((option, value)) = context.filter(|_| item.to_string().contains("symbolon ")) {
            " " strong { "Add " (option) " " (value) " to each command." }
        }
    }
}

fn label(kind: Kind) -> Label {
    match kind {
        Kind::NoQuorum => ("No quorum", Tone::Bad),
        Kind::Integrity => ("Integrity", Tone::Bad),
        Kind::NodeDown => ("Degraded", Tone::Bad),
        Kind::Pending => ("Pending", Tone::Info),
        Kind::Suspended => ("Suspended", Tone::Bad),
        Kind::Alert => ("Alert", Tone::Warning),
        Kind::Anomaly => ("Anomaly", Tone::Warning),
        Kind::Denied => ("Denied", Tone::Bad),
        Kind::Replacement => ("Replacing", Tone::Warning),
        Kind::Restore => ("Restored", Tone::Warning),
        Kind::Repair => ("Repairing", Tone::Warning),
        Kind::NodeWarning => ("Warning", Tone::Warning),
        Kind::Gateway => ("Gateway", Tone::Warning),
        Kind::Rotation | Kind::Certificate => ("Overdue", Tone::Warning),
        Kind::Expiring => ("Expires soon", Tone::Warning),
        Kind::Development => ("No HSM", Tone::Quiet),
    }
}

/// Says which requests figures and items leave out.
pub(super) fn coverage(view: &View<'_>) -> Html {
    let Some(activity) = view.snapshot.activity.value() else {
        return html! {};
    };
    html! {
        @if let Some(since_ms) = activity.counted_since_ms {
            p { small {
                "The logs grow faster than this page reads them, so its figures are complete only since "
                (view.time(since_ms)) ". The Audit page searches everything."
            } }
        }
        @for (node, error) in &activity.unread_logs {
            p { small { "The audit log of node " (node) " is not included. " (text::error(error)) } }
        }
        @if !view.snapshot.is_operator {
            p { small { "The logs are read every 10 seconds, because the nodes log each of your reads." } }
        }
    }
}
