//! Keeps the policies of gateways in sync with their databases and rotations, and invites new gateways.

use std::path::PathBuf;
use std::time::Duration;

use clap::Args;
use symbolon_cli_common::failure::{Error, usage};
use symbolon_cli_common::output::{Record, say};
use symbolon_cli_common::progress::while_waiting;
use symbolon_cli_common::session::endpoint;
use symbolon_cli_common::settings::Settings;
use symbolon_cli_common::times::ms;
use symbolon_client::{Client, Invitation};
use symbolon_gateway::gateway_policy::{MADE_BY, Rights};
use symbolon_gateway::overdue;
use symbolon_wire::Code;
use symbolon_wire::ids::PrincipalKind;
use symbolon_wire::operators::Operators;
use symbolon_wire::path::Path;
use symbolon_wire::v1;

use crate::verbs::generated_policies::PolicyChange;
use crate::verbs::join::invitation;
use crate::verbs::saving::{Saving, deliver};

/// The part of a gateway's SPIFFE ID before its name.
pub(super) const GATEWAYS: &str = "gateway";
const INVITATION_LIFETIME: Duration = Duration::from_secs(3_600);
const REGISTRATION_LIFETIME: Duration = Duration::from_secs(365 * 86_400);

/// Where changed policies go.
#[derive(Debug, Args)]
#[command(next_help_heading = "If a gateway's policy changes")]
pub(crate) struct Signed {
    /// Directory with your team's policy files
    #[arg(long, default_value = "policies", value_name = "DIR")]
    policies: PathBuf,
    #[command(flatten)]
    saving: Saving,
}

/// Parses the name of a gateway on the command line.
pub(in crate::verbs) fn name(text: &str) -> Result<String, String> {
    match Path::parse(text) {
        Ok(_) if !text.contains('/') => Ok(text.to_owned()),
        _ => Err("a gateway's name has lowercase letters, digits, - and _, such as gw-1".to_owned()),
    }
}

/// Changes to gateways that have been validated but not yet applied.
pub(in crate::verbs) struct Plan<'a> {
    /// The options for signing and saving the changes.
    signed: &'a Signed,
    /// The permissions of all gateways after the change.
    pub(in crate::verbs) rights: Vec<Rights>,
    /// The current operators, the policy change and the invitation; `None` if there is nothing to submit.
    change: Option<(Operators, Option<PolicyChange>, Option<Invitation>)>,
}

impl Signed {
    /// Plans the result of applying `change` to the permissions of each gateway. The gateway `named` is invited if it
    /// is new.
    pub(in crate::verbs) async fn plan(
        &self,
        client: &Client,
        named: Option<&str>,
        change: impl Fn(&mut Rights),
        settings: &Settings,
    ) -> Result<Plan<'_>, Error> {
        let current = match while_waiting("asking for the policies", client.policies()).await {
            // Only operators manage gateways.
            Err(error) if error.code == Code::Denied && named.is_none() => v1::PoliciesReply::default(),
            current => current?,
        };
        let before: Vec<Rights> = current.sources.iter().filter_map(Rights::of).collect();
        let (mut rights, mut invited) = (before.clone(), None);
        if let Some(name) = named {
            let gateway = match before.iter().find(|known| known.name() == name) {
                Some(known) => known.gateway.clone(),
                None => {
                    let domain = client.identity().name().split('/').nth(2).unwrap_or_default();
                    let gateway = format!("spiffe://{domain}/{GATEWAYS}/{name}");
                    rights.push(Rights {
                        gateway: gateway.clone(),
                        ..Rights::default()
                    });
                    gateway
                }
            };
            if !is_registered(client, &gateway).await? {
                invited = Some(Invitation::new(endpoint(settings)?, &gateway, &mut rand::rng())?);
            }
        }
        rights.iter_mut().for_each(change);
        let changed = rights.iter().filter(|gateway_rights| !before.contains(gateway_rights));
        let files: Vec<_> = changed
            .map(|gateway_rights| {
                (
                    format!("gateway-{}.cedar", gateway_rights.name()),
                    gateway_rights.policy(),
                )
            })
            .collect();
        let policy_change = (!files.is_empty())
            .then(|| PolicyChange::new(&self.policies, current, files))
            .transpose()?;
        if policy_change.is_none() && invited.is_none() {
            return Ok(Plan {
                signed: self,
                rights,
                change: None,
            });
        }
        let operators = while_waiting("asking for the operators", client.operators()).await?;
        if let Some(policy_change) = &policy_change {
            policy_change.check_overwritable(MADE_BY)?;
            self.saving.check(operators.policy_signatures)?;
        }
        if invited.is_some() {
            self.saving.beside("invitation").check(operators.identity_signatures)?;
        }
        Ok(Plan {
            signed: self,
            rights,
            change: Some((operators, policy_change, invited)),
        })
    }
}

/// Returns whether a gateway is registered. Fails if the name belongs to another kind of principal, or its invitation
/// has expired.
async fn is_registered(client: &Client, gateway: &str) -> Result<bool, Error> {
    let principals = while_waiting("asking for principals", client.principals())
        .await?
        .principals;
    let Some(known) = principals.iter().find(|principal| principal.name == gateway) else {
        return Ok(false);
    };
    let reinvite_command = format!("symbolon agent remove {gateway}, and run this command again");
    match known.invited_until_ms {
        _ if known.kind != PrincipalKind::Gateway as u32 => {
            return Err(usage(format!("{gateway} is registered, but not as a gateway")).next("choose another name"));
        }
        0 => {}
        until_ms if until_ms > client.now_ms() => say(&format!(
            "note: {gateway} has not used its invitation yet. For another one: {reinvite_command}"
        )),
        _ => return Err(usage(format!("the invitation of {gateway} expired unused")).next(reinvite_command)),
    }
    Ok(true)
}

impl Plan<'_> {
    /// Submits or saves the changes, and adds them to a command's result. Also returns the next steps.
    pub(in crate::verbs) async fn carry_out(
        self,
        client: &Client,
        mut record: Record,
    ) -> Result<(Record, Vec<String>), Error> {
        let mut next = Vec::new();
        let Some((operators, policy_change, invited)) = self.change else {
            return Ok((record, next));
        };
        let saving = &self.signed.saving;
        overdue::prepare(client).await?;
        if let Some(policy_change) = policy_change {
            record = record.with("policy", policy_change.paths());
            next.push(policy_change.next());
            policy_change
                .write_and_submit(async |payload| deliver(client, payload, operators.policy_signatures, saving).await)
                .await?;
        }
        if let Some(invited) = invited {
            let saving = saving.beside("invitation");
            let needed = operators.identity_signatures;
            let (signing, when) = match saving.is_saved() {
                true => (saving.within(needed)?, "once the commands are submitted"),
                false => (Duration::ZERO, "within an hour"),
            };
            let now_ms = client.ask_the_time().await;
            let register = v1::RegisterPrincipal {
                kind: PrincipalKind::Gateway as u32,
                owner: client.identity().name().to_owned(),
                purpose: "leases and rotations".to_owned(),
                expires_ms: now_ms + ms(REGISTRATION_LIFETIME),
                ..v1::RegisterPrincipal::default()
            };
            deliver(
                client,
                invitation(client, &invited, register, now_ms + ms(signing + INVITATION_LIFETIME)),
                needed,
                &saving,
            )
            .await?;
            record = record.with("invitation", invited.to_text().as_str());
            next.push(format!(
                "on the gateway's machine, {when}: sudo symbolon gateway install"
            ));
        }
        Ok((record, next))
    }
}
