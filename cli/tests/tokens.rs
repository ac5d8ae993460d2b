//! Tests `symbolon token`, `allow --token` and `run --token` against real nodes.

use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use jsonwebtoken::jwk::JwkSet;
use jsonwebtoken::{Algorithm, DecodingKey, Validation};
use serde_json::Value;
use symbolon_devcluster::limits::READY_TIMEOUT;
use symbolon_fault_injection::{ClockShim, DiskFault, DiskShim};

use crate::leases::ChildGuard;
use crate::live::eventually;
use crate::on_a_cluster::{World, text};

const ISSUER: &str = "https://id.acme.example";

impl World {
    /// Starts a cluster in which the agent in the file `bot` may get tokens for the audience `crm`.
    pub(crate) async fn with_tokens() -> Self {
        let world = Self::with_a_bot().await;
        world.set_up_tokens();
        world
    }

    fn set_up_tokens(&self) {
        self.expect_exit(
            0,
            &format!("symbolon token setup {ISSUER}; symbolon token publish site"),
        );
        self.expect_exit(
            0,
            "symbolon token add crm; symbolon allow billing-bot --token crm --expires 1d",
        );
    }

    /// Verifies `token` for the audience `crm` with the keys in `site/jwks.json`, and returns its claims.
    pub(crate) fn verify(&self, token: &str) -> Result<Value, String> {
        let keys: JwkSet = serde_json::from_slice(&fs::read(self.path("site/jwks.json")).unwrap()).unwrap();
        let key_id = jsonwebtoken::decode_header(token)
            .map_err(|error| format!("{error}: {token}"))?
            .kid;
        let key = keys.find(&key_id.unwrap()).ok_or("unknown key")?;
        let mut validation = Validation::new(Algorithm::RS256);
        validation.set_issuer(&[ISSUER]);
        validation.set_audience(&[format!("{ISSUER}/crm")]);
        let decoded = jsonwebtoken::decode(token, &DecodingKey::from_jwk(key).unwrap(), &validation);
        decoded.map(|token| token.claims).map_err(|error| error.to_string())
    }

    fn bot_token(&self) -> String {
        self.expect_exit(0, "symbolon --identity bot token get crm")
    }

    /// Starts `run --token` with a program that prints the path of its token, and then waits. Messages go to `run.log`.
    fn start_token_holder(&self, configure: impl FnOnce(&mut Command) -> &mut Command) -> ChildGuard {
        let arguments = ["run", "--token", "JWT=crm", "--", "sh", "-c", "echo $JWT; exec cat"];
        let mut command = self.command(&self.path("bot"), &arguments);
        let log = File::create(self.path("run.log")).unwrap();
        command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(log);
        ChildGuard(configure(&mut command).spawn().unwrap())
    }

    /// Waits until the two nodes other than `absent` sign a valid token, and a certificate.
    async fn assert_signs_without(&self, absent: u16) {
        let get = || self.line("symbolon --identity bot token get crm").output().unwrap();
        let description = format!("a token without node {absent}");
        eventually(&description, async || self.verify(&text(&get().stdout)).is_ok()).await;
        let certify = || {
            self.line("symbolon --identity bot run --cert -- true")
                .output()
                .unwrap()
        };
        let description = format!("a certificate without node {absent}");
        eventually(&description, async || certify().status.success()).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn the_page_about_tokens_works_as_printed() {
    let world = World::with_a_bot().await;
    let page = include_str!("../../docs/tokens.md");
    let blocks = page
        .split("```sh\n")
        .skip(1)
        .map(|block| block.split("```").next().unwrap());
    // With an audience on AWS, a switch of keys would fetch them from the page's invented host.
    let (aws_blocks, other_blocks): (Vec<&str>, Vec<&str>) = blocks.partition(|block| block.contains("--aws"));
    let output: String = other_blocks.iter().map(|block| world.expect_exit(0, block)).collect();
    assert!(output.contains("***") && !output.contains("eyJ"), "{output}");
    assert!(output.contains("retired") && output.contains("signing"), "{output}");

    let old_token = fs::read_to_string(world.path("crm.jwt")).unwrap();
    let new_token = world.bot_token();
    assert_ne!(
        old_token.split('.').next(),
        new_token.split('.').next(),
        "the key has changed"
    );
    for token in [&old_token, &new_token] {
        let claims = world.verify(token).unwrap();
        assert!(claims["sub"].as_str().unwrap().ends_with("/billing-bot"), "{claims}");
        assert_eq!(claims["exp"].as_u64().unwrap() - claims["iat"].as_u64().unwrap(), 900);
    }
    world.expect_output(0, "symbolon access --path tokens/crm --action issue", "billing-bot");
    world.expect_output(0, "symbolon audit search tokens --action issue", "billing-bot");
    world.expect_output(0, "symbolon audit search --action setSigningKeys", "signs with");
    world.expect_output(4, "symbolon token get crm", "symbolon allow WHO --token");

    world.expect_output(
        0,
        "symbolon token rekey --leaked; symbolon token publish site --also site/jwks.json",
        "no longer published",
    );
    assert_eq!(world.verify(&new_token), Err("unknown key".to_owned()));
    world.verify(&world.bot_token()).unwrap();

    world.expect_output(0, aws_blocks[0], "must trust the subject spiffe://");
    world.expect_output(8, "symbolon token add reports --for 30m --replace", "repeat --aws arn:");
    fs::create_dir(world.path(".aws")).unwrap();
    fs::write(world.path(".aws/config"), "[default]\nregion=eu-west-1\nrole_arn=old\n").unwrap();
    let line = "AWS_ACCESS_KEY_ID=old AMAZON_ACCESS_KEY_ID=old AMAZON_SECRET_ACCESS_KEY=old AMAZON_SESSION_TOKEN=old \
                symbolon --identity bot run --token reports -- sh -c 'env; cat $AWS_CONFIG_FILE'";
    let environment = world.expect_exit(0, line);
    assert!(
        environment.contains("AWS_ROLE_SESSION_NAME=billing-bot\n") && environment.contains("region=eu-west-1"),
        "{environment}"
    );
    assert!(
        environment.contains("does not get")
            && environment.contains("AWS_ACCESS_KEY_ID")
            && !environment.contains("=old"),
        "{environment}"
    );
    // A hidden file is not copied.
    world.expect_exit(
        0,
        "symbolon --identity bot run --token reports --hide .aws -- sh -c '! grep region $AWS_CONFIG_FILE'",
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn mistakes_with_tokens_are_explained_and_change_nothing() {
    let world = World::with_a_bot().await;
    world.expect_output(7, "symbolon token add crm", "symbolon token setup");
    world.expect_output(2, "symbolon token setup id.acme.example", "must begin with https://");
    world.expect_output(
        2,
        "symbolon token setup https://id.acme.example/",
        "must not end with /",
    );
    world.expect_output(0, "symbolon token keys", "no keys");

    world.expect_exit(
        0,
        "symbolon token setup https://typo.acme.example; symbolon token publish old",
    );
    world.set_up_tokens();
    let before = world.expect_exit(0, "symbolon token list; symbolon token keys; cat old/jwks.json");
    fs::write(
        world.path("private.json"),
        r#"{"keys":[{"kty":"RSA","n":"AQAB","e":"AQAB","d":"AQAB"}]}"#,
    )
    .unwrap();
    world.put("prod/key", b"value");
    world.expect_exit(
        0,
        "echo A=prod/key > keys.env; symbolon allow billing-bot --read prod/key --expires 1d",
    );
    for (code, line, expected) in [
        (8, "token setup https://other.example", "the audiences trust the issuer"),
        (1, "token publish old", "belongs to the issuer https://typo"),
        (
            1,
            "token publish site --also private.json",
            "not a set of public RSA keys",
        ),
        (2, "token add Sales", "lower-case"),
        (2, "token add sales --for 2h", "15 to 60 minutes"),
        (2, "token add sales --aud symbolon:x", "must not begin with"),
        (2, "token add sales --aws sales", "arn:aws:iam::"),
        (
            8,
            "token add sales --aud https://id.acme.example/crm",
            "'crm' already has the aud",
        ),
        (8, "token add crm --for 1h", "--replace"),
        (7, "token remove sales", "the audiences are crm"),
        (
            7,
            "allow billing-bot --token sales --expires 1d",
            "the audiences are crm",
        ),
        (2, "--identity bot run --token crm -- true", "--token TOKEN_FILE=crm"),
        (
            2,
            "--identity bot run --token A=crm --token A=crm -- true",
            "would both set A",
        ),
        (
            2,
            "--identity bot run --token A=crm --hide /dev/shm -- true",
            "would hide the command's own secrets",
        ),
        (
            0,
            "--identity bot run --token A=crm --token B=crm --env-file keys.env -- sh -c 'test $A = $B'",
            "--token sets A, so its value from --env-file",
        ),
        (4, "--identity bot token list", "may not"),
    ] {
        world.expect_output(code, &format!("symbolon {line}"), expected);
    }
    assert_eq!(
        world.expect_exit(0, "symbolon token list; symbolon token keys; cat old/jwks.json"),
        before
    );

    world.expect_exit(0, "symbolon token rekey");
    world.expect_output(8, "symbolon token rekey", "verifiers may not know the new key");
    world.expect_exit(0, "symbolon token remove crm");
    world.expect_output(7, "symbolon --identity bot token get crm", "there is no audience 'crm'");
}

#[tokio::test(flavor = "multi_thread")]
async fn saved_commands_print_their_next_steps_and_do_not_switch_to_a_key_that_is_not_hosted() {
    let world = World::with_a_bot().await;
    // Nothing answers at this address, because the listener accepts no connection.
    let host = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let save = |arguments: &str| world.expect_exit(0, &format!("symbolon token {arguments} --save change --force"));
    let submit = "symbolon command submit change";
    save(&format!("setup http://{}", host.local_addr().unwrap()));
    world.expect_output(0, "symbolon command show change", "destroys any other published key");
    world.expect_output(0, submit, "symbolon token publish");

    world.expect_exit(0, "symbolon token rekey; symbolon token rekey --now --save switch");
    save("add reports --aws arn:aws:iam::123456789012:role/reports");
    world.expect_output(0, submit, "aws iam create-role");
    world.expect_output(8, "symbolon command submit switch", "would not find the new key");
    world.expect_output(0, "symbolon token keys", "next");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_running_program_has_a_token_only_while_it_is_permitted() {
    let world = World::with_tokens().await;
    let script = "echo $JWT; read line; cat $JWT; echo; exec cat";
    let mut program = world.start(
        &format!("--identity bot run --token JWT=crm -- sh -c '{script}'"),
        "run.log",
    );
    let path = PathBuf::from(program.read_line());
    let first_token = fs::read_to_string(&path).unwrap();
    world.verify(&first_token).unwrap();

    let suspension = world.expect_exit(0, "symbolon agent suspend billing-bot tokens");
    assert!(!suspension.contains("no effect"), "{suspension}");
    world.wait_for_log("run.log", "deleted the token for crm").await;
    assert!(!path.exists());
    world.expect_exit(
        0,
        "symbolon agent change billing-bot --owner new@acme; symbolon agent resume billing-bot",
    );
    world.wait_for_log("run.log", "renewed the token for crm").await;
    let second_token = fs::read_to_string(&path).unwrap();
    assert_eq!(world.verify(&second_token).unwrap()["owner"], "new@acme");

    std::io::Write::write_all(program.0.stdin.as_mut().unwrap(), b"\n").unwrap();
    assert_eq!(program.read_line(), "***", "a renewed token is masked too");

    // A client whose clock is ten minutes off uses the clocks of the nodes.
    let clock = ClockShim::new(&world.path("clock"));
    for offset_ms in [600_000, -600_000] {
        clock.set_offset_ms(offset_ms).unwrap();
        let mut get = world.command(&world.path("bot"), &["token", "get", "crm"]);
        let output = get.envs(clock.variables()).output().unwrap();
        assert!(output.status.success(), "{}", text(&output.stderr));
        world.verify(&text(&output.stdout)).unwrap();
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_running_program_follows_a_change_of_the_key_and_the_removal_of_its_audience() {
    let world = World::with_tokens().await;
    let mut program = world.start_token_holder(|command| command);
    let path = PathBuf::from(program.read_line());

    world.expect_exit(0, "symbolon token rekey --leaked; symbolon token publish site");
    let is_valid = async || world.verify(&fs::read_to_string(&path).unwrap()).is_ok();
    eventually("the new key has signed the token", is_valid).await;
    world.expect_exit(0, "symbolon token remove crm");
    world.wait_for_log("run.log", "deleted the token for crm").await;
    assert!(!path.exists());
}

#[tokio::test(flavor = "multi_thread")]
async fn a_running_program_gets_a_new_token_after_an_outage_longer_than_its_lifetime() {
    const OUTAGE_S: u64 = 2 * 3_600;
    let mut world = World::with_tokens().await;
    let clock = ClockShim::new(&world.path("clock"));
    let mut program = world.start_token_holder(|command| command.envs(clock.variables()));
    let path = program.read_line();
    let expiry_s = |world: &World| world.verify(&fs::read_to_string(&path).unwrap()).unwrap()["exp"].as_u64();
    let first_expiry_s = expiry_s(&world).unwrap();

    world.cluster.stop_all().await.unwrap();
    clock.set_offset_ms(i64::try_from(OUTAGE_S * 1000).unwrap()).unwrap();
    world.wait_for_log("run.log", "cannot renew the token for crm").await;
    for node in [1, 2, 3] {
        world.cluster.start_with(node, clock.variables()).unwrap();
    }
    world.wait_for_log("run.log", "renewed the token for crm").await;
    assert!(expiry_s(&world).unwrap() >= first_expiry_s + OUTAGE_S);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_full_disk_leaves_a_running_program_its_previous_token() {
    let world = World::with_tokens().await;
    let disk = DiskShim::new(Path::new("/dev/shm"), &world.path("journal"));
    // The disk fills up later each time, until the first token still fits.
    let start = |at| {
        let mut program = world.start_token_holder(|command| disk.attach(command, Some(DiskFault::Full { at })));
        let path = program.read_line();
        if path.is_empty() {
            assert_eq!(program.0.wait().unwrap().code(), Some(1));
            let log = fs::read_to_string(world.path("run.log")).unwrap();
            assert!(log.contains("No space left"), "{log}");
        }
        path.starts_with("/dev/shm/").then_some((program, path))
    };
    let (_program, path) = (0..20).find_map(start).unwrap();
    let first_token = fs::read_to_string(&path).unwrap();

    world.expect_exit(0, "symbolon agent change billing-bot --owner new@acme");
    world.wait_for_log("run.log", "No space left").await;
    assert_eq!(fs::read_to_string(&path).unwrap(), first_token);
    world.verify(&first_token).unwrap();

    world.expect_exit(0, "symbolon agent suspend billing-bot");
    world.wait_for_log("run.log", "deleted the token for crm").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_token_waits_for_its_approval_and_expires_with_it() {
    let world = World::with_tokens().await;
    world.expect_exit(
        0,
        "symbolon allow billing-bot --token crm --if-approved-by leads --expires 1d",
    );
    let typing = concat!(
        env!("CARGO_MANIFEST_DIR"),
        "/../testing/third-party/approvals/type 'four secret words here'"
    );
    world.expect_exit(
        0,
        &format!("{typing} symbolon identity new spiffe://acme/person/lead --passphrase --out lead"),
    );
    let registration = "--kind person --group leads --owner lead@acme --purpose approvals --expires 1d";
    world.expect_exit(0, &format!("symbolon agent register lead.pub {registration}"));
    world.expect_output(5, "symbolon --identity bot token get crm", "once 1 person approves");
    let mut waiting = world.start("--identity bot token get crm --wait 10m --purpose refunds", "get.log");
    world.wait_for_log("get.log", "waiting until").await;
    let approve = format!("{typing} symbolon --identity lead approve");
    world.expect_output(0, &approve, "issue tokens/crm");
    world.expect_output(4, &format!("{approve} billing-bot tokens/crm"), "add --action issue");
    world.expect_exit(0, &format!("{approve} billing-bot tokens/crm --action issue --for 5m"));
    let claims = world.verify(&waiting.read_line()).unwrap();
    let lifetime_s = claims["exp"].as_u64().unwrap() - claims["iat"].as_u64().unwrap();
    assert!(lifetime_s <= 60 + 305, "{claims}");
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long: make test-restores"]
async fn the_key_survives_a_restore_from_an_older_backup_and_the_replacement_of_the_other_nodes() {
    let mut world = World::with_a_bot().await;
    let node_command = |world: &World, arguments: &str| {
        let (paths, program) = (world.cluster.paths(), world.cluster.binaries().node.display());
        let (token_settings, config) = (paths.softhsm_conf(3), paths.config(3));
        let line = format!(
            "SOFTHSM2_CONF={} {program} {arguments} --config {}",
            token_settings.display(),
            config.display()
        );
        world.expect_exit(0, &line);
    };
    node_command(&world, "backup --to backup.tar");
    world.set_up_tokens();
    world.expect_exit(0, "symbolon ca setup; symbolon allow billing-bot --cert --expires 1d");

    world.cluster.stop(3).await.unwrap();
    fs::remove_dir_all(world.cluster.paths().data(3)).unwrap();
    node_command(&world, "restore --from backup.tar");
    world.cluster.start(3).unwrap();
    world.cluster.wait_ready(READY_TIMEOUT).await.unwrap();

    for (old_node, new_node) in [(1, 4), (2, 5)] {
        world.cluster.destroy_node(old_node).unwrap();
        world.assert_signs_without(old_node).await;
        let entry = world
            .cluster
            .start_joining_node(new_node, &format!("local-{old_node}"))
            .await
            .unwrap();
        let replace = format!("symbolon node replace {old_node} {} --yes", entry.display());
        world.expect_output(0, &replace, "every node has its fragments");
    }
    for absent in [3, 4, 5] {
        world.cluster.pause(absent).unwrap();
        world.assert_signs_without(absent).await;
        world.cluster.resume(absent).unwrap();
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_cluster_signs_nothing_until_its_last_released_node_is_upgraded() {
    let Some(released) = crate::on_a_cluster::released_builds() else {
        return;
    };
    let mut world = World::from_archive(&released.join("data-e9160fae.tar.zst"));
    let old_node = world.released_node(&released, "e9160fae");
    world.cluster.start_build(3, &old_node).unwrap();
    for node in [1, 2] {
        world.cluster.start(node).unwrap();
    }
    world.cluster.wait_ready(READY_TIMEOUT).await.unwrap();
    let setup = format!("symbolon token setup {ISSUER}");
    world.expect_output(0, &format!("! {setup}"), "node 3 runs an earlier build");
    world.expect_output(0, "! symbolon ca setup", "node 3 runs an earlier build");
    let status = world.expect_exit(0, "symbolon status");
    assert!(!status.contains("token"), "{status}");

    world.cluster.stop(3).await.unwrap();
    world.cluster.start(3).unwrap();
    // Log time is as old as the archive. A command that is under way when it jumps to the present expires.
    world.wait_until_log_time_catches_up().await;
    eventually(&setup, async || world.line(&setup).output().unwrap().status.success()).await;
    world.cluster.wait_ready(READY_TIMEOUT).await.unwrap();
    world.expect_exit(0, "symbolon token add crm; symbolon token publish site");
    let old_cli = old_node.with_file_name("symbolon");
    let old_commands = format!(
        "old={}; $old get prod/stripe/key; $old status; $old audit verify",
        old_cli.display()
    );
    world.expect_output(0, &old_commands, "sk_live_456");
}
