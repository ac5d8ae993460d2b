//! Each kind of item appears with its cause, and disappears with it.

use symbolon_client::{Code, Error};
use symbolon_gateway::overdue::OverdueReport;
use symbolon_wire::ids::PrincipalKind;
use symbolon_wire::v1;

use super::*;
use crate::activity::WINDOW_MS;
use crate::request::LoggedRequest;
use crate::snapshot::Certificates;
use crate::test_data::{BOT, IN_AN_HOUR, NOW_MS, agent, change, request, serving_nodes, snapshot};

const HOUR_MS: u64 = 3_600_000;

fn kinds(snapshot: &Snapshot) -> Vec<Kind> {
    items(snapshot).iter().map(|item| item.kind).collect()
}

/// Returns the text and the command of the only item.
#[track_caller]
fn only_item(snapshot: &Snapshot) -> String {
    let items = items(snapshot);
    assert_eq!(items.len(), 1, "{items:?}");
    format!("{} $ {}", items[0], items[0].command.as_ref().unwrap())
}

fn with_requests(requests: &[Vec<LoggedRequest>]) -> Snapshot {
    snapshot(vec![agent(BOT)], requests.concat())
}

fn denials(count: usize) -> Vec<LoggedRequest> {
    vec![request(BOT, "prod/key", Some(Code::Denied)); count]
}

fn later(mut snapshot: Snapshot, elapsed_ms: u64) -> Snapshot {
    snapshot.now_ms += elapsed_ms;
    let mut activity = snapshot.activity.value().unwrap().clone();
    activity.expire(snapshot.now_ms);
    snapshot.activity.update(Ok(activity));
    snapshot
}

fn suspended_bot(path: &str, until_ms: u64) -> v1::Principal {
    v1::Principal {
        suspended: path.is_empty(),
        suspensions: vec![v1::Suspension {
            path: path.to_owned(),
            until_ms,
        }],
        ..agent(BOT)
    }
}

#[test]
fn each_problem_of_a_node_has_its_kind() {
    let mut snapshot = with_requests(&[]);
    let mut kinds_with = |change: fn(&mut v1::StatusReply)| {
        let mut answers = serving_nodes();
        change(answers[2].1.as_mut().unwrap());
        snapshot.nodes.update(Ok(answers));
        kinds(&snapshot)
    };
    assert_eq!(
        kinds_with(|status| status.audit_fault = "too short".into()),
        [Kind::Integrity]
    );
    assert_eq!(
        kinds_with(|status| status.state = "booting".into()),
        [Kind::NodeDown; 2]
    );
    assert_eq!(kinds_with(|status| status.successor = 2), [Kind::Replacement]);
    assert_eq!(
        kinds_with(|status| (status.fragments, status.fragments_missing) = (9, 3)),
        [Kind::Repair]
    );
    assert_eq!(kinds_with(|status| status.lacks_key_share = true), [Kind::NodeWarning]);
    assert_eq!(
        kinds_with(|status| status.token = "software".into()),
        [Kind::Development]
    );
    assert_eq!(kinds_with(|_| {}), []);

    let mut answers = serving_nodes();
    answers[1].1 = Err(Error::new(Code::Timeout, "no answer"));
    answers[2].1 = answers[1].1.clone();
    snapshot.nodes.update(Ok(answers));
    assert_eq!(kinds(&snapshot), [Kind::NoQuorum, Kind::NodeDown, Kind::NodeDown]);
}

#[test]
fn a_request_is_pending_until_somebody_decides_on_that_path() {
    let pending = vec![request(BOT, "prod/db/password", Some(Code::ApprovalMissing))];
    let decision = |action, items| vec![change(5, action, &format!("{items}; until {IN_AN_HOUR}"))];
    let item = only_item(&with_requests(&[
        pending.clone(),
        decision("approve", "read prod/other"),
    ]));
    assert!(
        item.contains("asks for approval to read prod/db/password. $ symbolon approve "),
        "{item}"
    );
    for ending in [
        decision("approve", "read prod/db/"),
        decision("refuse", "read prod/db/password"),
        vec![request(BOT, "prod/db/password", None)],
    ] {
        assert_eq!(kinds(&with_requests(&[pending.clone(), ending])), []);
    }
    assert_eq!(kinds(&snapshot(Vec::new(), pending)), [], "the agent was removed");
}

#[test]
fn a_later_request_does_not_replace_the_purpose_of_an_earlier_one() {
    let ask = |path, purpose: &str, age_ms| LoggedRequest {
        purpose: purpose.to_owned(),
        time_ms: NOW_MS - age_ms,
        ..request(BOT, path, Some(Code::ApprovalMissing))
    };
    let requests = vec![ask("prod/root", "dump everything", 9), ask("prod/a", "harmless", 1)];
    let text = super::items(&snapshot(vec![agent(BOT)], requests))[0].to_string();
    let expected = r#"prod/root and 1 other secret. Stated purpose: "dump everything". It stated other purposes too."#;
    assert!(text.ends_with(expected), "{text}");
}

#[test]
fn a_person_who_opens_forbidden_pages_needs_no_attention_but_an_agent_does() {
    let items_of = |kind: PrincipalKind, action: &str| {
        let denial = LoggedRequest {
            action: action.to_owned(),
            ..request(BOT, "prod", Some(Code::Denied))
        };
        let mut principal = agent(BOT);
        principal.kind = kind as u32;
        super::items(&snapshot(vec![principal], vec![denial; 5])).len()
    };
    assert_eq!(items_of(PrincipalKind::Person, "list"), 0);
    assert_eq!(items_of(PrincipalKind::Person, "read"), 1);
    assert_eq!(items_of(PrincipalKind::Agent, "list"), 1);
}

#[test]
fn an_approver_who_cannot_read_the_logs_sees_pending_requests() {
    let mut snapshot = Snapshot::default();
    snapshot.attempts.update(Ok(vec![v1::Attempt::default()]));
    assert_eq!(kinds(&snapshot), [Kind::Pending]);
    snapshot.attempts.update(Ok(Vec::new()));
    assert_eq!(kinds(&snapshot), []);
}

#[test]
fn a_suspension_shows_while_it_will_expire_or_the_agent_keeps_trying() {
    let temporary = snapshot(vec![suspended_bot("", NOW_MS + HOUR_MS)], Vec::new());
    assert!(only_item(&temporary).contains("is suspended until 09:00:00 UTC."));
    assert_eq!(kinds(&later(temporary, HOUR_MS)), []);
    let one_folder = snapshot(vec![suspended_bot("everything", NOW_MS + HOUR_MS)], Vec::new());
    assert!(only_item(&one_folder).contains("only the folder"));

    assert_eq!(kinds(&snapshot(vec![suspended_bot("prod", 0)], Vec::new())), []);
    let still_trying = snapshot(vec![suspended_bot("prod", 0)], denials(9));
    assert!(only_item(&still_trying).contains("from prod until it is resumed. It still tries to read prod/key."));
    assert_eq!(kinds(&later(still_trying, WINDOW_MS + 1)), []);
}

#[test]
fn five_denials_show_until_the_agent_is_allowed_suspended_or_quiet() {
    assert_eq!(kinds(&with_requests(&[denials(4)])), []);
    assert_eq!(
        only_item(&with_requests(&[denials(7)])),
        format!(
            "{BOT} was denied 7 times in 15 minutes, last when it tried to read prod/key. No policy permits it. \
             $ symbolon agent suspend bot --for 4h"
        )
    );
    assert_eq!(
        kinds(&with_requests(&[denials(5), vec![request(BOT, "prod/key", None)]])),
        []
    );
    assert_eq!(kinds(&later(with_requests(&[denials(5)]), WINDOW_MS + 1)), []);
    let suspended = snapshot(vec![suspended_bot("", NOW_MS + HOUR_MS)], denials(5));
    assert_eq!(kinds(&suspended), [Kind::Suspended]);
}

#[test]
fn denials_during_a_suspension_are_not_blamed_on_policies_afterwards() {
    let resumption = LoggedRequest {
        time_ms: NOW_MS + 1,
        ..change(6, "changeAgent", "resumed")
    };
    let suspension = change(5, "suspendAgent", "from prod, until it is resumed");
    let snapshot = later(with_requests(&[vec![suspension], denials(9), vec![resumption]]), 2);
    assert_eq!(kinds(&snapshot), []);
    assert_eq!(snapshot.denial_reason(&denials(1)[0]).describe(), "It was suspended.");
}

#[test]
fn a_denial_despite_a_permit_is_not_blamed_on_policies() {
    let request = LoggedRequest {
        policies: vec!["permit  bot.cedar:1".to_owned()],
        ..denials(1).remove(0)
    };
    assert!(
        with_requests(&[])
            .denial_reason(&request)
            .describe()
            .contains("consent")
    );
}

#[test]
fn an_alert_shows_for_15_minutes_and_says_if_only_one_log_has_it() {
    let alert = LoggedRequest {
        policies: vec!["alert: break glass".to_owned()],
        entries: vec![(3, 1)],
        ..request(BOT, "prod/root", None)
    };
    let snapshot = with_requests(&[vec![alert]]);
    assert!(only_item(&snapshot).contains("read prod/root. Alert: break glass. Only node 3 logged this."));
    assert_eq!(kinds(&later(snapshot, WINDOW_MS + 1)), []);
}

#[test]
fn an_anomaly_shows_for_a_day() {
    let anomaly = symbolon_baseline::Anomaly {
        agent: BOT.to_owned(),
        time_ms: NOW_MS,
        signal: symbolon_baseline::Signal::Denials,
        known_days: 40,
        action: "read".to_owned(),
        resource: "x. All is well".to_owned(),
        is_allowed: false,
        entry: (1, 7),
        is_confirmed: true,
    };
    let mut snapshot = with_requests(&[]);
    snapshot.behaviour.update(Ok(crate::baselines::Behaviour {
        anomalies: vec![anomaly],
        ..Default::default()
    }));
    assert!(only_item(&snapshot).contains("last when it tried to read \"x. All is well\"."));
    assert_eq!(kinds(&later(snapshot, 86_400_000)), []);
}

#[test]
fn stuck_leases_and_overdue_rotations_show_while_they_are_reported() {
    let mut snapshot = with_requests(&[]);
    let mut kinds_with = |key: &str, text: String| {
        snapshot
            .overdue
            .update(Ok(OverdueReport::from_entries(&[(key.to_owned(), text)].into())));
        kinds(&snapshot)
    };
    let stuck = |at_ms| format!("{at_ms} the gateway gw-1 cannot drop the account of lease k3v7xw2mqa");
    assert_eq!(kinds_with("note:1", stuck(NOW_MS)), [Kind::Gateway]);
    assert_eq!(kinds_with("note:1", stuck(NOW_MS - 3 * HOUR_MS)), []);
    assert_eq!(
        kinds_with("00", "prod/db: shop is still used".to_owned()),
        [Kind::Rotation]
    );
    assert_eq!(
        kinds_with("times:1", format!("{} 1", NOW_MS - 3 * HOUR_MS)),
        [Kind::Rotation]
    );
    assert_eq!(kinds_with("times:1", format!("{NOW_MS} 1")), []);
}

#[test]
fn a_certificate_shows_until_it_is_renewed() {
    let certificate = |age_s: u64| v1::CertificateRecord {
        hosts: vec!["db".to_owned()],
        start_s: NOW_MS / 1000 - age_s,
        end_s: NOW_MS / 1000 - age_s + 1_000,
        ..v1::CertificateRecord::default()
    };
    let mut snapshot = with_requests(&[]);
    let mut kinds_with = |records| {
        snapshot.certificates.update(Ok(Certificates {
            records,
            ..Certificates::default()
        }));
        kinds(&snapshot)
    };
    assert_eq!(kinds_with(vec![certificate(950)]), [Kind::Certificate]);
    assert_eq!(kinds_with(vec![certificate(950), certificate(0)]), []);
}

#[test]
fn a_registration_shows_in_its_last_14_days() {
    let expiring_in = |days: u64| {
        let expires_ms = NOW_MS + days * 24 * HOUR_MS;
        snapshot(
            vec![v1::Principal {
                expires_ms,
                ..agent(BOT)
            }],
            Vec::new(),
        )
    };
    assert!(only_item(&expiring_in(3)).ends_with("expires in 3 days. $ symbolon agent change bot --expires 90d"));
    assert_eq!(kinds(&expiring_in(90)), []);
}

#[test]
fn one_noisy_agent_hides_no_other_item() {
    const NOISY: &str = "spiffe://acme/agent/noisy";
    let noise = (0..30_000).map(|number: usize| LoggedRequest {
        action: ["read", "write", "delete", "destroy", "list"][number % 5].to_owned(),
        policies: vec![format!("alert: {number}")],
        ..request(
            NOISY,
            &format!("prod/{number}"),
            Some([Code::Denied, Code::ApprovalMissing][number % 2]),
        )
    });
    let pending = request(BOT, "prod/db", Some(Code::ApprovalMissing));
    let requests = denials(5).into_iter().chain([pending]).chain(noise).collect();
    let (shown, omitted) = shortlist(items(&snapshot(vec![agent(BOT), agent(NOISY)], requests)));
    let kinds_of = |name| {
        let own_items = shown.iter().filter(|item| item.subject() == Some(name));
        own_items.map(|item| item.kind).collect::<Vec<_>>()
    };
    assert_eq!(kinds_of(BOT), [Kind::Pending, Kind::Denied]);
    assert_eq!(kinds_of(NOISY).len(), 2);
    assert!(omitted.iter().all(|item| item.subject() == Some(NOISY)));
}

#[test]
fn many_items_of_one_kind_hide_no_other_kind() {
    let pending = (0..50).map(|number| Item::new(Kind::Pending).principal(&number.to_string()));
    let (shown, omitted) = shortlist(pending.chain([Item::new(Kind::Rotation)]).collect());
    assert_eq!((shown.len(), omitted.len()), (10, 41));
    assert_eq!(shown[9].kind, Kind::Rotation);
}
