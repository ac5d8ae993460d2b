//! Reads the lines that git commits have added. A repository's own configuration can make git run programs and fetch
//! objects, so both are disabled here.

use std::ffi::OsStr;
use std::io::{self, BufRead, BufReader, Read as _};
use std::os::unix::ffi::OsStrExt;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use super::files;

/// The default number of commits to read.
pub const DEFAULT_MAX_COMMITS: u32 = 10_000;
const BYTES_MAX: u64 = 2 << 20;

/// Git settings that run no programs, use little memory, and leave file names unquoted.
const GIT_SETTINGS: &str = "core.fsmonitor=false log.showSignature=false log.follow=false core.quotePath=false \
    core.bigFileThreshold=1m core.deltaBaseCacheLimit=16m core.packedGitLimit=32m core.packedGitWindowSize=4m";
const LOG_COMMAND: &str = "log --all --full-history --no-notes --no-color --encoding=UTF-8 --format=%x00%at%x20%h";
/// The options of `git log` that include the changes made by merge commits. A stash is a merge commit too.
const MERGE_OPTIONS: &str = "--root --diff-merges=first-parent";
const PATCH_OPTIONS: &str = "-p -U0 --inter-hunk-context=0 --no-ext-diff --no-textconv --no-renames --no-color --full-index \
    --submodule=short --no-prefix --relative";
/// The extensions of media files, which never contain text. Repositories have thousands of such files.
const MEDIA_EXTENSIONS: [&str; 12] = [
    "png", "jpg", "jpeg", "gif", "webp", "ico", "woff", "woff2", "ttf", "mp3", "mp4", "wav",
];

#[derive(Debug, Clone, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Commit {
    pub(super) time_s: u64,
    pub(super) hash: String,
}

/// A block of lines that a commit has added to one file.
#[derive(Default)]
pub struct AddedLines {
    pub(super) commit: Commit,
    pub(super) path: PathBuf,
    pub(super) line: usize,
    /// The added lines.
    pub text: Vec<u8>,
}

/// The outcome of reading a repository's history.
pub struct ReadOutcome {
    pub(super) commits: u32,
    /// The error that stopped the reading early, if any.
    pub failure: Option<io::Error>,
}

/// Returns whether `folder` is inside a git repository.
pub fn is_in_repository(folder: &Path) -> bool {
    folder.ancestors().any(|ancestor| ancestor.join(".git").exists())
}

/// Builds a git command for `folder` that neither runs configured programs nor fetches objects.
fn git_command(folder: &Path, arguments: &str) -> Command {
    let mut git = Command::new("git");
    // Remove git's variables: those of a hook would select another repository, and the tracing variables would write
    // files.
    for (name, _) in std::env::vars_os()
        .filter(|(name, _)| name.as_bytes().starts_with(b"GIT_") && !name.as_bytes().starts_with(b"GIT_CONFIG"))
    {
        git.env_remove(name);
    }
    // Use the environment, because the repository's own settings would override `-c protocol.allow=never`.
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
    git.args(GIT_SETTINGS.split(' ').flat_map(|setting| ["-c", setting]))
        .args(arguments.split(' '));
    git
}

/// Runs git with `arguments` on `file`, and returns whether it prints anything. `file` must be a canonical path.
fn git_prints_anything(file: &Path, arguments: &str) -> bool {
    let output = file
        .parent()
        .and_then(|folder| git_command(folder, arguments).arg("--").arg(file).output().ok());
    output.is_some_and(|output| !output.stdout.is_empty())
}

/// Returns whether git tracks this file.
pub fn is_tracked(file: &Path) -> bool {
    git_prints_anything(file, "ls-files")
}

/// Returns whether any commit has contained this file.
pub fn was_ever_committed(file: &Path) -> bool {
    git_prints_anything(file, &format!("{LOG_COMMAND} -n1"))
}

/// Reads the newest `max_commits` commits of all branches and stashes, and calls `on_added` with each block of lines that
/// they added under `folder`.
pub fn read(folder: &Path, max_commits: u32, on_added: impl FnMut(&AddedLines)) -> ReadOutcome {
    let count = max_commits.min(i32::MAX.cast_unsigned());
    let mut command = git_command(
        folder,
        &format!("{LOG_COMMAND} {MERGE_OPTIONS} {PATCH_OPTIONS} -n{count}"),
    );
    command.args(stashes(folder)).args(["--", "."]);
    read_patches(folder, command, on_added)
}

/// Returns the commits of all stashes. Only the newest has a reference, so `--all` misses the others.
fn stashes(folder: &Path) -> Vec<String> {
    // This fails if there is no stash. If git cannot run at all, the command that follows says so.
    let output = git_command(folder, "rev-list --walk-reflogs refs/stash --").output();
    let hashes = output.map(|output| output.stdout).unwrap_or_default();
    String::from_utf8_lossy(&hashes).lines().map(str::to_owned).collect()
}

/// Calls `on_added` with each block of lines that is staged for commit. In a hook, `index` is the index file that git
/// has created for the commit.
pub(super) fn read_staged(folder: &Path, index: Option<&Path>, on_added: impl FnMut(&AddedLines)) -> ReadOutcome {
    let mut command = git_command(folder, &format!("diff --cached {PATCH_OPTIONS} -- ."));
    command.envs(index.map(|index| ("GIT_INDEX_FILE", index)));
    read_patches(folder, command, on_added)
}

/// Reads the git object `blob`, one version of a file, and passes its text to `on_added` in chunks. This is for files
/// for which git shows no patch, because they are large, in UTF-16, or marked as binary.
fn read_blob(
    folder: &Path,
    blob: &str,
    added: &mut AddedLines,
    on_added: &mut impl FnMut(&AddedLines),
) -> io::Result<()> {
    let mut command = git_command(folder, &format!("cat-file blob {blob}"));
    let mut child = command.stdout(Stdio::piped()).stderr(Stdio::null()).spawn()?;
    let output = child.stdout.take().ok_or(io::ErrorKind::BrokenPipe)?;
    let mut reader = BufReader::new(output.take(files::BYTES_MAX + 1));
    let is_text = !files::is_binary(reader.fill_buf()?);
    if is_text {
        files::for_each_chunk(&mut reader, |bytes, line| {
            (added.text, added.line) = (bytes.to_vec(), line);
            on_added(added);
        })?;
    }
    let is_truncated = reader.get_ref().limit() == 0;
    // Git exits when its output is closed.
    drop(reader);
    let has_failed = !child.wait()?.success();
    let reason = match () {
        () if is_truncated => files::TOO_LARGE_REASON,
        () if is_text && has_failed => "git cannot show it",
        () => return Ok(()),
    };
    Err(io::Error::other(format!(
        "{}:{}: {reason}",
        added.commit.hash,
        added.path.display()
    )))
}

fn read_patches(folder: &Path, mut command: Command, mut on_added: impl FnMut(&AddedLines)) -> ReadOutcome {
    let mut commits = 0;
    let mut run_git = || {
        let mut child = command
            .stdout(Stdio::piped())
            .stderr(Stdio::piped())
            .spawn()
            .map_err(|error| io::Error::other(format!("cannot start git: {}", error.kind())))?;
        let (patches, messages) = child
            .stdout
            .take()
            .zip(child.stderr.take())
            .ok_or(io::ErrorKind::BrokenPipe)?;
        let fatal_message = std::thread::spawn(|| {
            BufReader::new(messages)
                .lines()
                .map_while(Result::ok)
                .filter(|line| line.starts_with("fatal: "))
                .last()
        });
        let parsed = parse_patches(folder, BufReader::new(patches), &mut commits, &mut on_added);
        match child.wait()? {
            status if status.success() => parsed,
            status => Err(io::Error::other(
                fatal_message
                    .join()
                    .ok()
                    .flatten()
                    .unwrap_or(status.to_string())
                    .replace("fatal: ", "git: "),
            )),
        }
    };
    let failure = run_git().err();
    ReadOutcome { commits, failure }
}

/// Parses a file name in a patch. Git quotes unusual names, with the escapes of C.
fn parse_file_name(name: &[u8]) -> PathBuf {
    let [b'"', quoted @ .., b'"'] = name.trim_ascii_end() else {
        return OsStr::from_bytes(name.trim_ascii_end()).into();
    };
    let mut bytes = quoted.iter().copied();
    let mut name = Vec::new();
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

fn parse_patches(
    folder: &Path,
    mut patches: impl BufRead,
    commits: &mut u32,
    on_added: &mut impl FnMut(&AddedLines),
) -> io::Result<()> {
    let (mut blob, mut result) = (String::new(), Ok(()));
    let mut added = AddedLines::default();
    let mut line = Vec::new();
    let mut in_header = false;
    loop {
        line.clear();
        patches.by_ref().take(BYTES_MAX).read_until(b'\n', &mut line)?;
        if !added.text.is_empty() && (line.first() != Some(&b'+') || added.text.len() as u64 > BYTES_MAX) {
            on_added(&added);
            added.line += added.text.iter().filter(|byte| **byte == b'\n').count();
            added.text.clear();
        }
        match line.as_slice() {
            [] => return result,
            [b'i', b'n', b'd', b'e', b'x', b' ', rest @ ..] if in_header => {
                let new_blob = rest.rsplit(|byte| *byte == b'.').next().unwrap_or_default();
                blob = new_blob
                    .iter()
                    .take_while(|byte| byte.is_ascii_hexdigit())
                    .map(|byte| char::from(*byte))
                    .collect();
            }
            // `Binary files OLD and NEW differ`; a deleted file has a blob of zeros.
            [b'B', ..] if in_header && blob.contains(|digit| digit != '0') => {
                let names = String::from_utf8_lossy(&line);
                let names = names
                    .trim_end()
                    .trim_start_matches("Binary files ")
                    .trim_end_matches(" differ");
                let same_name = || names.get(..names.len().saturating_sub(" and ".len()) / 2);
                let name = names.strip_prefix("/dev/null and ").or_else(same_name).unwrap_or(names);
                added.path = parse_file_name(name.as_bytes());
                if !MEDIA_EXTENSIONS
                    .iter()
                    .any(|extension| added.path.extension() == Some(OsStr::new(extension)))
                {
                    result = result.and(read_blob(folder, &blob, &mut added, on_added));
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
            [b'd', b'i', b'f', b'f', ..] => in_header = true,
            [b'+', b'+', b'+', b' ', name @ ..] if in_header => added.path = parse_file_name(name),
            [b'@', ..] => {
                let number = |line: &str| line.split_once('+')?.1.split([',', ' ']).next()?.parse().ok();
                (added.line, in_header) = (number(&String::from_utf8_lossy(&line)).unwrap_or(1), false);
            }
            [b'+', text @ ..] => added.text.extend_from_slice(text),
            _ => {}
        }
    }
}
