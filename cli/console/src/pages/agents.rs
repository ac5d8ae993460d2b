//! The list of agents and other principals.

use std::cmp::Reverse;
use std::collections::BTreeSet;

use maud::{Html, html};
use symbolon_monitor::Snapshot;
use symbolon_monitor::access::is_expired;
use symbolon_monitor::activity::{Counts, PrincipalActivity};
use symbolon_monitor::attention::agents::EXPIRES_SOON_MS;
use symbolon_monitor::request::Outcome;
use symbolon_wire::ids::PrincipalKind;
use symbolon_wire::v1::Principal;

use crate::layout::{Page, Section};
use crate::view::{View, missing};
use crate::widgets::{
    Label, Tone, card, live, notice, number, paginate, pill, select_field, sentence, table, text_field,
};
use crate::{charts, text};

const ORDERS: [(&str, &str); 5] = [
    ("", "Latest request"),
    ("name", "Name"),
    ("expires", "Next to expire"),
    ("denied", "Most denied"),
    ("requests", "Most requests"),
];

/// What the list shows about one principal. A CI job or a removed agent has no registration.
#[derive(Debug)]
pub(super) struct Row<'a> {
    pub(super) name: &'a str,
    pub(super) registration: Option<&'a Principal>,
    pub(super) activity: Option<&'a PrincipalActivity>,
    pub(super) state: Label,
    total: Counts,
}

impl<'a> Row<'a> {
    pub(super) fn new(snapshot: &'a Snapshot, name: &'a str, is_pending: bool) -> Self {
        let (registration, activity) = (snapshot.principal(name), snapshot.activity_of(name));
        let state = match (registration, activity) {
            _ if name.is_empty() => ("Denied", Tone::Bad),
            _ if snapshot.is_removed(name) => ("Not registered", Tone::Quiet),
            _ if snapshot.is_suspended(name) => ("Suspended", Tone::Bad),
            (Some(principal), _) if is_expired(principal, snapshot.now_ms) => ("Expired", Tone::Warning),
            (Some(principal), _) if principal.invited_until_ms != 0 => ("Invited", Tone::Info),
            _ if is_pending => ("Pending", Tone::Info),
            (_, Some(activity)) if activity.last.outcome() == Outcome::Denied => ("Was denied", Tone::Bad),
            (_, Some(activity)) if activity.is_running(snapshot.now_ms) => ("Running", Tone::Good),
            (_, Some(_)) => ("Active", Tone::Good),
            _ if snapshot.activity.value().is_some() => ("Idle", Tone::Quiet),
            (Some(_), None) => ("Registered", Tone::Quiet),
            (None, None) => ("Unknown", Tone::Quiet),
        };
        Self {
            name,
            registration,
            activity,
            state,
            total: activity.map(PrincipalActivity::total).unwrap_or_default(),
        }
    }

    pub(super) fn kind(&self) -> Option<PrincipalKind> {
        PrincipalKind::from_number(self.registration?.kind)
    }

    /// Returns whether the name, owner, purpose, state or a group contains `needle`, which must be in lower case.
    pub(super) fn matches(&self, needle: &str) -> bool {
        let details = self.registration.into_iter().flat_map(|principal| {
            let details = [&principal.owner, &principal.purpose]
                .into_iter()
                .chain(&principal.groups);
            details.map(String::as_str)
        });
        let mut texts = [self.name, self.state.0].into_iter().chain(details);
        texts.any(|text| text.to_lowercase().contains(needle))
    }

    fn expires_ms(&self) -> Option<u64> {
        Some(self.registration?.expires_ms).filter(|expires_ms| *expires_ms != 0)
    }
}

/// Returns a row for each principal that is registered, has made a recent request, or waits for an approval.
pub(super) fn rows(snapshot: &Snapshot) -> Vec<Row<'_>> {
    let pending: BTreeSet<String> = snapshot
        .pending_approvals()
        .into_iter()
        .map(|pending| pending.principal)
        .collect();
    let registered = snapshot
        .principals
        .value()
        .into_iter()
        .flat_map(|principals| principals.iter());
    let active = snapshot
        .activity
        .value()
        .into_iter()
        .flat_map(|activity| activity.principals.keys());
    let names: BTreeSet<&String> = registered.map(|principal| &principal.name).chain(active).collect();
    let to_row = |name| Row::new(snapshot, String::as_str(name), pending.contains(name));
    names.into_iter().map(to_row).collect()
}

/// Sorts rows by one of the [`ORDERS`]. Rows that are equal in that order stay ordered by name.
pub(super) fn sort(rows: &mut [Row<'_>], order: &str) {
    match order {
        "name" => {}
        "expires" => rows.sort_by_key(|row| (row.state.0 == "Expired", row.expires_ms().unwrap_or(u64::MAX))),
        "denied" => rows.sort_by_key(|row| Reverse(row.total.denied)),
        "requests" => rows.sort_by_key(|row| Reverse(row.total.requests)),
        // Whole minutes keep busy agents from changing places every second.
        _ => rows.sort_by_key(|row| Reverse(row.activity.map(|activity| activity.last.time_ms / 60_000))),
    }
}

pub(crate) fn page(view: &View<'_>) -> Page {
    let snapshot = &view.snapshot;
    let mut rows = rows(snapshot);
    let next_to_expire = next_to_expire(view, &rows);
    let needle = view.url.get("q").trim().to_lowercase();
    rows.retain(|row| row.matches(&needle));
    sort(&mut rows, view.url.get("sort"));
    let (shown, page_links) = paginate(&rows, &view.url, "page");

    let list = html! {
        @if snapshot.principals.value().is_none() {
            (notice(Tone::Warning, "Incomplete.", missing("the registered agents", "readPolicy", &snapshot.principals)))
        }
        @if snapshot.activity.value().is_none() {
            (notice(Tone::Warning, "Incomplete.", missing("their requests", "readAudit", &snapshot.activity)))
        }
        (card("Agents and other identities", next_to_expire, html! {
            @if !shown.is_empty() {
                (activity_table(view, shown))
            } @else if snapshot.principals.value().is_some() {
                (sentence("No identity matches."))
            } @else {
                (sentence("There is nothing that can be shown."))
            }
            (page_links)
        }))
    };
    let body = html! {
        form.card.filters action="/agents" {
            (text_field(&view.url, "q", "Name, owner, group or state", ""))
            (select_field(&view.url, "sort", "Sort by", &ORDERS))
            button { "Apply" }
        }
        (live("agents", list))
    };
    Page::new(Section::Agents, "Agents", body)
}

fn next_to_expire(view: &View<'_>, rows: &[Row<'_>]) -> Html {
    let expiries = rows.iter().filter_map(|row| Some((row.expires_ms()?, row.name)));
    let next = expiries
        .filter(|(expires_ms, _)| *expires_ms > view.snapshot.now_ms)
        .min();
    html! {
        @if let Some((expires_ms, name)) = next {
            p { "Next to expire: " (view.short_principal_link(name)) ", " (view.relative_time(expires_ms)) }
        }
    }
}

pub(super) fn activity_table(view: &View<'_>, rows: &[Row<'_>]) -> Html {
    let shows_activity = view.snapshot.activity.value().is_some();
    let headers = html! {
        th { "Name" } th { "State" }
        @if shows_activity {
            th { "Last stated purpose" } th { "15 minutes" }
            th.number { "Requests" } th.number { "Denied" } th.number { "Last request" }
        }
        th.number { "Expires" }
    };
    let rows = html! {
        @for row in rows {
            tr {
                td.wrap.who { (text::principal_link(row.name)) }
                td { (pill(row.state)) }
                @if shows_activity { (activity_cells(view, row)) }
                td.number { (expiry(view, row)) }
            }
        }
    };
    table("identities", headers, rows)
}

fn activity_cells(view: &View<'_>, row: &Row<'_>) -> Html {
    let Some(activity) = row.activity else {
        return html! { td {} td {} td.number.quiet { "0" } td.number.quiet { "0" } td {} };
    };
    let mut bars = [Counts::default(); 15];
    activity.add_to_histogram(&mut bars, view.snapshot.now_ms);
    html! {
        td.wrap { @if !activity.last.source.is_empty() { (text::quote(&activity.last.purpose)) } }
        td { (charts::bars("spark", "Requests in each minute", &bars)) }
        td.number { (number(row.total.requests)) }
        td.number { @if row.total.denied == 0 { span.quiet { "0" } } @else { b.bad { (number(row.total.denied)) } } }
        td.number { (view.time(activity.last.time_ms)) }
    }
}

fn expiry(view: &View<'_>, row: &Row<'_>) -> Html {
    let soon_ms = view.snapshot.now_ms.saturating_add(EXPIRES_SOON_MS);
    match row.expires_ms() {
        Some(expires_ms) if expires_ms < soon_ms => html! { span.warning { (view.relative_time(expires_ms)) } },
        Some(expires_ms) => html! { span.quiet { (view.relative_time(expires_ms)) } },
        None => html! { @if row.registration.is_some() { span.quiet { "Never" } } },
    }
}
