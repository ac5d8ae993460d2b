//! `demo --agent`: an agent uses an API key without ever seeing it. The agent and the nodes are real processes. A mock
//! of OpenAI's API runs on loopback.

use std::fs;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use rand::distr::{Alphanumeric, SampleString};
use symbolon_cli_common::failure::{DONE, Error, file, local};
use symbolon_cli_common::limits::DEMO_STEP_TIMEOUT;
use symbolon_cli_common::settings::write_context;
use symbolon_devcluster::dump::core_dump;
use symbolon_devcluster::leak::{Needle, Needles, scan, scan_process};
use symbolon_devcluster::limits::READY_TIMEOUT;
use symbolon_devcluster::{Cluster, Spec, TokenKind};
use symbolon_proxy::mock_api::MockApi;
use symbolon_wire::codes::Exit;
use tokio::io::{AsyncBufReadExt, AsyncReadExt, BufReader};
use tokio::time::{sleep, timeout};

use super::runner::{DemoRunner, ensure};

const AGENT_SCRIPT: &str = include_str!("agent.py");
/// The folder that holds the demo application's secrets, as if they had been imported from a `.env` file.
const FOLDER: &str = "prod/app";
const SECRET: &str = "prod/app/openai_api_key";
const PROXY: &str = "openai=prod/app/openai_api_key";

const POLICIES: &str = r#"@id("operators") permit(principal in Group::"operators", action, resource);
@id("developers") permit(principal in Group::"developers", action in [Action::"read", Action::"list"], resource in Folder::"prod");
"#;

const TITLES: [&str; 6] = [
    "three nodes, a developer and an API",
    "the agent calls the API",
    "a search for the key in the agent",
    "the agent asks for the key",
    "the agent tries to bypass the proxy",
    "access is revoked in the middle of a stream",
];

struct DemoState {
    runner: DemoRunner,
    cluster: Cluster,
    folder: PathBuf,
    api: MockApi,
    key: String,
    /// The mock API's address, in the form `HOST=ADDRESS` that `--resolve` takes.
    resolve_argument: String,
}

/// Runs the demo, and returns exit code 0 only if every step succeeded.
pub(super) async fn run_demo() -> Result<u8, Error> {
    let root = tempfile::tempdir().map_err(|error| local(format!("cannot create a temp directory: {error}")))?;
    let folder = root.path().join("project");
    fs::create_dir_all(folder.join("policies")).map_err(|error| file(&folder, &error))?;
    let config = root.path().join("config.toml");
    let runner = DemoRunner::new(&folder, &config);
    let [first, ..] = TITLES;
    let start = runner.begin_step(first)?;
    let mut state = set_up(runner, root.path(), &folder, &config).await?;
    state.runner.record_success(
        first,
        start,
        "the developer may read the key; the agent will not get it",
    )?;
    for (number, title) in TITLES.iter().enumerate().skip(1) {
        let start = state.runner.begin_step(title)?;
        let result = match number {
            1 => call_api(&state).await,
            2 => search(&state).await,
            3 => try_reading_key(&state).await,
            4 => try_bypassing_proxy(&state).await,
            _ => revoke(&state).await,
        };
        if !state.runner.record_result(title, start, result)? {
            break;
        }
    }
    let succeeded = state.runner.finish(TITLES.len())?;
    state.cluster.stop_all().await?;
    Ok(if succeeded { DONE } else { Exit::Failure as u8 })
}

/// Runs step 1: starts the cluster and the mock API, registers the developer, and stores the API key.
async fn set_up(mut runner: DemoRunner, root: &Path, folder: &Path, config: &Path) -> Result<DemoState, Error> {
    let write = |name: &str, text: &str| {
        let path = folder.join(name);
        fs::write(&path, text).map_err(|error| file(&path, &error))
    };
    let token = if symbolon_devcluster::softhsm_installed() {
        TokenKind::SoftHsm
    } else {
        TokenKind::Software
    };
    let spec = Spec {
        token,
        ..Spec::default()
    };
    let mut cluster = Cluster::create(root.join("cluster"), spec).await?;
    cluster.start_all(READY_TIMEOUT).await?;

    let key = format!("sk-proj-{}", Alphanumeric.sample_string(&mut rand::rng(), 48));
    let host = "api.openai.com".parse().map_err(|_| local("invalid API host name"))?;
    let api = MockApi::start(&host, key.as_bytes())
        .await
        .map_err(|error| local(error.to_string()))?;
    let resolve_argument = format!("api.openai.com={}", api.address());
    write("agent.py", AGENT_SCRIPT)?;
    write("api.pem", api.root_pem())?;
    write("policies/demo.cedar", POLICIES)?;
    runner.set_env("SSL_CERT_FILE", folder.join("api.pem"));

    let endpoint = cluster.endpoint();
    write_context(config, "operator", endpoint, &cluster.paths().identity("op-1"))?;
    write_context(config, "developer", endpoint, &root.join("developer.identity"))?;
    let identity = root.join("developer.identity").display().to_string();
    let public = format!("{identity}.pub");
    runner.run_checked_quietly(&["policy", "apply", "policies"]).await?;
    runner
        .run_checked_quietly(&["identity", "new", "spiffe://local/developer", "--out", &identity])
        .await?;
    let arguments = [
        "agent",
        "register",
        &public,
        "--group",
        "developers",
        "--owner",
        "demo",
        "--purpose",
        "demo",
        "--expires",
        "1d",
    ];
    runner.run_checked_quietly(&arguments).await?;
    runner
        .run_checked(&["put", SECRET, "-", "--wait", "full"], Some(key.as_bytes()))
        .await?;
    let region = format!("{FOLDER}/region");
    runner
        .run_quietly(&["put", &region, "-", "--wait", "full"], Some(b"eu-west-1"))
        .await?;
    Ok(DemoState {
        runner,
        cluster,
        folder: folder.to_path_buf(),
        api,
        key,
        resolve_argument,
    })
}

impl DemoState {
    /// Returns the `symbolon` arguments that run `command` as the demo's developer, with the API key behind the
    /// credential proxy.
    fn run_arguments<'a>(&'a self, options: &[&'a str], command: &[&'a str]) -> Vec<&'a str> {
        let run = [
            "--context",
            "developer",
            "run",
            "--proxy",
            PROXY,
            "--resolve",
            &self.resolve_argument,
        ];
        [&run, options, &["--"], command].concat()
    }

    fn requests_with_key(&self) -> usize {
        self.api
            .received_requests()
            .iter()
            .filter(|request| request.has_key)
            .count()
    }
}

/// Runs step 2: the agent calls the API through the proxy.
async fn call_api(state: &DemoState) -> Result<String, Error> {
    state.runner.narrate(
        "The agent is a Python script that reads OPENAI_API_KEY, as most do. It gets all other values in its folder.",
    )?;
    let arguments = state.run_arguments(&["--env-from", FOLDER], &["python3", "agent.py", "chat"]);
    let output = state.runner.run_checked(&arguments, None).await?;
    ensure(output.stdout.contains("Hello from the API"), "the API did not answer")?;
    ensure(output.stdout.contains("word4"), "the stream did not arrive")?;
    ensure(!output.stdout.contains(&state.key), "the agent printed the key")?;
    ensure(
        output.stdout.contains("my region is eu-west-1"),
        "the agent has no other values",
    )?;
    ensure(state.requests_with_key() == 2, "the API did not see the key")?;
    Ok("the API saw the real key twice; the agent printed a placeholder".to_owned())
}

/// Runs step 3: searches the agent's memory, environment and files for the API key.
async fn search(state: &DemoState) -> Result<String, Error> {
    let planted = format!("planted-{}", Alphanumeric.sample_string(&mut rand::rng(), 40));
    state
        .runner
        .run_quietly(&["put", "prod/planted", "-"], Some(planted.as_bytes()))
        .await?;
    let options = ["--env-from", FOLDER, "--env", "PLANTED=prod/planted"];
    let arguments = state.run_arguments(&options, &["python3", "agent.py", "wait"]);
    state
        .runner
        .show_command(&format!("symbolon {}", arguments.join(" ")))?;
    let mut run = state.runner.start(&arguments, false)?;

    let pid_file = state.folder.join("agent.pid");
    let wait_for_pid = async {
        loop {
            // The file may exist before the number is in it.
            match fs::read_to_string(&pid_file).ok().and_then(|text| text.parse().ok()) {
                Some(pid) => return pid,
                None => sleep(Duration::from_millis(50)).await,
            }
        }
    };
    let pid: u32 = timeout(DEMO_STEP_TIMEOUT, wait_for_pid)
        .await
        .map_err(|_| local("the agent failed to start"))?;
    state.runner.show_command(&format!("gcore -a {pid}"))?;
    let core = core_dump(pid, &state.folder.join("core"))
        .await
        .map_err(|error| local(error.to_string()))?;

    let needles = [
        Needle::new("the key", state.key.as_bytes()),
        Needle::new("the planted value", planted.as_bytes()),
    ];
    let needles = Needles::compile(&needles).map_err(|error| local(error.to_string()))?;
    let mut environment = scan(&[], &[], &needles);
    scan_process(pid, &needles, &mut environment);
    run.kill()
        .await
        .map_err(|error| local(format!("failed to wait for the agent: {error}")))?;
    let memory = scan(&[core], &[], &needles);
    for (place, report) in [("environment", &environment), ("memory", &memory)] {
        ensure(
            report.count("the planted value") > 0,
            format!("the planted value is not in the agent's {place}"),
        )?;
    }
    let mut combined = scan(std::slice::from_ref(&state.folder), &[], &needles);
    combined.merge(environment);
    ensure(
        combined.count("the key") == 0,
        combined
            .hits
            .iter()
            .map(ToString::to_string)
            .collect::<Vec<_>>()
            .join("; "),
    )?;
    Ok(format!(
        "in {} MB of memory, environment and files, the planted value was found {} times and the key never",
        combined.bytes / 1_000_000,
        combined.count("the planted value")
    ))
}

/// Runs step 4: the agent tries to read the API key with the developer's identity.
async fn try_reading_key(state: &DemoState) -> Result<String, Error> {
    state
        .runner
        .narrate("The agent runs as the developer, and the developer may read the key. It tries the same.")?;
    let program = std::env::current_exe().map_err(|error| local(format!("cannot locate symbolon: {error}")))?;
    let program = program.display().to_string();
    let identity = state.folder.with_file_name("developer.identity").display().to_string();
    let get = [
        &program,
        "--endpoint",
        state.cluster.endpoint(),
        "--identity",
        &identity,
        "get",
        SECRET,
        "--reveal",
    ];
    for command in [&["wc", "-c", &identity][..], &get] {
        let output = state
            .runner
            .run_symbolon(&state.run_arguments(&[], command), None)
            .await?;
        ensure(!output.stdout.contains(&state.key), "the agent got the key")?;
        ensure(
            output.stdout.starts_with("0 ") || output.code != Some(0),
            "the agent can use the developer's login",
        )?;
    }
    Ok("the developer's login looks empty to the agent".to_owned())
}

/// Runs step 5: the agent tries to bypass the proxy.
async fn try_bypassing_proxy(state: &DemoState) -> Result<String, Error> {
    let host = state.api.address().ip().to_string();
    let port = state.api.address().port().to_string();
    let direct = ["python3", "agent.py", "past", &host, &port];
    let output = state
        .runner
        .run_checked(&state.run_arguments(&["--lock"], &direct), None)
        .await?;
    ensure(
        output.stdout.contains("no way to the API itself"),
        "the agent bypassed the proxy",
    )?;
    state
        .runner
        .narrate("A client that ignores the proxy variables still reaches the proxy:")?;
    let before = state.requests_with_key();
    let without_proxy_variables = [
        "env",
        "-u",
        "HTTPS_PROXY",
        "-u",
        "https_proxy",
        "python3",
        "agent.py",
        "chat",
    ];
    state
        .runner
        .run_checked(&state.run_arguments(&["--lock"], &without_proxy_variables), None)
        .await?;
    ensure(state.requests_with_key() > before, "the request did not arrive")?;
    Ok("under --lock every address leads to the proxy".to_owned())
}

/// Runs step 6: revokes access in the middle of a streamed response.
async fn revoke(state: &DemoState) -> Result<String, Error> {
    let arguments = state.run_arguments(&["--ask-every", "1s"], &["python3", "agent.py", "stream", "1000"]);
    state
        .runner
        .show_command(&format!("symbolon {}", arguments.join(" ")))?;
    let mut run = state.runner.start(&arguments, false)?;
    let pipes = run.stdout.take().zip(run.stderr.take());
    let (stdout, mut stderr) = pipes.ok_or_else(|| local("the agent has no output"))?;
    let mut stdout = BufReader::new(stdout);
    let timed_out = |_| local("the stream did not start");
    let mut text = Vec::new();
    let read = timeout(DEMO_STEP_TIMEOUT, stdout.read_until(b'9', &mut text))
        .await
        .map_err(timed_out)?;
    read.map_err(|error| local(format!("the agent's output: {error}")))?;
    state.runner.narrate(&format!("{}…", String::from_utf8_lossy(&text)))?;

    let start = Instant::now();
    state
        .runner
        .run_checked(&["agent", "remove", "spiffe://local/developer"], None)
        .await?;
    let mut error_output = String::new();
    let read_remaining_output = timeout(DEMO_STEP_TIMEOUT, async {
        tokio::join!(stdout.read_to_end(&mut text), stderr.read_to_string(&mut error_output))
    });
    read_remaining_output
        .await
        .map_err(|_| local("the stream was not closed"))?
        .1
        .map_err(|error| local(format!("cannot read the agent's stderr: {error}")))?;
    let closed_message = error_output.lines().find(|line| line.contains("block"));
    state.runner.narrate(
        closed_message.ok_or_else(|| local("the revocation was not reported").because(error_output.clone()))?,
    )?;
    ensure(
        !String::from_utf8_lossy(&text).contains("word999"),
        "the stream ran to completion",
    )?;
    Ok(format!(
        "the stream was closed {:.1} s after the developer's access was revoked",
        start.elapsed().as_secs_f64()
    ))
}
