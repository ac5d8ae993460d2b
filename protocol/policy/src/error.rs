//! Errors from compiling a set of policy sources, and their positions.

use std::fmt;

use crate::limits::{
    DEPTH_MAX, NESTING_MAX, POLICIES_MAX, POLICY_ID_BYTES_MAX, POLICY_NOTE_BYTES_MAX, SET_BYTES_MAX, SOURCE_BYTES_MAX,
    SOURCE_NAME_BYTES_MAX, SOURCES_MAX,
};
use crate::position::SourcePosition;
use crate::request::PathDefect;

/// The reason why source files cannot be compiled to a policy set.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum CompileError {
    /// A policy uses `@points` or the action `risk`, but is not a valid risk rule. Such a rule must add points to a
    /// request's risk score, and must not permit anything.
    #[error(
        "{place}: a rule of risk is a `permit` with `action == Action::\"risk\"` and with @points from \"1\" to \"100\""
    )]
    Points {
        /// The policy's position.
        place: SourcePosition,
    },
    /// The set has too many source files.
    #[error("{count} sources; at most {SOURCES_MAX} make a set")]
    SourcesTooMany {
        /// The number of policy files that were given.
        count: usize,
    },
    /// A policy source file has an invalid name.
    #[error("{name:?} cannot name a source: the name {defect}")]
    SourceName {
        /// The invalid name of the source file.
        name: String,
        /// The reason why the policy source file's name is invalid.
        defect: SourceNameDefect,
    },
    /// Two policy files have names that are equal, or differ only in case.
    #[error("the sources {first:?} and {second:?} have names that differ at most in case; rename one")]
    SourceDuplicate {
        /// The name of the first of the two policy files whose names conflict.
        first: String,
        /// The second of the two conflicting names of policy source files.
        second: String,
    },
    /// One policy source file exceeds the size limit.
    #[error("{file} has {bytes} bytes; at most {SOURCE_BYTES_MAX} are allowed, so split it")]
    SourceTooLong {
        /// The name of the policy file that is too long.
        file: String,
        /// The size of the policy source file, in bytes.
        bytes: usize,
    },
    /// The policy source files together exceed the size limit.
    #[error("the sources have more than {SET_BYTES_MAX} bytes together, passed in {file}")]
    SetTooLong {
        /// The name of the source file at which the total size exceeds the limit, counting in the order of names.
        file: String,
    },
    /// The set has too many policies.
    #[error("more than {POLICIES_MAX} policies, passed in {file}")]
    PoliciesTooMany {
        /// The name of the source file at which the number of policies exceeds the limit, counting in the order of
        /// names.
        file: String,
    },
    /// A source file contains a character that is invisible or reorders text.
    #[error("{place}: the character U+{:04X} hides or reorders text; remove it", u32::from(*character))]
    DeceptiveCharacter {
        /// The character's position.
        place: SourcePosition,
        /// The offending character.
        character: char,
    },
    /// A policy's brackets are nested too deeply.
    #[error("{place}: more than {NESTING_MAX} brackets are open here; split the policy")]
    NestedTooDeeply {
        /// The position at which the nesting limit is exceeded.
        place: SourcePosition,
    },
    /// A policy's expression is nested too deeply.
    #[error(
        "{place}: the expression is deeper than {DEPTH_MAX} operators here; split the policy, or use a set: [\"a\", \"b\"].contains(…)"
    )]
    TooDeep {
        /// The position at which the depth limit is exceeded.
        place: SourcePosition,
    },
    /// A policy is a Cedar template (it has a slot such as `?principal`), but only static policies can be stored.
    #[error("{place}: a slot makes this a template; write the entity out")]
    Template {
        /// The position of the template slot.
        place: SourcePosition,
    },
    /// The text is not valid Cedar.
    #[error("{0}")]
    Syntax(Problems),
    /// Cedar's strict validation against the schema reports an error or a warning, such as a policy that can never
    /// apply, or a name that mixes scripts to look like another.
    #[error("{0}")]
    Invalid(Problems),
    /// A policy's `@id` or `@note` cannot be shown in one line.
    #[error(
        "{place}: @{annotation} is empty, too long (@id {POLICY_ID_BYTES_MAX}, @note {POLICY_NOTE_BYTES_MAX} bytes), or has a hidden character"
    )]
    Annotation {
        /// The policy's position.
        place: SourcePosition,
        /// The annotation's name: `id` or `note`.
        annotation: &'static str,
    },
    /// Two policies have ids that are equal, or differ only in case.
    #[error("{second}: the policy {id:?} has, at most in case, the id of the one at {first}; rename one")]
    IdDuplicate {
        /// The id of the second policy.
        id: String,
        /// The source position of the first of two policies that have the same id.
        first: SourcePosition,
        /// The source position of the second of two policies that have the same id.
        second: SourcePosition,
    },
    /// A policy names a secret or folder that cannot exist.
    #[error("{place}: {entity} can never be, so the policy would not do what it says: the path {defect}")]
    ImpossiblePath {
        /// The policy's position.
        place: SourcePosition,
        /// The secret or folder, as the policy writes it.
        entity: String,
        /// The reason why the path of the secret or folder that the policy names is invalid.
        defect: LiteralDefect,
    },
    /// A `permit` applies to every job of any OIDC issuer.
    #[error(
        "{place}: this would let in every job of a platform, and anybody can start one; name whose: principal is Job in \
         Group::\"github:repository_id=1296269\" (symbolon allow writes such a policy)"
    )]
    AllJobs {
        /// The policy's position.
        place: SourcePosition,
    },
    /// A policy names a principal, group or tenant that cannot exist.
    #[error("{place}: {entity} can never be: its name is empty, too long or has a hidden character")]
    ImpossibleName {
        /// The policy's position.
        place: SourcePosition,
        /// The principal, group or tenant, as the policy writes it.
        entity: String,
    },
}

impl CompileError {
    /// Returns the error message in the form that is stored in the replicated state, where it must be identical on all
    /// nodes. It omits Cedar's help text, which differs between processes: among equally similar names, Cedar suggests
    /// the one that a hash map returns first.
    #[must_use]
    pub fn recorded(&self) -> String {
        match self {
            Self::Syntax(problems) | Self::Invalid(problems) => problems.without_help(),
            other => other.to_string(),
        }
    }

    /// Returns a stable, machine-readable code for this error.
    #[must_use]
    pub const fn code(&self) -> &'static str {
        match self {
            Self::SourcesTooMany { .. } => "policy-sources-too-many",
            Self::SourceName { .. } => "policy-source-name",
            Self::SourceDuplicate { .. } => "policy-source-duplicate",
            Self::SourceTooLong { .. } => "policy-source-too-long",
            Self::SetTooLong { .. } => "policy-set-too-long",
            Self::PoliciesTooMany { .. } => "policy-policies-too-many",
            Self::DeceptiveCharacter { .. } => "policy-deceptive-character",
            Self::NestedTooDeeply { .. } => "policy-nested-too-deeply",
            Self::TooDeep { .. } => "policy-too-deep",
            Self::Template { .. } => "policy-template",
            Self::Syntax(_) => "policy-syntax",
            Self::Invalid(_) => "policy-invalid",
            Self::Annotation { .. } => "policy-annotation",
            Self::IdDuplicate { .. } => "policy-id-duplicate",
            Self::ImpossiblePath { .. } => "policy-impossible-path",
            Self::ImpossibleName { .. } => "policy-impossible-name",
            Self::AllJobs { .. } => "policy-all-jobs",
            Self::Points { .. } => "policy-points",
        }
    }
}

/// The reason why the name of a policy source file is invalid.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum SourceNameDefect {
    /// The name exceeds the length limit.
    #[error("is longer than {SOURCE_NAME_BYTES_MAX} bytes")]
    TooLong,
    /// The name is not a canonical path.
    #[error("{0}")]
    Path(PathDefect),
}

/// The reason why a path that a policy names is invalid.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum LiteralDefect {
    /// The path is not in canonical form: segments joined by single slashes, without a slash at either end.
    #[error("{0}")]
    Path(PathDefect),
    /// A path in a policy contains a `*`, but wildcards are not supported there.
    #[error("has a `*`, which is no wildcard here; write `resource in Folder::\"…\"`")]
    Wildcard,
}

/// The problems that Cedar reports, in the order of files and lines.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Problems {
    listed: Vec<Problem>,
    omitted: usize,
}

impl Problems {
    /// Sorts, deduplicates and truncates the problems. Returns `None` if there are none.
    pub(crate) fn new(mut problems: Vec<Problem>) -> Option<Self> {
        problems.sort();
        // Problems that differ only in their help count as one; otherwise the count would depend on the help.
        problems.dedup_by(|a, b| a.place == b.place && a.message == b.message);
        let omitted = problems.len().saturating_sub(crate::limits::PROBLEMS_MAX);
        problems.truncate(crate::limits::PROBLEMS_MAX);
        if problems.is_empty() {
            None
        } else {
            Some(Self {
                listed: problems,
                omitted,
            })
        }
    }

    fn without_help(&self) -> String {
        let strip_help = |problem: &Problem| Problem {
            help: None,
            ..problem.clone()
        };
        let listed = self.listed.iter().map(strip_help).collect();
        Self { listed, ..*self }.to_string()
    }

    /// Iterates over the problems: at least one, and at most [`PROBLEMS_MAX`](crate::limits::PROBLEMS_MAX).
    pub fn iter(&self) -> impl Iterator<Item = &Problem> {
        self.listed.iter()
    }
}

impl fmt::Display for Problems {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (index, problem) in self.listed.iter().enumerate() {
            if index > 0 {
                writeln!(f)?;
            }
            write!(f, "{problem}")?;
        }
        if self.omitted > 0 {
            write!(f, "\n{} more", self.omitted)?;
        }
        Ok(())
    }
}

/// One problem that Cedar reports.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Problem {
    /// The problem's position.
    pub place: SourcePosition,
    /// Cedar's error message.
    pub message: String,
    /// Cedar's advice, if it has any.
    pub help: Option<String>,
}

impl fmt::Display for Problem {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}: {}", self.place, self.message)?;
        self.help.as_ref().map_or(Ok(()), |help| write!(f, " ({help})"))
    }
}
