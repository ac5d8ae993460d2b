//! Gateways and leases, with real nodes and servers.

use std::fs::{self, File, Permissions};
use std::io::{BufRead, BufReader};
use std::os::unix::fs::PermissionsExt;
use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::time::Duration;

use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use symbolon_devcluster::{AgentSpec, Spec};

use crate::live::{Live, Redis, Session, eventually, free_port};
use crate::on_a_cluster::{World, text};
use crate::server::Server;

/// A process that ends with the test.
pub(crate) struct Started(pub(crate) Child);

impl Started {
    pub(crate) fn signal(&self, signal: Signal) {
        kill(Pid::from_raw(self.0.id().try_into().unwrap()), signal).unwrap();
    }

    /// The next line of its output; empty at the end.
    pub(crate) fn line(&mut self) -> String {
        let mut line = String::new();
        BufReader::with_capacity(1, self.0.stdout.as_mut().unwrap())
            .read_line(&mut line)
            .unwrap();
        line.trim_end().to_owned()
    }
}

impl Drop for Started {
    fn drop(&mut self) {
        self.0.kill().unwrap();
        self.0.wait().unwrap();
    }
}

/// Prints its login, and runs until its input ends.
pub(crate) const HOLDS: &str = "--no-mask -- sh -c 'echo $DB_USER $DB_PASSWORD; exec cat'";

impl World {
    /// A line for a shell, as the first operator.
    pub(crate) fn line(&self, line: &str) -> Command {
        self.program(&self.cluster.paths().identity("op-1"), "bash", &["-euc", line])
    }

    /// All that the line prints, which must end with this code.
    #[track_caller]
    pub(crate) fn ends(&self, code: i32, line: &str) -> String {
        let output = self.line(line).output().unwrap();
        let told = text(&output.stdout) + &text(&output.stderr);
        assert_eq!(output.status.code(), Some(code), "{line}: {told}");
        told
    }

    #[track_caller]
    pub(crate) fn says(&self, code: i32, line: &str, expected: &str) {
        let told = self.ends(code, line);
        assert!(told.contains(expected), "{line}: {expected} is not in\n{told}");
    }

    /// Starts `symbolon` with these words; its messages go to the file `log`.
    pub(crate) fn start(&self, words: &str, log: &str) -> Started {
        let mut command = self.line(&format!("exec symbolon {words}"));
        command
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .stderr(File::create(self.path(log)).unwrap());
        Started(command.spawn().unwrap())
    }

    pub(crate) async fn until_logged(&self, log: &str, expected: &str) {
        let read = || fs::read_to_string(self.path(log)).unwrap_or_default();
        eventually(&format!("{expected} in {log}"), async || read().contains(expected)).await;
    }

    /// With policies, and the agent `billing-bot`, whose identity is the file `bot`.
    pub(crate) async fn with_a_bot() -> Self {
        let world = Self::with(Spec::default()).await;
        world.ok(&["policy", "apply", "policies"]);
        let operator = world.cluster.operator().await.unwrap();
        world
            .cluster
            .agent(&operator, AgentSpec::new("billing-bot", &[]))
            .await
            .unwrap();
        fs::copy(world.cluster.paths().identity("billing-bot"), world.path("bot")).unwrap();
        fs::write(world.path("admin"), "admin\n").unwrap();
        world
    }

    /// Adds a database with the role `NAME/orders`; a new gateway joins, with its name as the file of its identity.
    pub(crate) fn add_database(&self, name: &str, url: &str, gateway: &str) {
        let add = format!("symbolon database add {name} {url} @admin --gateway {gateway}");
        let join = format!("--field invitation | symbolon join --out {gateway}");
        self.ends(
            0,
            &format!("{add} {}", if self.path(gateway).exists() { "" } else { &join }),
        );
        self.ends(0, &format!("symbolon lease add {name}/orders --like shop --yes"));
        self.ends(
            0,
            &format!("symbolon allow billing-bot --read leases/{name}/ --expires 1d"),
        );
    }

    /// A gateway that programs find, and its port.
    pub(crate) async fn gateway(&self, name: &str) -> (Started, u16) {
        let port = free_port();
        let started = self.start(
            &format!("--identity {name} gateway --listen 127.0.0.1:{port}"),
            &format!("{name}.log"),
        );
        eventually("the gateway answers", async || !metrics(port).is_empty()).await;
        (started, port)
    }

    /// A program of the agent, and a session with its login.
    pub(crate) async fn holder(&self, server: &impl Live, role: &str) -> (Started, Box<dyn Session>, String) {
        let mut run = self.start(&format!("--identity bot run --lease DB={role} {HOLDS}"), "run.log");
        let line = run.line();
        let (user, password) = line
            .split_once(' ')
            .unwrap_or_else(|| panic!("{:?}", fs::read_to_string(self.path("run.log"))));
        let mut session = server.session(user, password).await.unwrap();
        assert!(session.works().await);
        (run, session, user.to_owned())
    }

    async fn commands(&self) -> u64 {
        let mut all = 0;
        for node in self.cluster.nodes() {
            let text = self.cluster.http(node, "/metrics").await.unwrap().body;
            all += text
                .lines()
                .find_map(|line| line.strip_prefix("symbolon_commands_total "))
                .unwrap()
                .parse::<u64>()
                .unwrap();
        }
        all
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

/// For its admin, through this port.
pub(crate) fn url_at(server: &impl Live, port: u16) -> String {
    let scheme = server.value().split(':').next().unwrap();
    format!("{scheme}://admin@127.0.0.1:{port}/{}", server.address().name)
}

pub(crate) fn url(server: &impl Live) -> String {
    url_at(server, server.address().port)
}

pub(crate) fn script(path: &Path, text: &str) {
    fs::create_dir_all(path.parent().unwrap()).unwrap();
    fs::write(path, format!("#!/bin/bash\n{text}\n")).unwrap();
    fs::set_permissions(path, Permissions::from_mode(0o755)).unwrap();
}

/// Stands for systemd: it runs the command of a user's unit, for as long as the test's folder is there.
pub(crate) const SYSTEMCTL: &str = r#"
[[ $2 == restart && ! -e broken ]] || exit 0
( eval "exec env -i $(sed -n 's/^ExecStart=//p' ~/.config/systemd/user/$3)" & while [[ -d ~ ]]; do sleep 0.3; done; kill $! ) >unit.log 2>&1 &"#;

#[tokio::test(flavor = "multi_thread")]
async fn the_first_lease_works_as_the_page_says() {
    let server = Server::start().await;
    let world = World::with_a_bot().await;
    script(&world.path("bin/systemctl"), SYSTEMCTL);
    script(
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
    world.ends(0, &format!("{add} @admin --field invitation >invitation"));
    let install = lines[1].replace("sudo", "PATH=$PWD/bin:$PATH");
    let install = format!("{install} --user --yes --listen 127.0.0.1:{} <invitation", free_port());
    world.says(6, &format!("touch broken; {install}"), "as it was before");
    assert!(!world.path(".config/systemd/user/symbolon-gateway.service").exists());
    world.says(
        0,
        &format!("rm broken; {install}"),
        "gw-1 serves main at https://127.0.0.1:",
    );
    world.says(1, lines[2], "has no account orders");
    world.says(0, "symbolon lease roles", "no role yet");
    world.ends(0, &lines[2].replace("--like orders", "--like shop"));
    let run = format!("SYMBOLON_IDENTITY=bot {}", lines[4]);
    world.says(4, &run, "symbolon allow WHO --read leases/main/orders");
    world.ends(0, lines[3]);

    let before = world.commands().await;
    for _ in 0..5 {
        world.says(0, &run, "orders: 1");
    }
    assert!(
        before > 0 && world.commands().await == before,
        "a lease adds no command to the log"
    );
    let told = world.ends(3, "symbolon run --lease PG=main/orders -- sh -c 'psql -c \"TABLE orders\" && echo $PGPASSWORD | tee kept; exit 3'");
    assert!(
        !told.contains(fs::read_to_string(world.path("kept")).unwrap().trim()),
        "{told}"
    );
    world.says(
        7,
        "symbolon run --lease A=main/orders --lease B=main/none -- true",
        "there is no role main/none",
    );
    world.says(0, "symbolon lease list", "no program has a lease");
    let ids = world.ok(&["lease", "list", "--all", "--field", "lease"]);
    world.says(
        0,
        "symbolon audit search leases/main/orders",
        &format!("[lease {}]", ids.lines().next().unwrap()),
    );

    world.says(2, "symbolon database remove main", "symbolon lease remove main/orders");
    world.ends(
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
    let again = "ALTER ROLE shop RENAME TO old_shop; CREATE ROLE shop LOGIN";
    server.run("admin", "admin", again).await;
    world.ends(0, &format!("symbolon database add main {} @admin", url(&server)));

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
    world.says(
        6,
        "symbolon run --lease DB=main/orders -- true",
        "sudo symbolon gateway install",
    );
    let (first, _) = world.gateway("gw-1").await;
    let (mut run, mut session, _) = world.holder(&server, "main/orders").await;
    // The program has never heard of the second one.
    let (second, port) = world.gateway("gw-2").await;
    first.signal(Signal::SIGSTOP);
    assert!(run.0.wait().unwrap().success() && !session.works().await);

    world.ends(0, "symbolon lease add main/short --like shop --for 30s --yes");
    let (mut run, mut session, user) = world.holder(&server, "main/short --restart 1h").await;
    world.says(0, "symbolon lease list", "billing-bot");
    world.ends(4, "symbolon --identity bot lease revoke main/orders");
    world.says(0, &format!("symbolon lease revoke {user}"), "has ended");
    assert!(!session.works().await);
    let again = run.line();
    assert!(again.starts_with("symbolon_") && !again.starts_with(&user), "{again}");
    assert!(run.0.wait().unwrap().success());

    // A hostile program: nobody gives the account back.
    let (run, mut session, _) = world.holder(&server, "main/orders").await;
    drop(run);
    world.ok(&["agent", "suspend", "billing-bot"]);
    eventually("a suspended agent loses its session", async || !session.works().await).await;
    world.ok(&["agent", "resume", "billing-bot"]);

    let (_run, mut session, _) = world.holder(&server, "main/orders --ask-every 1s").await;
    world.ends(0, "rm policies/billing-bot-*; symbolon policy apply policies");
    eventually("the lease ends with the right", async || !session.works().await).await;
    world.until_logged("run.log", "may not read leases/main/orders").await;

    // Another gateway's key at this address gets no password.
    drop((first, second));
    let _other = world.start(
        &format!(
            "--identity gw-1 gateway --listen 127.0.0.1:{port} --address 127.0.0.1:{}",
            free_port()
        ),
        "other.log",
    );
    world.until_logged("other.log", "serves").await;
    world.says(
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
    world.ends(
        0,
        &format!(
            "symbolon database add main-2 {} @admin; symbolon rotation add prod/cache --database main-2 --every 30d",
            url(&cache)
        ),
    );
    world.add_database("main-2", &url(&cache), "gw-2");
    let (_gateway, port) = world.gateway("gw-1").await;
    world.ends(
        0,
        "symbolon rotation add prod/door --program door --gateway gw-1 --every 30d",
    );
    let expires = "DO $$ BEGIN EXECUTE format('ALTER ROLE shop VALID UNTIL %L', now() + '1 day'); END $$";
    server.run("admin", "admin", expires).await;
    world.ends(0, "symbolon rotation add prod/db --database main --every 30d");
    world.until_logged("gw-1.log", "prod/db: shop_2 works now").await;
    eventually("its metrics", async || metrics(port).contains("{path=\"prod/db\"}")).await;
    world.says(0, "symbolon status", "prod/door does not change");

    for path in [
        "rotation/databases/main-2",
        "rotation/secrets/prod/cache",
        "prod/cache",
        "leases/main-2",
        "leases/main-2/orders",
    ] {
        world.ends(0, &format!("symbolon --identity gw-2 get {path}"));
        for verb in [
            format!("get {path}"),
            format!("put {path} @admin"),
            format!("metadata get {path}"),
        ] {
            world.ends(4, &format!("symbolon --identity gw-1 {verb}"));
        }
    }
    world.ends(4, "symbolon --identity gw-1 put rotation/databases/main @admin");
    let seen = world.ends(
        0,
        "for folder in leases rotation; do symbolon --identity gw-1 list --recursive $folder; done",
    );
    assert!(
        seen.contains("orders") && !seen.contains("main-2") && !seen.contains("cache"),
        "{seen}"
    );
    // Nor through an operator, who may change both.
    world.ends(0, r#"export SYMBOLON_IDENTITY=gw-1; record=rotation/secrets/prod/db
        symbolon get $record | sed 's/"main"/"main-2"/' | symbolon put $record -; printf redis://shop:x@cache | symbolon put prod/db -"#);
    world.says(4, "symbolon rotation run prod/db", "the policy of gw-1 says main");
    world.says(1, "symbolon rotation run", "the policy of gw-1 says main");
    world.ends(
        4,
        "symbolon rotation remove prod/db; symbolon --identity gw-1 get prod/db",
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn leases_outlast_the_quorum_and_a_database_that_hangs_holds_up_no_other() {
    let server = Redis::start().await;
    let other = Redis::start().await;
    let mut world = World::with_a_bot().await;
    world.add_database("main", &url(&server), "gw-1");
    let (_gateway, port) = world.gateway("gw-1").await;
    world.add_database("other", &url(&other), "gw-1");
    world.ends(
        0,
        "for name in main other; do symbolon lease add $name/orders --like shop --for 30s --yes; done",
    );
    let (_, mut forgotten, _) = world.holder(&other, "other/orders").await;
    world.ok(&["lease", "list"]);
    other.signal("-STOP");
    eventually("a warning", async || {
        world
            .ends(0, "symbolon status")
            .contains("gw-1 cannot make or drop accounts of leases on other")
    })
    .await;
    world.says(
        1,
        "symbolon lease revoke other/orders",
        "no lease of other can be ended now",
    );
    world.says(7, "symbolon lease revoke main/ordres", "there is no role main/ordres");
    let (mut run, mut session, _) = world.holder(&server, "main/orders").await;
    let (_, mut of_a_dead_program, _) = world.holder(&server, "main/orders").await;

    for node in [1, 2] {
        world.cluster.kill(node).unwrap();
    }
    // Longer than a voucher and a term together.
    tokio::time::sleep(Duration::from_secs(95)).await;
    assert!(session.works().await && !of_a_dead_program.works().await);
    let told = metrics(port);
    assert!(
        told.contains("symbolon_lease_not_dropped{database=\"other\"") && told.contains("does not answer"),
        "{told}"
    );
    assert!(run.0.wait().unwrap().success() && !session.works().await);

    for node in [1, 2] {
        world.cluster.start(node).unwrap();
    }
    other.signal("-CONT");
    let users = async || {
        other
            .ask::<Vec<String>>("ACL USERS")
            .await
            .unwrap()
            .join(" ")
            .matches("symbolon_")
            .count()
    };
    eventually("only the managing account is left", async || users().await == 1).await;
    assert!(!forgotten.works().await);
    eventually("no warning", async || {
        !text(&world.run(&["status"]).stderr).contains("warning: the gateway")
    })
    .await;
    world.holder(&other, "other/orders").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn several_operators_sign_for_a_new_gateway() {
    let server = Redis::start().await;
    let world = World::with_a_bot().await;
    world.ends(
        0,
        "symbolon operator new spiffe://acme/operator/eve --out eve; symbolon operator add eve.pub --signatures 2",
    );
    let add = format!("symbolon database add main {} @admin --gateway gw-1", url(&server));
    world.says(4, &add, "--save");
    world.says(0, "symbolon database list", "no database yet");
    world.ends(0, &format!("{add} --save gw --field invitation >invitation
        for file in gw gw.invitation; do
          symbolon --identity eve command sign $file --hash $(symbolon command show $file --field body_hash); symbolon command submit $file
        done
        symbolon join --out gw-1 <invitation; symbolon lease add main/orders --like shop"));
    let _gateway = world.gateway("gw-1").await;
    world.ends(0, "symbolon run --lease DB=main/orders -- true");
}
