//! Tests bad input to a real node. It answers with stable error codes at a bounded cost, and keeps serving.

use crate::common::{RunningCluster, now_s, registered_identity, start_cluster, tls_config, unregistered_identity};
use prost::Message;
use quinn::crypto::rustls::QuicClientConfig;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use symbolon_client::{Client, PutOptions};

use symbolon_crypto::sign::SigningKey;
use symbolon_wire::Code;
use symbolon_wire::command::encode_body;
use symbolon_wire::frame::{ALPN_CLIENT, ALPN_PEER, server_name};
use symbolon_wire::ids::{ClusterId, PrincipalId};
use symbolon_wire::limits::{REQUEST_BYTES_MAX, STRANGER_REQUEST_BYTES_MAX};
use symbolon_wire::reply::decode_response;
use symbolon_wire::tls;
use symbolon_wire::v1::{self, command_body::Payload, request::Kind, response};

async fn dial(run: &RunningCluster, config: rustls::ClientConfig) -> Result<quinn::Connection, String> {
    let node = &run.operator.roster().nodes[0];
    let address: SocketAddr = node.address.parse().unwrap();
    let endpoint = quinn::Endpoint::client("127.0.0.1:0".parse().unwrap()).unwrap();
    let crypto = QuicClientConfig::try_from(config).map_err(|e| e.to_string())?;
    let config = quinn::ClientConfig::new(Arc::new(crypto));
    let connecting = endpoint
        .connect_with(config, address, &server_name(node.index))
        .unwrap();
    let connection = connecting.await.map_err(|e| e.to_string())?;
    // A client learns that its certificate is refused only after its side of the handshake.
    connection.accept_uni().await.map_err(|e| e.to_string())?;
    Ok(connection)
}

async fn send(connection: &quinn::Connection, bytes: &[u8]) -> Result<v1::Error, String> {
    let (mut send, mut receive) = connection.open_bi().await.map_err(|e| e.to_string())?;
    // The node may answer before it has everything.
    let _ = send.write_all(bytes).await;
    let _ = send.finish();
    let frame = receive.read_to_end(1 << 20).await.map_err(|e| e.to_string())?;
    match decode_response(frame).map_err(|e| e.to_string())?.0.result {
        Some(response::Result::Error(error)) => Ok(error),
        other => Err(format!("not an error: {other:?}")),
    }
}

fn encode(kind: Kind) -> Vec<u8> {
    v1::Request::from(kind).encode_to_vec()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn malformed_messages_get_stable_codes_and_the_node_serves_on() {
    let run = start_cluster().await;
    run.writer.put("prod/key", b"x", PutOptions::default()).await.unwrap();
    let connection = dial(&run, tls_config(&run, unregistered_identity(), ALPN_CLIENT))
        .await
        .unwrap();

    let read = encode(Kind::Read(v1::ReadRequest {
        nonce: vec![1; 32].into(),
        path: "prod/key".into(),
        ..Default::default()
    }));
    assert_eq!(
        send(&connection, &read).await.unwrap().code,
        Code::UnknownKey as u32,
        "a stranger is nobody"
    );
    assert_eq!(
        send(&connection, &read[..read.len() / 2]).await.unwrap().code,
        Code::Malformed as u32,
        "truncated"
    );
    assert_eq!(
        send(&connection, &[0xff; 64]).await.unwrap().code,
        Code::Malformed as u32,
        "junk"
    );
    assert_eq!(
        send(&connection, &[]).await.unwrap().code,
        Code::UnknownVersion as u32,
        "no request"
    );
    assert_eq!(
        send(&connection, &[0xfa, 0x0f, 0x00]).await.unwrap().code,
        Code::UnknownVersion as u32,
        "of the future"
    );
    let without_nonce = encode(Kind::Read(v1::ReadRequest {
        path: "prod/key".into(),
        ..Default::default()
    }));
    assert_eq!(
        send(&connection, &without_nonce).await.unwrap().code,
        Code::Malformed as u32,
        "no nonce"
    );
    let huge = vec![0_u8; REQUEST_BYTES_MAX + 1];
    let error = send(&connection, &huge).await.unwrap();
    assert_eq!(error.code, Code::UnknownKey as u32, "a stranger gets no room for it");
    assert!(
        error.message.contains(&STRANGER_REQUEST_BYTES_MAX.to_string()),
        "{error:?}"
    );
    let agent = dial(&run, tls_config(&run, registered_identity(&run, "reader"), ALPN_CLIENT))
        .await
        .unwrap();
    let error = send(&agent, &huge).await.unwrap();
    assert_eq!(error.code, Code::TooLarge as u32, "oversized");

    assert_eq!(run.reader.get("prod/key", None, "").await.unwrap().value.expose(), b"x");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn operators_learn_whose_build_is_old() {
    let run = start_cluster().await;
    let connection = dial(&run, tls_config(&run, registered_identity(&run, "reader"), ALPN_CLIENT))
        .await
        .unwrap();
    let read = Kind::Read(v1::ReadRequest {
        nonce: vec![1; 32].into(),
        path: "prod/nothing".into(),
        ..Default::default()
    });
    let old_build_request = v1::Request {
        kind: Some(read),
        ..Default::default()
    };
    let old_clients_seen_by = async |client: &Client| {
        let answers = client.status().await;
        let (_, first) = answers.into_iter().find(|(node, _)| *node == 1).unwrap();
        let status = first.unwrap();
        (status.old_client_keys, status.old_clients)
    };
    let expected = (1, vec!["spiffe://local/agent/reader".to_owned()]);
    // A node that has not applied the registration yet treats the reader as an unregistered client.
    for _ in 0..100 {
        send(&connection, &old_build_request.encode_to_vec()).await.unwrap();
        if old_clients_seen_by(&run.operator).await == expected {
            break;
        }
        tokio::time::sleep(Duration::from_millis(100)).await;
    }
    assert_eq!(old_clients_seen_by(&run.operator).await, expected);
    assert_eq!(old_clients_seen_by(&run.writer).await, (1, Vec::new()));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn refusals_of_strangers_do_not_fill_the_audit_log() {
    let run = start_cluster().await;
    run.writer.put("prod/key", b"x", PutOptions::default()).await.unwrap();
    let connection = dial(&run, tls_config(&run, unregistered_identity(), ALPN_CLIENT))
        .await
        .unwrap();
    let audit_log_size = async || {
        let log = symbolon_client::audit::verify(&run.operator, 1).await.unwrap();
        log.size
    };
    let before = audit_log_size().await;
    let read = encode(Kind::Read(v1::ReadRequest {
        nonce: vec![1; 32].into(),
        path: "prod/key".into(),
        ..Default::default()
    }));
    for _ in 0..1_500 {
        let error = send(&connection, &read).await.unwrap();
        assert_eq!(error.code, Code::UnknownKey as u32, "{error:?}");
    }
    let growth = audit_log_size().await - before;
    assert!((1_000..1_400).contains(&growth), "{growth} records of 1,500 refusals");
    assert_eq!(run.reader.get("prod/key", None, "").await.unwrap().value.expose(), b"x");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn commands_for_another_cluster_or_by_strangers_never_reach_the_log() {
    let run = start_cluster().await;
    let connection = dial(&run, tls_config(&run, unregistered_identity(), ALPN_CLIENT))
        .await
        .unwrap();
    let max_applied_index = |statuses: Vec<(u16, Result<v1::StatusReply, symbolon_client::Error>)>| {
        statuses
            .into_iter()
            .map(|(_, status)| status.unwrap().applied)
            .max()
            .unwrap()
    };
    let before = max_applied_index(run.operator.status().await);
    let session = || Payload::Session(v1::OpenSession::default());
    let submit = |cluster: ClusterId| {
        let body = encode_body(
            cluster,
            PrincipalId([3; 16]),
            &[4; 32],
            now_s() * 1000 + 60_000,
            session(),
        );
        let signature = v1::CommandSignature {
            key: vec![5; 32].into(),
            signature: vec![6; 64].into(),
        };
        let command = v1::Command {
            body,
            signatures: vec![signature],
        };
        encode(Kind::Submit(v1::Submit {
            command: Some(command),
            level: 0,
        }))
    };
    assert_eq!(
        send(&connection, &submit(ClusterId([9; 16]))).await.unwrap().code,
        Code::WrongCluster as u32
    );
    for _ in 0..200 {
        let error = send(&connection, &submit(run.operator.roster().cluster)).await.unwrap();
        assert_eq!(error.code, Code::UnknownKey as u32);
    }
    // A registered client's command does not reach the log either if its signature is wrong, or if it is sent again.
    let connection = dial(&run, tls_config(&run, registered_identity(&run, "reader"), ALPN_CLIENT))
        .await
        .unwrap();
    for _ in 0..200 {
        let error = send(&connection, &submit(run.operator.roster().cluster)).await.unwrap();
        assert_eq!(error.code, Code::UnknownKey as u32);
    }
    // The log still grows by clock readings, one per second.
    assert!(
        max_applied_index(run.operator.status().await) < before + 60,
        "refused commands were logged"
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn every_wrong_spelling_of_a_path_is_refused_by_the_node_itself() {
    let run = start_cluster().await;
    // Uses a registered key without the client library, which would refuse these paths itself.
    let key = SigningKey::generate(&mut rand::rng());
    let register = v1::RegisterPrincipal {
        id: vec![0xa1; 16].into(),
        tenant: run.operator.roster().first_tenant.bytes().to_vec().into(),
        kind: 1,
        name: "spiffe://local/hostile".to_owned(),
        owner: "tests".to_owned(),
        purpose: "tests".to_owned(),
        expires_ms: (now_s() + 3_600) * 1000,
        groups: vec!["writers".to_owned()],
        keys: vec![key.verifying_key().spki().to_vec().into()],
    };
    run.operator.register(register).await.unwrap();
    crate::common::wait_for_replication(&run.operator).await;
    let identity = tls::self_signed(key.to_pkcs8_der().unwrap().expose(), now_s() - 60, now_s() + 600).unwrap();
    let connection = dial(&run, tls_config(&run, identity, ALPN_CLIENT)).await.unwrap();
    let spellings: Vec<String> = [
        "",
        "..",
        "a/../b",
        "%2e%2e/a",
        "a//b",
        "a/",
        "/a",
        "A",
        "a\0",
        "\u{430}",
        "a\u{202e}",
    ]
    .iter()
    .map(|spelling| (*spelling).to_owned())
    .chain([vec!["a"; 10_000].join("/")])
    .collect();
    for path in spellings {
        let read = v1::ReadRequest {
            nonce: vec![1; 32].into(),
            path: path.clone(),
            ..Default::default()
        };
        let error = send(&connection, &encode(Kind::Read(read))).await.unwrap();
        assert_eq!(error.code, Code::BadPath as u32, "{path:?}: {}", error.message);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_client_that_offers_any_other_group_is_refused() {
    use rustls::crypto::aws_lc_rs::{self, kx_group};
    let run = start_cluster().await;
    let groups = [
        kx_group::X25519,
        kx_group::SECP256R1,
        kx_group::MLKEM768,
        kx_group::SECP384R1,
    ];
    for group in groups {
        let mut provider = aws_lc_rs::default_provider();
        provider.kx_groups = vec![group];
        let identity = unregistered_identity();
        let mut classical = rustls::ClientConfig::builder_with_provider(Arc::new(provider))
            .with_protocol_versions(&[&rustls::version::TLS13])
            .unwrap()
            .dangerous()
            .with_custom_certificate_verifier(Arc::new(AcceptAnyServer))
            .with_client_auth_cert(vec![identity.certificate], identity.key)
            .unwrap();
        classical.alpn_protocols = vec![ALPN_CLIENT.to_vec()];
        let error = dial(&run, classical).await.unwrap_err();
        assert!(
            error.contains("handshake") || error.contains("HandshakeFailure"),
            "{group:?}: {error}"
        );
    }
    let hybrid = tls_config(&run, unregistered_identity(), ALPN_CLIENT);
    dial(&run, hybrid).await.expect("the one group is taken");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_stranger_cannot_connect_as_a_node() {
    let run = start_cluster().await;
    // The roster and a node's boot statement are public, but the node asks for neither if the certificate is not a
    // node's.
    let error = dial(&run, tls_config(&run, unregistered_identity(), ALPN_PEER))
        .await
        .unwrap_err();
    assert!(error.contains("not a node"), "{error}");
}

/// A certificate verifier that accepts any server, so that only the node's checks matter.
#[derive(Debug)]
struct AcceptAnyServer;

impl rustls::client::danger::ServerCertVerifier for AcceptAnyServer {
    fn verify_server_cert(
        &self,
        _: &rustls::pki_types::CertificateDer<'_>,
        _: &[rustls::pki_types::CertificateDer<'_>],
        _: &rustls::pki_types::ServerName<'_>,
        _: &[u8],
        _: rustls::pki_types::UnixTime,
    ) -> Result<rustls::client::danger::ServerCertVerified, rustls::Error> {
        Ok(rustls::client::danger::ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        _: &[u8],
        _: &rustls::pki_types::CertificateDer<'_>,
        _: &rustls::DigitallySignedStruct,
    ) -> Result<rustls::client::danger::HandshakeSignatureValid, rustls::Error> {
        Ok(rustls::client::danger::HandshakeSignatureValid::assertion())
    }

    fn verify_tls13_signature(
        &self,
        _: &[u8],
        _: &rustls::pki_types::CertificateDer<'_>,
        _: &rustls::DigitallySignedStruct,
    ) -> Result<rustls::client::danger::HandshakeSignatureValid, rustls::Error> {
        Ok(rustls::client::danger::HandshakeSignatureValid::assertion())
    }

    fn supported_verify_schemes(&self) -> Vec<rustls::SignatureScheme> {
        vec![rustls::SignatureScheme::ECDSA_NISTP256_SHA256]
    }
}
