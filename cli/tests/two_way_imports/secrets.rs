//! Stores and revokes values, and grants and withdraws hosts.

use std::collections::{BTreeMap, BTreeSet};

use futures::{StreamExt as _, stream};
use rand::RngExt as _;
use symbolon_client::{Client, MetadataChange, PutOptions, v1};

use super::{CONCURRENCY, Clusters, History, TARGETS, assert_no_failure};
use crate::on_a_cluster::text;

const SECRET_COUNT: u64 = 200;
const HOSTS: [&str; 2] = ["a.example", "b.example"];

/// A secret in one cluster. Values are numbers that count up.
#[derive(Clone, Default)]
struct Stored {
    versions: Vec<(v1::VersionInfo, u32)>,
    hosts: BTreeSet<String>,
}

impl Stored {
    fn values(&self, is_wanted: impl Fn(&v1::VersionInfo) -> bool) -> BTreeSet<u32> {
        self.versions
            .iter()
            .filter(|(info, _)| is_wanted(info))
            .map(|(_, value)| *value)
            .collect()
    }

    fn readable(&self) -> BTreeSet<u32> {
        self.values(|info| !info.deleted)
    }

    fn latest(&self) -> Option<u32> {
        self.versions
            .last()
            .filter(|(info, _)| !info.deleted)
            .map(|(_, value)| *value)
    }
}

struct Secret<'a> {
    operators: &'a [Client; 2],
    history: History,
    stored: [Stored; 2],
    /// The number of versions that it keeps, or 0.
    limit: u64,
    /// The values that operators have stored, oldest first.
    values: Vec<u32>,
    /// Whether they have stored one in each cluster since the last import.
    is_written: [bool; 2],
    /// The values that operators have deleted or destroyed in either cluster, and whether they have destroyed them.
    revoked: BTreeMap<u32, bool>,
    withdrawn_hosts: BTreeSet<String>,
}

impl Secret<'_> {
    fn value(&self, age: u8) -> u32 {
        self.values.iter().rev().nth(age.into()).copied().unwrap_or(1)
    }

    async fn observe(&mut self, cluster: usize) {
        let (client, path) = (&self.operators[cluster], &self.history.subject);
        let (metadata, stored) = (client.metadata(path).await.unwrap(), &mut self.stored[cluster]);
        for info in metadata.versions {
            if let Some((known, _)) = stored
                .versions
                .iter_mut()
                .find(|(known, _)| known.version == info.version)
            {
                *known = info;
            } else {
                let secret = client.get(path, Some(info.version), "test").await.unwrap();
                stored
                    .versions
                    .push((info, text(secret.value.expose()).parse().unwrap()));
            }
        }
        let hosts = metadata
            .custom
            .iter()
            .filter(|entry| entry.key == "hosts")
            .flat_map(|entry| entry.text.split_terminator(','));
        stored.hosts = hosts.map(str::to_owned).collect();
    }

    async fn note_change(&mut self, cluster: usize, event: String) {
        self.history.events.push(format!("{cluster}: {event}"));
        self.observe(cluster).await;
    }

    async fn put(&mut self, cluster: usize) {
        let value = self.value(0).to_string();
        self.is_written[cluster] = true;
        self.operators[cluster]
            .put(&self.history.subject, value.as_bytes(), PutOptions::default())
            .await
            .unwrap();
        self.note_change(cluster, format!("put {value}")).await;
    }

    async fn revoke(&mut self, cluster: usize, value: u32, destroys: bool) {
        let is_affected =
            |(info, other): &&(v1::VersionInfo, u32)| *other == value && !info.destroyed && (destroys || !info.deleted);
        let versions: Vec<u64> = self.stored[cluster]
            .versions
            .iter()
            .filter(is_affected)
            .map(|(info, _)| info.version)
            .collect();
        if versions.is_empty() {
            return;
        }
        let (client, path) = (&self.operators[cluster], &self.history.subject);
        let (action, result) = match destroys {
            true => ("destroy", client.destroy(path, &versions).await),
            false => ("delete", client.delete(path, &versions).await),
        };
        result.unwrap();
        *self.revoked.entry(value).or_default() |= destroys;
        self.note_change(cluster, format!("{action} {value}")).await;
    }

    /// Takes entries such as `key=text`, separated by spaces.
    async fn set_metadata(&mut self, cluster: usize, entries: &str) {
        let set = entries
            .split(' ')
            .filter_map(|entry| entry.split_once('='))
            .map(|(key, text)| (key.into(), text.into()));
        let change = MetadataChange {
            set: set.collect(),
            ..MetadataChange::default()
        };
        self.operators[cluster]
            .set_metadata(&self.history.subject, &change)
            .await
            .unwrap();
        self.note_change(cluster, entries.to_owned()).await;
    }

    async fn set_host(&mut self, cluster: usize, host: &str, is_allowed: bool) {
        let mut hosts: Vec<String> = self.stored[cluster]
            .hosts
            .iter()
            .filter(|other| *other != host)
            .cloned()
            .collect();
        hosts.extend(is_allowed.then(|| host.to_owned()));
        hosts.sort();
        if hosts.len() != self.stored[cluster].hosts.len() {
            self.withdrawn_hosts.remove(host);
            self.withdrawn_hosts.extend((!is_allowed).then(|| host.to_owned()));
            self.set_metadata(cluster, &format!("hosts={}", hosts.join(","))).await;
        }
    }

    async fn change(&mut self) {
        let clusters = self.history.choose_clusters();
        let rng = &mut self.history.rng;
        let (kind, choice, is_on) = (rng.random_range(0..10), rng.random_range(0..2u8), rng.random());
        match kind {
            0..3 => self.values.push(self.values.iter().max().unwrap() + 1),
            // A deployment stores the last value again, or goes back to the one before it.
            3..5 if !self.revoked.contains_key(&self.value(choice)) => self.values.push(self.value(choice)),
            3..5 => return,
            _ => {}
        }
        for &cluster in clusters {
            match kind {
                0..5 => self.put(cluster).await,
                5..7 => self.revoke(cluster, self.value(choice), is_on).await,
                _ => self.set_host(cluster, HOSTS[usize::from(choice)], is_on).await,
            }
        }
    }

    /// Checks what an import has done. `conflicts` are its warnings about this secret.
    async fn check(&mut self, target: usize, conflicts: &str, messages: &[String]) {
        let before = self.stored[target].clone();
        self.observe(target).await;
        let (after, history) = (&self.stored[target], &mut self.history);
        let is_noted = messages
            .iter()
            .any(|line| line.contains(&history.subject) && line.contains("can be undeleted"));
        for (value, is_destroyed) in &self.revoked {
            let is_readable = after.readable().contains(value);
            history.require(
                !is_readable || before.readable().contains(value),
                &format!("{value} has returned"),
            );
            history.require(
                !is_readable || !conflicts.is_empty(),
                &format!("{value} stays readable"),
            );
            let can_return = *is_destroyed && after.values(|info| !info.destroyed).contains(value);
            history.require(
                !can_return || !conflicts.is_empty() || is_noted,
                &format!("{value} can be undeleted"),
            );
        }
        for value in &before.values(|info| !info.destroyed) - &after.values(|info| !info.destroyed) {
            history.require(
                self.limit > 0 || self.revoked.get(&value) == Some(&true),
                &format!("{value} is lost"),
            );
        }
        for host in self.withdrawn_hosts.intersection(&after.hosts) {
            history.require(before.hosts.contains(host), &format!("{host} has returned"));
            history.require(!conflicts.is_empty(), &format!("{host} stays"));
        }
        let is_wanted = |value: &u32| {
            let is_own_choice =
                self.is_written[target] || self.values.last() == Some(value) && after.latest().is_some();
            !self.revoked.contains_key(value) && (is_own_choice || self.stored[1 - target].latest() == Some(*value))
        };
        let is_replaced = before
            .latest()
            .filter(is_wanted)
            .is_some_and(|value| after.latest() != Some(value));
        history.require(!is_replaced, "the value in use is replaced");
        self.is_written = [false; 2];
    }

    /// Follows those suggestions of `conflicts` whose conditions an operator would find to be true.
    async fn settle(&mut self, target: usize, conflicts: &str) {
        let suggestion = |key| conflicts.get(conflicts.find(key)?..)?.lines().next();
        if let Some(entries) = suggestion("import-checked=") {
            for value in self.revoked.clone().into_keys() {
                self.revoke(target, value, true).await;
            }
            self.set_metadata(target, entries).await;
        }
        let is_newest =
            self.stored[1 - target].latest() == Some(self.value(0)) && !self.revoked.contains_key(&self.value(0));
        for entries in ["import-differs=", "import-replace="]
            .into_iter()
            .filter(|_| is_newest)
            .filter_map(suggestion)
        {
            self.set_metadata(target, entries).await;
        }
        if conflicts.contains("the same in both: symbolon metadata") || conflicts.contains("other metadata") {
            for (cluster, host) in [0, 1].into_iter().flat_map(|cluster| HOSTS.map(|host| (cluster, host))) {
                self.set_host(cluster, host, !self.withdrawn_hosts.contains(host)).await;
            }
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long: make test-restores"]
async fn revoked_values_and_hosts_stay_revoked_or_are_conflicts() {
    let clusters = Clusters::start().await;
    let secret = |number| Secret {
        operators: &clusters.operators,
        history: History::new("prod/key-", number),
        stored: Default::default(),
        limit: [0, 0, 2, 3][number as usize % 4],
        values: vec![1],
        is_written: [false; 2],
        revoked: BTreeMap::new(),
        withdrawn_hosts: BTreeSet::new(),
    };
    let mut secrets: Vec<Secret<'_>> = (0..SECRET_COUNT).map(secret).collect();
    stream::iter(&mut secrets)
        .for_each_concurrent(CONCURRENCY, async |secret| {
            secret.put(0).await;
            let limit = MetadataChange {
                max_versions: Some(secret.limit),
                ..MetadataChange::default()
            };
            secret.operators[0]
                .set_metadata(&secret.history.subject, &limit)
                .await
                .unwrap();
            secret.history.events.push(format!("keep {}", secret.limit));
            secret.set_host(0, HOSTS[0], true).await;
        })
        .await;
    for target in TARGETS {
        let messages = clusters.import(target);
        stream::iter(&mut secrets)
            .for_each_concurrent(CONCURRENCY, async |secret| {
                let conflicts = secret.history.note_import(target, &messages);
                secret.check(target, &conflicts, &messages).await;
                secret.settle(target, &conflicts).await;
                for _ in 0..secret.history.rng.random_range(0..4) {
                    secret.change().await;
                }
            })
            .await;
    }
    assert_no_failure(secrets.into_iter().map(|secret| secret.history));
}
