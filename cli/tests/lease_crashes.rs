//! Kills real gateways and programs, or stops them for 90 s, at each message to the database. The test takes ten
//! minutes of wall-clock time, so it runs only if `SYMBOLON_LEASE_CRASHES=1` is set, as `make test-servers` does.

use std::collections::BTreeMap;
use std::fs;
use std::time::Duration;

use nix::sys::signal::Signal;
use symbolon_accounts::lease::LeaseSession;
use symbolon_accounts::records::read_database;
use symbolon_gateway::records::ClusterRecords;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep};

use crate::leases::{ChildGuard, url_at};
use crate::live::{Live, Relay, free_port};
use crate::on_a_cluster::World;

const STOPPED_FOR: Duration = Duration::from_secs(90);
/// The `symbolon` arguments for a program that holds a lease long enough to renew it once.
const PROGRAM: &str =
    "--identity bot run --lease DB=main/orders -- sh -c 'echo $DB_USER $DB_PASSWORD >>logins; sleep 1.3'";

crate::on_each_server! { no_account_outlives_a_crash }

async fn no_account_outlives_a_crash(server: impl Live) {
    if std::env::var_os("SYMBOLON_LEASE_CRASHES").is_none() {
        return println!("skipped: SYMBOLON_LEASE_CRASHES is not set");
    }
    let world = World::with_a_bot().await;
    let relay = Relay::to(server.address().port).await;
    for gateway in ["gw-1", "gw-2"] {
        world.add_database("main", &url_at(&server, relay.port), gateway);
    }
    world.expect_exit(
        0,
        "symbolon lease add main/orders --like shop --for 30s --yes; touch logins",
    );
    let record = read_database(&ClusterRecords::new(world.cluster.operator().await.unwrap()), "main")
        .await
        .unwrap();
    let mut lease_session = LeaseSession::log_in("main", &record, server.address()).await.unwrap();
    let mut expired_at = BTreeMap::new();
    let mut longest = Duration::ZERO;
    // Checks the accounts on the server, and returns whether any are left.
    let mut check_accounts = async || {
        sleep(Duration::from_secs(2)).await;
        let accounts = lease_session.list().await.unwrap();
        let logins = fs::read_to_string(world.path("logins")).unwrap();
        // MariaDB lists an account while it is still being created.
        for account in accounts
            .iter()
            .filter(|account| account.holder().is_some() || account.locked_for_s().is_some())
        {
            if account.remaining_s() > 0 {
                assert!(!expired_at.contains_key(&account.id), "{account:?} was over");
                continue;
            }
            let expired_for = expired_at
                .entry(account.id.clone())
                .or_insert_with(Instant::now)
                .elapsed();
            longest = longest.max(expired_for);
            assert!(expired_for < Duration::from_secs(178), "{account:?}");
            let password = logins.lines().find_map(|line| line.strip_prefix(&account.name));
            // The only gateway may be dead for a moment.
            if let Some(password) = password.filter(|_| expired_for.as_secs() % 30 / 3 == 1) {
                assert!(
                    server.session(&account.name, password.trim()).await.is_none(),
                    "{account:?}"
                );
            }
        }
        !accounts.is_empty()
    };
    let is_done = std::cell::Cell::new(false);
    let crashing = async {
        let last_gateway = inject_crashes(&world, &relay).await;
        is_done.set(true);
        last_gateway
    };
    let (_gateway, ()) = tokio::join!(crashing, async { while check_accounts().await || !is_done.get() {} });
    println!(
        "{} leases; the longest stayed for {} s after its end",
        expired_at.len(),
        longest.as_secs()
    );
}

/// Kills or stops programs and gateways at each step of a lease. Returns the gateway that is still running at the end.
async fn inject_crashes(world: &World, relay: &Relay) -> ChildGuard {
    let mut stopped = JoinSet::new();
    let mut interrupt = |process: ChildGuard, signal| {
        process.signal(signal);
        stopped.spawn(async move {
            sleep(STOPPED_FOR).await;
            process.signal(Signal::SIGCONT);
            sleep(Duration::from_secs(3)).await;
        });
    };
    // Interrupt the creation, renewal and revocation of leases.
    for signal in [Signal::SIGKILL, Signal::SIGSTOP] {
        for hits_the_gateway in [false, true] {
            let mut gateway = world.start_gateway("gw-1").await.0;
            for step in 0.. {
                let reached = relay.hold_after(step);
                let mut run = world.start(PROGRAM, "run.log");
                let exited = async {
                    while run.0.try_wait().unwrap().is_none() {
                        sleep(Duration::from_millis(20)).await;
                    }
                };
                let held = tokio::select! { held = reached => held, () = exited => { println!("{signal} at {step} steps"); break } };
                if hits_the_gateway {
                    interrupt(gateway, signal);
                    drop(held);
                    gateway = world.start_gateway("gw-1").await.0;
                    // The program continues with the next gateway.
                    interrupt(run, Signal::SIGCONT);
                } else {
                    interrupt(run, signal);
                }
            }
        }
    }
    // Interrupt the cleanup: each new gateway finds accounts to lock and to drop.
    for step in 0..40 {
        for signal in [Signal::SIGKILL, Signal::SIGSTOP] {
            let reached = relay.hold_after(step);
            let gateway = world.start(
                &format!("--identity gw-1 gateway --listen 127.0.0.1:{}", free_port()),
                "gw-1.log",
            );
            let held = tokio::time::timeout(Duration::from_secs(1), reached).await;
            interrupt(gateway, signal);
            drop(held);
        }
        let _other = world.start_gateway("gw-2").await;
        sleep(Duration::from_millis(500)).await;
    }
    let last_gateway = world.start_gateway("gw-2").await.0;
    stopped.join_all().await;
    last_gateway
}
