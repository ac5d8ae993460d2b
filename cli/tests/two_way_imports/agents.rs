//! Changes the groups and expiries of agents.

use std::collections::BTreeSet;

use futures::{StreamExt as _, stream};
use rand::RngExt as _;
use symbolon_client::{Client, Level, Options, v1};
use symbolon_devcluster::AgentSpec;
use symbolon_wire::v1::command_body::Payload;

use super::{CONCURRENCY, Clusters, History, TARGETS, assert_no_failure};

const AGENT_COUNT: u64 = 120;
const GROUPS: [&str; 2] = ["bots", "team"];
const DAY_MS: u64 = 86_400_000;

struct Agent<'a> {
    operators: &'a [Client; 2],
    history: History,
    /// Its registration in each cluster.
    stored: [v1::Principal; 2],
    start_ms: u64,
    /// The groups that it has left in either cluster, and has not joined since.
    left_groups: BTreeSet<String>,
    /// Its expiry, if the last change in either cluster has shortened that.
    shortened_ms: Option<u64>,
}

impl Agent<'_> {
    async fn submit(&mut self, cluster: usize, change: v1::ChangePrincipal, event: String) {
        let (client, stored) = (&self.operators[cluster], &mut self.stored[cluster]);
        let change = v1::ChangePrincipal {
            id: stored.id.clone(),
            previous: stored.revision,
            ..change
        };
        let mut command = client.build_command(Payload::Change(change), Options::default().command_life);
        client.sign_command(&mut command).unwrap();
        client.submit_signed(command, Level::Committed).await.unwrap();
        stored.revision += 1;
        self.history.events.push(format!("{cluster}: {event}"));
    }

    async fn set_group(&mut self, cluster: usize, group: &str, is_member: bool) {
        let names = &mut self.stored[cluster].groups;
        if names.iter().any(|name| name == group) == is_member {
            return;
        }
        names.retain(|name| name != group);
        names.extend(is_member.then(|| group.to_owned()));
        names.sort();
        self.left_groups.remove(group);
        self.left_groups.extend((!is_member).then(|| group.to_owned()));
        let change = v1::ChangePrincipal {
            groups: Some(v1::Groups { names: names.clone() }),
            ..Default::default()
        };
        self.submit(
            cluster,
            change,
            format!("{} {group}", if is_member { "join" } else { "leave" }),
        )
        .await;
    }

    async fn set_expiry(&mut self, cluster: usize, expires_ms: u64) {
        let previous_ms = std::mem::replace(&mut self.stored[cluster].expires_ms, expires_ms);
        if previous_ms != expires_ms {
            self.shortened_ms = (expires_ms < previous_ms).then_some(expires_ms);
            let event = format!("expire on day {}", (expires_ms - self.start_ms) / DAY_MS);
            self.submit(
                cluster,
                v1::ChangePrincipal {
                    expires_ms,
                    ..Default::default()
                },
                event,
            )
            .await;
        }
    }

    async fn change(&mut self) {
        let clusters = self.history.choose_clusters();
        let rng = &mut self.history.rng;
        let (group, is_member, days) = (GROUPS.get(rng.random_range(0..3)), rng.random(), rng.random_range(2..5));
        for &cluster in clusters {
            match group {
                Some(group) => self.set_group(cluster, group, is_member).await,
                None => self.set_expiry(cluster, self.start_ms + days * DAY_MS).await,
            }
        }
    }

    fn check(&mut self, target: usize, before: &v1::Principal, is_complete: bool) {
        let after = &self.stored[target];
        for group in after.groups.iter().filter(|group| self.left_groups.contains(*group)) {
            self.history
                .require(before.groups.contains(group), &format!("it is back in {group}"));
            self.history.require(!is_complete, &format!("it stays in {group}"));
        }
        if self
            .shortened_ms
            .is_some_and(|expires_ms| after.expires_ms > expires_ms)
        {
            self.history
                .require(after.expires_ms <= before.expires_ms, "it is extended again");
            self.history.require(!is_complete, "it is not shortened");
        }
    }

    /// Makes the parts that `conflicts` names the same in both clusters.
    async fn settle(&mut self, conflicts: &str) {
        for cluster in [0, 1] {
            for group in GROUPS.into_iter().filter(|_| conflicts.contains("groups")) {
                self.set_group(cluster, group, !self.left_groups.contains(group)).await;
            }
            if conflicts.contains("expiry") {
                self.set_expiry(cluster, self.stored[0].expires_ms.min(self.stored[1].expires_ms))
                    .await;
            }
        }
    }
}

/// Imports, checks the result, and settles the conflicts. Returns whether there were none.
async fn import(clusters: &Clusters, target: usize, agents: &mut [Agent<'_>]) -> bool {
    let messages = clusters.import(target);
    let is_complete = !messages
        .iter()
        .any(|line| line.starts_with("warning: ") && line.contains("worker-"));
    let [old, new] = [
        clusters.operators[0].principals().await,
        clusters.operators[1].principals().await,
    ]
    .map(|reply| reply.unwrap().principals);
    stream::iter(agents)
        .for_each_concurrent(CONCURRENCY, async |agent| {
            let before = agent.stored[target].clone();
            agent.stored = [&old, &new].map(|all| {
                all.iter()
                    .find(|stored| stored.name.ends_with(&agent.history.subject))
                    .unwrap()
                    .clone()
            });
            let conflicts = agent.history.note_import(target, &messages);
            agent.check(target, &before, is_complete);
            agent.settle(&conflicts).await;
        })
        .await;
    is_complete
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long: make test-restores"]
async fn left_groups_and_shortened_registrations_stay_so_or_are_conflicts() {
    let clusters = Clusters::start().await;
    let start_ms = symbolon_cli_common::times::now_ms().unwrap() / 1000 * 1000;
    let mut agents = Vec::new();
    for number in 0..AGENT_COUNT {
        let history = History::new("worker-", number);
        let registration = AgentSpec::new(&history.subject, &GROUPS[..1]);
        clusters.worlds[0]
            .cluster
            .register_agent(&clusters.operators[0], registration)
            .await
            .unwrap();
        agents.push(Agent {
            operators: &clusters.operators,
            history,
            stored: Default::default(),
            start_ms,
            left_groups: BTreeSet::new(),
            shortened_ms: None,
        });
    }
    for target in TARGETS {
        let mut attempts = 0..3;
        while !import(&clusters, target, &mut agents).await {
            assert!(
                attempts.next().is_some(),
                "conflicts remain: {:?}",
                clusters.import(target)
            );
        }
        stream::iter(&mut agents)
            .for_each_concurrent(CONCURRENCY, async |agent| {
                for _ in 0..agent.history.rng.random_range(0..4) {
                    agent.change().await;
                }
            })
            .await;
    }
    assert_no_failure(agents.into_iter().map(|agent| agent.history));
}
