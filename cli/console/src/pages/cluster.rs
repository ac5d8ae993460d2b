//! The page about the cluster: nodes, operators and policy files.

use std::collections::BTreeMap;

use maud::{Html, html};
use symbolon_monitor::Snapshot;
use symbolon_monitor::attention::Kind;
use symbolon_monitor::nodes::{NodeLocation, leader, lost_nodes, serving_count};
use symbolon_monitor::restore::backup_age;
use symbolon_monitor::text::format_count;
use symbolon_wire::Code;
use symbolon_wire::v1::StatusReply;

use super::{attention as attention_list, policy};
use crate::layout::{Page, Section};
use crate::view::{View, missing};
use crate::widgets::{Label, Tone, card, inner, live, number, paginate, pill, sentence, table};
use crate::{charts, text};

/// A node of the roster, with what it reports.
struct Node<'a> {
    location: &'a NodeLocation,
    status: Option<&'a StatusReply>,
    state: Label,
}

impl Node<'_> {
    /// Returns the number of fragments that the node has and should have, if it lacks some.
    fn repair_progress(&self) -> Option<(u64, u64)> {
        let status = self.status.filter(|status| status.fragments_missing > 0)?;
        let total = status.fragments.max(status.fragments_missing);
        Some((total - status.fragments_missing, total))
    }

    fn progress_text(&self) -> Html {
        html! {
            @if let Some((present, total)) = self.repair_progress() {
                small { (number(present)) " of " (number(total)) " fragments" }
            }
        }
    }
}

fn nodes(snapshot: &Snapshot) -> Vec<Node<'_>> {
    let answers = snapshot.answers();
    let (leader, lost) = (leader(answers), lost_nodes(answers));
    let to_node = |location| {
        let &NodeLocation { index, .. } = location;
        let answer = answers
            .iter()
            .find(|(node, _)| *node == index)
            .map(|(_, answer)| answer);
        let state = match answer {
            _ if lost.contains(&index) => ("Lost", Tone::Bad),
            None => ("Connecting", Tone::Quiet),
            Some(Err(error)) if error.code == Code::Sealed => ("Sealed", Tone::Bad),
            Some(Err(error)) if matches!(error.code, Code::UnknownKey | Code::Denied) => ("Unknown", Tone::Quiet),
            Some(Err(error)) if error.code == Code::Frozen => ("Not serving", Tone::Bad),
            Some(Err(_)) => ("Unreachable", Tone::Bad),
            Some(Ok(status)) => match status.state.as_str() {
                "serving" if status.fragments_missing > 0 => ("Repairing", Tone::Warning),
                "serving" if leader == Some(index) => ("Leader", Tone::Good),
                "serving" => ("Serving", Tone::Good),
                "booting" => ("Starting", Tone::Warning),
                "degraded" => ("Degraded", Tone::Warning),
                "sealed" => ("Sealed", Tone::Bad),
                _ => ("Not serving", Tone::Bad),
            },
        };
        Node {
            location,
            status: answer.and_then(|answer| answer.as_ref().ok()),
            state,
        }
    };
    snapshot.topology.nodes.iter().map(to_node).collect()
}

/// Renders the ring of nodes beside their states.
pub(super) fn summary(view: &View<'_>) -> Html {
    let nodes = nodes(&view.snapshot);
    let share = |node: &Node<'_>| match node.repair_progress() {
        Some((present, total)) => (present as f64 / total as f64).min(0.99),
        None => f64::from(u8::from(node.state.1 == Tone::Good)),
    };
    let lacks_hsm = view.attention_items.iter().any(|item| item.kind == Kind::Development);
    html! {
        div.nodes {
            (charts::ring(&nodes.iter().map(share).collect::<Vec<_>>(), serving_count(view.snapshot.answers())))
            ul {
                @for node in &nodes {
                    li {
                        span { b { "Node " (node.location.index) } " " small { (text::short(&node.location.region)) } }
                        span class=(node.state.1) { (node.state.0) }
                        (node.progress_text())
                    }
                }
            }
        }
        p.foot { small {
            "A read needs " (view.snapshot.topology.threshold) " nodes."
            @if lacks_hsm { " No HSM: development only." }
        } }
    }
}

pub(crate) fn page(view: &View<'_>) -> Page {
    use Kind::{Development, Integrity, NoQuorum, NodeDown, NodeWarning, Repair, Replacement, Restore};
    let items = view.select_attention_items(|item| {
        matches!(
            item.kind,
            NoQuorum | Integrity | NodeDown | Replacement | Restore | Repair | NodeWarning | Development
        )
    });
    let topology = &view.snapshot.topology;
    let roster = html! { small { "Roster version " (topology.version) ", cluster id " code { (topology.cluster) } } };
    let body = html! {
        div.halves {
            (live("summary", card("Quorum", "", summary(view))))
            (live("operators", card("Operators", "", operators(view))))
        }
        (live("nodes", card("Nodes", roster, node_table(view))))
        (live("attention", html! { @if !items.is_empty() { (card("Warnings", "", attention_list::list(view, &items))) } }))
        (live("policies", policy_files(view)))
    };
    Page::new(Section::Cluster, "Cluster", body)
}

fn node_table(view: &View<'_>) -> Html {
    let headers = html! {
        th { "Node" } th { "State" } th { "Address" } th { "Version" } th { "Key storage" } th { "Last backup" }
        th.number { "Applied entries" } th.number { "Audit entries" }
    };
    let rows = html! {
        @for node in nodes(&view.snapshot) {
            tr {
                td.fixed { b { "Node " (node.location.index) } small { (text::short(&node.location.region)) } }
                td { (pill(node.state)) (node.progress_text()) }
                td.fixed { code { (text::short(&node.location.address)) } }
                @if let Some(status) = node.status {
                    td { (text::short(&status.software)) small { "feature level " (status.feature_level) } }
                    td.wrap { (text::short(&status.token)) }
                    td { (backup_age(status)) }
                    td.number { (number(status.applied)) }
                    td.number { (number(status.audit_size)) small { (number(status.audit_cosigned)) " cosigned" } }
                } @else {
                    td.quiet colspan="5" { "No status" }
                }
            }
        }
    };
    table("nodes", headers, rows)
}

fn operators(view: &View<'_>) -> Html {
    let Some(operators) = view.snapshot.operators.value() else {
        return sentence(missing("the operators", "readStatus", &view.snapshot.operators));
    };
    let signatures = |count: u32| format_count(count as usize, "signature", "signatures");
    inner(html! {
        ul { @for operator in &operators.list { li { (text::principal_link(&operator.name)) } } }
        dl {
            dt { "Changing policies" } dd { (signatures(operators.policy_signatures)) }
            dt { "Changing identities" } dd { (signatures(operators.identity_signatures)) }
            dt { "Changing operators" } dd { (signatures(operators.needed)) }
        }
    })
}

fn policy_files(view: &View<'_>) -> Html {
    let Some(policies) = view.snapshot.policies.value() else {
        return card(
            "Policies",
            "",
            sentence(missing("the policies", "readPolicy", &view.snapshot.policies)),
        );
    };
    let mut ids_by_file: BTreeMap<&str, Vec<&str>> = BTreeMap::new();
    for policy in policies.compiled.iter().flat_map(|set| set.policies()) {
        ids_by_file.entry(&policy.file).or_default().push(&policy.id);
    }
    let (sources, page_links) = paginate(&policies.reply.sources, &view.url, "page");
    let rows = html! {
        @for source in sources {
            @let ids = ids_by_file.get(source.name.as_str()).map_or(&[][..], Vec::as_slice);
            tr {
                td.wrap { a.path href=(policy::file_url(&source.name)) { (text::short(&source.name)) } }
                td.wrap { (text::short(&ids.join(", "))) }
                td.number { (number(ids.len())) }
            }
        }
    };
    let body = html! {
        @if let Err(error) = &policies.compiled { (sentence(html! { "This version of Symbolon cannot analyse the policies. " (text::error(error)) })) }
        @if sources.is_empty() {
            (sentence("There is no policy, so every request for a secret is denied."))
        } @else {
            (table("policy files", html! { th { "File" } th { "Policies" } th.number { "Count" } }, rows))
        }
        (page_links)
    };
    card(
        "Policies",
        html! { small { "Version " (policies.reply.version) } },
        body,
    )
}
