//! `doctor`: checks this machine's settings and its connection to the cluster. Each check prints one line, with a next
//! step if it finds a problem.

use std::collections::BTreeSet;
use std::os::unix::fs::PermissionsExt;
use std::path::Path;

use clap::Args;
use symbolon_cli_common::failure::{DONE, Error, colour};
use symbolon_cli_common::limits::{CLOCK_SKEW_FAIL, CLOCK_SKEW_WARN};
use symbolon_cli_common::output::{Format, Record, write_all};
use symbolon_cli_common::session;
use symbolon_cli_common::settings::Settings;
use symbolon_cli_common::times::{ms, now_ms};
use symbolon_client::Client;
use symbolon_wire::codes::Exit;
use symbolon_wire::{Code, tls};

use crate::unknown_key::explain_unknown_key;
use crate::verbs::status::{self, Answer};
use crate::verbs::warnings::{audit_faults, skewed_clocks};
use crate::verbs::{forks, unseal_keys};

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

    /// Returns the most severe verdict so far.
    fn worst(&self) -> Verdict {
        self.0.iter().map(|line| line.verdict).max().unwrap_or(Verdict::Ok)
    }
}

/// Runs `doctor`.
pub(crate) async fn doctor(settings: &Settings) -> Result<u8, Error> {
    let mut lines = CheckResults::default();
    check_configuration(settings, &mut lines);
    let has_identity = identity(settings, &mut lines);
    match session::endpoint(settings) {
        Ok(_) => {
            lines.ok("cluster", settings.endpoint.as_deref().unwrap_or_default().trim());
            if has_identity {
                cluster(settings, &mut lines).await?;
            }
        }
        Err(error) => lines.fail("cluster", &error),
    }
    check_development_tools(&mut lines);
    show(&lines, settings)?;
    Ok(if lines.worst() == Verdict::Fail {
        Exit::Failure as u8
    } else {
        DONE
    })
}

fn check_configuration(settings: &Settings, lines: &mut CheckResults) {
    match settings.files.as_slice() {
        // A CI job needs no file, because its platform provides the address and the login.
        [] if settings.endpoint.is_some() => return,
        [] => lines.add(
            Verdict::Warn,
            "configuration",
            "no configuration file",
            Some("symbolon dev writes one"),
        ),
        files => {
            let names: Vec<String> = files.iter().map(|path| path.display().to_string()).collect();
            lines.ok("configuration", names.join(", "));
        }
    }
    match &settings.context {
        Some(context) => lines.ok("context", context.clone()),
        None => lines.add(
            Verdict::Warn,
            "context",
            "none is chosen",
            Some("--context NAME, or `context = …` in the file"),
        ),
    }
}

/// Checks the identity and its directory. Returns whether the identity could be loaded.
fn identity(settings: &Settings, lines: &mut CheckResults) -> bool {
    let identity = match session::identity(settings) {
        Ok(identity) => identity,
        Err(error) => {
            lines.fail("identity", &error);
            return false;
        }
    };
    if let Some(tokens) = identity.tokens() {
        lines.ok("identity", format!("tokens of {}", tokens.name()));
        return true;
    }
    lines.ok(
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
                lines.add(
                    Verdict::Warn,
                    "folder",
                    format!("{} can be changed by others", folder.display()),
                    Some(&next),
                );
            }
            Ok(_) => lines.ok("folder", format!("{} belongs to you alone", folder.display())),
            Err(error) => lines.add(Verdict::Warn, "folder", format!("{}: {error}", folder.display()), None),
        }
    }
    true
}

/// Connects to the cluster, and checks its roster, nodes and policies.
async fn cluster(settings: &Settings, lines: &mut CheckResults) -> Result<(), Error> {
    let client = match session::connect(settings).await {
        Ok(client) => client,
        Err(error) => {
            lines.fail("connection", &error);
            return Ok(());
        }
    };
    let roster = client.roster();
    let (n, t) = (roster.nodes.len(), roster.threshold);
    lines.ok(
        "roster",
        format!(
            "version {}, {n} nodes, threshold {t}, verified from the pinned genesis",
            roster.version
        ),
    );
    if let Some(login) = client.login() {
        lines.ok("job", format!("{}; its token says {}", login.name, login.claims));
    }
    nodes(&client, settings, lines).await?;
    policies(&client, lines).await;
    Ok(())
}

/// Warns about policies and issuers that give outside contributors access to secrets. Reports nothing if the caller may
/// not read policies.
async fn policies(client: &Client, lines: &mut CheckResults) {
    let Ok(current) = client.policies().await else {
        return;
    };
    for name in forks::policies_admitting_forks(&current.sources) {
        let finding = format!("{name} lets builds of forks read the project's secrets");
        let next = "run the symbolon allow in its first line again, with --claim, and delete this file";
        lines.add(Verdict::Warn, "policies", finding, Some(next));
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
            lines.add(
                Verdict::Warn,
                "issuers",
                finding,
                Some("run the same symbolon issuer add again"),
            );
        }
    }
}

/// Checks each node's state, TLS group, clock and audit log, and whether a quorum is serving.
async fn nodes(client: &Client, settings: &Settings, lines: &mut CheckResults) -> Result<(), Error> {
    let mut serving = 0_u16;
    let asked_ms = now_ms()?;
    let answers = client.status().await;
    let n = client.roster().nodes.len();
    let needed = client.roster().threshold;
    let advances = log_time_advances(&answers, needed);
    let lost = status::lost(&answers);
    let known = answers
        .iter()
        .filter_map(|(node, answer)| Some((*node, answer.as_ref().ok()?)));
    let odd = skewed_clocks(&Vec::from_iter(known), now_ms()?);
    old_clients(&answers, lines);
    for warning in unseal_keys::check(client, &answers).await.unwrap_or_default() {
        lines.add(Verdict::Warn, "unseal keys", warning, None);
    }
    for (node, answer) in answers {
        let status = match answer {
            Ok(status) => status,
            Err(error) if error.code == Code::UnknownKey => {
                lines.fail("registration", &explain_unknown_key(error, settings));
                return Ok(());
            }
            Err(_) if lost.contains(&node) => {
                lines.ok("node", format!("node {node}: operators declared it lost"));
                continue;
            }
            Err(error) => {
                let finding = format!("node {node}: {}", error.message);
                lines.add(Verdict::Warn, "node", finding, error.next.as_deref());
                continue;
            }
        };
        // Earlier builds report only log time. While that is stopped, every clock would seem wrong.
        let node_time_ms = match status.clock_ms {
            0 => Some(status.log_time_ms).filter(|_| advances),
            clock_ms => Some(clock_ms),
        };
        // An unresponsive node delays the other nodes' answers here.
        let now = now_ms()?;
        let skew_ms = node_time_ms.map_or(0, |node_time_ms| {
            node_time_ms
                .saturating_sub(now)
                .max(asked_ms.saturating_sub(node_time_ms))
        });
        let clock = match node_time_ms {
            Some(_) => format!("clock {skew_ms} ms apart"),
            None => "clock not compared: log time does not advance without a quorum".to_owned(),
        };
        let finding = format!("node {node} {}, {}, {clock}", status.state, status.tls_group);
        if status.tls_group != tls::GROUP {
            lines.add(
                Verdict::Fail,
                "node",
                finding,
                Some("its connections are not post-quantum: do not use it"),
            );
        } else if skew_ms > ms(CLOCK_SKEW_FAIL) {
            // The majority of the nodes decides whose clock is wrong.
            let next = match odd.contains_key(&node) {
                true => format!("set the clock of node {node} (NTP)"),
                false => "set this machine's clock (NTP)".to_owned(),
            };
            lines.add(Verdict::Fail, "node", finding, Some(&next));
        } else if status.state != "serving" {
            lines.add(
                Verdict::Warn,
                "node",
                format!("{finding}: {}", status.reason),
                Some("symbolon status"),
            );
        } else if skew_ms > ms(CLOCK_SKEW_WARN) {
            lines.add(
                Verdict::Warn,
                "node",
                finding,
                Some("compare this machine's clock with the nodes' (NTP)"),
            );
        } else {
            lines.ok("node", finding);
        }
        for fault in audit_faults(node, &status) {
            let next = "symbolon status; keep that node's disk and log: they are the evidence";
            lines.add(Verdict::Fail, "audit", fault, Some(next));
        }
        serving += u16::from(status.state == "serving");
    }
    match serving >= needed {
        true => lines.ok("quorum", format!("{serving} of {n} nodes serve, {needed} are needed")),
        false => lines.add(
            Verdict::Fail,
            "quorum",
            format!("{serving} of {n} nodes serve, {needed} are needed"),
            Some("symbolon status"),
        ),
    }
    Ok(())
}

/// Warns about principals whose clients use older formats than the nodes.
fn old_clients(answers: &[Answer], lines: &mut CheckResults) {
    let known = answers.iter().filter_map(|(_, answer)| answer.as_ref().ok());
    let names: BTreeSet<&str> = known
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
        lines.add(Verdict::Warn, "clients", finding, Some(next));
    }
}

/// Returns whether log time advances. It does while a quorum has a leader, which logs the nodes' clocks every second.
fn log_time_advances(answers: &[Answer], needed: u16) -> bool {
    let led = |(_, answer): &&Answer| matches!(answer, Ok(status) if status.state == "serving" && status.leader != 0);
    answers.iter().filter(led).count() >= usize::from(needed)
}

/// Checks the tools that only `dev` and `demo` need.
fn check_development_tools(lines: &mut CheckResults) {
    let tools = [
        ("softhsm2-util", "apt-get install softhsm2"),
        ("gcore", "apt-get install gdb"),
    ];
    let folders: Vec<std::path::PathBuf> = std::env::var_os("PATH")
        .iter()
        .flat_map(std::env::split_paths)
        .collect();
    for (tool, next) in tools {
        match folders
            .iter()
            .map(|folder| folder.join(tool))
            .find(|path| path.is_file())
        {
            Some(path) => lines.ok("for dev and demo", path.display().to_string()),
            None => lines.add(
                Verdict::Warn,
                "development",
                format!("{tool} is not installed; dev and demo need it"),
                Some(next),
            ),
        }
    }
}

/// Prints the results in the selected output format.
fn show(lines: &CheckResults, settings: &Settings) -> Result<(), Error> {
    if settings.output.format != Format::Table || settings.output.field.is_some() {
        let record = |line: &CheckResult| {
            Record::new()
                .with("verdict", line.verdict.label())
                .with("check", line.check)
                .with("found", line.finding.as_str())
                .with("next", line.next.clone())
        };
        return settings
            .output
            .list(&lines.0.iter().map(record).collect::<Vec<_>>(), "");
    }
    let use_colour = colour(std::io::IsTerminal::is_terminal(&std::io::stdout()));
    let text = lines.0.iter().map(|line| {
        let label = match (use_colour, line.verdict) {
            (false, verdict) => format!("{:4}", verdict.label()),
            (true, Verdict::Ok) => "\x1b[32mok  \x1b[0m".to_owned(),
            (true, Verdict::Warn) => "\x1b[33mwarn\x1b[0m".to_owned(),
            (true, Verdict::Fail) => "\x1b[31mfail\x1b[0m".to_owned(),
        };
        let next = line
            .next
            .as_ref()
            .map(|next| format!("      next  {}\n", next.replace('\n', "\n            ")))
            .unwrap_or_default();
        format!(
            "{label}  {:13}  {}\n{next}",
            line.check,
            symbolon_cli_common::output::printable(&line.finding)
        )
    });
    write_all(&text.collect::<String>())
}

#[cfg(test)]
mod tests {
    use super::*;
    use symbolon_wire::v1::StatusReply;

    #[test]
    fn without_a_quorum_log_time_stands_still_and_clocks_are_not_compared() {
        let led = |leader| {
            Ok(StatusReply {
                state: "serving".into(),
                leader,
                ..StatusReply::default()
            })
        };
        let silent = || Err(Error::new(Code::Timeout, "no answer"));
        assert!(log_time_advances(&[(1, led(1)), (2, led(1)), (3, silent())], 2));
        assert!(!log_time_advances(&[(1, led(1)), (2, silent()), (3, silent())], 2));
        assert!(!log_time_advances(&[(1, led(0)), (2, led(0)), (3, led(0))], 2));
    }

    #[test]
    fn each_owner_of_an_old_build_is_named_once() {
        let knows = |names: &[&str]| {
            Ok(StatusReply {
                old_clients: names.iter().map(|name| (*name).to_owned()).collect(),
                ..StatusReply::default()
            })
        };
        let mut lines = CheckResults::default();
        old_clients(&[(1, knows(&[]))], &mut lines);
        assert!(lines.0.is_empty());
        old_clients(
            &[
                (1, knows(&["spiffe://a/b", "spiffe://a/a"])),
                (2, knows(&["spiffe://a/b"])),
            ],
            &mut lines,
        );
        assert_eq!(lines.worst(), Verdict::Warn);
        assert!(
            lines.0[0].finding.ends_with(": spiffe://a/a, spiffe://a/b"),
            "{}",
            lines.0[0].finding
        );
    }

    #[test]
    fn the_worst_line_decides() {
        let mut lines = CheckResults::default();
        assert_eq!(lines.worst(), Verdict::Ok);
        lines.add(Verdict::Warn, "x", "y", None);
        lines.ok("x", "y");
        assert_eq!(lines.worst(), Verdict::Warn);
        lines.fail("x", &Error::new(Code::Local, "what").because("why").next("do"));
        assert_eq!(lines.worst(), Verdict::Fail);
        assert_eq!(lines.0[2].finding, "what; why");
        assert_eq!(lines.0[2].next.as_deref(), Some("do"));
    }
}
