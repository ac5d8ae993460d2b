//! Tests watches on real processes: which changes are reported, to whom, and how restarts and elections affect them.

use crate::common::{RunningCluster, start_cluster, wait_until};
use std::sync::{Arc, Mutex};
use std::time::Duration;
use symbolon_client::{Change, ChangeKind, Client, Error, MetadataChange, Options, PutOptions, Watch, v1};
use symbolon_devcluster::AgentSpec;
use symbolon_wire::Code;

const TIMEOUT: Duration = Duration::from_secs(60);

/// Policies that let watchers list everything, and read the metadata of secrets below `prod/open`.
const POLICIES_WITH_WATCHERS: &str = r#"@id("writers") permit(principal in Group::"writers", action, resource);
@id("operators") permit(principal in Group::"operators", action, resource);
@id("watchers-list") permit(principal in Group::"watchers", action == Action::"list", resource);
@id("watchers-open") permit(principal in Group::"watchers", action == Action::"readMetadata", resource in Folder::"prod/open");
"#;
const POLICIES_WITHOUT_WATCHERS: &str = r#"@id("writers") permit(principal in Group::"writers", action, resource);
@id("operators") permit(principal in Group::"operators", action, resource);
"#;

type ReportedChange = (ChangeKind, String, Vec<u64>);

fn summarize(change: &Change) -> ReportedChange {
    (change.kind, change.path.clone(), change.versions.clone())
}

async fn next(watch: &mut Watch) -> Result<Change, Error> {
    tokio::time::timeout(TIMEOUT, watch.next()).await.unwrap()
}

/// Runs the watch in the background, and returns the shared list to which it appends each reported change.
fn collect_changes(mut watch: Watch) -> Arc<Mutex<Vec<Change>>> {
    let changes = Arc::new(Mutex::new(Vec::new()));
    let task_changes = Arc::clone(&changes);
    tokio::spawn(async move {
        while let Ok(change) = watch.next().await {
            task_changes.lock().unwrap().push(change);
        }
    });
    changes
}

async fn put(client: &Client, path: &str) {
    client.put(path, b"value", PutOptions::default()).await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_watch_reports_each_change_once_and_in_order_despite_restarts() {
    let mut run = start_cluster().await;
    let watch = run.operator.watch("prod/", None).await.unwrap();
    let changes = collect_changes(watch);
    let wait_for_changes = async |count: usize, changes: &Mutex<Vec<Change>>| {
        wait_until(&format!("{count} changes are told"), TIMEOUT, async || {
            changes.lock().unwrap().len() >= count
        })
        .await;
    };
    put(&run.writer, "prod/key").await;
    put(&run.writer, "prod/key").await;
    put(&run.writer, "elsewhere/key").await;
    run.writer.delete("prod/key", &[1]).await.unwrap();
    run.writer.undelete("prod/key", &[1]).await.unwrap();
    wait_for_changes(4, &changes).await;

    let leader = run.cluster.leader(&run.operator).await.unwrap();
    let follower = run.cluster.nodes().into_iter().find(|node| *node != leader).unwrap();
    run.cluster.kill(follower).unwrap();
    run.writer.destroy("prod/key", &[1]).await.unwrap();
    run.cluster.start(follower).unwrap();
    run.cluster.wait_ready(TIMEOUT).await.unwrap();
    put(&run.writer, "prod/db/key").await;
    wait_for_changes(6, &changes).await;

    let leader = run.cluster.leader(&run.operator).await.unwrap();
    run.cluster.kill(leader).unwrap();
    put(&run.writer, "prod/key").await;
    wait_for_changes(7, &changes).await;
    run.cluster.start(leader).unwrap();
    run.cluster.wait_ready(TIMEOUT).await.unwrap();
    let owner = MetadataChange {
        set: [("owner".to_owned(), "billing".to_owned())].into(),
        ..MetadataChange::default()
    };
    run.writer.set_metadata("prod/key", &owner).await.unwrap();
    put(&run.writer, "prod/key").await;
    wait_for_changes(9, &changes).await;
    // No change is reported twice: the last write is also the last change.
    put(&run.writer, "prod/last").await;
    wait_for_changes(10, &changes).await;

    let change = |kind, path: &str, version| (kind, path.to_owned(), vec![version]);
    let expected = [
        change(ChangeKind::Put, "prod/key", 1),
        change(ChangeKind::Put, "prod/key", 2),
        change(ChangeKind::Delete, "prod/key", 1),
        change(ChangeKind::Undelete, "prod/key", 1),
        change(ChangeKind::Destroy, "prod/key", 1),
        change(ChangeKind::Put, "prod/db/key", 1),
        change(ChangeKind::Put, "prod/key", 3),
        change(ChangeKind::Metadata, "prod/key", 1),
        change(ChangeKind::Put, "prod/key", 4),
        change(ChangeKind::Put, "prod/last", 1),
    ];
    let changes = changes.lock().unwrap().clone();
    assert_eq!(changes.iter().map(summarize).collect::<Vec<_>>(), expected);
    assert!(changes.is_sorted_by(|previous, next| previous.index < next.index));
}

async fn set_policies(run: &RunningCluster, text: &str) {
    let source = v1::PolicySource {
        name: "watch.cedar".to_owned(),
        text: text.to_owned(),
    };
    run.operator.set_policies(None, vec![source]).await.unwrap();
}

async fn watcher(run: &RunningCluster) -> Client {
    let spec = AgentSpec::new("watcher", &["watchers"]);
    let identity = run.cluster.register_agent(&run.operator, spec).await.unwrap();
    run.cluster.client(identity, Options::default()).await.unwrap()
}

/// Returns the decisions about the watcher in a node's audit log, as (action, resource, allowed).
async fn decisions(run: &RunningCluster, node: u16) -> Vec<(String, String, bool)> {
    let range = symbolon_client::AuditRange::Tail { limit: 1000 };
    let page = run.operator.audit(node, range).await.unwrap();
    let leaves = page
        .leaves
        .iter()
        .map(|leaf| symbolon_wire::audit::decode(leaf.clone()).unwrap());
    leaves
        .filter(|leaf| leaf.principal_name.ends_with("/watcher"))
        .map(|leaf| (leaf.action, leaf.resource, leaf.allowed))
        .collect()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_unauthorised_agent_is_not_told_of_changes_and_answers_are_logged() {
    let run = start_cluster().await;
    set_policies(&run, POLICIES_WITH_WATCHERS).await;
    let watcher = watcher(&run).await;
    let error = watcher.watch("prod/closed/key", None).await.unwrap_err();
    assert_eq!(error.code, Code::Denied, "{error}");
    let mut folder = watcher.watch("prod/", None).await.unwrap();
    let mut secret = watcher.watch("prod/open/key", None).await.unwrap();
    for path in ["prod/closed/key", "prod/open/key", "prod/closed/key", "prod/open/other"] {
        put(&run.writer, path).await;
    }
    for path in ["prod/open/key", "prod/open/other"] {
        assert_eq!(next(&mut folder).await.unwrap().path, path);
    }
    assert_eq!(next(&mut secret).await.unwrap().path, "prod/open/key");
    for (action, resource, allowed) in [
        ("readMetadata", "prod/closed/key", false),
        ("list", "prod", true),
        ("readMetadata", "prod/open/key", true),
    ] {
        let decision = (action.to_owned(), resource.to_owned(), allowed);
        // Two of three nodes answer the watcher; the third may never be asked.
        let mut recording_nodes = 0;
        for node in 1..=3 {
            recording_nodes += usize::from(decisions(&run, node).await.contains(&decision));
        }
        assert!(
            recording_nodes >= 2,
            "{recording_nodes} nodes wrote {decision:?} down\n{}",
            run.logs()
        );
    }
    run.verify_audit_logs().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_watch_ends_when_its_right_is_revoked() {
    let run = start_cluster().await;
    set_policies(&run, POLICIES_WITH_WATCHERS).await;
    let watcher = watcher(&run).await;
    let mut folder = watcher.watch("prod/", None).await.unwrap();
    put(&run.writer, "prod/open/key").await;
    assert_eq!(next(&mut folder).await.unwrap().versions, [1]);
    // The watch is waiting at all nodes when its permission is revoked.
    assert!(
        tokio::time::timeout(Duration::from_secs(1), folder.next())
            .await
            .is_err()
    );
    set_policies(&run, POLICIES_WITHOUT_WATCHERS).await;
    put(&run.writer, "prod/open/key").await;
    let error = next(&mut folder).await.unwrap_err();
    assert_eq!(error.code, Code::Denied, "{error}");
    // The same holds for an agent that is removed.
    set_policies(&run, POLICIES_WITH_WATCHERS).await;
    let mut folder = watcher.watch("prod/", None).await.unwrap();
    assert!(
        tokio::time::timeout(Duration::from_secs(1), folder.next())
            .await
            .is_err()
    );
    run.operator.remove(watcher.identity().principal()).await.unwrap();
    put(&run.writer, "prod/open/key").await;
    let error = next(&mut folder).await.unwrap_err();
    assert_eq!(error.code, Code::UnknownKey, "{error}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn after_a_full_restart_a_watch_is_complete_or_names_a_new_start() {
    let mut run = start_cluster().await;
    put(&run.writer, "prod/key").await;
    let mut watch = run.operator.watch("prod/", Some(0)).await.unwrap();
    let first = next(&mut watch).await.unwrap();
    assert_eq!(summarize(&first), (ChangeKind::Put, "prod/key".to_owned(), vec![1]));
    drop(watch);
    run.cluster.stop_all().await.unwrap();
    run.cluster.start_all(TIMEOUT).await.unwrap();
    let operator = run.cluster.operator().await.unwrap();
    let mut watch = operator.watch("prod/", Some(0)).await.unwrap();
    // After a restart, a node knows only the changes in entries that it applies again, and there may be none.
    let position = match next(&mut watch).await {
        Ok(replayed) => {
            assert_eq!(replayed, first);
            watch.position()
        }
        Err(error) => {
            assert_eq!(error.code, Code::TooFarBehind, "{error}");
            let hint = error.next.clone().unwrap();
            hint.rsplit(' ').next().unwrap().parse().unwrap()
        }
    };
    assert!(position >= first.index, "{position}");
    let mut new_watch = operator.watch("prod/", Some(position)).await.unwrap();
    put(&operator, "prod/key").await;
    assert_eq!(next(&mut new_watch).await.unwrap().versions, [2]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_idle_watch_continues_after_a_full_restart() {
    let mut run = start_cluster().await;
    let mut watch = run.operator.watch("prod/", None).await.unwrap();
    // These move the log beyond the position of the watch, which is not polled meanwhile.
    for _ in 0..3 {
        put(&run.writer, "elsewhere/key").await;
    }
    run.cluster.stop_all().await.unwrap();
    run.cluster.start_all(TIMEOUT).await.unwrap();
    put(&run.cluster.operator().await.unwrap(), "prod/key").await;
    let change = next(&mut watch).await.unwrap();
    assert_eq!(summarize(&change), (ChangeKind::Put, "prod/key".to_owned(), vec![1]));
}
