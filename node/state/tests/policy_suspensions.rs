//! Tests the limits of a responder: a principal that policies let suspend agents.

use bytes::Bytes;
use symbolon_policy::Action;
use symbolon_state::testing::{Author, TestCluster};
use symbolon_state::{Access, Subject, levels, query};
use symbolon_wire::Code;
use symbolon_wire::ids::PrincipalKind;
use symbolon_wire::v1::{self, command_body::Payload};

const HOUR_MS: u64 = 3_600_000;
const DENIED: u32 = Code::Denied as u32;
/// Every principal of a test cluster is in the group `testers`, unless it is registered otherwise.
const FOR_TESTERS: &str = r#"permit(principal == Agent::"spiffe://test/responder", action == Action::"suspend", resource)
    when { context.holderGroups.contains("testers") };"#;
const FOR_ANYBODY: &str = r#"permit(principal, action == Action::"suspend", resource);"#;

fn set_up(policy: &str) -> (TestCluster, Author, Author) {
    let mut world = TestCluster::new(1, 3, 1);
    let outcome = world.set_policies(policy);
    assert_eq!(outcome.code, 0, "{outcome:?}");
    let (responder, bot) = (world.agent("responder"), world.agent("bot"));
    (world, responder, bot)
}

fn register(world: &mut TestCluster, name: &str, change: impl FnOnce(&mut v1::RegisterPrincipal)) {
    let author = world.unregistered_author();
    let mut registration = world.registration(&author, name);
    change(&mut registration);
    assert_eq!(world.submit_as_operators(Payload::Register(registration)).code, 0);
}

fn suspend(world: &mut TestCluster, author: &Author, name: &str, minutes: u64) -> u32 {
    let suspension = v1::SuspendByPolicy {
        holder: if name.contains(':') {
            name.to_owned()
        } else {
            format!("spiffe://test/{name}")
        },
        minutes,
        reason: "a new network".to_owned(),
    };
    let command = world.command(Payload::SuspendByPolicy(suspension), &[author]);
    world.submit(&command).code
}

fn subject(world: &TestCluster, author: &Author) -> Subject {
    query::principal(&world.records, author.id, world.log_time_ms())
        .unwrap()
        .unwrap()
}

fn suspended_until_ms(world: &TestCluster, author: &Author) -> Option<u64> {
    Some(subject(world, author).suspension("", world.log_time_ms())?.until_ms)
}

fn suspend_as_operator(world: &mut TestCluster, author: &Author, until_ms: u64) {
    let limit = v1::LimitPrincipal {
        id: Bytes::copy_from_slice(author.id.bytes()),
        suspension: Some(v1::Suspension {
            path: String::new(),
            until_ms,
        }),
    };
    assert_eq!(world.submit_as_operators(Payload::Limit(limit)).code, 0);
}

#[test]
fn a_suspension_ends_by_itself_and_its_denials_name_its_author() {
    let (mut world, responder, bot) = set_up(FOR_TESTERS);
    assert_eq!(suspend(&mut world, &responder, "bot", 60), 0);
    let access = Access {
        subject: &subject(&world, &bot),
        action: Action::Delete,
        path: Some("prod/key"),
        folder: false,
        log_time_ms: world.log_time_ms(),
        cas: None,
        local: None,
    };
    let explanation = access.decide(world.machine.policies()).explain().join("\n");
    assert!(
        explanation.contains("spiffe://test/responder has suspended it from everything, for 60 more min"),
        "{explanation}"
    );
    world.tick_all(world.log_time_ms() + HOUR_MS);
    assert_eq!(suspended_until_ms(&world, &bot), None);
}

#[test]
fn a_permit_for_all_actions_does_not_grant_suspending() {
    let (mut world, responder, _) = set_up("permit(principal, action, resource);");
    assert_eq!(suspend(&mut world, &responder, "bot", 60), DENIED);
}

#[test]
fn an_agent_outside_the_group_is_not_suspended_and_looks_like_an_unknown_one() {
    let (mut world, responder, bot) = set_up(FOR_TESTERS);
    register(&mut world, "unwatched", |registration| registration.groups.clear());
    assert_eq!(suspend(&mut world, &responder, "unwatched", 60), DENIED);
    assert_eq!(suspend(&mut world, &responder, "nobody", 60), DENIED);
    assert_eq!(suspend(&mut world, &bot, "responder", 60), DENIED);
}

#[test]
fn no_policy_permits_suspending_an_operator_a_person_a_gateway_or_oneself() {
    let (mut world, responder, _) = set_up(FOR_ANYBODY);
    for kind in [PrincipalKind::Person, PrincipalKind::Gateway, PrincipalKind::Workload] {
        register(&mut world, kind.name(), |registration| registration.kind = kind as u32);
    }
    let operator = query::principal_name(&world.records, world.operators[0].id.bytes()).unwrap();
    let outcomes =
        [&operator, "person", "gateway", "responder", "workload"].map(|name| suspend(&mut world, &responder, name, 60));
    assert_eq!(outcomes, [Code::NotFound as u32, DENIED, DENIED, DENIED, 0]);
}

#[test]
fn no_policy_permits_more_than_an_hour() {
    let (mut world, responder, bot) = set_up(FOR_ANYBODY);
    for minutes in [61, 0, u64::MAX] {
        assert_eq!(suspend(&mut world, &responder, "bot", minutes), DENIED);
    }
    assert_eq!(suspended_until_ms(&world, &bot), None);
}

#[test]
fn a_sixth_agent_within_an_hour_is_not_suspended_but_renewals_are() {
    let (mut world, responder, _) = set_up(FOR_ANYBODY);
    let names = ["a", "b", "c", "d", "e", "f"];
    names.iter().for_each(|name| drop(world.agent(name)));
    let outcomes = names.map(|name| suspend(&mut world, &responder, name, 1));
    assert_eq!(outcomes, [0, 0, 0, 0, 0, DENIED]);

    world.tick_all(world.log_time_ms() + HOUR_MS - 60_000);
    assert_eq!(
        ["f", "a"].map(|name| suspend(&mut world, &responder, name, 60)),
        [DENIED, 0]
    );
    world.tick_all(world.log_time_ms() + 60_000);
    let outcomes = ["f", "bot", "b", "c", "d"].map(|name| suspend(&mut world, &responder, name, 60));
    assert_eq!(outcomes, [0, 0, 0, 0, DENIED]);
}

#[test]
fn a_suspended_responder_suspends_nobody() {
    let (mut world, responder, _) = set_up(FOR_ANYBODY);
    let until_ms = world.log_time_ms() + HOUR_MS;
    suspend_as_operator(&mut world, &responder, until_ms);
    assert_eq!(suspend(&mut world, &responder, "bot", 60), DENIED);
}

#[test]
fn a_responder_shortens_no_suspension() {
    let (mut world, responder, bot) = set_up(FOR_ANYBODY);
    let until_ms = world.log_time_ms() + 4 * HOUR_MS;
    suspend_as_operator(&mut world, &bot, until_ms);
    assert_eq!(suspend(&mut world, &responder, "bot", 1), 0);
    assert_eq!(suspended_until_ms(&world, &bot), Some(until_ms));
}

#[test]
fn a_renewal_does_not_void_a_resumption_that_is_collecting_signatures() {
    let (mut world, responder, bot) = set_up(FOR_ANYBODY);
    assert_eq!(suspend(&mut world, &responder, "bot", 30), 0);
    let resumption = v1::ChangePrincipal {
        id: Bytes::copy_from_slice(bot.id.bytes()),
        previous: subject(&world, &bot).record.revision + 1,
        resume: true,
        ..v1::ChangePrincipal::default()
    };
    assert_eq!(suspend(&mut world, &responder, "bot", 60), 0);
    assert_eq!(world.submit_as_operators(Payload::Change(resumption)).code, 0);
    assert_eq!(suspended_until_ms(&world, &bot), None);
}

#[test]
fn below_its_feature_level_the_action_does_not_exist_and_above_it_old_policies_stay_valid() {
    let only_from_the_office = r#"permit(principal, action, resource is Cluster)
        when { context.sourceAddress.isInRange(ip("10.0.0.0/8")) };"#;
    let mut world = TestCluster::at_first_level(1, 3, 1);
    world.raise_level(levels::POLICY_SUSPENSIONS - 1);
    let (responder, bot) = (world.agent("responder"), world.agent("bot"));
    assert_eq!(world.set_policies(FOR_ANYBODY).code, Code::BadPolicy as u32);
    assert_eq!(world.set_policies(only_from_the_office).code, 0);
    assert_eq!(suspend(&mut world, &responder, "bot", 60), Code::UnknownVersion as u32);
    assert_eq!(suspended_until_ms(&world, &bot), None);

    world.raise_level(levels::POLICY_SUSPENSIONS);
    assert_eq!(
        world
            .set_policies(&format!("{only_from_the_office}\n{FOR_ANYBODY}"))
            .code,
        0
    );
    assert_eq!(suspend(&mut world, &responder, "bot", 60), 0);
}

#[test]
fn each_seeded_bug_is_found_by_its_test_here() {
    symbolon_sabotage::caught_in(file!());
}

#[test]
fn after_a_snapshot_a_reused_name_still_means_its_current_agent() {
    let (mut world, responder, _) = set_up(FOR_TESTERS);
    // A snapshot lists principals by id, so the removed one comes last.
    let id = Bytes::from_static(&[0xff; 16]);
    register(&mut world, "reused", |registration| registration.id = id.clone());
    assert_eq!(
        world
            .submit_as_operators(Payload::Remove(v1::RemovePrincipal { id }))
            .code,
        0
    );
    world.agent("reused");
    world.records = world.records.reindexed().unwrap();
    assert_eq!(suspend(&mut world, &responder, "reused", 5), 0);
    let third = world.unregistered_author();
    let registration = world.registration(&third, "reused");
    assert_eq!(
        world.submit_as_operators(Payload::Register(registration)).code,
        Code::Exists as u32
    );
}
