//! `audit report`: writes the report for auditors, or verifies one offline.

use std::path::{Path, PathBuf};

use clap::{ArgGroup, Args};
use serde_json::Value;
use symbolon_audit::scan::replaced_nodes;
use symbolon_cli_common::failure::{DONE, Error, file, local, usage};
use symbolon_cli_common::output::{Record, format_count, printable, say, say_next};
use symbolon_cli_common::progress::StepProgress;
use symbolon_cli_common::session::connect_without_deadline;
use symbolon_cli_common::settings::Settings;
use symbolon_cli_common::times::{format_timestamp, parse_past, timestamp_json};
use symbolon_client::{Client, Code};
use symbolon_crypto::Hash;
use symbolon_crypto::provider::AwsLc;
use symbolon_report::{Options, Period};
use symbolon_wire::rosters::Rosters;

use super::audit::{genesis_hash, pinned_genesis};
use super::audit_baseline::NetworkOptions;
use super::audit_saved_logs::log_directory;

#[derive(Debug, Args)]
#[command(group(ArgGroup::new("mode").required(true).args(["to", "dir"])))]
pub(crate) struct ReportArgs {
    /// Directory to create
    #[arg(long, value_name = "DIR")]
    to: Option<PathBuf>,
    /// Start of the period, such as 90d (ago) or 2027-01-01
    #[arg(long, value_parser = parse_past, value_name = "TIME", default_value = "90d", conflicts_with = "dir")]
    since: u64,
    /// End of the period; a date means the start of that day [default: now]
    #[arg(long, value_parser = parse_past, value_name = "TIME", conflicts_with = "dir")]
    until: Option<u64>,
    /// Output of symbolon scan -o json, to count the keys outside the cluster
    #[arg(long, value_name = "FILE", conflicts_with = "dir")]
    scan: Option<PathBuf>,
    #[command(flatten)]
    networks: NetworkOptions,
    /// Verify this report instead; no cluster is contacted
    #[arg(long, value_name = "DIR", conflicts_with = "networks")]
    dir: Option<PathBuf>,
    /// With --dir, the genesis hash to verify against [default: that of the current context]
    #[arg(long, value_name = "HASH", value_parser = genesis_hash, requires = "dir")]
    genesis: Option<Hash>,
}

/// Runs `audit report`.
pub(super) async fn report(args: &ReportArgs, settings: &Settings) -> Result<u8, Error> {
    match (&args.to, &args.dir) {
        (Some(directory), _) => create(args, directory, settings).await,
        (None, Some(directory)) => verify(directory, &pinned_genesis(args.genesis, settings)?, settings),
        (None, None) => Err(usage("pass --to or --dir")),
    }
}

async fn create(args: &ReportArgs, directory: &Path, settings: &Settings) -> Result<u8, Error> {
    if directory.symlink_metadata().is_ok() {
        return Err(usage(format!("{} exists", directory.display())).next("choose a new directory for --to"));
    }
    let keys_outside_the_cluster = args.scan.as_deref().map(count_scanned_keys).transpose()?;
    let client = connect_without_deadline(settings).await?;
    let period = period(args, &client).await?;

    // The report gets its name only when it is whole.
    let parent = std::path::absolute(directory)
        .map_err(|error| file(directory, &error))?
        .with_file_name(".");
    let unfinished = tempfile::Builder::new()
        .prefix("unfinished-report-")
        .permissions(std::os::unix::fs::PermissionsExt::from_mode(0o700))
        .tempdir_in(&parent);
    let unfinished = unfinished.map_err(|error| file(&parent, &error))?;
    let progress_line = StepProgress::new("Ctrl-C stops it.");
    let replaced = replaced_nodes(&client)?.into_iter();
    let options = Options {
        period,
        replaced_nodes: replaced
            .map(|node| (node, log_directory(&client, node, settings)))
            .collect(),
        keys_outside_the_cluster,
        network_names: args.networks.names(),
        on_step: &|step| progress_line.show_step(step),
    };
    let outcome = symbolon_report::create(&client, unfinished.path(), &options).await;
    progress_line.finish();
    let outcome = outcome?;
    std::fs::rename(unfinished.path(), directory).map_err(|error| file(directory, &error))?;

    outcome
        .gaps
        .iter()
        .for_each(|gap| say(&printable(&format!("warning: the report is incomplete: {gap}"))));
    outcome.findings.iter().for_each(|finding| say(finding));
    let is_complete = outcome.gaps.is_empty();
    let mut record = Record::new()
        .with("report", directory.join("index.html").display().to_string())
        .with("since", timestamp_json(outcome.since_ms))
        .with("until", timestamp_json(period.until_ms))
        .with("complete", is_complete);
    if !settings.output.is_human_readable() {
        record = record.with("gaps", outcome.gaps).with("findings", outcome.findings);
    }
    settings.output.one(&record)?;
    let genesis = hex::encode(client.endpoint().genesis());
    say_next(&[format!(
        "symbolon audit report --dir {} --genesis {genesis}   (verifies it offline)",
        directory.display()
    )]);
    Ok(if is_complete {
        DONE
    } else {
        Code::AuditBroken.exit() as u8
    })
}

/// Returns the requested period, up to the present.
async fn period(args: &ReportArgs, client: &Client) -> Result<Period, Error> {
    let now_ms = client.agreed_node_clock_ms().await?.max(client.ask_the_time().await) + 1;
    let until_ms = args.until.unwrap_or(now_ms);
    let next = "for March 2027, pass --since 2027-03-01 --until 2027-04-01";
    if args.since >= now_ms {
        return Err(usage("--since is in the future").next(next));
    }
    if args.since >= until_ms {
        return Err(usage("--since must be earlier than --until").next(next));
    }
    if until_ms > now_ms {
        say("warning: --until is in the future, so the report ends now");
    }
    let rosters = Rosters::known(client.rosters(), client.endpoint().genesis(), &AwsLc);
    if until_ms <= rosters.map_err(|error| local(error.to_string()))?.genesis().created_ms {
        say("warning: the period ends before this cluster was created, so the report is empty");
    }
    Ok(Period {
        since_ms: args.since,
        until_ms: until_ms.min(now_ms),
    })
}

/// Returns the number of keys in the output of `symbolon scan -o json`.
fn count_scanned_keys(path: &Path) -> Result<usize, Error> {
    let keys = serde_json::from_str::<Vec<Value>>(&symbolon_settings::text::read(path)?).ok();
    let keys = keys.filter(|keys| keys.iter().all(|key| key.get("places").is_some()));
    keys.map(|keys| keys.len()).ok_or_else(|| {
        usage(format!("{} is not the JSON output of symbolon scan", path.display()))
            .next("symbolon scan DIR -o json > FILE")
    })
}

fn verify(directory: &Path, genesis: &Hash, settings: &Settings) -> Result<u8, Error> {
    let progress_line = StepProgress::new("Ctrl-C stops it.");
    let verification = symbolon_report::verify(directory, genesis, &|step| progress_line.show_step(step));
    progress_line.finish();
    let verification = verification?;
    if !verification.gaps.is_empty() {
        let error = verification.gaps.into_iter().fold(
            Error::new(Code::AuditBroken, "the report is incomplete"),
            Error::because,
        );
        return Err(error
            .because("the logs that it has verify, and its tables follow from them")
            .next("judge what is missing; a report on a period without gaps is complete"));
    }
    say(&format!(
        "{}; changes.csv and use.csv follow from them, for {}. The other files are not checked",
        format_count(verification.logs.len(), "log verifies", "logs verify"),
        verification.period
    ));
    let ends = verification
        .logs
        .iter()
        .map(|(node, last_ms)| format!("node {node} up to {}", format_timestamp(*last_ms)));
    let record = Record::new()
        .with("verdict", "verified")
        .with("since", timestamp_json(verification.period.since_ms))
        .with("until", timestamp_json(verification.period.until_ms))
        .with("logs", ends.collect::<Vec<_>>());
    settings.output.one(&record)?;
    Ok(DONE)
}
