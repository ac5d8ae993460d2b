//! Classifies a file by its path. The class determines how readily a text in the file counts as a key.

use std::path::Path;

const TEST_WORDS: &str = "test tests testdata testing fixture fixtures spec specs example examples sample samples mock mocks bench benches fuzz";
const TRANSLATION_DIRS: &str = "locale locales i18n l10n translations lang";
const TEMPLATE_WORDS: &str = "example sample template dist defaults tpl";
const SETTINGS_EXTENSIONS: &str =
    "yml yaml json jsonc json5 toml ini cfg conf cnf config properties xml tfvars tfstate service dockerfile";
const SCRIPT_EXTENSIONS: &str = "sh bash zsh ksh fish ps1 bat cmd";
const CODE_EXTENSIONS: &str = "js mjs cjs ts tsx jsx py rb rs go java c h php md txt html map";

/// The kind of file that a scanned text comes from. It determines how readily a value is reported as a secret key, such
/// as an API key or a password.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum FileKind {
    /// Tests and examples, which are full of invented credentials. In such files, the scan reports only API keys of
    /// known formats.
    Tests,
    /// Source code and any other text. In such files, the scan reports private keys, URLs with passwords, and API keys
    /// of known formats.
    Code,
    /// YAML, JSON, shell scripts and the like. Values under names such as `password` are also reported as keys, unless
    /// they are plain words.
    Settings,
    /// `.env` files and the credential files of tools. Even plain words are reported as keys under names such as
    /// `password`.
    Credentials,
    /// A PostgreSQL password file, with lines `host:port:database:user:password`.
    Pgpass,
}

fn list_contains(words: &str, word: &str) -> bool {
    words.split(' ').any(|candidate| candidate == word)
}

impl FileKind {
    /// Classifies a file by its path within a project.
    #[must_use]
    pub fn of(path: &Path) -> Self {
        let full_path = path.to_string_lossy().to_ascii_lowercase();
        let (directories, name) = full_path.rsplit_once('/').unwrap_or(("", &full_path));
        let extension = name.rsplit('.').next().unwrap_or_default();
        let has_word = |text: &str, words| text.split(['/', '.', '_', '-']).any(|word| list_contains(words, word));
        // A project may be called `test-shop`.
        let is_in_directory = |words| {
            directories
                .split('/')
                .any(|directory| list_contains(words, &directory.replace(['_', '-'], "")))
        };
        // People who try an example put real keys into these files.
        let is_personal = [".env", ".dev.vars"].contains(&name) || Self::is_dotenv(path) && extension == "local";
        match () {
            () if (is_in_directory(TEST_WORDS) || has_word(directories, "suite testsuite vectors")) && !is_personal => {
                Self::Tests
            }
            () if Self::is_dotenv(path) && has_word(name, TEMPLATE_WORDS) => Self::Settings,
            () if Self::is_dotenv(path) => Self::Credentials,
            () if has_word(name, TEST_WORDS) => Self::Tests,
            () if name.contains("pgpass") && !list_contains(CODE_EXTENSIONS, extension) => Self::Pgpass,
            () if is_in_directory(TRANSLATION_DIRS) || has_word(name, "lock") => Self::Code,
            () if list_contains(SETTINGS_EXTENSIONS, extension) || list_contains(SCRIPT_EXTENSIONS, extension) => {
                Self::Settings
            }
            () if name == "credentials" || name.strip_prefix('.') == Some(extension) => Self::Credentials,
            () => Self::Code,
        }
    }

    /// Returns whether the file has a name such as `.env`, `.env.local` or `app.env`, or is Cloudflare's `.dev.vars`.
    #[must_use]
    pub fn is_dotenv(path: &Path) -> bool {
        let name = path
            .file_name()
            .unwrap_or_default()
            .to_string_lossy()
            .to_ascii_lowercase();
        let extension = name.rsplit('.').next().unwrap_or_default();
        let has_env = name.split(['.', '-', '_']).skip(1).any(|part| part == "env") && name.contains(".env");
        (has_env || name.starts_with(".dev.vars"))
            && !list_contains(CODE_EXTENSIONS, extension)
            && !list_contains(SETTINGS_EXTENSIONS, extension)
    }
}
