//! Slicing: finds the policies that may apply to a request without looking at the others.
//!
//! Each policy is indexed by the actions, the principal and the resource of its scope. A lookup combines the request's
//! action with each key of its principal (any, its kind, itself, its groups) and each key of its resource (any, its
//! kind, itself, its ancestors). The scopes of all other policies do not match the request. Cedar evaluates the scope
//! first, so such a policy can neither apply nor fail, and leaving it out changes nothing. One rule is ours: a `permit`
//! for any principal does not reach jobs that come with a platform's token, because anybody may have such a token. A
//! policy that is found may
//! still not match, since `is … in …` is indexed by its `in` alone; Cedar evaluates the whole policy anyway.
//!
//! Entities that no policy names have no number and cost one lookup each. All other costs grow with the number of
//! matches.

use std::collections::{BTreeMap, HashMap, HashSet};

use cedar_policy::{ActionConstraint, EntityTypeName, EntityUid, Policy, PrincipalConstraint, ResourceConstraint};

use crate::request::{Action, PrincipalKind, Request};
use crate::schema::EntityKind;

/// Number of a policy in its set.
pub(crate) type Number = u32;

/// What a scope requires of a principal or resource.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
enum Key {
    Any,
    Kind(EntityKind),
    /// To be, or to be in, the entity with this number.
    Entity(u32),
}

/// Policies by action and principal, then by resource.
#[derive(Debug, Default)]
pub(crate) struct Index {
    /// Numbers of the entities that scopes name.
    entities: HashMap<EntityKind, HashMap<Box<str>, u32>>,
    entities_count: u32,
    by_principal: HashMap<(Action, Key), BTreeMap<Key, Vec<Number>>>,
    /// Permits for any principal. They do not reach jobs.
    permits_for_all: HashSet<Number>,
}

impl Index {
    /// Adds a policy. A scope with a type or action unknown to the schema can match no request and is left out;
    /// validation has already refused it.
    pub(crate) fn add(&mut self, number: Number, policy: &Policy) {
        let principal = match policy.principal_constraint() {
            PrincipalConstraint::Any => Some(Key::Any),
            PrincipalConstraint::Is(kind) => kind_key(&kind),
            PrincipalConstraint::Eq(uid) | PrincipalConstraint::In(uid) | PrincipalConstraint::IsIn(_, uid) => {
                self.entity_key(&uid)
            }
        };
        let resource = match policy.resource_constraint() {
            ResourceConstraint::Any => Some(Key::Any),
            ResourceConstraint::Is(kind) => kind_key(&kind),
            ResourceConstraint::Eq(uid) | ResourceConstraint::In(uid) | ResourceConstraint::IsIn(_, uid) => {
                self.entity_key(&uid)
            }
        };
        let (Some(principal), Some(resource)) = (principal, resource) else {
            return;
        };
        if principal == Key::Any && policy.effect() == cedar_policy::Effect::Permit {
            self.permits_for_all.insert(number);
        }
        let named = |uid: &EntityUid| Action::from_name(uid.id().unescaped());
        let mut actions: Vec<Action> = match policy.action_constraint() {
            ActionConstraint::Any => Action::ALL.to_vec(),
            ActionConstraint::Eq(uid) => named(&uid).into_iter().collect(),
            ActionConstraint::In(uids) => uids.iter().filter_map(named).collect(),
        };
        actions.sort_unstable();
        actions.dedup();
        for action in actions {
            self.by_principal
                .entry((action, principal))
                .or_default()
                .entry(resource)
                .or_default()
                .push(number);
        }
    }

    fn entity_key(&mut self, uid: &EntityUid) -> Option<Key> {
        let kind = EntityKind::of(uid.type_name())?;
        let next = self.entities_count;
        let number = *self
            .entities
            .entry(kind)
            .or_default()
            .entry(uid.id().unescaped().into())
            .or_insert(next);
        if number == next {
            self.entities_count += 1;
        }
        Some(Key::Entity(number))
    }

    fn key_of(&self, kind: EntityKind, id: &str) -> Option<Key> {
        self.entities.get(&kind)?.get(id).copied().map(Key::Entity)
    }

    fn principal_keys(&self, request: &Request<'_>) -> Vec<Key> {
        let kind = request.principal.kind.entity();
        let mut keys = vec![Key::Any, Key::Kind(kind)];
        keys.extend(self.key_of(kind, &request.principal.entity_id()));
        keys.extend(
            request
                .principal
                .groups
                .iter()
                .filter_map(|group| self.key_of(EntityKind::Group, group)),
        );
        keys
    }

    fn resource_keys(&self, request: &Request<'_>) -> Vec<Key> {
        let (kind, id) = request.resource.entity();
        let mut keys = vec![Key::Any, Key::Kind(kind)];
        keys.extend(self.key_of(kind, id));
        keys.extend(
            request
                .resource
                .ancestors()
                .filter_map(|(kind, id)| self.key_of(kind, id)),
        );
        keys
    }

    fn under<'a>(
        &'a self,
        action: Action,
        principals: &'a [Key],
    ) -> impl Iterator<Item = &'a BTreeMap<Key, Vec<Number>>> {
        principals
            .iter()
            .filter_map(move |key| self.by_principal.get(&(action, *key)))
    }

    /// Whether a policy for this principal counts.
    fn reaches(&self, request: &Request<'_>, number: Number) -> bool {
        // A rule of risk permits nothing, so one for everybody is for jobs too.
        let is_job = request.principal.kind == PrincipalKind::Job && request.action != Action::Risk;
        #[cfg(feature = "sabotage")]
        let is_job = is_job && !symbolon_sabotage::Bug::AnyJobPermitted.on();
        !(is_job && self.permits_for_all.contains(&number))
    }

    /// Whether a policy names one of these groups in its scope, for an action that jobs have.
    pub(crate) fn names_one_of(&self, groups: &[String]) -> bool {
        let keys = groups.iter().filter_map(|group| self.key_of(EntityKind::Group, group));
        keys.into_iter().any(|key| {
            let actions = [Action::Read, Action::List, Action::ReadMetadata];
            actions
                .iter()
                .any(|action| self.by_principal.contains_key(&(*action, key)))
        })
    }

    /// The policies whose scope may match, in ascending order and without duplicates.
    pub(crate) fn candidates(&self, request: &Request<'_>) -> Vec<Number> {
        let principals = self.principal_keys(request);
        let resources = self.resource_keys(request);
        let mut found: Vec<Number> = self
            .under(request.action, &principals)
            .flat_map(|by_resource| resources.iter().filter_map(|key| by_resource.get(key)))
            .flatten()
            .copied()
            .filter(|number| self.reaches(request, *number))
            .collect();
        // A request may name the same group twice.
        found.sort_unstable();
        found.dedup();
        found
    }

    /// Up to `count_max` policies whose action and principal may match, for any resource, in a fixed order.
    pub(crate) fn regardless_of_resource(&self, request: &Request<'_>, count_max: usize) -> Vec<Number> {
        let principals = self.principal_keys(request);
        let mut found: Vec<Number> = self
            .under(request.action, &principals)
            .flat_map(|by_resource| by_resource.values().flatten())
            .copied()
            .filter(|number| self.reaches(request, *number))
            .take(count_max)
            .collect();
        found.sort_unstable();
        found.dedup();
        found
    }
}

fn kind_key(type_name: &EntityTypeName) -> Option<Key> {
    EntityKind::of(type_name).map(Key::Kind)
}
