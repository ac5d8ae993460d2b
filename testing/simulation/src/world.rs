//! Starts a new cluster for a run: roster, machines, operators, agents.

use crate::client_environment::Surroundings;
use crate::clock::Epoch;
use crate::cluster::{Cluster, PrepareDisk};
use crate::environment::{Liar, Site};
use crate::error::RunError;
use crate::grants::{Grants, agent_name};
use crate::history::Recorder;
use crate::limits::{NODES, SETUP};
use crate::net::Net;
use crate::rng::Dice;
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
use symbolon_node_core::Standing;
use symbolon_sabotage::Bug;
use symbolon_state::testing::World as Fixture;
use symbolon_wire::ids::PrincipalId;
use tokio::time::Instant;

/// Signatures to remember: three nodes and all clients check the same ones again and again, which would take most of a
/// run's time.
const SIGNATURES_REMEMBERED: usize = 1 << 17;
/// How many operators there are; all of them sign.
const OPERATORS: usize = 2;

/// Runs on one thread, with virtual time and one seed, and with a seeded bug if one is given.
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
    pub(crate) site: Arc<Site>,
    pub(crate) cluster: Arc<Cluster>,
    pub(crate) operator: Operator,
    pub(crate) agents: Vec<Agent>,
    /// What surrounds the clients, for as long as it lives.
    pub(crate) clients: simulation::Guard,
}

impl World {
    /// Starts everything and waits until it works.
    pub(crate) async fn start(
        seed: u64,
        agents: u16,
        prepare: Option<PrepareDisk>,
        liar: Option<Liar>,
    ) -> Result<Self, RunError> {
        Self::of_nodes(NODES, seed, agents, prepare, liar).await
    }

    /// The same with any number of nodes.
    pub(crate) async fn of_nodes(
        nodes: u16,
        seed: u64,
        agents: u16,
        prepare: Option<PrepareDisk>,
        liar: Option<Liar>,
    ) -> Result<Self, RunError> {
        let mut fixture = Fixture::new(seed, usize::from(nodes), OPERATORS);
        let succession = succession::before(&mut fixture)?;
        let Fixture { nodes, operators, .. } = fixture;
        let identities = (1..=agents).map(|agent| identity(seed, agent));
        let identities: Vec<Arc<Identity>> = identities.collect::<Result<_, _>>()?;
        let numbered = || (1..).zip(&identities);
        let epoch = Epoch::start();
        let site = Arc::new(Site {
            seed,
            roster: Arc::new(succession.rosters.newest().clone()),
            succession,
            forged: Mutex::default(),
            provider: Arc::new(Remembering::new(AwsLc, SIGNATURES_REMEMBERED)),
            epoch,
            net: Net::start(seed, epoch),
            recorder: Recorder::new(epoch),
            agents: numbered().map(|(agent, one)| (*one.fingerprint(), agent)).collect(),
            principals: numbered().map(|(agent, one)| (one.principal(), agent)).collect(),
            liar,
        });
        let clients = simulation::install(seed, Surroundings(Arc::clone(&site)));
        let cluster = Cluster::new(Arc::clone(&site), nodes, prepare);
        cluster.start_all().await;
        if let Some(trouble) = cluster.troubles().into_iter().next() {
            return Err(trouble);
        }
        let ops = OpCounter::default();
        let late = || RunError::Late {
            what: "the first command",
            within_s: SETUP.as_secs(),
        };
        let operators = (1..).zip(operators).map(|(number, one): (u16, _)| {
            let name = format!("spiffe://sim/operator/{number}");
            let secret = Dice::new(seed, &name).secret();
            named(one.id, &name, one.key, secret)
        });
        let operators: Vec<Arc<Identity>> = operators.collect::<Result<_, _>>()?;
        let first = operators.first().map(Arc::clone).ok_or_else(late)?;
        let client = connect(&site, first).await?;
        let mut operator = Operator::new(Arc::clone(&site), client, operators, ops.clone());
        let until = Instant::now() + SETUP;
        while operator.grant(Grants::everything(agents)).await != ChangeOutcome::Done {
            if Instant::now() >= until {
                return Err(late());
            }
        }
        for (agent, identity) in numbered() {
            if operator.register(agent, identity).await != ChangeOutcome::Done {
                return Err(late());
            }
        }
        // A booted node answers once its keys are in the log.
        let serve = |cluster: &Cluster| {
            cluster
                .members()
                .iter()
                .all(|member| member.standing() == Standing::Serving)
        };
        if !cluster.eventually(SETUP, serve).await {
            return Err(RunError::Late {
                what: "the boot of all nodes",
                within_s: SETUP.as_secs(),
            });
        }
        let mut agents = Vec::new();
        for (agent, identity) in numbered() {
            let client = connect(&site, Arc::clone(identity)).await?;
            let identity = Arc::clone(identity);
            agents.push(Agent::new(Arc::clone(&site), agent, identity, client, ops.clone()));
        }
        Ok(Self {
            site,
            cluster,
            operator,
            agents,
            clients,
        })
    }
}

/// An agent's identity, drawn before the run because `Site` lists all agents.
fn identity(seed: u64, agent: u16) -> Result<Arc<Identity>, RunError> {
    let mut dice = Dice::new(seed, &format!("identity {agent}"));
    let id = PrincipalId(dice.bytes());
    let key = SigningKey::generate(dice.rng());
    named(id, &agent_name(agent), key, dice.secret())
}

/// The identity of a machine that joins: nodes do not know it.
pub(crate) fn stranger(seed: u64, node: u16) -> Result<Arc<Identity>, RunError> {
    let mut dice = Dice::new(seed, &format!("stranger {node}"));
    let id = PrincipalId(dice.bytes());
    let key = SigningKey::generate(dice.rng());
    named(id, &format!("spiffe://sim/stranger/{node}"), key, dice.secret())
}

fn named(id: PrincipalId, name: &str, key: SigningKey, secret: Secret<32>) -> Result<Arc<Identity>, RunError> {
    let identity = Identity::with_key(id, name, key, secret);
    identity.map(Arc::new).map_err(|bad| RunError::Client(bad.to_string()))
}
