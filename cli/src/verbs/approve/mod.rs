//! `approve`: a person grants another principal temporary access, refuses its request, or withdraws a decision.

mod requests;

use std::time::Duration;

use clap::Args;
use symbolon_cli_common::failure::{DONE, Error, usage};
use symbolon_cli_common::long_running;
use symbolon_cli_common::output::{Record, printable, say};
use symbolon_cli_common::progress::while_waiting;
use symbolon_cli_common::session::secret_path;
use symbolon_cli_common::settings::Settings;
use symbolon_cli_common::times::{format_short_time, ms, parse_duration, timestamp_json};
use symbolon_cli_common::{confirmation, passphrase};
use symbolon_client::Client;
use symbolon_wire::rights::{ACT_FOR, MINUTES_MAX};
use symbolon_wire::{Code, v1};

use crate::upgrade;

const DEFAULT_APPROVAL_DURATION: Duration = Duration::from_secs(30 * 60);
const DEFAULT_REFUSAL_DURATION: Duration = Duration::from_secs(3_600);
/// The maximum number of attempts to submit an approval or refusal. A submission conflicts if another approver
/// concurrently decides about the same principal.
const ATTEMPTS_MAX: usize = 5;

#[derive(Debug, Args)]
#[command(
    after_help = "Example:\n  symbolon approve                                   # lists pending requests\n  \
                        symbolon approve 7f3a09c1                          # reviews and approves one request\n  \
                        symbolon approve 7f3a09c1 --refuse \"use the replica\"\n  \
                        symbolon approve billing-bot prod/db/ --for 12h    # approves a folder in advance\n  \
                        symbolon approve billing-bot tokens/crm --as-me    # lets it act for you\n  \
                        symbolon approve billing-bot --withdraw\n\n\
                        To require approval, run: symbolon allow --if-approved-by GROUP"
)]
pub(crate) struct Approve {
    /// Request id, or the name of an agent
    who: Option<String>,
    /// Secrets, or folders with a trailing / [default: what the agent requested]
    #[arg(value_name = "PATH")]
    paths: Vec<String>,
    /// Duration, at most 24h [default: 30m, or 1h for a refusal]
    #[arg(long = "for", requires = "who", value_parser = parse_duration, value_name = "TIME")]
    term: Option<Duration>,
    /// Action to approve for these paths
    #[arg(long, requires = "paths", default_value = "read", value_delimiter = ',', value_parser = ["read", "write", "writeMetadata", "delete", "undelete", "destroy", "issue"])]
    action: Vec<String>,
    /// Let the agent act for you at these audiences, written as tokens/NAME, for at most 1h
    #[arg(long, requires = "paths", conflicts_with_all = ["action", "refuse"])]
    as_me: bool,
    /// Reason for the access, recorded in the audit log
    #[arg(long, requires = "who", value_name = "TEXT")]
    reason: Option<String>,
    /// Refuse the request with this reason; approvals by others then do not count
    #[arg(long, requires = "who", conflicts_with = "reason", value_name = "REASON")]
    refuse: Option<String>,
    /// Withdraw your approvals and refusals, or give up approvals that you hold
    #[arg(long, requires = "who", conflicts_with_all = ["refuse", "term"])]
    withdraw: bool,
    /// List active approvals
    #[arg(long, conflicts_with_all = ["who", "follow"])]
    given: bool,
    /// Keep running, and show new requests as they arrive
    #[arg(long, short, conflicts_with = "who")]
    follow: bool,
}

/// Runs `symbolon approve`, with which a person lists access requests, and grants or refuses temporary access.
pub(crate) async fn approve(args: &Approve, settings: &Settings) -> Result<u8, Error> {
    if args
        .term
        .is_some_and(|term| !(5..=MINUTES_MAX * 60).contains(&term.as_secs()))
    {
        return Err(usage("--for must be between 5s and 24h").next("for longer, write a policy: symbolon allow"));
    }
    let mut permissions = Vec::new();
    for (action, path) in args
        .action
        .iter()
        .flat_map(|action| args.paths.iter().map(move |path| (action, path)))
    {
        let is_folder = path.ends_with('/');
        let path = secret_path(path.trim_end_matches('/'))?.to_string();
        let action = if args.as_me { ACT_FOR } else { action };
        symbolon_token::hint_at_issue_action(action, &path);
        permissions.push(v1::Approved {
            action: action.to_owned(),
            path,
            folder: is_folder,
        });
    }
    let client = long_running::connect(settings).await?;
    let result = match &args.who {
        Some(who) => decide(&client, args, (who, permissions), settings).await,
        None if args.given => requests::list_active(&client, settings).await,
        None if args.follow => requests::follow(&client, settings).await,
        None => requests::list(&client, settings).await,
    };
    upgrade::explain_outdated_nodes(&client, result).await.map(|()| DONE)
}

/// Approves or refuses access for the request or principal `who`, or withdraws an earlier decision.
async fn decide(
    client: &Client,
    args: &Approve,
    (who, mut permissions): (&str, Vec<v1::Approved>),
    settings: &Settings,
) -> Result<(), Error> {
    let is_approval = !args.withdraw && args.refuse.is_none();
    let duration = args.term.unwrap_or(if is_approval {
        DEFAULT_APPROVAL_DURATION
    } else {
        DEFAULT_REFUSAL_DURATION
    });

    let attempts = match permissions.is_empty() && !args.withdraw {
        true => match requests::find_attempts(client, who).await {
            // A refusal can still override what others have approved.
            Err(error) if error.code == Code::NotFound && !is_approval => {
                let approvals = client
                    .holders(who)
                    .await?
                    .into_iter()
                    .flat_map(|holder| holder.approvals);
                permissions.extend(
                    approvals
                        .filter(|approval| !approval.refused)
                        .flat_map(|approval| approval.what)
                        .filter(|permission| !permission.is_consent()),
                );
                if permissions.is_empty() {
                    return Err(error);
                }
                Vec::new()
            }
            result => result?,
        },
        false => Vec::new(),
    };

    let mut holder = find_holder(client, attempts.first().map_or(who, |first| &first.holder_name)).await?;
    if is_approval && !settings.identity.as_deref().is_some_and(passphrase::is_protected) {
        return Err(
            usage("this identity has no passphrase, so every program on this machine could approve with it")
                .next("set one: symbolon identity passphrase. For daily work, keep a second identity"),
        );
    }
    let own_id = client.identity().principal();
    let is_own = |approval: &v1::Approval| {
        approval.approver == own_id.bytes().as_slice() || holder.id == own_id.bytes().as_slice() && !approval.refused
    };
    if args.withdraw && !holder.approvals.iter().any(is_own) {
        return Err(Error::new(
            Code::NotFound,
            format!("{} has nothing that you could withdraw", holder.name),
        )
        .next("symbolon approve --given; --refuse stops what others have approved"));
    }

    if args.withdraw {
        // A consent at these paths ends too, even without --as-me.
        let held = holder.approvals.iter().flat_map(|approval| &approval.what);
        let consents = held.filter(|item| item.is_consent() && permissions.iter().any(|named| named.path == item.path));
        permissions.extend(consents.cloned().collect::<Vec<_>>());
    }
    if !attempts.is_empty() {
        say(&requests::describe_request(&holder, &attempts, client.now_ms()));
        permissions.extend(attempts.into_iter().map(|attempt| v1::Approved {
            action: attempt.action,
            path: attempt.path,
            folder: false,
        }));
        if is_approval {
            let question = format!("Approve this for {}?", humantime::format_duration(duration));
            confirmation::confirm(&question).map_err(|error| {
                error.next("type the full word yes; to approve without a prompt, name the agent and the paths")
            })?;
        }
    }

    let mut decision = v1::ApproveAccess {
        holder: holder.id.clone(),
        holder_name: holder.name.clone(),
        what: permissions,
        until_ms: if args.withdraw {
            0
        } else {
            client.ask_the_time().await + ms(duration)
        },
        reason: args.refuse.clone().or(args.reason.clone()).unwrap_or_default(),
        refused: args.refuse.is_some(),
        previous: 0,
    };
    for attempt_number in 1.. {
        decision.previous = holder.revision;
        match while_waiting("submitting", client.approve(decision.clone())).await {
            Err(error) if error.code == Code::Conflict && attempt_number < ATTEMPTS_MAX => {
                holder = self::find_holder(client, &holder.name).await?
            }
            Err(error) => return Err(error),
            Ok(_) => break,
        }
    }

    let name = &holder.name;
    let permissions = v1::Approved::in_words(&decision.what);
    let until = format_short_time(decision.until_ms, client.now_ms());
    if args.withdraw {
        let remaining = self::find_holder(client, name).await?.approvals;
        let is_still_active = |approval: &v1::Approval, permission: &v1::Approved| {
            remaining
                .iter()
                .any(|current| current.approver == approval.approver && current.what.contains(permission))
        };
        let withdrawn: Vec<_> = holder
            .approvals
            .iter()
            .flat_map(|approval| {
                approval
                    .what
                    .iter()
                    .filter(move |permission| !is_still_active(approval, permission))
                    .cloned()
            })
            .collect();
        let summary = match withdrawn.is_empty() {
            true => "you had nothing to withdraw".to_owned(),
            false => format!("withdrawn: {}", v1::Approved::in_words(&withdrawn)),
        };
        let remaining_note = if remaining.is_empty() {
            ""
        } else {
            "; others are still active: symbolon approve --given"
        };
        say(&format!("{summary}{remaining_note}"));
    } else if args.as_me {
        let audiences = args.paths.join(", ");
        say(&printable(&format!(
            "{name} may act for you at {audiences} until {until} UTC"
        )));
    } else {
        let (verdict, may) = if is_approval {
            ("approved", "may")
        } else {
            ("refused", "may not")
        };
        say(&printable(&format!(
            "{verdict}: {name} {may} {permissions} until {until} UTC, where policies require your approval"
        )));
        let overlaps = |permission: &v1::Approved| {
            decision.what.iter().any(|decided_permission| {
                decided_permission.includes(permission) || permission.includes(decided_permission)
            })
        };
        for refusal in holder.approvals.iter().filter(|approval| {
            is_approval
                && approval.refused
                && approval.approver != own_id.bytes().as_slice()
                && approval.what.iter().any(overlaps)
        }) {
            say(&printable(&format!(
                "warning: {} has refused it, and a refusal takes precedence: {}",
                refusal.approver_name, refusal.reason
            )));
        }
    }
    match settings.output.is_human_readable() {
        true => Ok(()),
        false => settings.output.one(
            &Record::new()
                .with("holder", name.as_str())
                .with("what", permissions)
                .with("until", timestamp_json(decision.until_ms)),
        ),
    }
}

/// Returns the principal with this name and the approvals that it holds, as a threshold of nodes report them.
async fn find_holder(client: &Client, name: &str) -> Result<v1::Holder, Error> {
    let printable_name = printable(name);
    match <[_; 1]>::try_from(while_waiting("looking up the principal", client.holders(name)).await?) {
        Ok([holder]) if !name.is_empty() => Ok(holder),
        Err(candidates) if candidates.len() > 1 => {
            let names = candidates
                .into_iter()
                .map(|holder| holder.name)
                .collect::<Vec<_>>()
                .join(" or ");
            Err(usage(format!("{printable_name} could be {names}")).next("use the full name"))
        }
        _ => Err(
            Error::new(Code::NotFound, format!("nobody is registered as {printable_name}"))
                .next("symbolon approve   (lists pending requests)"),
        ),
    }
}
