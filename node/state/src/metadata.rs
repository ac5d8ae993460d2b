//! A secret's unencrypted metadata, and the settings that control how it may be written. Each change states the
//! metadata version that it is based on, so that nobody overwrites changes that they have not seen.

use crate::access::Subject;
use crate::commands::{ApplyError, LogPosition, Refusal, Success};
use crate::keys;
use crate::machine::{Effect, Machine};
use crate::query;
use crate::records::{MetadataRecord, MetadataText, SecretRecord};
use crate::secrets::{change_effect, check_permission, check_tenant};
use crate::versions_kept::{destroy_excess, newest_excess_version, versions_to_keep};
use crate::view::{Records, store};
use bytes::Bytes;
use std::collections::BTreeMap;
use symbolon_policy::Action;
use symbolon_wire::change::ChangeKind;
use symbolon_wire::limits::{METADATA_ENTRIES_MAX, METADATA_KEY_BYTES_MAX, METADATA_TEXT_BYTES_MAX, VERSIONS_MAX};
use symbolon_wire::path::Path;
use symbolon_wire::{Code, v1};

/// Applies a command that changes a secret's metadata and settings.
pub(crate) fn set(
    machine: &Machine,
    records: &mut dyn Records,
    position: LogPosition<'_>,
    author: &Subject,
    change: &v1::SetMetadata,
) -> Result<Success, ApplyError> {
    let path = check_form(author, change)?;
    check_permission(machine, position, author, Action::WriteMetadata, &path, None)?;
    let Some((id, mut secret)) = query::secret_at(records, author.tenant, &path)? else {
        return Err(Refusal::new(Code::NotFound, format!("there is no secret at {path}")).into());
    };
    let current = query::metadata(records, id)?;
    if change.secret != id.bytes().as_slice() || change.previous != current.version {
        let message = format!(
            "the metadata of {path} is at version {}; this change follows version {}",
            current.version, change.previous
        );
        return Err(Refusal::new(Code::Conflict, message)
            .next(format!("symbolon metadata get {path}, then change it again"))
            .into());
    }

    let entries = merge_entries(current.entries, change)?;
    let mut effects = vec![Effect::Metadata { secret: id }];
    if let Some(settings) = &change.settings {
        // Keeping fewer versions destroys the others, now and later, so it needs the same permission.
        let destroys = keeps_fewer(&secret, settings, machine.level);
        if destroys {
            check_permission(machine, position, author, Action::Destroy, &path, None)?;
        }
        secret.max_versions = settings.max_versions;
        secret.cas_required = settings.cas_required;
        let excess = 0..=newest_excess_version(&secret, machine.level);
        effects.extend(destroy_excess(records, position.now_ms, &mut secret, id, excess)?);
        store(records, keys::secret(author.tenant, id), &secret);
    }

    let version = current.version + 1;
    effects.push(change_effect(
        position,
        &path,
        ChangeKind::Metadata,
        vec![version],
        &effects,
    ));
    let record = MetadataRecord {
        version,
        entries,
        changed_ms: position.now_ms,
        author: Bytes::copy_from_slice(author.id.bytes()),
    };
    store(records, keys::metadata(id), &record);
    Ok(Success {
        version,
        effects,
        ..Success::default()
    })
}

/// Returns the metadata with which `put` creates its secret, if it has any. Its version is 0, because nobody has changed it.
pub(crate) fn check_initial(
    machine: &Machine,
    position: LogPosition<'_>,
    author: &Subject,
    put: &v1::PutSecret,
) -> Result<Option<MetadataRecord>, ApplyError> {
    if put.metadata.is_empty() {
        return Ok(None);
    }
    if put.version != 1 {
        return Err(Refusal::new(Code::Malformed, "only the first write of a secret can set metadata").into());
    }
    let change = v1::SetMetadata {
        tenant: put.tenant.clone(),
        path: put.path.clone(),
        set: put.metadata.clone(),
        ..v1::SetMetadata::default()
    };
    let path = check_form(author, &change)?;
    check_permission(machine, position, author, Action::WriteMetadata, &path, None)?;
    Ok(Some(MetadataRecord {
        version: 0,
        entries: merge_entries(Vec::new(), &change)?,
        changed_ms: position.now_ms,
        author: Bytes::copy_from_slice(author.id.bytes()),
    }))
}

/// Returns whether `secret` would keep fewer versions under the new `settings` than it does now. `level` is the
/// cluster's feature level.
fn keeps_fewer(secret: &SecretRecord, settings: &v1::SecretSettings, level: u32) -> bool {
    let limit = |max_versions: u64| match versions_to_keep(max_versions, level) {
        0 => VERSIONS_MAX,
        count => count,
    };
    limit(settings.max_versions) < limit(secret.max_versions)
}

fn check_form(author: &Subject, change: &v1::SetMetadata) -> Result<Path, Refusal> {
    let path = Path::parse(&change.path).map_err(|error| Refusal::new(Code::BadPath, error.to_string()))?;
    check_tenant(author, &change.tenant)?;
    let malformed = |message: String| Refusal::new(Code::Malformed, message);
    if change.set.len() > METADATA_ENTRIES_MAX || change.remove.len() > METADATA_ENTRIES_MAX {
        return Err(Refusal::new(
            Code::TooLarge,
            format!("at most {METADATA_ENTRIES_MAX} entries of metadata at once"),
        ));
    }
    let set: Vec<&str> = change.set.iter().map(|entry| entry.key.as_str()).collect();
    let remove: Vec<&str> = change.remove.iter().map(String::as_str).collect();
    for keys in [&set, &remove] {
        if !keys.is_sorted_by(|previous, next| previous < next) {
            return Err(malformed("keys of metadata ascend, and none stands twice".to_owned()));
        }
    }
    for key in set.iter().chain(&remove) {
        check_key(key)?;
    }
    if let Some(key) = set.iter().find(|key| remove.contains(key)) {
        return Err(malformed(format!("'{key}' is set and removed at once")));
    }
    for entry in &change.set {
        check_text(&entry.key, &entry.text)?;
    }
    match &change.settings {
        Some(settings) if settings.max_versions > VERSIONS_MAX => Err(Refusal::new(
            Code::TooLarge,
            format!("at most {VERSIONS_MAX} versions of a secret are kept"),
        )),
        _ => Ok(path),
    }
}

fn check_key(key: &str) -> Result<(), Refusal> {
    let allowed = |byte: u8| byte.is_ascii_alphanumeric() || b"-_./:".contains(&byte);
    if key.is_empty() || key.len() > METADATA_KEY_BYTES_MAX || !key.bytes().all(allowed) {
        return Err(Refusal::new(
            Code::Malformed,
            format!("a key of metadata has 1 to {METADATA_KEY_BYTES_MAX} of A-Z a-z 0-9 - _ . / :"),
        ));
    }
    Ok(())
}

fn check_text(key: &str, text: &str) -> Result<(), Refusal> {
    if text.len() > METADATA_TEXT_BYTES_MAX {
        let message = format!(
            "'{key}' has {} bytes; at most {METADATA_TEXT_BYTES_MAX} are allowed",
            text.len()
        );
        return Err(Refusal::new(Code::TooLarge, message));
    }
    if text.chars().any(char::is_control) {
        return Err(Refusal::new(
            Code::Malformed,
            format!("'{key}' has a control character; metadata is one line of text"),
        ));
    }
    Ok(())
}

/// Applies `change` to a secret's `current` metadata, and returns the resulting key-value pairs, sorted by key.
fn merge_entries(current: Vec<MetadataText>, change: &v1::SetMetadata) -> Result<Vec<MetadataText>, Refusal> {
    let mut entries: BTreeMap<String, String> = BTreeMap::new();
    if !change.replace {
        entries.extend(current.into_iter().map(|entry| (entry.key, entry.text)));
    }
    for key in &change.remove {
        entries.remove(key);
    }
    entries.extend(change.set.iter().map(|entry| (entry.key.clone(), entry.text.clone())));
    if entries.len() > METADATA_ENTRIES_MAX {
        let message = format!(
            "{} entries of metadata; at most {METADATA_ENTRIES_MAX} are allowed",
            entries.len()
        );
        return Err(Refusal::new(Code::TooLarge, message));
    }
    Ok(entries
        .into_iter()
        .map(|(key, text)| MetadataText { key, text })
        .collect())
}
