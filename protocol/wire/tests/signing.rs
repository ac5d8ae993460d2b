//! Tests the bytes of tokens, which every build must produce identically, and the rules for their settings.

use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use symbolon_wire::jwt::{Actor, Claims, format_key_id, key_id};
use symbolon_wire::signing::{BadSetting, check_issuer};
use symbolon_wire::v1;

/// The expected text was made with Python's `json` and `base64` modules.
#[test]
fn the_bytes_of_a_token_are_frozen() {
    let claims = Claims {
        issuer: "https://id.acme.example",
        subject: "spiffe://acme/report-bot",
        audience: "https://id.acme.example/reports",
        start_s: 1_800_000_000,
        end_s: 1_800_000_900,
        registration: &[0xab; 16],
        owner: "Zoë \"Z\" \\ \u{1}",
        groups: &["bots".to_owned(), "model/x-2".to_owned()],
        actor: None,
    };
    let expected = "eyJhbGciOiJSUzI1NiIsImtpZCI6IkJ3Y0hCd2NIQndjSEJ3Y0hCd2NIQndjSEJ3Y0hCd2NIQndjSEJ3Y0hCd2MiLCJ0eXAiOiJK\
        V1QifQ.eyJpc3MiOiJodHRwczovL2lkLmFjbWUuZXhhbXBsZSIsInN1YiI6InNwaWZmZTovL2FjbWUvcmVwb3J0LWJvdCIsImF1Z\
        CI6Imh0dHBzOi8vaWQuYWNtZS5leGFtcGxlL3JlcG9ydHMiLCJpYXQiOjE4MDAwMDAwMDAsImV4cCI6MTgwMDAwMDkwMCwicmVna\
        XN0cmF0aW9uIjoiYWJhYmFiYWJhYmFiYWJhYmFiYWJhYmFiYWJhYmFiYWIiLCJvd25lciI6Ilpvw6sgXCJaXCIgXFwgXHUwMDAxI\
        iwiZ3JvdXBzIjpbImJvdHMiLCJtb2RlbC94LTIiXX0";
    assert_eq!(claims.signing_input(&[7; 32]), expected);

    let decode = |input: &str| URL_SAFE_NO_PAD.decode(input.split_once('.').unwrap().1).unwrap();
    let actor = Some(Actor {
        subject: "spiffe://acme/bot",
        registration: &[1; 16],
    });
    let added = br#","act":{"sub":"spiffe://acme/bot","registration":"01010101010101010101010101010101"}}"#;
    assert_eq!(
        decode(&Claims { actor, ..claims }.signing_input(&[7; 32])),
        [decode(expected).strip_suffix(b"}").unwrap(), added].concat()
    );
}

/// The key and its thumbprint are the example in RFC 7638, section 3.1.
#[test]
fn a_key_id_is_the_jwk_thumbprint() {
    let modulus = "0vx7agoebGcQSuuPiLJXZptN9nndrQmbXEps2aiAFbWhM78LhWx4cbbfAAtVT86zwu1RK7aPFFxuhDR1L6tSoc_BJECPebWKRXjB\
        ZCiFV4n3oknjhMstn64tZ_2W-5JsGY4Hc5n9yBXArwl93lqt7_RN5w6Cf0h4QyQ5v-65YGjQR0_FDW2QvzqY368QQMicAtaSqzs8KJZgnYb9c7\
        d0zgdAZHzu6qMQvRL5hajrn1n91CbOpbISD08qNLyrdkt-bFTWhAI4vMQFh6WeZu0fM4lFd2NcRwr3XPksINHaQ-G_xBniIqbw0Ls1jF44-csF\
        Cur-kEgU8awapJzKnqDKgw";
    let id = key_id(&URL_SAFE_NO_PAD.decode(modulus).unwrap());
    assert_eq!(format_key_id(&id), "NzbLsXh8uDCcd-6MNwXF4W_7noWXFZAfHkxZsRGC9Xs");
}

#[test]
fn an_issuer_url_has_only_one_spelling() {
    for url in [
        "https://id.acme.example",
        "https://s3.example:8443/Bucket/id",
        "http://127.0.0.1:80",
        "http://localhost",
    ] {
        assert_eq!(check_issuer(url), Ok(()), "{url}");
    }
    for (url, reason) in [
        ("id.acme.example", BadSetting::IssuerScheme),
        ("http://id.acme.example", BadSetting::IssuerScheme),
        ("http://localhost.acme.example", BadSetting::IssuerScheme),
        ("http://localhost:1@acme.example", BadSetting::IssuerHost),
        ("https://", BadSetting::IssuerHost),
        ("https://ID.acme.example", BadSetting::IssuerHost),
        ("https://user@acme.example", BadSetting::IssuerHost),
        ("https://acme.example:0", BadSetting::IssuerHost),
        ("https://acme.example?x", BadSetting::IssuerHost),
        ("https://acme.example/", BadSetting::IssuerPath),
        ("https://acme.example/a/../b", BadSetting::IssuerPath),
        ("https://acme.example/a#b", BadSetting::IssuerPath),
        ("https://acme.example/a b", BadSetting::Text("issuer URL")),
    ] {
        assert_eq!(check_issuer(url), Err(reason), "{url}");
    }
}

#[test]
fn invalid_audiences_are_rejected_with_the_cause() {
    let check = |name: &str, aud: &str, lifetime_s| {
        let audience = v1::Audience {
            name: name.to_owned(),
            aud: aud.to_owned(),
            lifetime_s,
            ..v1::Audience::default()
        };
        audience.check()
    };
    assert_eq!(check("crm", "api://crm", 900), Ok(()));
    for name in ["", "a/b", "..", "CRM", &"a".repeat(65)] {
        assert_eq!(check(name, "crm", 900), Err(BadSetting::AudienceName), "{name}");
    }
    assert_eq!(check("crm", "", 900), Err(BadSetting::Text("aud")));
    assert_eq!(check("crm", "symbolon:0123:node-1", 900), Err(BadSetting::ReservedAud));
    for lifetime_s in [0, 899, 3_601] {
        assert_eq!(check("crm", "crm", lifetime_s), Err(BadSetting::Lifetime));
    }
}
