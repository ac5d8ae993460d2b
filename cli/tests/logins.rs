//! The pages about logins work as printed. The platforms are one on loopback, which signs the claims that theirs do.

use std::collections::BTreeMap;
use std::fs;
use std::io::{BufRead, BufReader, Write};
use std::net::TcpListener;
use std::os::unix::fs::PermissionsExt;
use std::process::{Command, Output};
use std::sync::Arc;

use symbolon_crypto::sign::SigningKey;
use symbolon_devcluster::Spec;
use symbolon_logins::testing::PlatformKey;

use crate::every_step::can_trace;
use crate::on_a_cluster::{World, text};

const VALUE: &str = "postgres://shop:s3cret@db/shop";

/// Claims of jobs, as the platforms' manuals show them.
const GITHUB: &str = r#""sub":"repo:acme/shop:ref:refs/heads/main","repository":"acme/shop","repository_id":"1296269",
    "repository_owner_id":"583231","ref":"refs/heads/main","event_name":"push","run_id":"77""#;
const GITLAB: &str = r#""sub":"project_path:acme/shop:ref_type:branch:ref:main","project_path":"acme/shop","project_id":"42",
    "namespace_id":"7","ref":"main","ref_type":"branch","ref_path":"refs/heads/main","ref_protected":"true""#;
const KUBERNETES: &str = r#""sub":"system:serviceaccount:shop:web",
    "kubernetes.io":{"namespace":"shop","serviceaccount":{"name":"web","uid":"0d3c5a"},"pod":{"name":"web-1","uid":"77"}}"#;

struct Platform {
    url: String,
    key: PlatformKey,
}

impl Platform {
    /// Serves until the test program ends.
    fn start() -> Arc<Self> {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let platform = Arc::new(Self {
            url: format!("http://{}", listener.local_addr().unwrap()),
            key: PlatformKey::new("k1", SigningKey::generate(&mut rand::rng())),
        });
        let serving = Arc::clone(&platform);
        std::thread::spawn(move || {
            for stream in listener.incoming() {
                let mut stream = stream.unwrap();
                let mut lines = BufReader::new(&stream).lines().map_while(Result::ok);
                let first = lines.next().unwrap_or_default();
                let path = first.split(' ').nth(1).unwrap_or_default().to_owned();
                // The rest of the request has to be read, or the client sees a broken connection.
                lines.take_while(|line| !line.is_empty()).for_each(drop);
                let (status, body) = serving
                    .answer(&path)
                    .map_or(("404 Not Found", String::new()), |body| ("200 OK", body));
                let length = body.len();
                let answer =
                    format!("HTTP/1.1 {status}\r\nContent-Length: {length}\r\nConnection: close\r\n\r\n{body}");
                // A client that has gone is no error.
                let _ = stream.write_all(answer.as_bytes());
            }
        });
        platform
    }

    fn answer(&self, path: &str) -> Option<String> {
        let url = &self.url;
        Some(match path {
            "/.well-known/openid-configuration" => format!(r#"{{"issuer":"{url}","jwks_uri":"{url}/keys"}}"#),
            "/keys" => self.key.published(),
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

/// The text of each block of this language.
fn blocks<'a>(page: &'a str, language: &str) -> Vec<&'a str> {
    let begin = format!("```{language}\n");
    let blocks = page
        .split(&begin)
        .skip(1)
        .map(|block| block.split("```").next().unwrap());
    blocks.collect()
}

/// Runs the operator's commands of a page, against the platform on loopback.
fn set_up(world: &World, platform: &Platform, page: &str, issuer: &str) -> String {
    let here = format!("{issuer} --url {} --inner", platform.url);
    let mut told = String::new();
    for block in blocks(page, "sh") {
        let script = format!(
            "set -eu\nexport GITHUB_API_URL={}\n{}",
            platform.url,
            block.replace(issuer, &here)
        );
        let operator = world.cluster.paths().identity("op-1");
        let output = world.program(&operator, "bash", &["-c", &script]).output().unwrap();
        assert_eq!(output.status.code(), Some(0), "{block}\n{}", text(&output.stderr));
        told += &text(&output.stdout);
    }
    told
}

/// A program on a machine that has no identity and no configuration.
fn elsewhere(world: &World, script: &str) -> Command {
    let home = world.path("runner");
    fs::create_dir_all(&home).unwrap();
    let mut command = world.program(&home, "bash", &["-c", script]);
    command.env_remove("SYMBOLON_IDENTITY").env("HOME", home);
    command
}

/// What `deploy.sh` was given.
fn deployed(world: &World, output: &Output) -> String {
    assert_eq!(output.status.code(), Some(0), "{}", text(&output.stderr));
    let path = world.path("deployed");
    let given = fs::read_to_string(&path).unwrap();
    fs::remove_file(path).unwrap();
    given
}

/// The audiences in a page, for this cluster, by node.
fn audiences(page: &str, cluster: &str) -> BTreeMap<u16, String> {
    let named = page.split("symbolon:CLUSTER:node-").skip(1);
    let nodes = named.map(|rest| rest.split('"').next().unwrap().parse().unwrap());
    nodes
        .map(|node| (node, format!("symbolon:{cluster}:node-{node}")))
        .collect()
}

/// A new folder with policies holds all that are in force, or is not there: a later `policy apply` takes it for the whole set.
fn allow_at_each_step(world: &World, platform: &Platform) {
    let api = format!("GITHUB_API_URL={}", platform.url);
    let folder = world.path("team");
    let allow = "allow github:acme/shop --read prod/other --expires 1d --policies team";
    let words: Vec<&str> = [api.as_str(), "symbolon"].into_iter().chain(allow.split(' ')).collect();
    let begin = || {
        // There is none at first.
        let _ = fs::remove_dir_all(&folder);
    };
    let works = |place: &str| {
        let policies = fs::read_dir(&folder).map_or(2, Iterator::count);
        assert!(policies >= 2, "{place}: {policies} are left");
    };
    world.at_each_step(&words, begin, works);
}

#[tokio::test(flavor = "multi_thread")]
async fn each_page_about_logins_works_as_printed() {
    let world = World::with(Spec::default()).await;
    let platform = Platform::start();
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
    let [workflow] = blocks(page, "yaml")[..] else {
        panic!("one workflow")
    };
    assert!(workflow.contains("id-token: write") && workflow.contains("SYMBOLON_ENDPOINT"));
    let step = workflow
        .lines()
        .find_map(|line| line.trim().strip_prefix("- run: symbolon"))
        .unwrap();
    let job = |script: &str| {
        let mut job = elsewhere(&world, script);
        job.env("ACTIONS_ID_TOKEN_REQUEST_URL", format!("{}/token?v=2", platform.url));
        job.env("ACTIONS_ID_TOKEN_REQUEST_TOKEN", "secret");
        job.output().unwrap()
    };
    assert_eq!(deployed(&world, &job(&format!("symbolon{step}"))), VALUE);
    let refused = job("echo x | symbolon put prod/shop/database_url -");
    assert_eq!(refused.status.code(), Some(4));
    assert!(
        text(&refused.stderr).contains("symbolon agent invite"),
        "{}",
        text(&refused.stderr)
    );
    let cache = crate::live::Redis::start().await;
    world.ends(
        0,
        &format!(
            "echo admin | symbolon database add main {} - --gateway gw-1 --field invitation | symbolon join --out gw-1
         symbolon lease add main/orders --like shop
         GITHUB_API_URL={} symbolon allow github:acme/shop --read leases/main/orders --expires 1d",
            crate::leases::url(&cache),
            platform.url
        ),
    );
    let _gateway = world.gateway("gw-1").await;
    let leased = job("symbolon run --lease DATABASE_URL=main/orders -- ./deploy.sh");
    assert!(deployed(&world, &leased).starts_with("redis://symbolon_"));
    if can_trace() {
        allow_at_each_step(&world, &platform);
    }
    world.ok(&["issuer", "remove", "github"]);

    // Each platform is another issuer, but here all are one: the last has gone.
    let page = include_str!("../../docs/logins/gitlab.md");
    let told = set_up(&world, &platform, page, "issuer add gitlab");
    // As `issuer add` prints the audiences.
    let cluster = told.split("symbolon:").nth(1).unwrap().split(':').next().unwrap();
    let [jobs] = blocks(page, "yaml")[..] else {
        panic!("one job")
    };
    let step = jobs
        .lines()
        .find_map(|line| line.trim().strip_prefix("- symbolon"))
        .unwrap();
    let mut job = elsewhere(&world, &format!("symbolon{step}"));
    for (node, audience) in audiences(jobs, cluster) {
        assert!(jobs.contains(&format!("SYMBOLON_TOKEN_{node}: ")));
        job.env(
            format!("SYMBOLON_TOKEN_{node}"),
            platform.token(&platform.url, GITLAB, &audience),
        );
    }
    assert_eq!(deployed(&world, &job.output().unwrap()), VALUE);
    let listed = world.ok(&["issuer", "list", "-o", "json"]);
    assert!(listed.contains(&format!("symbolon:{cluster}:node-3")), "{listed}");
    world.ok(&["issuer", "remove", "gitlab"]);

    let page = include_str!("../../docs/logins/kubernetes.md");
    // Operators bring the keys, so nobody asks this address.
    let issuer = platform.url.replace("http:", "https:");
    let kubectl = format!(
        "#!/bin/sh\ncase \"$*\" in\n*openid-configuration) echo '{{\"issuer\":\"{issuer}\"}}' ;;\n*jwks) echo '{}' ;;\n\
         *serviceaccount*web*shop*) echo 0d3c5a ;;\n*) exit 1 ;;\nesac\n",
        platform.key.published()
    );
    fs::create_dir(world.path("bin")).unwrap();
    fs::write(world.path("bin/kubectl"), kubectl).unwrap();
    fs::set_permissions(world.path("bin/kubectl"), fs::Permissions::from_mode(0o755)).unwrap();
    let script = format!("PATH=$PWD/bin:$PATH\n{}", blocks(page, "sh")[0]);
    let operator = world.cluster.paths().identity("op-1");
    let output = world.program(&operator, "bash", &["-ec", &script]).output().unwrap();
    assert_eq!(output.status.code(), Some(0), "{}", text(&output.stderr));
    let [pod] = blocks(page, "yaml")[..] else {
        panic!("one pod")
    };
    let started = pod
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
    let mut shop = elsewhere(&world, &started);
    shop.env("SYMBOLON_TOKENS", world.path("tokens"));
    assert_eq!(deployed(&world, &shop.output().unwrap()), VALUE);

    let page = include_str!("../../docs/logins/server.md");
    let invited = set_up(&world, &platform, page, "unused");
    let invitation = invited
        .split_whitespace()
        .find(|word| word.starts_with("join-"))
        .unwrap();
    let joined = elsewhere(
        &world,
        &format!("symbolon join <<<{invitation} && symbolon identity show"),
    );
    let joined = { joined }.output().unwrap();
    assert_eq!(joined.status.code(), Some(0), "{}", text(&joined.stderr));
    assert!(text(&joined.stdout).contains("spiffe://acme/server/web-1"));
    let again = elsewhere(&world, &format!("symbolon join --out again <<<{invitation}"))
        .output()
        .unwrap();
    assert_eq!(again.status.code(), Some(3), "{}", text(&again.stderr));
    assert!(!world.path("again").exists());
}
