//! A two-faced node: it shows each other node a boot of its own, and under it agrees with whatever that node believes.

use crate::environment::Site;
use crate::hardware::{Hardware, Keys};
use crate::history::EventKind;
use bytes::Bytes;
use std::collections::BTreeMap;
use std::sync::Arc;
use symbolon_node_core::sabotage::Faces;
use symbolon_wire::statements::Signer;
use symbolon_wire::v1;

/// One boot for each other node.
pub(crate) fn make(hardware: &Hardware, site: &Arc<Site>, own: &Signer) -> Faces {
    let faces = site.others(hardware.node).into_iter().map(|other| {
        let boot_counter = own.boot_counter.saturating_add(other.into());
        let signer = Signer { boot_counter, ..*own };
        (other, (signer, hardware.keys(&site.roster, &signer)))
    });
    let faces: BTreeMap<u16, (Signer, Keys)> = faces.collect();
    let site = Arc::clone(site);
    Arc::new(move |with, contested| Some(agree(&site, with, faces.get(&with)?, contested)))
}

/// It knows the other node's history because it made it up.
fn agree(site: &Site, with: u16, (signer, keys): &(Signer, Keys), contested: &[u64]) -> v1::Gossip {
    let events = site.recorder.events();
    let heads = contested.iter().filter_map(|asked| {
        let chain = events.iter().find_map(|event| match &event.what {
            EventKind::Applied { node, index, chain, .. } if *node == with && index == asked => Some(*chain),
            _ => None,
        })?;
        Some(v1::Head {
            node: signer.node.into(),
            boot_counter: signer.boot_counter,
            index: *asked,
            chain: Bytes::copy_from_slice(&chain),
            signature: Bytes::copy_from_slice(&keys.signing.sign(&signer.head(*asked, &chain))),
        })
    });
    v1::Gossip {
        heads: heads.collect(),
        boot: Some(keys.statement.clone()),
        ..v1::Gossip::default()
    }
}
