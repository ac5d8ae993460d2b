//! Finds the files of a policy set, and gives each a unique source name.

use std::collections::{BTreeMap, BTreeSet};
use std::ffi::OsStr;
use std::path::{Component, Path, PathBuf};

use symbolon_cli_common::failure::{Error, file, usage};
use symbolon_cli_common::output::printable;
use symbolon_policy::Source;
use symbolon_settings::text;
use symbolon_wire::Code;
use symbolon_wire::limits::{POLICY_BYTES_MAX, POLICY_SOURCES_MAX};

/// The extension of policy files, in upper or lower case.
const EXTENSION: &str = "cedar";

/// The policy sources that were read from a list of files and directories.
#[derive(Debug)]
pub(super) struct CollectedSources {
    /// The policy sources, sorted by name.
    pub(super) sources: Vec<Source>,
    /// The files in the given directories that were skipped because they are not policy files.
    pub(super) skipped: Vec<PathBuf>,
}

/// A policy file on disk. Its name in the cluster's policy set is formed from the last components of its path.
struct PolicyFile {
    path: PathBuf,
    /// The minimum number of trailing path components that form the file's name in the policy set.
    name_components: usize,
}

/// Reads the policy files at `paths`, which may be files or directories, and gives each a name in the policy set. A
/// file that is given directly is named by that path. A file in a given directory is named by its path starting at that
/// directory. If two names are equal, both are extended with more components of their paths.
pub(super) fn collect(paths: &[PathBuf]) -> Result<CollectedSources, Error> {
    let mut policy_files = Vec::new();
    let mut skipped = Vec::new();
    let mut visited = BTreeSet::new();
    for path in paths {
        let absolute_path = absolute(path).map_err(|error| file(path, &error))?;
        match path.is_dir() {
            true => collect_directory(&absolute_path, 2, &mut policy_files, &mut skipped, &mut visited)?,
            false => policy_files.push(PolicyFile {
                path: absolute_path,
                name_components: count_name_components(path),
            }),
        }
    }
    if policy_files.is_empty() {
        let error = usage(format!("no .{EXTENSION} file was found"));
        return Err(error.next("to deny everything, apply an empty file"));
    }
    let mut sources = Vec::with_capacity(policy_files.len());
    let mut bytes = 0;
    for (name, path) in assign_unique_names(policy_files)? {
        let text = text::read(&path)?;
        bytes += text.len();
        if bytes > POLICY_BYTES_MAX || sources.len() >= POLICY_SOURCES_MAX {
            let message = format!("a policy set is limited to {POLICY_SOURCES_MAX} files and {POLICY_BYTES_MAX} bytes");
            return Err(Error::new(Code::TooLarge, message).because(format!("{} exceeds the limit", path.display())));
        }
        sources.push(Source { name, text });
    }
    Ok(CollectedSources { sources, skipped })
}

/// Returns how many trailing components of `path` form a policy file's name in the policy set. If the path is absolute
/// or contains `..`, only the last component is used. Otherwise all are used.
fn count_name_components(path: &Path) -> usize {
    let parts = path.components().filter(|part| *part != Component::CurDir);
    let is_plain_relative = parts.clone().all(|part| matches!(part, Component::Normal(_)));
    if is_plain_relative { parts.count() } else { 1 }
}

/// Returns the absolute path without `..`. After a symbolic link, `..` leads to the parent of the link's target, as in
/// a shell.
fn absolute(path: &Path) -> std::io::Result<PathBuf> {
    let absolute_path = std::path::absolute(path)?;
    if !absolute_path.components().any(|part| part == Component::ParentDir) {
        return Ok(absolute_path);
    }
    match (absolute_path.parent(), absolute_path.file_name()) {
        (Some(folder), Some(name)) => Ok(folder.canonicalize()?.join(name)),
        _ => absolute_path.canonicalize(),
    }
}

/// Adds the policy files below the directory `path` to `policy_files`, following symbolic links. Ignores the hidden and
/// backup files of operating systems, editors and version control. `parts` is the number of trailing path components
/// that form the name of a file in this directory.
fn collect_directory(
    path: &Path,
    parts: usize,
    policy_files: &mut Vec<PolicyFile>,
    skipped: &mut Vec<PathBuf>,
    visited: &mut BTreeSet<PathBuf>,
) -> Result<(), Error> {
    let to_error = |error: std::io::Error| file(path, &error);
    // A link may lead back to a folder above it.
    if !visited.insert(path.canonicalize().map_err(to_error)?) {
        return Ok(());
    }
    let entries = std::fs::read_dir(path).map_err(to_error)?;
    let mut children: Vec<PathBuf> = entries
        .map(|entry| entry.map(|entry| entry.path()))
        .collect::<Result<_, _>>()
        .map_err(to_error)?;
    children.sort_unstable();
    for path in children {
        let name = path.file_name().and_then(OsStr::to_str).unwrap_or_default();
        if name.starts_with(['.', '#']) || name.ends_with('~') {
            continue;
        }
        if path.is_dir() {
            collect_directory(&path, parts + 1, policy_files, skipped, visited)?;
        } else if path
            .extension()
            .is_some_and(|extension| extension.eq_ignore_ascii_case(EXTENSION))
        {
            policy_files.push(PolicyFile {
                path,
                name_components: parts,
            });
        } else {
            skipped.push(path);
        }
    }
    Ok(())
}

/// Gives each file a unique name. Names that differ only in letter case are left as they are, because validation of the
/// set rejects them.
fn assign_unique_names(mut policy_files: Vec<PolicyFile>) -> Result<BTreeMap<String, PathBuf>, Error> {
    // A file that was given twice counts once.
    policy_files
        .sort_by(|first, second| (&first.path, second.name_components).cmp(&(&second.path, first.name_components)));
    policy_files.dedup_by(|first, second| first.path == second.path);
    loop {
        let mut counts: BTreeMap<String, usize> = BTreeMap::new();
        for policy_file in &policy_files {
            *counts.entry(source_name(policy_file)?.to_lowercase()).or_default() += 1;
        }
        let mut any_name_extended = false;
        for policy_file in &mut policy_files {
            let is_ambiguous = counts
                .get(&source_name(policy_file)?.to_lowercase())
                .is_some_and(|count| *count > 1);
            if is_ambiguous && policy_file.name_components < policy_file.path.components().count() {
                policy_file.name_components += 1;
                any_name_extended = true;
            }
        }
        if !any_name_extended {
            break;
        }
    }
    policy_files
        .into_iter()
        .map(|policy_file| Ok((source_name(&policy_file)?, policy_file.path)))
        .collect()
}

/// Returns the name of a policy file in the cluster's policy set, which consists of the last components of its path.
fn source_name(policy_file: &PolicyFile) -> Result<String, Error> {
    let parts: Vec<&OsStr> = policy_file
        .path
        .components()
        .filter_map(|component| match component {
            Component::Normal(part) => Some(part),
            _ => None,
        })
        .collect();
    let name_parts = parts
        .get(parts.len().saturating_sub(policy_file.name_components)..)
        .unwrap_or_default();
    let name_parts: Option<Vec<&str>> = name_parts.iter().map(|part| part.to_str()).collect();
    let not_utf8_error = || {
        usage(format!(
            "{} has a name that is not valid UTF-8",
            printable(&policy_file.path.to_string_lossy())
        ))
    };
    Ok(name_parts.ok_or_else(not_utf8_error)?.join("/"))
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::fs;

    fn temp_dir_with(files: &[&str]) -> tempfile::TempDir {
        let root = tempfile::tempdir().unwrap();
        for name in files {
            let path = root.path().join(name);
            fs::create_dir_all(path.parent().unwrap()).unwrap();
            fs::write(path, format!("// {name}")).unwrap();
        }
        root
    }

    fn source_names(paths: &[PathBuf]) -> Vec<String> {
        let collected = collect(paths).unwrap();
        collected.sources.into_iter().map(|source| source.name).collect()
    }

    #[test]
    fn folders_are_read_recursively_and_name_files() {
        let root = temp_dir_with(&[
            "policies/b.cedar",
            "policies/teams/A.CEDAR",
            "policies/README.md",
            "policies/.git/x.cedar",
            "policies/b.cedar~",
            "policies/._b.cedar",
        ]);
        let policies = root.path().join("policies");
        let collected = collect(std::slice::from_ref(&policies)).unwrap();
        let names: Vec<&str> = collected.sources.iter().map(|source| source.name.as_str()).collect();
        assert_eq!(names, ["policies/b.cedar", "policies/teams/A.CEDAR"]);
        assert_eq!(collected.skipped, [policies.join("README.md")]);
    }

    #[test]
    fn linked_folders_and_mounted_config_maps_are_read_once() {
        let root = temp_dir_with(&["company/guard.cedar", "policies/..2026_12_21/first.cedar"]);
        let policies = root.path().join("policies");
        let link = |to: &str, at: &str| std::os::unix::fs::symlink(to, policies.join(at)).unwrap();
        link("../company", "company");
        link(".", "again");
        link("..2026_12_21", "..data");
        link("..data/first.cedar", "first.cedar");
        assert_eq!(
            source_names(&[policies]),
            ["policies/company/guard.cedar", "policies/first.cedar"]
        );
    }

    #[test]
    fn two_files_of_one_name_are_told_apart_by_more_of_their_paths() {
        let root = temp_dir_with(&["billing/policies/read.cedar", "search/policies/read.cedar"]);
        let at = |name: &str| root.path().join(name);
        let expected = ["billing/policies/read.cedar", "search/policies/read.cedar"];
        assert_eq!(source_names(&[at("billing/policies"), at("search/policies")]), expected);
        assert_eq!(source_names(&expected.map(at)), expected);
        assert_eq!(
            source_names(&[at("billing/../search/policies/read.cedar")]),
            ["read.cedar"]
        );
    }

    #[test]
    fn no_file_is_lost_when_a_longer_name_meets_another() {
        let root = temp_dir_with(&["shop/read.cedar", "srv/shop/read.cedar", "srv/bill/read.cedar"]);
        let at = |name: &str, parts| PolicyFile {
            path: root.path().join(name),
            name_components: parts,
        };
        let policy_files = vec![
            at("shop/read.cedar", 2),
            at("srv/shop/read.cedar", 1),
            at("srv/bill/read.cedar", 1),
        ];
        assert_eq!(assign_unique_names(policy_files).unwrap().len(), 3);
    }

    #[test]
    fn a_step_up_after_a_link_leads_where_the_shell_goes() {
        let root = temp_dir_with(&[
            "policies/wrong.cedar",
            "company/policies/right.cedar",
            "company/teams/x.cedar",
        ]);
        std::os::unix::fs::symlink("company/teams", root.path().join("link")).unwrap();
        assert_eq!(
            source_names(&[root.path().join("link/../policies")]),
            ["policies/right.cedar"]
        );
    }

    #[test]
    fn names_that_differ_in_letter_case_alone_are_both_kept_for_the_check_to_refuse() {
        let root = temp_dir_with(&["policies/Read.cedar", "policies/read.cedar"]);
        assert_eq!(source_names(&[root.path().join("policies")]).len(), 2);
    }

    #[test]
    fn a_folder_without_policies_is_refused() {
        let root = tempfile::tempdir().unwrap();
        assert!(collect(&[root.path().to_path_buf()]).is_err());
    }
}
