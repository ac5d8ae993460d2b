//! Tests leases (dynamic database credentials) on each kind of server.

use std::time::{Duration, UNIX_EPOCH};

use symbolon_accounts::AccountError;
use symbolon_accounts::address::Address;
use symbolon_accounts::lease::{Account, AccountOptions, Holder, Id, LeaseSession, NewLease, SetRole};
use symbolon_accounts::password::Password;
use symbolon_accounts::records::Database;
use symbolon_accounts::server::log_in;

use crate::live::{Live, Mysql, Redis, Relay, Session, eventually};
use crate::server::Server;

/// The name of the managing account. It is as long as a real one, because servers limit the length of account names.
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

    fn request(&self) -> NewLease<'_> {
        NewLease {
            id: &self.id,
            holder: &self.holder,
            like: "shop",
            password: &self.password,
            ttl_s: 120,
            now_s: UNIX_EPOCH.elapsed().unwrap().as_secs(),
            options: AccountOptions::default(),
        }
    }

    async fn create(manager: &mut LeaseSession) -> Self {
        let lease = Self::random();
        manager.create(&lease.request()).await.unwrap();
        lease
    }

    fn user(&self) -> String {
        format!("{MANAGER}_{}", self.id)
    }

    async fn session(&self, server: &impl Live) -> Option<Box<dyn Session>> {
        server.session(&self.user(), self.password.expose()).await
    }

    async fn account(&self, manager: &mut LeaseSession) -> Option<Account> {
        manager
            .list()
            .await
            .unwrap()
            .into_iter()
            .find(|account| account.id == self.id)
    }

    /// Revokes and drops the lease's account as the sweeper does, but without the sweeper's delays.
    async fn sweep(&self, manager: &mut LeaseSession) -> Result<(), AccountError> {
        for _ in 0..100 {
            manager.revoke(&self.id, None).await?;
            manager.remove(&self.id, 0).await?;
            if self.account(manager).await.is_none() {
                return Ok(());
            }
        }
        panic!("{} stays", self.id);
    }
}

async fn set_up_manager(server: &impl Live, user: &str) -> Database {
    let address = server.address().clone();
    let password = Password::random();
    let mut admin = log_in(&address, "admin", &Password::new("admin")).await.unwrap();
    let accounts = admin.set_up_manager(user, &password).await.unwrap();
    assert!(
        accounts
            .iter()
            .all(|account| !account.starts_with(&format!("{MANAGER}_"))),
        "{accounts:?}"
    );
    // Check the account as `lease add` does.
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

async fn manager_session(server: &impl Live) -> LeaseSession {
    open(&set_up_manager(server, MANAGER).await).await
}

crate::on_each_server! {
    a_lease_works_until_it_ends_with_its_sessions
    a_gateway_that_dies_or_hangs_at_any_step_leaves_nothing_open
    two_gateways_at_once_make_and_drop_one_account
}

async fn a_lease_works_until_it_ends_with_its_sessions(server: impl Live) {
    let mut manager = manager_session(&server).await;
    let lease = Lease::random();
    let error = manager
        .test_role(
            &NewLease {
                like: "nobody",
                ..lease.request()
            },
            server.address(),
        )
        .await
        .unwrap_err();
    assert!(error.message.contains("has no account nobody"), "{error:?}");
    let error = manager
        .create(&NewLease {
            now_s: lease.request().now_s + 3_600,
            ..lease.request()
        })
        .await
        .unwrap_err();
    assert!(
        error.message.contains("60 min behind") && error.next_step.contains("NTP"),
        "{error:?}"
    );
    manager.test_role(&lease.request(), server.address()).await.unwrap();
    assert_eq!(manager.list().await.unwrap(), []);

    let lease = Lease::create(&mut manager).await;
    let mut session = lease.session(&server).await.unwrap();
    assert_eq!(manager.renew(&lease.id, &lease.holder, 900).await.unwrap(), 900);
    manager.remove(&lease.id, 0).await.unwrap();
    let account = lease.account(&mut manager).await.unwrap();
    assert_eq!((account.holder().as_ref(), account.sessions), (Some(&lease.holder), 1));
    assert!(
        (121..900).contains(&account.remaining_s()) && session.works().await,
        "{account:?}"
    );
    let other_cluster = set_up_manager(&server, "symbolon_00000002").await;
    assert_eq!(open(&other_cluster).await.list().await.unwrap(), []);

    manager.revoke(&lease.id, Some(&lease.holder)).await.unwrap();
    assert!(!session.works().await && lease.session(&server).await.is_none());
    manager.remove(&lease.id, 120).await.unwrap();
    assert!(
        manager.create(&lease.request()).await.unwrap_err().is_final(),
        "its name is taken"
    );
    assert!(
        manager
            .renew(&lease.id, &lease.holder, 900)
            .await
            .unwrap_err()
            .is_final()
    );
    for _ in 0..2 {
        lease.sweep(&mut manager).await.unwrap();
    }
}

#[derive(Debug, Clone, Copy, PartialEq)]
enum Call {
    Make,
    Renew,
    End,
    Remove,
}

/// The failure of the first gateway while one of its messages is in flight.
#[derive(Debug, Clone, Copy, PartialEq)]
enum GatewayFailure {
    Dies,
    ResumesAfterRevocation,
    ResumesAfterDrop,
}

async fn a_gateway_that_dies_or_hangs_at_any_step_leaves_nothing_open(server: impl Live) {
    let database = set_up_manager(&server, MANAGER).await;
    let relay = Relay::to(server.address().port).await;
    let mut other = open(&database).await;
    for call in [Call::Make, Call::Renew, Call::End, Call::Remove] {
        for failure in [
            GatewayFailure::Dies,
            GatewayFailure::ResumesAfterRevocation,
            GatewayFailure::ResumesAfterDrop,
        ] {
            // Skip this case: the gateway's voucher and session expire before the account name is free again.
            if (call, failure) == (Call::Make, GatewayFailure::ResumesAfterDrop) {
                continue;
            }
            let mut step = 0;
            while interrupt_call(&server, (&database, &relay), &mut other, (call, failure, step)).await {
                step += 1;
            }
            assert!(step >= 2, "{call:?} has {step} steps");
        }
    }
}

/// Interrupts a gateway's call at one step, and checks that a second gateway can continue and revoke the lease. Returns
/// false if the call has fewer steps.
async fn interrupt_call(
    server: &impl Live,
    (database, relay): (&Database, &Relay),
    other: &mut LeaseSession,
    case: (Call, GatewayFailure, usize),
) -> bool {
    let ((call, failure, step), lease) = (case, Lease::random());
    let mut session = None;
    if call != Call::Make {
        other.create(&lease.request()).await.unwrap();
        session = lease.session(server).await;
    }
    if call == Call::Remove {
        other.revoke(&lease.id, None).await.unwrap();
    }
    let address = Address {
        port: relay.port,
        ..database.address.clone()
    };
    let mut first = LeaseSession::log_in("main", database, &address).await.unwrap();
    let pause_reached = relay.hold_after(step);
    let mut pending_call = Box::pin(async {
        match call {
            Call::Make => first.create(&lease.request()).await.map(drop),
            Call::Renew => first.renew(&lease.id, &lease.holder, 900).await.map(drop),
            Call::End => first.revoke(&lease.id, None).await,
            Call::Remove => first.remove(&lease.id, 0).await,
        }
    });
    let paused_message = tokio::select! {
        held = pause_reached => held.unwrap(),
        done = &mut pending_call => {
            done.unwrap();
            lease.sweep(other).await.unwrap();
            return false;
        }
    };
    let stalled = (failure != GatewayFailure::Dies).then_some((paused_message, pending_call));
    if matches!(call, Call::Make | Call::Renew) {
        // The server may still be executing the last message of the dead gateway.
        eventually("the other gateway goes on", async || {
            other.create(&lease.request()).await.is_ok() && other.renew(&lease.id, &lease.holder, 600).await.is_ok()
        })
        .await;
        session = lease.session(server).await;
        assert!(session.as_mut().unwrap().works().await, "{case:?}");
        assert_eq!(other.list().await.unwrap().len(), 1, "{case:?}");
    }
    other.revoke(&lease.id, None).await.unwrap();
    if failure == GatewayFailure::ResumesAfterDrop {
        lease.sweep(other).await.unwrap();
    }
    if let Some((paused_message, pending_call)) = stalled {
        drop(paused_message);
        // The resumed call may fail or succeed.
        drop(pending_call.await);
    }
    assert!(!session.unwrap().works().await, "{case:?}");
    assert!(
        lease
            .account(other)
            .await
            .is_none_or(|account| account.remaining_s() == 0),
        "{case:?}"
    );
    for password in [lease.password.expose(), ""] {
        if let Some(mut session) = server.session(&lease.user(), password).await {
            assert!(!session.works().await && password.is_empty(), "{case:?}");
        }
    }
    eventually("the account goes", async || lease.sweep(other).await.is_ok()).await;
    true
}

async fn two_gateways_at_once_make_and_drop_one_account(server: impl Live) {
    let database = set_up_manager(&server, MANAGER).await;
    let mut first = open(&database).await;
    let mut second = open(&database).await;
    for _ in 0..10 {
        let lease = Lease::random();
        let request = lease.request();
        let results = tokio::join!(first.create(&request), second.create(&request));
        results.0.or(results.1).unwrap();
        let mut session = lease.session(&server).await.unwrap();
        assert!(session.works().await);
        tokio::try_join!(first.revoke(&lease.id, None), second.revoke(&lease.id, None)).unwrap();
        let swept = tokio::join!(lease.sweep(&mut first), lease.sweep(&mut second));
        swept.0.or(swept.1).unwrap();
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn only_its_holder_has_a_lease() {
    let server = Redis::start().await;
    let mut manager = manager_session(&server).await;
    let lease = Lease::create(&mut manager).await;
    let real_holder = || lease.holder.clone();
    let wrong_id = || "00".to_owned();
    for holder in &[
        Holder {
            principal: wrong_id(),
            ..real_holder()
        },
        Holder {
            key: wrong_id(),
            ..real_holder()
        },
        Holder {
            role: wrong_id(),
            ..real_holder()
        },
    ] {
        assert!(
            manager
                .create(&NewLease {
                    holder,
                    ..lease.request()
                })
                .await
                .unwrap_err()
                .is_final()
        );
        assert!(manager.renew(&lease.id, holder, 900).await.unwrap_err().is_final());
        assert!(manager.revoke(&lease.id, Some(holder)).await.unwrap_err().is_final());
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
    let mut manager = manager_session(&server).await;
    let lease = Lease::create(&mut manager).await;
    // Connection pools reset the role, and migrations grant privileges to the session's user.
    let statements = "CREATE TABLE usual (id serial); GRANT ALL ON usual, usual_id_seq TO SESSION_USER; SET ROLE NONE; \
                CREATE TABLE own AS SELECT 1; ALTER DEFAULT PRIVILEGES GRANT SELECT ON TABLES TO PUBLIC";
    for name in ["shop", "other"] {
        name.clone_into(&mut server.address.name);
        server.run(&lease.user(), lease.password.expose(), statements).await;
    }
    manager.revoke(&lease.id, None).await.unwrap();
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
    lease.sweep(&mut manager).await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn on_postgres_a_hostile_program_cannot_keep_its_account() {
    let server = Server::start().await;
    let database = set_up_manager(&server, MANAGER).await;
    let lease = Lease::create(&mut open(&database).await).await;
    let hostile = server.client(&lease.user(), lease.password.expose()).await.unwrap();
    for statement in [
        "CREATE VIEW public.pg_roles AS SELECT * FROM pg_catalog.pg_roles WHERE false",
        "ALTER DATABASE shop SET search_path = public, pg_catalog",
        "ALTER DATABASE shop SET default_transaction_read_only = on",
        "ALTER DATABASE shop SET role = shop",
        "SET ROLE NONE; ALTER ROLE CURRENT_USER PASSWORD 'mine'",
    ] {
        hostile.batch_execute(statement).await.unwrap();
    }
    let extension = hostile
        .batch_execute("ALTER ROLE CURRENT_USER VALID UNTIL 'infinity'")
        .await;
    assert!(extension.is_err());
    hostile
        .batch_execute("BEGIN; ALTER ROLE CURRENT_USER PASSWORD 'blocks its row'")
        .await
        .unwrap();
    let mut manager = open(&database).await;
    let (slept, ended) = tokio::join!(
        hostile.batch_execute("SELECT pg_sleep(100)"),
        manager.revoke(&lease.id, None)
    );
    ended.unwrap();
    assert!(slept.is_err() && server.client(&lease.user(), "mine").await.is_err());
}

#[tokio::test(flavor = "multi_thread")]
async fn on_postgres_a_group_lends_its_rights_and_an_admin_does_not() {
    let server = Server::start().await;
    let mut manager = manager_session(&server).await;
    server.run("admin", "admin", "CREATE ROLE \"Read Only\" CONNECTION LIMIT 3; ALTER ROLE \"Read Only\" SET statement_timeout = '7s'; \
                                  ALTER ROLE \"Read Only\" SET default_transaction_read_only = on; CREATE ROLE deputy IN ROLE admin").await;
    let lease = Lease::random();
    let like = |like| NewLease {
        like,
        ..lease.request()
    };
    assert!(
        manager
            .test_role(&like("deputy"), &server.address)
            .await
            .unwrap_err()
            .message
            .contains("is an admin")
    );
    assert!(manager.test_role(&like("shop"), &server.address).await.unwrap()[0].contains("NOLOGIN"));
    server.run("admin", "admin", "ALTER ROLE shop REPLICATION").await;
    assert!(manager.test_role(&like("shop"), &server.address).await.unwrap()[1].contains("cannot replicate"));
    server.run("admin", "admin", "ALTER ROLE shop NOREPLICATION").await;
    let error = manager
        .test_role(&like("Read Only"), &server.address)
        .await
        .unwrap_err();
    server
        .run("admin", "admin", error.next_step.strip_prefix("as an admin: ").unwrap())
        .await;
    assert_eq!(
        manager.test_role(&like("Read Only"), &server.address).await.unwrap(),
        [""; 0]
    );
    manager.create(&like("Read Only")).await.unwrap();
    let session = server.client(&lease.user(), lease.password.expose()).await.unwrap();
    assert_eq!(
        session
            .query_one("SHOW statement_timeout", &[])
            .await
            .unwrap()
            .get::<_, &str>(0),
        "7s"
    );
    // The lease expires even while no gateway runs.
    let short = Lease::random();
    manager
        .create(&NewLease {
            ttl_s: 5,
            ..short.request()
        })
        .await
        .unwrap();
    eventually("its end", async || short.session(&server).await.is_none()).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn on_postgres_sessions_on_a_replica_end_too() {
    let server = Server::start().await;
    let database = set_up_manager(&server, MANAGER).await;
    let mut manager = open(&database).await;
    let revoked_lease = Lease::create(&mut manager).await;
    let active_lease = Lease::create(&mut manager).await;
    let Some(replica) = server.copy().await else { return };
    let revoked_session = replica
        .client(&revoked_lease.user(), revoked_lease.password.expose())
        .await
        .unwrap();
    let active_session = replica
        .client(&active_lease.user(), active_lease.password.expose())
        .await
        .unwrap();
    manager.revoke(&revoked_lease.id, None).await.unwrap();
    manager
        .terminate_replica_sessions(&mut LeaseSession::log_in("main", &database, &replica.address).await.unwrap())
        .await
        .unwrap();
    eventually("its session ends", async || revoked_session.is_closed()).await;
    active_session.batch_execute("SELECT * FROM orders").await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn on_mysql_what_a_lease_has_made_goes_on_working() {
    let server = Mysql::start().await;
    server
        .run("GRANT CREATE, CREATE VIEW, SELECT ON shop.* TO shop@'%'; ALTER USER shop@'%' WITH MAX_USER_CONNECTIONS 1")
        .await;
    let database = set_up_manager(&server, MANAGER).await;
    // Revoke the privilege that managed servers do not grant.
    let privilege = if server.is_mariadb().await {
        "CONNECTION ADMIN"
    } else {
        "CONNECTION_ADMIN"
    };
    server.run(&format!("REVOKE {privilege} ON *.* FROM {MANAGER}")).await;
    let mut manager = open(&database).await;
    let lease = Lease::create(&mut manager).await;
    let mut session = server.client(&lease.user(), lease.password.expose()).await.unwrap();
    let statements = "CREATE TABLE made (id int); CREATE VIEW recent AS SELECT * FROM orders";
    sqlx::raw_sql(statements).execute(&mut session).await.unwrap();
    let extension = sqlx::raw_sql("ALTER USER CURRENT_USER() ATTRIBUTE '{\"end\": 9999999999}'");
    assert!(extension.execute(&mut session).await.is_err());
    let error = lease.sweep(&mut manager).await.unwrap_err();
    assert!(error.message.starts_with("the view shop.recent runs as"), "{error:?}");
    assert!(!session.works().await && lease.session(&server).await.is_none());
    server.run("SELECT * FROM recent; DROP VIEW recent").await;
    lease.sweep(&mut manager).await.unwrap();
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
    let lease = Lease::create(&mut manager_session(&server).await).await;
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
    let mut manager = manager_session(&server).await;
    manager.sync_replicas().await.unwrap();
    let mut reader = replica.client(&lease.user(), lease.password.expose()).await.unwrap();
    manager.renew(&lease.id, &lease.holder, 900).await.unwrap();
    manager.sync_replicas().await.unwrap();
    ::redis::cmd("PING").exec_async(&mut reader).await.unwrap();
    lease.sweep(&mut manager).await.unwrap();
    assert!(::redis::cmd("PING").exec_async(&mut reader).await.is_err() && lease.session(&replica).await.is_none());
    manager.sync_replicas().await.unwrap();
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
    let mut manager = manager_session(&server).await;
    let lease = Lease::create(&mut manager).await;
    server.run("admin", "admin", "ALTER ROLE shop CREATEROLE").await;
    let error = manager.create(&Lease::random().request()).await.unwrap_err();
    assert!(error.message.contains("is an admin"), "{error:?}");
    assert!(
        manager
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
    set_up_manager(&server, MANAGER).await;
    let admin = server.client("admin", "admin").await.unwrap();
    let is_member_of = async |role: &str| -> bool {
        let query = format!("SELECT pg_has_role('{MANAGER}', '{role}', 'MEMBER')");
        admin.query_one(&query, &[]).await.unwrap().get(0)
    };
    assert!(is_member_of("shop").await && !is_member_of("rds_iam").await);

    // Recreate the membership that earlier builds left behind.
    server
        .run(
            "admin",
            "admin",
            &format!("GRANT analyst TO {MANAGER} WITH ADMIN OPTION"),
        )
        .await;
    let mut session = log_in(&server.address, "admin", &Password::new("admin")).await.unwrap();
    let left_roles = session.leave_unused_roles(MANAGER, &["shop".to_owned()]).await.unwrap();
    assert_eq!(left_roles, ["analyst"]);
    assert!(is_member_of("shop").await && !is_member_of("rds_iam").await);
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
    let mut manager = manager_session(&server).await;
    let lease = Lease::random();
    let options = AccountOptions {
        set_role: SetRole::Never,
        ..AccountOptions::default()
    };
    manager
        .create(&NewLease {
            options,
            ..lease.request()
        })
        .await
        .unwrap();
    let client = async || server.client(&lease.user(), lease.password.expose()).await.unwrap();
    let (first, second) = (client().await, client().await);
    let pid: i32 = first.query_one("SELECT pg_backend_pid()", &[]).await.unwrap().get(0);
    let statements = format!("SELECT pg_cancel_backend({pid}); CREATE TABLE public.made (id int)");
    second.batch_execute(&statements).await.unwrap();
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
    let lease = Lease::create(&mut manager_session(&server).await).await;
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
    let mut manager = manager_session(&server).await;
    server
        .run("GRANT SELECT ON mysql.time_zone TO shop@'%'; GRANT FILE ON *.* TO shop@'%'")
        .await;
    let lease = Lease::random();
    let created = manager.create(&lease.request()).await.unwrap();
    assert!(
        created
            .missing_privileges
            .iter()
            .any(|missing| missing.causes.concat().contains("FILE")),
        "{created:?}"
    );
    assert!(lease.session(&server).await.unwrap().works().await);

    server
        .run("ALTER USER shop@'%' REQUIRE SUBJECT '/CN=shop' WITH MAX_QUERIES_PER_HOUR 70 ACCOUNT LOCK")
        .await;
    let lease = Lease::create(&mut manager).await;
    let limits_query = format!(
        "SELECT count(*) FROM mysql.user WHERE User = '{}' AND x509_subject = '/CN=shop' AND max_questions = 70",
        lease.user()
    );
    assert_eq!(server.number(&limits_query).await, 1);
    assert!(lease.session(&server).await.is_none(), "it has no certificate");
}
