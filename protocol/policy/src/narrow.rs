//! Rewrites permits so that they grant only what was used.
//!
//! Only the actions and the folder in a permit's scope change, and only to subsets. Principals, conditions and comments
//! stay as their authors wrote them. The result therefore permits nothing new.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use cedar_policy::{ActionConstraint, EntityUid, Policy, PrincipalConstraint, ResourceConstraint};

use crate::attributes::Attribute;
use crate::compile::CheckedPolicy;
use crate::decision::{Effect, PolicyRef};
use crate::error::CompileError;
use crate::request::Action;
use crate::scan::{ScopeSpans, Statement, scope_spans, split_statements};
use crate::schema::EntityKind;
use crate::set::{PolicySet, Source};

/// The actions of which every use leaves an audit entry. For example, a listing checks `readMetadata` for each name
/// without one, so the logs cannot show that this action is unused.
pub const NARROWED_ACTIONS: [Action; 7] = [
    Action::Read,
    Action::Write,
    Action::WriteMetadata,
    Action::Delete,
    Action::Undelete,
    Action::Destroy,
    Action::Issue,
];

/// What each permit was used for. Its size depends on the number of policies, not of requests.
#[derive(Debug, Clone, Default)]
pub struct Usage {
    /// For each policy id and action, the deepest folder that contains all used secrets.
    folders: BTreeMap<String, BTreeMap<Action, String>>,
}

impl Usage {
    /// Records that the permit with this id may have allowed an action on the secret at `path`.
    pub fn add(&mut self, policy_id: &str, action: Action, path: &str) {
        let folder = path.rsplit_once('/').map_or("", |(folder, _)| folder);
        let folders = self.folders.entry(policy_id.to_owned()).or_default();
        let known = folders.entry(action).or_insert_with(|| folder.to_owned());
        *known = common_folder(known, folder);
    }
}

fn common_folder(first: &str, second: &str) -> String {
    let pairs = first.split('/').zip(second.split('/'));
    let common: Vec<&str> = pairs.take_while(|(a, b)| a == b).map(|(a, _)| a).collect();
    common.join("/")
}

/// How one permit was narrowed.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Narrowing {
    /// The permit.
    pub policy: PolicyRef,
    /// The actions that it no longer grants.
    pub unused_actions: Vec<Action>,
    /// The actions that it now grants only in `folder`.
    pub moved_actions: Vec<Action>,
    /// The new folder, if that is narrower than the permit's scope.
    pub folder: Option<String>,
}

/// Narrower policies.
#[derive(Debug, Clone)]
pub struct Proposal {
    /// All policy files, changed or not.
    pub sources: Vec<Source>,
    /// The changes.
    pub narrowings: Vec<Narrowing>,
}

/// Returns policies that grant no more than `sources`, and still everything in `usage`. It leaves alone the permits for
/// operators, and those with an alert or a condition on approvals, because emergency access is rightly unused.
///
/// # Errors
/// [`CompileError`] if `sources` are invalid, or if the proposal would exceed a limit.
pub fn narrow(sources: &[Source], usage: &Usage) -> Result<Proposal, CompileError> {
    let set = PolicySet::compile(sources)?;
    let ids: BTreeSet<&str> = set.policies().map(|policy| &*policy.id).collect();
    let mut proposal = Proposal {
        sources: sources.to_vec(),
        narrowings: Vec::new(),
    };
    for (source, proposed) in sources.iter().zip(&mut proposal.sources) {
        let policies = (0..).map_while(|number| set.policy_by_number(number));
        let policies = policies.filter(|policy| *policy.reference.file == *source.name);
        // The text has just been compiled, so it can be split.
        let statements = split_statements(&source.text).unwrap_or_default();
        let mut edits = Vec::new();
        for (policy, statement) in policies.zip(statements) {
            if let Some(plan) = Plan::new(policy, usage)
                && let Some(text) = plan.rewrite(statement, &ids)
            {
                edits.push((statement.start..statement.start + statement.text.len(), text));
                proposal.narrowings.push(plan.narrowing);
            }
        }
        for (range, text) in edits.into_iter().rev() {
            proposed.text.replace_range(range, &text);
        }
    }
    PolicySet::compile(&proposal.sources)?;
    Ok(proposal)
}

/// Returns whether a condition may contain arithmetic. A permit whose condition overflows denies the request, so
/// narrowing it could let another permit allow something new.
fn may_overflow(checked: &CheckedPolicy) -> bool {
    let text = checked.expression.to_string();
    [" + ", " - ", " * ", "-(", ".offset(", ".durationSince("]
        .iter()
        .any(|operator| text.contains(operator))
}

/// The new form of one permit.
struct Plan {
    narrowing: Narrowing,
    /// The actions that keep the permit's original resources.
    kept_actions: Vec<Action>,
}

impl Plan {
    fn new(checked: &CheckedPolicy, usage: &Usage) -> Option<Self> {
        let is_exempt = checked.reference.effect == Effect::Forbid
            || checked.alert.is_some()
            || checked.used_attributes.contains(Attribute::Approvals)
            || is_for_operators(&checked.policy)
            || may_overflow(checked);
        if is_exempt {
            return None;
        }
        let used = usage.folders.get(&*checked.reference.id);
        let folder_of = |action: &Action| used.and_then(|folders| folders.get(action));
        let is_unused = |action: &Action| NARROWED_ACTIONS.contains(action) && folder_of(action).is_none();
        let (unused_actions, remaining): (Vec<_>, Vec<_>) = granted_actions(&checked.policy).partition(is_unused);
        // A certificate needs `issue` for each of its hosts, and its entry names only one path.
        let is_movable = |action: &Action| NARROWED_ACTIONS.contains(action) && *action != Action::Issue;
        let used_folders = remaining
            .iter()
            .filter(|action| is_movable(action))
            .filter_map(folder_of);
        let folder = used_folders
            .cloned()
            .reduce(|first, second| common_folder(&first, &second));
        let folder = folder.filter(|folder| is_narrower(folder, &checked.policy));
        let (moved_actions, kept_actions) = remaining
            .into_iter()
            .partition(|action| folder.is_some() && is_movable(action));
        (folder.is_some() || !unused_actions.is_empty()).then(|| Self {
            narrowing: Narrowing {
                policy: checked.reference.clone(),
                unused_actions,
                moved_actions,
                folder,
            },
            kept_actions,
        })
    }

    /// Returns the text that replaces the permit's statement: no, one or two statements. It returns `None` if Cedar would
    /// reject them, for example because the condition could never hold for the remaining actions.
    fn rewrite(&self, statement: Statement<'_>, ids: &BTreeSet<&str>) -> Option<String> {
        let ScopeSpans {
            effect,
            action,
            resource,
        } = scope_spans(statement.text)?;
        let with_scope = |actions: &[Action], folder: Option<&String>, start: usize| {
            let names: Vec<String> = actions
                .iter()
                .map(|action| format!("Action::\"{}\"", action.name()))
                .collect();
            let part = |range: Range<usize>| statement.text.get(range).unwrap_or_default();
            let new_resource = folder.map(|folder| format!("resource in Folder::{folder:?}"));
            format!(
                "{}action in [{}]{}{}{}",
                part(start..action.start),
                names.join(", "),
                part(action.end..resource.start),
                new_resource.as_deref().unwrap_or(part(resource.clone())),
                part(resource.end..statement.text.len()),
            )
        };
        let Narrowing {
            policy,
            moved_actions,
            folder,
            ..
        } = &self.narrowing;
        let text = match (moved_actions.is_empty(), self.kept_actions.is_empty()) {
            (true, true) => return Some(String::new()),
            (true, false) => with_scope(&self.kept_actions, None, 0),
            (false, true) => with_scope(moved_actions, folder.as_ref(), 0),
            (false, false) => {
                let mut id = format!("{}-rest", policy.id);
                while ids.contains(id.as_str()) {
                    id.push('2');
                }
                let (moved, kept) = (
                    with_scope(moved_actions, folder.as_ref(), 0),
                    with_scope(&self.kept_actions, None, effect),
                );
                format!("{moved}\n@id({id:?})\n{kept}")
            }
        };
        let source = Source {
            name: "narrowed.cedar".to_owned(),
            text,
        };
        PolicySet::compile(std::slice::from_ref(&source))
            .ok()
            .map(|_| source.text)
    }
}

pub(crate) fn kind_of(uid: &EntityUid) -> Option<EntityKind> {
    EntityKind::from_type_name(uid.type_name())
}

/// Operators can grant themselves any permission, so narrowing theirs would protect nothing.
pub(crate) fn is_for_operators(policy: &Policy) -> bool {
    match policy.principal_constraint() {
        PrincipalConstraint::Any => false,
        PrincipalConstraint::Is(name) | PrincipalConstraint::IsIn(name, _) => {
            EntityKind::from_type_name(&name) == Some(EntityKind::Operator)
        }
        PrincipalConstraint::Eq(uid) | PrincipalConstraint::In(uid) => {
            kind_of(&uid) == Some(EntityKind::Operator) || uid.id().unescaped() == "operators"
        }
    }
}

/// Returns the actions that a permit grants.
pub(crate) fn granted_actions(policy: &Policy) -> impl Iterator<Item = Action> {
    let named: Option<Vec<EntityUid>> = match policy.action_constraint() {
        ActionConstraint::Any => None,
        ActionConstraint::Eq(uid) => Some(vec![uid]),
        ActionConstraint::In(uids) => Some(uids),
    };
    let principal_kind = match policy.principal_constraint() {
        PrincipalConstraint::Eq(uid) => kind_of(&uid),
        PrincipalConstraint::Is(name) | PrincipalConstraint::IsIn(name, _) => EntityKind::from_type_name(&name),
        PrincipalConstraint::Any | PrincipalConstraint::In(_) => None,
    };
    let resource_kinds = match policy.resource_constraint() {
        ResourceConstraint::Any => EntityKind::ALL.to_vec(),
        ResourceConstraint::Eq(uid) => Vec::from_iter(kind_of(&uid)),
        ResourceConstraint::Is(name) | ResourceConstraint::IsIn(name, _) => {
            Vec::from_iter(EntityKind::from_type_name(&name))
        }
        ResourceConstraint::In(uid) => kind_of(&uid)
            .into_iter()
            .chain([EntityKind::Secret, EntityKind::Folder])
            .collect(),
    };
    let principal_kind = principal_kind.unwrap_or(EntityKind::Person);
    Action::ALL.into_iter().filter(move |action| match &named {
        Some(uids) => uids.iter().any(|uid| uid.id().unescaped() == action.name()),
        // A person can perform every action that another kind of principal can.
        None => {
            *action != Action::Risk
                && !action.must_be_named()
                && resource_kinds
                    .iter()
                    .any(|kind| action.is_valid_for(principal_kind, *kind))
        }
    })
}

/// Returns whether the secrets in `folder` are a proper part of those in a policy's scope.
fn is_narrower(folder: &str, policy: &Policy) -> bool {
    let is_inside = |uid: &EntityUid| match kind_of(uid) {
        Some(EntityKind::Tenant) => uid.id().unescaped() == "default",
        Some(EntityKind::Folder) => folder
            .strip_prefix(uid.id().unescaped())
            .is_some_and(|rest| rest.starts_with('/')),
        _ => false,
    };
    let is_secret = |name| EntityKind::from_type_name(name) == Some(EntityKind::Secret);
    !folder.is_empty()
        && match &policy.resource_constraint() {
            ResourceConstraint::Any => true,
            ResourceConstraint::Is(name) => is_secret(name),
            ResourceConstraint::In(uid) => is_inside(uid),
            ResourceConstraint::IsIn(name, uid) => is_secret(name) && is_inside(uid),
            ResourceConstraint::Eq(_) => false,
        }
}
