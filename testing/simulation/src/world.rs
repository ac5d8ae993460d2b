//! Starts a new cluster for a run: roster, machines, operators, agents.

use crate::client_environment::ClientEnvironment;
use crate::clock::StartTime;
use crate::cluster::{Cluster, PrepareDisk};
use crate::environment::{Environment, Liar};
use crate::error::RunError;
use crate::grants::{Grants, agent_name};
use crate::history::Recorder;
use crate::limits::{NODES, SETUP_TIMEOUT};
use crate::net::Net;
use crate::rng::SeededRng;
use crate::succession;
use crate::workload::{Agent, ChangeOutcome, OpCounter, Operator, connect};
use parking_lot::Mutex;
use std::future::Future;
use std::sync::Arc;
use symbolon_client::{Identity, simulation};
use symbolon_consensus::Runtime;
use symbolon_crypto::provider::{AwsLc, Remembering};
use symbolon_crypto::secret::Secret;
use symbolon_crypto::sign::SigningKey;
use symbolon_node_core::ServingState;
use symbolon_sabotage::Bug;
use symbolon_state::testing::TestCluster as Fixture;
use symbolon_wire::ids::PrincipalId;
use tokio::time::Instant;

/// The capacity of the cache of verified signatures. Three nodes and all clients check the same ones again and again,
/// which would take most of a run's time.
const SIGNATURE_CACHE_SIZE: usize = 1 << 17;
/// How many operators there are; all of them sign.
const OPERATORS: usize = 2;

/// Runs the future `run` on one thread, with virtual time and one seed, and with a seeded bug if one is given.
///
/// # Errors
/// [`RunError::Runtime`].
pub(crate) fn simulate<T>(seed: u64, bug: Option<Bug>, run: impl Future<Output = T>) -> Result<T, RunError> {
    let _seeded = Runtime::seed(seed);
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_time()
        .start_paused(true)
        .build()?;
    Ok(symbolon_sabotage::with(bug, || runtime.block_on(run)))
}

/// A running cluster, its operators, and agents that are registered and may read everything.
pub(crate) struct World {
    pub(crate) environment: Arc<Environment>,
    pub(crate) cluster: Arc<Cluster>,
    pub(crate) operator: Operator,
    pub(crate) agents: Vec<Agent>,
    /// The guard that keeps the clients' simulated clock and network installed until it is dropped.
    pub(crate) client_guard: simulation::Guard,
}

impl World {
    /// Starts a cluster of the default size with its operators and agents, and waits until all nodes serve.
    pub(crate) async fn start(
        seed: u64,
        agents: u16,
        prepare: Option<PrepareDisk>,
        liar: Option<Liar>,
    ) -> Result<Self, RunError> {
        Self::start_with_nodes(NODES, seed, agents, prepare, liar).await
    }

    /// Like [`World::start`], but with any number of nodes.
    pub(crate) async fn start_with_nodes(
        nodes: u16,
        seed: u64,
        agents: u16,
        prepare: Option<PrepareDisk>,
        liar: Option<Liar>,
    ) -> Result<Self, RunError> {
        let mut fixture = Fixture::new(seed, usize::from(nodes), OPERATORS);
        let succession = succession::generate_history(&mut fixture)?;
        let Fixture { nodes, operators, .. } = fixture;
        let identities = (1..=agents).map(|agent| agent_identity(seed, agent));
        let identities: Vec<Arc<Identity>> = identities.collect::<Result<_, _>>()?;
        let numbered = || (1..).zip(&identities);
        let start_time = StartTime::start();
        let environment = Arc::new(Environment {
            seed,
            roster: Arc::new(succession.rosters.newest().clone()),
            succession,
            forged_steps: Mutex::default(),
            provider: Arc::new(Remembering::new(AwsLc, SIGNATURE_CACHE_SIZE)),
            start_time,
            net: Net::start(seed, start_time),
            recorder: Recorder::new(start_time),
            agents: numbered()
                .map(|(agent, identity)| (*identity.fingerprint(), agent))
                .collect(),
            principals: numbered()
                .map(|(agent, identity)| (identity.principal(), agent))
                .collect(),
            liar,
        });
        let client_guard = simulation::install(seed, ClientEnvironment(Arc::clone(&environment)));
        let cluster = Cluster::new(Arc::clone(&environment), nodes, prepare);
        cluster.start_all().await;
        if let Some(error) = cluster.take_start_errors().into_iter().next() {
            return Err(error);
        }

        // Connect the operators, set the policies and register the agents.
        let ops = OpCounter::default();
        let timeout_error = || RunError::Late {
            what: "the first command",
            within_s: SETUP_TIMEOUT.as_secs(),
        };
        let operators = (1..).zip(operators).map(|(number, author): (u16, _)| {
            let name = format!("spiffe://sim/operator/{number}");
            let secret = SeededRng::new(seed, &name).secret();
            build_identity(author.id, &name, author.key, secret)
        });
        let operators: Vec<Arc<Identity>> = operators.collect::<Result<_, _>>()?;
        let first = operators.first().map(Arc::clone).ok_or_else(timeout_error)?;
        let client = connect(&environment, first).await?;
        let mut operator = Operator::new(Arc::clone(&environment), client, operators, ops.clone());
        let deadline = Instant::now() + SETUP_TIMEOUT;
        while operator.grant(Grants::everything(agents)).await != ChangeOutcome::Done {
            if Instant::now() >= deadline {
                return Err(timeout_error());
            }
        }
        for (agent, identity) in numbered() {
            if operator.register(agent, identity).await != ChangeOutcome::Done {
                return Err(timeout_error());
            }
        }
        // A booted node answers once its keys are in the log.
        let all_serving = |cluster: &Cluster| {
            cluster
                .members()
                .iter()
                .all(|member| member.serving_state() == ServingState::Serving)
        };
        if !cluster.eventually(SETUP_TIMEOUT, all_serving).await {
            return Err(RunError::Late {
                what: "the boot of all nodes",
                within_s: SETUP_TIMEOUT.as_secs(),
            });
        }
        let mut agents = Vec::new();
        for (agent, identity) in numbered() {
            let client = connect(&environment, Arc::clone(identity)).await?;
            let identity = Arc::clone(identity);
            agents.push(Agent::new(
                Arc::clone(&environment),
                agent,
                identity,
                client,
                ops.clone(),
            ));
        }
        Ok(Self {
            environment,
            cluster,
            operator,
            agents,
            client_guard,
        })
    }
}

/// Generates an agent's identity. This happens before the run, because `Environment` lists all agents.
fn agent_identity(seed: u64, agent: u16) -> Result<Arc<Identity>, RunError> {
    let mut rng = SeededRng::new(seed, &format!("identity {agent}"));
    let id = PrincipalId(rng.bytes());
    let key = SigningKey::generate(rng.inner_mut());
    build_identity(id, &agent_name(agent), key, rng.secret())
}

/// Generates the identity of a joining machine, which the nodes do not know.
pub(crate) fn unregistered_identity(seed: u64, node: u16) -> Result<Arc<Identity>, RunError> {
    let mut rng = SeededRng::new(seed, &format!("stranger {node}"));
    let id = PrincipalId(rng.bytes());
    let key = SigningKey::generate(rng.inner_mut());
    build_identity(id, &format!("spiffe://sim/stranger/{node}"), key, rng.secret())
}

fn build_identity(id: PrincipalId, name: &str, key: SigningKey, secret: Secret<32>) -> Result<Arc<Identity>, RunError> {
    let identity = Identity::with_key(id, name, key, secret);
    identity
        .map(Arc::new)
        .map_err(|error| RunError::Client(error.to_string()))
}
