//! Keeps the lists of a document from shifting against each other when one of them loses a record. Clients pair lists by
//! position, so each later person would get the item of the one before.

use std::collections::BTreeSet;
use std::sync::Arc;

use crate::dates::Shift;
use crate::document::{Field, MemberName, Part};
use crate::json::Value;
use crate::keys::Person;
use crate::notices::NoticeKind;
use crate::person_fields::is_named_id;
use crate::rules::Kind;
use crate::stand_ins::{MissingKey, StandInWriter};

/// The lists that describe a page, and are as long as its records only by chance.
const PAGE_LISTS: [&str; 5] = ["links", "columns", "fields", "errors", "sort"];

impl Part {
    /// Returns the names of a record's members.
    fn member_names(&self) -> BTreeSet<&str> {
        match self {
            Self::Record(_, record) => record.member_names(),
            Self::Object(members) => members.iter().filter_map(|(name, _)| name.printable()).collect(),
            _ => BTreeSet::new(),
        }
    }

    /// Returns whether this part cannot be shown, because not all `people` have a key.
    pub(crate) fn is_withheld(&self, people: &[Option<Arc<Person>>]) -> bool {
        let lacks_key = |person: &usize| people.get(*person).is_none_or(Option::is_none);
        match self {
            Self::LeftOut => true,
            Self::Record(owners, record) => owners.iter().any(lacks_key) || record.is_withheld(people),
            Self::Object(members) => members.iter().any(|(_, part)| part.is_withheld(people)),
            _ => false,
        }
    }
}

impl<'a> StandInWriter<'a> {
    /// Notes the lengths of the lists outside records that lose an item, and the positions of those items.
    pub(crate) fn note_shortened_lists(&mut self, part: &Part) {
        match part {
            Part::Array { items, has_answers, .. } => {
                let is_lost = |item: &Part| item.is_withheld(self.people) || self.is_incomplete_row(item);
                let lost: Vec<usize> = (0..)
                    .zip(items)
                    .filter(|(_, item)| is_lost(item))
                    .map(|(position, _)| position)
                    .collect();
                if !has_answers && !lost.is_empty() {
                    self.shortened_lists.entry(items.len()).or_default().extend(lost);
                }
                for item in items.iter().filter(|item| item.is_withheld(self.people)) {
                    self.lost_ids.extend(self.own_id(item));
                }
                let others = items.iter().filter(|item| !matches!(item, Part::Record(..)));
                others.for_each(|item| self.note_shortened_lists(item));
            }
            Part::Object(members) => members.iter().for_each(|(_, member)| self.note_shortened_lists(member)),
            Part::Record(_, record) | Part::Doubtful(record) => self.note_shortened_lists(record),
            _ => {}
        }
    }

    /// Renders an item of a list that loses a record. If it describes somebody, its lists pair only with each other.
    pub(crate) fn render_with_own_lists(&mut self, item: &Part) -> Result<Option<Value>, MissingKey> {
        if self.is_plain_item(item) {
            return self.render_item(item);
        }
        let outer_lists = std::mem::take(&mut self.shortened_lists);
        self.note_shortened_lists(item);
        let value = self.render_item(item);
        self.shortened_lists = outer_lists;
        value
    }

    /// Returns the value of a record's member `id`.
    fn own_id(&self, record: &Part) -> Option<&'a str> {
        match record {
            Part::Record(_, record) => self.own_id(record),
            Part::Object(members) => members.iter().find_map(|(name, part)| match part {
                Part::Field(position)
                    if name.printable().is_some_and(is_named_id)
                        || self.fields.get(*position)?.rule.is_plain_person_id() =>
                {
                    Some(self.fields.get(*position)?.value.canonical())
                }
                _ => None,
            }),
            _ => None,
        }
    }

    /// Returns whether `name` is the id of a record that a list loses. Solr's `highlighting` has such names.
    pub(crate) fn is_id_of_lost_record(&self, name: &MemberName) -> bool {
        matches!(name, MemberName::Plain(id) | MemberName::Personal(id) if self.lost_ids.contains(id.as_str()))
    }

    /// Returns whether `part` is a list without records that is as long as another one was before it lost a record.
    pub(crate) fn is_unpaired_list(&self, part: &Part) -> bool {
        let Part::Array { items, is_fhir, .. } = part else {
            return false;
        };
        // Many lists have one object by chance.
        let may_pair = items.len() > 1 || matches!(**items, [Part::Field(_)]);
        !is_fhir
            && may_pair
            && self.shortened_lists.contains_key(&items.len())
            && items.iter().all(|item| self.is_plain_item(item))
    }

    /// Returns what remains of such a list, which may have this `name`: nothing, or if lists keep their positions, all but
    /// the items of the missing people.
    pub(crate) fn render_unpaired_list(&mut self, list: &Part, name: Option<&str>) -> Option<Value> {
        let name = name.unwrap_or("(unnamed)");
        self.tokenizer.notices.add(NoticeKind::Unpaired, name);
        self.tokenizer.notices.add_removed(name);
        let (Part::Array { items, .. }, true) = (list, self.tokenizer.keeps_positions()) else {
            return None;
        };
        // The lists inside the remaining items pair with nothing.
        let lists = std::mem::take(&mut self.shortened_lists);
        let is_lost = |position| lists.get(&items.len()).is_some_and(|lost| lost.contains(&position));
        let render = |(position, item)| match is_lost(position) {
            true => Value::Null,
            false => self.render(item).ok().flatten().unwrap_or(Value::Null),
        };
        let values = items.iter().enumerate().map(render).collect();
        self.shortened_lists = lists;
        Some(Value::Array(values))
    }

    /// Returns whether `item` is a list such as `[visit, patient]` that loses a record, or an object that loses its only
    /// person. The rest may be about that person.
    pub(crate) fn is_incomplete_row(&self, item: &Part) -> bool {
        match item {
            _ if !self.lacks_key => false,
            Part::Array { items, .. } => {
                items.iter().any(|item| item.is_withheld(self.people)) && self.is_mixed(items.iter())
            }
            item => self.has_lost_owner(item),
        }
    }

    /// Returns whether `item` is an object with values that are nobody's, or a list of those. Beside a withheld record,
    /// they may be that person's.
    pub(crate) fn is_unowned_object(&self, item: &Part) -> bool {
        if let Part::Array { items, .. } = item {
            return self.is_plain_item(item) && items.iter().any(|item| self.is_unowned_object(item));
        }
        matches!(item, Part::Object(_))
            && self.is_plain_item(item)
            && self.has_field(item, &|field| {
                !field.is_fhir && !field.is_guarded && !field.describes_page()
            })
    }

    /// Returns whether one of `parts` is a withheld record, and the other records are probably that person's visits or
    /// the like: they describe nobody, and have other members.
    pub(crate) fn is_mixed<'p>(&self, parts: impl Iterator<Item = &'p Part>) -> bool {
        let records = parts.filter(|part| self.lacks_key && matches!(part, Part::Record(..)));
        let (withheld, others): (Vec<_>, Vec<_>) = records.partition(|record| record.is_withheld(self.people));
        let described = withheld.iter().find(|record| self.describes_person(record));
        let Some(person) = described.or(withheld.first()) else {
            return false;
        };
        let (names, is_described) = (person.member_names(), self.describes_person(person));
        let is_thing = |other: &&Part| {
            let other_names = other.member_names();
            !self.has_field(other, &|field| {
                field.rule.names_person() && !field.rule.is_plain_person_id()
            }) && !self.describes_person(other)
                && (is_described && !other_names.is_subset(&names) || other_names.is_disjoint(&names))
        };
        !others.is_empty() && others.iter().all(is_thing)
    }

    fn describes_person(&self, part: &Part) -> bool {
        self.has_field(part, &|field| {
            field.is_in_own_record && matches!(field.kind, Kind::Name | Kind::Date(Shift::Birthday))
        })
    }

    /// Returns whether a record has a field that `is_wanted`, outside its lists.
    fn has_field(&self, part: &Part, is_wanted: &impl Fn(&Field) -> bool) -> bool {
        match part {
            Part::Record(_, record) => self.has_field(record, is_wanted),
            Part::Object(members) => members.iter().any(|(_, member)| self.has_field(member, is_wanted)),
            Part::Field(position) => self.fields.get(*position).is_some_and(is_wanted),
            _ => false,
        }
    }

    /// Returns whether `item` has neither anybody's value nor a link to another page.
    pub(crate) fn is_plain_item(&self, item: &Part) -> bool {
        match item {
            Part::Field(position) => self
                .fields
                .get(*position)
                .is_some_and(|field| !field.is_page_link && field.person.is_none()),
            Part::Object(members) => members.iter().all(|(_, member)| self.is_plain_item(member)),
            Part::Array { items, .. } => items.iter().all(|item| self.is_plain_item(item)),
            item => matches!(item, Part::Empty(_) | Part::Removed),
        }
    }
}

/// Returns whether a list of this name describes a page.
pub(crate) fn is_page_list(name: &str) -> bool {
    let name = name.trim_start_matches('_');
    PAGE_LISTS.iter().any(|list| name.eq_ignore_ascii_case(list))
}
