//! Entries that a node adds to its audit log after the event: changes to secrets and changes by operators, once they
//! are applied, and the unsealing of the node, because a sealed node has no audit log open.

use crate::audit::Urgency;
use crate::member::Member;
use bytes::Bytes;
use std::sync::Arc;
use std::time::{Duration, UNIX_EPOCH};
use symbolon_crypto::Hash;
use symbolon_policy::PolicySet;
use symbolon_state::rosters::Successor;
use symbolon_state::{Fault, View, issuers, query};
use symbolon_wire::command::ParsedCommand;
use symbolon_wire::operators::Operators;
use symbolon_wire::rights::SIGNED_BY;
use symbolon_wire::roster::Operator;
use symbolon_wire::v1::{self, command_body::Payload};
use symbolon_wire::{audit, ids::PrincipalId};
use tokio::sync::mpsc;

/// The maximum size of one text field in an audit entry.
const TEXT_BYTES_MAX: usize = 1024;
/// The maximum size of all signers' names in an audit entry.
const SIGNERS_BYTES_MAX: usize = 3 * 1024;

/// Pause before an entry that the audit log refused is tried again.
const RETRY_DELAY: Duration = Duration::from_secs(1);

/// The maximum number of entries that share one sync.
const BATCH_MAX: usize = 1_024;
/// Pause after a batch that was not full, so that a stream of writes causes few appends.
const BATCH_PAUSE: Duration = Duration::from_millis(30);
/// Random bytes in each entry, which keep others from guessing it from its hash.
const SALT_BYTES: usize = 16;

/// The queue of entries that wait to be written to the audit log. A member that stops leaves it to the next member of
/// the same boot.
#[derive(Clone)]
pub struct PendingAuditEntries(Arc<tokio::sync::Mutex<Queue>>);

struct Queue {
    receiver: mpsc::UnboundedReceiver<v1::AuditLeaf>,
    /// The entries that are being written.
    batch: Vec<v1::AuditLeaf>,
}

impl PendingAuditEntries {
    /// Creates a queue that takes its entries from `receiver`.
    #[must_use]
    pub fn new(receiver: mpsc::UnboundedReceiver<v1::AuditLeaf>) -> Self {
        Self(Arc::new(tokio::sync::Mutex::new(Queue {
            receiver,
            batch: Vec::new(),
        })))
    }
}

/// Writes the queued entries to the audit log, for as long as the node runs.
pub(crate) async fn work(member: Arc<Member>, PendingAuditEntries(queue): PendingAuditEntries) {
    let mut queue = queue.lock_owned().await;
    let Queue { receiver, batch } = &mut *queue;
    while !batch.is_empty() || receiver.recv_many(batch, BATCH_MAX).await > 0 {
        // Approvers and `notify` are not interested in plain writes.
        let is_notable = |entry: &v1::AuditLeaf| entry.version == 0 || !entry.policies.is_empty();
        let has_notable = batch.iter().any(is_notable);
        let was_full = batch.len() == BATCH_MAX;
        // Several plain writes suggest that more will follow, whose sync these entries can share.
        let can_wait = batch.len() > 1 && !has_notable && !was_full;
        record(&member, batch, if can_wait { Urgency::Soon } else { Urgency::Now }).await;
        batch.clear();
        if has_notable {
            member.rights.announce();
        }
        if !was_full {
            tokio::time::sleep(BATCH_PAUSE).await;
        }
    }
}

/// Appends the entries, and tries again until it succeeds. For example, a node whose disk is nearly full still applies
/// changes, and records them once there is room.
async fn record(member: &Member, batch: &[v1::AuditLeaf], urgency: Urgency) {
    let mut is_reported = false;
    while let Err(reason) = append(member, batch, urgency).await {
        if !std::mem::replace(&mut is_reported, true) {
            tracing::error!(reason, "changes wait for the audit log");
        }
        tokio::time::sleep(RETRY_DELAY).await;
    }
}

/// Completes the entries with what only the running node knows, and appends them.
///
/// This reads no records. Entries arrive while their changes are still being applied, and a reader of records would have
/// to wait for that, or fail.
async fn append(member: &Member, batch: &[v1::AuditLeaf], urgency: Urgency) -> Result<(), String> {
    let mut salts = vec![0; batch.len() * SALT_BYTES];
    let filled = member.host.random(&mut salts);
    filled.map_err(|reason| format!("the operating system gives no randomness: {reason}"))?;
    let published = member.shown.load_full();
    let encode = |(entry, salt): (&v1::AuditLeaf, &[u8])| {
        let (log_time_ms, state_index) = match entry.state_index {
            0 => (published.log_time_ms, published.applied),
            index => (entry.log_time_ms, index),
        };
        audit::encode(&v1::AuditLeaf {
            salt: Bytes::copy_from_slice(salt),
            node: member.node.into(),
            boot_counter: member.boot.signer.boot_counter,
            log_time_ms,
            state_index,
            ..entry.clone()
        })
    };
    let leaves: Vec<Bytes> = batch.iter().zip(salts.chunks(SALT_BYTES)).map(encode).collect();
    let appended = member.audit.append_leaves(&leaves, urgency).await;
    appended.map(|_| ()).map_err(|failed| failed.reason)
}

/// The log index and the times at which a change was applied.
#[derive(Clone, Copy)]
pub(crate) struct ChangeStamp {
    pub(crate) index: u64,
    pub(crate) log_time_ms: u64,
    /// The time on this node's wall clock.
    pub(crate) local_time_ms: u64,
}

/// Builds the audit entry for a change that `operators` or an approver signed and the cluster accepted. Returns `None`
/// for commands of other principals.
pub(crate) fn change(
    command: &ParsedCommand,
    (operators, policies): (&Operators, &PolicySet),
    view: &impl View,
    at: ChangeStamp,
) -> Result<Option<v1::AuditLeaf>, Fault> {
    let name = |id: &Bytes| query::principal_name(view, id);
    let (action, resource, purpose) = match &command.payload {
        Payload::Policies(set) => (
            "applyPolicies",
            format!("policies/{}", set.previous + 1),
            crate::policy_changes::describe(policies, &set.sources),
        ),
        Payload::Register(registration) => {
            let groups = registration.groups.join(", ");
            let details = format!(
                "owner {}; groups {groups}; until {}",
                registration.owner,
                date(registration.expires_ms)
            );
            ("registerAgent", registration.name.clone(), details)
        }
        Payload::Invite(invite) => {
            let registration = invite.register.clone().unwrap_or_default();
            let groups = registration.groups.join(", ");
            let until = date(invite.until_ms);
            let expires = date(registration.expires_ms);
            let details = format!(
                "owner {}; groups {groups}; until {expires}; joins until {until}",
                registration.owner
            );
            ("inviteAgent", registration.name, details)
        }
        Payload::Remove(removal) => ("removeAgent", name(&removal.id)?, String::new()),
        Payload::Rekey(rekey) => ("changeAgent", name(&rekey.id)?, "new keys".to_owned()),
        Payload::Suspend(suspension) => ("suspendAgent", name(&suspension.id)?, String::new()),
        Payload::Limit(request) => {
            let limit = request.suspension.clone().unwrap_or_default();
            let until = if limit.until_ms == 0 {
                "it is resumed".to_owned()
            } else {
                date(limit.until_ms)
            };
            (
                "suspendAgent",
                name(&request.id)?,
                format!("from {}, until {until}", limit.scope()),
            )
        }
        Payload::Approve(decision) => return Ok(Some(approval(command, decision, name(&id(command.principal))?, at))),
        Payload::Change(update) => ("changeAgent", name(&update.id)?, describe_changes(update)),
        Payload::SetOperators(set) => {
            let names = set.operators.iter().map(|operator| operator.name.as_str());
            let names = names.collect::<Vec<_>>().join(", ");
            let details = format!("{names}; {} of them sign changes", set.operators_needed);
            ("setOperators", "operators".to_owned(), details)
        }
        Payload::GoOn(go_on) => {
            let lost = format!("without nodes {:?}", go_on.without);
            ("override", "nodes".to_owned(), lost)
        }
        Payload::SetIssuer(set) => {
            let details = format!("{}; jobs are told apart by {}", set.url, set.who.join(", "));
            ("setIssuer", format!("issuers/{}", set.name), details)
        }
        Payload::RemoveIssuer(removal) => {
            let issuer = issuers::issuer(view, &removal.id)?;
            let name = issuer.map(|issuer| issuer.set.name).unwrap_or_default();
            ("removeIssuer", format!("issuers/{name}"), String::new())
        }
        Payload::LoseNode(lose) => ("loseNode", format!("nodes/{}", lose.node), String::new()),
        Payload::Put(_)
        | Payload::Delete(_)
        | Payload::Undelete(_)
        | Payload::Destroy(_)
        | Payload::Metadata(_)
        | Payload::Join(_)
        | Payload::Session(_) => return Ok(None),
    };
    let author = operators.list.iter().find(|operator| operator.id == command.principal);
    let signed = command.signatures.iter().filter_map(|signature| {
        let mut all = operators.list.iter();
        all.find(|operator| operator.key.fingerprint() == signature.key)
    });
    Ok(Some(v1::AuditLeaf {
        principal: id(command.principal),
        resource: sanitize_text(resource),
        purpose: sanitize_text(purpose),
        request_hash: hash(&command.body_hash()),
        ..base_entry(author, action, &Vec::from_iter(signed), at)
    }))
}

/// Builds the audit entry for an approver's decision.
fn approval(command: &ParsedCommand, decision: &v1::ApproveAccess, approver: String, at: ChangeStamp) -> v1::AuditLeaf {
    let action = match (decision.until_ms, decision.refused) {
        (0, _) => "withdraw",
        (_, true) => "refuse",
        (_, false) => "approve",
    };
    let until = if decision.until_ms == 0 {
        String::new()
    } else {
        format!("until {}", date(decision.until_ms))
    };
    let parts = [
        sanitize_text(v1::Approved::in_words(&decision.what)),
        until,
        decision.reason.clone(),
    ];
    v1::AuditLeaf {
        principal: id(command.principal),
        client_key: command
            .signatures
            .first()
            .map(|signature| hash(&signature.key))
            .unwrap_or_default(),
        policies: vec![format!("{SIGNED_BY}{approver}")],
        principal_name: approver,
        resource: decision.holder_name.clone(),
        purpose: parts
            .into_iter()
            .filter(|part| !part.is_empty())
            .collect::<Vec<_>>()
            .join("; "),
        request_hash: hash(&command.body_hash()),
        ..base_entry(None, action, &[], at)
    }
}

/// Builds the audit entry for the next roster, which `operators` signed.
pub(crate) fn next_roster(next: &Successor, operators: &Operators, at: ChangeStamp) -> v1::AuditLeaf {
    let signatures = next.step.roster.iter().flat_map(|roster| &roster.operators);
    let signed = signatures.filter_map(|signature| {
        let mut all = operators.list.iter();
        all.find(|operator| operator.id.bytes().as_slice() == signature.operator)
    });
    let signed = Vec::from_iter(signed);
    let nodes: Vec<String> = next.roster.indices().iter().map(u16::to_string).collect();
    let first = signed.first().copied();
    v1::AuditLeaf {
        principal: first.map(|first| id(first.id)).unwrap_or_default(),
        resource: format!("rosters/{}", next.roster.version),
        purpose: format!("nodes {}", nodes.join(", ")),
        request_hash: hash(&next.roster.hash),
        ..base_entry(first, "changeNodes", &signed, at)
    }
}

/// Builds an audit entry with the fields that all of these entries share.
fn base_entry(author: Option<&Operator>, action: &str, signed: &[&Operator], at: ChangeStamp) -> v1::AuditLeaf {
    v1::AuditLeaf {
        local_time_ms: at.local_time_ms,
        log_time_ms: at.log_time_ms,
        principal_name: author.map_or_else(String::new, |author| author.name.clone()),
        client_key: author.map_or_else(Bytes::new, |author| hash(&author.key.fingerprint())),
        action: action.to_owned(),
        allowed: true,
        outcome: "allowed".to_owned(),
        policies: signer_names(signed),
        state_index: at.index,
        ..v1::AuditLeaf::default()
    }
}

fn describe_changes(update: &v1::ChangePrincipal) -> String {
    let text = |what, text: &String| (!text.is_empty()).then(|| format!("{what} {text}"));
    let changed = [
        update.resume.then(|| "resumed".to_owned()),
        update
            .groups
            .as_ref()
            .map(|groups| format!("groups {}", groups.names.join(", "))),
        (update.expires_ms != 0).then(|| format!("until {}", date(update.expires_ms))),
        text("owner", &update.owner),
        text("purpose", &update.purpose),
        (!update.keys.is_empty()).then(|| "new keys".to_owned()),
    ];
    changed.into_iter().flatten().collect::<Vec<_>>().join("; ")
}

/// Returns the names of the signers, as many as fit in an entry.
fn signer_names(signed: &[&Operator]) -> Vec<String> {
    let mut bytes = 0;
    let mut signer_names: Vec<String> = signed
        .iter()
        .map(|signer| format!("{SIGNED_BY}{}", signer.name))
        .collect();
    let count = signer_names.len();
    signer_names.retain(|signer| {
        bytes += signer.len();
        bytes <= SIGNERS_BYTES_MAX
    });
    if signer_names.len() < count {
        signer_names.push(format!("and by {} more", count - signer_names.len()));
    }
    signer_names
}

fn date(ms: u64) -> String {
    // RFC 3339 has no form for years after 9999.
    let seconds = (ms / 1000).min(253_402_300_799);
    humantime::format_rfc3339_seconds(UNIX_EPOCH + Duration::from_secs(seconds)).to_string()
}

/// Removes control characters, and truncates the text to [`TEXT_BYTES_MAX`].
fn sanitize_text(mut text: String) -> String {
    text.retain(|letter| !letter.is_control());
    if text.len() > TEXT_BYTES_MAX {
        text.truncate(text.floor_char_boundary(TEXT_BYTES_MAX));
        text.push('…');
    }
    text
}

fn hash(hash: &Hash) -> Bytes {
    Bytes::copy_from_slice(hash)
}

fn id(id: PrincipalId) -> Bytes {
    Bytes::copy_from_slice(id.bytes())
}
