//! `scan`: lists the keys that lie around. It opens no connection, writes no file, and keeps only digests of what it finds.

mod files;
mod findings;
pub(super) mod history;
mod known_places;

use std::path::{Path, PathBuf};

use clap::Args;
use symbolon_proxy::forms::{Forms, Place};
use symbolon_wire::codes::Exit;

use crate::failure::{Error, file, local};
use crate::settings::{Settings, home};
pub(super) use files::others_can_read;
pub(super) use findings::renewal;
use findings::{Findings, Source};

#[derive(Debug, Args)]
#[command(after_help = "\
Example:
  symbolon scan                 # this folder, its git history, and the logins in your home folder
  symbolon scan ~               # all of your home folder
  symbolon scan . --check       # in CI
  kubectl get configmaps -A -o yaml | symbolon scan -

It needs no cluster, connects to nothing, writes nothing, and shows at most a key's known beginning
and four letters. The comment symbolon:allow behind a finding hides it.")]
pub(crate) struct Scan {
    /// Only these folders or files; - for standard input
    #[arg(value_name = "PATH")]
    paths: Vec<PathBuf>,
    /// How many of each repository's newest commits are read
    #[arg(long, default_value_t = history::COMMITS, value_name = "NUMBER")]
    commits: u32,
    /// Exit with 1 if there is a key, or something could not be read
    #[arg(long)]
    check: bool,
}

/// The forms of the known APIs, and of the user's own.
pub(super) fn forms(settings: &Settings) -> Result<Forms, Error> {
    Forms::new(&settings.apis).map_err(|bad| local(format!("key_forms in the configuration: {bad}")))
}

pub(crate) fn scan(scan: &Scan, settings: &Settings) -> Result<u8, Error> {
    let real = |path: &Path| path.canonicalize().map_err(|error| file(path, &error));
    let (here, home) = (real(Path::new("."))?, home().and_then(|home| home.canonicalize().ok()));
    let (input, named): (Vec<_>, Vec<_>) = scan.paths.iter().partition(|path| path.as_os_str() == "-");
    let mut roots = named
        .into_iter()
        .map(|path| real(path))
        .collect::<Result<Vec<_>, _>>()?;
    let mut known = home.as_deref().map(known_places::within).unwrap_or_default();
    match scan.paths.is_empty() {
        true => roots.push(here.clone()),
        false => known.retain(|path| roots.iter().any(|root| path.starts_with(root))),
    }
    let findings = Findings::new(forms(settings)?, here, home);
    if let Some(path) = input.first() {
        let source = Source {
            path,
            place: Place::Settings,
            commit: None,
        };
        files::read_all(std::io::stdin().lock(), source, &findings).map_err(|error| file(path, &error))?;
    }
    for repository in files::read(&known, &roots, &settings.private, &findings)
        .iter()
        .filter(|_| scan.commits > 0)
    {
        let read = history::read(repository, scan.commits, |added| {
            let source = Source {
                path: &repository.join(&added.path),
                place: Place::of(&added.path),
                commit: Some(&added.commit),
            };
            findings.search(&added.text, source, added.line);
        });
        findings.has_read_history(repository, &read, scan.commits);
    }
    Ok(match findings.show(settings)? || !scan.check {
        true => crate::DONE,
        false => Exit::Failure as u8,
    })
}
