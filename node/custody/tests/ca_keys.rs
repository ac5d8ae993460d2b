//! Tests the commands that deal and publish the CA's keys.

use crate::common::SecretFixture;
use crate::common::certificates::LIFETIME_S;
use crate::common::signing::assert_applied;
use symbolon_state::testing::TestCluster;
use symbolon_state::{keys, levels};
use symbolon_wire::Code;
use symbolon_wire::v1::{self, command_body::Payload};

#[test]
fn below_their_feature_level_the_commands_leave_no_record() {
    let mut world = TestCluster::at_first_level(5, 3, 1);
    for position in 0..3 {
        world.boot(position);
    }
    world.raise_level(levels::TOKENS);
    for payload in [
        Payload::DealCaKey(v1::DealCaKey::default()),
        Payload::SetCaKeys(v1::SetCaKeys::default()),
        Payload::Certify(v1::Certify::default()),
        Payload::RevokeCertificate(v1::RevokeCertificate::default()),
        Payload::SetAudience(v1::SetAudience {
            audience: Some(v1::Audience {
                for_people: true,
                ..v1::Audience::default()
            }),
            ..v1::SetAudience::default()
        }),
    ] {
        assert_eq!(world.submit_as_operators(payload).code, Code::UnknownVersion as u32);
    }
    assert!(!world.has_kind(keys::COMMAND_OUTCOME));
}

#[test]
fn a_root_certificate_must_be_the_one_that_the_key_signed() {
    let mut fixture = SecretFixture::new();
    let now_s = fixture.now_s();
    let mut other_domain = fixture.ca_key_deal(0, "test", now_s);
    other_domain.message.root.as_mut().unwrap().trust_domain = "other".to_owned();
    let mut for_tokens = fixture.ca_key_deal(0, "test", now_s);
    for_tokens.message.key.as_mut().unwrap().usage = 1;
    let future = fixture.ca_key_deal(0, "test", now_s + 86_401);
    let invalid_domain = fixture.ca_key_deal(0, "test/more", now_s);
    let mut other_request = fixture.ca_key_deal(0, "test", now_s);
    let root = other_request.message.root.as_mut().unwrap();
    root.request_signature = root.signature.clone();
    for deal in [other_domain, other_request, for_tokens, future, invalid_domain] {
        assert_eq!(fixture.submit_ca_deal(&deal).code, Code::Malformed as u32);
    }
    assert_eq!(fixture.ca(), v1::Authority::default());
}

#[test]
fn a_key_for_tokens_cannot_become_a_ca_key() {
    let mut fixture = SecretFixture::with_tokens(3);
    let token_key = fixture.authority().signing;
    assert_eq!(
        fixture.set_ca_keys(&[&token_key], &token_key).code,
        Code::NotFound as u32
    );
    let ca_key = fixture.deal_confirmed_ca_key(0, "test");
    assert_eq!(fixture.set_keys(&[&ca_key], &ca_key).code, Code::NotFound as u32);
}

#[test]
fn published_keys_share_a_trust_domain_and_have_a_valid_lifetime() {
    let mut fixture = SecretFixture::with_ca();
    let first = fixture.ca().signing;
    let second = fixture.deal_confirmed_ca_key(1, "other");
    assert_eq!(
        fixture.set_ca_keys(&[&first, &second], &first).code,
        Code::Conflict as u32
    );
    for (lifetime_s, previous, code) in [
        (59, 1, Code::Malformed as u32),
        (30 * 86_400 + 1, 1, Code::Malformed as u32),
        (60, 0, Code::Conflict as u32),
        (60, 1, 0),
    ] {
        let command = v1::SetCaKeys {
            lifetime_s,
            previous,
            ..fixture.ca_keys_command(&[&first], &first)
        };
        assert_eq!(
            fixture.world.submit_as_operators(Payload::SetCaKeys(command)).code,
            code
        );
    }
    assert_eq!(fixture.ca().signing_key().unwrap().longest_lifetime_s, LIFETIME_S);

    assert_applied(&fixture.set_ca_keys(&[&second], &second));
    assert_eq!(
        fixture.terms(&fixture.request(), &[]),
        Err(Code::Denied),
        "the agent has another domain"
    );
}

#[test]
fn a_chain_is_limited_and_stays_with_its_key() {
    let mut fixture = SecretFixture::with_ca();
    let key_id = fixture.ca().signing;
    let mut set_chain = |chain_key: &[u8], bytes: usize| {
        let command = v1::SetCaKeys {
            chain: Some(v1::CaChain {
                key_id: chain_key.to_vec().into(),
                certificates: vec![vec![1; bytes].into()],
            }),
            ..fixture.ca_keys_command(&[&key_id], &key_id)
        };
        fixture.world.submit_as_operators(Payload::SetCaKeys(command)).code
    };
    assert_eq!(set_chain(&key_id, v1::CaChain::BYTES_MAX + 1), Code::TooLarge as u32);
    assert_eq!(set_chain(&[0; 32], 1), Code::NotFound as u32);
    assert_eq!(set_chain(&key_id, 1), 0);
    assert_applied(&fixture.set_ca_keys(&[&key_id], &key_id));
    assert_eq!(fixture.ca().signing_key().unwrap().chain, [vec![1]]);
}
