//! Compiles text to policies. A policy enters a set only after it has passed every check here.
//!
//! The checks run in this order, so that the expensive ones only get bounded input: sizes and names; characters, slots
//! and depth (`scan`); Cedar's parser, one statement at a time; ids; names that can never match; Cedar's strict
//! validation of all policies.
//!
//! All checks except the one for duplicate ids concern single policies, so a source that has passed them is not checked
//! again. Otherwise one changed file among many would delay the log on every node.

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;

use cedar_policy::{
    ActionConstraint, EntityUid, Policy, PolicyId, PolicySet as CedarSet, PrincipalConstraint, ValidationMode,
};
use cedar_policy_core::ast::Expr;
use miette::Diagnostic;

use crate::attributes::{Attribute, AttributeSet};
use crate::decision::{Effect, PolicyRef};
use crate::digest::FieldHash;
use crate::error::{CompileError, LiteralDefect, Problem, Problems, SourceNameDefect};
use crate::limits::{
    POLICIES_MAX, POLICY_ID_BYTES_MAX, POLICY_NOTE_BYTES_MAX, RISK_MAX, SET_BYTES_MAX, SOURCE_BYTES_MAX,
    SOURCE_NAME_BYTES_MAX, SOURCES_MAX,
};
use crate::position::{LineIndex, SourcePosition};
use crate::request::{Action, check_path, is_valid_name};
use crate::scan::{ScanError, Statement, is_deceptive, split_statements};
use crate::schema::{EntityKind, SchemaLevel};
use crate::set::Source;

/// The maximum depth of entity dereferences in a policy. A policy may read the attributes and ancestors of `principal`,
/// `action`, `resource` and `context`, but no further. The attributes of an entity that a policy names literally would
/// be missing at evaluation.
const DEREFERENCE_LEVEL: u32 = 1;

/// A Cedar policy that has passed all validation during compilation, and may therefore be added to a policy set.
pub(crate) struct CheckedPolicy {
    pub(crate) policy: Policy,
    /// The policy's scope and condition as one expression, which is built once instead of for each request.
    pub(crate) expression: Expr,
    pub(crate) used_attributes: AttributeSet,
    pub(crate) reference: PolicyRef,
    /// The points that the policy adds to the risk score of a matching request (its `@points`). It is `None` for a
    /// policy that permits or forbids instead of scoring risk.
    pub(crate) points: Option<u32>,
    /// The text of the alert that the policy raises, if it has an `@alert` annotation. It is the policy's id if that
    /// annotation has no usable text.
    pub(crate) alert: Option<Arc<str>>,
    position: SourcePosition,
}

impl CheckedPolicy {
    /// Returns the policy's position in its source.
    pub(crate) fn position(&self) -> &SourcePosition {
        &self.position
    }
}

/// The validated policies of one source file, and the hash of the name and text from which they were compiled.
#[derive(Clone)]
pub(crate) struct CheckedSource {
    text_hash: [u8; 32],
    pub(crate) policies: Vec<Arc<CheckedPolicy>>,
}

impl CheckedSource {
    /// Returns whether these policies were compiled from a source file with this name and text.
    pub(crate) fn is_compiled_from(&self, name: &str, text: &str) -> bool {
        self.text_hash == text_hash(name, text)
    }
}

fn text_hash(name: &str, text: &str) -> [u8; 32] {
    FieldHash::new(name).field(text.as_bytes()).finish()
}

/// The validated source files of a policy set, by name.
pub(crate) type CheckedSources = BTreeMap<String, CheckedSource>;

/// A parsed policy, with the data needed to locate problems in it.
struct ParsedPolicy<'a> {
    checked: Arc<CheckedPolicy>,
    lines: &'a LineIndex<'a>,
    /// The byte offset of the policy's text in its source.
    start: usize,
}

/// Parses and validates source files, which must be sorted by name, against the schema of a feature level. A file that
/// is in `cached` with the same name and text is not checked again.
pub(crate) fn compile_sources(
    sorted_sources: &[&Source],
    cached: &CheckedSources,
    schema_level: SchemaLevel,
) -> Result<CheckedSources, CompileError> {
    let lines: Vec<LineIndex<'_>> = sorted_sources
        .iter()
        .map(|source| LineIndex::new(&source.name, &source.text))
        .collect();
    let mut checked_sources = CheckedSources::new();
    let mut policy_count = 0;
    let mut newly_parsed: Vec<ParsedPolicy<'_>> = Vec::new();
    let mut problems = Vec::new();
    for (source, lines) in sorted_sources.iter().zip(&lines) {
        let text_hash = text_hash(&source.name, &source.text);
        let checked = match cached
            .get(&source.name)
            .filter(|previous| previous.text_hash == text_hash)
        {
            Some(previous) => {
                policy_count += previous.policies.len();
                previous.clone()
            }
            None => {
                let statements = scan(lines)?;
                policy_count += statements.len();
                if policy_count > POLICIES_MAX {
                    return Err(CompileError::PoliciesTooMany {
                        file: source.name.clone(),
                    });
                }
                let parsed = parse(lines, &statements, &mut problems)?;
                let policies = parsed.iter().map(|parsed| Arc::clone(&parsed.checked)).collect();
                newly_parsed.extend(parsed);
                CheckedSource { text_hash, policies }
            }
        };
        if policy_count > POLICIES_MAX {
            return Err(CompileError::PoliciesTooMany {
                file: source.name.clone(),
            });
        }
        checked_sources.insert(source.name.clone(), checked);
    }

    if let Some(problems) = Problems::new(problems) {
        return Err(CompileError::Syntax(problems));
    }
    check_ids(&checked_sources)?;
    for policy in &newly_parsed {
        check_literals(&policy.checked)?;
        if schema_level >= SchemaLevel::FromLevel9 {
            check_points(&policy.checked)?;
        }
        if schema_level == SchemaLevel::FromLevel6
            || schema_level > SchemaLevel::FromLevel6 && policy.checked.points.is_none()
        {
            check_not_all_jobs(&policy.checked)?;
        }
    }
    // The action `suspend` has less context than the other actions on the cluster. Policies for all actions are checked
    // without it, so that those which were valid before it existed stay valid.
    let needs_newer_schema = |policy: &CheckedPolicy| {
        let reads_holder_id =
            policy.used_attributes != AttributeSet::ALL && policy.used_attributes.contains(Attribute::HolderId);
        schema_level >= SchemaLevel::FromLevel13 && names_suspend(&policy.policy)
            || schema_level >= SchemaLevel::FromLevel15 && reads_holder_id && names_only_approve(&policy.policy)
    };
    let (newer, others): (Vec<_>, Vec<_>) = newly_parsed
        .into_iter()
        .partition(|policy| needs_newer_schema(&policy.checked));
    validate(&others, schema_level.min(SchemaLevel::FromLevel11))?;
    if !newer.is_empty() {
        validate(&newer, schema_level)?;
    }
    Ok(checked_sources)
}

/// Checks the sizes and names of the policy source files, and returns the files sorted by name.
pub(crate) fn check_and_sort_sources(sources: &[Source]) -> Result<Vec<&Source>, CompileError> {
    if sources.len() > SOURCES_MAX {
        return Err(CompileError::SourcesTooMany { count: sources.len() });
    }
    let mut ordered: Vec<&Source> = sources.iter().collect();
    ordered.sort_by(|a, b| a.name.cmp(&b.name));
    let mut seen: HashMap<String, &str> = HashMap::new();
    let mut bytes = 0_usize;
    for Source { name, text } in ordered.iter().copied() {
        let defect = if name.len() > SOURCE_NAME_BYTES_MAX {
            Some(SourceNameDefect::TooLong)
        } else {
            check_path(name).err().map(SourceNameDefect::Path)
        };
        if let Some(defect) = defect {
            return Err(CompileError::SourceName {
                name: name.clone(),
                defect,
            });
        }
        if let Some(first) = seen.insert(name.to_lowercase(), name) {
            return Err(CompileError::SourceDuplicate {
                first: first.to_owned(),
                second: name.clone(),
            });
        }
        if text.len() > SOURCE_BYTES_MAX {
            return Err(CompileError::SourceTooLong {
                file: name.clone(),
                bytes: text.len(),
            });
        }
        bytes += text.len();
        if bytes > SET_BYTES_MAX {
            return Err(CompileError::SetTooLong { file: name.clone() });
        }
    }
    Ok(ordered)
}

fn scan<'a>(lines: &LineIndex<'a>) -> Result<Vec<Statement<'a>>, CompileError> {
    split_statements(lines.text()).map_err(|error| match error {
        ScanError::DeceptiveCharacter { at, character } => CompileError::DeceptiveCharacter {
            place: lines.position(at),
            character,
        },
        ScanError::Template { at } => CompileError::Template {
            place: lines.position(at),
        },
        ScanError::NestedTooDeeply { at } => CompileError::NestedTooDeeply {
            place: lines.position(at),
        },
        ScanError::TooDeep { at } => CompileError::TooDeep {
            place: lines.position(at),
        },
    })
}

/// Parses the statements of one source file into policies. Adds Cedar's syntax errors to `problems`.
fn parse<'a>(
    lines: &'a LineIndex<'a>,
    statements: &[Statement<'_>],
    problems: &mut Vec<Problem>,
) -> Result<Vec<ParsedPolicy<'a>>, CompileError> {
    let mut parsed = Vec::with_capacity(statements.len());
    for (index, Statement { text, start }) in statements.iter().enumerate() {
        match Policy::parse(None, text) {
            Ok(policy) => {
                let checked = Arc::new(build_checked_policy(policy, index + 1, lines.position(*start))?);
                parsed.push(ParsedPolicy {
                    checked,
                    lines,
                    start: *start,
                });
            }
            Err(errors) => problems.extend(errors.iter().map(|error| to_problem(error, lines, *start))),
        }
    }
    Ok(parsed)
}

/// Reads a policy's annotations and assigns its id: its `@id`, or one made from its file and number.
fn build_checked_policy(policy: Policy, number: usize, place: SourcePosition) -> Result<CheckedPolicy, CompileError> {
    let id = annotation_text(&policy, "id", POLICY_ID_BYTES_MAX, &place)?
        .unwrap_or_else(|| Arc::from(format!("{}#{number}", place.file)));
    let note = annotation_text(&policy, "note", POLICY_NOTE_BYTES_MAX, &place)?;
    let effect = match policy.effect() {
        cedar_policy::Effect::Permit => Effect::Permit,
        cedar_policy::Effect::Forbid => Effect::Forbid,
    };
    let policy = policy.new_id(PolicyId::new(&id));
    let reference = PolicyRef {
        id,
        file: Arc::clone(&place.file),
        line: place.line,
        effect,
        note,
    };
    let expression = policy.as_ref().condition();
    let is_risk_rule = effect == Effect::Permit
        && matches!(policy.action_constraint(), ActionConstraint::Eq(uid) if is_risk_action(&uid));
    let points = policy.annotation("points").and_then(|text| text.parse().ok());
    // Earlier builds accept any text there.
    let alert = annotation_text(&policy, "alert", POLICY_NOTE_BYTES_MAX, &place)
        .unwrap_or_else(|_| Some(Arc::clone(&reference.id)));
    Ok(CheckedPolicy {
        points: points.filter(|points| is_risk_rule && (1..=RISK_MAX).contains(points)),
        alert,
        policy,
        used_attributes: AttributeSet::used_by(&expression),
        expression,
        reference,
        position: place,
    })
}

/// Returns the text of an annotation, such as `@id` or `@note`, if the policy has it. Explanations show this text, so
/// it must be a single, non-empty line of at most `bytes_max` bytes.
fn annotation_text(
    policy: &Policy,
    annotation: &'static str,
    bytes_max: usize,
    place: &SourcePosition,
) -> Result<Option<Arc<str>>, CompileError> {
    match policy.annotation(annotation) {
        Some(text) if text.is_empty() || text.len() > bytes_max || text.chars().any(is_deceptive) => {
            Err(CompileError::Annotation {
                place: place.clone(),
                annotation,
            })
        }
        text => Ok(text.map(Arc::from)),
    }
}

fn check_ids(sources: &CheckedSources) -> Result<(), CompileError> {
    let mut seen: HashMap<String, &CheckedPolicy> = HashMap::new();
    for policy in sources.values().flat_map(|source| &source.policies) {
        let id = &policy.reference.id;
        if let Some(first) = seen.insert(id.to_lowercase(), policy) {
            return Err(CompileError::IdDuplicate {
                id: id.to_string(),
                first: first.position.clone(),
                second: policy.position.clone(),
            });
        }
    }
    Ok(())
}

/// Rejects a policy that names an entity that no request can contain, such as a folder with a trailing slash or a
/// wildcard. A `forbid` on such an entity would protect nothing.
fn check_literals(checked: &CheckedPolicy) -> Result<(), CompileError> {
    for uid in checked.policy.entity_literals() {
        let id = uid.id().unescaped();
        match EntityKind::from_type_name(uid.type_name()) {
            Some(EntityKind::Secret | EntityKind::Folder) => {
                let defect = match check_path(id) {
                    Err(defect) => LiteralDefect::Path(defect),
                    Ok(()) if id.contains('*') => LiteralDefect::Wildcard,
                    Ok(()) => continue,
                };
                return Err(CompileError::ImpossiblePath {
                    place: checked.position.clone(),
                    entity: uid.to_string(),
                    defect,
                });
            }
            Some(_) if !is_valid_name(id) => {
                return Err(CompileError::ImpossibleName {
                    place: checked.position.clone(),
                    entity: uid.to_string(),
                });
            }
            // The validator reports types and actions that the schema does not know.
            Some(_) | None => {}
        }
    }
    Ok(())
}

fn is_risk_action(uid: &EntityUid) -> bool {
    uid.type_name().basename() == "Action" && uid.id().unescaped() == Action::Risk.name()
}

/// Checks a policy that uses `@points` or the action `risk`. Such a policy must add points to a request's risk score,
/// and must not permit anything.
fn check_points(checked: &CheckedPolicy) -> Result<(), CompileError> {
    let is_meant_as_risk_rule = checked.policy.annotation("points").is_some()
        || match checked.policy.action_constraint() {
            ActionConstraint::Any => false,
            ActionConstraint::Eq(uid) => is_risk_action(&uid),
            ActionConstraint::In(uids) => uids.iter().any(is_risk_action),
        };
    match is_meant_as_risk_rule && checked.points.is_none() {
        true => Err(CompileError::Points {
            place: checked.position.clone(),
        }),
        false => Ok(()),
    }
}

/// Rejects a `permit` policy that covers every job that logs in with an OIDC token, because anybody can start a job on
/// a public CI platform.
fn check_not_all_jobs(checked: &CheckedPolicy) -> Result<(), CompileError> {
    let scope = checked.policy.principal_constraint();
    let is_for_all_jobs =
        matches!(&scope, PrincipalConstraint::Is(kind) if EntityKind::from_type_name(kind) == Some(EntityKind::Job));
    match is_for_all_jobs && checked.reference.effect == Effect::Permit {
        true => Err(CompileError::AllJobs {
            place: checked.position.clone(),
        }),
        false => Ok(()),
    }
}

/// Returns the actions in the scope of `policy`. There are none if it applies to all.
fn named_actions(policy: &Policy) -> Vec<EntityUid> {
    match policy.action_constraint() {
        ActionConstraint::Any => Vec::new(),
        ActionConstraint::Eq(uid) => vec![uid],
        ActionConstraint::In(uids) => uids,
    }
}

fn names_suspend(policy: &Policy) -> bool {
    let actions = named_actions(policy);
    actions.iter().any(|uid| uid.id().unescaped() == Action::Suspend.name())
}

fn names_only_approve(policy: &Policy) -> bool {
    matches!(&named_actions(policy)[..], [uid] if uid.id().unescaped() == Action::Approve.name())
}

fn validate(parsed: &[ParsedPolicy<'_>], schema_level: SchemaLevel) -> Result<(), CompileError> {
    let mut cedar_set = CedarSet::new();
    let mut by_id = HashMap::new();
    let mut problems = Vec::new();
    for policy in parsed {
        by_id.insert(&*policy.checked.reference.id, policy);
        if let Err(error) = cedar_set.add(policy.checked.policy.clone()) {
            problems.push(to_problem(&error, policy.lines, policy.start));
        }
    }
    let validator = schema_level.validator();
    let result = validator.validate_with_level(&cedar_set, ValidationMode::Strict, DEREFERENCE_LEVEL);
    // An invalid policy often causes warnings as well, so they are reported only if there is no error.
    let mut diagnostics: Vec<(&PolicyId, &dyn Diagnostic)> = result
        .validation_errors()
        .map(|error| (error.policy_id(), error as &dyn Diagnostic))
        .collect();
    if diagnostics.is_empty() {
        diagnostics.extend(
            result
                .validation_warnings()
                .map(|warning| (warning.policy_id(), warning as &dyn Diagnostic)),
        );
    }
    for (id, diagnostic) in diagnostics {
        let id: &str = id.as_ref();
        // Cedar can only name policies that were added above. The fallback ensures that no problem is lost even so.
        if let Some(policy) = by_id.get(id).copied().or(parsed.first()) {
            problems.push(to_problem(diagnostic, policy.lines, policy.start));
        }
    }
    Problems::new(problems).map_or(Ok(()), |problems| Err(CompileError::Invalid(problems)))
}

/// Converts a Cedar diagnostic into a problem with a position in the source file. `start` is the policy's byte offset
/// in that file. It is also the position if Cedar gives none.
fn to_problem(diagnostic: &dyn Diagnostic, lines: &LineIndex<'_>, start: usize) -> Problem {
    let offset = diagnostic
        .labels()
        .and_then(|mut labels| labels.next())
        .map_or(0, |label| label.offset());
    Problem {
        place: lines.position(start + offset),
        message: diagnostic.to_string(),
        help: diagnostic.help().map(|help| help.to_string()),
    }
}
