//! Tests that `symbolon run` passes secrets to a command and changes nothing else for it, both with pipes and on a
//! terminal.

use std::fs;
use std::io::{BufRead, BufReader, Read, Write};
use std::os::unix::process::{CommandExt, ExitStatusExt};
use std::process::{Child, ChildStdin, Stdio};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use nix::sys::signal::{Signal, killpg};
use nix::unistd::Pid;
use symbolon_devcluster::signal_process;

use crate::on_a_cluster::{World, text};

const WAIT_TIMEOUT: Duration = Duration::from_secs(20);

/// Runs all tests of this module on an existing cluster.
pub(crate) fn check_run_is_transparent(world: &World) {
    world.put("prod/db/token", b"tok_0123456789");
    output_and_exit_code(world);
    ways_to_give_a_value(world);
    for signal in [Signal::SIGTERM, Signal::SIGINT] {
        a_signal_is_delivered_once(world, signal, false);
        a_signal_is_delivered_once(world, signal, true);
    }
    run_does_not_wait_for_background_processes(world);
    run_exits_like_an_interrupted_command(world);
    children_exit_before_a_restart(world);
    on_a_terminal(world);
}

fn output_and_exit_code(world: &World) {
    let script = r#"printf 'a %s' tok_01234; sleep 0.2; printf '56789 b %s\n' "$TOKEN"; echo "$TOKEN" >&2; exit 7"#;
    let run = world.run(&["run", "--env", "TOKEN=prod/db/token", "--", "sh", "-c", script]);
    assert_eq!(run.status.code(), Some(7));
    assert_eq!(
        (text(&run.stdout).as_str(), text(&run.stderr).as_str()),
        (
            "a *** b ***\n",
            "***\nsymbolon masked secrets in output that goes to a file or a pipe; --no-mask leaves them there\n"
        )
    );
    let killed = world.run(&["run", "--env", "TOKEN=prod/db/token", "--", "sh", "-c", "kill -9 $$"]);
    assert_eq!(killed.status.code(), Some(137));
    let absent = world.run(&["run", "--env", "TOKEN=prod/db/token", "--", "no-such-program"]);
    assert_eq!(absent.status.code(), Some(127));
}

fn ways_to_give_a_value(world: &World) {
    world.put("prod/app/api-key", b"key_0123456789");
    world.put("prod/app/cert.pem", b"line one\nline two\0");
    fs::write(world.path("app.env"), "# names only\nFROM_FILE=prod/db/token\n").unwrap();
    let script =
        r#"echo "$API_KEY" | tr a-z A-Z; echo "$FROM_FILE" | tr a-z A-Z; echo "$CERT"; od -An -c "$CERT" | tail -1"#;
    let options = [
        "--env-file",
        "app.env",
        "--file",
        "CERT=prod/app/cert.pem",
        "--env",
        "API_KEY=prod/app/api-key",
    ];
    let run = world.run(&[&["run"], &options[..], &["--", "sh", "-c", script]].concat());
    let stdout = text(&run.stdout);
    let lines: Vec<&str> = stdout.lines().collect();
    assert_eq!(
        &lines[..2],
        ["KEY_0123456789", "TOK_0123456789"],
        "{}",
        text(&run.stderr)
    );
    assert!(
        lines[2].ends_with("/CERT/cert.pem") && lines[3].contains("\\0"),
        "{stdout}"
    );
    assert!(!fs::exists(lines[2]).unwrap(), "the file is gone with the command");

    world.put("prod/env/database_url", b"postgres://u:p@h/db");
    let run = world.run(&[
        "run",
        "--env-from",
        "prod/env",
        "--",
        "sh",
        "-c",
        r#"printf "%s" "$DATABASE_URL" | wc -c"#,
    ]);
    assert_eq!(text(&run.stdout).trim(), "19", "{}", text(&run.stderr));
}

/// Checks that the command receives a signal exactly once. With `to_group`, the signal goes to the whole process group,
/// as it does from a service manager, so the command has already received it.
fn a_signal_is_delivered_once(world: &World, signal: Signal, to_group: bool) {
    let script = r#"n=0; trap 'n=$((n+1)); echo caught' INT TERM; echo ready
        while [ $n = 0 ]; do sleep 0.05; done; sleep 0.3; echo "$n in all"; exit 9"#;
    let operator = world.cluster.paths().identity("op-1");
    let arguments = ["run", "--env", "TOKEN=prod/db/token", "--", "sh", "-c", script];
    let mut child = world
        .command(&operator, &arguments)
        .stdout(Stdio::piped())
        .process_group(0)
        .spawn()
        .unwrap();
    let mut lines = BufReader::new(child.stdout.take().unwrap()).lines();
    assert_eq!(lines.next().unwrap().unwrap(), "ready");
    match to_group {
        true => killpg(Pid::from_raw(child.id().try_into().unwrap()), signal).unwrap(),
        false => signal_process(child.id(), signal).unwrap(),
    }
    assert_eq!(lines.next().unwrap().unwrap(), "caught");
    assert_eq!(lines.next().unwrap().unwrap(), "1 in all");
    assert_eq!(child.wait().unwrap().code(), Some(9));
}

/// Checks that `run` exits in the same way as its command. Scripts continue after an exit code, but stop when Ctrl-C
/// has killed a command.
fn run_exits_like_an_interrupted_command(world: &World) {
    for (script, code, signal) in [("kill -INT $$", None, Some(2)), ("exit 130", Some(130), None)] {
        let run = world.run(&["run", "--env", "TOKEN=prod/db/token", "--", "sh", "-c", script]);
        assert_eq!((run.status.code(), run.status.signal()), (code, signal), "{script}");
    }
}

/// Checks that a restart also stops the command's children. Otherwise a script could leave its server running, with the
/// port and the old value.
fn children_exit_before_a_restart(world: &World) {
    world.put("prod/left/token", b"tok_0123456789");
    let operator = world.cluster.paths().identity("op-1");
    let script = "sleep 4321 & echo $!; wait";
    let args = [
        "run",
        "--no-mask",
        "--restart",
        "1s",
        "--env",
        "T=prod/left/token",
        "--",
        "sh",
        "-c",
        script,
    ];
    let mut child = world.command(&operator, &args).stdout(Stdio::piped()).spawn().unwrap();
    let mut lines = BufReader::new(child.stdout.take().unwrap()).lines();
    let first = lines.next().unwrap().unwrap();
    world.put("prod/left/token", b"tok_9876543210");
    let second = lines.next().unwrap().unwrap();
    // A process's `cmdline` would not do, because it is empty during `exec`. The state Z marks a process that has exited.
    let is_running = |id: &str| fs::read_to_string(format!("/proc/{id}/stat")).is_ok_and(|stat| !stat.contains(") Z "));
    assert!(!is_running(&first), "the first command's child still runs");
    assert!(is_running(&second), "the second command's child has exited");
    signal_process(second.parse().unwrap(), Signal::SIGKILL).unwrap();
    child.wait().unwrap();
}

fn run_does_not_wait_for_background_processes(world: &World) {
    let start = Instant::now();
    let run = world.run(&[
        "run",
        "--env",
        "T=prod/db/token",
        "--",
        "sh",
        "-c",
        "sleep 60 & echo $!",
    ]);
    assert!(
        start.elapsed() < WAIT_TIMEOUT,
        "it waited for another process that holds a pipe"
    );
    let background_pid = text(&run.stdout).trim().parse().unwrap();
    signal_process(background_pid, Signal::SIGKILL).unwrap();
}

/// An interactive shell on a pseudo-terminal, which the test types into.
struct Shell {
    script: Child,
    keyboard: ChildStdin,
    screen: Arc<Mutex<String>>,
}

impl Shell {
    fn start(world: &World) -> Self {
        let operator = world.cluster.paths().identity("op-1");
        let shell = ["-qefc", "bash --norc --noprofile -i", "/dev/null"];
        let mut command = world.program(&operator, "script", &shell);
        command
            .env("SYMBOLON", env!("CARGO_BIN_EXE_symbolon"))
            .env("PS1", "prompt> ")
            .env("TERM", "xterm");
        let mut script = command.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().unwrap();
        let keyboard = script.stdin.take().unwrap();
        let mut output = script.stdout.take().unwrap();
        let screen = Arc::new(Mutex::new(String::new()));
        let shared_screen = Arc::clone(&screen);
        std::thread::spawn(move || {
            let mut chunk = [0; 4096];
            while let Ok(read @ 1..) = output.read(&mut chunk) {
                shared_screen.lock().unwrap().push_str(&text(&chunk[..read]));
            }
        });
        Self {
            script,
            keyboard,
            screen,
        }
    }

    /// Waits for the prompt and types a line. Earlier input would go to the running command.
    fn line(&mut self, type_line: &str) {
        self.wait_for("prompt> ");
        self.type_in(&format!("{type_line}\n"));
    }

    fn type_in(&mut self, keys: &str) {
        self.keyboard.write_all(keys.as_bytes()).unwrap();
        self.keyboard.flush().unwrap();
    }

    /// Runs `script` under `symbolon run`, with a secret in `TOKEN`.
    fn run(&mut self, script: &str) {
        self.line(&format!(
            "\"$SYMBOLON\" run --env TOKEN=prod/db/token -- sh -c '{script}'"
        ));
    }

    /// Waits until the terminal shows `expected`, and returns the output up to and including it.
    fn wait_for(&self, expected: &str) -> String {
        let start = Instant::now();
        loop {
            let mut screen = self.screen.lock().unwrap();
            if let Some(position) = screen.find(expected) {
                return screen.drain(..position + expected.len()).collect();
            }
            assert!(start.elapsed() < WAIT_TIMEOUT, "no {expected:?} in {screen:?}");
            drop(screen);
            std::thread::sleep(Duration::from_millis(20));
        }
    }
}

fn on_a_terminal(world: &World) {
    let mut shell = Shell::start(world);
    shell.line("stty cols 91 rows 17");
    // The expected words are split by quotes, because the shell echoes what is typed.
    shell.run(r#"test -t 0 && test -t 1 && test -t 2 && stty size && echo "a""ll $TOKEN""#);
    let output = shell.wait_for("all ***");
    assert!(output.contains("17 91"), "{output}");

    shell.run(r#"echo "ask"ing; read answer; echo "got $answer""#);
    shell.wait_for("asking");
    shell.type_in("an answer\n");
    shell.wait_for("got an answer");

    shell.run(r#"n=0; trap "n=\$((n+1))" INT; echo "w"aiting; while [ $n = 0 ]; do sleep 0.05; done; sleep 0.3; echo "caught $n""#);
    shell.wait_for("waiting");
    shell.type_in("\x03");
    shell.wait_for("caught 1");

    // Use a single process, because a shell that is just starting a program cannot be stopped.
    let program = r#"import sys, time; print(\"wor\" + \"king\", flush=True); time.sleep(1); print(\"do\" + \"ne\"); sys.exit(5)"#;
    shell.run(&format!("exec python3 -c \"{program}\""));
    shell.wait_for("working");
    shell.type_in("\x1a");
    shell.wait_for("Stopped");
    shell.line("echo \"sh\"ell $(stty -a | grep -c ' icanon')");
    shell.wait_for("shell 1");
    shell.line("fg");
    shell.wait_for("done");
    shell.line("echo \"co\"de $?");
    shell.wait_for("code 5");

    // If a multi-line key is pasted at the prompt for a value, the shell must not run the remaining lines.
    shell.line("\"$SYMBOLON\" put prod/pasted");
    shell.wait_for("not shown");
    shell.type_in("first line\nsecond line\necho pas\"\"ted\n");
    shell.wait_for("several lines were pasted");
    shell.line("echo \"sti\"ll here");
    let output = shell.wait_for("still here");
    assert!(!output.contains("pasted\r\n"), "{output}");

    // Use a terminal that is not the controlling terminal of the command's parent.
    shell.line("setsid -w \"$SYMBOLON\" run --env TOKEN=prod/db/token -- sh -c 'echo \"wi\"thout $TOKEN'");
    shell.wait_for("without ***");
    shell.line("exit");
    shell.script.wait().unwrap();
}
