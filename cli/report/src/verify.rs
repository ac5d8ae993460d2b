//! Verifies a report offline. It trusts nothing but the hash of the cluster's genesis roster.

use std::fs::File;
use std::io::{BufRead, BufReader, ErrorKind, Read};
use std::path::Path;

use base64::Engine as _;
use symbolon_cli_common::failure::{Error, file};
use symbolon_cli_common::limits::PROOF_FILE_BYTES_MAX;
use symbolon_cli_common::output::{printable, say};
use symbolon_client::Code;
use symbolon_client::audit::{self, ProofFile};
use symbolon_crypto::Hash;
use symbolon_crypto::merkle::Frontier;
use symbolon_crypto::provider::AwsLc;
use symbolon_wire::framed::read_array;
use symbolon_wire::roster::Roster;
use symbolon_wire::rosters::Rosters;

use crate::changes::Changes;
use crate::entry_times::EntryTimes;
use crate::logs;
use crate::manifest::{CHANGES_FILE, MANIFEST_FILE, Manifest, Period, USE_FILE, log_directory, proof_file};
use crate::uses::{self, UseTable};

/// The result of verifying a report in which nothing was changed.
#[derive(Debug)]
pub struct Verification {
    /// The time that the report covers.
    pub period: Period,
    /// The nodes whose logs it has, each with the log time of its last whole entry, in Unix milliseconds.
    pub logs: Vec<(u16, u64)>,
    /// What it lacks.
    pub gaps: Vec<String>,
}

fn broken(message: String) -> Error {
    Error::new(Code::AuditBroken, message).next("get the files again, or have a new report made")
}

/// Verifies the report in the directory `report`. Fails with the name of the first thing that was changed.
pub fn verify(report: &Path, genesis: &Hash, on_step: &dyn Fn(&str)) -> Result<Verification, Error> {
    let Manifest {
        period,
        rosters,
        stated_gaps,
        ..
    } = Manifest::read(report)?;
    let rosters = hex::decode(rosters).map_err(|error| error.to_string());
    let rosters =
        rosters.and_then(|bytes| Rosters::known(bytes.into(), genesis, &AwsLc).map_err(|error| error.to_string()));
    let rosters = rosters.map_err(|cause| {
        broken(format!(
            "{MANIFEST_FILE} was changed, or belongs to a cluster with another genesis hash"
        ))
        .because(cause)
    })?;
    let mut all_nodes: Vec<u16> = rosters.all().flat_map(Roster::indices).collect();
    all_nodes.sort_unstable();
    all_nodes.dedup();

    let mut verification = Verification {
        period,
        logs: Vec::new(),
        gaps: Vec::new(),
    };
    let (mut changes, mut extents) = (Changes::default(), Vec::new());
    let threshold = usize::from(rosters.newest().threshold);
    let mut times = EntryTimes::new(threshold);
    for &node in &all_nodes {
        let directory = log_directory(report, node);
        if !directory.exists() {
            continue;
        }
        on_step(&format!("verifying the log of node {node}"));
        let audited = symbolon_audit::exported_gaps::verify_with_gaps(&directory, genesis)
            .map_err(|error| error.because(format!("in {}", directory.display())))?;
        if audited.node != node {
            return Err(broken(format!(
                "{} holds the log of node {}",
                directory.display(),
                audited.node
            )));
        }
        let recorded = audited.gaps.iter().map(|signed| &signed.gap);
        let losses = recorded.filter(|gap| gap.overlaps(period.since_ms, period.until_ms));
        let losses = losses.map(symbolon_audit::gap::describe_loss);
        // Earlier builds have given the end of a gap as the time of the restore.
        let is_stated =
            |loss: &String| stated_gaps.contains(loss) || stated_gaps.contains(&loss.replace(" or before", ""));
        verification.gaps.extend(losses.filter(|loss| !is_stated(loss)));
        // A replaced node's log has no proof, because the other nodes no longer cosign it.
        if !check_proof(report, node, genesis)? && audited.size > 0 && rosters.newest().node(node).is_some() {
            verification
                .gaps
                .push(format!("the other nodes' proof of the log of node {node} is missing"));
        }
        let extent = logs::scan(report, node, period, |entry| {
            changes.add(entry);
            times.add(entry);
        })?;
        verification.logs.push((node, extent.last_ms));
        extents.push(extent);
    }
    let nodes: Vec<u16> = verification.logs.iter().map(|(node, _)| *node).collect();
    let unrecorded = crate::replaced_logs::gaps(report, &nodes, &symbolon_audit::scan::replacements(&rosters), period)?;
    let unrecorded = unrecorded.into_iter().map(|gap| gap.description);
    verification
        .gaps
        .extend(unrecorded.filter(|gap| !stated_gaps.contains(gap)));
    let gaps = logs::gaps(&extents, &rosters, period)
        .into_iter()
        .map(|gap| gap.description);
    let stated_gaps = stated_gaps
        .iter()
        .map(|gap| format!("its author states: {}", printable(gap)));
    verification.gaps = gaps.chain(verification.gaps).chain(stated_gaps).collect();

    on_step("deriving the tables");
    let table = UseTable {
        report,
        nodes: &nodes,
        period,
        threshold,
        policy_history: &changes.policy_history(threshold),
        times: &times,
        is_earlier_form: false,
    };
    let check_earlier_form = |error| {
        let changes = changes.with_earliest_times();
        let policy_history = &changes.policy_history(threshold);
        let certain_history = policy_history.only_certain();
        let times = &EntryTimes::uncorrected();
        let check = |policy_history| {
            check_tables(
                &UseTable {
                    policy_history,
                    times,
                    is_earlier_form: true,
                    ..table
                },
                &changes,
            )
        };
        let warning = "warning: the tables match only the rules of earlier builds, which can give a wrong time or signer \
                       after an outage or a restore; create the report again";
        check_tables(
            &UseTable {
                policy_history,
                ..table
            },
            &changes,
        )
        .or_else(|_| check(policy_history))
        .or_else(|_| check(&certain_history))
        .or(Err(error))
        .inspect(|_| say(warning))
    };
    match check_tables(&table, &changes).or_else(check_earlier_form) {
        // A gap is the likeliest cause, so it comes first.
        Err(error) if !verification.gaps.is_empty() => {
            let incomplete = broken("the report is incomplete".to_owned());
            Err(verification
                .gaps
                .into_iter()
                .chain([error.message.clone()])
                .fold(incomplete, Error::because))
        }
        result => result.map(|()| verification),
    }
}

/// Checks that the log begins with the entries that t nodes have confirmed. Returns false if it has no proof.
fn check_proof(report: &Path, node: u16, genesis: &Hash) -> Result<bool, Error> {
    let path = proof_file(report, node);
    let opened = match File::open(&path) {
        Err(error) if error.kind() == ErrorKind::NotFound => return Ok(false),
        opened => opened.map_err(|error| file(&path, &error))?,
    };
    let changed = |cause: String| broken(format!("{} was changed", path.display())).because(cause);
    let proofs: ProofFile = serde_json::from_reader(BufReader::new(opened.take(PROOF_FILE_BYTES_MAX)))
        .map_err(|error| changed(error.to_string()))?;
    let proven = audit::verify_proofs(&proofs, genesis).map_err(|error| changed(error.to_string()))?;
    let ([proof], [proven]) = (&proofs.proofs[..], &proven[..]) else {
        return Err(changed("it has more than one proof".to_owned()));
    };

    let hashes_path = log_directory(report, node).join("hashes");
    let mut hashes = BufReader::new(File::open(&hashes_path).map_err(|error| file(&hashes_path, &error))?);
    let mut frontier = Frontier::new();
    while frontier.size() < proven.anchored.0
        && let Some(hash) = read_array::<32>(&mut hashes).map_err(|error| file(&hashes_path, &error))?
    {
        frontier.append(hash, |_, _, _| {});
    }
    // The third line of a checkpoint is its root (C2SP tlog-checkpoint).
    let root = base64::engine::general_purpose::STANDARD.encode(frontier.root());
    match proven.node == node && proof.anchored.checkpoint.lines().nth(2) == Some(&root) {
        true => Ok(true),
        false => Err(broken(format!(
            "the log of node {node} is not the one that the other nodes have confirmed in {}",
            path.display()
        ))),
    }
}

fn check_tables(table: &UseTable<'_>, changes: &Changes) -> Result<(), Error> {
    let mut comparison = Comparison::open(&table.report.join(CHANGES_FILE))?;
    changes
        .table(table.period)
        .split_inclusive('\n')
        .try_for_each(|line| comparison.expect(line))?;
    comparison.expect_end()?;

    let mut comparison = Comparison::open(&table.report.join(USE_FILE))?;
    comparison.expect(&uses::header())?;
    table.derive(|_| Ok(()), |row| comparison.expect(row.line))?;
    comparison.expect_end()
}

/// Compares a file with the lines that it should have.
struct Comparison {
    path: std::path::PathBuf,
    reader: BufReader<File>,
    line_number: u64,
}

impl Comparison {
    fn open(path: &Path) -> Result<Self, Error> {
        let opened = File::open(path).map_err(|error| broken(file(path, &error).message.clone()))?;
        Ok(Self {
            path: path.to_owned(),
            reader: BufReader::new(opened),
            line_number: 1,
        })
    }

    fn expect(&mut self, line: &str) -> Result<(), Error> {
        let mut found = Vec::new();
        let read = (&mut self.reader).take(line.len() as u64).read_to_end(&mut found);
        read.map_err(|error| file(&self.path, &error))?;
        if found != line.as_bytes() {
            let text = line.trim_end();
            return Err(match found.strip_prefix(text.as_bytes()) {
                Some([b'\n', ..]) => self.mismatch().because("its line end was changed from CR LF to LF"),
                _ => self
                    .mismatch()
                    .because(format!("it should be {}", text.trim_start_matches('\u{feff}'))),
            });
        }
        self.line_number += 1;
        Ok(())
    }

    fn expect_end(&mut self) -> Result<(), Error> {
        match self
            .reader
            .fill_buf()
            .map_err(|error| file(&self.path, &error))?
            .is_empty()
        {
            true => Ok(()),
            false => Err(self.mismatch().because("the file should end there")),
        }
    }

    fn mismatch(&self) -> Error {
        broken(format!(
            "line {} of {} does not follow from the logs",
            self.line_number,
            self.path.display()
        ))
        .because("saving the file from a spreadsheet changes it too")
    }
}
