//! Each rule on a small history: when it fires, and when it must not.

use symbolon_audit::follow::Entry;
use symbolon_wire::Code;
use symbolon_wire::v1::AuditLeaf;

use crate::limits::{DAY_MS, HOUR_MS, MINUTE_MS};
use crate::{Anomaly, Detector, NetworkNames, Status};

const BOT: &str = "spiffe://acme/agent/bot";
const HOME: &str = "203.0.113.7";
const ELSEWHERE: &str = "198.51.100.7";
const KEY: &str = "prod/stripe/key";

/// Three logs, a clock, and the anomalies that were reported.
struct Logs {
    detector: Detector,
    now_ms: u64,
    anomalies: Vec<Anomaly>,
}

impl Logs {
    /// Returns the logs of an agent that has read one secret at 09:00 on each of `days` days. It is 09:00 of the next day.
    fn with_history(days: u64) -> Self {
        let names = NetworkNames(vec!["office=192.0.2.0/23".parse().unwrap()]);
        let mut logs = Self {
            detector: Detector::new(2, names),
            now_ms: 20_000 * DAY_MS + 9 * HOUR_MS,
            anomalies: Vec::new(),
        };
        logs.work(days);
        logs
    }

    fn work(&mut self, days: u64) {
        for _ in 0..days {
            self.read(HOME, KEY);
            self.wait(DAY_MS);
        }
    }

    fn wait(&mut self, duration_ms: u64) {
        self.now_ms += duration_ms;
        self.anomalies.extend(self.detector.take_unconfirmed(self.now_ms));
    }

    fn add(&mut self, nodes: &[u16], leaf: &AuditLeaf) {
        self.add_with_log_time(nodes, leaf, self.now_ms);
    }

    fn add_with_log_time(&mut self, nodes: &[u16], leaf: &AuditLeaf, log_time_ms: u64) {
        for &node in nodes {
            let leaf = Box::new(AuditLeaf {
                local_time_ms: self.now_ms,
                log_time_ms,
                ..leaf.clone()
            });
            self.anomalies
                .extend(self.detector.add(&Entry { node, index: 7, leaf }));
        }
    }

    fn read(&mut self, source: &str, path: &str) {
        self.add(&[1, 2], &read(source, path));
    }

    fn deny(&mut self, source: &str, path: &str, code: Code) {
        let leaf = AuditLeaf {
            allowed: false,
            code: code as u32,
            ..read(source, path)
        };
        self.add(&[1, 2, 3], &leaf);
    }

    fn change(&mut self, action: &str, description: &str) {
        self.wait(1);
        self.add(&[1, 2, 3], &change(action, description));
        self.wait(1);
    }

    fn suspend_automatically(&mut self) {
        self.change(
            "suspendAgent",
            "from everything, until 2027-01-15T10:00:00Z; by policy; called from the new network 198.51.100.0/24",
        );
    }

    /// Returns the explanations of the anomalies since the last call.
    fn take(&mut self) -> Vec<String> {
        self.wait(MINUTE_MS / 2);
        self.anomalies
            .drain(..)
            .map(|anomaly| anomaly.explain(str::to_owned))
            .collect()
    }

    fn status(&self) -> Status {
        self.detector.baseline(BOT, self.now_ms).status
    }

    fn is_suspect(&self) -> bool {
        self.detector.suspect(BOT, self.now_ms).is_some()
    }
}

fn change(action: &str, description: &str) -> AuditLeaf {
    AuditLeaf {
        principal_name: "spiffe://acme/operator/op".into(),
        action: action.into(),
        purpose: description.into(),
        policies: vec!["signed by op".into()],
        ..read("", BOT)
    }
}

fn read(source: &str, path: &str) -> AuditLeaf {
    AuditLeaf {
        principal_name: BOT.into(),
        source: source.into(),
        action: "read".into(),
        resource: path.into(),
        allowed: true,
        policies: vec!["permit \"bot\"  policies/bot.cedar:3".into()],
        ..AuditLeaf::default()
    }
}

const NOTHING: [&str; 0] = [];

#[test]
fn a_new_network_is_reported_once() {
    let mut logs = Logs::with_history(40);
    assert_eq!(logs.status(), Status::Steady);
    logs.read("::ffff:203.0.113.99", KEY);
    logs.add(&[2, 3], &read(HOME, KEY));
    assert_eq!(logs.take(), NOTHING);
    logs.read(ELSEWHERE, KEY);
    logs.add(&[2, 3], &read(ELSEWHERE, KEY));
    assert_eq!(
        logs.take(),
        [
            "called from 198.51.100.0/24, after 40 days only from 203.0.113.0/24, and was allowed to read prod/stripe/key."
        ]
    );
}

#[test]
fn a_network_is_new_again_after_90_days() {
    let mut logs = Logs::with_history(1);
    logs.read(ELSEWHERE, KEY);
    logs.work(91);
    logs.read(ELSEWHERE, KEY);
    assert_eq!(logs.take().len(), 1);
}

#[test]
fn a_new_or_rare_agent_is_only_learned_from() {
    let mut new = Logs::with_history(13);
    let mut monthly = Logs::with_history(0);
    for _ in 0..5 {
        monthly.read(HOME, KEY);
        monthly.wait(30 * DAY_MS);
    }
    for logs in [&mut new, &mut monthly] {
        logs.read(ELSEWHERE, "other/key");
        assert!(logs.status() == Status::Learning && !logs.is_suspect());
        assert_eq!(logs.take(), NOTHING);
    }
}

#[test]
fn an_agent_that_keeps_moving_stops_causing_network_alerts() {
    let mut logs = Logs::with_history(40);
    let mut outcomes = Vec::new();
    for network in 0..4 {
        logs.read(&format!("198.18.{network}.1"), KEY);
        outcomes.push((logs.status(), logs.is_suspect(), logs.take().len()));
        logs.work(2);
    }
    let irregular = (Status::Irregular, false, 1);
    assert_eq!(
        outcomes,
        [
            (Status::Steady, true, 1),
            irregular,
            irregular,
            (Status::Roaming, false, 0)
        ]
    );
}

#[test]
fn a_thief_with_many_networks_is_suspended_and_displaces_none_of_the_agent() {
    let mut logs = Logs::with_history(40);
    (0..200).for_each(|network| logs.read(&format!("198.18.{network}.1"), KEY));
    assert!(logs.status() == Status::Steady && logs.is_suspect());
    logs.suspend_automatically();
    logs.change("changeAgent", "new keys");
    logs.take();
    logs.wait(DAY_MS);
    logs.read(HOME, KEY);
    assert!(logs.status() == Status::Steady && !logs.is_suspect());
    assert_eq!(logs.take(), NOTHING);
}

#[test]
fn an_agent_that_calls_from_ever_new_networks_stays_roaming() {
    for (pause_ms, networks_per_run) in [(HOUR_MS / 2, 1), (DAY_MS, 70)] {
        let mut logs = Logs::with_history(0);
        let mut sources = (0..).map(|number| format!("198.{}.{}.1", number / 250, number % 250));
        for _ in 0..100 * DAY_MS / pause_ms {
            sources
                .by_ref()
                .take(networks_per_run)
                .for_each(|source| logs.read(&source, KEY));
            assert!(!logs.is_suspect());
            logs.wait(pause_ms);
        }
        assert_eq!(logs.status(), Status::Roaming);
        assert_eq!(logs.take(), NOTHING);
    }
}

#[test]
fn a_named_range_is_one_place_that_alerts_but_never_suspends() {
    let mut logs = Logs::with_history(40);
    logs.read("192.0.2.1", KEY);
    logs.read("192.0.3.1", KEY);
    assert!(!logs.is_suspect());
    assert!(matches!(&logs.take()[..], [text] if text.starts_with("called from office,")));
    logs.work(1);
    assert_eq!(logs.status(), Status::Steady);
}

#[test]
fn a_new_folder_is_reported_unless_its_permission_is_new() {
    let mut logs = Logs::with_history(40);
    logs.change(
        "applyPolicies",
        "added policies/other.cedar; removed policies/bot.cedar",
    );
    logs.read(HOME, "prod/stripe/second");
    logs.read(HOME, "finance/ledger");
    assert_eq!(
        logs.take(),
        ["was allowed to read finance/ledger, in a folder that it had not used in 40 days."]
    );
    for (action, description) in [
        (
            "applyPolicies",
            "added policies/a.cedar; changed policies/b.cedar, policies/bot.cedar",
        ),
        ("changeAgent", "groups billing"),
    ] {
        let mut logs = Logs::with_history(40);
        logs.change(action, description);
        logs.work(6);
        logs.read(HOME, "finance/ledger");
        assert_eq!(logs.take(), NOTHING);
        logs.work(2);
        logs.read(HOME, "hr/salaries");
        assert_eq!(logs.take().len(), 1);
    }
}

#[test]
fn a_sweep_causes_few_alerts_and_repeated_reads_none() {
    let mut logs = Logs::with_history(40);
    (0..1_000).for_each(|_| logs.read(HOME, KEY));
    assert_eq!(logs.take(), NOTHING);
    (0..100).for_each(|number| logs.add(&[1, 2, 3], &read(HOME, &format!("prod/{number}/key"))));
    let texts = logs.take();
    assert_eq!(texts.len(), 4, "{texts:?}");
    assert_eq!(
        texts[3],
        "has read at least 11 different secrets within an hour, after at most 1 in 35 days."
    );
}

#[test]
fn a_volume_that_was_seen_before_is_usual() {
    let mut logs = Logs::with_history(40);
    let mut alert_counts = Vec::new();
    for secret_count in [30, 60, 121] {
        (0..secret_count).for_each(|number| logs.read(HOME, &format!("prod/stripe/{number}")));
        alert_counts.push(logs.take().len());
        logs.wait(DAY_MS);
    }
    assert_eq!(alert_counts, [1, 0, 1]);
}

#[test]
fn five_denied_paths_are_reported_once_and_one_path_never() {
    let mut logs = Logs::with_history(40);
    (0..20).for_each(|_| logs.deny(HOME, "finance/ledger", Code::Denied));
    assert_eq!(logs.take(), NOTHING);
    (0..20).for_each(|number| logs.deny(HOME, &format!("finance/{number}"), Code::Denied));
    assert_eq!(
        logs.take(),
        ["was denied 5 different paths within 15 minutes, last when it tried to read finance/3."]
    );
}

#[test]
fn an_unusual_hour_is_no_alert() {
    let mut logs = Logs::with_history(40);
    logs.wait(HOUR_MS);
    logs.read(HOME, KEY);
    logs.wait(5 * HOUR_MS);
    logs.read(HOME, KEY);
    assert!(!logs.anomalies[0].is_alert());
    assert_eq!(
        logs.take(),
        ["was allowed to read prod/stripe/key outside its usual hours, 09:00 to 11:00 UTC."]
    );
}

#[test]
fn one_node_that_invents_entries_changes_no_baseline_and_suspends_nobody() {
    let mut logs = Logs::with_history(40);
    let before = logs.detector.baseline(BOT, logs.now_ms);
    for number in 0..2_000 {
        let source = format!("198.{}.{}.1", 18 + number / 250, number % 250);
        logs.add(&[3], &read(&source, &format!("invented/{number}/key")));
    }
    assert_eq!(logs.detector.baseline(BOT, logs.now_ms), before);
    assert!(!logs.is_suspect());
    // A node that has not logged the agent before knows nothing, but the baseline does.
    let texts = logs.take();
    assert_eq!(texts.len(), 10);
    assert!(
        texts
            .iter()
            .all(|text| text.ends_with("Node 3 logged this, and too few others confirm it."))
    );

    // The flood hides no real theft.
    logs.work(2);
    logs.read(ELSEWHERE, KEY);
    assert!(logs.is_suspect() && logs.anomalies.iter().any(|anomaly| anomaly.is_confirmed));
}

#[test]
fn a_node_cannot_suspend_by_withholding_entries_and_then_logging_them() {
    let mut logs = Logs::with_history(40);
    logs.add(&[1], &read(ELSEWHERE, KEY));
    logs.work(2);
    // Node 2 has withheld its entry, and now makes the client ask node 3.
    logs.add(&[1, 2, 3], &read(ELSEWHERE, KEY));
    assert!(!logs.is_suspect());
}

#[test]
fn a_node_cannot_suspend_a_roaming_agent_by_leaving_its_moves_out() {
    let mut logs = Logs::with_history(40);
    for day in 0..5 {
        logs.add(&[1], &read(&format!("198.18.{day}.1"), KEY));
        logs.work(1);
    }
    logs.add(&[1, 2, 3], &read(ELSEWHERE, KEY));
    assert!(logs.status() == Status::Steady && !logs.is_suspect());
}

#[test]
fn a_node_that_forgets_a_network_gets_no_confirmation_from_a_log_that_knows_it() {
    let mut logs = Logs::with_history(40);
    for number in 0..100 {
        logs.add(&[2], &read(&format!("198.18.{number}.1"), KEY));
        logs.wait(HOUR_MS);
    }
    logs.add(&[2], &read(HOME, KEY));
    assert!(logs.anomalies.iter().all(|anomaly| !anomaly.is_confirmed));
}

#[test]
fn a_node_that_forgets_an_agent_does_not_turn_off_its_alerts() {
    let mut logs = Logs::with_history(40);
    let removal = AuditLeaf {
        action: "removeAgent".into(),
        policies: vec!["signed by op".into()],
        ..read("", BOT)
    };
    logs.add(&[2], &removal);
    logs.add(&[1, 3], &read(ELSEWHERE, KEY));
    assert!(matches!(&logs.take()[..], [text] if text.starts_with("called from 198.51.100.0/24")));
}

#[test]
fn one_nodes_alert_limit_does_not_suppress_other_nodes_alerts() {
    let mut logs = Logs::with_history(40);
    (0..20).for_each(|number| logs.add(&[3], &read(&format!("198.18.{number}.1"), KEY)));
    assert_eq!(logs.take().len(), 10);
    // Node 3 dates the thief's call too early to confirm it.
    logs.now_ms -= 2 * HOUR_MS;
    logs.add(&[3], &read(ELSEWHERE, KEY));
    logs.now_ms += 2 * HOUR_MS;
    logs.read(ELSEWHERE, KEY);
    assert!(matches!(&logs.take()[..], [text] if text.starts_with("called from 198.51.100.0/24")));
}

#[test]
fn a_misdated_entry_does_not_suppress_other_nodes_alerts() {
    let mut logs = Logs::with_history(60);
    let time_ms = logs.now_ms;
    logs.add(&[1], &read(ELSEWHERE, KEY));
    logs.now_ms -= 2 * DAY_MS;
    logs.add(&[3], &read(ELSEWHERE, KEY));
    logs.now_ms = time_ms;
    logs.wait(1);
    logs.wait(MINUTE_MS);
    let alerts: Vec<_> = logs
        .anomalies
        .iter()
        .map(|anomaly| (anomaly.entry.0, anomaly.time_ms))
        .collect();
    assert_eq!(alerts, [(3, time_ms - 2 * DAY_MS), (1, time_ms)]);
}

#[test]
fn several_logs_that_are_too_few_report_an_anomaly_once() {
    let mut logs = Logs::with_history(40);
    logs.detector.threshold = 3;
    logs.add(&[1], &read(ELSEWHERE, KEY));
    logs.wait(5_000);
    logs.add(&[2], &read(ELSEWHERE, KEY));
    logs.wait(6_000);
    assert_eq!(logs.take().len(), 1);
}

#[test]
fn a_suspension_needs_calls_in_t_logs_from_any_new_networks_and_one_recent_call() {
    let mut logs = Logs::with_history(40);
    logs.add(&[1], &read(ELSEWHERE, KEY));
    assert!(!logs.is_suspect());
    logs.wait(50 * MINUTE_MS);
    logs.add(&[2], &read("198.18.0.1", KEY));
    assert!(logs.is_suspect());
    logs.wait(6 * MINUTE_MS);
    assert!(!logs.is_suspect());
}

#[test]
fn a_thief_who_returns_is_suspended_again_until_the_key_is_replaced() {
    let mut logs = Logs::with_history(40);
    logs.read(ELSEWHERE, KEY);
    logs.suspend_automatically();
    for network in 0..100 {
        logs.work(u64::from(network < 5));
        logs.deny(&format!("198.18.{network}.1"), KEY, Code::Denied);
    }
    logs.work(1);
    logs.read(HOME, KEY);
    assert!(logs.status() == Status::Steady && !logs.is_suspect());
    logs.read(ELSEWHERE, KEY);
    assert!(logs.is_suspect());

    logs.change("changeAgent", "new keys");
    logs.change("changeAgent", "resumed");
    logs.deny(ELSEWHERE, KEY, Code::UnknownKey);
    assert!(!logs.is_suspect());
    // The thief's network has not become usual.
    logs.read(ELSEWHERE, KEY);
    assert!(logs.is_suspect());
}

#[test]
fn a_thief_whom_a_further_node_denies_stays_suspect() {
    let mut logs = Logs::with_history(40);
    logs.read(ELSEWHERE, KEY);
    logs.suspend_automatically();
    for _ in 0..5 {
        logs.wait(HOUR_MS / 2);
        logs.deny(ELSEWHERE, KEY, Code::Denied);
        assert!(logs.is_suspect());
    }
}

#[test]
fn a_suspension_for_another_reason_makes_no_later_network_suspect() {
    let mut logs = Logs::with_history(5);
    logs.change("suspendAgent", "from everything, until 2027-01-15T10:00:00Z; by policy");
    logs.work(1);
    logs.read(ELSEWHERE, KEY);
    assert!(!logs.is_suspect());
}

#[test]
fn resuming_with_the_same_key_accepts_the_network() {
    let mut logs = Logs::with_history(40);
    logs.read(ELSEWHERE, KEY);
    logs.suspend_automatically();
    logs.change("changeAgent", "resumed");
    logs.take();
    logs.read(ELSEWHERE, KEY);
    assert!(!logs.is_suspect());
    assert_eq!(logs.take(), NOTHING);
}

#[test]
fn new_keys_within_a_day_after_the_resumption_make_the_network_new_again() {
    for (delay_ms, is_theft) in [(MINUTE_MS, true), (23 * HOUR_MS, true), (25 * HOUR_MS, false)] {
        let mut logs = Logs::with_history(40);
        logs.read(ELSEWHERE, KEY);
        logs.suspend_automatically();
        logs.change("changeAgent", "resumed");
        // Node 3 first sees the network now, so it has never been suspect in that log.
        logs.add(&[2, 3], &read(ELSEWHERE, KEY));
        logs.wait(delay_ms);
        logs.change("changeAgent", "new keys");
        logs.work(2);
        assert_eq!(logs.status() == Status::Steady, is_theft, "{delay_ms}");
        logs.read(HOME, KEY);
        assert!(!logs.is_suspect());
        logs.read(ELSEWHERE, KEY);
        assert_eq!(logs.is_suspect(), is_theft, "{delay_ms}");
    }
}

#[test]
fn new_keys_make_the_network_new_again_for_a_node_that_applies_them_days_later() {
    let mut logs = Logs::with_history(40);
    logs.read(ELSEWHERE, KEY);
    logs.suspend_automatically();
    logs.change("changeAgent", "resumed");
    logs.wait(HOUR_MS);
    let (new_keys, committed_ms) = (change("changeAgent", "new keys"), logs.now_ms);
    logs.add(&[2, 3], &new_keys);
    logs.wait(2 * DAY_MS);
    logs.add_with_log_time(&[1], &new_keys, committed_ms);
    logs.work(2);
    logs.read(ELSEWHERE, KEY);
    assert!(logs.is_suspect());
}

#[test]
fn a_thief_with_many_networks_displaces_none_of_the_agent_before_late_new_keys() {
    let mut logs = Logs::with_history(40);
    (0..100).for_each(|network| logs.read(&format!("198.18.{network}.1"), KEY));
    logs.suspend_automatically();
    logs.change("changeAgent", "resumed");
    (0..100).for_each(|network| logs.read(&format!("198.19.{network}.1"), KEY));
    logs.change("changeAgent", "new keys");
    logs.read(HOME, KEY);
    assert!(logs.status() == Status::Steady && !logs.is_suspect());
}

#[test]
fn new_keys_after_an_operators_own_suspension_forget_no_network() {
    let mut logs = Logs::with_history(40);
    logs.change("suspendAgent", "from everything");
    logs.change("changeAgent", "resumed");
    logs.read(ELSEWHERE, KEY);
    logs.change("changeAgent", "new keys");
    assert_eq!(logs.detector.baseline(BOT, logs.now_ms).places.len(), 2);
}

#[test]
fn an_agent_that_is_resumed_after_a_move_to_a_large_pool_is_not_suspended_again() {
    let mut logs = Logs::with_history(40);
    logs.read(ELSEWHERE, KEY);
    logs.suspend_automatically();
    (0..100).for_each(|network| logs.deny(&format!("198.18.{network}.1"), KEY, Code::Denied));
    logs.change("changeAgent", "resumed");
    logs.read("198.19.0.1", KEY);
    assert!(logs.status() == Status::Roaming && !logs.is_suspect());
}

#[test]
fn a_name_that_is_registered_again_starts_without_a_history() {
    let mut logs = Logs::with_history(40);
    logs.change("removeAgent", "");
    assert_eq!(logs.status(), Status::Learning);
}

#[test]
fn a_stored_detector_has_the_same_baselines() {
    let logs = Logs::with_history(40);
    let mut stored: Detector = serde_json::from_slice(&serde_json::to_vec(&logs.detector).unwrap()).unwrap();
    stored.threshold = 2;
    assert_eq!(
        stored.baseline(BOT, logs.now_ms),
        logs.detector.baseline(BOT, logs.now_ms)
    );
}
