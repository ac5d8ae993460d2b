//! Rotation by a user-supplied program, for services that this build does not support.
//!
//! No database server provides a lock here. So each process claims the record before it calls the program, and waits
//! for as long as another process could still be working. The program's result is stored in the record before it is
//! published.

use std::io;
use std::os::unix::fs::{MetadataExt, PermissionsExt};
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::time::Duration;

use rustix::process::{Pid, Signal, geteuid, kill_process_group};
use symbolon_crypto::secret::SecretBytes;
use tokio::io::AsyncWriteExt;
use tokio::process::Command;
use tokio::time::{Instant, sleep, timeout};
use zeroize::Zeroizing;

use crate::AccountError;
use crate::password::Password;
use crate::records::{
    OperationError, ProgramCall, Records, Rotation, RotationMethod, contention_error, read_rotation, read_secret,
    rotation_path, value_as_text, write,
};
use crate::rotation::{Outcome, RotationRequest, Step};

const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// The maximum size, in bytes, of the new secret value that a user-supplied rotation program may print.
const VALUE_BYTES_MAX: usize = 64 * 1024;

/// The location and time limit of this machine's rotation programs: user-supplied executables that change a secret at
/// its service. A rotation's settings refer to a program by name, and so can choose only among these.
#[derive(Debug)]
pub struct Programs {
    /// The directories to search for a user-supplied rotation program. The first that contains the program is used.
    pub directories: Vec<PathBuf>,
    /// How long one call of a rotation program may run.
    pub timeout: Duration,
}

impl Default for Programs {
    fn default() -> Self {
        Self {
            directories: Vec::new(),
            timeout: Duration::from_secs(60),
        }
    }
}

impl Programs {
    /// Returns the path of the rotation program with this name.
    ///
    /// # Errors
    /// Fails if the program is missing, or others could modify it.
    pub fn find(&self, name: &str) -> Result<PathBuf, AccountError> {
        let searched_paths = || {
            let paths = self
                .directories
                .iter()
                .map(|directory| directory.join(name).display().to_string());
            paths.collect::<Vec<_>>().join(" or ")
        };
        let is_valid_name = !name.is_empty() && !name.starts_with('.') && !name.contains('/');
        let candidates = self.directories.iter().map(|directory| directory.join(name));
        let candidates = candidates.filter_map(|path| Some((std::fs::metadata(&path).ok()?, path)));
        let Some((file, path)) = candidates.into_iter().find(|(file, _)| is_valid_name && file.is_file()) else {
            let message = format!("the machine that rotates it has no rotation program {name}");
            return Err(AccountError::new(
                message,
                format!("install it in: {}", searched_paths()),
            ));
        };
        let display_path = path.display();
        if file.permissions().mode() & 0o111 == 0 {
            return Err(AccountError::new(
                format!("{display_path} cannot be run"),
                format!("chmod +x {display_path}"),
            ));
        }
        if file.permissions().mode() & 0o022 != 0 || ![0, geteuid().as_raw()].contains(&file.uid()) {
            let message = format!("other users can modify {display_path}, which receives passwords");
            return Err(AccountError::new(
                message,
                format!("chmod go-w {display_path}, and make sure that you or root own it"),
            ));
        }
        Ok(path)
    }
}

/// Rotates the secret at `path` by calling the user-supplied rotation program `name`. If the current value has leaked,
/// the program is called twice, because one call may leave the previous value valid.
pub(crate) async fn rotate<R: Records>(
    records: &R,
    path: &str,
    (name, programs): (&str, &Programs),
    request: RotationRequest,
    on_step: &(impl Fn(Step) + Sync),
) -> Result<Outcome, OperationError<R::Error>> {
    let program = programs.find(name)?;
    let id = rand::random();
    if let Some(due_ms) = claim(records, path, (request, id), programs.timeout * 3, on_step).await? {
        return Ok(Outcome::NotDue(due_ms));
    }
    let result = run_until_published(records, path, (&program, programs.timeout), (id, request), on_step).await;
    if result.is_err() {
        // Release the claim, so that nobody waits for this process. If that fails too, the first error says more.
        let _ = update(records, path, id, |rotation| {
            if let Some(call) = &mut rotation.call {
                call.claim = None;
            }
        })
        .await;
    }
    result.map(|()| Outcome::Replaced)
}

/// Reserves the rotation of the secret at `path` for the process `id`, by writing a claim to the rotation's stored
/// state. If another process holds a claim, this function first waits for it. Such a claim expires after `claim_ttl`.
///
/// If no rotation is due, claims nothing and returns the time at which the next one is due.
async fn claim<R: Records>(
    records: &R,
    path: &str,
    (request, id): (RotationRequest, u64),
    claim_ttl: Duration,
    on_step: &(impl Fn(Step) + Sync),
) -> Result<Option<u64>, OperationError<R::Error>> {
    let (mut seen_version, initial_rotation) = read_rotation(records, path).await?;
    let mut deadline = Instant::now() + claim_ttl;
    let mut has_reported = false;
    loop {
        let (version, mut rotation) = read_rotation(records, path).await?;
        if version != seen_version {
            (seen_version, deadline) = (version, Instant::now() + claim_ttl);
        }
        if rotation.call.as_ref().is_some_and(|call| call.claim.is_some()) && Instant::now() < deadline {
            if !std::mem::replace(&mut has_reported, true) {
                on_step(Step::Waiting);
            }
            sleep(POLL_INTERVAL).await;
            continue;
        }
        let is_forced = request.leaked || request.force && rotation.since_ms == initial_rotation.since_ms;
        if rotation.call.is_none() && !is_forced && request.now_ms < rotation.due_ms() {
            // Check the secret now, so that a problem shows before the rotation is due.
            value_as_text(&read_secret(records, path).await?)?;
            return Ok(Some(rotation.due_ms()));
        }
        let is_stale = rotation.since_ms < request.restored_ms;
        let predates_restore = |call: &ProgramCall| call.tried_ms < Some(request.restored_ms);
        let may_be_restored = is_stale && rotation.call.as_ref().is_some_and(predates_restore);
        let mut call = match rotation.call.take() {
            Some(call) if may_be_restored => ProgramCall {
                restored_value: Some(call.value),
                earlier_restored_values: call
                    .restored_value
                    .into_iter()
                    .chain(call.earlier_restored_values)
                    .collect(),
                ..ProgramCall::new()
            },
            Some(call) => ProgramCall { is_again: true, ..call },
            None => ProgramCall::new(),
        };
        if request.leaked || may_be_restored {
            // A value that is already published has leaked too.
            if call.is_taken && read_secret(records, path).await?.value.expose() == call.value.expose().as_bytes() {
                call = ProgramCall::new();
            }
            call.leaked = true;
        }
        call.claim = Some(id);
        call.tried_ms = call.tried_ms.max(is_stale.then_some(request.now_ms));
        rotation.call = Some(call);
        if write(records, &rotation_path(path), &rotation, Some(version)).await? {
            return Ok(None);
        }
    }
}

/// Calls the user-supplied rotation program, and writes the new value to the secret at `path`. Each step starts from
/// the rotation's stored state, so this also finishes what a killed process began.
async fn run_until_published<R: Records>(
    records: &R,
    path: &str,
    program: (&Path, Duration),
    (id, request): (u64, RotationRequest),
    on_step: &(impl Fn(Step) + Sync),
) -> Result<(), OperationError<R::Error>> {
    loop {
        let (_, rotation) = read_rotation(records, path).await?;
        let prints_value = matches!(rotation.by, RotationMethod::Program { prints_value: true, .. });
        let call = rotation
            .call
            .filter(|call| call.claim == Some(id))
            .ok_or_else(|| contention_error(path))?;
        let stored = read_secret(records, path).await?;
        if !call.is_taken {
            on_step(Step::Recorded);
            let mut new_value = run(program, path, (&call.value, prints_value), value_as_text(&stored)?).await;
            for restored in call.restored_value.iter().chain(&call.earlier_restored_values) {
                if new_value.is_ok() {
                    break;
                }
                // This renews the claim, which lasts for only two calls.
                update(records, path, id, |_| {}).await?;
                new_value = run(program, path, (&call.value, prints_value), restored.expose()).await;
            }
            let new_value = match new_value {
                // An earlier call may have set the new value, so that the service no longer accepts the current one.
                Err(_) if call.is_again && !prints_value => {
                    run(program, path, (&call.value, false), call.value.expose()).await?
                }
                new_value => new_value?,
            };
            let value = new_value.as_ref().unwrap_or(&call.value);
            let record_value = |rotation: &mut Rotation| {
                if let Some(call) = &mut rotation.call {
                    (call.value, call.is_taken) = (Password::new(value.expose()), true);
                }
            };
            // Nobody else may know this value, so a brief outage of the cluster must not lose it.
            let deadline = Instant::now() + program.1 / 2;
            while let Err(error) = update(records, path, id, record_value).await {
                if !matches!(error, OperationError::Records(_)) || Instant::now() >= deadline {
                    return Err(error);
                }
                sleep(POLL_INTERVAL).await;
            }
            on_step(Step::Changed);
            continue;
        }
        let value = SecretBytes::copy_from(call.value.expose().as_bytes());
        if value.expose() != stored.value.expose() {
            let written = records
                .write(path, &value, &stored.content_type, Some(stored.version))
                .await;
            if !written.map_err(OperationError::Records)? {
                continue;
            }
        }
        on_step(Step::Published);
        update(records, path, id, |rotation| {
            rotation.call = call.leaked.then(|| ProgramCall {
                claim: Some(id),
                ..ProgramCall::new()
            });
            rotation.since_ms = request.now_ms;
        })
        .await?;
        if !call.leaked {
            return Ok(());
        }
    }
}

/// Applies `modify` to the stored rotation state of the secret at `path`. Fails if that rotation is no longer reserved
/// for the process `id`.
async fn update<R: Records>(
    records: &R,
    path: &str,
    id: u64,
    modify: impl Fn(&mut Rotation),
) -> Result<(), OperationError<R::Error>> {
    loop {
        let (version, mut rotation) = read_rotation(records, path).await?;
        if rotation.call.as_ref().and_then(|call| call.claim) != Some(id) {
            return Err(contention_error(path).into());
        }
        modify(&mut rotation);
        if write(records, &rotation_path(path), &rotation, Some(version)).await? {
            return Ok(());
        }
    }
}

/// Runs a user-supplied rotation program once, with `proposed_value` on its standard input. If `prints_value` is set,
/// the program generates the new value itself, and that value is returned. All its other output goes to the user.
async fn run(
    (program, time_limit): (&Path, Duration),
    path: &str,
    (proposed_value, prints_value): (&Password, bool),
    current: &str,
) -> Result<Option<Password>, AccountError> {
    let display_path = program.display();
    let io_error = |error: io::Error| {
        AccountError::new(
            format!("{display_path}: {error}"),
            "a script must start with a shebang line, such as #!/bin/sh",
        )
    };
    let mut command = Command::new(program);
    command.env("SYMBOLON_VALUE", current).env("SYMBOLON_SECRET", path);
    command
        .stdin(Stdio::piped())
        .stdout(if prints_value {
            Stdio::piped()
        } else {
            Stdio::from(io::stderr())
        })
        .process_group(0)
        .kill_on_drop(true);
    let mut child = command.spawn().map_err(io_error)?;
    let group = child.id().and_then(|id| Pid::from_raw(id.cast_signed()));
    let mut input = child.stdin.take();
    let running = async {
        if let Some(input) = &mut input {
            let line = Zeroizing::new(format!("{}\n", proposed_value.expose()));
            match input.write_all(line.as_bytes()).await {
                // The program does not have to read its input.
                Err(error) if error.kind() != io::ErrorKind::BrokenPipe => return Err(error),
                _ => {}
            }
        }
        drop(input);
        child.wait_with_output().await
    };
    let result = timeout(time_limit, running).await;
    // None of the program's processes may change anything later.
    if let Some(group) = group {
        let _ = kill_process_group(group, Signal::KILL);
    }
    let Ok(output) = result else {
        let message = format!("{display_path} timed out after {} s", time_limit.as_secs());
        return Err(AccountError::new(
            message,
            "make it finish sooner; it will be called again with the same new value",
        ));
    };
    let output = output.map_err(io_error)?;
    let stdout = Zeroizing::new(output.stdout);
    if !output.status.success() {
        let message = format!("{display_path} failed ({})", output.status);
        return Err(AccountError::new(
            message,
            "see its own message; it will be called again with the same new value",
        ));
    }
    let stdout = std::str::from_utf8(&stdout)
        .ok()
        .filter(|text| text.len() <= VALUE_BYTES_MAX);
    let stdout = stdout.ok_or_else(|| {
        AccountError::new(
            format!("{display_path} printed no text, or more than 64 KiB"),
            "print only the new value",
        )
    })?;
    // Some programs need the final newline of a multi-line key. Whitespace around a short key belongs to the program's
    // output.
    let new_value = match stdout.trim() {
        text if !text.contains('\n') && current.trim() == current => text,
        text if text.starts_with("-----BEGIN ") => stdout.trim_start(),
        _ => stdout.trim_end_matches(['\r', '\n']),
    };
    if prints_value && let Some(problem) = diagnose_bad_output(new_value, current) {
        return Err(AccountError::new(
            format!("{display_path} printed {problem}, instead of a new value"),
            format!(
                "make it exit with 1 when something fails, and write messages to its standard error; or, if that is a value: symbolon put {path} -"
            ),
        ));
    }
    match new_value.is_empty() {
        true => Ok(None),
        false => Ok(Some(Password::new(new_value))),
    }
}

/// The reason phrases of common HTTP errors.
const HTTP_ERROR_PHRASES: [&str; 8] = [
    "unauthorized",
    "forbidden",
    "not found",
    "bad request",
    "too many requests",
    "internal server error",
    "bad gateway",
    "service unavailable",
];
/// The field names that a JSON error response typically has. They show that a user-supplied rotation program printed an
/// error instead of a new secret value.
const ERROR_RESPONSE_KEYS: [&str; 14] = [
    "error",
    "errors",
    "message",
    "messages",
    "detail",
    "details",
    "title",
    "type",
    "status",
    "code",
    "reason",
    "success",
    "request_id",
    "documentation_url",
];

/// Returns whether a JSON value is empty, as in `"errors": []`.
fn is_empty(value: &serde_json::Value) -> bool {
    match value {
        serde_json::Value::Array(items) => items.is_empty(),
        serde_json::Value::Object(members) => members.is_empty(),
        serde_json::Value::String(text) => text.is_empty(),
        other => other.is_null() || *other == false,
    }
}

/// Checks that the output of a rotation program has the same form as the secret's current value. Returns a description
/// of the problem if it is not a plausible value, such as an error response or a value mixed with messages.
fn diagnose_bad_output(new_value: &str, current: &str) -> Option<&'static str> {
    const PLACEHOLDER_WORDS: [&str; 8] = ["null", "undefined", "none", "nil", "nan", "true", "false", "error"];
    let json = |text: &str| serde_json::from_str::<serde_json::Value>(text.trim_start_matches('\u{feff}')).ok();
    let has_pem = |text: &str| text.contains("-----BEGIN ");
    let text = new_value.trim();
    if text.is_empty() {
        return Some("nothing");
    }
    if PLACEHOLDER_WORDS.contains(&text.trim_matches(['"', '\'']).to_lowercase().as_str()) {
        return Some("a null-like value");
    }
    if HTTP_ERROR_PHRASES.contains(&text.to_lowercase().as_str()) {
        return Some("an error response");
    }
    if let Some(new_value) = json(text).filter(|new_value| new_value.is_object() || new_value.is_array()) {
        let has_content = |name: &str| new_value.get(name).is_some_and(|member| !is_empty(member));
        let mut names = new_value.as_object().into_iter().flat_map(|new_value| new_value.keys());
        let is_error_response =
            new_value.is_object() && names.all(|name| ERROR_RESPONSE_KEYS.contains(&name.to_lowercase().as_str()));
        return (has_content("error") || has_content("errors") || is_error_response).then_some("an error response");
    }
    if text.starts_with("-----BEGIN ") {
        let last = text.lines().next_back().unwrap_or_default();
        return (!last.starts_with("-----END ")).then_some("a truncated key, or a key followed by text");
    }
    // A new value must have the same form as the previous one.
    let has_other_form = json(current).is_some_and(|current| current.is_object())
        || has_pem(text) && !has_pem(current)
        || current.trim_start().starts_with("-----BEGIN ")
        || text.contains(char::is_whitespace) && !current.trim().contains(char::is_whitespace);
    has_other_form.then_some("extra text or a different kind of value")
}

#[cfg(test)]
mod tests {
    use super::diagnose_bad_output;

    #[test]
    fn what_a_failed_program_prints_is_no_value() {
        let pem = "-----BEGIN PRIVATE KEY-----\nMIIB\n-----END PRIVATE KEY-----";
        for (new_value, current) in [
            ("null", "SG.1"),
            ("\"null\"", "SG.1"),
            ("None", "SG.1"),
            (" \n", "SG.1"),
            ("WARNING: this command is deprecated\nSG.2", "SG.1"),
            ("Error: quota exceeded", "SG.1"),
            (r#"{"error": {"code": 429}}"#, "SG.1"),
            (r#"{"message": "Too many requests"}"#, "SG.1"),
            (r#"{"detail": "Not authenticated", "status": 401}"#, "SG.1"),
            ("Unauthorized", "SG.1"),
            ("-----BEGIN PRIVATE KEY-----\nMII", pem),
            (&format!("{pem}\ndone"), pem),
            ("warning: no TTY\n{\"key\": 1}", r#"{"key": 0}"#),
            (&format!("writing RSA key\n{pem}"), pem),
        ] {
            assert!(diagnose_bad_output(new_value, current).is_some(), "{new_value}");
        }
        for (new_value, current) in [
            ("SG.2", "SG.1"),
            (pem, "to be replaced"),
            (r#"{"key": "SG.2", "error": null}"#, "SG.1"),
            (
                r#"{"result": {"value": "SG.2"}, "success": true, "errors": []}"#,
                r#"{"result": 1}"#,
            ),
            ("host=db user=shop password=2", "host=db user=shop password=1"),
            ("KEY=2\nID=1", "KEY=1\nID=1"),
            ("correct horse 2", "correct horse 1"),
        ] {
            assert_eq!(diagnose_bad_output(new_value, current), None, "{new_value}");
        }
    }
}
