//! `agent change|suspend|resume|rekey`: changes of registered agents.

use std::path::PathBuf;

use bytes::Bytes;
use clap::Args;
use symbolon_cli_common::confirmation::warn_and_pause;
use symbolon_cli_common::failure::{DONE, Error, usage};
use symbolon_cli_common::output::{Record, format_count, printable, say};
use symbolon_cli_common::progress::while_waiting;
use symbolon_cli_common::session::connect;
use symbolon_cli_common::settings::Settings;
use symbolon_cli_common::times::{Expiry, format_timestamp, now_ms, parse_expiry};
use symbolon_client::Client;
use symbolon_monitor::access::is_expired;
use symbolon_monitor::restore::last_loss_ms;
use symbolon_wire::Code;
use symbolon_wire::rights::POLICY_SUSPENSION_MINUTES_MAX;
use symbolon_wire::v1::{self, command_body::Payload};

use super::agent::{check_group, find_agent, note_unused_groups, submit};
use crate::upgrade::explain_outdated_nodes;
use crate::verbs::command::SaveOptions;
use crate::verbs::identity::PublicIdentity;

/// For how long `agent resume` warns after the cluster has lost changes: 90 days.
const LOSS_WARNING_MS: u64 = 90 * 24 * 3_600_000;

#[derive(Debug, Args)]
pub(crate) struct AgentChange {
    /// SPIFFE ID, short name or principal id
    agent: String,
    /// New expiry, as a duration from now such as 90d or a date such as 2027-01-15
    #[arg(long, value_parser = parse_expiry, value_name = "TIME", allow_hyphen_values = true)]
    expires: Option<Expiry>,
    /// Add the agent to these groups
    #[arg(long, alias = "group", value_delimiter = ',', value_name = "GROUP")]
    join: Vec<String>,
    /// Remove the agent from these groups
    #[arg(long, value_delimiter = ',', value_name = "GROUP")]
    leave: Vec<String>,
    /// Person or team responsible for the agent
    #[arg(long)]
    owner: Option<String>,
    /// What the agent is used for
    #[arg(long)]
    purpose: Option<String>,
    #[command(flatten)]
    saving: SaveOptions,
}

/// Runs `symbolon agent change`, which changes a registered agent's groups, owner, purpose or expiry, for example.
/// Returns the exit code.
pub(super) async fn change(change: &AgentChange, settings: &Settings) -> Result<u8, Error> {
    change.join.iter().try_for_each(|group| check_group(group))?;
    for (flag, text) in [("--owner", &change.owner), ("--purpose", &change.purpose)] {
        if text.as_ref().is_some_and(|text| text.trim().is_empty()) {
            return Err(usage(format!("{flag} cannot be empty")));
        }
    }
    let client = connect(settings).await?;
    let principal = find_changeable_agent(&client, &change.agent).await?;
    note_unused_groups(&client, &change.join).await?;

    let mut changes = Vec::new();
    let mut request = empty_change(&principal);
    if let Some(expires) = change.expires {
        request.expires_ms = expires.ms()?;
        changes.push(format!("until {}", format_timestamp(request.expires_ms)));
    }
    if !change.join.is_empty() || !change.leave.is_empty() {
        let names = updated_groups(&principal, &change.join, &change.leave)?;
        changes.push(match names.as_slice() {
            [] => "in no group".to_owned(),
            names => format!("in {}", names.join(", ")),
        });
        request.groups = Some(v1::Groups { names });
    }
    if let Some(owner) = &change.owner {
        request.owner.clone_from(owner);
        changes.push(format!("owned by {owner}"));
    }
    if let Some(purpose) = &change.purpose {
        request.purpose.clone_from(purpose);
        changes.push(format!("for {purpose:?}"));
    }

    if changes.is_empty() {
        return Err(usage("nothing to change").next("pass --expires, --join, --leave, --owner or --purpose"));
    }
    let report = change_report(&principal, &format!("is now registered {}", changes.join(", ")));
    submit(&client, Payload::Change(request), report, &change.saving, settings).await
}

/// Runs `symbolon agent suspend`, which makes the nodes deny an agent's requests. `path` and `duration` limit the
/// suspension to one secret or folder, and to a period of time.
pub(super) async fn suspend(
    agent: &str,
    (path, duration): (Option<&str>, Option<std::time::Duration>),
    saving: &SaveOptions,
    settings: &Settings,
) -> Result<u8, Error> {
    let client = connect(settings).await?;
    let own_id = client.identity().principal();
    let operators = while_waiting("fetching operators", client.operators()).await?;
    if !saving.is_saved() && operators.list.iter().all(|operator| operator.id != own_id) {
        return suspend_by_policy(&client, agent, (path, duration), settings).await;
    }
    let principal = find_changeable_agent(&client, agent).await?;
    let id = principal.id.clone();
    let (payload, summary) = if path.is_none() && duration.is_none() {
        (
            Payload::Suspend(v1::SuspendPrincipal { id }),
            "is suspended: nodes deny its requests".to_owned(),
        )
    } else {
        let path = path
            .map(|path| symbolon_cli_common::session::secret_path(path.trim_end_matches('/')))
            .transpose()?;
        if let Some(path) = path.as_ref().map(|path| path.as_str())
            && client
                .metadata(path)
                .await
                .is_err_and(|error| error.code == symbolon_wire::Code::NotFound)
            && client.list(path, "", 1).await.is_ok_and(|page| page.entries.is_empty())
            && !symbolon_token::covers_an_audience(&client, path).await
            && !symbolon_cert::covers_certificates(&client, path).await
        {
            if symbolon_cli_common::times::parse_duration(path).is_ok() {
                return Err(
                    usage(format!("{path} is not a secret or folder; nothing was suspended"))
                        .next(format!("for a duration, use --for {path}")),
                );
            }
            symbolon_cli_common::output::say(&format!(
                "warning: there is nothing in {path}, so this has no effect yet; check its spelling"
            ));
        }
        // After an outage, log time lags. A suspension that counted from there would end when log time catches up.
        let node_clock_ms = client.ask_node_clocks().await;
        let now_ms = client.now_ms().max(node_clock_ms.unwrap_or_default());
        let new_suspension = v1::Suspension {
            path: path.map(|path| path.to_string()).unwrap_or_default(),
            until_ms: duration.map_or(0, |duration| {
                now_ms.saturating_add(symbolon_cli_common::times::ms(duration))
            }),
        };
        let descriptions = principal
            .suspensions
            .iter()
            .filter(|existing| !new_suspension.includes(existing))
            .chain([&new_suspension])
            .map(suspension);
        let summary = format!("is suspended from {}", Vec::from_iter(descriptions).join(", and from "));
        (
            Payload::Limit(v1::LimitPrincipal {
                id,
                suspension: Some(new_suspension),
            }),
            summary,
        )
    };
    let (success_message, record, _) = change_report(&principal, &summary);
    let next = format!("symbolon agent resume {}   (lifts all its suspensions)", principal.name);
    submit(&client, payload, (success_message, record, next), saving, settings).await
}

/// Suspends an agent as somebody who is not an operator. A full name needs no permission besides `suspend`.
async fn suspend_by_policy(
    client: &Client,
    agent: &str,
    (path, duration): (Option<&str>, Option<std::time::Duration>),
    settings: &Settings,
) -> Result<u8, Error> {
    let minutes = duration.map(|duration| duration.as_secs().div_ceil(60));
    let Some(minutes) = minutes.filter(|minutes| path.is_none() && *minutes <= POLICY_SUSPENSION_MINUTES_MAX) else {
        let message = format!(
            "{} is not an operator, so it can suspend only from everything, and for at most an hour",
            client.identity().name()
        );
        return Err(Error::new(Code::Denied, message)
            .next("pass only --for 1h, or choose an operator's identity with --identity FILE"));
    };
    let name = match agent.starts_with("spiffe://") {
        true => agent.to_owned(),
        false => {
            let found = find_agent(client, agent).await;
            found
                .map_err(|error| error.next("use the agent's full name, which begins with spiffe://"))?
                .name
        }
    };
    let suspension = while_waiting("suspending", client.suspend(&name, minutes, ""));
    explain_outdated_nodes(client, suspension.await).await?;
    say(&format!(
        "{} is suspended for {minutes} min; only operators can end that earlier",
        printable(&name)
    ));
    settings
        .output
        .one(&Record::new().with("name", name).with("minutes", minutes))?;
    Ok(DONE)
}

/// Formats a suspension, such as `prod/finance until 2027-01-15T07:20:00.000Z`.
pub(super) fn suspension(format_suspension: &v1::Suspension) -> String {
    let until = if format_suspension.until_ms == 0 {
        "it is resumed".to_owned()
    } else {
        format_timestamp(format_suspension.until_ms)
    };
    format!(
        "{} until {until}",
        symbolon_audit::changes::describe_scope(format_suspension)
    )
}

/// Runs `agent resume`, which lifts an agent's suspensions. Its audit entry also tells anomaly detection that the agent
/// has only moved. With `accept_network`, it writes that entry even if the automatic suspension has already expired.
pub(super) async fn resume(
    agent: &str,
    accept_network: bool,
    saving: &SaveOptions,
    settings: &Settings,
) -> Result<u8, Error> {
    let mut client = connect(settings).await?;
    let principal = find_changeable_agent(&client, agent).await?;
    let is_suspended = principal.suspended || !principal.suspensions.is_empty();
    if !is_suspended && !accept_network {
        return Err(usage(format!("{} is not suspended", principal.name))
            .next("symbolon agent list; if it was suspended automatically and has only moved, add --accept-network"));
    }
    // An agent's record does not say which suspensions are automatic, so the flag could lift an operator's unnoticed.
    if is_suspended && accept_network {
        let message = format!(
            "{} is suspended, and accepting its network would lift all its suspensions",
            principal.name
        );
        return Err(usage(message).next("to do both, omit --accept-network"));
    }
    if principal.suspended {
        warn_after_loss(&client, &principal.name).await?;
        // A pause, or a node that is down, may have used up the time limit.
        client = connect(settings).await?;
    }
    let payload = Payload::Change(v1::ChangePrincipal {
        resume: true,
        ..empty_change(&principal)
    });
    let summary = match is_suspended {
        true => "is no longer suspended",
        false => "will not be suspended for the networks that it has used so far",
    };
    submit(&client, payload, change_report(&principal, summary), saving, settings).await
}

/// Warns before an agent is resumed that `recover` may have suspended, because a restore brought back its replaced keys.
async fn warn_after_loss(client: &Client, name: &str) -> Result<(), Error> {
    let answers = while_waiting("querying every node", client.status()).await;
    let recent_ms = now_ms()?.saturating_sub(LOSS_WARNING_MS);
    let Some(loss_ms) = last_loss_ms(&answers).filter(|loss_ms| *loss_ms >= recent_ms) else {
        return Ok(());
    };
    let warning = format!(
        "this cluster lost changes before {}, so {name} may have keys or groups again that were taken away; if \
         recover has suspended it, repeat that change first, such as symbolon agent rekey",
        format_timestamp(loss_ms)
    );
    warn_and_pause(&warning);
    Ok(())
}

/// Runs `agent rekey`.
pub(super) async fn rekey(
    agent: &str,
    keys: &[PathBuf],
    saving: &SaveOptions,
    settings: &Settings,
) -> Result<u8, Error> {
    let public_identities = keys
        .iter()
        .map(|path| PublicIdentity::load(path))
        .collect::<Result<Vec<_>, _>>()?;
    let client = connect(settings).await?;
    let principal = find_agent(&client, agent).await?;
    let keys = replacement_keys(&principal, &public_identities, now_ms()?)?;
    let revoked_count = principal.keys.iter().filter(|key| !keys.contains(key)).count();
    let report = change_report(
        &principal,
        &format!(
            "now has {}; {revoked_count} of its previous {} are rejected",
            format_count(keys.len(), "key", "keys"),
            principal.keys.len()
        ),
    );
    let payload = match principal.revision {
        0 => Payload::Rekey(v1::RekeyPrincipal { id: principal.id, keys }),
        _ => Payload::Change(v1::ChangePrincipal {
            keys,
            ..empty_change(&principal)
        }),
    };
    submit(&client, payload, report, saving, settings).await
}

/// Returns the agent with this name or id. Fails if the cluster does not support changes to agents yet, because a node
/// runs an earlier version.
async fn find_changeable_agent(client: &Client, agent: &str) -> Result<v1::Principal, Error> {
    let principal = find_agent(client, agent).await?;
    if principal.revision == 0 {
        let message = "the cluster cannot change agents yet: a node runs an earlier version";
        return Err(Error::new(Code::UnknownVersion, message).next("upgrade all nodes: symbolon status shows versions"));
    }
    Ok(principal)
}

/// Returns a request to change the agent in which no field is changed yet. It names the current revision of the agent's
/// registration, so nodes reject it if another change is applied first.
fn empty_change(principal: &v1::Principal) -> v1::ChangePrincipal {
    v1::ChangePrincipal {
        id: principal.id.clone(),
        previous: principal.revision,
        ..v1::ChangePrincipal::default()
    }
}

/// Builds the output for a successful change to an agent. Returns the message for the user, the structured result, and
/// the command to suggest next.
fn change_report(principal: &v1::Principal, summary: &str) -> (String, Record, String) {
    let record = Record::new()
        .with("name", principal.name.as_str())
        .with("principal", hex::encode(&principal.id));
    (
        format!("{} {summary}", principal.name),
        record,
        "symbolon agent list".to_owned(),
    )
}

/// Returns the agent's groups after it has joined `join` and left `leave`.
fn updated_groups(principal: &v1::Principal, join: &[String], leave: &[String]) -> Result<Vec<String>, Error> {
    if let Some(absent_group) = leave.iter().find(|group| !principal.groups.contains(group)) {
        let message = format!(
            "{} is not in the group '{}'",
            principal.name,
            symbolon_cli_common::output::printable(absent_group)
        );
        return Err(usage(message).because(format!("it is in: {}", principal.groups.join(", "))));
    }
    let mut groups = principal.groups.clone();
    groups.retain(|group| !leave.contains(group));
    for group in join {
        if !groups.contains(group) {
            groups.push(group.clone());
        }
    }
    Ok(groups)
}

/// Returns the public keys of `public_identities`, which are to replace the agent's current keys. Fails if the agent
/// has expired, a key was made for another principal, or the keys are unchanged.
fn replacement_keys(
    principal: &v1::Principal,
    public_identities: &[PublicIdentity],
    now_ms: u64,
) -> Result<Vec<Bytes>, Error> {
    let name = &principal.name;
    let id = hex::encode(&principal.id);
    let rejection = |message: String| {
        usage(message).next(format!(
            "symbolon identity new {name} --principal {id} --out new.identity"
        ))
    };
    if is_expired(principal, now_ms) {
        let message = format!("{name} has expired; nodes would reject its new keys as well");
        return Err(usage(message).next(format!("symbolon agent change {name} --expires 90d")));
    }
    let is_for_other_principal = |public: &&PublicIdentity| public.principal.bytes().as_slice() != principal.id;
    if let Some(other) = public_identities.iter().find(is_for_other_principal) {
        return Err(rejection(format!(
            "this key was created for principal {}; {name} is registered as {id}",
            other.principal
        )));
    }
    let spki = |public: &PublicIdentity| Bytes::copy_from_slice(public.key.spki());
    let keys: Vec<Bytes> = public_identities.iter().map(spki).collect();
    if keys.iter().all(|key| principal.keys.contains(key)) && principal.keys.iter().all(|key| keys.contains(key)) {
        return Err(rejection(format!(
            "{name} already has these keys; nothing would be revoked"
        )));
    }
    Ok(keys)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_agent_joins_and_leaves_groups() {
        let principal = v1::Principal {
            groups: vec!["billing".into(), "trial".into()],
            ..v1::Principal::default()
        };
        let names = |names: &[&str]| names.iter().map(|name| (*name).to_owned()).collect::<Vec<_>>();
        assert_eq!(
            updated_groups(&principal, &names(&["invoices", "billing"]), &names(&["trial"])).unwrap(),
            ["billing", "invoices"]
        );
        let error = updated_groups(&principal, &[], &names(&["Trial"])).unwrap_err();
        assert!(error.to_string().contains("it is in: billing, trial"), "{error}");
    }
}
