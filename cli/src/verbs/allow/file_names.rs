//! Names the policy file of an `allow` command. Commands that differ only in their expiry, or in the order of their
//! options, get the same file, so that the new policy replaces the old one.

use std::collections::BTreeMap;

use serde_json::json;
use symbolon_crypto::enc::sha256;
use symbolon_wire::certificates::paths_for;
use symbolon_wire::v1;

use super::{Allow, GENERATED_HEADER, Subject, shell_join};

impl Allow {
    /// Returns this command in the order of the `active` policy that it replaces, and in that of each further copy.
    /// Earlier builds wrote one for each order.
    pub(super) fn in_active_order(&self, subject: &Subject, active: &[v1::PolicySource]) -> (Self, Vec<Self>) {
        let command_for = |source: &v1::PolicySource| {
            let arguments = source.text.lines().next()?.strip_prefix(GENERATED_HEADER);
            let command = self.in_order_of(arguments.unwrap_or_default());
            Some((command.file_name(subject), command)).filter(|(name, _)| source.name.ends_with(name))
        };
        let mut commands: BTreeMap<String, Self> = active.iter().filter_map(command_for).collect();
        let as_typed = commands.remove(&self.file_name(subject));
        let mut commands = as_typed.into_iter().chain(commands.into_values());
        (commands.next().unwrap_or_else(|| self.clone()), commands.collect())
    }

    fn in_order_of(&self, arguments: &str) -> Self {
        let mut command = self.clone();
        for (option, values) in [
            ("--read", &mut command.read),
            ("--claim", &mut command.claims),
            ("--host", &mut command.hosts),
            ("--token", &mut command.token),
        ] {
            values.sort_by_cached_key(|value| arguments.find(&(shell_join(&[option.to_owned(), value.clone()]) + " ")));
        }
        command
    }

    /// Returns the policy's file name, such as `github-acme-shop-1f0c9a3e.cedar`.
    pub(super) fn file_name(&self, subject: &Subject) -> String {
        let identifying_fields = json!([
            subject.identity.claims,
            self.read,
            self.branch,
            self.tag,
            self.environment,
            self.claims,
            self.also_by_outsiders
        ]);
        let issued = match &self.suspend {
            Some(group) => format!("suspend {group}"),
            None if self.is_for_certificates() => paths_for(&self.hosts).join(" "),
            None => self.token.join(" "),
        };
        let hash = hex::encode(sha256((identifying_fields.to_string() + &issued).as_bytes()));
        let mut name = subject
            .label
            .to_lowercase()
            .replace(|c: char| !c.is_ascii_alphanumeric(), "-");
        name.truncate(100);
        format!("{name}-{}.cedar", &hash[..8])
    }
}
