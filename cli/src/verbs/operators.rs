//! `operator`: manages the operators, who sign changes of policies, identities and operators. It also lets them start
//! the cluster without an unreachable node, or declare that node lost.

use std::io::IsTerminal;
use std::path::PathBuf;
use std::time::Instant;

use clap::{Args, Subcommand};
use symbolon_cli_common::confirmation;
use symbolon_cli_common::failure::{DONE, Error, usage};
use symbolon_cli_common::limits::RECOVERY_TIMEOUT;
use symbolon_cli_common::output::{Record, say};
use symbolon_cli_common::progress::while_waiting;
use symbolon_cli_common::session::connect;
use symbolon_cli_common::settings::Settings;
use symbolon_client::Client;
use symbolon_monitor::nodes::{Answer, frozen_nodes, lost_nodes};
use symbolon_wire::operators::Operators;
use symbolon_wire::v1::{self, command_body::Payload};
use symbolon_wire::{Code, roster};
use tokio::time::sleep;

use super::command::{SaveOptions, SignedChange, submit_or_save};
use super::identity::{New, PublicIdentity, new_operator};

/// The first feature level at which an `operator lost` command may include the last clock reading that the lost node
/// reported. Nodes then accept the command only if that node has reported no newer reading.
const LAST_READING_LEVEL: u32 = 7;

#[derive(Debug, Subcommand)]
pub(crate) enum Operator {
    /// Create an operator's identity
    #[command(
        after_help = "Example:\n  symbolon operator new spiffe://acme/operator/ada --out ada.identity\n  \
                            symbolon init --operator ada.identity.pub …      # for a new cluster\n  \
                            symbolon operator add ada.identity.pub           # for an existing cluster"
    )]
    New(New),
    /// List the operators, and how many of them must sign
    #[command(after_help = "Example:\n  symbolon operator list")]
    List,
    /// Add an operator
    #[command(after_help = "Example:\n  symbolon operator add eve.identity.pub\n  \
                            symbolon operator add eve.identity.pub --save eve.command    # if several operators must sign")]
    Add {
        /// The new operator's public identity file
        #[arg(value_name = "FILE.pub")]
        public: PathBuf,
        #[command(flatten)]
        counts: SignatureCounts,
        #[command(flatten)]
        saving: SaveOptions,
    },
    /// Remove an operator
    #[command(after_help = "Example:\n  symbolon operator remove spiffe://acme/operator/bob --signatures 2")]
    Remove {
        /// SPIFFE ID
        operator: String,
        #[command(flatten)]
        counts: SignatureCounts,
        #[command(flatten)]
        saving: SaveOptions,
    },
    /// Replace an operator, or an operator's key
    #[command(
        after_help = "Example:\n  symbolon operator replace spiffe://acme/operator/bob eve.identity.pub\n\n\
                            To replace an operator's lost key:\n  \
                            symbolon identity new spiffe://acme/operator/bob --principal ID --out bob.identity\n  \
                            symbolon operator replace spiffe://acme/operator/bob bob.identity.pub\n\n\
                            ID is the principal id in symbolon operator list."
    )]
    Replace {
        /// SPIFFE ID of the operator who is leaving or has lost their key
        operator: String,
        /// Public identity file of the replacement
        #[arg(value_name = "FILE.pub")]
        public: PathBuf,
        #[command(flatten)]
        saving: SaveOptions,
    },
    /// Let restarted nodes start without an unreachable node, this time only
    #[command(after_help = "Example:
  symbolon operator override 3

A restarted node normally waits until it has heard from all other nodes. With this command, writes
that only the unreachable node had are lost. If that node will never return, use symbolon operator
lost instead.")]
    Override(OverrideArgs),
    /// Declare a node permanently lost, so that the others never wait for it again
    #[command(after_help = "Example:
  symbolon operator lost 3 --save lost.command     # if several operators must sign

The node can never rejoin, even if its disk is found. Its earlier signatures stay verifiable. All
other nodes must run a build that supports this command.")]
    Lost {
        /// Number of the lost node
        node: u16,
        #[command(flatten)]
        saving: SaveOptions,
    },
}

/// The arguments of `operator override`: the unreachable nodes that restarted nodes should stop waiting for.
#[derive(Debug, Args)]
pub(crate) struct OverrideArgs {
    /// Numbers of the unreachable nodes, which may return later
    #[arg(required = true, value_name = "NODE")]
    nodes: Vec<u16>,
    #[command(flatten)]
    saving: SaveOptions,
}

/// The options that set how many operators must sign later changes.
#[derive(Debug, Args)]
pub(crate) struct SignatureCounts {
    /// Number of signatures that later changes need
    #[arg(long, value_name = "M")]
    signatures: Option<u32>,
    /// Override --signatures for changes of policies
    #[arg(long, value_name = "M")]
    policy_signatures: Option<u32>,
    /// Override --signatures for changes of identities
    #[arg(long, value_name = "M")]
    identity_signatures: Option<u32>,
}

impl SignatureCounts {
    /// Sets the numbers of required signatures that these options specify.
    fn apply(&self, operators: &mut Operators) {
        if let Some(count) = self.signatures {
            (
                operators.needed,
                operators.policy_signatures,
                operators.identity_signatures,
            ) = (count, count, count);
        }
        operators.policy_signatures = self.policy_signatures.unwrap_or(operators.policy_signatures);
        operators.identity_signatures = self.identity_signatures.unwrap_or(operators.identity_signatures);
    }
}

/// Runs a subcommand of `symbolon operator`, which manages the cluster's operators.
pub(crate) async fn operator(verb: Operator, settings: &Settings) -> Result<u8, Error> {
    if let Operator::New(new) = verb {
        return new_operator(&new, settings);
    }
    let client = connect(settings).await?;
    match &verb {
        Operator::Override(args) => return override_unreachable(&client, args, settings).await,
        Operator::Lost { node, saving } => return declare_lost(&client, *node, saving, settings).await,
        _ => {}
    }

    let current = while_waiting("fetching operators", client.operators()).await?;
    let mut next = current.clone();
    let (success_message, saving) = match &verb {
        Operator::New(_) | Operator::Override(_) | Operator::Lost { .. } | Operator::List => {
            let records: Vec<Record> = current.list.iter().map(operator_record).collect();
            settings.output.list(&records, "there are no operators")?;
            if settings.output.is_human_readable() {
                say(&summary(&current));
            }
            return Ok(DONE);
        }
        Operator::Add { public, counts, saving } => {
            let new_operator = roster_entry(&PublicIdentity::load(public)?);
            check_new_operator(&current, &new_operator, None)?;
            let success_message = format!("{} is now an operator", new_operator.name);
            next.list.push(new_operator);
            counts.apply(&mut next);
            (success_message, saving)
        }
        Operator::Remove {
            operator,
            counts,
            saving,
        } => {
            next.list.remove(position_of(&current, operator)?);
            counts.apply(&mut next);
            (format!("{operator} is no longer an operator"), saving)
        }
        Operator::Replace {
            operator,
            public,
            saving,
        } => {
            let position = position_of(&current, operator)?;
            let new_operator = roster_entry(&PublicIdentity::load(public)?);
            check_new_operator(&current, &new_operator, current.list.get(position))?;
            let success_message = format!("{} replaces {operator}", new_operator.name);
            if let Some(old) = next.list.get_mut(position) {
                *old = new_operator;
            }
            (success_message, saving)
        }
    };

    check_signature_counts(&next)?;
    if let Some(warning) = no_spare_warning(&next) {
        say(&format!("warning: {warning}"));
    }
    submit(&client, &current, &next, success_message, saving, settings).await
}

/// Fails unless each of `nodes` belongs to the cluster and is unreachable.
pub(super) fn check_unreachable(nodes: &[u16], answers: &[Answer]) -> Result<(), Error> {
    for node in nodes {
        let Some((_, answer)) = answers.iter().find(|(other, _)| other == node) else {
            return Err(usage(format!("the cluster has no node {node}")).next("symbolon status"));
        };
        match answer {
            Ok(_) if lost_nodes(answers).contains(node) => {
                let message = format!("node {node} was already declared lost and can never rejoin");
                return Err(usage(message).because("it is still running").next("stop it"));
            }
            Ok(_) => return Err(usage(format!("node {node} is responding, so it is not lost")).next("symbolon status")),
            Err(error) if error.code == Code::Sealed => {
                return Err(usage(format!("node {node} is sealed, not lost")).next("symbolon ceremony unseal"));
            }
            Err(error) if error.code == Code::Frozen => {
                return Err(usage(format!("node {node} is frozen, not lost")).next("symbolon status"));
            }
            // Each roster would then have a cluster of its own.
            Err(error) if symbolon_monitor::nodes::has_other_roster(error) => {
                return Err(
                    usage(format!("node {node} runs with another roster, so it is not lost")).next("symbolon status"),
                );
            }
            Err(_) => {}
        }
    }
    Ok(())
}

/// Fails if one of `nodes` would answer a restarted node. A frozen node may answer only operators.
pub(super) fn check_overridable(nodes: &[u16], answers: &[Answer]) -> Result<(), Error> {
    let frozen = frozen_nodes(answers);
    let others: Vec<u16> = nodes.iter().copied().filter(|node| !frozen.contains(node)).collect();
    check_unreachable(&others, answers)
}

/// Runs `symbolon operator lost`, which declares an unreachable node permanently lost. Returns the exit code.
async fn declare_lost(client: &Client, node: u16, saving: &SaveOptions, settings: &Settings) -> Result<u8, Error> {
    let mut answers = while_waiting("querying every node", client.status()).await;
    check_unreachable(&[node], &answers)?;
    super::lost_versions::warn_before_loss(node.into(), &answers);
    if !saving.is_saved() && std::io::stdin().is_terminal() {
        confirmation::confirm(&format!(
            "Node {node} can never come back after this. If it may return: symbolon operator override {node}. \
             To replace it: symbolon node replace {node}. Declare it lost?"
        ))?;
    }
    let statuses = answers.iter().filter_map(|(_, answer)| answer.as_ref().ok());
    let others_wait = statuses.clone().any(|status| status.state == "booting");
    let needed = match others_wait {
        true => signatures_for_waiting_nodes(client, &answers),
        false => while_waiting("fetching operators", client.operators()).await?.needed,
    };
    loop {
        let reading = last_reading(&answers, node);
        let change = SignedChange {
            payload: Payload::LoseNode(v1::LoseNode {
                node: node.into(),
                last: reading,
            }),
            signatures_needed: needed,
            success_message: format!("node {node} is permanently lost; the others no longer wait for it"),
            record: Record::new().with("lost", node),
            next_step: "symbolon status".to_owned(),
        };
        let result = submit_or_save(client, change, saving, settings).await;
        if result.is_ok() || saving.is_saved() {
            return result;
        }
        // The last reading of a node that has just gone down may have reached the log since we asked.
        answers = while_waiting("querying every node", client.status()).await;
        check_unreachable(&[node], &answers)?;
        if last_reading(&answers, node) == reading {
            return result;
        }
    }
}

/// Returns the last clock reading that `node` reported to the cluster. An `operator lost` command includes this
/// reading, and is valid only until the node reports a newer one.
///
/// Returns `None` at older feature levels, because older builds reject a command that includes a reading.
fn last_reading(answers: &[Answer], node: u16) -> Option<v1::ClockReading> {
    let statuses = answers.iter().filter_map(|(_, answer)| answer.as_ref().ok());
    let statuses = statuses.filter(|status| status.feature_level >= LAST_READING_LEVEL);
    let readings = statuses.flat_map(|status| &status.readings);
    let node_readings = readings.filter(|reading| reading.node == u32::from(node));
    node_readings
        .max_by_key(|reading| (reading.boot_counter, reading.sequence))
        .copied()
}

/// Runs `operator override`. It lets restarted nodes that are waiting for unreachable nodes start without them.
async fn override_unreachable(client: &Client, args: &OverrideArgs, settings: &Settings) -> Result<u8, Error> {
    let answers = while_waiting("querying every node", client.status()).await;
    check_overridable(&args.nodes, &answers)?;
    let statuses = answers
        .iter()
        .filter_map(|(node, answer)| Some((*node, answer.as_ref().ok()?)));
    let waiting = statuses.filter(|(_, status)| status.state == "booting");
    let boots: Vec<v1::BootRef> = waiting
        .map(|(node, status)| v1::BootRef {
            node: node.into(),
            boot_counter: status.boot_counter,
        })
        .collect();
    let is_unknown_to = |(_, answer): &&Answer| answer.as_ref().is_err_and(|error| error.code == Code::UnknownKey);
    if let Some((node, _)) = answers.iter().find(is_unknown_to).filter(|_| boots.is_empty()) {
        return Err(usage(format!("node {node} does not know this identity"))
            .next("use the identity of an operator from the time of its backup, or of its last run"));
    }
    if boots.is_empty() {
        return Err(usage("no node is waiting for other nodes").next("symbolon status"));
    }
    let waiting: Vec<String> = boots.iter().map(|boot| boot.node.to_string()).collect();
    let without = args.nodes.iter().map(|node| u32::from(*node)).collect();
    let change = SignedChange {
        payload: Payload::GoOn(v1::GoOn { without, boots }),
        signatures_needed: signatures_for_waiting_nodes(client, &answers),
        success_message: format!("node {} continues", waiting.join(" and ")),
        record: Record::new().with("without", args.nodes.clone()),
        next_step: "symbolon status".to_owned(),
    };
    submit_or_save(client, change, &args.saving, settings).await
}

/// Returns how many signatures the waiting nodes ask for. Earlier builds do not say, and the roster may be outdated.
fn signatures_for_waiting_nodes(client: &Client, answers: &[Answer]) -> u32 {
    let statuses = answers.iter().filter_map(|(_, answer)| answer.as_ref().ok());
    let counts = statuses
        .filter(|status| status.state == "booting")
        .map(|status| status.operators_needed);
    counts
        .filter(|count| *count > 0)
        .max()
        .unwrap_or(client.roster().operators_needed)
}

/// Returns whether any restarted node is waiting for other nodes.
pub(super) async fn any_node_waiting(client: &Client) -> bool {
    let answers = client.status().await;
    let is_waiting = |(_, answer): &Answer| answer.as_ref().is_ok_and(|status| status.state == "booting");
    answers.iter().any(is_waiting)
}

/// Sends an `operator override` or `operator lost` command to the restarted nodes that are waiting for other nodes.
/// Then waits until enough nodes are serving to append the command to the replicated log.
pub(super) async fn resume_waiting_nodes(client: &Client, command: &v1::Command) -> Result<(), Error> {
    let answers = client.go_on(command).await;
    if answers.iter().all(|(_, answer)| answer.is_err()) {
        let errors = answers.into_iter().filter_map(|(_, answer)| answer.err());
        // The error of a waiting node is the most informative one.
        let best_error = errors.max_by_key(|error| {
            (
                error.code != Code::Unreachable,
                !error.message.contains("is not waiting"),
            )
        });
        return Err(best_error.unwrap_or_else(|| usage("the roster has no nodes")));
    }
    let start = Instant::now();
    while start.elapsed() < RECOVERY_TIMEOUT {
        let answers = client.status().await;
        let is_serving =
            |answer: &Result<v1::StatusReply, Error>| answer.as_ref().is_ok_and(|status| status.state == "serving");
        if answers.iter().filter(|(_, answer)| is_serving(answer)).count() >= usize::from(client.roster().threshold) {
            break;
        }
        sleep(RECOVERY_TIMEOUT / 50).await;
    }
    Ok(())
}

/// Submits or saves the change of operators from `current` to `next`.
async fn submit(
    client: &Client,
    current: &Operators,
    next: &Operators,
    success_message: String,
    saving: &SaveOptions,
    settings: &Settings,
) -> Result<u8, Error> {
    let change = SignedChange {
        payload: Payload::SetOperators(current.change_to(next)),
        signatures_needed: current.needed,
        success_message,
        record: Record::new()
            .with("operators", next.list.len())
            .with("signatures", next.needed),
        next_step: "symbolon operator list".to_owned(),
    };
    let exit_code = submit_or_save(client, change, saving, settings).await?;
    if !saving.is_saved() {
        super::status::print_unseal_warnings(client).await?;
    }
    Ok(exit_code)
}

/// Converts a public identity into an operator's roster entry.
fn roster_entry(public: &PublicIdentity) -> roster::Operator {
    roster::Operator {
        id: public.principal,
        key: public.key.clone(),
        name: public.name.to_string(),
    }
}

/// Returns the position of the operator with this name in the list.
fn position_of(operators: &Operators, name: &str) -> Result<usize, Error> {
    let position = operators.list.iter().position(|operator| operator.name == name);
    position.ok_or_else(|| {
        let printable_name = symbolon_cli_common::output::printable(name);
        usage(format!("{printable_name} is not an operator")).next("symbolon operator list")
    })
}

/// Fails if the nodes would reject the new operator, so that this is noticed before several people sign the change. An
/// operator who only changes their key must keep their name and id.
fn check_new_operator(
    current: &Operators,
    new: &roster::Operator,
    replaced: Option<&roster::Operator>,
) -> Result<(), Error> {
    let name = &new.name;
    if let Some(replaced) = replaced.filter(|replaced| replaced.name == *name && replaced.id != new.id) {
        let message = format!("this key was made for a different operator who is also named {name}");
        let id = replaced.id.to_string();
        return Err(usage(message).next(format!(
            "symbolon identity new {name} --principal {id} --out new.identity"
        )));
    }
    if replaced.is_some_and(|replaced| replaced.key == new.key) {
        let message = format!("{name} already has this key, so nothing would change");
        return Err(usage(message).next(format!(
            "symbolon identity new {name} --principal {} --out new.identity",
            new.id
        )));
    }
    let others = current.list.iter().filter(|other| Some(*other) != replaced);
    let is_duplicate = |other: &&roster::Operator| other.name == *name || other.id == new.id || other.key == new.key;
    match others.into_iter().any(|other| is_duplicate(&other)) {
        true => Err(usage(format!("{name} is already an operator")).next("symbolon operator list")),
        false => Ok(()),
    }
}

/// Checks a proposed set of operators: each required number of signatures must not exceed the number of operators.
fn check_signature_counts(operators: &Operators) -> Result<(), Error> {
    let counts = [
        operators.needed,
        operators.policy_signatures,
        operators.identity_signatures,
    ];
    let max_required = counts.into_iter().max().unwrap_or_default();
    let operator_count = operators.list.len();
    match usize::try_from(max_required).is_ok_and(|required| required <= operator_count && required > 0) {
        true => Ok(()),
        false if operator_count == 0 => {
            Err(usage("this is the only operator").next("add another one first: symbolon operator add"))
        }
        false => Err(usage(format!(
            "{max_required} operators would have to sign, but there would be only {operator_count}"
        ))
        .next(format!("--signatures M, from 1 to {operator_count}"))),
    }
}

/// Returns a warning if the loss of one operator's key would lock out the others.
pub(super) fn no_spare_warning(operators: &Operators) -> Option<String> {
    let all_must_sign = usize::try_from(operators.needed).is_ok_and(|needed| needed >= operators.list.len());
    all_must_sign.then(|| {
        "every operator must sign: if one of them loses the key, nobody can change operators, policies or identities; \
         symbolon operator add adds a spare"
            .to_owned()
    })
}

/// Describes the change of operators from `current` to `next`, with one line for each difference.
pub(super) fn differences(current: &Operators, next: &Operators) -> Vec<String> {
    let find = |operators: &Operators, id| operators.list.iter().find(|other| other.id == id).cloned();
    let mut lines = Vec::new();
    for operator in &next.list {
        let key = hex::encode(operator.key.fingerprint());
        match find(current, operator.id) {
            None => lines.push(format!("adds {}, key {key}", operator.name)),
            Some(before) if before.key != operator.key => lines.push(format!("new key of {}: {key}", operator.name)),
            Some(before) if before.name != operator.name => {
                lines.push(format!("renames {} to {}", before.name, operator.name));
            }
            Some(_) => {}
        }
    }
    let removed = current.list.iter().filter(|operator| find(next, operator.id).is_none());
    lines.extend(removed.map(|operator| format!("removes {}", operator.name)));
    for (change_kind, before, after) in [
        ("operators", current.needed, next.needed),
        ("policies", current.policy_signatures, next.policy_signatures),
        ("identities", current.identity_signatures, next.identity_signatures),
    ] {
        if before != after {
            lines.push(format!(
                "signatures needed for {change_kind}: {after} instead of {before}"
            ));
        }
    }
    lines
}

fn operator_record(operator: &roster::Operator) -> Record {
    Record::new()
        .with("name", operator.name.as_str())
        .with("principal", operator.id.to_string())
        .with("fingerprint", hex::encode(operator.key.fingerprint()))
}

/// Describes how many signatures each kind of change needs.
fn summary(operators: &Operators) -> String {
    let Operators {
        needed,
        policy_signatures,
        identity_signatures,
        ..
    } = operators;
    let rule = format!(
        "signatures needed: {needed} for operators, {policy_signatures} for policies, {identity_signatures} for identities"
    );
    match no_spare_warning(operators) {
        Some(warning) => format!("{rule}\nwarning: {warning}"),
        None => rule,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use symbolon_wire::ids::PrincipalId;

    fn operator(name: &str, id: u8) -> roster::Operator {
        let key = symbolon_crypto::sign::SigningKey::generate(&mut rand::rng());
        roster::Operator {
            id: PrincipalId([id; 16]),
            key: key.verifying_key().clone(),
            name: format!("spiffe://acme/operator/{name}"),
        }
    }

    #[test]
    fn signers_are_told_what_changes() {
        let ada = operator("ada", 1);
        let bob = operator("bob", 2);
        let eve = operator("eve", 3);
        let operators = |list: &[&roster::Operator], needed| Operators {
            list: list.iter().map(|operator| (*operator).clone()).collect(),
            needed,
            policy_signatures: 1,
            identity_signatures: 1,
            head: [0; 32],
        };
        let new_key = operator("ada", 1);
        let lines = differences(&operators(&[&ada, &bob], 1), &operators(&[&new_key, &eve], 2));
        let key = |operator: &roster::Operator| hex::encode(operator.key.fingerprint());
        assert_eq!(
            lines,
            [
                format!("new key of spiffe://acme/operator/ada: {}", key(&new_key)),
                format!("adds spiffe://acme/operator/eve, key {}", key(&eve)),
                "removes spiffe://acme/operator/bob".to_owned(),
                "signatures needed for operators: 2 instead of 1".to_owned(),
            ]
        );
    }

    #[test]
    fn an_operator_is_replaced_only_by_a_new_key() {
        let (ada, bob) = (operator("ada", 1), operator("bob", 2));
        let current = Operators {
            list: vec![ada.clone(), bob.clone()],
            needed: 1,
            policy_signatures: 1,
            identity_signatures: 1,
            head: [0; 32],
        };
        assert!(
            check_new_operator(&current, &operator("bob", 2), Some(&bob)).is_ok(),
            "a new key of bob's"
        );
        assert!(
            check_new_operator(&current, &operator("eve", 3), Some(&bob)).is_ok(),
            "another person"
        );
        for (new, expected) in [
            (bob.clone(), "already has this key"),
            (operator("bob", 4), "made for a different operator"),
            (ada, "is already an operator"),
        ] {
            let error = check_new_operator(&current, &new, Some(&bob)).unwrap_err();
            assert!(error.message.contains(expected), "{}", error.message);
        }
    }
}
