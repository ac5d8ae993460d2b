//! Tests that the commands in the manual's login pages work as printed. One fake OIDC issuer on loopback stands in for
//! all providers, and signs the same claims as they do.

use std::collections::BTreeMap;
use std::fs;
use std::io::{BufRead, BufReader, Write};
use std::net::TcpListener;
use std::os::unix::fs::PermissionsExt;
use std::process::{Command, Output};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use symbolon_crypto::sign::SigningKey;
use symbolon_devcluster::Spec;
use symbolon_logins::testing::IssuerSigningKey;

use crate::every_step::can_trace;
use crate::live::eventually;
use crate::on_a_cluster::{World, text};

const VALUE: &str = "postgres://shop:s3cret@db/shop";

/// The claims of a GitHub job. This and the following sets of claims are taken from the providers' manuals.
const GITHUB: &str = r#""sub":"repo:acme/shop:ref:refs/heads/main","repository":"acme/shop","repository_id":"1296269",
    "repository_owner_id":"583231","ref":"refs/heads/main","event_name":"push","run_id":"77""#;
const GITLAB: &str = r#""sub":"project_path:acme/shop:ref_type:branch:ref:main","project_path":"acme/shop","project_id":"42",
    "namespace_id":"7","ref":"main","ref_type":"branch","ref_path":"refs/heads/main","ref_protected":"true""#;
const KUBERNETES: &str = r#""sub":"system:serviceaccount:shop:web",
    "kubernetes.io":{"namespace":"shop","serviceaccount":{"name":"web","uid":"0d3c5a"},"pod":{"name":"web-1","uid":"77"}}"#;

struct FakeIssuer {
    url: String,
    key: IssuerSigningKey,
    is_key_withdrawn: AtomicBool,
}

impl FakeIssuer {
    /// Starts the issuer, which serves requests until the test program exits.
    fn start() -> Arc<Self> {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let platform = Arc::new(Self {
            url: format!("http://{}", listener.local_addr().unwrap()),
            key: IssuerSigningKey::new("k1", SigningKey::generate(&mut rand::rng())),
            is_key_withdrawn: AtomicBool::new(false),
        });
        let server = Arc::clone(&platform);
        std::thread::spawn(move || {
            for stream in listener.incoming() {
                let mut stream = stream.unwrap();
                let mut lines = BufReader::new(&stream).lines().map_while(Result::ok);
                let request_line = lines.next().unwrap_or_default();
                let path = request_line.split(' ').nth(1).unwrap_or_default().to_owned();
                // The rest of the request has to be read, or the client sees a broken connection.
                lines.take_while(|line| !line.is_empty()).for_each(drop);
                let (status, body) = server
                    .response_body(&path)
                    .map_or(("404 Not Found", String::new()), |body| ("200 OK", body));
                let length = body.len();
                let response =
                    format!("HTTP/1.1 {status}\r\nContent-Length: {length}\r\nConnection: close\r\n\r\n{body}");
                // It is not an error if the client has disconnected.
                let _ = stream.write_all(response.as_bytes());
            }
        });
        platform
    }

    fn response_body(&self, path: &str) -> Option<String> {
        let url = &self.url;
        Some(match path {
            "/.well-known/openid-configuration" => format!(r#"{{"issuer":"{url}","jwks_uri":"{url}/keys"}}"#),
            "/keys" if self.is_key_withdrawn.load(Ordering::Relaxed) => r#"{"keys":[]}"#.to_owned(),
            "/keys" => self.key.key_set_json(),
            "/repos/acme/shop" => r#"{"id":1296269,"full_name":"acme/shop","owner":{"id":583231}}"#.to_owned(),
            "/api/v4/projects/acme%2Fshop" => {
                r#"{"id":42,"path_with_namespace":"acme/shop","namespace":{"id":7}}"#.to_owned()
            }
            _ => {
                let audience = path.strip_prefix("/token?v=2&audience=")?.replace("%3A", ":");
                format!(r#"{{"value":"{}"}}"#, self.token(&self.url, GITHUB, &audience))
            }
        })
    }

    fn token(&self, issuer: &str, claims: &str, audience: &str) -> String {
        let now_s = std::time::UNIX_EPOCH.elapsed().unwrap().as_secs();
        let expires_s = now_s + 300;
        self.key.token(&format!(
            r#"{{"iss":"{issuer}","aud":"{audience}","iat":{now_s},"exp":{expires_s},{claims}}}"#
        ))
    }
}

/// Returns the content of each code block in `page` that is written in `language`.
fn code_blocks<'a>(page: &'a str, language: &str) -> Vec<&'a str> {
    let fence = format!("```{language}\n");
    let blocks = page
        .split(&fence)
        .skip(1)
        .map(|block| block.split("```").next().unwrap());
    blocks.collect()
}

/// Runs the operator's commands in `page` against the fake issuer, and returns their standard output.
fn set_up(world: &World, platform: &FakeIssuer, page: &str, issuer: &str) -> String {
    let local_issuer = format!("{issuer} --url {} --inner", platform.url);
    let mut stdout = String::new();
    for block in code_blocks(page, "sh") {
        let script = format!(
            "set -eu\nexport GITHUB_API_URL={}\n{}",
            platform.url,
            block.replace(issuer, &local_issuer)
        );
        let operator = world.cluster.paths().identity("op-1");
        let output = world.program(&operator, "bash", &["-c", &script]).output().unwrap();
        assert_eq!(output.status.code(), Some(0), "{block}\n{}", text(&output.stderr));
        stdout += &text(&output.stdout);
    }
    stdout
}

/// Returns a command that runs `script` as on a machine that has no identity and no configuration.
fn on_unconfigured_machine(world: &World, script: &str) -> Command {
    let home = world.path("runner");
    fs::create_dir_all(&home).unwrap();
    let mut command = world.program(&home, "bash", &["-c", script]);
    command.env_remove("SYMBOLON_IDENTITY").env("HOME", home);
    command
}

/// Asserts that the job succeeded, and returns the database URL that `deploy.sh` received.
fn deployed_url(world: &World, output: &Output) -> String {
    assert_eq!(output.status.code(), Some(0), "{}", text(&output.stderr));
    let path = world.path("deployed");
    let url = fs::read_to_string(&path).unwrap();
    fs::remove_file(path).unwrap();
    url
}

/// Returns the token audience for each node that `page` mentions, with `cluster` filled in.
fn audiences(page: &str, cluster: &str) -> BTreeMap<u16, String> {
    let mentions = page.split("symbolon:CLUSTER:node-").skip(1);
    let nodes = mentions.map(|rest| rest.split('"').next().unwrap().parse().unwrap());
    nodes
        .map(|node| (node, format!("symbolon:{cluster}:node-{node}")))
        .collect()
}

/// Checks that a failing `symbolon allow` either creates its policy directory with all active policies or not at all,
/// because a later `policy apply` treats the directory as the complete set.
fn allow_at_each_step(world: &World, platform: &FakeIssuer) {
    let api = format!("GITHUB_API_URL={}", platform.url);
    let directory = world.path("team");
    let allow = "allow github:acme/shop --read prod/other --expires 1d --policies team";
    let args: Vec<&str> = [api.as_str(), "symbolon"].into_iter().chain(allow.split(' ')).collect();
    let reset = || {
        // The directory does not exist at first.
        let _ = fs::remove_dir_all(&directory);
    };
    let check = |context: &str| {
        let policies = fs::read_dir(&directory).map_or(2, Iterator::count);
        assert!(policies >= 2, "{context}: {policies} are left");
    };
    world.inject_fault_at_each_step(&args, reset, check);
}

#[tokio::test(flavor = "multi_thread")]
async fn each_page_about_logins_works_as_printed() {
    let world = World::with(Spec::default()).await;
    let platform = FakeIssuer::start();
    world.ok(&["policy", "apply", "policies"]);
    world.put("prod/shop/database_url", VALUE.as_bytes());
    for name in ["deploy.sh", "shop"] {
        let path = world.path(name);
        fs::write(
            &path,
            "#!/bin/sh\nprintf %s \"$DATABASE_URL\" >deployed\n! env | grep -q TOKEN\n",
        )
        .unwrap();
        fs::set_permissions(&path, fs::Permissions::from_mode(0o755)).unwrap();
    }
    let page = include_str!("../../docs/logins/github.md");
    set_up(&world, &platform, page, "issuer add github");
    let [workflow] = code_blocks(page, "yaml")[..] else {
        panic!("one workflow")
    };
    assert!(workflow.contains("id-token: write") && workflow.contains("SYMBOLON_ENDPOINT"));
    let step = workflow
        .lines()
        .find_map(|line| line.trim().strip_prefix("- run: symbolon"))
        .unwrap();
    let job = |script: &str| {
        let mut job = on_unconfigured_machine(&world, script);
        job.env("ACTIONS_ID_TOKEN_REQUEST_URL", format!("{}/token?v=2", platform.url));
        job.env("ACTIONS_ID_TOKEN_REQUEST_TOKEN", "secret");
        job.output().unwrap()
    };
    assert_eq!(deployed_url(&world, &job(&format!("symbolon{step}"))), VALUE);
    let denied = job("echo x | symbolon put prod/shop/database_url -");
    assert_eq!(denied.status.code(), Some(4));
    assert!(
        text(&denied.stderr).contains("symbolon agent invite"),
        "{}",
        text(&denied.stderr)
    );
    let cache = crate::live::Redis::start().await;
    world.expect_exit(
        0,
        &format!(
            "echo admin | symbolon database add main {} - --gateway gw-1 --field invitation | symbolon join --out gw-1
         symbolon lease add main/orders --like shop
         GITHUB_API_URL={} symbolon allow github:acme/shop --read leases/main/orders --expires 1d",
            crate::leases::url(&cache),
            platform.url
        ),
    );
    let _gateway = world.start_gateway("gw-1").await;
    let leased = job("symbolon run --lease DATABASE_URL=main/orders -- ./deploy.sh");
    assert!(deployed_url(&world, &leased).starts_with("redis://symbolon_"));
    if can_trace() {
        allow_at_each_step(&world, &platform);
    }
    world.ok(&["issuer", "remove", "github"]);

    // All providers share one issuer URL here, so the previous issuer had to be removed first.
    let page = include_str!("../../docs/logins/gitlab.md");
    let output = set_up(&world, &platform, page, "issuer add gitlab");
    // Take the cluster's ID from the audiences that `issuer add` prints.
    let cluster = output.split("symbolon:").nth(1).unwrap().split(':').next().unwrap();
    let [jobs] = code_blocks(page, "yaml")[..] else {
        panic!("one job")
    };
    let step = jobs
        .lines()
        .find_map(|line| line.trim().strip_prefix("- symbolon"))
        .unwrap();
    let mut job = on_unconfigured_machine(&world, &format!("symbolon{step}"));
    for (node, audience) in audiences(jobs, cluster) {
        assert!(jobs.contains(&format!("SYMBOLON_TOKEN_{node}: ")));
        job.env(
            format!("SYMBOLON_TOKEN_{node}"),
            platform.token(&platform.url, GITLAB, &audience),
        );
    }
    assert_eq!(deployed_url(&world, &job.output().unwrap()), VALUE);
    let issuers = world.ok(&["issuer", "list", "-o", "json"]);
    assert!(issuers.contains(&format!("symbolon:{cluster}:node-3")), "{issuers}");
    world.ok(&["issuer", "remove", "gitlab"]);

    let page = include_str!("../../docs/logins/kubernetes.md");
    // The operator supplies the keys, so nothing connects to this address.
    let issuer = platform.url.replace("http:", "https:");
    let kubectl = format!(
        "#!/bin/sh\ncase \"$*\" in\n*openid-configuration) echo '{{\"issuer\":\"{issuer}\"}}' ;;\n*jwks) echo '{}' ;;\n\
         *serviceaccount*web*shop*) echo 0d3c5a ;;\n*) exit 1 ;;\nesac\n",
        platform.key.key_set_json()
    );
    fs::create_dir(world.path("bin")).unwrap();
    fs::write(world.path("bin/kubectl"), kubectl).unwrap();
    fs::set_permissions(world.path("bin/kubectl"), fs::Permissions::from_mode(0o755)).unwrap();
    let script = format!("PATH=$PWD/bin:$PATH\n{}", code_blocks(page, "sh")[0]);
    let operator = world.cluster.paths().identity("op-1");
    let output = world.program(&operator, "bash", &["-ec", &script]).output().unwrap();
    assert_eq!(output.status.code(), Some(0), "{}", text(&output.stderr));
    let [pod] = code_blocks(page, "yaml")[..] else {
        panic!("one pod")
    };
    let pod_command = pod
        .split("command: [")
        .nth(1)
        .unwrap()
        .split(']')
        .next()
        .unwrap()
        .replace(',', "");
    fs::create_dir(world.path("tokens")).unwrap();
    for (node, audience) in audiences(pod, cluster) {
        let token = platform.token(&issuer, KUBERNETES, &audience);
        fs::write(world.path("tokens").join(format!("node-{node}")), token).unwrap();
    }
    let mut shop = on_unconfigured_machine(&world, &pod_command);
    shop.env("SYMBOLON_TOKENS", world.path("tokens"));
    assert_eq!(deployed_url(&world, &shop.output().unwrap()), VALUE);

    let page = include_str!("../../docs/logins/server.md");
    let invite_output = set_up(&world, &platform, page, "unused");
    let invitation = invite_output
        .split_whitespace()
        .find(|word| word.starts_with("join-"))
        .unwrap();
    let joined = on_unconfigured_machine(
        &world,
        &format!("symbolon join <<<{invitation} && symbolon identity show"),
    );
    let joined = { joined }.output().unwrap();
    assert_eq!(joined.status.code(), Some(0), "{}", text(&joined.stderr));
    assert!(text(&joined.stdout).contains("spiffe://acme/server/web-1"));
    let again = on_unconfigured_machine(&world, &format!("symbolon join --out again <<<{invitation}"))
        .output()
        .unwrap();
    assert_eq!(again.status.code(), Some(3), "{}", text(&again.stderr));
    assert!(!world.path("again").exists());
}

#[tokio::test(flavor = "multi_thread")]
async fn a_withdrawn_key_gets_no_new_grace_period_from_a_backup_or_an_old_disk() {
    for is_backup in [true, false] {
        let mut world = World::with(Spec::default()).await;
        let platform = FakeIssuer::start();
        world.ok(&[
            "issuer",
            "add",
            "oidc",
            "--name",
            "ci",
            "--url",
            &platform.url,
            "--inner",
        ]);
        let trusts = async |world: &World, key_count| {
            let Ok(operator) = world.cluster.operator().await else {
                return false;
            };
            operator
                .issuers()
                .await
                .is_ok_and(|reply| reply.issuers[0].trusted.len() == key_count)
        };
        eventually("the key is trusted", async || trusts(&world, 1).await).await;
        world.cluster.stop_all().await.unwrap();

        platform.is_key_withdrawn.store(true, Ordering::Relaxed);
        let clock = symbolon_fault_injection::ClockShim::new(&world.path("clock"));
        clock.set_offset_ms(if is_backup { 0 } else { 3_600_000 }).unwrap();
        for node in 1..=3 {
            if is_backup {
                world.back_up(node);
                world.restore(node);
            }
            world.cluster.start_with(node, clock.variables()).unwrap();
        }
        eventually("the key is no longer trusted", async || trusts(&world, 0).await).await;
    }
}
