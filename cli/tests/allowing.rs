//! `allow` never grants more than the operator meant.

use crate::on_a_cluster::World;

const BOT: &str = "symbolon --identity bot";

#[tokio::test(flavor = "multi_thread")]
async fn allow_never_guesses_the_wider_meaning_or_drops_an_approval() {
    let world = World::with_a_bot().await;
    for path in ["prod/db", "prod/db/password", "leases/main/orders", "prod/pay/key"] {
        world.put(path, b"value");
    }
    let allow = |words: &str| format!("symbolon allow billing-bot --expires 1d --read {words}");
    let get = |path: &str| format!("{BOT} get {path}");

    world.ends(0, &allow("prod/db/"));
    world.ends(0, &get("prod/db/password"));
    world.ends(4, &get("prod/db"));

    world.ends(0, &allow("leases/main"));
    world.ends(4, &get("leases/main/orders"));

    world.ends(0, &allow("prod/later --secret"));
    world.put("prod/later/key", b"value");
    world.ends(4, &get("prod/later/key"));

    world.ends(0, &allow("prod/pay/ --if-approved-by leads"));
    world.says(0, &allow("prod/"), "approval");
    world.ends(0, &get("prod/db"));
    world.ends(5, &get("prod/pay/key"));
}
