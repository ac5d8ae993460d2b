//! Describes what this node's audit log has lost in a restore, so that operators can record it as a gap
//! (docs/specs/audit.md, "Gaps").

use crate::cosign::{self, Rollback, RoundError};
use crate::machine::ViewAdapter;
use crate::member::{Member, ServingState};
use crate::own_boots;
use crate::succession::check_boot;
use bytes::Bytes;
use symbolon_consensus::{Durability, StoreFault};
use symbolon_crypto::Hash;
use symbolon_crypto::witness::TreeHead;
use symbolon_state::{Fault, query, restores};
use symbolon_store::{AuditFault, LocalOp};
use symbolon_wire::{audit, v1};

/// The key of the local record with the counters of the boots that have followed a rollback, in eight bytes each.
const REUSED_BOOT_KEY: &[u8] = &[0x0f, 3];

/// The key of the local record with the counter of the last boot that has lost entries while it ran.
const REVERTED_BOOT_KEY: &[u8] = &[0x0f, 7];

/// Notes if this boot has lost a checkpoint that it has signed itself. After a restart, nothing else would show that.
pub(crate) async fn note_revert(member: &Member, rollback: Rollback) -> Result<(), StoreFault> {
    if rollback.boot_counter != member.boot.signer.boot_counter || was_reverted(member, rollback.boot_counter)? {
        return Ok(());
    }
    let counter = rollback.boot_counter.to_be_bytes().to_vec();
    let record = LocalOp::Put(REVERTED_BOOT_KEY.to_vec(), counter.into());
    member.local.write_from_reserve(vec![record], Durability::Synced).await
}

/// Returns whether [`note_revert`] has noted the boot with this counter.
pub(crate) fn was_reverted(member: &Member, boot_counter: u64) -> Result<bool, StoreFault> {
    let noted = member.local.get(REVERTED_BOOT_KEY)?;
    Ok(noted.is_some_and(|noted| noted[..] == boot_counter.to_be_bytes()))
}

/// Notes that another boot had the counter of this one, so that the entries of this one have followed a rollback.
pub(crate) async fn note_reused_boot(member: &Member) -> Result<(), StoreFault> {
    note_rollback_before(member, member.boot.signer.boot_counter).await
}

/// Notes a rollback if a skipped node's `answer` shows a boot that this node has forgotten. A restore or a gap explains such a
/// boot, unless that node's history already had it.
pub(crate) async fn note_lost_boot(member: &Member, answer: &v1::AdmissionAnswer) -> Result<(), RoundError> {
    let own = &member.boot.statement;
    let is_own = |statement: &&v1::BootKeys| {
        statement.node == own.node && check_boot(&member.rosters, member.provider.as_ref(), statement).is_some()
    };
    let Some(statement) = answer.fences.first().filter(is_own) else {
        return Ok(());
    };
    let last_loss_ms = last_gap_ms(member, member.node)?.max(member.restore.time_ms());
    let counter = statement.boot_counter.min(own.boot_counter);
    let boots = own_boots::all(&member.local, &ViewAdapter::new(&member.store.reader()), member.node)?;
    let remembered = boots.iter().chain([own]).rfind(|boot| boot.boot_counter == counter);
    if last_loss_ms <= answer.last_gap_ms && remembered.is_some_and(|boot| boot.signing_key != statement.signing_key) {
        note_rollback_before(member, counter).await.map_err(AuditFault::from)?;
    }
    Ok(())
}

/// Notes a rollback if this node has signed one of `checkpoints` for entries that it no longer has, and no gap explains
/// that. A frozen node may be the only one that knows them. Call this only while serving, when all gaps are known.
pub(crate) async fn compare_checkpoints(member: &Member, checkpoints: &[Bytes]) -> Result<(), RoundError> {
    if member.restore.time_ms() != 0 && member.is_restore_unrecorded() {
        return Ok(());
    }
    let first_boot = recorded(member)?.last().map_or(0, |gap| gap.boot_counter);
    for checkpoint in checkpoints.iter().take(2) {
        if let Some((head, boot_counter)) = cosign::verify_own_checkpoint(member, checkpoint)?
            && (first_boot..member.boot.signer.boot_counter).contains(&boot_counter)
            && !member.audit.has_prefix(head)?
        {
            note_rollback_before(member, boot_counter + 1)
                .await
                .map_err(AuditFault::from)?;
        }
    }
    Ok(())
}

async fn note_rollback_before(member: &Member, boot_counter: u64) -> Result<(), StoreFault> {
    let counter = boot_counter.to_be_bytes();
    let earlier = member.local.get(REUSED_BOOT_KEY)?.unwrap_or_default();
    if earlier.as_chunks().0.contains(&counter) {
        return Ok(());
    }
    let record = LocalOp::Put(REUSED_BOOT_KEY.to_vec(), [&earlier[..], &counter].concat().into());
    member.local.write_from_reserve(vec![record], Durability::Synced).await
}

/// Returns the first boot after a rollback that none of the `recorded` gaps has followed.
fn reused_boot(member: &Member, recorded: &[v1::AuditGap]) -> Result<Option<u64>, RoundError> {
    let bytes = member
        .local
        .get(REUSED_BOOT_KEY)
        .map_err(AuditFault::from)?
        .unwrap_or_default();
    let reader = member.store.reader();
    let mut counters = own_boots::shared_counters(&member.local, &ViewAdapter::new(&reader), &member.boot.statement)?;
    counters.extend(bytes.as_chunks().0.iter().copied().map(u64::from_be_bytes));
    for counter in counters
        .into_iter()
        .filter(|counter| recorded.iter().all(|gap| gap.boot_counter <= *counter))
    {
        let gap = recorded.last().filter(|gap| gap.boot_counter == counter);
        if !gap.map_or(Ok(false), |gap| is_of_surviving_boot(member, gap))? {
            return Ok(Some(counter));
        }
    }
    Ok(None)
}

/// Returns whether `gap` was recorded for the boot whose entries this log has, and not for a lost one with the same counter.
fn is_of_surviving_boot(member: &Member, gap: &v1::AuditGap) -> Result<bool, AuditFault> {
    let head = Hash::try_from(&gap.root[..]).map(|root| TreeHead { size: gap.size, root });
    Ok(head.map_or(Ok(false), |head| member.audit.has_prefix(head))?
        && entry(member, gap.size.saturating_sub(1))?.is_none_or(|last| last.boot_counter == gap.boot_counter))
}

/// Returns the recorded gaps of this node's audit log, oldest first.
pub(crate) fn recorded(member: &Member) -> Result<Vec<v1::AuditGap>, Fault> {
    let gaps = restores::gaps(&ViewAdapter::new(&member.store.reader()), member.node)?;
    Ok(gaps.into_iter().filter_map(|recorded| recorded.gap).collect())
}

/// Returns when the last recorded gap of `node` has ended, or 0.
pub(crate) fn last_gap_ms(member: &Member, node: u16) -> Result<u64, Fault> {
    let gaps = restores::gaps(&ViewAdapter::new(&member.store.reader()), node)?;
    Ok(gaps
        .into_iter()
        .filter_map(|recorded| Some(recorded.gap?.until_ms))
        .max()
        .unwrap_or_default())
}

/// Returns the gap that operators have not recorded yet, if this node's disk was restored or rolled back.
///
/// A restored log has a gap even if nothing contradicts it. Its last entries may not have been anchored, and after a
/// restore of the whole cluster, no node remembers the later anchors. The same holds for an earlier disk that was put back.
pub(crate) fn unrecorded(member: &Member) -> Result<Option<v1::AuditGap>, RoundError> {
    // A node that has not caught up knows neither its last anchor nor its last gap.
    if member.serving_state() != ServingState::Serving {
        return Ok(None);
    }
    cosign::compare_anchor(member)?;
    let contradiction = member.audit_witness.contradiction();
    let recorded = recorded(member)?;
    let is_unrecorded =
        |restored_ms: &u64| *restored_ms != 0 && recorded.iter().all(|gap| gap.until_ms != *restored_ms);
    let restored_ms = Some(member.restore.time_ms()).filter(is_unrecorded);
    let reused_boot = reused_boot(member, &recorded)?;
    let rollback = match contradiction.map(|contradiction| contradiction.rollback) {
        None if restored_ms.is_some() || reused_boot.is_some() => None,
        Some(Some(rollback)) => Some(rollback),
        // No gap excuses a fork.
        None | Some(None) => return Ok(None),
    };
    let rolled_back_boot = rollback.map(|rollback| rollback.boot_counter);
    // A virtual machine that is reverted with its memory continues the boot that has signed the lost checkpoint.
    let revert = rollback.filter(|rollback| {
        rollback.boot_counter == member.boot.signer.boot_counter && restored_ms.is_none() && reused_boot.is_none()
    });

    // The boot that signed a lost checkpoint was running before the restore, so all later boots came after it.
    let size = member.audit.durable_size();
    let surviving_entries = restored_ms.and(member.restore.surviving_entries(&recorded));
    let estimate_from_ms = restored_ms.filter(|_| surviving_entries.is_none());
    let restored_boot = estimate_from_ms
        .map(|time_ms| first_boot_since(member, size, time_ms))
        .transpose()?;
    // An earlier loss that was never recorded belongs to this gap too.
    let mut surviving_size = first_index_where(member, surviving_entries.unwrap_or(size), |leaf| {
        restored_boot.is_some_and(|boot_counter| leaf.boot_counter >= boot_counter)
            || rolled_back_boot.is_some_and(|boot_counter| leaf.boot_counter > boot_counter)
            || reused_boot.is_some_and(|boot_counter| leaf.boot_counter >= boot_counter)
    })?;
    let is_reverted_boot = rolled_back_boot.map_or(Ok(false), |counter| was_reverted(member, counter));
    if revert.is_some() || is_reverted_boot.map_err(AuditFault::from)? {
        surviving_size = surviving_size.min(member.audit_witness.cosigned_size());
    }
    // A backup from before an earlier restore lacks the history that has continued after that gap.
    for gap in recorded.iter().rev() {
        let continued = Hash::try_from(&gap.root[..]).map(|root| TreeHead { size: gap.size, root });
        // A log that had not grown when its gap was recorded is a prefix of both histories.
        let is_from_before = entry(member, gap.size)?.is_some_and(|next| next.boot_counter < gap.boot_counter);
        if !is_from_before && continued.map_or(Ok(false), |head| member.audit.has_prefix(head))? {
            break;
        }
        surviving_size = shared_size(member, gap, surviving_size)?;
    }
    let anchor = query::audit_anchor(&ViewAdapter::new(&member.store.reader()), member.node)?;
    let lost_anchor = match anchor.unwrap_or_default().head()? {
        Some(head) if !member.audit.has_prefix(head)? => Some(head),
        _ => None,
    };
    if let Some(head) = lost_anchor {
        surviving_size = surviving_size.min(head.size - 1);
    }

    let time_of = |index| Ok::<_, AuditFault>(entry(member, index)?.as_ref().map(earliest_time));
    let serving_since_ms = *member.restore.serving_since_ms.lock();
    let until_ms = restored_ms
        .or(revert.map(|revert| revert.noticed_ms))
        .or(serving_since_ms)
        .unwrap_or(member.restore.started_ms);
    let dated_size = first_index_where(member, surviving_size, |leaf| earliest_time(leaf) > until_ms)?;
    let from_ms = dated_size.checked_sub(1).map(time_of).transpose()?.flatten();
    Ok(Some(v1::AuditGap {
        node: member.node.into(),
        number: recorded.len() as u64 + 1,
        surviving_size,
        anchored_size: lost_anchor.map_or(0, |head| head.size),
        anchored_root: lost_anchor.map_or_else(Bytes::new, |head| Bytes::copy_from_slice(&head.root)),
        size,
        root: Bytes::copy_from_slice(&member.audit.root(size)?),
        boot_counter: member.boot.signer.boot_counter,
        from_ms: from_ms.unwrap_or_default(),
        until_ms,
    }))
}

/// Returns the time of an entry. A clock that was ahead must not make a gap seem shorter.
fn earliest_time(leaf: &v1::AuditLeaf) -> u64 {
    leaf.local_time_ms.min(leaf.log_time_ms)
}

/// Returns how many of this log's first `size` entries have also survived `gap`, whose history it does not continue. A backup
/// of a disk that was rolled back has other entries even before that gap, and those are too new.
fn shared_size(member: &Member, gap: &v1::AuditGap, size: u64) -> Result<u64, AuditFault> {
    let size = size.min(gap.surviving_size);
    let is_too_new = |leaf: &v1::AuditLeaf| (1..earliest_time(leaf)).contains(&gap.from_ms);
    let too_new = first_index_where(member, member.audit.durable_size(), is_too_new)?;
    let Some(first) = entry(member, too_new)? else {
        return Ok(size);
    };
    // That boot has first replayed changes, which have earlier times.
    let boot_start = first_index_where(member, size, |leaf| leaf.boot_counter >= first.boot_counter)?;
    let last_survivor = entry(member, gap.surviving_size.saturating_sub(1))?;
    let has_same_survivors = last_survivor.is_some_and(|leaf| earliest_time(&leaf) == gap.from_ms);
    Ok(if has_same_survivors { size } else { boot_start })
}

/// Returns the first boot with an entry from `time_ms` on, or else the current one. The changes that it has replayed have
/// earlier times.
fn first_boot_since(member: &Member, size: u64, time_ms: u64) -> Result<u64, AuditFault> {
    let index = first_index_where(member, size, |leaf| leaf.local_time_ms >= time_ms)?;
    Ok(entry(member, index)?.map_or(member.boot.signer.boot_counter, |leaf| leaf.boot_counter))
}

/// Finds by binary search the first of `size` entries for which `is_late` holds. It does not hold for archived ones.
fn first_index_where(member: &Member, size: u64, is_late: impl Fn(&v1::AuditLeaf) -> bool) -> Result<u64, AuditFault> {
    let (mut low, mut high) = (0, size);
    while low < high {
        let middle = low.midpoint(high);
        match entry(member, middle)?.is_some_and(|leaf| is_late(&leaf)) {
            true => high = middle,
            false => low = middle + 1,
        }
    }
    Ok(low)
}

/// Returns an entry of the audit log, or `None` if it does not exist or is unavailable.
fn entry(member: &Member, index: u64) -> Result<Option<v1::AuditLeaf>, AuditFault> {
    Ok(match member.audit.entries(index, 1)? {
        crate::audit::Entries::Leaves(mut leaves) => leaves.pop().and_then(|leaf| audit::decode(leaf).ok()),
        crate::audit::Entries::Archived(_) => None,
    })
}
