//! Tests the identity that a command gets from `symbolon run`, and an identity that is given as text.

use crate::on_a_cluster::World;

#[tokio::test(flavor = "multi_thread")]
async fn a_command_never_gets_a_stronger_identity_than_its_run() {
    let world = World::with_a_bot().await;
    world.put("prod/key", b"an-api-key-0123456789");
    world.put("prod/payroll", b"only-for-operators");
    world.expect_exit(
        0,
        "symbolon allow billing-bot --read prod/key --expires 1d; symbolon get prod/payroll",
    );
    let run = "run --env KEY=prod/key";
    let text = r#"SYMBOLON_IDENTITY="$(base64 -w0 bot)" symbolon"#;
    for symbolon in ["symbolon --identity bot", text] {
        world.expect_exit(0, &format!("{symbolon} {run} -- sh -c 'cd /; symbolon get prod/key'"));
        world.expect_output(
            4,
            &format!("{symbolon} {run} -- symbolon get prod/payroll"),
            "may not read",
        );
        // The sandbox needs no proxied key.
        let locked = format!(
            "{symbolon} {run} --lock -- sh -c 'test $KEY && ! symbolon get prod/key && ! touch /etc/locked && echo isolated'"
        );
        world.expect_output(0, &locked, "isolated");
    }
    // Neither a relative path nor a project's file is found from another directory.
    let elsewhere = format!("{run} -- sh -c 'cd /; symbolon get prod/payroll'");
    world.expect_exit(4, &format!("SYMBOLON_IDENTITY=bot symbolon {elsewhere}"));
    world.expect_exit(
        4,
        &format!(
            r#"context() {{ printf '[contexts.%s]\nendpoint = "%s"\nidentity = "%s"\n' $1 "$SYMBOLON_ENDPOINT" "$2"; }}
            (echo 'context = "admin"'; context admin "$SYMBOLON_IDENTITY"; context shop "$PWD/bot") >contexts.toml
            export SYMBOLON_CONFIG=$PWD/contexts.toml; unset SYMBOLON_ENDPOINT SYMBOLON_IDENTITY
            mkdir shop; cd shop; echo 'context = "shop"' >.symbolon.toml; symbolon {elsewhere}"#
        ),
    );
    // Another project still selects its own context.
    world.expect_exit(
        0,
        &format!(
            r#"export SYMBOLON_CONFIG=$PWD/contexts.toml; unset SYMBOLON_ENDPOINT SYMBOLON_IDENTITY
            echo 'context = "admin"' >.symbolon.toml; cd shop; symbolon {}"#,
            elsewhere.replace("cd /", "cd ..")
        ),
    );
    std::fs::remove_file(world.path(".symbolon.toml")).unwrap();
    let printed = world.expect_exit(0, &format!("{text} {run} -- printenv SYMBOLON_IDENTITY"));
    assert!(printed.len() < 400, "the identity is masked");
    world.expect_output(
        2,
        r#"symbolon --identity "$(cat bot)" get prod/key"#,
        "--identity takes a file",
    );
    let damaged = world.expect_exit(1, r#"SYMBOLON_IDENTITY="$(tail -n+2 bot | tac)" symbolon get prod/key"#);
    let identity = std::fs::read_to_string(world.path("bot")).unwrap();
    assert!(
        identity.lines().all(|line| line.len() < 30 || !damaged.contains(line)),
        "{damaged}"
    );
}
