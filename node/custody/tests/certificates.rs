//! Tests each check that a node makes before it signs its part of a certificate.

use crate::common::certificates::{CERTIFICATE_POLICY, LIFETIME_S};
use crate::common::signing::assert_applied;
use crate::common::{RequestParams, SecretFixture, record_ruling};
use crate::tokens::approve;
use bytes::Bytes;
use symbolon_crypto::enc::sha256;
use symbolon_crypto::threshold_rsa::{PartialSignature, combine};
use symbolon_custody::gate;
use symbolon_wire::Code;
use symbolon_wire::certificates::CERTIFICATES_PER_HOLDER_MAX;
use symbolon_wire::v1;
use symbolon_wire::x509::{Issuer, Profile};

#[test]
fn two_nodes_sign_a_certificate_in_the_name_of_the_caller() {
    let mut fixture = SecretFixture::with_ca();
    let proposal = fixture.recorded_proposal(&["db"]);
    let grant = || fixture.certificate(&fixture.request(), &proposal).unwrap();
    let authority = fixture.ca();
    let issuer = Issuer::of(authority.signing_key().unwrap()).unwrap();
    let message = issuer.unsigned_certificate(Profile::Second, &proposal.serial(fixture.agent.id), "agent", &proposal);
    assert_eq!(grant().document().message(), message);

    let sign = |position| {
        let at_rest = fixture.carrier_fragment(position, grant().carrier());
        fixture.holder(position).sign(grant(), &at_rest).unwrap()
    };
    let (first, third) = (sign(0), sign(2));
    let parts = [(1, &first), (3, &third)].map(|(position, bytes)| PartialSignature { position, bytes });
    let key = grant().document().key().unwrap().parse().unwrap();
    assert!(combine(&key, &message, &parts).is_some());
    assert!(combine(&key, &message, &parts[..1]).is_none());
}

#[test]
fn each_host_and_the_own_name_need_a_policy_that_names_the_action() {
    let mut fixture = SecretFixture::with_ca();
    let with_other_host = fixture.recorded_proposal(&["db", "other"]);
    assert_eq!(fixture.refusal_of(&with_other_host), Some(Code::Denied));
    let proposal = fixture.recorded_proposal(&["db"]);
    assert_eq!(fixture.refusal_of(&proposal), None);
    for policy in [
        "permit(principal, action, resource);",
        r#"permit(principal, action == Action::"issue", resource in Folder::"certs/hosts");"#,
        r#"permit(principal, action == Action::"issue", resource == Secret::"certs/own");"#,
        r#"permit(principal, action == Action::"issue", resource in Folder::"tokens");"#,
    ] {
        assert_applied(&fixture.world.set_policies(policy));
        assert_eq!(fixture.refusal_of(&proposal), Some(Code::Denied), "{policy}");
        assert_eq!(
            fixture.terms(&fixture.request(), &["db"]),
            Err(Code::Denied),
            "{policy}"
        );
    }
}

#[test]
fn a_host_cannot_be_spelled_past_its_policy() {
    let mut fixture = SecretFixture::with_ca();
    let policies = r#"permit(principal, action == Action::"issue", resource);
        forbid(principal, action, resource == Secret::"certs/hosts/db");"#;
    assert_applied(&fixture.world.set_policies(policies));
    for host in ["DB", "db.", "*", "x/../db", "db\0"] {
        let proposal = fixture.proposal(&[host]);
        assert_eq!(fixture.certify(&proposal).code, Code::Malformed as u32, "{host}");
        assert_eq!(fixture.refusal_of(&proposal), Some(Code::BadPath), "{host}");
    }
}

#[test]
fn only_exactly_what_the_caller_has_recorded_is_signed() {
    let mut fixture = SecretFixture::with_ca();
    let recorded = fixture.recorded_proposal(&[]);
    let other_key = fixture.proposal(&[]).public_key;
    let changes: [&dyn Fn(&mut v1::CertificateProposal); 4] = [
        &|proposal| proposal.public_key = other_key.clone(),
        &|proposal| proposal.hosts = vec!["db".to_owned()],
        &|proposal| proposal.start_s += 1,
        &|proposal| proposal.end_s -= 1,
    ];
    for change in changes {
        let mut proposal = recorded.clone();
        change(&mut proposal);
        assert_eq!(fixture.refusal_of(&proposal), Some(Code::Conflict));
    }

    let everyone = r#"permit(principal, action == Action::"issue", resource);"#;
    assert_applied(&fixture.world.set_policies(everyone));
    let mut brief = fixture.proposal(&[]);
    brief.end_s = brief.start_s + 60;
    assert_applied(&fixture.certify(&brief));
    let other_agent = RequestParams {
        client_key: fixture.world.agent("other").fingerprint(),
        ..fixture.request()
    };
    assert_eq!(fixture.certificate(&other_agent, &brief).unwrap_err(), Code::Conflict);
}

#[test]
fn a_node_proposes_a_record_only_for_its_permitted_author() {
    let mut fixture = SecretFixture::with_ca();
    let other_id = fixture.world.agent("other").id;
    for (hosts, author, is_proposed) in [
        (["db"], fixture.agent.id, true),
        (["other"], fixture.agent.id, false),
        (["db"], other_id, false),
    ] {
        let certify = v1::Certify {
            proposal: Some(fixture.proposal(&hosts)),
            purpose: String::new(),
        };
        let result = fixture.with_context(&fixture.request(), |context, requester| {
            gate::may_record_certificate(context, requester, author, &certify)
        });
        assert_eq!(result, Ok(is_proposed));
    }
}

#[test]
fn a_certificate_never_has_a_key_that_logs_in() {
    let mut fixture = SecretFixture::with_ca();
    let proposal = v1::CertificateProposal {
        public_key: Bytes::copy_from_slice(fixture.agent.key.verifying_key().spki()),
        ..fixture.proposal(&[])
    };
    assert_applied(&fixture.certify(&proposal));
    assert_eq!(fixture.refusal_of(&proposal), Some(Code::Malformed));
}

#[test]
fn a_certificate_starts_near_the_clock_of_the_node() {
    let mut fixture = SecretFixture::with_ca();
    for (offset_s, refusal) in [
        (-181, Some(Code::Expired)),
        (-180, None),
        (60, None),
        (61, Some(Code::Expired)),
    ] {
        let mut proposal = fixture.proposal(&[]);
        proposal.start_s = proposal.start_s.saturating_add_signed(offset_s);
        proposal.end_s = proposal.start_s + 600;
        assert_applied(&fixture.certify(&proposal));
        assert_eq!(fixture.refusal_of(&proposal), refusal, "{offset_s}");
    }
    let proposal = fixture.recorded_proposal(&[]);
    let mut params = fixture.request();
    params.local_time_ms += 61_000;
    assert_eq!(fixture.certificate(&params, &proposal).unwrap_err(), Code::ClockApart);
}

#[test]
fn a_record_needs_a_period_within_the_limits() {
    let mut fixture = SecretFixture::with_ca();
    let now_s = fixture.now_s();
    for (start_s, end_s) in [
        (now_s, now_s + u64::from(LIFETIME_S) + 1),
        (now_s - 60, now_s),
        (now_s + 601, now_s + 700),
        (u64::MAX, u64::MAX),
    ] {
        let proposal = v1::CertificateProposal {
            start_s,
            end_s,
            ..fixture.proposal(&[])
        };
        assert_eq!(
            fixture.certify(&proposal).code,
            Code::Conflict as u32,
            "{start_s} {end_s}"
        );
    }
}

#[test]
fn a_certificate_expires_with_the_registration() {
    let mut fixture = SecretFixture::with_ca();
    let expires_ms = fixture.world.log_time_ms() + 120_000;
    fixture.change_agent(v1::ChangePrincipal {
        expires_ms,
        ..v1::ChangePrincipal::default()
    });
    assert_eq!(fixture.terms(&fixture.request(), &[]).unwrap().end_s, expires_ms / 1000);
    let proposal = fixture.proposal(&[]);
    assert_eq!(fixture.certify(&proposal).code, Code::Denied as u32);
}

#[test]
fn a_certificate_expires_with_the_root_certificate() {
    let mut fixture = SecretFixture::with_ca();
    let authority = symbolon_state::ca_keys::authority(&fixture.world.records).unwrap();
    let root_end_s = authority.signing_key().unwrap().root.as_ref().unwrap().end_s();
    let last_start_s = root_end_s - 120;
    // The registration is extended along the way, so that it does not expire first.
    while fixture.now_s() < last_start_s {
        fixture.advance_to(last_start_s.min(fixture.now_s() + 360 * 86_400));
        fixture.change_agent(v1::ChangePrincipal {
            expires_ms: fixture.world.log_time_ms() + 365 * 86_400_000,
            ..v1::ChangePrincipal::default()
        });
    }
    assert_eq!(fixture.terms(&fixture.request(), &[]).unwrap().end_s, root_end_s);
}

#[test]
fn a_certificate_expires_with_the_approval_that_it_needed_and_within_an_hour() {
    for (approval_s, lifetime_s) in [(300, 300), (7_000, 3_600)] {
        let mut fixture = SecretFixture::with_ca();
        let policies = format!(
            r#"{CERTIFICATE_POLICY} permit(principal is Person, action == Action::"approve", resource);
            forbid(principal, action == Action::"issue", resource in Folder::"certs/hosts") when {{ context.approvals < 1 }};"#
        );
        assert_applied(&fixture.world.set_policies(&policies));
        assert_eq!(fixture.terms(&fixture.request(), &["db"]), Err(Code::ApprovalMissing));
        let until_ms = fixture.world.log_time_ms() + approval_s * 1000;
        approve(&mut fixture, ("lead", 0), ("issue", "certs/hosts/db"), until_ms);

        let mut proposal = fixture.proposal(&["db"]);
        proposal.end_s = fixture.now_s() + lifetime_s + 1;
        for refusal in [Some(Code::Conflict), None] {
            assert_applied(&fixture.certify(&proposal));
            assert_eq!(fixture.refusal_of(&proposal), refusal);
            proposal.end_s -= 1;
        }
        let without_host = fixture.terms(&fixture.request(), &[]).unwrap();
        assert_eq!(without_host.end_s, fixture.now_s() + u64::from(LIFETIME_S));
    }
}

#[test]
fn an_approval_that_is_not_needed_does_not_lengthen_a_certificate() {
    let mut fixture = SecretFixture::with_ca();
    let policies = r#"permit(principal is Person, action == Action::"approve", resource);
        @certificateMinutes("10") permit(principal, action == Action::"issue", resource);
        permit(principal, action == Action::"issue", resource) when { context.approvals >= 1 };"#;
    assert_applied(&fixture.world.set_policies(policies));
    let until_ms = fixture.world.log_time_ms() + 120_000;
    approve(&mut fixture, ("lead", 0), ("issue", "certs/own"), until_ms);
    let terms = fixture.terms(&fixture.request(), &[]).unwrap();
    assert_eq!(terms.end_s - fixture.now_s(), 600);
}

#[test]
fn only_the_ca_key_that_operators_chose_signs_certificates() {
    let mut fixture = SecretFixture::with_ca();
    let first = fixture.ca().signing;
    let earlier_proposal = fixture.recorded_proposal(&[]);
    let second = fixture.deal_confirmed_ca_key(1, "test");
    let early_proposal = v1::CertificateProposal {
        key_id: second.clone(),
        ..fixture.proposal(&[])
    };
    assert_eq!(fixture.certify(&early_proposal).code, Code::Conflict as u32);
    assert_applied(&fixture.set_ca_keys(&[&first, &second], &second));
    assert_eq!(fixture.refusal_of(&earlier_proposal), Some(Code::Conflict));
    assert_applied(&fixture.certify(&early_proposal));
    assert_eq!(fixture.refusal_of(&early_proposal), None);
}

#[test]
fn the_audit_log_identifies_the_certificate_under_each_of_its_paths() {
    let mut fixture = SecretFixture::with_ca();
    let proposal = fixture.recorded_proposal(&["db"]);
    let rulings = fixture.decide_certificate(&fixture.request(), &proposal);
    let entries: Vec<_> = rulings.into_iter().map(|ruling| record_ruling(ruling).1).collect();
    let grant = fixture.certificate(&fixture.request(), &proposal).unwrap();
    let serial = hex::encode(proposal.serial(fixture.agent.id));
    let details = format!("serial {serial}, exp {}", proposal.end_s);
    let signed = format!("signed {}, {details}", hex::encode(sha256(grant.document().message())));
    let described = entries
        .iter()
        .map(|entry| (entry.resource.as_str(), entry.policies.last().unwrap()));
    assert_eq!(
        Vec::from_iter(described),
        [("certs/hosts/db", &details), ("certs/own", &signed)]
    );
}

#[test]
fn a_holder_has_room_for_a_limited_number_of_unexpired_certificates() {
    let mut fixture = SecretFixture::with_ca();
    let mut proposal = fixture.proposal(&[]);
    for _ in 0..CERTIFICATES_PER_HOLDER_MAX {
        assert_applied(&fixture.certify(&proposal));
        proposal.end_s -= 1;
    }
    assert_eq!(fixture.certify(&proposal).code, Code::TooLarge as u32);
    fixture.advance_to(proposal.end_s + 301);
    fixture.recorded_proposal(&[]);
}

#[test]
fn a_certificate_lasts_no_longer_than_its_most_generous_permit_allows() {
    let mut fixture = SecretFixture::with_ca();
    let permit = |annotation: &str, path: &str| {
        format!(r#"{annotation} permit(principal, action == Action::"issue", resource == Secret::"certs/{path}");"#)
    };
    let own = |annotation| permit(annotation, "own");
    let (hour, longer) = (r#"@certificateMinutes("60")"#, r#"@certificateMinutes("90")"#);
    let unlimited_s = u64::from(LIFETIME_S);
    for (policies, hosts, lifetime_s) in [
        (own(hour), &[][..], 3_600),
        (own(r#"@certificateMinutes("2h")"#), &[], 3_600),
        (own(hour) + &own(longer), &[], 5_400),
        (own(hour) + &own(""), &[], unlimited_s),
        (own(hour) + &permit("", "hosts/db"), &["db"], unlimited_s),
        (own("") + &permit(longer, "hosts/db"), &["db"], 5_400),
    ] {
        assert_applied(&fixture.world.set_policies(&policies));
        let terms = fixture.terms(&fixture.request(), hosts).unwrap();
        assert_eq!(terms.end_s - fixture.now_s(), lifetime_s, "{policies}");
        let longest = fixture.recorded_proposal(hosts);
        let refusal = (lifetime_s < unlimited_s).then_some(Code::Conflict);
        assert_eq!(fixture.refusal_of(&longest), refusal, "{policies}");
    }
}
