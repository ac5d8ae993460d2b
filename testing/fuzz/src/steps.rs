//! Generates log entries from the few bytes that a fuzzer mutates. Most entries are well formed, so that they pass the
//! first check, and each can be corrupted.

use arbitrary::{Arbitrary, Unstructured};
use bytes::Bytes;
use symbolon_state::Kind;
use symbolon_state::testing::CREATED_MS;
use symbolon_wire::Message;
use symbolon_wire::command::encode_body;
use symbolon_wire::ids::PrincipalId;
use symbolon_wire::v1::{self, command_body::Payload};

use crate::access_steps::AccessPayloadSpec;
use crate::fixture::{BaseCluster, PATH, Principal, chain};

/// The fuzzer's description of one log entry.
#[derive(Arbitrary, Debug, Clone)]
pub(crate) enum Step {
    Command {
        author: u8,
        nonce: u8,
        /// The time at which the command expires.
        expires: Time,
        signatures: Signatures,
        payload: PayloadSpec,
    },
    Ticks(Vec<(u8, Time)>),
    Boot {
        node: u8,
        counter: Option<u64>,
        level: u32,
    },
    FragmentOk {
        node: u8,
        boot: u8,
        indices: Vec<u8>,
    },
    Complaint {
        node: u8,
        boot: u8,
        index: u8,
        key: [u8; 32],
    },
    Level(u8),
    Mark,
    /// An entry with an arbitrary kind and arbitrary bytes.
    Raw(u8, Vec<u8>),
    /// A repetition of an earlier entry.
    Again(u8),
    /// An earlier entry with one bit changed.
    Flipped(u8, u16, u8),
}

/// A point in time that the fuzzer chooses.
#[derive(Arbitrary, Debug, Clone)]
pub(crate) enum Time {
    /// A number of seconds after the cluster's creation.
    Soon(u8),
    /// A number of minutes after the cluster's creation.
    Later(u16),
    Any(u64),
}

impl Time {
    pub(crate) fn ms(&self) -> u64 {
        match *self {
            Self::Soon(seconds) => CREATED_MS + u64::from(seconds) * 1_000,
            Self::Later(minutes) => CREATED_MS + u64::from(minutes) * 60_000,
            Self::Any(ms) => ms,
        }
    }
}

/// The signers of a command.
#[derive(Arbitrary, Debug, Clone)]
pub(crate) enum Signatures {
    /// Valid signatures of everyone who must sign.
    Right,
    /// An invalid signature of the author.
    Wrong,
    /// The signatures of the listed principals, each valid or invalid.
    These(Vec<(u8, bool)>),
}

/// The fuzzer's description of a command's payload.
#[derive(Arbitrary, Debug, Clone)]
pub(crate) enum PayloadSpec {
    Put {
        /// Whether the put opens its sealing session, rather than using an open one.
        opens: bool,
        path: u8,
        secret: u8,
        version: u8,
        previous: u8,
        ttl_ms: u64,
        /// The change to apply to one field of the put, if any.
        bend: Option<PutMutation>,
    },
    Versions {
        kind: u8,
        path: u8,
        secret: u8,
        versions: Vec<u8>,
        latest: u8,
    },
    Policies {
        previous: u8,
        set: u8,
    },
    Register {
        id: u8,
        kind: u8,
        name: u8,
        key: u8,
        expires: Time,
        groups: Vec<u8>,
    },
    Remove(u8),
    Rekey(u8, Vec<u8>),
    Session(Option<u8>),
    Metadata {
        path: u8,
        secret: u8,
        previous: u8,
        replace: bool,
        set: Vec<(u8, String)>,
        remove: Vec<u8>,
        settings: Option<(u8, bool)>,
    },
    Access(AccessPayloadSpec),
}

/// A change to one field of a put.
#[derive(Arbitrary, Debug, Clone)]
pub(crate) enum PutMutation {
    Tenant(Vec<u8>),
    Epoch(u64),
    Counts(u32, u32),
    Header(Vec<u8>),
    Ciphertext(Vec<u8>),
    Commitment(Vec<u8>),
    Z(Vec<u8>),
    Sealed(Vec<u8>),
    Session(Vec<u8>),
    Suite(u32),
    Cas,
}

pub(crate) const PATHS: [&str; 5] = [PATH, "prod/stripe", "prod/stripe/key/deeper", "a", "a/../b"];

const POLICY_SETS: [&str; 4] = [
    crate::fixture::POLICIES,
    "",
    "@id(\"one\") permit(principal == Agent::\"spiffe://test/first\", action, resource);",
    "this is no policy",
];

pub(crate) fn pick<'a, T: ?Sized>(list: &[&'a T], index: u8) -> &'a T {
    list.get(usize::from(index) % list.len())
        .copied()
        .expect("a list that is not empty")
}

pub(crate) fn copy(bytes: &[u8]) -> Bytes {
    Bytes::copy_from_slice(bytes)
}

fn replace_or_drop_last(mut list: Vec<Bytes>, replacement: &[u8]) -> Vec<Bytes> {
    match list.last_mut() {
        Some(last) if !replacement.is_empty() => *last = copy(replacement),
        _ => list.truncate(list.len().saturating_sub(1)),
    }
    list
}

impl PayloadSpec {
    fn payload(&self, base: &BaseCluster) -> Payload {
        let secret = |number: u8| {
            if number == 0 {
                copy(base.secret.bytes())
            } else {
                copy(&[number; 16])
            }
        };
        let key = |index: u8| pick_principal(base, index).spki.clone();
        match self {
            Self::Put {
                opens,
                path,
                secret: id,
                version,
                previous,
                ttl_ms,
                bend,
            } => {
                let [opening_put, next_put] = &base.puts;
                let mut put = if *opens { opening_put.clone() } else { next_put.clone() };
                put.path = pick(&PATHS, *path).to_owned();
                put.secret = secret(*id);
                put.version = (*version).into();
                put.previous = (*previous).into();
                put.ttl_ms = *ttl_ms;
                if let Some(mutation) = bend {
                    mutation.apply(&mut put);
                }
                Payload::Put(put)
            }
            Self::Versions {
                kind,
                path,
                secret: id,
                versions,
                latest,
            } => {
                let selection = v1::SecretVersions {
                    tenant: copy(base.roster.first_tenant.bytes()),
                    path: pick(&PATHS, *path).to_owned(),
                    secret: secret(*id),
                    versions: versions.iter().map(|version| u64::from(*version)).collect(),
                    latest: (*latest).into(),
                };
                match kind % 3 {
                    0 => Payload::Delete(selection),
                    1 => Payload::Undelete(selection),
                    _ => Payload::Destroy(selection),
                }
            }
            Self::Policies { previous, set } => Payload::Policies(v1::SetPolicies {
                previous: (*previous).into(),
                sources: vec![v1::PolicySource {
                    name: "test.cedar".to_owned(),
                    text: pick(&POLICY_SETS, *set).to_owned(),
                }],
            }),
            Self::Register {
                id,
                kind,
                name,
                key: number,
                expires,
                groups,
            } => Payload::Register(v1::RegisterPrincipal {
                id: copy(&[*id; 16]),
                tenant: copy(base.roster.first_tenant.bytes()),
                kind: (*kind).into(),
                name: format!("spiffe://test/{name}"),
                owner: "owner@test".to_owned(),
                purpose: "testing".to_owned(),
                expires_ms: expires.ms(),
                groups: groups.iter().map(|group| format!("group-{group}")).collect(),
                keys: vec![key(*number)],
            }),
            Self::Access(spec) => spec.payload(base),
            Self::Remove(index) => Payload::Remove(v1::RemovePrincipal {
                id: copy(pick_principal(base, *index).id.bytes()),
            }),
            Self::Rekey(index, numbers) => Payload::Rekey(v1::RekeyPrincipal {
                id: copy(pick_principal(base, *index).id.bytes()),
                keys: numbers.iter().map(|number| key(*number)).collect(),
            }),
            Self::Session(changed) => {
                let [opening, _] = &base.puts;
                let mut open = opening.open.clone().unwrap_or_default();
                if let (Some(changed), Some(first)) = (changed, open.ciphertexts.first_mut()) {
                    *first = copy(&[*changed; 1120]);
                }
                Payload::Session(open)
            }
            Self::Metadata {
                path,
                secret: id,
                previous,
                replace,
                set,
                remove,
                settings,
            } => Payload::Metadata(v1::SetMetadata {
                tenant: copy(base.roster.first_tenant.bytes()),
                path: pick(&PATHS, *path).to_owned(),
                secret: secret(*id),
                previous: (*previous).into(),
                replace: *replace,
                set: set
                    .iter()
                    .map(|(key, text)| v1::MetadataEntry {
                        key: format!("key-{key}"),
                        text: text.clone(),
                    })
                    .collect(),
                remove: remove.iter().map(|key| format!("key-{key}")).collect(),
                settings: settings.map(|(versions, cas_required)| v1::SecretSettings {
                    max_versions: versions.into(),
                    cas_required,
                }),
            }),
        }
    }

    fn needs_operators(&self) -> bool {
        matches!(
            self,
            Self::Policies { .. } | Self::Register { .. } | Self::Remove(_) | Self::Rekey(..)
        ) || matches!(self, Self::Access(spec) if spec.needs_operators())
    }
}

impl PutMutation {
    fn apply(&self, put: &mut v1::PutSecret) {
        match self {
            Self::Tenant(tenant) => put.tenant = copy(tenant),
            Self::Epoch(epoch) => put.epoch = *epoch,
            Self::Counts(n, t) => (put.n, put.t) = (*n, *t),
            Self::Header(header) => put.header = copy(header),
            Self::Ciphertext(ciphertext) => put.ciphertext = copy(ciphertext),
            Self::Commitment(replacement) => {
                put.commitments = replace_or_drop_last(std::mem::take(&mut put.commitments), replacement)
            }
            Self::Z(replacement) => put.z = replace_or_drop_last(std::mem::take(&mut put.z), replacement),
            Self::Sealed(replacement) => {
                put.sealed = replace_or_drop_last(std::mem::take(&mut put.sealed), replacement)
            }
            Self::Session(session) => put.session = copy(session),
            Self::Suite(suite) => put.suite = *suite,
            Self::Cas => put.cas = true,
        }
    }
}

pub(crate) fn pick_principal(base: &BaseCluster, choice: u8) -> &Principal {
    let index = usize::from(choice) % base.principals.len();
    base.principals.get(index).expect("a place in the list")
}

/// Returns a signature that [`crate::fixture::LenientProvider`] accepts if `valid` is true, and rejects otherwise.
fn signature(valid: bool) -> Bytes {
    copy(&[u8::from(!valid); 64])
}

impl Step {
    /// Returns the kind and payload of the log entry. `earlier` holds the entries before it, which a step may repeat or
    /// corrupt.
    pub(crate) fn entry(&self, base: &BaseCluster, earlier: &[(u16, Bytes)]) -> (u16, Bytes) {
        let earlier_entry = |choice: u8| {
            let index = usize::from(choice) % earlier.len().max(1);
            earlier
                .get(index)
                .cloned()
                .unwrap_or((Kind::SnapshotMark.number(), Bytes::new()))
        };
        match self {
            Self::Command {
                author,
                nonce,
                expires,
                signatures,
                payload,
            } => {
                let command = command(base, *author, *nonce, expires, signatures, payload);
                (Kind::Command.number(), command.encode_to_vec().into())
            }
            Self::Raw(kind, bytes) => (Kind::Command.number() + u16::from(*kind % 8), copy(bytes)),
            Self::Again(choice) => earlier_entry(*choice),
            Self::Flipped(choice, byte_choice, bit) => {
                let (kind, payload) = earlier_entry(*choice);
                let mut payload = payload.to_vec();
                let offset = usize::from(*byte_choice) % payload.len().max(1);
                if let Some(byte) = payload.get_mut(offset) {
                    *byte ^= 1 << (bit % 8);
                }
                (kind, payload.into())
            }
            node_step => node_step.node_entry(base),
        }
    }

    fn node_entry(&self, base: &BaseCluster) -> (u16, Bytes) {
        match self {
            Self::Ticks(ticks) => {
                let tick = |(node, time): &(u8, Time)| v1::Tick {
                    node: u32::from(*node % 4),
                    boot_counter: 1,
                    // Some readings go back.
                    sequence: time.ms().wrapping_add(u64::from(*node >> 2) * 3_600_000),
                    time_ms: time.ms(),
                    signature: signature(true),
                };
                let ticks = ticks.iter().map(tick).collect();
                (Kind::Ticks.number(), v1::Ticks { ticks }.encode_to_vec().into())
            }
            Self::Boot { node, counter, level } => {
                let index = usize::from(*node) % base.boots.len();
                let mut boot = base.boots.get(index).cloned().unwrap_or_default();
                boot.boot_counter = counter.unwrap_or(boot.boot_counter);
                boot.feature_level = *level;
                (boot.signature, boot.feature_signature) = (signature(true), signature(true));
                (Kind::BootKeys.number(), boot.encode_to_vec().into())
            }
            Self::FragmentOk { node, boot, indices } => {
                let message = v1::FragmentOk {
                    node: u32::from(*node % 4),
                    boot_counter: (*boot).into(),
                    indices: indices.iter().map(|index| u64::from(*index)).collect(),
                    signature: signature(true),
                    chains: indices.iter().map(|index| copy(&chain(u64::from(*index)))).collect(),
                };
                (Kind::FragmentOk.number(), message.encode_to_vec().into())
            }
            Self::Complaint { node, boot, index, key } => {
                let message = v1::Complaint {
                    node: u32::from(*node % 4),
                    boot_counter: (*boot).into(),
                    index: (*index).into(),
                    fragment_key: copy(key),
                    signature: signature(true),
                };
                (Kind::Complaint.number(), message.encode_to_vec().into())
            }
            Self::Level(level) => {
                let message = v1::FeatureLevel { level: (*level).into() };
                (Kind::FeatureLevel.number(), message.encode_to_vec().into())
            }
            _ => (Kind::SnapshotMark.number(), Bytes::new()),
        }
    }
}

fn command(
    base: &BaseCluster,
    author: u8,
    nonce: u8,
    expires: &Time,
    signatures: &Signatures,
    change: &PayloadSpec,
) -> v1::Command {
    let payload = change.payload(base);
    // One author has an id that belongs to no principal.
    let id = if author == u8::MAX {
        PrincipalId([0xEE; 16])
    } else {
        pick_principal(base, author).id
    };
    let body = encode_body(base.roster.cluster, id, &[nonce; 32], expires.ms(), payload);
    let sign = |principal: &Principal, valid| v1::CommandSignature {
        key: copy(&principal.fingerprint),
        signature: signature(valid),
    };
    let signatures = match signatures {
        Signatures::Right if change.needs_operators() => base
            .principals
            .iter()
            .take(base.operator_count)
            .map(|operator| sign(operator, true))
            .collect(),
        Signatures::Right => vec![sign(pick_principal(base, author), true)],
        Signatures::Wrong => vec![sign(pick_principal(base, author), false)],
        Signatures::These(list) => list
            .iter()
            .map(|(index, valid)| sign(pick_principal(base, *index), *valid))
            .collect(),
    };
    v1::Command { body, signatures }
}

/// Returns random inputs of several lengths for the structured targets, whose format only the fuzzer learns.
pub(crate) fn seeds() -> Vec<(&'static str, Vec<u8>)> {
    use rand_core::Rng;
    let mut rng = crate::fixture::rng(3);
    let mut seeds = Vec::new();
    for name in ["apply", "release", "proof"] {
        for length in [40, 120, 400, 900] {
            let mut bytes = vec![0; length];
            rng.fill_bytes(&mut bytes);
            seeds.push((name, bytes));
        }
    }
    seeds
}

/// Decodes at most `max` steps from a fuzzer input.
pub(crate) fn steps<'a, T: Arbitrary<'a>>(data: &'a [u8], max: usize) -> Vec<T> {
    let mut unstructured = Unstructured::new(data);
    let mut steps = Vec::new();
    while steps.len() < max && !unstructured.is_empty() {
        match T::arbitrary(&mut unstructured) {
            Ok(step) => steps.push(step),
            Err(_) => break,
        }
    }
    steps
}
