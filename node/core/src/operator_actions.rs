//! Entries that a node adds to its audit log after the event: changes to secrets and changes by operators, once they
//! are applied, and the unsealing of the node, because a sealed node has no audit log open.

use crate::audit::Urgency;
use crate::audit_outbox;
use crate::member::Member;
use bytes::Bytes;
use std::sync::Arc;
use std::time::{Duration, UNIX_EPOCH};
use symbolon_crypto::Hash;
use symbolon_policy::PolicySet;
use symbolon_state::rosters::Successor;
use symbolon_state::{Fault, View, issuers, levels, query};
use symbolon_store::{Store, StoreFault};
use symbolon_wire::audit_gaps::RECORD_GAP_ACTION;
use symbolon_wire::certificates::CERTS_FOLDER;
use symbolon_wire::command::ParsedCommand;
use symbolon_wire::jwt;
use symbolon_wire::operators::Operators;
use symbolon_wire::rights::{AUTOMATIC_SUSPENSION, SIGNED_BY};
use symbolon_wire::roster::Operator;
use symbolon_wire::signing::{TOKENS_FOLDER, token_path};
use symbolon_wire::v1::{self, command_body::Payload};
use symbolon_wire::{audit, ids::PrincipalId};
use tokio::sync::mpsc;

/// The maximum size of one text field in an audit entry.
const TEXT_BYTES_MAX: usize = 1024;
/// The maximum total size of the operator names that one audit entry lists as the signers of a change.
const SIGNERS_BYTES_MAX: usize = 3 * 1024;

/// The delay before retrying an append that the audit log rejected.
const RETRY_DELAY: Duration = Duration::from_secs(1);

/// The maximum number of audit entries that share one disk sync.
const BATCH_MAX: usize = 1_024;
/// The pause after appending a batch of audit entries that was not full. It lets entries accumulate, so that a stream
/// of writes causes few appends to the audit log.
const BATCH_PAUSE: Duration = Duration::from_millis(30);
/// The number of random bytes in each audit entry. They keep others from guessing the entry from its hash.
const SALT_BYTES: usize = 16;

/// The queue of entries about operators' actions that wait to be written to the audit log. When the process restarts
/// its `Member` for a new roster, the new one takes the queue over.
#[derive(Clone)]
pub struct PendingAuditEntries(Arc<tokio::sync::Mutex<Queue>>);

struct Queue {
    receiver: mpsc::UnboundedReceiver<v1::AuditLeaf>,
    /// The audit entries that were taken from the queue and are being written to the audit log.
    batch: Vec<v1::AuditLeaf>,
    /// Whether the audit log has rejected `batch`. Otherwise it has received it, even if nobody waits for the sync.
    is_batch_rejected: bool,
    /// Whether the entries that an earlier process has left were queued.
    is_recovered: bool,
}

impl PendingAuditEntries {
    /// Creates a queue that takes its entries from `receiver`.
    #[must_use]
    pub fn new(receiver: mpsc::UnboundedReceiver<v1::AuditLeaf>) -> Self {
        Self(Arc::new(tokio::sync::Mutex::new(Queue {
            receiver,
            batch: Vec::new(),
            is_batch_rejected: false,
            is_recovered: false,
        })))
    }

    /// Queues the entries that an earlier process has left, through `sender`. Call this before any change is applied.
    pub(crate) fn recover(
        &self,
        store: &Store,
        sender: &mpsc::UnboundedSender<v1::AuditLeaf>,
    ) -> Result<(), StoreFault> {
        // Only an earlier member of this process can hold the lock, and that one has done this.
        if let Ok(mut queue) = self.0.try_lock()
            && !queue.is_recovered
        {
            for entry in audit_outbox::recover(&store.local(), store.reader().applied_index()?)? {
                // The queue holds the receiver.
                let _ = sender.send(entry);
            }
            queue.is_recovered = true;
        }
        Ok(())
    }

    /// Writes the entries that [`work`] had not written when it was stopped, and syncs the audit log.
    pub(crate) async fn flush(&self, member: &Member) -> Result<(), String> {
        let mut queue = self.0.lock().await;
        let sync = async || member.audit.sync().await.map_err(|fault| fault.to_string());
        // A full disk may reject the remaining entries. And after a failed write, which may have stored the batch, this fails.
        sync().await?;
        let mut entries = std::mem::take(&mut queue.batch);
        entries.retain(|_| queue.is_batch_rejected);
        entries.extend(std::iter::from_fn(|| queue.receiver.try_recv().ok()));
        for batch in entries.chunks(BATCH_MAX) {
            append(member, batch, Urgency::Now).await?;
        }
        sync().await?;
        audit_outbox::remove(&member.local, 0, u64::MAX).map_err(|fault| fault.to_string())
    }
}

/// Writes queued audit entries to the audit log, for as long as the node runs. They record events that have already
/// happened: changes to secrets, changes by operators, and the unsealing of the node.
pub(crate) async fn work(member: Arc<Member>, PendingAuditEntries(queue): PendingAuditEntries) {
    let mut queue = queue.lock_owned().await;
    let Queue {
        receiver,
        batch,
        is_batch_rejected,
        ..
    } = &mut *queue;
    let mut removed_index = 0;
    while !batch.is_empty() || receiver.recv_many(batch, BATCH_MAX).await > 0 {
        // Approvers and `notify` are not interested in plain writes.
        let is_notable = |entry: &v1::AuditLeaf| entry.version == 0 || !entry.policies.is_empty();
        let has_notable = batch.iter().any(is_notable);
        let was_full = batch.len() == BATCH_MAX;
        // Several plain writes suggest that more will follow, whose sync these entries can share.
        let can_wait = batch.len() > 1 && !has_notable && !was_full;
        let urgency = if can_wait { Urgency::Soon } else { Urgency::Now };
        append_with_retry(&member, batch, urgency, is_batch_rejected).await;
        let logged_index = batch
            .drain(..)
            .map(|entry| entry.state_index)
            .fold(removed_index, u64::max);
        match audit_outbox::remove(&member.local, removed_index, logged_index) {
            Ok(()) => removed_index = logged_index,
            Err(fault) => tracing::warn!(%fault, "a restart may log the last changes a second time"),
        }
        if has_notable {
            member.permission_events.notify_audit_event();
        }
        if !was_full {
            tokio::time::sleep(BATCH_PAUSE).await;
        }
    }
}

/// Returns the entry that says that this log lacks the changes from `first_index` on, because a snapshot had their result.
pub(crate) fn snapshot_entry(first_index: u64, stamp: ChangeStamp) -> v1::AuditLeaf {
    v1::AuditLeaf {
        state_index: stamp.index,
        log_time_ms: stamp.log_time_ms,
        local_time_ms: stamp.local_time_ms,
        action: "installSnapshot".to_owned(),
        purpose: format!("log entries {first_index} to {}", stamp.index),
        allowed: true,
        outcome: "allowed".to_owned(),
        ..v1::AuditLeaf::default()
    }
}

/// Appends the entries in `batch` to this node's audit log, and retries until that succeeds.
async fn append_with_retry(member: &Member, batch: &[v1::AuditLeaf], urgency: Urgency, is_rejected: &mut bool) {
    let mut is_reported = false;
    *is_rejected = false;
    while let Err(reason) = append(member, batch, urgency).await {
        if !std::mem::replace(&mut is_reported, true) {
            tracing::error!(reason, "changes are waiting for the audit log");
        }
        *is_rejected = true;
        tokio::time::sleep(RETRY_DELAY).await;
        *is_rejected = false;
    }
}

/// Adds the salt, node, boot counter and log position to the audit entries in `batch`, and appends them to the audit
/// log.
///
/// This does not read the replicated state. Entries arrive while their changes are still being applied, so a read would
/// have to wait or fail.
async fn append(member: &Member, batch: &[v1::AuditLeaf], urgency: Urgency) -> Result<(), String> {
    let mut salts = vec![0; batch.len() * SALT_BYTES];
    let result = member.host.random(&mut salts);
    result.map_err(|reason| format!("the operating system gives no randomness: {reason}"))?;
    let published = member.published.load_full();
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
    // A node whose disk is nearly full still applies changes, and a restart must not lose their entries.
    let appended = member
        .audit
        .append_leaves(&leaves, urgency, symbolon_consensus::WriteKind::Replicated)
        .await;
    appended.map(|_| ()).map_err(|failure| failure.reason)
}

/// When a change was applied: its index in the replicated log, the log time, and the time on this node's clock.
#[derive(Clone, Copy)]
pub(crate) struct ChangeStamp {
    pub(crate) index: u64,
    pub(crate) log_time_ms: u64,
    /// The time on this node's wall clock, or on the logged clocks while it catches up.
    pub(crate) local_time_ms: u64,
}

/// Builds the audit entry for a change that the cluster accepted: one by `operators`, an approval, a suspension by
/// policy, a join, or the revocation of a certificate. Returns `None` for other commands.
pub(crate) fn change_entry(
    command: &ParsedCommand,
    (operators, policies): (&Operators, &PolicySet),
    view: &impl View,
    stamp: ChangeStamp,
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
                format_timestamp(registration.expires_ms)
            );
            ("registerAgent", registration.name.clone(), details)
        }
        Payload::Invite(invite) => {
            let registration = invite.register.clone().unwrap_or_default();
            let groups = registration.groups.join(", ");
            let until = format_timestamp(invite.until_ms);
            let expires = format_timestamp(registration.expires_ms);
            let details = format!(
                "owner {}; groups {groups}; until {expires}; joins until {until}",
                registration.owner
            );
            ("inviteAgent", registration.name, details)
        }
        Payload::Join(join) => {
            let agent = name(&id(command.principal))?;
            let key_hash = hex::encode(symbolon_crypto::enc::sha256(&join.key));
            return Ok(
                (query::feature_level(view)? >= levels::DETAILED_AUDIT).then(|| v1::AuditLeaf {
                    resource: agent.clone(),
                    purpose: format!("id {}; key {key_hash}", hex::encode(command.principal.bytes())),
                    ..single_signer_entry(command, "joinAgent", agent, stamp)
                }),
            );
        }
        Payload::Remove(removal) => ("removeAgent", name(&removal.id)?, String::new()),
        Payload::Rekey(rekey) => ("changeAgent", name(&rekey.id)?, "new keys".to_owned()),
        Payload::Suspend(suspension) => ("suspendAgent", name(&suspension.id)?, String::new()),
        Payload::Limit(request) => {
            let limit = request.suspension.clone().unwrap_or_default();
            let until = if limit.until_ms == 0 {
                "it is resumed".to_owned()
            } else {
                format_timestamp(limit.until_ms)
            };
            (
                "suspendAgent",
                name(&request.id)?,
                // A folder of that name must not be read as a full suspension.
                format!(
                    "from {}{}, until {until}",
                    limit.scope(),
                    if limit.path == "everything" { "/" } else { "" }
                ),
            )
        }
        Payload::SuspendByPolicy(suspension) => {
            let until = format_timestamp(
                stamp
                    .log_time_ms
                    .saturating_add(suspension.minutes.saturating_mul(60_000)),
            );
            let details = format!(
                "from everything, until {until}; {AUTOMATIC_SUSPENSION}; {}",
                suspension.reason
            );
            return Ok(Some(v1::AuditLeaf {
                resource: suspension.holder.clone(),
                purpose: details.trim_end_matches("; ").to_owned(),
                ..single_signer_entry(command, "suspendAgent", name(&id(command.principal))?, stamp)
            }));
        }
        Payload::Approve(decision) => {
            return Ok(Some(approval_entry(
                command,
                decision,
                name(&id(command.principal))?,
                stamp,
            )));
        }
        Payload::Change(update) => ("changeAgent", name(&update.id)?, describe_changes(update)),
        Payload::SetOperators(set) => {
            let names = set.operators.iter().map(|operator| operator.name.as_str());
            let names = names.collect::<Vec<_>>().join(", ");
            let details = format!("{names}; {} of them sign changes", set.operators_needed);
            ("setOperators", "operators".to_owned(), details)
        }
        Payload::GoOn(go_on) => {
            let details = format!("without nodes {:?}", go_on.without);
            ("override", "nodes".to_owned(), details)
        }
        Payload::SetIssuer(set) => {
            let details = format!("{}; jobs are told apart by {}", set.url, set.who.join(", "));
            ("setIssuer", format!("issuers/{}", set.name), details)
        }
        Payload::RemoveIssuer(removal) => {
            let issuer = issuers::issuer(view, &removal.id)?;
            let name = issuer.map(|issuer| issuer.config.name).unwrap_or_default();
            ("removeIssuer", format!("issuers/{name}"), String::new())
        }
        Payload::DealSigningKey(deal) => {
            let details = format!("key {}", jwt::format_key_id(&jwt::key_id(&deal.modulus)));
            ("dealSigningKey", TOKENS_FOLDER.to_owned(), details)
        }
        Payload::SetSigningKeys(set) => ("setSigningKeys", TOKENS_FOLDER.to_owned(), set.describe()),
        Payload::SetAudience(set) => {
            let audience = set.audience.clone().unwrap_or_default();
            match set.remove {
                true => ("removeAudience", token_path(&audience.name), String::new()),
                false => ("setAudience", token_path(&audience.name), audience.describe()),
            }
        }
        Payload::DealCaKey(deal) => ("dealCaKey", CERTS_FOLDER.to_owned(), deal.describe()),
        Payload::SetCaKeys(set) => ("setCaKeys", CERTS_FOLDER.to_owned(), set.describe()),
        Payload::RevokeCertificate(revoke) => {
            let details = format!("serial {} of {}", hex::encode(&revoke.serial), name(&revoke.holder)?);
            let mut entry = single_signer_entry(command, "revokeCertificate", name(&id(command.principal))?, stamp);
            entry.resource = CERTS_FOLDER.to_owned();
            entry.purpose = details;
            if entry.principal == revoke.holder {
                // Holders revoke their own certificates routinely, and `notify` reports every signed change.
                entry.policies.clear();
            }
            return Ok(Some(entry));
        }
        Payload::RecordGaps(record) => (
            RECORD_GAP_ACTION,
            "audit".to_owned(),
            v1::AuditGap::to_purpose(&record.gaps),
        ),
        Payload::BlockIds(block) => (
            "blockIds",
            "agents".to_owned(),
            format!("{} ids and keys", block.ids.len()),
        ),
        Payload::ConfirmRestore(confirmation) => {
            let details = format!("restored at {}", format_timestamp(confirmation.restored_ms));
            ("confirmRestore", "nodes".to_owned(), details)
        }
        Payload::LoseNode(lose) => ("loseNode", format!("nodes/{}", lose.node), String::new()),
        Payload::Put(_)
        | Payload::Delete(_)
        | Payload::Undelete(_)
        | Payload::Destroy(_)
        | Payload::Metadata(_)
        | Payload::Certify(_)
        | Payload::Session(_) => return Ok(None),
    };
    Ok(Some(v1::AuditLeaf {
        resource: sanitize_text(resource),
        purpose: sanitize_text(purpose),
        request_hash: hash(&command.body_hash()),
        ..operators_entry(command, operators, action, stamp)
    }))
}

/// Builds the audit entry for a command that some of `operators` have signed.
fn operators_entry(command: &ParsedCommand, operators: &Operators, action: &str, stamp: ChangeStamp) -> v1::AuditLeaf {
    let author = operators.list.iter().find(|operator| operator.id == command.principal);
    let signers = command.signatures.iter().filter_map(|signature| {
        let mut candidates = operators.list.iter();
        candidates.find(|operator| operator.key.fingerprint() == signature.key)
    });
    v1::AuditLeaf {
        principal: id(command.principal),
        ..base_entry(author, action, &Vec::from_iter(signers), stamp)
    }
}

/// Records that `command` has let this node continue without the nodes in `lost`. The replicated log may never get that
/// command, for example because its signers are no longer operators.
pub(crate) async fn record_continuation(member: &Member, command: &ParsedCommand, operators: &Operators, lost: &[u16]) {
    let stamp = ChangeStamp {
        index: 0,
        log_time_ms: 0,
        local_time_ms: member.host.wall_ms(),
    };
    let entry = v1::AuditLeaf {
        resource: format!("nodes/{}", member.node),
        purpose: sanitize_text(format!("without nodes {lost:?}")),
        ..operators_entry(command, operators, "stopWaiting", stamp)
    };
    tracing::warn!(?lost, signers = ?entry.policies, "operators allowed this node to participate without the lost nodes");
    // A full disk must not keep the cluster from recovering.
    if let Err(reason) = append(member, &[entry], Urgency::Now).await {
        tracing::error!(reason, "the audit log did not record that");
    }
}

/// Builds the audit entry for an approver's decision.
fn approval_entry(
    command: &ParsedCommand,
    decision: &v1::ApproveAccess,
    approver: String,
    stamp: ChangeStamp,
) -> v1::AuditLeaf {
    let action = match (decision.until_ms, decision.refused) {
        (0, _) => "withdraw",
        (_, true) => "refuse",
        (_, false) => "approve",
    };
    let until = if decision.until_ms == 0 {
        String::new()
    } else {
        format!("until {}", format_timestamp(decision.until_ms))
    };
    let parts = [
        sanitize_text(v1::Approved::in_words(&decision.what)),
        until,
        decision.reason.clone(),
    ];
    v1::AuditLeaf {
        resource: decision.holder_name.clone(),
        purpose: parts
            .into_iter()
            .filter(|part| !part.is_empty())
            .collect::<Vec<_>>()
            .join("; "),
        ..single_signer_entry(command, action, approver, stamp)
    }
}

/// Builds the audit entry for a command that only its author has signed, who need not be an operator.
fn single_signer_entry(command: &ParsedCommand, action: &str, author: String, stamp: ChangeStamp) -> v1::AuditLeaf {
    v1::AuditLeaf {
        principal: id(command.principal),
        client_key: command
            .signatures
            .first()
            .map(|signature| hash(&signature.key))
            .unwrap_or_default(),
        policies: vec![format!("{SIGNED_BY}{author}")],
        principal_name: author,
        request_hash: hash(&command.body_hash()),
        ..base_entry(None, action, &[], stamp)
    }
}

/// Builds the audit entry which records that `operators` have signed `next`, a proposed new roster.
pub(crate) fn next_roster_entry(next: &Successor, operators: &Operators, stamp: ChangeStamp) -> v1::AuditLeaf {
    let signatures = next.step.roster.iter().flat_map(|roster| &roster.operators);
    let signers = signatures.filter_map(|signature| {
        let mut candidates = operators.list.iter();
        candidates.find(|operator| operator.id.bytes().as_slice() == signature.operator)
    });
    let signers = Vec::from_iter(signers);
    let nodes: Vec<String> = next.roster.indices().iter().map(u16::to_string).collect();
    let first = signers.first().copied();
    v1::AuditLeaf {
        principal: first.map(|first| id(first.id)).unwrap_or_default(),
        resource: format!("rosters/{}", next.roster.version),
        purpose: format!("nodes {}", nodes.join(", ")),
        request_hash: hash(&next.roster.hash),
        ..base_entry(first, "changeNodes", &signers, stamp)
    }
}

/// Builds an audit log entry for a change to the cluster that the operators `signers` have signed. It sets only the
/// fields that all such entries share.
fn base_entry(author: Option<&Operator>, action: &str, signers: &[&Operator], stamp: ChangeStamp) -> v1::AuditLeaf {
    v1::AuditLeaf {
        local_time_ms: stamp.local_time_ms,
        log_time_ms: stamp.log_time_ms,
        principal_name: author.map_or_else(String::new, |author| author.name.clone()),
        client_key: author.map_or_else(Bytes::new, |author| hash(&author.key.fingerprint())),
        action: action.to_owned(),
        allowed: true,
        outcome: "allowed".to_owned(),
        policies: signer_names(signers),
        state_index: stamp.index,
        ..v1::AuditLeaf::default()
    }
}

/// Describes a change of an agent. If that is too long, only the groups are cut off, so that the entry still shows whether
/// the keys were replaced.
fn describe_changes(update: &v1::ChangePrincipal) -> String {
    let text = |label, text: &String| (!text.is_empty()).then(|| format!("{label} {text}"));
    let describe = |groups: Option<&str>, same_keys: Option<&str>| {
        let keys = (!update.keys.is_empty()).then_some("new keys").or(same_keys);
        let changes = [
            update.resume.then(|| "resumed".to_owned()),
            groups.map(|groups| format!("groups {groups}")),
            (update.expires_ms != 0).then(|| format!("until {}", format_timestamp(update.expires_ms))),
            text("owner", &update.owner),
            text("purpose", &update.purpose),
            keys.map(str::to_owned),
        ];
        changes.into_iter().flatten().collect::<Vec<_>>().join("; ")
    };
    let groups = update.groups.as_ref().map(|groups| groups.names.join(", "));
    let imitates_rekey = [&update.owner, &update.purpose]
        .iter()
        .any(|text| text.contains("new keys"));
    let description = describe(groups.as_deref(), imitates_rekey.then_some("same keys"));
    let Some(mut groups) = groups.filter(|_| description.len() > TEXT_BYTES_MAX) else {
        return description;
    };
    let room = TEXT_BYTES_MAX.saturating_sub(describe(Some("…"), Some("same keys")).len());
    groups.truncate(groups.floor_char_boundary(room));
    describe(Some(&(groups + "…")), Some("same keys"))
}

/// Returns the names of the operators who signed a change, as many as fit in one audit entry.
fn signer_names(signers: &[&Operator]) -> Vec<String> {
    let mut bytes = 0;
    let mut signer_names: Vec<String> = signers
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

fn format_timestamp(ms: u64) -> String {
    // RFC 3339 has no form for years after 9999.
    let seconds = (ms / 1000).min(253_402_300_799);
    humantime::format_rfc3339_seconds(UNIX_EPOCH + Duration::from_secs(seconds)).to_string()
}

/// Removes control characters, and truncates the text to [`TEXT_BYTES_MAX`].
fn sanitize_text(mut text: String) -> String {
    text.retain(|character| !character.is_control());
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_purpose_does_not_pass_for_new_keys() {
        let change = v1::ChangePrincipal {
            purpose: "billing; new keys".to_owned(),
            ..v1::ChangePrincipal::default()
        };
        assert_eq!(describe_changes(&change), "purpose billing; new keys; same keys");
    }

    #[test]
    fn many_groups_hide_neither_new_keys_nor_an_expiry() {
        for (keys, last_part) in [
            (vec![Bytes::from_static(b"key")], "new keys"),
            (Vec::new(), "same keys"),
        ] {
            let names = vec!["ä".repeat(30); 32];
            let text = sanitize_text(describe_changes(&v1::ChangePrincipal {
                groups: Some(v1::Groups { names }),
                expires_ms: 9_000,
                purpose: "p".repeat(256),
                keys,
                ..v1::ChangePrincipal::default()
            }));
            assert!(text.contains("…; until 1970") && text.ends_with(last_part), "{text}");
        }
    }
}
