//! An OIDC issuer for tests.

use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use symbolon_crypto::sign::SigningKey;
use symbolon_wire::v1;

/// A key with which a test issuer signs tokens.
pub struct IssuerSigningKey {
    id: String,
    key: SigningKey,
}

impl IssuerSigningKey {
    /// Wraps a signing key with its key id.
    #[must_use]
    pub fn new(id: &str, key: SigningKey) -> Self {
        Self { id: id.to_owned(), key }
    }

    /// Returns the JSON Web Key Set that an issuer with only this key would publish.
    #[must_use]
    pub fn key_set_json(&self) -> String {
        let point = self.key.verifying_key().spki();
        let (x, y) = point.split_at(point.len() - 32);
        let (_, x) = x.split_at(x.len() - 32);
        let x = URL_SAFE_NO_PAD.encode(x);
        let y = URL_SAFE_NO_PAD.encode(y);
        let id = &self.id;
        format!(
            r#"{{"keys":[{{"kty":"EC","crv":"P-256","kid":"{id}","use":"sig","alg":"ES256","x":"{x}","y":"{y}"}}]}}"#
        )
    }

    /// Returns the public key.
    #[must_use]
    pub fn public_key(&self) -> v1::IssuerKey {
        let keys = crate::keys::parse_key_set(self.key_set_json().as_bytes()).expect("a key set");
        keys.into_iter().next().expect("one key")
    }

    /// Returns a signed token with this JSON as its claims.
    #[must_use]
    pub fn token(&self, claims: &str) -> String {
        let header = format!(r#"{{"alg":"ES256","typ":"JWT","kid":"{}"}}"#, self.id);
        self.token_with_header(&header, claims)
    }

    /// Returns a signed token with this header and these claims.
    #[must_use]
    pub fn token_with_header(&self, header: &str, claims: &str) -> String {
        let message = [header, claims].map(|part| URL_SAFE_NO_PAD.encode(part)).join(".");
        let signature = URL_SAFE_NO_PAD.encode(self.key.sign(message.as_bytes()));
        format!("{message}.{signature}")
    }
}
