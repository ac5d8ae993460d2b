//! A PKCS#11 token as a root of trust (PKCS#11 v2.40; mechanisms CKM_EC_KEY_PAIR_GEN, CKM_ECDSA over a digest,
//! CKM_AES_KEY_GEN, and CKM_AES_KEY_WRAP or else CKM_AES_ECB).

mod block_wrapping;
mod keys;
mod module;
mod provision;
mod wrapping;

use std::{fmt, path::Path, sync::Arc};

use cryptoki::{
    context::Pkcs11,
    error::{Error as TokenError, RvError},
    mechanism::{Mechanism, MechanismType},
    object::ObjectClass,
    session::{Session, SessionState, UserType},
    slot::Slot,
};
use symbolon_crypto::{enc::sha256, secret::Secret};

use self::module::Module;
pub use self::provision::init_token;
use crate::{
    attributes::{KeyAttributes, Purpose},
    ecdsa,
    error::{Operation, RootError},
    label::KeyLabel,
    limits::{SECRET_BYTES, SIGNATURE_BYTES, WRAPPED_BYTES},
    pin::Pin,
    root::{RootInfo, RootKind, RootOfTrust, Wrapped},
};

/// The label or serial number that identifies an HSM token. The slot number cannot be used, because it can change at
/// each start.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum TokenSelector {
    /// Selects the HSM token with this label, which must be unique.
    Label(String),
    /// Selects the HSM token with this serial number.
    Serial(String),
}

impl TokenSelector {
    fn matches_token(&self, info: &RootInfo) -> bool {
        match self {
            Self::Label(label) => *label == info.label,
            Self::Serial(serial) => *serial == info.serial,
        }
    }
}

impl fmt::Display for TokenSelector {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Label(label) => write!(f, "label {label:?}"),
            Self::Serial(serial) => write!(f, "serial number {serial:?}"),
        }
    }
}

/// The error of one call: either an error from the token, which [`Pkcs11Root::with_session`] must still classify, or an
/// error that this crate detected.
enum CallError {
    Token(TokenError),
    Root(RootError),
}

impl From<TokenError> for CallError {
    fn from(error: TokenError) -> Self {
        Self::Token(error)
    }
}

impl From<RootError> for CallError {
    fn from(error: RootError) -> Self {
        Self::Root(error)
    }
}

/// A root of trust that is backed by an open PKCS#11 token. It owns the token's only session, and stays logged in until
/// it is dropped. The PIN is not stored.
///
/// All calls into one module are serialised, because SoftHSM crashes under concurrent ones (SoftHSMv2 issue 688).
pub struct Pkcs11Root {
    module: Arc<Module>,
    slot: Slot,
    info: RootInfo,
}

impl Pkcs11Root {
    /// Loads the module at `path`, finds the token and logs in as its user. The PIN is wiped afterwards.
    ///
    /// # Errors
    /// [`RootError::ModuleLoad`], [`RootError::TokenNotFound`], [`RootError::TokenAmbiguous`],
    /// [`RootError::AlreadyOpen`], [`RootError::WrongPin`], [`RootError::LastTry`], [`RootError::PinLocked`],
    /// [`RootError::PinNotSet`].
    pub fn open(path: &Path, token: &TokenSelector, pin: Pin) -> Result<Self, RootError> {
        let module = Module::load(path)?;
        let mut access = module.lock();
        let (slot, info) = find_token(access.pkcs11(), token)?;
        if access.session(slot).is_some() {
            return Err(RootError::AlreadyOpen { token: token.clone() });
        }
        // Without this check, a service that restarts repeatedly with a wrong PIN would lock its own token.
        let is_final_try = access
            .pkcs11()
            .get_token_info(slot)
            .is_ok_and(|info| info.user_pin_final_try());
        if is_final_try {
            return Err(RootError::LastTry { token: token.clone() });
        }
        let open = || -> Result<Session, TokenError> {
            let session = access.pkcs11().open_rw_session(slot)?;
            session.login(UserType::User, Some(pin.as_auth()))?;
            Ok(session)
        };
        let session = open().map_err(|error| login_error(token, error))?;
        access.store_session(slot, session);
        drop(access);
        Ok(Self { module, slot, info })
    }

    /// Runs `operation` in the HSM token's session, with exclusive access to the PKCS#11 library. If the operation
    /// fails, checks whether the token is still present, and converts the error accordingly.
    fn with_session<T>(
        &self,
        during: Operation,
        operation: impl FnOnce(&Session) -> Result<T, CallError>,
    ) -> Result<T, RootError> {
        let access = self.module.lock();
        let Some(session) = access.session(self.slot) else {
            return Err(RootError::TokenGone { during });
        };
        operation(session).map_err(|call_error| match call_error {
            _ if !self.is_present(access.pkcs11(), session) => RootError::TokenGone { during },
            CallError::Token(source) => RootError::Refused { during, source },
            CallError::Root(error) => error,
        })
    }

    /// Returns whether the slot still has the token that was opened, and the session is still logged in. This is
    /// checked after every failure, not only after error codes that suggest it: a search on a missing token may succeed
    /// and find nothing (as with SoftHSM).
    fn is_present(&self, pkcs11: &Pkcs11, session: &Session) -> bool {
        describe(pkcs11, self.slot).is_ok_and(|info| info == self.info)
            && session
                .get_session_info()
                .is_ok_and(|info| matches!(info.session_state(), SessionState::RwUser))
    }

    /// Returns how the HSM token can wrap secrets: [`Purpose::Wrapping`] if natively, or [`Purpose::BlockWrapping`] if
    /// only by encrypting single AES blocks. This is checked before any key is generated, so that no unusable key
    /// occupies a label.
    fn supported_wrapping(&self) -> Result<Purpose, RootError> {
        let access = self.module.lock();
        let mechanisms = access.pkcs11().get_mechanism_list(self.slot);
        choose_wrapping(&mechanisms.map_err(refused_error(Operation::Generate))?)
    }

    fn generate(
        &self,
        label: &KeyLabel,
        purpose: Purpose,
        create_key: impl FnOnce(&Session) -> Result<(), TokenError>,
    ) -> Result<(), RootError> {
        self.with_session(Operation::Generate, |session| {
            if !keys::find_all(session, label)?.is_empty() {
                return Err(RootError::KeyExists { label: label.clone() }.into());
            }
            create_key(session)?;
            let wrong = keys::attributes(session, label)?.mismatches_for(purpose);
            if wrong.is_empty() {
                return Ok(());
            }
            keys::destroy(session, label)?;
            Err(RootError::WrongAttributes {
                label: label.clone(),
                wrong,
            }
            .into())
        })
    }
}

impl RootOfTrust for Pkcs11Root {
    fn kind(&self) -> RootKind {
        RootKind::Pkcs11
    }

    fn info(&self) -> Result<RootInfo, RootError> {
        let access = self.module.lock();
        let info = describe(access.pkcs11(), self.slot).ok();
        info.filter(|info| *info == self.info).ok_or(RootError::TokenGone {
            during: Operation::Info,
        })
    }

    fn generate_identity_key(&self, label: &KeyLabel) -> Result<Vec<u8>, RootError> {
        self.supported_wrapping()?;
        self.generate(label, Purpose::Identity, |session| {
            keys::generate_with_fallback(|detail| {
                let public = keys::public_template(label, detail);
                let private = keys::identity_template(label, detail);
                session.generate_key_pair(&Mechanism::EccKeyPairGen, &public, &private)
            })
            .map(drop)
        })?;
        self.public_key(label)
    }

    fn generate_wrapping_key(&self, label: &KeyLabel) -> Result<(), RootError> {
        let purpose = self.supported_wrapping()?;
        self.generate(label, purpose, |session| {
            keys::generate_with_fallback(|detail| {
                let template = keys::wrapping_template(label, purpose, detail);
                session.generate_key(&Mechanism::AesKeyGen, &template)
            })
            .map(drop)
        })
    }

    fn public_key(&self, label: &KeyLabel) -> Result<Vec<u8>, RootError> {
        self.with_session(Operation::PublicKey, |session| {
            let key = keys::find(session, label, ObjectClass::PUBLIC_KEY)?;
            let spki = keys::ec_point(session, key)?.and_then(|point| ecdsa::spki_of_point(&point));
            spki.ok_or_else(|| RootError::BadPublicKey { label: label.clone() }.into())
        })
    }

    fn sign(&self, label: &KeyLabel, message: &[u8]) -> Result<[u8; SIGNATURE_BYTES], RootError> {
        self.with_session(Operation::Sign, |session| {
            let key = keys::find_for(session, label, Purpose::Identity)?;
            let signature = session.sign(&Mechanism::Ecdsa, key, &sha256(message))?;
            ecdsa::normalize_to_low_s(&signature).ok_or_else(|| RootError::BadSignature { label: label.clone() }.into())
        })
    }

    fn wrap(&self, label: &KeyLabel, secret: &Secret<SECRET_BYTES>) -> Result<Wrapped, RootError> {
        self.with_session(Operation::Wrap, |session| {
            let key = keys::find_for(session, label, Purpose::Wrapping)?;
            let purpose = keys::attributes(session, label)?.wrapping_purpose();
            let wrapped = wrapping::wrap(session, (key, purpose), secret)?;
            // Check now: a wrapping error would otherwise show only when the secret is needed again and is lost.
            if !wrapping::unwrap(session, (key, purpose), label, &wrapped)?.ct_eq(secret) {
                return Err(RootError::WrappedRefused { label: label.clone() }.into());
            }
            Ok(wrapped)
        })
    }

    fn unwrap(&self, label: &KeyLabel, wrapped: &[u8]) -> Result<Secret<SECRET_BYTES>, RootError> {
        let wrapped: &Wrapped = wrapped
            .try_into()
            .map_err(|_| RootError::WrappedLength { found: wrapped.len() })?;
        self.with_session(Operation::Unwrap, |session| {
            let key = keys::find_for(session, label, Purpose::Wrapping)?;
            let purpose = keys::attributes(session, label)?.wrapping_purpose();
            wrapping::unwrap(session, (key, purpose), label, wrapped)
        })
    }

    fn destroy(&self, label: &KeyLabel) -> Result<(), RootError> {
        self.with_session(Operation::Destroy, |session| keys::destroy(session, label))
    }

    fn attributes(&self, label: &KeyLabel) -> Result<KeyAttributes, RootError> {
        self.with_session(Operation::Attributes, |session| keys::attributes(session, label))
    }

    fn verify_attributes(&self, label: &KeyLabel, purpose: Purpose) -> Result<(), RootError> {
        let reported = self.attributes(label)?;
        let purpose = match purpose {
            Purpose::Wrapping => reported.wrapping_purpose(),
            purpose => purpose,
        };
        reported.check_purpose(label, purpose)
    }
}

impl Drop for Pkcs11Root {
    fn drop(&mut self) {
        // Closing the only session of a token logs this process out of it (PKCS#11 v2.40, 5.6.2).
        self.module.lock().close(self.slot);
    }
}

impl fmt::Debug for Pkcs11Root {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Pkcs11Root")
            .field("token", &self.info)
            .finish_non_exhaustive()
    }
}

/// Returns the description of the HSM token in a PKCS#11 `slot`.
fn describe(pkcs11: &Pkcs11, slot: Slot) -> Result<RootInfo, TokenError> {
    let info = pkcs11.get_token_info(slot)?;
    Ok(RootInfo {
        kind: RootKind::Pkcs11,
        label: info.label().to_owned(),
        serial: info.serial_number().to_owned(),
        model: info.model().to_owned(),
        manufacturer: info.manufacturer_id().to_owned(),
    })
}

/// Returns the only PKCS#11 slot whose HSM token matches `token`. Tokens that do not respond are skipped, so that a
/// broken one does not prevent the use of another.
fn find_token(pkcs11: &Pkcs11, token: &TokenSelector) -> Result<(Slot, RootInfo), RootError> {
    let slots = pkcs11.get_slots_with_token().map_err(refused_error(Operation::Open))?;
    let candidates = slots
        .into_iter()
        .filter_map(|slot| Some((slot, describe(pkcs11, slot).ok()?)))
        .filter(|(_, info)| token.matches_token(info));
    let mut candidates: Vec<(Slot, RootInfo)> = candidates.collect();
    match candidates.len() {
        0 | 1 => candidates
            .pop()
            .ok_or_else(|| RootError::TokenNotFound { token: token.clone() }),
        count => Err(RootError::TokenAmbiguous {
            token: token.clone(),
            count,
            serials: candidates.into_iter().map(|(_, info)| info.serial).collect(),
        }),
    }
}

fn choose_wrapping(mechanisms: &[MechanismType]) -> Result<Purpose, RootError> {
    let needed = [
        (MechanismType::ECC_KEY_PAIR_GEN, "CKM_EC_KEY_PAIR_GEN"),
        (MechanismType::ECDSA, "CKM_ECDSA"),
        (MechanismType::AES_KEY_GEN, "CKM_AES_KEY_GEN"),
    ];
    let has_key_wrap = mechanisms.contains(&MechanismType::AES_KEY_WRAP);
    let has_ecb = mechanisms.contains(&MechanismType::AES_ECB);
    let absent = needed
        .into_iter()
        .filter(|(mechanism, _)| !mechanisms.contains(mechanism));
    let mut missing: Vec<&str> = absent.map(|(_, name)| name).collect();
    if !has_key_wrap && !has_ecb {
        missing.push("CKM_AES_KEY_WRAP and CKM_AES_ECB");
    }
    match missing.is_empty() {
        true if has_key_wrap => Ok(Purpose::Wrapping),
        true => Ok(Purpose::BlockWrapping),
        false => Err(RootError::MechanismsMissing { missing }),
    }
}

fn refused_error(during: Operation) -> impl FnOnce(TokenError) -> RootError {
    move |source| RootError::Refused { during, source }
}

fn login_error(token: &TokenSelector, error: TokenError) -> RootError {
    let token = token.clone();
    match error {
        TokenError::Pkcs11(RvError::PinIncorrect | RvError::PinInvalid | RvError::PinLenRange, _) => {
            RootError::WrongPin { token }
        }
        TokenError::Pkcs11(RvError::PinLocked, _) => RootError::PinLocked { token },
        TokenError::Pkcs11(RvError::UserPinNotInitialized | RvError::PinExpired, _) => RootError::PinNotSet { token },
        TokenError::Pkcs11(RvError::UserAlreadyLoggedIn | RvError::UserAnotherAlreadyLoggedIn, _) => {
            RootError::AlreadyOpen { token }
        }
        source => RootError::Refused {
            during: Operation::Open,
            source,
        },
    }
}

fn check_wrapped_length(during: Operation, bytes: &[u8]) -> Result<Wrapped, RootError> {
    bytes.try_into().map_err(|_| RootError::AnswerLength {
        during,
        expected: WRAPPED_BYTES,
        found: bytes.len(),
    })
}
