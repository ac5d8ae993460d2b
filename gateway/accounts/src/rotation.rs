//! Sets up and runs password rotations. If the process is killed after any step, the published credentials still work,
//! and the next call continues from there.

use std::time::Duration;

use symbolon_crypto::secret::SecretBytes;
use tokio::time::{sleep, timeout};

use crate::address::Address;
use crate::login::Login;
use crate::managed::ManagedServers;
use crate::password::Password;
use crate::program::{self, Programs};
use crate::records::{
    DATABASES_FOLDER, Database, OperationError, PendingRotation, Records, Rotation, RotationMethod, SecretVersion,
    contention_error, find, read_database, read_rotation, read_secret, rotation_path, update_rotation, value_as_text,
    write,
};
use crate::server::{POLL_INTERVAL, Server, verify_password};
use crate::{AccountError, ErrorCategory};

/// How long a database account still counts as in use after a program was seen using it, in milliseconds.
const RECENT_USE_MS: u64 = 86_400_000;
/// The interval between two attempts with credentials that the server has rejected, in milliseconds.
const REJECTED_LOGIN_RETRY_MS: u64 = 86_400_000;
/// The timeout for a test login to a database, at the address that the secret's value contains. That address may be
/// unreachable from this machine.
const PROBE_TIMEOUT: Duration = Duration::from_secs(3);
/// How many times a rotation checks a database account for open sessions before it considers the account unused.
const SESSION_CHECKS: usize = 15;
/// How many new passwords are tried if a server keeps rejecting them.
const PASSWORD_ATTEMPTS_MAX: usize = 3;

/// Returns how long a new password must stay valid, which is twice the rotation interval `every_s`. Rotation alternates
/// between two accounts, so the password must last until the other one takes over, and while programs switch to it.
fn password_lifetime(every_s: u64) -> Duration {
    Duration::from_secs(every_s.saturating_mul(2))
}

/// Returns how long before its expiry a password is rotated: half of the rotation interval `every_s`, but at most a
/// week.
fn expiry_margin(every_s: u64) -> Duration {
    const WEEK_S: u64 = 7 * 86_400;
    Duration::from_secs(WEEK_S.min(every_s / 2))
}

/// The options for one run of a rotation.
#[derive(Debug, Clone, Copy)]
pub struct RotationRequest {
    /// Whether to rotate now, even if the rotation is not due.
    pub force: bool,
    /// Whether the active credentials have leaked, in which case they and their sessions are revoked immediately.
    pub leaked: bool,
    /// The current time, in milliseconds since 1970.
    pub now_ms: u64,
    /// When the cluster was restored from backups, or 0. The password of a rotation that was unfinished then may have been
    /// revoked since.
    pub restored_ms: u64,
}

/// The step that a rotation has just completed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Step {
    /// The new password is saved in the rotation's stored state, so that a crash cannot lose it.
    Recorded,
    /// The account's password has been changed on the database server.
    Changed,
    /// A login with the new password has succeeded.
    Verified,
    /// The new credentials have been written to the secret, so programs that read it now get them.
    Published,
    /// The old credentials, which have leaked, no longer work.
    Revoked,
    /// The rotation is waiting, because another process may be rotating the same secret.
    Waiting,
}

impl Step {
    /// The steps of every rotation, in order.
    pub const ALL: [Self; 4] = [Self::Recorded, Self::Changed, Self::Verified, Self::Published];
}

/// The result of running a rotation.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Outcome {
    /// The rotation succeeded, and the secret now holds the credentials of this database account.
    Rotated(String),
    /// A user-supplied rotation program has replaced the secret's value.
    Replaced,
    /// No rotation is due before this time, in milliseconds since 1970.
    NotDue(u64),
    /// The rotation is paused.
    Paused,
    /// The rotation is postponed, because programs still use the account whose password would change, and would be cut
    /// off.
    Postponed {
        /// The account that is still in use.
        account: String,
        /// The programs that still use the database account, with one line for each program and host.
        sessions: Vec<String>,
    },
}

/// Database credentials that are already being rotated: the path of their secret, the address of their server, and the
/// name of the original account, which owns the tables.
pub type RotatingLogin = (String, Address, String);

/// Sets up password rotation for the database credentials in the secret at `path`, or changes its settings. `name` is
/// the database's name, and `every_s` is the rotation interval in seconds.
///
/// # Errors
/// Fails before changing anything if the value holds no credentials, or they do not work on this database.
pub async fn add<R: Records>(
    records: &R,
    path: &str,
    (name, every_s): (&str, u64),
    others: &[RotatingLogin],
    now_ms: u64,
) -> Result<Rotation, OperationError<R::Error>> {
    let database: Database = read_database(records, name).await?;
    let (stored, login) = read_published(records, path, &database).await?;
    reject_second_rotation(records, path, value_as_text(&stored)?, &database).await?;
    let mut server = ManagedServers::log_in(name, &database).await?.primary;
    // If the secret was rotated before, the alternate account may be active now, or somebody may have dropped it while
    // it was active.
    let existing = find::<_, Rotation>(records, &rotation_path(path)).await?;
    let was_alternate = existing
        .is_some_and(|(_, rotation)| matches!(rotation.by, RotationMethod::Database { accounts: [_, alternate], .. } if alternate == login.user));
    let owner = match login.user.strip_suffix("_2") {
        Some(owner) if was_alternate || server.is_alternate(&login.user, owner).await? => owner,
        _ => &login.user,
    };
    server.ensure_can_change(owner).await?;
    let login_result = verify_password(&database.address, &login.user, &login.password).await;
    let login_result = login_result.map_err(|cause| cause.because(format!("using the credentials at {path}")));
    let login_error = match login_result {
        Err(cause) if was_alternate && cause.is_login_failure() => Some(cause),
        result => result.map(|()| None)?,
    };
    if let Some((other_path, _, _)) = others.iter().find(|(other_path, address, account)| {
        other_path != path && address.is_same_server(&database.address) && account == owner
    }) {
        let message = format!("{other_path} contains the same credentials, and would not get the new password");
        let next = format!("have all programs read {other_path}, or give this one its own account");
        return Err(AccountError::new(message, next).into());
    }

    let alternate = &format!("{owner}_2");
    let method = RotationMethod::Database {
        name: name.to_owned(),
        accounts: [owner.to_owned(), alternate.clone()],
    };
    // The managing account must also be known at the address that programs use. Otherwise that is another server.
    if let Some(program_address) = login.address_if_different(&database.address)
        && let Ok(Err(cause)) = timeout(
            PROBE_TIMEOUT,
            verify_password(&program_address, &database.user, &database.password),
        )
        .await
        && cause.category == ErrorCategory::Login
    {
        let message = format!(
            "programs that use {path} connect to {program_address}, which does not have the accounts of {}",
            database.address
        );
        let next =
            "name the database of that server; if it is a pooler, have it query the server for passwords (auth_query)";
        return Err(AccountError::new(message, next).into());
    }

    // Check that the alternate account's credentials can be written into the value.
    login.replace_in(value_as_text(&stored)?, alternate, &Password::random())?;
    server.lock(owner).await?;
    let alternate_password = server.create_alternate(owner, alternate).await?;
    if let (None, Some(cause)) = (&alternate_password, &login_error) {
        return Err(cause.clone().into());
    }
    server.sync_alternate(owner, alternate).await?;
    server
        .extend_password_validity(alternate, owner, password_lifetime(every_s))
        .await?;
    if let Some(password) = alternate_password {
        verify_password(&database.address, alternate, &password).await?;
        if login_error.is_some() {
            let pending = PendingRotation {
                account: alternate.clone(),
                password,
                leaked: false,
            };
            publish(records, path, &pending, (stored, &login), &database).await?;
        }
    }
    save_rotation(records, path, method, (every_s, now_ms)).await
}

/// Fails if a rotation is already set up for different credentials within the secret at `path`. Each secret can have
/// only one rotation.
async fn reject_second_rotation<R: Records>(
    records: &R,
    path: &str,
    value: &str,
    database: &Database,
) -> Result<(), OperationError<R::Error>> {
    let existing = find::<_, Rotation>(records, &rotation_path(path)).await?;
    if let Some((
        _,
        Rotation {
            by: RotationMethod::Database { name, accounts },
            ..
        },
    )) = existing
        && let Some((_, other)) = find::<_, Database>(records, &format!("{DATABASES_FOLDER}/{name}")).await?
        && other.address.kind != database.address.kind
        && Login::find(value, other.address.kind).is_ok_and(|login| accounts.contains(&login.user))
    {
        let message = format!("other credentials at {path} are already being rotated on {name}");
        return Err(AccountError::new(message, "store each account in a separate secret").into());
    }
    Ok(())
}

/// Sets up rotation of the secret at `path` by the user-supplied program `name`, or changes its interval. If `programs`
/// is `None`, the program runs on another machine.
///
/// # Errors
/// Fails if the program or the secret does not exist.
pub async fn add_program<R: Records>(
    records: &R,
    path: &str,
    (name, prints_value, programs): (&str, bool, Option<&Programs>),
    every_s: u64,
    now_ms: u64,
) -> Result<Rotation, OperationError<R::Error>> {
    programs.map(|local| local.find(name)).transpose()?;
    let stored = read_secret(records, path).await?;
    if !prints_value && is_structured(value_as_text(&stored)?) {
        let message = format!("{path} contains more than a password, and a new random value would replace all of it");
        let next =
            "store the password in a separate secret; or have the program print the whole new value: --prints-value";
        return Err(AccountError::new(message, next).into());
    }
    let by = RotationMethod::Program {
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

/// Stores the rotation settings of the secret at `path`. An existing rotation with the same accounts or program keeps
/// its state, and gets the new interval.
async fn save_rotation<R: Records>(
    records: &R,
    path: &str,
    method: RotationMethod,
    (every_s, now_ms): (u64, u64),
) -> Result<Rotation, OperationError<R::Error>> {
    let existing = find::<_, Rotation>(records, &rotation_path(path)).await?;
    let is_same_method = |existing: &RotationMethod| match (existing, &method) {
        (
            RotationMethod::Database {
                accounts: existing_accounts,
                ..
            },
            RotationMethod::Database { accounts, .. },
        ) => existing_accounts == accounts,
        (existing, method) => existing == method,
    };
    if let Some((_, existing)) = existing
        .as_ref()
        .filter(|(_, existing)| existing.is_in_progress() && !is_same_method(&existing.by))
    {
        let message = format!("a change of {path} by {} is in progress", existing.by);
        return Err(AccountError::new(message, format!("let it finish: symbolon rotation run {path}")).into());
    }
    if existing.is_some_and(|(_, existing)| is_same_method(&existing.by)) {
        let update_settings = |rotation: &mut Rotation| {
            rotation.every_s = every_s;
            rotation.by.clone_from(&method);
        };
        update_rotation(records, path, update_settings).await?;
    } else {
        write(
            records,
            &rotation_path(path),
            &Rotation::new(method, every_s, now_ms),
            None,
        )
        .await?;
    }
    Ok(read_rotation(records, path).await?.1)
}

/// Rotates the password in the secret at `path` if a rotation is due, or finishes an interrupted rotation.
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
) -> Result<Outcome, OperationError<R::Error>> {
    let (_, before) = read_rotation(records, path).await?;
    if before.paused && !request.force {
        return Ok(Outcome::Paused);
    }
    let result = match &before.by {
        RotationMethod::Database { name, accounts } => {
            rotate_database(records, path, request, (name, accounts, before.since_ms), on_step).await
        }
        RotationMethod::Program { name, .. } => {
            program::rotate(records, path, (name, programs), request, on_step).await
        }
    };
    let is_due = before.is_in_progress() || request.now_ms >= before.due_ms();
    let blocked_reason = match &result {
        Ok(Outcome::Postponed { account, sessions }) => {
            Some(format!("{account} is still used by {}", sessions.join(", ")))
        }
        Ok(_) => None,
        // The server may be back long before the rotation is due.
        Err(OperationError::Account(cause)) if cause.category == ErrorCategory::Unreachable && !is_due => None,
        Err(OperationError::Account(cause)) => Some(cause.summary()),
        Err(OperationError::Records(error)) => Some(R::summarize_error(error)),
    };
    if blocked_reason != before.held_up {
        let saved = update_rotation(records, path, |rotation| rotation.held_up.clone_from(&blocked_reason)).await;
        // Of two errors, the first says more.
        if result.is_ok() {
            saved?;
        }
    }
    result
}

/// Rotates database credentials if that is due, or finishes an interrupted rotation.
async fn rotate_database<R: Records>(
    records: &R,
    path: &str,
    request: RotationRequest,
    (name, accounts, since_ms): (&str, &[String; 2], u64),
    on_step: &(impl Fn(Step) + Sync),
) -> Result<Outcome, OperationError<R::Error>> {
    let [owner, alternate] = accounts;
    let database = read_database(records, name).await?;
    let mut managed = ManagedServers::log_in(name, &database).await?;
    managed.primary.lock(owner).await?;

    // Another process may have rotated the secret while we waited for the lock. A second rotation is then unnecessary,
    // except after a leak, because the account that is idle now may be the one that leaked.
    let (version, mut rotation) = read_rotation(records, path).await?;
    let is_forced = request.leaked || request.force && rotation.since_ms == since_ms;
    let (stored, login) = read_published(records, path, &database).await?;
    let idle_account = match &login.user {
        user if user == owner => alternate.clone(),
        user if user == alternate => owner.clone(),
        user => {
            let message = format!("{path} has the credentials of {user}, which is neither {owner} nor {alternate}");
            let next = format!("symbolon rotation add {path} --database {name} --every …");
            return Err(AccountError::new(message, next).into());
        }
    };
    managed.primary.sync_alternate(owner, alternate).await?;

    let is_published = |pending: &PendingRotation| {
        pending.account == login.user && pending.password.expose() == login.password.expose()
    };
    let restored_turn = rotation.turn.take_if(|_| rotation.since_ms < request.restored_ms);
    let leaked = request.leaked || restored_turn.is_some_and(|pending| pending.leaked);
    let request = RotationRequest { leaked, ..request };
    // A rotation that began before the leak, or is already published, does not revoke the leaked credentials.
    rotation.turn = rotation
        .turn
        .filter(|pending| !request.leaked || pending.leaked && !is_published(pending));
    if rotation.turn.is_none() {
        let is_due = is_forced || request.now_ms >= rotation.due_ms();
        let is_due = is_due
            || managed
                .primary
                .password_expires_within(&login.user, expiry_margin(rotation.every_s))
                .await?;
        let next = format!("symbolon rotation run {path}");
        let last_rejection = rotation.refused.filter(|(version, _)| *version == stored.version);
        if !is_due
            && last_rejection
                .is_some_and(|(_, tried_ms)| request.now_ms < tried_ms.saturating_add(REJECTED_LOGIN_RETRY_MS))
            && let Some(previous_error) = &rotation.held_up
        {
            return Err(AccountError::new(previous_error, next).into());
        }
        // Somebody may have changed the password by hand.
        let login_result = verify_password(&database.address, &login.user, &login.password).await;
        let rejection = match login_result {
            Err(cause) if cause.is_login_failure() => Some(cause),
            result => result.map(|()| None)?,
        };
        if !is_due {
            if let Some(cause) = rejection {
                if cause.category == ErrorCategory::Login {
                    update_rotation(records, path, |rotation| {
                        rotation.refused = Some((stored.version, request.now_ms))
                    })
                    .await?;
                }
                let login_error = AccountError::new(format!("the credentials at {path} do not work"), next);
                return Err(login_error.because(cause.summary()).into());
            }
            let first_session = managed.sessions(&idle_account).await?.into_iter().next();
            if let Some(program) =
                first_session.filter(|_| !rotation.was_used_since(request.now_ms.saturating_sub(RECENT_USE_MS / 4)))
            {
                let record_use = |rotation: &mut Rotation| rotation.seen = Some((request.now_ms, program.clone()));
                update_rotation(records, path, record_use).await?;
            }
            return Ok(Outcome::NotDue(rotation.due_ms()));
        }

        // After a leak, the rotation does not wait for open sessions.
        let mut sessions = match request.leaked {
            true => Vec::new(),
            false => managed.sessions(&idle_account).await?,
        };
        // After a restore, the account that seems idle may be the one that programs use.
        if !is_forced || !request.leaked && rotation.since_ms < request.restored_ms {
            sessions = poll_sessions(&mut managed, &idle_account, sessions).await?;
        }
        if !is_forced && sessions.is_empty() && rotation.was_used_since(request.now_ms.saturating_sub(RECENT_USE_MS)) {
            sessions.extend(rotation.seen.iter().map(|(_, program)| program.clone()));
        }
        let is_unused = sessions.is_empty();
        if !is_unused && rejection.is_none() {
            if is_forced {
                update_rotation(records, path, |rotation| rotation.asked = true).await?;
            }
            return Ok(Outcome::Postponed {
                account: idle_account,
                sessions,
            });
        }
        if request.leaked {
            managed.revoke_access(&idle_account).await?;
        }
        rotation.turn = Some(PendingRotation {
            // If programs use the idle account, the published account, which no longer works, is repaired instead.
            account: if is_unused { idle_account } else { login.user.clone() },
            password: Password::random(),
            leaked: request.leaked,
        });
        if !write(records, &rotation_path(path), &rotation, Some(version)).await? {
            return Err(contention_error(path).into());
        }
        on_step(Step::Recorded);
    }

    let Some(pending) = &mut rotation.turn else {
        return Err(contention_error(path).into());
    };
    if !is_published(pending) {
        let server = &mut *managed.primary;
        set_acceptable_password(records, path, server, pending).await?;
        let other = if pending.account == *owner { alternate } else { owner };
        server
            .extend_password_validity(&pending.account, other, password_lifetime(rotation.every_s))
            .await?;
        on_step(Step::Changed);
        verify_password(&database.address, &pending.account, &pending.password).await?;
        managed
            .verify_password_on_replicas(&pending.account, &pending.password)
            .await?;
        on_step(Step::Verified);
        publish(records, path, pending, (stored, &login), &database).await?;
        on_step(Step::Published);
    }

    if pending.leaked {
        let leaked_account = if pending.account == *owner { alternate } else { owner };
        if let Some(cause) = managed.revoke_access(leaked_account).await? {
            return Err(cause.into());
        }
        on_step(Step::Revoked);
    }

    let mark_finished = |rotation: &mut Rotation| {
        // The record may belong to another process if this one was suspended.
        if rotation
            .turn
            .as_ref()
            .is_some_and(|stored| stored.password.expose() == pending.password.expose())
        {
            (rotation.turn, rotation.seen) = (None, None);
            (rotation.asked, rotation.since_ms) = (false, request.now_ms);
            rotation.refused = None;
        }
    };
    update_rotation(records, path, mark_finished).await?;
    Ok(Outcome::Rotated(pending.account.clone()))
}

/// Returns `sessions`, or if there are none, looks for a while for the short sessions of `account`.
async fn poll_sessions(
    managed: &mut ManagedServers,
    account: &str,
    mut sessions: Vec<String>,
) -> Result<Vec<String>, AccountError> {
    for _ in 0..SESSION_CHECKS {
        if !sessions.is_empty() {
            return Ok(sessions);
        }
        sleep(POLL_INTERVAL).await;
        sessions = managed.sessions(account).await?;
    }
    Ok(sessions)
}

/// Sets a database account's password to the new one in `pending`. Generates another password if the database server
/// rejects it.
async fn set_acceptable_password<R: Records>(
    records: &R,
    path: &str,
    server: &mut dyn Server,
    pending: &mut PendingRotation,
) -> Result<(), OperationError<R::Error>> {
    for _ in 1..PASSWORD_ATTEMPTS_MAX {
        match server.set_password(&pending.account, &pending.password).await {
            Err(cause) if cause.category == ErrorCategory::NewPassword => {}
            result => return Ok(result?),
        }
        pending.password = Password::random();
        let store_password = |rotation: &mut Rotation| {
            if let Some(stored) = &mut rotation.turn {
                stored.password = Password::new(pending.password.expose());
            }
        };
        update_rotation(records, path, store_password).await?;
    }
    Ok(server.set_password(&pending.account, &pending.password).await?)
}

/// Reads the secret at `path`, and finds the credentials in it.
async fn read_published<R: Records>(
    records: &R,
    path: &str,
    database: &Database,
) -> Result<(SecretVersion, Login), OperationError<R::Error>> {
    let stored = read_secret(records, path).await?;
    let login = Login::find(value_as_text(&stored)?, database.address.kind)?;
    Ok((stored, login))
}

/// Replaces the old credentials with the new ones in the secret's latest value.
async fn publish<R: Records>(
    records: &R,
    path: &str,
    pending: &PendingRotation,
    (mut stored, old): (SecretVersion, &Login),
    database: &Database,
) -> Result<(), OperationError<R::Error>> {
    for _ in 0..10 {
        let login = Login::find(value_as_text(&stored)?, database.address.kind)?;
        if login.user != old.user || login.password.expose() != old.password.expose() {
            let message = format!("the credentials at {path} were modified concurrently");
            return Err(AccountError::new(message, format!("symbolon history {path}")).into());
        }
        let value = login.replace_in(value_as_text(&stored)?, &pending.account, &pending.password)?;
        let value = SecretBytes::copy_from(value.as_bytes());
        let written = records
            .write(path, &value, &stored.content_type, Some(stored.version))
            .await;
        if written.map_err(OperationError::Records)? {
            return Ok(());
        }
        (stored, _) = read_published(records, path, database).await?;
    }
    Err(contention_error(path).into())
}
