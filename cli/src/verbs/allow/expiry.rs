//! Warns if access will outlast the expiry that `allow` was given. Permits add up, so a shorter one ends nothing.

use std::collections::BTreeSet;

use symbolon_cli_common::failure::Error;
use symbolon_monitor::access::{TENANT, applicable_rules};
use symbolon_policy::{Action, Effect, PolicySet, Principal, PrincipalKind, Resource, Rule};
use symbolon_wire::Code;

use super::scope::{Scope, sample_paths};
use super::{Holder, Subject, format_utc_minute};

/// Names each permit in `others` that gives `subject` some of the same access after `expires_ms`.
pub(super) fn warnings(
    others: &PolicySet,
    subject: &Subject,
    (action, scopes): (Action, &[Scope]),
    expires_ms: u64,
) -> Result<BTreeSet<String>, Error> {
    let mut warnings = BTreeSet::new();
    for path in sample_paths(scopes, others) {
        let secret = Resource::Secret {
            tenant: TENANT,
            path: &path,
        };
        for rule in rules_for(subject, others, action, secret)? {
            if rule.policy.effect == Effect::Permit && !rule.is_expired(expires_ms) {
                let end = rule.expiry_ms.map_or("without an expiry".to_owned(), |end_ms| {
                    format!("until {}", format_utc_minute(end_ms))
                });
                warnings.insert(format!(
                    "{} may allow some of this for longer, {end}; to end that, change or remove the file: symbolon policy apply",
                    rule.policy.file
                ));
            }
        }
    }
    Ok(warnings)
}

fn rules_for(
    subject: &Subject,
    policies: &PolicySet,
    action: Action,
    secret: Resource<'_>,
) -> Result<Vec<Rule>, Error> {
    let groups = match &subject.holder {
        Holder::Agent(agent) => return applicable_rules(policies, agent, action, Some(secret)),
        Holder::Jobs { groups } => groups,
    };
    let job = Principal {
        kind: PrincipalKind::Job,
        id: &Principal::ANY_ID,
        name: &subject.display_name,
        groups,
        owner: "",
        purpose: "",
        claims: &[],
    };
    let rules = policies.rules(job, action, Some(secret));
    rules.map_err(|error| Error::new(Code::BadPolicy, error.to_string()))
}
