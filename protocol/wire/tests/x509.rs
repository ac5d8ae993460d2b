//! Tests the bytes of certificates and revocation lists, which every build must produce identically, and the rules for
//! hosts.

use bytes::Bytes;
use symbolon_crypto::secret::Secret;
use symbolon_crypto::sign::SigningKey;
use symbolon_wire::certificates::{BadCertificate, check_host, check_hosts};
use symbolon_wire::ids::PrincipalId;
use symbolon_wire::v1;
use symbolon_wire::x509::{Issuer, Revocation, assemble, is_listed};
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

fn unsigned_certificate(subject_path: &str, hosts: &[&str]) -> Vec<u8> {
    let proposal = proposal(hosts);
    issuer(&root()).unsigned_certificate(&proposal.serial(PrincipalId([3; 16])), subject_path, &proposal)
}

#[test]
fn the_bytes_of_certificates_and_lists_are_frozen() {
    let root = root();
    let revocations = [Revocation {
        serial: [0x44; 16],
        time_s: START_S,
    }];
    let documents = [
        ("root", issuer(&root).unsigned_root()),
        ("request", issuer(&root).unsigned_request()),
        (
            "server",
            unsigned_certificate("agent/db-1", &["10.0.0.5", "db.acme.example"]),
        ),
        ("client", unsigned_certificate("10.0.0.5", &[])),
        ("empty list", issuer(&root).unsigned_crl(0, START_S, &[])),
        ("list", issuer(&root).unsigned_crl(7, START_S + 3_599, &revocations)),
    ];
    insta::assert_snapshot!(
        documents
            .map(|(name, der)| format!("{name}\n{}", hex::encode(der)))
            .join("\n\n")
    );
}

#[test]
fn a_holder_that_is_named_like_a_host_has_no_name_that_passes_for_it() {
    let long_path = format!("agent/{}", "x".repeat(59));
    for (path, hosts, expected_common_name) in [
        ("db.acme.example", &[][..], Some("db.acme.example")),
        ("db.acme.example", &["10.0.0.6"], Some("db.acme.example")),
        ("10.0.0.5", &[], None),
        ("167772165", &[], None),
        (&long_path, &[], None),
    ] {
        let der = assemble(&unsigned_certificate(path, hosts), &[]);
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
        let der = assemble(&issuer(&root).unsigned_crl(revision, now_s, &revocations), &[]);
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
