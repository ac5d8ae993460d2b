//! The keys that an issuer publishes (a JSON Web Key Set, RFC 7517), in canonical form: nodes vote on each key, so they
//! must encode it identically.

use serde_json::{Map, Value};
use symbolon_wire::limits::{ISSUER_KEY_BYTES_MAX, ISSUER_KEYS_MAX};
use symbolon_wire::v1;

use crate::token::decoding_key;

/// Maximum size of an OIDC issuer's JSON Web Key Set, in bytes.
pub const KEYS_BYTES_MAX: usize = 256 * 1024;

/// The reason why an issuer's JSON Web Key Set cannot be used.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum KeySetError {
    /// The document is not a JSON object with a list of `keys`.
    #[error("invalid key set: expected a JSON object with a list of 'keys'")]
    Malformed,
    /// None of the set's keys can verify signatures.
    #[error("none of the {0} keys in the key set can verify signatures")]
    NoUsableKeys(usize),
    /// The OIDC issuer's key set has more signing keys than the limit allows.
    #[error("the key set has {0} keys that can verify signatures; at most {ISSUER_KEYS_MAX} are allowed")]
    TooMany(usize),
}

/// The required members of each type of public key, in the order of RFC 7638.
const KEY_TYPE_MEMBERS: [(&str, &[&str]); 3] = [
    ("RSA", &["e", "kty", "n"]),
    ("EC", &["crv", "kty", "x", "y"]),
    ("OKP", &["crv", "kty", "x"]),
];

/// Parses a key set, and returns the keys that can verify signatures, sorted and without duplicates. It omits symmetric
/// keys, encryption keys, types that this build does not know, and keys that are too short or too long.
///
/// # Errors
/// [`KeySetError`].
pub fn parse_key_set(json: &[u8]) -> Result<Vec<v1::IssuerKey>, KeySetError> {
    let set: Value = serde_json::from_slice(json).map_err(|_| KeySetError::Malformed)?;
    let published = set
        .get("keys")
        .and_then(Value::as_array)
        .ok_or(KeySetError::Malformed)?;
    let mut keys: Vec<v1::IssuerKey> = published
        .iter()
        .filter_map(Value::as_object)
        .filter_map(canonical_key)
        .collect();
    keys.sort_unstable_by(|a, b| (&a.id, &a.jwk).cmp(&(&b.id, &b.jwk)));
    keys.dedup();
    match keys.len() {
        0 => Err(KeySetError::NoUsableKeys(published.len())),
        1..=ISSUER_KEYS_MAX => Ok(keys),
        count => Err(KeySetError::TooMany(count)),
    }
}

fn canonical_key(object: &Map<String, Value>) -> Option<v1::IssuerKey> {
    let text = |name: &str| object.get(name).and_then(Value::as_str);
    let (_, members) = KEY_TYPE_MEMBERS.iter().find(|(kind, _)| text("kty") == Some(kind))?;
    // SPIFFE uses its own `use` value for signing keys.
    let is_for_signing = |purpose: &Value| matches!(purpose.as_str(), Some("sig" | "jwt-svid"));
    if object.get("use").is_some_and(|purpose| !is_for_signing(purpose)) {
        return None;
    }
    let allows_verify = |operations: &Value| {
        operations
            .as_array()
            .is_some_and(|operations| operations.iter().any(|operation| operation.as_str() == Some("verify")))
    };
    if object
        .get("key_ops")
        .is_some_and(|operations| !allows_verify(operations))
    {
        return None;
    }
    let members: Option<Vec<String>> = members
        .iter()
        .map(|name| Some(format!("{name:?}:{}", serde_json::to_string(text(name)?).ok()?)))
        .collect();
    let jwk = format!("{{{}}}", members?.join(","));
    let id = text("kid").unwrap_or_default().to_owned();
    let fits = jwk.len() + id.len() <= ISSUER_KEY_BYTES_MAX;
    (fits && decoding_key(&jwk).is_some()).then_some(v1::IssuerKey { id, jwk })
}
