//! Commands that are repeated, or given the wrong kind of thing, do no harm and name the step that helps.

use crate::leases::script;
use crate::on_a_cluster::World;

const TYPE: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../testing/third-party/approvals/type ''");

#[tokio::test(flavor = "multi_thread")]
async fn each_error_names_the_step_that_helps() {
    let world = World::with_a_bot().await;
    world.put("prod/shop/first", b"a\nb");
    world.put("prod/shop/second", b"a\nb");
    world.says(2, "symbolon get prod/shop/", "symbolon get prod/shop/ --format env");
    let told = world.ends(2, "symbolon get prod/shop/ --format docker");
    assert!(
        told.contains("prod/shop/first") && told.contains("prod/shop/second"),
        "{told}"
    );
    world.says(
        0,
        &format!("EDITOR=true {TYPE} symbolon edit prod/shop/first"),
        "--wait",
    );

    let cluster = world.cluster.paths().root().display();
    let fresh = format!("echo n | script -qec 'symbolon dev --fresh --dir {cluster}' /dev/null");
    world.says(2, &fresh, "nothing was deleted");

    let invite = "symbolon agent invite spiffe://acme/web --owner me --purpose shop --expires 1d --field invitation";
    world.ends(0, &format!("{invite} >invitation; symbolon join <invitation"));
    world.says(0, "symbolon join <invitation", "has joined already");

    let told = world.ends(
        3,
        "symbolon agent suspend billing-bot; symbolon --identity bot get prod/shop/first",
    );
    assert!(
        told.contains("agent resume") && !told.contains("never registered"),
        "{told}"
    );

    world.ends(
        0,
        "symbolon policy apply policies --sign-within 2s --save late.command; sleep 4",
    );
    let sign = "symbolon command sign late.command --body-hash $(symbolon command show late.command --field body_hash)";
    let told = world.line(sign).output().unwrap();
    assert!(
        !told.status.success() && String::from_utf8_lossy(&told.stderr).contains("expired at"),
        "{told:?}"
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
    script(&world.path("program"), "echo $KEY >>starts; exec sleep 600");
    let words = "--identity bot run --purpose INC-7 --env KEY=prod/app/key --restart 1s --no-mask -- ./program";
    let _run = world.start(words, "run.log");
    world.until_logged("starts", "first").await;
    world.put("prod/app/key", b"first");
    // Time for a restart that must not happen.
    tokio::time::sleep(std::time::Duration::from_secs(3)).await;
    world.put("prod/app/key", b"second");
    world.until_logged("starts", "second").await;
    assert_eq!(world.ends(0, "cat starts"), "first\nsecond\n");
}
