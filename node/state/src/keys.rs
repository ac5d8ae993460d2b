//! Storage keys of records: kind ‖ parent id ‖ id. Each constant is the first byte of the keys of one kind of record.
//! Ids are random and reveal nothing; names appear only in the name index.

use symbolon_crypto::Hash;
use symbolon_wire::ids::{PrincipalId, SecretId, TenantId};

/// Record kind for log time and the nodes' clock readings.
pub const CLOCK: u8 = 0x01;
/// Record kind for the feature level.
pub const LEVEL: u8 = 0x02;
/// Record kind for boot statements, in which a node announces the keys of one boot. They are keyed by node ‖ boot
/// counter.
pub const BOOT: u8 = 0x03;
/// Record kind for principals. Removed principals are kept, so that their ids cannot be reused.
pub const PRINCIPAL: u8 = 0x04;
/// Record kind that maps a public key to its principal.
pub const KEY: u8 = 0x05;
/// Record kind for a principal's usage counters.
pub const PRINCIPAL_USE: u8 = 0x06;
/// Record kind for policy sets, keyed by version.
pub const POLICY: u8 = 0x07;
/// Record kind for secrets, keyed by tenant ‖ secret.
pub const SECRET: u8 = 0x08;
/// Record kind for versions of secrets, keyed by secret ‖ version.
pub const VERSION: u8 = 0x09;
/// Record kind for the mutable state of versions, keyed by secret ‖ version.
pub const VERSION_STATE: u8 = 0x0a;
/// Record kind for dealings that not all nodes have confirmed yet, keyed by log index.
pub const PENDING: u8 = 0x0b;
/// Record kind for sealing sessions: key exchanges with the nodes that a writer reuses to encrypt the fragments of many
/// dealings.
pub const SESSION: u8 = 0x0c;
/// Record kind for the number of dealings that have used a sealing session (a writer's reusable key exchange), and how
/// many of them are still unconfirmed.
pub const SESSION_USE: u8 = 0x0d;
/// Record kind for the outcomes of applied commands (the idempotency table), keyed by principal ‖ nonce.
pub const COMMAND_OUTCOME: u8 = 0x0e;
/// Record kind for the expiry index, keyed by time ‖ key of the record that expires.
pub const EXPIRY: u8 = 0x0f;
/// Record kind for the current policy set.
pub const POLICY_HEAD: u8 = 0x10;
/// Record kind for metadata, keyed by secret.
pub const METADATA: u8 = 0x11;
/// Record kind for the anchors of audit logs, keyed by node.
pub const AUDIT_ANCHOR: u8 = 0x28;
/// Record kind for changes of operators.
pub const OPERATORS: u8 = 0x29;
/// Record kind for nodes that operators declared lost, keyed by node.
pub const LOST: u8 = 0x2a;
/// Record kind for OIDC issuers, keyed by id.
pub const ISSUER: u8 = 0x2b;
/// Record kind for rosters after genesis, keyed by version.
pub const ROSTER: u8 = 0x2c;
/// The kind byte of the index that looks up secrets by name. Each name is stored under tenant ‖ folder.
pub const NAME_SECRET: u8 = 0x40;
/// The kind byte of the index that looks up folders by name. Each name is stored under tenant ‖ parent folder.
pub const NAME_FOLDER: u8 = 0x41;
/// The kind byte of the index that looks up principals by name. Each name is stored under its tenant.
pub const NAME_PRINCIPAL: u8 = 0x42;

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

/// Returns the key of the record that names the owner of a public key.
pub fn registered_key(fingerprint: &Hash) -> Vec<u8> {
    key(KEY, &[fingerprint])
}

/// Returns the record key of a principal's usage counters.
pub fn principal_use(id: PrincipalId) -> Vec<u8> {
    key(PRINCIPAL_USE, &[id.bytes()])
}

/// Returns the record key of a change of operators. Changes are numbered from 1.
pub fn operators(number: u64) -> Vec<u8> {
    key(OPERATORS, &[&number.to_be_bytes()])
}

/// Returns the record key of an OIDC issuer.
pub fn issuer(id: &[u8; 16]) -> Vec<u8> {
    key(ISSUER, &[id])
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

/// Returns the record key of a version's mutable state.
pub fn version_state(id: SecretId, version: u64) -> Vec<u8> {
    key(VERSION_STATE, &[id.bytes(), &version.to_be_bytes()])
}

/// Returns the key prefix of the version states of all secrets, which are ordered by secret id and then by version.
pub fn all_version_states() -> Vec<u8> {
    key(VERSION_STATE, &[])
}

/// Returns the key prefix of the version states of one secret.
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

/// Returns the key of the record that marks a node as lost.
pub fn lost(node: u16) -> Vec<u8> {
    key(LOST, &[&node.to_be_bytes()])
}

/// Returns the record key of a roster after genesis.
pub fn roster(version: u64) -> Vec<u8> {
    key(ROSTER, &[&version.to_be_bytes()])
}

/// Returns the key in the expiry index for a record that expires at `at_ms`.
pub fn expiry(at_ms: u64, record: &[u8]) -> Vec<u8> {
    key(EXPIRY, &[&at_ms.to_be_bytes(), record])
}

/// Splits a key of the expiry index into the time and the record's key.
pub fn split_expiry(expiry_key: &[u8]) -> Option<(u64, &[u8])> {
    let (time, record) = expiry_key.get(1..)?.split_first_chunk::<8>()?;
    Some((u64::from_be_bytes(*time), record))
}

/// Returns the parent under which the name index stores a folder's children (`""` is the tenant's root).
pub fn folder(tenant: TenantId, folder: &str) -> Vec<u8> {
    let mut parent = tenant.0.to_vec();
    parent.extend_from_slice(folder.as_bytes());
    parent
}
