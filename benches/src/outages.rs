//! Measures how long the cluster is unavailable after the leader is killed or all nodes restart. Also measures reads
//! with buffered audit, reads at a fixed rate, and memory use under a long load.

use crate::load::{Kind, Operation};
use crate::measure;
use crate::rows::Bench;
use crate::{BenchError, put_options};
use std::time::{Duration, Instant};

/// How long a node may take to recover before the benchmark fails.
const RECOVERY_TIMEOUT: Duration = Duration::from_secs(120);
/// The delay between two attempts of a request during an outage.
const RETRY_DELAY: Duration = Duration::from_millis(5);

impl Bench<'_> {
    /// Kills the leader repeatedly, and measures the time from the kill to the next acknowledged write. The client
    /// writes immediately and retries until it succeeds, as a real client does.
    pub(crate) async fn failover(&mut self) -> Result<(), BenchError> {
        let rounds = self.cli.kills;
        let mut durations = Vec::with_capacity(rounds);
        for round in 0..rounds {
            let leader = self.cluster.leader(&self.operator).await?;
            eprintln!("killing the leader, {} of {rounds} …", round + 1);
            self.cluster.kill(leader)?;
            let start = Instant::now();
            while let Err(error) = self.client.put("failover/key", &self.value, put_options()).await {
                if start.elapsed() > RECOVERY_TIMEOUT {
                    return Err(error.into());
                }
                tokio::time::sleep(RETRY_DELAY).await;
            }
            eprintln!("… written again after {:.2} s", start.elapsed().as_secs_f64());
            durations.push(start.elapsed());

            self.cluster.start(leader)?;
            self.cluster.wait_ready(RECOVERY_TIMEOUT).await?;
            // All three nodes take part again before the next kill.
            self.client
                .put(
                    "failover/key",
                    &self.value,
                    symbolon_client::PutOptions {
                        level: symbolon_client::Level::Full,
                        ..put_options()
                    },
                )
                .await?;
        }

        durations.sort_unstable();
        let median = durations.get(durations.len() / 2);
        let worst = durations.last();
        if let (Some(median), Some(worst)) = (median, worst) {
            println!(
                "leader killed to next acknowledged write: {:.2} s in the middle, {:.2} s at worst of {rounds}",
                median.as_secs_f64(),
                worst.as_secs_f64()
            );
        }
        Ok(())
    }

    /// Kills and restarts all nodes. Returns the time from the start of the processes to the first successful read.
    pub(crate) async fn restart(&mut self) -> Result<Duration, BenchError> {
        for node in self.cluster.nodes() {
            self.cluster.kill(node)?;
        }
        let start = Instant::now();
        for node in self.cluster.nodes() {
            self.cluster.start(node)?;
        }
        let path = self.paths.path(0);
        while let Err(error) = self.client.get(&path, None, "bench").await {
            if start.elapsed() > RECOVERY_TIMEOUT {
                return Err(error.into());
            }
            tokio::time::sleep(RETRY_DELAY).await;
        }
        let elapsed = start.elapsed();
        self.cluster.wait_ready(RECOVERY_TIMEOUT).await?;
        Ok(elapsed)
    }

    /// Measures sequential reads with buffered audit, where nodes respond before their audit record is synced.
    pub(crate) async fn buffered(&mut self) -> Result<(), BenchError> {
        self.cluster.stop_all().await?;
        for node in self.cluster.nodes() {
            let config = self.cluster.paths().config(node);
            let text = std::fs::read_to_string(&config)?;
            std::fs::write(&config, text.replace("audit = \"durable\"", "audit = \"buffered\""))?;
        }
        self.cluster.start_all(RECOVERY_TIMEOUT).await?;
        let mut table = crate::table::Table::new();
        let operations = vec![self.operation(Kind::Read)];
        self.measure_row(&mut table, "read, buffered audit", 1, operations)
            .await?;
        table.print();
        Ok(())
    }

    /// Runs reads and writes for many minutes, and prints the memory of the largest node after each minute.
    pub(crate) async fn soak(&mut self) -> Result<(), BenchError> {
        for minute in 0..self.cli.soak_minutes {
            let operations = vec![self.operation(Kind::Read), self.operation(Kind::Write)];
            let load = crate::load::Load {
                operations,
                in_flight: 32,
                seconds: 60,
                value: self.value.clone(),
            };
            let result = load.run().await?;
            let memory = measure::max_resident_kib(&mut self.cluster)?;
            let metrics = self.fetch_metrics().await?;
            println!(
                "minute {:>3}: {:>6.0} operations/s, largest node {} MiB; memtables {}, blocks {}, index and filter of files {}",
                minute + 1,
                result.per_second(),
                memory / 1024,
                max_metric(&metrics, "symbolon_store_memtable_bytes")? >> 20,
                max_metric(&metrics, "symbolon_store_cache_bytes")? >> 20,
                max_metric(&metrics, "symbolon_store_reader_bytes")? >> 20,
            );
        }
        Ok(())
    }

    /// Fetches the `/metrics` page of each node.
    async fn fetch_metrics(&self) -> Result<Vec<String>, BenchError> {
        let mut pages = Vec::new();
        for node in self.cluster.nodes() {
            pages.push(self.cluster.http(node, "/metrics").await?.body);
        }
        Ok(pages)
    }

    /// Measures reads that many connected clients send in turn at a fixed rate, without waiting for earlier responses.
    pub(crate) async fn open_loop(&mut self) -> Result<(), BenchError> {
        let clients = self.connect_clients(self.cli.agents).await?;
        let operations = clients
            .into_iter()
            .map(|client| Operation::Symbolon {
                client,
                kind: Kind::Read,
                paths: self.paths,
            })
            .collect();
        let load = crate::load::OpenLoad {
            operations,
            per_second: self.cli.rate,
            seconds: self.cli.seconds.max(5),
        };
        eprintln!("{} reads a second from {} clients …", self.cli.rate, self.cli.agents);
        // Every client reads once before the measurement.
        load.warm_up(&self.value).await?;
        let result = load.run(&self.value).await?;
        println!(
            "open loop, {} reads/s from {} connected agents: p50 {:.2} ms, p99 {:.2} ms, worst {:.2} ms, {} failed of {}",
            self.cli.rate,
            self.cli.agents,
            result.p50_ms,
            result.p99_ms,
            result.worst_ms,
            result.failed,
            result.operations
        );
        Ok(())
    }
}

/// Returns the largest value of `metric` on the nodes' metrics pages.
fn max_metric(pages: &[String], metric: &str) -> Result<u64, BenchError> {
    let value = |page: &String| {
        page.lines()
            .find_map(|line| line.strip_prefix(metric)?.trim().parse::<u64>().ok())
            .ok_or_else(|| BenchError::Metric(metric.to_owned()))
    };
    pages.iter().try_fold(0, |largest, page| Ok(value(page)?.max(largest)))
}
