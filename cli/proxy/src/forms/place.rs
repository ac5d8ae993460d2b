//! What a file's name says about its content, and so how readily a text there counts as a key.

use std::path::Path;

const TESTS: &str = "test tests testdata testing fixture fixtures spec specs example examples sample samples mock mocks bench benches fuzz";
const TEXTS: &str = "locale locales i18n l10n translations lang";
const TEMPLATES: &str = "example sample template dist defaults tpl";
const SETTINGS: &str =
    "yml yaml json jsonc json5 toml ini cfg conf cnf config properties xml tfvars tfstate service dockerfile";
const SCRIPTS: &str = "sh bash zsh ksh fish ps1 bat cmd";
const CODE: &str = "js mjs cjs ts tsx jsx py rb rs go java c h php md txt html map";

/// Where a text is from.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Place {
    /// Tests and examples, which are full of invented logins: only keys of known forms count.
    Tests,
    /// Any other text: private keys and addresses with passwords count too.
    Code,
    /// YAML, JSON, shell scripts and the like: also values under names such as `password`, unless they are plain words.
    Settings,
    /// `.env` files and the logins of tools: plain words too.
    Logins,
    /// Lines `host:port:database:user:password`.
    Pgpass,
}

fn among(words: &str, word: &str) -> bool {
    words.split(' ').any(|one| one == word)
}

impl Place {
    /// By a path within a project.
    #[must_use]
    pub fn of(path: &Path) -> Self {
        let whole = path.to_string_lossy().to_ascii_lowercase();
        let (folders, name) = whole.rsplit_once('/').unwrap_or(("", &whole));
        let ending = name.rsplit('.').next().unwrap_or_default();
        let has = |text: &str, words| text.split(['/', '.', '_', '-']).any(|word| among(words, word));
        // A project may be called `test-shop`.
        let is_in = |words| {
            folders
                .split('/')
                .any(|folder| among(words, &folder.replace(['_', '-'], "")))
        };
        // People who try an example put real keys into these.
        let is_personal = [".env", ".dev.vars"].contains(&name) || Self::is_dotenv(path) && ending == "local";
        match () {
            () if (is_in(TESTS) || has(folders, "suite testsuite vectors")) && !is_personal => Self::Tests,
            () if Self::is_dotenv(path) && has(name, TEMPLATES) => Self::Settings,
            () if Self::is_dotenv(path) => Self::Logins,
            () if has(name, TESTS) => Self::Tests,
            () if name.contains("pgpass") && !among(CODE, ending) => Self::Pgpass,
            () if is_in(TEXTS) || has(name, "lock") => Self::Code,
            () if among(SETTINGS, ending) || among(SCRIPTS, ending) => Self::Settings,
            () if name == "credentials" || name.strip_prefix('.') == Some(ending) => Self::Logins,
            () => Self::Code,
        }
    }

    /// Whether it is called `.env`, `.env.local`, `app.env` or so, or is Cloudflare's `.dev.vars`.
    #[must_use]
    pub fn is_dotenv(path: &Path) -> bool {
        let name = path
            .file_name()
            .unwrap_or_default()
            .to_string_lossy()
            .to_ascii_lowercase();
        let ending = name.rsplit('.').next().unwrap_or_default();
        let has_env = name.split(['.', '-', '_']).skip(1).any(|part| part == "env") && name.contains(".env");
        (has_env || name.starts_with(".dev.vars")) && !among(CODE, ending) && !among(SETTINGS, ending)
    }
}
