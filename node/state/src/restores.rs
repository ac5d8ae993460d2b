//! What operators record after a restore: the gaps in audit logs (docs/specs/audit.md, "Gaps"), and that the steps after
//! a restore of the whole cluster are done.

use crate::commands::{ApplyError, Refusal, Success};
use crate::machine::{Effect, Machine};
use crate::records::AnchorRecord;
use crate::view::{Fault, Records, View, load, store};
use crate::{keys, levels, query};
use prost::Message;
use symbolon_wire::audit_gaps::GAPS_MAX;
use symbolon_wire::command::ParsedCommand;
use symbolon_wire::{Code, v1};

/// The advice for a gap that no longer matches the state.
const CREATE_AGAIN: &str = "see symbolon audit gap list, and create the command again if the gap is still unrecorded";

/// Returns the recorded gaps of a node's audit log, oldest first.
pub fn gaps(view: &(impl View + ?Sized), node: u16) -> Result<Vec<v1::RecordedAuditGap>, Fault> {
    scan_gaps(view, &keys::audit_gaps(node))
}

fn scan_gaps(view: &(impl View + ?Sized), prefix: &[u8]) -> Result<Vec<v1::RecordedAuditGap>, Fault> {
    let decode = |(_, value)| v1::RecordedAuditGap::decode(value).map_err(|_| Fault::Corrupt { kind: keys::AUDIT_GAP });
    view.scan(prefix, None, usize::MAX)?.into_iter().map(decode).collect()
}

/// Returns the end of the last recorded gap of any log, in Unix milliseconds.
pub fn last_gap_ms(view: &(impl View + ?Sized)) -> Result<Option<u64>, Fault> {
    let gaps = scan_gaps(view, &[keys::AUDIT_GAP])?.into_iter();
    Ok(gaps.filter_map(|recorded| Some(recorded.gap?.until_ms)).max())
}

/// Fails if `command` was saved before the last confirmed restore. A confirmation needs only one signature, so it counts
/// only up to the last recorded gap. One operator could otherwise invalidate whatever the others are signing.
pub(crate) fn check_saved_command(view: &(impl View + ?Sized), command: &ParsedCommand) -> Result<(), ApplyError> {
    if command.rejection_after_restore(confirmed_ms(view)?).is_none() {
        return Ok(());
    }
    match last_gap_ms(view)?.and_then(|time_ms| command.rejection_after_restore(time_ms)) {
        Some(rejection) => Err(Refusal::new(Code::Expired, rejection.message)
            .next(rejection.next)
            .into()),
        None => Ok(()),
    }
}

/// Returns the time of the last restore that an operator has confirmed, in Unix milliseconds, or 0.
pub fn confirmed_ms(view: &(impl View + ?Sized)) -> Result<u64, Fault> {
    let confirmation: Option<v1::ConfirmRestore> = load(view, &keys::confirmed_restore())?;
    Ok(confirmation.map_or(0, |confirmation| confirmation.restored_ms))
}

/// Records a confirmation. It must not lie in the future, or it would enter backups and confirm later restores too.
pub(crate) fn confirm(
    records: &mut dyn Records,
    command: &ParsedCommand,
    confirmation: &v1::ConfirmRestore,
    level: u32,
) -> Result<Success, ApplyError> {
    if confirmation.restored_ms > command.expires_ms {
        let refusal = Refusal::new(Code::Malformed, "the restore is dated after this command");
        return Err(refusal.next("check the nodes' clocks, and try again").into());
    }
    // An earlier time would make saved commands valid again.
    if level < levels::DATED_COMMANDS || confirmation.restored_ms > confirmed_ms(records)? {
        store(records, keys::confirmed_restore(), confirmation);
    }
    Ok(recorded())
}

fn recorded() -> Success {
    Success {
        effects: vec![Effect::RestoreRecorded],
        ..Success::default()
    }
}

/// Records all of `gaps`, or none. The caller has verified the operators' signatures.
pub(crate) fn record_gaps(
    machine: &Machine,
    records: &mut dyn Records,
    log_index: u64,
    command: &ParsedCommand,
    gaps: &[v1::AuditGap],
) -> Result<Success, ApplyError> {
    if gaps.is_empty() || !gaps.is_sorted_by(|first, second| first.node < second.node) {
        return Err(Refusal::new(Code::Malformed, "gaps must name different nodes, in ascending order").into());
    }
    let checked = gaps.iter().map(|gap| check_gap(machine, records, gap));
    let checked: Vec<(u16, AnchorRecord)> = checked.collect::<Result<_, _>>()?;
    let has_signed = |key| command.signatures.iter().any(|signature| signature.key == key);
    let signers = machine.operators.list.iter();
    let signers = signers.filter(|operator| has_signed(operator.key.fingerprint()));
    let signers: Vec<String> = signers.map(|operator| operator.name.clone()).collect();

    for (gap, (node, mut anchor)) in gaps.iter().zip(checked) {
        let mut recorded = v1::RecordedAuditGap {
            gap: Some(gap.clone()),
            signers: signers.clone(),
            log_index,
            ..v1::RecordedAuditGap::default()
        };
        // A gap that names no anchor must not release the log from one.
        let replaces_anchor = gap.anchored_size > 0;
        #[cfg(feature = "sabotage")]
        let replaces_anchor = replaces_anchor || symbolon_sabotage::Bug::AnyGapReplacesAnchor.on();
        if replaces_anchor {
            recorded.anchor = anchor.checkpoint;
            anchor = AnchorRecord {
                continued_size: gap.size,
                continued_root: gap.root.clone(),
                ..AnchorRecord::default()
            };
        }
        anchor.gap_count = gap.number;
        store(records, keys::audit_anchor(node), &anchor);
        store(records, keys::audit_gap(node, gap.number), &recorded);
    }
    Ok(recorded())
}

/// Checks that a gap describes the current state of its log. Returns the log's node and anchor.
fn check_gap(machine: &Machine, records: &dyn Records, gap: &v1::AuditGap) -> Result<(u16, AnchorRecord), ApplyError> {
    let conflict = |message: String, next: &str| Err(Refusal::new(Code::Conflict, message).next(next).into());
    let node = u16::try_from(gap.node).ok();
    let Some(node) = node.filter(|node| machine.roster.node(*node).is_some()) else {
        return conflict(format!("the cluster has no node {}", gap.node), "symbolon status");
    };
    let loses_anchored_entries = gap.anchored_size == 0 || gap.surviving_size < gap.anchored_size;
    let has_hashes = gap.root.len() == 32 && gap.anchored_root.len() <= 32;
    if !has_hashes || !loses_anchored_entries || gap.surviving_size > gap.size || gap.from_ms > gap.until_ms {
        return Err(Refusal::new(Code::Malformed, format!("the gap of node {node} contradicts itself")).into());
    }
    let anchor = query::audit_anchor(records, node)?.unwrap_or_default();
    let replace = format!("symbolon node replace {node}");
    if !anchor.forked.is_empty() {
        return conflict(
            format!("node {node} has signed two histories of its audit log"),
            &replace,
        );
    }
    if anchor.gap_count >= GAPS_MAX {
        return conflict(format!("the audit log of node {node} has {GAPS_MAX} gaps"), &replace);
    }
    if gap.number != anchor.gap_count + 1 {
        return conflict(format!("another gap of node {node} was recorded first"), CREATE_AGAIN);
    }
    if machine
        .boots
        .get(&node)
        .is_none_or(|boot| boot.counter < gap.boot_counter)
    {
        return conflict(
            format!("boot {} of node {node} is not logged", gap.boot_counter),
            CREATE_AGAIN,
        );
    }
    let names_anchor = anchor
        .head()?
        .is_some_and(|head| head.size == gap.anchored_size && gap.anchored_root == head.root[..]);
    if gap.anchored_size > 0 && !names_anchor {
        return conflict(
            format!("the gap does not name the last anchor of node {node}"),
            CREATE_AGAIN,
        );
    }
    Ok((node, anchor))
}
