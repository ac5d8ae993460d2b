//! Programs of the user's own, which change what no server of ours knows.

use std::fs::{self, Permissions};
use std::os::unix::fs::PermissionsExt;
use std::sync::Arc;
use std::time::Duration;

use symbolon_accounts::program::Programs;
use symbolon_accounts::records::Failed;
use symbolon_accounts::rotation::{Outcome, RotationRequest, Step, add_program, run};
use tempfile::TempDir;

use crate::memory::Memory;
use crate::turns::{NOW, WHEN_DUE};

/// Takes the value that it gets.
const TAKES: &str = r#"[ "$SYMBOLON_VALUE" = "$(cat "$0.now")" ] || read -r new <"$0.now"
read -r new; printf %s "$new" >"$0.now"; echo OK"#;
/// Makes a key, and lets the one before it live.
const MAKES: &str = r#"grep -qxF "$SYMBOLON_VALUE" "$0.keys" || exit 1
made=key-$(od -An -N8 -tx8 /dev/urandom | tr -d ' ')
printf '%s\n' "$SYMBOLON_VALUE" "$made" >"$0.keys"; echo "$made""#;

struct World {
    folder: TempDir,
    programs: Arc<Programs>,
    records: Arc<Memory>,
}

impl World {
    async fn new(script: &str) -> Self {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("mail");
        fs::write(&path, format!("#!/bin/sh\n{script}\n")).unwrap();
        fs::set_permissions(&path, Permissions::from_mode(0o755)).unwrap();
        for state in ["mail.now", "mail.keys"] {
            fs::write(folder.path().join(state), "first\n").unwrap();
        }
        let programs = Programs {
            folders: vec![folder.path().to_owned()],
            within: Duration::from_secs(4),
        };
        let records = Memory::default();
        records.put("mail", "first");
        add_program(&records, "mail", ("mail", script == MAKES, Some(&programs)), 86_400, 0)
            .await
            .unwrap();
        Self {
            folder,
            programs: Arc::new(programs),
            records: Arc::new(records),
        }
    }

    async fn turn(&self, asked: RotationRequest) -> Result<Outcome, Failed<std::convert::Infallible>> {
        run(&*self.records, &self.programs, "mail", asked, &|_| {}).await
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
    let world = World::new(TAKES).await;
    assert!(matches!(world.turn(WHEN_DUE).await, Ok(Outcome::NotDue(_))));
    for _ in 0..2 {
        let before = world.value();
        world.turn(NOW).await.unwrap();
        assert_eq!(world.value(), world.state("mail.now"));
        assert_ne!(world.value(), before);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_key_that_the_program_makes_is_published_and_the_one_before_it_works_until_the_next_turn() {
    let world = World::new(MAKES).await;
    let works = |key: &str| world.state("mail.keys").lines().any(|line| line == key);
    for last in [Step::Recorded, Step::Changed, Step::Published] {
        let before = world.value();
        let records = Arc::clone(&world.records);
        let programs = Arc::clone(&world.programs);
        let tell = move |done| assert!(done != last, "killed");
        let killed = tokio::spawn(async move { run(&*records, &programs, "mail", NOW, &tell).await });
        assert!(killed.await.unwrap_err().is_panic(), "{last:?}");
        assert!(works(&world.value()), "{last:?}");
        // Not due, but under way.
        assert_eq!(world.turn(WHEN_DUE).await.unwrap(), Outcome::Replaced);
        assert!(works(&world.value()) && works(&before), "{last:?}");
        assert_ne!(world.value(), before);
    }
    let leaked = world.value();
    world.turn(RotationRequest { leaked: true, ..NOW }).await.unwrap();
    assert!(works(&world.value()) && !works(&leaked));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_program_that_fails_changes_nothing_and_gets_the_same_value_again() {
    let world = World::new(r#"read -r new; echo "$new" >>"$0.keys"; [ -e "$0.ready" ]"#).await;
    let Err(Failed::Trouble(trouble)) = world.turn(NOW).await else {
        panic!("nobody notices");
    };
    assert!(trouble.message.ends_with("mail failed (exit status: 1)"), "{trouble:?}");
    assert_eq!(world.value(), "first");
    fs::write(world.folder.path().join("mail.ready"), "").unwrap();
    world.turn(WHEN_DUE).await.unwrap();
    assert_eq!(world.state("mail.keys"), format!("first\n{0}\n{0}\n", world.value()));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_program_that_hangs_is_ended_with_all_that_it_started() {
    let world = World::new(r#"sh -c 'sleep 6; echo late >"$0.now"' "$0" & wait"#).await;
    let Err(Failed::Trouble(trouble)) = world.turn(NOW).await else {
        panic!("it waits");
    };
    assert!(trouble.message.ends_with("takes longer than 4 s"), "{trouble:?}");
    tokio::time::sleep(Duration::from_secs(3)).await;
    assert_eq!(world.state("mail.now"), "first\n");
}

#[tokio::test(flavor = "multi_thread")]
async fn only_programs_of_this_machine_that_nobody_else_can_change_are_called() {
    let world = World::new("true").await;
    let path = world.folder.path().join("mail");
    for (mode, told) in [(0o777, "others can change"), (0o644, "cannot be run")] {
        fs::set_permissions(&path, Permissions::from_mode(mode)).unwrap();
        let trouble = world.programs.find("mail").unwrap_err();
        assert!(trouble.message.contains(told), "{trouble:?}");
    }
    for name in ["", "..", "../mail", "/bin/true", "other"] {
        let trouble = world.programs.find(name).unwrap_err();
        assert!(trouble.message.contains("has no program"), "{trouble:?}");
    }
}

/// The service has taken the new password, and the answer was lost: it knows the present one no more.
#[tokio::test]
async fn a_value_that_the_service_has_already_is_published() {
    let script = r#"[ "$SYMBOLON_VALUE" = "$(cat "$0.now")" ] || exit 1
read -r new; printf %s "$new" >"$0.now"; [ -e "$0.lost" ] || { touch "$0.lost"; exit 1; }"#;
    let world = World::new(script).await;
    assert!(world.turn(NOW).await.is_err());
    world.turn(NOW).await.unwrap();
    let now = fs::read_to_string(world.folder.path().join("mail.now")).unwrap();
    assert_eq!(world.records.history("mail").pop().unwrap(), now);
}

#[tokio::test]
async fn one_password_does_not_replace_a_whole_login() {
    let world = World::new(TAKES).await;
    world.records.put("login", r#"{"username":"shop","password":"s3cret"}"#);
    let program = ("mail", false, Some(&*world.programs));
    let refused = add_program(&*world.records, "login", program, 86_400, 0).await;
    assert!(matches!(refused, Err(Failed::Trouble(trouble)) if trouble.next.contains("--prints-value")));
}
