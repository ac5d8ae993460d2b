//! Follows docs/operations/backup.md and frozen-node.md: restores nodes one at a time and all together, and recovers from
//! a false leader.

mod frozen_node;
mod lost_fragments;
mod lost_steps;
mod one_node;
mod overrides;
mod rollbacks;
mod whole_cluster;

use std::net::UdpSocket;

use serde_json::Value;
use symbolon_client::PutOptions;
use symbolon_devcluster::Spec;
use symbolon_devcluster::limits::READY_TIMEOUT;

use crate::live::eventually;
use crate::on_a_cluster::{World, text};

const NODES: [u16; 3] = [1, 2, 3];

impl World {
    /// Registers agents in the group `bots`, whose identities are in files of their names.
    pub(crate) fn add_bots(&self, names: &[&str]) {
        for name in names {
            self.expect_exit(
                0,
                &format!(
                    "symbolon identity new spiffe://acme/{name} --out {name}; \
                     symbolon agent register {name}.pub --group bots --owner me --purpose test --expires 1d"
                ),
            );
        }
    }

    /// Gives an agent the new identity file `NAME-2`.
    pub(crate) fn rekey_bot(&self, name: &str) {
        self.create_second_key(name);
        self.expect_exit(0, &format!("symbolon agent rekey {name} {name}-2.pub"));
    }

    /// Creates the identity file `NAME-2`, with the id of that agent.
    pub(crate) fn create_second_key(&self, name: &str) {
        let agents = self.records(&["agent", "list"]);
        let is_agent = |agent: &&Value| agent["name"] == format!("spiffe://acme/{name}");
        let id = &agents.iter().find(is_agent).unwrap()["principal"];
        self.expect_exit(
            0,
            &format!("symbolon identity new spiffe://acme/{name} --principal {id} --out {name}-2"),
        );
    }

    /// Adds the rule set `clinic` with the person 1002, and tokenizes that person's record into `copy.csv`.
    pub(crate) fn add_patient(&self) {
        std::fs::write(self.path("patients.csv"), "id,name\n1002,Second Patient\n").unwrap();
        self.expect_exit(
            0,
            "symbolon data add clinic patients.csv --rule id=person --rule name=name --store --yes; \
             symbolon data hide clinic patients.csv >copy.csv",
        );
    }

    /// Returns whether the identity in the file `identity` can read `path`. A failure must be a denial.
    pub(crate) fn can_read(&self, identity: &std::path::Path, path: &str) -> bool {
        let output = self.command(identity, &["get", path, "--reveal"]).output().unwrap();
        assert!(
            matches!(output.status.code(), Some(0 | 3 | 4 | 7)),
            "{}",
            text(&output.stderr)
        );
        output.status.success()
    }

    pub(crate) fn records(&self, arguments: &[&str]) -> Vec<Value> {
        serde_json::from_str(&self.ok(&[arguments, &["-o", "json"]].concat())).unwrap()
    }

    fn status(&self) -> String {
        text(&self.run(&["status"]).stderr)
    }

    async fn wait_for_warning(&self, warning: &str) {
        eventually(warning, async || self.status().contains(warning)).await;
    }

    async fn wait_until_anchored(&self, node: u16) {
        let size = self.metric(node, "symbolon_audit_leaves_total").await;
        eventually("the log is anchored", async || {
            self.metric(node, "symbolon_audit_anchored").await >= size
        })
        .await;
    }

    async fn with_frequent_snapshots() -> Self {
        let world = Self::with(Spec {
            snapshot_entries: Some(1_000),
            ..Spec::default()
        })
        .await;
        world.ok(&["policy", "apply", "policies"]);
        world
    }

    /// Writes 32 bytes to `paths`, and then other secrets until `node` has purged those writes from its log. The writer's
    /// sealing session is used up by then, so no node can decrypt its fragment again.
    async fn write_until_purged(&self, node: u16, paths: &[&str]) {
        let operator = self.cluster.operator().await.unwrap();
        let mut index = 0;
        for path in paths {
            index = operator.put(path, &[7; 32], PutOptions::default()).await.unwrap().index;
        }
        let paths: Vec<String> = (0..500).map(|number| format!("load/{number}")).collect();
        let writes: Vec<_> = paths
            .iter()
            .map(|path| (path, b"value", PutOptions::default()))
            .collect();
        while self.metric(node, "symbolon_purged_index").await.unwrap() <= index as f64 {
            assert!(operator.put_many(&writes).await.iter().any(Result::is_ok));
        }
    }

    /// Exports the audit logs once all of them have the only change with this action.
    async fn export_after(&self, action: &str, directory: &str) {
        eventually("all nodes have logged the change", async || {
            let changes = self.records(&["audit", "search", "--action", action]);
            changes
                .first()
                .is_some_and(|change| change["entries"].as_array().unwrap().len() == 3)
        })
        .await;
        self.ok(&["audit", "export", "--to", directory]);
    }

    /// Waits until a change with this action is among the last entries of every log.
    async fn wait_until_logged(&self, action: &str) {
        // The entry of a request has a source, and that of an applied change has none.
        let fields = format!(r#""source":"","action":"{action}""#);
        for node in NODES.map(|node| node.to_string()) {
            eventually("the node has logged the change", async || {
                self.ok(&["audit", "tail", "--node", &node, "-o", "jsonl"])
                    .contains(&fields)
            })
            .await;
        }
    }

    /// Exports one node's audit log to a directory of its number, once it has an entry with this action.
    async fn export_log_with(&self, action: &str, node: u16) {
        let export = format!(
            "rm -rf {node}; symbolon audit export --node {node} --to {node} || test $? = 9; grep -q {action} {node}/leaves"
        );
        eventually("the export has the change", async || {
            self.line(&export).output().unwrap().status.success()
        })
        .await;
    }

    /// Pauses `node`, and fills its socket's buffer, from which it would otherwise get the messages later.
    async fn cut_off(&mut self, node: u16) {
        let operator = self.cluster.operator().await.unwrap();
        let address = operator.roster().node(node).unwrap().address.clone();
        self.cluster.pause(node).unwrap();
        let socket = UdpSocket::bind("127.0.0.1:0").unwrap();
        for size in [1200, 1] {
            for _ in 0..20_000 {
                socket.send_to(&vec![0; size], &address).unwrap();
            }
        }
    }

    /// Starts `nodes`, and lets them serve although `missing` does not answer.
    async fn continue_without(&mut self, missing: u16, nodes: &[u16]) {
        for node in nodes {
            self.cluster.start(*node).unwrap();
        }
        for node in nodes {
            self.wait_for_warning(&format!("node {node} is booting")).await;
        }
        // A node that needs a snapshot may serve only after this command has given up waiting.
        self.expect_exit(0, &format!("symbolon operator override {missing} || test $? = 6"));
        self.wait_until_serving(nodes).await;
    }

    async fn wait_until_serving(&self, nodes: &[u16]) {
        for node in nodes {
            eventually("the node serves", async || {
                self.cluster.is_ready(*node).await.unwrap_or(false)
            })
            .await;
        }
    }

    async fn restore_and_start(&mut self, node: u16) {
        self.restore(node);
        self.cluster.start(node).unwrap();
        self.cluster.wait_ready(READY_TIMEOUT).await.unwrap();
    }

    fn restore_with_old_fragments(&self, node: u16) -> String {
        let data = self.cluster.paths().data(node);
        let restore = format!("restore --from backups/node-{node}-*.tar --fragments-from moved-aside");
        self.expect_exit(
            0,
            &format!("mv {data:?} moved-aside; {}", self.node_line(node, &restore)),
        )
    }

    pub(crate) async fn copy_disk(&mut self, node: u16) {
        let data = self.cluster.paths().data(node);
        self.cluster.pause(node).unwrap();
        self.expect_exit(0, &format!("cp -a {data:?} old-disk-{node}"));
        self.cluster.resume(node).unwrap();
    }

    pub(crate) fn put_old_disk_back(&mut self, node: u16) {
        self.cluster.kill(node).unwrap();
        let data = self.cluster.paths().data(node);
        self.expect_exit(0, &format!("rm -r {data:?}; mv old-disk-{node} {data:?}"));
    }
}
