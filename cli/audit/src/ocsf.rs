//! Converts audit entries and gaps into events of the Open Cybersecurity Schema Framework (OCSF), which SIEMs read.

use std::net::{IpAddr, SocketAddr};

use prost::Message as _;
use serde_json::{Value, json};
use symbolon_crypto::merkle::leaf_hash;
use symbolon_wire::Code;
use symbolon_wire::rights::ALERT;
use symbolon_wire::v1::AuditLeaf;

use crate::follow::Entry;
use crate::gap::{Gap, GapCause};
use crate::requests::is_lookup;

/// The version of OCSF. SIEMs lag behind the standard, and the events are valid in later versions too.
const VERSION: &str = "1.3.0";
const API_ACTIVITY: u32 = 6003;
const DETECTION_FINDING: u32 = 2004;
/// The latest time that SIEMs can store: the end of the year 9999, in Unix milliseconds.
const TIME_MS_MAX: u64 = 253_402_300_799_999;

/// A value of one of OCSF's enumerations, with its name.
pub type Choice = (u32, &'static str);

const INFORMATIONAL: Choice = (1, "Informational");
/// The severity of something that is probably harmless.
pub const LOW: Choice = (2, "Low");
/// The severity of something that should be looked into.
pub const MEDIUM: Choice = (3, "Medium");
const HIGH: Choice = (4, "High");

fn metadata(uid: String, node: u16) -> Value {
    json!({
        "version": VERSION,
        "product": { "name": "Symbolon", "vendor_name": "Symbolon" },
        "uid": uid,
        "log_name": format!("node-{node}"),
    })
}

/// Returns the entry's time, as far as SIEMs can store it.
pub(crate) fn time_ms(entry: &Entry) -> u64 {
    entry.leaf.local_time_ms.min(TIME_MS_MAX)
}

/// Returns the API Activity event for an entry of the cluster with the id `cluster`.
#[must_use]
pub fn api_activity(entry: &Entry, cluster: &str) -> Value {
    let Entry { node, index, leaf } = entry;
    // A restored node uses indices again, so the id includes the hash.
    let uid = format!("{node}:{index}:{:.16}", hex::encode(leaf_hash(&leaf.encode_to_vec())));
    let (activity_id, activity_name) = activity(&leaf.action);
    let (severity_id, severity) = severity(leaf);
    let (status_id, status) = if leaf.allowed { (1, "Success") } else { (2, "Failure") };
    let decision = if leaf.allowed { "Allowed" } else { "Denied" };
    let authorizations = leaf
        .policies
        .iter()
        .map(|line| json!({ "decision": decision, "policy": { "name": line } }));
    let name = Some(leaf.principal_name.as_str()).filter(|name| !name.is_empty());
    let resource = Some(&leaf.resource).filter(|resource| !resource.is_empty());
    let version = (leaf.version != 0).then(|| leaf.version.to_string());
    let stage = match leaf.source.is_empty() {
        true => "applied",
        false if is_lookup(leaf) => "lookup",
        false => "decision",
    };
    without_nulls(json!({
        "class_uid": API_ACTIVITY,
        "class_name": "API Activity",
        "category_uid": 6,
        "category_name": "Application Activity",
        "activity_id": activity_id,
        "activity_name": activity_name,
        "type_uid": API_ACTIVITY * 100 + activity_id,
        "time": time_ms(entry),
        "severity_id": severity_id,
        "severity": severity,
        "status_id": status_id,
        "status": status,
        "status_code": Code::from_number(leaf.code).filter(|_| !leaf.allowed).map(|code| code.to_string()),
        "status_detail": Some(&leaf.outcome).filter(|outcome| !outcome.is_empty()),
        "metadata": metadata(uid, *node),
        "actor": {
            "user": { "name": name.unwrap_or("unregistered"), "uid": optional_hex(&leaf.principal) },
            "authorizations": authorizations.collect::<Vec<_>>(),
        },
        "api": { "operation": leaf.action, "service": { "name": "Symbolon", "uid": cluster } },
        "resources": resource.map(|name| json!([{ "name": name, "version": version }])),
        "src_endpoint": source_endpoint(&leaf.source),
        "unmapped": {
            "stage": stage,
            "purpose": Some(&leaf.purpose).filter(|purpose| !purpose.is_empty()),
            "client_key": optional_hex(&leaf.client_key),
            "policy_hash": optional_hex(&leaf.policy_hash),
            "state_index": leaf.state_index,
        },
    }))
}

/// Returns the Detection Finding event for a gap that was noticed at `now_ms`.
#[must_use]
pub fn gap_finding(gap: &Gap, cluster: &str, now_ms: u64) -> Value {
    let Gap {
        node,
        first_index,
        cause,
    } = *gap;
    let (cause_name, severity, end_index, restored_ms) = match cause {
        GapCause::Archived { end } => ("archived", MEDIUM, Some(end), None),
        GapCause::Restored { time_ms } => ("restored", MEDIUM, None, Some(time_ms)),
        GapCause::Extended { time_ms } => ("extended", MEDIUM, None, Some(time_ms)),
        GapCause::Rewritten => ("rewritten", HIGH, None, None),
        GapCause::Frozen => ("frozen", HIGH, None, None),
        GapCause::Undone { time_ms } => ("undone", HIGH, None, Some(time_ms)),
        GapCause::Replaced => ("replaced", MEDIUM, None, None),
    };
    let uid = format!(
        "{node}:{first_index}:{cause_name}:{}:{cluster}",
        end_index.or(restored_ms).unwrap_or(0)
    );
    let finding = Finding {
        uid,
        node,
        time_ms: now_ms,
        severity,
        kind: "Audit log gap",
        title: format!("Gap in the audit log of node {node}"),
        description: gap.to_string(),
        details: json!({ "cluster": cluster, "cause": cause_name, "first_entry": first_index, "end_entry": end_index }),
    };
    finding.into_event()
}

/// Something that Symbolon has detected, as opposed to a request that a node has decided.
#[derive(Debug)]
pub struct Finding {
    /// An id that stays the same if the finding is exported again.
    pub uid: String,
    /// The node whose log it concerns.
    pub node: u16,
    /// When it happened, in Unix milliseconds.
    pub time_ms: u64,
    /// How serious it is.
    pub severity: Choice,
    /// The type of finding.
    pub kind: &'static str,
    /// A headline.
    pub title: String,
    /// The explanation.
    pub description: String,
    /// The fields for which OCSF has no place.
    pub details: Value,
}

impl Finding {
    /// Returns the Detection Finding event.
    #[must_use]
    pub fn into_event(self) -> Value {
        let (severity_id, severity) = self.severity;
        without_nulls(json!({
            "class_uid": DETECTION_FINDING,
            "class_name": "Detection Finding",
            "category_uid": 2,
            "category_name": "Findings",
            "activity_id": 1,
            "activity_name": "Create",
            "type_uid": DETECTION_FINDING * 100 + 1,
            "time": self.time_ms,
            "severity_id": severity_id,
            "severity": severity,
            "finding_info": { "uid": self.uid, "title": self.title, "desc": self.description, "types": [self.kind] },
            "metadata": metadata(self.uid.clone(), self.node),
            "unmapped": self.details,
        }))
    }
}

fn activity(action: &str) -> Choice {
    match action {
        "registerAgent" | "inviteAgent" | "issue" | "approve" | "dealSigningKey" | "dealCaKey" => (1, "Create"),
        "list" => (2, "Read"),
        _ if action.starts_with("read") => (2, "Read"),
        "undelete" | "applyPolicies" | "suspendAgent" | "joinAgent" => (3, "Update"),
        _ if ["write", "change", "set"].iter().any(|verb| action.starts_with(verb)) => (3, "Update"),
        "delete" | "destroy" | "withdraw" | "revokeCertificate" => (4, "Delete"),
        _ if action.starts_with("remove") => (4, "Delete"),
        _ => (99, "Other"),
    }
}

fn severity(leaf: &AuditLeaf) -> Choice {
    match Code::from_number(leaf.code) {
        _ if leaf.policies.iter().any(|line| line.starts_with(ALERT)) => MEDIUM,
        Some(Code::Denied | Code::UnknownKey) if !leaf.allowed => LOW,
        _ => INFORMATIONAL,
    }
}

/// OCSF requires a source. A change that a node applies has no address, because it comes from the replicated log.
fn source_endpoint(source: &str) -> Value {
    let address = source
        .parse::<IpAddr>()
        .or_else(|_| source.parse::<SocketAddr>().map(|socket| socket.ip()));
    match address {
        Ok(address) => json!({ "ip": address.to_canonical().to_string() }),
        Err(_) if source.is_empty() => json!({ "name": "replicated log" }),
        Err(_) => json!({ "name": source }),
    }
}

fn optional_hex(bytes: &[u8]) -> Option<String> {
    (!bytes.is_empty()).then(|| hex::encode(bytes))
}

/// Removes the fields that are null, which OCSF does not allow.
fn without_nulls(value: Value) -> Value {
    match value {
        Value::Object(fields) => {
            let fields = fields.into_iter().filter(|(_, value)| !value.is_null());
            fields.map(|(name, value)| (name, without_nulls(value))).collect()
        }
        Value::Array(items) => items.into_iter().map(without_nulls).collect(),
        scalar => scalar,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_form_of_a_source_becomes_a_valid_endpoint() {
        assert_eq!(source_endpoint("::ffff:10.0.0.9"), json!({ "ip": "10.0.0.9" }));
        assert_eq!(source_endpoint("[2001:db8::1]:4100"), json!({ "ip": "2001:db8::1" }));
        assert_eq!(source_endpoint(""), json!({ "name": "replicated log" }));
        assert_eq!(source_endpoint("not an address"), json!({ "name": "not an address" }));
    }

    #[test]
    fn entries_with_the_same_index_in_a_restored_log_have_different_ids() {
        let uid = |salt: &'static [u8]| {
            let leaf = Box::new(AuditLeaf {
                salt: salt.into(),
                ..AuditLeaf::default()
            });
            api_activity(
                &Entry {
                    node: 2,
                    index: 7,
                    leaf,
                },
                "cluster",
            )["metadata"]["uid"]
                .clone()
        };
        assert!(uid(b"before").as_str().unwrap().starts_with("2:7:"));
        assert_ne!(uid(b"before"), uid(b"after"));
    }
}
