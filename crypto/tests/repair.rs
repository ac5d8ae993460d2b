//! Tests that t helpers restore a lost fragment exactly as it was dealt, and that no single helper's part reveals a
//! fragment.

use std::collections::BTreeMap;

use crate::common::{Fixture, dealing, sharing};
use serde::Deserialize;
use symbolon_crypto::{
    dealing::{BadRepair, Fragment, Helper, MaskSeed, Repair, RepairPart, Sharing, check_fragment},
    secret::Secret,
};

#[derive(Deserialize)]
struct Case {
    name: String,
    indices: Vec<u16>,
    session: String,
    dealing_digest: String,
    receiver: u16,
    helpers: Vec<HelperVector>,
    repaired: String,
}

#[derive(Deserialize)]
struct HelperVector {
    node: u16,
    boot: u64,
    mask_seed: String,
    fragment: String,
    part: String,
}

fn array(hex: &str) -> [u8; 32] {
    hex::decode(hex).unwrap().try_into().unwrap()
}

fn seed(bytes: [u8; 32]) -> MaskSeed {
    MaskSeed::new(Secret::fill(|to| *to = bytes))
}

/// Returns the mask keys that the helper `node` shares with each other helper. The key of a pair is derived from the
/// seed of the node with the lower index.
fn mask_keys(repair: &Repair, seeds: &BTreeMap<u16, MaskSeed>, node: u16) -> BTreeMap<u16, Secret<32>> {
    let others = seeds.keys().copied().filter(|other| *other != node);
    let key = |other: u16| seeds[&node.min(other)].key(repair, node.max(other));
    others.map(|other| (other, key(other))).collect()
}

#[test]
fn repairs_of_an_independent_implementation_are_reproduced() {
    let cases: Vec<Case> = serde_json::from_str(include_str!("vectors/repair.json")).unwrap();
    assert_eq!(cases.len(), 4);
    for case in cases {
        let n = u16::try_from(case.indices.len()).unwrap();
        let sharing = Sharing::new(0, [0; 32], n, n / 2 + 1, case.indices.clone()).unwrap();
        let helpers = case.helpers.iter().map(|helper| Helper {
            node: helper.node,
            boot: helper.boot,
        });
        let repair = Repair::new(array(&case.session), case.receiver, helpers.collect()).unwrap();
        let seeds = case
            .helpers
            .iter()
            .map(|helper| (helper.node, seed(array(&helper.mask_seed))))
            .collect();
        let dd = array(&case.dealing_digest);
        let mut parts = Vec::new();
        for helper in &case.helpers {
            let fragment = Fragment::from_slice(&hex::decode(&helper.fragment).unwrap()).unwrap();
            let helper_state = repair.helping(&sharing, Some, helper.node, &mask_keys(&repair, &seeds, helper.node));
            let part = helper_state.unwrap().part(&dd, &fragment);
            assert_eq!(hex::encode(part.expose()), helper.part, "{}", case.name);
            parts.push(RepairPart::from_slice(part.expose()).unwrap());
        }
        assert_eq!(
            hex::encode(RepairPart::sum(&parts).expose()),
            case.repaired,
            "{}",
            case.name
        );
    }
}

/// Repairs the fragment of `receiver` in `fixture` with the nodes in `helpers`.
fn repair(fixture: &Fixture, receiver: u16, helpers: &[u16]) -> Fragment {
    let sharing = sharing(&fixture.bound);
    let to_helper = |node: &u16| Helper { node: *node, boot: 7 };
    let repair = Repair::new([9; 32], receiver, helpers.iter().map(to_helper).collect()).unwrap();
    let seeds = helpers
        .iter()
        .map(|node| (*node, seed([u8::try_from(*node).unwrap(); 32])))
        .collect();
    let parts: Vec<RepairPart> = helpers
        .iter()
        .map(|node| {
            let place = fixture.bound.indices.iter().position(|index| index == node).unwrap();
            let helper_state = repair
                .helping(&sharing, Some, *node, &mask_keys(&repair, &seeds, *node))
                .unwrap();
            helper_state.part(&fixture.dealt.dd, &fixture.fragment(place))
        })
        .collect();
    RepairPart::sum(&parts)
}

#[test]
fn every_t_helpers_give_each_node_the_fragment_that_it_was_dealt() {
    for (indices, sets) in [
        (vec![1, 2, 3], vec![vec![1, 2], vec![1, 3], vec![2, 3]]),
        (vec![1, 2, 3, 4, 5], vec![vec![1, 2, 3], vec![2, 4, 5], vec![1, 3, 5]]),
        (vec![1, 2, 3, 4, 5, 6, 7], vec![vec![1, 2, 3, 4], vec![2, 4, 6, 7]]),
    ] {
        let fixture = Fixture::new(&indices, b"value");
        let sharing = sharing(&fixture.bound);
        let dealing = dealing(&fixture.bound, &sharing, &fixture.dealt);
        for helpers in sets {
            for (place, &receiver) in indices.iter().enumerate().filter(|(_, node)| !helpers.contains(node)) {
                let repaired = repair(&fixture, receiver, &helpers);
                assert_eq!(repaired.expose(), fixture.fragment(place).expose());
                check_fragment(&dealing, receiver, repaired).unwrap();
            }
        }
    }
}

#[test]
fn who_may_not_repair_together_is_told_why() {
    let sharing = sharing(&Fixture::new(&[1, 2, 3, 4, 5], b"value").bound);
    let try_repair = |receiver, nodes: &[u16]| {
        let helpers = nodes.iter().map(|&node| Helper { node, boot: 1 }).collect();
        let repair = Repair::new([0; 32], receiver, helpers)?;
        let keys = nodes.iter().map(|node| (*node, Secret::fill(|_| ()))).collect();
        repair.helping(&sharing, Some, nodes[0], &keys).map(|_| ())
    };
    assert_eq!(try_repair(1, &[2, 3, 4]), Ok(()));
    assert_eq!(try_repair(2, &[2, 3, 4]), Err(BadRepair::HelpsItself(2)));
    assert_eq!(try_repair(1, &[2, 4, 3]), Err(BadRepair::Order));
    assert_eq!(try_repair(1, &[2, 3, 3]), Err(BadRepair::Order));
    assert_eq!(try_repair(1, &[2, 3]), Err(BadRepair::Count { needed: 3, found: 2 }));
    assert_eq!(
        try_repair(1, &[2, 3, 4, 5]),
        Err(BadRepair::Count { needed: 3, found: 4 })
    );
    assert_eq!(try_repair(1, &[2, 3, 6]), Err(BadRepair::NoHolder(6)));
    assert_eq!(try_repair(6, &[2, 3, 4]), Err(BadRepair::NoHolder(6)));
    let repair = Repair::new([0; 32], 1, [2, 3, 4].map(|node| Helper { node, boot: 1 }).to_vec()).unwrap();
    let result = repair.helping(&sharing, Some, 3, &BTreeMap::from([(2, Secret::fill(|_| ()))]));
    assert_eq!(result.unwrap_err(), BadRepair::NoKey(3, 4));
}

/// If two helpers shared a key with a third, each could take the other's masks off its part.
#[test]
fn each_pair_of_helpers_has_a_key_of_its_own_for_each_repair() {
    let new_repair = |session, receiver, boot| {
        let helpers = [1, 2, 3].map(|node| Helper { node, boot });
        Repair::new([session; 32], receiver, helpers.to_vec()).unwrap()
    };
    let repairs = [
        new_repair(1, 4, 1),
        new_repair(2, 4, 1),
        new_repair(1, 5, 1),
        new_repair(1, 4, 2),
    ];
    let own_seed = seed([7; 32]);
    let keys = repairs
        .iter()
        .flat_map(|repair| [2, 3].map(|other| *own_seed.key(repair, other).expose()));
    let distinct: std::collections::BTreeSet<[u8; 32]> = keys.collect();
    assert_eq!(distinct.len(), 8);
}

#[test]
fn each_seeded_bug_is_found_by_its_test_here() {
    symbolon_sabotage::caught_in(file!());
}
