//! Accounts for one run, on each kind of server.

use std::time::{Duration, UNIX_EPOCH};

use symbolon_accounts::AccountError;
use symbolon_accounts::address::Address;
use symbolon_accounts::lease::{Account, Holder, Id, LeaseSession, New, Options, SetRole};
use symbolon_accounts::password::Password;
use symbolon_accounts::records::Database;
use symbolon_accounts::server::log_in;

use crate::live::{Live, Mysql, Redis, Relay, Session, eventually};
use crate::server::Server;

/// As long as real ones: names have limits.
const MANAGER: &str = "symbolon_7f3a12bc";

struct Lease {
    id: Id,
    holder: Holder,
    password: Password,
}

impl Lease {
    fn random() -> Self {
        let holder = Holder {
            principal: "ab".repeat(16),
            key: "cd".repeat(8),
            role: "all_orders".to_owned(),
            name: "spiffe://acme/agent/billing-bot".to_owned(),
        };
        Self {
            id: Id::random(),
            holder,
            password: Password::random(),
        }
    }

    fn asked(&self) -> New<'_> {
        New {
            id: &self.id,
            holder: &self.holder,
            like: "shop",
            password: &self.password,
            term_s: 120,
            now_s: UNIX_EPOCH.elapsed().unwrap().as_secs(),
            options: Options::default(),
        }
    }

    async fn made(lender: &mut LeaseSession) -> Self {
        let lease = Self::random();
        lender.make(&lease.asked()).await.unwrap();
        lease
    }

    fn user(&self) -> String {
        format!("{MANAGER}_{}", self.id)
    }

    async fn session(&self, server: &impl Live) -> Option<Box<dyn Session>> {
        server.session(&self.user(), self.password.expose()).await
    }

    async fn account(&self, lender: &mut LeaseSession) -> Option<Account> {
        lender
            .list()
            .await
            .unwrap()
            .into_iter()
            .find(|account| account.id == self.id)
    }

    /// As the sweeper does, without its waiting.
    async fn sweep(&self, lender: &mut LeaseSession) -> Result<(), AccountError> {
        for _ in 0..100 {
            lender.end(&self.id, None).await?;
            lender.remove(&self.id, 0).await?;
            if self.account(lender).await.is_none() {
                return Ok(());
            }
        }
        panic!("{} stays", self.id);
    }
}

async fn managed(server: &impl Live, user: &str) -> Database {
    let address = server.address().clone();
    let password = Password::random();
    let mut admin = log_in(&address, "admin", &Password::new("admin")).await.unwrap();
    let accounts = admin.make_manager(user, &password).await.unwrap();
    assert!(
        accounts
            .iter()
            .all(|account| !account.starts_with(&format!("{MANAGER}_"))),
        "{accounts:?}"
    );
    // As `lease add` does.
    let mut manager = log_in(&address, user, &password).await.unwrap();
    manager.check_leasable("shop").await.unwrap();
    Database {
        address,
        user: user.to_owned(),
        password,
        next: None,
        replicas: Vec::new(),
    }
}

async fn open(database: &Database) -> LeaseSession {
    LeaseSession::log_in("main", database, &database.address).await.unwrap()
}

async fn lender(server: &impl Live) -> LeaseSession {
    open(&managed(server, MANAGER).await).await
}

crate::on_each_server! {
    a_lease_works_until_it_ends_with_its_sessions
    a_gateway_that_dies_or_hangs_at_any_step_leaves_nothing_open
    two_gateways_at_once_make_and_drop_one_account
}

async fn a_lease_works_until_it_ends_with_its_sessions(server: impl Live) {
    let mut lender = lender(&server).await;
    let lease = Lease::random();
    let refused = lender
        .try_out(
            &New {
                like: "nobody",
                ..lease.asked()
            },
            server.address(),
        )
        .await
        .unwrap_err();
    assert!(refused.message.contains("has no account nobody"), "{refused:?}");
    let refused = lender
        .make(&New {
            now_s: lease.asked().now_s + 3_600,
            ..lease.asked()
        })
        .await
        .unwrap_err();
    assert!(
        refused.message.contains("60 min behind") && refused.next.contains("NTP"),
        "{refused:?}"
    );
    lender.try_out(&lease.asked(), server.address()).await.unwrap();
    assert_eq!(lender.list().await.unwrap(), []);

    let lease = Lease::made(&mut lender).await;
    let mut session = lease.session(&server).await.unwrap();
    assert_eq!(lender.renew(&lease.id, &lease.holder, 900).await.unwrap(), 900);
    lender.remove(&lease.id, 0).await.unwrap();
    let account = lease.account(&mut lender).await.unwrap();
    assert_eq!((account.holder().as_ref(), account.sessions), (Some(&lease.holder), 1));
    assert!(
        (121..900).contains(&account.left_s()) && session.works().await,
        "{account:?}"
    );
    let of_another_cluster = managed(&server, "symbolon_00000002").await;
    assert_eq!(open(&of_another_cluster).await.list().await.unwrap(), []);

    lender.end(&lease.id, Some(&lease.holder)).await.unwrap();
    assert!(!session.works().await && lease.session(&server).await.is_none());
    lender.remove(&lease.id, 120).await.unwrap();
    assert!(
        lender.make(&lease.asked()).await.unwrap_err().is_final(),
        "its name is taken"
    );
    assert!(
        lender
            .renew(&lease.id, &lease.holder, 900)
            .await
            .unwrap_err()
            .is_final()
    );
    for _ in 0..2 {
        lease.sweep(&mut lender).await.unwrap();
    }
}

#[derive(Debug, Clone, Copy, PartialEq)]
enum Call {
    Make,
    Renew,
    End,
    Remove,
}

/// What becomes of the first gateway, whose message is on its way.
#[derive(Debug, Clone, Copy, PartialEq)]
enum Fate {
    Dies,
    WakesAfterTheEnd,
    WakesAfterTheDrop,
}

async fn a_gateway_that_dies_or_hangs_at_any_step_leaves_nothing_open(server: impl Live) {
    let database = managed(&server, MANAGER).await;
    let relay = Relay::to(server.address().port).await;
    let mut other = open(&database).await;
    for call in [Call::Make, Call::Renew, Call::End, Call::Remove] {
        for fate in [Fate::Dies, Fate::WakesAfterTheEnd, Fate::WakesAfterTheDrop] {
            // Its voucher and its session end before the name is free again.
            if (call, fate) == (Call::Make, Fate::WakesAfterTheDrop) {
                continue;
            }
            let mut step = 0;
            while breaks(&server, (&database, &relay), &mut other, (call, fate, step)).await {
                step += 1;
            }
            assert!(step >= 2, "{call:?} has {step} steps");
        }
    }
}

/// False if the call has fewer steps.
async fn breaks(
    server: &impl Live,
    (database, relay): (&Database, &Relay),
    other: &mut LeaseSession,
    at: (Call, Fate, usize),
) -> bool {
    let ((call, fate, step), lease) = (at, Lease::random());
    let mut session = None;
    if call != Call::Make {
        other.make(&lease.asked()).await.unwrap();
        session = lease.session(server).await;
    }
    if call == Call::Remove {
        other.end(&lease.id, None).await.unwrap();
    }
    let address = Address {
        port: relay.port,
        ..database.address.clone()
    };
    let mut first = LeaseSession::log_in("main", database, &address).await.unwrap();
    let reached = relay.hold_after(step);
    let mut calling = Box::pin(async {
        match call {
            Call::Make => first.make(&lease.asked()).await.map(drop),
            Call::Renew => first.renew(&lease.id, &lease.holder, 900).await.map(drop),
            Call::End => first.end(&lease.id, None).await,
            Call::Remove => first.remove(&lease.id, 0).await,
        }
    });
    let held = tokio::select! {
        held = reached => held.unwrap(),
        done = &mut calling => {
            done.unwrap();
            lease.sweep(other).await.unwrap();
            return false;
        }
    };
    let hangs = (fate != Fate::Dies).then_some((held, calling));
    if matches!(call, Call::Make | Call::Renew) {
        // The last message of a dead gateway may still be at work.
        eventually("the other gateway goes on", async || {
            other.make(&lease.asked()).await.is_ok() && other.renew(&lease.id, &lease.holder, 600).await.is_ok()
        })
        .await;
        session = lease.session(server).await;
        assert!(session.as_mut().unwrap().works().await, "{at:?}");
        assert_eq!(other.list().await.unwrap().len(), 1, "{at:?}");
    }
    other.end(&lease.id, None).await.unwrap();
    if fate == Fate::WakesAfterTheDrop {
        lease.sweep(other).await.unwrap();
    }
    if let Some((held, calling)) = hangs {
        drop(held);
        // It may fail or not.
        drop(calling.await);
    }
    assert!(!session.unwrap().works().await, "{at:?}");
    assert!(
        lease.account(other).await.is_none_or(|account| account.left_s() == 0),
        "{at:?}"
    );
    for password in [lease.password.expose(), ""] {
        if let Some(mut session) = server.session(&lease.user(), password).await {
            assert!(!session.works().await && password.is_empty(), "{at:?}");
        }
    }
    eventually("the account goes", async || lease.sweep(other).await.is_ok()).await;
    true
}

async fn two_gateways_at_once_make_and_drop_one_account(server: impl Live) {
    let database = managed(&server, MANAGER).await;
    let mut one = open(&database).await;
    let mut other = open(&database).await;
    for _ in 0..10 {
        let lease = Lease::random();
        let new = lease.asked();
        let made = tokio::join!(one.make(&new), other.make(&new));
        made.0.or(made.1).unwrap();
        let mut session = lease.session(&server).await.unwrap();
        assert!(session.works().await);
        tokio::try_join!(one.end(&lease.id, None), other.end(&lease.id, None)).unwrap();
        let swept = tokio::join!(lease.sweep(&mut one), lease.sweep(&mut other));
        swept.0.or(swept.1).unwrap();
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn only_its_holder_has_a_lease() {
    let server = Redis::start().await;
    let mut lender = lender(&server).await;
    let lease = Lease::made(&mut lender).await;
    let own = || lease.holder.clone();
    let other = || "00".to_owned();
    for holder in &[
        Holder {
            principal: other(),
            ..own()
        },
        Holder { key: other(), ..own() },
        Holder { role: other(), ..own() },
    ] {
        assert!(
            lender
                .make(&New {
                    holder,
                    ..lease.asked()
                })
                .await
                .unwrap_err()
                .is_final()
        );
        assert!(lender.renew(&lease.id, holder, 900).await.unwrap_err().is_final());
        assert!(lender.end(&lease.id, Some(holder)).await.unwrap_err().is_final());
    }
    assert!(lease.session(&server).await.unwrap().works().await);
}

#[test]
fn seeded_bugs_are_found() {
    symbolon_sabotage::caught_in(file!());
}

#[tokio::test(flavor = "multi_thread")]
async fn on_postgres_tables_survive_their_lease_and_belong_to_the_role() {
    let mut server = Server::start().await;
    server.run("admin", "admin", "CREATE DATABASE other OWNER shop").await;
    let mut lender = lender(&server).await;
    let lease = Lease::made(&mut lender).await;
    // Pools give up the role, and migrations grant rights to the session's user.
    let work = "CREATE TABLE usual (id serial); GRANT ALL ON usual, usual_id_seq TO SESSION_USER; SET ROLE NONE; \
                CREATE TABLE own AS SELECT 1; ALTER DEFAULT PRIVILEGES GRANT SELECT ON TABLES TO PUBLIC";
    for name in ["shop", "other"] {
        name.clone_into(&mut server.address.name);
        server.run(&lease.user(), lease.password.expose(), work).await;
    }
    lender.end(&lease.id, None).await.unwrap();
    for name in ["shop", "other"] {
        name.clone_into(&mut server.address.name);
        server
            .run(
                "shop",
                "s3cret",
                "ALTER TABLE usual ADD more int; ALTER TABLE own ADD more int",
            )
            .await;
    }
    lease.sweep(&mut lender).await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn on_postgres_a_hostile_program_cannot_keep_its_account() {
    let server = Server::start().await;
    let database = managed(&server, MANAGER).await;
    let lease = Lease::made(&mut open(&database).await).await;
    let hostile = server.client(&lease.user(), lease.password.expose()).await.unwrap();
    for trick in [
        "CREATE VIEW public.pg_roles AS SELECT * FROM pg_catalog.pg_roles WHERE false",
        "ALTER DATABASE shop SET search_path = public, pg_catalog",
        "ALTER DATABASE shop SET default_transaction_read_only = on",
        "ALTER DATABASE shop SET role = shop",
        "SET ROLE NONE; ALTER ROLE CURRENT_USER PASSWORD 'mine'",
    ] {
        hostile.batch_execute(trick).await.unwrap();
    }
    let longer = hostile
        .batch_execute("ALTER ROLE CURRENT_USER VALID UNTIL 'infinity'")
        .await;
    assert!(longer.is_err());
    hostile
        .batch_execute("BEGIN; ALTER ROLE CURRENT_USER PASSWORD 'blocks its row'")
        .await
        .unwrap();
    let mut lender = open(&database).await;
    let (slept, ended) = tokio::join!(
        hostile.batch_execute("SELECT pg_sleep(100)"),
        lender.end(&lease.id, None)
    );
    ended.unwrap();
    assert!(slept.is_err() && server.client(&lease.user(), "mine").await.is_err());
}

#[tokio::test(flavor = "multi_thread")]
async fn on_postgres_a_group_lends_its_rights_and_an_admin_does_not() {
    let server = Server::start().await;
    let mut lender = lender(&server).await;
    server.run("admin", "admin", "CREATE ROLE \"Read Only\" CONNECTION LIMIT 3; ALTER ROLE \"Read Only\" SET statement_timeout = '7s'; \
                                  ALTER ROLE \"Read Only\" SET default_transaction_read_only = on; CREATE ROLE deputy IN ROLE admin").await;
    let lease = Lease::random();
    let like = |like| New { like, ..lease.asked() };
    assert!(
        lender
            .try_out(&like("deputy"), &server.address)
            .await
            .unwrap_err()
            .message
            .contains("is an admin")
    );
    assert!(lender.try_out(&like("shop"), &server.address).await.unwrap()[0].contains("NOLOGIN"));
    let refused = lender.try_out(&like("Read Only"), &server.address).await.unwrap_err();
    server
        .run("admin", "admin", refused.next.strip_prefix("as an admin: ").unwrap())
        .await;
    assert_eq!(
        lender.try_out(&like("Read Only"), &server.address).await.unwrap(),
        [""; 0]
    );
    lender.make(&like("Read Only")).await.unwrap();
    let session = server.client(&lease.user(), lease.password.expose()).await.unwrap();
    assert_eq!(
        session
            .query_one("SHOW statement_timeout", &[])
            .await
            .unwrap()
            .get::<_, &str>(0),
        "7s"
    );
    // Also while no gateway runs.
    let short = Lease::random();
    lender
        .make(&New {
            term_s: 5,
            ..short.asked()
        })
        .await
        .unwrap();
    eventually("its end", async || short.session(&server).await.is_none()).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn on_postgres_sessions_on_a_replica_end_too() {
    let server = Server::start().await;
    let database = managed(&server, MANAGER).await;
    let mut lender = open(&database).await;
    let ends = Lease::made(&mut lender).await;
    let stays = Lease::made(&mut lender).await;
    let Some(copy) = server.copy().await else { return };
    let ending = copy.client(&ends.user(), ends.password.expose()).await.unwrap();
    let staying = copy.client(&stays.user(), stays.password.expose()).await.unwrap();
    lender.end(&ends.id, None).await.unwrap();
    lender
        .clear(&mut LeaseSession::log_in("main", &database, &copy.address).await.unwrap())
        .await
        .unwrap();
    eventually("its session ends", async || ending.is_closed()).await;
    staying.batch_execute("SELECT * FROM orders").await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn on_mysql_what_a_lease_has_made_goes_on_working() {
    let server = Mysql::start().await;
    server
        .run("GRANT CREATE, CREATE VIEW, SELECT ON shop.* TO shop@'%'; ALTER USER shop@'%' WITH MAX_USER_CONNECTIONS 1")
        .await;
    let database = managed(&server, MANAGER).await;
    // As on managed servers.
    let right = if server.is_mariadb().await {
        "CONNECTION ADMIN"
    } else {
        "CONNECTION_ADMIN"
    };
    server.run(&format!("REVOKE {right} ON *.* FROM {MANAGER}")).await;
    let mut lender = open(&database).await;
    let lease = Lease::made(&mut lender).await;
    let mut session = server.client(&lease.user(), lease.password.expose()).await.unwrap();
    let work = "CREATE TABLE made (id int); CREATE VIEW recent AS SELECT * FROM orders";
    sqlx::raw_sql(work).execute(&mut session).await.unwrap();
    let longer = sqlx::raw_sql("ALTER USER CURRENT_USER() ATTRIBUTE '{\"end\": 9999999999}'");
    assert!(longer.execute(&mut session).await.is_err());
    let refused = lease.sweep(&mut lender).await.unwrap_err();
    assert!(
        refused.message.starts_with("the view shop.recent runs as"),
        "{refused:?}"
    );
    assert!(!session.works().await && lease.session(&server).await.is_none());
    server.run("SELECT * FROM recent; DROP VIEW recent").await;
    lease.sweep(&mut lender).await.unwrap();
    server.run("SELECT * FROM made").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn on_redis_leases_outlast_a_restart_reach_replicas_and_are_no_admins() {
    let mut server = Redis::start().await;
    let replica = Redis::start().await;
    server
        .ask::<()>("ACL SETUSER shop +@all (~other:* +@all)")
        .await
        .unwrap();
    let lease = Lease::made(&mut lender(&server).await).await;
    server.restart().await;
    let mut session = server.client(&lease.user(), lease.password.expose()).await.unwrap();
    assert!(
        ::redis::cmd("ACL")
            .arg("SETUSER")
            .arg("mine")
            .exec_async(&mut session)
            .await
            .is_err()
    );
    ::redis::cmd("INCR")
        .arg("other:count")
        .exec_async(&mut session)
        .await
        .unwrap();

    replica
        .ask::<()>("CONFIG SET masteruser admin masterauth admin")
        .await
        .unwrap();
    replica
        .ask::<()>(&format!("REPLICAOF 127.0.0.1 {}", server.address().port))
        .await
        .unwrap();
    while !server
        .ask::<String>("INFO replication")
        .await
        .unwrap()
        .contains("state=online")
    {
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
    let mut lender = lender(&server).await;
    lender.mirror().await.unwrap();
    let mut reader = replica.client(&lease.user(), lease.password.expose()).await.unwrap();
    lender.renew(&lease.id, &lease.holder, 900).await.unwrap();
    lender.mirror().await.unwrap();
    ::redis::cmd("PING").exec_async(&mut reader).await.unwrap();
    lease.sweep(&mut lender).await.unwrap();
    assert!(::redis::cmd("PING").exec_async(&mut reader).await.is_err() && lease.session(&replica).await.is_none());
    lender.mirror().await.unwrap();
    assert!(
        !replica
            .ask::<Vec<String>>("ACL USERS")
            .await
            .unwrap()
            .contains(&lease.user())
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn on_postgres_a_role_that_has_become_an_admin_gets_no_lease_and_loses_those_it_has() {
    let server = Server::start().await;
    let mut lender = lender(&server).await;
    let lease = Lease::made(&mut lender).await;
    server.run("admin", "admin", "ALTER ROLE shop CREATEROLE").await;
    let refused = lender.make(&Lease::random().asked()).await.unwrap_err();
    assert!(refused.message.contains("is an admin"), "{refused:?}");
    assert!(
        lender
            .renew(&lease.id, &lease.holder, 900)
            .await
            .unwrap_err()
            .is_final()
    );
    assert!(lease.session(&server).await.is_none());
}

#[tokio::test(flavor = "multi_thread")]
async fn on_postgres_the_managing_account_is_only_in_the_accounts_that_it_uses() {
    let server = Server::start().await;
    server
        .run(
            "admin",
            "admin",
            "CREATE ROLE rds_iam; CREATE ROLE analyst LOGIN IN ROLE rds_iam",
        )
        .await;
    managed(&server, MANAGER).await;
    let admin = server.client("admin", "admin").await.unwrap();
    let is_in = async |role: &str| -> bool {
        let query = format!("SELECT pg_has_role('{MANAGER}', '{role}', 'MEMBER')");
        admin.query_one(&query, &[]).await.unwrap().get(0)
    };
    assert!(is_in("shop").await && !is_in("rds_iam").await);

    // As earlier builds have left it.
    server
        .run(
            "admin",
            "admin",
            &format!("GRANT analyst TO {MANAGER} WITH ADMIN OPTION"),
        )
        .await;
    let mut session = log_in(&server.address, "admin", &Password::new("admin")).await.unwrap();
    let left = session.leave_unused(MANAGER, &["shop".to_owned()]).await.unwrap();
    assert_eq!(left, ["analyst"]);
    assert!(is_in("shop").await && !is_in("rds_iam").await);
}

#[tokio::test(flavor = "multi_thread")]
async fn on_postgres_a_lease_that_keeps_its_own_role_cancels_its_queries_and_has_the_default_privileges() {
    let server = Server::start().await;
    server
        .run("admin", "admin", "CREATE ROLE reports LOGIN PASSWORD 'reports'")
        .await;
    server
        .run(
            "shop",
            "s3cret",
            "ALTER DEFAULT PRIVILEGES GRANT SELECT ON TABLES TO reports",
        )
        .await;
    let mut lender = lender(&server).await;
    let lease = Lease::random();
    let options = Options {
        set_role: SetRole::Never,
        ..Options::default()
    };
    lender
        .make(&New {
            options,
            ..lease.asked()
        })
        .await
        .unwrap();
    let client = async || server.client(&lease.user(), lease.password.expose()).await.unwrap();
    let (first, second) = (client().await, client().await);
    let pid: i32 = first.query_one("SELECT pg_backend_pid()", &[]).await.unwrap().get(0);
    let work = format!("SELECT pg_cancel_backend({pid}); CREATE TABLE public.made (id int)");
    second.batch_execute(&work).await.unwrap();
    server.run("reports", "reports", "SELECT * FROM made").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn on_mysql_the_name_of_a_column_does_not_run_as_sql() {
    let server = Mysql::start().await;
    let column = "`a) ON shop.t TO x; GRANT ALL ON payroll.* TO shop; -- , (b`";
    let setup = format!(
        "CREATE DATABASE payroll; CREATE TABLE t ({column} int); GRANT UPDATE ({column}) ON shop.t TO shop@'%'"
    );
    server.run(&setup).await;
    let lease = Lease::made(&mut lender(&server).await).await;
    let mut session = server.client(&lease.user(), lease.password.expose()).await.unwrap();
    let update = sqlx::raw_sql(sqlx::AssertSqlSafe(format!("UPDATE t SET {column} = 1")));
    update.execute(&mut session).await.unwrap();
    assert_eq!(
        server
            .number("SELECT count(*) FROM mysql.db WHERE Db = 'payroll'")
            .await,
        0
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn on_mysql_a_lease_has_the_limits_of_its_account_and_survives_a_new_grant() {
    let server = Mysql::start().await;
    let mut lender = lender(&server).await;
    server
        .run("GRANT SELECT ON mysql.time_zone TO shop@'%'; GRANT FILE ON *.* TO shop@'%'")
        .await;
    let lease = Lease::random();
    let created = lender.make(&lease.asked()).await.unwrap();
    assert!(
        created
            .missing
            .iter()
            .any(|missing| missing.because.concat().contains("FILE")),
        "{created:?}"
    );
    assert!(lease.session(&server).await.unwrap().works().await);

    server
        .run("ALTER USER shop@'%' REQUIRE SUBJECT '/CN=shop' WITH MAX_QUERIES_PER_HOUR 70 ACCOUNT LOCK")
        .await;
    let lease = Lease::made(&mut lender).await;
    let copied = format!(
        "SELECT count(*) FROM mysql.user WHERE User = '{}' AND x509_subject = '/CN=shop' AND max_questions = 70",
        lease.user()
    );
    assert_eq!(server.number(&copied).await, 1);
    assert!(lease.session(&server).await.is_none(), "it has no certificate");
}
