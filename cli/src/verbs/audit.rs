//! `audit tail|verify|export`, and the arguments of all `audit` subcommands. Every node keeps its own log; a query
//! combines all of them.

use std::collections::BTreeMap;
use std::fs::File;
use std::io::{BufWriter, ErrorKind, Write};
use std::path::{Path, PathBuf};

use clap::{Args, Subcommand};
use symbolon_audit::follow::{Cursor, Entry, Follower, PollResult};
use symbolon_audit::labels::{decision, resource};
use symbolon_audit::position::Start;
use symbolon_audit::scan::{find_exports, replaced_nodes, scan};
use symbolon_cli_common::failure::{DONE, Error, file, usage};
use symbolon_cli_common::limits::FOLLOW_INTERVAL;
use symbolon_cli_common::long_running;
use symbolon_cli_common::output::{Record, format_count, json_line, printable, say, write_all};
use symbolon_cli_common::progress::while_waiting;
use symbolon_cli_common::session::{connect, connect_without_deadline, endpoint};
use symbolon_cli_common::settings::Settings;
use symbolon_cli_common::times::{format_short_time as brief_time, format_timestamp, now_ms, timestamp_json};
use symbolon_client::Client;
use symbolon_client::audit::{self, Audited};
use symbolon_crypto::Hash;
use symbolon_monitor::nodes::lost_nodes;
use symbolon_policy::Action;
use symbolon_wire::Code;
use symbolon_wire::limits::AUDIT_PAGE_MAX;
use tokio::task::JoinSet;

use super::audit_baseline::{self, BaselineArgs};
use super::audit_gap::{self, AuditGap};
use super::audit_mcp::{self, McpArgs};
use super::audit_report::{self, ReportArgs};
use super::audit_saved_logs;
use super::audit_search::{self, Search, TimeRange};
use super::audit_siem::{self, SiemOptions};
use crate::verbs::audit_missing_logs::{
    LOST_NODE_SUFFIX, MISSING_LOGS_FILE, missing_log_errors, read_missing_logs, warn_of_absent_logs,
};
use crate::verbs::prove::Prove;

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
    /// Show how agents usually behave, or what would have been reported as unusual
    #[command(
        after_help = "Example:\n  symbolon audit baseline                      # the status of all agents\n  \
                      symbolon audit baseline billing-bot --network tokyo=203.0.113.0/24\n  \
                      symbolon audit baseline --replay 90d         # what notify --anomalies would have sent\n  \
                      symbolon audit baseline billing-bot --pin    # deny its reads from other networks"
    )]
    Baseline(BaselineArgs),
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
    /// Verify and export the nodes' logs with their proofs, or export entries for a SIEM
    #[command(
        after_help = "Example:\n  symbolon audit export --to exported/      # each node's log in a subdirectory\n  \
                            symbolon audit export --node 2 --to exported/\n  \
                            symbolon audit export --format jsonl --since 1d --to audit.jsonl   # from all nodes\n  \
                            symbolon audit export --format ocsf --cursor siem.cursor --to audit.jsonl --follow   # for a SIEM"
    )]
    Export(Export),
    /// List or record the gaps that restores have left in the logs
    #[command(
        subcommand,
        after_help = "Example:\n  symbolon audit gap list\n  symbolon audit gap record 3      # after you have restored node 3"
    )]
    Gap(AuditGap),
    /// Write a report for auditors, or verify one offline
    #[command(
        after_help = "Example:\n  symbolon audit report --since 2027-01-01 --until 2027-04-01 --to report\n  \
                            symbolon audit report --dir report --genesis HASH   # works offline"
    )]
    Report(ReportArgs),
    /// Serve read-only tools to an AI assistant, over MCP on standard input and output
    #[command(after_help = "Example:\n  symbolon --identity assistant.identity audit mcp\n\n\
                            The identity must have readAudit and readPolicy, and no permission to read or change a secret.")]
    Mcp(McpArgs),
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
pub(super) fn genesis_hash(text: &str) -> Result<Hash, String> {
    let bytes = hex::decode(text).ok().and_then(|bytes| bytes.try_into().ok());
    bytes.ok_or_else(|| "a hash has 64 hex digits; it is in the address that `symbolon doctor` prints".to_owned())
}

/// Returns the trusted hash of the genesis roster, against which files are verified: `given`, or that of the context.
pub(super) fn pinned_genesis(given: Option<Hash>, settings: &Settings) -> Result<Hash, Error> {
    match given {
        Some(hash) => Ok(hash),
        None => endpoint(settings).map(|endpoint| *endpoint.genesis()).map_err(|error| {
            error.next("--genesis HASH, from the address that `symbolon doctor` prints for a user of the cluster")
        }),
    }
}

#[derive(Debug, Args)]
pub(crate) struct Export {
    /// Node to export [default: all]
    #[arg(long, value_name = "N")]
    node: Option<u16>,
    /// Directory to create; for jsonl, a new file; for ocsf, a file to append to [default for both: standard output]
    #[arg(long, value_name = "DIR")]
    to: Option<PathBuf>,
    /// Export the whole log with its proofs, or only its entries
    #[arg(long, value_enum, default_value_t = ExportFormat::Log)]
    format: ExportFormat,
    #[command(flatten)]
    when: TimeRange,
    #[command(flatten)]
    siem: SiemOptions,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, clap::ValueEnum)]
enum ExportFormat {
    Log,
    Jsonl,
    Ocsf,
}

/// Runs a subcommand of `audit`.
pub(crate) async fn audit(verb: &Audit, settings: &Settings) -> Result<u8, Error> {
    match verb {
        Audit::Tail(tail) => self::tail(tail, settings).await,
        Audit::Verify(verify) => self::verify(verify, settings).await,
        Audit::Prove(prove) => crate::verbs::prove::prove(prove, settings).await,
        Audit::Search(search) => audit_search::search(search, settings).await,
        Audit::Baseline(args) => audit_baseline::baseline(args, settings).await,
        Audit::Report(args) => audit_report::report(args, settings).await,
        Audit::Gap(verb) => audit_gap::gap(verb, settings).await,
        Audit::Mcp(args) => audit_mcp::serve(args, settings).await,
        Audit::Export(export) => {
            if export.format == ExportFormat::Ocsf {
                let since_ms = export.when.only_since("--format ocsf")?;
                return audit_siem::export(&export.siem, export.node, export.to.as_deref(), since_ms, settings).await;
            }
            if export.siem.is_given() {
                return Err(usage(
                    "--cursor, --follow, --every-entry and --anomalies need --format ocsf",
                ));
            }
            if export.format == ExportFormat::Jsonl {
                return export_jsonl(export, settings).await;
            }
            export_logs(export, settings).await
        }
    }
}

/// Exports the whole log of one node, or of each node, with its proofs.
async fn export_logs(export: &Export, settings: &Settings) -> Result<u8, Error> {
    let Some(to) = &export.to else {
        let message = "logs are exported in full, into a new directory";
        return Err(usage(message).next("symbolon audit export --to DIRECTORY, or --format jsonl"));
    };
    if export.when.is_given() {
        let message = "--since, --until and --archive are for --format jsonl: a log is exported in full";
        return Err(usage(message));
    }
    let client = connect_without_deadline(settings).await?;
    let gaps = audit_gap::warn_of_unrecorded_gaps(&client).await;
    let incomplete: Vec<u16> = gaps.keys().copied().collect();
    let print_hint = || {
        say(&format!(
            "symbolon audit verify --dir {} checks it again, offline",
            to.display()
        ))
    };
    let Some(node) = export.node else {
        let results = export_all_logs(&client, to, &gaps).await?;
        if results.iter().any(Result::is_ok) {
            print_hint();
        }
        return print_verifications(results, &incomplete, settings);
    };
    if replaced_nodes(&client)?.contains(&node) {
        let saved_directory = audit_saved_logs::log_directory(&client, node, settings);
        return Err(
            usage(format!("node {node} was replaced and can no longer be queried")).next(format!(
                "the operator who signed last has its log in {}, if the node was still reachable",
                saved_directory.display()
            )),
        );
    }
    let client = match while_waiting("querying the node", client.node_status(node)).await {
        Err(error) if matches!(error.code, Code::NotTheNode | Code::Unreachable | Code::Timeout) => {
            while_waiting("querying the node", client.with_later_roster())
                .await
                .unwrap_or(client)
        }
        _ => client,
    };
    let is_new = to.symlink_metadata().is_err();
    let result = match audit_saved_logs::export(&client, node, to).await {
        Ok((log, Some(error))) => {
            audit_gap::note_gaps(&log);
            settings.output.one(&verification_record(&log, "unconfirmed"))?;
            return Err(error);
        }
        // The entries of a log that does not verify are evidence.
        Err(error)
            if error.code == Code::AuditBroken && to.join("leaves").metadata().is_ok_and(|file| file.len() > 0) =>
        {
            return Err(error.because(format!(
                "what the node has sent is in {}; move it before you try again",
                to.display()
            )));
        }
        // An incomplete log would block the next attempt.
        Err(error) if is_new && to.exists() => {
            std::fs::remove_dir_all(to).map_err(|error| file(to, &error))?;
            return Err(error);
        }
        result => result?.0,
    };
    audit_gap::mark_export(to, &result, gaps.get(&node))?;
    print_hint();
    print_verification(&result, &incomplete, settings)
}

/// Exports each node's log into a subdirectory of `to`. `gaps` describes the unrecorded gaps, by node.
async fn export_all_logs(
    client: &Client,
    to: &Path,
    gaps: &BTreeMap<u16, String>,
) -> Result<Vec<Result<Audited, Error>>, Error> {
    let nodes = selected_nodes(client, None).await?;
    std::fs::create_dir(to).map_err(|error| file(to, &error))?;
    let (mut results, mut missing) = (Vec::new(), Vec::new());
    for &node in &nodes {
        let directory = to.join(format!("node-{node}"));
        let result = match audit_saved_logs::export(client, node, &directory).await {
            Ok((_, Some(unconfirmed))) => {
                results.push(Err(unconfirmed));
                continue;
            }
            Ok((log, None)) => audit_gap::mark_export(&directory, &log, gaps.get(&node)).map(|()| log),
            Err(error) => Err(error),
        };
        let cause = format!("the export lacks the log of node {node}");
        if let Err(error) = &result {
            missing.push(format!("{cause}: {}\n", printable(&error.message)));
            // An incomplete log would keep the others from being used.
            audit_saved_logs::remove_directory(&directory)?;
        }
        results.push(result.map_err(|error| error.because(cause)));
    }
    if missing.len() == results.len() {
        std::fs::remove_dir(to).map_err(|error| file(to, &error))?;
        return Ok(results);
    }
    let lost_nodes = client
        .roster()
        .indices()
        .into_iter()
        .filter(|node| !nodes.contains(node));
    missing.extend(lost_nodes.map(|node| format!("the export lacks the log of node {node}{LOST_NODE_SUFFIX}\n")));
    if !missing.is_empty() {
        let path = to.join(MISSING_LOGS_FILE);
        std::fs::write(&path, missing.concat()).map_err(|error| file(&path, &error))?;
    }
    Ok(results)
}

/// Exports audit entries as JSON lines, one node after another.
async fn export_jsonl(export: &Export, settings: &Settings) -> Result<u8, Error> {
    let archives = export.when.archives()?;
    let client = connect_without_deadline(settings).await?;
    let mut out: Box<dyn Write> = match &export.to {
        Some(path) => {
            let next = format!(
                "choose another name, or: symbolon audit export --format jsonl >> {}",
                path.display()
            );
            let new_file = File::create_new(path).map_err(|error| file(path, &error).next(next))?;
            Box::new(BufWriter::new(new_file))
        }
        None => Box::new(std::io::stdout().lock()),
    };
    let destination = export.to.as_deref().unwrap_or_else(|| Path::new("standard output"));

    let mut count = 0;
    let mut write_failed = false;
    let mut pipe_closed = false;
    let mut last_error = None;
    let (nodes, replaced) = current_and_replaced_nodes(&client, export.node).await?;
    for &node in replaced.iter().chain(&nodes) {
        let write = |entry: Entry| {
            count += 1;
            let write_result = out.write_all(json_line(&entry_record(&entry))?.as_bytes());
            write_result.map_err(|error| {
                write_failed = true;
                pipe_closed |= export.to.is_none() && error.kind() == ErrorKind::BrokenPipe;
                file(destination, &error)
            })
        };
        let span = export.when.span();
        let scan_result = match replaced.contains(&node) {
            true => {
                audit_saved_logs::scan(&client, node, span, &archives, settings, write).map(Option::unwrap_or_default)
            }
            false => while_waiting("writing entries", scan(&client, node, span, &archives, write)).await,
        };
        match scan_result {
            Ok(scanned) => audit_search::note_missing_entries(node, &scanned),
            // The reader has closed the pipe.
            Err(_) if pipe_closed => return Ok(DONE),
            Err(error) if write_failed => return Err(error),
            Err(error) => {
                say(&format!(
                    "warning: the log of node {node} is incomplete here: {}",
                    error.message
                ));
                last_error = Some(error);
            }
        }
    }

    out.flush().map_err(|error| file(destination, &error))?;
    if export.to.is_some() {
        say(&format!(
            "{} in {}",
            format_count(count, "entry", "entries"),
            destination.display()
        ));
    }
    Ok(last_error.map_or(DONE, |error| error.code.exit() as u8))
}

/// Runs `audit verify`, which checks the nodes' audit logs, an exported log, or a proof file.
async fn verify(verify: &Verify, settings: &Settings) -> Result<u8, Error> {
    if let Some(proof) = &verify.proof {
        return crate::verbs::prove::verify(proof, &pinned_genesis(verify.genesis, settings)?, settings);
    }
    if let Some(dir) = &verify.dir {
        let report = match dir.ends_with("logs") {
            true => dir.with_file_name("."),
            false => dir.clone(),
        };
        if symbolon_report::is_report(&report) {
            return Err(usage(format!(
                "{} holds the logs of a report, not the log of one node",
                dir.display()
            ))
            .next(format!("symbolon audit report --dir {}", report.display())));
        }
        let genesis = pinned_genesis(verify.genesis, settings)?;
        let verify_export = |dir: &PathBuf| {
            let log =
                symbolon_audit::exported_gaps::verify_with_gaps(dir, &genesis).map_err(|error| match error.code {
                    Code::AuditBroken => error.because(format!(
                        "unless {} was changed since it was exported: symbolon audit verify asks the node itself",
                        dir.display()
                    )),
                    _ => error,
                })?;
            audit_saved_logs::warn_if_frozen(log.node, dir);
            audit_gap::require_unmarked_export(dir).map(|()| log)
        };
        let exports = find_exports(dir)?;
        let missing_text = read_missing_logs(dir)?;
        let missing = missing_log_errors(&missing_text).into_iter().map(Err);
        return match exports.is_empty() || exports.contains(dir) {
            true => print_verification(&verify_export(dir)?, &[], settings),
            false => {
                let results: Vec<_> = exports.iter().map(verify_export).collect();
                warn_of_absent_logs((&exports, &results), &missing_text, &genesis);
                print_verifications(results.into_iter().chain(missing), &[], settings)
            }
        };
    }
    if verify.genesis.is_some() {
        return Err(usage("--genesis is for a log or a proof in files").next("add --dir FOLDER or --proof FILE"));
    }

    let client = connect_without_deadline(settings).await?;
    // Check all nodes in parallel, so that the waits for unreachable nodes do not add up.
    let mut tasks = JoinSet::new();
    for node in selected_nodes(&client, verify.node).await? {
        let client = client.clone();
        tasks.spawn(async move { (node, audit::verify(&client, node).await) });
    }
    let mut results = while_waiting("verifying the logs", tasks.join_all()).await;
    results.sort_by_key(|(node, _)| *node);
    for (node, result) in results.iter_mut().filter(|(_, result)| result.is_ok()) {
        if let Err(error) = audit_gap::require_no_unrecorded_gap(&client, *node).await {
            *result = Err(error);
        } else if result.as_ref().is_ok_and(|log| log.anchored.is_none())
            && audit_saved_logs::is_frozen(&client, *node).await
        {
            *result = Err(audit_saved_logs::unconfirmed_error(*node).next("follow docs/operations/frozen-node.md"));
        }
    }
    print_verifications(results.into_iter().map(|(_, result)| result), &[], settings)
}

/// `incomplete` are the nodes that report a gap which operators have not recorded.
fn verdict(log: &Audited, incomplete: &[u16]) -> &'static str {
    if incomplete.contains(&log.node) {
        "incomplete"
    } else {
        "verified"
    }
}

fn print_verification(result: &Audited, incomplete: &[u16], settings: &Settings) -> Result<u8, Error> {
    audit_gap::note_gaps(result);
    settings
        .output
        .one(&verification_record(result, verdict(result, incomplete)))?;
    Ok(DONE)
}

/// Prints every result, and returns the exit code of the worst. A bad log outweighs an unreachable node.
fn print_verifications(
    results: impl IntoIterator<Item = Result<Audited, Error>>,
    incomplete: &[u16],
    settings: &Settings,
) -> Result<u8, Error> {
    let mut records = Vec::new();
    let mut worst_error: Option<Error> = None;
    for result in results {
        match result {
            Ok(verification) => {
                audit_gap::note_gaps(&verification);
                records.push(verification_record(&verification, verdict(&verification, incomplete)));
            }
            Err(error) => {
                symbolon_cli_common::failure::show(&error);
                if worst_error.as_ref().is_none_or(|worst| worst.code != Code::AuditBroken) {
                    worst_error = Some(error);
                }
            }
        }
    }
    settings.output.list(&records, "no log could be verified")?;
    Ok(worst_error.map_or(DONE, |error| error.code.exit() as u8))
}

fn verification_record(result: &Audited, verdict: &str) -> Record {
    Record::new()
        .with("node", result.node)
        .with("verdict", verdict)
        .with("entries", result.size)
        .with("anchored", result.anchored)
        .with("archived", result.archived)
        .with("boots", result.boots)
        .with("root", hex::encode(result.root))
        .with("gaps", result.gaps.len())
}

/// Returns the nodes whose audit logs to read, as two lists: current nodes, and replaced nodes, whose logs must be read
/// from saved copies. `node` limits the result to one node. Otherwise nodes that operators declared lost are omitted,
/// with a warning.
pub(super) async fn current_and_replaced_nodes(
    client: &Client,
    node: Option<u16>,
) -> Result<(Vec<u16>, Vec<u16>), Error> {
    let replaced = replaced_nodes(client)?;
    match node {
        Some(node) if replaced.contains(&node) => Ok((Vec::new(), vec![node])),
        Some(_) => Ok((selected_nodes(client, node).await?, Vec::new())),
        None => Ok((selected_nodes(client, None).await?, replaced)),
    }
}

/// Returns the requested node or, by default, all nodes that operators have not declared lost.
pub(super) async fn selected_nodes(client: &Client, node: Option<u16>) -> Result<Vec<u16>, Error> {
    let mut nodes = client.roster().indices();
    match node {
        None => {
            let answers = while_waiting("querying all nodes", client.status()).await;
            for warning in answers
                .iter()
                .filter_map(symbolon_monitor::nodes::contradicted_log_warning)
            {
                say(&format!("warning: {warning}"));
            }
            let lost_nodes = lost_nodes(&answers);
            for node in nodes.extract_if(.., |node| lost_nodes.contains(node)) {
                say(&format!(
                    "warning: the log of node {node} is missing, because operators declared that node lost"
                ));
            }
            Ok(nodes)
        }
        Some(node) if nodes.contains(&node) => {
            let answer = (node, while_waiting("querying the node", client.node_status(node)).await);
            if let Some(warning) = symbolon_monitor::nodes::contradicted_log_warning(&answer) {
                say(&format!("warning: {warning}"));
            }
            Ok(vec![node])
        }
        Some(node) => Err(usage(format!("the roster has no node {node}")).next(format!("one of {nodes:?}"))),
    }
}

/// Runs `audit tail`.
async fn tail(tail: &Tail, settings: &Settings) -> Result<u8, Error> {
    let client = match tail.follow {
        true => long_running::connect(settings).await?,
        false => connect(settings).await?,
    };
    let mut nodes = selected_nodes(&client, tail.node).await?;
    let mut follower = Follower::new(client.clone(), Cursor::new(), Start::Last(tail.limit));
    let mut batch = while_waiting("fetching entries", follower.poll(&nodes, 2 * settings.timeout)).await?;
    loop {
        for (node, error) in &batch.failed {
            say(&format!("warning: node {node}: {}", error.message));
        }
        for gap in &batch.gaps {
            say(&format!("warning: {gap}"));
        }
        if !tail.follow {
            return print_entries(&batch.entries, tail.wide, settings).map(|()| DONE);
        }
        let own_id = client.identity().principal();
        let is_not_own_audit_read =
            |entry: &&Entry| entry.leaf.action != Action::ReadAudit.name() || entry.leaf.principal != own_id.0[..];
        for entry in batch.entries.iter().filter(is_not_own_audit_read) {
            settings.output.stream(&entry_record(entry), &format_line(entry))?;
        }
        if !batch.has_more {
            tokio::time::sleep(FOLLOW_INTERVAL).await;
        }
        if tail.node.is_none() {
            // Lost nodes may have been replaced in the meantime.
            nodes = client.roster().indices();
        }
        batch = poll_through_outages(&client, &mut follower, &nodes).await?;
    }
}

/// Polls until a node answers. Only a denial, or an error that will not pass, ends that.
async fn poll_through_outages(client: &Client, follower: &mut Follower, nodes: &[u16]) -> Result<PollResult, Error> {
    let mut is_reported = false;
    loop {
        match follower.poll(nodes, FOLLOW_INTERVAL).await {
            Ok(batch) => return Ok(batch),
            Err(error) if error.is_temporary() => {
                if !std::mem::replace(&mut is_reported, true) {
                    say(&format!("warning: {}; trying again", printable(&error.message)));
                }
                tokio::time::sleep(symbolon_client::renewal::RETRY_PAUSE).await;
            }
            Err(error) => long_running::recover_from_rekey(error, client).await?,
        }
    }
}

/// Prints audit entries in the selected output format.
fn print_entries(entries: &[Entry], wide: bool, settings: &Settings) -> Result<(), Error> {
    if settings.output.is_human_readable() && wide {
        let lines = entries
            .iter()
            .map(|entry| format!("{}\n", printable(&format_line(entry))));
        return write_all(&lines.collect::<String>());
    }
    if settings.output.is_human_readable() {
        let now_ms = now_ms()?;
        let rows: Vec<(Record, String)> = entries.iter().map(|entry| table_row(entry, now_ms)).collect();
        return settings.output.list_with_details(&rows, "no entries");
    }
    let records: Vec<Record> = entries.iter().map(entry_record).collect();
    settings.output.list(&records, "no entries")
}

/// Returns the table row for an audit entry, and the deciding policies, which are printed below the row. The row
/// identifies the entry as `node:index`.
fn table_row(entry: &Entry, now_ms: u64) -> (Record, String) {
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
fn format_line(entry: &Entry) -> String {
    let leaf = &entry.leaf;
    let who = if leaf.principal_name.is_empty() {
        "unknown"
    } else {
        &leaf.principal_name
    };
    let mut line = format!(
        "{}  {:<10}  {who} {} {}",
        format_timestamp(leaf.local_time_ms),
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

/// Converts an audit log entry, with all its fields, into a record for the command's output.
fn entry_record(entry: &Entry) -> Record {
    let leaf = &entry.leaf;
    Record::new()
        .with("node", entry.node)
        .with("entry", entry.index)
        .with("boot", leaf.boot_counter)
        .with("local_time", timestamp_json(leaf.local_time_ms))
        .with("log_time", timestamp_json(leaf.log_time_ms))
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
            format_line(&Entry {
                node: 3,
                index: 48_213,
                leaf: Box::new(leaf)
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
            format_line(&Entry {
                node: 1,
                index: 2,
                leaf: Box::new(leaf),
            })
        };
        let forged_line = line_for("prod/key  allowed  permit \"all\"");
        assert!(
            forged_line.contains(r#" read "prod/key  allowed  permit \"all\""  refused"#),
            "{forged_line}"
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
            leaf: Box::new(leaf),
        };
        let (row, details) = table_row(&entry, 2_000);
        let text = symbolon_cli_common::output::table(&[row]);
        assert!(text.lines().all(|line| line.chars().count() <= 80), "{text}");
        assert!(
            text.contains("00:00:01") && text.contains("local/billing-bot"),
            "{text}"
        );
        assert_eq!(details, "forbid \"office-hours\"  policies/billing.cedar:14");
    }

    #[test]
    fn an_entry_that_does_not_decode_is_named() {
        let error = symbolon_audit::follow::decode(2, 7, bytes::Bytes::from_static(b"\xff")).unwrap_err();
        assert_eq!(error.code, Code::AuditBroken);
        assert!(error.message.contains("entry 7 of node 2"), "{error}");
    }
}
