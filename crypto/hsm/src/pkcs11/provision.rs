//! Initialises new tokens: for development clusters, for tests, and for tokens that are delivered uninitialised.

use std::path::Path;

use cryptoki::{
    context::Pkcs11,
    error::{Error as TokenError, RvError},
    session::UserType,
    slot::Slot,
};

use super::{TokenSelector, describe, module::Module, refused_error};
use crate::{
    error::{Operation, RootError},
    limits::TOKEN_LABEL_BYTES_MAX,
    pin::Pin,
    root::RootInfo,
};

/// Initialises the first free slot of the module at `path` as a token labelled `label`, and sets the PINs of its
/// security officer and of its user. If a token with that label exists but has no user PIN, an earlier call was
/// interrupted: the token is initialised again, with the same `so_pin`.
///
/// # Errors
/// [`RootError::TokenExists`] if a fully initialised token with that label exists, [`RootError::BadTokenLabel`],
/// [`RootError::NoFreeSlot`], [`RootError::PinUnacceptable`], [`RootError::ModuleLoad`].
pub fn init_token(path: &Path, label: &str, so_pin: &Pin, pin: &Pin) -> Result<RootInfo, RootError> {
    check_label(label)?;
    let module = Module::load(path)?;
    let access = module.lock();
    let pkcs11 = access.pkcs11();
    let to_root_error = |error| init_error(label, error);
    let slot = free_slot(pkcs11, label)?;
    pkcs11
        .init_token(slot, so_pin.as_auth(), label)
        .map_err(to_root_error)?;
    let session = pkcs11.open_rw_session(slot).map_err(to_root_error)?;
    session
        .login(UserType::So, Some(so_pin.as_auth()))
        .map_err(to_root_error)?;
    session.init_pin(pin.as_auth()).map_err(to_root_error)?;
    session.logout().map_err(to_root_error)?;
    describe(pkcs11, slot).map_err(to_root_error)
}

/// Checks that a token label is short, printable ASCII without a space at either end. PKCS#11 pads labels with spaces
/// and leaves their encoding to the token, which could change any other label.
fn check_label(label: &str) -> Result<(), RootError> {
    let is_printable = label.bytes().all(|byte| byte.is_ascii_graphic() || byte == b' ');
    let fits_field = !label.is_empty() && label.len() <= TOKEN_LABEL_BYTES_MAX && label.trim() == label;
    if is_printable && fits_field {
        Ok(())
    } else {
        Err(RootError::BadTokenLabel)
    }
}

fn free_slot(pkcs11: &Pkcs11, label: &str) -> Result<Slot, RootError> {
    let mut first_free_slot = None;
    for slot in pkcs11
        .get_slots_with_token()
        .map_err(refused_error(Operation::InitToken))?
    {
        let Ok(token) = pkcs11.get_token_info(slot) else {
            continue;
        };
        if !token.token_initialized() {
            first_free_slot = first_free_slot.or(Some(slot));
        } else if token.label() == label {
            if token.user_pin_initialized() {
                return Err(RootError::TokenExists {
                    label: label.to_owned(),
                });
            }
            return Ok(slot);
        }
    }
    first_free_slot.ok_or(RootError::NoFreeSlot)
}

fn init_error(label: &str, error: TokenError) -> RootError {
    let token = || TokenSelector::Label(label.to_owned());
    match error {
        TokenError::Pkcs11(RvError::PinLenRange | RvError::PinInvalid | RvError::PinTooWeak, _) => {
            RootError::PinUnacceptable { token: token() }
        }
        TokenError::Pkcs11(RvError::PinIncorrect, _) => RootError::WrongPin { token: token() },
        TokenError::Pkcs11(RvError::PinLocked, _) => RootError::PinLocked { token: token() },
        TokenError::Pkcs11(RvError::SessionExists, _) => RootError::AlreadyOpen { token: token() },
        source => RootError::Refused {
            during: Operation::InitToken,
            source,
        },
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_token_label_that_padding_or_encoding_would_change_is_refused() {
        for label in ["", " node", "node ", "n\u{f6}de", "a\0b", "a\tb", &"a".repeat(33)] {
            assert!(matches!(check_label(label), Err(RootError::BadTokenLabel)), "{label:?}");
        }
        assert!(check_label("symbolon node 1").is_ok());
        assert!(check_label(&"a".repeat(32)).is_ok());
    }
}
