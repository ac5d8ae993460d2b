//! The page about one agent or other principal.

use http::StatusCode;
use maud::{Html, html};
use symbolon_monitor::Error;
use symbolon_monitor::access::rules_with_actions;
use symbolon_monitor::attention::agents::{EXPIRES_SOON_MS, describe_suspension};
use symbolon_monitor::command::Command;
use symbolon_monitor::restore::last_loss_ms;
use symbolon_monitor::search::{Filter, Query};
use symbolon_policy::{Effect, Rule};
use symbolon_wire::ids::PrincipalKind;

use super::agents::Row;
use super::{attention as attention_list, behaviour, certificates, policy, requests};
use crate::commands::help_button;
use crate::layout::{Page, Section};
use crate::text;
use crate::urls::Url;
use crate::view::{View, missing, unavailable};
use crate::widgets::{Label, Tone, card, inner, live, paginate, pill, sentence, table};

/// The number of requests that the page shows.
const REQUEST_ROWS: usize = 25;
/// How far back the page looks for requests, in milliseconds.
const REQUEST_PERIOD_MS: u64 = 86_400_000;

pub(crate) async fn page(view: &View<'_>) -> Page {
    let Some(name) = view.url.trimmed("name") else {
        let body = html! { p { "This address names no agent. " a href="/agents" { "Show all agents" } } };
        return Page {
            status: StatusCode::BAD_REQUEST,
            ..Page::new(Section::Agents, "Agent", body)
        };
    };
    let snapshot = &view.snapshot;
    let is_pending = snapshot
        .pending_approvals()
        .iter()
        .any(|pending| pending.principal == name);
    let row = Row::new(snapshot, name, is_pending);
    let items = view.select_attention_items(|item| item.subject() == Some(name));

    let body = html! {
        (live("attention", html! {
            @if !items.is_empty() { (card("Needs attention", "", attention_list::list(view, &items))) }
        }))
        div.halves {
            (live("registration", card("Status and registration", pill(row.state), registration(view, &row))))
            (live("commands", card("Commands", html! { small { "Click a command to copy it" } }, commands(view, &row))))
        }
        (live("behaviour", behaviour::summary(view, name)))
        (live("permissions", card("Permissions", "", permissions(view, &row))))
        div.halves {
            (live("approvals", card("Approvals", "", approvals(view, name))))
            (live("leases", card("Leased database accounts", "", leases(view, &row))))
        }
        (live("certificates", card("Certificates", "", certificates::list(view, Some(name)))))
        (recent_requests(view, name).await)
    };
    Page {
        heading: text::name(name),
        freshness: "This page updates itself, except for the list of requests.",
        ..Page::new(Section::Agents, name.strip_prefix("spiffe://").unwrap_or(name), body)
    }
}

fn registration(view: &View<'_>, row: &Row<'_>) -> Html {
    let snapshot = &view.snapshot;
    inner(html! {
        @if snapshot.is_removed(row.name) {
            p { "No identity has this name. It was removed, or never registered." }
        } @else if snapshot.principals.value().is_none() {
            p { (missing("the registration", "readPolicy", &snapshot.principals)) }
        } @else if row.registration.is_none() {
            p { "This name is not registered. CI jobs and pods need no registration: they log in with a token from their platform." }
        }
        dl {
            dt { "Name" } dd { code { (text::short(row.name)) } }
            @if let Some(kind) = row.kind() { dt { "Kind" } dd { (text::capitalized(kind.name())) } }
            @if let Some(principal) = row.registration {
                @if !principal.owner.is_empty() { dt { "Owner" } dd { (text::short(&principal.owner)) } }
                @if !principal.purpose.is_empty() { dt { "Purpose" } dd { (text::short(&principal.purpose)) } }
                @if !principal.groups.is_empty() { dt { "Groups" } dd { (text::message(&principal.groups.join(", "))) } }
                dt { "Expires" }
                dd {
                    (view.time(principal.expires_ms))
                    @if principal.expires_ms != 0 { ", " (view.relative_time(principal.expires_ms)) }
                }
                @if principal.invited_until_ms != 0 { dt { "Invitation ends" } dd { (view.time(principal.invited_until_ms)) } }
            }
            @for suspension in snapshot.suspensions(row.name) {
                dt { "Suspended" } dd.bad { (text::message(&describe_suspension(&suspension, snapshot.now_ms))) }
            }
            @if let Some(activity) = row.activity {
                dt { "Last request" }
                dd {
                    (view.time(activity.last.time_ms))
                    @if !activity.last.source.is_empty() { " from " (text::short(&activity.last.source)) }
                }
            }
        }
    })
}

fn commands(view: &View<'_>, row: &Row<'_>) -> Html {
    let name = view.snapshot.name_for_commands(row.name);
    let is_restricted = !view.snapshot.suspensions(row.name).is_empty();
    let mut commands = Vec::new();
    if row.registration.is_some() && row.kind() != Some(PrincipalKind::Operator) {
        if !view.snapshot.is_suspended(row.name) {
            commands.push(Command::new("agent suspend").operand(name).option("--for", "4h"));
        }
        if is_restricted {
            commands.push(Command::new("agent resume").operand(name));
        }
        // The command sets the expiry, so it would shorten a long registration.
        let soon_ms = view.snapshot.now_ms.saturating_add(EXPIRES_SOON_MS);
        if row
            .registration
            .is_some_and(|principal| (1..soon_ms).contains(&principal.expires_ms))
        {
            commands.push(Command::new("agent change").operand(name).option("--expires", "90d"));
        }
    }
    if row.registration.is_some() {
        commands.push(Command::new("access").operand(name));
    }
    commands.push(
        Command::new("audit search")
            .option("--agent", name)
            .option("--since", "7d"),
    );
    inner(html! {
        @for command in commands { (view.command(command)) }
        @if is_restricted { small { "Resuming ends all of its suspensions." } }
        @if is_restricted && last_loss_ms(view.snapshot.answers()).is_some() {
            small { " This cluster has lost changes. If the agent had new keys or was removed, repeat that first." }
        }
    })
}

fn permissions(view: &View<'_>, row: &Row<'_>) -> Html {
    let Some(policies) = view.snapshot.policies.value() else {
        return sentence(missing("the policies", "readPolicy", &view.snapshot.policies));
    };
    let Some(principal) = row.registration else {
        return sentence(
            "Only a registered identity has permissions of its own. A secret's page lists the jobs that may read it.",
        );
    };
    let set = policies.compiled.as_ref().map_err(Error::clone);
    let rules = match set.and_then(|set| rules_with_actions(set, principal)) {
        Ok(rules) => rules,
        Err(error) => return sentence(unavailable("the policies", "readPolicy", &error)),
    };
    if rules.iter().all(|(rule, _)| rule.policy.effect == Effect::Forbid) {
        return inner(
            html! { p { "No policy permits this identity anything. This command explains how to grant access:" } (help_button("allow")) },
        );
    }
    let (rules, page_links) = paginate(&rules, &view.url, "permissions");
    let headers = html! { th { "Effect" } th { "Actions" } th { "Resource" } th { "Condition" } th { "Policy" } };
    let rows = html! {
        @for (rule, actions) in rules {
            tr {
                td { (pill(effect_label(rule, view.snapshot.now_ms))) }
                td.wrap { (actions.join(", ")) }
                td.wrap { (scope(&rule.resource)) }
                td.wrap {
                    @if rule.conditional { (policy::condition(view, &rule.policy)) } @else { span.quiet { "None" } }
                    @if let Some(note) = &rule.policy.note { small { (text::short(note)) } }
                }
                td.wrap { (policy::link(&rule.policy)) }
            }
        }
    };
    html! { (table("permissions", headers, rows)) (page_links) }
}

fn effect_label(rule: &Rule, now_ms: u64) -> Label {
    match rule.policy.effect {
        Effect::Permit if rule.is_expired(now_ms) => ("Expired permit", Tone::Warning),
        Effect::Forbid if rule.is_expired(now_ms) => ("Expired forbid", Tone::Warning),
        Effect::Permit => ("Permit", Tone::Good),
        Effect::Forbid => ("Forbid", Tone::Bad),
    }
}

/// Renders a policy's scope. One secret or one folder becomes a link.
fn scope(description: &str) -> Html {
    let quoted = |prefix: &str| {
        description
            .strip_prefix(prefix)?
            .strip_prefix("::\"")?
            .strip_suffix('"')
    };
    match (quoted("Secret"), quoted("what is in Folder")) {
        (Some(path), _) => text::resource("read", path),
        (_, Some(folder)) if !folder.is_empty() => text::resource("list", &format!("{folder}/")),
        _ => html! { (text::capitalized(&text::short(description))) },
    }
}

fn approvals(view: &View<'_>, name: &str) -> Html {
    let mut approvals = view.snapshot.approvals();
    approvals.retain(|(holder, _)| holder == name);
    let is_complete = view.snapshot.activity.value().is_some();
    html! {
        @if !approvals.is_empty() {
            ul.feed {
                @for (_, approval) in &approvals {
                    li {
                        span {
                            @if approval.refused { span.bad { "Refused" } } @else { span.good { "Approved" } }
                            " by " (view.short_principal_link(&approval.approver_name))
                        }
                        small { "until " (view.time(approval.until_ms)) }
                        span.reason {
                            @for approved in &approval.what {
                                @let path = format!("{}{}", approved.path, if approved.folder { "/" } else { "" });
                                (text::short(&approved.action)) " " (text::resource(&approved.action, &path)) " "
                            }
                            (text::quote(&approval.reason))
                        }
                    }
                }
            }
        } @else if is_complete {
            (sentence("It has no active approval."))
        }
        @if !is_complete { (sentence(missing("approvals that you could not give", "readAudit", &view.snapshot.activity))) }
    }
}

fn leases(view: &View<'_>, row: &Row<'_>) -> Html {
    if view.snapshot.activity.value().is_none() {
        return sentence(missing("leases", "readAudit", &view.snapshot.activity));
    }
    let leases = row
        .activity
        .into_iter()
        .flat_map(|activity| activity.leases(view.snapshot.now_ms));
    let leases: Vec<_> = leases.collect();
    if leases.is_empty() {
        return sentence("It has renewed no lease in the last 45 seconds.");
    }
    let (leases, page_links) = paginate(&leases, &view.url, "leases");
    html! {
        ul.feed {
            @for (id, lease) in leases {
                li { span { code { (text::short(&lease.role)) } " " small { (id) } } small { "renewed " (view.time(lease.confirmed_ms)) } }
            }
        }
        (page_links)
        p.foot { small { "This list rests on the purposes that the agent has stated. " code { "symbolon lease list" } " asks the database." } }
    }
}

async fn recent_requests(view: &View<'_>, name: &str) -> Html {
    let query = Query {
        filter: Filter {
            agent: Some(name.to_owned()),
            ..Filter::default()
        },
        since_ms: Some(view.snapshot.now_ms.saturating_sub(REQUEST_PERIOD_MS)),
        limit: REQUEST_ROWS,
        ..Query::default()
    };
    let all = Url::new("/audit").with("agent", name);
    let links = html! {
        a href=(all.clone().with("decision", "refused")) { "Only denied" }
        a href=(all) { "All requests" }
    };
    let render = |results: &_| requests::results_table(view, results, "There was no request in the last 24 hours.");
    card("Latest requests in 24 hours", links, view.search(query, render).await)
}
