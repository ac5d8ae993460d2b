//! Parses a signed JWT (RFC 7519). Parsing is strict: if two parsers understood a claim differently, a job could log in
//! as another.

use std::collections::BTreeMap;
use std::fmt;

use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use jsonwebtoken::jwk::Jwk;
use jsonwebtoken::{Algorithm, DecodingKey, Validation};
use serde::de::{Error as _, IgnoredAny, MapAccess, SeqAccess, Visitor};
use serde::{Deserialize, Deserializer};
use symbolon_wire::v1;

/// Maximum size of an OIDC token, in bytes. GitHub's tokens have 2 KiB, and Kubernetes' have 1 KiB.
pub const TOKEN_BYTES_MAX: usize = 16 * 1024;

/// The signature algorithms that are accepted for OIDC tokens. All are asymmetric, so nodes can verify tokens but
/// cannot forge them.
const ALGORITHMS: [(&str, Algorithm); 9] = [
    ("RS256", Algorithm::RS256),
    ("RS384", Algorithm::RS384),
    ("RS512", Algorithm::RS512),
    ("PS256", Algorithm::PS256),
    ("PS384", Algorithm::PS384),
    ("PS512", Algorithm::PS512),
    ("ES256", Algorithm::ES256),
    ("ES384", Algorithm::ES384),
    ("EdDSA", Algorithm::EdDSA),
];

/// The reason why an OIDC token (JWT) cannot be parsed.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum TokenParseError {
    /// The token exceeds the size limit.
    #[error("it has {0} bytes; at most {TOKEN_BYTES_MAX} are allowed")]
    TooLong(usize),
    /// The token does not have three dot-separated parts.
    #[error("it is no token: it has not three parts, with dots between them")]
    WrongPartCount,
    /// A dot-separated part of the JWT is not valid base64, is not a JSON object, or has a duplicate member name.
    #[error("{0} is no JSON object, or names a claim twice")]
    MalformedPart(&'static str),
    /// The token is signed with an algorithm that is not accepted.
    #[error("it is signed with {0}; only public-key signatures count: RS256, ES256, EdDSA and their like")]
    UnsupportedAlgorithm(String),
    /// The header has `crit`, which requires extensions that this build does not support.
    #[error("its header has 'crit', whose demands this build does not know")]
    CriticalHeader,
    /// A required claim is missing, or a claim has the wrong type.
    #[error("the claim '{name}' {what}")]
    InvalidClaim {
        /// The claim's name.
        name: &'static str,
        /// The description of the problem.
        what: &'static str,
    },
}

/// A parsed JWT whose signature has not been verified yet.
pub struct Token<'a> {
    text: &'a str,
    algorithm: Algorithm,
    key_id: String,
    /// The issuer, from the `iss` claim.
    pub issuer: String,
    /// The single audience, from the `aud` claim.
    pub audience: String,
    /// The expiry time (`exp`), in seconds since 1970.
    pub expires_s: u64,
    /// The time of issue (`iat`), in seconds since 1970.
    pub issued_s: u64,
    /// The start of validity (`nbf`), in seconds since 1970, if the token has one.
    pub not_before_s: Option<u64>,
    /// All claims whose values are strings, numbers or booleans, by name. Claims in an object are named like a path:
    /// `kubernetes.io/namespace`. Each string in a list is a claim of its own, `groups[deployers]`, with the value
    /// `true`.
    pub claims: BTreeMap<String, String>,
}

impl fmt::Debug for Token<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Token")
            .field("issuer", &self.issuer)
            .finish_non_exhaustive()
    }
}

impl<'a> Token<'a> {
    /// Parses a token, ignoring surrounding whitespace.
    ///
    /// # Errors
    /// [`TokenParseError`].
    pub fn parse(text: &'a str) -> Result<Self, TokenParseError> {
        let text = text.trim();
        if text.len() > TOKEN_BYTES_MAX {
            return Err(TokenParseError::TooLong(text.len()));
        }
        let parts: Vec<&str> = text.split('.').collect();
        let [header, claims, _signature] = parts.as_slice() else {
            return Err(TokenParseError::WrongPartCount);
        };
        let header = decode_object(header, "its header")?;
        let claims = decode_object(claims, "its content")?;

        if header.contains_key("crit") {
            return Err(TokenParseError::CriticalHeader);
        }
        let algorithm_name = header.get("alg").and_then(Claim::text).unwrap_or_default();
        let algorithm = ALGORITHMS.iter().find(|(name, _)| *name == algorithm_name);
        let (_, algorithm) = algorithm
            .ok_or_else(|| TokenParseError::UnsupportedAlgorithm(algorithm_name.chars().take(16).collect()))?;

        let time = |name| match claims.get(name) {
            None => Ok(None),
            Some(Claim::Number(seconds)) => Ok(Some(*seconds)),
            Some(_) => Err(TokenParseError::InvalidClaim {
                name,
                what: "is no time in seconds",
            }),
        };
        let missing = |name| TokenParseError::InvalidClaim {
            name,
            what: "is missing",
        };
        let text_of = |name| match claims.get(name) {
            None => Err(missing(name)),
            Some(Claim::Text(text)) if !text.is_empty() => Ok(text.clone()),
            Some(_) => Err(TokenParseError::InvalidClaim {
                name,
                what: "is no text",
            }),
        };

        let mut flat_claims = BTreeMap::new();
        if !flatten("", &claims, &mut flat_claims) {
            return Err(TokenParseError::MalformedPart("its content"));
        }
        let subject = text_of("sub")?;
        // SPIFFE tokens need no `iss`: their issuer is the trust domain.
        let domain = subject
            .strip_prefix("spiffe://")
            .and_then(|rest| rest.split('/').next());
        let issuer = match (text_of("iss"), domain) {
            (Err(_), Some(domain)) if !claims.contains_key("iss") => format!("https://{domain}"),
            (issuer, _) => issuer?,
        };
        Ok(Self {
            text,
            algorithm: *algorithm,
            key_id: header.get("kid").and_then(Claim::text).unwrap_or_default().to_owned(),
            issuer,
            audience: only_audience(&claims)?,
            expires_s: time("exp")?.ok_or(missing("exp"))?,
            issued_s: time("iat")?.ok_or(missing("iat"))?,
            not_before_s: time("nbf")?,
            claims: flat_claims,
        })
    }

    /// Returns whether `key` may have signed this OIDC token: the token's header names either that key or no key at
    /// all.
    #[must_use]
    pub fn may_be_signed_by(&self, key: &v1::IssuerKey) -> bool {
        self.key_id.is_empty() || self.key_id == key.id
    }

    /// Returns whether the token has a valid signature by this key.
    #[must_use]
    pub fn is_signed_by(&self, key: &v1::IssuerKey) -> bool {
        let Some(key) = decoding_key(&key.jwk) else {
            return false;
        };
        let mut validation = Validation::new(self.algorithm);
        validation.required_spec_claims.clear();
        validation.validate_exp = false;
        validation.validate_aud = false;
        jsonwebtoken::decode::<IgnoredAny>(self.text, &key, &validation).is_ok()
    }
}

/// Parses a JWK, and returns its key if it can verify signatures.
pub(crate) fn decoding_key(jwk: &str) -> Option<DecodingKey> {
    let jwk: Jwk = serde_json::from_str(jwk).ok()?;
    DecodingKey::from_jwk(&jwk).ok()
}

/// Returns the token's only audience. Kubernetes and SPIFFE write it as a list.
fn only_audience(claims: &BTreeMap<String, Claim>) -> Result<String, TokenParseError> {
    let invalid = |what| TokenParseError::InvalidClaim { name: "aud", what };
    let audience = claims.get("aud").ok_or(invalid("is missing"))?;
    let single_audience = match audience {
        Claim::List(audiences) => match audiences.as_slice() {
            [only] => only,
            _ => return Err(invalid("names not exactly one audience")),
        },
        single => single,
    };
    single_audience.text().map(str::to_owned).ok_or(invalid("is no text"))
}

fn decode_object(part: &str, part_name: &'static str) -> Result<BTreeMap<String, Claim>, TokenParseError> {
    let bytes = URL_SAFE_NO_PAD
        .decode(part)
        .map_err(|_| TokenParseError::MalformedPart(part_name))?;
    match serde_json::from_slice(&bytes) {
        Ok(Claim::Object(claims)) => Ok(claims),
        _ => Err(TokenParseError::MalformedPart(part_name)),
    }
}

/// Flattens nested claims into `output`. Returns `false` if two values get the same name.
fn flatten(prefix: &str, claims: &BTreeMap<String, Claim>, output: &mut BTreeMap<String, String>) -> bool {
    claims.iter().all(|(name, claim)| {
        let name = match prefix {
            "" => name.clone(),
            prefix => format!("{prefix}/{name}"),
        };
        let text = match claim {
            Claim::Text(text) => text.clone(),
            Claim::Number(number) => number.to_string(),
            Claim::Bool(flag) => flag.to_string(),
            Claim::Object(nested) => return flatten(&name, nested, output),
            // A Cedar tag holds one value, so each member of a list gets its own tag: `groups[deployers]`.
            Claim::List(members) if name != "aud" => {
                for member in members.iter().filter_map(Claim::text) {
                    output
                        .entry(format!("{name}[{member}]"))
                        .or_insert_with(|| true.to_string());
                }
                return true;
            }
            Claim::List(_) | Claim::Other => return true,
        };
        output.insert(name, text).is_none()
    })
}

/// The JSON value of a claim. Parsing it rejects an object that has a duplicate name.
#[derive(Debug, Clone, PartialEq)]
enum Claim {
    Text(String),
    /// A claim value that is a non-negative JSON number. Any fractional part is dropped.
    Number(u64),
    Bool(bool),
    List(Vec<Claim>),
    Object(BTreeMap<String, Claim>),
    /// Null, or a negative number.
    Other,
}

impl Claim {
    fn text(&self) -> Option<&str> {
        match self {
            Self::Text(text) => Some(text),
            _ => None,
        }
    }
}

impl<'de> Deserialize<'de> for Claim {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_any(ClaimVisitor)
    }
}

struct ClaimVisitor;

impl<'de> Visitor<'de> for ClaimVisitor {
    type Value = Claim;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a JSON value")
    }

    fn visit_str<E>(self, text: &str) -> Result<Claim, E> {
        Ok(Claim::Text(text.to_owned()))
    }

    fn visit_u64<E>(self, number: u64) -> Result<Claim, E> {
        Ok(Claim::Number(number))
    }

    fn visit_i64<E>(self, _: i64) -> Result<Claim, E> {
        Ok(Claim::Other)
    }

    fn visit_f64<E>(self, number: f64) -> Result<Claim, E> {
        // The limit is 2^53, above which a float cannot represent every integer.
        #[expect(
            clippy::cast_possible_truncation,
            clippy::cast_sign_loss,
            reason = "the range is checked, and a time may have a fraction"
        )]
        Ok(match (0.0..=9_007_199_254_740_992.0).contains(&number) {
            true => Claim::Number(number as u64),
            false => Claim::Other,
        })
    }

    fn visit_bool<E>(self, flag: bool) -> Result<Claim, E> {
        Ok(Claim::Bool(flag))
    }

    fn visit_unit<E>(self) -> Result<Claim, E> {
        Ok(Claim::Other)
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut sequence: A) -> Result<Claim, A::Error> {
        let mut list = Vec::new();
        while let Some(next) = sequence.next_element()? {
            list.push(next);
        }
        Ok(Claim::List(list))
    }

    fn visit_map<A: MapAccess<'de>>(self, mut map: A) -> Result<Claim, A::Error> {
        let mut object = BTreeMap::new();
        while let Some((name, value)) = map.next_entry::<String, Claim>()? {
            let is_duplicate = object.insert(name, value).is_some();
            #[cfg(feature = "sabotage")]
            let is_duplicate = is_duplicate && !symbolon_sabotage::Bug::ClaimTwice.on();
            if is_duplicate {
                return Err(A::Error::custom("a name comes twice"));
            }
        }
        Ok(Claim::Object(object))
    }
}
