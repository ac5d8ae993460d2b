//! Collects what the members of an object, or the cells of a row, say about whose record it is.

use std::borrow::Cow;
use std::sync::Arc;

use crate::dates::Shift;
use crate::envelopes::{NAME_BYTES_MAX, has_things, is_named_thing, is_type_wrapper};
use crate::field_names::{
    embedded_subject, has_own_ids, is_foreign_key, is_full_name, is_plain_name, is_role_of_subject,
    is_shared_by_people, is_subject_of_record, is_word_for_relative, is_word_for_staff, personal_kind, precedes_person,
};
use crate::field_words::{ends_with_word, field_words, has_id_abbreviation};
use crate::flattened_columns::{
    is_id_of_listed_person, is_id_of_other_range, is_id_of_relative, is_id_of_role, is_id_of_subject, is_id_of_user,
    without_wrapper,
};
use crate::implied_owners::Evidence;
use crate::json::{Scalar, Value, is_number};
use crate::keys::{KeyVersion, PersonToken, is_integer_stand_in, is_name_token};
use crate::name_owners::has_other_owner;
use crate::person_ids::{
    has_name_and_id, ids_in_cell, ids_without_qualifiers, is_displayed_name, is_indirect_link,
    is_link_within_other_person, is_person_id, is_placeholder_id, is_rounded,
};
use crate::rules::{Kind, Rule, Rules, normalize};

/// The words for the people whose ids are most likely those of the rule set.
const PATIENT_WORDS: [&str; 4] = ["patient", "pat", "person", "subject"];
/// The other words for people whom a record can be about.
const CUSTOMER_WORDS: [&str; 13] = [
    "beneficiary",
    "bene",
    "subj",
    "usubj",
    "customer",
    "client",
    "member",
    "mrn",
    "pid",
    "employee",
    "student",
    "resident",
    "participant",
];
/// What follows such a word in the name of a foreign key, also after a join has renamed it.
const KEY_ENDINGS: [&str; 19] = [
    "", "id", "sysid", "objectid", "uid", "pk", "sid", "uuid", "guid", "key", "ref", "fk", "idx", "idy", "id1",
    "idright", "ids", "sk", "idvalue",
];
/// What follows it in the name of a number, which can be a person's second id.
const NUMBER_ENDINGS: [&str; 7] = ["number", "num", "no", "nr", "nbr", "mrn", "identifier"];

/// The names other than `id` that the keys of all tables can have.
const GENERAL_KEYS: [&str; 6] = ["uuid", "guid", "pk", "sys_id", "sysId", "objectId"];

/// The members in which Avro and Go have a value that could also be null.
const TYPE_NAMES: [&str; 6] = ["string", "int", "long", "int32", "int64", "uuid"];

/// The name, the rule and the value of a member or a cell.
pub(crate) type Member<'v, 'r> = (&'v str, Option<&'r Arc<Rule>>, &'v Value);

/// The value of a person field, and its rule.
pub(crate) type RuledId<'v, 'r> = (&'v str, &'r Rule);

/// A field such as `patient_id` that is no person field, although its name says that it has a person's id.
#[derive(Clone, Copy)]
pub(crate) struct UnclaimedId<'v> {
    pub(crate) name: &'v str,
    pub(crate) id: &'v str,
    kind: Option<Kind>,
    is_patient: bool,
    is_key: bool,
}

impl<'v> UnclaimedId<'v> {
    fn of(member: Member<'v, '_>) -> Option<Self> {
        Self::of_usual_key(member).or_else(|| Self::of_longer_key(member))
    }

    fn of_longer_key((name, rule, value): Member<'v, '_>) -> Option<Self> {
        let kind = rule.map(|rule| rule.kind);
        (matches!(kind, None | Some(Kind::Keep | Kind::Remove)) && is_longer_patient_key(name)).then_some(())?;
        let id = single_id(value).filter(|id| is_person_id(id) && !id.contains(' '))?;
        Some(Self {
            name,
            id,
            kind,
            is_patient: true,
            is_key: false,
        })
    }

    fn of_usual_key((name, rule, value): Member<'v, '_>) -> Option<Self> {
        // Dynamics writes a reference as `_new_patient_value`.
        let is_lookup = name.starts_with('_') && name.ends_with("_patient_value");
        let column = if is_lookup { "patient" } else { without_wrapper(name) };
        // The rule for any `id` or `reference` says nothing about such a column.
        let is_general =
            |rule: &&Arc<Rule>| column != name && (rule.is_plain_person_id() || rule.kind == Kind::Reference);
        let kind = rule.filter(|rule| !is_general(rule)).map(|rule| rule.kind);
        let could_be_id = matches!(
            kind,
            None | Some(Kind::Keep | Kind::Remove | Kind::Id | Kind::IntegerId | Kind::Number)
        );
        let words = || PATIENT_WORDS.into_iter().chain(CUSTOMER_WORDS);
        // This runs for most values, so it avoids the cost of normalizing their names.
        let name_of_person = with_word_for_person_first(could_be_id.then(|| column.trim_start_matches('_'))?);
        let start = name_of_person.get(..3)?;
        words().find(|word| word[..3].eq_ignore_ascii_case(start))?;
        let letters = normalize(&name_of_person);
        let (word, ending) = words().find_map(|word| {
            let ending = letters.strip_prefix(word)?;
            (is_id_ending(ending) || (word, ending) == ("patient", "code")).then_some((word, ending))
        })?;
        let id = *wrapped_ids(value).first()?;
        // Without an ending, the field can have a flag, a name or a title.
        let looks_like_id = !ending.is_empty() || id.contains(char::is_numeric) && !id.contains(' ');
        let is_topic = letters == "subject" && !id.contains("Patient/");
        (looks_like_id && is_person_id(id) && !is_topic).then_some(Self {
            name,
            id,
            kind,
            is_patient: PATIENT_WORDS.contains(&word),
            is_key: is_key_ending(ending),
        })
    }

    /// Returns whether the field is named like a reference to a table of patients, and not like their second id.
    pub(crate) fn is_foreign_key(&self) -> bool {
        self.is_patient && self.is_key
    }

    /// Returns whether the field has no rule that says what its id is.
    fn is_undecided(&self) -> bool {
        matches!(self.kind, None | Some(Kind::Keep | Kind::Remove))
    }
}

/// The fields of one object or row that decide whose record it is.
#[derive(Default)]
pub(crate) struct PersonFields<'v, 'r> {
    /// The person fields with a name of their own, such as `patient_id`.
    pub(crate) named_ids: Vec<RuledId<'v, 'r>>,
    /// The person fields called `id`.
    pub(crate) own_ids: Vec<RuledId<'v, 'r>>,
    /// The columns such as `room.id`, which the rule for `id` matches too.
    pub(crate) inner_ids: Vec<RuledId<'v, 'r>>,
    /// The ids in person fields that have a list, and in columns such as `spouse.id`.
    /// The record needs their keys, although it is not theirs.
    pub(crate) listed_ids: Vec<&'v str>,
    /// The value of a field such as `uuid`, if that could be either the record's key or its person's.
    pub(crate) doubtful_id: Option<&'v str>,
    unclaimed_ids: Vec<UnclaimedId<'v>>,
    /// The name and the value of a field without a rule that a join has renamed, such as `id_1`.
    renamed_id: Option<(&'v str, &'v str)>,
    /// The first of the inner ids, if that is a column such as `visit.id`.
    id_of_other_range: Option<&'v str>,
    /// The value of the person field `_id`.
    underscored_id: Option<&'v str>,
    /// Whether two fields are both called `id`, and have different values.
    has_two_own_ids: bool,
    /// The rule of a person field whose value a spreadsheet has rounded.
    pub(crate) rounded: Option<&'r Rule>,
    /// The rule of a person field whose value cannot be read, or is a token already.
    pub(crate) unreadable: Option<&'r Rule>,
    /// The rule of an `_id` that stands alone, although people have their ids in `id`.
    pub(crate) generated_key: Option<&'r Rule>,
    /// The members such as `patient` or `customer`, in a record that is no person's own, each with whether it has a name.
    pub(crate) embedded_people: Vec<(&'v str, bool)>,
    pub(crate) has_id: bool,
    /// Whether the record has a field such as `medication_id`.
    pub(crate) has_id_of_thing: bool,
    /// Whether it has one such as `kin_id` or `provider_id`, whose name may stand beside it.
    pub(crate) has_id_of_other_person: bool,
    pub(crate) has_kept_value: bool,
    /// Whether a name may be that of the record's person.
    pub(crate) has_name: bool,
    /// Whether any value gets a token that depends on the record's person.
    pub(crate) has_alias: bool,
    /// Whether the record has a name in a field such as `last_name`, as things do not.
    pub(crate) has_personal_name: bool,
    /// Whether such a field says that it has a part or the whole of a name, or a patient's, as `social_worker` does not.
    pub(crate) has_usual_name: bool,
    /// Whether the record has a name in a field called `full_name`, as a drug can too.
    pub(crate) has_full_name: bool,
    /// The field that is called like `patient_name`, if there is one.
    pub(crate) patient_name: Option<&'r str>,
    pub(crate) has_birthday: bool,
    /// Whether the record is a person's own, even inside another one's.
    pub(crate) describes_person: bool,
    /// The names of the members that are removed, or that have other members.
    unruled_names: Vec<&'v str>,
}

impl<'v, 'r> PersonFields<'v, 'r> {
    pub(crate) fn collect(members: impl Iterator<Item = Member<'v, 'r>>, version: KeyVersion) -> Self {
        let (mut fields, mut last_own_id, mut has_other_key) = (Self::default(), None, false);
        let (mut id_of_subject, mut has_own_birthday) = (None, false);
        let (mut has_own_name, mut has_own_name_part) = (false, false);
        let (mut roles, mut has_name_token, mut counter) = (Vec::new(), false, None);
        for member @ (name, rule, value) in members {
            has_other_key |= is_named_id(name) && rule.is_none_or(|rule| !rule.names_person());
            if let Some(unclaimed) = UnclaimedId::of(member) {
                if unclaimed.is_foreign_key() && unclaimed.is_undecided() && single_id(value).is_none() {
                    fields.listed_ids.extend(wrapped_ids(value));
                }
                fields.unclaimed_ids.push(unclaimed);
            }
            if is_id_of_listed_person(name)
                && rule.is_none_or(|rule| !matches!(rule.kind, Kind::OtherPerson | Kind::Name))
            {
                fields.listed_ids.extend(single_id(value));
            }
            if rule.is_none_or(|rule| rule.kind == Kind::Remove) {
                fields.unruled_names.push(name);
            }
            if fields.renamed_id.is_none()
                && (rule.is_none() && is_renamed_id(name)
                    || has_table_alias(name) && rule.is_none_or(|rule| rule.is_plain_person_id()))
            {
                fields.renamed_id = single_id(value).map(|id| (name, id));
            }
            fields.has_id_of_other_person = fields.has_id_of_other_person || is_id_of_other_person(name);
            fields.embedded_people.extend(embedded_person(member));
            let Some(rule) = rule else {
                // PHP writes a date as an object.
                fields.has_birthday |= version == KeyVersion::Two
                    && value.member("date").is_some()
                    && personal_kind([name, ""]) == Some(Kind::Date(Shift::Birthday));
                continue;
            };
            if rule.is_plain_person_id() && is_id_of_subject(name) {
                id_of_subject = single_id(value).map(|id| (name, id));
            }
            has_own_birthday = has_own_birthday || rule.kind == Kind::Date(Shift::Birthday) && !name.contains('.');
            let is_own_name = rule.kind == Kind::Name && !rule.is_name_of_other && !name.contains('.');
            has_own_name |= is_own_name;
            has_own_name_part |= is_own_name && rule.name_part.is_some();
            fields.has_birthday |= rule.kind == Kind::Date(Shift::Birthday);
            fields.has_personal_name =
                fields.has_personal_name || rule.kind == Kind::Name && !rule.is_name_of_other && !is_plain_name(name);
            if rule.kind == Kind::Name
                && rule
                    .field
                    .get(.."patient".len())
                    .is_some_and(|word| word.eq_ignore_ascii_case("patient"))
            {
                fields.patient_name = Some(&rule.field);
            }
            fields.has_full_name |= rule.kind == Kind::Name && is_full_name(name);
            fields.has_usual_name = fields.has_usual_name
                || rule.kind == Kind::Name
                    && !rule.is_name_of_other
                    && (rule.name_part.is_some() || fields.has_full_name || fields.patient_name.is_some());
            fields.has_kept_value |= rule.keeps_values();
            let is_key = is_own_key(name, Some(rule), version);
            fields.has_id |= is_key;
            fields.has_id_of_thing |= matches!(rule.kind, Kind::Id | Kind::IntegerId) && is_id_of_thing(name);
            fields.has_name |= rule.kind == Kind::Name && !rule.is_name_of_other;
            has_name_token |= rule.kind == Kind::Name
                && value
                    .as_text()
                    .is_some_and(|name| name.starts_with("TKN-") && is_name_token(name));
            fields.has_alias |= matches!(rule.kind, Kind::Name | Kind::Alias);
            // Earlier releases took every object with a name for a person, and its tokens depend on that.
            fields.describes_person |= fields.has_birthday || rule.kind == Kind::Name && version == KeyVersion::One;
            let id = match value {
                _ if !rule.names_person() => continue,
                Value::Scalar(id) => id.canonical(),
                Value::Null => "",
                Value::Unreadable => {
                    fields.unreadable = Some(rule);
                    ""
                }
                value => match &*wrapped_ids(value) {
                    [id] if version == KeyVersion::Two => *id,
                    // An object under a name such as `patient` is a record, and not an id.
                    [] if !value.is_empty() && is_foreign_key(name) && !has_own_id(value) => {
                        fields.unreadable = Some(rule);
                        continue;
                    }
                    ids => {
                        fields.listed_ids.extend(ids);
                        continue;
                    }
                },
            };
            fields.listed_ids.extend(ids_in_cell(id));
            fields.listed_ids.extend(ids_without_qualifiers(id));
            // A copy that is tokenized again would give an erased person a new id.
            let is_token = version == KeyVersion::Two && id.starts_with("TKN-") && id.parse::<PersonToken>().is_ok();
            if is_token
                || is_object_as_text(id)
                || is_indirect_link(id)
                || version == KeyVersion::Two
                    && (is_link_within_other_person(id)
                        || has_name_and_id(id)
                        || is_displayed_name(id) && (ends_with_word(name, "id") || rule.field.ends_with('#')))
            {
                fields.unreadable = Some(rule);
            }
            let is_missing = version == KeyVersion::Two && is_placeholder_id(id);
            let id = if is_missing { "" } else { id };
            // Unlike the string `1e5`, that number is no hexadecimal id.
            let has_exponent =
                matches!(value, Value::Scalar(Scalar::Literal(_))) && id.contains(['e', 'E']) && is_number(id);
            fields.rounded = fields.rounded.or((has_exponent || is_rounded(id)).then_some(rule));
            match is_key {
                true if version == KeyVersion::Two && is_counter(name, value) => counter = Some((id, &**rule)),
                true => {
                    let is_twin =
                        |(other_name, other_id): (&str, &str)| other_name.eq_ignore_ascii_case(name) && other_id != id;
                    fields.has_two_own_ids |= last_own_id.replace((name, id)).is_some_and(is_twin);
                    fields.underscored_id = fields.underscored_id.or((name == "_id").then_some(id));
                    // Of `_id` and `id`, the one that is written like the rule decides.
                    let is_first = version == KeyVersion::Two && name == rule.field;
                    let position = if is_first { 0 } else { fields.own_ids.len() };
                    fields.own_ids.insert(position, (id, rule));
                }
                false if is_own_key(&rule.field, Some(rule), version) && !precedes_person(name) => {
                    fields.listed_ids.extend(is_id_of_relative(name).then_some(id));
                    if fields.inner_ids.is_empty() && is_id_of_other_range(name) {
                        fields.id_of_other_range = Some(name);
                    }
                    fields.inner_ids.push((id, rule));
                }
                false if rule.is_plain_person_id() && is_id_of_role(name) => {
                    roles.push((fields.named_ids.len(), name));
                    fields.named_ids.push((id, rule));
                }
                false => fields.named_ids.push((id, rule)),
            }
        }
        match *fields.own_ids {
            [] => fields.own_ids.extend(counter),
            // Beside an empty `id`, the number may be the person's after all.
            [(id, _), ..] if !is_person_id(id) => fields.listed_ids.extend(counter.map(|(id, _)| id)),
            _ => {}
        }
        // A visit can have a plain name too.
        let has_own_identity = has_own_birthday || has_own_name_part;
        fields
            .embedded_people
            .retain(|(_, has_name)| !has_own_identity && (*has_name || !has_own_name));
        // Only its name shows that a record with such an id is from a copy.
        if has_name_token && version == KeyVersion::Two {
            let mut ids = fields.named_ids.iter().chain(&fields.own_ids);
            let stand_in = ids.find(|(id, _)| is_integer_stand_in(id));
            fields.unreadable = fields.unreadable.or(stand_in.map(|(_, rule)| *rule));
        }
        // The sets of earlier releases keep the role's token, and need the keys for both ids.
        let is_own_row = has_own_birthday && fields.has_name || has_own_name_part;
        let may_be_own_row = (is_own_row || has_own_name) && !fields.own_ids.is_empty();
        for &(position, name) in roles
            .iter()
            .rev()
            .filter(|_| may_be_own_row && version == KeyVersion::Two)
        {
            let (id, rule) = fields.named_ids.remove(position);
            fields.inner_ids.push((id, rule));
            // A member's id may be the person's in a claim, or the number of their insurance in their own row.
            // Beside a plain name, which things have too, so may a user's.
            let is_rival = !(is_own_row && is_id_of_user(name));
            fields.renamed_id = fields.renamed_id.or(is_rival.then_some((name, id)));
        }
        // A row with a birthday or a name may be a person's own or a claim, so it needs the keys for both ids.
        if (has_own_birthday || has_own_name) && !roles.is_empty() {
            fields.listed_ids.extend(fields.own_ids.first().map(|(id, _)| *id));
        }
        match id_of_subject {
            Some((_, id)) if has_own_birthday || version == KeyVersion::One => fields.listed_ids.push(id),
            column => fields.renamed_id = fields.renamed_id.or(column),
        }
        // Beside the record's `id`, a `uuid` may be that of its person.
        if has_other_key && fields.named_ids.is_empty() && !fields.has_birthday && !fields.has_personal_name {
            fields.doubtful_id = fields.own_ids.first().map(|(id, _)| *id);
        }
        fields
    }

    /// Decides between `_id` and `id` as the rule for any `id` does, even under one such as `patient_id`.
    pub(crate) fn with_preferred_key(mut self, rules: &Rules, version: KeyVersion) -> Self {
        let Some(underscored_id) = self.underscored_id.filter(|_| version == KeyVersion::Two) else {
            return self;
        };
        let rule = rules.for_column("id").filter(|rule| rule.names_person());
        let prefers_underscore = rule.map(|rule| is_key_of_mongodb(&rule.field));
        self.own_ids
            .sort_by_key(|(id, _)| prefers_underscore == Some(*id != underscored_id));
        // MongoDB returns its own key even if a projection leaves out the person's.
        if let ([(_, rule)], [], Some(false)) = (&*self.own_ids, &*self.named_ids, prefers_underscore)
            && (rules.record_forms.person_has_two_ids || rules.record_forms.are_known() && is_object_id(underscored_id))
        {
            self.generated_key = Some(rule);
        }
        self
    }

    /// Returns the rule of the first person field, whether that has a value or not.
    pub(crate) fn first_rule(&self) -> Option<&'r Rule> {
        self.named_ids.iter().chain(&self.own_ids).map(|(_, rule)| *rule).next()
    }

    /// Returns whether the record has an `id`, which no rule but that for any `id` takes for a person's.
    pub(crate) fn has_only_plain_id(&self) -> bool {
        self.has_id && self.named_ids.is_empty() && self.own_ids.iter().all(|(_, rule)| rule.is_plain_person_id())
    }

    /// Returns the id in a foreign key such as `patient_id` that is no person field.
    pub(crate) fn patient_key(&self) -> Option<&'v str> {
        Some(self.unclaimed_ids.iter().find(|field| field.is_foreign_key())?.id)
    }

    /// Returns whether a field such as `patient_id` is no person field.
    pub(crate) fn has_unclaimed_patient(&self) -> bool {
        self.unclaimed_ids.iter().any(|field| field.is_patient)
    }

    /// Returns the id in a field such as `patient_id` whose rule does not say what it is, if nothing else describes a person.
    pub(crate) fn undecided_patient(&self) -> Option<&'v str> {
        let mut fields = self.unclaimed_ids.iter();
        let field = fields.find(|field| field.is_patient && field.is_undecided())?;
        (self.named_ids.is_empty() && !self.has_name && !self.describes_person).then_some(field.id)
    }

    /// Returns the column such as `visit.id` that would be taken for the person's, because the row has no other.
    pub(crate) fn only_id_of_other_range(&self) -> Option<&'v str> {
        self.id_of_other_range.filter(|_| self.first_rule().is_none())
    }

    /// Returns the field that has the `id` of another table, which was joined with that of the people.
    pub(crate) fn joined_id(&self) -> Option<&'v str> {
        let (own_id, _) = self.own_ids.first().filter(|_| self.named_ids.is_empty())?;
        let renamed = self.renamed_id.filter(|(_, id)| id != own_id && is_person_id(id));
        self.has_two_own_ids.then_some("id").or(renamed.map(|(name, _)| name))
    }

    /// Returns the field that makes it unclear whether the record's `id` is a person's, or that of a visit or a result.
    pub(crate) fn rival_of_own_id(&self) -> Option<UnclaimedId<'v>> {
        let (own_id, _) = self.own_ids.first().filter(|_| self.has_only_plain_id())?;
        let has_unruled = |kind| {
            let mut names = self.unruled_names.iter();
            names.any(|name| personal_kind([name, ""]) == Some(kind) || *name == "demographics")
        };
        let is_rival = |field: &UnclaimedId<'_>| {
            let describes_person =
                || self.has_name || has_unruled(Kind::Name) || has_unruled(Kind::Date(Shift::Birthday));
            match field.is_foreign_key() {
                _ if field.id == *own_id => false,
                // A join can add the patient's birthday to a visit.
                is_foreign_key if self.has_birthday => is_foreign_key && field.kind.is_none(),
                // An allergy has a name too.
                true => !self.has_name || field.is_undecided(),
                false => field.is_undecided() && !describes_person(),
            }
        };
        self.unclaimed_ids.iter().copied().find(is_rival)
    }
}

/// Returns `name` without the table in `visits.patient_id`, `visit_patient_id` or `v_patient_id`, and with `pt_` written out.
fn with_word_for_person_first(name: &str) -> Cow<'_, str> {
    // FileMaker and Power BI name the table too, and a byte order mark can have been read as Windows-1252.
    let name = name
        .rsplit([':', '[', '¿'])
        .next()
        .filter(|column| column.len() < name.len() && precedes_person(column))
        .unwrap_or(name);
    // Django joins the names of a lookup with two underscores.
    let name = Some(name)
        .filter(|name| name.len() >= "__patient".len() && name.contains('_'))
        .and_then(|name| name.rfind("__patient"))
        .map_or(name, |start| &name[start + "__".len()..]);
    let name = without_key_word(
        name.rsplit_once('.')
            .map_or(name, |(_, column)| if column.len() > 3 { column } else { name }),
    );
    match name.split_once(['_', ' ']) {
        None if name.eq_ignore_ascii_case("ptid") => "patient_id".into(),
        Some((word, rest)) if word.eq_ignore_ascii_case("pt") && !rest.is_empty() => format!("patient_{rest}").into(),
        Some((alias, rest)) if alias.len() == 1 && is_foreign_key(rest) => rest.into(),
        Some((table, rest)) if rest.starts_with("patient") && Evidence::of_name(table) == Evidence::Things => {
            rest.into()
        }
        _ => name.into(),
    }
}

/// Returns whether `name` is like `dim_patient_id` or `patient_reference`, and unlike `patient_visit_id` and `patient_age`.
fn is_longer_patient_key(name: &str) -> bool {
    const ENDINGS: [&str; 10] = [
        "guid",
        "uuid",
        "id",
        "key",
        "link",
        "oid",
        "record",
        "ref",
        "reference",
        "sk",
    ];
    if name.len() <= "patient_id".len()
        || name.len() > NAME_BYTES_MAX
        || !name.contains("atient") && !name.contains("ATIENT")
    {
        return false;
    }
    let mut words = field_words(name);
    // Databases fold names to one case.
    if let [word] = &*words
        && let Some((stem, ending)) = ENDINGS
            .iter()
            .find_map(|ending| Some((word.strip_suffix(ending)?, *ending)))
        && let Some((before, after)) = stem
            .split_once("patient")
            .filter(|(before, _)| !["in", "out"].contains(before))
    {
        words = [before, "patient", after, ending].map(str::to_owned).into();
    }
    let is_patient = |word: &String| matches!(word.strip_prefix("patient"), Some("" | "en" | "profile" | "record"));
    let names_other = |word: &String| {
        has_things(word) || is_shared_by_people(word) || is_word_for_relative(word) || has_own_ids(word)
    };
    let Some((last, others)) = words.split_last() else {
        return false;
    };
    match others {
        [first] if last == "patient" => ["associated", "linked", "related"].contains(&&**first),
        _ => ENDINGS.contains(&&**last) && others.iter().any(is_patient) && !others.iter().any(names_other),
    }
}

/// Returns whether a `name` beside this field may be that of a drug, a document or the like. Visits have no names.
fn is_id_of_thing(name: &str) -> bool {
    const EVENTS: [&str; 6] = ["admission", "appointment", "encounter", "referral", "stay", "visit"];
    let stem = ["id", "Id", "ID"].iter().find_map(|end| name.strip_suffix(end));
    stem.is_some_and(|stem| {
        is_named_thing(stem) || Evidence::of_name(stem) == Evidence::Things && !EVENTS.contains(&&*normalize(stem))
    })
}

/// Returns whether a field has the id of a relative or of the staff.
fn is_id_of_other_person(name: &str) -> bool {
    let stem = ["id", "Id", "ID"].iter().find_map(|end| name.strip_suffix(end));
    stem.is_some_and(|stem| {
        let words = ["carer", "contact", "kin", "provider", "witness"];
        !stem.is_empty()
            && (is_word_for_relative(stem) || is_word_for_staff(stem) || words.contains(&&*normalize(stem)))
    })
}

/// Returns whether `items` are an id and the name that Odoo adds to it.
pub(crate) fn is_labelled_id(items: &[Value]) -> bool {
    matches!(items, [Value::Scalar(Scalar::Literal(_)), Value::Scalar(Scalar::Text(label))] if !is_number(label))
}

/// Returns the `patient` in `id_patient`, `fkPatient` or Salesforce's `Patient__c`, or else the whole `name`.
pub(crate) fn without_key_word(name: &str) -> &str {
    let rest = ["id", "fk", "ref"].iter().find_map(|word| {
        let (start, rest) = name.split_at_checked(word.len())?;
        start.eq_ignore_ascii_case(word).then_some(rest)
    });
    let rest = rest.map(|rest| rest.trim_start_matches(['_', ' ', '-', '.']));
    let name = rest.filter(|rest| !rest.is_empty()).unwrap_or(name);
    name.strip_suffix("__c").unwrap_or(name)
}

/// Returns whether `value` is a record that a query has put in place of its id, or a list of such records.
fn has_own_id(value: &Value) -> bool {
    match value {
        Value::Object(members) => members.iter().any(|(name, _)| is_named_id(name)),
        Value::Array(items) => items.iter().all(|item| *item == Value::Null || has_own_id(item)),
        _ => false,
    }
}

/// Returns the id in `value`, even if that is wrapped.
pub(crate) fn single_id(value: &Value) -> Option<&str> {
    match *wrapped_ids(value) {
        [id] => Some(id),
        _ => None,
    }
}

/// Returns whether Avro or Go may wrap a value that could also be null in a member of this name.
pub(crate) fn is_name_of_type(name: &str) -> bool {
    TYPE_NAMES.iter().any(|other| name.eq_ignore_ascii_case(other))
}

/// Returns the ids in a list, or in an object such as `{"value": "7"}`.
fn wrapped_ids(value: &Value) -> Vec<&str> {
    match value {
        Value::Scalar(id) => vec![id.canonical()],
        Value::Array(items) => match &**items {
            [Value::Scalar(id), _] if is_labelled_id(items) => vec![id.canonical()],
            items => items.iter().flat_map(wrapped_ids).collect(),
        },
        // Go writes the id 0 for a missing one.
        Value::Object(_) if matches!(value.member("Valid"), Some(Value::Scalar(flag)) if flag.as_str() == "false") => {
            vec![""]
        }
        Value::Object(members) => {
            let is_record = members.iter().any(|(name, _)| is_named_id(name));
            let is_type = |name: &str| !is_record && is_name_of_type(name);
            let wrapped = members
                .iter()
                .find(|(name, _)| name == "value" || is_type_wrapper(name) || is_type(name));
            // Baserow has a label in `value`.
            let is_label = |(_, value): &&(String, Value)| {
                value.as_text().is_some_and(|text| {
                    !text.contains(char::is_numeric) && !text.bytes().all(|byte| byte.is_ascii_lowercase())
                })
            };
            let own_id = wrapped
                .filter(is_label)
                .and_then(|_| members.iter().find(|(name, _)| is_named_id(name)));
            own_id
                .or(wrapped)
                .map(|(_, value)| wrapped_ids(value))
                .unwrap_or_default()
        }
        Value::Null | Value::Unreadable => Vec::new(),
    }
}

/// Returns whether a cell has an object such as `{"reference": "Patient/7"}`, or an id with its label, in place of an id.
fn is_object_as_text(cell: &str) -> bool {
    cell.starts_with(['{', '['])
        && cell.contains(['"', '\''])
        && (cell.contains(':') && cell.contains('{') || ids_in_cell(cell).is_empty())
}

/// Returns whether `id` has the form of the keys that MongoDB generates.
fn is_object_id(id: &str) -> bool {
    id.len() == 24 && id.bytes().all(|byte| byte.is_ascii_hexdigit())
}

/// Returns whether a member may be the number with which .NET or Jackson refer to an object within one document.
pub(crate) fn is_counter(name: &str, value: &Value) -> bool {
    matches!(name, "$id" | "@id") && matches!(value, Value::Scalar(number) if number.as_str().parse::<u32>().is_ok())
}

/// Returns the name of a member that has the person whom its object is about or lacks one, or the `patient` of a column
/// such as `patient.name`. It comes with whether that person has a name there.
fn embedded_person<'v>((name, _, value): Member<'v, '_>) -> Option<(&'v str, bool)> {
    let (member, fields) = match value {
        Value::Object(fields) => (name, &**fields),
        Value::Array(items)
            if let [Value::Object(fields)] = &**items
                && !name.ends_with('s') =>
        {
            (name, &**fields)
        }
        Value::Null => (name, &[][..]),
        _ => (name.split_once('.')?.0, &[][..]),
    };
    let has_id = || fields.iter().any(|(name, id)| is_named_id(name) && *id != Value::Null);
    let is_person = || match embedded_subject(member) {
        Some((word, may_be_appendix)) => word != "mrn" && (!may_be_appendix || *value != Value::Null),
        None => is_role_of_subject(member) && !has_own_ids(member) && *value != Value::Null,
    };
    let is_patient = member.eq_ignore_ascii_case("patient") && !(value.is_array() && has_id());
    // A customer with a plain name can be a company.
    let is_name = |name: &str| personal_kind([name, ""]) == Some(Kind::Name) && (is_patient || !is_plain_name(name));
    let has_name = || !has_id() && fields.iter().any(|(name, _)| is_name(name));
    (is_patient || member.len() <= NAME_BYTES_MAX && is_person() && !has_id()).then(|| (member, has_name()))
}

/// Returns whether the `member` with that person shows that its object is a visit or the like. A person's own record can have
/// its name in a `person` or in `patient_details`, and then `person_record` lists those.
pub(crate) fn is_other_record(member: &str, rules: &Rules, version: KeyVersion) -> bool {
    let may_group_fields =
        || embedded_subject(member).is_some_and(|(word, may_be_appendix)| may_be_appendix || word == "person");
    member.eq_ignore_ascii_case("patient")
        || version == KeyVersion::Two
            && match rules.record_forms.are_known() {
                true => !rules.record_forms.person.has_member(member),
                false => !may_group_fields(),
            }
}

/// Returns whether `name` is MongoDB's `_id`, or the `$id` with which a DBRef refers to that.
pub(crate) fn is_key_of_mongodb(name: &str) -> bool {
    name == "_id" || name == "$id"
}

/// Returns whether `name` is `id`, with any punctuation.
pub(crate) fn is_named_id(name: &str) -> bool {
    name.trim_matches(|sign: char| !sign.is_alphanumeric())
        .eq_ignore_ascii_case("id")
}

/// Returns whether some databases give this name to the key of every table, as others do `id`.
pub fn is_general_key(name: &str) -> bool {
    let name = name.trim_matches(|sign: char| !sign.is_alphanumeric());
    GENERAL_KEYS.iter().any(|key| name.eq_ignore_ascii_case(key))
}

/// Returns the general key in the name of a field such as `patient_uuid`, in normalized form.
pub(crate) fn key_of_reference(name: &str) -> Option<String> {
    let letters = normalize(name);
    let mut keys = GENERAL_KEYS.iter().map(|key| normalize(key));
    keys.find(|key| letters.strip_suffix(key).is_some_and(is_subject_of_record))
}

/// Returns whether a member with this `name` and `rule` is the key of its own record, whether that is a person or a thing.
/// The sets of earlier releases know only `id`, and their tokens depend on that.
pub(crate) fn is_own_key(name: &str, rule: Option<&Arc<Rule>>, version: KeyVersion) -> bool {
    is_named_id(name)
        || version == KeyVersion::Two && rule.is_some_and(|rule| rule.is_plain_person_id()) && is_general_key(name)
}

/// Returns whether `name` is what pandas, Polars, R or a database make of a second column called `id`.
pub(crate) fn is_renamed_id(name: &str) -> bool {
    let is_id = name.get(..2).is_some_and(|start| start.eq_ignore_ascii_case("id"));
    let ending = name
        .get(2..)
        .filter(|_| is_id)
        .and_then(|rest| rest.strip_prefix(['_', '.', ':', ' ']));
    ending.is_some_and(|ending| {
        let ending = ending.trim_matches(['_', '.', '(', ')']);
        matches!(ending, "x" | "y" | "right") || ending.len() <= 2 && ending.parse::<u8>().is_ok()
    })
}

/// Returns whether `name` is like `p.id` or `patients.id`, which ClickHouse makes of a second column called `id`.
fn has_table_alias(name: &str) -> bool {
    let table = name.strip_suffix(".id").filter(|table| !table.contains('.'));
    table.is_some_and(|table| {
        table.trim_end_matches(char::is_numeric).len() == 1 || table.ends_with('s') && precedes_person(table)
    })
}

/// Returns whether a field of this name has another id of its record's person, by which an API may look them up.
pub fn is_second_id(field: &str) -> bool {
    let name = normalize(field);
    // A `patient_id` beside a name is more often that of somebody else.
    let is_number = name
        .strip_prefix("patient")
        .is_some_and(|ending| NUMBER_ENDINGS.contains(&ending))
        || name.strip_prefix("member").is_some_and(is_id_ending);
    let has_word = name.contains("medicalrecord")
        || has_id_abbreviation(field)
        || ["email", "username", "login"].iter().any(|word| name.contains(word));
    is_number || name == "uuid" || has_word && !has_other_owner(field)
}

fn is_id_ending(ending: &str) -> bool {
    is_key_ending(ending) || NUMBER_ENDINGS.contains(&ending)
}

/// Programs also append their own word or a table's name, as in `patient_id_fk` and `Patient Id (Visits)`.
fn is_key_ending(ending: &str) -> bool {
    let addition = ending.strip_prefix("id");
    KEY_ENDINGS.contains(&ending)
        || addition.is_some_and(|word| ["id", "fk", "key", "ref"].contains(&word) || has_things(word))
}
