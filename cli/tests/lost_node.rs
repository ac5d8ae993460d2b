//! Tests recovery when one node is permanently lost and another was restarted. `status` must name the command that lets
//! the cluster serve again. Operators who joined later must be able to sign it, although too few nodes are serving to
//! list them.

use std::process::Output;
use std::time::{Duration, Instant};

use symbolon_devcluster::Spec;
use symbolon_devcluster::limits::READY_TIMEOUT;
use symbolon_fault_injection::ClockShim;
use symbolon_wire::v1::StatusReply;

use crate::live::eventually;
use crate::on_a_cluster::{World, text};

#[tokio::test(flavor = "multi_thread")]
async fn operators_end_the_wait_for_a_lost_node() {
    let mut world = World::with(Spec::default()).await;
    world.ok(&["policy", "apply", "policies"]);
    world.put("prod/key", b"value");
    world.ok(&["operator", "new", "spiffe://acme/operator/eve", "--out", "eve"]);
    world.ok(&["operator", "add", "eve.pub", "--signatures", "2"]);
    // A waiting node checks signatures against the operators that it has applied.
    world.wait_for_replication();

    world.cluster.kill(3).unwrap();
    world.cluster.kill(2).unwrap();
    world.cluster.start(2).unwrap();
    let start = Instant::now();
    loop {
        let status = text(&world.run(&["status"]).stderr);
        if status.contains("node 2 is booting") && status.contains("symbolon operator lost 3") {
            break;
        }
        assert!(start.elapsed() < Duration::from_secs(30), "{status}");
    }

    let with_one_signature = world.run(&["operator", "override", "3"]);
    assert_eq!(
        with_one_signature.status.code(),
        Some(4),
        "{}",
        text(&with_one_signature.stderr)
    );
    assert!(
        text(&with_one_signature.stderr).contains("--save FILE"),
        "{}",
        text(&with_one_signature.stderr)
    );
    world.ok(&["operator", "override", "3", "--save", "override.command"]);
    let hash = world.ok(&["command", "show", "override.command", "--field", "body_hash"]);
    let sign = ["command", "sign", "override.command", "--body-hash", hash.trim()];
    let signed: Output = world.command(&world.path("eve"), &sign).output().unwrap();
    assert_eq!(signed.status.code(), Some(0), "{}", text(&signed.stderr));
    world.ok(&["command", "submit", "override.command"]);
    assert_eq!(world.ok(&["get", "prod/key", "--reveal"]), "value");
}

/// Log time does not advance while there is no leader. In this test, the clocks of the restarted nodes are an hour
/// ahead of it.
#[tokio::test(flavor = "multi_thread")]
async fn operators_end_the_wait_an_hour_later() {
    for command in ["override", "lost"] {
        let mut world = World::with(Spec::default()).await;
        world.ok(&["policy", "apply", "policies"]);
        world.put("prod/key", b"value");
        world.wait_for_replication();
        for node in [1, 2, 3] {
            world.cluster.kill(node).unwrap();
        }
        for node in [1, 2] {
            let clock = ClockShim::new(&world.cluster.root().join(format!("clock-{node}")));
            clock.set_offset_ms(3_600_000).unwrap();
            world.cluster.start_with(node, clock.variables()).unwrap();
        }
        let start = Instant::now();
        while text(&world.run(&["status"]).stderr).matches("is booting").count() < 2 {
            assert!(start.elapsed() < Duration::from_secs(30), "the nodes do not start");
        }
        world.ok(&["operator", command, "3"]);
        assert_eq!(world.ok(&["get", "prod/key", "--reveal"]), "value");
        world.put("prod/later", b"value");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn operators_can_make_changes_while_log_time_lags_but_not_with_a_wrong_clock() {
    let mut world = World::with_a_bot().await;
    let clock = ClockShim::new(&world.path("clock"));
    for node in [1, 2] {
        world.cluster.stop(node).await.unwrap();
        world.cluster.start_with(node, clock.variables()).unwrap();
        world.cluster.wait_ready(READY_TIMEOUT).await.unwrap();
    }
    let run_with_clock = |world: &World, line: &str| world.line(line).envs(clock.variables()).output().unwrap();
    let change = "symbolon token add sales";
    world.expect_exit(0, "symbolon token setup https://id.acme.example");

    let wrong_clock = ClockShim::new(&world.path("wrong-clock"));
    wrong_clock.set_offset_ms(3_600_000).unwrap();
    let output = world.line(change).envs(wrong_clock.variables()).output().unwrap();
    assert!(text(&output.stderr).contains("SY0411"), "{}", text(&output.stderr));

    // Without node 3, log time follows the other two clocks only after a minute.
    world.cluster.kill(3).unwrap();
    eventually("a change succeeds", async || {
        run_with_clock(&world, change).status.success()
    })
    .await;
    clock.set_offset_ms(3_600_000).unwrap();
    let operator = world.cluster.operator().await.unwrap();
    let is_lagging = |(_, status): &(u16, Result<StatusReply, _>)| {
        status
            .as_ref()
            .is_ok_and(|status| status.clocks_ms > status.log_time_ms + 600_000)
    };
    eventually("log time lags", async || {
        operator
            .status()
            .await
            .iter()
            .filter(|answer| is_lagging(answer))
            .count()
            == 2
    })
    .await;
    for line in [
        "symbolon token add crm",
        "symbolon agent suspend billing-bot prod --for 30m",
    ] {
        let output = run_with_clock(&world, line);
        assert!(output.status.success(), "{line}: {}", text(&output.stderr));
    }

    world.cluster.start_with(3, clock.variables()).unwrap();
    world.wait_until_log_time_catches_up().await;
    let read = run_with_clock(&world, "symbolon --identity bot get prod/key");
    assert!(text(&read.stderr).contains("suspended"), "{}", text(&read.stderr));
}

#[tokio::test(flavor = "multi_thread")]
async fn nobody_waits_for_a_node_that_operators_declared_lost() {
    let mut world = World::with(Spec::default()).await;
    world.ok(&["policy", "apply", "policies"]);
    world.put("prod/key", b"value");
    let while_running = world.run(&["operator", "lost", "3"]);
    assert!(text(&while_running.stderr).contains("node 3 is responding, so it is not lost"));

    world.cluster.kill(3).unwrap();
    world.ok(&["operator", "lost", "3"]);
    for node in [1, 2] {
        world.cluster.kill(node).unwrap();
        world.cluster.start(node).unwrap();
        let start = Instant::now();
        while !world
            .cluster
            .http(node, "/ready")
            .await
            .is_ok_and(|response| response.status == 200)
        {
            assert!(start.elapsed() < Duration::from_secs(30), "node {node} waits");
            tokio::time::sleep(Duration::from_millis(100)).await;
        }
    }
    world.put("prod/other", b"value");
    assert_eq!(world.ok(&["get", "prod/key", "--reveal"]), "value");

    world.cluster.start(3).unwrap();
    let start = Instant::now();
    loop {
        let log = std::fs::read_to_string(world.cluster.paths().log(3)).unwrap();
        if log.contains("operators declared node 3 lost") {
            break;
        }
        assert!(start.elapsed() < Duration::from_secs(30), "{log}");
        tokio::time::sleep(Duration::from_millis(100)).await;
    }
    let status = world.run(&["status"]);
    assert!(text(&status.stdout).contains("lost"), "{}", text(&status.stdout));
    world.ok(&["audit", "verify", "--node", "1"]);
}
