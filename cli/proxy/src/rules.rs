//! Limits for a program with a key: methods and paths, requests, bytes.

use std::str::FromStr;
use std::sync::atomic::{AtomicU64, Ordering};

use http::Method;
use thiserror::Error;

use crate::refusal::Refusal;
use crate::request;

/// An `--allow` rule: a method, a path pattern, and the parameters that the request may have.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct AllowRule {
    /// The allowed method, or `None` for any method.
    pub method: Option<Method>,
    /// The path pattern. `*` matches anything within a segment, and `**` matches anything.
    pub path: String,
    /// The patterns for the names and the values of the allowed parameters, or `None` for any parameters.
    pub parameters: Option<Vec<(String, String)>>,
}

impl AllowRule {
    /// Returns whether the rule allows a request. No rule allows a path that servers could interpret differently.
    #[must_use]
    pub fn covers(&self, method: &Method, path: &str, query: &str) -> bool {
        self.covers_path(method, path) && self.first_other_parameter(query).is_none()
    }

    fn covers_path(&self, method: &Method, path: &str) -> bool {
        self.method.as_ref().is_none_or(|allowed| allowed == method) && matches(&self.path, path) && !is_ambiguous(path)
    }

    /// Returns the name of the first parameter in `query` that the rule does not allow.
    fn first_other_parameter(&self, query: &str) -> Option<String> {
        let allowed = self.parameters.as_ref()?;
        let is_allowed = |name: &str, value: &str| {
            let mut allowed = allowed.iter();
            // Servers read a value with commas as a list of alternatives.
            let has_value = |pattern: &str| match pattern.contains(',') {
                true => matches(pattern, value),
                false => value.split(',').all(|item| matches(pattern, item)),
            };
            allowed.any(|(names, values)| matches(names, name) && has_value(values))
        };
        // Some servers also separate parameters with semicolons.
        let parts = [query].into_iter().chain(query.split(';'));
        let mut parameters = parts.flat_map(|part| form_urlencoded::parse(part.as_bytes()));
        parameters
            .find(|(name, value)| !is_allowed(name, value))
            .map(|(name, _)| name.into_owned())
    }
}

/// The error for an `--allow` rule that cannot be parsed.
#[derive(Debug, Clone, PartialEq, Eq, Error)]
#[error(
    "write a rule as '/path' or 'METHOD /path', such as 'POST /v1/chat/completions', 'GET /repos/**' or 'GET /users?id&page'"
)]
pub struct BadRule;

impl FromStr for AllowRule {
    type Err = BadRule;

    fn from_str(text: &str) -> Result<Self, BadRule> {
        let (method, path) = match text.trim().split_once(' ') {
            Some((method, path)) => (Some(method), path.trim_start()),
            None => (None, text.trim()),
        };
        if !path.starts_with('/') {
            return Err(BadRule);
        }
        let method = method
            .map(|method| method.to_ascii_uppercase().parse::<Method>().map_err(|_| BadRule))
            .transpose()?;
        // A misspelt method would match no request.
        if method
            .as_ref()
            .is_some_and(|method| request::check_method(method).is_err())
        {
            return Err(BadRule);
        }
        let (path, query) = path
            .split_once('?')
            .map_or((path, None), |(path, query)| (path, Some(query)));
        let parse_parameter = |parameter: &str| {
            let (name, value) = parameter.split_once('=').unwrap_or((parameter, "*"));
            // A parameter has no segments.
            let across_slashes = |pattern: &str| pattern.replace("**", "*").replace('*', "**");
            (across_slashes(name), across_slashes(value))
        };
        let parse_query = |query: &str| {
            query
                .split('&')
                .filter(|part| !part.is_empty())
                .map(parse_parameter)
                .collect()
        };
        Ok(Self {
            method,
            path: path.to_owned(),
            parameters: query.map(parse_query),
        })
    }
}

/// The restrictions on one proxied API: the allowed requests, the limits on requests and bytes, and how much of each
/// limit is used.
#[derive(Debug, Default)]
pub struct Rules {
    /// The allowed requests. An empty list allows any request.
    pub allowed: Vec<AllowRule>,
    /// The maximum number of requests that the proxied program may send to this API.
    pub requests_max: Option<u64>,
    /// The maximum total size, in bytes, of the request and response bodies that the proxy transfers for this API.
    pub bytes_max: Option<u64>,
    requests_used: AtomicU64,
    bytes_used: AtomicU64,
}

impl Rules {
    /// Creates the rules for a program's use of a proxied API: the allowed methods and paths, and optional limits on
    /// requests and bytes. The usage counts start at zero.
    #[must_use]
    pub fn new(allowed: Vec<AllowRule>, requests_max: Option<u64>, bytes_max: Option<u64>) -> Self {
        Self {
            allowed,
            requests_max,
            bytes_max,
            ..Self::default()
        }
    }

    /// Checks a request against the `--allow` rules.
    pub(crate) fn check_allowed(&self, service: &str, method: &Method, path: &str, query: &str) -> Result<(), Refusal> {
        if self.allowed.is_empty() || self.allowed.iter().any(|rule| rule.covers(method, path, query)) {
            return Ok(());
        }
        let mut rules_for_path = self.allowed.iter().filter(|rule| rule.covers_path(method, path));
        Err(
            match rules_for_path.find_map(|rule| rule.first_other_parameter(query)) {
                Some(name) => Refusal::ParameterNotAllowed {
                    service: service.to_owned(),
                    name,
                },
                None => Refusal::NotAllowed {
                    service: service.to_owned(),
                    method: method.clone(),
                    path: path.to_owned(),
                },
            },
        )
    }

    /// Checks a request against the `--allow` rules and the limits, and counts it if it may be sent.
    pub(crate) fn admit_request(&self, service: &str, method: &Method, path: &str, query: &str) -> Result<(), Refusal> {
        self.check_allowed(service, method, path, query)?;
        self.count_request(service)
    }

    /// Admits a request that the `--allow` rules have covered while its path had stand-ins. A value in their place must not
    /// lead elsewhere.
    pub(crate) fn admit_filtered_request(&self, service: &str, method: &Method, path: &str) -> Result<(), Refusal> {
        match is_ambiguous(path) {
            true => self.admit_request(service, method, path, ""),
            false => self.count_request(service),
        }
    }

    fn count_request(&self, service: &str) -> Result<(), Refusal> {
        self.count_bytes(service, 0)?;
        let Some(limit) = self.requests_max else { return Ok(()) };
        let increment = |count: u64| (count < limit).then_some(count + 1);
        match self
            .requests_used
            .try_update(Ordering::Relaxed, Ordering::Relaxed, increment)
        {
            Ok(_) => Ok(()),
            Err(_) => Err(Refusal::RequestLimit {
                service: service.to_owned(),
                limit,
            }),
        }
    }

    /// Counts `bytes` bytes of an HTTP body against the byte limit of the proxied API `service`. Fails if they exceed
    /// the limit.
    pub(crate) fn count_bytes(&self, service: &str, bytes: usize) -> Result<(), Refusal> {
        let Some(limit) = self.bytes_max else { return Ok(()) };
        let bytes = bytes as u64;
        let total = self
            .bytes_used
            .fetch_add(bytes, Ordering::Relaxed)
            .saturating_add(bytes);
        // A body may use up the limit exactly. Only the next request, which is checked with 0 bytes, is then refused.
        if total > limit || (bytes == 0 && total == limit) {
            return Err(Refusal::ByteLimit {
                service: service.to_owned(),
                limit,
            });
        }
        Ok(())
    }
}

/// Returns whether a server could interpret this URL path differently from how it is written.
#[must_use]
pub fn is_ambiguous(path: &str) -> bool {
    let lower = path.to_ascii_lowercase();
    let is_encoded = ["%2e", "%2f", "%5c", "%25", "%00", "%3b"]
        .iter()
        .any(|code| lower.contains(code));
    let is_dot_segment = |segment: &str| segment == "." || segment == "..";
    is_encoded || path.contains([';', '\\']) || path.contains("//") || path.split('/').any(is_dot_segment)
}

/// Returns whether `pattern` matches the whole URL path. `*` matches within one path segment, and `**` matches across
/// segments.
fn matches(pattern: &str, path: &str) -> bool {
    // Tries each length for a `*`, and then the rest of the pattern.
    let Some((before, after)) = pattern.split_once('*') else {
        return pattern == path;
    };
    let Some(rest) = path.strip_prefix(before) else {
        return false;
    };
    let (after, max_skip) = match after.strip_prefix('*') {
        Some(after) => (after, rest.len()),
        None => (after, rest.find('/').unwrap_or(rest.len())),
    };
    if after.is_empty() {
        return max_skip == rest.len();
    }
    (0..=max_skip).any(|skipped| rest.get(skipped..).is_some_and(|rest| matches(after, rest)))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn rules(allowed: &[(&str, &str)]) -> Rules {
        let allowed = allowed.iter().map(|(method, path)| AllowRule {
            method: (*method != "*").then(|| method.parse().unwrap()),
            ..path.parse().unwrap()
        });
        Rules::new(allowed.collect(), None, None)
    }

    fn passes(rules: &Rules, method: Method, path: &str) -> bool {
        let (path, query) = path.split_once('?').unwrap_or((path, ""));
        rules.admit_request("api", &method, path, query).is_ok()
    }

    #[test]
    fn a_rule_with_a_query_allows_only_its_parameters() {
        let rules = rules(&[("GET", "/find?id=TKN-*&_count&filter[*]"), ("GET", "/all?")]);
        for path in [
            "/find",
            "/find?_count=a/b&id=TKN-a",
            "/find?%69d=TKN-a&filter%5Bx%5D=1",
            "/all",
        ] {
            assert!(passes(&rules, Method::GET, path), "{path}");
        }
        for path in [
            "/find?born=1980",
            "/find?id=7",
            "/find?id=TKN-a,7",
            "/find?id=TKN-a&id=7",
            "/find?_count=1;born=1",
            "/find?id:not=TKN-a",
            "/all?a",
        ] {
            assert!(!passes(&rules, Method::GET, path), "{path}");
        }
    }

    #[test]
    fn a_rule_covers_its_method_and_path() {
        let rules = rules(&[("POST", "/v1/chat/*"), ("*", "/org/**"), ("GET", "/v1/*/files")]);
        for (method, path) in [
            (Method::POST, "/v1/chat/completions?stream=1"),
            (Method::DELETE, "/org/a/b/c"),
            (Method::GET, "/v1/x/files"),
        ] {
            assert!(passes(&rules, method, path), "{path}");
        }
        for (method, path) in [
            (Method::GET, "/v1/chat/completions"),
            (Method::POST, "/v1/chat/a/b"),
            (Method::GET, "/v1/x/y/files"),
            (Method::GET, "/organs"),
        ] {
            assert!(!passes(&rules, method, path), "{path}");
        }
        assert!(
            passes(&Rules::default(), Method::PUT, "/anything/%2e%2e"),
            "without rules all is allowed"
        );
    }

    #[test]
    fn an_ambiguous_path_matches_no_rule() {
        let rules = rules(&[("*", "/public/**")]);
        assert!(passes(&rules, Method::GET, "/public/a%20b"));
        for path in [
            "/public/../admin",
            "/public/%2e%2e/admin",
            "/public/%2E./admin",
            "/public/..%2fadmin",
            "/public/..%5cadmin",
            "/public//admin",
            "/public/./admin",
            "/public/%252e%252e/admin",
            "/public/..;/admin",
            "/public/a%00",
        ] {
            assert!(!passes(&rules, Method::GET, path), "{path}");
        }
    }

    #[test]
    fn limits_are_enforced() {
        let rules = Rules::new(Vec::new(), Some(2), None);
        let results = [(); 3].map(|()| passes(&rules, Method::GET, "/"));
        assert_eq!(results, [true, true, false]);
        let rules = Rules::new(Vec::new(), None, Some(10));
        assert!(passes(&rules, Method::GET, "/") && rules.count_bytes("api", 10).is_ok());
        assert!(!passes(&rules, Method::GET, "/") && rules.count_bytes("api", 1).is_err());
    }
}
