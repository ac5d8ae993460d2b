//! What is special to PostgreSQL: who owns tables, admins that are no superusers, encryption.

use symbolon_accounts::address::{Address, Kind};
use symbolon_accounts::login::Login;
use symbolon_accounts::password::Password;
use symbolon_accounts::program::Programs;
use symbolon_accounts::records::{DATABASES, Database, Failed};
use symbolon_accounts::rotation::{Outcome, RotationRequest, add, run};
use symbolon_accounts::server::log_in;

use crate::server::Server;
use crate::turns::{MONTH_S, NOW, PATH, WHEN_DUE, World};

/// Pools reset their sessions, which then act as the twin.
#[tokio::test(flavor = "multi_thread")]
async fn tables_made_by_either_account_serve_both() {
    let World { server, records } = World::new(Server::start().await).await;
    run(&*records, &Programs::default(), PATH, NOW, &|_| {}).await.unwrap();
    let twin = Login::find(records.history(PATH).last().unwrap(), Kind::Postgres).unwrap();
    let twin = server.client(&twin.user, twin.password.expose()).await.unwrap();
    twin.batch_execute("CREATE TABLE made (id int)").await.unwrap();
    twin.batch_execute("DISCARD ALL").await.unwrap();
    twin.batch_execute("CREATE TABLE made_after_reset AS SELECT id FROM orders")
        .await
        .unwrap();
    drop(twin);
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

/// Clients that know no SCRAM still get in, also after an update of the server.
#[tokio::test(flavor = "multi_thread")]
async fn passwords_are_kept_as_they_were() {
    let world = World::new(Server::that_keeps("md5").await).await;
    for (setting, account) in [("md5", "shop_2"), ("\"scram-sha-256\"", "shop")] {
        let admin = world.server.client("admin", "admin").await.unwrap();
        admin
            .batch_execute(&format!("ALTER SYSTEM SET password_encryption = {setting}"))
            .await
            .unwrap();
        admin.batch_execute("SELECT pg_reload_conf()").await.unwrap();
        assert_eq!(world.turn(NOW).await.unwrap(), Outcome::Turned(account.to_owned()));
        assert_eq!(world.works().await, account);
        let kept = admin
            .query_one(
                "SELECT rolpassword LIKE 'md5%' FROM pg_authid WHERE rolname = $1",
                &[&account],
            )
            .await
            .unwrap();
        assert!(kept.get::<_, bool>(0), "{account}");
    }
}

/// Who lets passwords expire has them changed in time, and new ones expire, too.
#[tokio::test(flavor = "multi_thread")]
async fn a_password_that_expires_is_changed_before() {
    let world = World::new(Server::start().await).await;
    let admin = world.server.client("admin", "admin").await.unwrap();
    assert!(matches!(world.turn(WHEN_DUE).await.unwrap(), Outcome::NotDue(_)));
    for (account, rests, until) in [("shop", "shop_2", "tomorrow"), ("shop_2", "shop", "tomorrow")] {
        // The other one has expired already.
        let statements =
            format!("ALTER ROLE {account} VALID UNTIL '{until}'; ALTER ROLE {rests} VALID UNTIL 'yesterday'");
        admin.batch_execute(&statements).await.unwrap();
        assert_eq!(world.turn(WHEN_DUE).await.unwrap(), Outcome::Turned(rests.to_owned()));
        assert_eq!(world.works().await, rests);
        let asked = "SELECT rolvaliduntil BETWEEN now() + interval '59 days' AND now() + interval '61 days' FROM pg_roles WHERE rolname = $1";
        let kept = admin.query_one(asked, &[&rests]).await.unwrap();
        assert!(kept.get::<_, bool>(0), "{rests}");
        assert!(matches!(world.turn(WHEN_DUE).await.unwrap(), Outcome::NotDue(_)));
    }
}

/// Programs that only read from a replica have their sessions there.
#[tokio::test(flavor = "multi_thread")]
async fn sessions_on_a_replica_count() {
    let world = World::new(Server::start().await).await;
    let Some(copy) = world.server.copy().await else {
        return;
    };
    let path = format!("{DATABASES}/main");
    let mut database: Database = serde_json::from_str(&world.records.history(&path).pop().unwrap()).unwrap();
    database.replicas = vec![copy.address.clone()];
    world.records.put(&path, &serde_json::to_string(&database).unwrap());
    let old = copy.client("shop", "s3cret").await.unwrap();
    world.turn(NOW).await.unwrap();
    let Outcome::Waits { account, sessions } = world.turn(NOW).await.unwrap() else {
        panic!("the program would lose its login");
    };
    assert_eq!((account.as_str(), sessions.len()), ("shop", 1));
    let leaked = world.published();
    let thief = copy.client(&leaked.user, leaked.password.expose()).await.unwrap();
    world.turn(RotationRequest { leaked: true, ..NOW }).await.unwrap();
    for session in [old, thief] {
        assert!(session.batch_execute("SELECT 1").await.is_err());
    }
    assert!(copy.client(&leaked.user, leaked.password.expose()).await.is_err());
    world.works().await;

    // Without the replica, only a leak goes on.
    drop(copy);
    let Err(Failed::Trouble(trouble)) = world.turn(NOW).await else {
        panic!("programs may use it there");
    };
    assert!(trouble.brief().contains("on this replica"), "{trouble:?}");
    let leaked = world.published();
    let left = world.turn(RotationRequest { leaked: true, ..NOW }).await;
    assert!(matches!(left, Err(Failed::Trouble(_))), "{left:?}");
    assert_ne!(world.works().await, leaked.user);
}

/// Roles for migrations, and databases beside that of the admin.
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
    let world = World::new(server).await;
    world.turn(NOW).await.unwrap();
    let twin = world.published();
    let session = world.server.client(&twin.user, twin.password.expose()).await.unwrap();
    session.batch_execute("SELECT * FROM jobs").await.unwrap();

    let World { mut server, records } = world;
    server.address = other;
    server
        .run("admin", "admin", "GRANT CREATE ON SCHEMA public TO PUBLIC")
        .await;
    let statements = "SET ROLE NONE; CREATE TABLE public.made (id int)";
    server.run(&twin.user, twin.password.expose(), statements).await;
    run(&*records, &Programs::default(), PATH, WHEN_DUE, &|_| {})
        .await
        .unwrap();
    let owner = server.client("admin", "admin").await.unwrap();
    let owner = owner
        .query_one("SELECT tableowner FROM pg_tables WHERE tablename = 'made'", &[])
        .await;
    assert_eq!(owner.unwrap().get::<_, String>(0), "shop");
}

/// A login may have few sessions, all of them in use, and no right to the database that the admin uses.
#[tokio::test(flavor = "multi_thread")]
async fn a_login_need_not_have_room_for_us() {
    let world = World::new(Server::start().await).await;
    let admin = world.server.client("admin", "admin").await.unwrap();
    admin.batch_execute("ALTER ROLE shop CONNECTION LIMIT 1").await.unwrap();
    let program = world.server.client("shop", "s3cret").await.unwrap();
    for _ in 0..2 {
        assert!(matches!(world.turn(WHEN_DUE).await.unwrap(), Outcome::NotDue(_)));
    }
    drop(program);
    assert_eq!(world.turn(NOW).await.unwrap(), Outcome::Turned("shop_2".to_owned()));
    let limit = "SELECT rolconnlimit FROM pg_roles WHERE rolname = 'shop_2'";
    assert_eq!(admin.query_one(limit, &[]).await.unwrap().get::<_, i32>(0), 1);

    for statement in ["CREATE DATABASE other", "REVOKE CONNECT ON DATABASE other FROM PUBLIC"] {
        admin.batch_execute(statement).await.unwrap();
    }
    let path = format!("{DATABASES}/main");
    let mut database: Database = serde_json::from_str(&world.records.history(&path).pop().unwrap()).unwrap();
    admin
        .batch_execute(&format!("GRANT CONNECT ON DATABASE other TO {}", database.user))
        .await
        .unwrap();
    database.address.name = "other".to_owned();
    world.records.put(&path, &serde_json::to_string(&database).unwrap());
    assert_eq!(world.turn(NOW).await.unwrap(), Outcome::Turned("shop".to_owned()));
    world.works().await;
}

/// As on managed servers.
#[tokio::test(flavor = "multi_thread")]
async fn the_admin_need_not_be_a_superuser() {
    let World { server, records } = World::new(Server::start().await).await;
    server
        .run("admin", "admin", "CREATE ROLE boss LOGIN CREATEROLE PASSWORD 'b'")
        .await;
    server.run("boss", "b", "CREATE ROLE app LOGIN PASSWORD 'a'").await;
    let mut boss = log_in(&server.address, "boss", &Password::new("b")).await.unwrap();
    let password = Password::random();
    let accounts = boss.make_manager("symbolon_2", &password).await.unwrap();
    assert!(accounts.contains(&"app".to_owned()), "{accounts:?}");
    let database = Database {
        address: server.address.clone(),
        user: "symbolon_2".to_owned(),
        password,
        next: None,
        replicas: Vec::new(),
    };
    records.put(
        &format!("{DATABASES}/managed"),
        &serde_json::to_string(&database).unwrap(),
    );
    records.put("app", r#"{"username":"app","password":"a"}"#);
    add(&*records, "app", ("managed", MONTH_S), &[], 0).await.unwrap();
    for account in ["app_2", "app"] {
        assert_eq!(
            run(&*records, &Programs::default(), "app", NOW, &|_| {}).await.unwrap(),
            Outcome::Turned(account.to_owned())
        );
        let login = Login::find(records.history("app").last().unwrap(), Kind::Postgres).unwrap();
        server.client(&login.user, login.password.expose()).await.unwrap();
    }
    // Programs that have not restarted yet go on when somebody changes how often.
    let rests = Login::find(&records.history("app")[1], Kind::Postgres).unwrap();
    let changed = add(&*records, "app", ("managed", 3 * MONTH_S), &[], 0).await.unwrap();
    assert_eq!(changed.every_s, 3 * MONTH_S);
    server.client(&rests.user, rests.password.expose()).await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn a_twin_that_somebody_dropped_is_told() {
    let world = World::new(Server::start().await).await;
    world.turn(NOW).await.unwrap();
    world.turn(NOW).await.unwrap();
    world
        .server
        .run("admin", "admin", "DROP OWNED BY shop_2; DROP ROLE shop_2")
        .await;
    let Err(Failed::Trouble(trouble)) = world.turn(WHEN_DUE).await else {
        panic!("nobody notices");
    };
    assert!(trouble.next.contains("symbolon rotation add"), "{trouble:?}");
}

/// Such as a copy for tests, which has the same login.
#[tokio::test(flavor = "multi_thread")]
async fn a_login_for_another_server_is_refused() {
    let world = World::new(Server::start().await).await;
    let other = Server::start().await;
    let value = format!("postgres://shop:s3cret@127.0.0.1:{}/shop", other.address.port);
    world.records.put("other", &value);
    let Err(Failed::Trouble(trouble)) = add(&*world.records, "other", ("main", MONTH_S), &[], 0).await else {
        panic!("programs would be locked out");
    };
    assert!(trouble.message.contains("does not know the accounts of"), "{trouble:?}");
}

/// As after a server was restored: programs have a login that is no more.
#[tokio::test(flavor = "multi_thread")]
async fn a_dropped_account_that_programs_use_is_made_again() {
    let world = World::new(Server::start().await).await;
    world.turn(NOW).await.unwrap();
    let drop = "DROP OWNED BY shop_2; DROP ROLE shop_2";
    world.server.run("admin", "admin", drop).await;
    add(&*world.records, PATH, ("main", MONTH_S), &[], 0).await.unwrap();
    assert_eq!(world.works().await, "shop_2");
}

#[tokio::test(flavor = "multi_thread")]
async fn what_cannot_work_is_told_before_anything_is_changed() {
    let World { server, records } = World::new(Server::start().await).await;
    let told = |error: Failed<_>| match error {
        Failed::Trouble(trouble) => (trouble.message, trouble.because.join("; "), trouble.next),
        Failed::Records(never) => match never {},
    };
    records.put("other", "postgres://shop:wrong@db/shop");
    let (message, because, _) = told(add(&*records, "other", ("main", 1), &[], 0).await.unwrap_err());
    assert!(message.ends_with("refuses the password of shop"), "{message}");
    assert!(because.ends_with("this is the login at other"), "{because}");
    records.put("alone", "s3cret");
    let (message, ..) = told(add(&*records, "alone", ("main", 1), &[], 0).await.unwrap_err());
    assert_eq!(message, "the value holds no user together with a password");
    let (message, _, next) = told(add(&*records, PATH, ("mian", 1), &[], 0).await.unwrap_err());
    assert_eq!(message, "no database is called mian");
    assert!(next.starts_with("symbolon database add mian"), "{next}");

    records.put("super", "postgres://admin:admin@db/shop");
    let (message, ..) = told(add(&*records, "super", ("main", 1), &[], 0).await.unwrap_err());
    assert!(message.starts_with("admin is a superuser"), "{message}");
    records.put("twice", records.history(PATH).last().unwrap());
    let taken = (PATH.to_owned(), server.address.clone(), "shop".to_owned());
    let (message, ..) = told(add(&*records, "twice", ("main", 1), &[taken], 0).await.unwrap_err());
    assert!(message.starts_with("prod/shop/db holds the same login"), "{message}");

    let shop = Password::new("s3cret");
    let refused =
        |address: Address| async move { log_in(&address, "shop", &Password::new("s3cret")).await.err().unwrap() };
    let address = || server.address.clone();
    let tls = refused(Address { tls: true, ..address() }).await;
    assert!(tls.next.contains("switch on `ssl`"), "{tls:?}");
    let name = "nothing".to_owned();
    assert!(
        refused(Address { name, ..address() })
            .await
            .message
            .ends_with("has no database nothing")
    );
    let port = Address { port: 1, ..address() };
    assert!(refused(port).await.message.ends_with("cannot be reached"));
    let mut server = log_in(&server.address, "shop", &shop).await.unwrap();
    let trouble = server.may_create().await.unwrap_err();
    assert!(
        trouble.message.starts_with("shop may not create accounts"),
        "{trouble:?}"
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn the_twin_has_the_settings_of_the_owner_run_after_run() {
    let world = World::new(Server::start().await).await;
    world.turn(NOW).await.unwrap();
    let twin = world.published();
    for (statements, expected) in [
        ("", "\"shop\", public"),
        ("ALTER ROLE shop SET search_path = app, public", "app, public"),
        ("ALTER ROLE shop IN DATABASE shop SET search_path = app", "app"),
        (
            "ALTER ROLE shop RESET ALL; ALTER ROLE shop IN DATABASE shop RESET ALL",
            "\"shop\", public",
        ),
    ] {
        world.server.run("admin", "admin", statements).await;
        for _ in 0..3 {
            world.turn(WHEN_DUE).await.unwrap();
            let session = world.server.client(&twin.user, twin.password.expose()).await.unwrap();
            let path: String = session.query_one("SHOW search_path", &[]).await.unwrap().get(0);
            assert_eq!(path, expected, "{statements}");
        }
    }
}
