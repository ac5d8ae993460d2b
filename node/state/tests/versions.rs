//! Tests deleting, undeleting and destroying versions: the permissions needed, what remains, and what cannot be
//! restored.

use bytes::Bytes;
use prost::Message;
use symbolon_state::entry::Kind;
use symbolon_state::records::VersionState;
use symbolon_state::testing::{Author, TestCluster};
use symbolon_state::{Effect, query};
use symbolon_wire::Code;
use symbolon_wire::ids::SecretId;
use symbolon_wire::limits::VERSIONS_MAX;
use symbolon_wire::v1::{self, command_body::Payload};

const PATH: &str = "a/b";

struct Fixture {
    world: TestCluster,
    agent: Author,
    id: SecretId,
}

/// Creates a cluster with a secret that has two versions, and an agent with the permissions that `policy` grants.
fn fixture(policy: &str) -> Fixture {
    let mut world = TestCluster::new(3, 3, 1);
    let mut agent = world.agent("writer");
    assert_eq!(world.set_policies(policy).code, 0);
    let id = world.secret_id();
    world.write(&mut agent, PATH, id, 1, b"one");
    world.write(&mut agent, PATH, id, 2, b"two");
    Fixture { world, agent, id }
}

const PERMIT_ALL: &str = "@id(\"all\") permit(principal, action, resource);";

impl Fixture {
    fn select_versions(&self, versions: &[u64]) -> v1::SecretVersions {
        v1::SecretVersions {
            tenant: Bytes::copy_from_slice(self.world.roster.first_tenant.bytes()),
            path: PATH.to_owned(),
            secret: Bytes::copy_from_slice(self.id.bytes()),
            versions: versions.to_vec(),
            latest: 2,
        }
    }

    /// Applies the command that `change` builds for `versions`. Returns the outcome code and the effects.
    fn change(&mut self, change: fn(v1::SecretVersions) -> Payload, versions: &[u64]) -> (u32, Vec<Effect>) {
        let command = self
            .world
            .command(change(self.select_versions(versions)), &[&self.agent]);
        let applied = self.world.apply(Kind::Command.number(), command.encode_to_vec().into());
        (applied.outcome.code, applied.effects)
    }

    fn state(&self, version: u64) -> VersionState {
        query::version_state(&self.world.records, self.id, version)
            .unwrap()
            .unwrap()
    }

    fn has_dealing(&self, version: u64) -> bool {
        query::version(&self.world.records, self.id, version).unwrap().is_some()
    }

    fn visible_count(&self) -> u64 {
        let tenant = self.world.roster.first_tenant;
        query::secret(&self.world.records, tenant, self.id)
            .unwrap()
            .unwrap()
            .visible
    }

    fn unconfirmed_count(&self) -> usize {
        query::unconfirmed(&self.world.records, |_| Some(0), None, 100)
            .unwrap()
            .0
            .len()
    }
}

#[test]
fn hidden_versions_are_shown_again() {
    let mut fixture = fixture(PERMIT_ALL);
    assert_eq!(fixture.change(Payload::Delete, &[]).0, 0);
    assert_eq!(fixture.visible_count(), 0);
    assert_eq!(fixture.change(Payload::Undelete, &[2]).0, 0);
    assert!(fixture.state(1).deleted && !fixture.state(2).deleted);
    assert_eq!(fixture.visible_count(), 1);
    assert_eq!(
        fixture.change(Payload::Undelete, &[1, 2]).0,
        0,
        "one that is shown stays so"
    );
    assert_eq!(fixture.visible_count(), 2);
}

#[test]
fn destroying_a_version_removes_its_dealing_and_makes_each_node_erase_its_fragment() {
    let mut fixture = fixture(PERMIT_ALL);
    assert_eq!(fixture.unconfirmed_count(), 2);
    let (code, effects) = fixture.change(Payload::Destroy, &[1]);
    assert_eq!(code, 0);
    let destroyed_effect = Effect::Destroyed {
        secret: fixture.id,
        version: 1,
    };
    assert!(effects.contains(&destroyed_effect), "{effects:?}");
    assert!(!fixture.has_dealing(1) && fixture.has_dealing(2));
    assert!(fixture.state(1).destroyed && fixture.state(1).deleted);
    assert_eq!((fixture.visible_count(), fixture.unconfirmed_count()), (1, 1));
}

#[test]
fn a_hidden_version_is_destroyed_too_and_counted_once() {
    let mut fixture = fixture(PERMIT_ALL);
    fixture.change(Payload::Delete, &[1]);
    assert_eq!(fixture.visible_count(), 1);
    assert_eq!(fixture.change(Payload::Destroy, &[]).0, 0);
    assert_eq!(fixture.visible_count(), 0);
    let (code, effects) = fixture.change(Payload::Destroy, &[1, 2, 2]);
    assert_eq!(code, 0, "destroying what is destroyed changes nothing");
    assert!(!effects.iter().any(|effect| matches!(effect, Effect::Destroyed { .. })));
}

#[test]
fn what_was_destroyed_cannot_be_shown_again() {
    let mut fixture = fixture(PERMIT_ALL);
    fixture.change(Payload::Delete, &[2]);
    fixture.change(Payload::Destroy, &[1]);
    assert_eq!(fixture.change(Payload::Undelete, &[2, 1]).0, Code::NotFound as u32);
    assert!(fixture.state(2).deleted, "a refused command changes nothing");
    assert_eq!(
        fixture.change(Payload::Undelete, &[]).0,
        0,
        "all means all that are left"
    );
    assert!(fixture.state(1).deleted && !fixture.state(2).deleted);
}

#[test]
fn after_all_versions_were_destroyed_the_next_one_follows_the_last() {
    let mut fixture = fixture(PERMIT_ALL);
    fixture.change(Payload::Destroy, &[]);
    fixture.world.write(&mut fixture.agent, PATH, fixture.id, 3, b"three");
    assert_eq!(fixture.visible_count(), 1);
    assert!(fixture.has_dealing(3));
}

#[test]
fn each_change_needs_a_permission_of_its_own() {
    type Change = fn(v1::SecretVersions) -> Payload;
    let changes: [(&str, Change); 3] = [
        ("delete", Payload::Delete),
        ("undelete", Payload::Undelete),
        ("destroy", Payload::Destroy),
    ];
    for (allowed, _) in changes {
        let policy =
            format!("@id(\"p\") permit(principal, action in [Action::\"write\", Action::\"{allowed}\"], resource);");
        let mut fixture = fixture(&policy);
        for (name, change) in changes {
            let expected = if name == allowed { 0 } else { Code::Denied as u32 };
            assert_eq!(fixture.change(change, &[1]).0, expected, "{name} with {allowed}");
        }
    }
}

#[test]
fn the_oldest_version_is_destroyed_at_the_version_limit() {
    let mut fixture = fixture(PERMIT_ALL);
    for version in 3..=VERSIONS_MAX {
        fixture.world.write(&mut fixture.agent, PATH, fixture.id, version, b"x");
    }
    let before = fixture.unconfirmed_count();
    let put = fixture
        .world
        .put(&mut fixture.agent, PATH, fixture.id, VERSIONS_MAX + 1, b"x");
    let command = fixture.world.put_command(&fixture.agent, &put);
    let applied = fixture
        .world
        .apply(Kind::Command.number(), command.encode_to_vec().into());
    assert_eq!(applied.outcome.code, 0, "{}", applied.outcome.message);
    let destroyed_effect = Effect::Destroyed {
        secret: fixture.id,
        version: 1,
    };
    assert!(applied.effects.contains(&destroyed_effect), "{:?}", applied.effects);
    assert_eq!(fixture.unconfirmed_count(), before, "one more to wait for, one less");
}

#[test]
fn each_seeded_bug_is_found_by_its_test_here() {
    symbolon_sabotage::caught_in(file!());
}
