//! `.symbolonignore`: findings that a project has accepted, such as a revoked key in its history. Each line names a
//! location, as `COMMIT:FILE:LINE` or `FILE:LINE`. The file holds no hash of the key, because a weak password could be
//! guessed from it.

use std::collections::BTreeSet;
use std::io::ErrorKind;
use std::path::{Path, PathBuf};

use symbolon_cli_common::failure::{Error, file, local};
use symbolon_cli_common::limits::CONFIG_BYTES_MAX;

pub(super) const IGNORE_FILE: &str = ".symbolonignore";
/// The minimum length of a commit hash. Git abbreviates hashes to more digits as a repository grows.
const HASH_DIGITS_MIN: usize = 7;

/// The scan findings that `.symbolonignore` files accept, each as file, line and commit. The commit is empty for the
/// working copy.
#[derive(Default)]
pub(super) struct IgnoreList(BTreeSet<(PathBuf, usize, String)>);

impl IgnoreList {
    /// Loads the ignore files of `folder` and of its ancestors within the repository.
    pub(super) fn load(&mut self, folder: &Path) -> Result<(), Error> {
        let levels_to_repository_root = folder.ancestors().position(|ancestor| ancestor.join(".git").exists());
        for folder in folder.ancestors().take(levels_to_repository_root.unwrap_or(0) + 1) {
            let path = folder.join(IGNORE_FILE);
            let text = match path.symlink_metadata() {
                Err(error) if matches!(error.kind(), ErrorKind::NotFound | ErrorKind::NotADirectory) => continue,
                Err(error) => return Err(file(&path, &error)),
                Ok(metadata) if metadata.is_file() && metadata.len() <= CONFIG_BYTES_MAX => {
                    symbolon_settings::text::read(&path)?
                }
                Ok(_) => {
                    return Err(local(format!(
                        "{} is not a regular file, or is too large",
                        path.display()
                    )));
                }
            };
            symbolon_settings::text::check_line_ends(&text, &path)?;
            for (number, line) in (1..).zip(text.lines()) {
                let line = line.split(" #").flat_map(|rest| rest.split("\t#")).next();
                let line = line.unwrap_or_default().trim();
                if line.is_empty() || line.starts_with('#') {
                    continue;
                }
                let (commit, name, line) = parse(line).ok_or_else(|| {
                    local(format!("line {number} of {} is not a valid location", path.display()))
                        .next("write COMMIT:FILE:LINE or FILE:LINE, as scan shows it")
                })?;
                self.0.insert((folder.join(name), line, commit.to_owned()));
            }
        }
        Ok(())
    }

    /// Returns whether the list accepts a finding at this location. `commit` is `None` for the working copy.
    pub(super) fn covers(&self, path: &Path, line: usize, commit: Option<&str>) -> bool {
        let entries = self
            .0
            .range((path.to_owned(), line, String::new())..(path.to_owned(), line + 1, String::new()));
        entries.map(|(.., listed)| listed).any(|listed| match commit {
            None => listed.is_empty(),
            Some(commit) => !listed.is_empty() && (listed.starts_with(commit) || commit.starts_with(listed)),
        })
    }
}

/// Parses `COMMIT:FILE:LINE` or `FILE:LINE` into commit, file and line. The commit is empty in the second form.
fn parse(location: &str) -> Option<(&str, &str, usize)> {
    let (rest, line) = location.rsplit_once(':')?;
    let is_hash = |text: &str| text.len() >= HASH_DIGITS_MIN && text.bytes().all(|byte| byte.is_ascii_hexdigit());
    let (commit, name) = rest
        .split_once(':')
        .filter(|(commit, _)| is_hash(commit))
        .unwrap_or(("", rest));
    Some((commit, name, line.parse().ok()?))
}
