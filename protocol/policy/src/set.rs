//! A validated, immutable and indexed set of policies, and the decision.

use std::fmt;
use std::sync::Arc;

use cedar_policy::{Policy, ResourceConstraint};

use crate::attributes::{Attribute, AttributeSet};
use crate::claims::{describe_claim_mismatch, describe_expiry};
use crate::compile::{CheckedPolicy, CheckedSources, check, check_and_sort_sources};
use crate::decision::{Decision, DecisionError, Effect, Miss, NearMiss, PolicyRef, Reason};
use crate::digest::FieldHash;
use crate::error::CompileError;
use crate::evaluate::{BuildError, PreparedRequest};
use crate::index::{Index, PolicyNumber};
use crate::limits::{NEAREST_MAX, NEAREST_SCAN_MAX};
use crate::position::SourcePosition;
use crate::request::{Action, InputDefect, PrincipalKind, Request};
use crate::schema::{EntityKind, Vocabulary};

/// Label of a set's hash.
const SET_LABEL: &str = "symbolon/v1/policy/set";

/// One file of policies, as stored in the log: Cedar text, in which each policy may carry `@id("…")` and `@note("…")`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Source {
    /// A path such as `policies/billing.cedar`.
    pub name: String,
    /// The Cedar text of the policies.
    pub text: String,
}

/// An entity that a policy names literally.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Name {
    /// The position of the policy.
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
    /// The vocabulary against which the sources were checked.
    vocabulary: Vocabulary,
    /// The policies of all sources in order; a policy's number is its index here.
    members: Vec<Arc<CheckedPolicy>>,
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
            vocabulary: Vocabulary::at(u32::MAX),
            members: Vec::new(),
            counts_secrets: false,
            has_alerts: false,
            index: Index::default(),
            hash: FieldHash::new(SET_LABEL).finish(),
        }
    }

    /// Checks the sources and compiles them to a set; their order does not matter. Takes about 0.3 ms per policy.
    ///
    /// # Errors
    /// [`CompileError`], naming file, line and column.
    pub fn compile(sources: &[Source]) -> Result<Self, CompileError> {
        Self::compile_at(sources, u32::MAX)
    }

    /// Like `compile`, but with the vocabulary of a feature level, so that nodes with different builds accept the same
    /// policies.
    ///
    /// # Errors
    /// As `compile`.
    pub fn compile_at(sources: &[Source], level: u32) -> Result<Self, CompileError> {
        Self::empty().recompile(sources, level)
    }

    /// Like [`compile_at`](Self::compile_at), but does not check a source again if this set has it with the same name,
    /// text and vocabulary. The cost then depends on the size of the change.
    ///
    /// # Errors
    /// As `compile`.
    pub fn recompile(&self, sources: &[Source], level: u32) -> Result<Self, CompileError> {
        let ordered = check_and_sort_sources(sources)?;
        let vocabulary = Vocabulary::at(level);
        let no_sources = CheckedSources::new();
        let known = if vocabulary == self.vocabulary {
            &self.sources
        } else {
            &no_sources
        };
        let sources = check(&ordered, known, vocabulary)?;
        let members: Vec<Arc<CheckedPolicy>> = sources.values().flat_map(|source| &source.policies).cloned().collect();
        let mut index = Index::default();
        for (number, member) in (0..).zip(&members) {
            index.add(number, &member.policy);
        }
        let mut hash = FieldHash::new(SET_LABEL);
        for Source { name, text } in ordered {
            hash.field(name.as_bytes()).field(text.as_bytes());
        }
        Ok(Self {
            counts_secrets: members.iter().any(|member| member.needs.has(Attribute::Secrets)),
            has_alerts: members.iter().any(|member| member.alert.is_some()),
            sources,
            vocabulary,
            members,
            index,
            hash: hash.finish(),
        })
    }

    /// Returns the names of its sources.
    pub fn source_names(&self) -> impl Iterator<Item = &str> {
        self.sources.keys().map(String::as_str)
    }

    /// Returns whether the source of this name has this text; `None` if there is no such source.
    #[must_use]
    pub fn has_source(&self, name: &str, text: &str) -> Option<bool> {
        self.sources.get(name).map(|source| source.is_from(name, text))
    }

    /// Returns `SHA-256(enc("symbolon/v1/policy/set", name, text, …))`, with the sources sorted by name.
    #[must_use]
    pub fn hash(&self) -> [u8; 32] {
        self.hash
    }

    /// Returns every entity that a policy names literally, so that its author can be warned if no such name can exist.
    pub fn names(&self) -> impl Iterator<Item = Name> {
        self.members.iter().flat_map(|member| {
            member.policy.entity_literals().into_iter().filter_map(|uid| {
                Some(Name {
                    place: member.place().clone(),
                    kind: EntityKind::of(uid.type_name())?.name(),
                    id: uid.id().unescaped().to_owned(),
                })
            })
        })
    }

    /// Returns the policies that use the region from which a request comes, which no node knows.
    pub fn asking_for_region(&self) -> impl Iterator<Item = &PolicyRef> {
        let uses_region = |member: &&Arc<CheckedPolicy>| {
            member.needs != AttributeSet::ALL && member.needs.has(Attribute::SourceRegion)
        };
        self.members.iter().filter(uses_region).map(|member| &member.reference)
    }

    /// Returns the policies that use `context.approvals`.
    pub fn asking_for_approvals(&self) -> impl Iterator<Item = &PolicyRef> {
        self.members
            .iter()
            .filter(|member| member.needs.has(Attribute::Approvals))
            .map(|member| &member.reference)
    }

    /// Returns whether any policy uses `context.secrets`.
    #[must_use]
    pub fn counts_secrets(&self) -> bool {
        self.counts_secrets
    }

    /// Returns whether any policy has an `@alert`.
    #[must_use]
    pub fn has_alerts(&self) -> bool {
        self.has_alerts
    }

    /// Returns whether a policy names one of these groups of jobs. A job that no policy names can do nothing.
    #[must_use]
    pub fn names_job(&self, groups: &[String]) -> bool {
        self.index.mentions_any_group(groups)
    }

    /// Returns the number of policies.
    #[must_use]
    pub fn len(&self) -> usize {
        self.members.len()
    }

    /// Returns whether there is no policy, so that everything is denied.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.members.is_empty()
    }

    /// Returns the policies, in the order of files and lines.
    pub fn policies(&self) -> impl Iterator<Item = &PolicyRef> {
        self.members.iter().map(|member| &member.reference)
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
            heeds_approvals: false,
        }
    }

    /// Denies a request because of a suspension, regardless of the policies.
    pub fn suspend(&self, request: &Request<'_>, reason: String) -> Decision {
        Decision {
            reason: Reason::Forbid,
            errors: vec![DecisionError::Suspended(reason)],
            ..self.default_denial(request)
        }
    }

    /// Converts a request for policies that use the attributes in `needs`. If they use the risk, it is computed first.
    fn prepare(
        &self,
        request: &Request<'_>,
        mut needs: AttributeSet,
        decision: &mut Decision,
    ) -> Result<PreparedRequest, BuildError> {
        decision.heeds_approvals = needs.has(Attribute::Approvals);
        if !needs.has(Attribute::Risk) || request.local_context().and(request.rights()).is_none() {
            return PreparedRequest::new(request, needs);
        }
        let risk_request = Request {
            action: Action::Risk,
            ..*request
        };
        let candidates = self.index.candidates(&risk_request);
        let rules = || {
            candidates
                .iter()
                .filter_map(|number| self.member(*number))
                .filter_map(|rule| Some((rule.points?, rule)))
        };
        needs = rules().fold(needs, |needs, (_, rule)| needs.and(rule.needs));
        decision.heeds_approvals = needs.has(Attribute::Approvals);
        let mut prepared = PreparedRequest::new(&risk_request, needs)?;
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
    /// Pure: the same request and set give the same decision on every node, explanation included.
    pub fn decide(&self, request: &Request<'_>) -> Decision {
        let mut decision = self.default_denial(request);
        if let Err(defect) = request.check() {
            return deny_malformed(decision, defect);
        }
        let candidates = self.index.candidates(request);
        if candidates.is_empty() {
            decision.nearest = self.nearest(request, &candidates);
            return decision;
        }
        let members = || candidates.iter().filter_map(|number| self.member(*number));
        let needs = members().fold(AttributeSet::NONE, |needs, member| needs.and(member.needs));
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
        } in members()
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
            decision.nearest = self.nearest(request, &candidates);
        }
        let alerting =
            members().filter(|member| member.alert.is_some() && decision.determining.contains(&member.reference));
        decision
            .alerts
            .extend(alerting.filter_map(|member| member.alert.clone()));
        decision
    }

    pub(crate) fn member(&self, number: PolicyNumber) -> Option<&CheckedPolicy> {
        self.members.get(usize::try_from(number).ok()?).map(AsRef::as_ref)
    }

    /// Returns the near misses: first the policies that fail only because of their condition, then those that fail only
    /// because of the resource.
    fn nearest(&self, request: &Request<'_>, candidates: &[PolicyNumber]) -> Vec<NearMiss> {
        let permits = |number: &PolicyNumber| {
            self.member(*number)
                .filter(|member| member.reference.effect == Effect::Permit)
        };
        let unmet = candidates.iter().filter_map(permits).map(|member| NearMiss {
            policy: member.reference.clone(),
            miss: describe_expiry(&member.expression, request.context.log_time_ms)
                .or_else(|| match request.principal.kind {
                    PrincipalKind::Job => describe_claim_mismatch(&member.expression, request.principal.claims),
                    _ => None,
                })
                .map_or(Miss::Condition, Miss::Because),
        });
        let other_resources = self.index.regardless_of_resource(request, NEAREST_SCAN_MAX);
        let other_resources = other_resources
            .iter()
            .filter(|number| !candidates.contains(number))
            .filter_map(permits)
            .map(|member| NearMiss {
                policy: member.reference.clone(),
                miss: Miss::Resource(scope_text(&member.policy)),
            });
        unmet.chain(other_resources).take(NEAREST_MAX).collect()
    }
}

impl fmt::Debug for PolicySet {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("PolicySet")
            .field("policies", &self.members.len())
            .finish_non_exhaustive()
    }
}

/// Describes a policy's resource scope for people.
pub(crate) fn scope_text(policy: &Policy) -> String {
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
