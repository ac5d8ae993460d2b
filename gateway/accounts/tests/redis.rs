//! Tests rotation behaviour that is specific to Redis: replicas with their own accounts, one shared password, and
//! servers that do not persist accounts.

use symbolon_accounts::password::Password;
use symbolon_accounts::records::OperationError;
use symbolon_accounts::server::log_in;

use crate::live::{Live, Redis};
use crate::turns::{NOW, RotationFixture};

#[tokio::test(flavor = "multi_thread")]
async fn replicas_know_each_login_also_when_one_takes_over() {
    let fixture = RotationFixture::new(Redis::start().await).await;
    let replica = Redis::start().await;
    let port = |server: &Redis| server.address().port;
    let follow = |port| format!("REPLICAOF 127.0.0.1 {port}");
    let wait_for_replica = |server| async move {
        while !Redis::ask::<String>(server, "INFO replication")
            .await
            .unwrap()
            .contains("state=online")
        {
            tokio::time::sleep(std::time::Duration::from_millis(50)).await;
        }
    };
    for server in [&fixture.server, &replica] {
        server
            .ask::<()>("CONFIG SET masteruser admin masterauth admin")
            .await
            .unwrap();
    }
    replica.ask::<()>(&follow(port(&fixture.server))).await.unwrap();
    wait_for_replica(&fixture.server).await;
    let Err(OperationError::Account(error)) = fixture.run_rotation(NOW).await else {
        panic!("the replica would not know the login");
    };
    assert!(error.next_step.contains("database add again"), "{error:?}");
    let mut admin = log_in(fixture.server.address(), "admin", &Password::new("admin"))
        .await
        .unwrap();
    admin
        .set_up_manager("symbolon_1", &fixture.manager_password())
        .await
        .unwrap();
    fixture.run_rotation(NOW).await.unwrap();
    let login = fixture.published();
    replica.client(&login.user, login.password.expose()).await.unwrap();

    replica.ask::<()>("REPLICAOF NO ONE").await.unwrap();
    fixture.server.ask::<()>(&follow(port(&replica))).await.unwrap();
    wait_for_replica(&replica).await;
    fixture.run_rotation(NOW).await.unwrap();
    let login = fixture.published();
    for server in [&fixture.server, &replica] {
        server.client(&login.user, login.password.expose()).await.unwrap();
    }
}

/// Covers the setup that most installations start with: `requirepass`, and URLs without a user.
#[tokio::test(flavor = "multi_thread")]
async fn a_password_for_all_rotates_and_outlasts_a_restart() {
    let folder = tempfile::tempdir().unwrap();
    let server = Redis::with(folder, "requirepass first\nuser admin on >admin ~* &* +@all").await;
    let mut fixture = RotationFixture::with_secret(server, "redis://:first@cache/0", "default").await;
    for account in ["default_2", "default"] {
        fixture.run_rotation(NOW).await.unwrap();
        fixture.server.restart().await;
        assert_eq!(fixture.assert_login_works().await, account);
    }
    assert!(fixture.server.client("default", "first").await.is_err());
}

/// The server is started without a configuration file, as it often is in containers.
#[tokio::test(flavor = "multi_thread")]
async fn a_server_that_would_forget_accounts_is_refused() {
    let mut server = Redis::start().await;
    server.start_without_file().await;
    let mut admin = log_in(server.address(), "default", &Password::new("admin"))
        .await
        .unwrap();
    let error = admin.check_can_create_accounts().await.unwrap_err();
    assert!(
        error
            .message
            .ends_with("would revert to the old passwords after a restart"),
        "{error:?}"
    );
}
