//! Extracts one part of a secret. Programs read user and password separately, but rotated credentials
//! are stored as one secret.

use serde_json::Value;
use symbolon_client::Error;
use symbolon_credentials::address::Kind;
use symbolon_credentials::login::Login;
use symbolon_crypto::secret::SecretBytes;
use symbolon_settings::errors::local;
use symbolon_wire::path::Path;
use url::Url;
use zeroize::Zeroizing;

use crate::dotenv;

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
    let text = std::str::from_utf8(value).unwrap_or_default();
    let pairs = parse_pairs(text);
    let exact = pairs.iter().find(|(key, _)| key == name);
    let part = exact
        .map(|(_, value)| value.clone())
        .or_else(|| nested_member(text, name))
        .or_else(|| credentials_part(text, name))
        .or_else(|| url_part(text, name))
        .or_else(|| find_by_suffix(&pairs, name));
    let part = part.ok_or_else(|| {
        // Outside JSON, the text before an equals sign may be a part of the secret, as in padded base64.
        let has_names = serde_json::from_str::<serde_json::Map<String, Value>>(text).is_ok();
        let names: Vec<&str> = pairs
            .iter()
            .filter(|_| has_names)
            .map(|(name, _)| name.as_str())
            .collect();
        let choices = match names.is_empty() {
            true => "a variable in its value, or username, password, host, port or database".to_owned(),
            false => names.join(", "),
        };
        local(format!("{path} has no part {}", name.escape_debug())).next(format!("name one of: {choices}"))
    })?;
    Ok(SecretBytes::copy_from(part.as_bytes()))
}

/// Parses names and values from a JSON object, from lines as in `.env` files, or from a connection string.
fn parse_pairs(text: &str) -> Vec<(String, Zeroizing<String>)> {
    if let Ok(members) = serde_json::from_str::<serde_json::Map<String, Value>>(text) {
        let json_to_text = |(name, value): (String, Value)| Some((name, json_to_text(value)?));
        return members.into_iter().filter_map(json_to_text).collect();
    }
    let text = text.trim();
    let is_name = |name: &str| {
        !name.is_empty()
            && name
                .bytes()
                .all(|byte| byte.is_ascii_alphanumeric() || b"_. ".contains(&byte))
    };
    let separator = match text.contains(';') {
        _ if text.contains('\n') || text.matches('=').count() < 2 => None,
        true => Some(';'),
        false => Some(' '),
    };
    match separator {
        // Such as `host=db user=shop`.
        Some(delimiter) => {
            let fields = text.split(delimiter).filter_map(|pair| pair.trim().split_once('='));
            let fields = fields.filter(|(name, _)| is_name(name));
            fields
                .map(|(name, value)| {
                    (
                        name.to_owned(),
                        Zeroizing::new(value.trim_matches(['\'', '"']).to_owned()),
                    )
                })
                .collect()
        }
        None => dotenv::parse(text)
            .unwrap_or_default()
            .into_iter()
            .map(|variable| (variable.name, variable.value))
            .collect(),
    }
}

fn json_to_text(value: Value) -> Option<Zeroizing<String>> {
    match value {
        Value::Null => None,
        Value::String(text) => Some(Zeroizing::new(text)),
        other => Some(Zeroizing::new(other.to_string())),
    }
}

/// Parses `text` as JSON, and returns the nested member at the dotted path `name`, such as `db.password`.
fn nested_member(text: &str, name: &str) -> Option<Zeroizing<String>> {
    let whole: Value = serde_json::from_str(text).ok()?;
    json_to_text(name.split('.').try_fold(&whole, |inner, step| inner.get(step))?.clone())
}

fn credentials_part(text: &str, name: &str) -> Option<Zeroizing<String>> {
    let credentials = [Kind::Postgres, Kind::Mysql, Kind::Redis]
        .into_iter()
        .find_map(|kind| Login::find(text, kind).ok())?;
    match name {
        "username" | "user" => Some(Zeroizing::new(credentials.user)),
        "password" => Some(Zeroizing::new(credentials.password.expose().to_owned())),
        _ => None,
    }
}

/// Returns the `host`, `port` or `database` of the first URL in `text`, as `name` selects.
fn url_part(text: &str, name: &str) -> Option<Zeroizing<String>> {
    let colon = text.find("://")?;
    let before = text.get(..colon)?;
    let start = before.rfind(|letter: char| !letter.is_ascii_alphanumeric() && !"+-.".contains(letter));
    let rest = text.get(start.map_or(0, |at| at + 1)..)?;
    let url = Url::parse(rest.split([' ', '\t', '\r', '\n', '"', '\'']).next()?).ok()?;
    let part = match name {
        "host" => url.host_str()?.to_owned(),
        "port" => url.port()?.to_string(),
        "database" => url.path().trim_start_matches('/').to_owned(),
        _ => return None,
    };
    (!part.is_empty()).then(|| Zeroizing::new(part))
}

/// Finds the `host`, `port` or `database` among name-value pairs by the suffix of a name, such as `PGHOST` for `host`.
/// The match must be unique.
fn find_by_suffix(pairs: &[(String, Zeroizing<String>)], name: &str) -> Option<Zeroizing<String>> {
    let (_, suffixes) = NAME_SUFFIXES.iter().find(|(part, _)| *part == name)?;
    let has_suffix = |pair: &&(String, Zeroizing<String>)| {
        let pair = pair.0.to_ascii_lowercase();
        suffixes.iter().any(|suffix| pair.ends_with(suffix))
    };
    let mut candidates = pairs.iter().filter(has_suffix);
    candidates
        .next()
        .filter(|_| candidates.next().is_none())
        .map(|(_, value)| value.clone())
}

#[cfg(test)]
mod tests {
    use super::*;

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
    fn a_value_with_an_equals_sign_is_not_listed_as_a_name() {
        let path = Path::parse("prod/key").unwrap();
        for value in [
            "c2VjcmV0=",
            "c2VjcmV0==\n",
            "c2VjcmV0=a b=c",
            "c2VjcmV0=\nb3RoZXI=",
            "{x} c2VjcmV0=a b=c",
            "{;c2VjcmV0=a;b=c",
        ] {
            let error = extract_part(&path, value.as_bytes(), "token").unwrap_err().to_string();
            assert!(!error.contains("c2VjcmV0"), "{error}");
        }
    }
}
