//! Sets up the cluster and runs the read and write benchmarks. Each measurement becomes one row of a result table.

use crate::instructions;
use crate::load::{self, Kind, Load, LoadResult, Operation, Paths};
use crate::measure::{self, Usage};
use crate::table::Table;
use crate::{BenchError, Cli, put_options};
use bytes::Bytes;
use std::time::Duration;
use symbolon_client::{Client, Options, v1};
use symbolon_devcluster::{AgentSpec, Cluster, Spec};
use tempfile::TempDir;
use tokio::task::JoinSet;

/// The number of operations in flight, for benchmarks that vary another parameter.
const IN_FLIGHT: usize = 64;

/// The state of a benchmark run: a running cluster, its clients, and the results so far.
pub(crate) struct Bench<'a> {
    pub(crate) cli: &'a Cli,
    pub(crate) directory: TempDir,
    pub(crate) cluster: Cluster,
    pub(crate) operator: Client,
    pub(crate) client: Client,
    pub(crate) value: Bytes,
    pub(crate) paths: Paths,
    /// Additional clients, each with its own identity. They stay connected between benchmarks.
    clients: Vec<Client>,
    /// The resident memory of the largest node while the cluster was idle, in KiB.
    idle_kib: u64,
    /// The bytes on disk per secret and node.
    disk_bytes_per_secret: u64,
    can_count_instructions: bool,
}

impl<'a> Bench<'a> {
    pub(crate) async fn start(cli: &'a Cli) -> Result<Self, BenchError> {
        let directory = tempfile::Builder::new().prefix("symbolon-bench").tempdir()?;
        eprintln!("starting three nodes with three SoftHSM tokens …");
        let spec = Spec {
            log_level: "warn",
            ..Spec::default()
        };
        let mut cluster = Cluster::create(directory.path().join("cluster"), spec).await?;
        cluster.start_all(Duration::from_secs(30)).await?;
        tokio::time::sleep(Duration::from_secs(3)).await;
        let idle_kib = measure::max_resident_kib(&mut cluster)?;

        let operator = cluster.operator().await?;
        let policy = v1::PolicySource {
            name: "bench.cedar".to_owned(),
            text: "@id(\"bench\") permit(principal, action, resource);\n\
                   @id(\"jobs\") permit(principal is Job in Group::\"bench:sub=bench\", action, resource);"
                .to_owned(),
        };
        operator.set_policies(None, vec![policy]).await?;
        let agent = cluster
            .register_agent(&operator, AgentSpec::new("bench", &["benches"]))
            .await?;
        let client = cluster.client(agent, Options::default()).await?;
        let can_count_instructions = match instructions::check_support() {
            Ok(()) => true,
            Err(reason) => {
                eprintln!("no instructions per operation: {reason}");
                false
            }
        };
        let mut bench = Self {
            cli,
            directory,
            cluster,
            operator,
            client,
            value: vec![0x5a; cli.value_bytes].into(),
            paths: Paths {
                root: "bench",
                count: cli.secrets.max(1),
            },
            clients: Vec::new(),
            idle_kib,
            disk_bytes_per_secret: 0,
            can_count_instructions,
        };
        bench.fill().await?;
        Ok(bench)
    }

    async fn fill(&mut self) -> Result<(), BenchError> {
        eprintln!("writing {} secrets of {} bytes …", self.paths.count, self.value.len());
        let bytes_before = measure::disk_bytes(&self.cluster)?;
        load::fill(&[self.operation(Kind::Write)], 0..self.paths.count, &self.value).await?;
        tokio::time::sleep(Duration::from_secs(1)).await;
        let bytes_after = measure::disk_bytes(&self.cluster)?;
        self.disk_bytes_per_secret = bytes_after.saturating_sub(bytes_before) / (3 * self.paths.count as u64);
        Ok(())
    }

    pub(crate) fn operation(&self, kind: Kind) -> Operation {
        Operation::Symbolon {
            client: self.client.clone(),
            kind,
            paths: self.paths,
        }
    }

    /// Runs one load on the Symbolon cluster, and adds the result to `table` as a row.
    pub(crate) async fn measure_row(
        &mut self,
        table: &mut Table,
        name: &str,
        in_flight: usize,
        operations: Vec<Operation>,
    ) -> Result<LoadResult, BenchError> {
        eprintln!("{name} at {in_flight} …");
        let load = Load {
            operations,
            in_flight,
            seconds: self.cli.seconds,
            value: self.value.clone(),
        };
        let before = Usage::now(&mut self.cluster, &self.operator).await?;
        let counter = match self.can_count_instructions {
            true => instructions::Counter::start(&measure::pids(&mut self.cluster)?),
            false => None,
        };
        let result = load.run().await?;
        let instruction_count = counter.and_then(instructions::Counter::stop);
        let mut usage = Usage::now(&mut self.cluster, &self.operator).await?.since(&before);
        usage.instructions = instruction_count;
        table.add(name, in_flight, &result, &usage);
        Ok(result)
    }

    /// Returns `count` clients, each with its own identity and connections.
    pub(crate) async fn connect_clients(&mut self, count: usize) -> Result<Vec<Client>, BenchError> {
        if self.clients.len() < count {
            eprintln!("connecting {count} clients …");
        }
        while self.clients.len() < count {
            let name = format!("client-{}", self.clients.len());
            let agent = AgentSpec::new(&name, &["benches"]);
            let agent = self.cluster.register_agent(&self.operator, agent).await?;
            self.clients.push(self.cluster.client(agent, Options::default()).await?);
        }
        Ok(self.clients.iter().take(count).cloned().collect())
    }

    /// Measures reads and writes from many clients, each with one operation in flight.
    pub(crate) async fn clients(&mut self) -> Result<(), BenchError> {
        let mut table = Table::new();
        let mut counts = self.cli.clients.clone();
        counts.sort_unstable();
        for count in counts {
            let clients = self.connect_clients(count).await?;
            for kind in [Kind::Read, Kind::Write] {
                let paths = self.paths;
                let operations = clients.iter().map(|client| Operation::Symbolon {
                    client: client.clone(),
                    kind,
                    paths,
                });
                let operations = operations.collect();
                let name = format!("{kind}, {count} clients");
                self.measure_row(&mut table, &name, count, operations).await?;
            }
        }
        table.print();
        Ok(())
    }

    /// Measures reads of secrets that were each written by a different author, with its own sealing session.
    pub(crate) async fn dealers(&mut self) -> Result<(), BenchError> {
        let count = self.cli.dealers;
        if count == 0 {
            return Ok(());
        }
        eprintln!("writing {count} secrets by {count} authors …");
        let paths = Paths { root: "dealers", count };
        for first in (0..count).step_by(32) {
            let mut authors = JoinSet::new();
            for number in first..count.min(first + 32) {
                let name = format!("dealer-{number}");
                let agent = self
                    .cluster
                    .register_agent(&self.operator, AgentSpec::new(&name, &["benches"]))
                    .await?;
                let client = self.cluster.client(agent, Options::default()).await?;
                let path = paths.path(number);
                let value = self.value.clone();
                authors.spawn(async move { client.put(&path, &value, put_options()).await });
            }
            while let Some(result) = authors.join_next().await {
                result??;
            }
        }

        let mut table = Table::new();
        for &in_flight in &self.cli.in_flight {
            let operation = Operation::Symbolon {
                client: self.client.clone(),
                kind: Kind::Read,
                paths,
            };
            let name = format!("read, {count} authors");
            self.measure_row(&mut table, &name, in_flight, vec![operation]).await?;
        }
        table.print();
        Ok(())
    }

    /// Measures reads, writes and restarts with a growing number of stored secrets.
    pub(crate) async fn scale(&mut self) -> Result<(), BenchError> {
        let mut table = Table::new();
        let mut lines = Vec::new();
        let mut counts = self.cli.scale.clone();
        counts.sort_unstable();
        for count in counts {
            if count > self.paths.count {
                eprintln!("writing up to {count} secrets …");
                let first = self.paths.count;
                self.paths.count = count;
                load::fill(&[self.operation(Kind::Write)], first..count, &self.value).await?;
            }
            // Secrets are never removed, so a count below the current one cannot be measured.
            let count = self.paths.count;
            for kind in [Kind::Read, Kind::Write] {
                let name = format!("{kind}, {count} secrets");
                let operations = vec![self.operation(kind)];
                self.measure_row(&mut table, &name, IN_FLIGHT, operations).await?;
            }
            let memory = measure::max_resident_kib(&mut self.cluster)?;
            let disk = measure::disk_bytes(&self.cluster)? / 3;
            let restart = self.restart().await?;
            lines.push(format!(
                "at {count} secrets: {} MiB a node, {} MiB on disk, all nodes killed and started to the first value {:.2} s",
                memory / 1024,
                disk >> 20,
                restart.as_secs_f64()
            ));
        }
        table.print();
        lines.iter().for_each(|line| println!("{line}"));
        Ok(())
    }

    pub(crate) fn print_resource_usage(&mut self) -> Result<(), BenchError> {
        let after = measure::max_resident_kib(&mut self.cluster)?;
        println!("idle node            {} MiB", self.idle_kib / 1024);
        println!("node after the load  {} MiB", after / 1024);
        println!(
            "disk per secret      {} bytes a node, log included",
            self.disk_bytes_per_secret
        );
        Ok(())
    }

    pub(crate) async fn stop(mut self) -> Result<(), BenchError> {
        self.cluster.stop_all().await?;
        Ok(())
    }
}
