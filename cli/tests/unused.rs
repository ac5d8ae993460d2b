//! Tests `access --unused` on real nodes.

use crate::on_a_cluster::World;

#[tokio::test(flavor = "multi_thread")]
async fn the_proposal_keeps_what_was_used_and_needs_all_logs() {
    let mut world = World::with_a_bot().await;
    for path in ["prod/stripe/key", "prod/db/password"] {
        world.put(path, b"value");
    }
    world.expect_exit(
        0,
        r#"symbolon identity new spiffe://acme/agent/billing --out billing
           symbolon agent register billing.pub --group billing --owner dev@acme --purpose tests --expires 1d
           symbolon allow billing --read prod/db --expires 1d
           echo '@id("wide") permit(principal in Group::"billing", action, resource in Folder::"prod");' > policies/wide.cedar
           symbolon policy apply policies"#,
    );
    let as_billing = |arguments: &str| format!("symbolon --identity billing {arguments}");
    let uses = [
        "get prod/stripe/key --reveal",
        "put prod/stripe/new - <billing.pub",
        "list prod",
    ]
    .map(as_billing);
    uses.iter().for_each(|command| drop(world.expect_exit(0, command)));
    world.expect_exit(7, &as_billing("get prod/stripe/optional --reveal"));

    let output = world.expect_exit(0, "symbolon access --unused --to proposed -o jsonl");
    let wide = output.lines().find(|line| line.contains(r#""policy":"wide""#)).unwrap();
    assert!(
        wide.contains(r#""used":["read","write"],"only_in":"prod/stripe/""#),
        "{output}"
    );
    world.expect_output(2, "symbolon access --unused --to proposed", "exists");
    world.expect_exit(0, "symbolon policy apply proposed/policies");
    uses.iter().for_each(|command| drop(world.expect_exit(0, command)));
    world.expect_exit(4, &as_billing("get prod/db/password --reveal"));
    world.expect_exit(4, &as_billing("delete prod/stripe/key --all"));

    world.cluster.kill(3).unwrap();
    // This waits for a new leader, if node 3 has led.
    world.ok(&["agent", "list"]);
    let output = world.line("symbolon access --unused --timeout 2s").output().unwrap();
    let message = String::from_utf8_lossy(&output.stderr);
    assert!(
        !output.status.success() && message.contains("the log of node 3 cannot be read"),
        "{message}"
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn a_certificate_counts_only_for_the_permits_that_it_needed() {
    let world = World::with_tokens().await;
    world.expect_exit(
        0,
        "symbolon ca setup
        for host in used idle; do symbolon allow billing-bot --host $host --expires 1d; done
        symbolon --identity bot cert --once --to tls --host used
        symbolon access --unused --to proposed; symbolon policy apply proposed/policies",
    );
    world.expect_exit(0, "symbolon --identity bot cert --once --to again --host used");
    world.expect_exit(4, "symbolon --identity bot cert --once --to other --host idle");
    world.expect_exit(4, "symbolon --identity bot run --token FILE=crm -- true");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_valid_certificate_from_before_the_period_keeps_its_permit() {
    let world = World::with_ca().await;
    let get = "symbolon --identity bot cert --once --to tls --host db";
    world.expect_exit(
        0,
        &format!("symbolon allow billing-bot --host idle --expires 1d; {get}; sleep 2"),
    );
    world.expect_exit(
        0,
        "symbolon access --unused --since 1s --to proposed && symbolon policy apply proposed/policies",
    );
    world.expect_exit(0, get);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_review_gives_a_namesake_no_permission_and_calls_no_approver_idle() {
    let world = World::with_ca().await;
    let review = "symbolon access --path certs/hosts/db --action issue";
    world.expect_output(0, review, "agent/billing-bot");
    world.expect_exit(
        0,
        r#"symbolon --identity bot cert --once --to tls --host db; symbolon agent remove billing-bot
        symbolon identity new $(symbolon --identity bot identity show --field name) --out new
        symbolon agent register new.pub --owner another-team --purpose tests --expires 1d
        echo '@id("approvers") permit(principal, action == Action::"approve", resource);' >policies/approvers.cedar
        symbolon policy apply policies; symbolon audit report --since 1h --to report"#,
    );
    assert!(!world.expect_exit(0, review).contains("agent/billing-bot"));
    assert!(
        !world
            .expect_exit(0, "grep another-team report/access.csv")
            .contains("certs/")
    );
    world.expect_output(0, "grep approvers report/access.csv", "unknown");
}
