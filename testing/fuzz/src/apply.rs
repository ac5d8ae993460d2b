//! The fuzz target that applies an arbitrary log to the state machine. It checks that no entry stops a node, that all
//! nodes reach the same state even after a restart or from a snapshot, and that a rejected command leaves nothing but
//! its record in the table of commands.

use bytes::Bytes;
use std::sync::Arc;
use symbolon_state::testing::MemoryRecords;
use symbolon_state::{Applied, Clock, Entry, Fault, Kind, Machine, Records, View, keys, query};
use symbolon_wire::Code;
use symbolon_wire::command::ParsedCommand;

use crate::fixture::{BaseCluster, LenientProvider, base, chain};
use crate::steps::{Step, steps};

/// The maximum number of log entries in one input.
const STEPS_MAX: usize = 40;

/// The number of entries between restarts of the second node. A restart reads the policies again, which is far slower
/// than applying an entry.
const RESTART_INTERVAL: u64 = 8;

struct Replica {
    records: MemoryRecords,
    machine: Machine,
}

impl Replica {
    fn new(base: &BaseCluster) -> Self {
        let records = base.records.clone();
        let machine = base.machine.clone();
        Self { records, machine }
    }

    /// Applies one entry. Returns `None` if the entry raises the feature level above those that this build knows,
    /// because a node stops there.
    fn apply(&mut self, entry: &Entry) -> Option<Applied> {
        let applied = self.machine.apply(&mut self.records, entry);
        if matches!(applied, Err(Fault::NewerLevel { .. })) {
            return None;
        }
        Some(applied.expect("state is whole"))
    }

    /// Returns this replica as it would be after a restart, or as another node that installed its snapshot.
    fn restarted(&self, base: &BaseCluster) -> Self {
        let records = self.records.reindexed().expect("names derive from records");
        let machine = Machine::load(&records, Arc::clone(&base.epochs), Arc::new(LenientProvider))
            .expect("what apply wrote loads");
        Self { records, machine }
    }
}

/// Applies the log that `data` encodes.
///
/// # Panics
/// Panics if an invariant is violated.
pub fn run(data: &[u8]) {
    let base = base();
    let mut node = Replica::new(base);
    let mut other = Replica::new(base);
    let mut earlier: Vec<(u16, Bytes)> = Vec::new();
    for (index, step) in (base.index + 1..).zip(steps::<Step>(data, STEPS_MAX)) {
        let (kind, payload) = step.entry(base, &earlier);
        earlier.push((kind, payload.clone()));
        let entry = Entry {
            index,
            kind,
            payload,
            chain: chain(index),
        };
        let before = StateBefore::capture(&node);
        let applied = node.apply(&entry);
        if let Some(applied) = &applied {
            before.check(&node, &entry, applied);
        }
        if index % RESTART_INTERVAL == 0 {
            other = other.restarted(base);
        }
        assert_eq!(other.apply(&entry), applied, "two nodes answer alike: {step:?}");
        // A rebuilt index of names differs in its removed principals.
        assert!(
            other.records.all().eq(node.records.all()),
            "two nodes come to one state: {step:?}"
        );
        if applied.is_none() {
            break;
        }
    }
    assert_readable(base, &node.records);
}

struct StateBefore {
    records: MemoryRecords,
    log_time_ms: u64,
    level: u32,
    policy_version: u64,
}

impl StateBefore {
    fn capture(node: &Replica) -> Self {
        Self {
            records: node.records.clone(),
            log_time_ms: log_time_ms(&node.records),
            level: query::feature_level(&node.records).expect("state has a level"),
            policy_version: node.machine.policy_version(),
        }
    }

    fn check(self, node: &Replica, entry: &Entry, applied: &Applied) {
        assert!(log_time_ms(&node.records) >= self.log_time_ms, "log time went back");
        let level = query::feature_level(&node.records).expect("state has a level");
        assert!(level >= self.level, "the feature level fell");
        assert!(
            node.machine.policy_version() >= self.policy_version,
            "an older policy set came back"
        );
        let outcome = &applied.outcome;
        if entry.kind != Kind::Command.number() {
            return;
        }
        if outcome.repeated {
            assert!(self.records == node.records, "a repeated command changed something");
            assert!(outcome.index < entry.index && applied.effects.is_empty());
        } else if outcome.code != 0 {
            assert!(applied.effects.is_empty(), "a refused command had effects");
            self.check_rejected(node, entry, outcome.code);
        }
    }

    /// Checks the records that a rejected command left. A command that is rejected before its signatures are checked
    /// leaves nothing. One that is rejected later leaves its refusal and that record's expiry time, and increments its
    /// principal's count.
    fn check_rejected(self, node: &Replica, entry: &Entry, code: u32) {
        if self.records == node.records {
            return;
        }
        let early_rejection_codes = [
            Code::Malformed,
            Code::WrongCluster,
            Code::BadSignature,
            Code::UnknownKey,
            Code::TooFewSignatures,
            Code::NonceReused,
            Code::TooManyCommands,
        ];
        let command = ParsedCommand::parse(entry.payload.clone()).expect("only a command can leave a record");
        let outcome_key = keys::command_outcome(command.principal, &command.nonce);
        let rejected_early = early_rejection_codes
            .iter()
            .any(|early_code| *early_code as u32 == code)
            && self.records.get(&outcome_key) == node.records.get(&outcome_key);
        assert!(!rejected_early, "a command nobody vouched for left a record: {code}");
        let mut expected = self.records;
        let expiry_key = keys::expiry(command.expires_ms, &outcome_key);
        for key in [outcome_key, expiry_key, keys::principal_use(command.principal)] {
            let value = node
                .records
                .get(&key)
                .expect("memory")
                .expect("a refusal is recorded whole");
            expected.put(key, value);
        }
        assert!(expected == node.records, "a refused command changed something: {code}");
    }
}

fn log_time_ms(records: &MemoryRecords) -> u64 {
    Clock::read(records).expect("state has a clock").log_time_ms()
}

/// Checks that everything written can be read, and that counts match the records.
fn assert_readable(base: &BaseCluster, records: &MemoryRecords) {
    let tenant = base.roster.first_tenant;
    query::principals(records, &[], 10_000).expect("principals decode");
    query::policies(records).expect("policies decode");
    query::children(records, tenant, "", "", 100).expect("names lead to records");
    query::unconfirmed(records, |_| Some(0), None, 100).expect("dealings decode");
    let secrets = records.scan(&[keys::SECRET], None, usize::MAX).expect("memory");
    for (key, _) in secrets {
        let id = key.last_chunk::<16>().copied().expect("a secret's key ends in its id");
        let id = symbolon_wire::ids::SecretId(id);
        let secret = query::secret(records, tenant, id)
            .expect("secrets decode")
            .expect("just listed");
        let versions = query::versions(records, id, usize::MAX).expect("versions decode");
        let visible_count = versions.iter().filter(|(_, state)| !state.deleted).count();
        assert_eq!(
            visible_count as u64, secret.visible,
            "versions that are shown are counted"
        );
        assert_eq!(versions.last().map(|(number, _)| *number), Some(secret.latest));
        assert_eq!(versions.first().map(|(number, _)| *number), Some(secret.oldest));
        for (number, state) in versions {
            let stored = query::version(records, id, number).expect("versions decode");
            assert_eq!(
                stored.is_none(),
                state.destroyed,
                "a destroyed version leaves no dealing, another does"
            );
        }
    }
}
