//! Rotates the passwords that are due, for the gateway and for `symbolon rotation run`.

use std::collections::BTreeMap;

use futures::StreamExt as _;
use symbolon_accounts::program::Programs;
use symbolon_accounts::records::{OperationError, Rotation, find, rotation_path, update_rotation};
use symbolon_accounts::rotation::{Outcome, RotationRequest, run};
use symbolon_client::{Client, Code, Error};
use symbolon_wire::codes::Exit;
use symbolon_wire::path::Path;
use symbolon_wire::v1::StatusReply;

use crate::overdue::{self, RotationScope, restored_ms};
use crate::records::{ClusterRecords, failed};
use crate::summary::{RotationSummary, StoredSummary, list_summaries, rotated_paths};

/// The maximum number of databases and user-supplied rotation programs for which passwords are rotated concurrently.
const CONCURRENCY_MAX: usize = 32;

/// A callback that receives progress messages, and errors that do not stop the other rotations.
pub type ProgressFn<'a> = &'a (dyn Fn(Result<String, Error>) + Sync);

/// The cluster's current time and the time of its last restore from backups. They decide when rotations are due,
/// whichever machine runs them.
#[derive(Debug, Clone, Copy)]
pub struct ClusterTimes {
    /// The current time, in milliseconds since 1970.
    pub now_ms: u64,
    /// When the cluster was restored from backups, in milliseconds since 1970, or 0 if it never was.
    pub restored_ms: u64,
}

impl ClusterTimes {
    /// Fetches the cluster's current time and the time of its last restore from the nodes.
    pub async fn fetch(client: &Client) -> Self {
        Self::of(client, &client.status().await)
    }

    fn of(client: &Client, replies: &[(u16, Result<StatusReply, Error>)]) -> Self {
        Self::with_restore(client, restored_ms(replies))
    }

    /// Returns the cluster's current time, with a restore at `restored_ms`.
    #[must_use]
    pub fn with_restore(client: &Client, restored_ms: u64) -> Self {
        // Log time may lag for a minute after a restore, but a rotation that happens now must count as later than the
        // restore.
        Self {
            now_ms: client.now_ms().max(restored_ms),
            restored_ms,
        }
    }

    /// Returns whether a rotated secret's password dates from before the cluster's last restore from a backup. The
    /// database server may then have a newer password, so the password must be rotated again. Always returns false for
    /// a paused rotation.
    #[must_use]
    pub fn is_stale(self, rotation: &Rotation) -> bool {
        !rotation.paused && rotation.since_ms < self.restored_ms
    }
}

/// Lists the secrets that are rotated, each with its rotation record.
///
/// # Errors
/// Fails if the nodes deny access or do not answer.
pub async fn list_rotations(client: &Client, on_progress: ProgressFn<'_>) -> Result<Vec<(Path, Rotation)>, Error> {
    let records = read_records(client, on_progress).await?.into_iter();
    Ok(records.map(|(path, _, rotation)| (path, rotation)).collect())
}

/// Lists the secrets that are rotated, each with the summary of its rotation. It reads a record only if its summary is
/// missing, or if the caller may not read metadata.
///
/// # Errors
/// Fails like [`list_rotations`].
pub async fn summarize_rotations(
    client: &Client,
    on_progress: ProgressFn<'_>,
) -> Result<Vec<(Path, RotationSummary)>, Error> {
    let mut summaries = Vec::new();
    for (path, stored) in list_summaries(client).await? {
        let summary = match stored {
            Ok(StoredSummary::Current(summary)) => Some(summary),
            Ok(StoredSummary::Removed) => None,
            Err(error) if error.code != Code::Denied => return Err(error),
            Ok(StoredSummary::Missing) | Err(_) => {
                let record = read_record(client, &path, on_progress).await?;
                record.map(|(_, rotation)| RotationSummary::from(&rotation))
            }
        };
        summaries.extend(summary.map(|summary| (path, summary)));
    }
    Ok(summaries)
}

/// Reads all rotation records. Returns the path of each rotated secret, with the version and content of its record.
async fn read_records(client: &Client, on_progress: ProgressFn<'_>) -> Result<Vec<(Path, u64, Rotation)>, Error> {
    let mut records = Vec::new();
    for path in rotated_paths(client).await? {
        let record = read_record(client, &path, on_progress).await?;
        records.extend(record.map(|(version, rotation)| (path, version, rotation)));
    }
    Ok(records)
}

/// Reads the rotation record of the secret at `path`, with its version. Returns `None` for a removed record, which
/// still shows in its folder, and for an unreadable one.
async fn read_record(
    client: &Client,
    path: &Path,
    on_progress: ProgressFn<'_>,
) -> Result<Option<(u64, Rotation)>, Error> {
    let cluster = ClusterRecords::new(client.clone());
    match find(&cluster, &rotation_path(path.as_str())).await.map_err(failed) {
        Err(error) if error.are_fragments_lost() => {
            let record = rotation_path(path.as_str());
            on_progress(Err(error.next(format!(
                "symbolon delete {record} --all, and then symbolon rotation add {path} again"
            ))));
            Ok(None)
        }
        // A record that is damaged, or that a newer build has written, does not block the others.
        Err(error)
            if matches!(error.code, Code::Local | Code::NoValidFragment)
                || error.code.exit() == Exit::VerificationFailed =>
        {
            on_progress(Err(error));
            Ok(None)
        }
        result => result,
    }
}

/// Stores the summaries that are missing, such as those of records that an earlier build wrote. Stops at the
/// first error.
async fn store_missing_summaries(client: &Client, records: &[(Path, u64, Rotation)]) -> Result<(), Error> {
    for (path, version, rotation) in records {
        if StoredSummary::fetch(client, path.as_str()).await? == StoredSummary::Missing {
            let summary = RotationSummary::from(rotation);
            summary.store(client, &rotation_path(path.as_str()), *version).await?;
        }
    }
    Ok(())
}

/// Publishes the current state of the rotations for `symbolon status` and the console, and returns the records. A failure to publish is
/// only a warning.
///
/// # Errors
/// Fails like [`list_rotations`].
pub async fn publish_overdue(
    client: &Client,
    scope: RotationScope,
    on_progress: ProgressFn<'_>,
) -> Result<Vec<(Path, Rotation)>, Error> {
    let records = read_records(client, on_progress).await?;
    if let Err(error) = store_missing_summaries(client, &records).await {
        let advice = match (error.code, scope) {
            (Code::Denied, RotationScope::OneGateway) => {
                "; to update this gateway's policy, repeat symbolon rotation add"
            }
            _ => "",
        };
        on_progress(Ok(format!(
            "warning: symbolon console cannot show the state of rotations: {}{advice}",
            error.message
        )));
    }
    let rotations: Vec<_> = records
        .into_iter()
        .map(|(path, _, rotation)| (path, rotation))
        .collect();
    if let Err(error) = overdue::publish_overdue(client, &rotations, scope).await {
        on_progress(Ok(format!(
            "warning: symbolon status cannot show what is overdue: {}",
            error.message
        )));
    }
    Ok(rotations)
}

/// Runs the rotations that are due, and returns the updated records. A database or program that fails does not block
/// the others.
///
/// # Errors
/// Fails like [`list_rotations`].
pub async fn run_due(
    client: &Client,
    programs: &Programs,
    scope: RotationScope,
    on_progress: ProgressFn<'_>,
) -> Result<FinishedRun, Error> {
    let replies = client.status().await;
    let times = ClusterTimes::of(client, &replies);
    require_finished_restore(client, &replies, times.restored_ms).await?;
    let mut groups = BTreeMap::<String, Vec<_>>::new();
    let mut checked_paths = Vec::new();
    for (path, rotation_record) in list_rotations(client, on_progress).await? {
        checked_paths.push(path.clone());
        groups
            .entry(rotation_record.by.to_string())
            .or_default()
            .push((path, rotation_record));
    }
    let cluster = ClusterRecords::with_policy_checks(client.clone()).await?;
    let groups = futures::stream::iter(groups.into_values());
    groups
        .for_each_concurrent(CONCURRENCY_MAX, |group| {
            run_group(&cluster, programs, group, times, on_progress)
        })
        .await;
    let records = publish_overdue(client, scope, on_progress).await?;
    Ok(FinishedRun { checked_paths, records })
}

/// The result of [`run_due`].
pub struct FinishedRun {
    /// The secrets whose rotations existed when the run began.
    pub checked_paths: Vec<Path>,
    /// All rotations afterwards, including those that were added meanwhile.
    pub records: Vec<(Path, Rotation)>,
}

/// Fails for anybody but an operator until the steps after a restore are confirmed. A rotation may have been paused or
/// removed since the backups.
async fn require_finished_restore(
    client: &Client,
    replies: &[(u16, Result<StatusReply, Error>)],
    restored_ms: u64,
) -> Result<(), Error> {
    let awaits_confirmation = |status: &&StatusReply| {
        let can_confirm = status.restore.is_some() && status.feature_level >= symbolon_wire::AUDIT_GAPS_LEVEL;
        can_confirm && status.restore_confirmed_ms < restored_ms
    };
    let statuses = replies.iter().filter_map(|(_, reply)| reply.as_ref().ok());
    if statuses.filter(awaits_confirmation).count() <= replies.len() / 2 {
        return Ok(());
    }
    match client.operators().await {
        Ok(operators)
            if operators
                .list
                .iter()
                .any(|operator| operator.id == client.identity().principal()) =>
        {
            Ok(())
        }
        Err(error) if error.code != Code::Denied => Err(error),
        _ => Err(
            Error::new(Code::Conflict, "the cluster was restored, so scheduled rotations wait")
                .next("an operator must do the steps that symbolon status lists"),
        ),
    }
}

/// Runs, one after the other, the password rotations that use the same database or the same rotation program.
async fn run_group(
    cluster: &ClusterRecords,
    programs: &Programs,
    group: Vec<(Path, Rotation)>,
    times: ClusterTimes,
    on_progress: ProgressFn<'_>,
) {
    // The reason why the database is not tried again, and whether it also blocks rotations that are not due yet.
    let mut group_failure: Option<(String, bool)> = None;
    for (path, rotation_record) in group {
        let on_progress = |progress: Result<String, Error>| {
            on_progress(progress.map_err(|error| error.because(format!("while rotating {path}"))))
        };
        let request = RotationRequest {
            force: times.is_stale(&rotation_record),
            leaked: false,
            now_ms: times.now_ms,
            restored_ms: times.restored_ms,
        };
        let blocked_reason = match (
            cluster.check_against_policies(path.as_str(), &rotation_record),
            &group_failure,
        ) {
            (Err(error), _) => {
                on_progress(Err(error.clone()));
                error.message.clone()
            }
            (_, Some((reason, blocks_all)))
                if *blocks_all
                    || rotation_record.is_in_progress()
                    || rotation_record.due_ms() <= request.now_ms
                    || request.force =>
            {
                reason.clone()
            }
            (_, Some(_)) => continue,
            (_, None) => {
                let result = run(cluster, programs, path.as_str(), request, &|_| {}).await;
                if let Err(OperationError::Account(cause)) = &result
                    && (cause.is_manager_login_rejected() || cause.is_unreachable())
                {
                    group_failure = Some((cause.summary(), cause.is_manager_login_rejected()));
                }
                let progress = result
                    .map_err(failed)
                    .and_then(|outcome| describe_outcome(&path, &outcome));
                progress.transpose().into_iter().for_each(on_progress);
                continue;
            }
        };
        let record_reason = |rotation: &mut Rotation| rotation.held_up = Some(blocked_reason.clone());
        if let Err(error) = update_rotation(
            &ClusterRecords::new(cluster.client.clone()),
            path.as_str(),
            record_reason,
        )
        .await
        {
            on_progress(Err(failed(error)));
        }
    }
}

/// Returns a message that describes the outcome of a password rotation. Returns `None` if the rotation was not due or
/// is paused, because cron sends a mail for any output.
///
/// # Errors
/// Fails if the rotation must wait for sessions to close.
pub fn describe_outcome(path: &Path, outcome: &Outcome) -> Result<Option<String>, Error> {
    match outcome {
        Outcome::Rotated(account) => Ok(Some(format!("{path}: {account} works now, with a new password"))),
        Outcome::Replaced => Ok(Some(format!("{path} has a new value"))),
        Outcome::NotDue(_) | Outcome::Paused => Ok(None),
        Outcome::Postponed { account, sessions } => {
            let error = Error::new(
                Code::Local,
                format!("{path} is postponed: programs still use {account}, and would be cut off"),
            );
            let next = "restart them, so that they use the current credentials; or, after a leak: --leaked";
            Err(sessions.iter().fold(error, Error::because).next(next))
        }
    }
}
