//! Tests the report for auditors on real nodes, and its verification after each kind of tampering.

use std::fs;

use serde_json::Value;
use symbolon_cli_common::times::{format_timestamp, now_ms};
use symbolon_wire::audit::LEAF_BYTES_MAX;
use symbolon_wire::framed::{read_framed, write_framed};

use crate::on_a_cluster::World;

/// The exit code of a failed verification.
const BROKEN: i32 = symbolon_wire::codes::Exit::VerificationFailed as i32;

async fn set_up() -> World {
    let world = World::with_a_bot().await;
    world.put("prod/stripe/key", b"value-of-the-secret");
    world.expect_exit(
        0,
        r#"symbolon identity new spiffe://acme/agent/billing --out billing
           symbolon agent register billing.pub --owner dev@acme --purpose tests --expires 1d
           symbolon allow billing --read prod/stripe --expires 1d
           for purpose in 'refund 7' 'refund 7' '=cmd|x<script>'; do
             symbolon --identity billing get prod/stripe/key --reveal --purpose "$purpose"
           done"#,
    );
    world.expect_exit(4, "symbolon --identity billing get finance/ledger --reveal");
    world
}

/// Changes a file of the report, expects verification to fail with `expected`, and restores the file.
fn assert_noticed(world: &World, name: &str, change: impl FnOnce(&mut Vec<u8>), expected: &str) {
    let path = world.path("report").join(name);
    let original = fs::read(&path).unwrap();
    let mut changed = original.clone();
    change(&mut changed);
    fs::write(&path, changed).unwrap();
    world.expect_output(BROKEN, "symbolon audit report --dir report", expected);
    fs::write(&path, original).unwrap();
}

fn flip_middle(bytes: &mut [u8]) {
    bytes[bytes.len() / 2] ^= 1;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_expired_permit_is_marked_wherever_access_is_reviewed() {
    let world = set_up().await;
    world.expect_exit(
        0,
        r#"echo 'permit(principal == Agent::"spiffe://acme/agent/billing", action == Action::"read", resource)
                 when { context.logTime < 86400000 };' > policies/old.cedar
           symbolon policy apply policies
           symbolon audit report --to report"#,
    );
    world.expect_output(0, "symbolon access billing", "expired at 1970-01-02");
    world.expect_output(0, "grep policies/old.cedar report/access.csv", "expired at 1970-01-02");
    let access = |path: &str| {
        let output = world.expect_exit(0, &format!("symbolon access billing --path {path} -o jsonl"));
        let record: Value = serde_json::from_str(output.lines().next().unwrap()).unwrap();
        (
            record["access"].clone(),
            record["permitted_by"].as_array().unwrap().len(),
        )
    };
    assert_eq!(access("finance/ledger"), ("expired".into(), 1));
    assert_eq!(access("prod/stripe/key"), ("depends".into(), 1));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_report_says_who_read_a_secret_and_any_change_to_it_is_named() {
    let mut world = set_up().await;
    world.expect_output(0, "symbolon audit report --to report", "had only one signature");
    world.expect_output(0, "symbolon audit report --dir report", "3 logs verify");
    world.expect_output(2, "symbolon audit report --to report", "exists");
    world.expect_output(2, "symbolon audit verify --dir report", "audit report --dir report");
    world.expect_output(
        2,
        "symbolon audit verify --dir report/logs",
        "audit report --dir report",
    );
    world.expect_output(
        1,
        "symbolon audit report --dir report/logs/node-1",
        "audit verify --dir",
    );
    world.expect_exit(1, "grep -r value-of-the-secret report");

    let read = |name: &str| fs::read_to_string(world.path("report").join(name)).unwrap();
    let uses = read("use.csv");
    let row = uses.lines().find(|line| line.contains("refund 7")).unwrap();
    assert!(
        row.contains(r#"agent/billing","read","prod/stripe/key","allowed","#) && row.contains("op-1 (policies/"),
        "{uses}"
    );
    assert!(
        uses.contains("\"'=cmd") && uses.contains(r#""finance/ledger","denied""#),
        "{uses}"
    );
    assert!(read("access.csv").contains("dev@acme") && read("secrets.csv").contains("prod/stripe/key"));
    let metrics: Value = serde_json::from_str(&read("metrics.json")).unwrap();
    assert_eq!(metrics["coverage"]["share_of_period_with_all_logs"], 1.0);
    let page = read("index.html");
    assert!(page.contains("<svg") && !page.contains("<script"), "{page}");

    assert_noticed(&world, "use.csv", |bytes| flip_middle(bytes), "use.csv does not follow");
    assert_noticed(&world, "use.csv", |bytes| bytes.push(b'x'), "should end there");
    assert_noticed(
        &world,
        "changes.csv",
        |bytes| flip_middle(bytes),
        "changes.csv does not follow",
    );
    assert_noticed(
        &world,
        "logs/node-2/leaves",
        |bytes| bytes[10] ^= 1,
        "entry 0 was changed",
    );
    assert_noticed(
        &world,
        "logs/node-2/hashes",
        |bytes| flip_middle(bytes),
        "hashes was changed",
    );
    assert_noticed(
        &world,
        "logs/node-2.proof",
        |bytes| bytes[0] = b'[',
        "node-2.proof was changed",
    );
    // A hash in place of an entry leaves the signatures valid.
    let hide_second_entry = |bytes: &mut Vec<u8>| {
        let original = std::mem::take(bytes);
        let mut input = &original[..];
        for index in 0.. {
            let Some(leaf) = read_framed(&mut input, LEAF_BYTES_MAX).unwrap() else {
                break;
            };
            write_framed(bytes, if index == 1 { &[] } else { &leaf }).unwrap();
        }
    };
    assert_noticed(
        &world,
        "logs/node-1/leaves",
        hide_second_entry,
        "only the hashes of 1 entry",
    );
    let extend_period = |bytes: &mut Vec<u8>| {
        let mut manifest: Value = serde_json::from_slice(bytes).unwrap();
        manifest["period"]["until_ms"] = (now_ms().unwrap() + 86_400_000).into();
        *bytes = manifest.to_string().into_bytes();
    };
    assert_noticed(&world, "report.json", extend_period, "reach the end of the period");
    world.expect_exit(0, "mv report/logs/node-3 moved");
    world.expect_output(
        BROKEN,
        "symbolon audit report --dir report",
        "the log of node 3 is missing",
    );

    // A period long ago has no use, and its report does not contain later entries.
    let time = |days_ago: u64| format_timestamp(now_ms().unwrap() - days_ago * 86_400_000);
    world.expect_exit(
        0,
        &format!("symbolon audit report --since {} --until {} --to old", time(9), time(2)),
    );
    world.expect_exit(0, "symbolon audit report --dir old");
    world.expect_exit(1, "grep -r 'refund 7' old");

    world.cluster.kill(3).unwrap();
    world.expect_output(
        BROKEN,
        "symbolon audit report --to partial --timeout 2s",
        "the log of node 3 is missing",
    );
    let page = fs::read_to_string(world.path("partial/index.html")).unwrap();
    assert!(page.find("This report is incomplete").unwrap() < page.find("Findings").unwrap());
}
