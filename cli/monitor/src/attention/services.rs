//! What needs attention about unseal keys, gateways, rotations, signing keys and certificates.

use super::{Item, Kind};
use crate::command::Command;
use crate::snapshot::Snapshot;
use crate::unseal_keys;

/// Returns the items about the cluster's services.
pub fn items(snapshot: &Snapshot) -> Vec<Item> {
    let mut items = Vec::new();
    let mut add = |kind, subcommand, texts: Vec<String>| {
        let to_item = |text| Item::new(kind).report(text).command(Command::new(subcommand));
        items.extend(texts.into_iter().map(to_item));
    };
    if let Some(operators) = snapshot.operators.value() {
        add(
            Kind::NodeWarning,
            "status",
            unseal_keys::check(snapshot.answers(), operators),
        );
    }
    if let Some(report) = snapshot.overdue.value() {
        let times = snapshot.cluster_times();
        add(
            Kind::Rotation,
            "rotation list",
            report.warnings(times.now_ms, times.restored_ms),
        );
        let gateway_warnings = report.gateway_warnings(times.now_ms).map(str::to_owned);
        add(Kind::Gateway, "lease list", gateway_warnings.collect());
    }
    if let Some(warnings) = snapshot.token_warnings.value() {
        add(Kind::NodeWarning, "token keys", warnings.clone());
    }
    if let Some(certificates) = snapshot.certificates.value() {
        add(Kind::NodeWarning, "status", certificates.ca_warnings.clone());
        items.extend(super::certificates::items(snapshot, certificates));
    }
    items
}
