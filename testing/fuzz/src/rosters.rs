//! Fuzz targets for rosters, which clients pin, and for the boot statements that carry each node's keys.

use bytes::Bytes;
use std::sync::Arc;
use symbolon_client::Boot;
use symbolon_state::check_boot;
use symbolon_wire::epochs::Epoch;
use symbolon_wire::limits::ROSTER_BYTES_MAX;
use symbolon_wire::roster::{Roster, RosterDraft};
use symbolon_wire::{Message, v1};

use crate::fixture::{LenientProvider, base};

/// Fuzzes the parsing of a genesis roster and of a roster draft. A signature counts as valid if its first byte is even.
pub(crate) fn roster(data: &[u8]) {
    let bytes = Bytes::copy_from_slice(data);
    let _ = Roster::check_body(bytes.clone());
    if let Ok(draft) = RosterDraft::parse(bytes.clone(), &LenientProvider) {
        let signature = v1::NodeSignature {
            node: 1,
            signature: Bytes::from_static(&[0; 64]),
        };
        let hash = draft.hash();
        let reparsed = RosterDraft::parse(draft.with_node(signature).encode_to_vec().into(), &LenientProvider);
        assert!(
            reparsed.is_ok_and(|signed_draft| signed_draft.hash() == hash),
            "a signature changes no body"
        );
    }
    let Ok(parsed) = Roster::genesis(bytes.clone(), None, &LenientProvider) else {
        return;
    };
    assert!(data.len() <= ROSTER_BYTES_MAX, "size is checked first");
    assert_eq!(parsed.encoded, bytes, "a roster is kept as it came");
    assert!(matches!(parsed.n(), 3 | 5 | 7) && parsed.threshold == parsed.n() / 2 + 1);
    assert!(Epoch::of(Arc::new(parsed)).is_ok(), "every roster is a sharing");
    assert!(
        Roster::genesis(bytes, Some(&[1; 32]), &LenientProvider).is_err(),
        "another hash is pinned"
    );
}

/// Fuzzes the verification of a boot statement. The client and the node must accept the same statements. With lenient
/// signatures, only the node's check runs.
pub(crate) fn boot(data: &[u8]) {
    let Ok(statement) = v1::BootKeys::decode(data) else {
        return;
    };
    let roster = &base().roster;
    let node = u16::try_from(statement.node).unwrap_or_default();
    let by_client = Boot::verify(roster, node, &statement);
    let by_node = check_boot(roster, &symbolon_crypto::provider::Portable, &statement);
    assert_eq!(
        by_client.is_ok(),
        by_node.is_some(),
        "both take the same statements: {by_client:?}"
    );
    if let Some((booted_node, view)) = check_boot(roster, &LenientProvider, &statement) {
        assert!(roster.node(booted_node).is_some(), "only members boot");
        assert_eq!(view.counter, statement.boot_counter);
    }
}
