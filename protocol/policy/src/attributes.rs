//! The attributes of principal, resource and context that a policy uses. A request is converted to Cedar's types with
//! only the attributes that its candidate policies use: most use few, and making all of them would take most of a
//! decision's time.

use cedar_policy_core::ast::{Expr, ExprKind, Var};

/// An attribute of a principal, resource or context that the Cedar schema declares.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Attribute {
    Id,
    Name,
    Owner,
    Purpose,
    Path,
    LogTime,
    LogHour,
    LogWeekday,
    Cas,
    LocalTime,
    LocalHour,
    LocalWeekday,
    SourceAddress,
    SourceRegion,
    TlsGroup,
    ClientKey,
    Approvals,
    ApprovedAction,
    Holder,
    HolderGroups,
    HolderId,
    Minutes,
    StatedPurpose,
    Platform,
    Secrets,
    Risk,
}

impl Attribute {
    const ALL: [Self; 26] = [
        Self::Id,
        Self::Name,
        Self::Owner,
        Self::Purpose,
        Self::Path,
        Self::LogTime,
        Self::LogHour,
        Self::LogWeekday,
        Self::Cas,
        Self::LocalTime,
        Self::LocalHour,
        Self::LocalWeekday,
        Self::SourceAddress,
        Self::SourceRegion,
        Self::TlsGroup,
        Self::ClientKey,
        Self::Approvals,
        Self::ApprovedAction,
        Self::Holder,
        Self::HolderGroups,
        Self::HolderId,
        Self::Minutes,
        Self::StatedPurpose,
        Self::Platform,
        Self::Secrets,
        Self::Risk,
    ];

    pub(crate) const fn name(self) -> &'static str {
        match self {
            Self::Id => "id",
            Self::Name => "name",
            Self::Owner => "owner",
            Self::Purpose => "purpose",
            Self::Path => "path",
            Self::LogTime => "logTime",
            Self::LogHour => "logHour",
            Self::LogWeekday => "logWeekday",
            Self::Cas => "cas",
            Self::LocalTime => "localTime",
            Self::LocalHour => "localHour",
            Self::LocalWeekday => "localWeekday",
            Self::SourceAddress => "sourceAddress",
            Self::SourceRegion => "sourceRegion",
            Self::TlsGroup => "tlsGroup",
            Self::ClientKey => "clientKey",
            Self::Approvals => "approvals",
            Self::ApprovedAction => "approvedAction",
            Self::Holder => "holder",
            Self::HolderGroups => "holderGroups",
            Self::HolderId => "holderId",
            Self::Minutes => "minutes",
            Self::StatedPurpose => "statedPurpose",
            Self::Platform => "platform",
            Self::Secrets => "secrets",
            Self::Risk => "risk",
        }
    }
}

/// The set of attributes that policies use, as a bit mask.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct AttributeSet(u32);

impl AttributeSet {
    pub(crate) const NONE: Self = Self(0);
    pub(crate) const ALL: Self = Self(u32::MAX);

    /// Returns the attributes that `expression` may read: each one that it names, on any object. If it uses `context`
    /// as a whole value, this returns all attributes. Using an entity as a whole value adds none, because that only
    /// reads its type, id or ancestors.
    pub(crate) fn used_by(expression: &Expr) -> Self {
        let mut used = Self::NONE;
        let mut context_uses = 0_usize;
        let mut context_reads = 0_usize;
        for part in expression.subexpressions() {
            let (object, names) = match part.expr_kind() {
                ExprKind::Var(Var::Context) => {
                    context_uses += 1;
                    continue;
                }
                ExprKind::GetAttr { expr, attr } | ExprKind::HasAttr { expr, attr } => (expr, vec![attr]),
                ExprKind::ExtHasAttr { expr, attrs } => (expr, attrs.iter().collect()),
                _ => continue,
            };
            context_reads += usize::from(matches!(object.expr_kind(), ExprKind::Var(Var::Context)));
            let is_named = |attribute: &Attribute| names.iter().any(|name| name.as_str() == attribute.name());
            for attribute in Attribute::ALL.into_iter().filter(is_named) {
                used = used.union(Self::bit(attribute));
            }
        }
        if context_uses == context_reads { used } else { Self::ALL }
    }

    const fn bit(attribute: Attribute) -> Self {
        Self(1 << attribute as u32)
    }

    pub(crate) const fn union(self, other: Self) -> Self {
        Self(self.0 | other.0)
    }

    /// Returns whether the set includes any attribute of a Cedar request's `context`.
    pub(crate) const fn uses_context(self) -> bool {
        self.0 >> Attribute::LogTime as u32 != 0
    }

    pub(crate) const fn contains(self, attribute: Attribute) -> bool {
        self.0 & Self::bit(attribute).0 != 0
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::schema::SCHEMA_TEXT;
    use cedar_policy::Policy;
    use std::collections::BTreeSet;

    fn used_attributes(condition: &str) -> AttributeSet {
        let text = format!("permit(principal, action, resource) when {{ {condition} }};");
        AttributeSet::used_by(&Policy::parse(None, text).expect("parses").as_ref().condition())
    }

    fn set_of(attributes: &[Attribute]) -> AttributeSet {
        attributes.iter().fold(AttributeSet::NONE, |set, attribute| {
            set.union(AttributeSet::bit(*attribute))
        })
    }

    #[test]
    fn the_schema_declares_exactly_the_attributes_of_the_code() {
        let code = |line: &'static str| line.split("//").next().unwrap_or_default();
        let words = SCHEMA_TEXT.lines().map(code).collect::<Vec<_>>().join("\n");
        let fields = words
            .split(['{', '}', ',', ';'])
            .filter_map(|part| part.split_once(':'));
        let declared: BTreeSet<&str> = fields
            .map(|(name, _)| name.trim().trim_end_matches('?'))
            .filter(|name| !matches!(*name, "principal" | "resource" | "context"))
            .collect();
        let known: BTreeSet<&str> = Attribute::ALL.into_iter().map(Attribute::name).collect();
        assert_eq!(declared, known);
    }

    #[test]
    fn a_policy_needs_the_attributes_that_it_names() {
        assert_eq!(used_attributes("true"), AttributeSet::NONE);
        assert_eq!(used_attributes("principal in Group::\"ops\""), AttributeSet::NONE);
        assert_eq!(used_attributes("context.logHour > 7"), set_of(&[Attribute::LogHour]));
        assert_eq!(
            used_attributes("context has cas && context.cas"),
            set_of(&[Attribute::Cas])
        );
        assert_eq!(
            used_attributes("principal.owner == \"a\" || resource.path like \"b*\""),
            set_of(&[Attribute::Owner, Attribute::Path])
        );
        assert_eq!(
            used_attributes("(if true then principal else principal).purpose == \"\""),
            set_of(&[Attribute::Purpose])
        );
        assert_eq!(
            used_attributes("context has sourceRegion.x"),
            set_of(&[Attribute::SourceRegion])
        );
    }

    #[test]
    fn a_policy_that_takes_its_context_as_a_whole_needs_all_of_it() {
        for condition in [
            "context == {}",
            "[context].contains({})",
            "{a: context}.a.logHour > 7",
            "(if true then context else context).logHour > 7",
            "context.logHour > 7 && context == context",
        ] {
            assert_eq!(used_attributes(condition), AttributeSet::ALL, "{condition}");
        }
    }
}
