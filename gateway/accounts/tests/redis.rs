//! What is special to Redis: replicas with accounts of their own, one password for all, and servers that forget accounts.

use symbolon_accounts::password::Password;
use symbolon_accounts::records::Failed;
use symbolon_accounts::server::log_in;

use crate::live::{Live, Redis};
use crate::turns::{NOW, World};

#[tokio::test(flavor = "multi_thread")]
async fn replicas_know_each_login_also_when_one_takes_over() {
    let world = World::new(Redis::start().await).await;
    let replica = Redis::start().await;
    let port = |server: &Redis| server.address().port;
    let follow = |port| format!("REPLICAOF 127.0.0.1 {port}");
    let linked = |server| async move {
        while !Redis::ask::<String>(server, "INFO replication")
            .await
            .unwrap()
            .contains("state=online")
        {
            tokio::time::sleep(std::time::Duration::from_millis(50)).await;
        }
    };
    for server in [&world.server, &replica] {
        server
            .ask::<()>("CONFIG SET masteruser admin masterauth admin")
            .await
            .unwrap();
    }
    replica.ask::<()>(&follow(port(&world.server))).await.unwrap();
    linked(&world.server).await;
    let Err(Failed::Trouble(trouble)) = world.turn(NOW).await else {
        panic!("the replica would not know the login");
    };
    assert!(trouble.next.contains("database add again"), "{trouble:?}");
    let mut admin = log_in(world.server.address(), "admin", &Password::new("admin"))
        .await
        .unwrap();
    admin.make_manager("symbolon_1", &world.manager()).await.unwrap();
    world.turn(NOW).await.unwrap();
    let login = world.published();
    replica.client(&login.user, login.password.expose()).await.unwrap();

    replica.ask::<()>("REPLICAOF NO ONE").await.unwrap();
    world.server.ask::<()>(&follow(port(&replica))).await.unwrap();
    linked(&replica).await;
    world.turn(NOW).await.unwrap();
    let login = world.published();
    for server in [&world.server, &replica] {
        server.client(&login.user, login.password.expose()).await.unwrap();
    }
}

/// As most begin: `requirepass`, and URLs without a user.
#[tokio::test(flavor = "multi_thread")]
async fn a_password_for_all_rotates_and_outlasts_a_restart() {
    let folder = tempfile::tempdir().unwrap();
    let server = Redis::with(folder, "requirepass first\nuser admin on >admin ~* &* +@all").await;
    let mut world = World::with(server, "redis://:first@cache/0", "default").await;
    for account in ["default_2", "default"] {
        world.turn(NOW).await.unwrap();
        world.server.restart().await;
        assert_eq!(world.works().await, account);
    }
    assert!(world.server.client("default", "first").await.is_err());
}

/// Started without a configuration file, as containers often are.
#[tokio::test(flavor = "multi_thread")]
async fn a_server_that_would_forget_accounts_is_refused() {
    let mut server = Redis::start().await;
    server.start_without_file().await;
    let mut admin = log_in(server.address(), "default", &Password::new("admin"))
        .await
        .unwrap();
    let trouble = admin.may_create().await.unwrap_err();
    assert!(
        trouble
            .message
            .ends_with("would have the old passwords again after a restart"),
        "{trouble:?}"
    );
}
