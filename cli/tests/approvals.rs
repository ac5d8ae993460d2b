//! Tests approvals, suspensions, notifications and risk scores on real nodes, with the commands in docs/approvals.md.

use std::fs;
use std::time::Duration;

use crate::leases::{ChildGuard, SYSTEMCTL, write_script};
use crate::live::{eventually, free_port};
use crate::on_a_cluster::World;

const TOOLS: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../testing/third-party/approvals");
const BOT: &str = "symbolon --identity bot.identity";
pub(crate) const APPROVE: &str = "./typing symbolon --identity lead.identity approve";

/// Returns the code block of docs/approvals.md that has index `number` among the blocks in `language`.
fn code_block(language: &str, number: usize) -> &'static str {
    let rest = include_str!("../../docs/approvals.md")
        .split(&format!("```{language}\n"))
        .nth(number + 1)
        .unwrap();
    rest.split("```").next().unwrap()
}

/// Starts a cluster with the agent `report-bot`, which may read `prod/db` if `lead` approves.
pub(crate) async fn set_up() -> World {
    let world = World::with_a_bot().await;
    write_script(
        &world.path("typing"),
        &format!("exec {TOOLS}/type 'typed on a terminal' \"$@\""),
    );
    for line in code_block("sh", 0).lines() {
        world.expect_exit(0, &format!("./typing {line}"));
    }
    world
}

/// Starts a command as `report-bot`, and returns once the command is waiting for an approval.
async fn start_waiting_command(world: &World, args: &str) -> ChildGuard {
    let process = world.start(&format!("--identity bot.identity {args}"), "waits");
    world.wait_for_log("waits", "approves it; waiting until").await;
    process
}

#[tokio::test(flavor = "multi_thread")]
async fn an_agent_waits_until_a_person_approves_or_refuses() {
    let mut world = set_up().await;
    let (get, request_args) = (
        format!("{BOT} get prod/db/password"),
        code_block("sh", 1).strip_prefix(BOT).unwrap(),
    );
    world.expect_output(5, &format!("{get} --wait 1s"), "the wait timed out");
    let mut agent = start_waiting_command(&world, request_args).await;
    world.cluster.kill(1).unwrap();
    world.expect_output(2, "symbolon approve report-bot prod/db/", "has no passphrase");
    world.expect_output(
        1,
        &format!("{TOOLS}/type guessed symbolon --identity lead.identity approve report-bot"),
        "passphrase is wrong",
    );
    world.expect_output(4, &format!("{APPROVE} report-bot prod/"), "may not let");
    for line in code_block("sh", 2).lines() {
        world.expect_output(0, &format!("./typing {line}"), "INC-7 slow orders");
    }
    assert_eq!(agent.read_line(), "typed on a terminal");
    world.expect_output(0, APPROVE, "no requests are waiting");
    world.expect_output(0, &format!("{APPROVE} --given"), "read prod/db/password");
    world.expect_output(0, "symbolon audit tail --wide", "approved by spiffe://acme/person/lead");
    world.expect_exit(
        4,
        "./typing symbolon --identity lead.identity get prod/db/password --reveal",
    );

    world.expect_output(
        7,
        "symbolon approve report-bot --withdraw",
        "nothing that you could withdraw",
    );
    world.expect_output(2, "symbolon agent suspend report-bot 4h", "--for 4h");
    world.expect_exit(0, "symbolon allow billing-bot --read prod --expires 1d");
    world.expect_output(
        0,
        "symbolon allow billing-bot --read prod/db --if-approved-by leads --expires 1d",
        "without an approval",
    );
    world.expect_output(
        0,
        "symbolon allow report-bot --read prod/db/x --if-approved-by others --expires 1d",
        "outside others",
    );
    world.expect_exit(0, "symbolon agent suspend report-bot prod/db --for 1h");
    world.expect_output(4, &get, "suspended");
    world.expect_output(0, "symbolon agent list", "prod/db until");
    world.expect_exit(
        0,
        &format!("symbolon agent resume report-bot; {get}; {BOT} approve report-bot --withdraw"),
    );

    let mut agent = start_waiting_command(&world, request_args).await;
    world.expect_exit(0, &format!("{APPROVE} report-bot --refuse 'use the replica'"));
    assert_eq!(agent.0.wait().unwrap().code(), Some(4));
    world.wait_for_log("waits", "has refused: use the replica").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn one_approval_covers_a_run_and_changes_wait_too() {
    let world = set_up().await;
    world.expect_exit(0, "printf shop | symbolon put prod/db/user -");
    let mut run = start_waiting_command(
        &world,
        "run --env A=prod/db/password --env B=prod/db/user --wait 10m --no-mask -- printenv B",
    )
    .await;
    world.expect_exit(0, &format!("{APPROVE} report-bot"));
    assert_eq!(run.read_line(), "shop");
    let output = world.expect_exit(0, "symbolon run --env A=prod/db/user -- cat lead.identity");
    assert!(
        !output.contains("PRIVATE KEY") || output.contains("cannot hide"),
        "{output}"
    );

    let changes = r#"permit(principal is Agent, action in [Action::"write", Action::"destroy"], resource) when { context.approvals >= 1 };"#;
    fs::write(
        world.path("policies/more.cedar"),
        format!("{}{changes}", code_block("cedar", 0)),
    )
    .unwrap();
    world.expect_exit(0, "symbolon policy apply policies");
    world.expect_exit(5, "symbolon destroy prod/db/user --all --yes");
    world.expect_exit(5, &format!("{BOT} put prod/db/user @admin"));
    for change in ["put prod/db/user @admin", "destroy prod/db/user --all --yes"] {
        let mut agent = start_waiting_command(&world, &format!("{change} --wait 10m --purpose tidying")).await;
        world.expect_exit(4, &format!("{APPROVE} report-bot --for 2h"));
        world.expect_output(0, &format!("{APPROVE} report-bot --for 1h"), "tidying");
        assert!(agent.0.wait().unwrap().success());
    }
    world.expect_exit(7, "symbolon get prod/db/user");
}

#[tokio::test(flavor = "multi_thread")]
async fn no_event_is_lost_while_notify_is_stopped_or_refused() {
    let (world, port) = (set_up().await, free_port());
    let _chat = ChildGuard(
        world
            .line(&format!("exec {TOOLS}/receive {port} >chat"))
            .spawn()
            .unwrap(),
    );
    world.wait_for_log("chat", "listening").await;
    fs::write(world.path("policies/more.cedar"), code_block("cedar", 0)).unwrap();
    world.expect_exit(
        0,
        &format!("echo http://127.0.0.1:{port}/T0P | symbolon put ops/webhook -; printf k3y | symbolon put ops/key -"),
    );
    let notify_options = "--to ops/webhook --sign-with ops/key --metrics notify.prom";
    let notify = world.start(&format!("notify {notify_options}"), "notify.log");
    world.wait_for_log("notify.prom", "last_success").await;

    world.expect_exit(5, &format!("touch busy; {BOT} get prod/db/password --purpose first"));
    world.wait_for_log("notify.log", "answers 429").await;
    world.expect_exit(
        0,
        "symbolon policy apply policies; symbolon agent change billing-bot --join on-call",
    );
    drop(notify);
    world.expect_exit(0, &format!("{APPROVE} report-bot; {BOT} get prod/db/password"));
    world.expect_exit(0, "symbolon --identity bot get prod/db/password --purpose INC-9; symbolon agent suspend billing-bot prod --for 1h");

    write_script(&world.path("bin/systemctl"), SYSTEMCTL);
    let install = format!("PATH=$PWD/bin:$PATH symbolon notify install --user --yes {notify_options} --timeout 60s");
    world.expect_output(1, &install, "answers 429");
    world.expect_exit(0, &format!("rm busy; {install}"));
    world.wait_for_log("chat", "from prod, until").await;
    let read = |name| fs::read_to_string(world.path(name)).unwrap();
    for message in [
        "report-bot asks to read",
        "lead approves for",
        "Alert: on-call access",
        "from prod, until",
    ] {
        eventually(message, async || {
            read("chat").lines().filter(|line| line.contains(message)).count() == 1
        })
        .await;
    }
    let output = read("chat") + &read("notify.log");
    let last = world.expect_exit(0, "tail -1 chat");
    assert!(!output.contains("typed on") && !output.contains("T0P"), "{output}");
    let (body, signature) = last.split_once("\tsha256=").unwrap();
    fs::write(world.path("body"), body).unwrap();
    world.expect_output(0, "openssl dgst -sha256 -hmac k3y body", signature);
}

#[tokio::test(flavor = "multi_thread")]
async fn night_and_new_data_make_a_risk_that_needs_a_second_factor() {
    let world = World::with_a_bot().await;
    fs::write(world.path("risk.cedar"), code_block("cedar", 1)).unwrap();
    let (line, documented_output) = code_block("console", 0)
        .trim_start_matches("$ ")
        .split_once('\n')
        .unwrap();
    for expected in [documented_output, "+15  night", "+20  new-data"] {
        world.expect_output(0, line, expected);
    }
    let without_platform = line.split(" --platform").next().unwrap();
    world.expect_output(4, without_platform, "risk 35 of 100");
    world.expect_output(
        0,
        &without_platform.replace("03:00", "11:00"),
        "allowed; risk 20 of 100",
    );
    world.expect_output(4, &line.replace("10.0.0.7", "192.0.2.1"), "risk 75 of 100");
}

#[tokio::test(flavor = "multi_thread")]
async fn beside_a_released_node_new_commands_name_it_and_all_nodes_agree() {
    let Some(released) = crate::on_a_cluster::released_builds() else {
        return;
    };
    let mut world = World::from_archive(&released.join("data-b093be5.tar.zst"));
    let old_node = world.released_node(&released, "b093be5");
    world.cluster.start_build(3, &old_node).unwrap();
    for node in [1, 2] {
        world.cluster.start(node).unwrap();
    }
    world.cluster.wait_ready(Duration::from_secs(120)).await.unwrap();
    let agent_options = "--owner x --purpose x --expires 1d";
    world.expect_exit(
        0,
        "for name in worker lead; do symbolon identity new spiffe://acme/$name --out $name; done",
    );
    world.expect_exit(0, &format!("symbolon agent register worker.pub {agent_options}"));
    let lines = [
        &format!("symbolon agent register lead.pub --kind person {agent_options}"),
        "symbolon agent suspend worker prod --for 1h",
        "symbolon allow worker --read prod --if-approved-by operators --expires 1d",
        "symbolon approve worker prod/ --refuse no",
    ];
    for line in lines {
        world.expect_output(0, &format!("! {line}"), "node 3 runs an earlier build");
    }
    // The old node's fragment counts only if it has the same history.
    world.cluster.stop(1).await.unwrap();
    world.expect_output(
        0,
        "printf same | symbolon put prod/after - --timeout 60s; symbolon get prod/after",
        "same",
    );
    world.cluster.start(1).unwrap();
    world.cluster.wait_ready(Duration::from_secs(120)).await.unwrap();
    world.cluster.stop(3).await.unwrap();
    world.cluster.start(3).unwrap();
    for line in lines {
        eventually(line, async || world.line(line).output().unwrap().status.success()).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_running_program_asks_for_an_extension_before_its_approval_ends() {
    let world = set_up().await;
    world.expect_exit(0, &format!("{APPROVE} report-bot prod/db/ --for 20s"));
    let _run = world.start(
        "--identity bot.identity run --proxy openai=prod/db/password -- cat",
        "run.log",
    );
    world.wait_for_log("run.log", "approvers are asked to extend it").await;
    world.expect_output(0, APPROVE, "report-bot");

    // An approval that no longer counts is not listed.
    world.expect_exit(
        0,
        &format!("{APPROVE} report-bot --for 10m; symbolon agent suspend lead"),
    );
    let approvals = world.expect_exit(0, "symbolon approve --given");
    assert!(!approvals.contains("prod/db"), "{approvals}");
}
