//! Tests rotation behaviour that is specific to PostgreSQL: table ownership, admins that are not superusers, and
//! encryption.

use symbolon_accounts::address::{Address, Kind};
use symbolon_accounts::login::Login;
use symbolon_accounts::password::Password;
use symbolon_accounts::program::Programs;
use symbolon_accounts::records::{DATABASES_FOLDER, Database, OperationError};
use symbolon_accounts::rotation::{Outcome, RotationRequest, add, run};
use symbolon_accounts::server::log_in;

use crate::server::Server;
use crate::turns::{MONTH_S, NOW, PATH, RotationFixture, WHEN_DUE};

/// Connection pools reset their sessions, which then act as the alternate account.
#[tokio::test(flavor = "multi_thread")]
async fn tables_made_by_either_account_serve_both() {
    let RotationFixture { server, records } = RotationFixture::new(Server::start().await).await;
    run(&*records, &Programs::default(), PATH, NOW, &|_| {}).await.unwrap();
    let alternate_login = Login::find(records.history(PATH).last().unwrap(), Kind::Postgres).unwrap();
    let alternate = server
        .client(&alternate_login.user, alternate_login.password.expose())
        .await
        .unwrap();
    alternate.batch_execute("CREATE TABLE made (id int)").await.unwrap();
    alternate.batch_execute("DISCARD ALL").await.unwrap();
    alternate
        .batch_execute("CREATE TABLE made_after_reset AS SELECT id FROM orders")
        .await
        .unwrap();
    drop(alternate);
    run(&*records, &Programs::default(), PATH, WHEN_DUE, &|_| {})
        .await
        .unwrap();
    let shop = server.client("shop", "s3cret").await.unwrap();
    for table in ["made", "made_after_reset"] {
        shop.batch_execute(&format!("SELECT * FROM {table}; DROP TABLE {table}"))
            .await
            .unwrap();
    }
}

/// Clients without SCRAM support can still log in, even after the server is upgraded.
#[tokio::test(flavor = "multi_thread")]
async fn passwords_are_kept_as_they_were() {
    let fixture = RotationFixture::new(Server::that_keeps("md5").await).await;
    for (setting, account) in [("md5", "shop_2"), ("\"scram-sha-256\"", "shop")] {
        let admin = fixture.server.client("admin", "admin").await.unwrap();
        admin
            .batch_execute(&format!("ALTER SYSTEM SET password_encryption = {setting}"))
            .await
            .unwrap();
        admin.batch_execute("SELECT pg_reload_conf()").await.unwrap();
        assert_eq!(
            fixture.run_rotation(NOW).await.unwrap(),
            Outcome::Rotated(account.to_owned())
        );
        assert_eq!(fixture.assert_login_works().await, account);
        let row = admin
            .query_one(
                "SELECT rolpassword LIKE 'md5%' FROM pg_authid WHERE rolname = $1",
                &[&account],
            )
            .await
            .unwrap();
        assert!(row.get::<_, bool>(0), "{account}");
    }
}

/// A password with an expiry date is rotated before it expires, and the new password has an expiry date too.
#[tokio::test(flavor = "multi_thread")]
async fn a_password_that_expires_is_changed_before() {
    let fixture = RotationFixture::new(Server::start().await).await;
    let admin = fixture.server.client("admin", "admin").await.unwrap();
    assert!(matches!(
        fixture.run_rotation(WHEN_DUE).await.unwrap(),
        Outcome::NotDue(_)
    ));
    for (account, inactive, until) in [("shop", "shop_2", "tomorrow"), ("shop_2", "shop", "tomorrow")] {
        // The inactive account's password has already expired.
        let statements =
            format!("ALTER ROLE {account} VALID UNTIL '{until}'; ALTER ROLE {inactive} VALID UNTIL 'yesterday'");
        admin.batch_execute(&statements).await.unwrap();
        assert_eq!(
            fixture.run_rotation(WHEN_DUE).await.unwrap(),
            Outcome::Rotated(inactive.to_owned())
        );
        assert_eq!(fixture.assert_login_works().await, inactive);
        let expiry_query = "SELECT rolvaliduntil BETWEEN now() + interval '59 days' AND now() + interval '61 days' FROM pg_roles WHERE rolname = $1";
        let row = admin.query_one(expiry_query, &[&inactive]).await.unwrap();
        assert!(row.get::<_, bool>(0), "{inactive}");
        assert!(matches!(
            fixture.run_rotation(WHEN_DUE).await.unwrap(),
            Outcome::NotDue(_)
        ));
    }
}

/// Programs that only read from a replica have their sessions there.
#[tokio::test(flavor = "multi_thread")]
async fn sessions_on_a_replica_count() {
    let fixture = RotationFixture::new(Server::start().await).await;
    let Some(replica) = fixture.server.copy().await else {
        return;
    };
    let path = format!("{DATABASES_FOLDER}/main");
    let mut database: Database = serde_json::from_str(&fixture.records.history(&path).pop().unwrap()).unwrap();
    database.replicas = vec![replica.address.clone()];
    fixture.records.put(&path, &serde_json::to_string(&database).unwrap());
    let old = replica.client("shop", "s3cret").await.unwrap();
    fixture.run_rotation(NOW).await.unwrap();
    let Outcome::Postponed { account, sessions } = fixture.run_rotation(NOW).await.unwrap() else {
        panic!("the program would lose its login");
    };
    assert_eq!((account.as_str(), sessions.len()), ("shop", 1));
    let leaked = fixture.published();
    let thief = replica.client(&leaked.user, leaked.password.expose()).await.unwrap();
    fixture
        .run_rotation(RotationRequest { leaked: true, ..NOW })
        .await
        .unwrap();
    for session in [old, thief] {
        assert!(session.batch_execute("SELECT 1").await.is_err());
    }
    assert!(replica.client(&leaked.user, leaked.password.expose()).await.is_err());
    fixture.assert_login_works().await;

    // While the replica is down, only a rotation after a leak continues.
    drop(replica);
    let Err(OperationError::Account(error)) = fixture.run_rotation(NOW).await else {
        panic!("programs may use it there");
    };
    assert!(error.summary().contains("on this replica"), "{error:?}");
    let leaked = fixture.published();
    let result = fixture.run_rotation(RotationRequest { leaked: true, ..NOW }).await;
    assert!(matches!(result, Err(OperationError::Account(_))), "{result:?}");
    assert_ne!(fixture.assert_login_works().await, leaked.user);
}

/// Covers roles that are used for migrations, and databases other than the admin's.
#[tokio::test(flavor = "multi_thread")]
async fn a_twin_finds_what_its_owner_finds_in_each_database() {
    let server = Server::start().await;
    for statement in [
        "CREATE ROLE grp",
        "GRANT grp TO shop",
        "CREATE DATABASE other OWNER grp",
        "ALTER ROLE shop SET role = grp",
    ] {
        server.run("admin", "admin", statement).await;
    }
    let other = Address {
        name: "other".to_owned(),
        ..server.address.clone()
    };
    server
        .run(
            "admin",
            "admin",
            "CREATE SCHEMA grp AUTHORIZATION grp; CREATE TABLE grp.jobs (id int); ALTER TABLE grp.jobs OWNER TO grp",
        )
        .await;
    let fixture = RotationFixture::new(server).await;
    fixture.run_rotation(NOW).await.unwrap();
    let alternate = fixture.published();
    let session = fixture
        .server
        .client(&alternate.user, alternate.password.expose())
        .await
        .unwrap();
    session.batch_execute("SELECT * FROM jobs").await.unwrap();

    let RotationFixture { mut server, records } = fixture;
    server.address = other;
    server
        .run("admin", "admin", "GRANT CREATE ON SCHEMA public TO PUBLIC")
        .await;
    let statements = "SET ROLE NONE; CREATE TABLE public.made (id int)";
    server
        .run(&alternate.user, alternate.password.expose(), statements)
        .await;
    run(&*records, &Programs::default(), PATH, WHEN_DUE, &|_| {})
        .await
        .unwrap();
    let owner = server.client("admin", "admin").await.unwrap();
    let owner = owner
        .query_one("SELECT tableowner FROM pg_tables WHERE tablename = 'made'", &[])
        .await;
    assert_eq!(owner.unwrap().get::<_, String>(0), "shop");
}

/// An account may have a low connection limit that is used up, and no access to the database that the admin uses.
#[tokio::test(flavor = "multi_thread")]
async fn a_login_need_not_have_room_for_us() {
    let fixture = RotationFixture::new(Server::start().await).await;
    let admin = fixture.server.client("admin", "admin").await.unwrap();
    admin.batch_execute("ALTER ROLE shop CONNECTION LIMIT 1").await.unwrap();
    let program = fixture.server.client("shop", "s3cret").await.unwrap();
    for _ in 0..2 {
        assert!(matches!(
            fixture.run_rotation(WHEN_DUE).await.unwrap(),
            Outcome::NotDue(_)
        ));
    }
    drop(program);
    assert_eq!(
        fixture.run_rotation(NOW).await.unwrap(),
        Outcome::Rotated("shop_2".to_owned())
    );
    let limit = "SELECT rolconnlimit FROM pg_roles WHERE rolname = 'shop_2'";
    assert_eq!(admin.query_one(limit, &[]).await.unwrap().get::<_, i32>(0), 1);

    for statement in ["CREATE DATABASE other", "REVOKE CONNECT ON DATABASE other FROM PUBLIC"] {
        admin.batch_execute(statement).await.unwrap();
    }
    let path = format!("{DATABASES_FOLDER}/main");
    let mut database: Database = serde_json::from_str(&fixture.records.history(&path).pop().unwrap()).unwrap();
    admin
        .batch_execute(&format!("GRANT CONNECT ON DATABASE other TO {}", database.user))
        .await
        .unwrap();
    database.address.name = "other".to_owned();
    fixture.records.put(&path, &serde_json::to_string(&database).unwrap());
    assert_eq!(
        fixture.run_rotation(NOW).await.unwrap(),
        Outcome::Rotated("shop".to_owned())
    );
    fixture.assert_login_works().await;
}

/// Admins on managed servers are not superusers.
#[tokio::test(flavor = "multi_thread")]
async fn the_admin_need_not_be_a_superuser() {
    let RotationFixture { server, records } = RotationFixture::new(Server::start().await).await;
    server
        .run("admin", "admin", "CREATE ROLE boss LOGIN CREATEROLE PASSWORD 'b'")
        .await;
    server.run("boss", "b", "CREATE ROLE app LOGIN PASSWORD 'a'").await;
    let mut admin = log_in(&server.address, "boss", &Password::new("b")).await.unwrap();
    let password = Password::random();
    let accounts = admin.set_up_manager("symbolon_2", &password).await.unwrap();
    assert!(accounts.contains(&"app".to_owned()), "{accounts:?}");
    let database = Database {
        address: server.address.clone(),
        user: "symbolon_2".to_owned(),
        password,
        next: None,
        replicas: Vec::new(),
    };
    records.put(
        &format!("{DATABASES_FOLDER}/managed"),
        &serde_json::to_string(&database).unwrap(),
    );
    records.put("app", r#"{"username":"app","password":"a"}"#);
    add(&*records, "app", ("managed", MONTH_S), &[], 0).await.unwrap();
    for account in ["app_2", "app"] {
        assert_eq!(
            run(&*records, &Programs::default(), "app", NOW, &|_| {}).await.unwrap(),
            Outcome::Rotated(account.to_owned())
        );
        let login = Login::find(records.history("app").last().unwrap(), Kind::Postgres).unwrap();
        server.client(&login.user, login.password.expose()).await.unwrap();
    }
    // Programs that have not restarted yet keep working when somebody changes the rotation interval.
    let previous_login = Login::find(&records.history("app")[1], Kind::Postgres).unwrap();
    let changed = add(&*records, "app", ("managed", 3 * MONTH_S), &[], 0).await.unwrap();
    assert_eq!(changed.every_s, 3 * MONTH_S);
    server
        .client(&previous_login.user, previous_login.password.expose())
        .await
        .unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn a_twin_that_somebody_dropped_is_told() {
    let fixture = RotationFixture::new(Server::start().await).await;
    fixture.run_rotation(NOW).await.unwrap();
    fixture.run_rotation(NOW).await.unwrap();
    fixture
        .server
        .run("admin", "admin", "DROP OWNED BY shop_2; DROP ROLE shop_2")
        .await;
    let Err(OperationError::Account(error)) = fixture.run_rotation(WHEN_DUE).await else {
        panic!("nobody notices");
    };
    assert!(error.next_step.contains("symbolon rotation add"), "{error:?}");
}

/// The other server could be a copy for tests, which has the same credentials.
#[tokio::test(flavor = "multi_thread")]
async fn a_login_for_another_server_is_refused() {
    let fixture = RotationFixture::new(Server::start().await).await;
    let other = Server::start().await;
    let value = format!("postgres://shop:s3cret@127.0.0.1:{}/shop", other.address.port);
    fixture.records.put("other", &value);
    let Err(OperationError::Account(error)) = add(&*fixture.records, "other", ("main", MONTH_S), &[], 0).await else {
        panic!("programs would be locked out");
    };
    assert!(error.message.contains("does not have the accounts of"), "{error:?}");
}

/// After a server is restored, programs may have credentials for an account that no longer exists.
#[tokio::test(flavor = "multi_thread")]
async fn a_dropped_account_that_programs_use_is_made_again() {
    let fixture = RotationFixture::new(Server::start().await).await;
    fixture.run_rotation(NOW).await.unwrap();
    let drop = "DROP OWNED BY shop_2; DROP ROLE shop_2";
    fixture.server.run("admin", "admin", drop).await;
    add(&*fixture.records, PATH, ("main", MONTH_S), &[], 0).await.unwrap();
    assert_eq!(fixture.assert_login_works().await, "shop_2");
}

#[tokio::test(flavor = "multi_thread")]
async fn what_cannot_work_is_told_before_anything_is_changed() {
    let RotationFixture { server, records } = RotationFixture::new(Server::start().await).await;
    let error_parts = |error: OperationError<_>| match error {
        OperationError::Account(details) => (details.message, details.causes.join("; "), details.next_step),
        OperationError::Records(never) => match never {},
    };
    records.put("other", "postgres://shop:wrong@db/shop");
    let (message, because, _) = error_parts(add(&*records, "other", ("main", 1), &[], 0).await.unwrap_err());
    assert!(message.ends_with("rejected the password of shop"), "{message}");
    assert!(because.ends_with("using the credentials at other"), "{because}");
    records.put("alone", "s3cret");
    let (message, ..) = error_parts(add(&*records, "alone", ("main", 1), &[], 0).await.unwrap_err());
    assert_eq!(message, "the value does not contain both a user and a password");
    let (message, _, next) = error_parts(add(&*records, PATH, ("mian", 1), &[], 0).await.unwrap_err());
    assert_eq!(message, "database mian not found");
    assert!(next.starts_with("symbolon database add mian"), "{next}");

    records.put("super", "postgres://admin:admin@db/shop");
    let (message, ..) = error_parts(add(&*records, "super", ("main", 1), &[], 0).await.unwrap_err());
    assert!(message.starts_with("admin is a superuser"), "{message}");
    records.put("twice", records.history(PATH).last().unwrap());
    let taken = (PATH.to_owned(), server.address.clone(), "shop".to_owned());
    let (message, ..) = error_parts(add(&*records, "twice", ("main", 1), &[taken], 0).await.unwrap_err());
    assert!(
        message.starts_with("prod/shop/db contains the same credentials"),
        "{message}"
    );

    let shop = Password::new("s3cret");
    let login_error =
        |address: Address| async move { log_in(&address, "shop", &Password::new("s3cret")).await.err().unwrap() };
    let address = || server.address.clone();
    let tls = login_error(Address { tls: true, ..address() }).await;
    assert!(tls.next_step.contains("enable `ssl`"), "{tls:?}");
    let name = "nothing".to_owned();
    assert!(
        login_error(Address { name, ..address() })
            .await
            .message
            .ends_with("has no database nothing")
    );
    let port = Address { port: 1, ..address() };
    assert!(login_error(port).await.message.ends_with("cannot be reached"));
    let mut server = log_in(&server.address, "shop", &shop).await.unwrap();
    let error = server.check_can_create_accounts().await.unwrap_err();
    assert!(error.message.starts_with("shop may not create accounts"), "{error:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn the_twin_has_the_settings_of_the_owner_run_after_run() {
    let fixture = RotationFixture::new(Server::start().await).await;
    fixture.run_rotation(NOW).await.unwrap();
    let alternate = fixture.published();
    for (statements, expected) in [
        ("", "\"shop\", public"),
        ("ALTER ROLE shop SET search_path = app, public", "app, public"),
        ("ALTER ROLE shop IN DATABASE shop SET search_path = app", "app"),
        (
            "ALTER ROLE shop RESET ALL; ALTER ROLE shop IN DATABASE shop RESET ALL",
            "\"shop\", public",
        ),
    ] {
        fixture.server.run("admin", "admin", statements).await;
        for _ in 0..3 {
            fixture.run_rotation(WHEN_DUE).await.unwrap();
            let session = fixture
                .server
                .client(&alternate.user, alternate.password.expose())
                .await
                .unwrap();
            let path: String = session.query_one("SHOW search_path", &[]).await.unwrap().get(0);
            assert_eq!(path, expected, "{statements}");
        }
    }
}
