//! Tokens and key sets as platforms make them, and as somebody else would like them.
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
use symbolon_logins::keys::{self, BadKeys};
use symbolon_logins::testing::PlatformKey;
use symbolon_logins::token::{BadToken, TOKEN_BYTES_MAX, Token};
use symbolon_wire::limits::ISSUER_KEYS_MAX;
use symbolon_wire::v1;

/// A token of GitHub Actions has such claims, and some more.
const GITHUB: &str = r#"{"iss":"https://token.actions.githubusercontent.com","aud":"symbolon:c:k","sub":"repo:acme/shop:ref:refs/heads/main",
    "exp":1800000300,"iat":1800000000,"nbf":1799999400,"jti":"6f4","repository":"acme/shop","repository_id":"1296269",
    "repository_owner_id":"583231","ref":"refs/heads/main","event_name":"push","run_id":"77"}"#;

fn key(seed: u64) -> PlatformKey {
    PlatformKey::new("k1", SigningKey::generate(&mut ChaCha20Rng::seed_from_u64(seed)))
}

fn github() -> v1::SetIssuer {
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
    let (own, other) = (key(1), key(2));
    let text = own.token(GITHUB);
    let spaced = format!(" {text}\n");
    let token = Token::read(&spaced).unwrap();
    assert_eq!(token.issuer, "https://token.actions.githubusercontent.com");
    assert_eq!((token.expires_s, token.issued_s), (1_800_000_300, 1_800_000_000));
    assert_eq!(token.not_before_s, Some(1_799_999_400));
    assert_eq!(token.claims["repository_id"], "1296269");
    assert!(token.may_be_signed_by(&own.public()) && token.is_signed_by(&own.public()));
    assert!(!token.is_signed_by(&other.public()));
    let (start, _) = text.rsplit_once('.').unwrap();
    let unsigned = format!("{start}.");
    assert!(!Token::read(&unsigned).unwrap().is_signed_by(&own.public()));
}

/// Claims of an object are named like a path; SPIFFE and Kubernetes write their audience as a list.
#[test]
fn tokens_of_kubernetes_are_read_as_it_writes_them() {
    let claims = r#"{"aud":["symbolon:c:node-1"],"exp":1800003607,"iat":1800000000,"iss":"https://kubernetes.default.svc",
        "kubernetes.io":{"namespace":"shop","serviceaccount":{"name":"web","uid":"0d3c"}},"sub":"system:serviceaccount:shop:web"}"#;
    let text = key(1).token(claims);
    let token = Token::read(&text).unwrap();
    assert_eq!(token.audience, "symbolon:c:node-1");
    assert_eq!(token.claims["kubernetes.io/serviceaccount/uid"], "0d3c");
    assert_eq!(token.not_before_s, None);
}

#[test]
fn each_text_in_a_list_is_a_claim_of_its_own() {
    let text =
        key(1).token(r#"{"aud":["a"],"exp":2,"iat":1,"iss":"i","sub":"s","groups":["ops","ops",["nested"],"dev"]}"#);
    let claims = Token::read(&text).unwrap().claims;
    let members: Vec<&String> = claims.keys().filter(|name| name.contains('[')).collect();
    assert_eq!(members, ["groups[dev]", "groups[ops]"]);
}

#[test]
fn tokens_that_two_readers_could_understand_differently_are_refused() {
    let with = |change: &dyn Fn(&str) -> String| {
        let text = key(1).token(&change(GITHUB));
        Token::read(&text).map(drop)
    };
    let instead = |old: &str, new: &str| {
        let (old, new) = (old.to_owned(), new.to_owned());
        with(&move |claims| {
            assert!(claims.contains(&old), "{old}");
            claims.replace(&old, &new)
        })
    };
    let is = |refused: Result<(), BadToken>, claim: &str, what: &str| {
        let told = refused.unwrap_err().to_string();
        assert_eq!(told, format!("the claim '{claim}' {what}"));
    };
    let twice = instead(r#""ref""#, r#""repository_id":"1","ref""#);
    assert_eq!(twice, Err(BadToken::Form("its content")));
    is(instead(r#""sub""#, r#""Sub""#), "sub", "is missing");
    is(instead("1800000300", r#""1800000300""#), "exp", "is no time in seconds");
    is(instead("1799999400", r#""0""#), "nbf", "is no time in seconds");
    is(instead(r#""iat":1800000000,"#, ""), "iat", "is missing");
    is(
        instead(r#""iat":1800000000"#, r#""iat":"1800000000""#),
        "iat",
        "is no time in seconds",
    );
    is(instead(r#""exp":1800000300,"#, ""), "exp", "is missing");
    is(instead(r#""iss""#, r#""issuer""#), "iss", "is missing");
    is(
        instead(r#""symbolon:c:k""#, r#"["symbolon:c:k","other"]"#),
        "aud",
        "names not exactly one audience",
    );
    is(
        instead(r#""symbolon:c:k""#, "[]"),
        "aud",
        "names not exactly one audience",
    );
    is(instead(r#""aud":"symbolon:c:k","#, ""), "aud", "is missing");
    // Two ways to write one name.
    let nested = instead(r#""ref""#, r#""a":{"b":"1"},"a/b":"2","ref""#);
    assert_eq!(nested, Err(BadToken::Form("its content")));
}

#[test]
fn only_public_key_signatures_count_and_no_key_that_the_token_brings() {
    let own = key(1);
    let read = |header: &str| Token::read(&own.signed(header, GITHUB)).map(drop);
    for algorithm in ["none", "HS256", "hs256", "RS1", ""] {
        let refused = read(&format!(r#"{{"alg":"{algorithm}","kid":"k1"}}"#));
        assert_eq!(refused, Err(BadToken::Algorithm(algorithm.to_owned())));
    }
    assert_eq!(
        read(r#"{"alg":"ES256","crit":["b64"],"b64":false}"#),
        Err(BadToken::Critical)
    );
    // The public key as the secret of HS256, and a token that brings its own key.
    let attacker = key(9);
    let jwk = attacker.public().jwk;
    let text = attacker.signed(&format!(r#"{{"alg":"ES256","kid":"k1","jwk":{jwk}}}"#), GITHUB);
    assert!(!Token::read(&text).unwrap().is_signed_by(&own.public()));
}

#[test]
fn text_that_is_no_token_is_refused() {
    let long = "x".repeat(TOKEN_BYTES_MAX + 1);
    assert_eq!(Token::read(&long).map(drop), Err(BadToken::TooLong(long.len())));
    for text in ["", "a.b", "a.b.c.d", "!.!.!", "e30.e30.", "W10.W10."] {
        assert!(Token::read(text).is_err(), "{text}");
    }
}

#[test]
fn a_key_set_gives_the_keys_that_check_signatures_and_leaves_out_the_others() {
    let (one, two) = (key(1), key(2));
    let inner = |key: &PlatformKey| {
        let set = key.published();
        set.trim_start_matches(r#"{"keys":["#).trim_end_matches("]}").to_owned()
    };
    let others = r#"{"kty":"oct","k":"c2VjcmV0"},{"kty":"AKP","alg":"ML-DSA-65","pub":"AA"},{"kty":"RSA","n":"AQ","e":"AQAB","use":"enc"},7"#;
    let set = format!(r#"{{"keys":[{others},{},{}]}}"#, inner(&two), inner(&one));
    let mut expected = vec![one.public(), two.public()];
    expected.sort_by(|one, other| one.jwk.cmp(&other.jwk));
    assert_eq!(keys::read(set.as_bytes()), Ok(expected));

    assert_eq!(
        keys::read(format!(r#"{{"keys":[{others}]}}"#).as_bytes()),
        Err(BadKeys::None(4))
    );
    for text in ["", "[]", r#"{"keys":{}}"#] {
        assert_eq!(keys::read(text.as_bytes()), Err(BadKeys::Form), "{text}");
    }
    let many: Vec<String> = (0..=ISSUER_KEYS_MAX as u64).map(|seed| inner(&key(seed))).collect();
    let too_many = format!(r#"{{"keys":[{}]}}"#, many.join(","));
    assert_eq!(keys::read(too_many.as_bytes()), Err(BadKeys::TooMany(many.len())));
    let huge = URL_SAFE_NO_PAD.encode([0xff; 4096]);
    let oversized = format!(r#"{{"keys":[{{"kty":"RSA","n":"{huge}","e":"AQAB"}}]}}"#);
    assert_eq!(keys::read(oversized.as_bytes()), Err(BadKeys::None(1)));
}

#[test]
fn a_job_is_told_by_ids_that_never_pass_to_another() {
    let job = |claims: &str| {
        let text = key(1).token(claims);
        Job::of(&github(), Token::read(&text).unwrap().claims)
    };
    let own = job(GITHUB).unwrap();
    assert_eq!(own.name, "github:acme/shop");
    assert!(own.groups.contains(&"github:repository_id=1296269".to_owned()));
    assert_eq!(
        own.note,
        "repository_id=1296269 repository_owner_id=583231 ref=refs/heads/main run_id=77"
    );
    // Renamed, it is the same; recreated under its old name, it is another.
    let renamed = job(&GITHUB.replace(r#""repository":"acme/shop""#, r#""repository":"acme/store""#)).unwrap();
    assert_eq!((renamed.id, &renamed.groups), (own.id, &own.groups));
    let recreated = job(&GITHUB.replace("1296269", "2000000")).unwrap();
    assert_eq!(recreated.name, own.name);
    assert_ne!(recreated.id, own.id);
    assert!(!recreated.groups.contains(&"github:repository_id=1296269".to_owned()));

    let nameless = job(&GITHUB.replace(r#""repository_id":"1296269","#, "")).unwrap_err();
    assert!(nameless.to_string().contains("'repository_id'"), "{nameless}");
}

#[test]
fn a_job_that_outsiders_can_start_is_in_no_group_but_theirs() {
    let text = key(1).token(&GITHUB.replace("push", "pull_request_target"));
    let job = Job::of(&github(), Token::read(&text).unwrap().claims).unwrap();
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
