//! The page about one secret: its versions, who may read it, and who did.

use http::StatusCode;
use maud::{Html, html};
use symbolon_monitor::Error;
use symbolon_monitor::access::{Verdict, is_expired, map_allowed};
use symbolon_monitor::command::Command;
use symbolon_monitor::search::{Filter, Query, Results};
use symbolon_monitor::secrets::has_leaked;
use symbolon_monitor::text::parse_past;
use symbolon_policy::Action;
use symbolon_wire::Code;
use symbolon_wire::path::Path;
use symbolon_wire::v1::{MetadataReply, Principal, VersionInfo};

use super::{folder, policy, requests};
use crate::layout::{Page, Section};
use crate::text;
use crate::urls::Url;
use crate::view::{View, missing, unavailable};
use crate::widgets::{Label, Tone, card, inner, paginate, pill, select_field, sentence, table};

/// The periods for which the page lists reads. The empty value stands for [`DEFAULT_PERIOD`].
const PERIODS: [(&str, &str); 5] = [
    ("1h", "1 hour"),
    ("1d", "24 hours"),
    ("", "7 days"),
    ("14d", "14 days"),
    ("30d", "30 days"),
];
const DEFAULT_PERIOD: &str = "7d";

pub(crate) async fn page(view: &View<'_>) -> Page {
    let path = view.url.get("path").trim();
    if let Err(error) = Path::parse(path) {
        let body = html! { p { (text::quote(path)) " is not a valid path: " (text::message(&error.to_string())) "." } };
        return Page {
            status: StatusCode::BAD_REQUEST,
            ..Page::new(Section::Secrets, "Secret", body).without_updates()
        };
    }
    let body = if view.is_whole_page() {
        let (metadata, reads) = tokio::join!(view.fetch(view.cluster.metadata(path)), reads(view, path));
        html! {
            div.halves {
                (card("Versions", "", versions(view, path, &metadata)))
                (card("Commands", html! { small { "Only your terminal shows a value" } }, commands(view, path)))
            }
            (reads)
            (card("Who may read it", "", readers(view, path)))
        }
    } else {
        reads(view, path).await
    };
    Page {
        heading: folder::breadcrumbs(path),
        ..Page::new(Section::Secrets, path, body).without_updates()
    }
}

fn versions(view: &View<'_>, path: &str, metadata: &Result<MetadataReply, Error>) -> Html {
    let metadata = match metadata {
        Ok(metadata) => metadata,
        Err(error) if error.code == Code::NotFound => {
            return sentence(
                html! { "No secret has this path. " a href=(Url::folder(path)) { "Open the folder with this path" } },
            );
        }
        Err(error) => return sentence(unavailable("the versions", "readMetadata", error)),
    };
    let newest_first: Vec<&VersionInfo> = metadata.versions.iter().rev().collect();
    let (versions, page_links) = paginate(&newest_first, &view.url, "versions");
    let headers = html! { th { "Version" } th { "State" } th { "Written" } th { "By" } };
    let rows = html! {
        @for version in versions {
            tr {
                td { (version.version) }
                td {
                    (pill(version_state(version, metadata.latest, view.snapshot.now_ms)))
                    @if has_leaked(metadata, version.version) { " " (pill(("Leaked", Tone::Bad))) }
                    @if version.expires_ms > view.snapshot.now_ms { small { "expires " (view.relative_time(version.expires_ms)) } }
                }
                td { (view.time(version.created_ms)) }
                td.wrap { @if !version.author_name.is_empty() { (view.short_principal_link(&version.author_name)) } }
            }
        }
    };
    html! { div.compact { (table("versions", headers, rows)) } (page_links) }
}

fn version_state(version: &VersionInfo, latest: u64, now_ms: u64) -> Label {
    match version {
        _ if version.destroyed => ("Destroyed", Tone::Quiet),
        _ if version.deleted => ("Deleted", Tone::Quiet),
        _ if (1..=now_ms).contains(&version.expires_ms) => ("Expired", Tone::Warning),
        _ if version.version == latest => ("Current", Tone::Good),
        _ => ("Previous", Tone::Quiet),
    }
}

fn commands(view: &View<'_>, path: &str) -> Html {
    let commands = [
        Command::new("get").operand(path).flag("--reveal"),
        Command::new("put").operand(path),
        Command::new("history").operand(path),
        Command::new("access").option("--path", path),
    ];
    inner(html! { @for command in commands { (view.command(command)) } })
}

fn readers(view: &View<'_>, path: &str) -> Html {
    let snapshot = &view.snapshot;
    let (Some(policies), Some(principals)) = (snapshot.policies.value(), snapshot.principals.value()) else {
        return sentence(match snapshot.policies.value() {
            None => missing("the policies", "readPolicy", &snapshot.policies),
            Some(_) => missing("the registered agents", "readPolicy", &snapshot.principals),
        });
    };
    let principals: Vec<Principal> = principals.iter().cloned().collect();
    let render = |name: &str, principal: Option<&Principal>, verdict: Verdict<'_>| {
        html! {
            tr {
                td.wrap { @if principal.is_some() { (text::principal_link(name)) } @else { "Jobs with " code { (text::short(name)) } } }
                td { (pill(access_label(view, path, principal, &verdict))) }
                td.wrap { @for permit in &verdict.permits { (policy::link(permit)) } }
                td.wrap {
                    @if verdict.is_conditional_access {
                        @for permit in &verdict.permits { p { (policy::condition(view, permit)) } }
                    }
                    @for forbid in &verdict.forbids {
                        p { "Forbidden " (policy::condition(view, forbid)) " by " (policy::link(forbid)) }
                    }
                }
            }
        }
    };
    let set = policies.compiled.as_ref().map_err(Error::clone);
    match set.and_then(|set| map_allowed(set, &principals, (Action::Read, path), snapshot.now_ms, render)) {
        Err(error) => sentence(unavailable("the policies", "readPolicy", &error)),
        Ok(rows) if rows.is_empty() => sentence("No policy permits anybody to read it."),
        Ok(rows) => {
            let (rows, page_links) = paginate(&rows, &view.url, "readers");
            let headers = html! { th { "Who" } th { "Access" } th { "Permitted by" } th { "Conditions" } };
            html! { (table("who may read it", headers, html! { @for row in rows { (row) } })) (page_links) }
        }
    }
}

fn access_label(view: &View<'_>, path: &str, principal: Option<&Principal>, verdict: &Verdict<'_>) -> Label {
    let is_suspended = |name: &str| {
        view.snapshot
            .suspensions(name)
            .iter()
            .any(|suspension| suspension.covers(path))
    };
    match principal {
        Some(principal) if is_suspended(&principal.name) => ("Suspended", Tone::Bad),
        Some(principal) if is_expired(principal, view.snapshot.now_ms) => ("Expired", Tone::Warning),
        _ if verdict.is_expired => ("Expired", Tone::Warning),
        _ if verdict.is_conditional_access => ("Conditional", Tone::Info),
        _ => ("Yes", Tone::Good),
    }
}

async fn reads(view: &View<'_>, path: &str) -> Html {
    let period = view.url.trimmed("since").unwrap_or(DEFAULT_PERIOD);
    let every_read = Url::new("/audit")
        .with("path", path)
        .with("action", "read")
        .with("since", period);
    let form = html! {
        form.inline action="/secret" {
            input type="hidden" name="path" value=(path);
            (select_field(&view.url, "since", "In the last", &PERIODS))
            button { "Show" }
        }
        a href=(every_read) { "Each request" }
    };
    let render = |results: &Results| {
        let mut results = results.clone();
        results.groups.sort_by_key(|group| group.last.outcome());
        html! {
            (requests::results_table(view, &results, "This cluster's logs show no read of it in this period."))
            @if results.has_more { p.foot { small { "There are more readers. Choose a shorter period." } } }
        }
    };
    let content = match parse_past(period) {
        Ok(since_ms) => view.search(reads_query(path, since_ms), render).await,
        Err(problem) => sentence(html! { "The period is not valid: " (text::message(&problem)) }),
    };
    card("Who read it, or tried to", form, content)
}

fn reads_query(path: &str, since_ms: u64) -> Query {
    Query {
        filter: Filter {
            path: Some(path.to_owned()),
            is_exact_path: true,
            actions: vec![Action::Read.name().to_owned()],
            ..Filter::default()
        },
        since_ms: Some(since_ms),
        limit: usize::MAX,
        is_grouped: true,
        ..Query::default()
    }
}
