//! The attributes that a root of trust reports for a key, and the check that they allow the key's one purpose and
//! nothing else.
//!
//! Some tokens ignore parts of the template with which a key is created. So the attributes are read back after a key is
//! created and at every boot, and the error names each one that differs.

use std::{collections::BTreeMap, fmt};

use crate::{error::RootError, label::KeyLabel};

/// The kind of a key: its class, type and size.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum KeyClass {
    /// A private ECDSA key on P-256.
    P256Private,
    /// An AES key of 256 bits.
    Aes256,
    /// Any kind of key that the other variants do not cover, such as one with another curve, size or algorithm.
    Other,
}

impl fmt::Display for KeyClass {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::P256Private => "a private P-256 key",
            Self::Aes256 => "an AES-256 key",
            Self::Other => "a key of another kind",
        })
    }
}

/// A boolean attribute of a key (PKCS#11 v2.40, sections 4.4 and 4.7 to 4.10).
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Flag {
    /// The key is stored on the HSM token, so it outlives the PKCS#11 session.
    Token,
    /// The key is visible only after login.
    Private,
    /// The key's value cannot be read in plaintext.
    Sensitive,
    /// [`Flag::Sensitive`] has always been true.
    AlwaysSensitive,
    /// Another key can wrap this one, so that it can be exported from the HSM token.
    Extractable,
    /// The key has never been extractable from the HSM token: [`Flag::Extractable`] has never been true.
    NeverExtractable,
    /// The key was generated inside this token.
    Local,
    /// The key's other attributes can be changed.
    Modifiable,
    /// The key can be copied, possibly with other attributes.
    Copyable,
    /// The key can sign.
    Sign,
    /// The key can sign so that the data can be recovered from the signature.
    SignRecover,
    /// The key can verify signatures (for secret keys: MACs).
    Verify,
    /// The key can encrypt.
    Encrypt,
    /// The key can decrypt.
    Decrypt,
    /// The key can wrap other keys.
    Wrap,
    /// The key can unwrap other keys.
    Unwrap,
    /// Other keys can be derived from the key.
    Derive,
}

impl Flag {
    /// Every flag that is checked.
    pub const ALL: [Self; 17] = [
        Self::Token,
        Self::Private,
        Self::Sensitive,
        Self::AlwaysSensitive,
        Self::Extractable,
        Self::NeverExtractable,
        Self::Local,
        Self::Modifiable,
        Self::Copyable,
        Self::Sign,
        Self::SignRecover,
        Self::Verify,
        Self::Encrypt,
        Self::Decrypt,
        Self::Wrap,
        Self::Unwrap,
        Self::Derive,
    ];

    /// Returns the name of the attribute in PKCS#11.
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            Self::Token => "CKA_TOKEN",
            Self::Private => "CKA_PRIVATE",
            Self::Sensitive => "CKA_SENSITIVE",
            Self::AlwaysSensitive => "CKA_ALWAYS_SENSITIVE",
            Self::Extractable => "CKA_EXTRACTABLE",
            Self::NeverExtractable => "CKA_NEVER_EXTRACTABLE",
            Self::Local => "CKA_LOCAL",
            Self::Modifiable => "CKA_MODIFIABLE",
            Self::Copyable => "CKA_COPYABLE",
            Self::Sign => "CKA_SIGN",
            Self::SignRecover => "CKA_SIGN_RECOVER",
            Self::Verify => "CKA_VERIFY",
            Self::Encrypt => "CKA_ENCRYPT",
            Self::Decrypt => "CKA_DECRYPT",
            Self::Wrap => "CKA_WRAP",
            Self::Unwrap => "CKA_UNWRAP",
            Self::Derive => "CKA_DERIVE",
        }
    }
}

/// The single purpose for which a key in the HSM token may be used.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Purpose {
    /// Signing as the node.
    Identity,
    /// Wrapping and unwrapping secrets with CKM_AES_KEY_WRAP.
    Wrapping,
    /// Wrapping and unwrapping secrets on a token without CKM_AES_KEY_WRAP, where the key encrypts and decrypts single
    /// AES blocks.
    BlockWrapping,
}

impl Purpose {
    /// Returns the kind of key that this purpose needs.
    #[must_use]
    pub fn class(self) -> KeyClass {
        match self {
            Self::Identity => KeyClass::P256Private,
            Self::Wrapping | Self::BlockWrapping => KeyClass::Aes256,
        }
    }

    /// Returns whether a key with this purpose must have the PKCS#11 attribute `flag` set (`true`) or cleared
    /// (`false`).
    #[must_use]
    pub fn requires(self, flag: Flag) -> bool {
        match flag {
            Flag::Token
            | Flag::Private
            | Flag::Sensitive
            | Flag::AlwaysSensitive
            | Flag::NeverExtractable
            | Flag::Local => true,
            Flag::Sign => self == Self::Identity,
            Flag::Wrap | Flag::Unwrap => self == Self::Wrapping,
            Flag::Encrypt | Flag::Decrypt => self == Self::BlockWrapping,
            Flag::Extractable | Flag::Modifiable | Flag::Copyable | Flag::SignRecover | Flag::Verify | Flag::Derive => {
                false
            }
        }
    }
}

/// Returns whether an HSM token may leave `flag` out when it reports a key's attributes. It may omit usage flags that
/// do not exist for a class of keys, but not the flags that protect a key.
fn may_be_absent(flag: Flag) -> bool {
    !matches!(
        flag,
        Flag::Token
            | Flag::Private
            | Flag::Sensitive
            | Flag::AlwaysSensitive
            | Flag::Extractable
            | Flag::NeverExtractable
            | Flag::Local
            | Flag::Modifiable
    )
}

/// The attributes that a root of trust (an HSM token or its development substitute) reports for one key.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct KeyAttributes {
    /// The kind of the key.
    pub class: KeyClass,
    /// The boolean attributes of the key. The root of trust omits flags that do not exist for this class of keys.
    pub flags: BTreeMap<Flag, bool>,
}

impl KeyAttributes {
    /// Returns the attributes that a key must have for `purpose`.
    #[must_use]
    pub fn required_for(purpose: Purpose) -> Self {
        Self {
            class: purpose.class(),
            flags: Flag::ALL.map(|flag| (flag, purpose.requires(flag))).into(),
        }
    }

    /// Returns the purpose for which a wrapping key was created: [`Purpose::BlockWrapping`] if the key can encrypt but
    /// not wrap, and [`Purpose::Wrapping`] otherwise.
    #[must_use]
    pub fn wrapping_purpose(&self) -> Purpose {
        let has_flag = |flag| self.flags.get(&flag) == Some(&true);
        match has_flag(Flag::Encrypt) && !has_flag(Flag::Wrap) {
            true => Purpose::BlockWrapping,
            false => Purpose::Wrapping,
        }
    }

    /// Returns every attribute whose value is wrong for `purpose`. The list is empty if the key allows that purpose and
    /// no other.
    #[must_use]
    pub fn mismatches_for(&self, purpose: Purpose) -> Vec<WrongAttribute> {
        let class = (self.class != purpose.class()).then_some(WrongAttribute::Class {
            expected: purpose.class(),
            found: self.class,
        });
        let flags = Flag::ALL.into_iter().filter_map(|flag| {
            let expected = purpose.requires(flag);
            let reported = self.flags.get(&flag).copied();
            // Tokens with fewer attributes, such as AWS CloudHSM, reject keys that cannot be modified. A changed use is
            // still noticed, because every start checks all attributes.
            let is_enforced = flag != Flag::Modifiable || self.flags.contains_key(&Flag::Copyable);
            let is_valid = match reported {
                Some(reported) => reported == expected || !is_enforced,
                None => !expected && may_be_absent(flag),
            };
            (!is_valid).then_some(WrongAttribute::Flag {
                flag,
                expected,
                found: reported,
            })
        });
        class.into_iter().chain(flags).collect()
    }
}

impl KeyAttributes {
    /// Checks that the key's attributes allow `purpose` and nothing else.
    pub(crate) fn check_purpose(&self, label: &KeyLabel, purpose: Purpose) -> Result<(), RootError> {
        let mismatches = self.mismatches_for(purpose);
        match mismatches.is_empty() {
            true => Ok(()),
            false => Err(RootError::WrongAttributes {
                label: label.clone(),
                wrong: mismatches,
            }),
        }
    }
}

/// A key attribute whose value does not match the key's purpose.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum WrongAttribute {
    /// The key has the wrong class, type or size.
    Class {
        /// The kind of key that the key's purpose requires.
        expected: KeyClass,
        /// The kind that the key actually has.
        found: KeyClass,
    },
    /// A boolean attribute has the wrong value, or the root of trust does not report it.
    Flag {
        /// The boolean attribute that is wrong.
        flag: Flag,
        /// The value that the attribute must have for the key's purpose.
        expected: bool,
        /// The value that the root of trust reports for the attribute, if any.
        found: Option<bool>,
    },
}

impl fmt::Display for WrongAttribute {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Class { expected, found } => write!(f, "it is {found}, not {expected}"),
            Self::Flag {
                flag,
                expected,
                found: Some(found),
            } => {
                write!(f, "{} is {found}, must be {expected}", flag.name())
            }
            Self::Flag {
                flag,
                expected,
                found: None,
            } => {
                write!(f, "{} is not stated, must be {expected}", flag.name())
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const PURPOSES: [Purpose; 3] = [Purpose::Identity, Purpose::Wrapping, Purpose::BlockWrapping];

    #[test]
    fn an_ideal_key_is_fit_for_its_purpose_and_not_for_the_other() {
        for purpose in PURPOSES {
            assert_eq!(KeyAttributes::required_for(purpose).mismatches_for(purpose), []);
        }
        assert!(
            !KeyAttributes::required_for(Purpose::Identity)
                .mismatches_for(Purpose::Wrapping)
                .is_empty()
        );
        assert!(
            !KeyAttributes::required_for(Purpose::Wrapping)
                .mismatches_for(Purpose::Identity)
                .is_empty()
        );
    }

    #[test]
    fn each_inverted_flag_is_named_alone() {
        for purpose in PURPOSES {
            for flag in Flag::ALL {
                let mut key = KeyAttributes::required_for(purpose);
                let expected = purpose.requires(flag);
                key.flags.insert(flag, !expected);
                let wrong = WrongAttribute::Flag {
                    flag,
                    expected,
                    found: Some(!expected),
                };
                assert_eq!(key.mismatches_for(purpose), [wrong], "{purpose:?} {flag:?}");
                assert_eq!(
                    wrong.to_string(),
                    format!("{} is {}, must be {expected}", flag.name(), !expected)
                );
            }
        }
    }

    #[test]
    fn a_key_may_be_modifiable_where_the_token_has_fewer_attributes() {
        let mut key = KeyAttributes::required_for(Purpose::Identity);
        key.flags.insert(Flag::Modifiable, true);
        assert!(!key.mismatches_for(Purpose::Identity).is_empty());
        key.flags.remove(&Flag::Copyable);
        assert_eq!(key.mismatches_for(Purpose::Identity), []);
    }

    #[test]
    fn a_token_must_report_protection_and_use_of_a_key() {
        for purpose in PURPOSES {
            for flag in Flag::ALL {
                let mut key = KeyAttributes::required_for(purpose);
                key.flags.remove(&flag);
                let is_rejected = !key.mismatches_for(purpose).is_empty();
                assert_eq!(
                    is_rejected,
                    purpose.requires(flag) || !may_be_absent(flag),
                    "{purpose:?} {flag:?}"
                );
            }
        }
    }

    #[test]
    fn the_uses_of_each_purpose_are_exactly_these() {
        let uses = |purpose: Purpose| -> Vec<Flag> {
            Flag::ALL
                .into_iter()
                .filter(|flag| purpose.requires(*flag) && may_be_absent(*flag))
                .collect()
        };
        assert_eq!(uses(Purpose::Identity), [Flag::Sign]);
        assert_eq!(uses(Purpose::Wrapping), [Flag::Wrap, Flag::Unwrap]);
        assert_eq!(uses(Purpose::BlockWrapping), [Flag::Encrypt, Flag::Decrypt]);
    }

    #[test]
    fn a_key_of_another_kind_is_named() {
        let mut key = KeyAttributes::required_for(Purpose::Wrapping);
        key.class = KeyClass::Other;
        let wrong = WrongAttribute::Class {
            expected: KeyClass::Aes256,
            found: KeyClass::Other,
        };
        assert_eq!(key.mismatches_for(Purpose::Wrapping), [wrong]);
        assert_eq!(wrong.to_string(), "it is a key of another kind, not an AES-256 key");
    }
}
