//! Tests that an import never lets an agent read what it could read in neither cluster, wherever the import stops.

use std::fs;

use symbolon_crypto::sign::SigningKey;
use symbolon_logins::testing::IssuerSigningKey;

use crate::import_guards::{IMPORT, old_and_new};
use crate::on_a_cluster::World;

/// Writes a policy file, and applies all of them.
pub(crate) fn apply(world: &World, name: &str, text: &str) {
    fs::write(world.path(&format!("policies/{name}.cedar")), text).unwrap();
    world.ok(&["policy", "apply", "policies"]);
}

/// Adds or changes the issuer `vendor`, with a new key.
pub(crate) fn add_issuer(world: &World, options: &str) {
    let key = IssuerSigningKey::new("k", SigningKey::generate(&mut rand::rng()));
    fs::write(world.path("keys.json"), key.key_set_json()).unwrap();
    let command = "symbolon issuer add oidc --name vendor --url https://vendor.example --keys keys.json";
    world.expect_exit(0, &format!("{command} {options}"));
}

fn permit(agent: &str, folder: &str) -> String {
    format!(
        r#"permit(principal == Agent::"spiffe://acme/{agent}", action == Action::"read", resource in Folder::"{folder}");"#
    )
}

/// Returns a script that runs `change` while an import waits for its confirmation.
fn import_around(change: &str, options: &str) -> String {
    let wait = "timeout 120 sh -c 'until grep -qs \"Write \" screen; do sleep 0.1; done'";
    format!(
        "rm -f screen; {{ {wait}; {change} >&2; echo yes; echo yes; }} | script -qefc 'symbolon import --from old --access {options}' screen"
    )
}

/// Asserts that the last uses of these actions were in this order.
async fn assert_order(world: &World, actions: &[&str]) {
    // A node logs changes in order, but a moment after it has applied them.
    let marker = format!("marker-{}", rand::random::<u32>());
    world.add_bots(&[&marker]);
    let tail = "symbolon audit tail --node 1 --limit 500 -o jsonl";
    world.wait_for_output(tail, &marker).await;
    let output = world.expect_exit(0, tail);
    let log: String = output.lines().filter(|entry| !entry.contains("marker-")).collect();
    let positions: Vec<_> = actions
        .iter()
        .map(|action| log.rfind(&format!(r#""source":"","action":"{action}""#)))
        .collect();
    assert!(positions[0].is_some() && positions.is_sorted(), "{actions:?} in {log}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_new_reader_never_meets_the_revoked_value_nor_a_former_one_its_successor() {
    let (old, new) = old_and_new().await;
    old.add_bots(&["first", "second"]);
    old.add_patient();
    old.put("team/key", b"one");
    new.expect_exit(0, IMPORT);
    let replace = |version: &str| {
        old.put("team/key", version.as_bytes());
        old.ok(&["destroy", "team/key", "--versions", version, "--yes"]);
    };

    replace("1");
    apply(&old, "team", &permit("first", "team"));
    new.expect_exit(0, IMPORT);
    assert_order(&new, &["write", "destroy", "applyPolicies"]).await;

    replace("2");
    apply(&old, "team", &permit("second", "team"));
    new.expect_output(0, IMPORT, "will have no value while the permissions change");
    assert_order(&new, &["destroy", "applyPolicies", "write"]).await;
    assert!(new.can_read(&old.path("second"), "team/key") && !new.can_read(&old.path("first"), "team/key"));

    old.ok(&["data", "erase", "clinic", "1002", "--yes"]);
    apply(&old, "clinic", &permit("first", "data/clinic"));
    new.expect_exit(0, IMPORT);
    assert_order(&new, &["destroy", "applyPolicies"]).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long: make test-restores"]
async fn grants_wait_for_a_revocation_that_fails_but_restrictions_do_not() {
    let (old, new) = old_and_new().await;
    old.add_bots(&["joiner", "allowed", "leaver", "forbidden"]);
    old.expect_exit(
        0,
        "for name in joiner allowed; do symbolon agent change $name --leave bots; done",
    );
    for path in ["prod/leaked", "prod/kept", "other/key"] {
        old.put(path, b"value");
    }
    new.expect_exit(0, IMPORT);
    apply(
        &new,
        "hold",
        r#"forbid(principal, action in [Action::"delete", Action::"destroy"], resource);"#,
    );
    old.expect_exit(
        0,
        "symbolon destroy prod/leaked --all --yes; symbolon agent change joiner --join bots",
    );
    new.expect_output(8, "symbolon import --from old --yes other", "import its folder too");
    old.ok(&["agent", "change", "leaver", "--leave", "bots"]);
    apply(&old, "grant", &permit("allowed", "prod"));
    apply(
        &old,
        "restriction",
        &permit("forbidden", "prod").replace("permit", "forbid"),
    );
    old.put("other/key", b"fresh");
    let readers =
        || ["joiner", "allowed", "leaver", "forbidden"].map(|name| new.can_read(&old.path(name), "prod/kept"));
    for _ in 0..2 {
        new.expect_exit(4, IMPORT);
        assert_eq!(readers(), [false; 4]);
        assert_eq!(new.ok(&["get", "other/key"]), "fresh");
    }

    fs::copy(
        old.path("policies/restriction.cedar"),
        new.path("policies/restriction.cedar"),
    )
    .unwrap();
    apply(&new, "hold", "// lifted");
    new.expect_exit(0, IMPORT);
    assert_eq!(readers(), [true, true, false, false]);
    new.expect_exit(7, "symbolon get prod/leaked --reveal");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_changed_issuer_waits_until_its_jobs_have_lost_their_old_permits() {
    let (old, new) = old_and_new().await;
    old.put("prod/key", b"value");
    add_issuer(&old, "");
    old.expect_exit(0, "symbolon allow vendor:deploy --read first/ --expires 1d");
    new.expect_exit(0, IMPORT);
    old.expect_exit(
        0,
        "rm policies/vendor*; symbolon policy apply policies; symbolon allow vendor:other --read second/ --expires 1d",
    );
    add_issuer(&old, "--inner");
    new.expect_output(8, IMPORT, "its jobs both gain and lose access");
    let policies = new.ok(&["policy", "show"]);
    assert!(!policies.contains("vendor-"), "{policies}");
    new.expect_exit(0, IMPORT);
    new.expect_output(0, "symbolon policy show", "vendor-other");
}

#[tokio::test(flavor = "multi_thread")]
async fn revocations_that_are_made_while_an_import_waits_for_confirmation_stay() {
    let (old, new) = old_and_new().await;
    let put_all = |value: &[u8]| ["hosts", "destroyed", "other"].map(|name| old.put(&format!("prod/{name}"), value));
    put_all(b"first");
    old.ok(&["metadata", "set", "prod/hosts", "hosts=a.example,b.example"]);
    new.expect_exit(0, IMPORT);
    put_all(b"second");
    new.expect_output(
        8,
        "{ timeout 120 sh -c 'until grep -qs \"Write 3 secrets\" terminal; do sleep 0.1; done'
           symbolon metadata set prod/hosts hosts=a.example >&2; symbolon destroy prod/destroyed --all --yes >&2; echo yes
         } | script -qefc 'symbolon import --from old --access' terminal",
        "was changed during the import",
    );
    assert!(!new.ok(&["metadata", "get", "prod/hosts"]).contains("b.example"));
    new.expect_exit(7, "symbolon get prod/destroyed");
    assert_eq!(new.ok(&["get", "prod/other"]), "second");
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long: make test-restores"]
async fn an_import_of_a_folder_admits_nobody_to_revoked_values_elsewhere() {
    let (old, new) = old_and_new().await;
    for path in ["legacy/key", "other/key", "prod/key"] {
        old.put(path, b"first");
    }
    new.expect_exit(
        0,
        &format!("{IMPORT} prod; symbolon import legacy --to prod/moved --from old --secrets-only --yes"),
    );
    old.put("prod/key", b"second");
    old.expect_exit(
        0,
        "symbolon destroy legacy/key --all --yes; symbolon delete prod/key --versions 2",
    );
    old.add_bots(&["bot"]);
    let output = new.expect_exit(8, &format!("{IMPORT} other"));
    for path in ["prod/key", "prod/moved/key"] {
        assert!(output.contains(&format!("{path} has a value")), "{output}");
        assert!(!new.can_read(&old.path("bot"), path));
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long: make test-restores"]
async fn a_value_is_replaced_although_the_imported_policies_hide_its_metadata() {
    let (old, new) = old_and_new().await;
    old.put("prod/key", b"first");
    new.expect_exit(0, IMPORT);
    old.put("prod/key", b"second");
    let operators = new.cluster.operator().await.unwrap().operators().await.unwrap();
    let id = hex::encode(operators.list[0].id.bytes());
    let forbid = r#"forbid(principal is Operator, action == Action::"readMetadata", resource)"#;
    apply(&old, "hidden", &format!("{forbid} when {{ principal.id == {id:?} }};"));
    new.expect_output(0, IMPORT, "you may no longer see");
    assert_eq!(new.ok(&["get", "prod/key"]), "second");
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long: make test-restores"]
async fn an_erasure_and_a_deletion_of_rules_during_an_import_stay() {
    let (old, new) = old_and_new().await;
    old.add_patient();
    new.expect_exit(0, IMPORT);
    old.expect_exit(
        0,
        "sed s/Second/Renamed/ patients.csv >renamed.csv; symbolon data hide clinic renamed.csv >copy.csv; \
         symbolon data add clinic --replace --rule ward=keep --yes",
    );
    new.expect_exit(
        8,
        "{ timeout 120 sh -c 'until grep -qs \"Write \" terminal; do sleep 0.1; done'
           symbolon data erase clinic 1002 --yes >&2; symbolon delete data/clinic/rules --all >&2; echo yes
         } | script -qefc 'symbolon import --from old --access' terminal",
    );
    let values = old.ok(&["list", "data/clinic/values", "--recursive", "--field", "path"]);
    assert!(values.lines().count() >= 2, "{values}");
    for path in values.lines().chain(["data/clinic/rules"]) {
        new.expect_exit(7, &format!("symbolon get {path} --reveal >/dev/null"));
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long: make test-restores"]
async fn what_the_other_cluster_revokes_before_the_confirmation_is_not_created() {
    let (old, new) = old_and_new().await;
    new.expect_exit(0, IMPORT);
    old.add_bots(&["bot"]);
    old.put("prod/leaked", b"value");
    old.put("prod/key", b"value");
    for (code, revocation) in [(8, "destroy prod/leaked --all --yes"), (0, "agent remove bot")] {
        let answer = format!(
            "timeout 120 sh -c 'until grep -qs \"Write \" screen{code}; do sleep 0.1; done'; \
             env -u SYMBOLON_ENDPOINT -u SYMBOLON_IDENTITY symbolon --context old {revocation} >&2; echo yes"
        );
        new.expect_exit(
            code,
            &format!("{{ {answer}; }} | script -qefc 'symbolon import --from old --access' screen{code}"),
        );
    }
    new.expect_exit(7, "symbolon get prod/leaked");
    assert!(!new.can_read(&old.path("bot"), "prod/key"));
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long: make test-restores"]
async fn a_leak_or_a_revocation_outside_the_folder_before_the_confirmation_is_noticed() {
    let (old, new) = old_and_new().await;
    old.put("prod/key", b"first");
    old.put("test/key", b"first");
    new.expect_exit(0, IMPORT);
    let in_old = "env -u SYMBOLON_ENDPOINT -u SYMBOLON_IDENTITY symbolon --context old";

    old.put("test/key", b"second");
    let leak = format!("{in_old} metadata set test/key leaked_before=3");
    new.expect_exit(0, &import_around(&leak, ""));
    new.expect_output(0, "symbolon metadata get test/key", "leaked_before");

    old.add_bots(&["bot"]);
    let destruction = format!("{in_old} destroy prod/key --all --yes");
    new.expect_output(8, &import_around(&destruction, "test"), "prod/key");
    assert!(!new.can_read(&old.path("bot"), "prod/key"));
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long: make test-restores"]
async fn changes_of_agents_before_the_confirmation_cost_neither_a_value_nor_a_revocation() {
    let (old, new) = old_and_new().await;
    old.add_bots(&["removed", "rekeyed"]);
    old.put("prod/key", b"first");
    new.expect_exit(0, IMPORT);
    old.ok(&["agent", "remove", "removed"]);
    old.put("prod/key", b"second");
    new.expect_exit(0, &import_around("symbolon agent remove removed", ""));
    assert_eq!(new.ok(&["get", "prod/key"]), "second");

    old.rekey_bot("rekeyed");
    old.put("prod/key", b"third");
    new.expect_exit(0, &import_around("symbolon agent change rekeyed --owner security", ""));
    assert!(!new.can_read(&old.path("rekeyed"), "prod/key"));
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long: make test-restores"]
async fn a_plan_names_a_value_that_expired_only_there_and_an_issuer_that_needs_two_signatures() {
    let (old, new) = old_and_new().await;
    old.put("prod/key", b"first");
    add_issuer(&old, "");
    new.expect_exit(0, IMPORT);
    new.expect_exit(0, "printf second | symbolon put prod/key - --ttl 90d");
    old.expect_exit(0, "printf second | symbolon put prod/key - --ttl 10s");
    crate::live::eventually("the value expires", async || {
        old.run(&["get", "prod/key"]).status.code() == Some(7)
    })
    .await;
    let dry_run = "symbolon import --from old --access --dry-run";
    new.expect_output(8, dry_run, "has expired only in the other cluster");

    add_issuer(&old, "");
    new.expect_exit(
        0,
        "symbolon operator new spiffe://acme/operator/bob --out bob; symbolon operator add bob.pub --signatures 2",
    );
    new.expect_output(8, dry_run, "has changed issuers/vendor");
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long: make test-restores"]
async fn a_denied_erasure_holds_back_only_its_own_rule_set() {
    let (old, new) = old_and_new().await;
    old.add_patient();
    new.expect_exit(0, IMPORT);
    old.expect_exit(0, "symbolon data erase clinic 1002 --yes; symbolon data add shop patients.csv --rule id=person --rule name=name --yes");
    old.expect_exit(
        0,
        "symbolon data rekey clinic; symbolon destroy data/clinic/keys --versions 1 --yes",
    );
    apply(
        &old,
        "people",
        r#"forbid(principal, action == Action::"destroy", resource in Folder::"data/clinic/people");"#,
    );
    new.expect_output(0, &format!("! {IMPORT}"), "nothing new in the folder data/clinic/");
    new.ok(&["get", "data/clinic/keys"]);
    new.ok(&["get", "data/shop/rules"]);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long: make test-restores"]
async fn changes_before_the_confirmation_neither_save_a_revoked_value_nor_cost_a_kept_one() {
    let (old, new) = old_and_new().await;
    for path in ["prod/kept", "prod/leaked"] {
        old.put(path, b"value");
    }
    new.expect_exit(0, IMPORT);
    new.put("prod/kept", b"value");
    old.expect_exit(
        0,
        "for name in kept leaked; do symbolon destroy prod/$name --all --yes; done",
    );
    new.expect_exit(
        0,
        "{ timeout 120 sh -c 'until grep -qs \"Write \" terminal; do sleep 0.1; done'
           symbolon metadata set prod/kept import-keep=2 >&2; printf value | symbolon put prod/leaked - >&2; echo yes; echo yes
         } | script -qefc 'symbolon import --from old --access' terminal",
    );
    assert_eq!(new.ok(&["get", "prod/kept"]), "value");
    new.expect_exit(7, "symbolon get prod/leaked");
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long: make test-restores"]
async fn an_outdated_plan_destroys_nothing_and_writes_no_value_that_has_got_an_expiry() {
    let (old, new) = old_and_new().await;
    old.put("prod/kept", b"value");
    new.expect_exit(0, IMPORT);
    new.put("prod/kept", b"value");
    old.put("prod/ending", b"value");
    old.expect_exit(0, "symbolon destroy prod/kept --all --yes");
    new.expect_exit(
        8,
        "{ timeout 120 sh -c 'until grep -qs \"Write \" terminal; do sleep 0.1; done'
           symbolon metadata set prod/kept import-keep=2 >&2
           printf value | symbolon --context old put prod/ending - --ttl 1h >&2; echo yes
         } | script -qefc 'symbolon import --from old --access -o json' terminal",
    );
    new.expect_exit(7, "symbolon get prod/ending");
    new.expect_exit(7, "symbolon get prod/kept");
    new.expect_output(0, IMPORT, "destroy version 1");
    new.expect_exit(0, "symbolon undelete prod/kept --versions 2");
    assert_eq!(new.ok(&["get", "prod/kept"]), "value");
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long: make test-restores"]
async fn the_mark_of_a_leak_does_not_wait_for_an_unreadable_secret() {
    let (old, new) = old_and_new().await;
    old.put("prod/key", b"value");
    old.put("hr/key", b"value");
    new.expect_exit(0, IMPORT);
    apply(
        &new,
        "hr",
        r#"forbid(principal, action == Action::"read", resource in Folder::"hr");"#,
    );
    old.expect_exit(0, "symbolon metadata set prod/key leaked=1");
    new.expect_exit(4, IMPORT);
    new.expect_output(0, "symbolon metadata get prod/key", "leaked");
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long: make test-restores"]
async fn a_grant_waits_for_the_change_of_its_lease_role() {
    let (old, new) = old_and_new().await;
    old.add_bots(&["intern"]);
    old.put("prod/key", b"value");
    old.put("leases/main/reports", b"wide");
    new.expect_exit(0, IMPORT);
    old.put("leases/main/reports", b"narrow");
    apply(&old, "intern", &permit("intern", "leases"));
    new.expect_exit(8, &format!("{IMPORT} prod"));
    new.put("leases/main/reports", b"own");
    new.expect_output(8, IMPORT, "until the change of leases/main/reports is imported");
    assert!(!new.can_read(&old.path("intern"), "leases/main/reports"));
    new.expect_exit(0, "symbolon metadata set leases/main/reports import-replace=2");
    new.expect_exit(0, IMPORT);
    assert_order(&new, &["write", "applyPolicies"]).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long: make test-restores"]
async fn an_agent_leaves_a_renamed_group_last_and_a_short_renewal_arrives() {
    let (old, new) = old_and_new().await;
    old.add_bots(&["bot"]);
    for (group, change, ttl) in [("first", "", 3_600), ("second", "--leave first", 3_610)] {
        apply(
            &old,
            "team",
            &format!(r#"permit(principal in Group::"{group}", action, resource in Folder::"team");"#),
        );
        old.expect_exit(
            0,
            &format!(
                "symbolon agent change bot --join {group} {change}; printf value | symbolon put team/key - --ttl {ttl}s"
            ),
        );
        new.expect_exit(0, IMPORT);
    }
    assert_order(&new, &["applyPolicies", "changeAgent"]).await;
    assert!(new.can_read(&old.path("bot"), "team/key"));
    new.ok(&["get", "team/key", "--version", "2"]);
    new.expect_output(0, IMPORT, "already up to date");
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long: make test-restores"]
async fn a_further_key_waits_for_conflicts_and_a_replacement_for_its_suspension() {
    let (old, new) = old_and_new().await;
    old.add_bots(&["bot", "thief"]);
    old.put("prod/key", b"value");
    new.expect_exit(0, IMPORT);
    old.rekey_bot("thief");
    old.create_second_key("bot");
    old.expect_exit(
        0,
        "symbolon agent suspend thief prod; symbolon agent suspend thief --for 1h
         symbolon agent rekey bot bot.pub bot-2.pub; symbolon agent change bot --join first",
    );
    new.expect_exit(0, "symbolon agent change bot --join second");
    new.expect_exit(8, IMPORT);
    assert_order(&new, &["suspendAgent", "changeAgent"]).await;
    assert_eq!(
        ["bot", "bot-2"].map(|key| new.can_read(&old.path(key), "prod/key")),
        [true, false]
    );
    new.expect_exit(0, "symbolon agent change bot --join first");
    new.expect_exit(0, IMPORT);
    assert!(new.can_read(&old.path("bot-2"), "prod/key"));
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long: make test-restores"]
async fn a_key_whose_agent_is_suspended_before_the_confirmation_never_works() {
    let (old, new) = old_and_new().await;
    old.add_bots(&["first", "second"]);
    old.put("prod/key", b"value");
    new.expect_exit(0, IMPORT);
    for (agent, options, code) in [("first", "", 0), ("second", "-o json", 8)] {
        old.rekey_bot(agent);
        let line = format!(
            "{{ timeout 120 sh -c 'until grep -qs \"Write \" {agent}; do sleep 0.1; done'
                symbolon --context old agent suspend {agent} >&2; echo yes; echo yes
             }} | script -qefc 'symbolon import --from old --access {options}' {agent}"
        );
        new.expect_exit(code, &line);
        assert!(!new.can_read(&old.path(&format!("{agent}-2")), "prod/key"));
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long: make test-restores"]
async fn a_permit_that_is_withdrawn_before_the_confirmation_is_not_imported() {
    let (old, new) = old_and_new().await;
    old.add_bots(&["bot"]);
    old.put("team/key", b"value");
    new.expect_exit(0, IMPORT);
    apply(&old, "team", &permit("bot", "team"));
    let line = format!(
        "{{ timeout 120 sh -c 'until grep -qs \"Write \" terminal; do sleep 0.1; done'
            rm {policies:?}/team.cedar; symbolon --context old policy apply {policies:?} >&2; echo yes
         }} | script -qefc 'symbolon import --from old --access -o json' terminal",
        policies = old.path("policies")
    );
    new.expect_output(8, &line, "only revocations are applied");
    assert!(!new.can_read(&old.path("bot"), "team/key"));
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long: make test-restores"]
async fn an_agent_that_is_restricted_before_the_confirmation_gets_no_new_value() {
    let (old, new) = old_and_new().await;
    old.add_bots(&["first", "second", "third"]);
    new.expect_exit(0, IMPORT);
    for (agent, change, options, code) in [
        ("first", "remove", "", 0),
        ("second", "remove", "-o json", 8),
        ("third", "change --leave bots", "-o json", 8),
    ] {
        let path = format!("prod/{agent}");
        old.put(&path, b"value");
        new.expect_exit(
            code,
            &import_around(&format!("symbolon --context old agent {change} {agent}"), options),
        );
        assert!(!new.can_read(&old.path(agent), &path), "{agent}");
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long: make test-restores"]
async fn an_interrupted_import_leaves_no_new_secret_without_its_origin() {
    let (old, new) = old_and_new().await;
    new.expect_exit(0, IMPORT);
    old.expect_exit(0, "seq -f K%03g=first 200 >keys.env; symbolon import keys.env --to prod --yes; symbolon metadata set prod/k001 --max-versions 7");
    new.expect_exit(
        0,
        &format!("{IMPORT} & timeout 120 sh -c 'until symbolon history prod/k001; do :; done'; kill -9 $! || true"),
    );
    old.put("prod/k001", b"second");
    old.ok(&["destroy", "prod/k002", "--all", "--yes"]);
    new.expect_exit(0, IMPORT);
    new.expect_exit(7, "symbolon get prod/k002");
    assert_eq!(new.ok(&["get", "prod/k001"]), "second");
    new.expect_output(0, "symbolon metadata get prod/k001 -o jsonl", r#""max_versions":7"#);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long: make test-restores"]
async fn a_new_agent_meets_no_secret_that_is_restricted_before_the_confirmation() {
    let (old, new) = old_and_new().await;
    old.add_patient();
    old.put("prod/key", b"value");
    old.put("prod/leaked", b"value");
    for (agent, change) in [
        ("first", "destroy prod/leaked --all --yes"),
        ("second", "metadata set prod/key data=clinic"),
        ("third", "data erase clinic 55 --yes"),
    ] {
        new.expect_exit(0, IMPORT);
        old.add_bots(&[agent]);
        new.expect_output(
            8,
            &import_around(&format!("symbolon --context old {change}"), "-o json"),
            "needs another import",
        );
        assert!(!new.can_read(&old.path(agent), "prod/key"), "{agent}");
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long: make test-restores"]
async fn a_suspension_and_a_registration_that_end_before_the_confirmation_hold_nothing_back() {
    let (old, new) = old_and_new().await;
    old.add_bots(&["ending", "paused"]);
    new.expect_exit(0, IMPORT);
    old.put("prod/key", b"value");
    old.expect_exit(
        0,
        "symbolon agent change ending --expires 1m; symbolon agent suspend paused --for 1m",
    );
    new.expect_exit(0, &import_around("sleep 65", ""));
    assert_eq!(
        ["ending", "paused"].map(|agent| new.can_read(&old.path(agent), "prod/key")),
        [false, true]
    );
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long: make test-restores"]
async fn an_importer_without_read_still_withdraws_a_secret_and_erases_no_ordinary_one() {
    let (old, new) = old_and_new().await;
    old.add_bots(&["bot"]);
    let ordinary = "data/hr/people/slackwebhook";
    old.put(ordinary, b"first");
    old.put("prod/key", b"first");
    new.expect_exit(0, IMPORT);
    new.put(ordinary, b"own");
    old.put("prod/key", b"second");
    old.expect_exit(
        0,
        &format!("symbolon destroy {ordinary} --all --yes; symbolon delete prod/key --versions 2"),
    );
    apply(
        &old,
        "blind",
        r#"forbid(principal is Operator, action == Action::"read", resource in Folder::"prod");"#,
    );
    new.expect_exit(4, IMPORT);
    assert!(!new.can_read(&old.path("bot"), "prod/key"));
    assert_eq!(new.ok(&["get", ordinary]), "own");
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long: make test-restores"]
async fn a_terminated_import_still_knows_the_values_that_it_has_replaced() {
    let (old, new) = old_and_new().await;
    let store = |value| {
        old.expect_exit(
            0,
            &format!("seq -f K%03g={value} 600 >keys.env; symbolon import keys.env --to prod --yes"),
        )
    };
    store("first");
    new.expect_exit(0, IMPORT);
    store("second");
    let wait = "timeout 120 sh -c 'until symbolon get prod/k001 --version 2 --reveal; do :; done'";
    new.expect_exit(143, &format!("{IMPORT} & {wait}; kill $!; wait $!"));
    store("third");
    new.expect_exit(0, IMPORT);
    assert_eq!(new.ok(&["get", "prod/k001"]), "third");
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long: make test-restores"]
async fn an_import_takes_no_folder_for_a_rule_set_because_of_its_names() {
    let (old, new) = old_and_new().await;
    let [revoked, updated] = ["data/hr/people/slackwebhook", "data/hr/people/refreshtoken"];
    for path in ["data/hr/keys", "data/hr/keys", "data/hr/rules", revoked, updated] {
        old.put(path, b"first");
    }
    new.expect_exit(0, IMPORT);
    new.put(revoked, b"own");
    old.put(updated, b"second");
    old.ok(&["delete", "data/hr/keys", "--versions", "1"]);
    old.ok(&["destroy", revoked, "--all", "--yes"]);
    new.expect_exit(0, IMPORT);
    assert_eq!([revoked, updated].map(|path| new.ok(&["get", path])), ["own", "second"]);
    new.expect_exit(7, &format!("symbolon get {revoked} --version 1 --reveal"));
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long: make test-restores"]
async fn an_import_survives_input_that_arrives_after_its_connections_have_timed_out() {
    let world = World::with_a_bot().await;
    world.expect_exit(0, "{ sleep 15; echo KEY=value; } | symbolon import - --to prod --yes");
    assert_eq!(world.ok(&["get", "prod/key"]), "value");
}
