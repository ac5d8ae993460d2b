//! The operators: they register and remove agents and change policies, with the signatures that the roster requires.

use super::{OpCounter, Probe, error_answer};
use crate::environment::Environment;
use crate::grants::{Grants, agent_name};
use crate::history::{Answer, Call, ChangeKind, EventKind};
use crate::limits::{COMMAND_TTL, REQUEST_TIMEOUT};
use crate::rng::SeededRng;
use bytes::Bytes;
use std::sync::Arc;
use symbolon_client::{Client, Code, Identity, Level};
use symbolon_state::testing::CREATED_MS;
use symbolon_wire::Message;
use symbolon_wire::ids::PrincipalKind;
use symbolon_wire::v1::{self, command_body::Payload, request};

/// The operators' client number in the history.
pub(crate) const OPERATOR_CLIENT: u16 = 1_000;

/// How long a registration is valid, ms: no agent expires within a run.
const YEAR_MS: u64 = 365 * 24 * 60 * 60 * 1000;

/// The outcome of an operators' command.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum ChangeOutcome {
    /// The change was acknowledged.
    Done,
    /// The change had no effect.
    Refused(Code),
    /// The change may have been applied, or may still be.
    Unknown,
}

/// A client that acts for all operators and signs each command with all their keys.
pub(crate) struct Operator {
    environment: Arc<Environment>,
    pub(super) client: Client,
    /// The identities of all operators. The first is the author of every command.
    pub(super) identities: Vec<Arc<Identity>>,
    rng: SeededRng,
    ops: OpCounter,
    /// The version of the active policies.
    version: u64,
    pub(crate) grants: Grants,
    /// The grants of a policy change with unknown outcome. They are active if the change was applied.
    pending_grants: Option<Grants>,
    /// The node that gets each command first, or `None` to let the client choose.
    pub(crate) first_node: Option<u16>,
}

impl Operator {
    pub(crate) fn new(
        environment: Arc<Environment>,
        client: Client,
        identities: Vec<Arc<Identity>>,
        ops: OpCounter,
    ) -> Self {
        let rng = SeededRng::new(environment.seed, "what operators do");
        Self {
            environment,
            client,
            identities,
            rng,
            ops,
            version: 0,
            grants: Grants::default(),
            pending_grants: None,
            first_node: None,
        }
    }

    /// Grants or revokes a random permission, or permanently removes an agent.
    pub(crate) async fn make_random_change(&mut self, agents: u16, folders: u8, removable: &mut u16) {
        let agent = u16::try_from(self.rng.between((1, u64::from(agents)))).unwrap_or(1);
        // The history records the outcome; the operators continue in any case.
        if *removable > 0 && self.rng.one_in(25) {
            *removable -= 1;
            self.remove(agent).await;
        } else {
            let folder = u8::try_from(self.rng.between((0, u64::from(folders) - 1))).unwrap_or(0);
            let grants = self.grants.toggled(agent, folder);
            self.grant(grants).await;
        }
    }

    /// Returns a random pause between two changes, in milliseconds.
    pub(crate) fn pause_ms(&mut self) -> u64 {
        self.rng.between((100, 900))
    }

    /// Replaces the policies. Each change names the version that it replaces, so the next change settles an unknown
    /// outcome: a conflict means that the earlier change was applied, success means that it never will be.
    pub(crate) async fn grant(&mut self, grants: Grants) -> ChangeOutcome {
        let set = v1::SetPolicies {
            previous: self.version,
            sources: grants.to_sources(),
        };
        let change = ChangeKind::Policies(grants.clone());
        let outcome = self.change(change, Payload::Policies(set)).await;
        match outcome {
            ChangeOutcome::Done => {
                self.version += 1;
                self.grants = grants;
                self.pending_grants = None;
            }
            ChangeOutcome::Unknown => self.pending_grants = Some(grants),
            ChangeOutcome::Refused(Code::Conflict) => {
                if let Some(applied_grants) = self.pending_grants.take() {
                    self.version += 1;
                    self.grants = applied_grants;
                }
            }
            ChangeOutcome::Refused(_) => {}
        }
        outcome
    }

    pub(crate) async fn register(&mut self, agent: u16, identity: &Identity) -> ChangeOutcome {
        let register = v1::RegisterPrincipal {
            id: Bytes::copy_from_slice(identity.principal().bytes()),
            tenant: Bytes::copy_from_slice(self.environment.roster.first_tenant.bytes()),
            kind: PrincipalKind::Agent as u32,
            name: agent_name(agent),
            owner: "owner@sim".to_owned(),
            purpose: "simulation".to_owned(),
            expires_ms: CREATED_MS + YEAR_MS,
            groups: Vec::new(),
            keys: vec![Bytes::copy_from_slice(identity.spki())],
        };
        let change = ChangeKind::Registered(agent);
        self.change(change, Payload::Register(register)).await
    }

    pub(crate) async fn remove(&mut self, agent: u16) -> ChangeOutcome {
        let id = self.environment.principals.iter().find(|(_, known)| **known == agent);
        let Some((id, _)) = id else {
            return ChangeOutcome::Refused(Code::NotFound);
        };
        let id = Bytes::copy_from_slice(id.bytes());
        let remove = Payload::Remove(v1::RemovePrincipal { id });
        self.change(ChangeKind::Removed(agent), remove).await
    }

    async fn change(&mut self, change: ChangeKind, payload: Payload) -> ChangeOutcome {
        let mut command = self.client.build_command(payload, COMMAND_TTL);
        for identity in &self.identities {
            if let Err(error) = symbolon_client::sign_command(&mut command, identity) {
                return ChangeOutcome::Refused(error.code);
            }
        }
        let call = Call::Change {
            kind: change,
            previous: self.version,
        };
        let (op, agent) = (self.ops.next(), OPERATOR_CLIENT);
        self.environment.recorder.record(EventKind::Called { op, agent, call });
        if let Some(first) = self.first_node {
            self.send_to(first, &command).await;
        }
        let (answer, outcome) = match self.client.submit_signed(command, Level::Committed).await {
            Ok(done) => {
                let index = done.index;
                let chain = done.chain;
                let record = None;
                (Answer::Done { index, chain, record }, ChangeOutcome::Done)
            }
            Err(error) => match error_answer(&error) {
                Answer::Refused(code) => (Answer::Refused(code), ChangeOutcome::Refused(code)),
                Answer::Failed(code) => (Answer::Failed(code), ChangeOutcome::Refused(code)),
                answer => (answer, ChangeOutcome::Unknown),
            },
        };
        self.environment.recorder.record(EventKind::Answered { op, answer });
        outcome
    }

    /// Sends a command to one node, before the client sends the same bytes to those that it chooses.
    async fn send_to(&self, node: u16, command: &v1::Command) {
        let Some(author) = self.identities.first() else { return };
        let submit = v1::Submit {
            command: Some(command.clone()),
            level: Level::Committed as u32,
        };
        let request = v1::Request::from(request::Kind::Submit(submit));
        let probe = Probe::new(Arc::clone(&self.environment), OPERATOR_CLIENT, author);
        // The client finds out the outcome later.
        let _ = probe.ask(node, request.encode_to_vec().into(), REQUEST_TIMEOUT).await;
    }
}
