//! Tests whether a backup can restore this node: restores it beside the node's data, opens it with the node's HSM
//! token, and reads every fragment and audit entry in it. The node may run meanwhile, and the test leaves nothing
//! behind.

use crate::backup::{self, BackupCommandError, OPEN_STORE_BYTES, Room, Source};
use crate::config::Config;
use crate::rosters;
use crate::run::{self, RunError};
use std::path::Path;
use std::sync::Arc;
use std::time::Instant;
use symbolon_crypto::provider::AwsLc;
use symbolon_custody::fragments::{Holder, NoValidFragment};
use symbolon_node_core::machine::ViewAdapter;
use symbolon_node_core::{is_readable, own_key};
use symbolon_state::{Clock, query};
use symbolon_store::{Options, Store};
use symbolon_wire::rosters::Rosters;

/// The name of the temporary directory into which the backup is restored.
const SCRATCH_DIR: &str = "drill";
/// The number of secret versions that are read at a time.
const PAGE_SIZE: usize = 256;

/// The reason why a backup would not restore the node, or could not be tested.
#[derive(Debug, thiserror::Error)]
pub(crate) enum DrillError {
    /// The backup cannot be restored.
    #[error(transparent)]
    Restore(#[from] BackupCommandError),
    /// The restored data cannot be opened.
    #[error("cannot open the backup: {0}")]
    Open(#[from] RunError),
    /// The backup's keys cannot be decrypted without operators who unseal them.
    #[error(
        "each block of the backup is intact, but its keys can only be unsealed by operators on a running \
         node, so no fragment was tried{}", taken.as_ref().map(|time| format!("; it was taken at {time}")).unwrap_or_default()
    )]
    Sealed {
        /// When the backup was taken, if it says so.
        taken: Option<String>,
    },
    /// Some fragments in the backup cannot be decrypted.
    #[error("{count} of {total} fragments in the backup cannot be decrypted; make a new backup")]
    Fragments {
        /// The number of fragments that cannot be decrypted.
        count: u64,
        /// The total number of fragments.
        total: u64,
    },
}

impl From<symbolon_store::StoreFault> for DrillError {
    fn from(fault: symbolon_store::StoreFault) -> Self {
        match fault {
            symbolon_store::StoreFault::Corrupt { what, .. } => BackupCommandError::Damaged {
                name: format!("its {what}"),
            }
            .into(),
            _ => Self::Open(fault.into()),
        }
    }
}

impl From<symbolon_state::Fault> for DrillError {
    fn from(fault: symbolon_state::Fault) -> Self {
        Self::Open(fault.into())
    }
}

/// Tests whether a backup can restore this node, and returns a report of its contents. The test restores it inside
/// `scratch`, or else beside the node's data, and reads every fragment and audit entry.
pub(crate) async fn drill(mut config: Config, source: Source, scratch: Option<&Path>) -> Result<String, DrillError> {
    backup::marks::require_not_replaced(&config.data)?;
    let doubtful_backups_ms = backup::times::doubtful_backups_ms(&config.data);
    // The nodes may share `scratch`, and their processes may have the same id.
    let name = format!("{SCRATCH_DIR}-{}", config.node);
    let (directory, _removal) = backup::working_directory(scratch.unwrap_or(&config.data), &name)?;
    let room = Room::at(&directory, &config)?;
    room.require(OPEN_STORE_BYTES)?;
    let _claim = backup::claim_working_directory(&directory)?;
    config.data = directory;
    let watch = room.cancel_when_needed();
    let report = restore_and_verify(&config, source, &room, &doubtful_backups_ms).await;
    drop(watch);
    backup::remove_working_directory(&config.data)?;
    report
}

async fn restore_and_verify(
    config: &Config,
    source: Source,
    room: &Room,
    doubtful_backups_ms: &[std::ops::Range<u64>],
) -> Result<String, DrillError> {
    let started = Instant::now();
    let taken_ms = backup::restore_data(config, source, room)?;
    let taken = taken_ms.map(backup::format_time);
    let restore_time = started.elapsed();
    let known_rosters = rosters::load_for_member(config)?;
    let unsealing = run::start_unsealing(config, known_rosters.newest())?;
    let state_key = unsealing.state_key().ok_or(DrillError::Sealed { taken })?;
    room.require(OPEN_STORE_BYTES)?;
    let store = Store::open(
        &config.data.join(backup::STORE_DIR),
        Options {
            may_compact: false,
            ..run::store_options(state_key).map_err(RunError::from)?
        },
    )?;
    let genesis = Rosters::since(known_rosters.genesis().clone());
    let known_rosters = run::newest_rosters(&store, &genesis, known_rosters)?;
    let holder = run::open_holder(config, &store, unsealing.token(), &known_rosters, Arc::new(AwsLc)).await?;
    let fragments = check_fragments(&store, &holder)?;
    let audit = store.audit().map_err(RunError::from)?;
    let root = audit.verify().map_err(RunError::from)?;
    Ok(format!(
        "node {node} would come back from this backup, unless {exception}\n\
         log        up to entry {applied}\n\
         fragments  {opened} opened with this node's token{without}\n\
         audit log  {size} entries, {completeness}; root {root}\n\
         time       {restored:.1} s to restore, {all:.1} s in all\n",
        node = config.node,
        exception = match doubtful_backups_ms
            .iter()
            .any(|times| times.contains(&taken_ms.unwrap_or_default()))
        {
            true =>
                "it has changes that the cluster has lost, which would freeze it: docs/operations/frozen-node.md, step 4",
            false => "operators have declared it lost or replaced it",
        },
        applied = store.reader().applied_index()?,
        opened = fragments.opened,
        without = match fragments.missing {
            0 => String::new(),
            missing => format!("; {missing} versions have none here, or an unproven one, which was not tested"),
        },
        size = audit.size(),
        completeness = match audit.kept_from() {
            0 => "whole".to_owned(),
            archived => format!("of which {archived} are archived, and not in this backup"),
        },
        root = hex::encode(root),
        restored = restore_time.as_secs_f64(),
        all = started.elapsed().as_secs_f64(),
    ))
}

#[derive(Default)]
struct FragmentCounts {
    opened: u64,
    /// The number of versions for which this node has no fragment.
    missing: u64,
}

/// Decrypts this node's fragment of every secret version that can still be read, and returns the counts.
fn check_fragments(store: &Store, holder: &Holder) -> Result<FragmentCounts, DrillError> {
    let (reader, local) = (store.reader(), store.local());
    let view = ViewAdapter::new(&reader);
    let now_ms = Clock::read(&view)?.log_time_ms();
    let mut counts = FragmentCounts::default();
    let mut undecryptable = 0;
    let mut after = None;
    loop {
        let page = query::all_versions(&view, after, PAGE_SIZE)?;
        let Some((last, _)) = page.last() else { break };
        after = Some(*last);
        for ((secret, version), state) in page {
            if !is_readable(&state, now_ms) {
                continue;
            }
            let Some((record, _)) = query::version(&view, secret, version)? else {
                continue;
            };
            match local.get(&own_key(&record))? {
                None => counts.missing += 1,
                Some(at_rest) => match holder.try_open(&record, &at_rest) {
                    Ok(()) => counts.opened += 1,
                    Err(NoValidFragment::DoesNotOpen) => undecryptable += 1,
                },
            }
        }
    }
    match undecryptable {
        0 => Ok(counts),
        count => Err(DrillError::Fragments {
            count,
            total: count + counts.opened,
        }),
    }
}
