//! Checks that references point to existing files: relative links in documents, and repository paths in backticks in
//! any file.

use crate::Finding;

/// Checks the links and quoted paths in one file. `files` are all files of the repository, relative to its root.
pub fn check(file: &str, text: &str, files: &[String]) -> Vec<Finding> {
    let exists = |path: &str| {
        let path = path.trim_end_matches('/');
        let inside = |candidate: &String| candidate.strip_prefix(path).is_some_and(|rest| rest.starts_with('/'));
        files.iter().any(|candidate| candidate == path || inside(candidate))
    };
    let top_level = |path: &str| {
        path.split_once('/')
            .is_some_and(|(top, _)| exists(top) && !top.starts_with('.'))
    };
    let lines = text.lines().enumerate();
    let references = lines.flat_map(|(number, line)| {
        let linked = links(line).filter_map(|link| resolve(file, link));
        let linked = linked.filter(|_| file.ends_with(".md"));
        let quoted = line
            .split('`')
            .skip(1)
            .step_by(2)
            .filter(|quoted| is_path(quoted) && top_level(quoted));
        let quoted = quoted.map(str::to_owned).collect::<Vec<_>>();
        linked
            .chain(quoted)
            .map(move |path| (number + 1, path))
            .collect::<Vec<_>>()
    });
    references
        .filter(|(_, path)| !exists(path))
        .map(|(number, path)| {
            Finding::new(
                format!("{file}:{number}"),
                format!("points at {path}, which is not there"),
            )
        })
        .collect()
}

/// Checks that each link to a section of a Markdown page names a heading of that page.
///
/// `read_page` returns the text of a page. Missing pages are left to [`check`].
pub fn check_anchors(file: &str, text: &str, read_page: impl Fn(&str) -> Option<String>) -> Vec<Finding> {
    let mut findings = Vec::new();
    for (number, line) in (1..).zip(text.lines()) {
        for (link, anchor) in local_targets(line).filter_map(|target| target.split_once('#')) {
            let path = match link {
                "" => Some(file.to_owned()),
                _ => resolve(file, link).filter(|path| path.ends_with(".md")),
            };
            let Some(page) = path.and_then(|path| read_page(&path)) else {
                continue;
            };
            if !anchors(&page).any(|existing| existing == anchor) {
                let problem = format!("links to {link}#{anchor}, but there is no such heading");
                findings.push(Finding::new(format!("{file}:{number}"), problem));
            }
        }
    }
    findings
}

/// Returns the anchors of a page's headings, as GitHub derives them.
fn anchors(page: &str) -> impl Iterator<Item = String> {
    let outside_code_blocks = page.split("```").step_by(2).flat_map(str::lines);
    outside_code_blocks.filter(|line| line.starts_with('#')).map(|heading| {
        let title = heading.trim_start_matches('#').trim().to_lowercase().replace(' ', "-");
        title.replace(|c: char| !c.is_alphanumeric() && c != '-' && c != '_', "")
    })
}

/// Returns the targets of the links on one line, except links to other hosts.
fn local_targets(line: &str) -> impl Iterator<Item = &str> {
    let targets = line
        .split("](")
        .skip(1)
        .filter_map(|rest| Some(rest.split_once(')')?.0));
    targets.filter(|target| !target.contains("://"))
}

/// Returns the local files that one line links to.
fn links(line: &str) -> impl Iterator<Item = &str> {
    let paths = local_targets(line).map(|target| target.split_once('#').map_or(target, |(path, _)| path));
    paths.filter(|path| !path.is_empty())
}

/// Returns the link's path from the repository's root, or `None` if it leads outside the repository.
fn resolve(file: &str, link: &str) -> Option<String> {
    let folder = file.rsplit_once('/').map_or("", |(folder, _)| folder);
    let mut path: Vec<&str> = Vec::new();
    for part in folder.split('/').chain(link.split('/')) {
        match part {
            "" | "." => {}
            ".." => drop(path.pop()?),
            part => path.push(part),
        }
    }
    Some(path.join("/"))
}

fn is_path(text: &str) -> bool {
    text.chars().all(|c| c.is_ascii_alphanumeric() || "_-./".contains(c))
}

#[cfg(test)]
mod tests {
    use super::*;

    // The repository does not have these folders, so this file itself passes the check.
    fn count_findings(file: &str, text: &str) -> usize {
        let files = ["README.md", "texts/one.md", "texts/deep/two.md", "tool/src/read/mod.rs"];
        check(file, text, &files.map(str::to_owned)).len()
    }

    #[test]
    fn existing_links_pass() {
        let text =
            "[a](one.md#part) [b](../README.md) [c](deep/) [d](https://example.org/x) [e](#here) `tool/src/read/`";
        assert_eq!(count_findings("texts/index.md", text), 0);
        assert_eq!(
            count_findings(
                "texts/deep/index.md",
                "[a](../one.md), `no/path/of/ours`, `docs` and `a/b c`"
            ),
            0
        );
    }

    #[test]
    fn a_link_to_a_section_needs_a_heading() {
        let page = "# Title\n## 2. Import a `.env` file\n```sh\n# comment\n```\n";
        let findings = |text: &str| check_anchors("texts/index.md", text, |_| Some(page.to_owned())).len();
        assert_eq!(findings("[a](one.md#2-import-a-env-file) [b](#title)"), 0);
        assert_eq!(findings("[a](https://example.org/a.md#any) [b](one.md)"), 0);
        assert_eq!(findings("[a](one.md#renamed) [b](#renamed) [c](one.md#comment)"), 3);
    }

    #[test]
    fn missing_targets_are_found() {
        assert_eq!(
            count_findings("texts/index.md", "[a](two.md) and [b](../texts/none.md)"),
            2
        );
        assert_eq!(count_findings("texts/index.md", "`tool/src/read.rs`"), 1);
        assert_eq!(
            count_findings("tool/src/lib.rs", "//! `texts/none.md`, [`not::a_link`](x)"),
            1
        );
    }
}
