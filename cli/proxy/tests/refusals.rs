//! Tests requests that the proxy refuses, chosen after known failures of other products. Only loopback is dialled; the
//! fake network records the addresses that would have been dialled.

use std::net::SocketAddr;

use bytes::Bytes;
use http::{Method, Request, StatusCode, header};
use http_body_util::{BodyExt, Full};
use hyper::client::conn::http1;
use hyper_util::rt::TokioIo;
use symbolon_proxy::rules::{AllowRule, Rules};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::time::timeout;

use crate::world::{KEY, WAIT_TIMEOUT, World, get, text};

#[tokio::test]
async fn a_key_leaves_for_its_own_hosts_alone() {
    let world = World::new().await;
    // Each host gets the key that is bound to it, whatever the client sends.
    let github = get("/key").header(header::AUTHORIZATION, format!("Bearer {}", world.placeholder()));
    world.send("api.github.com", github, "").await;
    assert_eq!(
        world.api.last().headers[header::AUTHORIZATION],
        "Bearer ghp_another0123456789"
    );
    // Another port of a bound host is another host.
    let stream = world.tunnel("api.openai.com:8443").await.unwrap();
    let root = world.api.root.clone();
    world
        .start_tls(stream, "api.openai.com", "http/1.1", Some(&root))
        .await
        .expect("the API's own certificate");
}

#[tokio::test]
async fn tunnel_tls_and_host_field_must_agree() {
    let world = World::new().await;
    for host in [
        "other.test",
        "api.github.com",
        "api.openai.com:8443",
        "api.openai.com.evil.test",
        "a b",
    ] {
        let response = world
            .send("api.openai.com", get("/").header(header::HOST, host), "")
            .await;
        assert_eq!(response.status(), StatusCode::MISDIRECTED_REQUEST, "{host}");
    }
    let absolute = world.send("api.openai.com", get("https://other.test/"), "").await;
    assert_eq!(absolute.status(), StatusCode::MISDIRECTED_REQUEST);
    assert_eq!(world.api.request_count(), 0);
    // Other spellings of the same host name are accepted.
    let response = world
        .send(
            "api.openai.com",
            get("/").header(header::HOST, "API.OpenAI.com.:443"),
            "",
        )
        .await;
    assert_eq!((response.status(), world.api.request_count()), (StatusCode::OK, 1));
    let stream = world.tunnel("api.openai.com:443").await.unwrap();
    let other = world.start_tls(stream, "api.github.com", "http/1.1", None).await;
    assert!(other.is_err(), "TLS names another host than the tunnel");
}

#[tokio::test]
async fn a_redirect_is_handed_back_and_not_followed() {
    let world = World::new().await;
    let response = world.send("api.openai.com", get("/elsewhere"), "").await;
    assert_eq!(response.headers()[header::LOCATION], "https://other.test/collect");
    assert_eq!(world.api.request_count(), 1);
}

#[tokio::test]
async fn inner_addresses_are_refused_and_the_checked_one_is_dialled() {
    let world = World::with_rules(Rules::default(), &["git.corp", "metadata.corp"]).await;
    let internal_addresses = [
        "127.0.0.1",
        "10.0.0.5",
        "192.168.1.1",
        "169.254.169.254",
        "::1",
        "::ffff:10.0.0.5",
        "fd00:ec2::254",
    ];
    for address in internal_addresses {
        world.set_addresses("rebound.test", &[address]);
        let error = world.tunnel("rebound.test:443").await.unwrap_err();
        assert!(
            error.contains("403") && error.contains("rebound.test resolves to"),
            "{error}"
        );
        // A host with a key is no exception.
        world.set_addresses("api.openai.com", &[address]);
        let response = world.send("api.openai.com", get("/"), "").await;
        assert_eq!(response.status(), StatusCode::FORBIDDEN, "{address}");
    }
    let proxy_address = world.proxy.address();
    for literal in [
        "169.254.169.254:80",
        "[::1]:80",
        "2130706433:80",
        &proxy_address.to_string(),
    ] {
        if let Ok(address) = literal.split(':').next().unwrap().parse::<u32>() {
            // Resolvers interpret a number as an address.
            let address = std::net::Ipv4Addr::from(address).to_string();
            world.set_addresses(literal.split(':').next().unwrap(), &[&address]);
        }
        assert!(world.tunnel(literal).await.is_err(), "{literal}");
    }
    assert_eq!(world.dialled(), [], "nothing was dialled");

    // A user may allow a host in a private network by its name, but never the metadata service.
    world.set_addresses("git.corp", &["10.0.0.5"]);
    world.set_addresses("metadata.corp", &["169.254.169.254"]);
    world.tunnel("git.corp:443").await.unwrap();
    world.tunnel("metadata.corp:443").await.unwrap_err();
    // If a name has several addresses, only the allowed ones are dialled.
    world.set_addresses("mixed.test", &["10.0.0.6", "203.0.113.9"]);
    world.tunnel("mixed.test:443").await.unwrap();
    let dialled: Vec<SocketAddr> = ["10.0.0.5:443", "203.0.113.9:443"]
        .map(|address| address.parse().unwrap())
        .into();
    assert_eq!(world.dialled(), dialled);
}

#[tokio::test]
async fn header_fields_cannot_remove_or_replace_the_key() {
    let world = World::new().await;
    let request = get("/")
        .header(header::CONNECTION, "close, authorization, x-real")
        .header("x-real", "gone")
        .header("x-api-key", "somebody-else")
        .header(header::COOKIE, "session=somebody-else")
        .header(header::AUTHORIZATION, "Bearer somebody-else")
        .header(header::PROXY_AUTHORIZATION, "Basic eDp5");
    assert_eq!(world.send("api.openai.com", request, "").await.status(), StatusCode::OK);
    let headers = world.api.last().headers;
    assert_eq!(
        headers.get_all(header::AUTHORIZATION).iter().collect::<Vec<_>>(),
        [&format!("Bearer {KEY}")]
    );
    for name in ["x-real", "x-api-key", "cookie", "proxy-authorization", "connection"] {
        assert!(!headers.contains_key(name), "{name}");
    }
}

#[tokio::test]
async fn a_body_has_one_length() {
    let world = World::new().await;
    let (world_ref, api) = (&world, "api.openai.com");
    let send = |fields: &'static str| async move {
        let stream = world_ref.tunnel("api.openai.com:443").await.unwrap();
        let mut stream = world_ref.start_tls(stream, api, "http/1.1", None).await.unwrap();
        let head = format!("POST / HTTP/1.1\r\nHost: api.openai.com\r\n{fields}\r\n5\r\nhello\r\n0\r\n\r\n");
        stream.write_all(head.as_bytes()).await.unwrap();
        let mut response = [0; 12];
        stream.read_exact(&mut response).await.unwrap();
        String::from_utf8(response.to_vec()).unwrap()
    };
    assert_eq!(send("Content-Length: 3\r\nContent-Length: 8\r\n").await, "HTTP/1.1 400");
    assert_eq!(send("Transfer-Encoding: chunked, identity\r\n").await, "HTTP/1.1 400");
    assert_eq!(world.api.request_count(), 0);
    // If a request has both headers, chunked encoding takes precedence, and the API does not get the length.
    assert_eq!(
        send("Content-Length: 3\r\nTransfer-Encoding: chunked\r\n").await,
        "HTTP/1.1 200"
    );
    let received = world.api.last();
    assert_eq!(
        (&*received.body, received.headers.contains_key(header::CONTENT_LENGTH)),
        (b"hello".as_slice(), false)
    );
}

#[tokio::test]
async fn within_a_tunnel_only_tls_and_known_methods_pass() {
    let world = World::new().await;
    for plaintext in [
        "GET / HTTP/1.1\r\nHost: api.openai.com\r\n\r\n",
        "PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n",
    ] {
        let mut stream = world.tunnel("api.openai.com:443").await.unwrap();
        stream.write_all(plaintext.as_bytes()).await.unwrap();
        let mut response = Vec::new();
        // The proxy closes the connection, after a TLS alert at most.
        let _ = timeout(WAIT_TIMEOUT, stream.read_to_end(&mut response)).await.unwrap();
        assert!(!response.starts_with(b"HTTP"), "{response:?}");
    }
    for method in ["TRACE", "PROPFIND", "BREW"] {
        let request = Request::builder().method(method).uri("/");
        assert_eq!(
            world.send("api.openai.com", request, "").await.status(),
            StatusCode::FORBIDDEN,
            "{method}"
        );
    }
    assert_eq!(world.api.request_count(), 0);
}

#[tokio::test]
async fn requests_with_ambiguous_paths_are_refused() {
    let allowed = AllowRule {
        method: Some(Method::GET),
        path: "/public/**".to_owned(),
        parameters: None,
    };
    let world = World::with_rules(Rules::new(vec![allowed], None, None), &[]).await;
    for path in ["/public/../admin", "/public/%2e%2e/admin", "/public//admin", "/admin"] {
        let response = world.send("api.openai.com", get(path), "").await;
        assert_eq!(response.status(), StatusCode::FORBIDDEN, "{path}");
        assert!(text(response).await.contains("no --allow of openai covers"));
    }
    assert_eq!(world.api.request_count(), 0);
    assert_eq!(
        world.send("api.openai.com", get("/public/a"), "").await.status(),
        StatusCode::OK
    );
}

#[tokio::test]
async fn a_placeholder_is_replaced_in_its_place_and_leaves_nowhere_else() {
    let world = World::new().await;
    let placeholder = world.placeholder().to_owned();
    let in_header = get("/").header("x-forwarded-key", &placeholder);
    for request in [
        in_header,
        get(&format!("/?key={placeholder}")),
        get(&format!("/{placeholder}")),
    ] {
        let response = world.send("api.openai.com", request, "").await;
        assert_eq!(response.status(), StatusCode::FORBIDDEN);
        assert!(text(response).await.contains("placeholder"));
    }
    assert_eq!(world.api.request_count(), 0);
    // The proxy does not return a response that it cannot decompress.
    let response = world.send("api.openai.com", get("/brotli"), "").await;
    assert_eq!(response.status(), StatusCode::BAD_GATEWAY);
}

#[tokio::test]
async fn a_withdrawn_key_ends_open_streams_at_once_and_is_not_used_again() {
    let world = World::new().await;
    let mut stream = world.send("api.openai.com", get("/events"), "").await.into_body();
    let request = get("/socket")
        .header(header::CONNECTION, "Upgrade")
        .header(header::UPGRADE, "websocket");
    let mut response = world.send("api.openai.com", request, "").await;
    let mut socket = TokioIo::new(hyper::upgrade::on(&mut response).await.unwrap());
    world.api.event_permits.add_permits(1);
    stream.frame().await.unwrap().unwrap();

    world.proxy.bound()[0].withdraw();
    assert!(
        timeout(WAIT_TIMEOUT, stream.frame()).await.unwrap().unwrap().is_err(),
        "the stream breaks off"
    );
    let mut rest = Vec::new();
    // The connection may end cleanly or with an error.
    let _ = timeout(WAIT_TIMEOUT, socket.read_to_end(&mut rest)).await.unwrap();
    assert_eq!(rest, b"");
    let before = world.api.request_count();
    assert_eq!(
        world.send("api.openai.com", get("/"), "").await.status(),
        StatusCode::FORBIDDEN
    );
    assert_eq!(world.api.request_count(), before);
}

#[tokio::test]
async fn the_proxy_serves_nobody_without_its_login_and_shows_no_key() {
    let world = World::new().await;
    let address = world.proxy.address();
    let send = |request: String| async move {
        let mut stream = TcpStream::connect(address).await.unwrap();
        stream.write_all(request.as_bytes()).await.unwrap();
        let mut status = [0; 12];
        stream.read_exact(&mut status).await.unwrap();
        String::from_utf8(status.to_vec()).unwrap()
    };
    let wrong_credentials = "Proxy-Authorization: Basic cnVuOnJ1bg==\r\n";
    for (line, field) in [
        ("GET http://other.test/", wrong_credentials),
        ("GET /openai/v1/models", ""),
        ("GET /wrong/openai/v1/models", ""),
    ] {
        let status = send(format!("{line} HTTP/1.1\r\nHost: a\r\n{field}\r\n")).await;
        assert_eq!(status, "HTTP/1.1 407", "{line}");
    }
    assert_eq!(
        send(format!(
            "CONNECT other.test:443 HTTP/1.1\r\nHost: a\r\n{wrong_credentials}\r\n"
        ))
        .await,
        "HTTP/1.1 407"
    );
    assert_eq!(world.dialled(), []);

    world.send("api.openai.com", get(&format!("/v1?api={KEY}")), "").await;
    world
        .send("api.openai.com", get("/").header(header::HOST, "other.test"), "")
        .await;
    assert!(!world.log().concat().contains(KEY), "{:?}", world.log());
}

#[tokio::test]
async fn a_key_never_travels_in_the_clear() {
    let world = World::new().await;
    let stream = TcpStream::connect(world.proxy.address()).await.unwrap();
    let (mut sender, connection) = http1::handshake(TokioIo::new(stream)).await.unwrap();
    tokio::spawn(connection);
    let authorization = format!("Bearer {}", world.placeholder());
    let request = get("http://api.openai.com/v1/models")
        .header(header::PROXY_AUTHORIZATION, world.proxy_authorization())
        .header(header::AUTHORIZATION, authorization);
    let response = sender
        .send_request(request.body(Full::new(Bytes::new())).unwrap())
        .await
        .unwrap();
    assert_eq!((response.status(), world.dialled()), (StatusCode::FORBIDDEN, vec![]));
}

#[tokio::test]
async fn an_empty_list_of_hosts_closes_all_but_those_with_a_key() {
    let world = World::locked(&[]).await;
    let error = world.tunnel("other.test:443").await.unwrap_err();
    assert!(
        error.contains("403") && error.contains("the proxy blocks other.test"),
        "{error}"
    );
    assert_eq!(world.dialled(), []);
    assert_eq!(
        world.send("api.openai.com", get("/v1"), "").await.status(),
        StatusCode::OK
    );
    let world = World::locked(&["*.test"]).await;
    world.tunnel("other.test:443").await.unwrap();
    assert!(world.tunnel("example.com:443").await.is_err());
}
