//! PINs: wiped on drop, and never printed.

use std::fmt;

use cryptoki::types::AuthPin;
use zeroize::Zeroize;

/// The PIN of an HSM token's user or security officer. The token decides which lengths are valid.
pub struct Pin(AuthPin);

impl Pin {
    /// Creates a PIN from a copy of `pin`, and wipes the original string.
    #[must_use]
    pub fn new(mut pin: String) -> Self {
        // Copy exactly: converting a string with spare capacity into a box may leave the original bytes in memory.
        let exact_copy: Box<str> = Box::from(pin.as_str());
        pin.zeroize();
        Self(AuthPin::from(exact_copy))
    }

    pub(crate) fn as_auth(&self) -> &AuthPin {
        &self.0
    }
}

impl fmt::Debug for Pin {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Pin(..)")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_pin_is_never_shown() {
        assert_eq!(format!("{:?}", Pin::new("271828".to_owned())), "Pin(..)");
    }
}
