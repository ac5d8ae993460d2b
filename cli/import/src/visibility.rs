//! Warns if the policies of the cluster to import from may hide secrets. A listing silently leaves out what its client
//! may not list, so the import would leave those secrets behind.

use symbolon_cli_common::failure::Error;
use symbolon_cli_common::output::{printable, say};
use symbolon_client::{Client, Code};
use symbolon_policy::{Action, Effect, PolicySet, Principal, PrincipalKind, Rule, Source};

const ADVICE: &str = "secrets that you may not list are not imported, and nothing names them";

/// Prints a warning unless the policies let the client list everything in `folder`.
pub(super) async fn warn_of_hidden_secrets(old: &Client, folder: &str) -> Result<(), Error> {
    let (policies, principals) = match (old.policies().await, old.principals().await) {
        (Err(error), _) | (_, Err(error)) if error.code == Code::Denied => {
            say(&format!("note: {ADVICE}"));
            return Ok(());
        }
        (policies, principals) => (policies?, principals?.principals),
    };
    let id = old.identity().principal();
    let own = principals.iter().find(|principal| principal.id == id.bytes()[..]);
    let is_operator = |kind: u32| kind == symbolon_wire::ids::PrincipalKind::Operator as u32;
    let Some(own) = own.filter(|own| is_operator(own.kind)) else {
        say(&format!("note: {ADVICE}"));
        return Ok(());
    };
    let sources = policies.sources.into_iter().map(|file| Source {
        name: file.name,
        text: file.text,
    });
    let bad_policy = |error: &dyn std::fmt::Display| Error::new(Code::BadPolicy, error.to_string());
    let set = PolicySet::compile(&sources.collect::<Vec<_>>()).map_err(|error| bad_policy(&error))?;
    let operator = Principal {
        kind: PrincipalKind::Operator,
        id: id.bytes(),
        name: &own.name,
        groups: &own.groups,
        owner: &own.owner,
        purpose: &own.purpose,
        claims: &[],
    };
    let rules = set
        .rules(operator, Action::List, None)
        .map_err(|error| bad_policy(&error))?;
    for rule in rules.iter().filter(|rule| rule.policy.effect == Effect::Forbid) {
        say(&printable(&format!(
            "warning: the other cluster may forbid you to list {} ({}); {ADVICE}",
            rule.resource, rule.policy
        )));
    }
    let mut permits = rules.iter().filter(|rule| rule.policy.effect == Effect::Permit);
    let covers_folder = |rule: &Rule| {
        let ancestors = folder.match_indices('/').map(|(end, _)| &folder[..end]);
        let mut folders = ancestors.chain([folder]);
        rule.covers_every_resource || folders.any(|folder| rule.resource.ends_with(&format!(" in Folder::{folder:?}")))
    };
    if !permits.any(|rule| rule.always_applies || !rule.conditional && covers_folder(rule)) {
        say(&format!(
            "warning: no policy of the other cluster lets you list everything that is to be imported; {ADVICE}"
        ));
    }
    Ok(())
}
