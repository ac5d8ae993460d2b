//! Tests what an import needs: blocked ids and keys, and a secret that is created with its metadata.

use std::collections::BTreeSet;

use bytes::Bytes;
use symbolon_state::testing::{Author, TestCluster};
use symbolon_state::{Records as _, keys, levels, query, revoked_ids};
use symbolon_wire::Code;
use symbolon_wire::v1::{self, command_body::Payload};

fn id_and_key(author: &Author) -> [Bytes; 2] {
    [author.id.bytes().to_vec().into(), author.fingerprint().to_vec().into()]
}

fn block(world: &mut TestCluster, ids: &[Bytes]) -> u32 {
    world
        .submit_as_operators(Payload::BlockIds(v1::BlockIds { ids: ids.to_vec() }))
        .code
}

#[test]
fn neither_a_blocked_id_nor_a_blocked_key_can_be_registered() {
    let mut world = TestCluster::new(1, 3, 1);
    for part in 0..2 {
        let agent = world.unregistered_author();
        assert_eq!(block(&mut world, &id_and_key(&agent)[part..=part]), 0);
        let registration = world.registration(&agent, "revoked");
        assert_eq!(
            world.submit_as_operators(Payload::Register(registration)).code,
            Code::Exists as u32
        );
    }
    assert_eq!(
        block(&mut world, &[Bytes::from_static(b"short")]),
        Code::Malformed as u32
    );
}

#[test]
fn a_listing_has_every_revoked_id_and_key_and_no_valid_one() {
    let mut world = TestCluster::new(1, 3, 1);
    let [valid, removed] = ["valid", "removed"].map(|name| id_and_key(&world.agent(name)));
    world.submit_as_operators(Payload::Remove(v1::RemovePrincipal { id: removed[0].clone() }));
    let blocked: Vec<Bytes> = (1..600_u128).map(|id| id.to_be_bytes().to_vec().into()).collect();
    for ids in blocked.chunks(200).chain([&valid[..]]) {
        assert_eq!(block(&mut world, ids), 0);
    }
    let (mut listed, mut after) = revoked_ids::list(&world.records, &[]).unwrap();
    while !after.is_empty() {
        let (ids, next) = revoked_ids::list(&world.records, &after).unwrap();
        listed.extend(ids);
        after = next;
    }
    assert_eq!(
        BTreeSet::from_iter(listed),
        blocked.into_iter().chain(removed).collect()
    );
}

#[test]
fn only_a_first_write_with_the_permission_sets_metadata() {
    let mut world = TestCluster::new(1, 3, 1);
    let (mut agent, id) = (world.agent("importer"), world.secret_id());
    for (action, version, code, entry_count) in [
        (r#"action == Action::"write""#, 1, Code::Denied as u32, 0),
        ("action", 1, 0, 1),
        ("action", 2, Code::Malformed as u32, 1),
    ] {
        world.set_policies(&format!("permit(principal, {action}, resource);"));
        let session = world.open_session(&mut agent);
        let mut put = world.put(&mut agent, "prod/key", id, version, b"value");
        put.message.open = Some(session);
        put.message.metadata = vec![v1::MetadataEntry {
            key: "data".to_owned(),
            text: "clinic".to_owned(),
        }];
        assert_eq!(world.submit_put(&agent, &put).code, code);
        assert_eq!(query::metadata(&world.records, id).unwrap().entries.len(), entry_count);
    }
}

#[test]
fn an_upgrade_corrects_a_name_that_refers_to_a_removed_agent() {
    let mut world = TestCluster::at_first_level(1, 3, 1);
    world.raise_level(levels::REPAIRED_NAMES - 1);
    let [id, _] = id_and_key(&world.agent("reused"));
    world.submit_as_operators(Payload::Remove(v1::RemovePrincipal { id: id.clone() }));
    world.agent("reused");
    let third = world.unregistered_author();
    let registration = world.registration(&third, "reused");
    let (tenant, name) = (world.roster.first_tenant, registration.name.as_bytes());
    world
        .records
        .name_put(keys::NAME_CURRENT_PRINCIPAL, tenant.bytes(), name, id);
    world.raise_level(levels::REPAIRED_NAMES);
    assert_eq!(
        world.submit_as_operators(Payload::Register(registration)).code,
        Code::Exists as u32
    );
}
