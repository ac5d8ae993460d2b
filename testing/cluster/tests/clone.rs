//! Tests two processes with the keys and disk of one node. At most one of them participates in the cluster, and the
//! other reports that it does not.

use crate::common::{RunningCluster, start_cluster, wait_until};
use std::net::{TcpListener, UdpSocket};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::time::Duration;
use symbolon_client::{PutOptions, v1};
use symbolon_devcluster::http;

/// The node that is cloned. It is a follower, whereas node 1 is often the leader.
const CLONED: u16 = 3;
const TIMEOUT: Duration = Duration::from_secs(30);

fn copy_directory(from: &Path, to: &Path) {
    std::fs::create_dir_all(to).unwrap();
    for entry in std::fs::read_dir(from).unwrap() {
        let entry = entry.unwrap();
        let destination = to.join(entry.file_name());
        if entry.file_type().unwrap().is_dir() {
            copy_directory(&entry.path(), &destination);
        } else {
            std::fs::copy(entry.path(), destination).unwrap();
        }
    }
}

/// A second process of a node, which listens on other ports. It is killed when this value is dropped.
struct ClonedNode {
    child: Child,
    http: std::net::SocketAddr,
    log: PathBuf,
}

impl Drop for ClonedNode {
    fn drop(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

impl ClonedNode {
    /// Pauses a node, copies its disk and token, and starts the copy beside it. The caller resumes the node.
    fn start(run: &mut RunningCluster, node: u16) -> Self {
        Self::start_with_bug(run, node, None)
    }

    fn start_with_bug(run: &mut RunningCluster, node: u16, bug: Option<&str>) -> Self {
        let paths = run.cluster.paths().clone();
        let root = paths.root().join("clone");
        let data = root.join("data");
        let token = root.join("token");
        run.cluster.pause(node).unwrap();
        copy_directory(&paths.data(node), &data);
        copy_directory(&paths.token(node), &token);

        let free_address = |tcp: bool| {
            if tcp {
                TcpListener::bind("127.0.0.1:0").unwrap().local_addr().unwrap()
            } else {
                UdpSocket::bind("127.0.0.1:0").unwrap().local_addr().unwrap()
            }
        };
        let (quic, http) = (free_address(false), free_address(true));
        let rewrite_paths = |text: String| {
            text.replace(paths.data(node).to_str().unwrap(), data.to_str().unwrap())
                .replace(paths.token(node).to_str().unwrap(), token.to_str().unwrap())
        };
        let config = rewrite_paths(std::fs::read_to_string(paths.config(node)).unwrap());
        let mut listen_addresses = [quic, http].into_iter();
        let config: Vec<String> = config
            .lines()
            .map(|line| match line.starts_with("listen") {
                true => format!("listen = \"{}\"", listen_addresses.next().unwrap()),
                false => line.to_owned(),
            })
            .collect();
        assert!(listen_addresses.next().is_none(), "{config:?}");
        std::fs::write(root.join("node.toml"), config.join("\n")).unwrap();
        let softhsm = rewrite_paths(std::fs::read_to_string(paths.softhsm_conf(node)).unwrap());
        std::fs::write(root.join("softhsm2.conf"), softhsm).unwrap();
        let log = root.join("log");
        let out = std::fs::File::create(&log).unwrap();
        let child = Command::new(&run.cluster.binaries().node)
            .args(["run", "--config"])
            .arg(root.join("node.toml"))
            .env("SOFTHSM2_CONF", root.join("softhsm2.conf"))
            .envs(bug.map(|bug| (symbolon_sabotage::VARIABLE, bug)))
            .stdin(Stdio::null())
            .stdout(out.try_clone().unwrap())
            .stderr(out)
            .spawn()
            .unwrap();
        Self { child, http, log }
    }

    fn log(&self) -> String {
        std::fs::read_to_string(&self.log).unwrap()
    }
}

/// Waits until the original node reports that its clone has superseded it. Checks meanwhile that no read uses fragments
/// from both processes.
async fn wait_until_superseded(run: &RunningCluster, clone: &ClonedNode) {
    let deadline = tokio::time::Instant::now() + TIMEOUT;
    let mut superseded = false;
    while !superseded {
        assert!(
            tokio::time::Instant::now() < deadline,
            "nobody gives way\n{}\n{}",
            clone.log(),
            run.logs()
        );
        // Until its first message arrives, a node that was paused knows nothing of its clone. A read must use at most one fragment of
        // each index all the same: two would not combine, or would put blame on a node.
        let opened = run.read("prod/a", None).await.unwrap();
        assert_eq!(opened.value.expose(), b"first");
        assert!(opened.culprits.is_empty(), "{:?}", opened.culprits);
        let health = run.cluster.http(CLONED, "/health").await.unwrap();
        superseded = health.status == 503 && health.body.contains("superseded");
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_clone_is_refused_while_the_node_answers_and_ends_for_good() {
    let mut run = start_cluster().await;
    run.writer.put("prod/a", b"first", PutOptions::default()).await.unwrap();
    let mut clone = ClonedNode::start(&mut run, CLONED);
    run.cluster.resume(CLONED).unwrap();
    let started = std::time::Instant::now();
    let exit_status = loop {
        if let Some(exit_status) = clone.child.try_wait().unwrap() {
            break exit_status;
        }
        assert!(started.elapsed() < TIMEOUT, "{}\n{}", clone.log(), run.logs());
        assert!(run.cluster.is_ready(CLONED).await.unwrap(), "{}", run.logs());
        tokio::time::sleep(Duration::from_millis(50)).await;
    };
    // systemd does not start it again.
    assert_eq!(exit_status.code(), Some(3), "{}", clone.log());
    assert!(clone.log().contains("takes part already"), "{}", clone.log());
    // Its timer must not displace the backups of the node that serves.
    let root = run.cluster.paths().root().join("clone");
    let backup = Command::new(&run.cluster.binaries().node)
        .args(["backup", "--config", "node.toml", "--into", "backups"])
        .current_dir(&root)
        .env("SOFTHSM2_CONF", root.join("softhsm2.conf"))
        .output()
        .unwrap();
    let message = String::from_utf8_lossy(&backup.stderr);
    assert!(message.contains("has taken this node's place"), "{message}");
    let status = run.operator.status().await;
    let reports_clone = |(_, status): &(u16, Result<v1::StatusReply, _>)| {
        status.as_ref().is_ok_and(|status| status.copies == [u32::from(CLONED)])
    };
    assert_eq!(
        status.iter().filter(|status| reports_clone(status)).count(),
        2,
        "{status:?}"
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_copy_that_skips_admission_gets_nothing_and_is_reported() {
    check_that_a_thief_gets_nothing("skips-admission").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_copy_that_poses_as_the_logged_boot_gets_nothing_and_is_reported() {
    check_that_a_thief_gets_nothing("borrows-boot").await;
}

async fn check_that_a_thief_gets_nothing(bug: &str) {
    let mut run = start_cluster().await;
    run.writer.put("prod/a", b"first", PutOptions::default()).await.unwrap();
    let clone = ClonedNode::start_with_bug(&mut run, CLONED, Some(bug));
    run.cluster.resume(CLONED).unwrap();
    wait_until("both nodes have rejected each request", TIMEOUT, async || {
        clone.log().matches("that started first answers").count() >= 6
    })
    .await;
    assert!(!clone.log().contains("was served"), "{}", clone.log());
    for (node, status) in run.operator.status().await {
        let status = status.unwrap();
        let is_reported = status.copies == [u32::from(CLONED)];
        assert_eq!((status.state.as_str(), is_reported), ("serving", node != CLONED));
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn nodes_that_answer_a_copy_let_it_displace_the_original() {
    let mut run = start_cluster().await;
    run.writer.put("prod/a", b"first", PutOptions::default()).await.unwrap();
    for node in [1, 2] {
        run.cluster.stop(node).await.unwrap();
        run.cluster.start_sabotaged(node, "copy-answered").unwrap();
        run.cluster.wait_ready(TIMEOUT).await.unwrap();
    }
    let clone = ClonedNode::start(&mut run, CLONED);
    run.cluster.resume(CLONED).unwrap();
    wait_until_superseded(&run, &clone).await;
}

/// The original is paused or cut off until the clone participates in the cluster.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn no_read_uses_a_node_and_its_clone_and_one_of_them_says_why() {
    let mut run = start_cluster().await;
    run.writer.put("prod/a", b"first", PutOptions::default()).await.unwrap();
    let clone = ClonedNode::start(&mut run, CLONED);
    wait_until("the clone takes part", TIMEOUT, async || {
        let answer = http::get(clone.http, "/health").await;
        answer.is_ok_and(|answer| answer.body.contains("serving"))
    })
    .await;
    run.cluster.resume(CLONED).unwrap();
    wait_until_superseded(&run, &clone).await;
    let readiness = run.cluster.http(CLONED, "/ready").await.unwrap();
    assert_eq!(readiness.status, 503);
    assert!(
        readiness.body.contains("two processes have its keys"),
        "{}",
        readiness.body
    );

    // The other two nodes continue without the node and its clone. If the clone is the leader, they cannot reach it at
    // the node's address, and accept writes only once it is gone.
    let mut clone = Some(clone);
    wait_until("the others take a write", 2 * TIMEOUT, async || {
        let put = run.writer.put("prod/a", b"second", PutOptions::default());
        let accepted = put.await.is_ok();
        if !accepted {
            clone = None;
        }
        accepted
    })
    .await;
    let opened = run.read("prod/a", None).await.unwrap();
    assert_eq!(opened.value.expose(), b"second");
    let status = run.operator.status().await;
    let of = |node: u16| status.iter().find(|(of, _)| *of == node).map(|(_, status)| status);
    let state = of(CLONED).map(|status| status.as_ref().map(|status| status.state.clone()));
    assert!(matches!(state, Some(Ok(state)) if state == "superseded"), "{status:?}");

    // Once the clone is gone, the node restarts and takes part again.
    drop(clone);
    run.cluster.stop(CLONED).await.unwrap();
    run.cluster.start(CLONED).unwrap();
    run.cluster.wait_ready(TIMEOUT).await.unwrap();
}
