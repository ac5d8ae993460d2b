//! The token probe: if two in a row fail, the node seals itself. Once the same token answers again, it starts anew.

use crate::cli::NO_OTHER_START;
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

/// How long a token may take to answer, unless the configuration says otherwise.
pub(crate) const PATIENCE_MS: u64 = 1_200;
/// Pause between two probes while all is well.
const EVERY: Duration = Duration::from_millis(700);
/// Pause before a probe is repeated.
const AGAIN: Duration = Duration::from_millis(200);

/// A sealed node looks for its token this often.
const LOOK_EVERY: Duration = Duration::from_secs(2);
/// Another process that asks the token may take this long.
const ASKED_WITHIN: Duration = Duration::from_secs(20);
/// Answers in a row that show that a token is back.
const STEADY: usize = 3;

/// Bytes that this node hashes during each probe, and times: about a millisecond, as long as the token takes.
const OWN_WORK: usize = 256 * 1024;
/// If the hashing took longer, the processors were busy, and a late answer says nothing about the token.
const OWN_PATIENCE: Duration = Duration::from_millis(100);
/// A token that has not answered for this long has failed, however busy the machine is.
const STARVED_MAX: Duration = Duration::from_secs(10);

/// The result of one probe.
#[derive(Debug, PartialEq, Eq)]
enum Look {
    Good,
    Failed(String),
    /// No answer in time, but the machine is too busy to expect one.
    Starved,
}

/// Probes until the token fails twice in a row, then seals the node: it drops its fragment keys and leaves consensus.
/// Returns once the token is back.
pub(crate) async fn watch(member: Arc<Member>, token: Arc<Token>, patience: Duration) {
    let patience = of_one_probe(patience);
    let Some(identity) = member
        .roster
        .node(member.node)
        .map(|node| node.identity.spki().to_vec())
    else {
        return std::future::pending().await;
    };
    let mut failed: Option<String> = None;
    let mut starved: Option<Instant> = None;
    loop {
        let again = failed.is_some() || starved.is_some();
        tokio::time::sleep(if again { AGAIN } else { EVERY }).await;
        let look = match look(&token, &identity, patience).await {
            Look::Starved if starved.get_or_insert_with(Instant::now).elapsed() < STARVED_MAX => continue,
            Look::Starved => Look::Failed(late(STARVED_MAX)),
            look => {
                starved = None;
                look
            }
        };
        match (look, failed.take()) {
            (Look::Failed(why), None) => {
                tracing::warn!(why, "the token did not answer a probe");
                failed = Some(why);
            }
            (Look::Failed(why), Some(_)) => {
                tracing::error!(why, "the token is gone; this node seals itself");
                member.seal(why).await;
                return comes_back().await;
            }
            (_, None) => {}
            (_, Some(_)) => tracing::warn!("the token answers again"),
        }
    }
}

fn of_one_probe(patience: Duration) -> Duration {
    patience.saturating_sub(AGAIN) / 2
}

/// Whether a token that was gone answers well enough for the node to stay up: several times in a row, and in time.
pub(crate) fn steady(config: &Config, roster: &Roster, token: &Token) -> Result<(), String> {
    let node = roster.node(config.node).ok_or("the roster does not have this node")?;
    for _ in 0..STEADY {
        let mut nonce = [0; 32];
        getrandom::fill(&mut nonce).map_err(|reason| reason.to_string())?;
        let begun = Instant::now();
        probe(token.root.as_ref(), &token.identity, node.identity.spki(), &nonce).map_err(|why| why.to_string())?;
        if begun.elapsed() > of_one_probe(config.token.patience()) {
            return Err(format!("it answers after {} ms", begun.elapsed().as_millis()));
        }
        std::thread::sleep(AGAIN);
    }
    Ok(())
}

async fn look(token: &Arc<Token>, identity: &[u8], patience: Duration) -> Look {
    let begun = Instant::now();
    let own = tokio::task::spawn_blocking(move || {
        std::hint::black_box(sha256(&vec![0; OWN_WORK]));
        begun.elapsed()
    });
    let answer = once(token, identity, patience).await;
    // If the hashing has not ended by now, it took as long as the probe.
    let own = match tokio::time::timeout(Duration::ZERO, own).await {
        Ok(Ok(took)) => took,
        _ => begun.elapsed(),
    };
    judge(answer, own, patience)
}

/// `answer` is `None` if the token did not answer in time.
fn judge(answer: Option<Result<(), String>>, own: Duration, patience: Duration) -> Look {
    match answer {
        Some(Ok(())) => Look::Good,
        Some(Err(why)) => Look::Failed(why),
        None if own > OWN_PATIENCE => Look::Starved,
        None => Look::Failed(late(patience)),
    }
}

fn late(patience: Duration) -> String {
    format!("no answer in {} ms", patience.as_millis())
}

async fn once(token: &Arc<Token>, identity: &[u8], patience: Duration) -> Option<Result<(), String>> {
    let mut nonce = [0; 32];
    if let Err(reason) = getrandom::fill(&mut nonce) {
        return Some(Err(reason.to_string()));
    }
    let (token, identity) = (Arc::clone(token), identity.to_vec());
    let probing = tokio::task::spawn_blocking(move || probe(token.root.as_ref(), &token.identity, &identity, &nonce));
    let answered = tokio::time::timeout(patience, probing).await.ok()?;
    Some(match answered {
        Ok(probed) => probed.map_err(|refused| refused.to_string()),
        Err(_) => Err("the token's library failed".to_owned()),
    })
}

/// Waits until the token answers again. Another process asks it each time: a PKCS#11 module that has lost its token often
/// finds it only when it is loaded anew.
async fn comes_back() {
    loop {
        tokio::time::sleep(LOOK_EVERY).await;
        let asked = again("check-token").map(|mut command| {
            command
                .stdin(Stdio::null())
                .stdout(Stdio::null())
                .stderr(Stdio::piped());
            tokio::process::Command::from(command).kill_on_drop(true).output()
        });
        let answered = match asked {
            Ok(asked) => tokio::time::timeout(ASKED_WITHIN, asked)
                .await
                .unwrap_or_else(|_| Err(std::io::ErrorKind::TimedOut.into())),
            Err(reason) => Err(reason),
        };
        match answered {
            Ok(done) if done.status.success() => return,
            Ok(done) if done.status.code() == Some(NO_OTHER_START.into()) => {
                let why = String::from_utf8_lossy(&done.stderr);
                tracing::error!(why = why.trim(), "the token refuses the PIN: this node stays sealed");
                return std::future::pending().await;
            }
            Ok(done) => {
                let why = String::from_utf8_lossy(&done.stderr);
                tracing::debug!(why = why.trim(), "the token is still gone");
            }
            Err(reason) => tracing::warn!(%reason, "another process cannot ask the token"),
        }
    }
}

/// The file of this program.
pub(crate) fn this_program() -> std::io::Result<PathBuf> {
    let program = std::env::current_exe()?;
    // An upgrade may have replaced the file.
    Ok(if program.exists() {
        program
    } else {
        "/proc/self/exe".into()
    })
}

/// This program with the arguments that it was started with, but another command in place of `run`.
pub(crate) fn again(command: &str) -> std::io::Result<Command> {
    let mut arguments = std::env::args_os();
    let name = arguments.next().unwrap_or_default();
    let mut again = Command::new(this_program()?);
    again.arg0(name).arg(command).args(arguments.skip(1));
    Ok(again)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn on_a_busy_machine_errors_count_against_the_token_but_late_answers_do_not() {
        let (quick, slow) = (Duration::from_millis(5), Duration::from_millis(400));
        let judge = |answer, own| judge(answer, own, Duration::from_millis(500));
        assert_eq!(judge(Some(Ok(())), slow), Look::Good);
        assert_eq!(judge(None, slow), Look::Starved);
        assert_eq!(judge(None, quick), Look::Failed("no answer in 500 ms".to_owned()));
        for own in [quick, slow] {
            assert_eq!(
                judge(Some(Err("gone".to_owned())), own),
                Look::Failed("gone".to_owned())
            );
        }
    }
}
