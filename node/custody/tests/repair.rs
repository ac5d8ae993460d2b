//! Which nodes may repair a fragment together.

use crate::common::Stage;
use prost::Message;
use std::collections::BTreeMap;
use symbolon_crypto::dealing::{BadRepair, Helper, Repair};
use symbolon_crypto::secret::Secret;
use symbolon_state::entry::Kind;
use symbolon_state::testing::NodeKeys;

#[test]
fn a_replaced_node_does_not_help_beside_the_one_that_took_its_place() {
    let mut stage = Stage::new();
    let world = &mut stage.world;
    let joining = NodeKeys::new(&mut world.rng);
    let step = world.successor(&[3], vec![joining.entry(4, "region-3")]);
    world.apply(Kind::Successor.number(), step.encode_to_vec().into());
    for node in [1, 2, 4] {
        let signed = match node {
            4 => world.successor_signed(4, &joining.identity),
            node => world.successor_signed(node, &world.nodes[usize::from(node) - 1].identity),
        };
        world.apply(Kind::SuccessorSigned.number(), signed.encode_to_vec().into());
    }
    let holder = stage.holder(0);
    let helping = |receiver: u16, other: u16| {
        let helpers = [1, other].map(|node| Helper { node, boot: 1 }).to_vec();
        let repair = Repair::new([0; 32], receiver, helpers).unwrap();
        let keys = BTreeMap::from([(other, Secret::fill(|_| ()))]);
        holder.helping(&repair, 0, &keys).map(|_| ())
    };
    assert_eq!(helping(4, 2), Ok(()));
    assert_eq!(helping(4, 3), Err(BadRepair::NoHolder(3)));
    assert_eq!(helping(3, 2), Err(BadRepair::NoHolder(3)));
}
