//! The matches of an audit search as a file of JSON lines.

use http::header::CONTENT_DISPOSITION;
use http::{HeaderValue, StatusCode};
use maud::{Html, html};
use symbolon_monitor::search::{Query, Search};

use super::audit::{form_page, parse_query};
use super::{audit_form, requests};
use crate::layout::Page;
use crate::server::{Response, response};
use crate::view::{View, unavailable};
use crate::widgets::{card, inner, number};

/// The maximum number of requests in a download, which is assembled in memory.
const REQUESTS_MAX: usize = 20_000;

/// Returns the lines that `audit search -o jsonl` prints. A file cannot carry a warning, so if it would be incomplete,
/// this returns a page that says why.
pub(crate) async fn file(view: &View<'_>) -> Result<Response, Box<Page>> {
    let refuse = |status, content: Html| Box::new(form_page(view, status, card("Download", "", inner(content))));
    if !view.is_whole_page() {
        return Err(refuse(StatusCode::OK, html! {}));
    }
    let query = Query {
        limit: REQUESTS_MAX,
        is_grouped: false,
        ..parse_query(view)?
    };
    let mut search = Search::start(view.cluster.clone(), view.snapshot.clone(), query).await;
    while !search.results().is_finished {
        search.advance().await;
    }
    let results = search.results();
    let failure = |error: &_| {
        refuse(
            StatusCode::BAD_GATEWAY,
            html! { p { (unavailable("the audit logs", "readAudit", error)) } },
        )
    };
    if let Some(error) = &results.error {
        return Err(failure(error));
    }
    if results.has_more {
        let command = audit_form::command(&view.url.clone().with("limit", 100_000)).option("-o", "jsonl");
        let advice = html! {
            p { "More than " (number(REQUESTS_MAX)) " requests match. Narrow the filters, or use the command:" }
            (view.command(command))
        };
        return Err(refuse(StatusCode::BAD_REQUEST, advice));
    }
    let gaps = requests::gaps(results);
    if !gaps.is_empty() && view.url.get("incomplete").is_empty() {
        let explanation = html! {
            @for gap in gaps { p { (gap) } }
            p { a href=(view.url.clone().with("incomplete", "yes")) { "Download what was found" } }
        };
        return Err(refuse(StatusCode::CONFLICT, explanation));
    }

    let lines = results.requests.iter().rev().map(|request| request.json_line());
    let lines: String = lines.collect::<Result<_, _>>().map_err(|error| failure(&error))?;
    let mut file = response(StatusCode::OK, "application/jsonl", lines);
    let disposition = match gaps.is_empty() {
        true => "attachment; filename=audit.jsonl",
        false => "attachment; filename=audit-incomplete.jsonl",
    };
    file.headers_mut()
        .insert(CONTENT_DISPOSITION, HeaderValue::from_static(disposition));
    Ok(file)
}
