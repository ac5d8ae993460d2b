//! Warns of `forbid` policies whose principal has a new id or kind. A principal that is invited again, as after a restore or
//! a move, gets another id, but its groups give it the same permits.

use symbolon_cli_common::failure::Error;
use symbolon_cli_common::output::{printable, say};
use symbolon_client::{Client, Code};
use symbolon_import::forbids_in;
use symbolon_wire::v1::{self, command_body::Payload};

use super::allow::principal_scope;

/// Prints a warning for each such forbid that `payload` would leave behind.
pub(super) async fn warn(client: &Client, payload: &Payload) -> Result<(), Error> {
    match find(client, payload).await {
        // The nodes will reject the command itself.
        Err(error) if error.code == Code::Denied => {}
        warnings => warnings?
            .iter()
            .for_each(|text| say(&printable(&format!("warning: {text}")))),
    }
    Ok(())
}

async fn find(client: &Client, payload: &Payload) -> Result<Vec<String>, Error> {
    match payload {
        Payload::Register(new)
        | Payload::Invite(v1::InvitePrincipal {
            register: Some(new), ..
        }) => {
            let principal = v1::Principal {
                id: new.id.clone(),
                name: new.name.clone(),
                kind: new.kind,
                ..v1::Principal::default()
            };
            describe(&client.policies().await?.sources, &[principal])
        }
        Payload::Policies(policies) if policies.sources.iter().any(|file| named_forbids(file).next().is_some()) => {
            describe(&policies.sources, &client.principals().await?.principals)
        }
        _ => Ok(Vec::new()),
    }
}

/// Returns the principal's name and the text, without spacing, of each forbid for a single principal.
fn named_forbids(file: &v1::PolicySource) -> impl Iterator<Item = (String, String)> {
    forbids_in(&file.text).into_iter().filter_map(|text| {
        let name = text.strip_prefix("==")?.split('"').nth(1)?;
        Some((name.to_owned(), format!("principal{text}")))
    })
}

fn describe(files: &[v1::PolicySource], principals: &[v1::Principal]) -> Result<Vec<String>, Error> {
    let mut warnings = Vec::new();
    for file in files {
        for (name, text) in named_forbids(file) {
            let Some(principal) = principals.iter().find(|principal| principal.name == name) else {
                continue;
            };
            let (scope, id_condition) = principal_scope(principal)?;
            let has = |clause: &str| text.contains(&clause.replace(" == ", "=="));
            // Generated files have at least the start of the id for which they were written.
            let short_id = format!("{:.8}", hex::encode(&principal.id));
            let effect = if !has(&scope) || has("principal.id == ") && !has(&id_condition) {
                format!("restricts only an earlier {name}, which had another id or kind")
            } else if file.text.starts_with("// Made by: ") && !file.text.contains(&short_id) {
                format!("was written for an earlier {name}; it restricts this one too, but grants it nothing")
            } else {
                continue;
            };
            warnings.push(format!(
                "{} {effect}; repeat the command that wrote that file, such as symbolon allow, and delete the old one",
                file.name
            ));
        }
    }
    warnings.dedup();
    Ok(warnings)
}

#[cfg(test)]
mod tests {
    use symbolon_wire::ids::PrincipalKind::{Agent, Workload};

    use super::*;

    #[test]
    fn only_a_forbid_for_the_same_name_and_another_id_or_kind_is_named() {
        let files = [v1::PolicySource {
            name: "web.cedar".to_owned(),
            text: r#"forbid (principal == Agent::"web", action, resource) when { principal.id == "01" };"#.to_owned(),
        }];
        for (name, id, kind, expected_count) in [
            ("web", 1, Agent, 0),
            ("web", 2, Agent, 1),
            ("web", 1, Workload, 1),
            ("db", 2, Agent, 0),
        ] {
            let principal = v1::Principal {
                id: vec![id].into(),
                name: name.to_owned(),
                kind: kind as u32,
                ..v1::Principal::default()
            };
            assert_eq!(describe(&files, &[principal]).unwrap().len(), expected_count);
        }
    }
}
