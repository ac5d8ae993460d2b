//! Finds the properties of a company's CA certificates that OpenSSL, Go or rustls reject, although X.509 allows them.

use std::collections::BTreeSet;

use x509_parser::certificate::X509Certificate;
use x509_parser::extensions::{GeneralName, ParsedExtension, X509Extension};
use x509_parser::oid_registry as oid;
use x509_parser::public_key::PublicKey;
use x509_parser::signature_algorithm::SignatureAlgorithm;

const ALL: &str = "OpenSSL, Go and rustls";
const GO_AND_RUSTLS: &str = "Go and rustls";
const RUSTLS: &str = "rustls";

/// The most CA certificates that rustls accepts below a root.
const RUSTLS_INTERMEDIATES_MAX: usize = 6;
/// The smallest RSA key in bits that OpenSSL and rustls accept.
const RSA_BITS_MIN: usize = 2048;
/// The hash functions that all three accept with RSA-PSS, each with the only length of salt that they all accept.
const PSS_HASHES: [(oid::Oid<'static>, u32); 3] = [
    (oid::OID_NIST_HASH_SHA256, 32),
    (oid::OID_NIST_HASH_SHA384, 48),
    (oid::OID_NIST_HASH_SHA512, 64),
];

/// A reason for which verifiers reject the cluster's certificates with a chain.
pub(crate) struct Objection {
    pub(crate) verifiers: &'static str,
    /// The end of a sentence about a certificate in the chain.
    pub(crate) reason: String,
    /// Whether the chain is of no use to any of the three.
    pub(crate) is_fatal: bool,
}

fn objection(verifiers: &'static str, reason: impl Into<String>) -> Objection {
    Objection {
        verifiers,
        reason: reason.into(),
        is_fatal: false,
    }
}

fn fatal(reason: impl Into<String>) -> Objection {
    Objection {
        is_fatal: true,
        ..objection(ALL, reason)
    }
}

/// Returns the objections to the certificate at `position` in a chain. Verifiers check less of a root.
pub(crate) fn objections(certificate: &X509Certificate<'_>, position: usize, is_root: bool) -> Vec<Objection> {
    let extensions = certificate.extensions();
    let mut objections: Vec<Objection> = extensions.iter().flat_map(extension_objections).collect();
    let distinct_ids: BTreeSet<&[u8]> = extensions.iter().map(|extension| extension.oid.as_bytes()).collect();
    if distinct_ids.len() < extensions.len() {
        objections.push(fatal("has an extension twice"));
    }
    objections.extend(key_objection(certificate));
    if certificate.raw_serial().first().is_some_and(|byte| *byte >= 0x80) {
        objections.push(objection("Go", "has a negative serial number"));
    }
    if is_root {
        // Of a root, rustls reads only the name, the key and the name constraints.
        objections.iter_mut().for_each(|objection| objection.is_fatal = false);
        return objections;
    }
    objections.extend(signature_objection(certificate));
    if certificate
        .name_constraints()
        .is_ok_and(|constraints| constraints.is_some_and(|constraints| constraints.critical))
    {
        objections.push(objection(
            "Mbed TLS, even with the cluster's ca.crt,",
            "marks its name constraints as critical",
        ));
    }
    if position == RUSTLS_INTERMEDIATES_MAX {
        objections.push(objection(RUSTLS, "is the seventh CA below a root"));
    }
    objections
}

fn extension_objections(extension: &X509Extension<'_>) -> Vec<Objection> {
    let id = &extension.oid;
    let mut objections = Vec::new();
    match extension.parsed_extension() {
        ParsedExtension::ParseError { .. } => {
            objections.push(objection(ALL, format!("has the invalid extension {id}")))
        }
        ParsedExtension::KeyUsage(usage) if !usage.key_cert_sign() => {
            objections.push(fatal("lacks the key usage keyCertSign"));
        }
        ParsedExtension::ExtendedKeyUsage(usage) => {
            // Only Go takes anyExtendedKeyUsage for the others.
            let verifiers = if usage.any { "OpenSSL and rustls" } else { ALL };
            for (is_allowed, name, role) in [
                (usage.server_auth, "serverAuth", "servers"),
                (usage.client_auth, "clientAuth", "clients"),
            ] {
                let reason = format!("lacks the extended key usage {name}, which the certificates of {role} need");
                objections.extend((!is_allowed).then(|| objection(verifiers, reason)));
            }
        }
        ParsedExtension::NameConstraints(constraints) => {
            let subtrees = [&constraints.permitted_subtrees, &constraints.excluded_subtrees];
            let bases = subtrees.into_iter().flatten().flatten().map(|subtree| &subtree.base);
            objections.extend(bases.filter_map(|base| constraint_objection(base, extension.critical)));
        }
        ParsedExtension::PolicyConstraints(constraints) if constraints.require_explicit_policy.is_some() => {
            objections.push(objection(
                "Go",
                "requires a certificate policy, which the cluster's certificates lack",
            ));
        }
        _ => {}
    }
    let known_to_all = [
        oid::OID_X509_EXT_BASIC_CONSTRAINTS,
        oid::OID_X509_EXT_CRL_DISTRIBUTION_POINTS,
        oid::OID_X509_EXT_EXTENDED_KEY_USAGE,
        oid::OID_X509_EXT_KEY_USAGE,
        oid::OID_X509_EXT_NAME_CONSTRAINTS,
        oid::OID_X509_EXT_SUBJECT_ALT_NAME,
    ];
    let about_policies = [
        oid::OID_X509_EXT_CERTIFICATE_POLICIES,
        oid::OID_X509_EXT_INHIBIT_ANY_POLICY,
        oid::OID_X509_EXT_POLICY_CONSTRAINTS,
        oid::OID_X509_EXT_POLICY_MAPPINGS,
    ];
    if extension.critical && !known_to_all.contains(id) {
        let reason = format!("marks the extension {id} as critical");
        objections.push(match about_policies.contains(id) {
            true => objection("rustls and Go before 1.24", reason),
            false => fatal(reason),
        });
    }
    objections
}

fn constraint_objection(base: &GeneralName<'_>, is_critical: bool) -> Option<Objection> {
    let directory_names = "constrains directory names";
    match base {
        GeneralName::DNSName(_) | GeneralName::IPAddress(_) | GeneralName::RFC822Name(_) => None,
        GeneralName::URI(_) => Some(objection(RUSTLS, "constrains URIs")),
        GeneralName::DirectoryName(_) if is_critical => Some(objection(GO_AND_RUSTLS, directory_names)),
        GeneralName::DirectoryName(_) => Some(objection(RUSTLS, directory_names)),
        _ => is_critical.then(|| objection("Go", "has a critical constraint on an unusual kind of name")),
    }
}

fn key_objection(certificate: &X509Certificate<'_>) -> Option<Objection> {
    let key = certificate.public_key();
    let curve = key
        .algorithm
        .parameters()
        .and_then(|parameters| parameters.as_oid().ok());
    let usual_curves = [oid::OID_EC_P256, oid::OID_NIST_EC_P384];
    match key.parsed() {
        Ok(PublicKey::RSA(rsa)) if key.algorithm.algorithm == oid::OID_PKCS1_RSAENCRYPTION => {
            (rsa.key_size() < RSA_BITS_MIN).then(|| {
                objection(
                    "OpenSSL and rustls",
                    format!("has an RSA key of fewer than {RSA_BITS_MIN} bits"),
                )
            })
        }
        Ok(PublicKey::EC(_)) if curve.as_ref().is_some_and(|curve| usual_curves.contains(curve)) => None,
        Ok(PublicKey::EC(_)) if curve == Some(oid::OID_NIST_EC_P521) => {
            Some(objection("rustls with ring", "has a P-521 key"))
        }
        _ if key.algorithm.algorithm == oid::OID_SIG_ED25519 => None,
        _ => Some(objection(
            GO_AND_RUSTLS,
            "has a key that is not RSA, P-256, P-384 or Ed25519",
        )),
    }
}

fn signature_objection(certificate: &X509Certificate<'_>) -> Option<Objection> {
    let id = &certificate.signature_algorithm.algorithm;
    let broken = [
        oid::OID_PKCS1_MD5WITHRSAENC,
        oid::OID_PKCS1_SHA1WITHRSA,
        oid::OID_SHA1_WITH_RSA,
    ];
    let with_rsa = [
        oid::OID_PKCS1_SHA256WITHRSA,
        oid::OID_PKCS1_SHA384WITHRSA,
        oid::OID_PKCS1_SHA512WITHRSA,
    ];
    let others = [
        oid::OID_SIG_ECDSA_WITH_SHA256,
        oid::OID_SIG_ECDSA_WITH_SHA384,
        oid::OID_SIG_ED25519,
    ];
    let is_usual_pss = match SignatureAlgorithm::try_from(&certificate.signature_algorithm) {
        Ok(SignatureAlgorithm::RSASSA_PSS(parameters)) => {
            let hash = parameters.hash_algorithm_oid();
            PSS_HASHES
                .iter()
                .any(|(usual, salt_bytes)| usual == hash && *salt_bytes == parameters.salt_length())
                && parameters.mask_gen_algorithm().is_ok_and(|mask| mask.hash == *hash)
        }
        _ => false,
    };
    // The second is ECDSA with SHA-1.
    if broken.contains(id) || id.to_id_string() == "1.2.840.10045.4.1" {
        Some(fatal("is signed with SHA-1 or MD5"))
    } else if with_rsa.contains(id) || is_usual_pss {
        let is_short = 8 * certificate.signature_value.data.len() < RSA_BITS_MIN;
        is_short.then(|| {
            objection(
                "OpenSSL and rustls",
                format!("is signed by an RSA key of fewer than {RSA_BITS_MIN} bits"),
            )
        })
    } else if *id == oid::OID_SIG_ECDSA_WITH_SHA512 {
        Some(objection("rustls with ring", "is signed with ECDSA and SHA-512"))
    } else {
        (!others.contains(id)).then(|| objection(GO_AND_RUSTLS, format!("has the unusual signature algorithm {id}")))
    }
}
