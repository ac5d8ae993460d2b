//! Tests that the campaign fails on disks that skip their syncs. This test has its own file, because consensus panics
//! when an acknowledged log is gone, and here such panics are expected.

use std::collections::BTreeSet;
use symbolon_simulation::run::{Settings, run};

#[test]
fn with_skipped_syncs_acknowledged_writes_and_audit_records_are_lost() {
    std::panic::set_hook(Box::new(|_| {}));
    let settings = Settings {
        prepare_disk: Some(|disk| disk.set_syncs_skipped(true)),
        ..Settings::default()
    };
    let violated: BTreeSet<&str> = (0..3)
        .filter_map(|seed| run(seed, &settings).ok())
        .flat_map(|report| report.violations)
        .map(|violation| violation.invariant)
        .collect();
    // The hook belongs to this process alone. From here on, failed assertions are shown again.
    let _ = std::panic::take_hook();
    assert!(violated.contains("no acknowledged write is lost"), "{violated:?}");
    assert!(
        violated.contains("a durable audit record before each release"),
        "{violated:?}"
    );
    assert!(
        violated.contains("equal chains and state roots at equal index"),
        "{violated:?}"
    );
}
