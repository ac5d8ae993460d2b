//! Tests that secrets are imported from files and other clusters byte for byte, and exported unchanged for a shell and
//! for Docker.

use std::fs;

use symbolon_crypto::sign::SigningKey;
use symbolon_devcluster::Spec;
use symbolon_logins::testing::IssuerSigningKey;

use crate::on_a_cluster::{World, text};

/// Variables with values that `.env` files, shells and JSON parsers tend to alter.
const VARIABLES: [(&str, &str); 7] = [
    ("PIN", "00123456789012345678901234567890"),
    ("PASSWORD", " it's $5 \\ `x` \"q\" #1 "),
    ("URL", "postgres://app:s3cret@db/shop?a=b&c=%20"),
    ("http_proxy", "http://proxy:3128"),
    ("HTTP_PROXY", "http://other:3128"),
    ("apiKey", "schlüssel 🔑"),
    ("EMPTY", ""),
];

fn json_string(value: &str) -> String {
    serde_json::to_string(value).unwrap()
}

#[tokio::test(flavor = "multi_thread")]
async fn values_arrive_unchanged_and_leave_again() {
    let world = World::with(Spec::default()).await;
    world.ok(&["policy", "apply", "policies"]);
    let quoted = |value: &str| {
        format!(
            "\"{}\"",
            value.replace('\\', "\\\\").replace('"', "\\\"").replace('$', "\\$")
        )
    };
    let lines = VARIABLES.map(|(name, value)| format!("{name}={}\n", quoted(value)));
    fs::write(world.path("shop.env"), lines.concat()).unwrap();
    // In Vault's JSON, names that differ only in case are rejected, because they map to the same path.
    let fields = VARIABLES.iter().filter(|(name, _)| *name != "http_proxy");
    let fields = fields.map(|(name, value)| format!("{}: {}", json_string(name), json_string(value)));
    let fields: Vec<String> = fields.collect();
    let vault = format!(
        "{{\"request_id\": \"1\", \"data\": {{\"data\": {{{}}}, \"metadata\": {{}}}}}}",
        fields.join(", ")
    );
    fs::write(world.path("vault.json"), vault).unwrap();

    let unconfirmed = world.run(&["import", "shop.env", "--to", "prod/file"]);
    assert_eq!(
        unconfirmed.status.code(),
        Some(2),
        "nobody agreed: {}",
        text(&unconfirmed.stderr)
    );
    assert_eq!(
        world.run(&["get", "prod/file/pin"]).status.code(),
        Some(7),
        "nothing is written"
    );
    for (source, folder, count) in [("shop.env", "prod/file", 7), ("vault.json", "prod/vault", 6)] {
        let output = world.run(&["import", source, "--to", folder, "--yes"]);
        assert_eq!(output.status.code(), Some(0), "{}", text(&output.stderr));
        assert!(
            text(&output.stderr).contains(&format!("{count} secrets written")),
            "{}",
            text(&output.stderr)
        );
        let again = world.run(&["import", source, "--to", folder, "--yes"]);
        assert!(
            text(&again.stderr).contains("nothing to write"),
            "{}",
            text(&again.stderr)
        );

        let env = world.ok(&["get", &format!("{folder}/"), "--format", "env"]);
        fs::write(world.path("out.env"), env).unwrap();
        let docker = world.ok(&["get", &format!("{folder}/"), "--format", "docker"]);
        for (name, value) in VARIABLES
            .into_iter()
            .filter(|(name, _)| count == 7 || *name != "http_proxy")
        {
            let operator = world.cluster.paths().identity("op-1");
            let read = |script: &str| {
                let output = world.program(&operator, "bash", &["-c", script]).output().unwrap();
                text(&output.stdout)
            };
            let sourced = read(&format!("set -a; . ./out.env; printf %s \"${name}\""));
            assert_eq!(sourced, value, "{name} in a shell");
            let run = read(&format!(
                "symbolon run --no-mask --env-from {folder} -- printenv {name}"
            ));
            assert_eq!(run.strip_suffix('\n'), Some(value), "{name} in a run");
            assert!(
                docker.lines().any(|line| line == format!("{name}={value}")),
                "{name} in {docker}"
            );
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn another_cluster_s_secrets_keep_expiry_and_metadata() {
    let world = World::with(Spec::default()).await;
    world.ok(&["policy", "apply", "policies"]);
    // The source is another folder of the same cluster, under a different context name.
    let identity = world.cluster.paths().identity("op-1");
    fs::create_dir_all(world.path(".config/symbolon")).unwrap();
    let config = format!(
        "[contexts.old]\nendpoint = \"{}\"\nidentity = \"{}\"\n",
        world.cluster.endpoint(),
        identity.display()
    );
    fs::write(world.path(".config/symbolon/config.toml"), config).unwrap();
    fs::write(world.path("value"), b"\x00\xff\n").unwrap();
    world.ok(&[
        "put",
        "prod/old/deep/key",
        "@value",
        "--ttl",
        "30d",
        "--content-type",
        "application/x-key",
    ]);
    world.ok(&[
        "metadata",
        "set",
        "prod/old/deep/key",
        "owner=shop",
        "--max-versions",
        "5",
    ]);
    world.put("prod/old/plain", b"v");

    let import = ["import", "--from", "old", "prod/old", "--to", "prod/new", "--yes"];
    let first = world.run(&import);
    assert!(
        text(&first.stderr).contains("2 secrets written"),
        "{}",
        text(&first.stderr)
    );
    let secrets = world.ok(&["list", "prod/new", "--recursive", "--field", "path"]);
    assert_eq!(secrets, "prod/new/deep/key\nprod/new/plain\n");
    let value = world.run(&["get", "prod/new/deep/key"]).stdout;
    assert_eq!(value, b"\x00\xff\n");
    let history = world.ok(&["history", "prod/new/deep/key", "-o", "jsonl"]);
    assert!(
        !history.contains("\"expires\":null") && !history.contains("never"),
        "{history}"
    );
    let metadata = world.ok(&["metadata", "get", "prod/new/deep/key", "-o", "json"]);
    assert!(
        metadata.contains("shop") && metadata.contains("\"max_versions\": 5"),
        "{metadata}"
    );

    let second = world.run(&import);
    assert!(
        text(&second.stderr).contains("nothing to write"),
        "{}",
        text(&second.stderr)
    );
    world.put("prod/old/plain", b"w");
    let third = world.run(&import);
    assert!(
        text(&third.stderr).contains("1 secret written, 1 unchanged"),
        "{}",
        text(&third.stderr)
    );
    let since = world.ok(&["list", "prod/new", "--since", "1h", "--field", "version"]);
    assert_eq!(since, "1\n1\n2\n");
}

#[tokio::test(flavor = "multi_thread")]
async fn access_comes_with_its_issuers_and_without_agents_that_are_suspended_in_part() {
    let (old, new) = tokio::join!(World::with_a_bot(), World::with(Spec::default()));
    let key = IssuerSigningKey::new("k", SigningKey::generate(&mut rand::rng()));
    fs::write(old.path("keys.json"), key.key_set_json()).unwrap();
    old.expect_exit(
        0,
        "symbolon issuer add oidc --name ci --url https://ci.example.org --keys keys.json",
    );
    old.expect_exit(0, "symbolon agent suspend billing-bot prod/payroll");
    old.expect_exit(
        0,
        "symbolon token setup https://id.acme.example; symbolon token add crm",
    );
    old.put("prod/key", b"value");
    new.add_old_context(&old, &old.cluster.paths().identity("op-1"));
    let output = new.expect_exit(0, "symbolon import --from old --access --yes");
    for warning in [
        "billing-bot is skipped because it is suspended",
        "the token audience crm is not migrated",
    ] {
        assert!(output.contains(warning), "{output}");
    }
    new.expect_output(0, "symbolon issuer list", "ci.example.org");

    // An issuer that was removed and added again, with other keys, replaces the imported one.
    let key = IssuerSigningKey::new("second", SigningKey::generate(&mut rand::rng()));
    fs::write(old.path("keys.json"), key.key_set_json()).unwrap();
    old.expect_exit(
        0,
        "symbolon issuer remove ci; symbolon issuer add oidc --name ci --url https://ci.example.org --keys keys.json",
    );
    new.expect_output(0, "symbolon import --from old --access --yes", "added the issuer ci");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_repeated_import_carries_revocations_over_and_keeps_what_was_created_here() {
    let (old, new) = tokio::join!(World::with(Spec::default()), World::with(Spec::default()));
    old.ok(&["policy", "apply", "policies"]);
    old.add_bots(&["kept", "suspended", "removed", "rekeyed"]);
    for path in ["prod/key", "prod/destroyed", "prod/deleted", "prod/rewritten"] {
        old.put(path, b"value");
    }
    old.add_patient();
    new.add_old_context(&old, &old.cluster.paths().identity("op-1"));
    let import = "symbolon import --from old --access";
    new.expect_exit(0, &format!("{import} --yes"));
    new.add_bots(&["local"]);
    new.put("prod/local", b"value");
    new.put("prod/rewritten", b"written here");
    let reveal = format!("symbolon data reveal clinic {:?}", old.path("copy.csv"));
    new.expect_output(0, &reveal, "Second Patient");

    old.rekey_bot("rekeyed");
    old.expect_exit(
        0,
        "symbolon agent suspend suspended --for 1h; symbolon agent suspend suspended; symbolon agent remove removed; symbolon delete prod/deleted --all; \
         symbolon destroy prod/destroyed --all --yes; symbolon destroy prod/rewritten --all --yes; \
         symbolon data erase clinic 1002 --yes; \
         sed -i '/trial/d' policies/all.cedar; symbolon policy apply policies",
    );
    let can_read = |agent: &str, path: &str| new.can_read(&old.path(agent), path);
    new.expect_exit(2, import);
    assert!(can_read("removed", "prod/key"), "nobody has confirmed");
    let output = new.expect_exit(0, &format!("{import} --yes"));
    assert!(output.contains("local exists only in this cluster"), "{output}");

    for agent in ["suspended", "removed", "rekeyed"] {
        assert!(!can_read(agent, "prod/key"), "{agent}");
    }
    assert!(can_read("rekeyed-2", "prod/key") && new.can_read(&new.path("local"), "prod/local"));
    assert!(!can_read("kept", "prod/destroyed") && !can_read("kept", "prod/deleted"));
    assert_eq!(new.ok(&["get", "prod/rewritten"]), "written here");
    assert!(!new.ok(&["policy", "show", "--text"]).contains("trial"));
    new.expect_exit(7, &reveal);
    new.expect_exit(0, import);
    assert!(
        !new.ok(&["agent", "list"]).contains("until"),
        "the suspension is indefinite"
    );

    // A value that was replaced and then deleted must not stay, and an undeletion must not go unnoticed.
    old.put("prod/key", b"second");
    old.expect_exit(
        0,
        "symbolon delete prod/key --versions 2; symbolon undelete prod/deleted --all",
    );
    new.expect_output(8, &format!("{import} --yes"), "symbolon undelete prod/deleted");
    assert!(!can_read("kept", "prod/key"));
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long: make test-restores"]
async fn an_import_warns_of_hidden_secrets_renumbers_leaks_and_rejects_its_own_cluster() {
    let (old, new) = tokio::join!(World::with_a_bot(), World::with(Spec::default()));
    let operator = old.cluster.paths().identity("op-1");
    new.add_old_context(&old, &operator);
    let import = "symbolon import --from old --access --yes";
    assert!(!new.expect_exit(0, import).contains("may not list"));

    old.put("prod/hr/salaries", b"hidden");
    old.put("prod/key", b"leaked");
    old.put("prod/key", b"clean");
    old.ok(&["metadata", "set", "prod/key", "leaked=1"]);
    let forbid = r#"forbid(principal in Group::"operators", action, resource in Folder::"prod/hr");"#;
    fs::write(old.path("policies/hr.cedar"), forbid).unwrap();
    old.ok(&["policy", "apply", "policies"]);
    new.expect_output(0, import, r#"may forbid you to list what is in Folder::"prod/hr""#);
    assert!(!new.ok(&["metadata", "get", "prod/key"]).contains("leaked"));
    new.expect_output(0, import, "nothing to write");

    let permit = r#"permit(principal in Group::"operators", action, resource) unless { resource in Folder::"prod/hr" };
        permit(principal in Group::"operators", action, resource in Folder::"prod/shop");"#;
    old.put("prod/shop/db/key", b"value");
    fs::write(old.path("limited.cedar"), permit).unwrap();
    old.ok(&["policy", "apply", "limited.cedar"]);
    for (folder, is_warned) in [("prod", true), ("prod/shop/db", false)] {
        let output = new.expect_exit(0, &format!("symbolon import --from old {folder} --secrets-only --yes"));
        assert_eq!(output.contains("lets you list everything"), is_warned, "{output}");
    }

    old.add_old_context(&old, &operator);
    old.expect_output(2, import, "this cluster itself");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_person_who_was_erased_before_the_import_stays_erased() {
    let (old, new) = tokio::join!(World::with_a_bot(), World::with(Spec::default()));
    old.add_patient();
    old.expect_exit(0, "symbolon data erase clinic 1002 --yes");
    new.add_old_context(&old, &old.cluster.paths().identity("op-1"));
    new.expect_exit(0, "symbolon import --from old --access --yes");
    let hide = format!("symbolon data hide clinic {:?} 2>/dev/null", old.path("patients.csv"));
    assert_eq!(new.expect_exit(0, &hide), "id,name\n");
}

#[tokio::test(flavor = "multi_thread")]
async fn an_import_reports_a_conflict_instead_of_destroying_a_value_or_keeping_a_leaked_one() {
    let (old, new) = tokio::join!(World::with_a_bot(), World::with_a_bot());
    new.add_old_context(&old, &old.cluster.paths().identity("op-1"));
    old.put("prod/single", b"first");
    old.put("prod/both", b"first");
    old.ok(&["metadata", "set", "prod/single", "--max-versions", "1"]);
    new.expect_exit(0, "symbolon import --from old --yes");
    new.put("prod/single", b"written here");
    new.put("prod/both", b"written here");
    old.put("prod/both", b"second");
    old.put("prod/single", b"second");
    old.put("prod/own", b"value");
    new.put("prod/own", b"written here");
    new.ok(&["metadata", "set", "prod/own", "--max-versions", "1"]);
    // This copy has no record of its origin, like those of earlier builds.
    old.put("prod/leaked", b"leaked");
    new.put("prod/leaked", b"leaked");
    let copied = std::time::SystemTime::now();
    crate::live::eventually("the next version is dated after the copy", async || {
        old.put("prod/leaked", b"replacement");
        copied.elapsed().unwrap().as_secs() >= 3
    })
    .await;
    old.ok(&["destroy", "prod/leaked", "--versions", "1", "--yes"]);
    let output = new.expect_exit(8, "symbolon import --from old --yes");
    for advice in [
        "symbolon destroy prod/leaked",
        "prod/own --max-versions",
        "prod/both import-replace=2",
    ] {
        assert!(output.contains(advice), "{output}");
    }
    for path in ["prod/single", "prod/both", "prod/own"] {
        assert_eq!(new.ok(&["get", path]), "written here");
    }
    new.expect_exit(
        8,
        "symbolon metadata set prod/both import-replace=2; symbolon import --from old --yes",
    );
    assert_eq!(new.ok(&["get", "prod/both"]), "second");
    let checked = &format!(
        "{}; symbolon import --from old --yes",
        crate::import_guards::suggested_check(&output, "prod/leaked")
    );
    assert!(!new.expect_exit(8, checked).contains("unknown origin"));
    old.put("prod/leaked", b"later");
    old.ok(&["destroy", "prod/leaked", "--all", "--yes"]);
    new.expect_output(8, checked, "unknown origin");
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long: make test-restores"]
async fn each_import_follows_the_other_cluster_until_this_one_changes_the_same_thing() {
    let (old, new) = tokio::join!(World::with(Spec::default()), World::with(Spec::default()));
    old.ok(&["policy", "apply", "policies"]);
    old.add_bots(&["worker"]);
    old.put("prod/key", b"value");
    new.add_old_context(&old, &old.cluster.paths().identity("op-1"));
    let import = "symbolon import --from old --access --yes";
    new.expect_exit(0, import);
    let state = |world: &World| {
        let agents = ["owner", "groups"]
            .map(|field| world.expect_exit(0, &format!("symbolon agent list --field {field} | sort")));
        (
            agents,
            world.ok(&["policy", "show", "--text"]),
            world.ok(&["issuer", "list", "--field", "keys"]),
        )
    };
    let set_issuer = |key_id: &str| {
        let key = IssuerSigningKey::new(key_id, SigningKey::generate(&mut rand::rng()));
        fs::write(old.path("keys.json"), key.key_set_json()).unwrap();
        old.expect_exit(
            0,
            "symbolon issuer add oidc --name ci --url https://ci.example.org --keys keys.json",
        );
    };
    for (key_id, change) in [
        (
            "a",
            "symbolon agent change worker --join admins --owner a; cp policies/all.cedar first; echo //a >>policies/all.cedar",
        ),
        (
            "b",
            "symbolon agent change worker --leave admins --owner b; cp first policies/all.cedar",
        ),
        (
            "c",
            "symbolon agent change worker --leave bots --join other; echo //a >>policies/all.cedar",
        ),
    ] {
        set_issuer(key_id);
        old.expect_exit(0, &format!("{change}; symbolon policy apply policies"));
        new.expect_exit(0, import);
        assert_eq!(state(&new), state(&old), "{change}");
    }
    assert!(!new.can_read(&old.path("worker"), "prod/key"));

    new.expect_exit(0, "symbolon agent change worker --owner here");
    old.expect_exit(0, "symbolon agent change worker --owner there --leave other");
    old.expect_exit(0, "echo //waits >>policies/all.cedar; symbolon policy apply policies");
    new.expect_output(8, import, "worker differs in its description, and both");
    assert!(!state(&new).1.contains("waits"));
    let ([owners, groups], ..) = state(&new);
    assert!(owners.contains("here") && groups.contains("other"), "{owners} {groups}");
    new.expect_output(0, "symbolon agent list --field suspended", "true");

    // A change of this cluster alone is no conflict.
    new.expect_exit(0, &format!("symbolon agent change worker --owner there; {import}"));
    new.expect_exit(0, &format!("symbolon agent change worker --join local; {import}"));
}

#[tokio::test(flavor = "multi_thread")]
async fn no_new_value_meets_outdated_permissions_and_no_secret_blocks_a_revocation() {
    let (old, new) = tokio::join!(World::with(Spec::default()), World::with(Spec::default()));
    let forbid = r#"forbid(principal in Group::"operators", action, resource in Folder::"prod/later");"#;
    fs::write(old.path("policies/later.cedar"), forbid).unwrap();
    old.ok(&["policy", "apply", "policies"]);
    old.add_bots(&["suspended", "removed"]);
    old.put("prod/key", b"value");
    new.add_old_context(&old, &old.cluster.paths().identity("op-1"));
    let import = "symbolon import --from old --yes";
    new.expect_exit(2, &format!("{import} prod --to other --access"));
    new.expect_exit(0, &format!("{import} --access"));
    let can_read = |agent: &str| new.can_read(&old.path(agent), "prod/key");

    // Revocations arrive without --access, and a value survives the destruction of an equal one.
    old.put("prod/key", b"value");
    old.expect_exit(
        0,
        "symbolon agent remove removed; symbolon destroy prod/key --versions 1 --yes",
    );
    new.expect_exit(0, &format!("rm -r .config/symbolon/imports; {import}"));
    assert!(!can_read("removed") && can_read("suspended"));

    old.expect_exit(
        0,
        "rm policies/later.cedar; symbolon policy apply policies; symbolon agent suspend suspended",
    );
    old.put("prod/later/key", b"value");
    old.put("prod/key", b"second");
    old.ok(&["agent", "change", "suspended", "--join", "admins"]);
    new.expect_output(8, import, "--access");
    assert!(
        !new.ok(&["agent", "list"]).contains("admins"),
        "the policies for that group may have changed"
    );
    assert!(!can_read("suspended") && new.ok(&["get", "prod/key"]) == "value");
    new.expect_output(8, &format!("{import} --access"), "prod/later/key is skipped");
    new.expect_exit(0, &format!("{import} --access"));
    assert_eq!(new.ok(&["get", "prod/later/key"]), "value");

    // Each cluster has its own agent of this name.
    old.add_bots(&["twin"]);
    new.add_bots(&["twin"]);
    let permit = r#"permit(principal == Agent::"spiffe://acme/twin", action, resource);"#;
    fs::write(old.path("policies/twin.cedar"), permit).unwrap();
    old.ok(&["policy", "apply", "policies"]);
    new.expect_output(8, &format!("{import} --access"), "another agent in this cluster");
    assert!(!new.ok(&["policy", "show", "--text"]).contains("twin"));
    old.put("prod/key", b"third");
    new.expect_output(0, &format!("{import} --secrets-only"), "1 secret written");
}

impl World {
    /// Adds the context `old`, in which `identity` uses the cluster of `old`.
    pub(crate) fn add_old_context(&self, old: &Self, identity: &std::path::Path) {
        let endpoint = old.cluster.endpoint();
        let context = format!("[contexts.old]\nendpoint = {endpoint:?}\nidentity = {identity:?}\n");
        fs::create_dir_all(self.path(".config/symbolon")).unwrap();
        fs::write(self.path(".config/symbolon/config.toml"), context).unwrap();
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn neither_swapped_contexts_nor_removed_metadata_nor_a_failed_erasure_brings_data_back() {
    let (old, new) = tokio::join!(World::with_a_bot(), World::with_a_bot());
    new.add_old_context(&old, &old.cluster.paths().identity("op-1"));
    old.add_old_context(&new, &new.cluster.paths().identity("op-1"));
    let import = "symbolon import --from old --yes";
    for path in ["prod/there", "prod/here", "prod/replaced"] {
        old.put(path, b"leaked");
    }
    new.expect_exit(0, import);
    old.ok(&["destroy", "prod/there", "--all", "--yes"]);
    new.ok(&["metadata", "set", "prod/here", "class=restricted"]);
    let output = old.expect_exit(8, import);
    assert!(
        output.contains("swapped") && output.contains("prod/here was imported from this cluster"),
        "{output}"
    );
    old.expect_exit(7, "symbolon get prod/there --reveal");

    new.put("prod/replaced", b"fresh");
    new.expect_exit(
        0,
        "symbolon metadata set prod/replaced a=b --replace; symbolon destroy prod/here --all --yes; \
         symbolon metadata set prod/here --remove imported-from --remove class",
    );
    new.expect_output(8, import, "prod/here is skipped");
    new.expect_exit(7, "symbolon get prod/here --reveal");
    assert_eq!(new.ok(&["get", "prod/replaced"]), "fresh");

    old.add_patient();
    old.expect_exit(0, "symbolon data erase clinic 1002 --yes");
    let forbid = r#"forbid(principal, action == Action::"destroy", resource in Folder::"data");"#;
    fs::write(new.path("policies/keep.cedar"), forbid).unwrap();
    new.ok(&["policy", "apply", "policies"]);
    new.expect_exit(4, import);
    new.expect_exit(7, "symbolon get data/clinic/keys --reveal");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_person_stays_erased_even_if_the_importer_may_not_see_the_keys_here() {
    let (old, new) = tokio::join!(World::with_a_bot(), World::with_a_bot());
    old.add_patient();
    old.expect_exit(0, "symbolon data erase clinic 1002 --yes");
    let forbid = r#"forbid(principal, action == Action::"readMetadata", resource in Folder::"data/clinic/people");"#;
    fs::write(new.path("policies/hidden.cedar"), forbid).unwrap();
    new.ok(&["policy", "apply", "policies"]);
    new.add_old_context(&old, &old.cluster.paths().identity("op-1"));
    new.expect_exit(0, "symbolon import --from old --yes");
    let hide = format!("symbolon data hide clinic {:?} 2>/dev/null", old.path("patients.csv"));
    assert_eq!(new.expect_exit(0, &hide), "id,name\n");
}

#[tokio::test(flavor = "multi_thread")]
async fn an_agent_whose_restriction_is_held_back_is_suspended_instead() {
    let (old, new) = tokio::join!(World::with(Spec::default()), World::with(Spec::default()));
    let policies = r#"forbid(principal in Group::"barred", action, resource);
        forbid(principal is Agent, action, resource) when { principal.owner == "nobody" };"#;
    fs::write(old.path("policies/limits.cedar"), policies).unwrap();
    old.ok(&["policy", "apply", "policies"]);
    old.add_bots(&["barred", "orphan", "promoted"]);
    old.put("prod/key", b"value");
    old.put("prod/rotated", b"leaked");
    new.add_old_context(&old, &old.cluster.paths().identity("op-1"));
    new.expect_exit(0, "symbolon import --from old --access --yes");
    old.put("prod/rotated", b"fresh");
    old.expect_exit(
        0,
        "symbolon agent change barred --join barred; symbolon agent change orphan --owner nobody; \
         symbolon agent change promoted --join admins --purpose other; symbolon destroy prod/rotated --versions 1 --yes; \
         echo // >>policies/all.cedar; symbolon policy apply policies",
    );
    let can_read = || ["barred", "orphan", "promoted"].map(|agent| new.can_read(&old.path(agent), "prod/key"));
    new.expect_output(
        8,
        "symbolon import --from old --dry-run",
        "prod/rotated will have no readable value",
    );
    assert_eq!(can_read(), [true; 3]);
    new.expect_exit(8, "symbolon import --from old --yes");
    assert_eq!(can_read(), [false, false, true]);
}
