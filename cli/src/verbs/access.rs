//! `access`: shows what an agent may access, or who may access a secret, according to the active policies.

use clap::Args;
use clap::builder::{PossibleValuesParser, TypedValueParser};
use symbolon_cli_common::failure::{DONE, Error, usage};
use symbolon_cli_common::output::{Record, say};
use symbolon_cli_common::progress::while_waiting;
use symbolon_cli_common::session::{connect, secret_path};
use symbolon_cli_common::settings::Settings;
use symbolon_client::Client;
use symbolon_monitor::access::{
    Verdict, applicable_rules, blocking_state, compile_active, describe_condition, map_allowed,
};
use symbolon_policy::{Action, Effect, PolicyRef, PolicySet, Rule};
use symbolon_wire::ids::PrincipalKind as Wire;
use symbolon_wire::path::Path;

use super::access_unused::{UnusedOptions, unused};
use super::agent::find_principal;

#[derive(Debug, Args)]
#[command(
    after_help = "Example:\n  symbolon access spiffe://acme/agent/billing-bot             # what may this agent read?\n  \
                  symbolon access --path prod/stripe/key                      # who may read this secret?\n  \
                  symbolon access --path prod/stripe/key --action write\n  \
                  symbolon access --unused --to proposed                      # what could be taken away?"
)]
pub(crate) struct Access {
    /// SPIFFE ID, short name or principal id
    agent: Option<String>,
    /// Path of a secret
    #[arg(long)]
    path: Option<String>,
    /// Policy action
    #[arg(long, default_value = "read", value_parser = action_parser())]
    action: Action,
    #[command(flatten)]
    review: UnusedOptions,
}

/// Returns the parser for `--action`.
pub(super) fn action_parser() -> impl TypedValueParser<Value = Action> {
    PossibleValuesParser::new(
        Action::ALL
            .into_iter()
            .filter(|action| *action != Action::Risk)
            .map(Action::name),
    )
    .try_map(|name| {
        let mut actions = Action::ALL.into_iter();
        actions.find(|action| action.name() == name).ok_or("no such action")
    })
}

/// Runs `symbolon access`, which shows what the policies allow.
pub(crate) async fn access(access: &Access, settings: &Settings) -> Result<u8, Error> {
    if access.review.unused {
        return unused(&access.review, settings).await;
    }
    let path = access.path.as_deref().map(secret_path).transpose()?;
    if let Some(path) = &path {
        symbolon_token::hint_at_issue_action(access.action.name(), path.as_str());
    }
    if path.is_none() && access.agent.is_none() {
        return Err(usage("name an agent, or --path PATH").next("symbolon access --help"));
    }

    let client = connect(settings).await?;
    let policies = while_waiting("fetching policies", client.policies()).await?;
    let set = compile_active(&policies)?;
    let principals = match &access.agent {
        Some(agent) => vec![find_principal(&client, agent).await?],
        None => {
            while_waiting("fetching principals", client.principals())
                .await?
                .principals
        }
    };

    let now_ms = client.ask_the_time().await;
    let Some(path) = path.as_ref().map(Path::as_str) else {
        let [agent] = principals.as_slice() else {
            return Err(usage("name an agent or a path"));
        };
        if let Some(reason) = blocking_state(agent, "", now_ms) {
            say(&format!(
                "note: {} is {reason}: nodes deny all its requests",
                agent.name
            ));
        }
        for suspension in &agent.suspensions {
            say(&format!(
                "note: it is suspended from {}",
                super::agent_change::suspension(suspension)
            ));
        }
        let rules = applicable_rules(&set, agent, access.action, None)?;
        let empty_message = format!("no policy lets {} {}", agent.name, access.action.name());
        let has_permit = rules.iter().any(|rule| rule.policy.effect == Effect::Permit);
        let records: Vec<Record> = rules
            .iter()
            .filter(|_| has_permit)
            .map(|applicable| rule(applicable, &set, now_ms))
            .collect();
        settings.output.list(&records, &empty_message)?;
        return Ok(DONE);
    };

    let records = map_allowed(
        &set,
        &principals,
        (access.action, path),
        now_ms,
        |name, principal, verdict| {
            verdict_record(
                name,
                principal.and_then(|principal| blocking_state(principal, path, now_ms)),
                verdict,
            )
        },
    )?;
    if while_waiting("checking the path", client.list(path, "", 1))
        .await
        .is_ok_and(|page| !page.entries.is_empty())
    {
        say(&format!(
            "note: {path} is a folder; specify one of its secrets instead: symbolon list {path}"
        ));
    }
    let empty_message = format!("no policy lets anybody {} {path}", access.action.name());
    settings.output.list(&records, &empty_message)?;
    Ok(DONE)
}

/// Returns everyone who may read a secret: the kind of principal (`None` for jobs), and the name with the locations of
/// the permitting policies.
pub(super) async fn readers(client: &Client, path: &str) -> Result<Vec<(Option<Wire>, String)>, Error> {
    let set = compile_active(&while_waiting("fetching policies", client.policies()).await?)?;
    let principals = while_waiting("fetching principals", client.principals())
        .await?
        .principals;
    let readers = map_allowed(
        &set,
        &principals,
        (Action::Read, path),
        client.ask_the_time().await,
        |name, principal, verdict| {
            let locations = verdict
                .permits
                .iter()
                .map(|policy| format!("{}:{}", policy.file, policy.line))
                .collect::<Vec<_>>();
            let kind = principal.and_then(|principal| Wire::from_number(principal.kind));
            (!verdict.is_expired).then(|| (kind, format!("{name} ({})", locations.join(", "))))
        },
    )?;
    Ok(readers.into_iter().flatten().collect())
}

/// Returns the output record for a policy rule.
fn rule(rule_record: &Rule, set: &PolicySet, now_ms: u64) -> Record {
    Record::new()
        .with("effect", rule_record.policy.effect.to_string())
        .with("resource", rule_record.resource.as_str())
        .with("condition", describe_condition(rule_record, set, now_ms))
        .with("policy", rule_record.policy.id.as_ref())
        .with(
            "place",
            format!("{}:{}", rule_record.policy.file, rule_record.policy.line),
        )
}

/// Returns the output record for one access that the policies allow, with the policies that permit or may forbid it.
/// `blocked_reason`, if given, is shown instead of "yes", "depends" or "expired".
fn verdict_record(name: &str, blocked_reason: Option<&str>, verdict: Verdict<'_>) -> Record {
    let policy_names = |policies: Vec<&PolicyRef>| {
        let names = policies.iter().map(|policy| match &policy.note {
            Some(note) => format!("{} ({note})", policy.id),
            None => policy.id.to_string(),
        });
        names.collect::<Vec<_>>()
    };
    let access = if verdict.is_expired {
        "expired"
    } else if verdict.is_conditional_access {
        "depends"
    } else {
        "yes"
    };
    Record::new()
        .with("name", name)
        .with("access", blocked_reason.unwrap_or(access))
        .with("permitted_by", policy_names(verdict.permits))
        .with("unless", policy_names(verdict.forbids))
}
