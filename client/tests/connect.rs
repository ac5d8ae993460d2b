//! Tests how the client verifies a node: rosters, certificates, boot statements and the key exchange.

use crate::common::server::NodeKeys;
use crate::common::{Cluster, endpoint, options, short_timeouts, signing_key};
#[allow(dead_code, unreachable_pub, reason = "each test file uses its own part")]
use bytes::Bytes;
use std::net::UdpSocket;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;
use symbolon_client::{Client, Code, Endpoint, Error, Options, PutOptions, audit, v1};
use symbolon_crypto::provider::AwsLc;
use symbolon_wire::roster::Roster;

async fn bootstrap(cluster: &Cluster) -> Result<Client, Error> {
    Client::connect(cluster.endpoint(), None, cluster.bot.clone(), options()).await
}

/// Connects to a cluster in which `change` alters node 1, and nodes 2 and 3 are down. Returns the error.
async fn connect_error_with_altered_node_1(change: impl Fn(&mut NodeKeys)) -> Error {
    let cluster = Cluster::start_with(3, |index, keys| {
        if index == 1 {
            change(keys);
        }
    })
    .await;
    for node in &cluster.nodes[1..] {
        node.endpoint.close(0u32.into(), b"gone");
    }
    cluster
        .client_of(cluster.bot.clone(), short_timeouts())
        .await
        .unwrap_err()
}

#[tokio::test]
async fn the_roster_comes_from_any_node_and_is_verified_from_the_pinned_hash() {
    let cluster = Cluster::start(3).await;
    let client = bootstrap(&cluster).await.unwrap();
    assert_eq!(client.roster().hash, cluster.roster.hash);
    assert_eq!(client.roster().encoded, cluster.roster.encoded, "to be cached as it is");
    client.put("a/b", b"value", PutOptions::default()).await.unwrap();
}

#[tokio::test]
async fn a_client_follows_a_cluster_whose_nodes_have_changed() {
    let mut genesis = Cluster::start(3).await;
    let mut first = genesis.with_first_node_replaced(|_| {});
    let second = first.with_first_node_replaced(|_| {});
    genesis.nodes.clear();
    first.nodes.clear();
    let hosts: Vec<_> = second.roster.nodes.iter().map(|node| node.address.clone()).collect();
    let pinned = endpoint(&hosts, &genesis.roster);
    for cached_rosters in [
        None,
        Some(genesis.roster.encoded.clone()),
        Some(first.roster.encoded.clone()),
    ] {
        let options = Options {
            connect_timeout: Duration::from_secs(3),
            ..options()
        };
        let client = Client::connect(pinned.clone(), cached_rosters, genesis.bot.clone(), options)
            .await
            .unwrap();
        assert_eq!((client.roster().version, client.roster().indices()), (2, vec![3, 4, 5]));
        client.put("a/b", b"value", PutOptions::default()).await.unwrap();
        let opened = client.get("a/b", None, "").await.unwrap();
        assert_eq!(opened.value.expose(), b"value");
    }
    // The nodes have made decisions, which an auditor verifies from genesis.
    let client = Client::connect(pinned, None, genesis.bot.clone(), options())
        .await
        .unwrap();
    let folder = tempfile::tempdir().unwrap();
    let logs = [3, 4, 5].map(|node| (node, folder.path().join(node.to_string())));
    let mut entries = 0;
    for (node, folder) in &logs {
        let exported = audit::export(&client, *node, folder).await.unwrap();
        assert_eq!(audit::verify_dir(folder, &genesis.roster.hash).unwrap(), exported);
        entries += exported.size;
    }
    assert!(entries > 0);
}

#[tokio::test]
async fn a_client_that_knows_a_later_roster_does_not_go_back() {
    let genesis = Cluster::start(3).await;
    let next = genesis.with_first_node_replaced(|_| {});
    let connect = |cluster: &Cluster, cached_rosters| {
        let hosts: Vec<_> = cluster.roster.nodes.iter().map(|node| node.address.clone()).collect();
        let pinned = endpoint(&hosts, &genesis.roster);
        Client::connect(pinned, cached_rosters, genesis.bot.clone(), options())
    };
    let cached_rosters = connect(&next, None).await.unwrap().rosters();
    assert_eq!(
        connect(&next, Some(cached_rosters.clone())).await.unwrap().rosters(),
        cached_rosters
    );
    drop(next);
    let error = connect(&genesis, Some(cached_rosters)).await.unwrap_err();
    assert!(error.to_string().contains("not the one of this cluster"), "{error}");
}

#[tokio::test]
async fn a_connected_client_follows_too() {
    let genesis = Cluster::start(3).await;
    let client = genesis.client().await;
    client.put("a/b", b"before", PutOptions::default()).await.unwrap();
    let next = genesis.with_first_node_replaced(|_| {});
    {
        let (mut old, new) = (genesis.log.lock().unwrap(), next.log.lock().unwrap());
        (old.genesis, old.steps) = (new.genesis.clone(), new.steps.clone());
    }
    // A node that now belongs to the later roster has restarted.
    genesis.behave(2, |behaviour| behaviour.loses_connection = true);
    for _ in 0..200 {
        // The other nodes answer until the client switches to the new roster.
        client.list("", "", 10).await.unwrap();
        if client.roster().version == 1 {
            break;
        }
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
    assert_eq!(client.roster().indices(), [2, 3, 4]);
    client.put("a/b", b"after", PutOptions::default()).await.unwrap();
}

#[tokio::test]
async fn a_client_does_not_follow_to_nodes_that_no_operator_has_named() {
    let mut genesis = Cluster::start(3).await;
    let forged = genesis.with_first_node_replaced(|roster| roster.operators.clear());
    let hosts: Vec<_> = forged
        .nodes
        .iter()
        .map(|node| node.endpoint.local_addr().unwrap().to_string())
        .collect();
    genesis.nodes.clear();
    let pinned = endpoint(&hosts, &genesis.roster);
    let error = Client::connect(pinned, None, genesis.bot.clone(), options())
        .await
        .unwrap_err();
    assert_eq!(error.code, Code::NotTheNode);
    assert!(
        error.to_string().contains("0 of 1 operators have signed roster 1"),
        "{error}"
    );
}

#[tokio::test]
async fn an_invalid_cached_roster_is_ignored() {
    let cluster = Cluster::start(3).await;
    let other = Cluster::start(3).await;
    for cached in [Bytes::from_static(b"garbage"), other.roster.encoded.clone()] {
        let client = Client::connect(cluster.endpoint(), Some(cached), cluster.bot.clone(), options())
            .await
            .unwrap();
        assert_eq!(client.roster().hash, cluster.roster.hash);
    }
}

#[tokio::test]
async fn a_cluster_with_another_genesis_is_refused_and_sees_no_identity() {
    let cluster = Cluster::start(3).await;
    let other = Cluster::start(3).await;
    // The address combines the hosts of one cluster with the genesis hash of the other.
    let hosts: Vec<_> = other.roster.nodes.iter().map(|node| node.address.clone()).collect();
    let mismatched_endpoint = endpoint(&hosts, &cluster.roster);
    let error = Client::connect(mismatched_endpoint, None, cluster.bot.clone(), options())
        .await
        .unwrap_err();
    assert_eq!(error.code, Code::NotTheNode, "{error}");
    assert!(error.because.iter().any(|line| line.contains("pinned")), "{error}");
    assert!((1..=3).all(|node| other.nodes[node - 1].received_requests.lock().unwrap().is_empty()));
}

#[tokio::test]
async fn hosts_of_the_address_serve_when_the_rosters_addresses_do_not() {
    let cluster = Cluster::start(3).await;
    // The first host has no server, and the second is an honest node.
    let unused_address = UdpSocket::bind("127.0.0.1:0")
        .unwrap()
        .local_addr()
        .unwrap()
        .to_string();
    let hosts = [unused_address, cluster.roster.nodes[2].address.clone()];
    let client = Client::connect(endpoint(&hosts, &cluster.roster), None, cluster.bot.clone(), options()).await;
    client.unwrap();
}

#[tokio::test]
async fn nobody_there_is_unreachable() {
    let cluster = Cluster::start(3).await;
    let silent_socket = UdpSocket::bind("127.0.0.1:0").unwrap();
    let host = silent_socket.local_addr().unwrap().to_string();
    let dead_endpoint = endpoint(&[host], &cluster.roster);
    let error = Client::connect(dead_endpoint, None, cluster.bot.clone(), short_timeouts())
        .await
        .unwrap_err();
    assert_eq!(error.code, Code::Unreachable);
    let host = silent_socket.local_addr().unwrap().to_string();
    assert!(error.because.iter().all(|line| line.contains(&host)), "{error}");
    assert!(error.message.contains("no node can be reached"), "{error}");
}

#[tokio::test]
async fn a_look_alike_with_a_certificate_of_its_own_is_refused() {
    let error = connect_error_with_altered_node_1(|keys| keys.issuer = signing_key()).await;
    assert_eq!(error.code, Code::NotTheNode, "{error}");
    assert!(error.because.iter().any(|line| line.contains("node 1")), "{error}");
}

#[tokio::test]
async fn another_node_of_the_same_cluster_in_its_place_is_refused() {
    let cluster = Cluster::start(3).await;
    let keys = cluster.nodes[1].keys.clone();
    let error = connect_error_with_altered_node_1(|node_1| {
        node_1.issuer = keys.issuer.clone();
        node_1.identity = keys.identity.clone();
    })
    .await;
    assert_eq!(error.code, Code::NotTheNode, "{error}");
}

#[tokio::test]
async fn a_boot_statement_that_does_not_hold_is_refused_by_defect() {
    type HelloMutation = Arc<dyn Fn(&mut v1::Hello) + Send + Sync>;
    fn boot(change: impl Fn(&mut v1::BootKeys) + Send + Sync + 'static) -> HelloMutation {
        Arc::new(move |hello| change(hello.boot.as_mut().unwrap()))
    }
    let key = Bytes::copy_from_slice(signing_key().verifying_key().spki());
    let (tls, signing) = (key.clone(), key);
    let cases: Vec<(&str, HelloMutation, &str)> = vec![
        ("none at all", Arc::new(|hello| hello.boot = None), "missing"),
        ("another node's", boot(|boot| boot.node = 2), "node 2"),
        (
            "another roster's",
            boot(|boot| boot.roster_hash = vec![7; 32].into()),
            "another roster",
        ),
        (
            "another boot's",
            boot(|boot| boot.boot_counter += 1),
            "not signed by the identity key",
        ),
        (
            "another TLS key",
            boot(move |boot| boot.tls_key = tls.clone()),
            "not signed by the identity key",
        ),
        (
            "another signing key",
            boot(move |boot| boot.signing_key = signing.clone()),
            "not signed by the identity key",
        ),
        (
            "a signature cut short",
            boot(|boot| boot.signature.truncate(63)),
            "64 bytes",
        ),
        (
            "a feature level not signed",
            boot(|boot| boot.feature_level = 9),
            "feature level",
        ),
        (
            "a key that is none",
            boot(|boot| boot.signing_key = vec![0; 91].into()),
            "signing key",
        ),
        ("another protocol", Arc::new(|hello| hello.protocol = 2), "protocol 2"),
        ("no roster", Arc::new(|hello| hello.rosters.clear()), "no roster"),
        (
            "a later roster",
            Arc::new(|hello| hello.rosters.push(v1::Roster::default())),
            "1 other roster after genesis",
        ),
        (
            "another roster",
            Arc::new(|hello| hello.rosters[0].body = vec![1, 2].into()),
            "not the one of this cluster",
        ),
    ];
    for (name, change, expected_message) in cases {
        let error = connect_error_with_altered_node_1(move |keys| keys.hello = Some(change.clone())).await;
        assert_eq!(error.code, Code::NotTheNode, "{name}: {error}");
        assert!(error.to_string().contains(expected_message), "{name}: {error}");
        assert!(
            error.culprits.iter().any(|c| c.who == symbolon_client::Who::Node(1)),
            "{name}"
        );
    }
}

#[tokio::test]
async fn a_connection_under_a_key_that_the_boot_statement_does_not_name_is_refused() {
    // Certificate and statement are both genuine, but of different boots.
    let cluster = Cluster::start(3).await;
    let error = connect_error_with_altered_node_1(|keys| {
        let mut other = keys.clone();
        other.tls = signing_key();
        let roster = cluster.roster.clone();
        keys.hello = Some(Arc::new(move |hello| {
            // Sign the boot statement for the roster that this node presents.
            let presented_hash = symbolon_wire::statements::roster_hash(&hello.rosters[0].body);
            let mut roster = (*roster).clone();
            roster.hash = presented_hash;
            roster.cluster = cluster_of(&hello.rosters[0]);
            hello.boot = Some(other.boot(&roster));
        }));
    })
    .await;
    assert_eq!(error.code, Code::NotTheNode);
    assert!(error.to_string().contains("TLS key"), "{error}");
}

#[tokio::test]
async fn an_older_boot_than_was_seen_is_refused() {
    let hello_count = Arc::new(AtomicUsize::new(0));
    let cluster = Cluster::start_with(3, |index, keys| {
        if index == 1 {
            let older = NodeKeys {
                boot_counter: keys.boot_counter - 1,
                ..keys.clone()
            };
            let hello_count = hello_count.clone();
            keys.hello = Some(Arc::new(move |hello| {
                if hello_count.fetch_add(1, Ordering::SeqCst) > 0 {
                    let roster = symbolon_wire::Message::encode_to_vec(&hello.rosters[0]);
                    let roster = Roster::genesis(roster.into(), None, &AwsLc).unwrap();
                    hello.boot = Some(older.boot(&roster));
                }
            }));
        }
    })
    .await;
    let client = cluster.client().await;
    for _ in 0..2 {
        let answers = client.status().await;
        if hello_count.load(Ordering::SeqCst) > 1 {
            let error = answers[0].1.as_ref().unwrap_err();
            assert_eq!(error.code, Code::NotTheNode);
            assert!(error.to_string().contains("boot 2; boot 3 was seen"), "{error}");
            return;
        }
        answers[0].1.as_ref().unwrap();
        // Break the node's connection; the next one shows the earlier boot.
        cluster.behave(1, |node| node.loses_connection = true);
        client.status().await;
    }
    panic!("node 1 was never dialled again");
}

fn cluster_of(roster: &v1::Roster) -> symbolon_wire::ids::ClusterId {
    use symbolon_wire::Message;
    let body = v1::RosterBody::decode(roster.body.clone()).unwrap();
    symbolon_wire::ids::ClusterId::parse(&body.cluster).unwrap()
}

#[tokio::test]
async fn a_node_that_offers_any_other_key_exchange_is_refused() {
    use rustls::crypto::aws_lc_rs::kx_group::{SECP256R1, X25519};
    for group in [X25519, SECP256R1] {
        let error = connect_error_with_altered_node_1(move |keys| {
            keys.tls_config = Some(Arc::new(move |config| {
                let mut provider = (*symbolon_wire::tls::provider()).clone();
                provider.kx_groups = vec![group];
                let provider = Arc::new(provider);
                let mut other = rustls::ServerConfig::builder_with_provider(provider)
                    .with_protocol_versions(&[&rustls::version::TLS13])
                    .unwrap()
                    .with_no_client_auth()
                    .with_cert_resolver(config.cert_resolver.clone());
                other.alpn_protocols = config.alpn_protocols.clone();
                other
            }));
        })
        .await;
        assert_eq!(error.code, Code::NotTheNode, "{error}");
        assert!(error.to_string().contains("handshake"), "{error}");
    }
}

#[tokio::test]
async fn a_node_that_speaks_another_protocol_is_told_apart() {
    let error = connect_error_with_altered_node_1(|keys| {
        keys.tls_config = Some(Arc::new(|mut config| {
            config.alpn_protocols = vec![b"symbolon/9".to_vec()];
            config
        }));
    })
    .await;
    assert!(error.to_string().contains("protocol"), "{error}");
}

#[tokio::test]
async fn a_connection_that_breaks_is_opened_again() {
    let cluster = Cluster::start(3).await;
    let client = cluster.client_of(cluster.bot.clone(), short_timeouts()).await.unwrap();
    client.put("a/b", b"one", PutOptions::default()).await.unwrap();
    cluster.all_behave(|node| node.loses_commands = true);
    assert!(
        client.put("a/b", b"two", PutOptions::default()).await.is_err(),
        "every connection was closed"
    );
    cluster.all_behave(|node| node.loses_commands = false);
    assert_eq!(client.get("a/b", None, "").await.unwrap().value.expose(), b"one");
}

#[test]
fn an_address_without_a_hash_gives_no_client() {
    let error = Error::from(Endpoint::parse("symbolon://127.0.0.1:7601").unwrap_err());
    assert!(error.message.contains("genesis"), "{error}");
}

#[test]
fn each_seeded_bug_is_found_by_its_test_here() {
    symbolon_sabotage::caught_in(file!());
}
