//! Tests rotation behaviour that is specific to MySQL and MariaDB, where the alternate account may log in from the same
//! hosts as the original.

use symbolon_accounts::password::Password;
use symbolon_accounts::records::OperationError;
use symbolon_accounts::rotation::Outcome;
use symbolon_accounts::server::log_in;

use crate::live::{Live, Mysql};
use crate::turns::{NOW, PATH, RotationFixture, WHEN_DUE};

/// Servers lock an account after several failed logins, and an application may be using an account whose password
/// somebody has changed manually.
#[tokio::test(flavor = "multi_thread")]
async fn a_changed_password_is_not_tried_until_the_server_locks_the_account() {
    let fixture = RotationFixture::new(Mysql::start().await).await;
    let limit = match fixture.server.is_mariadb().await {
        true => "SET GLOBAL max_password_errors = 2",
        false => "ALTER USER shop@'%', shop@'10.0.0.%' FAILED_LOGIN_ATTEMPTS 2 PASSWORD_LOCK_TIME UNBOUNDED",
    };
    fixture.server.run(limit).await;
    let manual_change = "ALTER USER shop@'%' IDENTIFIED BY 'other', shop@'10.0.0.%' IDENTIFIED BY 'other'";
    fixture.server.run(manual_change).await;
    for _ in 0..4 {
        let Err(OperationError::Account(error)) = fixture.run_rotation(WHEN_DUE).await else {
            panic!("nobody notices");
        };
        assert!(error.summary().contains("rejected the password of shop"), "{error:?}");
    }
    fixture.server.client("shop", "other").await.unwrap();
    fixture.records.put(PATH, "mysql://shop:other@db/shop");
    assert!(matches!(fixture.run_rotation(WHEN_DUE).await, Ok(Outcome::NotDue(_))));
    fixture.assert_login_works().await;
}

/// Passwords keep the `caching_sha2_password` plugin, which MariaDB offers for MySQL clients.
#[tokio::test(flavor = "multi_thread")]
async fn passwords_are_kept_as_they_were() {
    let server = Mysql::start().await;
    // On MySQL, accounts use this plugin by default.
    if server.is_mariadb().await {
        if !server.takes("INSTALL SONAME 'auth_mysql_sha2'").await {
            println!("skipped: this server has no caching_sha2_password (make test-servers has one)");
            return;
        }
        let auth_clause = "IDENTIFIED VIA caching_sha2_password USING PASSWORD('s3cret')";
        server
            .run(&format!(
                "ALTER USER shop@'%' {auth_clause}, shop@'10.0.0.%' {auth_clause}"
            ))
            .await;
    }
    let fixture = RotationFixture::new(server).await;
    for account in ["shop_2", "shop"] {
        assert_eq!(
            fixture.run_rotation(NOW).await.unwrap(),
            Outcome::Rotated(account.to_owned())
        );
        assert_eq!(fixture.assert_login_works().await, account);
        let plugin_query =
            format!("SELECT plugin = 'caching_sha2_password' FROM mysql.user WHERE User = '{account}' AND Host = '%'");
        assert_eq!(fixture.server.number(&plugin_query).await, 1);
    }
}

/// The server grants privileges on a routine to the account that creates it.
#[tokio::test(flavor = "multi_thread")]
async fn a_program_may_call_what_it_has_made() {
    let server = Mysql::start().await;
    server.run("GRANT CREATE ROUTINE ON shop.* TO shop@'%'").await;
    let fixture = RotationFixture::new(server).await;
    fixture.run_rotation(NOW).await.unwrap();
    let alternate = fixture.published();
    let mut session = fixture
        .server
        .client(&alternate.user, alternate.password.expose())
        .await
        .unwrap();
    for statement in ["CREATE PROCEDURE counts() SELECT count(*) FROM orders", "CALL counts()"] {
        sqlx::raw_sql(statement).execute(&mut session).await.unwrap();
        fixture.run_rotation(WHEN_DUE).await.unwrap();
    }
    let mut new_session = fixture
        .server
        .client(&alternate.user, alternate.password.expose())
        .await
        .unwrap();
    sqlx::raw_sql("CALL counts()").execute(&mut new_session).await.unwrap();
}

/// A rotation would invalidate all of the account's passwords but one.
#[tokio::test(flavor = "multi_thread")]
async fn an_account_with_several_passwords_is_refused() {
    let server = Mysql::start().await;
    if !server.is_mariadb().await {
        println!("skipped: on MySQL, two hashes of one password differ as well");
        return;
    }
    for (statement, expected_message) in [
        (
            "ALTER USER shop@'10.0.0.%' IDENTIFIED BY 'other'",
            "a different password per host",
        ),
        (
            "ALTER USER shop@'10.0.0.%' IDENTIFIED BY 's3cret', shop@'%' IDENTIFIED VIA mysql_native_password USING PASSWORD('s3cret') OR unix_socket",
            "also log in without its password",
        ),
    ] {
        server.run(statement).await;
        let mut admin = log_in(server.address(), "admin", &Password::new("admin"))
            .await
            .unwrap();
        let error = admin.ensure_can_change("shop").await.unwrap_err();
        assert!(error.message.contains(expected_message), "{error:?}");
    }
}

/// MySQL can revoke part of a global privilege.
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
    let fixture = RotationFixture::new(server).await;
    for _ in 0..2 {
        fixture.run_rotation(NOW).await.unwrap();
        fixture.assert_login_works().await;
        let login = fixture.published();
        let mut session = fixture
            .server
            .client(&login.user, login.password.expose())
            .await
            .unwrap();
        let read = sqlx::raw_sql("SELECT * FROM wages.paid").execute(&mut session).await;
        assert!(read.is_err(), "{} may read it", login.user);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn the_published_login_works_on_when_somebody_drops_the_account_that_rests() {
    let fixture = RotationFixture::new(Mysql::start().await).await;
    fixture.run_rotation(NOW).await.unwrap();
    fixture.server.run("DROP USER shop@'%', shop@'10.0.0.%'").await;
    for request in [WHEN_DUE, NOW] {
        let Err(OperationError::Account(error)) = fixture.run_rotation(request).await else {
            panic!("nobody notices");
        };
        assert!(error.message.ends_with("is missing the account shop"), "{error:?}");
        assert_eq!(fixture.assert_login_works().await, "shop_2");
    }
}
