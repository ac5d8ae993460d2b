//! The page that searches the audit logs.

use http::StatusCode;
use maud::{Html, html};
use symbolon_monitor::search::{Query, Results};
use symbolon_monitor::text::format_timestamp;

use super::{audit_form, requests};
use crate::layout::{Page, Section};
use crate::text;
use crate::view::View;
use crate::widgets::{Tone, card, inner, notice};

const NO_MATCH: &str = "No request matches. Agent takes a whole name, a path begins at its top folder, and upper and lower case differ in a purpose.";

/// Returns the search that the page's address describes, or a page with the form and the problem.
pub(super) fn parse_query(view: &View<'_>) -> Result<Query, Box<Page>> {
    let nodes: Vec<u16> = view.snapshot.topology.nodes.iter().map(|node| node.index).collect();
    audit_form::parse(&view.url, &nodes).map_err(|problem| {
        let problem = notice(Tone::Bad, "Invalid filter.", text::message(&problem));
        Box::new(form_page(view, StatusCode::BAD_REQUEST, problem))
    })
}

/// Returns the page with the filters, followed by `content`.
pub(super) fn form_page(view: &View<'_>, status: StatusCode, content: Html) -> Page {
    let body = html! { (audit_form::form(&view.url)) (content) };
    Page {
        status,
        ..Page::new(Section::Audit, "Audit", body).without_updates()
    }
}

pub(crate) async fn page(view: &View<'_>) -> Page {
    let query = match parse_query(view) {
        Ok(query) => query,
        Err(page) => return *page,
    };
    let render =
        |results: &Results| html! { (requests::results_table(view, results, NO_MATCH)) (earlier(view, results)) };
    let content = html! {
        (inner(view.command(audit_form::command(&view.url))))
        (view.search(query, render).await)
    };
    let download = view
        .url
        .clone()
        .with_path("/audit.jsonl")
        .with("limit", "")
        .with("group", "");
    let download = html! { a href=(download) { "Download all matches as JSON lines" } };
    form_page(view, StatusCode::OK, card("Requests, newest first", download, content))
}

/// Renders the link to the matches that the limit has left out.
fn earlier(view: &View<'_>, results: &Results) -> Html {
    let times = results.requests.iter().map(|request| request.earliest_ms);
    // The oldest millisecond may have further requests, so it is searched again, unless that makes no progress.
    let until_ms = times
        .clone()
        .min()
        .zip(times.max())
        .map(|(oldest_ms, newest_ms)| match oldest_ms == newest_ms {
            true => oldest_ms.saturating_sub(1),
            false => oldest_ms,
        });
    html! {
        @if results.has_more {
            p.foot {
                @match until_ms {
                    Some(until_ms) => a href=(view.url.clone().with("until", format_timestamp(until_ms))) { "Earlier requests" },
                    None => small { "Earlier requests are not counted, because the search has reached its limit. Narrow the filters." },
                }
            }
        }
    }
}
