//! `access --unused`: lists the permissions that the audit logs show no use of, and proposes narrower policies.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

use clap::Args;
use symbolon_audit::scan::{Archives, ScanRange};
use symbolon_baseline::limits::DAY_MS;
use symbolon_cli_common::failure::{DONE, Error, file, usage};
use symbolon_cli_common::output::{Record, format_count, say, say_next};
use symbolon_cli_common::progress::while_waiting;
use symbolon_cli_common::session::connect_without_deadline;
use symbolon_cli_common::settings::{Readers, Settings, new_file};
use symbolon_cli_common::times::{format_timestamp, now_ms, parse_past};
use symbolon_client::{Client, Code};
use symbolon_monitor::unused::UsageReview;
use symbolon_policy::narrow::{Narrowing, Proposal};
use symbolon_policy::{Action, Source};

use super::audit_all_logs::scan_all;

/// The period that is reviewed by default.
pub(super) const DEFAULT_DAYS: u64 = 90;

#[derive(Debug, Args)]
pub(crate) struct UnusedOptions {
    /// List the permissions of which the audit logs show no use
    #[arg(long, conflicts_with_all = ["agent", "path", "action"])]
    pub(super) unused: bool,
    /// With --unused, the start of the period, such as 30d or 2027-01-15 [default: 90d]
    #[arg(long, value_parser = parse_past, value_name = "TIME", requires = "unused")]
    since: Option<u64>,
    /// With --unused, a new directory for the narrower policies
    #[arg(long, value_name = "DIR", requires = "unused")]
    to: Option<PathBuf>,
    /// With --unused, a directory with archived entries that a node no longer has (repeatable)
    #[arg(long = "archive", value_name = "DIR", requires = "unused")]
    archives: Vec<PathBuf>,
}

/// Runs `access --unused`.
pub(super) async fn unused(options: &UnusedOptions, settings: &Settings) -> Result<u8, Error> {
    if let Some(directory) = options.to.as_ref().filter(|directory| directory.exists()) {
        return Err(usage(format!("{} exists", directory.display())).next("choose a new directory for --to"));
    }
    let archives = Archives::open(&options.archives)?;
    let since_ms = options.since.unwrap_or(now_ms()?.saturating_sub(DEFAULT_DAYS * DAY_MS));
    let client = connect_without_deadline(settings).await?;
    let (proposal, first_ms) = propose(&client, since_ms, &archives, settings).await?;
    let records: Vec<Record> = proposal.narrowings.iter().map(record).collect();
    settings
        .output
        .list(&records, "every permission that can be checked was used")?;
    if records.is_empty() {
        return Ok(DONE);
    }
    let days = usize::try_from(now_ms()?.saturating_sub(first_ms) / DAY_MS).unwrap_or(usize::MAX);
    say(&format!(
        "warning: this rests on the {} since {:.10}. A job that runs more rarely or still uses another cluster, or a \
         permission that is new, looks unused too",
        format_count(days, "day", "days"),
        format_timestamp(first_ms)
    ));
    match &options.to {
        Some(directory) => {
            let applied = write(directory, &proposal.sources)?;
            say(&format!(
                "wrote {}; it permits every logged use that is permitted now, and nothing new",
                applied.display()
            ));
            say_next(&[
                "compare it with your policy files, copy the changes that you want, and run symbolon policy apply"
                    .to_owned(),
            ]);
        }
        None => say_next(&["add --to DIR to get the narrower policies".to_owned()]),
    }
    Ok(DONE)
}

/// Returns the narrower policies, and the time of the first entry that they rest on. Fails if a log has a gap.
pub(super) async fn propose(
    client: &Client,
    since_ms: u64,
    archives: &Archives,
    settings: &Settings,
) -> Result<(Proposal, u64), Error> {
    let policies = while_waiting("fetching policies", client.policies()).await?;
    let principals = while_waiting("fetching principals", client.principals())
        .await?
        .principals;
    let mut review = UsageReview::new(&policies, principals)?;
    review.add_certificates(
        &while_waiting("fetching certificates", symbolon_cert::recorded_certificates(client)).await?,
    )?;
    let mut first_ms = now_ms()?;
    let span = ScanRange {
        since_ms,
        until_ms: u64::MAX,
    };
    let gaps = scan_all(client, span, archives, settings, |entry| {
        first_ms = first_ms.min(entry.leaf.local_time_ms);
        review.add(&entry.leaf)
    });
    let gaps = gaps.await?;
    if !gaps.is_empty() {
        let error = Error::new(
            Code::AuditBroken,
            "the audit logs have gaps, so a permission that was used could look unused",
        );
        return Err(gaps
            .into_iter()
            .fold(error, Error::because)
            .next("supply the missing entries, or choose a later --since"));
    }
    Ok((review.proposal()?, first_ms))
}

fn record(narrowing: &Narrowing) -> Record {
    let names = |actions: &[Action]| actions.iter().map(|action| action.name()).collect::<Vec<_>>();
    let policy = &narrowing.policy;
    Record::new()
        .with("policy", &*policy.id)
        .with("place", format!("{}:{}", policy.file, policy.line))
        .with("unused", names(&narrowing.unused_actions))
        .with("used", names(&narrowing.moved_actions))
        .with("only_in", narrowing.folder.as_ref().map(|folder| format!("{folder}/")))
}

/// Writes the policy files below `directory`, and returns the directory that corresponds to the user's own.
fn write(directory: &Path, sources: &[Source]) -> Result<PathBuf, Error> {
    std::fs::create_dir(directory).map_err(|error| file(directory, &error))?;
    // `policy apply DIR` puts the directory's name in front of each file's. The files of a new cluster have none.
    let top_folders: BTreeSet<&str> = sources
        .iter()
        .filter_map(|source| Some(source.name.split_once('/')?.0))
        .collect();
    let folder = top_folders
        .first()
        .filter(|_| top_folders.len() == 1)
        .copied()
        .unwrap_or_default();
    let is_taken = |name: &str| sources.iter().any(|other| other.name == format!("{folder}/{name}"));
    let folder = if sources.iter().any(|source| is_taken(&source.name)) {
        ""
    } else {
        folder
    };
    for source in sources {
        let parent = if source.name.contains('/') {
            directory.to_owned()
        } else {
            directory.join(folder)
        };
        // The names are validated paths, so no segment is `..`.
        new_file(&parent.join(&source.name), source.text.as_bytes(), Readers::All)?;
    }
    Ok(directory.join(folder))
}
