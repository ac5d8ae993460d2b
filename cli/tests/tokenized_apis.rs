//! Tests the rules for personal data in `run --proxy` and `mcp serve`, against real nodes.

use std::fs;
use std::io::{BufRead, BufReader, Read, Write};
use std::net::{TcpListener, TcpStream};
use std::sync::{Arc, Mutex};

use serde_json::{Value, json};

use crate::leases::ChildGuard;
use crate::live::eventually;
use crate::on_a_cluster::World;

const PATIENT: &str = r#"{"id":"12345","name":"John Smith","dob":"1980-05-15","ssn":"123-45-6789","ward":"3"}"#;
/// What must never reach the program or its log.
const VALUES: [&str; 4] = ["Smith", "Brien", "123-45-6789", "1980-05-15"];

/// A server on loopback that gives a prepared response to every request.
#[derive(Clone, Default)]
struct Api {
    port: u16,
    response: Arc<Mutex<Vec<u8>>>,
    requests: Arc<Mutex<Vec<String>>>,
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
    fn respond(&self, head: &str, body: &[u8]) {
        *self.response.lock().unwrap() =
            [format!("HTTP/1.1 {head}\r\nconnection: close\r\n\r\n").as_bytes(), body].concat();
    }

    /// Returns the requests since the last call.
    fn take_requests(&self) -> String {
        std::mem::take(&mut *self.requests.lock().unwrap()).concat()
    }
}

/// A program behind the proxy that runs curl with each line of its input, and prints the whole response on one line.
struct Agent(Mutex<ChildGuard>);

impl Agent {
    fn start(world: &World, options: &str) -> Self {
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
    fn curl(&self, arguments: &str) -> String {
        let mut program = self.0.lock().unwrap();
        writeln!(program.0.stdin.as_mut().unwrap(), "{arguments}").unwrap();
        without_values(program.read_line())
    }

    #[track_caller]
    fn expect(&self, arguments: &str, expected: [&str; 2]) {
        let response = self.curl(arguments);
        assert!(
            expected.iter().all(|text| response.contains(text)),
            "{arguments}: {response}"
        );
    }
}

#[track_caller]
fn without_values(text: String) -> String {
    assert!(!VALUES.iter().any(|value| text.contains(value)), "{text}");
    text
}

/// Returns the text between `start` and the next quotation mark, bracket or space.
fn after<'a>(text: &'a str, start: &str) -> &'a str {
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
         x-ratelimit-remaining: 7\r\nlink: <http://127.0.0.1:{}/patient/all?family=Smith>; rel=\"next\"; title=Smith",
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
            ["302", "location: /patient/TKN-"],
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

/// An MCP server that prints the lines in `replies` for each request, with the request's id, and logs its input.
const SERVER: &str = r#"
import json, sys
for line in sys.stdin:
    print(line, end="", file=open("received", "a"))
    print("query returned Smith", file=sys.stderr)
    for reply in open("replies").readlines():
        print(reply.strip().replace('"ID"', json.dumps(json.loads(line)["id"])), flush=True)
"#;

#[tokio::test(flavor = "multi_thread")]
async fn an_mcp_server_returns_only_stand_ins() {
    let world = World::with_rule_set("--key prod/clinic").await;
    fs::write(world.path("server.py"), SERVER).unwrap();
    world.expect_exit(
        0,
        r#"symbolon get data/research/rules --reveal | sed 's|^plain = .*|plain = ["list_*"]\nwrites = ["add_note"]|' | symbolon put data/research/rules -
        symbolon mcp add --untried db --env URL=prod/clinic -- python3 server.py"#,
    );
    let mut server = world.start_as_bot(&["mcp", "serve", "db"], "serve.log", |command| command);
    let mut request = |method: &str, id: Value, params: Value, replies: &[Value]| {
        fs::write(
            world.path("replies"),
            replies.iter().map(|reply| format!("{reply}\n")).collect::<String>(),
        )
        .unwrap();
        let message = json!({"jsonrpc": "2.0", "id": id, "method": method, "params": params});
        writeln!(server.0.stdin.as_mut().unwrap(), "{message}").unwrap();
        without_values(server.read_line())
    };
    let tools = json!([
        {"name": "query", "outputSchema": {}},
        {"name": "list_tables", "outputSchema": {}},
        {"name": "save", "annotations": {"readOnlyHint": false}},
        {"name": "add_note", "annotations": {"destructiveHint": true}},
    ]);
    let listed = request(
        "tools/list",
        json!(1),
        json!({}),
        &[json!({"id": "ID", "result": {"tools": tools}})],
    );
    assert_eq!(listed.matches("outputSchema").count(), 1, "{listed}");
    assert!(request("resources/read", json!(1), json!({}), &[]).contains("could return personal data"));
    assert!(request("ping", json!(1.5), json!({}), &[]).contains("as its id"));
    let progress = json!({"method": "notifications/progress", "params": {"progress": 7, "message": "Smith"}});
    assert!(request("ping", json!(2), json!({}), &[progress]).contains(r#"{"progress":7}"#));

    let mut call = |tool: &str, sql: &str, result: Value| {
        let log = json!({"method": "notifications/message", "params": {"data": "Smith"}});
        let stray = json!({"id": 99, "result": {"content": [{"type": "text", "text": "Smith"}]}});
        let replies = [log, json!("Smith"), stray, json!({"id": "ID", "result": result})];
        request(
            "tools/call",
            json!(1),
            json!({"name": tool, "arguments": {"sql": sql}}),
            &replies,
        )
        .replace('\\', "")
    };
    let text = |text: &str| json!({"content": [{"type": "text", "text": text}], "structuredContent": {"result": text}});
    let rows = r#"[{'id': 1, 'name': 'John Smith', 'dob': datetime.date(1980, 5, 15)}, {'id': 2, 'name': "O'Brien"}]"#;
    let shown = call("query", "", text(rows));
    let (smith, o_brien) = (after(&shown, r#""id":1,"name":""#), after(&shown, r#""id":2,"name":""#));
    assert!(shown.contains(r#""dob":"19"#), "{shown}");
    assert!(call("query", "", text(r#"[{"id": 1, "ward": 3}]"#)).contains(r#"{"symbolon_removed_fields":["ward"]}"#));
    assert!(call("query", &format!("name = '{o_brien}'"), text("[]")).contains("special characters"));
    assert!(call("list_tables", smith, text("patients")).contains("patients"));
    assert!(!fs::read_to_string(world.path("received")).unwrap().contains("Smith"));
    for sql in [smith, &format!("WITH a AS (SELECT 1) UPDATE p SET name = '{smith}'")] {
        assert!(call("save", sql, text("[]")).contains("under 'writes'"));
    }
    assert!(call("save", &format!("SELECT '{smith}'"), text("[]")).contains(r#""isError":false"#));
    assert!(call("add_note", smith, text("[]")).contains(r#""isError":false"#));
    assert!(call("add_note", smith, text("Saved for Smith")).contains(r#""isError":false"#));
    assert!(call("list_tables", "", text("John Smith.md")).contains(&format!("{smith}.md")));
    for (result, expected) in [
        (
            json!({"content": [], "structuredContent": {"id": 1, "name": "John Smith"}}),
            smith,
        ),
        (text("Error: duplicate key (name)=(Smith)"), "Error: duplicate key …"),
        (
            json!({"isError": true, "content": [{"text": "no such user John Smith"}]}),
            "no such user TKN-",
        ),
        (text("Error: no user JOHN SMITH 2"), "Error: no user TKN-"),
        (json!({"resultType": "input_required"}), "it is not complete"),
        (text("[{'avg': 3}]"), "(unnamed)"),
        (text("| Smith |"), "withheld its result"),
        (
            json!({"content": [{"text": "Found Smith"}], "structuredContent": {"result": [{"id": 1, "name": "John Smith"}]}}),
            smith,
        ),
        (
            json!({"content": [{"text": "Found Smith"}], "structuredContent": {"id": 1, "name": "John Smith"}}),
            smith,
        ),
        (
            json!({"content": [{"type": "image", "data": "Smith"}]}),
            "it is not text",
        ),
    ] {
        let response = call("query", &format!("name = '{smith}'"), result);
        assert!(response.contains(expected), "{response}");
    }
    assert!(
        fs::read_to_string(world.path("received"))
            .unwrap()
            .contains("name = 'John Smith'")
    );
    without_values(fs::read_to_string(world.path("serve.log")).unwrap());
    without_values(world.expect_exit(0, "symbolon runs show"));
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long: make test-long"]
async fn a_tool_writes_only_for_the_numbers_that_its_server_has_given_out() {
    let world = World::with_rule_set("--key prod/clinic").await;
    fs::write(world.path("server.py"), SERVER).unwrap();
    world.expect_exit(
        0,
        r#"symbolon get data/research/rules --reveal | sed 's|person keep|person number|; s|^plain = .*|writes = ["*"]|' |
            symbolon put data/research/rules -
        symbolon mcp add --untried db --env URL=prod/clinic -- python3 server.py"#,
    );
    let mut server = world.start_as_bot(&["mcp", "serve", "db"], "serve.log", |command| command);
    let mut request = |method: &str, params: Value, result: Value| {
        fs::write(world.path("replies"), json!({"id": "ID", "result": result}).to_string()).unwrap();
        let message = json!({"jsonrpc": "2.0", "id": 1, "method": method, "params": params});
        writeln!(server.0.stdin.as_mut().unwrap(), "{message}").unwrap();
        server.read_line().replace('\\', "")
    };
    let tools = json!([{"name": "update_patient", "annotations": {"readOnlyHint": false}}]);
    request("tools/list", json!({}), json!({"tools": tools}));
    let mut update = |arguments: Value| {
        let result = json!({"content": [{"type": "text", "text": r#"{"id": "123456789"}"#}]});
        request(
            "tools/call",
            json!({"name": "update_patient", "arguments": arguments}),
            result,
        )
    };
    assert!(update(json!({"id": "555123456"})).contains("has not given out"));
    let shown = update(json!({}));
    assert!(update(json!({"id": after(&shown, r#"{"id":""#)})).contains(r#""isError":false"#));
    let received = fs::read_to_string(world.path("received")).unwrap();
    assert!(
        received.contains("123456789") && !received.contains("555123456"),
        "{received}"
    );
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
async fn the_late_result_of_a_cancelled_call_is_dropped() {
    let world = World::with_rule_set("--key prod/clinic").await;
    let late = json!({"id": 1, "result": {"content": [{"type": "text", "text": PATIENT}]}});
    let pong = json!({"id": 2, "result": {}});
    fs::write(world.path("replies"), format!("{late}\n{pong}\n")).unwrap();
    world.expect_exit(
        0,
        "symbolon mcp add --untried db --env URL=prod/clinic -- sh -c 'grep -qm1 ping; cat replies -'",
    );
    let mut server = world.start_as_bot(&["mcp", "serve", "db"], "serve.log", |command| command);
    for message in [
        json!({"jsonrpc": "2.0", "id": 1, "method": "tools/call", "params": {"name": "query", "arguments": {}}}),
        json!({"jsonrpc": "2.0", "method": "notifications/cancelled", "params": {"requestId": 1}}),
        json!({"jsonrpc": "2.0", "id": 2, "method": "ping"}),
    ] {
        writeln!(server.0.stdin.as_mut().unwrap(), "{message}").unwrap();
    }
    assert_eq!(serde_json::from_str::<Value>(&server.read_line()).unwrap(), pong);
}
