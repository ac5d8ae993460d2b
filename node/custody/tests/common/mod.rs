//! A test fixture: a cluster with one agent, one secret, policies and an in-memory audit log.
#![allow(
    dead_code,
    unreachable_pub,
    clippy::unwrap_used,
    clippy::panic,
    clippy::indexing_slicing,
    reason = "helpers of tests; each file uses a part"
)]

pub mod certificates;
pub mod signing;

use bytes::Bytes;
use std::net::IpAddr;
use std::pin::pin;
use std::sync::{Arc, Mutex};
use std::task::{Context, Poll, Waker};
use symbolon_crypto::Hash;
use symbolon_crypto::provider::Portable;
use symbolon_crypto::secret::Secret;
use symbolon_custody::fragments::{FragmentCheck, Holder};
use symbolon_custody::gate::{
    self, AuditFailed, AuditLog, DecisionContext, Permit, Receipt, Recorded, Refusal, Requester, Ruling,
};
use symbolon_custody::login::Login;
use symbolon_state::records::{SessionRecord, VersionRecord};
use symbolon_state::testing::{Author, Put, TestCluster};
use symbolon_state::{View, keys, query};
use symbolon_wire::Message;
use symbolon_wire::ids::SecretId;
use symbolon_wire::v1::AuditLeaf;

pub const PATH: &str = "prod/stripe/key";
pub const VALUE: &[u8] = b"sk_live_canary_51f0";
pub const REQUEST_HASH: Hash = [0xAA; 32];
pub const TLS_GROUP: &str = "X25519MLKEM768";

pub const POLICIES: &str = r#"@id("agent")
permit(principal == Agent::"spiffe://test/agent", action, resource);
@id("office-hours")
@note("not from the guest network")
forbid(principal, action == Action::"read", resource)
when { context.sourceAddress.isInRange(ip("192.168.7.0/24")) };
"#;

/// Polls `future` to completion. The future must not wait for any external event.
pub fn block_on<T>(future: impl Future<Output = T>) -> T {
    let mut future = pin!(future);
    let mut context = Context::from_waker(Waker::noop());
    loop {
        if let Poll::Ready(output) = future.as_mut().poll(&mut context) {
            return output;
        }
    }
}

/// An in-memory audit log. If `full` is set, every append fails.
#[derive(Default)]
pub struct Log {
    pub leaves: Mutex<Vec<Bytes>>,
    pub appends: Mutex<usize>,
    pub full: bool,
}

impl AuditLog for Log {
    async fn append(&self, leaves: Vec<Bytes>) -> Result<u64, AuditFailed> {
        if self.full {
            return Err(AuditFailed {
                reason: "no space left".to_owned(),
            });
        }
        let mut stored_leaves = self.leaves.lock().unwrap();
        let first = stored_leaves.len() as u64;
        stored_leaves.extend(leaves);
        *self.appends.lock().unwrap() += 1;
        Ok(first)
    }
}

impl Log {
    pub fn decoded(&self) -> Vec<AuditLeaf> {
        let leaves = self.leaves.lock().unwrap();
        leaves
            .iter()
            .map(|leaf| symbolon_wire::audit::decode(leaf.clone()).unwrap())
            .collect()
    }
}

/// The parameters of a test request, other than its path.
pub struct RequestParams {
    pub client_key: Hash,
    pub login: Option<Login>,
    pub source: IpAddr,
    pub purpose: String,
    pub local_time_ms: u64,
    pub log_time_ms: u64,
    pub clocks_ms: u64,
    pub salt: [u8; 16],
}

/// A test cluster, of three nodes by default, with an agent and one version of one secret.
pub struct SecretFixture {
    pub world: TestCluster,
    pub agent: Author,
    pub id: SecretId,
    pub put: Put,
}

impl SecretFixture {
    pub fn new() -> Self {
        Self::with_nodes(3)
    }

    pub fn with_nodes(n: usize) -> Self {
        let mut world = TestCluster::new(11, n, 1);
        let outcome = world.set_policies(POLICIES);
        assert_eq!(outcome.code, 0, "{}", outcome.message);
        let mut agent = world.agent("agent");
        let id = world.secret_id();
        let put = world.put(&mut agent, PATH, id, 1, VALUE);
        let outcome = world.submit_put(&agent, &put);
        assert_eq!(outcome.code, 0, "{}", outcome.message);
        Self { world, agent, id, put }
    }

    pub fn request(&self) -> RequestParams {
        RequestParams {
            client_key: self.agent.fingerprint(),
            login: None,
            source: IpAddr::from([10, 0, 0, 7]),
            purpose: "billing".to_owned(),
            local_time_ms: self.world.log_time_ms(),
            log_time_ms: self.world.log_time_ms(),
            clocks_ms: self.world.log_time_ms(),
            salt: [0x5A; 16],
        }
    }

    /// Calls `rule` with the release context and the requester that `request` describes.
    pub fn with_context<T>(
        &self,
        request: &RequestParams,
        rule: impl FnOnce(&DecisionContext<'_>, &Requester<'_>) -> T,
    ) -> T {
        let context = DecisionContext {
            node: 2,
            boot_counter: 1,
            salt: request.salt,
            local_time_ms: request.local_time_ms,
            log_time_ms: request.log_time_ms,
            clocks_ms: request.clocks_ms,
            state_index: self.world.index,
            view: &self.world.records,
            policies: self.world.machine.policies(),
        };
        let requester = Requester {
            secrets: 0,
            client_key: &request.client_key,
            login: request.login.as_ref(),
            source: request.source,
            tls_group: TLS_GROUP,
            request_hash: &REQUEST_HASH,
            purpose: &request.purpose,
        };
        rule(&context, &requester)
    }

    pub fn decide_read(&self, request: &RequestParams, path: &str, version: u64) -> Ruling {
        self.with_context(request, |context, requester| {
            gate::decide_read(context, requester, path, version)
        })
        .unwrap()
    }

    /// Decides a read and records the decision. Returns the outcome and its audit leaf.
    pub fn read(&self, request: &RequestParams, path: &str, version: u64) -> (Recorded, AuditLeaf) {
        record_ruling(self.decide_read(request, path, version))
    }

    pub fn expect_permit(&self, path: &str, version: u64) -> (Permit, Receipt) {
        match self.read(&self.request(), path, version).0 {
            Recorded::Permitted(permit, receipt) => (permit, receipt),
            other => panic!("{other:?}"),
        }
    }

    pub fn expect_refusal(&self, request: &RequestParams, path: &str, version: u64) -> (Refusal, AuditLeaf) {
        match self.read(request, path, version) {
            (Recorded::Refused(refusal, _), leaf) => (refusal, leaf),
            other => panic!("{other:?}"),
        }
    }

    pub fn write(&mut self, version: u64, value: &[u8]) {
        self.world.write(&mut self.agent, PATH, self.id, version, value);
    }

    pub fn record(&self, version: u64) -> VersionRecord {
        query::version(&self.world.records, self.id, version)
            .unwrap()
            .unwrap()
            .0
    }

    pub fn session(&self, record: &VersionRecord) -> SessionRecord {
        let id = record.session.as_ref().try_into().unwrap();
        let encoded = self.world.records.get(&keys::session(&id)).unwrap().unwrap();
        SessionRecord::decode(encoded).unwrap()
    }

    /// Returns the fragment holder of the node at `position`. Each byte of its epoch storage key is the position plus
    /// one.
    pub fn holder(&self, position: usize) -> Holder {
        self.holder_with(position, position as u8 + 1)
    }

    pub fn holder_with(&self, position: usize, storage_key: u8) -> Holder {
        let node = self.world.roster.nodes[position].index;
        let seed = Secret::fill(|bytes: &mut [u8; 32]| *bytes = self.world.nodes[position].seed);
        Holder::new(
            Arc::clone(self.world.machine.epochs()),
            node,
            Secret::fill(|bytes| bytes.fill(storage_key)),
            &seed,
            Arc::new(Portable),
        )
        .unwrap()
    }

    /// Returns the fragment of `version` that the node at `position` holds, checked and sealed for its disk.
    pub fn fragment_at_rest(&self, position: usize, version: u64) -> Bytes {
        let record = self.record(version);
        let checked = self.holder(position).check(&record, Some(&self.session(&record)));
        match checked.unwrap() {
            Some(FragmentCheck::Good { at_rest }) => Bytes::copy_from_slice(&at_rest),
            other => panic!("{other:?}"),
        }
    }
}

/// Records one ruling in a new audit log. Returns the outcome and its audit leaf.
pub fn record_ruling(ruling: Ruling) -> (Recorded, AuditLeaf) {
    let log = Log::default();
    let mut recorded = block_on(gate::record(&log, vec![ruling])).unwrap();
    let mut leaves = log.decoded();
    assert_eq!((recorded.len(), leaves.len()), (1, 1), "one decision, one leaf");
    (recorded.remove(0), leaves.remove(0))
}
