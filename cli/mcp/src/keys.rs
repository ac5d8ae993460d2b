//! Detects keys in the variables and arguments of an MCP server, and decides how the server gets them after an import.

use std::ops::Range;

use symbolon_proxy::apis::{Apis, KeyPlacement};
use symbolon_proxy::forms::is_ordinary_text;
use symbolon_proxy::forms::variables::{KEY_CHARS_MIN, holds_key, is_key_by_name, looks_like_key, name_value_pairs};

/// How an MCP server gets an API key after the key has moved from the MCP client's settings into the cluster.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum KeyDelivery {
    /// The MCP server gets a placeholder, and the credential proxy adds the real API key to requests to the named API.
    Proxy(String),
    /// The MCP server gets the real API key in an environment variable, because the key belongs to no API that the
    /// proxy knows.
    Variable,
}

/// Variables that shells set themselves or depend on.
const SHELL_VARIABLES: [&str; 8] = ["PWD", "OLDPWD", "PATH", "HOME", "USER", "SHELL", "UID", "IFS"];

/// Returns how an MCP server should get the value of the variable `name` after an import. Returns `None` if the value
/// is an ordinary setting, and not an API key or password.
pub(super) fn delivery(name: &str, value: &str, apis: &Apis) -> Option<KeyDelivery> {
    holds_key(name, value, apis).then(|| api_for_variable(name, apis).map_or(KeyDelivery::Variable, KeyDelivery::Proxy))
}

/// Returns the name of the known API whose clients read their API key from this environment variable. APIs with AWS
/// signatures are excluded, because their clients need more than one variable.
fn api_for_variable(variable: &str, apis: &Apis) -> Option<String> {
    // Google has one name for the keys of many APIs.
    if variable == "GOOGLE_API_KEY" {
        return None;
    }
    apis.names().find_map(|name| {
        let service = apis.find(&format!("{name}=x").parse().ok()?).ok()?;
        let uses_aws_signature = service.sites.iter().any(|site| site.placement == KeyPlacement::Aws);
        (!uses_aws_signature
            && service
                .key_variables
                .iter()
                .any(|key_variable| key_variable == variable))
        .then(|| name.to_owned())
    })
}

/// A key or a password inside a command-line argument, such as `--api-key=KEY`.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct KeyInArgument {
    /// The name of the environment variable that will carry the key.
    pub(super) variable: String,
    /// The byte range of the API key within the MCP server's command-line argument.
    pub(super) range: Range<usize>,
}

/// Finds the API keys and passwords in the command-line argument `word`. `previous` is the argument before it.
pub(super) fn find_in_argument(previous: &str, word: &str, apis: &Apis) -> Vec<KeyInArgument> {
    let single_key = |name: &str, range| {
        vec![KeyInArgument {
            variable: variable_name(name),
            range,
        }]
    };
    let option = Some(previous).filter(|option| option.len() > 2 && option.starts_with("--") && is_name(option));
    if let Some(option) = option.filter(|option| !word.starts_with('-') && is_key_by_name(option, word)) {
        return single_key(option, 0..word.len());
    }
    if let Some((name, value)) = word.split_once('=').filter(|(name, _)| is_name(name)) {
        // An assignment that is followed by more words is a shell command line.
        let is_whole = name.starts_with('-') || !value.contains(' ');
        if is_whole && (is_key_by_name(name, value) || looks_like_key(value, apis)) {
            return single_key(name, name.len() + 1..word.len());
        }
    }
    // An HTTP header.
    if let Some((name, value)) = word
        .split_once(": ")
        .filter(|(name, value)| is_name(name) && is_key_by_name(name, value))
    {
        return single_key(name, name.len() + 2..name.len() + 2 + value.len());
    }
    // `1000:1000` is a user with a group.
    let has_password = |(_, password): (&str, &str)| password.bytes().any(|byte| !byte.is_ascii_digit());
    let is_credentials =
        ["--user", "-u"].contains(&previous) && !word.contains("://") && word.split_once(':').is_some_and(has_password);
    if is_credentials {
        return single_key("user-login", 0..word.len());
    }
    let names_an_id = option.is_some_and(|option| option.to_ascii_lowercase().ends_with("id"));
    if !names_an_id && is_bare_key(word) {
        return single_key(option.unwrap_or("key"), 0..word.len());
    }
    if looks_like_key(word, apis) {
        let fallback_name = if word.contains("://") { "url" } else { "key" };
        return single_key(option.unwrap_or(fallback_name), 0..word.len());
    }
    let mut keys: Vec<KeyInArgument> = Vec::new();
    for (name, range) in name_value_pairs(word) {
        let value = word.get(range.clone()).unwrap_or_default();
        let is_after_last = keys.last().is_none_or(|last| last.range.end <= range.start);
        if is_after_last && (is_key_by_name(name, value) || looks_like_key(value, apis)) {
            keys.push(KeyInArgument {
                variable: variable_name(name),
                range,
            });
        }
    }
    keys
}

/// Returns whether a command-line argument looks like an API key on its own. It must be a long random string, and not
/// the name of a package or an image.
fn is_bare_key(word: &str) -> bool {
    let has = |is: fn(&u8) -> bool| word.bytes().any(|byte| is(&byte));
    word.len() >= KEY_CHARS_MIN
        && word.bytes().all(|byte| byte.is_ascii_alphanumeric())
        && has(u8::is_ascii_digit)
        && has(u8::is_ascii_alphabetic)
        && !is_ordinary_text(word.as_bytes())
}

/// Returns the numbers of the lines in `text` that may contain an API key or password.
pub(super) fn lines_with_keys(text: &str, apis: &Apis) -> Vec<usize> {
    let has_key = |line: &str| {
        let line = line.replace(" = ", "=").replace(" : ", ": ");
        let mut named_values = name_value_pairs(&line).filter_map(|(name, range)| Some((name, line.get(range)?)));
        let mut words = line.split(|letter: char| letter.is_whitespace() || "\"',=[]{}".contains(letter));
        named_values.any(|(name, value)| is_key_by_name(name, value)) || words.any(|word| looks_like_key(word, apis))
    };
    let lines = text.lines().enumerate().filter(|(_, line)| has_key(line));
    lines.map(|(number, _)| number + 1).collect()
}

fn is_name(text: &str) -> bool {
    let mut bytes = text.bytes();
    bytes.all(|byte| byte.is_ascii_alphanumeric() || b"-_".contains(&byte))
}

/// Derives a variable name from the name of an option, a parameter or a header: `API_KEY` for `--api-key` and `apiKey`.
fn variable_name(name: &str) -> String {
    let mut variable = String::new();
    for letter in name.trim_matches(['-', '_']).chars() {
        if letter.is_ascii_uppercase()
            && variable.ends_with(|before: char| !before.is_ascii_uppercase() && before != '_')
        {
            variable.push('_');
        }
        variable.push(if letter == '-' { '_' } else { letter });
    }
    let variable = variable.to_ascii_uppercase();
    match SHELL_VARIABLES.contains(&variable.as_str()) || variable.starts_with(|first: char| first.is_ascii_digit()) {
        true => format!("KEY_{variable}"),
        false => variable,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn keys_are_told_from_settings_by_name_and_value() {
        let github = KeyDelivery::Proxy("github".to_owned());
        for (name, value, expected) in [
            (
                "GITHUB_PERSONAL_ACCESS_TOKEN",
                "ghp_0123456789abcdefghij0123456789abcdef",
                Some(github),
            ),
            ("OPENAI_API_KEY", "sk-1", Some(KeyDelivery::Proxy("openai".to_owned()))),
            (
                "AWS_SECRET_ACCESS_KEY",
                "wJalrXUtnFEMI/K7MDENG",
                Some(KeyDelivery::Variable),
            ),
            ("POSTGRES_PASSWORD", "postgres", Some(KeyDelivery::Variable)),
            (
                "DATABASE_URL",
                "postgres://app:s3cretX9@db/shop",
                Some(KeyDelivery::Variable),
            ),
            (
                "SLACK_WEBHOOK",
                "https://hooks.slack.com/services/T0A1B2C3D/B9Z8Y7X6W/a1B2c3D4e5F6g7H8",
                Some(KeyDelivery::Variable),
            ),
            ("GITHUB_TOKEN", "${GITHUB_TOKEN}", None),
            ("API_KEY", "${input:key}", None),
            ("GITHUB_MCP_PAT", "$GITHUB_MCP_PAT", None),
            ("AUTHORIZATION", "Bearer $GITHUB_MCP_PAT", None),
            ("API_KEY", "{env:API_KEY}", None),
            ("API_KEY", "YOUR_API_KEY_HERE", None),
            ("API_KEY", "<your key>", None),
            ("DB_PASSWORD", "$ecret", Some(KeyDelivery::Variable)),
            ("API_KEY", "", None),
            ("LOG_LEVEL", "debug", None),
            ("PORT", "3000", None),
            ("MAX_TOKEN_COUNT", "4096", None),
            ("MODEL", "gpt-4o-mini", None),
            ("SLACK_TEAM_ID", "T01AB2CD3EF", None),
            ("SLACK_CHANNEL_IDS", "C01AB2CD3EF, C04GH5IJ6KL", None),
            ("DEFAULT_PARAMETERS", "{\"max_results\": 5}", None),
            ("TOKENIZER", "cl100k_base", None),
            ("KEY_COLUMN", "user_id2", None),
            ("PRIVATE_KEY_PATH", "~/.ssh/id_ed25519", None),
            ("TENANT", "7c9e6679-7425-40de-944b-e07fc1f90ae7", None),
            ("DATABASE_URL", "postgres://app:pw@db/x", Some(KeyDelivery::Variable)),
            ("PGPASSWORD", "abc", Some(KeyDelivery::Variable)),
            ("SSH_PASSPHRASE", "correct horse battery", Some(KeyDelivery::Variable)),
            ("FIGMA", "figd_Ab3dE6gH9jKl2mN5pQ8sT1uV4", Some(KeyDelivery::Variable)),
            ("FOLDER", "/home/ada/Notes_2026x9Q", None),
            ("DB_PASSWORD_PROD", "hunter2", Some(KeyDelivery::Variable)),
            ("DB_PASSWORD_FILE", "/run/secrets/db", None),
            ("PASSWORD_MIN_LENGTH", "8", None),
            ("MYSQL_PASS", "123456", Some(KeyDelivery::Variable)),
            (
                "CONNECTION",
                "Server=db;User Id=sa;Password=hunter2;",
                Some(KeyDelivery::Variable),
            ),
            ("DSN", "host=db user=app password=hunter2", Some(KeyDelivery::Variable)),
            ("DSN", "root:hunter2@tcp(db:3306)/shop", Some(KeyDelivery::Variable)),
            ("HEADERS", r#"{"X-API-Key": "hunter2"}"#, Some(KeyDelivery::Variable)),
            (
                "GOOGLE_API_KEY",
                "AIzaSyA1234567890abcdefghijklmnopqrstuv",
                Some(KeyDelivery::Variable),
            ),
        ] {
            assert_eq!(delivery(name, value, Apis::known()), expected, "{name}={value}");
        }
    }

    #[test]
    fn keys_among_words_are_found_with_a_name() {
        let token = "ghp_0123456789abcdefghij0123456789abcdef";
        let keys_in = |previous: &str, word: &str| {
            let keys = find_in_argument(previous, word, Apis::known());
            let assignments = keys
                .iter()
                .map(|key| format!("{}={}", key.variable, &word[key.range.clone()]));
            assignments.collect::<Vec<_>>().join(" ")
        };
        for (previous, word, expected) in [
            (
                "server-postgres",
                "postgresql://app:s3cret@db/shop",
                "URL=postgresql://app:s3cret@db/shop",
            ),
            (
                "-x",
                "--api-key=sk-proj-Ab3dE6gH9jKl2mN5pQ8s",
                "API_KEY=sk-proj-Ab3dE6gH9jKl2mN5pQ8s",
            ),
            ("--token", "ATATT3x/Ab+=ABCDEF01", "TOKEN=ATATT3x/Ab+=ABCDEF01"),
            ("--api-key", "9f8e7d6c5b4a3928", "API_KEY=9f8e7d6c5b4a3928"),
            (
                "-e",
                "GITHUB_TOKEN=ghp_0123456789abcdefghij0123456789abcdef",
                "GITHUB_TOKEN=ghp_0123456789abcdefghij0123456789abcdef",
            ),
            ("--", "mysql://root:a=b@db/x?y=1", "URL=mysql://root:a=b@db/x?y=1"),
            ("--password", "p=ss w0rd!", "PASSWORD=p=ss w0rd!"),
            ("--oauth2Bearer", "abc", "OAUTH2_BEARER=abc"),
            ("x", "--access-token=figd_x", "ACCESS_TOKEN=figd_x"),
            (
                "--header",
                "Authorization: Bearer abc",
                "HEADER=Authorization: Bearer abc",
            ),
            (
                "mcp-remote",
                "https://mcp.example/mcp?tavilyApiKey=tvly-1&x=2&token=a#b",
                "TAVILY_API_KEY=tvly-1 TOKEN=a",
            ),
            ("--config", r#"{"exaApiKey": "0f8e", "n": "x"}"#, "EXA_API_KEY=0f8e"),
            ("--header", "X-API-Key: 9f8e", "X_API_KEY=9f8e"),
            ("--user", "admin:hunter2", "USER_LOGIN=admin:hunter2"),
            ("-k", "0f8e7d6c5b4a39281706f5e4", "KEY=0f8e7d6c5b4a39281706f5e4"),
            ("--pwd", "hunter2", "KEY_PWD=hunter2"),
            ("--database-id", "507f1f77bcf86cd799439011", ""),
            ("--2fa-secret", "hunter2", "KEY_2FA_SECRET=hunter2"),
            ("-c", "API_KEY=abc npx -y x --token 'b'", "API_KEY=abc"),
            ("-c", "cd x; API_KEY=\"a b\" npx", "API_KEY=a b"),
        ] {
            assert_eq!(keys_in(previous, word), expected, "{word}");
        }
        assert_eq!(keys_in("--x", token), format!("X={token}"));
        assert_eq!(keys_in("-u", "1000:1000"), "");
        assert_eq!(keys_in("-u", "https://mcp.example/x"), "");
        for word in [
            "-y",
            "@modelcontextprotocol/server-github@2025.4.8",
            "https://mcp.example/a@b:c?page=2",
            "skip-tests",
            "--token=${TOKEN}",
            r#"{"model": "gpt-4o", "retries": 3}"#,
        ] {
            for previous in ["--x", "-y", "npx"] {
                assert_eq!(keys_in(previous, word), "", "{word}");
            }
        }
    }

    #[test]
    fn what_is_left_in_a_file_is_told_by_its_lines() {
        let text = "{\n  \"settings\": {\"github_personal_access_token\": \"hunter2\"},\n  \"theme\": \"dark\",\n  // \"API_KEY\": \"hunter2\"\n  \"LOG_TOKEN\": \"${LOG_TOKEN}\"\n}\n";
        assert_eq!(lines_with_keys(text, Apis::known()), [2, 4]);
        assert_eq!(
            lines_with_keys("model = 'x'\nbearer_token = \"hunter2\"\n", Apis::known()),
            [2]
        );
    }
}
