//! Builds the addresses of pages, and parses their query strings.

use std::collections::BTreeMap;
use std::fmt;

use maud::{Output, ToHtml};

/// The address of a page, with its query parameters. An empty parameter counts as missing.
#[derive(Debug, Clone, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Url {
    path: String,
    parameters: BTreeMap<String, String>,
}

impl Url {
    pub(crate) fn new(path: &str) -> Self {
        Self {
            path: path.to_owned(),
            parameters: BTreeMap::new(),
        }
    }

    pub(crate) fn parse(path: &str, query: &str) -> Self {
        let parameters = form_urlencoded::parse(query.as_bytes());
        parameters.fold(Self::new(path), |url, (name, value)| url.with(&name, value))
    }

    pub(crate) fn agent(name: &str) -> Self {
        Self::new("/agent").with("name", name)
    }

    pub(crate) fn secret(path: &str) -> Self {
        Self::new("/secret").with("path", path)
    }

    pub(crate) fn folder(path: &str) -> Self {
        Self::new("/secrets").with("folder", path.trim_end_matches('/'))
    }

    pub(crate) fn path(&self) -> &str {
        &self.path
    }

    /// Returns a parameter's value, which is empty if the parameter is missing.
    pub(crate) fn get(&self, name: &str) -> &str {
        self.parameters.get(name).map_or("", String::as_str)
    }

    /// Returns a parameter's value without the spaces that pasting often adds, unless nothing remains.
    pub(crate) fn trimmed(&self, name: &str) -> Option<&str> {
        Some(self.get(name).trim()).filter(|value| !value.is_empty())
    }

    /// Sets a parameter, or removes it if the value is empty.
    pub(crate) fn with(mut self, name: &str, value: impl ToString) -> Self {
        match value.to_string() {
            value if value.is_empty() => self.parameters.remove(name),
            value => self.parameters.insert(name.to_owned(), value),
        };
        self
    }

    /// Returns the address of another page with the same parameters.
    pub(crate) fn with_path(self, path: &str) -> Self {
        Self {
            path: path.to_owned(),
            ..self
        }
    }
}

impl fmt::Display for Url {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut query = form_urlencoded::Serializer::new(String::new());
        match query.extend_pairs(&self.parameters).finish() {
            query if query.is_empty() => f.write_str(&self.path),
            // Slashes are allowed in a query, and keep paths readable in the address bar.
            query => write!(f, "{}?{}", self.path, query.replace("%2F", "/")),
        }
    }
}

impl ToHtml for Url {
    fn append_html_to(&self, output: &mut Output) {
        output.push(self.to_string());
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn any_text_survives_as_a_parameter() {
        let url = Url::secret("prod/a+b &c=%2F#\n\"ü");
        let text = url.to_string();
        let (path, query) = text.split_once('?').unwrap();
        assert_eq!(Url::parse(path, query), url);
        assert_eq!(Url::folder("").to_string(), "/secrets");
        assert_eq!(Url::folder("prod/db/").to_string(), "/secrets?folder=prod/db");
    }
}
