//! Tests the life of signing keys and audiences in the replicated state, and that nothing exposes a key's carrier.

use crate::common::signing::{ISSUER, TOKEN_POLICY, assert_applied, audience};
use crate::common::{PATH, SecretFixture};
use bytes::Bytes;
use symbolon_custody::fragments::FragmentCheck;
use symbolon_state::testing::TestCluster;
use symbolon_state::{audiences, keys, levels, query};
use symbolon_wire::Code;
use symbolon_wire::ids::SecretId;
use symbolon_wire::signing::AUDIENCES_MAX;
use symbolon_wire::v1::{self, command_body::Payload};

#[track_caller]
fn assert_refused(outcome: &v1::Outcome, code: Code) {
    assert_eq!(Code::from_number(outcome.code), Some(code), "{}", outcome.message);
}

fn carrier_id(fixture: &SecretFixture, key_id: &[u8]) -> SecretId {
    SecretId::parse(&fixture.carrier_of(key_id).secret).unwrap()
}

#[test]
fn a_key_is_published_only_after_t_nodes_have_confirmed_their_shares() {
    let mut fixture = SecretFixture::new();
    let deal = fixture.new_key_deal(0);
    assert_applied(&fixture.submit_deal(&deal));
    let index = fixture.world.index;
    for position in 0..2 {
        assert_refused(&fixture.set_keys(&[&deal.key_id], &deal.key_id), Code::Conflict);
        fixture.world.boot(position);
        fixture.world.confirm(position, &[index]);
    }
    assert_applied(&fixture.set_keys(&[&deal.key_id], &deal.key_id));
}

#[test]
fn one_operator_deals_a_key_but_publishing_it_needs_all_required_signatures() {
    let mut fixture = SecretFixture::new();
    let deal = fixture.new_key_deal(0);
    let payload = Payload::DealSigningKey(deal.message);
    let by_agent = fixture.world.command_with(payload, &[&fixture.agent], &deal.nonce);
    assert_refused(&fixture.world.submit(&by_agent), Code::BadSignature);

    fixture.world = TestCluster::new(12, 3, 2);
    let key_id = fixture.deal_confirmed_key(0);
    let publish = Payload::SetSigningKeys(fixture.keys_command(&[&key_id], &key_id));
    let add = Payload::SetAudience(v1::SetAudience {
        audience: Some(audience("crm")),
        ..v1::SetAudience::default()
    });
    for payload in [publish, add] {
        let by_one = fixture
            .world
            .command_with(payload.clone(), &[&fixture.world.operators[0]], &[1; 32]);
        assert_refused(&fixture.world.submit(&by_one), Code::TooFewSignatures);
        assert_applied(&fixture.world.submit_as_operators(payload));
    }
}

#[test]
fn a_malformed_deal_is_refused_and_stores_nothing() {
    let mut fixture = SecretFixture::new();
    let spoilers: [fn(&mut v1::DealSigningKey); 8] = [
        |deal| deal.usage = 2,
        |deal| deal.modulus = vec![0xfe; 256].into(),
        |deal| deal.modulus = vec![0xff; 128].into(),
        |deal| deal.wrapped_shares.truncate(2),
        |deal| deal.wrapped_shares[0].truncate(100),
        |deal| deal.carrier = None,
        |deal| deal.carrier.as_mut().unwrap().path = "prod/carrier".to_owned(),
        |deal| deal.carrier.as_mut().unwrap().ttl_ms = 1_000,
    ];
    for spoil in spoilers {
        let mut deal = fixture.new_key_deal(0);
        spoil(&mut deal.message);
        assert_refused(&fixture.submit_deal(&deal), Code::Malformed);
    }
    assert!(!fixture.world.has_kind(keys::AUTHORITY));
    assert_eq!(query::all_versions(&fixture.world.records, None, 10).unwrap().len(), 1);
}

#[test]
fn a_key_cannot_be_dealt_again_even_after_it_was_destroyed() {
    let mut fixture = SecretFixture::new();
    fixture.deal_confirmed_key(0);
    fixture.deal_confirmed_key(1);
    let again = fixture.new_key_deal(0);
    assert_refused(&fixture.submit_deal(&again), Code::Exists);
}

#[test]
fn a_new_deal_destroys_only_the_unpublished_key() {
    let mut fixture = SecretFixture::new();
    let first = fixture.deal_confirmed_key(0);
    let first_carrier = carrier_id(&fixture, &first);
    let second = fixture.deal_confirmed_key(1);
    assert_eq!(query::version(&fixture.world.records, first_carrier, 1), Ok(None));
    assert_refused(&fixture.set_keys(&[&first], &first), Code::NotFound);

    assert_applied(&fixture.set_keys(&[&second], &second));
    fixture.deal_confirmed_key(2);
    assert_eq!(fixture.authority().keys.len(), 2);
    assert_eq!(fixture.authority().signing, second);
}

#[test]
fn a_key_that_is_no_longer_published_is_destroyed_with_its_carrier() {
    let mut fixture = SecretFixture::with_tokens(3);
    let old = fixture.authority().signing;
    let old_carrier = carrier_id(&fixture, &old);
    let new = fixture.deal_confirmed_key(1);
    assert_refused(&fixture.set_keys(&[&old], &new), Code::Malformed);
    assert_refused(&fixture.set_keys(&[&old, &old], &old), Code::Malformed);

    let delayed = Payload::SetSigningKeys(fixture.keys_command(&[&old], &old));
    assert_applied(&fixture.set_keys(&[&old, &new], &new));
    assert_ne!(fixture.authority().key(&old).unwrap().retired_ms, 0);
    assert_refused(&fixture.world.submit_as_operators(delayed), Code::Conflict);

    assert_applied(&fixture.set_keys(&[&new], &new));
    assert_eq!(query::version(&fixture.world.records, old_carrier, 1), Ok(None));
    assert_refused(&fixture.set_keys(&[&old, &new], &old), Code::NotFound);
}

#[test]
fn no_write_overwrites_a_carrier_and_no_carrier_overwrites_a_secret() {
    let mut fixture = SecretFixture::with_tokens(3);
    assert_applied(&fixture.world.set_policies("permit(principal, action, resource);"));
    let key_id = fixture.authority().signing;
    let (carrier, id) = (fixture.carrier_of(&key_id), carrier_id(&fixture, &key_id));
    for (path, version, code) in [
        ("prod/new", 1, Code::Exists),
        ("prod/new", 2, Code::Exists),
        (PATH, 1, Code::Conflict),
    ] {
        let put = fixture.world.put(&mut fixture.agent, path, id, version, b"value");
        assert_refused(&fixture.world.submit_put(&fixture.agent, &put), code);
    }
    for used_id in [id, fixture.id] {
        let deal = fixture.key_deal(1, used_id);
        assert_refused(&fixture.submit_deal(&deal), Code::Exists);
    }
    assert_eq!(fixture.carrier_of(&key_id), carrier);
}

#[test]
fn no_request_reads_or_destroys_a_carrier() {
    let mut fixture = SecretFixture::with_tokens(3);
    assert_applied(&fixture.world.set_policies("permit(principal, action, resource);"));
    let key_id = fixture.authority().signing;
    let carrier = fixture.carrier_of(&key_id);
    for path in ["", "tokens/crm", &hex::encode(&carrier.secret), PATH] {
        let ruling = fixture.decide_read(&fixture.request(), path, 1);
        assert_ne!(
            ruling.released_record_hash(),
            Some(carrier.record_hash.as_ref()),
            "{path}"
        );

        let destroy = Payload::Destroy(v1::SecretVersions {
            tenant: carrier.tenant.clone(),
            path: path.to_owned(),
            secret: carrier.secret.clone(),
            versions: vec![1],
            latest: 1,
        });
        let command = fixture.world.command(destroy, &[&fixture.agent]);
        assert_ne!(fixture.world.submit(&command).code, 0, "{path}");
    }
    assert_eq!(fixture.carrier_of(&key_id), carrier);
}

/// A node that gets a damaged fragment publishes the fragment's key, with which the leader could open the original.
#[test]
fn a_leader_cannot_provoke_a_complaint_about_a_carrier() {
    let mut fixture = SecretFixture::new();
    let deal = fixture.new_key_deal(0);
    let command = fixture.deal_command(&deal);
    let carrier = deal.message.carrier.as_ref().unwrap();
    for original in [&carrier.sealed[1], &carrier.open.as_ref().unwrap().ciphertexts[1]] {
        let mut body = command.body.to_vec();
        let offset = body
            .windows(original.len())
            .position(|window| window == original.as_ref());
        body[offset.unwrap()] ^= 1;
        let spoiled = v1::Command {
            body: body.into(),
            ..command.clone()
        };
        assert_refused(&fixture.world.submit(&spoiled), Code::BadSignature);
    }
    assert!(fixture.authority().keys.is_empty());
}

#[test]
fn a_node_does_not_confirm_a_share_that_it_cannot_unwrap() {
    let mut fixture = SecretFixture::new();
    let mut deal = fixture.new_key_deal(0);
    deal.message.wrapped_shares.swap(0, 1);
    assert_applied(&fixture.submit_deal(&deal));
    let carrier = fixture.carrier_of(&deal.key_id);
    for (position, may_confirm) in [false, false, true].into_iter().enumerate() {
        let holder = fixture.holder(position);
        let check = holder.check(&carrier, Some(&fixture.session(&carrier))).unwrap();
        assert!(
            matches!(check, Some(FragmentCheck::Good { .. })),
            "a complaint would reveal the fragment"
        );
        let at_rest = fixture.carrier_fragment(position, &carrier);
        assert_eq!(holder.may_confirm(&carrier, &at_rest), may_confirm);
    }
}

#[test]
fn shares_cannot_be_unwrapped_for_another_modulus() {
    let mut fixture = SecretFixture::new();
    let other = fixture.new_key_deal(1);
    let mut deal = fixture.new_key_deal(0);
    deal.message.modulus = other.message.modulus;
    assert_applied(&fixture.submit_deal(&deal));
    let carrier = fixture.carrier_of(&other.key_id);
    assert!(
        !fixture
            .holder(0)
            .may_confirm(&carrier, &fixture.carrier_fragment(0, &carrier))
    );
}

#[test]
fn an_invalid_or_delayed_change_of_the_keys_is_refused_and_changes_nothing() {
    let mut fixture = SecretFixture::new();
    let key_id = fixture.deal_confirmed_key(0);
    assert_applied(&fixture.set_keys(&[&key_id], &key_id));
    let before = fixture.authority();
    type Spoiler = fn(&mut v1::SetSigningKeys);
    let cases: [(Spoiler, Code); 8] = [
        (|set| set.previous -= 1, Code::Conflict),
        (|set| set.usage = 2, Code::Malformed),
        (|set| set.issuer = "http://id.example".to_owned(), Code::Malformed),
        (|set| set.trust_domain = "test/job".to_owned(), Code::Malformed),
        (|set| set.published.clear(), Code::Malformed),
        (|set| set.published.push(set.signing.clone()), Code::Malformed),
        (|set| set.signing = vec![7; 32].into(), Code::Malformed),
        (|set| set.published.push(vec![7; 32].into()), Code::NotFound),
    ];
    for (spoil, code) in cases {
        let mut command = fixture.keys_command(&[&key_id], &key_id);
        spoil(&mut command);
        assert_refused(
            &fixture.world.submit_as_operators(Payload::SetSigningKeys(command)),
            code,
        );
        assert_eq!(fixture.authority(), before);
    }
}

#[test]
fn an_audience_needs_a_published_key_and_their_number_is_limited() {
    let mut fixture = SecretFixture::new();
    let key_id = fixture.deal_confirmed_key(0);
    assert_refused(&fixture.set_audience(audience("crm"), 0), Code::NotFound);
    assert_applied(&fixture.set_keys(&[&key_id], &key_id));
    for number in 0..AUDIENCES_MAX {
        assert_applied(&fixture.set_audience(audience(&format!("api-{number}")), 0));
    }
    assert_refused(&fixture.set_audience(audience("crm"), 0), Code::TooLarge);
}

#[test]
fn two_audiences_never_share_an_aud_and_none_has_that_of_a_login() {
    let mut fixture = SecretFixture::with_tokens(3);
    let with_aud = |aud: &str| v1::Audience {
        aud: aud.to_owned(),
        ..audience("other")
    };
    assert_refused(&fixture.set_audience(with_aud("api://crm"), 0), Code::Exists);
    let login_aud = symbolon_wire::audience::of_node(fixture.world.roster.cluster, 1);
    assert_refused(&fixture.set_audience(with_aud(&login_aud), 0), Code::Malformed);
    assert_eq!(audiences::all(&fixture.world.records).unwrap().audiences.len(), 2);
}

#[test]
fn a_change_of_an_audience_must_follow_its_current_revision() {
    let mut fixture = SecretFixture::with_tokens(3);
    let revision = audiences::all(&fixture.world.records).unwrap().audiences[0].revision;
    assert_refused(&fixture.set_audience(audience("crm"), 0), Code::Conflict);
    assert_applied(&fixture.set_audience(audience("crm"), revision));
    assert_refused(&fixture.set_audience(audience("crm"), revision), Code::Conflict);
    assert_eq!(audiences::all(&fixture.world.records).unwrap().audiences.len(), 2);
}

#[test]
fn a_delayed_addition_does_not_bring_back_a_removed_audience() {
    let mut fixture = SecretFixture::with_tokens(3);
    let removal = v1::SetAudience {
        audience: Some(audience("crm")),
        previous: audiences::all(&fixture.world.records).unwrap().audiences[0].revision,
        remove: true,
    };
    assert_applied(&fixture.world.submit_as_operators(Payload::SetAudience(removal)));
    let removal_index = fixture.world.index;
    assert_refused(&fixture.set_audience(audience("crm"), 0), Code::Conflict);
    assert_applied(&fixture.set_audience(audience("crm"), removal_index));
}

#[test]
fn the_issuer_cannot_change_while_audiences_trust_it() {
    let mut fixture = SecretFixture::with_tokens(3);
    let key_id = fixture.authority().signing;
    let command = v1::SetSigningKeys {
        issuer: "https://other.example".to_owned(),
        ..fixture.keys_command(&[&key_id], &key_id)
    };
    assert_refused(
        &fixture.world.submit_as_operators(Payload::SetSigningKeys(command)),
        Code::Conflict,
    );
}

#[test]
fn jobs_cannot_log_in_with_the_tokens_of_the_cluster_itself() {
    let login_issuer = Payload::SetIssuer(v1::SetIssuer {
        id: Bytes::from_static(&[7; 16]),
        name: "own".to_owned(),
        url: ISSUER.to_owned(),
        fetched: true,
        who: vec!["sub".to_owned()],
        named: "sub".to_owned(),
        ..v1::SetIssuer::default()
    });
    let mut fixture = SecretFixture::with_tokens(3);
    assert_refused(&fixture.world.submit_as_operators(login_issuer.clone()), Code::Exists);

    let mut fixture = SecretFixture::new();
    assert_applied(&fixture.world.submit_as_operators(login_issuer));
    let key_id = fixture.deal_confirmed_key(0);
    assert_refused(&fixture.set_keys(&[&key_id], &key_id), Code::Exists);
}

#[test]
fn nothing_about_tokens_is_accepted_below_their_feature_level() {
    let mut fixture = SecretFixture::new();
    fixture.world = TestCluster::at_first_level(13, 3, 1);
    fixture.world.raise_level(levels::TOKENS - 1);
    let deal = fixture.new_key_deal(0);
    let stored_bytes = |world: &TestCluster| Vec::from_iter(world.records.all().map(|(_, value)| value.clone()));
    let before = stored_bytes(&fixture.world);
    assert_refused(&fixture.submit_deal(&deal), Code::UnknownVersion);
    assert_refused(&fixture.set_keys(&[&deal.key_id], &deal.key_id), Code::UnknownVersion);
    assert_refused(&fixture.set_audience(audience("crm"), 0), Code::UnknownVersion);
    assert_eq!(
        stored_bytes(&fixture.world),
        before,
        "an older build records nothing either"
    );
    assert_refused(&fixture.world.set_policies(TOKEN_POLICY), Code::BadPolicy);

    let agent = fixture.world.agent("agent");
    let approval = Payload::Approve(v1::ApproveAccess {
        holder: Bytes::copy_from_slice(agent.id.bytes()),
        holder_name: "spiffe://test/agent".to_owned(),
        what: vec![v1::Approved {
            action: "issue".to_owned(),
            path: "tokens/crm".to_owned(),
            folder: false,
        }],
        until_ms: fixture.world.now_ms + 60_000,
        ..v1::ApproveAccess::default()
    });
    assert_refused(&fixture.world.submit_as_operators(approval), Code::Malformed);

    fixture.world.raise_level(levels::TOKENS);
    assert_applied(&fixture.submit_deal(&deal));
    assert_applied(&fixture.world.set_policies(TOKEN_POLICY));
}
