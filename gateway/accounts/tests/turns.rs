//! Tests on each kind of server that the published credentials keep working, whatever happens during a rotation.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::{Duration, Instant};

use symbolon_accounts::login::Login;
use symbolon_accounts::password::Password;
use symbolon_accounts::program::Programs;
use symbolon_accounts::records::{DATABASES_FOLDER, Database, OperationError, RotationMethod};
use symbolon_accounts::rotation::{Outcome, RotationRequest, Step, add, run};
use symbolon_accounts::server::log_in;

use crate::live::{Live, Session};
use crate::memory::MemoryRecords;

pub(crate) const PATH: &str = "prod/shop/db";
pub(crate) const MONTH_S: u64 = 30 * 86_400;
pub(crate) const NOW: RotationRequest = RotationRequest {
    force: true,
    leaked: false,
    now_ms: 1_000,
    restored_ms: 0,
};
pub(crate) const WHEN_DUE: RotationRequest = RotationRequest { force: false, ..NOW };

/// A test fixture with a database server, and records that configure the rotation of the account `shop` on it.
pub(crate) struct RotationFixture<L> {
    pub(crate) server: L,
    pub(crate) records: Arc<MemoryRecords>,
}

impl<L: Live> RotationFixture<L> {
    pub(crate) async fn new(server: L) -> Self {
        let value = server.value();
        Self::with_secret(server, value, "shop").await
    }

    /// Creates a fixture whose secret starts as `value`, which holds the credentials of the account `owner`.
    pub(crate) async fn with_secret(server: L, value: &str, owner: &str) -> Self {
        let records = MemoryRecords::default();
        let password = Password::random();
        let mut admin = log_in(server.address(), "admin", &Password::new("admin"))
            .await
            .unwrap();
        let accounts = admin.set_up_manager("symbolon_1", &password).await.unwrap();
        assert!(accounts.contains(&owner.to_owned()), "{accounts:?}");
        let database = Database {
            address: server.address().clone(),
            user: "symbolon_1".to_owned(),
            password,
            next: None,
            replicas: Vec::new(),
        };
        records.put(
            &format!("{DATABASES_FOLDER}/main"),
            &serde_json::to_string(&database).unwrap(),
        );
        records.put(PATH, value);
        let rotation = add(&records, PATH, ("main", MONTH_S), &[], 0).await.unwrap();
        let accounts = [owner.to_owned(), format!("{owner}_2")];
        let by = RotationMethod::Database {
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

    /// Returns the password of the managing account, which changes the other accounts.
    pub(crate) fn manager_password(&self) -> Password {
        let record = self.records.history(&format!("{DATABASES_FOLDER}/main")).pop().unwrap();
        serde_json::from_str::<Database>(&record).unwrap().password
    }

    async fn session(&self, login: &Login) -> Option<Box<dyn Session>> {
        self.server.session(&login.user, login.password.expose()).await
    }

    /// Checks that a program can do its work with the published credentials, and returns their user name.
    pub(crate) async fn assert_login_works(&self) -> String {
        let login = self.published();
        assert!(self.session(&login).await.unwrap().works().await, "{}", login.user);
        login.user
    }

    pub(crate) async fn run_rotation(
        &self,
        request: RotationRequest,
    ) -> Result<Outcome, OperationError<std::convert::Infallible>> {
        rotate_with_retries(&self.records, request, |_| {}).await
    }

    /// Runs a rotation that is killed after the step `last`.
    async fn rotate_and_crash_after(&self, last: Step) {
        let records = Arc::clone(&self.records);
        let rotation =
            tokio::spawn(
                async move { rotate_with_retries(&records, NOW, |step| assert!(step != last, "killed")).await },
            );
        assert!(rotation.await.unwrap_err().is_panic(), "{last:?}");
    }
}

/// Runs a rotation, and retries for up to a second while it waits for sessions. Servers take a moment to notice that a
/// session has closed.
async fn rotate_with_retries(
    records: &MemoryRecords,
    request: RotationRequest,
    on_step: impl Fn(Step) + Sync,
) -> Result<Outcome, OperationError<std::convert::Infallible>> {
    let deadline = Instant::now() + Duration::from_secs(1);
    loop {
        let outcome = run(records, &Programs::default(), PATH, request, &on_step).await;
        if Instant::now() > deadline || !matches!(outcome, Ok(Outcome::Postponed { .. })) {
            return outcome;
        }
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
}

/// Generates a test for each listed function and each kind of server.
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
                super::$name(super::RotationFixture::new(<$server>::start().await).await).await;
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

async fn killed_after_any_step_the_published_login_works_and_the_next_call_goes_on(
    fixture: RotationFixture<impl Live>,
) {
    for (number, step) in Step::ALL.into_iter().enumerate() {
        let before = fixture.assert_login_works().await;
        fixture.rotate_and_crash_after(step).await;
        fixture.assert_login_works().await;
        // No rotation is due, but the interrupted one is still in progress.
        let outcome = fixture.run_rotation(WHEN_DUE).await.unwrap();
        let after = fixture.assert_login_works().await;
        assert_eq!(outcome, Outcome::Rotated(after.clone()));
        assert_ne!(before, after);
        let versions = fixture.records.history(PATH).len();
        assert_eq!(versions, number + 2, "one new password for each turn");
    }
    assert!(matches!(fixture.run_rotation(WHEN_DUE).await, Ok(Outcome::NotDue(_))));
}

async fn of_many_at_once_one_makes_a_new_password(fixture: RotationFixture<impl Live>) {
    let rotations = Arc::new(AtomicUsize::new(0));
    let mut tasks = tokio::task::JoinSet::new();
    for _ in 0..8 {
        let records = Arc::clone(&fixture.records);
        let rotations = Arc::clone(&rotations);
        tasks.spawn(async move {
            let outcome = run(&*records, &Programs::default(), PATH, NOW, &|_| {}).await.unwrap();
            rotations.fetch_add(usize::from(matches!(outcome, Outcome::Rotated(_))), Ordering::Relaxed);
        });
    }
    while let Some(result) = tasks.join_next().await {
        result.unwrap();
    }
    assert_eq!(rotations.load(Ordering::Relaxed), 1);
    let versions = fixture.records.history(PATH).len();
    assert_eq!((fixture.assert_login_works().await, versions), ("shop_2".to_owned(), 2));
}

async fn a_turn_waits_for_programs_that_it_would_cut_off_unless_the_login_has_leaked(
    fixture: RotationFixture<impl Live>,
) {
    let mut old = fixture.session(&fixture.published()).await.unwrap();
    fixture.run_rotation(NOW).await.unwrap();
    assert!(old.works().await);
    let Ok(Outcome::Postponed { account, sessions }) = fixture.run_rotation(NOW).await else {
        panic!("it does not wait");
    };
    assert_eq!((account.as_str(), sessions.len()), ("shop", 1));
    assert!(sessions[0].ends_with("(1 session)"), "{sessions:?}");
    let record = fixture
        .records
        .history(&format!("rotation/secrets/{PATH}"))
        .pop()
        .unwrap();
    assert!(record.contains("shop is still used by"), "{record}");

    let leaked = fixture.published();
    let mut thief = fixture.session(&leaked).await.unwrap();
    let outcome = fixture
        .run_rotation(RotationRequest { leaked: true, ..NOW })
        .await
        .unwrap();
    assert_eq!(outcome, Outcome::Rotated("shop".to_owned()));
    assert!(!thief.works().await, "its session has ended");
    assert!(fixture.session(&leaked).await.is_none());
    assert!(!old.works().await, "nobody keeps an old login");
    fixture.assert_login_works().await;
}

/// A rotation that was killed after publishing could otherwise revoke different credentials than the ones that leaked.
async fn what_leaks_in_the_middle_of_a_turn_ends_as_well(fixture: RotationFixture<impl Live>) {
    for last in Step::ALL {
        fixture.rotate_and_crash_after(last).await;
        let leaked = fixture.published();
        fixture
            .run_rotation(RotationRequest { leaked: true, ..NOW })
            .await
            .unwrap();
        assert!(fixture.session(&leaked).await.is_none(), "{last:?}");
        fixture.assert_login_works().await;
    }
}

async fn an_account_of_somebody_else_is_not_taken_for_a_twin(fixture: RotationFixture<impl Live>) {
    for (account, password) in [("web", "w"), ("web_2", "w2")] {
        fixture.server.make(account, password).await;
    }
    let mut admin = log_in(fixture.server.address(), "admin", &Password::new("admin"))
        .await
        .unwrap();
    // Set up the manager again, so that it covers the accounts that were created since.
    let accounts = admin
        .set_up_manager("symbolon_1", &fixture.manager_password())
        .await
        .unwrap();
    for account in ["shop", "shop_2", "web", "web_2"] {
        assert!(accounts.contains(&account.to_owned()), "{account} not in {accounts:?}");
    }
    let value = fixture.server.value().replace("shop:s3cret", "web:w");
    fixture.records.put("web", &value);
    let Err(OperationError::Account(error)) = add(&*fixture.records, "web", ("main", MONTH_S), &[], 0).await else {
        panic!("it is taken");
    };
    let expected_message = "already has an account web_2, which may be in use";
    assert!(error.message.ends_with(expected_message), "{error:?}");
    let login_result = log_in(fixture.server.address(), "web_2", &Password::new("w2")).await;
    assert!(login_result.is_ok() || fixture.server.session("web_2", "w2").await.is_some());
}

/// Each run checks whether the credentials work, and a rotation repairs them.
async fn what_somebody_changed_by_hand_is_told_and_mended(fixture: RotationFixture<impl Live>) {
    let mut admin = log_in(fixture.server.address(), "admin", &Password::new("admin"))
        .await
        .unwrap();
    admin.set_password("shop", &Password::new("other")).await.unwrap();
    let Err(OperationError::Account(error)) = fixture.run_rotation(WHEN_DUE).await else {
        panic!("nobody notices");
    };
    assert_eq!(error.message, "the credentials at prod/shop/db do not work");
    let record = fixture
        .records
        .history(&format!("rotation/secrets/{PATH}"))
        .pop()
        .unwrap();
    assert!(record.contains("rejected the password of shop"), "{record}");
    fixture.run_rotation(NOW).await.unwrap();
    assert_eq!(fixture.assert_login_works().await, "shop_2");
}

/// The backup names the account that is now inactive, whose password still works.
async fn a_cluster_restored_from_a_backup_goes_on(fixture: RotationFixture<impl Live>) {
    fixture.run_rotation(NOW).await.unwrap();
    let backup = fixture.records.copy();
    fixture.run_rotation(NOW).await.unwrap();
    let restored = RotationFixture {
        records: Arc::new(backup),
        ..fixture
    };
    assert_eq!(restored.assert_login_works().await, "shop_2");
    restored.run_rotation(NOW).await.unwrap();
    assert_eq!(restored.assert_login_works().await, "shop");
}

async fn two_clusters_share_a_server(fixture: RotationFixture<impl Live>) {
    fixture.server.make("web", "w").await;
    let other = MemoryRecords::default();
    let password = Password::random();
    let mut admin = log_in(fixture.server.address(), "admin", &Password::new("admin"))
        .await
        .unwrap();
    admin.set_up_manager("symbolon_2", &password).await.unwrap();
    let database = Database {
        address: fixture.server.address().clone(),
        user: "symbolon_2".to_owned(),
        password,
        next: None,
        replicas: Vec::new(),
    };
    other.put(
        &format!("{DATABASES_FOLDER}/main"),
        &serde_json::to_string(&database).unwrap(),
    );
    for (path, login) in [("shop", "shop:s3cret"), ("web", "web:w")] {
        other.put(path, &fixture.server.value().replace("shop:s3cret", login));
    }
    let Err(OperationError::Account(error)) = add(&other, "shop", ("main", MONTH_S), &[], 0).await else {
        panic!("two change one login");
    };
    assert!(error.message.contains("already has an account shop_2"), "{error:?}");
    add(&other, "web", ("main", MONTH_S), &[], 0).await.unwrap();
    run(&other, &Programs::default(), "web", NOW, &|_| {}).await.unwrap();
    fixture.run_rotation(NOW).await.unwrap();
    fixture.assert_login_works().await;
}

async fn a_leaked_login_that_an_admin_has_locked_is_replaced(fixture: RotationFixture<impl Live>) {
    fixture.server.lock("shop").await;
    let outcome = fixture
        .run_rotation(RotationRequest { leaked: true, ..NOW })
        .await
        .unwrap();
    assert_eq!(outcome, Outcome::Rotated("shop_2".to_owned()));
    assert_eq!(fixture.assert_login_works().await, "shop_2");
}

/// The program read the secret only once, when it started.
async fn a_program_that_connects_now_and_then_keeps_its_login(fixture: RotationFixture<impl Live>) {
    let old = fixture.published();
    fixture.run_rotation(NOW).await.unwrap();
    let hours_after_due = |hours: i64| RotationRequest {
        now_ms: (NOW.now_ms + MONTH_S * 1000).saturating_add_signed(hours * 3_600_000),
        ..WHEN_DUE
    };
    let request = fixture.session(&old).await.unwrap();
    assert!(matches!(
        fixture.run_rotation(hours_after_due(-1)).await,
        Ok(Outcome::NotDue(_))
    ));
    drop(request);
    let Ok(Outcome::Postponed { account, sessions }) = fixture.run_rotation(hours_after_due(1)).await else {
        panic!("the program is locked out");
    };
    assert_eq!((account.as_str(), sessions.len()), ("shop", 1));
    assert!(fixture.session(&old).await.is_some());
    assert_eq!(
        fixture.run_rotation(hours_after_due(48)).await.unwrap(),
        Outcome::Rotated("shop".to_owned())
    );
}
