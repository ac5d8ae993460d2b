//! Tests which log entries a read need not wait for, with a table of every kind of entry and command. Also tests the
//! deadline of two seconds.

use bytes::Bytes;
use proptest::prelude::*;
use symbolon_custody::freshness::{Deadline, FRESH_MS_MAX, RequestDependencies, is_harmless};
use symbolon_state::Kind;
use symbolon_wire::Message;
use symbolon_wire::command::encode_body;
use symbolon_wire::ids::{ClusterId, PrincipalId, SecretId};
use symbolon_wire::v1::{self, command_body::Payload};

const PATH: &str = "prod/stripe/key";
const REQUESTER: PrincipalId = PrincipalId([1; 16]);
const OTHER: PrincipalId = PrincipalId([2; 16]);
const SECRET: SecretId = SecretId([3; 16]);
const OTHER_SECRET: SecretId = SecretId([4; 16]);

fn interest() -> RequestDependencies<'static> {
    RequestDependencies {
        client_key: &[9; 32],
        principal: Some(REQUESTER),
        path: PATH,
        secret: Some(SECRET),
    }
}

fn command(author: PrincipalId, payload: Payload) -> Bytes {
    let body = encode_body(ClusterId([7; 16]), author, &[5; 32], 1_000, payload);
    v1::Command {
        body,
        signatures: Vec::new(),
    }
    .encode_to_vec()
    .into()
}

fn put(path: &str, secret: SecretId) -> Payload {
    Payload::Put(v1::PutSecret {
        path: path.to_owned(),
        secret: secret.bytes().to_vec().into(),
        ..v1::PutSecret::default()
    })
}

fn session() -> Payload {
    Payload::Session(v1::OpenSession::default())
}

fn is_harmless_command(author: PrincipalId, payload: Payload) -> bool {
    is_harmless(Kind::Command.number(), &command(author, payload), &interest())
}

#[test]
fn a_put_is_harmless_only_to_another_secret_and_another_path_whoever_writes() {
    for author in [REQUESTER, OTHER] {
        for (path, secret, expected) in [
            ("prod/other", OTHER_SECRET, true),
            ("prod/other", SECRET, false),
            (PATH, OTHER_SECRET, false),
            (PATH, SECRET, false),
        ] {
            assert_eq!(
                is_harmless_command(author, put(path, secret)),
                expected,
                "{path} {secret} by {author}"
            );
        }
    }
}

#[test]
fn a_put_that_opens_its_session_is_judged_as_the_put() {
    let with_session = |path: &str, secret: SecretId| {
        let Payload::Put(mut message) = put(path, secret) else {
            unreachable!()
        };
        message.open = Some(v1::OpenSession::default());
        Payload::Put(message)
    };
    assert!(is_harmless_command(OTHER, with_session("prod/other", OTHER_SECRET)));
    assert!(!is_harmless_command(OTHER, with_session(PATH, OTHER_SECRET)));
}

#[test]
fn a_session_is_harmless_only_of_another_principal() {
    assert!(is_harmless_command(OTHER, session()));
    assert!(!is_harmless_command(REQUESTER, session()));
}

#[test]
fn a_new_certificate_is_harmless_only_of_another_principal() {
    let certify = || Payload::Certify(v1::Certify::default());
    assert!(is_harmless_command(OTHER, certify()));
    assert!(!is_harmless_command(REQUESTER, certify()));
}

/// Tries one command of each kind that is not on the allow-list, by the requester and by others, about the same object
/// and others. A new kind of command must be added here, or this does not compile.
#[test]
fn every_other_command_is_waited_for_whoever_it_is_about() {
    fn is_listed(payload: &Payload) -> bool {
        match payload {
            Payload::Put(_) | Payload::Session(_) | Payload::Certify(_) => true,
            Payload::Delete(_)
            | Payload::Undelete(_)
            | Payload::Destroy(_)
            | Payload::Metadata(_)
            | Payload::Policies(_)
            | Payload::Register(_)
            | Payload::Remove(_)
            | Payload::Rekey(_)
            | Payload::Suspend(_)
            | Payload::Approve(_)
            | Payload::Limit(_)
            | Payload::SuspendByPolicy(_)
            | Payload::Change(_)
            | Payload::SetOperators(_)
            | Payload::GoOn(_)
            | Payload::LoseNode(_)
            | Payload::Invite(_)
            | Payload::Join(_)
            | Payload::DealSigningKey(_)
            | Payload::SetSigningKeys(_)
            | Payload::SetAudience(_)
            | Payload::DealCaKey(_)
            | Payload::SetCaKeys(_)
            | Payload::RevokeCertificate(_)
            | Payload::SetIssuer(_)
            | Payload::RecordGaps(_)
            | Payload::ConfirmRestore(_)
            | Payload::BlockIds(_)
            | Payload::RemoveIssuer(_) => false,
        }
    }
    for author in [REQUESTER, OTHER] {
        for (path, secret) in [(PATH, SECRET), ("prod/other", OTHER_SECRET)] {
            for subject in [REQUESTER, OTHER] {
                let id = Bytes::copy_from_slice(subject.bytes());
                let versions = v1::SecretVersions {
                    path: path.to_owned(),
                    secret: secret.bytes().to_vec().into(),
                    ..v1::SecretVersions::default()
                };
                let commands = [
                    Payload::Delete(versions.clone()),
                    Payload::Undelete(versions.clone()),
                    Payload::Destroy(versions),
                    Payload::RecordGaps(Default::default()),
                    Payload::ConfirmRestore(Default::default()),
                    Payload::BlockIds(Default::default()),
                    Payload::Metadata(v1::SetMetadata {
                        path: path.to_owned(),
                        secret: secret.bytes().to_vec().into(),
                        ..v1::SetMetadata::default()
                    }),
                    Payload::Policies(v1::SetPolicies::default()),
                    Payload::Register(v1::RegisterPrincipal {
                        id: id.clone(),
                        ..v1::RegisterPrincipal::default()
                    }),
                    Payload::Remove(v1::RemovePrincipal { id: id.clone() }),
                    Payload::Rekey(v1::RekeyPrincipal {
                        id: id.clone(),
                        keys: Vec::new(),
                    }),
                    Payload::Suspend(v1::SuspendPrincipal { id: id.clone() }),
                    Payload::Change(v1::ChangePrincipal {
                        id,
                        ..v1::ChangePrincipal::default()
                    }),
                    Payload::SetOperators(v1::SetOperators::default()),
                    Payload::Approve(v1::ApproveAccess::default()),
                    Payload::Limit(v1::LimitPrincipal::default()),
                    Payload::SuspendByPolicy(v1::SuspendByPolicy::default()),
                    Payload::GoOn(v1::GoOn::default()),
                    Payload::LoseNode(v1::LoseNode::default()),
                    Payload::Invite(v1::InvitePrincipal::default()),
                    Payload::Join(v1::JoinPrincipal::default()),
                    Payload::DealSigningKey(v1::DealSigningKey::default()),
                    Payload::SetSigningKeys(v1::SetSigningKeys::default()),
                    Payload::SetAudience(v1::SetAudience::default()),
                    Payload::DealCaKey(v1::DealCaKey::default()),
                    Payload::SetCaKeys(v1::SetCaKeys::default()),
                    Payload::RevokeCertificate(v1::RevokeCertificate::default()),
                    Payload::SetIssuer(v1::SetIssuer::default()),
                    Payload::RemoveIssuer(v1::RemoveIssuer::default()),
                ];
                for payload in commands {
                    assert!(!is_listed(&payload));
                    let description = format!("{payload:?}");
                    assert!(!is_harmless_command(author, payload), "{description}");
                }
            }
        }
    }
}

#[test]
fn of_the_other_entries_only_a_confirmation_and_an_audit_anchor_are_harmless() {
    for number in 0..=u16::MAX {
        let expected = [Kind::FragmentOk.number(), Kind::AuditAnchor.number()].contains(&number);
        assert_eq!(
            is_harmless(number, &Bytes::new(), &interest()),
            expected,
            "kind {number}"
        );
    }
}

#[test]
fn consensus_entries_and_kinds_from_later_versions_are_waited_for() {
    for number in [0, 1, 15, 23, 1_000] {
        let payload = command(OTHER, put("prod/other", OTHER_SECRET));
        assert!(!is_harmless(number, &payload, &interest()), "kind {number}");
    }
}

#[test]
fn without_a_known_principal_or_secret_every_command_is_waited_for() {
    let unknown = [
        RequestDependencies {
            principal: None,
            ..interest()
        },
        RequestDependencies {
            secret: None,
            ..interest()
        },
    ];
    for interest in unknown {
        for payload in [put("prod/other", OTHER_SECRET), session()] {
            let entry = command(OTHER, payload);
            assert!(!is_harmless(Kind::Command.number(), &entry, &interest));
        }
    }
}

#[test]
fn a_command_cut_anywhere_is_waited_for() {
    let encoded = command(OTHER, put("prod/other", OTHER_SECRET));
    assert!(is_harmless(Kind::Command.number(), &encoded, &interest()));
    for cut in 0..encoded.len() {
        assert!(
            !is_harmless(Kind::Command.number(), &encoded.slice(..cut), &interest()),
            "cut at {cut}"
        );
    }
}

#[test]
fn a_body_without_payload_or_of_an_unknown_kind_is_waited_for() {
    for extra in [&[][..], &[0xba, 0x01, 0x00]] {
        let mut body = v1::CommandBody {
            protocol: 1,
            principal: OTHER.bytes().to_vec().into(),
            ..v1::CommandBody::default()
        }
        .encode_to_vec();
        body.extend(extra);
        let command = v1::Command {
            body: body.into(),
            signatures: Vec::new(),
        };
        assert!(!is_harmless(
            Kind::Command.number(),
            &command.encode_to_vec().into(),
            &interest()
        ));
    }
}

#[test]
fn an_answer_may_be_sent_for_two_seconds_and_not_one_millisecond_more() {
    let deadline = Deadline::start(5_000);
    for (now_ms, holds, left_ms) in [
        (5_000, true, 2_000),
        (6_000, true, 1_000),
        (6_999, true, 1),
        (7_000, false, 0),
        (9_000, false, 0),
        (u64::MAX, false, 0),
    ] {
        assert_eq!(
            (deadline.is_in_time(now_ms), deadline.remaining_ms(now_ms)),
            (holds, left_ms),
            "at {now_ms}"
        );
    }
    assert_eq!(FRESH_MS_MAX, 2_000);
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(10_000))]

    #[test]
    fn noise_is_waited_for(noise in proptest::collection::vec(any::<u8>(), 0..200)) {
        prop_assert!(!is_harmless(Kind::Command.number(), &noise.into(), &interest()));
    }

    /// A read waits for a put exactly if the put's path or id is the one that is read.
    #[test]
    fn a_put_is_judged_by_path_and_id(path in "[a-z]{1,3}(/[a-z]{1,3}){0,2}", asked in "[a-z]{1,3}(/[a-z]{1,3}){0,2}", same in any::<bool>()) {
        let interest = RequestDependencies { path: &asked, ..interest() };
        let entry = command(OTHER, put(&path, if same { SECRET } else { OTHER_SECRET }));
        prop_assert_eq!(is_harmless(Kind::Command.number(), &entry, &interest), path != asked && !same);
    }

    #[test]
    fn the_time_left_is_zero_exactly_when_the_deadline_has_passed(start in 0..u64::MAX / 2, passed in 0..10_000_u64) {
        let deadline = Deadline::start(start);
        prop_assert_eq!(deadline.is_in_time(start + passed), deadline.remaining_ms(start + passed) > 0);
    }
}
