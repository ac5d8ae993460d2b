//! Tests approvals and suspensions against a model. It applies random commands, clock changes, policies and restarts,
//! and then checks every read.

use crate::common::{RequestParams, SecretFixture, VALUE};
use bytes::Bytes;
use rand_chacha::ChaCha20Rng;
use rand_core::{Rng as _, SeedableRng};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use symbolon_crypto::provider::Portable;
use symbolon_state::testing::{Author, TestCluster};
use symbolon_state::{Machine, keys, levels};
use symbolon_wire::Code;
use symbolon_wire::ids::PrincipalKind::{self, Agent, Person};
use symbolon_wire::v1::{self, command_body::Payload};

const SECRETS: [&str; 3] = ["db/a", "db/b", "db2/a"];
/// The paths for which approvals are given. Only the first is a folder.
const APPROVAL_PATHS: [&str; 4] = ["db", "db/a", "db/b", "db2/a"];
/// The name, kind and owner of each test principal. The first two request access, and the last two are keys of one
/// person.
const PRINCIPALS: [(&str, PrincipalKind, &str); 6] = [
    ("bot", Agent, "one@test"),
    ("developer", Person, "two@test"),
    ("owner", Person, "one@test"),
    ("lead", Person, "three@test"),
    ("laptop", Person, "four@test"),
    ("desktop", Person, "Four@test"),
];

fn covers(scope: &str, path: &str) -> bool {
    scope.is_empty() || scope == path || path.starts_with(&format!("{scope}/"))
}

fn owner(principal: usize) -> String {
    PRINCIPALS[principal].2.to_lowercase()
}

#[derive(Clone, Copy)]
struct ModelApproval {
    approver: usize,
    holder: usize,
    action: &'static str,
    path: &'static str,
    until_ms: u64,
    refused: bool,
}

struct Model {
    fixture: SecretFixture,
    rng: ChaCha20Rng,
    principals: Vec<Author>,
    /// The number of approvals that the policies require for a read.
    approvals_needed: usize,
    /// The index of the principal whom the policies do not allow to approve.
    barred_approver: usize,
    approvals: Vec<ModelApproval>,
    revisions: [u64; 2],
    suspended: Vec<(usize, &'static str, u64)>,
    /// Signed commands that a node withholds to submit later, each with the revision that it follows.
    held_back: Vec<(v1::Command, ModelApproval, u64)>,
    applied: Vec<v1::Command>,
}

impl Model {
    fn new(seed: u64) -> Self {
        let mut fixture = SecretFixture::new();
        for path in SECRETS {
            let id = fixture.world.secret_id();
            fixture.world.write(&mut fixture.agent, path, id, 1, VALUE);
        }
        let principals = PRINCIPALS.map(|(name, kind, owner)| {
            let author = fixture.world.unregistered_author();
            let registration = v1::RegisterPrincipal {
                kind: kind as u32,
                owner: owner.to_owned(),
                ..fixture.world.registration(&author, name)
            };
            assert_eq!(
                fixture.world.submit_as_operators(Payload::Register(registration)).code,
                0
            );
            author
        });
        let mut model = Self {
            fixture,
            rng: ChaCha20Rng::seed_from_u64(seed),
            principals: principals.into(),
            approvals_needed: 0,
            barred_approver: 0,
            approvals: Vec::new(),
            revisions: [0; 2],
            suspended: Vec::new(),
            held_back: Vec::new(),
            applied: Vec::new(),
        };
        model.change_policies();
        model
    }

    fn random_below(&mut self, bound: usize) -> usize {
        self.rng.next_u32() as usize % bound
    }

    fn now_ms(&self) -> u64 {
        self.fixture.world.log_time_ms()
    }

    fn random_future_ms(&mut self, seconds: usize) -> u64 {
        self.now_ms() + 1000 * (1 + self.random_below(seconds)) as u64
    }

    fn id(&self, principal: usize) -> Bytes {
        Bytes::copy_from_slice(self.principals[principal].id.bytes())
    }

    fn change_policies(&mut self) {
        (self.approvals_needed, self.barred_approver) = (
            [0, 1, 1, 2, 2][self.random_below(5)],
            self.random_below(PRINCIPALS.len()),
        );
        let outcome = self.fixture.world.set_policies(&format!(
            r#"permit(principal in Group::"testers", action == Action::"read", resource) when {{ context.approvals >= {} }};
               permit(principal in Group::"testers", action == Action::"approve", resource) unless {{ principal.name == "spiffe://test/{}" }};"#,
            self.approvals_needed, PRINCIPALS[self.barred_approver].0
        ));
        assert_eq!(outcome.code, 0, "{outcome:?}");
    }

    fn is_suspended(&self, principal: usize, path: &str) -> bool {
        self.suspended.iter().any(|(suspended_principal, scope, until_ms)| {
            *suspended_principal == principal && covers(scope, path) && *until_ms > self.now_ms()
        })
    }

    fn may_approve(&self, approval: &ModelApproval, path: &str) -> bool {
        PRINCIPALS[approval.approver].1 == Person
            && owner(approval.approver) != owner(approval.holder)
            && approval.approver != self.barred_approver
            && !self.is_suspended(approval.approver, path)
    }

    fn sign(&mut self) -> (v1::Command, ModelApproval, u64) {
        let withdraws = self.random_below(10) == 0;
        let approval = ModelApproval {
            approver: self.random_below(PRINCIPALS.len()),
            holder: self.random_below(2),
            action: ["read", "read", "read", "destroy"][self.random_below(4)],
            path: APPROVAL_PATHS[self.random_below(APPROVAL_PATHS.len())],
            until_ms: if withdraws { 0 } else { self.random_future_ms(30) },
            refused: !withdraws && self.random_below(10) == 0,
        };
        let approved = v1::Approved {
            action: approval.action.to_owned(),
            path: approval.path.to_owned(),
            folder: approval.path == APPROVAL_PATHS[0],
        };
        let previous = self.revisions[approval.holder];
        let payload = Payload::Approve(v1::ApproveAccess {
            holder: self.id(approval.holder),
            holder_name: format!("spiffe://test/{}", PRINCIPALS[approval.holder].0),
            what: Vec::from_iter((!withdraws).then_some(approved)),
            until_ms: approval.until_ms,
            reason: String::new(),
            refused: approval.refused,
            previous,
        });
        (
            self.fixture
                .world
                .command(payload, &[&self.principals[approval.approver]]),
            approval,
            previous,
        )
    }

    fn submit(&mut self, (command, new, previous): (v1::Command, ModelApproval, u64)) {
        let is_valid = match new.until_ms {
            0 => new.approver == new.holder || PRINCIPALS[new.approver].1 == Person,
            until_ms => {
                until_ms > self.now_ms()
                    && self.may_approve(&new, new.path)
                    && (new.refused || previous == self.revisions[new.holder])
            }
        };
        let outcome = self.fixture.world.submit(&command);
        assert_eq!(outcome.code == 0, is_valid, "{outcome:?}");
        if is_valid {
            let is_replaced = |old: &ModelApproval| match new.until_ms {
                0 => old.approver == new.approver || new.approver == new.holder && !old.refused,
                _ => old.approver == new.approver && old.action == new.action && covers(new.path, old.path),
            };
            self.approvals
                .retain(|old| old.holder != new.holder || !is_replaced(old));
            self.approvals.push(new);
            self.revisions[new.holder] += 1;
            self.applied.push(command);
        }
    }

    fn step(&mut self) {
        match self.random_below(20) {
            0 => self.change_policies(),
            1 => {
                let world = &mut self.fixture.world;
                world.machine = Machine::load(&world.records, Arc::clone(&world.epochs), Arc::new(Portable)).unwrap();
            }
            2..=4 => {
                let time_ms = self.random_future_ms(2);
                self.fixture.world.tick_all(time_ms);
            }
            5 => {
                let principal = self.random_below(4);
                let scope = ["", "db", "db/a"][self.random_below(3)];
                for until_ms in [self.random_future_ms(8), self.random_future_ms(8)] {
                    let suspension = Some(v1::Suspension {
                        path: scope.to_owned(),
                        until_ms,
                    });
                    let limit = Payload::Limit(v1::LimitPrincipal {
                        id: self.id(principal),
                        suspension,
                    });
                    assert_eq!(self.fixture.world.submit_as_operators(limit).code, 0);
                    self.suspended.push((principal, scope, until_ms));
                }
            }
            6 | 7 => {
                let signed = self.sign();
                std::mem::replace(&mut self.held_back, vec![signed])
                    .into_iter()
                    .for_each(|late| self.submit(late));
            }
            8 if !self.applied.is_empty() => {
                let replay_index = self.random_below(self.applied.len());
                self.fixture.world.submit(&self.applied[replay_index]);
            }
            _ => {
                let signed = self.sign();
                self.submit(signed);
            }
        }
    }

    /// Reads `path` as `holder`, checks the decision against the model, and returns whether the node releases. The
    /// node's own clock is up to 5 s off.
    fn read(&mut self, holder: usize, path: &str) -> bool {
        let local_time_ms = self.random_future_ms(10) - 5000;
        let applies = |approval: &&ModelApproval| {
            (approval.holder, approval.action) == (holder, "read")
                && covers(approval.path, path)
                && match approval.refused {
                    true => approval.until_ms > self.now_ms() && approval.approver != self.barred_approver,
                    false => approval.until_ms > local_time_ms.max(self.now_ms()) && self.may_approve(approval, path),
                }
        };
        let live: Vec<_> = self.approvals.iter().filter(applies).collect();
        let people = live
            .iter()
            .map(|approval| owner(approval.approver))
            .collect::<BTreeSet<_>>()
            .len();
        let people = if live.iter().any(|approval| approval.refused) {
            0
        } else {
            people
        };
        let request = RequestParams {
            client_key: self.principals[holder].fingerprint(),
            local_time_ms,
            ..self.fixture.request()
        };
        let (_, leaf) = self.fixture.read(&request, path, 0);
        assert_eq!(
            leaf.allowed,
            people >= self.approvals_needed && !self.is_suspended(holder, path),
            "{leaf:?}"
        );
        leaf.allowed
    }
}

#[test]
fn a_value_is_released_exactly_as_approvals_and_suspensions_say() {
    let mut outcome_counts = BTreeMap::new();
    for seed in 0..12 {
        let mut model = Model::new(seed);
        for _ in 0..200 {
            model.step();
            for (holder, path) in SECRETS.into_iter().flat_map(|path| [(0, path), (1, path)]) {
                *outcome_counts
                    .entry((model.approvals_needed, model.read(holder, path)))
                    .or_insert(0) += 1;
            }
        }
    }
    assert!(
        outcome_counts.len() == 6 && outcome_counts.values().all(|count| *count >= 100),
        "{outcome_counts:?}"
    );
}

const BOT: usize = 0;
const LEAD: usize = 3;
const LAPTOP: usize = 4;

impl Model {
    /// Starts with policies by which a read needs `needed` approvals, and people may approve while `condition` holds.
    fn with_policies(needed: usize, condition: impl FnOnce(u64) -> String) -> Self {
        let mut model = Self::new(1);
        let outcome = model.fixture.world.set_policies(&format!(
            r#"permit(principal, action == Action::"read", resource) when {{ context.approvals >= {needed} }};
               permit(principal, action == Action::"approve", resource) when {{ {} }};"#,
            condition(model.now_ms())
        ));
        assert_eq!(outcome.code, 0, "{outcome:?}");
        model
    }

    /// Builds an approval or refusal of `db/a` for the bot, valid for 40 seconds.
    fn approval_payload(&mut self, refused: bool) -> Payload {
        self.revisions[BOT] += 1;
        Payload::Approve(v1::ApproveAccess {
            holder: self.id(BOT),
            holder_name: "spiffe://test/bot".to_owned(),
            what: vec![v1::Approved {
                action: "read".to_owned(),
                path: "db/a".to_owned(),
                folder: false,
            }],
            until_ms: self.now_ms() + 40_000,
            reason: String::new(),
            refused,
            previous: self.revisions[BOT] - 1,
        })
    }

    /// Submits an approval or refusal by the principal at index `approver`, and returns the code of the outcome.
    fn submit_answer(&mut self, approver: usize, refused: bool) -> u32 {
        let payload = self.approval_payload(refused);
        let command = self.fixture.world.command(payload, &[&self.principals[approver]]);
        self.fixture.world.submit(&command).code
    }

    /// Registers one more person, and returns their index in `principals`.
    fn register(&mut self, name: &str, owner: &str) -> usize {
        let person = self.fixture.world.unregistered_author();
        let registration = v1::RegisterPrincipal {
            kind: Person as u32,
            owner: owner.to_owned(),
            ..self.fixture.world.registration(&person, name)
        };
        assert_eq!(
            self.fixture
                .world
                .submit_as_operators(Payload::Register(registration))
                .code,
            0
        );
        self.principals.push(person);
        self.principals.len() - 1
    }

    /// Returns the code of the decision about the bot's read; 0 if it is allowed.
    fn bot_reads(&mut self, purpose: &str) -> u32 {
        let request = RequestParams {
            client_key: self.principals[BOT].fingerprint(),
            local_time_ms: self.now_ms(),
            purpose: purpose.to_owned(),
            ..self.fixture.request()
        };
        self.fixture.read(&request, "db/a", 0).1.code
    }

    fn wait(&mut self, seconds: u64) {
        let time_ms = self.now_ms() + 1000 * seconds;
        self.fixture.world.tick_all(time_ms);
    }
}

#[test]
fn suspending_an_approver_does_not_lift_their_refusal() {
    let mut model = Model::with_policies(1, |_| "true".to_owned());
    assert_eq!(
        [model.submit_answer(LEAD, false), model.submit_answer(LAPTOP, true)],
        [0, 0]
    );
    let id = model.id(LAPTOP);
    let from_folder = Payload::Limit(v1::LimitPrincipal {
        id: id.clone(),
        suspension: Some(v1::Suspension {
            path: "db".to_owned(),
            until_ms: 0,
        }),
    });
    let from_everything = Payload::Suspend(v1::SuspendPrincipal { id: id.clone() });
    for suspension in [from_folder, from_everything] {
        assert_eq!(model.fixture.world.submit_as_operators(suspension).code, 0);
        assert_eq!(model.bot_reads(""), Code::Denied as u32);
    }
    let removal = Payload::Remove(v1::RemovePrincipal { id });
    assert_eq!(model.fixture.world.submit_as_operators(removal).code, 0);
    assert_eq!(model.bot_reads(""), 0);
}

#[test]
fn an_approval_expires_with_the_permission_to_approve() {
    let mut model = Model::with_policies(1, |now_ms| format!("context.logTime < {}", now_ms + 10_000));
    assert_eq!([model.submit_answer(LEAD, false), model.bot_reads("")], [0, 0]);
    model.wait(11);
    assert_eq!(model.bot_reads(""), Code::ApprovalMissing as u32);
}

#[test]
fn an_approver_is_recognized_by_the_last_part_of_their_name() {
    // Like operators, these people have their SPIFFE ID as their owner. The bot belongs to one@test, the lead to three@test.
    let mut model = Model::with_policies(2, |_| "true".to_owned());
    let bots_owner = model.register("operator/one", "spiffe://test/operator/one");
    let lead_again = model.register("operator/three", "spiffe://test/operator/three");
    assert_eq!(
        [model.submit_answer(LEAD, false), model.submit_answer(lead_again, false)],
        [0, 0]
    );
    assert_eq!(model.bot_reads(""), Code::ApprovalMissing as u32);
    assert_eq!([model.submit_answer(LAPTOP, false), model.bot_reads("")], [0, 0]);
    assert_eq!(model.submit_answer(bots_owner, false), Code::Denied as u32);
}

#[test]
fn approvers_are_asked_before_an_approval_expires_and_not_by_a_lease_afterwards() {
    let extension = "export [extend approval]";
    let renewal = "export [renewal] [lease k3v7xw2mqa]";
    let mut model = Model::with_policies(1, |_| "true".to_owned());
    assert_eq!([model.submit_answer(LEAD, false), model.bot_reads(extension)], [0, 0]);
    model.wait(25);
    assert_eq!(model.bot_reads(extension), Code::ApprovalMissing as u32);
    assert_eq!(model.bot_reads(renewal), 0);
    model.wait(20);
    assert_eq!(model.bot_reads(renewal), Code::Denied as u32);
}

#[test]
fn below_their_level_new_commands_leave_what_older_builds_leave() {
    let mut world = TestCluster::at_first_level(1, 3, 1);
    (2..levels::APPROVALS).for_each(|level| drop(world.raise_level(level)));
    let lead = world.unregistered_author();
    let person = Payload::Register(v1::RegisterPrincipal {
        kind: Person as u32,
        ..world.registration(&lead, "lead")
    });
    let outcomes = |world: &TestCluster| {
        world
            .records
            .all()
            .filter(|(key, _)| key[0] == keys::COMMAND_OUTCOME)
            .count()
    };
    let approves = r#"permit(principal, action == Action::"approve", resource);"#;
    // Older builds can decode these two commands, and record their refusals. They record nothing for the others.
    let recorded = outcomes(&world) + 2;
    assert_eq!(world.submit_as_operators(person.clone()).code, Code::Malformed as u32);
    assert_eq!(world.set_policies(approves).code, Code::BadPolicy as u32);
    for payload in [
        Payload::Approve(v1::ApproveAccess::default()),
        Payload::Limit(v1::LimitPrincipal::default()),
    ] {
        assert_ne!(world.submit_as_operators(payload).code, 0);
    }
    assert_eq!(outcomes(&world), recorded);
    world.raise_level(levels::APPROVALS);
    assert_eq!(
        [
            world.submit_as_operators(person).code,
            world.set_policies(approves).code
        ],
        [0, 0]
    );
}

#[test]
fn each_seeded_bug_is_found_by_its_test_here() {
    symbolon_sabotage::caught_in(file!());
}
