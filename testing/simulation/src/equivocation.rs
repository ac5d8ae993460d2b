//! An equivocating node. It shows each other node a different boot, and under that boot signs whatever history that
//! node has.

use crate::environment::Environment;
use crate::hardware::{BootCredentials, Hardware};
use crate::history::EventKind;
use bytes::Bytes;
use std::collections::BTreeMap;
use std::sync::Arc;
use symbolon_node_core::sabotage::FakeHeads;
use symbolon_wire::statements::Signer;
use symbolon_wire::v1;

/// Creates a separate boot for each other node, and returns the function that produces the gossip for each of them.
pub(crate) fn create_boots(hardware: &Hardware, environment: &Arc<Environment>, real_signer: &Signer) -> FakeHeads {
    let faces = environment.others(hardware.node).into_iter().map(|other| {
        let boot_counter = real_signer.boot_counter.saturating_add(other.into());
        let signer = Signer {
            boot_counter,
            ..*real_signer
        };
        (
            other,
            (signer, hardware.generate_boot_keys(&environment.roster, &signer)),
        )
    });
    let faces: BTreeMap<u16, (Signer, BootCredentials)> = faces.collect();
    let environment = Arc::clone(environment);
    Arc::new(move |peer, contested| Some(matching_gossip(&environment, peer, faces.get(&peer)?, contested)))
}

/// Returns gossip with signed heads that match `peer`'s chain at the `contested` indices. The malicious node knows the
/// peer's history because it made that history up.
fn matching_gossip(
    environment: &Environment,
    peer: u16,
    (signer, keys): &(Signer, BootCredentials),
    contested: &[u64],
) -> v1::Gossip {
    let events = environment.recorder.events();
    let heads = contested.iter().filter_map(|contested_index| {
        let chain = events.iter().find_map(|event| match &event.what {
            EventKind::Applied { node, index, chain, .. } if *node == peer && index == contested_index => Some(*chain),
            _ => None,
        })?;
        Some(v1::Head {
            node: signer.node.into(),
            boot_counter: signer.boot_counter,
            index: *contested_index,
            chain: Bytes::copy_from_slice(&chain),
            signature: Bytes::copy_from_slice(&keys.signing.sign(&signer.head(*contested_index, &chain))),
        })
    });
    v1::Gossip {
        heads: heads.collect(),
        boot: Some(keys.statement.clone()),
        ..v1::Gossip::default()
    }
}
