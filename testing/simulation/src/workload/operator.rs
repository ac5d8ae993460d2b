//! The operators: they register and remove agents and change policies, with the signatures that the roster requires.

use super::{OpCounter, Probe, failed};
use crate::environment::Site;
use crate::grants::{Grants, agent_name};
use crate::history::{Answer, Call, ChangeKind, EventKind};
use crate::limits::{COMMAND_LIFE, REQUEST_WITHIN};
use crate::rng::Dice;
use bytes::Bytes;
use std::sync::Arc;
use symbolon_client::{Client, Code, Identity, Level};
use symbolon_state::testing::BIRTH_MS;
use symbolon_wire::Message;
use symbolon_wire::ids::PrincipalKind;
use symbolon_wire::v1::{self, command_body::Payload, request};

/// The operators' client number in the history.
pub(crate) const OPERATORS: u16 = 1_000;

/// How long a registration is valid, ms: no agent expires within a run.
const YEAR_MS: u64 = 365 * 24 * 60 * 60 * 1000;

/// Outcome of a change.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum ChangeOutcome {
    /// It was acknowledged.
    Done,
    /// It had no effect.
    Refused(Code),
    /// It may still happen.
    Unknown,
}

/// The operators, acting as one.
pub(crate) struct Operator {
    site: Arc<Site>,
    pub(super) client: Client,
    /// All of them; the first is the author of every command.
    pub(super) identities: Vec<Arc<Identity>>,
    dice: Dice,
    ops: OpCounter,
    /// Version of the policies in force.
    version: u64,
    pub(crate) grants: Grants,
    /// The grants of a policy change with unknown outcome: they are in force if it was applied.
    unsettled: Option<Grants>,
    /// The node that gets each command first; `None`: any.
    pub(crate) first: Option<u16>,
}

impl Operator {
    pub(crate) fn new(site: Arc<Site>, client: Client, identities: Vec<Arc<Identity>>, ops: OpCounter) -> Self {
        let dice = Dice::new(site.seed, "what operators do");
        Self {
            site,
            client,
            identities,
            dice,
            ops,
            version: 0,
            grants: Grants::default(),
            unsettled: None,
            first: None,
        }
    }

    /// Grants or revokes a right, or removes an agent for good.
    pub(crate) async fn operate(&mut self, agents: u16, folders: u8, removable: &mut u16) {
        let agent = u16::try_from(self.dice.between((1, u64::from(agents)))).unwrap_or(1);
        // The history has the outcome; the operators go on in any case.
        if *removable > 0 && self.dice.one_in(25) {
            *removable -= 1;
            self.remove(agent).await;
        } else {
            let folder = u8::try_from(self.dice.between((0, u64::from(folders) - 1))).unwrap_or(0);
            let grants = self.grants.toggled(agent, folder);
            self.grant(grants).await;
        }
    }

    /// A pause between two changes, ms.
    pub(crate) fn pause_ms(&mut self) -> u64 {
        self.dice.between((100, 900))
    }

    /// Replaces the policies. Each change names the version that it replaces, so the next change settles an unknown
    /// outcome: a conflict means that the earlier change was applied, success means that it never will be.
    pub(crate) async fn grant(&mut self, grants: Grants) -> ChangeOutcome {
        let set = v1::SetPolicies {
            previous: self.version,
            sources: grants.to_sources(),
        };
        let change = ChangeKind::Policies(grants.clone());
        let operated = self.change(change, Payload::Policies(set)).await;
        match operated {
            ChangeOutcome::Done => {
                self.version += 1;
                self.grants = grants;
                self.unsettled = None;
            }
            ChangeOutcome::Unknown => self.unsettled = Some(grants),
            ChangeOutcome::Refused(Code::Conflict) => {
                if let Some(happened) = self.unsettled.take() {
                    self.version += 1;
                    self.grants = happened;
                }
            }
            ChangeOutcome::Refused(_) => {}
        }
        operated
    }

    pub(crate) async fn register(&mut self, agent: u16, identity: &Identity) -> ChangeOutcome {
        let register = v1::RegisterPrincipal {
            id: Bytes::copy_from_slice(identity.principal().bytes()),
            tenant: Bytes::copy_from_slice(self.site.roster.first_tenant.bytes()),
            kind: PrincipalKind::Agent as u32,
            name: agent_name(agent),
            owner: "owner@sim".to_owned(),
            purpose: "simulation".to_owned(),
            expires_ms: BIRTH_MS + YEAR_MS,
            groups: Vec::new(),
            keys: vec![Bytes::copy_from_slice(identity.spki())],
        };
        let change = ChangeKind::Registered(agent);
        self.change(change, Payload::Register(register)).await
    }

    pub(crate) async fn remove(&mut self, agent: u16) -> ChangeOutcome {
        let id = self.site.principals.iter().find(|(_, known)| **known == agent);
        let Some((id, _)) = id else {
            return ChangeOutcome::Refused(Code::NotFound);
        };
        let id = Bytes::copy_from_slice(id.bytes());
        let remove = Payload::Remove(v1::RemovePrincipal { id });
        self.change(ChangeKind::Removed(agent), remove).await
    }

    async fn change(&mut self, change: ChangeKind, payload: Payload) -> ChangeOutcome {
        let mut command = self.client.build_command(payload, COMMAND_LIFE);
        for identity in &self.identities {
            if let Err(error) = symbolon_client::sign_command(&mut command, identity) {
                return ChangeOutcome::Refused(error.code);
            }
        }
        let call = Call::Change {
            kind: change,
            previous: self.version,
        };
        let (op, agent) = (self.ops.next(), OPERATORS);
        self.site.recorder.note(EventKind::Called { op, agent, call });
        if let Some(first) = self.first {
            self.send_to(first, &command).await;
        }
        let (answer, operated) = match self.client.submit_signed(command, Level::Committed).await {
            Ok(done) => {
                let index = done.index;
                let chain = done.chain;
                let record = None;
                (Answer::Done { index, chain, record }, ChangeOutcome::Done)
            }
            Err(error) => match failed(&error) {
                Answer::Refused(code) => (Answer::Refused(code), ChangeOutcome::Refused(code)),
                Answer::Failed(code) => (Answer::Failed(code), ChangeOutcome::Refused(code)),
                answer => (answer, ChangeOutcome::Unknown),
            },
        };
        self.site.recorder.note(EventKind::Answered { op, answer });
        operated
    }

    /// Sends a command to one node, before the client sends the same bytes to those that it chooses.
    async fn send_to(&self, node: u16, command: &v1::Command) {
        let Some(author) = self.identities.first() else { return };
        let submit = v1::Submit {
            command: Some(command.clone()),
            level: Level::Committed as u32,
        };
        let request = v1::Request::from(request::Kind::Submit(submit));
        let probe = Probe::new(Arc::clone(&self.site), OPERATORS, author);
        // What comes of it, the client finds out.
        let _ = probe.ask(node, request.encode_to_vec().into(), REQUEST_WITHIN).await;
    }
}
