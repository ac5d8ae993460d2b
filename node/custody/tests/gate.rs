//! Tests the release gate: what is allowed, what is denied, and that each decision adds its leaf to the audit log.

use crate::common::{
    Log, PATH, POLICIES, REQUEST_HASH, RequestParams, SecretFixture, TLS_GROUP, VALUE, block_on, record_ruling,
};
use std::net::IpAddr;
use symbolon_custody::caller::Caller;
use symbolon_custody::freshness::Deadline;
use symbolon_custody::gate::{
    self, CLOCKS_APART_MS_MAX, GrantError, Recorded, Refusal, ReleaseGrant, decide_answer, is_allowed_at,
};
use symbolon_policy::Action;
use symbolon_state::testing::CREATED_MS;
use symbolon_wire::Code;
use symbolon_wire::v1::{self, AuditLeaf, command_body::Payload};

const DAY_MS: u64 = 24 * 60 * 60 * 1000;

fn guest_network_request(fixture: &SecretFixture) -> RequestParams {
    RequestParams {
        source: IpAddr::from([192, 168, 7, 9]),
        ..fixture.request()
    }
}

fn unregistered_request(fixture: &mut SecretFixture) -> RequestParams {
    RequestParams {
        client_key: fixture.world.unregistered_author().fingerprint(),
        ..fixture.request()
    }
}

/// Registers a principal to which no policy permits anything, and returns a request from it.
fn unauthorized_request(fixture: &mut SecretFixture) -> RequestParams {
    let agent = fixture.world.agent("outsider");
    RequestParams {
        client_key: agent.fingerprint(),
        ..fixture.request()
    }
}

#[test]
fn a_permitted_read_leads_to_a_grant_for_that_version() {
    let fixture = SecretFixture::new();
    let expected = fixture.record(1);
    for version in [0, 1] {
        let ruling = fixture.decide_read(&fixture.request(), PATH, version);
        assert_eq!(ruling.released_record_hash(), Some(expected.record_hash.as_ref()));
        let (Recorded::Permitted(permit, receipt), leaf) = record_ruling(ruling) else {
            panic!("it is permitted");
        };
        assert_eq!(permit.record_hash(), expected.record_hash);
        assert!(leaf.allowed);
        let grant = ReleaseGrant::new(permit, &receipt, Deadline::start(0), 0).unwrap();
        assert_eq!(grant.record(), &expected);
    }
}

#[test]
fn latest_is_the_newest_version_and_an_older_one_can_be_asked_for() {
    let mut fixture = SecretFixture::new();
    fixture.write(2, b"second");
    for (requested, expected) in [(0, 2), (1, 1), (2, 2)] {
        let (permit, _) = fixture.expect_permit(PATH, requested);
        assert_eq!(permit.record_hash(), fixture.record(expected).record_hash);
    }
}

#[test]
fn permit_and_receipt_of_different_decisions_make_no_grant() {
    let fixture = SecretFixture::new();
    let log = Log::default();
    let other = RequestParams {
        salt: [0x5B; 16],
        ..fixture.request()
    };
    let rulings = vec![
        fixture.decide_read(&fixture.request(), PATH, 1),
        fixture.decide_read(&other, PATH, 1),
    ];
    let mut outcomes = block_on(gate::record(&log, rulings)).unwrap().into_iter();
    let (Some(Recorded::Permitted(permit, _)), Some(Recorded::Permitted(_, other_receipt))) =
        (outcomes.next(), outcomes.next())
    else {
        panic!("both are permitted");
    };
    // They differ only in the salt of their leaves.
    let error = ReleaseGrant::new(permit, &other_receipt, Deadline::start(0), 0).unwrap_err();
    assert_eq!(error, GrantError::Mismatch);
}

#[test]
fn the_receipt_of_a_refusal_makes_no_grant() {
    let mut fixture = SecretFixture::new();
    let (permit, _) = fixture.expect_permit(PATH, 1);
    let request = unregistered_request(&mut fixture);
    let (Recorded::Refused(_, receipt), _) = fixture.read(&request, PATH, 1) else {
        panic!("a stranger");
    };
    let error = ReleaseGrant::new(permit, &receipt, Deadline::start(0), 0).unwrap_err();
    assert_eq!(error, GrantError::Mismatch);
}

#[test]
fn a_decision_older_than_two_seconds_makes_no_grant() {
    let fixture = SecretFixture::new();
    let sampled = 10_000;
    for (now_ms, expected) in [
        (sampled, None),
        (sampled + 1_999, None),
        (sampled + 2_000, Some(GrantError::TooLate)),
        (u64::MAX, Some(GrantError::TooLate)),
    ] {
        let (permit, receipt) = fixture.expect_permit(PATH, 1);
        let grant = ReleaseGrant::new(permit, &receipt, Deadline::start(sampled), now_ms);
        assert_eq!(grant.err(), expected, "at {now_ms}");
    }
}

#[test]
fn a_leaf_says_who_what_when_from_where_and_by_which_policy() {
    let fixture = SecretFixture::new();
    let request = RequestParams {
        local_time_ms: CREATED_MS + 7,
        ..fixture.request()
    };
    let (_, leaf) = fixture.read(&request, PATH, 0);
    let inputs_digest = leaf.inputs_digest.clone();
    assert_eq!(inputs_digest.len(), 32);
    let expected = AuditLeaf {
        salt: vec![0x5A; 16].into(),
        node: 2,
        boot_counter: 1,
        local_time_ms: CREATED_MS + 7,
        log_time_ms: CREATED_MS,
        principal: fixture.agent.id.bytes().to_vec().into(),
        principal_name: "spiffe://test/agent".to_owned(),
        client_key: fixture.agent.fingerprint().to_vec().into(),
        source: "10.0.0.7".to_owned(),
        action: "read".to_owned(),
        resource: PATH.to_owned(),
        secret: fixture.id.bytes().to_vec().into(),
        version: 1,
        purpose: "billing".to_owned(),
        allowed: true,
        outcome: "allowed".to_owned(),
        code: 0,
        policy_hash: fixture.world.machine.policies().hash().to_vec().into(),
        policies: vec!["permit \"agent\"  test.cedar:1".to_owned()],
        state_index: fixture.world.index,
        tls_group: TLS_GROUP.to_owned(),
        request_hash: REQUEST_HASH.to_vec().into(),
        inputs_digest,
    };
    assert_eq!(leaf, expected);
}

#[test]
fn a_leaf_holds_neither_the_value_nor_a_fragment_nor_what_is_sealed() {
    let fixture = SecretFixture::new();
    let log = Log::default();
    block_on(gate::record(
        &log,
        vec![fixture.decide_read(&fixture.request(), PATH, 1)],
    ))
    .unwrap();
    let leaf = log.leaves.lock().unwrap()[0].clone();
    let record = fixture.record(1);
    let mut needles: Vec<Vec<u8>> = vec![
        VALUE.to_vec(),
        record.ciphertext.to_vec(),
        record.key_commitment.to_vec(),
    ];
    needles.extend(record.sealed.iter().chain(&record.z).map(|bytes| bytes.to_vec()));
    for position in 0..3 {
        let (permit, receipt) = fixture.expect_permit(PATH, 1);
        let grant = ReleaseGrant::new(permit, &receipt, Deadline::start(0), 0).unwrap();
        let released = fixture
            .holder(position)
            .release(grant, &fixture.fragment_at_rest(position, 1))
            .unwrap();
        needles.extend(released.fragment.expose().chunks(32).map(<[u8]>::to_vec));
    }
    assert_eq!(needles.len(), 3 + 3 + 2 + 6);
    let contains = |needle: &[u8]| leaf.windows(needle.len()).any(|window| window == needle);
    for needle in needles {
        assert!(!contains(&needle) && !contains(hex::encode(&needle).as_bytes()));
    }
    assert!(contains(PATH.as_bytes()), "what is there is found");
}

/// Returns one case for every kind of refusal: its name, the expected code, whether the principal is known by then, and
/// the actual refusal and audit leaf.
fn refusals() -> Vec<(&'static str, Code, bool, Refusal, AuditLeaf)> {
    let mut cases = Vec::new();
    let mut add = |name, code, known, (refusal, leaf)| cases.push((name, code, known, refusal, leaf));
    let mut fixture = SecretFixture::new();
    let request = unregistered_request(&mut fixture);
    add(
        "unknown key",
        Code::UnknownKey,
        false,
        fixture.expect_refusal(&request, PATH, 0),
    );
    let request = RequestParams {
        local_time_ms: fixture.world.log_time_ms() + CLOCKS_APART_MS_MAX + 1,
        ..fixture.request()
    };
    add(
        "clock apart",
        Code::ClockApart,
        false,
        fixture.expect_refusal(&request, PATH, 0),
    );
    let request = fixture.request();
    add(
        "bad path",
        Code::BadPath,
        true,
        fixture.expect_refusal(&request, "prod/../key", 0),
    );
    add(
        "no such path",
        Code::NotFound,
        true,
        fixture.expect_refusal(&request, "prod/none", 0),
    );
    add(
        "no such version",
        Code::NotFound,
        true,
        fixture.expect_refusal(&request, PATH, 2),
    );
    add(
        "forbidden",
        Code::Denied,
        true,
        fixture.expect_refusal(&guest_network_request(&fixture), PATH, 0),
    );
    let request = unauthorized_request(&mut fixture);
    add(
        "not permitted",
        Code::Denied,
        true,
        fixture.expect_refusal(&request, PATH, 0),
    );
    cases
}

#[test]
fn every_refusal_has_its_code_and_leaves_a_leaf_that_says_so() {
    for (name, code, known, refusal, leaf) in refusals() {
        assert_eq!(refusal.code, code, "{name}");
        assert!(!refusal.message.is_empty(), "{name}");
        assert!(!leaf.allowed, "{name}");
        assert_eq!(
            (leaf.code, leaf.outcome.as_str()),
            (code as u32, code.title()),
            "{name}"
        );
        assert_eq!(leaf.principal.is_empty(), !known, "{name}");
        assert_eq!(leaf.principal_name.is_empty(), !known, "{name}");
        assert!(
            leaf.secret.is_empty() && leaf.version == 0,
            "{name}: nothing was released"
        );
        assert_eq!(
            (leaf.action.as_str(), leaf.request_hash.len(), leaf.salt.len()),
            ("read", 32, 16),
            "{name}"
        );
        assert_eq!(leaf.client_key.len(), 32, "{name}: also of whom nobody knows");
    }
}

#[test]
fn a_refused_ruling_would_release_nothing() {
    let mut fixture = SecretFixture::new();
    let request = unregistered_request(&mut fixture);
    assert_eq!(fixture.decide_read(&request, PATH, 0).released_record_hash(), None);
    assert_eq!(
        fixture
            .decide_read(&guest_network_request(&fixture), PATH, 0)
            .released_record_hash(),
        None
    );
}

#[test]
fn clocks_sixty_seconds_apart_release_and_one_millisecond_more_refuses_in_both_directions() {
    let fixture = SecretFixture::new();
    let clocks_ms = fixture.world.log_time_ms();
    // Log time stays ahead after wrong clocks are corrected, and that must not cause refusals.
    for log_time_ms in [clocks_ms, clocks_ms + DAY_MS] {
        let releases_at = |local_time_ms| {
            let request = RequestParams {
                local_time_ms,
                log_time_ms,
                ..fixture.request()
            };
            fixture.decide_read(&request, PATH, 0).released_record_hash().is_some()
        };
        assert!(releases_at(clocks_ms + CLOCKS_APART_MS_MAX) && releases_at(clocks_ms - CLOCKS_APART_MS_MAX));
        assert!(!releases_at(clocks_ms + CLOCKS_APART_MS_MAX + 1) && !releases_at(clocks_ms - CLOCKS_APART_MS_MAX - 1));
        assert!(!releases_at(0) && !releases_at(u64::MAX));
    }
}

#[test]
fn a_principal_has_expired_when_either_clock_says_so() {
    let mut fixture = SecretFixture::new();
    let author = fixture.world.unregistered_author();
    let expires_ms = CREATED_MS + DAY_MS;
    let registration = v1::RegisterPrincipal {
        expires_ms,
        name: "spiffe://test/short".to_owned(),
        ..fixture.world.registration(&author, "short")
    };
    assert_eq!(
        fixture.world.submit_as_operators(Payload::Register(registration)).code,
        0
    );
    let code = |local_time_ms, log_time_ms| {
        let request = RequestParams {
            client_key: author.fingerprint(),
            local_time_ms,
            log_time_ms,
            clocks_ms: local_time_ms,
            ..fixture.request()
        };
        fixture.expect_refusal(&request, PATH, 0).0.code
    };
    // Before it expires, the principal is known, and denied because no policy permits the read.
    assert_eq!(code(expires_ms - 1, expires_ms - 1), Code::Denied);
    assert_eq!(
        code(expires_ms, expires_ms - 1),
        Code::UnknownKey,
        "by this node's clock"
    );
    assert_eq!(code(expires_ms - 1, expires_ms), Code::UnknownKey, "by log time");
    assert_eq!(code(expires_ms, expires_ms), Code::UnknownKey);
}

#[test]
fn a_removed_or_suspended_principal_and_a_replaced_key_are_refused_and_told_why() {
    let mut fixture = SecretFixture::new();
    let old = fixture.request();
    let new = fixture.world.unregistered_author();
    let rekey = v1::RekeyPrincipal {
        id: fixture.agent.id.bytes().to_vec().into(),
        keys: vec![new.key.verifying_key().spki().to_vec().into()],
    };
    assert_eq!(fixture.world.submit_as_operators(Payload::Rekey(rekey)).code, 0);
    let assert_refused = |fixture: &SecretFixture, request: &RequestParams, reason: &str| {
        let refusal = fixture.expect_refusal(request, PATH, 0).0;
        assert!(
            refusal.code == Code::UnknownKey && refusal.message.ends_with(reason),
            "{}",
            refusal.message
        );
    };
    assert_refused(&fixture, &old, "has another key now");
    let request = RequestParams {
        client_key: new.fingerprint(),
        ..fixture.request()
    };
    assert!(
        fixture.decide_read(&request, PATH, 0).released_record_hash().is_some(),
        "the new key"
    );
    let suspend = v1::SuspendPrincipal {
        id: fixture.agent.id.bytes().to_vec().into(),
    };
    assert_eq!(fixture.world.submit_as_operators(Payload::Suspend(suspend)).code, 0);
    assert_refused(&fixture, &request, "is suspended");
    let remove = v1::RemovePrincipal {
        id: fixture.agent.id.bytes().to_vec().into(),
    };
    assert_eq!(fixture.world.submit_as_operators(Payload::Remove(remove)).code, 0);
    assert_refused(&fixture, &request, "was removed");
}

#[test]
fn a_stranger_learns_nothing_of_who_was_registered() {
    let mut fixture = SecretFixture::new();
    let request = unregistered_request(&mut fixture);
    let (unknown, _) = fixture.expect_refusal(&request, PATH, 0);
    assert!(!unknown.message.contains("spiffe://"), "{}", unknown.message);
    let remove = v1::RemovePrincipal {
        id: fixture.agent.id.bytes().to_vec().into(),
    };
    assert_eq!(fixture.world.submit_as_operators(Payload::Remove(remove)).code, 0);
    assert_eq!(fixture.expect_refusal(&request, PATH, 0).0, unknown);
}

#[test]
fn each_second_spelling_of_a_path_is_refused_before_policies_are_asked() {
    let fixture = SecretFixture::new();
    let long = "a".repeat(600);
    for path in [
        "",
        "/prod/stripe/key",
        "prod/stripe/key/",
        "prod//stripe/key",
        "prod/./stripe/key",
        "prod/x/../stripe/key",
        "prod/stripe/%6bey",
        "Prod/stripe/key",
        "prod/stripe/kеy",
        "prod/stripe/key\0",
        "prod/stripe/key\n",
        "prod\\stripe\\key",
        long.as_str(),
    ] {
        let (refusal, leaf) = fixture.expect_refusal(&fixture.request(), path, 0);
        assert_eq!(refusal.code, Code::BadPath, "{path:?}");
        assert!(leaf.policies.is_empty() && leaf.inputs_digest.is_empty(), "{path:?}");
    }
}

#[test]
fn an_unauthorised_reader_cannot_tell_whether_a_secret_exists() {
    let mut fixture = SecretFixture::new();
    let request = unauthorized_request(&mut fixture);
    let path = "prod/stripe/later";
    let (before, _) = fixture.expect_refusal(&request, path, 0);
    let id = fixture.world.secret_id();
    fixture.world.write(&mut fixture.agent, path, id, 1, b"value");
    assert_eq!(fixture.expect_refusal(&request, path, 0).0, before);
    let delete = v1::SecretVersions {
        tenant: fixture.world.roster.first_tenant.bytes().to_vec().into(),
        path: path.to_owned(),
        secret: id.bytes().to_vec().into(),
        versions: Vec::new(),
        latest: 1,
    };
    let command = fixture.world.command(Payload::Delete(delete), &[&fixture.agent]);
    assert_eq!(fixture.world.submit(&command).code, 0);
    assert_eq!(fixture.expect_refusal(&request, path, 0).0, before);
    assert_eq!(fixture.expect_refusal(&request, path, 1).0.code, Code::Denied);
    assert_eq!(fixture.expect_refusal(&request, path, 2).0.code, Code::Denied);
}

fn delete(fixture: &mut SecretFixture, versions: Vec<u64>, latest: u64) {
    let delete = v1::SecretVersions {
        tenant: fixture.world.roster.first_tenant.bytes().to_vec().into(),
        path: PATH.to_owned(),
        secret: fixture.id.bytes().to_vec().into(),
        versions,
        latest,
    };
    let command = fixture.world.command(Payload::Delete(delete), &[&fixture.agent]);
    let outcome = fixture.world.submit(&command);
    assert_eq!(outcome.code, 0, "{}", outcome.message);
}

#[test]
fn a_deleted_version_looks_like_one_that_never_was() {
    let mut fixture = SecretFixture::new();
    fixture.write(2, b"second");
    let nonexistent = fixture.expect_refusal(&fixture.request(), PATH, 3).0;
    delete(&mut fixture, vec![2], 2);
    let deleted = fixture.expect_refusal(&fixture.request(), PATH, 2).0;
    assert_eq!(deleted.code, Code::NotFound);
    assert_eq!(deleted.message.replace('2', "3"), nonexistent.message);
    assert_eq!((deleted.because, deleted.next), (nonexistent.because, nonexistent.next));
    assert_eq!(
        fixture.expect_refusal(&fixture.request(), PATH, 0).0.code,
        Code::NotFound,
        "the latest is deleted"
    );
    assert!(
        fixture
            .decide_read(&fixture.request(), PATH, 1)
            .released_record_hash()
            .is_some(),
        "the first is not"
    );
}

#[test]
fn a_version_past_its_time_to_live_is_not_found_by_either_clock() {
    let mut fixture = SecretFixture::new();
    let mut put = fixture.world.put(&mut fixture.agent, PATH, fixture.id, 2, b"short");
    put.message.ttl_ms = 10_000;
    let outcome = fixture.world.submit_put(&fixture.agent, &put);
    assert_eq!(outcome.code, 0, "{}", outcome.message);
    let start = fixture.world.log_time_ms();
    let is_found = |local: u64, log: u64| {
        let request = RequestParams {
            local_time_ms: start + local,
            log_time_ms: start + log,
            ..fixture.request()
        };
        let ruling = fixture.decide_read(&request, PATH, 2);
        ruling.released_record_hash().is_some()
    };
    assert!(is_found(0, 0) && is_found(9_999, 9_999));
    assert!(!is_found(10_000, 0), "by this node's clock");
    assert!(!is_found(0, 10_000), "by log time");
}

#[test]
fn a_denial_names_the_policy_that_forbids_with_file_line_and_note() {
    let fixture = SecretFixture::new();
    let (refusal, leaf) = fixture.expect_refusal(&guest_network_request(&fixture), PATH, 0);
    assert_eq!(
        refusal.because,
        ["forbid \"office-hours\"  test.cedar:3   (not from the guest network)"]
    );
    assert_eq!(leaf.policies, ["forbid \"office-hours\"  test.cedar:3"]);
    assert_eq!(refusal.message, format!("spiffe://test/agent may not read {PATH}"));
    assert!(!refusal.next.is_empty());
}

#[test]
fn a_denial_for_want_of_a_policy_says_that_none_permits() {
    let mut fixture = SecretFixture::new();
    let request = unauthorized_request(&mut fixture);
    let (refusal, leaf) = fixture.expect_refusal(&request, PATH, 0);
    assert_eq!(refusal.because[0], "no policy permits it");
    assert!(leaf.policies.is_empty());
    assert_eq!(leaf.inputs_digest.len(), 32);
}

#[test]
fn a_policy_that_fails_to_evaluate_denies() {
    let mut fixture = SecretFixture::new();
    let text = format!(
        "{POLICIES}\n@id(\"broken\")\nforbid(principal, action == Action::\"read\", resource) when {{ context.logTime * context.logTime > 0 }};"
    );
    assert_eq!(fixture.world.set_policies(&text).code, 0);
    let (refusal, _) = fixture.expect_refusal(&fixture.request(), PATH, 0);
    assert_eq!(refusal.code, Code::Denied);
    assert!(
        refusal.because.iter().any(|line| line.contains("evaluation failed")),
        "{:?}",
        refusal.because
    );
}

#[test]
fn a_second_look_after_a_change_of_policy_or_a_new_version_sees_it() {
    let mut fixture = SecretFixture::new();
    let (permit, _) = fixture.expect_permit(PATH, 0);
    let recheck = fixture.decide_read(&fixture.request(), PATH, 0);
    assert!(permit.is_confirmed_by(&recheck));
    fixture.write(2, b"second");
    let recheck = fixture.decide_read(&fixture.request(), PATH, 0);
    assert!(!permit.is_confirmed_by(&recheck), "the latest is another");
    let recheck = fixture.decide_read(&fixture.request(), PATH, 1);
    assert!(permit.is_confirmed_by(&recheck));
    assert_eq!(fixture.world.set_policies("").code, 0);
    let recheck = fixture.decide_read(&fixture.request(), PATH, 1);
    assert!(!permit.is_confirmed_by(&recheck), "policy says otherwise now");
    assert_eq!(recheck.released_record_hash(), None);
}

#[test]
fn a_group_of_decisions_is_one_append_and_each_gets_its_own_index() {
    let mut fixture = SecretFixture::new();
    let log = Log::default();
    let other = unregistered_request(&mut fixture);
    block_on(gate::record(&log, vec![fixture.decide_read(&other, PATH, 0)])).unwrap();
    let rulings = vec![
        fixture.decide_read(&fixture.request(), PATH, 0),
        fixture.decide_read(&other, PATH, 0),
        fixture.decide_read(&fixture.request(), "prod/none", 0),
    ];
    let outcomes: Vec<(&str, u64)> = block_on(gate::record(&log, rulings))
        .unwrap()
        .iter()
        .map(|outcome| match outcome {
            Recorded::Permitted(_, receipt) => ("permitted", receipt.index()),
            Recorded::Answered(_, receipt) => ("answered", receipt.index()),
            Recorded::Refused(_, receipt) => ("refused", receipt.index()),
            Recorded::MaySign(_, receipt) => ("may sign", receipt.index()),
        })
        .collect();
    assert_eq!(outcomes, [("permitted", 1), ("refused", 2), ("refused", 3)]);
    assert_eq!(*log.appends.lock().unwrap(), 2);
    assert_eq!(log.decoded()[1].code, 0);
    assert_eq!(log.decoded()[3].code, Code::NotFound as u32);
}

#[test]
fn when_the_audit_log_takes_nothing_no_decision_comes_back() {
    let mut fixture = SecretFixture::new();
    let other = unregistered_request(&mut fixture);
    let log = Log {
        full: true,
        ..Log::default()
    };
    let rulings = vec![
        fixture.decide_read(&fixture.request(), PATH, 0),
        fixture.decide_read(&other, PATH, 0),
    ];
    let error = block_on(gate::record(&log, rulings)).unwrap_err();
    assert_eq!(error.reason, "no space left");
    assert!(log.leaves.lock().unwrap().is_empty());
}

#[test]
fn a_leaf_stays_readable_whatever_the_asker_sends() {
    let fixture = SecretFixture::new();
    for text in [
        "a".repeat(10_000_000),
        "\u{1F511}".repeat(100_000),
        "\n\0\u{7f}".repeat(1_000),
    ] {
        let request = RequestParams {
            purpose: text.clone(),
            ..fixture.request()
        };
        let (refusal, leaf) = fixture.expect_refusal(&request, &text, 0);
        assert_eq!(refusal.code, Code::BadPath);
        assert!(leaf.purpose.len() <= 512 && leaf.resource.len() <= 512);
        assert!(!leaf.purpose.chars().any(char::is_control));
        let (_, leaf) = fixture.read(&request, PATH, 0);
        assert!(leaf.allowed, "a purpose is noted, not judged");
    }
}

#[test]
fn a_leaf_stays_readable_however_many_policies_decide() {
    let mut fixture = SecretFixture::new();
    let name = "n".repeat(100);
    let text: String = (0..200)
        .map(|number| format!("@id(\"{name}{number}\")\npermit(principal, action, resource);\n"))
        .collect();
    assert_eq!(fixture.world.set_policies(&text).code, 0);
    let (_, leaf) = fixture.read(&fixture.request(), PATH, 0);
    assert!(leaf.policies[0].contains(&format!("{name}0")));
    let listed_count = leaf.policies.len() - 1;
    assert!(listed_count >= 20, "{listed_count}");
    assert_eq!(leaf.policies[listed_count], format!("and {} more", 200 - listed_count));
}

#[test]
fn an_answer_without_key_material_is_ruled_and_recorded_too() {
    let mut fixture = SecretFixture::new();
    let unauthorized = unauthorized_request(&mut fixture);
    for (action, path, folder) in [
        (Action::List, Some("prod/stripe"), true),
        (Action::List, Some(""), true),
        (Action::ReadMetadata, Some(PATH), false),
        (Action::ReadPolicy, None, false),
        (Action::ReadAudit, None, false),
        (Action::ReadStatus, None, false),
    ] {
        let rule = |request: &RequestParams| {
            fixture
                .with_context(request, |context, requester| {
                    decide_answer(context, requester, action, path, folder)
                })
                .unwrap()
        };
        let (outcome, leaf) = record_ruling(rule(&fixture.request()));
        let Recorded::Answered(caller, _) = outcome else {
            panic!("{action:?} is permitted")
        };
        assert_eq!(
            (caller.subject.id, caller.client_key),
            (fixture.agent.id, fixture.request().client_key)
        );
        assert_eq!((leaf.allowed, leaf.action.as_str()), (true, action.name()));
        assert_eq!(leaf.resource, path.unwrap_or("(cluster)"));

        let (outcome, leaf) = record_ruling(rule(&unauthorized));
        let Recorded::Refused(refusal, _) = outcome else {
            panic!("{action:?} is not permitted")
        };
        assert_eq!((refusal.code, leaf.code), (Code::Denied, Code::Denied as u32));
        assert!(!leaf.allowed);
    }
}

#[test]
fn an_answer_about_a_bad_path_is_refused_and_so_is_one_to_a_stranger() {
    let mut fixture = SecretFixture::new();
    let unregistered = unregistered_request(&mut fixture);
    let rule = |request: &RequestParams, path: &str| {
        let ruling = fixture.with_context(request, |context, requester| {
            decide_answer(context, requester, Action::List, Some(path), true)
        });
        match record_ruling(ruling.unwrap()) {
            (Recorded::Refused(refusal, _), _) => refusal.code,
            other => panic!("{other:?}"),
        }
    };
    for path in ["prod/", "prod/..", "PROD", "/"] {
        assert_eq!(rule(&fixture.request(), path), Code::BadPath, "{path}");
    }
    assert_eq!(rule(&unregistered, "prod"), Code::UnknownKey);
}

#[test]
fn a_listing_shows_only_what_the_asker_may_see() {
    let mut fixture = SecretFixture::new();
    let text = "permit(principal, action == Action::\"list\", resource in Folder::\"prod/stripe\");";
    assert_eq!(fixture.world.set_policies(text).code, 0);
    let request = fixture.request();
    let is_visible = |path: &str, folder: bool| {
        fixture.with_context(&request, |context, requester| {
            let caller = Caller::find(context, requester.client_key, None).unwrap().unwrap();
            is_allowed_at(context, requester, &caller, Action::List, path, folder)
        })
    };
    assert!(is_visible(PATH, false) && is_visible("prod/stripe/x", true));
    assert!(
        !is_visible("prod/paypal/key", false) && !is_visible("prod", true) && !is_visible("prod/stripe2/key", false)
    );
}

#[test]
fn each_seeded_bug_is_found_by_its_test_here() {
    symbolon_sabotage::caught_in(file!());
}

#[test]
fn a_permit_must_apply_both_at_a_lagging_log_time_and_by_the_clocks() {
    let mut fixture = SecretFixture::new();
    let (middle_ms, now_ms) = (CREATED_MS + 600_000, CREATED_MS + 1_200_000);
    for (comparison, is_allowed) in [("<", false), (">", false), ("!=", true)] {
        let text = format!(
            r#"permit(principal, action == Action::"read", resource) when {{ context.logTime {comparison} {middle_ms} }};"#
        );
        assert_eq!(fixture.world.set_policies(&text).code, 0);
        let request = RequestParams {
            log_time_ms: CREATED_MS,
            local_time_ms: now_ms,
            clocks_ms: now_ms,
            ..fixture.request()
        };
        let ruling = fixture.decide_read(&request, PATH, 0);
        assert_eq!(ruling.released_record_hash().is_some(), is_allowed, "{text}");
    }
}
