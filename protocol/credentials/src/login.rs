//! Finds the credentials in a secret's value, in the formats that programs read: a URL, JSON, or key-value pairs as in
//! `.env` files and connection strings. New credentials replace them, and everything else is preserved byte for byte.

use std::collections::BTreeMap;
use std::ops::Range;

use serde::de::IgnoredAny;
use serde_json::value::RawValue;
use zeroize::Zeroizing;

use crate::InvalidInput;
use crate::address::{Address, Kind};
use crate::password::Password;

/// The suffixes by which a setting in a secret's value is recognized as a user name, as in `PGUSER=…`. They are in
/// lowercase and without punctuation.
const USER_KEY_SUFFIXES: [&str; 6] = ["username", "userid", "user", "login", "uid", "usr"];
/// The suffixes by which a setting in a secret's value is recognized as a password, as in `PGPASSWORD=…`. They are in
/// lowercase and without punctuation.
const PASSWORD_KEY_SUFFIXES: [&str; 5] = ["password", "passwd", "passphrase", "pass", "pwd"];

/// The credentials found in a secret's value: a user and a password, with each position at which one of them appears.
#[derive(Debug)]
pub struct Login {
    /// The account's name.
    pub user: String,
    /// The account's password.
    pub password: Password,
    /// The prefixes of the names of the user's and the password's fields, as [`field_prefix`] returns them. They are empty
    /// for a URL.
    pub prefixes: [String; 2],
    occurrences: Vec<Occurrence>,
    /// The kind of database server that the credentials are for.
    kind: Kind,
    /// The host and port, if the credentials appear in a URL.
    host_and_port: Option<String>,
}

/// A position in a secret's value at which a database user name or password appears.
#[derive(Debug, Clone, PartialEq, Eq)]
struct Occurrence {
    range: Range<usize>,
    part: CredentialPart,
    escaping: Escaping,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum CredentialPart {
    User,
    Password,
}

/// The way in which a user name or password is escaped where it appears in a secret's value.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Escaping {
    Plain,
    /// The backslash escapes that apply between double quotes in shells and `.env` files.
    Quoted,
    Json,
    Url,
}

impl Login {
    /// Finds the user name and password for a database server of type `kind` in a secret's `value`. The value must
    /// contain exactly one such pair.
    ///
    /// # Errors
    /// Fails if there are none, or several.
    pub fn find(value: &str, kind: Kind) -> Result<Self, InvalidInput> {
        if let Err(error) = as_json_object(value).map_or(Ok(IgnoredAny), serde_json::from_str) {
            let message = format!(
                "the value looks like JSON, but is invalid (line {}, column {})",
                error.line(),
                error.column()
            );
            return Err(InvalidInput::new(message, "symbolon edit PATH"));
        }
        let mut urls = logins_in_urls(value, kind);
        let has_own_scheme = |(url, _): &(&str, Login)| kind.matches_scheme(url);
        let logins_in_pairs = logins_in_pairs(value, kind);
        // Other URLs may hold tokens of other services, but some programs name a database in their own way.
        if urls.iter().any(has_own_scheme) || !logins_in_pairs.is_empty() || urls.len() > 1 {
            urls.retain(has_own_scheme);
        }
        let mut logins: Vec<Self> = Vec::new();
        for login in urls.into_iter().map(|(_, login)| login).chain(logins_in_pairs) {
            let has_same_credentials =
                |other: &&mut Self| other.user == login.user && other.password.expose() == login.password.expose();
            match logins.iter_mut().find(has_same_credentials) {
                Some(other) => {
                    let new_occurrences = login
                        .occurrences
                        .into_iter()
                        .filter(|occurrence| !other.occurrences.contains(occurrence));
                    let new_occurrences: Vec<Occurrence> = new_occurrences.collect();
                    other.occurrences.extend(new_occurrences);
                    other.host_and_port = other.host_and_port.take().or(login.host_and_port);
                }
                None => logins.push(login),
            }
        }
        let users: Vec<&str> = logins.iter().map(|login| login.user.as_str()).collect();
        if users.len() > 1 {
            let message = format!("the value contains credentials for several users: {}", users.join(", "));
            return Err(InvalidInput::new(message, "store each in a separate secret"));
        }
        if let Some(login) = logins.first_mut() {
            let user_occurrences = users_without_password(value, kind, &login.user);
            login.occurrences.extend(user_occurrences);
        }
        logins.pop().ok_or_else(|| {
            InvalidInput::new(
                "the value does not contain both a user and a password",
                format!(
                    "store both as the program reads them, and have it take the user from there too: {}, \
                     {{\"username\": …, \"password\": …}}, or lines such as DB_USER=… and DB_PASSWORD=…",
                    kind.example_url()
                ),
            )
            .because("rotation alternates between two accounts, so the user changes with the password")
        })
    }

    /// Returns the address at which programs log in, if the secret's URL names a server other than `known_address`.
    pub fn address_if_different(&self, known_address: &Address) -> Option<Address> {
        let host_and_port = self
            .host_and_port
            .as_ref()
            .filter(|host_and_port| !host_and_port.contains([',', '[', '$']))?;
        let (host, port) = host_and_port.split_once(':').unwrap_or((host_and_port, ""));
        let address = Address {
            host: host.to_owned(),
            port: if port.is_empty() {
                self.kind.default_port()
            } else {
                port.parse().ok()?
            },
            ..known_address.clone()
        };
        (!host.is_empty() && !address.is_same_server(known_address)).then_some(address)
    }

    /// Returns a copy of `value`, the text in which these credentials were found, with `user` and `password` in their
    /// place.
    ///
    /// # Errors
    /// Fails if a part of the old credentials would remain.
    pub fn replace_in(&self, value: &str, user: &str, password: &Password) -> Result<Zeroizing<String>, InvalidInput> {
        let mut occurrences = self.occurrences.clone();
        occurrences.sort_by_key(|occurrence| occurrence.range.start);
        let mut text = Zeroizing::new(String::with_capacity(
            value.len() + occurrences.len() * (3 * user.len() + password.expose().len()),
        ));
        let mut copied_to = 0;
        for Occurrence {
            range: at,
            part: what,
            escaping: form,
        } in occurrences
        {
            text.push_str(value.get(copied_to..at.start).unwrap_or_default());
            let replacement = match what {
                CredentialPart::User => user,
                CredentialPart::Password => password.expose(),
            };
            push_escaped(&mut text, replacement, form);
            copied_to = at.end;
        }
        text.push_str(value.get(copied_to..).unwrap_or_default());
        let is_new_login = |login: &Self| login.user == user && login.password.expose() == password.expose();
        let has_new_login = Self::find(&text, self.kind).is_ok_and(|login| is_new_login(&login));
        let old_user = self.user.as_str();
        let old_password = self.password.expose();
        let old_remains = old_password != password.expose()
            && (is_assigned(&text, old_password, &PASSWORD_KEY_SUFFIXES)
                || contains_long_password(&text, old_password))
            || old_user != user && is_assigned(&text, old_user, &USER_KEY_SUFFIXES);
        match has_new_login && !old_remains {
            true => Ok(text),
            false => Err(InvalidInput::new(
                "the value contains the credentials in a place where they cannot be updated",
                "store them only once, as a URL or as named fields, and have programs assemble the rest",
            )),
        }
    }
}

/// Returns whether the password appears anywhere in `text`, and is too long for that to be a coincidence.
fn contains_long_password(text: &str, password: &str) -> bool {
    const DISTINCTIVE_LENGTH: usize = 12;
    password.len() >= DISTINCTIVE_LENGTH && text.contains(password)
}

/// Finds where `user` appears without a password in the database URLs within a secret's value. Only URLs for the server
/// type `kind` count. A program that uses such a URL reads the password from elsewhere.
fn users_without_password(value: &str, kind: Kind, user: &str) -> Vec<Occurrence> {
    let mut occurrences = Vec::new();
    for (colon, slashes) in value.match_indices("://") {
        let before = value.get(..colon).unwrap_or_default();
        let scheme = before
            .rsplit(|character: char| !character.is_ascii_alphanumeric() && character != '+')
            .next();
        let begin = colon + slashes.len();
        let rest = value.get(begin..).unwrap_or_default();
        let end = rest.find(|character: char| character.is_whitespace() || "/?#\"'".contains(character));
        let host = rest.get(..end.unwrap_or(rest.len())).unwrap_or_default();
        if let Some((raw, _)) = host.rsplit_once('@')
            && scheme.is_some_and(|scheme| kind.matches_scheme(scheme))
            && unescape(raw, Escaping::Url).is_some_and(|decoded| *decoded == user)
        {
            occurrences.push(Occurrence {
                range: begin..begin + raw.len(),
                part: CredentialPart::User,
                escaping: Escaping::Url,
            });
        }
    }
    occurrences
}

/// Returns whether `text` assigns `credential`, a user name or password, to a setting whose name ends in one of
/// `suffixes`, as `password=…` does.
fn is_assigned(text: &str, credential: &str, suffixes: &[&str]) -> bool {
    text.match_indices(credential).any(|(at, _)| {
        let after = text.get(at + credential.len()..).and_then(|after| after.chars().next());
        if after.is_some_and(|character| character.is_ascii_alphanumeric() || "_-.".contains(character)) {
            return false;
        }
        let before = text.get(..at).unwrap_or_default();
        let name = before.trim_end_matches([' ', '"', '\'', '\\']);
        let name = name.strip_suffix(['=', ':']).unwrap_or_default();
        let name = name.trim_end_matches([' ', '"', '\'', '\\']).to_lowercase();
        suffixes.iter().any(|suffix| name.ends_with(suffix))
    })
}

/// Returns `value` without surrounding whitespace and without a byte order mark, if it looks like a JSON object.
fn as_json_object(value: &str) -> Option<&str> {
    let text = value.trim_start_matches('\u{feff}').trim();
    text.starts_with('{').then_some(text)
}

/// Appends `unescaped` to `text`, with the given escaping.
fn push_escaped(text: &mut String, unescaped: &str, escaping: Escaping) {
    for character in unescaped.chars() {
        match escaping {
            Escaping::Url if !(character.is_ascii_alphanumeric() || "-._~".contains(character)) => {
                let mut bytes = [0; 4];
                for byte in character.encode_utf8(&mut bytes).bytes() {
                    text.push_str(&format!("%{byte:02X}"));
                }
            }
            Escaping::Json if matches!(character, '"' | '\\') => text.extend(['\\', character]),
            Escaping::Quoted if matches!(character, '"' | '\\' | '$' | '`') => text.extend(['\\', character]),
            _ => text.push(character),
        }
    }
}

/// Finds the database credentials in all URLs in a secret's value, and returns each with its URL scheme. A `/` may be
/// escaped as `\/`, as in JSON.
fn logins_in_urls(value: &str, kind: Kind) -> Vec<(&str, Login)> {
    let mut logins = Vec::new();
    for slashes in ["://", ":\\/\\/"] {
        for (colon, _) in value.match_indices(slashes) {
            let before = value.get(..colon).unwrap_or_default();
            let is_scheme_char = |c: &char| c.is_ascii_alphanumeric() || "+.-:".contains(*c);
            let scheme_start = colon - before.chars().rev().take_while(is_scheme_char).count();
            let begin = colon + slashes.len();
            // Skip comments, which often hold the credentials of another environment.
            if before
                .rsplit('\n')
                .next()
                .is_some_and(|line| line.trim_start().starts_with('#'))
            {
                continue;
            }
            let url_rest = url_from(value, begin);
            let host = url_rest.split(['/', '\\', '?', '#']).next().unwrap_or_default();
            let login = match host.rsplit_once('@').and_then(|(login, _)| login.split_once(':')) {
                Some((user, password)) => Some((
                    begin..begin + user.len(),
                    begin + user.len() + 1..begin + user.len() + 1 + password.len(),
                )),
                None => credentials_in_query(url_rest).map(|(user, password)| {
                    (
                        begin + user.start..begin + user.end,
                        begin + password.start..begin + password.end,
                    )
                }),
            };
            // `${DB_USER}:${DB_PASSWORD}@` only refers to other variables.
            let is_reference = |at: &Range<usize>| value.get(at.clone()).is_some_and(|text| text.starts_with('$'));
            let login = login.filter(|(user, password)| !is_reference(user) && !is_reference(password));
            let login = login.and_then(|(user, password)| login_at(value, (user, password), Escaping::Url, kind));
            let login = login.map(|login| Login {
                host_and_port: host.rsplit('@').next().map(str::to_owned),
                ..login
            });
            logins.extend(login.map(|login| (value.get(scheme_start..colon).unwrap_or_default(), login)));
        }
    }
    logins
}

/// Returns the rest of the URL whose user or host begins at the offset `begin` of `text`. An apostrophe ends it, except in
/// the credentials or inside the query of a URL that is not in single quotes.
#[must_use]
pub fn url_from(text: &str, begin: usize) -> &str {
    let (before, rest) = text.split_at_checked(begin).unwrap_or_default();
    let rest = rest.split([' ', '\t', '\r', '\n', '"']).next().unwrap_or_default();
    let is_in_scheme = |letter: char| letter.is_ascii_alphanumeric() || "+.-:/\\".contains(letter);
    let is_quoted = before.trim_end_matches(is_in_scheme).ends_with('\'');
    let authority = rest.split(['/', '?', '#']).next().filter(|_| !is_quoted);
    let host_start = authority.and_then(|authority| authority.find('@')).unwrap_or(0);
    let is_inside_query = |at: usize| {
        let (start, end) = rest.split_at(at + 1);
        !is_quoted && start.contains('?') && end.starts_with(char::is_alphanumeric)
    };
    let mut quotes = rest
        .match_indices('\'')
        .filter(|(at, _)| *at >= host_start && !is_inside_query(*at));
    quotes.next().and_then(|(at, _)| rest.get(..at)).unwrap_or(rest)
}

/// Finds the user and password in `?user=…&password=…`, as JDBC writes them.
fn credentials_in_query(url: &str) -> Option<(Range<usize>, Range<usize>)> {
    let mut at = url.find('?')? + 1;
    let mut occurrences = BTreeMap::new();
    for part in url.get(at..)?.split('&') {
        if let Some((name, value)) = part.split_once('=') {
            occurrences.insert(name, at + name.len() + 1..at + name.len() + 1 + value.len());
        }
        at += part.len() + 1;
    }
    Some((occurrences.remove("user")?, occurrences.remove("password")?))
}

/// Builds the credentials from the user and password at these byte ranges of `value`.
fn login_at(
    value: &str,
    (user, password): (Range<usize>, Range<usize>),
    escaping: Escaping,
    kind: Kind,
) -> Option<Login> {
    // Connection strings with semicolons have no escapes.
    let has_escapes = escaping == Escaping::Plain && (!value.contains(';') || value.trim().contains('\n'));
    let escaping_at = |at: &Range<usize>| match value.get(..at.start) {
        Some(before) if has_escapes && before.ends_with('"') => Escaping::Quoted,
        _ => escaping,
    };
    let text = |at: &Range<usize>| unescape(value.get(at.clone())?, escaping_at(at));
    let login = Login {
        user: match text(&user)?.as_str() {
            // `redis://:PASSWORD@HOST`
            "" if kind == Kind::Redis && escaping == Escaping::Url => "default".to_owned(),
            "" => return None,
            user => user.to_owned(),
        },
        password: Password::new(&text(&password).filter(|password| !password.is_empty())?),
        prefixes: Default::default(),
        occurrences: Vec::new(),
        kind,
        host_and_port: None,
    };
    let occurrence = |at, part| Occurrence {
        escaping: escaping_at(&at),
        range: at,
        part,
    };
    Some(Login {
        occurrences: vec![
            occurrence(user, CredentialPart::User),
            occurrence(password, CredentialPart::Password),
        ],
        ..login
    })
}

/// Decodes the escape sequences in `raw`, a part of a secret's value. `escaping` selects the syntax, such as JSON or
/// URL encoding.
fn unescape(raw: &str, escaping: Escaping) -> Option<Zeroizing<String>> {
    match escaping {
        Escaping::Plain => Some(Zeroizing::new(raw.to_owned())),
        Escaping::Quoted => {
            let mut text = Zeroizing::new(String::with_capacity(raw.len()));
            let mut characters = raw.chars();
            while let Some(character) = characters.next() {
                match character {
                    '\\' => match characters.next()? {
                        'n' => text.push('\n'),
                        escaped @ ('"' | '\\' | '$' | '`') => text.push(escaped),
                        other => text.extend(['\\', other]),
                    },
                    character => text.push(character),
                }
            }
            Some(text)
        }
        Escaping::Json => serde_json::from_str(&Zeroizing::new(format!("\"{raw}\"")))
            .ok()
            .map(Zeroizing::new),
        Escaping::Url => {
            let mut bytes = Zeroizing::new(Vec::with_capacity(raw.len()));
            let mut rest = raw.bytes();
            while let Some(byte) = rest.next() {
                bytes.push(match byte {
                    b'%' => {
                        let mut digit = || char::from(rest.next()?).to_digit(16);
                        u8::try_from(digit()? * 16 + digit()?).ok()?
                    }
                    byte => byte,
                });
            }
            std::str::from_utf8(&bytes)
                .ok()
                .map(|text| Zeroizing::new(text.to_owned()))
        }
    }
}

/// Finds credentials in key-value pairs: a user and a password whose keys have the same prefix, such as `PGUSER` and
/// `PGPASSWORD`, or the only user and password in a group.
fn logins_in_pairs(value: &str, kind: Kind) -> Vec<Login> {
    let mut groups = Vec::new();
    let escaping = match as_json_object(value) {
        Some(json) => {
            collect_json_strings(json, value, &mut groups);
            Escaping::Json
        }
        None => {
            groups.push(parse_pairs(value));
            Escaping::Plain
        }
    };
    let login_of = |(user_prefix, user): &(String, Range<usize>),
                    (password_prefix, password): &(String, Range<usize>)| {
        Some(Login {
            prefixes: [user_prefix.clone(), password_prefix.clone()],
            ..login_at(value, (user.clone(), password.clone()), escaping, kind)?
        })
    };
    let mut logins = Vec::new();
    for group in groups {
        let with_suffix = |suffixes: &[&str]| -> Vec<(String, Range<usize>)> {
            let strip_suffix = |(name, at): &(String, Range<usize>)| Some((field_prefix(name, suffixes)?, at.clone()));
            group.iter().filter_map(strip_suffix).collect()
        };
        let users = with_suffix(&USER_KEY_SUFFIXES);
        let passwords = with_suffix(&PASSWORD_KEY_SUFFIXES);
        if let ([user], [password]) = (users.as_slice(), passwords.as_slice()) {
            logins.extend(login_of(user, password));
            continue;
        }
        for (number, user @ (prefix, _)) in users.iter().enumerate() {
            let earlier = users.iter().take(number).filter(|(other, _)| other == prefix).count();
            let mut matching_passwords = passwords.iter().filter(|(other, _)| other == prefix);
            // One password for several names of the user, or one for each, as in a file with sections.
            let password = matching_passwords
                .clone()
                .nth(earlier)
                .or_else(|| matching_passwords.next_back());
            logins.extend(password.and_then(|password| login_of(user, password)));
        }
    }
    logins
}

/// Returns what comes before one of `suffixes` in a field's name, in lowercase and without punctuation.
#[must_use]
pub fn field_prefix(name: &str, suffixes: &[&str]) -> Option<String> {
    let name: String = name
        .to_lowercase()
        .chars()
        .filter(char::is_ascii_alphanumeric)
        .collect();
    suffixes
        .iter()
        .find_map(|suffix| name.strip_suffix(suffix))
        .map(str::to_owned)
}

/// Collects the string members of a JSON object, and of each nested object, as one group for each object.
fn collect_json_strings(json: &str, value: &str, groups: &mut Vec<Vec<(String, Range<usize>)>>) {
    let Ok(members) = serde_json::from_str::<BTreeMap<String, &RawValue>>(json) else {
        return;
    };
    let mut texts = Vec::new();
    for (name, member) in members {
        let raw = member.get();
        if raw.starts_with('{') {
            collect_json_strings(raw, value, groups);
        } else if let Some(text) = raw.strip_prefix('"').and_then(|rest| rest.strip_suffix('"')) {
            // `text` is a slice of `value`.
            let begin = text.as_ptr().addr() - value.as_ptr().addr();
            texts.push((name, begin..begin + text.len()));
        }
    }
    groups.push(texts);
}

/// Parses `NAME=value` pairs that are on separate lines, or on one line and separated by semicolons or spaces.
fn parse_pairs(value: &str) -> Vec<(String, Range<usize>)> {
    let separators: &[char] = match value.contains(';') {
        _ if value.trim().contains(['\n', '\r']) => &['\n', '\r'],
        true => &[';', '\n', '\r'],
        false => &[' ', '\n', '\r'],
    };
    let mut pairs = Vec::new();
    let mut at = 0;
    while let Some(rest) = value.get(at..).filter(|rest| !rest.is_empty()) {
        let end_of = |text: &str| text.find(separators).unwrap_or(text.len());
        let line = rest.get(..end_of(rest)).unwrap_or(rest);
        let assignment_at = match (line.find('='), line.find(": ")) {
            (Some(equals), Some(colon)) => Some(equals.min(colon)),
            (equals, colon) => equals.or(colon),
        };
        let Some(assignment_at) = assignment_at.filter(|_| !line.trim_start().starts_with('#')) else {
            at += line.len() + 1;
            continue;
        };
        let name = line
            .get(..assignment_at)
            .unwrap_or_default()
            .trim()
            .trim_start_matches("export ");
        let after = rest.get(assignment_at + 1..).unwrap_or_default();
        let blanks = after.len() - after.trim_start_matches([' ', '\t']).len();
        let begin = at + assignment_at + 1 + blanks;
        let text = value.get(begin..).unwrap_or_default();
        let quote = text.chars().next().filter(|first| matches!(first, '"' | '\''));
        let (begin, length) = match quote.and_then(|quote| quoted_length(text, quote)) {
            Some(length) => (begin + 1, length),
            None => {
                let text = text.get(..end_of(text)).unwrap_or(text);
                // A comment needs a space before it: otherwise `#` may be part of a password.
                let text = text.split(" #").next().unwrap_or(text);
                (begin, text.trim_end().len())
            }
        };
        pairs.push((name.to_owned(), begin..begin + length));
        let after = value.get(begin + length..).unwrap_or_default();
        at = begin + length + end_of(after) + 1;
    }
    pairs
}

/// Returns the length of the quoted string at the start of `text`, without its quotes. `\"` does not close it.
fn quoted_length(text: &str, quote: char) -> Option<usize> {
    let mut escaped = false;
    let content = text.get(1..)?;
    content.char_indices().find_map(|(at, character)| {
        let is_closing_quote = character == quote && !escaped;
        escaped = quote == '"' && character == '\\' && !escaped;
        is_closing_quote.then_some(at)
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Pairs of a value before and after a rotation.
    const VALUES: [(&str, &str); 25] = [
        // The URL takes its password from the variable.
        (
            "DATABASE_URL=postgres://shop@db/shop\nPGUSER=shop\nPGPASSWORD=s3cret\n",
            "DATABASE_URL=postgres://shop_2@db/shop\nPGUSER=shop_2\nPGPASSWORD=new\n",
        ),
        (
            "[client]\nuser=shop\npassword=s3cret\n[mysqldump]\nuser=shop\npassword=s3cret\n",
            "[client]\nuser=shop_2\npassword=new\n[mysqldump]\nuser=shop_2\npassword=new\n",
        ),
        (
            "# before: postgres://old:x@db/shop\nDB_USER=shop\nDB_PASSWORD=s3cret\nURL=postgres://${DB_USER}:${DB_PASSWORD}@db/shop\n",
            "# before: postgres://old:x@db/shop\nDB_USER=shop_2\nDB_PASSWORD=new\nURL=postgres://${DB_USER}:${DB_PASSWORD}@db/shop\n",
        ),
        (
            r#"{"user":"shop","username":"shop","password":"s3cret"}"#,
            r#"{"user":"shop_2","username":"shop_2","password":"new"}"#,
        ),
        (
            "postgres://shop:s3cret@shop/s3cret",
            "postgres://shop_2:new@shop/s3cret",
        ),
        (
            "\u{feff}{\"user\":\"shop\",\"password\":\"s3cret\"}\r\n",
            "\u{feff}{\"user\":\"shop_2\",\"password\":\"new\"}\r\n",
        ),
        ("PGUSER=shop\rPGPASSWORD=s3cret\r", "PGUSER=shop_2\rPGPASSWORD=new\r"),
        ("postgres://shop:s3cret@db/shop", "postgres://shop_2:new@db/shop"),
        (
            "postgresql://shop:s3cret@db:5432/shop?sslmode=require\n",
            "postgresql://shop_2:new@db:5432/shop?sslmode=require\n",
        ),
        (
            "postgresql+asyncpg://shop:s3cret@db/shop",
            "postgresql+asyncpg://shop_2:new@db/shop",
        ),
        (
            "jdbc:postgresql://db/shop?user=shop&password=s3cret&ssl=true",
            "jdbc:postgresql://db/shop?user=shop_2&password=new&ssl=true",
        ),
        (
            "DATABASE_URL=\"postgres://shop:s3cret@db/shop\"",
            "DATABASE_URL=\"postgres://shop_2:new@db/shop\"",
        ),
        (
            r#"{"username": "shop", "password": "s3cret", "port": 5432}"#,
            r#"{"username": "shop_2", "password": "new", "port": 5432}"#,
        ),
        (
            r#"{"url":"postgres:\/\/shop:s3cret@db\/shop","n":1.10}"#,
            r#"{"url":"postgres:\/\/shop_2:new@db\/shop","n":1.10}"#,
        ),
        (
            r#"{"db":{"User":"shop","Password":"s3cret"},"mail":{"host":"m"}}"#,
            r#"{"db":{"User":"shop_2","Password":"new"},"mail":{"host":"m"}}"#,
        ),
        (
            "PGHOST=db\nPGUSER=shop\r\nPGPASSWORD='s3cret' # ours\r\n",
            "PGHOST=db\nPGUSER=shop_2\r\nPGPASSWORD='new' # ours\r\n",
        ),
        (
            "export DB_USER=shop\nexport DB_PASS=s3cret\nROOT_PASSWORD=x\n",
            "export DB_USER=shop_2\nexport DB_PASS=new\nROOT_PASSWORD=x\n",
        ),
        (
            "GIT_URL=https://token:x@git\nDB_USER=shop\nDB_PASSWORD=s3cret",
            "GIT_URL=https://token:x@git\nDB_USER=shop_2\nDB_PASSWORD=new",
        ),
        ("cockroach://shop:s3cret@db/shop", "cockroach://shop_2:new@db/shop"),
        // As Heroku gives them: both forms of one login.
        (
            "PGUSER=shop\nPGPASSWORD=s3cret\nDATABASE_URL=postgres://shop:s3cret@db/shop\n",
            "PGUSER=shop_2\nPGPASSWORD=new\nDATABASE_URL=postgres://shop_2:new@db/shop\n",
        ),
        (
            "REDIS_URL=redis://cache:x@r\nDATABASE_URL=postgres://shop:s3cret@db/shop",
            "REDIS_URL=redis://cache:x@r\nDATABASE_URL=postgres://shop_2:new@db/shop",
        ),
        (
            "host=db user=shop password=s3cret dbname=shop",
            "host=db user=shop_2 password=new dbname=shop",
        ),
        (
            "host=db user='shop' password='s3cret'",
            "host=db user='shop_2' password='new'",
        ),
        (
            "Host=db;Username=shop;Password=s3cret;Database=shop",
            "Host=db;Username=shop_2;Password=new;Database=shop",
        ),
        (
            "username: shop\npassword: \"s3cret\"\n",
            "username: shop_2\npassword: \"new\"\n",
        ),
    ];

    #[test]
    fn a_new_login_takes_the_place_of_the_old_one_and_nothing_else_changes() {
        for (value, expected) in VALUES {
            let login = Login::find(value, Kind::Postgres).unwrap_or_else(|error| panic!("{value}: {error}"));
            assert_eq!(
                (login.user.as_str(), login.password.expose()),
                ("shop", "s3cret"),
                "{value}"
            );
            let replaced = login.replace_in(value, "shop_2", &Password::new("new"));
            assert_eq!(replaced.unwrap().as_str(), expected);
        }
    }

    #[test]
    fn signs_are_read_and_written_as_their_place_demands() {
        let url = "postgres://shop%40srv:p%2Fw%C3%A9@db/shop";
        let login = Login::find(url, Kind::Postgres).unwrap();
        assert_eq!((login.user.as_str(), login.password.expose()), ("shop@srv", "p/wé"));
        assert_eq!(
            login.replace_in(url, &login.user, &login.password).unwrap().as_str(),
            url
        );
        let lines = "DB_USER=shop\nDB_PASSWORD=\"it's \\$5 \\\"or\\\" \\\\\"\n";
        let login = Login::find(lines, Kind::Postgres).unwrap();
        assert_eq!(login.password.expose(), "it's $5 \"or\" \\");
        assert_eq!(
            login.replace_in(lines, &login.user, &login.password).unwrap().as_str(),
            lines
        );
        let json = r#"{"user":"a\"b","password":"c\\d\u0041"}"#;
        let login = Login::find(json, Kind::Postgres).unwrap();
        assert_eq!((login.user.as_str(), login.password.expose()), ("a\"b", "c\\dA"));
        let replaced = login.replace_in(json, "a\"b", &Password::new("x")).unwrap();
        assert_eq!(replaced.as_str(), r#"{"user":"a\"b","password":"x"}"#);
    }

    #[test]
    fn a_value_without_one_login_is_refused() {
        let error_for = |value: &str| Login::find(value, Kind::Postgres).unwrap_err();
        for value in [
            "s3cret",
            "",
            "postgres://db/shop",
            "postgres://shop@db/shop",
            "{\"password\":\"x\"}",
            "PGPASSWORD=x",
            "[1]",
        ] {
            let error = error_for(value);
            assert_eq!(
                error.message, "the value does not contain both a user and a password",
                "{value}"
            );
        }
        let json_error = error_for("{\"user\": \"a\",\n}").message;
        assert_eq!(
            json_error,
            "the value looks like JSON, but is invalid (line 2, column 1)"
        );
        // In these values, a part of the credentials could not be replaced.
        for value in [
            "DB_USER=shop\nDB_PASSWORD=s3cret\nDSN=\"host=db user=shop password=s3cret\"\n",
            r#"{"username":"shop","password":"s3cret-9f8e7d","pgpass":"db:5432:shop:shop:s3cret-9f8e7d"}"#,
            r#"{"username":"shop","password":"s3cret","conninfo":"host=db user=shop"}"#,
        ] {
            let login = Login::find(value, Kind::Postgres).unwrap();
            assert!(
                login.replace_in(value, "shop_2", &Password::new("new")).is_err(),
                "{value}"
            );
        }
        let ambiguity_error = error_for("postgres://a:1@db/shop postgres://b:2@db/shop");
        assert_eq!(
            ambiguity_error.message,
            "the value contains credentials for several users: a, b"
        );
    }
}
