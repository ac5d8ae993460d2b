//! Tests which texts are detected as keys. All keys are made up, and are assembled at run time so that no secret
//! scanner flags this file.

use proptest::prelude::*;
use symbolon_proxy::apis::Apis;
use symbolon_proxy::forms::{FileKind, KeyDetector};

const RANDOM: &str = "q7Zk2Lm9Xw4Rt8Bv3Nc6Hd1Fy5Gs0JpA";

#[test]
fn keys_are_found_by_form_and_name_and_what_looks_like_them_is_not() {
    let forms = KeyDetector::new(Apis::known()).unwrap();
    let pem = "-----BEGIN PRIVATE KEY-----\n§§\n-----END PRIVATE KEY-----\n";
    for (file, text, expected) in [
        ("a.py", "key = 'sk-proj-§§'", "openai sk-proj-…0JpA"),
        ("tests/a.py", "sk_live_§.", "stripe sk_live_…0JpA"),
        (
            "a.py",
            "task-§§ sk-proj-symbolon§ sk-learn-is-a-library-for-machine-learning-in-python3",
            "",
        ),
        ("a.py", "sk_live_§ # symbolon:allow", ""),
        (
            "a.py",
            "ghp_¦zQWBuTSOoRi4A9spHcVY5ncnsDkxkJ0mLq17 ghp_§abcd",
            "github ghp_…Lq17",
        ),
        ("a.py", "AKIA¦IOSFODNN7EXAMPLE /cio§+ password = '§'", ""),
        (
            "a.py",
            "postgres://app:p4ssw0rd@db/x redis://:§@localhost amqp://guest:guest@mq.io x://a:${B}@c",
            "postgres login ",
        ),
        (".git-credentials", "https://a:glpat-§@gitlab.com", "gitlab glpat-…0JpA"),
        ("id", pem, "private key "),
        ("tests/id", pem, ""),
        ("a.py", &format!("KEY = {pem:?}"), "private key "),
        (
            "a.js",
            &pem.replace("§§", &"' + wrap(key) + '".repeat(5))
                .replace("-----B", "pem = '-----B"),
            "",
        ),
        (
            "tests/bot",
            &format!("name = 'spiffe://a/b'\nclient_secret = '0'\nkey = {pem}"),
            "Symbolon identity ",
        ),
        ("id", &pem.replace("PRIV", "ENCRYPTED PRIV"), ""),
        (
            ".env.test",
            "DB_PASSWORD=swordfish\r\nMAX_TOKEN=4096\nA_KEY=symbolon:a/b\nB_KEY=\nPWD=/x",
            "DB_PASSWORD ",
        ),
        ("APP.ENV", "DB_PASSWORD=swordfish", "DB_PASSWORD "),
        (".env.example", "DB_PASSWORD=swordfish", ""),
        (
            "a.json",
            r#"{"password":"Passwort","key":"§","publicKey":"§","apiKey":"§"}"#,
            "apiKey …0JpA",
        ),
        (
            "a.yml",
            "token: ${{ secrets.A }}\n- name: API_TOKEN\n  value: §",
            "API_TOKEN …0JpA",
        ),
        ("a.yml", "token: eyJhbGciOiJIUzI1NiJ9.eyJleHAiOjF9.§", ""),
        (
            "a.yml",
            "result_key: DBSubnetGroupsList\nssl-key: .%2Fa%2Fb%2Fc2.key",
            "",
        ),
        (
            "a.yml",
            "A_PASSWORD: ${A:-postgres}\nB_PASSWORD: ${B:-§}",
            "B_PASSWORD …0JpA",
        ),
        ("a.xml", "<password>hunter22</password>", "password "),
        (".netrc", "machine a login b password swordfish", "password "),
        (".pgpass", "db:5432:*:app:swordfish", "postgres login "),
    ] {
        let findings = forms.find(&text.replace('§', RANDOM).replace('¦', ""), FileKind::of(file.as_ref()));
        assert_eq!(
            String::from_iter(
                findings
                    .iter()
                    .map(|finding| format!("{} {}", finding.kind, finding.abbreviation))
            ),
            expected,
            "{text}"
        );
    }
    assert_eq!(
        forms.find(concat!("ASIA", "QNZGKIQY56JQ7WML"), FileKind::Code)[0].account,
        Some(29_608_264_753)
    );
}

#[test]
fn in_any_text_findings_lie_apart_and_show_four_letters_at_most() {
    let forms = KeyDetector::new(Apis::known()).unwrap();
    let texts = format!(
        "({RANDOM}|sk-|ghp_|AKIA|ab://|password|_token|-----(BEGIN|END) |PRIVATE KEY-----|[ =:@\"<>/\né🔑]){{0,30}}"
    );
    let check = |text: String| {
        let findings = forms.find(&text, FileKind::Credentials);
        prop_assert!(
            findings
                .array_windows()
                .all(|[finding, next]| finding.range.end <= next.range.start)
        );
        for finding in findings {
            let report = finding.kind + &finding.abbreviation;
            prop_assert!(
                text.get(finding.range).is_some()
                    && (5..=RANDOM.len()).all(|end| !report.contains(&RANDOM[end - 5..end]))
            );
        }
        Ok(())
    };
    proptest::test_runner::TestRunner::deterministic()
        .run(&texts.as_str(), check)
        .unwrap();
}
