//! Tests that when a process dies or one answer is lost at any step of a change, the published credentials still work
//! and repeating the call completes it.

use std::convert::Infallible;
use std::future::Future;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use symbolon_accounts::address::Address;
use symbolon_accounts::password::Password;
use symbolon_accounts::program::Programs;
use symbolon_accounts::records::{DATABASES_FOLDER, Database, OperationError, Records, SecretVersion};
use symbolon_accounts::rotation::{RotationRequest, add, run};
use symbolon_accounts::server::log_in;
use symbolon_crypto::secret::SecretBytes;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};
use tokio::time::timeout;

use crate::live::Live;
use crate::memory::MemoryRecords;
use crate::turns::{MONTH_S, NOW, PATH, RotationFixture};

/// A fault injector that decides whether each message and each access to the records is answered. A failing step still
/// takes effect, and only its answer is lost.
#[derive(Default)]
struct FaultInjector {
    steps: AtomicUsize,
    /// The number of the step that fails, counted from 1, or 0 if none fails.
    failing_step: AtomicUsize,
    /// Whether all later steps fail as well, as in a process that has died.
    permanent: bool,
}

impl FaultInjector {
    fn is_lost(&self) -> bool {
        let step = self.steps.fetch_add(1, Ordering::SeqCst) + 1;
        let failing_step = self.failing_step.load(Ordering::SeqCst);
        failing_step > 0 && (step == failing_step || self.permanent && step > failing_step)
    }

    /// Selects the step that fails, and resets the step counter. Returns the number of steps since the last reset.
    fn fail_at(&self, failing_step: usize) -> usize {
        self.failing_step.store(failing_step, Ordering::SeqCst);
        self.steps.swap(0, Ordering::SeqCst)
    }
}

/// Starts a TCP relay to the server at `to`, and returns its port. The relay closes a connection when `faults` says
/// that an answer is lost.
async fn start_faulty_relay(to: SocketAddr, faults: Arc<FaultInjector>) -> u16 {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let port = listener.local_addr().unwrap().port();
    tokio::spawn(async move {
        while let Ok((client, _)) = listener.accept().await {
            let faults = Arc::clone(&faults);
            tokio::spawn(async move {
                // Either side may close the connection at any time.
                let _ = forward(client, to, &faults).await;
            });
        }
    });
    port
}

async fn forward(mut client: TcpStream, to: SocketAddr, faults: &FaultInjector) -> std::io::Result<()> {
    let mut server = TcpStream::connect(to).await?;
    let mut request = vec![0; 65_536];
    let mut response = vec![0; 65_536];
    loop {
        tokio::select! {
            read = client.read(&mut request) => {
                let read = read?;
                if read == 0 {
                    return Ok(());
                }
                let lost = faults.is_lost();
                server.write_all(&request[..read]).await?;
                if lost {
                    // Give the server time to execute the request, and discard its answer.
                    let _ = timeout(Duration::from_millis(100), server.read(&mut response)).await;
                    return Ok(());
                }
            }
            read = server.read(&mut response) => {
                let read = read?;
                if read == 0 {
                    return Ok(());
                }
                client.write_all(&response[..read]).await?;
            }
        }
    }
}

/// An in-memory record store that loses answers when the fault injector says so.
struct FaultyRecords<'a>(&'a MemoryRecords, &'a FaultInjector);

impl FaultyRecords<'_> {
    fn answer<T>(&self, result: Result<T, Infallible>) -> Result<T, String> {
        match (result, self.1.is_lost()) {
            (Ok(_), true) => Err("the answer is lost".to_owned()),
            (Ok(value), false) => Ok(value),
        }
    }
}

impl Records for FaultyRecords<'_> {
    type Error = String;

    async fn read(&self, path: &str) -> Result<Option<SecretVersion>, String> {
        self.answer(self.0.read(path).await)
    }

    async fn write(&self, path: &str, value: &SecretBytes, kind: &str, after: Option<u64>) -> Result<bool, String> {
        self.answer(self.0.write(path, value, kind, after).await)
    }
}

/// Makes `call` fail at each step in turn, and checks each time that programs can still work. Returns once the call
/// completes without a failure.
///
/// Each attempt starts where the previous one was interrupted. With `complete_between`, each attempt follows a
/// completed call instead, and only every third step fails unless `SYMBOLON_CRASH_STRIDE` says otherwise.
async fn fail_at_each_step<T, F>(
    fixture: &RotationFixture<impl Live>,
    faults: &FaultInjector,
    complete_between: bool,
    call: impl Fn() -> F,
) where
    F: Future<Output = Result<T, OperationError<String>>>,
{
    let stride = std::env::var("SYMBOLON_CRASH_STRIDE").map_or(3, |stride| stride.parse().unwrap());
    for step in (1..).step_by(if complete_between { stride } else { 1 }) {
        faults.fail_at(step);
        let result = call().await;
        let steps = faults.fail_at(0);
        fixture.assert_login_works().await;
        if steps < step {
            assert!(result.is_ok(), "step {step}: {:?}", result.err());
            return;
        }
        if complete_between && let Err(error) = call().await {
            panic!("step {step}: the same call does not go on: {error:?}");
        }
        fixture.assert_login_works().await;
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

async fn a_change_that_breaks_anywhere_locks_nobody_out(server: impl Live, permanent: bool) {
    let fixture = RotationFixture::new(server).await;
    let faults = Arc::new(FaultInjector {
        permanent,
        ..FaultInjector::default()
    });
    let server_address = fixture.server.address().clone();
    let port = start_faulty_relay(([127, 0, 0, 1], server_address.port).into(), Arc::clone(&faults)).await;
    let record = fixture
        .records
        .history(&format!("{DATABASES_FOLDER}/main"))
        .pop()
        .unwrap();
    let mut database: Database = serde_json::from_str(&record).unwrap();
    database.address.port = port;
    fixture.records.put(
        &format!("{DATABASES_FOLDER}/main"),
        &serde_json::to_string(&database).unwrap(),
    );
    for leaked in [false, true] {
        let before = fixture.published();
        let request = RotationRequest { leaked, ..NOW };
        let records = FaultyRecords(&fixture.records, &faults);
        let programs = Programs::default();
        fail_at_each_step(&fixture, &faults, true, || {
            run(&records, &programs, PATH, request, &|_| {})
        })
        .await;
        let old = fixture.server.session(&before.user, before.password.expose()).await;
        assert!(old.is_none(), "nobody keeps an old login");
    }
}

async fn a_login_that_is_set_up_works_all_the_time(server: impl Live, permanent: bool) {
    let faults = Arc::new(FaultInjector {
        permanent,
        ..FaultInjector::default()
    });
    let server_address = server.address().clone();
    let port = start_faulty_relay(([127, 0, 0, 1], server_address.port).into(), Arc::clone(&faults)).await;
    let address = Address { port, ..server_address };
    let records = Arc::new(MemoryRecords::default());
    records.put(PATH, server.value());
    let fixture = RotationFixture { server, records };
    let password = Password::random();
    let database = Database {
        address: address.clone(),
        user: "symbolon_1".to_owned(),
        password: Password::new(password.expose()),
        next: None,
        replicas: Vec::new(),
    };
    fixture.records.put(
        &format!("{DATABASES_FOLDER}/main"),
        &serde_json::to_string(&database).unwrap(),
    );
    let faulty_records = FaultyRecords(&fixture.records, &faults);
    fail_at_each_step(&fixture, &faults, false, || async {
        let mut admin = log_in(&address, "admin", &Password::new("admin")).await?;
        admin.set_up_manager("symbolon_1", &password).await?;
        add(&faulty_records, PATH, ("main", MONTH_S), &[], 0).await
    })
    .await;
    fixture.run_rotation(NOW).await.unwrap();
    fixture.assert_login_works().await;
}
