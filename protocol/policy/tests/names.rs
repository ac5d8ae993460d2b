//! Tests that names are compared byte for byte: no wildcards, no prefixes, no similar names.

use crate::common::{TestRequest, compile};
use symbolon_policy::{Action, PolicySet, Resource};

fn may_read(set: &PolicySet, path: &str) -> bool {
    TestRequest {
        path,
        ..TestRequest::default()
    }
    .decide(set)
    .allowed()
}

fn name_matches(name_in_policy: &str, name: &str) -> bool {
    let set = compile(&format!(
        "permit(principal == Agent::\"{name_in_policy}\", action == Action::\"read\", resource);"
    ));
    TestRequest {
        name,
        ..TestRequest::default()
    }
    .decide(&set)
    .allowed()
}

#[test]
fn a_folder_holds_what_is_below_it_at_any_depth_and_nothing_that_begins_like_it() {
    let set = compile(r#"permit(principal, action == Action::"read", resource in Folder::"prod");"#);
    for inside in ["prod/key", "prod/stripe/key", "prod/a/b/c/d/e"] {
        assert!(may_read(&set, inside), "{inside}");
    }
    for outside in [
        "prod",
        "production/key",
        "prod-eu/key",
        "Prod/key",
        "test/prod/key",
        "pro/d/key",
    ] {
        assert!(!may_read(&set, outside), "{outside}");
    }
}

#[test]
fn a_forbid_on_a_folder_holds_for_the_folder_itself_when_it_is_listed() {
    let set = compile(
        r#"permit(principal, action == Action::"list", resource);
           forbid(principal, action == Action::"list", resource in Folder::"prod/hidden");"#,
    );
    let may_list = |path: &str| {
        let resource = Some(Resource::Folder { tenant: "acme", path });
        TestRequest {
            action: Action::List,
            resource,
            ..TestRequest::default()
        }
        .decide(&set)
        .allowed()
    };
    assert!(may_list("prod"));
    assert!(may_list("prod/hidden2"));
    assert!(!may_list("prod/hidden"));
    assert!(!may_list("prod/hidden/deep"));
    // A trailing slash does not bypass the rule.
    assert!(!may_list("prod/hidden/"));
    assert!(!may_list("prod//hidden"));
}

#[test]
fn a_secret_and_a_folder_of_one_path_are_two_things() {
    let set = compile(r#"permit(principal, action == Action::"read", resource == Secret::"prod/key");"#);
    assert!(may_read(&set, "prod/key"));
    assert!(!may_read(&set, "prod/key/inner"));
    let folder = compile(r#"permit(principal, action == Action::"read", resource in Folder::"prod/key");"#);
    assert!(!may_read(&folder, "prod/key"));
    assert!(may_read(&folder, "prod/key/inner"));
}

#[test]
fn a_tenant_holds_its_own_and_no_other() {
    let set = compile(r#"permit(principal, action, resource in Tenant::"acme");"#);
    let allowed_in = |tenant| {
        TestRequest {
            tenant,
            ..TestRequest::default()
        }
        .decide(&set)
        .allowed()
    };
    assert!(allowed_in("acme"));
    assert!(!allowed_in("acme2"));
    assert!(!allowed_in("ACME"));
    let root = Some(Resource::Tenant { name: "acme" });
    assert!(
        TestRequest {
            action: Action::List,
            resource: root,
            ..TestRequest::default()
        }
        .decide(&set)
        .allowed()
    );
}

#[test]
fn wildcards_in_principal_names_are_letters() {
    for name in [
        "*",
        "spiffe://acme/*",
        "a/b",
        "+",
        "a+b",
        "?",
        ".*",
        "%2e",
        "a b",
        "[a-z]",
    ] {
        assert!(name_matches(name, name), "{name}");
        assert!(!name_matches(name, "spiffe://acme/billing-bot"), "{name}");
    }
    assert!(!name_matches("spiffe://acme/*", "spiffe://acme/billing"));
    assert!(!name_matches("+", "a"));
    assert!(!name_matches("a/b", "a"));
}

#[test]
fn a_wildcard_in_a_principals_name_matches_no_other() {
    assert!(!name_matches("spiffe://acme/billing-bot", "*"));
    assert!(!name_matches("spiffe://acme/billing-bot", "spiffe://acme/*"));
    // Nor does it act as a wildcard in `like`, where only the policy's text is a pattern.
    let set = compile(
        r#"permit(principal is Agent, action == Action::"read", resource) when { principal.name like "spiffe://acme/*" };"#,
    );
    assert!(
        !TestRequest {
            name: "*",
            ..TestRequest::default()
        }
        .decide(&set)
        .allowed()
    );
}

#[test]
fn names_that_look_alike_are_others() {
    for lookalike in [
        "spiffe://acme/Billing-bot",
        "spiffe://acme/billing-bot ",
        " spiffe://acme/billing-bot",
        "spiffe://acme/billing-bot/",
        "spiffe://acme/billing-b\u{43e}t",
        "spiffe://acme/billing\u{2010}bot",
        "spiffe://acme/bi\u{301}lling-bot",
        "spiffe://acme/billing-bot\u{200b}",
        "spiffe://acme/billing-bot\0",
    ] {
        assert!(!name_matches("spiffe://acme/billing-bot", lookalike), "{lookalike:?}");
    }
    assert!(name_matches("spiffe://acme/billing-bot", "spiffe://acme/billing-bot"));
}

#[test]
fn one_name_in_two_unicode_forms_is_two_names() {
    assert!(!name_matches("caf\u{e9}", "cafe\u{301}"));
    assert!(name_matches("caf\u{e9}", "caf\u{e9}"));
}

#[test]
fn a_group_is_not_a_principal_of_its_name() {
    let set = compile(r#"permit(principal == Agent::"billing", action == Action::"read", resource);"#);
    assert!(
        !TestRequest {
            groups: &["billing"],
            ..TestRequest::default()
        }
        .decide(&set)
        .allowed()
    );
    let set =
        compile(r#"permit(principal in Group::"spiffe://acme/billing-bot", action == Action::"read", resource);"#);
    assert!(!TestRequest::default().decide(&set).allowed());
}

#[test]
fn kinds_of_one_name_are_different_principals() {
    let set =
        compile(r#"permit(principal == Workload::"spiffe://acme/billing-bot", action == Action::"read", resource);"#);
    assert!(!TestRequest::default().decide(&set).allowed());
    assert!(
        TestRequest {
            kind: symbolon_policy::PrincipalKind::Workload,
            ..TestRequest::default()
        }
        .decide(&set)
        .allowed()
    );
}

#[test]
fn a_quote_in_a_name_stays_in_the_name() {
    assert!(name_matches(r#"a\"b"#, "a\"b"));
    assert!(name_matches(r"a\\b", r"a\b"));
    assert!(!name_matches("ab", "a\"b"));
}
