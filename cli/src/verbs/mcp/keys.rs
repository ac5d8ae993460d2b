//! Which variables of an MCP server hold a key, and how the server gets it instead.

use std::ops::Range;

use symbolon_proxy::apis::{Apis, KeyPlacement};
use symbolon_proxy::mask::is_everyday;

/// How a server gets a key that leaves a client's settings.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Given {
    /// It gets a placeholder, and the proxy adds the key to requests to this API.
    Proxy(String),
    /// It gets the value, since no API is known that the key is for.
    Variable,
}

/// The last part of names that hold keys even if the value is a plain word: as a whole, or as an end.
const WHOLE: [&str; 5] = ["KEY", "PAT", "PASS", "PWD", "CREDENTIAL"];
const ENDS: [&str; 9] = [
    "APIKEY",
    "BEARER",
    "TOKEN",
    "SECRET",
    "PASSWORD",
    "PASSWD",
    "PASSPHRASE",
    "CREDENTIALS",
    "WEBHOOK",
];

/// Names that hold passwords, which may look like a number or an option.
const PASSWORDS: [&str; 5] = ["PASS", "PWD", "PASSWORD", "PASSWD", "PASSPHRASE"];
/// What stands behind the name of a password if the variable is about it, and does not hold it.
const ABOUT: [&str; 12] = [
    "FILE", "PATH", "URL", "NAME", "LENGTH", "POLICY", "COMMAND", "CMD", "FIELD", "COLUMN", "STORE", "HASH",
];
/// Shells set these themselves, or need them.
const OF_SHELLS: [&str; 8] = ["PWD", "OLDPWD", "PATH", "HOME", "USER", "SHELL", "UID", "IFS"];

/// So many letters and digits without a pause are a key; the ids of teams and channels are shorter.
const KEY_LETTERS: usize = 20;

/// How a server should get this variable, or `None` if it is a mere setting.
pub(super) fn given(name: &str, value: &str, apis: &Apis) -> Option<Given> {
    let is_path = value.starts_with(['/', '~', '.']);
    let mut parts = value.split(|letter: char| !letter.is_ascii_alphanumeric());
    let is_long = parts.any(|part| part.len() >= KEY_LETTERS && !is_everyday(part.as_bytes()));
    let mut within = pairs(value).filter_map(|(name, place)| Some((name, value.get(place)?)));
    let is_key = is_named(name, value)
        || is_key(value, apis)
        || (is_long && !is_path)
        || within.any(|(name, value)| is_named(name, value));
    is_key.then(|| api_of(name, apis).map_or(Given::Variable, Given::Proxy))
}

/// Whether it only says where a key belongs, as manuals do.
fn is_sample(value: &str) -> bool {
    let value = value.to_ascii_lowercase();
    value.starts_with('<') && value.ends_with('>')
        || ["your-", "your_", "your "].iter().any(|word| value.starts_with(word))
}

/// Whether the client fills in a variable of its own, so that the file has no key: `${NAME}`, `$NAME`, `{env:NAME}`, `%NAME%`.
pub(super) fn is_reference(value: &str) -> bool {
    let is_name = |name: &str| {
        let letter = |byte: u8| byte.is_ascii_uppercase() || byte.is_ascii_digit() || byte == b'_';
        name.len() > 1 && name.bytes().all(letter) && !name.starts_with(|first: char| first.is_ascii_digit())
    };
    // Perhaps behind `Bearer `.
    let last = value.rsplit(' ').next().unwrap_or_default();
    let between = |before, after| last.strip_prefix(before).and_then(|rest| rest.strip_suffix(after));
    let whole = [("$", ""), ("%", "%"), ("$env:", "")];
    ["${", "{env:", "{file:"].iter().any(|mark| value.contains(mark))
        || whole
            .iter()
            .any(|(before, after)| between(before, after).is_some_and(is_name))
}

/// Whether the name is that of a password, also of one for a place, such as `DB_PASSWORD_PROD`.
fn is_password(name: &str) -> bool {
    let mut parts = name.split(['_', '-']).rev();
    parts.next().is_some_and(|last| {
        PASSWORDS.contains(&last) || !ABOUT.contains(&last) && parts.any(|part| PASSWORDS.contains(&part))
    })
}

/// Whether the name says that this value is a key.
fn is_named(name: &str, value: &str) -> bool {
    let name = name.to_ascii_uppercase();
    if is_password(&name) {
        let is_path = ["/", "./", "../", "~/"].iter().any(|begin| value.starts_with(begin));
        return !["", "true", "false"].contains(&value) && !is_path && !is_reference(value) && !is_sample(value);
    }
    let last = name
        .trim_matches(['_', '-'])
        .rsplit(['_', '-'])
        .next()
        .unwrap_or_default();
    let named = WHOLE.contains(&last) || ENDS.iter().any(|end| last.ends_with(end));
    // Such as NUM_TOKEN=4096, USE_API_KEY=true and SSH_KEY=~/.ssh/id. The client fills in `${…}`, so the file has no key.
    let is_setting = ["", "true", "false"].contains(&value)
        || value.parse::<u32>().is_ok()
        || is_reference(value)
        || is_sample(value);
    named && !is_setting && !value.starts_with(['/', '~', '.', '-'])
}

/// The API whose clients look for a key in this variable, if the variable is all that they need.
fn api_of(variable: &str, apis: &Apis) -> Option<String> {
    // Google has one name for the keys of many APIs.
    if variable == "GOOGLE_API_KEY" {
        return None;
    }
    apis.names().find_map(|name| {
        let service = apis.find(&format!("{name}=x").parse().ok()?).ok()?;
        let signs = service.sites.iter().any(|site| site.place == KeyPlacement::Aws);
        (!signs && service.key_variables.iter().any(|known| known == variable)).then(|| name.to_owned())
    })
}

/// A key or a password in a word of a command, such as `--api-key=KEY`.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct InWord {
    /// A name for it.
    pub(super) variable: String,
    /// Where it is in the word.
    pub(super) place: Range<usize>,
}

/// Finds the keys in a word that follows another one.
pub(super) fn in_word(previous: &str, word: &str, apis: &Apis) -> Vec<InWord> {
    let one = |name: &str, place| {
        vec![InWord {
            variable: variable(name),
            place,
        }]
    };
    let option = Some(previous).filter(|option| option.len() > 2 && option.starts_with("--") && is_name(option));
    if let Some(option) = option.filter(|option| !word.starts_with('-') && is_named(option, word)) {
        return one(option, 0..word.len());
    }
    if let Some((name, value)) = word.split_once('=').filter(|(name, _)| is_name(name)) {
        // An assignment with more behind it is a line for a shell.
        let is_whole = name.starts_with('-') || !value.contains(' ');
        if is_whole && (is_named(name, value) || is_key(value, apis)) {
            return one(name, name.len() + 1..word.len());
        }
    }
    // A field of a request's header.
    if let Some((name, value)) = word
        .split_once(": ")
        .filter(|(name, value)| is_name(name) && is_named(name, value))
    {
        return one(name, name.len() + 2..name.len() + 2 + value.len());
    }
    // `1000:1000` is a user with a group.
    let has_password = |(_, password): (&str, &str)| password.bytes().any(|byte| !byte.is_ascii_digit());
    let is_login =
        ["--user", "-u"].contains(&previous) && !word.contains("://") && word.split_once(':').is_some_and(has_password);
    if is_login {
        return one("user-login", 0..word.len());
    }
    let names_an_id = option.is_some_and(|option| option.to_ascii_lowercase().ends_with("id"));
    if !names_an_id && is_bare(word) {
        return one(option.unwrap_or("key"), 0..word.len());
    }
    if is_key(word, apis) {
        let other = if word.contains("://") { "url" } else { "key" };
        return one(option.unwrap_or(other), 0..word.len());
    }
    let mut found: Vec<InWord> = Vec::new();
    for (name, place) in pairs(word) {
        let value = word.get(place.clone()).unwrap_or_default();
        let is_behind = found.last().is_none_or(|last| last.place.end <= place.start);
        if is_behind && (is_named(name, value) || is_key(value, apis)) {
            found.push(InWord {
                variable: variable(name),
                place,
            });
        }
    }
    found
}

/// Whether a word is nothing but a long random text, and no name of a package or an image.
fn is_bare(word: &str) -> bool {
    let has = |is: fn(&u8) -> bool| word.bytes().any(|byte| is(&byte));
    word.len() >= KEY_LETTERS
        && word.bytes().all(|byte| byte.is_ascii_alphanumeric())
        && has(u8::is_ascii_digit)
        && has(u8::is_ascii_alphabetic)
        && !is_everyday(word.as_bytes())
}

/// Lines that may hold a key, by their numbers.
pub(super) fn lines_with_keys(text: &str, apis: &Apis) -> Vec<usize> {
    let holds = |line: &str| {
        let line = line.replace(" = ", "=").replace(" : ", ": ");
        let mut named = pairs(&line).filter_map(|(name, place)| Some((name, line.get(place)?)));
        let mut words = line.split(|letter: char| letter.is_whitespace() || "\"',=[]{}".contains(letter));
        named.any(|(name, value)| is_named(name, value)) || words.any(|word| is_key(word, apis))
    };
    let lines = text.lines().enumerate().filter(|(_, line)| holds(line));
    lines.map(|(number, _)| number + 1).collect()
}

/// Names with their values in an address, a line for a shell, or JSON.
fn pairs(word: &str) -> impl Iterator<Item = (&str, Range<usize>)> {
    word.char_indices().filter_map(move |(at, mark)| {
        let (before, after) = (word.get(..at)?, word.get(at + 1..)?);
        let (before, after, ends): (_, _, &[char]) = match mark {
            '=' => match after.chars().next()? {
                quote @ ('"' | '\'') => (before, after.get(1..)?, if quote == '"' { &['"'] } else { &['\''] }),
                _ => (before, after, &['&', '#', ' ', '"', '\'', ';']),
            },
            ':' => (before.strip_suffix('"')?, after.trim_start().strip_prefix('"')?, &['"']),
            _ => return None,
        };
        let start = before.rfind(|letter: char| !letter.is_ascii_alphanumeric() && !"-_".contains(letter));
        let name = before.get(start.map_or(0, |at| at + 1)..)?;
        let begin = word.len() - after.len();
        let end = begin + after.find(ends).unwrap_or(after.len());
        (!name.is_empty()).then_some((name, begin..end))
    })
}

fn is_name(text: &str) -> bool {
    let mut bytes = text.bytes();
    bytes.all(|byte| byte.is_ascii_alphanumeric() || b"-_".contains(&byte))
}

/// The name of a variable for what an option, a parameter or a field is called: `API_KEY` for `--api-key` and `apiKey`.
fn variable(name: &str) -> String {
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
    match OF_SHELLS.contains(&variable.as_str()) || variable.starts_with(|first: char| first.is_ascii_digit()) {
        true => format!("KEY_{variable}"),
        false => variable,
    }
}

/// Whether a text looks like the key of a known API, is an address with a password, or a header field with a login.
fn is_key(text: &str, apis: &Apis) -> bool {
    if is_reference(text) || is_sample(text) {
        return false;
    }
    let is_field = text.split_whitespace().count() <= 3;
    let has_login = is_field && ["Bearer ", "Basic "].iter().any(|kind| text.contains(kind));
    let has_password = text.split_once("://").is_some_and(|(_, rest)| {
        let login = rest.split('/').next().and_then(|host| host.rsplit_once('@'));
        login.is_some_and(|(login, _)| login.contains(':'))
    });
    // As Go writes it: `root:PASSWORD@tcp(db)/shop`.
    let has_password = has_password || text.split_once("@tcp(").is_some_and(|(login, _)| login.contains(':'));
    let services = apis
        .names()
        .filter_map(|name| apis.find(&format!("{name}=x").parse().ok()?).ok());
    let mut forms = services.flat_map(|service| service.key_forms);
    has_password
        || has_login
        || forms.any(|(before, _)| !before.is_empty() && text.starts_with(&before) && !is_everyday(text.as_bytes()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn keys_are_told_from_settings_by_name_and_value() {
        let github = Given::Proxy("github".to_owned());
        for (name, value, expected) in [
            (
                "GITHUB_PERSONAL_ACCESS_TOKEN",
                "ghp_0123456789abcdefghij0123456789abcdef",
                Some(github),
            ),
            ("OPENAI_API_KEY", "sk-1", Some(Given::Proxy("openai".to_owned()))),
            ("AWS_SECRET_ACCESS_KEY", "wJalrXUtnFEMI/K7MDENG", Some(Given::Variable)),
            ("POSTGRES_PASSWORD", "postgres", Some(Given::Variable)),
            ("DATABASE_URL", "postgres://app:s3cretX9@db/shop", Some(Given::Variable)),
            (
                "SLACK_WEBHOOK",
                "https://hooks.slack.com/services/T0A1B2C3D/B9Z8Y7X6W/a1B2c3D4e5F6g7H8",
                Some(Given::Variable),
            ),
            ("GITHUB_TOKEN", "${GITHUB_TOKEN}", None),
            ("API_KEY", "${input:key}", None),
            ("GITHUB_MCP_PAT", "$GITHUB_MCP_PAT", None),
            ("AUTHORIZATION", "Bearer $GITHUB_MCP_PAT", None),
            ("API_KEY", "{env:API_KEY}", None),
            ("API_KEY", "YOUR_API_KEY_HERE", None),
            ("API_KEY", "<your key>", None),
            ("DB_PASSWORD", "$ecret", Some(Given::Variable)),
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
            ("DATABASE_URL", "postgres://app:pw@db/x", Some(Given::Variable)),
            ("PGPASSWORD", "abc", Some(Given::Variable)),
            ("SSH_PASSPHRASE", "correct horse battery", Some(Given::Variable)),
            ("FIGMA", "figd_Ab3dE6gH9jKl2mN5pQ8sT1uV4", Some(Given::Variable)),
            ("FOLDER", "/home/ada/Notes_2026x9Q", None),
            ("DB_PASSWORD_PROD", "hunter2", Some(Given::Variable)),
            ("DB_PASSWORD_FILE", "/run/secrets/db", None),
            ("PASSWORD_MIN_LENGTH", "8", None),
            ("MYSQL_PASS", "123456", Some(Given::Variable)),
            (
                "CONNECTION",
                "Server=db;User Id=sa;Password=hunter2;",
                Some(Given::Variable),
            ),
            ("DSN", "host=db user=app password=hunter2", Some(Given::Variable)),
            ("DSN", "root:hunter2@tcp(db:3306)/shop", Some(Given::Variable)),
            ("HEADERS", r#"{"X-API-Key": "hunter2"}"#, Some(Given::Variable)),
            (
                "GOOGLE_API_KEY",
                "AIzaSyA1234567890abcdefghijklmnopqrstuv",
                Some(Given::Variable),
            ),
        ] {
            assert_eq!(given(name, value, Apis::known()), expected, "{name}={value}");
        }
    }

    #[test]
    fn keys_among_words_are_found_with_a_name() {
        let token = "ghp_0123456789abcdefghij0123456789abcdef";
        let one = |previous: &str, word: &str| {
            let found = in_word(previous, word, Apis::known());
            let found = found
                .iter()
                .map(|one| format!("{}={}", one.variable, &word[one.place.clone()]));
            found.collect::<Vec<_>>().join(" ")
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
            assert_eq!(one(previous, word), expected, "{word}");
        }
        assert_eq!(one("--x", token), format!("X={token}"));
        assert_eq!(one("-u", "1000:1000"), "");
        assert_eq!(one("-u", "https://mcp.example/x"), "");
        for word in [
            "-y",
            "@modelcontextprotocol/server-github@2025.4.8",
            "https://mcp.example/a@b:c?page=2",
            "skip-tests",
            "--token=${TOKEN}",
            r#"{"model": "gpt-4o", "retries": 3}"#,
        ] {
            for previous in ["--x", "-y", "npx"] {
                assert_eq!(one(previous, word), "", "{word}");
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
