//! Runs the conformance suite on a real SoftHSM and on the software root. Each property and root has its own test, so
//! that a failure names both.

use symbolon_hsm::{DevelopmentOnly, KeyLabel, Mode, Purpose, RootError, RootOfTrust, SoftwareRoot, conformance};
use symbolon_softhsm_tests::{in_own_process, in_own_process_with};

macro_rules! properties {
    ($($property:ident,)*) => {
        /// Fails if a property of the suite is missing in the list below.
        #[test]
        fn every_property_is_run() {
            let listed = [$(stringify!($property)),*];
            let exported: Vec<&str> = conformance::PROPERTIES.iter().map(|(name, _)| *name).collect();
            assert_eq!(exported, listed);
        }

        mod softhsm {
            $(
                #[test]
                fn $property() {
                    super::in_own_process(concat!("softhsm::", stringify!($property)), |softhsm| {
                        super::conformance::$property(&softhsm.create_and_open("conformance"));
                    });
                }
            )*
        }

        mod software {
            $(
                #[test]
                fn $property() {
                    super::on_software(super::conformance::$property);
                }
            )*
        }
    };
}

properties! {
    an_identity_key_signs_and_its_public_key_verifies,
    every_signature_has_a_low_s,
    a_public_key_is_91_bytes_of_spki_and_stays_the_same,
    a_wrapped_secret_comes_back,
    a_wrapped_secret_changed_in_any_byte_is_refused,
    a_wrapped_secret_of_another_length_is_refused,
    a_secret_wrapped_by_another_key_is_refused,
    a_label_is_given_once,
    a_missing_key_is_named,
    a_key_serves_its_one_purpose_only,
    attributes_read_back_are_right,
    a_destroyed_identity_key_is_gone,
    a_destroyed_wrapping_key_takes_its_secrets_with_it,
    a_probe_passes_with_the_right_key_only,
    a_root_says_what_it_is,
    eight_threads_at_once_get_right_answers,
}

fn on_software(property: fn(&dyn symbolon_hsm::RootOfTrust)) {
    let directory = tempfile::tempdir().unwrap();
    let acknowledged = DevelopmentOnly::acknowledge(Mode::Dev).unwrap();
    property(&SoftwareRoot::open(acknowledged, &directory.path().join("root")).unwrap());
}

/// The SoftHSM setting that disables AES key wrapping. SoftHSM 2.6.1 ignores the first name after the minus sign, so
/// CKM_MD5 is a placeholder.
const NO_KEY_WRAP: &str = "slots.mechanisms = -CKM_MD5,CKM_AES_KEY_WRAP\n";

#[test]
fn a_token_without_key_wrap_wraps_block_by_block() {
    let test = "conformance::a_token_without_key_wrap_wraps_block_by_block";
    in_own_process_with(NO_KEY_WRAP, test, |softhsm| {
        let root = softhsm.create_and_open("blocks");
        conformance::a_wrapped_secret_comes_back(&root);
        conformance::a_wrapped_secret_changed_in_any_byte_is_refused(&root);
        conformance::a_secret_wrapped_by_another_key_is_refused(&root);
        let label = KeyLabel::new("checked").unwrap();
        root.generate_wrapping_key(&label).unwrap();
        root.verify_attributes(&label, Purpose::Wrapping).unwrap();
        assert_eq!(
            root.attributes(&label).unwrap().wrapping_purpose(),
            Purpose::BlockWrapping
        );
    });
}

#[test]
fn a_token_that_cannot_serve_is_refused_before_it_has_a_key() {
    let test = "conformance::a_token_that_cannot_serve_is_refused_before_it_has_a_key";
    let settings = "slots.mechanisms = -CKM_MD5,CKM_AES_KEY_WRAP,CKM_AES_ECB\n";
    in_own_process_with(settings, test, |softhsm| {
        let root = softhsm.create_and_open("poor");
        let label = KeyLabel::new("identity").unwrap();
        let error = root.generate_identity_key(&label).unwrap_err();
        assert!(
            error.to_string().contains("CKM_AES_KEY_WRAP and CKM_AES_ECB"),
            "{error}"
        );
        assert!(matches!(root.public_key(&label), Err(RootError::KeyMissing { .. })));
    });
}
