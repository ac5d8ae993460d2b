//! A validated, immutable and indexed set of policies, which decides requests.

use std::fmt;
use std::sync::Arc;

use cedar_policy::{Policy, ResourceConstraint};

use crate::attributes::{Attribute, AttributeSet};
use crate::claims::{describe_claim_mismatch, describe_expiry};
use crate::compile::{CheckedPolicy, CheckedSources, check_and_sort_sources, compile_sources};
use crate::decision::{Decision, DecisionError, Effect, Miss, NearMiss, PolicyRef, Reason};
use crate::digest::FieldHash;
use crate::error::CompileError;
use crate::evaluate::{BuildError, PreparedRequest};
use crate::index::{Index, PolicyNumber};
use crate::limits::{NEAREST_MAX, NEAREST_SCAN_MAX};
use crate::position::SourcePosition;
use crate::request::{Action, InputDefect, PrincipalKind, Request};
use crate::schema::{EntityKind, SchemaLevel};

/// The domain separation label of a policy set's hash.
const SET_LABEL: &str = "symbolon/v1/policy/set";

/// One file of policies, as stored in the log: Cedar text, in which each policy may carry `@id("…")` and `@note("…")`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Source {
    /// The name of the policy file, such as `policies/billing.cedar`.
    pub name: String,
    /// The Cedar text of the policies.
    pub text: String,
}

/// A Cedar entity, such as a principal or a folder, that appears as a literal in a policy's text.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Name {
    /// The position of the policy that names the entity.
    pub place: SourcePosition,
    /// The entity's type, such as `Group`.
    pub kind: &'static str,
    /// The entity's id.
    pub id: String,
}

/// A set of policies that have passed all checks.
///
/// The empty set denies everything.
pub struct PolicySet {
    sources: CheckedSources,
    /// The version of the schema against which the source files were checked.
    schema_level: SchemaLevel,
    /// The policies of all sources in order; a policy's number is its index here.
    policies: Vec<Arc<CheckedPolicy>>,
    pub(crate) index: Index,
    hash: [u8; 32],
    counts_secrets: bool,
    has_alerts: bool,
}

impl PolicySet {
    /// Returns a set without policies.
    #[must_use]
    pub fn empty() -> Self {
        Self {
            sources: CheckedSources::new(),
            schema_level: SchemaLevel::for_feature_level(u32::MAX),
            policies: Vec::new(),
            counts_secrets: false,
            has_alerts: false,
            index: Index::default(),
            hash: FieldHash::new(SET_LABEL).finish(),
        }
    }

    /// Validates the policy files in `sources`, and compiles them to a policy set. Their order does not matter. Takes
    /// about 0.3 ms per policy.
    ///
    /// # Errors
    /// [`CompileError`], naming file, line and column.
    pub fn compile(sources: &[Source]) -> Result<Self, CompileError> {
        Self::compile_at(sources, u32::MAX)
    }

    /// Compiles the sources like `compile`, but against the schema of feature level `level`, so that nodes with
    /// different builds accept the same policies.
    ///
    /// # Errors
    /// Returns the same errors as `compile`.
    pub fn compile_at(sources: &[Source], level: u32) -> Result<Self, CompileError> {
        Self::empty().recompile(sources, level)
    }

    /// Compiles the sources like [`compile_at`](Self::compile_at), but does not check a source again if this set has
    /// already checked the same name and text against the same schema. The cost then depends on the size of the change.
    ///
    /// # Errors
    /// Returns the same errors as `compile`.
    pub fn recompile(&self, sources: &[Source], level: u32) -> Result<Self, CompileError> {
        let sorted_sources = check_and_sort_sources(sources)?;
        let schema_level = SchemaLevel::for_feature_level(level);
        let no_sources = CheckedSources::new();
        let cached = if schema_level == self.schema_level {
            &self.sources
        } else {
            &no_sources
        };
        let sources = compile_sources(&sorted_sources, cached, schema_level)?;
        let policies: Vec<Arc<CheckedPolicy>> = sources.values().flat_map(|source| &source.policies).cloned().collect();
        let mut index = Index::default();
        for (number, checked) in (0..).zip(&policies) {
            index.add(number, &checked.policy);
        }
        let mut hash = FieldHash::new(SET_LABEL);
        for Source { name, text } in sorted_sources {
            hash.field(name.as_bytes()).field(text.as_bytes());
        }
        Ok(Self {
            counts_secrets: policies
                .iter()
                .any(|policy| policy.used_attributes.contains(Attribute::Secrets)),
            has_alerts: policies.iter().any(|policy| policy.alert.is_some()),
            sources,
            schema_level,
            policies,
            index,
            hash: hash.finish(),
        })
    }

    /// Returns the names of the set's source files.
    pub fn source_names(&self) -> impl Iterator<Item = &str> {
        self.sources.keys().map(String::as_str)
    }

    /// Returns whether the source file `name` has exactly this text, or `None` if the set has no such file.
    #[must_use]
    pub fn has_source(&self, name: &str, text: &str) -> Option<bool> {
        self.sources.get(name).map(|source| source.is_compiled_from(name, text))
    }

    /// Returns the hash that identifies this policy set. It covers the name and text of each source file, sorted by
    /// name: `SHA-256(enc("symbolon/v1/policy/set", name, text, …))`.
    #[must_use]
    pub fn hash(&self) -> [u8; 32] {
        self.hash
    }

    /// Returns every Cedar entity that a policy names literally, such as `Group::"admins"`. The policy's author can
    /// then be warned about names that cannot exist.
    pub fn names(&self) -> impl Iterator<Item = Name> {
        self.policies.iter().flat_map(|checked| {
            checked.policy.entity_literals().into_iter().filter_map(|uid| {
                Some(Name {
                    place: checked.position().clone(),
                    kind: EntityKind::from_type_name(uid.type_name())?.name(),
                    id: uid.id().unescaped().to_owned(),
                })
            })
        })
    }

    /// Returns the policies that use `context.sourceRegion`, the region from which a request comes. Nodes never know
    /// that region, so they cannot supply the attribute.
    pub fn asking_for_region(&self) -> impl Iterator<Item = &PolicyRef> {
        let uses_region = |policy: &&Arc<CheckedPolicy>| {
            policy.used_attributes != AttributeSet::ALL && policy.used_attributes.contains(Attribute::SourceRegion)
        };
        self.policies.iter().filter(uses_region).map(|policy| &policy.reference)
    }

    /// Returns the policies that use `context.approvals`, the number of people who have approved a request.
    pub fn asking_for_approvals(&self) -> impl Iterator<Item = &PolicyRef> {
        self.policies
            .iter()
            .filter(|policy| policy.used_attributes.contains(Attribute::Approvals))
            .map(|policy| &policy.reference)
    }

    /// Returns for how many minutes at most a permit allows a certificate, if it has a `@certificateMinutes`. Earlier
    /// builds accept any text there, so one that is not a positive number stands for an hour.
    #[must_use]
    pub fn certificate_minutes(&self, permit: &PolicyRef) -> Option<u32> {
        let mut policies = self.sources.get(&*permit.file)?.policies.iter();
        let checked = policies.find(|checked| checked.reference == *permit)?;
        let minutes = checked.policy.annotation("certificateMinutes")?.parse().ok();
        Some(minutes.filter(|minutes| *minutes > 0).unwrap_or(60))
    }

    /// Returns the policies with a `@certificateMinutes` that is misspelled, or is not a positive number.
    pub fn with_invalid_certificate_minutes(&self) -> impl Iterator<Item = &PolicyRef> {
        let is_invalid = |(name, value): (&str, &str)| match name {
            "certificateMinutes" => !value.parse::<u32>().is_ok_and(|minutes| minutes > 0),
            _ => name
                .to_lowercase()
                .strip_prefix("cert")
                .is_some_and(|rest| rest.contains("minute")),
        };
        let policies = self.policies.iter();
        policies
            .filter(move |checked| checked.policy.annotations().any(is_invalid))
            .map(|checked| &checked.reference)
    }

    /// Returns whether any policy uses `context.secrets`, the number of different secrets that a client has requested
    /// in this hour.
    #[must_use]
    pub fn counts_secrets(&self) -> bool {
        self.counts_secrets
    }

    /// Returns whether any policy has an `@alert`.
    #[must_use]
    pub fn has_alerts(&self) -> bool {
        self.has_alerts
    }

    /// Returns whether any policy's scope names one of a job's `groups`. A job that no policy names can do nothing.
    #[must_use]
    pub fn names_job(&self, groups: &[String]) -> bool {
        self.index.mentions_any_group(groups)
    }

    /// Returns the number of policies.
    #[must_use]
    pub fn len(&self) -> usize {
        self.policies.len()
    }

    /// Returns whether there is no policy, so that everything is denied.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.policies.is_empty()
    }

    /// Returns the policies, in the order of files and lines.
    pub fn policies(&self) -> impl Iterator<Item = &PolicyRef> {
        self.policies.iter().map(|policy| &policy.reference)
    }

    fn default_denial(&self, request: &Request<'_>) -> Decision {
        Decision {
            reason: Reason::NoPolicy,
            determining: Vec::new(),
            errors: Vec::new(),
            nearest: Vec::new(),
            set_hash: self.hash,
            inputs_digest: request.digest(),
            risks: None,
            alerts: Vec::new(),
            depends_on_approvals: false,
        }
    }

    /// Returns a denial without evaluating any policy, for a principal whose access an operator has suspended. `reason`
    /// describes the suspension.
    pub fn suspend(&self, request: &Request<'_>, reason: String) -> Decision {
        Decision {
            reason: Reason::Forbid,
            errors: vec![DecisionError::Suspended(reason)],
            ..self.default_denial(request)
        }
    }

    /// Converts an access request to Cedar's types. `used_attributes` are the attributes that the policies to evaluate
    /// will read. If the risk score is among them, this first evaluates the policies that add points to it, and records
    /// their results in `decision`.
    fn prepare(
        &self,
        request: &Request<'_>,
        mut used_attributes: AttributeSet,
        decision: &mut Decision,
    ) -> Result<PreparedRequest, BuildError> {
        decision.depends_on_approvals = used_attributes.contains(Attribute::Approvals);
        if !used_attributes.contains(Attribute::Risk)
            || request.local_context().and(request.approval_context()).is_none()
        {
            return PreparedRequest::new(request, used_attributes);
        }

        // Evaluate the risk rules, which are the policies for the pseudo-action `risk`.
        let risk_request = Request {
            action: Action::Risk,
            ..*request
        };
        let candidates = self.index.candidates(&risk_request);
        let rules = || {
            candidates
                .iter()
                .filter_map(|number| self.policy_by_number(*number))
                .filter_map(|rule| Some((rule.points?, rule)))
        };
        used_attributes = rules().fold(used_attributes, |used, (_, rule)| used.union(rule.used_attributes));
        decision.depends_on_approvals = used_attributes.contains(Attribute::Approvals);
        let mut prepared = PreparedRequest::new(&risk_request, used_attributes)?;
        let is_satisfied = prepared.evaluator();
        let risks = decision.risks.insert(Vec::new());
        for (points, rule) in rules() {
            match is_satisfied(&rule.expression) {
                Ok(true) => {
                    risks.push((points, rule.reference.clone()));
                    decision.alerts.extend(rule.alert.clone());
                }
                Ok(false) => {}
                Err(message) => decision.errors.push(DecisionError::Policy {
                    policy: rule.reference.clone(),
                    message,
                }),
            }
        }
        drop(is_satisfied);
        prepared.set_action_and_risk(request.action, decision.risk().unwrap_or_default());
        Ok(prepared)
    }

    /// Decides a request. It is denied unless a policy permits it, none forbids it, and none that may apply fails.
    ///
    /// The same request and set give the same decision and explanation on every node.
    pub fn decide(&self, request: &Request<'_>) -> Decision {
        let mut decision = self.default_denial(request);
        if let Err(defect) = request.check() {
            return deny_malformed(decision, defect);
        }
        let candidates = self.index.candidates(request);
        if candidates.is_empty() {
            decision.nearest = self.near_misses(request, &candidates);
            return decision;
        }

        let candidate_policies = || candidates.iter().filter_map(|number| self.policy_by_number(*number));
        let needs = candidate_policies().fold(AttributeSet::NONE, |needs, member| needs.union(member.used_attributes));
        let prepared = match self.prepare(request, needs, &mut decision) {
            Ok(prepared) => prepared,
            Err(error) => {
                decision.reason = Reason::EvaluationError;
                decision.errors.push(DecisionError::Build {
                    message: error.to_string(),
                });
                return decision;
            }
        };

        let mut permitting = Vec::new();
        let mut forbidding = Vec::new();
        let is_satisfied = prepared.evaluator();
        for CheckedPolicy {
            expression, reference, ..
        } in candidate_policies()
        {
            match (is_satisfied(expression), reference.effect) {
                (Ok(true), Effect::Permit) => permitting.push(reference.clone()),
                (Ok(true), Effect::Forbid) => forbidding.push(reference.clone()),
                (Ok(false), _) => {}
                #[cfg(feature = "sabotage")]
                (Err(_), _) if symbolon_sabotage::Bug::FailedForbidSkipped.on() => {}
                // Cedar's authorizer skips policies that fail. Here they deny, since a skipped `forbid` would let the
                // request pass.
                (Err(message), _) => {
                    decision.errors.push(DecisionError::Policy {
                        policy: reference.clone(),
                        message,
                    });
                }
            }
        }

        if !forbidding.is_empty() {
            decision.reason = Reason::Forbid;
            decision.determining = forbidding;
        } else if !decision.errors.is_empty() {
            decision.reason = Reason::EvaluationError;
        } else if !permitting.is_empty() {
            decision.reason = Reason::Allowed;
            decision.determining = permitting;
        } else {
            decision.nearest = self.near_misses(request, &candidates);
        }
        let alerting = candidate_policies()
            .filter(|policy| policy.alert.is_some() && decision.determining.contains(&policy.reference));
        decision
            .alerts
            .extend(alerting.filter_map(|policy| policy.alert.clone()));
        decision
    }

    pub(crate) fn policy_by_number(&self, number: PolicyNumber) -> Option<&CheckedPolicy> {
        self.policies.get(usize::try_from(number).ok()?).map(AsRef::as_ref)
    }

    /// Returns the policies that almost permitted a request: first those that fail only because of their condition,
    /// then those that are only for another resource.
    fn near_misses(&self, request: &Request<'_>, candidates: &[PolicyNumber]) -> Vec<NearMiss> {
        let permits = |number: &PolicyNumber| {
            self.policy_by_number(*number)
                .filter(|policy| policy.reference.effect == Effect::Permit)
        };
        let unmet_conditions = candidates.iter().filter_map(permits).map(|policy| NearMiss {
            policy: policy.reference.clone(),
            miss: describe_expiry(&policy.expression, request.context.log_time_ms)
                .or_else(|| match request.principal.kind {
                    PrincipalKind::Job => describe_claim_mismatch(&policy.expression, request.principal.claims),
                    _ => None,
                })
                .map_or(Miss::Condition, Miss::Because),
        });
        let other_resources = self.index.candidates_for_any_resource(request, NEAREST_SCAN_MAX);
        let other_resources = other_resources
            .iter()
            .filter(|number| !candidates.contains(number))
            .filter_map(permits)
            .map(|checked| NearMiss {
                policy: checked.reference.clone(),
                miss: Miss::Resource(describe_resource_scope(&checked.policy)),
            });
        unmet_conditions.chain(other_resources).take(NEAREST_MAX).collect()
    }
}

impl fmt::Debug for PolicySet {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("PolicySet")
            .field("policies", &self.policies.len())
            .finish_non_exhaustive()
    }
}

/// Returns a human-readable description of the resources in a policy's scope.
pub(crate) fn describe_resource_scope(policy: &Policy) -> String {
    match policy.resource_constraint() {
        ResourceConstraint::Any => "every resource".to_owned(),
        ResourceConstraint::Is(kind) => format!("every {kind}"),
        ResourceConstraint::Eq(uid) => uid.to_string(),
        ResourceConstraint::In(uid) => format!("what is in {uid}"),
        ResourceConstraint::IsIn(kind, uid) => format!("every {kind} in {uid}"),
    }
}

fn deny_malformed(mut decision: Decision, defect: InputDefect) -> Decision {
    decision.reason = Reason::EvaluationError;
    decision.errors.push(DecisionError::Input(defect));
    decision
}
