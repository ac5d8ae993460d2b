//! Tests the lifecycle of secrets on real processes: metadata, history, a maximum number of versions, and
//! compare-and-set writes.

use crate::common::{POLICIES, RunningCluster, retry_transient, start_cluster, wait_until};
use std::collections::BTreeSet;
use std::time::Duration;
use symbolon_client::{AuditRange, MetadataChange, PutOptions, v1};
use symbolon_wire::Code;

const TIMEOUT: Duration = Duration::from_secs(30);

fn set_entries(entries: &[(&str, &str)]) -> MetadataChange {
    MetadataChange {
        set: entries
            .iter()
            .map(|(key, text)| ((*key).to_owned(), (*text).to_owned()))
            .collect(),
        ..MetadataChange::default()
    }
}

fn cas(version: u64) -> PutOptions {
    PutOptions {
        cas: Some(version),
        ..PutOptions::default()
    }
}

/// Returns the decisions about a principal from the audit logs of all nodes, as (action, allowed) pairs.
async fn recorded_decisions(run: &RunningCluster, name: &str) -> BTreeSet<(String, bool)> {
    let mut decisions = BTreeSet::new();
    for node in run.cluster.nodes() {
        let range = AuditRange::From { index: 0, limit: 500 };
        for leaf in run.operator.audit(node, range).await.unwrap().leaves {
            let leaf = symbolon_wire::audit::decode(leaf).unwrap();
            if leaf.principal_name.ends_with(name) {
                decisions.insert((leaf.action, leaf.allowed));
            }
        }
    }
    decisions
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn each_change_is_decided_and_recorded_under_its_own_action() {
    let run = start_cluster().await;
    let (path, mut expected) = ("prod/key", BTreeSet::new());
    run.writer.put(path, b"x", PutOptions::default()).await.unwrap();
    run.writer.delete(path, &[1]).await.unwrap();
    run.writer.undelete(path, &[1]).await.unwrap();
    run.writer
        .set_metadata(path, &set_entries(&[("a", "b")]))
        .await
        .unwrap();
    run.writer.destroy(path, &[1]).await.unwrap();
    for action in ["write", "delete", "undelete", "writeMetadata", "destroy"] {
        expected.insert((action.to_owned(), true));
    }
    assert_eq!(recorded_decisions(&run, "writer").await, expected);

    let mut expected = BTreeSet::new();
    let changes = set_entries(&[("a", "b")]);
    for action in ["write", "delete", "undelete", "destroy", "writeMetadata"] {
        let result = match action {
            "write" => run.reader.put(path, b"y", PutOptions::default()).await.map(drop),
            "delete" => run.reader.delete(path, &[1]).await.map(drop),
            "undelete" => run.reader.undelete(path, &[1]).await.map(drop),
            "destroy" => run.reader.destroy(path, &[1]).await.map(drop),
            _ => run.reader.set_metadata(path, &changes).await.map(drop),
        };
        let error = result.unwrap_err();
        assert_eq!(error.code, Code::Denied, "{error}");
        assert!(error.message.contains(&format!("may not {action} {path}")), "{error}");
        expected.insert((action.to_owned(), false));
        assert_eq!(recorded_decisions(&run, "reader").await, expected);
    }
}

/// Returns the sorted paths of the applied writes in one node's audit log.
async fn recorded_writes(run: &RunningCluster, node: u16) -> Vec<String> {
    let (mut paths, mut index) = (Vec::new(), 0);
    loop {
        let range = AuditRange::From { index, limit: 500 };
        let page = retry_transient(|| run.operator.audit(node, range)).await.unwrap();
        if page.leaves.is_empty() {
            paths.sort();
            return paths;
        }
        index += page.leaves.len() as u64;
        let entries = page
            .leaves
            .into_iter()
            .map(|leaf| symbolon_wire::audit::decode(leaf).unwrap());
        let writes = entries.filter(|entry| entry.action == "write" && entry.version != 0);
        paths.extend(writes.map(|entry| entry.resource));
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn every_node_records_each_of_many_concurrent_writes_once() {
    let run = start_cluster().await;
    let paths: Vec<String> = (0..160).map(|number| format!("prod/key-{number:03}")).collect();
    let mut writers = tokio::task::JoinSet::new();
    for share in paths.chunks(10) {
        let (writer, share) = (run.writer.clone(), share.to_vec());
        writers.spawn(async move {
            for path in share {
                writer.put(&path, b"x", PutOptions::default()).await.unwrap();
            }
        });
    }
    writers.join_all().await;
    for node in run.cluster.nodes() {
        let has_all = async || recorded_writes(&run, node).await.len() >= paths.len();
        wait_until("the node has recorded all writes", TIMEOUT, has_all).await;
        assert_eq!(recorded_writes(&run, node).await, paths, "node {node}");
    }
    run.verify_audit_logs().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn only_authorised_agents_change_metadata_and_it_survives_restarts() {
    let mut run = start_cluster().await;
    run.writer.put("prod/key", b"x", PutOptions::default()).await.unwrap();
    let first = run
        .writer
        .set_metadata("prod/key", &set_entries(&[("owner", "billing")]))
        .await
        .unwrap();
    assert_eq!(first.version, 1);
    let stale = MetadataChange {
        cas: Some(0),
        ..set_entries(&[("owner", "mallory")])
    };
    let error = run.writer.set_metadata("prod/key", &stale).await.unwrap_err();
    assert_eq!(error.code, Code::Conflict);
    let error = run
        .reader
        .set_metadata("prod/key", &set_entries(&[("a", "b")]))
        .await
        .unwrap_err();
    assert_eq!(error.code, Code::Denied);
    assert_eq!(run.reader.metadata("prod/key").await.unwrap_err().code, Code::Denied);
    let absent = run
        .writer
        .set_metadata("prod/none", &set_entries(&[("a", "b")]))
        .await
        .unwrap_err();
    assert_eq!(absent.code, Code::NotFound);

    run.cluster.stop_all().await.unwrap();
    run.cluster.start_all(Duration::from_secs(60)).await.unwrap();
    let operator = run.cluster.operator().await.unwrap();
    let metadata = operator.metadata("prod/key").await.unwrap();
    let entries: Vec<(&str, &str)> = metadata
        .custom
        .iter()
        .map(|e| (e.key.as_str(), e.text.as_str()))
        .collect();
    assert_eq!((metadata.metadata_version, entries), (1, vec![("owner", "billing")]));
    assert!(
        metadata.versions[0].author_name.ends_with("/writer"),
        "{}",
        metadata.versions[0].author_name
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn versions_beyond_the_maximum_are_destroyed_and_stay_so_after_a_restart() {
    let mut run = start_cluster().await;
    for value in ["one", "two", "three"] {
        run.writer
            .put("prod/key", value.as_bytes(), PutOptions::default())
            .await
            .unwrap();
    }
    let keep_two = MetadataChange {
        max_versions: Some(2),
        ..MetadataChange::default()
    };
    run.writer.set_metadata("prod/key", &keep_two).await.unwrap();
    let is_gone = async |version: u64| {
        let result = run.read("prod/key", Some(version)).await;
        result.is_err_and(|error| error.code == Code::NotFound)
    };
    assert!(is_gone(1).await);
    assert_eq!(
        run.reader.get("prod/key", Some(2), "").await.unwrap().value.expose(),
        b"two"
    );
    run.writer
        .put("prod/key", b"four", PutOptions::default())
        .await
        .unwrap();
    assert!(is_gone(2).await);
    let error = run.writer.undelete("prod/key", &[2]).await.unwrap_err();
    assert_eq!(error.code, Code::NotFound, "destroyed, not hidden");
    let states: Vec<bool> = run
        .operator
        .metadata("prod/key")
        .await
        .unwrap()
        .versions
        .iter()
        .map(|v| v.destroyed)
        .collect();
    assert_eq!(states, [true, true, false, false]);
    run.cluster.stop_all().await.unwrap();
    run.cluster.start_all(Duration::from_secs(60)).await.unwrap();
    let reader = run.cluster.client(
        run.cluster.identity("reader").unwrap(),
        symbolon_client::Options::default(),
    );
    let reader = reader.await.unwrap();
    wait_until("what is kept is read", TIMEOUT, async || {
        reader.get("prod/key", Some(3), "").await.is_ok()
    })
    .await;
    assert_eq!(
        reader.get("prod/key", Some(2), "").await.unwrap_err().code,
        Code::NotFound
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_secret_or_a_policy_can_require_compare_and_set() {
    let run = start_cluster().await;
    run.writer.put("prod/key", b"one", PutOptions::default()).await.unwrap();
    let require_cas = MetadataChange {
        cas_required: Some(true),
        ..MetadataChange::default()
    };
    run.writer.set_metadata("prod/key", &require_cas).await.unwrap();
    let error = run
        .writer
        .put("prod/key", b"two", PutOptions::default())
        .await
        .unwrap_err();
    assert_eq!(error.code, Code::CasRequired, "{error}");
    assert_eq!(run.writer.put("prod/key", b"two", cas(1)).await.unwrap().version, 2);
    assert_eq!(
        run.writer.put("prod/key", b"three", cas(1)).await.unwrap_err().code,
        Code::Conflict
    );

    let text = format!(
        "{POLICIES}@id(\"stated\") forbid(principal, action == Action::\"write\", resource in Folder::\"strict\") unless {{ context.cas }};"
    );
    let name = "e2e.cedar".to_owned();
    run.operator
        .set_policies(None, vec![v1::PolicySource { name, text }])
        .await
        .unwrap();
    let error = run
        .writer
        .put("strict/key", b"x", PutOptions::default())
        .await
        .unwrap_err();
    assert_eq!(error.code, Code::Denied);
    assert!(error.because.iter().any(|line| line.contains("stated")), "{error}");
    assert_eq!(run.writer.put("strict/key", b"x", cas(0)).await.unwrap().version, 1);
    run.writer.put("prod/other", b"x", PutOptions::default()).await.unwrap();
}
