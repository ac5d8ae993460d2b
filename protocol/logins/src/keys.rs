//! The keys that an issuer publishes (a JSON Web Key Set, RFC 7517), in one form: nodes vote on each key, and must write it
//! alike.

use serde_json::{Map, Value};
use symbolon_wire::limits::{ISSUER_KEY_BYTES_MAX, ISSUER_KEYS_MAX};
use symbolon_wire::v1;

use crate::token::decoding_key;

/// Largest key set, bytes.
pub const KEYS_BYTES_MAX: usize = 256 * 1024;

/// Why a key set cannot be used.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum BadKeys {
    /// Not the JSON of a key set.
    #[error("this is no key set: a JSON object with a list of 'keys'")]
    Form,
    /// It has no key that can check signatures.
    #[error("none of the {0} keys there can check signatures")]
    None(usize),
    /// More keys than any issuer has.
    #[error("{0} keys there can check signatures; at most {ISSUER_KEYS_MAX} are allowed")]
    TooMany(usize),
}

/// The members of each kind of public key, as RFC 7638 orders them.
const KINDS: [(&str, &[&str]); 3] = [
    ("RSA", &["e", "kty", "n"]),
    ("EC", &["crv", "kty", "x", "y"]),
    ("OKP", &["crv", "kty", "x"]),
];

/// The keys of a set that can check signatures, ascending and each once. Others are left out: symmetric ones, those for
/// encryption, kinds that this build does not know, and those that are too short or too long.
///
/// # Errors
/// [`BadKeys`].
pub fn read(json: &[u8]) -> Result<Vec<v1::IssuerKey>, BadKeys> {
    let set: Value = serde_json::from_slice(json).map_err(|_| BadKeys::Form)?;
    let all = set.get("keys").and_then(Value::as_array).ok_or(BadKeys::Form)?;
    let mut keys: Vec<v1::IssuerKey> = all.iter().filter_map(Value::as_object).filter_map(key).collect();
    keys.sort_unstable_by(|one, other| (&one.id, &one.jwk).cmp(&(&other.id, &other.jwk)));
    keys.dedup();
    match keys.len() {
        0 => Err(BadKeys::None(all.len())),
        1..=ISSUER_KEYS_MAX => Ok(keys),
        count => Err(BadKeys::TooMany(count)),
    }
}

fn key(found: &Map<String, Value>) -> Option<v1::IssuerKey> {
    let text = |name: &str| found.get(name).and_then(Value::as_str);
    let (_, members) = KINDS.iter().find(|(kind, _)| text("kty") == Some(kind))?;
    // SPIFFE has a purpose of its own for them.
    let signs = |purpose: &Value| matches!(purpose.as_str(), Some("sig" | "jwt-svid"));
    if found.get("use").is_some_and(|purpose| !signs(purpose)) {
        return None;
    }
    let checks = |uses: &Value| {
        uses.as_array()
            .is_some_and(|uses| uses.iter().any(|one| one.as_str() == Some("verify")))
    };
    if found.get("key_ops").is_some_and(|uses| !checks(uses)) {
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
