//! A part of a secret for one variable: programs read user and password apart, and a login that rotates is one secret.

use serde_json::Value;
use symbolon_accounts::address::Kind;
use symbolon_accounts::login::Login;
use symbolon_cli_common::dotenv;
use symbolon_cli_common::failure::{Error, local};
use symbolon_crypto::secret::SecretBytes;
use symbolon_wire::path::Path;
use url::Url;
use zeroize::Zeroizing;

/// How names of the parts of an address end.
const ENDS: [(&str, &[&str]); 3] = [
    ("host", &["host", "hostname", "server"]),
    ("port", &["port"]),
    ("database", &["database", "dbname", "db"]),
];

/// The part of a value with this name: a member of JSON, a variable of its lines, or a part of the login or address in it.
pub(super) fn part(path: &Path, value: &[u8], name: &str) -> Result<SecretBytes, Error> {
    let text = std::str::from_utf8(value).unwrap_or_default();
    let pairs = pairs(text);
    let exact = pairs.iter().find(|(known, _)| known == name);
    let found = exact
        .map(|(_, value)| value.clone())
        .or_else(|| inner(text, name))
        .or_else(|| of_login(text, name))
        .or_else(|| of_url(text, name))
        .or_else(|| alike(&pairs, name));
    let found = found.ok_or_else(|| {
        let names: Vec<&str> = pairs.iter().map(|(name, _)| name.as_str()).collect();
        let known = match names.is_empty() {
            true => "username, password, host, port or database of its login".to_owned(),
            false => names.join(", "),
        };
        local(format!(
            "{path} has no part {}",
            symbolon_cli_common::output::printable(name)
        ))
        .next(format!("name one of: {known}"))
    })?;
    Ok(SecretBytes::copy_from(found.as_bytes()))
}

/// Names with their values: members of JSON, lines as in `.env` files, or a connection string.
fn pairs(text: &str) -> Vec<(String, Zeroizing<String>)> {
    if let Ok(members) = serde_json::from_str::<serde_json::Map<String, Value>>(text) {
        let written = |(name, value): (String, Value)| Some((name, written(value)?));
        return members.into_iter().filter_map(written).collect();
    }
    let text = text.trim();
    let is_name = |name: &str| {
        !name.is_empty()
            && name
                .bytes()
                .all(|byte| byte.is_ascii_alphanumeric() || b"_. ".contains(&byte))
    };
    let between = match text.contains(';') {
        _ if text.contains('\n') || text.matches('=').count() < 2 => None,
        true => Some(';'),
        false => Some(' '),
    };
    match between {
        // Such as `host=db user=shop`.
        Some(sign) => {
            let each = text.split(sign).filter_map(|pair| pair.trim().split_once('='));
            let each = each.filter(|(name, _)| is_name(name));
            each.map(|(name, value)| {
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
            .map(|one| (one.name, one.value))
            .collect(),
    }
}

fn written(value: Value) -> Option<Zeroizing<String>> {
    match value {
        Value::Null => None,
        Value::String(text) => Some(Zeroizing::new(text)),
        other => Some(Zeroizing::new(other.to_string())),
    }
}

/// A member within others: `db.password`.
fn inner(text: &str, name: &str) -> Option<Zeroizing<String>> {
    let whole: Value = serde_json::from_str(text).ok()?;
    written(name.split('.').try_fold(&whole, |inner, step| inner.get(step))?.clone())
}

fn of_login(text: &str, name: &str) -> Option<Zeroizing<String>> {
    let login = [Kind::Postgres, Kind::Mysql, Kind::Redis]
        .into_iter()
        .find_map(|kind| Login::find(text, kind).ok())?;
    match name {
        "username" | "user" => Some(Zeroizing::new(login.user)),
        "password" => Some(Zeroizing::new(login.password.expose().to_owned())),
        _ => None,
    }
}

/// A part of the first address in the value.
fn of_url(text: &str, name: &str) -> Option<Zeroizing<String>> {
    let colon = text.find("://")?;
    let before = text.get(..colon)?;
    let start = before.rfind(|letter: char| !letter.is_ascii_alphanumeric() && !"+-.".contains(letter));
    let rest = text.get(start.map_or(0, |at| at + 1)..)?;
    let url = Url::parse(rest.split([' ', '\t', '\r', '\n', '"', '\'']).next()?).ok()?;
    let found = match name {
        "host" => url.host_str()?.to_owned(),
        "port" => url.port()?.to_string(),
        "database" => url.path().trim_start_matches('/').to_owned(),
        _ => return None,
    };
    (!found.is_empty()).then(|| Zeroizing::new(found))
}

/// The only value whose name ends as the part's names do, such as `PGHOST` for `host`.
fn alike(pairs: &[(String, Zeroizing<String>)], name: &str) -> Option<Zeroizing<String>> {
    let (_, ends) = ENDS.iter().find(|(part, _)| *part == name)?;
    let is_it = |known: &&(String, Zeroizing<String>)| {
        let known = known.0.to_ascii_lowercase();
        ends.iter().any(|end| known.ends_with(end))
    };
    let mut found = pairs.iter().filter(is_it);
    found
        .next()
        .filter(|_| found.next().is_none())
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
                let found = part(&path, text.as_bytes(), name).unwrap();
                assert_eq!(String::from_utf8_lossy(found.expose()), expected, "{text} {name}");
            }
            let error = part(&path, text.as_bytes(), "token").unwrap_err().to_string();
            assert!(!error.contains("p/w") && error.contains("prod/db"), "{error}");
        }
        let inner = part(&path, br#"{"db": {"password": "x"}}"#, "db.password").unwrap();
        assert_eq!(inner.expose(), b"x");
    }
}
