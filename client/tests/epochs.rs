//! Tests reads after a change of nodes, both of versions that were dealt under an earlier roster and of versions that
//! were reshared for a later one.

use crate::common::log::Version;
use crate::common::{Cluster, endpoint, options};
use p256::Scalar;
use p256::elliptic_curve::PrimeField;
use std::collections::BTreeMap;
use symbolon_client::{Client, Code, Misdeed, PutOptions, Who, v1};
use symbolon_crypto::context::{Resharing, ValueContext};
use symbolon_crypto::dealing::{Dealing, Unchecked};

fn sealed_error() -> v1::Error {
    v1::Error {
        code: Code::Sealed as u32,
        ..v1::Error::default()
    }
}

/// A cluster before and after node 4 replaces node 1, with one value that was written before the replacement.
struct NodeReplacement {
    before: Cluster,
    after: Cluster,
    version: Version,
    /// The fragments of the nodes that stayed.
    fragments: BTreeMap<u16, [u8; 64]>,
}

impl NodeReplacement {
    async fn new() -> Self {
        let before = Cluster::start(3).await;
        before
            .client()
            .await
            .put("a/b", b"value", PutOptions::default())
            .await
            .unwrap();
        let after = before.with_first_node_replaced(|_| {});
        let log = before.log.lock().unwrap();
        let version = log.versions[0].clone();
        let fragment_of = |node: &std::sync::Arc<crate::common::server::FakeNode>| {
            (node.index(), *node.fragment(&log, &version).expose())
        };
        let fragments = before.nodes[1..].iter().map(fragment_of).collect();
        drop(log);
        Self {
            before,
            after,
            version,
            fragments,
        }
    }

    /// Adds `version` to the log of the cluster after the replacement, and returns a client of that cluster.
    async fn connect_with_version(&self, version: Version) -> Client {
        {
            let mut log = self.after.log.lock().unwrap();
            log.index = version.log_index;
            log.versions.push(version);
        }
        let hosts: Vec<_> = self
            .after
            .roster
            .nodes
            .iter()
            .map(|node| node.address.clone())
            .collect();
        let pinned = endpoint(&hosts, &self.before.roster);
        Client::connect(pinned, None, self.before.bot.clone(), options())
            .await
            .unwrap()
    }

    /// Returns the version as it is after a resharing: with new fragments of the same key, and without a proof for each
    /// fragment.
    fn reshared(&self) -> Version {
        let scalar = |fragment: &[u8; 64]| {
            let bytes: [u8; 32] = fragment[..32].try_into().unwrap();
            Scalar::from_repr(bytes.into()).unwrap()
        };
        let second = scalar(&self.fragments[&2]);
        let third = scalar(&self.fragments[&3]);
        // Two fragments lie on a line, so the fourth continues the step from the second to the third.
        let old = [(2_u16, second), (3, third), (4, third + third - second)];
        let slope_change = Scalar::from(123_456_789_u64);
        let new = old.map(|(node, value)| {
            let value = value + slope_change * Scalar::from(u64::from(node));
            let mut fragment = [node as u8; 64];
            fragment[..32].copy_from_slice(&value.to_repr());
            (node, fragment)
        });
        let mut version = self.version.clone();
        let roster = &self.after.roster;
        let stored = &mut version.stored;
        (stored.epoch, stored.roster_hash) = (roster.version, roster.hash.to_vec().into());
        (stored.commitments, stored.z) = (Vec::new(), Vec::new());
        stored.resharing = Some(v1::Resharing { batch: 9, attempt: 2 });
        let array = |bytes: &[u8]| <[u8; 16]>::try_from(bytes).unwrap();
        let value = ValueContext {
            cluster: roster.cluster.bytes(),
            tenant: &array(&stored.tenant),
            secret: &array(&stored.secret),
            version: stored.version,
            author: &array(&stored.author),
            write_nonce: stored.write_nonce.as_ref().try_into().unwrap(),
        };
        let unchecked = Unchecked {
            header: &stored.header,
            ciphertext: &stored.ciphertext,
            key_commitment: &stored.key_commitment,
            commitments: &stored.commitments,
            z: &stored.z,
        };
        let sharing = &self.after.log.lock().unwrap().sharing;
        let resharing = Resharing { batch: 9, attempt: 2 };
        let dealing = Dealing::reshared(&value, resharing, sharing, &unchecked).unwrap();
        version.record_hash = *dealing.record_hash();
        version.fragments = Some(new.into());
        version
    }
}

#[tokio::test]
async fn a_version_from_before_a_change_of_nodes_opens_with_the_fragments_of_those_who_stayed() {
    let replacement = NodeReplacement::new().await;
    let mut version = replacement.version.clone();
    version.fragments = Some(replacement.fragments.clone());
    let client = replacement.connect_with_version(version).await;
    let opened = client.get("a/b", None, "").await.unwrap();
    assert_eq!(opened.value.expose(), b"value");
    let nodes: Vec<u16> = opened.receipts.iter().map(|receipt| receipt.node).collect();
    assert!(!nodes.contains(&4), "{nodes:?}");
}

#[tokio::test]
async fn a_version_that_was_shared_anew_opens_with_any_t_fragments() {
    let replacement = NodeReplacement::new().await;
    let client = replacement.connect_with_version(replacement.reshared()).await;
    for sealed_node in [2, 3, 4] {
        replacement.after.all_behave(|node| node.refuse = None);
        replacement
            .after
            .behave(sealed_node, |node| node.refuse = Some(sealed_error()));
        let opened = client.get("a/b", None, "").await.unwrap();
        assert_eq!(opened.value.expose(), b"value", "without node {sealed_node}");
    }
}

#[tokio::test]
async fn who_sends_a_wrong_fragment_of_such_a_version_is_named_once_t_others_answer() {
    let replacement = NodeReplacement::new().await;
    let client = replacement.connect_with_version(replacement.reshared()).await;
    replacement.after.behave(4, |node| node.wrong_fragment = true);
    let mut culprit_count = 0;
    // Which two nodes are asked first depends on how fast they are.
    for _ in 0..20 {
        let opened = client.get("a/b", None, "").await.unwrap();
        assert_eq!(opened.value.expose(), b"value");
        for culprit in &opened.culprits {
            assert_eq!((culprit.who, culprit.what), (Who::Node(4), Misdeed::WrongFragment));
            culprit_count += 1;
        }
    }
    replacement.after.behave(3, |node| node.refuse = Some(sealed_error()));
    let error = client.get("a/b", None, "").await.unwrap_err();
    assert_eq!(error.code, Code::NodeAtFault, "{error}");
    assert!(error.to_string().contains("too few other nodes answer"), "{error}");
    assert!(error.culprits.is_empty(), "{error}");
    assert!(culprit_count > 0, "node 4 was never asked");
}
