//! Tests requests that the proxy forwards: the API sees the key, the client never does, and streamed data is not held
//! back.

use std::sync::Arc;

use bytes::Bytes;
use http::{Request, StatusCode, header};
use http_body_util::{BodyExt, Full};
use hyper::client::conn::http1;
use hyper_util::client::proxy::matcher::Matcher;
use hyper_util::rt::TokioIo;
use symbolon_crypto::secret::SecretBytes;
use symbolon_proxy::bound_service::BoundService;
use symbolon_proxy::journal::Journal;
use symbolon_proxy::proxy::Proxy;
use symbolon_proxy::roots::Roots;
use symbolon_proxy::rules::Rules;
use symbolon_proxy::upstream::Upstream;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::time::timeout;

use crate::api::{STORED_FILE, gzip};
use crate::world::{KEY, MemoryLog, WAIT_TIMEOUT, World, get, service, text};

#[tokio::test]
async fn the_api_sees_the_key_and_the_client_its_placeholder_alone() {
    let world = World::new().await;
    let request =
        Request::post("/v1/chat?stream=1").header(header::AUTHORIZATION, format!("Bearer {}", world.placeholder()));
    let response = world.send("api.openai.com", request, "hello").await;
    assert_eq!(response.status(), StatusCode::OK);
    let received = world.api.last();
    assert_eq!(received.headers[header::AUTHORIZATION], format!("Bearer {KEY}"));
    assert_eq!(received.headers[header::HOST], "api.openai.com");
    assert_eq!(
        (received.uri.to_string().as_str(), &*received.body),
        ("/v1/chat?stream=1", b"hello".as_slice())
    );
    text(response).await;
    let log = world.log();
    assert_eq!(log[0], "1 openai POST api.openai.com/v1/chat allowed");
    // The end of the response is logged after its last byte is sent.
    let end_logged = async {
        while world.log().len() < 2 {
            tokio::task::yield_now().await;
        }
    };
    timeout(WAIT_TIMEOUT, end_logged).await.unwrap();
    assert_eq!(world.log()[1], "1 ended 200 5 2");
}

#[tokio::test]
async fn a_base_url_leads_to_the_api_too() {
    let world = World::new().await;
    let stream = TcpStream::connect(world.proxy.address()).await.unwrap();
    let (mut sender, connection) = http1::handshake(TokioIo::new(stream)).await.unwrap();
    tokio::spawn(connection);
    let url = world.proxy.base_url("openai") + "/v1/models";
    let path = url.split_once("127.0.0.1").unwrap().1.split_once('/').unwrap().1;
    let request = get(&format!("/{path}"))
        .header(header::HOST, "127.0.0.1")
        .body(Full::new(Bytes::new()))
        .unwrap();
    assert_eq!(text(sender.send_request(request).await.unwrap()).await, "ok");
    let received = world.api.last();
    assert_eq!(
        (received.uri.path(), &received.headers[header::HOST]),
        ("/v1/models", &"api.openai.com".parse().unwrap())
    );
    assert_eq!(received.headers[header::AUTHORIZATION], format!("Bearer {KEY}"));
}

#[tokio::test]
async fn http2_passes_as_http2() {
    let world = World::new().await;
    let response = world.send_http2("api.openai.com", "/key").await;
    assert_eq!(text(response).await, format!("your key is {}.", "*".repeat(KEY.len())));
    assert_eq!(
        world.api.last().uri.scheme_str(),
        Some("https"),
        "HTTP/2 names the scheme"
    );
}

#[tokio::test]
async fn a_host_without_a_key_passes_untouched() {
    let world = World::new().await;
    let stream = world.tunnel("other.test:443").await.unwrap();
    let root = world.api.root.clone();
    let stream = world
        .start_tls(stream, "other.test", "http/1.1", Some(&root))
        .await
        .unwrap();
    let (mut sender, connection) = http1::handshake(TokioIo::new(stream)).await.unwrap();
    tokio::spawn(connection);
    let request = get("/key")
        .header(header::HOST, "other.test")
        .header(header::AUTHORIZATION, "Bearer own-login");
    let response = sender
        .send_request(request.body(Full::new(Bytes::new())).unwrap())
        .await
        .unwrap();
    assert_eq!(text(response).await, "your key is own-login.");
    assert_eq!(world.log()[0], "1 - CONNECT other.test allowed");
}

#[tokio::test]
async fn each_event_of_a_stream_arrives_before_the_next_is_sent() {
    let world = World::new().await;
    let mut body = world.send("api.openai.com", get("/events"), "").await.into_body();
    for number in 0..3 {
        world.api.event_permits.add_permits(1);
        let event = timeout(WAIT_TIMEOUT, body.frame())
            .await
            .expect("nothing more is needed for it")
            .unwrap()
            .unwrap();
        assert_eq!(event.into_data().unwrap(), format!("data: {number}\n\n"));
    }
}

#[tokio::test]
async fn an_answer_that_repeats_the_key_is_masked_in_each_form() {
    let world = World::new().await;
    let response = world.send("api.openai.com", get("/key"), "").await;
    let stars = "*".repeat(KEY.len());
    assert_eq!(response.headers()["x-echo"], format!("Bearer {stars}"));
    assert_eq!(text(response).await, format!("your key is {stars}."));
    for path in ["/forms", "/cut"] {
        let body = text(world.send("api.openai.com", get(path), "").await).await;
        assert!(
            body.contains('*') && !body.contains(|c: char| c.is_ascii_alphanumeric()),
            "{path}: {body}"
        );
    }
}

#[tokio::test]
async fn a_compressed_answer_arrives_as_it_is_unless_it_holds_the_key() {
    let world = World::new().await;
    let response = world.send("api.openai.com", get("/stored"), "").await;
    assert_eq!(response.headers()[header::CONTENT_ENCODING], "gzip");
    let body = response.into_body().collect().await.unwrap().to_bytes();
    assert_eq!(body, gzip(STORED_FILE.as_bytes()));
    let is_aborted = match world.try_send("api.openai.com", get("/gzip"), "").await {
        Ok(response) => response.into_body().collect().await.is_err(),
        Err(_) => true,
    };
    assert!(is_aborted, "the key would be in it");
}

#[tokio::test]
async fn an_answer_that_ends_with_the_connection_arrives_whole() {
    let world = World::new().await;
    for _ in 0..20 {
        let response = world.send("api.openai.com", get("/hang-up"), "").await;
        assert_eq!(text(response).await, "the whole answer");
    }
}

#[tokio::test]
async fn a_request_is_answered_though_the_api_closes_unused_connections() {
    let world = World::new().await;
    for number in 0..6 {
        // The API closes each connection after its first response, without announcing it.
        let response = world.send("api.openai.com", get("/once"), "").await;
        assert_eq!(response.status(), StatusCode::OK, "request {number}");
    }
}

#[tokio::test]
async fn a_client_that_names_the_whole_address_gets_all_that_a_tunnel_gives() {
    let world = World::new().await;
    let fetch = |address: &'static str| {
        let request = get(address)
            .header(header::HOST, address.split('/').nth(2).unwrap())
            .header(header::PROXY_AUTHORIZATION, world.proxy_authorization())
            .header(header::AUTHORIZATION, "Bearer own-login");
        let request = request.body(Full::new(Bytes::new())).unwrap();
        async {
            let stream = TcpStream::connect(world.proxy.address()).await.unwrap();
            let (mut sender, connection) = http1::handshake(TokioIo::new(stream)).await.unwrap();
            tokio::spawn(connection);
            text(sender.send_request(request).await.unwrap()).await
        }
    };
    let masked = format!("your key is {}.", "*".repeat(KEY.len()));
    assert_eq!(fetch("https://api.openai.com/key").await, masked);
    // A request to a host without a key is forwarded unchanged, but still over TLS.
    assert_eq!(fetch("https://other.test/key").await, "your key is own-login.");
    assert!(
        world.dialled().iter().all(|address| address.port() == 443),
        "{:?}",
        world.dialled()
    );
}

#[tokio::test]
async fn a_client_that_begins_tls_without_a_tunnel_reaches_the_api_that_it_names() {
    let world = World::new().await;
    let connect = async |name: &str| {
        let stream = TcpStream::connect(world.proxy.address()).await.unwrap();
        world.start_tls(stream, name, "http/1.1", None).await.unwrap()
    };
    let base = world.proxy.base_url("openai");
    let base = base.split_once("127.0.0.1").unwrap().1.split_once('/').unwrap().1;
    for (name, path) in [
        ("api.openai.com", "/v1".to_owned()),
        ("127.0.0.1", format!("/{base}/v1")),
    ] {
        let (mut sender, connection) = http1::handshake(TokioIo::new(connect(name).await)).await.unwrap();
        tokio::spawn(connection);
        let request = get(&path)
            .header(header::HOST, name)
            .body(Full::new(Bytes::new()))
            .unwrap();
        assert_eq!(text(sender.send_request(request).await.unwrap()).await, "ok", "{name}");
        assert_eq!(world.api.last().headers[header::AUTHORIZATION], format!("Bearer {KEY}"));
    }
}

#[tokio::test]
async fn a_host_gets_each_key_whose_placeholder_a_request_holds() {
    let world = World::new().await;
    let [openai, second] = ["openai", "second"].map(|name| {
        let bound = world.proxy.bound().iter().find(|bound| bound.service.name == name);
        bound.unwrap().placeholder.clone()
    });
    let request = get("/")
        .header(header::AUTHORIZATION, format!("token {openai}"))
        .header("x-second", &second);
    world.send("api.openai.com", request, "").await;
    let headers = world.api.last().headers;
    assert_eq!(headers[header::AUTHORIZATION], format!("token {KEY}"));
    assert_eq!(headers["x-second"], "the-second-key");
    world.send("api.openai.com", get("/"), "").await;
    assert!(!world.api.last().headers.contains_key("x-second"));
    // WebSocket clients in browsers cannot set any other header.
    let protocols = format!("realtime, openai-insecure-api-key.{openai}");
    let request = get("/").header(header::SEC_WEBSOCKET_PROTOCOL, protocols);
    world.send("api.openai.com", request, "").await;
    let protocols = format!("realtime, openai-insecure-api-key.{KEY}");
    assert_eq!(world.api.last().headers[header::SEC_WEBSOCKET_PROTOCOL], protocols);
}

#[tokio::test]
async fn a_request_for_several_regions_gets_the_signature_that_those_take() {
    let world = World::new().await;
    let aws = world
        .proxy
        .bound()
        .iter()
        .find(|bound| bound.service.name == "aws")
        .unwrap();
    let credential = format!("{}/20261221/s3/aws4_request", aws.placeholder);
    let authorization = format!("AWS4-ECDSA-P256-SHA256 Credential={credential}, SignedHeaders=host, Signature=00");
    let request = get("/")
        .header(header::AUTHORIZATION, authorization)
        .header("x-amz-region-set", "*");
    world.send("s3.eu-west-1.amazonaws.com", request, "").await;
    let headers = world.api.last().headers;
    let authorization = headers[header::AUTHORIZATION].to_str().unwrap();
    assert!(
        authorization.starts_with("AWS4-ECDSA-P256-SHA256 Credential=AKIAREAL/"),
        "{authorization}"
    );
    assert_eq!(headers["x-amz-region-set"], "*");
}

#[tokio::test]
async fn aws_requests_with_other_credentials_pass_as_they_are() {
    let world = World::new().await;
    let authorization =
        "AWS4-HMAC-SHA256 Credential=ASIAOTHER/20261221/eu-west-1/s3/aws4_request, SignedHeaders=host, Signature=0";
    for authorization in [authorization, "Basic QVdTOnRva2Vu", "Bearer session"] {
        let request = get("/").header(header::AUTHORIZATION, authorization);
        world.send("s3.eu-west-1.amazonaws.com", request, "").await;
        assert_eq!(world.api.last().headers[header::AUTHORIZATION], authorization);
    }
    let locked = World::locked(&[]).await;
    let request = get("/").header(header::AUTHORIZATION, authorization);
    let response = locked.send("s3.eu-west-1.amazonaws.com", request, "").await;
    assert_eq!(
        response.status(),
        StatusCode::FORBIDDEN,
        "data could go to another account"
    );
}

#[tokio::test]
async fn a_websocket_passes_both_ways_and_is_masked() {
    let world = World::new().await;
    let request = get("/socket")
        .header(header::CONNECTION, "Upgrade")
        .header(header::UPGRADE, "websocket");
    let mut response = world.send("api.openai.com", request, "").await;
    assert_eq!(response.status(), StatusCode::SWITCHING_PROTOCOLS);
    let mut socket = TokioIo::new(hyper::upgrade::on(&mut response).await.unwrap());
    socket.write_all(b"hello").await.unwrap();
    let mut received = String::new();
    timeout(WAIT_TIMEOUT, socket.read_to_string(&mut received))
        .await
        .unwrap()
        .unwrap();
    assert_eq!(received, format!("hello{}", "*".repeat(KEY.len())));
}

#[tokio::test]
async fn requests_go_through_an_existing_proxy() {
    let company = World::new().await;
    let upstream = Upstream {
        corporate_proxies: Matcher::builder().https(company.proxy.url()).build_strict().unwrap(),
        ..Upstream::from_system(Roots::only(&company.api.root).store())
    };
    let bound = BoundService::new(
        service("acme=prod/acme@other.test"),
        &SecretBytes::copy_from(KEY.as_bytes()),
        Rules::default(),
    )
    .unwrap();
    let lines = Arc::<MemoryLog>::default();
    let world = World {
        proxy: Proxy::start(vec![Arc::new(bound)], upstream, Arc::clone(&lines) as Arc<dyn Journal>)
            .await
            .unwrap(),
        api: company.api.clone(),
        network: Arc::clone(&company.network),
        lines,
    };
    assert_eq!(text(world.send("other.test", get("/v1"), "").await).await, "ok");
    assert_eq!(world.api.last().headers[header::AUTHORIZATION], format!("Bearer {KEY}"));
    assert_eq!(company.log()[0], "1 - CONNECT other.test allowed");
}
