//! Tests which nodes may repair a fragment together.

use crate::common::SecretFixture;
use prost::Message;
use std::collections::BTreeMap;
use symbolon_crypto::dealing::{BadRepair, Helper, Repair};
use symbolon_crypto::secret::Secret;
use symbolon_state::entry::Kind;
use symbolon_state::testing::NodeKeys;

#[test]
fn a_replaced_node_does_not_help_beside_the_one_that_took_its_place() {
    let mut stage = SecretFixture::new();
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
    let try_repair = |receiver: u16, second_helper: u16| {
        let helpers = [1, second_helper].map(|node| Helper { node, boot: 1 }).to_vec();
        let repair = Repair::new([0; 32], receiver, helpers).unwrap();
        let keys = BTreeMap::from([(second_helper, Secret::fill(|_| ()))]);
        holder.prepare_helper(&repair, 0, &keys).map(|_| ())
    };
    assert_eq!(try_repair(4, 2), Ok(()));
    assert_eq!(try_repair(4, 3), Err(BadRepair::NoHolder(3)));
    assert_eq!(try_repair(3, 2), Err(BadRepair::NoHolder(3)));
}
