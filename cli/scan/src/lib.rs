//! `scan`: finds plaintext secrets in files and git history. It opens no connection, writes no file, and keeps only
//! digests of the secrets.
#![forbid(unsafe_code)]

pub mod credential_files;
mod files;
mod findings;
pub mod history;
mod ignore_list;

use std::path::{Path, PathBuf};

use clap::Args;
use symbolon_cli_common::failure::{DONE, Error, file, local};
use symbolon_cli_common::settings::{Settings, home};
use symbolon_proxy::forms::{FileKind, KeyDetector};
use symbolon_wire::codes::Exit;

pub use files::others_can_read;
pub use findings::rotation_advice;
use findings::{Findings, Source};

/// The options of `symbolon scan`.
#[derive(Debug, Args)]
#[command(after_help = "Example:
  symbolon scan                    # this directory, its git history, and your credential files
  symbolon scan ~                  # your whole home directory
  symbolon scan . --check          # in CI
  symbolon scan --staged --check   # in a pre-commit hook
  kubectl get configmaps -A -o yaml | symbolon scan -

The scan needs no cluster, opens no connections and writes nothing. It prints at most a key's known
prefix and four more characters. To ignore a finding, add the comment symbolon:allow after it, or
add a line COMMIT:FILE:LINE or FILE:LINE to the file .symbolonignore.")]
pub struct Scan {
    /// Scan only these directories or files; - means standard input
    #[arg(value_name = "PATH")]
    paths: Vec<PathBuf>,
    /// Number of recent commits to scan in each repository
    #[arg(long, default_value_t = history::DEFAULT_MAX_COMMITS, value_name = "NUMBER")]
    commits: u32,
    /// Scan only the staged changes under this directory
    #[arg(long, conflicts_with_all = ["paths", "commits"])]
    staged: bool,
    /// Exit with code 1 if a secret is found, or if something could not be read
    #[arg(long)]
    check: bool,
}

/// Builds the detector for the key formats of the built-in APIs and of the APIs that the user has configured.
pub fn key_detector(settings: &Settings) -> Result<KeyDetector, Error> {
    KeyDetector::new(&settings.apis).map_err(|error| local(format!("key_forms in the configuration: {error}")))
}

/// Runs `symbolon scan`: searches for plaintext secrets, prints the findings, and returns the exit code.
pub fn scan(scan: &Scan, settings: &Settings) -> Result<u8, Error> {
    let canonical = |path: &Path| path.canonicalize().map_err(|error| file(path, &error));
    let current_dir = canonical(Path::new("."))?;
    let home = home().and_then(|home| home.canonicalize().ok());
    let (stdin_paths, named_paths): (Vec<_>, Vec<_>) = scan.paths.iter().partition(|path| path.as_os_str() == "-");
    let mut roots = named_paths
        .into_iter()
        .map(|path| canonical(path))
        .collect::<Result<Vec<_>, _>>()?;
    let mut known_paths = home.as_deref().map(credential_files::existing_in).unwrap_or_default();
    match scan.paths.is_empty() {
        true => roots.push(current_dir.clone()),
        false => known_paths.retain(|path| roots.iter().any(|root| path.starts_with(root))),
    }
    let findings = Findings::new(key_detector(settings)?, current_dir.clone(), home);
    roots.iter().for_each(|root| findings.load_accepted(root));
    if scan.staged {
        if !history::is_in_repository(&current_dir) {
            return Err(local("this directory is not in a git repository").next("omit --staged"));
        }
        if !current_dir.join(".git").exists() {
            symbolon_cli_common::output::say(
                "warning: staged files outside this directory are not scanned; run it in the repository root",
            );
        }
        // Leave a relative path unchanged: git resolves it from the repository root, whatever the hook's working
        // directory is.
        let index = std::env::var_os("GIT_INDEX_FILE").map(PathBuf::from);
        scan_staged(&current_dir, index.as_deref(), &findings);
        return report_findings(scan, &findings, settings);
    }
    if let Some(path) = stdin_paths.first() {
        let source = Source {
            path,
            place: FileKind::Settings,
            commit: None,
        };
        files::scan_text(std::io::stdin().lock(), source, &findings).map_err(|error| file(path, &error))?;
    }
    let private_paths: Vec<PathBuf> = settings
        .private_paths
        .iter()
        .filter_map(|path| path.canonicalize().ok())
        .collect();
    for repository in files::scan_files(&known_paths, &roots, &private_paths, &findings)
        .iter()
        .filter(|_| scan.commits > 0)
    {
        if !roots.contains(repository) {
            findings.load_accepted(repository);
        }
        let outcome = history::read(repository, scan.commits, |added| {
            let source = Source {
                path: &repository.join(&added.path),
                place: FileKind::of(&added.path),
                commit: Some(&added.commit),
            };
            findings.search(&added.text, source, added.line);
        });
        findings.record_history(repository, &outcome, scan.commits);
        if outcome.failure.is_none() {
            scan_staged(repository, None, &findings);
        }
    }
    report_findings(scan, &findings, settings)
}

/// Searches git's staged changes for plaintext secrets. The files in the working directory may no longer contain those
/// changes.
fn scan_staged(repository: &Path, index: Option<&Path>, findings: &Findings) {
    let outcome = history::read_staged(repository, index, |added| {
        let source = Source {
            path: &repository.join(&added.path),
            place: FileKind::of(&added.path),
            commit: None,
        };
        findings.search(&added.text, source, added.line);
    });
    if let Some(failure) = outcome.failure {
        findings.report_unreadable(&repository.join(".git/index"), &failure);
    }
}

/// Prints the findings, and returns the exit code.
fn report_findings(scan: &Scan, findings: &Findings, settings: &Settings) -> Result<u8, Error> {
    Ok(match findings.show(settings)? || !scan.check {
        true => DONE,
        false => Exit::Failure as u8,
    })
}
