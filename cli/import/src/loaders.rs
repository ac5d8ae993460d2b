//! Finds out how a project loads its `.env` files. `symbolon run` sets every variable of its files, and dotenv loaders
//! do not override a variable that is set, so `run` must get the same files in the same order.

use std::collections::BTreeSet;
use std::path::Path;

use walkdir::WalkDir;

/// The maximum directory depth of the search through a project's source files.
const DEPTH_MAX: usize = 4;
/// The maximum number of directory entries that are visited when a project's source files are searched for code that
/// loads `.env` files.
const FILES_MAX: usize = 5_000;
/// The maximum size of a source file that the search reads.
const FILE_BYTES_MAX: u64 = 256 * 1024;
const SOURCE_EXTENSIONS: [&str; 11] = [
    "py", "js", "mjs", "cjs", "ts", "mts", "sh", "json", "yml", "yaml", "toml",
];
const SKIPPED_FOLDERS: [&str; 6] = ["node_modules", "target", "venv", "site-packages", "dist", "build"];
const MODES: [&str; 3] = ["development", "test", "production"];
/// The name parts that mark a `.env.*` file as one that no program loads: templates, backups, and the files of
/// encryption tools.
const IGNORED_NAME_PARTS: [&str; 12] = [
    "example", "sample", "template", "dist", "schema", "bak", "backup", "old", "orig", "swp", "vault", "keys",
];

/// The `.env` files that a program loads when it is started in one particular way. A later file overrides an earlier
/// one.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct LoadOrder {
    pub(super) files: Vec<String>,
    /// A description, for the user, of the framework or library that loads the `.env` files in this order.
    pub(super) loader: String,
}

/// A project's source files, which are searched to find out how it loads its `.env` files.
pub(super) struct Project {
    /// Each source file's path within the project, and its text.
    sources: Vec<(String, String)>,
    /// The names of the entries in the project's top directory.
    names: Vec<String>,
}

impl Project {
    pub(super) fn read(folder: &Path) -> Self {
        let should_visit = |entry: &walkdir::DirEntry| {
            let name = entry.file_name().to_string_lossy();
            let is_skipped = name.starts_with('.') || SKIPPED_FOLDERS.contains(&name.as_ref());
            entry.depth() == 0 || !entry.file_type().is_dir() || !is_skipped
        };
        let walk = WalkDir::new(folder)
            .max_depth(DEPTH_MAX)
            .sort_by_file_name()
            .into_iter();
        let source = |entry: walkdir::DirEntry| {
            let is_source = SOURCE_EXTENSIONS.contains(&entry.path().extension()?.to_str()?);
            let is_small = entry.file_type().is_file() && entry.metadata().ok()?.len() <= FILE_BYTES_MAX;
            let text = std::fs::read_to_string((is_source && is_small).then(|| entry.path())?).ok()?;
            let name = entry.path().strip_prefix(folder).ok()?.to_string_lossy().into_owned();
            (entry.depth() == 1 || text.contains("env")).then_some((name, text))
        };
        let names = folder.read_dir().into_iter().flatten().flatten();
        Self {
            sources: walk
                .filter_entry(should_visit)
                .flatten()
                .take(FILES_MAX)
                .filter_map(source)
                .collect(),
            names: names
                .map(|entry| entry.file_name().to_string_lossy().into_owned())
                .collect(),
        }
    }

    fn source(&self, name: &str) -> &str {
        let source = self.sources.iter().find(|(path, _)| path == name);
        source.map_or("", |(_, text)| text)
    }

    fn uses(&self, package: &str) -> bool {
        let is_config = |name: &String| name.starts_with(&format!("{package}.config."));
        self.source("package.json").contains(&format!("\"{package}\":")) || self.names.iter().any(is_config)
    }

    /// Returns each sequence of `.env` files that the project may load and that includes `file`. The usual one comes
    /// first.
    pub(super) fn load_orders(&self, file: &str) -> Vec<LoadOrder> {
        let mut candidates = self.framework_orders();
        candidates.extend(
            self.sources
                .iter()
                .flat_map(|(path, text)| orders_in_source(path, text)),
        );
        if candidates.is_empty() {
            candidates = orders_for_modes("most loaders; check yours", &self.modes(), |mode| {
                [".local".to_owned(), format!(".{mode}")]
            });
        }
        let mut orders: Vec<LoadOrder> = Vec::new();
        for mut order in candidates {
            order.files.retain(|name| self.names.contains(name));
            let is_new = orders.iter().all(|existing| existing.files != order.files);
            if is_new && order.files.iter().any(|name| name == file) {
                orders.push(order);
            }
        }
        orders
    }

    /// Returns the sorted names of the project's `.env.*` files that a framework or dotenv library may load.
    fn loadable_files(&self) -> BTreeSet<&str> {
        let is_loaded = |name: &&str| {
            !IGNORED_NAME_PARTS
                .iter()
                .any(|ending| name.split('.').any(|part| part == *ending))
        };
        let names = self.names.iter().map(String::as_str);
        names
            .filter(|name| name.starts_with(".env."))
            .filter(is_loaded)
            .collect()
    }

    /// Returns the project's modes, the environment names that select a file such as `.env.production`. They are
    /// `development`, `test`, `production`, and any other name that has a `.env.*` file, such as `staging`.
    fn modes(&self) -> Vec<&str> {
        let mut modes = MODES.to_vec();
        for name in self.loadable_files() {
            let mode = name.trim_start_matches(".env.").trim_end_matches(".local");
            if mode != "local" && !modes.contains(&mode) {
                modes.push(mode);
            }
        }
        modes
    }

    /// Returns the project's `.env.*` files that appear in none of the known load `orders`. A program may still load
    /// them together with the file whose secrets are being imported.
    pub(super) fn files_without_order(&self, orders: &[LoadOrder]) -> BTreeSet<&str> {
        let mut names = self.loadable_files();
        let has = |order: &LoadOrder, name: &str| order.files.iter().any(|file| file == name);
        let has_base = orders.iter().any(|order| has(order, ".env"));
        names.retain(|name| has_base && !orders.iter().any(|order| has(order, name)));
        names
    }

    fn framework_orders(&self) -> Vec<LoadOrder> {
        if self.uses("next") {
            // Next.js leaves `.env.local` out of tests.
            let local = |mode: &str| if mode == "test" { ".test" } else { ".local" }.to_owned();
            return orders_for_modes("Next.js", &MODES, |mode| [format!(".{mode}"), local(mode)]);
        }
        match self.uses("vite") || self.uses("vitest") {
            true => orders_for_modes("Vite", &self.modes(), |mode| [".local".to_owned(), format!(".{mode}")]),
            false => Vec::new(),
        }
    }

    /// Returns a warning for each tool that would pass the secret references in `file` to the program unresolved.
    /// `keys` are the names of the variables that hold references.
    pub(super) fn warnings(&self, file: &str, keys: &[&str]) -> Vec<String> {
        let names = keys.join(", ");
        let warning = |(path, text): &(String, String)| {
            let name = path.rsplit('/').next()?;
            let has = |words: &[&str]| words.iter().any(|word| text.contains(word));
            let remedy = match name {
                "langgraph.json" if has(&["\"env\""]) && has(&[file]) => "remove its \"env\"".to_owned(),
                "turbo.json" => format!("add {names} to its globalPassThroughEnv"),
                _ if name.contains("compose") && has(&["env_file"]) && has(&[file]) => {
                    format!("add 'environment: [{names}]' beside its env_file")
                }
                _ if has(&["dotenv"]) && has_override_option(text) => {
                    "remove override where it loads the file".to_owned()
                }
                _ if has(&["dotenv_values("]) => "use load_dotenv and os.environ in place of dotenv_values".to_owned(),
                _ if name.ends_with(".sh") && has(&[&format!("source {file}"), &format!(". ./{file}")]) => {
                    format!("remove the line that loads {file}")
                }
                _ => return None,
            };
            Some(format!(
                "{path} would give the program references in place of keys: {remedy}, and start it with symbolon run"
            ))
        };
        self.sources.iter().filter_map(warning).collect()
    }
}

/// Returns the order in which the framework `loader` loads `.env` files in each mode, such as `production`. First comes
/// `.env`, then two files, and last `.env.MODE.local`. `middle_suffixes` returns the suffixes of the two files in the
/// middle.
fn orders_for_modes(loader: &str, modes: &[&str], middle_suffixes: impl Fn(&str) -> [String; 2]) -> Vec<LoadOrder> {
    let order = |mode: &str| {
        let endings = [String::new()]
            .into_iter()
            .chain(middle_suffixes(mode))
            .chain([format!(".{mode}.local")]);
        let mut files: Vec<String> = endings.map(|ending| format!(".env{ending}")).collect();
        files.dedup();
        LoadOrder {
            files,
            loader: format!("{mode}, with {loader}"),
        }
    };
    modes.iter().copied().map(order).collect()
}

fn has_override_option(text: &str) -> bool {
    let compact = text.replace(' ', "");
    compact.contains("override=True") || compact.contains("override:true")
}

/// Returns the names of `.env` files in a line.
fn env_files(line: &str) -> Vec<String> {
    let words = line.split(|letter: char| !letter.is_ascii_alphanumeric() && !"._-".contains(letter));
    let names = words.filter(|word| *word == ".env" || word.starts_with(".env."));
    names.map(str::to_owned).collect()
}

/// Returns the orders in which a source file loads `.env` files, with Node's `--env-file` option or with calls to a
/// dotenv library.
fn orders_in_source(path: &str, text: &str) -> Vec<LoadOrder> {
    let order = |files| LoadOrder {
        files,
        loader: format!("as in {path}"),
    };
    let lines = text.lines().filter(|line| !line.trim_start().starts_with(['#', '/']));
    let commands = lines
        .clone()
        .filter(|line| line.contains("--env-file") && !line.contains("symbolon "));
    let mut orders: Vec<LoadOrder> = commands.map(env_files).map(order).collect();
    let is_code = ![".json", ".yml", ".yaml", ".toml", ".sh"]
        .iter()
        .any(|ending| path.ends_with(ending));
    if !is_code || !text.contains("dotenv") {
        return orders;
    }
    let mut files: Vec<String> = Vec::new();
    for line in lines {
        let mut files_in_line = env_files(line);
        let calls = ["load_dotenv(", "dotenv/config", "dotenv.config(", ").config("];
        if files_in_line.is_empty() && calls.iter().any(|call| line.contains(call)) {
            files_in_line.push(".env".to_owned());
        }
        for name in files_in_line {
            // These libraries keep what an earlier call has set, unless `override` is passed.
            if has_override_option(line) || line.contains("dotenv_values") {
                files.retain(|existing| *existing != name);
                files.push(name);
            } else if !files.contains(&name) {
                files.insert(0, name);
            }
        }
    }
    orders.extend((!files.is_empty()).then(|| order(files)));
    orders
}

#[cfg(test)]
mod tests {
    use super::*;

    fn project(name: &str, text: &str) -> Project {
        let folder = tempfile::tempdir().unwrap();
        for (name, text) in [(".env", ""), (".env.local", ""), (".env.test", ""), (name, text)] {
            std::fs::write(folder.path().join(name), text).unwrap();
        }
        Project::read(folder.path())
    }

    #[track_caller]
    fn assert_load_orders(name: &str, text: &str, expected: &[&str]) {
        let orders = project(name, text).load_orders(".env");
        assert_eq!(
            Vec::from_iter(orders.iter().map(|order| order.files.join(" "))),
            expected
        );
    }

    #[test]
    fn each_loader_has_its_own_order() {
        let local = ".env .env.local";
        let all_files = ".env .env.local .env.test";
        assert_load_orders(
            "package.json",
            r#"{"dependencies": {"next": "15"}}"#,
            &[local, ".env .env.test"],
        );
        assert_load_orders("vite.config.ts", "", &[local, all_files]);
        assert_load_orders("README", "", &[local, all_files]);
        let script = r#"{"scripts": {"start": "node --env-file=.env.local --env-file=.env app.js"}}"#;
        assert_load_orders("package.json", script, &[".env.local .env"]);
        assert_load_orders("app.py", "from dotenv import load_dotenv\nload_dotenv()", &[".env"]);
        assert_load_orders(
            "app.py",
            "import dotenv\nload_dotenv('.env.local')\nload_dotenv()",
            &[local],
        );
        assert_load_orders(
            "app.js",
            "require('dotenv').config({path: ['.env.local', '.env']})",
            &[local],
        );
    }

    #[test]
    fn a_file_of_another_mode_gets_an_order_or_is_named() {
        let local = ".env .env.local";
        let all_files = ".env .env.local .env.test";
        assert_load_orders(".env.staging", "", &[local, all_files, ".env .env.local .env.staging"]);
        assert_load_orders(".env.staging.example", "", &[local, all_files]);
        let project = project("app.py", "from dotenv import load_dotenv\nload_dotenv()");
        let unused = project.files_without_order(&project.load_orders(".env"));
        assert_eq!(unused, BTreeSet::from([".env.local", ".env.test"]));
    }

    #[test]
    fn tools_that_would_pass_on_references_are_named_with_their_remedy() {
        for (name, text, remedy) in [
            ("langgraph.json", r#"{"env": ".env"}"#, "remove its \"env\""),
            ("compose.yaml", "env_file: .env", "environment: [A, B]"),
            ("turbo.json", "{}", "add A, B to its globalPassThroughEnv"),
            ("bot.py", "load_dotenv(override = True)", "remove override"),
        ] {
            let warnings = project(name, text).warnings(".env", &["A", "B"]);
            assert!(warnings.len() == 1 && warnings[0].contains(remedy), "{warnings:?}");
        }
        assert!(project("bot.py", "load_dotenv()").warnings(".env", &["A"]).is_empty());
    }
}
