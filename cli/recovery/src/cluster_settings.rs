//! Plans what to do about all other lost changes: those of policies, operators, issuers, audiences and certificates.

use std::collections::{BTreeMap, BTreeSet};

use symbolon_audit::changes::{Change, Effect};
use symbolon_cli_common::failure::Error;
use symbolon_cli_common::output::format_count;
use symbolon_client::Client;
use symbolon_wire::certificates::CERTS_FOLDER;
use symbolon_wire::operators::Operators;
use symbolon_wire::v1::{self, command_body::Payload};

use crate::lost_changes::LostChanges;
use crate::plan::Plan;
use crate::revocation::Revocation;
use crate::{agents, secrets};

/// The actions whose loss needs no step here. [`crate::invitations`] handles joins.
pub(crate) const BOOKKEEPING_ACTIONS: [&str; 4] = ["override", "recordGap", "confirmRestore", "joinAgent"];

/// Adds the steps for the changes that concern neither agents nor the versions of secrets. `may_change` says whether
/// this command may remove issuers and audiences.
pub(crate) async fn plan(
    client: &Client,
    changes: &LostChanges,
    (operators, may_change): (&Operators, bool),
    plan: &mut Plan,
) -> Result<(), Error> {
    let is_other = |change: &&Change| !agents::is_about_agent(change) && !secrets::is_about_secret(change);
    let lost: Vec<&Change> = changes.lost.iter().filter(is_other).collect();
    let later: Vec<&Change> = changes.later.iter().filter(is_other).collect();
    let mut serials = Vec::new();
    let last_changes: BTreeMap<_, &Change> = lost.iter().map(|change| (topic(change), *change)).collect();
    let later_topics: BTreeSet<_> = later.iter().map(|change| topic(change)).collect();
    let is_removed_since = |change: &Change| {
        later.iter().any(|other| {
            matches!(other.effect(), Effect::AudienceRemoved(_) | Effect::IssuerRemoved(_))
                && other.subject == change.subject
        })
    };
    for change in &lost {
        let sequel = Sequel {
            is_superseded: last_changes.get(&topic(change)) != Some(change),
            is_changed_since: later_topics.contains(&topic(change)),
        };
        let ends_removed = last_changes
            .get(&topic(change))
            .is_some_and(|last| last.action == "removeAudience");
        match change.effect() {
            // It gets a step of its own.
            _ if changes.overridden.contains(change) => {}
            Effect::OperatorsSet(_) if sequel.is_superseded => plan.report(
                change,
                "a later list has replaced this one, so repeat it only if it replaced an operator's key",
            ),
            // Entries do not show keys, so an equal change may have replaced another operator's.
            Effect::OperatorsSet(_) if later.iter().any(|other| is_same(change, other)) => plan.report(
                change,
                "check that the later change was the same, and replaced the same operator's key",
            ),
            Effect::PoliciesApplied => plan.report(
                change,
                "permissions that it removed are back until you apply your current policies: symbolon policy apply",
            ),
            Effect::OperatorsSet(_) => plan.report(change, "repeat it, even if it only replaced an operator's key"),
            Effect::IssuerRemoved(_) if sequel.is_superseded && sequel.is_changed_since && !is_removed_since(change) => {
                plan.report(change, "permits for the ids of its former jobs may apply again, so remove the issuer, and add it again")
            }
            Effect::IssuerRemoved(name) => {
                let issuers = client.issuers().await?.issuers.into_iter();
                let issuers: Vec<_> = issuers.filter_map(|issuer| issuer.set).collect();
                let issuer = issuers.iter().find(|issuer| issuer.name == name);
                if let Some(issuer) = issuer.filter(|_| !changes.may_mix_histories) {
                    repeat_further_removal(change, (&lost, issuer), plan);
                }
                if issuer.is_none() && (may_change || !sequel.is_superseded) && !sequel.is_changed_since {
                    reserve_issuer_name((change, name), (&lost, &issuers), may_change, plan);
                }
                let removal = issuer.map(|issuer| Payload::RemoveIssuer(v1::RemoveIssuer { id: issuer.id.clone() }));
                add_removal(change, removal, (sequel, may_change), plan);
            }
            Effect::AudienceRemoved(_) if sequel.is_superseded && sequel.is_changed_since && !is_removed_since(change) => {
                plan.report(change, "the approvals and consents that it ended are back, so remove the audience, and add it again")
            }
            Effect::AudienceRemoved(name) => {
                let removal = audience_removal(client, name).await?;
                add_removal(change, removal, (sequel, may_change), plan);
            }
            Effect::CertificateRevoked(serial) => serials.push((*change, serial)),
            _ if change.action == "writeMetadata" => {
                // Entries do not show what was set, so a later change may be unrelated.
                if !secrets::is_rotation_record(&change.subject) {
                    let step = match sequel.is_changed_since {
                        true => "unless the later change of its metadata has repeated it, do so",
                        false => "repeat it (if the secret is missing, right after you store it)",
                    };
                    let reason = "metadata may restrict how a key is used, and versions that a lower --max-versions destroyed are back";
                    plan.report(change, &format!("{step}, because {reason}: symbolon metadata set"));
                }
            }
            _ if change.action == "refuse" => plan.report(
                change,
                "approvals for this agent count again, also any of its author's that it had cancelled. The author must repeat \
                 it with the remaining --for, or with --for 1m if it has ended: symbolon approve --refuse. If they cannot, \
                 suspend the agent from those paths until the refusal and those approvals end",
            ),
            _ if change.action == "withdraw" => plan.report(
                change,
                "an approval for this agent may be active again; its approver must withdraw it (symbolon approve \
                 --withdraw, which also lifts that approver's refusals, so repeat those), or suspend the agent until it ends",
            ),
            _ if BOOKKEEPING_ACTIONS.contains(&change.action.as_str()) => {}
            _ if change.action == "blockIds" => plan.report(
                change,
                "what the old cluster had revoked can be registered here, until you repeat the import",
            ),
            _ if change.action == "approve" => {
                plan.report(change, "if it replaced a longer approval, that one is back (symbolon approve --withdraw, \
                 which also lifts that approver's refusals); otherwise the agent \
                 asks again")
            }
            _ if change.action == "setAudience" && sequel.is_superseded && !ends_removed && !is_removed_since(change) => plan.report(
                change,
                "it may have ended approvals and consents that are back now, so remove the audience before you repeat its last change",
            ),
            _ if ["setIssuer", "setAudience"].contains(&change.action.as_str()) => match sequel {
                Sequel {
                    is_superseded: true, ..
                } => {}
                Sequel {
                    is_changed_since: true, ..
                } => plan.report(change, "check that it exists, and that its later change includes this"),
                _ => plan.report(change, "repeat it, because it may have replaced keys or limited access"),
            },
            _ if ["dealSigningKey", "dealCaKey"].contains(&change.action.as_str()) => {
                let commands = match change.action == "dealCaKey" {
                    true => "those for the unknown certificates below, or without an earlier key, symbolon ca setup; afterwards repeat each lost symbolon lease add that trusts this CA",
                    false => "symbolon token rekey --leaked, or without an earlier key, symbolon token setup",
                };
                let situation = match later.iter().any(|other| other.action == change.action) {
                    true => "a key was created since; check that one of these commands created it",
                    false => "that key is gone, and any that it replaced is back",
                };
                plan.report(change, &format!("{situation}: {commands}"));
            }
            _ => plan.report(change, "repeat it if it is still needed"),
        }
    }

    for change in last_changes.values().filter(|change| change.issuer_url().is_some()) {
        plan.reminders.push(format!(
            "if {} must be added again, use its former provider and any --keys, because the provider oidc does not exclude \
             outside contributors. If an earlier build or an import had added it, or it was ever removed, its jobs may get other \
             ids; then first rewrite each forbid that names a job's id, so that it tests the job's claims",
            change.subject
        ));
    }
    advise_on_operators((&lost, &later), &changes.parallel, operators, plan);
    advise_on_unknown_certificates(client, changes, plan).await?;
    match serials.is_empty() {
        true => Ok(()),
        false => plan_certificates(client, &serials, changes.is_certain, plan).await,
    }
}

/// No revocation list can name a certificate whose record is lost, even if its holder is removed.
async fn advise_on_unknown_certificates(client: &Client, changes: &LostChanges, plan: &mut Plan) -> Result<(), Error> {
    let authority = match client.ca().await {
        Err(error) if error.is_unknown_request() => None,
        result => result?.authority,
    };
    if let Some(key) = authority.as_ref().and_then(|authority| authority.signing_key()) {
        let has_lost_chain = changes.lost.iter().rev().find_map(Change::leaves_ca_chain) == Some(true);
        let commands = match key.chain.is_empty() && !has_lost_chain {
            true if changes.is_from_frozen_node => {
                "switch to any key that is waiting, add one with symbolon ca rekey, give its root to every verifier, and then symbolon ca rekey --now --drop-old"
            }
            true => "symbolon ca rekey --leaked",
            false => {
                "switch to any key that is waiting, add one with symbolon ca rekey and symbolon ca chain, and then symbolon ca rekey --now --drop-old"
            }
        };
        let is_rekeyed = changes.later.iter().any(|change| change.action == "dealCaKey");
        let condition = if is_rekeyed {
            ", unless you have done this since"
        } else {
            ""
        };
        plan.advise(
            CERTS_FOLDER,
            format!("certificates from the lost time are unknown, and nothing revokes them{condition}: {commands}"),
        );
        advise_on_ended_suspensions(&client.certificates(false).await?, changes, plan);
    }
    Ok(())
}

/// Returns whether a suspension from `path`, which is empty for everything, can revoke certificates.
fn covers_certificates(path: &str) -> bool {
    path.is_empty() || path.split('/').next() == Some(CERTS_FOLDER)
}

/// A suspension revokes certificates permanently, even if it is lifted or ends.
fn advise_on_ended_suspensions(certificates: &[v1::CertificateRecord], changes: &LostChanges, plan: &mut Plan) {
    let may_revoke = |change: &&Change| matches!(change.effect(), Effect::AgentSuspended(suspension) if covers_certificates(&suspension.path));
    for change in changes.lost.iter().filter(may_revoke) {
        let is_back = |certificate: &v1::CertificateRecord| {
            certificate.holder_name == change.subject
                && certificate.revoked_ms == 0
                && certificate.start_s <= change.log_time_ms / 1000
        };
        let is_repeated = plan.revocations.iter().any(|revocation| {
            revocation.subject == change.subject && ["suspend", "remove"].contains(&revocation.action.as_str())
        });
        if !is_repeated && certificates.iter().any(is_back) {
            plan.report(
                change,
                "any certificates that it revoked are valid again: symbolon cert revoke",
            );
        }
    }
}

fn is_same(first: &Change, second: &Change) -> bool {
    (&first.action, &first.subject, &first.details) == (&second.action, &second.subject, &second.details)
}

/// What has followed a lost change of the same topic.
#[derive(Clone, Copy)]
struct Sequel {
    /// Whether another lost change has.
    is_superseded: bool,
    /// Whether a change since the loss has. That was a decision of the operators.
    is_changed_since: bool,
}

/// Returns what a change is about. A secret may have the same path as an issuer or an audience.
fn topic(change: &Change) -> (bool, &str) {
    (change.action == "writeMetadata", &change.subject)
}

fn advise_on_operators(
    (lost, later): (&[&Change], &[&Change]),
    parallel: &[Change],
    operators: &Operators,
    plan: &mut Plan,
) {
    fn lists<'a>(changes: &[&'a Change]) -> Vec<Option<Vec<&'a str>>> {
        let list = |change: &&'a Change| match change.effect() {
            Effect::OperatorsSet(names) => Some(names),
            _ => None,
        };
        changes.iter().filter_map(list).collect()
    }
    if !lists(lost).is_empty() {
        let advice = format!(
            "the required signatures are now {} for policies and {} for identities, and the logs do not show whether a lost \
             change had raised them: --policy-signatures, --identity-signatures",
            operators.policy_signatures, operators.identity_signatures
        );
        plan.advise("operators", advice);
    }
    let (Some(Some(wanted)), later_lists) = (lists(lost).pop(), lists(later)) else {
        return;
    };
    for name in operators.list.iter().map(|operator| operator.name.as_str()) {
        let is_added_since = later_lists.iter().flatten().any(|names| !names.contains(&name));
        if !wanted.contains(&name) && !is_added_since {
            // An entry shows only the new list, so the first one does not show whom it has added.
            let finding = match later_lists.is_empty() && parallel.iter().all(|change| change.action != "setOperators")
            {
                true => "this operator was removed, and is back",
                false => {
                    "the lost list of operators lacks this one, who was removed unless you have added them only here"
                }
            };
            plan.advise(name, format!("{finding}: symbolon operator remove {name}"));
        }
    }
}

fn add_removal(change: &Change, removal: Option<Payload>, (sequel, may_change): (Sequel, bool), plan: &mut Plan) {
    if removal.is_some() && plan.revocations.iter().any(|planned| planned.subject == change.subject) {
        return;
    }
    match (removal, sequel.is_changed_since) {
        (Some(payload), false) if may_change => {
            plan.revocations
                .push(Revocation::command(&change.subject, "remove", payload))
        }
        (Some(_), false) => plan.report(change, "it exists again, so remove it"),
        _ if sequel.is_superseded => {}
        (Some(_), true) => plan.report(
            change,
            "it was changed or added since; unless that was meant to keep it, remove it",
        ),
        (None, false) => plan.report(
            change,
            "it does not exist now, so do not add it again from your own records",
        ),
        (None, true) => {}
    }
}

/// Handles an `issuer` that was added again after the planned removal. Its next id depends on the number of its removals.
fn repeat_further_removal(removal: &Change, (lost, issuer): (&[&Change], &v1::SetIssuer), plan: &mut Plan) {
    let addition = lost
        .iter()
        .rfind(|change| change.subject == removal.subject && **change < removal);
    if addition.and_then(|change| change.issuer_url()) == Some(&issuer.url)
        && plan
            .revocations
            .iter()
            .any(|planned| planned.subject == removal.subject)
    {
        plan.revocations
            .push(Revocation::reserve_issuer(&issuer.name, &issuer.url));
    }
}

/// Handles an issuer whose addition and `removal` are both lost. Permits for its jobs outlast it.
fn reserve_issuer_name(
    (removal, name): (&Change, &str),
    (lost, issuers): (&[&Change], &[v1::SetIssuer]),
    may_change: bool,
    plan: &mut Plan,
) {
    let mut changes = lost.iter().filter(|change| change.subject == removal.subject);
    match changes.find_map(|change| change.issuer_url()) {
        Some(url) if may_change && issuers.iter().all(|issuer| issuer.url != url) => {
            plan.revocations.push(Revocation::reserve_issuer(name, url));
        }
        _ => plan.advise(
            &removal.subject,
            "another provider could take this name, so remove the permits for its jobs from your policy files",
        ),
    }
}

async fn audience_removal(client: &Client, name: &str) -> Result<Option<Payload>, Error> {
    let audiences = client.authorities().await?.audiences.unwrap_or_default().audiences;
    let has_name = |stored: &v1::StoredAudience| stored.audience.as_ref().is_some_and(|audience| audience.name == name);
    Ok(audiences.into_iter().find(has_name).map(|stored| {
        Payload::SetAudience(v1::SetAudience {
            audience: Some(v1::Audience {
                name: name.to_owned(),
                ..v1::Audience::default()
            }),
            previous: stored.revision,
            remove: true,
        })
    }))
}

async fn plan_certificates(
    client: &Client,
    serials: &[(&Change, Vec<u8>)],
    is_certain: bool,
    plan: &mut Plan,
) -> Result<(), Error> {
    let certificates = client.certificates(false).await?;
    let mut unknown_count = 0;
    for (change, serial) in serials {
        match certificates.iter().find(|certificate| certificate.serial == *serial) {
            Some(certificate) if certificate.revoked_ms != 0 => {}
            Some(certificate) if is_certain => {
                let payload = Payload::RevokeCertificate(v1::RevokeCertificate {
                    holder: certificate.holder.clone(),
                    serial: certificate.serial.clone(),
                });
                let action = format!("revoke certificate {}", hex::encode(serial));
                plan.revocations
                    .push(Revocation::command(&certificate.holder_name, action, payload));
            }
            Some(_) => plan.report(change, "revoke it again: symbolon cert revoke"),
            None => unknown_count += 1,
        }
    }
    // Holders revoke each certificate that they replace, so there may be thousands.
    if unknown_count > 0 {
        let certificates = format_count(unknown_count, "revoked certificate", "revoked certificates");
        plan.advise(
            CERTS_FOLDER,
            format!(
                "the cluster no longer knows {certificates}, so only replacing the CA's key or their expiry ends them"
            ),
        );
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_suspension_from_a_secret_revokes_no_certificate() {
        let paths = ["", "certs", "certs/hosts/db.example", "certs-old", "prod/payroll"];
        assert_eq!(paths.map(covers_certificates), [true, true, true, false, false]);
    }
}
