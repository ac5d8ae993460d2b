//! Wraps and unwraps secrets of this process. The crate's documentation explains why this needs temporary objects.

use aes_kw::{KeyInit, KwAes256};
use cryptoki::{
    error::{Error as TokenError, RvError},
    mechanism::Mechanism,
    object::{Attribute, KeyType, ObjectHandle},
    session::Session,
    types::Ulong,
};
use symbolon_crypto::secret::Secret;
use zeroize::{Zeroize, Zeroizing};

use super::{CallError, block_wrapping, check_wrapped_length, keys::temporary_template};
use crate::{
    attributes::{Flag, Purpose},
    error::{Operation, RootError},
    label::KeyLabel,
    limits::SECRET_BYTES,
    root::Wrapped,
};

/// Wraps `secret` under a key in the token. Depending on the key's purpose, it uses a temporary session object or
/// encrypts block by block.
pub(super) fn wrap(
    session: &Session,
    (key, purpose): (ObjectHandle, Purpose),
    secret: &Secret<SECRET_BYTES>,
) -> Result<Wrapped, CallError> {
    if purpose == Purpose::BlockWrapping {
        return block_wrapping::wrap(secret, |plain| {
            let sealed = session.encrypt(&Mechanism::AesEcb, key, &encode_block(plain)[..])?;
            decode_block(Operation::Wrap, sealed)
        });
    }
    let template = SecretTemplate::new(temporary_template(KeyType::GENERIC_SECRET, true, &[]), secret);
    let wrapped = with_temporary(session, session.create_object(&template.0)?, |object| {
        session.wrap_key(&Mechanism::AesKeyWrap, key, object)
    })?;
    Ok(check_wrapped_length(Operation::Wrap, &wrapped)?)
}

/// Unwraps a secret with a key in the token. Depending on the key's purpose, it either decrypts block by block, or
/// unwraps into a session object and exports that under a single-use transport key.
pub(super) fn unwrap(
    session: &Session,
    (key, purpose): (ObjectHandle, Purpose),
    label: &KeyLabel,
    wrapped: &Wrapped,
) -> Result<Secret<SECRET_BYTES>, CallError> {
    let unwrap_error = || CallError::Root(RootError::WrappedRefused { label: label.clone() });
    if purpose == Purpose::BlockWrapping {
        let secret = block_wrapping::unwrap(wrapped, |sealed| {
            let plain = session.decrypt(&Mechanism::AesEcb, key, &encode_block(sealed)[..])?;
            decode_block(Operation::Unwrap, plain)
        })?;
        return secret.ok_or_else(unwrap_error);
    }

    let mut template = temporary_template(KeyType::GENERIC_SECRET, true, &[]);
    let unwrap = |template: &[Attribute]| session.unwrap_key(&Mechanism::AesKeyWrap, key, wrapped, template);
    let object = match unwrap(&template) {
        // Some tokens, such as Luna before firmware 7.9.3, require the length; others refuse a template with it.
        Err(TokenError::Pkcs11(RvError::TemplateIncomplete, _)) => {
            template.push(Attribute::ValueLen(Ulong::new(SECRET_BYTES as u64)));
            unwrap(&template)
        }
        result => result,
    };
    let object = object.map_err(|error| match is_invalid_wrapping(&error) {
        true => unwrap_error(),
        false => CallError::Token(error),
    })?;
    with_temporary(session, object, |object| export_secret(session, object, label))
}

/// Converts the two 64-bit halves of an AES block to the 16 bytes that the HSM token takes.
fn encode_block((first, second): (u64, u64)) -> Zeroizing<[u8; 16]> {
    Zeroizing::new((u128::from(first) << 64 | u128::from(second)).to_be_bytes())
}

/// Converts an AES block that the HSM token returned to its two 64-bit halves.
fn decode_block(during: Operation, block: Vec<u8>) -> Result<(u64, u64), CallError> {
    let block = Zeroizing::new(block);
    let Ok(bytes) = <[u8; 16]>::try_from(block.as_slice()) else {
        return Err(CallError::Root(RootError::AnswerLength {
            during,
            expected: 16,
            found: block.len(),
        }));
    };
    let number = u128::from_be_bytes(bytes);
    Ok(((number >> 64) as u64, number as u64))
}

fn export_secret(session: &Session, object: ObjectHandle, label: &KeyLabel) -> Result<Secret<SECRET_BYTES>, CallError> {
    let transport = Secret::<SECRET_BYTES>::try_fill(|bytes| getrandom::fill(bytes)).map_err(RootError::from)?;
    let template = SecretTemplate::new(temporary_template(KeyType::AES, false, &[Flag::Wrap]), &transport);
    let exported = with_temporary(session, session.create_object(&template.0)?, |transport_key| {
        session.wrap_key(&Mechanism::AesKeyWrap, transport_key, object)
    })?;
    let exported = check_wrapped_length(Operation::Unwrap, &exported)?;
    Secret::try_fill(
        |bytes| match KwAes256::new(transport.expose().into()).unwrap_key(&exported, bytes) {
            Ok(_) => Ok(()),
            Err(_) => Err(RootError::WrappedRefused { label: label.clone() }.into()),
        },
    )
}

/// Returns whether an HSM token's error means that the bytes to unwrap were wrapped under a different key. The standard
/// code is CKR_WRAPPED_KEY_INVALID (PKCS#11 v2.40, 5.14.4), but SoftHSM 2.6.1 returns CKR_GENERAL_ERROR.
fn is_invalid_wrapping(error: &TokenError) -> bool {
    let TokenError::Pkcs11(code, _) = error else {
        return false;
    };
    matches!(
        code,
        RvError::WrappedKeyInvalid
            | RvError::WrappedKeyLenRange
            | RvError::EncryptedDataInvalid
            | RvError::DataInvalid
            | RvError::GeneralError
    )
}

/// Passes a session object to `operation` and then destroys it, even if `operation` fails. If both fail, the error of
/// the destruction is returned, as it leaves an extractable key behind.
fn with_temporary<T, E: Into<CallError>>(
    session: &Session,
    object: ObjectHandle,
    operation: impl FnOnce(ObjectHandle) -> Result<T, E>,
) -> Result<T, CallError> {
    let result = operation(object);
    session.destroy_object(object)?;
    result.map_err(Into::into)
}

/// A PKCS#11 template that contains a key's secret value. The value is wiped on drop.
struct SecretTemplate(Vec<Attribute>);

impl SecretTemplate {
    fn new(mut template: Vec<Attribute>, secret: &Secret<SECRET_BYTES>) -> Self {
        template.push(Attribute::Value(secret.expose().to_vec()));
        Self(template)
    }
}

impl Drop for SecretTemplate {
    fn drop(&mut self) {
        for attribute in &mut self.0 {
            if let Attribute::Value(bytes) = attribute {
                bytes.zeroize();
            }
        }
    }
}
