//! Whatever happens during a turn, the published login works, on each kind of server.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::{Duration, Instant};

use symbolon_accounts::login::Login;
use symbolon_accounts::password::Password;
use symbolon_accounts::program::Programs;
use symbolon_accounts::records::{By, DATABASES, Database, Failed};
use symbolon_accounts::rotation::{Outcome, RotationRequest, Step, add, run};
use symbolon_accounts::server::log_in;

use crate::live::{Live, Session};
use crate::memory::Memory;

pub(crate) const PATH: &str = "prod/shop/db";
pub(crate) const MONTH_S: u64 = 30 * 86_400;
pub(crate) const NOW: RotationRequest = RotationRequest {
    now: true,
    leaked: false,
    now_ms: 1_000,
};
pub(crate) const WHEN_DUE: RotationRequest = RotationRequest { now: false, ..NOW };

/// A server, and records in which `shop` rotates there.
pub(crate) struct World<L> {
    pub(crate) server: L,
    pub(crate) records: Arc<Memory>,
}

impl<L: Live> World<L> {
    pub(crate) async fn new(server: L) -> Self {
        let value = server.value();
        Self::with(server, value, "shop").await
    }

    /// With this first value, the login of `owner`.
    pub(crate) async fn with(server: L, value: &str, owner: &str) -> Self {
        let records = Memory::default();
        let password = Password::random();
        let mut admin = log_in(server.address(), "admin", &Password::new("admin"))
            .await
            .unwrap();
        let accounts = admin.make_manager("symbolon_1", &password).await.unwrap();
        assert!(accounts.contains(&owner.to_owned()), "{accounts:?}");
        let database = Database {
            address: server.address().clone(),
            user: "symbolon_1".to_owned(),
            password,
            next: None,
            replicas: Vec::new(),
        };
        records.put(&format!("{DATABASES}/main"), &serde_json::to_string(&database).unwrap());
        records.put(PATH, value);
        let rotation = add(&records, PATH, ("main", MONTH_S), &[], 0).await.unwrap();
        let accounts = [owner.to_owned(), format!("{owner}_2")];
        let by = By::Database {
            name: "main".to_owned(),
            accounts,
        };
        assert_eq!(rotation.by, by);
        Self {
            server,
            records: Arc::new(records),
        }
    }

    pub(crate) fn published(&self) -> Login {
        let value = self.records.history(PATH).pop().unwrap();
        Login::find(&value, self.server.address().kind).unwrap()
    }

    /// The password of the account that changes others.
    pub(crate) fn manager(&self) -> Password {
        let kept = self.records.history(&format!("{DATABASES}/main")).pop().unwrap();
        serde_json::from_str::<Database>(&kept).unwrap().password
    }

    async fn session(&self, login: &Login) -> Option<Box<dyn Session>> {
        self.server.session(&login.user, login.password.expose()).await
    }

    /// Programs do their work with the published login; returns its user.
    pub(crate) async fn works(&self) -> String {
        let login = self.published();
        assert!(self.session(&login).await.unwrap().works().await, "{}", login.user);
        login.user
    }

    pub(crate) async fn turn(&self, asked: RotationRequest) -> Result<Outcome, Failed<std::convert::Infallible>> {
        turn(&self.records, asked, |_| {}).await
    }

    /// A process that dies after this step.
    async fn dies_after(&self, last: Step) {
        let records = Arc::clone(&self.records);
        let turn = tokio::spawn(async move { turn(&records, NOW, |done| assert!(done != last, "killed")).await });
        assert!(turn.await.unwrap_err().is_panic(), "{last:?}");
    }
}

/// Servers take a moment to notice that a session has ended.
async fn turn(
    records: &Memory,
    asked: RotationRequest,
    tell: impl Fn(Step) + Sync,
) -> Result<Outcome, Failed<std::convert::Infallible>> {
    let until = Instant::now() + Duration::from_secs(1);
    loop {
        let outcome = run(records, &Programs::default(), PATH, asked, &tell).await;
        if Instant::now() > until || !matches!(outcome, Ok(Outcome::Waits { .. })) {
            return outcome;
        }
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
}

/// What must hold on each kind of server.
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
                super::$name(super::World::new(<$server>::start().await).await).await;
            })*
        }
    };
}

on_each_server! {
    killed_after_any_step_the_published_login_works_and_the_next_call_goes_on
    of_many_at_once_one_makes_a_new_password
    a_turn_waits_for_programs_that_it_would_cut_off_unless_the_login_has_leaked
    what_leaks_in_the_middle_of_a_turn_ends_as_well
    an_account_of_somebody_else_is_not_taken_for_a_twin
    what_somebody_changed_by_hand_is_told_and_mended
    a_cluster_restored_from_a_backup_goes_on
    two_clusters_share_a_server
    a_leaked_login_that_an_admin_has_locked_is_replaced
    a_program_that_connects_now_and_then_keeps_its_login
}

async fn killed_after_any_step_the_published_login_works_and_the_next_call_goes_on(world: World<impl Live>) {
    for (number, step) in Step::ALL.into_iter().enumerate() {
        let before = world.works().await;
        world.dies_after(step).await;
        world.works().await;
        // It is not due, but under way.
        let outcome = world.turn(WHEN_DUE).await.unwrap();
        let after = world.works().await;
        assert_eq!(outcome, Outcome::Turned(after.clone()));
        assert_ne!(before, after);
        let versions = world.records.history(PATH).len();
        assert_eq!(versions, number + 2, "one new password for each turn");
    }
    assert!(matches!(world.turn(WHEN_DUE).await, Ok(Outcome::NotDue(_))));
}

async fn of_many_at_once_one_makes_a_new_password(world: World<impl Live>) {
    let turned = Arc::new(AtomicUsize::new(0));
    let mut all = tokio::task::JoinSet::new();
    for _ in 0..8 {
        let records = Arc::clone(&world.records);
        let turned = Arc::clone(&turned);
        all.spawn(async move {
            let outcome = run(&*records, &Programs::default(), PATH, NOW, &|_| {}).await.unwrap();
            turned.fetch_add(usize::from(matches!(outcome, Outcome::Turned(_))), Ordering::Relaxed);
        });
    }
    while let Some(done) = all.join_next().await {
        done.unwrap();
    }
    assert_eq!(turned.load(Ordering::Relaxed), 1);
    let versions = world.records.history(PATH).len();
    assert_eq!((world.works().await, versions), ("shop_2".to_owned(), 2));
}

async fn a_turn_waits_for_programs_that_it_would_cut_off_unless_the_login_has_leaked(world: World<impl Live>) {
    let mut old = world.session(&world.published()).await.unwrap();
    world.turn(NOW).await.unwrap();
    assert!(old.works().await);
    let Ok(Outcome::Waits { account, sessions }) = world.turn(NOW).await else {
        panic!("it does not wait");
    };
    assert_eq!((account.as_str(), sessions.len()), ("shop", 1));
    assert!(sessions[0].ends_with("(1 session)"), "{sessions:?}");
    let kept = world
        .records
        .history(&format!("rotation/secrets/{PATH}"))
        .pop()
        .unwrap();
    assert!(kept.contains("shop is still used by"), "{kept}");

    let leaked = world.published();
    let mut thief = world.session(&leaked).await.unwrap();
    let outcome = world.turn(RotationRequest { leaked: true, ..NOW }).await.unwrap();
    assert_eq!(outcome, Outcome::Turned("shop".to_owned()));
    assert!(!thief.works().await, "its session has ended");
    assert!(world.session(&leaked).await.is_none());
    assert!(!old.works().await, "nobody keeps an old login");
    world.works().await;
}

/// Killed after it was published, a turn would otherwise end another login than the one that leaked.
async fn what_leaks_in_the_middle_of_a_turn_ends_as_well(world: World<impl Live>) {
    for last in Step::ALL {
        world.dies_after(last).await;
        let leaked = world.published();
        world.turn(RotationRequest { leaked: true, ..NOW }).await.unwrap();
        assert!(world.session(&leaked).await.is_none(), "{last:?}");
        world.works().await;
    }
}

async fn an_account_of_somebody_else_is_not_taken_for_a_twin(world: World<impl Live>) {
    for (account, password) in [("web", "w"), ("web_2", "w2")] {
        world.server.make(account, password).await;
    }
    let mut admin = log_in(world.server.address(), "admin", &Password::new("admin"))
        .await
        .unwrap();
    // Again, for accounts that were made since.
    let accounts = admin.make_manager("symbolon_1", &world.manager()).await.unwrap();
    for account in ["shop", "shop_2", "web", "web_2"] {
        assert!(accounts.contains(&account.to_owned()), "{account} not in {accounts:?}");
    }
    let value = world.server.value().replace("shop:s3cret", "web:w");
    world.records.put("web", &value);
    let Err(Failed::Trouble(trouble)) = add(&*world.records, "web", ("main", MONTH_S), &[], 0).await else {
        panic!("it is taken");
    };
    let told = "has an account web_2 already, which others may use";
    assert!(trouble.message.ends_with(told), "{trouble:?}");
    let still = log_in(world.server.address(), "web_2", &Password::new("w2")).await;
    assert!(still.is_ok() || world.server.session("web_2", "w2").await.is_some());
}

/// Each run looks whether the login works, and a turn mends it.
async fn what_somebody_changed_by_hand_is_told_and_mended(world: World<impl Live>) {
    let mut admin = log_in(world.server.address(), "admin", &Password::new("admin"))
        .await
        .unwrap();
    admin.set_password("shop", &Password::new("other")).await.unwrap();
    let Err(Failed::Trouble(trouble)) = world.turn(WHEN_DUE).await else {
        panic!("nobody notices");
    };
    assert_eq!(trouble.message, "the login at prod/shop/db does not work");
    let kept = world
        .records
        .history(&format!("rotation/secrets/{PATH}"))
        .pop()
        .unwrap();
    assert!(kept.contains("refuses the password of shop"), "{kept}");
    world.turn(NOW).await.unwrap();
    assert_eq!(world.works().await, "shop_2");
}

/// The backup names the account that rests now, whose password still works.
async fn a_cluster_restored_from_a_backup_goes_on(world: World<impl Live>) {
    world.turn(NOW).await.unwrap();
    let backup = world.records.copy();
    world.turn(NOW).await.unwrap();
    let restored = World {
        records: Arc::new(backup),
        ..world
    };
    assert_eq!(restored.works().await, "shop_2");
    restored.turn(NOW).await.unwrap();
    assert_eq!(restored.works().await, "shop");
}

async fn two_clusters_share_a_server(world: World<impl Live>) {
    world.server.make("web", "w").await;
    let other = Memory::default();
    let password = Password::random();
    let mut admin = log_in(world.server.address(), "admin", &Password::new("admin"))
        .await
        .unwrap();
    admin.make_manager("symbolon_2", &password).await.unwrap();
    let database = Database {
        address: world.server.address().clone(),
        user: "symbolon_2".to_owned(),
        password,
        next: None,
        replicas: Vec::new(),
    };
    other.put(&format!("{DATABASES}/main"), &serde_json::to_string(&database).unwrap());
    for (path, login) in [("shop", "shop:s3cret"), ("web", "web:w")] {
        other.put(path, &world.server.value().replace("shop:s3cret", login));
    }
    let Err(Failed::Trouble(trouble)) = add(&other, "shop", ("main", MONTH_S), &[], 0).await else {
        panic!("two change one login");
    };
    assert!(trouble.message.contains("has an account shop_2 already"), "{trouble:?}");
    add(&other, "web", ("main", MONTH_S), &[], 0).await.unwrap();
    run(&other, &Programs::default(), "web", NOW, &|_| {}).await.unwrap();
    world.turn(NOW).await.unwrap();
    world.works().await;
}

async fn a_leaked_login_that_an_admin_has_locked_is_replaced(world: World<impl Live>) {
    world.server.lock("shop").await;
    let outcome = world.turn(RotationRequest { leaked: true, ..NOW }).await.unwrap();
    assert_eq!(outcome, Outcome::Turned("shop_2".to_owned()));
    assert_eq!(world.works().await, "shop_2");
}

/// It has read the secret at its start.
async fn a_program_that_connects_now_and_then_keeps_its_login(world: World<impl Live>) {
    let old = world.published();
    world.turn(NOW).await.unwrap();
    let at = |hours: i64| RotationRequest {
        now_ms: (NOW.now_ms + MONTH_S * 1000).saturating_add_signed(hours * 3_600_000),
        ..WHEN_DUE
    };
    let request = world.session(&old).await.unwrap();
    assert!(matches!(world.turn(at(-1)).await, Ok(Outcome::NotDue(_))));
    drop(request);
    let Ok(Outcome::Waits { account, sessions }) = world.turn(at(1)).await else {
        panic!("the program is locked out");
    };
    assert_eq!((account.as_str(), sessions.len()), ("shop", 1));
    assert!(world.session(&old).await.is_some());
    assert_eq!(world.turn(at(48)).await.unwrap(), Outcome::Turned("shop".to_owned()));
}
