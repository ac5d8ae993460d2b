//! Tests which nodes an operator sends their parts to when unsealing.

use crate::common::server::NodeKeys;
use crate::common::{endpoint, make_roster, short_timeouts};
use quinn::crypto::rustls::QuicServerConfig;
use std::net::UdpSocket;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex};
use std::time::{SystemTime, UNIX_EPOCH};
use symbolon_client::{Code, Identity, Unsealer, v1};
use symbolon_wire::Message;
use symbolon_wire::operators::Operators;
use symbolon_wire::roster::Roster;
use symbolon_wire::tls::{node_leaf, server_config};
use symbolon_wire::unseal::{EXPORTER_LABEL, channel_bytes, decode_request};

/// A fake sealed node that implements only what an operator's client sees.
struct FakeSealedNode {
    keys: NodeKeys,
    roster: Roster,
    /// Whether the node has its HSM token. If not, it acts as an impostor that has only an old certificate and its key.
    has_hsm_token: bool,
    unseal_keys: Mutex<Option<v1::UnsealKeys>>,
    parts_received: AtomicUsize,
}

impl FakeSealedNode {
    async fn serve(self: Arc<Self>, endpoint: quinn::Endpoint) {
        while let Some(incoming) = endpoint.accept().await {
            let connection = incoming.await.unwrap();
            let hello = v1::Hello {
                protocol: symbolon_wire::PROTOCOL,
                rosters: vec![v1::Roster::decode(self.roster.encoded.clone()).unwrap()],
                ..v1::Hello::default()
            };
            let mut uni = connection.open_uni().await.unwrap();
            uni.write_all(&hello.encode_to_vec()).await.unwrap();
            uni.finish().unwrap();
            while let Ok((mut send, mut receive)) = connection.accept_bi().await {
                let request_bytes = receive.read_to_end(1024 * 1024).await.unwrap();
                let reply = self.reply(&connection, request_bytes);
                send.write_all(&reply.encode_to_vec()).await.unwrap();
                send.finish().unwrap();
            }
        }
    }

    fn reply(&self, connection: &quinn::Connection, request_bytes: Vec<u8>) -> v1::UnsealReply {
        let (request, parts) = decode_request(request_bytes).unwrap();
        self.parts_received.fetch_add(parts.len(), Ordering::Relaxed);
        let mut exported = [0; 32];
        connection
            .export_keying_material(&mut exported, EXPORTER_LABEL, b"")
            .unwrap();
        // An impostor with an old key has only signatures for other connections.
        exported[0] ^= u8::from(!self.has_hsm_token);
        let signed = channel_bytes(self.roster.cluster, 1, &request.nonce, &exported);
        v1::UnsealReply {
            signature: self.keys.identity.sign(&signed).to_vec().into(),
            state: "sealed".to_owned(),
            mode: "quorum".to_owned(),
            keys: vec![v1::UnsealStanding {
                keys: self.unseal_keys.lock().unwrap().clone(),
                given: (0..parts.len()).map(|_| 1).collect(),
                opens: true,
                ..v1::UnsealStanding::default()
            }],
            ..v1::UnsealReply::default()
        }
    }
}

/// Runs an operator's client against a fake sealed node. Returns how many parts the node received, and the client's
/// error code, if any.
async fn try_unseal(has_hsm_token: bool) -> (usize, Option<Code>) {
    let keys: Vec<NodeKeys> = (1..=3).map(NodeKeys::generate).collect();
    let socket = UdpSocket::bind("127.0.0.1:0").unwrap();
    // No node runs at the other addresses.
    let others = [0; 2].map(|_| UdpSocket::bind("127.0.0.1:0").unwrap());
    let sockets = [&socket].into_iter().chain(&others);
    let addresses: Vec<String> = sockets.map(|socket| socket.local_addr().unwrap().to_string()).collect();
    let operator = Arc::new(Identity::generate("spiffe://acme/op", &mut rand::rng()).unwrap());
    let roster = make_roster(&keys, &addresses, &operator);

    // Start the fake node.
    let now_s = SystemTime::now().duration_since(UNIX_EPOCH).unwrap().as_secs();
    let identity = keys[0].identity.clone();
    let sign = |message: &[u8]| Some(identity.sign(message));
    let pkcs8 = keys[0].tls.to_pkcs8_der().unwrap();
    let leaf = node_leaf(pkcs8.expose(), identity.verifying_key(), &sign, now_s - 60, now_s + 60).unwrap();
    let tls = QuicServerConfig::try_from(server_config(leaf).unwrap()).unwrap();
    let config = quinn::ServerConfig::with_crypto(Arc::new(tls));
    let runtime = Arc::new(quinn::TokioRuntime);
    let server = quinn::Endpoint::new(quinn::EndpointConfig::default(), Some(config), socket, runtime).unwrap();
    let sealed = Arc::new(FakeSealedNode {
        keys: keys[0].clone(),
        roster: roster.clone(),
        has_hsm_token,
        unseal_keys: Mutex::default(),
        parts_received: AtomicUsize::new(0),
    });
    tokio::spawn(Arc::clone(&sealed).serve(server));

    let cached = Some(roster.encoded.clone());
    let unsealer = Unsealer::connect(&endpoint(&addresses, &roster), cached, operator, short_timeouts())
        .await
        .unwrap();
    let mut proposal = unsealer.propose(&Operators::of_roster(&roster), 1, 1).unwrap();
    unsealer.take_part(&mut proposal).unwrap();
    *sealed.unseal_keys.lock().unwrap() = Some(proposal.message().clone());
    let (_, result) = unsealer.visit_all(None).await.into_iter().next().unwrap();
    (
        sealed.parts_received.load(Ordering::Relaxed),
        result.err().map(|error| error.code),
    )
}

#[tokio::test]
async fn an_operators_part_goes_only_to_a_node_with_its_token() {
    assert_eq!(try_unseal(true).await, (1, None));
    assert_eq!(try_unseal(false).await, (0, Some(Code::NotTheNode)));
}

#[test]
fn each_seeded_bug_is_found_by_its_test_here() {
    symbolon_sabotage::caught_in(file!());
}
