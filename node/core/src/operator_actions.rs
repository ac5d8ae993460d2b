//! Entries that a node adds to its audit log afterwards: changes of secrets and operators' changes, once they are applied,
//! and the unsealing of the node. A sealed node has no audit log open.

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

/// Bytes of one text, and of all signers' names, in an entry.
const TEXT_BYTES_MAX: usize = 1024;
const SIGNERS_BYTES_MAX: usize = 3 * 1024;

/// Pause before an entry that the audit log refused is tried again.
const AGAIN: Duration = Duration::from_secs(1);

/// Most entries that share one sync.
const BATCH_MAX: usize = 1_024;
/// Pause after a batch that was not full, so that a stream of writes causes few appends.
const BATCH_PAUSE: Duration = Duration::from_millis(30);
/// Random bytes in each entry, which keep others from guessing it from its hash.
const SALT_BYTES: usize = 16;

/// Actions that wait for the audit log. A member that ends leaves them to the next one of its boot.
#[derive(Clone)]
pub struct Deeds(Arc<tokio::sync::Mutex<Queue>>);

struct Queue {
    came: mpsc::UnboundedReceiver<v1::AuditLeaf>,
    /// Those that are being written.
    batch: Vec<v1::AuditLeaf>,
}

impl Deeds {
    /// Those that come this way.
    #[must_use]
    pub fn new(came: mpsc::UnboundedReceiver<v1::AuditLeaf>) -> Self {
        Self(Arc::new(tokio::sync::Mutex::new(Queue {
            came,
            batch: Vec::new(),
        })))
    }
}

/// Records each action, as long as the node runs.
pub(crate) async fn work(member: Arc<Member>, Deeds(deeds): Deeds) {
    let mut deeds = deeds.lock_owned().await;
    let Queue { came, batch } = &mut *deeds;
    while !batch.is_empty() || came.recv_many(batch, BATCH_MAX).await > 0 {
        // Plain writes are no news for approvers and `notify`.
        let is_news = |deed: &v1::AuditLeaf| deed.version == 0 || !deed.policies.is_empty();
        let (has_news, was_full) = (batch.iter().any(is_news), batch.len() == BATCH_MAX);
        // Several plain writes suggest that more will follow, whose sync these entries can share.
        let can_wait = batch.len() > 1 && !has_news && !was_full;
        record(&member, batch, if can_wait { Urgency::Soon } else { Urgency::Now }).await;
        batch.clear();
        if has_news {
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
        tokio::time::sleep(AGAIN).await;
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

/// Log index and log time of a change.
#[derive(Clone, Copy)]
pub(crate) struct At {
    pub(crate) index: u64,
    pub(crate) log_time_ms: u64,
    /// This node's clock.
    pub(crate) local_time_ms: u64,
}

/// The entry for a change that `operators` or an approver signed and the cluster accepted; `None` for commands of other principals.
pub(crate) fn change(
    command: &ParsedCommand,
    (operators, policies): (&Operators, &PolicySet),
    view: &impl View,
    at: At,
) -> Result<Option<v1::AuditLeaf>, Fault> {
    let name = |id: &Bytes| query::principal_name(view, id);
    let (action, resource, purpose) = match &command.payload {
        Payload::Policies(set) => (
            "applyPolicies",
            format!("policies/{}", set.previous + 1),
            crate::policy_changes::describe(policies, &set.sources),
        ),
        Payload::Register(one) => {
            let groups = one.groups.join(", ");
            let what = format!("owner {}; groups {groups}; until {}", one.owner, date(one.expires_ms));
            ("registerAgent", one.name.clone(), what)
        }
        Payload::Invite(invite) => {
            let one = invite.register.clone().unwrap_or_default();
            let groups = one.groups.join(", ");
            let (until, expires) = (date(invite.until_ms), date(one.expires_ms));
            let what = format!(
                "owner {}; groups {groups}; until {expires}; joins until {until}",
                one.owner
            );
            ("inviteAgent", one.name, what)
        }
        Payload::Remove(one) => ("removeAgent", name(&one.id)?, String::new()),
        Payload::Rekey(one) => ("changeAgent", name(&one.id)?, "new keys".to_owned()),
        Payload::Suspend(one) => ("suspendAgent", name(&one.id)?, String::new()),
        Payload::Limit(one) => {
            let limit = one.suspension.clone().unwrap_or_default();
            let until = if limit.until_ms == 0 {
                "it is resumed".to_owned()
            } else {
                date(limit.until_ms)
            };
            (
                "suspendAgent",
                name(&one.id)?,
                format!("from {}, until {until}", limit.scope()),
            )
        }
        Payload::Approve(said) => return Ok(Some(approval(command, said, name(&id(command.principal))?, at))),
        Payload::Change(one) => ("changeAgent", name(&one.id)?, changes(one)),
        Payload::SetOperators(set) => {
            let names = set.operators.iter().map(|operator| operator.name.as_str());
            let names = names.collect::<Vec<_>>().join(", ");
            let what = format!("{names}; {} of them sign changes", set.operators_needed);
            ("setOperators", "operators".to_owned(), what)
        }
        Payload::GoOn(go_on) => {
            let lost = format!("without nodes {:?}", go_on.without);
            ("override", "nodes".to_owned(), lost)
        }
        Payload::SetIssuer(set) => {
            let who = format!("{}; jobs are told apart by {}", set.url, set.who.join(", "));
            ("setIssuer", format!("issuers/{}", set.name), who)
        }
        Payload::RemoveIssuer(one) => {
            let issuer = issuers::issuer(view, &one.id)?;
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
    let author = operators.list.iter().find(|one| one.id == command.principal);
    let signed = command.signatures.iter().filter_map(|signature| {
        let mut all = operators.list.iter();
        all.find(|operator| operator.key.fingerprint() == signature.key)
    });
    Ok(Some(v1::AuditLeaf {
        principal: id(command.principal),
        resource: cut(resource),
        purpose: cut(purpose),
        request_hash: hash(&command.body_hash()),
        ..by(author, action, &Vec::from_iter(signed), at)
    }))
}

/// The entry for what an approver has said.
fn approval(command: &ParsedCommand, said: &v1::ApproveAccess, approver: String, at: At) -> v1::AuditLeaf {
    let action = match (said.until_ms, said.refused) {
        (0, _) => "withdraw",
        (_, true) => "refuse",
        (_, false) => "approve",
    };
    let until = if said.until_ms == 0 {
        String::new()
    } else {
        format!("until {}", date(said.until_ms))
    };
    let parts = [cut(v1::Approved::in_words(&said.what)), until, said.reason.clone()];
    v1::AuditLeaf {
        principal: id(command.principal),
        client_key: command
            .signatures
            .first()
            .map(|signature| hash(&signature.key))
            .unwrap_or_default(),
        policies: vec![format!("{SIGNED_BY}{approver}")],
        principal_name: approver,
        resource: said.holder_name.clone(),
        purpose: Vec::from_iter(parts.into_iter().filter(|part| !part.is_empty())).join("; "),
        request_hash: hash(&command.body_hash()),
        ..by(None, action, &[], at)
    }
}

/// The entry for the next roster, which `operators` signed.
pub(crate) fn next_roster(next: &Successor, operators: &Operators, at: At) -> v1::AuditLeaf {
    let signatures = next.step.roster.iter().flat_map(|roster| &roster.operators);
    let signed = signatures.filter_map(|by| {
        let mut all = operators.list.iter();
        all.find(|operator| operator.id.bytes().as_slice() == by.operator)
    });
    let signed = Vec::from_iter(signed);
    let nodes: Vec<String> = next.roster.indices().iter().map(u16::to_string).collect();
    let first = signed.first().copied();
    v1::AuditLeaf {
        principal: first.map(|first| id(first.id)).unwrap_or_default(),
        resource: format!("rosters/{}", next.roster.version),
        purpose: format!("nodes {}", nodes.join(", ")),
        request_hash: hash(&next.roster.hash),
        ..by(first, "changeNodes", &signed, at)
    }
}

/// What all entries have.
fn by(author: Option<&Operator>, action: &str, signed: &[&Operator], at: At) -> v1::AuditLeaf {
    v1::AuditLeaf {
        local_time_ms: at.local_time_ms,
        log_time_ms: at.log_time_ms,
        principal_name: author.map_or_else(String::new, |author| author.name.clone()),
        client_key: author.map_or_else(Bytes::new, |author| hash(&author.key.fingerprint())),
        action: action.to_owned(),
        allowed: true,
        outcome: "allowed".to_owned(),
        policies: signers(signed),
        state_index: at.index,
        ..v1::AuditLeaf::default()
    }
}

fn changes(one: &v1::ChangePrincipal) -> String {
    let text = |what, text: &String| (!text.is_empty()).then(|| format!("{what} {text}"));
    let changed = [
        one.resume.then(|| "resumed".to_owned()),
        one.groups
            .as_ref()
            .map(|groups| format!("groups {}", groups.names.join(", "))),
        (one.expires_ms != 0).then(|| format!("until {}", date(one.expires_ms))),
        text("owner", &one.owner),
        text("purpose", &one.purpose),
        (!one.keys.is_empty()).then(|| "new keys".to_owned()),
    ];
    changed.into_iter().flatten().collect::<Vec<_>>().join("; ")
}

/// The names of its signers, as many as fit.
fn signers(signed: &[&Operator]) -> Vec<String> {
    let mut bytes = 0;
    let mut signers: Vec<String> = signed
        .iter()
        .map(|signer| format!("{SIGNED_BY}{}", signer.name))
        .collect();
    let count = signers.len();
    signers.retain(|signer| {
        bytes += signer.len();
        bytes <= SIGNERS_BYTES_MAX
    });
    if signers.len() < count {
        signers.push(format!("and by {} more", count - signers.len()));
    }
    signers
}

fn date(ms: u64) -> String {
    // RFC 3339 has no form for years after 9999.
    let seconds = (ms / 1000).min(253_402_300_799);
    humantime::format_rfc3339_seconds(UNIX_EPOCH + Duration::from_secs(seconds)).to_string()
}

fn cut(mut text: String) -> String {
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
