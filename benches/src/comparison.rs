//! The base benchmark: reads and writes at each concurrency, in turn with the same operations on Vault and etcd.

use crate::etcd::Etcd;
use crate::load::{self, Kind, Load, LoadResult, Operation};
use crate::measure::{self, UsageDelta};
use crate::plot::Plot;
use crate::rows::Bench;
use crate::servers::{self, Servers};
use crate::table::Table;
use crate::vault::Vault;
use crate::{BenchError, Rows};

/// The number of connections to etcd. etcd's own benchmark tool also uses several.
const ETCD_CONNECTIONS: usize = 8;

/// A running cluster of a product that Symbolon is compared with.
enum Reference {
    Vault(Vault),
    Etcd(Etcd),
}

impl Reference {
    fn name(&self) -> &'static str {
        match self {
            Self::Vault(_) => "Vault",
            Self::Etcd(_) => "etcd",
        }
    }

    fn servers(&self) -> &Servers {
        match self {
            Self::Vault(vault) => &vault.servers,
            Self::Etcd(etcd) => &etcd.servers,
        }
    }

    /// Returns the name of this product's row. Reads from etcd have none, because they are neither authorized nor logged.
    fn row_name(&self, kind: Kind) -> Option<&'static str> {
        match (self, kind) {
            (Self::Vault(_), Kind::Read) => Some("Vault read"),
            (Self::Vault(_), Kind::Write) => Some("Vault write"),
            (Self::Etcd(_), Kind::Read) => None,
            (Self::Etcd(_), Kind::Write) => Some("etcd put"),
        }
    }
}

impl Bench<'_> {
    /// Runs the base benchmark, and prints the results.
    pub(crate) async fn base(&mut self) -> Result<(), BenchError> {
        let references = self.start_references().await?;
        let mut table = Table::new();
        let mut plot = Plot::default();
        let mut ratios = Vec::new();
        for (kind, name) in [(Kind::Read, "read"), (Kind::Write, "write")] {
            for &in_flight in &self.cli.in_flight {
                let operations = vec![self.operation(kind)];
                let ours = self.measure_row(&mut table, name, in_flight, operations).await?;
                plot.add(name, in_flight, &ours);
                for reference in &references {
                    let Some(row_name) = reference.row_name(kind) else {
                        continue;
                    };
                    eprintln!("{row_name} at {in_flight} …");
                    let (theirs, usage) = self.measure_reference(reference, kind, in_flight).await?;
                    table.add(row_name, in_flight, &theirs, &usage);
                    plot.add(row_name, in_flight, &theirs);
                    ratios.push(format!(
                        "{name} against {row_name}, {in_flight} in flight: {:.2} times the rate, {:.2} times the p50",
                        ours.per_second() / theirs.per_second(),
                        ours.p50_ms / theirs.p50_ms
                    ));
                }
            }
        }

        table.print();
        if let Some(file) = &self.cli.plot {
            plot.draw(file)?;
            println!("plot: {}", file.display());
        }
        println!("CPU time and syncs are per operation, for all three nodes together.");
        ratios.iter().for_each(|line| println!("{line}"));
        for reference in &references {
            let mib = reference.servers().max_resident_kib()? / 1024;
            println!("largest {} server after the load  {mib} MiB", reference.name());
        }
        Ok(())
    }

    /// Starts the products that are selected and installed.
    async fn start_references(&self) -> Result<Vec<Reference>, BenchError> {
        let directory = self.directory.path();
        let mut references = Vec::new();
        if self.is_available(Rows::Vault, "vault") {
            let vault = Reference::Vault(Vault::start(&directory.join("vault"), &self.cli.vault_engine).await?);
            let writers = self
                .reference_operations(&vault, Kind::Write, load::FILL_IN_FLIGHT)
                .await?;
            load::fill(&writers, 0..self.paths.count, &self.value).await?;
            references.push(vault);
        }
        if self.is_available(Rows::Etcd, "etcd") {
            references.push(Reference::Etcd(Etcd::start(&directory.join("etcd")).await?));
        }
        Ok(references)
    }

    /// Returns whether `rows` are selected and their program is installed. Prints its version, or that it is missing.
    fn is_available(&self, rows: Rows, program: &str) -> bool {
        if !self.cli.rows.contains(&rows) {
            return false;
        }
        let version = servers::version(program);
        match &version {
            Some(version) => println!("comparing with {version}"),
            None => println!("skipping the rows for {program}, because it is not on PATH"),
        }
        version.is_some()
    }

    async fn reference_operations(
        &self,
        reference: &Reference,
        kind: Kind,
        in_flight: usize,
    ) -> Result<Vec<Operation>, BenchError> {
        let paths = self.paths;
        Ok(match reference {
            Reference::Vault(vault) => {
                let connections = vault.connections(in_flight).await?.into_iter();
                connections
                    .map(|connection| Operation::Vault {
                        connection,
                        kind,
                        paths,
                    })
                    .collect()
            }
            Reference::Etcd(etcd) => {
                let connections = etcd.connections(ETCD_CONNECTIONS.min(in_flight)).await?.into_iter();
                connections
                    .map(|connection| Operation::Etcd { connection, paths })
                    .collect()
            }
        })
    }

    async fn measure_reference(
        &self,
        reference: &Reference,
        kind: Kind,
        in_flight: usize,
    ) -> Result<(LoadResult, UsageDelta), BenchError> {
        let load = Load {
            operations: self.reference_operations(reference, kind, in_flight).await?,
            in_flight,
            seconds: self.cli.seconds,
            value: self.value.clone(),
        };
        let servers_cpu_before = reference.servers().cpu_us()?;
        let client_cpu_before = measure::own_cpu_us()?;
        let result = load.run().await?;
        let usage = UsageDelta {
            nodes_us: reference.servers().cpu_us()? - servers_cpu_before,
            client_us: measure::own_cpu_us()? - client_cpu_before,
            syncs: None,
            instructions: None,
        };
        Ok((result, usage))
    }
}
