//! Generates and parses a gateway's policy. Its first lines list the databases and rotations that it covers, so that
//! commands can change it, and so that what operators have signed can be compared with the records, which gateways
//! write.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Write as _;

use symbolon_accounts::records::{DATABASES_FOLDER, ROTATIONS_FOLDER, rotation_path};
use symbolon_client::v1::PolicySource;
use symbolon_leases::roles::{LEASES, database_leases_path};

use crate::overdue;

/// The first line of every generated gateway policy.
pub const POLICY_HEADER: &str =
    "// Made by: symbolon database and symbolon rotation, which read the next lines and replace this file.";

/// The databases and secrets that a gateway is allowed to manage.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct GatewayPolicy {
    /// The gateway's SPIFFE ID.
    pub gateway: String,
    /// The names of the databases that the gateway serves.
    pub databases: BTreeSet<String>,
    /// Maps the path of each secret that the gateway rotates to the database or rotation program that changes it.
    pub rotations: BTreeMap<String, String>,
}

impl GatewayPolicy {
    /// Parses a policy that [`Self::to_cedar`] generated. Returns `None` for any other policy.
    #[must_use]
    pub fn parse(source: &PolicySource) -> Option<Self> {
        let mut policy = Self::default();
        let lines = source.text.strip_prefix(POLICY_HEADER)?.lines();
        for (label, text) in lines.filter_map(|line| line.trim_end().strip_prefix("// ")?.split_once(": ")) {
            match (label, text.split_once(" by ")) {
                ("gateway", _) => text.clone_into(&mut policy.gateway),
                ("database", _) => drop(policy.databases.insert(text.to_owned())),
                ("rotation", Some((path, by))) => drop(policy.rotations.insert(path.to_owned(), by.to_owned())),
                _ => {}
            }
        }
        Some(policy)
    }

    /// Returns the gateway's short name, which is the last path segment of its SPIFFE ID.
    #[must_use]
    pub fn name(&self) -> &str {
        self.gateway.rsplit('/').next().unwrap_or_default()
    }

    /// Generates the text of the policy in Cedar. The gateway can list only the secrets that it manages, so its
    /// requests cause no denials.
    #[must_use]
    pub fn to_cedar(&self) -> String {
        let mut text = format!("{POLICY_HEADER}\n// gateway: {}\n", self.gateway);
        text.extend(self.databases.iter().map(|name| format!("// database: {name}\n")));
        text.extend(
            self.rotations
                .iter()
                .map(|(path, by)| format!("// rotation: {path} by {by}\n")),
        );

        let secret = |path: &str| format!("Secret::\"{path}\"");
        let folder = |path: &str| format!("Folder::\"{path}\"");
        let records: Vec<String> = self.rotations.keys().map(|path| rotation_path(path)).collect();
        let ancestors = records
            .iter()
            .flat_map(|path| path.match_indices('/').filter_map(|(at, _)| path.get(..at)));
        let ancestors: BTreeSet<&str> = ancestors
            .chain(["rotation", DATABASES_FOLDER, ROTATIONS_FOLDER, LEASES])
            .collect();
        let read_only_secrets = self
            .databases
            .iter()
            .map(|name| secret(&format!("{DATABASES_FOLDER}/{name}")));
        let roles = self.databases.iter().map(|name| secret(&database_leases_path(name)));
        let role_folders = self
            .databases
            .iter()
            .map(|name| folder(&database_leases_path(name)))
            .collect();
        let writable_secrets = self
            .rotations
            .keys()
            .chain(&records)
            .map(|path| secret(path))
            .chain(roles);

        let cedar_set =
            |entities: Vec<String>| (!entities.is_empty()).then(|| format!("[\n  {}\n]", entities.join(",\n  ")));
        let resource_in =
            |kind, all| cedar_set(all).map(|all| format!("resource is {kind} && {all}.contains(resource)"));
        let permits: [(&str, &[&str], Option<String>); 7] = [
            (
                "databases",
                &["read", "list", "readMetadata"],
                resource_in("Secret", read_only_secrets.collect()),
            ),
            (
                "secrets",
                &["read", "list", "readMetadata", "write"],
                resource_in("Secret", writable_secrets.collect()),
            ),
            (
                "summaries",
                &["writeMetadata"],
                resource_in("Secret", records.iter().map(|path| secret(path)).collect()),
            ),
            (
                "roles",
                &["read", "list", "readMetadata", "write"],
                cedar_set(role_folders).map(|set| format!("resource in {set}")),
            ),
            (
                "folders",
                &["list"],
                resource_in("Folder", ancestors.into_iter().map(folder).collect()),
            ),
            (
                "status",
                &["readMetadata", "writeMetadata"],
                Some(format!("resource == {}", secret(overdue::PATH))),
            ),
            ("principals", &["readPolicy"], Some("resource is Cluster".to_owned())),
        ];

        for (id, actions, condition) in permits {
            let Some(condition) = condition else { continue };
            let actions = actions
                .iter()
                .map(|action| format!("Action::\"{action}\""))
                .collect::<Vec<_>>()
                .join(", ");
            let _ = write!(
                text,
                "\n@id(\"gateway-{}-{id}\")\npermit(\n  principal == Gateway::\"{}\",\n  action in [{actions}],\n  resource\n) when {{ {condition} }};\n",
                self.name(),
                self.gateway,
            );
        }
        text
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_policy_says_what_it_was_made_for_also_after_a_checkout_on_windows() {
        let policy = GatewayPolicy {
            gateway: "spiffe://acme/gateway/gw-1".to_owned(),
            databases: ["main".to_owned()].into(),
            rotations: [("prod/mail".to_owned(), "program mail".to_owned())].into(),
        };
        for text in [policy.to_cedar(), policy.to_cedar().replace('\n', "\r\n")] {
            assert_eq!(
                GatewayPolicy::parse(&PolicySource {
                    name: String::new(),
                    text
                })
                .as_ref(),
                Some(&policy)
            );
        }
    }
}
