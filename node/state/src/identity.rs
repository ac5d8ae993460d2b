//! Registration, change and removal of principals. Operators must register a principal before it can act.

use crate::commands::{ApplyError, Refusal, ValidationContext};
use crate::keys;
use crate::levels;
use crate::query::{self, is_registrable};
use crate::records::{KeyOwner, PrincipalRecord};
use crate::revoked_ids::{is_removed_principal, require_unblocked};
use crate::view::{Fault, Records, View, load, store};
use bytes::Bytes;
use symbolon_crypto::sign::VerifyingKey;
use symbolon_wire::ids::{PrincipalId, PrincipalKind, TenantId};
use symbolon_wire::limits::{GROUPS_MAX, KEYS_PER_PRINCIPAL_MAX, TEXT_BYTES_MAX};
use symbolon_wire::path::{Path, SpiffeId};
use symbolon_wire::roster::{Operator, Roster};
use symbolon_wire::{Code, v1};

/// Registers the operators of the genesis roster as principals in the replicated state.
pub(crate) fn genesis(records: &mut (impl Records + ?Sized), roster: &Roster) {
    for operator in &roster.operators {
        let record = operator_record(roster, operator);
        store(records, keys::principal(operator.id), &record);
        let owner = KeyOwner {
            principal: record.id.clone(),
            retired: false,
        };
        store(records, keys::registered_key(&operator.key.fingerprint()), &owner);
        index_name(records, roster.first_tenant, &operator.name, operator.id);
    }
}

fn operator_record(roster: &Roster, operator: &Operator) -> PrincipalRecord {
    PrincipalRecord {
        id: Bytes::copy_from_slice(operator.id.bytes()),
        tenant: Bytes::copy_from_slice(roster.first_tenant.bytes()),
        kind: PrincipalKind::Operator as u32,
        name: operator.name.clone(),
        owner: operator.name.clone(),
        purpose: "operator".to_owned(),
        expires_ms: 0,
        groups: vec!["operators".to_owned()],
        keys: vec![Bytes::copy_from_slice(operator.key.spki())],
        ..PrincipalRecord::default()
    }
}

/// Registers new operators, retires removed ones, and replaces the keys of those whose key changes.
pub(crate) fn replace_operators(
    records: &mut (impl Records + ?Sized),
    roster: &Roster,
    before: &[Operator],
    after: &[Operator],
) -> Result<(), ApplyError> {
    for operator in after {
        let counterpart = before.iter().find(|other| other.id == operator.id);
        if counterpart.is_some_and(|other| other.name != operator.name) {
            let message = format!("{} has another name", operator.name);
            return Err(Refusal::new(Code::Conflict, message)
                .next("an operator who stays keeps the name")
                .into());
        }
        require_unblocked(records, operator.id.bytes())?;
        require_unblocked(records, &operator.key.fingerprint())?;
        let id_taken = records.get(&keys::principal(operator.id))?.is_some();
        let name_taken = id_of_name(records, roster.first_tenant, &operator.name)?.is_some();
        if counterpart.is_none() && (id_taken || name_taken) {
            let message = format!("{} is, or was, registered", operator.name);
            return Err(Refusal::new(Code::Exists, message)
                .next("choose another name: symbolon operator new")
                .into());
        }
    }
    // Check all operators before anything is written.
    let key = |operator: &Operator| Bytes::copy_from_slice(operator.key.spki());
    for operator in after {
        let own_keys: Vec<Bytes> = before.iter().filter(|other| other.id == operator.id).map(key).collect();
        let key_taken = records
            .get(&keys::registered_key(&operator.key.fingerprint()))?
            .is_some();
        if key_taken && !own_keys.contains(&key(operator)) {
            let message = format!("the key of {} is, or was, registered", operator.name);
            return Err(Refusal::new(Code::Exists, message)
                .next("symbolon operator new makes another")
                .into());
        }
    }
    for operator in after {
        let record = operator_record(roster, operator);
        store(records, keys::principal(operator.id), &record);
        index_name(records, roster.first_tenant, &operator.name, operator.id);
        let owner = KeyOwner {
            principal: record.id.clone(),
            retired: false,
        };
        store(records, keys::registered_key(&operator.key.fingerprint()), &owner);
    }
    for operator in before {
        let counterpart = after.iter().find(|other| other.id == operator.id);
        if counterpart.is_none() {
            let record = PrincipalRecord {
                removed: true,
                ..operator_record(roster, operator)
            };
            store(records, keys::principal(operator.id), &record);
        }
        if counterpart.is_none_or(|other| other.key != operator.key) {
            retire_keys(records, operator.id, &[key(operator)])?;
            crate::approvals::withdraw_after_rekey(records, operator.id)?;
        }
    }
    Ok(())
}

/// Returns the id of the principal that has this name, or else of one that has had it.
pub(crate) fn id_of_name(view: &(impl View + ?Sized), tenant: TenantId, name: &str) -> Result<Option<Bytes>, Fault> {
    let look_up = |kind| view.name_get(kind, tenant.bytes(), name.as_bytes());
    match look_up(keys::NAME_CURRENT_PRINCIPAL)? {
        // Earlier builds update only the first index.
        Some(id) if !is_removed_principal(view, &id)? => Ok(Some(id)),
        _ => look_up(keys::NAME_PRINCIPAL),
    }
}

fn index_name(records: &mut (impl Records + ?Sized), tenant: TenantId, name: &str, id: PrincipalId) {
    for kind in [keys::NAME_PRINCIPAL, keys::NAME_CURRENT_PRINCIPAL] {
        records.name_put(
            kind,
            tenant.bytes(),
            name.as_bytes(),
            Bytes::copy_from_slice(id.bytes()),
        );
    }
}

/// Corrects the names that refer to a removed principal, because an earlier build has installed a snapshot.
pub(crate) fn repair_names(records: &mut (impl Records + ?Sized), tenant: TenantId) -> Result<(), Fault> {
    for record in query::principals(records, &[], usize::MAX)? {
        if id_of_name(records, tenant, &record.name)?.as_ref() != Some(&record.id) {
            records.name_put(
                keys::NAME_CURRENT_PRINCIPAL,
                tenant.bytes(),
                record.name.as_bytes(),
                record.id,
            );
        }
    }
    Ok(())
}

/// Registers an invited principal. Its only key is the invitation's key, until it joins.
pub(crate) fn invite(
    records: &mut (impl Records + ?Sized),
    rules: ValidationContext<'_>,
    command: &v1::InvitePrincipal,
    now_ms: u64,
) -> Result<(), ApplyError> {
    let Some(register) = command.register.as_ref().filter(|register| register.keys.len() == 1) else {
        return Err(Refusal::new(Code::Malformed, "an invitation has one key").into());
    };
    if command.until_ms <= now_ms || command.until_ms > register.expires_ms {
        let message = "an invitation ends in the future, and not after the registration";
        return Err(Refusal::new(Code::Malformed, message).into());
    }
    insert_principal(records, rules, register, now_ms, command.until_ms)
}

/// Completes the joining of an invited principal: replaces the public key of its invitation with the principal's own
/// key.
pub(crate) fn join(
    records: &mut (impl Records + ?Sized),
    author: &crate::Subject,
    command: &v1::JoinPrincipal,
) -> Result<(), ApplyError> {
    let mut record = author.record.clone();
    replace_keys(records, author.id, &mut record, std::slice::from_ref(&command.key))?;
    record.revision += 1;
    store(records, keys::principal(author.id), &record);
    Ok(())
}

/// Registers a principal.
pub(crate) fn register(
    records: &mut (impl Records + ?Sized),
    rules: ValidationContext<'_>,
    command: &v1::RegisterPrincipal,
    now_ms: u64,
) -> Result<(), ApplyError> {
    insert_principal(records, rules, command, now_ms, 0)
}

fn insert_principal(
    records: &mut (impl Records + ?Sized),
    rules: ValidationContext<'_>,
    command: &v1::RegisterPrincipal,
    now_ms: u64,
    invited_until_ms: u64,
) -> Result<(), ApplyError> {
    let (id, tenant) = check_form(rules, command, now_ms)?;
    require_unblocked(records, id.bytes())?;
    if records.get(&keys::principal(id))?.is_some() {
        return Err(Refusal::new(Code::Exists, "this principal id exists or has existed").into());
    }
    if is_name_taken(records, tenant, &command.name, rules.level)? {
        return Err(Refusal::new(Code::Exists, format!("{} is registered already", command.name)).into());
    }
    add_keys(records, id, &command.keys, &[])?;
    let record = PrincipalRecord {
        id: command.id.clone(),
        tenant: command.tenant.clone(),
        kind: command.kind,
        name: command.name.clone(),
        owner: command.owner.clone(),
        purpose: command.purpose.clone(),
        expires_ms: command.expires_ms,
        groups: command.groups.clone(),
        keys: command.keys.clone(),
        invited_until_ms,
        ..PrincipalRecord::default()
    };
    store(records, keys::principal(id), &record);
    index_name(records, tenant, &command.name, id);
    Ok(())
}

/// Returns whether a principal has this name. Below feature level [`levels::PRINCIPALS`], names of removed principals
/// count too.
fn is_name_taken(view: &(impl View + ?Sized), tenant: TenantId, name: &str, level: u32) -> Result<bool, Fault> {
    let Some(id) = id_of_name(view, tenant, name)? else {
        return Ok(false);
    };
    let id = PrincipalId::parse(&id).map_err(|_| Fault::InvariantViolated {
        rule: "a name stands for a principal id",
    })?;
    let record: Option<PrincipalRecord> = load(view, &keys::principal(id))?;
    Ok(level < levels::PRINCIPALS || record.is_some_and(|record| !record.removed))
}

fn check_form(
    rules: ValidationContext<'_>,
    command: &v1::RegisterPrincipal,
    now_ms: u64,
) -> Result<(PrincipalId, TenantId), Refusal> {
    let malformed = |message: &str| Refusal::new(Code::Malformed, message);
    let id = PrincipalId::parse(&command.id).map_err(|_| malformed("a principal id has 16 bytes"))?;
    let tenant = TenantId::parse(&command.tenant).map_err(|_| malformed("a tenant id has 16 bytes"))?;
    if tenant != rules.roster.first_tenant {
        return Err(Refusal::new(Code::NotFound, "no such tenant"));
    }
    // Older builds record a refusal for this kind of principal, so this build must record the same below that level.
    let supports_people = rules.level >= levels::APPROVALS;
    #[cfg(feature = "sabotage")]
    let supports_people = supports_people || symbolon_sabotage::Bug::PersonTooEarly.on();
    match PrincipalKind::from_number(command.kind).filter(|kind| supports_people || *kind != PrincipalKind::Person) {
        Some(kind) if is_registrable(kind) => {}
        Some(kind) => {
            return Err(Refusal::new(
                Code::Denied,
                format!("a {} stands in the roster and is not registered", kind.name()),
            ));
        }
        None => return Err(malformed("unknown kind of principal")),
    }
    SpiffeId::parse(&command.name).map_err(|error| Refusal::new(Code::BadPath, format!("name: {error}")))?;
    check_text("owner", &command.owner)?;
    check_text("purpose", &command.purpose)?;
    check_expiry(command.expires_ms, now_ms)?;
    check_groups(&command.groups)?;
    Ok((id, tenant))
}

fn check_text(field: &str, text: &str) -> Result<(), Refusal> {
    if text.trim().is_empty() {
        return Err(
            Refusal::new(Code::Malformed, format!("a principal needs an {field}")).next("state it; it cannot be empty")
        );
    }
    if text.len() > TEXT_BYTES_MAX || text.chars().any(char::is_control) {
        return Err(Refusal::new(
            Code::TooLarge,
            format!("{field}: at most {TEXT_BYTES_MAX} bytes without control characters"),
        ));
    }
    Ok(())
}

fn check_expiry(expires_ms: u64, now_ms: u64) -> Result<(), Refusal> {
    match expires_ms <= now_ms {
        true => Err(Refusal::new(
            Code::Malformed,
            "a principal needs an expiry in the future",
        )),
        false => Ok(()),
    }
}

fn check_groups(groups: &[String]) -> Result<(), Refusal> {
    if groups.len() > GROUPS_MAX {
        return Err(Refusal::new(Code::TooLarge, format!("at most {GROUPS_MAX} groups")));
    }
    for group in groups {
        Path::parse(group).map_err(|error| Refusal::new(Code::BadPath, format!("group: {error}")))?;
        if group == "operators" {
            return Err(Refusal::new(Code::Denied, "the group 'operators' is the roster's"));
        }
    }
    Ok(())
}

/// Registers keys for a principal. A key belongs to one principal permanently. `own_keys` are the keys that this
/// principal already has.
fn add_keys(
    records: &mut (impl Records + ?Sized),
    id: PrincipalId,
    spkis: &[Bytes],
    own_keys: &[Bytes],
) -> Result<(), ApplyError> {
    if spkis.is_empty() || spkis.len() > KEYS_PER_PRINCIPAL_MAX {
        return Err(Refusal::new(
            Code::Malformed,
            format!("a principal has 1 to {KEYS_PER_PRINCIPAL_MAX} keys"),
        )
        .into());
    }
    let mut new_record_keys = Vec::new();
    for spki in spkis {
        let Ok(key) = VerifyingKey::parse(spki) else {
            return Err(Refusal::new(Code::Malformed, "a key is not a P-256 SubjectPublicKeyInfo").into());
        };
        let record_key = keys::registered_key(&key.fingerprint());
        if own_keys.contains(spki) {
            continue;
        }
        require_unblocked(records, &key.fingerprint())?;
        if new_record_keys.contains(&record_key) || records.get(&record_key)?.is_some() {
            return Err(Refusal::new(
                Code::Exists,
                "a key is, or was, registered; each belongs to one principal for ever",
            )
            .into());
        }
        new_record_keys.push(record_key);
    }
    for record_key in new_record_keys {
        store(
            records,
            record_key,
            &KeyOwner {
                principal: Bytes::copy_from_slice(id.bytes()),
                retired: false,
            },
        );
    }
    Ok(())
}

fn retire_keys(records: &mut (impl Records + ?Sized), id: PrincipalId, spkis: &[Bytes]) -> Result<(), Fault> {
    for spki in spkis {
        let key = VerifyingKey::parse(spki).map_err(|_| Fault::InvariantViolated {
            rule: "registered keys parse",
        })?;
        let owner = KeyOwner {
            principal: Bytes::copy_from_slice(id.bytes()),
            retired: true,
        };
        store(records, keys::registered_key(&key.fingerprint()), &owner);
    }
    Ok(())
}

pub(crate) fn load_registered(
    view: &(impl View + ?Sized),
    id: &[u8],
) -> Result<(PrincipalId, PrincipalRecord), ApplyError> {
    let Ok(id) = PrincipalId::parse(id) else {
        return Err(Refusal::new(Code::Malformed, "a principal id has 16 bytes").into());
    };
    match load::<PrincipalRecord>(view, &keys::principal(id))? {
        Some(record) if record.removed => Err(Refusal::new(Code::NotFound, "this principal was removed").into()),
        Some(record) if PrincipalKind::from_number(record.kind).is_some_and(is_registrable) => Ok((id, record)),
        Some(_) => Err(Refusal::new(Code::Denied, "this principal stands in the roster").into()),
        None => Err(Refusal::new(Code::NotFound, "no such principal").into()),
    }
}

/// Removes a principal. Its id and its keys can never be registered again. Below level [`levels::PRINCIPALS`], neither
/// can its name.
pub(crate) fn remove(records: &mut (impl Records + ?Sized), command: &v1::RemovePrincipal) -> Result<(), ApplyError> {
    let (id, mut record) = load_registered(records, &command.id)?;
    retire_keys(records, id, &record.keys)?;
    record.removed = true;
    store(records, keys::principal(id), &record);
    Ok(())
}

/// Applies a command that replaces a principal's public keys. Old keys that are not in the new list are retired.
/// `level` is the cluster's feature level.
pub(crate) fn rekey(
    records: &mut (impl Records + ?Sized),
    command: &v1::RekeyPrincipal,
    level: u32,
) -> Result<(), ApplyError> {
    let (id, mut record) = load_registered(records, &command.id)?;
    replace_keys(records, id, &mut record, &command.keys)?;
    if level >= levels::PRINCIPALS {
        record.revision += 1;
    }
    store(records, keys::principal(id), &record);
    Ok(())
}

fn replace_keys(
    records: &mut (impl Records + ?Sized),
    id: PrincipalId,
    record: &mut PrincipalRecord,
    new_keys: &[Bytes],
) -> Result<(), ApplyError> {
    add_keys(records, id, new_keys, &record.keys)?;
    let removed_keys = record.keys.iter().filter(|key| !new_keys.contains(key));
    let removed_keys: Vec<Bytes> = removed_keys.cloned().collect();
    retire_keys(records, id, &removed_keys)?;
    if !removed_keys.is_empty() && record.kind == PrincipalKind::Person as u32 {
        crate::approvals::withdraw_after_rekey(records, id)?;
    }
    record.keys = new_keys.to_vec();
    // The invitation is no longer needed once operators or the machine itself have chosen the keys.
    record.invited_until_ms = 0;
    Ok(())
}

/// Suspends a principal: all its requests are denied until a change resumes it.
pub(crate) fn suspend(records: &mut (impl Records + ?Sized), command: &v1::SuspendPrincipal) -> Result<(), ApplyError> {
    let (id, mut record) = load_registered(records, &command.id)?;
    // Leave the revision unchanged, so that a change that is still collecting signatures remains valid.
    if record.suspended {
        return Ok(());
    }
    record.suspended = true;
    record.revision += 1;
    store(records, keys::principal(id), &record);
    Ok(())
}

/// Changes a principal's registration.
pub(crate) fn change(
    records: &mut (impl Records + ?Sized),
    command: &v1::ChangePrincipal,
    now_ms: u64,
) -> Result<(), ApplyError> {
    let (id, mut record) = load_registered(records, &command.id)?;
    // In commands, the registration itself is revision 1; the record counts changes from 0.
    if command.previous != record.revision + 1 {
        let message = format!("{} was changed in the meantime", record.name);
        return Err(Refusal::new(Code::Conflict, message)
            .next("symbolon agent list; then run the command again")
            .into());
    }
    apply_attribute_changes(&mut record, command, now_ms)?;
    if command.resume {
        let grants = v1::Grants {
            suspensions: Vec::new(),
            ..crate::approvals::grants(&record)?
        };
        record.grants = prost::Message::encode_to_vec(&grants).into();
    }
    if !command.keys.is_empty() {
        replace_keys(records, id, &mut record, &command.keys)?;
    }
    record.revision += 1;
    store(records, keys::principal(id), &record);
    Ok(())
}

/// Applies the changed attributes of a `ChangePrincipal` command to the record, except for the keys.
fn apply_attribute_changes(
    record: &mut PrincipalRecord,
    command: &v1::ChangePrincipal,
    now_ms: u64,
) -> Result<(), Refusal> {
    if !command.owner.is_empty() {
        check_text("owner", &command.owner)?;
        record.owner.clone_from(&command.owner);
    }
    if !command.purpose.is_empty() {
        check_text("purpose", &command.purpose)?;
        record.purpose.clone_from(&command.purpose);
    }
    if command.expires_ms != 0 {
        check_expiry(command.expires_ms, now_ms)?;
        record.expires_ms = command.expires_ms;
    }
    if let Some(groups) = &command.groups {
        check_groups(&groups.names)?;
        record.groups.clone_from(&groups.names);
    }
    record.suspended &= !command.resume;
    Ok(())
}

/// Looks up a public key by its fingerprint. Returns the active principal that owns the key, together with the key.
pub(crate) fn find_signer(
    view: &(impl View + ?Sized),
    fingerprint: &symbolon_crypto::Hash,
    now_ms: u64,
) -> Result<Option<(crate::Subject, VerifyingKey)>, Fault> {
    let subject = query::principal_by_key(view, fingerprint, now_ms)?;
    Ok(subject.and_then(|subject| with_key(subject, fingerprint)))
}

fn with_key(subject: crate::Subject, fingerprint: &symbolon_crypto::Hash) -> Option<(crate::Subject, VerifyingKey)> {
    let mut keys = subject
        .record
        .keys
        .iter()
        .filter_map(|spki| VerifyingKey::parse(spki).ok());
    let key = keys.find(|key| key.fingerprint() == *fingerprint)?;
    Some((subject, key))
}

/// Looks up an invitation to join the cluster by the `fingerprint` of its public key. Returns the invited principal and
/// that key, or `None` if there is no such invitation or it is no longer valid.
pub(crate) fn find_invited(
    view: &(impl View + ?Sized),
    fingerprint: &symbolon_crypto::Hash,
    now_ms: u64,
) -> Result<Option<(crate::Subject, VerifyingKey)>, Fault> {
    let Some(record) = query::key_owner(view, fingerprint)? else {
        return Ok(None);
    };
    let expired = record.invited_until_ms <= now_ms;
    if expired || record.removed || record.suspended {
        return Ok(None);
    }
    // After an invitation was used, its key is no longer among the principal's keys.
    Ok(with_key(crate::Subject::from_record(record)?, fingerprint))
}
