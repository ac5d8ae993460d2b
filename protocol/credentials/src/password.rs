//! A password type that is never printed, and the generation of random passwords.

use std::fmt;

use rand::distr::{Alphanumeric, SampleString};
use rand::rand_core::UnwrapErr;
use rand::rngs::SysRng;
use serde::{Deserialize, Deserializer, Serialize, Serializer};
use zeroize::Zeroizing;

/// The number of letters and digits in each hyphen-separated group of a generated password.
const GROUP_LENGTH: usize = 8;
const GROUP_COUNT: usize = 4;

/// A password, which is zeroized on drop and hidden from debug output.
pub struct Password(Zeroizing<String>);

impl Password {
    /// Generates a password with 190 random bits. It needs no quoting in URLs, JSON and shells, and has hyphens because
    /// some servers require special characters.
    #[must_use]
    pub fn random() -> Self {
        let mut text = Zeroizing::new(String::with_capacity((GROUP_LENGTH + 1) * GROUP_COUNT));
        for group in 0..GROUP_COUNT {
            if group > 0 {
                text.push('-');
            }
            Alphanumeric.append_string(&mut UnwrapErr(SysRng), &mut text, GROUP_LENGTH);
        }
        Self(text)
    }

    /// Copies `text` into a password.
    #[must_use]
    pub fn new(text: &str) -> Self {
        Self(Zeroizing::new(text.to_owned()))
    }

    /// Returns the plaintext, for logging in or for writing it to a secret.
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
