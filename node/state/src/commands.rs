//! Signed commands: checks signatures, permission and repetition, then applies the command.
//!
//! Order of checks: form, feature level, repetition of an applied command, cluster, expiry, author and signatures, a
//! nonce that was used for another body, then the checks of each kind of command. Only commands with valid signatures
//! reach the idempotency table, so that nobody can fill another principal's share of it.

use crate::access::Subject;
use crate::approvals;
use crate::audiences;
use crate::ca_keys;
use crate::certificates;
use crate::identity;
use crate::issuers;
use crate::keys;
use crate::levels;
use crate::lost;
use crate::machine::{BootView, Effect, Machine};
use crate::metadata;
use crate::operators;
use crate::policies;
use crate::records::{Done, PrincipalUse};
use crate::restores;
use crate::revoked_ids;
use crate::secrets;
use crate::signing_keys;
use crate::suspensions;
use crate::versions::{self, VersionChange};
use crate::view::{Fault, Records, View, load, store};
use bytes::Bytes;
use prost::Message;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use symbolon_crypto::Hash;
use symbolon_crypto::provider::Provider;
use symbolon_wire::Code;
use symbolon_wire::command::ParsedCommand;
use symbolon_wire::limits::IDEMPOTENCY_PER_PRINCIPAL_MAX;
use symbolon_wire::operators::Operators;
use symbolon_wire::roster::Roster;
use symbolon_wire::v1::{self, command_body::Payload};

/// The maximum size, in bytes, of the error message that the replicated state records for a refused command.
const MESSAGE_BYTES_MAX: usize = 8 * 1024;
/// The maximum total size in bytes of the reasons that are stored in the outcome of a refused command.
const REASONS_BYTES_MAX: usize = 4 * 1024;
/// Maximum size in bytes of the advice on what to do next that is stored with the outcome of a refused command.
const NEXT_STEP_BYTES_MAX: usize = 1024;

/// The reason why a command was rejected. It becomes the command's recorded outcome.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Refusal {
    code: Code,
    message: String,
    because: Vec<String>,
    next: String,
}

impl Refusal {
    pub(crate) fn new(code: Code, message: impl Into<String>) -> Self {
        Self {
            code,
            message: message.into(),
            because: Vec::new(),
            next: String::new(),
        }
    }

    pub(crate) fn because(mut self, lines: Vec<String>) -> Self {
        self.because = lines;
        self
    }

    pub(crate) fn next(mut self, next: impl Into<String>) -> Self {
        self.next = next.into();
        self
    }

    /// Converts the refusal into the command's recorded outcome, and truncates its text. The text may quote input or
    /// library errors of any length, and no node could store an oversized record.
    pub(crate) fn outcome(self) -> v1::Outcome {
        let mut because = self.because;
        let mut bytes = 0;
        let mut fits = |line: &String| {
            bytes += line.len();
            bytes <= REASONS_BYTES_MAX
        };
        let fitting_lines = because.iter().take_while(|line| fits(line)).count();
        if fitting_lines < because.len() {
            let more = format!("and {} more", because.len() - fitting_lines);
            because.truncate(fitting_lines);
            because.push(more);
        }
        v1::Outcome {
            code: self.code as u32,
            message: truncate_text(self.message, MESSAGE_BYTES_MAX),
            because,
            next: truncate_text(self.next, NEXT_STEP_BYTES_MAX),
            ..v1::Outcome::default()
        }
    }
}

fn truncate_text(mut text: String, bytes_max: usize) -> String {
    if text.len() > bytes_max {
        text.truncate(text.floor_char_boundary(bytes_max));
        text.push_str(" …");
    }
    text
}

/// The reason why an entry was not applied.
#[derive(Debug)]
pub(crate) enum ApplyError {
    /// A check failed. The refusal becomes the entry's outcome, and the node continues.
    Refused(Refusal),
    /// A fatal error on this node. Unlike a refusal, it must never be recorded as the log entry's outcome.
    Fault(Fault),
}

impl From<Refusal> for ApplyError {
    fn from(refusal: Refusal) -> Self {
        Self::Refused(refusal)
    }
}

impl From<Fault> for ApplyError {
    fn from(fault: Fault) -> Self {
        Self::Fault(fault)
    }
}

/// The result of a successful command.
#[derive(Debug, Default)]
pub(crate) struct Success {
    pub(crate) version: u64,
    pub(crate) record_hash: Bytes,
    pub(crate) effects: Vec<Effect>,
}

/// A command's position in the replicated log: its index, the value of the log's hash chain there, and the log time.
#[derive(Debug, Clone, Copy)]
pub(crate) struct LogPosition<'a> {
    pub(crate) index: u64,
    pub(crate) chain: &'a Hash,
    pub(crate) now_ms: u64,
}

/// The cluster state that is needed to validate a command before anything is recorded.
#[derive(Clone, Copy)]
pub struct ValidationContext<'a> {
    /// The current roster.
    pub roster: &'a Roster,
    /// The current operators.
    pub operators: &'a Operators,
    /// The crypto provider that verifies signatures.
    pub provider: &'a dyn Provider,
    /// The current feature level.
    pub level: u32,
    /// The keys of each node's current boot.
    pub boots: &'a BTreeMap<u16, BootView>,
    /// The nodes that operators declared lost.
    pub lost: &'a BTreeSet<u16>,
}

/// Returns a command's outcome early if applying it would store nothing, so that it need not be written to the log.
/// That is the case if it was already applied, or is rejected before its nonce is consumed. Returns `None` if the
/// command must be logged and applied.
///
/// # Errors
/// [`Fault`].
pub fn outcome_without_record(
    view: &(impl View + ?Sized),
    rules: ValidationContext<'_>,
    now_ms: u64,
    payload: Bytes,
) -> Result<Option<v1::Outcome>, Fault> {
    let result = rules.authenticate(view, now_ms, payload)?;
    #[cfg(feature = "sabotage")]
    if symbolon_sabotage::Bug::GarbageLogged.on() {
        return Ok(None);
    }
    Ok(result.err())
}

/// A command whose signatures have been verified. Its outcome is recorded, whether it succeeds or fails.
struct AuthenticatedCommand {
    command: ParsedCommand,
    author: Subject,
    body_hash: Hash,
    usage: PrincipalUse,
}

impl ValidationContext<'_> {
    fn authenticate(
        self,
        view: &(impl View + ?Sized),
        now_ms: u64,
        payload: Bytes,
    ) -> Result<Result<AuthenticatedCommand, v1::Outcome>, Fault> {
        let bytes = payload.len();
        let command = match ParsedCommand::parse(payload) {
            Ok(command) => command,
            Err(error) => return Ok(Err(Refusal::new(Code::Malformed, error.to_string()).outcome())),
        };
        let level = levels::needed(&command.payload, bytes);
        if let Payload::LoseNode(lose) = &command.payload
            && level <= levels::LOST_NODES
        {
            if let Err(refusal) = lost::check_other_nodes_support(lose, self.roster, self.lost, self.boots) {
                return Ok(Err(refusal.outcome()));
            }
        } else if level > self.level {
            // Like a build that does not know such commands, record nothing.
            let message = format!(
                "this command needs feature level {level}; level {} is in force",
                self.level
            );
            return Ok(Err(Refusal::new(Code::UnknownVersion, message).outcome()));
        }

        let body_hash = command.body_hash();
        let recorded: Option<Done> = load(view, &keys::command_outcome(command.principal, &command.nonce))?;
        // Check for a retry before looking up the author, who may have been removed in the meantime: a refusal would
        // wrongly suggest that the command was never applied.
        if let Some(recorded) = recorded
            .as_ref()
            .filter(|recorded| recorded.body_hash == body_hash.as_slice())
        {
            return repeated_outcome(recorded, &body_hash).map(Err);
        }
        let author = match self.verify_signatures(view, now_ms, &command) {
            Ok(author) => author,
            Err(ApplyError::Refused(refusal)) => return Ok(Err(refusal.outcome())),
            Err(ApplyError::Fault(fault)) => return Err(fault),
        };
        if let Some(recorded) = recorded {
            return repeated_outcome(&recorded, &body_hash).map(Err);
        }

        let usage: PrincipalUse = load(view, &keys::principal_use(command.principal))?.unwrap_or_default();
        if usage.live_commands >= IDEMPOTENCY_PER_PRINCIPAL_MAX {
            let refusal = Refusal::new(
                Code::TooManyCommands,
                format!("{} commands of this principal are still live", usage.live_commands),
            );
            return Ok(Err(refusal
                .next("wait until they expire, or use shorter expiries")
                .outcome()));
        }
        Ok(Ok(AuthenticatedCommand {
            command,
            author,
            body_hash,
            usage,
        }))
    }
}

impl Machine {
    /// Returns the state against which commands are validated.
    pub(crate) fn rules(&self) -> ValidationContext<'_> {
        ValidationContext {
            roster: &self.roster,
            operators: &self.operators,
            provider: self.provider.as_ref(),
            level: self.level,
            boots: &self.boots,
            lost: &self.lost,
        }
    }

    /// Applies one signed command.
    pub(crate) fn apply_command(
        &mut self,
        records: &mut dyn Records,
        position: LogPosition<'_>,
        payload: Bytes,
    ) -> Result<(v1::Outcome, Vec<Effect>), Fault> {
        let authenticated = self.rules().authenticate(records, position.now_ms, payload)?;
        let AuthenticatedCommand {
            command,
            author,
            body_hash,
            usage: mut uses,
        } = match authenticated {
            Ok(authenticated) => authenticated,
            Err(outcome) => return Ok((outcome, Vec::new())),
        };

        let affected_holders = certificates::affected_holders(&command.payload, &self.operators);
        let (outcome, mut effects) = match self.dispatch(records, position, &command, &author, &body_hash) {
            Ok(success) => {
                for holder in affected_holders {
                    certificates::revoke_unsupported(records, position.now_ms, holder)?;
                }
                let outcome = v1::Outcome {
                    version: success.version,
                    record_hash: success.record_hash,
                    ..v1::Outcome::default()
                };
                (outcome, success.effects)
            }
            Err(ApplyError::Refused(refusal)) => (refusal.outcome(), Vec::new()),
            Err(ApplyError::Fault(fault)) => return Err(fault),
        };
        effects.extend(secrets::audit_entry(
            self,
            position,
            &author,
            &command,
            (outcome.code, &effects),
        ));

        let record = Done {
            body_hash: Bytes::copy_from_slice(&body_hash),
            outcome: outcome.encode_to_vec().into(),
            index: position.index,
        };
        let done_key = keys::command_outcome(command.principal, &command.nonce);
        store(records, done_key.clone(), &record);
        records.put(keys::expiry(command.expires_ms, &done_key), Bytes::new());
        uses.live_commands += 1;
        store(records, keys::principal_use(command.principal), &uses);
        Ok((outcome, effects))
    }

    fn dispatch(
        &mut self,
        records: &mut dyn Records,
        position: LogPosition<'_>,
        command: &ParsedCommand,
        author: &Subject,
        body_hash: &Hash,
    ) -> Result<Success, ApplyError> {
        match &command.payload {
            Payload::Put(put) => secrets::put(self, records, position, command, author, put),
            Payload::Delete(selection) => {
                versions::change(self, records, position, author, VersionChange::Delete, selection)
            }
            Payload::Undelete(selection) => {
                versions::change(self, records, position, author, VersionChange::Undelete, selection)
            }
            Payload::Destroy(selection) => {
                versions::change(self, records, position, author, VersionChange::Destroy, selection)
            }
            Payload::Metadata(change) => metadata::set(self, records, position, author, change),
            Payload::Session(open) => {
                crate::sealing_sessions::open_session(&self.roster, records, position, author, open)
                    .map(|_| Success::default())
            }
            Payload::Policies(set) => {
                let (version, policies) = policies::set(records, &self.policies, set, body_hash, self.level)?;
                self.policies = policies;
                self.policy_version = version;
                Ok(Success {
                    version,
                    effects: vec![Effect::Policies],
                    ..Success::default()
                })
            }
            // The booting nodes received this command directly and have acted on it. The log only records it.
            Payload::GoOn(_) => Ok(Success {
                effects: vec![Effect::WentOn],
                ..Success::default()
            }),
            Payload::LoseNode(lose) => lost::declare_lost(self, records, position.index, lose),
            Payload::RecordGaps(record) => restores::record_gaps(self, records, position.index, command, &record.gaps),
            Payload::ConfirmRestore(confirmation) => restores::confirm(records, command, confirmation, self.level),
            Payload::SetOperators(set) => {
                let next = operators::set(records, &self.roster, &self.operators, command, set)?;
                self.operators = Arc::new(next);
                Ok(Success {
                    effects: vec![Effect::Operators, Effect::Principals],
                    ..Success::default()
                })
            }
            Payload::Register(register) => {
                identity::register(records, self.rules(), register, position.now_ms).map(|()| principals_changed())
            }
            Payload::Invite(invite) => {
                identity::invite(records, self.rules(), invite, position.now_ms).map(|()| principals_changed())
            }
            Payload::Join(join) => identity::join(records, author, join).map(|()| principals_changed()),
            Payload::Remove(remove) => identity::remove(records, remove).map(|()| principals_changed()),
            Payload::BlockIds(block) => revoked_ids::block(records, block).map(|()| principals_changed()),
            Payload::Rekey(rekey) => identity::rekey(records, rekey, self.level).map(|()| principals_changed()),
            Payload::Suspend(suspend) => identity::suspend(records, suspend).map(|()| principals_changed()),
            Payload::Change(change) => {
                identity::change(records, change, position.now_ms).map(|()| principals_changed())
            }
            Payload::Limit(limit) => suspensions::add(records, limit, position.now_ms).map(|()| principals_changed()),
            Payload::SuspendByPolicy(suspension) => {
                crate::policy_suspensions::apply(records, &self.policies, author, suspension, position.now_ms)
                    .map(|()| principals_changed())
            }
            Payload::Approve(approval) => approvals::apply(records, &self.policies, author, approval, position.now_ms)
                .map(|()| approval_settled(approval)),
            Payload::SetIssuer(set) => issuers::set_issuer(records, set).map(issuers_changed),
            Payload::RemoveIssuer(remove) => issuers::remove(records, remove).map(issuers_changed),
            Payload::DealSigningKey(deal) => signing_keys::deal(self, records, position, (command, author), deal),
            Payload::SetSigningKeys(set) => signing_keys::set(records, position.now_ms, set),
            Payload::SetAudience(set) => audiences::set(records, position.index, set),
            Payload::DealCaKey(deal) => ca_keys::deal(self, records, position, (command, author), deal),
            Payload::SetCaKeys(set) => ca_keys::set(records, position.now_ms, set),
            Payload::Certify(certify) => certificates::record(records, position.now_ms, (command, author), certify),
            Payload::RevokeCertificate(revoke) => certificates::revoke(records, position.now_ms, author, revoke),
        }
    }
}

fn principals_changed() -> Success {
    Success {
        effects: vec![Effect::Principals],
        ..Success::default()
    }
}

fn approval_settled(approval: &v1::ApproveAccess) -> Success {
    let effect = Effect::Settled {
        holder: approval.holder.clone(),
        what: approval.what.clone(),
        refused: approval.refused,
    };
    let effect = (approval.until_ms != 0).then_some(effect);
    Success {
        effects: effect.into_iter().chain([Effect::Principals]).collect(),
        ..Success::default()
    }
}

fn issuers_changed(revision: u64) -> Success {
    Success {
        version: revision,
        effects: vec![Effect::Issuers],
        ..Success::default()
    }
}

/// Returns the outcome of a command whose nonce was used before. A retry with the same `body_hash` gets the recorded
/// outcome. A different command is rejected, and nothing changes.
fn repeated_outcome(recorded: &Done, body_hash: &Hash) -> Result<v1::Outcome, Fault> {
    let body_differs = recorded.body_hash != body_hash.as_slice();
    #[cfg(feature = "sabotage")]
    let body_differs = body_differs && !symbolon_sabotage::Bug::RetryWithOtherBytes.on();
    if body_differs {
        return Ok(Refusal::new(Code::NonceReused, "this nonce was used for another command").outcome());
    }
    let outcome = v1::Outcome::decode(recorded.outcome.clone()).map_err(|_| Fault::Corrupt {
        kind: keys::COMMAND_OUTCOME,
    })?;
    Ok(v1::Outcome {
        index: recorded.index,
        repeated: true,
        ..outcome
    })
}
