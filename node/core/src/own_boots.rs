//! The statements of this node's own boots. Its audit log has entries from every boot, even from those that exited
//! before the cluster logged them, for example between unsealing and serving. Without a statement nobody could
//! distinguish these entries from forged ones.

use crate::machine::ViewAdapter;
use bytes::Bytes;
use prost::Message;
use std::collections::{BTreeMap, BTreeSet};
use symbolon_consensus::{Durability, StoreFault};
use symbolon_state::{Fault, View, query};
use symbolon_store::{LocalOp, LocalRecords, Store};
use symbolon_wire::v1;

/// The first key byte of the local (unreplicated) records that hold the certified keys of this node's own boots. The
/// boot counter follows it in the key.
const STATEMENT_RECORD_KIND: u8 = 0x0b;

fn key(counter: u64) -> Vec<u8> {
    [&[STATEMENT_RECORD_KIND][..], &counter.to_be_bytes()].concat()
}

/// Stores this boot's statement (its certified public keys), before the boot writes to the audit log. For each earlier
/// boot that left no statement, `create_statement` creates one, so that the node's identity key vouches for that boot's
/// audit entries.
///
/// # Errors
/// Returns the errors of `create_statement` and of the store.
pub async fn store_statements<E: From<Fault> + From<StoreFault>>(
    store: &Store,
    boot: &v1::BootKeys,
    create_statement: impl Fn(u64) -> Result<v1::BootKeys, E>,
) -> Result<(), E> {
    let node = u16::try_from(boot.node).unwrap_or_default();
    let logged = counters(&query::boots(&ViewAdapter::new(&store.reader()), node)?);
    let local = store.local();
    let stored = counters(&local_statements(&local)?);
    let shared = shared_counters(&local, &ViewAdapter::new(&store.reader()), boot)?;
    let put = |statement: &v1::BootKeys| {
        let bytes = Bytes::from(statement.encode_to_vec());
        LocalOp::Put(key(statement.boot_counter), bytes)
    };
    // Statements that the cluster has logged by now are no longer needed locally.
    let mut batch: Vec<LocalOp> = stored
        .intersection(&logged)
        .filter(|counter| !shared.contains(counter))
        .map(|counter| LocalOp::Delete(key(*counter)))
        .collect();
    for counter in (1..boot.boot_counter).filter(|counter| !logged.contains(counter) && !stored.contains(counter)) {
        batch.push(put(&create_statement(counter)?));
    }
    batch.push(put(boot));
    Ok(local.write_from_reserve(batch, Durability::Synced).await?)
}

/// Returns the statements (certified public keys) of all boots of this node, oldest first. They come from the
/// replicated log and from this node's local records.
pub(crate) fn all(local: &LocalRecords, view: &(impl View + ?Sized), node: u16) -> Result<Vec<v1::BootKeys>, Fault> {
    let statements: BTreeMap<u64, v1::BootKeys> = local_statements(local)?
        .into_iter()
        .chain(query::boots(view, node)?)
        .map(|statement| (statement.boot_counter, statement))
        .collect();
    Ok(statements.into_values().collect())
}

/// Returns the counters that this disk has used before `boot`, and under which the cluster has logged another process. That
/// one has served from another disk, whose audit entries this one lacks.
pub(crate) fn shared_counters(
    local: &LocalRecords,
    view: &(impl View + ?Sized),
    boot: &v1::BootKeys,
) -> Result<BTreeSet<u64>, Fault> {
    let mut own = local_statements(local)?;
    own.retain(|statement| statement.boot_counter < boot.boot_counter);
    if own.is_empty() {
        return Ok(BTreeSet::new());
    }
    let logged = query::boots(view, u16::try_from(boot.node).unwrap_or_default())?;
    own.retain(|own| {
        let has_other_key =
            |other: &v1::BootKeys| other.boot_counter == own.boot_counter && other.signing_key != own.signing_key;
        logged.iter().any(has_other_key)
    });
    Ok(counters(&own))
}

/// Returns the statements (certified public keys) of this node's boots that are stored in its local, unreplicated
/// records.
fn local_statements(local: &LocalRecords) -> Result<Vec<v1::BootKeys>, Fault> {
    const BROKEN: Fault = Fault::InvariantViolated {
        rule: "a node reads the statements of its own boots",
    };
    let stored = local
        .scan(&[STATEMENT_RECORD_KIND], None, usize::MAX)
        .map_err(|_| BROKEN)?;
    stored
        .into_iter()
        .map(|(_, bytes)| v1::BootKeys::decode(bytes).map_err(|_| BROKEN))
        .collect()
}

fn counters(statements: &[v1::BootKeys]) -> BTreeSet<u64> {
    statements.iter().map(|statement| statement.boot_counter).collect()
}
