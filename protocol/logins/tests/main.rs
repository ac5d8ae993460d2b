//! Tests the parsing of OIDC tokens and key sets, both as real issuers produce them and as an attacker might forge
//! them.
#![allow(
    clippy::indexing_slicing,
    clippy::panic,
    clippy::unwrap_used,
    reason = "tests fail by panicking"
)]

use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use bytes::Bytes;
use rand_chacha::ChaCha20Rng;
use rand_core::SeedableRng;
use symbolon_crypto::sign::SigningKey;
use symbolon_logins::job::Job;
use symbolon_logins::keys::{self, KeySetError};
use symbolon_logins::testing::IssuerSigningKey;
use symbolon_logins::token::{TOKEN_BYTES_MAX, Token, TokenParseError};
use symbolon_wire::limits::ISSUER_KEYS_MAX;
use symbolon_wire::v1;

/// Typical claims of a GitHub Actions token. A real token has a few more.
const GITHUB_CLAIMS: &str = r#"{"iss":"https://token.actions.githubusercontent.com","aud":"symbolon:c:k","sub":"repo:acme/shop:ref:refs/heads/main",
    "exp":1800000300,"iat":1800000000,"nbf":1799999400,"jti":"6f4","repository":"acme/shop","repository_id":"1296269",
    "repository_owner_id":"583231","ref":"refs/heads/main","event_name":"push","run_id":"77"}"#;

fn key(seed: u64) -> IssuerSigningKey {
    IssuerSigningKey::new("k1", SigningKey::generate(&mut ChaCha20Rng::seed_from_u64(seed)))
}

fn github_issuer() -> v1::SetIssuer {
    let outside = |value: &str| v1::ClaimValue {
        claim: "event_name".to_owned(),
        text: value.to_owned(),
    };
    v1::SetIssuer {
        id: Bytes::from_static(&[7; 16]),
        name: "github".to_owned(),
        who: vec!["repository_id".to_owned(), "repository_owner_id".to_owned()],
        named: "repository".to_owned(),
        noted: vec!["ref".to_owned(), "run_id".to_owned()],
        outside: vec![outside("pull_request_target"), outside("workflow_run")],
        ..v1::SetIssuer::default()
    }
}

#[test]
fn a_token_is_read_and_its_signature_checked() {
    let (issuer_key, other_key) = (key(1), key(2));
    let text = issuer_key.token(GITHUB_CLAIMS);
    let spaced = format!(" {text}\n");
    let token = Token::parse(&spaced).unwrap();
    assert_eq!(token.issuer, "https://token.actions.githubusercontent.com");
    assert_eq!((token.expires_s, token.issued_s), (1_800_000_300, 1_800_000_000));
    assert_eq!(token.not_before_s, Some(1_799_999_400));
    assert_eq!(token.claims["repository_id"], "1296269");
    assert!(token.may_be_signed_by(&issuer_key.public_key()) && token.is_signed_by(&issuer_key.public_key()));
    assert!(!token.is_signed_by(&other_key.public_key()));
    let (start, _) = text.rsplit_once('.').unwrap();
    let unsigned = format!("{start}.");
    assert!(!Token::parse(&unsigned).unwrap().is_signed_by(&issuer_key.public_key()));
}

/// Nested claims are named like a path. SPIFFE and Kubernetes write the audience as a list.
#[test]
fn tokens_of_kubernetes_are_read_as_it_writes_them() {
    let claims = r#"{"aud":["symbolon:c:node-1"],"exp":1800003607,"iat":1800000000,"iss":"https://kubernetes.default.svc",
        "kubernetes.io":{"namespace":"shop","serviceaccount":{"name":"web","uid":"0d3c"}},"sub":"system:serviceaccount:shop:web"}"#;
    let text = key(1).token(claims);
    let token = Token::parse(&text).unwrap();
    assert_eq!(token.audience, "symbolon:c:node-1");
    assert_eq!(token.claims["kubernetes.io/serviceaccount/uid"], "0d3c");
    assert_eq!(token.not_before_s, None);
}

#[test]
fn each_text_in_a_list_is_a_claim_of_its_own() {
    let text =
        key(1).token(r#"{"aud":["a"],"exp":2,"iat":1,"iss":"i","sub":"s","groups":["ops","ops",["nested"],"dev"]}"#);
    let claims = Token::parse(&text).unwrap().claims;
    let members: Vec<&String> = claims.keys().filter(|name| name.contains('[')).collect();
    assert_eq!(members, ["groups[dev]", "groups[ops]"]);
}

#[test]
fn tokens_that_two_readers_could_understand_differently_are_refused() {
    let read_changed = |change: &dyn Fn(&str) -> String| {
        let text = key(1).token(&change(GITHUB_CLAIMS));
        Token::parse(&text).map(drop)
    };
    let read_replaced = |old: &str, new: &str| {
        let (old, new) = (old.to_owned(), new.to_owned());
        read_changed(&move |claims| {
            assert!(claims.contains(&old), "{old}");
            claims.replace(&old, &new)
        })
    };
    let assert_bad_claim = |result: Result<(), TokenParseError>, claim: &str, problem: &str| {
        let message = result.unwrap_err().to_string();
        assert_eq!(message, format!("the claim '{claim}' {problem}"));
    };
    let duplicate = read_replaced(r#""ref""#, r#""repository_id":"1","ref""#);
    assert_eq!(duplicate, Err(TokenParseError::MalformedPart("its content")));
    assert_bad_claim(read_replaced(r#""sub""#, r#""Sub""#), "sub", "is missing");
    assert_bad_claim(
        read_replaced("1800000300", r#""1800000300""#),
        "exp",
        "is no time in seconds",
    );
    assert_bad_claim(read_replaced("1799999400", r#""0""#), "nbf", "is no time in seconds");
    assert_bad_claim(read_replaced(r#""iat":1800000000,"#, ""), "iat", "is missing");
    assert_bad_claim(
        read_replaced(r#""iat":1800000000"#, r#""iat":"1800000000""#),
        "iat",
        "is no time in seconds",
    );
    assert_bad_claim(read_replaced(r#""exp":1800000300,"#, ""), "exp", "is missing");
    assert_bad_claim(read_replaced(r#""iss""#, r#""issuer""#), "iss", "is missing");
    assert_bad_claim(
        read_replaced(r#""symbolon:c:k""#, r#"["symbolon:c:k","other"]"#),
        "aud",
        "names not exactly one audience",
    );
    assert_bad_claim(
        read_replaced(r#""symbolon:c:k""#, "[]"),
        "aud",
        "names not exactly one audience",
    );
    assert_bad_claim(read_replaced(r#""aud":"symbolon:c:k","#, ""), "aud", "is missing");
    // The same claim name can be written in two ways.
    let nested = read_replaced(r#""ref""#, r#""a":{"b":"1"},"a/b":"2","ref""#);
    assert_eq!(nested, Err(TokenParseError::MalformedPart("its content")));
}

#[test]
fn only_public_key_signatures_count_and_no_key_that_the_token_brings() {
    let issuer_key = key(1);
    let read = |header: &str| Token::parse(&issuer_key.token_with_header(header, GITHUB_CLAIMS)).map(drop);
    for algorithm in ["none", "HS256", "hs256", "RS1", ""] {
        let result = read(&format!(r#"{{"alg":"{algorithm}","kid":"k1"}}"#));
        assert_eq!(result, Err(TokenParseError::UnsupportedAlgorithm(algorithm.to_owned())));
    }
    assert_eq!(
        read(r#"{"alg":"ES256","crit":["b64"],"b64":false}"#),
        Err(TokenParseError::CriticalHeader)
    );
    // The public key as the secret of HS256, and a token that brings its own key.
    let attacker = key(9);
    let jwk = attacker.public_key().jwk;
    let text = attacker.token_with_header(&format!(r#"{{"alg":"ES256","kid":"k1","jwk":{jwk}}}"#), GITHUB_CLAIMS);
    assert!(!Token::parse(&text).unwrap().is_signed_by(&issuer_key.public_key()));
}

#[test]
fn text_that_is_no_token_is_refused() {
    let long = "x".repeat(TOKEN_BYTES_MAX + 1);
    assert_eq!(Token::parse(&long).map(drop), Err(TokenParseError::TooLong(long.len())));
    for text in ["", "a.b", "a.b.c.d", "!.!.!", "e30.e30.", "W10.W10."] {
        assert!(Token::parse(text).is_err(), "{text}");
    }
}

#[test]
fn a_key_set_gives_the_keys_that_check_signatures_and_leaves_out_the_others() {
    let (first_key, second_key) = (key(1), key(2));
    let jwk_of = |key: &IssuerSigningKey| {
        let set = key.key_set_json();
        set.trim_start_matches(r#"{"keys":["#).trim_end_matches("]}").to_owned()
    };
    let unusable_keys = r#"{"kty":"oct","k":"c2VjcmV0"},{"kty":"AKP","alg":"ML-DSA-65","pub":"AA"},{"kty":"RSA","n":"AQ","e":"AQAB","use":"enc"},7"#;
    let set = format!(
        r#"{{"keys":[{unusable_keys},{},{}]}}"#,
        jwk_of(&second_key),
        jwk_of(&first_key)
    );
    let mut expected = vec![first_key.public_key(), second_key.public_key()];
    expected.sort_by(|left, right| left.jwk.cmp(&right.jwk));
    assert_eq!(keys::parse_key_set(set.as_bytes()), Ok(expected));

    assert_eq!(
        keys::parse_key_set(format!(r#"{{"keys":[{unusable_keys}]}}"#).as_bytes()),
        Err(KeySetError::NoUsableKeys(4))
    );
    for text in ["", "[]", r#"{"keys":{}}"#] {
        assert_eq!(
            keys::parse_key_set(text.as_bytes()),
            Err(KeySetError::Malformed),
            "{text}"
        );
    }
    let many: Vec<String> = (0..=ISSUER_KEYS_MAX as u64).map(|seed| jwk_of(&key(seed))).collect();
    let too_many = format!(r#"{{"keys":[{}]}}"#, many.join(","));
    assert_eq!(
        keys::parse_key_set(too_many.as_bytes()),
        Err(KeySetError::TooMany(many.len()))
    );
    let huge = URL_SAFE_NO_PAD.encode([0xff; 4096]);
    let oversized = format!(r#"{{"keys":[{{"kty":"RSA","n":"{huge}","e":"AQAB"}}]}}"#);
    assert_eq!(
        keys::parse_key_set(oversized.as_bytes()),
        Err(KeySetError::NoUsableKeys(1))
    );
}

#[test]
fn a_job_is_told_by_ids_that_never_pass_to_another() {
    let job = |claims: &str| {
        let text = key(1).token(claims);
        Job::from_claims(&github_issuer(), Token::parse(&text).unwrap().claims)
    };
    let original = job(GITHUB_CLAIMS).unwrap();
    assert_eq!(original.name, "github:acme/shop");
    assert!(original.groups.contains(&"github:repository_id=1296269".to_owned()));
    assert_eq!(
        original.audit_note,
        "repository_id=1296269 repository_owner_id=583231 ref=refs/heads/main run_id=77"
    );
    // A renamed repository keeps its identity. One that is recreated under the old name gets a new identity.
    let renamed = job(&GITHUB_CLAIMS.replace(r#""repository":"acme/shop""#, r#""repository":"acme/store""#)).unwrap();
    assert_eq!((renamed.id, &renamed.groups), (original.id, &original.groups));
    let recreated = job(&GITHUB_CLAIMS.replace("1296269", "2000000")).unwrap();
    assert_eq!(recreated.name, original.name);
    assert_ne!(recreated.id, original.id);
    assert!(!recreated.groups.contains(&"github:repository_id=1296269".to_owned()));

    let error = job(&GITHUB_CLAIMS.replace(r#""repository_id":"1296269","#, "")).unwrap_err();
    assert!(error.to_string().contains("'repository_id'"), "{error}");
}

#[test]
fn a_job_that_outsiders_can_start_is_in_no_group_but_theirs() {
    let text = key(1).token(&GITHUB_CLAIMS.replace("push", "pull_request_target"));
    let job = Job::from_claims(&github_issuer(), Token::parse(&text).unwrap().claims).unwrap();
    let groups = [
        "github:by-anyone:repository_id=1296269",
        "github:by-anyone:repository_owner_id=583231",
    ];
    assert_eq!(job.groups, groups);
}

#[test]
fn each_seeded_bug_is_found_by_its_test_here() {
    symbolon_sabotage::caught_in(file!());
}
