//! Tests `import --move`, `import --undo`, and `run` with `.env` files that contain references.

use std::fs;

use crate::every_step::can_trace;
use crate::on_a_cluster::World;
use crate::scan::SHELL_SETUP;

const MOVE: &str = "symbolon import .env --move --to prod/shop --yes";
const RUN: &str = "symbolon run --no-mask --env-file .env";
const MARKER_COMMENT: &str = "# symbolon: keys are references\n";
const FILE: &str = "# the shop\n\nPORT = 3000\nexport API_KEY=\"canary#1\\n2\"  # live\nDB_PASSWORD=canary$2é\nEMPTY= # later\n\
                    TLS_KEY='canary\nmore \"lines\"'\nURL=postgres://app:${DB_PASSWORD}@db:${PORT}\nCLUSTER=symbolon://a:1";
const PRINT_VARIABLES: &str = "-- printenv PORT API_KEY DB_PASSWORD EMPTY TLS_KEY URL CLUSTER";
const EXPECTED_VARIABLES: &str =
    "3000\ncanary#1\n2\ncanary$2é\n\ncanary\nmore \"lines\"\npostgres://app:canary$2é@db:3000\nsymbolon://a:1\n";

#[tokio::test(flavor = "multi_thread")]
async fn the_program_has_the_same_variables_and_undo_gives_the_same_bytes() {
    let world = World::with_a_bot().await;
    let encodings: [fn(&str) -> Vec<u8>; 3] = [
        |text| text.into(),
        |text| format!("\u{feff}{}", text.replace('\n', "\r\n")).into(),
        |text| {
            format!("\u{feff}{text}")
                .encode_utf16()
                .flat_map(u16::to_le_bytes)
                .collect()
        },
    ];
    for encode in encodings {
        fs::write(world.path(".env"), encode(FILE)).unwrap();
        let output = world.expect_exit(0, &format!("chmod 660 .env; {MOVE}; tr -cd ' -~' <.env"));
        assert!(
            output.contains("now needs symbolon run") && !output.contains("canary") && !output.contains("leaked"),
            "{output}"
        );
        world.expect_output(0, MOVE, "no key to move");
        world.expect_output(2, &MOVE.replace("--move", ""), "has references");
        assert_eq!(
            world.expect_exit(0, &format!("{RUN} {PRINT_VARIABLES}")),
            EXPECTED_VARIABLES
        );
        world.expect_output(
            0,
            &format!("PORT=1 DB_PASSWORD=own {RUN} {PRINT_VARIABLES}"),
            "app:own@db:1\n",
        );
        world.expect_output(
            0,
            &format!("API_KEY=symbolon:prod/shop/api_key URL=a:symbolon:prod/b {RUN} {PRINT_VARIABLES}"),
            EXPECTED_VARIABLES,
        );
        world.expect_output(0, "symbolon import .env --undo; stat -c %a .env", "660");
        assert_eq!(
            fs::read(world.path(".env")).unwrap(),
            encode(&format!("{MARKER_COMMENT}{FILE}"))
        );
        assert_eq!(
            world.expect_exit(0, &format!("unset SYMBOLON_ENDPOINT; {RUN} {PRINT_VARIABLES}")),
            EXPECTED_VARIABLES
        );
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_file_stays_as_it_was_if_a_program_could_notice() {
    let world = World::with_a_bot().await;
    world.put("prod/shop/b_key", b"of another project");
    for (code, line) in [
        (2, "B=a#b"),
        (2, "B=$A_KEY"),
        (2, r#"B="a\"b""#),
        (2, "B=${C}\nC=1"),
        (2, "A_KEY=twice"),
        (2, "canary"),
        (
            2,
            &(0..256)
                .map(|number| format!("C{number}_KEY=canary\n"))
                .collect::<String>(),
        ),
        (2, r"B='a\\b'"),
        (2, "canary7xLm29RtZpK4wd_KEY=="),
        (8, "B_KEY=canary"),
    ] {
        let text = format!("A_KEY=canary\n{line}\n");
        fs::write(world.path(".env"), &text).unwrap();
        assert!(!world.expect_exit(code, MOVE).contains("canary"));
        assert_eq!(fs::read_to_string(world.path(".env")).unwrap(), text);
    }
    world.expect_output(
        0,
        &format!("{MOVE} --keep B_KEY; cat .env"),
        "A_KEY=symbolon:prod/shop/a_key\nB_KEY=canary",
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn killed_at_any_step_the_key_is_in_the_file_or_in_the_cluster() {
    let world = World::with_a_bot().await;
    let reset = || {
        world.run(&["destroy", "prod/shop/api_key", "--all", "--yes"]);
        world.expect_exit(0, "rm -rf .config/symbolon/agreed-references");
        fs::write(world.path(".env"), FILE).unwrap();
    };
    let check = |context: &str| {
        let is_as_before = fs::read_to_string(world.path(".env")).unwrap() == FILE;
        assert!(
            is_as_before || world.expect_exit(0, &format!("{RUN} {PRINT_VARIABLES}")) == EXPECTED_VARIABLES,
            "{context}"
        );
        world.expect_output(0, &format!("{MOVE}; {RUN} {PRINT_VARIABLES}"), EXPECTED_VARIABLES);
    };
    if !can_trace() {
        return println!("skipped: strace cannot trace here");
    }
    world.inject_fault_at_each_step(&MOVE.split(' ').collect::<Vec<_>>(), reset, check);
    world.inject_fault_at_each_step(&["symbolon", "import", ".env", "--undo"], || {}, check);
    for packet in (1..100).step_by(7) {
        reset();
        world.expect_exit(
            0,
            &format!("strace -fqq -o /dev/null -e inject=sendmsg:signal=SIGKILL:when={packet} {MOVE} || true"),
        );
        check(&format!("at packet {packet}"));
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_reference_of_somebody_else_opens_nothing_before_the_user_agrees() {
    let world = World::with_a_bot().await;
    world.put("prod/payroll/x", b"payroll");
    world.expect_exit(0, &format!("echo A_KEY=canary >.env; {MOVE}"));
    let marked = [
        "proxy openai=prod/payroll/x",
        "A_KEY=symbolon:prod/payroll/x",
        "X=symbolon:prod/payroll/x",
    ]
    .map(|line| format!("{MARKER_COMMENT}{line}"));
    for text in ["X=prod/payroll/x".to_owned()].into_iter().chain(marked) {
        fs::write(world.path(".env"), text).unwrap();
        world.expect_output(2, &format!("yes | {RUN} -- env"), "not agreed");
    }
    world.expect_output(2, "symbolon import .env --undo --yes", "--env X=prod/payroll/x");
    world.expect_output(
        2,
        &format!("printf '\nB_KEY=b' >>.env; {MOVE}; {RUN} -- env"),
        "not agreed",
    );
    assert!(
        !world
            .expect_exit(0, "symbolon audit search prod/payroll/x -o jsonl")
            .contains("\"read\"")
    );
    world.expect_output(0, &format!("{RUN} --env-from prod/payroll -- env"), "X=payroll");
    let typing = concat!(env!("CARGO_MANIFEST_DIR"), "/../testing/third-party/approvals/type ''");
    world.expect_output(0, &format!("{typing} {RUN} -- true; {RUN} -- env"), "X=payroll");

    // No program starts without its key.
    world.expect_exit(4, &format!("{RUN} --identity bot -- touch started"));
    world.expect_exit(
        7,
        &format!("symbolon delete prod/payroll/x --all; {RUN} --env-from prod/payroll -- touch started"),
    );
    assert!(!world.path("started").exists());
}

#[tokio::test(flavor = "multi_thread")]
async fn a_key_that_git_has_had_counts_as_leaked_until_it_has_a_newer_version() {
    let world = World::with_a_bot().await;
    let project =
        "git init -q; echo $KEY >notes; git add notes; git commit -qm a; umask 77; echo STRIPE_API_KEY=$KEY >.env";
    world.expect_output(
        0,
        &format!("{SHELL_SETUP}; {project}; {MOVE}"),
        "because it is in git; new key: dashboard.stripe.com",
    );
    let proxied = format!(
        "echo 'B=${{STRIPE_API_KEY}}' >>.env; {RUN} --no-hide --proxy stripe=prod/shop/stripe_api_key -- printenv B"
    );
    world.expect_output(0, &proxied, "sk_live_symbolon");
    world.expect_output(
        0,
        "symbolon history prod/shop/stripe_api_key",
        "version 1 is marked as leaked",
    );
    world.put("prod/shop/stripe_api_key", b"new");
    assert!(
        !world
            .expect_exit(0, "symbolon history prod/shop/stripe_api_key")
            .contains("leaked")
    );
    world.expect_output(
        0,
        &format!("echo DB=postgres://a:p4ssw0rd@db >>.env; git add .env; git commit -qm b; {MOVE}"),
        "rotation run prod/shop/db --leaked",
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn the_printed_command_gives_a_project_with_several_files_the_same_variables() {
    let world = World::with_a_bot().await;
    for (name, text) in [
        (
            ".env",
            "DB_PASSWORD=canary-1\nHOST=db.prod\nURL=${DB_PASSWORD}@${HOST}\nMODEL=none\nVAULT_KEY=op://a/b/c\n",
        ),
        (".env.local", "HOST=localhost\n"),
        (".env.test", "MODEL=openai/gpt\n"),
        ("next.config.js", ""),
    ] {
        fs::write(world.path(name), text).unwrap();
    }
    let output = world.expect_exit(0, MOVE);
    let commands = output
        .lines()
        .filter_map(|line| line.find("symbolon run --env-file").map(|start| &line[start..]));
    let show = |command: &str| {
        world.expect_exit(
            0,
            &command.replace("-- PROGRAM", "--no-mask -- printenv URL MODEL VAULT_KEY"),
        )
    };
    assert_eq!(
        Vec::from_iter(commands.map(show)),
        [
            "canary-1@localhost\nnone\nop://a/b/c\n",
            "canary-1@db.prod\nopenai/gpt\nop://a/b/c\n"
        ]
    );
    world.expect_output(0, &format!("{RUN} -- true"), ".env.local no longer overrides HOST");

    let rewritten = format!("echo X=prod/shop/db_password >.env.local; {RUN} --env-file .env.local -- env");
    world.expect_output(2, &rewritten, "not agreed");

    // Without its comment, the file still has references.
    world.expect_output(
        2,
        &format!("sed -i 1d .env; {}", MOVE.replace("--move", "")),
        "has references",
    );
    world.expect_output(0, "symbolon import .env --undo; cat .env", "DB_PASSWORD=canary-1");

    world.expect_output(
        2,
        &format!("echo OTHER_KEY=encrypted:BDqDBibm4ws >>.env; {MOVE}"),
        "encrypted by another tool",
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn lines_that_use_variables_of_another_file_keep_their_values_or_are_named() {
    let world = World::with_a_bot().await;
    let local = "HOST=localhost\nDSN=app:$DB_PASSWORD@db\nPRICE=a\\$b\n";
    fs::write(world.path(".env.local"), local).unwrap();
    fs::write(
        world.path(".env"),
        "DB_PASSWORD=canary-1\nURL=db://${HOST}\nPING=$HOST\n",
    )
    .unwrap();
    let output = world.expect_exit(0, MOVE);
    for warning in [
        "DSN has a $ without braces",
        "PING has a $ without braces",
        "PRICE has a backslash",
    ] {
        assert!(output.contains(warning), "{output}");
    }
    let run = format!("{RUN} --env-file .env.local -- printenv URL");
    world.expect_output(0, &run, "db://localhost");
    world.expect_output(
        2,
        &format!("tr '\\n' '\\r' <.env >old; mv old .env; {run}"),
        "bare carriage return",
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn a_reference_for_the_proxy_is_valid_for_shells_and_consent_holds_for_one_cluster() {
    let (world, other) = tokio::join!(World::with_a_bot(), World::with_a_bot());
    world.expect_exit(0, &format!("echo OPENAI_API_KEY=canary-of-the-shop >.env; {MOVE}"));
    other.put("prod/shop/openai_api_key", b"production");
    let identity = other.cluster.paths().identity("op-1");
    let context = format!(
        "[contexts.prod]\nendpoint = {:?}\nidentity = {identity:?}\n",
        other.cluster.endpoint()
    );
    fs::write(world.path(".config/symbolon/config.toml"), context).unwrap();
    fs::write(world.path(".symbolon.toml"), "context = \"prod\"").unwrap();
    let unset = "unset SYMBOLON_ENDPOINT SYMBOLON_IDENTITY";
    world.expect_output(2, &format!("{unset}; {RUN} -- env"), "not agreed to for this cluster");
    fs::remove_file(world.path(".symbolon.toml")).unwrap();

    world.expect_exit(0, "sed -i s/=symbolon:/=symbolon:proxy:openai=/ .env; . ./.env");
    let typing = concat!(env!("CARGO_MANIFEST_DIR"), "/../testing/third-party/approvals/type ''");
    let output = world.expect_exit(0, &format!("{typing} {RUN} -- printenv OPENAI_API_KEY"));
    assert!(output.contains("sk-") && !output.contains("canary"), "{output}");
    world.expect_output(
        0,
        "symbolon import .env --undo; cat .env",
        "OPENAI_API_KEY=canary-of-the-shop",
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn the_path_of_a_reference_gets_the_same_variables_as_the_command() {
    let world = World::with_a_bot().await;
    fs::write(world.path(".env"), "STAGE=prod\nKEY=symbolon:${STAGE}/key\n").unwrap();
    fs::write(world.path(".env.local"), "STAGE=local\n").unwrap();
    // The refusal of a reference that nobody has confirmed names its path.
    for (run, path) in [
        (RUN.to_owned(), "KEY=prod/key"),
        (format!("STAGE=staging {RUN}"), "KEY=staging/key"),
        (format!("{RUN} --env-file .env.local"), "KEY=local/key"),
    ] {
        world.expect_output(2, &format!("{run} -- true"), path);
    }
    fs::write(world.path(".env"), "A=symbolon:prod/a\nKEY=${KEY:-symbolon:prod/key}\n").unwrap();
    world.expect_output(1, &format!("{RUN} -- true"), "KEY has a reference as its default");
}
