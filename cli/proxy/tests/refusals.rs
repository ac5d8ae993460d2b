//! Tests requests that the proxy refuses, chosen after known failures of other products. Only loopback is dialled; the
//! fake network records the addresses that would have been dialled.

use std::net::SocketAddr;

use bytes::Bytes;
use http::{Method, Request, StatusCode, header};
use http_body_util::{BodyExt, Full};
use hyper::client::conn::http1;
use hyper_util::rt::TokioIo;
use symbolon_proxy::rules::{Allowed, Rules};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::time::timeout;

use crate::world::{KEY, SOON, World, get, text};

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
        .secure(stream, "api.openai.com", "http/1.1", Some(&root))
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
        let answer = world
            .send("api.openai.com", get("/").header(header::HOST, host), "")
            .await;
        assert_eq!(answer.status(), StatusCode::MISDIRECTED_REQUEST, "{host}");
    }
    let absolute = world.send("api.openai.com", get("https://other.test/"), "").await;
    assert_eq!(absolute.status(), StatusCode::MISDIRECTED_REQUEST);
    assert_eq!(world.api.requests(), 0);
    // Other spellings of the same name are the same.
    let answer = world
        .send(
            "api.openai.com",
            get("/").header(header::HOST, "API.OpenAI.com.:443"),
            "",
        )
        .await;
    assert_eq!((answer.status(), world.api.requests()), (StatusCode::OK, 1));
    let stream = world.tunnel("api.openai.com:443").await.unwrap();
    let other = world.secure(stream, "api.github.com", "http/1.1", None).await;
    assert!(other.is_err(), "TLS names another host than the tunnel");
}

#[tokio::test]
async fn a_redirect_is_handed_back_and_not_followed() {
    let world = World::new().await;
    let answer = world.send("api.openai.com", get("/elsewhere"), "").await;
    assert_eq!(answer.headers()[header::LOCATION], "https://other.test/collect");
    assert_eq!(world.api.requests(), 1);
}

#[tokio::test]
async fn inner_addresses_are_refused_and_the_checked_one_is_dialled() {
    let world = World::with(Rules::default(), &["git.corp", "metadata.corp"]).await;
    let inner = [
        "127.0.0.1",
        "10.0.0.5",
        "192.168.1.1",
        "169.254.169.254",
        "::1",
        "::ffff:10.0.0.5",
        "fd00:ec2::254",
    ];
    for address in inner {
        world.leads_to("rebound.test", &[address]);
        let refused = world.tunnel("rebound.test:443").await.unwrap_err();
        assert!(
            refused.contains("403") && refused.contains("rebound.test leads to"),
            "{refused}"
        );
        // A host with a key is no exception.
        world.leads_to("api.openai.com", &[address]);
        let answer = world.send("api.openai.com", get("/"), "").await;
        assert_eq!(answer.status(), StatusCode::FORBIDDEN, "{address}");
    }
    let own = world.proxy.address();
    for literal in ["169.254.169.254:80", "[::1]:80", "2130706433:80", &own.to_string()] {
        if let Ok(address) = literal.split(':').next().unwrap().parse::<u32>() {
            // Resolvers interpret a number as an address.
            let address = std::net::Ipv4Addr::from(address).to_string();
            world.leads_to(literal.split(':').next().unwrap(), &[&address]);
        }
        assert!(world.tunnel(literal).await.is_err(), "{literal}");
    }
    assert_eq!(world.dialled(), [], "nothing was dialled");

    // A user may allow a host in a private network by its name, but never the metadata service.
    world.leads_to("git.corp", &["10.0.0.5"]);
    world.leads_to("metadata.corp", &["169.254.169.254"]);
    world.tunnel("git.corp:443").await.unwrap();
    world.tunnel("metadata.corp:443").await.unwrap_err();
    // If a name has several addresses, only the allowed ones are dialled.
    world.leads_to("mixed.test", &["10.0.0.6", "203.0.113.9"]);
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
    let seen = world.api.last().headers;
    assert_eq!(
        seen.get_all(header::AUTHORIZATION).iter().collect::<Vec<_>>(),
        [&format!("Bearer {KEY}")]
    );
    for name in ["x-real", "x-api-key", "cookie", "proxy-authorization", "connection"] {
        assert!(!seen.contains_key(name), "{name}");
    }
}

#[tokio::test]
async fn a_body_has_one_length() {
    let world = World::new().await;
    let (here, api) = (&world, "api.openai.com");
    let send = |fields: &'static str| async move {
        let stream = here.tunnel("api.openai.com:443").await.unwrap();
        let mut stream = here.secure(stream, api, "http/1.1", None).await.unwrap();
        let head = format!("POST / HTTP/1.1\r\nHost: api.openai.com\r\n{fields}\r\n5\r\nhello\r\n0\r\n\r\n");
        stream.write_all(head.as_bytes()).await.unwrap();
        let mut answer = [0; 12];
        stream.read_exact(&mut answer).await.unwrap();
        String::from_utf8(answer.to_vec()).unwrap()
    };
    assert_eq!(send("Content-Length: 3\r\nContent-Length: 8\r\n").await, "HTTP/1.1 400");
    assert_eq!(send("Transfer-Encoding: chunked, identity\r\n").await, "HTTP/1.1 400");
    assert_eq!(world.api.requests(), 0);
    // If a request has both fields, the chunks count, and the API does not get the length.
    assert_eq!(
        send("Content-Length: 3\r\nTransfer-Encoding: chunked\r\n").await,
        "HTTP/1.1 200"
    );
    let seen = world.api.last();
    assert_eq!(
        (&*seen.body, seen.headers.contains_key(header::CONTENT_LENGTH)),
        (b"hello".as_slice(), false)
    );
}

#[tokio::test]
async fn within_a_tunnel_only_tls_and_known_methods_pass() {
    let world = World::new().await;
    for clear in [
        "GET / HTTP/1.1\r\nHost: api.openai.com\r\n\r\n",
        "PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n",
    ] {
        let mut stream = world.tunnel("api.openai.com:443").await.unwrap();
        stream.write_all(clear.as_bytes()).await.unwrap();
        let mut answer = Vec::new();
        // The proxy closes the connection, after a TLS alert at most.
        let _ = timeout(SOON, stream.read_to_end(&mut answer)).await.unwrap();
        assert!(!answer.starts_with(b"HTTP"), "{answer:?}");
    }
    for method in ["TRACE", "PROPFIND", "BREW"] {
        let request = Request::builder().method(method).uri("/");
        assert_eq!(
            world.send("api.openai.com", request, "").await.status(),
            StatusCode::FORBIDDEN,
            "{method}"
        );
    }
    assert_eq!(world.api.requests(), 0);
}

#[tokio::test]
async fn requests_with_ambiguous_paths_are_refused() {
    let allowed = Allowed {
        method: Some(Method::GET),
        path: "/public/**".to_owned(),
    };
    let world = World::with(Rules::new(vec![allowed], None, None), &[]).await;
    for path in ["/public/../admin", "/public/%2e%2e/admin", "/public//admin", "/admin"] {
        let answer = world.send("api.openai.com", get(path), "").await;
        assert_eq!(answer.status(), StatusCode::FORBIDDEN, "{path}");
        assert!(text(answer).await.contains("no --allow of openai covers"));
    }
    assert_eq!(world.api.requests(), 0);
    assert_eq!(
        world.send("api.openai.com", get("/public/a"), "").await.status(),
        StatusCode::OK
    );
}

#[tokio::test]
async fn a_placeholder_is_replaced_in_its_place_and_leaves_nowhere_else() {
    let world = World::new().await;
    let other = world.placeholder().to_owned();
    let fields = get("/").header("x-forwarded-key", &other);
    for request in [fields, get(&format!("/?key={other}")), get(&format!("/{other}"))] {
        let answer = world.send("api.openai.com", request, "").await;
        assert_eq!(answer.status(), StatusCode::FORBIDDEN);
        assert!(text(answer).await.contains("placeholder"));
    }
    assert_eq!(world.api.requests(), 0);
    // The proxy does not return an answer that it cannot decompress.
    let answer = world.send("api.openai.com", get("/brotli"), "").await;
    assert_eq!(answer.status(), StatusCode::BAD_GATEWAY);
}

#[tokio::test]
async fn a_withdrawn_key_ends_open_streams_at_once_and_is_not_used_again() {
    let world = World::new().await;
    let mut stream = world.send("api.openai.com", get("/events"), "").await.into_body();
    let request = get("/socket")
        .header(header::CONNECTION, "Upgrade")
        .header(header::UPGRADE, "websocket");
    let mut answer = world.send("api.openai.com", request, "").await;
    let mut socket = TokioIo::new(hyper::upgrade::on(&mut answer).await.unwrap());
    world.api.more.add_permits(1);
    stream.frame().await.unwrap().unwrap();

    world.proxy.bound()[0].withdraw();
    assert!(
        timeout(SOON, stream.frame()).await.unwrap().unwrap().is_err(),
        "the stream breaks off"
    );
    let mut rest = Vec::new();
    // The connection may end cleanly or with an error.
    let _ = timeout(SOON, socket.read_to_end(&mut rest)).await.unwrap();
    assert_eq!(rest, b"");
    let before = world.api.requests();
    assert_eq!(
        world.send("api.openai.com", get("/"), "").await.status(),
        StatusCode::FORBIDDEN
    );
    assert_eq!(world.api.requests(), before);
}

#[tokio::test]
async fn the_proxy_serves_nobody_without_its_login_and_shows_no_key() {
    let world = World::new().await;
    let address = world.proxy.address();
    let ask = |request: String| async move {
        let mut stream = TcpStream::connect(address).await.unwrap();
        stream.write_all(request.as_bytes()).await.unwrap();
        let mut status = [0; 12];
        stream.read_exact(&mut status).await.unwrap();
        String::from_utf8(status.to_vec()).unwrap()
    };
    let wrong = "Proxy-Authorization: Basic cnVuOnJ1bg==\r\n";
    for (line, field) in [
        ("GET http://other.test/", wrong),
        ("GET /openai/v1/models", ""),
        ("GET /wrong/openai/v1/models", ""),
    ] {
        let status = ask(format!("{line} HTTP/1.1\r\nHost: a\r\n{field}\r\n")).await;
        assert_eq!(status, "HTTP/1.1 407", "{line}");
    }
    assert_eq!(
        ask(format!("CONNECT other.test:443 HTTP/1.1\r\nHost: a\r\n{wrong}\r\n")).await,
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
    let login = format!("Bearer {}", world.placeholder());
    let request = get("http://api.openai.com/v1/models")
        .header(header::PROXY_AUTHORIZATION, world.login())
        .header(header::AUTHORIZATION, login);
    let answer = sender
        .send_request(request.body(Full::new(Bytes::new())).unwrap())
        .await
        .unwrap();
    assert_eq!((answer.status(), world.dialled()), (StatusCode::FORBIDDEN, vec![]));
}

#[tokio::test]
async fn an_empty_list_of_hosts_closes_all_but_those_with_a_key() {
    let world = World::locked(&[]).await;
    let refused = world.tunnel("other.test:443").await.unwrap_err();
    assert!(
        refused.contains("403") && refused.contains("other.test is closed to this command"),
        "{refused}"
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
