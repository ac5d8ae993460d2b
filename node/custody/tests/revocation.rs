//! Tests which commands revoke certificates, and which revocation lists a node signs.

use crate::common::signing::assert_applied;
use crate::common::{RequestParams, SecretFixture};
use bytes::Bytes;
use symbolon_state::testing::Author;
use symbolon_state::{certificates, keys};
use symbolon_wire::Code;
use symbolon_wire::v1::{self, command_body::Payload};
use symbolon_wire::x509::{Issuer, is_listed};

fn spki(author: &Author) -> Bytes {
    Bytes::copy_from_slice(author.key.verifying_key().spki())
}

fn revocation(fixture: &SecretFixture, proposal: &v1::CertificateProposal) -> Payload {
    Payload::RevokeCertificate(v1::RevokeCertificate {
        holder: fixture.agent_id(),
        serial: Bytes::copy_from_slice(&proposal.serial(fixture.agent.id)),
    })
}

#[test]
fn a_command_revokes_exactly_the_certificates_that_the_registration_no_longer_supports() {
    let mut sample = SecretFixture::with_ca();
    let (id, own_key, new_key) = (
        sample.agent_id(),
        spki(&sample.agent),
        spki(&sample.world.unregistered_author()),
    );
    let suspend_from = |path: &str| {
        Payload::Limit(v1::LimitPrincipal {
            id: id.clone(),
            suspension: Some(v1::Suspension {
                path: path.to_owned(),
                until_ms: sample.world.log_time_ms() + 1_000,
            }),
        })
    };
    let rekey = |keys| Payload::Rekey(v1::RekeyPrincipal { id: id.clone(), keys });
    let change = |expires_ms, keys| {
        Payload::Change(v1::ChangePrincipal {
            id: id.clone(),
            previous: 2,
            expires_ms,
            keys,
            ..v1::ChangePrincipal::default()
        })
    };
    for (payload, expected) in [
        (Payload::Suspend(v1::SuspendPrincipal { id: id.clone() }), [true, true]),
        (Payload::Remove(v1::RemovePrincipal { id: id.clone() }), [true, true]),
        (rekey(vec![new_key.clone()]), [true, true]),
        (rekey(vec![own_key, new_key.clone()]), [false, false]),
        (change(0, vec![new_key]), [true, true]),
        (change(sample.world.log_time_ms() + 60_000, vec![]), [true, true]),
        (change(sample.world.log_time_ms() + 86_400_000, vec![]), [false, false]),
        (suspend_from(""), [true, true]),
        (suspend_from("certs"), [true, true]),
        (suspend_from("certs/hosts/db"), [false, true]),
        (suspend_from("prod"), [false, false]),
    ] {
        let mut fixture = SecretFixture::with_ca();
        let proposals = [fixture.recorded_proposal(&[]), fixture.recorded_proposal(&["db"])];
        let description = format!("{payload:?}");
        assert_applied(&fixture.world.submit_as_operators(payload));
        assert_eq!(
            proposals.map(|proposal| fixture.is_revoked(&proposal)),
            expected,
            "{description}"
        );
    }
}

#[test]
fn an_operator_whose_key_is_replaced_loses_its_certificates() {
    let mut fixture = SecretFixture::with_ca();
    let proposal = fixture.proposal(&[]);
    let certify = Payload::Certify(v1::Certify {
        proposal: Some(proposal.clone()),
        purpose: String::new(),
    });
    assert_applied(&fixture.world.submit_as_operators(certify));
    let new_key = fixture.world.unregistered_author().key.verifying_key().clone();
    let current = fixture.world.machine.operators().clone();
    let mut next = symbolon_wire::operators::Operators::clone(&current);
    next.list[0].key = new_key;
    assert_applied(
        &fixture
            .world
            .submit_as_operators(Payload::SetOperators(current.change_to(&next))),
    );
    let revocations = certificates::revocations(&fixture.world.records, &proposal.key_id);
    assert_eq!(revocations.unwrap().len(), 1);
}

#[test]
fn only_its_holder_or_an_operator_revokes_a_certificate_and_nobody_undoes_that() {
    let mut fixture = SecretFixture::with_ca();
    let [first, second] = [fixture.recorded_proposal(&[]), fixture.recorded_proposal(&[])];
    let other = fixture.world.agent("other");
    let payload = revocation(&fixture, &first);
    let command = fixture.world.command(payload.clone(), &[&other]);
    assert_eq!(fixture.world.submit(&command).code, Code::Denied as u32);
    assert!(!fixture.is_revoked(&first));

    let command = fixture.world.command(payload, &[&fixture.agent]);
    assert_applied(&fixture.world.submit(&command));
    assert!(fixture.is_revoked(&first) && !fixture.is_revoked(&second));
    assert_applied(&fixture.world.submit_as_operators(revocation(&fixture, &second)));
    for proposal in [first, second] {
        assert_eq!(fixture.certify(&proposal).code, Code::Exists as u32);
        assert_eq!(fixture.refusal_of(&proposal), Some(Code::Conflict));
        assert!(fixture.is_revoked(&proposal));
    }
}

#[test]
fn nodes_sign_only_the_newest_list() {
    let mut fixture = SecretFixture::with_ca();
    let proposal = fixture.recorded_proposal(&[]);
    let serial = proposal.serial(fixture.agent.id);
    let earlier_request = fixture.crl_request();
    let later_request = v1::SignCrlRequest {
        min_revision: 1,
        ..fixture.crl_request()
    };
    assert!(!is_listed(
        &fixture.crl(&fixture.request(), &earlier_request).unwrap(),
        &serial
    ));
    assert_eq!(fixture.crl(&fixture.request(), &later_request), Err(Code::NotFresh));

    assert_applied(&fixture.world.submit_as_operators(revocation(&fixture, &proposal)));
    for request in [earlier_request, later_request] {
        assert!(is_listed(&fixture.crl(&fixture.request(), &request).unwrap(), &serial));
    }
}

#[test]
fn a_list_is_signed_only_with_a_published_key_for_now_and_for_an_active_principal() {
    let mut fixture = SecretFixture::with_ca();
    let unpublished = v1::SignCrlRequest {
        key_id: fixture.deal_confirmed_ca_key(1, "test"),
        ..fixture.crl_request()
    };
    assert_eq!(fixture.crl(&fixture.request(), &unpublished), Err(Code::Conflict));
    let postdated = v1::SignCrlRequest {
        start_s: fixture.now_s() + 3_600,
        ..fixture.crl_request()
    };
    assert_eq!(fixture.crl(&fixture.request(), &postdated), Err(Code::Expired));
    let without_policy = fixture.world.agent("other").fingerprint();
    for (client_key, refusal) in [(without_policy, None), ([9; 32], Some(Code::UnknownKey))] {
        let params = RequestParams {
            client_key,
            ..fixture.request()
        };
        assert_eq!(fixture.crl(&params, &fixture.crl_request()).err(), refusal);
    }
}

#[test]
fn a_revoked_certificate_stays_listed_for_an_hour_after_its_end() {
    let mut fixture = SecretFixture::with_ca();
    let proposal = fixture.recorded_proposal(&[]);
    assert_applied(&fixture.world.submit_as_operators(revocation(&fixture, &proposal)));
    let revision = certificates::crl_revision(&fixture.world.records).unwrap();
    for seconds in [300, 3_899] {
        fixture.advance_to(proposal.end_s + seconds);
        assert!(fixture.is_revoked(&proposal));
    }
    fixture.advance_to(proposal.end_s + 3_900);
    assert!(!fixture.world.has_kind(keys::REVOCATION) && !fixture.world.has_kind(keys::CERTIFICATE));
    assert_eq!(certificates::crl_revision(&fixture.world.records), Ok(revision + 1));
}

#[test]
fn the_list_of_a_new_key_has_the_revocations_of_the_old_one_whose_name_outlasts_it() {
    let mut fixture = SecretFixture::with_ca();
    let proposal = fixture.recorded_proposal(&[]);
    assert_applied(&fixture.world.submit_as_operators(revocation(&fixture, &proposal)));
    let old_ca = fixture.ca();
    let new_key = fixture.deal_confirmed_ca_key(1, &old_ca.trust_domain);
    assert_applied(&fixture.set_ca_keys(&[&old_ca.signing, &new_key], &new_key));
    let request = v1::SignCrlRequest {
        key_id: new_key.clone(),
        ..fixture.crl_request()
    };
    let crl = fixture.crl(&fixture.request(), &request).unwrap();
    assert!(is_listed(&crl, &proposal.serial(fixture.agent.id)));
    assert!(fixture.ca().destroyed_issuers.is_empty());

    assert_applied(&fixture.set_ca_keys(&[&new_key], &new_key));
    assert_eq!(
        fixture.ca().destroyed_issuers,
        [Issuer::of(&old_ca.keys[0]).unwrap().name()]
    );
}
