//! Collects the results of a scan, with one finding for each key, and recommends what to do about each.

use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Display;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use indicatif::ProgressBar;
use parking_lot::{Mutex, MutexGuard};
use symbolon_cli_common::failure::Error;
use symbolon_cli_common::output::{Record, counted, printable, say};
use symbolon_cli_common::settings::Settings;
use symbolon_cli_common::times::show_ms;
use symbolon_crypto::Hash;
use symbolon_crypto::enc::sha256;
use symbolon_proxy::forms::{Forms, KeyMatch, Place};
use symbolon_settings::text::shell_word;

use super::history::{Commit, Read};
use super::ignore_list::{self, IgnoreList};
use super::others_can_read;
use crate::credential_files::{MCP_CONFIGS_IN_HOME, MCP_CONFIGS_IN_PROJECT};

/// The maximum number of keys that are recorded, and of locations for each key.
const KEYS_MAX: usize = 10_000;
const LOCATIONS_MAX: usize = 20;
/// The time after which a scan starts to print its first findings while it still runs.
const EARLY_REPORT_AFTER: Duration = Duration::from_millis(400);
/// The maximum number of early findings, and of warnings, that are printed.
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
    pub(super) place: Place,
    pub(super) commit: Option<&'a Commit>,
}

/// A line of a file. Locations that `import --move` can import sort first.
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
    /// The number of further locations that are not recorded.
    omitted: usize,
    /// The commit and location at which the key first entered git.
    first: Option<(Commit, Location)>,
    /// Whether the key is in source code or in a shell's history.
    is_spilled: bool,
    /// Whether the project has accepted that git contains this key.
    is_accepted_in_git: bool,
}

#[derive(Default)]
struct State {
    keys: BTreeMap<Hash, Finding>,
    pending_messages: Vec<String>,
    files: usize,
    commits: usize,
    binary: usize,
    accepted: IgnoreList,
    unread: usize,
}

pub(super) struct Findings {
    forms: Forms,
    current_dir: PathBuf,
    home: Option<PathBuf>,
    started: Instant,
    bar: ProgressBar,
    state: Mutex<State>,
}

impl Findings {
    pub(super) fn new(forms: Forms, current_dir: PathBuf, home: Option<PathBuf>) -> Self {
        Self {
            forms,
            current_dir,
            home,
            started: Instant::now(),
            bar: ProgressBar::new_spinner(),
            state: Mutex::default(),
        }
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock()
    }

    fn print_line(&self, line: &str) {
        self.bar.suspend(|| say(&printable(&self.forms.without_keys(line))));
    }

    /// Searches a text for keys. `line` is the number of its first line in the file.
    pub(super) fn search(&self, bytes: &[u8], Source { path, place, commit }: Source<'_>, mut line: usize) {
        let text = std::str::from_utf8(bytes).map_or_else(|_| String::from_utf8_lossy(bytes), Cow::from);
        let keys = self.forms.find(&text, place);
        let mut counted_to = 0;
        let state = &mut *self.state();
        for key in keys {
            line += text
                .get(counted_to..key.at.start)
                .unwrap_or_default()
                .matches('\n')
                .count();
            counted_to = key.at.start;
            let digest = sha256(text.get(key.at.clone()).unwrap_or_default().as_bytes());
            let location = Location {
                is_unmovable: !Place::is_dotenv(path) || place != Place::Logins,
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
            finding.is_spilled |=
                place <= Place::Code && key.kind != "private key" || path.to_string_lossy().ends_with("history");
            // Pick the same name regardless of the order in which the threads arrive.
            if finding.key.kind.is_empty()
                || commit.is_none() && finding.locations.first().is_none_or(|first| location < *first)
            {
                finding.key = key;
            }
            match commit {
                // Of commits within one second, git names the oldest last.
                Some(commit)
                    if finding
                        .first
                        .as_ref()
                        .is_some_and(|(first, _)| first.time_s < commit.time_s) => {}
                Some(commit) => finding.first = Some((commit.clone(), location)),
                None => drop(finding.locations.insert(location)),
            }
            if finding.locations.len() > LOCATIONS_MAX {
                finding.locations.pop_last();
                finding.omitted += 1;
            }
        }
        if self.started.elapsed() > EARLY_REPORT_AFTER {
            state.pending_messages.drain(..).for_each(|line| self.print_line(&line));
            if !self.bar.is_hidden() {
                let progress = commit.map_or_else(
                    || counted(state.files, "file", "files"),
                    |commit| format!("history back to {}", day(commit)),
                );
                self.bar
                    .set_message(format!("{progress}, {}", counted(state.keys.len(), "key", "keys")));
                self.bar.inc(1);
            }
        }
    }

    pub(super) fn count_file(&self) {
        self.state().files += 1;
    }

    pub(super) fn count_binary_file(&self) {
        self.state().binary += 1;
    }

    /// Loads the accepted findings that apply in this folder.
    pub(super) fn load_accepted(&self, folder: &Path) {
        let loaded = self.state().accepted.load(folder);
        if let Err(error) = loaded {
            self.report_unreadable(&folder.join(ignore_list::FILE), &error.in_one_line());
        }
    }

    pub(super) fn report_unreadable(&self, path: &Path, reason: &dyn Display) {
        let mut state = self.state();
        state.unread += 1;
        if state.unread <= PRINTED_MAX {
            self.print_line(&format!("warning: {} is not read: {reason}", self.name(path)));
        }
    }

    pub(super) fn record_history(&self, repository: &Path, read: &Read, max_commits: u32) {
        self.state().commits += read.commits as usize;
        let git = repository.join(".git");
        let commits = counted(read.commits as usize, "commit", "commits");
        let hint = match &read.failure {
            Some(reason) => return self.report_unreadable(&git, &format!("after {commits}, {reason}")),
            None if read.commits == max_commits => "--commits reads more",
            None if git.join("shallow").exists() => "git fetch --unshallow gets the others",
            None => return,
        };
        self.print_line(&format!(
            "warning: only the newest {commits} of {} were read; {hint}",
            self.name(&git)
        ));
    }

    fn name(&self, path: &Path) -> String {
        let name = match (
            path.strip_prefix(&self.current_dir),
            self.home.as_ref().and_then(|home| path.strip_prefix(home).ok()),
        ) {
            (Ok(relative), _) => relative.to_owned(),
            (_, Some(relative)) => Path::new("~").join(relative),
            _ => path.to_owned(),
        };
        self.forms.without_keys(&name.to_string_lossy())
    }

    fn location(&self, location: &Location) -> String {
        format!("{}:{}", self.name(&location.path), location.line)
    }

    fn next_step(&self, location: &Location) -> Option<String> {
        let is_one_of = |names: &[&str]| names.iter().any(|name| location.path.ends_with(name));
        let name = self.name(&location.path);
        let argument = name
            .strip_prefix("~/")
            .map_or_else(|| shell_word(&name), |rest| format!("~/{}", shell_word(rest)));
        Some(match () {
            () if !location.is_unmovable => format!("symbolon import {argument} --move --to FOLDER"),
            () if is_one_of(&MCP_CONFIGS_IN_HOME) || is_one_of(&MCP_CONFIGS_IN_PROJECT) => {
                "symbolon mcp import --to FOLDER".to_owned()
            }
            () if is_one_of(&CREDENTIAL_HELPER_FILES) => "let the tool ask symbolon for it: docs/tools.md".to_owned(),
            () if location.path.parent()?.ends_with(".ssh") => {
                format!("give it a passphrase: ssh-keygen -p -f {argument}")
            }
            () => return None,
        })
    }

    fn row(&self, finding: &Finding, for_people: bool) -> (Record, String) {
        let Finding {
            key,
            locations,
            omitted,
            first,
            is_spilled,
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
        let exposed = first
            .as_ref()
            .map(|(commit, _)| format!("in git since {}", day(commit)));
        let exposed = exposed.or_else(|| {
            locations
                .iter()
                .any(|location| others_can_read(&location.path))
                .then(|| "all users can read it".to_owned())
        });
        let is_leaked = exposed.is_some();
        let account = key.account.map(|account| format!("account {account:012}"));
        let state = exposed.into_iter().chain(account).collect::<Vec<_>>().join(", ");
        let steps = locations
            .iter()
            .find_map(|location| self.next_step(location))
            .into_iter()
            .chain((is_leaked || *is_spilled).then(|| renewal(key, "PATH")));
        let next = steps
            .reduce(|joined, next| format!("{joined}; {next}"))
            .unwrap_or("symbolon put PATH, and give it to its program with symbolon run".to_owned());
        let record = if for_people {
            let others = if count > 1 {
                format!(", {}", counted(count - 1, "more place", "more places"))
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
                .with("shown", key.shown.as_str())
                .with("places", places)
                .with("leaked", is_leaked)
                .with("state", state)
                .with("next", next.as_str())
        };
        (record, next)
    }

    /// Prints the findings and a summary. Returns whether everything was read and no key was found.
    pub(super) fn show(&self, settings: &Settings) -> Result<bool, Error> {
        self.bar.finish_and_clear();
        let state = self.state();
        let for_people = settings.output.for_people();
        let is_accepted = |finding: &&Finding| {
            let mut locations = finding.locations.iter();
            (finding.first.is_none() || finding.is_accepted_in_git)
                && finding.omitted == 0
                && locations.all(|location| state.accepted.covers(&location.path, location.line, None))
        };
        let (accepted, mut reported): (Vec<_>, Vec<_>) = state.keys.values().partition(is_accepted);
        reported.sort_by_key(|finding| (finding.locations.is_empty(), finding.locations.first(), &finding.first));
        let mut rows = reported
            .iter()
            .map(|finding| self.row(finding, for_people))
            .collect::<Vec<_>>();
        // Consecutive findings with the same next step show it once, below the last of them.
        let mut below = String::new();
        for (_, next) in rows.iter_mut().rev() {
            if *next == below {
                next.clear()
            } else {
                below.clone_from(next)
            }
        }
        match for_people {
            true if rows.is_empty() => {}
            true => settings.output.folded(&rows, "")?,
            false => settings
                .output
                .list(&rows.into_iter().map(|(record, _)| record).collect::<Vec<_>>(), "")?,
        }
        let mut summary = format!(
            "{}{} in {} and {}",
            if state.keys.len() == KEYS_MAX { "the first " } else { "" },
            counted(reported.len(), "key", "keys"),
            counted(state.files, "file", "files"),
            counted(state.commits, "commit", "commits")
        );
        for (count, description) in [
            (accepted.len(), "accepted"),
            (state.binary, "left out as binary"),
            (state.unread, "not read"),
        ] {
            summary.extend((count > 0).then(|| format!("; {count} {description}")));
        }
        if for_people && reported.iter().any(|finding| finding.locations.len() > 1) {
            summary += "; -o yaml lists their locations";
        }
        if reported
            .iter()
            .any(|finding| finding.first.is_some() && !finding.is_accepted_in_git)
        {
            summary += &format!(
                "\nto accept a revoked key in git, add its COMMIT:FILE:LINE to {}; -o yaml shows each commit",
                ignore_list::FILE
            );
        }
        say(&format!(
            "{summary}\nnot looked for: passwords in source code (Gitleaks guesses at those), hashes, browsers' stores"
        ));
        Ok(reported.is_empty() && state.unread == 0 && state.keys.len() < KEYS_MAX)
    }
}

fn label(key: &KeyMatch) -> String {
    format!("{} {}", key.kind, key.shown).trim_end().to_owned()
}

fn day(commit: &Commit) -> String {
    format!("{:.10}", show_ms(commit.time_s.min(u32::MAX.into()) * 1000))
}

/// Returns advice on how to replace a key that may have leaked, once it is stored as the secret at this path.
pub fn renewal(key: &KeyMatch, path: &str) -> String {
    let is_database = key.kind.ends_with(" login")
        && ["postgres", "mysql", "mariadb", "redis", "valkey"]
            .iter()
            .any(|scheme| key.kind.starts_with(scheme));
    match &key.renew {
        Some(page) => format!("new key: {page}"),
        None if is_database => {
            format!("new password: symbolon rotation add, then symbolon rotation run {path} --leaked")
        }
        None => "replace it where it was issued".to_owned(),
    }
}
