//! One operator takes a part of a principal's rights away, or all of them for a time. No policy overrides that.

use crate::approvals::grants;
use crate::commands::Refusal;
use crate::identity::registered;
use crate::keys;
use crate::view::{Fault, Records, store};
use prost::Message;
use symbolon_wire::path::Path;
use symbolon_wire::rights::SUSPENSIONS_MAX;
use symbolon_wire::{Code, v1};

/// Adds a suspension. It never shortens another: to give rights back takes as many signatures as to register.
pub(crate) fn add(
    records: &mut dyn Records,
    command: &v1::LimitPrincipal,
    now_ms: u64,
) -> Result<Result<(), Refusal>, Fault> {
    let (id, mut record) = match registered(records, &command.id)? {
        Ok(found) => found,
        Err(refusal) => return Ok(Err(refusal)),
    };
    let Some(new) = command.suspension.clone().filter(|new| new.lasts(now_ms)) else {
        return Ok(Err(Refusal::new(Code::Expired, "a suspension ends in the future")));
    };
    if let (false, Err(bad)) = (new.path.is_empty(), Path::parse(&new.path)) {
        return Ok(Err(Refusal::new(Code::BadPath, bad.to_string())));
    }
    let mut grants = grants(&record)?;
    #[cfg(feature = "sabotage")]
    if symbolon_sabotage::Bug::SuspensionShortened.on() {
        grants.suspensions.retain(|old| old.path != new.path);
    }
    // Nothing changes, so that a change that is collecting signatures still follows the latest one.
    if grants.suspensions.iter().any(|old| old.includes(&new)) {
        return Ok(Ok(()));
    }
    grants.suspensions.retain(|old| old.lasts(now_ms) && !new.includes(old));
    grants.suspensions.push(new);
    if grants.suspensions.len() > SUSPENSIONS_MAX {
        let told = format!("{} has {SUSPENSIONS_MAX} suspensions already", record.name);
        return Ok(Err(
            Refusal::new(Code::TooLarge, told).next("suspend it from a folder above them, or from everything")
        ));
    }
    record.grants = grants.encode_to_vec().into();
    record.revision += 1;
    store(records, keys::principal(id), &record);
    Ok(Ok(()))
}
