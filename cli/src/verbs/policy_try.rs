//! `policy try`: evaluates one request against policy files, as a node would, without a cluster.

use std::net::IpAddr;
use std::path::PathBuf;

use clap::Args;
use symbolon_cli_common::failure::Error;
use symbolon_cli_common::output::{Record, printable, write_all};
use symbolon_cli_common::session::secret_path;
use symbolon_cli_common::settings::Settings;
use symbolon_cli_common::times::now_ms;
use symbolon_monitor::access::TENANT;
use symbolon_monitor::access::compile;
use symbolon_policy::{
    Action, Approving, Context, Local, Principal, PrincipalKind, Request, Resource, Rights, Suspending,
};
use symbolon_wire::codes::Exit;
use symbolon_wire::rights::{MISSING_MAX, POLICY_SUSPENSION_MINUTES_MAX};

use super::access::action_parser;
use super::policy::read_sources;

const DAY_MS: u64 = 86_400_000;

#[derive(Debug, Args)]
pub(crate) struct Try {
    /// Policy file, or directory with .cedar files
    policies: PathBuf,
    /// Secret, or folder with a trailing /; with --action suspend, the group of the agent to suspend
    path: String,
    /// Policy action
    #[arg(long, default_value = "read", value_parser = action_parser())]
    action: Action,
    /// Principal that makes the request
    #[arg(long = "as", default_value = "spiffe://example/agent/any", value_name = "SPIFFE-ID")]
    name: String,
    /// The principal's id, for policies that refer to one, such as those from `allow`
    #[arg(long, value_parser = |text: &str| <[u8; 16] as hex::FromHex>::from_hex(text))]
    id: Option<[u8; 16]>,
    /// Kind of principal
    #[arg(long, default_value = "agent", value_parser = ["agent", "workload", "gateway", "person", "operator"])]
    kind: String,
    /// The principal's groups
    #[arg(long = "group", value_delimiter = ',', value_name = "GROUP")]
    groups: Vec<String>,
    /// The principal's owner
    #[arg(long)]
    owner: Option<String>,
    /// Time of the request in UTC, such as 03:00 (today) or 2027-01-15T03:00 [default: now]
    #[arg(long, value_parser = parse_time, value_name = "TIME")]
    at: Option<u64>,
    /// Source address of the request
    #[arg(long, default_value = "127.0.0.1", value_name = "ADDRESS")]
    from: IpAddr,
    /// Stated purpose of the request
    #[arg(long, value_name = "TEXT")]
    purpose: Option<String>,
    /// A group of the job whose OIDC token is presented (repeatable)
    #[arg(long, value_name = "PLATFORM:CLAIM=VALUE")]
    platform: Vec<String>,
    /// Number of people who have approved the request
    #[arg(long, default_value_t = 0, value_name = "NUMBER")]
    approvals: u16,
    /// Number of secrets that the principal has requested in this hour
    #[arg(long, default_value_t = 1, value_name = "NUMBER")]
    secrets: u32,
    /// With --action approve, the principal whose read is approved for 30 minutes; with suspend, the agent
    #[arg(long, value_name = "SPIFFE-ID")]
    holder: Option<String>,
    /// With --action approve, the id of that principal, as in symbolon agent list
    #[arg(long, requires = "holder", value_name = "ID")]
    holder_id: Option<String>,
}

/// Parses the time of `--at` into milliseconds since the Unix epoch.
fn parse_time(text: &str) -> Result<u64, String> {
    let today_ms = now_ms().map_err(|error| error.message.clone())? / DAY_MS * DAY_MS;
    let candidates = [
        (text.to_owned(), 0),
        (format!("{}:00", text.trim_end_matches('Z')), 0),
        (format!("1970-01-01T{text:0>5}:00"), today_ms),
    ];
    let parse = |(text, day_ms): &(String, u64)| {
        let since_epoch = humantime::parse_rfc3339_weak(text)
            .ok()?
            .duration_since(std::time::UNIX_EPOCH)
            .ok()?;
        Some(day_ms + symbolon_cli_common::times::ms(since_epoch))
    };
    candidates
        .iter()
        .find_map(parse)
        .ok_or_else(|| "expected 03:00 or 2027-01-15T03:00, in UTC".to_owned())
}

/// Runs `symbolon policy try`, which evaluates one request against local policy files as a node would, without a
/// cluster.
pub(super) fn try_policy(args: &Try, settings: &Settings) -> Result<u8, Error> {
    let set = compile(&read_sources(std::slice::from_ref(&args.policies))?)?;
    let path = secret_path(args.path.trim_end_matches('/'))?;
    let time_ms = args.at.map_or_else(now_ms, Ok)?;
    let tenant = TENANT;
    let path = path.as_str();
    let mut groups = args.groups.clone();
    let kind = match args.kind.as_str() {
        "workload" => PrincipalKind::Workload,
        "gateway" => PrincipalKind::Gateway,
        "person" => PrincipalKind::Person,
        "operator" => PrincipalKind::Operator,
        _ => PrincipalKind::Agent,
    };
    groups.extend((kind == PrincipalKind::Operator).then(|| "operators".to_owned()));
    let [owner, purpose, holder] =
        [&args.owner, &args.purpose, &args.holder].map(|text| text.as_deref().unwrap_or_default());

    let decide = |extra_approvals: u32| {
        set.decide(&Request {
            principal: Principal {
                kind,
                id: &args.id.unwrap_or_default(),
                name: &args.name,
                groups: &groups,
                owner,
                purpose: "",
                claims: &[],
            },
            action: args.action,
            resource: match args.action {
                Action::ReadPolicy | Action::ReadAudit | Action::ReadStatus | Action::Suspend => Resource::Cluster,
                _ if args.path.ends_with('/') => Resource::Folder { tenant, path },
                _ => Resource::Secret { tenant, path },
            },
            context: Context {
                log_time_ms: time_ms,
                cas: Some(false),
                local: Some(Local {
                    time_ms,
                    source: args.from,
                    region: None,
                    tls_group: symbolon_wire::tls::GROUP,
                    client_key: &[0; 32],
                }),
                rights: Some(Rights {
                    approvals: u32::from(args.approvals) + extra_approvals,
                    approving: (args.action == Action::Approve).then_some(Approving {
                        action: "read",
                        holder,
                        holder_id: args.holder_id.as_deref().unwrap_or_default(),
                        minutes: 30,
                    }),
                    suspending: (args.action == Action::Suspend).then_some(Suspending {
                        holder,
                        holder_groups: std::slice::from_ref(&args.path),
                        minutes: POLICY_SUSPENSION_MINUTES_MAX,
                    }),
                    purpose,
                    platform: &args.platform,
                    secrets: args.secrets,
                }),
            },
        })
    };

    let decision = decide(0);
    let (verdict, exit) = match (0..=MISSING_MAX).find(|extra_approvals| decide(*extra_approvals).allowed()) {
        Some(0) => ("allowed".to_owned(), Exit::Ok),
        Some(more) => (
            format!("refused, until {more} more approve{}", if more == 1 { "s" } else { "" }),
            Exit::ApprovalPending,
        ),
        None => ("refused".to_owned(), Exit::Denied),
    };
    let alerts: Vec<_> = decision.alerts().iter().map(ToString::to_string).collect();
    if settings.output.is_human_readable() {
        let flagged: String = alerts.iter().map(|text| format!(", flagged {text:?}")).collect();
        let risk = String::from_iter(decision.risk().map(|risk| format!("; risk {risk} of 100")));
        let risks = decision
            .risks()
            .iter()
            .map(|(points, rule)| format!("+{points:<3} {:<10} {}:{}", rule.id, rule.file, rule.line));
        let reasons = decision
            .explain()
            .into_iter()
            .filter(|line| Some(line) != decision.risk_in_words().as_ref());
        let lines = String::from_iter(risks.chain(reasons).map(|line| format!("  {}\n", printable(&line))));
        write_all(&format!("{verdict}{flagged}{risk}\n{lines}"))?;
        if exit == Exit::Denied && args.id.is_none() && set.names().any(|name| name.id == args.name) {
            symbolon_cli_common::output::say(
                "note: policies of symbolon allow also check the agent's id: add --id, from symbolon agent list",
            );
        }
    } else {
        let record = Record::new()
            .with("allowed", decision.allowed())
            .with("decision", verdict)
            .with("risk", decision.risk());
        settings
            .output
            .one(&record.with("alerts", alerts).with("because", decision.explain()))?;
    }
    Ok(exit as u8)
}
