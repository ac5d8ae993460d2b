//! Tests the metadata and settings of a secret: who may change them, in which order, and how they affect writes and
//! versions.

use bytes::Bytes;
use symbolon_state::entry::Kind;
use symbolon_state::records::{MetadataRecord, SecretRecord};
use symbolon_state::testing::{Author, TestCluster};
use symbolon_state::{Effect, query};
use symbolon_wire::ids::SecretId;
use symbolon_wire::limits::{METADATA_ENTRIES_MAX, METADATA_KEY_BYTES_MAX, METADATA_TEXT_BYTES_MAX, VERSIONS_MAX};
use symbolon_wire::v1::{self, command_body::Payload};
use symbolon_wire::{Code, Message};

const PATH: &str = "a/b";
const PERMIT_ALL: &str = "@id(\"all\") permit(principal, action, resource);";

struct Fixture {
    world: TestCluster,
    agent: Author,
    id: SecretId,
}

fn fixture_in(mut world: TestCluster, policy: &str) -> Fixture {
    assert_eq!(world.set_policies(policy).code, 0);
    let mut agent = world.agent("agent");
    let id = world.secret_id();
    world.write(&mut agent, PATH, id, 1, b"one");
    Fixture { world, agent, id }
}

fn fixture(policy: &str) -> Fixture {
    fixture_in(TestCluster::new(11, 3, 1), policy)
}

fn entry(key: &str, text: &str) -> v1::MetadataEntry {
    v1::MetadataEntry {
        key: key.to_owned(),
        text: text.to_owned(),
    }
}

impl Fixture {
    fn empty_change(&self, previous: u64) -> v1::SetMetadata {
        v1::SetMetadata {
            tenant: Bytes::copy_from_slice(self.world.roster.first_tenant.bytes()),
            path: PATH.to_owned(),
            secret: Bytes::copy_from_slice(self.id.bytes()),
            previous,
            ..v1::SetMetadata::default()
        }
    }

    fn submit(&mut self, change: v1::SetMetadata) -> (v1::Outcome, Vec<Effect>) {
        let command = self.world.command(Payload::Metadata(change), &[&self.agent]);
        let applied = self.world.apply(Kind::Command.number(), command.encode_to_vec().into());
        (applied.outcome, applied.effects)
    }

    fn set_entries(&mut self, previous: u64, entries: &[(&str, &str)]) -> v1::Outcome {
        let set = entries.iter().map(|(key, text)| entry(key, text)).collect();
        let change = v1::SetMetadata {
            set,
            ..self.empty_change(previous)
        };
        self.submit(change).0
    }

    fn set_settings(&mut self, previous: u64, max_versions: u64, cas_required: bool) -> (v1::Outcome, Vec<Effect>) {
        let settings = Some(v1::SecretSettings {
            max_versions,
            cas_required,
        });
        let change = v1::SetMetadata {
            settings,
            ..self.empty_change(previous)
        };
        self.submit(change)
    }

    fn metadata(&self) -> MetadataRecord {
        query::metadata(&self.world.records, self.id).unwrap()
    }

    fn entries(&self) -> Vec<(String, String)> {
        let entries = self.metadata().entries.into_iter();
        entries.map(|entry| (entry.key, entry.text)).collect()
    }

    fn secret(&self) -> SecretRecord {
        let tenant = self.world.roster.first_tenant;
        query::secret(&self.world.records, tenant, self.id).unwrap().unwrap()
    }

    fn write(&mut self, version: u64) {
        self.world.write(&mut self.agent, PATH, self.id, version, b"more");
    }

    /// Returns the numbers of the versions that have not been destroyed.
    fn remaining_versions(&self) -> Vec<u64> {
        let versions = query::versions(&self.world.records, self.id, 2000).unwrap();
        let remaining = versions.into_iter().filter(|(_, state)| !state.destroyed);
        remaining
            .map(|(number, _)| number)
            .inspect(|number| assert!(query::version(&self.world.records, self.id, *number).unwrap().is_some()))
            .collect()
    }
}

fn pairs(pairs: &[(&str, &str)]) -> Vec<(String, String)> {
    pairs
        .iter()
        .map(|(key, text)| ((*key).to_owned(), (*text).to_owned()))
        .collect()
}

#[test]
fn entries_are_set_replaced_and_removed_and_each_change_follows_the_last() {
    let mut fixture = fixture(PERMIT_ALL);
    assert_eq!(
        fixture.set_entries(0, &[("env", "prod"), ("owner", "billing")]).version,
        1
    );
    assert_eq!(fixture.set_entries(1, &[("owner", "ops")]).version, 2);
    assert_eq!(fixture.entries(), pairs(&[("env", "prod"), ("owner", "ops")]));
    let removal = v1::SetMetadata {
        remove: vec!["env".to_owned(), "never-there".to_owned()],
        ..fixture.empty_change(2)
    };
    let (outcome, effects) = fixture.submit(removal);
    assert_eq!((outcome.code, outcome.version), (0, 3));
    assert_eq!(effects[0], Effect::Metadata { secret: fixture.id });
    assert_eq!(fixture.entries(), pairs(&[("owner", "ops")]));
    let replacement = v1::SetMetadata {
        replace: true,
        set: vec![entry("note", "new")],
        ..fixture.empty_change(3)
    };
    fixture.submit(replacement);
    assert_eq!(fixture.entries(), pairs(&[("note", "new")]));
    let record = fixture.metadata();
    assert_eq!(record.author, fixture.agent.id.bytes().as_slice());
    assert_eq!(record.changed_ms, fixture.world.log_time_ms());
}

#[test]
fn a_change_that_follows_another_version_than_the_latest_is_a_conflict() {
    let mut fixture = fixture(PERMIT_ALL);
    fixture.set_entries(0, &[("owner", "billing")]);
    for previous in [0, 2, u64::MAX] {
        let outcome = fixture.set_entries(previous, &[("owner", "mallory")]);
        assert_eq!(outcome.code, Code::Conflict as u32, "{previous}");
        assert!(outcome.message.contains("at version 1"), "{}", outcome.message);
    }
    assert_eq!(fixture.entries(), pairs(&[("owner", "billing")]));
    let wrong_id = v1::SetMetadata {
        secret: Bytes::copy_from_slice(&[9; 16]),
        ..fixture.empty_change(1)
    };
    assert_eq!(
        fixture.submit(wrong_id).0.code,
        Code::Conflict as u32,
        "the path belongs to another id"
    );
    let absent = v1::SetMetadata {
        path: "a/c".to_owned(),
        ..fixture.empty_change(0)
    };
    assert_eq!(fixture.submit(absent).0.code, Code::NotFound as u32);
}

#[test]
fn oversized_or_multiline_metadata_is_refused_and_changes_nothing() {
    let mut fixture = fixture(PERMIT_ALL);
    let long_key = "k".repeat(METADATA_KEY_BYTES_MAX + 1);
    let long_text = "t".repeat(METADATA_TEXT_BYTES_MAX + 1);
    for (key, text, code) in [
        ("", "x", Code::Malformed),
        ("a b", "x", Code::Malformed),
        ("ключ", "x", Code::Malformed),
        (long_key.as_str(), "x", Code::Malformed),
        ("a", "one\ntwo", Code::Malformed),
        ("a", "\u{1b}[31m", Code::Malformed),
        ("a", long_text.as_str(), Code::TooLarge),
    ] {
        assert_eq!(
            fixture.set_entries(0, &[(key, text)]).code,
            code as u32,
            "{key:?} = {text:?}"
        );
    }
    for keys in [["b", "a"], ["a", "a"]] {
        let set = keys.map(|key| entry(key, "x")).to_vec();
        let unordered = v1::SetMetadata {
            set,
            ..fixture.empty_change(0)
        };
        assert_eq!(fixture.submit(unordered).0.code, Code::Malformed as u32, "{keys:?}");
    }
    let set_and_remove = v1::SetMetadata {
        set: vec![entry("a", "x")],
        remove: vec!["a".to_owned()],
        ..fixture.empty_change(0)
    };
    assert_eq!(fixture.submit(set_and_remove).0.code, Code::Malformed as u32);
    assert_eq!(
        fixture.set_settings(0, VERSIONS_MAX + 1, false).0.code,
        Code::TooLarge as u32
    );
    assert_eq!(fixture.metadata(), MetadataRecord::default());

    let names: Vec<String> = (0..=METADATA_ENTRIES_MAX)
        .map(|number| format!("key-{number:03}"))
        .collect();
    let entries: Vec<(&str, &str)> = names.iter().map(|name| (name.as_str(), "x")).collect();
    assert_eq!(
        fixture.set_entries(0, &entries[..METADATA_ENTRIES_MAX]).code,
        0,
        "as many as there may be"
    );
    assert_eq!(
        fixture.set_entries(1, &entries[METADATA_ENTRIES_MAX..]).code,
        Code::TooLarge as u32,
        "and one more"
    );
    assert_eq!(fixture.entries().len(), METADATA_ENTRIES_MAX);
}

#[test]
fn metadata_has_a_permission_of_its_own() {
    let mut reader = fixture("permit(principal, action in [Action::\"write\", Action::\"readMetadata\"], resource);");
    assert_eq!(reader.set_entries(0, &[("a", "x")]).code, Code::Denied as u32);
    let mut metadata_writer =
        fixture("permit(principal, action in [Action::\"write\", Action::\"writeMetadata\"], resource);");
    assert_eq!(metadata_writer.set_entries(0, &[("a", "x")]).code, 0);
    // Lowering the version limit destroys versions, so it needs the permission to destroy.
    assert_eq!(metadata_writer.set_settings(1, 5, false).0.code, Code::Denied as u32);
    assert_eq!(metadata_writer.set_settings(1, 0, true).0.code, 0);
    assert_eq!(metadata_writer.secret().max_versions, 0);
}

#[test]
fn with_a_greatest_number_of_versions_older_ones_are_destroyed_now_and_with_each_new_one() {
    let mut fixture = fixture(PERMIT_ALL);
    for version in 2..=5 {
        fixture.write(version);
    }
    let destroyed_effect = |id, version| Effect::Destroyed { secret: id, version };
    let (outcome, effects) = fixture.set_settings(0, 3, false);
    assert_eq!(outcome.code, 0, "{}", outcome.message);
    assert!(
        effects.contains(&destroyed_effect(fixture.id, 1)) && effects.contains(&destroyed_effect(fixture.id, 2)),
        "{effects:?}"
    );
    assert_eq!(fixture.remaining_versions(), [3, 4, 5]);
    assert_eq!(fixture.secret().visible, 3);
    let put = fixture.world.put(&mut fixture.agent, PATH, fixture.id, 6, b"six");
    let command = fixture.world.put_command(&fixture.agent, &put);
    let applied = fixture
        .world
        .apply(Kind::Command.number(), command.encode_to_vec().into());
    assert!(
        applied.effects.contains(&destroyed_effect(fixture.id, 3)),
        "{:?}",
        applied.effects
    );
    assert_eq!(fixture.remaining_versions(), [4, 5, 6]);
    assert_eq!(fixture.secret().visible, 3);
    // A higher limit brings nothing back; new versions fill it.
    assert_eq!(fixture.set_settings(1, 4, false).0.code, 0);
    fixture.write(7);
    assert_eq!(fixture.remaining_versions(), [4, 5, 6, 7]);
    fixture.write(8);
    assert_eq!(fixture.remaining_versions(), [5, 6, 7, 8]);
    assert_eq!(fixture.set_settings(2, 1, false).0.code, 0);
    assert_eq!(fixture.remaining_versions(), [8]);
    assert_eq!(
        query::unconfirmed(&fixture.world.records, |_| Some(0), None, 100)
            .unwrap()
            .0
            .len(),
        1,
        "nobody waits for the others"
    );
}

#[test]
fn a_hidden_version_that_makes_room_is_counted_once() {
    let mut fixture = fixture(PERMIT_ALL);
    fixture.write(2);
    let hidden = v1::SecretVersions {
        tenant: Bytes::copy_from_slice(fixture.world.roster.first_tenant.bytes()),
        path: PATH.to_owned(),
        secret: Bytes::copy_from_slice(fixture.id.bytes()),
        versions: vec![1],
        latest: 2,
    };
    let command = fixture.world.command(Payload::Delete(hidden), &[&fixture.agent]);
    fixture.world.submit(&command);
    assert_eq!(fixture.secret().visible, 1);
    fixture.set_settings(0, 1, false);
    assert_eq!((fixture.secret().visible, fixture.remaining_versions()), (1, vec![2]));
}

#[test]
fn a_secret_can_require_compare_and_set() {
    let mut fixture = fixture(PERMIT_ALL);
    fixture.set_settings(0, 0, true);
    let mut put = fixture.world.put(&mut fixture.agent, PATH, fixture.id, 2, b"two");
    let outcome = fixture.world.submit_put(&fixture.agent, &put);
    assert_eq!(outcome.code, Code::CasRequired as u32, "{}", outcome.message);
    assert!(outcome.next.contains("--cas 1"), "{}", outcome.next);
    put = fixture.world.put(&mut fixture.agent, PATH, fixture.id, 2, b"two");
    put.message.cas = true;
    assert_eq!(fixture.world.submit_put(&fixture.agent, &put).version, 2);
    fixture.set_settings(1, 0, false);
    fixture.write(3);
}

#[test]
fn a_policy_can_require_compare_and_set() {
    let policy = "permit(principal, action, resource);
        @id(\"stated\") forbid(principal, action == Action::\"write\", resource in Folder::\"prod\") unless { context.cas };";
    let mut fixture = fixture(policy);
    let id = fixture.world.secret_id();
    let without_cas = fixture.world.put(&mut fixture.agent, "prod/key", id, 1, b"x");
    let outcome = fixture.world.submit_put(&fixture.agent, &without_cas);
    assert_eq!(outcome.code, Code::Denied as u32);
    assert!(
        outcome.because.iter().any(|line| line.contains("stated")),
        "{:?}",
        outcome.because
    );
    let mut with_cas = fixture.world.put(&mut fixture.agent, "prod/key", id, 1, b"x");
    with_cas.message.cas = true;
    assert_eq!(fixture.world.submit_put(&fixture.agent, &with_cas).code, 0);
    fixture.write(2);
}

#[test]
fn at_level_1_there_is_no_metadata_and_policies_have_no_cas() {
    let mut fixture = fixture_in(TestCluster::at_first_level(12, 3, 1), PERMIT_ALL);
    let before = fixture.world.records.clone();
    assert_eq!(fixture.set_entries(0, &[("a", "x")]).code, Code::UnknownVersion as u32);
    let mut with_cas = fixture.world.put(&mut fixture.agent, PATH, fixture.id, 2, b"two");
    with_cas.message.cas = true;
    assert_eq!(
        fixture.world.submit_put(&fixture.agent, &with_cas).code,
        Code::UnknownVersion as u32
    );
    assert!(
        fixture.world.records == before,
        "an older build records nothing of it either"
    );
    let reads_cas_policy = "forbid(principal, action == Action::\"write\", resource) unless { context.cas };";
    assert_eq!(
        fixture.world.set_policies(reads_cas_policy).code,
        Code::BadPolicy as u32
    );
    // Below level 2 this build decides like an older one: the context has no `cas`.
    let has_cas_policy = "permit(principal, action == Action::\"write\", resource) unless { context has cas };";
    assert_eq!(fixture.world.set_policies(has_cas_policy).code, 0);
    fixture.write(2);
    fixture.world.raise_level(2);
    let put = fixture.world.put(&mut fixture.agent, PATH, fixture.id, 3, b"x");
    assert_eq!(fixture.world.submit_put(&fixture.agent, &put).code, Code::Denied as u32);
}
