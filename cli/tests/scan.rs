//! Tests `symbolon scan` on unusual directories, hostile repositories and third-party files.

use std::collections::BTreeSet;
use std::fs;
use std::path::Path;
use std::process::Command;

use serde_json::Value;

use crate::every_step::can_trace;
use crate::on_a_cluster::{World, text};

/// Shell commands that set `$KEY` to a made-up key, and configure a git user for commits.
pub(crate) const SHELL_SETUP: &str = "KEY=sk_live_; KEY+=q7Zk2Lm9Xw4Rt8Bv3Nc6Hd1Fy5Gs0JpA; git config --global user.name a; git config --global user.email a@b";

/// Runs `script` in a new home directory without a cluster, and returns all its output. Asserts that it succeeds and
/// does not print the key.
#[track_caller]
fn run_in_new_home(script: &str) -> String {
    let home = tempfile::tempdir().unwrap();
    let program = Path::new(env!("CARGO_BIN_EXE_symbolon"));
    let path = format!("{}:/usr/bin:/bin", program.parent().unwrap().display());
    let mut bash = Command::new("bash");
    bash.args(["-euc", &format!("{SHELL_SETUP}; mkdir shop; cd shop; {script}")])
        .current_dir(&home)
        .env_clear();
    let output = bash.env("HOME", home.path()).env("PATH", path).output().unwrap();
    let printed = text(&output.stdout) + &text(&output.stderr);
    assert!(
        output.status.success() && !printed.contains("q7Zk") && !printed.contains("s0JpA"),
        "{printed}"
    );
    printed
}

#[track_caller]
fn assert_prints(script: &str, expected: &[&str]) {
    let output = run_in_new_home(script);
    assert!(expected.iter().all(|part| output.contains(part)), "{output}");
}

#[test]
fn a_key_in_several_places_is_one_finding_and_no_output_shows_it() {
    assert_prints(
        r#"printf "\nA=$KEY\n" | iconv -t utf-16 >.env; (seq 400000; echo "curl -u $KEY:") >~/.bash_history; echo $KEY >$KEY.txt
           mkdir node_modules; echo ${KEY}2 >node_modules/a
           symbolon scan; symbolon scan -o json; echo $KEY | symbolon scan - --check || echo exit $?"#,
        &[
            "stripe sk_live_…0JpA  .env:2, 2 more places",
            "import .env --move",
            "dashboard.stripe.com",
            "~/.bash_history:400001",
            "1 key in 4",
            "exit 1",
        ],
    );
}

#[test]
fn large_files_are_read_in_the_folder_and_in_history_and_a_revoked_key_can_be_accepted() {
    assert_prints(
        r#"git init -q; (seq 300000; echo "key = '$KEY'") >big.ipynb; symbolon scan . --check || echo file $?
           git add .; git commit -qm a; git rm -q big.ipynb; git commit -qm b; symbolon scan . --check || echo history $?
           echo "$(git rev-parse HEAD~):big.ipynb:300001 # revoked" >.symbolonignore; symbolon scan . --check
           echo $KEY >again; symbolon scan . --check || echo again $?"#,
        &["file 1", "history 1", ":big.ipynb:300001", "; 1 accepted", "again 1"],
    );
}

#[test]
fn as_a_hook_scan_stops_a_commit_with_a_key_that_is_only_staged() {
    assert_prints(
        r#"git init -q; printf '#!/bin/sh\nexec symbolon scan --staged --check' >.git/hooks/pre-commit; chmod +x .git/hooks/pre-commit
           echo $KEY >ignored; echo a >a; git add a; git commit -qm a
           echo $KEY >a; git commit -qam b || echo all $?
           git add a; rm ignored; echo a >a; git commit -qm b || echo staged $?; symbolon scan . --check || echo scan $?"#,
        &["all 1", "staged 1", "scan 1"],
    );
}

#[test]
fn a_hook_may_change_its_folder_and_a_file_with_an_unusual_name_can_be_accepted() {
    assert_prints(
        r#"git init -q; mkdir web; printf '#!/bin/sh\ncd web; symbolon scan --staged --check' >.git/hooks/pre-commit; chmod +x .git/hooks/pre-commit
           name=$(printf 'web/a"\t\\\001b'); echo $KEY >"$name"; git add web; git commit -qm a || echo blocked $?
           printf '%s:1\t# revoked\n' "$name" >.symbolonignore; git commit -qm a; echo accepted $?"#,
        &["blocked 1", "accepted 0", "outside this directory are not scanned"],
    );
}

#[test]
fn keys_of_vendors_are_found_in_code_and_in_files_of_settings_but_public_values_are_not() {
    assert_prints(
        r#"letters() { for n in $(seq 40); do echo $n$1 | openssl dgst -sha512 -binary | base64 -w0; done | tr -dc "${2:-A-Za-z0-9}" | cut -c-$1; }
           for key in tgp_v1_$(letters 43) fw_$(letters 24) sk_$(letters 48 0-9a-f) $(letters 52)JQQJ99BA$(letters 24) re_$(letters 8)_$(letters 24); do
               echo "new Client('$key')" >>app.ts
           done
           mkdir examples; echo A_KEY=$(letters 30) >.dev.vars; echo A_KEY=$(letters 31) >examples/.env.local; echo export A_KEY=$(letters 32) >start.sh
           echo '{"text": "A_KEY=unused\r\nB=llama3\r\nC=e5-large"}' >ticket.json; echo "password: AgB$(letters 700)" >sealed.yaml
           echo NEXT_PUBLIC_FIREBASE_API_KEY=AIzaSy$(letters 33) >.env; symbolon scan ."#,
        &[
            "8 keys in 7 files",
            "app.ts:5",
            ".dev.vars:1",
            "examples/.env.local:1",
            "start.sh:1",
        ],
    );
}

#[test]
fn links_in_circles_are_not_followed() {
    assert_prints(
        "ln -s . a; ln -s b b; echo $KEY >../out; ln -s ../out c; symbolon scan --check",
        &["0 keys"],
    );
}

#[test]
fn named_pipes_are_not_opened() {
    assert_prints(
        "mkfifo .env ~/.netrc; echo $KEY >a; timeout 100 symbolon scan",
        &["1 key"],
    );
}

#[test]
fn a_file_that_grows_is_read_as_far_as_it_went() {
    assert_prints(
        "echo $KEY >~/.bash_history; while :; do echo ls; done >>~/.bash_history & trap 'kill $!' EXIT; timeout 100 symbolon scan",
        &["1 key"],
    );
}

#[test]
fn names_and_texts_need_not_be_utf8() {
    assert_prints(
        r#"printf "\xff $KEY" >$'a\xff\e[2J'; symbolon scan | grep -v $'\e'; symbolon scan -o json"#,
        &["…0JpA  a\u{fffd}"],
    );
}

#[test]
fn a_folder_without_access_is_named_and_the_others_are_read() {
    assert_prints(
        "mkdir -m 0 closed; echo $KEY >open; ((UID)) || as='setpriv --bounding-set -all --inh-caps -all'; ${as:-} symbolon scan; rmdir closed",
        &["closed was not scanned: permission denied", "1 key"],
    );
}

#[test]
fn keys_are_found_on_other_branches_and_in_the_stash() {
    assert_prints(
        r#"git init -q; symbolon scan --check; echo a >'a b'; git add .; git commit -qm a; git checkout -qb side
           echo "++ $KEY" >>'a b'; git commit -qam b --date 2026-03-02T12:00; git checkout -q -; echo ${KEY}more >'a b'; git stash -q; symbolon scan"#,
        &["a b:2  in git since 2026-03-02", "2 keys"],
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn scan_connects_to_nothing_writes_nothing_and_runs_no_program_of_a_repository() {
    let world = World::with_a_bot().await;
    crate::leases::write_script(&world.path("trap"), "echo $1 >>~/ran; exit 1");
    let hostile = r#"git init -q origin; cd origin; git config uploadpack.allowFilter true; echo '* diff=x filter=x' >.gitattributes
        for text in old middle $KEY; do echo $text >$(git rev-list --all --count); git add .; git commit -qm a; rm -f 0; done
        git update-ref HEAD $(git cat-file commit HEAD | sed '/^committer/a gpgsig -----BEGIN PGP SIGNATURE-----\n -----END PGP SIGNATURE-----' | git hash-object -wt commit --stdin)
        git clone -q --filter=blob:none file://$PWD ~/shop; cd ~/shop; git config log.showSignature true; git config protocol.file.allow always
        for name in gpg.program diff.external diff.x.textconv diff.x.command filter.x.clean core.fsmonitor core.pager remote.origin.uploadpack; do git config $name ~/trap; done
        git log -p --no-textconv || true; test $(wc -l <~/ran) -ge 2; rm ~/ran"#;
    world.expect_exit(0, &format!("{SHELL_SETUP}; {hostile}"));
    let strace = if can_trace() {
        "strace -fqq -o ~/trace -e trace=%file,%network"
    } else {
        ""
    };
    let output = world.expect_exit(0, &format!("cd shop; touch ~/trace; {strace} symbolon scan"));
    assert!(
        output.contains("in git since") && output.contains("was not scanned: after") && !world.path("ran").exists(),
        "{output}"
    );
    let forbidden_calls = [
        "socket(", "connect(", "O_WRONLY", "O_RDWR", "O_CREAT", " mkdir", " rename", " unlink",
    ];
    for call in fs::read_to_string(world.path("trace"))
        .unwrap()
        .lines()
        .filter(|call| !call.contains("/dev/null"))
    {
        assert!(
            forbidden_calls.iter().all(|forbidden| !call.contains(forbidden)),
            "{call}"
        );
    }
}

/// The repository Plazmaz/leaky-repo (MIT) lists how many risky lines each of its files has.
#[test]
fn of_the_risky_lines_of_leaky_repo_39_are_found() {
    let archive = concat!(env!("CARGO_MANIFEST_DIR"), "/../../shared/leaky-repo.tar.zst");
    if !Path::new(archive).exists() {
        return println!("skipped: {archive} is not there");
    }
    let output = run_in_new_home(&format!(
        "tar -xf {archive}; cd leaky-repo; symbolon scan . -o jsonl; cat .leaky-meta/secrets.csv"
    ));
    let findings: Vec<_> = output
        .lines()
        .filter_map(|line| serde_json::from_str::<Value>(line).ok())
        .collect();
    let places: BTreeSet<_> = findings
        .iter()
        .flat_map(|finding| finding["places"].as_array().unwrap())
        .filter_map(Value::as_str)
        .collect();
    let risky_line_counts = output
        .lines()
        .filter_map(|line| Some((line.split(',').next()?, line.split(',').nth(1)?.parse().ok()?)));
    let found_count: usize = risky_line_counts
        .map(|(file, risky_count)| {
            places
                .iter()
                .filter(|place| place.starts_with(&format!("{file}:")))
                .count()
                .min(risky_count)
        })
        .sum();
    println!("{found_count} of 96");
    assert!(found_count >= 39);
}

#[test]
fn an_identity_is_found_unless_it_is_in_use_and_outside_git() {
    assert_prints(
        "git init -q; symbolon identity new spiffe://a/b --out bot 2>&1 >/dev/null
         symbolon --identity bot scan --check; ! symbolon scan --check
         git add bot; symbolon --identity bot scan --staged --check || echo exit $?",
        &["Symbolon identity", "outside the repository", "exit 1"],
    );
}

#[test]
fn every_stash_is_read() {
    assert_prints(
        "git init -q; echo 1 >bot.py; git add .; git commit -qm first
         echo $KEY >bot.py; git stash -q; echo 2 >bot.py; git stash -q; symbolon scan",
        &["stripe sk_live_…0JpA", "bot.py"],
    );
}
