//! Tests of each rule that protects the console, over real connections. Seeded bugs show that they fail without it.

use std::net::{Ipv4Addr, SocketAddr};
use std::time::Duration;

use http::StatusCode;
use maud::html;
use symbolon_monitor::command::Command;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;

use crate::commands::{command_line, copy_button};
use crate::server::{Server, html_response};
use crate::text;

/// The content of every page behind the guard.
const PRIVATE: &str = "names and logs";

/// A response as text.
struct Reply(String);

impl Reply {
    fn status(&self) -> u16 {
        self.0[9..12].parse().unwrap()
    }

    fn header(&self, name: &str) -> Option<&str> {
        let mut lines = self.0.lines().take_while(|line| !line.is_empty());
        lines.find_map(|line| line.strip_prefix(name)?.strip_prefix(": "))
    }

    fn shows_page(&self) -> bool {
        self.status() == 200 && self.0.contains(PRIVATE)
    }

    fn is_refusal(&self) -> bool {
        self.status() == 403 && !self.0.contains(PRIVATE) && self.header("set-cookie").is_none()
    }
}

/// A login link, split into its parts.
struct Link {
    address: SocketAddr,
    host: String,
    target: String,
}

impl Link {
    fn new(server: &Server) -> Self {
        let link = server.new_link().unwrap();
        let (host, target) = link.strip_prefix("http://").unwrap().split_once('/').unwrap();
        Self {
            address: server.address().unwrap(),
            host: host.to_owned(),
            target: format!("/{target}"),
        }
    }

    async fn send(&self, request_line: &str, headers: &str) -> Reply {
        let mut stream = TcpStream::connect(self.address).await.unwrap();
        let request = format!("{request_line} HTTP/1.1\r\n{headers}Connection: close\r\n\r\n");
        stream.write_all(request.as_bytes()).await.unwrap();
        let mut reply = String::new();
        stream.read_to_string(&mut reply).await.unwrap();
        Reply(reply)
    }

    async fn request(&self, request_line: &str, cookie: &str) -> Reply {
        self.send(request_line, &format!("Host: {}\r\nCookie: {cookie}\r\n", self.host))
            .await
    }

    async fn open(&self) -> Reply {
        self.request(&format!("GET {}", self.target), "").await
    }

    /// Opens the link, and returns the cookie.
    async fn log_in(&self) -> String {
        let reply = self.open().await;
        assert_eq!(reply.status(), 200);
        reply
            .header("set-cookie")
            .unwrap()
            .split(';')
            .next()
            .unwrap()
            .to_owned()
    }
}

async fn serve(server: &Server) {
    let respond = async |_| html_response(StatusCode::OK, html! { (PRIVATE) });
    server.run(respond).await.unwrap();
}

async fn with_server(test: impl AsyncFnOnce(&Server, Link)) {
    let server = Server::bind(0).await.unwrap();
    tokio::select! {
        () = serve(&server) => panic!("the server has ended"),
        () = test(&server, Link::new(&server)) => {}
    }
}

async fn skip_time(seconds: u64) {
    tokio::time::pause();
    tokio::time::advance(Duration::from_secs(seconds)).await;
    tokio::time::resume();
}

#[tokio::test]
async fn the_server_listens_only_on_loopback_under_a_new_name() {
    let (first, second) = (Server::bind(0).await.unwrap(), Server::bind(0).await.unwrap());
    assert_eq!(first.address().unwrap().ip(), Ipv4Addr::LOCALHOST);
    let name = |server| Link::new(server).host.split_once(':').unwrap().0.to_owned();
    assert!(name(&first).ends_with(".localhost"));
    assert_ne!(name(&first), name(&second));
}

#[tokio::test]
async fn only_the_random_host_name_is_served_on_any_port() {
    with_server(async |_, link| {
        let cookie = link.log_in().await;
        let name = link.host.split_once(':').unwrap().0;
        let get = async |headers: String| link.send("GET /", &format!("{headers}Cookie: {cookie}\r\n")).await;
        for host in [name.to_owned(), format!("{name}:8080"), name.to_uppercase()] {
            assert!(get(format!("Host: {host}\r\n")).await.shows_page(), "{host}");
        }
        let suffixed = [
            format!("{name}.example.com"),
            format!("{name}:80@example.com"),
            format!("x.{name}"),
        ];
        let others = ["localhost", "127.0.0.1", "rebound.example.com", "x.localhost", ""].map(str::to_owned);
        for host in others.into_iter().chain(suffixed) {
            let reply = get(format!("Host: {host}\r\n")).await;
            assert!(reply.is_refusal() && !reply.0.contains(name), "{host}");
        }
        assert!(get(String::new()).await.is_refusal());
        assert!(get(format!("Host: {name}\r\nHost: example.com\r\n")).await.is_refusal());
        assert!(link.request("GET http://example.com/", &cookie).await.is_refusal());
    })
    .await;
}

#[tokio::test]
async fn a_link_works_once() {
    with_server(async |_, link| {
        assert_eq!(link.target.strip_prefix("/enter?once=").unwrap().len(), 32);
        // Neither a wrong guess nor a preview uses it up.
        assert!(
            link.request("GET /enter?once=00000000000000000000000000000000", "")
                .await
                .is_refusal()
        );
        assert!(link.request("GET /enter?once=", "").await.is_refusal());
        let prefetch = format!("Host: {}\r\nSec-Purpose: prefetch\r\n", link.host);
        for preview in [
            link.request(&format!("HEAD {}", link.target), "").await,
            link.send(&format!("GET {}", link.target), &prefetch).await,
        ] {
            assert_eq!(preview.header("set-cookie"), None);
        }

        let cookie = link.log_in().await;
        assert!(link.open().await.is_refusal());
        // The browser that has used it may come back to it.
        assert_eq!(
            link.request(&format!("GET {}", link.target), &cookie).await.status(),
            200
        );
    })
    .await;
}

#[tokio::test]
async fn a_link_expires_after_a_minute() {
    with_server(async |server, link| {
        skip_time(61).await;
        assert!(link.open().await.is_refusal());
        let link = Link::new(server);
        skip_time(30).await;
        link.log_in().await;
    })
    .await;
}

#[tokio::test]
async fn a_new_link_ends_the_earlier_login() {
    with_server(async |server, link| {
        let stolen_cookie = link.log_in().await;
        let unused_link = Link::new(server);
        assert!(unused_link.request("GET /", &stolen_cookie).await.is_refusal());
        let newest_link = Link::new(server);
        assert!(
            newest_link
                .request(&format!("GET {}", unused_link.target), "")
                .await
                .is_refusal()
        );
        let cookie = newest_link.log_in().await;
        assert!(newest_link.request("GET /", &cookie).await.shows_page());
        assert!(newest_link.request("GET /", &stolen_cookie).await.is_refusal());
        // The thief knows the old host name, so the new cookie must not be sent to it.
        assert_ne!(newest_link.host, link.host);
    })
    .await;
}

#[tokio::test]
async fn pages_need_the_cookie_and_scripts_cannot_read_it() {
    with_server(async |_, link| {
        assert!(link.request("GET /", "__Host-symbolon=").await.is_refusal());
        let login = link.open().await;
        assert!(login.status() == 200 && login.0.contains(r#"content="0; url=/""#));
        let (cookie, attributes) = login.header("set-cookie").unwrap().split_once("; ").unwrap();
        assert_eq!(attributes, "Path=/; Secure; HttpOnly; SameSite=Strict");
        let value = cookie.strip_prefix("__Host-symbolon=").unwrap();
        assert!(value.len() == 32 && !link.target.contains(value));

        assert!(link.request("GET /", &format!("other=1; {cookie}")).await.shows_page());
        for wrong in [
            "",
            &cookie[..cookie.len() - 1],
            &format!("{cookie}0"),
            &format!("symbolon={value}"),
        ] {
            for target in ["/", "/console.css", "/audit.jsonl"] {
                assert!(
                    link.request(&format!("GET {target}"), wrong).await.is_refusal(),
                    "{target} {wrong}"
                );
            }
        }
    })
    .await;
}

#[tokio::test]
async fn only_get_and_head_are_accepted() {
    with_server(async |_, link| {
        let cookie = link.log_in().await;
        assert_eq!(link.request("HEAD /", &cookie).await.status(), 200);
        for method in ["POST", "PUT", "PATCH", "DELETE", "OPTIONS", "TRACE"] {
            assert_eq!(
                link.request(&format!("{method} /"), &cookie).await.status(),
                405,
                "{method}"
            );
        }
    })
    .await;
}

#[tokio::test]
async fn every_response_has_the_security_headers() {
    with_server(async |server, link| {
        let login = link.open().await;
        let cookie = login.header("set-cookie").unwrap().split(';').next().unwrap();
        let page = link.request("GET /", cookie).await;
        let refusals = [
            link.open().await,
            link.request("GET /", "").await,
            link.request("POST /", cookie).await,
            link.send("GET /", "Host: localhost\r\n").await,
        ];
        for reply in refusals.iter().chain([&login, &page]) {
            let policy = reply.header("content-security-policy").unwrap();
            assert_eq!(
                policy,
                "default-src 'none'; script-src 'self'; style-src 'self'; connect-src 'self'; img-src 'self'; \
                 form-action 'self'; frame-ancestors 'none'; base-uri 'none'"
            );
            for (name, value) in [
                ("x-content-type-options", "nosniff"),
                ("referrer-policy", "no-referrer"),
                ("cache-control", "no-store"),
                ("cross-origin-opener-policy", "same-origin"),
                ("cross-origin-resource-policy", "same-origin"),
            ] {
                assert_eq!(reply.header(name), Some(value));
            }
        }
        // Only the logged-in browser learns the value by which its pages recognize this console.
        assert_eq!(page.header("symbolon-instance"), Some(server.instance().as_str()));
        assert!(refusals.iter().all(|reply| !reply.0.contains(&server.instance())));
    })
    .await;
}

#[tokio::test]
async fn the_console_ends_after_an_hour_without_a_request_from_its_user() {
    let server = Server::bind(0).await.unwrap();
    let link = Link::new(&server);
    let mut serving = std::pin::pin!(serve(&server));
    let requests = async {
        let cookie = link.log_in().await;
        for _ in 0..2 {
            skip_time(3_000).await;
            assert!(link.request("GET /", &cookie).await.shows_page());
        }
        skip_time(3_000).await;
        assert!(link.request("GET /", "").await.is_refusal());
    };
    tokio::select! {
        () = &mut serving => panic!("the console has ended although it was used"),
        () = requests => {}
    }
    tokio::time::pause();
    let ended = tokio::time::timeout(Duration::from_secs(610), serving).await;
    assert!(
        ended.is_ok(),
        "a request without the cookie has kept the console running"
    );
}

#[tokio::test]
async fn idle_connections_do_not_lock_the_user_out() {
    with_server(async |_, link| {
        let mut idle = Vec::new();
        for _ in 0..200 {
            idle.push(TcpStream::connect(link.address).await.unwrap());
        }
        assert!(link.request("GET /", &link.log_in().await).await.shows_page());
        assert_eq!(idle[0].read(&mut [0]).await.unwrap(), 0);
    })
    .await;
}

#[test]
fn text_from_agents_stays_short_plain_text() {
    let hostile = "<img src=x onerror=alert(1)></q>\"'\u{202e}\u{1b}[2J\n http://example.com";
    let long = "ä".repeat(10_000);
    for input in [hostile, &long] {
        for rendered in [text::quote(input), text::resource("read", input)] {
            let rendered = rendered.into_string();
            let content = rendered.strip_prefix("<q>").unwrap().strip_suffix("</q>").unwrap();
            assert!(
                !content.contains(['<', '>', '"', '\u{202e}', '\u{1b}', '\n']),
                "{content}"
            );
            assert!(content.chars().count() <= 201);
        }
        let link = text::principal_link(input).into_string();
        assert!(link.starts_with("<a class=\"name\" href=\"/agent?name=") && !link.contains("<img"));
        assert!(!link.contains(['\u{202e}', '\u{1b}', '\n']) && link.matches('ä').count() <= 200);
    }
}

#[test]
fn a_command_reaches_the_program_word_for_word() {
    let options = [("--context", "my prod".to_owned())];
    let search = |agent: &str| Command::new("audit search").option("--agent", agent);
    for agent in [
        "bot",
        "a b",
        "x; echo injected",
        "$(echo injected)",
        "`id`",
        "it's \"it\"",
        "*",
        "~",
        "#",
    ] {
        let line = command_line(search(agent), &options).unwrap();
        let script = format!("symbolon() {{ printf '%s\\n' \"$@\"; }}; {line}");
        let output = std::process::Command::new("sh").args(["-c", &script]).output().unwrap();
        let arguments = String::from_utf8(output.stdout).unwrap();
        assert_eq!(
            arguments,
            format!("audit\nsearch\n--agent\n{agent}\n--context\nmy prod\n")
        );
    }
    for agent in ["two\nlines", "tab\t", "\u{202e}txt", "back\\slash", &"a".repeat(10_000)] {
        assert!(
            !copy_button(search(agent), &options).into_string().contains("<button"),
            "{agent}"
        );
    }
}

#[test]
fn each_seeded_bug_is_found_by_its_test_here() {
    symbolon_sabotage::caught_in(file!());
}
