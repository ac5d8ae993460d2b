//! `.symbolonignore`: findings that a project has accepted, such as a revoked key in its history. A line names a place, as
//! `COMMIT:FILE:LINE` or `FILE:LINE`. It holds no hash of the key, from which a weak password could be guessed.

use std::collections::BTreeSet;
use std::io::ErrorKind;
use std::path::{Path, PathBuf};

use symbolon_cli_common::failure::{Error, file, local};
use symbolon_cli_common::limits::CONFIG_BYTES_MAX;

pub(super) const FILE: &str = ".symbolonignore";
/// Git abbreviates hashes to more digits as a repository grows.
const HASH_DIGITS_MIN: usize = 7;

/// Accepted places: file, line, and the commit, which is empty for the file as it is now.
#[derive(Default)]
pub(super) struct Accepted(BTreeSet<(PathBuf, usize, String)>);

impl Accepted {
    /// Adds the list in this folder, and those above it within its repository.
    pub(super) fn load(&mut self, folder: &Path) -> Result<(), Error> {
        let top = folder.ancestors().position(|above| above.join(".git").exists());
        for folder in folder.ancestors().take(top.unwrap_or(0) + 1) {
            let path = folder.join(FILE);
            let text = match path.symlink_metadata() {
                Err(error) if matches!(error.kind(), ErrorKind::NotFound | ErrorKind::NotADirectory) => continue,
                Err(error) => return Err(file(&path, &error)),
                Ok(about) if about.is_file() && about.len() <= CONFIG_BYTES_MAX => {
                    symbolon_settings::text::read(&path)?
                }
                Ok(_) => return Err(local(format!("{} is no plain file, or too large", path.display()))),
            };
            symbolon_settings::text::check_line_ends(&text, &path)?;
            for (number, line) in (1..).zip(text.lines()) {
                let line = line.split(" #").flat_map(|rest| rest.split("\t#")).next();
                let line = line.unwrap_or_default().trim();
                if line.is_empty() || line.starts_with('#') {
                    continue;
                }
                let (commit, name, line) = parse(line).ok_or_else(|| {
                    local(format!("line {number} of {} names no place", path.display()))
                        .next("write COMMIT:FILE:LINE or FILE:LINE, as scan shows it")
                })?;
                self.0.insert((folder.join(name), line, commit.to_owned()));
            }
        }
        Ok(())
    }

    pub(super) fn covers(&self, path: &Path, line: usize, commit: Option<&str>) -> bool {
        let listed = self
            .0
            .range((path.to_owned(), line, String::new())..(path.to_owned(), line + 1, String::new()));
        listed.map(|(.., listed)| listed).any(|listed| match commit {
            None => listed.is_empty(),
            Some(commit) => !listed.is_empty() && (listed.starts_with(commit) || commit.starts_with(listed)),
        })
    }
}

fn parse(place: &str) -> Option<(&str, &str, usize)> {
    let (rest, line) = place.rsplit_once(':')?;
    let is_hash = |text: &str| text.len() >= HASH_DIGITS_MIN && text.bytes().all(|byte| byte.is_ascii_hexdigit());
    let (commit, name) = rest
        .split_once(':')
        .filter(|(commit, _)| is_hash(commit))
        .unwrap_or(("", rest));
    Some((commit, name, line.parse().ok()?))
}
