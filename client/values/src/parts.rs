//! Extracts one part of a secret. Programs read user and password separately, but rotated credentials
//! are stored as one secret.

use std::collections::BTreeMap;

use serde_json::Value;
use serde_json::value::RawValue;
use symbolon_client::Error;
use symbolon_credentials::address::Kind;
use symbolon_credentials::login::{Login, url_from};
use symbolon_crypto::secret::SecretBytes;
use symbolon_settings::errors::local;
use symbolon_wire::path::Path;
use url::Url;
use zeroize::Zeroizing;

use crate::connection_string::{self, Pair};
use crate::dotenv;
use crate::prefixes::{may_share_account, may_share_service};

const KINDS: [Kind; 3] = [Kind::Postgres, Kind::Mysql, Kind::Redis];

/// For each part of a database address (host, port and database), the suffixes of the field names under which a
/// secret's value may hold it.
const NAME_SUFFIXES: [(&str, &[&str]); 3] = [
    ("host", &["host", "hostname", "server"]),
    ("port", &["port"]),
    ("database", &["database", "dbname", "db"]),
];

/// Returns the part called `name` of a secret's value. A part is a JSON member, a `.env` variable, or a component of
/// the credentials or URL in the value.
pub fn extract_part(path: &Path, value: &[u8], name: &str) -> Result<SecretBytes, Error> {
    let text = std::str::from_utf8(value)
        .unwrap_or_default()
        .trim_start_matches('\u{feff}');
    let pairs = parse_pairs(text);
    // The last definition of a name counts, as in a `.env` file.
    let exact = pairs.iter().rev().find(|(key, _)| key == name);
    let part = exact
        .map(|(_, value)| value.clone())
        .or_else(|| nested_member(text, name))
        .or_else(|| credentials_part(text, name))
        .or_else(|| address_part(text, &pairs, name))
        .filter(|_| !is_null_member(text, name));
    // The names in a value are not listed, because they can be secret too, as in a table of API keys.
    let part = part.ok_or_else(|| {
        local(format!("{path} has no part {}", name.escape_debug()))
            .next("name a JSON member or a variable in its value, or username, password, host, port or database")
    })?;
    Ok(SecretBytes::copy_from(part.as_bytes()))
}

/// Parses names and values from a JSON object, from a connection string, or from lines as in `.env` files.
fn parse_pairs(text: &str) -> Vec<Pair> {
    if let Ok(members) = serde_json::from_str::<BTreeMap<String, &RawValue>>(text) {
        let to_pair = |(name, value)| Some((name, json_to_text(value)?));
        return members.into_iter().filter_map(to_pair).collect();
    }
    let variables = dotenv::parse(text.trim()).unwrap_or_default().into_iter();
    let variables = variables.map(|variable| (variable.name, variable.value));
    let Some(mut pairs) = connection_pairs(text) else {
        return variables.collect();
    };
    let is_quoted = text
        .split_once('=')
        .is_some_and(|(_, value)| value.trim_start().starts_with('{'));
    if connection_string::starts_with_enclosing_variable(&pairs) && variables.len() == 1 && !is_quoted {
        pairs.splice(..1, variables);
    }
    pairs
}

fn connection_pairs(text: &str) -> Option<Vec<Pair>> {
    let is_plain_line = |line: &&str| !line.contains('\n') && !line.starts_with('{');
    Some(text.trim())
        .filter(is_plain_line)
        .and_then(connection_string::parse)
}

/// Returns whether a JSON object says that it has no `name`. A member with a similar name must not stand in for that.
fn is_null_member(text: &str, name: &str) -> bool {
    let members = serde_json::from_str::<BTreeMap<String, &RawValue>>(text).unwrap_or_default();
    members.get(name).is_some_and(|member| member.get() == "null")
}

/// Returns a JSON string's text, or any other value as JSON. That is compact, unless parsing could round its numbers.
fn json_to_text(json: &RawValue) -> Option<Zeroizing<String>> {
    fn has_float(value: &Value) -> bool {
        match value {
            Value::Array(items) => items.iter().any(has_float),
            Value::Object(members) => members.values().any(has_float),
            other => other.is_f64(),
        }
    }
    Some(Zeroizing::new(match serde_json::from_str(json.get()) {
        Ok(Value::Null) => return None,
        Ok(Value::String(text)) => text,
        Ok(value) if !has_float(&value) => value.to_string(),
        _ => json.get().to_owned(),
    }))
}

/// Parses `text` as JSON, and returns the nested member at the dotted path `name`, such as `db.password`.
fn nested_member(text: &str, name: &str) -> Option<Zeroizing<String>> {
    let whole: &RawValue = serde_json::from_str(text).ok()?;
    let member = name.split('.').try_fold(whole, |inner, step| {
        let mut members: BTreeMap<String, &RawValue> = serde_json::from_str(inner.get()).ok()?;
        members.remove(step)
    });
    json_to_text(member?)
}

/// Returns the only login in `text`.
fn find_login(text: &str) -> Option<Login> {
    // Beside the URL of an SQL database, another login is ambiguous. A cache's URL yields to it.
    let has_login_url =
        |kind: &Kind| urls(text).any(|url| kind.matches_scheme(url.scheme()) && has_own_login(&url, text));
    let is_in_url =
        |login: &Login| urls(text).any(|url| percent_decode(url.username()).is_some_and(|user| *user == login.user));
    match [Kind::Postgres, Kind::Mysql].into_iter().find(has_login_url) {
        Some(kind) => Login::find(text, kind).ok().filter(is_in_url),
        None => KINDS.into_iter().find_map(|kind| Login::find(text, kind).ok()),
    }
}

fn credentials_part(text: &str, name: &str) -> Option<Zeroizing<String>> {
    let is_one_account = |login: &Login| may_share_account(&login.user, &login.prefixes[0], &login.prefixes[1]);
    let credentials = find_login(text).filter(is_one_account)?;
    let (keywords, part): (&[&str], &str) = match name {
        "username" | "user" => (&["user", "username", "user id", "uid"], &credentials.user),
        "password" => (&["password", "pwd"], credentials.password.expose()),
        _ => return None,
    };
    // A connection string has its own rules for quotes.
    let follows_quote = |(at, _)| text.get(..at).is_some_and(|before: &str| before.ends_with(['"', '\'']));
    let is_quoted = part.starts_with('{') || text.match_indices(part).any(follows_quote);
    let mut pairs = connection_pairs(text).filter(|_| is_quoted).into_iter().flatten();
    let pair = pairs.rfind(|(key, _)| keywords.contains(&key.to_ascii_lowercase().as_str()));
    Some(pair.map_or_else(|| Zeroizing::new(part.to_owned()), |(_, value)| value))
}

/// Returns the URLs in `text`, except for those in comments.
fn urls(text: &str) -> impl Iterator<Item = Url> {
    let lines = text.lines().filter(|line| !line.trim_start().starts_with('#'));
    lines.flat_map(|line| line.match_indices("://").filter_map(|(colon, _)| url_at(line, colon)))
}

/// Returns whether a URL in `text` has its own user and password, and no variable such as `${PASSWORD}` for either.
fn has_own_login(url: &Url, text: &str) -> bool {
    let is_name = |name: &str| {
        name.starts_with("%7B")
            || !name.contains(char::is_lowercase)
            || text.lines().any(|line| line.split('=').next() == Some(name))
    };
    let is_variable = |part: &str| part.strip_prefix('$').is_some_and(is_name);
    url.password()
        .is_some_and(|password| !is_variable(password) && !is_variable(url.username()))
}

/// Returns the `host`, `port` or `database` that belongs to the credentials in `text`. A URL of some other service must
/// not stand in for it, or a program would send the password there.
fn address_part(text: &str, pairs: &[Pair], name: &str) -> Option<Zeroizing<String>> {
    let login = find_login(text);
    let password = login
        .as_ref()
        .map(|login| Zeroizing::new(login.password.expose().to_owned()));
    let has_password = |url: &Url| password.is_some() && url.password().and_then(percent_decode) == password;
    let is_database = |url: &Url| KINDS.iter().any(|kind| kind.matches_scheme(url.scheme()));
    let service = match urls(text).find(has_password).filter(is_database) {
        Some(url) => url.scheme().split('+').take(1).collect(),
        None => login.map(|login| login.prefixes[1].clone()).unwrap_or_default(),
    };
    let has_host_field = find_by_suffix(pairs, "host", &service).is_some();
    let may_share_login = |url: &Url| password.is_none() || !has_own_login(url, text);
    let database_url = || {
        urls(text)
            .filter(is_database)
            .find(may_share_login)
            .filter(|_| !has_host_field)
    };
    let own_url = urls(text).find(has_password).or_else(database_url);
    own_url
        .and_then(|url| url_part(&url, name))
        .or_else(|| find_by_suffix(pairs, name, &service))
        .or_else(|| url_part(&urls(text).next().filter(|_| password.is_none())?, name))
}

/// Parses the URL whose scheme ends at the offset `colon`.
fn url_at(text: &str, colon: usize) -> Option<Url> {
    let is_in_scheme = |letter: char| letter.is_ascii_alphanumeric() || "+-.".contains(letter);
    let (start, begin) = (
        text.get(..colon)?.trim_end_matches(is_in_scheme).len(),
        colon + "://".len(),
    );
    Url::parse(text.get(start..begin + url_from(text, begin).len())?).ok()
}

fn percent_decode(text: &str) -> Option<Zeroizing<String>> {
    let decoded = percent_encoding::percent_decode_str(text).decode_utf8().ok()?;
    Some(Zeroizing::new(decoded.into_owned()))
}

fn url_part(url: &Url, name: &str) -> Option<Zeroizing<String>> {
    // For libpq, these parameters take precedence.
    let key = if name == "database" { "dbname" } else { name };
    let parameter = url
        .query_pairs()
        .filter(|(other, _)| other == key && Kind::Postgres.matches_scheme(url.scheme()));
    let part = match (name, parameter.last()) {
        ("host" | "port" | "database", Some((_, value))) => value.into_owned(),
        ("host", None) => url.host_str()?.to_owned(),
        ("port", None) => url.port()?.to_string(),
        ("database", None) => percent_decode(url.path().trim_start_matches('/'))?.to_string(),
        _ => return None,
    };
    (!part.is_empty()).then(|| Zeroizing::new(part))
}

/// Finds the `host`, `port` or `database` among name-value pairs by the suffix of a name, such as `PGHOST` for `host`.
/// The match must be unique, and its prefix must fit `service`, which is that of the login.
fn find_by_suffix(pairs: &[Pair], name: &str, service: &str) -> Option<Zeroizing<String>> {
    let (_, suffixes) = NAME_SUFFIXES.iter().find(|(part, _)| *part == name)?;
    let has_suffix = |pair: &&Pair| {
        let pair = pair.0.to_ascii_lowercase();
        suffixes.iter().any(|suffix| pair.ends_with(suffix))
    };
    // `transport` is no port.
    let is_plausible = |pair: &&Pair| {
        name != "port" || pair.1.starts_with(char::is_numeric) || pair.0.to_ascii_lowercase().ends_with("_port")
    };
    let mut candidates = pairs.iter().filter(has_suffix).filter(is_plausible);
    candidates
        .next()
        .filter(|_| candidates.next().is_none())
        .filter(|(key, _)| {
            let key = key.to_ascii_lowercase();
            suffixes
                .iter()
                .filter_map(|suffix| key.strip_suffix(suffix))
                .any(|prefix| may_share_service(prefix, service))
        })
        .map(|(_, value)| value.clone())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_url_has_the_parts_that_a_driver_reads() {
        let path = Path::parse("prod/db").unwrap();
        for (text, name, expected) in [
            ("postgres://app:1234'x@db:5432/shop", "password", "1234'x"),
            ("postgres://app:1234'x@db:5432/shop", "port", "5432"),
            ("Bob's url='postgres://db/x?user=app&password=pw'", "password", "pw"),
            ("URL='postgres://app:x@db/shop'", "database", "shop"),
            ("postgres://app:x@localhost/shop?host=db", "host", "db"),
        ] {
            let part = extract_part(&path, text.as_bytes(), name).unwrap();
            assert_eq!(part.expose(), expected.as_bytes());
        }
    }

    #[test]
    fn a_login_comes_apart_in_whatever_form_it_is_stored() {
        let path = Path::parse("prod/db").unwrap();
        for text in [
            r#"{"username": "app", "password": "p/w", "host": "db", "port": 5432, "dbname": "shop"}"#,
            "DB_USER=app\nDB_PASSWORD='p/w'\nDB_HOST=db\nDB_PORT=5432\nDB_NAME=x\nDB_DATABASE=shop\n",
            "postgres://app:p%2Fw@db:5432/shop",
            "PORT=3000\nDATABASE_URL=postgres://app:p%2Fw@db:5432/shop\n",
            "host=db user=app password=p/w dbname=shop port=5432",
            "Host=db;Username=app;Password=p/w;Database=shop;Port=5432",
        ] {
            for (name, expected) in [
                ("username", "app"),
                ("password", "p/w"),
                ("host", "db"),
                ("port", "5432"),
                ("database", "shop"),
            ] {
                let value = extract_part(&path, text.as_bytes(), name).unwrap();
                assert_eq!(String::from_utf8_lossy(value.expose()), expected, "{text} {name}");
            }
            let error = extract_part(&path, text.as_bytes(), "token").unwrap_err().to_string();
            assert!(!error.contains("p/w") && error.contains("prod/db"), "{error}");
        }
        let inner = extract_part(&path, br#"{"db": {"password": "x"}}"#, "db.password").unwrap();
        assert_eq!(inner.expose(), b"x");
    }

    #[test]
    fn a_part_is_exact_or_missing() {
        let path = Path::parse("prod/db").unwrap();
        let other_service = "DOCS=https://docs.example/\nDB_USER=app\nDB_PASSWORD=pw\n";
        for (text, name, expected) in [
            ("AUTH=\"Basic dXNlcg==\"\n", "AUTH", Some("Basic dXNlcg==")),
            ("AUTH=Basic dXNlcg==", "AUTH", Some("Basic dXNlcg==")),
            (
                r#"AZURE="Protocol=https;Key=abc==""#,
                "AZURE",
                Some("Protocol=https;Key=abc=="),
            ),
            (
                r"host=db user=a password='b\'c d=e' port=1",
                "password",
                Some("b'c d=e"),
            ),
            (
                r#"Server=db;User Id=app;Password="a;b=""c""#,
                "Password",
                Some("a;b=\"c"),
            ),
            (r#"Server=db;User Id=app;Password="ab;cd""#, "password", Some("ab;cd")),
            ("Data Source=my db;Uid=app;Pwd={a;b=c};", "Pwd", Some("a;b=c")),
            ("Data Source=my db; Uid=app", "Data Source", Some("my db")),
            ("host=db user=app password=ab;cd", "host", Some("db")),
            ("host=db user=app password=ab;cd", "password", Some("ab;cd")),
            ("host=db password=ab;cd=e", "host", None),
            ("KEY=old\nKEY=new\n", "KEY", Some("new")),
            ("DSN=host=db user=a\n", "DSN", Some("host=db user=a")),
            (
                "AZURE=Protocol=https;Key=YQ==",
                "AZURE",
                Some("Protocol=https;Key=YQ=="),
            ),
            ("PWD=ab=cd;UID=app", "PWD", Some("ab=cd")),
            ("DSN={a=b};UID=app", "DSN", Some("a=b")),
            ("Host=db;Username=app;Password=pw # prod", "password", Some("pw")),
            ("URL=mysql://a:$ecret@db/x\nSMTP_USER=c\nSMTP_PASS=d", "password", None),
            ("DB_PORT=\nSMTP_PORT=25", "port", None),
            ("postgres://db/x?user=app&password=ab'cd", "password", Some("ab'cd")),
            ("KEYCLOAK_DSN=host=db user=a", "KEYCLOAK_DSN", Some("host=db user=a")),
            (
                "db_user=a\ndb_pass=pw\nurl=mysql://$db_user:$db_pass@db",
                "password",
                Some("pw"),
            ),
            (
                "DB_USER=a\nDB_PASS=pw\nURL=mysql://${DB_USER}:pw@db",
                "password",
                Some("pw"),
            ),
            ("['--url=mysql://db/x?user=a&password=pw','-v']", "password", Some("pw")),
            ("DB_PORT=5432\nREPORT=/tmp/r", "port", Some("5432")),
            ("KEY=YQ==;ID=7", "KEY", Some("YQ==")),
            ("Server=db;Uid=app;Pwd={a;b}", "password", Some("a;b")),
            (r#"Server=db;User Id=app;Password="a""b""#, "password", Some("a\"b")),
            ("\u{feff}{\"key\": 1}", "key", Some("1")),
            (
                r#"{"user": "a", "password": null, "root_password": "x"}"#,
                "password",
                None,
            ),
            (r#"{"transport": "tls"}"#, "port", None),
            ("URL=mysql://a:b@db/x\nSMTP_USER=c\nSMTP_PASS=d", "password", None),
            (
                &format!("{other_service}CACHE=redis://:x@cache"),
                "password",
                Some("pw"),
            ),
            (&format!("{other_service}CACHE=redis://:x@cache"), "host", None),
            (
                r#"{"id": 123456789012345678901234}"#,
                "id",
                Some("123456789012345678901234"),
            ),
            (r#"{"a": {"b": [1.10]}}"#, "a.b", Some("[1.10]")),
            (r#"{"a": [1, 2]}"#, "a", Some("[1,2]")),
            (&format!("{other_service}DB_HOST=db"), "host", Some("db")),
            (other_service, "host", None),
            (&format!("{other_service}SMTP_HOST=mail"), "host", None),
            (&format!("{other_service}REDIS_PORT=6379"), "port", None),
            (&format!("{other_service}AWS_RDS_HOSTNAME=db"), "host", Some("db")),
            ("URL=postgres://a:b@db/x\nSMTP_PORT=25", "port", None),
            ("SHOP_USER=a\nSHOP_PASS=b\nSHOP_DB_HOST=db", "host", Some("db")),
            ("DB_USER=app\nSMTP_PASSWORD=x", "password", None),
            (r#"{"user":"app","admin_password":"x"}"#, "password", None),
            ("MYSQL_USER=app\nMYSQL_ROOT_PASSWORD=x", "password", None),
            ("MYSQL_USER=root\nMYSQL_ROOT_PASSWORD=x", "password", Some("x")),
            ("DB_USER=app\nPGPASSWORD=x", "password", Some("x")),
            (
                "URL=sqlserver://db;encrypt=true",
                "URL",
                Some("sqlserver://db;encrypt=true"),
            ),
            ("DB_DSN=pgsql:host=db;port=1", "DB_DSN", Some("pgsql:host=db;port=1")),
            ("JAVA_OPTS=-Xmx1g -Da=b", "JAVA_OPTS", Some("-Xmx1g -Da=b")),
            ("API_KEY=ab;cd=ef", "API_KEY", Some("ab;cd=ef")),
            ("ADDRESS=db;Uid=a;Pwd=pw", "ADDRESS", Some("db")),
            (&format!("{other_service}SANDBOX_HOST=x"), "host", None),
            ("DB_USER=a\nROOT_PASSWORD=x\nDOCS=https://docs.example/", "host", None),
            ("DB_USER=a DB_PASS=b", "DB_USER", Some("a")),
            ("SERVER=db;Database=x", "SERVER", Some("db")),
            (
                &format!("{other_service}DB_HOST=db\nCACHE=redis://cache:6379/0"),
                "port",
                None,
            ),
            (&format!("{other_service}# postgres://staging/x"), "host", None),
            ("server = db; user = app; password = pw", "password", Some("pw")),
            ("host=db password=pw sslmode=", "password", Some("pw")),
            (
                "sqlserver://h:1433;database=db;user=sa;password=x",
                "database",
                Some("db"),
            ),
            ("pgsql:host=db;dbname=shop;user=a", "dbname", Some("shop")),
            (
                "DOCS=https://docs.example/\nURL=postgres://a:b@db/x",
                "host",
                Some("db"),
            ),
            ("https://api.example/v1", "host", Some("api.example")),
            ("postgres://a:b@h/my%20db", "database", Some("my db")),
        ] {
            let part = extract_part(&path, text.as_bytes(), name).ok();
            let part = part.map(|part| String::from_utf8_lossy(part.expose()).into_owned());
            assert_eq!(part.as_deref(), expected, "{text} {name}");
        }
    }

    #[test]
    fn a_value_with_an_equals_sign_is_not_listed_as_a_name() {
        let path = Path::parse("prod/key").unwrap();
        for value in [
            "c2VjcmV0=",
            "c2VjcmV0==\n",
            "c2VjcmV0=a b=c",
            "c2VjcmV0=\nb3RoZXI=",
            "{x} c2VjcmV0=a b=c",
            "{;c2VjcmV0=a;b=c",
            r#"{"c2VjcmV0": "customer"}"#,
        ] {
            let error = extract_part(&path, value.as_bytes(), "token").unwrap_err().to_string();
            assert!(!error.contains("c2VjcmV0"), "{error}");
        }
    }
}
