//! Rotates the passwords that are due, for the gateway and for `symbolon rotation run`.

use std::collections::BTreeMap;

use futures::StreamExt as _;
use symbolon_accounts::program::Programs;
use symbolon_accounts::records::{Failed, ROTATIONS, Rotation, change, find};
use symbolon_accounts::rotation::{Outcome, RotationRequest, run};
use symbolon_client::{Client, Code, Error};
use symbolon_wire::codes::Exit;
use symbolon_wire::path::Path;

use crate::overdue::{self, RotationScope, restored_ms};
use crate::records::{Cluster, failed};

/// The maximum number of databases and programs that are rotated concurrently.
const CONCURRENCY_MAX: usize = 32;

/// A callback that receives progress messages, and errors that do not stop the other rotations.
pub type News<'a> = &'a (dyn Fn(Result<String, Error>) + Sync);

/// The cluster's time, and when the cluster was restored. This clock decides when rotations are due, whichever machine
/// runs them.
#[derive(Debug, Clone, Copy)]
pub struct Times {
    /// The current time, in milliseconds since 1970.
    pub now_ms: u64,
    restored_ms: u64,
}

impl Times {
    /// Fetches both times from the nodes.
    pub async fn of(client: &Client) -> Self {
        let restored_ms = restored_ms(&client.status().await);
        // Log time may lag for a minute after a restore, but a rotation that happens now must count as later than the
        // restore.
        Self {
            now_ms: client.now_ms().max(restored_ms),
            restored_ms,
        }
    }

    /// Returns whether the server may have a newer password than the secret, in which case the rotation is repeated.
    #[must_use]
    pub fn is_stale(self, rotation: &Rotation) -> bool {
        !rotation.paused && rotation.since_ms < self.restored_ms
    }
}

/// Lists the secrets that are rotated, each with its rotation record.
///
/// # Errors
/// Fails if the nodes deny access or do not answer.
pub async fn all(client: &Client, tell: News<'_>) -> Result<Vec<(Path, Rotation)>, Error> {
    let cluster = Cluster::new(client.clone());
    let mut all = Vec::new();
    for record in client.secrets_below(ROTATIONS).await? {
        let path = record
            .as_str()
            .strip_prefix(ROTATIONS)
            .and_then(|path| Path::parse(path.trim_start_matches('/')).ok());
        match find(&cluster, record.as_str()).await.map_err(failed) {
            // Removed records still show in their folder.
            Ok(found) => all.extend(
                path.zip(found)
                    .map(|(path, (_, rotation_record))| (path, rotation_record)),
            ),
            // A record that is damaged, or that a newer build has written, does not block the others.
            Err(error)
                if matches!(error.code, Code::Local | Code::NoValidFragment)
                    || error.code.exit() == Exit::VerificationFailed =>
            {
                tell(Err(error));
            }
            Err(error) => return Err(error),
        }
    }
    Ok(all)
}

/// Publishes the current state of the rotations for `symbolon status`, and returns the records. A failure to publish is
/// only a warning.
///
/// # Errors
/// Fails like [`all`].
pub async fn publish_overdue(
    client: &Client,
    sees: RotationScope,
    tell: News<'_>,
) -> Result<Vec<(Path, Rotation)>, Error> {
    let all = all(client, tell).await?;
    if let Err(error) = overdue::publish_overdue(client, &all, sees).await {
        tell(Ok(format!(
            "warning: symbolon status cannot show what is overdue: {}",
            error.message
        )));
    }
    Ok(all)
}

/// Runs the rotations that are due, and returns the updated records. A database or program that fails does not block
/// the others.
///
/// # Errors
/// Fails like [`all`].
pub async fn run_due(
    client: &Client,
    programs: &Programs,
    sees: RotationScope,
    tell: News<'_>,
) -> Result<Vec<(Path, Rotation)>, Error> {
    let times = Times::of(client).await;
    let mut groups = BTreeMap::<String, Vec<_>>::new();
    for (path, rotation_record) in all(client, tell).await? {
        groups
            .entry(rotation_record.by.to_string())
            .or_default()
            .push((path, rotation_record));
    }
    let cluster = Cluster::checking(client.clone()).await?;
    let groups = futures::stream::iter(groups.into_values());
    groups
        .for_each_concurrent(CONCURRENCY_MAX, |group| {
            run_group(&cluster, programs, group, times, tell)
        })
        .await;
    publish_overdue(client, sees, tell).await
}

/// Runs the rotations of one database or program, one after the other.
async fn run_group(cluster: &Cluster, programs: &Programs, group: Vec<(Path, Rotation)>, times: Times, tell: News<'_>) {
    // Why the database is not tried again, and whether that matters before a change is due.
    let mut failing: Option<(String, bool)> = None;
    for (path, rotation_record) in group {
        let tell = |news: Result<String, Error>| tell(news.map_err(|error| error.because(format!("this is {path}"))));
        let request = RotationRequest {
            now: times.is_stale(&rotation_record),
            leaked: false,
            now_ms: times.now_ms,
        };
        let held_up = match (cluster.check(path.as_str(), &rotation_record), &failing) {
            (Err(error), _) => {
                tell(Err(error.clone()));
                error.message.clone()
            }
            (_, Some((reason, matters)))
                if *matters
                    || rotation_record.is_in_progress()
                    || rotation_record.due_ms() <= request.now_ms
                    || request.now =>
            {
                reason.clone()
            }
            (_, Some(_)) => continue,
            (_, None) => {
                let result = run(cluster, programs, path.as_str(), request, &|_| {}).await;
                if let Err(Failed::Trouble(cause)) = &result
                    && (cause.is_manager_login_rejected() || cause.is_unreachable())
                {
                    failing = Some((cause.brief(), cause.is_manager_login_rejected()));
                }
                let news = result.map_err(failed).and_then(|outcome| ended(&path, &outcome));
                news.transpose().into_iter().for_each(tell);
                continue;
            }
        };
        let note = |rotation: &mut Rotation| rotation.held_up = Some(held_up.clone());
        if let Err(error) = change(&Cluster::new(cluster.client.clone()), path.as_str(), note).await {
            tell(Err(failed(error)));
        }
    }
}

/// Describes the outcome of a rotation. Returns `None` if it was not due, because cron sends a mail for any output.
///
/// # Errors
/// Fails if the rotation must wait for sessions to close.
pub fn ended(path: &Path, outcome: &Outcome) -> Result<Option<String>, Error> {
    match outcome {
        Outcome::Turned(by) => Ok(Some(format!("{path}: {by} works now, with a new password"))),
        Outcome::Replaced => Ok(Some(format!("{path} has a new value"))),
        Outcome::NotDue(_) | Outcome::Paused => Ok(None),
        Outcome::Waits { account, sessions } => {
            let error = Error::new(
                Code::Local,
                format!("{path} waits: programs still use {account}, and would be cut off"),
            );
            let next = "restart them, so that they take up the present login; or, after a leak: --leaked";
            Err(sessions.iter().fold(error, Error::because).next(next))
        }
    }
}
