//! A randomized test of repeated imports. Operators change secrets, agents and policies in both clusters, and sometimes
//! lose the record of their imports. After each import:
//!
//! - Nothing works that was revoked in the new cluster, and nothing is lost that was written there.
//! - Nothing works that was revoked in the old cluster, and no new value meets an outdated policy.
//! - What only the old cluster has changed is the same in both, unless the import has reported a conflict.
//! - A second import writes nothing.
//!
//! `SYMBOLON_IMPORT_SEEDS` sets the number of seeds.

use std::collections::{BTreeMap, BTreeSet};

use rand::rngs::StdRng;
use rand::seq::IndexedRandom as _;
use rand::{RngExt as _, SeedableRng as _};
use symbolon_client::{Client, Code, v1};
use symbolon_devcluster::Spec;

use crate::on_a_cluster::{World, text};

const IMPORTS: usize = 10;
const CHANGES_PER_IMPORT: usize = 5;
const PATHS: [&str; 4] = ["prod/a", "prod/b", "team/a", "team/b"];
const AGENTS: [&str; 3] = ["first", "second", "third"];
const GROUPS: [&str; 2] = ["team", "barred"];
/// The policy files that come and go, by name.
const POLICY_FILES: [(&str, &str); 2] = [
    (
        "policies/team.cedar",
        r#"permit(principal in Group::"team", action == Action::"read", resource in Folder::"team");"#,
    ),
    (
        "policies/barred.cedar",
        r#"forbid(principal in Group::"barred", action, resource);"#,
    ),
];
const IMPORT: &str = "symbolon import --from old --access --yes";

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Side {
    Old,
    New,
}

/// The readable versions of a secret, with their values. Each value is written only once.
type Versions = BTreeMap<u64, String>;

struct Scenario {
    old: World,
    new: World,
    old_operator: Client,
    new_operator: Client,
    rng: StdRng,
    /// The commands and their output, for the message of a failure.
    history: Vec<String>,
    /// The secrets, agents and policy files that were changed in the new cluster.
    changed_in_new: BTreeSet<&'static str>,
    /// The values that have ever been readable in the new cluster.
    imported_values: BTreeSet<String>,
    /// The identity files that each cluster has ever accepted.
    known_identities: BTreeSet<(Side, String)>,
    /// The identity files that the agents have had, with their names.
    identities: Vec<(&'static str, String)>,
}

impl Scenario {
    async fn set_up(seed: u64) -> Self {
        let (old, new) = tokio::join!(World::with(Spec::default()), World::with(Spec::default()));
        old.ok(&["policy", "apply", "policies"]);
        old.add_bots(&AGENTS);
        for path in PATHS {
            old.put(path, format!("old {path}").as_bytes());
        }
        new.add_old_context(&old, &old.cluster.paths().identity("op-1"));
        new.expect_exit(0, IMPORT);
        Self {
            old_operator: old.cluster.operator().await.unwrap(),
            new_operator: new.cluster.operator().await.unwrap(),
            old,
            new,
            rng: StdRng::seed_from_u64(seed),
            history: vec![format!("seed {seed}")],
            changed_in_new: BTreeSet::new(),
            known_identities: AGENTS
                .iter()
                .flat_map(|agent| [Side::Old, Side::New].map(|side| (side, (*agent).to_owned())))
                .collect(),
            imported_values: PATHS.iter().map(|path| format!("old {path}")).collect(),
            identities: AGENTS.map(|agent| (agent, agent.to_owned())).into(),
        }
    }

    fn world(&self, side: Side) -> &World {
        if side == Side::Old { &self.old } else { &self.new }
    }

    /// Runs a shell command, which may fail. Returns its exit code and its output.
    fn run(&mut self, side: Side, line: &str) -> (i32, String) {
        let output = self.world(side).line(line).output().unwrap();
        let (code, printed) = (
            output.status.code().unwrap(),
            text(&output.stdout) + &text(&output.stderr),
        );
        let shown = if line == IMPORT { printed.as_str() } else { "" };
        self.history
            .push(format!("{side:?}: {line} -> {code}\n{shown}").trim_end().to_owned());
        (code, printed)
    }

    #[track_caller]
    fn check(&self, condition: bool, failure: &str) {
        assert!(condition, "{failure}\n{}", self.history.join("\n"));
    }

    /// Makes one random change. Revocations that the cluster rejects, such as those of a removed agent, do no harm.
    async fn change(&mut self, side: Side) {
        let (subject, line) = match self.rng.random_range(0..5) {
            0 | 1 => self.secret_change(side).await,
            2 | 3 => self.agent_change(),
            _ => self.policy_change(side).await,
        };
        if self.run(side, &line).0 == 0 && side == Side::New {
            self.changed_in_new.insert(subject);
        }
    }

    async fn secret_change(&mut self, side: Side) -> (&'static str, String) {
        let path = *PATHS.choose(&mut self.rng).unwrap();
        let latest = self.operator(side).metadata(path).await.unwrap().latest;
        let version = latest - self.rng.random_range(0..latest.min(2));
        let line = match self.rng.random_range(0..6) {
            0 => format!("symbolon delete {path} --versions {version}"),
            1 => format!("symbolon undelete {path} --versions {version}"),
            2 => format!("symbolon destroy {path} --versions {version} --yes"),
            _ => {
                let author = if side == Side::Old { "old" } else { "new" };
                format!("printf '{author} {}' | symbolon put {path} -", self.history.len())
            }
        };
        (path, line)
    }

    fn agent_change(&mut self) -> (&'static str, String) {
        let agent = *AGENTS.choose(&mut self.rng).unwrap();
        let group = GROUPS.choose(&mut self.rng).unwrap();
        let file = format!("{agent}-{}", self.history.len());
        let new_identity = format!(
            "symbolon identity new spiffe://acme/{agent} --out {:?}",
            self.old.path(&file)
        );
        let public_key = self.old.path(&format!("{file}.pub"));
        let line = match self.rng.random_range(0..10) {
            0 => format!("symbolon agent suspend {agent}"),
            1 | 2 => format!("symbolon agent resume {agent}"),
            3 => format!(
                "symbolon agent remove {agent} && {new_identity} && \
                 symbolon agent register {public_key:?} --group bots --owner me --purpose test --expires 1d"
            ),
            4 => format!(
                "{new_identity} --principal $(symbolon agent list -o jsonl | grep acme/{agent} | \
                 sed 's/.*\"principal\":\"\\([^\"]*\\).*/\\1/') && symbolon agent rekey {agent} {public_key:?}"
            ),
            5 | 6 => format!("symbolon agent change {agent} --leave {group}"),
            _ => format!("symbolon agent change {agent} --join {group}"),
        };
        self.identities.push((agent, file));
        (agent, line)
    }

    /// Adds a policy file, or removes it if it exists.
    async fn policy_change(&mut self, side: Side) -> (&'static str, String) {
        let (name, policy) = *POLICY_FILES.choose(&mut self.rng).unwrap();
        let mut files = self.policy_files(side).await;
        if files.remove(name).is_none() {
            files.insert(name.to_owned(), policy.to_owned());
        }
        let directory = self.world(side).path("policies");
        std::fs::remove_dir_all(&directory).unwrap();
        std::fs::create_dir(&directory).unwrap();
        for (name, policy) in &files {
            std::fs::write(self.world(side).path(name), policy).unwrap();
        }
        (name, format!("symbolon policy apply policies # {:?}", files.keys()))
    }

    fn operator(&self, side: Side) -> &Client {
        if side == Side::Old {
            &self.old_operator
        } else {
            &self.new_operator
        }
    }

    async fn policy_files(&self, side: Side) -> BTreeMap<String, String> {
        let sources = self.operator(side).policies().await.unwrap().sources;
        sources.into_iter().map(|file| (file.name, file.text)).collect()
    }

    async fn observe(&self, side: Side) -> State {
        let (operator, mut state) = (self.operator(side), State::default());
        for path in PATHS {
            let latest = operator.metadata(path).await.unwrap().latest;
            let mut versions = Versions::new();
            for version in 1..=latest {
                match operator.get(path, Some(version), "test").await {
                    Ok(secret) => drop(versions.insert(version, text(secret.value.expose()))),
                    Err(error) => assert_eq!(error.code, Code::NotFound, "{error}"),
                }
            }
            state.latest.insert(path, versions.get(&latest).cloned());
            state.values.insert(path, versions.into_values().collect());
        }
        for (agent, file) in self.identities.iter().filter(|(_, file)| self.old.path(file).exists()) {
            for folder in ["prod", "team"] {
                // A secret that does not exist is reported as such only to those who may read it.
                let arguments = ["get", &format!("{folder}/none"), "--reveal"];
                let read = self.world(side).command(&self.old.path(file), &arguments).output();
                let code = read.unwrap().status.code();
                state.known_identities.extend((code != Some(3)).then(|| file.clone()));
                state
                    .access
                    .extend((code == Some(7)).then(|| (*agent, file.clone(), folder)));
            }
        }
        let principals = operator.principals().await.unwrap().principals.into_iter();
        let by_name = principals.map(|agent| (agent.name.replace("spiffe://acme/", ""), agent));
        state.agents = by_name.collect();
        state.policy_files = self.policy_files(side).await;
        state
    }

    async fn import_and_check(&mut self) {
        let (old, before) = tokio::join!(self.observe(Side::Old), self.observe(Side::New));
        let (code, output) = self.run(Side::New, IMPORT);
        self.check(matches!(code, 0 | 8), "the import has failed");
        let after = self.observe(Side::New).await;
        for path in PATHS {
            self.check_secret(path, [&old, &before, &after], code == 0);
        }
        let has_waiting_grants = output.contains("nobody gets more access");
        self.check_access([&old, &before, &after]);
        self.imported_values.extend(after.values.values().flatten().cloned());
        let known = [(Side::Old, &old), (Side::New, &after)].into_iter();
        let known = known.flat_map(|(side, state)| state.known_identities.iter().map(move |file| (side, file.clone())));
        self.known_identities.extend(known);
        let is_only_old = |subject: &str| !self.changed_in_new.contains(subject);
        let has_own_policies = POLICY_FILES.iter().any(|(name, _)| !is_only_old(name));
        if code == 0 {
            for (name, _) in POLICY_FILES.iter().filter(|(name, _)| is_only_old(name)) {
                let is_same = after.policy_files.get(*name) == old.policy_files.get(*name);
                self.check(is_same, &format!("{name} differs"));
            }
            for access @ (agent, ..) in old.access.difference(&after.access) {
                let is_explained = has_own_policies || output.contains(&format!("acme/{agent} "));
                self.check(is_explained, &format!("{access:?} is missing without a message"));
            }
        }
        let (second_code, output) = self.run(Side::New, IMPORT);
        self.check(
            second_code == code
                && !output.contains(" written, ")
                && (has_waiting_grants || !output.contains("revoke ")),
            "a second import has more to do",
        );
    }

    fn check_access(&self, [old, before, after]: [&State; 3]) {
        for access @ (name, file, folder) in &after.access {
            let (agent, failure) = (&after.agents[*name], format!("{access:?} was revoked"));
            for (state, side) in [(old, Side::Old), (before, Side::New)] {
                let was_known = self.known_identities.contains(&(side, file.clone()));
                self.check(state.known_identities.contains(file) || !was_known, &failure);
                let same_agent = state.agents.get(*name).filter(|other| other.id == agent.id);
                self.check(same_agent.is_none_or(|other| !other.suspended), &failure);
            }
            if !self.changed_in_new.contains(name) {
                let is_in = |group: &str| old.agents[*name].groups.iter().any(|other| other == group);
                let is_barred = is_in("barred") && after.policy_files.contains_key("policies/barred.cedar");
                self.check(!is_barred && (*folder == "prod" || is_in("team")), &failure);
            }
        }
        let has_new_value = after
            .values
            .iter()
            .any(|(path, values)| !values.is_subset(&before.values[path]));
        for (name, _) in POLICY_FILES
            .iter()
            .filter(|(name, _)| !self.changed_in_new.contains(name))
        {
            let is_current = after.policy_files.get(*name) == old.policy_files.get(*name);
            self.check(
                is_current || !has_new_value,
                &format!("a new value meets an outdated {name}"),
            );
        }
    }

    fn check_secret(&self, path: &'static str, [old, before, after]: [&State; 3], is_complete: bool) {
        let is_own = |value: &&String| value.starts_with("new");
        for value in before.values[path].iter().filter(is_own) {
            self.check(after.values[path].contains(value), &format!("{value} is lost"));
        }
        for value in after.values[path].iter().filter(|value| !is_own(value)) {
            self.check(old.values[path].contains(value), &format!("{value} was revoked"));
        }
        for value in after.values[path].difference(&before.values[path]) {
            let has_returned = self.imported_values.contains(value);
            self.check(!has_returned, &format!("{value} has returned"));
        }
        if is_complete && !self.changed_in_new.contains(path) {
            self.check(after.latest[path] == old.latest[path], &format!("{path} differs"));
        }
    }
}

/// What can be used in one cluster.
#[derive(Default)]
struct State {
    /// The readable values of each secret.
    values: BTreeMap<&'static str, BTreeSet<String>>,
    /// The value of each secret's latest version, if that is readable.
    latest: BTreeMap<&'static str, Option<String>>,
    /// Which agent may read which folder, with which identity file.
    access: BTreeSet<(&'static str, String, &'static str)>,
    /// The identity files whose keys the cluster accepts.
    known_identities: BTreeSet<String>,
    agents: BTreeMap<String, v1::Principal>,
    policy_files: BTreeMap<String, String>,
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long: make test-restores"]
async fn no_series_of_changes_and_imports_undoes_a_revocation_or_loses_a_value() {
    let number = |name: &str| std::env::var(name).map_or(1, |text| text.parse::<u64>().expect("a number"));
    let first = number("SYMBOLON_IMPORT_SEED");
    for seed in first..first + number("SYMBOLON_IMPORT_SEEDS") {
        let mut scenario = Scenario::set_up(seed).await;
        assert_eq!(scenario.observe(Side::New).await.access.len(), AGENTS.len());
        for round in 0..IMPORTS {
            for _ in 0..CHANGES_PER_IMPORT {
                // The new cluster is used only later, so that the first imports have no reason for a conflict.
                let is_new = round >= IMPORTS / 3 && scenario.rng.random_ratio(1, 3);
                scenario.change(if is_new { Side::New } else { Side::Old }).await;
            }
            if scenario.rng.random_ratio(1, 8) {
                scenario.run(Side::New, "rm -r .config/symbolon/imports");
            }
            scenario.import_and_check().await;
        }
    }
}
