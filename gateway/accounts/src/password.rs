//! Passwords, which are never printed.

use std::fmt;

use rand::distr::{Alphanumeric, SampleString};
use serde::{Deserialize, Deserializer, Serialize, Serializer};
use zeroize::Zeroizing;

/// Letters and digits between two hyphens.
const GROUP: usize = 8;
const GROUPS: usize = 4;

/// A password.
pub struct Password(Zeroizing<String>);

impl Password {
    /// A new one, of 190 random bits. It needs no quoting in URLs, JSON and shells, and has the hyphens that some servers
    /// demand as special characters.
    #[must_use]
    pub fn random() -> Self {
        let mut text = Zeroizing::new(String::with_capacity((GROUP + 1) * GROUPS));
        for group in 0..GROUPS {
            if group > 0 {
                text.push('-');
            }
            Alphanumeric.append_string(&mut rand::rng(), &mut text, GROUP);
        }
        Self(text)
    }

    /// The password in `text`.
    #[must_use]
    pub fn new(text: &str) -> Self {
        Self(Zeroizing::new(text.to_owned()))
    }

    /// For whoever logs in with it, or publishes it.
    #[must_use]
    pub fn expose(&self) -> &str {
        &self.0
    }
}

impl fmt::Debug for Password {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Password")
    }
}

impl Serialize for Password {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_str(&self.0)
    }
}

impl<'de> Deserialize<'de> for Password {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        String::deserialize(deserializer).map(|text| Self(Zeroizing::new(text)))
    }
}
