//! The commands with which operators let a booting node continue without unreachable ones: `operator override` and
//! `operator lost`. The booting node's own state may be as old as a backup, so it also checks them against the answers
//! of the other nodes. See docs/contributing/design/boot-and-restore.md.

use crate::boot_admission::{admission_question, ask, responds, set_aside};
use crate::histories;
use crate::machine::ViewAdapter;
use crate::member::{Member, error};
use crate::operator_actions::record_continuation;
use futures::future::join_all;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use symbolon_crypto::Hash;
use symbolon_state::Fault;
use symbolon_wire::Code;
use symbolon_wire::command::ParsedCommand;
use symbolon_wire::operators::Operators;
use symbolon_wire::v1::{self, command_body::Payload, response};

/// The maximum number of changes of operators in one answer.
const CHANGES_PER_ANSWER_MAX: usize = 256;

/// What a node knows about overrides, and what it needs to check them.
#[derive(Default)]
pub(crate) struct Overrides {
    /// The commands that this boot has accepted.
    accepted: Vec<v1::Command>,
    /// The last answer of each node with the same history.
    answers: BTreeMap<u16, v1::AdmissionAnswer>,
    /// The operators to whom the signed changes in those answers lead.
    newer_operators: Option<Arc<Operators>>,
    /// The hashes of the commands with which other nodes have continued, each with that node.
    followed: BTreeSet<(Hash, u16)>,
    /// The nodes without which another node has continued, and when it did, in Unix milliseconds.
    skipped_by_others: BTreeMap<u16, u64>,
}

impl Member {
    /// Returns the current operators. A waiting node cannot apply the log, so it has later changes from the others.
    pub(crate) fn newest_operators(&self) -> Arc<Operators> {
        let newer = self
            .overrides
            .lock()
            .newer_operators
            .clone()
            .filter(|_| !self.consensus.is_admitted());
        newer.unwrap_or_else(|| self.published.load().operators(&self.roster))
    }

    /// Returns since when operators have let this node or another one continue without `node`, in Unix milliseconds.
    pub(crate) fn skipped_since_ms(&self, node: u16) -> Option<u64> {
        let own_ms = self.lost.borrow().contains(&node).then_some(self.restore.started_ms);
        own_ms.max(self.overrides.lock().skipped_by_others.get(&node).copied())
    }
}

/// Handles a command that ends this boot's wait for some nodes.
pub(crate) async fn continue_without_nodes(
    member: &Member,
    message: v1::Command,
) -> Result<response::Result, v1::Error> {
    let (command, skipped) = check(member, &message, &member.boot.statement)?;
    if member.serving_state().rejection_code() != Some(Code::Booting) {
        return Err(not_waiting_error(member.node.into()));
    }
    let mut question = admission_question(member).await;
    // The command may be older than the repair of that node.
    for node in &skipped {
        if responds(member, *node, question.clone()).await {
            let message = format!("node {node} responds to node {}, so it is not lost", member.node);
            return Err(error(Code::Conflict, message, "symbolon status"));
        }
    }

    // The running nodes must know of the command before this one can begin another history with them.
    question.overrides.push(message.clone());
    let others = member.peers.nodes().into_iter().filter(|node| !skipped.contains(node));
    join_all(others.map(|node| inform(member, node, question.clone()))).await;
    check(member, &message, &member.boot.statement)?;

    let is_repeated = pending(member).iter().any(|accepted| accepted.body == message.body);
    if !is_repeated {
        let skipped_nodes: Vec<u16> = skipped.iter().copied().collect();
        record_continuation(member, &command, &member.newest_operators(), &skipped_nodes).await;
        member.overrides.lock().accepted.push(message);
        member.lost.send_modify(|lost| lost.extend(skipped));
    }
    Ok(response::Result::Reported(v1::Reported {}))
}

async fn inform(member: &Member, node: u16, question: v1::AdmissionQuestion) {
    let mut answer = ask(member, node, question.clone()).await;
    // A node that has not answered yet is still being polled.
    if answer.is_none() && member.overrides.lock().answers.contains_key(&node) {
        answer = ask(member, node, question).await;
    }
    match answer {
        Some(answer) if matches!(histories::differing_index(member, &answer), Ok(None)) => {
            record_answer(member, node, &answer)
        }
        _ => tracing::warn!(node, "a node may not know of the override"),
    }
}

fn not_waiting_error(node: u32) -> v1::Error {
    let message = format!("node {node} is not waiting, or has restarted since");
    error(
        Code::Conflict,
        message,
        "symbolon status, then create the command again",
    )
}

/// Checks that a command lets `boot` continue, and returns it with the nodes that it skips.
fn check(
    member: &Member,
    message: &v1::Command,
    boot: &v1::BootKeys,
) -> Result<(ParsedCommand, BTreeSet<u16>), v1::Error> {
    let malformed = |reason: String| error(Code::Malformed, reason, "symbolon operator override");
    let command = ParsedCommand::from_message(message.clone()).map_err(|cause| malformed(cause.to_string()))?;
    if command.cluster != member.roster.cluster {
        return Err(error(Code::WrongCluster, "the command is for another cluster", ""));
    }
    let signature_check = member
        .newest_operators()
        .check_signatures(&command, member.provider.as_ref());
    signature_check.map_err(|cause| error(Code::TooFewSignatures, cause.to_string(), "symbolon command sign FILE"))?;
    // Expiry is checked against log time, as in the log. That time may have been stalled for hours, and earlier builds
    // of clients rely on it.
    if command.expires_ms <= member.published.load().log_time_ms {
        return Err(error(Code::Expired, "the command has expired", "create it again"));
    }

    let (node, boot_counter) = (boot.node, boot.boot_counter);
    let skipped = match &command.payload {
        Payload::GoOn(go_on) if go_on.boots.contains(&v1::BootRef { node, boot_counter }) => go_on.without.as_slice(),
        Payload::GoOn(_) => return Err(not_waiting_error(node)),
        Payload::LoseNode(lose) => {
            require_current(member, lose, &command)?;
            std::slice::from_ref(&lose.node)
        }
        _ => return Err(malformed("the command is not an override".to_owned())),
    };
    let skipped = skipped.iter().filter_map(|node| u16::try_from(*node).ok()).collect();
    Ok((command, skipped))
}

/// Fails if the replicated log would reject the declaration of a lost node as outdated. It names no boot, so nothing
/// else keeps it from being used in a later outage.
fn require_current(member: &Member, lose: &v1::LoseNode, command: &ParsedCommand) -> Result<(), v1::Error> {
    let overrides = member.overrides.lock();
    let next = format!(
        "create it again, or first run: symbolon operator override {}",
        lose.node
    );
    let answers = overrides.answers.values().filter(|_| !member.consensus.is_admitted());
    // Earlier clients may date a new command by the log time of a backup.
    if command.saved_ms().is_some() && answers.clone().any(|answer| command.expires_ms <= answer.log_time_ms) {
        return Err(error(Code::Expired, "the command has expired", next));
    }
    let reported = answers
        .flat_map(|answer| &answer.readings)
        .filter(|tick| tick.node == lose.node);
    let reported = reported.map(|tick| (tick.boot_counter, tick.sequence));
    let newest = reported
        .chain(member.published.load().readings.get(&lose.node).copied())
        .max();
    if lose
        .last
        .is_some_and(|last| newest > Some((last.boot_counter, last.sequence)))
    {
        let message = format!(
            "node {} has taken part since this command was made: it is not lost",
            lose.node
        );
        return Err(error(Code::Conflict, message, next));
    }
    Ok(())
}

/// Keeps what a node with the same history has told this boot.
pub(crate) fn record_answer(member: &Member, node: u16, answer: &v1::AdmissionAnswer) {
    let applied = member.published.load().operators(&member.roster);
    let mut overrides = member.overrides.lock();
    let known = overrides.newer_operators.clone().unwrap_or(applied);
    let changes = changes_after(&answer.operator_changes, &known.head);
    match Operators::clone(&known).through(&changes, member.provider.as_ref()) {
        Ok(_) if changes.is_empty() => {}
        Ok(newer) => overrides.newer_operators = Some(Arc::new(newer)),
        Err(cause) => tracing::warn!(node, %cause, "a node has sent an invalid change of operators"),
    }
    overrides.answers.insert(node, answer.clone());
}

/// Returns the changes of operators that a booting node lacks. `head` is the hash of the last one that it has.
pub(crate) fn operator_changes(member: &Member, head: &[u8]) -> Result<Vec<v1::Command>, Fault> {
    if head.is_empty() || head == member.published.load().operators(&member.roster).head {
        return Ok(Vec::new());
    }
    let changes = symbolon_state::operators::changes(&ViewAdapter::new(&member.store.reader()))?;
    Ok(changes_after(&changes, head))
}

fn payload_of(command: &v1::Command) -> Option<Payload> {
    Some(ParsedCommand::from_message(command.clone()).ok()?.payload)
}

fn changes_after(changes: &[v1::Command], head: &[u8]) -> Vec<v1::Command> {
    let follows_head =
        |change: &v1::Command| matches!(payload_of(change), Some(Payload::SetOperators(set)) if set.previous == head);
    let later = changes.iter().skip_while(|change| !follows_head(change));
    later.take(CHANGES_PER_ANSWER_MAX).cloned().collect()
}

/// Returns the commands that this boot has accepted, until it has joined consensus.
pub(crate) fn pending(member: &Member) -> Vec<v1::Command> {
    match member.consensus.is_admitted() {
        true => Vec::new(),
        false => member.overrides.lock().accepted.clone(),
    }
}

/// Makes this boot wait again if a later answer shows that it should not have accepted a command.
pub(crate) fn withdraw_if_invalid(member: &Member) {
    let (mut skipped, mut is_withdrawn) = (BTreeSet::new(), false);
    for command in pending(member) {
        match check(member, &command, &member.boot.statement) {
            Ok((_, nodes)) => skipped.extend(nodes),
            Err(rejection) => {
                tracing::warn!(why = rejection.message, "an override is outdated, and no longer counts");
                member.overrides.lock().accepted.retain(|other| *other != command);
                is_withdrawn = true;
            }
        }
    }
    if is_withdrawn {
        member.lost.send_replace(skipped);
    }
}

/// Notes the skipped nodes that may have entries which no other node has. One that was declared lost before has none. The
/// others' word for that counts only until this boot has caught up, so call this at its admission, and again then.
pub(crate) async fn note_possible_losses(member: &Member) {
    let is_reported_lost = |node: u16| {
        let overrides = member.overrides.lock();
        let is_being_declared = overrides
            .accepted
            .iter()
            .any(|command| matches!(payload_of(command), Some(Payload::LoseNode(_))));
        !is_being_declared
            && overrides
                .answers
                .values()
                .any(|answer| answer.lost.contains(&node.into()))
    };
    for node in member.skipped_nodes() {
        if !member.is_lost(node) && (member.is_announced() || !is_reported_lost(node)) {
            member.note_rejoining_peer(node).await;
        }
    }
}

/// Makes this running node skip the same nodes as the new `boot` of `node`. One of them may return with a history that
/// `node` has signed before its restore, which would otherwise exclude `node`, and freeze this one.
pub(crate) fn follow(member: &Arc<Member>, (node, boot): (u16, &v1::BootKeys), commands: &[v1::Command]) {
    let logged_counter = member.published.load().boots.get(&node).map(|logged| logged.counter);
    if !member.consensus.is_admitted() || logged_counter >= Some(boot.boot_counter) {
        return;
    }
    let is_within_rate_limit = |command: &&v1::Command| {
        member
            .signature_check_limit
            .take_many(node.into(), command.signatures.len())
    };
    for command in commands
        .iter()
        .take(member.roster.nodes.len())
        .filter(is_within_rate_limit)
    {
        let (command, mut skipped) = match check(member, command, boot) {
            Ok(checked) => checked,
            Err(rejection) => {
                tracing::warn!(
                    node,
                    why = rejection.message,
                    "a booting node has sent an invalid override"
                );
                continue;
            }
        };
        skipped.retain(|other| member.roster.node(*other).is_some() && !member.is_lost(*other));
        let is_new = member.overrides.lock().followed.insert((command.body_hash(), node));
        if !is_new || skipped.is_empty() || skipped.contains(&member.node) {
            continue;
        }
        tracing::warn!(node, ?skipped, "operators allowed a node to participate without others");
        member
            .heads
            .lock()
            .discard_heads_after(node, member.published.load().applied);
        for other in skipped {
            member
                .overrides
                .lock()
                .skipped_by_others
                .insert(other, member.host.wall_ms());
            set_aside(member, other);
        }
    }
}
