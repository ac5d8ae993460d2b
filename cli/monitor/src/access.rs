//! Works out what the active policies allow: what a principal may do, and who may access a secret.

use std::collections::{BTreeMap, BTreeSet};

use symbolon_cli_common::times::format_timestamp;
use symbolon_client::Error;
use symbolon_policy::{Action, Effect, PolicyRef, PolicySet, Principal, PrincipalKind, Resource, Rule, Source};
use symbolon_wire::ids::PrincipalKind as Wire;
use symbolon_wire::{Code, v1};

/// The tenant's name in policies.
pub const TENANT: &str = "default";

/// Compiles the active policies from a node's reply.
pub fn compile_active(current: &v1::PoliciesReply) -> Result<PolicySet, Error> {
    let sources = current.sources.iter().map(|source| Source {
        name: source.name.clone(),
        text: source.text.clone(),
    });
    compile(&sources.collect::<Vec<_>>())
}

/// Compiles policy sources, and converts the compiler's messages into a CLI error.
pub fn compile(sources: &[Source]) -> Result<PolicySet, Error> {
    PolicySet::compile(sources).map_err(|error| {
        let text = error.to_string();
        let mut lines = text.lines();
        let first = Error::new(Code::BadPolicy, lines.next().unwrap_or("the policies cannot be used"));
        let error = lines.fold(first, |error, line| error.because(line.trim()));
        match sources
            .iter()
            .any(|source| source.text.contains(['“', '”', '„', '‘', '’']))
        {
            true => error.because("the text contains typographic (curly) quotes; names need straight quotes (\")"),
            false => error,
        }
    })
}

/// Calls `render` for each principal and each group of jobs that may perform the action on a secret, and collects the
/// results. Those whose permits have all expired at `now_ms` are included, and marked in their verdicts.
pub fn map_allowed<T>(
    set: &PolicySet,
    principals: &[v1::Principal],
    (action, path): (Action, &str),
    now_ms: u64,
    render: impl Fn(&str, Option<&v1::Principal>, Verdict<'_>) -> T,
) -> Result<Vec<T>, Error> {
    let resource = Resource::Secret { tenant: TENANT, path };
    let mut results = Vec::new();
    for principal in principals {
        let rules = applicable_rules(set, principal, action, Some(resource))?;
        results.extend(verdict(&rules, now_ms).map(|verdict| render(&principal.name, Some(principal), verdict)));
    }
    for group in job_groups(set) {
        let rules = rules_of_job(set, &group, action, Some(resource))?;
        results.extend(verdict(&rules, now_ms).map(|verdict| render(&group, None, verdict)));
    }
    Ok(results)
}

/// Returns the policy rules that apply when a principal performs an action, on one resource or on any.
pub fn applicable_rules(
    set: &PolicySet,
    principal: &v1::Principal,
    action: Action,
    resource: Option<Resource<'_>>,
) -> Result<Vec<Rule>, Error> {
    let internal_error = |message: String| Error::new(Code::Internal, message);
    let kind = match Wire::from_number(principal.kind) {
        Some(Wire::Agent) => PrincipalKind::Agent,
        Some(Wire::Workload) => PrincipalKind::Workload,
        Some(Wire::Operator) => PrincipalKind::Operator,
        Some(Wire::Gateway) => PrincipalKind::Gateway,
        Some(Wire::Node) => PrincipalKind::Node,
        Some(Wire::Person) => PrincipalKind::Person,
        None => return Err(internal_error(format!("{} is of an unknown kind", principal.name))),
    };
    if action == Action::Approve && !matches!(kind, PrincipalKind::Person | PrincipalKind::Operator) {
        return Ok(Vec::new());
    }
    let id = principal.id.as_ref().try_into();
    let subject = Principal {
        kind,
        id: id.map_err(|_| internal_error(format!("{} has no valid id", principal.name)))?,
        name: &principal.name,
        groups: &principal.groups,
        owner: &principal.owner,
        purpose: &principal.purpose,
        claims: &[],
    };
    set.rules(subject, action, resource)
        .map_err(|error| Error::new(Code::BadPolicy, error.to_string()))
}

/// Returns each policy that applies to a principal, with the actions for which it does.
pub fn rules_with_actions(set: &PolicySet, principal: &v1::Principal) -> Result<Vec<(Rule, Vec<&'static str>)>, Error> {
    let mut by_position = BTreeMap::new();
    for action in Action::ALL.into_iter().filter(|action| *action != Action::Risk) {
        for rule in applicable_rules(set, principal, action, None)? {
            let position = (rule.policy.file.clone(), rule.policy.line, rule.policy.id.clone());
            let (_, actions) = by_position.entry(position).or_insert((rule, Vec::new()));
            actions.push(action.name());
        }
    }
    Ok(by_position.into_values().collect())
}

/// Returns the groups of OIDC jobs that policies name. Each is written as `PLATFORM:CLAIM=VALUE`, and stands for the
/// jobs of one identity provider that have this claim.
pub(crate) fn job_groups(set: &PolicySet) -> BTreeSet<String> {
    let groups = set.names().filter(|name| name.kind == "Group" && name.id.contains(':'));
    groups.map(|name| name.id).collect()
}

/// Returns the policy rules that apply when a job in `group` performs an action on a resource.
pub(crate) fn rules_of_job(
    set: &PolicySet,
    group: &str,
    action: Action,
    resource: Option<Resource<'_>>,
) -> Result<Vec<Rule>, Error> {
    let subject = Principal {
        kind: PrincipalKind::Job,
        id: &Principal::ANY_ID,
        name: group,
        groups: &[group.to_owned()],
        owner: "",
        purpose: "",
        claims: &[],
    };
    // Jobs have no other actions.
    match action {
        Action::Read | Action::List | Action::ReadMetadata | Action::Issue => set
            .rules(subject, action, resource)
            .map_err(|error| Error::new(Code::BadPolicy, error.to_string())),
        _ => Ok(Vec::new()),
    }
}

/// Returns `"suspended"` or `"expired"` if nodes deny all of the principal's requests for `path` for that reason, and
/// `None` otherwise.
pub fn blocking_state(principal: &v1::Principal, path: &str, now_ms: u64) -> Option<&'static str> {
    match principal.suspended || principal.suspensions.iter().any(|suspension| suspension.covers(path)) {
        true => Some("suspended"),
        false => is_expired(principal, now_ms).then_some("expired"),
    }
}

/// Returns whether a principal's registration has expired.
pub fn is_expired(principal: &v1::Principal, now_ms: u64) -> bool {
    principal.expires_ms != 0 && principal.expires_ms <= now_ms
}

/// Describes the condition under which a rule applies. The description is empty if the rule always applies.
pub fn describe_condition(rule: &Rule, set: &PolicySet, now_ms: u64) -> String {
    if let Some(expiry_ms) = rule.expiry_ms.filter(|_| rule.is_expired(now_ms)) {
        return format!("expired at {}", format_timestamp(expiry_ms));
    }
    match (&rule.policy.note, rule.conditional) {
        (Some(note), _) => note.to_string(),
        (None, true) if set.asking_for_approvals().any(|policy| *policy == rule.policy) => {
            "depends on approvals".to_owned()
        }
        (None, true) => "if its condition holds".to_owned(),
        (None, false) => String::new(),
    }
}

/// The finding that a principal may perform an action, either always or under conditions, or that it once could.
pub struct Verdict<'a> {
    /// Whether all permits have expired, so that the principal no longer has this access.
    pub is_expired: bool,
    /// Whether the access depends on the request, for example on its time or on an approval.
    pub is_conditional_access: bool,
    /// The policies that permit the action. Expired ones are listed only if there is no other.
    pub permits: Vec<&'a PolicyRef>,
    /// The policies that may forbid the action, depending on their conditions.
    pub forbids: Vec<&'a PolicyRef>,
}

/// Combines the `permit` and `forbid` policies that apply to one principal and action into a verdict. Returns `None` if
/// the principal may never perform the action.
fn verdict(rules: &[Rule], now_ms: u64) -> Option<Verdict<'_>> {
    let (mut permits, mut forbids): (Vec<&Rule>, Vec<&Rule>) =
        rules.iter().partition(|rule| rule.policy.effect == Effect::Permit);
    if permits.is_empty() || forbids.iter().any(|rule| !rule.conditional) {
        return None;
    }
    let is_expired = permits.iter().all(|rule| rule.is_expired(now_ms));
    permits.retain(|rule| is_expired || !rule.is_expired(now_ms));
    forbids.retain(|rule| !rule.is_expired(now_ms));
    Some(Verdict {
        is_expired,
        is_conditional_access: !forbids.is_empty() || permits.iter().all(|rule| rule.conditional),
        permits: permits.iter().map(|rule| &rule.policy).collect(),
        forbids: forbids.iter().map(|rule| &rule.policy).collect(),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn who_may_read_a_secret_follows_from_scopes_and_conditions() {
        let text = r#"
            @id("billing") permit(principal in Group::"billing", action == Action::"read", resource in Folder::"prod/stripe");
            @id("owner") permit(principal, action == Action::"read", resource) when { principal.owner == "ada" };
            @id("hours") @note("by day") forbid(principal is Agent, action == Action::"read", resource in Folder::"prod")
                unless { context.localHour >= 7 };
            @id("root") forbid(principal, action == Action::"read", resource == Secret::"prod/root") unless { principal in Group::"admins" };
        "#;
        let source = Source {
            name: "x.cedar".into(),
            text: text.into(),
        };
        let set = PolicySet::compile(&[source]).unwrap();
        let is_conditional = |kind, groups: &[&str], owner: &str, path| {
            let principal = v1::Principal {
                id: vec![1; 16].into(),
                kind,
                name: "spiffe://acme/x".into(),
                owner: owner.into(),
                groups: groups.iter().map(|group| (*group).to_owned()).collect(),
                ..v1::Principal::default()
            };
            let resource = Resource::Secret { tenant: TENANT, path };
            let rules = applicable_rules(&set, &principal, Action::Read, Some(resource)).unwrap();
            verdict(&rules, 0).map(|verdict| verdict.is_conditional_access)
        };
        let (agent, workload) = (1, 2);
        assert_eq!(
            is_conditional(agent, &["billing"], "bob", "prod/stripe/key"),
            Some(true)
        );
        assert_eq!(
            is_conditional(workload, &["billing"], "bob", "prod/stripe/key"),
            Some(false)
        );
        assert_eq!(is_conditional(workload, &["billing"], "bob", "test/key"), None);
        assert_eq!(is_conditional(workload, &[], "ada", "test/key"), Some(false));
        assert_eq!(is_conditional(workload, &[], "ada", "prod/root"), None);
        assert_eq!(is_conditional(workload, &["admins"], "ada", "prod/root"), Some(false));
    }

    #[test]
    fn access_has_expired_only_if_no_permit_can_apply_again() {
        let is_expired = |conditions: &[&str], now_ms| {
            let permits = conditions
                .iter()
                .map(|condition| format!(r#"permit(principal in Group::"ci:repo=a", action, resource) {condition};"#));
            let source = Source {
                name: "x.cedar".into(),
                text: permits.collect(),
            };
            let resource = Resource::Secret {
                tenant: TENANT,
                path: "prod/key",
            };
            let rules = rules_of_job(&compile(&[source]).unwrap(), "ci:repo=a", Action::Read, Some(resource)).unwrap();
            verdict(&rules, now_ms).unwrap().is_expired
        };
        let until_1000 = "when { context.logHour > 3 && context.logTime < 1000 } when { context.logTime < 5000 }";
        assert!(!is_expired(&[until_1000], 999));
        assert!(is_expired(&[until_1000], 1000));
        for lasting in [
            "",
            "unless { context.logTime < 1000 }",
            "when { context.logHour > 3 || context.logTime < 1000 }",
            "when { context.logHour < 5 }",
            "when { 1000 < context.logTime }",
        ] {
            assert!(!is_expired(&[until_1000, lasting], 2000), "{lasting}");
        }
    }
}
