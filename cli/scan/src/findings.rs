//! Collects the results of a scan, with one finding for each key, and recommends what to do about each.

use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Display;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use indicatif::ProgressBar;
use parking_lot::{Mutex, MutexGuard};
use symbolon_cli_common::failure::Error;
use symbolon_cli_common::output::{Record, format_count, printable, say};
use symbolon_cli_common::settings::Settings;
use symbolon_cli_common::times::format_timestamp;
use symbolon_crypto::Hash;
use symbolon_crypto::enc::sha256;
use symbolon_proxy::forms::{FileKind, IDENTITY_KIND, KeyDetector, KeyMatch};
use symbolon_settings::text::shell_quote;

use super::history::{Commit, ReadOutcome};
use super::ignore_list::{self, IgnoreList};
use super::others_can_read;
use crate::credential_files::{MCP_CONFIGS_IN_HOME, MCP_CONFIGS_IN_PROJECT};

/// The maximum number of plaintext secrets, such as API keys, that one scan records.
const KEYS_MAX: usize = 10_000;
/// The maximum number of locations (file and line) that a scan records for one plaintext secret.
const LOCATIONS_MAX: usize = 20;
/// The time after which a scan starts to print its first findings while it still runs.
const EARLY_REPORT_AFTER: Duration = Duration::from_millis(400);
/// The maximum number of findings that are printed while the scan still runs. The same limit applies to warnings about
/// files that could not be scanned.
const PRINTED_MAX: usize = 10;
/// The credential files of tools that can run a command to get their credentials.
const CREDENTIAL_HELPER_FILES: [&str; 4] = [
    ".aws/credentials",
    ".git-credentials",
    ".docker/config.json",
    ".kube/config",
];

/// The origin of a scanned text.
#[derive(Clone, Copy)]
pub(super) struct Source<'a> {
    pub(super) path: &'a Path,
    pub(super) place: FileKind,
    pub(super) commit: Option<&'a Commit>,
}

/// A line of a file in which the scan found a secret, such as an API key. Locations whose secrets
/// `symbolon import --move` can import sort first.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct Location {
    is_unmovable: bool,
    path: PathBuf,
    line: usize,
}

#[derive(Default)]
struct Finding {
    key: KeyMatch,
    locations: BTreeSet<Location>,
    /// The number of additional places where the key was found, beyond those that are recorded.
    omitted: usize,
    /// The commit and location at which the plaintext secret first entered git.
    first_commit: Option<(Commit, Location)>,
    /// Whether the secret key was found in source code or in a shell's history.
    is_in_code_or_shell_history: bool,
    /// Whether a `.symbolonignore` file accepts that the git history contains this key.
    is_accepted_in_git: bool,
}

#[derive(Default)]
struct ScanState {
    keys: BTreeMap<Hash, Finding>,
    pending_messages: Vec<String>,
    file_count: usize,
    commit_count: usize,
    binary_file_count: usize,
    accepted: IgnoreList,
    unreadable_count: usize,
}

/// The results of a running scan, shared by all its threads.
pub(super) struct Findings {
    forms: KeyDetector,
    current_dir: PathBuf,
    home: Option<PathBuf>,
    started: Instant,
    progress_bar: ProgressBar,
    state: Mutex<ScanState>,
}

impl Findings {
    pub(super) fn new(forms: KeyDetector, current_dir: PathBuf, home: Option<PathBuf>) -> Self {
        Self {
            forms,
            current_dir,
            home,
            started: Instant::now(),
            progress_bar: ProgressBar::new_spinner(),
            state: Mutex::default(),
        }
    }

    fn state(&self) -> MutexGuard<'_, ScanState> {
        self.state.lock()
    }

    fn print_line(&self, line: &str) {
        self.progress_bar
            .suspend(|| say(&printable(&self.forms.abbreviate_keys(line))));
    }

    /// Searches a text for secret keys, such as API keys and passwords. `line` is the number of the text's first line
    /// in its file.
    pub(super) fn search(&self, bytes: &[u8], Source { path, place, commit }: Source<'_>, mut line: usize) {
        let text = std::str::from_utf8(bytes).map_or_else(|_| String::from_utf8_lossy(bytes), Cow::from);
        let keys = self.forms.find(&text, place);
        let mut counted_to = 0;
        let state = &mut *self.state();
        for key in keys {
            line += text
                .get(counted_to..key.range.start)
                .unwrap_or_default()
                .matches('\n')
                .count();
            counted_to = key.range.start;
            let digest = sha256(text.get(key.range.clone()).unwrap_or_default().as_bytes());
            let location = Location {
                is_unmovable: !FileKind::is_dotenv(path) || place != FileKind::Credentials,
                path: path.to_owned(),
                line,
            };
            let is_accepted = state
                .accepted
                .covers(path, line, commit.map(|commit| commit.hash.as_str()));
            match state.keys.len() {
                _ if state.keys.contains_key(&digest) => {}
                KEYS_MAX.. => continue,
                PRINTED_MAX.. => {}
                _ if is_accepted => {}
                _ => state
                    .pending_messages
                    .push(format!("found {} in {}", label(&key), self.location(&location))),
            }
            let finding = state.keys.entry(digest).or_default();
            finding.is_accepted_in_git |= is_accepted && commit.is_some();
            finding.is_in_code_or_shell_history |= place <= FileKind::Code
                && !["private key", IDENTITY_KIND].contains(&&*key.kind)
                || path.to_string_lossy().ends_with("history");
            // Pick the same name regardless of the order in which the threads arrive.
            if finding.key.kind.is_empty()
                || commit.is_none() && finding.locations.first().is_none_or(|first| location < *first)
            {
                finding.key = key;
            }
            match commit {
                // Among commits with the same timestamp, git lists the oldest last.
                Some(commit)
                    if finding
                        .first_commit
                        .as_ref()
                        .is_some_and(|(first, _)| first.time_s < commit.time_s) => {}
                Some(commit) => finding.first_commit = Some((commit.clone(), location)),
                None => drop(finding.locations.insert(location)),
            }
            if finding.locations.len() > LOCATIONS_MAX {
                finding.locations.pop_last();
                finding.omitted += 1;
            }
        }
        if self.started.elapsed() > EARLY_REPORT_AFTER {
            state.pending_messages.drain(..).for_each(|line| self.print_line(&line));
            if !self.progress_bar.is_hidden() {
                let progress = commit.map_or_else(
                    || format_count(state.file_count, "file", "files"),
                    |commit| format!("history back to {}", commit_date(commit)),
                );
                self.progress_bar
                    .set_message(format!("{progress}, {}", format_count(state.keys.len(), "key", "keys")));
                self.progress_bar.inc(1);
            }
        }
    }

    pub(super) fn count_file(&self) {
        self.state().file_count += 1;
    }

    pub(super) fn count_binary_file(&self) {
        self.state().binary_file_count += 1;
    }

    /// Loads the ignore files (`.symbolonignore`) that apply in `folder`.
    pub(super) fn load_accepted(&self, folder: &Path) {
        let loaded = self.state().accepted.load(folder);
        if let Err(error) = loaded {
            self.report_unreadable(&folder.join(ignore_list::IGNORE_FILE), &error.in_one_line());
        }
    }

    pub(super) fn report_unreadable(&self, path: &Path, reason: &dyn Display) {
        let mut state = self.state();
        state.unreadable_count += 1;
        if state.unreadable_count <= PRINTED_MAX {
            self.print_line(&format!(
                "warning: {} was not scanned: {reason}",
                self.display_path(path)
            ));
        }
    }

    /// Counts the commits that were read from a repository, and warns if its history was read only in part.
    pub(super) fn record_history(&self, repository: &Path, outcome: &ReadOutcome, max_commits: u32) {
        self.state().commit_count += outcome.commits as usize;
        let git = repository.join(".git");
        let commits = format_count(outcome.commits as usize, "commit", "commits");
        let hint = match &outcome.failure {
            Some(reason) => return self.report_unreadable(&git, &format!("after {commits}, {reason}")),
            None if outcome.commits == max_commits => "--commits reads more",
            None if git.join("shallow").exists() => "git fetch --unshallow fetches the rest",
            None => return,
        };
        self.print_line(&format!(
            "warning: only the newest {commits} of {} were read; {hint}",
            self.display_path(&git)
        ));
    }

    fn display_path(&self, path: &Path) -> String {
        let name = match (
            path.strip_prefix(&self.current_dir),
            self.home.as_ref().and_then(|home| path.strip_prefix(home).ok()),
        ) {
            (Ok(relative), _) => relative.to_owned(),
            (_, Some(relative)) => Path::new("~").join(relative),
            _ => path.to_owned(),
        };
        self.forms.abbreviate_keys(&name.to_string_lossy())
    }

    fn location(&self, display_location: &Location) -> String {
        format!(
            "{}:{}",
            self.display_path(&display_location.path),
            display_location.line
        )
    }

    /// Returns the recommended action for a plaintext secret that the scan found at this location, if there is a
    /// specific one.
    fn next_step(&self, location: &Location) -> Option<String> {
        let is_one_of = |names: &[&str]| names.iter().any(|name| location.path.ends_with(name));
        let name = self.display_path(&location.path);
        let argument = name
            .strip_prefix("~/")
            .map_or_else(|| shell_quote(&name), |rest| format!("~/{}", shell_quote(rest)));
        Some(match () {
            () if !location.is_unmovable => format!("symbolon import {argument} --move --to FOLDER"),
            () if is_one_of(&MCP_CONFIGS_IN_HOME) || is_one_of(&MCP_CONFIGS_IN_PROJECT) => {
                "symbolon mcp import --to FOLDER".to_owned()
            }
            () if is_one_of(&CREDENTIAL_HELPER_FILES) => {
                "have the tool fetch it from symbolon: docs/tools.md".to_owned()
            }
            () if location.path.parent()?.ends_with(".ssh") => {
                format!("give it a passphrase: ssh-keygen -p -f {argument}")
            }
            () => return None,
        })
    }

    /// Returns the output row for one key that the scan found, and the recommended next step. `for_people` selects the
    /// human-readable form of the row.
    fn row(&self, finding: &Finding, for_people: bool) -> (Record, String) {
        let Finding {
            key,
            locations,
            omitted,
            first_commit: first,
            is_in_code_or_shell_history: is_spilled,
            ..
        } = finding;
        let mut places = locations
            .iter()
            .map(|location| self.location(location))
            .collect::<Vec<_>>();
        let count = places.len() + omitted;
        places.extend(
            first
                .iter()
                .map(|(commit, location)| format!("{}:{}", commit.hash, self.location(location))),
        );
        let exposure = first
            .as_ref()
            .map(|(commit, _)| format!("in git since {}", commit_date(commit)));
        let exposure = exposure.or_else(|| {
            locations
                .iter()
                .any(|location| others_can_read(&location.path))
                .then(|| "all users can read it".to_owned())
        });
        let is_leaked = exposure.is_some();
        let account = key.account.map(|account| format!("account {account:012}"));
        let state = exposure.into_iter().chain(account).collect::<Vec<_>>().join(", ");
        let steps = locations
            .iter()
            .find_map(|location| match key.kind == IDENTITY_KIND {
                true => Some("keep it outside the repository, for example in ~/.config/symbolon".to_owned()),
                false => self.next_step(location),
            })
            .into_iter()
            .chain((is_leaked || *is_spilled).then(|| rotation_advice(key, "PATH")));
        let next = steps
            .reduce(|joined, next| format!("{joined}; {next}"))
            .unwrap_or("symbolon put PATH, and give it to its program with symbolon run".to_owned());
        let record = if for_people {
            let others = if count > 1 {
                format!(", {}", format_count(count - 1, "more place", "more places"))
            } else {
                String::new()
            };
            Record::new()
                .with("key", label(key))
                .with("where", places.first().map(|first| format!("{first}{others}")))
                .with("state", state)
        } else {
            Record::new()
                .with("kind", key.kind.as_str())
                .with("shown", key.abbreviation.as_str())
                .with("places", places)
                .with("leaked", is_leaked)
                .with("state", state)
                .with("next", next.as_str())
        };
        (record, next)
    }

    /// Prints the findings and a summary. Returns true if everything was read and no secret key was found. Keys that
    /// `.symbolonignore` accepts do not count.
    pub(super) fn show(&self, settings: &Settings) -> Result<bool, Error> {
        self.progress_bar.finish_and_clear();
        let state = self.state();
        let for_people = settings.output.is_human_readable();
        let is_accepted = |finding: &&Finding| {
            let mut locations = finding.locations.iter();
            (finding.first_commit.is_none() || finding.is_accepted_in_git)
                && finding.omitted == 0
                && locations.all(|location| state.accepted.covers(&location.path, location.line, None))
        };
        let (accepted, mut reported): (Vec<_>, Vec<_>) = state.keys.values().partition(is_accepted);
        reported.sort_by_key(|finding| {
            (
                finding.locations.is_empty(),
                finding.locations.first(),
                &finding.first_commit,
            )
        });
        let mut rows = reported
            .iter()
            .map(|finding| self.row(finding, for_people))
            .collect::<Vec<_>>();
        // Consecutive findings with the same next step show it once, below the last of them.
        let mut step_below = String::new();
        for (_, next) in rows.iter_mut().rev() {
            if *next == step_below {
                next.clear()
            } else {
                step_below.clone_from(next)
            }
        }
        match for_people {
            true if rows.is_empty() => {}
            true => settings.output.list_with_details(&rows, "")?,
            false => settings
                .output
                .list(&rows.into_iter().map(|(record, _)| record).collect::<Vec<_>>(), "")?,
        }
        let mut summary = format!(
            "{}{} in {} and {}",
            if state.keys.len() == KEYS_MAX { "the first " } else { "" },
            format_count(reported.len(), "key", "keys"),
            format_count(state.file_count, "file", "files"),
            format_count(state.commit_count, "commit", "commits")
        );
        for (count, description) in [
            (accepted.len(), "accepted"),
            (state.binary_file_count, "skipped as binary"),
            (state.unreadable_count, "not read"),
        ] {
            summary.extend((count > 0).then(|| format!("; {count} {description}")));
        }
        if for_people && reported.iter().any(|finding| finding.locations.len() > 1) {
            summary += "; -o yaml lists their locations";
        }
        if reported
            .iter()
            .any(|finding| finding.first_commit.is_some() && !finding.is_accepted_in_git)
        {
            summary += &format!(
                "\nto accept a revoked key in git, add its COMMIT:FILE:LINE to {}; -o yaml shows each commit",
                ignore_list::IGNORE_FILE
            );
        }
        say(&format!(
            "{summary}\nnot checked: passwords in source code (Gitleaks guesses at those), hashes, browser stores"
        ));
        Ok(reported.is_empty() && state.unreadable_count == 0 && state.keys.len() < KEYS_MAX)
    }
}

fn label(key: &KeyMatch) -> String {
    format!("{} {}", key.kind, key.abbreviation).trim_end().to_owned()
}

fn commit_date(commit: &Commit) -> String {
    format!("{:.10}", format_timestamp(commit.time_s.min(u32::MAX.into()) * 1000))
}

/// Returns advice on how to replace a key that may have leaked, once it is stored as the secret at `path`.
pub fn rotation_advice(key: &KeyMatch, path: &str) -> String {
    let is_database = key.kind.ends_with(" login")
        && ["postgres", "mysql", "mariadb", "redis", "valkey"]
            .iter()
            .any(|scheme| key.kind.starts_with(scheme));
    match &key.renewal_url {
        Some(page) => format!("new key: {page}"),
        None if key.kind == IDENTITY_KIND => "new key: symbolon identity new, then symbolon agent rekey".to_owned(),
        None if is_database => {
            format!("new password: symbolon rotation add, then symbolon rotation run {path} --leaked")
        }
        None => "replace it where it was issued".to_owned(),
    }
}
