//! Approvals and suspensions against a model: random commands, clocks, policies and restarts, and then every read.

use crate::common::{Ask, Stage, VALUE};
use bytes::Bytes;
use rand_chacha::ChaCha20Rng;
use rand_core::{Rng as _, SeedableRng};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use symbolon_crypto::provider::Portable;
use symbolon_state::testing::{Author, World};
use symbolon_state::{Machine, keys, levels};
use symbolon_wire::Code;
use symbolon_wire::ids::PrincipalKind::{self, Agent, Person};
use symbolon_wire::v1::{self, command_body::Payload};

const SECRETS: [&str; 3] = ["db/a", "db/b", "db2/a"];
/// What is approved; only the first is a folder.
const PLACES: [&str; 4] = ["db", "db/a", "db/b", "db2/a"];
/// Names, kinds and owners. The first two ask; the last two are keys of one person.
const CAST: [(&str, PrincipalKind, &str); 6] = [
    ("bot", Agent, "one@test"),
    ("developer", Person, "two@test"),
    ("owner", Person, "one@test"),
    ("lead", Person, "three@test"),
    ("laptop", Person, "four@test"),
    ("desktop", Person, "Four@test"),
];

fn covers(place: &str, path: &str) -> bool {
    place.is_empty() || place == path || path.starts_with(&format!("{place}/"))
}

fn owner(who: usize) -> String {
    CAST[who].2.to_lowercase()
}

#[derive(Clone, Copy)]
struct ModelApproval {
    by: usize,
    holder: usize,
    action: &'static str,
    place: &'static str,
    until_ms: u64,
    refused: bool,
}

struct Model {
    stage: Stage,
    rng: ChaCha20Rng,
    cast: Vec<Author>,
    /// By the policies: the approvals that a read needs, and who may not approve.
    needed: usize,
    demoted: usize,
    said: Vec<ModelApproval>,
    revisions: [u64; 2],
    suspended: Vec<(usize, &'static str, u64)>,
    /// Signed commands that a node keeps for later, with the revision that they follow.
    held_back: Vec<(v1::Command, ModelApproval, u64)>,
    applied: Vec<v1::Command>,
}

impl Model {
    fn new(seed: u64) -> Self {
        let mut stage = Stage::new();
        for path in SECRETS {
            let id = stage.world.secret_id();
            stage.world.write(&mut stage.agent, path, id, 1, VALUE);
        }
        let cast = CAST.map(|(name, kind, owner)| {
            let author = stage.world.stranger();
            let registration = v1::RegisterPrincipal {
                kind: kind as u32,
                owner: owner.to_owned(),
                ..stage.world.registration(&author, name)
            };
            assert_eq!(stage.world.by_operators(Payload::Register(registration)).code, 0);
            author
        });
        let mut model = Self {
            stage,
            rng: ChaCha20Rng::seed_from_u64(seed),
            cast: cast.into(),
            needed: 0,
            demoted: 0,
            said: Vec::new(),
            revisions: [0; 2],
            suspended: Vec::new(),
            held_back: Vec::new(),
            applied: Vec::new(),
        };
        model.change_policies();
        model
    }

    fn below(&mut self, bound: usize) -> usize {
        self.rng.next_u32() as usize % bound
    }

    fn now_ms(&self) -> u64 {
        self.stage.world.log_time_ms()
    }

    fn later_ms(&mut self, seconds: usize) -> u64 {
        self.now_ms() + 1000 * (1 + self.below(seconds)) as u64
    }

    fn id(&self, who: usize) -> Bytes {
        Bytes::copy_from_slice(self.cast[who].id.bytes())
    }

    fn change_policies(&mut self) {
        (self.needed, self.demoted) = ([0, 1, 1, 2, 2][self.below(5)], self.below(CAST.len()));
        let outcome = self.stage.world.set_policies(&format!(
            r#"permit(principal in Group::"testers", action == Action::"read", resource) when {{ context.approvals >= {} }};
               permit(principal in Group::"testers", action == Action::"approve", resource) unless {{ principal.name == "spiffe://test/{}" }};"#,
            self.needed, CAST[self.demoted].0
        ));
        assert_eq!(outcome.code, 0, "{outcome:?}");
    }

    fn is_suspended(&self, who: usize, path: &str) -> bool {
        self.suspended
            .iter()
            .any(|(one, place, until_ms)| *one == who && covers(place, path) && *until_ms > self.now_ms())
    }

    fn may_approve(&self, said: &ModelApproval, path: &str) -> bool {
        CAST[said.by].1 == Person
            && owner(said.by) != owner(said.holder)
            && said.by != self.demoted
            && !self.is_suspended(said.by, path)
    }

    fn sign(&mut self) -> (v1::Command, ModelApproval, u64) {
        let withdraws = self.below(10) == 0;
        let said = ModelApproval {
            by: self.below(CAST.len()),
            holder: self.below(2),
            action: ["read", "read", "read", "destroy"][self.below(4)],
            place: PLACES[self.below(PLACES.len())],
            until_ms: if withdraws { 0 } else { self.later_ms(30) },
            refused: !withdraws && self.below(10) == 0,
        };
        let what = v1::Approved {
            action: said.action.to_owned(),
            path: said.place.to_owned(),
            folder: said.place == PLACES[0],
        };
        let previous = self.revisions[said.holder];
        let payload = Payload::Approve(v1::ApproveAccess {
            holder: self.id(said.holder),
            holder_name: format!("spiffe://test/{}", CAST[said.holder].0),
            what: Vec::from_iter((!withdraws).then_some(what)),
            until_ms: said.until_ms,
            reason: String::new(),
            refused: said.refused,
            previous,
        });
        (
            self.stage.world.command(payload, &[&self.cast[said.by]]),
            said,
            previous,
        )
    }

    fn submit(&mut self, (command, new, previous): (v1::Command, ModelApproval, u64)) {
        let counts = match new.until_ms {
            0 => new.by == new.holder || CAST[new.by].1 == Person,
            until_ms => {
                until_ms > self.now_ms()
                    && self.may_approve(&new, new.place)
                    && (new.refused || previous == self.revisions[new.holder])
            }
        };
        let outcome = self.stage.world.submit(&command);
        assert_eq!(outcome.code == 0, counts, "{outcome:?}");
        if counts {
            let goes = |old: &ModelApproval| match new.until_ms {
                0 => old.by == new.by || new.by == new.holder && !old.refused,
                _ => old.by == new.by && old.action == new.action && covers(new.place, old.place),
            };
            self.said.retain(|old| old.holder != new.holder || !goes(old));
            self.said.push(new);
            self.revisions[new.holder] += 1;
            self.applied.push(command);
        }
    }

    fn step(&mut self) {
        match self.below(20) {
            0 => self.change_policies(),
            1 => {
                let world = &mut self.stage.world;
                world.machine = Machine::load(&world.records, Arc::clone(&world.epochs), Arc::new(Portable)).unwrap();
            }
            2..=4 => {
                let time_ms = self.later_ms(2);
                self.stage.world.tick_all(time_ms);
            }
            5 => {
                let who = self.below(4);
                let place = ["", "db", "db/a"][self.below(3)];
                for until_ms in [self.later_ms(8), self.later_ms(8)] {
                    let suspension = Some(v1::Suspension {
                        path: place.to_owned(),
                        until_ms,
                    });
                    let limit = Payload::Limit(v1::LimitPrincipal {
                        id: self.id(who),
                        suspension,
                    });
                    assert_eq!(self.stage.world.by_operators(limit).code, 0);
                    self.suspended.push((who, place, until_ms));
                }
            }
            6 | 7 => {
                let signed = self.sign();
                std::mem::replace(&mut self.held_back, vec![signed])
                    .into_iter()
                    .for_each(|late| self.submit(late));
            }
            8 if !self.applied.is_empty() => {
                let again = self.below(self.applied.len());
                self.stage.world.submit(&self.applied[again]);
            }
            _ => {
                let signed = self.sign();
                self.submit(signed);
            }
        }
    }

    /// Whether the node releases, which must be what the model says. Its own clock is up to 5 s off.
    fn read(&mut self, holder: usize, path: &str) -> bool {
        let local_time_ms = self.later_ms(10) - 5000;
        let counts = |one: &&ModelApproval| {
            (one.holder, one.action) == (holder, "read")
                && covers(one.place, path)
                && match one.refused {
                    true => one.until_ms > self.now_ms() && one.by != self.demoted,
                    false => one.until_ms > local_time_ms.max(self.now_ms()) && self.may_approve(one, path),
                }
        };
        let live: Vec<_> = self.said.iter().filter(counts).collect();
        let people = live.iter().map(|one| owner(one.by)).collect::<BTreeSet<_>>().len();
        let people = if live.iter().any(|one| one.refused) { 0 } else { people };
        let ask = Ask {
            client_key: self.cast[holder].fingerprint(),
            local_time_ms,
            ..self.stage.ask()
        };
        let (_, leaf) = self.stage.read(&ask, path, 0);
        assert_eq!(
            leaf.allowed,
            people >= self.needed && !self.is_suspended(holder, path),
            "{leaf:?}"
        );
        leaf.allowed
    }
}

#[test]
fn a_value_is_released_exactly_as_approvals_and_suspensions_say() {
    let mut seen = BTreeMap::new();
    for seed in 0..12 {
        let mut model = Model::new(seed);
        for _ in 0..200 {
            model.step();
            for (holder, path) in SECRETS.into_iter().flat_map(|path| [(0, path), (1, path)]) {
                *seen.entry((model.needed, model.read(holder, path))).or_insert(0) += 1;
            }
        }
    }
    assert!(seen.len() == 6 && seen.values().all(|count| *count >= 100), "{seen:?}");
}

const BOT: usize = 0;
const LEAD: usize = 3;
const LAPTOP: usize = 4;

impl Model {
    /// Starts with policies by which a read needs `needed` approvals, and people may approve while `condition` holds.
    fn with_policies(needed: usize, condition: impl FnOnce(u64) -> String) -> Self {
        let mut model = Self::new(1);
        let outcome = model.stage.world.set_policies(&format!(
            r#"permit(principal, action == Action::"read", resource) when {{ context.approvals >= {needed} }};
               permit(principal, action == Action::"approve", resource) when {{ {} }};"#,
            condition(model.now_ms())
        ));
        assert_eq!(outcome.code, 0, "{outcome:?}");
        model
    }

    /// Signs an approval or refusal of `db/a` for the bot, valid for 40 seconds.
    fn answer(&mut self, refused: bool) -> Payload {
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

    /// Submits the answer of a member of the cast, and returns the code of the outcome.
    fn answers(&mut self, approver: usize, refused: bool) -> u32 {
        let payload = self.answer(refused);
        let command = self.stage.world.command(payload, &[&self.cast[approver]]);
        self.stage.world.submit(&command).code
    }

    /// Registers one more person, and returns their place in the cast.
    fn register(&mut self, name: &str, owner: &str) -> usize {
        let person = self.stage.world.stranger();
        let registration = v1::RegisterPrincipal {
            kind: Person as u32,
            owner: owner.to_owned(),
            ..self.stage.world.registration(&person, name)
        };
        assert_eq!(self.stage.world.by_operators(Payload::Register(registration)).code, 0);
        self.cast.push(person);
        self.cast.len() - 1
    }

    /// Returns the code of the decision about the bot's read; 0 if it is allowed.
    fn bot_reads(&mut self, purpose: &str) -> u32 {
        let ask = Ask {
            client_key: self.cast[BOT].fingerprint(),
            local_time_ms: self.now_ms(),
            purpose: purpose.to_owned(),
            ..self.stage.ask()
        };
        self.stage.read(&ask, "db/a", 0).1.code
    }

    fn wait(&mut self, seconds: u64) {
        let time_ms = self.now_ms() + 1000 * seconds;
        self.stage.world.tick_all(time_ms);
    }
}

#[test]
fn suspending_an_approver_does_not_lift_their_refusal() {
    let mut model = Model::with_policies(1, |_| "true".to_owned());
    assert_eq!([model.answers(LEAD, false), model.answers(LAPTOP, true)], [0, 0]);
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
        assert_eq!(model.stage.world.by_operators(suspension).code, 0);
        assert_eq!(model.bot_reads(""), Code::Denied as u32);
    }
    let removal = Payload::Remove(v1::RemovePrincipal { id });
    assert_eq!(model.stage.world.by_operators(removal).code, 0);
    assert_eq!(model.bot_reads(""), 0);
}

#[test]
fn an_approval_expires_with_the_permission_to_approve() {
    let mut model = Model::with_policies(1, |now_ms| format!("context.logTime < {}", now_ms + 10_000));
    assert_eq!([model.answers(LEAD, false), model.bot_reads("")], [0, 0]);
    model.wait(11);
    assert_eq!(model.bot_reads(""), Code::ApprovalMissing as u32);
}

#[test]
fn an_approver_is_recognized_by_the_last_part_of_their_name() {
    // Like operators, these people have their SPIFFE ID as their owner. The bot belongs to one@test, the lead to three@test.
    let mut model = Model::with_policies(2, |_| "true".to_owned());
    let bots_owner = model.register("operator/one", "spiffe://test/operator/one");
    let lead_again = model.register("operator/three", "spiffe://test/operator/three");
    assert_eq!([model.answers(LEAD, false), model.answers(lead_again, false)], [0, 0]);
    assert_eq!(model.bot_reads(""), Code::ApprovalMissing as u32);
    assert_eq!([model.answers(LAPTOP, false), model.bot_reads("")], [0, 0]);
    assert_eq!(model.answers(bots_owner, false), Code::Denied as u32);
}

#[test]
fn approvers_are_asked_before_an_approval_expires_and_not_by_a_lease_afterwards() {
    let extension = "export [extend approval]";
    let renewal = "export [renewal] [lease k3v7xw2mqa]";
    let mut model = Model::with_policies(1, |_| "true".to_owned());
    assert_eq!([model.answers(LEAD, false), model.bot_reads(extension)], [0, 0]);
    model.wait(25);
    assert_eq!(model.bot_reads(extension), Code::ApprovalMissing as u32);
    assert_eq!(model.bot_reads(renewal), 0);
    model.wait(20);
    assert_eq!(model.bot_reads(renewal), Code::Denied as u32);
}

#[test]
fn below_their_level_new_commands_leave_what_older_builds_leave() {
    let mut world = World::at_first_level(1, 3, 1);
    (2..levels::APPROVALS).for_each(|level| drop(world.raise_level(level)));
    let lead = world.stranger();
    let person = Payload::Register(v1::RegisterPrincipal {
        kind: Person as u32,
        ..world.registration(&lead, "lead")
    });
    let outcomes = |world: &World| world.records.all().filter(|(key, _)| key[0] == keys::DONE).count();
    let approves = r#"permit(principal, action == Action::"approve", resource);"#;
    // Older builds can read these two, and record their refusals; of the others they record nothing.
    let recorded = outcomes(&world) + 2;
    assert_eq!(world.by_operators(person.clone()).code, Code::Malformed as u32);
    assert_eq!(world.set_policies(approves).code, Code::BadPolicy as u32);
    for payload in [
        Payload::Approve(v1::ApproveAccess::default()),
        Payload::Limit(v1::LimitPrincipal::default()),
    ] {
        assert_ne!(world.by_operators(payload).code, 0);
    }
    assert_eq!(outcomes(&world), recorded);
    world.raise_level(levels::APPROVALS);
    assert_eq!(
        [world.by_operators(person).code, world.set_policies(approves).code],
        [0, 0]
    );
}

#[test]
fn each_seeded_bug_is_found_by_its_test_here() {
    symbolon_sabotage::caught_in(file!());
}
