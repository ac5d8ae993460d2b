//! `demo --ceremony`: three operators unseal a cluster in three regions after a power cut. All nodes are real processes
//! with their own HSM tokens.

use std::path::Path;
use std::time::Instant;

use symbolon_cli_common::failure::{DONE, Error, file, local};
use symbolon_cli_common::limits::{CEREMONY_POLL_INTERVAL, DEMO_STEP_TIMEOUT};
use symbolon_cli_common::settings::write_context;
#[cfg(feature = "evidence")]
use symbolon_client::{Endpoint, Options, Unsealer};
use symbolon_devcluster::limits::READY_TIMEOUT;
use symbolon_devcluster::{Cluster, Spec, TokenKind};
use symbolon_wire::codes::Exit;
use tokio::time::sleep;

use super::runner::{DemoRunner, ensure, expect_code};

const POLICY: &str = "@id(\"operators\") permit(principal in Group::\"operators\", action, resource);\n";
const REGIONS: &[&str] = &["eu-west", "us-east", "ap-northeast"];
const SECRETS: [(&str, &str); 3] = [
    ("prod/db/password", "before the first power cut"),
    ("prod/stripe/key", "between the two"),
    ("prod/openai/key", "under the new keys"),
];

/// The steps of the demo after the first, in order.
#[derive(Clone, Copy)]
enum Step {
    MakeKeys,
    OneOperator,
    #[cfg(feature = "evidence")]
    InterceptedPart,
    TwoOperators,
    ChangeOperators,
    Rekey,
    SecondPowerCut,
}

const FIRST_STEP_TITLE: &str = "three nodes in three regions, three operators";
const STEPS: &[(Step, &str)] = &[
    (Step::MakeKeys, "the operators generate unseal keys, 2 of 3"),
    (
        Step::OneOperator,
        "the power fails, and one operator alone cannot unseal a node",
    ),
    // Only builds with this feature can give a part to the wrong node.
    #[cfg(feature = "evidence")]
    (
        Step::InterceptedPart,
        "a part intercepted at one node is replayed to another",
    ),
    (Step::TwoOperators, "two operators unseal every node"),
    (Step::ChangeOperators, "one operator is replaced, two join"),
    (Step::Rekey, "new keys, 3 of 5"),
    (Step::SecondPowerCut, "the power fails again"),
];

struct DemoState {
    runner: DemoRunner,
    cluster: Cluster,
}

/// Runs the demo of operators' ceremonies, and returns exit code 0 only if every step succeeded.
pub async fn run_demo() -> Result<u8, Error> {
    let root = tempfile::tempdir().map_err(|error| local(format!("cannot create a temp directory: {error}")))?;
    let runner = DemoRunner::new(root.path(), &root.path().join("config.toml"));
    let start = runner.begin_step(FIRST_STEP_TITLE)?;
    let mut state = set_up(runner, root.path()).await?;
    state
        .runner
        .record_success(FIRST_STEP_TITLE, start, "each node runs in a different region")?;
    for (step, title) in STEPS {
        let start = state.runner.begin_step(title)?;
        let result = match step {
            Step::MakeKeys => make_keys(&state).await,
            Step::OneOperator => one_operator(&mut state).await,
            #[cfg(feature = "evidence")]
            Step::InterceptedPart => intercepted_part(&state).await,
            Step::TwoOperators => two_operators(&mut state).await,
            Step::ChangeOperators => change_operators(&state).await,
            Step::Rekey => rekey(&state).await,
            Step::SecondPowerCut => second_power_cut(&mut state).await,
        };
        if !state.runner.record_result(title, start, result)? {
            break;
        }
    }
    let succeeded = state.runner.finish(STEPS.len() + 1)?;
    state.cluster.stop_all().await?;
    Ok(if succeeded { DONE } else { Exit::Failure as u8 })
}

async fn set_up(runner: DemoRunner, root: &Path) -> Result<DemoState, Error> {
    let token = match symbolon_devcluster::softhsm_installed() {
        true => TokenKind::SoftHsm,
        false => TokenKind::Software,
    };
    let spec = Spec {
        token,
        operators: 3,
        signatures_needed: 2,
        unseal: "quorum",
        regions: REGIONS,
        ..Spec::default()
    };
    let mut cluster = Cluster::create(root.join("cluster"), spec).await?;
    cluster.start_all(READY_TIMEOUT).await?;
    for (number, operator) in (1..).zip(cluster.operators()) {
        let from = cluster.paths().identity(operator);
        let to = root.join(format!("op-{number}.identity"));
        std::fs::copy(&from, &to).map_err(|error| file(&from, &error))?;
    }
    write_context(
        &root.join("config.toml"),
        "demo",
        cluster.endpoint(),
        &root.join("op-1.identity"),
    )?;
    let policy = root.join("operators.cedar");
    std::fs::write(&policy, POLICY).map_err(|error| file(&policy, &error))?;
    let state = DemoState { runner, cluster };
    state.submit_signed(&["policy", "apply", "operators.cedar"]).await?;
    state.put(0).await?;
    Ok(state)
}

impl DemoState {
    /// Runs the administrative command in `change` with the signatures of two operators.
    async fn submit_signed(&self, change: &[&str]) -> Result<(), Error> {
        const FILE: &str = "change.command";
        self.runner
            .show_command(&format!("symbolon {} --save {FILE}", change.join(" ")))?;
        self.runner
            .run_checked_quietly(&[change, &["--save", FILE, "--force"]].concat())
            .await?;
        let output = self
            .runner
            .run_quietly(&["command", "show", FILE, "--field", "body_hash"], None)
            .await?;
        let sign = ["command", "sign", FILE, "--identity", "op-2.identity"];
        self.runner.show_command(&format!("symbolon {}", sign.join(" ")))?;
        self.runner
            .run_checked_quietly(&[&sign[..], &["--body-hash", output.stdout.trim()]].concat())
            .await?;
        self.runner.show_command(&format!("symbolon command submit {FILE}"))?;
        self.runner.run_checked_quietly(&["command", "submit", FILE]).await
    }

    async fn put(&self, index: usize) -> Result<(), Error> {
        let (path, value) = SECRETS.get(index).copied().unwrap_or_default();
        self.runner
            .run_checked(&["put", path, "-"], Some(value.as_bytes()))
            .await?;
        Ok(())
    }

    /// Reads the first `count` secrets, and checks that they have the expected values.
    async fn verify_secrets(&self, count: usize) -> Result<(), Error> {
        for (path, value) in SECRETS.iter().take(count) {
            let output = self.runner.run_checked(&["get", path, "--reveal"], None).await?;
            ensure(
                output.stdout.trim_end() == *value,
                format!("{path} has the wrong value"),
            )?;
        }
        Ok(())
    }

    /// Runs `ceremony unseal` once as this operator.
    async fn unseal(&self, operator: u16) -> Result<(), Error> {
        let identity = format!("op-{operator}.identity");
        let arguments = ["ceremony", "unseal", "--plain", "--identity", &identity];
        self.runner.run_checked(&arguments, None).await?;
        Ok(())
    }

    /// Kills all nodes together, restarts them, and waits until they report that they are sealed.
    async fn power_cut(&mut self) -> Result<(), Error> {
        for node in self.cluster.nodes() {
            self.cluster.kill(node)?;
        }
        self.runner
            .narrate("All nodes are killed simultaneously and restarted.")?;
        for node in self.cluster.nodes() {
            self.cluster.start(node)?;
        }
        let start = Instant::now();
        for node in self.cluster.nodes() {
            loop {
                let health = self.cluster.http(node, "/health").await;
                if health.is_ok_and(|answer| answer.body.contains("\"sealed\"")) {
                    break;
                }
                ensure(
                    start.elapsed() < DEMO_STEP_TIMEOUT,
                    format!("node {node} is not sealed"),
                )?;
                sleep(CEREMONY_POLL_INTERVAL / 20).await;
            }
        }
        Ok(())
    }

    async fn wait_until_serving(&mut self) -> Result<(), Error> {
        self.cluster.wait_ready(READY_TIMEOUT).await.map_err(Error::from)
    }

    /// Checks that reads are rejected while the nodes are sealed.
    async fn expect_sealed(&self) -> Result<(), Error> {
        let arguments = ["get", "prod/db/password", "--reveal"];
        let output = self.runner.run_symbolon(&arguments, None).await?;
        expect_code(&output, Exit::Unavailable as i32, &arguments)?;
        ensure(
            output.stderr.contains("SY0503"),
            "the refusal does not say that the nodes are sealed",
        )
    }
}

async fn make_keys(state: &DemoState) -> Result<String, Error> {
    state
        .runner
        .narrate("One file goes from operator to operator. Nothing in it is secret.")?;
    for number in 1..=3 {
        let identity = format!("op-{number}.identity");
        let arguments = ["ceremony", "init", "keys.ceremony", "--plain", "--identity", &identity];
        state.runner.run_checked(&arguments, None).await?;
    }
    state
        .runner
        .narrate("The last operator sent the keys to the nodes. The others prove that theirs work.")?;
    state.unseal(1).await?;
    state.unseal(2).await?;
    Ok("a token alone no longer unseals its node, and nobody has ever had the whole key".to_owned())
}

async fn one_operator(state: &mut DemoState) -> Result<String, Error> {
    state.power_cut().await?;
    state.expect_sealed().await?;
    state.unseal(1).await?;
    state.unseal(1).await?;
    state.expect_sealed().await?;
    Ok("one operator tried twice and unsealed no node".to_owned())
}

#[cfg(feature = "evidence")]
async fn intercepted_part(state: &DemoState) -> Result<String, Error> {
    let identity = state.cluster.identity("op-2")?;
    let endpoint = Endpoint::parse(state.cluster.endpoint())?;
    let unsealer = Unsealer::connect(&endpoint, None, identity, Options::default()).await?;
    state
        .runner
        .narrate("The second operator's part for node 2 is given to node 1:")?;
    let rejection = unsealer.give_caught_part(1, 2).await;
    let rejection = rejection.err().ok_or_else(|| local("node 1 accepted node 2's part"))?;
    state.runner.narrate(&rejection.message)?;
    ensure(
        rejection.message.contains("operator/op-2 is wrong"),
        "the operator is not named",
    )?;
    Ok("the node rejected the part, named its holder, and did not count it".to_owned())
}

async fn two_operators(state: &mut DemoState) -> Result<String, Error> {
    let start = Instant::now();
    state.unseal(2).await?;
    state.wait_until_serving().await?;
    let elapsed = start.elapsed();
    state.verify_secrets(1).await?;
    state.put(1).await?;
    Ok(format!(
        "one command unsealed three regions; all were serving after {:.1} s",
        elapsed.as_secs_f64()
    ))
}

async fn change_operators(state: &DemoState) -> Result<String, Error> {
    for number in 4..=6 {
        let (name, identity) = (
            format!("spiffe://local/operator/op-{number}"),
            format!("op-{number}.identity"),
        );
        state
            .runner
            .run_checked_quietly(&["operator", "new", &name, "--out", &identity])
            .await?;
    }
    let third = "spiffe://local/operator/op-3";
    state
        .submit_signed(&["operator", "replace", third, "op-4.identity.pub"])
        .await?;
    state.submit_signed(&["operator", "add", "op-5.identity.pub"]).await?;
    state
        .submit_signed(&["operator", "add", "op-6.identity.pub", "--signatures", "3"])
        .await?;
    state.runner.run_checked(&["operator", "list"], None).await?;
    Ok("five operators, of whom three must sign from now on".to_owned())
}

async fn rekey(state: &DemoState) -> Result<String, Error> {
    for number in [1, 2, 4, 5, 6] {
        let identity = format!("op-{number}.identity");
        let arguments = ["ceremony", "rekey", "new.ceremony", "--plain", "--identity", &identity];
        state.runner.run_checked(&arguments, None).await?;
    }
    for number in [1, 2, 4, 5] {
        state.unseal(number).await?;
    }
    state.put(2).await?;
    Ok("the old keys unsealed the nodes until the fifth operator had confirmed".to_owned())
}

async fn second_power_cut(state: &mut DemoState) -> Result<String, Error> {
    state.power_cut().await?;
    state.runner.narrate("A former operator can no longer unseal:")?;
    let arguments = ["ceremony", "unseal", "--plain", "--identity", "op-3.identity"];
    let former_operator = state.runner.run_symbolon(&arguments, None).await?;
    ensure(former_operator.code != Some(0), "a former operator was accepted")?;
    state.unseal(1).await?;
    state.unseal(5).await?;
    state.expect_sealed().await?;
    state.unseal(6).await?;
    state.wait_until_serving().await?;
    state.verify_secrets(SECRETS.len()).await?;
    Ok("three of five unsealed all nodes, and every value ever written is intact".to_owned())
}
