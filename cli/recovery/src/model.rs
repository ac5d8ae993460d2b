//! Runs random changes of one agent's name and one secret, with restores from any earlier state in between. Then it checks
//! that `recover` repeats or names each restriction that is lost, and that it removes and destroys nothing else.

use std::collections::{BTreeMap, BTreeSet};

use proptest::prelude::*;
use proptest::test_runner::RngSeed;
use symbolon_audit::changes::Change;
use symbolon_wire::v1;

use crate::frozen_log::{ComparedChange, sort_out};
use crate::lineage::Lineage;
use crate::lost_changes::{Loss, LostChanges, compare_histories};
use crate::plan::Plan;
use crate::versions::{Certainty, plan_versions};
use crate::{agents, report_uncertain_changes};

const AGENT: &str = "worker";
const GROUPS: [&str; 2] = ["readers", "writers"];
const PATH: &str = "prod/password";

#[derive(Debug, Clone, Copy)]
enum Step {
    Register,
    Remove,
    Suspend,
    Resume,
    Rekey,
    /// Joins this group, or leaves it.
    ToggleGroup(usize),
    /// Uses up log indices without a change.
    Idle,
    Write,
    Delete(usize),
    Undelete(usize),
    Destroy(usize),
    /// Exports the log, and goes back by this many backups. One is taken before each change.
    Restore(usize),
}

/// Agents, keys and values are identified by the time of their creation.
#[derive(Clone, Copy)]
struct Agent {
    id: u64,
    key: u64,
    is_suspended: bool,
    is_member: [bool; 2],
}

impl Agent {
    fn groups(self) -> Vec<String> {
        let groups = GROUPS
            .into_iter()
            .zip(self.is_member)
            .filter(|(_, is_member)| *is_member);
        groups.map(|(group, _)| group.to_owned()).collect()
    }
}

#[derive(Clone, Default)]
struct Cluster {
    log: Vec<Change>,
    index: u64,
    agent: Option<Agent>,
    versions: Vec<v1::VersionInfo>,
}

#[derive(Default)]
struct Model {
    cluster: Cluster,
    backups: Vec<Cluster>,
    exports: Vec<BTreeSet<Change>>,
    last_restore: Option<Loss>,
    now_ms: u64,
    /// What operators have removed, replaced or destroyed in any history.
    revoked: BTreeSet<u64>,
    /// What they have suspended or deleted, and not given back since.
    withheld: BTreeSet<u64>,
    /// The groups that each agent has left, and not joined since.
    left: BTreeSet<(u64, usize)>,
}

impl Model {
    /// Does nothing if a cluster would reject the step.
    fn run(&mut self, step: Step) {
        self.now_ms += 2;
        if let Step::Restore(age) = step {
            self.exports.push(self.cluster.log.iter().cloned().collect());
            self.cluster = self.backups.iter().rev().cycle().nth(age).cloned().unwrap_or_default();
            self.last_restore = Some(Loss::Restore {
                time_ms: self.now_ms,
                surviving_index: self.cluster.index,
            });
            return;
        }
        let backup = self.cluster.clone();
        self.cluster.index += if matches!(step, Step::Idle) { 10 } else { 1 };
        let Some(leaf) = self.change_agent(step).or_else(|| self.change_secret(step)) else {
            return;
        };
        self.backups.push(backup);
        let leaf = v1::AuditLeaf {
            state_index: self.cluster.index,
            log_time_ms: self.now_ms,
            allowed: true,
            policies: vec!["signed by op-1".to_owned()],
            request_hash: self.now_ms.to_be_bytes().to_vec().into(),
            ..leaf
        };
        self.cluster.log.push(Change::of(&leaf).unwrap());
    }

    fn change_agent(&mut self, step: Step) -> Option<v1::AuditLeaf> {
        let groups;
        let (action, purpose) = match (step, &mut self.cluster.agent) {
            (Step::Register, agent @ None) => {
                *agent = Some(Agent {
                    id: self.now_ms,
                    key: self.now_ms + 1,
                    is_suspended: false,
                    is_member: [true, false],
                });
                ("registerAgent", "")
            }
            (Step::Remove, agent) => {
                self.revoked.insert(agent.take()?.id);
                ("removeAgent", "")
            }
            (Step::Suspend, Some(agent)) => {
                agent.is_suspended = true;
                self.withheld.insert(agent.id);
                ("suspendAgent", "")
            }
            (Step::Resume, Some(agent)) if agent.is_suspended => {
                agent.is_suspended = false;
                self.withheld.remove(&agent.id);
                ("changeAgent", "resumed")
            }
            (Step::ToggleGroup(group), Some(agent)) => {
                agent.is_member[group] ^= true;
                match agent.is_member[group] {
                    true => self.left.remove(&(agent.id, group)),
                    false => self.left.insert((agent.id, group)),
                };
                groups = format!("groups {}", agent.groups().join(", "));
                ("changeAgent", groups.as_str())
            }
            (Step::Rekey, Some(agent)) => {
                self.revoked.insert(std::mem::replace(&mut agent.key, self.now_ms));
                ("changeAgent", "new keys")
            }
            _ => return None,
        };
        Some(v1::AuditLeaf {
            action: action.into(),
            resource: AGENT.into(),
            purpose: purpose.into(),
            ..Default::default()
        })
    }

    fn change_secret(&mut self, step: Step) -> Option<v1::AuditLeaf> {
        let versions = &mut self.cluster.versions;
        let position = match step {
            Step::Write => {
                versions.push(v1::VersionInfo {
                    version: versions.len() as u64 + 1,
                    log_index: self.cluster.index,
                    created_ms: self.now_ms,
                    ..Default::default()
                });
                versions.len() - 1
            }
            Step::Delete(position) | Step::Undelete(position) | Step::Destroy(position) => position,
            _ => return None,
        };
        let version = versions.get_mut(position).filter(|version| !version.destroyed)?;
        let action = match step {
            Step::Write => "write",
            Step::Delete(_) if !version.deleted => {
                version.deleted = true;
                self.withheld.insert(version.created_ms);
                "delete"
            }
            Step::Undelete(_) if version.deleted => {
                version.deleted = false;
                self.withheld.remove(&version.created_ms);
                "undelete"
            }
            Step::Destroy(_) => {
                version.destroyed = true;
                self.revoked.insert(version.created_ms);
                "destroy"
            }
            _ => return None,
        };
        Some(v1::AuditLeaf {
            action: action.into(),
            resource: PATH.into(),
            version: version.version,
            ..Default::default()
        })
    }

    /// Returns `None` if `recover` asks for another run, with `--since`.
    fn compare_exports(&self, loss: Loss) -> Option<LostChanges> {
        let in_two_logs = |change: &Change| (change.clone(), BTreeSet::from([1, 2]));
        let exported: BTreeMap<_, _> = self.exports.iter().flatten().map(in_two_logs).collect();
        let live = self.cluster.log.iter().map(in_two_logs).collect();
        let changes = compare_histories(
            (
                exported.into_iter().collect(),
                Lineage {
                    logs: &self.exports,
                    skipped: &vec![Vec::new(); self.exports.len()],
                    parting_ms: 0,
                },
            ),
            (live, &BTreeMap::new()),
            loss,
            2,
        );
        Some(changes).filter(|changes| !changes.warnings.iter().any(|warning| warning.contains("--since")))
    }

    /// Takes the only lost history for that of a frozen node.
    fn compare_frozen(&self) -> Option<LostChanges> {
        let [export] = &self.exports[..] else { return None };
        let all: BTreeSet<&Change> = export.iter().chain(&self.cluster.log).collect();
        let compare = |change: &Change| {
            ComparedChange::in_whole_logs(
                change,
                export.contains(change),
                2 * usize::from(self.cluster.log.contains(change)),
            )
        };
        Some(sort_out(all.into_iter().map(compare).collect(), 2))
    }

    fn plan(&self, changes: &LostChanges) -> Plan {
        let mut plan = Plan::default();
        let agent = self.cluster.agent.map(|agent| v1::Principal {
            name: AGENT.into(),
            keys: vec![agent.key.to_string().into()],
            suspended: agent.is_suspended,
            groups: agent.groups(),
            ..Default::default()
        });
        let context = agents::Context {
            may_change: changes.is_certain,
            now_ms: self.now_ms,
        };
        agents::plan(changes, (agent.as_slice(), &BTreeSet::new()), context, &mut plan);
        let [lost, later] = [&changes.lost, &changes.later].map(|changes| {
            changes
                .iter()
                .filter(|change| change.subject == PATH)
                .collect::<Vec<_>>()
        });
        let stored = v1::MetadataReply {
            latest: self.cluster.versions.len() as u64,
            versions: self.cluster.versions.clone(),
            ..Default::default()
        };
        let certainty = Certainty {
            of_changes: changes.is_certain,
            of_limit: true,
            has_lost_metadata: false,
            is_rotated: false,
        };
        plan_versions(PATH, (&lost, &later), Some(stored), certainty, &mut plan);
        report_uncertain_changes(changes, agent.as_slice(), &mut plan);
        plan
    }

    fn check_agent(&self, plan: &Plan) {
        let Some(agent) = self.cluster.agent else { return };
        let is_planned = |action| plan.revocations.iter().any(|revocation| revocation.action == action);
        let is_advised = |text| {
            plan.manual_steps
                .iter()
                .any(|step| step.subject == AGENT && step.advice.contains(text))
        };
        if is_planned("remove") {
            return assert!(self.revoked.contains(&agent.id), "another agent is removed");
        }
        for (number, group) in GROUPS.into_iter().enumerate() {
            if self.left.contains(&(agent.id, number)) && !self.revoked.contains(&agent.id) {
                let mut advice = plan.manual_steps.iter().map(|step| &step.advice);
                match agent.is_member[number] {
                    true => assert!(
                        advice.any(|text| text.contains(&format!("--leave {group}")) || text.contains("(groups ")),
                        "a group is back"
                    ),
                    false => assert!(
                        !advice.any(|text| text.contains("were changed:") && text.contains(&format!("--join {group}"))),
                        "a left group is joined"
                    ),
                }
            }
        }
        let is_suspended = agent.is_suspended || is_planned("suspend");
        if self.revoked.contains(&agent.id) {
            assert!(is_advised("remove"), "a removal is undone");
        } else if self.revoked.contains(&agent.key) {
            assert!(is_advised("agent rekey") || is_advised("new keys"), "a rekey is undone");
        } else if self.withheld.contains(&agent.id) {
            assert!(is_suspended || is_advised("suspend"), "a suspension is undone");
        }
    }

    fn check_versions(&self, plan: &Plan) {
        let is_advised = |text| {
            plan.manual_steps
                .iter()
                .any(|step| step.subject == PATH && step.advice.contains(text))
        };
        for version in self.cluster.versions.iter().filter(|version| !version.destroyed) {
            let is_planned = |action| {
                plan.revocations.iter().any(|revocation| {
                    revocation.action.starts_with(action) && revocation.versions().contains(&version.version)
                })
            };
            let is_deleted = version.deleted || is_planned("delete");
            if is_planned("destroy") {
                assert!(self.revoked.contains(&version.created_ms), "another value is destroyed");
            } else if self.revoked.contains(&version.created_ms) {
                let is_noted = plan.reminders.iter().any(|text| text.contains("destroyed"));
                assert!(is_advised("destroy") || is_noted, "a destruction is undone");
            } else if self.withheld.contains(&version.created_ms) {
                assert!(
                    is_deleted || is_advised("symbolon delete") || is_advised("delete ("),
                    "a deletion is undone"
                );
            }
        }
    }
}

fn check(steps: Vec<Step>) {
    let mut model = Model::default();
    for step in steps {
        model.run(step);
        let losses = model
            .last_restore
            .into_iter()
            .flat_map(|restore| [restore, Loss::Since(0)]);
        for changes in losses
            .filter_map(|loss| model.compare_exports(loss))
            .chain(model.compare_frozen())
        {
            let plan = model.plan(&changes);
            model.check_agent(&plan);
            model.check_versions(&plan);
        }
    }
}

fn agent_step() -> impl Strategy<Value = Step> {
    prop::sample::select(
        &[
            Step::Register,
            Step::Register,
            Step::Remove,
            Step::Suspend,
            Step::Resume,
            Step::Rekey,
            Step::ToggleGroup(0),
            Step::ToggleGroup(1),
        ][..],
    )
}

fn secret_step() -> impl Strategy<Value = Step> {
    let position = || 0..2usize;
    prop_oneof![
        Just(Step::Write),
        position().prop_map(Step::Delete),
        position().prop_map(Step::Undelete),
        position().prop_map(Step::Destroy)
    ]
}

fn with_restores(change: impl Strategy<Value = Step>) -> impl Strategy<Value = Vec<Step>> {
    prop::collection::vec(
        prop_oneof![6 => change, 1 => Just(Step::Idle), 1 => (0..5usize).prop_map(Step::Restore)],
        1..24,
    )
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 1_000, rng_seed: RngSeed::Fixed(1), failure_persistence: None, ..ProptestConfig::default() })]

    #[test]
    fn lost_restrictions_of_an_agent_are_repeated_or_named(steps in with_restores(agent_step())) {
        check(steps);
    }

    #[test]
    fn lost_restrictions_of_a_secret_are_repeated_or_named(steps in with_restores(secret_step())) {
        check(steps);
    }

    #[test]
    fn changes_of_another_subject_hide_no_restriction(steps in with_restores(prop_oneof![agent_step(), secret_step()])) {
        check(steps);
    }
}
