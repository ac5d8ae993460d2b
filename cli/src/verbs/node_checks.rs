//! Checks that must pass before operators sign a change of nodes. Each signer checks again, because a signed file can
//! be days old.

use std::collections::BTreeSet;
use std::time::Duration;

use symbolon_cli_common::failure::{Error, usage};
use symbolon_cli_common::output::{printable, with_thousands_separators};
use symbolon_cli_common::progress::while_waiting;
use symbolon_client::Client;
use symbolon_monitor::nodes::{Answer, lost_nodes};
use symbolon_wire::{Code, v1};

/// The feature level from which nodes can be replaced.
const NODE_REPLACEMENT_LEVEL: u32 = 8;
/// How long to wait for a node that counts its fragments, as it does after each start.
const COUNT_WAIT_SECONDS: u32 = 30;

/// Checks that the cluster, in its current state, can safely change to the nodes `next`. Returns warnings for the
/// operator.
pub(super) async fn check(client: &Client, answers: &[Answer], next: &[v1::RosterNode]) -> Result<Vec<String>, Error> {
    let roster = client.roster();
    let leaving = leaving_nodes(client, next);
    let mut answers = answers.to_vec();
    let is_counting = |(_, answer): &Answer| {
        answer
            .as_ref()
            .is_ok_and(|status| status.counting && status.state == "serving")
    };
    for _ in 0..COUNT_WAIT_SECONDS {
        if leaving.is_empty() || !answers.iter().any(is_counting) {
            break;
        }
        while_waiting(
            "waiting while nodes count their fragments",
            tokio::time::sleep(Duration::from_secs(1)),
        )
        .await;
        answers = client.status().await;
    }
    let mut warnings = risk_warnings(&answers, &leaving);
    super::lost_versions::leave_out(client, &mut answers).await;
    check_enough_remain(&answers, &leaving, roster.threshold.into())?;
    for entry in next {
        let member = roster.nodes.iter().find(|node| u32::from(node.index) == entry.index);
        match member {
            Some(node) if node.address == entry.address => {}
            Some(node) => check_new_address(client, node.index, &entry.address).await?,
            None => warnings.extend(try_new_node(client, entry, &leaving).await?),
        }
    }
    Ok(warnings)
}

/// Returns the nodes of the current roster that are not among the proposed nodes `next`.
pub(super) fn leaving_nodes(client: &Client, next: &[v1::RosterNode]) -> BTreeSet<u16> {
    let stays = |node: &u16| next.iter().any(|entry| entry.index == u32::from(*node));
    client
        .roster()
        .indices()
        .into_iter()
        .filter(|node| !stays(node))
        .collect()
}

/// Fails if a working node is among those `leaving` the cluster, but may still be needed. It may be needed if a
/// remaining node does not answer, or if fewer than `threshold` remaining nodes have all their fragments.
fn check_enough_remain(answers: &[Answer], leaving: &BTreeSet<u16>, threshold: usize) -> Result<(), Error> {
    let (leaving, staying): (Vec<&Answer>, Vec<&Answer>) = answers.iter().partition(|(node, _)| leaving.contains(node));
    let Some((working_node, _)) = leaving.iter().find(|(_, answer)| answer.is_ok()) else {
        return Ok(());
    };
    let unreachable = staying.iter().filter(|(_, answer)| answer.is_err());
    let unreachable: Vec<String> = unreachable.map(|(node, _)| node.to_string()).collect();
    if !unreachable.is_empty() {
        let working_count = staying.len() - unreachable.len();
        let unreachable_names = unreachable.join(" and ");
        let message = format!(
            "node {working_node} is working but would leave, while node {unreachable_names} does not answer but would stay"
        );
        return Err(usage(message)
            .because(format!(
                "working nodes after this change: {working_count}; a read needs {threshold}"
            ))
            .next(format!(
                "check the node number; start node {unreachable_names} first, or: symbolon node replace {}",
                unreachable.join(" ")
            )));
    }
    let lacks_fragments = |(_, answer): &&&Answer| {
        answer
            .as_ref()
            .is_ok_and(|status| status.fragments_missing > 0 || is_uncounted(status))
    };
    let incomplete: Vec<u16> = staying.iter().filter(lacks_fragments).map(|(node, _)| *node).collect();
    match incomplete
        .first()
        .filter(|_| staying.len() - incomplete.len() < threshold)
    {
        None => Ok(()),
        Some(node) => Err(usage(format!(
            "node {node} is missing fragments, or has not counted them yet, and they may only be repairable with node {working_node}"
        ))
        .next(format!(
            "follow symbolon status until node {node} serves and has all fragments; to give up these values, stop node {working_node} first"
        ))),
    }
}

/// Returns whether a node may lack fragments that it does not report yet, as after a restore.
fn is_uncounted(status: &v1::StatusReply) -> bool {
    status.counting || status.state != "serving"
}

/// Fails unless `node` answers at its new `address`, where clients will look for it after the move.
async fn check_new_address(client: &Client, node: u16, address: &str) -> Result<(), Error> {
    let result = while_waiting("checking the new addresses", client.reaches(node, address)).await;
    result.map_err(|error| {
        let message = format!(
            "node {node} reports the address {}, but is not reachable there",
            printable(address)
        );
        usage(message).because(error.in_one_line()).next(CORRECT_ADDRESS_HINT)
    })
}

/// The hint that explains how to change a node's address.
pub(super) const CORRECT_ADDRESS_HINT: &str =
    "correct `address` in /etc/symbolon/node.toml on that machine, and restart the node";

/// Tries to reach a new node, and returns a warning if it does not answer. That is not an error, because the node may
/// be started after the change.
async fn try_new_node(
    client: &Client,
    entry: &v1::RosterNode,
    leaving: &BTreeSet<u16>,
) -> Result<Option<String>, Error> {
    let Err(error) = while_waiting("checking the new node", client.reaches_new_node(entry)).await else {
        return Ok(None);
    };
    let node = entry.index;
    let address = printable(&entry.address);
    let mut leaving = leaving.iter().filter_map(|node| client.roster().node(*node));
    let inherits_address = leaving.any(|node| node.address == entry.address);
    if error.code == Code::NotTheNode && !inherits_address {
        return Err(usage(format!("a server other than node {node} answers at {address}"))
            .because(error.in_one_line())
            .next(format!(
                "{CORRECT_ADDRESS_HINT}; then write its entry again with symbolon-node prepare"
            )));
    }
    Ok(Some(format!(
        "node {node} does not answer at {address}. If it is running, check the address and firewall (UDP) \
         before you confirm"
    )))
}

/// Fails if the cluster's feature level is too low to change nodes, and explains how to raise it.
pub(super) fn check_feature_level(answers: &[Answer], leaving: &BTreeSet<u16>) -> Result<(), Error> {
    let statuses = answers
        .iter()
        .filter_map(|(node, answer)| Some((*node, answer.as_ref().ok()?)));
    let level = statuses
        .clone()
        .map(|(_, status)| status.feature_level)
        .max()
        .unwrap_or(0);
    if level == 0 || level >= NODE_REPLACEMENT_LEVEL {
        return Ok(());
    }
    let outdated_nodes: Vec<String> = statuses
        .filter(|(_, status)| status.build_level < NODE_REPLACEMENT_LEVEL)
        .map(|(node, _)| node.to_string())
        .collect();
    let error = Error::new(
        Code::UnknownVersion,
        format!("the feature level is {level}, but replacing nodes requires level {NODE_REPLACEMENT_LEVEL}"),
    );
    if !outdated_nodes.is_empty() {
        return Err(error
            .because(format!("node {} runs an earlier build", outdated_nodes.join(" and ")))
            .next("upgrade these nodes, then try again"));
    }
    let lost_nodes = lost_nodes(answers);
    let blocking: Vec<String> = leaving
        .iter()
        .filter(|node| !lost_nodes.contains(node))
        .map(u16::to_string)
        .collect();
    let commands = blocking.iter().map(|node| format!("symbolon operator lost {node}"));
    let commands = Vec::from_iter(commands).join(" && ");
    Err(error
        .because(format!(
            "node {} ran an earlier build when it was last seen",
            blocking.join(" and ")
        ))
        .next(format!(
            "{commands}; a few seconds later the level rises, and this command works"
        )))
}

/// Returns the warnings that an operator should see before confirming that the nodes `leaving` are removed.
fn risk_warnings(answers: &[Answer], leaving: &BTreeSet<u16>) -> Vec<String> {
    let mut risks = Vec::new();
    for (node, answer) in answers {
        let Ok(status) = answer else { continue };
        if leaving.contains(node) {
            risks.push(format!(
                "node {node} is still responding. This change excludes it permanently"
            ));
        } else if status.fragments_missing + status.fragments_unproven > 0 {
            risks.push(format!(
                "node {node} lacks {} fragments and cannot prove {}: their values may depend on the nodes that leave",
                with_thousands_separators(status.fragments_missing),
                with_thousands_separators(status.fragments_unproven)
            ));
        }
    }
    risks.extend(old_clients_warning(answers));
    risks
}

/// Returns a warning about outdated clients that may not follow a change of nodes.
fn old_clients_warning(answers: &[Answer]) -> Option<String> {
    let principals: BTreeSet<&String> = answers
        .iter()
        .filter_map(|(_, answer)| answer.as_ref().ok())
        .flat_map(|status| &status.old_clients)
        .collect();
    let names = principals
        .into_iter()
        .map(|name| printable(name))
        .collect::<Vec<_>>()
        .join(", ");
    (!names.is_empty()).then(|| format!(
        "update these programs first. They use earlier builds of the client, which miss changes afterwards or refuse all nodes: {names}"
    ))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn answers(missing: &[Option<u64>]) -> Vec<Answer> {
        let answer = |missing: &Option<u64>| match *missing {
            None => Err(Error::new(Code::Unreachable, "silent")),
            Some(fragments_missing) => Ok(v1::StatusReply {
                fragments_missing,
                state: "serving".to_owned(),
                ..v1::StatusReply::default()
            }),
        };
        (1..).zip(missing.iter().map(answer)).collect()
    }

    #[test]
    fn a_working_node_leaves_only_if_the_others_do_not_need_it() {
        let replace_2 = |missing| check_enough_remain(&answers(missing), &BTreeSet::from([2]), 2);
        replace_2(&[Some(0), Some(0), Some(0)]).unwrap();
        replace_2(&[Some(7), None, Some(0)]).unwrap();
        let unreachable_error = replace_2(&[Some(0), Some(0), None]).unwrap_err();
        assert!(
            unreachable_error.message.contains("node 3 does not answer"),
            "{unreachable_error}"
        );
        let mut counting = answers(&[Some(0); 3]);
        counting[2].1.as_mut().unwrap().counting = true;
        check_enough_remain(&counting, &BTreeSet::from([2]), 2).unwrap_err();
        let fragments_error = replace_2(&[Some(7), Some(0), Some(0)]).unwrap_err();
        assert!(
            fragments_error.message.contains("node 1 is missing fragments"),
            "{fragments_error}"
        );
    }
}
