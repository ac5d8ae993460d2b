//! Mounts that hide files from a command, or make them read-only.

use std::fs::{self, File, OpenOptions};
use std::io;
use std::os::fd::AsRawFd;
use std::os::unix::fs::{FileTypeExt, OpenOptionsExt};
use std::path::{Path, PathBuf};

use landlock::{Ruleset, RulesetAttr, RulesetError, Scope};
use nix::fcntl::OFlag;
use nix::mount::{MsFlags, mount};
use nix::unistd::geteuid;

/// The paths of kernel settings that root may change even without a Linux capability. Some of these settings name
/// programs that the kernel would start outside the sandbox's namespace.
const KERNEL_SETTINGS: [&str; 3] = ["/proc/sys", "/proc/sysrq-trigger", "/sys"];

/// The directories of which a command under `--lock` gets its own empty copy, because other programs keep sockets and
/// shared memory there.
const PRIVATE_DIRS: [&str; 5] = ["/run", "/var/run", "/tmp", "/var/tmp", "/dev/shm"];

/// The path of the DNS resolver's configuration file. A command that is sandboxed with `--lock` sees a replacement that
/// names only the proxy's DNS server.
const RESOLV_CONF: &str = "/etc/resolv.conf";

/// The names of mount options as the kernel lists them, each with its mount flag.
const MOUNT_OPTIONS: [(&str, MsFlags); 6] = [
    ("nosuid", MsFlags::MS_NOSUID),
    ("nodev", MsFlags::MS_NODEV),
    ("noexec", MsFlags::MS_NOEXEC),
    ("noatime", MsFlags::MS_NOATIME),
    ("nodiratime", MsFlags::MS_NODIRATIME),
    ("relatime", MsFlags::MS_RELATIME),
];

fn with_path(path: &Path) -> impl Fn(io::Error) -> io::Error + '_ {
    move |error| io::Error::new(error.kind(), format!("{}: {error}", path.display()))
}

/// Makes a file or directory look empty by mounting over it. Does nothing if the path does not exist.
pub(super) fn hide(path: &Path) -> io::Result<()> {
    let Ok(metadata) = fs::metadata(path) else {
        return Ok(());
    };
    let result = if metadata.is_dir() {
        let flags = MsFlags::MS_RDONLY | MsFlags::MS_NOSUID | MsFlags::MS_NODEV | MsFlags::MS_NOEXEC;
        mount(Some("tmpfs"), path, Some("tmpfs"), flags, Some("size=4k,mode=0555"))
    } else {
        bind(Path::new("/dev/null"), path)
    };
    result.map_err(io::Error::from).map_err(with_path(path))
}

/// Bind-mounts the file `new` over the file `old`.
pub(super) fn replace(new: &Path, old: &Path) -> io::Result<()> {
    bind(new, old).map_err(io::Error::from).map_err(with_path(old))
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

/// Hides all block devices, because root could read hidden files directly from them.
pub(super) fn hide_disks() -> io::Result<()> {
    let mut directories = vec![PathBuf::from("/dev")];
    while let Some(directory) = directories.pop() {
        // A directory that cannot be read already hides its disks.
        for entry in fs::read_dir(directory).into_iter().flatten().flatten() {
            match entry.file_type() {
                Ok(kind) if kind.is_dir() => directories.push(entry.path()),
                Ok(kind) if kind.is_block_device() => hide(&entry.path())?,
                _ => {}
            }
        }
    }
    Ok(())
}

/// Makes kernel settings read-only for root.
pub(super) fn protect_kernel_settings() -> io::Result<()> {
    if !geteuid().is_root() {
        return Ok(());
    }
    for path in KERNEL_SETTINGS.map(Path::new).into_iter().filter(|path| path.exists()) {
        bind(path, path).map_err(io::Error::from).map_err(with_path(path))?;
    }
    for (path, flags) in mounts()? {
        if KERNEL_SETTINGS.iter().any(|kernel| path == Path::new(kernel)) {
            remount_read_only(&path, flags)?;
        }
    }
    Ok(())
}

/// Returns the Unix sockets through which other programs take commands: Docker, systemd, D-Bus, SSH agents. Sockets in
/// private directories are left out, because they are already hidden.
pub(super) fn sockets_to_hide() -> io::Result<Vec<PathBuf>> {
    let table = fs::read_to_string("/proc/self/net/unix")?;
    let paths = table
        .lines()
        .filter_map(|line| line.find(" /").map(|index| line.split_at(index + 1).1));
    let paths = paths
        .map(PathBuf::from)
        .filter(|path| !PRIVATE_DIRS.iter().any(|private| path.starts_with(private)));
    Ok(paths.collect())
}

/// Makes all files read-only except in the `writable` directories, and gives the command empty directories for
/// temporary files.
pub(super) fn restrict_writes(writable: &[PathBuf]) -> io::Result<()> {
    // Open the writable directories before a private mount covers them.
    let open = |path: &PathBuf| {
        let result = OpenOptions::new()
            .read(true)
            .custom_flags(OFlag::O_PATH.bits())
            .open(path);
        result.map(|handle| (handle, path.clone())).map_err(with_path(path))
    };
    let writable_dirs: Vec<(File, PathBuf)> = writable.iter().map(open).collect::<io::Result<_>>()?;
    let resolver = fs::canonicalize(RESOLV_CONF).ok();

    for directory in PRIVATE_DIRS.map(Path::new) {
        if directory.is_dir() && !directory.is_symlink() {
            let flags = MsFlags::MS_NOSUID | MsFlags::MS_NODEV;
            let result = mount(Some("tmpfs"), directory, Some("tmpfs"), flags, Some("mode=1777"));
            result.map_err(io::Error::from).map_err(with_path(directory))?;
        }
    }
    for (handle, path) in &writable_dirs {
        fs::create_dir_all(path).map_err(with_path(path))?;
        let source = PathBuf::from(format!("/proc/self/fd/{}", handle.as_raw_fd()));
        bind(&source, path).map_err(io::Error::from).map_err(with_path(path))?;
    }
    if let Some(resolver) = resolver {
        use_proxy_for_dns(&resolver).map_err(with_path(&resolver))?;
    }

    let stays_writable = |path: &Path| {
        let dirs = writable_dirs.iter().map(|(_, dir)| dir.as_path());
        dirs.chain(PRIVATE_DIRS.map(Path::new)).any(|dir| path.starts_with(dir)) || path.starts_with("/proc")
    };
    for (path, flags) in mounts()?.into_iter().filter(|(path, _)| !stays_writable(path)) {
        remount_read_only(&path, flags)?;
    }
    Ok(())
}

/// Keeps the command from signalling other processes, on kernels that have Landlock. Landlock does not limit files here:
/// it would forbid all mounts, and with them the sandboxes that agents set up for their own commands.
pub(super) fn restrict_signals() -> io::Result<()> {
    let rules = || Ruleset::default().scope(Scope::Signal)?.create()?.restrict_self();
    rules()
        .map(|_| ())
        .map_err(|error: RulesetError| io::Error::other(error))
}

/// Makes the credential proxy the sandbox's only DNS server, by replacing the resolver configuration file at
/// `resolver`.
fn use_proxy_for_dns(resolver: &Path) -> io::Result<()> {
    let text = "nameserver 127.0.0.1\n";
    if resolver.exists() {
        let replacement = Path::new("/tmp/.resolv.conf");
        fs::write(replacement, text)?;
        return Ok(bind(replacement, resolver)?);
    }
    // The file was in a private directory, which is empty now.
    resolver.parent().map_or(Ok(()), fs::create_dir_all)?;
    fs::write(resolver, text)
}

fn remount_read_only(path: &Path, flags: MsFlags) -> io::Result<()> {
    // Keep the present flags: the kernel does not allow clearing them.
    let flags = flags | MsFlags::MS_BIND | MsFlags::MS_REMOUNT | MsFlags::MS_RDONLY;
    match mount(None::<&str>, path, None::<&str>, flags, None::<&str>).map_err(io::Error::from) {
        // Another mount covers it, or only root may look there.
        Err(error)
            if matches!(error.kind(), io::ErrorKind::NotFound | io::ErrorKind::PermissionDenied) && !path.exists() =>
        {
            Ok(())
        }
        result => result.map_err(with_path(path)),
    }
}

/// Returns all mount points, with their flags.
fn mounts() -> io::Result<Vec<(PathBuf, MsFlags)>> {
    let table = fs::read_to_string("/proc/self/mountinfo")?;
    Ok(table.lines().filter_map(parse_mount).collect())
}

fn parse_mount(line: &str) -> Option<(PathBuf, MsFlags)> {
    let mut columns = line.split(' ').skip(4);
    let path = columns.next()?;
    let options = columns.next()?;
    let flags = options
        .split(',')
        .filter_map(|option| MOUNT_OPTIONS.iter().find(|(name, _)| *name == option));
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
        let (path, flags) = parse_mount(line).unwrap();
        assert_eq!(
            (path, flags),
            ("/mnt/my disk".into(), MsFlags::MS_NOSUID | MsFlags::MS_NOATIME)
        );
    }
}
