//! Tests the boot statements that nodes store about each other. Only a few are stored for a node that makes them up. A
//! statement that arrives with a head counts even if it is not stored.

use symbolon_crypto::provider::Portable;
use symbolon_crypto::sign::SigningKey;
use symbolon_node_core::evidence::Boots;
use symbolon_state::testing::TestCluster;
use symbolon_wire::v1::BootKeys;

/// Returns a boot statement of the first node, with a new signing key.
fn boot(world: &mut TestCluster, counter: u64) -> BootKeys {
    world.nodes[0].signing = SigningKey::generate(&mut world.rng);
    world.nodes[0].boots = counter;
    world.boot_statement(0)
}

#[test]
fn only_the_last_boots_of_one_counter_are_kept() {
    let mut world = TestCluster::new(1, 3, 1);
    let boots = Boots::default();
    let statements: Vec<BootKeys> = (0..10).map(|_| boot(&mut world, 7)).collect();
    for statement in &statements {
        assert!(boots.verify_and_cache(&world.roster, &Portable, statement).is_some());
    }
    let stored: Vec<BootKeys> = boots
        .of_boot(1, 7)
        .iter()
        .map(|seen| (*seen.statement).clone())
        .collect();
    assert_eq!(stored, statements[6..]);
}

#[test]
fn a_displaced_boot_is_checked_again_when_shown() {
    let mut world = TestCluster::new(1, 3, 1);
    let boots = Boots::default();
    let first = boot(&mut world, 7);
    for counter in 8..100 {
        let made_up = boot(&mut world, counter);
        boots.verify_and_cache(&world.roster, &Portable, &made_up).unwrap();
    }
    assert_eq!(
        boots
            .verify_and_cache(&world.roster, &Portable, &first)
            .map(|seen| seen.boot.counter),
        Some(7)
    );
    assert!(
        boots.of_boot(1, 7).is_empty(),
        "it is not kept, and counts with what it comes with"
    );
    let mut forged = first;
    forged.boot_counter = 200;
    assert!(boots.verify_and_cache(&world.roster, &Portable, &forged).is_none());
}
