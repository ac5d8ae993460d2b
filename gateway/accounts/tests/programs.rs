//! Tests rotation with a user's own program, for services that Symbolon has no built-in support for.

use std::collections::BTreeSet;
use std::fs::{self, Permissions};
use std::os::unix::fs::PermissionsExt;
use std::sync::Arc;
use std::time::Duration;

use symbolon_accounts::program::Programs;
use symbolon_accounts::records::OperationError;
use symbolon_accounts::rotation::{Outcome, RotationRequest, Step, add_program, run};
use tempfile::TempDir;

use crate::memory::MemoryRecords;
use crate::turns::{NOW, WHEN_DUE};

/// A rotation script that reads the new value from standard input and stores it.
const READS_NEW_VALUE: &str = r#"[ "$SYMBOLON_VALUE" = "$(cat "$0.now")" ] || read -r new <"$0.now"
read -r new; printf %s "$new" >"$0.now"; echo OK"#;
/// A rotation script that generates and prints a new key, and keeps the previous key valid.
const PRINTS_NEW_KEY: &str = r#"grep -qxF "$SYMBOLON_VALUE" "$0.keys" || exit 1
made=key-$(od -An -N8 -tx8 /dev/urandom | tr -d ' ')
printf '%s\n' "$SYMBOLON_VALUE" "$made" >"$0.keys"; echo "$made""#;

struct ProgramFixture {
    folder: TempDir,
    programs: Arc<Programs>,
    records: Arc<MemoryRecords>,
}

impl ProgramFixture {
    async fn new(script: &str) -> Self {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("mail");
        fs::write(&path, format!("#!/bin/sh\n{script}\n")).unwrap();
        fs::set_permissions(&path, Permissions::from_mode(0o755)).unwrap();
        for state in ["mail.now", "mail.keys"] {
            fs::write(folder.path().join(state), "first\n").unwrap();
        }
        let programs = Programs {
            directories: vec![folder.path().to_owned()],
            timeout: Duration::from_secs(4),
        };
        let records = MemoryRecords::default();
        records.put("mail", "first");
        add_program(
            &records,
            "mail",
            ("mail", script == PRINTS_NEW_KEY, Some(&programs)),
            86_400,
            0,
        )
        .await
        .unwrap();
        Self {
            folder,
            programs: Arc::new(programs),
            records: Arc::new(records),
        }
    }

    async fn rotate(&self, request: RotationRequest) -> Result<Outcome, OperationError<std::convert::Infallible>> {
        run(&*self.records, &self.programs, "mail", request, &|_| {}).await
    }

    fn value(&self) -> String {
        self.records.history("mail").pop().unwrap()
    }

    fn state(&self, name: &str) -> String {
        fs::read_to_string(self.folder.path().join(name)).unwrap()
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_program_takes_the_new_value() {
    let fixture = ProgramFixture::new(READS_NEW_VALUE).await;
    assert!(matches!(fixture.rotate(WHEN_DUE).await, Ok(Outcome::NotDue(_))));
    for _ in 0..2 {
        let before = fixture.value();
        fixture.rotate(NOW).await.unwrap();
        assert_eq!(fixture.value(), fixture.state("mail.now"));
        assert_ne!(fixture.value(), before);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_key_that_the_program_makes_is_published_and_the_one_before_it_works_until_the_next_turn() {
    let fixture = ProgramFixture::new(PRINTS_NEW_KEY).await;
    let works = |key: &str| fixture.state("mail.keys").lines().any(|line| line == key);
    for last in [Step::Recorded, Step::Changed, Step::Published] {
        let before = fixture.value();
        let records = Arc::clone(&fixture.records);
        let programs = Arc::clone(&fixture.programs);
        let on_step = move |step| assert!(step != last, "killed");
        let killed = tokio::spawn(async move { run(&*records, &programs, "mail", NOW, &on_step).await });
        assert!(killed.await.unwrap_err().is_panic(), "{last:?}");
        assert!(works(&fixture.value()), "{last:?}");
        // No rotation is due, but the interrupted one is still in progress.
        assert_eq!(fixture.rotate(WHEN_DUE).await.unwrap(), Outcome::Replaced);
        assert!(works(&fixture.value()) && works(&before), "{last:?}");
        assert_ne!(fixture.value(), before);
    }
    let leaked = fixture.value();
    fixture.rotate(RotationRequest { leaked: true, ..NOW }).await.unwrap();
    assert!(works(&fixture.value()) && !works(&leaked));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_program_that_fails_changes_nothing_and_gets_the_same_value_again() {
    let fixture = ProgramFixture::new(r#"read -r new; echo "$new" >>"$0.keys"; [ -e "$0.ready" ]"#).await;
    let Err(OperationError::Account(error)) = fixture.rotate(NOW).await else {
        panic!("nobody notices");
    };
    assert!(error.message.ends_with("mail failed (exit status: 1)"), "{error:?}");
    assert_eq!(fixture.value(), "first");
    fs::write(fixture.folder.path().join("mail.ready"), "").unwrap();
    fixture.rotate(WHEN_DUE).await.unwrap();
    assert_eq!(
        fixture.state("mail.keys"),
        format!("first\n{0}\n{0}\n", fixture.value())
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn a_failed_call_gets_another_value_only_after_another_restore() {
    let after_restore = |restored_ms| RotationRequest {
        restored_ms,
        now_ms: restored_ms + 1,
        ..NOW
    };
    // The first call changes the password, although it fails.
    let script = r#"read -r new; [ -e "$0.values" ] || echo "$new" >"$0.now"; echo "$new" >>"$0.values"
[ -e "$0.ready" ] && [ "$SYMBOLON_VALUE" = "$(cat "$0.now")" ] && echo "$new" >"$0.now""#;
    for (restores, value_count) in [([10, 10, 10], 1), ([0, 10, 10], 3), ([0, 10, 20], 4)] {
        let fixture = ProgramFixture::new(script).await;
        let [first, second, third] = restores.map(after_restore);
        assert!(fixture.rotate(first).await.is_err() && fixture.rotate(second).await.is_err());
        fs::write(fixture.folder.path().join("mail.ready"), "").unwrap();
        fixture.rotate(third).await.unwrap();
        let values = fixture.state("mail.values");
        assert_eq!(BTreeSet::from_iter(values.lines()).len(), value_count, "{restores:?}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_program_that_hangs_is_ended_with_all_that_it_started() {
    let fixture = ProgramFixture::new(r#"sh -c 'sleep 6; echo late >"$0.now"' "$0" & wait"#).await;
    let Err(OperationError::Account(error)) = fixture.rotate(NOW).await else {
        panic!("it waits");
    };
    assert!(error.message.ends_with("timed out after 4 s"), "{error:?}");
    tokio::time::sleep(Duration::from_secs(3)).await;
    assert_eq!(fixture.state("mail.now"), "first\n");
}

#[tokio::test(flavor = "multi_thread")]
async fn only_programs_of_this_machine_that_nobody_else_can_change_are_called() {
    let fixture = ProgramFixture::new("true").await;
    let path = fixture.folder.path().join("mail");
    for (mode, expected_message) in [(0o777, "other users can modify"), (0o644, "cannot be run")] {
        fs::set_permissions(&path, Permissions::from_mode(mode)).unwrap();
        let error = fixture.programs.find("mail").unwrap_err();
        assert!(error.message.contains(expected_message), "{error:?}");
    }
    for name in ["", "..", "../mail", "/bin/true", "other"] {
        let error = fixture.programs.find(name).unwrap_err();
        assert!(error.message.contains("has no rotation program"), "{error:?}");
    }
}

/// The service accepted the new password but its answer was lost, so it no longer accepts the published password.
#[tokio::test]
async fn a_value_that_the_service_has_already_is_published() {
    let script = r#"[ "$SYMBOLON_VALUE" = "$(cat "$0.now")" ] || exit 1
read -r new; printf %s "$new" >"$0.now"; [ -e "$0.lost" ] || { touch "$0.lost"; exit 1; }"#;
    let fixture = ProgramFixture::new(script).await;
    assert!(fixture.rotate(NOW).await.is_err());
    fixture.rotate(NOW).await.unwrap();
    let service_value = fs::read_to_string(fixture.folder.path().join("mail.now")).unwrap();
    assert_eq!(fixture.records.history("mail").pop().unwrap(), service_value);
}

#[tokio::test]
async fn one_password_does_not_replace_a_whole_login() {
    let fixture = ProgramFixture::new(READS_NEW_VALUE).await;
    fixture
        .records
        .put("login", r#"{"username":"shop","password":"s3cret"}"#);
    let program = ("mail", false, Some(&*fixture.programs));
    let result = add_program(&*fixture.records, "login", program, 86_400, 0).await;
    assert!(matches!(result, Err(OperationError::Account(error)) if error.next_step.contains("--prints-value")));
}
