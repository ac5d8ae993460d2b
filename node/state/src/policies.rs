//! Policy sets. A set is versioned, replaced as a whole, and signed by as many operators as the roster requires.

use crate::commands::{ApplyError, Refusal};
use crate::keys;
use crate::query;
use crate::records::{PolicyRecord, PolicyText};
use crate::view::{Fault, Records, View, store};
use std::sync::Arc;
use symbolon_crypto::Hash;
use symbolon_policy::{PolicySet, Source};
use symbolon_wire::limits::{POLICY_BYTES_MAX, POLICY_SOURCES_MAX};
use symbolon_wire::{Code, v1};

/// Compiles the current policy set, and returns it with its version.
pub(crate) fn current(view: &(impl View + ?Sized)) -> Result<(u64, Arc<PolicySet>), Fault> {
    let record = query::policies(view)?;
    let sources: Vec<Source> = record
        .sources
        .iter()
        .map(|source| Source {
            name: source.name.clone(),
            text: source.text.clone(),
        })
        .collect();
    // A set that was stored at an earlier feature level was checked against the vocabulary of that level.
    let set = PolicySet::compile(&sources)
        .or_else(|_| PolicySet::compile_at(&sources, 9))
        .or_else(|_| PolicySet::compile_at(&sources, 6))
        .or_else(|_| PolicySet::compile_at(&sources, 2))
        .or_else(|_| PolicySet::compile_at(&sources, 1))
        .map_err(|_| Fault::InvariantViolated {
            rule: "stored policies compile",
        })?;
    Ok((record.version, Arc::new(set)))
}

/// Validates and stores a new policy set, and returns its version and compiled form. The policies may use only what
/// feature level `level` allows.
///
/// Policy files that are the same in the current set `active` are not validated again, because all nodes would wait for
/// that. If they are validated anyway, as after a restart at level 1, the result is the same.
pub(crate) fn set(
    records: &mut (impl Records + ?Sized),
    active: &PolicySet,
    command: &v1::SetPolicies,
    body_hash: &Hash,
    level: u32,
) -> Result<(u64, Arc<PolicySet>), ApplyError> {
    let current = query::policies(records)?;
    if command.previous != current.version {
        return Err(Refusal::new(
            Code::Conflict,
            format!(
                "the policies are at version {}, this change follows version {}",
                current.version, command.previous
            ),
        )
        .into());
    }
    let bytes: usize = command
        .sources
        .iter()
        .map(|source| source.name.len() + source.text.len())
        .sum();
    if bytes > POLICY_BYTES_MAX || command.sources.len() > POLICY_SOURCES_MAX {
        return Err(Refusal::new(
            Code::TooLarge,
            format!(
                "{} files with {bytes} bytes of policies; at most {POLICY_SOURCES_MAX} with {POLICY_BYTES_MAX} are allowed",
                command.sources.len()
            ),
        ).into());
    }
    let sources: Vec<Source> = command
        .sources
        .iter()
        .map(|source| Source {
            name: source.name.clone(),
            text: source.text.clone(),
        })
        .collect();
    let set = match active.recompile(&sources, level) {
        Ok(set) => Arc::new(set),
        Err(error) => return Err(Refusal::new(Code::BadPolicy, error.recorded()).into()),
    };
    let version = current.version + 1;
    let record = PolicyRecord {
        version,
        sources: command
            .sources
            .iter()
            .map(|source| PolicyText {
                name: source.name.clone(),
                text: source.text.clone(),
            })
            .collect(),
        command: bytes::Bytes::copy_from_slice(body_hash),
    };
    store(records, keys::policy(version), &record);
    store(records, keys::policy_head(), &record);
    Ok((version, set))
}
