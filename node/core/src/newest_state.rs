//! A consistent view of the newest state, on which a node decides requests.

use crate::machine::{PublishedHandle, PublishedState};
use crate::member::error;
use arc_swap::Guard;
use std::sync::Arc;
use std::time::{Duration, Instant};
use symbolon_store::{Store, StoreView};
use symbolon_wire::{Code, v1};

/// How long to wait for the in-memory view of the replicated state to reach the same log index as the store. The store
/// is normally ahead only while a thread waits to be scheduled. It stays ahead longer only while a snapshot replaces
/// the state.
const PUBLISH_TIMEOUT: Duration = Duration::from_millis(20);

/// Returns the newest in-memory view of the replicated state, which holds the policies, and a view of the store at the
/// same log index. The indices must match, or else older policies would be applied to newer records.
pub(crate) fn newest<'a>(
    handle: &PublishedHandle,
    store: &'a Store,
) -> Result<(Guard<Arc<PublishedState>>, StoreView<'a>), v1::Error> {
    let start = Instant::now();
    loop {
        let (published, reader) = (handle.load(), store.reader());
        let applied = reader.applied_index().map_err(|fault| {
            tracing::error!(%fault, "failed to read the state");
            error(Code::Internal, "the node cannot read its state", "ask another node")
        })?;
        if applied == published.applied {
            return Ok((published, reader));
        }
        if start.elapsed() > PUBLISH_TIMEOUT {
            return Err(error(
                Code::NotFresh,
                "the node is switching to a newer state",
                "try again, or ask another node",
            ));
        }
        std::thread::yield_now();
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::machine::empty_published_state;
    use rand_core::SeedableRng;
    use symbolon_consensus::{Changes, Storage};
    use symbolon_crypto::provider::AwsLc;
    use symbolon_crypto::secret::Secret;
    use symbolon_store::{MemoryDisk, Options};

    fn publish(handle: &PublishedHandle, applied: u64) {
        let published = PublishedState {
            applied,
            ..(**handle.load()).clone()
        };
        handle.store(Arc::new(published));
    }

    /// Commits `index` as the applied position, encoded as consensus stores it: version, term, index. Nothing here
    /// reads the rest.
    fn commit(store: &Store, index: u64) {
        let applied = [&[1][..], &1_u64.to_be_bytes(), &index.to_be_bytes()].concat();
        store.commit(Changes::default(), &[], applied.into()).unwrap();
    }

    #[test]
    fn older_policies_never_decide_about_newer_records() {
        let key = Secret::fill(|bytes| *bytes = [7; 32]);
        let options = Options::new(
            key,
            Arc::new(AwsLc),
            Box::new(rand_chacha::ChaCha20Rng::seed_from_u64(7)),
        );
        let store = Store::open_in_memory(&MemoryDisk::new(), options).unwrap();
        let handle = empty_published_state();
        assert_eq!(newest(&handle, &store).unwrap().0.applied, 0);
        commit(&store, 5);
        let error = newest(&handle, &store).map(|_| ()).unwrap_err();
        assert_eq!(error.code, Code::NotFresh as u32);
        publish(&handle, 5);
        let (published, reader) = newest(&handle, &store).unwrap();
        assert_eq!((published.applied, reader.applied_index().unwrap()), (5, 5));
        // A decision that waits is made on the state that is published meanwhile.
        commit(&store, 6);
        std::thread::scope(|scope| {
            scope.spawn(|| {
                std::thread::sleep(PUBLISH_TIMEOUT / 4);
                publish(&handle, 6);
            });
            // On a busy machine the other thread may come too late for the first decisions.
            let published = std::iter::repeat_with(|| newest(&handle, &store)).find_map(Result::ok);
            assert_eq!(published.unwrap().0.applied, 6);
        });
    }
}
