//! Fuzz targets for text that people and programs write: paths, names, policies, configurations and addresses.

use symbolon_client::Endpoint;
use symbolon_policy::{Action, Context, Local, PolicySet, Principal, PrincipalKind, Request, Resource, Source};
use symbolon_wire::limits::PATH_BYTES_MAX;
use symbolon_wire::path::{Path, SpiffeId};

/// Fuzzes the parsing of paths, SPIFFE IDs and endpoints.
pub(crate) fn path(data: &[u8]) {
    let Ok(text) = std::str::from_utf8(data) else { return };
    if let Ok(path) = Path::parse(text) {
        assert_eq!(path.as_str(), text, "one spelling");
        assert!(text.len() <= PATH_BYTES_MAX && text.is_ascii() && text == text.to_ascii_lowercase());
        let segments: Vec<&str> = text.split('/').collect();
        assert!(
            segments.iter().all(|segment| !matches!(*segment, "" | "." | "..")),
            "segments have names"
        );
        let (folder, name) = path.split();
        assert_eq!(path.folders().last().unwrap_or(""), folder);
        assert!(folder.is_empty() && name == text || format!("{folder}/{name}") == text);
        assert!(
            folder.is_empty() || Path::parse(folder).is_ok(),
            "the folder of a path is a path"
        );
    }
    if let Ok(id) = SpiffeId::parse(text) {
        assert_eq!(id.as_str(), text, "one spelling");
        assert!(
            Path::parse(text.trim_start_matches("spiffe://")).is_ok(),
            "the same grammar"
        );
    }
    if let Ok(endpoint) = Endpoint::parse(text) {
        assert!(!endpoint.hosts().is_empty(), "an endpoint names a node");
    }
}

/// Fuzzes the console's parsing of query strings, and its rendering of text and commands.
pub(crate) fn console(data: &[u8]) {
    let (html, command) = symbolon_console::fuzzing::render(&String::from_utf8_lossy(data));
    let own_tags = ["q>", "/q>", "a class=", "/a>", "span class=", "/span>", "b>", "/b>"];
    let is_own_tag = |tag: &str| own_tags.iter().any(|own| tag.starts_with(own));
    assert!(html.split('<').skip(1).all(is_own_tag), "input never becomes markup");
    let shown = html + &command.unwrap_or_default();
    assert!(!shown.contains(char::is_control), "everything is visible, on one line");
}

/// The maximum length of a policy text that the target tries, in bytes. The check costs about 0.3 ms per policy.
const POLICY_BYTES_MAX: usize = 4 * 1024;

/// Fuzzes the compilation and evaluation of policies. An accepted policy set must decide without panicking and the same
/// way each time, and an evaluation error must never result in a permit.
pub(crate) fn policy(data: &[u8]) {
    let Ok(text) = std::str::from_utf8(data) else { return };
    if text.len() > POLICY_BYTES_MAX {
        return;
    }
    let sources: Vec<Source> = (0..)
        .zip(text.split('\0'))
        .map(|(number, text)| Source {
            name: format!("policies/{number}.cedar"),
            text: text.to_owned(),
        })
        .collect();
    let Ok(set) = PolicySet::compile(&sources) else { return };
    let recompiled = PolicySet::compile(&sources).expect("what is accepted once is accepted again");
    assert_eq!(set.hash(), recompiled.hash());
    assert_eq!(set.policies().count(), set.len());
    let groups = ["testers".to_owned()];
    for (action, path) in [(Action::Read, "prod/stripe/key"), (Action::Write, "a/b")] {
        for local in [false, true] {
            let request = Request {
                principal: Principal {
                    kind: PrincipalKind::Agent,
                    id: &[7; 16],
                    name: "spiffe://acme/bot",
                    groups: &groups,
                    owner: "ops@acme",
                    purpose: "billing",
                    claims: &[],
                },
                action,
                resource: Resource::Secret { tenant: "acme", path },
                context: Context {
                    log_time_ms: 1_800_000_000_000,
                    rights: None,
                    local: local.then_some(Local {
                        time_ms: 1_800_000_000_000,
                        source: [10, 0, 0, 7].into(),
                        region: Some("eu"),
                        tls_group: "X25519MLKEM768",
                        client_key: &[9; 32],
                    }),
                    cas: local.then_some(true),
                },
            };
            let decision = set.decide(&request);
            assert_eq!(decision.inputs_digest(), recompiled.decide(&request).inputs_digest());
            assert_eq!(
                decision.allowed(),
                recompiled.decide(&request).allowed(),
                "a decision is the same each time"
            );
            assert!(!decision.allowed() || decision.errors().is_empty(), "an error denies");
            assert!(
                !(decision.allowed() && set.is_empty()),
                "nobody may do what no policy permits"
            );
            let _ = decision.explain();
        }
    }
}

#[cfg(feature = "node")]
/// Fuzzes the parsing of a node's configuration. An accepted configuration must be printed in a form that is accepted
/// again.
pub(crate) fn config(data: &[u8]) {
    let Ok(text) = std::str::from_utf8(data) else { return };
    let file = std::path::Path::new("/etc/symbolon/node.toml");
    let Ok(printed) = symbolon_node::check_config(file, text) else {
        return;
    };
    let reparsed = symbolon_node::check_config(file, &printed);
    assert!(
        reparsed.is_ok(),
        "what is in force is a configuration: {reparsed:?}\n{printed}"
    );
}
