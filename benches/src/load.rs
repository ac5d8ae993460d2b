//! Load generators. In a closed loop, each of `in_flight` tasks runs one operation after another until the time is up.
//! In an open loop, operations start at a fixed rate.

use crate::grpc::{Connection, GrpcError, PutRequest, PutResponse};
use crate::logins::Connector;
use crate::put_options;
use crate::vault::{self, VaultError};
use bytes::Bytes;
use std::fmt;
use std::ops::Range;
use std::time::{Duration, Instant};
use symbolon_client::{Client, Error};
use tokio::task::{JoinError, JoinSet};

/// The kind of request that a load sends.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Kind {
    Read,
    Write,
}

impl fmt::Display for Kind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Read => "read",
            Self::Write => "write",
        })
    }
}

#[derive(Debug, thiserror::Error)]
pub(crate) enum LoadError {
    #[error("the first failure of the load: {0}")]
    First(#[from] OperationError),
    #[error("a task of the load failed: {0}")]
    Task(#[from] JoinError),
}

/// The error of a single failed operation.
#[derive(Debug, thiserror::Error)]
pub(crate) enum OperationError {
    #[error(transparent)]
    Symbolon(#[from] Error),
    #[error("etcd: {0}")]
    Etcd(#[from] GrpcError),
    #[error("Vault: {0}")]
    Vault(#[from] VaultError),
}

/// The paths of the secrets that a load uses: `count` paths under the folder `root`.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Paths {
    pub(crate) root: &'static str,
    pub(crate) count: usize,
}

impl Paths {
    /// Returns the path of the secret with index `number`. The paths are spread over 100 folders.
    pub(crate) fn path(self, number: usize) -> String {
        let number = number % self.count.max(1);
        format!("{}/{}/{number}", self.root, number % 100)
    }
}

/// An operation to benchmark, together with the client that performs it. Clones share the client's connection.
#[derive(Clone)]
pub(crate) enum Operation {
    Symbolon {
        client: Client,
        kind: Kind,
        paths: Paths,
    },
    Etcd {
        connection: Connection,
        paths: Paths,
    },
    Vault {
        connection: vault::Connection,
        kind: Kind,
        paths: Paths,
    },
    Connect(Connector),
    Lease(Client),
    /// Gets a JWT.
    Token(Client),
    /// Gets a certificate.
    Certificate(Client),
}

impl Operation {
    async fn run_once(&self, number: usize, value: &Bytes) -> Result<(), OperationError> {
        match self {
            Self::Symbolon { client, kind, paths } => {
                let path = paths.path(number);
                match kind {
                    Kind::Read => client.get(&path, None, "bench").await.map(|_| ())?,
                    Kind::Write => client.put(&path, value, put_options()).await.map(|_| ())?,
                }
            }
            Self::Etcd { connection, paths } => {
                let put = PutRequest {
                    key: paths.path(number).into_bytes().into(),
                    value: value.clone(),
                };
                connection.call::<PutResponse>("/etcdserverpb.KV/Put", &put).await?;
            }
            Self::Vault {
                connection,
                kind,
                paths,
            } => match kind {
                Kind::Read => connection.read(&paths.path(number)).await.map(drop)?,
                Kind::Write => connection.write(&paths.path(number), value).await?,
            },
            Self::Connect(connector) => connector.connect_once().await?,
            Self::Lease(client) => crate::leases::begin(client).await?.revoke().await?,
            Self::Token(client) => client.issue_token(crate::tokens::AUDIENCE, "bench").await.map(drop)?,
            Self::Certificate(client) => crate::tokens::get_certificate(client).await?,
        }
        Ok(())
    }
}

/// A closed-loop load, in which each task repeats one operation. Task `i` runs operation `i` modulo the number of
/// operations.
pub(crate) struct Load {
    pub(crate) operations: Vec<Operation>,
    pub(crate) in_flight: usize,
    pub(crate) seconds: u64,
    pub(crate) value: Bytes,
}

/// The operation counts and latencies that were measured during a load.
#[derive(Debug)]
pub(crate) struct LoadResult {
    pub(crate) operations: u64,
    pub(crate) failed: u64,
    pub(crate) seconds: f64,
    pub(crate) p50_ms: f64,
    pub(crate) p99_ms: f64,
    pub(crate) worst_ms: f64,
}

impl LoadResult {
    pub(crate) fn per_second(&self) -> f64 {
        self.operations as f64 / self.seconds
    }
}

/// The maximum number of attempts for each write in [`fill`].
const FILL_ATTEMPTS: u32 = 3;
/// The number of concurrent writes in [`fill`].
pub(crate) const FILL_IN_FLIGHT: usize = 64;

/// Writes the secrets with the indices `numbers`, which the read benchmarks use.
pub(crate) async fn fill(writers: &[Operation], numbers: Range<usize>, value: &Bytes) -> Result<(), LoadError> {
    let mut tasks: JoinSet<Result<(), LoadError>> = JoinSet::new();
    for (task, writer) in (0..FILL_IN_FLIGHT).zip(writers.iter().cloned().cycle()) {
        let numbers = numbers.clone().skip(task).step_by(FILL_IN_FLIGHT);
        let value = value.clone();
        tasks.spawn(async move {
            for number in numbers {
                // Retry, because the leader may change during the write. A second version does no harm here.
                let mut attempts = 0;
                while let Err(error) = writer.run_once(number, &value).await {
                    attempts += 1;
                    if attempts == FILL_ATTEMPTS {
                        return Err(LoadError::First(error));
                    }
                    eprintln!("retrying secret {number}: {error}");
                }
            }
            Ok(())
        });
    }
    while let Some(result) = tasks.join_next().await {
        result??;
    }
    Ok(())
}

impl Load {
    pub(crate) async fn run(self) -> Result<LoadResult, LoadError> {
        let started = Instant::now();
        let deadline = started + Duration::from_secs(self.seconds);
        let mut tasks = JoinSet::new();
        for (task, operation) in (0..self.in_flight).zip(self.operations.iter().cycle()) {
            let operation = operation.clone();
            let value = self.value.clone();
            let stride = self.in_flight;
            tasks.spawn(async move {
                let mut latencies = Vec::new();
                let mut failures = Vec::new();
                // Each task has secrets of its own, so that writers do not conflict.
                let mut number = task;
                while Instant::now() < deadline {
                    let operation_start = Instant::now();
                    match operation.run_once(number, &value).await {
                        Ok(()) => latencies.push(operation_start.elapsed()),
                        Err(error) => failures.push(error),
                    }
                    number += stride;
                }
                (latencies, failures)
            });
        }

        let mut latencies = Vec::new();
        let mut failed = 0;
        let mut first_error = None;
        while let Some(result) = tasks.join_next().await {
            let (mut task_latencies, failures) = result?;
            latencies.append(&mut task_latencies);
            failed += failures.len() as u64;
            first_error = first_error.or(failures.into_iter().next());
        }
        if let (true, Some(error)) = (latencies.is_empty(), first_error) {
            return Err(LoadError::First(error));
        }
        Ok(LoadResult::from_latencies(latencies, failed, started.elapsed()))
    }
}

/// An open-loop load, which starts `operations` in round-robin order at a fixed rate. Latency is measured from the time
/// an operation was due, so a delayed operation cannot hide the delay of later ones.
pub(crate) struct OpenLoad {
    pub(crate) operations: Vec<Operation>,
    pub(crate) per_second: u32,
    pub(crate) seconds: u64,
}

impl OpenLoad {
    /// Runs each operation once, without measuring it.
    pub(crate) async fn warm_up(&self, value: &Bytes) -> Result<(), LoadError> {
        for (number, operation) in self.operations.iter().enumerate() {
            operation.run_once(number, value).await?;
        }
        Ok(())
    }

    pub(crate) async fn run(&self, value: &Bytes) -> Result<LoadResult, LoadError> {
        let interval = Duration::from_secs(1) / self.per_second.max(1);
        let count = u64::from(self.per_second) * self.seconds;
        let mut tasks = JoinSet::new();
        let started = tokio::time::Instant::now();
        for (number, operation) in (0..count).zip(self.operations.iter().cycle()) {
            let due = started + interval * u32::try_from(number).unwrap_or(u32::MAX);
            tokio::time::sleep_until(due).await;
            let (operation, value) = (operation.clone(), value.clone());
            tasks.spawn(async move {
                let result = operation.run_once(number as usize, &value).await;
                result.map(|()| due.elapsed())
            });
        }

        let mut latencies = Vec::new();
        let mut failed = 0;
        let mut first_error = None;
        while let Some(result) = tasks.join_next().await {
            match result? {
                Ok(latency) => latencies.push(latency),
                Err(error) => {
                    failed += 1;
                    first_error = first_error.or(Some(error));
                }
            }
        }
        if let (true, Some(error)) = (latencies.is_empty(), first_error) {
            return Err(LoadError::First(error));
        }
        Ok(LoadResult::from_latencies(latencies, failed, started.elapsed()))
    }
}

impl LoadResult {
    fn from_latencies(mut latencies: Vec<Duration>, failed: u64, elapsed: Duration) -> Self {
        latencies.sort_unstable();
        let percentile_ms = |fraction: f64| {
            let index = (latencies.len() as f64 * fraction) as usize;
            let latency = latencies.get(index.min(latencies.len().saturating_sub(1)));
            latency.map_or(0.0, Duration::as_secs_f64) * 1000.0
        };
        Self {
            operations: latencies.len() as u64,
            failed,
            seconds: elapsed.as_secs_f64(),
            p50_ms: percentile_ms(0.5),
            p99_ms: percentile_ms(0.99),
            worst_ms: percentile_ms(1.0),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn percentiles_and_rates_are_those_of_the_latencies() {
        let latencies = (1..=100).rev().map(Duration::from_millis).collect();
        let result = LoadResult::from_latencies(latencies, 3, Duration::from_secs(2));
        assert_eq!((result.operations, result.failed), (100, 3));
        assert!((result.per_second() - 50.0).abs() < 1e-9);
        assert!((result.p50_ms - 51.0).abs() < 1e-9 && (result.p99_ms - 100.0).abs() < 1e-9);
    }

    #[test]
    fn paths_are_as_many_as_there_are_secrets() {
        let paths = Paths {
            root: "bench",
            count: 250,
        };
        let mut distinct_paths: Vec<String> = (0..500).map(|number| paths.path(number)).collect();
        distinct_paths.sort();
        distinct_paths.dedup();
        assert_eq!(distinct_paths.len(), 250);
    }
}
