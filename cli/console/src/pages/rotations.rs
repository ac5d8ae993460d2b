//! The page about rotated secrets and certificates: what is due, and what blocks it.

use maud::{Html, html};
use symbolon_monitor::Error;
use symbolon_monitor::attention::Kind;
use symbolon_monitor::command::Command;
use symbolon_monitor::rotations::{RotationState, RotationSummary, StoredSummary};
use symbolon_wire::path::Path;

use super::{attention as attention_list, certificates};
use crate::commands::help_button;
use crate::layout::{Page, Section};
use crate::text;
use crate::view::{View, unavailable};
use crate::widgets::{Tone, card, inner, live, paginate, pill, sentence, table};

pub(crate) async fn page(view: &View<'_>) -> Page {
    let items =
        view.select_attention_items(|item| matches!(item.kind, Kind::Rotation | Kind::Gateway | Kind::Certificate));
    let (items, page_links) = paginate(&items, &view.url, "items");
    let body = html! {
        (live("attention", html! {
            @if !items.is_empty() { (card("Needs attention", "", html! { (attention_list::list(view, items)) (page_links) })) }
        }))
        @if view.is_whole_page() { (card("Rotated secrets", "", rotations(view).await)) }
        (live("certificates", card("Certificates", "", certificates::list(view, None))))
    };
    Page {
        freshness: "This page updates itself, except for the list of rotated secrets.",
        ..Page::new(Section::Rotations, "Rotations and certificates", body)
    }
}

async fn rotations(view: &View<'_>) -> Html {
    let mut rotations = match view.fetch(view.cluster.rotations()).await {
        Ok(rotations) => rotations,
        Err(error) => return sentence(unavailable("the rotations", "list", &error)),
    };
    rotations.retain(|(_, summary)| *summary != Ok(StoredSummary::Removed));
    if rotations.is_empty() {
        return inner(
            html! { p { "No secret is rotated yet. This command explains how to begin:" } (help_button("rotation add")) },
        );
    }
    // Problems come first, and then what is due next.
    let times = view.snapshot.cluster_times();
    rotations.sort_by_key(|(_, summary)| match summary {
        Ok(StoredSummary::Current(summary)) => {
            let state = summary.state(times);
            (
                state == RotationState::Paused,
                state == RotationState::Scheduled,
                summary.due_ms,
            )
        }
        _ => (false, false, 0),
    });
    let (rotations, page_links) = paginate(&rotations, &view.url, "page");
    let headers =
        html! { th { "Secret" } th { "State" } th { "Rotated by" } th.number { "Last changed" } th.number { "Due" } };
    let rows = html! { @for (path, summary) in rotations { (row(view, path, summary)) } };
    html! { (table("rotated secrets", headers, rows)) (page_links) }
}

fn row(view: &View<'_>, path: &Path, summary: &Result<StoredSummary, Error>) -> Html {
    let unknown =
        |explanation: Html| html! { td.wrap colspan="4" { (pill(("Unknown", Tone::Quiet))) small { (explanation) } } };
    html! {
        tr {
            td.wrap { (text::resource("read", path.as_str())) }
            @match summary {
                Ok(StoredSummary::Current(summary)) => {
                    td.wrap { (state(view, path, summary)) }
                    td.wrap { (text::short(&summary.method.to_string())) }
                    td.number { (view.relative_time(summary.changed_ms)) small { (view.time(summary.changed_ms)) } }
                    td.number { (view.relative_time(summary.due_ms)) small { (view.time(summary.due_ms)) } }
                }
                Ok(_) => (unknown(html! {
                    "Its state is stored only beside the password, which the console never reads. An earlier version of Symbolon wrote it, or a gateway whose policy is that old. "
                    (view.command(Command::new("rotation list")))
                })),
                Err(error) => (unknown(unavailable("its state", "readMetadata", error))),
            }
        }
    }
}

fn state(view: &View<'_>, path: &Path, summary: &RotationSummary) -> Html {
    let run = || Some(Command::new("rotation run").operand(path.as_str()));
    let (label, explanation, command) = match summary.state(view.snapshot.cluster_times()) {
        RotationState::Scheduled => (("Scheduled", Tone::Good), "", None),
        RotationState::InProgress => (("In progress", Tone::Info), "", None),
        RotationState::Paused => (("Paused", Tone::Quiet), "It is rotated only on request.", None),
        RotationState::Overdue => (("Overdue", Tone::Warning), "No gateway or timer runs it.", run()),
        RotationState::Stale => (
            ("Stale", Tone::Warning),
            "The cluster was restored, so the database may have a newer password. Rotate it after symbolon recover --done, \
             and only if programs get it from this cluster.",
            run(),
        ),
        RotationState::Blocked(reason) => (("Blocked", Tone::Bad), reason, run()),
    };
    html! {
        (pill(label))
        small { (text::capitalized(&text::message(explanation))) }
        @if let Some(command) = command { (view.command(command)) }
    }
}
