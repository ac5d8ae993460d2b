//! Roots of trust: PKCS#11 tokens, and for development a directory of key files. No other crate of a node calls PKCS#11
//! modules.
//!
//! A node keeps two kinds of keys in its root (docs/operations/hsm.md):
//!
//! - its **identity key**, ECDSA P-256, which signs boot statements, rosters and probes, and nothing else;
//! - one **wrapping key** W_e per epoch, AES-256, which wraps 32-byte secrets by RFC 3394 and does nothing else.
//!
//! Both are generated inside the token, never leave it, and are fit for their one purpose only. [`RootOfTrust`] is the
//! trait; [`Pkcs11Root`] and [`SoftwareRoot`] implement it; the feature `conformance` exports the test suite that both
//! must pass. The crate does not depend on nodes or Raft.
//!
//! # What wrapping protects, and what it does not
//!
//! W_e wraps secrets of 32 bytes (K_token, E_e, X-Wing seeds) that the node needs in memory: the token protects them at
//! rest, not in use. CKM_AES_KEY_WRAP wraps key *objects*, not bytes, so each secret becomes a temporary object:
//!
//! - **wrap**: the root creates a temporary session object from the bytes, wraps it under W_e with C_WrapKey, and
//!   destroys it.
//! - **unwrap**: C_UnwrapKey creates a temporary session object, sensitive but extractable. The token wraps it again,
//!   under a random transport key that is used for this one call, and the root unwraps the result in memory. Reading
//!   CKA_VALUE would be shorter, but would leave the secret in buffers of the binding that are not wiped. Destroying
//!   W_e would then not destroy the secrets that it protected.
//!
//! In both cases the bytes cross the PKCS#11 boundary of this process, on the stack of one call. An attacker with the
//! token and its PIN can unwrap everything that W_e wrapped; an attacker with only the disk, or only the wrapped bytes,
//! cannot.
//!
//! # Tokens that fail
//!
//! The root caches no key handles: every call looks up its key. After any failure it checks whether the token is still
//! present, so [`RootError::TokenGone`] means that the token itself is missing. The root never reopens a token
//! silently; the caller that probes it counts failures and decides. (SoftHSM 2.6.1 notices at the next call that its
//! files were moved, deleted or truncated: C_GetTokenInfo fails with CKR_GENERAL_ERROR, and searches find nothing.)
#![forbid(unsafe_code)]

mod attributes;
#[cfg(feature = "conformance")]
pub mod conformance;
mod ecdsa;
mod error;
mod label;
pub mod limits;
mod pin;
mod pkcs11;
mod probe;
mod root;
pub mod softhsm;
mod software;

pub use attributes::{Flag, KeyAttributes, KeyClass, Purpose, WrongAttribute};
pub use error::{Operation, RootError};
pub use label::{BadLabel, KeyLabel};
pub use pin::Pin;
pub use pkcs11::{Pkcs11Root, TokenSelector, init_token};
pub use probe::{PROBE_LABEL, probe};
pub use root::{RootInfo, RootKind, RootOfTrust, Wrapped};
pub use software::{DevelopmentOnly, Mode, SOFTWARE_ROOT_WARNING, SoftwareRoot};
