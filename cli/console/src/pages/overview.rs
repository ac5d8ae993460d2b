//! The first page: is all well, what needs attention, and who is active?

use std::collections::BTreeSet;

use maud::{Html, html};
use symbolon_monitor::activity::{Activity, Counts, INTERVAL_MS, WINDOW_MS};
use symbolon_monitor::attention::{self, Kind};
use symbolon_monitor::command::Command;
use symbolon_monitor::request::Outcome;
use symbolon_monitor::text::{format_count, format_timestamp};
use symbolon_wire::ids::PrincipalKind;

use super::attention::{attention_card, coverage};
use super::{agents, cluster, requests};
use crate::commands::help_button;
use crate::layout::{Page, Section};
use crate::urls::Url;
use crate::view::{View, missing};
use crate::widgets::{card, inner, live, number, sentence};
use crate::{charts, text};

/// The number of principals in the table of the most recently active ones.
const AGENT_ROWS: usize = 6;
/// The number of principals whose latest decision is shown.
const DECISION_ROWS: usize = 4;

pub(crate) fn page(view: &View<'_>) -> Page {
    let body = html! {
        (live("figures", figures(view)))
        div.columns {
            (live("attention", needs_attention(view)))
            div.stack {
                (live("nodes", card("Cluster", html! { a href="/cluster" { "Details" } }, cluster::summary(view))))
                (live("latest", card("Latest decisions", html! { a href="/audit" { "Audit" } }, latest_decisions(view))))
            }
        }
        (live("agents", active_agents(view)))
        (live("coverage", coverage(view)))
    };
    Page::new(Section::Overview, "Overview", body)
}

fn needs_attention(view: &View<'_>) -> Html {
    // This is normal for `symbolon dev`. The cluster card mentions it.
    let items = view.select_attention_items(|item| item.kind != Kind::Development);
    let (shown, omitted) = attention::shortlist(items);
    let footer = html! {
        @if !omitted.is_empty() { p.foot { a href="/attention" { "Show " (number(omitted.len())) " more" } } }
    };
    attention_card(view, "Needs attention", &shown, footer)
}

fn figure(title: &str, content: Option<(String, Html)>) -> Html {
    let (value, detail) = content.unwrap_or_else(|| ("–".to_owned(), html! { "not available" }));
    html! { div { h2 { (title) } strong { (value) } small { (detail) } } }
}

fn figures(view: &View<'_>) -> Html {
    let snapshot = &view.snapshot;
    let activity = snapshot.activity.value();
    let approvals = snapshot.shows_approvals().then(|| {
        let mut approvals = snapshot.approvals();
        approvals.retain(|(_, approval)| !approval.refused);
        let detail = match approvals.first() {
            Some((_, next)) => html! { "next ends at " (clock_time(next.until_ms)) },
            None => html! { (number(snapshot.pending_approvals().len())) " pending" },
        };
        (number(approvals.len()), detail)
    });
    html! {
        div.card.figures data-loading[activity.is_none() && snapshot.activity.error().is_none()] {
            (figure("Active identities", activity.map(|activity| identity_figure(view, activity))))
            (figure("Leased accounts", activity.map(|activity| lease_figure(activity, snapshot.now_ms))))
            (figure("Active approvals", approvals))
            div.wide { (request_figure(activity, snapshot.now_ms)) }
        }
    }
}

fn identity_figure(view: &View<'_>, activity: &Activity) -> (String, Html) {
    let totals = activity.principals.values().map(|principal| principal.total());
    let active_count = totals.filter(|total| total.requests > total.denied).count();
    let detail = match view.snapshot.principals.value() {
        Some(principals) => html! { (number(principals.iter().len())) " registered" },
        None => html! { "in 15 minutes" },
    };
    (number(active_count), detail)
}

fn lease_figure(activity: &Activity, now_ms: u64) -> (String, Html) {
    let leases = activity
        .principals
        .values()
        .flat_map(|principal| principal.leases(now_ms));
    let databases: Vec<_> = leases.map(|(_, lease)| lease.role.split('/').next()).collect();
    let detail = match BTreeSet::from_iter(&databases).len() {
        0 => "none in use".to_owned(),
        count => format!("on {}", format_count(count, "database", "databases")),
    };
    (number(databases.len()), html! { (detail) })
}

fn request_figure(activity: Option<&Activity>, now_ms: u64) -> Html {
    const TITLE: &str = "Requests in 15 minutes";
    let Some(activity) = activity else {
        return figure(TITLE, None);
    };
    let mut bars = [Counts::default(); (WINDOW_MS / INTERVAL_MS) as usize];
    let mut total = Counts::default();
    for principal in activity.principals.values() {
        principal.add_to_histogram(&mut bars, now_ms);
        total += principal.total();
    }
    let denied = match total.denied {
        0 => html! { "none denied" },
        count => {
            let url = Url::new("/audit").with("decision", "refused").with("since", "15m");
            html! { a.bad href=(url) { b { (number(count)) " denied" } } }
        }
    };
    html! {
        (figure(TITLE, Some((number(total.requests), denied))))
        div {
            (charts::bars("chart", "Requests in each 20 seconds of the last 15 minutes", &bars))
            small.axis {
                @for minutes in [15, 10, 5, 0] { span { (clock_time(now_ms.saturating_sub(minutes * 60_000))) } }
            }
        }
    }
}

/// Returns the hour and the minute of a time.
fn clock_time(time_ms: u64) -> String {
    format_timestamp(time_ms).get(11..16).unwrap_or_default().to_owned()
}

fn latest_decisions(view: &View<'_>) -> Html {
    let Some(activity) = view.snapshot.activity.value() else {
        return sentence(missing("the audit logs", "readAudit", &view.snapshot.activity));
    };
    if activity.principals.is_empty() {
        return sentence("There was no request in the last 15 minutes.");
    }
    html! {
        ul.feed {
            @for request in activity.latest_requests(DECISION_ROWS) {
                @let (word, tone) = requests::outcome_label(request);
                li {
                    span { (view.short_principal_link(&request.principal)) }
                    span class=(tone) {
                        (word) @if request.outcome() != Outcome::Pending { " " small { (requests::deciding_nodes(view, request)) } }
                    }
                    span { small { (text::short(&request.action)) } " " (text::resource(&request.action, &request.resource)) }
                    (view.time(request.time_ms))
                    @if matches!(request.outcome(), Outcome::Denied | Outcome::Failed) { small.reason { (requests::reason(view, request)) } }
                }
            }
        }
    }
}

fn active_agents(view: &View<'_>) -> Html {
    let mut rows = agents::rows(&view.snapshot);
    agents::sort(&mut rows, "last");
    let all = html! { a href="/agents" { "All" @if view.snapshot.principals.value().is_some() { " " (number(rows.len())) } } };
    let is_operator = |row: &agents::Row<'_>| row.kind() == Some(PrincipalKind::Operator);
    let body = if rows.iter().all(is_operator) {
        match view.snapshot.principals.value() {
            Some(_) => inner(html! {
                p { "No agent is registered yet. Store a secret, and then invite an agent that will use it:" }
                (view.command(Command::new("put").operand("prod/stripe/key")))
                (help_button("agent invite"))
            }),
            None => sentence(missing(
                "the registered agents",
                "readPolicy",
                &view.snapshot.principals,
            )),
        }
    } else {
        rows.truncate(AGENT_ROWS);
        agents::activity_table(view, &rows)
    };
    card("Agents", all, body)
}
