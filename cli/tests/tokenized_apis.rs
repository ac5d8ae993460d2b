//! Tests the rules for personal data in `run --proxy`, against real nodes.

use std::fs;
use std::io::{BufRead, BufReader, Read, Write};
use std::net::{TcpListener, TcpStream};
use std::sync::{Arc, Mutex};

use crate::leases::ChildGuard;
use crate::live::eventually;
use crate::on_a_cluster::World;

pub(crate) const PATIENT: &str =
    r#"{"id":"12345","name":"John Smith","dob":"1980-05-15","ssn":"123-45-6789","ward":"3"}"#;
/// What must never reach the program or its log.
const VALUES: [&str; 4] = ["Smith", "Brien", "123-45-6789", "1980-05-15"];

/// A server on loopback that gives a prepared response to every request.
#[derive(Clone, Default)]
pub(crate) struct Api {
    pub(crate) port: u16,
    response: Arc<Mutex<Vec<u8>>>,
    requests: Arc<Mutex<Vec<String>>>,
}

impl Api {
    pub(crate) fn start() -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let api = Self {
            port: listener.local_addr().unwrap().port(),
            ..Self::default()
        };
        let server = api.clone();
        std::thread::spawn(move || listener.incoming().for_each(|socket| server.answer(socket.unwrap())));
        api.respond("200 OK\r\ncontent-type: application/json", PATIENT.as_bytes());
        api
    }

    fn answer(&self, mut socket: TcpStream) {
        let mut reader = BufReader::new(&socket);
        // The proxy tries TLS first.
        if !reader.fill_buf().unwrap().first().is_some_and(u8::is_ascii_uppercase) {
            return;
        }
        let head: Vec<String> = (&mut reader)
            .lines()
            .map(Result::unwrap)
            .take_while(|line| !line.is_empty())
            .collect();
        let length = head.iter().find_map(|line| line.strip_prefix("content-length: "));
        let mut body = vec![0; length.map_or(0, |length| length.parse().unwrap())];
        reader.read_exact(&mut body).unwrap();
        self.requests
            .lock()
            .unwrap()
            .push(head.join("\n") + "\n" + &String::from_utf8(body).unwrap());
        // The proxy may refuse a response before its end.
        let _ = socket.write_all(&self.response.lock().unwrap());
    }

    /// Sets the response. `head` has the status and the headers.
    pub(crate) fn respond(&self, head: &str, body: &[u8]) {
        *self.response.lock().unwrap() =
            [format!("HTTP/1.1 {head}\r\nconnection: close\r\n\r\n").as_bytes(), body].concat();
    }

    /// Returns the requests since the last call.
    pub(crate) fn take_requests(&self) -> String {
        std::mem::take(&mut *self.requests.lock().unwrap()).concat()
    }
}

/// A program behind the proxy that runs curl with each line of its input, and prints the whole response on one line.
pub(crate) struct Agent(Mutex<ChildGuard>);

impl Agent {
    pub(crate) fn start(world: &World, options: &str) -> Self {
        let program = r#"clinic=$SYMBOLON_URL_CLINIC; model=$OPENAI_BASE_URL
            while read -r line; do eval "curl -si $line" | tr '\r\n' '  '; echo; done"#;
        let arguments: Vec<&str> = ["run"]
            .into_iter()
            .chain(options.split('|'))
            .chain(["--", "sh", "-c", program])
            .collect();
        Self(Mutex::new(world.start_as_bot(&arguments, "run.log", |command| command)))
    }

    #[track_caller]
    pub(crate) fn curl(&self, arguments: &str) -> String {
        let mut program = self.0.lock().unwrap();
        writeln!(program.0.stdin.as_mut().unwrap(), "{arguments}").unwrap();
        without_values(program.read_line())
    }

    #[track_caller]
    pub(crate) fn expect(&self, arguments: &str, expected: [&str; 2]) {
        let response = self.curl(arguments);
        assert!(
            expected.iter().all(|text| response.contains(text)),
            "{arguments}: {response}"
        );
    }
}

#[track_caller]
pub(crate) fn without_values(text: String) -> String {
    assert!(!VALUES.iter().any(|value| text.contains(value)), "{text}");
    text
}

/// Returns the text between `start` and the next quotation mark, bracket or space.
pub(crate) fn after<'a>(text: &'a str, start: &str) -> &'a str {
    text.split_once(start)
        .unwrap_or_else(|| panic!("{start} in {text}"))
        .1
        .split(['"', '>', ' '])
        .next()
        .unwrap()
}

#[tokio::test(flavor = "multi_thread")]
async fn an_api_returns_only_stand_ins_and_gets_only_allowed_requests() {
    let world = World::with_rule_set("--store --key prod/clinic").await;
    world.expect_exit(
        0,
        r#"symbolon get data/research/rules --reveal | sed 's|^allow = .*|allow = ["POST /notes/*"]|' > rules
        symbolon put data/research/rules @rules"#,
    );
    let api = Api::start();
    let proxy = format!("--proxy|clinic=prod/clinic@127.0.0.1:{}", api.port);
    let agent = Agent::start(
        &world,
        &format!(
            "{proxy}|--allow|clinic=/patient/*|--allow|clinic=/notes/*|--allow|clinic=/find?name=TKN-*|--allow|clinic=/by-name/TKN-*|--ask-every|1s"
        ),
    );

    let head = format!(
        "200 Smith\r\ncontent-type: application/json; name=Smith\r\ncontent-encoding: gzip\r\nx-patient: Smith\r\n\
         x-ratelimit-remaining: 7\r\nlink: <http://127.0.0.1:{}/patient/all?family=Smith>; rel=\"last next\"; title=Smith",
        api.port
    );
    api.respond(
        &head,
        &world
            .line(&format!("printf '{PATIENT}' | gzip"))
            .output()
            .unwrap()
            .stdout,
    );
    let response = agent.curl("-r 0-9 $clinic/patient/12345");
    let (name, ssn) = (after(&response, r#""name":""#), after(&response, r#""ssn":""#));
    world.expect_output(0, "symbolon data hide research patients.csv", &format!("12345,{name},"));
    assert!(
        response.contains("x-ratelimit-remaining: 7")
            && response.contains("last next")
            && response.contains("symbolon-removed-fields: ward ")
            && !response.contains("\"ward"),
        "{response}"
    );
    assert!(!api.take_requests().contains("range"));

    // Stand-ins turn back, and links can be followed.
    let link = after(&response, &format!("<http://127.0.0.1:{}", api.port));
    agent.expect(&format!("$clinic'{link}&n=2'"), ["200 OK", name]);
    let query = link.split_once('?').unwrap().1;
    agent.expect(
        &format!("-H 'Range: 0-9' $clinic/patient/all?{query}"),
        ["200 OK", name],
    );
    agent.expect(
        &format!(r#"--json '{{"for":"{name}"}}' $clinic/notes/{ssn}"#),
        ["200 OK", name],
    );
    agent.expect(&format!("$clinic/by-name/{name}:export"), ["200 OK", name]);
    agent.expect(
        &format!("-H 'If-None-Exist: name={name}' --json {{}} $clinic/notes/1"),
        ["200 OK", name],
    );
    let requests = api.take_requests();
    for expected in [
        "GET /patient/all?family=Smith&n=2 ",
        "GET /patient/all?family=Smith ",
        "range: 0-9",
        "if-none-exist: name=John%20Smith",
        "GET /by-name/John%20Smith:export ",
        "POST /notes/123-45-6789 ",
        r#"{"for":"John Smith"}"#,
    ] {
        assert!(requests.contains(expected), "{requests}");
    }
    agent.expect("-X DELETE $clinic/patient/12345", ["403", "only GET and HEAD"]);
    agent.expect(
        "-H 'X-HTTP-Method-Override: DELETE' $clinic/patient/12345",
        ["403", "override"],
    );
    agent.expect("-d _%6dethod=DELETE $clinic/notes/1", ["403", "override"]);
    agent.expect(r#"--json '{"_method":"DELETE"}' $clinic/notes/1"#, ["403", "override"]);
    for parameter in [
        "_HttpMethod",
        "%24httpMethod",
        "X-HTTP-Method-Override",
        "a=1\\;_method",
    ] {
        agent.expect(
            &format!("--json '{{}}' $clinic/notes/1?{parameter}=DELETE"),
            ["403", "override"],
        );
    }
    agent.expect(&format!("$clinic/admin/{name}"), ["403", name]);
    agent.expect("$clinic/find?dob=1980", ["403", "the parameter 'dob'"]);
    agent.expect("-X GET --json '{}' $clinic/find", ["403", "the parameter '(body)'"]);
    agent.expect("$clinic/patient/TKN-aaaaaaaaaaaa", ["400", "TKN-aaaaaaaaaaaa"]);
    agent.expect("-F a=b $clinic/notes/1", ["415", "JSON or a form"]);
    agent.expect("-H 'Upgrade: websocket' $clinic/patient/1", ["403", "WebSocket"]);
    assert_eq!(api.take_requests(), "");

    api.respond("302 Found\r\nlocation: /patient/more", b"");
    let redirect = agent.curl(&format!("$clinic/find?name={name}"));
    let next_page = after(&redirect, "location: ");

    // An API that repeats its input shows no value.
    api.respond(
        "200 OK\r\ncontent-type: application/json\r\netag: John Smith",
        br#"{"diagnosis":"no JOHN+SMITH"}"#,
    );
    agent.expect(
        &format!("$clinic/find?name={name}"),
        ["etag: TKN-", &format!("no {name}")],
    );

    let tag = agent.curl("-H 'If-None-Match: 1' $clinic/patient/1");
    agent.curl(&format!(
        "-H 'If-Match: {}' --json '{{}}' $clinic/notes/1",
        after(&tag, "etag: ")
    ));
    let requests = api.take_requests();
    assert!(
        requests.contains("if-match: John Smith") && !requests.contains("if-none-match"),
        "{requests}"
    );
    api.respond("200 OK\r\ncontent-type: text/plain", b"Smith");
    agent.expect("--json '{}' $clinic/notes/1", ["422", "has accepted the request"]);
    api.respond("201 Created\r\ncontent-type: text/plain", b"Smith");
    agent.expect("--json '{}' $clinic/notes/1", ["201", "has accepted the request"]);
    api.respond(
        "200 OK\r\ncontent-type: application/json; charset=windows-1251",
        b"{\"diagnosis\":\"\xe4\xe0\"}",
    );
    agent.expect("$clinic/patient/1", ["200", "да"]);

    // Whatever cannot be tokenized is refused.
    let deep = "[".repeat(100) + "\"Smith\"";
    for (head, body, expected) in [
        (
            "200 OK\r\ncontent-type: application/xml",
            "<a>Smith</a>",
            ["502", "content type"],
        ),
        ("429 X\r\nretry-after: 30", "Smith", ["429", "retry-after: 30"]),
        ("404 X\r\ncontent-type: text/html", "no Smith", ["404", "content type"]),
        (
            "422 X\r\ncontent-type: application/problem+json",
            r#"{"detail":"Smith"}"#,
            ["422", "{}"],
        ),
        (
            "200 OK\r\ncontent-type: application/json",
            r#"{"diagnosis":"Smith""#,
            ["502", "not valid JSON"],
        ),
        ("200 OK\r\ncontent-type: application/json", &deep, ["502", "nested"]),
        (
            "200 OK\r\ncontent-type: application/json\r\ncontent-encoding: br",
            "Smith",
            ["502", "compressed"],
        ),
        (
            "200 OK\r\ncontent-type: application/x-ndjson",
            "{\"id\":7}\nSmith",
            ["200", "not valid JSON"],
        ),
        (
            "302 X\r\nlocation: /patient/Smith",
            "see Smith",
            ["302", "/clinic/patient/TKN-"],
        ),
        (
            "200 OK\r\ncontent-type: text/csv; name=Smith; charset=utf-8",
            "id,name,diagnosis\n1,Smith,the-key-of-the-clinic",
            ["TKN-", ",****"],
        ),
    ] {
        api.respond(head, body.as_bytes());
        agent.expect("$clinic/patient/1", expected);
    }

    // A running program follows erasures once its permissions change, and changes of the rules.
    api.respond("200 OK\r\ncontent-type: application/json", PATIENT.as_bytes());
    let gets =
        async |expected: &str| eventually(expected, async || agent.curl("$clinic/patient/1").contains(expected)).await;
    world.put("data/research/rules", b"[fields");
    gets("are not valid").await;
    world.expect_exit(0, "symbolon put data/research/rules @rules");
    gets(name).await;
    world.expect_exit(
        0,
        "symbolon data erase research 12345 --yes; symbolon agent suspend billing-bot other",
    );
    gets("was erased").await;
    api.respond("200 OK\r\ncontent-type: application/json", br#"{"diagnosis":"E11.9"}"#);
    agent.expect("$clinic/patient/012345?fields=diagnosis", ["403", "was erased"]);
    api.take_requests();
    agent.expect(&format!("$clinic/find?name={name}"), ["403", "was erased"]);
    agent.expect(&format!("$clinic{next_page}"), ["403", "was erased"]);
    agent.expect(&format!("$clinic/patient/all?ssn={ssn}"), ["403", "was erased"]);
    assert_eq!(api.take_requests(), "");
    without_values(fs::read_to_string(world.path("run.log")).unwrap());
    without_values(world.expect_exit(0, "symbolon runs show; symbolon audit search --limit 1000"));

    let proxy = proxy.replace('|', " ");
    for (code, options, expected) in [
        (4, "--env KEY=prod/clinic", "only-with-rules"),
        (2, &format!("{proxy} --data clinic=other"), "both the rule sets"),
        (2, &format!("{proxy} --data clinc=research"), "no --proxy"),
        (2, &format!("{proxy} --data research"), "--data API=research"),
        (2, "--proxy aws=prod/clinic", "requests are signed"),
    ] {
        world.expect_output(
            code,
            &format!("symbolon --identity bot run {options} -- true"),
            expected,
        );
    }
}

/// A finder that finds `Jane Doe`, and exits when it is asked to.
const FINDER: &str = r#"
import json, sys
for line in sys.stdin:
    text = json.loads(line)["text"]
    if "exit" in text:
        sys.exit(text)
    start = text.find("Jane Doe")
    print(json.dumps({"ranges": [[start, start + 8]] if start >= 0 else []}), flush=True)
"#;

#[tokio::test(flavor = "multi_thread")]
async fn a_model_gets_no_known_name_and_nothing_if_the_finder_fails() {
    let world = World::with_rule_set("--store --key prod/clinic").await;
    world.put("prod/model", b"sk-proj-0123456789abcdef");
    world.expect_exit(0, "symbolon allow billing-bot --read prod/model --expires 1d");
    fs::write(world.path("finder.py"), FINDER).unwrap();
    let (clinic, model) = (Api::start(), Api::start());
    model.respond("200 OK\r\ncontent-type: text/plain", b"the answer");
    let options = format!(
        "--proxy|clinic=prod/clinic@127.0.0.1:{}|--proxy|openai=prod/model@127.0.0.1:{}|--data|openai=research|--finder|python3 finder.py",
        clinic.port, model.port
    );
    let agent = Agent::start(&world, &options);
    let record = agent.curl("$clinic/patient/12345");
    let (name, ssn) = (after(&record, r#""name":""#), after(&record, r#""ssn":""#));
    let ask = |text: &str| {
        format!(r#"--json '{{"messages":[{{"role":"user","content":"{text}"}}]}}' $model/chat/completions"#)
    };

    agent.expect(
        &ask(&format!("é😀 Jane Doe met John Smith, 123-45-6789 or {ssn}")),
        ["200", "the answer"],
    );
    let request = without_values(model.take_requests());
    assert!(
        request.contains("é😀 TKN-") && request.contains(&format!(" met {name}, {ssn} or {ssn}")),
        "{request}"
    );
    // The model can search for a person whom only the prompt names.
    agent.expect(&ask("find ada@example.org"), ["200", "the answer"]);
    agent.curl(&format!(
        "$clinic/find?email={}",
        after(&model.take_requests(), "find ")
    ));
    assert!(clinic.take_requests().contains("email=ada%40example.org"));
    clinic.respond(
        "409 X\r\ncontent-type: application/json",
        br#"{"diagnosis":"Jane Doe exists"}"#,
    );
    agent.expect("$clinic/patient", ["409", r#"{"diagnosis":"TKN-"#]);
    clinic.respond("200 OK\r\ncontent-type: application/json", PATIENT.as_bytes());
    // An erased person's name is still replaced, but not stored again.
    world.expect_exit(
        0,
        "symbolon data erase research 12345 --yes; symbolon agent suspend billing-bot other",
    );
    let is_erased = async || agent.curl("$clinic/patient/12345").contains("was erased");
    eventually("the erasure", is_erased).await;
    let stored = world.ok(&["list", "data/research/values"]);
    agent.expect(&ask("Smith, John"), ["200", "the answer"]);
    without_values(model.take_requests());
    assert_eq!(world.ok(&["list", "data/research/values"]), stored);
    agent.expect("--json '{}' $model/embeddings", ["403", "only these paths"]);
    agent.expect(&ask("exit, John Smith"), ["403", "the finder has exited"]);
    agent.expect(&ask("Jane Doe"), ["403", "the finder has failed earlier"]);
    assert_eq!(model.take_requests(), "");
    without_values(fs::read_to_string(world.path("run.log")).unwrap());
}

#[tokio::test(flavor = "multi_thread")]
async fn the_next_page_and_a_record_number_lead_to_the_same_person() {
    const JSON: &str = "200 OK\r\ncontent-type: application/json\r\ncontent-range: visits 0-0/2";
    let rules = "--rule mrn=id --rule day=date --rule query=keep --rule url=link --rule cursor=id";
    let world = World::with_rule_set(&format!("--key prod/clinic {rules}")).await;
    world.expect_exit(0, "symbolon data add research --replace --rule id=person --yes");
    let api = Api::start();
    let agent = Agent::start(&world, &format!("--proxy|clinic=prod/clinic@127.0.0.1:{}", api.port));
    api.respond(
        JSON,
        br#"{"id":9,"mrn":"M-77","name":"Smith","day":"2026-03-01","url":"/patients/9"}"#,
    );
    let patient = agent.curl("$clinic/patients/9");
    let [mrn, name, day, url] = ["mrn", "name", "day", "url"].map(|field| after(&patient, &format!(r#""{field}":""#)));

    api.respond(
        JSON,
        br#"{"query":"x","next":"/visits?cursor=a","visits":[{"id":12,"day":"2026-03-01"}]}"#,
    );
    let page = agent.curl(&format!("$clinic/patients/{mrn}/visits?q={name}"));
    assert!(page.contains(day) && page.contains("visits 0-0/2"), "{page}");
    api.respond(JSON, br#"{"query":"Smith","visits":[{"id":13,"day":"2026-03-01"}]}"#);
    agent.expect(&format!("$clinic{}", after(&page, r#""next":""#)), [day, name]);

    api.respond(
        &format!("{JSON}\r\nx-ms-continuation: opaque\r\nx-total-count: 8"),
        br#"{"cursor":"b"}"#,
    );
    let page = agent.curl(&format!("$clinic/patients/{mrn}/visits"));
    assert!(page.contains("x-total-count: 8") && !page.contains("opaque"), "{page}");
    api.respond(JSON, br#"[{"id":14,"day":"2026-03-01"}]"#);
    let (cursor, header) = (after(&page, r#""cursor":""#), after(&page, "x-ms-continuation: "));
    agent.expect(
        &format!("-H 'x-ms-continuation: {header}' $clinic/patients/{mrn}/visits?cursor={cursor}"),
        ["200", day],
    );
    assert!(api.take_requests().contains("x-ms-continuation: opaque"));
    // Without its filter, a cursor can lead to anybody's visits.
    let next_page = format!("visits?cursor={cursor}");
    for path in ["visits", "visits?mrn=M-78", "patients/discharged/visits", &next_page] {
        agent.expect(&format!("$clinic/{path}"), ["200", "symbolon-removed-fields: day"]);
    }

    api.respond(&format!("{JSON}\r\nlocation: https://Smith.example/"), b"{}");
    agent.expect(&format!("$clinic/go?to={name}"), ["200", name]);

    api.respond(JSON, b"{}");
    let token = url.rsplit('/').next().unwrap();
    agent.expect(&format!("$clinic/allergies/{token}"), ["400", "whole link"]);
    agent.expect(&format!("$clinic/patients/{token}"), ["200", "visits"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_run_that_cannot_learn_the_rules_of_a_key_does_not_get_the_key() {
    let world = World::with_rule_set("--key prod/clinic").await;
    let hide_metadata = r#"@id("hidden") forbid(principal is Agent, action == Action::"readMetadata", resource);"#;
    fs::write(world.path("policies/hidden.cedar"), hide_metadata).unwrap();
    world.expect_exit(0, "symbolon policy apply policies");
    let run = "symbolon --identity bot run --proxy clinic=prod/clinic@127.0.0.1:1";
    world.expect_output(4, &format!("{run} -- true"), "only-with-rules");
    world.expect_exit(0, &format!("{run} --data clinic=research -- true"));
}

#[tokio::test(flavor = "multi_thread")]
async fn attaching_rules_stops_or_restarts_what_runs_without_them() {
    let world = World::with_rule_set("").await;
    world.put("prod/ward", b"the-key-of-the-ward");
    world.expect_exit(
        0,
        "symbolon allow billing-bot --read prod/ --expires 1d
        symbolon mcp add --untried db --env URL=prod/ward -- sh -c 'echo started >server; exec cat'",
    );
    let api = Api::start();
    let start = |options: &str, output: &str| {
        let program = format!("curl -s $SYMBOLON_URL_WARD/patient/1 >{output}; exec cat");
        let proxy = format!("--proxy ward=prod/ward@127.0.0.1:{} --ask-every 1s", api.port);
        world.start(
            &format!("--identity bot run {proxy} {options} -- sh -c '{program}'"),
            &format!("{output}.log"),
        )
    };
    let mut stopped = start("", "stopped");
    let _restarted = start("--restart 1s", "restarted");
    let mut unaffected = start("--data ward=research", "unaffected");
    let mut server = world.start_as_bot(&["mcp", "serve", "db"], "serve.log", |command| command);
    for (output, text) in [
        ("stopped", "Smith"),
        ("restarted", "Smith"),
        ("unaffected", "TKN-"),
        ("server", "started"),
    ] {
        world.wait_for_log(output, text).await;
    }

    world.expect_exit(0, "symbolon data add research --replace --key prod/ward --yes");
    world.wait_for_log("restarted", "TKN-").await;
    world
        .wait_for_log("stopped.log", "research was attached to prod/ward")
        .await;
    assert!(!stopped.0.wait().unwrap().success());
    // A change of permissions makes the server check before its interval has passed.
    world.expect_exit(0, "symbolon allow billing-bot --read other/ --expires 1d");
    world
        .wait_for_log("serve.log", "research was attached to prod/ward")
        .await;
    assert!(!server.0.wait().unwrap().success());
    assert!(unaffected.0.try_wait().unwrap().is_none());
}

#[tokio::test(flavor = "multi_thread")]
async fn another_run_s_integer_is_refused_and_a_way_around_the_proxy_is_named() {
    let world = World::with_rule_set("--key prod/clinic").await;
    let add = "symbolon data add research --replace --rule 'id=person integer' --yes";
    world.expect_exit(0, add);
    let api = Api::start();
    let agent = Agent::start(&world, &format!("--proxy|clinic=prod/clinic@127.0.0.1:{}", api.port));
    agent.expect("$clinic/patients/123456789012345", ["403", "has not given out"]);
    assert_eq!(api.take_requests(), "");
    world.expect_output(
        0,
        "OPENAI_BASE_URL=https://gateway.example symbolon run --proxy openai=prod/clinic -- true",
        "OPENAI_BASE_URL leads to another host",
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn the_number_of_another_rule_set_stays_in_a_prompt_and_reaches_no_other_api() {
    let world = World::with_rule_set("").await;
    world.put("prod/model", b"sk-proj-0123456789abcdef");
    world.put("prod/staff", b"the-key-of-the-staff");
    world.expect_exit(
        0,
        "symbolon data add staff patients.csv --rule id=person --yes
         for path in prod/model prod/staff data/staff; do symbolon allow billing-bot --read $path --expires 1d; done",
    );
    let (clinic, staff, model) = (Api::start(), Api::start(), Api::start());
    let options = format!(
        "--proxy|clinic=prod/staff@127.0.0.1:{}|--data|clinic=staff|--proxy|other=prod/clinic@127.0.0.1:{}|--data|other=research\
         |--proxy|openai=prod/model@127.0.0.1:{}|--data|openai=research",
        staff.port, clinic.port, model.port
    );
    let agent = Agent::start(&world, &options);
    let record = agent.curl("$clinic/patient/12345");
    let ssn = after(&record, r#""ssn":""#);
    model.respond("200 OK\r\ncontent-type: text/plain", b"the answer");
    agent.curl(&format!(r#"--json '{{"input":"{ssn}"}}' $model/responses"#));
    assert!(model.take_requests().contains(ssn));
    agent.curl(r#"--json '{"input":"Ask John Smith"}' $model/responses"#);
    assert!(model.take_requests().contains(after(&record, r#""name":""#)));
    agent.expect(&format!("$SYMBOLON_URL_OTHER/find?ssn={ssn}"), ["400", ssn]);
}

#[tokio::test(flavor = "multi_thread")]
async fn the_rules_apply_to_a_plain_proxy_request_a_header_and_the_number_of_a_page() {
    let world = World::with_rule_set("--key prod/clinic").await;
    let api = Api::start();
    let agent = Agent::start(&world, &format!("--proxy|clinic=prod/clinic@127.0.0.1:{}", api.port));
    let address = format!("--noproxy '' -x \"$HTTP_PROXY\" http://127.0.0.1:{}/patients", api.port);
    agent.expect(&format!("-X DELETE {address}"), ["403", "only GET"]);
    let record = agent.curl(&address);
    agent.curl(&format!(
        "-H 'x-ssn: {}' $clinic/patients",
        after(&record, r#""ssn":""#)
    ));
    assert!(api.take_requests().contains("x-ssn: 123-45-6789"));

    api.respond(
        "200 OK\r\ncontent-type: application/json\r\nlink: </patients?page=2>; rel=next",
        b"[]",
    );
    let page = agent.curl("$clinic/patients");
    let link = after(&page, "link: <");
    assert!(link.contains("?page=2&"), "{link}");
    agent.curl(&format!("$clinic'{link}'"));
    assert!(api.take_requests().contains("GET /patients?page=2 HTTP"));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_value_reaches_the_api_in_a_form_that_it_can_read_or_is_refused() {
    const JSON: &str = "200 OK\r\ncontent-type: application/json";
    let world = World::with_rule_set("--key prod/clinic --rule url=link").await;
    world.expect_exit(
        0,
        r#"symbolon get data/research/rules --reveal | sed 's|^allow = .*|allow = ["POST /notes"]|; s|person keep|person|' > rules
        symbolon put data/research/rules @rules"#,
    );
    let api = Api::start();
    let agent = Agent::start(&world, &format!("--proxy|clinic=prod/clinic@127.0.0.1:{}", api.port));
    let patient = r#"{"id":9,"name":"Zoë Smith","dob":"1980-05-15","ssn":"123-45-6789","url":"/find{?ward}"}"#;
    api.respond(JSON, patient.as_bytes());
    let shown = agent.curl("$clinic/patients/9");
    let [id, name, ssn, url] = ["id", "name", "ssn", "url"].map(|field| after(&shown, &format!(r#""{field}":""#)));

    for link in [url.to_owned(), url.replace("{&ward}", "&ward=3")] {
        agent.expect(&format!("-g -H 'SSN: {ssn}' $clinic'{link}'"), ["200", name]);
    }
    let requests = api.take_requests();
    for expected in ["GET /find HTTP", "GET /find?ward=3 HTTP", "ssn: 123-45-6789"] {
        assert!(requests.contains(expected), "{requests}");
    }
    for (charset, expected) in [("ISO-8859-1", ["415", "charset=utf-8"]), ("UTF-8", ["200", name])] {
        let header = format!("content-type: application/x-www-form-urlencoded; charset={charset}");
        agent.expect(&format!("-H '{header}' -d name={name} $clinic/notes"), expected);
    }

    let insert = format!(r#"--json "{{\"sql\": \"insert into notes values (1, '{name}')\"}}" $clinic/notes"#);
    agent.expect(&insert, ["403", "which column"]);
    let update =
        format!(r#"--json '{{"sql": "update p set diagnosis = lower(?)", "params": ["{name}"]}}' $clinic/notes"#);
    agent.expect(&update, ["403", "show unchanged"]);
    api.respond(JSON, br#"[{"id":9,"history":"well"}]"#);
    assert!(agent.curl("$clinic/db?sql=select+id+from+patients").contains(id));
    assert!(
        !agent
            .curl("$clinic/db?sql=select+*+from+patients+join+wards")
            .contains(id)
    );
    api.respond(&format!("{JSON}\r\nlink: <?page=2>; rel=next"), b"[]");
    let page = agent.curl("$clinic/patients");
    agent.curl(&format!("$clinic/patients'{}'", after(&page, "link: <")));
    assert!(api.take_requests().contains("GET /patients?page=2 HTTP"), "{page}");

    api.respond(JSON, br#"[{"id":9,"name":"Greg House"}]"#);
    assert!(!agent.curl("$clinic/patients/8/doctors").contains(id));
}

#[tokio::test(flavor = "multi_thread")]
async fn an_erasure_during_a_slow_search_for_names_applies_and_a_remote_mcp_server_is_refused() {
    const SLOW_FINDER: &str = r#"read -r greeting; echo '{"ranges": []}'; read -r text; touch searching
        sleep 1.1; for _ in $(seq 300); do [ -e continue ] || sleep 0.1; done; echo '{"ranges": []}'"#;
    let world = World::with_rule_set("--store --key prod/clinic").await;
    world.expect_exit(
        0,
        r#"symbolon get data/research/rules --reveal | sed 's|^allow = .*|allow = ["POST /mcp"]|' > rules
        symbolon put data/research/rules @rules"#,
    );
    fs::write(world.path("finder.sh"), SLOW_FINDER).unwrap();
    let api = Api::start();
    let proxy = format!("--proxy|clinic=prod/clinic@127.0.0.1:{}", api.port);
    let agent = Agent::start(&world, &format!("{proxy}|--finder|sh finder.sh|--ask-every|1s"));
    let initialize = r#"--json '{"jsonrpc":"2.0","id":1,"method":"initialize"}' $clinic/mcp"#;
    agent.expect(initialize, ["403", "mcp add --data"]);

    let head = "200 OK\r\ncontent-type: application/json";
    api.respond(head, br#"{"id":"12345","name":"John Smith","history":"a cough"}"#);
    agent.curl("$clinic/patient/12345 > slow-response &");
    eventually("the search", async || world.path("searching").exists()).await;
    api.respond(head, PATIENT.as_bytes());
    world.expect_exit(
        0,
        "symbolon data erase research 12345 --yes; symbolon agent suspend billing-bot other",
    );
    eventually("the erasure", async || {
        agent.curl("$clinic/patient/12345").contains("was erased")
    })
    .await;
    fs::write(world.path("continue"), "").unwrap();
    let response = || fs::read_to_string(world.path("slow-response")).unwrap();
    eventually("the refusal", async || response().contains("was erased")).await;
}
