//! Tests that taking a backup cannot harm a node, and provides the backup commands for other tests.

use std::fs;
use std::io::Read as _;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::process::Stdio;

use rand::Rng as _;
use symbolon_devcluster::Spec;
use symbolon_devcluster::limits::READY_TIMEOUT;

use crate::live::eventually;
use crate::on_a_cluster::{World, text};

/// The id of the user `nobody`, and of its group.
const NOBODY: u32 = 65_534;

impl World {
    /// Returns the shell command that runs `symbolon-node` with `arguments` for one node.
    pub(crate) fn node_line(&self, node: u16, arguments: &str) -> String {
        let paths = self.cluster.paths();
        format!(
            "SOFTHSM2_CONF={:?} SYMBOLON_NODE_CONFIG={:?} {:?} {arguments}",
            paths.softhsm_conf(node),
            paths.config(node),
            self.cluster.binaries().node
        )
    }

    /// Replaces the backup of a running or stopped node.
    pub(crate) fn back_up(&self, node: u16) {
        self.expect_exit(0, &self.node_line(node, "backup --into backups --keep 1"));
    }

    /// Kills a node, deletes its disk, and restores its backup. The node is not started.
    pub(crate) fn restore(&mut self, node: u16) {
        if self.cluster.is_running(node).unwrap() {
            self.cluster.kill(node).unwrap();
        }
        fs::remove_dir_all(self.cluster.paths().data(node)).unwrap();
        let restore = format!("restore --from backups/node-{node}-*.tar");
        self.expect_exit(0, &self.node_line(node, &restore));
    }

    /// Gives a stopped node's files to `nobody`, and returns a program that runs the node as that user, with `variables`.
    /// Returns `None` unless the tests run as root.
    pub(crate) fn hand_to_nobody(&self, node: u16, variables: &[(&str, PathBuf)]) -> Option<PathBuf> {
        if !nix::unistd::geteuid().is_root() {
            return None;
        }
        let paths = self.cluster.paths();
        let own_files = [
            paths.data(node),
            paths.token(node),
            paths.pin(node),
            paths.config(node),
            paths.softhsm_conf(node),
        ];
        let own_files = own_files.map(|path| format!("{path:?}")).join(" ");
        // The build directory may be closed to other users.
        let (original, copy) = (&self.cluster.binaries().node, self.path("symbolon-node"));
        self.expect_exit(
            0,
            &format!(
                "chown -R {NOBODY}:{NOBODY} {own_files}; \
                 find . -ignore_readdir_race -path '*/data/node-*' -prune -o -type d -user root -exec chmod a+x {{}} +; \
                 chmod a+r {:?}; test -e {copy:?} || ln {original:?} {copy:?} || cp {original:?} {copy:?}",
                paths.genesis()
            ),
        );
        let variables = variables.iter().map(|(name, value)| format!("{name}={value:?} "));
        let script = format!(
            "exec setpriv --reuid {NOBODY} --regid {NOBODY} --clear-groups env {}{copy:?} \"$@\"",
            variables.collect::<String>()
        );
        let program = self.path(&format!("as-nobody-{node}"));
        crate::leases::write_script(&program, &script);
        Some(program)
    }

    /// Returns the value of a node's metric.
    pub(crate) async fn metric(&self, node: u16, name: &str) -> Option<f64> {
        let metrics = self.cluster.http(node, "/metrics").await.ok()?.body;
        let mut lines = metrics.lines();
        lines.find_map(|line| line.strip_prefix(name)?.strip_prefix(' ')?.parse().ok())
    }

    fn files_of_root(&self, directory: &Path) -> String {
        self.expect_exit(0, &format!("find {directory:?} -ignore_readdir_race -user root"))
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn commands_that_root_runs_leave_the_files_with_the_node_s_user() {
    let mut world = World::with(Spec {
        snapshot_entries: Some(50),
        ..Spec::default()
    })
    .await;
    world.ok(&["policy", "apply", "policies"]);
    world.put("prod/key", b"value");
    world.cluster.stop(3).await.unwrap();
    let Some(as_nobody) = world.hand_to_nobody(3, &[]) else {
        return println!("skipped: this test must run as root");
    };
    let data = world.cluster.paths().data(3);
    world.back_up(3);
    world.expect_exit(0, &world.node_line(3, "drill --from backups/node-3-*.tar"));
    let drill = world.node_line(3, "drill --from backups/node-3-*.tar --scratch other-disk");
    world.expect_exit(0, &format!("mkdir -m 755 other-disk; ulimit -S -n 14; {drill}"));
    world.expect_exit(0, &world.node_line(3, "check-config"));
    assert_eq!(world.files_of_root(&data), "");

    let (config_path, archive) = (world.cluster.paths().config(3), world.path("archive-of-root"));
    let config = fs::read_to_string(&config_path).unwrap();
    fs::create_dir(&archive).unwrap();
    fs::write(
        &config_path,
        format!("{config}\n[archive]\nfolder = {archive:?}\nkeep = \"30d\"\n"),
    )
    .unwrap();
    world.expect_output(0, &world.node_line(3, "check-config"), &format!("chown -R {NOBODY}"));
    fs::write(&config_path, config).unwrap();
    world.restore(3);
    assert_eq!(world.files_of_root(&data), "");

    // The node cannot replace a directory of root's, so it names the command that does.
    world.expect_exit(0, &format!("chown -R root {data:?}/db"));
    world.cluster.start_build(3, &as_nobody).unwrap();
    eventually("the node exits", async || !world.cluster.is_running(3).unwrap()).await;
    let log = fs::read_to_string(world.cluster.paths().log(3)).unwrap();
    assert!(log.contains("chown -R nobody: "), "{log}");

    // It replaces the files that a backup with an earlier build has left, and then passes snapshot marks.
    world.expect_exit(
        0,
        &format!("cd {data:?}; find db -type d -exec chown {NOBODY} {{}} + -o -exec chmod 644 {{}} +"),
    );
    world.cluster.start_build(3, &as_nobody).unwrap();
    world.cluster.wait_ready(READY_TIMEOUT).await.unwrap();
    for _ in 0..60 {
        world.put("prod/key", b"value");
    }
    world.wait_for_replication();
    world.back_up(3);
    eventually("the node removes its temporary copy", async || {
        !data.join("copy").exists()
    })
    .await;
    assert_eq!(world.files_of_root(&data), "");
    assert!(world.cluster.is_ready(3).await.unwrap());
    let backup = world.path("backups").read_dir().unwrap().next().unwrap().unwrap();
    assert_eq!(
        backup.metadata().unwrap().uid(),
        0,
        "the node cannot change its backups"
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn a_backup_needs_no_space_on_the_node_s_disk_and_its_age_is_shown() {
    const VALUES: u64 = 48;
    const VALUE_KIB: u64 = 256;
    let world = World::with_a_bot().await;
    let mut value = vec![0; 1024 * VALUE_KIB as usize];
    for number in 0..VALUES {
        rand::rng().fill_bytes(&mut value);
        world.put(&format!("prod/large-{number}"), &value);
    }
    world.expect_output(0, "symbolon status", "last backups: none known");
    // The first backup makes the node write its tables, which replace its write-ahead log.
    world.back_up(1);

    // The second one stays in progress while nobody reads its output.
    let data = world.cluster.paths().data(1);
    world.expect_exit(0, "touch started");
    let mut command = world.line(&world.node_line(1, "backup --to -"));
    let mut backup = command.stdout(Stdio::piped()).spawn().unwrap();
    let mut output = backup.stdout.take().unwrap();
    output.read_exact(&mut [0; 4096]).unwrap();
    // The database may compact its own files meanwhile, so only those beside it count.
    let large_copies = format!(
        "find {data:?} -ignore_readdir_race -path {data:?}/db -prune -o -size +1M -newer started -links 1 -print"
    );
    assert_eq!(world.expect_exit(0, &large_copies), "");
    let rest_bytes = std::io::copy(&mut output, &mut std::io::sink()).unwrap();
    assert!(backup.wait().unwrap().success() && rest_bytes > 1024 * VALUES * VALUE_KIB);

    world.expect_output(0, "symbolon status", "min ago, node 2 none known");
    let name = "symbolon_last_backup_timestamp_seconds";
    assert!(world.metric(1, name).await.unwrap() > 0.0);
    assert_eq!(world.metric(2, name).await, Some(0.0));
}

#[tokio::test(flavor = "multi_thread")]
async fn wrong_destinations_and_damaged_backups_are_rejected() {
    let mut world = World::with_a_bot().await;
    let data = world.cluster.paths().data(1);
    world.expect_output(1, &world.node_line(1, "backup --to x.tar.gz"), "gzip");
    assert!(!world.path("x.tar.gz").exists());
    world.expect_exit(1, &world.node_line(1, &format!("backup --to {data:?}/x.tar")));
    world.expect_exit(1, &world.node_line(1, &format!("backup --to - >{data:?}/y.tar")));
    for destination in [
        "--to - >/dev/full",
        "--to s3://bucket/node",
        "--into host:backups",
        "--to host:2027.tar",
        "--into -",
    ] {
        world.expect_exit(1, &world.node_line(1, &format!("backup {destination}")));
    }
    world.expect_output(0, "symbolon status", "last backups: none known");

    let backup = world.node_line(1, "backup --into backups");
    world.expect_exit(0, &format!("cp {data:?}/keys keys"));
    for (damage, message) in [("head -1", "no backup was made"), ("sed 'y/01/10/'", "has changed")] {
        world.expect_output(1, &format!("{damage} keys >{data:?}/keys; {backup}"), message);
    }
    world.expect_exit(0, &format!("cat keys >{data:?}/keys"));

    // Only this node's old backups are removed.
    world.back_up(2);
    world.expect_exit(
        0,
        "cd backups; touch notes.txt node-1-00000000-20210101T000000Z.tar node-1-$(ls | cut -d- -f3)-20200101T000000Z.tar",
    );
    world.back_up(1);
    let names = world.expect_exit(0, "ls backups; rm backups/node-1-00000000-*");
    assert!(names.lines().count() == 4 && !names.contains("-2020"), "{names}");

    let path = world.path(world.expect_exit(0, "ls backups/node-1-*").trim());
    let mut bytes = fs::read(&path).unwrap();
    let middle = bytes.len() / 2;
    bytes[middle..middle + 1024].iter_mut().for_each(|byte| *byte ^= 1);
    fs::write(world.path("damaged.tar"), bytes).unwrap();
    world.cluster.kill(1).unwrap();
    fs::remove_dir_all(&data).unwrap();
    for backup in ["damaged.tar", "backups/node-2-*"] {
        world.expect_exit(1, &world.node_line(1, &format!("restore --from {backup}")));
        assert!(!data.join("db").exists(), "{backup}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_damaged_write_ahead_log_replaces_no_good_backup() {
    let mut world = World::with_a_bot().await;
    world.back_up(2);
    let backups = world.expect_exit(0, "ls backups");
    for _ in 0..10 {
        world.put("prod/key", &[7; 2_000]);
    }
    world.wait_for_replication();
    world.cluster.kill(2).unwrap();
    let data = world.cluster.paths().data(2);
    let damage = format!("cp {data:?}/keys intact; sed -i '/^state_key/y/0123/1230/' {data:?}/keys");
    world.expect_output(
        1,
        &format!("{damage}; {}", world.node_line(2, "backup --into backups")),
        "has changed",
    );
    world.expect_exit(0, &format!("cat intact >{data:?}/keys"));
    let damage = format!("printf XXXXXXXX | dd of=$(ls -S {data:?}/db/db/*.log | head -1) bs=1 seek=5000 conv=notrunc");
    world.expect_exit(0, &damage);
    world.expect_exit(1, &world.node_line(2, "backup --into backups --keep 1"));
    assert_eq!(world.expect_exit(0, "ls backups"), backups);
}

#[tokio::test(flavor = "multi_thread")]
async fn overlapping_backups_succeed_and_an_interrupted_drill_leaves_nothing() {
    let world = World::with_a_bot().await;
    let backup = world.node_line(1, "backup --into backups");
    world.expect_exit(0, &format!("{backup} & first=$!; {backup} && wait $first"));
    assert_eq!(world.expect_exit(0, "ls backups/*.tar").lines().count(), 2);

    // A directory stands for a backup that cannot be removed.
    world.expect_exit(
        0,
        "first=$(ls backups/*.tar | head -1); mkdir ${first%-*}-20000101T000000Z.tar",
    );
    world.expect_output(3, &format!("{backup} --keep 1"), "cannot be removed");
    assert_eq!(
        world
            .expect_exit(0, "rmdir backups/*-20000101T*; ls backups")
            .lines()
            .count(),
        1
    );

    world.expect_exit(
        0,
        "mkdir former; name=$(ls backups); cp backups/$name former/${name%-*}-20000101T000000Z.tar",
    );
    world.expect_output(1, &world.node_line(1, "drill --from former"), "backed up elsewhere");

    // The drill waits for its input.
    let mut command = world.line(&format!(
        "exec env {}",
        world.node_line(1, "drill --from - --scratch scratch")
    ));
    let mut drill = command.stdin(Stdio::piped()).spawn().unwrap();
    let _input = drill.stdin.take();
    let copy_count = || world.path("scratch").read_dir().map_or(0, Iterator::count);
    eventually("the drill has begun", async || copy_count() == 1).await;
    world.expect_exit(0, &format!("kill {}", drill.id()));
    assert!(!drill.wait().unwrap().success());
    assert_eq!(copy_count(), 0);

    let drill = world.node_line(1, "drill --from $(ls backups/*.tar | head -1) --scratch scratch");
    world.expect_exit(
        0,
        &format!("mkdir scratch/drill.20270115; {drill}; rmdir scratch/drill.20270115"),
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn a_released_build_and_this_one_back_up_each_other_s_running_nodes() {
    let Some(released) = crate::on_a_cluster::released_builds() else {
        return;
    };
    let mut world = World::from_archive(&released.join("data-382c1efd.tar.zst"));
    let old_node = world.released_node(&released, "382c1efd");
    world.cluster.start_build(3, &old_node).unwrap();
    for node in [1, 2] {
        world.cluster.start(node).unwrap();
    }
    world.cluster.wait_ready(READY_TIMEOUT).await.unwrap();
    world.back_up(3);
    let config = world.cluster.paths().config(1);
    world.expect_exit(0, &format!("{old_node:?} backup --config {config:?} --to released.tar"));
    world.expect_exit(0, &world.node_line(1, "drill --from released.tar"));
}

#[tokio::test(flavor = "multi_thread")]
async fn neither_an_empty_database_nor_a_wrong_clock_displaces_a_good_backup() {
    let mut world = World::with_a_bot().await;
    let backup = world.node_line(2, "backup --into backups --keep 2");
    world.back_up(2);
    world.expect_exit(0, "cd backups; touch node-2-$(ls | cut -d- -f3)-29990101T000000Z.tar");
    world.expect_output(0, &backup, "dated in the future");
    assert_eq!(
        world.expect_exit(0, "rm backups/*-2999*; ls backups").lines().count(),
        2
    );

    let drill = |input: &str| world.node_line(2, &format!("drill --from {input}"));
    world.expect_output(
        1,
        &format!("cat backups/*.tar >both.tar; {}", drill("both.tar")),
        "more data follows",
    );
    let unpack = "mkdir copy; tar -C copy -xf $(ls backups/*.tar | tail -1); mkdir copy/db/db/@eaDir";
    world.expect_exit(0, &format!("{unpack}; {}", drill("copy")));
    let misdate = r#"cp -r copy misdated; sed -i 's/"taken_ms": 1/"taken_ms": 2/' misdated/manifest"#;
    world.expect_output(1, &format!("{misdate}; {}", drill("misdated")), "manifest");

    world.cluster.kill(2).unwrap();
    let data = world.cluster.paths().data(2);
    fs::remove_dir_all(data.join("db")).unwrap();
    world.cluster.start(2).unwrap();
    eventually("the node gives up", async || !world.cluster.is_running(2).unwrap()).await;
    world.expect_output(1, &backup, "this database is empty");
    let restore = world.node_line(2, "restore --from copy --replace");
    // Root's command runs the restore in a child process, which must not continue without it.
    world.expect_exit(
        0,
        &format!("SYMBOLON_NODE_PARENT=1 {restore} || test $? = 143; test ! -e {data:?}/replaced-1"),
    );
    world.expect_exit(0, &restore);
    world.expect_output(0, &world.node_line(2, "check-config"), "replaced-1 holds data");
}

#[tokio::test(flavor = "multi_thread")]
async fn neither_restored_data_nor_damaged_rosters_get_into_a_daily_backup() {
    let mut world = World::with_a_bot().await;
    let rosters = world.cluster.paths().data(1).join("rosters");
    let intact = fs::read(&rosters).unwrap();
    fs::write(&rosters, "damaged").unwrap();
    world.back_up(1);
    world.restore(1);
    assert_eq!(fs::read(&rosters).unwrap(), intact);
    world.expect_output(
        1,
        &world.node_line(1, "backup --into backups --keep 1"),
        "has not served since",
    );
    world.cluster.start(1).unwrap();
    world.cluster.wait_ready(READY_TIMEOUT).await.unwrap();
    world.back_up(1);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_restore_without_the_token_rejects_another_cluster_s_backup_and_creates_missing_parents() {
    let (mut world, other) = tokio::join!(World::with(Spec::default()), World::with(Spec::default()));
    world.back_up(1);
    other.back_up(1);
    world.cluster.kill(1).unwrap();
    let paths = world.cluster.paths();
    let data = paths.data(1).join("missing/parents");
    world.expect_exit(
        0,
        &format!(
            "mv {:?} token; sed -i 's|^data *=.*|data = {data:?}|' {:?}",
            paths.token(1),
            paths.config(1)
        ),
    );
    let restore = |from: &World| world.node_line(1, &format!("restore --from {:?}/*.tar", from.path("backups")));
    world.expect_output(1, &restore(&other), "lacks this cluster's roster");
    world.expect_exit(0, &restore(&world));
    assert!(data.join("db").exists());
}

#[tokio::test(flavor = "multi_thread")]
async fn a_drill_does_not_empty_a_token_on_a_full_disk() {
    let world = World::with(Spec::default()).await;
    let probe = world.line("unshare -rm mount -t tmpfs none .").output().unwrap();
    if !probe.status.success() {
        return println!("skipped: this test needs a mount namespace");
    }
    world.back_up(1);
    let token = world.cluster.paths().token(1);
    let drill = world.node_line(1, "drill --from backups/*.tar");
    let script = format!(
        "set -e; cp -a {token:?} copy; mount -t tmpfs -o size=2m none {token:?}; cp -a copy/. {token:?}; \
         cat /dev/zero >{token:?}/filler || true; {drill} && exit 9; rm {token:?}/filler; {drill}"
    );
    crate::leases::write_script(&world.path("full-disk"), &script);
    world.expect_exit(0, "unshare -rm ./full-disk");
}

#[tokio::test(flavor = "multi_thread")]
async fn the_backups_of_a_stopped_node_displace_only_each_other() {
    let mut world = World::with_a_bot().await;
    world.back_up(2);
    let first = world.expect_exit(0, "ls backups");
    world.put("prod/key", b"value");
    world.wait_for_replication();
    world.cluster.stop(2).await.unwrap();
    for _ in 0..3 {
        world.expect_exit(0, &world.node_line(2, "backup --into backups --keep 2"));
    }
    let listing = world.expect_exit(0, "ls backups");
    assert!(listing.starts_with(&first) && listing.lines().count() == 2, "{listing}");

    // Each failing start changes the store's files.
    let operator = world.cluster.operator().await.unwrap();
    let _taken_port = std::net::UdpSocket::bind(&operator.roster().node(2).unwrap().address).unwrap();
    for _ in 0..2 {
        world.expect_exit(0, &format!("! {}", world.node_line(2, "run")));
        world.expect_exit(0, &world.node_line(2, "backup --into backups --keep 3"));
    }
    assert!(world.expect_exit(0, "ls backups").starts_with(&first));
    world.expect_exit(0, &format!("! {}", world.node_line(2, "backup --to nas1:2027.tar")));

    world.expect_exit(
        0,
        "mkdir mixed; for backup in $(ls -r backups/*); do tar -xf $backup -C mixed; done",
    );
    world.expect_output(
        0,
        &world.node_line(2, "drill --from mixed"),
        "is not part of this backup",
    );
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long: make test-restores"]
async fn an_outdated_copy_of_a_node_adds_no_backup_to_those_of_the_restored_one() {
    let mut world = World::with_a_bot().await;
    world.back_up(2);
    world.copy_disk(2).await;
    world.restore(2);
    world.cluster.start(2).unwrap();
    world.cluster.wait_ready(READY_TIMEOUT).await.unwrap();
    world.expect_exit(
        0,
        "rm old-disk-2/backed-up-data; find old-disk-2 -exec touch -d '1 hour ago' {} +",
    );
    world.back_up(2);
    let listing = world.expect_exit(0, "ls backups");

    world.put_old_disk_back(2);
    world.expect_output(1, &world.node_line(2, "backup --into backups"), "has newer data");
    world.expect_exit(0, &world.node_line(2, "backup --to outdated.tar"));
    world.expect_output(1, &world.node_line(2, "backup --into backups"), "has newer data");
    assert_eq!(world.expect_exit(0, "ls backups"), listing);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_signal_during_a_login_does_not_empty_the_token() {
    const SIGNAL_AFTER_TRUNCATION: &str = "
        #include <signal.h>
        #include <sys/syscall.h>
        #include <unistd.h>
        int ftruncate(int file, off_t size) {
            int result = syscall(SYS_ftruncate, file, size);
            kill(getpid(), SIGTERM);
            usleep(100000);
            return result;
        }";
    let world = World::with(Spec::default()).await;
    std::fs::write(world.path("signal.c"), SIGNAL_AFTER_TRUNCATION).unwrap();
    world.expect_exit(0, "cc -shared -fPIC -o signal.so signal.c");
    let login = world.node_line(1, "check-token");
    world.expect_exit(143, &format!("LD_PRELOAD=$PWD/signal.so {login} || exit $?"));
    world.expect_exit(0, &login);
}

#[tokio::test(flavor = "multi_thread")]
async fn the_backup_of_a_node_that_has_not_caught_up_has_the_date_of_its_data() {
    let mut world = World::with(Spec::default()).await;
    world.cluster.stop_all().await.unwrap();
    let stopped = std::time::SystemTime::now();
    // Dates have whole seconds.
    tokio::time::sleep(std::time::Duration::from_secs(1)).await;
    world.cluster.start(1).unwrap();
    eventually("the node boots", async || {
        text(&world.run(&["status"]).stderr).contains("node 1 is booting")
    })
    .await;
    world.expect_exit(0, &world.node_line(1, "backup --to booting.tar"));
    world.cluster.kill(1).unwrap();
    world.expect_exit(0, &world.node_line(1, "backup --to stopped.tar"));
    for backup in ["booting.tar", "stopped.tar"] {
        let summary = world.expect_exit(0, &world.node_line(1, &format!("restore --from {backup} --replace")));
        let date = summary
            .split([' ', ','])
            .find_map(|word| humantime::parse_rfc3339(word).ok());
        assert!(date.is_some_and(|date| date <= stopped), "{summary}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn neither_messages_nor_a_second_backup_damage_a_backup() {
    let world = World::with(Spec::default()).await;
    world.expect_exit(1, &world.node_line(1, "backup --to - >mixed.tar 2>&1"));
    world.expect_output(1, &world.node_line(1, "backup --to - >>mixed.tar"), "other content");
    world.expect_exit(0, &world.node_line(1, "backup --to - >quiet.tar 2>/dev/full"));
    let backup = world.node_line(1, "backup --to shared");
    let output = world.expect_exit(0, &format!("{backup} & {backup} & wait"));
    assert_eq!(output.matches("copied node 1").count(), 1, "{output}");
    world.expect_exit(0, &world.node_line(1, "drill --from shared"));
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long: make test-long"]
async fn a_stopped_node_keeps_the_date_of_its_isolation() {
    let mut world = World::with(Spec::default()).await;
    for node in [2, 3] {
        world.cluster.stop(node).await.unwrap();
    }
    let isolated = std::time::SystemTime::now();
    let stalled = world.cluster.paths().data(1).join("stalled");
    eventually("the log stands still", async || stalled.exists()).await;
    world.cluster.stop(1).await.unwrap();
    world.back_up(1);
    let summary = world.expect_exit(0, &world.node_line(1, "restore --from backups/node-1-*.tar --replace"));
    let date = summary
        .split([' ', ','])
        .find_map(|word| humantime::parse_rfc3339(word).ok());
    assert!(date.is_some_and(|date| date <= isolated), "{summary}");
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long: make test-long"]
async fn a_drill_survives_a_wrong_date_and_names_a_missing_manifest() {
    let world = World::with(Spec::default()).await;
    world.back_up(1);
    std::fs::write(world.cluster.paths().data(1).join("backed-up"), "9999999999999").unwrap();
    world.expect_exit(0, &world.node_line(1, "drill --from backups"));

    world.expect_exit(0, &world.node_line(1, "backup --to copy; rm copy/manifest"));
    let drill = world.node_line(1, "drill --from copy");
    world.expect_output(0, &drill, "may be an incomplete copy");
    world.expect_output(
        1,
        &format!("echo damaged >copy/db/db/CURRENT; {drill}"),
        "use another backup",
    );
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long: make test-restores"]
async fn a_restore_names_a_dropped_link_and_quotes_no_control_character() {
    let mut world = World::with(Spec::default()).await;
    world.cluster.stop(1).await.unwrap();
    let store = world.cluster.paths().data(1).join("db");
    world.expect_exit(0, &format!("mv {store:?} linked; ln -s $PWD/linked {store:?}"));
    world.expect_exit(0, &world.node_line(1, "backup --to 1.tar"));
    world.expect_output(0, &world.node_line(1, "restore --from 1.tar --replace"), "was a link");
    world.expect_output(1, &world.node_line(1, "restore --from 'a\u{1b}b'"), "a?b");
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long: make test-restores"]
async fn a_backup_by_hand_keeps_a_longer_series_and_a_restore_explains_a_mounted_store() {
    let mut world = World::with_a_bot().await;
    world.back_up(1);
    world.expect_exit(0, "first=$(ls backups/*.tar); for year in $(seq 2001 2009); do cp $first ${first%-*}-${year}0101T000000Z.tar; done");
    world.expect_exit(0, &world.node_line(1, "backup --into backups"));
    assert_eq!(world.expect_exit(0, "ls backups").lines().count(), 10);

    if !world
        .line("unshare -rm mount -t tmpfs none .")
        .output()
        .unwrap()
        .status
        .success()
    {
        return eprintln!("skipped the restore: this user cannot mount");
    }
    world.cluster.stop(1).await.unwrap();
    let store = world.cluster.paths().data(1).join("db");
    let restore = world.node_line(1, "restore --from backups/*-20090101T* --replace");
    std::fs::write(
        world.path("mounted"),
        format!("mount --bind {store:?} {store:?} && {restore}"),
    )
    .unwrap();
    world.expect_output(0, "! unshare -rm sh mounted", "is a mount point");
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long: make test-restores"]
async fn a_restore_warns_of_the_fragments_in_a_damaged_write_ahead_log() {
    let mut world = World::with_a_bot().await;
    world.back_up(1);
    (0..5).for_each(|_| world.put("prod/key", b"value"));
    world.wait_for_replication();
    world.cluster.kill(1).unwrap();
    let data = world.cluster.paths().data(1);
    world.expect_exit(
        0,
        &format!("printf XXXX | dd of=$(ls -S {data:?}/db/db/*.log | head -1) bs=1 seek=10 conv=notrunc"),
    );
    world.expect_output(
        0,
        &world.node_line(1, "restore --from backups/*.tar --replace"),
        "not all fragments",
    );
}
