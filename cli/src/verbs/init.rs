//! `init`: creates the genesis roster of a new cluster, which every operator and every node's HSM token sign.

use std::path::{Path, PathBuf};

use bytes::Bytes;
use clap::{Args, Subcommand};
use serde::Deserialize;
use symbolon_cli_common::confirmation::{self, SigningPrompt};
use symbolon_cli_common::failure::{DONE, Error, ensure_not_empty, file, local, usage};
use symbolon_cli_common::output::{Record, printable, say};
use symbolon_cli_common::session;
use symbolon_cli_common::settings::{Readers, Settings, replace_file, write_context};
use symbolon_cli_common::times::now_ms;
use symbolon_client::Endpoint;
use symbolon_crypto::Hash;
use symbolon_crypto::enc::sha256;
use symbolon_settings::text;
use symbolon_wire::v1;

use crate::genesis::Draft;
use crate::verbs::command_summary::fingerprints;
use crate::verbs::identity::PublicIdentity;

#[derive(Debug, Args)]
#[command(
    args_conflicts_with_subcommands = true,
    after_help = "Example:\n  symbolon init --operator ada.identity.pub --operator bob.identity.pub --signatures 2 \\\n      \
                  --node node-1.toml --node node-2.toml --node node-3.toml --out genesis.roster\n  \
                  symbolon init sign genesis.roster --identity ada.identity       # each operator\n  \
                  symbolon-node sign-genesis genesis.roster                       # on each node\n  \
                  symbolon init check genesis.roster                              # prints the address"
)]
pub(crate) struct Init {
    #[command(subcommand)]
    step: Option<Step>,
    #[command(flatten)]
    propose: Propose,
}

#[derive(Debug, Args)]
struct Propose {
    /// An operator's public identity file (repeat for each operator)
    #[arg(long = "operator", value_name = "FILE.pub")]
    operators: Vec<PathBuf>,
    /// A node's entry from `symbolon-node setup` or `prepare` (repeat for each of 3, 5 or 7 nodes)
    #[arg(long = "node", value_name = "FILE")]
    nodes: Vec<PathBuf>,
    /// Number of operators who must sign a change of policies, identities or the roster
    #[arg(long, value_name = "M")]
    signatures: Option<u32>,
    /// Override --signatures for changes of policies
    #[arg(long, value_name = "M")]
    policy_signatures: Option<u32>,
    /// Override --signatures for changes of identities
    #[arg(long, value_name = "M")]
    identity_signatures: Option<u32>,
    /// Roster file to write
    #[arg(long, value_name = "FILE")]
    out: Option<PathBuf>,
}

#[derive(Debug, Subcommand)]
enum Step {
    /// Review the roster, and sign it as an operator
    #[command(after_help = "Example:
  symbolon init sign genesis.roster --identity ada.identity               # asks for confirmation
  symbolon init sign genesis.roster --identity ada.identity --hash HASH   # the hash from init check")]
    Sign {
        /// Roster file
        roster: PathBuf,
        /// Sign without confirmation if the roster has this hash, which init check prints
        #[arg(long, value_name = "HASH")]
        hash: Option<String>,
        /// Also add the cluster to your configuration, as a context with this name
        #[arg(long, value_name = "NAME")]
        save: Option<String>,
    },
    /// Show the roster and its signatures, and the cluster's address once all have signed
    #[command(after_help = "Example:\n  symbolon init check genesis.roster --field endpoint")]
    Check {
        /// Roster file
        roster: PathBuf,
    },
}

/// The contents of the file that `symbolon-node prepare` writes to describe a node for the roster: its index, region,
/// address and public keys.
#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
struct NodeEntry {
    index: u16,
    region: String,
    address: String,
    identity_key: String,
    sealing_key: String,
}

/// Runs `init` or one of its subcommands.
pub(crate) fn init(init: Init, settings: &Settings) -> Result<u8, Error> {
    match init.step {
        None => propose(&init.propose, settings),
        Some(Step::Sign { roster, hash, save }) => sign(&roster, hash.as_deref(), save.as_deref(), settings),
        Some(Step::Check { roster }) => {
            let draft = load(&roster)?;
            settings.output.one(&draft_record(&draft)?)?;
            Ok(DONE)
        }
    }
}

/// Writes an unsigned genesis roster.
fn propose(propose: &Propose, settings: &Settings) -> Result<u8, Error> {
    let out = propose
        .out
        .as_deref()
        .ok_or_else(|| usage("--out is missing").next("symbolon init --help"))?;
    if out.exists() {
        let message = format!("{} already exists; a genesis roster is never replaced", out.display());
        return Err(local(message).next("choose another file, or remove it if no node has started from it"));
    }
    if propose.operators.is_empty() || propose.nodes.is_empty() {
        return Err(usage("a roster needs at least one --operator and three --node").next("symbolon init --help"));
    }

    let operators = propose
        .operators
        .iter()
        .map(|path| load_operator_entry(path))
        .collect::<Result<Vec<_>, _>>()?;
    let mut nodes = propose
        .nodes
        .iter()
        .map(|path| load_node_entry(path))
        .collect::<Result<Vec<_>, _>>()?;
    nodes.sort_by_key(|node| node.index);
    if let Some([node, _]) = nodes
        .windows(2)
        .find(|pair| matches!(pair, [first, second] if first.index == second.index))
    {
        return Err(usage(format!("duplicate entry for node {}", node.index)).next("give each node's file once"));
    }
    check_region_spellings(&nodes)?;
    // Nobody should sign a roster whose address clients would refuse.
    let hosts = nodes.iter().map(|node| node.address.as_str());
    Endpoint::parse(&format_address(hosts, &[0; 32])).map_err(|error| {
        Error::from(error).next("correct `address` in that node's configuration, and prepare it again")
    })?;

    let threshold = u32::try_from(nodes.len() / 2 + 1).map_err(|_| usage("too many nodes"))?;
    let operator_count = u32::try_from(operators.len()).map_err(|_| usage("too many operators"))?;
    let needed = propose.signatures.unwrap_or(operator_count);
    let body = v1::RosterBody {
        protocol: symbolon_wire::PROTOCOL,
        cluster: random_id(),
        version: 0,
        previous: Bytes::new(),
        created_ms: now_ms()?,
        suite: u32::from(symbolon_crypto::limits::SUITE),
        threshold,
        operators,
        operators_needed: needed,
        policy_signatures: propose.policy_signatures.unwrap_or(needed),
        identity_signatures: propose.identity_signatures.unwrap_or(needed),
        first_tenant: random_id(),
        nodes,
        operators_head: Bytes::new(),
    };
    let draft = Draft::propose(&body)?;
    replace_file(out, &draft.encode(), Readers::All)?;

    if operator_count == 1 {
        say(
            "warning: if the only operator loses the key, nobody can change policies or identities. This is fine for a trial; \
             otherwise name one more --operator, and --signatures 1",
        );
    } else if needed == operator_count {
        say(
            "warning: every operator must sign: if one of them loses the key, nobody can change policies or identities; \
             name one more --operator, or fewer --signatures",
        );
    }
    say("every operator and every node must sign it: symbolon init sign, symbolon-node sign-genesis");
    settings.output.one(&draft_record(&draft)?)?;
    Ok(DONE)
}

/// Rejects two spellings of one region, which would count as two independent regions.
pub(super) fn check_region_spellings(nodes: &[v1::RosterNode]) -> Result<(), Error> {
    let normalize = |region: &str| {
        region
            .to_lowercase()
            .replace(|letter: char| !letter.is_alphanumeric(), "")
    };
    for (position, node) in nodes.iter().enumerate() {
        let is_variant = |other: &&v1::RosterNode| {
            other.region != node.region && normalize(&other.region) == normalize(&node.region)
        };
        if let Some(other) = nodes.iter().take(position).find(is_variant) {
            let first = printable(&other.region);
            let second = printable(&node.region);
            return Err(
                usage(format!("the regions '{first}' and '{second}' seem to be the same"))
                    .because(format!(
                        "node {} names the first, node {} the second",
                        other.index, node.index
                    ))
                    .next("spell `region` identically in their node.toml, then run symbolon-node prepare again"),
            );
        }
    }
    Ok(())
}

fn random_id() -> Bytes {
    Bytes::copy_from_slice(&rand::random::<[u8; 16]>())
}

/// Reads an operator's roster entry from a public identity file.
fn load_operator_entry(path: &Path) -> Result<v1::Operator, Error> {
    let public = PublicIdentity::load(path)?;
    Ok(v1::Operator {
        id: Bytes::copy_from_slice(public.principal.bytes()),
        key: Bytes::copy_from_slice(public.key.spki()),
        name: public.name.to_string(),
    })
}

/// Reads and validates a node's roster entry from the file that `symbolon-node prepare` writes.
pub(super) fn load_node_entry(path: &Path) -> Result<v1::RosterNode, Error> {
    let text = text::read(path)?;
    let invalid = |reason: &str| {
        local(format!("{} is not a node's entry: {reason}", path.display())).next("symbolon-node prepare writes it")
    };
    let entry: NodeEntry = toml::from_str(&text).map_err(|error| invalid(error.message()))?;
    // Nodes and clients will connect to this address.
    Endpoint::parse(&format_address(std::iter::once(entry.address.as_str()), &[0; 32]))
        .map_err(|error| invalid(&format!("clients cannot use the address {:?}: {error}", entry.address)))?;
    let decode_hex = |name: &str, text: &str| hex::decode(text).map_err(|_| invalid(&format!("'{name}' is not hex")));
    Ok(v1::RosterNode {
        index: u32::from(entry.index),
        identity_key: decode_hex("identity_key", &entry.identity_key)?.into(),
        sealing_key: decode_hex("sealing_key", &entry.sealing_key)?.into(),
        region: entry.region,
        address: entry.address,
    })
}

/// Runs `symbolon init sign`, which adds this operator's signature to the draft genesis roster at `path`. `hash` is the
/// roster hash that the operator expects, and `save` names a context to save for the new cluster.
fn sign(path: &Path, hash: Option<&str>, save: Option<&str>, settings: &Settings) -> Result<u8, Error> {
    let mut draft = load(path)?;
    let identity = session::identity(settings)?;
    draft.check_operator(&identity)?;
    let signing = SigningPrompt {
        hash: hex::encode(draft.hash()),
        description: "the roster of that hash",
        show_command: format!("symbolon init check {}", path.display()),
        sign_command: format!("symbolon init sign {} --hash HASH", path.display()),
    };
    confirmation::confirm_signing(&signing, hash, settings, || settings.output.one(&draft_record(&draft)?))?;
    let hosts = draft.body().nodes.iter().map(|node| node.address.as_str());
    let address = format_address(hosts, draft.hash());
    if let Some(name) = save {
        warn_of_replaced_context(name, &address, settings);
    }
    draft.sign(&identity)?;
    replace_file(path, &draft.encode(), Readers::All)?;
    if let (Some(name), Some(identity)) = (save, &settings.identity) {
        let identity = std::path::absolute(identity).map_err(|error| file(identity, &error))?;
        write_context(&settings.user_file, name, &address, &identity)?;
        say(&format!("saved context {name} in {}", settings.user_file.display()));
    }
    settings.output.one(&draft_record(&draft)?)?;
    Ok(DONE)
}

/// Warns before the context `name` gets `address` instead of another one.
fn warn_of_replaced_context(name: &str, address: &str, settings: &Settings) {
    // A context that does not exist yet has no settings.
    let context = settings.for_context(name).ok();
    let previous = context.and_then(|context| context.endpoint.clone());
    if let Some(previous) = previous.filter(|previous| previous != address) {
        confirmation::warn_and_pause(&format!(
            "commands with the context {name} will no longer reach {previous}; if that cluster is in use, it needs a \
             context of another name"
        ));
    }
}

/// Reads a draft roster from a file.
fn load(path: &Path) -> Result<Draft, Error> {
    let bytes = std::fs::read(path).map_err(|error| file(path, &error))?;
    ensure_not_empty(path, &bytes)?;
    Draft::parse(bytes.into()).map_err(|error| error.because(path.display().to_string()))
}

/// Formats the cluster's address from its hosts and its genesis hash.
fn format_address<'a>(hosts: impl Iterator<Item = &'a str>, genesis: &Hash) -> String {
    let hosts: Vec<&str> = hosts.collect();
    format!("symbolon://{}?genesis={}", hosts.join(","), hex::encode(genesis))
}

/// Returns the output record that shows a draft roster to its signers. The cluster's address comes last, and only once
/// every signature is valid.
fn draft_record(draft: &Draft) -> Result<Record, Error> {
    let body = draft.body();
    let nodes = body
        .nodes
        .iter()
        .map(|node| format!("{} {} {}", node.index, node.address, node.region));
    let operators = body.operators.iter().map(|operator| operator.name.clone());
    let missing = draft.missing_signers();
    let endpoint = if missing.is_empty() {
        let roster = draft.finish()?;
        let hosts = roster.nodes.iter().map(|node| node.address.as_str());
        let endpoint = format_address(hosts, &roster.hash);
        // The ceremony must not end with an address that clients refuse.
        Some(Endpoint::parse(&endpoint)?.to_string())
    } else {
        None
    };
    Ok(Record::new()
        .with("cluster", hex::encode(&body.cluster))
        .with("hash", hex::encode(draft.hash()))
        .with("nodes", nodes.collect::<Vec<_>>())
        .with(
            "node_fingerprints",
            fingerprints(body.nodes.iter().map(|node| &node.identity_key)),
        )
        .with(
            "sealing_fingerprints",
            body.nodes
                .iter()
                .map(|node| hex::encode(sha256(&node.sealing_key)))
                .collect::<Vec<_>>(),
        )
        .with("threshold", body.threshold)
        .with("operators", operators.collect::<Vec<_>>())
        .with(
            "operator_fingerprints",
            fingerprints(body.operators.iter().map(|operator| &operator.key)),
        )
        .with("operators_needed", body.operators_needed)
        .with("policy_signatures", body.policy_signatures)
        .with("identity_signatures", body.identity_signatures)
        .with("missing_signatures", missing)
        .with("endpoint", endpoint))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn two_spellings_of_one_region_are_refused() {
        let node = |index, region: &str| v1::RosterNode {
            index,
            region: region.to_owned(),
            ..v1::RosterNode::default()
        };
        check_region_spellings(&[node(1, "eu-west-1"), node(2, "eu-west-2"), node(3, "eu-west-1")]).unwrap();
        let error = check_region_spellings(&[node(1, "eu-west-1"), node(2, "us"), node(3, "EU West 1")]).unwrap_err();
        assert!(error.message.contains("'eu-west-1' and 'EU West 1'"), "{error}");
    }
}
