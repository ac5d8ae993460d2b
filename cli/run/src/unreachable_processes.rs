//! Warns about processes that the proxy cannot serve: containers, and processes that outlive their command.

use std::ffi::OsString;
use std::fs;
use std::path::Path;

use symbolon_cli_common::output::{format_count, say};
use symbolon_proxy::clients::RUN_VARIABLE;

use super::proxy::RunningProxy;

/// If `command_line` starts a container, prints what that container needs in order to reach the credential proxy.
pub(super) fn warn_about_containers(command_line: &[OsString]) {
    let program = command_line
        .first()
        .and_then(|arg| Path::new(arg).file_name()?.to_str());
    let starts_container = command_line
        .iter()
        .any(|arg| arg == "run" || arg == "up" || arg == "compose");
    if starts_container && matches!(program, Some("docker" | "podman" | "nerdctl" | "docker-compose")) {
        say(
            "note: a container can reach this proxy only on the host network, and needs its certificates: \
             docs/proxy.md, Containers",
        );
    }
}

/// Warns if processes of the command still run. The proxy stops when the command exits, so they cannot use it.
pub(super) fn warn_about_leftover_processes(proxy: &RunningProxy) {
    let run_variable_prefix = format!("{RUN_VARIABLE}={} ", proxy.server.address());
    let this_program = fs::read_link("/proc/self/exe").ok();
    let belongs_to_run = |process: &Path| {
        // The run's own helper processes exit with it.
        if fs::read_link(process.join("exe")).ok() == this_program {
            return false;
        }
        let environment = fs::read(process.join("environ")).unwrap_or_default();
        environment
            .split(|byte| *byte == 0)
            .any(|variable| variable.starts_with(run_variable_prefix.as_bytes()))
    };
    let processes = fs::read_dir("/proc").into_iter().flatten().flatten();
    let leftovers: Vec<String> = processes
        .map(|entry| entry.path())
        .filter(|process| belongs_to_run(process))
        .filter_map(|process| {
            let name = fs::read_to_string(process.join("comm")).ok()?;
            Some(format!(
                "{} ({})",
                process.file_name()?.to_string_lossy(),
                name.trim_end()
            ))
        })
        .collect();
    let Some(first) = leftovers.first() else { return };
    say(&format!(
        "warning: the command has exited and left {} in the background, such as {first}, without its keys and without \
         the proxy for other hosts. Keep such a program in the foreground, and put symbolon run itself in the background",
        format_count(leftovers.len(), "process", "processes"),
    ));
}
