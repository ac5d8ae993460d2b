//! `ceremony`: operators jointly create and use the unseal keys, without which no node can decrypt its own keys.

mod paper;

use std::collections::{BTreeMap, BTreeSet};
use std::io::IsTerminal as _;
use std::path::{Path, PathBuf};

use clap::{Args, Subcommand};
use symbolon_cli_common::confirmation;
use symbolon_cli_common::failure::{DONE, Error, ensure_not_empty, file, local, usage};
use symbolon_cli_common::limits::CEREMONY_POLL_INTERVAL;
use symbolon_cli_common::output::{Record, format_count, say};
use symbolon_cli_common::progress::while_waiting;
use symbolon_cli_common::session::{connect, unsealer};
use symbolon_cli_common::settings::{Readers, Settings, replace_file};
use symbolon_client::{Code, KeysSeen, Unsealer, Unsealing, v1};
use symbolon_crypto::provider::AwsLc;
use symbolon_crypto::sign::VerifyingKey;
use symbolon_wire::Message as _;
use symbolon_wire::codes::Exit;
use symbolon_wire::limits::UNSEAL_BYTES_MAX;
use symbolon_wire::operators::Operators;
use symbolon_wire::unseal::Keys;
use tokio::time::sleep;

#[derive(Debug, Subcommand)]
pub(crate) enum Ceremony {
    /// Start or join the ceremony that creates the unseal keys
    #[command(after_help = "Example:
  symbolon ceremony init keys.ceremony     # the first operator, who then passes the file on
  symbolon ceremony init keys.ceremony     # each other operator in turn
  symbolon ceremony unseal                 # all but the last operator, to confirm the keys

The file contains nothing secret, because each share is encrypted to its operator's key. The nodes
need unseal = \"quorum\" in their configuration. Until all operators have confirmed, the nodes can
still be unsealed as before.")]
    Init(CreateKeys),
    /// Unseal all waiting nodes with your share
    #[command(
        after_help = "Example:\n  symbolon ceremony unseal              # runs until all nodes are unsealed; Ctrl-C is safe\n  \
                      symbolon ceremony unseal --plain      # once, for scripts\n  \
                      symbolon ceremony unseal --paper      # prompts for the 24 words; works with any identity"
    )]
    Unseal {
        /// Contact each node once, and do not wait for other operators
        #[arg(long)]
        plain: bool,
        /// Use a paper share instead of your identity's share
        #[arg(long)]
        paper: bool,
    },
    /// Replace the unseal keys
    #[command(after_help = "Example:
  symbolon ceremony rekey new.ceremony --needed 3     # continue as for symbolon ceremony init

Every current operator gets a share (see symbolon operator list). The old keys still unseal the
nodes until every operator has confirmed the new ones.")]
    Rekey(CreateKeys),
    /// Rehearse on a local cluster: create keys, unseal after a power failure, and replace an operator
    #[command(after_help = "Example:\n  symbolon ceremony rehearse")]
    Rehearse,
    /// Back up your share on paper, or check a paper share
    #[command(
        subcommand,
        after_help = "Example:\n  symbolon ceremony share show\n  \
                      symbolon ceremony share check"
    )]
    Share(Share),
}

#[derive(Debug, Subcommand)]
pub(crate) enum Share {
    /// Print your share as 24 words and a QR code (only to a terminal)
    #[command(after_help = "Example:\n  symbolon ceremony share show\n\n\
                            Your identity file is enough to unseal. The paper share is a backup in case you lose that file.")]
    Show,
    /// Prompt for the words of a paper share, and report whose share it is
    #[command(after_help = "Example:\n  symbolon ceremony share check")]
    Check,
}

#[derive(Debug, Args)]
pub(crate) struct CreateKeys {
    /// Ceremony file, which is passed from operator to operator
    file: PathBuf,
    /// Number of operators needed to unseal a node [default: as many as must sign a change of operators]
    #[arg(long, value_name = "M")]
    needed: Option<u32>,
    /// Do not ask for confirmation (for scripts)
    #[arg(long)]
    plain: bool,
}

/// A node's number, with its unseal state or the error that its request returned.
type NodeUnsealState = (u16, Result<Unsealing, Error>);

/// Runs a subcommand of `ceremony`.
pub(crate) async fn ceremony(verb: Ceremony, settings: &Settings) -> Result<u8, Error> {
    match verb {
        Ceremony::Init(args) => self::make(&args, false, settings).await,
        Ceremony::Rekey(args) => self::make(&args, true, settings).await,
        Ceremony::Unseal { plain, paper } => unseal(plain, paper, settings).await,
        Ceremony::Rehearse => symbolon_demos::ceremony::run_demo().await,
        Ceremony::Share(Share::Show) => paper::show(settings).await,
        Ceremony::Share(Share::Check) => paper::check(settings).await,
    }
}

/// Runs `ceremony init` or `ceremony rekey`, which create new unseal keys. The first operator starts a ceremony file,
/// and each other operator joins through that file in turn.
async fn make(create_keys: &CreateKeys, is_rekey: bool, settings: &Settings) -> Result<u8, Error> {
    let client = connect(settings).await?;
    let operators = while_waiting("fetching operators", client.operators()).await?;
    let lost_nodes = symbolon_monitor::nodes::lost_nodes(&client.status().await);
    let unsealer = unsealer(settings).await?.without(&lost_nodes);
    let command = if is_rekey { "rekey" } else { "init" };
    let next = format!("symbolon ceremony {command} {}", create_keys.file.display());
    let mut keys = if create_keys.file.exists() {
        let keys = load(&create_keys.file)?;
        if let Some(reason) = outdated_reason(&keys, &operators) {
            let restart_command = format!(
                "symbolon ceremony {command} {}",
                unused_file_name(&create_keys.file).display()
            );
            return Err(usage(reason).next(format!(
                "all operators must start again with a new file: {restart_command}"
            )));
        }
        if create_keys
            .needed
            .is_some_and(|needed| needed != u32::from(keys.needed))
        {
            let message = format!("this ceremony is for {} of {}", keys.needed, keys.holders.len());
            return Err(usage(message).next("omit --needed, or start a new ceremony with a different file"));
        }
        keys
    } else {
        check_new_file_name(&create_keys.file, &operators, &next)?;
        let nodes = while_waiting("querying all nodes", unsealer.visit_all(None)).await;
        check_enough_unsealed(&nodes, usize::from(unsealer.roster().threshold))?;
        let generation = next_generation(&nodes, is_rekey, &create_keys.file)?;
        unsealer.propose(&operators, generation, create_keys.needed.unwrap_or(operators.needed))?
    };

    let is_interactive = create_keys.file.exists() && !create_keys.plain && std::io::stdin().is_terminal();
    if is_interactive && has_yet_to_take_part(&keys, settings)? {
        show_holders(&keys, settings)?;
        let question = format!(
            "\nWith these keys, any {} of these {} can unseal every node of the cluster. Take part? Type yes to agree:",
            keys.needed,
            keys.holders.len()
        );
        if confirmation::read_answer(&question)? != "yes" {
            return Err(usage("nothing was changed").next(next));
        }
    }

    if let Err(error) = unsealer.take_part(&mut keys) {
        if keys.holders.iter().any(|holder| holder.name == unsealer.name()) {
            let message = format!(
                "{} takes part with a key that differs from this identity's key",
                unsealer.name()
            );
            return Err(usage(message)
                .next("choose the new identity with --identity; symbolon operator list shows its fingerprint"));
        }
        let holders = format!("the holders are {}", join_holder_names_except(&keys, &[]));
        let next = "choose the identity of one of them with --identity";
        return Err(error.because(holders).next(next));
    }

    replace_file(&create_keys.file, &keys.message().encode_to_vec(), Readers::All)?;
    show_holders(&keys, settings)?;
    let missing_holders: Vec<&str> = keys.missing().map(|holder| holder.name.as_str()).collect();
    if !missing_holders.is_empty() {
        let file = create_keys.file.display();
        let missing_names = missing_holders.join(", ");
        say(&format!(
            "next: send {file} to these, one after the other: {missing_names}\n      each runs {next}"
        ));
        return Ok(DONE);
    }

    let nodes = while_waiting("sending the keys to all nodes", unsealer.visit_all(Some(&keys))).await;
    let exit_code = print_node_states(&unsealer, &nodes, settings)?;
    say(&describe_pending_tasks(&nodes));
    Ok(exit_code)
}

/// Refuses to start a ceremony if the file name is probably misspelt: its directory does not exist, or contains a
/// ceremony that still waits for operators.
fn check_new_file_name(path: &Path, operators: &Operators, next: &str) -> Result<(), Error> {
    let directory = match path.parent() {
        Some(parent) if !parent.as_os_str().is_empty() => parent,
        _ => Path::new("."),
    };
    let files = std::fs::read_dir(directory).map_err(|error| file(directory, &error))?;
    let mut files = files.flatten().map(|entry| entry.path());
    let is_pending = |path: &PathBuf| {
        let is_small_file =
            std::fs::metadata(path).is_ok_and(|meta| meta.is_file() && meta.len() <= UNSEAL_BYTES_MAX as u64);
        let can_continue = |keys: Keys| keys.missing().next().is_some() && outdated_reason(&keys, operators).is_none();
        is_small_file && load(path).is_ok_and(can_continue)
    };
    let Some(pending_file) = files.find(is_pending) else {
        return Ok(());
    };
    let (path, pending_file) = (path.display(), pending_file.display());
    let command = next.split(' ').take(3).collect::<Vec<_>>().join(" ");
    Err(usage(format!("{path} does not exist"))
        .because(format!(
            "{pending_file} is a ceremony in which operators have not taken part yet"
        ))
        .next(format!(
            "{command} {pending_file}; to begin another ceremony, remove that file first"
        )))
}

/// Returns whether the operator who runs this command has yet to take part in the ceremony that creates these unseal
/// keys.
fn has_yet_to_take_part(keys: &Keys, settings: &Settings) -> Result<bool, Error> {
    let identity = symbolon_cli_common::session::identity(settings)?;
    Ok(keys.missing().any(|holder| holder.key == *identity.verifying_key()))
}

/// Reads and validates the file that operators pass on to each other while they create unseal keys.
fn load(path: &Path) -> Result<Keys, Error> {
    let bytes = std::fs::read(path).map_err(|error| file(path, &error))?;
    ensure_not_empty(path, &bytes)?;
    let invalid_file_error = |reason: String| {
        local(format!("{} is not a ceremony file: {reason}", path.display())).next("have it sent again, as a file")
    };
    if bytes.len() > UNSEAL_BYTES_MAX {
        return Err(invalid_file_error("it is too large".to_owned()));
    }
    let message = v1::UnsealKeys::decode(bytes.as_slice()).map_err(|error| invalid_file_error(error.to_string()))?;
    Keys::parse(&message, &AwsLc).map_err(|error| invalid_file_error(error.to_string()))
}

/// Returns an explanation if the operators who hold shares of these unseal keys are not the current operators. The
/// ceremony that creates the keys then cannot continue: nodes would reject the keys, or an operator would have no
/// share.
fn outdated_reason(keys: &Keys, operators: &Operators) -> Option<String> {
    let non_operator = keys.holders.iter().find(|holder| !operators.has(&holder.key));
    if let Some(holder) = non_operator {
        return Some(format!(
            "{} is not an operator of this cluster, or has a different key there",
            holder.name
        ));
    }
    let is_holder = |key: &VerifyingKey| keys.holders.iter().any(|holder| holder.key == *key);
    let new_operator = operators.list.iter().find(|operator| !is_holder(&operator.key))?;
    Some(format!(
        "{} has become an operator since this ceremony began, and would get no share",
        new_operator.name
    ))
}

/// Returns an unused name for a new ceremony file next to `path`, such as `NAME-2.ceremony`.
fn unused_file_name(path: &Path) -> PathBuf {
    let stem = path.file_stem().unwrap_or_default().to_string_lossy();
    let mut names = (2..).map(|number: u32| path.with_file_name(format!("{stem}-{number}.ceremony")));
    names.find(|name| !name.exists()).unwrap_or_default()
}

/// Refuses to create new unseal keys while too few nodes are unsealed. Nodes that are still sealed adopt the new keys
/// later, and until then only the earlier keys unseal them.
fn check_enough_unsealed(nodes: &[NodeUnsealState], threshold: usize) -> Result<(), Error> {
    let is_unsealed = |state: &&NodeUnsealState| state.1.as_ref().is_ok_and(|node| node.open);
    let unavailable: Vec<String> = nodes
        .iter()
        .filter(|state| !is_unsealed(state))
        .map(|(node, _)| node.to_string())
        .collect();
    if nodes.len() - unavailable.len() < threshold {
        let cause = nodes.iter().find_map(|(_, result)| result.as_ref().err());
        let cause = cause.cloned().unwrap_or_else(|| usage("the nodes are sealed"));
        return Err(cause
            .because(format!("{threshold} nodes must be unsealed when keys are generated"))
            .next("start the others, and unseal them: symbolon ceremony unseal"));
    }
    if !unavailable.is_empty() {
        say(&format!(
            "warning: node {} is not unsealed: it adopts the new keys once it is serving, and until then only the \
             earlier keys unseal it. Departing operators must keep their identity files until `symbolon status` no \
             longer mentions any keys",
            unavailable.join(" and ")
        ));
    }
    Ok(())
}

/// Returns the generation, or sequence number, for a new set of unseal keys: one above the highest that any node
/// reports. Fails if the nodes' state does not allow `ceremony init`, or `ceremony rekey` if `is_rekey` is set.
fn next_generation(nodes: &[NodeUnsealState], is_rekey: bool, path: &Path) -> Result<u64, Error> {
    let reachable = || {
        nodes
            .iter()
            .filter_map(|(node, result)| Some((*node, result.as_ref().ok()?)))
    };
    let token_only_nodes: Vec<String> = reachable()
        .filter(|(_, node)| !node.by_operators)
        .map(|(node, _)| node.to_string())
        .collect();
    if !token_only_nodes.is_empty() {
        return Err(usage(format!(
            "unsealed by the HSM token alone: node {}",
            token_only_nodes.join(" and ")
        ))
        .next("set unseal = \"quorum\" in its configuration and restart it, one node at a time"));
    }
    let keys = || reachable().flat_map(|(_, node)| &node.keys);
    let path = path.display();
    match (keys().any(|node_keys| node_keys.opens), is_rekey) {
        (true, false) => {
            Err(usage("the nodes already have unseal keys").next(format!("symbolon ceremony rekey {path}")))
        }
        (false, true) => Err(usage("the nodes have no unseal keys yet").next(format!("symbolon ceremony init {path}"))),
        _ => Ok(keys()
            .map(|node_keys| node_keys.keys.generation)
            .max()
            .unwrap_or_default()
            + 1),
    }
}

/// Prints the operators who hold shares of these unseal keys, and whether each has taken part in creating them.
fn show_holders(keys: &Keys, settings: &Settings) -> Result<(), Error> {
    let records: Vec<Record> = keys
        .holders
        .iter()
        .map(|holder| {
            let is_missing = keys.missing().any(|is_missing| is_missing.key == holder.key);
            Record::new()
                .with("operator", holder.name.as_str())
                .with("fingerprint", hex::encode(holder.key.fingerprint()))
                .with("took_part", !is_missing)
        })
        .collect();
    settings.output.list(&records, "")
}

/// Fails if the operator has no unseal share for any node, because there is nothing else to report then. Otherwise
/// returns `nodes` unchanged.
fn require_share(unsealer: &Unsealer, nodes: Vec<NodeUnsealState>) -> Result<Vec<NodeUnsealState>, Error> {
    let keys: Vec<&Keys> = nodes
        .iter()
        .filter_map(|(_, node)| node.as_ref().ok())
        .flat_map(|node| node.keys.iter().map(|node_keys| &node_keys.keys))
        .collect();
    for keys in &keys {
        if unsealer.share(keys)?.is_some() {
            return Ok(nodes);
        }
    }
    let rejects_identity = |state: &NodeUnsealState| matches!(state, (_, Err(error)) if error.code == Code::UnknownKey);
    match (keys.last(), nodes.first()) {
        (Some(keys), _) => Err(paper::no_share_error(keys, unsealer.name(), unsealer.has_paper())),
        (None, Some((_, Err(error)))) if nodes.iter().all(rejects_identity) => Err(error
            .clone()
            .next("choose an operator's identity with --identity; symbolon operator list shows who they are")),
        _ => Ok(nodes),
    }
}

/// Runs `symbolon ceremony unseal`, with which one operator contributes to unsealing the nodes. With `paper`, the user
/// enters the operator's share from its paper copy. Returns the exit code.
async fn unseal(plain: bool, paper: bool, settings: &Settings) -> Result<u8, Error> {
    let mut unsealer = unsealer(settings).await?;
    if paper {
        unsealer = unsealer.with_paper(paper::read_share()?);
    }
    let keeps_waiting = !plain && settings.output.is_human_readable() && std::io::stdout().is_terminal();
    let mut last_summary = None;
    loop {
        let mut nodes = while_waiting("querying all nodes", unsealer.visit_all(None)).await;
        if paper {
            // Only an unsealed node checks the identity, and such a node needs no share.
            let rejects_identity =
                |state: &NodeUnsealState| matches!(state, (_, Err(error)) if error.code == Code::UnknownKey);
            if !nodes.iter().all(rejects_identity) {
                nodes.retain(|state| !rejects_identity(state));
            }
        }
        // The unsealed nodes know whether an unreachable node was declared lost.
        let failed_count = nodes.iter().filter(|(_, result)| result.is_err()).count();
        if failed_count > 0 && 2 * failed_count < nodes.len() {
            let lost_nodes = fetch_lost_nodes(settings).await;
            nodes.retain(|(node, _)| !lost_nodes.contains(node));
            unsealer = unsealer.without(&lost_nodes);
        }
        let nodes = require_share(&unsealer, nodes)?;
        let current_summary = describe_pending_tasks(&nodes);
        if last_summary.as_ref() != Some(&current_summary) {
            let exit_code = print_node_states(&unsealer, &nodes, settings)?;
            say(&current_summary);
            if !keeps_waiting || nodes.iter().all(|(_, node)| node.as_ref().is_ok_and(|node| node.open)) {
                return Ok(exit_code);
            }
            say("waiting; Ctrl-C stops, and nodes keep your part");
            last_summary = Some(current_summary);
        }
        sleep(CEREMONY_POLL_INTERVAL).await;
    }
}

/// Returns the nodes that operators declared lost, or an empty set if the cluster cannot answer yet.
async fn fetch_lost_nodes(settings: &Settings) -> BTreeSet<u16> {
    match connect(settings).await {
        Ok(client) => symbolon_monitor::nodes::lost_nodes(&client.status().await),
        Err(_) => BTreeSet::new(),
    }
}

/// Prints the unseal state of each node, and returns the exit code. The code reports a failure if the request to any
/// node failed.
fn print_node_states(unsealer: &Unsealer, nodes: &[NodeUnsealState], settings: &Settings) -> Result<u8, Error> {
    let region = |node: u16| unsealer.roster().node(node).map(|node| node.region.clone());
    let records: Vec<Record> = nodes
        .iter()
        .map(|(node, result)| {
            let record = Record::new().with("node", *node).with("region", region(*node));
            match result {
                Ok(unsealing) => {
                    let closest_keys = match unsealing.open {
                        true => unsealing.keys.iter().rfind(|node_keys| node_keys.opens),
                        false => closest_keys(unsealing).next(),
                    };
                    let newest = unsealing.keys.last();
                    let quorum = closest_keys
                        .map(|node_keys| format!("{} of {}", node_keys.keys.needed, node_keys.keys.holders.len()));
                    record
                        .with("state", if unsealing.open { "open" } else { "sealed" })
                        .with("opens_by", quorum.unwrap_or_else(|| "token".to_owned()))
                        .with(
                            "given",
                            closest_keys
                                .filter(|_| !unsealing.open)
                                .map(|node_keys| node_keys.given.len()),
                        )
                        .with(
                            "confirmed",
                            newest.map(|node_keys| {
                                format!("{} of {}", node_keys.confirmed.len(), node_keys.keys.holders.len())
                            }),
                        )
                        .with("reason", "")
                }
                Err(error) => record
                    .with(
                        "state",
                        if error.code == Code::Unreachable {
                            "unreachable"
                        } else {
                            "refused"
                        },
                    )
                    .with("opens_by", None::<String>)
                    .with("given", None::<usize>)
                    .with("confirmed", None::<String>)
                    .with("reason", format_error(error)),
            }
        })
        .collect();

    let any_failed = nodes.iter().any(|(_, node)| node.is_err());
    let any_sealed = nodes.iter().any(|(_, node)| node.as_ref().is_ok_and(|node| !node.open));
    let for_people = settings.output.is_human_readable();
    let rows = records
        .into_iter()
        .map(|record| match (for_people, any_failed, any_sealed) {
            (true, false, false) => record.only(&["node", "region", "state", "opens_by", "confirmed"]),
            (true, false, true) => record.only(&["node", "region", "state", "opens_by", "given"]),
            _ => record,
        });
    settings
        .output
        .list(&rows.collect::<Vec<_>>(), "the roster has no nodes")?;
    Ok(if any_failed { Exit::Unavailable as u8 } else { DONE })
}

/// Formats an error and its causes as one line.
fn format_error(error: &Error) -> String {
    let because = error.because.iter().map(String::as_str);
    std::iter::once(error.message.as_str())
        .chain(because)
        .collect::<Vec<_>>()
        .join(": ")
}

/// Describes what operators still have to do. Nodes that wait for the same thing are grouped.
fn describe_pending_tasks(nodes: &[NodeUnsealState]) -> String {
    let mut nodes_by_task: BTreeMap<String, Vec<u16>> = BTreeMap::new();
    let mut add_pending = |node: u16, task: String| nodes_by_task.entry(task).or_default().push(node);
    let generation = |unsealing: &Unsealing| unsealing.keys.last().map_or(0, |node_keys| node_keys.keys.generation);
    let newest = nodes
        .iter()
        .filter_map(|(_, result)| result.as_ref().ok())
        .map(generation)
        .max();

    for (node, result) in nodes {
        let unsealing = match result {
            Ok(unsealing) => unsealing,
            Err(error) if error.code == Code::DiskFull => {
                add_pending(
                    *node,
                    format!("sealed; {}: make room there, then run this again", error.message),
                );
                continue;
            }
            Err(error) => {
                let cause = match error.code {
                    Code::Unreachable | Code::Timeout => "no answer",
                    _ => error.message.as_str(),
                };
                add_pending(*node, format!("{cause}: start it, then run this again"));
                continue;
            }
        };
        if unsealing.open && unsealing.by_operators && Some(generation(unsealing)) < newest {
            let task =
                "it has earlier keys, and takes over the new ones within seconds; then run symbolon ceremony unseal";
            add_pending(*node, task.to_owned());
            continue;
        }
        if let (false, Some(missing_count)) = (
            unsealing.open,
            closest_keys(unsealing).next().and_then(KeysSeen::missing),
        ) {
            let candidates: BTreeSet<String> = closest_keys(unsealing)
                .flat_map(|node_keys| holder_names_except(&node_keys.keys, &node_keys.given))
                .collect();
            let candidates = candidates.into_iter().collect::<Vec<_>>().join(", ");
            let operators_needed = format_count(missing_count, "more operator", "more operators");
            add_pending(
                *node,
                format!("sealed; {operators_needed} must run symbolon ceremony unseal, of {candidates}"),
            );
        }
        if let Some(newest_keys) = unsealing.keys.last()
            && newest_keys.confirmed.len() < newest_keys.keys.holders.len()
        {
            let unconfirmed_names = join_holder_names_except(&newest_keys.keys, &newest_keys.confirmed);
            let task = "the earlier keys can also unseal it, until these operators have run symbolon ceremony unseal";
            add_pending(*node, format!("{task}: {unconfirmed_names}"));
        }
    }

    if nodes_by_task.is_empty() {
        let all_token_only = nodes
            .iter()
            .all(|(_, node)| node.as_ref().is_ok_and(|node| node.keys.is_empty()));
        let suffix = if all_token_only {
            ", each by its token alone"
        } else {
            ""
        };
        return format!("all {} are open{suffix}", format_count(nodes.len(), "node", "nodes"));
    }
    let line = |(task, nodes): (&String, &Vec<u16>)| {
        let nodes: Vec<String> = nodes.iter().map(u16::to_string).collect();
        format!("node {}: {task}", nodes.join(", "))
    };
    nodes_by_task.iter().map(line).collect::<Vec<_>>().join("\n")
}

/// Returns the sets of unseal keys that are closest to unsealing a node, newest first. These are the sets for which the
/// fewest operators still have to contribute their shares.
fn closest_keys(unsealing: &Unsealing) -> impl Iterator<Item = &KeysSeen> {
    let fewest = unsealing.keys.iter().filter_map(KeysSeen::missing).min();
    let is_closest = move |node_keys: &&KeysSeen| node_keys.missing().is_some() && node_keys.missing() == fewest;
    unsealing.keys.iter().rev().filter(is_closest)
}

/// Returns the comma-separated names of the operators who hold shares of these unseal keys, except those at the 1-based
/// positions `places`.
pub(crate) fn join_holder_names_except(keys: &Keys, places: &[u16]) -> String {
    holder_names_except(keys, places).collect::<Vec<_>>().join(", ")
}

/// Returns the names of the operators who hold shares of these unseal keys, except those at the 1-based positions
/// `places`.
fn holder_names_except(keys: &Keys, places: &[u16]) -> impl Iterator<Item = String> {
    let remaining = (1..).zip(&keys.holders).filter(|(place, _)| !places.contains(place));
    remaining.map(|(_, holder)| holder.name.clone())
}
