//! Suspensions: a single operator revokes a principal's access to some paths, or all access for a limited time. No
//! policy overrides a suspension.

use crate::approvals::grants;
use crate::commands::{ApplyError, Refusal};
use crate::identity::load_registered;
use crate::keys;
use crate::view::{Records, store};
use prost::Message;
use symbolon_wire::path::Path;
use symbolon_wire::rights::SUSPENSIONS_MAX;
use symbolon_wire::{Code, v1};

/// Suspends a principal's access as `command` describes. It never shortens an existing suspension, because restoring
/// access needs as many operator signatures as registering a principal.
pub(crate) fn add(records: &mut dyn Records, command: &v1::LimitPrincipal, now_ms: u64) -> Result<(), ApplyError> {
    let (id, mut record) = load_registered(records, &command.id)?;
    let Some(suspension) = command.suspension.clone().filter(|suspension| suspension.lasts(now_ms)) else {
        return Err(Refusal::new(Code::Expired, "a suspension ends in the future").into());
    };
    if let (false, Err(error)) = (suspension.path.is_empty(), Path::parse(&suspension.path)) {
        return Err(Refusal::new(Code::BadPath, error.to_string()).into());
    }
    let mut grants = grants(&record)?;
    #[cfg(feature = "sabotage")]
    if symbolon_sabotage::Bug::SuspensionShortened.on() {
        grants.suspensions.retain(|old| old.path != suspension.path);
    }
    // Leave the revision unchanged, so that a change that is still collecting signatures remains valid.
    if grants.suspensions.iter().any(|old| old.includes(&suspension)) {
        return Ok(());
    }
    grants
        .suspensions
        .retain(|old| old.lasts(now_ms) && !suspension.includes(old));
    grants.suspensions.push(suspension);
    if grants.suspensions.len() > SUSPENSIONS_MAX {
        let message = format!("{} has {SUSPENSIONS_MAX} suspensions already", record.name);
        return Err(Refusal::new(Code::TooLarge, message)
            .next("suspend it from a folder above them, or from everything")
            .into());
    }
    record.grants = grants.encode_to_vec().into();
    record.revision += 1;
    store(records, keys::principal(id), &record);
    Ok(())
}
