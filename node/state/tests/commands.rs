//! Tests how commands are validated: signatures, principals, expiry, idempotency and policies.

use bytes::Bytes;
use prost::Message;
use std::cell::Cell;
use std::collections::BTreeSet;
use std::ops::Bound;
use symbolon_state::testing::{Author, CREATED_MS, MemoryRecords, TestCluster, sign};
use symbolon_state::{Entry, Fault, Kind, Records, View, levels, query};
use symbolon_wire::Code;
use symbolon_wire::command::encode_body;
use symbolon_wire::ids::{ClusterId, PrincipalKind};
use symbolon_wire::v1::{self, command_body::Payload};

const PERMIT_ALL: &str = r#"permit(principal, action, resource);"#;

fn session(world: &mut TestCluster, author: &mut Author) -> Payload {
    Payload::Session(world.open_session(author))
}

pub(crate) fn world() -> (TestCluster, Author) {
    let mut world = TestCluster::new(7, 3, 2);
    assert_eq!(world.set_policies(PERMIT_ALL).code, 0);
    let agent = world.agent("agent");
    (world, agent)
}

#[test]
fn a_command_for_another_cluster_is_refused() {
    let (mut world, mut agent) = world();
    let payload = session(&mut world, &mut agent);
    let body = encode_body(ClusterId([9; 16]), agent.id, &[1; 32], world.now_ms + 1000, payload);
    assert_eq!(world.submit(&sign(body, &[&agent])).code, Code::WrongCluster as u32);
}

#[test]
fn a_command_by_a_stranger_is_refused() {
    let (mut world, _) = world();
    let mut unregistered = world.unregistered_author();
    let payload = session(&mut world, &mut unregistered);
    let command = world.command(payload, &[&unregistered]);
    assert_eq!(world.submit(&command).code, Code::UnknownKey as u32);
}

#[test]
fn a_signature_over_other_bytes_is_refused() {
    let (mut world, mut agent) = world();
    let payload = session(&mut world, &mut agent);
    let mut command = world.command(payload, &[&agent]);
    let mut signature = command.signatures[0].signature.to_vec();
    signature[5] ^= 1;
    command.signatures[0].signature = signature.into();
    assert_eq!(world.submit(&command).code, Code::BadSignature as u32);
}

#[test]
fn a_key_of_another_principal_does_not_sign_for_this_one() {
    let (mut world, mut agent) = world();
    let other = world.agent("other");
    let payload = session(&mut world, &mut agent);
    let body = encode_body(world.roster.cluster, agent.id, &[1; 32], world.now_ms + 1000, payload);
    assert_eq!(world.submit(&sign(body, &[&other])).code, Code::BadSignature as u32);
}

/// [`TestCluster::submit`] checks that the response sent before logging matches the outcome of applying the command,
/// here and in all other tests.
#[test]
fn refusals_without_a_record_are_sent_before_logging() {
    let (mut world, mut agent) = world();
    let early_outcome = |world: &TestCluster, command: &v1::Command| {
        world
            .unlogged_outcome(command)
            .map(|early_outcome| (early_outcome.code, early_outcome.repeated))
    };
    let payload = session(&mut world, &mut agent);
    let command = world.command(payload.clone(), &[&agent]);
    let mut forged = command.clone();
    forged.signatures[0].signature = vec![1; 64].into();
    assert_eq!(early_outcome(&world, &forged), Some((Code::BadSignature as u32, false)));
    assert_eq!(early_outcome(&world, &command), None);
    assert_eq!(world.submit(&command).code, 0);
    assert_eq!(early_outcome(&world, &command), Some((0, true)));
    let body = encode_body(world.roster.cluster, agent.id, &[1; 32], world.now_ms - 1000, payload);
    let expired = sign(body, &[&agent]);
    assert_eq!(early_outcome(&world, &expired), Some((Code::Expired as u32, false)));
    let unregistered = world.unregistered_author();
    let payload = session(&mut world, &mut agent);
    let unknown = world.command(payload, &[&unregistered]);
    assert_eq!(early_outcome(&world, &unknown), Some((Code::UnknownKey as u32, false)));
}

/// A duplicate of a command may arrive late, or a node may forward it to the next leader. It must not be rejected
/// because the state has changed since the first copy was applied.
#[test]
fn a_repeated_command_gets_its_first_outcome_even_if_its_author_was_removed() {
    let (mut world, mut agent) = world();
    let payload = session(&mut world, &mut agent);
    let command = world.command(payload, &[&agent]);
    let first = world.submit(&command);
    assert_eq!((first.code, first.repeated), (0, false));
    let remove = v1::RemovePrincipal {
        id: Bytes::copy_from_slice(agent.id.bytes()),
    };
    assert_eq!(world.submit_as_operators(Payload::Remove(remove)).code, 0);
    let repeated = world.submit(&command);
    assert_eq!(
        (repeated.code, repeated.repeated, repeated.index),
        (0, true, first.index)
    );
    let mut modified = command;
    modified.body = [&modified.body[..], &[0]].concat().into();
    assert_ne!(world.submit(&modified).code, 0, "other bytes are another command");
}

#[test]
fn expiry_is_judged_by_log_time_at_its_edges() {
    let (mut world, mut agent) = world();
    let now = world.log_time_ms();
    let cases = [
        (now, true),
        (now + 1, false),
        (now + 600_000, false),
        (now + 600_001, true),
    ];
    for (number, (expires, expect_refusal)) in (1_u8..).zip(cases) {
        let payload = session(&mut world, &mut agent);
        let body = encode_body(world.roster.cluster, agent.id, &[number; 32], expires, payload);
        let code = world.submit(&sign(body, &[&agent])).code;
        assert_eq!(
            code == Code::Expired as u32,
            expect_refusal,
            "expiry {expires} at {now}: {code}"
        );
    }
}

#[test]
fn a_body_with_an_unknown_field_is_refused() {
    let (mut world, mut agent) = world();
    let payload = session(&mut world, &mut agent);
    let body = encode_body(world.roster.cluster, agent.id, &[1; 32], world.now_ms + 1000, payload);
    let mut longer = body.to_vec();
    longer.extend_from_slice(&[0xf8, 0x07, 0x01]); // field 127, varint 1
    assert_eq!(
        world.submit(&sign(longer.into(), &[&agent])).code,
        Code::Malformed as u32
    );
}

#[test]
fn bytes_that_are_no_command_are_a_recorded_no_op() {
    let (mut world, _) = world();
    let before = world.records.clone();
    for junk in [&b""[..], &[0xff; 64], b"\x0a\xff\xff\xff\xff\x0f"] {
        let applied = world.apply(Kind::Command.number(), Bytes::copy_from_slice(junk));
        assert_eq!(applied.outcome.code, Code::Malformed as u32);
    }
    let applied = world.apply(999, Bytes::from_static(b"a kind of the future"));
    assert_eq!(applied.effects, []);
    assert_eq!(world.records, before);
}

#[test]
fn policies_need_as_many_operators_as_the_roster_says() {
    let (mut world, agent) = world();
    let previous = world.machine.policy_version();
    let set_policies = || {
        Payload::Policies(v1::SetPolicies {
            previous,
            sources: Vec::new(),
        })
    };
    let operators = std::mem::take(&mut world.operators);
    let by_one_operator = world.command(set_policies(), &[&operators[0]]);
    assert_eq!(world.submit(&by_one_operator).code, Code::TooFewSignatures as u32);
    let by_agent = world.command(set_policies(), &[&agent]);
    assert_eq!(world.submit(&by_agent).code, Code::BadSignature as u32);
    let by_both_operators = world.command(set_policies(), &[&operators[0], &operators[1]]);
    assert_eq!(world.submit(&by_both_operators).code, 0);
}

#[test]
fn one_operator_does_not_count_twice() {
    let (mut world, _) = world();
    let previous = world.machine.policy_version();
    let operators = std::mem::take(&mut world.operators);
    let payload = Payload::Policies(v1::SetPolicies {
        previous,
        sources: Vec::new(),
    });
    let mut command = world.command(payload, &[&operators[0]]);
    command.signatures.push(command.signatures[0].clone());
    assert_eq!(world.submit(&command).code, Code::Malformed as u32);
}

#[test]
fn policies_that_do_not_compile_are_refused_with_their_place() {
    let (mut world, _) = world();
    let outcome = world.set_policies("permit(principal, action, resource)\n  when { nonsense };");
    assert_eq!(outcome.code, Code::BadPolicy as u32);
    assert!(outcome.message.contains("test.cedar"), "{}", outcome.message);
}

/// Without a limit, Cedar's message would be about 3.5 MB. That exceeds the size limit of a record, so no node could
/// continue.
#[test]
fn long_policy_errors_are_shortened_before_they_are_recorded() {
    let mut world = TestCluster::new(4, 3, 3);
    let attributes: String = (0..999).map(|number| format!(", a{number:03}: context")).collect();
    let text = format!("permit(principal, action, resource) when {{ {{p: principal{attributes}}} }};");
    let outcome = world.set_policies(&text);
    assert_eq!(outcome.code, Code::BadPolicy as u32);
    assert!(outcome.message.starts_with("test.cedar:1"), "{}", outcome.message);
    assert!(outcome.message.ends_with('…'), "there was more");
    assert!(outcome.encoded_len() < 16 * 1024, "{} bytes", outcome.encoded_len());
}

/// Cedar suggests a similar name. If several are equally similar, each process may pick another one.
#[test]
fn recorded_policy_errors_contain_no_suggestions() {
    let mut world = TestCluster::new(4, 3, 3);
    for text in [
        "permit(principal == User::\"x\", action, resource);",
        "permit(principal, action == Action::\"get\", resource);",
    ] {
        let source = symbolon_policy::Source {
            name: "test.cedar".to_owned(),
            text: text.to_owned(),
        };
        let message = symbolon_policy::PolicySet::compile(&[source]).unwrap_err().to_string();
        assert!(message.contains("did you mean"), "{message}");
        let outcome = world.set_policies(text);
        assert_eq!(outcome.code, Code::BadPolicy as u32);
        assert!(!outcome.message.contains("did you mean"), "{}", outcome.message);
    }
}

#[test]
fn a_policy_change_that_follows_another_version_is_a_conflict() {
    let (mut world, _) = world();
    let outcome = world.submit_as_operators(Payload::Policies(v1::SetPolicies {
        previous: 0,
        sources: Vec::new(),
    }));
    assert_eq!(outcome.code, Code::Conflict as u32);
}

#[test]
fn a_principal_without_owner_purpose_or_expiry_is_refused() {
    let (mut world, _) = world();
    let candidate = world.unregistered_author();
    let changes: [fn(&mut v1::RegisterPrincipal); 7] = [
        |r| r.owner.clear(),
        |r| r.purpose = "  ".to_owned(),
        |r| r.expires_ms = 0,
        |r| r.expires_ms = CREATED_MS - 1,
        |r| r.keys.clear(),
        |r| r.name = "not-a-spiffe-id".to_owned(),
        |r| r.kind = 77,
    ];
    for change in changes {
        let mut registration = world.registration(&candidate, "candidate");
        change(&mut registration);
        assert_ne!(world.submit_as_operators(Payload::Register(registration)).code, 0);
    }
    let good = world.registration(&candidate, "candidate");
    assert_eq!(world.submit_as_operators(Payload::Register(good)).code, 0);
}

#[test]
fn nobody_registers_an_operator_a_node_or_the_operators_group() {
    let (mut world, _) = world();
    let candidate = world.unregistered_author();
    for kind in [PrincipalKind::Operator, PrincipalKind::Node] {
        let mut registration = world.registration(&candidate, "candidate");
        registration.kind = kind as u32;
        assert_eq!(
            world.submit_as_operators(Payload::Register(registration)).code,
            Code::Denied as u32
        );
    }
    let mut registration = world.registration(&candidate, "candidate");
    registration.groups = vec!["operators".to_owned()];
    assert_eq!(
        world.submit_as_operators(Payload::Register(registration)).code,
        Code::Denied as u32
    );
}

#[test]
fn a_removed_principal_and_its_key_never_come_back_but_its_name_may() {
    let (mut world, mut agent) = world();
    let remove = v1::RemovePrincipal {
        id: Bytes::copy_from_slice(agent.id.bytes()),
    };
    assert_eq!(world.submit_as_operators(Payload::Remove(remove)).code, 0);
    let payload = session(&mut world, &mut agent);
    let command = world.command(payload, &[&agent]);
    assert_eq!(world.submit(&command).code, Code::UnknownKey as u32);
    let same_id = world.registration(&agent, "agent-reborn");
    assert_eq!(
        world.submit_as_operators(Payload::Register(same_id)).code,
        Code::Exists as u32
    );
    let other = world.unregistered_author();
    let same_name = world.registration(&other, "agent");
    let old_key = v1::RegisterPrincipal {
        keys: vec![Bytes::copy_from_slice(agent.key.verifying_key().spki())],
        ..same_name.clone()
    };
    assert_eq!(
        world.submit_as_operators(Payload::Register(old_key)).code,
        Code::Exists as u32
    );
    assert_eq!(world.submit_as_operators(Payload::Register(same_name)).code, 0);
    let third = world.unregistered_author();
    let name_in_use = world.registration(&third, "agent");
    assert_eq!(
        world.submit_as_operators(Payload::Register(name_in_use)).code,
        Code::Exists as u32
    );
}

#[test]
fn a_removed_name_is_reusable_only_once_all_builds_support_it() {
    let mut world = TestCluster::at_first_level(5, 3, 2);
    world.raise_level(levels::PRINCIPALS - 1);
    let agent = world.agent("agent");
    let remove = v1::RemovePrincipal {
        id: Bytes::copy_from_slice(agent.id.bytes()),
    };
    assert_eq!(world.submit_as_operators(Payload::Remove(remove)).code, 0);
    let other = world.unregistered_author();
    let same_name = Payload::Register(world.registration(&other, "agent"));
    assert_eq!(world.submit_as_operators(same_name.clone()).code, Code::Exists as u32);
    world.raise_level(levels::PRINCIPALS);
    assert_eq!(world.submit_as_operators(same_name).code, 0);
}

#[test]
fn one_operator_suspends_an_agent_and_as_many_as_the_roster_says_resume_it() {
    let (mut world, agent) = world();
    let id = Bytes::copy_from_slice(agent.id.bytes());
    let is_active = |world: &TestCluster| {
        let principal = query::principal_by_key(&world.records, &agent.fingerprint(), world.log_time_ms());
        principal.unwrap().is_some()
    };
    let suspend = Payload::Suspend(v1::SuspendPrincipal { id: id.clone() });
    let suspend = world.command_with(suspend, &[&world.operators[0]], &[1; 32]);
    assert_eq!(world.submit(&suspend).code, 0);
    let second_suspend = Payload::Suspend(v1::SuspendPrincipal { id: id.clone() });
    let second_suspend = world.command_with(second_suspend, &[&world.operators[1]], &[3; 32]);
    assert_eq!(world.submit(&second_suspend).code, 0);
    assert!(!is_active(&world));
    let resume = |previous| {
        Payload::Change(v1::ChangePrincipal {
            id: id.clone(),
            previous,
            resume: true,
            ..v1::ChangePrincipal::default()
        })
    };
    let by_one_operator = world.command_with(resume(2), &[&world.operators[0]], &[2; 32]);
    assert_eq!(world.submit(&by_one_operator).code, Code::TooFewSignatures as u32);
    assert_eq!(
        world.submit_as_operators(resume(1)).code,
        Code::Conflict as u32,
        "an older one"
    );
    assert!(!is_active(&world));
    assert_eq!(world.submit_as_operators(resume(2)).code, 0);
    assert!(is_active(&world));
}

#[test]
fn a_change_of_an_agent_leaves_the_rest_and_never_undoes_a_later_one() {
    let (mut world, agent) = world();
    let id = Bytes::copy_from_slice(agent.id.bytes());
    let record = |world: &TestCluster| {
        query::principals(&world.records, &[], 100)
            .unwrap()
            .into_iter()
            .find(|principal| principal.id == id)
    };
    let before = record(&world).unwrap();
    let (first, second) = (world.unregistered_author(), world.unregistered_author());
    let key = |author: &Author| vec![Bytes::copy_from_slice(author.key.verifying_key().spki())];
    let change = |previous, keys| v1::ChangePrincipal {
        id: id.clone(),
        previous,
        keys,
        ..v1::ChangePrincipal::default()
    };
    // A node holds back the first change, which was signed before the second.
    let signers: Vec<&Author> = world.operators.iter().collect();
    let held_back = world.command_with(Payload::Change(change(1, key(&first))), &signers, &[1; 32]);
    assert_eq!(
        world.submit_as_operators(Payload::Change(change(1, key(&second)))).code,
        0
    );
    assert_eq!(world.submit(&held_back).code, Code::Conflict as u32);
    let extension = v1::ChangePrincipal {
        expires_ms: before.expires_ms + 1,
        groups: Some(v1::Groups {
            names: vec!["billing".to_owned()],
        }),
        owner: "bob".to_owned(),
        ..change(2, Vec::new())
    };
    assert_eq!(world.submit_as_operators(Payload::Change(extension)).code, 0);
    let after = record(&world).unwrap();
    assert_eq!(after.keys, key(&second));
    assert_eq!(
        (after.expires_ms, after.owner.as_str(), after.groups.as_slice()),
        (before.expires_ms + 1, "bob", ["billing".to_owned()].as_slice())
    );
    assert_eq!((after.name, after.purpose), (before.name, before.purpose));
    let join_operators = v1::ChangePrincipal {
        groups: Some(v1::Groups {
            names: vec!["operators".to_owned()],
        }),
        ..change(3, Vec::new())
    };
    assert_eq!(
        world.submit_as_operators(Payload::Change(join_operators)).code,
        Code::Denied as u32
    );
    assert_eq!(
        world.submit_as_operators(Payload::Change(change(3, key(&first)))).code,
        0
    );
}

#[test]
fn a_replaced_key_stops_working_and_the_new_one_works() {
    let (mut world, agent) = world();
    let mut fresh = world.unregistered_author();
    let rekey = v1::RekeyPrincipal {
        id: Bytes::copy_from_slice(agent.id.bytes()),
        keys: vec![Bytes::copy_from_slice(fresh.key.verifying_key().spki())],
    };
    assert_eq!(world.submit_as_operators(Payload::Rekey(rekey)).code, 0);
    let now = world.log_time_ms();
    assert!(
        query::principal_by_key(&world.records, &agent.fingerprint(), now)
            .unwrap()
            .is_none()
    );
    fresh.id = agent.id;
    let payload = session(&mut world, &mut fresh);
    let command = world.command(payload, &[&fresh]);
    assert_eq!(world.submit(&command).code, 0);
}

#[test]
fn a_principal_is_refused_from_its_expiry_time_on() {
    let (mut world, _) = world();
    let candidate = world.unregistered_author();
    let mut registration = world.registration(&candidate, "short-lived");
    registration.expires_ms = CREATED_MS + 5_000;
    assert_eq!(world.submit_as_operators(Payload::Register(registration)).code, 0);
    let is_active_at = |time_ms| {
        query::principal_by_key(&world.records, &candidate.fingerprint(), time_ms)
            .unwrap()
            .is_some()
    };
    assert!(is_active_at(CREATED_MS + 4_999) && !is_active_at(CREATED_MS + 5_000) && !is_active_at(CREATED_MS + 5_001));
}

#[test]
fn idempotency_records_go_when_the_command_has_expired() {
    let (mut world, mut agent) = world();
    let payload = session(&mut world, &mut agent);
    let command = world.command(payload, &[&agent]);
    assert_eq!(world.submit(&command).code, 0);
    assert!(world.has_kind(symbolon_state::keys::COMMAND_OUTCOME));
    world.tick_all(CREATED_MS + 59_000);
    assert!(world.has_kind(symbolon_state::keys::COMMAND_OUTCOME), "too early");
    world.tick_all(CREATED_MS + 61_000);
    assert!(!world.has_kind(symbolon_state::keys::COMMAND_OUTCOME));
    assert_eq!(
        world.submit(&command).code,
        Code::Expired as u32,
        "and cannot be replayed after"
    );
}

/// A wrapper around the records that simulates a disk without compaction: a scan has to skip every deleted record in
/// its range.
struct UncompactedRecords<'a> {
    records: &'a mut MemoryRecords,
    deleted: &'a mut BTreeSet<Vec<u8>>,
    tombstones_scanned: Cell<usize>,
}

impl View for UncompactedRecords<'_> {
    fn get(&self, key: &[u8]) -> Result<Option<Bytes>, Fault> {
        self.records.get(key)
    }

    fn scan(&self, prefix: &[u8], after: Option<&[u8]>, limit: usize) -> Result<Vec<(Vec<u8>, Bytes)>, Fault> {
        let page = self.records.scan(prefix, after, limit)?;
        let from = after.unwrap_or(prefix).to_vec();
        let until = page.last().map_or(vec![prefix[0] + 1], |(last, _)| last.clone());
        let scanned_range = (Bound::Excluded(from), Bound::Excluded(until));
        let tombstones = self.deleted.range(scanned_range).count();
        self.tombstones_scanned.set(self.tombstones_scanned.get() + tombstones);
        Ok(page)
    }

    fn name_get(&self, kind: u8, parent: &[u8], name: &[u8]) -> Result<Option<Bytes>, Fault> {
        self.records.name_get(kind, parent, name)
    }

    fn names(
        &self,
        kind: u8,
        parent: &[u8],
        after: Option<&[u8]>,
        limit: usize,
    ) -> Result<Vec<(Vec<u8>, Bytes)>, Fault> {
        self.records.names(kind, parent, after, limit)
    }
}

impl Records for UncompactedRecords<'_> {
    fn put(&mut self, key: Vec<u8>, value: Bytes) {
        self.records.put(key, value);
    }

    fn delete(&mut self, key: Vec<u8>) {
        self.deleted.insert(key.clone());
        self.records.delete(key);
    }

    fn name_put(&mut self, kind: u8, parent: &[u8], name: &[u8], value: Bytes) {
        self.records.name_put(kind, parent, name, value);
    }

    fn name_delete(&mut self, kind: u8, parent: &[u8], name: &[u8]) {
        self.records.name_delete(kind, parent, name);
    }
}

// Otherwise, after five minutes of writes, three nodes would spend all their time scanning once the first records
// expire.
#[test]
fn ticks_do_not_scan_deleted_expired_records_again() {
    let (mut world, mut agent) = world();
    let mut deleted = BTreeSet::new();
    for minute in 1..=3 {
        for _ in 0..200 {
            let payload = session(&mut world, &mut agent);
            let command = world.command(payload, &[&agent]);
            assert_eq!(world.submit(&command).code, 0);
        }
        world.now_ms = CREATED_MS + minute * 61_000;
        let ticks = (0..3).map(|position| world.tick(position, world.now_ms)).collect();
        let entry = Entry {
            index: 1_000_000 + minute,
            kind: Kind::Ticks.number(),
            payload: v1::Ticks { ticks }.encode_to_vec().into(),
            chain: [0; 32],
        };
        let mut disk = UncompactedRecords {
            records: &mut world.records,
            deleted: &mut deleted,
            tombstones_scanned: Cell::new(0),
        };
        world.machine.apply(&mut disk, &entry).unwrap();
        assert_eq!(disk.tombstones_scanned.get(), 0, "in minute {minute}");
        assert!(deleted.len() as u64 >= minute * 400, "records and when they fall due");
    }
}

#[test]
fn boot_keys_need_the_identity_key_and_a_higher_counter() {
    let (mut world, _) = world();
    let counter = |world: &TestCluster| world.machine.boots()[&1].counter;
    let mut forged = world.boot_statement(0);
    forged.boot_counter = 9;
    world.apply(Kind::BootKeys.number(), forged.encode_to_vec().into());
    assert_eq!(counter(&world), 1, "the signature covers the counter");
    let replayed = world.boot_statement(0);
    assert!(
        world
            .apply(Kind::BootKeys.number(), replayed.encode_to_vec().into())
            .effects
            .is_empty()
    );
    world.boot(0);
    assert_eq!(counter(&world), 2);
}

/// A malicious node can choose its boot counters, and log as many boots as it likes.
#[test]
fn boots_are_found_from_the_newest_back_however_they_are_counted() {
    let (mut world, _) = world();
    let counters = [1, 2, 3, 4, 5, 100, 101, 4_000_000_000, u64::MAX - 1, u64::MAX];
    for counter in counters.into_iter().skip(1) {
        world.nodes[0].boots = counter - 1;
        world.boot(0);
    }
    let boot_counters =
        query::boots_newest_first(&world.records, 1).map(|boot_counters| boot_counters.unwrap().boot_counter);
    assert!(boot_counters.eq(counters.into_iter().rev()));
    let newest = |node| {
        query::newest_boot(&world.records, node)
            .unwrap()
            .map(|boot| boot.boot_counter)
    };
    assert_eq!((newest(1), newest(2), newest(9)), (Some(u64::MAX), Some(1), None));
}

#[test]
fn the_feature_level_rises_only_when_every_node_supports_it() {
    let mut world = TestCluster::at_first_level(7, 3, 1);
    let raise = |world: &mut TestCluster, level| {
        world.apply(
            Kind::FeatureLevel.number(),
            v1::FeatureLevel { level }.encode_to_vec().into(),
        );
        query::feature_level(&world.records).unwrap()
    };
    boot_with_level(&mut world, 2, 1);
    assert_eq!(raise(&mut world, 2), 1, "one node is old");
    boot_with_level(&mut world, 2, 2);
    assert_eq!(raise(&mut world, 2), 2);
    assert_eq!(raise(&mut world, 1), 2, "never down");
}

fn boot_with_level(world: &mut TestCluster, position: usize, level: u32) {
    world.nodes[position].boots += 1;
    let mut statement = world.boot_statement(position);
    let signer = world.signer(position);
    statement.feature_level = level;
    statement.feature_signature = Bytes::copy_from_slice(&world.nodes[position].signing.sign(&signer.feature(level)));
    let applied = world.apply(Kind::BootKeys.number(), statement.encode_to_vec().into());
    assert_eq!(applied.effects.len(), 1);
}

#[test]
fn equal_logs_give_equal_records() {
    let run = || {
        let mut world = TestCluster::new(11, 5, 1);
        world.set_policies(PERMIT_ALL);
        let mut agent = world.agent("agent");
        for version in 1..=5 {
            let id = symbolon_wire::ids::SecretId([4; 16]);
            world.write(&mut agent, "a/b", id, version, b"value");
        }
        world.tick_all(CREATED_MS + 120_000);
        world.records
    };
    assert_eq!(run(), run());
}

#[test]
fn a_machine_loaded_from_records_goes_on_like_the_one_that_wrote_them() {
    let (mut world, mut agent) = world();
    let id = world.secret_id();
    world.write(&mut agent, "a/b", id, 1, b"one");
    let provider = std::sync::Arc::new(symbolon_crypto::provider::Portable);
    world.machine =
        symbolon_state::Machine::load(&world.records, std::sync::Arc::clone(&world.epochs), provider).unwrap();
    world.write(&mut agent, "a/b", id, 2, b"two");
    assert!(!world.tick_all(CREATED_MS + 2_000).effects.iter().any(|_| true));
    assert_eq!(world.log_time_ms(), CREATED_MS + 2_000, "boot keys were loaded too");
}

#[test]
fn each_seeded_bug_is_found_by_its_test_here() {
    symbolon_sabotage::caught_in(file!());
}
