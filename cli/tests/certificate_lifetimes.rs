//! Tests how long certificates last, what `status` says about them, and that ordinary operations leave a server its files.

use std::fs;

use nix::sys::signal::Signal;

use crate::on_a_cluster::World;

const CERT: &str = "symbolon --identity bot cert --once";

impl World {
    /// Asserts that the certificate in `directory` lasts about this many minutes.
    #[track_caller]
    fn expect_lifetime(&self, directory: &str, minutes: u64) {
        let lasts = |minutes: u64| format!("openssl x509 -noout -in {directory}/tls.crt -checkend {}", minutes * 60);
        self.expect_exit(0, &lasts(minutes - 10));
        self.expect_exit(1, &lasts(minutes + 1));
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_certificate_without_a_host_lasts_an_hour_unless_its_permit_allows_more() {
    let world = World::with_ca().await;
    let status = "symbolon status || true";
    world.expect_output(0, status, "has no valid certificate for db");
    world.expect_exit(
        0,
        &format!("{CERT} --to client; {CERT} --to server --host db; {CERT} --to short --host db --for 2h"),
    );
    world.expect_lifetime("client", 60);
    world.expect_lifetime("server", 30 * 24 * 60);
    world.expect_lifetime("short", 120);
    assert!(!world.expect_exit(0, status).contains("certificate"));

    // An approval for one host is not needed for another.
    world.expect_exit(
        0,
        "symbolon allow billing-bot --host admin --if-approved-by leads --expires 1d",
    );
    world.expect_exit(0, &format!("{CERT} --to again --host db"));
    world.expect_output(5, &format!("{CERT} --to second --host admin"), "person approves");

    world.expect_exit(
        0,
        &format!("symbolon allow billing-bot --cert --for 1d --expires 30d; {CERT} --to timer"),
    );
    world.expect_lifetime("timer", 24 * 60);
    let unlimited = r#"permit(principal, action == Action::"issue", resource == Secret::"certs/own");"#;
    fs::write(world.path("policies/older.cedar"), unlimited).unwrap();
    world.expect_exit(0, &format!("symbolon policy apply policies; {CERT} --to older"));
    world.expect_lifetime("older", 30 * 24 * 60);
    world.expect_output(0, status, "older.cedar:1; repeat");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_server_keeps_its_files_across_a_new_identity_a_deleted_directory_and_a_new_ca_key() {
    let world = World::with_ca().await;
    let mut service = world.start_as_bot(&["cert", "--to", "tls", "--host", "db"], "cert.log", |command| command);
    assert!(service.read_line().starts_with("certificate "));
    // From now on, it cannot write to its standard output.
    drop(service.0.stdout.take());
    let verify = "openssl verify -crl_check_all -CAfile tls/ca.crt -CRLfile tls/ca.crl tls/tls.crt";

    world.expect_exit(
        0,
        "cp tls/tls.key old.key; show() { symbolon --identity bot identity show --field $1; }
        symbolon identity new $(show name) --principal $(show principal) --out next
        symbolon agent rekey billing-bot next.pub; mv next bot",
    );
    world.wait_for_log("cert.log", "now uses the new key").await;
    world.wait_for_output("cmp tls/tls.key old.key", "differ").await;
    world.wait_for_output(verify, "tls.crt: OK").await;

    world.expect_exit(0, "mv tls moved");
    service.signal(Signal::SIGHUP);
    world.wait_for_output(verify, "tls.crt: OK").await;

    // Vault and keytool read only the first entry of a file.
    world.expect_exit(
        0,
        "symbolon ca rekey; symbolon ca rekey --now; symbolon --identity bot cert --once --to new",
    );
    let with_first = "openssl x509 -in tls/ca.crt >first.crt; openssl crl -in tls/ca.crl >first.crl
        openssl verify -crl_check -CAfile first.crt -CRLfile first.crl new/tls.crt";
    world.wait_for_output(with_first, "tls.crt: OK").await;
    let each_list = "for list in tls/current/ca-*.crl; do openssl crl -noout -in $list -CAfile ${list%l}t; done";
    assert_eq!(world.expect_exit(0, each_list).matches("verify OK").count(), 2);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_directory_that_cannot_be_written_uses_up_no_certificate() {
    let world = World::with_ca().await;
    let script = format!(
        "mkdir disk; mount -t tmpfs -o size=64k tmpfs disk; ! cat /dev/zero >disk/filler; {CERT} --to disk/tls"
    );
    fs::write(world.path("script"), script).unwrap();
    world.expect_output(1, "unshare --map-root-user --mount bash -eu script", "No space left");
    assert!(!world.expect_exit(0, "symbolon cert list").contains("billing-bot"));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_limit_or_a_suspension_without_effect_and_an_expiring_permission_are_named() {
    let world = World::with_ca().await;
    let allow = "symbolon allow billing-bot --host db --host www";
    world.expect_output(
        0,
        &format!("{allow} --for 1h --expires 5d"),
        "allows longer certificates for certs/hosts/db",
    );
    world.expect_exit(0, &format!("{CERT} --to server --host db --host www"));
    let status = world.expect_exit(0, "symbolon status || true");
    assert!(
        status.contains(" for www expires at") && !status.contains(" for db expires at"),
        "{status}"
    );
    world.expect_output(
        0,
        "symbolon allow billing-bot --host www --expires 5d",
        "this policy lifts that",
    );
    let suspend = "symbolon agent suspend billing-bot certs/hosts";
    world.expect_output(0, &format!("{suspend}/wwww"), "check its spelling");
    assert!(!world.expect_exit(0, &format!("{suspend}/www")).contains("spelling"));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_damaged_revocation_list_is_fetched_again() {
    let world = World::with_ca().await;
    let cert = format!("{CERT} --to server --host db");
    world.expect_exit(
        0,
        &format!("{cert}; : >server/ca.crl; {cert}; openssl crl -noout -in server/ca.crl"),
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn status_names_a_server_whose_registration_has_expired() {
    let world = World::with_ca().await;
    world.expect_exit(0, "symbolon agent change billing-bot --expires 5s");
    world
        .wait_for_output("symbolon access billing-bot --action issue", "expired")
        .await;
    world.expect_output(0, "symbolon status || true", "has no valid certificate for db");
}
