//! Selects the keys for a request, and inserts them.
//!
//! A program puts its placeholder where its client would put a key. The proxy sets the key there if that is a header
//! field for credentials. A placeholder anywhere else is refused, because a server might show or store the key.

use std::sync::Arc;

use aws_credential_types::Credentials;
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use http::request::Parts;
use http::{HeaderMap, HeaderName, HeaderValue, header};
use zeroize::Zeroizing;

use crate::apis::KeyPlacement;
use crate::aws::Scope;
use crate::bound_service::{ActiveKey, AuthMethod, BoundService, secret_value};
use crate::refusal::Refusal;

/// The header fields in which APIs accept credentials. The proxy removes a program's own credentials from them, because
/// the program could use those to send data to another account.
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

/// The `Sec-WebSocket-Protocol` header. Some APIs accept an API key in it, because WebSocket clients in browsers cannot
/// set other headers.
const WEBSOCKET_PROTOCOL_HEADER: HeaderName = header::SEC_WEBSOCKET_PROTOCOL;

/// An API key that the proxy has selected to insert into a request.
pub(crate) struct SelectedKey {
    pub(crate) bound: Arc<BoundService>,
    /// The index of the entry that matches the request's host, in the API's list of hosts (`sites`).
    site_index: usize,
    /// The scope of the request's AWS Signature Version 4, if the request has one.
    scope: Option<Scope>,
}

/// The proxied APIs whose API key may be sent to one given host. Each comes with the index of that host in the API's
/// list of hosts (`Service::sites`).
pub(crate) type Candidates = Vec<(Arc<BoundService>, usize)>;

/// Selects the API keys to insert into a request: those whose placeholders it contains. Without a placeholder, the
/// host's default key is selected. A host that also accepts other credentials has no default key, so the request then
/// passes unchanged.
pub(crate) fn select(candidates: Candidates, parts: &Parts) -> Vec<SelectedKey> {
    let mut referenced = Vec::new();
    let mut default_key = None;
    for (bound, site_index) in candidates {
        let placement = bound.service.sites.get(site_index).map(|site| &site.placement);
        let (has_placeholder, scope) = match placement {
            Some(KeyPlacement::Aws) => {
                let scope = Scope::of(parts, &bound.placeholder);
                (scope.is_some(), scope)
            }
            Some(placement) => {
                let in_field = credential_headers(placement)
                    .any(|name| header_has_placeholder(&parts.headers, &name, &bound.placeholder));
                (in_field || has_placeholder_parameter(parts, &bound), None)
            }
            None => continue,
        };
        let needs_placeholder = matches!(placement, Some(KeyPlacement::Aws | KeyPlacement::Placeholder));
        let selected = SelectedKey {
            bound,
            site_index,
            scope,
        };
        if has_placeholder {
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

/// Returns the names of the header fields that may carry credentials: the common ones, and the API's own if `placement`
/// names one.
fn credential_headers(placement: &KeyPlacement) -> impl Iterator<Item = HeaderName> {
    let service_header = match placement {
        KeyPlacement::Header(name) => Some(name.clone()),
        _ => None,
    };
    CREDENTIAL_HEADERS
        .into_iter()
        .chain([WEBSOCKET_PROTOCOL_HEADER])
        .chain(service_header)
}

fn header_has_placeholder(headers: &HeaderMap, name: &HeaderName, placeholder: &str) -> bool {
    let mut values = headers.get_all(name).iter();
    values.any(|value| substitute_key(value.as_bytes(), placeholder, b"").is_some())
}

/// Returns whether the request has the API's placeholder in one of the query parameters in which that API accepts a
/// key.
fn has_placeholder_parameter(parts: &Parts, bound: &BoundService) -> bool {
    let pairs = parts.uri.query().unwrap_or_default().split('&');
    let mut pairs = pairs.filter_map(|pair| pair.split_once('='));
    pairs.any(|(name, value)| {
        value == bound.placeholder && bound.service.key_parameters.iter().any(|parameter| parameter == name)
    })
}

impl SelectedKey {
    /// Returns the current value of the selected API key, or the reason why the proxy blocks that API.
    pub(crate) fn active_key(&self) -> Result<Arc<ActiveKey>, Refusal> {
        self.bound.active_key().ok_or_else(|| self.bound.refusal())
    }

    /// Returns whether a URL parameter of this name can hold the key, so that it must be removed from the request.
    pub(crate) fn is_key_parameter_name(&self, parameter: &str) -> bool {
        self.scope
            .as_ref()
            .is_some_and(|scope| scope.is_signature_parameter(parameter))
            || self.bound.service.key_parameters.iter().any(|name| name == parameter)
    }
}

/// Inserts the real API keys into a request's headers, and removes all other credentials. Returns the AWS credentials
/// if the request must be signed.
pub(crate) fn insert_keys(
    headers: &mut HeaderMap,
    selected: &[SelectedKey],
    active_keys: &[Arc<ActiveKey>],
) -> Result<Option<(Credentials, Scope)>, Refusal> {
    let mut new_headers = HeaderMap::new();
    let mut aws_signing = None;
    // Hosts that also accept other credentials keep them.
    let mut headers_to_remove = Vec::new();
    for (selected, active_key) in selected.iter().zip(active_keys) {
        let auth_method = active_key.auth_method(selected.site_index);
        if let (Some(AuthMethod::Aws(credentials)), Some(scope)) = (auth_method, &selected.scope) {
            aws_signing = Some((credentials.clone(), scope.clone()));
            headers_to_remove.extend(CREDENTIAL_HEADERS);
            continue;
        }
        let placement = selected
            .bound
            .service
            .sites
            .get(selected.site_index)
            .map(|site| &site.placement);
        match placement {
            Some(KeyPlacement::Placeholder) => {}
            Some(KeyPlacement::Header(name)) => {
                headers_to_remove.extend(CREDENTIAL_HEADERS.into_iter().chain([name.clone()]))
            }
            _ => headers_to_remove.extend(CREDENTIAL_HEADERS),
        }

        let count_before = new_headers.len();
        let is_access_token = placement == Some(&KeyPlacement::AnthropicAccessToken);
        if is_access_token {
            add_anthropic_beta(headers)?;
        }
        for name in placement
            .filter(|_| !is_access_token)
            .into_iter()
            .flat_map(credential_headers)
        {
            for value in headers.get_all(&name) {
                if let Some(value) =
                    substitute_key(value.as_bytes(), &selected.bound.placeholder, active_key.key.expose())
                {
                    let value = secret_value(value).map_err(|_| Refusal::Ambiguous("a login field is invalid"))?;
                    new_headers.insert(name.clone(), value);
                }
            }
        }
        if let (true, Some(AuthMethod::Field(name, value))) = (new_headers.len() == count_before, auth_method) {
            new_headers.insert(name.clone(), value.clone());
        }
    }

    for name in headers_to_remove {
        headers.remove(name);
    }
    for (name, value) in new_headers {
        if let Some(name) = name {
            headers.insert(name, value);
        }
    }
    Ok(aws_signing)
}

/// Adds the beta feature without which Anthropic rejects access tokens to those that the program has asked for.
fn add_anthropic_beta(headers: &mut HeaderMap) -> Result<(), Refusal> {
    const NAME: HeaderName = HeaderName::from_static("anthropic-beta");
    let requested = headers.get_all(NAME).iter().map(HeaderValue::as_bytes);
    let features: Vec<&[u8]> = requested.chain([&b"oauth-2025-04-20"[..]]).collect();
    let value = HeaderValue::from_bytes(&features.join(&b','));
    headers.insert(
        NAME,
        value.map_err(|_| Refusal::Ambiguous("its anthropic-beta field is invalid"))?,
    );
    Ok(())
}

/// Returns a header value with the real API key `key` in place of the placeholder, or `None` if it has no placeholder.
fn substitute_key(value: &[u8], placeholder: &str, key: &[u8]) -> Option<Zeroizing<Vec<u8>>> {
    const BASIC: &[u8] = b"Basic ";
    match value.split_at_checked(BASIC.len()) {
        Some((scheme, encoded)) if scheme.eq_ignore_ascii_case(BASIC) => {
            let pair = Zeroizing::new(STANDARD.decode(encoded.trim_ascii()).ok()?);
            let pair = replace_all(&pair, placeholder.as_bytes(), key)?;
            Some(Zeroizing::new(
                format!("Basic {}", STANDARD.encode(&*pair)).into_bytes(),
            ))
        }
        _ => replace_all(value, placeholder.as_bytes(), key),
    }
}

/// Returns the text with `new` in place of each `old`, or `None` if there is no `old`.
pub(crate) fn replace_all(text: &[u8], old: &[u8], new: &[u8]) -> Option<Zeroizing<Vec<u8>>> {
    let find_old = |text: &[u8]| text.windows(old.len().max(1)).position(|part| part == old);
    let mut rest = text;
    // The full capacity is reserved, because a growing vector would leave copies of the key in memory.
    let mut result = Zeroizing::new(Vec::with_capacity(
        text.len() + new.len() * (1 + text.len() / old.len().max(1)),
    ));
    let mut found = false;
    while let Some((before, after)) = find_old(rest).and_then(|at| rest.split_at_checked(at)) {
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
