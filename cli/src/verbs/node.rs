//! `node`: replaces lost nodes with new ones, and records the new addresses of nodes that have moved.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::time::Duration;

use clap::{Args, Subcommand};
use symbolon_cli_common::confirmation::{self, SigningPrompt};
use symbolon_cli_common::failure::{DONE, Error, ensure_not_empty, file, local, usage};
use symbolon_cli_common::output::{Record, printable, say, with_thousands_separators};
use symbolon_cli_common::progress::{StepProgress, while_waiting};
use symbolon_cli_common::session::{connect_without_deadline, identity};
use symbolon_cli_common::settings::{Readers, Settings, replace_file};
use symbolon_client::{Client, Identity};
use symbolon_crypto::Hash;
use symbolon_crypto::enc::sha256;
use symbolon_monitor::nodes::Answer;
use symbolon_monitor::unseal_keys;
use symbolon_wire::roster::{Node as Member, Roster};
use symbolon_wire::{Code, Message, v1};

use super::command_summary::fingerprints;
use super::node_checks::{self, CORRECT_ADDRESS_HINT, check_feature_level};
use super::{audit_saved_logs, init};
use crate::genesis::Draft;

/// The interval at which the nodes are polled while the command waits for a change of nodes to complete.
const PROGRESS_POLL_INTERVAL: Duration = Duration::from_millis(500);

#[derive(Debug, Subcommand)]
pub(crate) enum Node {
    /// Replace lost nodes with new ones
    #[command(
        after_help = "Example:\n  symbolon node replace 3                  # prints the commands for the new machine\n  \
                      symbolon node replace 3 node-4.toml      # replaces node 3 with node 4\n\n\
                      If you still have the node's HSM token and a backup, use symbolon-node restore instead."
    )]
    Replace(Replace),
    /// Record the nodes' new addresses in the roster
    #[command(after_help = "Example:
  symbolon node move

First change `address` in each moved node's configuration, and restart the node. If no node is left
at its old address, pass the cluster's new address: --endpoint 'symbolon://NEW,NEW,NEW?genesis=…'")]
    Move(SigningOptions),
    /// Review and sign a change of nodes, and submit it once enough operators have signed
    #[command(after_help = "Example:\n  symbolon node sign nodes.roster --identity bob.identity")]
    Sign {
        /// File from `node replace --save` or `node move --save`
        file: PathBuf,
        /// Sign without confirmation if the roster has this hash
        #[arg(long, value_name = "HASH")]
        hash: Option<String>,
    },
    /// Accept an older roster, after the cluster was restored from backups that predate a change of nodes
    #[command(
        after_help = "Example:\n  symbolon node accept-roster      # on each machine that has used the cluster since that change"
    )]
    AcceptRoster {
        /// Do not ask for confirmation
        #[arg(long)]
        yes: bool,
    },
}

#[derive(Debug, Args)]
pub(crate) struct Replace {
    /// Numbers of the lost nodes, followed by one entry file from `symbolon-node setup` for each new node
    #[arg(required = true, value_name = "NODE|FILE")]
    what: Vec<String>,
    #[command(flatten)]
    signed: SigningOptions,
}

/// The options that control how a change of nodes is confirmed and signed.
#[derive(Debug, Args)]
pub(crate) struct SigningOptions {
    /// Save the signed change to this file for other operators to sign, instead of submitting it
    #[arg(long, value_name = "FILE")]
    save: Option<PathBuf>,
    /// Do not ask for confirmation
    #[arg(long)]
    yes: bool,
}

/// Runs a subcommand of `node`.
pub(crate) async fn node(verb: &Node, settings: &Settings) -> Result<u8, Error> {
    match verb {
        Node::Replace(replace) => self::replace(replace, settings).await,
        Node::AcceptRoster { yes } => super::node_roster::accept(*yes, settings).await,
        Node::Move(options) => move_nodes(options, settings).await,
        Node::Sign { file, hash } => sign(file, hash.as_deref(), settings).await,
    }
}

/// Runs `node replace`.
async fn replace(args: &Replace, settings: &Settings) -> Result<u8, Error> {
    let (leaving, entries) = parse_replace_arguments(&args.what)?;
    let client = connect_without_deadline(settings).await?;
    let answers = while_waiting("querying every node", client.status()).await;
    let roster = client.roster().clone();
    if let Some(node) = leaving.iter().find(|node| roster.node(**node).is_none()) {
        let existing_entry = entries.iter().find(|entry| {
            roster
                .nodes
                .iter()
                .any(|member| member.identity.spki()[..] == entry.identity_key[..])
        });
        return match existing_entry {
            // The command was repeated: the change is complete or still in progress.
            Some(_) => wait_for_roster(&client, roster.version, settings).await,
            None => Err(usage(format!("the cluster has no node {node}")).next("symbolon status")),
        };
    }
    if entries.is_empty() {
        return print_setup_instructions(&client, &answers, &leaving);
    }
    if entries.len() != leaving.len() {
        let message = format!(
            "{} nodes leave and {} join, but the numbers must be equal",
            leaving.len(),
            entries.len()
        );
        return Err(usage(message).next("symbolon node replace --help"));
    }

    check_feature_level(&answers, &leaving)?;
    let pending_roster = while_waiting("fetching the next roster", client.successor()).await?;
    let staying = roster.nodes.iter().filter(|node| !leaving.contains(&node.index));
    let nodes: Vec<v1::RosterNode> = staying.map(Member::to_message).chain(entries).collect();
    if let Some(next) = pending_roster.filter(|next| has_same_nodes(next, &nodes)) {
        return wait_for_roster(&client, next.version, settings).await;
    }
    init::check_region_spellings(&nodes)?;
    propose(&client, nodes, &args.signed, (&answers, "Replace?"), settings).await
}

/// Asks the operator to sign a new roster with these nodes, and submits it or saves it for the other operators to sign.
/// `question` is the confirmation prompt.
async fn propose(
    client: &Client,
    nodes: Vec<v1::RosterNode>,
    args: &SigningOptions,
    (answers, question): (&[Answer], &str),
    settings: &Settings,
) -> Result<u8, Error> {
    let warnings = node_checks::check(client, answers, &nodes).await?;
    let step = while_waiting("fetching operators", client.draft_successor(nodes)).await?;
    let mut change = RosterChange::from_message(step)?;
    let identity = identity(settings)?;
    change.draft.check_operator(&identity)?;
    say(&change.describe(client.roster()).join("\n"));
    for warning in warnings {
        say(&format!("warning: {warning}"));
    }
    let needed = change.draft.body().operators_needed;
    if needed > 1 && args.save.is_none() {
        let message = format!("this change needs {needed} operators' signatures");
        return Err(Error::new(Code::TooFewSignatures, message)
            .next("pass --save FILE, then the others run symbolon node sign FILE"));
    }
    if !args.yes {
        confirmation::confirm(&format!("Reads and writes pause for about 2 s. {question}"))?;
    }
    change.draft.sign(&identity)?;
    match &args.save {
        Some(path) => change.save(path),
        None => submit(client, &change, settings).await,
    }
}

/// Updates the roster with the addresses in the nodes' own configurations.
async fn move_nodes(args: &SigningOptions, settings: &Settings) -> Result<u8, Error> {
    let client = connect_without_deadline(settings).await?;
    let answers = while_waiting("querying every node", client.status()).await;
    let roster = client.roster().clone();
    check_feature_level(&answers, &BTreeSet::new())?;
    let mut nodes: Vec<v1::RosterNode> = roster.nodes.iter().map(Member::to_message).collect();
    let mut moved_count = 0;
    for entry in &mut nodes {
        let answer = answers.iter().find(|(node, _)| u32::from(*node) == entry.index);
        if answer.is_some_and(|(_, answer)| answer.as_ref().is_err_and(|error| error.code == Code::Sealed)) {
            let message = format!("node {} is sealed, and every node must sign", entry.index);
            return Err(usage(message).next("symbolon ceremony unseal, then run this command again"));
        }
        let Some((_, Ok(status))) = answer else {
            let message = format!("node {} is not responding, and every node must sign", entry.index);
            return Err(usage(message).next(
                "start it; if it runs at a new address, add that to --endpoint; if it is lost: symbolon node replace NODE",
            ));
        };
        if status.address.is_empty() || status.address == entry.address {
            continue;
        }
        entry.address.clone_from(&status.address);
        moved_count += 1;
    }

    let statuses = answers.iter().filter_map(|(_, answer)| answer.as_ref().ok());
    let moved_nodes: BTreeSet<u32> = statuses
        .flat_map(|status| &status.moved)
        .map(|moved_node| moved_node.node)
        .collect();
    if let Some(node) = moved_nodes.first().filter(|_| moved_count == 0) {
        let message = format!("node {node} has moved, but its configuration still has its old address");
        return Err(usage(message).next(CORRECT_ADDRESS_HINT));
    }
    if moved_count == 0 {
        say("no node's address has changed");
        return Ok(DONE);
    }

    let pending_roster = while_waiting("fetching the next roster", client.successor()).await?;
    let is_same = |next: &Roster| next.nodes.iter().map(Member::to_message).eq(nodes.iter().cloned());
    match pending_roster.filter(is_same) {
        Some(next) => wait_for_roster(&client, next.version, settings).await,
        None => propose(&client, nodes, args, (&answers, "Move?"), settings).await,
    }
}

/// Splits the arguments of `node replace` into the numbers of the lost nodes and the roster entries of the new nodes.
fn parse_replace_arguments(arguments: &[String]) -> Result<(BTreeSet<u16>, Vec<v1::RosterNode>), Error> {
    let mut leaving = BTreeSet::new();
    let mut entries = Vec::new();
    for argument in arguments {
        match argument.parse() {
            Ok(node) => drop(leaving.insert(node)),
            Err(_) => entries.push(init::load_node_entry(Path::new(argument))?),
        }
    }
    match leaving.is_empty() {
        true => Err(usage("which node is lost?").next("symbolon node replace NODE FILE")),
        false => Ok((leaving, entries)),
    }
}

/// Prints the instructions for setting up the machines that will replace the nodes in `leaving`.
fn print_setup_instructions(client: &Client, answers: &[Answer], leaving: &BTreeSet<u16>) -> Result<u8, Error> {
    let first = client.free_index();
    let roster = client.roster();
    let unseal = match answers
        .iter()
        .any(|(_, answer)| answer.as_ref().is_ok_and(|status| status.unseal.is_some()))
    {
        true => "sed -i -e '1i unseal = \"quorum\"' -e '/^unseal *=/d' /etc/symbolon/node.toml\n  ",
        false => "",
    };
    let mut files = Vec::new();
    let mut lines = vec![
        "If you have the node's HSM token and any backup, use symbolon-node restore instead. Otherwise:".to_owned(),
    ];
    for (node, lost) in (first..).zip(leaving) {
        let region = roster.node(*lost).map_or("REGION", |lost| lost.region.as_str());
        files.push(format!("node-{node}.toml"));
        lines.push(format!(
            "on the new machine, as root, with the package symbolon:\n  \
             symbolon-node setup --node {node} --region {} --address HOST:7601 --cluster '{}' > node-{node}.toml\n  \
             {unseal}systemctl enable --now --no-block symbolon-node",
            printable(region),
            client.endpoint(),
        ));
    }
    let lost: Vec<String> = leaving.iter().map(u16::to_string).collect();
    lines.push(format!(
        "then here: symbolon node replace {} {}",
        lost.join(" "),
        files.join(" ")
    ));
    say(&lines.join("\n"));
    Ok(DONE)
}

/// Returns whether a roster consists of exactly these nodes.
fn has_same_nodes(next: &Roster, nodes: &[v1::RosterNode]) -> bool {
    let keys = |nodes: Vec<v1::RosterNode>| -> BTreeSet<Vec<u8>> {
        nodes.into_iter().map(|node| node.identity_key.to_vec()).collect()
    };
    keys(next.nodes.iter().map(Member::to_message).collect()) == keys(nodes.to_vec())
}

/// A proposed next roster, while operators are signing it.
struct RosterChange {
    changes: Vec<v1::Command>,
    draft: Draft,
}

impl RosterChange {
    /// Creates a roster change from its protobuf message.
    fn from_message(step: v1::RosterStep) -> Result<Self, Error> {
        let roster = step.roster.unwrap_or_default();
        Ok(Self {
            changes: step.changes,
            draft: Draft::parse(roster.encode_to_vec().into())?,
        })
    }

    /// Returns the change as its protobuf message.
    fn to_message(&self) -> Result<v1::RosterStep, Error> {
        let roster = v1::Roster::decode(self.draft.encode()).map_err(|error| local(error.to_string()))?;
        Ok(v1::RosterStep {
            changes: self.changes.clone(),
            roster: Some(roster),
        })
    }

    fn hash(&self) -> &Hash {
        self.draft.hash()
    }

    /// Describes which nodes leave, join and move, one item for each node.
    fn describe(&self, current: &Roster) -> Vec<String> {
        let next = &self.draft.body().nodes;
        let stays = |node: &Member| next.iter().any(|entry| entry.index == u32::from(node.index));
        let leaving = current.nodes.iter().filter(|node| !stays(node));
        let leaving = leaving.map(|node| {
            format!(
                "  out  node {}  {}  is permanently excluded, even if it returns",
                node.index,
                printable(&node.region)
            )
        });
        let find_member = |node: &v1::RosterNode| {
            current
                .nodes
                .iter()
                .find(|member| u32::from(member.index) == node.index)
        };
        let joining = next.iter().filter(|node| find_member(node).is_none()).map(|node| {
            let identity = fingerprints([&node.identity_key]).concat();
            let sealing = hex::encode(sha256(&node.sealing_key));
            format!(
                "  in   node {}  {}  {}\n         identity {identity}\n         sealing  {sealing}",
                node.index,
                printable(&node.region),
                printable(&node.address)
            )
        });
        let moves = next.iter().filter_map(|node| {
            let from = &find_member(node)?.address;
            let describe_move = || {
                format!(
                    "  move node {}  {} → {}",
                    node.index,
                    printable(from),
                    printable(&node.address)
                )
            };
            (*from != node.address).then(describe_move)
        });
        leaving.chain(joining).chain(moves).collect()
    }

    /// Saves the change to a file for other operators to sign.
    fn save(&self, path: &Path) -> Result<u8, Error> {
        replace_file(path, &self.to_message()?.encode_to_vec(), Readers::All)?;
        let missing = self.missing_signatures();
        say(&format!(
            "saved, but not applied yet; {missing} more must sign: symbolon node sign {}",
            path.display()
        ));
        Ok(DONE)
    }

    /// Returns the number of operators who must still sign.
    fn missing_signatures(&self) -> u32 {
        let operators = self.draft.body().operators.len();
        let nodes = self.draft.body().nodes.len();
        // No node has signed yet.
        let signed_count = (operators + nodes).saturating_sub(self.draft.missing_signers().len());
        let signed_count = u32::try_from(signed_count).unwrap_or(u32::MAX);
        self.draft.body().operators_needed.saturating_sub(signed_count)
    }
}

/// Runs `symbolon node sign`, which adds this operator's signature to the proposed roster in the file at `path`.
async fn sign(path: &Path, hash: Option<&str>, settings: &Settings) -> Result<u8, Error> {
    let bytes = std::fs::read(path).map_err(|error| file(path, &error))?;
    ensure_not_empty(path, &bytes)?;
    let step = v1::RosterStep::decode(bytes.as_slice()).map_err(|_| {
        usage(format!("{} does not contain a change of nodes", path.display()))
            .next("symbolon node replace --save writes it")
    })?;
    let mut change = RosterChange::from_message(step).map_err(|error| error.because(path.display().to_string()))?;

    let identity: std::sync::Arc<Identity> = identity(settings)?;
    change.draft.check_operator(&identity)?;
    let client = connect_without_deadline(settings).await?;
    let next = change.draft.body();
    if next.version <= client.roster().version {
        let is_active = *change.hash() == client.roster().hash;
        if is_active {
            return wait_for_roster(&client, next.version, settings).await;
        }
        let message = format!("the cluster's nodes have changed since {} was made", path.display());
        return Err(
            Error::new(Code::Conflict, message).next("symbolon status; make the change again if it is still needed")
        );
    }

    let answers = while_waiting("querying every node", client.status()).await;
    let warnings = node_checks::check(&client, &answers, &next.nodes).await?;
    let signing = SigningPrompt {
        hash: hex::encode(change.hash()),
        description: "the change of that hash",
        show_command: format!("symbolon node sign {}", path.display()),
        sign_command: format!("symbolon node sign {} --hash HASH", path.display()),
    };
    say(&format!(
        "{}\n  hash {}",
        change.describe(client.roster()).join("\n"),
        signing.hash
    ));
    for warning in warnings {
        say(&format!("warning: {warning}"));
    }

    confirmation::confirm_signing(&signing, hash, settings, || Ok(()))?;
    change.draft.sign(&identity)?;
    if change.missing_signatures() > 0 {
        return change.save(path);
    }
    submit(&client, &change, settings).await
}

/// Saves the audit logs of the nodes that leave the cluster, submits the new roster, and waits until the change of
/// nodes is complete.
async fn submit(client: &Client, change: &RosterChange, settings: &Settings) -> Result<u8, Error> {
    let leaving = node_checks::leaving_nodes(client, &change.draft.body().nodes);
    if !leaving.is_empty() {
        let answers = while_waiting("querying every node", client.status()).await;
        for (node, answer) in answers.iter().filter(|(node, _)| leaving.contains(node)) {
            match answer {
                Ok(status) if status.unrecorded_gap.is_some() => {
                    let message =
                        format!("the audit log of node {node} cannot be saved, because its gap is not recorded");
                    return Err(Error::new(Code::Conflict, message).next(format!(
                        "nothing was changed. If you have restored the node: symbolon audit gap record {node}; otherwise \
                         save its entries (symbolon audit export --node {node} --format jsonl --to FILE), and stop it"
                    )));
                }
                Ok(_) => audit_saved_logs::save(client, *node, settings).await?,
                Err(_) => say(&format!(
                    "note: the audit log of node {node} cannot be saved, because that node does not answer; keep its last export and its archive"
                )),
            }
        }
    }
    while_waiting("submitting", client.propose_successor(change.to_message()?)).await?;
    wait_for_roster(client, change.draft.body().version, settings).await
}

/// Waits until a roster is active and its nodes have their fragments, and reports the progress.
async fn wait_for_roster(client: &Client, version: u64, settings: &Settings) -> Result<u8, Error> {
    let steps = StepProgress::new("Ctrl-C stops only this display; the change continues");
    let (answers, lost_count) = loop {
        let mut answers = client.status().await;
        let lost_count = super::lost_versions::leave_out(client, &mut answers).await.len();
        match describe_progress(&answers, version) {
            None => break (answers, lost_count),
            Some(progress) => steps.show_step(&progress),
        }
        tokio::time::sleep(PROGRESS_POLL_INTERVAL).await;
    };
    steps.finish();

    let statuses = answers.iter().filter_map(|(_, answer)| answer.as_ref().ok());
    let unproven: u64 = statuses.map(|status| status.fragments_unproven).sum();
    let token_only_nodes = unseal_keys::nodes_unsealed_by_token(&answers);
    let backup_advice = match token_only_nodes.is_empty() {
        true => "Back up all nodes".to_owned(),
        false => format!(
            "Node {} unseals with its HSM token alone until every operator has run symbolon ceremony unseal. \
             Back up all nodes after that",
            token_only_nodes.join(" and ")
        ),
    };
    say(&match unproven {
        0 if lost_count > 0 => {
            format!("done, but some versions cannot be repaired: symbolon list --lost-fragments. {backup_advice}")
        }
        0 => format!("done: every node has its fragments. {backup_advice}"),
        unproven => format!(
            "done: {} fragments cannot be proven: store these values again (symbolon list --unproven). {backup_advice}",
            with_thousands_separators(unproven)
        ),
    });
    say(&format!("the cluster's address is now {}", client.endpoint()));
    settings
        .output
        .one(&Record::new().with("roster", version).with("unproven", unproven))?;
    Ok(DONE)
}

/// Describes the progress of the change to roster `version`. Returns `None` once the change is complete.
fn describe_progress(answers: &[Answer], version: u64) -> Option<String> {
    let statuses: Vec<(u16, &v1::StatusReply)> = answers
        .iter()
        .filter_map(|(node, answer)| Some((*node, answer.as_ref().ok()?)))
        .collect();
    let is_active = statuses.iter().any(|(_, status)| status.roster_version >= version);
    if !is_active {
        let unsigned: BTreeSet<u32> = statuses
            .iter()
            .filter(|(_, status)| status.successor == version)
            .flat_map(|(_, status)| status.unsigned.iter().copied())
            .collect();
        let unsigned: Vec<String> = unsigned.iter().map(u32::to_string).collect();
        return Some(match unsigned.is_empty() {
            true => format!("roster {version} is becoming active"),
            false => format!(
                "roster {version} is waiting for the signature of node {}",
                unsigned.join(" and ")
            ),
        });
    }

    let total = statuses.iter().map(|(_, status)| status.fragments).max().unwrap_or(0);
    let pending = answers.iter().filter_map(|(node, answer)| match answer {
        Ok(status) if status.state == "serving" && status.counting => {
            Some(format!("node {node} is counting its fragments"))
        }
        // Values may be written in the meantime. A node that has just started has not counted its fragments yet.
        Ok(status)
            if status.state == "serving" && status.fragments_missing == 0 && (status.fragments > 0 || total == 0) =>
        {
            None
        }
        Ok(status) if status.state == "serving" => {
            let held_count = status.fragments.saturating_sub(status.fragments_missing);
            Some(format!(
                "node {node} has {} of {} fragments",
                with_thousands_separators(held_count),
                with_thousands_separators(total)
            ))
        }
        Ok(status) => Some(format!("node {node} is {}", status.state)),
        Err(_) => Some(format!("node {node} is not responding yet")),
    });
    let pending: Vec<String> = pending.collect();
    (!pending.is_empty()).then(|| format!("roster {version} is active; {}", pending.join(", ")))
}
