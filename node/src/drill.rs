//! Tests whether a backup would bring this node back: restores it beside the node's data, opens it with the node's
//! token, and reads every fragment and audit entry in it. The node may run meanwhile, and the drill leaves nothing
//! behind.

use crate::backup::{self, OfflineError};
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
use symbolon_store::Store;
use symbolon_wire::rosters::Rosters;

/// Where the backup is restored, in the node's folder.
const SCRATCH: &str = "drill";
/// Versions read in one go.
const PAGE: usize = 256;

/// Why a backup would not bring the node back, or could not be tested.
#[derive(Debug, thiserror::Error)]
pub(crate) enum DrillError {
    /// It cannot be restored.
    #[error(transparent)]
    Restore(#[from] OfflineError),
    /// It does not open.
    #[error("the backup does not open: {0}")]
    Open(#[from] RunError),
    /// Its keys open only together with operators.
    #[error(
        "each block of the backup is whole, but its keys open only together with the operators, who unseal a node that \
         runs; so no fragment was tried"
    )]
    Sealed,
    /// Fragments in the backup that do not open.
    #[error("{count} of {of} fragments in the backup do not open; make a new one")]
    Fragments {
        /// How many.
        count: u64,
        /// Of how many.
        of: u64,
    },
}

impl From<symbolon_store::StoreFault> for DrillError {
    fn from(fault: symbolon_store::StoreFault) -> Self {
        Self::Open(fault.into())
    }
}

impl From<symbolon_state::Fault> for DrillError {
    fn from(fault: symbolon_state::Fault) -> Self {
        Self::Open(fault.into())
    }
}

/// Tests the backup `from`, and describes what is in it.
pub(crate) async fn drill(mut config: Config, from: &Path) -> Result<String, DrillError> {
    config.data = backup::working_folder(&config.data, SCRATCH)?;
    let found = open(&config, from).await;
    backup::clear(&config.data)?;
    found
}

async fn open(config: &Config, from: &Path) -> Result<String, DrillError> {
    let begun = Instant::now();
    backup::fetch(config, from)?;
    let restored = begun.elapsed();
    let known = rosters::of_member(config)?;
    let unsealing = run::unsealing(config, known.newest())?;
    let state_key = unsealing.state_key().ok_or(DrillError::Sealed)?;
    let store = Store::open(
        &config.data.join("db"),
        run::options(state_key).map_err(RunError::from)?,
    )?;
    let genesis = Rosters::since(known.genesis().clone());
    let known = run::newest(&store, &genesis, known)?;
    let holder = run::holder(config, &store, unsealing.token(), &known, Arc::new(AwsLc)).await?;
    let fragments = fragments(&store, &holder)?;
    let audit = store.audit().map_err(RunError::from)?;
    let root = audit.verify().map_err(RunError::from)?;
    Ok(format!(
        "node {node} would come back from this backup\n\
         log        up to entry {applied}\n\
         fragments  {opened} opened with this node's token{without}\n\
         audit log  {size} entries, whole; root {root}\n\
         time       {restored:.1} s to restore, {all:.1} s in all\n",
        node = config.node,
        applied = store.reader().applied_index()?,
        opened = fragments.opened,
        without = match fragments.missing {
            0 => String::new(),
            missing => format!("; {missing} versions have none here, the other nodes hold theirs"),
        },
        size = audit.size(),
        root = hex::encode(root),
        restored = restored.as_secs_f64(),
        all = begun.elapsed().as_secs_f64(),
    ))
}

#[derive(Default)]
struct Fragments {
    opened: u64,
    /// Versions without a fragment.
    missing: u64,
}

/// Opens this node's fragment of every version that can still be read.
fn fragments(store: &Store, holder: &Holder) -> Result<Fragments, DrillError> {
    let (reader, local) = (store.reader(), store.local());
    let view = ViewAdapter::new(&reader);
    let now_ms = Clock::read(&view)?.log_time_ms();
    let (mut found, mut broken, mut after) = (Fragments::default(), 0, None);
    loop {
        let page = query::all_versions(&view, after, PAGE)?;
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
                None => found.missing += 1,
                Some(at_rest) => match holder.try_open(&record, &at_rest) {
                    Ok(()) => found.opened += 1,
                    Err(NoValidFragment::DoesNotOpen) => broken += 1,
                },
            }
        }
    }
    match broken {
        0 => Ok(found),
        count => Err(DrillError::Fragments {
            count,
            of: count + found.opened,
        }),
    }
}
