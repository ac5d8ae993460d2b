//! Selects the audit entries that a search asks for.

use symbolon_client::Error;
use symbolon_policy::Action;
use symbolon_settings::errors::usage;
use symbolon_wire::v1::AuditLeaf;

/// The actions that appear in audit logs but are not policy actions.
const OTHER_ACTIONS: [&str; 30] = [
    "installSnapshot",
    "changeNodes",
    "refuse",
    "withdraw",
    "logIn",
    "unseal",
    "applyPolicies",
    "registerAgent",
    "changeAgent",
    "suspendAgent",
    "removeAgent",
    "blockIds",
    "inviteAgent",
    "joinAgent",
    "setIssuer",
    "removeIssuer",
    "dealSigningKey",
    "setSigningKeys",
    "setAudience",
    "removeAudience",
    "dealCaKey",
    "setCaKeys",
    "revokeCertificate",
    "signCrl",
    "setOperators",
    "override",
    "stopWaiting",
    "loseNode",
    "recordGap",
    "confirmRestore",
];

/// Returns the name of every action that audit logs contain.
pub fn action_names() -> impl Iterator<Item = &'static str> {
    Action::ALL.map(Action::name).into_iter().chain(OTHER_ACTIONS)
}

/// The conditions of a search, apart from its time range. An entry must meet all of them.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Filter {
    /// The path of a secret or folder.
    pub path: Option<String>,
    /// Whether `path` matches only itself, and not the secrets below it.
    pub is_exact_path: bool,
    /// The SPIFFE ID, short name or id of the principal that made the request, or that was changed.
    pub agent: Option<String>,
    /// The actions to match. If there are none, all actions match.
    pub actions: Vec<String>,
    /// Whether to match only allowed requests, or only the others.
    pub allowed: Option<bool>,
    /// Text that the stated purpose must contain.
    pub purpose: Option<String>,
}

impl Filter {
    /// Rejects an action that does not exist, because a misspelled one would silently match nothing.
    pub fn check(&self) -> Result<(), Error> {
        let is_unknown = |action: &&String| action_names().all(|name| name != *action);
        match self.actions.iter().find(is_unknown) {
            None => Ok(()),
            Some(unknown) => {
                let names = action_names().collect::<Vec<_>>().join(", ");
                let message = format!("unknown action {}", unknown.escape_debug());
                Err(usage(message).because(format!("valid actions: {names}")))
            }
        }
    }

    /// Returns whether an audit entry meets all conditions.
    #[must_use]
    pub fn matches(&self, leaf: &AuditLeaf) -> bool {
        self.path.as_deref().is_none_or(|path| self.matches_path(path, leaf))
            && self.agent.as_deref().is_none_or(|agent| matches_agent(agent, leaf))
            && self.allowed.is_none_or(|allowed| allowed == leaf.allowed)
            && self.purpose.as_deref().is_none_or(|text| leaf.purpose.contains(text))
            && (self.actions.is_empty() || self.actions.contains(&leaf.action))
    }

    fn matches_path(&self, path: &str, leaf: &AuditLeaf) -> bool {
        let path = path.trim_end_matches('/');
        let is_inside = |rest: &str| !self.is_exact_path && (path.is_empty() || rest.starts_with('/'));
        let rest = leaf.resource.strip_prefix(path);
        rest.is_some_and(|rest| rest.is_empty() || is_inside(rest))
    }
}

fn matches_agent(agent: &str, leaf: &AuditLeaf) -> bool {
    let has_name = |name: &str| name == agent || name.rsplit('/').next() == Some(agent);
    let changes_agent = leaf.resource.starts_with("spiffe://") && has_name(&leaf.resource);
    let has_id = || agent.len() == 2 * leaf.principal.len() && hex::encode(&leaf.principal) == agent;
    has_name(&leaf.principal_name) || changes_agent || has_id()
}
