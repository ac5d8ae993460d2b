//! Tests that real programs find the proxy through their environment variables alone.

use std::collections::BTreeMap;
use std::path::Path;
use std::process::{Output, Stdio};

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use http::{HeaderName, HeaderValue};
use rand::Rng;
use serde_json::json;
use symbolon_proxy::apis::Entry;
use symbolon_proxy::clients::{self, variables};
use symbolon_proxy::roots::Roots;
use tokio::io::AsyncWriteExt;
use tokio::process::Command;

use crate::world::{KEY, World};

/// How many bytes a clone and a push transfer.
const PACK_BYTES: usize = 200_000_000;

struct Programs {
    world: World,
    directory: tempfile::TempDir,
}

impl Programs {
    async fn new() -> Self {
        let world = World::new().await;
        let directory = tempfile::tempdir().unwrap();
        let roots = Roots::only(&world.api.root);
        let proxy_root = world.proxy.authority().der().clone();
        std::fs::write(directory.path().join("roots.pem"), roots.pem_with(&proxy_root)).unwrap();
        std::fs::write(
            directory.path().join("roots.jks"),
            roots.java_keystore_with(&proxy_root),
        )
        .unwrap();
        std::fs::write(directory.path().join("proxy.cjs"), clients::NODE_PRELOAD_SCRIPT).unwrap();
        let (name, text) = clients::PYTHON_PRELOAD_MODULE;
        std::fs::create_dir(directory.path().join("python")).unwrap();
        std::fs::write(directory.path().join("python").join(name), text).unwrap();
        let authority = world.proxy.authority().pem();
        std::fs::write(directory.path().join("python/authority.pem"), authority).unwrap();
        Self { world, directory }
    }

    fn path(&self, name: &str) -> std::path::PathBuf {
        self.directory.path().join(name)
    }

    /// Runs a program in the environment that `symbolon run` gives it.
    async fn run(&self, program: &str, args: &[&str]) -> Output {
        let files = clients::ClientFiles {
            pem: self.path("roots.pem"),
            java: self.path("roots.jks"),
            wget: self.path("wgetrc"),
            has_other_proxy: false,
            npm: None,
            node: self.path("proxy.cjs"),
            python: self.path("python"),
        };
        let mut command = Command::new(program);
        command
            .args(args)
            .current_dir(self.directory.path())
            .env_clear()
            .kill_on_drop(true);
        command
            .env("PATH", std::env::var_os("PATH").unwrap())
            .env("HOME", self.directory.path());
        command.envs(variables(&self.world.proxy, &files, |_| None));
        command.output().await.unwrap()
    }

    async fn ok(&self, program: &str, args: &[&str]) -> String {
        let output = self.run(program, args).await;
        let out = String::from_utf8_lossy(&output.stdout);
        let err = String::from_utf8_lossy(&output.stderr);
        assert!(output.status.success(), "{program} {args:?}: {out}{err}");
        assert!(!out.contains(KEY) && !err.contains(KEY), "{program} shows the key");
        out.into_owned()
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn curl_finds_the_proxy() {
    let programs = Programs::new().await;
    let stdout = programs.ok("curl", &["-sS", "https://api.openai.com/key"]).await;
    assert_eq!(stdout, format!("your key is {}.", "*".repeat(KEY.len())));
}

/// Returns the path of a Python interpreter that has the client libraries of model APIs and cloud providers.
async fn python() -> String {
    let script = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../scripts/python-clients");
    let output = Command::new(script).stderr(Stdio::inherit()).output().await.unwrap();
    assert!(output.status.success());
    String::from_utf8(output.stdout).unwrap().trim().to_owned()
}

#[tokio::test(flavor = "multi_thread")]
async fn requests_to_aws_are_signed_as_its_own_sdk_does() {
    let programs = Programs::new().await;
    let python = python().await;
    let script = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/aws.py");
    let script = script.to_str().unwrap();
    programs.ok(&python, &[script, "call"]).await;
    let requests = std::mem::take(&mut *programs.world.api.received.lock().unwrap());
    assert_eq!(requests.len(), 6);
    let mut lines = String::new();
    for request in requests {
        let field = |(name, value): (&HeaderName, &HeaderValue)| (name.to_string(), value.to_str().unwrap().to_owned());
        let headers: BTreeMap<String, String> = request.headers.iter().map(field).collect();
        let method = request.method.as_str();
        let path = request.uri.path_and_query().unwrap().as_str();
        let line = json!({"method": method, "path": path, "headers": headers, "body": STANDARD.encode(&request.body)});
        lines += &format!("{line}\n");
    }
    let mut verify = Command::new(&python);
    verify
        .args([script, "verify", "AKIAREAL", "secret/real+0123456789"])
        .stdin(Stdio::piped())
        .stdout(Stdio::piped());
    let mut verify = verify.spawn().unwrap();
    verify.stdin.take().unwrap().write_all(lines.as_bytes()).await.unwrap();
    let output = verify.wait_with_output().await.unwrap();
    assert_eq!(
        String::from_utf8_lossy(&output.stdout),
        "6 signatures hold\n",
        "{lines}"
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn python_clients_find_the_proxy_and_the_base_url() {
    let programs = Programs::new().await;
    let python = python().await;
    let sdks = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/sdks.py");
    let sdks = sdks.to_str().unwrap();
    for addresses in [["", ""], ["https://api.openai.com/v1", "https://api.anthropic.com"]] {
        let stdout = programs.ok(&python, &[sdks, addresses[0], addresses[1]]).await;
        assert_eq!(stdout.trim(), "all clients work");
    }
    for request in programs.world.api.received.lock().unwrap().iter() {
        let fields =
            ["authorization", "x-api-key"].map(|name| request.headers.get(name).and_then(|value| value.to_str().ok()));
        let key = fields
            .into_iter()
            .flatten()
            .map(|value| value.trim_start_matches("Bearer "));
        assert_eq!(key.collect::<Vec<_>>(), [KEY], "{}", request.uri);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn node_finds_the_proxy_and_the_base_url_in_each_version() {
    let programs = Programs::new().await;
    let script = "
        const show = async (answer) => console.log(await (await answer).text());
        const key = 'https://api.openai.com/key';
        show(fetch(process.env.SYMBOLON_URL_OPENAI + '/v1/models'))
            .then(() => show(fetch(key)))
            .then(() => require('https').get(key, (answer) => answer.pipe(process.stdout)))";
    let masked = format!("your key is {}.", "*".repeat(KEY.len()));
    assert_eq!(
        programs.ok("node", &["-e", script]).await,
        format!("ok\n{masked}\n{masked}")
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn git_clones_and_pushes_a_large_repository() {
    let programs = Programs::new().await;
    let remote = programs.world.api.repositories.path().join("acme/repo.git");
    let git = async |args: &[&str]| programs.ok("git", args).await;
    let remote = remote.to_str().unwrap();
    // The content is random, so compression would only take time.
    git(&["config", "--global", "core.compression", "0"]).await;
    git(&["init", "-q", "--bare", "-b", "main", remote]).await;
    git(&["-C", remote, "config", "core.compression", "0"]).await;
    git(&["clone", "-q", "https://github.com/acme/repo.git", "first"]).await;
    let mut content = vec![0; PACK_BYTES];
    rand::rng().fill_bytes(&mut content);
    std::fs::write(programs.path("first/large"), &content).unwrap();
    git(&["-C", "first", "add", "large"]).await;
    let author = ["-c", "user.name=tester", "-c", "user.email=tester@example.com"];
    git(&[
        &["-C", "first"],
        &author[..],
        &["commit", "-q", "-m", "Add a large file"],
    ]
    .concat())
    .await;
    git(&["-C", "first", "push", "-q", "origin", "HEAD:main"]).await;
    // Clone from an SSH remote, which many users have configured.
    git(&["clone", "-q", "git@github.com:acme/repo.git", "second"]).await;
    assert!(
        std::fs::read(programs.path("second/large")).unwrap() == content,
        "the file arrived as it was"
    );
}

#[test]
fn the_manual_names_each_api_with_its_first_host_and_variables() {
    let manual = include_str!("../../../docs/proxy.md");
    let table: BTreeMap<String, Entry> = toml::from_str(include_str!("../src/apis.toml")).unwrap();
    for (name, entry) in table {
        let line = manual.lines().find(|line| line.starts_with(&format!("| `{name}` |")));
        let line = line.unwrap_or_else(|| panic!("{name} is missing"));
        let host = entry.hosts.into_iter().chain(entry.own_host).next().unwrap();
        let host = host.split(',').next().unwrap().to_owned();
        for word in entry.variables.into_iter().chain([host]) {
            assert!(line.contains(&word), "{name}: {word}");
        }
    }
}
