//! What commits have added. A repository's own configuration can make git run programs and fetch objects; none of that happens here.

use std::ffi::OsStr;
use std::io::{self, BufRead, BufReader, Read as _};
use std::os::unix::ffi::OsStrExt;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use super::files;

/// How many are read unless the user says otherwise.
pub const COMMITS: u32 = 10_000;
const BYTES_MAX: u64 = 2 << 20;

/// No programs, little memory, and names as they are.
const SETTINGS: &str = "core.fsmonitor=false log.showSignature=false log.follow=false core.quotePath=false \
    core.bigFileThreshold=1m core.deltaBaseCacheLimit=16m core.packedGitLimit=32m core.packedGitWindowSize=4m";
const LOG: &str = "log --all --full-history --no-notes --no-color --encoding=UTF-8 --format=%x00%at%x20%h";
/// A stash is a merge too.
const MERGES: &str = "--root --diff-merges=first-parent";
const PATCHES: &str = "-p -U0 --inter-hunk-context=0 --no-ext-diff --no-textconv --no-renames --no-color --full-index \
    --submodule=short --no-prefix --relative";
/// Endings of files that are never text; repositories have thousands of them.
const MEDIA: [&str; 12] = [
    "png", "jpg", "jpeg", "gif", "webp", "ico", "woff", "woff2", "ttf", "mp3", "mp4", "wav",
];

#[derive(Debug, Clone, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Commit {
    pub(super) time_s: u64,
    pub(super) hash: String,
}

/// Lines that a commit has added in one place.
#[derive(Default)]
pub struct Added {
    pub(super) commit: Commit,
    pub(super) path: PathBuf,
    pub(super) line: usize,
    /// The added lines.
    pub text: Vec<u8>,
}

/// How far git got.
pub struct Read {
    pub(super) commits: u32,
    /// The error that stopped the reading early, if any.
    pub failure: Option<io::Error>,
}

/// Returns whether this directory is inside a git repository.
pub fn is_within_one(folder: &Path) -> bool {
    folder.ancestors().any(|above| above.join(".git").exists())
}

fn git(folder: &Path, words: &str) -> Command {
    let mut git = Command::new("git");
    // A hook's variables would lead to another repository, and traces are files.
    for (name, _) in std::env::vars_os()
        .filter(|(name, _)| name.as_bytes().starts_with(b"GIT_") && !name.as_bytes().starts_with(b"GIT_CONFIG"))
    {
        git.env_remove(name);
    }
    // `-c protocol.allow=never` would yield to the repository's own settings.
    git.envs([
        ("GIT_ALLOW_PROTOCOL", ""),
        ("GIT_NO_LAZY_FETCH", "1"),
        ("GIT_OPTIONAL_LOCKS", "0"),
        ("LC_ALL", "C"),
    ]);
    git.arg("-C")
        .arg(folder)
        .args(["--no-pager", "--literal-pathspecs"])
        .stdin(Stdio::null());
    git.args(SETTINGS.split(' ').flat_map(|one| ["-c", one]))
        .args(words.split(' '));
    git
}

/// Whether git prints anything about a file, given by its real path.
fn knows(file: &Path, words: &str) -> bool {
    let told = file
        .parent()
        .and_then(|folder| git(folder, words).arg("--").arg(file).output().ok());
    told.is_some_and(|told| !told.stdout.is_empty())
}

/// Returns whether git tracks this file.
pub fn tracks(file: &Path) -> bool {
    knows(file, "ls-files")
}

/// Returns whether any commit has contained this file.
pub fn ever_had(file: &Path) -> bool {
    knows(file, &format!("{LOG} -n1"))
}

/// Hands over all that the newest commits of all branches have added below a folder.
pub fn read(folder: &Path, most: u32, take: impl FnMut(&Added)) -> Read {
    let count = most.min(i32::MAX.cast_unsigned());
    read_patches(
        folder,
        git(folder, &format!("{LOG} {MERGES} {PATCHES} -n{count} -- .")),
        take,
    )
}

/// Hands over what the next commit would add. In a hook, `index` is the one that git has made for that commit.
pub(super) fn read_staged(folder: &Path, index: Option<&Path>, take: impl FnMut(&Added)) -> Read {
    let mut command = git(folder, &format!("diff --cached {PATCHES} -- ."));
    command.envs(index.map(|index| ("GIT_INDEX_FILE", index)));
    read_patches(folder, command, take)
}

/// Reads a version of a file that git shows no patch of: it is large, in UTF-16, or marked as binary.
fn read_blob(folder: &Path, blob: &str, added: &mut Added, take: &mut impl FnMut(&Added)) -> io::Result<()> {
    let mut command = git(folder, &format!("cat-file blob {blob}"));
    let mut child = command.stdout(Stdio::piped()).stderr(Stdio::null()).spawn()?;
    let output = child.stdout.take().ok_or(io::ErrorKind::BrokenPipe)?;
    let mut reader = BufReader::new(output.take(files::BYTES_MAX + 1));
    let is_text = !files::is_binary(reader.fill_buf()?);
    if is_text {
        files::in_pieces(&mut reader, |bytes, line| {
            (added.text, added.line) = (bytes.to_vec(), line);
            take(added);
        })?;
    }
    let is_cut = reader.get_ref().limit() == 0;
    // Git ends when nobody reads on.
    drop(reader);
    let has_failed = !child.wait()?.success();
    let reason = match () {
        () if is_cut => files::TOO_LARGE,
        () if is_text && has_failed => "git cannot show it",
        () => return Ok(()),
    };
    Err(io::Error::other(format!(
        "{}:{}: {reason}",
        added.commit.hash,
        added.path.display()
    )))
}

fn read_patches(folder: &Path, mut command: Command, mut take: impl FnMut(&Added)) -> Read {
    let mut commits = 0;
    let mut running = || {
        let mut child = command
            .stdout(Stdio::piped())
            .stderr(Stdio::piped())
            .spawn()
            .map_err(|error| io::Error::other(format!("git does not start: {}", error.kind())))?;
        let (patches, messages) = child
            .stdout
            .take()
            .zip(child.stderr.take())
            .ok_or(io::ErrorKind::BrokenPipe)?;
        let why = std::thread::spawn(|| {
            BufReader::new(messages)
                .lines()
                .map_while(Result::ok)
                .filter(|line| line.starts_with("fatal: "))
                .last()
        });
        let parsed = parse(folder, BufReader::new(patches), &mut commits, &mut take);
        match child.wait()? {
            status if status.success() => parsed,
            status => Err(io::Error::other(
                why.join()
                    .ok()
                    .flatten()
                    .unwrap_or(status.to_string())
                    .replace("fatal: ", "git: "),
            )),
        }
    };
    let failure = running().err();
    Read { commits, failure }
}

/// Reads a name in a patch. Git puts unusual ones in quotes, with the escapes of C.
fn unquoted(name: &[u8]) -> PathBuf {
    let [b'"', quoted @ .., b'"'] = name.trim_ascii_end() else {
        return OsStr::from_bytes(name.trim_ascii_end()).into();
    };
    let (mut bytes, mut name) = (quoted.iter().copied(), Vec::new());
    while let Some(byte) = bytes.next() {
        let escaped = if byte == b'\\' { bytes.next() } else { None };
        name.push(match escaped {
            None => byte,
            Some(first @ b'0'..=b'3') => {
                let digits = bytes.by_ref().take(2);
                digits.fold(first & 7, |value, digit| value << 3 | digit & 7)
            }
            Some(letter) => {
                let mut controls = (7..).zip(*b"abtnvfr");
                controls
                    .find(|(_, known)| *known == letter)
                    .map_or(letter, |(control, _)| control)
            }
        });
    }
    OsStr::from_bytes(&name).into()
}

fn parse(folder: &Path, mut patches: impl BufRead, commits: &mut u32, take: &mut impl FnMut(&Added)) -> io::Result<()> {
    let (mut blob, mut result) = (String::new(), Ok(()));
    let (mut added, mut line, mut in_head) = (Added::default(), Vec::new(), false);
    loop {
        line.clear();
        patches.by_ref().take(BYTES_MAX).read_until(b'\n', &mut line)?;
        if !added.text.is_empty() && (line.first() != Some(&b'+') || added.text.len() as u64 > BYTES_MAX) {
            take(&added);
            added.line += added.text.iter().filter(|byte| **byte == b'\n').count();
            added.text.clear();
        }
        match line.as_slice() {
            [] => return result,
            [b'i', b'n', b'd', b'e', b'x', b' ', rest @ ..] if in_head => {
                let new = rest.rsplit(|byte| *byte == b'.').next().unwrap_or_default();
                blob = new
                    .iter()
                    .take_while(|byte| byte.is_ascii_hexdigit())
                    .map(|byte| char::from(*byte))
                    .collect();
            }
            // `Binary files OLD and NEW differ`; a deleted file has a blob of zeros.
            [b'B', ..] if in_head && blob.contains(|digit| digit != '0') => {
                let names = String::from_utf8_lossy(&line);
                let names = names
                    .trim_end()
                    .trim_start_matches("Binary files ")
                    .trim_end_matches(" differ");
                let same_name = || names.get(..names.len().saturating_sub(" and ".len()) / 2);
                let name = names.strip_prefix("/dev/null and ").or_else(same_name).unwrap_or(names);
                added.path = unquoted(name.as_bytes());
                if !MEDIA
                    .iter()
                    .any(|ending| added.path.extension() == Some(OsStr::new(ending)))
                {
                    result = result.and(read_blob(folder, &blob, &mut added, take));
                    added.text.clear();
                }
            }
            [0, rest @ ..] => {
                let rest = String::from_utf8_lossy(rest);
                let (time, hash) = rest.trim_end().split_once(' ').unwrap_or_default();
                added.commit = Commit {
                    time_s: time.parse().unwrap_or_default(),
                    hash: hash.to_owned(),
                };
                *commits += 1;
            }
            [b'd', b'i', b'f', b'f', ..] => in_head = true,
            [b'+', b'+', b'+', b' ', name @ ..] if in_head => added.path = unquoted(name),
            [b'@', ..] => {
                let number = |line: &str| line.split_once('+')?.1.split([',', ' ']).next()?.parse().ok();
                (added.line, in_head) = (number(&String::from_utf8_lossy(&line)).unwrap_or(1), false);
            }
            [b'+', text @ ..] => added.text.extend_from_slice(text),
            _ => {}
        }
    }
}
