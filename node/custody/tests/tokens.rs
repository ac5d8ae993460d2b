//! Tests each check that a node makes before it signs its part of a token.

use crate::common::signing::{ISSUER, TOKEN_POLICY, assert_applied, claims_of, grant, token_of};
use crate::common::{Log, RequestParams, SecretFixture, block_on, record_ruling};
use serde_json::json;
use symbolon_crypto::enc::sha256;
use symbolon_crypto::threshold_rsa::{PartialSignature, combine};
use symbolon_custody::freshness::{Deadline, FRESH_MS_MAX};
use symbolon_custody::gate::{self, GrantError, SigningGrant};
use symbolon_wire::Code;
use symbolon_wire::ids::PrincipalKind;
use symbolon_wire::rights::EXTENSION_MARK;
use symbolon_wire::v1::{self, command_body::Payload};

/// Returns the token that a node would sign, or the code of its refusal.
fn token(
    fixture: &SecretFixture,
    params: &RequestParams,
    request: &v1::IssueRequest,
) -> Result<v1::UnsignedToken, Code> {
    let permit = fixture.issue(params, request).map_err(|refusal| refusal.code)?;
    Ok(token_of(permit))
}

/// Returns the end of the token that the fixture's agent gets for `audience`, or the code of the refusal.
fn token_end(fixture: &SecretFixture, audience: &str) -> Result<u64, Code> {
    token(fixture, &fixture.request(), &fixture.token_request(audience)).map(|token| token.end_s)
}

#[test]
fn any_t_nodes_sign_a_token_and_fewer_do_not() {
    for n in [3, 5] {
        let fixture = SecretFixture::with_tokens(n);
        let request = fixture.token_request("crm");
        let sign = |position| {
            let grant = grant(fixture.issue(&fixture.request(), &request).unwrap());
            let at_rest = fixture.carrier_fragment(position, grant.carrier());
            fixture.holder(position).sign(grant, &at_rest).unwrap()
        };
        let parts: Vec<Vec<u8>> = (0..n).map(sign).collect();
        let token = token(&fixture, &fixture.request(), &request).unwrap();
        let key = token.key.unwrap().parse().unwrap();
        for selection in 0_u32..1 << n {
            let all_parts = (1..)
                .zip(&parts)
                .map(|(position, bytes)| PartialSignature { position, bytes });
            let selected: Vec<_> = all_parts
                .filter(|part| selection & (1 << (part.position - 1)) != 0)
                .collect();
            let signature = combine(&key, token.signing_input.as_bytes(), &selected);
            assert_eq!(signature.is_some(), selected.len() > n / 2, "{selection:b}");
        }
    }
}

#[test]
fn the_claims_come_from_the_state_of_the_node() {
    let fixture = SecretFixture::with_tokens(3);
    let request = fixture.token_request("crm");
    let expected = json!({
        "iss": ISSUER,
        "sub": "spiffe://test/agent",
        "aud": "api://crm",
        "iat": request.start_s,
        "exp": request.start_s + 900,
        "registration": hex::encode(fixture.agent_id()),
        "owner": "owner@test",
        "groups": ["testers"],
    });
    assert_eq!(
        claims_of(&token(&fixture, &fixture.request(), &request).unwrap()),
        expected
    );
}

#[test]
fn a_node_with_a_wrong_clock_signs_nothing() {
    let fixture = SecretFixture::with_tokens(3);
    let mut params = fixture.request();
    params.local_time_ms += 61_000;
    assert_eq!(
        token(&fixture, &params, &fixture.token_request("crm")),
        Err(Code::ClockApart)
    );
}

#[test]
fn a_permission_covers_only_its_own_audience_and_principal() {
    let mut fixture = SecretFixture::with_tokens(3);
    assert!(token_end(&fixture, "crm").is_ok());
    assert_eq!(token_end(&fixture, "payroll"), Err(Code::Denied));
    assert_eq!(
        token_end(&fixture, "unknown"),
        Err(Code::Denied),
        "the names of audiences are not revealed"
    );
    for name in ["", "crm/x", "../tokens/crm", "CRM"] {
        assert_eq!(token_end(&fixture, name), Err(Code::BadPath), "{name}");
    }
    for (client_key, code) in [
        (fixture.world.agent("other").fingerprint(), Code::Denied),
        ([9; 32], Code::UnknownKey),
    ] {
        let params = RequestParams {
            client_key,
            ..fixture.request()
        };
        assert_eq!(token(&fixture, &params, &fixture.token_request("crm")), Err(code));
    }
}

#[test]
fn no_policy_grants_tokens_unless_its_scope_names_the_action() {
    let mut fixture = SecretFixture::with_tokens(3);
    for policy in [
        "permit(principal, action, resource);",
        r#"permit(principal == Agent::"spiffe://test/agent", action, resource in Folder::"tokens");"#,
        r#"permit(principal, action, resource) when { action != Action::"destroy" };"#,
        r#"permit(principal, action in [Action::"read", Action::"write"], resource);"#,
    ] {
        assert_applied(&fixture.world.set_policies(policy));
        assert_eq!(token_end(&fixture, "crm"), Err(Code::Denied), "{policy}");
    }
    let listed = r#"permit(principal, action in [Action::"read", Action::"issue"], resource);"#;
    assert_applied(&fixture.world.set_policies(listed));
    assert!(token_end(&fixture, "crm").is_ok());
    assert_eq!(token_end(&fixture, "unknown"), Err(Code::NotFound));
}

#[test]
fn a_forbid_of_every_action_also_forbids_tokens() {
    let mut fixture = SecretFixture::with_tokens(3);
    let policies = format!(r#"{TOKEN_POLICY} forbid(principal in Group::"testers", action, resource);"#);
    assert_applied(&fixture.world.set_policies(&policies));
    assert_eq!(token_end(&fixture, "crm"), Err(Code::Denied));
}

#[test]
fn a_suspension_stops_tokens_even_after_they_were_permitted() {
    let fixture = SecretFixture::with_tokens(3);
    let partial = Payload::Limit(v1::LimitPrincipal {
        id: fixture.agent_id(),
        suspension: Some(v1::Suspension {
            path: "tokens".to_owned(),
            ..v1::Suspension::default()
        }),
    });
    let whole = Payload::Suspend(v1::SuspendPrincipal { id: fixture.agent_id() });
    for (suspension, code) in [(partial, Code::Denied), (whole, Code::UnknownKey)] {
        let mut fixture = SecretFixture::with_tokens(3);
        let request = fixture.token_request("crm");
        let permit = fixture.issue(&fixture.request(), &request).unwrap();
        assert!(permit.is_confirmed_by(&fixture.decide_issue(&fixture.request(), &request)));

        assert_applied(&fixture.world.submit_as_operators(suspension));
        assert_eq!(token_end(&fixture, "crm"), Err(code));
        assert!(!permit.is_confirmed_by(&fixture.decide_issue(&fixture.request(), &request)));
    }
}

#[test]
fn a_token_starts_within_the_last_three_minutes_of_the_clock_of_the_node() {
    let fixture = SecretFixture::with_tokens(3);
    let now_s = fixture.request().local_time_ms / 1000;
    // Log time can stay ahead of the clocks, and must not matter.
    let mut params = fixture.request();
    params.log_time_ms += 30_000;
    for (start_s, is_signed) in [
        (now_s, true),
        (now_s - 180, true),
        (now_s + 1, false),
        (now_s - 181, false),
        (u64::MAX, false),
    ] {
        let request = v1::IssueRequest {
            start_s,
            ..fixture.token_request("crm")
        };
        let code = token(&fixture, &params, &request).err();
        assert_eq!(code, (!is_signed).then_some(Code::Expired), "{start_s}");
    }
}

#[test]
fn a_client_can_shorten_a_token_but_not_extend_it() {
    let fixture = SecretFixture::with_tokens(3);
    let start_s = fixture.token_request("crm").start_s;
    let end_for = |end_s| {
        let request = v1::IssueRequest {
            end_s,
            ..fixture.token_request("crm")
        };
        token(&fixture, &fixture.request(), &request).map(|token| claims_of(&token)["exp"].as_u64().unwrap())
    };
    assert_eq!(end_for(start_s + 300), Ok(start_s + 300));
    assert_eq!(end_for(u64::MAX), Ok(start_s + 900));
    assert_eq!(end_for(start_s + 1), Err(Code::Expired));
}

#[test]
fn a_token_expires_with_the_registration() {
    let mut fixture = SecretFixture::with_tokens(3);
    let expires_ms = fixture.world.log_time_ms() + 120_000;
    assert_applied(&fixture.world.submit_as_operators(Payload::Change(v1::ChangePrincipal {
        id: fixture.agent_id(),
        previous: 1,
        expires_ms,
        ..v1::ChangePrincipal::default()
    })));
    assert_eq!(token_end(&fixture, "crm"), Ok(expires_ms / 1000));
}

/// Registers a person, who approves `action` on `path` for the fixture's agent until `until_ms`.
pub(crate) fn approve(
    fixture: &mut SecretFixture,
    (name, previous): (&str, u64),
    (action, path): (&str, &str),
    until_ms: u64,
) {
    let person = fixture.world.unregistered_author();
    let registration = v1::RegisterPrincipal {
        kind: PrincipalKind::Person as u32,
        owner: format!("{name}@test"),
        ..fixture.world.registration(&person, name)
    };
    assert_applied(&fixture.world.submit_as_operators(Payload::Register(registration)));
    let approval = Payload::Approve(v1::ApproveAccess {
        holder: fixture.agent_id(),
        holder_name: "spiffe://test/agent".to_owned(),
        what: vec![v1::Approved {
            action: action.to_owned(),
            path: path.to_owned(),
            folder: false,
        }],
        until_ms,
        previous,
        ..v1::ApproveAccess::default()
    });
    let command = fixture.world.command(approval, &[&person]);
    assert_applied(&fixture.world.submit(&command));
}

#[test]
fn a_token_expires_with_the_earliest_approval_that_it_needed() {
    let mut fixture = SecretFixture::with_tokens(3);
    let policies = r#"permit(principal is Person, action == Action::"approve", resource);
        permit(principal, action == Action::"issue", resource) when { context.approvals >= 2 };"#;
    assert_applied(&fixture.world.set_policies(policies));
    let now_ms = fixture.world.log_time_ms();
    approve(&mut fixture, ("first", 0), ("issue", "tokens/crm"), now_ms + 300_000);
    approve(&mut fixture, ("second", 1), ("read", "tokens/crm"), now_ms + 60_000);
    assert_eq!(token_end(&fixture, "crm"), Err(Code::ApprovalMissing));
    approve(&mut fixture, ("third", 2), ("issue", "tokens/crm"), now_ms + 120_000);
    assert_eq!(token_end(&fixture, "crm"), Ok(now_ms / 1000 + 120));

    assert_applied(&fixture.world.set_policies(&format!("{policies} {TOKEN_POLICY}")));
    assert_eq!(
        token_end(&fixture, "crm"),
        Ok(now_ms / 1000 + 840),
        "it no longer needs them"
    );
}

#[test]
fn a_request_to_extend_an_approval_does_not_count_one_that_expires_soon() {
    let mut fixture = SecretFixture::with_tokens(3);
    let policies = r#"permit(principal is Person, action == Action::"approve", resource);
        permit(principal, action == Action::"issue", resource) when { context.approvals >= 1 };"#;
    assert_applied(&fixture.world.set_policies(policies));
    let until_ms = fixture.world.log_time_ms() + 120_000;
    approve(&mut fixture, ("lead", 0), ("issue", "tokens/crm"), until_ms);
    let refusal_code = |purpose: String| {
        let params = RequestParams {
            purpose,
            local_time_ms: until_ms - 5_000,
            clocks_ms: until_ms - 5_000,
            ..fixture.request()
        };
        token(&fixture, &params, &fixture.token_request("crm")).err()
    };
    assert_eq!(refusal_code(String::new()), None);
    assert_eq!(refusal_code(format!("[{EXTENSION_MARK}]")), Some(Code::ApprovalMissing));
}

#[test]
fn only_the_key_that_operators_chose_signs() {
    let mut fixture = SecretFixture::with_tokens(3);
    let signing_key = |fixture: &SecretFixture| {
        let token = token(fixture, &fixture.request(), &fixture.token_request("crm")).unwrap();
        symbolon_wire::jwt::key_id(&token.key.unwrap().modulus).to_vec()
    };
    let old = fixture.authority().signing;
    let new = fixture.deal_confirmed_key(1);
    assert_eq!(signing_key(&fixture), old);
    assert_applied(&fixture.set_keys(&[&old, &new], &old));
    assert_eq!(signing_key(&fixture), old);

    let request = fixture.token_request("crm");
    let permit = fixture.issue(&fixture.request(), &request).unwrap();
    assert_applied(&fixture.set_keys(&[&new], &new));
    assert_eq!(signing_key(&fixture), new);
    assert!(!permit.is_confirmed_by(&fixture.decide_issue(&fixture.request(), &request)));
}

#[test]
fn the_audit_log_identifies_the_token_before_it_is_signed() {
    let fixture = SecretFixture::with_tokens(3);
    let request = fixture.token_request("crm");
    let (_, leaf) = record_ruling(fixture.decide_issue(&fixture.request(), &request));
    let token = token(&fixture, &fixture.request(), &request).unwrap();
    let hash = hex::encode(sha256(token.signing_input.as_bytes()));
    assert_eq!(
        (leaf.action.as_str(), leaf.resource.as_str(), leaf.allowed),
        ("issue", "tokens/crm", true)
    );
    assert_eq!(
        leaf.policies.last(),
        Some(&format!("signed {hash}, exp {}", token.end_s))
    );

    let full_log = Log {
        full: true,
        ..Log::default()
    };
    let ruling = fixture.decide_issue(&fixture.request(), &request);
    assert!(block_on(gate::record(&full_log, vec![ruling])).is_err());
}

#[test]
fn a_decision_that_is_too_old_signs_nothing() {
    let fixture = SecretFixture::with_tokens(3);
    let permit = fixture
        .issue(&fixture.request(), &fixture.token_request("crm"))
        .unwrap();
    let late_grant = SigningGrant::new(permit, Deadline::start(0), FRESH_MS_MAX);
    assert_eq!(late_grant.unwrap_err(), GrantError::TooLate);
}

#[test]
fn an_agent_that_is_named_like_a_job_does_not_pass_for_that_job() {
    let mut fixture = SecretFixture::with_tokens(3);
    assert_applied(
        &fixture
            .world
            .set_policies(r#"permit(principal, action == Action::"issue", resource);"#),
    );
    for (name, code) in [
        (format!("job/{}", "ab".repeat(16)), Some(Code::Denied)),
        ("job/nightly".to_owned(), None),
    ] {
        let params = RequestParams {
            client_key: fixture.world.agent(&name).fingerprint(),
            ..fixture.request()
        };
        assert_eq!(
            token(&fixture, &params, &fixture.token_request("crm")).err(),
            code,
            "{name}"
        );
    }
}
