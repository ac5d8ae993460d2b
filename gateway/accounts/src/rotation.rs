//! Runs one rotation (a *turn*). If the process is killed after any step, the published credentials still work, and the
//! next call continues from there.

use std::time::Duration;

use symbolon_crypto::secret::SecretBytes;
use tokio::time::{sleep, timeout};

use crate::address::Address;
use crate::login::Login;
use crate::managed::ManagedServers;
use crate::password::Password;
use crate::program::{self, Programs};
use crate::records::{
    By, DATABASES, Database, Failed, Records, Rotation, SecretVersion, Turn, change, contention_error, database, find,
    rotation, rotation_path, secret, text, write,
};
use crate::server::{POLL_INTERVAL, Server, prove};
use crate::{AccountError, ErrorCategory};

/// How long an account counts as used after a program was seen using it, in milliseconds.
const RECENT_USE_MS: u64 = 86_400_000;
/// The interval between two attempts with credentials that the server has rejected, in milliseconds.
const REJECTED_LOGIN_RETRY_MS: u64 = 86_400_000;
/// How long the server named in a secret's value may take to answer. It need not be reachable from here.
const PROBE_TIMEOUT: Duration = Duration::from_secs(3);
/// How many times the sessions are checked before an account is considered unused.
const SESSION_CHECKS: usize = 15;
/// How many new passwords are tried if a server keeps rejecting them.
const PASSWORD_ATTEMPTS_MAX: usize = 3;

/// Returns how long a new password must stay valid: until the other account takes over, and while programs switch to
/// it.
fn password_lifetime(every_s: u64) -> Duration {
    Duration::from_secs(every_s.saturating_mul(2))
}

/// Returns how long before its expiry a password is rotated.
fn expiry_margin(every_s: u64) -> Duration {
    const WEEK_S: u64 = 7 * 86_400;
    Duration::from_secs(WEEK_S.min(every_s / 2))
}

/// The options for one run of a rotation.
#[derive(Debug, Clone, Copy)]
pub struct RotationRequest {
    /// Whether to rotate now, even if the rotation is not due.
    pub now: bool,
    /// Whether the active credentials have leaked, in which case they and their sessions are revoked immediately.
    pub leaked: bool,
    /// The current time, in milliseconds since 1970.
    pub now_ms: u64,
}

/// The step that a rotation has just completed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Step {
    /// The new password is stored in the record.
    Recorded,
    /// The database has the new password.
    Changed,
    /// A login with the new password has succeeded.
    Proved,
    /// The secret holds the new credentials, so programs get them.
    Published,
    /// The old credentials, which have leaked, no longer work.
    Ended,
    /// The rotation is waiting, because another process may be working on it.
    Waits,
}

impl Step {
    /// The steps of every rotation, in order.
    pub const ALL: [Self; 4] = [Self::Recorded, Self::Changed, Self::Proved, Self::Published];
}

/// The result of running a rotation.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Outcome {
    /// The rotation succeeded, and this account is now active.
    Turned(String),
    /// A program has changed the value.
    Replaced,
    /// No rotation is due before this time, in milliseconds since 1970.
    NotDue(u64),
    /// The rotation is paused.
    Paused,
    /// Programs still use the account whose password would change, and would be cut off.
    Waits {
        /// The account that is still in use.
        account: String,
        /// The programs that use it, with one line for each program and host.
        sessions: Vec<String>,
    },
}

/// Credentials that are already rotated: the path of their secret, their server, and the account that owns the tables.
pub type RotatingLogin = (String, Address, String);

/// Sets up rotation for the credentials at `path`, or changes its settings.
///
/// # Errors
/// Fails before changing anything if the value holds no credentials, or they do not work on this database.
pub async fn add<R: Records>(
    records: &R,
    path: &str,
    (name, every_s): (&str, u64),
    others: &[RotatingLogin],
    now_ms: u64,
) -> Result<Rotation, Failed<R::Error>> {
    let database: Database = database(records, name).await?;
    let (stored, login) = read_published(records, path, &database).await?;
    reject_second_rotation(records, path, text(&stored)?, &database).await?;
    let mut server = ManagedServers::log_in(name, &database).await?.server;
    // If the secret was rotated before, the twin may be active now, or somebody may have dropped it while it was
    // active.
    let known = find::<_, Rotation>(records, &rotation_path(path)).await?;
    let was_twin = known
        .is_some_and(|(_, known)| matches!(known.by, By::Database { accounts: [_, twin], .. } if twin == login.user));
    let owner = match login.user.strip_suffix("_2") {
        Some(owner) if was_twin || server.is_twin(&login.user, owner).await? => owner,
        _ => &login.user,
    };
    server.may_change(owner).await?;
    let proof = prove(&database.address, &login.user, &login.password).await;
    let proof = proof.map_err(|cause| cause.because(format!("this is the login at {path}")));
    let login_error = match proof {
        Err(cause) if was_twin && cause.is_login_failure() => Some(cause),
        proof => proof.map(|()| None)?,
    };
    if let Some((other, _, _)) = others.iter().find(|(other, address, account)| {
        other != path && address.is_same_server(&database.address) && account == owner
    }) {
        let message = format!("{other} holds the same login, and would not learn of the new password");
        let next = format!("let all programs read {other}, or give this one an account of its own");
        return Err(AccountError::new(message, next).into());
    }
    let twin = &format!("{owner}_2");
    let by = By::Database {
        name: name.to_owned(),
        accounts: [owner.to_owned(), twin.clone()],
    };
    // The managing account must also be known at the address that programs use. Otherwise that is another server.
    if let Some(program_address) = login.elsewhere(&database.address)
        && let Ok(Err(cause)) = timeout(
            PROBE_TIMEOUT,
            prove(&program_address, &database.user, &database.password),
        )
        .await
        && cause.fault == ErrorCategory::Login
    {
        let message = format!(
            "programs with the login at {path} go to {program_address}, which does not know the accounts of {}",
            database.address
        );
        let next =
            "name the database of that server; if it is a pooler, let it ask the server for passwords (auth_query)";
        return Err(AccountError::new(message, next).into());
    }
    // It must be possible to write the other login into the value.
    login.replaced(text(&stored)?, twin, &Password::random())?;
    server.lock(owner).await?;
    let twin_password = server.make_twin(owner, twin).await?;
    if let (None, Some(cause)) = (&twin_password, &login_error) {
        return Err(cause.clone().into());
    }
    server.align(owner, twin).await?;
    server.lives(twin, owner, password_lifetime(every_s)).await?;
    if let Some(password) = twin_password {
        prove(&database.address, twin, &password).await?;
        if login_error.is_some() {
            let turn = Turn {
                account: twin.clone(),
                password,
                leaked: false,
            };
            publish(records, path, &turn, (stored, &login), &database).await?;
        }
    }
    save_rotation(records, path, by, (every_s, now_ms)).await
}

/// Fails if other credentials in the value are already rotated, because each secret has only one rotation.
async fn reject_second_rotation<R: Records>(
    records: &R,
    path: &str,
    value: &str,
    on: &Database,
) -> Result<(), Failed<R::Error>> {
    let known = find::<_, Rotation>(records, &rotation_path(path)).await?;
    if let Some((
        _,
        Rotation {
            by: By::Database { name, accounts },
            ..
        },
    )) = known
        && let Some((_, other)) = find::<_, Database>(records, &format!("{DATABASES}/{name}")).await?
        && other.address.kind != on.address.kind
        && Login::find(value, other.address.kind).is_ok_and(|login| accounts.contains(&login.user))
    {
        let message = format!("another login at {path} rotates already, on {name}");
        return Err(AccountError::new(message, "keep each login in a secret of its own").into());
    }
    Ok(())
}

/// Sets up rotation of the secret at `path` by this program, or changes its interval. If `programs` is `None`, the
/// program runs on another machine.
///
/// # Errors
/// Fails if the program or the secret does not exist.
pub async fn add_program<R: Records>(
    records: &R,
    path: &str,
    (name, prints_value, programs): (&str, bool, Option<&Programs>),
    every_s: u64,
    now_ms: u64,
) -> Result<Rotation, Failed<R::Error>> {
    programs.map(|local| local.find(name)).transpose()?;
    let stored = secret(records, path).await?;
    if !prints_value && is_structured(text(&stored)?) {
        let message =
            format!("{path} holds more than a password, and one new random value would take the place of all of it");
        let next =
            "keep the password in a secret of its own; or let the program print the whole new value: --prints-value";
        return Err(AccountError::new(message, next).into());
    }
    let by = By::Program {
        name: name.to_owned(),
        prints_value,
    };
    save_rotation(records, path, by, (every_s, now_ms)).await
}

/// Returns whether a value is JSON, a URL, or lines of key-value pairs.
fn is_structured(value: &str) -> bool {
    let value = value.trim();
    value.starts_with('{')
        || value.contains("://")
        || value.contains('\n') && value.contains('=') && !value.starts_with("-----")
}

/// Writes the rotation record. An existing record with the same accounts or program keeps its state, and gets the new
/// interval.
async fn save_rotation<R: Records>(
    records: &R,
    path: &str,
    by: By,
    (every_s, now_ms): (u64, u64),
) -> Result<Rotation, Failed<R::Error>> {
    let known = find::<_, Rotation>(records, &rotation_path(path)).await?;
    let same = |known: &By| match (known, &by) {
        (By::Database { accounts: known, .. }, By::Database { accounts, .. }) => known == accounts,
        (known, by) => known == by,
    };
    if let Some((_, known)) = known
        .as_ref()
        .filter(|(_, known)| known.is_in_progress() && !same(&known.by))
    {
        let message = format!("a change of {path} by {} is under way", known.by);
        return Err(AccountError::new(message, format!("let it finish: symbolon rotation run {path}")).into());
    }
    if known.is_some_and(|(_, known)| same(&known.by)) {
        let set = |rotation: &mut Rotation| {
            rotation.every_s = every_s;
            rotation.by.clone_from(&by);
        };
        change(records, path, set).await?;
    } else {
        write(records, &rotation_path(path), &Rotation::new(by, every_s, now_ms), None).await?;
    }
    Ok(rotation(records, path).await?.1)
}

/// Rotates the secret at `path` if that is due, or finishes what an earlier call left undone.
///
/// # Errors
/// Fails if the records or the database cannot be used. The reason is saved in the rotation's record, for
/// `rotation list`.
pub async fn run<R: Records>(
    records: &R,
    programs: &Programs,
    path: &str,
    request: RotationRequest,
    on_step: &(impl Fn(Step) + Sync),
) -> Result<Outcome, Failed<R::Error>> {
    let (_, before) = rotation(records, path).await?;
    if before.paused && !request.now {
        return Ok(Outcome::Paused);
    }
    let result = match &before.by {
        By::Database { name, accounts } => {
            turn(records, path, request, (name, accounts, before.since_ms), on_step).await
        }
        By::Program { name, .. } => program::turn(records, path, (name, programs), request, on_step).await,
    };
    let is_due = before.is_in_progress() || request.now_ms >= before.due_ms();
    let held_up = match &result {
        Ok(Outcome::Waits { account, sessions }) => Some(format!("{account} is still used by {}", sessions.join(", "))),
        Ok(_) => None,
        // The server may be back long before the rotation is due.
        Err(Failed::Trouble(cause)) if cause.fault == ErrorCategory::Unreachable && !is_due => None,
        Err(Failed::Trouble(cause)) => Some(cause.brief()),
        Err(Failed::Records(error)) => Some(R::brief(error)),
    };
    if held_up != before.held_up {
        let saved = change(records, path, |rotation| rotation.held_up.clone_from(&held_up)).await;
        // Of two errors, the first says more.
        if result.is_ok() {
            saved?;
        }
    }
    result
}

async fn turn<R: Records>(
    records: &R,
    path: &str,
    request: RotationRequest,
    (name, accounts, since_ms): (&str, &[String; 2], u64),
    on_step: &(impl Fn(Step) + Sync),
) -> Result<Outcome, Failed<R::Error>> {
    let [owner, twin] = accounts;
    let database = database(records, name).await?;
    let mut managed = ManagedServers::log_in(name, &database).await?;
    managed.server.lock(owner).await?;
    // Another process may have rotated the secret while we waited for the lock. A second rotation is then unnecessary,
    // except after a leak, because the account that is idle now may be the one that leaked.
    let (version, mut rotation) = rotation(records, path).await?;
    let now = request.leaked || request.now && rotation.since_ms == since_ms;
    let (stored, login) = read_published(records, path, &database).await?;
    let idle_account = match &login.user {
        user if user == owner => twin.clone(),
        user if user == twin => owner.clone(),
        user => {
            let message = format!("{path} holds the login of {user}, which is neither {owner} nor {twin}");
            let next = format!("symbolon rotation add {path} --database {name} --every …");
            return Err(AccountError::new(message, next).into());
        }
    };
    managed.server.align(owner, twin).await?;
    let is_published = |turn: &Turn| turn.account == login.user && turn.password.expose() == login.password.expose();
    // A rotation that began before the leak, or is already published, does not revoke the leaked credentials.
    rotation.turn = rotation
        .turn
        .filter(|turn| !request.leaked || turn.leaked && !is_published(turn));
    if rotation.turn.is_none() {
        let is_due = now || request.now_ms >= rotation.due_ms();
        let is_due = is_due
            || managed
                .server
                .ends_within(&login.user, expiry_margin(rotation.every_s))
                .await?;
        let next = format!("symbolon rotation run {path}");
        let tried_ms = rotation.refused.filter(|(version, _)| *version == stored.version);
        if !is_due
            && tried_ms.is_some_and(|(_, tried_ms)| request.now_ms < tried_ms.saturating_add(REJECTED_LOGIN_RETRY_MS))
            && let Some(previous_error) = &rotation.held_up
        {
            return Err(AccountError::new(previous_error, next).into());
        }
        // Somebody may have changed the password by hand.
        let proof = prove(&database.address, &login.user, &login.password).await;
        let refused = match proof {
            Err(cause) if cause.is_login_failure() => Some(cause),
            proof => proof.map(|()| None)?,
        };
        if !is_due {
            if let Some(cause) = refused {
                if cause.fault == ErrorCategory::Login {
                    change(records, path, |rotation| {
                        rotation.refused = Some((stored.version, request.now_ms))
                    })
                    .await?;
                }
                let login_error = AccountError::new(format!("the login at {path} does not work"), next);
                return Err(login_error.because(cause.brief()).into());
            }
            let seen = managed.sessions(&idle_account).await?.into_iter().next();
            if let Some(program) =
                seen.filter(|_| !rotation.was_used_since(request.now_ms.saturating_sub(RECENT_USE_MS / 4)))
            {
                let seen = |rotation: &mut Rotation| rotation.seen = Some((request.now_ms, program.clone()));
                change(records, path, seen).await?;
            }
            return Ok(Outcome::NotDue(rotation.due_ms()));
        }
        // After a leak, the rotation does not wait for open sessions.
        let mut sessions = match request.leaked {
            true => Vec::new(),
            false => managed.sessions(&idle_account).await?,
        };
        if !now {
            sessions = recent_sessions(&mut managed, &idle_account, (sessions, &rotation), request.now_ms).await?;
        }
        let is_free = sessions.is_empty();
        if !is_free && refused.is_none() {
            if now {
                change(records, path, |rotation| rotation.asked = true).await?;
            }
            return Ok(Outcome::Waits {
                account: idle_account,
                sessions,
            });
        }
        if request.leaked {
            managed.shut_out(&idle_account).await?;
        }
        rotation.turn = Some(Turn {
            // If programs use the idle account, the published account, which no longer works, is repaired instead.
            account: if is_free { idle_account } else { login.user.clone() },
            password: Password::random(),
            leaked: request.leaked,
        });
        if !write(records, &rotation_path(path), &rotation, Some(version)).await? {
            return Err(contention_error(path).into());
        }
        on_step(Step::Recorded);
    }
    let Some(turn) = &mut rotation.turn else {
        return Err(contention_error(path).into());
    };
    if !is_published(turn) {
        let server = &mut *managed.server;
        set_acceptable_password(records, path, server, turn).await?;
        let other = if turn.account == *owner { twin } else { owner };
        server
            .lives(&turn.account, other, password_lifetime(rotation.every_s))
            .await?;
        on_step(Step::Changed);
        prove(&database.address, &turn.account, &turn.password).await?;
        managed.prove(&turn.account, &turn.password).await?;
        on_step(Step::Proved);
        publish(records, path, turn, (stored, &login), &database).await?;
        on_step(Step::Published);
    }
    if turn.leaked {
        let old = if turn.account == *owner { twin } else { owner };
        if let Some(cause) = managed.shut_out(old).await? {
            return Err(cause.into());
        }
        on_step(Step::Ended);
    }
    let mark_finished = |rotation: &mut Rotation| {
        // The record may belong to another process if this one was suspended.
        if rotation
            .turn
            .as_ref()
            .is_some_and(|stored| stored.password.expose() == turn.password.expose())
        {
            (rotation.turn, rotation.seen) = (None, None);
            (rotation.asked, rotation.since_ms) = (false, request.now_ms);
            rotation.refused = None;
        }
    };
    change(records, path, mark_finished).await?;
    Ok(Outcome::Turned(turn.account.clone()))
}

/// Returns the sessions of an account whose scheduled rotation is due. Some programs connect for each request, with the
/// credentials that they read at startup. So this polls for a while, and also counts what earlier runs have seen.
async fn recent_sessions(
    managed: &mut ManagedServers,
    account: &str,
    (mut sessions, rotation): (Vec<String>, &Rotation),
    now_ms: u64,
) -> Result<Vec<String>, AccountError> {
    for _ in 0..SESSION_CHECKS {
        if !sessions.is_empty() {
            return Ok(sessions);
        }
        sleep(POLL_INTERVAL).await;
        sessions = managed.sessions(account).await?;
    }
    let earlier = rotation
        .seen
        .iter()
        .filter(|_| rotation.was_used_since(now_ms.saturating_sub(RECENT_USE_MS)));
    sessions.extend(earlier.map(|(_, program)| program.clone()));
    Ok(sessions)
}

/// Sets the account's new password, and generates another one if the server rejects it.
async fn set_acceptable_password<R: Records>(
    records: &R,
    path: &str,
    server: &mut dyn Server,
    turn: &mut Turn,
) -> Result<(), Failed<R::Error>> {
    for _ in 1..PASSWORD_ATTEMPTS_MAX {
        match server.set_password(&turn.account, &turn.password).await {
            Err(cause) if cause.fault == ErrorCategory::NewPassword => {}
            result => return Ok(result?),
        }
        turn.password = Password::random();
        let store_password = |rotation: &mut Rotation| {
            if let Some(stored) = &mut rotation.turn {
                stored.password = Password::new(turn.password.expose());
            }
        };
        change(records, path, store_password).await?;
    }
    Ok(server.set_password(&turn.account, &turn.password).await?)
}

/// Reads the secret at `path`, and finds the credentials in it.
async fn read_published<R: Records>(
    records: &R,
    path: &str,
    database: &Database,
) -> Result<(SecretVersion, Login), Failed<R::Error>> {
    let stored = secret(records, path).await?;
    let login = Login::find(text(&stored)?, database.address.kind)?;
    Ok((stored, login))
}

/// Replaces the old credentials with the new ones in the secret's latest value.
async fn publish<R: Records>(
    records: &R,
    path: &str,
    turn: &Turn,
    (mut stored, old): (SecretVersion, &Login),
    database: &Database,
) -> Result<(), Failed<R::Error>> {
    for _ in 0..10 {
        let login = Login::find(text(&stored)?, database.address.kind)?;
        if login.user != old.user || login.password.expose() != old.password.expose() {
            let message = format!("somebody else has just changed the login at {path}");
            return Err(AccountError::new(message, format!("symbolon history {path}")).into());
        }
        let value = login.replaced(text(&stored)?, &turn.account, &turn.password)?;
        let value = SecretBytes::copy_from(value.as_bytes());
        let written = records
            .write(path, &value, &stored.content_type, Some(stored.version))
            .await;
        if written.map_err(Failed::Records)? {
            return Ok(());
        }
        (stored, _) = read_published(records, path, database).await?;
    }
    Err(contention_error(path).into())
}
