//! Keys in a token: their templates, and how to find, describe and destroy them.

use cryptoki::{
    error::{Error as TokenError, RvError},
    object::{Attribute, AttributeType, KeyType, ObjectClass, ObjectHandle},
    session::Session,
    types::Ulong,
};

use super::CallError;
use crate::{
    attributes::{Flag, KeyAttributes, KeyClass, Purpose, WrongAttribute},
    error::RootError,
    label::KeyLabel,
    limits::SECRET_BYTES,
};

/// DER of the object identifier of P-256, 1.2.840.10045.3.1.7 (RFC 5480, 2.1.1.1), as in CKA_EC_PARAMS.
const P256_PARAMS: [u8; 10] = [0x06, 0x08, 0x2a, 0x86, 0x48, 0xce, 0x3d, 0x03, 0x01, 0x07];

/// The size of an AES-256 key, in bytes.
const AES_256_BYTES: Ulong = Ulong::new(32);

/// Returns the PKCS#11 attribute for a flag.
fn attribute(flag: Flag, value: bool) -> Attribute {
    match flag {
        Flag::Token => Attribute::Token(value),
        Flag::Private => Attribute::Private(value),
        Flag::Sensitive => Attribute::Sensitive(value),
        Flag::AlwaysSensitive => Attribute::AlwaysSensitive(value),
        Flag::Extractable => Attribute::Extractable(value),
        Flag::NeverExtractable => Attribute::NeverExtractable(value),
        Flag::Local => Attribute::Local(value),
        Flag::Modifiable => Attribute::Modifiable(value),
        Flag::Copyable => Attribute::Copyable(value),
        Flag::Sign => Attribute::Sign(value),
        Flag::SignRecover => Attribute::SignRecover(value),
        Flag::Verify => Attribute::Verify(value),
        Flag::Encrypt => Attribute::Encrypt(value),
        Flag::Decrypt => Attribute::Decrypt(value),
        Flag::Wrap => Attribute::Wrap(value),
        Flag::Unwrap => Attribute::Unwrap(value),
        Flag::Derive => Attribute::Derive(value),
    }
}

fn attribute_type(flag: Flag) -> AttributeType {
    attribute(flag, false).attribute_type()
}

fn flag_of(reported: &Attribute) -> Option<(Flag, bool)> {
    let matching = |flag: Flag, value: bool| (attribute(flag, value) == *reported).then_some((flag, value));
    Flag::ALL
        .into_iter()
        .find_map(|flag| matching(flag, true).or_else(|| matching(flag, false)))
}

/// The boolean attributes that the PKCS#11 template for a private key may set. The HSM token sets CKA_ALWAYS_SENSITIVE,
/// CKA_NEVER_EXTRACTABLE and CKA_LOCAL itself and does not accept them in a template.
const PRIVATE_KEY_FLAGS: [Flag; 10] = [
    Flag::Token,
    Flag::Private,
    Flag::Sensitive,
    Flag::Extractable,
    Flag::Modifiable,
    Flag::Copyable,
    Flag::Sign,
    Flag::SignRecover,
    Flag::Decrypt,
    Flag::Unwrap,
];
const SECRET_KEY_FLAGS: [Flag; 12] = [
    Flag::Token,
    Flag::Private,
    Flag::Sensitive,
    Flag::Extractable,
    Flag::Modifiable,
    Flag::Copyable,
    Flag::Sign,
    Flag::Verify,
    Flag::Encrypt,
    Flag::Decrypt,
    Flag::Wrap,
    Flag::Unwrap,
];

/// How many of a key's attributes a template for key generation specifies.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum TemplateDetail {
    /// Every attribute, so that the token's defaults do not matter.
    All,
    /// Only the attributes that the key needs. Some tokens, such as AWS CloudHSM, reject attributes that they do not
    /// know or do not allow to be set.
    Needed,
}

/// Generates a key from a template with all attributes, or else from a short one if the token rejects attributes. The
/// caller checks the attributes of the key in either case.
pub(super) fn generate_with_fallback<T>(
    generate: impl Fn(TemplateDetail) -> Result<T, TokenError>,
) -> Result<T, TokenError> {
    match generate(TemplateDetail::All) {
        Err(TokenError::Pkcs11(
            RvError::TemplateInconsistent
            | RvError::AttributeTypeInvalid
            | RvError::AttributeValueInvalid
            | RvError::AttributeReadOnly,
            _,
        )) => generate(TemplateDetail::Needed),
        result => result,
    }
}

fn template(label: &KeyLabel, purpose: Purpose, flags: &[Flag], detail: TemplateDetail) -> Vec<Attribute> {
    let name = label.as_str().as_bytes().to_vec();
    let mut template = vec![Attribute::Label(name.clone()), Attribute::Id(name)];
    let is_included =
        |flag: &&Flag| detail == TemplateDetail::All || purpose.requires(**flag) || **flag == Flag::Extractable;
    let flags = flags.iter().filter(is_included);
    template.extend(flags.map(|flag| attribute(*flag, purpose.requires(*flag))));
    if detail == TemplateDetail::All {
        template.push(attribute(Flag::Derive, false));
    }
    template
}

/// Returns the template for the private half of an identity key.
pub(super) fn identity_template(label: &KeyLabel, detail: TemplateDetail) -> Vec<Attribute> {
    template(label, Purpose::Identity, &PRIVATE_KEY_FLAGS, detail)
}

/// Returns the template for the public half of an identity key, which is a separate object with the same label.
pub(super) fn public_template(label: &KeyLabel, detail: TemplateDetail) -> Vec<Attribute> {
    let name = label.as_str().as_bytes().to_vec();
    let mut template = vec![
        Attribute::Label(name.clone()),
        Attribute::Id(name),
        Attribute::EcParams(P256_PARAMS.to_vec()),
        Attribute::Token(true),
        Attribute::Verify(true),
    ];
    if detail == TemplateDetail::All {
        template.extend([
            Attribute::Private(false),
            Attribute::Modifiable(false),
            Attribute::Encrypt(false),
            Attribute::Wrap(false),
        ]);
    }
    template
}

/// Returns the PKCS#11 attributes with which the HSM token is asked to create a key that wraps (encrypts) other keys.
pub(super) fn wrapping_template(label: &KeyLabel, purpose: Purpose, detail: TemplateDetail) -> Vec<Attribute> {
    let mut template = template(label, purpose, &SECRET_KEY_FLAGS, detail);
    template.extend([
        Attribute::Class(ObjectClass::SECRET_KEY),
        Attribute::KeyType(KeyType::AES),
        Attribute::ValueLen(AES_256_BYTES),
    ]);
    template
}

/// The boolean attributes that are set explicitly for a temporary key, which exists only during one PKCS#11 session.
/// CKA_MODIFIABLE is not among them: SoftHSM 2.6.1 modifies a key after it unwraps it, and refuses a template that
/// forbids this.
const SESSION_KEY_FLAGS: [Flag; 10] = [
    Flag::Token,
    Flag::Private,
    Flag::Sensitive,
    Flag::Extractable,
    Flag::Sign,
    Flag::Verify,
    Flag::Encrypt,
    Flag::Decrypt,
    Flag::Wrap,
    Flag::Unwrap,
];

/// Returns the template for a temporary key that is private, sensitive, destroyed with the session, and usable only for
/// `uses`.
pub(super) fn temporary_template(key_type: KeyType, extractable: bool, uses: &[Flag]) -> Vec<Attribute> {
    let mut template = vec![Attribute::Class(ObjectClass::SECRET_KEY), Attribute::KeyType(key_type)];
    template.extend(SESSION_KEY_FLAGS.map(|flag| {
        let value = match flag {
            Flag::Private | Flag::Sensitive => true,
            Flag::Extractable => extractable,
            other => uses.contains(&other),
        };
        attribute(flag, value)
    }));
    template
}

fn label_attribute(label: &KeyLabel) -> Attribute {
    Attribute::Label(label.as_str().as_bytes().to_vec())
}

/// Returns all objects with the label `label`.
pub(super) fn find_all(session: &Session, label: &KeyLabel) -> Result<Vec<ObjectHandle>, TokenError> {
    session.find_objects(&[Attribute::Token(true), label_attribute(label)])
}

/// Returns the only object of `class` with the label `label`.
pub(super) fn find(session: &Session, label: &KeyLabel, class: ObjectClass) -> Result<ObjectHandle, CallError> {
    let objects = session.find_objects(&[Attribute::Token(true), label_attribute(label), Attribute::Class(class)])?;
    match objects.as_slice() {
        [] => Err(RootError::KeyMissing { label: label.clone() }.into()),
        [key] => Ok(*key),
        keys => Err(RootError::KeyAmbiguous {
            label: label.clone(),
            count: keys.len(),
        }
        .into()),
    }
}

fn object_class(purpose: Purpose) -> ObjectClass {
    match purpose {
        Purpose::Identity => ObjectClass::PRIVATE_KEY,
        Purpose::Wrapping | Purpose::BlockWrapping => ObjectClass::SECRET_KEY,
    }
}

/// Returns the key with the label `label`. Fails if its PKCS#11 class is not the one that `purpose` needs, with an
/// error that names its actual class.
pub(super) fn find_for(session: &Session, label: &KeyLabel, purpose: Purpose) -> Result<ObjectHandle, CallError> {
    match find(session, label, object_class(purpose)) {
        Err(CallError::Root(RootError::KeyMissing { .. })) => {
            let found = attributes(session, label)?.class;
            let wrong = vec![WrongAttribute::Class {
                expected: purpose.class(),
                found,
            }];
            Err(RootError::WrongAttributes {
                label: label.clone(),
                wrong,
            }
            .into())
        }
        result => result,
    }
}

/// Returns the attributes that the token reports for the private or secret key with the label `label`.
pub(super) fn attributes(session: &Session, label: &KeyLabel) -> Result<KeyAttributes, CallError> {
    let private = find(session, label, ObjectClass::PRIVATE_KEY);
    let key = match private {
        Err(CallError::Root(RootError::KeyMissing { .. })) => find(session, label, ObjectClass::SECRET_KEY)?,
        result => result?,
    };
    let mut attribute_types = Flag::ALL.map(attribute_type).to_vec();
    attribute_types.extend([
        AttributeType::Class,
        AttributeType::KeyType,
        AttributeType::EcParams,
        AttributeType::ValueLen,
    ]);
    let reported = session.get_attributes(key, &attribute_types)?;
    Ok(KeyAttributes {
        class: class_of(&reported),
        flags: reported.iter().filter_map(flag_of).collect(),
    })
}

fn class_of(reported: &[Attribute]) -> KeyClass {
    let has = |attribute: Attribute| reported.contains(&attribute);
    if has(Attribute::Class(ObjectClass::PRIVATE_KEY))
        && has(Attribute::KeyType(KeyType::EC))
        && has(Attribute::EcParams(P256_PARAMS.to_vec()))
    {
        KeyClass::P256Private
    } else if has(Attribute::Class(ObjectClass::SECRET_KEY))
        && has(Attribute::KeyType(KeyType::AES))
        && has(Attribute::ValueLen(AES_256_BYTES))
    {
        KeyClass::Aes256
    } else {
        KeyClass::Other
    }
}

/// Returns the elliptic curve point of a public key, if the HSM token reports it.
pub(super) fn ec_point(session: &Session, key: ObjectHandle) -> Result<Option<Vec<u8>>, TokenError> {
    let reported = session.get_attributes(key, &[AttributeType::EcPoint])?;
    Ok(reported.into_iter().find_map(|attribute| match attribute {
        Attribute::EcPoint(point) => Some(point),
        _ => None,
    }))
}

/// Destroys all objects with the label `label`. Private and secret keys are destroyed first, so that only public keys
/// remain after an interruption.
pub(super) fn destroy(session: &Session, label: &KeyLabel) -> Result<(), CallError> {
    let objects = find_all(session, label)?;
    if objects.is_empty() {
        return Err(RootError::KeyMissing { label: label.clone() }.into());
    }
    let public = session.find_objects(&[label_attribute(label), Attribute::Class(ObjectClass::PUBLIC_KEY)])?;
    let secret = objects.iter().filter(|object| !public.contains(object));
    for object in secret.chain(&public) {
        session.destroy_object(*object)?;
    }
    if find_all(session, label)?.is_empty() {
        Ok(())
    } else {
        Err(RootError::StillThere { label: label.clone() }.into())
    }
}

const _: () = assert!(
    SECRET_BYTES == 32,
    "the transport key of `secrets` is an AES-256 key of the same size"
);
