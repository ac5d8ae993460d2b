//! Writes of secrets: `put`, as specified in docs/specs/fragment.md.

use crate::access::{Access, Subject};
use crate::commands::{ApplyError, LogPosition, Refusal, Success};
use crate::keys;
use crate::levels;
use crate::machine::{Effect, Machine};
use crate::metadata;
use crate::names;
use crate::query;
use crate::records::{PendingDealing, SecretRecord, VersionRecord, VersionState};
use crate::sealing_sessions::{encoded_session, epoch_changed, open_session, use_session};
use crate::versions_kept::{destroy_excess, drop_oldest, newest_excess_version};
use crate::view::{Fault, Records, store};
use bytes::Bytes;
use symbolon_crypto::Hash;
use symbolon_crypto::context::ValueContext;
use symbolon_crypto::dealing::{Dealing, Unchecked, parse_sealed};
use symbolon_crypto::limits::SUITE;
use symbolon_policy::Action;
use symbolon_wire::change::ChangeKind;
use symbolon_wire::command::ParsedCommand;
use symbolon_wire::ids::{SecretId, TenantId};
use symbolon_wire::limits::{TTL_MS_MAX, VERSIONS_MAX};
use symbolon_wire::path::Path;
use symbolon_wire::rights::ALERT;
use symbolon_wire::{Code, v1};

/// The hashes that identify a new secret version: one of the parameters to which its fragments are bound, one of its
/// dealing, and one of its record. The node computes them itself, and never takes them from the write command.
pub(crate) struct Digests {
    sctx: Hash,
    dd: Hash,
    record: Hash,
}

/// Applies a command that writes a new version of a secret.
pub(crate) fn put(
    machine: &Machine,
    records: &mut dyn Records,
    position: LogPosition<'_>,
    command: &ParsedCommand,
    author: &Subject,
    put: &v1::PutSecret,
) -> Result<Success, ApplyError> {
    let (path, id) = check_form(machine, author, put)?;
    check_permission(machine, position, author, Action::Write, &path, Some(put.cas))?;
    let mut secret = find_or_create_secret(machine, records, author, &path, id, put)?;
    if secret.cas_required && !put.cas {
        let message = format!("{path} takes only writes that state the version they follow");
        return Err(Refusal::new(Code::CasRequired, message)
            .next(format!("symbolon put {path} --cas {}", secret.latest))
            .into());
    }
    let digests = check_dealing(machine, command, author, put, id)?;
    let initial_metadata = metadata::check_initial(machine, position, author, put)?;
    check_session(machine, records, position, author, put)?;

    if let Some(record) = initial_metadata {
        store(records, keys::metadata(id), &record);
    }
    if secret.latest == 0 {
        names::index_secret(records, author.tenant, &path, id)?;
    }
    secret.latest = put.version;
    secret.visible += 1;
    let mut effects = vec![Effect::Dealt {
        session: encoded_session(records, put)?,
        index: position.index,
        secret: id,
        version: put.version,
    }];
    if secret.oldest == 0 {
        secret.oldest = put.version;
    } else if put.version - secret.oldest >= VERSIONS_MAX {
        effects.extend(drop_oldest(records, position.now_ms, &mut secret, id)?);
    }
    // Only the newest excess version is left: earlier writes, or the change of settings, destroyed the others.
    let newest_excess = newest_excess_version(&secret, machine.level);
    effects.extend(destroy_excess(
        records,
        position.now_ms,
        &mut secret,
        id,
        newest_excess..=newest_excess,
    )?);
    effects.push(change_effect(
        position,
        &path,
        ChangeKind::Put,
        vec![put.version],
        &effects,
    ));
    store(records, keys::secret(author.tenant, id), &secret);
    let record = version_record(position, author, put, command, &digests);
    store_version(records, position, id, &record, put.ttl_ms);
    Ok(Success {
        version: put.version,
        record_hash: Bytes::copy_from_slice(&digests.record),
        effects,
    })
}

/// Returns the effect that reports a change of a secret to the clients that watch it. `effects` are the other effects
/// of the same log entry, which name the versions that it destroyed.
pub(crate) fn change_effect(
    position: LogPosition<'_>,
    path: &Path,
    kind: ChangeKind,
    versions: Vec<u64>,
    effects: &[Effect],
) -> Effect {
    let destroyed = effects.iter().filter_map(|effect| match effect {
        Effect::Destroyed { version, .. } => Some(*version),
        _ => None,
    });
    Effect::Changed(v1::Change {
        log_index: position.index,
        path: path.as_str().to_owned(),
        kind: kind.number(),
        versions,
        destroyed: destroyed.collect(),
    })
}

/// Builds the record of the version that `put` writes.
pub(crate) fn version_record(
    position: LogPosition<'_>,
    author: &Subject,
    put: &v1::PutSecret,
    command: &ParsedCommand,
    digests: &Digests,
) -> VersionRecord {
    VersionRecord {
        suite: put.suite,
        secret: put.secret.clone(),
        version: put.version,
        author: Bytes::copy_from_slice(author.id.bytes()),
        write_nonce: Bytes::copy_from_slice(&command.nonce),
        epoch: put.epoch,
        roster_hash: put.roster_hash.clone(),
        n: put.n,
        t: put.t,
        header: put.header.clone(),
        key_commitment: put.key_commitment.clone(),
        ciphertext: put.ciphertext.clone(),
        commitments: put.commitments.clone(),
        z: put.z.clone(),
        session: put.session.clone(),
        sealed: put.sealed.clone(),
        log_index: position.index,
        chain: Bytes::copy_from_slice(position.chain),
        sctx: Bytes::copy_from_slice(&digests.sctx),
        dd: Bytes::copy_from_slice(&digests.dd),
        record_hash: Bytes::copy_from_slice(&digests.record),
        tenant: put.tenant.clone(),
        seat_secrets: None,
    }
}

/// Stores a new version, and notes that the nodes have yet to confirm their fragments of it. A `ttl_ms` of 0 means that
/// it does not expire.
pub(crate) fn store_version(
    records: &mut dyn Records,
    position: LogPosition<'_>,
    id: SecretId,
    record: &VersionRecord,
    ttl_ms: u64,
) {
    store(records, keys::version(id, record.version), record);
    let state = VersionState {
        created_ms: position.now_ms,
        expires_ms: if ttl_ms == 0 { 0 } else { position.now_ms + ttl_ms },
        author: record.author.clone(),
        ciphertext_bytes: u32::try_from(record.ciphertext.len()).unwrap_or(u32::MAX),
        log_index: position.index,
        ..VersionState::default()
    };
    store(records, keys::version_state(id, record.version), &state);
    let pending = PendingDealing {
        epoch: record.epoch,
        secret: record.secret.clone(),
        version: record.version,
        confirmed: 0,
        session: record.session.clone(),
        chain: record.chain.clone(),
    };
    store(records, keys::pending(position.index), &pending);
}

fn check_form(machine: &Machine, author: &Subject, put: &v1::PutSecret) -> Result<(Path, SecretId), Refusal> {
    check_suite(put)?;
    let path = Path::parse(&put.path).map_err(|error| Refusal::new(Code::BadPath, error.to_string()))?;
    Ok((path, check_parameters(machine, author, put)?))
}

/// Checks that this build knows the write's cipher suite.
pub(crate) fn check_suite(put: &v1::PutSecret) -> Result<(), Refusal> {
    if put.suite != u32::from(SUITE) {
        return Err(Refusal::new(
            Code::UnknownVersion,
            format!("unknown suite {}", put.suite),
        ));
    }
    Ok(())
}

/// Checks the write's secret id, tenant, epoch and time to live. Returns the id.
pub(crate) fn check_parameters(machine: &Machine, author: &Subject, put: &v1::PutSecret) -> Result<SecretId, Refusal> {
    let id = SecretId::parse(&put.secret).map_err(|e| Refusal::new(Code::Malformed, e.to_string()))?;
    check_tenant(author, &put.tenant)?;
    let roster = &machine.roster;
    let is_current_epoch = put.epoch == roster.version
        && put.roster_hash == roster.hash.as_slice()
        && put.n == u32::from(roster.n())
        && put.t == u32::from(roster.threshold);
    if !is_current_epoch {
        return Err(epoch_changed(roster));
    }
    if put.ttl_ms > TTL_MS_MAX {
        return Err(Refusal::new(
            Code::Malformed,
            format!("a time to live is at most {TTL_MS_MAX} ms"),
        ));
    }
    Ok(id)
}

/// Checks that `tenant` is the tenant of the command's author. Any other tenant is rejected as if it did not exist.
pub(crate) fn check_tenant(author: &Subject, tenant: &[u8]) -> Result<(), Refusal> {
    match TenantId::parse(tenant) {
        Ok(tenant) if tenant == author.tenant => Ok(()),
        _ => Err(Refusal::new(Code::NotFound, "no such tenant")),
    }
}

fn decide(
    machine: &Machine,
    position: LogPosition<'_>,
    author: &Subject,
    (action, path): (Action, &str),
    cas: Option<bool>,
) -> symbolon_policy::Decision {
    let access = Access {
        subject: author,
        action,
        path: Some(path),
        folder: false,
        log_time_ms: position.now_ms,
        cas: cas.filter(|_| machine.level >= levels::METADATA),
        local: None,
    };
    match machine.level >= levels::APPROVALS {
        true => access.decide(&machine.policies),
        false => access.decide_with(&machine.policies, None),
    }
}

/// Returns the action, the path and [`Access::cas`] of a command that changes a secret.
fn requested_change(payload: &v1::command_body::Payload) -> Option<(Action, &String, Option<bool>)> {
    use v1::command_body::Payload;
    Some(match payload {
        Payload::Put(put) => (Action::Write, &put.path, Some(put.cas)),
        Payload::Delete(selection) => (Action::Delete, &selection.path, None),
        Payload::Undelete(selection) => (Action::Undelete, &selection.path, None),
        Payload::Destroy(selection) => (Action::Destroy, &selection.path, None),
        Payload::Metadata(change) => (Action::WriteMetadata, &change.path, None),
        _ => return None,
    })
}

/// Returns whether `payload` needs a permission that its author has by log time, but no longer by the clocks. Each of the
/// two times comes with the author as of then, because approvals expire.
pub fn is_allowed_only_by_log_time(
    policies: &symbolon_policy::PolicySet,
    payload: &v1::command_body::Payload,
    [by_log_time, by_clocks]: [(&Subject, u64); 2],
) -> bool {
    let Some((action, path, cas)) = requested_change(payload) else {
        return false;
    };
    let may_destroy = matches!(payload, v1::command_body::Payload::Metadata(change) if change.settings.is_some());
    [action]
        .into_iter()
        .chain(may_destroy.then_some(Action::Destroy))
        .any(|action| {
            let is_allowed = |(subject, log_time_ms)| {
                let access = Access {
                    subject,
                    action,
                    path: Some(path),
                    folder: false,
                    log_time_ms,
                    cas,
                    local: None,
                };
                access.decide(policies).allowed()
            };
            is_allowed(by_log_time) && !is_allowed(by_clocks)
        })
}

/// Returns the audit entry for a command that changes a secret, given the command's outcome `code` and its `effects`.
/// Returns `None` unless the change was applied, or a policy with `@alert` denied it.
pub(crate) fn audit_entry(
    machine: &Machine,
    position: LogPosition<'_>,
    author: &Subject,
    command: &ParsedCommand,
    (code, effects): (u32, &[Effect]),
) -> Option<Effect> {
    let (action, path, cas) = requested_change(&command.payload)?;
    let decide = || decide(machine, position, author, (action, path), cas);
    let decision = machine.policies.has_alerts().then(decide);
    let alerts = decision.iter().flat_map(|decision| decision.alerts().iter().take(4));
    let mut lines: Vec<String> = alerts.map(|text| format!("{ALERT}{text}")).collect();
    if code != 0 && (lines.is_empty() || decision.is_some_and(|decision| decision.allowed())) {
        return None;
    }
    let versions = effects.iter().find_map(|effect| match effect {
        Effect::Changed(change) => Some(change.versions.as_slice()),
        _ => None,
    });
    let versions = versions.unwrap_or_default();
    let version = versions.iter().copied().max().unwrap_or_default();
    if let Some(lowest) = versions.iter().min().filter(|_| versions.len() > 1) {
        lines.push(format!("{} versions from {lowest} to {version}", versions.len()));
    }
    let signer = command.signatures.first();
    Some(Effect::Audited(Box::new(v1::AuditLeaf {
        log_time_ms: position.now_ms,
        state_index: position.index,
        principal: author.record.id.clone(),
        principal_name: author.record.name.clone(),
        client_key: signer.map_or_else(Bytes::new, |signer| Bytes::copy_from_slice(&signer.key)),
        action: action.name().to_owned(),
        resource: path.clone(),
        version,
        purpose: describe_scattered(versions)
            .filter(|_| machine.level >= crate::levels::DETAILED_AUDIT)
            .unwrap_or_default(),
        allowed: code == 0,
        outcome: Code::from_number(code).map_or("allowed", Code::title).to_owned(),
        code,
        policies: lines,
        request_hash: Bytes::copy_from_slice(&command.body_hash()),
        ..v1::AuditLeaf::default()
    })))
}

/// Describes versions that are not consecutive, such as `versions 1-3,5`, if that fits into an audit entry.
fn describe_scattered(versions: &[u64]) -> Option<String> {
    const TEXT_BYTES_MAX: usize = 1024;
    if versions.len() < 2 {
        return None;
    }
    let mut versions = versions.to_vec();
    versions.sort_unstable();
    let describe = |run: &[u64]| match run {
        [first, .., last] => Some(format!("{first}-{last}")),
        _ => run.first().map(u64::to_string),
    };
    let runs: Vec<String> = versions
        .chunk_by(|first, next| next - first == 1)
        .filter_map(describe)
        .collect();
    (runs.len() > 1)
        .then(|| format!("versions {}", runs.join(",")))
        .filter(|text| text.len() <= TEXT_BYTES_MAX)
}

/// Checks that the policies allow the action. For a write, `cas` says whether it is a check-and-set.
pub(crate) fn check_permission(
    machine: &Machine,
    position: LogPosition<'_>,
    author: &Subject,
    action: Action,
    path: &Path,
    cas: Option<bool>,
) -> Result<(), Refusal> {
    let decision = decide(machine, position, author, (action, path.as_str()), cas);
    let allowed = decision.allowed();
    #[cfg(feature = "sabotage")]
    let allowed = allowed || symbolon_sabotage::Bug::PolicyNotAskedAtApply.on();
    if allowed {
        return Ok(());
    }
    let message = format!("{} may not {} {path}", author.record.name, action.name());
    Err(Refusal::new(Code::Denied, message).because(decision.explain()))
}

/// Returns the stored record of the secret that `put` writes to, or creates the record if the secret is new. Either
/// `path` already belongs to `id`, or both must be new. The write must have the secret's next version number.
fn find_or_create_secret(
    machine: &Machine,
    records: &mut dyn Records,
    author: &Subject,
    path: &Path,
    id: SecretId,
    put: &v1::PutSecret,
) -> Result<SecretRecord, ApplyError> {
    let conflict = |latest: u64| {
        Err(Refusal::new(
            Code::Conflict,
            format!(
                "{path} is at version {latest}; this write makes {} after {}",
                put.version, put.previous
            ),
        )
        .next(format!("symbolon get {path}, then write again"))
        .into())
    };
    let secret = match query::secret_at(records, author.tenant, path)? {
        Some((existing_id, secret)) if existing_id == id => secret,
        Some((_, secret)) => return conflict(secret.latest),
        None if is_id_used(records, author.tenant, id)? => {
            return Err(Refusal::new(Code::Exists, "this secret id belongs to another path").into());
        }
        None => SecretRecord {
            id: put.secret.clone(),
            tenant: Bytes::copy_from_slice(machine.roster.first_tenant.bytes()),
            path: path.as_str().to_owned(),
            ..SecretRecord::default()
        },
    };
    let is_next_version = put.previous == secret.latest && Some(put.version) == secret.latest.checked_add(1);
    #[cfg(feature = "sabotage")]
    let is_next_version = is_next_version || symbolon_sabotage::Bug::CheckAndSetIgnored.on();
    if !is_next_version {
        return conflict(secret.latest);
    }
    Ok(secret)
}

/// Returns whether `id` belongs to a secret or to a carrier. A carrier has a version, but no record of a secret.
pub(crate) fn is_id_used(records: &dyn Records, tenant: TenantId, id: SecretId) -> Result<bool, Fault> {
    Ok(records.get(&keys::secret(tenant, id))?.is_some() || records.get(&keys::version_state(id, 1))?.is_some())
}

/// Checks the public part of the write's dealing, and returns its hashes.
pub(crate) fn check_dealing(
    machine: &Machine,
    command: &ParsedCommand,
    author: &Subject,
    put: &v1::PutSecret,
    secret: SecretId,
) -> Result<Digests, Refusal> {
    let to_refusal = |error: symbolon_crypto::dealing::BadDealing| Refusal::new(Code::BadDealing, error.to_string());
    let sharing = &machine.epochs.newest().sharing;
    parse_sealed(sharing, &put.sealed).map_err(to_refusal)?;
    let value = ValueContext {
        cluster: machine.roster.cluster.bytes(),
        tenant: author.tenant.bytes(),
        secret: secret.bytes(),
        version: put.version,
        author: author.id.bytes(),
        write_nonce: &command.nonce,
    };
    let unchecked = Unchecked {
        header: &put.header,
        ciphertext: &put.ciphertext,
        key_commitment: &put.key_commitment,
        commitments: &put.commitments,
        z: &put.z,
    };
    let dealing = Dealing::parse(&value, author.id.bytes(), sharing, &unchecked).map_err(to_refusal)?;
    Ok(Digests {
        sctx: *dealing.sctx(),
        dd: *dealing.dd(),
        record: *dealing.record_hash(),
    })
}

/// Opens the sealing session that the write carries, if any, and counts the write against its session.
pub(crate) fn check_session(
    machine: &Machine,
    records: &mut dyn Records,
    position: LogPosition<'_>,
    author: &Subject,
    put: &v1::PutSecret,
) -> Result<(), ApplyError> {
    let Ok(session_id) = Hash::try_from(put.session.as_ref()) else {
        return Err(Refusal::new(Code::BadSession, "a session id has 32 bytes").into());
    };
    if let Some(open) = &put.open {
        let id = open_session(&machine.roster, records, position, author, open)?;
        if id != session_id {
            // A refused command has no effect, so remove the session again.
            let key = keys::session(&id);
            records.delete(keys::expiry(
                position.now_ms.saturating_add(symbolon_wire::limits::SESSION_MS_MAX),
                &key,
            ));
            records.delete(key);
            records.delete(keys::session_use(&id));
            return Err(Refusal::new(
                Code::BadSession,
                "the session inside is not the one that the write names",
            )
            .into());
        }
    }
    use_session(records, position, author, put.epoch, &session_id)
}
