//! Deliberate bugs that check the tests: some test must fail with each of them. They are compiled only with the feature
//! `sabotage`, and are enabled by `SYMBOLON_SABOTAGE`.

/// Returns whether syncs are skipped but reported as successful: `SYMBOLON_SABOTAGE=skip-syncs`.
#[cfg(feature = "sabotage")]
pub(crate) fn skips_syncs() -> bool {
    symbolon_sabotage::Bug::SkipSyncs.on()
}

#[cfg(not(feature = "sabotage"))]
pub(crate) const fn skips_syncs() -> bool {
    false
}
