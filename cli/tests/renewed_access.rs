//! Tests what long-running commands do when their certificate, token or identity is replaced.

use std::fs;

use crate::live::eventually;
use crate::on_a_cluster::World;

#[tokio::test(flavor = "multi_thread")]
async fn a_new_certificate_restarts_a_program_that_waits_for_a_later_restart() {
    let world = World::with_ca().await;
    world.expect_exit(
        0,
        "printf first | symbolon put app/key -; symbolon allow billing-bot --read app/key --expires 1d",
    );
    let _run = world.start(
        "--identity bot run --cert --env KEY=app/key --restart 24h -- \
         sh -c 'openssl x509 -noout -serial -in $SYMBOLON_CERT_DIR/tls.crt >>serials; exec cat'",
        "run.log",
    );
    world.wait_for_log("serials", "serial=").await;
    world.expect_exit(
        0,
        "printf second | symbolon put app/key -; symbolon cert revoke $(cat serials)",
    );
    let starts = || fs::read_to_string(world.path("serials")).unwrap().lines().count();
    eventually("the program restarts", async || starts() > 1).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_service_whose_copy_of_the_identity_is_outdated_exits() {
    let world = World::with_ca().await;
    world.expect_exit(0, "mkdir credentials; cp bot credentials");
    let copy = world.path("credentials/bot");
    let arguments = [
        "--identity",
        copy.to_str().unwrap(),
        "cert",
        "--to",
        "tls",
        "--host",
        "db",
    ];
    let mut service = world.start_as_bot(&arguments, "cert.log", |command| {
        command.env("CREDENTIALS_DIRECTORY", world.path("credentials"))
    });
    eventually("there is a certificate", async || world.path("tls/tls.crt").exists()).await;
    world.expect_exit(0, "symbolon agent remove billing-bot");
    eventually("the service exits", async || service.0.try_wait().unwrap().is_some()).await;
    assert!(!service.0.wait().unwrap().success());
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long: make test-long"]
async fn publishing_names_each_root_that_it_removes() {
    let world = World::with_ca().await;
    let publish = "symbolon ca publish roots";
    world.expect_exit(0, publish);
    assert!(!world.expect_exit(0, publish).contains("removed"));
    world.expect_output(0, &format!("symbolon ca rekey --leaked; {publish}"), "was removed");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_valid_token_stays_masked_however_many_follow_it() {
    let world = World::with_tokens().await;
    let program =
        "first=$(cat $FILE); echo started >started; while [ -e started ]; do sleep 0.1; done; echo end $first >&2";
    let _run = world.start(
        &format!("--identity bot run --token FILE=crm -- sh -c '{program}'"),
        "run.log",
    );
    world.wait_for_log("started", "started").await;
    world.expect_exit(
        0,
        "for number in $(seq 36); do symbolon token add other$number; sleep 0.6; done; rm started",
    );
    world.wait_for_log("run.log", "end ").await;
    assert!(!fs::read_to_string(world.path("run.log")).unwrap().contains("eyJ"));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_certificate_from_an_earlier_start_is_revoked_once_its_hosts_are_denied() {
    let world = World::with_ca().await;
    let get = "symbolon --identity bot cert --once --to tls --host db";
    world.expect_exit(
        0,
        &format!("symbolon allow billing-bot --host pay --expires 1d; {get} --host pay; {get}"),
    );
    assert!(!world.expect_exit(0, "symbolon cert list").contains("revoked"));
    world.expect_exit(
        0,
        &format!("rm $(grep -l hosts/pay policies/*); symbolon policy apply policies; {get}"),
    );
    let list = world.expect_exit(0, "symbolon cert list");
    assert!(
        list.lines()
            .any(|line| line.contains("pay") && line.contains("revoked")),
        "{list}"
    );
    assert_eq!(list.matches("valid").count(), 1, "{list}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_command_gives_up_its_key_when_an_earlier_certificate_for_it_is_revoked() {
    let world = World::with_ca().await;
    world.expect_exit(0, "symbolon allow billing-bot --cert --expires 1d");
    let _run = world.start(
        "--identity bot run --cert -- sh -c 'cp -L $SYMBOLON_CERT_DIR/tls.* .; ln -s $SYMBOLON_CERT_DIR tls; exec cat'",
        "run.log",
    );
    eventually("the command starts", async || world.path("tls").exists()).await;
    // A shorter lifetime causes a renewal.
    world.expect_exit(0, "symbolon ca setup --for 10m");
    world.wait_for_output("cmp tls.crt tls/tls.crt", "differ").await;
    world.expect_exit(
        0,
        "cmp tls.key tls/tls.key; symbolon cert revoke $(openssl x509 -noout -serial -in tls.crt)",
    );
    world.wait_for_output("cmp tls.key tls/tls.key", "differ").await;
    assert_eq!(world.expect_exit(0, "symbolon cert list").matches("valid").count(), 1);
}

#[tokio::test(flavor = "multi_thread")]
async fn status_names_each_server_of_a_host_that_lacks_a_certificate() {
    let world = World::with_ca().await;
    world.expect_output(
        0,
        "symbolon identity new spiffe://local/server/replica --out replica
        symbolon agent register replica.pub --owner ops@acme --purpose tests --expires 90d
        symbolon allow replica --host db --expires 90d
        symbolon --identity bot cert --once --to tls --host db; symbolon status || true",
        "replica has no valid certificate for db",
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn another_cluster_that_denies_a_certificate_leaves_the_roots_alone() {
    let (world, other) = tokio::join!(World::with_ca(), World::with_ca());
    let get = format!(
        "symbolon --identity bot cert --once --to {} --host",
        world.path("tls").display()
    );
    world.expect_exit(0, &format!("{get} db; cp tls/ca.crt roots"));
    other.expect_output(4, &format!("{get} denied"), "another cluster");
    // Earlier builds did not store the cluster.
    world.expect_exit(0, "sed -i s/cluster/unknown/ tls/current/state.json");
    other.expect_output(4, &format!("{get} denied"), "another cluster");
    world.expect_exit(0, "cmp tls/ca.crt roots");
    other.expect_exit(0, &format!("{get} db"));
    world.expect_exit(1, "cmp tls/ca.crt roots");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_reload_that_cannot_be_noted_is_not_repeated() {
    let world = World::with_ca().await;
    let get = "--identity bot cert --to tls --host db";
    world.expect_exit(0, &format!("symbolon {get} --once; ln -s nowhere tls/current/reloaded"));
    let _service = world.start(&format!("{get} --reload 'echo >>reloads'"), "cert.log");
    world.wait_for_log("cert.log", "has loaded its files").await;
    assert_eq!(fs::read_to_string(world.path("reloads")).unwrap(), "\n");
}

#[tokio::test(flavor = "multi_thread")]
async fn allow_replaces_its_policy_whatever_the_order_of_its_options() {
    let world = World::with_ca().await;
    world.expect_exit(
        0,
        "symbolon allow billing-bot --host web --host pay --expires 90d
        symbolon allow billing-bot --host pay --host web --expires 2d
        symbolon allow billing-bot --host pay --host web --expires 1d",
    );
    assert_eq!(world.expect_exit(0, "grep -l hosts/pay policies/*").lines().count(), 1);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_renewal_keeps_its_purpose_and_notices_another_role() {
    let world = World::with_tokens().await;
    let add = "symbolon token add cloud --aws arn:aws:iam::123456789012:role";
    let permit =
        r#"permit(principal, action == Action::"issue", resource) when { context.statedPurpose == "nightly" };"#;
    fs::write(world.path("policies/nightly.cedar"), permit).unwrap();
    world.expect_exit(
        0,
        &format!("{add}/admin; symbolon policy apply policies; mkdir ~/.aws; touch ~/.aws/credentials"),
    );
    let run = "--identity bot run --purpose nightly --token cloud";
    let program = "sh -c 'cat $AWS_CONFIG_FILE && echo $AWS_ROLE_ARN $AWS_SDK_LOAD_CONFIG >&2; exec cat'";
    let _warned = world.start(&format!("{run} -- {program}"), "warned.log");
    let _restarted = world.start(&format!("{run} --restart 1s -- {program}"), "restarted.log");
    world.wait_for_log("warned.log", "role/admin 1").await;
    world.wait_for_log("restarted.log", "role/admin 1").await;
    world.expect_exit(0, &format!("{add}/reader --replace"));
    world.wait_for_log("warned.log", "no longer names").await;
    world.wait_for_log("restarted.log", "role/reader").await;
    world.expect_exit(0, "symbolon token remove cloud; symbolon token add cloud");
    world.wait_for_log("warned.log", "deleted the token").await;
    world.wait_for_log("restarted.log", "has no platform").await;
    assert!(
        !fs::read_to_string(world.path("warned.log"))
            .unwrap()
            .contains("renewed the token")
    );
}
