//! Tests that commands use API keys through the proxy, and cannot reach their user's other secrets.

use std::fs;
use std::process::{Command, Output};

use symbolon_proxy::mock_api::MockApi;

use crate::on_a_cluster::{World, text};

const KEY: &str = "sk-proj-0123456789abcdefghij";

/// A Python script that calls the API once. Its argument is the request path.
const CALL_SCRIPT: &str = "import os, sys, urllib.request as r\n\
    login = {'Authorization': 'Bearer ' + os.environ['OPENAI_API_KEY']}\n\
    print(r.urlopen(r.Request('https://api.openai.com' + sys.argv[1], headers=login)).read().decode())";

struct AgentTests<'a> {
    world: &'a World,
    api: MockApi,
}

/// Runs the agent tests and the MCP server tests on an existing cluster.
pub(crate) async fn work_without_keys(world: &World) {
    world.put("prod/openai/key", KEY.as_bytes());
    let api = MockApi::start(&"api.openai.com".parse().unwrap(), KEY.as_bytes())
        .await
        .unwrap();
    fs::write(world.path("api.pem"), api.root_pem()).unwrap();
    let agents = AgentTests { world, api };
    agents.cannot_inspect_their_parent();
    agents.are_told_when_their_own_files_are_hidden();
    agents.start_only_when_isolated();
    agents.have_limits_and_a_log();
    agents.get_a_guarded_key_in_no_other_way();
    agents.continue_after_the_key_is_undeleted();
    agents.need_confirmation_for_a_cloned_project();
    agents.write_only_in_their_directory_when_sandboxed();
    crate::mcp::servers_hold_no_keys(world, &agents.api, KEY);
    crate::mcp::a_server_cannot_leak_its_secrets(world);
}

impl AgentTests<'_> {
    fn command(&self, options: &[&str], command: &[&str]) -> Command {
        let resolve_rule = format!("api.openai.com={}", self.api.address());
        let args = [&["run", "--resolve", &resolve_rule], options, &["--"], command].concat();
        let operator = self.world.cluster.paths().identity("op-1");
        let mut run = self.world.command(&operator, &args);
        run.env("SSL_CERT_FILE", self.world.path("api.pem"));
        run
    }

    fn run(&self, options: &[&str], command: &[&str]) -> Output {
        let output = self.command(options, command).output().unwrap();
        assert!(!text(&output.stdout).contains(KEY) && !text(&output.stderr).contains(KEY));
        output
    }

    fn run_with_key(&self, options: &[&str], command: &[&str]) -> Output {
        self.run(&[&["--proxy", "openai=prod/openai/key"], options].concat(), command)
    }

    fn cannot_inspect_their_parent(&self) {
        let script =
            "for file in environ maps mem; do cat /proc/$PPID/$file && echo open; done; env | grep -E 'SYMBOLON_[CEI]'";
        let output = self.run_with_key(&[], &["sh", "-c", script]);
        assert_eq!(text(&output.stdout), "", "{}", text(&output.stderr));
        assert_eq!(
            text(&output.stderr).matches("Permission denied").count(),
            3,
            "{}",
            text(&output.stderr)
        );
        let secret = self.world.path("secret.txt");
        fs::write(&secret, "own").unwrap();
        let hidden = self.run_with_key(&["--hide", "secret.txt"], &["wc", "-c", "secret.txt"]);
        assert_eq!(text(&hidden.stdout), "0 secret.txt\n", "{}", text(&hidden.stderr));
    }

    fn are_told_when_their_own_files_are_hidden(&self) {
        let refused = self.run_with_key(&["--hide", "/dev/shm", "--file", "F=prod/openai/key"], &["true"]);
        assert_eq!(refused.status.code(), Some(2), "{}", text(&refused.stderr));
        assert!(text(&refused.stderr).contains("would hide the command's own secrets"));
        // The socket that this option needs is in /dev/shm too, but the command itself does not use it.
        let started = self.run_with_key(&["--hide", "/dev/shm", "--own-network"], &["true"]);
        assert!(started.status.success(), "{}", text(&started.stderr));
    }

    fn start_only_when_isolated(&self) {
        let limit = "echo 0 > /proc/sys/user/max_user_namespaces && exec \"$@\"";
        let start = |option: &[&str]| {
            let program = env!("CARGO_BIN_EXE_symbolon");
            let args = [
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
            let args = [&args, option, &["--", "echo", "started"]].concat();
            let operator = self.world.cluster.paths().identity("op-1");
            self.world.program(&operator, "unshare", &args).output().unwrap()
        };
        for (option, advice) in [(&[][..], "--no-hide"), (&["--lock"], "omit --lock")] {
            let output = start(option);
            assert_eq!((output.status.code(), text(&output.stdout).as_str()), (Some(1), ""));
            assert!(text(&output.stderr).contains(advice), "{}", text(&output.stderr));
        }
        assert_eq!(text(&start(&["--no-hide"]).stdout), "started\n");
    }

    fn have_limits_and_a_log(&self) {
        let rule = ["--allow", "openai=GET /v1/**", "--requests", "openai=1"];
        let call = format!("{CALL_SCRIPT}\nr.urlopen('https://api.openai.com/v1/more')");
        let output = self.run_with_key(&rule, &["python3", "-c", &call, "/v1/models"]);
        assert_eq!(output.status.code(), Some(1));
        assert!(
            text(&output.stdout).contains("Hello from the API"),
            "{}",
            text(&output.stderr)
        );
        let expected = "symbolon refused a request: openai has used all of its 1 requests";
        assert!(text(&output.stderr).contains(expected), "{}", text(&output.stderr));
        let other = self.run_with_key(&rule, &["python3", "-c", CALL_SCRIPT, "/other"]);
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
        let mut command = self.command(&options, &["sh", "-c", "env; cat $CONFIG"]);
        command
            .env("OF_THE_SHELL", KEY)
            .env("JAVA_TOOL_OPTIONS", format!("-Dkey={KEY}"));
        let output = command.output().unwrap();
        let stdout = text(&output.stdout);
        let stderr = text(&output.stderr);
        assert!(!stdout.contains(KEY) && !stdout.contains("CODED="), "{stdout}");
        assert!(
            stderr.contains("does not get CODED") && !stderr.contains(KEY),
            "{stderr}"
        );
        for part in [
            "PORT=3000",
            "SAME_KEY=sk-proj-symbolon",
            "OF_THE_SHELL=sk-proj-symbolon",
            "-Dkey=sk-proj-symbolon",
        ] {
            assert!(stdout.contains(part), "{part}: {stdout}");
        }
        let encoded_options = [&proxy[..], &["--env", "CODED=app/coded"]].concat();
        let output = self.run(&encoded_options, &["true"]);
        assert!(text(&output.stderr).contains("app/coded holds the key of openai in another form"));
        let output = self.run(&proxy, &["echo", &format!("Bearer {KEY}")]);
        assert!(text(&output.stderr).contains("the command's arguments contain the key"));
    }

    fn continue_after_the_key_is_undeleted(&self) {
        // The script keeps calling until the API has been reachable, blocked and reachable again. The block also closes
        // a request that is under way.
        let call = format!(
            "{CALL_SCRIPT}\nimport time, urllib.error\nseen = ['open']\nwhile len(seen) < 3:\n\
             \x20   open('seen-%d' % len(seen), 'w').close()\n\
             \x20   try: r.urlopen('https://api.openai.com/v1'); now = 'open'\n\
             \x20   except urllib.error.HTTPError as error: now = error.read().decode()\n\
             \x20   except ConnectionError: assert seen == ['open']; continue\n\
             \x20   if now != seen[-1]: seen.append(now)\n    time.sleep(0.2)\nprint(seen)"
        );
        let output = std::thread::scope(|scope| {
            let running = scope.spawn(|| self.run_with_key(&["--ask-every", "1s"], &["python3", "-c", &call, "/v1"]));
            for (marker, verb) in [("seen-1", "delete"), ("seen-2", "undelete")] {
                let wait = format!("timeout 120 sh -c 'until test -e {marker}; do sleep 0.1; done' || true");
                self.world
                    .expect_exit(0, &format!("{wait}; symbolon {verb} prod/openai/key --all"));
            }
            running.join().unwrap()
        });
        let stdout = text(&output.stdout);
        let stderr = text(&output.stderr);
        assert!(
            stdout.contains("the proxy blocks openai") && stdout.contains("since"),
            "{stdout}{stderr}"
        );
        assert!(stderr.contains("symbolon restored access to openai"), "{stderr}");
    }

    fn need_confirmation_for_a_cloned_project(&self) {
        fs::write(
            self.world.path("project.env"),
            "proxy acme=prod/openai/key@api.openai.com\n",
        )
        .unwrap();
        // The placeholder has the name of the API.
        let call = CALL_SCRIPT.replace("OPENAI_API_KEY", "ACME_API_KEY");
        let call = || self.run(&["--env-file", "project.env"], &["python3", "-c", &call, "/v1/models"]);
        let output = call();
        assert_eq!(output.status.code(), Some(2));
        assert!(text(&output.stderr).contains("symbolon metadata set prod/openai/key hosts=api.openai.com"));
        self.world
            .ok(&["metadata", "set", "prod/openai/key", "hosts=api.openai.com"]);
        assert_eq!(call().status.code(), Some(0));
    }

    fn write_only_in_their_directory_when_sandboxed(&self) {
        let directory = self.world.path("project");
        fs::create_dir_all(&directory).unwrap();
        // Agents put their own commands into a sandbox, which replaces /dev.
        let sandbox = "unshare -Urm sh -c 'mount -t tmpfs none /dev/shm && cat $SSL_CERT_FILE' >there || exit 5";
        let script = format!("touch here /tmp/there || exit 3; touch /usr/elsewhere ../beside && exit 4; {sandbox}");
        let resolve_rule = format!("api.openai.com={}", self.api.address());
        let args = [
            "run",
            "--proxy",
            "openai=prod/openai/key",
            "--resolve",
            &resolve_rule,
            "--lock",
            "--",
            "sh",
            "-c",
            &script,
        ];
        let operator = self.world.cluster.paths().identity("op-1");
        let mut command = self.world.command(&operator, &args);
        let output = command
            .current_dir(&directory)
            .env("SSL_CERT_FILE", self.world.path("api.pem"))
            .output()
            .unwrap();
        assert_eq!(output.status.code(), Some(0), "{}", text(&output.stderr));
        assert!(directory.join("here").exists() && !self.world.path("beside").exists());
    }
}

fn assert_demo_succeeds(demo: &str) {
    let mut command = std::process::Command::new(env!("CARGO_BIN_EXE_symbolon"));
    let output = command.args(["demo", demo]).output().unwrap();
    let code = output.status.code();
    let stdout = text(&output.stdout);
    assert_eq!(code, Some(0), "{stdout}{}", text(&output.stderr));
}

#[test]
fn the_demo_of_an_agent_holds() {
    assert_demo_succeeds("--agent");
}

#[test]
fn the_demo_of_operators_who_unseal_together_holds() {
    assert_demo_succeeds("--ceremony");
}
