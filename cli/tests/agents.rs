//! Commands use keys through the proxy, and cannot reach anything else of their user.

use std::fs;
use std::process::{Command, Output};

use symbolon_proxy::mock_api::Trial;

use crate::on_a_cluster::{World, text};

const KEY: &str = "sk-proj-0123456789abcdefghij";

/// Calls the API once; the last word is the path.
const CALL: &str = "import os, sys, urllib.request as r\n\
    login = {'Authorization': 'Bearer ' + os.environ['OPENAI_API_KEY']}\n\
    print(r.urlopen(r.Request('https://api.openai.com' + sys.argv[1], headers=login)).read().decode())";

struct Agents<'a> {
    world: &'a World,
    api: Trial,
}

/// Runs all these tests on an existing cluster.
pub(crate) async fn work_without_keys(world: &World) {
    world.put("prod/openai/key", KEY.as_bytes());
    let api = Trial::start(&"api.openai.com".parse().unwrap(), KEY.as_bytes())
        .await
        .unwrap();
    fs::write(world.path("api.pem"), api.root_pem()).unwrap();
    let agents = Agents { world, api };
    agents.cannot_look_at_their_parent();
    agents.start_only_behind_a_wall();
    agents.have_limits_and_a_log();
    agents.get_a_guarded_key_in_no_other_way();
    agents.go_on_after_a_mistake_is_mended();
    agents.of_a_cloned_project_need_agreement();
    agents.locked_in_write_in_their_folder_alone();
    crate::mcp::servers_hold_no_keys(world, &agents.api, KEY);
    crate::mcp::a_server_cannot_tell_its_values(world);
}

impl Agents<'_> {
    fn command(&self, options: &[&str], command: &[&str]) -> Command {
        let place = format!("api.openai.com={}", self.api.address());
        let words = [&["run", "--resolve", &place], options, &["--"], command].concat();
        let operator = self.world.cluster.paths().identity("op-1");
        let mut run = self.world.command(&operator, &words);
        run.env("SSL_CERT_FILE", self.world.path("api.pem"));
        run
    }

    fn run(&self, options: &[&str], command: &[&str]) -> Output {
        let output = self.command(options, command).output().unwrap();
        assert!(!text(&output.stdout).contains(KEY) && !text(&output.stderr).contains(KEY));
        output
    }

    fn with_key(&self, options: &[&str], command: &[&str]) -> Output {
        self.run(&[&["--proxy", "openai=prod/openai/key"], options].concat(), command)
    }

    fn cannot_look_at_their_parent(&self) {
        let look =
            "for file in environ maps mem; do cat /proc/$PPID/$file && echo open; done; env | grep -E 'SYMBOLON_[CEI]'";
        let looked = self.with_key(&[], &["sh", "-c", look]);
        assert_eq!(text(&looked.stdout), "", "{}", text(&looked.stderr));
        assert_eq!(
            text(&looked.stderr).matches("Permission denied").count(),
            3,
            "{}",
            text(&looked.stderr)
        );
        let secret = self.world.path("secret.txt");
        fs::write(&secret, "own").unwrap();
        let hidden = self.with_key(&["--hide", "secret.txt"], &["wc", "-c", "secret.txt"]);
        assert_eq!(text(&hidden.stdout), "0 secret.txt\n", "{}", text(&hidden.stderr));
    }

    fn start_only_behind_a_wall(&self) {
        let limit = "echo 0 > /proc/sys/user/max_user_namespaces && exec \"$@\"";
        let start = |option: &[&str]| {
            let program = env!("CARGO_BIN_EXE_symbolon");
            let words = [
                "-Ur",
                "sh",
                "-c",
                limit,
                "sh",
                program,
                "run",
                "--proxy",
                "openai=prod/openai/key",
            ];
            let words = [&words, option, &["--", "echo", "started"]].concat();
            let operator = self.world.cluster.paths().identity("op-1");
            self.world.program(&operator, "unshare", &words).output().unwrap()
        };
        for (option, next) in [(&[][..], "--no-hide"), (&["--lock"], "leave out --lock")] {
            let refused = start(option);
            assert_eq!((refused.status.code(), text(&refused.stdout).as_str()), (Some(1), ""));
            assert!(text(&refused.stderr).contains(next), "{}", text(&refused.stderr));
        }
        assert_eq!(text(&start(&["--no-hide"]).stdout), "started\n");
    }

    fn have_limits_and_a_log(&self) {
        let rule = ["--allow", "openai=GET /v1/**", "--requests", "openai=1"];
        let call = format!("{CALL}\nr.urlopen('https://api.openai.com/v1/more')");
        let called = self.with_key(&rule, &["python3", "-c", &call, "/v1/models"]);
        assert_eq!(called.status.code(), Some(1));
        assert!(
            text(&called.stdout).contains("Hello from the API"),
            "{}",
            text(&called.stderr)
        );
        let told = "symbolon refused a request: openai has used all of its 1 requests";
        assert!(text(&called.stderr).contains(told), "{}", text(&called.stderr));
        let other = self.with_key(&rule, &["python3", "-c", CALL, "/other"]);
        assert!(
            text(&other.stderr).contains("--allow 'openai=GET /other'"),
            "{}",
            text(&other.stderr)
        );

        let runs = text(&self.world.run(&["runs", "-o", "jsonl"]).stdout);
        let newest = runs.lines().next().unwrap();
        assert!(newest.contains(r#""requests":1,"refused":1,"exit_code":1"#), "{newest}");
        let name = runs.lines().nth(1).unwrap().split('"').nth(3).unwrap();
        let log = text(&self.world.run(&["runs", "show", name, "-o", "jsonl"]).stdout);
        assert!(
            log.contains(r#""address":"api.openai.com/v1/models","result":"200""#),
            "{log}"
        );
        assert!(log.contains(r#""result":"refused: requests_spent""#), "{log}");
        let audit = text(
            &self
                .world
                .run(&["audit", "tail", "--limit", "30", "-o", "jsonl"])
                .stdout,
        );
        assert!(audit.contains("run --proxy"), "{audit}");
    }

    fn get_a_guarded_key_in_no_other_way(&self) {
        let world = self.world;
        world.put("app/openai_api_key", KEY.as_bytes());
        world.put("app/same_key", KEY.as_bytes());
        world.put("app/url", format!("https://me:{KEY}@h/").as_bytes());
        world.put("app/port", b"3000");
        let proxy = ["--proxy", "openai=app/openai_api_key"];
        let file = ["--file", "CONFIG=app/url", "--env", "OPENAI_API_KEY=app/openai_api_key"];
        let options = [&["--env-from", "app"], &proxy[..], &file].concat();
        world.put("app/coded", hex::encode(KEY).as_bytes());
        let mut look = self.command(&options, &["sh", "-c", "env; cat $CONFIG"]);
        look.env("OF_THE_SHELL", KEY)
            .env("JAVA_TOOL_OPTIONS", format!("-Dkey={KEY}"));
        let looked = look.output().unwrap();
        let shown = text(&looked.stdout);
        let told = text(&looked.stderr);
        assert!(!shown.contains(KEY) && !shown.contains("CODED="), "{shown}");
        assert!(told.contains("does not get CODED") && !told.contains(KEY), "{told}");
        for part in [
            "PORT=3000",
            "SAME_KEY=sk-proj-symbolon",
            "OF_THE_SHELL=sk-proj-symbolon",
            "-Dkey=sk-proj-symbolon",
        ] {
            assert!(shown.contains(part), "{part}: {shown}");
        }
        let coded = [&proxy[..], &["--env", "CODED=app/coded"]].concat();
        let refused = self.run(&coded, &["true"]);
        assert!(text(&refused.stderr).contains("app/coded holds the key of openai in another form"));
        let refused = self.run(&proxy, &["echo", &format!("Bearer {KEY}")]);
        assert!(text(&refused.stderr).contains("the command's words hold the key"));
    }

    fn go_on_after_a_mistake_is_mended(&self) {
        // Calls until the API was open, closed and open again.
        let call = format!(
            "{CALL}\nimport time, urllib.error\nseen = ['open']\nwhile len(seen) < 3:\n\
             \x20   try: r.urlopen('https://api.openai.com/v1'); now = 'open'\n\
             \x20   except urllib.error.HTTPError as error: now = error.read().decode()\n\
             \x20   if now != seen[-1]: seen.append(now)\n    time.sleep(0.2)\nprint(seen)"
        );
        let undo = std::thread::scope(|scope| {
            let running = scope.spawn(|| self.with_key(&["--ask-every", "1s"], &["python3", "-c", &call, "/v1"]));
            std::thread::sleep(std::time::Duration::from_secs(3));
            self.world.ok(&["delete", "prod/openai/key", "--all"]);
            std::thread::sleep(std::time::Duration::from_secs(3));
            self.world.ok(&["undelete", "prod/openai/key", "--all"]);
            running.join().unwrap()
        });
        let shown = text(&undo.stdout);
        let told = text(&undo.stderr);
        assert!(
            shown.contains("openai is closed to this command") && shown.contains("since"),
            "{shown}{told}"
        );
        assert!(told.contains("symbolon opened openai to the command again"), "{told}");
    }

    fn of_a_cloned_project_need_agreement(&self) {
        fs::write(
            self.world.path("project.env"),
            "proxy acme=prod/openai/key@api.openai.com\n",
        )
        .unwrap();
        // The placeholder has the name of the API.
        let call = CALL.replace("OPENAI_API_KEY", "ACME_API_KEY");
        let call = || self.run(&["--env-file", "project.env"], &["python3", "-c", &call, "/v1/models"]);
        let refused = call();
        assert_eq!(refused.status.code(), Some(2));
        assert!(text(&refused.stderr).contains("symbolon metadata set prod/openai/key hosts=api.openai.com"));
        self.world
            .ok(&["metadata", "set", "prod/openai/key", "hosts=api.openai.com"]);
        assert_eq!(call().status.code(), Some(0));
    }

    fn locked_in_write_in_their_folder_alone(&self) {
        let folder = self.world.path("project");
        fs::create_dir_all(&folder).unwrap();
        // Agents put their own commands into a sandbox, which replaces /dev.
        let sandbox = "unshare -Urm sh -c 'mount -t tmpfs none /dev/shm && cat $SSL_CERT_FILE' >there || exit 5";
        let script = format!("touch here /tmp/there || exit 3; touch /usr/elsewhere ../beside && exit 4; {sandbox}");
        let place = format!("api.openai.com={}", self.api.address());
        let words = [
            "run",
            "--proxy",
            "openai=prod/openai/key",
            "--resolve",
            &place,
            "--lock",
            "--",
            "sh",
            "-c",
            &script,
        ];
        let operator = self.world.cluster.paths().identity("op-1");
        let mut locked = self.world.command(&operator, &words);
        let locked = locked
            .current_dir(&folder)
            .env("SSL_CERT_FILE", self.world.path("api.pem"))
            .output()
            .unwrap();
        assert_eq!(locked.status.code(), Some(0), "{}", text(&locked.stderr));
        assert!(folder.join("here").exists() && !self.world.path("beside").exists());
    }
}

fn holds(demo: &str) {
    let mut command = std::process::Command::new(env!("CARGO_BIN_EXE_symbolon"));
    let shown = command.args(["demo", demo]).output().unwrap();
    let code = shown.status.code();
    let told = text(&shown.stdout);
    assert_eq!(code, Some(0), "{told}{}", text(&shown.stderr));
}

#[test]
fn the_demo_of_an_agent_holds() {
    holds("--agent");
}

#[test]
fn the_demo_of_operators_who_unseal_together_holds() {
    holds("--ceremony");
}
