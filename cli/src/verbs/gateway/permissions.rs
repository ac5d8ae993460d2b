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
use symbolon_gateway::gateway_policy::{GatewayPolicy, POLICY_HEADER};
use symbolon_gateway::overdue;
use symbolon_wire::Code;
use symbolon_wire::ids::PrincipalKind;
use symbolon_wire::operators::Operators;
use symbolon_wire::path::Path;
use symbolon_wire::v1;

use crate::verbs::generated_policies::PolicyChange;
use crate::verbs::join::invite_payload;
use crate::verbs::saving::{SaveOptions, deliver};

/// The segment that precedes the name in a gateway's SPIFFE ID: `spiffe://DOMAIN/gateway/NAME`.
pub(super) const GATEWAY_ID_SEGMENT: &str = "gateway";
const INVITATION_LIFETIME: Duration = Duration::from_secs(3_600);
const REGISTRATION_LIFETIME: Duration = Duration::from_secs(365 * 86_400);

/// The options that say where the changed policies of gateways are written, and how the change is signed.
#[derive(Debug, Args)]
#[command(next_help_heading = "If a gateway's policy changes")]
pub(crate) struct GatewayPolicyOptions {
    /// Directory with your team's policy files
    #[arg(long, default_value = "policies", value_name = "DIR")]
    policies: PathBuf,
    #[command(flatten)]
    saving: SaveOptions,
}

/// Parses the name of a gateway on the command line.
pub(in crate::verbs) fn parse_name(text: &str) -> Result<String, String> {
    match Path::parse(text) {
        Ok(_) if !text.contains('/') => Ok(text.to_owned()),
        _ => Err("a gateway name may contain only lowercase letters, digits, - and _, such as gw-1".to_owned()),
    }
}

/// A validated change of the gateways' permissions, which may also invite a new gateway. It has not been submitted yet.
pub(in crate::verbs) struct Plan<'a> {
    /// The options for signing and saving the changes.
    options: &'a GatewayPolicyOptions,
    /// The permissions of all gateways after the change.
    pub(in crate::verbs) permissions: Vec<GatewayPolicy>,
    /// The parts of the change to submit: the current operators, the change of policies if there is one, and an
    /// invitation if a gateway is new. It is `None` if there is nothing to submit.
    change: Option<(Operators, Option<PolicyChange>, Option<Invitation>)>,
}

impl GatewayPolicyOptions {
    /// Applies `change` to the permissions of each gateway, and returns a plan with the resulting policy changes. The
    /// plan also invites the gateway `gateway_name` if it is not registered yet.
    pub(in crate::verbs) async fn plan(
        &self,
        client: &Client,
        gateway_name: Option<&str>,
        change: impl Fn(&mut GatewayPolicy),
        settings: &Settings,
    ) -> Result<Plan<'_>, Error> {
        let current = match while_waiting("fetching policies", client.policies()).await {
            // Only operators manage gateways.
            Err(error) if error.code == Code::Denied && gateway_name.is_none() => v1::PoliciesReply::default(),
            current => current?,
        };
        let current_permissions: Vec<GatewayPolicy> = current.sources.iter().filter_map(GatewayPolicy::parse).collect();
        let (mut rights, mut new_invitation) = (current_permissions.clone(), None);
        if let Some(name) = gateway_name {
            let gateway = match current_permissions.iter().find(|existing| existing.name() == name) {
                Some(existing) => existing.gateway.clone(),
                None => {
                    let domain = client.identity().name().split('/').nth(2).unwrap_or_default();
                    let gateway = format!("spiffe://{domain}/{GATEWAY_ID_SEGMENT}/{name}");
                    rights.push(GatewayPolicy {
                        gateway: gateway.clone(),
                        ..GatewayPolicy::default()
                    });
                    gateway
                }
            };
            if !is_registered(client, &gateway).await? {
                new_invitation = Some(Invitation::new(endpoint(settings)?, &gateway, &mut rand::rng())?);
            }
        }

        rights.iter_mut().for_each(change);
        let changed = rights
            .iter()
            .filter(|gateway_rights| !current_permissions.contains(gateway_rights));
        let files: Vec<_> = changed
            .map(|gateway_rights| {
                (
                    format!("gateway-{}.cedar", gateway_rights.name()),
                    gateway_rights.to_cedar(),
                )
            })
            .collect();
        let policy_change = (!files.is_empty())
            .then(|| PolicyChange::new(&self.policies, current, files))
            .transpose()?;
        if policy_change.is_none() && new_invitation.is_none() {
            return Ok(Plan {
                options: self,
                permissions: rights,
                change: None,
            });
        }

        let operators = while_waiting("fetching operators", client.operators()).await?;
        if let Some(policy_change) = &policy_change {
            policy_change.check_overwritable(POLICY_HEADER)?;
            self.saving.check(operators.policy_signatures)?;
        }
        if new_invitation.is_some() {
            self.saving
                .with_added_extension("invitation")
                .check(operators.identity_signatures)?;
        }
        Ok(Plan {
            options: self,
            permissions: rights,
            change: Some((operators, policy_change, new_invitation)),
        })
    }
}

/// Returns whether a gateway is registered. Fails if the name belongs to another kind of principal, or its invitation
/// has expired.
async fn is_registered(client: &Client, gateway: &str) -> Result<bool, Error> {
    let principals = while_waiting("fetching principals", client.principals())
        .await?
        .principals;
    let Some(principal) = principals.iter().find(|principal| principal.name == gateway) else {
        return Ok(false);
    };
    let reinvite_command = format!("symbolon agent remove {gateway}, and run this command again");
    match principal.invited_until_ms {
        _ if principal.kind != PrincipalKind::Gateway as u32 => {
            return Err(usage(format!("{gateway} is registered, but not as a gateway")).next("choose another name"));
        }
        0 => {}
        until_ms if until_ms > client.now_ms() => say(&format!(
            "note: {gateway} has not used its invitation yet. To get a new one: {reinvite_command}"
        )),
        _ => return Err(usage(format!("the invitation of {gateway} expired unused")).next(reinvite_command)),
    }
    Ok(true)
}

impl Plan<'_> {
    /// Submits the planned changes of the gateways, or saves them for other operators to sign. Returns the command's
    /// output `record` with the changes added to it, and the next steps for the user.
    pub(in crate::verbs) async fn apply(
        self,
        client: &Client,
        mut record: Record,
    ) -> Result<(Record, Vec<String>), Error> {
        let mut next = Vec::new();
        let Some((operators, policy_change, new_invitation)) = self.change else {
            return Ok((record, next));
        };
        let saving = &self.options.saving;
        overdue::create_report_secret(client).await?;
        if let Some(policy_change) = policy_change {
            record = record.with("policy", policy_change.paths());
            next.push(policy_change.next_step());
            policy_change
                .write_and_submit(async |payload| deliver(client, payload, operators.policy_signatures, saving).await)
                .await?;
        }
        if let Some(new_invitation) = new_invitation {
            let saving = saving.with_added_extension("invitation");
            let needed = operators.identity_signatures;
            let (signing_period, deadline) = match saving.is_saved() {
                true => (saving.validity(needed)?, "once the commands are submitted"),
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
                invite_payload(
                    client,
                    &new_invitation,
                    register,
                    now_ms + ms(signing_period + INVITATION_LIFETIME),
                ),
                needed,
                &saving,
            )
            .await?;
            record = record.with("invitation", new_invitation.to_text().as_str());
            next.push(format!(
                "on the gateway's machine, {deadline}: sudo symbolon gateway install"
            ));
        }
        Ok((record, next))
    }
}
