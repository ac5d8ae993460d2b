//! Tests that commands which are repeated, or given the wrong kind of argument, do no harm and suggest a helpful next
//! step.

use crate::leases::write_script;
use crate::on_a_cluster::World;

const TYPE: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../testing/third-party/approvals/type ''");

#[tokio::test(flavor = "multi_thread")]
async fn each_error_names_the_step_that_helps() {
    let world = World::with_a_bot().await;
    world.put("prod/shop/first", b"a\nb");
    world.put("prod/shop/second", b"a\nb");
    world.expect_output(2, "symbolon get prod/shop/", "symbolon get prod/shop/ --format env");
    let output = world.expect_exit(2, "symbolon get prod/shop/ --format docker");
    assert!(
        output.contains("prod/shop/first") && output.contains("prod/shop/second"),
        "{output}"
    );
    world.expect_output(
        0,
        &format!("EDITOR=true {TYPE} symbolon edit prod/shop/first"),
        "--wait",
    );

    let cluster = world.cluster.paths().root().display();
    let fresh = format!("echo n | script -qec 'symbolon dev --fresh --dir {cluster}' /dev/null");
    world.expect_output(2, &fresh, "nothing was deleted");

    let invite = "symbolon agent invite spiffe://acme/web --owner me --purpose shop --expires 1d --field invitation";
    world.expect_exit(0, &format!("{invite} >invitation; symbolon join <invitation"));
    world.expect_output(0, "symbolon join <invitation", "has already joined");

    let output = world.expect_exit(
        3,
        "symbolon agent suspend billing-bot; symbolon --identity bot get prod/shop/first",
    );
    assert!(
        output.contains("agent resume") && !output.contains("never registered"),
        "{output}"
    );

    world.expect_exit(
        0,
        "symbolon policy apply policies --sign-within 2s --save late.command; sleep 4",
    );
    let sign = "symbolon command sign late.command --body-hash $(symbolon command show late.command --field body_hash)";
    let output = world.line(sign).output().unwrap();
    assert!(
        !output.status.success() && String::from_utf8_lossy(&output.stderr).contains("expired at"),
        "{output:?}"
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn a_program_restarts_with_its_own_purpose_and_only_for_another_value() {
    let world = World::with_a_bot().await;
    world.put("prod/app/key", b"first");
    let policy = r#"permit(principal is Agent, action == Action::"read", resource) when { context.statedPurpose == "INC-7" };
        permit(principal is Agent, action in [Action::"list", Action::"readMetadata"], resource);"#;
    std::fs::write(world.path("policies/on-call.cedar"), policy).unwrap();
    world.ok(&["policy", "apply", "policies"]);
    write_script(&world.path("program"), "echo $KEY >>starts; exec sleep 600");
    let args = "--identity bot run --purpose INC-7 --env KEY=prod/app/key --restart 1s --no-mask -- ./program";
    let _run = world.start(args, "run.log");
    world.wait_for_log("starts", "first").await;
    world.put("prod/app/key", b"first");
    // Leave time for a restart, which must not happen.
    tokio::time::sleep(std::time::Duration::from_secs(3)).await;
    world.put("prod/app/key", b"second");
    world.wait_for_log("starts", "second").await;
    assert_eq!(world.expect_exit(0, "cat starts"), "first\nsecond\n");
}
