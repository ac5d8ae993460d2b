//! Tests `symbolon console` on real nodes, with curl in place of a browser. `make demo-console` uses Chromium.

use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::time::Duration;

use crate::leases::{ChildGuard, write_script};
use crate::live::{eventually, free_port};
use crate::on_a_cluster::{World, text};

const BOT: &str = "spiffe://acme/agent/report-bot";
const SECRET_VALUE: &str = "sk_live_never_shown";
const TYPE_PASSPHRASE: &str = concat!(
    env!("CARGO_MANIFEST_DIR"),
    "/../testing/third-party/approvals/type 'four words of passphrase'"
);

/// An address of each page.
const PAGES: [&str; 12] = [
    "/",
    "/attention",
    "/agents",
    "/agent?name=spiffe://acme/agent/report-bot",
    "/secrets",
    "/secrets?folder=prod/db",
    "/secret?path=prod/db/password",
    "/audit",
    "/rotations",
    "/cluster",
    "/policy?file=all.cedar",
    "/find?q=pass",
];

/// A running console, and a login to it.
pub(crate) struct Console {
    process: ChildGuard,
    origin: String,
    cookie: String,
}

impl Console {
    /// Starts a console with the global options `options`, and opens its link.
    pub(crate) fn start(world: &World, options: &str) -> Self {
        let mut process = world.start(&format!("{options} console --no-open"), "console.log");
        let link = process.read_line();
        let (origin, _) = link.split_once("/enter").expect("the console prints a link");
        let headers = curl(&["--include", &link]);
        let cookie = headers.lines().find_map(|line| line.strip_prefix("set-cookie: "));
        Self {
            origin: origin.to_owned(),
            cookie: cookie.unwrap().split(';').next().unwrap().to_owned(),
            process,
        }
    }

    fn get(&self, page: &str, options: &[&str]) -> String {
        let (cookie, url) = (format!("Cookie: {}", self.cookie), format!("{}{page}", self.origin));
        curl(&[&["--header", &cookie, &url], options].concat())
    }

    /// Opens a page, waits for its search, and returns its HTML.
    async fn open_html(&self, page: &str) -> String {
        let mut html = self.get(page, &[]);
        let mut results = html.clone();
        eventually("the search ends", async || {
            let is_searching = results.contains("data-searching");
            if is_searching {
                results = self.get(page, &["--header", "Symbolon-Part: search"]);
                html += &results;
            }
            !is_searching
        })
        .await;
        html
    }

    /// Opens a page, and returns its text.
    pub(crate) async fn open(&self, page: &str) -> String {
        visible_text(&self.open_html(page).await)
    }

    /// Returns the text of the parts that an open page requests every second.
    fn update(&self, page: &str) -> String {
        visible_text(&self.get(page, &["--header", "Symbolon-Part: live"]))
    }

    /// Waits until an open page shows `expected`, and returns the page's text.
    pub(crate) async fn wait_for(&self, page: &str, expected: &str) -> String {
        self.wait_until(page, expected, true).await
    }

    pub(crate) async fn wait_until_gone(&self, page: &str, unwanted: &str) {
        self.wait_until(page, unwanted, false).await;
    }

    async fn wait_until(&self, page: &str, words: &str, is_expected: bool) -> String {
        let mut shown = String::new();
        for _ in 0..400 {
            shown = self.update(page);
            if shown.contains(words) == is_expected {
                return shown;
            }
            tokio::time::sleep(Duration::from_millis(250)).await;
        }
        panic!(
            "{words:?} is {} on {page}: {shown}",
            if is_expected { "not" } else { "still" }
        );
    }

    #[track_caller]
    fn assert_redirect(&self, page: &str, target: &str) {
        let reply = self.get(page, &["--include"]);
        assert!(reply.contains(&format!("location: {target}\r\n")), "{page}: {reply}");
    }
}

fn curl(arguments: &[&str]) -> String {
    let mut curl = std::process::Command::new("curl");
    let output = curl
        .args(["-sS", "--noproxy", "*", "--max-time", "120"])
        .args(arguments)
        .output()
        .unwrap();
    assert!(output.status.success(), "{}", text(&output.stderr));
    text(&output.stdout)
}

/// Returns the text of an HTML page, with single spaces between its parts.
fn visible_text(html: &str) -> String {
    let parts = html.split('<').filter_map(|part| Some(part.split_once('>')?.1));
    let words: Vec<&str> = parts.flat_map(str::split_whitespace).collect();
    words
        .join(" ")
        .replace("&quot;", "\"")
        .replace(" .", ".")
        .replace(" ,", ",")
}

#[track_caller]
fn assert_shows(page: &str, expected: &[&str]) {
    for expected in expected {
        assert!(page.contains(expected), "{expected:?} is not in: {page}");
    }
}

/// Asserts that `symbolon` accepts the arguments of each command on a page. With `--help`, it does nothing else.
fn assert_commands_are_valid(world: &World, html: &str) {
    for rest in html.split("type=\"button\"><code>").skip(1) {
        let command = visible_text(rest.split("</code>").next().unwrap());
        world.expect_output(0, &format!("{command} --help"), "Usage:");
    }
}

/// Starts a cluster with a secret and the agent `report-bot`, which has no permission.
async fn set_up() -> World {
    let world = World::with_a_bot().await;
    world.put("prod/db/password", SECRET_VALUE.as_bytes());
    register(&world, "report-bot", "");
    world
}

fn register(world: &World, name: &str, options: &str) {
    world.expect_exit(
        0,
        &format!(
            "symbolon identity new spiffe://acme/agent/{name} --out {name}
             symbolon agent register {name}.pub --owner dev@acme --purpose reports --expires 365d {options}"
        ),
    );
}

async fn audit_sizes(world: &World) -> Vec<u64> {
    let answers = world.cluster.operator().await.unwrap().status().await;
    answers
        .into_iter()
        .map(|(_, status)| status.unwrap().audit_size)
        .collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn items_about_agents_appear_and_disappear_with_their_causes() {
    let world = set_up().await;
    world.expect_exit(
        0,
        &format!(
            "{TYPE_PASSPHRASE} symbolon identity new spiffe://acme/person/lead --passphrase --out lead
             symbolon agent register lead.pub --kind person --group leads --owner lead@acme --purpose approves --expires 365d"
        ),
    );
    let console = Console::start(&world, "");
    let get = "symbolon --identity report-bot get prod/db/password --reveal --purpose INC-7";
    // A client asks again if a node that denied it was behind the others, so the number can be above five.
    let denied = " times in 15 minutes, last when it tried to read prod/db/password. No policy permits it.";
    for _ in 0..5 {
        world.expect_exit(4, get);
    }
    assert_shows(
        &console.wait_for("/", denied).await,
        &[
            "report-bot was denied ",
            "symbolon agent suspend report-bot --for 4h --endpoint",
        ],
    );
    world.expect_output(0, "symbolon status", "report-bot was denied ");

    world.expect_exit(0, "symbolon agent suspend report-bot --for 4h");
    console.wait_for("/", "report-bot is suspended until").await;
    console.wait_until_gone("/", "was denied").await;
    world.expect_exit(4, get);
    console.wait_for("/", "It still tries to read prod/db/password.").await;
    world.expect_exit(0, "symbolon agent resume report-bot");
    console.wait_until_gone("/", "is suspended").await;

    world.expect_exit(
        0,
        "symbolon allow report-bot --read prod/db --if-approved-by leads --expires 365d",
    );
    world.expect_exit(5, get);
    let page = console
        .wait_for(
            "/",
            "report-bot asks for approval to read prod/db/password. Stated purpose: INC-7",
        )
        .await;
    let (_, id) = page.split_once("symbolon approve ").unwrap();
    world.expect_exit(
        0,
        &format!("{TYPE_PASSPHRASE} symbolon --identity lead approve {}", &id[..8]),
    );
    console.wait_until_gone("/", "asks for approval").await;
    console.wait_for(PAGES[3], "Approved by lead").await;

    world.expect_exit(0, "symbolon agent change report-bot --expires 3d");
    console
        .wait_for("/", "The registration of report-bot expires in 3 days.")
        .await;
    world.expect_exit(0, "symbolon agent change report-bot --expires 90d");
    console.wait_until_gone("/", "The registration of report-bot").await;

    let alert = r#"@id("on-call") @alert("on-call access") permit(principal in Group::"on-call", action, resource);"#;
    fs::write(world.path("policies/alert.cedar"), alert).unwrap();
    world.expect_exit(0, "symbolon policy apply policies");
    register(&world, "pager", "--group on-call");
    world.expect_exit(0, "symbolon --identity pager get prod/db/password --reveal");
    console
        .wait_for(
            "/",
            "pager was allowed to read prod/db/password. Alert: on-call access.",
        )
        .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn pages_answer_questions_without_reading_a_value() {
    let world = set_up().await;
    write_script(&world.path(".config/symbolon/rotation/door"), "exit 1");
    world.put("prod/door", SECRET_VALUE.as_bytes());
    world.expect_exit(
        0,
        "symbolon allow report-bot --read prod/db --expires 1d
         symbolon rotation add prod/door --program door --every 30d
         symbolon metadata set prod/db/password leaked=1
         symbolon agent suspend report-bot finance --for 1h
         symbolon agent change report-bot --expires 3d
         for purpose in nightly nightly '<b>bold</b>'; do symbolon --identity report-bot get prod/db/password --reveal --purpose $purpose; done
         ! symbolon --identity bot get prod/db/password --reveal",
    );
    let own_reads = || world.ok(&["audit", "search", "--agent", "op-1", "--action", "read", "-o", "jsonl"]);
    let reads_before = own_reads();
    let console = Console::start(&world, "");
    for page in PAGES {
        let html = console.open_html(page).await;
        assert!(
            html.contains("<h1>") && !html.contains(SECRET_VALUE) && !html.contains("<b>bold"),
            "{page}: {html}"
        );
        assert_commands_are_valid(&world, &html);
        assert!(!html.contains("Cannot show"), "{page}: {}", visible_text(&html));
    }
    world.expect_output(0, "symbolon rotation list", "prod/door");
    assert_eq!(own_reads(), reads_before);

    let secret = console.open("/secret?path=prod/db/password").await;
    // A client asks again if a node that denied it was behind the others, so one command can be denied twice.
    let denials = world.ok(&[
        "audit",
        "search",
        "--agent",
        "billing-bot",
        "--action",
        "read",
        "-o",
        "jsonl",
    ]);
    assert_shows(
        &secret,
        &[
            "1 Current Leaked",
            "read prod/db/password nightly Allowed",
            &format!("Denied No policy permits it. {} ", denials.lines().count()),
            "report-bot Conditional",
            "context.logTime",
        ],
    );
    assert_shows(
        &console.open(PAGES[3]).await,
        &["Owner dev@acme", "Permit read", "prod/db/", "nightly Allowed"],
    );
    assert_shows(&console.open("/rotations").await, &["prod/door"]);
    assert_shows(
        &console.open("/cluster").await,
        &["Leader", "Serving", "all.cedar operators, bots, trial"],
    );
    assert_shows(&console.open("/find?q=PASS").await, &["prod/db/password"]);
    console.assert_redirect(
        "/find?q=report-bot",
        &format!("/agent?name={}", BOT.replace(':', "%3A")),
    );
    console.assert_redirect("/find?q=+prod/db/password+", "/secret?path=prod/db/password");
    console.assert_redirect("/find?q=prod/db", "/secrets?folder=prod/db");

    for (parameters, options) in [
        ("agent=report-bot", "--agent report-bot"),
        (
            "path=prod&action=read,write&since=1h",
            "prod --action read,write --since 1h",
        ),
        ("decision=refused&node=1", "--decision refused --node 1"),
        ("purpose=night", "--purpose night"),
        (
            "path=/Prod/DB/&agent=acme/agent/report-bot",
            "prod/db --agent spiffe://acme/agent/report-bot",
        ),
    ] {
        let printed = world
            .line(&format!("symbolon audit search {options} -o jsonl"))
            .output()
            .unwrap();
        assert_eq!(
            console.get(&format!("/audit.jsonl?{parameters}"), &[]),
            text(&printed.stdout),
            "{parameters}"
        );
        assert_shows(
            &console.open(&format!("/audit?{parameters}")).await,
            &[&format!("symbolon audit search {options}")],
        );
    }
    let first_page = console.open_html("/audit?action=read&agent=report-bot&limit=1").await;
    let (_, earlier) = first_page.split_once("<p class=\"foot\"><a href=\"").unwrap();
    let earlier = earlier.split('"').next().unwrap().replace("&amp;", "&");
    assert!(first_page.contains("&lt;b&gt;bold"));
    assert_shows(&console.open(&earlier).await, &["nightly"]);
    let invalid = console.open_html("/audit?action=reed&agent=report-bot").await;
    assert_shows(&invalid, &["unknown action reed", "value=\"report-bot\""]);

    // An operator's open pages add nothing to the logs. What the last page has requested may still be arriving.
    tokio::time::sleep(Duration::from_secs(2)).await;
    let sizes = audit_sizes(&world).await;
    for _ in 0..12 {
        PAGES.into_iter().for_each(|page| drop(console.update(page)));
        tokio::time::sleep(Duration::from_secs(1)).await;
    }
    assert_eq!(audit_sizes(&world).await, sizes);
}

#[tokio::test(flavor = "multi_thread")]
async fn pages_mark_expired_policies() {
    let world = set_up().await;
    world.expect_exit(
        0,
        r#"symbolon allow report-bot --read finance --expires 1d
           for effect in permit forbid; do
             echo $effect'(principal == Agent::"spiffe://acme/agent/report-bot", action == Action::"read", resource)
                  when { context.logTime < 86400000 };'
           done > policies/old.cedar
           symbolon policy apply policies"#,
    );
    let console = Console::start(&world, "");
    assert_shows(
        &console.open(PAGES[3]).await,
        &["Permit read", "Expired permit read", "Expired forbid read"],
    );
    assert_shows(
        &console.open("/secret?path=prod/db/password").await,
        &["report-bot Expired"],
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn pages_say_what_is_missing_without_permission_or_quorum() {
    let mut world = set_up().await;
    let own_folder = r#"@id("db") permit(principal in Group::"db", action in [Action::"list", Action::"readMetadata"], resource in Folder::"prod/db");"#;
    fs::write(world.path("policies/db.cedar"), own_folder).unwrap();
    world.expect_exit(0, "symbolon policy apply policies");
    register(&world, "developer", "--group db");
    let console = Console::start(&world, "--identity developer");
    for (page, expected) in [
        ("/", "Not checked, because your identity lacks the permission"),
        (
            "/agents",
            "Cannot show the registered agents. Your identity lacks the permission readPolicy",
        ),
        (
            "/audit",
            "Cannot show the audit logs. Your identity lacks the permission readAudit",
        ),
        ("/audit.jsonl", "Cannot show the audit logs."),
        ("/secrets?folder=prod/db", "password"),
        ("/secret?path=prod/db/password", "1 Current"),
        ("/secret?path=prod/db/password", "Cannot show the policies."),
        ("/secret?path=ops/key", "Cannot show the versions."),
        ("/cluster", "Node 3"),
    ] {
        console.wait_for("/", "lacks the permission readAudit").await;
        assert_shows(&console.open(page).await, &[expected]);
    }
    world.expect_exit(0, "symbolon agent suspend developer");
    console
        .wait_for("/cluster", "The nodes no longer accept your identity.")
        .await;
    drop(console);

    let console = Console::start(&world, "");
    console.wait_for("/agents", "report-bot").await;
    world.wait_for_replication();
    world.cluster.kill(3).unwrap();
    console.wait_for("/", "Node 3 gives no answer").await;
    assert_shows(
        &console.open("/audit").await,
        &["registerAgent", "The log of node 3 was not searched completely."],
    );
    assert_shows(
        &console.open("/audit.jsonl").await,
        &["log of node 3", "Download what was found"],
    );
    world.cluster.kill(2).unwrap();
    console.wait_for("/", "No quorum.").await;
    assert_shows(&console.open("/agents").await, &["No quorum.", "report-bot"]);
    assert_shows(&console.open("/secrets").await, &["Too few nodes are serving"]);
    let late_console = Console::start(&world, "");
    late_console.wait_for("/cluster", "No quorum.").await;

    world
        .cluster
        .start_all(symbolon_devcluster::limits::READY_TIMEOUT)
        .await
        .unwrap();
    for console in [console, late_console] {
        for problem in ["No quorum", "gives no answer", "Not up to date"] {
            console.wait_until_gone("/", problem).await;
        }
        console.wait_for("/agents", "report-bot").await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn the_link_reaches_only_the_users_browser() {
    let world = set_up().await;
    world.expect_output(
        1,
        "symbolon run --proxy stripe=prod/db/password -- symbolon console",
        "runs inside symbolon run",
    );

    // The browser gets a private file, because every user can see a program's arguments.
    write_script(
        &world.path("bin/xdg-open"),
        "cp -p \"$1\" page; echo \"$@\" > arguments",
    );
    let port = free_port();
    let mut command = world.line(&format!(
        "DISPLAY=:0 PATH=$PWD/bin:$PATH exec symbolon console --port {port}"
    ));
    let command = command
        .stdin(std::process::Stdio::piped())
        .stdout(std::process::Stdio::piped());
    let mut process = ChildGuard(command.stderr(std::process::Stdio::null()).spawn().unwrap());
    let link = process.read_line();
    world.wait_for_log("arguments", ".html").await;
    assert!(fs::read_to_string(world.path("page")).unwrap().contains(&link));
    assert_eq!(
        fs::metadata(world.path("page")).unwrap().permissions().mode() & 0o777,
        0o600
    );
    let file = fs::read_to_string(world.path("arguments")).unwrap();
    assert!(
        file.starts_with(world.path(".config/symbolon/").to_str().unwrap()),
        "{file}"
    );
    world.expect_output(1, &format!("symbolon console --port {port}"), "choose another --port");
    world.expect_exit(0, &format!("kill -INT {}", process.0.id()));
    assert_eq!(process.0.wait().unwrap().code(), Some(0));
    assert!(!fs::exists(file.trim()).unwrap());

    // Enter prints a new link, and ends the earlier login.
    let mut console = Console::start(&world, "");
    assert_shows(&console.open("/").await, &["Overview"]);
    std::io::Write::write_all(console.process.0.stdin.as_mut().unwrap(), b"\n").unwrap();
    assert!(console.process.read_line().contains("/enter?once="));
    assert_shows(&console.open("/").await, &["Open the newest link"]);
}
