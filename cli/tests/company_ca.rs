//! Tests `symbolon ca csr` and `ca chain` against real nodes. OpenSSL plays the company's CA, and the verifier.

use crate::on_a_cluster::World;

/// Returns the commands in the manual with which the company's CA signs `symbolon.csr`.
fn documented_signing_command() -> String {
    let page = include_str!("../../docs/certificates.md");
    let constraints = page.lines().find(|line| line.starts_with("nameConstraints=")).unwrap();
    let (_, rest) = page.split_once("$ openssl x509 -req").unwrap();
    let options = rest.split("\n$ ").next().unwrap();
    format!("echo '{constraints}' > company.ext; openssl x509 -req{options}")
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long: make test-long"]
async fn a_verifier_that_trusts_only_the_companys_ca_accepts_certificates_across_a_change_of_key() {
    let world = World::with_a_bot().await;
    world.expect_exit(
        0,
        "symbolon ca setup
        symbolon allow billing-bot --host db.acme.example --expires 1d
        symbolon allow billing-bot --host bank.example --expires 1d
        openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -noenc -subj /CN=Acme -days 400 \\
            -addext keyUsage=keyCertSign,cRLSign -keyout company.key -out company.crt
        symbolon ca csr > symbolon.csr; openssl req -verify -noout -in symbolon.csr",
    );
    let sign = documented_signing_command();
    let variant = |old: &str, new: &str| {
        assert!(sign.contains(old), "{sign}");
        format!("{}; symbolon ca chain symbolon.crt", sign.replace(old, new))
    };
    world.expect_exit(0, "symbolon ca publish own; : > empty");
    for (line, expected) in [
        (variant("-days 365", "-days 365 -subj /CN=Other"), "another subject"),
        (variant("-copy_extensions copy", ""), "key identifier"),
        (
            variant(",permitted;DNS:none.invalid", ""),
            "must permit the DNS name none.invalid",
        ),
        (
            variant(
                "permitted;DNS:none.invalid",
                "permitted;DNS:invalid,excluded;DNS:None.Invalid",
            ),
            "must permit the DNS name none.invalid",
        ),
        (
            variant("Constraints=", "Constraints=permitted;URI:.local,"),
            "must permit the URI host local",
        ),
        (
            variant("::/::'", "::/::\n1.2.3.4=critical,ASN1:NULL'"),
            "marks the extension 1.2.3.4 as critical",
        ),
        (variant("-days 365", "-days 365 -sha1"), "SHA-1"),
        (
            variant("::/::'", "::/::,permitted;dirName:subject\n[subject]\nO=Acme'"),
            "must permit the directory name O=local",
        ),
        (
            format!("{sign}; cat symbolon.crt own/ca.crt > two; symbolon ca chain two"),
            "not signed by the next",
        ),
        (
            "cat symbolon.crt company.key > two; symbolon ca chain two".to_owned(),
            "PRIVATE KEY block",
        ),
        ("symbolon ca chain company.crt".to_owned(), "not for a current key"),
        ("symbolon ca chain own/ca.crt".to_owned(), "the cluster's own root"),
        ("symbolon ca chain empty".to_owned(), "no certificate"),
    ] {
        world.expect_output(2, &line, expected);
    }

    for (line, expected) in [
        (variant("Constraints=", "Constraints=critical,"), "Mbed TLS"),
        (
            variant("Constraints=", "Constraints=permitted;URI:local,"),
            "rustls will reject this chain",
        ),
        (
            variant("::/::'", "::/::\nextendedKeyUsage=serverAuth'"),
            "lacks the extended key usage clientAuth",
        ),
    ] {
        world.expect_output(0, &line, expected);
    }
    let documented = world.expect_exit(0, &format!("{sign}; symbolon ca chain symbolon.crt"));
    assert!(!documented.contains("warning"), "{documented}");
    world.expect_output(
        0,
        "symbolon allow billing-bot --host bank.example --expires 1d",
        "do not permit bank.example",
    );
    world.expect_exit(0, "symbolon ca chain --remove");

    let get = |host: &str| format!("symbolon --identity bot cert --once --to {host} --host {host}");
    let verify = |roots: &str, directory: &str| {
        format!("openssl verify -x509_strict -CAfile {roots} -untrusted {directory}/tls.crt {directory}/tls.crt")
    };
    let check_server = |roots: &str| format!("{}; {}", get("db.acme.example"), verify(roots, "db.acme.example"));
    world.expect_output(2, &check_server("company.crt"), "unable to get local issuer");
    world.expect_output(
        0,
        "cat symbolon.crt company.crt > full; symbolon ca chain full",
        "is left out",
    );
    world.expect_exit(0, &check_server("company.crt"));
    world.expect_exit(0, &check_server("own/ca.crt"));
    let check_program = format!(
        "symbolon --identity bot run --cert -- sh -c '{}'",
        verify("company.crt", "$SYMBOLON_CERT_DIR")
    );
    world.expect_exit(0, &check_program);
    let outside = format!("{}; {}", get("bank.example"), verify("company.crt", "bank.example"));
    world.expect_output(2, &outside, "permitted subtree violation");
    world.expect_output(0, "symbolon ca chain full", "do not permit bank.example");

    // The company's CA has a new key, and verifiers still have the root of its old one.
    world.expect_exit(
        0,
        &format!(
            "mv company.crt old.crt; mv company.key old.key
            openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -noenc -subj /CN=Acme -days 400 \\
                -addext keyUsage=keyCertSign,cRLSign -CA old.crt -CAkey old.key -keyout company.key -out company.crt
            {sign}; cat symbolon.crt company.crt > full; symbolon ca chain full; mv company.crt new.crt
            {}; mv old.crt company.crt; mv old.key company.key",
            check_server("old.crt")
        ),
    );

    world.expect_output(0, "symbolon ca rekey", "symbolon ca csr");
    world.expect_output(8, "symbolon ca rekey --now", "would reject");
    let short_lived = sign.replace("-days 365", "-days 30 -outform DER");
    world.expect_exit(
        0,
        &format!("symbolon ca csr > symbolon.csr; {short_lived}; symbolon ca chain symbolon.crt"),
    );
    world.expect_exit(0, &format!("symbolon ca rekey --now; {check_program}"));
    world.expect_output(0, "symbolon status || true", "the chain of the CA's key");
    world.expect_exit(2, &format!("symbolon ca chain --remove; {check_program}"));
    // The server's certificate was from the retired key, which still has its chain.
    world.expect_exit(2, &check_server("company.crt"));

    // It also leaves a key whose chain would end before its certificate.
    let certify = |days: &str| {
        let sign = sign.replace("-days 365", days);
        format!("symbolon ca csr > symbolon.csr; {sign}; symbolon ca chain symbolon.crt")
    };
    world.expect_exit(
        0,
        "symbolon agent change billing-bot --expires 90d; rm -r db.acme.example",
    );
    world.expect_exit(0, &format!("{}; {}", certify("-days 2"), check_server("company.crt")));
    world.expect_exit(
        0,
        &format!("symbolon ca rekey; {}; symbolon ca rekey --now", certify("-days 365")),
    );
    world.expect_exit(
        0,
        &format!(
            "{} && {}",
            get("db.acme.example"),
            verify("company.crt -attime $(date +%s -d 3days)", "db.acme.example")
        ),
    );
}
