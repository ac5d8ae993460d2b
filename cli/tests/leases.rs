//! Tests gateways and leases with real nodes and database servers.

use std::fs::{self, File, Permissions};
use std::io::{BufRead, BufReader};
use std::os::unix::fs::PermissionsExt;
use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::time::Duration;

use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use symbolon_devcluster::{AgentSpec, Spec};

use crate::console::Console;
use crate::live::{Live, Redis, Session, eventually, free_port};
use crate::on_a_cluster::{World, text};
use crate::server::Server;

/// A child process that is killed when this guard is dropped.
pub(crate) struct ChildGuard(pub(crate) Child);

impl ChildGuard {
    pub(crate) fn signal(&self, signal: Signal) {
        kill(Pid::from_raw(self.0.id().try_into().unwrap()), signal).unwrap();
    }

    /// Reads the next line of the process's standard output. Returns an empty string at the end of the output.
    pub(crate) fn read_line(&mut self) -> String {
        let mut line = String::new();
        BufReader::with_capacity(1, self.0.stdout.as_mut().unwrap())
            .read_line(&mut line)
            .unwrap();
        line.trim_end().to_owned()
    }
}

impl Drop for ChildGuard {
    fn drop(&mut self) {
        self.0.kill().unwrap();
        self.0.wait().unwrap();
    }
}

/// The `symbolon run` arguments for a program that prints its database credentials and runs until its input is closed.
pub(crate) const HOLD_LEASE_ARGS: &str = "--no-mask -- sh -c 'echo $DB_USER $DB_PASSWORD; exec cat'";

impl World {
    /// Returns a command that runs `shell` in bash as the first operator.
    pub(crate) fn line(&self, shell: &str) -> Command {
        self.program(&self.cluster.paths().identity("op-1"), "bash", &["-euc", shell])
    }

    /// Runs the shell command `line` and asserts that it exits with `code`. Returns its standard output followed by its
    /// standard error.
    #[track_caller]
    pub(crate) fn expect_exit(&self, code: i32, line: &str) -> String {
        let output = self.line(line).output().unwrap();
        let printed = text(&output.stdout) + &text(&output.stderr);
        assert_eq!(output.status.code(), Some(code), "{line}: {printed}");
        printed
    }

    /// Runs the shell command `line`, and asserts that it exits with `code` and prints `expected`.
    #[track_caller]
    pub(crate) fn expect_output(&self, code: i32, line: &str, expected: &str) {
        let output = self.expect_exit(code, line);
        assert!(output.contains(expected), "{line}: {expected} is not in\n{output}");
    }

    /// Starts `symbolon` with `args` in the background. Its standard error goes to the file `log`.
    pub(crate) fn start(&self, args: &str, log: &str) -> ChildGuard {
        let mut command = self.line(&format!("exec symbolon {args}"));
        command
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .stderr(File::create(self.path(log)).unwrap());
        ChildGuard(command.spawn().unwrap())
    }

    pub(crate) async fn wait_for_log(&self, log: &str, expected: &str) {
        let read = || fs::read_to_string(self.path(log)).unwrap_or_default();
        eventually(&format!("{expected} in {log}"), async || read().contains(expected)).await;
    }

    /// Starts a cluster with policies and the agent `billing-bot`, whose identity is in the file `bot`.
    pub(crate) async fn with_a_bot() -> Self {
        let world = Self::with(Spec::default()).await;
        world.ok(&["policy", "apply", "policies"]);
        let operator = world.cluster.operator().await.unwrap();
        world
            .cluster
            .register_agent(&operator, AgentSpec::new("billing-bot", &[]))
            .await
            .unwrap();
        fs::copy(world.cluster.paths().identity("billing-bot"), world.path("bot")).unwrap();
        fs::write(world.path("admin"), "admin\n").unwrap();
        world
    }

    /// Adds a database with the role `NAME/orders`. If `gateway` is new, it joins and stores its identity in a file of
    /// that name.
    pub(crate) fn add_database(&self, name: &str, url: &str, gateway: &str) {
        let add = format!("symbolon database add {name} {url} @admin --gateway {gateway}");
        let join = format!("--field invitation | symbolon join --out {gateway}");
        self.expect_exit(
            0,
            &format!("{add} {}", if self.path(gateway).exists() { "" } else { &join }),
        );
        self.expect_exit(0, &format!("symbolon lease add {name}/orders --like shop --yes"));
        self.expect_exit(
            0,
            &format!("symbolon allow billing-bot --read leases/{name}/ --expires 1d"),
        );
    }

    /// Starts the gateway `name` and waits until it responds. Returns its process and its port.
    pub(crate) async fn start_gateway(&self, name: &str) -> (ChildGuard, u16) {
        let port = free_port();
        let process = self.start(
            &format!("--identity {name} gateway --listen 127.0.0.1:{port}"),
            &format!("{name}.log"),
        );
        eventually("the gateway answers", async || !metrics(port).is_empty()).await;
        (process, port)
    }

    /// Starts a program that holds a lease for `role` as the agent. Returns the process, a database session with the
    /// leased credentials, and the user name.
    pub(crate) async fn start_lease_holder(
        &self,
        server: &impl Live,
        role: &str,
    ) -> (ChildGuard, Box<dyn Session>, String) {
        let mut run = self.start(
            &format!("--identity bot run --lease DB={role} {HOLD_LEASE_ARGS}"),
            "run.log",
        );
        let line = run.read_line();
        let (user, password) = line
            .split_once(' ')
            .unwrap_or_else(|| panic!("{:?}", fs::read_to_string(self.path("run.log"))));
        let mut session = server.session(user, password).await.unwrap();
        assert!(session.works().await);
        (run, session, user.to_owned())
    }

    async fn command_count(&self) -> u64 {
        let mut total = 0;
        for node in self.cluster.nodes() {
            let text = self.cluster.http(node, "/metrics").await.unwrap().body;
            total += text
                .lines()
                .find_map(|line| line.strip_prefix("symbolon_commands_total "))
                .unwrap()
                .parse::<u64>()
                .unwrap();
        }
        total
    }
}

fn metrics(port: u16) -> String {
    let url = format!("https://127.0.0.1:{port}/metrics");
    text(
        &Command::new("curl")
            .args(["-sk", "--noproxy", "*", &url])
            .output()
            .unwrap()
            .stdout,
    )
}

/// Returns the URL with which the admin of `server` connects through `port`.
pub(crate) fn url_at(server: &impl Live, port: u16) -> String {
    let scheme = server.value().split(':').next().unwrap();
    format!("{scheme}://admin@127.0.0.1:{port}/{}", server.address().name)
}

pub(crate) fn url(server: &impl Live) -> String {
    url_at(server, server.address().port)
}

pub(crate) fn write_script(path: &Path, text: &str) {
    fs::create_dir_all(path.parent().unwrap()).unwrap();
    fs::write(path, format!("#!/bin/bash\n{text}\n")).unwrap();
    fs::set_permissions(path, Permissions::from_mode(0o755)).unwrap();
}

/// A fake `systemctl` that runs the command of a user unit for as long as the test's directory exists.
pub(crate) const SYSTEMCTL: &str = r#"
[[ $2 == restart && ! -e broken ]] || exit 0
( eval "exec env -i $(sed -n 's/^ExecStart=//p' ~/.config/systemd/user/$3)" & while [[ -d ~ ]]; do sleep 0.3; done; kill $! ) >unit.log 2>&1 &"#;

#[tokio::test(flavor = "multi_thread")]
async fn the_first_lease_works_as_the_page_says() {
    let server = Server::start().await;
    let world = World::with_a_bot().await;
    write_script(&world.path("bin/systemctl"), SYSTEMCTL);
    write_script(
        &world.path("report"),
        r#"echo "$DB"; psql "$DB" -Atc "SELECT 'orders: ' || count(*) FROM orders""#,
    );
    let page = include_str!("../../docs/leases.md").split("```sh\n").nth(1).unwrap();
    let lines: Vec<&str> = page
        .lines()
        .take(5)
        .map(|line| line.split('#').next().unwrap())
        .collect();
    let add = lines[0].replace("postgres://admin@db.acme.example/shop", &url(&server));
    world.expect_exit(0, &format!("{add} @admin --field invitation >invitation"));
    let install = lines[1].replace("sudo", "PATH=$PWD/bin:$PATH");
    let install = format!("{install} --user --yes --listen 127.0.0.1:{} <invitation", free_port());
    world.expect_output(6, &format!("touch broken; {install}"), "was restored");
    assert!(!world.path(".config/systemd/user/symbolon-gateway.service").exists());
    world.expect_output(
        0,
        &format!("rm broken; {install}"),
        "gw-1 serves main at https://127.0.0.1:",
    );
    world.expect_output(1, lines[2], "has no account orders");
    world.expect_output(0, "symbolon lease roles", "no roles yet");
    world.expect_exit(0, &lines[2].replace("--like orders", "--like shop"));
    let run = format!("SYMBOLON_IDENTITY=bot {}", lines[4]);
    world.expect_output(4, &run, "symbolon allow WHO --read leases/main/orders");
    world.expect_exit(0, lines[3]);

    let before = world.command_count().await;
    for _ in 0..5 {
        world.expect_output(0, &run, "orders: 1");
    }
    assert!(
        before > 0 && world.command_count().await == before,
        "a lease adds no command to the log"
    );
    let output = world.expect_exit(3, "symbolon run --lease PG=main/orders -- sh -c 'psql -c \"TABLE orders\" && echo $PGPASSWORD | tee kept; exit 3'");
    assert!(
        !output.contains(fs::read_to_string(world.path("kept")).unwrap().trim()),
        "{output}"
    );
    world.expect_output(
        7,
        "symbolon run --lease A=main/orders --lease B=main/none -- true",
        "there is no role main/none",
    );
    world.expect_output(0, "symbolon lease list", "no program has a lease");
    let ids = world.ok(&["lease", "list", "--all", "--field", "lease"]);
    world.expect_output(
        0,
        "symbolon audit search leases/main/orders",
        &format!("[lease {}]", ids.lines().next().unwrap()),
    );

    world.expect_output(2, "symbolon database remove main", "symbolon lease remove main/orders");
    world.expect_exit(
        0,
        "symbolon lease remove main/orders; symbolon database remove main; ! grep -w main policies/gateway-gw-1.cedar",
    );
    let admin = server.client("admin", "admin").await.unwrap();
    assert_eq!(
        admin
            .query("SELECT FROM pg_roles WHERE rolname LIKE 'symbolon%'", &[])
            .await
            .unwrap()
            .len(),
        1
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn adding_a_database_again_joins_the_accounts_that_its_roles_lend() {
    let server = Server::start().await;
    let world = World::with_a_bot().await;
    world.add_database("main", &url(&server), "gw");
    // This is what a restored dump of the roles does to the membership.
    let recreate_role = "ALTER ROLE shop RENAME TO old_shop; CREATE ROLE shop LOGIN";
    server.run("admin", "admin", recreate_role).await;
    world.expect_exit(0, &format!("symbolon database add main {} @admin", url(&server)));

    let memberships = "SELECT pg_get_userbyid(roleid)::text FROM pg_auth_members \
                       WHERE pg_get_userbyid(member) LIKE 'symbolon%' AND pg_get_userbyid(roleid) LIKE '%shop'";
    let admin = server.client("admin", "admin").await.unwrap();
    let rows = admin.query(memberships, &[]).await.unwrap();
    let accounts: Vec<String> = rows.iter().map(|row| row.get(0)).collect();
    assert_eq!(accounts, ["shop"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_lease_ends_with_its_program_its_right_or_its_holder() {
    let server = Server::start().await;
    let world = World::with_a_bot().await;
    for gateway in ["gw-1", "gw-2"] {
        world.add_database("main", &url(&server), gateway);
    }
    world.expect_output(
        6,
        "symbolon run --lease DB=main/orders -- true",
        "sudo symbolon gateway install",
    );
    let (first, _) = world.start_gateway("gw-1").await;
    let (mut run, mut session, _) = world.start_lease_holder(&server, "main/orders").await;
    // The program does not know about the second gateway, which starts after it.
    let (second, port) = world.start_gateway("gw-2").await;
    first.signal(Signal::SIGSTOP);
    assert!(run.0.wait().unwrap().success() && !session.works().await);

    world.expect_exit(0, "symbolon lease add main/short --like shop --for 30s --yes");
    let (mut run, mut session, user) = world.start_lease_holder(&server, "main/short --restart 1h").await;
    world.expect_output(0, "symbolon lease list", "billing-bot");
    world.expect_exit(4, "symbolon --identity bot lease revoke main/orders");
    world.expect_output(0, &format!("symbolon lease revoke {user}"), "revoked lease");
    assert!(!session.works().await);
    let new_credentials = run.read_line();
    assert!(
        new_credentials.starts_with("symbolon_") && !new_credentials.starts_with(&user),
        "{new_credentials}"
    );
    assert!(run.0.wait().unwrap().success());

    // Simulate a hostile program, which never returns its account.
    let (run, mut session, _) = world.start_lease_holder(&server, "main/orders").await;
    drop(run);
    world.ok(&["agent", "suspend", "billing-bot"]);
    eventually("a suspended agent loses its session", async || !session.works().await).await;
    world.ok(&["agent", "resume", "billing-bot"]);

    let (_run, mut session, _) = world.start_lease_holder(&server, "main/orders --ask-every 1s").await;
    world.expect_exit(0, "rm policies/billing-bot-*; symbolon policy apply policies");
    eventually("the lease ends with the right", async || !session.works().await).await;
    world.wait_for_log("run.log", "may not read leases/main/orders").await;

    // A gateway with a different key at the same address gets no password.
    drop((first, second));
    let _other = world.start(
        &format!(
            "--identity gw-1 gateway --listen 127.0.0.1:{port} --address 127.0.0.1:{}",
            free_port()
        ),
        "other.log",
    );
    world.wait_for_log("other.log", "serves").await;
    world.expect_output(
        6,
        "symbolon run --lease DB=main/orders -- true",
        "does not have this gateway's key",
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn a_gateway_rotates_on_its_own_databases_and_gets_nothing_of_others() {
    let server = Server::start().await;
    let cache = Redis::start().await;
    let world = World::with_a_bot().await;
    world.put(
        "prod/db",
        format!("postgres://shop:s3cret@{}", server.address()).as_bytes(),
    );
    world.put(
        "prod/cache",
        format!("redis://shop:s3cret@{}", cache.address()).as_bytes(),
    );
    world.put("prod/door", b"old");
    world.add_database("main", &url(&server), "gw-1");
    world.expect_exit(
        0,
        &format!(
            "symbolon database add main-2 {} @admin; symbolon rotation add prod/cache --database main-2 --every 30d",
            url(&cache)
        ),
    );
    world.add_database("main-2", &url(&cache), "gw-2");
    let (_gateway, port) = world.start_gateway("gw-1").await;
    world.expect_exit(
        0,
        "symbolon rotation add prod/door --program door --gateway gw-1 --every 30d",
    );
    let expires = "DO $$ BEGIN EXECUTE format('ALTER ROLE shop VALID UNTIL %L', now() + '1 day'); END $$";
    server.run("admin", "admin", expires).await;
    world.expect_exit(0, "symbolon rotation add prod/db --database main --every 30d");
    world.wait_for_log("gw-1.log", "prod/db: shop_2 works now").await;
    eventually("its metrics", async || metrics(port).contains("{path=\"prod/db\"}")).await;
    world.expect_output(0, "symbolon status", "prod/door does not change");
    let console = Console::start(&world, "");
    console.wait_for("/rotations", "prod/door does not change").await;
    // The gateway has stored the summaries of the records that it has written.
    let page = console.open("/rotations").await;
    assert!(
        page.contains("prod/door Blocked") && page.contains("prod/db Scheduled"),
        "{page}"
    );
    world.expect_exit(0, "symbolon rotation remove prod/door");
    console.wait_until_gone("/rotations", "prod/door").await;

    for path in [
        "rotation/databases/main-2",
        "rotation/secrets/prod/cache",
        "prod/cache",
        "leases/main-2",
        "leases/main-2/orders",
    ] {
        world.expect_exit(0, &format!("symbolon --identity gw-2 get {path}"));
        for verb in [
            format!("get {path}"),
            format!("put {path} @admin"),
            format!("metadata get {path}"),
        ] {
            world.expect_exit(4, &format!("symbolon --identity gw-1 {verb}"));
        }
    }
    world.expect_exit(4, "symbolon --identity gw-1 put rotation/databases/main @admin");
    let listing = world.expect_exit(
        0,
        "for folder in leases rotation; do symbolon --identity gw-1 list --recursive $folder; done",
    );
    assert!(
        listing.contains("orders") && !listing.contains("main-2") && !listing.contains("cache"),
        "{listing}"
    );
    // The gateway cannot get access through an operator either, who may change both databases.
    world.expect_exit(0, r#"export SYMBOLON_IDENTITY=gw-1; record=rotation/secrets/prod/db
        symbolon get $record | sed 's/"main"/"main-2"/' | symbolon put $record -; printf redis://shop:x@cache | symbolon put prod/db -"#);
    world.expect_output(4, "symbolon rotation run prod/db", "the policy of gw-1 says main");
    world.expect_output(1, "symbolon rotation run", "the policy of gw-1 says main");
    world.expect_exit(
        4,
        "symbolon rotation remove prod/db; symbolon --identity gw-1 get prod/db",
    );
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long: make test-long"]
async fn leases_outlast_the_quorum_and_a_database_that_hangs_holds_up_no_other() {
    let server = Redis::start().await;
    let other = Redis::start().await;
    let mut world = World::with_a_bot().await;
    world.add_database("main", &url(&server), "gw-1");
    let (_gateway, port) = world.start_gateway("gw-1").await;
    world.add_database("other", &url(&other), "gw-1");
    world.expect_exit(
        0,
        "for name in main other; do symbolon lease add $name/orders --like shop --for 30s --yes; done",
    );
    let (_, mut abandoned_session, _) = world.start_lease_holder(&other, "other/orders").await;
    world.ok(&["lease", "list"]);
    other.signal("-STOP");
    eventually("a warning", async || {
        world
            .expect_exit(0, "symbolon status")
            .contains("gw-1 cannot create or drop lease accounts on other")
    })
    .await;
    world.expect_output(
        1,
        "symbolon lease revoke other/orders",
        "cannot revoke leases of other right now",
    );
    world.expect_output(7, "symbolon lease revoke main/ordres", "there is no role main/ordres");
    let (mut run, mut session, _) = world.start_lease_holder(&server, "main/orders").await;
    let console = Console::start(&world, "");
    console
        .wait_for("/", "cannot create or drop lease accounts on other")
        .await;
    console
        .wait_for("/agent?name=spiffe://local/agent/billing-bot", "Running")
        .await;
    let (_, mut orphaned_session, _) = world.start_lease_holder(&server, "main/orders").await;

    for node in [1, 2] {
        world.cluster.kill(node).unwrap();
    }
    // Wait longer than a voucher's lifetime and a lease's TTL together.
    tokio::time::sleep(Duration::from_secs(95)).await;
    assert!(session.works().await && !orphaned_session.works().await);
    let gateway_metrics = metrics(port);
    assert!(
        gateway_metrics.contains("symbolon_lease_not_dropped{database=\"other\"")
            && gateway_metrics.contains("does not answer"),
        "{gateway_metrics}"
    );
    assert!(run.0.wait().unwrap().success() && !session.works().await);

    for node in [1, 2] {
        world.cluster.start(node).unwrap();
    }
    other.signal("-CONT");
    let user_count = async || {
        other
            .ask::<Vec<String>>("ACL USERS")
            .await
            .unwrap()
            .join(" ")
            .matches("symbolon_")
            .count()
    };
    eventually("only the managing account is left", async || user_count().await == 1).await;
    assert!(!abandoned_session.works().await);
    eventually("no warning", async || {
        !text(&world.run(&["status"]).stderr).contains("warning: the gateway")
    })
    .await;
    console.wait_until_gone("/", "cannot create or drop").await;
    world.start_lease_holder(&other, "other/orders").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn several_operators_sign_for_a_new_gateway() {
    let server = Redis::start().await;
    let world = World::with_a_bot().await;
    world.expect_exit(
        0,
        "symbolon operator new spiffe://acme/operator/eve --out eve; symbolon operator add eve.pub --signatures 2",
    );
    let add = format!("symbolon database add main {} @admin --gateway gw-1", url(&server));
    world.expect_output(4, &add, "--save");
    world.expect_output(0, "symbolon database list", "no databases yet");
    world.expect_exit(0, &format!("{add} --save gw --field invitation >invitation
        for file in gw gw.invitation; do
          symbolon --identity eve command sign $file --hash $(symbolon command show $file --field body_hash); symbolon command submit $file
        done
        symbolon join --out gw-1 <invitation; symbolon lease add main/orders --like shop"));
    let _gateway = world.start_gateway("gw-1").await;
    world.expect_exit(0, "symbolon run --lease DB=main/orders -- true");
}
