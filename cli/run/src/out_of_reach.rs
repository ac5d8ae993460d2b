//! Processes that the proxy cannot serve: those that outlive their command, and containers.

use std::ffi::OsString;
use std::fs;
use std::path::Path;

use symbolon_cli_common::output::{counted, say};
use symbolon_proxy::clients::MARK;

use super::proxy::Proxying;

/// Tells the user what a container needs to reach the proxy.
pub(super) fn tell_of_containers(words: &[OsString]) {
    let program = words.first().and_then(|word| Path::new(word).file_name()?.to_str());
    let runs = words
        .iter()
        .any(|word| word == "run" || word == "up" || word == "compose");
    if runs && matches!(program, Some("docker" | "podman" | "nerdctl" | "docker-compose")) {
        say(
            "note: a container reaches this proxy only on the network of this machine, and needs its certificates: \
             docs/proxy.md, Containers",
        );
    }
}

/// Tells the user which processes of the command still run: the proxy ends with the command, so they cannot use it.
pub(super) fn tell_of_processes_left(proxy: &Proxying) {
    let mark = format!("{MARK}={} ", proxy.server.address());
    let this_program = fs::read_link("/proc/self/exe").ok();
    let is_ours = |process: &Path| {
        // Helpers of the run itself end with it.
        if fs::read_link(process.join("exe")).ok() == this_program {
            return false;
        }
        let environment = fs::read(process.join("environ")).unwrap_or_default();
        environment
            .split(|byte| *byte == 0)
            .any(|one| one.starts_with(mark.as_bytes()))
    };
    let processes = fs::read_dir("/proc").into_iter().flatten().flatten();
    let ours: Vec<String> = processes
        .map(|entry| entry.path())
        .filter(|process| is_ours(process))
        .filter_map(|process| {
            let name = fs::read_to_string(process.join("comm")).ok()?;
            Some(format!(
                "{} ({})",
                process.file_name()?.to_string_lossy(),
                name.trim_end()
            ))
        })
        .collect();
    let Some(first) = ours.first() else { return };
    say(&format!(
        "warning: the command has ended, and left {} in the background, such as {first}, without its keys and without \
         the proxy for other hosts. Keep such a program in the foreground, and put symbolon run itself into the background",
        counted(ours.len(), "process", "processes"),
    ));
}
