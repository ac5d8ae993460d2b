//! Creates namespaces in which user and group ids stay the same.

use std::ffi::OsString;
use std::fs;
use std::io::{self, Read, Write};
use std::path::Path;
use std::process::{Command, Stdio};

use nix::sched::{CloneFlags, unshare};
use nix::unistd::{getegid, geteuid};
use symbolon_cli_common::failure::{DONE, Error, local, usage};

use crate::child::SELF_EXE;

/// The internal subcommand that writes the user and group id maps of a new Linux user namespace.
pub(crate) const MAP_SUBCOMMAND: &str = "__map";

/// Enters a new user namespace, a new mount namespace, and any other namespaces that `others` names.
pub(super) fn enter_new_namespaces(others: CloneFlags) -> io::Result<()> {
    let flags = CloneFlags::CLONE_NEWUSER | CloneFlags::CLONE_NEWNS | others;
    let (user, group) = (geteuid(), getegid());
    if !user.is_root() {
        unshare(flags)?;
        fs::write("/proc/self/setgroups", "deny")?;
        fs::write("/proc/self/uid_map", format!("{user} {user} 1"))?;
        return fs::write("/proc/self/gid_map", format!("{group} {group} 1"));
    }
    // Root needs all ids, because packages have files of many users. Only a process outside may map more than one id.
    let map = |name: &str| fs::read_to_string(name).map(|map| identity_map(&map));
    let users = map("/proc/self/uid_map")?;
    let groups = map("/proc/self/gid_map")?;
    let mut helper = Command::new(SELF_EXE);
    helper.args([MAP_SUBCOMMAND, &std::process::id().to_string(), &users, &groups]);
    let mut helper = helper.stdin(Stdio::piped()).spawn()?;
    unshare(flags)?;
    // If this program fails before this point, the helper reads nothing and does nothing.
    if let Some(mut start_signal) = helper.stdin.take() {
        start_signal.write_all(b".")?;
    }
    match helper.wait()?.success() {
        true => Ok(()),
        false => Err(io::Error::other("cannot map user and group IDs into the namespace")),
    }
}

/// Returns the text of a `uid_map` or `gid_map` file that maps each id of the current user namespace to itself. `map`
/// is the text of that file for the current namespace.
fn identity_map(map: &str) -> String {
    let lines = map.lines().filter_map(|line| {
        let mut words = line.split_whitespace();
        let (inside, _, count) = (words.next()?, words.next()?, words.next()?);
        Some(format!("{inside} {inside} {count}\n"))
    });
    lines.collect()
}

/// Writes `uid_map` and `gid_map` for a process that has entered a new user namespace. `args` are the process id and
/// the two maps.
pub(crate) fn write_id_maps(args: &[OsString]) -> Result<u8, Error> {
    let [process, users, groups] = args else {
        return Err(usage("this subcommand is internal to symbolon run"));
    };
    let write = || {
        let mut start_signal = Vec::new();
        io::stdin().read_to_end(&mut start_signal)?;
        if start_signal.is_empty() {
            return Ok(());
        }
        let proc_dir = Path::new("/proc").join(process);
        fs::write(proc_dir.join("uid_map"), users.as_encoded_bytes())?;
        fs::write(proc_dir.join("gid_map"), groups.as_encoded_bytes())
    };
    write().map_err(|error: io::Error| local(format!("cannot map IDs in the new user namespace: {error}")))?;
    Ok(DONE)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_id_is_mapped_to_itself() {
        assert_eq!(identity_map("         0          0 4294967295\n"), "0 0 4294967295\n");
        assert_eq!(identity_map("0 1000 1\n1 100000 65536\n"), "0 0 1\n1 1 65536\n");
    }
}
