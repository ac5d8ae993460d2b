//! Token audiences: the services for which the cluster issues tokens (docs/specs/signing.md).

use crate::commands::{ApplyError, Refusal, Success};
use crate::machine::Effect;
use crate::signing_keys::{invalid_setting, token_authority};
use crate::view::{Fault, Records, View, load, store};
use crate::{approvals, keys, levels, query};
use symbolon_wire::signing::{AUDIENCES_MAX, check_audience_name, token_path};
use symbolon_wire::{Code, v1};

/// Returns the list of all audiences.
pub fn all(view: &(impl View + ?Sized)) -> Result<v1::Audiences, Fault> {
    Ok(load(view, &keys::audiences())?.unwrap_or_default())
}

/// Returns the audience with this name.
pub fn find(view: &(impl View + ?Sized), name: &str) -> Result<Option<v1::Audience>, Fault> {
    let mut audiences = all(view)?.audiences.into_iter().filter_map(|stored| stored.audience);
    Ok(audiences.find(|audience| audience.name == name))
}

/// Applies the command that adds, changes or removes an audience. `log_index` becomes the audience's revision.
pub(crate) fn set(records: &mut dyn Records, log_index: u64, set: &v1::SetAudience) -> Result<Success, ApplyError> {
    let audience = set.audience.clone().unwrap_or_default();
    let name = audience.name.as_str();
    check_audience_name(name).map_err(invalid_setting)?;
    let v1::Audiences {
        mut audiences,
        mut last_removal,
    } = all(records)?;
    let position = audiences.partition_point(|stored| name_of(stored) < name);
    let exists = audiences.get(position).is_some_and(|stored| name_of(stored) == name);
    let previous = exists.then(|| audiences.remove(position));
    if set.remove && !exists {
        let refusal = Refusal::new(Code::NotFound, format!("there is no audience '{name}'"));
        return Err(refusal.next("symbolon token list").into());
    }
    // An addition follows the last removal, so that a delayed command cannot bring a removed audience back.
    if set.previous != previous.as_ref().map_or(last_removal, |previous| previous.revision) {
        let refusal = Refusal::new(Code::Conflict, format!("'{name}' was changed in the meantime"));
        return Err(refusal.next("symbolon token list").into());
    }

    // People have agreed to one service, and not to whichever gets its name. An addition counts too, because the name
    // may have been removed at an earlier feature level.
    let previous = previous.and_then(|previous| previous.audience);
    let keeps_service = !set.remove && previous.is_some_and(|previous| is_same_service(&previous, &audience));
    let path = token_path(name);
    if set.remove {
        last_removal = log_index;
    } else {
        check_addition(records, &audience, &audiences)?;
        let stored = v1::StoredAudience {
            audience: Some(audience),
            revision: log_index,
        };
        audiences.insert(position, stored);
    }
    store(
        records,
        keys::audiences(),
        &v1::Audiences {
            audiences,
            last_removal,
        },
    );
    let mut effects = vec![Effect::Authorities];
    if !keeps_service
        && query::feature_level(records)? >= levels::AUDIENCE_BOUND_APPROVALS
        && approvals::withdraw_all(records, &path)?
    {
        effects.push(Effect::Principals);
    }
    Ok(Success {
        effects,
        ..Success::default()
    })
}

/// Returns whether two settings of an audience differ at most in the lifetime of tokens.
fn is_same_service(previous: &v1::Audience, next: &v1::Audience) -> bool {
    let with_next_lifetime = v1::Audience {
        lifetime_s: next.lifetime_s,
        ..previous.clone()
    };
    with_next_lifetime == *next
}

fn name_of(stored: &v1::StoredAudience) -> &str {
    stored.audience.as_ref().map_or("", |audience| &audience.name)
}

/// Checks that `audience` may exist beside `others`.
fn check_addition(
    records: &dyn Records,
    audience: &v1::Audience,
    others: &[v1::StoredAudience],
) -> Result<(), ApplyError> {
    audience.check().map_err(invalid_setting)?;
    if token_authority(records)?.signing_key().is_none() {
        let refusal = Refusal::new(Code::NotFound, "the cluster has no key for tokens yet");
        return Err(refusal.next("symbolon token setup URL").into());
    }
    // With a shared `aud`, the permission for one audience would open the other, without its approvals.
    let mut other_audiences = others.iter().filter_map(|stored| stored.audience.as_ref());
    if let Some(other) = other_audiences.find(|other| other.aud == audience.aud) {
        let message = format!("'{}' already has the aud {}", other.name, other.aud);
        let refusal = Refusal::new(Code::Exists, message);
        return Err(refusal
            .next("choose another --aud, so that neither accepts the other's tokens")
            .into());
    }
    if others.len() >= AUDIENCES_MAX {
        let refusal = Refusal::new(Code::TooLarge, format!("there are already {AUDIENCES_MAX} audiences"));
        return Err(refusal.next("symbolon token remove NAME").into());
    }
    Ok(())
}
