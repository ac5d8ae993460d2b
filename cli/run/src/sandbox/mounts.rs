//! Files that a command cannot read or change.

use std::fs::{self, File, OpenOptions};
use std::io;
use std::os::fd::AsRawFd;
use std::os::unix::fs::{FileTypeExt, OpenOptionsExt};
use std::path::{Path, PathBuf};

use landlock::{Ruleset, RulesetAttr, RulesetError, Scope};
use nix::fcntl::OFlag;
use nix::mount::{MsFlags, mount};
use nix::unistd::geteuid;

/// Kernel settings that root may change without a capability. Some name programs that the kernel starts outside the
/// namespace.
const KERNEL: [&str; 3] = ["/proc/sys", "/proc/sysrq-trigger", "/sys"];

/// Folders that a locked command gets empty and for itself, because other programs keep sockets and shared memory
/// there.
const PRIVATE: [&str; 5] = ["/run", "/var/run", "/tmp", "/var/tmp", "/dev/shm"];

/// The list of name servers. A locked command gets one that names only the proxy.
const RESOLVER: &str = "/etc/resolv.conf";

/// Mount options as the kernel shows them.
const OPTIONS: [(&str, MsFlags); 6] = [
    ("nosuid", MsFlags::MS_NOSUID),
    ("nodev", MsFlags::MS_NODEV),
    ("noexec", MsFlags::MS_NOEXEC),
    ("noatime", MsFlags::MS_NOATIME),
    ("nodiratime", MsFlags::MS_NODIRATIME),
    ("relatime", MsFlags::MS_RELATIME),
];

fn at(path: &Path) -> impl Fn(io::Error) -> io::Error + '_ {
    move |error| io::Error::new(error.kind(), format!("{}: {error}", path.display()))
}

/// Makes a file or folder look empty. A path that does not exist needs no cover.
pub(super) fn cover(path: &Path) -> io::Result<()> {
    let Ok(found) = fs::metadata(path) else {
        return Ok(());
    };
    let covered = if found.is_dir() {
        let flags = MsFlags::MS_RDONLY | MsFlags::MS_NOSUID | MsFlags::MS_NODEV | MsFlags::MS_NOEXEC;
        mount(Some("tmpfs"), path, Some("tmpfs"), flags, Some("size=4k,mode=0555"))
    } else {
        bind(Path::new("/dev/null"), path)
    };
    covered.map_err(io::Error::from).map_err(at(path))
}

/// Shows one file in place of another.
pub(super) fn replace(new: &Path, old: &Path) -> io::Result<()> {
    bind(new, old).map_err(io::Error::from).map_err(at(old))
}

fn bind(source: &Path, path: &Path) -> nix::Result<()> {
    mount(
        Some(source),
        path,
        None::<&str>,
        MsFlags::MS_BIND | MsFlags::MS_REC,
        None::<&str>,
    )
}

/// Covers disks: root could read hidden files directly from them.
pub(super) fn cover_disks() -> io::Result<()> {
    let mut folders = vec![PathBuf::from("/dev")];
    while let Some(folder) = folders.pop() {
        // A folder that cannot be read hides its disks already.
        for entry in fs::read_dir(folder).into_iter().flatten().flatten() {
            match entry.file_type() {
                Ok(kind) if kind.is_dir() => folders.push(entry.path()),
                Ok(kind) if kind.is_block_device() => cover(&entry.path())?,
                _ => {}
            }
        }
    }
    Ok(())
}

/// Makes kernel settings read-only for root.
pub(super) fn close_kernel() -> io::Result<()> {
    if !geteuid().is_root() {
        return Ok(());
    }
    for path in KERNEL.map(Path::new).into_iter().filter(|path| path.exists()) {
        bind(path, path).map_err(io::Error::from).map_err(at(path))?;
    }
    for (path, flags) in mounts()? {
        if KERNEL.iter().any(|kernel| path == Path::new(kernel)) {
            read_only(&path, flags)?;
        }
    }
    Ok(())
}

/// The sockets through which other programs take commands: Docker, systemd, D-Bus, SSH agents. Sockets in private
/// folders are hidden already.
pub(super) fn sockets() -> io::Result<Vec<PathBuf>> {
    let table = fs::read_to_string("/proc/self/net/unix")?;
    let paths = table
        .lines()
        .filter_map(|line| line.find(" /").map(|at| line.split_at(at + 1).1));
    let paths = paths
        .map(PathBuf::from)
        .filter(|path| !PRIVATE.iter().any(|private| path.starts_with(private)));
    Ok(paths.collect())
}

/// Makes all files read-only except in these folders, and gives the command empty folders for temporary files.
pub(super) fn close(writable: &[PathBuf]) -> io::Result<()> {
    // Open them before a private folder covers them.
    let open = |path: &PathBuf| {
        let open = OpenOptions::new()
            .read(true)
            .custom_flags(OFlag::O_PATH.bits())
            .open(path);
        open.map(|open| (open, path.clone())).map_err(at(path))
    };
    let kept: Vec<(File, PathBuf)> = writable.iter().map(open).collect::<io::Result<_>>()?;
    let resolver = fs::canonicalize(RESOLVER).ok();
    for folder in PRIVATE.map(Path::new) {
        if folder.is_dir() && !folder.is_symlink() {
            let flags = MsFlags::MS_NOSUID | MsFlags::MS_NODEV;
            let covered = mount(Some("tmpfs"), folder, Some("tmpfs"), flags, Some("mode=1777"));
            covered.map_err(io::Error::from).map_err(at(folder))?;
        }
    }
    for (open, path) in &kept {
        fs::create_dir_all(path).map_err(at(path))?;
        let source = PathBuf::from(format!("/proc/self/fd/{}", open.as_raw_fd()));
        bind(&source, path).map_err(io::Error::from).map_err(at(path))?;
    }
    if let Some(resolver) = resolver {
        ask_the_proxy(&resolver).map_err(at(&resolver))?;
    }
    let stays = |path: &Path| {
        let kept = kept.iter().map(|(_, kept)| kept.as_path());
        kept.chain(PRIVATE.map(Path::new)).any(|kept| path.starts_with(kept)) || path.starts_with("/proc")
    };
    for (path, flags) in mounts()?.into_iter().filter(|(path, _)| !stays(path)) {
        read_only(&path, flags)?;
    }
    Ok(())
}

/// Keeps the command from signalling other processes, on kernels that have Landlock. Landlock does not limit files here:
/// it would forbid all mounts, and with them the sandboxes that agents set up for their own commands.
pub(super) fn keep_signals_in() -> io::Result<()> {
    let rules = || Ruleset::default().scope(Scope::Signal)?.create()?.restrict_self();
    rules()
        .map(|_| ())
        .map_err(|error: RulesetError| io::Error::other(error))
}

/// Makes the proxy the only name server.
fn ask_the_proxy(resolver: &Path) -> io::Result<()> {
    let text = "nameserver 127.0.0.1\n";
    if resolver.exists() {
        let own = Path::new("/tmp/.resolv.conf");
        fs::write(own, text)?;
        return Ok(bind(own, resolver)?);
    }
    // The file was in a private folder, which is empty now.
    resolver.parent().map_or(Ok(()), fs::create_dir_all)?;
    fs::write(resolver, text)
}

fn read_only(path: &Path, flags: MsFlags) -> io::Result<()> {
    // Keep the present flags: the kernel does not allow clearing them.
    let flags = flags | MsFlags::MS_BIND | MsFlags::MS_REMOUNT | MsFlags::MS_RDONLY;
    match mount(None::<&str>, path, None::<&str>, flags, None::<&str>).map_err(io::Error::from) {
        // Another mount covers it, or only root may look there.
        Err(error)
            if matches!(error.kind(), io::ErrorKind::NotFound | io::ErrorKind::PermissionDenied) && !path.exists() =>
        {
            Ok(())
        }
        done => done.map_err(at(path)),
    }
}

/// All mounts, with their flags.
fn mounts() -> io::Result<Vec<(PathBuf, MsFlags)>> {
    let table = fs::read_to_string("/proc/self/mountinfo")?;
    Ok(table.lines().filter_map(parse).collect())
}

fn parse(line: &str) -> Option<(PathBuf, MsFlags)> {
    let mut columns = line.split(' ').skip(4);
    let (path, options) = (columns.next()?, columns.next()?);
    let flags = options
        .split(',')
        .filter_map(|option| OPTIONS.iter().find(|(name, _)| *name == option));
    let path = path
        .replace("\\040", " ")
        .replace("\\011", "\t")
        .replace("\\012", "\n")
        .replace("\\134", "\\");
    Some((path.into(), flags.map(|(_, flag)| *flag).collect()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_mount_has_its_path_and_flags() {
        let line = r"36 35 98:0 / /mnt/my\040disk rw,nosuid,noatime master:1 - ext3 /dev/root rw,errors=continue";
        let (path, flags) = parse(line).unwrap();
        assert_eq!(
            (path, flags),
            ("/mnt/my disk".into(), MsFlags::MS_NOSUID | MsFlags::MS_NOATIME)
        );
    }
}
