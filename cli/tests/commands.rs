//! `symbolon run` gives a command its values, and changes nothing else for it: on pipes and on a terminal.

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

const SOON: Duration = Duration::from_secs(20);

/// Runs all these tests on an existing cluster.
pub(crate) fn run_as_if_nothing_stood_between(world: &World) {
    world.put("prod/db/token", b"tok_0123456789");
    output_and_exit_code(world);
    ways_to_give_a_value(world);
    for signal in [Signal::SIGTERM, Signal::SIGINT] {
        a_signal_comes_once(world, signal, false);
        a_signal_comes_once(world, signal, true);
    }
    a_command_ends_for_itself(world);
    an_interrupted_command_ends_us_alike(world);
    what_a_command_has_started_ends_before_it_starts_anew(world);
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
    let ended = world.run(&["run", "--env", "TOKEN=prod/db/token", "--", "sh", "-c", "kill -9 $$"]);
    assert_eq!(ended.status.code(), Some(137));
    let absent = world.run(&["run", "--env", "TOKEN=prod/db/token", "--", "no-such-program"]);
    assert_eq!(absent.status.code(), Some(127));
}

fn ways_to_give_a_value(world: &World) {
    world.put("prod/app/api-key", b"key_0123456789");
    world.put("prod/app/cert.pem", b"line one\nline two\0");
    fs::write(world.path("app.env"), "# names only\nFROM_FILE=prod/db/token\n").unwrap();
    let script =
        r#"echo "$API_KEY" | tr a-z A-Z; echo "$FROM_FILE" | tr a-z A-Z; echo "$CERT"; od -An -c "$CERT" | tail -1"#;
    let given = [
        "--env-file",
        "app.env",
        "--file",
        "CERT=prod/app/cert.pem",
        "--env",
        "API_KEY=prod/app/api-key",
    ];
    let run = world.run(&[&["run"], &given[..], &["--", "sh", "-c", script]].concat());
    let shown = text(&run.stdout);
    let lines: Vec<&str> = shown.lines().collect();
    assert_eq!(
        &lines[..2],
        ["KEY_0123456789", "TOK_0123456789"],
        "{}",
        text(&run.stderr)
    );
    assert!(
        lines[2].ends_with("/CERT/cert.pem") && lines[3].contains("\\0"),
        "{shown}"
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

/// Also if it goes to the whole group, as from a service manager: then the command has it already.
fn a_signal_comes_once(world: &World, signal: Signal, to_all: bool) {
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
    match to_all {
        true => killpg(Pid::from_raw(child.id().try_into().unwrap()), signal).unwrap(),
        false => signal_process(child.id(), signal).unwrap(),
    }
    assert_eq!(lines.next().unwrap().unwrap(), "caught");
    assert_eq!(lines.next().unwrap().unwrap(), "1 in all");
    assert_eq!(child.wait().unwrap().code(), Some(9));
}

/// Scripts go on after an exit code, and stop when Ctrl-C has ended a command.
fn an_interrupted_command_ends_us_alike(world: &World) {
    for (script, code, signal) in [("kill -INT $$", None, Some(2)), ("exit 130", Some(130), None)] {
        let run = world.run(&["run", "--env", "TOKEN=prod/db/token", "--", "sh", "-c", script]);
        assert_eq!((run.status.code(), run.status.signal()), (code, signal), "{script}");
    }
}

/// A script may leave its server behind, which has the port and the old value.
fn what_a_command_has_started_ends_before_it_starts_anew(world: &World) {
    world.put("prod/left/token", b"tok_0123456789");
    let operator = world.cluster.paths().identity("op-1");
    let script = "sleep 4321 & echo $!; wait";
    let words = [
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
    let mut child = world.command(&operator, &words).stdout(Stdio::piped()).spawn().unwrap();
    let mut lines = BufReader::new(child.stdout.take().unwrap()).lines();
    let first = lines.next().unwrap().unwrap();
    world.put("prod/left/token", b"tok_9876543210");
    let second = lines.next().unwrap().unwrap();
    let runs = |id: &str| fs::read_to_string(format!("/proc/{id}/cmdline")).is_ok_and(|words| words.contains("4321"));
    assert!(!runs(&first) && runs(&second));
    signal_process(second.parse().unwrap(), Signal::SIGKILL).unwrap();
    child.wait().unwrap();
}

fn a_command_ends_for_itself(world: &World) {
    let begun = Instant::now();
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
        begun.elapsed() < SOON,
        "it waited for another process that holds a pipe"
    );
    let left = text(&run.stdout).trim().parse().unwrap();
    signal_process(left, Signal::SIGKILL).unwrap();
}

/// A shell that a person would type into.
struct Shell {
    script: Child,
    keys: ChildStdin,
    shown: Arc<Mutex<String>>,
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
        let keys = script.stdin.take().unwrap();
        let mut output = script.stdout.take().unwrap();
        let shown = Arc::new(Mutex::new(String::new()));
        let kept = Arc::clone(&shown);
        std::thread::spawn(move || {
            let mut chunk = [0; 4096];
            while let Ok(read @ 1..) = output.read(&mut chunk) {
                kept.lock().unwrap().push_str(&text(&chunk[..read]));
            }
        });
        Self { script, keys, shown }
    }

    /// Types a line at the prompt: earlier input would go to the running command.
    fn line(&mut self, line: &str) {
        self.until("prompt> ");
        self.type_in(&format!("{line}\n"));
    }

    fn type_in(&mut self, keys: &str) {
        self.keys.write_all(keys.as_bytes()).unwrap();
        self.keys.flush().unwrap();
    }

    /// Runs a script with a value in `TOKEN`.
    fn run(&mut self, script: &str) {
        self.line(&format!(
            "\"$SYMBOLON\" run --env TOKEN=prod/db/token -- sh -c '{script}'"
        ));
    }

    /// Waits for this text; returns the output up to it.
    fn until(&self, awaited: &str) -> String {
        let begun = Instant::now();
        loop {
            let mut shown = self.shown.lock().unwrap();
            if let Some(at) = shown.find(awaited) {
                return shown.drain(..at + awaited.len()).collect();
            }
            assert!(begun.elapsed() < SOON, "no {awaited:?} in {shown:?}");
            drop(shown);
            std::thread::sleep(Duration::from_millis(20));
        }
    }
}

fn on_a_terminal(world: &World) {
    let mut shell = Shell::start(world);
    shell.line("stty cols 91 rows 17");
    // The words are split, because the shell shows what is typed.
    shell.run(r#"test -t 0 && test -t 1 && test -t 2 && stty size && echo "a""ll $TOKEN""#);
    let shown = shell.until("all ***");
    assert!(shown.contains("17 91"), "{shown}");

    shell.run(r#"echo "ask"ing; read answer; echo "got $answer""#);
    shell.until("asking");
    shell.type_in("an answer\n");
    shell.until("got an answer");

    shell.run(r#"n=0; trap "n=\$((n+1))" INT; echo "w"aiting; while [ $n = 0 ]; do sleep 0.05; done; sleep 0.3; echo "caught $n""#);
    shell.until("waiting");
    shell.type_in("\x03");
    shell.until("caught 1");

    // One process: a shell that is just starting a program cannot be stopped.
    let program = r#"import sys, time; print(\"wor\" + \"king\", flush=True); time.sleep(1); print(\"do\" + \"ne\"); sys.exit(5)"#;
    shell.run(&format!("exec python3 -c \"{program}\""));
    shell.until("working");
    shell.type_in("\x1a");
    shell.until("Stopped");
    shell.line("echo \"sh\"ell $(stty -a | grep -c ' icanon')");
    shell.until("shell 1");
    shell.line("fg");
    shell.until("done");
    shell.line("echo \"co\"de $?");
    shell.until("code 5");

    // A key of several lines, pasted where one is asked for: the shell must not run the rest.
    shell.line("\"$SYMBOLON\" put prod/pasted");
    shell.until("not shown");
    shell.type_in("first line\nsecond line\necho pas\"\"ted\n");
    shell.until("several lines were pasted");
    shell.line("echo \"sti\"ll here");
    let shown = shell.until("still here");
    assert!(!shown.contains("pasted\r\n"), "{shown}");

    // A terminal that does not control the command's parent.
    shell.line("setsid -w \"$SYMBOLON\" run --env TOKEN=prod/db/token -- sh -c 'echo \"wi\"thout $TOKEN'");
    shell.until("without ***");
    shell.line("exit");
    shell.script.wait().unwrap();
}
