//! Describes a signed command, so that operators can review it before they sign.

use bytes::Bytes;
use symbolon_cli_common::output::Record;
use symbolon_cli_common::times::{format_timestamp, timestamp_json};
use symbolon_crypto::sign::VerifyingKey;
use symbolon_wire::command::ParsedCommand;
use symbolon_wire::ids::PrincipalKind;
use symbolon_wire::jwt;
use symbolon_wire::v1::{self, command_body::Payload};

fn describe_versions(selection: &v1::SecretVersions) -> String {
    if selection.versions.is_empty() {
        return format!("{}, all up to version {}", selection.path, selection.latest);
    }
    format!("{}, versions {:?}", selection.path, selection.versions)
}

/// Describes a change of metadata.
fn describe_metadata_change(change: &v1::SetMetadata) -> String {
    let keys = change.set.iter().map(|entry| format!("sets {}", entry.key));
    let removals = change.remove.iter().map(|key| format!("removes {key}"));
    let rest = change.replace.then(|| "removes all others".to_owned());
    let settings = change.settings.map(|settings| {
        format!(
            "max versions {}, cas required {}",
            settings.max_versions, settings.cas_required
        )
    });
    let parts: Vec<String> = keys.chain(removals).chain(rest).chain(settings).collect();
    format!(
        "of {}, follows version {}: {}",
        change.path,
        change.previous,
        parts.join(", ")
    )
}

/// Returns the type of change that an operator command makes, and a description of what it changes.
pub(super) fn describe_command(command: &ParsedCommand) -> (&'static str, String) {
    match &command.payload {
        Payload::Put(put) => ("put", format!("version {} of {}", put.version, put.path)),
        Payload::Delete(selection) => ("delete", describe_versions(selection)),
        Payload::Undelete(selection) => ("undelete", describe_versions(selection)),
        Payload::Destroy(selection) => ("destroy", describe_versions(selection)),
        Payload::Metadata(change) => ("metadata set", describe_metadata_change(change)),
        Payload::Policies(policies) => {
            let names: Vec<&str> = policies.sources.iter().map(|source| source.name.as_str()).collect();
            (
                "policy apply",
                format!("follows version {}: {}", policies.previous, names.join(", ")),
            )
        }
        Payload::Register(register) => (
            "agent register",
            format!(
                "{}, owner {:?}, groups {:?}",
                register.name, register.owner, register.groups
            ),
        ),
        Payload::Invite(invite) => {
            let register = invite.register.clone().unwrap_or_default();
            (
                "agent invite",
                format!(
                    "{}, owner {:?}, groups {:?}",
                    register.name, register.owner, register.groups
                ),
            )
        }
        Payload::Join(join) => ("join", format!("with the key {}", fingerprints([&join.key]).join(""))),
        Payload::Remove(remove) => ("agent remove", hex::encode(&remove.id)),
        Payload::Rekey(rekey) => (
            "agent rekey",
            format!(
                "{}, keys {}",
                hex::encode(&rekey.id),
                fingerprints(&rekey.keys).join(", ")
            ),
        ),
        Payload::Limit(request) => {
            let limit = super::agent_change::suspension(&request.suspension.clone().unwrap_or_default());
            ("agent suspend", format!("{} from {limit}", hex::encode(&request.id)))
        }
        Payload::SuspendByPolicy(suspension) => (
            "agent suspend",
            format!("{} for {} min", suspension.holder, suspension.minutes),
        ),
        Payload::Approve(decision) => {
            let kind = if decision.until_ms == 0 {
                "approve --withdraw"
            } else if decision.refused {
                "approve --refuse"
            } else {
                "approve"
            };
            (
                kind,
                format!(
                    "{}: {} until {}",
                    decision.holder_name,
                    v1::Approved::in_words(&decision.what),
                    format_timestamp(decision.until_ms)
                ),
            )
        }
        Payload::Suspend(suspend) => ("agent suspend", hex::encode(&suspend.id)),
        Payload::Change(change) => (
            "agent change",
            format!("{}: {}", hex::encode(&change.id), describe_changes(change).join(", ")),
        ),
        Payload::GoOn(go_on) => {
            let boots = go_on
                .boots
                .iter()
                .map(|boot| format!("node {} (start {})", boot.node, boot.boot_counter));
            let boots = boots.collect::<Vec<_>>().join(", ");
            let lost: Vec<String> = go_on.without.iter().map(|node| format!("node {node}")).collect();
            ("override", format!("let {boots} continue without {}", lost.join(", ")))
        }
        Payload::SetIssuer(set) => {
            let keys = match (set.fetched, set.keys.len()) {
                (true, 0) => "the nodes fetch its keys".to_owned(),
                (true, count) => format!("the nodes fetch its keys, and this command includes {count}"),
                (false, count) => format!("this command includes {count} keys"),
            };
            ("issuer add", format!("{} as '{}'; {keys}", set.url, set.name))
        }
        Payload::RemoveIssuer(remove) => ("issuer remove", hex::encode(&remove.id)),
        Payload::DealSigningKey(deal) => ("token key", jwt::format_key_id(&jwt::key_id(&deal.modulus))),
        Payload::SetSigningKeys(set) => (
            "token keys",
            format!("{}; destroys any other published key", set.describe()),
        ),
        Payload::SetAudience(set) => {
            let audience = set.audience.clone().unwrap_or_default();
            match set.remove {
                true => ("token remove", audience.name),
                false => ("token add", format!("{}: {}", audience.name, audience.describe())),
            }
        }
        Payload::DealCaKey(deal) => ("ca key", deal.describe()),
        Payload::SetCaKeys(set) => (
            "ca keys",
            format!("{}; destroys any other published key", set.describe()),
        ),
        Payload::Certify(_) => ("cert", "records a new certificate".to_owned()),
        Payload::RevokeCertificate(revoke) => ("cert revoke", hex::encode(&revoke.serial)),
        Payload::RecordGaps(record) => ("audit gap record", super::audit_gap::describe(&record.gaps)),
        Payload::BlockIds(block) => (
            "block",
            format!("{} ids and keys can never be registered", block.ids.len()),
        ),
        Payload::ConfirmRestore(confirmation) => (
            "recover --done",
            format!(
                "the restore of {} is complete",
                format_timestamp(confirmation.restored_ms)
            ),
        ),
        Payload::LoseNode(lose) => (
            "lost",
            format!("node {} is permanently lost and can never rejoin", lose.node),
        ),
        Payload::SetOperators(set) => {
            let names: Vec<&str> = set.operators.iter().map(|operator| operator.name.as_str()).collect();
            (
                "operators",
                format!("{}; {} of them sign changes", names.join(", "), set.operators_needed),
            )
        }
        Payload::Session(open) => ("sealing session", format!("epoch {}", open.epoch)),
    }
}

/// Describes each field of an agent's registration that this change sets.
fn describe_changes(change: &v1::ChangePrincipal) -> Vec<String> {
    let text = |field, text: &String| (!text.is_empty()).then(|| format!("{field} {text:?}"));
    let keys = (!change.keys.is_empty()).then(|| format!("keys {}", fingerprints(&change.keys).join(", ")));
    let parts = [
        text("owner", &change.owner),
        text("purpose", &change.purpose),
        (change.expires_ms != 0).then(|| format!("expires {}", format_timestamp(change.expires_ms))),
        change
            .groups
            .as_ref()
            .map(|groups| format!("groups {:?}", groups.names)),
        keys,
        change.resume.then(|| "resumed".to_owned()),
    ];
    parts.into_iter().flatten().collect()
}

/// Returns the fingerprint (SHA-256 hash) of each public key, as `symbolon identity show` and `agent list` print it.
pub(super) fn fingerprints<'a>(keys: impl IntoIterator<Item = &'a Bytes>) -> Vec<String> {
    let fingerprints = keys.into_iter().map(|spki| match VerifyingKey::parse(spki) {
        Ok(key) => hex::encode(key.fingerprint()),
        Err(_) => "not a key".to_owned(),
    });
    fingerprints.collect()
}

/// Adds the details of a command that registers a principal to the output record `record`.
fn with_registration(record: Record, register: &v1::RegisterPrincipal) -> Record {
    record
        .with("id", hex::encode(&register.id))
        .with("tenant", hex::encode(&register.tenant))
        .with(
            "agent_kind",
            PrincipalKind::from_number(register.kind).map_or("unknown", PrincipalKind::name),
        )
        .with("name", register.name.as_str())
        .with("owner", register.owner.as_str())
        .with("purpose", register.purpose.as_str())
        .with("agent_expires", timestamp_json(register.expires_ms))
        .with("groups", register.groups.clone())
        .with("fingerprints", fingerprints(&register.keys))
}

/// Returns the output fields that describe everything in a command, so that nothing surprises its signers later. If
/// `for_people` is set, the policies are omitted, because human-readable output prints them below these fields.
pub(super) fn command_record(command: &ParsedCommand, for_people: bool) -> Record {
    let (kind, description) = describe_command(command);
    let record = Record::new().with("kind", kind).with("what", description);
    let record = match &command.payload {
        Payload::Policies(policies) if !for_people => {
            let files = policies.sources.iter();
            let files = files.map(|source| serde_json::json!({ "name": source.name, "text": source.text }));
            record.with("policies", files.collect::<Vec<_>>())
        }
        Payload::Register(register) => with_registration(record, register),
        Payload::Invite(invite) => with_registration(record, &invite.register.clone().unwrap_or_default())
            .with("joins_until", timestamp_json(invite.until_ms)),
        Payload::SetIssuer(set) => record
            .with("id", hex::encode(&set.id))
            .with("follows", set.previous)
            .with("private_network", set.inner)
            .with("who", set.who.clone())
            .with("named", set.named.as_str())
            .with("noted", set.noted.clone())
            .with(
                "outsiders",
                set.outside
                    .iter()
                    .map(|event| format!("{}={}", event.claim, event.text))
                    .collect::<Vec<_>>(),
            )
            .with("for_each_node", set.for_nodes)
            .with("keys", set.keys.iter().map(|key| key.jwk.clone()).collect::<Vec<_>>()),
        Payload::SetOperators(set) => record
            .with("previous", hex::encode(&set.previous))
            .with(
                "principals",
                set.operators
                    .iter()
                    .map(|operator| hex::encode(&operator.id))
                    .collect::<Vec<_>>(),
            )
            .with(
                "fingerprints",
                fingerprints(set.operators.iter().map(|operator| &operator.key)),
            )
            .with("policy_signatures", set.policy_signatures)
            .with("identity_signatures", set.identity_signatures),
        Payload::Rekey(rekey) => record
            .with("id", hex::encode(&rekey.id))
            .with("fingerprints", fingerprints(&rekey.keys)),
        _ => record,
    };
    record
        .with("cluster", command.cluster.to_string())
        .with("principal", command.principal.to_string())
        .with("expires", timestamp_json(command.expires_ms))
        .with(
            "signed_by",
            command
                .signatures
                .iter()
                .map(|signature| hex::encode(signature.key))
                .collect::<Vec<_>>(),
        )
        .with("body_hash", hex::encode(command.body_hash()))
}
