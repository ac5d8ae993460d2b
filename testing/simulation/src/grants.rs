//! The simulation's policies: simple enough for a checker to evaluate them without Cedar.

use std::collections::BTreeSet;
use symbolon_wire::v1;

/// Number of folders.
pub const FOLDERS: u8 = 2;
/// Number of secrets in each folder.
pub const SECRETS_PER_FOLDER: u8 = 2;

/// The name prefix of policy files that grant read access. The agent and the folder follow it.
const READ_POLICY_PREFIX: &str = "read-";
const POLICY_EXTENSION: &str = ".cedar";

/// Returns the name of an agent in policies.
pub(crate) fn agent_name(agent: u16) -> String {
    format!("spiffe://sim/agent/{agent}")
}

/// The identifier of one secret in the simulation.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct SecretRef {
    /// The number of the secret's folder.
    pub folder: u8,
    /// The secret's number within its folder.
    pub secret: u8,
}

impl SecretRef {
    /// Returns all secrets of the simulation.
    pub fn all() -> Vec<Self> {
        let in_folder = |folder| (0..SECRETS_PER_FOLDER).map(move |secret| Self { folder, secret });
        (0..FOLDERS).flat_map(in_folder).collect()
    }

    /// Returns the secret's path.
    #[must_use]
    pub fn path(self) -> String {
        format!("folder-{}/secret-{}", self.folder, self.secret)
    }
}

/// The read permissions, as pairs of an agent and a folder. Every registered agent may write everywhere.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Grants(BTreeSet<(u16, u8)>);

impl Grants {
    /// Returns grants that let agents 1 to `agents` read every folder.
    #[must_use]
    pub fn everything(agents: u16) -> Self {
        let for_agent = |agent| (0..FOLDERS).map(move |folder| (agent, folder));
        Self((1..=agents).flat_map(for_agent).collect())
    }

    /// Returns whether `agent` may read in `folder`.
    #[must_use]
    pub fn allows(&self, agent: u16, folder: u8) -> bool {
        self.0.contains(&(agent, folder))
    }

    /// Returns a copy in which `agent`'s access to `folder` is added, or removed if it was there.
    #[must_use]
    pub fn toggled(&self, agent: u16, folder: u8) -> Self {
        let mut other = self.clone();
        if !other.0.remove(&(agent, folder)) {
            other.0.insert((agent, folder));
        }
        other
    }

    /// Converts the grants to Cedar policies. There is one file for write access and one for each grant, so that a
    /// change only needs the changed file to be checked.
    #[must_use]
    pub fn to_sources(&self) -> Vec<v1::PolicySource> {
        let write = "@id(\"write\") permit(principal, action in [Action::\"write\", Action::\"delete\", \
             Action::\"undelete\", Action::\"destroy\"], resource);\n";
        let mut sources = vec![v1::PolicySource {
            name: "write.cedar".to_owned(),
            text: write.to_owned(),
        }];
        sources.extend(self.0.iter().map(|(agent, folder)| v1::PolicySource {
            name: format!("{READ_POLICY_PREFIX}{agent}-{folder}{POLICY_EXTENSION}"),
            text: format!(
                "@id(\"read-{agent}-{folder}\") permit(principal == Agent::\"{}\", action == Action::\"read\", resource in \
                 Folder::\"folder-{folder}\");\n",
                agent_name(*agent)
            ),
        }));
        sources
    }

    /// Parses the output of [`Grants::to_sources`]; `None` for anything else.
    #[must_use]
    pub fn parse(sources: &[v1::PolicySource]) -> Option<Self> {
        let parse_grant = |source: &v1::PolicySource| {
            let (agent, folder) = source
                .name
                .strip_prefix(READ_POLICY_PREFIX)?
                .strip_suffix(POLICY_EXTENSION)?
                .split_once('-')?;
            Some((agent.parse().ok()?, folder.parse().ok()?))
        };
        let grants = Self(sources.iter().filter_map(parse_grant).collect());
        (grants.to_sources() == sources).then_some(grants)
    }
}

#[cfg(test)]
#[allow(clippy::indexing_slicing, reason = "tests fail by panic")]
mod tests {
    use super::*;

    #[test]
    fn grants_are_parsed_only_from_their_own_policies() {
        let grants = Grants::everything(4).toggled(2, 1);
        assert!(grants.allows(2, 0) && !grants.allows(2, 1));
        let mut sources = grants.to_sources();
        assert_eq!(Grants::parse(&sources), Some(grants));
        sources[1].text = "permit(principal, action, resource);".to_owned();
        assert_eq!(Grants::parse(&sources), None);
    }

    #[test]
    fn toggling_twice_changes_nothing() {
        let grants = Grants::everything(3);
        assert_eq!(grants.toggled(1, 1).toggled(1, 1), grants);
    }
}
