//! Tests requests that the peer does not read completely, over a real connection with small flow-control windows.
#![allow(clippy::unwrap_used, clippy::expect_used, clippy::panic)]

use bytes::Bytes;
use quinn::crypto::rustls::{QuicClientConfig, QuicServerConfig};
use quinn::{Connection, Endpoint, ReadError, RecvStream, SendStream};
use std::sync::Arc;
use std::time::{Duration, SystemTime, UNIX_EPOCH};
use symbolon_crypto::provider::AwsLc;
use symbolon_crypto::sign::SigningKey;
use symbolon_quic::{ExchangeError, exchange};
use symbolon_wire::frame::{ALPN_CLIENT, server_name};
use symbolon_wire::tls::{client_config, node_leaf, self_signed, server_config};

/// The number of bytes that one end may send before the other has read them.
const WINDOW: u32 = 16 * 1024;
/// A request that is larger than the window.
const REQUEST: Bytes = Bytes::from_static(&[7; 256 * 1024]);
/// A timeout that is much longer than any step takes.
const TIMEOUT: Duration = Duration::from_secs(30);

/// Both ends of a QUIC connection. The endpoints stay open as long as this value exists.
struct ConnectionPair {
    client: Connection,
    server: Connection,
    _endpoints: [Endpoint; 2],
}

async fn connect_pair() -> ConnectionPair {
    let identity = key();
    let tls = key();
    let client_key = key();
    let now_s = SystemTime::now().duration_since(UNIX_EPOCH).unwrap().as_secs();
    let (from, until) = (now_s - 60, now_s + 600);
    let sign = |message: &[u8]| Some(identity.sign(message));
    let leaf = node_leaf(
        tls.to_pkcs8_der().unwrap().expose(),
        identity.verifying_key(),
        &sign,
        from,
        until,
    );
    let server = QuicServerConfig::try_from(server_config(leaf.unwrap()).unwrap()).unwrap();
    let mut server = quinn::ServerConfig::with_crypto(Arc::new(server));
    let mut transport = quinn::TransportConfig::default();
    transport.receive_window(WINDOW.into());
    server.transport_config(Arc::new(transport));
    let server_endpoint = Endpoint::server(server, "127.0.0.1:0".parse().unwrap()).unwrap();
    let client_certificate = self_signed(client_key.to_pkcs8_der().unwrap().expose(), from, until).unwrap();
    let expected = Some(identity.verifying_key().clone());
    let client = client_config(client_certificate, ALPN_CLIENT, expected, Arc::new(AwsLc)).unwrap();
    let client = quinn::ClientConfig::new(Arc::new(QuicClientConfig::try_from(client).unwrap()));
    let client_endpoint = Endpoint::client("127.0.0.1:0".parse().unwrap()).unwrap();
    let connecting = client_endpoint
        .connect_with(client, server_endpoint.local_addr().unwrap(), &server_name(1))
        .unwrap();
    let accepting = async { server_endpoint.accept().await.unwrap().await.unwrap() };
    let (client_connection, server_connection) = tokio::join!(connecting, accepting);
    ConnectionPair {
        client: client_connection.unwrap(),
        server: server_connection,
        _endpoints: [client_endpoint, server_endpoint],
    }
}

fn key() -> SigningKey {
    SigningKey::generate(&mut rand::rng())
}

async fn answer(mut send: SendStream, bytes: &'static [u8]) {
    send.write_all(bytes).await.unwrap();
    send.finish().unwrap();
    // Wait until the response has arrived, or the peer no longer wants it.
    let _ = send.stopped().await;
}

#[tokio::test]
async fn an_answer_to_a_whole_request_comes_and_one_beyond_the_limit_is_refused() {
    let pair = connect_pair().await;
    let server = async {
        for _ in 0..2 {
            let (send, mut receive) = pair.server.accept_bi().await.unwrap();
            assert_eq!(receive.read_to_end(REQUEST.len()).await.unwrap(), REQUEST);
            answer(send, b"twelve bytes").await;
        }
    };
    let client = async {
        assert_eq!(exchange(&pair.client, REQUEST, 12).await.unwrap(), b"twelve bytes");
        let over_limit = exchange(&pair.client, REQUEST, 11).await;
        assert!(matches!(over_limit, Err(ExchangeError::TooLong(11))), "{over_limit:?}");
    };
    tokio::join!(client, server);
}

/// Sends several requests, so that each waits for room on the connection that the others take.
#[tokio::test]
async fn an_answer_before_the_whole_request_is_read_arrives() {
    let pair = connect_pair().await;
    let connection = pair.client.clone();
    let mut requests = tokio::task::JoinSet::new();
    for _ in 0..16 {
        let connection = connection.clone();
        requests.spawn(async move { tokio::time::timeout(TIMEOUT, exchange(&connection, REQUEST, 100)).await });
    }
    let server = async {
        while let Ok((send, receive)) = pair.server.accept_bi().await {
            tokio::spawn(refuse(send, receive));
        }
    };
    let all_responses = async {
        while let Some(result) = requests.join_next().await {
            let response = result.unwrap().expect("in time").unwrap();
            assert_eq!(response, b"no");
        }
    };
    tokio::select! {
        () = all_responses => {}
        () = server => panic!("the connection was lost"),
    }
}

/// Reads only a part of the request, and then responds with `no`.
async fn refuse(send: SendStream, mut receive: RecvStream) {
    receive.read_chunk(1024, true).await.unwrap();
    drop(receive);
    answer(send, b"no").await;
}

#[tokio::test]
async fn an_abandoned_request_does_not_look_complete() {
    let pair = connect_pair().await;
    let request_task = tokio::spawn({
        let connection = pair.client.clone();
        async move { exchange(&connection, REQUEST, 100).await.map(drop) }
    });
    let (_send, mut receive) = pair.server.accept_bi().await.unwrap();
    receive.read_chunk(1024, true).await.unwrap();
    request_task.abort();
    let rest = tokio::time::timeout(TIMEOUT, receive.read_to_end(REQUEST.len()))
        .await
        .unwrap();
    assert!(
        matches!(rest, Err(quinn::ReadToEndError::Read(ReadError::Reset(_)))),
        "{rest:?}"
    );
}
