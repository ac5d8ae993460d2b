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

use crate::attributes::AttributeSet;
use crate::decision::{Effect, PolicyRef};
use crate::digest::FieldHash;
use crate::error::{CompileError, LiteralDefect, Problem, Problems, SourceNameDefect};
use crate::limits::{
    POLICIES_MAX, POLICY_ID_BYTES_MAX, POLICY_NOTE_BYTES_MAX, RISK_MAX, SET_BYTES_MAX, SOURCE_BYTES_MAX,
    SOURCE_NAME_BYTES_MAX, SOURCES_MAX,
};
use crate::position::{LineIndex, SourcePosition};
use crate::request::{Action, check_path, is_valid_name};
use crate::scan::{ScanError, Statement, is_deceptive, statements};
use crate::schema::{EntityKind, Vocabulary};
use crate::set::Source;

/// How far a policy may look from `principal`, `action`, `resource` and `context`: at their attributes and ancestors,
/// no further. Attributes of an entity that a policy names literally would be missing at evaluation.
const DEREFERENCE_LEVEL: u32 = 1;

/// A policy that has passed every check.
pub(crate) struct CheckedPolicy {
    pub(crate) policy: Policy,
    /// Scope and condition as one expression, built once instead of for each request.
    pub(crate) expression: Expr,
    pub(crate) needs: AttributeSet,
    pub(crate) reference: PolicyRef,
    /// The policy's `@points`, if it is a risk rule.
    pub(crate) points: Option<u32>,
    /// The text of the policy's `@alert`, or the policy's id if that annotation has no usable text.
    pub(crate) alert: Option<Arc<str>>,
    place: SourcePosition,
}

impl CheckedPolicy {
    /// Returns the policy's position in its source.
    pub(crate) fn place(&self) -> &SourcePosition {
        &self.place
    }
}

/// The policies of a source, and the hash of the name and text from which they were compiled.
#[derive(Clone)]
pub(crate) struct CheckedSource {
    text_hash: [u8; 32],
    pub(crate) policies: Vec<Arc<CheckedPolicy>>,
}

impl CheckedSource {
    /// Returns whether it was compiled from a source with this name and text.
    pub(crate) fn is_from(&self, name: &str, text: &str) -> bool {
        self.text_hash == text_hash(name, text)
    }
}

fn text_hash(name: &str, text: &str) -> [u8; 32] {
    FieldHash::new(name).field(text.as_bytes()).finish()
}

/// Checked sources by name.
pub(crate) type CheckedSources = BTreeMap<String, CheckedSource>;

/// A parsed policy, with the data needed to locate problems in it.
struct ParsedPolicy<'a> {
    checked: Arc<CheckedPolicy>,
    lines: &'a LineIndex<'a>,
    /// The byte offset of the policy's text in its source.
    start: usize,
}

/// Checks sources, ordered by name, against a vocabulary. Reuses sources from `known` that have the same name and text.
pub(crate) fn check(
    ordered: &[&Source],
    known: &CheckedSources,
    vocabulary: Vocabulary,
) -> Result<CheckedSources, CompileError> {
    let lines: Vec<LineIndex<'_>> = ordered
        .iter()
        .map(|source| LineIndex::new(&source.name, &source.text))
        .collect();
    let mut checked_sources = CheckedSources::new();
    let mut count = 0;
    let mut newly_parsed: Vec<ParsedPolicy<'_>> = Vec::new();
    let mut problems = Vec::new();
    for (source, lines) in ordered.iter().zip(&lines) {
        let text_hash = text_hash(&source.name, &source.text);
        let checked = match known.get(&source.name).filter(|known| known.text_hash == text_hash) {
            Some(known) => {
                count += known.policies.len();
                known.clone()
            }
            None => {
                let statements = scan(lines)?;
                count += statements.len();
                if count > POLICIES_MAX {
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
        if count > POLICIES_MAX {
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
        if vocabulary >= Vocabulary::FromLevel9 {
            check_points(&policy.checked)?;
        }
        if vocabulary == Vocabulary::FromLevel6
            || vocabulary > Vocabulary::FromLevel6 && policy.checked.points.is_none()
        {
            check_not_all_jobs(&policy.checked)?;
        }
    }
    validate(&newly_parsed, vocabulary)?;
    Ok(checked_sources)
}

/// Checks the sizes and names of the sources, and orders them by name.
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
    statements(lines.text()).map_err(|error| match error {
        ScanError::Deceptive { at, character } => CompileError::DeceptiveCharacter {
            place: lines.place(at),
            character,
        },
        ScanError::Template { at } => CompileError::Template { place: lines.place(at) },
        ScanError::Nested { at } => CompileError::NestedTooDeeply { place: lines.place(at) },
        ScanError::Deep { at } => CompileError::TooDeep { place: lines.place(at) },
    })
}

/// Parses the statements. Adds Cedar's errors to `problems`.
fn parse<'a>(
    lines: &'a LineIndex<'a>,
    statements: &[Statement<'_>],
    problems: &mut Vec<Problem>,
) -> Result<Vec<ParsedPolicy<'a>>, CompileError> {
    let mut parsed = Vec::with_capacity(statements.len());
    for (index, Statement { text, start }) in statements.iter().enumerate() {
        match Policy::parse(None, text) {
            Ok(policy) => {
                let checked = Arc::new(build_checked_policy(policy, index + 1, lines.place(*start))?);
                parsed.push(ParsedPolicy {
                    checked,
                    lines,
                    start: *start,
                });
            }
            Err(errors) => problems.extend(errors.iter().map(|error| problem(error, lines, *start))),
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
    let is_risk_rule =
        effect == Effect::Permit && matches!(policy.action_constraint(), ActionConstraint::Eq(uid) if is_risk(&uid));
    let points = policy.annotation("points").and_then(|text| text.parse().ok());
    // Earlier builds accept any text there.
    let alert = annotation_text(&policy, "alert", POLICY_NOTE_BYTES_MAX, &place)
        .unwrap_or_else(|_| Some(Arc::clone(&reference.id)));
    Ok(CheckedPolicy {
        points: points.filter(|points| is_risk_rule && (1..=RISK_MAX).contains(points)),
        alert,
        policy,
        needs: AttributeSet::of(&expression),
        expression,
        reference,
        place,
    })
}

/// Returns the value of an annotation that explanations show, if the policy has it. It must be a single line of limited
/// length.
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
                first: first.place.clone(),
                second: policy.place.clone(),
            });
        }
    }
    Ok(())
}

/// Refuses entities that no request can contain, above all folders with a trailing slash or a wildcard: a `forbid` on
/// one would protect nothing.
fn check_literals(checked: &CheckedPolicy) -> Result<(), CompileError> {
    for uid in checked.policy.entity_literals() {
        let id = uid.id().unescaped();
        match EntityKind::of(uid.type_name()) {
            Some(EntityKind::Secret | EntityKind::Folder) => {
                let defect = match check_path(id) {
                    Err(defect) => LiteralDefect::Path(defect),
                    Ok(()) if id.contains('*') => LiteralDefect::Wildcard,
                    Ok(()) => continue,
                };
                return Err(CompileError::ImpossiblePath {
                    place: checked.place.clone(),
                    entity: uid.to_string(),
                    defect,
                });
            }
            Some(_) if !is_valid_name(id) => {
                return Err(CompileError::ImpossibleName {
                    place: checked.place.clone(),
                    entity: uid.to_string(),
                });
            }
            // The validator reports types and actions that the schema does not know.
            Some(_) | None => {}
        }
    }
    Ok(())
}

fn is_risk(uid: &EntityUid) -> bool {
    uid.type_name().basename() == "Action" && uid.id().unescaped() == Action::Risk.name()
}

/// Rejects a risk rule that would add no points, and one that would permit something.
fn check_points(checked: &CheckedPolicy) -> Result<(), CompileError> {
    let is_meant_as_risk_rule = checked.policy.annotation("points").is_some()
        || match checked.policy.action_constraint() {
            ActionConstraint::Any => false,
            ActionConstraint::Eq(uid) => is_risk(&uid),
            ActionConstraint::In(uids) => uids.iter().any(is_risk),
        };
    match is_meant_as_risk_rule && checked.points.is_none() {
        true => Err(CompileError::Points {
            place: checked.place.clone(),
        }),
        false => Ok(()),
    }
}

/// Rejects a `permit` for all jobs, because anybody can start a job on a public CI platform.
fn check_not_all_jobs(checked: &CheckedPolicy) -> Result<(), CompileError> {
    let scope = checked.policy.principal_constraint();
    let all_jobs = matches!(&scope, PrincipalConstraint::Is(kind) if EntityKind::of(kind) == Some(EntityKind::Job));
    match all_jobs && checked.reference.effect == Effect::Permit {
        true => Err(CompileError::AllJobs {
            place: checked.place.clone(),
        }),
        false => Ok(()),
    }
}

fn validate(parsed: &[ParsedPolicy<'_>], vocabulary: Vocabulary) -> Result<(), CompileError> {
    let mut cedar_set = CedarSet::new();
    let mut by_id = HashMap::new();
    let mut problems = Vec::new();
    for policy in parsed {
        by_id.insert(&*policy.checked.reference.id, policy);
        if let Err(error) = cedar_set.add(policy.checked.policy.clone()) {
            problems.push(problem(&error, policy.lines, policy.start));
        }
    }
    let validator = vocabulary.validator();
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
            problems.push(problem(diagnostic, policy.lines, policy.start));
        }
    }
    Problems::new(problems).map_or(Ok(()), |problems| Err(CompileError::Invalid(problems)))
}

/// Converts a Cedar diagnostic to a problem with its position, which is the beginning of the policy if Cedar gives
/// none.
fn problem(diagnostic: &dyn Diagnostic, lines: &LineIndex<'_>, start: usize) -> Problem {
    let offset = diagnostic
        .labels()
        .and_then(|mut labels| labels.next())
        .map_or(0, |label| label.offset());
    Problem {
        place: lines.place(start + offset),
        message: diagnostic.to_string(),
        help: diagnostic.help().map(|help| help.to_string()),
    }
}
