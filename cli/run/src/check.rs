//! `run --check`: tests the installed HTTP clients through a proxy, against a mock API on loopback.

use std::process::Stdio;
use std::sync::Arc;

use rand::distr::{Alphanumeric, SampleString};
use symbolon_cli_common::failure::{DONE, Error, file, local};
use symbolon_cli_common::limits::CLIENT_CHECK_TIMEOUT;
use symbolon_cli_common::output::Record;
use symbolon_cli_common::progress::while_waiting;
use symbolon_cli_common::settings::Settings;
use symbolon_crypto::secret::SecretBytes;
use symbolon_proxy::apis::Apis;
use symbolon_proxy::bound_service::BoundService;
use symbolon_proxy::clients::variables;
use symbolon_proxy::host::Host;
use symbolon_proxy::journal::NullJournal;
use symbolon_proxy::mock_api::MockApi;
use symbolon_proxy::proxy::Proxy;
use symbolon_proxy::roots::Roots;
use symbolon_proxy::rules::Rules;
use symbolon_proxy::upstream::Upstream;
use symbolon_wire::codes::Exit;
use tokio::process::Command;
use tokio::time::timeout;

use super::files::TempFiles;
use super::guard::KeyGuard;

/// The host name of the mock API. No DNS server resolves it (RFC 6761).
const HOST: &str = "api.symbolon.test";

/// The file name and source of the program with which `run --check` tests Java's HTTP client. It needs a file, because
/// Java cannot run source code from its command line.
const JAVA_PROGRAM: (&str, &str) = ("Check.java", include_str!("Check.java"));

/// The maximum number of characters of an error message in the table of results that `run --check` prints.
const ERROR_CHARS_MAX: usize = 80;

/// An HTTP client to test. The text `URL` in its arguments and variables is replaced with the test URL.
struct Client {
    name: &'static str,
    /// A command that succeeds if this HTTP client is installed, such as `curl --version`.
    probe_command: &'static [&'static str],
    command_line: &'static [&'static str],
    variables: &'static [(&'static str, &'static str)],
    /// The advice to print if this HTTP client fails the test of `symbolon run --check`.
    advice: &'static str,
}

const CLIENTS: &[Client] = &[
    Client {
        name: "curl",
        probe_command: &["curl", "--version"],
        command_line: &["curl", "-sS", "URL"],
        variables: &[],
        advice: "unset CURL_HOME, or remove 'proxy' and 'cacert' from ~/.curlrc",
    },
    Client {
        name: "wget",
        probe_command: &["wget", "--version"],
        command_line: &["wget", "-nv", "-O", "-", "--tries=1", "URL"],
        variables: &[],
        advice: "remove 'ca_certificate' and 'https_proxy' from ~/.wgetrc",
    },
    Client {
        name: "git",
        probe_command: &["git", "--version"],
        command_line: &["git", "ls-remote", "URL"],
        variables: &[],
        advice: "remove http.<url>.proxy and http.<url>.sslCAInfo: git config --list --show-origin",
    },
    Client {
        name: "python urllib",
        probe_command: &["python3", "--version"],
        command_line: &[
            "python3",
            "-c",
            "import sys, urllib.request as r; r.urlopen(sys.argv[1])",
            "URL",
        ],
        variables: &[],
        advice: "use a Python whose OpenSSL reads SSL_CERT_FILE",
    },
    Client {
        name: "python http.client",
        probe_command: &["python3", "--version"],
        command_line: &[
            "python3",
            "-c",
            "import sys, http.client as h; u = sys.argv[1].split('/', 3); c = h.HTTPSConnection(u[2]); \
             c.request('GET', '/' + u[3]); c.getresponse()",
            "URL",
        ],
        variables: &[],
        advice: "add --lock: this Python does not load the module in PYTHONPATH",
    },
    Client {
        name: "python aiohttp",
        probe_command: &["python3", "-c", "import aiohttp"],
        command_line: &[
            "python3",
            "-c",
            "import sys, asyncio, aiohttp\nasync def f():\n async with aiohttp.request('GET', sys.argv[1]): pass\nasyncio.run(f())",
            "URL",
        ],
        variables: &[],
        advice: "add --lock, or trust_env=True to the session",
    },
    Client {
        name: "python requests",
        probe_command: &["python3", "-c", "import requests"],
        command_line: &[
            "python3",
            "-c",
            "import sys, requests as r; r.get(sys.argv[1]).raise_for_status()",
            "URL",
        ],
        variables: &[],
        advice: "leave trust_env enabled in the program",
    },
    Client {
        name: "python httpx",
        probe_command: &["python3", "-c", "import httpx"],
        command_line: &[
            "python3",
            "-c",
            "import sys, httpx as r; r.get(sys.argv[1]).raise_for_status()",
            "URL",
        ],
        variables: &[],
        advice: "leave trust_env enabled in the program",
    },
    Client {
        name: "pip",
        probe_command: &["python3", "-m", "pip", "--version"],
        command_line: &[
            "python3",
            "-m",
            "pip",
            "download",
            "--no-deps",
            "--retries=0",
            "-i",
            "URL",
            "symbolon",
        ],
        variables: &[],
        advice: "remove 'proxy' and 'cert': pip config debug",
    },
    Client {
        name: "node fetch",
        probe_command: &["node", "--version"],
        command_line: &[
            "node",
            "-e",
            "fetch(process.argv[1]).then(a => a.text()).catch(e => { throw e.cause ?? e })",
            "URL",
        ],
        variables: &[],
        advice: "use the global agent in the program, or use Node 24.5, which reads HTTPS_PROXY",
    },
    Client {
        name: "ruby",
        probe_command: &["ruby", "--version"],
        command_line: &["ruby", "-ropen-uri", "-e", "URI.open(ARGV[0]).read", "URL"],
        variables: &[],
        advice: "make the program use the proxy settings from its environment",
    },
    Client {
        name: "npm",
        probe_command: &["npm", "--version"],
        command_line: &["npm", "ping", "--registry=URL", "--fetch-retries=0"],
        variables: &[],
        advice: "remove 'https-proxy' and 'cafile': npm config list",
    },
    Client {
        name: "cargo",
        probe_command: &["cargo", "--version"],
        command_line: &["cargo", "search", "--registry=trial", "symbolon"],
        variables: &[("CARGO_REGISTRIES_TRIAL_INDEX", "sparse+URL/")],
        advice: "remove 'http.proxy' and 'http.cainfo' from .cargo/config.toml",
    },
    Client {
        name: "go",
        probe_command: &["go", "version"],
        command_line: &["go", "list", "-m", "symbolon.test/trial@latest"],
        variables: &[("GOPROXY", "URL"), ("GOSUMDB", "off"), ("GOFLAGS", "-mod=mod")],
        advice: "macOS: add the certificate to the keychain; Go does not read SSL_CERT_FILE there",
    },
    Client {
        name: "java",
        probe_command: &["java", "--version"],
        command_line: &["java", JAVA_PROGRAM.0, "URL"],
        variables: &[],
        advice: "use the default trust store and ProxySelector in the program",
    },
    Client {
        name: "aws",
        probe_command: &["aws", "--version"],
        command_line: &[
            "aws",
            "sts",
            "get-caller-identity",
            "--no-sign-request",
            "--endpoint-url=URL",
        ],
        variables: &[
            ("AWS_DEFAULT_REGION", "us-east-1"),
            ("AWS_MAX_ATTEMPTS", "1"),
            ("AWS_EC2_METADATA_DISABLED", "true"),
        ],
        advice: "remove 'ca_bundle' from ~/.aws/config",
    },
    Client {
        name: "gh",
        probe_command: &["gh", "--version"],
        command_line: &["gh", "api", "URL"],
        variables: &[("GH_TOKEN", "placeholder")],
        advice: "macOS: add the certificate to the keychain; Go does not read SSL_CERT_FILE there",
    },
];

/// Runs `run --check`: tests whether each installed HTTP client works through the credential proxy. Prints the results,
/// and returns the exit code.
pub(super) async fn check(settings: &Settings) -> Result<u8, Error> {
    let start_error = |error: &dyn std::fmt::Display| local(format!("the check could not start: {error}"));
    let key = Alphanumeric.sample_string(&mut rand::rng(), 40);
    let host: Host = HOST.parse().map_err(|error| start_error(&error))?;
    let mock_api = MockApi::start(&host, key.as_bytes())
        .await
        .map_err(|error| start_error(&error))?;

    let service = format!("trial=trial@{HOST}")
        .parse()
        .and_then(|spec| Apis::known().find(&spec));
    let service = service.map_err(|error| start_error(&error))?;
    let bound = BoundService::new(service, &SecretBytes::copy_from(key.as_bytes()), Rules::default());
    let upstream = Upstream {
        address_overrides: vec![(host, mock_api.address())],
        ..Upstream::from_system(Roots::only(mock_api.root()).store())
    };
    let bound = vec![Arc::new(bound.map_err(|error| start_error(&error))?)];
    let server = Proxy::start(bound, upstream, Arc::new(NullJournal))
        .await
        .map_err(|error| start_error(&error))?;

    let variable = |name: &str| std::env::var_os(name);
    let roots = Roots::from_system(variable).map_err(|error| start_error(&error))?;
    let mut temp_files = TempFiles::default();
    let files = temp_files.write_client_files(&roots, &server, &KeyGuard::new(&[]))?;
    let variables = variables(&server, &files, variable);

    let mut records = Vec::new();
    let mut all_work = true;
    for client in CLIENTS {
        if !succeeds(client.probe_command).await {
            continue;
        }
        let directory = tempfile::tempdir().map_err(|error| start_error(&error))?;
        let java = directory.path().join(JAVA_PROGRAM.0);
        std::fs::write(&java, JAVA_PROGRAM.1).map_err(|error| file(&java, &error))?;
        let url = format!("https://{HOST}/{}", client.name.replace(' ', "-"));
        let mut command = Command::new("env");
        command.args(client.command_line.iter().map(|arg| arg.replace("URL", &url)));
        command.envs(variables.iter().map(|(name, value)| (name, value)));
        command.envs(
            client
                .variables
                .iter()
                .map(|(name, value)| (name, value.replace("URL", &url))),
        );
        command.current_dir(directory.path());
        let error_line = while_waiting(client.name, last_error_line(command)).await;

        let path = format!("/{}", client.name.replace(' ', "-"));
        let works = mock_api
            .received_requests()
            .iter()
            .any(|request| request.has_key && request.path.starts_with(&path));
        all_work &= works;
        let (result, advice) = if works {
            ("works".to_owned(), "")
        } else {
            (error_line, client.advice)
        };
        records.push(
            Record::new()
                .with("client", client.name)
                .with("result", result)
                .with("next", advice),
        );
    }
    settings
        .output
        .list(&records, "none of the known clients is installed")?;
    Ok(if all_work { DONE } else { Exit::Failure as u8 })
}

async fn succeeds(command_line: &[&str]) -> bool {
    let mut command = Command::new("env");
    command
        .args(command_line)
        .stdin(Stdio::null())
        .stdout(Stdio::null())
        .stderr(Stdio::null());
    command.status().await.is_ok_and(|status| status.success())
}

/// Runs a command, and returns the last line of its standard error.
async fn last_error_line(mut command: Command) -> String {
    command.stdin(Stdio::null()).kill_on_drop(true);
    match timeout(CLIENT_CHECK_TIMEOUT, command.output()).await {
        Err(_) => "timed out".to_owned(),
        Ok(Err(error)) => error.to_string(),
        Ok(Ok(output)) => {
            let text = String::from_utf8_lossy(&output.stderr);
            let is_noise =
                |line: &str| line.trim().is_empty() || line.starts_with("Picked up") || line.starts_with("Node.js v");
            let last = text.lines().rev().find(|line| !is_noise(line));
            let last = last.unwrap_or("its request did not come through the proxy").trim();
            last.chars().take(ERROR_CHARS_MAX).collect()
        }
    }
}
