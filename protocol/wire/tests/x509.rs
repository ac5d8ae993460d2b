//! Tests the bytes of certificates and revocation lists, which every build must produce identically, and the rules for
//! hosts.

use bytes::Bytes;
use symbolon_crypto::secret::Secret;
use symbolon_crypto::sign::SigningKey;
use symbolon_wire::certificates::{BadCertificate, check_host, check_hosts};
use symbolon_wire::ids::PrincipalId;
use symbolon_wire::v1;
use symbolon_wire::x509::{Issuer, Profile, Revocation, assemble, is_listed};
use x509_parser::extensions::GeneralName;
use x509_parser::{parse_x509_certificate, parse_x509_crl};

const START_S: u64 = 1_800_000_000;
const MODULUS: [u8; 384] = [0xab; 384];

fn root() -> v1::RootCertificate {
    v1::RootCertificate {
        trust_domain: "acme".to_owned(),
        start_s: START_S,
        ..v1::RootCertificate::default()
    }
}

fn issuer(root: &v1::RootCertificate) -> Issuer<'_> {
    Issuer {
        modulus: &MODULUS,
        root,
    }
}

fn proposal(hosts: &[&str]) -> v1::CertificateProposal {
    let key = SigningKey::from_scalar(&Secret::fill(|bytes| bytes.fill(1))).unwrap();
    v1::CertificateProposal {
        public_key: Bytes::copy_from_slice(key.verifying_key().spki()),
        hosts: hosts.iter().map(|host| (*host).to_owned()).collect(),
        start_s: START_S,
        end_s: START_S + 86_400,
        key_id: Bytes::from_static(&[2; 32]),
    }
}

fn unsigned_certificate(profile: Profile, subject_path: &str, hosts: &[&str]) -> Vec<u8> {
    let proposal = proposal(hosts);
    let serial = proposal.serial(PrincipalId([3; 16]));
    issuer(&root()).unsigned_certificate(profile, &serial, subject_path, &proposal)
}

/// Returns a sample of each kind of document, as text.
fn documents(profile: Profile) -> String {
    let root = root();
    let issuer = issuer(&root);
    let revocations = [Revocation {
        serial: [0x44; 16],
        time_s: START_S,
    }];
    let documents = [
        ("root", issuer.unsigned_root()),
        ("request", issuer.unsigned_request()),
        (
            "server",
            unsigned_certificate(profile, "agent/db-1", &["10.0.0.5", "db.acme.example"]),
        ),
        ("client", unsigned_certificate(profile, "10.0.0.5", &[])),
        ("empty list", issuer.unsigned_crl(profile, 0, START_S, &[])),
        ("list", issuer.unsigned_crl(profile, 7, START_S + 3_599, &revocations)),
    ];
    documents
        .map(|(name, der)| format!("{name}\n{}", hex::encode(der)))
        .join("\n\n")
}

#[test]
fn the_bytes_of_certificates_and_lists_are_frozen() {
    insta::assert_snapshot!(documents(Profile::First));
}

#[test]
fn the_bytes_of_the_second_profile_are_frozen() {
    insta::assert_snapshot!(documents(Profile::Second));
}

#[test]
fn each_revocation_gives_a_later_list_that_is_valid_already() {
    let root = root();
    let this_update = |revocations: &[Revocation], now_s: u64| {
        let der = assemble(&issuer(&root).unsigned_crl(Profile::Second, 1, now_s, revocations), &[]);
        let (_, list) = parse_x509_crl(&der).unwrap();
        assert!(list.last_update().timestamp() <= (now_s - 1_800).cast_signed());
        let mut entries = list.iter_revoked_certificates();
        assert!(entries.all(|entry| entry.revocation_date <= list.last_update()));
        list.last_update().timestamp()
    };
    let mut revocations = Vec::new();
    let mut previous = this_update(&revocations, START_S);
    // The first revocation is dated before the hour of the first list, and others share a second.
    for time_s in [START_S - 30, START_S, START_S, START_S, START_S + 1, START_S + 3_599] {
        revocations.insert(
            0,
            Revocation {
                serial: [0x44; 16],
                time_s,
            },
        );
        let current = this_update(&revocations, time_s.max(START_S));
        assert!(current > previous, "{time_s}");
        previous = current;
    }
    // Log time is a day ahead.
    this_update(&revocations, START_S - 86_400);
}

#[test]
fn the_third_profile_changes_only_the_name_of_a_host_that_is_not_certified() {
    assert_eq!(documents(Profile::Third), documents(Profile::Second));
    for (hosts, is_same) in [(&["db.acme.example"][..], true), (&[], false)] {
        let [second, third] =
            [Profile::Second, Profile::Third].map(|profile| unsigned_certificate(profile, "db.acme.example", hosts));
        assert_eq!(second == third, is_same);
    }
}

#[test]
fn a_holder_that_is_named_like_a_host_has_no_name_that_passes_for_it() {
    let long_path = format!("agent/{}", "x".repeat(59));
    for (path, hosts, expected_common_name) in [
        ("db.acme.example", &[][..], None),
        ("db.acme.example", &["10.0.0.6"], None),
        ("agent/db.acme.example", &[], Some("agent/db.acme.example")),
        ("10.0.0.5", &[], None),
        ("167772165", &[], None),
        (&long_path, &[], None),
    ] {
        let der = assemble(&unsigned_certificate(Profile::Third, path, hosts), &[]);
        let (_, certificate) = parse_x509_certificate(&der).unwrap();
        let names = &certificate
            .subject_alternative_name()
            .unwrap()
            .unwrap()
            .value
            .general_names;
        assert_eq!(names[0], GeneralName::URI(&format!("spiffe://acme/{path}")));
        assert_eq!(names[1 + hosts.len()..], [GeneralName::DNSName("none.invalid")]);
        let common_name = certificate.subject().iter_common_name().next();
        assert_eq!(common_name.map(|name| name.as_str().unwrap()), expected_common_name);
        assert!(!certificate.is_ca());
    }
}

#[test]
fn a_later_list_has_a_higher_number_and_names_its_entries() {
    let root = root();
    let revocations = [0x44, 0x55].map(|byte| Revocation {
        serial: [byte; 16],
        time_s: START_S,
    });
    let number = |revision, now_s| {
        let der = assemble(
            &issuer(&root).unsigned_crl(Profile::First, revision, now_s, &revocations),
            &[],
        );
        let (_, list) = parse_x509_crl(&der).unwrap();
        assert_eq!(list.iter_revoked_certificates().count(), 2);
        assert!(is_listed(&der, &[0x55; 16]) && !is_listed(&der, &[0x66; 16]));
        assert!(list.last_update().timestamp() <= (now_s - 3_600).cast_signed());
        list.crl_number().unwrap().clone()
    };
    assert!(number(1, START_S) < number(1, START_S + 3_600));
    assert!(number(1, START_S + 3_600) < number(2, START_S));
}

#[test]
fn a_host_has_only_one_spelling() {
    for host in [
        "localhost",
        "db-1.acme.example",
        "10.0.0.5",
        "xn--bcher-kva.example",
        "1password.com",
    ] {
        assert_eq!(check_host(host), Ok(()), "{host}");
    }
    for host in [
        "",
        ".",
        "DB",
        "db.",
        "a..b",
        "-db",
        "db_1",
        "db:5432",
        "::1",
        "bücher.example",
        "a/b",
        "010.0.0.5",
        "10.5",
        "10.0.0.256",
        "0x7f000001",
        "db\0.evil",
    ] {
        assert_eq!(check_host(host), Err(BadCertificate::Host), "{host}");
    }
    assert_eq!(check_host("*.acme.example"), Err(BadCertificate::Wildcard));
    assert_eq!(
        check_host(&format!("{}.com", "x".repeat(61))),
        Err(BadCertificate::HostLength)
    );
    let too_many = ('a'..='q').map(String::from).collect();
    for hosts in [vec!["b".to_owned(), "a".to_owned()], vec!["a".to_owned(); 2], too_many] {
        assert_eq!(check_hosts(&hosts), Err(BadCertificate::HostList));
    }
}
