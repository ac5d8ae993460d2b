//! The steps of the main demo, in order.

use std::fs;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use rand::distr::{Alphanumeric, SampleString};
use symbolon_cli_common::failure::{DONE, Error, file, local};
use symbolon_cli_common::settings::write_context;
use symbolon_client::{Client, Endpoint, Identity, Options};
use symbolon_devcluster::limits::READY_TIMEOUT;
use symbolon_devcluster::{Cluster, Spec};
use symbolon_wire::codes::Exit;
use symbolon_wire::tls;
use zeroize::Zeroizing;

use super::leader_failover;
use super::leaks::{self, LeakSearchInput};
use super::runner::{DemoRunner, ensure, expect_code};

/// The path of the demo's secret.
const SECRET: &str = "prod/stripe/key";

/// The policies of the demo.
const POLICIES: &str = r#"@id("operators-manage")
permit(
  principal in Group::"operators",
  action in [Action::"write", Action::"delete", Action::"list", Action::"readMetadata"],
  resource
);

@id("billing-reads-stripe")
permit(principal in Group::"billing", action == Action::"read", resource in Folder::"prod/stripe");

@id("contractors-never") @note("contractors have no production secrets")
forbid(principal in Group::"contractors", action, resource in Folder::"prod");
"#;

/// The file and line at which the last policy of `POLICIES` begins. The demo checks that a denial names this location.
const FORBID_LOCATION: &str = "policies/demo.cedar:11";

/// The titles of the main demo's steps, in order.
const TITLES: [&str; 9] = [
    "three nodes, three tokens",
    "a policy and two agents",
    "a secret is stored",
    "the allowed agent reads it",
    "the other agent is denied",
    "kill -9 during reads and writes",
    "core dumps right after a read",
    "the audit logs verify",
    "nobody ever held it",
];

/// The state that all steps of the demo share.
pub(crate) struct DemoState {
    pub(crate) stage: DemoRunner,
    pub(crate) cluster: Cluster,
    /// The directory with the user's files: configuration, identities and policies.
    pub(crate) user_directory: PathBuf,
    /// The value of the secret.
    pub(crate) value: Zeroizing<String>,
    /// The key material and the dumps that are collected for the leak search.
    pub(crate) evidence: LeakSearchInput,
}

/// Runs the demo, and returns exit code 0 only if every step succeeded. If `keep` names a directory, the demo leaves
/// its files there.
pub(crate) async fn run_demo(keep: Option<&Path>) -> Result<u8, Error> {
    let temporary = match keep {
        Some(_) => None,
        None => Some(tempfile::tempdir().map_err(|error| local(format!("cannot create a directory: {error}")))?),
    };
    let kept_directory = keep
        .map(|folder| std::path::absolute(folder).map_err(|error| file(folder, &error)))
        .transpose()?;
    let root = match (&kept_directory, &temporary) {
        (Some(kept_directory), _) => kept_directory.clone(),
        (None, Some(temporary)) => temporary.path().to_path_buf(),
        (None, None) => return Err(local("no working directory")),
    };
    let user = root.join("user");
    fs::create_dir_all(user.join("policies")).map_err(|error| file(&user, &error))?;
    let mut stage = DemoRunner::new(&user, &user.join("config.toml"));

    let [first, ..] = TITLES;
    let started_at = stage.begin_step(first)?;
    let cluster = match start_cluster(&stage, &root.join("cluster"), &user).await {
        Ok((cluster, proof)) => {
            stage.record_success(first, started_at, proof)?;
            cluster
        }
        Err(error) => {
            stage.record_failure(first, started_at, &error)?;
            stage.finish(TITLES.len())?;
            return Ok(Exit::Failure as u8);
        }
    };
    let value = Zeroizing::new(format!("sk_live_{}", Alphanumeric.sample_string(&mut rand::rng(), 40)));
    let mut world = DemoState {
        stage,
        cluster,
        user_directory: user,
        value,
        evidence: LeakSearchInput::default(),
    };
    for (number, title) in TITLES.iter().enumerate().skip(1) {
        let started_at = world.stage.begin_step(title)?;
        let result = match number {
            1 => apply_policies(&world).await,
            2 => put(&world).await,
            3 => read(&world).await,
            4 => read_denied(&world).await,
            5 => leader_failover::run_step(&mut world).await,
            6 => leaks::dump(&mut world).await,
            7 => verify_audit_logs(&world).await,
            _ => leaks::search(&mut world).await,
        };
        if !world.stage.record_result(title, started_at, result)? {
            break;
        }
    }
    let succeeded = world.stage.finish(TITLES.len())?;
    world.cluster.stop_all().await?;
    if let Some(kept_directory) = kept_directory {
        symbolon_cli_common::output::say(&format!("everything is in {}", kept_directory.display()));
    }
    Ok(if succeeded { DONE } else { Exit::Failure as u8 })
}

/// Runs step 1: creates and starts the cluster. Returns the cluster, and a summary of what the step verified.
async fn start_cluster(stage: &DemoRunner, folder: &Path, user: &Path) -> Result<(Cluster, String), Error> {
    stage.narrate("Each node creates its keys in its own PKCS#11 token. Operators and tokens sign the roster.")?;
    let mut cluster = Cluster::create(folder, Spec::default()).await?;
    let root = format!("{}/", folder.display());
    for step in cluster.setup_steps() {
        stage.show_command(&step.command_line.replace(&root, ""))?;
    }
    cluster.start_all(READY_TIMEOUT).await?;
    for name in ["operator", "billing-bot", "contractor-bot"] {
        let identity = if name == "operator" {
            cluster.paths().identity("op-1")
        } else {
            user.join(format!("{name}.identity"))
        };
        write_context(&user.join("config.toml"), name, cluster.endpoint(), &identity)?;
    }
    stage.run_checked(&["status"], None).await?;
    let operator = cluster.operator().await?;
    let mut tokens = Vec::new();
    for (node, response) in operator.status().await {
        let status = response?;
        ensure(
            status.tls_group == tls::GROUP,
            format!("node {node} uses the TLS group {}", status.tls_group),
        )?;
        tokens.push(status.token);
    }
    let distinct = tokens.iter().collect::<std::collections::BTreeSet<_>>().len();
    ensure(
        distinct == 3,
        format!("the nodes report {distinct} tokens instead of three"),
    )?;
    let pids = cluster
        .nodes()
        .into_iter()
        .map(|node| Ok(cluster.pid(node)?.to_string()));
    let pids = pids.collect::<Result<Vec<_>, Error>>()?.join(", ");
    Ok((
        cluster,
        format!(
            "processes {pids}; three different tokens; every connection uses {}",
            tls::GROUP
        ),
    ))
}

/// Runs step 2: applies the policies, and registers two agents.
async fn apply_policies(world: &DemoState) -> Result<String, Error> {
    let path = world.user_directory.join("policies/demo.cedar");
    fs::write(&path, POLICIES).map_err(|error| file(&path, &error))?;
    let stage = &world.stage;
    stage.narrate(POLICIES.trim_end())?;
    stage.run_checked(&["policy", "apply", "policies"], None).await?;
    for (name, group) in [("billing-bot", "billing"), ("contractor-bot", "contractors")] {
        let (id, out) = (format!("spiffe://local/agent/{name}"), format!("{name}.identity"));
        stage
            .run_checked(&["identity", "new", &id, "--out", &out, "--field", "principal"], None)
            .await?;
        let public = format!("{out}.pub");
        let register = [
            "agent",
            "register",
            &public,
            "--group",
            group,
            "--owner",
            "demo",
            "--purpose",
            "demo",
            "--expires",
            "1d",
        ];
        stage.run_checked(&register, None).await?;
    }
    Ok("signed by the operator, and verified and applied by every node".to_owned())
}

/// Runs step 3 of the demo, which stores the demo's secret in the cluster.
async fn put(world: &DemoState) -> Result<String, Error> {
    world
        .stage
        .narrate("Before the secret leaves this process, it is encrypted, and its key is split among three nodes.")?;
    world
        .stage
        .run_checked(&["put", SECRET, "-", "--wait", "full"], Some(world.value.as_bytes()))
        .await?;
    Ok("committed by a quorum; all three nodes have decrypted and verified their fragment".to_owned())
}

/// Runs step 4 of the demo, in which an agent with permission reads the demo's secret.
async fn read(world: &DemoState) -> Result<String, Error> {
    let arguments = [
        "--context",
        "billing-bot",
        "get",
        SECRET,
        "--purpose",
        "nightly invoices",
    ];
    world.stage.show_command(&format!("symbolon {}", arguments.join(" ")))?;
    let output = world.stage.run_quietly(&arguments, None).await?;
    expect_code(&output, 0, &arguments)?;
    ensure(
        output.stdout == *world.value,
        "the value that was read differs from the stored one",
    )?;
    world.stage.narrate(&format!(
        "  ({} bytes, equal to what was put; not shown here)",
        output.stdout.len()
    ))?;
    Ok("two of three nodes released a fragment each; the key commitment held".to_owned())
}

/// Runs step 5 of the demo, in which an agent without permission tries to read the secret and is denied.
async fn read_denied(world: &DemoState) -> Result<String, Error> {
    let arguments = ["--context", "contractor-bot", "get", SECRET];
    let output = world.stage.run_symbolon(&arguments, None).await?;
    expect_code(&output, Exit::Denied as i32, &arguments)?;
    ensure(output.stdout.is_empty(), "something was written to stdout")?;
    ensure(
        output.stderr.contains(FORBID_LOCATION),
        format!("the refusal does not name {FORBID_LOCATION}"),
    )?;
    Ok(format!("exit code 4; the refusal names {FORBID_LOCATION}"))
}

/// Runs step 8: verifies the audit logs.
async fn verify_audit_logs(world: &DemoState) -> Result<String, Error> {
    let stage = &world.stage;
    stage.run_checked(&["audit", "tail", "--limit", "4"], None).await?;
    stage.run_checked(&["audit", "verify"], None).await?;
    // A check that cannot fail proves nothing, so check a copy with one flipped bit, too.
    stage
        .run_checked(&["audit", "export", "--node", "1", "--to", "audit-1"], None)
        .await?;
    stage
        .run_checked(&["audit", "verify", "--dir", "audit-1"], None)
        .await?;
    let flipped = leaks::flip_one_bit(&world.user_directory.join("audit-1"))?;
    stage.narrate(&format!("One bit of {} is flipped:", flipped.display()))?;
    let arguments = ["audit", "verify", "--dir", "audit-1"];
    let output = stage.run_symbolon(&arguments, None).await?;
    expect_code(&output, Exit::VerificationFailed as i32, &arguments)?;
    Ok("every leaf, checkpoint and boot of three logs verifies; a flipped bit does not".to_owned())
}

/// Connects to the cluster from this process, as the demo's operator or as the agent called `name`.
pub(crate) async fn client(world: &DemoState, name: &str) -> Result<Client, Error> {
    let endpoint = Endpoint::parse(world.cluster.endpoint())?;
    let path = match name {
        "operator" => world.cluster.paths().identity("op-1"),
        agent => world.user_directory.join(format!("{agent}.identity")),
    };
    Client::connect(endpoint, None, Arc::new(Identity::load(&path)?), Options::default()).await
}

/// Returns the path of the demo's secret.
pub(crate) fn secret_path() -> &'static str {
    SECRET
}

#[cfg(test)]
mod tests {
    use super::*;
    use symbolon_policy::{PolicySet, Source};

    #[test]
    fn the_demo_policies_compile_and_the_forbid_is_on_the_stated_line() {
        let source = Source {
            name: "policies/demo.cedar".into(),
            text: POLICIES.into(),
        };
        let set = PolicySet::compile(&[source]).unwrap();
        let forbid = set
            .policies()
            .find(|policy| &*policy.id == "contractors-never")
            .unwrap();
        assert_eq!(format!("{}:{}", forbid.file, forbid.line), FORBID_LOCATION);
    }
}
