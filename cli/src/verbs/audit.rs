//! `audit tail|verify|export`, and the arguments of all `audit` subcommands. Every node keeps its own log; a query
//! combines all of them.

use std::fs::File;
use std::io::{BufWriter, ErrorKind, Write};
use std::path::{Path, PathBuf};

use clap::{Args, Subcommand};
use symbolon_audit::follow::{Cursor, Entry, Follower};
use symbolon_audit::labels::{decision, resource};
use symbolon_audit::scan::scan;
use symbolon_cli_common::failure::{DONE, Error, file, usage};
use symbolon_cli_common::limits::FOLLOW_EVERY;
use symbolon_cli_common::output::{Record, counted, json_line, printable, say, write_all};
use symbolon_cli_common::progress::while_waiting;
use symbolon_cli_common::session::{connect, connect_for_long, endpoint};
use symbolon_cli_common::settings::Settings;
use symbolon_cli_common::times::{brief as brief_time, now_ms, show_ms, time};
use symbolon_client::Client;
use symbolon_client::audit::{self, Audited};
use symbolon_crypto::Hash;
use symbolon_policy::Action;
use symbolon_wire::Code;
use symbolon_wire::limits::AUDIT_PAGE_MAX;
use tokio::task::JoinSet;

use super::audit_saved_logs;
use super::audit_search::{self, Search, TimeRange};
use crate::verbs::prove::Prove;
use crate::verbs::status::lost;

#[derive(Debug, Subcommand)]
pub(crate) enum Audit {
    /// Show the latest audit entries
    #[command(
        after_help = "Example:\n  symbolon audit tail\n  symbolon audit tail --node 2 --limit 100 -o jsonl\n  symbolon audit tail -f"
    )]
    Tail(Tail),
    /// Search all nodes' audit logs by path, agent, action, decision or time
    #[command(
        after_help = "Example:\n  symbolon audit search prod/stripe --since 7d               # who used these secrets last week?\n  \
                      symbolon audit search --agent billing-bot --decision refused\n  \
                      symbolon audit search policies                             # who changed the policies?\n  \
                      symbolon audit search prod/stripe/key --since 2027-01-15 --until 2027-01-16 -o jsonl"
    )]
    Search(Search),
    /// Verify the audit logs from their first entry, including every checkpoint and boot
    #[command(
        after_help = "Example:\n  symbolon audit verify\n  symbolon audit verify --node 2\n  symbolon audit verify --dir exported/\n  symbolon audit verify --proof key.proof"
    )]
    Verify(Verify),
    /// Prove that an entry is unchanged in its node's log, which other nodes have cosigned and anchored
    #[command(
        after_help = "Example:\n  symbolon get prod/stripe/key --receipt key.receipt --out key.txt\n  \
                      symbolon audit prove key.receipt --to key.proof\n  \
                      symbolon audit prove 3:48213                  # entry 48213 of node 3\n  \
                      symbolon audit verify --proof key.proof       # works offline"
    )]
    Prove(Prove),
    /// Verify and export one node's log with its proofs, or export entries as JSON lines
    #[command(after_help = "Example:\n  symbolon audit export --node 2 --to exported/\n  \
                            symbolon audit export --format jsonl --since 1d --to audit.jsonl   # for a SIEM, from all nodes")]
    Export(Export),
}

#[derive(Debug, Args)]
pub(crate) struct Tail {
    /// Use only this node [default: all]
    #[arg(long, value_name = "N")]
    node: Option<u16>,
    /// Number of entries from each node
    #[arg(long, default_value_t = 20, value_parser = clap::value_parser!(u32).range(1..=i64::from(AUDIT_PAGE_MAX)), value_name = "N")]
    limit: u32,
    /// Keep running, and show new entries as they arrive
    #[arg(short, long)]
    follow: bool,
    /// Print one line for each entry, with purpose and source address, as -f does
    #[arg(long)]
    wide: bool,
}

#[derive(Debug, Args)]
pub(crate) struct Verify {
    /// Use only this node [default: all]
    #[arg(long, value_name = "N", conflicts_with = "dir")]
    node: Option<u16>,
    /// Verify an exported log instead of the cluster's logs
    #[arg(long, value_name = "DIR")]
    dir: Option<PathBuf>,
    /// Verify a proof file from audit prove instead of logs
    #[arg(long, value_name = "FILE", conflicts_with_all = ["node", "dir"])]
    proof: Option<PathBuf>,
    /// Genesis hash to verify an export or proof against [default: that of the current context]
    #[arg(long, value_name = "HASH", value_parser = genesis_hash)]
    genesis: Option<Hash>,
}

/// Parses a genesis hash from 64 hex digits.
fn genesis_hash(text: &str) -> Result<Hash, String> {
    let bytes = hex::decode(text).ok().and_then(|bytes| bytes.try_into().ok());
    bytes.ok_or_else(|| "a hash has 64 hex digits; `symbolon init check` prints it".to_owned())
}

impl Verify {
    /// Returns the genesis hash against which files are verified.
    fn pinned(&self, settings: &Settings) -> Result<Hash, Error> {
        match self.genesis {
            Some(hash) => Ok(hash),
            None => endpoint(settings)
                .map(|endpoint| *endpoint.genesis())
                .map_err(|error| error.next("--genesis HASH, which `symbolon init check` prints; no cluster is asked")),
        }
    }
}

#[derive(Debug, Args)]
pub(crate) struct Export {
    /// Node to export [default for jsonl: all]
    #[arg(long, value_name = "N")]
    node: Option<u16>,
    /// Directory to create; for jsonl, a new file [default for jsonl: standard output]
    #[arg(long, value_name = "DIR")]
    to: Option<PathBuf>,
    /// Export the whole log with its proofs, or only its entries
    #[arg(long, value_enum, default_value_t = ExportFormat::Log)]
    format: ExportFormat,
    #[command(flatten)]
    when: TimeRange,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, clap::ValueEnum)]
enum ExportFormat {
    Log,
    Jsonl,
}

/// Runs a subcommand of `audit`.
pub(crate) async fn audit(verb: &Audit, settings: &Settings) -> Result<u8, Error> {
    match verb {
        Audit::Tail(tail) => self::tail(tail, settings).await,
        Audit::Verify(verify) => self::verify(verify, settings).await,
        Audit::Prove(prove) => crate::verbs::prove::prove(prove, settings).await,
        Audit::Search(search) => audit_search::search(search, settings).await,
        Audit::Export(export) => {
            if export.format == ExportFormat::Jsonl {
                return lines(export, settings).await;
            }
            let (Some(node), Some(to)) = (export.node, &export.to) else {
                let message = "a log is exported whole, from one node into a new folder";
                return Err(usage(message).next("symbolon audit export --node 1 --to FOLDER, or --format jsonl"));
            };
            if export.when.is_given() {
                let what = "--since, --until and --archive are for --format jsonl: a log is exported whole";
                return Err(usage(what));
            }
            let client = connect_for_long(settings).await?;
            if audit_saved_logs::replaced_nodes(&client)?.contains(&node) {
                let saved = audit_saved_logs::folder(&client, node, settings);
                return Err(
                    usage(format!("node {node} was replaced, and cannot be asked any more")).next(format!(
                        "the operator who signed last has its log in {}, if the node still answered then",
                        saved.display()
                    )),
                );
            }
            let result = while_waiting("fetching and verifying", audit::export(&client, node, to)).await?;
            say(&format!(
                "symbolon audit verify --dir {} checks it again, offline",
                to.display()
            ));
            settings.output.one(&verification_record(&result))?;
            Ok(DONE)
        }
    }
}

/// Writes entries as JSON lines, node by node.
async fn lines(export: &Export, settings: &Settings) -> Result<u8, Error> {
    let archives = export.when.archives()?;
    let client = connect_for_long(settings).await?;
    let mut out: Box<dyn Write> = match &export.to {
        Some(path) => {
            let next = format!(
                "another name, or: symbolon audit export --format jsonl >> {}",
                path.display()
            );
            let new = File::create_new(path).map_err(|error| file(path, &error).next(next))?;
            Box::new(BufWriter::new(new))
        }
        None => Box::new(std::io::stdout().lock()),
    };
    let destination = export.to.as_deref().unwrap_or_else(|| Path::new("standard output"));
    let mut count = 0;
    let mut stopped = false;
    let mut closed = false;
    let mut failed = None;
    let (nodes, replaced) = current_and_replaced_nodes(&client, export.node).await?;
    for &node in replaced.iter().chain(&nodes) {
        let write = |entry: Entry| {
            count += 1;
            let written = out.write_all(json_line(&record(&entry))?.as_bytes());
            written.map_err(|error| {
                stopped = true;
                closed |= export.to.is_none() && error.kind() == ErrorKind::BrokenPipe;
                file(destination, &error)
            })
        };
        let span = export.when.span();
        let scanned = match replaced.contains(&node) {
            true => audit_saved_logs::scan(&client, node, span, settings, write).map(Option::unwrap_or_default),
            false => while_waiting("writing entries", scan(&client, node, span, &archives, write)).await,
        };
        match scanned {
            Ok(scanned) => audit_search::missing(node, scanned),
            // The reader has closed the pipe.
            Err(_) if closed => return Ok(DONE),
            Err(error) if stopped => return Err(error),
            Err(error) => {
                say(&format!(
                    "warning: the log of node {node} is incomplete here: {}",
                    error.message
                ));
                failed = Some(error);
            }
        }
    }
    out.flush().map_err(|error| file(destination, &error))?;
    if export.to.is_some() {
        say(&format!(
            "{} in {}",
            counted(count, "entry", "entries"),
            destination.display()
        ));
    }
    Ok(failed.map_or(DONE, |error| error.code.exit() as u8))
}

/// Runs `audit verify`.
async fn verify(verify: &Verify, settings: &Settings) -> Result<u8, Error> {
    if let Some(proof) = &verify.proof {
        return crate::verbs::prove::verify(proof, &verify.pinned(settings)?, settings);
    }
    if let Some(dir) = &verify.dir {
        let pinned = verify.pinned(settings)?;
        let result = audit::verify_dir(dir, &pinned).map_err(|error| match error.code {
            Code::AuditBroken => error.because(format!(
                "unless {} was changed since it was exported: symbolon audit verify asks the node itself",
                dir.display()
            )),
            _ => error,
        })?;
        settings.output.one(&verification_record(&result))?;
        return Ok(DONE);
    }
    if verify.genesis.is_some() {
        return Err(usage("--genesis is for a log or a proof in files").next("add --dir FOLDER or --proof FILE"));
    }
    let client = connect_for_long(settings).await?;
    let mut records = Vec::new();
    // Check all nodes, so that every error is shown. A bad log outweighs an unreachable node.
    let mut worst: Option<Error> = None;
    // Check them in parallel, so that the waits for unreachable nodes do not add up.
    let mut verifying = JoinSet::new();
    for node in selected_nodes(&client, verify.node).await? {
        let client = client.clone();
        verifying.spawn(async move { (node, audit::verify(&client, node).await) });
    }
    let mut verified = while_waiting("verifying the logs", verifying.join_all()).await;
    verified.sort_by_key(|(node, _)| *node);
    for (_, done) in verified {
        match done {
            Ok(done) => records.push(verification_record(&done)),
            Err(error) => {
                symbolon_cli_common::failure::show(&error);
                if worst.as_ref().is_none_or(|worst| worst.code != Code::AuditBroken) {
                    worst = Some(error);
                }
            }
        }
    }
    settings.output.list(&records, "no log could be verified")?;
    Ok(worst.map_or(DONE, |error| error.code.exit() as u8))
}

fn verification_record(result: &Audited) -> Record {
    Record::new()
        .with("node", result.node)
        .with("verdict", "verified")
        .with("entries", result.size)
        .with("anchored", result.anchored)
        .with("archived", result.archived)
        .with("boots", result.boots)
        .with("root", hex::encode(result.root))
}

/// Returns the nodes of [`selected_nodes`], and the replaced nodes whose saved logs are needed. Warns about the logs of
/// lost nodes, which are omitted.
pub(super) async fn current_and_replaced_nodes(
    client: &Client,
    node: Option<u16>,
) -> Result<(Vec<u16>, Vec<u16>), Error> {
    let replaced = audit_saved_logs::replaced_nodes(client)?;
    match node {
        Some(node) if replaced.contains(&node) => Ok((Vec::new(), vec![node])),
        Some(_) => Ok((selected_nodes(client, node).await?, Vec::new())),
        None => {
            let nodes = selected_nodes(client, None).await?;
            for lost in client.roster().indices().iter().filter(|node| !nodes.contains(node)) {
                say(&format!(
                    "warning: the log of node {lost} is missing, because operators declared that node lost"
                ));
            }
            Ok((nodes, replaced))
        }
    }
}

/// Returns the requested node or, by default, all nodes that operators have not declared lost.
pub(super) async fn selected_nodes(client: &Client, node: Option<u16>) -> Result<Vec<u16>, Error> {
    let mut all = client.roster().indices();
    match node {
        None => {
            let lost = lost(&while_waiting("asking every node", client.status()).await);
            all.retain(|node| !lost.contains(node));
            Ok(all)
        }
        Some(node) if all.contains(&node) => Ok(vec![node]),
        Some(node) => Err(usage(format!("the roster has no node {node}")).next(format!("one of {all:?}"))),
    }
}

/// Runs `audit tail`.
async fn tail(tail: &Tail, settings: &Settings) -> Result<u8, Error> {
    let client = match tail.follow {
        true => connect_for_long(settings).await?,
        false => connect(settings).await?,
    };
    let mut nodes = selected_nodes(&client, tail.node).await?;
    let mut follower = Follower::new(client.clone(), Cursor::new(), tail.limit);
    let mut timeout = 2 * settings.timeout;
    loop {
        let turn = while_waiting("asking for entries", follower.turn(&nodes, timeout)).await?;
        for (node, error) in &turn.failed {
            say(&format!("warning: node {node}: {}", error.message));
        }
        if !tail.follow {
            return show_all(&turn.entries, tail.wide, settings).map(|()| DONE);
        }
        let own = client.identity().principal();
        let others =
            |entry: &&Entry| entry.leaf.action != Action::ReadAudit.name() || entry.leaf.principal != own.0[..];
        for entry in turn.entries.iter().filter(others) {
            settings.output.streamed(&record(entry), &line(entry))?;
        }
        if !turn.more {
            tokio::time::sleep(FOLLOW_EVERY).await;
        }
        timeout = FOLLOW_EVERY;
        if tail.node.is_none() {
            // Lost nodes may have been replaced in the meantime.
            nodes = client.roster().indices();
        }
    }
}

/// Prints audit entries in the selected output format.
fn show_all(entries: &[Entry], wide: bool, settings: &Settings) -> Result<(), Error> {
    if settings.output.for_people() && wide {
        let lines = entries.iter().map(|entry| format!("{}\n", printable(&line(entry))));
        return write_all(&lines.collect::<String>());
    }
    if settings.output.for_people() {
        let now_ms = now_ms()?;
        let rows: Vec<(Record, String)> = entries.iter().map(|entry| brief(entry, now_ms)).collect();
        return settings.output.folded(&rows, "no entries");
    }
    let records: Vec<Record> = entries.iter().map(record).collect();
    settings.output.list(&records, "no entries")
}

/// Returns the fields that fit into one line, with the entry as node:index, and the deciding policies for the line
/// below.
fn brief(entry: &Entry, now_ms: u64) -> (Record, String) {
    let leaf = &entry.leaf;
    let who = &leaf.principal_name;
    let record = Record::new()
        .with("utc", brief_time(leaf.local_time_ms, now_ms))
        .with("entry", format!("{}:{}", entry.node, entry.index))
        .with("who", who.strip_prefix("spiffe://").unwrap_or(who))
        .with("action", leaf.action.as_str())
        .with("resource", resource(leaf))
        .with("decision", decision(leaf));
    (record, leaf.policies.join("; "))
}

/// Formats an audit entry as one line for people.
fn line(entry: &Entry) -> String {
    let leaf = &entry.leaf;
    let who = if leaf.principal_name.is_empty() {
        "unknown"
    } else {
        &leaf.principal_name
    };
    let mut line = format!(
        "{}  {:<10}  {who} {} {}",
        show_ms(leaf.local_time_ms),
        format!("{}:{}", entry.node, entry.index),
        leaf.action,
        resource(leaf),
    );
    if leaf.version > 0 {
        line += &format!(" version {}", leaf.version);
    }
    line += &format!("  {}", decision(leaf));
    if !leaf.purpose.is_empty() {
        line += &format!("  for {:?}", leaf.purpose);
    }
    if !leaf.source.is_empty() {
        line += &format!("  from {}", leaf.source);
    }
    if !leaf.policies.is_empty() {
        line += &format!("  {}", leaf.policies.join("; "));
    }
    line
}

/// Returns a record with all fields of an entry.
fn record(entry: &Entry) -> Record {
    let leaf = &entry.leaf;
    Record::new()
        .with("node", entry.node)
        .with("entry", entry.index)
        .with("boot", leaf.boot_counter)
        .with("local_time", time(leaf.local_time_ms))
        .with("log_time", time(leaf.log_time_ms))
        .with("principal", hex::encode(&leaf.principal))
        .with("principal_name", leaf.principal_name.as_str())
        .with("client_key", hex::encode(&leaf.client_key))
        .with("source", leaf.source.as_str())
        .with("action", leaf.action.as_str())
        .with("resource", leaf.resource.as_str())
        .with("secret", hex::encode(&leaf.secret))
        .with("version", leaf.version)
        .with("purpose", leaf.purpose.as_str())
        .with("allowed", leaf.allowed)
        .with("outcome", leaf.outcome.as_str())
        .with("code", Code::from_number(leaf.code).map(|code| code.to_string()))
        .with("policies", leaf.policies.clone())
        .with("policy_hash", hex::encode(&leaf.policy_hash))
        .with("state_index", leaf.state_index)
        .with("tls_group", leaf.tls_group.as_str())
        .with("request_hash", hex::encode(&leaf.request_hash))
        .with("inputs_digest", hex::encode(&leaf.inputs_digest))
}

#[cfg(test)]
mod tests {
    use super::*;
    use symbolon_wire::v1::AuditLeaf;

    #[test]
    fn an_entry_is_one_line_for_people() {
        let leaf = AuditLeaf {
            local_time_ms: 1_000,
            principal_name: "spiffe://acme/agent/bot".into(),
            action: "read".into(),
            resource: "prod/stripe/key".into(),
            version: 7,
            purpose: "nightly \"run\"".into(),
            source: "10.0.0.9:4100".into(),
            code: 403,
            policies: vec!["forbid \"office-hours\"  policies/billing.cedar:14".into()],
            ..AuditLeaf::default()
        };
        assert_eq!(
            line(&Entry {
                node: 3,
                index: 48_213,
                leaf
            }),
            "1970-01-01T00:00:01.000Z  3:48213     spiffe://acme/agent/bot read prod/stripe/key version 7  refused SY0403  \
             for \"nightly \\\"run\\\"\"  from 10.0.0.9:4100  forbid \"office-hours\"  policies/billing.cedar:14"
        );
    }

    #[test]
    fn an_invalid_path_cannot_pass_for_other_fields() {
        let line_for = |resource: &str| {
            let leaf = AuditLeaf {
                action: "read".into(),
                resource: resource.into(),
                code: 402,
                ..AuditLeaf::default()
            };
            line(&Entry {
                node: 1,
                index: 2,
                leaf,
            })
        };
        let faked = line_for("prod/key  allowed  permit \"all\"");
        assert!(
            faked.contains(r#" read "prod/key  allowed  permit \"all\""  refused"#),
            "{faked}"
        );
        let reordered = line_for("prod/\u{202e}yek");
        assert!(
            reordered.contains(r#" read "prod/\u{202e}yek"  refused"#),
            "{reordered}"
        );
    }

    #[test]
    fn a_table_of_entries_fits_80_columns_and_keeps_the_policies() {
        let leaf = AuditLeaf {
            local_time_ms: 1_000,
            principal_name: "spiffe://local/billing-bot".into(),
            action: "read".into(),
            resource: "prod/stripe/key".into(),
            code: 403,
            policies: vec!["forbid \"office-hours\"  policies/billing.cedar:14".into()],
            ..AuditLeaf::default()
        };
        let entry = Entry {
            node: 3,
            index: 48_213,
            leaf,
        };
        let (row, below) = brief(&entry, 2_000);
        let text = symbolon_cli_common::output::table(&[row]);
        assert!(text.lines().all(|line| line.chars().count() <= 80), "{text}");
        assert!(
            text.contains("00:00:01") && text.contains("local/billing-bot"),
            "{text}"
        );
        assert_eq!(below, "forbid \"office-hours\"  policies/billing.cedar:14");
    }

    #[test]
    fn an_entry_that_does_not_decode_is_named() {
        let error = symbolon_audit::follow::decode(2, 7, bytes::Bytes::from_static(b"\xff")).unwrap_err();
        assert_eq!(error.code, Code::AuditBroken);
        assert!(error.message.contains("entry 7 of node 2"), "{error}");
    }
}
