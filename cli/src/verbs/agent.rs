//! `agent register|list|remove`, and the arguments of all `agent` subcommands.

use std::path::{Path, PathBuf};

use bytes::Bytes;
use clap::{Args, Subcommand};
use symbolon_cli_common::failure::{DONE, Error, usage};
use symbolon_cli_common::output::{Record, say};
use symbolon_cli_common::progress::while_waiting;
use symbolon_cli_common::session::connect;
use symbolon_cli_common::settings::Settings;
use symbolon_cli_common::times::{Expiry, format_timestamp, now_ms, parse_duration, parse_expiry, timestamp_json};
use symbolon_client::Client;
use symbolon_monitor::access::{compile_active, is_expired};
use symbolon_wire::Code;
use symbolon_wire::ids::PrincipalKind;
use symbolon_wire::path::Path as GroupName;
use symbolon_wire::v1::{self, command_body::Payload};

use crate::verbs::agent_change::{AgentChange, change, rekey, resume, suspend, suspension};
use crate::verbs::command::{self, SaveOptions, submit_or_save};
use crate::verbs::identity::PublicIdentity;
use crate::verbs::join::{Invite, invite};

#[derive(Debug, Subcommand)]
pub(crate) enum Agent {
    /// Register an agent from its public identity file
    #[command(
        after_help = "Example:\n  symbolon agent register bot.identity.pub --group billing --expires 90d \\\n      \
                            --owner ada@acme --purpose \"nightly invoices\""
    )]
    Register(Register),
    /// Create a single-use invitation for a machine, which then runs symbolon join
    #[command(
        after_help = "Example:\n  symbolon agent invite spiffe://acme/server/web-1 --group web --expires 90d \\\n      \
                            --owner ada@acme --purpose \"shop front\""
    )]
    Invite(Invite),
    /// List registered principals
    #[command(after_help = "Example:\n  symbolon agent list\n  symbolon agent list -o json")]
    List,
    /// Change an agent's expiry, groups, owner or purpose
    #[command(
        after_help = "Example:\n  symbolon agent change spiffe://acme/agent/billing-bot --expires 90d\n  \
                            symbolon agent change spiffe://acme/agent/billing-bot --join invoices --leave trial"
    )]
    Change(AgentChange),
    /// Suspend an agent, entirely or for one path; one operator is enough
    #[command(
        after_help = "Example:\n  symbolon agent suspend billing-bot\n  symbolon agent suspend billing-bot prod/finance --for 4h"
    )]
    Suspend {
        /// SPIFFE ID, short name or principal id
        agent: String,
        /// Suspend access only to this secret or folder
        path: Option<String>,
        /// Duration of the suspension [default: until `agent resume`]
        #[arg(long = "for", value_parser = parse_duration, value_name = "TIME")]
        term: Option<std::time::Duration>,
        #[command(flatten)]
        saving: SaveOptions,
    },
    /// Lift an agent's suspensions
    #[command(after_help = "Example:\n  symbolon agent resume spiffe://acme/agent/billing-bot")]
    Resume {
        /// SPIFFE ID, short name or principal id
        agent: String,
        /// After an automatic suspension has ended, accept the network that caused it and all later ones
        #[arg(long)]
        accept_network: bool,
        #[command(flatten)]
        saving: SaveOptions,
    },
    /// Remove an agent permanently; its id and keys are never accepted again
    #[command(after_help = "Example:\n  symbolon agent remove spiffe://acme/agent/billing-bot")]
    Remove {
        /// SPIFFE ID, short name or principal id
        agent: String,
        #[command(flatten)]
        saving: SaveOptions,
    },
    /// Replace an agent's keys
    #[command(
        after_help = "Example:\n  symbolon identity new spiffe://acme/agent/billing-bot --principal ID --out new.identity\n  \
                            symbolon agent rekey spiffe://acme/agent/billing-bot new.identity.pub\n\n\
                            ID is the principal id in symbolon agent list."
    )]
    Rekey {
        /// SPIFFE ID, short name or principal id
        agent: String,
        /// Public identity files whose keys replace all current keys
        #[arg(required = true, value_name = "FILE.pub")]
        keys: Vec<PathBuf>,
        #[command(flatten)]
        saving: SaveOptions,
    },
}

#[derive(Debug, Args)]
pub(crate) struct Register {
    /// The agent's public identity file
    #[arg(value_name = "FILE.pub")]
    public: PathBuf,
    /// Person or team responsible for the agent
    #[arg(long)]
    owner: String,
    /// What the agent is used for
    #[arg(long)]
    purpose: String,
    /// Expiry, as a duration such as 90d or a date such as 2027-01-15
    #[arg(long, value_parser = parse_expiry, value_name = "TIME", allow_hyphen_values = true)]
    expires: Expiry,
    /// Groups that the agent belongs to, for use in policies
    #[arg(long = "group", value_delimiter = ',', value_name = "GROUP")]
    groups: Vec<String>,
    /// Kind of principal
    #[arg(long, value_enum, default_value_t = Kind::Agent)]
    kind: Kind,
    #[command(flatten)]
    saving: SaveOptions,
}

/// The kinds of principal that can be registered. Operators and nodes are listed in the roster instead.
#[derive(Debug, Clone, Copy, PartialEq, Eq, clap::ValueEnum)]
enum Kind {
    Agent,
    Workload,
    Gateway,
    Person,
}

impl Kind {
    /// Returns the number that represents this kind of principal in the wire protocol.
    fn number(self) -> u32 {
        match self {
            Self::Agent => PrincipalKind::Agent as u32,
            Self::Workload => PrincipalKind::Workload as u32,
            Self::Gateway => PrincipalKind::Gateway as u32,
            Self::Person => PrincipalKind::Person as u32,
        }
    }
}

/// Runs a subcommand of `agent`.
pub(crate) async fn agent(verb: &Agent, settings: &Settings) -> Result<u8, Error> {
    match verb {
        Agent::Register(register) => {
            let public = PublicIdentity::load(&register.public)?;
            register.groups.iter().try_for_each(|group| check_group(group))?;
            let client = connect(settings).await?;
            note_unused_groups(&client, &register.groups).await?;
            let expires_ms = register.expires.ms()?;
            let groups = match register.groups.as_slice() {
                [] => "no group".to_owned(),
                groups => groups.join(", "),
            };
            let success_message = format!(
                "{} is registered, in {groups}, until {}",
                public.name,
                format_timestamp(expires_ms)
            );
            let record = Record::new()
                .with("name", public.name.to_string())
                .with("principal", public.principal.to_string())
                .with("groups", register.groups.clone())
                .with("expires", timestamp_json(expires_ms));
            let next = format!(
                "symbolon --identity {} get PATH   (what policies allow it: symbolon policy show)",
                private_identity_path(&register.public).display()
            );
            let next = match register.kind {
                Kind::Person => "symbolon allow AGENT --read PATH --if-approved-by GROUP --expires 365d".to_owned(),
                _ => next,
            };

            let payload = Payload::Register(v1::RegisterPrincipal {
                id: Bytes::copy_from_slice(public.principal.bytes()),
                tenant: Bytes::copy_from_slice(client.roster().first_tenant.bytes()),
                kind: register.kind.number(),
                name: public.name.to_string(),
                owner: register.owner.clone(),
                purpose: register.purpose.clone(),
                expires_ms,
                groups: register.groups.clone(),
                keys: vec![Bytes::copy_from_slice(public.key.spki())],
            });
            let name = public.name;
            let result = submit(
                &client,
                payload,
                (success_message, record, next),
                &register.saving,
                settings,
            )
            .await;
            result.map_err(|error| match error.code {
                Code::Exists => error.next(format!(
                    "symbolon agent change {name} --expires 90d if it is already registered; otherwise symbolon identity new"
                )),
                _ => error,
            })
        }
        Agent::Invite(verb) => invite(&connect(settings).await?, verb, settings).await,
        Agent::List => {
            let client = connect(settings).await?;
            let response = while_waiting("fetching principals", client.principals()).await?;
            let now_ms = now_ms()?;
            let records: Vec<Record> = response
                .principals
                .iter()
                .map(|principal| principal_record(principal, now_ms))
                .collect();
            settings.output.list(&records, "no principals are registered")?;
            Ok(DONE)
        }
        Agent::Remove { agent, saving } => {
            let client = connect(settings).await?;
            let principal = find_agent(&client, agent).await?;
            let report = (
                format!("removed {}; its requests are now denied", principal.name),
                Record::new()
                    .with("name", principal.name.as_str())
                    .with("principal", hex::encode(&principal.id)),
                "symbolon agent list".to_owned(),
            );
            let payload = Payload::Remove(v1::RemovePrincipal { id: principal.id });
            submit(&client, payload, report, saving, settings).await
        }
        Agent::Change(verb) => change(verb, settings).await,
        Agent::Suspend {
            agent,
            path,
            term,
            saving,
        } => suspend(agent, (path.as_deref(), *term), saving, settings).await,
        Agent::Resume {
            agent,
            accept_network,
            saving,
        } => resume(agent, *accept_network, saving, settings).await,
        Agent::Rekey { agent, keys, saving } => rekey(agent, keys, saving, settings).await,
    }
}

/// Rejects a group name that nodes would reject, before anybody signs the command.
pub(super) fn check_group(group: &str) -> Result<(), Error> {
    let printable_group = symbolon_cli_common::output::printable(group);
    if group == "operators" {
        return Err(usage("the group 'operators' is reserved for the roster's operators").next("symbolon operator add"));
    }
    GroupName::parse(group)
        .map(|_| ())
        .map_err(|error| Error::new(Code::BadPath, format!("the group '{printable_group}': {error}")))
}

/// Submits a change to an agent, or saves it to a file for other operators to sign. Looks up how many operator
/// signatures the change needs.
pub(super) async fn submit(
    client: &Client,
    payload: Payload,
    (success_message, record, next): (String, Record, String),
    saving: &SaveOptions,
    settings: &Settings,
) -> Result<u8, Error> {
    let operators = while_waiting("fetching operators", client.operators()).await?;
    let change = command::SignedChange {
        signatures_needed: match payload {
            Payload::Suspend(_) | Payload::Limit(_) => 1,
            _ => operators.identity_signatures,
        },
        payload,
        success_message,
        record,
        next_step: next,
    };
    submit_or_save(client, change, saving, settings).await
}

/// Returns the private identity file that belongs to a public one: `bot.identity` for `bot.identity.pub`.
fn private_identity_path(public: &Path) -> PathBuf {
    match public.extension().is_some_and(|extension| extension == "pub") {
        true => public.with_extension(""),
        false => PathBuf::from("FILE"),
    }
}

/// Prints a note about groups that no policy mentions, because membership in them grants no access.
pub(super) async fn note_unused_groups(client: &Client, groups: &[String]) -> Result<(), Error> {
    if groups.is_empty() {
        return Ok(());
    }
    let policies = while_waiting("fetching policies", client.policies()).await?;
    // A later build may have applied policies that this build cannot compile, and this is only a note.
    let Ok(set) = compile_active(&policies) else {
        return Ok(());
    };
    // A policy about suspensions or approvals names a group as a string.
    let is_holder_group = |group: &str| {
        let mut texts = policies.sources.iter().map(|source| &source.text);
        texts.any(|text| text.contains("holderGroups") && text.contains(&format!("\"{group}\"")))
    };
    let is_named = |group: &str| set.names().any(|name| name.kind == "Group" && name.id == group);
    let is_unused = |group: &&String| !is_named(group) && !is_holder_group(group);
    let unused_groups: Vec<&str> = groups.iter().filter(is_unused).map(String::as_str).collect();
    if !unused_groups.is_empty() {
        say(&format!(
            "note: no policy names the group {}, so it grants no access",
            unused_groups.join(", ")
        ));
    }
    Ok(())
}

/// Returns the registered agent with this name or id. Fails for operators, because other commands change them.
pub(super) async fn find_agent(client: &Client, agent: &str) -> Result<v1::Principal, Error> {
    let principal = find_principal(client, agent).await?;
    match principal.kind == PrincipalKind::Operator as u32 {
        true => Err(usage(format!("{} is an operator", principal.name)).next("symbolon operator --help")),
        false => Ok(principal),
    }
}

/// Returns the registered principal with this full name, short name or id. Fails if there is none, or if the short name
/// is ambiguous.
pub(super) async fn find_principal(client: &Client, agent: &str) -> Result<v1::Principal, Error> {
    let response = while_waiting("fetching principals", client.principals()).await?;
    let principals = response.principals;
    let matches_exactly = |principal: &&v1::Principal| principal.name == agent || hex::encode(&principal.id) == agent;
    let matches_short_name = |principal: &&v1::Principal| principal.name.rsplit('/').next() == Some(agent);
    if let Some(principal) = principals.iter().find(matches_exactly) {
        return Ok(principal.clone());
    }
    let printable_name = symbolon_cli_common::output::printable(agent);
    match principals
        .iter()
        .filter(matches_short_name)
        .collect::<Vec<_>>()
        .as_slice()
    {
        [] => Err(
            Error::new(Code::NotFound, format!("nobody is registered as {printable_name}")).next("symbolon agent list"),
        ),
        [principal] => Ok((*principal).clone()),
        candidates => {
            let names: Vec<&str> = candidates.iter().map(|principal| principal.name.as_str()).collect();
            Err(usage(format!("{printable_name} could be {}", names.join(" or "))).next("use the full name"))
        }
    }
}

fn principal_record(principal: &v1::Principal, now_ms: u64) -> Record {
    let kind = PrincipalKind::from_number(principal.kind).map_or("unknown", PrincipalKind::name);
    Record::new()
        .with("name", principal.name.as_str())
        .with("kind", kind)
        .with("owner", principal.owner.as_str())
        .with("purpose", principal.purpose.as_str())
        .with("expires", timestamp_json(principal.expires_ms))
        .with("expired", is_expired(principal, now_ms))
        .with("suspended", principal.suspended)
        .with(
            "suspended_from",
            principal.suspensions.iter().map(suspension).collect::<Vec<_>>(),
        )
        .with("invited_until", timestamp_json(principal.invited_until_ms))
        .with("groups", principal.groups.clone())
        .with("principal", hex::encode(&principal.id))
        .with("fingerprints", super::command_summary::fingerprints(&principal.keys))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_unknown_kind_and_a_broken_key_are_shown_as_such() {
        let principal = v1::Principal {
            kind: 99,
            keys: vec![Bytes::from_static(b"x")],
            ..v1::Principal::default()
        };
        let record = format!("{:?}", principal_record(&principal, 0));
        assert!(record.contains("unknown") && record.contains("not a key"), "{record}");
    }
}
