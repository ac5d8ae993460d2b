//! What is special to MySQL and MariaDB: a twin logs in from where its owner may.

use symbolon_accounts::password::Password;
use symbolon_accounts::records::Failed;
use symbolon_accounts::rotation::Outcome;
use symbolon_accounts::server::log_in;

use crate::live::{Live, Mysql};
use crate::turns::{NOW, PATH, WHEN_DUE, World};

/// Servers lock an account after some failed logins, and a program may use it whose password somebody has changed by hand.
#[tokio::test(flavor = "multi_thread")]
async fn a_changed_password_is_not_tried_until_the_server_locks_the_account() {
    let world = World::new(Mysql::start().await).await;
    let limit = match world.server.is_mariadb().await {
        true => "SET GLOBAL max_password_errors = 2",
        false => "ALTER USER shop@'%', shop@'10.0.0.%' FAILED_LOGIN_ATTEMPTS 2 PASSWORD_LOCK_TIME UNBOUNDED",
    };
    world.server.run(limit).await;
    let by_hand = "ALTER USER shop@'%' IDENTIFIED BY 'other', shop@'10.0.0.%' IDENTIFIED BY 'other'";
    world.server.run(by_hand).await;
    for _ in 0..4 {
        let Err(Failed::Trouble(trouble)) = world.turn(WHEN_DUE).await else {
            panic!("nobody notices");
        };
        assert!(trouble.brief().contains("refuses the password of shop"), "{trouble:?}");
    }
    world.server.client("shop", "other").await.unwrap();
    world.records.put(PATH, "mysql://shop:other@db/shop");
    assert!(matches!(world.turn(WHEN_DUE).await, Ok(Outcome::NotDue(_))));
    world.works().await;
}

/// What MariaDB keeps for clients of MySQL.
#[tokio::test(flavor = "multi_thread")]
async fn passwords_are_kept_as_they_were() {
    let server = Mysql::start().await;
    // On MySQL, accounts have it anyway.
    if server.is_mariadb().await {
        if !server.takes("INSTALL SONAME 'auth_mysql_sha2'").await {
            println!("skipped: this server has no caching_sha2_password (make test-servers has one)");
            return;
        }
        let how = "IDENTIFIED VIA caching_sha2_password USING PASSWORD('s3cret')";
        server
            .run(&format!("ALTER USER shop@'%' {how}, shop@'10.0.0.%' {how}"))
            .await;
    }
    let world = World::new(server).await;
    for account in ["shop_2", "shop"] {
        assert_eq!(world.turn(NOW).await.unwrap(), Outcome::Turned(account.to_owned()));
        assert_eq!(world.works().await, account);
        let kept =
            format!("SELECT plugin = 'caching_sha2_password' FROM mysql.user WHERE User = '{account}' AND Host = '%'");
        assert_eq!(world.server.number(&kept).await, 1);
    }
}

/// The server gives rights on a routine to its maker.
#[tokio::test(flavor = "multi_thread")]
async fn a_program_may_call_what_it_has_made() {
    let server = Mysql::start().await;
    server.run("GRANT CREATE ROUTINE ON shop.* TO shop@'%'").await;
    let world = World::new(server).await;
    world.turn(NOW).await.unwrap();
    let twin = world.published();
    let mut session = world.server.client(&twin.user, twin.password.expose()).await.unwrap();
    for statement in ["CREATE PROCEDURE counts() SELECT count(*) FROM orders", "CALL counts()"] {
        sqlx::raw_sql(statement).execute(&mut session).await.unwrap();
        world.turn(WHEN_DUE).await.unwrap();
    }
    let mut later = world.server.client(&twin.user, twin.password.expose()).await.unwrap();
    sqlx::raw_sql("CALL counts()").execute(&mut later).await.unwrap();
}

/// A change would end all passwords but one.
#[tokio::test(flavor = "multi_thread")]
async fn an_account_with_several_passwords_is_refused() {
    let server = Mysql::start().await;
    if !server.is_mariadb().await {
        println!("skipped: on MySQL, two hashes of one password differ as well");
        return;
    }
    for (statement, told) in [
        (
            "ALTER USER shop@'10.0.0.%' IDENTIFIED BY 'other'",
            "another password for each host",
        ),
        (
            "ALTER USER shop@'10.0.0.%' IDENTIFIED BY 's3cret', shop@'%' IDENTIFIED VIA mysql_native_password USING PASSWORD('s3cret') OR unix_socket",
            "without its password, too",
        ),
    ] {
        server.run(statement).await;
        let mut admin = log_in(server.address(), "admin", &Password::new("admin"))
            .await
            .unwrap();
        let trouble = admin.may_change("shop").await.unwrap_err();
        assert!(trouble.message.contains(told), "{trouble:?}");
    }
}

/// MySQL can take a part of a right away again.
#[tokio::test(flavor = "multi_thread")]
async fn what_is_taken_from_the_owner_is_taken_from_its_twin() {
    let server = Mysql::start().await;
    if server.is_mariadb().await {
        println!("skipped: MariaDB cannot do that (make test-servers has MySQL)");
        return;
    }
    server
        .run(
            "CREATE DATABASE wages; CREATE TABLE wages.paid (id int); SET GLOBAL partial_revokes = ON; \
             GRANT SELECT ON *.* TO shop@'%'; REVOKE SELECT ON wages.* FROM shop@'%'",
        )
        .await;
    let world = World::new(server).await;
    for _ in 0..2 {
        world.turn(NOW).await.unwrap();
        world.works().await;
        let login = world.published();
        let mut session = world.server.client(&login.user, login.password.expose()).await.unwrap();
        let read = sqlx::raw_sql("SELECT * FROM wages.paid").execute(&mut session).await;
        assert!(read.is_err(), "{} may read it", login.user);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn the_published_login_works_on_when_somebody_drops_the_account_that_rests() {
    let world = World::new(Mysql::start().await).await;
    world.turn(NOW).await.unwrap();
    world.server.run("DROP USER shop@'%', shop@'10.0.0.%'").await;
    for asked in [WHEN_DUE, NOW] {
        let Err(Failed::Trouble(trouble)) = world.turn(asked).await else {
            panic!("nobody notices");
        };
        assert!(trouble.message.ends_with("lacks the account shop"), "{trouble:?}");
        assert_eq!(world.works().await, "shop_2");
    }
}
