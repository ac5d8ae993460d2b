//! Tests `run --proxy` with tokens and certificates, and tokens for people, against real nodes.

use std::io::{BufRead, BufReader, Read, Write};
use std::net::{TcpListener, TcpStream};
use std::process::Stdio;
use std::sync::{Arc, Mutex};

use crate::leases::ChildGuard;
use crate::live::eventually;
use crate::on_a_cluster::World;

/// A program that calls the API at `$1` for each line of its input, and prints the response on one line.
const CALLER: &str =
    r#"while read -r _; do curl -s -H "x-api-key: $ANTHROPIC_API_KEY" "$(printenv "$1")/" | tr -d '\n'; echo; done"#;

/// An API on loopback that answers with the bearer token that it got. It also exchanges tokens as Anthropic does.
#[derive(Clone, Default)]
struct Api {
    port: u16,
    /// The header fields of the last call, in lines.
    last_call: Arc<Mutex<String>>,
    /// The bodies of all exchanges.
    exchanges: Arc<Mutex<Vec<String>>>,
    rejects_exchanges: Arc<Mutex<bool>>,
}

impl Api {
    fn start() -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let api = Self {
            port: listener.local_addr().unwrap().port(),
            ..Self::default()
        };
        let server = api.clone();
        std::thread::spawn(move || listener.incoming().for_each(|socket| server.answer(socket.unwrap())));
        api
    }

    fn answer(&self, mut socket: TcpStream) {
        let mut reader = BufReader::new(&socket);
        // The proxy tries TLS first.
        if !reader.fill_buf().unwrap().first().is_some_and(u8::is_ascii_uppercase) {
            return;
        }
        let lines = (&mut reader)
            .lines()
            .map(Result::unwrap)
            .take_while(|line| !line.is_empty());
        let head = lines.collect::<Vec<_>>().join("\n");
        let (status, body) = if head.starts_with("POST /v1/oauth/token") {
            let mut body = vec![0; field(&head, "content-length: ").parse().unwrap()];
            reader.read_exact(&mut body).unwrap();
            let body = String::from_utf8(body).unwrap();
            let mut exchanges = self.exchanges.lock().unwrap();
            exchanges.push(body.clone());
            match *self.rejects_exchanges.lock().unwrap() {
                true => (401, format!("no rule matches {body}")),
                false => (
                    200,
                    format!(
                        r#"{{"access_token":"access-token-{}","expires_in":6}}"#,
                        exchanges.len()
                    ),
                ),
            }
        } else {
            let body = format!("you sent {}", field(&head, "authorization: Bearer "));
            *self.last_call.lock().unwrap() = head;
            (200, body)
        };
        write!(
            socket,
            "HTTP/1.1 {status} X\r\nconnection: close\r\ncontent-length: {}\r\n\r\n{body}",
            body.len()
        )
        .unwrap();
    }

    fn last_token(&self) -> String {
        field(&self.last_call.lock().unwrap(), "authorization: Bearer ").to_owned()
    }
}

fn field<'a>(head: &'a str, prefix: &str) -> &'a str {
    head.lines()
        .find_map(|line| line.strip_prefix(prefix))
        .unwrap_or_default()
}

impl World {
    /// Starts [`CALLER`] for the API `name`, with these options of `run`. Messages go to `run.log`.
    fn start_caller(&self, name: &str, options: &str) -> Mutex<ChildGuard> {
        let variable = format!("SYMBOLON_URL_{name}");
        let mut arguments: Vec<&str> = ["run"].into_iter().chain(options.split(' ')).collect();
        arguments.extend(["--", "sh", "-c", CALLER, "caller", &variable]);
        Mutex::new(self.start_as_bot(&arguments, "run.log", |command| command))
    }
}

fn call(caller: &Mutex<ChildGuard>) -> String {
    let mut caller = caller.lock().unwrap();
    writeln!(caller.0.stdin.as_mut().unwrap()).unwrap();
    caller.read_line()
}

async fn wait_for_response(caller: &Mutex<ChildGuard>, expected: &str) {
    eventually(expected, async || call(caller).contains(expected)).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_proxy_sends_a_token_that_the_program_never_sees_and_only_while_it_is_permitted() {
    let world = World::with_tokens().await;
    let api = Api::start();
    let caller = world.start_caller("CRM", &format!("--proxy crm=token:crm@127.0.0.1:{}", api.port));
    let response = call(&caller);
    assert!(
        response.starts_with("you sent ") && !response.contains("eyJ"),
        "{response}"
    );
    world.verify(&api.last_token()).unwrap();

    world.expect_exit(0, "symbolon agent suspend billing-bot tokens");
    wait_for_response(&caller, "symbolon_refusal").await;
    world.expect_exit(0, "symbolon agent resume billing-bot");
    wait_for_response(&caller, "you sent").await;
    world.expect_exit(0, "symbolon token rekey --leaked; symbolon token publish site");
    let has_new_key = async || call(&caller).contains("you sent") && world.verify(&api.last_token()).is_ok();
    eventually("a token of the new key", has_new_key).await;

    world.expect_exit(
        0,
        "symbolon token add cloud --aws arn:aws:iam::123456789012:role/x; symbolon token add azure --azure a/b
        symbolon allow billing-bot --token cloud --token azure --expires 1d
        echo 'proxy crm=token:crm@127.0.0.1:1' > project.env",
    );
    for (options, expected) in [
        ("--proxy github=token:crm", "not sent to github"),
        ("--proxy crm=token:cloud@127.0.0.1:1", "--proxy aws=token:cloud"),
        ("--proxy azure=token:azure@127.0.0.1:1", "--token azure"),
        ("--proxy crm=token:Crm@127.0.0.1:1", "lower-case"),
        ("--proxy crm=token:crm@127.0.0.1:1 --token T=crm", "keeps from it"),
        ("--env-file project.env", "a file cannot send a token"),
    ] {
        let output = world
            .line(&format!("symbolon --identity bot run {options} -- true"))
            .output()
            .unwrap();
        let message = String::from_utf8_lossy(&output.stderr);
        assert!(
            !output.status.success() && message.contains(expected),
            "{options}: {message}"
        );
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn exchanged_credentials_are_renewed_and_outlast_a_short_outage_of_the_platform() {
    let world = World::with_tokens().await;
    world.expect_exit(
        0,
        "symbolon token add claude --anthropic org/rule/account; symbolon allow billing-bot --token claude --expires 1d",
    );
    let api = Api::start();
    let options = format!("--proxy anthropic=token:claude@127.0.0.1:{}", api.port);
    *api.rejects_exchanges.lock().unwrap() = true;
    let rejection = world.expect_exit(4, &format!("symbolon --identity bot run {options} -- true"));
    assert!(
        rejection.contains("no rule matches") && !rejection.contains("eyJ"),
        "{rejection}"
    );

    *api.rejects_exchanges.lock().unwrap() = false;
    let caller = world.start_caller("ANTHROPIC", &options);
    assert!(!call(&caller).contains("access-token"));
    let (first_token, head) = (api.last_token(), api.last_call.lock().unwrap().clone());
    assert!(
        first_token.starts_with("access-token-") && !head.contains("x-api-key"),
        "{head}"
    );
    assert_eq!(field(&head, "anthropic-beta: "), "oauth-2025-04-20");
    assert!(api.exchanges.lock().unwrap()[0].contains(r#""federation_rule_id":"rule""#));
    let is_renewed = async || call(&caller).contains("you sent") && api.last_token() != first_token;
    eventually("new credentials", is_renewed).await;

    *api.rejects_exchanges.lock().unwrap() = true;
    wait_for_response(&caller, "401").await;
    *api.rejects_exchanges.lock().unwrap() = false;
    wait_for_response(&caller, "you sent").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_agent_acts_for_a_person_only_while_they_consent() {
    let world = World::with_tokens().await;
    let typing = concat!(
        env!("CARGO_MANIFEST_DIR"),
        "/../testing/third-party/approvals/type 'four secret words here'"
    );
    world.expect_exit(
        0,
        &format!(
            "{typing} symbolon identity new spiffe://acme/person/lead --passphrase --out lead
            symbolon agent register lead.pub --kind person --group leads --owner lead@acme --purpose x --expires 1d"
        ),
    );
    let allow = "symbolon allow billing-bot --token crm --for-people leads --expires 1d";
    let consent = format!("{typing} symbolon --identity lead approve billing-bot tokens/crm --as-me");
    world.expect_output(7, allow, "--for-people --replace");
    world.expect_output(
        7,
        "symbolon --identity bot run --token T=crm --for-person lead -- true",
        "--for-people",
    );
    world.expect_output(
        2,
        "symbolon --identity bot run --for-person lead -- true",
        "only to tokens",
    );
    world.expect_exit(0, "symbolon token add crm --for-people --replace");
    world.expect_output(4, &consent, "--for-people GROUP");
    world.expect_exit(0, allow);
    world.expect_output(4, "symbolon --identity bot token get crm --for-person lead", "--as-me");
    world.expect_output(0, &format!("{consent} --for 5m"), "may act for you");
    world.expect_output(
        0,
        &format!("{typing} symbolon --identity lead approve --given"),
        "actFor tokens/crm",
    );

    let api = Api::start();
    let options = format!("--proxy crm=token:crm@127.0.0.1:{} --for-person lead", api.port);
    let caller = world.start_caller("CRM", &options);
    call(&caller);
    let claims = world.verify(&api.last_token()).unwrap();
    assert_eq!(claims["sub"], "spiffe://acme/person/lead");
    assert!(
        claims["act"]["sub"].as_str().unwrap().ends_with("/billing-bot"),
        "{claims}"
    );
    world.expect_output(
        0,
        "symbolon audit search tokens/crm -o json",
        "acting for spiffe://acme/person/lead",
    );

    world.expect_exit(0, &consent.replace("--as-me", "--withdraw"));
    wait_for_response(&caller, "no consent").await;

    // A consent is for one audience and one agent, and not for their names.
    let get = "symbolon --identity bot token get crm --for-person lead";
    world.expect_exit(0, &format!("{consent}; {get}; symbolon token remove crm"));
    world.expect_exit(0, "symbolon token add crm --for-people --aud https://payroll.example");
    world.expect_output(4, get, "--as-me");
    let name = claims["act"]["sub"].as_str().unwrap();
    world.expect_exit(
        0,
        &format!(
            "symbolon agent remove billing-bot; symbolon identity new {name} --out namesake
            symbolon agent register namesake.pub --owner ops@acme --purpose x --expires 1d"
        ),
    );
    world.expect_output(4, &consent, "--for-people GROUP");
}

#[tokio::test(flavor = "multi_thread")]
async fn the_proxy_uses_mutual_tls_with_a_named_host_and_rejects_its_revoked_certificate() {
    let world = World::with_ca().await;
    world.put("prod/key", b"an-api-key-0123456789");
    world.expect_exit(
        0,
        "symbolon allow billing-bot --read prod/key --expires 1d
        symbolon --identity bot cert --to server --host db --once",
    );
    let mut server = world.line(
        "cd server; exec openssl s_server -accept 127.0.0.1:0 -www -cert tls.crt -key tls.key -CAfile ca.crt \
         -Verify 1 -verify_return_error 2>/dev/null",
    );
    let mut server = ChildGuard(server.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().unwrap());
    let address = std::iter::repeat_with(|| server.read_line()).take(5);
    let address = address
        .filter_map(|line| Some(line.strip_prefix("ACCEPT ")?.trim().to_owned()))
        .next()
        .unwrap();

    let run = |options: &str| {
        format!(
            "symbolon --identity bot run --proxy db=prod/key@db --resolve db={address} {options} -- curl -s https://db/"
        )
    };
    world.expect_output(0, &run(""), "symbolon_refusal");
    world.expect_output(0, &run("--cert"), "URI:spiffe://");
    world.expect_output(0, &run("--cert --lock"), "URI:spiffe://");
    world.expect_exit(
        0,
        "symbolon cert revoke $(openssl x509 -noout -serial -in server/tls.crt)",
    );
    world.expect_output(0, &run("--cert"), "Revoked");

    // The system's roots know of no revocation. They do not count, even once the run has lost its own certificate.
    let command = r#"sh -c 'touch started; while [ -e $SYMBOLON_CERT_DIR/tls.crt ]; do sleep 0.1; done; sleep 1; curl -s https://db/'"#;
    let run_until_denied = run("--cert").replace("curl -s https://db/", command);
    let suspend = "until [ -e started ]; do sleep 0.1; done; symbolon agent suspend billing-bot certs";
    world.expect_output(
        0,
        &format!("({suspend}) & SSL_CERT_FILE=server/ca.crt {run_until_denied}"),
        "Revoked",
    );
    // Nor do they count for a key that was destroyed, whose list is gone.
    world.expect_exit(0, "symbolon agent resume billing-bot; symbolon ca rekey --leaked");
    world.expect_output(
        0,
        &format!("SSL_CERT_FILE=server/ca.crt {}", run("--cert")),
        "UnknownIssuer",
    );
}
