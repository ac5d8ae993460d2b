//! Selects the keys for a request, and inserts them.
//!
//! A program puts its placeholder where its client would put a key. The proxy sets the key there if that is a header
//! field for credentials. A placeholder anywhere else is refused, because a server might show or store the key.

use std::sync::Arc;

use aws_credential_types::Credentials;
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use http::request::Parts;
use http::{HeaderMap, HeaderName, header};
use zeroize::Zeroizing;

use crate::apis::KeyPlacement;
use crate::aws::Scope;
use crate::bound_service::{ActiveKey, AuthMethod, Bound, secret_value};
use crate::refusal::Refusal;

/// The header fields in which APIs accept credentials. With its own credentials, a program could send data to another
/// account.
const CREDENTIAL_HEADERS: [HeaderName; 13] = [
    header::AUTHORIZATION,
    header::COOKIE,
    HeaderName::from_static("x-api-key"),
    HeaderName::from_static("api-key"),
    HeaderName::from_static("x-goog-api-key"),
    HeaderName::from_static("x-auth-token"),
    HeaderName::from_static("x-access-token"),
    HeaderName::from_static("private-token"),
    HeaderName::from_static("job-token"),
    HeaderName::from_static("dd-api-key"),
    HeaderName::from_static("dd-application-key"),
    HeaderName::from_static("xi-api-key"),
    HeaderName::from_static("x-auth-key"),
];

/// A header field in which some APIs accept a key, because WebSocket clients in browsers cannot set other fields.
const WEBSOCKET_PROTOCOL_HEADER: HeaderName = header::SEC_WEBSOCKET_PROTOCOL;

/// A key that was selected for a request.
pub(crate) struct SelectedKey {
    pub(crate) bound: Arc<Bound>,
    /// The index of the service's site.
    site: usize,
    /// The scope of the request's AWS signature.
    scope: Option<Scope>,
}

/// The services with a key for a host, and the index of the site that covers it.
pub(crate) type Candidates = Vec<(Arc<Bound>, usize)>;

/// Selects the keys whose placeholders the request contains, or else the host's default key. A host that also accepts
/// other credentials has no default key, so the request then passes unchanged.
pub(crate) fn select(candidates: Candidates, parts: &Parts) -> Vec<SelectedKey> {
    let mut referenced = Vec::new();
    let mut default_key = None;
    for (bound, site) in candidates {
        let place = bound.service.sites.get(site).map(|site| &site.place);
        let (holds, scope) = match place {
            Some(KeyPlacement::Aws) => {
                let scope = Scope::of(parts, &bound.placeholder);
                (scope.is_some(), scope)
            }
            Some(place) => {
                let in_field = credential_headers(place).any(|name| holds(&parts.headers, &name, &bound.placeholder));
                (in_field || has_placeholder_parameter(parts, &bound), None)
            }
            None => continue,
        };
        let needs_placeholder = matches!(place, Some(KeyPlacement::Aws | KeyPlacement::Placeholder));
        let selected = SelectedKey { bound, site, scope };
        if holds {
            referenced.push(selected);
        } else if !needs_placeholder && default_key.is_none() {
            default_key = Some(selected);
        }
    }
    match referenced.is_empty() {
        true => default_key.into_iter().collect(),
        false => referenced,
    }
}

/// Returns the header fields for credentials, including the service's own.
fn credential_headers(place: &KeyPlacement) -> impl Iterator<Item = HeaderName> {
    let own = match place {
        KeyPlacement::Header(name) => Some(name.clone()),
        _ => None,
    };
    CREDENTIAL_HEADERS
        .into_iter()
        .chain([WEBSOCKET_PROTOCOL_HEADER])
        .chain(own)
}

fn holds(headers: &HeaderMap, name: &HeaderName, placeholder: &str) -> bool {
    let mut values = headers.get_all(name).iter();
    values.any(|value| substitute_key(value.as_bytes(), placeholder, b"").is_some())
}

/// Returns whether a URL parameter for keys contains the placeholder.
fn has_placeholder_parameter(parts: &Parts, bound: &Bound) -> bool {
    let pairs = parts.uri.query().unwrap_or_default().split('&');
    let mut pairs = pairs.filter_map(|pair| pair.split_once('='));
    pairs.any(|(name, value)| {
        value == bound.placeholder && bound.service.key_parameters.iter().any(|parameter| parameter == name)
    })
}

impl SelectedKey {
    /// Returns the current key, or the reason why there is none.
    pub(crate) fn login(&self) -> Result<Arc<ActiveKey>, Refusal> {
        self.bound.login().ok_or_else(|| self.bound.refusal())
    }

    /// Returns whether a URL parameter of this name can hold the key, so that it must be removed from the request.
    pub(crate) fn is_key_parameter_name(&self, parameter: &str) -> bool {
        self.scope.as_ref().is_some_and(|scope| scope.replaces(parameter))
            || self.bound.service.key_parameters.iter().any(|name| name == parameter)
    }
}

/// Sets the keys in a request, and removes all other credentials. Returns the AWS credentials if the request must be
/// signed.
pub(crate) fn set(
    headers: &mut HeaderMap,
    selected: &[SelectedKey],
    logins: &[Arc<ActiveKey>],
) -> Result<Option<(Credentials, Scope)>, Refusal> {
    let mut set = HeaderMap::new();
    let mut signed = None;
    // Hosts that also accept other credentials keep them.
    let mut removed = Vec::new();
    for (selected, login) in selected.iter().zip(logins) {
        let auth_method = login.auth_method(selected.site);
        if let (Some(AuthMethod::Aws(credentials)), Some(scope)) = (auth_method, &selected.scope) {
            signed = Some((credentials.clone(), scope.clone()));
            removed.extend(CREDENTIAL_HEADERS);
            continue;
        }
        let place = selected.bound.service.sites.get(selected.site).map(|site| &site.place);
        match place {
            Some(KeyPlacement::Placeholder) => {}
            Some(KeyPlacement::Header(name)) => removed.extend(CREDENTIAL_HEADERS.into_iter().chain([name.clone()])),
            _ => removed.extend(CREDENTIAL_HEADERS),
        }
        let before = set.len();
        for name in place.into_iter().flat_map(credential_headers) {
            for value in headers.get_all(&name) {
                if let Some(value) = substitute_key(value.as_bytes(), &selected.bound.placeholder, login.key.expose()) {
                    let value = secret_value(value).map_err(|_| Refusal::Unclear("a login field is invalid"))?;
                    set.insert(name.clone(), value);
                }
            }
        }
        if let (true, Some(AuthMethod::Field(name, value))) = (set.len() == before, auth_method) {
            set.insert(name.clone(), value.clone());
        }
    }
    for login in removed {
        headers.remove(login);
    }
    for (name, value) in set {
        if let Some(name) = name {
            headers.insert(name, value);
        }
    }
    Ok(signed)
}

/// Returns a header value with the key in place of the placeholder, or `None` if it has no placeholder.
fn substitute_key(value: &[u8], placeholder: &str, key: &[u8]) -> Option<Zeroizing<Vec<u8>>> {
    const BASIC: &[u8] = b"Basic ";
    match value.split_at_checked(BASIC.len()) {
        Some((scheme, encoded)) if scheme.eq_ignore_ascii_case(BASIC) => {
            let pair = Zeroizing::new(STANDARD.decode(encoded.trim_ascii()).ok()?);
            let pair = replaced(&pair, placeholder.as_bytes(), key)?;
            Some(Zeroizing::new(
                format!("Basic {}", STANDARD.encode(&*pair)).into_bytes(),
            ))
        }
        _ => replaced(value, placeholder.as_bytes(), key),
    }
}

/// Returns the text with `new` in place of each `old`, or `None` if there is no `old`.
pub(crate) fn replaced(text: &[u8], old: &[u8], new: &[u8]) -> Option<Zeroizing<Vec<u8>>> {
    let at = |text: &[u8]| text.windows(old.len().max(1)).position(|part| part == old);
    let mut rest = text;
    // Reserved in full: a growing vector would leave copies of the key in memory.
    let mut result = Zeroizing::new(Vec::with_capacity(
        text.len() + new.len() * (1 + text.len() / old.len().max(1)),
    ));
    let mut found = false;
    while let Some((before, after)) = at(rest).and_then(|at| rest.split_at_checked(at)) {
        result.extend_from_slice(before);
        result.extend_from_slice(new);
        rest = after.get(old.len()..).unwrap_or_default();
        found = true;
    }
    result.extend_from_slice(rest);
    found.then_some(result)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_key_takes_the_place_of_each_placeholder_in_a_login() {
        let substitute =
            |text: &str| substitute_key(text.as_bytes(), "PLACE", b"the-key").map(|result| result.to_vec());
        assert_eq!(substitute("token PLACE").unwrap(), b"token the-key");
        assert_eq!(
            substitute("realtime, key.PLACE, PLACE").unwrap(),
            b"realtime, key.the-key, the-key"
        );
        let pair = STANDARD.decode(
            substitute(&format!("basic {}", STANDARD.encode("me:PLACE")))
                .unwrap()
                .split_off(6),
        );
        assert_eq!(pair.unwrap(), b"me:the-key");
        for other in ["Bearer another", "Basic !", "", "PLAC"] {
            assert_eq!(substitute(other), None, "{other}");
        }
    }
}
