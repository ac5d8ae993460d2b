//! Tests that the SIEM export accounts for every audit entry of real nodes, whatever fails. `make test-siem` checks the
//! events against the OCSF schemas and real collectors.

use std::collections::BTreeSet;
use std::fs;
use std::time::Duration;

use nix::sys::signal::Signal;
use serde_json::Value;
use symbolon_devcluster::limits::READY_TIMEOUT;

use crate::leases::ChildGuard;
use crate::live::eventually;
use crate::on_a_cluster::World;
use crate::replaced_node::create_node;

const EXPORT: &str = "audit export --format ocsf --cursor cursor --to audit.jsonl";

/// An entry's node, index and time.
type EntryId = (u64, u64, String);

async fn set_up() -> World {
    let world = World::with_a_bot().await;
    world.put("prod/key", b"value");
    world.expect_exit(
        0,
        "symbolon identity new spiffe://acme/auditor --out auditor
         symbolon agent register auditor.pub --group trial --owner ada@acme --purpose export --expires 1d",
    );
    world
}

async fn read_secret(world: &World, count: usize, purpose: &str) {
    let operator = world.cluster.operator().await.unwrap();
    for _ in 0..count {
        operator.get("prod/key", None, purpose).await.unwrap();
    }
}

/// Returns the events in `audit.jsonl` and its rotated files, without the lines that were cut off.
fn events(world: &World) -> Vec<Value> {
    let texts = ["audit.jsonl.1", "audit.jsonl"].map(|name| fs::read_to_string(world.path(name)).unwrap_or_default());
    let lines = texts.iter().flat_map(|text| text.lines());
    lines.filter_map(|line| serde_json::from_str(line).ok()).collect()
}

fn exported_entries(world: &World) -> BTreeSet<EntryId> {
    let to_id = |event: &Value| {
        let mut parts = event["metadata"]["uid"]
            .as_str()
            .unwrap()
            .split(':')
            .map(|part| part.parse().unwrap());
        let time = symbolon_cli_common::times::format_timestamp(event["time"].as_u64().unwrap());
        (parts.next().unwrap(), parts.next().unwrap(), time)
    };
    events(world)
        .iter()
        .filter(|event| event["class_uid"] == 6003)
        .map(to_id)
        .collect()
}

/// Returns the entries that the nodes have now.
fn logged_entries(world: &World) -> BTreeSet<EntryId> {
    let to_id = |line: &str| {
        let entry: Value = serde_json::from_str(line).unwrap();
        let number = |name: &str| entry[name].as_u64().unwrap();
        (
            number("node"),
            number("entry"),
            entry["local_time"].as_str().unwrap().to_owned(),
        )
    };
    world
        .ok(&["audit", "export", "--format", "jsonl"])
        .lines()
        .map(to_id)
        .collect()
}

async fn wait_until_exported(world: &World) {
    let logged = logged_entries(world);
    eventually("every entry is exported", async || {
        exported_entries(world).is_superset(&logged)
    })
    .await;
}

/// Returns the node's log and the cause of each reported gap.
fn gaps(world: &World) -> BTreeSet<String> {
    let findings = events(world).into_iter().filter(|event| event["class_uid"] == 2004);
    let describe = |event: Value| format!("{} {}", event["metadata"]["log_name"], event["unmapped"]["cause"]);
    findings.map(|event| describe(event).replace('"', "")).collect()
}

fn stop(world: &World, mut export: ChildGuard) {
    world.expect_exit(0, &format!("kill {}", export.0.id()));
    assert_eq!(export.0.wait().unwrap().code(), Some(0));
}

fn node_command(world: &World, node: u16, arguments: &str) {
    let (paths, program) = (world.cluster.paths(), &world.cluster.binaries().node);
    let (token, config) = (paths.softhsm_conf(node), paths.config(node));
    world.expect_exit(
        0,
        &format!("SOFTHSM2_CONF={token:?} {program:?} {arguments} --config {config:?}"),
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn no_entry_is_lost_when_the_export_is_killed_its_file_is_rotated_or_the_disk_is_full() {
    let world = set_up().await;
    let follow = format!("--identity auditor {EXPORT} --follow --every-entry");
    for round in 0..4 {
        let _killed = world.start(&follow, "export.log");
        world.wait_for_log("export.log", "following").await;
        read_secret(&world, 10 * round, "before the kill").await;
    }
    let export = world.start(&follow, "export.log");
    world.wait_for_log("export.log", "following").await;
    wait_until_exported(&world).await;
    world.expect_output(1, &format!("symbolon {EXPORT}"), "another export is using cursor");
    fs::rename(world.path("audit.jsonl"), world.path("audit.jsonl.1")).unwrap();
    export.signal(Signal::SIGHUP);
    // No read waits for the export.
    export.signal(Signal::SIGSTOP);
    read_secret(&world, 3, "after the rotation").await;
    export.signal(Signal::SIGCONT);
    world.wait_for_log("audit.jsonl", "after the rotation").await;
    stop(&world, export);

    // The file and the cursor share a disk that fills up in the middle of a line.
    read_secret(&world, 30, "while the disk is full").await;
    let script = format!(
        "mkdir disk; mount -t tmpfs -o size=256k tmpfs disk; cp auditor cursor disk; cd disk
        cat /dev/zero >filler 2>/dev/null || truncate -s -16384 filler
        symbolon {follow} 2>../full.log & trap 'kill $!' ERR
        timeout 60 sh -c 'until grep -qs \"No space left\" ../full.log; do sleep 0.1; done'
        rm filler
        timeout 60 sh -c 'until grep -q \"the export continues\" ../full.log; do sleep 0.1; done'
        kill $!; wait $!; cat audit.jsonl >>../audit.jsonl; cp cursor .."
    );
    fs::write(world.path("script"), script).unwrap();
    world.expect_exit(0, "unshare --map-root-user --mount bash -eu script");
    world.expect_exit(0, &format!("symbolon {EXPORT} --every-entry"));
    assert_eq!(exported_entries(&world), logged_entries(&world));
    assert_eq!(gaps(&world), BTreeSet::new());

    let mut export = world.start(&follow, "export.log");
    world.wait_for_log("export.log", "following").await;
    world.expect_exit(0, "symbolon agent suspend auditor");
    assert!(!export.0.wait().unwrap().success());
}

#[tokio::test(flavor = "multi_thread")]
async fn repeats_are_counted_across_restarts_and_mistakes_change_nothing() {
    let world = set_up().await;
    for round in 0..2 {
        let export = world.start(&format!("{EXPORT} --follow"), "export.log");
        read_secret(&world, 20, "repeated").await;
        read_secret(&world, 1, &format!("round {round}")).await;
        world.wait_for_log("audit.jsonl", &format!("round {round}")).await;
        stop(&world, export);
    }
    world.expect_output(0, &format!("symbolon {EXPORT} --since 1s"), "appended to audit.jsonl");
    let all = events(&world);
    let counted: u64 = all.iter().map(|event| event["count"].as_u64().unwrap_or(1)).sum();
    assert_eq!(counted, logged_entries(&world).len() as u64);
    // Each node has one event and one count, or twice that if a quarter hour has ended meanwhile.
    assert!(
        all.iter()
            .filter(|event| event["unmapped"]["purpose"] == "repeated")
            .count()
            <= 12
    );
    world.expect_output(0, &format!("symbolon {EXPORT}"), "0 events");

    fs::write(
        world.path("other"),
        fs::read_to_string(world.path("cursor"))
            .unwrap()
            .replace("\"cluster\":\"", "\"cluster\":\"0"),
    )
    .unwrap();
    for (code, options, message) in [
        (2, "--format ocsf --cursor other", "belongs to another cluster"),
        (1, "--format ocsf --cursor audit.jsonl", "is not a cursor"),
        (2, "--format ocsf --cursor new --to new", "must be different files"),
        (
            1,
            "--format ocsf --cursor cursor --to missing/audit.jsonl",
            "missing/audit.jsonl",
        ),
        (2, "--format ocsf --follow", "--cursor"),
        (2, "--format ocsf --until 1h", "neither --until"),
        (2, "--cursor cursor --to audit.jsonl", "need --format ocsf"),
        (4, "--format ocsf --identity bot", "may not readAudit"),
    ] {
        world.expect_output(code, &format!("symbolon audit export {options}"), message);
    }
    assert_eq!(events(&world), all);

    // An auditor's export does not keep itself busy with its own reads of the logs.
    let _export = world.start(&format!("--identity auditor {EXPORT} --follow"), "export.log");
    world.wait_for_log("export.log", "following").await;
    let before = logged_entries(&world).len();
    tokio::time::sleep(Duration::from_secs(5)).await;
    assert!(logged_entries(&world).len() <= before + 6);
}

/// A reader that is stopped in the middle of a page stores no hash, so it cannot see which entries a restore has replaced.
#[tokio::test(flavor = "multi_thread")]
async fn a_position_without_a_hash_skips_no_entry_after_a_restore() {
    let mut world = set_up().await;
    let export_once = format!("symbolon {EXPORT} --every-entry");
    node_command(&world, 3, "backup --to backup.tar");
    (0..5).for_each(|_| world.put("prod/other", b"value"));
    world.expect_exit(0, &export_once);
    let mut cursor: Value = serde_json::from_slice(&fs::read(world.path("cursor")).unwrap()).unwrap();
    assert!(cursor["positions"]["3"]["last_hash"].take().is_string());
    fs::write(world.path("cursor"), cursor.to_string()).unwrap();

    world.cluster.stop(3).await.unwrap();
    fs::remove_dir_all(world.cluster.paths().data(3)).unwrap();
    node_command(&world, 3, "restore --from backup.tar");
    world.cluster.start(3).unwrap();
    world.cluster.wait_ready(READY_TIMEOUT).await.unwrap();
    (0..15).for_each(|_| world.put("prod/other", b"value"));
    let export = world.start(&format!("{EXPORT} --every-entry --follow"), "export.log");
    wait_until_exported(&world).await;
    stop(&world, export);
    assert_eq!(gaps(&world), ["node-3 restored".to_owned()].into());

    let gap_id = || {
        events(&world)
            .into_iter()
            .find(|event| event["class_uid"] == 2004)
            .unwrap()["metadata"]["uid"]
            .clone()
    };
    let known_id = gap_id();
    world.expect_exit(0, &format!("rm cursor audit.jsonl; {export_once}"));
    assert_eq!(gap_id(), known_id, "a first export reports the same gap");
}

#[tokio::test(flavor = "multi_thread")]
async fn restored_replaced_and_archived_logs_are_exported_or_reported() {
    let mut world = set_up().await;
    let export_once = format!("symbolon {EXPORT} --every-entry");
    let write = |world: &World, count| (0..count).for_each(|_| world.put("prod/other", b"value"));
    node_command(&world, 3, "backup --to backup.tar");
    write(&world, 3);
    world.expect_exit(0, &export_once);

    // While the export is stopped, node 3 loses those entries, and its log then grows beyond its earlier length.
    world.cluster.stop(3).await.unwrap();
    world.expect_output(6, &export_once, "the log of node 3 cannot be read now");
    fs::remove_dir_all(world.cluster.paths().data(3)).unwrap();
    node_command(&world, 3, "restore --from backup.tar");
    world.cluster.start(3).unwrap();
    world.cluster.wait_ready(READY_TIMEOUT).await.unwrap();
    write(&world, 10);
    let export = world.start(&format!("{EXPORT} --every-entry --follow"), "export.log");
    wait_until_exported(&world).await;
    assert_eq!(gaps(&world), ["node-3 restored".to_owned()].into());

    world.cluster.destroy_node(2).unwrap();
    let entry = create_node(&mut world, 4, "local-2").await;
    world.ok(&["node", "replace", "2", &entry, "--yes"]);
    write(&world, 2);
    wait_until_exported(&world).await;
    world.wait_for_log("audit.jsonl", "node 2 was replaced").await;
    assert!(
        exported_entries(&world)
            .iter()
            .any(|(node, index, _)| (*node, *index) == (4, 0))
    );
    stop(&world, export);
    world.expect_output(9, "symbolon audit report --to report", "the log of node 2 is missing");
    // On a slow machine, the lost entries were anchored before the node stopped.
    let output = world.expect_exit(9, "symbolon audit report --dir report");
    assert!(
        output.contains("node 3 was restored") || output.contains("log of node 3 is contradicted"),
        "{output}"
    );

    // Node 1 archives entries that were not exported yet, and their files are moved away.
    world.cluster.stop(4).await.unwrap();
    read_secret(&world, 600, "archived").await;
    world.cluster.start(4).unwrap();
    world.cluster.wait_ready(READY_TIMEOUT).await.unwrap();
    world.cluster.stop(1).await.unwrap();
    let (config, archive) = (world.cluster.paths().config(1), world.path("archive"));
    let settings = fs::read_to_string(&config).unwrap();
    fs::write(
        &config,
        format!("{settings}\n[archive]\nfolder = {archive:?}\nkeep = \"1s\"\n"),
    )
    .unwrap();
    world.cluster.start(1).unwrap();
    world.cluster.wait_ready(READY_TIMEOUT).await.unwrap();
    let logged = logged_entries(&world);
    eventually("entries are archived", async || {
        world.expect_exit(
            0,
            "mkdir -p moved; find archive -name 'entries-*[0-9]' -exec mv {} moved ';' || true",
        );
        logged_entries(&world).len() + 100 < logged.len()
    })
    .await;
    world.expect_output(0, &export_once, "are in an archive that the node no longer has");
    let (exported, all) = (exported_entries(&world), events(&world));
    let archived = all.iter().filter(|event| event["unmapped"]["cause"] == "archived");
    let range = |event: &Value| {
        event["unmapped"]["first_entry"].as_u64().unwrap()..event["unmapped"]["end_entry"].as_u64().unwrap()
    };
    let ranges: Vec<_> = archived.map(range).collect();
    for (node, index, _) in logged.difference(&exported) {
        assert!(
            *node == 1 && ranges.iter().any(|range| range.contains(index)),
            "{node}:{index} is missing"
        );
    }
    assert_eq!(gaps(&world).len(), 3);
}
