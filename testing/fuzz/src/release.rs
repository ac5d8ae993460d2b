//! The fuzz target that combines requests, permits, receipts and grants in any order. It checks that a fragment is
//! released only if a policy permits it, that decision is durably recorded, and the deadline has not passed. The
//! released fragment must be the one that was permitted.

use arbitrary::Arbitrary;
use bytes::Bytes;
use std::net::IpAddr;
use std::sync::{Arc, LazyLock, Mutex};
use symbolon_crypto::enc::sha256;
use symbolon_crypto::provider::Portable;
use symbolon_crypto::secret::Secret;
use symbolon_custody::fragments::{FragmentCheck, Holder};
use symbolon_custody::freshness::{Deadline, FRESH_MS_MAX};
use symbolon_custody::gate::{
    AuditFailed, AuditLog, DecisionContext, GrantError, Permit, Receipt, Recorded, ReleaseGrant, Requester, Ruling,
    decide_answer, decide_read, record,
};
use symbolon_policy::{Action, PolicySet};
use symbolon_state::records::SessionRecord;
use symbolon_state::testing::{CREATED_MS, MemoryRecords, TestCluster};
use symbolon_state::{View, keys, query};
use symbolon_wire::ids::SecretId;
use symbolon_wire::v1::{self, command_body::Payload};
use symbolon_wire::{Message, audit};

use crate::fixture::{PATH, POLICIES, block_on, world};
use crate::steps::steps;

/// The maximum number of steps in one input.
const STEPS_MAX: usize = 64;

/// The replicated state of the cluster at one point in its history.
struct ClusterState {
    records: MemoryRecords,
    policies: PolicySet,
    log_time_ms: u64,
}

struct ReleaseFixture {
    /// The successive states of the cluster: both versions exist; the second version is deleted; the first agent is
    /// removed; there is no policy.
    states: Vec<ClusterState>,
    /// The key fingerprints of two agents that may read, and one that belongs to no principal.
    keys: [[u8; 32]; 3],
    holder: Holder,
    /// The node's own encrypted fragments in order of version, each with the hash of its record.
    stored_fragments: Vec<(Bytes, [u8; 32])>,
}

static FIXTURE: LazyLock<ReleaseFixture> = LazyLock::new(ReleaseFixture::new);

impl ClusterState {
    fn capture(world: &TestCluster, policies: &str) -> Self {
        let source = symbolon_policy::Source {
            name: "test.cedar".to_owned(),
            text: policies.to_owned(),
        };
        Self {
            records: world.records.clone(),
            policies: PolicySet::compile(&[source]).expect("policies of the stage"),
            log_time_ms: world.log_time_ms(),
        }
    }
}

impl ReleaseFixture {
    fn new() -> Self {
        let (mut world, [agent, other], [_, next], secret) = world();
        let outcome = world.submit_put(&agent, &next);
        assert_eq!(outcome.code, 0, "{}", outcome.message);
        let holder = holder(&world);
        let at_rest = (1..=2)
            .map(|version| own_fragment(&world, &holder, secret, version))
            .collect();
        let mut states = vec![ClusterState::capture(&world, POLICIES)];
        let delete_payload = Payload::Delete(v1::SecretVersions {
            tenant: Bytes::copy_from_slice(world.roster.first_tenant.bytes()),
            path: PATH.to_owned(),
            secret: Bytes::copy_from_slice(secret.bytes()),
            versions: vec![2],
            latest: 2,
        });
        let delete_command = world.command(delete_payload, &[&agent]);
        let outcome = world.submit(&delete_command);
        assert_eq!(outcome.code, 0, "{}", outcome.message);
        states.push(ClusterState::capture(&world, POLICIES));
        let id = Bytes::copy_from_slice(agent.id.bytes());
        let outcome = world.submit_as_operators(Payload::Remove(v1::RemovePrincipal { id }));
        assert_eq!(outcome.code, 0, "{}", outcome.message);
        states.push(ClusterState::capture(&world, POLICIES));
        states.push(ClusterState::capture(&world, ""));
        Self {
            states,
            keys: [agent.fingerprint(), other.fingerprint(), [0xEE; 32]],
            holder,
            stored_fragments: at_rest,
        }
    }

    /// Returns the decision expected from the gate: the version that `key` may read in the given state, if any.
    fn readable_version(&self, state: usize, key: usize, version: u64, source: IpAddr) -> Option<u64> {
        let resolved_version = match (state, version) {
            (0, 0) => 2,
            (1, 0 | 2) => return None,
            (_, version @ 1..=2) => version,
            (_, 0) => 0,
            _ => return None,
        };
        let allowed = matches!((state, key), (0 | 1, 0 | 1) | (2, 1));
        let guest = matches!(source, IpAddr::V4(v4) if v4.octets().starts_with(&[192, 168, 7]));
        // Once the second version is deleted, nobody can read the latest one.
        (allowed && !guest && resolved_version != 0 && !(state >= 1 && resolved_version == 2))
            .then_some(resolved_version)
    }
}

fn holder(world: &TestCluster) -> Holder {
    let keys = world.nodes.first().expect("three nodes");
    let node = world.roster.nodes.first().expect("three nodes").index;
    let seed = Secret::fill(|bytes: &mut [u8; 32]| *bytes = keys.seed);
    let storage = Secret::fill(|bytes| bytes.fill(1));
    Holder::new(
        Arc::clone(world.machine.epochs()),
        node,
        storage,
        &seed,
        Arc::new(Portable),
    )
    .expect("its own keys")
}

fn own_fragment(world: &TestCluster, holder: &Holder, secret: SecretId, version: u64) -> (Bytes, [u8; 32]) {
    let (record, _) = query::version(&world.records, secret, version)
        .expect("memory")
        .expect("was written");
    let id = record.session.as_ref().try_into().expect("32 bytes");
    let session = world
        .records
        .get(&keys::session(&id))
        .expect("memory")
        .expect("is kept");
    let session = SessionRecord::decode(session).expect("a session");
    let Ok(Some(FragmentCheck::Good { at_rest })) = holder.check(&record, Some(&session)) else {
        unreachable!("an honest dealing");
    };
    (
        Bytes::copy_from_slice(&at_rest),
        record.record_hash.as_ref().try_into().expect("32 bytes"),
    )
}

#[derive(Arbitrary, Debug)]
enum Step {
    /// Sends a request to the gate, and stores the ruling.
    Ask {
        /// The number that selects the cluster state in which the request is decided.
        moment: u8,
        key: u8,
        path: RequestPath,
        version: u8,
        guest: bool,
        /// The difference between the node's clock and log time, in seconds.
        apart_s: i16,
        purpose: String,
        listing: Option<u8>,
    },
    /// Records all new rulings in the audit log. If the disk is `full`, none is recorded.
    Record { full: bool },
    /// Creates a grant from a permit and a receipt, `waited_ms` after the deadline started, and uses it to release a
    /// stored fragment.
    Release {
        permit: u8,
        receipt: u8,
        waited_ms: u16,
        at_rest: u8,
        flip: Option<u16>,
    },
}

#[derive(Arbitrary, Debug)]
enum RequestPath {
    /// The path of the existing secret.
    Right,
    Other(String),
}

#[derive(Default)]
struct MemoryAuditLog {
    leaves: Mutex<Vec<Bytes>>,
    full: bool,
}

impl AuditLog for MemoryAuditLog {
    async fn append(&self, leaves: Vec<Bytes>) -> Result<u64, AuditFailed> {
        if self.full {
            return Err(AuditFailed {
                reason: "no space left".to_owned(),
            });
        }
        let mut stored = self.leaves.lock().expect("one thread");
        let first = stored.len() as u64;
        stored.extend(leaves);
        Ok(first)
    }
}

/// A ruling of the gate, with the result that the target expects.
struct RulingCase {
    ruling: Ruling,
    /// The version that may be released, or `None` if no fragment may be.
    version: Option<u64>,
}

#[derive(Default)]
struct GateHarness {
    pending: Vec<RulingCase>,
    log: MemoryAuditLog,
    permits: Vec<(Permit, u64, u64)>,
    receipts: Vec<Receipt>,
}

/// Runs the steps that `data` encodes.
///
/// # Panics
/// Panics if an invariant is violated.
pub fn run(data: &[u8]) {
    let mut gate = GateHarness::default();
    for step in steps::<Step>(data, STEPS_MAX) {
        match step {
            Step::Ask { .. } => gate.request(&step),
            Step::Record { full } => gate.record(full),
            Step::Release {
                permit,
                receipt,
                waited_ms,
                at_rest,
                flip,
            } => gate.release(permit, receipt, waited_ms.into(), at_rest, flip),
        }
    }
}

impl GateHarness {
    fn request(&mut self, step: &Step) {
        let Step::Ask {
            moment,
            key,
            path,
            version,
            guest,
            apart_s,
            purpose,
            listing,
        } = step
        else {
            return;
        };
        let state_index = usize::from(moment % 4);
        let key = usize::from(key % 3);
        let (Some(state), Some(client_key)) = (FIXTURE.states.get(state_index), FIXTURE.keys.get(key)) else {
            return;
        };
        let source = IpAddr::from(if *guest { [192, 168, 7, 9] } else { [10, 0, 0, 7] });
        let clock_skew_ms = i64::from(*apart_s) * 1_000;
        let context = DecisionContext {
            node: 1,
            boot_counter: 1,
            salt: [u8::try_from(self.pending.len() % 200).unwrap_or_default(); 16],
            local_time_ms: CREATED_MS.saturating_add_signed(clock_skew_ms),
            log_time_ms: state.log_time_ms,
            clocks_ms: state.log_time_ms,
            state_index: 9,
            view: &state.records,
            policies: &state.policies,
        };
        let requester = Requester {
            secrets: 0,
            login: None,
            client_key,
            source,
            tls_group: "X25519MLKEM768",
            request_hash: &[0xAA; 32],
            purpose,
        };
        let path = match path {
            RequestPath::Right => PATH,
            RequestPath::Other(other) => other,
        };
        if let Some(listing) = listing {
            let action = if listing % 2 == 0 {
                Action::List
            } else {
                Action::ReadMetadata
            };
            let result = decide_answer(
                &context,
                &requester,
                action,
                (listing % 3 != 0).then_some(path),
                listing % 5 == 0,
            );
            let ruling = result.expect("state is whole");
            assert!(ruling.released_record_hash().is_none(), "an answer releases nothing");
            self.pending.push(RulingCase { ruling, version: None });
            return;
        }
        let version = u64::from(*version % 4);
        let ruling = decide_read(&context, &requester, path, version).expect("state is whole");
        let clock_in_sync = context.log_time_ms.abs_diff(context.local_time_ms) <= 60_000;
        let expected_version = FIXTURE
            .readable_version(state_index, key, version, source)
            .filter(|_| path == PATH && clock_in_sync);
        assert_eq!(
            ruling.released_record_hash().is_some(),
            expected_version.is_some(),
            "the gate and its rule differ: {step:?}"
        );
        self.pending.push(RulingCase {
            ruling,
            version: expected_version,
        });
    }

    fn record(&mut self, full: bool) {
        self.log.full = full;
        let (rulings, expected): (Vec<Ruling>, Vec<Option<u64>>) =
            self.pending.drain(..).map(|case| (case.ruling, case.version)).unzip();
        let before = self.leaves().len();
        let Ok(recorded) = block_on(record(&self.log, rulings)) else {
            assert!(full && self.leaves().len() == before, "a full disk gives no permit");
            return;
        };
        assert_eq!(recorded.len(), expected.len(), "each ruling is recorded");
        let leaves = self.leaves();
        for (outcome, expected) in recorded.into_iter().zip(expected) {
            let (Recorded::Permitted(_, receipt)
            | Recorded::MaySign(_, receipt)
            | Recorded::Answered(_, receipt)
            | Recorded::Refused(_, receipt)) = &outcome;
            let leaf_index = usize::try_from(receipt.index()).expect("few leaves");
            let leaf = audit::decode(leaves.get(leaf_index).cloned().expect("a receipt is of a durable leaf"));
            let leaf = leaf.expect("a leaf that can be read again");
            assert_eq!(
                leaf.allowed,
                !matches!(outcome, Recorded::Refused(..)),
                "the leaf says what was decided"
            );
            match outcome {
                Recorded::Permitted(permit, receipt) => {
                    let version = expected.expect("only what may be read is permitted");
                    assert_eq!(leaf.version, version, "the leaf names the version");
                    self.permits.push((permit, receipt.index(), version));
                    self.receipts.push(receipt);
                }
                Recorded::MaySign(_, receipt) | Recorded::Answered(_, receipt) | Recorded::Refused(_, receipt) => {
                    assert!(expected.is_none(), "what may be read is permitted");
                    self.receipts.push(receipt);
                }
            }
        }
    }

    fn leaves(&self) -> Vec<Bytes> {
        self.log.leaves.lock().expect("one thread").clone()
    }

    fn release(&mut self, permit: u8, receipt: u8, waited_ms: u64, at_rest: u8, flip: Option<u16>) {
        if self.permits.is_empty() || self.receipts.is_empty() {
            return;
        }
        let (permit, index, version) = self.permits.swap_remove(usize::from(permit) % self.permits.len());
        let Some(receipt) = self.receipts.get(usize::from(receipt) % self.receipts.len()) else {
            return;
        };
        let same_decision = self.same_leaf(index, receipt.index());
        let result = ReleaseGrant::new(permit, receipt, Deadline::start(1_000), 1_000 + waited_ms);
        let grant = match result {
            Err(GrantError::Mismatch) => return assert!(!same_decision, "a receipt of the same decision"),
            Err(GrantError::TooLate) => return assert!(same_decision && waited_ms >= FRESH_MS_MAX, "there was time"),
            Ok(grant) => grant,
        };
        assert!(
            same_decision && waited_ms < FRESH_MS_MAX,
            "granted without its record, or too late"
        );
        let fragment_index = usize::from(at_rest) % FIXTURE.stored_fragments.len();
        let Some((sealed, record_hash)) = FIXTURE.stored_fragments.get(fragment_index) else {
            return;
        };
        let mut bytes = sealed.to_vec();
        if let Some(at) = flip {
            let at = usize::from(at) % (bytes.len() * 8);
            if let Some(byte) = bytes.get_mut(at / 8) {
                *byte ^= 1 << (at % 8);
            }
        }
        let is_permitted_fragment = fragment_index as u64 + 1 == version && flip.is_none();
        assert!(
            !is_permitted_fragment || grant.record().record_hash == record_hash.as_slice(),
            "what was permitted is granted"
        );
        match FIXTURE.holder.release(grant, &bytes.into()) {
            Ok(released) => {
                assert!(
                    is_permitted_fragment,
                    "a fragment that was not asked for, or a changed one"
                );
                assert_eq!(released.hash, sha256(released.fragment.expose()));
            }
            Err(_) => assert!(!is_permitted_fragment, "the right fragment opens"),
        }
    }

    /// Returns whether the audit entries at the two indices record the same decision. Identical leaves count as the
    /// same.
    fn same_leaf(&self, permitted: u64, received: u64) -> bool {
        let leaves = self.leaves();
        let leaf = |index: u64| usize::try_from(index).ok().and_then(|at| leaves.get(at).cloned());
        permitted == received || leaf(permitted) == leaf(received)
    }
}
