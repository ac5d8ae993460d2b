//! Fetches what a report needs from the cluster, and writes its files.

use std::fs::{DirBuilder, File};
use std::io::{BufWriter, Write};
use std::os::unix::fs::DirBuilderExt;
use std::path::{Path, PathBuf};

use symbolon_audit::exported_gaps::verify_with_gaps;
use symbolon_audit::gap::describe_loss;
use symbolon_audit::scan::{known_rosters, replacements};
use symbolon_baseline::limits::DAY_MS;
use symbolon_baseline::{Detector, NetworkNames, Status};
use symbolon_cli_common::failure::{Error, file, local};
use symbolon_cli_common::limits::PROOF_TIMEOUT;
use symbolon_cli_common::output::{format_count, say};
use symbolon_cli_common::settings::{Readers, new_file};
use symbolon_cli_common::times::format_timestamp;
use symbolon_client::audit::{self, PROOF_FORMAT, ProofFile, Wanted};
use symbolon_client::{Client, Code};
use symbolon_monitor::unused::UsageReview;
use symbolon_wire::ids::PrincipalKind;
use symbolon_wire::v1;

use crate::changes::Changes;
use crate::entry_times::EntryTimes;
use crate::inventory::{Inventory, certificates_table};
use crate::logs::{self, Gap};
use crate::manifest::{CHANGES_FILE, FORMAT, MANIFEST_FILE, Manifest, Period, USE_FILE, log_directory, proof_file};
use crate::metrics::{Metrics, share};
use crate::page::{DailyRequests, Page};
use crate::replaced_logs;
use crate::uses::{self, UseTable};

/// What to put into a report.
pub struct Options<'a> {
    /// The time to cover.
    pub period: Period,
    /// The nodes that were replaced, each with the directory in which a copy of its log may be.
    pub replaced_nodes: Vec<(u16, PathBuf)>,
    /// The number of keys that a scan has found outside the cluster.
    pub keys_outside_the_cluster: Option<usize>,
    /// The team's names for its address ranges.
    pub network_names: NetworkNames,
    /// Shows the current step to the user.
    pub on_step: &'a dyn Fn(&str),
}

/// What a report says first.
#[derive(Debug, Default)]
pub struct Outcome {
    /// When its period begins, in Unix milliseconds. After a move, that may be later than requested.
    pub since_ms: u64,
    /// What the report lacks.
    pub gaps: Vec<String>,
    /// What an auditor will ask about.
    pub findings: Vec<String>,
}

/// Writes a report into the empty directory `report`.
pub async fn create(client: &Client, report: &Path, options: &Options<'_>) -> Result<Outcome, Error> {
    let threshold = usize::from(client.roster().threshold);
    let policies = client.policies().await?;
    let principals = client.principals().await?.principals;
    // This comes first, because its audit entries show that the logs reach the end of the period.
    (options.on_step)("listing the secrets");
    let mut inventory = Inventory::fetch(client).await?;
    let period = covered_period(client, options.period, &inventory)?;
    // The active policies may be from after the period.
    let mut all_changes = Changes::default();
    let (nodes, mut gaps) = copy_logs(client, report, (options, period), &mut all_changes).await?;
    let stated_gaps = gaps.iter().map(|gap| gap.description.clone()).collect();
    let now_ms = client.ask_the_time().await;

    (options.on_step)("making the tables");
    let (mut changes, mut times) = (Changes::default(), EntryTimes::new(threshold));
    let mut extents = Vec::new();
    for node in &nodes {
        extents.push(logs::scan(report, *node, period, |entry| {
            changes.add(entry);
            times.add(entry);
        })?);
    }
    gaps.extend(logs::gaps(&extents, &known_rosters(client)?, period));
    // A missing log has been noted with its cause already.
    let mut subjects = std::collections::BTreeSet::new();
    gaps.retain(|gap| subjects.insert(gap.description.split(": ").next().map(str::to_owned)));
    inventory.may_lack_uses = gaps.iter().any(|gap| !gap.span.is_empty());
    let policy_history = changes.policy_history(threshold);
    let mut review = UsageReview::new(&policies, principals.clone())?;
    review.add_certificates(&symbolon_cert::recorded_certificates(client).await?)?;
    let mut detector = Detector::new(threshold, options.network_names.clone());
    let table = UseTable {
        report,
        nodes: &nodes,
        period,
        threshold,
        policy_history: &policy_history,
        times: &times,
        is_earlier_form: false,
    };
    let requests = write_use_table(&table, |entry| {
        inventory.add_entry(entry, times.time_ms(&entry.leaf));
        detector.add(entry);
        review.add(&entry.leaf)
    })?;

    let is_agent = |principal: &&v1::Principal| {
        matches!(
            PrincipalKind::from_number(principal.kind),
            Some(PrincipalKind::Agent | PrincipalKind::Workload)
        )
    };
    let statuses = principals
        .iter()
        .filter(is_agent)
        .map(|agent| detector.baseline(&agent.name, period.until_ms).status);
    let steady_share = share(
        statuses.clone().filter(|status| *status == Status::Steady).count(),
        statuses.count(),
    );
    let metrics = Metrics::new(
        &inventory,
        (period, &gaps),
        options.keys_outside_the_cluster,
        steady_share,
        now_ms,
    );
    // With a gap, a permission that was used could look unused.
    let unused_count = if gaps.is_empty() {
        review.proposal()?.narrowings.len()
    } else {
        0
    };
    let outcome = Outcome {
        since_ms: period.since_ms,
        gaps: gaps
            .into_iter()
            .map(|gap| gap.description)
            .chain(inventory.omissions.clone())
            .collect(),
        findings: findings(&metrics, (&changes, period, threshold), unused_count),
    };

    let page = Page {
        period,
        now_ms,
        author: client.identity().name(),
        genesis: hex::encode(client.endpoint().genesis()),
        policy_hash: hex::encode(&policies.hash),
        outcome: &outcome,
        metrics: &metrics,
        changes: &changes,
        requests: &requests,
    };
    let manifest = Manifest {
        format: FORMAT.to_owned(),
        period,
        rosters: hex::encode(client.rosters()),
        stated_gaps,
    };
    let write = |name: &str, text: &str| new_file(&report.join(name), text.as_bytes(), Readers::Owner);
    write(CHANGES_FILE, &changes.table(period))?;
    write(
        "access.csv",
        &inventory.access_table(
            (&principals, &policies),
            (&all_changes.policy_history(threshold), period),
            now_ms,
        )?,
    )?;
    write("secrets.csv", &inventory.secrets_table(now_ms))?;
    write("certificates.csv", &certificates_table(client, now_ms).await?)?;
    write("metrics.json", &to_json(&metrics)?)?;
    for source in &policies.sources {
        // Compiling has checked that the names are paths, so no segment is `..`.
        write(&format!("active-policies/{}", source.name), &source.text)?;
    }
    write("index.html", &page.render())?;
    write(MANIFEST_FILE, &to_json(&manifest)?)?;
    Ok(outcome)
}

/// Leaves out the time before a move, which only the logs of the old cluster cover.
fn covered_period(client: &Client, requested: Period, inventory: &Inventory) -> Result<Period, Error> {
    let created_ms = known_rosters(client)?.genesis().created_ms;
    let has_imports = inventory.secrets.values().any(|secret| secret.is_imported);
    if has_imports && requested.until_ms <= created_ms {
        return Err(
            Error::new(Code::Usage, "the period ends before this cluster was created")
                .next("make this report in the cluster from which its secrets were imported"),
        );
    }
    if !has_imports || !requested.contains(created_ms) {
        return Ok(requested);
    }
    say(&format!(
        "warning: the report begins at {}, when this cluster was created. Earlier use of its imported secrets is only in \
         the other cluster's logs",
        format_timestamp(created_ms)
    ));
    Ok(Period {
        since_ms: created_ms,
        ..requested
    })
}

fn to_json(value: &impl serde::Serialize) -> Result<String, Error> {
    Ok(serde_json::to_string_pretty(value).map_err(|error| local(error.to_string()))? + "\n")
}

/// Copies all logs into the report. Returns the nodes whose logs it has, and the gaps.
async fn copy_logs(
    client: &Client,
    report: &Path,
    (options, period): (&Options<'_>, Period),
    all_changes: &mut Changes,
) -> Result<(Vec<u16>, Vec<Gap>), Error> {
    let logs_directory = report.join("logs");
    DirBuilder::new()
        .mode(0o700)
        .create(&logs_directory)
        .map_err(|error| file(&logs_directory, &error))?;
    let (mut nodes, mut gaps) = (Vec::new(), Vec::new());
    let mut add_gap = |description, span| gaps.push(Gap { description, span });
    for (node, status) in client.status().await {
        (options.on_step)(&format!("fetching and verifying the log of node {node}"));
        let directory = log_directory(report, node);
        // The proof comes first, so that the exported log reaches as far as the proof does.
        let result = async {
            let status = status?;
            let proof = save_proof(client, report, node, &status).await;
            let exported = audit::export(client, node, &directory).await?;
            Ok::<_, Error>((status, proof, exported.gaps))
        };
        match result.await {
            Ok((status, proof, recorded_gaps)) => {
                nodes.push(node);
                if let Err(error) = proof {
                    add_gap(
                        format!(
                            "the other nodes' proof of the log of node {node} is missing: {}",
                            error.message
                        ),
                        0..0,
                    );
                }
                if status.state == "frozen" || status.disputed {
                    let state = if status.state == "removed" {
                        "declared lost"
                    } else {
                        "frozen"
                    };
                    add_gap(
                        format!("node {node} is {state}, so the cluster may lack the changes that only its log has"),
                        0..0,
                    );
                }
                let lost = recorded_gaps.into_iter().map(|signed| signed.gap);
                let lost: Vec<v1::AuditGap> = lost.chain(status.unrecorded_gap).collect();
                for gap in lost.iter().filter(|gap| gap.overlaps(period.since_ms, period.until_ms)) {
                    add_gap(describe_loss(gap), gap.from_ms..gap.until_ms);
                }
                // Earlier builds report only the time of their last restore, and so does a frozen node.
                if (lost.is_empty() || status.frozen_with_gap) && status.restored_ms > period.since_ms {
                    let time = format_timestamp(status.restored_ms);
                    add_gap(
                        format!(
                            "node {node} was restored at or before {time}, and has lost the entries after its backup"
                        ),
                        0..status.restored_ms,
                    );
                }
            }
            Err(error) if matches!(error.code, Code::Denied | Code::UnknownKey | Code::Local) => return Err(error),
            Err(error) => {
                remove_if_present(&directory)?;
                add_gap(
                    format!("the log of node {node} is missing: {}", error.in_one_line()),
                    0..u64::MAX,
                );
            }
        }
    }
    for (node, saved) in &options.replaced_nodes {
        if saved.exists() {
            let recorded = verify_with_gaps(saved, client.endpoint().genesis())?.gaps;
            let lost = recorded.iter().map(|signed| &signed.gap);
            for gap in lost.filter(|gap| gap.overlaps(period.since_ms, period.until_ms)) {
                add_gap(describe_loss(gap), gap.from_ms..gap.until_ms);
            }
            copy_directory(saved, &log_directory(report, *node)).map_err(|error| file(saved, &error))?;
            nodes.push(*node);
        }
    }
    nodes.sort_unstable();
    for gap in replaced_logs::gaps(report, &nodes, &replacements(&known_rosters(client)?), period)? {
        add_gap(gap.description, gap.span);
    }
    let mut postdated = Vec::new();
    for node in &nodes {
        postdated.extend(logs::trim(report, *node, period, |entry| all_changes.add(entry))?);
    }
    // If fewer than t logs show this, only the clocks of those nodes were slow.
    if let Some(first_ms) = postdated
        .iter()
        .min()
        .filter(|_| postdated.len() >= client.roster().threshold.into())
    {
        let description =
            "log time was ahead of the nodes' clocks, so some entries of the period count for a later one";
        add_gap(description.to_owned(), *first_ms..u64::MAX);
    }
    Ok((nodes, gaps))
}

async fn save_proof(client: &Client, report: &Path, node: u16, status: &v1::StatusReply) -> Result<(), Error> {
    let Some(entry) = status.audit_size.checked_sub(1) else {
        return Ok(());
    };
    let (proof, _) = audit::prove(client, &Wanted::Entry { node, entry }, PROOF_TIMEOUT).await?;
    let proofs = ProofFile {
        format: PROOF_FORMAT.to_owned(),
        roster: hex::encode(client.rosters()),
        proofs: vec![proof],
    };
    new_file(&proof_file(report, node), to_json(&proofs)?.as_bytes(), Readers::Owner)
}

fn remove_if_present(directory: &Path) -> Result<(), Error> {
    match directory.exists() {
        true => std::fs::remove_dir_all(directory).map_err(|error| file(directory, &error)),
        false => Ok(()),
    }
}

fn copy_directory(source: &Path, target: &Path) -> std::io::Result<()> {
    std::fs::create_dir(target)?;
    for entry in source.read_dir()? {
        let entry = entry?;
        std::fs::copy(entry.path(), target.join(entry.file_name()))?;
    }
    Ok(())
}

/// Writes `use.csv`, and returns the numbers of requests on each day.
fn write_use_table(
    table: &UseTable<'_>,
    on_entry: impl FnMut(&symbolon_audit::follow::Entry) -> Result<(), Error>,
) -> Result<DailyRequests, Error> {
    let path = table.report.join(USE_FILE);
    let to_error = |error| file(&path, &error);
    let mut output = BufWriter::new(File::create_new(&path).map_err(to_error)?);
    output.write_all(uses::header().as_bytes()).map_err(to_error)?;
    let mut requests = DailyRequests::new();
    table.derive(on_entry, |row| {
        let [allowed, others] = requests.entry(row.day_ms / DAY_MS).or_default();
        *if row.is_allowed { allowed } else { others } += row.requests;
        output.write_all(row.line.as_bytes()).map_err(to_error)
    })?;
    output
        .flush()
        .and_then(|()| output.get_ref().sync_all())
        .map_err(to_error)?;
    Ok(requests)
}

fn findings(
    metrics: &Metrics,
    (changes, period, threshold): (&Changes, Period, usize),
    unused_count: usize,
) -> Vec<String> {
    let changes = || changes.within(period);
    let single_count = changes()
        .filter(|(change, _)| change.action == "applyPolicies" && change.signers.len() == 1)
        .count();
    let unconfirmed_count = changes()
        .filter(|(change, entries)| crate::changes::is_replicated(&change.action) && entries.len() < threshold)
        .count();
    let checks = [
        (
            metrics.rotation.leaked_and_not_replaced,
            "leaked secret was",
            "leaked secrets were",
            "not replaced: secrets.csv",
        ),
        (
            metrics.rotation.overdue,
            "rotation is",
            "rotations are",
            "overdue or blocked: secrets.csv",
        ),
        (
            metrics.rotation.unknown,
            "rotation is",
            "rotations are",
            "in an unknown state, and may be overdue: symbolon rotation list",
        ),
        (
            metrics.sprawl.keys_outside_the_cluster.unwrap_or(0),
            "key is",
            "keys are",
            "stored outside the cluster: symbolon scan",
        ),
        (
            unconfirmed_count,
            "change is",
            "changes are",
            "in too few logs to be certain: changes.csv",
        ),
        (
            single_count,
            "change of policies",
            "changes of policies",
            "had only one signature: changes.csv",
        ),
        (
            unused_count,
            "policy grants",
            "policies grant",
            "more than was used in the period: symbolon access --unused",
        ),
    ];
    let found = checks.into_iter().filter(|(count, ..)| *count > 0);
    found
        .map(|(count, singular, plural, rest)| format!("{} {rest}", format_count(count, singular, plural)))
        .collect()
}
