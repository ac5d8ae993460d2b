//! Wraps a node's state machine to record each applied entry and its changes of read permissions.

use crate::environment::Environment;
use crate::grants::Grants;
use crate::history::{ChangeKind, Entry, EventKind, RightsChange};
use bytes::Bytes;
use prost::Message;
use std::sync::Arc;
use symbolon_consensus::{Committed, Fatal, Outcome, RecordsMut, StateMachine, View};
use symbolon_node_core::machine::NodeMachine;
use symbolon_state::entry::Kind;
use symbolon_wire::command::ParsedCommand;
use symbolon_wire::ids::PrincipalId;
use symbolon_wire::v1::{self, command_body::Payload};

/// A node's state machine that also records applied entries and installed snapshots in the history.
pub(crate) struct RecordingMachine {
    machine: NodeMachine,
    node: u16,
    environment: Arc<Environment>,
    /// Whether the state on disk has been read: any later restore is a snapshot.
    opened: bool,
}

impl RecordingMachine {
    pub(crate) fn new(machine: NodeMachine, node: u16, environment: Arc<Environment>) -> Self {
        Self {
            machine,
            node,
            environment,
            opened: false,
        }
    }

    fn decode_entry(&self, kind: u16, payload: &[u8], reply: &Bytes) -> Option<Entry> {
        let payload = Bytes::copy_from_slice(payload);
        match Kind::from_number(kind)? {
            Kind::Command => {
                let outcome = v1::Outcome::decode(reply.clone()).ok()?;
                self.decode_command(payload, &outcome)
            }
            Kind::FragmentOk => {
                let confirmed = v1::FragmentOk::decode(payload).ok()?;
                Some(Entry::Confirmed {
                    node: u16::try_from(confirmed.node).ok()?,
                    indices: confirmed.indices,
                })
            }
            _ => None,
        }
    }

    fn decode_command(&self, payload: Bytes, outcome: &v1::Outcome) -> Option<Entry> {
        if outcome.code != 0 {
            return None;
        }
        let command = ParsedCommand::parse(payload).ok()?;
        let agent = |id: &Bytes| {
            let id = PrincipalId::parse(id).ok()?;
            self.environment.principals.get(&id).copied()
        };
        let kind = match &command.payload {
            Payload::Put(_) => return Some(Entry::Dealt(outcome.record_hash.as_ref().try_into().ok()?)),
            Payload::Policies(set) => ChangeKind::Policies(Grants::parse(&set.sources)?),
            Payload::Register(register) => ChangeKind::Registered(agent(&register.id)?),
            Payload::Remove(remove) => ChangeKind::Removed(agent(&remove.id)?),
            _ => return None,
        };
        Some(Entry::Change(RightsChange {
            nonce: command.nonce,
            kind,
        }))
    }
}

impl StateMachine for RecordingMachine {
    fn apply(&mut self, records: &mut dyn RecordsMut, entry: Committed<'_>) -> Result<Outcome, Fatal> {
        let index = entry.index;
        let chain = entry.chain;
        let kind = entry.kind;
        let payload: &[u8] = entry.payload;
        let outcome = self.machine.apply(records, entry)?;
        self.environment.recorder.record(EventKind::Applied {
            node: self.node,
            index,
            chain,
            entry: self.decode_entry(kind, payload, &outcome.reply).unwrap_or(Entry::Other),
        });
        Ok(outcome)
    }

    fn before_commit(&mut self) -> Result<(), Fatal> {
        self.machine.before_commit()
    }

    fn before_install(&mut self, index: u64) -> Result<(), Fatal> {
        self.machine.before_install(index)
    }

    fn published(&mut self, applied: u64) {
        self.machine.published(applied);
    }

    fn restored(&mut self, records: &dyn View, index: u64) -> Result<(), Fatal> {
        if std::mem::replace(&mut self.opened, true) {
            let node = self.node;
            self.environment.recorder.record(EventKind::TookOver { node, index });
        }
        self.machine.restored(records, index)
    }

    fn names_of(&self, key: &[u8], value: &[u8]) -> Vec<(u8, Vec<u8>, Vec<u8>, Bytes)> {
        self.machine.names_of(key, value)
    }
}
