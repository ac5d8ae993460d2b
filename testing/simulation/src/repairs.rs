//! Tests the repair of lost fragments in a simulated cluster: which fragments are recovered, which requests helpers
//! refuse, and how clients read with recovered fragments.
#![allow(clippy::unwrap_used, clippy::indexing_slicing, reason = "tests fail by panicking")]

use crate::environment::Liar;
use crate::grants::SecretRef;
use crate::net::{IncomingRequest, Party, Rule};
use crate::workload::{Agent, Level};
use crate::world::{World, simulate};
use bytes::Bytes;
use std::sync::Arc;
use std::time::Duration;
use symbolon_client::{Error, Opened};
use symbolon_consensus::malice::Lies;
use symbolon_node_core::machine::ViewAdapter;
use symbolon_node_core::{Member, ServingState, own_key, status};
use symbolon_sabotage::Bug;
use symbolon_state::query;
use symbolon_state::records::VersionRecord;
use symbolon_store::LocalOp;
use symbolon_wire::reply::decode_response;
use symbolon_wire::v1::{self, peer_request, peer_response, response};
use symbolon_wire::{Code, Message, peer_secrets};

/// The node that loses its fragments.
const DAMAGED_NODE: u16 = 3;
const TIMEOUT: Duration = Duration::from_secs(60);
const KEY: SecretRef = SecretRef { folder: 0, secret: 0 };

/// Starts a cluster with one secret that all nodes have confirmed, and whose sealing session has ended. With
/// `corrupts_repairs`, node 1 sends wrong repair parts.
async fn start_world(corrupts_repairs: bool) -> (World, Agent) {
    let liar = Liar {
        node: 1,
        lies: Lies::new(Vec::new()),
        silent: false,
        two_faced: false,
        censors: false,
        corrupts_repairs,
        lie_to_clients: None,
    };
    let mut world = World::start(1, 1, None, corrupts_repairs.then_some(liar))
        .await
        .unwrap();
    let mut agent = world.agents.pop().unwrap();
    assert!(agent.put(KEY, Level::Full).await);
    for machine in world.cluster.machines.values() {
        machine.clock.set_offset_ms(2 * 60 * 60 * 1000);
    }
    let ended = |member: &Arc<Member>| {
        let session = record(member).session.as_ref().try_into().unwrap();
        let reader = member.store.reader();
        symbolon_consensus::View::get(&reader, &symbolon_state::keys::session(&session))
            .unwrap()
            .is_none()
    };
    let all_ended = |cluster: &crate::cluster::Cluster| cluster.members().iter().all(ended);
    assert!(world.cluster.eventually(TIMEOUT * 5, all_ended).await);
    (world, agent)
}

/// Returns the stored version of the secret.
fn record(member: &Member) -> VersionRecord {
    let reader = member.store.reader();
    let view = ViewAdapter::new(&reader);
    let ((secret, version), _) = query::all_versions(&view, None, 1).unwrap()[0].clone();
    query::version(&view, secret, version).unwrap().unwrap().0
}

fn member(world: &World, node: u16) -> Arc<Member> {
    world.cluster.member(node).unwrap()
}

/// Deletes the node's fragment, restarts the node, and waits until it has one again; returns its status.
async fn lose_and_regain(world: &World) -> v1::StatusReply {
    let damaged = member(world, DAMAGED_NODE);
    let lost = vec![LocalOp::Delete(own_key(&record(&damaged)))];
    let durable = symbolon_consensus::Durability::Synced;
    damaged.store.local().write(lost, durable).await.unwrap();
    world.cluster.cut_power_for(DAMAGED_NODE, Duration::from_millis(100));
    let is_repaired =
        |status: &v1::StatusReply| status.state == "serving" && status.fragments == 1 && status.fragments_missing == 0;
    let has_recovered = |cluster: &crate::cluster::Cluster| {
        cluster
            .member(DAMAGED_NODE)
            .is_some_and(|member| is_repaired(&status(&member)))
    };
    assert!(
        world.cluster.eventually(TIMEOUT, has_recovered).await,
        "{:?}",
        status(&member(world, DAMAGED_NODE))
    );
    status(&member(world, DAMAGED_NODE))
}

/// Sends a peer request from node `from` to node `to`. Returns the answer and the length of the key material that comes
/// with it.
async fn ask(world: &World, from: u16, to: u16, kind: peer_request::Kind) -> (peer_response::Result, usize) {
    let boot = Arc::new(member(world, from).boot.statement.clone());
    let bytes = v1::PeerRequest { kind: Some(kind) }.encode_to_vec().into();
    let request = IncomingRequest::Peer { boot, bytes };
    let answer = world
        .environment
        .net
        .ask(Party::Node(from), to, request, TIMEOUT)
        .await
        .unwrap();
    let (answer, secret) = peer_secrets::decode(answer.to_vec()).unwrap();
    (answer.result.unwrap(), secret.len())
}

fn helpers(world: &World, nodes: &[u16]) -> Vec<v1::Helper> {
    let to_helper = |node: &u16| v1::Helper {
        node: (*node).into(),
        boot_counter: member(world, *node).boot.signer.boot_counter,
    };
    nodes.iter().map(to_helper).collect()
}

/// Reads while one node is cut off from the client. Nobody may be blamed.
async fn read_without(world: &World, agent: &Agent, node: u16) -> Result<Opened, Error> {
    let cut = [
        Rule::Cut(Party::Client(agent.agent), Party::Node(node)),
        Rule::Cut(Party::Node(node), Party::Client(agent.agent)),
    ];
    let cut = cut.map(|rule| world.environment.net.add_rule(rule));
    let read = agent.client().get(&KEY.path(), None, "").await;
    cut.into_iter().for_each(|rule| world.environment.net.remove_rule(rule));
    // The client connects again.
    tokio::time::sleep(Duration::from_secs(10)).await;
    let culprits = match &read {
        Ok(opened) => &opened.culprits,
        Err(error) => &error.culprits,
    };
    assert_eq!(*culprits, Vec::new());
    read
}

#[test]
fn a_lost_fragment_comes_back_proven() {
    let scenario = async {
        let (world, agent) = start_world(false).await;
        let status = lose_and_regain(&world).await;
        assert_eq!(status.fragments_unproven, 0);
        for away in [1, 2] {
            read_without(&world, &agent, away).await.unwrap();
        }
    };
    simulate(1, None, scenario).unwrap();
}

#[test]
fn values_of_older_clients_are_read_with_repaired_fragments() {
    let scenario = async {
        let (world, agent) = start_world(false).await;
        let status = lose_and_regain(&world).await;
        assert_eq!(status.fragments_unproven, 1);
        for away in [1, 2] {
            read_without(&world, &agent, away).await.unwrap();
        }
    };
    simulate(1, Some(Bug::OldDealer), scenario).unwrap();
}

/// In a cluster of three nodes, a helper that sends wrong parts can corrupt the fragment of a restored node, but this
/// is noticed.
#[test]
fn an_unproven_fragment_is_used_only_on_request() {
    let scenario = async {
        let (world, agent) = start_world(true).await;
        let status = lose_and_regain(&world).await;
        assert_eq!(status.fragments_unproven, 1);
        read_without(&world, &agent, 2).await.unwrap_err();
        read_without(&world, &agent, DAMAGED_NODE).await.unwrap();
        for unproven in [false, true] {
            let read = v1::ReadRequest {
                nonce: vec![1; 32].into(),
                path: KEY.path(),
                unproven,
                ..v1::ReadRequest::default()
            };
            let request = IncomingRequest::Client {
                key: *agent.identity.fingerprint(),
                bytes: v1::Request::from(v1::request::Kind::Read(read)).encode_to_vec().into(),
            };
            let client = Party::Client(agent.agent);
            let answer = world
                .environment
                .net
                .ask(client, DAMAGED_NODE, request, TIMEOUT)
                .await
                .unwrap();
            let (answer, fragment) = decode_response(answer.to_vec()).unwrap();
            assert_eq!(fragment.is_some(), unproven, "{answer:?}");
            if let Some(response::Result::Error(refused)) = answer.result {
                assert_eq!(refused.code, Code::NoValidFragment as u32);
            }
            let record = record(&member(&world, 1));
            let repair = v1::Repair {
                session: vec![7; 32].into(),
                helpers: helpers(&world, &[2, DAMAGED_NODE]),
                dealings: vec![dealing(&record)],
                unproven,
            };
            let (_, parts) = ask(&world, 1, DAMAGED_NODE, peer_request::Kind::Repair(repair)).await;
            assert_eq!(parts, if unproven { 64 } else { 0 });
        }
    };
    simulate(1, None, scenario).unwrap();
}

fn dealing(record: &VersionRecord) -> v1::Dealing {
    v1::Dealing {
        secret: record.secret.clone(),
        version: record.version,
        digest: record.dd.clone(),
    }
}

#[test]
fn a_mask_key_is_for_the_helper_above_alone() {
    let scenario = async {
        let (world, _) = start_world(false).await;
        let key = async |from, to| {
            let question = v1::MaskKeyQuestion {
                session: vec![7; 32].into(),
                receiver: DAMAGED_NODE.into(),
                helpers: helpers(&world, &[1, 2]),
            };
            let (_, key) = ask(&world, from, to, peer_request::Kind::MaskKey(question)).await;
            key
        };
        assert_eq!(key(2, 1).await, 32);
        assert_eq!(key(1, 2).await, 0, "node 1 has its own");
        assert_eq!(
            key(DAMAGED_NODE, 1).await,
            0,
            "with it, node 3 would see the fragment of node 1"
        );
    };
    simulate(1, None, scenario).unwrap();
}

#[test]
fn a_helper_gives_no_part_for_what_it_should_not() {
    let scenario = async {
        let (world, agent) = start_world(false).await;
        let valid = v1::Repair {
            session: vec![7; 32].into(),
            helpers: helpers(&world, &[1, 2]),
            dealings: vec![dealing(&record(&member(&world, 1)))],
            unproven: false,
        };
        let parts = async |repair: &v1::Repair| {
            let (_, parts) = ask(&world, DAMAGED_NODE, 2, peer_request::Kind::Repair(repair.clone())).await;
            parts
        };
        assert_eq!(parts(&valid).await, 64);
        let mut another_boot = valid.clone();
        another_boot.helpers[1].boot_counter += 1;
        assert_eq!(parts(&another_boot).await, 0);
        let mut another_dealing = valid.clone();
        another_dealing.dealings[0].digest = Bytes::from_static(&[0; 32]);
        assert_eq!(parts(&another_dealing).await, 0);
        let mut too_many = valid.clone();
        too_many.dealings = vec![valid.dealings[0].clone(); 257];
        assert_eq!(parts(&too_many).await, 0);
        for helpers in [vec![2], vec![2, DAMAGED_NODE], vec![1, 2, DAMAGED_NODE], vec![1, 1]] {
            let others = v1::Repair {
                helpers: self::helpers(&world, &helpers),
                ..valid.clone()
            };
            assert_eq!(parts(&others).await, 0, "{helpers:?}");
        }
        agent.client().destroy(&KEY.path(), &[1]).await.unwrap();
        assert_eq!(parts(&valid).await, 0, "it is destroyed");
        assert_eq!(member(&world, 2).serving_state(), ServingState::Serving);
    };
    simulate(1, None, scenario).unwrap();
}

/// Two of three nodes are destroyed, the second before the first one's successor has its fragments.
#[test]
fn what_too_few_nodes_hold_is_reported_as_missing_and_the_rest_goes_on() {
    let scenario = async {
        let (world, mut agent) = start_world(false).await;
        let cluster = &world.cluster;
        cluster.destroy(DAMAGED_NODE);
        // The replacement node stores nothing for a while.
        let disk = &cluster.machines[&21].disk;
        disk.set_sync_delay(Duration::from_millis(500));
        world.operator.replace(cluster, &[DAMAGED_NODE], &[21]).await;
        let lacks = |node| {
            move |cluster: &crate::cluster::Cluster| {
                let status = cluster.member(node).map(|member| status(&member));
                status.is_some_and(|status| status.state == "serving" && status.fragments_missing == 1)
            }
        };
        assert!(cluster.eventually(TIMEOUT, lacks(21)).await);
        cluster.destroy(1);
        disk.set_sync_delay(Duration::ZERO);
        world.operator.replace(cluster, &[1], &[22]).await;
        for node in [21, 22] {
            assert!(cluster.eventually(TIMEOUT, lacks(node)).await, "node {node}");
        }
        let error = agent.client().get(&KEY.path(), None, "").await.unwrap_err();
        assert_eq!(error.to_string().matches("holds no fragment").count(), 2, "{error}");
        assert!(agent.put(KEY, Level::Full).await);
        agent.client().get(&KEY.path(), None, "").await.unwrap();
    };
    simulate(1, None, async {
        tokio::time::timeout(TIMEOUT * 10, scenario).await.unwrap()
    })
    .unwrap();
}

/// A new node knows no boots of the other nodes, and must not believe a node that runs from an old copy of a disk.
#[test]
fn who_answers_a_booted_node_names_the_newest_boots_of_the_others() {
    let scenario = async {
        let (world, _) = start_world(false).await;
        let [asker, other] = [DAMAGED_NODE, 2].map(|node| member(&world, node).boot.statement.clone());
        let question = v1::AdmissionQuestion {
            boot: Some(asker),
            ..v1::AdmissionQuestion::default()
        };
        let (answer, _) = ask(&world, DAMAGED_NODE, 1, peer_request::Kind::Admission(question)).await;
        let peer_response::Result::Admission(answer) = answer else {
            panic!("{answer:?}");
        };
        assert!(answer.fences.contains(&other), "{:?}", answer.fences);
    };
    simulate(1, None, scenario).unwrap();
}

/// A node that began with a snapshot ties its replies to the first chain value.
#[test]
fn every_node_knows_where_the_chain_begins() {
    let scenario = async {
        let (world, _) = start_world(false).await;
        let consensus = &member(&world, 1).consensus;
        assert_eq!(consensus.chain_at(0).unwrap(), Some(consensus.first_chain_value()));
    };
    simulate(1, None, scenario).unwrap();
}

#[test]
fn each_seeded_bug_is_found_by_its_test_here() {
    symbolon_sabotage::caught_in(file!());
}
