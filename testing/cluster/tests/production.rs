//! Tests how a node protects its own process outside development mode, and what it reports about its configuration.

use crate::common::start_cluster;
use std::process::Command;
use std::time::Duration;

const NODE: u16 = 3;
const READY_TIMEOUT: Duration = Duration::from_secs(60);

/// Returns the number in the line `name: 123 kB` of the text of `/proc/PID/status`.
fn kib(status: &str, name: &str) -> u64 {
    let line = status.lines().find(|line| line.starts_with(name)).unwrap();
    line.split_whitespace().nth(1).unwrap().parse().unwrap()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_production_node_has_its_memory_locked_and_leaves_no_core_or_does_not_start() {
    let mut run = start_cluster().await;
    run.cluster.stop(NODE).await.unwrap();
    let path = run.cluster.paths().config(NODE);
    let mut config: toml::Table = std::fs::read_to_string(&path).unwrap().parse().unwrap();
    config.insert("development".to_owned(), false.into());
    std::fs::write(&path, config.to_string()).unwrap();
    run.cluster.start(NODE).unwrap();
    if let Err(error) = run.cluster.wait_ready(READY_TIMEOUT).await {
        // Some machines do not let a process lock its memory.
        assert!(run.logs().contains("memory cannot be locked"), "{error}");
        return;
    }
    let process = format!("/proc/{}", run.cluster.pid(NODE).unwrap());
    let status = std::fs::read_to_string(format!("{process}/status")).unwrap();
    let locked = kib(&status, "VmLck:");
    let resident = kib(&status, "VmRSS:");
    assert!(
        resident > 0 && locked >= resident,
        "{locked} of {resident} KiB are locked"
    );
    let limits = std::fs::read_to_string(format!("{process}/limits")).unwrap();
    let core_limit_line = limits
        .lines()
        .find(|line| line.starts_with("Max core file size"))
        .unwrap();
    let words: Vec<&str> = core_limit_line.split_whitespace().collect();
    assert_eq!(words[4..6], ["0", "0"], "{core_limit_line}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn check_config_warns_if_the_address_differs_from_the_roster() {
    let run = start_cluster().await;
    let path = run.cluster.paths().config(NODE);
    let check = || {
        let mut command = Command::new(&run.cluster.binaries().node);
        let output = command.arg("check-config").arg("--config").arg(&path).output().unwrap();
        assert!(output.status.success());
        String::from_utf8(output.stderr).unwrap()
    };
    let before = check();
    assert!(!before.contains("the roster lists this node"), "{before}");
    let mut config: toml::Table = std::fs::read_to_string(&path).unwrap().parse().unwrap();
    let address = config.insert("address".to_owned(), "192.0.2.1:7600".into()).unwrap();
    std::fs::write(&path, config.to_string()).unwrap();
    let warnings = check();
    let expected_warning = format!("the roster lists this node at {}", address.as_str().unwrap());
    assert!(
        warnings.contains(&expected_warning) && warnings.contains("192.0.2.1:7600"),
        "{warnings}"
    );

    // A truncated roster would keep the node from starting.
    let genesis = config["genesis"].as_str().unwrap();
    let truncated_roster = path.with_file_name("cut.roster");
    std::fs::write(
        &truncated_roster,
        &std::fs::read(path.with_file_name(genesis)).unwrap()[..900],
    )
    .unwrap();
    config.insert("genesis".to_owned(), truncated_roster.display().to_string().into());
    std::fs::write(&path, config.to_string()).unwrap();
    let mut command = Command::new(&run.cluster.binaries().node);
    assert!(
        !command
            .arg("check-config")
            .arg("--config")
            .arg(&path)
            .output()
            .unwrap()
            .status
            .success()
    );
}
