//! The load driver behind `make bench`. It runs a real cluster of three processes and one client process on the same
//! machine. For comparison, it runs the same operations on Vault and etcd in turn, if they are installed.
//!
//! It runs closed loops of reads and writes with fixed numbers of operations in flight. For each loop it prints the
//! operations per second, the latency, the CPU-µs per operation for all nodes together and for the client, the
//! instructions if they can be counted, and the syncs per operation. At the end it prints the memory per node and the
//! bytes on disk per secret. Absolute figures depend on the machine, so compare only runs that were taken in
//! alternation.
#![forbid(unsafe_code)]

mod comparison;
mod etcd;
mod grpc;
mod instructions;
mod leases;
mod library;
mod load;
mod logins;
mod measure;
mod outages;
mod plot;
mod rows;
mod servers;
mod table;
mod tokens;
mod vault;
mod waiting;

use clap::{Parser, ValueEnum};
use load::LoadError;
use rows::Bench;
use std::path::PathBuf;
use std::process::ExitCode;
use symbolon_client::{Error as ClientError, PutOptions};
use symbolon_devcluster::{AgentError, ClusterError, CreateError};

/// Measures a local cluster: reads (2 of 3, durable audit) and writes of 1 KiB values, in turn with Vault and etcd.
#[derive(Parser)]
#[command(version)]
struct Cli {
    /// Seconds of load for each figure
    #[arg(long, default_value_t = 5)]
    seconds: u64,
    /// In flight at once
    #[arg(long, value_delimiter = ',', default_value = "1,16,64,256")]
    in_flight: Vec<usize>,
    /// Bytes of each value
    #[arg(long, default_value_t = 1024)]
    value_bytes: usize,
    /// Secrets that reads choose among
    #[arg(long, default_value_t = 1000)]
    secrets: usize,
    /// What is measured beside the base
    #[arg(
        long,
        value_delimiter = ',',
        default_value = "vault,etcd,clients,open,scale,dealers,logins,tokens,leases,waiting,failover,buffered"
    )]
    rows: Vec<Rows>,
    /// Vault's secrets engine; kv is faster, but keeps no versions
    #[arg(long, default_value = "kv-v2", value_parser = ["kv-v2", "kv"])]
    vault_engine: String,
    /// Connected clients, each with one operation in flight
    #[arg(long, value_delimiter = ',', default_value = "1,10,100,1000")]
    clients: Vec<usize>,
    /// Secrets kept, ascending; a million takes many minutes and gigabytes
    #[arg(long, value_delimiter = ',', default_value = "1000,10000")]
    scale: Vec<usize>,
    /// Reads a second of the open loop
    #[arg(long, default_value_t = 1000)]
    rate: u32,
    /// Connected agents of the open loop, and those that wait
    #[arg(long, default_value_t = 1000)]
    agents: usize,
    /// How often the leader is killed
    #[arg(long, default_value_t = 10)]
    kills: usize,
    /// Minutes of load, with the memory of each
    #[arg(long, default_value_t = 60)]
    soak_minutes: u32,
    /// Draws reads and writes over the number in flight, as SVG
    #[arg(long)]
    plot: Option<PathBuf>,
    /// Authors, each of one secret that is read
    #[arg(long, default_value_t = 1000)]
    dealers: usize,
    /// Live accounts beside which leases are measured
    #[arg(long, default_value_t = 10_000)]
    accounts: usize,
    /// Only measure the Rust library, on the cluster that `make bench-sdk` has started
    #[arg(long, exclusive = true)]
    library: bool,
}

/// Rows beside those of the base.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
enum Rows {
    /// Only the base
    None,
    /// Reads and writes on three Vault servers
    Vault,
    /// Puts to three members of etcd
    Etcd,
    /// One to many connected clients
    Clients,
    /// Few to many secrets
    Scale,
    /// Reads of secrets that many authors wrote
    Dealers,
    /// New connections, and logins with a platform's token on them
    Logins,
    /// JWTs, and reads beside them
    Tokens,
    /// Accounts for one run, on PostgreSQL
    Leases,
    /// Reads beside programs that wait for approvals
    Waiting,
    /// Reads at a fixed rate from many connected agents
    Open,
    /// The leader killed again and again
    Failover,
    /// Single reads that wait for no disk
    Buffered,
    /// Memory under load for an hour
    Soak,
}

#[derive(Debug, thiserror::Error)]
enum BenchError {
    #[error(transparent)]
    Create(#[from] CreateError),
    #[error(transparent)]
    Cluster(#[from] ClusterError),
    #[error(transparent)]
    Agent(#[from] AgentError),
    #[error(transparent)]
    Client(#[from] ClientError),
    #[error(transparent)]
    Load(#[from] LoadError),
    #[error(transparent)]
    Measure(#[from] measure::MeasureError),
    #[error(transparent)]
    Plot(#[from] plot::PlotError),
    #[error(transparent)]
    Etcd(#[from] etcd::EtcdError),
    #[error("Vault: {0}")]
    Vault(#[from] vault::VaultError),
    #[error("a node does not tell {0}")]
    Metric(String),
    #[error("a task failed: {0}")]
    Task(#[from] tokio::task::JoinError),
    #[error("{0}")]
    Io(#[from] std::io::Error),
}

fn main() -> ExitCode {
    let cli = Cli::parse();
    let result = match cli.library {
        true => library::print_read_times().map_err(BenchError::from),
        false => run(&cli),
    };
    match result {
        Ok(()) => ExitCode::SUCCESS,
        Err(failure) => {
            eprintln!("error: {failure}");
            ExitCode::FAILURE
        }
    }
}

#[tokio::main(worker_threads = 2)]
async fn run(cli: &Cli) -> Result<(), BenchError> {
    let mut bench = Bench::start(cli).await?;
    bench.base().await?;
    let is_selected = |rows: Rows| cli.rows.contains(&rows);
    if is_selected(Rows::Clients) {
        bench.clients().await?;
    }
    if is_selected(Rows::Open) {
        bench.open_loop().await?;
    }
    if is_selected(Rows::Dealers) {
        bench.dealers().await?;
    }
    if is_selected(Rows::Logins) {
        bench.logins().await?;
    }
    if is_selected(Rows::Tokens) {
        bench.tokens().await?;
    }
    if is_selected(Rows::Leases) {
        bench.leases().await?;
    }
    if is_selected(Rows::Waiting) {
        bench.waiting().await?;
    }
    if is_selected(Rows::Scale) {
        bench.scale().await?;
    }
    if is_selected(Rows::Failover) {
        bench.failover().await?;
    }
    if is_selected(Rows::Soak) {
        bench.soak().await?;
    }
    bench.print_resource_usage()?;
    if is_selected(Rows::Buffered) {
        bench.buffered().await?;
    }
    bench.stop().await
}

/// Returns the options that the benchmarks use for every write.
fn put_options() -> PutOptions {
    PutOptions::default()
}
