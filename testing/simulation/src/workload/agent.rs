//! An agent: writes, reads, deletes, undeletes and destroys versions.

use super::{OpCounter, failed};
use crate::environment::Site;
use crate::grants::Key;
use crate::history::{Answer, Call, EventKind};
use crate::rng::Dice;
use std::sync::Arc;
use symbolon_client::{Client, Code, Identity, Level, Opened, PutOptions, Who, v1};
use symbolon_crypto::Hash;
use symbolon_crypto::enc::sha256;
use symbolon_linearizability::secret::VersionChange;
use symbolon_wire::Message;
use symbolon_wire::roster::Roster;

/// See the module.
pub(crate) struct Agent {
    pub(crate) site: Arc<Site>,
    /// Its number, from 1.
    pub(crate) agent: u16,
    pub(crate) identity: Arc<Identity>,
    pub(crate) dice: Dice,
    client: Client,
    ops: OpCounter,
}

/// How many nodes of a cluster must have confirmed a write at this level.
fn confirmations(roster: &Roster, level: Level) -> usize {
    let n = roster.nodes.len();
    let t = usize::from(roster.threshold);
    match level {
        Level::Committed => 0,
        Level::Verified => (t + 1).min(n),
        Level::Full => n,
    }
}

impl Agent {
    pub(crate) fn new(site: Arc<Site>, agent: u16, identity: Arc<Identity>, client: Client, ops: OpCounter) -> Self {
        let dice = Dice::new(site.seed, &format!("agent {agent}"));
        Self {
            site,
            agent,
            identity,
            dice,
            client,
            ops,
        }
    }

    /// Its client, for what is not recorded.
    pub(crate) fn client(&self) -> &Client {
        &self.client
    }

    /// Records the start of an operation.
    fn call(&self, call: Call) -> u64 {
        let (op, agent) = (self.ops.next(), self.agent);
        self.site.recorder.note(EventKind::Called { op, agent, call });
        op
    }

    fn answer(&self, op: u64, answer: Answer) {
        self.site.recorder.note(EventKind::Answered { op, answer });
    }

    /// Writes a new version at a level. Returns whether it was acknowledged.
    pub(crate) async fn put(&mut self, key: Key, level: Level) -> bool {
        self.put_for(key, level, 0).await
    }

    /// Like [`Agent::put`], but the version expires after `ttl_ms` of log time, unless that is 0.
    pub(crate) async fn put_for(&mut self, key: Key, level: Level, ttl_ms: u64) -> bool {
        let Ok(latest) = self.client.latest_version(&key.path()).await else {
            return false;
        };
        let version = latest + 1;
        let noise = hex::encode(self.dice.bytes::<8>());
        let value = format!("{} {version} by {}: {noise}", key.path(), self.agent);
        let op = self.call(Call::Write {
            key,
            version,
            value: sha256(value.as_bytes()),
            confirmed_by: confirmations(&self.site.roster, level),
        });
        let options = PutOptions {
            ttl_ms,
            cas: Some(latest),
            level,
            ..PutOptions::default()
        };
        let put = self.client.put(&key.path(), value.as_bytes(), options).await;
        let answer = match put {
            Ok(put) if put.version == version => Answer::Done {
                index: put.index,
                chain: put.chain,
                record: Some(put.record_hash),
            },
            Ok(put) => Answer::Wrong(format!(
                "a write of version {version} was acknowledged as {}",
                put.version
            )),
            Err(error) => failed(&error),
        };
        let done = matches!(answer, Answer::Done { .. });
        self.answer(op, answer);
        done
    }

    /// Reads the latest version.
    pub(crate) async fn read(&mut self, key: Key) {
        let op = self.call(Call::Read(key));
        let read = self.client.get(&key.path(), None, "simulation").await;
        let culprits = match &read {
            Ok(opened) => &opened.culprits,
            Err(error) => &error.culprits,
        };
        let nodes = culprits.iter().filter_map(|culprit| match culprit.who {
            Who::Node(node) => Some((node, culprit.what.to_string())),
            Who::Author(_) => None,
        });
        let named: Vec<(u16, String)> = nodes.collect();
        let liar_is_named = named.iter().any(|(node, _)| self.site.liar(*node).is_some());
        let answer = match read {
            // Two nodes are left, and they contradict each other: the client shows both.
            Err(error) if error.code == Code::Diverged && liar_is_named => {
                return self.answer(op, Answer::Failed(error.code));
            }
            Ok(opened) => value(&opened).unwrap_or_else(|| Answer::Wrong("a value without a receipt".to_owned())),
            Err(error) if error.code == Code::NotFound => Answer::Nothing,
            // The client has named the liar, and could not go on without it.
            Err(error) if error.code == Code::NodeAtFault && liar_is_named => Answer::Failed(error.code),
            Err(error) => failed(&error),
        };
        for (node, what) in named {
            self.site.recorder.note(EventKind::Named { node, what });
        }
        self.answer(op, answer);
    }

    /// Deletes, undeletes or destroys the latest version or the one before it.
    pub(crate) async fn alter(&mut self, key: Key) {
        let latest = match self.client.latest_version(&key.path()).await {
            Ok(latest) if latest > 0 => latest,
            _ => return,
        };
        let version = latest - u64::from(latest > 1 && self.dice.percent(30));
        let alteration = match self.dice.between((0, 9)) {
            0..=4 => VersionChange::Delete,
            5..=8 => VersionChange::Undelete,
            _ => VersionChange::Destroy,
        };
        let op = self.call(Call::Alter {
            key,
            alteration,
            version,
        });
        let (path, versions) = (key.path(), [version]);
        let altered = match alteration {
            VersionChange::Delete => self.client.delete(&path, &versions).await,
            VersionChange::Undelete => self.client.undelete(&path, &versions).await,
            VersionChange::Destroy => self.client.destroy(&path, &versions).await,
        };
        let answer = match altered {
            Ok(done) => Answer::Done {
                index: done.index,
                chain: done.chain,
                record: None,
            },
            Err(error) => failed(&error),
        };
        self.answer(op, answer);
    }
}

fn value(opened: &Opened) -> Option<Answer> {
    let reply = v1::ReadReply::decode(opened.receipts.first()?.reply.clone()).ok()?;
    Some(Answer::Value {
        version: opened.version,
        record: Hash::try_from(reply.record_hash.as_ref()).ok()?,
        value: sha256(opened.value.expose()),
    })
}
