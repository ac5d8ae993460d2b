//! Tests what follows if a secret that Symbolon itself writes has too few fragments after a restore.

use symbolon_devcluster::limits::READY_TIMEOUT;

use super::NODES;
use crate::live::eventually;
use crate::on_a_cluster::{World, text};

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long: make test-restores"]
async fn lost_keys_names_and_rotation_records_can_be_repaired() {
    let mut world = World::with_frequent_snapshots().await;
    world.add_patient();
    // A rule set with the same keys shows the path under which a new name will be stored.
    let name_path = world.expect_exit(
        0,
        r#"{ printf '#!/bin/sh\ncat >/dev/null\n' >program; install -D program .config/symbolon/rotation/door
           for door in prod/a prod/b; do
             printf first | symbolon put $door -; symbolon rotation add $door --program door --every 30d
           done
           for path in $(symbolon list data/clinic --recursive --field path | grep -v /values/); do
             symbolon get $path | symbolon put data/twin/${path#data/clinic/} -
           done
           printf 'id,name\n1002,New Name\n' >new.csv; symbolon data hide twin new.csv; } >setup 2>&1
           symbolon list data/twin/values --recursive --field path"#,
    );
    let name_path = name_path.lines().next().unwrap().replace("twin", "clinic");
    world.put("prod/again", b"value");
    world.wait_for_replication();
    [1, 2].into_iter().for_each(|node| world.back_up(node));
    let lost_paths = [
        "data/clinic/keys",
        "prod/again",
        "rotation/secrets/prod/a",
        "rotation/databases/main",
        "leases/main/orders",
        &name_path,
    ];
    world.write_until_purged(3, &lost_paths).await;
    world.back_up(3);
    world.ok(&["destroy", "prod/again", "--versions", "1", "--yes"]);
    world.ok(&["destroy", "data/clinic/keys", "--versions", "1", "--yes"]);
    world.wait_until_logged("destroy").await;
    world.ok(&["audit", "export", "--to", "export"]);
    NODES.into_iter().for_each(|node| world.restore(node));
    world.cluster.start_all(READY_TIMEOUT).await.unwrap();
    eventually("the name is lost", async || {
        let read = world.run(&["get", &name_path, "--reveal"]);
        text(&read.stderr).matches("SY0508").count() == 2
    })
    .await;

    world.expect_output(
        0,
        "symbolon recover --from export --yes",
        "put its last readable version",
    );
    world.ok(&["undelete", "prod/again", "--versions", "1"]);
    world.expect_exit(
        0,
        "symbolon get data/clinic/keys --version 1 | symbolon put data/clinic/keys -; symbolon recover --done",
    );
    world.expect_output(
        0,
        "symbolon data hide clinic new.csv | symbolon data reveal clinic -",
        "New Name",
    );
    world.expect_output(1, "symbolon rotation run", "rotation add prod/a again");
    assert_ne!(world.ok(&["get", "prod/b"]), "first");

    world.expect_output(
        0,
        "! symbolon database list && ! symbolon lease roles",
        "lease add main/orders again",
    );
    world.ok(&["lease", "remove", "main/orders"]);

    // The lost versions stay listed, and must not keep a node from being replaced.
    world.expect_exit(0, "symbolon audit gap record 1 2 3");
    // A node lists only 3,000 of them.
    world.expect_exit(0, "seq 0 499 | xargs -P4 -I{} symbolon destroy load/{} --all --yes");
    world.cluster.stop_all().await.unwrap();
    world.expect_output(0, &world.node_line(1, "backup --to stopped.tar"), "may lack fragments");
    world.cluster.start_all(READY_TIMEOUT).await.unwrap();
    eventually("the database's former accounts are named", async || {
        world
            .expect_exit(0, "symbolon list --lost-fragments")
            .contains("lock the managing account")
    })
    .await;
    world.wait_for_warning("store each again").await;
    let entry = crate::replaced_node::create_node(&mut world, 4, "local-3").await;
    world.expect_output(
        0,
        &format!("timeout 300 symbolon node replace 3 {entry} --yes"),
        "cannot be repaired",
    );
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long: make test-restores"]
async fn an_import_only_deletes_a_copy_whose_successor_has_lost_its_fragments() {
    let (mut old, new) = tokio::join!(World::with_frequent_snapshots(), World::with_a_bot());
    new.add_old_context(&old, &old.cluster.paths().identity("op-1"));
    let import = "symbolon import --from old --secrets-only --yes prod";
    old.put("prod/key", b"value");
    new.expect_exit(0, import);
    old.wait_for_replication();
    [1, 2].into_iter().for_each(|node| old.back_up(node));
    old.write_until_purged(3, &["prod/key"]).await;
    old.ok(&["destroy", "prod/key", "--versions", "1", "--yes"]);
    old.wait_for_replication();
    old.back_up(3);
    crate::import_after_losses::restore_and_confirm(&mut old).await;

    new.expect_output(8, import, "copies are only deleted");
    new.expect_exit(7, "symbolon get prod/key");
    new.ok(&["undelete", "prod/key", "--versions", "1"]);
    assert_eq!(new.ok(&["get", "prod/key"]), "value");
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long: make test-restores"]
async fn keys_names_and_relations_are_replaced_after_their_fragments_are_lost() {
    let mut world = World::with_frequent_snapshots().await;
    world.add_patient();
    // A rule set with the same keys shows the paths that a new person will get.
    world.expect_exit(
        0,
        r"for name in keys rules; do symbolon get data/clinic/$name | symbolon put data/twin/$name -; done
          printf 'id,name\n123-456-789,New Name\n' >new.csv; symbolon data hide twin new.csv >copy.csv",
    );
    let paths = world
        .ok(&["list", "data/twin", "--recursive", "--field", "path"])
        .replace("twin", "clinic");
    let paths: Vec<&str> = paths
        .lines()
        .filter(|path| symbolon_data::erase::is_personal(path))
        .collect();
    world.wait_for_replication();
    [1, 2].into_iter().for_each(|node| world.back_up(node));
    world.write_until_purged(3, &paths.repeat(2)).await;
    world.back_up(3);
    NODES.into_iter().for_each(|node| world.restore(node));
    world.cluster.start_all(READY_TIMEOUT).await.unwrap();
    world.expect_exit(0, "symbolon audit gap record 1 2 3; symbolon recover --done");
    for path in paths.iter().filter(|path| !symbolon_data::is_relation(path)) {
        world.expect_exit(
            0,
            &format!(
                "symbolon get {} | symbolon put {path} -",
                path.replace("clinic", "twin")
            ),
        );
    }
    eventually("the third versions count", async || {
        text(&world.run(&["data", "reveal", "clinic", "copy.csv"]).stdout).contains("New Name")
    })
    .await;

    let new = World::with_a_bot().await;
    new.add_old_context(&world, &world.cluster.paths().identity("op-1"));
    new.expect_exit(0, "symbolon import --from old --secrets-only --yes data/clinic");
    new.expect_output(0, "symbolon list data/clinic/values --recursive --field path", "/same-");
}
