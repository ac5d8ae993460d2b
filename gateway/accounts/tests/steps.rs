//! A process dies, or one answer is lost, at any step of a change: the published login works, and the same call again goes on.

use std::convert::Infallible;
use std::future::Future;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use symbolon_accounts::address::Address;
use symbolon_accounts::password::Password;
use symbolon_accounts::program::Programs;
use symbolon_accounts::records::{DATABASES, Database, Failed, Records, SecretVersion};
use symbolon_accounts::rotation::{RotationRequest, add, run};
use symbolon_accounts::server::log_in;
use symbolon_crypto::secret::SecretBytes;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};
use tokio::time::timeout;

use crate::live::Live;
use crate::memory::Memory;
use crate::turns::{MONTH_S, NOW, PATH, World};

/// Whether each message and each access to the records arrives. What fails has been done: only the answer is lost.
#[derive(Default)]
struct Fate {
    steps: AtomicUsize,
    /// The number of the step that fails, from 1; 0: none.
    fails: AtomicUsize,
    /// Whether all later ones fail as well, as in a process that has died.
    for_good: bool,
}

impl Fate {
    fn is_lost(&self) -> bool {
        let step = self.steps.fetch_add(1, Ordering::SeqCst) + 1;
        let fails = self.fails.load(Ordering::SeqCst);
        fails > 0 && (step == fails || self.for_good && step > fails)
    }

    /// Counts from here, and returns how many steps there were.
    fn set(&self, fails: usize) -> usize {
        self.fails.store(fails, Ordering::SeqCst);
        self.steps.swap(0, Ordering::SeqCst)
    }
}

/// Leads to a server, and breaks when its fate says so.
async fn line(to: SocketAddr, fate: Arc<Fate>) -> u16 {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let port = listener.local_addr().unwrap().port();
    tokio::spawn(async move {
        while let Ok((client, _)) = listener.accept().await {
            let fate = Arc::clone(&fate);
            tokio::spawn(async move {
                // Either side may end it at any time.
                let _ = pass(client, to, &fate).await;
            });
        }
    });
    port
}

async fn pass(mut client: TcpStream, to: SocketAddr, fate: &Fate) -> std::io::Result<()> {
    let mut server = TcpStream::connect(to).await?;
    let mut asked = vec![0; 65_536];
    let mut told = vec![0; 65_536];
    loop {
        tokio::select! {
            read = client.read(&mut asked) => {
                let read = read?;
                if read == 0 {
                    return Ok(());
                }
                let lost = fate.is_lost();
                server.write_all(&asked[..read]).await?;
                if lost {
                    // It has done what it was asked.
                    let _ = timeout(Duration::from_millis(100), server.read(&mut told)).await;
                    return Ok(());
                }
            }
            read = server.read(&mut told) => {
                let read = read?;
                if read == 0 {
                    return Ok(());
                }
                client.write_all(&told[..read]).await?;
            }
        }
    }
}

struct Fragile<'a>(&'a Memory, &'a Fate);

impl Fragile<'_> {
    fn answer<T>(&self, done: Result<T, Infallible>) -> Result<T, String> {
        match (done, self.1.is_lost()) {
            (Ok(_), true) => Err("the answer is lost".to_owned()),
            (Ok(done), false) => Ok(done),
        }
    }
}

impl Records for Fragile<'_> {
    type Error = String;

    async fn read(&self, path: &str) -> Result<Option<SecretVersion>, String> {
        self.answer(self.0.read(path).await)
    }

    async fn write(&self, path: &str, value: &SecretBytes, kind: &str, after: Option<u64>) -> Result<bool, String> {
        self.answer(self.0.write(path, value, kind, after).await)
    }
}

/// Lets a call fail at each step in turn, and looks each time whether programs can work. Ends when it has come through whole.
/// Each time it begins where the last one broke off; or, with `anew`, after one that was whole, and only at each third step unless
/// `SYMBOLON_CRASH_STRIDE` says otherwise.
async fn at_each_step<T, F>(world: &World<impl Live>, fate: &Fate, anew: bool, call: impl Fn() -> F)
where
    F: Future<Output = Result<T, Failed<String>>>,
{
    let every = std::env::var("SYMBOLON_CRASH_STRIDE").map_or(3, |every| every.parse().unwrap());
    for step in (1..).step_by(if anew { every } else { 1 }) {
        fate.set(step);
        let done = call().await;
        let steps = fate.set(0);
        world.works().await;
        if steps < step {
            assert!(done.is_ok(), "step {step}: {:?}", done.err());
            return;
        }
        if anew && let Err(error) = call().await {
            panic!("step {step}: the same call does not go on: {error:?}");
        }
        world.works().await;
    }
}

macro_rules! on_each_server {
    ($($name:ident)*) => {
        on_each_server!(postgres crate::server::Server, $($name)*);
        on_each_server!(mysql crate::live::Mysql, $($name)*);
        on_each_server!(redis crate::live::Redis, $($name)*);
    };
    ($kind:ident $server:ty, $($name:ident)*) => {
        mod $kind {
            $(#[tokio::test(flavor = "multi_thread")]
            async fn $name() {
                for for_good in [true, false] {
                    super::$name(<$server>::start().await, for_good).await;
                }
            })*
        }
    };
}

on_each_server! {
    a_change_that_breaks_anywhere_locks_nobody_out
    a_login_that_is_set_up_works_all_the_time
}

async fn a_change_that_breaks_anywhere_locks_nobody_out(server: impl Live, for_good: bool) {
    let world = World::new(server).await;
    let fate = Arc::new(Fate {
        for_good,
        ..Fate::default()
    });
    let here = world.server.address().clone();
    let port = line(([127, 0, 0, 1], here.port).into(), Arc::clone(&fate)).await;
    let kept = world.records.history(&format!("{DATABASES}/main")).pop().unwrap();
    let mut database: Database = serde_json::from_str(&kept).unwrap();
    database.address.port = port;
    world
        .records
        .put(&format!("{DATABASES}/main"), &serde_json::to_string(&database).unwrap());
    for leaked in [false, true] {
        let before = world.published();
        let asked = RotationRequest { leaked, ..NOW };
        let records = Fragile(&world.records, &fate);
        let programs = Programs::default();
        at_each_step(&world, &fate, true, || run(&records, &programs, PATH, asked, &|_| {})).await;
        let old = world.server.session(&before.user, before.password.expose()).await;
        assert!(old.is_none(), "nobody keeps an old login");
    }
}

async fn a_login_that_is_set_up_works_all_the_time(server: impl Live, for_good: bool) {
    let fate = Arc::new(Fate {
        for_good,
        ..Fate::default()
    });
    let here = server.address().clone();
    let port = line(([127, 0, 0, 1], here.port).into(), Arc::clone(&fate)).await;
    let address = Address { port, ..here };
    let records = Arc::new(Memory::default());
    records.put(PATH, server.value());
    let world = World { server, records };
    let password = Password::random();
    let database = Database {
        address: address.clone(),
        user: "symbolon_1".to_owned(),
        password: Password::new(password.expose()),
        next: None,
        replicas: Vec::new(),
    };
    world
        .records
        .put(&format!("{DATABASES}/main"), &serde_json::to_string(&database).unwrap());
    let fragile = Fragile(&world.records, &fate);
    at_each_step(&world, &fate, false, || async {
        let mut admin = log_in(&address, "admin", &Password::new("admin")).await?;
        admin.make_manager("symbolon_1", &password).await?;
        add(&fragile, PATH, ("main", MONTH_S), &[], 0).await
    })
    .await;
    world.turn(NOW).await.unwrap();
    world.works().await;
}
