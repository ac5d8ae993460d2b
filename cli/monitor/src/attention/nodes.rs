//! Derives warnings for operators from the nodes' status reports, each with a next step.

use std::collections::{BTreeMap, BTreeSet};

use symbolon_cli_common::limits::{CLOCK_SKEW_FAIL, LAG_WARN};
use symbolon_cli_common::output::with_thousands_separators;
use symbolon_cli_common::times::{format_short_time, ms};
use symbolon_client::Code;
use symbolon_wire::frame::NO_ROOM;
use symbolon_wire::v1::StatusReply;

use super::{Item, Kind, restores};
use crate::command::Command;
use crate::nodes::{Answer, lost_nodes, serving_count};

/// A node's number with the status that it reported.
type NodeStatus<'a> = (u16, &'a StatusReply);

/// Returns all warnings about the cluster's health that follow from the nodes' status replies. `now_ms` is the time on
/// this machine's clock.
pub fn items(answers: &[Answer], threshold: usize, now_ms: u64) -> Vec<Item> {
    let statuses: Vec<NodeStatus<'_>> = answers
        .iter()
        .filter_map(|(node, answer)| Some((*node, answer.as_ref().ok()?)))
        .collect();
    let mut warnings = vec![
        (Kind::NodeDown, unreachable_warnings(answers)),
        (Kind::NodeDown, not_serving_warnings(answers, &statuses)),
        (Kind::NodeWarning, clock_warnings(&statuses, now_ms)),
        (Kind::NodeWarning, mismatch_warnings(&statuses)),
    ];
    for (node, status) in &statuses {
        warnings.extend([
            (Kind::Integrity, integrity_warnings(*node, status)),
            (
                Kind::Repair,
                missing_fragments_warning(*node, status).into_iter().collect(),
            ),
            (Kind::NodeWarning, fragment_warnings(*node, status)),
            (
                Kind::Development,
                software_token_warning(*node, status).into_iter().collect(),
            ),
        ]);
    }
    let serving = serving_count(answers);
    warnings.extend([
        (Kind::NodeWarning, moved_warnings(&statuses)),
        (Kind::Replacement, next_roster_warning(&statuses).into_iter().collect()),
        (Kind::Integrity, cloned_key_warnings(&statuses)),
        (Kind::Integrity, divergence_warnings(&statuses)),
        (
            Kind::NoQuorum,
            quorum_warning(serving, answers, threshold).into_iter().collect(),
        ),
        (
            Kind::NodeDown,
            failure_margin(serving, answers.len(), threshold).into_iter().collect(),
        ),
    ]);
    let to_items = |(kind, texts): (Kind, Vec<String>)| {
        let command = match kind {
            Kind::Integrity => Some(Command::new("audit verify")),
            Kind::Development => None,
            _ => Some(Command::new("status")),
        };
        texts
            .into_iter()
            .map(move |text| Item::new(kind).report(text).command(command.clone()))
    };
    let items = warnings.into_iter().flat_map(to_items);
    items.chain(restores::items(answers, &statuses)).collect()
}

fn quorum_warning(serving: usize, answers: &[Answer], threshold: usize) -> Option<String> {
    let is_rejected = |(_, answer): &&Answer| answer.as_ref().is_err_and(|error| error.code == Code::UnknownKey);
    let (nodes, unknown) = (answers.len(), answers.iter().filter(is_rejected).count());
    (serving < threshold).then(|| match serving + unknown < threshold {
        true => format!("{serving} of {nodes} nodes serve, {threshold} are needed: nothing can be read or written"),
        false => format!(
            "{serving} of {nodes} nodes serve this identity, {threshold} are needed; the cluster may still serve others"
        ),
    })
}

/// Returns a message that says how many more nodes may fail before the cluster stops serving. It applies only when some
/// nodes are already down.
fn failure_margin(serving: usize, nodes: usize, threshold: usize) -> Option<String> {
    if serving == nodes {
        return None;
    }
    let outlook = match serving.checked_sub(threshold)? {
        0 => "if one more fails, reads and writes stop".to_owned(),
        1 => "one more may fail".to_owned(),
        spare => format!("{spare} more may fail"),
    };
    Some(format!("{serving} of {nodes} nodes serve: {outlook}"))
}

/// Returns warnings about nodes that do not answer.
fn unreachable_warnings(answers: &[Answer]) -> Vec<String> {
    let lost = lost_nodes(answers);
    let restore = crate::restore::ClusterRestore::of(answers);
    // A backup with changes that the cluster has lost would freeze its node.
    let backup = match restore {
        None => "any backup, except one that docs/operations/frozen-node.md has ruled out".to_owned(),
        Some(restore) => format!(
            "a backup that was taken while it served after {}, or one that ends by log entry {}",
            symbolon_cli_common::times::format_timestamp(restore.time_ms),
            restore.surviving_index
        ),
    };
    let caution = match restore {
        Some(_) => {
            "\n  if it may have a change of nodes that the cluster's restore has lost, first read docs/operations/frozen-node.md"
        }
        None => "",
    };
    let unreachable = answers
        .iter()
        .filter(|(node, _)| !lost.contains(node))
        .filter_map(|(node, answer)| Some((node, answer.as_ref().err()?)));
    unreachable
        .map(|(node, error)| match (error.code, error.because.first()) {
            (Code::Sealed, Some(cause)) if cause.starts_with(NO_ROOM) => {
                format!("node {node} is sealed and cannot start: {cause}; unseal it once it has disk space")
            }
            (Code::Frozen, _) => format!(
                "node {node} is frozen, and answers only the operators that it knew when it froze. Do not restart it; \
                 one of them must follow docs/operations/frozen-node.md"
            ),
            (Code::Sealed, _) => format!("node {node} is sealed and waits for operators: symbolon ceremony unseal"),
            (Code::UnknownKey, _) if [" was removed", " is suspended"].iter().any(|end| error.message.ends_with(end)) => {
                format!("node {node} says that {}; a restored node may be out of date about that", error.message)
            }
            (Code::UnknownKey, _) => {
                format!(
                    "node {node} does not know this identity yet: it is catching up, or a restore has lost it; if this \
                     persists, check its log. While it waits for another node, it answers only the operators that it knew before"
                )
            }
            _ if crate::nodes::has_other_roster(error) => format!(
                "node {node} runs with another roster. If this lasts, a restore has lost a change of nodes: export the log of each \
                 node that still has that change, stop it, and run symbolon node accept-roster (docs/operations/frozen-node.md)"
            ),
            _ if is_reported_lost(*node, answers) => format!(
                "node {node} gives no answer, and another node says that it was declared lost. If so, do not start it; \
                 a restored node learns that after: symbolon operator override {node}"
            ),
            _ => format!(
                "node {node} gives no answer: start symbolon-node on its machine if it is not running. If its disk is lost, \
                 restore it with its token and {backup} (symbolon-node restore); without these: symbolon node replace {node}{caution}"
            ),
        })
        .collect()
}

/// Returns whether any node says that `node` was declared lost. Restored nodes may have forgotten that.
fn is_reported_lost(node: u16, answers: &[Answer]) -> bool {
    let mut statuses = answers.iter().filter_map(|(_, answer)| answer.as_ref().ok());
    statuses.any(|status| status.lost.contains(&node.into()))
}

/// Returns warnings about nodes that answer but are not serving, or that lag behind.
fn not_serving_warnings(answers: &[Answer], statuses: &[NodeStatus<'_>]) -> Vec<String> {
    let applied = statuses.iter().map(|(_, status)| status.applied).max().unwrap_or(0);
    let mut warnings = Vec::new();
    for (node, status) in statuses {
        match status.state.as_str() {
            "serving" => {}
            "degraded" => warnings.push(format!("node {node} releases nothing: {}", status.reason)),
            "frozen" => warnings.push(format!(
                "node {node} is frozen: {}\n  if this lasts, the others may lack a revocation that it has applied. Do not \
                 restart it; save its log, and follow docs/operations/frozen-node.md: symbolon audit export --node {node} \
                 --to frozen-{node}",
                status.reason
            )),
            "removed" if status.disputed => warnings.push(format!(
                "node {node} was declared lost, and runs again. If another node was restored meanwhile, it may have the only \
                 copy of a revocation, so before you stop it: symbolon audit export --node {node} --to lost-{node}; \
                 symbolon recover --frozen lost-{node}"
            )),
            _ if status.disputed => warnings.push(format!(
                "node {node} is booting: {}{}\n  another node has a different history, so start any missing node. If this \
                 lasts, save its log, and follow docs/operations/frozen-node.md: symbolon audit export --node {node} --to \
                 frozen-{node}",
                status.reason, recovery_advice(&status.reason, answers)
            )),
            state => {
                let recovery_advice = recovery_advice(&status.reason, answers);
                warnings.push(format!("node {node} is {state}: {}{recovery_advice}", status.reason));
            }
        }
        if applied - status.applied > LAG_WARN {
            warnings.push(format!("node {node} is {} entries behind", applied - status.applied));
        }
    }
    warnings
}

/// Returns advice for when a restarted node is waiting for other nodes, with the least drastic remedy first. `reason`
/// names those nodes, as in "waiting for an answer of node 1 and 3". If a node has answered this client, the advice
/// never suggests declaring it lost.
fn recovery_advice(reason: &str, answers: &[Answer]) -> String {
    let awaited = parse_awaited_nodes(reason);
    let is_stuck = |status: &symbolon_wire::v1::StatusReply| {
        status.leader == 0 && status.restore.is_some_and(|restore| !restore.rejoined)
    };
    if awaited.is_empty()
        && answers.iter().any(|(_, answer)| answer.is_err())
        && answers.iter().flat_map(|(_, answer)| answer).all(is_stuck)
    {
        return "\n  it may wait for entries that only a missing node has. If that one was lost during this restore, stop \
                all nodes, and restore them again with --replace".to_owned();
    }
    let is_unreachable = |node: &&u16| {
        let entry = answers.iter().find(|(other, _)| other == *node);
        entry.is_some_and(
            |(_, answer)| matches!(answer, Err(error) if !matches!(error.code, Code::Sealed | Code::Frozen) && !crate::nodes::has_other_roster(error)),
        )
    };
    let is_reachable = |node: &&u16| answers.iter().any(|(other, answer)| other == *node && answer.is_ok());
    let to_strings = |to_strings: Vec<&u16>| to_strings.into_iter().map(u16::to_string).collect::<Vec<_>>();
    let unreachable = to_strings(awaited.iter().filter(is_unreachable).collect());
    let reachable = to_strings(awaited.iter().filter(is_reachable).collect());
    let needed = answers.len() / 2 + 1;
    if !unreachable.is_empty() && answers.len() - unreachable.len().min(answers.len()) < needed {
        return format!("\n  start node {}: {needed} nodes are needed", unreachable.join(" or "));
    }
    if !unreachable.is_empty()
        && awaited
            .iter()
            .filter(is_unreachable)
            .all(|node| is_reported_lost(*node, answers))
    {
        return format!(
            "\n  to continue without a node that was declared lost: symbolon operator override {}",
            unreachable.join(" ")
        );
    }
    if !unreachable.is_empty() {
        let lost_commands = unreachable.iter().map(|node| format!("symbolon operator lost {node}"));
        return format!(
            "\n  start node {}; if its disk is gone, restore it (docs/operations/backup.md)\n  \
             to continue without it this time: symbolon operator override {}\n  only if it never comes back: {}",
            unreachable.join(" and "),
            unreachable.join(" "),
            Vec::from_iter(lost_commands).join(" and ")
        );
    }
    if let Some(frozen) = crate::nodes::frozen_nodes(answers)
        .iter()
        .find(|node| awaited.contains(node))
    {
        return format!(
            "\n  node {frozen} is frozen, and may have revocations that the others lack; to continue without it: symbolon operator override {frozen}"
        );
    }
    match reachable.is_empty() {
        true => String::new(),
        false => format!(
            ", which answers here: if this persists, check the network (UDP) between them and the log of node {}",
            reachable.join(" and ")
        ),
    }
}

/// Returns the numbers of the nodes that a starting node is waiting for. `reason` is the text from its status, such as
/// "waiting for an answer of node 1 and 3".
fn parse_awaited_nodes(reason: &str) -> Vec<u16> {
    let nodes = reason
        .strip_prefix("waiting for ")
        .and_then(|rest| rest.split_once("node "));
    let words = nodes.map_or("", |(_, nodes)| nodes).split(' ');
    let words = words.take_while(|word| *word == "and" || word.parse::<u16>().is_ok());
    words.filter_map(|word| word.parse().ok()).collect()
}

/// Returns warnings about wrong clocks, and about log time that is still ahead because of them. The nodes' clocks and
/// this machine's clock together decide which one is wrong.
fn clock_warnings(statuses: &[NodeStatus<'_>], now_ms: u64) -> Vec<String> {
    let mut warnings = Vec::new();
    for (node, offset) in skewed_clocks(statuses, now_ms) {
        let status = statuses
            .iter()
            .find(|(other, _)| *other == node)
            .map(|(_, status)| status);
        // A degraded node already names its clock as the reason.
        if status.is_some_and(|status| status.state != "degraded") {
            warnings.push(format!("the clock of node {node} is {offset}: set it (NTP)"));
        }
    }
    let ahead = statuses.iter().find(|(_, status)| {
        let ahead_ms = status.log_time_ms.saturating_sub(status.clocks_ms);
        status.clocks_ms != 0 && ahead_ms > ms(CLOCK_SKEW_FAIL)
    });
    if let Some((_, status)) = ahead {
        warnings.push(format!(
            "log time is ahead, because clocks were wrong: until the clocks reach it ({}), `--ttl` is refused, and \
             anything with a TTL expires early",
            format_short_time(status.log_time_ms, status.clocks_ms)
        ));
    }
    warnings
}

/// Returns the nodes whose clocks differ from the majority, each with a description of the offset. Earlier builds do
/// not report their clocks.
pub fn skewed_clocks(statuses: &[NodeStatus<'_>], now_ms: u64) -> BTreeMap<u16, String> {
    let reporting = statuses.iter().filter(|(_, status)| status.clock_ms != 0);
    let mut times: Vec<u64> = reporting.clone().map(|(_, status)| status.clock_ms).collect();
    // With an even number of nodes, this machine's clock breaks the tie.
    if times.len().is_multiple_of(2) {
        times.push(now_ms);
    }
    times.sort_unstable();
    let Some(median_ms) = times.get(times.len() / 2).copied() else {
        return BTreeMap::new();
    };
    let skewed = reporting.filter(|(_, status)| status.clock_ms.abs_diff(median_ms) > ms(CLOCK_SKEW_FAIL));
    skewed
        .map(|(node, status)| {
            let direction = if status.clock_ms > median_ms { "ahead" } else { "behind" };
            (
                *node,
                format!("{} s {direction}", status.clock_ms.abs_diff(median_ms) / 1000),
            )
        })
        .collect()
}

/// Returns warnings about values that should be the same on all nodes but are not.
fn mismatch_warnings(statuses: &[NodeStatus<'_>]) -> Vec<String> {
    let mut warnings = Vec::new();
    // A node that is booting has no leader yet.
    let with_leader: Vec<NodeStatus<'_>> = statuses
        .iter()
        .copied()
        .filter(|(_, status)| status.leader != 0)
        .collect();
    warn_if_different(
        &with_leader,
        "leader",
        |status| status.leader.to_string(),
        &mut warnings,
    );
    warn_if_different(
        statuses,
        "roster version",
        |status| status.roster_version.to_string(),
        &mut warnings,
    );
    // Policies are log entries: a node that has not applied them yet lags, but does not differ.
    let highest = statuses.iter().map(|(_, status)| status.applied).max().unwrap_or(0);
    let up_to_date: Vec<NodeStatus<'_>> = statuses
        .iter()
        .copied()
        .filter(|(_, status)| status.applied == highest)
        .collect();
    warn_if_different(
        &up_to_date,
        "policy version",
        |status| status.policy_version.to_string(),
        &mut warnings,
    );
    warn_if_different(statuses, "software", |status| status.software.clone(), &mut warnings);
    warn_if_different(
        statuses,
        "the highest feature level that their builds know",
        |status| status.build_level.to_string(),
        &mut warnings,
    );
    warn_if_different(statuses, "TLS group", |status| status.tls_group.clone(), &mut warnings);
    warnings
}

/// Adds a warning if the nodes report different values for `property`.
fn warn_if_different(
    statuses: &[NodeStatus<'_>],
    property: &str,
    value_of: impl Fn(&StatusReply) -> String,
    warnings: &mut Vec<String>,
) {
    let Some((_, first)) = statuses.first() else { return };
    if statuses.iter().any(|(_, status)| value_of(status) != value_of(first)) {
        let node_values: Vec<String> = statuses
            .iter()
            .map(|(node, status)| format!("node {node}: {}", value_of(status)))
            .collect();
        warnings.push(format!("the nodes differ in {property} ({})", node_values.join(", ")));
    }
}

/// Returns warnings about the logs that one node has found to be forked or damaged, its own included.
fn integrity_warnings(node: u16, status: &StatusReply) -> Vec<String> {
    let mut warnings = Vec::new();
    for excluded in &status.excluded {
        warnings.push(format!(
            "node {node} has caught node {excluded} showing two histories, and no longer counts it"
        ));
    }
    for outvoted in &status.outvoted {
        warnings.push(format!(
            "node {node} and others agree that the log of node {outvoted} is not theirs, and no longer follow it: look \
             into node {outvoted}. Once that is restored, stop all nodes and start them again, or they may elect no leader"
        ));
    }
    warnings.extend(audit_faults(node, status));
    warnings
}

fn software_token_warning(node: u16, status: &StatusReply) -> Option<String> {
    let is_software = status.token.contains("software");
    is_software.then(|| format!("node {node} keeps its keys in files: for development only"))
}

/// Returns a warning while a new or restored node lacks fragments.
fn missing_fragments_warning(node: u16, status: &StatusReply) -> Option<String> {
    let total = status.fragments;
    let missing = status.fragments_missing;
    if missing == 0 {
        return None;
    }
    if total == 0 {
        let lost = with_thousands_separators(missing);
        return Some(format!(
            "node {node} has lost {lost} fragments, and its build cannot recover them from the others: upgrade it"
        ));
    }
    let held = with_thousands_separators(total.saturating_sub(missing));
    let total = with_thousands_separators(total);
    Some(format!(
        "node {node} has {held} of {total} fragments; the others are restoring the rest if they can, so keep them running. If this stalls: \
         symbolon list --lost-fragments"
    ))
}

/// Returns warnings about a node's repaired fragments that cannot be checked against their dealing, and about wrong
/// data that other nodes sent for a repair.
fn fragment_warnings(node: u16, status: &StatusReply) -> Vec<String> {
    let mut warnings = Vec::new();
    if status.fragments_unproven > 0 {
        let unproven = with_thousands_separators(status.fragments_unproven);
        warnings.push(format!(
            "{unproven} fragments of node {node} were recovered from peers and cannot be proven: an older client stored these \
             values, or a node sent wrong parts. Store them again: symbolon list --unproven"
        ));
    }
    if status.lacks_key_share {
        warnings.push(format!(
            "node {node} cannot sign tokens or certificates. If this stays after its fragments are repaired: \
             symbolon token rekey, and symbolon ca rekey"
        ));
    }
    for faulty_node in &status.wrong_parts {
        warnings.push(match faulty_node {
            0 => format!("one of the other nodes gave node {node} wrong parts of fragments; which one is not known"),
            faulty_node => format!(
                "node {faulty_node} gave node {node} wrong parts of fragments: its memory is faulty, or it is compromised"
            ),
        });
    }
    warnings
}

/// Returns the faults that a node reports in its own audit log and in the logs of others.
pub fn audit_faults(node: u16, status: &StatusReply) -> Vec<String> {
    let mut faults = Vec::new();
    if !status.audit_fault.is_empty() && !restores::awaits_gap_of_restore(status) {
        let fault = symbolon_cli_common::output::printable(&status.audit_fault);
        faults.push(format!("the audit log of node {node} does not verify: {fault}"));
    }
    for forked in &status.audit_forks {
        faults.push(format!(
            "node {node} has proof that node {forked} signed two histories of its audit log"
        ));
    }
    faults
}

/// Returns warnings about nodes that the others reach only at a different address than the roster's.
fn moved_warnings(statuses: &[NodeStatus<'_>]) -> Vec<String> {
    let moved: BTreeSet<u32> = statuses
        .iter()
        .flat_map(|(_, status)| &status.moved)
        .map(|moved_node| moved_node.node)
        .collect();
    let warning = |node: u32| {
        format!("node {node} has moved, and programs may look for it at its old address: symbolon node move")
    };
    moved.into_iter().map(warning).collect()
}

/// Returns a warning while nodes have not yet signed the next roster.
fn next_roster_warning(statuses: &[NodeStatus<'_>]) -> Option<String> {
    let waiting = statuses.iter().filter(|(_, status)| status.successor != 0);
    let (_, status) = waiting.max_by_key(|(_, status)| (status.successor, status.applied))?;
    let unsigned: Vec<String> = status.unsigned.iter().map(u32::to_string).collect();
    Some(format!(
        "roster {} waits for the signature of node {}: start it or replace it (symbolon node replace)",
        status.successor,
        unsigned.join(" and ")
    ))
}

/// Returns warnings about nodes whose keys a second process has used.
fn cloned_key_warnings(statuses: &[NodeStatus<'_>]) -> Vec<String> {
    let copied: BTreeSet<u32> = statuses
        .iter()
        .flat_map(|(_, status)| &status.copies)
        .copied()
        .collect();
    let warning = |node: u32| {
        format!(
            "within the last hour, a second process with the keys of node {node} was refused: stop it, and find out who copied disk \
             and token"
        )
    };
    copied.into_iter().map(warning).collect()
}

/// Returns warnings about nodes whose hash chains or states differ at the same log index, which must never happen.
fn divergence_warnings(statuses: &[NodeStatus<'_>]) -> Vec<String> {
    let mut warnings = Vec::new();
    for (position, (node, status)) in statuses.iter().enumerate() {
        for (other, other_status) in statuses.iter().skip(position + 1) {
            if status.applied == other_status.applied && status.chain != other_status.chain {
                warnings.push(format!(
                    "nodes {node} and {other} show different histories at entry {}",
                    status.applied
                ));
            }
            if status.mark != 0 && status.mark == other_status.mark && status.state_root != other_status.state_root {
                warnings.push(format!(
                    "nodes {node} and {other} reached different states at entry {}: one of their builds is \
                     incompatible with this cluster",
                    status.mark
                ));
            }
        }
    }
    warnings
}

#[cfg(test)]
mod tests {
    use super::*;
    use symbolon_cli_common::failure::Error;

    const NOW_MS: u64 = 1_800_000_000_000;
    const HOUR_MS: u64 = 3_600_000;

    fn serving(applied: u64, chain: &'static [u8]) -> StatusReply {
        StatusReply {
            state: "serving".into(),
            leader: 1,
            applied,
            chain: chain.into(),
            clock_ms: NOW_MS,
            clocks_ms: NOW_MS,
            log_time_ms: NOW_MS,
            ..StatusReply::default()
        }
    }

    fn unreachable(node: u16, code: Code) -> Answer {
        (node, Err(Error::new(code, "no answer in time")))
    }

    fn warnings(answers: &[Answer]) -> Vec<String> {
        items(answers, 0, NOW_MS).iter().map(Item::to_string).collect()
    }

    fn warning_text(answers: &[Answer]) -> String {
        warnings(answers).join("\n")
    }

    #[test]
    fn the_margin_is_told_once_a_node_is_missing() {
        assert_eq!(failure_margin(3, 3, 2), None);
        assert_eq!(
            failure_margin(2, 3, 2).as_deref(),
            Some("2 of 3 nodes serve: if one more fails, reads and writes stop")
        );
        assert_eq!(
            failure_margin(4, 5, 3).as_deref(),
            Some("4 of 5 nodes serve: one more may fail")
        );
        assert_eq!(
            failure_margin(1, 3, 2),
            None,
            "another warning says that nothing can be read"
        );
    }

    #[test]
    fn nodes_that_agree_give_no_warning() {
        let answers = [
            (1, Ok(serving(9, b"a"))),
            (2, Ok(serving(9, b"a"))),
            (3, Ok(serving(8, b"b"))),
        ];
        assert_eq!(warning_text(&answers), "");
    }

    #[test]
    fn a_node_that_cannot_sign_tokens_is_named() {
        let without_share = StatusReply {
            lacks_key_share: true,
            ..serving(9, b"a")
        };
        let text = warning_text(&[(1, Ok(serving(9, b"a"))), (2, Ok(without_share))]);
        assert!(
            text.contains("node 2 cannot sign tokens") && !text.contains("node 1"),
            "{text}"
        );
    }

    #[test]
    fn forks_lag_another_leader_and_exclusions_give_warnings() {
        let mut divergent = serving(10_000, b"b");
        divergent.leader = 2;
        divergent.excluded = vec![3];
        divergent.outvoted = vec![4];
        divergent.audit_forks = vec![3];
        divergent.copies = vec![3];
        divergent.audit_fault = "node 1 cosigned a checkpoint over 9 entries; this log has 7".into();
        let text = warning_text(&[
            (1, Ok(serving(10_000, b"a"))),
            (2, Ok(divergent)),
            (3, Ok(serving(1, b"c"))),
        ]);
        for expected in [
            "nodes 1 and 2 show different histories",
            "node 3 is 9999 entries behind",
            "differ in leader",
            "caught node 3",
            "the log of node 4 is not theirs",
            "node 3 signed two histories of its audit log",
            "the audit log of node 2 does not verify: node 1 cosigned",
            "a second process with the keys of node 3",
        ] {
            assert!(text.contains(expected), "{expected} not in\n{text}");
        }
    }

    #[test]
    fn different_levels_and_states_give_warnings_and_a_missing_mark_does_not() {
        let node = |build_level, mark, state_root: &'static [u8]| StatusReply {
            build_level,
            mark,
            state_root: state_root.into(),
            ..serving(9, b"a")
        };
        let answers = [
            (1, Ok(node(2, 8, b"a"))),
            (2, Ok(node(3, 8, b"b"))),
            (3, Ok(node(2, 0, b""))),
        ];
        let text = warnings(&answers);
        assert_eq!(text.len(), 2, "{text:?}");
        assert!(
            text[0].contains("builds know (node 1: 2, node 2: 3, node 3: 2)"),
            "{text:?}"
        );
        assert!(
            text[1].contains("nodes 1 and 2 reached different states at entry 8"),
            "{text:?}"
        );
        let marked = |mark, root| (1, Ok(node(2, mark, root)));
        assert_eq!(warning_text(&[marked(8, b"a"), marked(9, b"b")]), "", "one is later");
    }

    #[test]
    fn a_node_is_offered_as_lost_only_if_it_is_silent_and_after_gentler_ways() {
        let waiting = || {
            let reason = "waiting for an answer of node 1 and 3".into();
            (
                2,
                Ok(StatusReply {
                    state: "booting".into(),
                    reason,
                    ..serving(9, b"a")
                }),
            )
        };
        let text = warning_text(&[unreachable(1, Code::Timeout), waiting(), (3, Ok(serving(9, b"a")))]);
        let position = |needle: &str| text.find(needle).unwrap_or_else(|| panic!("{needle} not in\n{text}"));
        assert!(position("start node 1;") < position("symbolon operator override 1\n"));
        assert!(position("symbolon operator override 1\n") < position("symbolon operator lost 1"));
        assert!(!text.contains("lost 3"), "{text}");
        let text = warning_text(&[(1, Ok(serving(9, b"a"))), waiting(), (3, Ok(serving(9, b"a")))]);
        assert!(
            text.contains("which answers here") && !text.contains("operator lost"),
            "{text}"
        );
        let text = warning_text(&[unreachable(1, Code::Sealed), waiting(), unreachable(3, Code::Sealed)]);
        assert!(
            text.contains("ceremony unseal") && !text.contains("operator lost"),
            "{text}"
        );
    }

    #[test]
    fn operators_are_not_asked_to_unseal_a_node_that_cannot_start() {
        let full = Error::new(Code::Sealed, "node 1 is sealed").because(format!("{NO_ROOM}: 3 MiB are free"));
        let text = warning_text(&[(1, Err(full))]);
        assert!(
            text.contains("once it has disk space") && !text.contains("ceremony unseal"),
            "{text}"
        );
    }

    #[test]
    fn the_node_whose_clock_is_off_is_named_and_no_other() {
        let clock = |node, state: &str, clock_ms| {
            let state = state.into();
            (
                node,
                Ok(StatusReply {
                    state,
                    clock_ms,
                    ..serving(9, b"a")
                }),
            )
        };
        for wrong_ms in [NOW_MS + 10 * HOUR_MS, 0x1000, NOW_MS - HOUR_MS] {
            let text = warning_text(&[
                clock(1, "booting", wrong_ms),
                clock(2, "serving", NOW_MS),
                clock(3, "serving", NOW_MS + 900),
            ]);
            assert!(text.contains("the clock of node 1 is"), "{text}");
            assert!(
                !text.contains("clock of node 2") && !text.contains("clock of node 3"),
                "{text}"
            );
            let two = warning_text(&[clock(1, "booting", wrong_ms), clock(2, "serving", NOW_MS)]);
            assert!(
                two.contains("clock of node 1") && !two.contains("clock of node 2"),
                "{two}"
            );
        }
    }

    #[test]
    fn log_time_that_is_ahead_is_told_with_what_it_does() {
        let ahead = StatusReply {
            log_time_ms: NOW_MS + HOUR_MS,
            ..serving(9, b"a")
        };
        let text = warning_text(&[(1, Ok(ahead))]);
        assert!(text.contains("log time is ahead") && text.contains("--ttl"), "{text}");
    }

    #[test]
    fn nodes_that_have_not_signed_the_next_roster_are_named() {
        let status = StatusReply {
            successor: 2,
            unsigned: vec![4, 5],
            ..serving(9, b"a")
        };
        let text = warning_text(&[(1, Ok(status))]);
        assert!(
            text.starts_with("roster 2 waits for the signature of node 4 and 5"),
            "{text}"
        );
    }

    #[test]
    fn a_restored_node_shows_how_far_it_is_and_what_cannot_be_proven() {
        let warnings_for = |fragments_missing, fragments_unproven, wrong_parts: &[u32]| {
            let status = StatusReply {
                fragments: 12_000,
                fragments_missing,
                fragments_unproven,
                wrong_parts: wrong_parts.to_vec(),
                ..serving(9, b"a")
            };
            warning_text(&[(3, Ok(status))])
        };
        assert_eq!(warnings_for(0, 0, &[]), "");
        assert!(
            warnings_for(5_900, 0, &[])
                .starts_with("node 3 has 6,100 of 12,000 fragments; the others are restoring the rest")
        );
        assert!(warnings_for(0, 812, &[]).contains("symbolon list --unproven"));
        assert!(warnings_for(0, 0, &[2]).starts_with("node 2 gave node 3 wrong parts"));
        assert!(warnings_for(0, 0, &[0]).contains("which one is not known"));
    }
}
