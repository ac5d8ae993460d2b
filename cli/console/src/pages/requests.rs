//! Renders requests from the audit logs.

use maud::{Html, html};
use symbolon_monitor::request::{LoggedRequest, Outcome};
use symbolon_monitor::search::{Gap, Group, Results};
use symbolon_wire::Code;

use crate::text;
use crate::view::View;
use crate::widgets::{Label, Tone, number, sentence, table};

/// The number of deciding policies, approvers and signers that are shown for a request.
const DETAILS_MAX: usize = 4;
/// The number of characters that are shown of each. The download has the whole text.
const DETAIL_CHARACTERS_MAX: usize = 100;

pub(super) fn outcome_label(request: &LoggedRequest) -> Label {
    match request.outcome() {
        Outcome::Allowed => ("Allowed", Tone::Good),
        Outcome::Pending => ("Pending", Tone::Info),
        Outcome::Denied => ("Denied", Tone::Bad),
        Outcome::Failed => ("Failed", Tone::Warning),
    }
}

/// Names the nodes that logged a request, such as `by nodes 1, 2`.
pub(super) fn deciding_nodes(view: &View<'_>, request: &LoggedRequest) -> String {
    let nodes: Vec<String> = request.nodes().iter().map(u16::to_string).collect();
    match nodes.as_slice() {
        [node] => format!("by node {node}"),
        nodes if nodes.len() == view.snapshot.topology.nodes.len() => "by all nodes".to_owned(),
        nodes => format!("by nodes {}", nodes.join(", ")),
    }
}

/// Explains the nodes' decision.
pub(super) fn reason(view: &View<'_>, request: &LoggedRequest) -> String {
    let reason = match request.outcome() {
        Outcome::Denied => view.snapshot.denial_reason(request).describe(),
        Outcome::Pending => "It needs an approval.".to_owned(),
        Outcome::Failed if request.code == Some(Code::NotFound) => "It does not exist.".to_owned(),
        Outcome::Failed => text::capitalized(&request.decision),
        Outcome::Allowed => {
            let details = request.policies.iter().take(DETAILS_MAX);
            let mut details: Vec<String> = details
                .map(|detail| text::clip(detail, DETAIL_CHARACTERS_MAX))
                .collect();
            details.extend((request.policies.len() > DETAILS_MAX).then(|| "…".to_owned()));
            details.join("; ")
        }
    };
    text::message(&reason)
}

fn decision(view: &View<'_>, request: &LoggedRequest) -> Html {
    let (word, tone) = outcome_label(request);
    html! { span class=(tone) { (word) } small { (reason(view, request)) } }
}

/// Renders a client's stated purpose. For a signed change, the entry has the node's description instead.
fn purpose(request: &LoggedRequest) -> Html {
    match request.source.is_empty() {
        true => html! { small { (text::short(&request.purpose)) } },
        false => text::quote(&request.purpose),
    }
}

fn target(request: &LoggedRequest) -> Html {
    html! { (text::short(&request.action)) " " (text::resource(&request.action, &request.resource)) }
}

/// Renders the results of a search as a table, and names the logs that it did not cover.
pub(super) fn results_table(view: &View<'_>, results: &Results, empty_message: &str) -> Html {
    html! {
        @if !results.groups.is_empty() {
            (group_table(view, &results.groups))
        } @else if !results.requests.is_empty() {
            (request_table(view, results))
        } @else if results.is_finished {
            (sentence(empty_message))
        }
        @for gap in gaps(results) { p.foot { small { (gap) } } }
    }
}

fn request_table(view: &View<'_>, results: &Results) -> Html {
    let headers = html! { th { "Time" } th { "Who" } th { "Request" } th { "Stated purpose" } th { "Decision" } th { "Node:entry" } };
    let rows = html! {
        @for request in &results.requests {
            tr {
                td { (view.time(request.time_ms)) }
                td.wrap.who { (text::principal_link(&request.principal)) small { (text::short(&request.source)) } }
                td.wrap { (target(request)) @if request.version != 0 { small { "version " (request.version) } } }
                td.wrap { (purpose(request)) }
                td.wrap { (decision(view, request)) }
                td { small { (text::short(&request.positions().join(" "))) } }
            }
        }
    };
    table("requests", headers, rows)
}

fn group_table(view: &View<'_>, groups: &[Group]) -> Html {
    let headers = html! {
        th { "Who" } th { "Request" } th { "Stated purpose" } th { "Decision" }
        th.number { "Count" } th.number { "First" } th.number { "Last" }
    };
    let rows = html! {
        @for group in groups {
            tr {
                td.wrap.who { (text::principal_link(&group.last.principal)) }
                @if group.is_remainder {
                    td.quiet colspan="2" { "Further requests, with other purposes or targets" }
                } @else {
                    td.wrap { (target(&group.last)) }
                    td.wrap { (purpose(&group.last)) }
                }
                td.wrap { (decision(view, &group.last)) }
                td.number { (number(group.count)) }
                td.number { (view.time(group.first_ms)) }
                td.number { (view.time(group.last.time_ms)) }
            }
        }
    };
    table("counted requests", headers, rows)
}

/// Describes each log that a search has not covered completely.
pub(super) fn gaps(results: &Results) -> Vec<Html> {
    let incomplete = results.gaps.iter().map(|(node, gap)| match gap {
        Gap::Failed(error) => html! { "The log of node " (node) " was not searched completely. " (text::error(error)) },
        Gap::Archived => html! {
            "Node " (node) " has archived its older entries. To search them, use "
            code { "symbolon audit search" } " with " code { "--archive DIR" } "."
        },
    });
    let replaced = results.replaced_nodes.iter().map(|node| {
        html! {
            "Node " (node) " was replaced, and its log is not searched here. "
            code { "symbolon audit search" } " includes the copy that was saved, if this machine has it."
        }
    });
    let losses = results.losses.iter().map(|loss| html! { "Note: " (loss) "." });
    incomplete.chain(losses).chain(replaced).collect()
}
