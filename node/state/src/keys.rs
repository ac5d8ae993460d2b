//! Storage keys of records: kind ‖ parent id ‖ id. Each constant is the first byte of the keys of one kind of record.
//! Ids are random and reveal nothing; names appear only in the name index.

use symbolon_crypto::Hash;
use symbolon_wire::ids::{PrincipalId, SecretId, TenantId};

/// The first byte of the key under which the replicated state stores log time and the nodes' clock readings.
pub const CLOCK: u8 = 0x01;
/// The first byte of the key under which the replicated state stores the feature level.
pub const LEVEL: u8 = 0x02;
/// The first byte of the keys of the replicated records that hold boot statements. The rest of the key is the node's
/// index and the boot counter.
pub const BOOT: u8 = 0x03;
/// Record kind for principals. Removed principals are kept, so that their ids cannot be reused.
pub const PRINCIPAL: u8 = 0x04;
/// Record kind that maps a public key to its principal.
pub const KEY: u8 = 0x05;
/// Record kind for a principal's usage counters.
pub const PRINCIPAL_USE: u8 = 0x06;
/// The first byte of the keys of the replicated records that hold policy sets. The rest of the key is the set's
/// version.
pub const POLICY: u8 = 0x07;
/// The first byte of the keys under which the replicated state stores secrets. The tenant's id and the secret's id
/// follow it.
pub const SECRET: u8 = 0x08;
/// The first byte of the storage keys of secret versions. The secret's id and the version number follow it.
pub const VERSION: u8 = 0x09;
/// The first byte of the keys of the replicated records that hold the mutable state of a secret's version. The rest of
/// the key is the secret's id and the version number.
pub const VERSION_STATE: u8 = 0x0a;
/// The first byte of the keys under which the replicated state lists dealings whose fragments not all nodes have
/// confirmed yet. The dealing's log index follows it.
pub const PENDING: u8 = 0x0b;
/// Record kind for sealing sessions: key exchanges with the nodes that a writer reuses to encrypt the fragments of many
/// dealings.
pub const SESSION: u8 = 0x0c;
/// Record kind for the number of dealings that have used a sealing session (a writer's reusable key exchange), and how
/// many of them are still unconfirmed.
pub const SESSION_USE: u8 = 0x0d;
/// Record kind for the outcomes of applied commands (the idempotency table), keyed by principal ‖ nonce.
pub const COMMAND_OUTCOME: u8 = 0x0e;
/// The first byte of the keys in the expiry index, which lists records of the replicated state by expiry time. The time
/// and the key of the expiring record follow it.
pub const EXPIRY: u8 = 0x0f;
/// Record kind for the current policy set.
pub const POLICY_HEAD: u8 = 0x10;
/// The first byte of the storage keys of the records that hold a secret's metadata. The secret's id follows it.
pub const METADATA: u8 = 0x11;
/// Record kind for the anchors of audit logs, keyed by node.
pub const AUDIT_ANCHOR: u8 = 0x28;
/// The first byte of the keys of the replicated records that store changes of operators.
pub const OPERATORS: u8 = 0x29;
/// The first byte of the keys under which the replicated state lists the nodes that operators declared lost. The node's
/// index follows it.
pub const LOST: u8 = 0x2a;
/// The first byte of the keys under which the replicated state stores OIDC issuers. The issuer's id follows it.
pub const ISSUER: u8 = 0x2b;
/// The first byte of the keys under which the replicated state stores the rosters after genesis. The roster's version
/// follows it.
pub const ROSTER: u8 = 0x2c;
/// Record kind for the signing keys of one usage, such as tokens. The usage's number follows it.
pub const AUTHORITY: u8 = 0x2d;
/// Record kind for the list of token audiences.
pub const AUDIENCES: u8 = 0x2e;
/// Record kind for the ids of all signing keys that were ever dealt. The record is empty.
pub const DEALT_KEY: u8 = 0x2f;
/// Record kind for unexpired certificates, keyed by holder ‖ serial number.
pub const CERTIFICATE: u8 = 0x30;
/// Record kind for the entries of revocation lists, keyed by CA key id ‖ serial number.
pub const REVOCATION: u8 = 0x31;
/// Record kind for the counters of certificates, keyed by holder. The record without a holder has the totals.
pub const CERTIFICATE_COUNTERS: u8 = 0x32;
/// Record kind for the gaps of audit logs, keyed by node ‖ number.
pub const AUDIT_GAP: u8 = 0x33;
/// Record kind for the operators' last confirmation that a restore of the whole cluster is complete.
pub const CONFIRMED_RESTORE: u8 = 0x34;
/// Record kind for the ids and key hashes that another cluster has revoked. The record is empty.
pub const BLOCKED_ID: u8 = 0x35;
/// The byte that selects the namespace of secrets in the index of names. Each secret's name is stored under its tenant
/// and folder.
pub const NAME_SECRET: u8 = 0x40;
/// The byte that selects the namespace of folders in the index of names. Each folder's name is stored under its tenant
/// and parent folder.
pub const NAME_FOLDER: u8 = 0x41;
/// The kind byte of the index that looks up principals by name. Each name is stored under its tenant.
pub const NAME_PRINCIPAL: u8 = 0x42;
/// The kind byte of a second index of principals. When a snapshot rebuilds the first one, a removed principal can hide the
/// one that has reused its name. This one is rebuilt without removed principals.
pub const NAME_CURRENT_PRINCIPAL: u8 = 0x43;

fn key(kind: u8, parts: &[&[u8]]) -> Vec<u8> {
    let mut key = Vec::with_capacity(1 + parts.iter().map(|part| part.len()).sum::<usize>());
    key.push(kind);
    for part in parts {
        key.extend_from_slice(part);
    }
    key
}

/// Returns the key of the record that holds log time and the nodes' clock readings.
pub fn clock() -> Vec<u8> {
    key(CLOCK, &[])
}

/// Returns the key prefix of the gaps in a node's audit log.
pub fn audit_gaps(node: u16) -> Vec<u8> {
    key(AUDIT_GAP, &[&node.to_be_bytes()])
}

/// Returns the record key of one gap in a node's audit log.
pub fn audit_gap(node: u16, number: u64) -> Vec<u8> {
    key(AUDIT_GAP, &[&node.to_be_bytes(), &number.to_be_bytes()])
}

/// Returns the record key that blocks a principal's id, or the hash of a key.
pub fn blocked_id(id: &[u8]) -> Vec<u8> {
    key(BLOCKED_ID, &[id])
}

/// Returns the record key of the last confirmed restore.
pub fn confirmed_restore() -> Vec<u8> {
    key(CONFIRMED_RESTORE, &[])
}

/// Returns the record key of the feature level.
pub fn level() -> Vec<u8> {
    key(LEVEL, &[])
}

/// Returns the record key of a boot statement, in which `node` announced the keys of its boot number `counter`.
pub fn boot(node: u16, counter: u64) -> Vec<u8> {
    key(BOOT, &[&node.to_be_bytes(), &counter.to_be_bytes()])
}

/// Returns the key prefix of a node's boot statements.
pub fn boots(node: u16) -> Vec<u8> {
    key(BOOT, &[&node.to_be_bytes()])
}

/// Returns the record key of a principal.
pub fn principal(id: PrincipalId) -> Vec<u8> {
    key(PRINCIPAL, &[id.bytes()])
}

/// Returns the storage key of the record that says which principal owns the public key with this fingerprint.
pub fn registered_key(fingerprint: &Hash) -> Vec<u8> {
    key(KEY, &[fingerprint])
}

/// Returns the record key of a principal's usage counters.
pub fn principal_use(id: PrincipalId) -> Vec<u8> {
    key(PRINCIPAL_USE, &[id.bytes()])
}

/// Returns the key under which the replicated state stores a change of operators. Changes are numbered from 1.
pub fn operators(number: u64) -> Vec<u8> {
    key(OPERATORS, &[&number.to_be_bytes()])
}

/// Returns the record key of an OIDC issuer.
pub fn issuer(id: &[u8; 16]) -> Vec<u8> {
    key(ISSUER, &[id])
}

/// Returns the record key of the signing keys of one usage.
pub fn authority(usage: u32) -> Vec<u8> {
    key(AUTHORITY, &[&usage.to_be_bytes()])
}

/// Returns the key of the record that marks the signing key with this id as dealt.
pub fn dealt_key(key_id: &[u8]) -> Vec<u8> {
    key(DEALT_KEY, &[key_id])
}

/// Returns the record key of a certificate. Without `serial`, or without both arguments, it returns a prefix.
pub fn certificate(holder: &[u8], serial: &[u8]) -> Vec<u8> {
    key(CERTIFICATE, &[holder, serial])
}

/// Returns the record key of an entry in the revocation list of a CA key. Without `serial`, it returns the list's
/// prefix.
pub fn revocation(key_id: &[u8], serial: &[u8]) -> Vec<u8> {
    key(REVOCATION, &[key_id, serial])
}

/// Returns the record key of the counters of a holder's certificates. Without `holder`, it returns that of the totals.
pub fn certificate_counters(holder: &[u8]) -> Vec<u8> {
    key(CERTIFICATE_COUNTERS, &[holder])
}

/// Returns the record key of the list of token audiences.
pub fn audiences() -> Vec<u8> {
    key(AUDIENCES, &[])
}

/// Returns the record key of one version of the policy set.
pub fn policy(version: u64) -> Vec<u8> {
    key(POLICY, &[&version.to_be_bytes()])
}

/// Returns the record key of the current policy set.
pub fn policy_head() -> Vec<u8> {
    key(POLICY_HEAD, &[])
}

/// Returns the record key of a secret.
pub fn secret(tenant: TenantId, id: SecretId) -> Vec<u8> {
    key(SECRET, &[tenant.bytes(), id.bytes()])
}

/// Returns the record key of a version of a secret.
pub fn version(id: SecretId, version: u64) -> Vec<u8> {
    key(VERSION, &[id.bytes(), &version.to_be_bytes()])
}

/// Returns the storage key of the record that holds the mutable state of one version of a secret.
pub fn version_state(id: SecretId, version: u64) -> Vec<u8> {
    key(VERSION_STATE, &[id.bytes(), &version.to_be_bytes()])
}

/// Returns the storage key prefix of the records that hold the mutable state of each secret version. These records are
/// ordered by secret id and then by version.
pub fn all_version_states() -> Vec<u8> {
    key(VERSION_STATE, &[])
}

/// Returns the common prefix of the storage keys of the records that hold the mutable state of each version of one
/// secret.
pub fn version_states(id: SecretId) -> Vec<u8> {
    key(VERSION_STATE, &[id.bytes()])
}

/// Returns the record key of a secret's metadata.
pub fn metadata(id: SecretId) -> Vec<u8> {
    key(METADATA, &[id.bytes()])
}

/// Returns the record key of a dealing whose fragments not all nodes have confirmed yet.
pub fn pending(log_index: u64) -> Vec<u8> {
    key(PENDING, &[&log_index.to_be_bytes()])
}

/// Returns the record key prefix of all dealings whose fragments not all nodes have confirmed yet.
pub fn all_pending() -> Vec<u8> {
    key(PENDING, &[])
}

/// Returns the record key of a sealing session: a key exchange with the nodes that a writer reuses to encrypt
/// fragments.
pub fn session(id: &Hash) -> Vec<u8> {
    key(SESSION, &[id])
}

/// Returns the key of the record that counts the dealings of a sealing session (a writer's reusable key exchange).
pub fn session_use(id: &Hash) -> Vec<u8> {
    key(SESSION_USE, &[id])
}

/// Returns the record key of an applied command's outcome.
pub fn command_outcome(principal: PrincipalId, nonce: &[u8; 32]) -> Vec<u8> {
    key(COMMAND_OUTCOME, &[principal.bytes(), nonce])
}

/// Returns the record key of the anchor of a node's audit log.
pub fn audit_anchor(node: u16) -> Vec<u8> {
    key(AUDIT_ANCHOR, &[&node.to_be_bytes()])
}

/// Returns the storage key of the record that says that operators declared `node` lost.
pub fn lost(node: u16) -> Vec<u8> {
    key(LOST, &[&node.to_be_bytes()])
}

/// Returns the record key of a roster after genesis.
pub fn roster(version: u64) -> Vec<u8> {
    key(ROSTER, &[&version.to_be_bytes()])
}

/// Returns the storage key that lists a record in the index by expiry time. `record` is the record's own storage key,
/// and `at_ms` is when it expires.
pub fn expiry(at_ms: u64, record: &[u8]) -> Vec<u8> {
    key(EXPIRY, &[&at_ms.to_be_bytes(), record])
}

/// Splits a key of the expiry index, which lists records of the replicated state by expiry time. Returns that time, and
/// the key of the expiring record.
pub fn split_expiry(expiry_key: &[u8]) -> Option<(u64, &[u8])> {
    let (time, record) = expiry_key.get(1..)?.split_first_chunk::<8>()?;
    Some((u64::from_be_bytes(*time), record))
}

/// Returns the parent id under which the name index lists the children of `folder`. The name index is the part of the
/// store that looks up records by parent and name. The folder `""` is the tenant's root.
pub fn folder(tenant: TenantId, folder: &str) -> Vec<u8> {
    let mut parent = tenant.0.to_vec();
    parent.extend_from_slice(folder.as_bytes());
    parent
}
