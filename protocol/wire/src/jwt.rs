//! The JWTs that the cluster issues, and the documents that publish its keys (docs/specs/signing.md).
//!
//! t nodes must build identical bytes, even if they run different builds. This module therefore writes the JSON itself,
//! and test vectors fix every byte.

use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use symbolon_crypto::Hash;
use symbolon_crypto::enc::sha256;
use symbolon_crypto::secret::SecretBytes;

/// The path of the OIDC discovery document, below the issuer URL.
pub const DISCOVERY_PATH: &str = ".well-known/openid-configuration";
/// The path of the key set (JWKS), below the issuer URL.
pub const KEY_SET_PATH: &str = "jwks.json";

/// The claims of a token.
#[derive(Debug, Clone, Copy)]
pub struct Claims<'a> {
    /// The issuer URL (`iss`).
    pub issuer: &'a str,
    /// The principal's SPIFFE ID (`sub`).
    pub subject: &'a str,
    /// The service that may accept the token (`aud`).
    pub audience: &'a str,
    /// The start of the token's validity, in seconds since 1970 (`iat`).
    pub start_s: u64,
    /// The end of the token's validity, in seconds since 1970 (`exp`).
    pub end_s: u64,
    /// The principal's id (`registration`). Unlike its name, it is never reused.
    pub registration: &'a [u8; 16],
    /// The person or team that is responsible for the principal (`owner`).
    pub owner: &'a str,
    /// The principal's groups (`groups`).
    pub groups: &'a [String],
    /// The agent that acts for the subject (`act`, RFC 8693), or `None` if the subject acts itself.
    pub actor: Option<Actor<'a>>,
}

/// The agent that holds a token whose subject is a person.
#[derive(Debug, Clone, Copy)]
pub struct Actor<'a> {
    /// The agent's SPIFFE ID (`act.sub`).
    pub subject: &'a str,
    /// The agent's id (`act.registration`).
    pub registration: &'a [u8; 16],
}

impl Claims<'_> {
    /// Returns the text that the key with the id `key_id` signs: the encoded header, a dot, and the encoded claims.
    #[must_use]
    pub fn signing_input(&self, key_id: &[u8]) -> String {
        let header = format!(r#"{{"alg":"RS256","kid":"{}","typ":"JWT"}}"#, format_key_id(key_id));
        let groups: Vec<String> = self.groups.iter().map(|group| json_string(group)).collect();
        let actor = self.actor.map(|actor| {
            format!(
                r#","act":{{"sub":{},"registration":"{}"}}"#,
                json_string(actor.subject),
                hex::encode(actor.registration)
            )
        });
        let claims = format!(
            r#"{{"iss":{},"sub":{},"aud":{},"iat":{},"exp":{},"registration":"{}","owner":{},"groups":[{}]{}}}"#,
            json_string(self.issuer),
            json_string(self.subject),
            json_string(self.audience),
            self.start_s,
            self.end_s,
            hex::encode(self.registration),
            json_string(self.owner),
            groups.join(","),
            actor.unwrap_or_default()
        );
        format!("{}.{}", URL_SAFE_NO_PAD.encode(header), URL_SAFE_NO_PAD.encode(claims))
    }
}

/// Joins a token's signing input and its signature into the finished JWT.
#[must_use]
pub fn assemble(signing_input: &str, signature: &SecretBytes) -> SecretBytes {
    // The capacity suffices, so the text never moves and leaves no copy behind.
    let mut token = String::with_capacity(signing_input.len() + 2 * signature.len() + 8);
    token.push_str(signing_input);
    token.push('.');
    URL_SAFE_NO_PAD.encode_string(signature.expose(), &mut token);
    SecretBytes::from_vec(token.into_bytes())
}

/// Returns the id of the RSA key with this big-endian modulus, which is its JWK thumbprint (RFC 7638).
#[must_use]
pub fn key_id(modulus: &[u8]) -> Hash {
    let members = format!(
        r#"{{"e":"AQAB","kty":"RSA","n":"{}"}}"#,
        URL_SAFE_NO_PAD.encode(modulus)
    );
    sha256(members.as_bytes())
}

/// Formats a key id as it appears in the `kid` of tokens and key sets.
#[must_use]
pub fn format_key_id(key_id: &[u8]) -> String {
    URL_SAFE_NO_PAD.encode(key_id)
}

/// Returns the JSON Web Key (RFC 7517) of the RSA key with this big-endian modulus.
#[must_use]
pub fn json_web_key(modulus: &[u8]) -> String {
    format!(
        r#"{{"kty":"RSA","use":"sig","alg":"RS256","kid":"{}","n":"{}","e":"AQAB"}}"#,
        format_key_id(&key_id(modulus)),
        URL_SAFE_NO_PAD.encode(modulus)
    )
}

/// Quotes text as a JSON string. It escapes only what JSON requires.
fn json_string(text: &str) -> String {
    let mut quoted = String::from('"');
    for character in text.chars() {
        match character {
            '"' | '\\' => quoted.extend(['\\', character]),
            '\0'..='\x1f' => quoted.push_str(&format!("\\u{:04x}", u32::from(character))),
            _ => quoted.push(character),
        }
    }
    quoted + "\""
}
