//! Converts a request to Cedar's types, and evaluates policies on it.
//!
//! This is the hot path of every release, so it uses `cedar-policy-core` instead of `cedar-policy`. For each request,
//! the latter computes the transitive closure of the entities, makes values by interpreting expressions, and parses the
//! name of the function `ip`, which takes 19 µs in total. A property test compares the outcome with `cedar-policy`'s
//! own authorizer.
//!
//! Only two entities are built, with all their ancestors as direct parents: the principal in its groups, and the
//! resource in its folders and tenant. The parents themselves are omitted, since no policy can use their attributes
//! (`compile`). Only this file builds entities; the same property test compares them with entities that are checked
//! against the schema.

use std::collections::{BTreeMap, HashSet};
use std::sync::{Arc, LazyLock};

use cedar_policy_core::ast::{
    Context, Entity, EntityUID, EntityUIDEntry, Expr, Literal, Name, PartialValue, Request as CedarRequest, SlotEnv,
    Value, ValueKind,
};
use cedar_policy_core::entities::{Entities, NoEntitiesSchema, TCComputation, err::EntitiesError};
use cedar_policy_core::evaluator::{EvaluationError, Evaluator};
use cedar_policy_core::extensions::Extensions;

use crate::attributes::{Attribute, AttributeSet};
use crate::request::{Action, Local, Request, Resource};
use crate::schema::{EntityKind, action_uid};

/// Milliseconds in an hour.
const HOUR_MS: u64 = 3_600_000;

/// The name of the Cedar extension function that parses an IP address.
#[expect(
    clippy::expect_used,
    reason = "the name is a constant; every test that reads a secret uses it"
)]
static IP_FUNCTION: LazyLock<Name> =
    LazyLock::new(|| Name::parse_unqualified_name("ip").expect("ip is a Cedar identifier"));

/// A request and its entities, converted to Cedar's types and ready for evaluation.
pub(crate) struct PreparedRequest {
    request: CedarRequest,
    entities: Entities,
}

/// The error when Cedar rejects a converted request. This should never happen. If it does, the request is denied.
#[derive(Debug, thiserror::Error)]
pub(crate) enum BuildError {
    #[error("{0}")]
    Entities(Box<EntitiesError>),
    #[error("{0}")]
    Address(Box<EvaluationError>),
    #[error("Cedar has no addresses")]
    NoAddresses,
}

impl PreparedRequest {
    /// Converts a request to Cedar's types. It includes only `used_attributes`, so policies must not read any others.
    ///
    /// # Errors
    /// [`BuildError`], which can occur if the request has not been validated.
    pub(crate) fn new(request: &Request<'_>, used_attributes: AttributeSet) -> Result<Self, BuildError> {
        let principal = principal_entity(request, used_attributes);
        let resource = resource_entity(&request.resource, used_attributes);
        let known_entry = |uid: &EntityUID| EntityUIDEntry::known(uid.clone(), None);
        let cedar_request = CedarRequest::new_unchecked(
            known_entry(principal.uid()),
            known_entry(&action_uid(request.action)),
            known_entry(resource.uid()),
            Some(context(request, used_attributes)?),
        );
        // Every ancestor is a direct parent, so the transitive closure is already complete.
        let entities = Entities::from_entities(
            [principal, resource],
            None::<&NoEntitiesSchema>,
            TCComputation::AssumeAlreadyComputed,
            Extensions::all_available(),
        )
        .map_err(|error| BuildError::Entities(Box::new(error)))?;
        Ok(Self {
            request: cedar_request,
            entities,
        })
    }

    /// Changes the request's action, and sets `context.risk` to `risk`.
    pub(crate) fn set_action_and_risk(&mut self, action: Action, risk: u32) {
        let mut context = self.request.context().cloned();
        if let Some(Context::Value(attributes)) = &mut context {
            Arc::make_mut(attributes).insert(Attribute::Risk.name().into(), number(risk.into()));
        }
        let principal = self.request.principal().clone();
        let resource = self.request.resource().clone();
        self.request = CedarRequest::new_unchecked(
            principal,
            EntityUIDEntry::known(action_uid(action), None),
            resource,
            context,
        );
    }

    /// Returns a function that evaluates a policy's expression on this request. The function returns whether the scope
    /// and condition match, or Cedar's error message.
    pub(crate) fn evaluator(&self) -> impl Fn(&Expr) -> Result<bool, String> {
        let evaluator = Evaluator::new(self.request.clone(), &self.entities, Extensions::all_available());
        let no_slots = SlotEnv::new();
        move |expression| match evaluator.interpret(expression, &no_slots) {
            Ok(value) => match value.value_kind() {
                ValueKind::Lit(Literal::Bool(satisfied)) => Ok(*satisfied),
                other => Err(format!("not true or false: {other}")),
            },
            Err(error) => Err(error.to_string()),
        }
    }
}

fn principal_entity(request: &Request<'_>, used_attributes: AttributeSet) -> Entity {
    let principal = &request.principal;
    let mut attributes = Vec::new();
    let mut add = |attribute: Attribute, value: &dyn Fn() -> Value| {
        if used_attributes.contains(attribute) {
            attributes.push((attribute.name().into(), value().into()));
        }
    };
    add(Attribute::Id, &|| Value::from(hex::encode(principal.id)));
    add(Attribute::Name, &|| Value::from(principal.name));
    add(Attribute::Owner, &|| Value::from(principal.owner));
    add(Attribute::Purpose, &|| Value::from(principal.purpose));
    let groups = principal.groups.iter().map(|group| EntityKind::Group.uid(group));
    let uid = principal.kind.entity().uid(&principal.entity_id());
    let claims = principal.claims.iter();
    let tags = claims.map(|(name, value)| (name.as_str().into(), Value::from(value.as_str()).into()));
    Entity::new_with_attr_partial_value(uid, attributes, HashSet::new(), groups.collect(), tags)
}

fn resource_entity(resource: &Resource<'_>, used_attributes: AttributeSet) -> Entity {
    let (kind, id) = resource.entity();
    let path = match resource {
        Resource::Secret { path, .. } | Resource::Folder { path, .. } if used_attributes.contains(Attribute::Path) => {
            Some((Attribute::Path.name().into(), Value::from(*path).into()))
        }
        _ => None,
    };
    let parents = resource.ancestors().map(|(kind, id)| kind.uid(id));
    Entity::new_with_attr_partial_value(kind.uid(id), path, HashSet::new(), parents.collect(), [])
}

fn context(request: &Request<'_>, used_attributes: AttributeSet) -> Result<Context, BuildError> {
    use Attribute::{
        Cas, ClientKey, LocalHour, LocalTime, LocalWeekday, LogHour, LogTime, LogWeekday, SourceAddress, SourceRegion,
        TlsGroup,
    };
    let mut attributes = BTreeMap::new();
    let mut add = |attribute: Attribute, value: &dyn Fn() -> Value| {
        if used_attributes.contains(attribute) {
            attributes.insert(attribute.name().into(), value());
        }
    };

    let log_ms = request.context.log_time_ms;
    add(LogTime, &|| number(log_ms));
    add(LogHour, &|| number(hour(log_ms)));
    add(LogWeekday, &|| number(weekday(log_ms)));
    if let Some(cas) = request.write_cas() {
        add(Cas, &|| Value::from(cas));
    }

    if let Some(Local {
        time_ms,
        source,
        region,
        tls_group,
        client_key,
    }) = request.local_context()
    {
        add(LocalTime, &|| number(time_ms));
        add(LocalHour, &|| number(hour(time_ms)));
        add(LocalWeekday, &|| number(weekday(time_ms)));
        if used_attributes.contains(SourceAddress) {
            let address = ip_value(&source.to_canonical().to_string())?;
            add(SourceAddress, &|| address.clone());
        }
        if let Some(region) = region {
            add(SourceRegion, &|| Value::from(region));
        }
        add(TlsGroup, &|| Value::from(tls_group));
        add(ClientKey, &|| Value::from(hex::encode(client_key)));
    }

    if let Some(rights) = request.approval_context() {
        match (rights.approving, rights.suspending) {
            (_, Some(suspending)) => {
                let groups = || suspending.holder_groups.iter().map(|group| group.as_str().into());
                add(Attribute::Holder, &|| Value::from(suspending.holder));
                add(Attribute::HolderGroups, &|| Value::set_of_lits(groups(), None));
                add(Attribute::Minutes, &|| number(suspending.minutes));
            }
            (Some(approving), None) => {
                add(Attribute::ApprovedAction, &|| Value::from(approving.action));
                add(Attribute::Holder, &|| Value::from(approving.holder));
                if !approving.holder_id.is_empty() {
                    add(Attribute::HolderId, &|| Value::from(approving.holder_id));
                }
                add(Attribute::Minutes, &|| number(approving.minutes));
            }
            (None, None) => add(Attribute::Approvals, &|| number(rights.approvals.into())),
        }
        if request.local_context().is_some() {
            add(Attribute::StatedPurpose, &|| Value::from(rights.purpose));
            add(Attribute::Platform, &|| {
                Value::set_of_lits(rights.platform.iter().map(|group| group.as_str().into()), None)
            });
            add(Attribute::Secrets, &|| number(rights.secrets.into()));
        }
    }
    Ok(Context::Value(Arc::new(attributes)))
}

/// Returns the hour of the day, in UTC.
const fn hour(time_ms: u64) -> u64 {
    time_ms / HOUR_MS % 24
}

/// Returns the ISO 8601 day of the week, in UTC. 1 January 1970 was a Thursday.
const fn weekday(time_ms: u64) -> u64 {
    (time_ms / HOUR_MS / 24 + 3) % 7 + 1
}

/// Converts a number to a Cedar value. `Request::check` has already rejected times that do not fit into an `i64`.
fn number(number: u64) -> Value {
    Value::from(i64::try_from(number).unwrap_or(i64::MAX))
}

fn ip_value(text: &str) -> Result<Value, BuildError> {
    let function = Extensions::all_available()
        .func(&IP_FUNCTION)
        .map_err(|_| BuildError::NoAddresses)?;
    match function.call(&[Value::from(text)]) {
        Ok(PartialValue::Value(value)) => Ok(value),
        Ok(PartialValue::Residual(_)) => Err(BuildError::NoAddresses),
        Err(error) => Err(BuildError::Address(Box::new(error))),
    }
}
