//! A simulated agent, which writes, reads, deletes, undeletes and destroys versions.

use super::{OpCounter, error_answer};
use crate::environment::Environment;
use crate::grants::SecretRef;
use crate::history::{Answer, Call, EventKind};
use crate::rng::SeededRng;
use std::sync::Arc;
use symbolon_client::{Client, Code, Identity, Level, Opened, PutOptions, Who, v1};
use symbolon_crypto::Hash;
use symbolon_crypto::enc::sha256;
use symbolon_linearizability::secret::VersionChange;
use symbolon_wire::Message;
use symbolon_wire::roster::Roster;

/// A client that operates on secrets and records each operation in the history.
pub(crate) struct Agent {
    pub(crate) environment: Arc<Environment>,
    /// The agent's number, starting at 1.
    pub(crate) agent: u16,
    pub(crate) identity: Arc<Identity>,
    pub(crate) rng: SeededRng,
    client: Client,
    ops: OpCounter,
}

/// Returns how many nodes must confirm a write at `level`.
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
    pub(crate) fn new(
        environment: Arc<Environment>,
        agent: u16,
        identity: Arc<Identity>,
        client: Client,
        ops: OpCounter,
    ) -> Self {
        let rng = SeededRng::new(environment.seed, &format!("agent {agent}"));
        Self {
            environment,
            agent,
            identity,
            rng,
            client,
            ops,
        }
    }

    /// Returns the agent's client, for operations that should not be recorded in the history.
    pub(crate) fn client(&self) -> &Client {
        &self.client
    }

    /// Records the start of an operation, and returns the operation's number.
    fn call(&self, record_call: Call) -> u64 {
        let (op, agent) = (self.ops.next(), self.agent);
        self.environment.recorder.record(EventKind::Called {
            op,
            agent,
            call: record_call,
        });
        op
    }

    fn answer(&self, op: u64, record_answer: Answer) {
        self.environment.recorder.record(EventKind::Answered {
            op,
            answer: record_answer,
        });
    }

    /// Writes a new version at a level. Returns whether it was acknowledged.
    pub(crate) async fn put(&mut self, key: SecretRef, level: Level) -> bool {
        self.put_with_ttl(key, level, 0).await
    }

    /// Like [`Agent::put`], but the version expires after `ttl_ms` of log time, unless that is 0.
    pub(crate) async fn put_with_ttl(&mut self, key: SecretRef, level: Level, ttl_ms: u64) -> bool {
        let Ok(latest) = self.client.latest_version(&key.path()).await else {
            return false;
        };
        let version = latest + 1;
        let noise = hex::encode(self.rng.bytes::<8>());
        let value = format!("{} {version} by {}: {noise}", key.path(), self.agent);
        let op = self.call(Call::Write {
            key,
            version,
            value: sha256(value.as_bytes()),
            confirmed_by: confirmations(&self.environment.roster, level),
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
            Err(error) => error_answer(&error),
        };
        let done = matches!(answer, Answer::Done { .. });
        self.answer(op, answer);
        done
    }

    /// Reads the latest version.
    pub(crate) async fn read(&mut self, key: SecretRef) {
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
        let reported: Vec<(u16, String)> = nodes.collect();
        let liar_is_reported = reported.iter().any(|(node, _)| self.environment.liar(*node).is_some());
        let answer = match read {
            // Two nodes are left, and they contradict each other: the client shows both.
            Err(error) if error.code == Code::Diverged && liar_is_reported => {
                return self.answer(op, Answer::Failed(error.code));
            }
            Ok(opened) => {
                value_answer(&opened).unwrap_or_else(|| Answer::Wrong("a value without a receipt".to_owned()))
            }
            Err(error) if error.code == Code::NotFound => Answer::Nothing,
            // The client has reported the liar, and could not continue without it.
            Err(error) if error.code == Code::NodeAtFault && liar_is_reported => Answer::Failed(error.code),
            Err(error) => error_answer(&error),
        };
        for (node, what) in reported {
            self.environment.recorder.record(EventKind::Named { node, what });
        }
        self.answer(op, answer);
    }

    /// Deletes, undeletes or destroys the latest version or the one before it.
    pub(crate) async fn alter(&mut self, key: SecretRef) {
        let latest = match self.client.latest_version(&key.path()).await {
            Ok(latest) if latest > 0 => latest,
            _ => return,
        };
        let version = latest - u64::from(latest > 1 && self.rng.percent(30));
        let alteration = match self.rng.between((0, 9)) {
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
        let result = match alteration {
            VersionChange::Delete => self.client.delete(&path, &versions).await,
            VersionChange::Undelete => self.client.undelete(&path, &versions).await,
            VersionChange::Destroy => self.client.destroy(&path, &versions).await,
        };
        let answer = match result {
            Ok(done) => Answer::Done {
                index: done.index,
                chain: done.chain,
                record: None,
            },
            Err(error) => error_answer(&error),
        };
        self.answer(op, answer);
    }
}

fn value_answer(opened: &Opened) -> Option<Answer> {
    let reply = v1::ReadReply::decode(opened.receipts.first()?.reply.clone()).ok()?;
    Some(Answer::Value {
        version: opened.version,
        record: Hash::try_from(reply.record_hash.as_ref()).ok()?,
        value: sha256(opened.value.expose()),
    })
}
