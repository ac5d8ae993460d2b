//! Tests an HSM token that returns wrong results without reporting an error.

use std::{env, path::Path};

use symbolon_crypto::secret::Secret;
use symbolon_fault_injection::{TokenFault, TokenShim};
use symbolon_hsm::{KeyLabel, Pkcs11Root, RootError, RootOfTrust, TokenSelector, init_token, softhsm};
use symbolon_softhsm_tests::{PIN, SO_PIN, in_own_process, pin};

#[test]
fn a_wrongly_wrapped_secret_is_refused() {
    in_own_process("a_wrongly_wrapped_secret_is_refused", |hsm| {
        let conf = env::var_os(softhsm::CONFIGURATION_VARIABLE).unwrap();
        let shim = TokenShim::new(Path::new(&conf), hsm.module()).unwrap();
        let _ = init_token(TokenShim::module(), "one", &pin(SO_PIN), &pin(PIN)).unwrap();
        let root = Pkcs11Root::open(TokenShim::module(), &TokenSelector::Label("one".to_owned()), pin(PIN)).unwrap();
        let label = KeyLabel::new("wrapping").unwrap();
        root.generate_wrapping_key(&label).unwrap();
        let secret = Secret::fill(|bytes| bytes.fill(5));
        let wrapped = root.wrap(&label, &secret).unwrap();
        shim.set(Some(TokenFault::Lies)).unwrap();
        let error = root.wrap(&label, &secret).unwrap_err();
        assert!(matches!(error, RootError::WrappedRefused { .. }), "{error}");
        // The token correctly wraps another secret, so the result unwraps, but not to the given secret.
        shim.set(Some(TokenFault::Swaps(2))).unwrap();
        let error = root.wrap(&label, &secret).unwrap_err();
        assert!(matches!(error, RootError::WrappedRefused { .. }), "{error}");
        // Wrapping keeps no state: once the token works again, it returns the same result as at first.
        shim.set(None).unwrap();
        assert_eq!(root.wrap(&label, &secret).unwrap(), wrapped);
        assert!(root.unwrap(&label, &wrapped).unwrap().ct_eq(&secret));
    });
}
