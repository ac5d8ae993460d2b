//! The Cedar schema `schema/symbolon.cedarschema`, which is parsed once, and Rust types for the names in it.

use std::sync::LazyLock;

use cedar_policy::{EntityTypeName, Schema, Validator};
use cedar_policy_core::ast::{Eid, EntityType, EntityUID, Name};

use crate::request::Action;

/// Version of the schema. It increases when an entity, attribute or action changes its meaning or is removed, not when
/// one is added.
pub const SCHEMA_VERSION: u16 = 1;

/// The text of the Cedar schema, for people to read and for editors to load.
pub const SCHEMA_TEXT: &str = include_str!("../schema/symbolon.cedarschema");

/// A type of entity that the schema declares.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(crate) enum EntityKind {
    Agent,
    Workload,
    Operator,
    Gateway,
    Node,
    Job,
    Person,
    Group,
    Secret,
    Folder,
    Tenant,
    Cluster,
}

impl EntityKind {
    pub(crate) const ALL: [Self; 12] = [
        Self::Agent,
        Self::Workload,
        Self::Operator,
        Self::Gateway,
        Self::Node,
        Self::Job,
        Self::Person,
        Self::Group,
        Self::Secret,
        Self::Folder,
        Self::Tenant,
        Self::Cluster,
    ];

    pub(crate) const fn name(self) -> &'static str {
        match self {
            Self::Agent => "Agent",
            Self::Workload => "Workload",
            Self::Operator => "Operator",
            Self::Gateway => "Gateway",
            Self::Node => "Node",
            Self::Job => "Job",
            Self::Person => "Person",
            Self::Group => "Group",
            Self::Secret => "Secret",
            Self::Folder => "Folder",
            Self::Tenant => "Tenant",
            Self::Cluster => "Cluster",
        }
    }

    pub(crate) fn from_type_name(type_name: &EntityTypeName) -> Option<Self> {
        Self::ALL
            .into_iter()
            .find(|kind| type_name.namespace_components().next().is_none() && type_name.basename() == kind.name())
    }

    pub(crate) fn uid(self, id: &str) -> EntityUID {
        #[expect(
            clippy::indexing_slicing,
            reason = "TYPE_NAMES is built from ALL, in the order of the variants"
        )]
        let type_name = TYPE_NAMES[self as usize].clone();
        EntityUID::from_components(type_name, Eid::new(id), None)
    }
}

#[expect(
    clippy::expect_used,
    reason = "the names are constants; a test goes through all of them"
)]
fn entity_type(name: &str) -> EntityType {
    Name::parse_unqualified_name(name)
        .expect("entity types are Cedar identifiers")
        .into()
}

static TYPE_NAMES: LazyLock<[EntityType; EntityKind::ALL.len()]> =
    LazyLock::new(|| EntityKind::ALL.map(|kind| entity_type(kind.name())));

static ACTION_UIDS: LazyLock<[EntityUID; Action::ALL.len()]> = LazyLock::new(|| {
    let kind = entity_type("Action");
    Action::ALL.map(|action| EntityUID::from_components(kind.clone(), Eid::new(action.name()), None))
});

/// Returns the Cedar entity of an action.
pub(crate) fn action_uid(action: Action) -> EntityUID {
    #[expect(
        clippy::indexing_slicing,
        reason = "ACTION_UIDS is built from ALL, in the order of the variants"
    )]
    ACTION_UIDS[action as usize].clone()
}

/// The comment that marks a line of the schema as added at a feature level. Builds of earlier levels do not know such
/// lines.
const FROM_LEVEL_MARKER: &str = "// from feature level ";

/// Returns the schema text without the lines that were added after feature level `level`. While the cluster is at that
/// level, every build must check policies as the oldest builds do.
pub(crate) fn schema_text_at_level(level: u32) -> String {
    let first_level = |line: &str| {
        let (_, first_level) = line.split_once(FROM_LEVEL_MARKER)?;
        first_level.split(' ').next()?.parse::<u32>().ok()
    };
    let lines = SCHEMA_TEXT
        .lines()
        .filter(|line| first_level(line).is_none_or(|first_level| first_level <= level));
    lines.flat_map(|line| [line, "\n"]).collect()
}

#[expect(
    clippy::expect_used,
    reason = "the schema is a constant; every test that compiles a policy parses it"
)]
fn build_validator(text: &str) -> Validator {
    let (schema, _warnings) = Schema::from_cedarschema_str(text).expect("the schema is valid Cedar");
    Validator::new(schema)
}

/// The validator that policies must pass before they are stored.
pub(crate) static VALIDATOR: LazyLock<Validator> = LazyLock::new(|| build_validator(SCHEMA_TEXT));

static VALIDATOR_LEVEL_1: LazyLock<Validator> = LazyLock::new(|| build_validator(&schema_text_at_level(1)));

static VALIDATOR_LEVEL_2: LazyLock<Validator> = LazyLock::new(|| build_validator(&schema_text_at_level(2)));

static VALIDATOR_LEVEL_6: LazyLock<Validator> = LazyLock::new(|| build_validator(&schema_text_at_level(6)));

/// The validator for feature levels 9 and 10, which have no action `issue`.
static VALIDATOR_LEVEL_9: LazyLock<Validator> = LazyLock::new(|| build_validator(&schema_text_at_level(9)));

/// The validator for feature levels 11 and 12, which have no action `suspend`.
static VALIDATOR_LEVEL_11: LazyLock<Validator> = LazyLock::new(|| build_validator(&schema_text_at_level(11)));

/// The validator for feature levels 13 and 14, which have no `context.holderId`.
static VALIDATOR_LEVEL_13: LazyLock<Validator> = LazyLock::new(|| build_validator(&schema_text_at_level(13)));

/// The version of the schema against which policies are checked, which depends on the cluster's feature level.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum SchemaLevel {
    Initial,
    FromLevel2,
    FromLevel6,
    FromLevel9,
    /// The schema with the action `issue`.
    FromLevel11,
    /// The schema with the action `suspend`.
    FromLevel13,
    /// The schema with `context.holderId`.
    FromLevel15,
}

impl SchemaLevel {
    pub(crate) fn for_feature_level(level: u32) -> Self {
        match level {
            0..=1 => Self::Initial,
            2..=5 => Self::FromLevel2,
            6..=8 => Self::FromLevel6,
            9..=10 => Self::FromLevel9,
            11..=12 => Self::FromLevel11,
            13..=14 => Self::FromLevel13,
            _ => Self::FromLevel15,
        }
    }

    pub(crate) fn validator(self) -> &'static Validator {
        match self {
            Self::Initial => &VALIDATOR_LEVEL_1,
            Self::FromLevel2 => &VALIDATOR_LEVEL_2,
            Self::FromLevel6 => &VALIDATOR_LEVEL_6,
            Self::FromLevel9 => &VALIDATOR_LEVEL_9,
            Self::FromLevel11 => &VALIDATOR_LEVEL_11,
            Self::FromLevel13 => &VALIDATOR_LEVEL_13,
            Self::FromLevel15 => &VALIDATOR,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_schema_declares_exactly_the_entities_of_the_code() {
        let mut declared: Vec<String> = VALIDATOR.schema().entity_types().map(ToString::to_string).collect();
        declared.sort();
        let mut known: Vec<String> = EntityKind::ALL.iter().map(|kind| kind.name().to_owned()).collect();
        known.sort();
        assert_eq!(declared, known);
    }

    #[test]
    fn the_schema_declares_exactly_the_actions_of_the_code() {
        let mut declared: Vec<String> = VALIDATOR
            .schema()
            .actions()
            .map(|uid| uid.id().unescaped().to_owned())
            .collect();
        declared.sort();
        let mut known: Vec<String> = Action::ALL.iter().map(|action| action.name().to_owned()).collect();
        known.sort();
        assert_eq!(declared, known);
    }

    #[test]
    fn the_schema_gives_each_action_exactly_the_principals_and_resources_of_the_code() {
        let mut declared: Vec<(String, String, String)> = VALIDATOR
            .schema()
            .request_envs()
            .map(|env| {
                let action = env.action().id().unescaped().to_owned();
                (action, env.principal().to_string(), env.resource().to_string())
            })
            .collect();
        declared.sort();
        let principals = &EntityKind::ALL[..7];
        let mut known = Vec::new();
        for action in Action::ALL {
            for principal in principals {
                for resource in EntityKind::ALL {
                    if action.is_valid_for(*principal, resource) {
                        known.push((
                            action.name().to_owned(),
                            principal.name().to_owned(),
                            resource.name().to_owned(),
                        ));
                    }
                }
            }
        }
        known.sort();
        assert_eq!(declared, known);
    }

    #[test]
    fn the_schema_raises_no_warning() {
        let (_, mut warnings) = Schema::from_cedarschema_str(SCHEMA_TEXT).expect("valid");
        assert!(warnings.next().is_none());
    }

    #[test]
    fn every_kind_and_action_has_the_entity_of_its_own_name() {
        for kind in EntityKind::ALL {
            let uid = kind.uid("x");
            assert_eq!(uid.to_string(), format!("{}::\"x\"", kind.name()));
            let public: cedar_policy::EntityUid = uid.into();
            assert_eq!(EntityKind::from_type_name(public.type_name()), Some(kind));
        }
        for action in Action::ALL {
            assert_eq!(action_uid(action).to_string(), format!("Action::\"{}\"", action.name()));
        }
    }
}
