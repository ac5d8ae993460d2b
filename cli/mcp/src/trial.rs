//! Starts a server as a client would, and asks it for its tools.

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;
use std::process::Stdio;
use std::time::Duration;

use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use serde_json::{Value, json};
use symbolon_cli_common::failure::{Error, local};
use symbolon_cli_common::limits::{SERVER_EXIT_TIMEOUT, SERVER_LIST_TOOLS_TIMEOUT};
use symbolon_cli_common::output::say;
use symbolon_cli_common::progress::while_waiting;
use symbolon_cli_common::settings::Settings;
use symbolon_run::child::SELF_EXE;
use symbolon_run::child::descendants::Descendants;
use tempfile::TempDir;
use tokio::io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader, Lines};
use tokio::process::{ChildStdin, ChildStdout, Command};
use tokio::time::timeout;

use super::client::{self, Entry};
use super::reviewed_tools;
use super::servers::{self, Server};

/// The last MCP version whose sessions begin with `initialize`.
const VERSION_WITH_SESSIONS: &str = "2025-11-25";
/// The first version of the MCP protocol that has no sessions.
const VERSION_WITHOUT_SESSIONS: &str = "2026-07-28";

/// The JSON-RPC error code for an unknown method.
const NO_SUCH_METHOD: i64 = -32601;

/// A test run of new MCP server definitions in a temporary directory. The user's files stay unchanged until the
/// definitions are committed, whatever happens.
pub(super) struct Trial<'a> {
    folder: TempDir,
    servers: &'a Servers,
    review_handling: ReviewedToolsHandling,
}

/// How a test start of an MCP server treats the tools that the user has already reviewed.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum ReviewedToolsHandling {
    /// The user's earlier review of the MCP server's tools still applies. Tools that are new since then wait for a
    /// review.
    Keep,
    /// The MCP server's current tools replace the list that the user reviewed earlier, because the caller shows all of
    /// them to the user.
    Replace,
    /// The test run of the MCP server lists all of its tools, including blocked ones. The user's earlier review of the
    /// tools stays unchanged.
    Bypass,
}

/// The definitions of MCP servers, by name.
pub(super) type Servers = BTreeMap<String, Server>;

impl<'a> Trial<'a> {
    pub(super) fn new(servers: &'a Servers, tools: ReviewedToolsHandling, settings: &Settings) -> Result<Self, Error> {
        let folder = tempfile::tempdir().map_err(|error| local(format!("a temporary directory: {error}")))?;
        let trial = Self {
            folder,
            servers,
            review_handling: tools,
        };
        let definitions = servers
            .iter()
            .map(|(name, server)| (name.clone(), Some(server.clone())));
        servers::update(&trial.file(), &definitions.collect())?;
        for name in servers.keys().filter(|_| tools == ReviewedToolsHandling::Keep) {
            reviewed_tools::save(
                &trial.file(),
                name,
                reviewed_tools::load(&settings.user_file, name)?.as_ref(),
            )?;
        }
        Ok(trial)
    }

    fn file(&self) -> PathBuf {
        self.folder.path().join("config.toml")
    }

    /// Saves the definitions of the named MCP servers, and their tool lists, from this test run to the user's real
    /// files.
    pub(super) fn commit(&self, names: &BTreeSet<String>, settings: &Settings) -> Result<(), Error> {
        let selected = self.servers.iter().filter(|(name, _)| names.contains(*name));
        let selected = selected.map(|(name, server)| (name.clone(), Some(server.clone())));
        servers::update(&settings.user_file, &selected.collect())?;
        for name in names {
            if self.review_handling == ReviewedToolsHandling::Bypass
                && reviewed_tools::load(&settings.user_file, name)?.is_some()
            {
                continue;
            }
            reviewed_tools::save(
                &settings.user_file,
                name,
                reviewed_tools::load(&self.file(), name)?.as_ref(),
            )?;
        }
        Ok(())
    }

    /// Starts the MCP server `server` through `symbolon mcp serve`, as an MCP client would, and returns its tools.
    /// `variables` are added to its environment, and `folder` is its working directory.
    pub(super) async fn list_tools(
        &self,
        server: &str,
        (variables, folder): (Vec<(String, String)>, Option<&str>),
        time_limit: Duration,
        settings: &Settings,
    ) -> Result<Tools, TrialFailure> {
        let mut command = Command::new(SELF_EXE);
        if settings.user_file.exists() {
            command.arg("--config").arg(&settings.user_file);
        }
        command.args(["mcp", "serve", server, "--trial"]).arg(self.file());
        if self.review_handling == ReviewedToolsHandling::Bypass {
            command.arg("--open");
        }
        command.envs(variables).current_dir(folder.unwrap_or("."));
        start_and_list_tools(command, time_limit).await
    }
}

/// Starts an MCP server as a test. If it lists its tools, saves its definition under `name`; otherwise nothing changes.
/// `tools` says what happens to the user's earlier review of its tools.
pub(super) async fn test_and_save(
    name: &str,
    server: Server,
    tools: ReviewedToolsHandling,
    settings: &Settings,
) -> Result<(), Error> {
    let servers = [(name.to_owned(), server)].into();
    let trial = Trial::new(&servers, tools, settings)?;
    let listing = trial.list_tools(
        name,
        (Entry::expand_references(&client::server_variables(name)), None),
        SERVER_LIST_TOOLS_TIMEOUT,
        settings,
    );
    match while_waiting("starting the server", listing).await {
        Ok(_) => trial.commit(&[name.to_owned()].into(), settings),
        Err(failure) => {
            if !failure.stderr_text.is_empty() {
                say(&failure.stderr_text);
            }
            Err(local(format!("{name} did not list its tools: {}", failure.reason)))
        }
    }
}

/// The failure reason for a test start of an MCP server that the user interrupted with Ctrl-C.
const INTERRUPTED: &str = "interrupted";

/// The names of a server's tools.
pub(super) type Tools = BTreeSet<String>;

/// A server's failure to list its tools: the reason, and the server's standard error.
pub(super) struct TrialFailure {
    reason: String,
    stderr_text: String,
}

impl TrialFailure {
    /// Returns whether the user interrupted the test start of the MCP server. Such a failure does not mean that the
    /// server is broken.
    pub(super) fn is_interrupted(&self) -> bool {
        self.reason == INTERRUPTED
    }

    /// Returns one line that says why the test start of the MCP server failed. It includes the last line of the
    /// server's standard error.
    pub(super) fn summary(&self) -> String {
        match self.stderr_text.lines().next_back() {
            Some(last) => format!("{}, with: {last}", self.reason),
            None => self.reason.clone(),
        }
    }
}

/// Starts an MCP server directly, as an MCP client would without `symbolon`, and returns the tools that it lists.
pub(super) async fn list_tools_directly(entry: &Entry, time_limit: Duration) -> Result<Tools, TrialFailure> {
    let mut words = entry.command.iter();
    let mut command = Command::new(words.next().map_or("", String::as_str));
    command.args(words).envs(Entry::expand_references(&entry.variables));
    command.current_dir(entry.working_directory.as_deref().unwrap_or("."));
    start_and_list_tools(command, time_limit).await
}

async fn start_and_list_tools(mut command: Command, time_limit: Duration) -> Result<Tools, TrialFailure> {
    let start_failure = |error: std::io::Error| TrialFailure {
        reason: format!("it failed to start: {error}"),
        stderr_text: String::new(),
    };
    command
        .kill_on_drop(true)
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .stderr(Stdio::piped());
    let mut child = command.spawn().map_err(start_failure)?;
    let streams = (child.stdin.take(), child.stdout.take(), child.stderr.take());
    let (Some(input), Some(output), Some(mut errors)) = streams else {
        return Err(start_failure(std::io::Error::other(
            "its stdin or stdout is unavailable",
        )));
    };
    let stderr_text = tokio::spawn(async move {
        let mut stderr_text = Vec::new();
        errors.read_to_end(&mut stderr_text).await.map(|_| stderr_text)
    });
    let client = Client {
        input,
        output: BufReader::new(output).lines(),
        request_count: 0,
    };
    let result = tokio::select! {
        result = client.list() => result,
        () = tokio::time::sleep(time_limit) => Err(format!("no response within {} s", time_limit.as_secs())),
        // The caller has something to undo.
        _ = tokio::signal::ctrl_c() => Err(INTERRUPTED.to_owned()),
    };
    let descendants = child.id().map(|id| Descendants::of(id.cast_signed()));
    // The server's input is closed now, so it should exit.
    if timeout(SERVER_EXIT_TIMEOUT, child.wait()).await.is_err() {
        // `symbolon mcp serve` forwards the signal to the server.
        if let Some(id) = child.id().and_then(|id| i32::try_from(id).ok()) {
            let _ = kill(Pid::from_raw(id), Signal::SIGTERM);
        }
        if timeout(SERVER_EXIT_TIMEOUT, child.wait()).await.is_err() {
            child.kill().await.map_err(start_failure)?;
        }
    }
    // A trial leaves nothing behind.
    if let Some(descendants) = descendants {
        descendants.terminate(SERVER_EXIT_TIMEOUT).await;
    }
    let reason = match result {
        Ok(tools) => return Ok(tools),
        Err(reason) => reason,
    };
    // Another process could still hold the stream.
    let stderr_text = match timeout(SERVER_EXIT_TIMEOUT, stderr_text).await {
        Ok(Ok(Ok(stderr_text))) => String::from_utf8_lossy(&stderr_text).trim_end().to_owned(),
        _ => String::new(),
    };
    Err(TrialFailure { reason, stderr_text })
}

struct Client {
    input: ChildStdin,
    output: Lines<BufReader<ChildStdout>>,
    /// The number of requests so far, which is also the id of the latest one.
    request_count: u64,
}

impl Client {
    async fn list(mut self) -> Result<Tools, String> {
        let mut tools = Tools::new();
        // Some servers have more tools for clients that can do more.
        let capabilities = json!({
            "roots": {"listChanged": true},
            "sampling": {"context": {}, "tools": {}},
            "elicitation": {"form": {}, "url": {}},
        });
        let client_info = json!({"name": "symbolon", "version": env!("CARGO_PKG_VERSION")});
        let hello =
            json!({"protocolVersion": VERSION_WITH_SESSIONS, "capabilities": capabilities, "clientInfo": client_info});
        let mut params = json!({});
        if self.request("initialize", &hello).await?.is_ok() {
            self.send(&json!({"jsonrpc": "2.0", "method": "notifications/initialized"}))
                .await?;
        } else {
            let meta_key = |name: &str| format!("io.modelcontextprotocol/{name}");
            params = json!({"_meta": {
                meta_key("protocolVersion"): VERSION_WITHOUT_SESSIONS,
                meta_key("clientInfo"): client_info,
                meta_key("clientCapabilities"): capabilities,
            }});
        }
        loop {
            let page = match self.request("tools/list", &params).await? {
                Ok(page) => page,
                Err(error) if error.get("code").and_then(Value::as_i64) == Some(NO_SUCH_METHOD) => return Ok(tools),
                Err(error) => return Err(error.to_string()),
            };
            let page_tools = page.get("tools").and_then(Value::as_array).into_iter().flatten();
            tools.extend(page_tools.filter_map(|tool| Some(tool.get("name")?.as_str()?.to_owned())));
            match (page.get("nextCursor"), params.as_object_mut()) {
                (Some(next), Some(params)) if !next.is_null() => params.insert("cursor".to_owned(), next.clone()),
                _ => return Ok(tools),
            };
        }
    }

    /// Sends a JSON-RPC request to the MCP server, and returns its result or the server's error.
    async fn request(&mut self, method: &str, params: &Value) -> Result<Result<Value, Value>, String> {
        self.request_count += 1;
        self.send(&json!({"jsonrpc": "2.0", "id": self.request_count, "method": method, "params": params}))
            .await?;
        loop {
            let line = self.output.next_line().await.map_err(|error| error.to_string())?;
            let line = line.ok_or("it exited before it responded")?;
            let Ok(Value::Object(mut message)) = serde_json::from_str(&line) else {
                continue;
            };
            if message.contains_key("method") {
                if let Some(id) = message.get("id") {
                    let error = json!({"code": NO_SUCH_METHOD, "message": "this client only lists tools"});
                    self.send(&json!({"jsonrpc": "2.0", "id": id, "error": error})).await?;
                }
            } else if message.get("id") == Some(&self.request_count.into()) {
                return Ok(message
                    .remove("result")
                    .ok_or_else(|| message.remove("error").unwrap_or_default()));
            }
        }
    }

    async fn send(&mut self, message: &Value) -> Result<(), String> {
        let result = self.input.write_all(format!("{message}\n").as_bytes()).await;
        // If the server has exited, its output closes too, and the reader reports that.
        match result {
            Err(error) if error.kind() != std::io::ErrorKind::BrokenPipe => Err(error.to_string()),
            _ => Ok(()),
        }
    }
}
