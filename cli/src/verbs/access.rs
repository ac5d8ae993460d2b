//! `access`: shows what an agent may access, or who may access a secret, according to the active policies.

use std::collections::BTreeSet;

use clap::Args;
use clap::builder::{PossibleValuesParser, TypedValueParser};
use symbolon_cli_common::failure::{DONE, Error, usage};
use symbolon_cli_common::output::{Record, say};
use symbolon_cli_common::progress::while_waiting;
use symbolon_cli_common::session::{connect, secret_path};
use symbolon_cli_common::settings::Settings;
use symbolon_cli_common::times::now_ms;
use symbolon_client::Client;
use symbolon_policy::{Action, Effect, PolicyRef, PolicySet, Principal, PrincipalKind, Resource, Rule};
use symbolon_wire::Code;
use symbolon_wire::ids::PrincipalKind as Wire;
use symbolon_wire::path::Path;
use symbolon_wire::v1;

use super::agent::{find_principal, is_expired};
use super::policy::compile_active;

/// The tenant's name in policies.
pub(super) const TENANT: &str = "default";

#[derive(Debug, Args)]
#[command(
    after_help = "Example:\n  symbolon access spiffe://acme/agent/billing-bot             # what may this agent read?\n  \
                  symbolon access --path prod/stripe/key                      # who may read this secret?\n  \
                  symbolon access --path prod/stripe/key --action write"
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

    let now_ms = now_ms()?;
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
            .map(|applicable| rule(applicable, &set))
            .collect();
        settings.output.list(&records, &empty_message)?;
        return Ok(DONE);
    };

    let records = map_allowed(&set, &principals, (access.action, path), |name, principal, verdict| {
        verdict_record(
            name,
            principal.and_then(|principal| blocking_state(principal, path, now_ms)),
            verdict,
        )
    })?;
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

/// Calls `render` for each principal and each group of jobs that may perform the action on a secret, and collects the
/// results.
fn map_allowed<T>(
    set: &PolicySet,
    principals: &[v1::Principal],
    (action, path): (Action, &str),
    render: impl Fn(&str, Option<&v1::Principal>, Verdict<'_>) -> T,
) -> Result<Vec<T>, Error> {
    let resource = Resource::Secret { tenant: TENANT, path };
    let mut results = Vec::new();
    for principal in principals {
        let rules = applicable_rules(set, principal, action, Some(resource))?;
        results.extend(verdict(&rules).map(|verdict| render(&principal.name, Some(principal), verdict)));
    }
    for group in job_groups(set) {
        let rules = rules_of_job(set, &group, action, resource)?;
        results.extend(verdict(&rules).map(|verdict| render(&group, None, verdict)));
    }
    Ok(results)
}

/// Returns everyone who may read a secret: the kind of principal (`None` for jobs), and the name with the locations of
/// the permitting policies.
pub(super) async fn readers(client: &Client, path: &str) -> Result<Vec<(Option<Wire>, String)>, Error> {
    let set = compile_active(&while_waiting("fetching policies", client.policies()).await?)?;
    let principals = while_waiting("fetching principals", client.principals())
        .await?
        .principals;
    map_allowed(&set, &principals, (Action::Read, path), |name, principal, verdict| {
        let locations = verdict
            .permits
            .iter()
            .map(|policy| format!("{}:{}", policy.file, policy.line));
        let kind = principal.and_then(|principal| Wire::from_number(principal.kind));
        (kind, format!("{name} ({})", Vec::from_iter(locations).join(", ")))
    })
}

/// Returns the policy rules that apply when a principal performs an action, on one resource or on any.
pub(super) fn applicable_rules(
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

/// Returns the groups of OIDC jobs that policies name. Each is written as `PLATFORM:CLAIM=VALUE`, and stands for the
/// jobs of one identity provider that have this claim.
fn job_groups(set: &PolicySet) -> BTreeSet<String> {
    let groups = set.names().filter(|name| name.kind == "Group" && name.id.contains(':'));
    groups.map(|name| name.id).collect()
}

/// Returns the policy rules that apply when a job in `group` performs an action on a resource.
fn rules_of_job(set: &PolicySet, group: &str, action: Action, resource: Resource<'_>) -> Result<Vec<Rule>, Error> {
    let subject = Principal {
        kind: PrincipalKind::Job,
        id: &[0; 16],
        name: group,
        groups: &[group.to_owned()],
        owner: "",
        purpose: "",
        claims: &[],
    };
    // Jobs have no other actions.
    match action {
        Action::Read | Action::List | Action::ReadMetadata | Action::Issue => set
            .rules(subject, action, Some(resource))
            .map_err(|error| Error::new(Code::BadPolicy, error.to_string())),
        _ => Ok(Vec::new()),
    }
}

/// Returns `"suspended"` or `"expired"` if nodes deny all of the principal's requests for `path` for that reason, and
/// `None` otherwise.
fn blocking_state(principal: &v1::Principal, path: &str, now_ms: u64) -> Option<&'static str> {
    match principal.suspended || principal.suspensions.iter().any(|suspension| suspension.covers(path)) {
        true => Some("suspended"),
        false => is_expired(principal, now_ms).then_some("expired"),
    }
}

/// Returns the output record for a policy rule.
fn rule(rule_record: &Rule, set: &PolicySet) -> Record {
    let condition = match (&rule_record.policy.note, rule_record.conditional) {
        (Some(note), _) => note.to_string(),
        (None, true) if set.asking_for_approvals().any(|policy| *policy == rule_record.policy) => {
            "depends on approvals".to_owned()
        }
        (None, true) => "if its condition holds".to_owned(),
        (None, false) => String::new(),
    };
    Record::new()
        .with("effect", rule_record.policy.effect.to_string())
        .with("resource", rule_record.resource.as_str())
        .with("condition", condition)
        .with("policy", rule_record.policy.id.as_ref())
        .with(
            "place",
            format!("{}:{}", rule_record.policy.file, rule_record.policy.line),
        )
}

/// The finding that a principal may perform an action, either always or under conditions.
struct Verdict<'a> {
    is_conditional_access: bool,
    /// The policies that permit the action.
    permits: Vec<&'a PolicyRef>,
    /// The policies that may forbid the action, depending on their conditions.
    forbids: Vec<&'a PolicyRef>,
}

/// Combines the `permit` and `forbid` policies that apply to one principal and action into a verdict. Returns `None` if
/// the principal may never perform the action.
fn verdict(rules: &[Rule]) -> Option<Verdict<'_>> {
    let (permits, forbids): (Vec<&Rule>, Vec<&Rule>) =
        rules.iter().partition(|rule| rule.policy.effect == Effect::Permit);
    if permits.is_empty() || forbids.iter().any(|rule| !rule.conditional) {
        return None;
    }
    Some(Verdict {
        is_conditional_access: !forbids.is_empty() || permits.iter().all(|rule| rule.conditional),
        permits: permits.iter().map(|rule| &rule.policy).collect(),
        forbids: forbids.iter().map(|rule| &rule.policy).collect(),
    })
}

/// Returns the output record for one access that the policies allow, with the policies that permit or may forbid it.
/// `blocked_reason`, if given, is shown instead of "yes" or "depends".
fn verdict_record(name: &str, blocked_reason: Option<&str>, verdict: Verdict<'_>) -> Record {
    let policy_names = |policies: Vec<&PolicyRef>| {
        let names = policies.iter().map(|policy| match &policy.note {
            Some(note) => format!("{} ({note})", policy.id),
            None => policy.id.to_string(),
        });
        names.collect::<Vec<_>>()
    };
    let access = if verdict.is_conditional_access {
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

#[cfg(test)]
mod tests {
    use super::*;
    use symbolon_policy::Source;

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
            verdict(&rules).map(|verdict| verdict.is_conditional_access)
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
}
