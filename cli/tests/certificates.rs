//! Tests `symbolon ca`, `symbolon cert`, `allow --cert` and `run --cert` against real nodes. OpenSSL is the verifier.

use std::fs::{self, File};
use std::path::Path;
use std::process::{Command, Stdio};

use symbolon_fault_injection::ClockShim;

use crate::leases::ChildGuard;
use crate::live::eventually;
use crate::on_a_cluster::{World, text};

const DAY_MS: i64 = 86_400_000;

/// Returns the command that verifies `certificate` with the roots and revocation lists in `directory`.
fn verification(directory: &str, certificate: &str) -> String {
    format!(
        "openssl verify -x509_strict -crl_check_all -no-CApath -no-CAstore -CAfile {directory}/ca.crt \
         -CRLfile {directory}/ca.crl {certificate}"
    )
}

impl World {
    /// Starts a cluster with a CA, in which the agent in the file `bot` may get certificates for the host `db`.
    pub(crate) async fn with_ca() -> Self {
        let world = Self::with_a_bot().await;
        world.expect_exit(0, "symbolon agent change billing-bot --expires 365d");
        world.expect_exit(
            0,
            "symbolon ca setup; symbolon allow billing-bot --host db --expires 365d",
        );
        world
    }

    fn serial_in(&self, directory: &str) -> String {
        self.expect_exit(0, &format!("openssl x509 -noout -serial -in {directory}/tls.crt"))
            .trim()
            .to_owned()
    }

    /// Waits until the shell command `line` prints `expected`.
    pub(crate) async fn wait_for_output(&self, line: &str, expected: &str) {
        let prints_it = async || {
            let output = self.line(line).output().unwrap();
            (text(&output.stdout) + &text(&output.stderr)).contains(expected)
        };
        eventually(&format!("{line} prints {expected}"), prints_it).await;
    }

    /// Starts `symbolon` with the agent's identity. Its messages go to the file `log`.
    pub(crate) fn start_as_bot(
        &self,
        arguments: &[&str],
        log: &str,
        configure: impl FnOnce(&mut Command) -> &mut Command,
    ) -> ChildGuard {
        let mut command = self.command(&self.path("bot"), arguments);
        let log = File::create(self.path(log)).unwrap();
        command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(log);
        ChildGuard(configure(&mut command).spawn().unwrap())
    }

    /// Starts `run --cert` with a program that prints its directory and then waits. Messages go to `run.log`.
    fn start_certificate_holder(&self, configure: impl FnOnce(&mut Command) -> &mut Command) -> ChildGuard {
        let arguments = ["run", "--cert", "--", "sh", "-c", "echo $SYMBOLON_CERT_DIR; exec cat"];
        self.start_as_bot(&arguments, "run.log", configure)
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn the_page_about_certificates_works_as_printed() {
    let world = World::with_a_bot().await;
    let page = include_str!("../../docs/certificates.md");
    let blocks = page
        .split("```sh\n")
        .skip(1)
        .map(|block| block.split("```").next().unwrap());
    let domain = world.expect_exit(0, "symbolon agent list -o json | grep -o 'spiffe://[^/]*/' | head -1");
    let output: String = blocks
        .map(|block| world.expect_exit(0, &block.replace("spiffe://acme/", domain.trim())))
        .collect();
    for expected in ["URI:spiffe://", "tls.crt: OK", "retired", "signing", "valid"] {
        assert!(output.contains(expected), "{expected} is not in {output}");
    }
    world.expect_output(0, "symbolon audit search certs/hosts/db.acme.example", "db-1");
    world.expect_output(0, "symbolon audit search --action setCaKeys", "signs with");
    world.expect_output(0, "symbolon access --path certs/own --action issue", "billing-bot");

    // The old key's certificate stays valid beside the new root, and only for its host.
    let server = "symbolon --identity db-1 cert --to tls --host db.acme.example --once";
    let old_serial = world.serial_in("tls");
    world.expect_exit(0, server);
    assert_eq!(world.serial_in("tls"), old_serial);
    assert_eq!(
        world.expect_exit(0, "grep -c BEGIN tls/ca.crt; grep -c BEGIN tls/ca.crl"),
        "2\n2\n"
    );
    world.expect_exit(
        0,
        &verification("tls", "-purpose sslserver -verify_hostname db.acme.example tls/tls.crt"),
    );
    world.expect_output(
        2,
        &verification("tls", "-verify_hostname db-1 tls/tls.crt"),
        "hostname mismatch",
    );

    world.expect_exit(
        0,
        &format!("cp tls/tls.crt old.crt; symbolon ca rekey --leaked; {server}"),
    );
    world.expect_exit(0, &verification("tls", "tls/tls.crt"));
    world.expect_output(2, &verification("tls", "old.crt"), "unable to get local issuer");
    world.expect_output(0, "symbolon cert list", "key destroyed");
}

#[tokio::test(flavor = "multi_thread")]
async fn mistakes_with_certificates_are_explained_and_change_nothing() {
    let world = World::with_a_bot().await;
    let bot = "symbolon --identity bot";
    for line in [
        "symbolon allow billing-bot --cert --expires 1d".to_owned(),
        format!("{bot} cert --to tls"),
        format!("{bot} run --cert -- true"),
    ] {
        world.expect_output(7, &line, "symbolon ca setup");
    }
    world.expect_output(2, "symbolon run --cert mutual -- true", "write --cert=mutual");
    world.expect_output(2, "symbolon ca setup akme", "the trust domains in use are");
    world.expect_output(2, "symbolon ca setup spiffe://acme", "a trust domain has");
    world.expect_output(2, "symbolon ca setup --for 90d", "from 1 minute to 30 days");
    world.expect_output(0, "symbolon ca keys", "there is no CA");

    let for_tokens = r#"permit(principal in Group::"other", action == Action::"issue", resource);"#;
    fs::write(world.path("policies/tokens.cedar"), for_tokens).unwrap();
    world.expect_output(
        0,
        "symbolon policy apply policies; symbolon ca setup",
        "certificates for any host",
    );
    world.expect_output(8, "symbolon ca setup", "already has a CA");
    world.expect_output(0, "symbolon ca setup --for 1h", "last at most 1h");
    world.expect_output(4, &format!("{bot} cert --to tls"), "symbolon allow WHO --cert");
    world.expect_exit(0, "symbolon allow billing-bot --host db --expires 1d");
    for (host, reason) in [
        ("'*.acme.example'", "wildcards"),
        ("db:5432", "no port"),
        ("bücher", "ASCII"),
    ] {
        world.expect_output(
            2,
            &format!("symbolon allow billing-bot --host {host} --expires 1d"),
            reason,
        );
        world.expect_output(2, &format!("{bot} cert --to tls --host {host}"), reason);
    }
    world.expect_output(2, &format!("{bot} cert --to tls --owner nobody-at-all"), "no such user");

    // A misspelled host leaves the working certificate alone.
    world.expect_exit(0, &format!("{bot} cert --to tls --host DB. --once"));
    world.expect_output(4, &format!("{bot} cert --to tls --host bd --once"), "certs/hosts/bd");
    world.expect_exit(0, &format!("{bot} cert --to tls --host db --once"));
    assert_eq!(world.expect_exit(0, "symbolon cert list | grep -c spiffe"), "1\n");

    world.expect_exit(0, "mkdir theirs; echo theirs | tee theirs/tls.key theirs/ca.crt");
    world.expect_output(8, &format!("{bot} cert --to theirs --once"), "did not write it");
    world.expect_output(8, "symbolon ca publish theirs", "other contents");
    world.expect_exit(
        0,
        "symbolon ca publish trust; symbolon ca publish trust; cmp trust/ca.crt tls/ca.crt",
    );
    world.expect_output(7, "symbolon cert revoke 12345678", "no unexpired certificate");
    world.expect_output(8, "symbolon ca rekey; symbolon ca rekey", "add --now");

    // Damaged files are replaced.
    world.expect_exit(0, &format!("echo >tls/tls.crt; {bot} cert --to tls --host db --once"));
    world.expect_exit(0, &format!("rm tls/ca.crl; {bot} cert --to tls --host db --once"));
    world.expect_exit(0, &verification("tls", "tls/tls.crt"));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_programs_key_is_masked_and_the_serial_of_a_report_can_be_revoked() {
    let world = World::with_ca().await;
    world.expect_exit(0, "symbolon allow billing-bot --cert --expires 1d");
    let line = "symbolon --identity bot run --cert -- sh -c 'cd $SYMBOLON_CERT_DIR; cat tls.key tls.crt'";
    let output = world.expect_exit(0, line);
    assert!(output.contains("-----BEGIN PRIVATE KEY-----\n***\n***\n"), "{output}");
    // The key's last line is public, and can be a part of the certificate.
    assert_eq!(output.matches("***").count(), 2, "{output}");
    world.expect_exit(0, &format!("{line} >run.pem; ! openssl pkey -in run.pem -noout"));
    world.expect_exit(
        0,
        "symbolon cert revoke $(openssl x509 -in run.pem -noout -serial | sed s/serial=/0x/)",
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn a_running_program_has_a_valid_certificate_only_while_it_is_permitted() {
    let world = World::with_ca().await;
    let mut program = world.start_certificate_holder(|command| command);
    let directory = program.read_line();
    // The operator's own files stand for those of a server.
    world.expect_exit(0, "symbolon allow op-1 --cert --expires 1d");
    let verify_copy = format!(
        "symbolon cert --to server --once; {}",
        verification("server", "copy.crt")
    );
    let take_copy = || world.expect_exit(0, &format!("cp {directory}/tls.crt copy.crt; {verify_copy}"));

    take_copy();
    world.expect_exit(0, "! openssl x509 -in copy.crt -checkend 3601");
    let suspension = world.expect_exit(0, "symbolon agent suspend billing-bot certs");
    assert!(!suspension.contains("no effect"), "{suspension}");
    world.expect_output(2, &verify_copy, "certificate revoked");
    world.wait_for_log("run.log", "was denied the certificate").await;
    assert!(!Path::new(&directory).join("tls.key").exists());
    world.expect_exit(0, "symbolon agent resume billing-bot");
    world.wait_for_log("run.log", "updated the certificate again").await;

    take_copy();
    let serial = world.serial_in(&directory);
    let key = fs::read(format!("{directory}/tls.key")).unwrap();
    world.expect_exit(0, &format!("symbolon cert revoke {serial}"));
    world.expect_output(2, &verify_copy, "certificate revoked");
    world
        .wait_for_output("symbolon audit search --action revokeCertificate", "billing-bot")
        .await;
    eventually("a new certificate", async || world.serial_in(&directory) != serial).await;
    assert_ne!(fs::read(format!("{directory}/tls.key")).unwrap(), key);

    // After a whole suspension, the nodes do not even tell the time.
    let has_key = || Path::new(&directory).join("tls.key").exists();
    world.expect_exit(0, "symbolon agent suspend billing-bot");
    eventually("the key is deleted", async || !has_key()).await;
    world.expect_exit(0, "symbolon agent resume billing-bot");
    eventually("a key after the suspension", async || has_key()).await;

    // No node revokes anything when a policy is removed, so `run` does.
    take_copy();
    world.expect_exit(0, "rm policies/billing-bot-*; symbolon policy apply policies");
    world.wait_for_output(&verify_copy, "certificate revoked").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_failed_reload_is_repeated_and_the_old_certificate_is_revoked_an_hour_after_it() {
    let mut world = World::with_ca().await;
    let options = "--identity bot cert --to tls --host db --reload 'test -e ready && echo >>reloads'";
    world.expect_output(1, &format!("symbolon {options} --once"), "reload command failed");
    world.expect_exit(
        0,
        &format!("touch ready; symbolon {options} --once; symbolon {options} --once; rm ready"),
    );
    assert_eq!(fs::read_to_string(world.path("reloads")).unwrap(), "\n");
    world.expect_exit(0, "cp tls/tls.crt old.crt; cp tls/tls.key old.key");

    let clock = ClockShim::new(&world.path("clock"));
    world.jump_to(&clock, 25 * DAY_MS).await;
    let arguments = ["cert", "--to", "tls", "--host", "db", "--reload", "test -e ready"];
    let _service = world.start_as_bot(&arguments, "cert.log", |command| command.envs(clock.variables()));
    world.wait_for_log("cert.log", "reload command failed").await;
    // If the nodes were not ready for the renewal, that reload was only for new revocation lists.
    world.wait_for_output("cmp tls/tls.key old.key", "differ").await;
    world.expect_output(1, &format!("symbolon {options}"), "another symbolon cert");
    let list = |world: &World| {
        text(
            &world
                .line("symbolon cert list")
                .envs(clock.variables())
                .output()
                .unwrap()
                .stdout,
        )
    };
    assert_eq!(list(&world).matches("valid").count(), 2);

    world.expect_exit(0, "touch ready");
    world.wait_for_log("cert.log", "has loaded its files").await;
    assert_eq!(list(&world).matches("valid").count(), 2);
    world.jump_to(&clock, 25 * DAY_MS + 3_700_000).await;
    eventually("the old certificate is revoked", async || {
        list(&world).contains("revoked")
    })
    .await;
    assert_eq!(list(&world).matches("valid").count(), 1);
}

impl World {
    /// Restarts all nodes with clocks that are `offset_ms` ahead.
    async fn jump_to(&mut self, clock: &ClockShim, offset_ms: i64) {
        self.cluster.stop_all().await.unwrap();
        clock.set_offset_ms(offset_ms).unwrap();
        for node in [1, 2, 3] {
            self.cluster.start_with(node, clock.variables()).unwrap();
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn certificates_recover_from_wrong_clocks_and_from_an_outage_longer_than_their_lifetime() {
    let mut world = World::with_ca().await;
    let clock = ClockShim::new(&world.path("clock"));
    for (directory, offset_ms) in [("ahead", 600_000), ("behind", -600_000)] {
        clock.set_offset_ms(offset_ms).unwrap();
        let mut command = world.command(&world.path("bot"), &["cert", "--once", "--to", directory]);
        let output = command.envs(clock.variables()).output().unwrap();
        assert!(output.status.success(), "{}", text(&output.stderr));
        world.expect_exit(0, &verification(directory, &format!("{directory}/tls.crt")));
    }

    clock.set_offset_ms(0).unwrap();
    let mut program = world.start_certificate_holder(|command| command.envs(clock.variables()));
    let directory = program.read_line();
    let arguments = ["cert", "--to", "tls", "--host", "db"];
    let mut service = world.start_as_bot(&arguments, "cert.log", |command| command.envs(clock.variables()));
    assert!(service.read_line().starts_with("certificate "));

    // For the two clients, this is also what a suspended laptop looks like: only the wall clock has advanced.
    world.jump_to(&clock, 40 * DAY_MS).await;
    for directory in ["tls", &directory] {
        let certificate = format!("-attime $(date -d '40 days' +%s) {directory}/tls.crt");
        world
            .wait_for_output(&verification(directory, &certificate), "tls.crt: OK")
            .await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_full_disk_leaves_a_server_its_previous_files() {
    let world = World::with_ca().await;
    let verify = verification("disk/tls", "disk/tls/tls.crt");
    let script = format!(
        "mkdir disk; mount -t tmpfs -o size=256k tmpfs disk
        update() {{ symbolon --identity bot cert --once --to disk/tls; }}
        update; symbolon ca rekey
        ! cat /dev/zero >disk/filler 2>/dev/null
        # Each attempt has room for one more file.
        until update; do {verify}; truncate -s -4096 disk/filler; done
        {verify}; echo lists: $(grep -c BEGIN disk/tls/ca.crl)"
    );
    fs::write(world.path("script"), script).unwrap();
    let output = world.expect_exit(0, "unshare --map-root-user --mount bash -eu script");
    assert!(output.matches("No space left").count() >= 5, "{output}");
    assert!(output.contains("lists: 2"), "{output}");
}
