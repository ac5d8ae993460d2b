//! Once a node has answered a newer boot of another node, it accepts nothing from that node's older boots.

use rand_core::SeedableRng as _;
use std::sync::Arc;
use std::time::Duration;
use symbolon_crypto::provider::Portable;
use symbolon_crypto::secret::Secret;
use symbolon_custody::admission::BootId;
use symbolon_node_core::fences::Fences;
use symbolon_state::testing::TestCluster;
use symbolon_store::{MemoryDisk, Options, Store};
use symbolon_wire::v1::BootKeys;

/// The index of the node that reboots, as it appears in the node's boot statements.
const NODE: u16 = 1;

fn open(disk: &MemoryDisk, world: &TestCluster) -> (Store, Fences) {
    let rng = Box::new(rand_chacha::ChaCha20Rng::from_seed([1; 32]));
    let key = Secret::fill(|bytes: &mut [u8; 32]| bytes.fill(7));
    let store = Store::open_in_memory(disk, Options::new(key, Arc::new(Portable), rng)).unwrap();
    let fences = Fences::open(store.local(), &world.roster).unwrap();
    (store, fences)
}

/// Returns two boot statements of one node, the older first.
fn boots(world: &mut TestCluster) -> [BootKeys; 2] {
    let older = world.boot_statement(0);
    world.boot(0);
    [older, world.boot_statement(0)]
}

#[tokio::test]
async fn a_raised_fence_survives_a_power_cut() {
    let disk = MemoryDisk::new();
    let mut world = TestCluster::new(1, 3, 1);
    let [older, newer] = boots(&mut world);
    let (store, fences) = open(&disk, &world);
    assert_eq!(fences.raise(NODE, &newer).await.unwrap(), None);
    disk.crash();
    drop((store, fences));
    let (_store, fences) = open(&disk, &world);
    assert_eq!(fences.superseding(NODE, &BootId::of(&older)), Some(newer.clone()));
    assert_eq!(
        fences.raise(NODE, &older).await.unwrap(),
        Some(newer),
        "and is not lowered"
    );
}

#[tokio::test(start_paused = true)]
async fn a_fence_waits_for_current_frames_then_blocks_the_older_boot() {
    let disk = MemoryDisk::new();
    let mut world = TestCluster::new(1, 3, 1);
    let [older, newer] = boots(&mut world);
    let (_store, fences) = open(&disk, &world);
    let older_id = BootId::of(&older);
    let frame = fences.admit_frame(NODE, &older_id).await.unwrap();
    let mut rising = Box::pin(fences.raise(NODE, &newer));
    let raised = tokio::time::timeout(Duration::from_secs(1), &mut rising).await;
    assert!(raised.is_err(), "it rose while a frame was worked on");
    drop(frame);
    assert_eq!(rising.await.unwrap(), None);
    assert_eq!(fences.admit_frame(NODE, &older_id).await.unwrap_err().as_ref(), &newer);
    assert!(fences.admit_frame(NODE, &BootId::of(&newer)).await.is_ok());
    assert!(
        fences.admit_frame(2, &older_id).await.is_ok(),
        "another node's boots are their own"
    );
}

#[test]
fn each_seeded_bug_is_found_by_its_test_here() {
    symbolon_sabotage::caught_in(file!());
}
