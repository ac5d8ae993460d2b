//! `doctor`: checks this machine's settings and its connection to the cluster. Each check prints one line, with a next
//! step if it finds a problem.

use std::collections::BTreeSet;
use std::os::unix::fs::PermissionsExt;
use std::path::Path;

use clap::Args;
use symbolon_cli_common::failure::{DONE, Error, should_use_colour};
use symbolon_cli_common::limits::{CLOCK_SKEW_FAIL, CLOCK_SKEW_WARN};
use symbolon_cli_common::output::{Format, Record, write_all};
use symbolon_cli_common::session;
use symbolon_cli_common::settings::Settings;
use symbolon_cli_common::suggestions::with_cluster_options;
use symbolon_cli_common::times::{ms, now_ms};
use symbolon_client::Client;
use symbolon_monitor::attention::nodes::{audit_faults, skewed_clocks};
use symbolon_monitor::nodes::{Answer, lost_nodes};
use symbolon_monitor::unseal_keys;
use symbolon_wire::codes::Exit;
use symbolon_wire::{Code, tls};

use crate::unknown_key::explain_unknown_key;
use crate::verbs::forks;

#[derive(Debug, Args)]
#[command(after_help = "Example:\n  symbolon doctor\n  symbolon --context prod doctor -o json")]
pub(crate) struct Doctor {}

/// The outcome of a check, ordered by severity.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Verdict {
    Ok,
    Warn,
    Fail,
}

impl Verdict {
    fn label(self) -> &'static str {
        match self {
            Self::Ok => "ok",
            Self::Warn => "warn",
            Self::Fail => "fail",
        }
    }
}

/// The result of one check, which is printed as one line.
#[derive(Debug)]
struct CheckResult {
    verdict: Verdict,
    /// The name of the check.
    check: &'static str,
    finding: String,
    /// The next step that fixes the problem.
    next: Option<String>,
}

/// The results of the checks that have run so far.
#[derive(Debug, Default)]
struct CheckResults(Vec<CheckResult>);

impl CheckResults {
    fn add(&mut self, verdict: Verdict, check: &'static str, finding: impl Into<String>, next: Option<&str>) {
        self.0.push(CheckResult {
            verdict,
            check,
            finding: finding.into(),
            next: next.map(str::to_owned),
        });
    }

    /// Records a check that passed.
    fn ok(&mut self, check: &'static str, finding: impl Into<String>) {
        self.add(Verdict::Ok, check, finding, None);
    }

    /// Records a check that failed with `error`.
    fn fail(&mut self, check: &'static str, error: &Error) {
        let because: String = error.because.iter().map(|reason| format!("; {reason}")).collect();
        self.add(
            Verdict::Fail,
            check,
            format!("{}{because}", error.message),
            error.next.as_deref(),
        );
    }

    /// Returns the most severe verdict among the checks that `symbolon doctor` has run so far.
    fn worst(&self) -> Verdict {
        self.0.iter().map(|result| result.verdict).max().unwrap_or(Verdict::Ok)
    }
}

/// Runs `symbolon doctor`, which checks the local setup and the cluster for problems.
pub(crate) async fn doctor(settings: &Settings) -> Result<u8, Error> {
    let mut results = CheckResults::default();
    check_configuration(settings, &mut results);
    let has_identity = check_identity(settings, &mut results);
    match session::endpoint(settings) {
        Ok(_) => {
            results.ok("cluster", settings.endpoint.as_deref().unwrap_or_default().trim());
            if has_identity {
                check_cluster(settings, &mut results).await?;
            }
        }
        Err(error) => results.fail("cluster", &error),
    }
    check_development_tools(&mut results);
    print_results(&results, settings)?;
    Ok(if results.worst() == Verdict::Fail {
        Exit::Failure as u8
    } else {
        DONE
    })
}

fn check_configuration(settings: &Settings, results: &mut CheckResults) {
    match settings.files.as_slice() {
        // A CI job needs no file, because its platform provides the address and the login.
        [] if settings.endpoint.is_some() => return,
        [] => results.add(
            Verdict::Warn,
            "configuration",
            "no configuration file",
            Some("symbolon dev writes one"),
        ),
        files => {
            let names: Vec<String> = files.iter().map(|path| path.display().to_string()).collect();
            results.ok("configuration", names.join(", "));
        }
    }
    match &settings.context {
        Some(context) => results.ok("context", context.clone()),
        None => results.add(
            Verdict::Warn,
            "context",
            "none selected",
            Some("--context NAME, or `context = …` in the file"),
        ),
    }
}

/// Checks the identity and its directory. Returns whether the identity could be loaded.
fn check_identity(settings: &Settings, results: &mut CheckResults) -> bool {
    let identity = match session::identity(settings) {
        Ok(identity) => identity,
        Err(error) => {
            results.fail("identity", &error);
            return false;
        }
    };
    if let Some(tokens) = identity.tokens() {
        results.ok("identity", format!("tokens of {}", tokens.name()));
        return true;
    }
    results.ok(
        "identity",
        format!("{} ({})", identity.name(), hex::encode(identity.fingerprint())),
    );
    if let Some(folder) = settings
        .identity
        .as_deref()
        .and_then(Path::parent)
        .filter(|folder| folder.is_absolute())
    {
        let mode = folder.metadata().map(|metadata| metadata.permissions().mode());
        // A user who can write the folder can replace the identity.
        match mode {
            Ok(mode) if mode & 0o022 != 0 => {
                let next = format!("chmod go-w {}", folder.display());
                results.add(
                    Verdict::Warn,
                    "folder",
                    format!("{} is writable by other users", folder.display()),
                    Some(&next),
                );
            }
            Ok(_) => results.ok("folder", format!("{} is writable only by you", folder.display())),
            Err(error) => results.add(Verdict::Warn, "folder", format!("{}: {error}", folder.display()), None),
        }
    }
    true
}

/// Connects to the cluster, and checks its roster, nodes and policies.
async fn check_cluster(settings: &Settings, results: &mut CheckResults) -> Result<(), Error> {
    let client = match session::connect(settings).await {
        Ok(client) => client,
        Err(error) => {
            results.fail("connection", &error);
            return Ok(());
        }
    };
    let roster = client.roster();
    let (n, t) = (roster.nodes.len(), roster.threshold);
    results.ok(
        "roster",
        format!(
            "version {}, {n} nodes, threshold {t}, verified from the pinned genesis",
            roster.version
        ),
    );
    if let Some(login) = client.login() {
        results.ok("job", format!("{}; its token says {}", login.name, login.claims));
    }
    check_nodes(&client, settings, results).await?;
    check_policies(&client, results).await;
    Ok(())
}

/// Warns about policies and issuers that give outside contributors access to secrets. Reports nothing if the caller may
/// not read policies.
async fn check_policies(client: &Client, results: &mut CheckResults) {
    let Ok(current) = client.policies().await else {
        return;
    };
    for name in forks::policies_admitting_forks(&current.sources) {
        let finding = format!("{name} lets builds of forks read the project's secrets");
        let next = "run the symbolon allow in its first line again, with --claim, and delete this file";
        results.add(Verdict::Warn, "policies", finding, Some(next));
    }
    let issuers = client
        .issuers()
        .await
        .map(|response| response.issuers)
        .unwrap_or_default();
    for issuer in issuers.into_iter().filter_map(|issuer| issuer.set) {
        if let Some(events) = forks::missing_outsider_events(&issuer) {
            let finding = format!(
                "jobs of {} that outsiders can start count as its own: {events}",
                issuer.name
            );
            results.add(
                Verdict::Warn,
                "issuers",
                finding,
                Some("run the same symbolon issuer add again"),
            );
        }
    }
}

/// Checks each node's state, TLS group, clock and audit log, and whether a quorum is serving.
async fn check_nodes(client: &Client, settings: &Settings, results: &mut CheckResults) -> Result<(), Error> {
    let mut serving_count = 0_u16;
    let request_time_ms = now_ms()?;
    let answers = client.status().await;
    let n = client.roster().nodes.len();
    let needed = client.roster().threshold;
    let is_log_time_advancing = log_time_advances(&answers, needed);
    let lost_nodes = lost_nodes(&answers);
    let statuses = answers
        .iter()
        .filter_map(|(node, answer)| Some((*node, answer.as_ref().ok()?)));
    let skewed_nodes = skewed_clocks(&Vec::from_iter(statuses), now_ms()?);
    check_old_clients(&answers, results);
    // Without a quorum, the operators cannot be fetched. Other checks report that.
    if unseal_keys::are_in_use(&answers)
        && let Ok(operators) = client.operators().await
    {
        for warning in unseal_keys::check(&answers, &operators) {
            results.add(Verdict::Warn, "unseal keys", warning, None);
        }
    }

    for (node, answer) in answers {
        let status = match answer {
            Ok(status) => status,
            Err(error) if error.code == Code::UnknownKey => {
                results.fail("registration", &explain_unknown_key(error, settings));
                return Ok(());
            }
            Err(_) if lost_nodes.contains(&node) => {
                results.ok("node", format!("node {node}: operators declared it lost"));
                continue;
            }
            Err(error) => {
                let finding = format!("node {node}: {}", error.message);
                results.add(Verdict::Warn, "node", finding, error.next.as_deref());
                continue;
            }
        };
        // Earlier builds report only log time. While that is stopped, every clock would seem wrong.
        let node_time_ms = match status.clock_ms {
            0 => is_log_time_advancing.then_some(status.log_time_ms),
            clock_ms => Some(clock_ms),
        };
        // An unresponsive node delays the other nodes' answers here.
        let now = now_ms()?;
        let skew_ms = node_time_ms.map_or(0, |node_time_ms| {
            node_time_ms
                .saturating_sub(now)
                .max(request_time_ms.saturating_sub(node_time_ms))
        });
        let clock = match node_time_ms {
            Some(_) => format!("clock {skew_ms} ms apart"),
            None => "clock not compared: log time does not advance without a quorum".to_owned(),
        };
        let finding = format!("node {node} {}, {}, {clock}", status.state, status.tls_group);

        if status.tls_group != tls::GROUP {
            results.add(
                Verdict::Fail,
                "node",
                finding,
                Some("its connections are not post-quantum: do not use it"),
            );
        } else if skew_ms > ms(CLOCK_SKEW_FAIL) {
            // The majority of the nodes decides whose clock is wrong.
            let next = match skewed_nodes.contains_key(&node) {
                true => format!("synchronize the clock of node {node} (NTP)"),
                false => "synchronize this machine's clock (NTP)".to_owned(),
            };
            results.add(Verdict::Fail, "node", finding, Some(&next));
        } else if status.state != "serving" {
            results.add(
                Verdict::Warn,
                "node",
                format!("{finding}: {}", status.reason),
                Some("symbolon status"),
            );
        } else if skew_ms > ms(CLOCK_SKEW_WARN) {
            results.add(
                Verdict::Warn,
                "node",
                finding,
                Some("compare this machine's clock with the nodes' (NTP)"),
            );
        } else {
            results.ok("node", finding);
        }
        for fault in audit_faults(node, &status) {
            let next = "symbolon status; keep that node's disk and log: they are the evidence";
            results.add(Verdict::Fail, "audit", fault, Some(next));
        }
        serving_count += u16::from(status.state == "serving");
    }

    match serving_count >= needed {
        true => results.ok(
            "quorum",
            format!("{serving_count} of {n} nodes are serving, {needed} are needed"),
        ),
        false => results.add(
            Verdict::Fail,
            "quorum",
            format!("{serving_count} of {n} nodes are serving, {needed} are needed"),
            Some("symbolon status"),
        ),
    }
    Ok(())
}

/// Warns about principals whose clients use older formats than the nodes.
fn check_old_clients(answers: &[Answer], results: &mut CheckResults) {
    let statuses = answers.iter().filter_map(|(_, answer)| answer.as_ref().ok());
    let names: BTreeSet<&str> = statuses
        .flat_map(|status| &status.old_clients)
        .map(String::as_str)
        .collect();
    if !names.is_empty() {
        let names = Vec::from_iter(names).join(", ");
        let finding = format!(
            "old builds: if a node loses its fragments of their values, these cannot be proven afterwards; some may also stop \
             when nodes are replaced: {names}"
        );
        let next = "install this version of symbolon there";
        results.add(Verdict::Warn, "clients", finding, Some(next));
    }
}

/// Returns whether log time advances. It does while a quorum has a leader, which logs the nodes' clocks every second.
fn log_time_advances(answers: &[Answer], needed: u16) -> bool {
    let serves_with_leader =
        |(_, answer): &&Answer| matches!(answer, Ok(status) if status.state == "serving" && status.leader != 0);
    answers.iter().filter(serves_with_leader).count() >= usize::from(needed)
}

/// Checks the tools that only `dev` and `demo` need.
fn check_development_tools(results: &mut CheckResults) {
    let tools = [
        ("softhsm2-util", "apt-get install softhsm2"),
        ("gcore", "apt-get install gdb"),
    ];
    let directories: Vec<std::path::PathBuf> = std::env::var_os("PATH")
        .iter()
        .flat_map(std::env::split_paths)
        .collect();
    for (tool, next) in tools {
        match directories
            .iter()
            .map(|directory| directory.join(tool))
            .find(|path| path.is_file())
        {
            Some(path) => results.ok("for dev and demo", path.display().to_string()),
            None => results.add(
                Verdict::Warn,
                "development",
                format!("{tool} is not installed; dev and demo need it"),
                Some(next),
            ),
        }
    }
}

/// Prints the results in the selected output format.
fn print_results(results: &CheckResults, settings: &Settings) -> Result<(), Error> {
    if settings.output.format != Format::Table || settings.output.field.is_some() {
        let record = |result: &CheckResult| {
            Record::new()
                .with("verdict", result.verdict.label())
                .with("check", result.check)
                .with("found", result.finding.as_str())
                .with("next", result.next.clone())
        };
        return settings
            .output
            .list(&results.0.iter().map(record).collect::<Vec<_>>(), "");
    }
    let use_colour = should_use_colour(std::io::IsTerminal::is_terminal(&std::io::stdout()));
    let text = results.0.iter().map(|result| {
        let label = match (use_colour, result.verdict) {
            (false, verdict) => format!("{:4}", verdict.label()),
            (true, Verdict::Ok) => "\x1b[32mok  \x1b[0m".to_owned(),
            (true, Verdict::Warn) => "\x1b[33mwarn\x1b[0m".to_owned(),
            (true, Verdict::Fail) => "\x1b[31mfail\x1b[0m".to_owned(),
        };
        let next = result
            .next
            .as_ref()
            .map(|next| format!("      next  {}\n", next.replace('\n', "\n            ")))
            .unwrap_or_default();
        format!(
            "{label}  {:13}  {}\n{next}",
            result.check,
            symbolon_cli_common::output::printable(&result.finding)
        )
    });
    write_all(&with_cluster_options(&text.collect::<String>()))
}

#[cfg(test)]
mod tests {
    use super::*;
    use symbolon_wire::v1::StatusReply;

    #[test]
    fn without_a_quorum_log_time_stands_still_and_clocks_are_not_compared() {
        let with_leader = |leader| {
            Ok(StatusReply {
                state: "serving".into(),
                leader,
                ..StatusReply::default()
            })
        };
        let no_answer = || Err(Error::new(Code::Timeout, "no answer"));
        assert!(log_time_advances(
            &[(1, with_leader(1)), (2, with_leader(1)), (3, no_answer())],
            2
        ));
        assert!(!log_time_advances(
            &[(1, with_leader(1)), (2, no_answer()), (3, no_answer())],
            2
        ));
        assert!(!log_time_advances(
            &[(1, with_leader(0)), (2, with_leader(0)), (3, with_leader(0))],
            2
        ));
    }

    #[test]
    fn each_owner_of_an_old_build_is_named_once() {
        let with_old_clients = |names: &[&str]| {
            Ok(StatusReply {
                old_clients: names.iter().map(|name| (*name).to_owned()).collect(),
                ..StatusReply::default()
            })
        };
        let mut results = CheckResults::default();
        check_old_clients(&[(1, with_old_clients(&[]))], &mut results);
        assert!(results.0.is_empty());
        check_old_clients(
            &[
                (1, with_old_clients(&["spiffe://a/b", "spiffe://a/a"])),
                (2, with_old_clients(&["spiffe://a/b"])),
            ],
            &mut results,
        );
        assert_eq!(results.worst(), Verdict::Warn);
        assert!(
            results.0[0].finding.ends_with(": spiffe://a/a, spiffe://a/b"),
            "{}",
            results.0[0].finding
        );
    }

    #[test]
    fn the_worst_line_decides() {
        let mut results = CheckResults::default();
        assert_eq!(results.worst(), Verdict::Ok);
        results.add(Verdict::Warn, "x", "y", None);
        results.ok("x", "y");
        assert_eq!(results.worst(), Verdict::Warn);
        results.fail("x", &Error::new(Code::Local, "what").because("why").next("do"));
        assert_eq!(results.worst(), Verdict::Fail);
        assert_eq!(results.0[2].finding, "what; why");
        assert_eq!(results.0[2].next.as_deref(), Some("do"));
    }
}
