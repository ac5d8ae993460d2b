//! Tests that `symbolon allow` never grants more than the operator meant.

use crate::on_a_cluster::World;

const BOT: &str = "symbolon --identity bot";

#[tokio::test(flavor = "multi_thread")]
async fn allow_never_guesses_the_wider_meaning_or_drops_an_approval() {
    let world = World::with_a_bot().await;
    for path in ["prod/db", "prod/db/password", "leases/main/orders", "prod/pay/key"] {
        world.put(path, b"value");
    }
    let allow = |args: &str| format!("symbolon allow billing-bot --expires 1d --read {args}");
    let get = |path: &str| format!("{BOT} get {path}");

    world.expect_exit(0, &allow("prod/db/"));
    world.expect_exit(0, &get("prod/db/password"));
    world.expect_exit(4, &get("prod/db"));

    world.expect_exit(0, &allow("leases/main"));
    world.expect_exit(4, &get("leases/main/orders"));

    world.expect_exit(0, &allow("prod/later --secret"));
    world.put("prod/later/key", b"value");
    world.expect_exit(4, &get("prod/later/key"));

    world.expect_exit(0, &allow("prod/pay/ --if-approved-by leads"));
    world.expect_output(0, &allow("prod/"), "approval");
    world.expect_exit(0, &get("prod/db"));
    world.expect_exit(5, &get("prod/pay/key"));

    for path in ["prod", "prod/db/password", "prod/db --read prod/db", "leases/"] {
        let shorten = format!("symbolon allow billing-bot --expires 1h --dry-run --read {path}");
        world.expect_output(0, &shorten, "for longer");
    }
}
