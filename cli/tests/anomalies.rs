//! Tests baselines, anomalies and automatic suspension on real nodes. The agents' earlier weeks are generated.

use std::fs;

use serde_json::{Value, json};
use symbolon_audit::follow::Entry;
use symbolon_baseline::limits::DAY_MS;
use symbolon_baseline::{Detector, NetworkNames, Watcher};
use symbolon_cli_common::times::now_ms;
use symbolon_wire::limits::AUDIT_PAGE_MAX;
use symbolon_wire::v1::AuditLeaf;

use crate::console::Console;
use crate::leases::ChildGuard;
use crate::live::eventually;
use crate::on_a_cluster::World;

const READ: &str = "symbolon --identity billing get prod/stripe/key --reveal";
const NOTIFY: &str = "--identity notifier notify --run ./receiver --anomalies";

async fn set_up() -> World {
    let world = World::with_a_bot().await;
    world.put("prod/stripe/key", b"value");
    world.expect_exit(
        0,
        r#"register() {
             symbolon identity new spiffe://acme/agent/$1 --out $1
             symbolon agent register $1.pub --owner dev@acme --purpose tests --expires 365d ${2:-}
           }
           register billing '--group watched'; register unwatched; register responder; register notifier
           for name in billing unwatched; do symbolon allow $name --read prod/stripe --expires 90d; done
           echo 'permit(principal == Agent::"spiffe://acme/agent/notifier",
                 action in [Action::"readAudit", Action::"readPolicy"], resource);' > policies/notifier.cedar
           symbolon policy apply policies
           printf '#!/bin/sh\ntest ! -e down && cat >> received\n' > receiver; chmod +x receiver"#,
    );
    world
}

/// Writes baselines in which both agents have read their secret from `source` on each of the last 40 days.
async fn write_history(world: &World, path: &str, source: &str) {
    let mut detector = Detector::new(2, NetworkNames::default());
    for days_ago in (1..=40).rev() {
        for (name, node) in [("billing", 1), ("billing", 2), ("unwatched", 1), ("unwatched", 2)] {
            let leaf = Box::new(AuditLeaf {
                local_time_ms: now_ms().unwrap() - days_ago * DAY_MS,
                principal_name: format!("spiffe://acme/agent/{name}"),
                source: source.to_owned(),
                action: "read".to_owned(),
                resource: "prod/stripe/key".to_owned(),
                allowed: true,
                ..AuditLeaf::default()
            });
            detector.add(&Entry { node, index: 0, leaf });
        }
    }
    let cluster = world.cluster.operator().await.unwrap().roster().cluster.to_string();
    let state = json!({"format": 1, "cluster": cluster, "positions": {}, "detector": detector, "anomalies": []});
    fs::write(world.path(path), state.to_string()).unwrap();
}

/// Returns the path of the only file whose name matches `pattern`.
fn find(world: &World, pattern: &str) -> String {
    let output = world.expect_exit(0, &format!("find . \"$HOME\" -name '{pattern}' | head -n 1"));
    output.trim().to_owned()
}

async fn start_notify(world: &World, options: &str) -> ChildGuard {
    let notify = world.start(&format!("{NOTIFY} {options}"), "notify.log");
    wait_for(world, "notify.log", "watching for anomalies").await;
    notify
}

async fn wait_for(world: &World, file: &str, text: &str) -> String {
    let read = || fs::read_to_string(world.path(file)).unwrap_or_default();
    eventually(text, async || read().contains(text)).await;
    read()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_stolen_key_is_suspended_while_the_receiver_is_down_and_not_again_after_a_new_key() {
    let world = set_up().await;
    world.expect_output(
        2,
        &format!("symbolon {NOTIFY} --suspend-as responder"),
        "no policy lets",
    );
    world.expect_output(2, &format!("symbolon {NOTIFY} --suspend-as billing"), "may also read");
    world.expect_exit(0, "symbolon allow responder --suspend watched --expires 365d");
    let notify = start_notify(&world, "").await;
    eventually("the baselines are saved", async || {
        !find(&world, "notify-*.baselines.json").is_empty()
    })
    .await;
    drop(notify);
    write_history(&world, &find(&world, "notify-*.baselines.json"), "203.0.113.7").await;
    world.expect_exit(0, "rm notify.log; touch down");
    let _notify = start_notify(&world, "--suspend-as responder").await;

    world.expect_exit(0, READ);
    wait_for(&world, "notify.log", "suspended spiffe://acme/agent/billing").await;
    world.expect_output(4, READ, "spiffe://acme/agent/responder has suspended it");
    let unwatched_read = READ.replace("billing", "unwatched");
    world.expect_exit(0, &unwatched_read);
    wait_for(&world, "notify.log", "unwatched was not suspended").await;
    world.expect_exit(0, &unwatched_read);

    world.expect_exit(0, "rm down");
    wait_for(&world, "received", "It was not suspended: no policy lets").await;
    let received = wait_for(
        &world,
        "received",
        "agent/responder has signed suspendAgent agent/billing",
    )
    .await;
    let expected = "agent/billing called from 127.0.0.0/24, after 40 days only from 203.0.113.0/24, and was allowed to \
                    read prod/stripe/key. It is suspended for an hour";
    assert_eq!(received.matches(expected).count(), 1, "{received}");

    world.expect_exit(
        0,
        r#"id=$(symbolon agent list -o jsonl | sed -n '\,agent/billing",s/.*"principal":"\([0-9a-f]*\)".*/\1/p')
           symbolon identity new spiffe://acme/agent/billing --principal $id --out new-key
           symbolon agent rekey billing new-key.pub; symbolon agent resume billing"#,
    );
    world.expect_output(3, READ, "has another key now");
    // Once this later anomaly is reported, the old key's request has been judged too.
    world.expect_exit(
        0,
        "for n in 1 2 3 4 5; do ! symbolon --identity unwatched get other/$n --reveal; done",
    );
    wait_for(&world, "received", "was denied 5 different paths").await;
    let search = "symbolon audit search --action suspendAgent -o jsonl | wc -l";
    assert_eq!(world.expect_exit(0, search).trim(), "1");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_responder_suspends_by_command_and_can_do_nothing_else() {
    let world = set_up().await;
    world.expect_exit(0, "symbolon allow responder --suspend watched --expires 365d");
    for (arguments, reason) in [
        ("agent suspend spiffe://acme/agent/unwatched --for 1h", "no policy lets"),
        ("agent suspend spiffe://acme/agent/billing --for 2h", "at most an hour"),
        ("agent suspend spiffe://acme/agent/billing", "at most an hour"),
        ("agent suspend billing --for 1h", "full name"),
        ("get prod/stripe/key --reveal", ""),
        ("audit tail", ""),
    ] {
        world.expect_output(4, &format!("symbolon --identity responder {arguments}"), reason);
    }
    world.expect_exit(0, READ);
    world.expect_exit(
        0,
        "symbolon --identity responder agent suspend spiffe://acme/agent/billing --for 1h",
    );
    world.expect_exit(
        4,
        "symbolon --identity responder agent resume spiffe://acme/agent/billing",
    );
    world.expect_exit(4, READ);
    world.expect_exit(0, "symbolon agent resume billing");
    world.expect_exit(0, READ);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_move_can_be_accepted_when_the_agent_is_no_longer_suspended() {
    let world = set_up().await;
    world.expect_output(2, "symbolon agent resume billing", "--accept-network");
    world.expect_exit(
        4,
        "symbolon --identity responder agent resume spiffe://acme/agent/billing --accept-network",
    );
    world.expect_exit(0, "symbolon agent resume billing --accept-network");
    // This is the entry that makes each reader of the logs accept the network.
    eventually("the resumption is logged", async || {
        world
            .expect_exit(0, "symbolon audit search --action changeAgent -o jsonl")
            .contains("resumed")
    })
    .await;

    world.expect_exit(0, "symbolon agent suspend billing prod/stripe");
    world.expect_output(
        2,
        "symbolon agent resume billing --accept-network",
        "lift all its suspensions",
    );
    world.expect_exit(4, READ);
}

#[tokio::test(flavor = "multi_thread")]
async fn the_command_the_console_and_the_export_show_an_anomaly_and_a_pin_prevents_the_next() {
    let world = set_up().await;
    world.expect_output(0, "symbolon audit baseline billing", "learning");
    world.expect_output(2, "symbolon audit baseline billing --pin", "still being learned");
    let shared_file = find(&world, "baselines-*.json");
    write_history(&world, &shared_file, "203.0.113.7").await;
    write_history(&world, "cursor.baselines", "203.0.113.7").await;
    world.expect_output(
        0,
        "symbolon audit baseline billing --network tokyo=203.0.113.0/24",
        "tokyo",
    );

    world.expect_exit(0, "symbolon audit baseline billing --pin");
    world.expect_output(4, READ, "only from its usual networks");
    let console = Console::start(&world, "");
    let explanation = "called from 127.0.0.0/24, after 40 days only from 203.0.113.0/24, and tried to read";
    console.wait_for("/", &format!("billing {explanation}")).await;
    console
        .wait_for("/agent?name=spiffe://acme/agent/billing", "Steady")
        .await;

    let export = "symbolon audit export --format ocsf --cursor cursor --to audit.jsonl --anomalies";
    world.expect_exit(0, &format!("{export}; {export}"));
    let events = fs::read_to_string(world.path("audit.jsonl")).unwrap();
    let events = events.lines().map(|line| serde_json::from_str::<Value>(line).unwrap());
    let findings: Vec<Value> = events.filter(|event| event["class_uid"] == 2004).collect();
    assert!(
        matches!(&findings[..], [finding] if finding["finding_info"]["desc"].as_str().unwrap().contains(explanation)),
        "{findings:?}"
    );

    // The denied attempt has not made the network one of the agent's own.
    world.expect_exit(0, "symbolon audit baseline billing --pin");
    world.expect_exit(4, READ);
    world.expect_output(0, "symbolon audit baseline --replay 90d", "0 alerts and 0 suspensions");

    fs::write(world.path(&shared_file), "{").unwrap();
    world.expect_output(1, "symbolon audit baseline", "is damaged");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_reader_that_restarts_while_it_catches_up_reads_each_entry_once() {
    let world = World::with_a_bot().await;
    world.put("prod/stripe/key", b"value");
    let client = world.cluster.operator().await.unwrap();
    // Each read is in two logs, so the logs have several pages, which end at different times.
    let paths = ["prod/stripe/key"; 50];
    for _ in 0..2 * AUDIT_PAGE_MAX / 50 {
        assert!(client.get_many(&paths, "").await.iter().all(Result::is_ok));
    }
    let count_entries = async |file: &str, restarts: bool| {
        let open = || Watcher::open(client.clone(), &world.path(file), NetworkNames::default()).unwrap();
        let (mut watcher, mut count) = (open(), 0);
        loop {
            let progress = watcher.advance().await.unwrap();
            count += progress.entry_count;
            if !progress.has_more {
                return count;
            }
            if restarts && progress.entry_count > 0 {
                watcher.save().unwrap();
                watcher = open();
            }
        }
    };
    let total_before = count_entries("before.json", false).await;
    assert!(total_before >= 4 * AUDIT_PAGE_MAX as usize, "{total_before}");
    let count = count_entries("restarted.json", true).await;
    // A third node may log a read late.
    let totals = total_before..=count_entries("after.json", false).await;
    assert!(totals.contains(&count), "{count} is not in {totals:?}");
}
