//! Tests that watchers are notified of exactly the changes that a log entry made.

use bytes::Bytes;
use prost::Message;
use symbolon_state::Effect;
use symbolon_state::entry::Kind;
use symbolon_state::testing::{Author, TestCluster};
use symbolon_wire::change::ChangeKind;
use symbolon_wire::ids::SecretId;
use symbolon_wire::v1::{self, command_body::Payload};

const PATH: &str = "a/b";

struct Fixture {
    world: TestCluster,
    agent: Author,
    id: SecretId,
}

fn fixture() -> Fixture {
    let mut world = TestCluster::new(3, 3, 1);
    let agent = world.agent("writer");
    let policy = "@id(\"all\") permit(principal, action, resource);";
    assert_eq!(world.set_policies(policy).code, 0);
    assert_eq!(world.raise_level(2).outcome.code, 0);
    let id = world.secret_id();
    Fixture { world, agent, id }
}

impl Fixture {
    /// Applies a command. Returns whether it succeeded, and the changes that are reported to watchers.
    fn apply(&mut self, command: &v1::Command) -> (bool, Vec<v1::Change>) {
        let applied = self.world.apply(Kind::Command.number(), command.encode_to_vec().into());
        let changes = applied.effects.into_iter().filter_map(|effect| match effect {
            Effect::Changed(change) => Some(change),
            _ => None,
        });
        let index = applied.outcome.index;
        let changes: Vec<v1::Change> = changes.collect();
        for change in &changes {
            assert_eq!((change.log_index, change.path.as_str()), (index, PATH));
        }
        assert!(changes.len() <= 1, "an entry is one change");
        (applied.outcome.code == 0, changes)
    }

    fn put(&mut self, version: u64) -> (bool, Vec<v1::Change>) {
        let put = self.world.put(&mut self.agent, PATH, self.id, version, b"value");
        let command = self.world.put_command(&self.agent, &put);
        self.apply(&command)
    }

    fn change_versions(
        &mut self,
        make_payload: fn(v1::SecretVersions) -> Payload,
        versions: &[u64],
        latest: u64,
    ) -> (bool, Vec<v1::Change>) {
        let selection = v1::SecretVersions {
            tenant: Bytes::copy_from_slice(self.world.roster.first_tenant.bytes()),
            path: PATH.to_owned(),
            secret: Bytes::copy_from_slice(self.id.bytes()),
            versions: versions.to_vec(),
            latest,
        };
        let command = self.world.command(make_payload(selection), &[&self.agent]);
        self.apply(&command)
    }

    fn set_max_versions(&mut self, previous: u64, max_versions: u64) -> (bool, Vec<v1::Change>) {
        let change = v1::SetMetadata {
            tenant: Bytes::copy_from_slice(self.world.roster.first_tenant.bytes()),
            path: PATH.to_owned(),
            secret: Bytes::copy_from_slice(self.id.bytes()),
            previous,
            settings: Some(v1::SecretSettings {
                max_versions,
                cas_required: false,
            }),
            ..v1::SetMetadata::default()
        };
        let command = self.world.command(Payload::Metadata(change), &[&self.agent]);
        self.apply(&command)
    }
}

/// Asserts that a command succeeded. Returns the kind of its change, the affected versions and the destroyed versions.
fn reported_change((succeeded, changes): (bool, Vec<v1::Change>)) -> (ChangeKind, Vec<u64>, Vec<u64>) {
    assert!(succeeded);
    let change = &changes[0];
    (
        ChangeKind::from_number(change.kind),
        change.versions.clone(),
        change.destroyed.clone(),
    )
}

#[test]
fn watchers_learn_which_versions_each_change_affects() {
    let mut fixture = fixture();
    for version in 1..=3 {
        assert_eq!(
            reported_change(fixture.put(version)),
            (ChangeKind::Put, vec![version], vec![])
        );
    }
    assert_eq!(
        reported_change(fixture.change_versions(Payload::Delete, &[2], 3)),
        (ChangeKind::Delete, vec![2], vec![])
    );
    // Versions that were hidden before are not reported.
    assert_eq!(
        reported_change(fixture.change_versions(Payload::Delete, &[], 3)),
        (ChangeKind::Delete, vec![1, 3], vec![])
    );
    assert_eq!(
        reported_change(fixture.change_versions(Payload::Undelete, &[3], 3)),
        (ChangeKind::Undelete, vec![3], vec![])
    );
    assert_eq!(
        reported_change(fixture.change_versions(Payload::Destroy, &[1, 2], 3)),
        (ChangeKind::Destroy, vec![1, 2], vec![])
    );
}

#[test]
fn no_ops_are_not_reported() {
    let mut fixture = fixture();
    fixture.put(1);
    assert_eq!(fixture.change_versions(Payload::Undelete, &[1], 1), (true, vec![]));
    assert_eq!(fixture.put(1), (false, vec![]), "a conflict");
    assert_eq!(
        fixture.change_versions(Payload::Delete, &[7], 1),
        (false, vec![]),
        "no such version"
    );
    let put = fixture.world.put(&mut fixture.agent, PATH, fixture.id, 2, b"value");
    let command = fixture.world.put_command(&fixture.agent, &put);
    assert_eq!(fixture.apply(&command).1.len(), 1);
    let replayed = fixture
        .world
        .apply(Kind::Command.number(), command.encode_to_vec().into());
    assert!(
        replayed.outcome.repeated && replayed.effects.is_empty(),
        "the same command again"
    );
}

#[test]
fn watchers_learn_which_versions_the_limit_destroyed() {
    let mut fixture = fixture();
    for version in 1..=4 {
        fixture.put(version);
    }
    assert_eq!(
        reported_change(fixture.set_max_versions(0, 2)),
        (ChangeKind::Metadata, vec![1], vec![1, 2])
    );
    assert_eq!(reported_change(fixture.put(5)), (ChangeKind::Put, vec![5], vec![3]));
}
