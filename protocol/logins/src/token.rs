//! Reads a signed token (RFC 7519). It reads strictly: if two readers understood a claim differently, a job could log in as
//! another.

use std::collections::BTreeMap;
use std::fmt;

use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use jsonwebtoken::jwk::Jwk;
use jsonwebtoken::{Algorithm, DecodingKey, Validation};
use serde::de::{Error as _, IgnoredAny, MapAccess, SeqAccess, Visitor};
use serde::{Deserialize, Deserializer};
use symbolon_wire::v1;

/// Longest token, bytes. GitHub's have 2 KiB, Kubernetes' 1 KiB.
pub const TOKEN_BYTES_MAX: usize = 16 * 1024;

/// The accepted signatures. All need a private key, so nodes can check tokens but cannot make them.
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

/// Why a token cannot be read.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum BadToken {
    /// Larger than any token.
    #[error("it has {0} bytes; at most {TOKEN_BYTES_MAX} are allowed")]
    TooLong(usize),
    /// Not three parts.
    #[error("it is no token: it has not three parts, with dots between them")]
    Parts,
    /// A part is not in base64, or a part that is no JSON object. Two claims of one name count as none.
    #[error("{0} is no JSON object, or names a claim twice")]
    Form(&'static str),
    /// Signed in a way that is not accepted.
    #[error("it is signed with {0}; only public-key signatures count: RS256, ES256, EdDSA and their like")]
    Algorithm(String),
    /// It demands something that this build does not know.
    #[error("its header has 'crit', whose demands this build does not know")]
    Critical,
    /// A claim is missing, or has another type.
    #[error("the claim '{name}' {what}")]
    Claim {
        /// The claim.
        name: &'static str,
        /// What is wrong.
        what: &'static str,
    },
}

/// A token whose signature is not checked yet.
pub struct Token<'a> {
    text: &'a str,
    algorithm: Algorithm,
    key_id: String,
    /// `iss`.
    pub issuer: String,
    /// `aud`: the only one.
    pub audience: String,
    /// `exp`, s since 1970.
    pub expires_s: u64,
    /// `iat`, s since 1970.
    pub issued_s: u64,
    /// `nbf`, s since 1970, if it has one.
    pub not_before_s: Option<u64>,
    /// All claims whose values are texts, numbers or true and false, by name. Those in an object are named like a path:
    /// `kubernetes.io/namespace`. Each text in a list is a claim of its own, `groups[deployers]`, with the value `true`.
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
    /// Reads a token; spaces around it do not count.
    ///
    /// # Errors
    /// [`BadToken`].
    pub fn read(text: &'a str) -> Result<Self, BadToken> {
        let text = text.trim();
        if text.len() > TOKEN_BYTES_MAX {
            return Err(BadToken::TooLong(text.len()));
        }
        let parts: Vec<&str> = text.split('.').collect();
        let [header, claims, _signature] = parts.as_slice() else {
            return Err(BadToken::Parts);
        };
        let (header, claims) = (object(header, "its header")?, object(claims, "its content")?);
        if header.contains_key("crit") {
            return Err(BadToken::Critical);
        }
        let named = header.get("alg").and_then(Claim::text).unwrap_or_default();
        let algorithm = ALGORITHMS.iter().find(|(name, _)| *name == named);
        let (_, algorithm) = algorithm.ok_or_else(|| BadToken::Algorithm(named.chars().take(16).collect()))?;
        let time = |name| match claims.get(name) {
            None => Ok(None),
            Some(Claim::Number(seconds)) => Ok(Some(*seconds)),
            Some(_) => Err(BadToken::Claim {
                name,
                what: "is no time in seconds",
            }),
        };
        let missing = |name| BadToken::Claim {
            name,
            what: "is missing",
        };
        let text_of = |name| match claims.get(name) {
            None => Err(missing(name)),
            Some(Claim::Text(text)) if !text.is_empty() => Ok(text.clone()),
            Some(_) => Err(BadToken::Claim {
                name,
                what: "is no text",
            }),
        };
        let mut plain = BTreeMap::new();
        if !flatten("", &claims, &mut plain) {
            return Err(BadToken::Form("its content"));
        }
        let subject = text_of("sub")?;
        // Tokens of SPIFFE need no issuer: it is the trust domain.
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
            claims: plain,
        })
    }

    /// Whether it names this key, or none at all.
    #[must_use]
    pub fn may_be_signed_by(&self, key: &v1::IssuerKey) -> bool {
        self.key_id.is_empty() || self.key_id == key.id
    }

    /// Whether this key has signed it.
    #[must_use]
    pub fn is_signed_by(&self, key: &v1::IssuerKey) -> bool {
        let Some(key) = decoding_key(&key.jwk) else {
            return false;
        };
        let mut only_signature = Validation::new(self.algorithm);
        only_signature.required_spec_claims.clear();
        only_signature.validate_exp = false;
        only_signature.validate_aud = false;
        jsonwebtoken::decode::<IgnoredAny>(self.text, &key, &only_signature).is_ok()
    }
}

/// The key in this JSON, if it can check signatures.
pub(crate) fn decoding_key(jwk: &str) -> Option<DecodingKey> {
    let jwk: Jwk = serde_json::from_str(jwk).ok()?;
    DecodingKey::from_jwk(&jwk).ok()
}

/// The one audience. Kubernetes and SPIFFE write it as a list.
fn only_audience(claims: &BTreeMap<String, Claim>) -> Result<String, BadToken> {
    let wrong = |what| BadToken::Claim { name: "aud", what };
    let found = claims.get("aud").ok_or(wrong("is missing"))?;
    let only = match found {
        Claim::List(all) => match all.as_slice() {
            [only] => only,
            _ => return Err(wrong("names not exactly one audience")),
        },
        one => one,
    };
    only.text().map(str::to_owned).ok_or(wrong("is no text"))
}

fn object(part: &str, what: &'static str) -> Result<BTreeMap<String, Claim>, BadToken> {
    let bytes = URL_SAFE_NO_PAD.decode(part).map_err(|_| BadToken::Form(what))?;
    match serde_json::from_slice(&bytes) {
        Ok(Claim::Object(claims)) => Ok(claims),
        _ => Err(BadToken::Form(what)),
    }
}

/// Collects plain values. `false` if two of them get one name.
fn flatten(above: &str, claims: &BTreeMap<String, Claim>, into: &mut BTreeMap<String, String>) -> bool {
    claims.iter().all(|(name, claim)| {
        let name = match above {
            "" => name.clone(),
            above => format!("{above}/{name}"),
        };
        let text = match claim {
            Claim::Text(text) => text.clone(),
            Claim::Number(number) => number.to_string(),
            Claim::Truth(truth) => truth.to_string(),
            Claim::Object(within) => return flatten(&name, within, into),
            // A tag holds one value, so each member of a list gets its own: `groups[deployers]`.
            Claim::List(members) if name != "aud" => {
                for member in members.iter().filter_map(Claim::text) {
                    into.entry(format!("{name}[{member}]"))
                        .or_insert_with(|| true.to_string());
                }
                return true;
            }
            Claim::List(_) | Claim::Other => return true,
        };
        into.insert(name, text).is_none()
    })
}

/// A JSON value. An object that has a name twice is refused.
#[derive(Debug, Clone, PartialEq)]
enum Claim {
    Text(String),
    /// Not negative; without its fraction.
    Number(u64),
    Truth(bool),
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
    fn deserialize<D: Deserializer<'de>>(from: D) -> Result<Self, D::Error> {
        from.deserialize_any(Reading)
    }
}

struct Reading;

impl<'de> Visitor<'de> for Reading {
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
        // 2^53: above it, a float skips whole numbers.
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

    fn visit_bool<E>(self, truth: bool) -> Result<Claim, E> {
        Ok(Claim::Truth(truth))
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
            let twice = object.insert(name, value).is_some();
            #[cfg(feature = "sabotage")]
            let twice = twice && !symbolon_sabotage::Bug::ClaimTwice.on();
            if twice {
                return Err(A::Error::custom("a name comes twice"));
            }
        }
        Ok(Claim::Object(object))
    }
}
