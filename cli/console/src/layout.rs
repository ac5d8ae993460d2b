//! The frame around every page: navigation, the search field, and warnings that concern the whole console.

use std::collections::BTreeSet;

use http::StatusCode;
use maud::{DOCTYPE, Html, html};
use symbolon_monitor::attention::Kind;
use symbolon_monitor::nodes::{identity_rejection, serving_count};
use symbolon_monitor::text::format_count;
use symbolon_monitor::{Error, Snapshot, Source};

use crate::text;
use crate::view::View;
use crate::widgets::{Tone, icon, live, notice, number};

/// Pages warn if the audit logs have not been read for this long, in milliseconds.
const STALE_AFTER_MS: u64 = 30_000;

/// The entries of the navigation.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Section {
    Overview,
    Agents,
    Secrets,
    Audit,
    Rotations,
    Cluster,
}

/// Each section with its title and its path. The title in lower case names its icon.
const SECTIONS: [(Section, &str, &str); 6] = [
    (Section::Overview, "Overview", "/"),
    (Section::Agents, "Agents", "/agents"),
    (Section::Secrets, "Secrets", "/secrets"),
    (Section::Audit, "Audit", "/audit"),
    (Section::Rotations, "Rotations", "/rotations"),
    (Section::Cluster, "Cluster", "/cluster"),
];

/// A page without its frame.
#[derive(Debug)]
pub(crate) struct Page {
    pub(crate) section: Option<Section>,
    pub(crate) title: String,
    pub(crate) heading: Html,
    pub(crate) body: Html,
    pub(crate) status: StatusCode,
    /// Says which parts of the page update themselves.
    pub(crate) freshness: &'static str,
    /// Whether enough of the page updates itself for a Pause button.
    pub(crate) is_pausable: bool,
}

impl Page {
    pub(crate) fn new(section: impl Into<Option<Section>>, title: &str, body: Html) -> Self {
        let title = text::short(title);
        Self {
            section: section.into(),
            heading: html! { (title) },
            title,
            body,
            status: StatusCode::OK,
            freshness: "This page updates itself.",
            is_pausable: true,
        }
    }

    /// Marks the page as one that shows the state at the time when it was opened.
    pub(crate) fn without_updates(self) -> Self {
        Self {
            freshness: "Reload this page to see later changes.",
            is_pausable: false,
            ..self
        }
    }
}

/// Renders a page in its frame, or only its live parts if the script has asked for those.
pub(crate) fn render(view: &View<'_>, page: &Page, instance: &str) -> Html {
    if !view.is_whole_page() {
        return html! { (badge(view)) (banner(view)) (page.body) };
    }
    let cluster_name = text::short(&view.connection.cluster_name);
    let viewer = view.snapshot.viewer.rsplit('/').next().unwrap_or_default();
    html! {
        (DOCTYPE)
        html lang="en" data-instance=(instance) {
            head {
                meta charset="utf-8";
                meta name="viewport" content="width=device-width";
                title { (page.title) " · " (cluster_name) " · Symbolon" }
                link rel="icon" href="/favicon.svg";
                link rel="stylesheet" href="/console.css";
                script src="/console.js" type="module" {}
            }
            body {
                header {
                    a.skip href="#main" { "Skip to content" }
                    (Html::from_already_escaped_const(include_str!("../assets/icons.svg")))
                    p.brand { img src="/favicon.svg" alt=""; "Symbolon" }
                    p.context { b { (cluster_name) } small { (describe_topology(view)) } }
                    nav aria-label="Pages" {
                        @for (section, title, path) in SECTIONS {
                            a href=(path) aria-current=[(page.section == Some(section)).then_some("page")] {
                                (icon(&title.to_lowercase())) (title)
                                @if section == Section::Overview { (badge(view)) }
                            }
                        }
                    }
                    p.viewer {
                        b { (text::short(viewer)) } @if view.snapshot.is_operator { ", operator" }
                        small { "This console shows no value and changes nothing." }
                    }
                }
                main #main tabindex="-1" {
                    div.top {
                        h1 { (page.heading) }
                        form action="/find" role="search" {
                            input #find name="q" type="search" size="28" aria-label="Find an agent, a secret or a folder"
                                placeholder="Find an agent or secret (Ctrl K)" spellcheck="false";
                        }
                        @if page.is_pausable { button #pause type="button" aria-pressed="false" hidden { "Pause" } }
                    }
                    div #ended role="alert" {}
                    (banner(view))
                    (page.body)
                    p { small {
                        "Times are UTC. " (page.freshness)
                        @if view.snapshot.activity.is_denied() && !view.snapshot.is_operator {
                            " Without access to the audit logs, it learns of changes to agents only when you reload it."
                        }
                    } }
                    div #toast role="status" {}
                }
            }
        }
    }
}

/// Renders a page for a browser that is not logged in. It reveals nothing about the cluster, and loads no other file.
pub(crate) fn bare_page(head: Html, text: Html) -> Html {
    html! {
        (DOCTYPE)
        html lang="en" {
            head {
                meta charset="utf-8";
                meta name="viewport" content="width=device-width";
                meta name="color-scheme" content="light dark";
                title { "Symbolon console" }
                (head)
            }
            body { main { h1 { "Symbolon console" } p { (text) } } }
        }
    }
}

fn describe_topology(view: &View<'_>) -> String {
    let nodes = &view.snapshot.topology.nodes;
    let regions: BTreeSet<&str> = nodes.iter().map(|node| node.region.as_str()).collect();
    match (format_count(nodes.len(), "node", "nodes"), regions.len()) {
        (nodes, ..=1) => nodes,
        (nodes, regions) => format!("{nodes} in {regions} regions"),
    }
}

/// Renders the number of items that need attention.
fn badge(view: &View<'_>) -> Html {
    let items = view.attention_items.iter();
    let count = items.filter(|item| item.kind != Kind::Development).count();
    html! {
        span #badge data-live {
            @if count > 0 { b { (number(count)) span.hidden-text { " to attend to" } } }
        }
    }
}

/// Renders the problems that make every page incomplete.
fn banner(view: &View<'_>) -> Html {
    let snapshot = &view.snapshot;
    let content = if let Some(error) = identity_rejection(snapshot.answers()) {
        notice(
            Tone::Bad,
            "The nodes no longer accept your identity.",
            text::error(error),
        )
    } else if snapshot.lacks_quorum() {
        let explanation = format!(
            "Serving: {} of {} nodes, and {} are needed. Nothing can be read or written, and these pages show what was \
             last known.",
            serving_count(snapshot.answers()),
            snapshot.topology.nodes.len(),
            snapshot.topology.threshold,
        );
        notice(Tone::Bad, "No quorum.", explanation)
    } else if let Some(error) = refresh_error(snapshot) {
        notice(Tone::Warning, "Not up to date.", text::error(error))
    } else if let Some(activity) = snapshot.activity.value()
        && activity.updated_ms.saturating_add(STALE_AFTER_MS) < snapshot.now_ms
    {
        notice(
            Tone::Warning,
            "Not up to date.",
            html! { "The audit logs were last read at " (view.time(activity.updated_ms)) "." },
        )
    } else {
        html! {}
    };
    live("banner", content)
}

/// Returns the error of a request whose earlier result the pages still show.
fn refresh_error(snapshot: &Snapshot) -> Option<&Error> {
    fn error_beside_value<T>(source: &Source<T>) -> Option<&Error> {
        source.value().and(source.error())
    }
    error_beside_value(&snapshot.activity)
        .or(error_beside_value(&snapshot.principals))
        .or(error_beside_value(&snapshot.policies))
        .or(error_beside_value(&snapshot.certificates))
}
