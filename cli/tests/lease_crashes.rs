//! Real gateways and programs are killed, or stopped for 90 s, at each message to the database. It takes ten minutes by the clock,
//! so only `SYMBOLON_LEASE_CRASHES=1` runs it, as `make test-servers` does.

use std::collections::BTreeMap;
use std::fs;
use std::time::Duration;

use nix::sys::signal::Signal;
use symbolon_accounts::lease::LeaseSession;
use symbolon_accounts::records::database;
use symbolon_gateway::records::Cluster;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep};

use crate::leases::{Started, url_at};
use crate::live::{Live, Relay, free_port};
use crate::on_a_cluster::World;

const STOPPED_FOR: Duration = Duration::from_secs(90);
/// It runs for long enough to be renewed once.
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
    world.ends(
        0,
        "symbolon lease add main/orders --like shop --for 30s --yes; touch logins",
    );
    let record = database(&Cluster::new(world.cluster.operator().await.unwrap()), "main")
        .await
        .unwrap();
    let mut lender = LeaseSession::log_in("main", &record, server.address()).await.unwrap();
    let mut ends = BTreeMap::new();
    let mut longest = Duration::ZERO;
    // Whether accounts are left.
    let mut look = async || {
        sleep(Duration::from_secs(2)).await;
        let accounts = lender.list().await.unwrap();
        let logins = fs::read_to_string(world.path("logins")).unwrap();
        // MariaDB shows an account while it is being made.
        for account in accounts
            .iter()
            .filter(|one| one.holder().is_some() || one.closed_for_s().is_some())
        {
            if account.left_s() > 0 {
                assert!(!ends.contains_key(&account.id), "{account:?} was over");
                continue;
            }
            let over_for = ends.entry(account.id.clone()).or_insert_with(Instant::now).elapsed();
            longest = longest.max(over_for);
            assert!(over_for < Duration::from_secs(178), "{account:?}");
            let password = logins.lines().find_map(|line| line.strip_prefix(&account.name));
            // The only gateway may be dead for a moment.
            if let Some(password) = password.filter(|_| over_for.as_secs() % 30 / 3 == 1) {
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
        let last = crashes(&world, &relay).await;
        is_done.set(true);
        last
    };
    let (_gateway, ()) = tokio::join!(crashing, async { while look().await || !is_done.get() {} });
    println!(
        "{} leases; the longest stayed for {} s after its end",
        ends.len(),
        longest.as_secs()
    );
}

/// Returns the gateway that is left.
async fn crashes(world: &World, relay: &Relay) -> Started {
    let mut stopped = JoinSet::new();
    let mut strike = |victim: Started, signal| {
        victim.signal(signal);
        stopped.spawn(async move {
            sleep(STOPPED_FOR).await;
            victim.signal(Signal::SIGCONT);
            sleep(Duration::from_secs(3)).await;
        });
    };
    // Making, renewing and ending.
    for signal in [Signal::SIGKILL, Signal::SIGSTOP] {
        for hits_the_gateway in [false, true] {
            let mut gateway = world.gateway("gw-1").await.0;
            for step in 0.. {
                let reached = relay.hold_after(step);
                let mut run = world.start(PROGRAM, "run.log");
                let ended = async {
                    while run.0.try_wait().unwrap().is_none() {
                        sleep(Duration::from_millis(20)).await;
                    }
                };
                let held = tokio::select! { held = reached => held, () = ended => { println!("{signal} at {step} steps"); break } };
                if hits_the_gateway {
                    strike(gateway, signal);
                    drop(held);
                    gateway = world.gateway("gw-1").await.0;
                    // It goes on with the next gateway.
                    strike(run, Signal::SIGCONT);
                } else {
                    strike(run, signal);
                }
            }
        }
    }
    // Sweeping: each new gateway finds accounts to shut out and to drop.
    for step in 0..40 {
        for signal in [Signal::SIGKILL, Signal::SIGSTOP] {
            let reached = relay.hold_after(step);
            let gateway = world.start(
                &format!("--identity gw-1 gateway --listen 127.0.0.1:{}", free_port()),
                "gw-1.log",
            );
            let held = tokio::time::timeout(Duration::from_secs(1), reached).await;
            strike(gateway, signal);
            drop(held);
        }
        let _other = world.gateway("gw-2").await;
        sleep(Duration::from_millis(500)).await;
    }
    let last = world.gateway("gw-2").await.0;
    stopped.join_all().await;
    last
}
