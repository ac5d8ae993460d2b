//! Searches directory trees, single files, environments and command lines for secrets. The input is streamed in
//! overlapping chunks.

use std::collections::BTreeMap;
use std::fmt;
use std::fs::{self, File};
use std::io::{self, Read};
use std::path::{Path, PathBuf};

use super::forms::{Form, Needles};
use crate::limits::{CHUNK_BYTES, FOLDER_DEPTH_MAX, HITS_LISTED_PER_LOCATION};

/// A place that the leak scan searches, or in which it found a secret.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub enum Location {
    /// A file.
    File(PathBuf),
    /// The name of a file or directory.
    Name(PathBuf),
    /// The environment of a process.
    Environment(u32),
    /// The command line of a process.
    CommandLine(u32),
    /// Any other text, identified by a label, such as a metrics response or a command's output.
    Text(String),
}

impl fmt::Display for Location {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::File(path) => write!(f, "{}", path.display()),
            Self::Name(path) => write!(f, "the name {}", path.display()),
            Self::Environment(pid) => write!(f, "the environment of process {pid}"),
            Self::CommandLine(pid) => write!(f, "the command line of process {pid}"),
            Self::Text(name) => f.write_str(name),
        }
    }
}

/// One occurrence of a secret that the leak scan searches for.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct Hit {
    /// The location of the hit.
    pub location: Location,
    /// The byte offset of the hit from the start of `location`.
    pub offset: u64,
    /// The encoding, or the part of the secret, that was found.
    pub form: Form,
    /// The name of the secret that was found.
    pub needle: String,
}

impl fmt::Display for Hit {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "{} at byte {} of {} ({})",
            self.needle, self.offset, self.location, self.form
        )
    }
}

/// The results of a leak scan: where it found secrets, and how much it searched.
#[derive(Debug, Default)]
pub struct Report {
    /// The occurrences of secrets that were found: at most [`HITS_LISTED_PER_LOCATION`] for each secret and location.
    pub hits: Vec<Hit>,
    /// How often each secret was found, by its name. This includes occurrences that `hits` does not list.
    pub counts: BTreeMap<String, u64>,
    /// The number of locations that were searched.
    pub locations: u64,
    /// Number of bytes searched.
    pub bytes: u64,
    /// The locations that could not be read, each with its error. The search proves nothing about them.
    pub unreadable: Vec<(Location, io::Error)>,
}

impl Report {
    /// Returns whether nothing was found and everything could be read.
    pub fn is_clean(&self) -> bool {
        self.counts.is_empty() && self.unreadable.is_empty()
    }

    /// Returns how often the secret with this name was found.
    pub fn count(&self, needle: &str) -> u64 {
        self.counts.get(needle).copied().unwrap_or(0)
    }

    /// Adds the results of another search.
    pub fn merge(&mut self, other: Self) {
        self.hits.extend(other.hits);
        for (name, count) in other.counts {
            *self.counts.entry(name).or_default() += count;
        }
        self.locations += other.locations;
        self.bytes += other.bytes;
        self.unreadable.extend(other.unreadable);
    }

    fn add_unreadable(&mut self, location: Location, error: io::Error) {
        self.unreadable.push((location, error));
    }
}

/// Searches every file under `roots`, which are files or directories, unless it is under `except`. Symbolic links are
/// not followed, because their targets are searched where they are stored. Sockets and pipes are skipped, because they
/// store nothing.
pub fn scan(roots: &[PathBuf], except: &[PathBuf], needles: &Needles) -> Report {
    let mut report = Report::default();
    for root in roots {
        walk(root, except, needles, 0, &mut report);
    }
    report
}

fn walk(path: &Path, except: &[PathBuf], needles: &Needles, depth: usize, report: &mut Report) {
    if except.iter().any(|excluded| path.starts_with(excluded)) {
        return;
    }
    let location = || Location::File(path.to_path_buf());
    if depth > FOLDER_DEPTH_MAX {
        report.add_unreadable(
            location(),
            io::Error::other(format!("more than {FOLDER_DEPTH_MAX} directories deep")),
        );
        return;
    }
    let kind = match fs::symlink_metadata(path) {
        Ok(metadata) => metadata.file_type(),
        // A running database removes files during the search. A removed file holds nothing; its content is elsewhere.
        Err(error) if error.kind() == io::ErrorKind::NotFound && depth > 0 => return,
        Err(error) => return report.add_unreadable(location(), error),
    };
    if let Some(name) = path.file_name() {
        scan_bytes(
            Location::Name(path.to_path_buf()),
            name.as_encoded_bytes(),
            needles,
            report,
        );
    }
    if kind.is_dir() {
        let entries = match fs::read_dir(path) {
            Ok(entries) => entries,
            Err(error) => return report.add_unreadable(location(), error),
        };
        for entry in entries {
            match entry {
                Ok(entry) => walk(&entry.path(), except, needles, depth + 1, report),
                Err(error) => report.add_unreadable(location(), error),
            }
        }
    } else if kind.is_file() {
        match File::open(path) {
            Ok(file) => scan_reader(location(), file, needles, report),
            Err(error) if error.kind() == io::ErrorKind::NotFound => {}
            Err(error) => report.add_unreadable(location(), error),
        }
    }
}

/// Searches all bytes of `reader` for the secrets in `needles`, and adds the results to `report`.
pub fn scan_reader(location: Location, mut reader: impl Read, needles: &Needles, report: &mut Report) {
    // Each chunk is searched together with the end of the previous one, so that a needle across the boundary is found.
    let overlap = needles.max_pattern_len().saturating_sub(1);
    let mut buffer: Vec<u8> = Vec::with_capacity(CHUNK_BYTES + overlap);
    let mut buffer_starts_at = 0_u64;
    let mut carried_over = 0;
    // Hits are limited per needle, so that many hits of one needle cannot crowd out those of the others.
    let mut listed: BTreeMap<&str, usize> = BTreeMap::new();
    report.locations += 1;
    loop {
        let chunk = u64::try_from(CHUNK_BYTES).unwrap_or(u64::MAX);
        match reader.by_ref().take(chunk).read_to_end(&mut buffer) {
            Ok(0) => return,
            Ok(read) => report.bytes += u64::try_from(read).unwrap_or(u64::MAX),
            Err(error) => return report.add_unreadable(location, error),
        }
        // Zeros are skipped: most of a core dump is unused memory, and no form of a needle is all zeros.
        let haystack: &[u8] = if buffer.iter().all(|byte| *byte == 0) {
            &[]
        } else {
            &buffer
        };
        for (start, end, form, name) in needles.find(haystack) {
            // Hits that end in the overlap were found with the previous chunk.
            if end <= carried_over {
                continue;
            }
            *report.counts.entry(name.to_owned()).or_default() += 1;
            let listed = listed.entry(name).or_default();
            if *listed < HITS_LISTED_PER_LOCATION {
                *listed += 1;
                let offset = buffer_starts_at + u64::try_from(start).unwrap_or(u64::MAX);
                report.hits.push(Hit {
                    location: location.clone(),
                    offset,
                    form,
                    needle: name.to_owned(),
                });
            }
        }
        let consumed = buffer.len().saturating_sub(overlap);
        buffer.drain(..consumed);
        buffer_starts_at += u64::try_from(consumed).unwrap_or(u64::MAX);
        carried_over = buffer.len();
    }
}

fn scan_bytes(location: Location, bytes: &[u8], needles: &Needles, report: &mut Report) {
    let locations = report.locations;
    scan_reader(location, bytes, needles, report);
    // A file's name does not count as a separate location.
    report.locations = locations;
}

/// Searches the environment and the command line of a running process.
pub fn scan_process(pid: u32, needles: &Needles, report: &mut Report) {
    let sources = [
        (Location::Environment(pid), "environ"),
        (Location::CommandLine(pid), "cmdline"),
    ];
    for (location, file) in sources {
        match File::open(format!("/proc/{pid}/{file}")) {
            Ok(file) => scan_reader(location, file, needles, report),
            Err(error) => report.add_unreadable(location, error),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::leak::Needle;
    use proptest::prelude::*;

    const SECRET: &[u8] = b"correct horse battery staple 42!";

    fn needles() -> Needles {
        Needles::compile(&[Needle::new("the value", SECRET)]).unwrap()
    }

    fn scan_text(text: &[u8]) -> Report {
        let mut report = Report::default();
        scan_reader(Location::Text("text".into()), text, &needles(), &mut report);
        report
    }

    #[test]
    fn a_secret_across_the_cut_between_two_chunks_is_found_once_at_its_offset() {
        for before in [1, SECRET.len() / 2, SECRET.len() - 1] {
            let at = CHUNK_BYTES - before;
            let text = [vec![b'x'; at].as_slice(), SECRET, &[b'y'; 100]].concat();
            let report = scan_text(&text);
            let raw: Vec<&Hit> = report.hits.iter().filter(|hit| hit.form == Form::Raw).collect();
            assert_eq!(raw.len(), 1, "cut after {before} bytes");
            assert_eq!(raw[0].offset, u64::try_from(at).unwrap());
        }
    }

    #[test]
    fn a_secret_after_megabytes_of_zeros_is_found_at_its_offset() {
        let report = scan_text(&[vec![0; 3 * CHUNK_BYTES + 7].as_slice(), SECRET].concat());
        let raw = report.hits.iter().find(|hit| hit.form == Form::Raw).unwrap();
        assert_eq!(raw.offset, u64::try_from(3 * CHUNK_BYTES + 7).unwrap());
    }

    #[test]
    fn excepted_folders_are_not_searched() {
        let folder = tempfile::tempdir().unwrap();
        let inside = folder.path().join("a/b/c");
        let pins = folder.path().join("pins");
        fs::create_dir_all(&inside).unwrap();
        fs::create_dir_all(&pins).unwrap();
        fs::write(inside.join("log"), [b"x".as_slice(), SECRET].concat()).unwrap();
        fs::write(pins.join("pin"), SECRET).unwrap();
        let report = scan(&[folder.path().to_path_buf()], &[pins], &needles());
        assert!(
            report
                .hits
                .iter()
                .all(|hit| hit.location == Location::File(inside.join("log"))),
            "{:?}",
            report.hits
        );
        assert_eq!(report.hits.iter().filter(|hit| hit.form == Form::Raw).count(), 1);
        assert_eq!(report.locations, 1);
    }

    #[test]
    fn a_secret_in_the_name_of_a_file_is_found() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join(std::str::from_utf8(SECRET).unwrap());
        fs::write(&path, b"nothing").unwrap();
        let report = scan(&[folder.path().to_path_buf()], &[], &needles());
        assert!(
            report
                .hits
                .iter()
                .any(|hit| hit.location == Location::Name(path.clone()))
        );
    }

    #[test]
    fn an_unread_file_is_not_clean() {
        let report = scan(&["/nowhere/at/all".into()], &[], &needles());
        assert!(!report.is_clean());
        assert_eq!(report.unreadable.len(), 1);
    }

    #[test]
    fn many_hits_are_counted_and_few_listed() {
        let report = scan_text(&SECRET.repeat(1000));
        assert!(report.count("the value") >= 1000);
        assert_eq!(report.hits.len(), HITS_LISTED_PER_LOCATION);
    }

    #[test]
    fn a_hit_names_the_needle_and_never_shows_it() {
        let report = scan_text(SECRET);
        let output = format!("{report:?} {}", report.hits[0]);
        assert!(output.contains("the value") && !output.contains("horse"), "{output}");
    }

    #[test]
    fn the_environment_of_a_process_is_searched() {
        let secret = std::str::from_utf8(SECRET).unwrap();
        let mut child = std::process::Command::new("sleep")
            .arg("60")
            .env("LEAK", secret)
            .spawn()
            .unwrap();
        // The kernel lets the parent continue before the new program's environment can be read; until then the file is
        // empty.
        let environment = format!("/proc/{}/environ", child.id());
        let deadline = std::time::Instant::now() + std::time::Duration::from_secs(10);
        while std::fs::read(&environment).unwrap().is_empty() {
            assert!(std::time::Instant::now() < deadline, "{environment} stays empty");
            std::thread::yield_now();
        }
        let mut report = Report::default();
        scan_process(child.id(), &needles(), &mut report);
        child.kill().unwrap();
        child.wait().unwrap();
        assert!(
            report
                .hits
                .iter()
                .any(|hit| matches!(hit.location, Location::Environment(_))),
            "{:?}",
            report.hits
        );
    }

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(64))]
        #[test]
        fn random_bytes_are_clean(text in proptest::collection::vec(any::<u8>(), 0..100_000)) {
            prop_assert!(scan_text(&text).is_clean());
        }
    }
}
