//! Walks through folders on several threads, and reads what is text. Nothing there can make it wait or grow.

use std::collections::BTreeSet;
use std::fs::File;
use std::io::{self, BufRead, BufReader, Read};
use std::os::unix::fs::{MetadataExt, OpenOptionsExt};
use std::path::{Path, PathBuf};
use std::sync::{Mutex, PoisonError};

use nix::fcntl::OFlag;
use symbolon_proxy::forms::Place;
use symbolon_settings::text;
use walkdir::{DirEntry, WalkDir};

use super::findings::{Findings, Source};
use super::history;

/// Files are read in pieces of this size.
const PIECE_BYTES: u64 = 1 << 20;
/// Larger files are read only in known places or by name.
pub(super) const BYTES_MAX: u64 = 100 << 20;
pub(super) const TOO_LARGE: &str = "it is over 100 MiB";
const THREADS_MAX: usize = 8;
/// Folders that tools fill, by their names or by a file in them.
const OF_TOOLS: [&str; 18] = [
    "node_modules",
    "target",
    ".venv",
    "site-packages",
    "__pycache__",
    ".cache",
    ".npm",
    ".pnpm-store",
    ".nvm",
    ".pyenv",
    ".rustup",
    ".gradle",
    ".terraform",
    ".next",
    ".cargo/registry",
    ".cargo/git",
    ".m2/repository",
    "go/pkg",
];
const MARKS: [&str; 2] = ["CACHEDIR.TAG", "pyvenv.cfg"];

/// Reads the known places and then the roots, without Symbolon's `own` files. Returns the repositories of git among them.
pub(super) fn read(
    known: &BTreeSet<PathBuf>,
    roots: &[PathBuf],
    own: &[PathBuf],
    findings: &Findings,
) -> BTreeSet<PathBuf> {
    let listed = |entry: walkdir::Result<DirEntry>| {
        let unlisted = |error: walkdir::Error| {
            findings.could_not_read(
                error.path().unwrap_or(Path::new("")),
                &error.io_error().map_or(io::ErrorKind::Other, io::Error::kind),
            )
        };
        entry.map_err(unlisted).ok()
    };
    let mut done = BTreeSet::new();
    for entry in known
        .iter()
        .flat_map(|path| WalkDir::new(path).follow_root_links(false).max_depth(1))
        .filter_map(listed)
    {
        if entry.file_type().is_symlink() {
            findings.could_not_read(entry.path(), &"it is a link; name it to have it read");
        } else if entry.file_type().is_file() && done.insert(entry.path().to_owned()) {
            // Coding agents keep whole conversations there.
            let least = if entry.depth() == 0 {
                Place::Logins
            } else {
                Place::Settings
            };
            read_file(
                entry.path(),
                Place::of(entry.file_name().as_ref()).max(least),
                u64::MAX,
                findings,
            );
        }
    }
    let repositories = Mutex::new(BTreeSet::from_iter(
        roots
            .iter()
            .filter(|root| root.is_dir() && history::is_within_one(root))
            .cloned(),
    ));
    let is_entered = |entry: &DirEntry| {
        let path = entry.path();
        if entry.file_name() == ".git" {
            repositories
                .lock()
                .unwrap_or_else(PoisonError::into_inner)
                .extend(path.parent().map(Path::to_owned));
            if entry.file_type().is_dir() {
                read_file(&path.join("config"), Place::Logins, BYTES_MAX, findings);
            }
            return false;
        }
        let is_of_tools =
            || OF_TOOLS.iter().any(|name| path.ends_with(name)) || MARKS.iter().any(|name| path.join(name).exists());
        entry.depth() == 0 || !entry.file_type().is_dir() || !(is_of_tools() || own.iter().any(|one| one == path))
    };
    for root in roots {
        let walk = Mutex::new(
            WalkDir::new(root)
                .same_file_system(true)
                .into_iter()
                .filter_entry(is_entered),
        );
        let work = || {
            let entries = std::iter::from_fn(|| walk.lock().unwrap_or_else(PoisonError::into_inner).next());
            for entry in entries
                .filter_map(listed)
                .filter(|entry| entry.file_type().is_file() && !done.contains(entry.path()))
            {
                let (within, most) = match entry.path().strip_prefix(root) {
                    Ok(within) if entry.depth() > 0 => (within, BYTES_MAX),
                    _ => (entry.file_name().as_ref(), u64::MAX),
                };
                read_file(entry.path(), Place::of(within), most, findings);
            }
        };
        let threads = std::thread::available_parallelism()
            .map_or(1, usize::from)
            .min(THREADS_MAX);
        std::thread::scope(|scope| (0..threads).for_each(|_| drop(scope.spawn(work))));
    }
    repositories.into_inner().unwrap_or_else(PoisonError::into_inner)
}

/// Returns whether a file that begins so is no text.
pub(super) fn is_binary(beginning: &[u8]) -> bool {
    beginning.contains(&0) && !text::has_mark(beginning)
}

fn read_file(path: &Path, place: Place, most: u64, findings: &Findings) {
    let read = || {
        // It may have become a link or a pipe since it was listed, and it may grow.
        let open = File::options()
            .read(true)
            .custom_flags((OFlag::O_NOFOLLOW | OFlag::O_NONBLOCK).bits())
            .open(path)?;
        let size = open.metadata()?.len();
        let mut reader = BufReader::new(open.take(size));
        let first = reader.fill_buf()?;
        if is_binary(first) {
            findings.has_left_out_a_binary_file();
            return Ok(());
        }
        if size > most {
            findings.could_not_read(path, &format!("{TOO_LARGE}; name it to have it read"));
            return Ok(());
        }
        read_all(
            reader,
            Source {
                path,
                place,
                commit: None,
            },
            findings,
        )
    };
    match read() {
        Err(error) if error.kind() != io::ErrorKind::NotFound => findings.could_not_read(path, &error.kind()),
        _ => {}
    }
}

/// Searches a text of any length.
pub(super) fn read_all(reader: impl BufRead, source: Source<'_>, findings: &Findings) -> io::Result<()> {
    in_pieces(reader, |bytes, line| findings.search(bytes, source, line))?;
    findings.has_read_a_file();
    Ok(())
}

/// Passes each piece of a text to `take`, as UTF-8 and with the number of its first line.
pub(super) fn in_pieces(mut reader: impl BufRead, mut take: impl FnMut(&[u8], usize)) -> io::Result<()> {
    let (mut piece, mut line) = (Vec::with_capacity(1 << 16), 1);
    if text::has_mark(reader.fill_buf()?) {
        // UTF-16 cannot be cut at a line feed's byte.
        reader.by_ref().take(BYTES_MAX).read_to_end(&mut piece)?;
    }
    loop {
        let is_last = (reader.by_ref().take(PIECE_BYTES).read_to_end(&mut piece)? as u64) < PIECE_BYTES;
        if reader.by_ref().take(PIECE_BYTES).read_until(b'\n', &mut piece)? as u64 == PIECE_BYTES {
            // In a very long line, end the piece where no key is cut.
            reader.by_ref().take(PIECE_BYTES).read_until(b',', &mut piece)?;
        }
        let marked = text::has_mark(&piece).then(|| text::decode(&piece)).flatten();
        let bytes = marked.as_ref().map_or(piece.as_slice(), |text| text.as_bytes());
        take(bytes, line);
        if is_last {
            return Ok(());
        }
        line += bytes.iter().filter(|byte| **byte == b'\n').count();
        piece.clear();
    }
}

/// Whether every user of this machine can read the file.
pub fn others_can_read(path: &Path) -> bool {
    let allows = |path: &Path, bit| path.metadata().is_ok_and(|about| about.mode() & bit != 0);
    path.canonicalize()
        .is_ok_and(|path| allows(&path, 0o4) && path.ancestors().skip(1).all(|folder| allows(folder, 0o1)))
}
