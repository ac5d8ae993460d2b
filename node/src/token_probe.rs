//! Probes the HSM token. If two probes in a row fail, the node seals itself. Once the same token responds again, the
//! node restarts.

use crate::cli::EXIT_DO_NOT_RESTART;
use crate::config::Config;
use crate::token::Token;
use std::os::unix::process::CommandExt;
use std::path::PathBuf;
use std::process::{Command, Stdio};
use std::sync::Arc;
use std::time::{Duration, Instant};
use symbolon_crypto::enc::sha256;
use symbolon_hsm::probe;
use symbolon_node_core::Member;
use symbolon_wire::roster::Roster;

/// The default time for which an HSM token may be unresponsive before the node seals itself, in milliseconds.
pub(crate) const DEFAULT_TOKEN_TIMEOUT_MS: u64 = 1_200;
/// The pause between two health checks of the HSM token while it is healthy.
const PROBE_INTERVAL: Duration = Duration::from_millis(700);
/// The pause before a failed health check of the HSM token is repeated.
const RETRY_DELAY: Duration = Duration::from_millis(200);

/// How often a node that is sealed because its HSM token failed checks whether the token responds again.
const RECOVERY_INTERVAL: Duration = Duration::from_secs(2);
/// The timeout of the child process with which a sealed node checks whether its HSM token works again.
const CHECK_PROCESS_TIMEOUT: Duration = Duration::from_secs(20);
/// The number of consecutive successful health checks after which a failed HSM token counts as working again.
const RECOVERY_PROBES: usize = 3;

/// The number of bytes that the node hashes during each health check of the HSM token, to measure CPU load. Hashing
/// them takes about a millisecond, as long as the token needs to respond.
const LOAD_TEST_BYTES: usize = 256 * 1024;
/// The time limit for a test hash that the node computes to measure CPU load. If the hash takes longer, the CPUs count
/// as overloaded. A late response from the HSM token then says nothing about its health.
const LOAD_TEST_LIMIT: Duration = Duration::from_millis(100);
/// The time without a response after which the HSM token counts as failed, even if the machine's CPUs are overloaded.
const CPU_STARVATION_TIMEOUT: Duration = Duration::from_secs(10);

/// The result of one health check of the HSM token.
#[derive(Debug, PartialEq, Eq)]
enum ProbeResult {
    Good,
    Failed(String),
    /// The HSM token did not respond in time, but the CPUs are so busy that the token may not be the cause.
    Starved,
}

/// Checks the HSM token repeatedly until it fails twice in a row, and then seals the node, which drops its fragment
/// keys and leaves consensus. Returns once the token responds again.
pub(crate) async fn watch(member: Arc<Member>, token: Arc<Token>, token_timeout: Duration) {
    let timeout = probe_timeout(token_timeout);
    let Some(identity) = member
        .roster
        .node(member.node)
        .map(|node| node.identity.spki().to_vec())
    else {
        return std::future::pending().await;
    };
    let mut last_failure: Option<String> = None;
    let mut starved_since: Option<Instant> = None;
    loop {
        let is_retry = last_failure.is_some() || starved_since.is_some();
        tokio::time::sleep(if is_retry { RETRY_DELAY } else { PROBE_INTERVAL }).await;
        let probe_outcome = match probe_outcome(&token, &identity, timeout).await {
            ProbeResult::Starved
                if starved_since.get_or_insert_with(Instant::now).elapsed() < CPU_STARVATION_TIMEOUT =>
            {
                continue;
            }
            ProbeResult::Starved => ProbeResult::Failed(timeout_message(CPU_STARVATION_TIMEOUT)),
            probe_outcome => {
                starved_since = None;
                probe_outcome
            }
        };
        match (probe_outcome, last_failure.take()) {
            (ProbeResult::Failed(why), None) => {
                tracing::warn!(why, "the token did not answer a probe");
                last_failure = Some(why);
            }
            (ProbeResult::Failed(why), Some(_)) => {
                tracing::error!(why, "the token is gone; this node seals itself");
                member.seal(why).await;
                return wait_for_recovery().await;
            }
            (_, None) => {}
            (_, Some(_)) => tracing::warn!("the token answers again"),
        }
    }
}

/// Returns the timeout of one health check (probe) of the HSM token. Two checks and the pause between them must fit in
/// `token_timeout`.
fn probe_timeout(token_timeout: Duration) -> Duration {
    token_timeout.saturating_sub(RETRY_DELAY) / 2
}

/// Checks that the node's HSM token has recovered from a failure. Several test operations in a row must succeed within
/// the timeout.
pub(crate) fn check_stable(config: &Config, roster: &Roster, token: &Token) -> Result<(), String> {
    let node = roster.node(config.node).ok_or("the roster does not have this node")?;
    for _ in 0..RECOVERY_PROBES {
        let mut nonce = [0; 32];
        getrandom::fill(&mut nonce).map_err(|reason| reason.to_string())?;
        let started = Instant::now();
        probe(token.root.as_ref(), &token.identity, node.identity.spki(), &nonce).map_err(|error| error.to_string())?;
        if started.elapsed() > probe_timeout(config.token.unresponsive_timeout()) {
            return Err(format!("it answers after {} ms", started.elapsed().as_millis()));
        }
        std::thread::sleep(RETRY_DELAY);
    }
    Ok(())
}

/// Runs one health check of the HSM token, and classifies the result. It also measures the CPU load, so that a busy
/// machine is not mistaken for a failed token.
async fn probe_outcome(token: &Arc<Token>, identity: &[u8], timeout: Duration) -> ProbeResult {
    let started = Instant::now();
    let hashing_time = tokio::task::spawn_blocking(move || {
        std::hint::black_box(sha256(&vec![0; LOAD_TEST_BYTES]));
        started.elapsed()
    });
    let answer = probe_once(token, identity, timeout).await;
    // If the hashing has not ended by now, it took as long as the probe.
    let hashing_time = match tokio::time::timeout(Duration::ZERO, hashing_time).await {
        Ok(Ok(elapsed)) => elapsed,
        _ => started.elapsed(),
    };
    classify(answer, hashing_time, timeout)
}

/// Classifies the result of one health check of the HSM token. `answer` is `None` if the token did not respond within
/// `timeout`. That is not counted as a failure if `hashing_time`, the duration of a CPU load test, shows that the
/// machine is overloaded.
fn classify(answer: Option<Result<(), String>>, hashing_time: Duration, timeout: Duration) -> ProbeResult {
    match answer {
        Some(Ok(())) => ProbeResult::Good,
        Some(Err(reason)) => ProbeResult::Failed(reason),
        None if hashing_time > LOAD_TEST_LIMIT => ProbeResult::Starved,
        None => ProbeResult::Failed(timeout_message(timeout)),
    }
}

fn timeout_message(timeout: Duration) -> String {
    format!("no answer in {} ms", timeout.as_millis())
}

/// Checks the health of the HSM token by having it sign a random nonce. Returns `None` if the token does not respond
/// within `timeout`.
async fn probe_once(token: &Arc<Token>, identity: &[u8], timeout: Duration) -> Option<Result<(), String>> {
    let mut nonce = [0; 32];
    if let Err(reason) = getrandom::fill(&mut nonce) {
        return Some(Err(reason.to_string()));
    }
    let token = Arc::clone(token);
    let identity = identity.to_vec();
    let probe_task =
        tokio::task::spawn_blocking(move || probe(token.root.as_ref(), &token.identity, &identity, &nonce));
    let join_result = tokio::time::timeout(timeout, probe_task).await.ok()?;
    Some(match join_result {
        Ok(probe_result) => probe_result.map_err(|error| error.to_string()),
        Err(_) => Err("the token's library failed".to_owned()),
    })
}

/// Waits until the HSM token responds again. Each check runs in a new process, because a PKCS#11 module that has lost
/// its token often finds it only after being reloaded.
async fn wait_for_recovery() {
    loop {
        tokio::time::sleep(RECOVERY_INTERVAL).await;
        let check = rerun_as("check-token").map(|mut command| {
            command
                .stdin(Stdio::null())
                .stdout(Stdio::null())
                .stderr(Stdio::piped());
            tokio::process::Command::from(command).kill_on_drop(true).output()
        });
        let check_result = match check {
            Ok(check) => tokio::time::timeout(CHECK_PROCESS_TIMEOUT, check)
                .await
                .unwrap_or_else(|_| Err(std::io::ErrorKind::TimedOut.into())),
            Err(reason) => Err(reason),
        };
        match check_result {
            Ok(output) if output.status.success() => return,
            Ok(output) if output.status.code() == Some(EXIT_DO_NOT_RESTART.into()) => {
                let stderr = String::from_utf8_lossy(&output.stderr);
                tracing::error!(
                    why = stderr.trim(),
                    "the token rejected the PIN: this node stays sealed"
                );
                return std::future::pending().await;
            }
            Ok(output) => {
                let stderr = String::from_utf8_lossy(&output.stderr);
                tracing::debug!(why = stderr.trim(), "the token is still unavailable");
            }
            Err(reason) => tracing::warn!(%reason, "failed to probe the token from a separate process"),
        }
    }
}

/// Returns the path of this program's executable.
pub(crate) fn this_program() -> std::io::Result<PathBuf> {
    let program = std::env::current_exe()?;
    // An upgrade may have replaced the file.
    Ok(if program.exists() {
        program
    } else {
        "/proc/self/exe".into()
    })
}

/// Returns a command that runs this program with its original arguments, but with another subcommand in place of `run`.
pub(crate) fn rerun_as(command: &str) -> std::io::Result<Command> {
    let mut arguments = std::env::args_os();
    let name = arguments.next().unwrap_or_default();
    let mut rerun = Command::new(this_program()?);
    rerun.arg0(name).arg(command).args(arguments.skip(1));
    Ok(rerun)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn on_a_busy_machine_errors_count_against_the_token_but_late_answers_do_not() {
        let quick = Duration::from_millis(5);
        let slow = Duration::from_millis(400);
        let classify = |answer, hashing_time| classify(answer, hashing_time, Duration::from_millis(500));
        assert_eq!(classify(Some(Ok(())), slow), ProbeResult::Good);
        assert_eq!(classify(None, slow), ProbeResult::Starved);
        assert_eq!(
            classify(None, quick),
            ProbeResult::Failed("no answer in 500 ms".to_owned())
        );
        for hashing_time in [quick, slow] {
            assert_eq!(
                classify(Some(Err("gone".to_owned())), hashing_time),
                ProbeResult::Failed("gone".to_owned())
            );
        }
    }
}
